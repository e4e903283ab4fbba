//! Restarts the part of a guided attempt that is stuck.
//!
//! Backjumping revises the most recent decisions first, and would try all their permutations before
//! it reaches an early wrong guess. After a few failures without progress, a guided attempt therefore
//! undoes all decisions that are related to them, and guesses again with some noise. Unrelated
//! decisions that are undone on the way get their former zxids back.

use super::{Conflict, Decision, Search};
use crate::replay::candidates::CandidateIndex;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::{BuildHasher, Hash};

/// The number of failed decisions without progress that cause a restart.
const FAILURES_MAX: u32 = 12;

#[derive(Default)]
pub struct Restarts {
    /// The furthest item with a mismatch.
    furthest: usize,
    /// The restarts since the replay first reached `furthest`.
    count: u32,
    /// The failed decisions since the last restart or progress.
    failures: u32,
    /// The causes of those failures.
    conflict: Option<Conflict>,
    /// The zxids of the candidates that were unassigned without having failed.
    saved: FxHashMap<CandidateIndex, i64>,
}

impl Restarts {
    pub fn note_mismatch(&mut self, at: usize) {
        if at > self.furthest {
            *self = Restarts {
                furthest: at,
                saved: std::mem::take(&mut self.saved),
                ..Restarts::default()
            };
        }
    }

    pub fn note_failure(&mut self, conflict: &Conflict) {
        self.failures += 1;
        match &mut self.conflict {
            Some(known) => known.join(conflict.clone()),
            None => self.conflict = Some(conflict.clone()),
        }
    }

    /// False after some of the restarts, because a Stat shows neither the ACL of a node nor the
    /// owners of its children.
    pub fn trusts_sightings(&self) -> bool {
        self.count % 4 != 3
    }

    pub fn prefers_early_zxids(&self) -> bool {
        self.count % 3 == 1
    }

    pub fn is_due(&self) -> bool {
        self.failures >= FAILURES_MAX
    }

    pub fn saved_zxid(&self, number: CandidateIndex) -> Option<i64> {
        self.saved.get(&number).copied()
    }

    pub fn save(&mut self, decision: &Decision) {
        self.saved.extend(decision.current);
    }

    pub fn forget(&mut self, decision: &Decision) {
        if let Some((number, _)) = decision.current {
            self.saved.remove(&number);
        }
    }

    /// Returns a number below `bound` that depends on `key` and changes with each restart. It is 0
    /// while the attempt makes progress.
    pub fn noise(&self, key: impl Hash, bound: u64) -> u64 {
        if self.count == 0 {
            return 0;
        }
        let hash = FxBuildHasher.hash_one((self.count, key));
        FxBuildHasher.hash_one(hash ^ hash >> 29) % bound
    }
}

impl Search<'_, '_, '_> {
    /// Undoes the decisions back to the first one that is related to the recent failures. Returns
    /// the lowest zxid that they affect, or None if the attempt has restarted too often.
    pub(super) fn restart(&mut self) -> Option<i64> {
        let mut conflict = self.restarts.conflict.take()?;
        self.restarts.failures = 0;
        self.restarts.count += 1;
        if self.restarts.count > self.attempt.restarts_max {
            return None;
        }
        // Every other restart also suspects the causes of the related decisions.
        let is_transitive = self.restarts.count.is_multiple_of(2);
        let mut decisions = std::mem::take(&mut self.attempt.decisions);
        let mut is_suspect = vec![false; decisions.len()];
        for (decision, is_suspect) in decisions.iter().zip(&mut is_suspect).rev() {
            *is_suspect =
                decision.is_relevant_to(&conflict) && !self.is_confirmed(decision, &conflict);
            if *is_suspect && is_transitive {
                conflict.join(decision.conflict.clone());
            }
        }
        let first = is_suspect.iter().position(|is_suspect| *is_suspect);
        let first = first.unwrap_or(decisions.len().saturating_sub(1));
        let mut back_to = i64::MAX;
        for (decision, is_suspect) in decisions.drain(first..).zip(&is_suspect[first..]) {
            if *is_suspect {
                self.restarts.forget(&decision);
            } else {
                self.restarts.save(&decision);
            }
            back_to = back_to
                .min(decision.place)
                .min(self.remove_placed(decision.current));
        }
        self.attempt.decisions = decisions;
        Some(back_to)
    }
}
