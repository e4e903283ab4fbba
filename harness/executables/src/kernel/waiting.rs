//! What the threads of a machine are doing, for the report of a hang.

use super::Kernel;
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
                    frames: tracee.backtrace().map(|it| it.to_string()).collect(),
                };
                stacks.push((thread.id.get(), stack));
            }
        }
        stacks
    }
}
