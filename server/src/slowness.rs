//! The deadlines of a client that holds memory. They apply only while other clients wait for it.
//!
//! A deadline counts the driver's periodic *reviews* instead of time, so that a pause of this server
//! is not held against its clients.

use crate::read_control::ReadControl;

/// The interval between two reviews, in ms.
pub(crate) const REVIEW_MS: u64 = 100;
/// After this time, a reservation lapses if little of its frame has arrived.
const LAPSE_REVIEWS: u64 = 200 / REVIEW_MS;
/// The deadlines of an incomplete frame: for its next byte, and for its last.
const SILENT_REVIEWS_MAX: u64 = 1_500 / REVIEW_MS;
const FRAME_REVIEWS_MAX: u64 = 10_000 / REVIEW_MS;
/// A client with unread output is stalled if it moves less than [`MOVED_BYTES_MIN`] in this time.
const UNREAD_REVIEWS_MAX: u64 = 10_000 / REVIEW_MS;
const MOVED_BYTES_MIN: usize = 64 << 10;

/// How long a client has been slow to send a frame or to read its output, in reviews.
#[derive(Default)]
pub(crate) struct Slowness {
    partial_bytes: usize,
    silent_reviews: u64,
    frame_reviews: u64,
    spilled_bytes: usize,
    moved_bytes: usize,
    unread_reviews: u64,
}

impl Slowness {
    pub(crate) fn restart_frame(&mut self) {
        self.silent_reviews = 0;
        self.frame_reviews = 0;
    }

    pub(crate) fn record_moved(&mut self, bytes: usize) {
        self.moved_bytes += bytes;
        if self.moved_bytes >= MOVED_BYTES_MIN {
            self.moved_bytes = 0;
            self.unread_reviews = 0;
        }
    }

    pub(crate) fn review_input(&mut self, control: &ReadControl) {
        if let Some(bytes) = control.partial_bytes() {
            if bytes != self.partial_bytes {
                self.partial_bytes = bytes;
                self.silent_reviews = 0;
            }
            self.silent_reviews += 1;
            self.frame_reviews += 1;
            if self.frame_reviews >= LAPSE_REVIEWS {
                control.lapse();
            }
        }
    }

    /// `spilled_bytes` is the size of the spill, or `None` if the socket accepts output.
    pub(crate) fn review_output(&mut self, spilled_bytes: Option<usize>) {
        if let Some(spilled_bytes) = spilled_bytes {
            // A client that cannot read while it writes makes progress by writing.
            self.record_moved(spilled_bytes.saturating_sub(self.spilled_bytes));
            self.spilled_bytes = spilled_bytes;
            self.unread_reviews += 1;
        } else {
            self.unread_reviews = 0;
        }
    }

    pub(crate) fn is_output_late(&self) -> bool {
        self.unread_reviews > UNREAD_REVIEWS_MAX
    }

    pub(crate) fn is_frame_late(&self) -> bool {
        self.silent_reviews > SILENT_REVIEWS_MAX || self.frame_reviews > FRAME_REVIEWS_MAX
    }
}
