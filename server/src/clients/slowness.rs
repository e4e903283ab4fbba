//! The deadlines of a client that holds memory. They apply only while other clients wait for it.
//!
//! A deadline counts the driver's periodic *reviews* instead of time, so that a pause of this server
//! is not held against its clients.

use super::read_control::ReadControl;
use gamekeeper_core::base::memory::{Usage, Use};

/// The interval between two reviews, in ms.
pub(crate) const REVIEW_MS: u64 = 100;
/// The part of a frame that counts as progress, in bytes.
const PROGRESS_BYTES: usize = 16 << 10;
/// The time without progress after which a reservation lapses, and after which its frame is late.
const LAPSE_REVIEWS: u64 = 200 / REVIEW_MS;
const IDLE_REVIEWS_MAX: u64 = 1_500 / REVIEW_MS;
/// The time for a whole frame.
const FRAME_REVIEWS_MAX: u64 = 10_000 / REVIEW_MS;
/// The period over which a reader's speed is measured.
const PERIOD_REVIEWS: u64 = 3_000 / REVIEW_MS;
/// A reader is late if it would need more periods than this for the memory that it holds.
const PERIODS_MAX: usize = 10;

/// The progress of a client's incomplete frame.
#[derive(Default)]
pub(crate) struct InputPace {
    /// The received part of the frame at its last progress, in bytes.
    partial_bytes: usize,
    idle_reviews: u64,
    /// The reviews since the frame began or last got memory.
    reviews: u64,
}

impl InputPace {
    pub(crate) fn record_grant(&mut self) {
        self.reviews = 0;
    }

    pub(crate) fn review(&mut self, control: &ReadControl) {
        let Some(bytes) = control.partial_bytes() else {
            return;
        };
        if bytes >= self.partial_bytes + PROGRESS_BYTES {
            self.partial_bytes = bytes;
            self.idle_reviews = 0;
        }
        self.idle_reviews += 1;
        self.reviews += 1;
        // Only a few lists fit into the pool, so a slow one must not keep the others waiting.
        let must_yield = control.is_inflated() && self.reviews >= LAPSE_REVIEWS;
        if must_yield || self.reviews.min(self.idle_reviews) > LAPSE_REVIEWS {
            control.lapse();
        }
    }

    pub(crate) fn is_late(&self) -> bool {
        self.idle_reviews > IDLE_REVIEWS_MAX || self.reviews > FRAME_REVIEWS_MAX
    }
}

/// The progress of a client whose socket refuses output.
#[derive(Default)]
pub(crate) struct OutputPace {
    /// The reviews of the current period, and the bytes that the client has read in it.
    reviews: u64,
    read_bytes: usize,
    /// The size of the spill when the period began.
    spilled_bytes: usize,
    is_late: bool,
}

impl OutputPace {
    pub(crate) fn record_read(&mut self, bytes: usize) {
        self.read_bytes += bytes;
    }

    pub(crate) fn review(&mut self, held: &Usage) {
        if self.reviews == 0 {
            self.read_bytes = 0;
            self.spilled_bytes = held[Use::Spills];
        }
        self.reviews += 1;
        // A client that cannot read while it writes makes progress by writing.
        let moved_bytes = self.read_bytes + held[Use::Spills].saturating_sub(self.spilled_bytes);
        if moved_bytes * PERIODS_MAX >= held.total() {
            *self = OutputPace::default();
        } else if self.reviews > PERIOD_REVIEWS {
            self.reviews = 0;
            self.is_late = true;
        }
    }

    pub(crate) fn is_late(&self) -> bool {
        self.is_late
    }
}
