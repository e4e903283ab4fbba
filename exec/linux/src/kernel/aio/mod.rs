//! Linux AIO: contexts, and the delivery of their events (`fs/aio.c`). `submit` starts the requests.

mod ring;
mod submit;

use super::abi::{IoEvent, Iocb};
use super::descriptors::{Object, OpenFile};
use super::process::Process;
use super::strace::result_text;
use super::task::{Task, Wait, optional, zero_at_deadline};
use super::time::Deadline;
use super::{Failure, Kernel, Result, fail};
use crate::disk::WriteInFlight;
use nix::errno::Errno;
use ring::Ring;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::Poll;

/// The value of `fs.aio-max-nr`, which limits the total size of a machine's contexts.
pub(super) const REQUESTS_MAX: u32 = 1 << 20;
/// A larger context is invalid under any limit (`ioctx_alloc`).
const CONTEXT_REQUESTS_MAX: u32 = 1 << 22;

/// A queue of requests. It belongs to an address space, so neither `fork` nor `execve` passes it on.
pub(super) struct AioContext {
    process: Weak<Process>,
    /// The size that `io_setup` has asked for.
    reserved: u32,
    ring: Ring,
    /// The number of requests that have been submitted and have no event yet.
    in_flight: Cell<u32>,
    /// Those among them that wait for a file to become ready.
    polls: RefCell<Vec<Request>>,
    /// Those that a sync omits, by the disk's version. They end with the context, because Linux
    /// awaits them before a process exits or executes another program (`exit_aio`).
    overwrites: RefCell<BTreeMap<u64, WriteInFlight>>,
    is_destroyed: Cell<bool>,
}

/// A submitted request. It keeps its files open.
struct Request {
    /// Where the process has `control`. This identifies the request.
    address: u64,
    control: Iocb,
    file: Rc<OpenFile>,
    eventfd: Option<Rc<OpenFile>>,
}

impl AioContext {
    /// Returns any thread of the process, because a request outlives the thread that submitted it.
    fn task(&self) -> Option<Rc<Task>> {
        self.process
            .upgrade()?
            .threads
            .borrow()
            .first()?
            .served_by
            .borrow()
            .upgrade()
    }

    /// Delivers the event of a request.
    fn complete(&self, kernel: &Kernel, request: Request, result: &Result) {
        assert!(self.in_flight.get() > 0, "a request completes once");
        self.in_flight.update(|count| count - 1);
        let event = IoEvent {
            data: request.control.data,
            request: request.address,
            result: match result {
                Ok(value) => *value as i64,
                Err(Failure::Errno(errno)) => -(*errno as i64),
                Err(Failure::Interrupted) => -(Errno::EINTR as i64),
                Err(Failure::NoReturn | Failure::Unsupported(_)) => {
                    unreachable!("these end `io_submit`")
                }
            },
            ..Default::default()
        };
        self.ring.push(kernel.now(), event);
        kernel.machine.record_data(&event.result.to_le_bytes());
        if let Some(task) = self.task() {
            task.print_line(|| {
                format!(
                    "--- AIO request {:#x} = {} ---",
                    request.address,
                    result_text(result)
                )
            });
        }
        if let Some(file) = &request.eventfd
            && let Object::Counter(counter) = &file.object
        {
            counter.add(kernel, 1);
        }
        kernel.waiters.notify_all();
    }

    /// Completes the polls whose files are ready.
    fn complete_polls(&self, task: &Task) {
        for request in self.polls.take() {
            match task.ready_events(&request.file, request.control.buffer as i32) {
                0 => self.polls.borrow_mut().push(request),
                events => self.complete(&task.kernel, request, &Ok(events as u64)),
            }
        }
    }

    /// Completes polls until the context is dropped.
    async fn watch_polls(context: Weak<Self>) {
        poll_fn(|cx| {
            if let Some(context) = context.upgrade()
                && let Some(task) = context.task()
            {
                task.kernel.waiters.listen(cx.waker());
                context.complete_polls(&task);
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await
    }
}

impl Kernel {
    /// The value of `fs.aio-nr`.
    pub(super) fn reserved_aio_requests(&self) -> u32 {
        let reserved = |process: &Rc<Process>| -> u32 {
            process.aio.borrow().values().map(|it| it.reserved).sum()
        };
        self.processes.borrow().values().map(reserved).sum()
    }
}

impl Task {
    fn aio_context(&self, id: u64) -> Result<Rc<AioContext>> {
        let contexts = self.process.aio.borrow();
        Ok(contexts.get(&id).ok_or(Errno::EINVAL)?.clone())
    }

    pub(super) fn sys_io_setup(&self, requests: u32, id_at: u64) -> Result {
        if self.read::<u64>(id_at)? != 0 || !(1..=CONTEXT_REQUESTS_MAX).contains(&requests) {
            return fail(Errno::EINVAL);
        }
        if self.kernel.reserved_aio_requests() + requests > REQUESTS_MAX {
            return fail(Errno::EAGAIN);
        }
        // Fail on read-only memory while there is nothing to undo.
        self.write(id_at, 0u64)?;
        let context = Rc::new(AioContext {
            process: Rc::downgrade(&self.process),
            reserved: requests,
            ring: Ring::new(&self.kernel, requests),
            in_flight: Cell::new(0),
            polls: RefCell::default(),
            overwrites: RefCell::default(),
            is_destroyed: Cell::new(false),
        });
        let id = self.map_whole(&context.ring.file, 0, true)?;
        let watcher = AioContext::watch_polls(Rc::downgrade(&context));
        self.kernel.executor.spawn_background(watcher);
        self.process.aio.borrow_mut().insert(id, context);
        self.decode(id_at, || format!("[{id:#x}]"));
        self.write(id_at, id)
    }

    /// Cancels the polls, and waits for the other requests.
    pub(super) async fn sys_io_destroy(&self, id: u64) -> Result {
        let context = self
            .process
            .aio
            .borrow_mut()
            .remove(&id)
            .ok_or(Errno::EINVAL)?;
        context.is_destroyed.set(true);
        for request in context.polls.take() {
            context.complete(&self.kernel, request, &Ok(0));
        }
        self.kernel.waiters.notify_all();
        self.unmap(id, context.ring.file.inode.size())?;
        let attempt = || match context.in_flight.get() {
            0 => Ok(0),
            _ => fail(Errno::EAGAIN),
        };
        self.wait(Wait::Uninterruptible, Deadline::Never, attempt)
            .await
    }

    /// Cancels a poll. Linux cannot cancel disk I/O.
    pub(super) fn sys_io_cancel(&self, id: u64, address: u64) -> Result {
        if self.read::<Iocb>(address)?.key != 0 {
            return fail(Errno::EINVAL);
        }
        let context = self.aio_context(id)?;
        let cancelled = context
            .polls
            .borrow_mut()
            .extract_if(.., |it| it.address == address)
            .next();
        context.complete(&self.kernel, cancelled.ok_or(Errno::EINVAL)?, &Ok(0));
        // This error means that the event arrives in the ring.
        fail(Errno::EINPROGRESS)
    }

    /// `io_pgetevents`, and `io_getevents` if `mask_at` is 0.
    pub(super) async fn sys_io_getevents(
        &self,
        [id, least, most, events_at, timeout, mask_at]: [u64; 6],
    ) -> Result {
        let deadline = self.deadline_after(timeout)?;
        if let Some(at) = optional(mask_at) {
            self.use_temporary_mask(optional(self.read(at)?))?;
        }
        let context = self.aio_context(id)?;
        if least > most || (most as i64) < 0 {
            return fail(Errno::EINVAL);
        }
        let mut count = 0;
        let attempt = || {
            if context.is_destroyed.get() {
                return fail(Errno::EINVAL);
            }
            while count < most
                && let Some(event) = context.ring.first()
            {
                self.write(events_at + count * size_of::<IoEvent>() as u64, event)?;
                context.ring.consume_first(self.kernel.now());
                count += 1;
                self.end_call_at_pause();
            }
            match count {
                0 if self.has_signal() => Err(Failure::Interrupted),
                _ if count < least => fail(Errno::EAGAIN),
                _ => Ok(count),
            }
        };
        let result = self.wait(Wait::Io, deadline, attempt).await;
        // Events that have left the ring take precedence over an error.
        if count > 0 {
            Ok(count)
        } else {
            zero_at_deadline(result)
        }
    }
}
