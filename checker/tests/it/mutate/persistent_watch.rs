//! Mutators of notifications for persistent watches (P10 to P12).

use super::watch::{Notified, delayed, doubled, next_reply, of_unknown_path, watches};
use super::{Dice, Invocation, Run};
use gamekeeper_checker::history::*;
use std::collections::{BTreeMap, BTreeSet};

fn sees((path, mode): &(&str, WatchMode), event: EventType, other: &str) -> bool {
    match mode {
        WatchMode::Persistent => *path == other,
        WatchMode::Recursive => {
            let rest = other.strip_prefix(path.trim_end_matches('/'));
            let below = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            below && event != EventType::NodeChildrenChanged
        }
    }
}

/// Returns the notifications that only a persistent watch of the same connection explains, and that
/// a completed write caused on an unambiguous path. The flag is set if the connection may also
/// watch the parent's child list.
fn reported_or_listed<'h>(run: &Run<'h>) -> Vec<(Notified<'h>, bool)> {
    let mut staying: BTreeMap<u32, BTreeSet<(&str, WatchMode)>> = BTreeMap::new();
    let replies: BTreeMap<usize, &Invocation<'_>> =
        run.asked.iter().map(|asked| (asked.done, asked)).collect();
    let once: BTreeSet<(u32, &str)> = run
        .asked
        .iter()
        .filter(|asked| watches(asked.op))
        .map(|asked| (asked.process, asked.path()))
        .collect();
    let mut found = Vec::new();
    let history: &'h History = run.history;
    for (at, Record { process, body, .. }) in history.records.iter().enumerate() {
        let own = staying.entry(*process).or_default();
        match body {
            Body::Return { result: Ok(_), .. } => match replies.get(&at).map(|asked| asked.op) {
                Some(Op::AddWatch { path, mode }) => drop(own.insert((path, *mode))),
                Some(Op::RemoveWatches { path, .. }) => own.retain(|(other, _)| *other != &**path),
                Some(Op::Close) => own.clear(),
                Some(_) | None => {}
            },
            Body::Session(_) => own.clear(),
            Body::Notify { zxid, event, path } => {
                let (process, path): (u32, &'h str) = (*process, path);
                let seen = own.iter().any(|stays| sees(stays, *event, path));
                let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
                let listed = own.contains(&(parent, WatchMode::Persistent))
                    || parent.is_empty()
                    || once.contains(&(process, parent));
                let alone = seen && !once.contains(&(process, path));
                if alone && run.writes.contains_key(zxid) && run.is_clear(path) {
                    let (zxid, event) = (*zxid, *event);
                    let reported = Notified {
                        at,
                        zxid,
                        event,
                        path,
                        process,
                    };
                    found.push((reported, listed));
                }
            }
            Body::Return { .. }
            | Body::Invoke { .. }
            | Body::Lost { .. }
            | Body::Ping { .. }
            | Body::Final => {}
        }
    }
    found
}

fn reported<'h>(run: &Run<'h>) -> Vec<Notified<'h>> {
    let all = reported_or_listed(run).into_iter();
    all.map(|(reported, _)| reported).collect()
}

/// P10: a notification comes after the next reply that shows the change.
pub fn too_late(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    delayed(run, &reported(run), dice)
}

/// P11: a notification is missing, and a later one is not.
pub fn skipped(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut places = reported(run);
    places.retain(|reported| next_reply(run, reported).is_some());
    let mut history = run.history.clone();
    history.records.remove(dice.pick(&places)?.at);
    Some(history)
}

/// P11: a notification comes twice.
pub fn twice(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    doubled(run, &reported(run), dice)
}

/// P12: a notification of a node that never existed.
pub fn of_nothing(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    of_unknown_path(run, &reported(run), dice)
}

/// P12: a recursive watch is notified of a child list change (ZOOKEEPER-4475).
pub fn of_a_list(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut places = reported_or_listed(run);
    places.retain(|(reported, listed)| {
        let came_or_went = matches!(
            reported.event,
            EventType::NodeCreated | EventType::NodeDeleted
        );
        came_or_went && !listed
    });
    let (reported, _) = dice.pick(&places)?;
    let mut history = run.history.clone();
    let mut list = history.records[reported.at].clone();
    list.body = Body::Notify {
        zxid: reported.zxid,
        event: EventType::NodeChildrenChanged,
        path: reported.path.rsplit_once('/')?.0.into(),
    };
    history.records.insert(reported.at + 1, list);
    Some(history)
}
