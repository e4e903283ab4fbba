//! Removes the settings, faults and rounds that a candidate does not need for its failure rate.

use super::candidate::{Candidate, Key, PHASES, PLAN, SHORT_GROUP_KEYS};
use super::sampler::Sampler;
use super::{Rate, VALIDATED_SEEDS};
use crate::System;
use std::collections::VecDeque;

/// A comparison has enough seeds to expect this many failures, in each of its batches.
const FAILURES_PER_BATCH: f64 = 4.0;
/// After each batch, the share of the expected failures that a simpler candidate must have had.
const REQUIRED_SHARES: [f64; 5] = [0.45, 0.7, 0.8, 0.85, 0.9];

struct Simplifier<'a, 'b, S: System> {
    sampler: &'a mut Sampler<'b, S>,
    best: Candidate<S::Settings>,
    /// The rate before any simplification, so that small losses cannot add up.
    rate: f64,
}

/// Simplifies a candidate that has failed at `rate`, until the sampler's stage ends.
pub fn simplify<S: System>(
    sampler: &mut Sampler<'_, S>,
    mut best: Candidate<S::Settings>,
    rate: Rate,
) -> Candidate<S::Settings> {
    best.unpin_redundant(sampler.system, best.pinned.clone());
    let mut simplifier = Simplifier {
        sampler,
        best,
        rate: rate.bound(0.0),
    };
    let keys = simplifier
        .best
        .pinned
        .iter()
        .filter(|key| ![PLAN, PHASES].contains(&&*key.group));
    let keys = Vec::from_iter(keys.cloned());
    simplifier.unpin(&keys);
    while simplifier.try_with(|it| it.rounds = it.rounds.div_ceil(2)) {}
    for index in (0..simplifier.best.scenario.plan.len()).rev() {
        simplifier.try_with(|it| _ = it.scenario.plan.remove(index));
    }
    simplifier.best
}

impl<S: System> Simplifier<'_, '_, S> {
    /// Tries to unpin all keys, then halves, quarters and so on.
    fn unpin(&mut self, keys: &[Key]) {
        let mut parts = VecDeque::from([keys]);
        while let Some(part) = parts.pop_front() {
            // A short group stays together, because each comparison risks accepting a loss.
            let is_divisible =
                part.len() > SHORT_GROUP_KEYS || part.iter().any(|key| key.group != part[0].group);
            if !self.try_with(|it| it.pinned.retain(|key| !part.contains(key))) && is_divisible {
                // The keys of a group depend on each other, so groups are split last.
                let middle = part.len() / 2;
                let borders = (1..part.len()).filter(|at| part[at - 1].group != part[*at].group);
                let (left, right) = part.split_at(
                    borders
                        .min_by_key(|at| at.abs_diff(middle))
                        .unwrap_or(middle),
                );
                parts.extend([left, right]);
            }
        }
    }

    /// Keeps a change, and returns true, if the candidate still fails about as often.
    fn try_with(&mut self, change: impl FnOnce(&mut Candidate<S::Settings>)) -> bool {
        let mut simpler = self.best.clone();
        change(&mut simpler);
        let file = simpler.file();
        if file.is_empty() || file == self.best.file() {
            return false;
        }
        let batch = (FAILURES_PER_BATCH / self.rate).ceil() as u32;
        // An unfinished comparison would only take time from the measurement.
        if !self
            .sampler
            .can_afford(batch * REQUIRED_SHARES.len() as u32)
        {
            return false;
        }
        let mut expected = 0.0;
        let mut failures = 0.0;
        for share in REQUIRED_SHARES {
            let rate = self.sampler.measure(&file, batch as usize);
            expected += self.rate * f64::from(batch);
            failures += f64::from(rate.failures);
            if rate.runs < batch || rate.inconclusive > 0 || failures < share * expected {
                return false;
            }
        }
        let is_valid = simpler.is_valid(self.sampler.system, VALIDATED_SEEDS);
        if is_valid {
            self.best = simpler;
        }
        is_valid
    }
}
