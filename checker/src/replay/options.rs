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
    /// The search's step budget per request in the history. Replaying one request is one step, and
    /// backtracking replays requests repeatedly.
    pub steps_per_item_max: u64,
    /// The minimum step budget of the search, regardless of the length of the history.
    pub steps_min: u64,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            world: None,
            strict: false,
            tries_max: 1_000_000,
            steps_per_item_max: 1000,
            steps_min: 10_000_000,
        }
    }
}

/// The upper limit of the step budget. The search still gets at least two steps per request.
const STEPS_MAX: u64 = 50_000_000;

impl Options {
    /// True if unrecorded clients may have written too.
    pub fn is_partial(&self, history: &History) -> bool {
        self.world.unwrap_or(history.header.world) == World::Open
    }

    /// Returns these options with each search limit lowered to at most the given value.
    pub(crate) fn limited_to(
        &self,
        tries_max: u64,
        steps_per_item_max: u64,
        steps_min: u64,
    ) -> Self {
        Options {
            tries_max: self.tries_max.min(tries_max),
            steps_per_item_max: self.steps_per_item_max.min(steps_per_item_max),
            steps_min: self.steps_min.min(steps_min),
            ..self.clone()
        }
    }

    /// Returns the step budget of the search for a history with this many items to replay.
    pub fn steps_max(&self, items: usize) -> u64 {
        let items = items as u64;
        items
            .saturating_mul(self.steps_per_item_max)
            .clamp(self.steps_min.min(STEPS_MAX), STEPS_MAX)
            .max(items.saturating_mul(2))
    }
}
