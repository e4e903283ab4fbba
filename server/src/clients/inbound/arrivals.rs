//! Notices the bytes that arrive from a client, because they renew its session even if they cannot
//! be handled yet. Bytes count when they leave the socket, and not again when they leave the spill.

use gamekeeper_core::base::Mono;
use std::mem::take;

/// The least time between two reports of bytes without a frame, which bypass fair queueing. Arrivals
/// in between are dropped, because a late report would prolong the session of a dead client.
const REPORT_MS: u64 = 5;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Arrival {
    /// The bytes have completed frames. They need a report only if the client's turn handles none.
    WithFrames,
    /// The bytes were spilled, or have completed no frame.
    WithoutFrames,
}

#[derive(Default)]
pub(super) struct Arrivals {
    pub(super) unreported: Option<Arrival>,
    /// Bytes have arrived that may still complete a frame before the reader pauses.
    has_bytes: bool,
    /// See [`Arrivals::skip_waiting`].
    is_behind: bool,
    /// The earliest time for the next [`Arrival::WithoutFrames`].
    report_at: Mono,
}

impl Arrivals {
    pub(super) fn record_bytes(&mut self) {
        self.has_bytes |= !self.is_behind;
    }

    /// Counts no bytes until the socket has been drained. Bytes that wait for memory may be of any
    /// age, so they would renew a dead client's session each time that a little memory is freed.
    pub(super) fn skip_waiting(&mut self) {
        self.is_behind = true;
    }

    pub(super) fn record_drained(&mut self) {
        self.is_behind = false;
    }

    pub(super) fn record_frames(&mut self) {
        if take(&mut self.has_bytes) {
            self.unreported.get_or_insert(Arrival::WithFrames);
        }
    }

    /// Records that the reader pauses. Returns true if that leaves a new arrival to report.
    pub(super) fn record_pause(&mut self, clock: &impl Fn() -> Mono) -> bool {
        if take(&mut self.has_bytes)
            && let now = clock()
            && now >= self.report_at
        {
            self.report_at = now.plus_ms(REPORT_MS);
            self.unreported = Some(Arrival::WithoutFrames);
            return true;
        }
        false
    }
}
