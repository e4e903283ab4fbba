//! The event loop's state for a client connection: its socket and its queued requests.

use super::policy::{
    self, Holder, InputPace, Need, OutputPace, READ_BYTES_MIN, SpillLimit, Thresholds,
};
use super::read_control::ReadControl;
use super::reader::Frames;
use super::spill;
use crate::outbound::WriteBuffer;
use crate::wire::ReadEnd;
use crate::wire::{is_authentication, is_ping, peek_client_frame, remove_pings, take_client_frame};
use bytes::Bytes;
use gamekeeper_core::base::memory::{Account, Charge, Use};
use gamekeeper_core::base::{ConnId, Mono};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::AsyncWrite;

/// The memory of a [`Batch`] in addition to its frames, in bytes.
const BATCH_BYTES: usize = 128;

/// Complete frames, with their headers, as they were read.
struct Batch {
    frames: Bytes,
    /// The original length of `frames`.
    bytes: usize,
    received: Mono,
    reservation: Option<Charge>,
}

impl Batch {
    /// The memory that no reservation covers, in bytes.
    fn unreserved_bytes(&self) -> usize {
        if self.reservation.is_some() {
            0
        } else {
            self.bytes + BATCH_BYTES
        }
    }
}

pub(crate) struct Client<W> {
    pub(crate) control: ReadControl,
    pub(crate) buffer: WriteBuffer<W>,
    pub(crate) addr: SocketAddr,
    pub(crate) account: Account,
    pub(crate) input_pace: InputPace,
    pub(crate) output_pace: OutputPace,
    /// True once the client has sent a complete frame. After that, its bytes cannot be a
    /// four-letter command.
    pub(crate) sent_frame: bool,
    /// The state machine has paused this connection and accepts no requests from it.
    pub(crate) paused: bool,
    /// The pause has lasted until a periodic check. Most pauses are shorter, and need no spill.
    pub(crate) is_stalled: bool,
    pub(super) spill_limit: Option<SpillLimit>,
    /// Bytes have arrived since the state machine last learned that the client is active.
    pub(crate) has_arrival: bool,
    /// The client is in one of the driver's queues, because its next response is deferred.
    pub(crate) needs_capacity: bool,
    /// The least capacity that the deferred response needs, in bytes.
    pub(crate) needed_bytes: usize,
    limits: Arc<Thresholds>,
    /// Bytes that the client has read since its progress was last reported.
    read: usize,
    /// Queued requests, in order. The queue is bounded by the reader's read-ahead limit.
    waiting: VecDeque<Batch>,
    /// The sum of [`Batch::unreserved_bytes`], and its charge.
    waiting_bytes: usize,
    waiting_charge: Charge,
    /// The number of batches at the front of `waiting` whose pings have been removed.
    scanned: usize,
    /// The last scanned batch has a request that pings must not overtake.
    has_barrier: bool,
    /// The removed pings that the state machine has not received yet.
    pings: usize,
    /// The number of frames handled, counted from the connect request or the last authentication
    /// attempt. A second frame shows that the state machine has accepted the first.
    frames: u64,
    /// The last write has left bytes that the kernel did not accept.
    pub(crate) is_refused: bool,
    /// The value of [`Client::is_full`] that the state machine knows.
    pub(crate) was_full: bool,
    /// The client is in the driver's queue of ready clients.
    pub(crate) is_scheduled: bool,
    /// Why reading has ended. Handled after the queued requests.
    pub(crate) end: Option<ReadEnd>,
}

impl<W: AsyncWrite + Unpin> Client<W> {
    pub(crate) fn new(
        control: ReadControl,
        buffer: WriteBuffer<W>,
        addr: SocketAddr,
        account: Account,
        limits: Arc<Thresholds>,
    ) -> Client<W> {
        Client {
            control,
            buffer,
            addr,
            sent_frame: false,
            paused: false,
            is_stalled: false,
            spill_limit: None,
            has_arrival: false,
            needs_capacity: false,
            needed_bytes: 0,
            waiting_bytes: 0,
            waiting_charge: account.charge(Use::ReadAhead),
            account,
            input_pace: InputPace::default(),
            output_pace: OutputPace::default(),
            limits,
            read: 0,
            waiting: VecDeque::new(),
            scanned: 0,
            has_barrier: false,
            pings: 0,
            frames: 0,
            is_refused: false,
            was_full: false,
            is_scheduled: false,
            end: None,
        }
    }

    pub(crate) fn received(&mut self, frames: Frames, received: Mono) {
        let batch = Batch {
            bytes: frames.bytes.len(),
            frames: frames.bytes,
            received,
            reservation: frames.reservation,
        };
        self.waiting_bytes += batch.unreserved_bytes();
        self.waiting_charge.set(self.waiting_bytes);
        self.waiting.push_back(batch);
        self.input_pace = InputPace::default();
    }

    /// Removes a batch whose frames have all been handled.
    fn remove_batch(&mut self, at: usize) {
        let batch = self.waiting.remove(at).expect("the batch exists");
        self.control.handled(batch.bytes);
        self.waiting_bytes -= batch.unreserved_bytes();
        self.waiting_charge.set(self.waiting_bytes);
    }

    /// Lets the reader spill while the requests cannot be handled, so that pings still arrive.
    pub(crate) fn update_spill(&mut self) {
        let limit = if self.is_refused {
            Some(SpillLimit::Pool)
        } else if self.buffer.is_gated() {
            // Gated output is not offered to the socket, which may still be full.
            self.spill_limit.or(Some(SpillLimit::Short))
        } else {
            self.is_stalled.then_some(SpillLimit::Short)
        };
        if limit.is_some() || self.spill_limit.is_some() {
            let has_room = limit.is_some_and(|it| spill::has_room(it, &self.account, &self.limits));
            self.control.set_spill_limit(limit, has_room);
        }
        self.spill_limit = limit;
    }

    pub(super) fn holder(&self, conn: ConnId) -> Holder {
        let held = self.account.usage();
        Holder {
            conn,
            held_bytes: held.total(),
            input_bytes: held[Use::ReadAhead] + held[Use::Requests],
            spilled_bytes: held[Use::Spills],
            address_bytes: self.account.address_usage().total(),
            is_refused: self.is_refused,
            is_spill_full: self.spill_limit == Some(SpillLimit::Pool) && self.control.is_stopped(),
            is_late_sender: self.input_pace.is_late(),
            is_late_reader: self.output_pace.is_late(),
        }
    }

    /// True if nothing but memory keeps the client waiting.
    pub(super) fn is_due(&self, need: Need) -> bool {
        self.buffer.backlog() == 0
            && match need {
                Need::Frame(_) => !self.paused && !self.needs_capacity && !self.has_input(),
                Need::Response(_) => true,
            }
    }

    /// True if requests wait for the state machine.
    pub(crate) fn has_input(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// True once reading has ended and every request has been handled.
    pub(crate) fn has_ended(&self) -> bool {
        self.end.is_some() && self.waiting.is_empty() && !self.needs_capacity
    }

    /// Whether there may be a request or a ping to handle. Unsent responses apply backpressure.
    pub(crate) fn is_ready(&self) -> bool {
        let has_input = if self.paused {
            self.frames > 1 && !self.has_barrier && self.scanned < self.waiting.len()
        } else {
            !self.waiting.is_empty()
        };
        (has_input || self.pings > 0)
            && self.buffer.backlog() <= self.limits.unread_bytes_max
            && (self.has_memory() || self.is_ping_next())
    }

    fn peek_frame(&self) -> Option<&[u8]> {
        peek_client_frame(&self.waiting.front()?.frames)
    }

    fn is_ping_next(&self) -> bool {
        self.paused || self.pings > 0 || self.peek_frame().is_some_and(is_ping)
    }

    /// Whether notifications must stay in the state machine's event log, which all clients share.
    pub(crate) fn is_full(&self) -> bool {
        self.buffer.backlog() > self.account.limit_output(self.limits.full_bytes)
            && (self.is_refused || self.buffer.is_gated() || !self.has_capacity())
    }

    /// Takes a ping out of the requests that wait while the connection is paused. Returns false if
    /// there is none.
    pub(crate) fn take_ping(&mut self) -> bool {
        while self.paused && self.pings == 0 && self.is_ready() {
            let batch = &mut self.waiting[self.scanned];
            self.pings = remove_pings(&mut batch.frames, &mut self.has_barrier);
            if batch.frames.is_empty() {
                self.remove_batch(self.scanned);
            } else {
                self.scanned += 1;
            }
        }
        let has_ping = self.pings > 0 && self.is_ready();
        self.pings -= usize::from(has_ping);
        has_ping
    }

    /// Whether the client may get more output before it has read what it has.
    fn has_capacity(&self) -> bool {
        self.buffer.backlog() <= self.limits.unread_bytes_max && self.has_memory()
    }

    fn has_memory(&self) -> bool {
        self.buffer.backlog() < self.limits.small_bytes
            || !self.buffer.is_overdraft() && self.account.has_ample_room(Use::Responses)
    }

    /// The capacity for a deferred response that needs `bytes`, or `None` if it must wait.
    pub(crate) fn response_capacity(&self, bytes: usize) -> Option<usize> {
        self.has_capacity()
            .then(|| self.account.room(Use::Responses))
            .filter(|room| *room >= bytes)
    }

    /// Whether another frame of this length fits within the backlog limit.
    pub(crate) fn admits_frame(&mut self, frame_bytes: usize) -> bool {
        let is_overdrawn = self.account.pool().is_overdrawn() && !self.buffer.is_overdraft();
        let overdrawn_room = is_overdrawn.then(|| self.account.room(Use::Responses));
        policy::backlog_limit(frame_bytes, self.has_memory(), overdrawn_room, &self.limits)
            .is_some_and(|limit| self.buffer.admits_frame(frame_bytes, limit))
    }

    /// Records that the client has read `bytes`. Returns true if the state machine must be
    /// notified. That is the case each time the client has read [`READ_BYTES_MIN`] bytes while its
    /// requests are blocked, because reading may then be the only sign that the client is alive.
    pub(crate) fn record_progress(&mut self, bytes: usize) -> bool {
        self.output_pace.record_read(bytes);
        if self.waiting.is_empty() && self.pings == 0 || self.is_ready() {
            return false;
        }
        self.read += bytes;
        let reported = self.read >= READ_BYTES_MIN;
        if reported {
            self.read = 0;
        }
        reported
    }

    /// Returns the next request and its arrival time, if the connection is ready.
    pub(crate) fn next_frame(&mut self) -> Option<(Bytes, Mono)> {
        if self.paused || !self.is_ready() {
            return None;
        }
        let batch = self.waiting.front_mut()?;
        let frame = take_client_frame(&mut batch.frames)?;
        self.frames = if is_authentication(&frame) {
            1
        } else {
            self.frames + 1
        };
        // The frame renews the session, which saves a step.
        self.has_arrival = false;
        let received = batch.received;
        if batch.frames.is_empty() {
            self.scanned = self.scanned.saturating_sub(1);
            self.has_barrier &= self.scanned > 0;
            self.remove_batch(0);
        }
        Some((frame, received))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::read_control::permit;
    use gamekeeper_core::base::ConnId;
    use gamekeeper_core::base::memory::MemoryPool;

    #[test]
    fn an_overdrawn_pool_admits_the_response_that_it_has_granted() {
        let pool = MemoryPool::new(96 << 20);
        let mut others = pool.charge(Use::Replication);
        others.set(2 * pool.size());
        let addr = SocketAddr::from(([10, 0, 0, 1], 1));
        let account = pool.account(ConnId(1), addr.ip());
        let buffer = WriteBuffer::new(
            tokio::io::sink(),
            account.charge(Use::Responses),
            256 << 10,
            None,
        );
        let mut client = Client::new(
            permit(1).0,
            buffer,
            addr,
            account,
            Thresholds::of(&pool).into(),
        );
        let capacity = client
            .response_capacity(900_000)
            .expect("the address holds nothing");
        assert!(client.admits_frame(capacity));
        assert!(!client.admits_frame(2 * capacity));
    }
}
