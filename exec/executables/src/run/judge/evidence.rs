//! Builds the verdict of a failure from the output and the stacks of its machine.

use crate::run::output::Transcript;
use crate::run::properties::NOT_SIMULATED;
use crate::run::supervisor::Member;
use gamekeeper_linux::kernel::{Backtrace, ThreadStack};
use gamekeeper_reports::rundir::{Evidence, Symptom, Verdict};
use syscalls::Sysno;

/// The limit on distinct stacks, for the machine that is late and again for all other servers.
const STACKS_MAX: usize = 10;
const NAMED_THREADS_MAX: usize = 3;

/// Builds a verdict that quotes the last output of the machine.
pub fn failure(member: &Member, property: &str, what: impl Into<Evidence>) -> Verdict {
    Verdict::invalid(property, quote(member, &member.output, what.into()))
}

/// Like [`failure`], for a command whose output or stack shows why it has failed.
pub fn command_failure(member: &Member, property: &str, what: impl Into<Evidence>) -> Verdict {
    failure_with_symptom(member, &member.output, property, what.into(), None)
}

/// Like [`command_failure`], for the command with this `output`. The symptom may be known
/// already.
pub fn failure_with_symptom(
    member: &Member,
    output: &Transcript,
    property: &str,
    what: Evidence,
    symptom: Option<Symptom>,
) -> Verdict {
    let backtrace = &member.machine.diagnostics().backtrace;
    let symptom = symptom
        .unwrap_or_else(|| output.symptom(what.signature(), backtrace.as_ref(), member.now_ns()));
    Verdict::with_symptom(property, symptom, quote(member, output, what))
}

/// Returns `what` has happened on a machine now, followed by the output and any recent stack.
pub fn quote(member: &Member, output: &Transcript, what: Evidence) -> Vec<Evidence> {
    let first = member.cite(member.now_ns(), what);
    let backtrace = &member.machine.diagnostics().backtrace;
    let lines = output
        .quote()
        .chain(backtrace.iter().flat_map(Backtrace::lines));
    [first]
        .into_iter()
        .chain(lines.map(Evidence::from))
        .collect()
}

/// Appends the way to declare the behaviour as intended, if there is one.
pub(super) fn with_remedy(mut verdict: Verdict, remedy: Option<String>) -> Verdict {
    if let Verdict::Invalid { records, .. } = &mut verdict {
        records.extend(remedy.map(Evidence::from));
    }
    verdict
}

/// The verdict on a program that needs what the simulator lacks.
pub fn not_simulated(member: &Member, what: &str) -> Verdict {
    let why = format!("{NOT_SIMULATED}: {what} (on {})", member.machine.label());
    Verdict::Unknown { why }
}

/// Appends the stacks of the machine that is late, and of the servers, for which it may be
/// waiting. They do not change the symptom, because most of the threads are merely idle.
pub fn with_stacks(mut verdict: Verdict, late: &Member, members: &[Member]) -> Verdict {
    if let Verdict::Invalid { records, .. } = &mut verdict {
        let others = members
            .iter()
            .filter(|it| it.is_server() && it.index != late.index);
        records.extend(describe_threads([late]));
        records.extend(describe_threads(others));
    }
    verdict
}

/// Threads with equal stacks.
struct Group {
    stack: ThreadStack,
    threads: Vec<String>,
}

impl Group {
    fn title(&self) -> String {
        let count = self.threads.len();
        let mut names = self.threads[..count.min(NAMED_THREADS_MAX)].join(", ");
        if count > NAMED_THREADS_MAX {
            names += ", …";
        }
        let noun = if count == 1 { "thread" } else { "threads" };
        let state = match self.stack.call {
            Some(call) => format!("waiting in `{call}`"),
            None => "running".into(),
        };
        format!("{count} {noun} of {} {state} ({names}):", self.stack.binary)
    }
}

fn describe_threads<'a>(members: impl IntoIterator<Item = &'a Member>) -> Vec<Evidence> {
    let mut groups: Vec<Group> = Vec::new();
    for Member { machine, .. } in members {
        for (id, stack) in machine.kernel().iter().flat_map(|it| it.thread_stacks()) {
            let thread = format!("{id} on {}", machine.label());
            match groups.iter_mut().find(|group| group.stack == stack) {
                Some(group) => group.threads.push(thread),
                None => groups.push(Group {
                    stack,
                    threads: vec![thread],
                }),
            }
        }
    }
    // A shell that waits for its child and a pool of idle workers are the least likely causes.
    groups.sort_by_key(|group| (group.stack.call == Some(Sysno::wait4), group.threads.len()));
    let mut records = Vec::new();
    for group in groups.iter().take(STACKS_MAX) {
        records.push(group.title().into());
        records.extend(
            group
                .stack
                .frames
                .iter()
                .map(|frame| format!("  in {frame}").into()),
        );
    }
    if groups.len() > STACKS_MAX {
        records.push(format!("stacks omitted: {}", groups.len() - STACKS_MAX).into());
    }
    records
}
