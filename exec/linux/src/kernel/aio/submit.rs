//! `io_submit`.
//!
//! A request moves its data during the call, and so passes the same fault points as `pread` or
//! `pwrite`. As in Linux, buffered I/O also completes there. Direct I/O and syncs complete later,
//! in any order.

use super::{AioContext, Request};
use crate::disk::{Kind, WHOLE_FILE};
use crate::kernel::abi::Iocb;
use crate::kernel::descriptors::{Buffers, Object};
use crate::kernel::files::{NodeFile, StartedSync};
use crate::kernel::strace::transfer_flags_text;
use crate::kernel::task::Task;
use crate::kernel::transfer::{Integrity, Transfer};
use crate::kernel::{Failure, Kernel, Result, fail};
use nix::errno::Errno;
use std::mem::offset_of;
use std::rc::Rc;

const IOCB_FLAG_RESFD: u32 = 1;
/// The range of latencies of direct I/O without a sync.
const DIRECT_NS: (u64, u64) = (20_000, 2_000_000);

/// The `IOCB_CMD_` constants of `linux/aio_abi.h`.
#[derive(Clone, Copy, PartialEq, Eq, strum::FromRepr, strum::Display)]
#[strum(serialize_all = "UPPERCASE")]
#[repr(u16)]
enum Opcode {
    Pread = 0,
    Pwrite = 1,
    Fsync = 2,
    Fdsync = 3,
    Poll = 5,
    Preadv = 7,
    Pwritev = 8,
}

/// What a valid request asks for.
enum Operation {
    Read(Buffers, Transfer),
    Write(Buffers, Transfer),
    Sync { is_data_only: bool },
    Poll,
}

/// The state of a request when `io_submit` has handled it.
enum Progress {
    Done(u64),
    OnDisk(DiskWork),
    Polling,
}

/// The rest of a request that waits for the disk.
#[derive(Default)]
struct DiskWork {
    /// The number of bytes that have been read or written.
    count: u64,
    /// The disk's version after a write that does not extend its file.
    overwrite: Option<u64>,
    sync: Option<StartedSync>,
}

impl DiskWork {
    async fn finish(self, kernel: &Kernel, node: &NodeFile) -> Result {
        let _pending = kernel.pending_timers.clone();
        if let Some(sync) = self.sync {
            kernel.await_sync(node, sync).await?;
        } else {
            let latency_ns = kernel.machine.timing().log_range(DIRECT_NS.0, DIRECT_NS.1);
            kernel.sleep_ns(latency_ns).await;
        }
        Ok(self.count)
    }
}

impl Request {
    /// Returns the file, if it is on the machine's own disk and bypasses the page cache.
    fn direct_file(&self) -> Option<&NodeFile> {
        let node = self.file.node().ok()?;
        let is_on_disk = matches!(node.location.inode.kind, Kind::File(_))
            && node.location.storage().has_faults();
        (is_on_disk && self.file.has_flag(libc::O_DIRECT)).then_some(node)
    }
}

impl Task {
    /// Submits the requests up to the first invalid one. Fails only if that is the first of all.
    pub(in crate::kernel) async fn sys_io_submit(&self, id: u64, count: i64, list: u64) -> Result {
        let count = u64::try_from(count).or(fail(Errno::EINVAL))?;
        let context = self.aio_context(id)?;
        for index in 0..count {
            match self
                .submit(&context, list + index * size_of::<u64>() as u64)
                .await
            {
                Err(Failure::Errno(_)) if index > 0 => return Ok(index),
                result => result?,
            }
        }
        Ok(count)
    }

    async fn submit(&self, context: &Rc<AioContext>, pointer_at: u64) -> Result<()> {
        let request = self.read_request(self.read(pointer_at)?)?;
        let opcode = Opcode::from_repr(request.control.opcode).ok_or(Errno::EINVAL)?;
        let describe = || self.describe_request(opcode, &request.control);
        self.decode(request.address, || {
            format!("{:#x}={}", request.address, describe())
        });
        let operation = self.parse_operation(opcode, &request)?;
        // Another thread can destroy the context while an earlier request blocks this call.
        if context.is_destroyed.get() {
            return fail(Errno::EINVAL);
        }
        if context.in_flight.get() >= context.ring.free() {
            return fail(Errno::EAGAIN);
        }
        context.in_flight.update(|count| count + 1);
        self.begin_request(describe);
        let result = match self.start_operation(operation, &request).await {
            Ok(Progress::Done(count)) => Ok(count),
            Ok(Progress::OnDisk(work)) => {
                self.complete_later(context, request, work);
                return Ok(());
            }
            Ok(Progress::Polling) => {
                context.polls.borrow_mut().push(request);
                return Ok(());
            }
            Err(failure @ (Failure::NoReturn | Failure::Unsupported(_))) => return Err(failure),
            Err(failure) => Err(failure),
        };
        self.end_call(&result);
        context.complete(&self.kernel, request, &result);
        Ok(())
    }

    /// Lets the disk finish a request, even if the process exits meanwhile.
    fn complete_later(&self, context: &Rc<AioContext>, request: Request, work: DiskWork) {
        let logged = self.detach_call();
        let kernel = self.kernel.clone();
        let overwrite = work.overwrite;
        if let Some(version) = overwrite {
            let write = kernel.fs.media.disk.mark_in_flight(version);
            context.overwrites.borrow_mut().insert(version, write);
        }
        let context = Rc::downgrade(context);
        self.kernel.executor.spawn_background(async move {
            let node = request.file.node().expect("only a file is on the disk");
            let result = work.finish(&kernel, node).await;
            kernel.log_result(logged, &result);
            match context.upgrade() {
                Some(context) => {
                    if let Some(version) = overwrite {
                        context.overwrites.borrow_mut().remove(&version);
                    }
                    context.complete(&kernel, request, &result);
                }
                // Dropping the request may release a lock of its file.
                None => kernel.waiters.notify_all(),
            }
        });
    }

    fn read_request(&self, address: u64) -> Result<Request> {
        let control: Iocb = self.read(address)?;
        if control.reserved != 0 || (control.len as i64) < 0 {
            return fail(Errno::EINVAL);
        }
        let file = self.file_for_io(control.fd)?;
        let has_eventfd = control.flags & IOCB_FLAG_RESFD != 0;
        let eventfd = has_eventfd
            .then(|| self.file(control.eventfd))
            .transpose()?;
        if eventfd
            .as_ref()
            .is_some_and(|it| !matches!(it.object, Object::Counter(_)))
        {
            return fail(Errno::EINVAL);
        }
        self.write(address + offset_of!(Iocb, key) as u64, 0u32)?;
        Ok(Request {
            address,
            control,
            file,
            eventfd,
        })
    }

    /// Fails with the errors that `io_submit` returns itself. Later ones are reported in the event.
    fn parse_operation(&self, opcode: Opcode, request: &Request) -> Result<Operation> {
        let Request { control, file, .. } = request;
        let has_transfer = (control.len, control.offset, control.transfer_flags) != (0, 0, 0);
        let buffers = match opcode {
            Opcode::Fsync | Opcode::Fdsync if !has_transfer && control.buffer == 0 => {
                file.syncable_node()?;
                return Ok(Operation::Sync {
                    is_data_only: opcode == Opcode::Fdsync,
                });
            }
            Opcode::Poll if !has_transfer && control.buffer <= u16::MAX.into() => {
                return Ok(Operation::Poll);
            }
            Opcode::Fsync | Opcode::Fdsync | Opcode::Poll => return fail(Errno::EINVAL),
            Opcode::Pread | Opcode::Pwrite => Buffers::one(control.buffer, control.len),
            Opcode::Preadv | Opcode::Pwritev => self.buffers(control.buffer, control.len)?,
        };
        let node = file.node().ok();
        // A pipe ignores the offset.
        let transfer = self.transfer(node.map(|_| control.offset), control.transfer_flags)?;
        let operation = match opcode {
            Opcode::Pread | Opcode::Preadv if file.is_readable() => {
                Operation::Read(buffers, transfer)
            }
            Opcode::Pwrite | Opcode::Pwritev if file.is_writable() => {
                Operation::Write(buffers, transfer)
            }
            _ => return fail(Errno::EBADF),
        };
        if (control.offset as i64) < 0 || node.is_some_and(|it| it.location.inode.is_directory()) {
            return fail(Errno::EINVAL);
        }
        Ok(operation)
    }

    async fn start_operation(&self, operation: Operation, request: &Request) -> Result<Progress> {
        let file = &request.file;
        let mut work = DiskWork::default();
        match operation {
            Operation::Read(into, transfer) => {
                work.count = self.read_file(file, &into, transfer).await?;
                if request.direct_file().is_none() {
                    return Ok(Progress::Done(work.count));
                }
            }
            Operation::Write(from, transfer) => {
                let Some(node) = request.direct_file().filter(|_| from.len() > 0) else {
                    return self
                        .write_file(file, &from, transfer)
                        .await
                        .map(Progress::Done);
                };
                let disk = &self.kernel.fs.media.disk;
                let old_len = node.location.inode.size();
                let bytes = self.write_unsynced(file, node, &from, transfer).await?;
                let version = disk.version();
                if let Some(integrity) = transfer.integrity(file) {
                    work.sync = self
                        .start_file_sync(
                            &node.location,
                            bytes.clone(),
                            integrity == Integrity::Data,
                        )
                        .await;
                }
                // ext4 waits for a write that extends the file (`ext4_dio_write_iter`).
                work.overwrite = (bytes.end <= old_len).then_some(version);
                work.count = bytes.end - bytes.start;
            }
            Operation::Sync { is_data_only } => {
                work.sync = self
                    .start_file_sync(&file.node()?.location, WHOLE_FILE, is_data_only)
                    .await;
            }
            Operation::Poll => {
                return Ok(
                    match self.ready_events(file, request.control.buffer as i32) {
                        0 => Progress::Polling,
                        events => Progress::Done(events as u64),
                    },
                );
            }
        }
        Ok(Progress::OnDisk(work))
    }

    /// Formats a request like the arguments of the corresponding system call.
    fn describe_request(&self, opcode: Opcode, control: &Iocb) -> String {
        let Iocb {
            fd,
            buffer,
            len,
            offset,
            ..
        } = *control;
        let file = self.descriptor_text(fd).unwrap_or(fd.to_string());
        let data = match opcode {
            Opcode::Fsync | Opcode::Fdsync => return format!("{{{opcode}, {file}}}"),
            Opcode::Poll => return format!("{{{opcode}, {file}, {buffer:#x}}}"),
            Opcode::Pwrite => self.data_text(buffer, len),
            Opcode::Pread | Opcode::Preadv | Opcode::Pwritev => None,
        };
        let data = data.unwrap_or("...".into());
        let flags = transfer_flags_text(control.transfer_flags);
        format!("{{{opcode}, {file}, {data}, {len}, {offset}, {flags}}}")
    }
}
