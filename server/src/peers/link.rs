//! The driver's end of a link to another server.
//!
//! A control message enters the output buffer immediately. Data waits in a queue, and enters one
//! *quantum* at a time, whenever the socket has taken the whole buffer. A longer message is sent in
//! parts. A heartbeat therefore waits behind one quantum and the socket's own buffer, however much data
//! is in flight.

use super::read_ahead::ReadControl;
use super::records::RecordCipher;
use crate::outbound::WriteBuffer;
use crate::wire::{FrameError, FrameKind, PEER_HEADER_BYTES, put_peer_frame};
use bytes::{Bytes, BytesMut};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::memory::Charge;
use gamekeeper_core::server::Lane;
use std::collections::VecDeque;
use std::task::{Context, Poll, ready};
use std::{io, mem};
use tokio::io::AsyncWrite;

pub(crate) struct PeerLink<W> {
    pub(crate) peer: ServerId,
    pub(crate) control: ReadControl,
    /// Never empty while `queue` has a message, so the driver keeps writing.
    pub(crate) buffer: WriteBuffer<W>,
    sequence: u64,
    cipher: Option<RecordCipher>,
    /// The data messages that have not entered the buffer completely.
    queue: VecDeque<Bytes>,
    /// The total length of `queue`, and the charge for it.
    queued_bytes: usize,
    charge: Charge,
    /// How much of the first queued message has entered the buffer.
    offset: usize,
    quantum_bytes: usize,
    /// What is left of the current quantum.
    allowed_bytes: usize,
    /// The control bytes that have overtaken data since the current quantum began.
    overtaking_bytes: usize,
    /// The length of the largest message since the link was last idle.
    longest_bytes: usize,
    /// The parts that have arrived of an incoming message.
    partial: BytesMut,
}

impl<W: AsyncWrite + Unpin> PeerLink<W> {
    pub(crate) fn new(
        peer: ServerId,
        control: ReadControl,
        buffer: WriteBuffer<W>,
        cipher: Option<RecordCipher>,
        charge: Charge,
        quantum_bytes: usize,
    ) -> PeerLink<W> {
        assert!(quantum_bytes > 0, "link_quantum_bytes must be at least 1");
        PeerLink {
            peer,
            control,
            buffer,
            sequence: 0,
            cipher,
            queue: VecDeque::new(),
            queued_bytes: 0,
            charge,
            offset: 0,
            quantum_bytes,
            allowed_bytes: quantum_bytes,
            overtaking_bytes: 0,
            longest_bytes: 0,
            partial: BytesMut::new(),
        }
    }

    /// Number of unsent bytes.
    pub(crate) fn backlog(&self) -> usize {
        self.buffer.backlog() + self.queued_bytes - self.offset
    }

    /// True if no further message may be sent. The largest one does not count toward the limit.
    pub(crate) fn is_over(&self, backlog_bytes_max: usize) -> bool {
        self.backlog().saturating_sub(self.longest_bytes) > backlog_bytes_max
    }

    /// Accepts a message. Returns true when the driver must add the link to its list of pending writes.
    pub(crate) fn send(&mut self, lane: Lane, message: Bytes) -> bool {
        self.longest_bytes = self.longest_bytes.max(message.len());
        if lane == Lane::Data {
            self.queued_bytes += message.len();
            self.queue.push_back(message);
            return self.stage_data();
        }
        let must_list = self.stage(FrameKind::Whole, &message);
        if !self.queue.is_empty() {
            // Clients can cause any amount of control messages, which must not stop all commits.
            self.overtaking_bytes += PEER_HEADER_BYTES + message.len();
            if self.overtaking_bytes >= self.quantum_bytes {
                self.begin_quantum();
            }
        }
        must_list
    }

    /// Writes what the socket accepts; see [`WriteBuffer::poll_write`].
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.buffer.poll_write(cx))?;
            self.begin_quantum();
            if self.buffer.backlog() == 0 {
                self.longest_bytes = 0;
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Returns the buffer with all unsent messages, so that a close can flush them.
    pub(crate) fn into_buffer(mut self) -> WriteBuffer<W> {
        self.allowed_bytes = usize::MAX;
        self.stage_data();
        self.buffer
    }

    fn begin_quantum(&mut self) {
        self.allowed_bytes = self.quantum_bytes;
        self.overtaking_bytes = 0;
        self.stage_data();
    }

    /// Moves data to the buffer until the quantum is used up. Returns the same as [`PeerLink::send`].
    fn stage_data(&mut self) -> bool {
        let mut must_list = false;
        while self.allowed_bytes > 0
            && let Some(message) = self.queue.pop_front()
        {
            let rest = &message[self.offset..];
            let length = rest.len().min(self.allowed_bytes);
            let kind = if length < rest.len() {
                FrameKind::Part
            } else if self.offset > 0 {
                FrameKind::LastPart
            } else {
                FrameKind::Whole
            };
            must_list |= self.stage(kind, &rest[..length]);
            self.allowed_bytes = self
                .allowed_bytes
                .saturating_sub(PEER_HEADER_BYTES + length);
            if kind == FrameKind::Part {
                self.offset += length;
                self.queue.push_front(message);
            } else {
                self.offset = 0;
                self.queued_bytes -= message.len();
            }
        }
        self.charge.set(self.queued_bytes);
        must_list
    }

    fn stage(&mut self, kind: FrameKind, payload: &[u8]) -> bool {
        self.buffer.stage(|out| {
            let from = out.len();
            put_peer_frame(out, self.sequence, kind, payload);
            self.sequence += 1;
            if let Some(cipher) = &mut self.cipher {
                cipher.encrypt(out, from);
            }
        })
    }

    /// Takes an incoming frame, and returns the message that it completes, if any.
    ///
    /// # Errors
    /// The parts of a message exceed `bytes_max`.
    pub(crate) fn receive(
        &mut self,
        kind: FrameKind,
        payload: Bytes,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, FrameError> {
        if kind == FrameKind::Whole {
            return Ok(Some(payload));
        }
        let length = self.partial.len() + payload.len();
        if length > bytes_max {
            let length = length as i64;
            return Err(FrameError::Length { length });
        }
        self.partial.extend_from_slice(&payload);
        Ok((kind == FrameKind::LastPart).then(|| mem::take(&mut self.partial).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::read_ahead::permit;
    use crate::wire::{PeerFraming, take_peer_frame};
    use gamekeeper_core::base::memory::{MemoryPool, Use};
    use std::task::Waker;

    fn link(pool: &MemoryPool, quantum_bytes: usize) -> PeerLink<Vec<u8>> {
        let charge = || pool.charge(Use::Replication);
        let buffer = WriteBuffer::new(Vec::new(), charge(), 256 << 10, None);
        PeerLink::new(
            ServerId(2),
            permit(1).0,
            buffer,
            None,
            charge(),
            quantum_bytes,
        )
    }

    fn pool() -> MemoryPool {
        MemoryPool::new(32 << 20)
    }

    /// The messages that a peer finds in a stream.
    fn messages(stream: &[u8]) -> Vec<Bytes> {
        let mut framing = PeerFraming {
            bytes_max: usize::MAX,
            sequence: 0,
        };
        assert_eq!(framing.find_frames(stream).whole, stream.len());
        let mut batch = Bytes::copy_from_slice(stream);
        let mut peer = link(&pool(), 1);
        std::iter::from_fn(|| take_peer_frame(&mut batch))
            .filter_map(|(kind, payload)| peer.receive(kind, payload, usize::MAX).unwrap())
            .collect()
    }

    fn flush(link: &mut PeerLink<Vec<u8>>) -> Vec<Bytes> {
        let written = link.poll_write(&mut Context::from_waker(Waker::noop()));
        assert!(written.is_ready());
        messages(link.buffer.socket())
    }

    #[test]
    fn control_overtakes_only_the_data_beyond_a_quantum() {
        let long = "0123456789".repeat(10);
        let long = long.as_str();
        for quantum_bytes in 1..150 {
            let mut link = link(&pool(), quantum_bytes);
            assert!(link.send(Lane::Data, long.to_owned().into()));
            assert!(!link.send(Lane::Control, "ping".into()));
            link.send(Lane::Data, "short".into());
            let expected = if quantum_bytes < long.len() {
                ["ping", long, "short"]
            } else {
                [long, "ping", "short"]
            };
            assert_eq!(flush(&mut link), expected, "{quantum_bytes}");
        }
    }

    #[test]
    fn a_flood_of_control_messages_leaves_half_of_the_link_to_data() {
        let mut link = link(&pool(), 100);
        link.send(Lane::Data, vec![0; 1_000].into());
        for _ in 0..100 {
            link.send(Lane::Control, vec![0; 50 - PEER_HEADER_BYTES].into());
        }
        let position = flush(&mut link)
            .iter()
            .position(|frame| frame.len() == 1_000);
        assert_eq!(position, Some(900 / 50));
    }

    #[test]
    fn queued_data_is_charged_and_limited() {
        let pool = pool();
        let mut link = link(&pool, 100);
        link.send(Lane::Data, vec![0; 1 << 20].into());
        assert!(!link.is_over(1_000));
        link.send(Lane::Data, vec![0; 1_000].into());
        assert!(link.is_over(1_000));
        assert!(pool.usage().total() >= 1 << 20);
        flush(&mut link);
        assert_eq!(pool.usage().total(), 0);
    }

    #[test]
    fn a_close_flushes_queued_data() {
        let mut link = link(&pool(), 2);
        link.send(Lane::Data, "first".into());
        link.send(Lane::Data, "second".into());
        let mut buffer = link.into_buffer();
        let _written = buffer.poll_write(&mut Context::from_waker(Waker::noop()));
        assert_eq!(messages(buffer.socket()), ["first", "second"]);
    }
}
