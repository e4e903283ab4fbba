//! Signal-driven I/O: a file with `O_ASYNC` sends `SIGIO` to its owner whenever it becomes ready.

use super::descriptors::{Object, OpenFile};
use super::signal::SignalInfo;
use super::task::Task;
use super::{Result, unsupported};
use libc::*;
use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

/// The recipient of the signals of an open file.
#[derive(Default)]
pub(super) struct Owner {
    /// A process id, a negated process group id, or 0.
    pub(super) id: Cell<i32>,
    is_watching: Cell<bool>,
}

/// Returns a number that changes with each event, or `None` if the file's events are not simulated.
fn count_events(file: &OpenFile) -> Option<u64> {
    match &file.object {
        Object::Socket(socket) => {
            Some(socket.incoming.arrivals.count() + socket.outgoing().drains.count())
        }
        Object::Pipe(end) if !file.is_writable() => Some(end.pipe.arrivals.count()),
        _ => None,
    }
}

impl Task {
    pub(super) fn set_owner(&self, file: &OpenFile, id: i32) -> Result {
        if id > 0 {
            self.kernel.process(id)?;
        }
        file.owner.id.set(id);
        Ok(0)
    }

    /// Sets or clears `O_ASYNC`.
    pub(super) fn set_signal_driven(&self, file: &Rc<OpenFile>, is_set: bool) -> Result {
        if !is_set {
            file.flags.update(|flags| flags & !O_ASYNC);
            return Ok(0);
        }
        let Some(mut seen) = count_events(file) else {
            return match file.object {
                Object::Pipe(_) | Object::Inotify(_) => {
                    unsupported("O_ASYNC is not simulated for inotify and the write ends of pipes")
                }
                // The other files never send the signal on Linux either.
                _ => Ok(0),
            };
        };
        file.flags.update(|flags| flags | O_ASYNC);
        if file.owner.is_watching.replace(true) {
            return Ok(0);
        }
        let kernel = self.kernel.clone();
        let file = Rc::downgrade(file);
        self.kernel.executor.spawn_background(poll_fn(move |cx| {
            let Some(file) = file.upgrade() else {
                return Poll::Ready(());
            };
            let count = count_events(&file).unwrap_or(seen);
            let owner = file.owner.id.get();
            if std::mem::replace(&mut seen, count) != count && file.has_flag(O_ASYNC) {
                let recipients = kernel.processes_where(|process| {
                    process.id == owner || process.state.borrow().group == owner.wrapping_neg()
                });
                for process in recipients {
                    kernel.signal_process(&process, SignalInfo::new(SIGIO, SI_KERNEL, 0, 0));
                }
            }
            kernel.waiters.listen(cx.waker());
            Poll::Pending
        }));
        Ok(0)
    }
}
