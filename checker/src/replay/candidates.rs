//! Changes that may have happened although no client received a response: indeterminate writes,
//! session ends, and deletions of containers and TTL nodes by the servers. If the servers' log is
//! available, it lists these deletions; otherwise any such node may have been deleted.
//!
//! Each of these *candidates* has a range of possible zxids. For a write, the lower bound is the
//! greatest zxid that any client had seen before the request was sent, or that its own session saw
//! in an earlier request. The upper bound is the zxid of the session's next completed write,
//! because the servers reject requests from an old connection after that.

use super::changes::{Change, each_change};
use super::observations::each_part;
use super::prepared_history::{PreparedHistory, RequestIndex, Role};
use super::times::Times;
use crate::history::{Op, Path, ServerDeletion, TxnKind};
use crate::model::{NO_SESSION, PathId, Paths, SessionIndex};
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;

pub type CandidateIndex = u32;

/// Candidates by zxid.
pub type Placements = BTreeMap<i64, CandidateIndex>;

#[derive(Debug, Clone)]
pub struct Candidate {
    /// The indeterminate write; None for the end of a session or the expiry of a container or TTL node.
    pub request: Option<RequestIndex>,
    /// The container or TTL node that the servers removed.
    pub removed: Option<PathId>,
    /// The ephemeral nodes that one batch of the session's close deletes.
    pub batch: Option<Box<[PathId]>>,
    /// [`NO_SESSION`] for the expiry of a container or TTL node.
    pub session: SessionIndex,
    /// Exclusive lower bound of the zxid.
    pub low: i64,
    /// Exclusive upper bound of the zxid.
    pub high: i64,
    /// The zxid at which the candidate takes effect, if one has been assigned.
    pub assigned: Option<i64>,
    /// Whether the servers' log, rather than the search, determines `assigned`.
    pub fixed: bool,
}

impl Candidate {
    /// Creates an unassigned candidate for the end of `session`. The other kinds of candidate
    /// override `request`, `removed` or `batch`.
    fn new(session: SessionIndex, low: i64, high: i64) -> Self {
        Candidate {
            request: None,
            removed: None,
            batch: None,
            session,
            low,
            high,
            assigned: None,
            fixed: false,
        }
    }

    /// True if `zxid` is within the candidate's range.
    pub fn fits(&self, zxid: i64) -> bool {
        self.low < zxid && zxid < self.high
    }

    /// True if the candidate is the end of a session.
    pub fn is_end(&self) -> bool {
        self.request.is_none() && self.removed.is_none() && self.batch.is_none()
    }
}

pub struct Candidates {
    /// Indexed by [`CandidateIndex`].
    pub list: Vec<Candidate>,
    /// For each change, the candidates that make it if they succeed.
    pub providing: FxHashMap<Change, Vec<CandidateIndex>>,
    /// The candidates of each session: writes in the order sent, then its end.
    pub of_session: Vec<Vec<CandidateIndex>>,
    /// The candidate that ends each session.
    pub end_of: Vec<CandidateIndex>,
    /// The batches in which the servers closed large sessions, by their zxids in the log.
    pub batches: Placements,
}

/// Collects the candidates of a history.
pub fn collect<'h>(
    prepared: &PreparedHistory<'h>,
    times: &Times,
    paths: &mut Paths<'h>,
) -> Candidates {
    let mut candidates = Candidates {
        list: Vec::new(),
        providing: FxHashMap::default(),
        of_session: vec![Vec::new(); prepared.sessions.len()],
        end_of: Vec::new(),
        batches: Placements::new(),
    };
    let known_before = |time| times.known_before(time).max(prepared.start_zxid);
    let mut last_seen = vec![0i64; prepared.sessions.len()];
    let mut last_write = vec![0i64; prepared.sessions.len()];
    let mut close = vec![i64::MAX; prepared.sessions.len()];
    // Candidates of each session that have no upper bound yet.
    let mut open: Vec<Vec<CandidateIndex>> = vec![Vec::new(); prepared.sessions.len()];
    for (index, request) in prepared.requests.iter().enumerate() {
        let session = request.session as usize;
        if session >= prepared.sessions.len() {
            continue;
        }
        match request.role {
            Role::Transaction => {
                for candidate in open[session].drain(..) {
                    candidates.list[candidate as usize].high = request.zxid;
                }
                last_seen[session] = last_seen[session].max(request.zxid);
                if matches!(request.op, Op::Close) && matches!(request.reply, Some(Ok(_))) {
                    close[session] = request.zxid;
                } else {
                    last_write[session] = request.zxid;
                }
            }
            Role::Read | Role::Sync => last_seen[session] = last_seen[session].max(request.zxid),
            Role::Indeterminate if !matches!(request.op, Op::Close) => {
                let number = candidates.list.len() as CandidateIndex;
                each_change(request.op, paths, &mut |change| {
                    candidates.providing.entry(change).or_default().push(number);
                });
                let low = known_before(request.call).max(last_seen[session]);
                candidates.list.push(Candidate {
                    request: Some(index as RequestIndex),
                    ..Candidate::new(request.session, low, i64::MAX)
                });
                candidates.of_session[session].push(number);
                open[session].push(number);
            }
            Role::Indeterminate | Role::Irrelevant => {}
        }
    }
    for (session, known) in prepared.sessions.iter().enumerate() {
        let expiry = prepared.earliest_expiry(known);
        // A completed close is replayed as an ordinary write, so this candidate then stands only
        // for an expiry before that close. An indeterminate close may have ended the session at any
        // time after it was sent.
        let begin = match known.close_sent {
            Some(sent) if close[session] == i64::MAX => sent.min(expiry),
            _ => expiry,
        };
        let number = candidates.list.len() as CandidateIndex;
        candidates.of_session[session].push(number);
        candidates.end_of.push(number);
        let low = known_before(begin).max(last_write[session]);
        let end = Candidate::new(session as SessionIndex, low, close[session]);
        candidates.list.push(end);
    }
    for txn in &prepared.history.txns {
        if let TxnKind::CloseBatch(batch) = &txn.kind
            && prepared.is_gamekeeper()
            && let Some(&session) = prepared.session_index.get(&txn.session)
        {
            let known = &prepared.sessions[session as usize];
            let begin = prepared.earliest_end(known);
            let number = candidates.list.len() as CandidateIndex;
            candidates.batches.insert(txn.zxid, number);
            candidates.list.push(Candidate {
                batch: Some(batch.paths.iter().map(|path| paths.id(path)).collect()),
                ..Candidate::new(session, known_before(begin), close[session as usize])
            });
        }
    }
    let mut removals: Vec<(&Path, i64, i64)> = Vec::new();
    for txn in &prepared.history.txns {
        if let TxnKind::DeleteContainer(name) = &txn.kind {
            let known = times.known_before(live_until(prepared, name, txn.zxid));
            removals.push((name, known.max(txn.zxid - 1), txn.zxid + 1));
        }
    }
    if prepared.history.txns.is_empty() {
        removals.extend(
            removable(prepared)
                .into_iter()
                .map(|(name, since)| (name, known_before(since), i64::MAX)),
        );
    }
    for (name, low, high) in removals {
        let number = candidates.list.len() as CandidateIndex;
        let path = paths.id(name);
        let changes = [
            Change::Deleted(path),
            Change::ChildDeleted(paths.parent(path)),
        ];
        for change in changes {
            candidates.providing.entry(change).or_default().push(number);
        }
        candidates.list.push(Candidate {
            removed: Some(path),
            ..Candidate::new(NO_SESSION, low, high)
        });
    }
    candidates
}

/// Returns the containers and TTL nodes that existed or may have existed, each with the earliest
/// time at which the servers may have deleted it. Sequential nodes from indeterminate creates are
/// omitted, because their names are unknown.
fn removable<'h>(prepared: &PreparedHistory<'h>) -> Vec<(&'h Path, u64)> {
    let mut found: Vec<_> = prepared
        .history
        .header
        .start
        .nodes()
        .iter()
        .filter(|node| node.server_deletion.is_some())
        .map(|node| (&node.path, 0))
        .collect();
    for request in &prepared.requests {
        let requested = request.op.parts().iter().map(|op| (op, None));
        let parts: Vec<(&Op, Option<&Path>)> = match request.role {
            Role::Indeterminate => requested.collect(),
            _ => each_part(request)
                .into_iter()
                .map(|(op, reply)| (op, reply.created_path()))
                .collect(),
        };
        for (op, created) in parts {
            if let Op::Create {
                path,
                sequential,
                server_deletion: Some(_),
                ..
            } = op
                && let Some(path) = created.or(if *sequential { None } else { Some(path) })
            {
                let ttl_ns = ttl_ns(prepared, ttl_ms_of(op));
                found.push((path, request.call.saturating_add(ttl_ns)));
            }
        }
    }
    found
}

/// Returns the TTL of the node that a request creates, or 0 if it does not create a TTL node.
fn ttl_ms_of(op: &Op) -> u64 {
    match op.server_deletion() {
        Some(ServerDeletion::Ttl(ms)) => ms,
        Some(ServerDeletion::Container) | None => 0,
    }
}

/// Returns the minimum duration of a TTL on the recorder's clock.
fn ttl_ns(prepared: &PreparedHistory<'_>, ttl_ms: u64) -> u64 {
    let ns_each = 1_000_000 - prepared.history.header.clock_drift_ppm.min(1_000_000);
    ttl_ms.saturating_mul(ns_each)
}

/// Returns the earliest time at which the servers may have deleted the TTL node at `path`: one TTL
/// after the last completed write to it before `zxid`. For other nodes the TTL counts as 0.
fn live_until(prepared: &PreparedHistory<'_>, path: &str, zxid: i64) -> u64 {
    let mut ttl_ms = 0;
    let mut changed = 0;
    let mut writes: Vec<_> = prepared
        .with_role(Role::Transaction)
        .filter(|request| request.zxid < zxid)
        .collect();
    // The last create determines the TTL, and it need not be the one that was sent last.
    writes.sort_by_key(|request| request.zxid);
    for request in writes {
        for (op, reply) in each_part(request) {
            let is_created = reply
                .created_path()
                .is_some_and(|created| **created == *path);
            match op {
                Op::Create { .. } if is_created => ttl_ms = ttl_ms_of(op),
                Op::Set { path: set, .. } if **set == *path => {}
                _ => continue,
            }
            changed = request.call.max(changed);
        }
    }
    // An indeterminate create may have recreated the node with a shorter TTL.
    for op in prepared
        .with_role(Role::Indeterminate)
        .flat_map(|request| request.op.parts())
    {
        if let Op::Create {
            path: requested,
            sequential,
            ..
        } = op
            && (**requested == *path || *sequential && path.starts_with(&**requested))
        {
            ttl_ms = ttl_ms.min(ttl_ms_of(op));
        }
    }
    changed.saturating_add(ttl_ns(prepared, ttl_ms))
}
