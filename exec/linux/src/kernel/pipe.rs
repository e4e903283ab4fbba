//! The buffer behind pipes and sockets, and pipes themselves.

use super::descriptors::{Buffers, Object, OpenFile};
use super::edges::Edges;
use super::executor::WaitQueue;
use super::messages::Envelope;
use super::poll::Readiness;
use super::task::{Task, Wait};
use super::time::Deadline;
use super::{Kernel, Result, fail};
use crate::vfs::Location;
use libc::*;
use nix::errno::Errno;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

const PIPE_BYTES: u64 = 64 << 10;
/// A write of up to this size is atomic (`PIPE_BUF` in `pipe(7)`). A buffer is writable if it has
/// this much free space.
const ATOMIC_BYTES: u64 = 4096;

/// The first inode number for pipes and sockets. Lower numbers belong to standard output and
/// standard error.
const FIRST_NUMBER: u64 = 1 << 20;

/// One direction of a pipe or a socket. TCP uses its events, but keeps the data in an endpoint.
pub(super) struct Pipe {
    /// The inode number of the pipe or the socket.
    pub(super) number: u64,
    /// The permissions of that inode, if `fchmod` has set them.
    pub(super) permissions: Cell<Option<u32>>,
    /// The inode of a named pipe.
    pub(super) fifo: OnceCell<Location>,
    kernel_waiters: Rc<WaitQueue>,
    capacity: Cell<u64>,
    len: Cell<u64>,
    messages: RefCell<VecDeque<(VecDeque<u8>, Envelope)>>,
    /// No more data will arrive.
    pub(super) is_write_closed: Cell<bool>,
    /// No more data will be read.
    pub(super) is_read_closed: Cell<bool>,
    /// The pending error of the socket that reads from this buffer.
    pub(super) error: Cell<Option<Errno>>,
    /// The readiness events for the reader (`arrivals`) and for the writer (`drains`).
    pub(super) arrivals: Edges,
    pub(super) drains: Edges,
    /// For a pipe, the number of open read ends and of open write ends.
    ends: [Cell<u32>; 2],
    /// How many read ends and write ends have ever been opened.
    opens: [Cell<u64>; 2],
}

impl Pipe {
    pub(super) fn new(kernel: &Kernel, capacity: u64) -> Rc<Pipe> {
        kernel.pipes.update(|count| count + 1);
        Rc::new(Pipe {
            number: FIRST_NUMBER + kernel.pipes.get(),
            permissions: Cell::new(None),
            fifo: OnceCell::new(),
            kernel_waiters: kernel.waiters.clone(),
            capacity: Cell::new(capacity),
            len: Cell::new(0),
            messages: RefCell::default(),
            is_write_closed: Cell::new(false),
            is_read_closed: Cell::new(false),
            error: Cell::new(None),
            arrivals: Edges::default(),
            drains: Edges::default(),
            ends: Default::default(),
            opens: Default::default(),
        })
    }

    pub(super) fn len(&self) -> u64 {
        self.len.get()
    }

    /// False if there is a message, even an empty one.
    pub(super) fn is_empty(&self) -> bool {
        self.messages.borrow().is_empty()
    }

    pub(super) fn capacity(&self) -> u64 {
        self.capacity.get()
    }

    pub(super) fn set_capacity(&self, bytes: u64) {
        self.capacity.set(bytes.max(ATOMIC_BYTES));
        self.notify(&self.drains);
    }

    pub(super) fn free(&self) -> u64 {
        self.capacity().saturating_sub(self.len())
    }

    pub(super) fn is_writable(&self) -> bool {
        self.free() >= ATOMIC_BYTES
    }

    /// Counts an event in `arrivals` or `drains`, and wakes all waiters.
    pub(super) fn notify(&self, edges: &Edges) {
        edges.add();
        self.kernel_waiters.notify_all();
    }

    pub(super) fn close_write(&self) {
        self.is_write_closed.set(true);
        self.notify(&self.arrivals);
    }

    pub(super) fn close_read(&self) {
        self.is_read_closed.set(true);
        self.notify(&self.drains);
    }

    pub(super) fn set_error(&self, errno: Errno) {
        self.error.set(Some(errno));
        self.notify(&self.arrivals);
    }

    /// Appends a message, regardless of the capacity.
    pub(super) fn push(&self, data: Vec<u8>, envelope: Envelope) {
        self.len.update(|len| len + data.len() as u64);
        self.messages
            .borrow_mut()
            .push_back((data.into(), envelope));
        self.notify(&self.arrivals);
    }

    fn consumed(&self, bytes: usize) {
        // Notify writers even if the buffer already counted as writable, because a writer of a
        // large message may be waiting for more space.
        let was_filling = self.free() < (self.capacity() / 2).max(ATOMIC_BYTES);
        self.len.update(|len| len - bytes as u64);
        assert!(
            !self.is_empty() || self.len.get() == 0,
            "the length is that of the messages"
        );
        if was_filling {
            self.notify(&self.drains);
        }
    }

    /// The result of reading from an empty buffer.
    fn nothing(&self) -> Result<(Vec<u8>, Envelope)> {
        match self.error.take() {
            Some(errno) => fail(errno),
            None if self.is_write_closed.get() => Ok(Default::default()),
            None => fail(Errno::EAGAIN),
        }
    }

    /// Returns up to `len` bytes of a stream, or none at its end. The read stops after a message
    /// that carries descriptors (`unix_stream_read_generic`).
    pub(super) fn peek_bytes(&self, len: u64) -> Result<(Vec<u8>, Envelope)> {
        if self.is_empty() && len > 0 {
            return self.nothing();
        }
        let mut data = Vec::new();
        let mut envelope = Envelope::default();
        for (bytes, attached) in self.messages.borrow().iter() {
            if data.len() as u64 == len || !envelope.files.is_empty() {
                break;
            }
            let wanted = len as usize - data.len();
            let (head, tail) = bytes.as_slices();
            data.extend_from_slice(&head[..wanted.min(head.len())]);
            data.extend_from_slice(&tail[..wanted.saturating_sub(head.len()).min(tail.len())]);
            envelope = attached.clone();
        }
        Ok((data, envelope))
    }

    /// Removes bytes from the front of a stream.
    pub(super) fn discard(&self, count: usize) {
        assert!(
            count as u64 <= self.len(),
            "only buffered bytes are discarded"
        );
        let mut left = count;
        while left > 0 {
            let front = self.messages.borrow_mut().pop_front();
            let (mut bytes, _) = front.expect("the bytes are in the buffer");
            left -= bytes.drain(..left.min(bytes.len())).len();
            if !bytes.is_empty() {
                self.messages
                    .borrow_mut()
                    .push_front((bytes, Envelope::default()));
            }
        }
        self.consumed(count);
    }

    /// Drops all messages, and closes the descriptors that they carry.
    pub(super) fn clear(&self) {
        self.len.set(0);
        drop(self.messages.take());
    }

    /// Returns the next message.
    pub(super) fn take_message(&self, keeps: bool) -> Result<(Vec<u8>, Envelope)> {
        let Some((bytes, envelope)) = self.messages.borrow().front().cloned() else {
            return self.nothing();
        };
        if !keeps {
            self.messages.borrow_mut().pop_front();
            self.consumed(bytes.len());
        }
        Ok((bytes.into(), envelope))
    }
}

/// An open end of a pipe. A named pipe can be open for both reading and writing.
pub(super) struct PipeEnd {
    pub(super) pipe: Rc<Pipe>,
    /// Whether the end reads, and whether it writes.
    directions: [bool; 2],
    /// If no writer was open when this end was opened, the number of writers that had been opened
    /// until then. This end reports a hang-up only after a later writer has closed (`pipe_poll`).
    earlier_writers: Option<u64>,
}

impl PipeEnd {
    pub(super) fn open(pipe: &Rc<Pipe>, flags: i32) -> Rc<OpenFile> {
        let earlier_writers = (pipe.ends[1].get() == 0).then(|| pipe.opens[1].get());
        let directions = [O_WRONLY, O_RDONLY].map(|other| flags & O_ACCMODE != other);
        let closed = [&pipe.is_read_closed, &pipe.is_write_closed];
        for index in (0..2).filter(|index| directions[*index]) {
            pipe.ends[index].update(|count| count + 1);
            pipe.opens[index].update(|count| count + 1);
            closed[index].set(false);
        }
        pipe.kernel_waiters.notify_all();
        OpenFile::new(
            Object::Pipe(PipeEnd {
                pipe: pipe.clone(),
                directions,
                earlier_writers,
            }),
            flags,
        )
    }

    pub(super) fn readiness(&self) -> Readiness {
        let pipe = &self.pipe;
        let [reads, writes] = self.directions;
        let had_writer = self.earlier_writers != Some(pipe.opens[1].get());
        let events = [
            (EPOLLIN, reads && !pipe.is_empty()),
            (EPOLLHUP, reads && had_writer && pipe.is_write_closed.get()),
            (EPOLLOUT, writes && pipe.is_writable()),
            (EPOLLERR, writes && pipe.is_read_closed.get()),
        ];
        Readiness::new(&events, pipe.arrivals.count(), pipe.drains.count())
    }
}

impl Drop for PipeEnd {
    fn drop(&mut self) {
        for (index, close) in [Pipe::close_read, Pipe::close_write]
            .into_iter()
            .enumerate()
        {
            let count = &self.pipe.ends[index];
            if self.directions[index] && count.replace(count.get() - 1) == 1 {
                close(&self.pipe);
            }
        }
    }
}

impl Kernel {
    /// Opens an empty pipe whose stream never ends, because the file is its own writer.
    pub(super) fn open_idle_pipe(&self) -> Rc<OpenFile> {
        PipeEnd::open(&Pipe::new(self, PIPE_BYTES), O_RDWR)
    }
}

impl Task {
    pub(super) fn sys_pipe(&self, address: u64, flags: i32) -> Result {
        if flags & !(O_CLOEXEC | O_NONBLOCK) != 0 {
            return fail(Errno::EINVAL);
        }
        let pipe = Pipe::new(&self.kernel, PIPE_BYTES);
        self.add_pair(
            [O_RDONLY, O_WRONLY].map(|access| PipeEnd::open(&pipe, access | flags)),
            address,
            flags,
        )
    }

    /// Assigns descriptors to two files, and writes the descriptors to the array at `address`.
    pub(super) fn add_pair(
        &self,
        [first, second]: [Rc<OpenFile>; 2],
        address: u64,
        flags: i32,
    ) -> Result {
        let first = self.add_file(first, 0, flags)? as u32;
        let second = self
            .add_file(second, 0, flags)
            .inspect_err(|_| drop(self.sys_close(first as i32)))?;
        self.decode(address, || format!("[{first}, {second}]"));
        let pair = [first, second as u32];
        // The process cannot close descriptors that it has not learned (`do_pipe2`).
        self.write(address, pair)
            .inspect_err(|_| self.close_where(|fd, _| pair.contains(&(fd as u32))))
    }

    pub(super) async fn open_fifo(&self, fifo: &Location, flags: i32) -> Result<Rc<OpenFile>> {
        let inode = &fifo.inode;
        self.kernel.claim_channel(inode.id, "a named pipe")?;
        let fifos = &self.kernel.fifos;
        let known = fifos.borrow().get(&inode.id).and_then(Weak::upgrade);
        let pipe = known.unwrap_or_else(|| Pipe::new(&self.kernel, PIPE_BYTES));
        if pipe.fifo.set(fifo.clone()).is_ok() {
            pipe.is_write_closed.set(true);
            fifos.borrow_mut().insert(inode.id, Rc::downgrade(&pipe));
        }
        let only_writes = flags & O_ACCMODE == O_WRONLY;
        let blocks = flags & O_NONBLOCK == 0;
        let other = usize::from(!only_writes);
        // Only a reader can open its end early without blocking (`fifo(7)`).
        if only_writes && !blocks && pipe.ends[other].get() == 0 {
            return fail(Errno::ENXIO);
        }
        let file = PipeEnd::open(&pipe, flags);
        let opens = pipe.opens[other].get();
        // The other end may have been opened and closed again while this thread was waiting.
        let attempt = || {
            if blocks && pipe.ends[other].get() == 0 && pipe.opens[other].get() == opens {
                fail(Errno::EAGAIN)
            } else {
                Ok(())
            }
        };
        self.wait(Wait::Io, Deadline::Never, attempt).await?;
        Ok(file)
    }

    /// Writes as much as fits, after skipping `done` bytes.
    pub(super) fn write_pipe(&self, pipe: &Pipe, from: &Buffers, done: u64) -> Result {
        // An empty write succeeds even without a reader (`pipe_write`).
        if from.len() == 0 {
            return Ok(0);
        }
        if pipe.is_read_closed.get() {
            return fail(Errno::EPIPE);
        }
        if pipe.free() < (from.len() - done).min(ATOMIC_BYTES) {
            return fail(Errno::EAGAIN);
        }
        let data = self.gather(from, done, pipe.free())?;
        let count = data.len() as u64;
        assert!(count <= pipe.free(), "a pipe does not exceed its capacity");
        pipe.push(data, Envelope::default());
        Ok(count)
    }
}
