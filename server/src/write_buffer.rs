//! The writing side of one connection. The event loop (the driver) collects output and writes it
//! once per wake-up.

use crate::client_slots::ClientSlot;
use crate::read_control::ReadControl;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;

/// The capacity in bytes to which a larger buffer is shrunk once it is empty.
const STAGED_KEPT_BYTES: usize = 64 * 1024;

/// Unsent bytes and their socket.
pub(crate) struct Outgoing<W> {
    write: W,
    staged: Vec<u8>,
    written: usize,
    /// The connection slot, if the other side is a client.
    slot: Option<Arc<ClientSlot>>,
}

impl<W: AsyncWrite + Unpin> Outgoing<W> {
    /// Writes what the socket accepts. Ready when nothing is left, or the connection has failed.
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = self.poll_write_all(cx);
        self.update_slot();
        done
    }

    /// Appends to the unsent bytes.
    pub(crate) fn append<T>(&mut self, put: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        put(&mut self.staged)
    }

    fn update_slot(&self) {
        if let Some(slot) = &self.slot {
            slot.set_unread(self.staged.len());
        }
    }

    fn poll_write_all(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.staged.len() {
            let rest = &self.staged[self.written..];
            match Pin::new(&mut self.write).poll_write(cx, rest)? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(count) => self.written += count,
                Poll::Pending => {
                    self.compact();
                    return Poll::Pending;
                }
            }
        }
        ready!(Pin::new(&mut self.write).poll_flush(cx))?;
        self.staged.clear();
        self.written = 0;
        self.staged.shrink_to(STAGED_KEPT_BYTES);
        Poll::Ready(Ok(()))
    }

    /// Number of unsent bytes. It stays at least 1 until the socket has been flushed.
    pub(crate) fn backlog(&self) -> usize {
        let unsent = self.staged.len() - self.written;
        unsent.max(usize::from(!self.staged.is_empty()))
    }

    /// Removes the sent bytes once they are more than half of the buffer.
    fn compact(&mut self) {
        if self.written > self.staged.len() / 2 {
            self.staged.drain(..self.written);
            self.written = 0;
        }
    }
}

/// Stops counting this buffer toward the memory limit for unread responses. This cannot wait until
/// the connection slot is dropped, because the reader task may still hold the slot.
impl<W> Drop for Outgoing<W> {
    fn drop(&mut self) {
        if let Some(slot) = &self.slot {
            slot.set_unread(0);
        }
    }
}

/// A connection in the driver's tables. Dropping it closes both directions.
pub(crate) struct WriteBuffer<W> {
    control: ReadControl,
    outgoing: Outgoing<W>,
    /// The connection is in one of the driver's lists of pending writes, so it will be written at
    /// the end of this round or when the socket accepts more.
    is_listed: bool,
    /// See [`WriteBuffer::set_held`].
    is_held: bool,
    /// Length of the largest frame since the buffer was last empty.
    longest: usize,
}

impl<W: AsyncWrite + Unpin> WriteBuffer<W> {
    pub(crate) fn new(
        control: ReadControl,
        write: W,
        slot: Option<Arc<ClientSlot>>,
    ) -> WriteBuffer<W> {
        WriteBuffer {
            control,
            outgoing: Outgoing {
                write,
                staged: Vec::new(),
                written: 0,
                slot,
            },
            is_listed: false,
            is_held: false,
            longest: 0,
        }
    }

    /// Records that the driver has handled a received batch of this length.
    pub(crate) fn handled(&self, bytes: usize) {
        self.control.handled(bytes);
    }

    /// See [`ReadControl::set_may_spill`].
    pub(crate) fn set_may_spill(&self, may_spill: bool) {
        self.control.set_may_spill(may_spill);
    }

    /// Frees the unused capacity of the buffers of both directions, down to `kept_bytes` each.
    pub(crate) fn shrink(&mut self, kept_bytes: usize) {
        let staged = &mut self.outgoing.staged;
        staged.shrink_to(kept_bytes.max(2 * staged.len()));
        self.control.shrink(kept_bytes);
    }

    pub(crate) fn socket(&self) -> &W {
        &self.outgoing.write
    }

    /// Number of unsent bytes.
    pub(crate) fn backlog(&self) -> usize {
        self.outgoing.backlog()
    }

    /// Whether another frame of this length may be buffered. The largest buffered frame does not
    /// count toward `backlog_bytes_max`, so a single large response never exceeds the limit.
    pub(crate) fn admits_frame(&mut self, frame_bytes: usize, backlog_bytes_max: usize) -> bool {
        let backlog = self.backlog();
        if backlog == 0 {
            self.longest = 0;
        }
        let fits = backlog <= self.longest + backlog_bytes_max;
        self.longest = self.longest.max(frame_bytes);
        fits
    }

    /// Whether there is memory for a large response.
    pub(crate) fn has_capacity(&self) -> bool {
        self.outgoing
            .slot
            .as_ref()
            .is_none_or(|slot| slot.has_capacity())
    }

    /// Appends a frame. Returns true when the driver must add the connection to its list of pending
    /// writes.
    pub(crate) fn stage(&mut self, put: impl FnOnce(&mut Vec<u8>)) -> bool {
        put(&mut self.outgoing.staged);
        if self.outgoing.staged.len() > STAGED_KEPT_BYTES {
            self.outgoing.update_slot();
        }
        !std::mem::replace(&mut self.is_listed, true)
    }

    pub(crate) fn is_held(&self) -> bool {
        self.is_held
    }

    /// Stops or resumes writing. Returns true when the driver must add the connection to its list
    /// of pending writes.
    pub(crate) fn set_held(&mut self, is_held: bool) -> bool {
        self.is_held = is_held;
        !std::mem::replace(&mut self.is_listed, true)
    }

    /// Writes what the socket accepts. When this is pending, the driver must write again at the
    /// next wake-up.
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = if self.is_held {
            // The held bytes count as unread, and `set_held` lists the connection again.
            self.outgoing.update_slot();
            Poll::Ready(Ok(()))
        } else {
            self.outgoing.poll_write(cx)
        };
        if done.is_ready() {
            self.is_listed = false;
        }
        done
    }

    /// Stops reading, and keeps the socket to send the remaining bytes unless they are held.
    pub(crate) fn into_outgoing(mut self) -> Outgoing<W> {
        if self.is_held {
            self.outgoing.staged.clear();
            self.outgoing.written = 0;
        }
        self.outgoing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_control::permit;
    use std::task::Waker;

    #[test]
    fn shrinking_frees_the_memory_of_sent_bytes_and_keeps_the_rest() {
        for unsent in [0, 1000] {
            let (socket, _client) = tokio::io::duplex(1_000_000 - unsent);
            let mut buffer = WriteBuffer::new(permit(1).0, socket, None);
            buffer.stage(|out| out.resize(1_000_000, 0));
            let _written = buffer.poll_write(&mut Context::from_waker(Waker::noop()));
            buffer.shrink(4096);
            assert_eq!(buffer.backlog(), unsent);
            assert!(buffer.outgoing.staged.capacity() <= 4096);
        }
    }
}
