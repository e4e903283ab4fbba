//! Zxids that an indeterminate write or a session end can have.
//!
//! Within an epoch, zxids are consecutive. A change for which no client received a response
//! therefore has a zxid that no completed write has: either in a gap, or after the last zxid seen
//! in an epoch.
//!
//! A zxid is *taken* if it belongs to a completed write or to a change that a client saw. It is
//! *free* if it is neither taken nor assigned to a *candidate*: a change that may have happened
//! although no client received a response.

use crate::history::{Body, SessionEvent};
use crate::replay::apply::Replay;
use crate::replay::candidates::{CandidateIndex, Placements};
use crate::replay::prepared_history::Role;
use std::collections::BTreeMap;

/// Maximum number of zxids to try for each indeterminate write at one mismatch.
const PLACES_MAX: usize = 512;

/// Maximum number of zxids to examine when looking for the lowest free zxid of a range.
const LOOK_AHEAD: usize = 64;

/// Maximum distance, in zxids, that [`FreeZxids::nth_free`] searches.
const FAR_MAX: i64 = 1024;

pub struct FreeZxids {
    /// Zxids of completed writes and of changes that clients saw; sorted.
    taken: Vec<i64>,
    /// The greatest zxid seen in each epoch.
    epochs: BTreeMap<i64, i64>,
    /// How many unseen zxids may follow the greatest one of an epoch.
    tail: i64,
}

impl FreeZxids {
    pub fn of(replay: &Replay<'_, '_>) -> Self {
        let prepared = replay.prepared;
        let unattributed = &replay.unattributed;
        let mut taken: Vec<i64> = unattributed.iter().map(|(zxid, _)| *zxid).collect();
        let mut epochs = BTreeMap::new();
        let mut note = |zxid: i64| {
            let last = epochs.entry(zxid >> 32).or_insert(zxid);
            *last = zxid.max(*last);
        };
        note(prepared.start_zxid);
        taken.iter().for_each(|&zxid| note(zxid));
        for request in prepared.requests.iter().filter(|request| request.zxid > 0) {
            if request.role == Role::Transaction {
                taken.push(request.zxid);
            }
            note(request.zxid);
        }
        for record in &prepared.history.records {
            if let Body::Notify { zxid, .. } | Body::Session(SessionEvent::SetWatchesDone { zxid }) =
                record.body
                && zxid > 0
            {
                note(zxid);
            }
        }
        taken.sort_unstable();
        taken.dedup();
        FreeZxids {
            taken,
            epochs,
            tail: replay.candidates.list.len() as i64,
        }
    }

    /// Visits the possible zxids in `window` in descending order, passing `Ok` for a free zxid and
    /// `Err` for the candidate that occupies one. Returns true if it stopped after [`PLACES_MAX`]
    /// zxids.
    ///
    /// Between two consecutive [`Window::marks`], every zxid has the same effect on the responses.
    /// The choice only determines how many other candidates fit before and after it, so only the
    /// highest, the middle and the lowest zxid of such a range are visited, and an occupied
    /// zxid only if one side of it has no free one. `omissions` accounts for the others.
    pub fn visit(
        &self,
        window: &Window<'_>,
        assigned: &Placements,
        mut visit: impl FnMut(Result<i64, CandidateIndex>),
    ) -> bool {
        let first = self.epochs.keys().next().map_or(0, |epoch| epoch << 32);
        let low = window.low.max(first);
        let mut bound = window.high;
        let mut places = 0;
        while let Some(place) = self.untaken_between(bound, low) {
            let edge = last_below(window.marks, place).max(low);
            if let Some(&holder) = assigned.get(&place) {
                let next = first_from(window.marks, place);
                let next = next.min(window.high - 1);
                let between = self.has_free(edge, place - 1, assigned)
                    && self.has_free(place, next, assigned);
                if !between {
                    visit(Err(holder));
                }
                bound = place;
                continue;
            }
            let held = assigned.range(..place).next_back();
            let edge = held.map_or(edge, |(&held, _)| edge.max(held));
            for each in self.spread(edge, place, window, assigned) {
                visit(Ok(each));
                places += 1;
            }
            if places > PLACES_MAX {
                return true;
            }
            bound = edge.saturating_add(1);
        }
        false
    }

    /// Returns the highest free zxid in `(edge, highest]`, one near the middle, and the lowest.
    /// `highest` must be free, and no candidate may have a zxid between `edge` and `highest`.
    fn spread(
        &self,
        edge: i64,
        highest: i64,
        window: &Window<'_>,
        assigned: &Placements,
    ) -> Vec<i64> {
        let mut spread = vec![highest];
        let lowest = (edge + 1..highest)
            .take(LOOK_AHEAD)
            .find(|&number| self.is_free(number, window, assigned));
        let Some(lowest) = lowest else {
            return spread;
        };
        let middle = lowest + (highest - lowest) / 2;
        spread.extend(self.untaken_between(middle + 1, lowest));
        spread.push(lowest);
        spread
    }

    /// True if a zxid is in the window and free.
    pub fn is_free(&self, number: i64, window: &Window<'_>, assigned: &Placements) -> bool {
        window.low < number
            && number < window.high
            && self.untaken_below(number + 1) == Some(number)
            && !assigned.contains_key(&number)
    }

    /// Counts the free zxids in the window, stopping at `enough`.
    pub fn count_free(&self, window: &Window<'_>, assigned: &Placements, enough: usize) -> usize {
        let mut bound = window.high;
        let mut count = 0;
        while count < enough
            && let Some(place) = self.untaken_between(bound, window.low)
        {
            count += usize::from(!assigned.contains_key(&place));
            bound = place;
        }
        count
    }

    /// Returns the `count`th free zxid after `zxid`, or before it if `count` is negative. If there
    /// is none within [`FAR_MAX`], returns the zxid at that distance, even if it is not free.
    pub fn nth_free(&self, zxid: i64, assigned: &Placements, count: i64) -> i64 {
        let far = |steps: i64| zxid.saturating_add(steps * count.signum());
        let free =
            |place: &i64| self.taken.binary_search(place).is_err() && !assigned.contains_key(place);
        let nth = count.unsigned_abs().saturating_sub(1) as usize;
        let found = (1..FAR_MAX).map(far).filter(free).nth(nth);
        found.unwrap_or_else(|| far(FAR_MAX))
    }

    /// True if there is a free zxid in `(edge, upto]`.
    fn has_free(&self, edge: i64, upto: i64, assigned: &Placements) -> bool {
        let mut bound = upto.saturating_add(1);
        while let Some(place) = self.untaken_between(bound, edge) {
            if !assigned.contains_key(&place) {
                return true;
            }
            bound = place;
        }
        false
    }

    /// Returns the greatest zxid in `(low, bound)` that is not taken. The result may already be
    /// assigned to a candidate.
    pub fn untaken_between(&self, bound: i64, low: i64) -> Option<i64> {
        self.untaken_below(bound).filter(|&place| place > low)
    }

    /// The greatest zxid below `bound` that is not taken.
    fn untaken_below(&self, bound: i64) -> Option<i64> {
        let (&epoch, &last) = self.epochs.range(..=(bound - 1) >> 32).next_back()?;
        let mut place = (bound - 1).min(last + self.tail);
        let mut index = self.taken.partition_point(|&taken| taken <= place);
        while index > 0 && self.taken[index - 1] == place {
            index -= 1;
            place -= 1;
        }
        if place & 0xffff_ffff == 0 || place >> 32 < epoch {
            return self
                .epochs
                .range(..epoch)
                .next_back()
                .and_then(|_| self.untaken_below((epoch << 32).min(place)));
        }
        Some(place)
    }
}

/// A range in which to look for free zxids for one candidate. Both bounds are exclusive.
pub struct Window<'a> {
    pub low: i64,
    pub high: i64,
    /// Sorted zxids of items that depend on the same parts of the state as the candidate.
    pub marks: &'a [&'a [i64]],
}

/// Returns the greatest mark below `place`.
pub fn last_below(marks: &[&[i64]], place: i64) -> i64 {
    marks
        .iter()
        .filter_map(|list| {
            let end = list.partition_point(|&mark| mark < place);
            end.checked_sub(1).map(|last| list[last])
        })
        .max()
        .unwrap_or(i64::MIN)
}

/// Returns the least mark at or above `place`.
pub fn first_from(marks: &[&[i64]], place: i64) -> i64 {
    marks
        .iter()
        .filter_map(|list| {
            let begin = list.partition_point(|&mark| mark < place);
            list.get(begin).copied()
        })
        .min()
        .unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn free_zxids(taken: &[i64], last: &[i64], tail: i64) -> FreeZxids {
        let epochs = last.iter().map(|&zxid| (zxid >> 32, zxid)).collect();
        FreeZxids {
            taken: taken.to_vec(),
            epochs,
            tail,
        }
    }

    fn visited(free_zxids: &FreeZxids, low: i64, high: i64, marks: &[i64]) -> Vec<i64> {
        let mut seen = Vec::new();
        let window = Window {
            low,
            high,
            marks: &[marks],
        };
        free_zxids.visit(&window, &BTreeMap::new(), |zxid| seen.extend(zxid));
        seen
    }

    #[test]
    fn equivalent_zxids_are_sampled_at_the_ends_and_the_middle() {
        let free_zxids = free_zxids(&[1, 2, 8, 9], &[9], 0);
        assert_eq!(visited(&free_zxids, 0, 9, &[1, 2, 8, 9]), [7, 5, 3]);
        assert_eq!(visited(&free_zxids, 0, 9, &[1, 2, 5, 9]), [7, 6, 5, 4, 3]);
        assert_eq!(visited(&free_zxids, 0, 100, &[2, 9]), [7, 5, 3]);
        assert_eq!(visited(&free_zxids, 4, 9, &[]), [7, 6, 5]);
        assert_eq!(visited(&free_zxids, 0, 3, &[1, 2]), [0; 0]);
    }

    #[test]
    fn nearby_zxid_is_visited_if_the_middle_is_taken() {
        let free_zxids = free_zxids(&[1, 2, 9, 10, 11, 19], &[19], 0);
        assert_eq!(visited(&free_zxids, 2, 19, &[]), [18, 8, 3]);
    }

    #[test]
    fn nth_free_skips_taken_and_assigned_zxids_in_both_directions() {
        let free_zxids = free_zxids(&[1, 2, 6, 7], &[7], 0);
        let placed = BTreeMap::from([(4, 0)]);
        assert_eq!(
            [1, 2, 3].map(|count| free_zxids.nth_free(2, &placed, count)),
            [3, 5, 8]
        );
        assert_eq!(
            [-1, -2, -3].map(|count| free_zxids.nth_free(6, &placed, count)),
            [5, 3, 0]
        );
        assert_eq!(free_zxids.nth_free(i64::MAX, &placed, 1), i64::MAX);
    }

    #[test]
    fn assigned_zxid_is_visited_unless_both_sides_have_a_free_zxid() {
        let free_zxids = free_zxids(&[1, 2, 6, 7], &[7], 0);
        let window = Window {
            low: 0,
            high: 7,
            marks: &[&[2, 6]],
        };
        let visited = |held: &[i64]| {
            let assigned = held.iter().map(|&place| (place, place as u32)).collect();
            let mut seen = Vec::new();
            free_zxids.visit(&window, &assigned, |zxid| seen.push(zxid));
            seen
        };
        assert_eq!(visited(&[4]), [Ok(5), Ok(3)]);
        assert_eq!(visited(&[5]), [Err(5), Ok(4), Ok(3)]);
        assert_eq!(visited(&[3]), [Ok(5), Ok(4), Err(3)]);
        assert_eq!(visited(&[3, 4, 5]), [Err(5), Err(4), Err(3)]);
    }

    #[test]
    fn unseen_zxids_may_follow_the_end_of_an_epoch() {
        let second = 1i64 << 32;
        let free_zxids = free_zxids(&[1, 2, second + 1], &[2, second + 1], 3);
        let items = [2, second + 1];
        assert_eq!(visited(&free_zxids, 0, second + 1, &items), [5, 4, 3]);
        let both = [second + 4, second + 3, second + 2, 5, 4, 3];
        assert_eq!(visited(&free_zxids, 0, second + 5, &items), both);
    }
}
