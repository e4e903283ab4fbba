//! Corrupts small histories: most changes violate a property, others only hide information. The
//! result is always something that a recorder could have written.

use super::Rng;
use gamekeeper_checker::history::*;

/// Makes one random change. Some histories have nothing to change.
pub fn corrupt(history: &mut History, rng: &mut Rng) {
    let replies: Vec<usize> = (0..history.records.len())
        .filter(|&index| matches!(history.records[index].body, Body::Return { .. }))
        .collect();
    if replies.is_empty() {
        return;
    }
    let at = replies[rng.below(replies.len())];
    match rng.below(10) {
        0 => {
            if let Body::Return { zxid, .. } = &mut history.records[at].body {
                *zxid += [-2, -1, 1, 2][rng.below(4)];
            }
        }
        1 => swap_zxids(history, at, replies[rng.below(replies.len())]),
        2..=3 => other_reply(history, at, rng),
        4 => other_time(history, at, rng),
        5 => forget(history, at),
        6 => lose(history, at),
        7 => other_request(history, rng),
        8 => {
            // Replace the response with that of another, identical request.
            let other = replies[rng.below(replies.len())];
            if request_of(history, at) == request_of(history, other) {
                let response = history.records[other].body.clone();
                if let (
                    Body::Return { zxid, result, .. },
                    Body::Return {
                        zxid: z, result: r, ..
                    },
                ) = (&mut history.records[at].body, response)
                {
                    *result = r;
                    if rng.one_in(2) {
                        *zxid = z;
                    }
                }
            }
        }
        _ => other_session(history, rng),
    }
}

/// Returns the invocation record that belongs to the completion at `at`.
fn invoke_of(history: &History, at: usize) -> Option<usize> {
    let (process, number) = match &history.records[at] {
        Record {
            process,
            body: Body::Return { xid, .. } | Body::Indeterminate { xid },
            ..
        } => (*process, *xid),
        _ => return None,
    };
    history.records[..at].iter().rposition(|record| {
        record.process == process
            && matches!(record.body, Body::Invoke { xid, .. } if xid == number)
    })
}

fn request_of(history: &History, at: usize) -> Option<Op> {
    match &history.records[invoke_of(history, at)?].body {
        Body::Invoke { op, .. } => Some(op.clone()),
        _ => None,
    }
}

fn swap_zxids(history: &mut History, left: usize, right: usize) {
    let zxid_of = |history: &History, at: usize| match history.records[at].body {
        Body::Return { zxid, .. } => zxid,
        _ => 0,
    };
    let first = zxid_of(history, left);
    let second = zxid_of(history, right);
    for (at, new) in [(left, second), (right, first)] {
        if let Body::Return { zxid, .. } = &mut history.records[at].body {
            *zxid = new;
        }
    }
}

fn other_reply(history: &mut History, at: usize, rng: &mut Rng) {
    let op = request_of(history, at);
    let Body::Return { result, .. } = &mut history.records[at].body else {
        return;
    };
    match result {
        Ok(Reply::Stat(stat) | Reply::Created { stat, .. } | Reply::NamesStat { stat, .. })
            if rng.one_in(2) =>
        {
            other_stat(stat, rng)
        }
        Ok(Reply::Data { stat, .. }) if rng.one_in(2) => other_stat(stat, rng),
        Ok(Reply::Data { data, .. }) => *data = Some(["0", "1", "2", "9"][rng.below(4)].into()),
        Ok(Reply::Names(names) | Reply::NamesStat { names, .. }) => {
            if names.pop().is_none() {
                names.push("k".into());
            }
        }
        Ok(Reply::Multi(results)) => {
            let count = results.len();
            if let Some(Ok(Reply::Stat(stat))) = results.first_mut() {
                return other_stat(stat, rng);
            }
            *results = vec![Err(ErrorCode::NO_NODE)];
            results.resize(count, Err(ErrorCode::RUNTIME_INCONSISTENCY));
        }
        Ok(_) => *result = Err(ErrorCode::NO_NODE),
        Err(code) => match (op, rng.below(2)) {
            (Some(Op::Delete { .. }), 0) => *result = Ok(Reply::Done),
            (
                Some(Op::Create {
                    path,
                    sequential: false,
                    stat: false,
                    ..
                }),
                0,
            ) => *result = Ok(Reply::Path(path)),
            (_, _) => {
                *code = match *code {
                    ErrorCode::NO_NODE => ErrorCode::BAD_VERSION,
                    _ => ErrorCode::NO_NODE,
                }
            }
        },
    }
}

fn other_stat(stat: &mut Stat, rng: &mut Rng) {
    match rng.below(5) {
        0 => stat.version += [-1, 1][rng.below(2)],
        1 => stat.mzxid += [-1, 1][rng.below(2)],
        2 => stat.czxid -= 1,
        3 => stat.pzxid += [-1, 1][rng.below(2)],
        _ => stat.cversion += 2,
    }
}

/// Moves one record to another time between the adjacent records of its process.
fn other_time(history: &mut History, at: usize, rng: &mut Rng) {
    let process = history.records[at].process;
    let own = |records: &[Record]| -> Vec<u64> {
        records
            .iter()
            .filter(|record| record.process == process)
            .map(|record| record.time)
            .collect()
    };
    let low = own(&history.records[..at]).last().copied().unwrap_or(0);
    let high = own(&history.records[at + 1..])
        .first()
        .copied()
        .unwrap_or(history.records[at].time + 3);
    history.records[at].time = low + rng.below((high - low + 1) as usize) as u64;
}

/// Removes a request and its response.
fn forget(history: &mut History, at: usize) {
    if let Some(invoke) = invoke_of(history, at) {
        history.records.remove(at);
        history.records.remove(invoke);
    }
}

/// Replaces a response with a `Indeterminate` record, so that the request becomes indeterminate.
fn lose(history: &mut History, at: usize) {
    if let Body::Return { xid, .. } = history.records[at].body {
        history.records[at].body = Body::Indeterminate { xid };
    }
}

fn other_request(history: &mut History, rng: &mut Rng) {
    let count = history.records.len();
    let from = rng.below(count);
    for index in (0..count).map(|offset| (from + offset) % count) {
        if let Body::Invoke { op, .. } = &mut history.records[index].body {
            match op {
                Op::Set { data, version, .. } => match rng.below(2) {
                    0 => *data = Some("7".into()),
                    _ => *version = [-1, 0, 1][rng.below(3)],
                },
                Op::Create { data, .. } => *data = Some("7".into()),
                Op::Delete { version, .. } => *version = [-1, 0, 1][rng.below(3)],
                Op::Get { path, .. } | Op::Exists { path, .. } | Op::Children { path, .. } => {
                    *path = ["/a", "/b"][rng.below(2)].into()
                }
                _ => continue,
            }
            return;
        }
    }
}

/// Merges two sessions. The clients stay separate, because the times of one client must not run
/// backwards.
fn other_session(history: &mut History, rng: &mut Rng) {
    let from = 1 + rng.below(4) as i64;
    let to = 1 + rng.below(4) as i64;
    for record in &mut history.records {
        if let Body::Invoke { session, .. } = &mut record.body
            && *session == from
        {
            *session = to;
        }
    }
}

/// Removes the request that the record at `at` completes, if any.
pub fn forget_at(history: &mut History, at: usize) {
    if invoke_of(history, at).is_some() {
        forget(history, at);
    }
}
