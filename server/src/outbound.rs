//! The writing side of one connection. The event loop (the driver) collects output and writes it
//! once per wake-up.

use crate::wire::{put_client_frame, put_client_length};
use bytes::Bytes;
use gamekeeper_core::base::invariant::{Inconsistency, require};
use gamekeeper_core::base::memory::{Account, Charge, Use};
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;

/// The capacity in bytes to which a larger buffer is shrunk once it is empty.
const STAGED_KEPT_BYTES: usize = 64 << 10;

/// Counts a client toward the connection limits until it is dropped.
pub(crate) type Slot = Arc<dyn Send + Sync>;

/// Unsent bytes and their socket.
pub(crate) struct Outgoing<W> {
    write: W,
    /// Output is kept in chunks, so that it is never moved and its memory is freed as it is sent.
    chunks: VecDeque<Bytes>,
    /// The length at which `staged` becomes a chunk. A longer response becomes one without being copied.
    seal_bytes: usize,
    /// The total length of `chunks`.
    chunk_bytes: usize,
    /// The output after the last chunk.
    staged: Vec<u8>,
    /// The bytes that have been sent of the first chunk, or of `staged` if there is none.
    written: usize,
    is_flushed: bool,
    charge: Charge,
    /// The connection slot, if the other side is a client.
    slot: Option<Slot>,
}

impl<W: AsyncWrite + Unpin> Outgoing<W> {
    /// Writes what the socket accepts. Ready when nothing is left, or the connection has failed.
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = self.poll_write_all(cx);
        self.update_charge();
        done
    }

    /// Appends to the unsent bytes.
    pub(crate) fn append<T>(&mut self, put: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let result = put(&mut self.staged);
        if self.staged.len() >= self.seal_bytes {
            self.seal_staged();
        }
        self.update_charge();
        result
    }

    /// The account of the client, if the other side is one.
    pub(crate) fn account(&self) -> Option<Account> {
        self.charge.account()
    }

    /// True for a client that is served beyond the connection limits.
    pub(crate) fn is_overflow(&self) -> bool {
        self.slot.is_none() && self.account().is_some()
    }

    fn seal_staged(&mut self) {
        let staged = std::mem::take(&mut self.staged).into_boxed_slice();
        self.push_chunk(staged.into());
    }

    fn push_chunk(&mut self, chunk: Bytes) {
        self.chunk_bytes += chunk.len();
        self.chunks.push_back(chunk);
    }

    fn update_charge(&mut self) {
        // A small amount of output is not charged, so that an idle connection holds nothing.
        let bytes = self.chunk_bytes + self.staged.capacity();
        self.charge.set(bytes.saturating_sub(1));
        if self.charge.purpose() == Use::Overdraft && self.backlog() == 0 {
            self.charge.set_purpose(Use::Responses);
        }
    }

    fn poll_write_all(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            let first = self.chunks.front().map_or(&self.staged[..], |chunk| chunk);
            if self.written < first.len() {
                self.is_flushed = false;
                match ready!(Pin::new(&mut self.write).poll_write(cx, &first[self.written..]))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.written += count,
                }
            } else if let Some(sent) = self.chunks.pop_front() {
                self.chunk_bytes -= sent.len();
                self.written = 0;
            } else {
                break;
            }
        }
        ready!(Pin::new(&mut self.write).poll_flush(cx))?;
        self.clear();
        Poll::Ready(Ok(()))
    }

    /// Copies the unsent part of the first chunk, or of `staged`, if that frees more than it copies.
    fn compact(&mut self) {
        match self.chunks.front_mut() {
            Some(first) if 2 * self.written > first.len() => {
                *first = Bytes::copy_from_slice(&first[self.written..]);
                self.chunk_bytes -= self.written;
            }
            None if 2 * (self.staged.len() - self.written) < self.staged.capacity() => {
                self.staged = self.staged[self.written..].to_vec();
            }
            Some(_) | None => return,
        }
        self.written = 0;
        self.update_charge();
    }

    fn clear(&mut self) {
        self.chunks.clear();
        self.chunk_bytes = 0;
        self.staged.clear();
        self.written = 0;
        self.is_flushed = true;
        let pool = self.charge.pool();
        let kept_bytes = if pool.is_under_pressure() {
            pool.small_bytes()
        } else {
            STAGED_KEPT_BYTES
        };
        self.staged.shrink_to(kept_bytes);
    }

    /// Number of unsent bytes. It stays at least 1 until the socket has been flushed.
    pub(crate) fn backlog(&self) -> usize {
        let unsent = self.chunk_bytes + self.staged.len() - self.written;
        unsent.max(usize::from(!self.is_flushed))
    }
}

/// The output of a connection in the driver's tables.
pub(crate) struct WriteBuffer<W> {
    outgoing: Outgoing<W>,
    /// The connection is in one of the driver's lists of pending writes, so it will be written at
    /// the end of this round or when the socket accepts more.
    is_listed: bool,
    /// See [`WriteBuffer::set_gated`].
    is_gated: bool,
    /// Length of the largest frame since the buffer was last empty.
    longest: usize,
}

impl<W: AsyncWrite + Unpin> WriteBuffer<W> {
    pub(crate) fn new(
        write: W,
        charge: Charge,
        chunk_bytes: usize,
        slot: Option<Slot>,
    ) -> WriteBuffer<W> {
        WriteBuffer {
            outgoing: Outgoing {
                write,
                staged: Vec::new(),
                written: 0,
                chunks: VecDeque::new(),
                chunk_bytes: 0,
                seal_bytes: chunk_bytes,
                is_flushed: true,
                charge,
                slot,
            },
            is_listed: false,
            is_gated: false,
            longest: 0,
        }
    }

    /// Frees the unused capacity, down to `kept_bytes`.
    pub(crate) fn shrink(&mut self, kept_bytes: usize) {
        let staged = &mut self.outgoing.staged;
        staged.shrink_to(kept_bytes.max(2 * staged.len()));
        self.outgoing.update_charge();
    }

    pub(crate) fn socket(&mut self) -> &mut W {
        &mut self.outgoing.write
    }

    /// Number of unsent bytes.
    pub(crate) fn backlog(&self) -> usize {
        self.outgoing.backlog()
    }

    /// Frees the output that has been sent, if it takes most of its buffer.
    pub(crate) fn compact(&mut self) {
        self.outgoing.compact();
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

    /// Charges the output to [`Use::Overdraft`] until all of it is sent.
    pub(crate) fn begin_overdraft(&mut self) {
        self.outgoing.staged.shrink_to_fit();
        self.outgoing.update_charge();
        self.outgoing.charge.set_purpose(Use::Overdraft);
    }

    /// Ends an overdraft for which the state machine has produced no output.
    pub(crate) fn end_unused_overdraft(&mut self) {
        self.outgoing.update_charge();
    }

    pub(crate) fn is_overdraft(&self) -> bool {
        self.outgoing.charge.purpose() == Use::Overdraft
    }

    /// Appends a frame. Returns true when the driver must add the connection to its list of pending
    /// writes.
    pub(crate) fn stage(&mut self, put: impl FnOnce(&mut Vec<u8>)) -> bool {
        self.outgoing.append(put);
        !std::mem::replace(&mut self.is_listed, true)
    }

    /// Like [`WriteBuffer::stage`], for the payload of a frame to a client.
    pub(crate) fn stage_client_frame(&mut self, payload: Bytes) -> bool {
        if payload.len() < self.outgoing.seal_bytes {
            return self.stage(|out| put_client_frame(out, &payload));
        }
        put_client_length(&mut self.outgoing.staged, payload.len());
        self.outgoing.seal_staged();
        self.outgoing.push_chunk(payload);
        self.stage(|_| {})
    }

    pub(crate) fn is_gated(&self) -> bool {
        self.is_gated
    }

    /// Stops or resumes writing. Returns true when the driver must add the connection to its list
    /// of pending writes.
    pub(crate) fn set_gated(&mut self, is_gated: bool) -> bool {
        self.is_gated = is_gated;
        !std::mem::replace(&mut self.is_listed, true)
    }

    /// Writes what the socket accepts. When this is pending, the driver must write again once
    /// `cx` is woken.
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = if self.is_gated {
            // `set_gated` lists the connection again.
            Poll::Ready(Ok(()))
        } else {
            self.outgoing.poll_write(cx)
        };
        if done.is_ready() {
            self.is_listed = false;
        }
        done
    }

    pub(crate) fn check_invariants(&self) -> Result<(), Inconsistency> {
        let outgoing = &self.outgoing;
        let bytes =
            outgoing.chunks.iter().map(Bytes::len).sum::<usize>() + outgoing.staged.capacity();
        outgoing
            .charge
            .check("output is charged", bytes.saturating_sub(1))?;
        require(
            "unsent output is listed or gated",
            self.backlog() == 0 || self.is_listed || self.is_gated,
        )
    }

    /// Keeps the socket to send the remaining bytes unless they are gated.
    pub(crate) fn into_outgoing(mut self) -> Outgoing<W> {
        if self.is_gated {
            self.outgoing.clear();
        }
        self.outgoing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::memory::MemoryPool;
    use std::task::Waker;
    use tokio::io::AsyncReadExt;

    const CHUNK_BYTES: usize = 256 << 10;

    #[tokio::test]
    async fn output_keeps_its_order_and_is_charged_until_it_is_sent() {
        let pool = MemoryPool::new(32 << 20);
        let (socket, mut client) = tokio::io::duplex(70_000);
        let mut buffer = WriteBuffer::new(socket, pool.charge(Use::Responses), CHUNK_BYTES, None);
        let mut lengths = [100_000, 900_000, 10, 200_000, 200_000, 300_000, 50_000].into_iter();
        let mut expected = Vec::new();
        let mut received = Vec::with_capacity(2 << 20);
        while lengths.len() > 0 || received.len() < expected.len() {
            if let Some(length) = lengths.next() {
                let payload = Vec::from_iter((0..251).cycle().take(length));
                put_client_frame(&mut expected, &payload);
                buffer.stage_client_frame(payload.into());
            }
            let _written = buffer.poll_write(&mut Context::from_waker(Waker::noop()));
            assert!(pool.usage().total() + pool.small_bytes() >= buffer.backlog());
            client.read_buf(&mut received).await.unwrap();
        }
        assert!(received == expected);
        buffer.shrink(4096);
        assert_eq!(pool.usage().total(), 0);
    }

    #[tokio::test]
    async fn compaction_frees_only_what_has_been_sent() {
        for length in [CHUNK_BYTES / 2, 2 * CHUNK_BYTES] {
            let pool = MemoryPool::new(32 << 20);
            let (socket, mut client) = tokio::io::duplex(30_000);
            let charge = pool.charge(Use::Responses);
            let mut buffer = WriteBuffer::new(socket, charge, CHUNK_BYTES, None);
            let payload = Vec::from_iter((0..251).cycle().take(length));
            let mut expected = Vec::new();
            put_client_frame(&mut expected, &payload);
            buffer.stage_client_frame(payload.into());
            let mut received = Vec::with_capacity(expected.len());
            while received.len() < expected.len() {
                let _written = buffer.poll_write(&mut Context::from_waker(Waker::noop()));
                buffer.compact();
                assert!(pool.usage().total() <= 2 * buffer.backlog());
                assert!(pool.usage().total() + pool.small_bytes() >= buffer.backlog());
                client.read_buf(&mut received).await.unwrap();
            }
            assert!(received == expected);
        }
    }
}
