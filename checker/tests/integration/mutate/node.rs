//! Mutators of nodes: ephemeral nodes, sequence numbers, multis, Stats, ACLs (P13 to P17, P20).

use super::watch::watches;
use super::{Invocation, Rng, Run};
use gamekeeper_checker::history::*;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the ephemeral nodes whose path was created only once, each with the request that created
/// it.
fn ephemerals<'a, 'h>(run: &'a Run<'h>) -> BTreeMap<&'h str, &'a Invocation<'h>> {
    let mut made: BTreeMap<&str, Vec<&Invocation<'_>>> = BTreeMap::new();
    for request in run.requests.iter().filter(|request| request.is_write()) {
        let path = match request.result {
            Some(Ok(Reply::Path(path) | Reply::Created { path, .. })) => path,
            Some(_) | None => continue,
        };
        made.entry(path).or_default().push(request);
    }
    let is_ephemeral = |op: &Op| matches!(op, Op::Create { ephemeral, .. } if *ephemeral);
    made.retain(|_, creates| creates.len() == 1 && is_ephemeral(creates[0].op));
    made.into_iter()
        .map(|(path, creates)| (path, creates[0]))
        .collect()
}

/// P13: a child list still contains an ephemeral node after its session was closed.
pub fn left_behind(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let closes: BTreeMap<i64, i64> = run
        .requests
        .iter()
        .filter(|request| matches!(request.op, Op::Close) && request.is_write())
        .map(|close| (close.session, close.zxid))
        .collect();
    let mut targets = Vec::new();
    for (path, maker) in ephemerals(run) {
        let Some(&closed) = closes.get(&maker.session) else {
            continue;
        };
        let (parent, name) = path.rsplit_once('/').unwrap_or_default();
        let reads = run.select(|read| {
            read.is_read() && read.zxid >= closed && read.path() == parent && run.is_alone(read)
        });
        targets.extend(reads.into_iter().map(|read| (read, name)));
    }
    let (read, name) = rng.pick(&targets)?;
    let mut response = read.result?.clone();
    match &mut response {
        Ok(Reply::Names(names) | Reply::NamesStat { names, .. }) => names.push(name.into()),
        Ok(_) | Err(_) => return None,
    }
    Some(run.with_reply(read, read.zxid, &response))
}

/// P14: a read does not find an ephemeral node whose session continues to write.
pub fn gone_early(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut last_write: BTreeMap<i64, i64> = BTreeMap::new();
    for request in run.select(|request| request.is_write() && !matches!(request.op, Op::Close)) {
        let last = last_write.entry(request.session).or_default();
        *last = request.zxid.max(*last);
    }
    let targets = run.select(|read| {
        let owner = read.stat().map_or(0, |stat| stat.ephemeral_owner);
        read.is_read()
            && !watches(read.op)
            && last_write.get(&owner).is_some_and(|&last| last > read.zxid)
            && run.is_unambiguous(read.path())
            && run.is_alone(read)
    });
    let read = rng.pick(&targets)?;
    Some(run.with_reply(read, read.zxid, &Err(ErrorCode::NO_NODE)))
}

/// P15: a sequential node gets the preceding number, which another create has already returned.
pub fn duplicate_number(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut targets = Vec::new();
    let mut returned = BTreeSet::new();
    for request in run.select(|request| request.is_write() && run.is_unambiguous(request.path())) {
        let (
            Op::Create {
                sequential: true,
                path,
                ..
            },
            Some(Ok(Reply::Path(made) | Reply::Created { path: made, .. })),
        ) = (request.op, request.result)
        else {
            continue;
        };
        let number = made
            .strip_prefix(&**path)
            .and_then(|digits| digits.parse::<i32>().ok());
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        if let Some(number) = number {
            returned.insert((parent, number));
            targets.push((request, parent, number));
        }
    }
    targets.retain(|(_, parent, number)| returned.contains(&(*parent, number - 1)));
    let (request, _, number) = rng.pick(&targets)?;
    let mut response = request.result?.clone();
    if let Ok(Reply::Path(made) | Reply::Created { path: made, .. }) = &mut response {
        *made = format!("{}{:010}", request.path(), number - 1)
            .as_str()
            .into();
    }
    Some(run.with_reply(request, request.zxid, &response))
}

/// P16: the first part of a successful multi is reported as failed.
pub fn part_fails(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let targets = run.select(|request| {
        matches!(request.result, Some(Ok(Reply::Multi(results))) if results.len() > 1 && results.iter().all(Result::is_ok))
    });
    let multi = rng.pick(&targets)?;
    let mut response = multi.result?.clone();
    if let Ok(Reply::Multi(results)) = &mut response {
        results[0] = Err(ErrorCode::NO_NODE);
    }
    Some(run.with_reply(multi, multi.zxid, &response))
}

/// P17: a Stat has a wrong data length, aversion or ephemeral owner.
pub fn miscounts(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let targets = run.select(|read| {
        read.is_read() && read.stat().is_some() && !read.path().starts_with("/zookeeper")
    });
    let read = rng.pick(&targets)?;
    let mut response = read.result?.clone();
    if let Ok(
        Reply::Stat(stat)
        | Reply::Data { stat, .. }
        | Reply::NamesStat { stat, .. }
        | Reply::Acl { stat, .. },
    ) = &mut response
    {
        match rng.below(3) {
            0 => stat.data_length += 1,
            1 => stat.aversion -= 1,
            _ => stat.ephemeral_owner += 1,
        }
    }
    Some(run.with_reply(read, read.zxid, &response))
}

/// P20: a read of a world-readable node is rejected.
pub fn denied(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let acl_changes = run.select(|request| changes_acl(request.op));
    let targets = run.select(|read| {
        let has_open_acl = !acl_changes
            .iter()
            .any(|change| read.path().starts_with(change.path()));
        let is_persistent = read.stat().is_some_and(|stat| stat.ephemeral_owner == 0);
        read.is_read()
            && is_persistent
            && has_open_acl
            && !watches(read.op)
            && run.is_unambiguous(read.path())
    });
    let read = rng.pick(&targets)?;
    Some(run.with_reply(read, read.zxid, &Err(ErrorCode::NO_AUTH)))
}

fn changes_acl(op: &Op) -> bool {
    match op {
        Op::SetAcl { .. } => true,
        Op::Create { acl, .. } => **acl != *Acl::open(),
        Op::Multi { ops } => ops.iter().any(changes_acl),
        _ => false,
    }
}

/// P20: a rejected read instead returns what another client read from that node.
pub fn allowed(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut targets = Vec::new();
    for read in run.select(|read| read.is_read() && run.is_unambiguous(read.path())) {
        if !matches!(
            (read.op, read.result),
            (Op::Get { .. }, Some(Err(ErrorCode::NO_AUTH)))
        ) {
            continue;
        }
        let permitted = run.requests.iter().find(|other| {
            matches!(other.op, Op::Get { .. })
                && other.path() == read.path()
                && other.is_read()
                && other.newest().is_some_and(|newest| newest <= read.zxid)
        });
        targets.extend(permitted.map(|permitted| (read, permitted)));
    }
    let (read, permitted) = rng.pick(&targets)?;
    Some(run.with_reply(read, read.zxid, permitted.result?))
}
