//! Descriptors, and the calls that apply to every kind of open file.

use super::abi::{self, FileOwner, Iovec};
use super::edges::Edges;
use super::files::{NodeFile, check_alignment};
use super::inotify::Inotify;
use super::messages::Envelope;
use super::pipe::PipeEnd;
use super::poll::Epoll;
use super::sigio::Owner;
use super::socket::Socket;
use super::task::{TRANSFER_BYTES_MAX, Task, Wait, optional};
use super::time::{Alarm, Deadline};
use super::transfer::Transfer;
use super::{Event, Failure, Kernel, Result, check_flags, fail, unimplemented};
use crate::vfs::Location;
use libc::*;
use nix::errno::Errno;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The flags that `F_SETFL` can change.
const CHANGEABLE: i32 = O_APPEND | O_NONBLOCK | O_DIRECT | O_NOATIME;
const F_GETSIG: i32 = 11;
const F_SETOWN_EX: i32 = 15;
const F_GETOWN_EX: i32 = 16;
const F_OWNER_PID: u32 = 1;
const F_OWNER_PGRP: u32 = 2;
pub(super) const COUNTER_MAX: u64 = u64::MAX - 1;
/// The maximum length of a line of output. A longer line is split.
const LINE_BYTES_MAX: usize = 16 << 20;

#[derive(Clone)]
pub(super) struct Descriptor {
    pub(super) file: Rc<OpenFile>,
    pub(super) closes_on_exec: bool,
}

/// An open file description, which several descriptors may share.
pub(super) struct OpenFile {
    pub(super) object: Object,
    pub(super) flags: Cell<i32>,
    pub(super) owner: Owner,
}

pub(super) enum Object {
    /// A file, a directory or a device.
    Node(NodeFile),
    Pipe(PipeEnd),
    Socket(Rc<Socket>),
    Epoll(Epoll),
    Inotify(Rc<Inotify>),
    /// An eventfd.
    Counter(Counter),
    /// A timerfd.
    Timer(Rc<Counter>, Rc<Alarm>),
    /// A signalfd, with its set of signals.
    Signals(Cell<u64>),
    Output(Output),
}

#[derive(Default)]
pub(super) struct Counter {
    pub(super) value: Cell<u64>,
    is_semaphore: bool,
    /// The readiness events for readers (`additions`) and for writers (`reads`).
    pub(super) additions: Edges,
    pub(super) reads: Edges,
}

/// A stream of lines that the conductor receives.
pub(super) struct Output {
    /// Creates the event that reports complete lines.
    event: Box<dyn Fn(Vec<String>) -> Event>,
    incomplete: RefCell<Vec<u8>>,
    /// A process sees the stream as a pipe, whose permissions it can set.
    pub(super) permissions: Cell<Option<u32>>,
}

/// The memory that a call reads into or writes from.
pub(super) enum Buffers {
    /// Ranges of the process's memory.
    Process(Vec<Iovec>),
    /// Data that the kernel has read, for `sendfile`.
    Kernel(Vec<u8>),
}

impl OpenFile {
    pub(super) fn new(object: Object, flags: i32) -> Rc<OpenFile> {
        let flags = Cell::new(flags & !(O_CLOEXEC | O_CREAT | O_EXCL | O_NOCTTY));
        Rc::new(OpenFile {
            object,
            flags,
            owner: Owner::default(),
        })
    }

    pub(super) fn has_flag(&self, flag: i32) -> bool {
        self.flags.get() & flag != 0
    }

    pub(super) fn is_readable(&self) -> bool {
        matches!(self.flags.get() & O_ACCMODE, O_RDONLY | libc::O_RDWR) && !self.has_flag(O_PATH)
    }

    pub(super) fn is_writable(&self) -> bool {
        matches!(self.flags.get() & O_ACCMODE, O_WRONLY | libc::O_RDWR) && !self.has_flag(O_PATH)
    }

    pub(super) fn deadline(&self) -> Deadline {
        if self.has_flag(O_NONBLOCK) {
            Deadline::Now
        } else {
            Deadline::Never
        }
    }

    /// `None` for an object outside the file system.
    pub(super) fn location(&self) -> Option<&Location> {
        match &self.object {
            Object::Node(node) => Some(&node.location),
            Object::Pipe(end) => end.pipe.fifo.get(),
            _ => None,
        }
    }

    pub(super) fn node(&self) -> Result<&NodeFile> {
        match &self.object {
            Object::Node(node) => Ok(node),
            _ => fail(Errno::EINVAL),
        }
    }
}

impl Counter {
    pub(super) fn add(&self, kernel: &Kernel, amount: u64) {
        self.value.update(|value| value.saturating_add(amount));
        self.additions.add();
        kernel.waiters.notify_all();
    }
}

impl Output {
    pub(super) fn new(event: impl Fn(Vec<String>) -> Event + 'static) -> Output {
        Output {
            event: Box::new(event),
            incomplete: RefCell::default(),
            permissions: Cell::new(None),
        }
    }

    fn write(&self, kernel: &Kernel, data: &[u8]) {
        let mut buffer = self.incomplete.borrow_mut();
        buffer.extend(data);
        let end = match data.iter().rposition(|byte| *byte == b'\n') {
            Some(at) => buffer.len() - data.len() + at + 1,
            None if buffer.len() > LINE_BYTES_MAX => buffer.len(),
            None => return,
        };
        let lines = escape_malformed(&buffer[..end])
            .lines()
            .map(String::from)
            .collect();
        buffer.drain(..end);
        kernel.machine.report((self.event)(lines));
    }

    /// Ends a line that has no newline yet.
    pub(super) fn finish_line(&self, kernel: &Kernel) {
        if !self.incomplete.borrow().is_empty() {
            self.write(kernel, b"\n");
        }
    }
}

/// Shows each byte that is not UTF-8 as `\xNN`. With a replacement character, different values of a
/// history would look equal.
fn escape_malformed(output: &[u8]) -> String {
    let mut text = String::with_capacity(output.len());
    for chunk in output.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

impl Buffers {
    pub(super) fn one(address: u64, len: u64) -> Buffers {
        Buffers::Process(vec![Iovec { address, len }])
    }

    pub(super) fn len(&self) -> u64 {
        let len = match self {
            Buffers::Process(parts) => parts
                .iter()
                .fold(0, |sum, part| part.len.saturating_add(sum)),
            Buffers::Kernel(data) => data.len() as u64,
        };
        len.min(TRANSFER_BYTES_MAX)
    }
}

/// Treats `parts` as one buffer, and returns the memory ranges of up to `len` bytes at offset
/// `skip`.
fn window(parts: &[Iovec], mut skip: u64, mut len: u64) -> impl Iterator<Item = Iovec> {
    parts.iter().filter_map(move |part| {
        let skipped = skip.min(part.len);
        let taken = len.min(part.len - skipped);
        skip -= skipped;
        len -= taken;
        (taken > 0).then_some(Iovec {
            address: part.address.wrapping_add(skipped),
            len: taken,
        })
    })
}

impl Task {
    /// Reads an array of `iovec`.
    pub(super) fn buffers(&self, address: u64, count: u64) -> Result<Buffers> {
        if count > UIO_MAXIOV as u64 {
            return fail(Errno::EINVAL);
        }
        self.read_array(address, count).map(Buffers::Process)
    }

    /// Returns up to `len` bytes that the process writes, starting at `skip`. They become part of
    /// the fingerprint.
    pub(super) fn gather(&self, from: &Buffers, skip: u64, len: u64) -> Result<Vec<u8>> {
        assert!(skip <= from.len(), "no more was written than requested");
        let len = len.min(from.len() - skip);
        let parts = match from {
            Buffers::Kernel(data) => return Ok(data[skip as usize..][..len as usize].to_vec()),
            Buffers::Process(parts) => parts,
        };
        let mut data = Vec::new();
        for Iovec { address, len } in window(parts, skip, len) {
            let part = self.read_bytes(address, len)?;
            self.decode_buffer(address, &part);
            data.extend(part);
        }
        self.kernel.machine.record_data(&data);
        Ok(data)
    }

    /// Copies data to the process, starting at `skip`. Returns the number of bytes that fit.
    pub(super) fn scatter(&self, into: &Buffers, skip: u64, data: &[u8]) -> Result {
        let Buffers::Process(parts) = into else {
            unreachable!("a kernel buffer is never the destination of a read");
        };
        let mut done = 0;
        for Iovec { address, len } in window(parts, skip, data.len() as u64) {
            let part = &data[done as usize..][..len as usize];
            self.write_bytes(address, part)?;
            self.decode_buffer(address, part);
            done += len;
        }
        Ok(done)
    }

    pub(super) fn file(&self, fd: i32) -> Result<Rc<OpenFile>> {
        let descriptors = self.process.descriptors.borrow();
        Ok(descriptors.get(&fd).ok_or(Errno::EBADF)?.file.clone())
    }

    /// Like `file`, for the calls that reject a descriptor that was opened with `O_PATH`.
    pub(super) fn file_for_io(&self, fd: i32) -> Result<Rc<OpenFile>> {
        let file = Some(self.file(fd)?).filter(|file| !file.has_flag(O_PATH));
        Ok(file.ok_or(Errno::EBADF)?)
    }

    /// Returns the lowest free descriptor that is at least `first`.
    pub(super) fn free_descriptor(&self, first: i32) -> Result<i32> {
        let descriptors = self.process.descriptors.borrow();
        let used = descriptors.range(first..).map(|(fd, _)| *fd);
        let fd = first
            + used
                .zip(first..)
                .take_while(|(used, fd)| used == fd)
                .count() as i32;
        if fd as u64 >= self.limit(RLIMIT_NOFILE).soft {
            return fail(Errno::EMFILE);
        }
        Ok(fd)
    }

    /// Assigns a file the lowest free descriptor that is at least `first`. `flags` may include
    /// `O_CLOEXEC`.
    pub(super) fn add_file(&self, file: Rc<OpenFile>, first: i32, flags: i32) -> Result {
        let fd = self.free_descriptor(first)?;
        let closes_on_exec = flags & O_CLOEXEC != 0;
        let descriptor = Descriptor {
            file,
            closes_on_exec,
        };
        let previous = self.process.descriptors.borrow_mut().insert(fd, descriptor);
        assert!(previous.is_none(), "descriptor {fd} is free");
        Ok(fd as u64)
    }

    pub(super) fn add_object(&self, object: Object, flags: i32) -> Result {
        self.add_file(OpenFile::new(object, flags), 0, flags)
    }

    pub(super) fn close_where(&self, matches: impl Fn(i32, &Descriptor) -> bool) {
        let mut descriptors = self.process.descriptors.borrow_mut();
        for (_, closed) in descriptors.extract_if(.., |fd, it| matches(*fd, it)) {
            self.kernel.closing(self.process.id, &closed.file);
        }
    }

    pub(super) fn sys_close(&self, fd: i32) -> Result {
        let closed = self.process.descriptors.borrow_mut().remove(&fd);
        let file = closed.ok_or(Errno::EBADF)?.file;
        self.kernel.closing(self.process.id, &file);
        Ok(0)
    }

    pub(super) fn sys_close_range(&self, first: u32, last: u32, flags: u32) -> Result {
        if first > last || flags & !(CLOSE_RANGE_CLOEXEC | CLOSE_RANGE_UNSHARE) != 0 {
            return fail(Errno::EINVAL);
        }
        if flags & CLOSE_RANGE_UNSHARE != 0 && self.process.threads.borrow().len() > 1 {
            return self.reject("close_range(CLOSE_RANGE_UNSHARE)", Errno::ENOSYS);
        }
        let is_in_range = |fd: i32| (first..=last).contains(&(fd as u32));
        if flags & CLOSE_RANGE_CLOEXEC == 0 {
            self.close_where(|fd, _| is_in_range(fd));
        }
        for (fd, descriptor) in self.process.descriptors.borrow_mut().iter_mut() {
            descriptor.closes_on_exec |= is_in_range(*fd);
        }
        Ok(0)
    }

    pub(super) fn sys_dup3(&self, old: i32, new: i32, flags: i32) -> Result {
        check_flags(flags, O_CLOEXEC)?;
        let file = self.file(old)?;
        if new < 0 || new as u64 >= self.limit(RLIMIT_NOFILE).soft {
            return fail(Errno::EBADF);
        }
        if old == new {
            return fail(Errno::EINVAL);
        }
        // Errors of the implicit close are not reported (`dup(2)`).
        let _ = self.sys_close(new);
        self.add_file(file, new, flags)
    }

    fn set_close_on_exec(&self, fd: i32, closes_on_exec: bool) -> Result {
        let mut descriptors = self.process.descriptors.borrow_mut();
        descriptors.get_mut(&fd).ok_or(Errno::EBADF)?.closes_on_exec = closes_on_exec;
        Ok(0)
    }

    pub(super) async fn sys_fcntl(&self, fd: i32, command: i32, argument: u64) -> Result {
        let file = self.file(fd)?;
        let value = argument as i32;
        match (command, &file.object) {
            (F_DUPFD | F_DUPFD_CLOEXEC, _) if value as u64 >= self.limit(RLIMIT_NOFILE).soft => {
                fail(Errno::EINVAL)
            }
            (F_DUPFD, _) => self.add_file(file.clone(), value, 0),
            (F_DUPFD_CLOEXEC, _) => self.add_file(file.clone(), value, O_CLOEXEC),
            (F_GETFD, _) => Ok(self.process.descriptors.borrow()[&fd].closes_on_exec.into()),
            (F_SETFD, _) => self.set_close_on_exec(fd, value & FD_CLOEXEC != 0),
            (F_GETFL, _) => Ok((file.flags.get() & !O_TRUNC) as u64),
            (F_GETOWN, _) => Ok(file.owner.id.get() as u64),
            (F_SETOWN, _) => self.set_owner(&file, value),
            (F_GETOWN_EX, _) => {
                let id = file.owner.id.get();
                let kind = if id < 0 { F_OWNER_PGRP } else { F_OWNER_PID };
                let id = id.wrapping_abs();
                self.write(argument, FileOwner { kind, id })
            }
            (F_SETFL, _) => {
                file.flags
                    .update(|flags| flags & !CHANGEABLE | value & CHANGEABLE);
                self.set_signal_driven(&file, value & O_ASYNC != 0)
            }
            (F_GETLK | F_SETLK | F_SETLKW | F_OFD_GETLK | F_OFD_SETLK | F_OFD_SETLKW, _) => {
                self.lock_range(&self.file_for_io(fd)?, command, argument)
                    .await
            }
            (F_GETPIPE_SZ, Object::Pipe(end)) => Ok(end.pipe.capacity()),
            (F_SETPIPE_SZ, Object::Pipe(end)) => {
                // Linux rounds up to a power of two pages (`round_pipe_size`).
                let capacity = argument.clamp(4096, 1 << 20).next_power_of_two();
                if capacity < end.pipe.len() {
                    return fail(Errno::EBUSY);
                }
                end.pipe.set_capacity(capacity);
                Ok(end.pipe.capacity())
            }
            (F_GETPIPE_SZ | F_SETPIPE_SZ, _) => fail(Errno::EBADF),
            (F_SETOWN_EX, _) => match self.read(argument)? {
                FileOwner {
                    kind: F_OWNER_PID,
                    id,
                } => self.set_owner(&file, id),
                FileOwner {
                    kind: F_OWNER_PGRP,
                    id,
                } => self.set_owner(&file, id.wrapping_neg()),
                _ => self.reject("fcntl(F_SETOWN_EX) for a thread", Errno::EINVAL),
            },
            (F_GETSIG, _) => Ok(0),
            (F_GETLEASE, _) => Ok(F_UNLCK as u64),
            _ => self.reject(unimplemented::fcntl(command), Errno::EINVAL),
        }
    }

    pub(super) fn sys_ioctl(&self, fd: i32, request: u32, argument: u64) -> Result {
        let file = self.file(fd)?;
        match (request.into(), &file.object) {
            (FIOCLEX, _) => self.set_close_on_exec(fd, true),
            (FIONCLEX, _) => self.set_close_on_exec(fd, false),
            (FIOASYNC, _) => self.set_signal_driven(&file, self.read::<u32>(argument)? != 0),
            (FIONBIO, _) => {
                let flag = if self.read::<u32>(argument)? != 0 {
                    O_NONBLOCK
                } else {
                    0
                };
                file.flags.update(|flags| flags & !O_NONBLOCK | flag);
                Ok(0)
            }
            (FIONREAD, Object::Pipe(end)) => self.write(argument, end.pipe.len() as u32),
            (FIONREAD, Object::Inotify(instance)) => self.write(argument, instance.unread_bytes()),
            (FIONREAD, Object::Node(node)) => self.write::<u32>(
                argument,
                node.location
                    .inode
                    .size()
                    .saturating_sub(node.position.get()) as u32,
            ),
            (request, Object::Socket(socket)) => self.socket_ioctl(socket, request, argument),
            (request, _) => self.reject_ioctl(request),
        }
    }

    pub(super) fn reject_ioctl(&self, request: u64) -> Result {
        // Linux rejects the requests for terminals too, because no descriptor is a terminal.
        if (request >> 8) as u8 == b'T' {
            return fail(Errno::ENOTTY);
        }
        self.reject(unimplemented::ioctl(request), Errno::ENOTTY)
    }

    /// Reads at `offset`, or at the file's position for `None`.
    pub(super) async fn sys_read(&self, fd: i32, into: &Buffers, offset: Option<u64>) -> Result {
        self.read_file(&*self.file(fd)?, into, Transfer::at(offset))
            .await
    }

    pub(super) async fn read_file(
        &self,
        file: &OpenFile,
        into: &Buffers,
        transfer: Transfer,
    ) -> Result {
        let offset = transfer.offset;
        if !file.is_readable() {
            return fail(Errno::EBADF);
        }
        let attempt = || match &file.object {
            Object::Node(node) => {
                let at = offset.unwrap_or(node.position.get());
                if at < node.location.inode.size() {
                    check_alignment(file, into, at)?;
                }
                let count = self.scatter(into, 0, &self.read_node(node, at, into.len())?)?;
                if offset.is_none() {
                    node.position.set(at + count);
                }
                Ok(count)
            }
            _ if offset.is_some() => fail(Errno::ESPIPE),
            Object::Pipe(end) => {
                let count = self.scatter(into, 0, &end.pipe.peek_bytes(into.len())?.0)?;
                end.pipe.discard(count as usize);
                Ok(count)
            }
            Object::Counter(counter) => self.read_counter(counter, into),
            Object::Timer(counter, alarm) if alarm.is_cancelled.take() => {
                counter.value.set(0);
                fail(Errno::ECANCELED)
            }
            Object::Timer(counter, _) => self.read_counter(counter, into),
            Object::Inotify(instance) => self.read_inotify(instance, into),
            Object::Signals(set) => self.read_signalfd(set.get(), into),
            Object::Socket(_) | Object::Epoll(_) | Object::Output(_) => fail(Errno::EINVAL),
        };
        match file.object {
            Object::Socket(_) if offset.is_none() => Ok(self
                .receive(file, into, transfer.message_flags())
                .await?
                .count),
            _ => self.wait(Wait::Io, transfer.deadline(file), attempt).await,
        }
    }

    fn read_counter(&self, counter: &Counter, into: &Buffers) -> Result {
        let value = match counter.value.get() {
            _ if into.len() < 8 => return fail(Errno::EINVAL),
            0 => return fail(Errno::EAGAIN),
            _ if counter.is_semaphore => 1,
            value => value,
        };
        counter.value.update(|left| left - value);
        counter.reads.add();
        self.kernel.waiters.notify_all();
        self.scatter(into, 0, &value.to_le_bytes())
    }

    /// Writes at `offset`, or at the file's position for `None`.
    pub(super) async fn sys_write(&self, fd: i32, from: &Buffers, offset: Option<u64>) -> Result {
        self.write_file(&*self.file(fd)?, from, Transfer::at(offset))
            .await
    }

    pub(super) async fn write_file(
        &self,
        file: &OpenFile,
        from: &Buffers,
        transfer: Transfer,
    ) -> Result {
        let offset = transfer.offset;
        match &file.object {
            _ if offset.is_some_and(|at| (at as i64) < 0) => fail(Errno::EINVAL),
            _ if !file.is_writable() => fail(Errno::EBADF),
            Object::Node(node) => self.write_node(file, node, from, transfer).await,
            Object::Output(output) => {
                output.write(&self.kernel, &self.gather(from, 0, u64::MAX)?);
                Ok(from.len())
            }
            _ if offset.is_some() => fail(Errno::ESPIPE),
            Object::Socket(_) => {
                self.send(file, from, Envelope::default(), transfer.message_flags())
                    .await
            }
            Object::Pipe(end) => {
                let put = |done| self.write_pipe(&end.pipe, from, done);
                let written = self
                    .write_stream(transfer.deadline(file), from, true, put)
                    .await?;
                if written < from.len() && end.pipe.is_read_closed.get() {
                    self.raise(SIGPIPE);
                }
                Ok(written)
            }
            Object::Counter(counter) if from.len() >= 8 => {
                let amount: u64 = abi::decode_padded(&self.gather(from, 0, 8)?);
                let attempt = || match COUNTER_MAX.checked_sub(amount) {
                    None => fail(Errno::EINVAL),
                    Some(most) if counter.value.get() > most => fail(Errno::EAGAIN),
                    Some(_) => {
                        counter.add(&self.kernel, amount);
                        Ok(8)
                    }
                };
                self.wait(Wait::Io, transfer.deadline(file), attempt).await
            }
            Object::Counter(_)
            | Object::Timer(..)
            | Object::Signals(_)
            | Object::Epoll(_)
            | Object::Inotify(_) => fail(Errno::EINVAL),
        }
    }

    /// Calls `put` repeatedly until all bytes are written. `put` receives the number of bytes
    /// written so far, and returns the number of additional bytes that it wrote, or `EAGAIN`.
    pub(super) async fn write_stream(
        &self,
        deadline: Deadline,
        from: &Buffers,
        raises_sigpipe: bool,
        mut put: impl FnMut(u64) -> Result,
    ) -> Result {
        let mut done = 0;
        let attempt = || loop {
            done += put(done)?;
            self.end_call_at_pause();
            if done >= from.len() {
                return Ok(done);
            }
        };
        match self.wait(Wait::Io, deadline, attempt).await {
            // After a partial write, the call returns the count instead of an error (`write(2)`).
            Err(Failure::Errno(_) | Failure::Interrupted) if done > 0 => Ok(done),
            Err(Failure::Errno(Errno::EPIPE)) if raises_sigpipe => {
                self.raise(SIGPIPE);
                fail(Errno::EPIPE)
            }
            result => result,
        }
    }

    pub(super) async fn sys_sendfile(
        &self,
        to: i32,
        from: i32,
        offset_address: u64,
        len: u64,
    ) -> Result {
        const BYTES_MAX: u64 = 1 << 20;
        let source = self.file(from)?;
        if !source.is_readable() {
            return fail(Errno::EBADF);
        }
        let node = source.node()?;
        let offset = match offset_address {
            0 => node.position.get(),
            address => self.read::<u64>(address)?,
        };
        let data = self.read_node(node, offset, len.min(BYTES_MAX))?;
        let written = self.sys_write(to, &Buffers::Kernel(data), None).await?;
        if offset_address == 0 {
            node.position.set(offset + written);
        }
        self.write_optional::<u64>(optional(offset_address), offset + written)?;
        Ok(written)
    }

    /// Receives one JSON event from `libvoidstar.so`.
    pub(super) fn sys_sdk_event(&self, address: u64, len: u64) -> Result {
        let data = self.gather(&Buffers::one(address, len), 0, LINE_BYTES_MAX as u64)?;
        let line = escape_malformed(&data);
        self.kernel.machine.report(Event::Assertions(vec![line]));
        Ok(0)
    }

    pub(super) fn sys_eventfd(&self, value: u32, flags: i32) -> Result {
        check_flags(flags, EFD_CLOEXEC | EFD_NONBLOCK | EFD_SEMAPHORE)?;
        let counter = Counter {
            value: Cell::new(value.into()),
            is_semaphore: flags & EFD_SEMAPHORE != 0,
            ..Counter::default()
        };
        self.add_object(Object::Counter(counter), O_RDWR | flags & !EFD_SEMAPHORE)
    }
}

impl Kernel {
    /// Performs the side effects of a process closing a descriptor.
    pub(super) fn closing(&self, process: i32, file: &Rc<OpenFile>) {
        let is_last = Rc::strong_count(file) == 1;
        match &file.object {
            Object::Node(node) if !file.has_flag(O_PATH) => {
                self.release_process_locks(process, node.location.inode.id);
                if is_last && node.has_replaced_contents.get() {
                    node.location
                        .storage()
                        .flush_replacement(self.now(), &node.location.inode);
                }
            }
            // A fault may have stopped the process in the middle of a line.
            Object::Output(output) if is_last && !self.machine.is_stopping() => {
                output.finish_line(self)
            }
            _ => {}
        }
        // Closing the file may release one of its locks, so wake the waiting threads.
        self.waiters.notify_all();
    }
}
