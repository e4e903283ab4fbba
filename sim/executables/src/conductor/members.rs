//! The machines of a run: their creation, and what the conductor knows about their commands.

use crate::config::{Config, Node};
use crate::history::shortened;
use crate::image::{ASSERTIONS, Image};
use crate::kernel::Status;
use crate::machine::{Machine, Shared};
use crate::system::Settings;
use gamekeeper_reports::timeline::seconds;
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_runtime::Runtime;
use gamekeeper_world::{SimRuntime, lock};
use regex_lite::Regex;
use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::Waker;

/// The delay between the start of a machine and the start of its command, so that a fault at time
/// zero precedes the command.
const BOOT_MS: u64 = 2;
/// The number of lines of a process's output that a verdict quotes.
const QUOTED_LINES: usize = 6;
const GO_PANIC: Status = Status::Code(2);
const RUST_PANIC: Status = Status::Code(101);
/// Where the final check finds the history.
pub(super) const HISTORY: &str = "/run/history.jsonl";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Server(u16),
    Client,
    Check,
}

/// A machine, with what the conductor knows about its command.
pub(super) struct Member {
    pub(super) machine: Rc<Machine>,
    pub(super) part: Part,
    pub(super) node: Node,
    pub(super) env: Vec<String>,
    pub(super) leader_pattern: Option<Regex>,
    pub(super) started_ns: u64,
    /// Whether the command has ended since it was last started.
    pub(super) has_ended: bool,
    /// The number of consecutive unexpected exits, which is used to detect a crash loop.
    pub(super) exits: u32,
    /// How long the command had been running at its latest unexpected exit.
    pub(super) failed_after_ns: u64,
    /// The latest process that was killed by a signal since the start, with that signal.
    pub(super) signalled: Option<(String, i32)>,
    pub(super) last_lines: LastLines,
}

impl Member {
    /// True if a process that exited with `status` has panicked, and neither `allow_panics` nor a
    /// disk fault excuses the panic. Rust's exit code 101 is rare enough to count even without a
    /// panic message, which may have gone to a file.
    pub(super) fn has_unexcused_panic(&self, status: Status, ends_server: bool) -> bool {
        let is_panic = self.last_lines.panic == Some(status) || ends_server && status == RUST_PANIC;
        is_panic && !self.node.allow_panics && !self.machine.has_seen_disk_fault.get()
    }

    /// Formats the time and the machine of an event, in the form that reports recognise.
    pub(super) fn origin(&self, now_ns: u64) -> String {
        let (time, name) = (seconds(now_ns), &self.machine.name);
        match self.part {
            Part::Server(server) => format!("at {time} s server {server}"),
            Part::Client => format!("at {time} s client {name}"),
            Part::Check => format!("at {time} s the check on {name}"),
        }
    }
}

/// The output of a command that a verdict quotes.
#[derive(Default)]
pub(super) struct LastLines {
    lines: VecDeque<String>,
    /// The latest error message that precedes `lines`. It is kept separately, because a stack trace
    /// would otherwise push it out of the quoted output.
    error: Option<String>,
    /// The exit status that is expected to follow the latest panic message.
    panic: Option<Status>,
}

impl LastLines {
    pub(super) fn push(&mut self, line: &str) {
        self.panic = announced_exit(line).or(self.panic);
        self.lines.push_back(shortened(line));
        if self.lines.len() > QUOTED_LINES {
            // An error line must not replace a panic message. Go does not indent the function names
            // in a stack trace, so `is_error` may mistake them for errors.
            let is_panic = |line: &str| announced_exit(line).is_some();
            let has_panic = self.error.as_deref().is_some_and(is_panic);
            let is_kept = |line: &String| is_panic(line) || !has_panic && is_error(line);
            let displaced = self.lines.pop_front().filter(is_kept);
            self.error = displaced.or(self.error.take());
        }
    }

    pub(super) fn quote(&self) -> impl Iterator<Item = String> {
        let error = (self.error.iter()).map(|line| format!("earlier output: {line}"));
        error.chain(self.lines.iter().map(|line| format!("output: {line}")))
    }
}

/// If the line is a Go or Rust panic message, returns the status with which the process is expected
/// to exit.
fn announced_exit(line: &str) -> Option<Status> {
    if line.starts_with("panic: ") || line.starts_with("fatal error: ") {
        return Some(GO_PANIC);
    }
    (line.starts_with("thread '") && line.contains(" panicked at ")).then_some(RUST_PANIC)
}

/// True if a line looks like an error message. The frames of a stack trace are indented.
fn is_error(line: &str) -> bool {
    let lower = line.to_lowercase();
    let words = ["error", "exception", "fatal", "panic"];
    !line.starts_with(char::is_whitespace) && words.iter().any(|word| lower.contains(word))
}

/// The machines that have been powered on and wait for a kernel.
#[derive(Default)]
pub(super) struct Booted {
    pub(super) runtimes: VecDeque<SimRuntime>,
    pub(super) conductor: Option<Waker>,
}

/// Creates the machines: `s1` at 10.0.0.1 and so on, then `c1` at 10.0.1.1 and so on. The last
/// client machine runs the final check.
pub(super) fn create_members(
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
