//! Mutators of notifications (P10 to P12) and of watches that are registered again (P7).

use super::{Dice, Invocation, Run};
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

/// Returns the notifications that a completed write caused on an unambiguous path, for watches set
/// by a completed read on the same connection.
fn reported<'h>(run: &Run<'h>) -> Vec<Notified<'h>> {
    let mut waiting: BTreeMap<(u32, &str), usize> = BTreeMap::new();
    let replies: BTreeMap<usize, &Invocation<'_>> =
        run.asked.iter().map(|asked| (asked.done, asked)).collect();
    let mut found = Vec::new();
    let history: &'h History = run.history;
    for (at, Record { process, body, .. }) in history.records.iter().enumerate() {
        match body {
            Body::Return { .. } => {
                let watching = replies
                    .get(&at)
                    .filter(|asked| asked.is_read() && watches(asked.op));
                waiting.extend(watching.map(|asked| ((*process, asked.path()), at)));
            }
            Body::Session(_) => waiting.retain(|(other, _), _| other != process),
            Body::Notify { zxid, event, path } => {
                let asked = waiting.remove(&(*process, &**path)).is_some();
                if asked && run.writes.contains_key(zxid) && run.is_clear(path) {
                    let (zxid, event, process) = (*zxid, *event, *process);
                    found.push(Notified {
                        at,
                        zxid,
                        event,
                        path,
                        process,
                    });
                }
            }
            Body::Invoke { .. } | Body::Lost { .. } | Body::Ping { .. } | Body::Final => {}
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
pub fn next_reply(run: &Run<'_>, reported: &Notified<'_>) -> Option<usize> {
    let later = run.history.records.iter().enumerate().skip(reported.at + 1);
    let mut own = later.filter(|(_, record)| record.process == reported.process);
    let (at, _) = own.next()?;
    let reply = run.asked.iter().find(|asked| asked.done == at)?;
    let counts = reply.is_read() || reply.is_write() && !matches!(reply.op, Op::Close);
    (counts && reply.zxid >= reported.zxid).then_some(at)
}

/// Moves one of these notifications after the next response that shows its change.
pub fn delayed(run: &Run<'_>, reported: &[Notified<'_>], dice: &mut Dice) -> Option<History> {
    let places = reported
        .iter()
        .filter_map(|reported| Some((reported.at, next_reply(run, reported)?)));
    let (early, late) = dice.pick(&places.collect::<Vec<_>>())?;
    let mut history = run.history.clone();
    let mut notification = history.records.remove(early);
    notification.time = history.records[late - 1].time;
    history.records.insert(late, notification);
    Some(history)
}

/// Duplicates one of these notifications.
pub fn doubled(run: &Run<'_>, reported: &[Notified<'_>], dice: &mut Dice) -> Option<History> {
    let reported = dice.pick(reported)?;
    let mut history = run.history.clone();
    let again = history.records[reported.at].clone();
    history.records.insert(reported.at + 1, again);
    Some(history)
}

/// Inserts a notification for an otherwise unused path before one of these notifications.
pub fn of_unknown_path(
    run: &Run<'_>,
    reported: &[Notified<'_>],
    dice: &mut Dice,
) -> Option<History> {
    let reported = dice.pick(reported)?;
    let mut history = run.history.clone();
    let mut other = history.records[reported.at].clone();
    other.body = Body::Notify {
        zxid: reported.zxid,
        event: EventType::NodeDataChanged,
        path: format!("{}-nobody-asked", reported.path).as_str().into(),
    };
    history.records.insert(reported.at, other);
    Some(history)
}

/// P10: a notification comes after the next reply that shows the change.
pub fn too_late(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    delayed(run, &reported(run), dice)
}

/// P11: a notification comes twice.
pub fn twice(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    doubled(run, &reported(run), dice)
}

/// P12: a notification of a node without a watch.
pub fn unasked(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    of_unknown_path(run, &reported(run), dice)
}

/// P12: a notification has the wrong type.
pub fn of_another_type(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut places = reported(run);
    places.retain(|reported| reported.event == EventType::NodeDataChanged);
    let mut history = run.history.clone();
    if let Body::Notify { event, .. } = &mut history.records[dice.pick(&places)?.at].body {
        *event = EventType::NodeCreated;
    }
    Some(history)
}

/// P7: watches are registered again in a state that contains writes sent later.
pub fn again_too_early(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let blur = 2 * run.history.header.clock_error_ns;
    let writes = || run.writes.values().map(|&number| &run.asked[number]);
    let mut places = Vec::new();
    for (at, record) in run.history.records.iter().enumerate() {
        let Body::Session(SessionEvent::SetWatchesDone { zxid }) = &record.body else {
            continue;
        };
        let later = writes().find(|write| write.call > record.time + blur && write.zxid > *zxid);
        places.extend(later.map(|write| (at, write.zxid)));
    }
    let mut history = run.history.clone();
    let (at, later) = dice.pick(&places)?;
    history.records[at].body = Body::Session(SessionEvent::SetWatchesDone { zxid: later });
    Some(history)
}
