//! Mutators of notifications for persistent watches (P10 to P12).

use super::watch::{Notified, delayed, doubled, next_reply, of_unknown_path, watches};
use super::{Invocation, Rng, Run};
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

/// Returns the notifications that only a persistent watch of the same connection explains. Each was
/// caused by a completed write, on a path that no indeterminate write can have changed. The flag is
/// set if the connection may also watch the parent's child list.
fn notified_with_parent_flag<'h>(run: &Run<'h>) -> Vec<(Notified<'h>, bool)> {
    let mut registered: BTreeMap<u32, BTreeSet<(&str, WatchMode)>> = BTreeMap::new();
    let replies: BTreeMap<usize, &Invocation<'_>> = run
        .requests
        .iter()
        .map(|request| (request.done, request))
        .collect();
    let once: BTreeSet<(u32, &str)> = run
        .requests
        .iter()
        .filter(|request| watches(request.op))
        .map(|request| (request.process, request.path()))
        .collect();
    let mut found = Vec::new();
    let history: &'h History = run.history;
    for (at, Record { process, body, .. }) in history.records.iter().enumerate() {
        let own = registered.entry(*process).or_default();
        match body {
            Body::Return { result: Ok(_), .. } => {
                match replies.get(&at).map(|request| request.op) {
                    Some(Op::AddWatch { path, mode }) => drop(own.insert((path, *mode))),
                    Some(Op::RemoveWatches { path, .. }) => {
                        own.retain(|(other, _)| *other != &**path)
                    }
                    Some(Op::Close) => own.clear(),
                    Some(_) | None => {}
                }
            }
            Body::Session(_) => own.clear(),
            Body::Notify { zxid, event, path } => {
                let process: u32 = *process;
                let path: &'h str = path;
                let seen = own.iter().any(|stays| sees(stays, *event, path));
                let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
                let listed = own.contains(&(parent, WatchMode::Persistent))
                    || parent.is_empty()
                    || once.contains(&(process, parent));
                let alone = seen && !once.contains(&(process, path));
                if alone && run.writes.contains_key(zxid) && run.is_unambiguous(path) {
                    let zxid = *zxid;
                    let event = *event;
                    let notified = Notified {
                        at,
                        zxid,
                        event,
                        path,
                        process,
                    };
                    found.push((notified, listed));
                }
            }
            _ => {}
        }
    }
    found
}

fn notified<'h>(run: &Run<'h>) -> Vec<Notified<'h>> {
    notified_with_parent_flag(run)
        .into_iter()
        .map(|(notified, _)| notified)
        .collect()
}

/// P10: a notification comes after the next reply that shows the change.
pub fn too_late(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    delayed(run, &notified(run), rng)
}

/// P11: a notification is missing, although the next reply shows the change.
pub fn skipped(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut targets = notified(run);
    targets.retain(|notified| next_reply(run, notified).is_some());
    let mut history = run.history.clone();
    history.records.remove(rng.pick(&targets)?.at);
    Some(history)
}

/// P11: a notification comes twice.
pub fn twice(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    doubled(run, &notified(run), rng)
}

/// P12: a client is notified about a node that never existed.
pub fn without_change(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    of_unknown_path(run, &notified(run), rng)
}

/// P12: a recursive watch is notified of a child list change (ZOOKEEPER-4475).
pub fn child_list_change(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut targets = notified_with_parent_flag(run);
    targets.retain(|(notified, listed)| {
        let changes_existence = matches!(
            notified.event,
            EventType::NodeCreated | EventType::NodeDeleted
        );
        changes_existence && !listed
    });
    let (notified, _) = rng.pick(&targets)?;
    let mut history = run.history.clone();
    let mut list = history.records[notified.at].clone();
    list.body = Body::Notify {
        zxid: notified.zxid,
        event: EventType::NodeChildrenChanged,
        path: notified.path.rsplit_once('/')?.0.into(),
    };
    history.records.insert(notified.at + 1, list);
    Some(history)
}
