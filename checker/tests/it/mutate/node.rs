//! Mutators of nodes: ephemeral nodes, sequence numbers, multis, Stats, ACLs (P13 to P17, P20).

use super::watch::watches;
use super::{Dice, Invocation, Run};
use gamekeeper_checker::history::*;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the ephemeral nodes whose path was created only once, each with the request that created
/// it.
fn ephemerals<'a, 'h>(run: &'a Run<'h>) -> BTreeMap<&'h str, &'a Invocation<'h>> {
    let mut made: BTreeMap<&str, Vec<&Invocation<'_>>> = BTreeMap::new();
    for asked in run.asked.iter().filter(|asked| asked.is_write()) {
        let path = match asked.result {
            Some(Ok(Reply::Path(path) | Reply::Created { path, .. })) => path,
            Some(_) | None => continue,
        };
        made.entry(path).or_default().push(asked);
    }
    let once = made
        .into_iter()
        .filter_map(|(path, makers)| match makers[..] {
            [maker]
                if matches!(
                    maker.op,
                    Op::Create {
                        ephemeral: true,
                        ..
                    }
                ) =>
            {
                Some((path, maker))
            }
            _ => None,
        });
    once.collect()
}

/// P13: a list of children after the close still has the ephemeral.
pub fn left_behind(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let closes: BTreeMap<i64, i64> = run
        .asked
        .iter()
        .filter(|asked| matches!(asked.op, Op::Close) && asked.is_write())
        .map(|close| (close.session, close.zxid))
        .collect();
    let mut places = Vec::new();
    for (path, maker) in ephemerals(run) {
        let Some(&closed) = closes.get(&maker.session) else {
            continue;
        };
        let (parent, name) = path.rsplit_once('/').unwrap_or_default();
        let after = run
            .asked
            .iter()
            .filter(|read| read.is_read() && read.zxid >= closed);
        places.extend(
            after
                .filter(|read| read.path() == parent && run.is_alone(read))
                .map(|read| (read, name)),
        );
    }
    let (read, name) = dice.pick(&places)?;
    let mut reported = read.result?.clone();
    match &mut reported {
        Ok(Reply::Names(names) | Reply::NamesStat { names, .. }) => names.push(name.into()),
        Ok(_) | Err(_) => return None,
    }
    Some(run.with_reply(read, read.zxid, &reported))
}

/// P14: a read does not find an ephemeral node whose session continues to write.
pub fn gone_early(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut last_write: BTreeMap<i64, i64> = BTreeMap::new();
    for asked in run
        .asked
        .iter()
        .filter(|asked| asked.is_write() && !matches!(asked.op, Op::Close))
    {
        let last = last_write.entry(asked.session).or_default();
        *last = asked.zxid.max(*last);
    }
    let places: Vec<&Invocation<'_>> = run
        .asked
        .iter()
        .filter(|read| {
            let owner = read.stat().map_or(0, |stat| stat.ephemeral_owner);
            read.is_read()
                && !watches(read.op)
                && last_write.get(&owner).is_some_and(|&last| last > read.zxid)
                && run.is_clear(read.path())
                && run.is_alone(read)
        })
        .collect();
    let read = dice.pick(&places)?;
    Some(run.with_reply(read, read.zxid, &Err(ErrorCode::NO_NODE)))
}

/// P15: a sequential node gets the preceding number, which another create has already returned.
pub fn number_again(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let (mut places, mut reported) = (Vec::new(), BTreeSet::new());
    for asked in run
        .asked
        .iter()
        .filter(|asked| asked.is_write() && run.is_clear(asked.path()))
    {
        let (
            Op::Create {
                sequential: true,
                path,
                ..
            },
            Some(Ok(Reply::Path(made) | Reply::Created { path: made, .. })),
        ) = (asked.op, asked.result)
        else {
            continue;
        };
        let number = made
            .strip_prefix(&**path)
            .and_then(|digits| digits.parse::<i32>().ok());
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        if let Some(number) = number {
            reported.insert((parent, number));
            places.push((asked, parent, number));
        }
    }
    places.retain(|(_, parent, number)| reported.contains(&(*parent, number - 1)));
    let (asked, _, number) = dice.pick(&places)?;
    let mut reported = asked.result?.clone();
    if let Ok(Reply::Path(made) | Reply::Created { path: made, .. }) = &mut reported {
        *made = format!("{}{:010}", asked.path(), number - 1)
            .as_str()
            .into();
    }
    Some(run.with_reply(asked, asked.zxid, &reported))
}

/// P16: the first part of a successful multi is reported as failed.
pub fn part_fails(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let places: Vec<&Invocation<'_>> = run.asked.iter().filter(|asked| {
        matches!(asked.result, Some(Ok(Reply::Multi(results))) if results.len() > 1 && results.iter().all(Result::is_ok))
    }).collect();
    let multi = dice.pick(&places)?;
    let mut reported = multi.result?.clone();
    if let Ok(Reply::Multi(results)) = &mut reported {
        results[0] = Err(ErrorCode::NO_NODE);
    }
    Some(run.with_reply(multi, multi.zxid, &reported))
}

/// P17: a Stat has a wrong data length, aversion or ephemeral owner.
pub fn miscounts(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let places: Vec<&Invocation<'_>> = run
        .asked
        .iter()
        .filter(|read| {
            read.is_read() && read.stat().is_some() && !read.path().starts_with("/zookeeper")
        })
        .collect();
    let read = dice.pick(&places)?;
    let mut reported = read.result?.clone();
    if let Ok(
        Reply::Stat(stat)
        | Reply::Data { stat, .. }
        | Reply::NamesStat { stat, .. }
        | Reply::Acl { stat, .. },
    ) = &mut reported
    {
        match dice.below(3) {
            0 => stat.data_length += 1,
            1 => stat.aversion -= 1,
            _ => stat.ephemeral_owner += 1,
        }
    }
    Some(run.with_reply(read, read.zxid, &reported))
}

/// P20: a read of a world-readable node is rejected.
pub fn denied(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let closed: Vec<&str> = run
        .asked
        .iter()
        .filter(|asked| changes_rights(asked.op))
        .map(Invocation::path)
        .collect();
    let places: Vec<&Invocation<'_>> = run
        .asked
        .iter()
        .filter(|read| {
            let open = !closed.iter().any(|closed| read.path().starts_with(closed));
            let stays = read.stat().is_some_and(|stat| stat.ephemeral_owner == 0);
            read.is_read() && stays && open && !watches(read.op) && run.is_clear(read.path())
        })
        .collect();
    let read = dice.pick(&places)?;
    Some(run.with_reply(read, read.zxid, &Err(ErrorCode::NO_AUTH)))
}

fn changes_rights(op: &Op) -> bool {
    match op {
        Op::SetAcl { .. } => true,
        Op::Create { acl, .. } => **acl != *Acl::open(),
        Op::Multi { ops } => ops.iter().any(changes_rights),
        _ => false,
    }
}

/// P20: a rejected read instead returns what another client read there.
pub fn allowed(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut places = Vec::new();
    for read in run
        .asked
        .iter()
        .filter(|read| read.is_read() && run.is_clear(read.path()))
    {
        if !matches!(
            (read.op, read.result),
            (Op::Get { .. }, Some(Err(ErrorCode::NO_AUTH)))
        ) {
            continue;
        }
        let may = run.asked.iter().find(|other| {
            matches!(other.op, Op::Get { .. })
                && other.path() == read.path()
                && other.is_read()
                && other.newest().is_some_and(|newest| newest <= read.zxid)
        });
        places.extend(may.map(|may| (read, may)));
    }
    let (read, may) = dice.pick(&places)?;
    Some(run.with_reply(read, read.zxid, may.result?))
}
