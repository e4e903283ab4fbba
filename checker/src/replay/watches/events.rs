//! Looks up the events, recorded during the replay, on which watches fire.
//!
//! See P10 to P12 in `docs/sim/checker.md`.

use super::registration::{Notification, Scope, Trigger, Triggers, WatchKey};
use crate::history::{Body, EventType, Op, SessionEvent, WatchMode};
use crate::model::{Event, PathId};
use crate::replay::apply::Replay;
use crate::replay::requirements::{Condition, Requirement};

/// How the notifications of a watch are matched with its events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Matching {
    /// A missing notification identifies its event.
    Exact,
    /// The notifications of a persistent watch have no zxids. If one is missing, it is unknown
    /// which, so an event that another order might lack is optional, and only the number of
    /// notifications is checked.
    ByCount,
}

/// Makes the tree record the events of the watched paths.
pub fn watch_paths(replay: &mut Replay<'_, '_>) {
    let prepared = replay.prepared;
    for request in &prepared.requests {
        match request.op {
            Op::AddWatch { path, mode } => watch(replay, path, *mode),
            op if super::registers::<()>(op, None).is_some() => replay.tree.watch(request.path),
            _ => {}
        }
    }
    for record in &prepared.history.records {
        match &record.body {
            Body::Notify { path, .. } => watch(replay, path, WatchMode::Persistent),
            Body::Session(SessionEvent::SetWatches {
                data,
                exist,
                child,
                persistent,
                ..
            }) => {
                for path in [data, exist, child].into_iter().flatten() {
                    watch(replay, path, WatchMode::Persistent);
                }
                for (path, mode) in persistent {
                    watch(replay, path, *mode);
                }
            }
            _ => {}
        }
    }
}

fn watch<'h>(replay: &mut Replay<'_, 'h>, path: &'h str, mode: WatchMode) {
    let path = replay.tree.paths.id(path);
    match mode {
        WatchMode::Persistent => replay.tree.watch(path),
        WatchMode::Recursive => replay.tree.watch_below(path),
    }
}

/// The events of a path, sorted by zxid.
pub fn events<'r>(replay: &'r Replay<'_, '_>, path: &str) -> &'r [Event] {
    let tree = &replay.tree;
    tree.paths.find(path).map_or(&[], |path| tree.events(path))
}

pub fn triggers(
    replay: &Replay<'_, '_>,
    (scope, path): WatchKey<'_>,
    matching: Matching,
) -> Triggers {
    let tree = &replay.tree;
    let Some(path) = tree.paths.find(path) else {
        return Triggers::default();
    };
    let paths: Vec<PathId> = match scope {
        Scope::Below => tree.watched_below(path).collect(),
        Scope::Data | Scope::Child | Scope::Node | Scope::List => vec![path],
    };
    let mut triggers = Vec::new();
    for path in paths {
        let readable_until = replay.restricted_after(path).unwrap_or(i64::MAX);
        triggers.extend(
            tree.events(path)
                .iter()
                .filter(|event| scope.fires(event.event))
                .map(|event| Trigger {
                    zxid: event.zxid,
                    event: event.event,
                    path,
                    acl: Some(event.acl),
                    must: event.zxid <= readable_until
                        && replay.certainly_fired(event.zxid, event.event, path),
                }),
        );
    }
    triggers.sort_by_key(|trigger| (trigger.zxid, trigger.path));
    let mut counted = Vec::new();
    if matching == Matching::ByCount {
        for equal in triggers.chunk_by_mut(|left, right| left == right) {
            if equal[0].must
                && require_absence(replay, &equal[0], i64::MAX)
                    .is_some_and(|required| replay.may_be_met(&required))
            {
                counted.push(equal[0]);
                equal.iter_mut().for_each(|trigger| trigger.must = false);
            }
        }
    }
    Triggers::new(triggers, counted)
}

/// Returns what a missing notification of `trigger` requires of the order, if the client has not been
/// notified of anything after the zxid `silent_since`. Returns None if a client saw the event.
pub fn require_absence(
    replay: &Replay<'_, '_>,
    trigger: &Trigger,
    silent_since: i64,
) -> Option<Requirement> {
    let &Trigger {
        zxid, event, path, ..
    } = trigger;
    let (count, since) = if silent_since < zxid {
        (0, silent_since)
    } else {
        let events = replay.events_between(event, path, zxid - 1, zxid);
        (events.count() - 1, zxid - 1)
    };
    (count > 0 || replay.transaction_at(zxid).is_some()).then_some(Requirement {
        zxid,
        event,
        path,
        condition: Condition::AtMost { count, since },
    })
}

/// True if a notification that arrived at `time` may come from an indeterminate write or a session
/// end. The replay may have omitted that change, or applied it at a different zxid.
pub fn may_be_unseen(replay: &Replay<'_, '_>, notified: Notification, time: u64) -> bool {
    let named = notified.zxid > 0 && replay.transaction_at(notified.zxid).is_some();
    !named && replay.could_have_fired(notified.event, notified.path, time)
}

/// True if an indeterminate write or a session end could have changed a path, or if its ACL may
/// have suppressed a notification.
pub fn is_ambiguous(replay: &Replay<'_, '_>, path: &str) -> bool {
    replay.tree.paths.find(path).is_some_and(|path| {
        replay.prepared.is_gamekeeper() && replay.restricted_after(path).is_some()
            || could_have_changed(replay, path)
    })
}

/// True if an indeterminate write or a session end could have fired a one-shot watch on a path while
/// its ACL suppressed the notification.
pub fn may_fire_unnoticed(replay: &Replay<'_, '_>, path: &str) -> bool {
    let path = replay.tree.paths.find(path);
    path.is_some_and(|path| {
        replay.restricted_after(path).is_some() && could_have_changed(replay, path)
    })
}

fn could_have_changed(replay: &Replay<'_, '_>, path: PathId) -> bool {
    let events = [
        EventType::NodeCreated,
        EventType::NodeDeleted,
        EventType::NodeDataChanged,
        EventType::NodeChildrenChanged,
    ];
    events
        .into_iter()
        .any(|event| replay.could_have_fired(event, path, u64::MAX))
}

/// Returns the missed event that a setWatches served at `zxid` must report to a client that had
/// seen the state at `relative`. Returns None if the server registers the watch again instead.
pub fn missed(
    replay: &Replay<'_, '_>,
    (scope, path): WatchKey<'_>,
    for_creation: bool,
    relative: i64,
    zxid: i64,
) -> Option<EventType> {
    let events = events(replay, path);
    let (past, later) = events.split_at(events.partition_point(|event| event.zxid <= zxid));
    let changes_existence =
        |event: &&Event| matches!(event.event, EventType::NodeCreated | EventType::NodeDeleted);
    let exists = match past.iter().rev().find(changes_existence) {
        Some(last) => last.event == EventType::NodeCreated,
        None => match later.iter().find(changes_existence) {
            Some(next) => next.event == EventType::NodeDeleted,
            None => {
                let path = replay.tree.paths.find(path);
                path.is_some_and(|path| replay.tree.node(path).exists)
            }
        },
    };
    if for_creation {
        return exists.then_some(EventType::NodeCreated);
    }
    if !exists {
        return Some(EventType::NodeDeleted);
    }
    let change = match scope {
        Scope::Child => EventType::NodeChildrenChanged,
        _ => EventType::NodeDataChanged,
    };
    let last = past
        .iter()
        .rev()
        .find(|event| event.event == change || event.event == EventType::NodeCreated);
    last.is_some_and(|last| last.zxid > relative)
        .then_some(change)
}
