//! Lists the indeterminate writes and session ends that could explain a mismatch, each with
//! possible zxids.

use super::free_zxids::Window;
use super::needed_changes::{needed_changes, number_of};
use super::{Conflict, Omitted, Search};
use crate::history::{ErrorCode, EventType, Op, Value};
use crate::model::{Diff, NO_PATH};
use crate::replay::apply::{ItemKind, Mismatch};
use crate::replay::candidates::CandidateIndex;
use crate::replay::causes::Reach;
use crate::replay::changes::{Aspect, Change, causes, creates_ephemeral, may_create_name};
use crate::replay::observations::Observation;
use crate::replay::requirements::{Influences, Requirement};
use std::cmp::Reverse;

/// A candidate that could explain a mismatch by taking effect after the zxid `floor`.
#[derive(Clone, Copy)]
struct Provider {
    number: CandidateIndex,
    floor: i64,
}

impl Search<'_, '_, '_> {
    /// Returns the pairs of a candidate and a zxid that could explain a mismatch at zxid `place`,
    /// with the most likely pair last. Candidates that occupy a zxid needed here are added to
    /// `conflict`, and the zxids that are not listed to `omitted`.
    pub(super) fn alternatives(
        &mut self,
        place: i64,
        item: ItemKind,
        why: &Mismatch,
        conflict: &mut Conflict,
        omitted: &mut Omitted,
    ) -> Vec<(CandidateIndex, i64)> {
        let mut alternatives = Vec::new();
        let mut blockers = Vec::new();
        // A read sees the write at its own zxid.
        let bound = match (item, why) {
            (ItemKind::Read(_), Mismatch::Differs(_)) => place.saturating_add(1),
            (_, &Mismatch::Unmet(index)) => {
                self.replay.objections[index as usize].required.since() + 1
            }
            (_, _) => place,
        };
        let mut rivals = Vec::new();
        for Provider { number, floor } in self.candidates_for(place, item, why) {
            self.places(
                number,
                floor,
                bound,
                &mut alternatives,
                &mut blockers,
                omitted,
            );
            rivals.push(number);
        }
        if self.attempt.is_guided {
            alternatives.sort_unstable();
        } else {
            // Writes mostly take effect soon after they were sent, and those sent together take effect
            // together, so the zxid nearest to `likely_zxid` is tried first.
            alternatives.sort_by_cached_key(|&(number, zxid)| {
                let far = self
                    .likely_zxid(number)
                    .map_or(0, |likely| (zxid - likely).abs());
                // Among equally good candidates, prefer the one sent first, so that later ones find a
                // free zxid.
                (Reverse(far), zxid, Reverse(number))
            });
        }
        alternatives.dedup();
        if let (ItemKind::Unattributed(unattributed), Mismatch::NothingPlaced) = (item, why) {
            let begin = alternatives.len();
            for number in self.possible_causes(unattributed as usize) {
                let candidate = self.replay.candidate(number);
                if candidate.assigned.is_some() {
                    if !candidate.fixed {
                        blockers.push(number);
                    }
                    continue;
                }
                if candidate.fits(place) {
                    conflict.rivals.push(number);
                }
                let (after, before) = self.among_siblings(number);
                if place <= after || place >= before {
                    blockers.extend(self.placed_siblings(number));
                } else if self.fits_unattributed(number, place, unattributed as usize) {
                    alternatives.push((number, place));
                }
            }
            alternatives[begin..]
                .sort_by_cached_key(|&(number, _)| !self.leaves_too_few_zxids(number, place));
        }
        if self.attempt.is_guided {
            self.select_by_trial(&mut alternatives, &rivals, (place, item), why);
        }
        conflict.holders.append(&mut blockers);
        rivals.retain(|&number| {
            let candidate = self.replay.candidate(number);
            candidate.assigned.is_none() && candidate.low < bound
        });
        conflict.rivals.append(&mut rivals);
        alternatives
    }

    /// Adds to `found` the possible zxids between `floor` and `bound` for one candidate, and to
    /// `blockers` the assigned candidates that rule out other zxids.
    fn places(
        &mut self,
        number: CandidateIndex,
        floor: i64,
        bound: i64,
        found: &mut Vec<(CandidateIndex, i64)>,
        blockers: &mut Vec<CandidateIndex>,
        omitted: &mut Omitted,
    ) {
        let candidate = self.replay.candidate(number);
        if candidate.assigned.is_some() {
            if !candidate.fixed {
                blockers.push(number);
            }
            return;
        }
        let high = candidate.high.min(bound);
        if high.saturating_sub(candidate.low) <= 1 {
            return;
        }
        let low = candidate.low.max(floor);
        self.attempt.pruned |= low > candidate.low;
        if high - 1 <= low || self.is_pinned(number) {
            self.attempt.pruned = true;
            return;
        }
        let (after, before) = self.among_siblings(number);
        if after > low || before < high {
            blockers.extend(self.placed_siblings(number));
        }
        let mut concerned = Vec::new();
        self.touched(number, &mut concerned);
        let marks = self.marks_of(&concerned);
        let window = Window {
            low: low.max(after),
            high: high.min(before),
            marks: &marks,
        };
        if let Some(likely) = self.likely_zxid(number)
            && self
                .free_zxids
                .is_free(likely, &window, &self.replay.assigned)
        {
            found.push((number, likely));
        }
        if self.attempt.is_guided {
            let first = self
                .free_zxids
                .nth_free(window.low, &self.replay.assigned, 1);
            for zxid in self.restarts.saved_zxid(number).into_iter().chain([first]) {
                if self
                    .free_zxids
                    .is_free(zxid, &window, &self.replay.assigned)
                {
                    found.push((number, zxid));
                }
            }
        }
        let mut visited = Vec::new();
        let visit = |zxid| match zxid {
            Ok(free) => {
                found.push((number, free));
                visited.push(free);
            }
            Err(holder) => {
                blockers.push(holder);
                visited.extend(self.replay.candidate(holder).assigned);
            }
        };
        let truncated = self.free_zxids.visit(&window, &self.replay.assigned, visit);
        visited.push(window.low);
        self.attempt.pruned |= truncated;
        if self.attempt.is_guided {
            self.attempt.pruned = true;
            return;
        }
        for &[zxid, next] in visited.array_windows() {
            if self.free_zxids.untaken_between(zxid, next).is_some() {
                omitted.insert((number, zxid), next);
            }
        }
        self.add_competitors(number, bound, blockers);
    }

    /// Returns, for each aspect, the zxids of the items that change it or depend on it.
    pub(super) fn marks_of(&self, aspects: &[Aspect]) -> Vec<&[i64]> {
        aspects
            .iter()
            .filter_map(|aspect| self.index.as_ref()?.marks.get(aspect).map(Vec::as_slice))
            .collect()
    }

    /// Finds the zxids at which clients saw a change that this candidate could have made, and adds
    /// the candidates that occupy those zxids to `blockers`.
    fn add_competitors(
        &self,
        number: CandidateIndex,
        bound: i64,
        blockers: &mut Vec<CandidateIndex>,
    ) {
        let candidate = self.replay.candidate(number);
        let low = candidate.low.saturating_add(1);
        let high = candidate.high.min(bound).max(low);
        for (&zxid, &holder) in self.replay.assigned.range(low..high) {
            if self.replay.candidate(holder).fixed {
                continue;
            }
            let unattributed = self
                .replay
                .unattributed
                .binary_search_by_key(&zxid, |(zxid, _)| *zxid);
            if unattributed
                .is_ok_and(|unattributed| self.fits_unattributed(number, zxid, unattributed))
            {
                blockers.push(holder);
            }
        }
    }

    /// Returns the candidates that could explain a mismatch. In any explanation, at least one of
    /// them takes effect before the mismatch.
    fn candidates_for(&self, place: i64, item: ItemKind, why: &Mismatch) -> Vec<Provider> {
        let providers_of = |change, reach| {
            let mut numbers = Vec::new();
            self.replay.providers(change, reach, &mut numbers);
            let floor = self.floor(change, place);
            numbers
                .into_iter()
                .map(move |number| Provider { number, floor })
        };
        let mut found = Vec::new();
        match (why, item) {
            (Mismatch::NothingPlaced, ItemKind::Unattributed(unattributed)) => {
                for change in self.counted_changes(unattributed as usize) {
                    found.extend(providers_of(change, Reach::Now));
                }
                let is_ephemeral = |provider: &Provider| {
                    self.replay
                        .candidate_op(provider.number)
                        .is_some_and(creates_ephemeral)
                };
                for change in self.creates_before_end(unattributed as usize) {
                    let creates =
                        Vec::from_iter(providers_of(change, Reach::Ever).filter(is_ephemeral));
                    // An assigned create may have got another name for lack of an earlier sibling.
                    let is_assigned =
                        |create: &Provider| self.replay.candidate(create.number).assigned.is_some();
                    if creates.iter().any(is_assigned)
                        && let Some(sibling) = self.earlier_children(change)
                    {
                        found.extend(providers_of(sibling, Reach::Now));
                    }
                    found.extend(creates);
                }
            }
            (&Mismatch::Unmet(index), _) => {
                let numbers =
                    self.candidates_to_meet(&self.replay.objections[index as usize].required);
                let floor = i64::MIN;
                found.extend(numbers.into_iter().map(|number| Provider { number, floor }));
            }
            (_, _) => {
                for change in self.changes_for(item, why) {
                    found.extend(providers_of(change, Reach::Now));
                }
            }
        }
        found.sort_unstable_by_key(|&Provider { number, floor }| {
            (self.replay.candidate(number).low, number, floor)
        });
        found.dedup_by_key(|provider| provider.number);
        found
    }

    fn candidates_to_meet(&self, required: &Requirement) -> Vec<CandidateIndex> {
        let Influences {
            mut helpful,
            harmful,
        } = self.replay.influences(required);
        // The name of a sequential node depends on the siblings that were created before it.
        let name = self.replay.tree.paths.name(required.path);
        let is_sequential = helpful
            .iter()
            .chain(&harmful)
            .filter_map(|&number| self.replay.candidate_op(number))
            .any(|op| may_create_name(op, name));
        if is_sequential && let Some(change) = self.earlier_children(Change::Created(required.path))
        {
            self.replay.providers(change, Reach::Now, &mut helpful);
        }
        helpful
    }

    fn changes_for(&self, item: ItemKind, why: &Mismatch) -> Vec<Change> {
        let diff = match (why, item) {
            (Mismatch::Differs(diff) | Mismatch::Misplaced(_, Some(diff)), _) => diff,
            (Mismatch::OtherChange(index), ItemKind::Unattributed(unattributed)) => {
                // A sequential node gets a different name if an earlier sibling is missing.
                let (zxid, observations) = &self.replay.unattributed[unattributed as usize];
                let observation = observations[*index];
                let name = self.replay.tree.paths.name(observation.path);
                let op = self.replay.candidate_op(self.replay.assigned[zxid]);
                let is_create = observation.events.contains(&EventType::NodeCreated)
                    && op.is_some_and(|op| may_create_name(op, name));
                let parent = self.replay.tree.paths.parent(observation.path);
                return is_create
                    .then_some(Change::ChildCreated(parent))
                    .into_iter()
                    .collect();
            }
            (Mismatch::Misplaced(_, None) | Mismatch::AfterEnd | Mismatch::Unmet(_), _)
            | (Mismatch::NothingPlaced | Mismatch::OtherChange(_), _) => return Vec::new(),
        };
        let mut changes = needed_changes(diff, &self.replay.tree.paths);
        // Versions only grow, so another set does not help a write that expects an older one.
        if let Mismatch::Misplaced(number, _) = *why
            && let Diff::Outcome {
                expected: Some(ErrorCode::BAD_VERSION),
                path,
                ..
            } = *diff
            && let Some(Op::Set { version, .. } | Op::Delete { version, .. }) =
                self.replay.candidate_op(number)
            && (0..self.replay.tree.node(path).version).contains(version)
        {
            changes = vec![Change::Deleted(path)];
        }
        // The model's pzxid comes from a close that deleted an ephemeral child. If that child had
        // been deleted earlier, the close would not have changed the pzxid.
        if let Diff::Stat {
            path,
            field: "pzxid",
            expected,
            got,
        } = *diff
            && got < expected
            && let Some(close) = self.replay.transaction_at(expected)
            && matches!(self.replay.prepared.request(close).op, Op::Close)
        {
            changes.push(Change::ChildDeleted(path));
        }
        let earlier: Vec<Change> = changes
            .iter()
            .filter_map(|&change| self.earlier_children(change))
            .collect();
        changes.extend(earlier);
        changes
    }

    /// If `change` creates a sequential node, returns the create of a sibling that may have to
    /// precede it. The number in the node's name is the number of children created before it.
    /// Another sibling is therefore needed if too few children have been created so far, or if a
    /// create that could have made this node was applied too early and got a smaller number.
    fn earlier_children(&self, change: Change) -> Option<Change> {
        let Change::Created(path) = change else {
            return None;
        };
        let name = (path != NO_PATH).then(|| self.replay.tree.paths.name(path))?;
        let number = number_of(name)?;
        let parent = self.replay.tree.paths.parent(path);
        let created = Change::ChildCreated(parent);
        let got_another_name = |&number: &CandidateIndex| {
            let op = self.replay.candidate_op(number);
            self.replay.candidate(number).assigned.is_some()
                && op.is_some_and(|op| may_create_name(op, name))
        };
        let too_few = i64::from(self.replay.tree.node(parent).creates) < number;
        let providers = self.replay.candidates.providing.get(&created)?;
        (too_few || providers.iter().any(got_another_name)).then_some(created)
    }

    /// Returns the candidates that may have caused an unattributed change: a change that clients
    /// observed, but that no completed request explains.
    pub(super) fn possible_causes(&self, unattributed: usize) -> Vec<CandidateIndex> {
        let mut found = Vec::new();
        let Some(observation) = self.replay.unattributed[unattributed].1.first() else {
            return found;
        };
        for &event in observation.events {
            for change in causes(event, observation.path) {
                self.replay.providers(change, Reach::Ever, &mut found);
            }
        }
        found.sort_unstable_by_key(|&number| (self.replay.candidate(number).low, number));
        found.dedup();
        found
    }

    /// Returns the creates that may be needed before a session end can explain a change that clients
    /// saw.
    fn creates_before_end(&self, unattributed: usize) -> impl Iterator<Item = Change> {
        self.replay.unattributed[unattributed]
            .1
            .iter()
            .filter_map(|observation| match observation.events[0] {
                EventType::NodeChildrenChanged => Some(Change::ChildCreated(observation.path)),
                EventType::NodeDeleted => Some(Change::Created(observation.path)),
                EventType::NodeCreated | EventType::NodeDataChanged => None,
            })
    }

    /// Returns the exclusive bounds that the assigned candidates of the same session put on a
    /// candidate's zxid. A session's requests take effect in the order sent, and its end comes
    /// last.
    pub(super) fn among_siblings(&self, number: CandidateIndex) -> (i64, i64) {
        let siblings = self.siblings(number);
        let place = |other: &CandidateIndex| self.replay.candidate(*other).assigned;
        let (sent_before, rest) = siblings.split_at(siblings.partition_point(|&at| at < number));
        let after = sent_before.iter().filter_map(place).max();
        let before = rest.iter().filter_map(place).min();
        (after.unwrap_or(i64::MIN), before.unwrap_or(i64::MAX))
    }

    fn placed_siblings(&self, number: CandidateIndex) -> impl Iterator<Item = CandidateIndex> {
        let placed = |other: &CandidateIndex| self.replay.candidate(*other).assigned.is_some();
        self.siblings(number).iter().copied().filter(placed)
    }

    /// All candidates of the same session. Empty for the server-side deletion of a container or
    /// TTL node, which belongs to no session.
    pub(super) fn siblings(&self, number: CandidateIndex) -> &[CandidateIndex] {
        let session = self.replay.candidate(number).session;
        self.replay
            .candidates
            .of_session
            .get(session as usize)
            .map_or(&[], Vec::as_slice)
    }

    /// True if a candidate could have caused the unattributed change at zxid `place`. Clients
    /// observed a change at that zxid, but no completed write has that zxid.
    pub(super) fn fits_unattributed(
        &self,
        number: CandidateIndex,
        place: i64,
        unattributed: usize,
    ) -> bool {
        let candidate = self.replay.candidate(number);
        if !candidate.fits(place) {
            return false;
        }
        let mut observations = self.replay.unattributed[unattributed].1.iter();
        match self.replay.candidate_op(number) {
            Some(op) => {
                let session = self.replay.tree.session_ids[candidate.session as usize];
                observations.all(|observation| self.could_be(op, session, observation))
            }
            // The end of a session and the expiry of a container or TTL node only delete nodes.
            None => observations.all(|observation| {
                let deletions = [EventType::NodeDeleted, EventType::NodeChildrenChanged];
                deletions.contains(&observation.events[0])
            }),
        }
    }

    /// True if a write of the session with this id agrees with what a client saw of one change.
    fn could_be(&self, op: &Op, session: i64, observation: &Observation<'_>) -> bool {
        match op {
            // A later part of the multi may have changed data and version again.
            Op::Multi { ops } => {
                let observation = Observation {
                    data: None,
                    version: None,
                    ..*observation
                };
                ops.iter()
                    .any(|op| self.could_have_done(op, session, &observation))
            }
            op => self.could_have_done(op, session, observation),
        }
    }

    fn could_have_done(&self, op: &Op, session: i64, observation: &Observation<'_>) -> bool {
        let paths = &self.replay.tree.paths;
        let Some(path) = op.path().and_then(|path| paths.find(path)) else {
            return false;
        };
        let is_at = |path| path == observation.path;
        let names = || match op {
            Op::Create {
                sequential: true, ..
            } => may_create_name(op, paths.name(observation.path)),
            _ => is_at(path),
        };
        let below = is_at(paths.parent(path));
        let is_owner = |owner| {
            if creates_ephemeral(op) {
                owner == session
            } else {
                owner == 0 || op.server_deletion().is_some()
            }
        };
        let could = |event: &EventType| match (event, op) {
            (EventType::NodeCreated, Op::Create { data, .. }) => {
                names()
                    && has_same_data(observation, data)
                    && observation.version.is_none_or(|v| v == 0)
                    && observation.owner.is_none_or(is_owner)
            }
            (EventType::NodeDeleted, Op::Delete { .. }) => is_at(path),
            (EventType::NodeDataChanged, Op::Set { data, version, .. }) => {
                let left =
                    |seen: i32| seen > 0 && (*version == -1 || version.wrapping_add(1) == seen);
                is_at(path)
                    && has_same_data(observation, data)
                    && observation.version.is_none_or(left)
            }
            (EventType::NodeChildrenChanged, Op::Create { .. } | Op::Delete { .. }) => below,
            (_, _) => false,
        };
        observation.events.iter().any(could)
    }
}

fn has_same_data(observation: &Observation<'_>, data: &Option<Value>) -> bool {
    observation.data.is_none_or(|seen| seen == data.as_ref())
}
