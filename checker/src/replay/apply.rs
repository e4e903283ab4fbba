//! Applies all writes to a tree in the order of their zxids and compares every response with it.
//!
//! Indeterminate writes (those without a response) and session ends are *candidates*: they may or
//! may not have taken effect. A candidate is applied at the zxid that the servers' log or the
//! search assigns to it. A response that differs from the tree is a [`Mismatch`]. A valid verdict
//! is sound regardless of how the zxids were found, because the final replay compares every
//! response against one order.

use super::candidates::{self, Candidate, CandidateIndex, Candidates, Placements};
use super::changes::creates_ephemeral;
use super::observations::{self, Observation};
use super::options::Options;
use super::prepared_history::{PreparedHistory, Request, RequestIndex, Role};
use super::requirements::Objection;
use super::times::{Times, applied_until};
use crate::certificate::{Effect, Step};
use crate::evaluations::{Comparison, Evaluations};
use crate::history::{EventType, Op};
use crate::model::{AclTable, Caller, Diff, NO_PATH, PathId, Paths, Tree};
use crate::verdict::{Property, Violation};
use std::collections::BTreeSet;

/// A request or an observed change that the replay compares with the tree at a zxid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ItemKind {
    /// A change that clients saw, but that no completed request made. The value is an index into
    /// [`Replay::unattributed`].
    Unattributed(u32),
    /// A completed write.
    Transaction(RequestIndex),
    /// What notifications require of the write. The value is an index into [`Replay::objections`].
    Required(u32),
    /// A read.
    Read(RequestIndex),
}

/// A zxid and what is checked there. The write comes before the reads at the same zxid.
pub type Item = (i64, ItemKind);

/// How an item contradicts the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mismatch {
    /// The response differs from the model.
    Differs(Diff),
    /// A completed write of a session that had already ended.
    AfterEnd,
    /// Clients saw a change at this zxid, but no candidate is assigned to it.
    NothingPlaced,
    /// The candidate assigned to this zxid does not make the change that clients saw. The value is
    /// the index of the contradicted observation.
    OtherChange(usize),
    /// A candidate fails at its assigned zxid. The difference is None if its session had ended.
    Misplaced(CandidateIndex, Option<Diff>),
    /// The requirement with this index is not met.
    Unmet(u32),
}

/// The state of a replay.
pub struct Replay<'c, 'h> {
    pub prepared: &'c PreparedHistory<'h>,
    /// The tree after the writes so far.
    pub tree: Tree<'h>,
    /// The sorted zxids of the changes that clients saw but no completed request made, each with
    /// the clients' observations.
    pub unattributed: Vec<(i64, Vec<Observation<'h>>)>,
    /// Writes without a response, and other changes that may have happened.
    pub candidates: Candidates,
    /// The requirements that earlier orders did not meet.
    pub objections: Vec<Objection>,
    /// The zxid and the index of the furthest requirement at which the replay has failed.
    pub furthest_unmet: Option<(i64, u32)>,
    /// Whether there are candidates. If not, the tree keeps no undo log.
    pub uncertain: bool,
    /// For each request, the zxid that the leader had certainly applied when it validated the
    /// request. Empty for Gamekeeper, which has none of the known bugs that depend on it.
    applied: Vec<i64>,
    pub options: &'c Options,
    pub items: Vec<Item>,
    /// The last comparison of each item. Backtracking overwrites those of an abandoned order.
    comparisons: Vec<Comparison>,
    /// The candidates that take effect, by zxid.
    pub assigned: Placements,
    /// The smallest zxid in `assigned` that has not been applied yet.
    next_assigned: i64,
}

impl<'c, 'h> Replay<'c, 'h> {
    /// Creates a replay. Moves the path and ACL tables from `prepared` into the replay's tree.
    pub fn new(prepared: &'c mut PreparedHistory<'h>, times: &Times, options: &'c Options) -> Self {
        let mut paths = std::mem::replace(&mut prepared.paths, Paths::new());
        let acls = std::mem::replace(&mut prepared.acls, AclTable::new());
        let unattributed = observations::collect(prepared, &mut paths);
        let candidates = candidates::collect(prepared, times, &mut paths);
        let unattributed: Vec<_> = unattributed.into_iter().collect();
        let prepared: &'c PreparedHistory<'h> = prepared;
        let items = items_of(prepared, &unattributed);
        let ids = prepared.sessions.iter().map(|session| session.id).collect();
        let mut tree = Tree::new(&prepared.history.header.start, paths, acls, ids, |id| {
            prepared.index_of_session(id)
        });
        let is_write = |candidate: &Candidate| candidate.request.is_some();
        let uncertain = !unattributed.is_empty()
            || candidates.list.iter().any(is_write)
            || !candidates.batches.is_empty()
            || prepared
                .requests
                .iter()
                .map(|request| request.op)
                .any(creates_ephemeral)
            || prepared.has_removable_nodes();
        if uncertain {
            tree.keep_undo();
        }
        let applied = if prepared.is_gamekeeper() {
            Vec::new()
        } else {
            prepared
                .requests
                .iter()
                .map(|request| times.known_before(applied_until(prepared, request.call)))
                .collect()
        };
        Replay {
            applied,
            prepared,
            tree,
            unattributed,
            candidates,
            objections: Vec::new(),
            furthest_unmet: None,
            uncertain,
            options,
            comparisons: vec![Comparison::default(); items.len()],
            items,
            assigned: Placements::new(),
            next_assigned: i64::MAX,
        }
    }

    pub fn candidate(&self, number: CandidateIndex) -> &Candidate {
        &self.candidates.list[number as usize]
    }

    /// Returns the request of a candidate, if the candidate is an indeterminate write.
    pub fn candidate_op(&self, number: CandidateIndex) -> Option<&'h Op> {
        Some(self.prepared.request(self.candidate(number).request?).op)
    }

    /// All writes in order: completed ones, and candidates with a zxid.
    pub fn order(&self) -> Vec<Step> {
        let effect_of = |request| Effect::Request(self.prepared.request(request).invoke as usize);
        let mut order: Vec<Step> = Vec::new();
        for &(zxid, item) in &self.items {
            if let ItemKind::Transaction(request) = item {
                let effect = effect_of(request);
                order.push(Step { zxid, effect });
            }
        }
        for (&zxid, &number) in &self.assigned {
            let candidate = self.candidate(number);
            let effect = match (candidate.request, candidate.removed) {
                (Some(request), _) => effect_of(request),
                (None, Some(path)) => Effect::DeleteContainer(self.tree.paths.name(path).into()),
                (None, None) => {
                    let session = self.prepared.sessions[candidate.session as usize].id;
                    let name = |path: &PathId| self.tree.paths.name(*path).into();
                    match &candidate.batch {
                        Some(batch) => Effect::CloseBatch {
                            session,
                            paths: batch.iter().map(name).collect(),
                        },
                        None => Effect::End(session),
                    }
                }
            };
            order.push(Step { zxid, effect });
        }
        order.sort_unstable_by_key(|step| step.zxid);
        order
    }

    /// P19: no two requests have the same zxid.
    ///
    /// # Errors
    /// The first pair of requests that share a zxid.
    pub fn check_unique(&self, evaluations: &mut Evaluations) -> Result<(), Box<Violation>> {
        let prepared = self.prepared;
        for pair in self.items.windows(2) {
            if let (zxid, ItemKind::Transaction(first)) = pair[0]
                && let (next, ItemKind::Transaction(second)) = pair[1]
            {
                evaluations.count(Property::ZxidSanity);
                if zxid != next {
                    continue;
                }
                let records = [first, second].map(|number| prepared.request(number).records());
                let reason = format!("two requests completed with the same zxid {zxid:#x}");
                return Err(prepared.violation(Property::ZxidSanity, &records.concat(), reason));
            }
        }
        Ok(())
    }

    /// Assigns each candidate in `placed` its zxid, unless that zxid is greater than the last zxid
    /// that a client saw.
    pub fn assign_all(&mut self, placed: &Placements) {
        let last = self.items.last().map_or(i64::MIN, |(zxid, _)| *zxid);
        for (&place, &number) in placed.range(..=last) {
            self.assign(number, place);
        }
        self.next_assigned = self.assigned_from(i64::MIN);
    }

    pub fn assign(&mut self, number: CandidateIndex, place: i64) {
        self.candidates.list[number as usize].assigned = Some(place);
        self.assigned.insert(place, number);
    }

    /// Rewinds to the start and clears the zxids of all candidates, except those fixed by the
    /// servers' log.
    pub fn reset(&mut self) {
        let list = &mut self.candidates.list;
        self.assigned
            .retain(|_, number| list[*number as usize].fixed);
        for candidate in list.iter_mut().filter(|candidate| !candidate.fixed) {
            candidate.assigned = None;
        }
        self.go_back(i64::MIN);
    }

    /// Adds requirements to the items. The caller must [reset](Self::reset) the replay.
    pub fn require(&mut self, objections: Vec<Objection>) {
        for objection in objections {
            let item = ItemKind::Required(self.objections.len() as u32);
            self.items.push((objection.required.zxid, item));
            self.objections.push(objection);
        }
        self.items.sort();
        self.comparisons
            .resize(self.items.len(), Comparison::default());
    }

    /// Makes a mismatch of each response that only a known bug of Apache ZooKeeper explains.
    pub fn reject_known_bugs(&mut self) {
        self.applied.clear();
    }

    /// Undoes all writes at or after a zxid, and returns the first item at or after that zxid.
    pub fn go_back(&mut self, zxid: i64) -> usize {
        self.tree.rewind(zxid);
        self.next_assigned = self.assigned_from(zxid);
        self.items.partition_point(|&(at, _)| at < zxid)
    }

    /// Pins the candidates to the zxids that the servers' log gives them. The search then assigns
    /// zxids only to the candidates in `open`, which the log cannot tell apart.
    pub fn fix_logged(&mut self, placed: &Placements, open: &BTreeSet<CandidateIndex>) {
        self.assign_all(placed);
        for (number, candidate) in (0..).zip(&mut self.candidates.list) {
            if !open.contains(&number) {
                candidate.fixed = true;
                // Narrow the range to the logged zxid. A candidate that is not in the log did not
                // take effect, so its range becomes empty.
                candidate.low = candidate.assigned.map_or(candidate.low, |place| place - 1);
                let places = 1 + i64::from(candidate.assigned.is_some());
                candidate.high = candidate.low.saturating_add(places);
            }
        }
        self.reset();
    }

    /// Applies the candidates up to the zxid of an item, and compares the item with the tree.
    ///
    /// # Errors
    /// A mismatch, and its zxid.
    pub fn step(&mut self, at: usize) -> Result<(), (i64, Mismatch)> {
        let (zxid, item) = self.items[at];
        self.apply_placed(zxid)?;
        self.tree.comparison = Comparison::default();
        self.check_item(zxid, item).map_err(|why| (zxid, why))?;
        self.comparisons[at] = self.tree.comparison;
        Ok(())
    }

    /// Counts the comparisons of a replay that has reached the end of the history.
    ///
    /// One comparison of a read with the tree decides P6, P9, P16 and P18. It evaluates those for
    /// which the read had something to miss.
    pub fn count_comparisons(&self, evaluations: &mut Evaluations) {
        let mut last_reads: Vec<Option<&Request<'_>>> = vec![None; self.tree.paths.len()];
        for (&(_, item), &comparison) in self.items.iter().zip(&self.comparisons) {
            evaluations.count_comparison(comparison);
            let (ItemKind::Read(read), Some(shown_zxid)) = (item, comparison.shown_zxid) else {
                continue;
            };
            let read = self.prepared.request(read);
            if let Some(write) = self.transaction_at(shown_zxid) {
                let write = self.prepared.request(write);
                evaluations.count_if(write.session != read.session, Property::OneOrder);
                evaluations.count_if(write.ret < read.call, Property::Durability);
                evaluations.count_if(matches!(write.op, Op::Multi { .. }), Property::MultiAtomic);
            }
            if let Some(other) = last_reads[read.path as usize].replace(read) {
                let is_comparable = other.zxid == read.zxid && self.are_on_two_servers(read, other);
                evaluations.count_if(is_comparable, Property::ReplicasAgree);
            }
        }
    }

    /// True if different servers responded. Sessions stand for servers that the history omits.
    fn are_on_two_servers(&self, first: &Request<'_>, second: &Request<'_>) -> bool {
        let records = &self.prepared.history.records;
        match [first, second].map(|request| records[request.done as usize].server) {
            [Some(first), Some(second)] => first != second,
            _ => first.session != second.session,
        }
    }

    /// True if `path` is an ephemeral node whose session cannot have ended by `zxid`.
    pub fn has_live_owner(&self, path: PathId, zxid: i64) -> bool {
        let node = self.tree.node(path);
        let end = self.candidates.end_of.get(node.owner as usize);
        node.exists && end.is_some_and(|&end| self.candidate(end).low >= zxid)
    }

    /// Applies the candidates up to `zxid` that have not been applied.
    fn apply_placed(&mut self, zxid: i64) -> Result<(), (i64, Mismatch)> {
        while self.next_assigned <= zxid {
            let place = self.next_assigned;
            let number = self.assigned[&place];
            self.apply_candidate(number, place)
                .map_err(|diff| (place, Mismatch::Misplaced(number, diff)))?;
            self.next_assigned = self.assigned_from(place + 1);
        }
        Ok(())
    }

    fn assigned_from(&self, zxid: i64) -> i64 {
        self.assigned
            .range(zxid..)
            .next()
            .map_or(i64::MAX, |(&place, _)| place)
    }

    /// Applies a candidate at `place`.
    ///
    /// # Errors
    /// Why it fails; None if its session has ended.
    pub fn apply_candidate(
        &mut self,
        number: CandidateIndex,
        place: i64,
    ) -> Result<(), Option<Diff>> {
        let candidate = &self.candidates.list[number as usize];
        let session = candidate.session;
        let request = candidate.request;
        self.tree.begin(place);
        if let Some(path) = candidate.removed {
            let unused = self.prepared.history.header.container_unused_ms > 0;
            return self.tree.delete_by_server(path, unused).map_err(Some);
        }
        if let Some(batch) = &candidate.batch {
            return self.tree.close_batch(session, batch).map_err(Some);
        }
        let Some(request) = request else {
            self.tree.end(session);
            return Ok(());
        };
        if self.tree.ended(session).is_some() {
            return Err(None);
        }
        self.tree.applied = self.applied_before(request);
        let request = self.prepared.request(request);
        let caller = Caller {
            session,
            identities: request.identities,
            lenient: true,
        };
        let outcome = match request.op {
            Op::Multi { ops } => {
                let outcome = self.tree.multi(ops, |_| caller, |_, _| {});
                outcome.map_err(|(part, code)| (ops[part].path(), code))
            }
            op => {
                let outcome = self.tree.apply(op, request.path, caller);
                outcome.map(|_| ()).map_err(|code| (op.path(), code))
            }
        };
        outcome.map_err(|(path, code)| {
            let path = path.map_or(NO_PATH, |path| self.tree.paths.id(path));
            Some(Diff::should_fail(path, code))
        })
    }

    fn check_item(&mut self, zxid: i64, item: ItemKind) -> Result<(), Mismatch> {
        match item {
            ItemKind::Unattributed(unattributed) => {
                self.check_unattributed(zxid, unattributed as usize)
            }
            ItemKind::Transaction(request) => {
                self.tree.applied = self.applied_before(request);
                let request = self.prepared.request(request);
                self.tree.begin(zxid);
                if self.tree.ended(request.session).is_some() && !matches!(request.op, Op::Close) {
                    return Err(Mismatch::AfterEnd);
                }
                self.tree
                    .write(&request.completed())
                    .map_err(Mismatch::Differs)
            }
            ItemKind::Required(index) => {
                if self.is_met(&self.objections[index as usize].required) {
                    return Ok(());
                }
                self.furthest_unmet = self.furthest_unmet.max(Some((zxid, index)));
                Err(Mismatch::Unmet(index))
            }
            ItemKind::Read(request) => self.check_read(request).map_err(Mismatch::Differs),
        }
    }

    /// Returns the value of [`Tree::applied`] for a request.
    fn applied_before(&self, request: RequestIndex) -> i64 {
        self.applied
            .get(request as usize)
            .copied()
            .unwrap_or(i64::MAX)
    }

    fn check_unattributed(&self, zxid: i64, unattributed: usize) -> Result<(), Mismatch> {
        if !self.assigned.contains_key(&zxid) {
            return Err(Mismatch::NothingPlaced);
        }
        self.compare_observations(unattributed)
    }

    /// True if a client saw a change at `zxid` that no completed request made.
    pub fn is_unattributed(&self, zxid: i64) -> bool {
        self.unattributed
            .binary_search_by_key(&zxid, |(zxid, _)| *zxid)
            .is_ok()
    }

    /// Compares the last write with what clients saw of an unattributed change.
    ///
    /// # Errors
    /// The first mismatch.
    pub fn compare_observations(&self, unattributed: usize) -> Result<(), Mismatch> {
        for (index, observation) in self.unattributed[unattributed].1.iter().enumerate() {
            let node = self.tree.node(observation.path);
            let right = self.tree.fired().iter().any(|(event, path)| {
                *path == observation.path && observation.events.contains(event)
            });
            if !right
                || observation
                    .data
                    .is_some_and(|data| data != node.data.as_ref())
            {
                return Err(Mismatch::OtherChange(index));
            }
            let compare = |field, expected: i32, got: i32| {
                if expected == got {
                    return Ok(());
                }
                Err(Mismatch::Differs(Diff::Stat {
                    path: observation.path,
                    field,
                    expected: expected.into(),
                    got: got.into(),
                }))
            };
            if let Some(stat) = observation.parent_stat {
                let created = stat.cversion.wrapping_add(stat.num_children) / 2;
                compare("children created", node.creates, created)?;
                compare("numChildren", node.children, stat.num_children)?;
            }
            if let Some(version) = observation.version {
                compare("version", node.version, version)?;
            }
        }
        Ok(())
    }

    /// True if `event` on a path certainly happened at `zxid`: a completed write caused it, or a
    /// client saw it.
    pub fn certainly_fired(&self, zxid: i64, event: EventType, path: PathId) -> bool {
        if self.transaction_at(zxid).is_some() {
            return true;
        }
        let unattributed = self
            .unattributed
            .binary_search_by_key(&zxid, |(zxid, _)| *zxid);
        let observation = unattributed.map_or(&[][..], |unattributed| {
            self.unattributed[unattributed].1.as_slice()
        });
        observation
            .iter()
            .any(|observation| (observation.path, observation.events[0]) == (path, event))
    }

    /// The completed transaction at a zxid.
    pub fn transaction_at(&self, zxid: i64) -> Option<RequestIndex> {
        let start = self.items.partition_point(|&(at, _)| at < zxid);
        self.items[start..]
            .iter()
            .take_while(|&&(at, _)| at == zxid)
            .find_map(|&(_, item)| match item {
                ItemKind::Transaction(request) => Some(request),
                ItemKind::Unattributed(_) | ItemKind::Required(_) | ItemKind::Read(_) => None,
            })
    }

    /// The reads at a zxid.
    pub fn reads_at(&self, zxid: i64) -> impl Iterator<Item = RequestIndex> + '_ {
        let start = self.items.partition_point(|&(at, _)| at < zxid);
        self.items[start..]
            .iter()
            .take_while(move |&&(at, _)| at == zxid)
            .filter_map(|&(_, item)| match item {
                ItemKind::Read(request) => Some(request),
                ItemKind::Unattributed(_) | ItemKind::Transaction(_) | ItemKind::Required(_) => {
                    None
                }
            })
    }

    /// Compares the response to a read with the current tree.
    ///
    /// # Errors
    /// The first difference.
    pub fn check_read(&mut self, request: RequestIndex) -> Result<(), Diff> {
        let request = self.prepared.request(request);
        let must_exist =
            !request.op.ignores_tree() && self.has_live_owner(request.path, request.zxid);
        self.tree
            .comparison
            .note_if(must_exist, Property::NoEarlyExpiry);
        self.tree
            .read(&request.completed(), self.prepared.is_gamekeeper())
    }
}

fn items_of(
    prepared: &PreparedHistory<'_>,
    unattributed: &[(i64, Vec<Observation<'_>>)],
) -> Vec<Item> {
    let mut items = Vec::with_capacity(prepared.requests.len() + unattributed.len());
    for (index, (zxid, _)) in (0..).zip(unattributed) {
        items.push((*zxid, ItemKind::Unattributed(index)));
    }
    for (index, request) in prepared.requests.iter().enumerate() {
        match request.role {
            Role::Transaction => items.push((request.zxid, ItemKind::Transaction(index as u32))),
            Role::Read => items.push((request.zxid, ItemKind::Read(index as u32))),
            Role::Sync | Role::Indeterminate | Role::Irrelevant => {}
        }
    }
    items.sort();
    items
}
