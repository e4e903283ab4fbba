//! Adds the stacks of the waiting threads to the verdict of a hang.

use super::Conductor;
use super::members::Member;
use gamekeeper_linux::kernel::ThreadStack;
use gamekeeper_reports::rundir::{Evidence, Verdict};
use syscalls::Sysno;

/// The limit on distinct stacks, for the machine that is late and again for all other servers.
const STACKS_MAX: usize = 10;
const NAMED_THREADS_MAX: usize = 3;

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

impl Conductor<'_> {
    /// Appends the stacks of the machine that is late, and of the servers, for which it may be
    /// waiting. They do not change the symptom, because most of the threads are merely idle.
    pub(super) fn with_stacks(&self, mut verdict: Verdict, late: &Member) -> Verdict {
        if let Verdict::Invalid { records, .. } = &mut verdict {
            let others = self.servers().filter(|it| it.part != late.part);
            records.extend(describe_threads([late]));
            records.extend(describe_threads(others));
        }
        verdict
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
