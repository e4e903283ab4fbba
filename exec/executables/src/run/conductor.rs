//! The *conductor*: the event loop of a run. It advances the parts of the run in a fixed order, and
//! passes each event of a kernel to the part that it concerns. The phases say for how long.

use crate::run::engine::Engine;
use crate::run::faults::{Faults, Policies};
use crate::run::health::Probe;
use crate::run::job::{Exit, Job, ProcessEvidence};
use crate::run::judge::evidence::{command_failure, not_simulated};
use crate::run::judge::{Checked, Circumstances, Judge, unknown};
use crate::run::operator::Operator;
use crate::run::output::{self, Line, Printed, Stream, Text};
use crate::run::properties::SETUP_FAILED;
use crate::run::recorded_setup::Prepared;
use crate::run::replay_options::ReplayOptions;
use crate::run::roles::Roles;
use crate::run::scenario::Settings;
use crate::run::sites::{Recorder, Sites, Trigger};
use crate::run::supervisor::{Member, Reaction, Supervisor, Timer};
use crate::run::test_commands::TestCommands;
use crate::spec::system::SystemSpec;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::Event;
use gamekeeper_linux::kernel::hooks::FaultPolicy;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_tracee::Tracer;
use gamekeeper_world::World;
use std::future::pending;
use std::rc::Rc;
use std::sync::Once;

const LATE_EVENT: &str = "`setup_complete` arrived after the first fault; to wait for it, put \
    `ready = \"setup_complete\"` at the top of the system file, or `ready: setup_complete` under `x-sim`";

/// The parts of one run. None of them knows the conductor.
pub struct Conductor<'a> {
    pub spec: &'a SystemSpec,
    pub scenario: &'a Scenario<Settings>,
    /// Declared before the other parts, so that the processes are killed while those still exist.
    pub engine: Engine<'a>,
    pub supervisor: Supervisor,
    pub judge: Judge<'a>,
    pub faults: Faults,
    pub sites: Rc<Sites>,
    pub operator: Operator<'a>,
    /// The health checks, by the index of the machine.
    pub probes: Vec<Probe>,
    /// Set once a system with test templates is ready.
    pub test_commands: Option<TestCommands>,
    pub roles: Roles,
    is_setup_complete: bool,
}

impl<'a> Conductor<'a> {
    /// Creates the machines, powered off.
    pub fn new(
        spec: &'a SystemSpec,
        scenario: &'a Scenario<Settings>,
        world: World,
        tracer: Rc<Tracer>,
        options: &ReplayOptions,
    ) -> Conductor<'a> {
        let planned = Policies::new(scenario.seed);
        let sites = Rc::new(Sites::default());
        let policies: Vec<Rc<dyn FaultPolicy>> = vec![
            planned.crash_points.clone(),
            planned.aimed_cuts.clone(),
            planned.events.clone(),
            sites.clone(),
        ];
        let mut engine = Engine::new(spec, scenario, world.clone(), tracer, policies, options);
        let recorder = options.recorder.clone();
        let supervisor = Supervisor::new(spec, scenario, &mut engine, recorder.clone());
        let faults = Faults::new(spec, scenario, world, engine.machines(), planned, recorder);
        Conductor {
            spec,
            scenario,
            engine,
            supervisor,
            judge: Judge::new(spec),
            faults,
            sites,
            operator: Operator::new(spec),
            probes: spec.machines.iter().map(|_| Probe::default()).collect(),
            test_commands: None,
            roles: Roles::default(),
            is_setup_complete: false,
        }
    }

    /// Makes the servers replay these set-ups at their first start.
    pub fn with_setups(mut self, prepared: &Prepared) -> Self {
        for (index, entry) in prepared {
            self.engine
                .shared()
                .inputs
                .borrow_mut()
                .record_all(&entry.observed);
            self.supervisor.prepare(*index, entry.clone());
        }
        self
    }

    pub fn now_ns(&self) -> u64 {
        self.engine.shared().world.now_ns()
    }

    pub fn members(&self) -> &[Member] {
        self.supervisor.members()
    }

    /// True once a process has sent `setup_complete`.
    pub fn is_setup_complete(&self) -> bool {
        self.is_setup_complete
    }

    /// Runs until `end_ns`, until `is_done` holds, or until the first failure.
    ///
    /// The future stays pending once a site fault is due, so that the caller can drop its phase.
    pub async fn run_until(&mut self, end_ns: u64, is_done: impl Fn(&Self) -> bool) -> Checked {
        loop {
            if self.sites.counter.borrow().is_due {
                return pending().await;
            }
            let now_ns = self.now_ns();
            if now_ns >= end_ns || is_done(self) {
                return Ok(());
            }
            self.supervisor.advance(&mut self.faults);
            self.faults.advance();
            self.advance_jobs()?;
            let timers = [
                self.supervisor.next_ns(),
                self.faults.next_ns(),
                self.operator.next_ns(now_ns),
                self.test_commands.as_ref().and_then(TestCommands::next_ns),
                self.judge.sanitizer_due_ns(),
            ];
            let next_ns = timers.into_iter().flatten().fold(end_ns, u64::min);
            self.engine.run(next_ns).await;
            if self.engine.is_visit_due() {
                return Err(unknown("`exec` has ended the run".into()));
            }
            self.boot_machines()?;
            for (index, event) in self.engine.take_events() {
                self.handle(index, event)?;
            }
            self.advance_jobs()?;
            let now_ns = self.now_ns();
            self.judge
                .examine_sanitizer(self.supervisor.members(), now_ns)?;
            self.engine.check_budget().map_err(unknown)?;
        }
    }

    /// Like [`Self::run_until`], for at most `limit_ms` from now.
    pub async fn run_for(&mut self, limit_ms: u64, is_done: impl Fn(&Self) -> bool) -> Checked {
        self.run_until(self.now_ns() + limit_ms * NS_PER_MS, is_done)
            .await
    }

    fn advance_jobs(&mut self) -> Checked {
        let now_ns = self.now_ns();
        self.operator
            .advance(&mut self.supervisor, &mut self.faults, &mut self.judge)?;
        match &mut self.test_commands {
            Some(commands) => commands.advance(self.supervisor.members(), now_ns),
            None => Ok(()),
        }
    }

    /// Starts the commands of the machines that have been powered on.
    pub fn boot_machines(&mut self) -> Checked {
        for boot in self.engine.take_boots() {
            let index = boot.index;
            self.supervisor
                .boot(boot, self.judge.history())
                .map_err(unknown)?;
            let member = &self.supervisor[index];
            if member.is_server() {
                self.judge.record_start(member);
                self.faults.observe_start(member.server_id());
                self.roles.reset(member, &mut self.faults);
            }
        }
        Ok(())
    }

    /// Ends all health checks.
    pub fn abandon_probes(&mut self) {
        for (probe, member) in self.probes.iter_mut().zip(self.supervisor.members()) {
            probe.abandon(member);
        }
    }

    /// Handles an event of the machine at `index`.
    pub fn handle(&mut self, index: usize, event: Event) -> Checked {
        let member = &self.supervisor[index];
        match event {
            Event::FatalAccess(_) | Event::Assertions(_) if self.spec.is_test => Ok(()),
            Event::Output { job, lines } => {
                let job = Job::from(job);
                let stream = match job {
                    _ if self.spec.is_test => Stream::Test,
                    Job::Main | Job::Step => Stream::Workload {
                        leader: member.leader_pattern.as_ref(),
                    },
                    Job::TestCommand(_) => Stream::Workload { leader: None },
                    Job::Health => Stream::Health,
                    Job::Visit => return Ok(()),
                };
                self.handle_output(index, job, output::read(stream, lines))
            }
            Event::Assertions(lines) => {
                self.handle_output(index, Job::Main, output::read(Stream::Sdk, lines))
            }
            Event::Exited {
                job,
                process,
                status,
                is_main,
                is_last,
            } => {
                let exit = Exit {
                    process,
                    status,
                    is_main,
                    is_last,
                };
                self.handle_exit(index, job.into(), &exit)
            }
            Event::Replayed => self.supervisor.finish_setup(index).map_err(unknown),
            Event::StopRequested => {
                if let Some(container) = &member.spec.container {
                    self.supervisor.schedule(
                        index,
                        container.stop_grace_ns,
                        Timer::KillAfterGracePeriod,
                    );
                }
                Ok(())
            }
            Event::CrashPoint(delay_ns) => {
                self.supervisor
                    .schedule(index, delay_ns, Timer::KillAtCrashPoint);
                Ok(())
            }
            Event::Unsupported { process, what } => {
                Err(not_simulated(member, &process.did(what).signature()))
            }
            Event::Computing { process, location } => Err(self
                .judge
                .endless_computation(member, process.at(&location))),
            Event::OutOfMemory(what) => Err(self.judge.out_of_memory(member, &what)),
            Event::FatalAccess(process) => self.judge.examine_fatal_access(member, &process),
            Event::FaultBegun => {
                self.faults.inject_fired();
                Ok(())
            }
        }
    }

    fn handle_output(&mut self, index: usize, job: Job, printed: Printed) -> Checked {
        if !printed.operations.is_empty() {
            let member = &self.supervisor[index];
            let recorded = self.judge.history().len();
            self.judge
                .record_operations(member, printed.operations, self.supervisor.members())?;
            // For the crash point `AfterUnsyncedMessage`, printing an invocation or a completion
            // counts as sending a message, even if nothing crosses the network.
            member.machine.note_message_sent();
            self.count_acknowledgements(recorded);
        }
        for line in printed.others {
            match line {
                Line::Assertion(assertion) => self
                    .judge
                    .record_assertion(&self.supervisor[index], assertion)?,
                Line::SetupComplete => self.handle_setup_complete(index),
                Line::Text(text) => self.handle_text(index, job, &text),
            }
        }
        Ok(())
    }

    /// Adds a line to the timeline and to the transcript of its job.
    fn handle_text(&mut self, index: usize, job: Job, line: &Text) {
        let now_ns = self.now_ns();
        let member = &self.supervisor[index];
        let text = &line.text;
        self.judge.advise_on_output(text);
        if job == Job::Health {
            member
                .machine
                .log_as(TraceKind::Output, format_args!("| health: {text}"));
            self.probes[index].record_output(text, now_ns);
            return;
        }
        member
            .machine
            .log_as(TraceKind::Output, format_args!("| {text}"));
        self.judge
            .record_text(member, line, self.supervisor.members());
        match (job, &mut self.test_commands) {
            (Job::TestCommand(number), Some(commands)) => {
                commands.record_output(number, text, now_ns)
            }
            _ => self.supervisor.output_mut(index).push(text, now_ns),
        }
        if let Some(leadership) = line.leadership {
            self.roles.announce(
                self.supervisor.members(),
                index,
                leadership,
                &mut self.faults,
            );
        }
    }

    /// Handles the event. Only the first one counts, because a server repeats it at every start.
    fn handle_setup_complete(&mut self, index: usize) {
        /// A sweep warns once, and not for every seed.
        static WARNING: Once = Once::new();
        if std::mem::replace(&mut self.is_setup_complete, true) {
            return;
        }
        let machine = &self.supervisor[index].machine;
        if !self.faults.have_begun() {
            machine.log(format_args!("sends `setup_complete`"));
        } else {
            machine.log(format_args!("{LATE_EVENT}"));
            WARNING.call_once(|| print_error(&format!("warning: {LATE_EVENT}")));
        }
    }

    /// Counts the operations that have succeeded since the history had `since` lines.
    fn count_acknowledgements(&self, since: usize) {
        let mut counter = self.sites.counter.borrow_mut();
        let invoked_ns = self.judge.history().last_success_ns().unwrap_or(0);
        for operation in self.judge.history().successes_since(since) {
            if let Some(trigger) = counter.count_acknowledgement(self.now_ns(), invoked_ns)
                && let Some(recorder) = &mut counter.recorder
            {
                self.record_site(
                    recorder,
                    trigger,
                    &format!("acknowledgement of {operation}"),
                );
            }
        }
    }

    /// Lists an event of the whole run as a site of every server that faults may hit.
    pub fn record_site(&self, recorder: &mut Recorder, trigger: Trigger, event: &str) {
        for &id in self.faults.targets() {
            recorder.add_event(
                id,
                trigger,
                event,
                &self.supervisor.server(id).machine.disk(),
                self.now_ns(),
            );
        }
    }

    fn handle_exit(&mut self, index: usize, job: Job, exit: &Exit) -> Checked {
        if self.faults.have_begun() {
            self.supervisor.end_restart_policies();
        }
        let member = &self.supervisor[index];
        if !exit.is_success() {
            self.judge.record_failed_process(member, exit.status);
        }
        let now = Circumstances {
            members: self.supervisor.members(),
            faults: &self.faults,
        };
        match job {
            Job::Main if self.spec.is_test => self.handle_test_exit(index, exit)?,
            Job::Main if member.is_server() => self.handle_server_exit(index, exit)?,
            Job::Step => {
                let checked = self.judge.examine_step_exit(member, exit, now);
                self.judge.tolerate_exit(member, exit.status, checked)?;
                if exit.is_main {
                    self.operator.record_exit(index, exit.status);
                }
            }
            _ if !exit.is_main => {}
            Job::Main => {
                member.machine.log(format_args!("{}", exit.describe()));
                let checked = self.judge.examine_command_exit(member, exit);
                self.judge.tolerate_exit(member, exit.status, checked)?;
                self.supervisor.finish_command(index, exit);
            }
            Job::Health => self.probes[index].record_exit(exit.status),
            Job::TestCommand(number) => {
                let commands = self.test_commands.as_mut().expect("one has been started");
                let checked =
                    commands.handle_exit(member, number, exit.status, now, &mut self.judge);
                self.judge.tolerate_exit(member, exit.status, checked)?;
            }
            Job::Visit => {}
        }
        Ok(())
    }

    fn handle_test_exit(&mut self, index: usize, exit: &Exit) -> Checked {
        if !exit.is_main {
            return Ok(());
        }
        let now_ns = self.now_ns();
        self.supervisor.finish_command(index, exit);
        self.supervisor
            .output_mut(index)
            .note_exit(exit.status, now_ns);
        let member = &self.supervisor[index];
        let what = exit.process.did(exit.status);
        member
            .machine
            .log_as(TraceKind::Stop, format_args!("exit: {what}"));
        self.judge.examine_test_exit(member, exit)
    }

    fn handle_server_exit(&mut self, index: usize, exit: &Exit) -> Checked {
        let now_ns = self.now_ns();
        let server = &self.supervisor[index];
        if exit.is_main && server.pending_setup().is_some() {
            if exit.is_success() && !server.is_terminating() {
                return self.supervisor.finish_setup(index).map_err(unknown);
            }
            if !self.faults.have_begun() {
                let what = format!("the set-up command {}", exit.status);
                let failed = Err(command_failure(server, SETUP_FAILED, what));
                self.judge
                    .tolerate_exit(server, exit.status, failed.clone())?;
                // Even if the failure is known, there is no server with which to continue.
                return failed;
            }
        }
        self.supervisor
            .output_mut(index)
            .note_exit(exit.status, now_ns);
        let server = &self.supervisor[index];
        let now = Circumstances {
            members: self.supervisor.members(),
            faults: &self.faults,
        };
        let checked = self.judge.examine_server_exit(server, exit, now);
        if !server.ends_with(exit) {
            return checked;
        }
        server
            .machine
            .log_as(TraceKind::Stop, format_args!("exit: {}", exit.describe()));
        if server.exits_like_job(exit) && !server.completes_job(exit) {
            self.judge.note_late_job(server);
        }
        checked?;
        if server.completes_job(exit) {
            self.judge.examine_job(server, self.faults.targets())?;
            self.faults.retire(server.server_id());
            self.supervisor.finish_job(index, exit);
            return Ok(());
        }
        let reaction = self
            .supervisor
            .handle_stop(index, exit, self.faults.are_in_effect());
        let server = &self.supervisor[index];
        if reaction == Reaction::AwaitOperator {
            self.roles.reset(server, &mut self.faults);
        }
        let checked = self.judge.examine_reaction(server, exit, reaction);
        self.judge.tolerate_exit(server, exit.status, checked)
    }
}
