//! Chooses the process and the time at which the debugger starts.

use crate::run::history::{host_of_record, shortened};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::{Debuggee, Fate, Status};
use gamekeeper_reports::rundir::{Source, Verdict};
use gamekeeper_reports::timeline::seconds;
use gamekeeper_runner::Run;
use std::cmp::Reverse;
use std::fmt;

const LISTED_MAX: usize = 40;
/// A parent that exits with an error this soon after its child has failed only passes that on.
const PASSED_ON_NS: u64 = 100 * NS_PER_MS;
const SHELLS: [&str; 4] = ["sh", "dash", "bash", "busybox"];

/// The execution of one thread from one stop, such as a system call, to the next.
pub struct Turn {
    /// Counts the turns of all machines, from 1.
    pub number: u64,
    pub at_ns: u64,
    pub thread: i32,
}

/// A process, for as long as it runs one program.
pub struct Lifetime {
    pub host: String,
    /// The name of the machine in reports.
    pub label: String,
    pub id: i32,
    pub parent: i32,
    /// The file name of the executable.
    pub name: String,
    pub executable: Vec<u8>,
    pub command: String,
    pub auxiliary_vector: Vec<u8>,
    /// At least one.
    pub turns: Vec<Turn>,
    pub ended_ns: u64,
    pub fate: Fate,
}

impl Lifetime {
    /// Describes a process that has not run yet.
    pub fn begin(process: &Debuggee) -> Lifetime {
        let view = process.describe();
        Lifetime {
            host: process.machine().name.clone(),
            label: process.machine().label().into(),
            id: view.name.id,
            parent: view.parent,
            name: view.name.binary,
            executable: view.executable,
            command: view.command,
            auxiliary_vector: process.tracee().auxiliary_vector().to_vec(),
            turns: Vec::new(),
            ended_ns: u64::MAX,
            fate: Fate::Stopped,
        }
    }

    pub fn started_ns(&self) -> u64 {
        self.turns[0].at_ns
    }

    fn is_alive(&self, at_ns: u64) -> bool {
        (self.started_ns()..=self.ended_ns).contains(&at_ns)
    }

    fn has_failed(&self) -> bool {
        matches!(self.fate, Fate::Ended(status) if status != Status::Code(0))
    }

    fn is_child_of(&self, parent: &Lifetime) -> bool {
        self.host == parent.host && self.parent == parent.id
    }

    /// True for the pid, the executable, and the name of the command, which may be that of a link.
    fn is_called(&self, name: &str) -> bool {
        let command = self.command.split(' ').next().unwrap_or_default();
        self.id.to_string() == name || self.name == name || command.rsplit('/').next() == Some(name)
    }
}

impl fmt::Display for Lifetime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (pid {}) on {}", self.name, self.id, self.label)
    }
}

/// What the user has specified.
pub struct Selection {
    pub host: Option<String>,
    pub process: Option<String>,
    pub at_ns: Option<u64>,
}

/// The last event that a verdict cites, or else the end of the run.
struct CitedEvent {
    host: Option<String>,
    at_ns: u64,
    is_operation: bool,
}

impl CitedEvent {
    fn of(run: &Run) -> CitedEvent {
        let records = match &run.outcome.verdict {
            Verdict::Invalid { records, .. } => &records[..],
            _ => &[],
        };
        let last = records
            .iter()
            .filter_map(|it| it.cites)
            .max_by_key(|it| it.time);
        CitedEvent {
            host: last.and_then(|it| match it.source {
                Source::Server { id, .. } => Some(format!("s{id}")),
                Source::Machine { number } => Some(format!("c{number}")),
                Source::Client { record, .. } => host_of_record(&run.history, record?),
                Source::Stall => None,
            }),
            at_ns: last.map_or(run.outcome.virtual_ns, |it| it.time),
            is_operation: last.is_some_and(|it| matches!(it.source, Source::Client { .. })),
        }
    }

    /// Returns the process that has failed or acted in this event.
    fn actor<'a>(&self, all: &'a [Lifetime]) -> Option<&'a Lifetime> {
        let is_there = |it: &&Lifetime| self.host.as_ref().is_none_or(|host| it.host == *host);
        let there = || all.iter().filter(is_there);
        if let Some(failed) = there().find(|it| it.has_failed() && it.ended_ns == self.at_ns) {
            return std::iter::successors(Some(failed), |it| failed_child(all, it)).last();
        }
        let last_turn =
            |it: &'a Lifetime| Some((it, it.turns.iter().rfind(|turn| turn.at_ns <= self.at_ns)?));
        let (process, turn) = there()
            .filter_map(last_turn)
            .max_by_key(|(_, turn)| turn.number)?;
        // A thread can stall between its turn and the write that reports an operation.
        (self.is_operation || turn.at_ns == self.at_ns).then_some(process)
    }
}

/// Returns the child whose failure `parent`, such as a shell or a test runner, has passed on.
fn failed_child<'a>(all: &'a [Lifetime], parent: &Lifetime) -> Option<&'a Lifetime> {
    let Fate::Ended(Status::Code(code)) = parent.fate else {
        return None;
    };
    let is_cause = |child: &&Lifetime| match child.fate {
        Fate::Ended(Status::Signal(signal)) if i32::from(code) == 128 + signal => true,
        // A failing parent cleans up with these signals.
        Fate::Ended(Status::Signal(libc::SIGKILL | libc::SIGTERM | libc::SIGPIPE)) => false,
        _ => child.has_failed() && parent.ended_ns - child.ended_ns < PASSED_ON_NS,
    };
    all.iter()
        .filter(|it| it.is_child_of(parent) && it.ended_ns < parent.ended_ns)
        .max_by_key(|it| it.ended_ns)
        .filter(is_cause)
}

impl Selection {
    /// Returns a process and a time in nanoseconds, which may lie outside the life of the process.
    ///
    /// # Errors
    ///
    /// A list of processes, unless exactly one fits best.
    pub fn choose<'a>(
        &self,
        all: &'a [Lifetime],
        run: &Run,
    ) -> Result<(&'a Lifetime, u64), String> {
        let cited = CitedEvent::of(run);
        let at_ns = self.at_ns.unwrap_or(cited.at_ns);
        let matches = |it: &&Lifetime| {
            self.host.as_ref().is_none_or(|host| it.host == *host)
                && self.process.as_ref().is_none_or(|name| it.is_called(name))
        };
        let actor = cited.actor(all).filter(matches);
        if let Some(actor) = actor.filter(|it| self.at_ns.is_none() || it.is_alive(at_ns)) {
            return Ok((actor, at_ns));
        }
        let mut found = Vec::from_iter(all.iter().filter(matches));
        prefer(&mut found, |it| it.is_alive(at_ns));
        prefer(&mut found, |it| it.fate != Fate::Replaced);
        if self.at_ns.is_none() {
            prefer(&mut found, |it| Some(&it.host) == cited.host.as_ref());
        }
        prefer(&mut found, |it| {
            !SHELLS.contains(&&*it.name) || !all.iter().any(|child| child.is_child_of(it))
        });
        match found[..] {
            [only] => Ok((only, at_ns)),
            [] if all.is_empty() => Err("the run has no process after its set-up".into()),
            [] => Err(list("no process matches", all.iter().collect())),
            _ => Err(list("several processes match", found)),
        }
    }
}

/// Keeps only the preferred processes, if there are any.
fn prefer(found: &mut Vec<&Lifetime>, is_preferred: impl Fn(&Lifetime) -> bool) {
    if found.iter().any(|it| is_preferred(it)) {
        found.retain(|it| is_preferred(it));
    }
}

fn list(problem: &str, mut processes: Vec<&Lifetime>) -> String {
    prefer(&mut processes, |it| it.fate != Fate::Replaced);
    let omitted = processes.len().saturating_sub(LISTED_MAX);
    processes.sort_by_key(|it| Reverse(it.ended_ns - it.started_ns()));
    processes.truncate(LISTED_MAX);
    processes.sort_by_key(|it| (&it.host, it.started_ns()));
    let mut text = format!("{problem}; choose one of these:");
    for it in processes {
        text += &format!(
            "\n  --machine {} --process {}   from {} to {} s   {}",
            it.label,
            it.id,
            seconds(it.started_ns()),
            seconds(it.ended_ns),
            shortened(it.command.lines().next().unwrap_or_default())
        );
    }
    if omitted > 0 {
        text += &format!("\n  and {omitted} with shorter lives; narrow the list with --at");
    }
    text
}
