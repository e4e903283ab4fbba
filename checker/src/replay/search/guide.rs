//! Guides an attempt by what clients saw before and after a mismatch.
//!
//! After a failover, hundreds of indeterminate writes can compete for the last zxids of an epoch. A
//! guided attempt assigns them in the order of time. It looks no further back than the last sighting
//! of what differs, and applies each alternative on trial to compare it with the next sighting.
//!
//! The guide may be wrong. Whenever it omits an alternative, it marks the attempt as pruned, so a
//! wrong guess costs time but never causes a violation.

use super::free_zxids::Window;
use super::sightings::Sightings;
use super::{Conflict, Decision, Search};
use crate::history::{EventType, Op};
use crate::model::{Diff, PathId};
use crate::replay::apply::{ItemKind, Mismatch};
use crate::replay::candidates::CandidateIndex;
use crate::replay::changes::{Change, child_list, create_counter, existence, node_state};
use rustc_hash::{FxHashMap, FxHashSet};
use std::cmp::Reverse;

pub struct Guide<'h> {
    sightings: Sightings<'h>,
    /// The zxid of each candidate that is the only possible cause of a change that a client saw.
    pinned: FxHashMap<CandidateIndex, i64>,
    /// The indeterminate sequential creates of each prefix.
    creates: FxHashMap<PathId, Vec<CandidateIndex>>,
}

/// How well an alternative agrees with the next sightings, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// It creates a sequential node that was seen, so no other create can come first.
    Numbered,
    Agrees,
    /// Another candidate must undo it before the next sighting.
    Transient,
    /// It has the zxid of an unattributed change, but other changes must precede it.
    Incomplete,
    /// It fails unless another candidate precedes it.
    Premature,
    Contradicts,
}

/// The sort key of an alternative; the smallest is tried first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether the candidate had another zxid, or none, before a restart.
    is_new: bool,
    /// After some restarts, the zxid of an alternative that fits. A sequential create may have its
    /// number at a late zxid only because the creates that belong before it are still missing.
    turn: i64,
    /// The [`Fit`], blurred by the noise of restarts.
    score: u64,
    /// Whether it leaves the zxid of an unattributed change empty.
    is_indirect: bool,
    /// The sequence number that a later create of the session must get.
    next_number: i64,
    /// The zxid before which the candidate must take effect.
    deadline: i64,
    /// Whether it precedes, and so may disturb, a candidate that makes the same change.
    is_out_of_turn: bool,
    noise: u64,
    /// The number of earlier writes on its connection that would have to be without effect.
    skipped: usize,
    distance: i64,
}

impl<'h> Search<'_, '_, 'h> {
    pub(super) fn build_guide(&mut self) -> Guide<'h> {
        let mut pinned = FxHashMap::default();
        for (index, &(zxid, _)) in self.replay.unattributed.iter().enumerate() {
            let mut causes = self.possible_causes(index);
            causes.retain(|&number| self.fits_unattributed(number, zxid, index));
            // The ends of sessions are missing from the causes until their nodes have been created.
            let is_deletion = |event| {
                matches!(
                    event,
                    EventType::NodeDeleted | EventType::NodeChildrenChanged
                )
            };
            let mut observations = self.replay.unattributed[index].1.iter();
            if let [only] = causes[..]
                && !observations.all(|observation| is_deletion(observation.events[0]))
            {
                pinned.insert(only, zxid);
            }
        }
        let mut creates: FxHashMap<PathId, Vec<CandidateIndex>> = FxHashMap::default();
        for number in 0..self.replay.candidates.list.len() as CandidateIndex {
            if let Some(prefix) = self.prefix_of(number) {
                creates.entry(prefix).or_default().push(number);
            }
        }
        Guide {
            sightings: Sightings::of(self.replay),
            pinned,
            creates,
        }
    }

    fn guide(&self) -> Option<&Guide<'h>> {
        if self.attempt.is_guided {
            self.guide.as_ref()
        } else {
            None
        }
    }

    /// Returns the zxid after which to look for a change that a mismatch at `place` needs.
    pub(super) fn floor(&self, change: Change, place: i64) -> i64 {
        let aspect = match change {
            Change::Created(path) | Change::Deleted(path) => existence(path),
            Change::DataChanged(path) | Change::AclChanged(path) => node_state(path),
            Change::ChildCreated(path) => create_counter(path),
            Change::ChildDeleted(path) => child_list(path),
        };
        self.guide().map_or(i64::MIN, |guide| {
            guide
                .sightings
                .last_before(aspect, place, &self.replay.tree.paths)
        })
    }

    /// True if a client saw the change of this candidate at a zxid, so that it has no other one.
    pub(super) fn is_pinned(&self, number: CandidateIndex) -> bool {
        self.guide()
            .is_some_and(|guide| guide.pinned.contains_key(&number))
    }

    /// True if a related decision cannot have caused a conflict, because a client saw its zxid,
    /// because it takes effect later, or because a response has confirmed the state since.
    pub(super) fn is_confirmed(&self, decision: &Decision, conflict: &Conflict) -> bool {
        let (Some(guide), Some((number, zxid))) = (self.guide(), decision.current) else {
            return false;
        };
        if guide.pinned.contains_key(&number) {
            return true;
        }
        if conflict.holders.binary_search(&number).is_ok() {
            return false;
        }
        let paths = &self.replay.tree.paths;
        let is_seen_since = decision
            .changed
            .iter()
            .filter(|aspect| conflict.relevant.binary_search(aspect).is_ok())
            .all(|&aspect| zxid < guide.sightings.last_before(aspect, conflict.first, paths));
        zxid > conflict.last || is_seen_since && self.restarts.trusts_sightings()
    }

    /// Returns the changes of children that precede an unattributed change, if a Stat of the parent
    /// has counted several.
    pub(super) fn counted_changes(&self, unattributed: usize) -> Vec<Change> {
        let observations = &self.replay.unattributed[unattributed].1;
        let ([observation], Some(_)) = (&observations[..], self.guide()) else {
            return Vec::new();
        };
        let Some(stat) = observation.parent_stat else {
            return Vec::new();
        };
        let node = self.replay.tree.node(observation.path);
        let creates =
            (i64::from(stat.cversion) + i64::from(stat.num_children)) / 2 - i64::from(node.creates);
        let deletes = i64::from(node.children) + creates - i64::from(stat.num_children);
        match (creates, deletes) {
            (2.., 0..) | (1, 1..) => vec![Change::ChildCreated(observation.path)],
            (0, 2..) => vec![Change::ChildDeleted(observation.path)],
            (_, _) => Vec::new(),
        }
    }

    /// Keeps the best zxids of each candidate for a mismatch at `place`, with the best alternative
    /// last. `rivals` are the candidates that make the needed changes.
    pub(super) fn select_by_trial(
        &mut self,
        alternatives: &mut Vec<(CandidateIndex, i64)>,
        rivals: &[CandidateIndex],
        (place, item): (i64, ItemKind),
        why: &Mismatch,
    ) {
        let Some(guide) = self.guide.take() else {
            return;
        };
        let last_turn = rivals
            .iter()
            .filter_map(|&number| self.replay.candidate(number).assigned)
            .filter(|&zxid| zxid < place && !self.replay.is_unattributed(zxid))
            .max();
        let unfilled = match (item, why) {
            (ItemKind::Unattributed(index), Mismatch::NothingPlaced) => Some(index as usize),
            (_, _) => None,
        };
        let mut likely = FxHashMap::default();
        let mut ranked = Vec::new();
        // A trial leaves the tree at its zxid, so the later zxids come first.
        alternatives.sort_unstable_by_key(|&(_, zxid)| Reverse(zxid));
        for &(number, zxid) in alternatives.iter() {
            let fills = unfilled.filter(|_| zxid == place);
            let fit = self.try_out(&guide, number, zxid, fills);
            if fit == Fit::Contradicts {
                continue;
            }
            let likely = *likely
                .entry(number)
                .or_insert_with(|| self.likely_zxid(number).unwrap_or(zxid));
            let later = self
                .siblings(number)
                .iter()
                .filter(|&&other| other > number);
            let numbers = later
                .clone()
                .filter_map(|&other| self.listed_number(&guide, other, zxid));
            let pinned = later.filter_map(|other| guide.pinned.get(other).copied());
            let (_, before) = self.among_siblings(number);
            // A late zxid leaves room for the candidates that must come first. A deletion directly
            // before the write that needs it disturbs the fewest responses.
            let only_deletes = matches!(
                self.replay.candidate_op(number),
                None | Some(Op::Delete { .. })
            );
            let is_late =
                (fit == Fit::Premature || only_deletes) != (self.restarts.noise(number, 5) == 4);
            let is_out_of_turn = last_turn.is_some_and(|turn| zxid < turn) && !is_late;
            let fills_gap = self.restarts.prefers_early_zxids()
                && fit <= Fit::Transient
                && !is_late
                && !is_out_of_turn;
            let rank = Rank {
                turn: if fills_gap { zxid } else { place },
                is_new: self.restarts.saved_zxid(number) != Some(zxid),
                score: fit as u64 + self.restarts.noise((number, fills), 8).saturating_sub(4),
                is_indirect: fills.is_none(),
                next_number: numbers.min().unwrap_or(i64::MAX),
                deadline: pinned.fold(before.min(place), i64::min),
                is_out_of_turn,
                noise: self.restarts.noise((number, zxid), 3),
                skipped: self.count_skipped(number),
                distance: if is_late {
                    place - zxid
                } else {
                    (zxid - likely).abs()
                },
            };
            ranked.push((rank, number, zxid));
        }
        ranked.sort_unstable();
        let mut chosen = FxHashSet::default();
        // The end of a session must be able to yield its late zxid to one that cannot be earlier.
        let earliest: FxHashMap<CandidateIndex, i64> = alternatives.iter().copied().collect();
        ranked.retain(|&(_, number, zxid)| {
            chosen.insert((number, zxid == place))
                || self.replay.candidate(number).is_end() && earliest[&number] == zxid
        });
        self.attempt.pruned |= ranked.len() < alternatives.len();
        *alternatives = ranked
            .iter()
            .rev()
            .map(|&(_, number, zxid)| (number, zxid))
            .collect();
        self.guide = Some(guide);
    }

    /// Counts the unassigned writes that directly precede a candidate on its connection.
    fn count_skipped(&self, number: CandidateIndex) -> usize {
        let previous =
            |&number: &CandidateIndex| self.index.as_ref()?.neighbours[number as usize][0];
        std::iter::successors(previous(&number), previous)
            .take_while(|&other| self.replay.candidate(other).assigned.is_none())
            .count()
    }

    /// Applies a candidate at `zxid`, and undoes it. `fills` is the unattributed change at that zxid.
    fn try_out(
        &mut self,
        guide: &Guide<'_>,
        number: CandidateIndex,
        zxid: i64,
        fills: Option<usize>,
    ) -> Fit {
        self.attempt.rewound_to = self.attempt.rewound_to.min(zxid);
        self.replay.tree.rewind(zxid);
        let is_applied = self.replay.apply_candidate(number, zxid).is_ok();
        let mismatch = fills.and_then(|index| self.replay.compare_observations(index).err());
        let fit = match (is_applied, mismatch) {
            (true, None) => self.judge_events(guide, number, zxid),
            (true, Some(why)) if self.lacks_room_for_creates(guide, &why, zxid) => Fit::Contradicts,
            // A sequential node will have another name once the other changes precede it.
            (true, Some(_)) if self.listed_number(guide, number, zxid).is_some() => Fit::Incomplete,
            (true, Some(_)) => self.judge_events(guide, number, zxid).max(Fit::Incomplete),
            (false, _) => Fit::Premature,
        };
        let is_seen = fills.is_some() && guide.pinned.get(&number) == Some(&zxid);
        self.replay.tree.rewind(zxid);
        let is_overtaking = self
            .siblings(number)
            .iter()
            .take_while(|&&other| other < number)
            .any(|&other| {
                guide
                    .pinned
                    .get(&other)
                    .is_some_and(|&pinned| pinned > zxid)
                    || fit < Fit::Incomplete && self.listed_number(guide, other, zxid).is_some()
            });
        match (is_seen, is_overtaking) {
            (true, _) => Fit::Agrees,
            (false, true) => Fit::Contradicts,
            (false, false) => fit,
        }
    }

    /// True if a mismatch at `zxid` needs more creates than there are free zxids since a client last
    /// saw their counter.
    fn lacks_room_for_creates(&self, guide: &Guide<'_>, why: &Mismatch, zxid: i64) -> bool {
        let &Mismatch::Differs(Diff::Stat {
            path,
            field: "children created",
            expected,
            got,
        }) = why
        else {
            return false;
        };
        let paths = &self.replay.tree.paths;
        let window = Window {
            low: guide
                .sightings
                .last_before(create_counter(path), zxid, paths),
            high: zxid,
            marks: &[],
        };
        let missing = usize::try_from(got - expected).unwrap_or(0);
        self.free_zxids
            .count_free(&window, &self.replay.assigned, missing)
            < missing
    }

    /// Compares the nodes that a candidate has just created or deleted with their next sightings.
    fn judge_events(&self, guide: &Guide<'_>, number: CandidateIndex, zxid: i64) -> Fit {
        let paths = &self.replay.tree.paths;
        let is_sequential = self.prefix_of(number).is_some();
        let fits = self
            .replay
            .tree
            .fired()
            .iter()
            .filter_map(|&(event, path)| {
                let exists = match event {
                    EventType::NodeCreated => true,
                    EventType::NodeDeleted => false,
                    EventType::NodeDataChanged | EventType::NodeChildrenChanged => return None,
                };
                let next = guide.sightings.next_presence(path, zxid, paths)?;
                Some(if next.exists == exists {
                    if is_sequential {
                        Fit::Numbered
                    } else {
                        Fit::Agrees
                    }
                } else if self.may_be_undone(path, zxid, next.zxid)
                    && self.listed_number(guide, number, zxid).is_none()
                {
                    Fit::Transient
                } else {
                    Fit::Contradicts
                })
            });
        fits.max().unwrap_or(Fit::Agrees)
    }

    /// True if the create or delete of a node at the zxid `changed` could be undone by `zxid`.
    fn may_be_undone(&self, path: PathId, changed: i64, zxid: i64) -> bool {
        let node = self.replay.tree.node(path);
        let change = if node.exists {
            Change::Deleted
        } else {
            Change::Created
        };
        let candidates = &self.replay.candidates;
        let end = candidates
            .end_of
            .get(node.owner as usize)
            .filter(|_| node.exists);
        let is_closed = end.is_some_and(|&end| self.replay.candidate(end).high <= zxid);
        is_closed
            || candidates
                .providing
                .get(&change(path))
                .into_iter()
                .flatten()
                .chain(end)
                .any(|&number| {
                    let candidate = self.replay.candidate(number);
                    let undoes = |assigned| (changed..=zxid).contains(&assigned);
                    candidate.low < zxid && candidate.assigned.is_none_or(undoes)
                })
    }

    /// Returns the number that the next listing shows for an unassigned sequential create, unless
    /// another create with the same prefix may have made that node.
    fn listed_number(&self, guide: &Guide<'_>, number: CandidateIndex, zxid: i64) -> Option<i64> {
        let prefix = self.prefix_of(number)?;
        if self.replay.candidate(number).assigned.is_some() {
            return None;
        }
        let paths = &self.replay.tree.paths;
        let listed = guide.sightings.next_number(prefix, zxid, paths)?;
        let is_rival = |&other: &CandidateIndex| {
            other != number && self.replay.candidate(other).low < listed.zxid
        };
        (!guide.creates[&prefix].iter().any(is_rival)).then_some(listed.number)
    }

    /// Returns the prefix of a candidate that is a sequential create.
    fn prefix_of(&self, number: CandidateIndex) -> Option<PathId> {
        let request = self
            .replay
            .prepared
            .request(self.replay.candidate(number).request?);
        let is_sequential = matches!(
            request.op,
            Op::Create {
                sequential: true,
                ..
            }
        );
        is_sequential.then_some(request.path)
    }
}
