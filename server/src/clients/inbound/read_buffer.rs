//! The buffer for a client's incomplete frame, which is charged to the pool before it is allocated.
//!
//! Every connection has a small buffer, which grows only while the pool has ample room. Complete
//! frames are copied out of it, so they retain nothing else. A frame that does not fit *reserves*
//! a buffer of its own length, and what decoding may add. It does so only once the small buffer is
//! full, so a bare header reserves nothing.

use crate::clients::policy::{self, FrameSize, Room, Thresholds};
use crate::wire::{ClientFraming, FrameError, peek_op};
use bytes::Bytes;
use gamekeeper_core::base::invariant::{Inconsistency, require};
use gamekeeper_core::base::memory::{Account, Charge, Use};
use std::mem::{replace, take};
use std::sync::Arc;

/// Complete frames, with their headers.
pub(super) struct Frames {
    pub(super) bytes: Bytes,
    /// The charge of a single long frame.
    pub(super) reservation: Option<Charge>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NextFrame {
    Unreserved,
    /// The buffer is full, and the driver must grant a reservation.
    AwaitsMemory(FrameSize),
    /// The buffer has exactly the length of the frame.
    Reserved(FrameSize),
}

pub(crate) struct ReadBuffer {
    account: Account,
    limits: Arc<Thresholds>,
    /// The beginning of the next frame. A read never exceeds the capacity.
    bytes: Vec<u8>,
    /// The capacity that is charged. [`ReadBuffer::reallocate`] gives it to `bytes`.
    capacity: usize,
    /// For [`Use::Requests`] if the frame is reserved, and otherwise for [`Use::ReadAhead`].
    charge: Charge,
    next: NextFrame,
    /// The length of the next frame, as far as it is known.
    frame_bytes: Result<usize, FrameError>,
    has_seen_frame: bool,
    /// The length of the frames that have been taken since the buffer was last shrunk.
    recent_bytes: usize,
}

impl ReadBuffer {
    pub(super) fn new(account: Account, limits: Arc<Thresholds>) -> ReadBuffer {
        ReadBuffer {
            bytes: Vec::with_capacity(limits.buffer_bytes_min),
            capacity: limits.buffer_bytes_min,
            charge: account.charge(Use::ReadAhead),
            next: NextFrame::Unreserved,
            frame_bytes: Ok(0),
            has_seen_frame: false,
            recent_bytes: 0,
            account,
            limits,
        }
    }

    /// True once any frame has been complete.
    pub(crate) fn has_seen_frame(&self) -> bool {
        self.has_seen_frame
    }

    /// The memory for which the next frame waits.
    pub(crate) fn awaited(&self) -> Option<FrameSize> {
        match self.next {
            NextFrame::AwaitsMemory(size) => Some(size),
            NextFrame::Unreserved | NextFrame::Reserved(_) => None,
        }
    }

    pub(super) fn is_reserved(&self) -> bool {
        matches!(self.next, NextFrame::Reserved(_))
    }

    pub(super) fn is_inflated(&self) -> bool {
        matches!(self.next, NextFrame::Reserved(size) if size.is_inflated())
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() == self.capacity
    }

    pub(super) fn partial_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The error in the header that follows the frames that have been taken.
    pub(super) fn error(&self) -> Option<FrameError> {
        self.frame_bytes.err()
    }

    pub(super) fn space(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Removes the complete frames, and sizes the buffer for the next read.
    pub(super) fn take_frames(&mut self) -> Option<Frames> {
        let mut framing = ClientFraming {
            bytes_max: self.limits.frame_bytes_max,
        };
        let found = framing.find_frames(&self.bytes);
        self.frame_bytes = found.next;
        self.has_seen_frame |= found.whole > 0;
        self.recent_bytes += found.whole;
        if self.is_reserved() {
            return self.is_full().then(|| self.take_reserved());
        }
        // A busy connection needs fewer system calls with a larger buffer.
        let grows = self.is_full() && self.may_grow();
        let bytes = Bytes::copy_from_slice(&self.bytes[..found.whole]);
        self.bytes.drain(..found.whole);
        if grows {
            self.resize(self.limits.buffer_bytes_max.min(2 * self.capacity));
        }
        (found.whole > 0).then_some(Frames {
            bytes,
            reservation: None,
        })
    }

    fn take_reserved(&mut self) -> Frames {
        self.next = NextFrame::Unreserved;
        self.capacity = self.limits.buffer_bytes_min;
        let bytes = take(&mut self.bytes);
        let charge = replace(&mut self.charge, self.account.charge(Use::ReadAhead));
        Frames {
            bytes: bytes.into(),
            reservation: Some(charge),
        }
    }

    fn is_next_short(&self) -> bool {
        self.frame_bytes
            .is_ok_and(|bytes| bytes <= self.limits.buffer_bytes_max)
    }

    fn may_grow(&self) -> bool {
        self.capacity < self.limits.buffer_bytes_max
            && self.is_next_short()
            && policy::may_grow(
                self.account.has_ample_room(Use::ReadAhead),
                self.account.pool().usage()[Use::ReadAhead],
                &self.limits,
            )
    }

    /// Reserves the frame that has filled the buffer. Under pressure the frame waits instead, so that the
    /// driver can grant reservations in the order of their arrival.
    pub(super) fn request_memory(&mut self) {
        // The connect request has no opcode.
        let op = if self.has_seen_frame {
            peek_op(&self.bytes)
        } else {
            None
        };
        let frame_bytes = self.frame_bytes.expect("an error ends the stream");
        let size = FrameSize::new(op, frame_bytes, &self.limits);
        self.next = NextFrame::AwaitsMemory(size);
        if !self.account.pool().is_under_pressure()
            && size.fits(Room::of(&self.account, Use::Requests))
        {
            self.reserve(size);
        }
    }

    pub(super) fn reserve(&mut self, size: FrameSize) {
        debug_assert_eq!(self.awaited(), Some(size));
        self.next = NextFrame::Reserved(size);
        self.charge = self.account.charge(Use::Requests);
        self.charge.set(size.reserved_bytes);
        self.capacity = size.bytes;
    }

    /// Gives up the reservation, if any, for an ordinary buffer of this size.
    fn resize(&mut self, bytes: usize) {
        self.next = NextFrame::Unreserved;
        // Short frames also need memory for the copy that takes them out of the buffer.
        let copies = if self.is_next_short() { 2 } else { 1 };
        self.charge = self.account.charge(Use::ReadAhead);
        self.charge
            .set(copies * bytes.saturating_sub(self.limits.buffer_bytes_min));
        self.capacity = bytes;
    }

    /// Applies a new capacity. The reader does this, because the driver resizes many buffers in one round,
    /// and copying them all would stall it.
    pub(super) fn reallocate(&mut self) {
        if self.bytes.capacity() != self.capacity {
            let content = replace(&mut self.bytes, Vec::with_capacity(self.capacity));
            self.bytes.extend_from_slice(&content);
        }
    }

    /// Returns the unfilled part of the buffer or reservation to the pool. A little capacity
    /// remains, so that the reader requests memory again only if the client sends more.
    pub(super) fn lapse(&mut self) {
        let bytes = (self.bytes.len() + 1).next_multiple_of(self.limits.buffer_bytes_min);
        let may_lapse = || {
            policy::may_lapse(
                bytes,
                self.account.pool().usage()[Use::ReadAhead],
                &self.limits,
            )
        };
        if bytes < self.capacity && (!self.is_reserved() || may_lapse()) {
            self.resize(bytes);
        }
    }

    /// Like [`ReadBuffer::lapse`], but keeps a reservation. Returns false if the connection has been too
    /// quiet to need this.
    pub(super) fn shrink(&mut self) -> bool {
        if self.recent_bytes < self.limits.buffer_bytes_min {
            return false;
        }
        self.recent_bytes = 0;
        if !self.is_reserved() {
            self.lapse();
        }
        true
    }

    pub(super) fn clear(&mut self) {
        self.bytes = Vec::new();
        self.resize(0);
    }

    pub(super) fn check_invariants(&self) -> Result<(), Inconsistency> {
        if let NextFrame::Reserved(size) = self.next {
            require(
                "a reserved buffer fits its frame exactly",
                self.capacity == size.bytes,
            )?;
            return self
                .charge
                .check("a reservation is charged", size.reserved_bytes);
        }
        require(
            "only a full buffer waits for memory",
            self.awaited().is_none() || self.is_full(),
        )?;
        let grown_bytes = self.capacity.saturating_sub(self.limits.buffer_bytes_min);
        let check = |copies| {
            self.charge
                .check("a grown buffer is charged", copies * grown_bytes)
        };
        check(2).or_else(|_| check(1))
    }
}
