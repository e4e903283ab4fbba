//! The complete frames of a client that wait for the state machine. While the connection is paused,
//! its pings overtake the other frames.

use super::read_buffer::Frames;
use crate::wire::{is_authentication, is_ping, peek_client_frame, remove_pings, take_client_frame};
use gamekeeper_core::base::invariant::{Inconsistency, require, require_eq};
use gamekeeper_core::base::memory::{Account, Charge, Use};
use gamekeeper_core::base::{ConnId, Mono};
use gamekeeper_core::server::Input;
use std::collections::VecDeque;

/// The memory of a [`Batch`] in addition to its frames, in bytes.
const BATCH_BYTES: usize = 128;

/// The frames that may go to the state machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Intake {
    Everything,
    /// The pings that no other frame precedes.
    LeadingPings,
    /// The pings that precede the first *barrier*: a request that may end the connection.
    OvertakingPings,
    Nothing,
}

/// The frames of one read. Its memory is freed with its last frame.
struct Batch {
    frames: Frames,
    /// The original length of `frames`.
    bytes: usize,
    received: Mono,
}

impl Batch {
    fn unreserved_bytes(&self) -> usize {
        if self.frames.reservation.is_some() {
            0
        } else {
            self.bytes + BATCH_BYTES
        }
    }
}

pub(crate) struct FrameQueue {
    batches: VecDeque<Batch>,
    /// The sum of [`Batch::bytes`].
    bytes: usize,
    /// The sum of [`Batch::unreserved_bytes`], and its charge.
    unreserved_bytes: usize,
    charge: Charge,
    /// The number of batches at the front whose pings have been removed.
    scanned: usize,
    /// The last scanned batch has a barrier.
    has_barrier: bool,
    /// The removed pings that the state machine has not received yet.
    pings: usize,
    /// The number of frames handled, counted from the connect request or the last authentication
    /// attempt. A second frame shows that the state machine has accepted the first.
    handled: u64,
}

impl FrameQueue {
    pub(super) fn new(account: &Account) -> FrameQueue {
        FrameQueue {
            batches: VecDeque::new(),
            bytes: 0,
            unreserved_bytes: 0,
            charge: account.charge(Use::ReadAhead),
            scanned: 0,
            has_barrier: false,
            pings: 0,
            handled: 0,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// True if no frame waits. Pings that have overtaken do not count.
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// True if [`FrameQueue::pop`] would return something, or would search further frames for pings.
    pub(crate) fn is_ready(&self, intake: Intake) -> bool {
        match intake {
            Intake::Nothing => false,
            _ if self.pings > 0 => true,
            Intake::Everything => !self.is_empty(),
            Intake::LeadingPings => self.peek().is_some_and(is_ping),
            Intake::OvertakingPings => {
                self.handled > 1 && !self.has_barrier && self.scanned < self.batches.len()
            }
        }
    }

    fn peek(&self) -> Option<&[u8]> {
        peek_client_frame(&self.batches.front()?.frames.bytes)
    }

    pub(super) fn push(&mut self, frames: Frames, received: Mono) {
        let batch = Batch {
            bytes: frames.bytes.len(),
            frames,
            received,
        };
        self.bytes += batch.bytes;
        self.unreserved_bytes += batch.unreserved_bytes();
        self.charge.set(self.unreserved_bytes);
        self.batches.push_back(batch);
    }

    pub(super) fn pop(&mut self, conn: ConnId, intake: Intake) -> Option<Input> {
        while self.is_ready(intake) {
            if self.pings > 0 {
                self.pings -= 1;
                return Some(Input::ClientPing { conn });
            }
            if intake != Intake::OvertakingPings {
                return Some(self.pop_frame(conn));
            }
            self.scan_batch();
        }
        None
    }

    fn pop_frame(&mut self, conn: ConnId) -> Input {
        let batch = &mut self.batches[0];
        let frame = take_client_frame(&mut batch.frames.bytes).expect("no batch is empty");
        let received = batch.received;
        self.handled = if is_authentication(&frame) {
            1
        } else {
            self.handled + 1
        };
        if batch.frames.bytes.is_empty() {
            self.scanned = self.scanned.saturating_sub(1);
            self.has_barrier &= self.scanned > 0;
            self.remove_batch(0);
        }
        Input::ClientFrame {
            conn,
            frame,
            received,
        }
    }

    fn scan_batch(&mut self) {
        let frames = &mut self.batches[self.scanned].frames.bytes;
        self.pings += remove_pings(frames, &mut self.has_barrier);
        if frames.is_empty() {
            self.remove_batch(self.scanned);
        } else {
            self.scanned += 1;
        }
    }

    fn remove_batch(&mut self, at: usize) {
        let batch = self.batches.remove(at).expect("the batch exists");
        self.bytes -= batch.bytes;
        self.unreserved_bytes -= batch.unreserved_bytes();
        self.charge.set(self.unreserved_bytes);
    }

    pub(super) fn check_invariants(&self) -> Result<(), Inconsistency> {
        let bytes = self.batches.iter().map(|batch| batch.bytes).sum();
        require_eq(
            "the read-ahead is the sum of the batches",
            self.bytes,
            bytes,
        )?;
        let unreserved_bytes = self.batches.iter().map(Batch::unreserved_bytes).sum();
        self.charge
            .check("waiting frames are charged", unreserved_bytes)?;
        let positions = usize::from(self.has_barrier)..=self.batches.len();
        require(
            "the scan for pings is within the queue",
            positions.contains(&self.scanned),
        )
    }
}
