//! What the threads of a machine are doing, for the report of a hang.

use super::Kernel;
use std::rc::Rc;
use syscalls::Sysno;

/// Where a thread is.
#[derive(PartialEq, Eq)]
pub struct ThreadStack {
    pub binary: String,
    /// The call in which the thread waits, or `None` between two calls.
    pub call: Option<Sysno>,
    /// The innermost frame comes first.
    pub frames: Vec<String>,
}

impl Kernel {
    /// Returns the earliest monotonic time at which a thread other than `except` runs without being
    /// woken. That time may have passed.
    pub(super) fn next_turn_ns(&self, except: Option<i32>) -> Option<u64> {
        let processes = self.processes.borrow();
        let turns = processes.values().filter_map(|process| {
            let threads = process.threads.borrow();
            threads
                .iter()
                .filter(|it| Some(it.id.get()) != except)
                .filter_map(|it| it.served_by.borrow().upgrade())
                .filter_map(|it| it.blocked_until.get().monotonic_ns(self))
                .min()
        });
        turns.min()
    }

    /// True if only another machine could wake a thread.
    pub fn is_deadlocked(&self) -> bool {
        self.executor.is_idle()
            && Rc::strong_count(&self.pending_timers) == 1
            && self.next_turn_ns(None).is_none()
            && !self.machine.volatile.tcp.has_pending_timer()
    }

    /// Returns the id and the stack of every thread.
    pub fn thread_stacks(&self) -> Vec<(i32, ThreadStack)> {
        let mut stacks = Vec::new();
        for process in self.processes_where(|_| true) {
            for thread in process.threads.borrow().iter() {
                let Some(task) = thread.served_by.borrow().upgrade() else {
                    continue;
                };
                let tracee = task.tracee.borrow();
                let stack = ThreadStack {
                    binary: process.name(),
                    call: thread.pending_call.get(),
                    frames: tracee.backtrace().map(|it| it.with_source_line()).collect(),
                };
                stacks.push((thread.id.get(), stack));
            }
        }
        stacks
    }
}
