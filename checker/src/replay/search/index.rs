//! Lookup tables for the search, built once at the first mismatch. They do not depend on the zxids
//! assigned to candidates.

use super::needed_changes::aspects;
use super::session_ends;
use crate::history::Op;
use crate::model::{Paths, SessionIndex};
use crate::replay::apply::{ItemKind, Replay};
use crate::replay::candidates::{CandidateIndex, Candidates};
use crate::replay::changes::{Aspect, child_list, create_counter, creates_ephemeral, node_state};
use crate::replay::prepared_history::{PreparedHistory, Role};
use crate::replay::requirements::Objection;
use rustc_hash::FxHashMap;

pub struct SearchIndex {
    /// The zxids of the items that change or depend on an aspect, sorted.
    pub marks: FxHashMap<Aspect, Vec<i64>>,
    /// For each candidate, the indeterminate writes directly before and after it on the same
    /// connection. The end of a session counts as such a write if the client sent a close that got
    /// no response.
    pub neighbours: Vec<[Option<CandidateIndex>; 2]>,
}

impl SearchIndex {
    pub fn of(replay: &mut Replay<'_, '_>) -> SearchIndex {
        let neighbours = neighbours(replay.prepared, &replay.candidates);
        let paths = &mut replay.tree.paths;
        session_ends::narrow(replay.prepared, paths, &mut replay.candidates);
        SearchIndex {
            marks: marks(replay),
            neighbours,
        }
    }
}

fn neighbours(
    prepared: &PreparedHistory<'_>,
    candidates: &Candidates,
) -> Vec<[Option<CandidateIndex>; 2]> {
    let list = &candidates.list;
    let mut neighbours = vec![[None, None]; list.len()];
    let mut last: FxHashMap<(SessionIndex, u32), CandidateIndex> = FxHashMap::default();
    for (number, candidate) in (0..).zip(list) {
        let Some(request) = candidate.request else {
            continue;
        };
        let connection = prepared.request(request).connection;
        if let Some(before) = last.insert((candidate.session, connection), number) {
            neighbours[number as usize][0] = Some(before);
            neighbours[before as usize][1] = Some(number);
        }
    }
    for request in prepared.with_role(Role::Indeterminate) {
        if matches!(request.op, Op::Close)
            && let Some(siblings) = candidates.of_session.get(request.session as usize)
            && let [.., last, end] = siblings[..]
        {
            neighbours[end as usize][0] = Some(last);
            neighbours[last as usize][1] = Some(end);
        }
    }
    neighbours
}

fn marks(replay: &mut Replay<'_, '_>) -> FxHashMap<Aspect, Vec<i64>> {
    let prepared = replay.prepared;
    let paths = &mut replay.tree.paths;
    let ephemerals = requested_ephemerals(prepared, paths);
    let mut marks: FxHashMap<Aspect, Vec<i64>> = FxHashMap::default();
    let mut concerned: Vec<Aspect> = Vec::new();
    for &(zxid, item) in &replay.items {
        match item {
            ItemKind::Unattributed(unattributed) => {
                for observation in &replay.unattributed[unattributed as usize].1 {
                    let parent = paths.parent(observation.path);
                    concerned.extend([node_state(observation.path), child_list(observation.path)]);
                    concerned.extend([node_state(parent), child_list(parent)]);
                    concerned.extend([create_counter(observation.path), create_counter(parent)]);
                }
            }
            ItemKind::Transaction(request) => {
                let request = prepared.request(request);
                aspects(request.op, paths, &mut concerned);
                if matches!(request.op, Op::Close) {
                    concerned.extend(ephemerals.get(&request.session).into_iter().flatten());
                }
            }
            ItemKind::Required(_) => {}
            ItemKind::Read(request) => {
                let request = prepared.request(request);
                let path = request.path;
                concerned.extend([node_state(path), child_list(path), create_counter(path)]);
                match request.op {
                    Op::AllChildrenNumber { .. } => {
                        concerned.extend(paths.parents_in_subtree(path).map(child_list));
                    }
                    Op::Ephemerals { .. } => {
                        concerned.extend(ephemerals.get(&request.session).into_iter().flatten());
                    }
                    _ => {}
                }
            }
        }
        for aspect in concerned.drain(..) {
            let list = marks.entry(aspect).or_default();
            if list.last() != Some(&zxid) {
                list.push(zxid);
            }
        }
    }
    for Objection { required, .. } in &replay.objections {
        for aspect in [node_state(required.path), child_list(required.path)] {
            let list = marks.entry(aspect).or_default();
            for zxid in [required.since(), required.zxid] {
                if let Err(at) = list.binary_search(&zxid) {
                    list.insert(at, zxid);
                }
            }
        }
    }
    marks
}

/// Returns the aspects that the end of each session may change, which are those of the ephemeral
/// nodes that the session tried to create or owned in the start state.
fn requested_ephemerals<'h>(
    prepared: &PreparedHistory<'h>,
    paths: &mut Paths<'h>,
) -> FxHashMap<SessionIndex, Vec<Aspect>> {
    let mut requested: FxHashMap<SessionIndex, Vec<Aspect>> = FxHashMap::default();
    for request in prepared
        .requests
        .iter()
        .filter(|request| creates_ephemeral(request.op))
    {
        aspects(
            request.op,
            paths,
            requested.entry(request.session).or_default(),
        );
    }
    for node in prepared
        .history
        .header
        .start
        .nodes()
        .iter()
        .filter(|node| node.stat.ephemeral_owner != 0)
    {
        let owner = prepared.index_of_session(node.stat.ephemeral_owner);
        let aspect = node_state(paths.id(&node.path));
        requested.entry(owner).or_default().push(aspect);
    }
    for list in requested.values_mut() {
        list.sort_unstable();
        list.dedup();
    }
    requested
}
