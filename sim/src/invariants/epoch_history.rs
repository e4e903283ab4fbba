//! `EpochHasHistory`: a replica stores a current epoch only when it holds that epoch's history
//! durably.
//!
//! Elections compare current epochs first, so a replica that breaks this rule can win with a short
//! log. This module knows where each history ends; the server's monitor compares that with the
//! disk.

use gamekeeper_core::base::{Epoch, Zxid};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct EpochHistories(BTreeMap<Epoch, Zxid>);

impl EpochHistories {
    /// Records that a prospective leader whose log ends at `last` proposes an epoch. Of several
    /// servers that propose the same epoch at most one succeeds, so the shortest of their logs is a
    /// lower bound for the epoch's history.
    pub fn propose(&mut self, epoch: Epoch, last: Zxid) {
        let end = self.0.entry(epoch).or_insert(last);
        *end = last.min(*end);
    }

    /// The zxid that a log must reach before its replica stores this current epoch.
    pub fn end_of(&self, epoch: Epoch) -> Option<Zxid> {
        self.0.get(&epoch).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::z;
    use super::*;

    #[test]
    fn history_ends_with_the_shortest_log_of_its_proposers() {
        let mut histories = EpochHistories::default();
        histories.propose(Epoch(2), z(1, 4));
        histories.propose(Epoch(2), z(1, 9));
        assert_eq!(histories.end_of(Epoch(2)), Some(z(1, 4)));
        assert_eq!(histories.end_of(Epoch(3)), None);
    }
}
