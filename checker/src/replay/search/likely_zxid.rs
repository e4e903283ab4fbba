//! Guesses the zxid of an indeterminate write, so that the search tries it first.
//!
//! A client often pipelines several writes, which then get consecutive zxids. A wrong guess costs
//! time but does not change the verdict.

use super::Search;
use super::free_zxids::Window;
use crate::replay::candidates::CandidateIndex;

/// Maximum number of neighbouring indeterminate writes on the same connection to consider, in each
/// direction.
const BURST_MAX: i64 = 64;

impl Search<'_, '_, '_> {
    /// Returns the zxid that a candidate has if the writes of its connection have consecutive
    /// zxids. Every write counts, because a rejected write consumes a zxid too. The method counts
    /// free zxids from the nearest of these writes that has been assigned a zxid, or from the
    /// candidate's lower bound if there is no such write.
    pub(super) fn likely_zxid(&self, number: CandidateIndex) -> Option<i64> {
        let index = self.index.as_ref()?;
        let list = &self.replay.candidates.list;
        let low = list[number as usize].low;
        let [mut before, mut after] = index.neighbours[number as usize];
        let mut first = 1;
        let place_of = |other: Option<CandidateIndex>| list[other? as usize].assigned;
        let nth_free = |from, count| self.free_zxids.nth_free(from, &self.replay.assigned, count);
        for step in 1..=BURST_MAX {
            if let Some(place) = place_of(before) {
                return Some(nth_free(place, step));
            }
            if let Some(place) = place_of(after) {
                return Some(nth_free(place, -step));
            }
            if before.is_some_and(|before| list[before as usize].high > low) {
                first = 1 + step;
            }
            before = before.and_then(|before| index.neighbours[before as usize][0]);
            after = after.and_then(|after| index.neighbours[after as usize][1]);
        }
        Some(nth_free(low, first))
    }

    /// True if a session that ends at `place` leaves too few free zxids for its indeterminate
    /// writes. Such an end is unlikely.
    pub(super) fn leaves_too_few_zxids(&self, number: CandidateIndex, place: i64) -> bool {
        if !self.replay.candidate(number).is_end() {
            return false;
        }
        let sent = self
            .siblings(number)
            .iter()
            .map(|&sent| self.replay.candidate(sent))
            .filter(|sent| {
                let free = sent.request.is_some() && sent.assigned.is_none();
                free && sent.low < place && place <= sent.high
            });
        let window = Window {
            low: sent.clone().map(|sent| sent.low).min().unwrap_or(place),
            high: place,
            marks: &[],
        };
        let count = sent.count();
        self.free_zxids
            .count_free(&window, &self.replay.assigned, count)
            < count
    }
}
