//! The *conductor*: the main task of a run. It starts the machines, injects the faults, restarts
//! servers as a service manager would, and watches for failures.

mod budget;
mod events;
mod exceptions;
mod hangs;
mod health;
mod members;
mod operator;
mod output;
mod properties;
mod readiness;
mod recovery;
mod setup;
mod site_faults;
mod startup;
mod test;
mod test_commands;
mod visit;

pub use events::NOT_SIMULATED;
pub use health::SERVER_UNHEALTHY;
pub use members::placeholders;
pub use properties::properties;
pub use recovery::RECOVERY;

pub use test::excuse_limits;

use crate::run::assertions::Assertions;
use crate::run::crash_points::CrashPoints;
use crate::run::faults::Injector;
use crate::run::history::History;
use crate::run::job::Job;
use crate::run::observation::{DebugAgent, Observation, Recording, Visit};
use crate::run::recorder::{Occasion, Recorder};
use crate::run::sanitizer;
use crate::run::scenario::{Settings, faults_end_ms, params};
use crate::run::sites::Sites;
use crate::spec::command::Command;
use crate::spec::image::install_text;
use crate::spec::system::SystemSpec;
use budget::{Budget, Overrun};
use gamekeeper_io::simulated::mix;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::fs::SharedVolume;
use gamekeeper_linux::hooks::Hooks;
use gamekeeper_linux::inputs::Inputs;
use gamekeeper_linux::kernel::{Options, Shared};
use gamekeeper_linux::machine::Machine;
use gamekeeper_reports::rundir::{
    self, Evidence, ExcusedStop, Role, ServerEvent, TraceKind, Verdict,
};
use gamekeeper_runner::Run;
use gamekeeper_runner::nemesis::Nemesis;
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_tracee::Tracer;
use gamekeeper_world::{EPOCH_WALL_MS, HostId, SimRuntime, World, lock};
use members::{Booted, HISTORY, Member, Part, Service, create_members};
use operator::Procedure;
use output::Output;
use std::collections::BTreeSet;
use std::future::{pending, poll_fn};
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use test_commands::TestCommands;

const OUT_OF_MEMORY: &str = "out of memory";
const SETUP_FAILED: &str = "setup failed";
const TIMEOUT: &str = "timeout";
/// Longer than any grace period of a container.
const GRACE_WAIT_NS: u64 = 7_200_000 * NS_PER_MS;

pub struct Finished {
    /// The result of the run. Its verdict does not include the check of the history yet.
    pub run: Run,
    pub history: History,
    pub inputs: Inputs,
}

/// A scheduled action on a server. It is dropped if the server has been restarted by then.
#[derive(Clone, Copy)]
enum Action {
    Restart,
    KillAtCrashPoint,
    /// Kills a container that has outlasted the grace period of its stop signal.
    KillAfterGracePeriod,
}

type Checked = Result<(), Verdict>;

/// An action that is due at a later time.
struct ScheduledAction {
    at_ns: u64,
    server: u16,
    /// The server's start count when the action was scheduled.
    start: u64,
    action: Action,
}

pub struct Conductor<'a> {
    config: &'a SystemSpec,
    scenario: &'a Scenario<Settings>,
    shared: Rc<Shared>,
    sites: Rc<Sites>,
    debug_agent: Option<Rc<dyn DebugAgent>>,
    recorder: Option<Arc<Recorder>>,
    /// The servers, the clients and the machines for the check and the set-up, ordered by host id.
    members: Vec<Member>,
    booted: Arc<Mutex<Booted>>,
    nemesis: Nemesis,
    injector: Injector,
    has_faults: bool,
    /// Whether the recovery check has seen an operation succeed after the faults.
    has_recovered: bool,
    /// Whether a health command has run after the faults.
    has_checked_health: bool,
    /// Whether a process has sent `setup_complete`.
    is_setup_complete: bool,
    procedure: Option<Procedure<'a>>,
    test_commands: Option<TestCommands>,
    actions: Vec<ScheduledAction>,
    /// The latest leader and its term.
    leader: Option<(u16, u64)>,
    roles: Vec<ServerEvent>,
    history: History,
    assertions: Assertions,
    /// The first report of a sanitizer. It becomes the verdict, whatever ends the run.
    sanitizer: Option<sanitizer::Report>,
    excused: Vec<ExcusedStop>,
    /// What the verdict does not cover.
    notes: BTreeSet<String>,
    /// When the set-up ended and the warm-up began.
    setup_ns: u64,
    budget: Budget,
    visit: Option<Visit>,
    recording: Option<Recording>,
}

impl<'a> Conductor<'a> {
    pub fn new(
        config: &'a SystemSpec,
        scenario: &'a Scenario<Settings>,
        world: World,
        tracer: Rc<Tracer>,
        observation: Observation,
    ) -> Conductor<'a> {
        let options = Options {
            seed: scenario.seed,
            disk_model: scenario.settings.disk_model,
            sync_latency: scenario.disk.sync.into(),
            timer_slack_ns: u64::from(scenario.settings.timer_slack_us) * 1000,
            wall_offset_ms: config
                .start_time
                .map_or(0, |seconds| i64::from(seconds) * 1000 - EPOCH_WALL_MS),
            output_in_write: sanitizer::lines_in_write,
        };
        let crash_points = Rc::new(CrashPoints::new(scenario.seed));
        let sites = Rc::new(Sites::default());
        let debug_agent = observation.debug.as_ref().map(|it| (it.create_agent)());
        let hooks = Hooks {
            observers: observation.observers(),
            fault_policies: vec![crash_points.clone(), sites.clone()],
            control: debug_agent.clone().map(|agent| agent as _),
        };
        let volumes = config
            .volumes
            .iter()
            .cloned()
            .map(SharedVolume::new)
            .collect();
        let shared = Shared::new(
            world.clone(),
            tracer,
            options,
            hooks,
            config.inputs.clone(),
            volumes,
        );
        let booted = Arc::default();
        let members = create_members(config, scenario, &shared, &booted);
        let machines: Vec<Rc<Machine>> = members
            .iter()
            .map(|member| member.machine.clone())
            .collect();
        let hosts: Vec<HostId> = machines.iter().map(|machine| machine.host).collect();
        let (servers, others) = hosts.split_at(scenario.cluster.voters.into());
        scenario.set_latencies(
            &world,
            servers,
            &Vec::from_iter(others.iter().map(|host| (*host, None))),
        );
        let clients = members.iter().filter(|it| it.part == Part::Client);
        let clients = Vec::from_iter(clients.map(|it| it.machine.host));
        // Exempt servers also have exact clocks.
        let targets = config.fault_targets();
        let indices = targets.iter().map(|id| usize::from(*id) - 1);
        let skewed = Vec::from_iter(indices.clone().map(|index| servers[index]));
        let mut drifts = vec![0; servers.len()];
        for (index, ppm) in indices.zip(scenario.set_clocks(&world, &skewed)) {
            drifts[index] = ppm;
        }
        Conductor {
            config,
            scenario,
            nemesis: Nemesis::idle(scenario, &params(scenario), clients.len() as u32)
                .with_targets(targets)
                .with_names(config.names.clone()),
            injector: Injector::new(
                &world,
                &machines[..servers.len()],
                clients,
                drifts,
                crash_points,
                observation.recorder.clone(),
            ),
            shared,
            sites,
            debug_agent,
            recorder: observation.recorder,
            members,
            booted,
            has_faults: false,
            has_recovered: false,
            has_checked_health: false,
            is_setup_complete: false,
            procedure: None,
            test_commands: None,
            actions: Vec::new(),
            leader: None,
            roles: Vec::new(),
            history: History::new(config.names.clone()),
            assertions: Assertions::default(),
            sanitizer: None,
            excused: Vec::new(),
            notes: BTreeSet::from_iter(config.notes.iter().cloned()),
            setup_ns: 0,
            budget: Budget::default(),
            visit: observation.visit,
            recording: observation.recording,
        }
    }

    /// Runs until the end or the first failure.
    pub async fn run(mut self) -> Finished {
        let checked = match self.scenario.settings.schedule {
            Some(schedule) => self.run_test(schedule).await,
            None => self.run_phases().await,
        };
        self.export_if_due(u64::MAX);
        self.perform_visit().await;
        for server in self.servers() {
            self.injector.export_state(&server.machine, Occasion::End);
        }
        let world = &self.shared.world;
        let mut run = Run::new(self.scenario.seed);
        let outcome = &mut run.outcome;
        outcome.verdict = self
            .sanitizer_verdict()
            .or(checked.err())
            .unwrap_or(Verdict::Valid);
        // A run that exceeds the memory or CPU limit does not always end at the same system call,
        // because both are sampled in real time. To keep the fingerprint of such a run
        // reproducible, it is computed from the seed alone.
        let hash = match &outcome.verdict {
            Verdict::Invalid { property, .. } if property == OUT_OF_MEMORY => self.scenario.seed,
            _ if self.budget.overrun == Some(Overrun::CpuTime) => self.scenario.seed,
            _ => world.fingerprint() ^ self.shared.digest(),
        };
        outcome.fingerprint = format!("{:016x}", mix(hash));
        outcome.events = self.shared.calls();
        outcome.virtual_ns = world.now_ns();
        outcome.faults_ns = self.scenario.faults_ns(outcome.virtual_ns - self.setup_ns);
        outcome.setup_ns = self.setup_ns;
        outcome.excused = std::mem::take(&mut self.excused);
        outcome.ops = self.history.ops();
        let is_election =
            |it: &&ServerEvent| matches!(it.event, rundir::Event::Role(Role::Leading { .. }));
        outcome.elections = self.roles.iter().filter(is_election).count() as u64;
        outcome.recoveries = self
            .servers()
            .map(|member| member.machine.starts().saturating_sub(1))
            .sum();
        self.nemesis.counts().add_to(outcome);
        self.describe_schedule(outcome);
        for action in &self.config.actions {
            self.assertions.declare(
                operator::completion(action),
                rundir::AssertionKind::Sometimes,
            );
        }
        self.assertions.add_to(outcome);
        outcome.unchecked = self.unchecked_properties(outcome);
        outcome.notes.extend(self.notes.iter().cloned());
        outcome.notes.extend(self.describe_weak_checks(outcome));
        outcome.unimplemented = self.shared.take_unimplemented().describe();
        let line = |event| serde_json::to_string(event).expect("an event always serializes") + "\n";
        run.events = self.roles.iter().map(line).collect::<String>().into_bytes();
        run.trace = world.log();
        Finished {
            run,
            history: std::mem::take(&mut self.history),
            // A debugger still reads files when the machines stop.
            inputs: self.shared.inputs.borrow().clone(),
        }
    }

    fn now_ns(&self) -> u64 {
        self.shared.world.now_ns()
    }

    fn servers(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .take(self.scenario.cluster.voters.into())
    }

    async fn run_phases(&mut self) -> Checked {
        let phases = self.scenario.phases;
        let world = self.shared.world.clone();
        let ready = self.become_ready().await;
        self.setup_ns = self.now_ns();
        ready?;
        self.run_faults().await?;
        self.heal();
        self.finish_action().await?;
        if self.procedure.is_some() {
            return Ok(());
        }
        self.recover().await?;
        if self.may_be_unavailable() && self.servers().any(|server| server.has_ended) {
            return Ok(());
        }
        self.finish_test_commands().await?;
        // A site fault ends the fault phase early, but a client may work until its planned end.
        let planned_ns =
            self.setup_ns + (faults_end_ms(self.scenario) + phases.recovery_ms) * NS_PER_MS;
        let is_working = |member: &Member| member.node.wait && !member.has_ended;
        self.run_until(planned_ns, |it| !it.members.iter().any(is_working))
            .await?;
        self.wait_for(|member| member.node.wait).await?;
        for client in self.machines(Part::Client) {
            world.exit(client.host);
            client.stop();
        }
        for check in self.machines(Part::Check) {
            check.log(format_args!("starts the final check"));
            world.start(check.host);
        }
        self.wait_for(|member| member.part == Part::Check).await
    }

    /// Runs the warm-up and the fault phase.
    async fn run_plan(&mut self) -> Checked {
        let phases = self.scenario.phases;
        let faults_ns = self.setup_ns + phases.warmup_ms * NS_PER_MS;
        self.nemesis.schedule_plan(&self.scenario.plan, faults_ns);
        self.run_until(faults_ns, |_| false).await?;
        self.has_faults = !self.scenario.plan.is_empty();
        self.run_until(faults_ns + phases.faults_ms * NS_PER_MS, |_| false)
            .await?;
        // The end of the faults kills a server that is still stopping, but a container has a grace
        // period. `KillAfterGracePeriod` ends this wait in any case.
        let is_stopping = |it: &Member| it.machine.is_container() && it.machine.is_terminating();
        self.run_until(self.now_ns() + GRACE_WAIT_NS, |it| {
            !it.servers().any(is_stopping)
        })
        .await
    }

    /// True if bit rot has hit more servers than a majority can do without.
    fn may_be_unavailable(&self) -> bool {
        self.servers().filter(|server| server.has_bit_rot()).count()
            > self.scenario.cluster.tolerated().into()
    }

    fn machines(&self, part: Part) -> impl Iterator<Item = &Machine> {
        let members = self
            .members
            .iter()
            .filter(move |member| member.part == part);
        members.map(|member| &*member.machine)
    }

    /// Starts the servers, and runs until their set-up commands and then those of the set-up
    /// machines have succeeded.
    async fn set_up(&mut self) -> Checked {
        let limit_ms = self.config.phases.setup_ms;
        self.start_in_order(|part| matches!(part, Part::Server(_)))
            .await?;
        let is_pending = |server: &Member| server.pending_setup().is_some();
        self.run_until(limit_ms * NS_PER_MS, |it| !it.servers().any(is_pending))
            .await?;
        if let Some(server) = self.servers().find(|server| is_pending(server)) {
            let late = format!("the set-up has not succeeded within {limit_ms} ms (`setup_ms`)");
            return Err(self.with_stacks(self.command_failure(server, SETUP_FAILED, late), server));
        }
        self.start_in_order(|part| part == Part::Setup).await
    }

    fn heal(&mut self) {
        self.nemesis.heal(&mut self.injector);
        self.injector.heal();
        let first = usize::from(self.config.fault_targets()[0]) - 1;
        self.members[first].machine.log_as(
            TraceKind::Fault,
            format_args!("all faults end on all servers"),
        );
    }

    /// Runs until the system works again and every server has been up for the recovery time.
    async fn recover(&mut self) -> Checked {
        self.has_faults = false;
        let healed_ns = self.now_ns();
        for member in &mut self.members {
            member.exits = 0;
            member.started_ns = healed_ns;
        }
        self.await_success().await?;
        loop {
            let recovery_ns = self.scenario.phases.recovery_ms * NS_PER_MS;
            let end_of = |server: &Member| {
                let since_ns = if server.has_ended {
                    self.now_ns()
                } else {
                    server.started_ns
                };
                // If the server's uptime at its last unexpected exit was long, wait beyond the
                // recovery time, so that a repeat of that failure is still detected.
                since_ns + (server.failed_after_ns * 5 / 4).clamp(recovery_ns, 3 * recovery_ns)
            };
            let required = self
                .servers()
                .filter(|server| !(server.has_ended && server.has_bit_rot()));
            let end_ns = required.map(end_of).max().unwrap_or(0);
            if self.now_ns() >= end_ns {
                return self.check_health().await;
            }
            self.run_until(end_ns, |_| false).await?;
        }
    }

    /// Runs until the commands of the selected machines have ended.
    async fn wait_for(&mut self, selects: fn(&Member) -> bool) -> Checked {
        let is_late = |member: &Member| selects(member) && !member.has_ended;
        let limit_ms = self.config.phases.finish_ms;
        self.run_until(self.now_ns() + limit_ms * NS_PER_MS, |it| {
            !it.members.iter().any(is_late)
        })
        .await?;
        let late = self.members.iter().find(|member| is_late(member));
        late.map_or(Ok(()), |member| {
            let hint = if member.node.wait {
                ", although it has `wait`"
            } else {
                ""
            };
            let verdict = self.failure(
                member,
                TIMEOUT,
                Evidence::from(format!(
                    "has not exited within {limit_ms} ms (`finish_ms`){hint}"
                ))
                .with_cause(if member.part == Part::Check {
                    "the final check has not exited"
                } else {
                    "a client has not exited"
                }),
            );
            Err(self.with_stacks(verdict, member))
        })
    }

    async fn run_until(&mut self, end_ns: u64, is_done: impl Fn(&Self) -> bool) -> Checked {
        loop {
            if self.sites.counter.borrow().is_due {
                // `run_faults` drops the phase here.
                return pending().await;
            }
            let now_ns = self.now_ns();
            if now_ns >= end_ns || is_done(self) {
                return Ok(());
            }
            self.perform_actions(now_ns);
            self.nemesis.step(now_ns, &mut self.injector);
            self.operate()?;
            self.advance_test_commands()?;
            let times = self
                .actions
                .iter()
                .map(|action| action.at_ns)
                .chain(self.nemesis.next_ns())
                .chain(self.procedure.as_ref().and_then(|it| it.next_ns(now_ns)))
                .chain(self.test_commands.as_ref().and_then(TestCommands::next_ns))
                .chain(self.sanitizer_due_ns());
            self.run_machines(times.fold(end_ns, u64::min)).await;
            if self.is_visit_due() {
                let why = "`exec` has ended the run".into();
                return Err(Verdict::Unknown { why });
            }
            self.boot_machines()?;
            for (host, event) in self.shared.take_events() {
                self.handle(host.index() - 1, event)?;
            }
            self.operate()?;
            self.advance_test_commands()?;
            if self
                .sanitizer_due_ns()
                .is_some_and(|ns| self.now_ns() >= ns)
            {
                return self.sanitizer_verdict().map_or(Ok(()), Err);
            }
            if let Some(overrun) = self.budget.overrun {
                let why = overrun.describe(self.config, &self.shared);
                return Err(Verdict::Unknown { why });
            }
        }
    }

    /// When a sanitizer's report ends the run. A test runs until it exits.
    fn sanitizer_due_ns(&self) -> Option<u64> {
        let report = self.sanitizer.as_ref()?;
        (!self.config.is_test).then(|| report.due_ns())
    }

    /// Runs the kernels until a time, or until something needs the conductor's attention.
    async fn run_machines(&mut self, until_ns: u64) {
        let world = self.shared.world.clone();
        let mut sleep = pin!(world.sleep_until_ns(until_ns));
        poll_fn(|cx| {
            if let Some(agent) = &self.debug_agent {
                agent.advance_clock(world.now_ns());
            }
            // The export time may have passed since the last poll. No disk has changed since that
            // poll, so the export still shows the disk as it was at the requested time.
            self.export_if_due(world.now_ns());
            let has_booted = {
                let mut booted = lock(&self.booted);
                booted.conductor.get_or_insert_with(|| cx.waker().clone());
                !booted.runtimes.is_empty()
            };
            if has_booted || self.is_visit_due() || sleep.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            while !self.shared.has_events() && self.budget.overrun.is_none() {
                if !self
                    .members
                    .iter()
                    .filter_map(|member| member.machine.kernel())
                    .any(|kernel| kernel.run_next())
                {
                    return Poll::Pending;
                }
                let calls_max = self.debug_agent.as_ref().and_then(|it| it.calls_max());
                self.budget.account(self.config, &self.shared, calls_max);
            }
            Poll::Ready(())
        })
        .await;
    }

    fn export_if_due(&self, now_ns: u64) {
        if let Some(recorder) = &self.recorder {
            recorder.advance_clock(now_ns, self.members.iter().map(|it| &*it.machine));
        }
    }

    fn boot_machines(&mut self) -> Checked {
        let (runtimes, waker) = {
            let mut booted = lock(&self.booted);
            (
                std::mem::take(&mut booted.runtimes),
                booted.conductor.clone(),
            )
        };
        for (runtime, waker) in runtimes.into_iter().zip(waker.into_iter().cycle()) {
            let index = runtime.host().index() - 1;
            let now_ns = self.now_ns();
            self.start_command(&self.members[index], runtime, waker)
                .map_err(|why| Verdict::Unknown { why })?;
            let member = &mut self.members[index];
            member.started_ns = now_ns;
            member.has_ended = false;
            member.signalled = None;
            member.prepared = None;
            member.has_panicked = false;
            member.output = Output::default();
            if member.service == Service::Stopping {
                member.service = Service::Stopped;
            }
            if let Part::Server(server) = member.part {
                self.nemesis.observe_recovery(server);
                self.set_role(server, None);
            }
        }
        Ok(())
    }

    fn start_command(
        &self,
        member: &Member,
        runtime: SimRuntime,
        waker: Waker,
    ) -> Result<(), String> {
        let recorded = member.prepared.as_ref().and_then(|it| it.setup.as_ref());
        if let Some(setup) = recorded {
            member
                .machine
                .restore(&setup.files, setup.digest, &setup.unimplemented);
        } else if member.pending_setup().is_some() {
            // A fault can interrupt the set-up of a replaced disk, which then begins again.
            member.machine.replace_disk();
        }
        let (kernel, fs) = member
            .machine
            .boot(runtime, waker)
            .map_err(|error| error.to_string())?;
        if member.part == Part::Check {
            install_text(&fs, Path::new(HISTORY), &self.history.to_json_lines())?;
        }
        if let (Some(recorder), Part::Server(id)) = (&self.recorder, member.part) {
            recorder.observe_start(id, &member.machine, &member.node, &member.env);
        }
        if member.service != Service::Enabled {
            return Ok(());
        }
        if let Some(setup) = recorded {
            kernel.replay(setup.events(), setup.ended_ns, setup.last_id);
            return Ok(());
        }
        let command = match member.pending_setup() {
            Some(script) => Command::Shell(script.into()),
            None => member.node.main_command(),
        };
        Job::Main.start(&kernel, &command, &member.main_env(), &member.node.data[0])?;
        if member.machine.is_terminating() {
            kernel.terminate();
        }
        Ok(())
    }

    fn schedule(&mut self, server: u16, delay_ns: u64, action: Action) {
        let start = self.members[usize::from(server) - 1].machine.starts();
        self.actions.push(ScheduledAction {
            at_ns: self.now_ns() + delay_ns,
            server,
            start,
            action,
        });
    }

    fn perform_actions(&mut self, now_ns: u64) {
        for ScheduledAction {
            server,
            start,
            action,
            ..
        } in Vec::from_iter(self.actions.extract_if(.., |action| action.at_ns <= now_ns))
        {
            let member = &mut self.members[usize::from(server) - 1];
            let machine = &member.machine;
            match action {
                _ if machine.starts() != start => {}
                Action::KillAfterGracePeriod if member.has_ended || machine.kernel().is_none() => {}
                Action::KillAfterGracePeriod => {
                    machine.log(format_args!("has not stopped within its grace period"));
                    member.has_ended = true;
                    self.schedule(server, 0, Action::Restart);
                }
                Action::Restart => {
                    self.shared.world.exit(machine.host);
                    self.nemesis
                        .observe_halt(now_ns, server, &mut self.injector);
                }
                Action::KillAtCrashPoint => {
                    self.nemesis
                        .observe_crash_point(now_ns, server, &mut self.injector)
                }
            }
        }
    }
}

impl Drop for Conductor<'_> {
    fn drop(&mut self) {
        self.members.iter().for_each(|member| member.machine.stop());
        *lock(&self.booted) = Booted::default();
    }
}
