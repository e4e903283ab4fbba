//! One client connection: its input, its output, and what the state machine has requested for it.
//!
//! The methods that change a client only record facts. [`Client::next_change`] derives what follows.

use super::inbound::{Arrival, Inbound, Intake, Mode, lock};
use super::policy::{
    self, FrameSize, Holder, Need, OutputPace, READ_BYTES_MIN, SpillLimit, Thresholds,
};
use crate::outbound::{Slot, WriteBuffer};
use gamekeeper_core::base::invariant::{Inconsistency, require, require_eq};
use gamekeeper_core::base::memory::{Account, MemoryPool, Use};
use gamekeeper_core::base::{ConnId, Mono};
use gamekeeper_core::server::Input;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll};
use tokio::io::AsyncWrite;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// Reports to the reader task that the socket has accepted all output, and until when the kernel may
/// send it. If this is dropped instead, the task resets the connection immediately.
pub(crate) type FlushSender = oneshot::Sender<Mono>;
pub(crate) type FlushReceiver = oneshot::Receiver<Mono>;

/// Whether the state machine accepts the client's requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pause {
    None,
    Brief,
    /// The pause has lasted until a periodic check. Most pauses are shorter, and need no spill.
    Stalled,
}

/// The outcome of the last attempt to write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastWrite {
    Accepted,
    /// The kernel has not accepted all bytes.
    Refused,
    /// Gated output is not offered to the socket, which may still be full.
    GatedAfterRefusal,
}

/// The client's place in the fair queue of requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Turn {
    Idle,
    /// Its pause has begun or ended. It queues behind the newly arrived requests of other clients.
    Yielding,
    Queued,
    Running,
    /// The reports that have waited for the turn are due before the client queues again.
    Finishing,
}

/// Something that the state of a client requires, and that has not been done yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Change {
    /// Report that the socket has become full, or has drained.
    ReportFull(bool),
    ReportCertificate,
    ReportReading,
    ReportArrival,
    LimitSpill(Option<SpillLimit>),
    ResumeSpill,
    WakeReader,
    AwaitMemory(FrameSize),
    Schedule,
    FinishTurn,
    Close,
}

pub(crate) struct Client<W> {
    pub(crate) conn: ConnId,
    pub(crate) addr: SocketAddr,
    pub(super) account: Account,
    limits: Arc<Thresholds>,
    /// Counts a command without a connection slot until the driver has responded to it.
    pub(super) overflow_permit: Option<OwnedSemaphorePermit>,
    inbound: Arc<Mutex<Inbound>>,
    pub(crate) buffer: WriteBuffer<W>,
    /// `None` for a command without a connection slot, which has no reader task.
    pub(crate) flushed: Option<FlushSender>,
    last_write: LastWrite,
    pub(super) output_pace: OutputPace,
    /// What the client has read while its requests were blocked, since that was last reported.
    pub(super) read_bytes: usize,

    // What the state machine has requested. The gate is in `buffer`.
    pub(super) pause: Pause,
    /// The least capacity that the deferred response needs, if there is one.
    pub(super) deferred_bytes: Option<usize>,

    // What has been settled.
    pub(super) turn: Turn,
    /// The next frame is in the queue for memory.
    pub(super) is_frame_queued: bool,
    /// The value of [`Client::is_full`] that the state machine knows.
    pub(super) is_reported_full: bool,
    /// The first frame is complete, and the client's certificate has been reported if it has one.
    pub(crate) has_sent_frame: bool,
}

impl<W: AsyncWrite + Unpin> Client<W> {
    pub(super) fn new(
        conn: ConnId,
        addr: SocketAddr,
        write: W,
        slot: Option<Slot>,
        pool: &MemoryPool,
        limits: Arc<Thresholds>,
    ) -> Client<W> {
        let account = pool.account(conn, addr.ip());
        let charge = account.charge(Use::Responses);
        Client {
            conn,
            addr,
            inbound: Arc::new(Mutex::new(Inbound::new(account.clone(), limits.clone()))),
            buffer: WriteBuffer::new(write, charge, limits.output_chunk_bytes, slot),
            account,
            limits,
            overflow_permit: None,
            flushed: None,
            last_write: LastWrite::Accepted,
            output_pace: OutputPace::default(),
            read_bytes: 0,
            pause: Pause::None,
            deferred_bytes: None,
            turn: Turn::Idle,
            is_frame_queued: false,
            is_reported_full: false,
            has_sent_frame: false,
        }
    }

    /// To change the input, get the client from `Clients::change`, so that it is settled afterwards.
    pub(super) fn inbound(&self) -> MutexGuard<'_, Inbound> {
        lock(&self.inbound)
    }

    /// The reader's reference to the input.
    pub(crate) fn share_inbound(&self) -> Weak<Mutex<Inbound>> {
        Arc::downgrade(&self.inbound)
    }

    /// The reader's end of [`Client::flushed`].
    pub(crate) fn watch_flush(&mut self) -> FlushReceiver {
        let (sender, receiver) = oneshot::channel();
        self.flushed = Some(sender);
        receiver
    }

    /// The first thing that remains to be done for this client, or `None` if it is settled.
    pub(super) fn next_change(&self) -> Option<Change> {
        let is_full = self.is_full();
        if is_full && !self.is_reported_full {
            return Some(Change::ReportFull(true));
        }
        // The rest can wait for the end of the turn, which saves a lock per request.
        if self.turn == Turn::Running {
            return None;
        }
        let inbound = self.inbound();
        self.next_input_change(&inbound)
            .or_else(|| self.next_turn_change(&inbound, is_full))
    }

    /// The changes that do not depend on the client's turn.
    fn next_input_change(&self, inbound: &Inbound) -> Option<Change> {
        let awaited = inbound.buffer().awaited();
        if inbound.buffer().has_seen_frame() && !self.has_sent_frame {
            Some(Change::ReportCertificate)
        } else if inbound.arrival() == Some(Arrival::WithoutFrames) {
            Some(Change::ReportArrival)
        } else if self.read_bytes >= READ_BYTES_MIN {
            Some(Change::ReportReading)
        } else if let Some(size) = awaited
            && !self.is_frame_queued
        {
            Some(Change::AwaitMemory(size))
        } else if inbound.spill().limit() != self.spill_limit() {
            Some(Change::LimitSpill(self.spill_limit()))
        } else if inbound.spill().can_resume() {
            Some(Change::ResumeSpill)
        } else {
            inbound.must_wake_reader().then_some(Change::WakeReader)
        }
    }

    /// A client that is ready gets its turn before these reports. Once the turn has ended, they come before
    /// its next one, so that a busy client cannot postpone them forever.
    fn next_turn_change(&self, inbound: &Inbound, is_full: bool) -> Option<Change> {
        let has_ended = inbound.mode() == Mode::Ended
            && inbound.frames().is_empty()
            && self.deferred_bytes.is_none();
        match self.turn {
            Turn::Yielding | Turn::Queued | Turn::Running => None,
            // A four-letter command waits in the fair queue like a request.
            Turn::Idle if inbound.frames().is_ready(self.intake()) || inbound.may_be_command() => {
                Some(Change::Schedule)
            }
            // Before the turn, notifications would refill the socket and block the requests again.
            _ if self.is_reported_full && !is_full => Some(Change::ReportFull(false)),
            _ if inbound.arrival().is_some() => Some(Change::ReportArrival),
            _ if has_ended => Some(Change::Close),
            Turn::Finishing => Some(Change::FinishTurn),
            Turn::Idle => None,
        }
    }

    /// Decides which frames are handled. The others wait, and soon stop the reader.
    fn intake(&self) -> Intake {
        if self.buffer.backlog() > self.limits.unread_bytes_max {
            Intake::Nothing
        } else if self.pause != Pause::None {
            Intake::OvertakingPings
        } else if !self.has_memory() {
            Intake::LeadingPings
        } else {
            Intake::Everything
        }
    }

    /// Lets the reader spill while the requests cannot be handled, so that pings still arrive.
    pub(super) fn spill_limit(&self) -> Option<SpillLimit> {
        if self.last_write != LastWrite::Accepted {
            Some(SpillLimit::Pool)
        } else if self.buffer.is_gated() || self.pause == Pause::Stalled {
            Some(SpillLimit::Short)
        } else {
            None
        }
    }

    /// Whether notifications must stay in the state machine's event log, which all clients share.
    fn is_full(&self) -> bool {
        let backlog = self.buffer.backlog();
        backlog > 0
            && (self.last_write != LastWrite::Accepted
                || self.buffer.is_gated()
                || !self.has_capacity())
            && backlog > self.account.limit_output(self.limits.full_bytes)
    }

    pub(super) fn is_refused(&self) -> bool {
        self.last_write == LastWrite::Refused
    }

    /// Whether the client may get more output before it has read what it has.
    fn has_capacity(&self) -> bool {
        self.buffer.backlog() <= self.limits.unread_bytes_max && self.has_memory()
    }

    /// Whether the pool lets the client's unread output grow.
    fn has_memory(&self) -> bool {
        self.buffer.backlog() < self.limits.small_bytes
            || !self.buffer.is_overdraft() && self.account.has_ample_room(Use::Responses)
    }

    /// The capacity for a deferred response that needs `bytes`, or `None` if it must wait.
    pub(super) fn response_capacity(&self, bytes: usize) -> Option<usize> {
        self.has_capacity()
            .then(|| self.account.room(Use::Responses))
            .filter(|room| *room >= bytes)
    }

    /// True if nothing but memory keeps the client waiting.
    pub(super) fn is_due(&self, need: Need) -> bool {
        self.buffer.backlog() == 0
            && match need {
                Need::Frame(_) => {
                    self.pause == Pause::None
                        && self.deferred_bytes.is_none()
                        && self.inbound().frames().is_empty()
                }
                Need::Response(_) => true,
            }
    }

    pub(super) fn holder(&self) -> Holder {
        let held = self.account.usage();
        let inbound = self.inbound();
        Holder {
            conn: self.conn,
            held_bytes: held.total(),
            input_bytes: held[Use::ReadAhead] + held[Use::Requests],
            spilled_bytes: held[Use::Spills],
            address_bytes: self.account.address_usage().total(),
            is_refused: self.is_refused(),
            is_spill_full: inbound.spill().limit() == Some(SpillLimit::Pool)
                && inbound.mode() == Mode::Stop,
            is_late_sender: inbound.is_late(),
            is_late_reader: self.output_pace.is_late(),
        }
    }

    /// Removes the next request or ping that may be handled.
    pub(super) fn next_input(&mut self) -> Option<Input> {
        self.inbound().next_input(self.conn, self.intake())
    }

    /// Whether another frame of this length fits within [`policy::backlog_limit`].
    pub(crate) fn admits_frame(&mut self, frame_bytes: usize) -> bool {
        let is_overdrawn = self.account.pool().is_overdrawn() && !self.buffer.is_overdraft();
        let overdrawn_room = is_overdrawn.then(|| self.account.room(Use::Responses));
        policy::backlog_limit(frame_bytes, self.has_memory(), overdrawn_room, &self.limits)
            .is_some_and(|limit| self.buffer.admits_frame(frame_bytes, limit))
    }

    /// Writes what the socket accepts; see [`WriteBuffer::poll_write`].
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let before = self.buffer.backlog();
        let written = self.buffer.poll_write(cx);
        if written.is_pending() {
            self.last_write = LastWrite::Refused;
            self.record_read(before - self.buffer.backlog());
        } else {
            let may_be_full = self.buffer.is_gated() && self.last_write != LastWrite::Accepted;
            self.last_write = if may_be_full {
                LastWrite::GatedAfterRefusal
            } else {
                LastWrite::Accepted
            };
            self.output_pace = OutputPace::default();
        }
        written
    }

    fn record_read(&mut self, bytes: usize) {
        self.output_pace.record_read(bytes);
        // While its requests are blocked, reading may be the only sign that the client is alive.
        if bytes > 0 && self.has_blocked_input() {
            self.read_bytes += bytes;
        }
    }

    fn has_blocked_input(&self) -> bool {
        let inbound = self.inbound();
        inbound.frames().is_ready(Intake::Everything) && !inbound.frames().is_ready(self.intake())
    }

    /// Checks the charges and, unless it is about to be settled, that nothing remains to be done.
    pub(super) fn check_invariants(&self, is_unsettled: bool) -> Result<(), Inconsistency> {
        self.inbound().check_invariants()?;
        self.buffer.check_invariants()?;
        if is_unsettled || self.inbound().is_announced() {
            return Ok(());
        }
        // Other clients change the pool at any time. The next write or periodic check catches up with that.
        let depends_on_pool = self.buffer.backlog() >= self.limits.small_bytes;
        let missed = self.next_change().filter(|change| match change {
            Change::ResumeSpill => false,
            Change::ReportFull(_) | Change::Schedule => !depends_on_pool,
            _ => true,
        });
        require_eq("settling a client again changes nothing", None, missed)?;
        let has_reason =
            self.turn != Turn::Idle || self.pause != Pause::None || self.buffer.backlog() > 0;
        require(
            "a request waits for its turn, a pause or unread output",
            has_reason || self.inbound().frames().is_empty(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overdrawn_pool_admits_the_response_that_it_has_granted() {
        let pool = MemoryPool::new(96 << 20);
        let mut others = pool.charge(Use::Replication);
        others.set(2 * pool.size());
        let addr = SocketAddr::from(([10, 0, 0, 1], 1));
        let limits = Thresholds::of(&pool).into();
        let mut client = Client::new(ConnId(1), addr, tokio::io::sink(), None, &pool, limits);
        let capacity = client
            .response_capacity(900_000)
            .expect("the address holds nothing");
        assert!(client.admits_frame(capacity));
        assert!(!client.admits_frame(2 * capacity));
    }
}
