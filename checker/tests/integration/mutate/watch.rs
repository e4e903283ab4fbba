//! Mutators of notifications (P10 to P12) and of watches that are registered again (P7).

use super::{Invocation, Rng, Run};
use gamekeeper_checker::history::*;
use std::collections::BTreeMap;

/// A notification and the client that received it.
#[derive(Clone, Copy)]
pub struct Notified<'h> {
    pub at: usize,
    pub zxid: i64,
    pub event: EventType,
    pub path: &'h str,
    pub process: u32,
}

/// Returns the notifications for watches that a completed read set on the same connection. Each was
/// caused by a completed write, on a path that no indeterminate write can have changed.
fn notified<'h>(run: &Run<'h>) -> Vec<Notified<'h>> {
    let mut waiting: BTreeMap<(u32, &str), usize> = BTreeMap::new();
    let replies: BTreeMap<usize, &Invocation<'_>> = run
        .requests
        .iter()
        .map(|request| (request.done, request))
        .collect();
    let mut found = Vec::new();
    let history: &'h History = run.history;
    for (at, Record { process, body, .. }) in history.records.iter().enumerate() {
        match body {
            Body::Return { .. } => {
                waiting.extend(
                    replies
                        .get(&at)
                        .filter(|request| request.is_read() && watches(request.op))
                        .map(|request| ((*process, request.path()), at)),
                );
            }
            Body::Session(_) => waiting.retain(|(other, _), _| other != process),
            Body::Notify { zxid, event, path } => {
                let is_watched = waiting.remove(&(*process, &**path)).is_some();
                if is_watched && run.writes.contains_key(zxid) && run.is_unambiguous(path) {
                    let zxid = *zxid;
                    let event = *event;
                    let process = *process;
                    found.push(Notified {
                        at,
                        zxid,
                        event,
                        path,
                        process,
                    });
                }
            }
            _ => {}
        }
    }
    found
}

/// True if a read sets a watch.
pub fn watches(op: &Op) -> bool {
    match op {
        Op::Exists { watch, .. } | Op::Get { watch, .. } | Op::Children { watch, .. } => *watch,
        _ => false,
    }
}

/// Returns the response that immediately follows a notification, if it shows the notified change.
pub fn next_reply(run: &Run<'_>, notified: &Notified<'_>) -> Option<usize> {
    let (at, _) = run
        .history
        .records
        .iter()
        .enumerate()
        .skip(notified.at + 1)
        .find(|(_, record)| record.process == notified.process)?;
    let reply = run.requests.iter().find(|request| request.done == at)?;
    let counts = reply.is_read() || reply.is_write() && !matches!(reply.op, Op::Close);
    (counts && reply.zxid >= notified.zxid).then_some(at)
}

/// Moves one of these notifications after the next response that shows its change.
pub fn delayed(run: &Run<'_>, notified: &[Notified<'_>], rng: &mut Rng) -> Option<History> {
    let targets = notified
        .iter()
        .filter_map(|notified| Some((notified.at, next_reply(run, notified)?)));
    let (early, late) = rng.pick(&targets.collect::<Vec<_>>())?;
    let mut history = run.history.clone();
    let mut notification = history.records.remove(early);
    notification.time = history.records[late - 1].time;
    history.records.insert(late, notification);
    Some(history)
}

/// Duplicates one of these notifications.
pub fn doubled(run: &Run<'_>, notified: &[Notified<'_>], rng: &mut Rng) -> Option<History> {
    let notified = rng.pick(notified)?;
    let mut history = run.history.clone();
    let again = history.records[notified.at].clone();
    history.records.insert(notified.at + 1, again);
    Some(history)
}

/// Inserts a notification for an otherwise unused path before one of these notifications.
pub fn of_unknown_path(run: &Run<'_>, notified: &[Notified<'_>], rng: &mut Rng) -> Option<History> {
    let notified = rng.pick(notified)?;
    let mut history = run.history.clone();
    let mut other = history.records[notified.at].clone();
    other.body = Body::Notify {
        zxid: notified.zxid,
        event: EventType::NodeDataChanged,
        path: format!("{}-unwatched", notified.path).as_str().into(),
    };
    history.records.insert(notified.at, other);
    Some(history)
}

/// P10: a notification comes after the next reply that shows the change.
pub fn too_late(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    delayed(run, &notified(run), rng)
}

/// P11: a notification comes twice.
pub fn twice(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    doubled(run, &notified(run), rng)
}

/// P12: a client is notified about a node that it does not watch.
pub fn without_watch(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    of_unknown_path(run, &notified(run), rng)
}

/// P12: a notification has the wrong type.
pub fn of_another_type(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut targets = notified(run);
    targets.retain(|notified| notified.event == EventType::NodeDataChanged);
    let mut history = run.history.clone();
    if let Body::Notify { event, .. } = &mut history.records[rng.pick(&targets)?.at].body {
        *event = EventType::NodeCreated;
    }
    Some(history)
}

/// P7: the reply to a setWatches has the zxid of a write that had not been sent yet.
pub fn future_set_watches(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let tolerance = 2 * run.history.header.clock_error_ns;
    let writes = || run.writes.values().map(|&number| &run.requests[number]);
    let mut targets = Vec::new();
    for (at, record) in run.history.records.iter().enumerate() {
        let Body::Session(SessionEvent::SetWatchesDone { zxid }) = &record.body else {
            continue;
        };
        let later =
            writes().find(|write| write.call > record.time + tolerance && write.zxid > *zxid);
        targets.extend(later.map(|write| (at, write.zxid)));
    }
    let mut history = run.history.clone();
    let (at, later) = rng.pick(&targets)?;
    history.records[at].body = Body::Session(SessionEvent::SetWatchesDone { zxid: later });
    Some(history)
}
