//! Computes the response that a read should have received.

use super::describe;
use super::effect::Unit;
use crate::history::{Body, ErrorCode, History, Op, Reply, StartNode};
use crate::replay::{Options, end_state_of};
use crate::verdict::{Property, Violation};

/// Maximum number of records in a history that is replayed for an explanation.
const RECORDS_MAX: usize = 5_000_000;

/// Search limit for the replay. It caps both the number of zxids that the search tries and the
/// number of search steps per request.
const EFFORT: u64 = 200;

/// Describes the correct response to the request in `unit`. Returns an empty string if the actual
/// response was correct or the correct one is unknown.
pub fn expected(
    history: &History,
    options: &Options,
    violation: &Violation,
    units: &[Unit],
    unit: &Unit,
) -> String {
    let body = |record: u32| &history.records[record as usize].body;
    let (Body::Invoke { op, .. }, Some(Body::Return { zxid, result, .. })) =
        (body(unit.first), unit.second.map(body))
    else {
        return String::new();
    };
    if violation.state_before.is_empty() {
        return String::new();
    }
    // The replay below does not check permissions, so handle P20 here: a request that wrongly
    // succeeded should have failed with NoAuth. A getACL is the exception, because its violation
    // may be a wrong ACL in the response.
    if violation.property == Property::AccessControl
        && result.is_ok()
        && !matches!(op, Op::GetAcl { .. })
    {
        return ErrorCode::NO_AUTH.to_string();
    }
    let is_read = matches!(op, Op::Exists { .. } | Op::Get { .. } | Op::Children { .. });
    if !is_read || *zxid <= 0 || history.records.len() > RECORDS_MAX {
        return String::new();
    }
    let correct = tree_at(history, options, units, *zxid)
        .and_then(|nodes| reply_of(op, &nodes))
        .map_or(String::new(), |correct| describe::outcome(&correct));
    if correct == describe::outcome(result) {
        String::new()
    } else {
        correct
    }
}

/// Returns all nodes after the writes up to `zxid`. The replay omits reads, because their responses
/// may be wrong.
fn tree_at(
    history: &History,
    options: &Options,
    units: &[Unit],
    zxid: i64,
) -> Option<Vec<StartNode>> {
    let is_kept = |unit: &&Unit| {
        let is_kept = match &history.records[unit.first as usize].body {
            Body::Invoke { op, .. } => op.is_transaction() || op.ignores_tree(),
            Body::Return { .. } | Body::Notify { .. } => false,
            Body::Indeterminate { .. } | Body::Session(_) | Body::Ping { .. } | Body::Final => true,
        };
        is_kept && unit.zxid.is_none_or(|place| place <= zxid)
    };
    let (before, _) = Unit::extract(history, units.iter().filter(is_kept));
    let options = options.limited_to(EFFORT, EFFORT, EFFORT);
    let state = end_state_of(&before, &options, &mut 0);
    state.ok().map(|state| state.nodes)
}

/// Computes the response to a read of `nodes`, which are sorted by path.
fn reply_of(op: &Op, nodes: &[StartNode]) -> Option<Result<Reply, ErrorCode>> {
    let path = op.path()?;
    let Ok(at) = nodes.binary_search_by(|node| node.path.cmp(path)) else {
        return Some(Err(ErrorCode::NO_NODE));
    };
    let data = nodes[at].data.clone();
    let stat = nodes[at].stat;
    let child_of = |node: &StartNode| {
        let name = node.path.strip_prefix(path.trim_end_matches('/'))?;
        let name = name.strip_prefix('/')?;
        (!name.is_empty() && !name.contains('/')).then(|| name.into())
    };
    let names = || nodes.iter().filter_map(child_of).collect();
    match op {
        Op::Exists { .. } => Some(Ok(Reply::Stat(stat))),
        Op::Get { .. } => Some(Ok(Reply::Data { data, stat })),
        Op::Children { stat: false, .. } => Some(Ok(Reply::Names(names()))),
        Op::Children { stat: true, .. } => Some(Ok(Reply::NamesStat {
            names: names(),
            stat,
        })),
        _ => None,
    }
}
