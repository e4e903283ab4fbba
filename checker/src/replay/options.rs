//! Options of a check: which clients the history covers, and the limits of the search.

use crate::history::{History, World};

#[derive(Debug, Clone)]
pub struct Options {
    /// Whether all clients were recorded. None uses the value in the header.
    pub world: Option<World>,
    /// Whether known bugs of Apache ZooKeeper are violations.
    pub strict: bool,
    /// Maximum number of zxids tried for indeterminate writes and session ends.
    pub tries_max: u64,
    /// Maximum number of requests replayed, per request in the history.
    pub steps_per_item_max: u64,
    /// How many requests may be replayed even if the history is short.
    pub steps_min: u64,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            world: None,
            strict: false,
            tries_max: 1_000_000,
            steps_per_item_max: 1000,
            steps_min: STEPS_MIN,
        }
    }
}

/// Default of [`Options::steps_min`].
const STEPS_MIN: u64 = 10_000_000;

/// Upper bound of the steps, whatever the size of the history.
const STEPS_MAX: u64 = 50_000_000;

impl Options {
    /// True if unrecorded clients may have written too.
    pub fn is_partial(&self, history: &History) -> bool {
        self.world.unwrap_or(history.header.world) == World::Open
    }

    pub fn steps_max(&self, items: usize) -> u64 {
        let items = items as u64;
        items
            .saturating_mul(self.steps_per_item_max)
            .clamp(self.steps_min.min(STEPS_MAX), STEPS_MAX)
            .max(items.saturating_mul(2))
    }
}
