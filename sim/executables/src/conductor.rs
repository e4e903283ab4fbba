//! Conducts one run: starts the machines, injects the faults, restarts servers as a service manager
//! would, and watches for failures.

use crate::assertions::Assertions;
use crate::config::{Config, Node};
use crate::faults::Injector;
use crate::history::{History, shortened};
use crate::image::{ASSERTIONS, Image, install_text};
use crate::kernel::{Event, Status, SyscallFilter};
use crate::machine::{Machine, Shared};
use crate::system::{Settings, params};
use gamekeeper_io::simulated::mix;
use gamekeeper_reports::rundir::{self, Role, ServerEvent, Verdict};
use gamekeeper_reports::timeline::seconds;
use gamekeeper_runner::Run;
use gamekeeper_runner::nemesis::Nemesis;
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_runtime::Runtime;
use gamekeeper_tracee::Tracer;
use gamekeeper_world::{EPOCH_WALL_MS, HostId, SimRuntime, World, lock};
use regex_lite::Regex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::{pending, poll_fn};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

const NS_PER_MS: u64 = 1_000_000;
/// The time from the start of a machine to that of its command. A fault at time zero precedes it.
const BOOT_MS: u64 = 2;
/// The delay before a server that has exited is restarted. It doubles with each exit in a row.
const RESTART_NS: u64 = 50 * NS_PER_MS;
const RESTART_DOUBLINGS_MAX: u32 = 6;
/// A server that fails sooner than this may only have lost a race with the start of another.
const STARTED_NS: u64 = 1_000 * NS_PER_MS;
/// An exit after this much time does not count as part of a crash loop.
const STABLE_NS: u64 = 5_000 * NS_PER_MS;
/// A server that exits this many times in the absence of faults fails the run.
const EXITS_MAX: u32 = 3;
/// The number of lines of a program's output that a verdict quotes.
const QUOTED_LINES: usize = 6;
/// Where the final check finds the history.
const HISTORY: &str = "/run/history.jsonl";

/// What a replay shows of a run. It has no effect on the run.
#[derive(Default)]
pub struct Observation {
    pub printed_calls: Option<SyscallFilter>,
    pub export: Option<Export>,
}

/// A request to copy a machine's disk to a real directory.
pub struct Export {
    pub host: String,
    /// `None` for the end of the run.
    pub at_ns: Option<u64>,
    pub to: PathBuf,
}

pub struct Finished {
    /// The verdict does not cover the history yet.
    pub run: Run,
    pub history: History,
    pub inputs: BTreeSet<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Server(u16),
    Client,
    Check,
}

/// A machine, with what the conductor knows about its command.
struct Member {
    machine: Rc<Machine>,
    part: Part,
    node: Node,
    env: Vec<String>,
    leader_pattern: Option<Regex>,
    started_ns: u64,
    /// Whether the command has ended since it was last started.
    has_ended: bool,
    /// The number of exits in a row.
    exits: u32,
    /// How long the command had been running at its latest unexpected exit.
    failed_after_ns: u64,
    /// The latest process that was killed by a signal since the start, with that signal.
    signalled: Option<(String, i32)>,
    last_lines: LastLines,
}

/// The output of a command that a verdict quotes.
#[derive(Default)]
struct LastLines {
    lines: VecDeque<String>,
    /// The latest error message before `lines`, which a stack trace would otherwise displace.
    error: Option<String>,
}

impl LastLines {
    fn push(&mut self, line: &str) {
        self.lines.push_back(shortened(line));
        if self.lines.len() > QUOTED_LINES {
            let displaced = self.lines.pop_front().filter(|line| is_error(line));
            self.error = displaced.or(self.error.take());
        }
    }

    fn quote(&self) -> impl Iterator<Item = String> {
        let error = (self.error.iter()).map(|line| format!("earlier output: {line}"));
        error.chain(self.lines.iter().map(|line| format!("output: {line}")))
    }
}

/// True if a line looks like an error message. The frames of a stack trace are indented.
fn is_error(line: &str) -> bool {
    let lower = line.to_lowercase();
    let words = ["error", "exception", "fatal", "panic:", "panicked"];
    !line.starts_with(char::is_whitespace) && words.iter().any(|word| lower.contains(word))
}

/// Something that happens to a server later, unless it has been restarted by then.
#[derive(Clone, Copy)]
enum Action {
    Restart,
    KillAtCrashPoint,
}

/// The machines that have been powered on and wait for a kernel.
#[derive(Default)]
struct Booted {
    runtimes: VecDeque<SimRuntime>,
    conductor: Option<Waker>,
}

type Checked = Result<(), Verdict>;

pub struct Conductor<'a> {
    config: &'a Config,
    scenario: &'a Scenario<Settings>,
    shared: Rc<Shared>,
    /// The servers, the clients and the check, in the order of their hosts.
    members: Vec<Member>,
    booted: Arc<Mutex<Booted>>,
    nemesis: Nemesis,
    injector: Injector,
    has_faults: bool,
    /// Each action with its time, its server and the number of that server's start.
    actions: Vec<(u64, u16, u64, Action)>,
    /// The latest leader and its term.
    leader: Option<(u16, u64)>,
    roles: Vec<ServerEvent>,
    history: History,
    assertions: Assertions,
    export: Option<Export>,
    exported: Result<(), String>,
}

impl<'a> Conductor<'a> {
    pub fn new(
        config: &'a Config,
        scenario: &'a Scenario<Settings>,
        world: World,
        tracer: Rc<Tracer>,
        observation: Observation,
    ) -> Conductor<'a> {
        let shared = Rc::new(Shared {
            world: world.clone(),
            tracer,
            seed: scenario.seed,
            disk_model: scenario.settings.disk_model,
            sync_latency: scenario.disk.sync,
            wall_offset_ms: config
                .start_time
                .map_or(0, |seconds| i64::from(seconds) * 1000 - EPOCH_WALL_MS),
            printed_calls: observation.printed_calls,
            machines: Default::default(),
            events: Default::default(),
            digest: Default::default(),
            calls: Default::default(),
            inputs: Default::default(),
        });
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
        let clients = others[..config.clients().count()].to_vec();
        let faults_ns = scenario.phases.warmup_ms * NS_PER_MS;
        Conductor {
            config,
            scenario,
            nemesis: Nemesis::new(scenario, &params(scenario), clients.len() as u32, faults_ns),
            injector: Injector::new(
                &world,
                &machines[..servers.len()],
                clients,
                scenario.set_clocks(&world, servers),
            ),
            shared,
            members,
            booted,
            has_faults: false,
            actions: Vec::new(),
            leader: None,
            roles: Vec::new(),
            history: History::default(),
            assertions: Assertions::default(),
            export: observation.export,
            exported: Ok(()),
        }
    }

    /// Runs until the end or the first failure.
    ///
    /// # Errors
    ///
    /// If a disk cannot be exported.
    pub async fn run(mut self) -> Result<Finished, String> {
        let checked = self.run_phases().await;
        self.export_if_due(u64::MAX);
        self.exported.clone()?;
        let (world, mut run) = (&self.shared.world, Run::new(self.scenario.seed));
        let outcome = &mut run.outcome;
        outcome.verdict = checked.err().unwrap_or(Verdict::Valid);
        outcome.fingerprint = format!(
            "{:016x}",
            mix(world.fingerprint() ^ self.shared.digest.get())
        );
        (outcome.events, outcome.virtual_ns) = (self.shared.calls.get(), world.now_ns());
        outcome.chaos_ns = self.scenario.chaos_ns(outcome.virtual_ns);
        outcome.ops = self.history.ops();
        let is_election =
            |it: &&ServerEvent| matches!(it.event, rundir::Event::Role(Role::Leading { .. }));
        outcome.elections = self.roles.iter().filter(is_election).count() as u64;
        outcome.recoveries = self
            .servers()
            .map(|member| member.machine.starts() - 1)
            .sum();
        self.nemesis.counts().add_to(outcome);
        self.assertions.add_to(outcome);
        let line = |event| serde_json::to_string(event).expect("an event always serializes") + "\n";
        run.events = self.roles.iter().map(line).collect::<String>().into_bytes();
        run.trace = world.log();
        Ok(Finished {
            run,
            history: std::mem::take(&mut self.history),
            inputs: self.shared.inputs.take(),
        })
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
        let (phases, world) = (self.scenario.phases, self.shared.world.clone());
        for member in self
            .members
            .iter()
            .filter(|member| member.part != Part::Check)
        {
            world.start(member.machine.host);
        }
        self.run_until(phases.warmup_ms * NS_PER_MS, |_| false)
            .await?;
        self.has_faults = !self.scenario.plan.is_empty();
        self.run_until((phases.warmup_ms + phases.chaos_ms) * NS_PER_MS, |_| false)
            .await?;
        self.recover().await?;
        self.wait_for(|member| member.node.wait).await?;
        for member in self
            .members
            .iter()
            .filter(|member| member.part == Part::Client)
        {
            world.exit(member.machine.host);
            member.machine.stop();
        }
        if let Some(check) = self
            .members
            .last()
            .filter(|member| member.part == Part::Check)
        {
            check.machine.log(format_args!("starts the final check"));
            world.start(check.machine.host);
        }
        self.wait_for(|member| member.part == Part::Check).await
    }

    /// Ends the faults, and runs until every server has been up for the recovery time.
    async fn recover(&mut self) -> Checked {
        self.nemesis.heal(&mut self.injector);
        self.injector.heal();
        self.has_faults = false;
        let healed_ns = self.now_ns();
        for member in &mut self.members {
            member.exits = 0;
            member.started_ns = healed_ns;
        }
        self.members[0]
            .machine
            .log(format_args!("fault: all faults end on all servers"));
        loop {
            let recovery_ns = self.scenario.phases.converge_ms_max * NS_PER_MS;
            let end_of = |server: &Member| {
                let since_ns = if server.has_ended {
                    self.now_ns()
                } else {
                    server.started_ns
                };
                // A server may take longer than the recovery time to fail again.
                since_ns + (server.failed_after_ns * 5 / 4).clamp(recovery_ns, 3 * recovery_ns)
            };
            let end_ns = self.servers().map(end_of).max().unwrap_or(0);
            if self.now_ns() >= end_ns {
                return Ok(());
            }
            self.run_until(end_ns, |_| false).await?;
        }
    }

    /// Runs until the commands of the selected machines have ended.
    async fn wait_for(&mut self, selects: fn(&Member) -> bool) -> Checked {
        let is_late = |member: &Member| selects(member) && !member.has_ended;
        let limit_ms = self.config.phases.finish_ms;
        self.run_until(self.now_ns() + limit_ms * NS_PER_MS, |members| {
            !members.iter().any(is_late)
        })
        .await?;
        let late = self.members.iter().find(|member| is_late(member));
        late.map_or(Ok(()), |member| {
            Err(self.failure(
                member,
                "timeout",
                &format!("has not exited within {limit_ms} ms (`finish_ms`)"),
            ))
        })
    }

    async fn run_until(&mut self, end_ns: u64, is_done: impl Fn(&[Member]) -> bool) -> Checked {
        loop {
            let now_ns = self.now_ns();
            if now_ns >= end_ns || is_done(&self.members) {
                return Ok(());
            }
            self.perform_actions(now_ns);
            self.nemesis.step(now_ns, &mut self.injector);
            let times = self
                .actions
                .iter()
                .map(|(at_ns, ..)| *at_ns)
                .chain(self.nemesis.next_ns());
            self.run_machines(times.fold(end_ns, u64::min)).await;
            self.boot_machines()?;
            for (host, event) in self.shared.events.take() {
                self.handle(host.index() - 1, event)?;
            }
        }
    }

    /// Runs the kernels until a time, or until something needs the conductor's attention.
    async fn run_machines(&mut self, until_ns: u64) {
        let world = self.shared.world.clone();
        let mut sleep = pin!(world.sleep_until_ns(until_ns));
        poll_fn(|cx| {
            // Nothing has changed since the last poll, so this is the disk at the requested time.
            self.export_if_due(world.now_ns());
            let has_booted = {
                let mut booted = lock(&self.booted);
                booted.conductor.get_or_insert_with(|| cx.waker().clone());
                !booted.runtimes.is_empty()
            };
            if has_booted || sleep.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            while self.shared.events.borrow().is_empty() {
                if !self
                    .members
                    .iter()
                    .filter_map(|member| member.machine.kernel())
                    .any(|kernel| kernel.run_next())
                {
                    return Poll::Pending;
                }
            }
            Poll::Ready(())
        })
        .await;
    }

    fn export_if_due(&mut self, now_ns: u64) {
        let is_due = |export: &mut Export| {
            now_ns == u64::MAX || export.at_ns.is_some_and(|at_ns| at_ns < now_ns)
        };
        if let Some(export) = self.export.take_if(is_due) {
            let mut machines = self.members.iter().map(|member| &member.machine);
            let machine = machines
                .find(|machine| machine.name == export.host)
                .expect("the name was checked");
            self.exported = (machine.disk().export(&export.to))
                .map_err(|error| format!("{}: {error}", export.to.display()));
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
            let (index, now_ns) = (runtime.host().index() - 1, self.now_ns());
            self.start_command(&self.members[index], runtime, waker)
                .map_err(|why| Verdict::Unknown { why })?;
            let member = &mut self.members[index];
            (member.started_ns, member.has_ended) = (now_ns, false);
            member.signalled = None;
            member.last_lines = LastLines::default();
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
        let (kernel, fs) = member.machine.boot(runtime, waker)?;
        if member.part == Part::Check {
            install_text(&fs, Path::new(HISTORY), &self.history.to_json_lines())?;
        }
        kernel.start(&member.node.command, &member.env, &member.node.data[0])?;
        if member.machine.is_terminating.get() {
            kernel.terminate();
        }
        Ok(())
    }

    fn schedule(&mut self, server: u16, delay_ns: u64, action: Action) {
        let start = self.members[usize::from(server) - 1].machine.starts();
        self.actions
            .push((self.now_ns() + delay_ns, server, start, action));
    }

    fn perform_actions(&mut self, now_ns: u64) {
        for (_, server, start, action) in
            Vec::from_iter(self.actions.extract_if(.., |(at_ns, ..)| *at_ns <= now_ns))
        {
            let machine = &self.members[usize::from(server) - 1].machine;
            match action {
                _ if machine.starts() != start => {}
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

    fn handle(&mut self, index: usize, event: Event) -> Checked {
        let member = &self.members[index];
        match (event, member.part) {
            (Event::Output(lines), _) => self.handle_output(index, lines),
            (Event::Assertions(lines), _) => lines
                .iter()
                .try_for_each(|line| self.handle_assertion(index, line).map(drop)),
            (Event::Unsupported(what), _) => Err(self.failure(member, "unsupported", &what)),
            (Event::Computing(what), _) => {
                let limit_s = self.config.compute_limit_s;
                Err(self.failure(
                    member,
                    "endless computation",
                    &format!("{what} has computed for {limit_s} s without a system call"),
                ))
            }
            (Event::CrashPoint(delay_ns), Part::Server(server)) => {
                self.schedule(server, delay_ns, Action::KillAtCrashPoint);
                Ok(())
            }
            (
                Event::Exited {
                    process,
                    status,
                    is_main,
                    is_last,
                },
                Part::Server(server),
            ) => self.handle_server_exit(
                server,
                &describe_exit(&process, status, is_main),
                status,
                [is_main, is_last],
            ),
            (
                Event::Exited {
                    process,
                    status,
                    is_main: true,
                    ..
                },
                part,
            ) => {
                let what = describe_exit(&process, status, true);
                member.machine.log(format_args!("{what}"));
                if status != Status::Code(0) {
                    let property = if part == Part::Check {
                        "check failed"
                    } else {
                        "client failed"
                    };
                    return Err(self.failure(member, property, &what));
                }
                self.members[index].has_ended = true;
                Ok(())
            }
            (Event::Exited { .. } | Event::CrashPoint(_), Part::Client | Part::Check) => Ok(()),
        }
    }

    fn handle_assertion(&mut self, index: usize, line: &str) -> Result<bool, Verdict> {
        let origin = self.members[index].origin(self.shared.world.now_ns());
        let recorded =
            (self.assertions).record(line, || format!("{origin}: the assertion does not hold"));
        if let Err(Verdict::Invalid { property, .. }) = &recorded {
            (self.members[index].machine).log(format_args!("fails: {property}"));
        }
        recorded
    }

    fn handle_output(&mut self, index: usize, lines: Vec<String>) -> Checked {
        let (machine, count) = (self.members[index].machine.clone(), lines.len());
        let others = self.history.record(
            &machine.name,
            machine.starts(),
            self.shared.world.now_ns(),
            lines,
        )?;
        if others.len() < count {
            // The completion of an operation is a response, even if it crosses no network.
            machine.note_message_sent();
        }
        for line in others.iter().filter(|line| !line.trim().is_empty()) {
            if self.handle_assertion(index, line)? {
                continue;
            }
            machine.log(format_args!("| {line}"));
            let member = &mut self.members[index];
            member.last_lines.push(line);
            let found = member
                .leader_pattern
                .as_ref()
                .and_then(|pattern| pattern.captures(line));
            if let (Some(found), Part::Server(server)) = (found, member.part) {
                self.handle_new_leader(
                    server,
                    found.get(1).and_then(|term| term.as_str().parse().ok()),
                );
            }
        }
        Ok(())
    }

    /// Without a term, the server that has announced it last is the leader.
    fn handle_new_leader(&mut self, server: u16, term: Option<u64>) {
        let term = term.unwrap_or(self.leader.map_or(1, |(_, latest)| latest + 1));
        if self.leader.is_some_and(|(_, latest)| term <= latest) {
            return;
        }
        if let Some((old, _)) = self.leader.replace((server, term))
            && self.members[usize::from(old) - 1]
                .machine
                .kernel()
                .is_some()
        {
            self.set_role(old, None);
        }
        self.set_role(server, Some(term));
    }

    fn set_role(&mut self, server: u16, term: Option<u64>) {
        self.nemesis
            .observe_role(server, term, true, &self.injector);
        let role = term.map_or(Role::Running, |term| Role::Leading { epoch: term as u32 });
        let process = self.members[usize::from(server) - 1].machine.starts() as u32;
        self.roles.push(ServerEvent {
            time: self.now_ns(),
            server,
            process,
            event: rundir::Event::Role(role),
        });
    }

    /// A server has ended when its last process has, or when its main process has failed. A main
    /// process that exits with 0 may have left a daemon.
    fn handle_server_exit(
        &mut self,
        server: u16,
        what: &str,
        status: Status,
        [is_main, is_last]: [bool; 2],
    ) -> Checked {
        let (index, now_ns, has_faults) = (usize::from(server) - 1, self.now_ns(), self.has_faults);
        let member = &mut self.members[index];
        let is_expected = member.machine.is_terminating.get();
        let has_failed = is_main && !is_expected && status != Status::Code(0);
        if let Status::Signal(signal) = status {
            member.signalled = Some((what.into(), signal));
        }
        let has_ended = !member.has_ended && (is_last || has_failed);
        // A shell exits with 128 plus the signal that has killed its command.
        let is_cause = |(_, signal): &(String, i32)| {
            let is_passed_on =
                matches!(status, Status::Code(code) if i32::from(code) == 128 + signal);
            status.is_crash()
                || has_ended && !is_expected && (status == Status::Signal(*signal) || is_passed_on)
        };
        if let Some((cause, _)) = member.signalled.clone().filter(is_cause) {
            return Err(self.failure(&self.members[index], "server crashed", &cause));
        }
        if !has_ended {
            return Ok(());
        }
        member.machine.log(format_args!("exit: {what}"));
        let uptime_ns = now_ns - member.started_ns;
        if !is_expected {
            member.failed_after_ns = uptime_ns;
        }
        if has_failed && uptime_ns >= STARTED_NS && self.nemesis.counts().is_empty() {
            let what = format!("{what} before the first fault");
            return Err(self.failure(&self.members[index], "server crashed", &what));
        }
        let is_isolated = is_expected || has_faults && uptime_ns >= STABLE_NS;
        member.exits = if is_isolated { 0 } else { member.exits + 1 };
        member.has_ended = true;
        let exits = member.exits;
        if exits >= EXITS_MAX && !has_faults {
            let what =
                format!("{what}; the server has exited {exits} times without a fault in effect");
            return Err(self.failure(&self.members[index], "server cannot start", &what));
        }
        self.schedule(
            server,
            RESTART_NS << exits.min(RESTART_DOUBLINGS_MAX),
            Action::Restart,
        );
        Ok(())
    }

    /// Builds a verdict that quotes the last output of the machine.
    fn failure(&self, member: &Member, property: &str, what: &str) -> Verdict {
        let first = format!("{}: {what}", member.origin(self.now_ns()));
        let output = member.last_lines.quote();
        Verdict::invalid(property, [first].into_iter().chain(output).collect())
    }
}

impl Drop for Conductor<'_> {
    fn drop(&mut self) {
        self.members.iter().for_each(|member| member.machine.stop());
        *lock(&self.booted) = Booted::default();
    }
}

impl Member {
    /// Says where and when something has happened, in the form that reports recognise.
    fn origin(&self, now_ns: u64) -> String {
        let (time, name) = (seconds(now_ns), &self.machine.name);
        match self.part {
            Part::Server(server) => format!("at {time} s server {server}"),
            Part::Client => format!("at {time} s client {name}"),
            Part::Check => format!("at {time} s the check on {name}"),
        }
    }
}

/// Describes the end of a process. The main process is not named, because it is usually the shell.
fn describe_exit(process: &str, status: Status, is_main: bool) -> String {
    match status {
        Status::Code(_) if is_main => format!("the command {status}"),
        _ => format!("{process} {status}"),
    }
}

/// Creates the machines: `s1` at 10.0.0.1 and so on, then `c1` at 10.0.1.1 and so on. The check is
/// the last client.
fn create_members(
    config: &Config,
    scenario: &Scenario<Settings>,
    shared: &Rc<Shared>,
    booted: &Arc<Mutex<Booted>>,
) -> Vec<Member> {
    let servers = (1..)
        .zip(config.servers())
        .map(|(id, node)| (Part::Server(id.into()), format!("s{id}"), [0, id], node));
    let others = config
        .clients()
        .map(|node| (Part::Client, node))
        .chain(config.check.iter().map(|node| (Part::Check, node)));
    let others = (1..)
        .zip(others)
        .map(|(id, (part, node))| (part, format!("c{id}"), [1, id], node));
    let all: Vec<(Part, String, [u8; 2], &Node)> = servers.chain(others).collect();
    let ip_of = |[network, id]: [u8; 2]| Ipv4Addr::new(10, 0, network, id);
    let hosts = all
        .iter()
        .map(|(_, name, place, _)| format!("{} {name}\n", ip_of(*place)));
    let hosts = format!("127.0.0.1 localhost\n{}", hosts.collect::<String>());
    let create = |(part, name, place, node): (Part, String, [u8; 2], &Node)| {
        let (id, ip, directory) = (
            place[1],
            ip_of(place),
            config.directory().display().to_string(),
        );
        let node = node.expand(&[
            ("id", id.to_string()),
            ("host", name.clone()),
            ("ip", ip.to_string()),
            ("dir", directory),
        ]);
        let booted = booted.clone();
        let host = shared.world.host(&name, ip.into(), move |runtime| {
            boot(runtime, booted.clone())
        });
        Member {
            machine: Machine::new(
                shared,
                &name,
                ip,
                host,
                Image::new(config, &name, &node, &hosts),
            ),
            part,
            env: environment(scenario, id, &name, part, &node),
            leader_pattern: node.leader_pattern().ok().flatten(),
            node,
            started_ns: 0,
            has_ended: false,
            exits: 0,
            failed_after_ns: 0,
            signalled: None,
            last_lines: LastLines::default(),
        }
    };
    all.into_iter().map(create).collect()
}

/// The main task of a host, which only hands its runtime to the conductor.
async fn boot(runtime: SimRuntime, booted: Arc<Mutex<Booted>>) {
    runtime
        .sleep_until(runtime.now().mono.plus_ms(BOOT_MS))
        .await;
    {
        let mut booted = lock(&booted);
        booted.runtimes.push_back(runtime);
        booted.conductor.iter().for_each(Waker::wake_by_ref);
    }
    pending().await
}

/// The environment of a command. Nothing is inherited from the simulator.
fn environment(
    scenario: &Scenario<Settings>,
    id: u8,
    name: &str,
    part: Part,
    node: &Node,
) -> Vec<String> {
    let servers: Vec<String> = (1..=scenario.cluster.voters)
        .map(|id| format!("s{id}"))
        .collect();
    let defaults = [
        (
            "PATH",
            "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        ),
        ("HOME", "/tmp"),
        ("USER", "sim"),
        ("LANG", "C.UTF-8"),
        ("PYTHONUNBUFFERED", "1"),
        ("PYTHONDONTWRITEBYTECODE", "1"),
        // Hides `rdrand` and `rdseed` from OpenSSL and its forks.
        ("OPENSSL_ia32cap", "~0x4000000000000000:~0x40000"),
        ("ANTITHESIS_SDK_LOCAL_OUTPUT", ASSERTIONS),
        ("SIM_ID", &id.to_string()),
        ("SIM_HOST", name),
        ("SIM_SERVERS", &servers.join(",")),
        (
            "SIM_FAULTS_END_MS",
            &(scenario.phases.warmup_ms + scenario.phases.chaos_ms).to_string(),
        ),
    ];
    let mut env = BTreeMap::from(defaults);
    env.extend((part == Part::Check).then_some(("SIM_HISTORY", HISTORY)));
    env.extend(
        node.env
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );
    env.iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}
