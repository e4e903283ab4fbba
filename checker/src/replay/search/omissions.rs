//! Decides whether the zxids that a decision has omitted could resolve a conflict.
//!
//! A decision lists only a sample of a candidate's zxids. Each listed zxid stands for the omitted
//! ones directly below it, at which the candidate has the same effect on the responses. They differ
//! only in which other candidates fit before and after it, so the failure at the listed zxid proves
//! nothing about them if it involves such candidates.

use super::free_zxids::{Window, first_from, last_below};
use super::{Conflict, Decision, Search, intersects};
use crate::replay::candidates::CandidateIndex;

impl Search<'_, '_, '_> {
    /// Handles the zxids for which the failed alternative of a decision stands, unless `conflict`
    /// rules them out too. An exhaustive search tries the highest of them next, and any other search
    /// notes the omission.
    pub(super) fn revisit_omitted(&mut self, decision: &mut Decision, conflict: &mut Conflict) {
        let Some((number, tried)) = decision.current else {
            return;
        };
        let Some(low) = decision.omitted.remove(&(number, tried)) else {
            return;
        };
        let mut bound = self.lowest_ruled_out(number, low, tried, conflict);
        while let Some(zxid) = self.free_zxids.untaken_between(bound, low) {
            if !self.is_exhaustive {
                conflict.has_omission = true;
                return;
            }
            let Some(&holder) = self.replay.assigned.get(&zxid) else {
                decision.rest.push((number, zxid));
                decision.omitted.insert((number, zxid), low);
                return;
            };
            conflict.holders.push(holder);
            bound = zxid;
        }
    }

    /// Returns the lowest zxid above `low` down to which a candidate fails as it did at `tried`.
    ///
    /// Within a range that contains no zxid on which the conflict depends, only the order of the
    /// candidates matters. If all rivals fit on either side of `tried`, the search has tried every
    /// such order.
    fn lowest_ruled_out(
        &mut self,
        number: CandidateIndex,
        low: i64,
        tried: i64,
        conflict: &Conflict,
    ) -> i64 {
        let mut aspects = conflict.relevant.clone();
        let mut bounds = vec![low, conflict.last.max(tried)];
        let mut rivals = 0;
        for &rival in conflict.rivals.iter().filter(|&&rival| rival != number) {
            let candidate = self.replay.candidate(rival);
            if candidate.low < tried && low < candidate.high - 1 {
                bounds.extend([candidate.low, candidate.high - 1]);
                self.touched(rival, &mut aspects);
                rivals += 1;
            }
        }
        bounds.sort_unstable();
        let mut marks = self.marks_of(&aspects);
        marks.push(&bounds);
        let mut below = last_below(&marks, tried);
        let mut above = first_from(&marks, tried).saturating_add(1);
        let assigned = self.replay.assigned.range(below + 1..above);
        for (zxid, holder) in Vec::from_iter(assigned.map(|(&zxid, &holder)| (zxid, holder))) {
            if zxid < tried && self.is_involved(holder, conflict) {
                below = zxid;
            } else if zxid > tried && self.is_involved(holder, conflict) {
                above = zxid;
                break;
            }
        }
        let has_room = |low, high| {
            let marks = &[];
            let window = Window { low, high, marks };
            let assigned = &self.replay.assigned;
            self.free_zxids.count_free(&window, assigned, rivals) == rivals
        };
        if has_room(below, tried) && has_room(tried, above) {
            below + 1
        } else {
            tried
        }
    }

    /// True if a conflict depends on an assigned candidate.
    fn is_involved(&mut self, number: CandidateIndex, conflict: &Conflict) -> bool {
        let mut changed = Vec::new();
        self.changed(number, &mut changed);
        conflict.holders.binary_search(&number).is_ok() || intersects(&changed, &conflict.relevant)
    }
}
