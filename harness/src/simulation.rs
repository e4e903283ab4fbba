//! What a simulation consists of, and its command line.

use crate::escapes;
use crate::machine::{Outcome, Program, host, program};
use crate::signals::{Signal, Signals};
use gamekeeper_reports::rundir::{Cluster, Event, Role, ServerEvent, Verdict};
use gamekeeper_runner::nemesis::{FaultCounts, Nemesis, WorldFaultInjector};
use gamekeeper_runner::plan::{CrashPoint, Fault};
use gamekeeper_runner::scenario::{NoSettings, Problems, Scenario};
use gamekeeper_runner::{Keep, Run, System, SystemParams, cli, panicked};
use gamekeeper_runtime::race;
use gamekeeper_world::random::fork;
use gamekeeper_world::{HostId, World, lock};
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tracing::level_filters::LevelFilter;

const NS_PER_MS: u64 = 1_000_000;
/// How long clients go on after the faults.
const QUIET_MS: u64 = 5_000;
/// After these times without an answer, somebody is assumed to be suspected, or given up.
const SILENCE_MS: u64 = 500;
const LEADER_TIMEOUT_MS: u64 = 1_500;
/// A run that computes for longer stands still: in a loop that awaits nothing, for example.
const CPU_S_MAX: u64 = 60;
const SERVERS_MAX: u16 = 9;
/// Set for the process of a single run: whether it is to be recorded.
const RUN_VARIABLE: &str = "GAMEKEEPER_RUN";
/// Lowest level of what is recorded of programs that log with `tracing`.
const LEVEL_VARIABLE: &str = "RUST_LOG";

/// Servers, their clients, and what must hold.
pub struct Simulation {
    servers: u16,
    server: Program,
    clients: Vec<Program>,
    check: Box<dyn Fn() + Send + Sync>,
}

impl Simulation {
    /// `count` machines, named `s1`, `s2` and so on. `serve` gets their numbers, and runs on each after every start.
    /// When it returns, with an error or without, it is started again after a while.
    ///
    /// # Panics
    /// If there are not 1 to 9.
    pub fn servers<P>(count: u16, serve: impl Fn(u16) -> P + Send + Sync + 'static) -> Simulation
    where
        P: Future<Output: Outcome> + Send + 'static,
    {
        assert!((1..=SERVERS_MAX).contains(&count), "{count} servers");
        Simulation {
            servers: count,
            server: program(serve),
            clients: Vec::new(),
            check: Box::new(|| {}),
        }
    }

    /// `count` more machines, named `c1`, `c2` and so on. No fault stops them. `work` gets their numbers. It
    /// may go on for ever; if it returns an error, the run has failed.
    pub fn clients<P>(
        mut self,
        count: u16,
        work: impl Fn(u16) -> P + Send + Sync + 'static,
    ) -> Simulation
    where
        P: Future<Output: Outcome> + Send + 'static,
    {
        let work = program(work);
        self.clients.extend((0..count).map(|_| work.clone()));
        self
    }

    /// Called at the end, when all servers have run without faults for some seconds. A panic is a failure, as in the
    /// programs.
    pub fn check(self, check: impl Fn() + Send + Sync + 'static) -> Simulation {
        let check = Box::new(check);
        Simulation { check, ..self }
    }

    /// The command line; `--help` says what it offers. Each run has a process of its own.
    pub fn main(self) -> ExitCode {
        match std::env::var(RUN_VARIABLE) {
            Ok(keep) => self.run_here(&keep),
            Err(_) => cli::main(&self),
        }
    }

    /// Runs the scenario that comes on standard input. The last line on standard output is the result.
    fn run_here(&self, keep: &str) -> ExitCode {
        escapes::limit(CPU_S_MAX);
        let text = io::read_to_string(io::stdin()).expect("the parent process writes a scenario");
        let scenario = Scenario::from_toml(self, &text).expect("the parent process has read it");
        let keep = match keep == format!("{:?}", Keep::Everything) {
            true => Keep::Everything,
            false => Keep::Outcome,
        };
        if keep == Keep::Everything {
            record_logs();
        }
        let told = escapes::watched(|| self.simulate(&scenario, keep));
        let told = serde_json::to_string(&told).expect("a run is made of names and numbers");
        println!("\n{told}");
        ExitCode::SUCCESS
    }

    fn simulate(&self, scenario: &Scenario<NoSettings>, keep: Keep) -> Told {
        let (began, recorded) = (Instant::now(), Mutex::new(None));
        let config = scenario.world((1, u16::MAX), keep);
        let ran = gamekeeper_world::run(config, async |world: World| {
            let mut conductor = Conductor::new(self, scenario, &world);
            let (faults, events) = (conductor.nemesis.counts(), conductor.events.clone());
            *lock(&recorded) = Some((world, faults, events));
            conductor.run(scenario).await;
            (self.check)();
        });
        let mut outcome = gamekeeper_reports::rundir::Outcome::new(scenario.seed);
        let recorded = lock(&recorded).take();
        let (world, faults, events): (World, FaultCounts, Events) =
            recorded.expect("a run begins with it");
        outcome.fingerprint = format!("{:016x}", world.fingerprint());
        outcome.events = world.events();
        outcome.virtual_ns = world.now_ns();
        outcome.chaos_ns = scenario.chaos_ns(outcome.virtual_ns);
        outcome.cpu_ns = began.elapsed().as_nanos() as u64;
        faults.add_to(&mut outcome);
        let events = std::mem::take(&mut *lock(&events));
        let led = |event: &&ServerEvent| matches!(event.event, Event::Role(Role::Leading { .. }));
        outcome.elections = events.iter().filter(led).count() as u64;
        outcome.recoveries = outcome.crashes;
        outcome.verdict = match ran {
            Ok(()) if outcome.faults.is_empty() && !scenario.plan.is_empty() => {
                let why = "no planned fault was injected".into();
                Verdict::Vacuous { why }
            }
            Ok(()) => Verdict::Valid,
            Err(panic) if panic.location.contains("/sys/thread/") => {
                let what = "a thread was started, but a simulated program has only tasks";
                let mut verdict = panicked(panic);
                if let Verdict::Invalid { records, .. } = &mut verdict {
                    *records = vec![what.into()];
                }
                verdict
            }
            Err(mut panic) => {
                if panic.task == "the conductor" {
                    panic.task = "the check in the end".into();
                }
                panicked(panic)
            }
        };
        if let Some(attempt) = escapes::first() {
            outcome.verdict = Verdict::invalid("left the simulation", vec![attempt]);
        }
        let line = |event| serde_json::to_string(event).expect("made of names and numbers") + "\n";
        Told {
            outcome,
            events: events.iter().map(line).collect(),
            trace: world.log(),
        }
    }
}

/// What the process of a run tells.
#[derive(Serialize, Deserialize)]
struct Told {
    outcome: gamekeeper_reports::rundir::Outcome,
    events: String,
    trace: String,
}

impl System for Simulation {
    type Settings = NoSettings;

    fn sample(&self, seed: u64) -> Scenario<NoSettings> {
        let cluster = self.smallest_cluster();
        let mut scenario = Scenario::sample(seed, cluster, NoSettings {});
        scenario.phases.converge_ms_max = QUIET_MS;
        // Not every system works without some of its servers.
        scenario.phases.heal_core_only = false;
        scenario
    }

    fn smallest_cluster(&self) -> Cluster {
        Cluster {
            voters: self.servers,
            observers: 0,
            spares: 0,
        }
    }

    fn check(&self, scenario: &Scenario<NoSettings>, cluster: Cluster, problems: &mut Problems) {
        if cluster != self.smallest_cluster() {
            let what = format!("this program has {} servers", self.servers);
            problems.add("cluster", what);
        }
        if scenario.phases.heal_core_only {
            let what = "in the end all servers of this program run";
            problems.add("phases.heal_core_only", what);
        }
        for (index, planned) in scenario.plan.iter().enumerate() {
            if planned.fault.corrupts_disk() && !matches!(planned.fault, Fault::ReplaceDisk { .. })
            {
                let what = "only `replace-disk` damages the disks of this program";
                problems.add(format!("plan[{index}].fault"), what);
            }
        }
    }

    fn params(&self, scenario: &Scenario<NoSettings>) -> SystemParams {
        SystemParams {
            // Whoever plans to replace disks knows what his system survives.
            tolerated: self.servers,
            restart_ms: fork(scenario.seed, "restart").log_range(20, 1_500),
            step_down_ms: LEADER_TIMEOUT_MS,
            election_timeout_ms: SILENCE_MS,
            loses_power_often: true,
            crash_points: &[
                CrashPoint::AfterUnsyncedMessage,
                CrashPoint::AmongDiskOperations,
            ],
            // Nobody knows what it can repair, and TCP has checksums. After a failed sync a file shows what is
            // not on the disk: few programs cope with that.
            may_generate: |fault| {
                let is_too_hard =
                    matches!(fault, Fault::CorruptBytes { .. } | Fault::FsyncError { .. });
                !fault.corrupts_disk() && !is_too_hard
            },
        }
    }

    fn run(&self, scenario: &Scenario<NoSettings>, keep: Keep) -> Run {
        let mut run = Run::new(scenario.seed);
        match run_alone(&scenario.to_toml(), keep) {
            Ok(told) => {
                run.outcome = told.outcome;
                run.events = told.events.into_bytes();
                run.trace = told.trace;
            }
            Err(why) => run.outcome.verdict = Verdict::invalid("ended the process", vec![why]),
        }
        run
    }
}

/// Runs a scenario in a process of its own. So it is the same run as any other time, and a program that exits ends
/// nothing else.
fn run_alone(scenario: &str, keep: Keep) -> Result<Told, String> {
    let program = std::env::current_exe().expect("this program has a file");
    // What programs print helps to understand one run, and is too much in a sweep.
    let is_shown = keep == Keep::Everything && std::env::args().nth(1).is_none_or(|a| a != "sweep");
    let mut process = Command::new(program)
        .env(RUN_VARIABLE, format!("{keep:?}"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(match is_shown {
            true => Stdio::inherit(),
            false => Stdio::null(),
        })
        // Ctrl-C is for the sweep, which waits for its runs.
        .process_group(0)
        .spawn()
        .expect("the system has room for one more process");
    let mut input = process.stdin.take().expect("it is piped");
    // A process that has ended already says why below.
    let _ = input.write_all(scenario.as_bytes());
    drop(input);
    let ended = process.wait_with_output().expect("it was started");
    let text = String::from_utf8_lossy(&ended.stdout);
    let (printed, last) = text.trim_end().rsplit_once('\n').unwrap_or(("", &text));
    if is_shown {
        eprint!("{printed}");
    }
    serde_json::from_str(last).map_err(|_| match ended.status.code() {
        Some(escapes::WAITS) => {
            "a program waits for something that is not simulated, such as another thread".into()
        }
        _ => format!(
            "a program has ended the whole process, or computed for {CPU_S_MAX} s: {}",
            ended.status
        ),
    })
}

fn record_logs() {
    let level = std::env::var(LEVEL_VARIABLE).ok();
    let level = level.and_then(|level| level.parse().ok());
    tracing_subscriber::fmt()
        .with_max_level(level.unwrap_or(LevelFilter::INFO))
        .with_writer(|| Note(Vec::new()))
        .without_time()
        .with_ansi(false)
        .init();
}

/// What a program logs goes to the log of the run.
struct Note(Vec<u8>);

impl Write for Note {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Note {
    fn drop(&mut self) {
        if let Some(machine) = tokio::world::present() {
            let line = without_executor(&String::from_utf8_lossy(&self.0));
            if !line.contains(" madsim::") {
                machine.note(&line);
            }
        }
    }
}

/// Removes the spans of the simulation's executor: ` INFO node{id=2 name="c1"}:task{id=7}: server: ready`.
fn without_executor(line: &str) -> String {
    let line = line.trim();
    let spans = line.split_once("node{").and_then(|(level, rest)| {
        let (_, rest) = rest.split_once("task{id=")?;
        let (_, rest) = rest.split_once('}')?;
        Some(format!("{level}{}", rest.trim_start_matches([':', ' '])))
    });
    spans.unwrap_or_else(|| line.to_string())
}

type Events = Arc<Mutex<Vec<ServerEvent>>>;

/// Runs the phases: no faults, faults, no faults.
struct Conductor {
    world: World,
    signals: Signals,
    nemesis: Nemesis,
    injector: WorldFaultInjector<Signals>,
    servers: Vec<HostId>,
    clients: Vec<HostId>,
    /// Servers that will be killed, by the time.
    condemned: Vec<(u64, u16)>,
    /// What is known of the roles of servers.
    events: Events,
}

impl Conductor {
    fn new(system: &Simulation, scenario: &Scenario<NoSettings>, world: &World) -> Conductor {
        let signals = Signals::new(scenario.seed);
        let machine = |kind: &str, net: u8, number: u16, program: &Program| {
            let [high, low] = number.to_be_bytes();
            let ip = IpAddr::from([10, net, high, low]);
            let is_server = kind == "s";
            let signals = signals.clone();
            host(
                world,
                &format!("{kind}{number}"),
                ip,
                (is_server, number),
                signals,
                program,
            )
        };
        let servers = (1..=system.servers).map(|number| machine("s", 0, number, &system.server));
        let servers: Vec<HostId> = servers.collect();
        let clients = (1..).zip(&system.clients);
        let clients: Vec<HostId> = clients
            .map(|(number, program)| machine("c", 1, number, program))
            .collect();
        let near: Vec<_> = clients.iter().map(|client| (*client, None)).collect();
        scenario.set_latencies(world, &servers, &near);
        let drifts = scenario.set_clocks(world, &servers);
        let chaos_ns = scenario.phases.warmup_ms * NS_PER_MS;
        let subject = system.params(scenario);
        Conductor {
            world: world.clone(),
            nemesis: Nemesis::new(scenario, &subject, clients.len() as u32, chaos_ns),
            injector: WorldFaultInjector::new(
                world.clone(),
                signals.clone(),
                servers.clone(),
                clients.clone(),
                drifts,
            ),
            signals,
            servers,
            clients,
            condemned: Vec::new(),
            events: Events::default(),
        }
    }

    async fn run(&mut self, scenario: &Scenario<NoSettings>) {
        let phases = scenario.phases;
        for machine in self.servers.iter().chain(&self.clients) {
            self.world.start(*machine);
        }
        self.run_until((phases.warmup_ms + phases.chaos_ms) * NS_PER_MS)
            .await;
        self.nemesis.heal(&mut self.injector);
        self.injector.heal();
        self.world.note(HostId::CONDUCTOR, format_args!("healed"));
        let end_ns = self.world.now_ns() + phases.converge_ms_max * NS_PER_MS;
        self.run_until(end_ns).await;
    }

    async fn run_until(&mut self, end_ns: u64) {
        loop {
            let now_ns = self.world.now_ns();
            self.observe(now_ns);
            if now_ns >= end_ns || escapes::were_tried() {
                return;
            }
            self.nemesis.step(now_ns, &mut self.injector);
            let kills = self.condemned.iter().map(|(at_ns, _)| *at_ns);
            let next_ns = kills.chain(self.nemesis.next_ns()).min();
            let next_ns = next_ns.unwrap_or(end_ns).min(end_ns);
            let _woken = race(self.signals.arrived(), self.world.sleep_until_ns(next_ns)).await;
        }
    }

    fn observe(&mut self, now_ns: u64) {
        for signal in self.signals.take() {
            match signal {
                Signal::Leads(server, term) => {
                    // The first word of a server that was started.
                    self.nemesis.observe_recovery(server);
                    (self.nemesis).observe_role(server, term, true, &self.injector);
                    let role = match term {
                        Some(term) => Role::Leading { epoch: term as u32 },
                        None => Role::Running,
                    };
                    let process = self.world.pid(self.servers[usize::from(server) - 1]);
                    lock(&self.events).push(ServerEvent {
                        time: now_ns,
                        server,
                        process: process as u32,
                        event: Event::Role(role),
                    });
                }
                Signal::Ended(server) => {
                    (self.nemesis).observe_halt(now_ns, server, &mut self.injector);
                }
                Signal::CrashPoint(server, after_ms) => {
                    self.condemned.push((now_ns + after_ms * NS_PER_MS, server));
                }
            }
        }
        let due = self.condemned.extract_if(.., |(at_ns, _)| *at_ns <= now_ns);
        for (_, server) in due.collect::<Vec<_>>() {
            (self.nemesis).observe_crash_point(now_ns, server, &mut self.injector);
        }
    }
}
