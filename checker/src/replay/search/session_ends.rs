//! Narrows the range of zxids at which a session can have ended, using reads of its ephemeral
//! nodes.
//!
//! A read that shows an ephemeral node proves that its session had not ended. A read that does not
//! show the node proves that the session had ended, provided that no request can have deleted the
//! node. Without these bounds the search would try every order when dozens of sessions expire
//! together.
//!
//! Only nodes that exactly one request can have created are used. If the bounds of a session
//! contradict each other, they are ignored, and the replay finds the violation.
//!
//! See P13 in `docs/sim/checker.md`.

use crate::history::{ErrorCode, Op, Reply};
use crate::model::{PathId, Paths, SessionIndex};
use crate::replay::candidates::Candidates;
use crate::replay::changes::{Change, may_create_name};
use crate::replay::observations::each_part;
use crate::replay::prepared_history::{PreparedHistory, Request, Role};
use rustc_hash::{FxHashMap, FxHashSet};

/// An ephemeral node that exactly one request can have created.
struct Ephemeral {
    session: SessionIndex,
    /// A zxid at which the node existed.
    from: i64,
    /// The first zxid at which a request may have deleted the node.
    until: i64,
}

pub fn narrow<'h>(
    prepared: &PreparedHistory<'h>,
    paths: &mut Paths<'h>,
    candidates: &mut Candidates,
) {
    let ephemerals = ephemerals(prepared, paths, candidates);
    let mut below: FxHashMap<PathId, Vec<PathId>> = FxHashMap::default();
    for &path in ephemerals.keys() {
        below.entry(paths.parent(path)).or_default().push(path);
    }
    let mut bounds = vec![(i64::MIN, i64::MAX); prepared.sessions.len()];
    let mut listed = FxHashSet::default();
    for request in prepared.with_role(Role::Read) {
        let zxid = request.zxid;
        let mut see = |session: SessionIndex, there: bool| {
            if let Some((low, high)) = bounds.get_mut(session as usize) {
                if there {
                    *low = zxid.max(*low)
                } else {
                    *high = zxid.saturating_add(1).min(*high)
                }
            }
        };
        let is_gone = |each: &Ephemeral| each.from <= zxid && zxid < each.until;
        match request.reply {
            Some(Ok(Reply::Names(names) | Reply::NamesStat { names, .. })) => {
                let Some(below) = below.get(&request.path) else {
                    continue;
                };
                listed.clear();
                listed.extend(names.iter().map(|name| paths.child(request.path, name)));
                for path in below {
                    let each = &ephemerals[path];
                    let there = listed.contains(path);
                    if there || is_gone(each) {
                        see(each.session, there);
                    }
                }
            }
            Some(Ok(Reply::Stat(stat) | Reply::Data { stat, .. } | Reply::Acl { stat, .. })) => {
                see(prepared.index_of_session(stat.ephemeral_owner), true);
            }
            Some(Err(ErrorCode::NO_NODE)) => {
                if let Some(each) = ephemerals.get(&request.path)
                    && is_gone(each)
                {
                    see(each.session, false);
                }
            }
            Some(_) | None => {}
        }
    }
    for (&end, (low, high)) in candidates.end_of.iter().zip(bounds) {
        let end = &mut candidates.list[end as usize];
        let low = end.low.max(low);
        let high = end.high.min(high);
        if high.saturating_sub(low) > 1 {
            end.low = low;
            end.high = high;
        }
    }
}

fn ephemerals<'h>(
    prepared: &PreparedHistory<'h>,
    paths: &mut Paths<'h>,
    candidates: &Candidates,
) -> FxHashMap<PathId, Ephemeral> {
    let mut found: FxHashMap<PathId, Ephemeral> = FxHashMap::default();
    let mut others: FxHashSet<PathId> = FxHashSet::default();
    let mut deletes: Vec<(PathId, i64)> = Vec::new();
    for request in prepared.with_role(Role::Transaction) {
        for (op, reply) in each_part(request) {
            match (op, reply.created_path()) {
                (Op::Create { ephemeral, .. }, Some(path)) => {
                    let path = paths.id(path);
                    let session = request.session;
                    let from = request.zxid;
                    let until = i64::MAX;
                    let one = Ephemeral {
                        session,
                        from,
                        until,
                    };
                    if found.insert(path, one).is_some() || !ephemeral {
                        others.insert(path);
                    }
                }
                (Op::Delete { path, .. }, _) => deletes.push((paths.id(path), request.zxid)),
                (_, _) => {}
            }
        }
    }
    let unacked = |change| candidates.providing.get(&change).into_iter().flatten();
    let unacked = |change| unacked(change).map(|&number| &candidates.list[number as usize]);
    let acked: FxHashSet<PathId> = found.keys().copied().collect();
    found.retain(|&path, _| {
        !others.contains(&path) && unacked_creators(prepared, paths, candidates, path).is_empty()
    });
    found.extend(
        listed_unacked(prepared, paths, candidates)
            .into_iter()
            .filter(|(path, _)| !acked.contains(path)),
    );
    for (&path, one) in &mut found {
        one.until = unacked(Change::Deleted(path))
            .map(|each| each.low + 1)
            .min()
            .unwrap_or(i64::MAX);
    }
    for (path, zxid) in deletes {
        if let Some(one) = found.get_mut(&path) {
            one.until = zxid.min(one.until);
        }
    }
    found
}

/// Returns the ephemeral nodes that a client has listed, and that exactly one indeterminate request
/// can have created.
fn listed_unacked<'h>(
    prepared: &PreparedHistory<'h>,
    paths: &mut Paths<'h>,
    candidates: &Candidates,
) -> Vec<(PathId, Ephemeral)> {
    let mut first_listed: FxHashMap<PathId, i64> = FxHashMap::default();
    for request in prepared.with_role(Role::Read) {
        if let Some(Ok(Reply::Names(names) | Reply::NamesStat { names, .. })) = request.reply
            && candidates
                .providing
                .contains_key(&Change::ChildCreated(request.path))
        {
            for name in names.iter() {
                let first = first_listed
                    .entry(paths.child(request.path, name))
                    .or_insert(i64::MAX);
                *first = request.zxid.min(*first);
            }
        }
    }
    // The initial nodes and the servers' own nodes exist without a request.
    for node in prepared.history.header.start.nodes() {
        first_listed.remove(&paths.id(&node.path));
    }
    first_listed.retain(|&path, _| !paths.name(path).starts_with("/zookeeper"));
    let ephemeral = |(path, from)| match unacked_creators(prepared, paths, candidates, path)[..] {
        [
            &Request {
                op: Op::Create {
                    ephemeral: true, ..
                },
                session,
                ..
            },
        ] => Some((
            path,
            Ephemeral {
                session,
                from,
                until: i64::MAX,
            },
        )),
        _ => None,
    };
    first_listed.into_iter().filter_map(ephemeral).collect()
}

/// Returns the indeterminate requests that may have created a node.
fn unacked_creators<'p, 'h>(
    prepared: &'p PreparedHistory<'h>,
    paths: &Paths<'h>,
    candidates: &Candidates,
    path: PathId,
) -> Vec<&'p Request<'h>> {
    let requests = |change| {
        candidates
            .providing
            .get(&change)
            .into_iter()
            .flatten()
            .filter_map(|&number| Some(prepared.request(candidates.list[number as usize].request?)))
    };
    let siblings = requests(Change::ChildCreated(paths.parent(path)));
    let sequential = siblings.filter(|request| may_create_name(request.op, paths.name(path)));
    requests(Change::Created(path)).chain(sequential).collect()
}
