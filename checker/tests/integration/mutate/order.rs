//! Mutators of times and of the order of requests (P1 to P5, P7, P8, P19).

use super::{Invocation, Rng, Run};
use gamekeeper_checker::history::*;

/// True if all requests of the process from `from` on can be delayed. That is not the case if one
/// of them is a sync, because a delayed sync would have to see more writes, which would violate P8.
fn can_be_delayed(run: &Run<'_>, from: &Invocation<'_>) -> bool {
    let after =
        |request: &&Invocation<'_>| request.process == from.process && request.invoke > from.invoke;
    from.session != 0 && !run.requests.iter().filter(after).any(Invocation::is_sync)
}

fn writes_by_zxid<'a, 'h>(run: &'a Run<'h>) -> impl Iterator<Item = &'a Invocation<'h>> {
    run.writes.values().map(|&number| &run.requests[number])
}

/// P1: a write is sent only after a write with a greater zxid has completed.
pub fn sent_too_late(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let writes: Vec<&Invocation<'_>> = writes_by_zxid(run).collect();
    let mut targets = Vec::new();
    for pair in writes.windows(2) {
        let early = pair[0];
        let late = pair[1];
        if early.process != late.process && early.call <= late.ret && can_be_delayed(run, early) {
            targets.push((early, late.ret - early.call + 1));
        }
    }
    let (early, by) = rng.pick(&targets)?;
    Some(run.delaying(early.process, early.invoke, by))
}

/// P2: a conditional set or delete succeeds although its expected version is wrong.
pub fn wrong_version(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let targets = run.select(|request| {
        let named = matches!(request.op, Op::Set { version, .. } | Op::Delete { version, .. } if *version >= 0);
        named
            && request.is_write()
            && request.result.is_some_and(Result::is_ok)
            && run.is_unambiguous(request.path())
    });
    let mut history = run.history.clone();
    if let Body::Invoke {
        op: Op::Set { version, .. } | Op::Delete { version, .. },
        ..
    } = &mut history.records[rng.pick(&targets)?.invoke].body
    {
        *version += 7;
    }
    Some(history)
}

/// P3: two consecutive writes of a session swap their requests and responses.
pub fn out_of_order(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut targets = Vec::new();
    for list in run.sessions.values() {
        for pair in list.windows(2) {
            let first = &run.requests[pair[0]];
            let second = &run.requests[pair[1]];
            let closing = matches!(second.op, Op::Close);
            if first.is_write() && second.is_write() && second.call < first.ret && !closing {
                targets.push((first, second));
            }
        }
    }
    let (first, second) = rng.pick(&targets)?;
    let mut history = run.history.clone();
    for (to, from) in [(first, second), (second, first)] {
        if let Body::Invoke { op, .. } = &mut history.records[to.invoke].body {
            *op = from.op.clone();
        }
        if let (Body::Return { zxid, result, .. }, Some(response)) =
            (&mut history.records[to.done].body, from.result)
        {
            *zxid = from.zxid;
            *result = response.clone();
        }
    }
    Some(history)
}

/// Returns the reads that can be moved to just before the preceding request of their session
/// without changing their response, each with that earlier zxid. The preceding request must be a
/// write if `write` is set, and a read otherwise.
fn right_after<'a, 'h>(run: &'a Run<'h>, write: bool) -> Vec<(&'a Invocation<'h>, i64)> {
    let mut targets = Vec::new();
    for list in run.sessions.values() {
        for pair in list.windows(2) {
            let before = &run.requests[pair[0]];
            let read = &run.requests[pair[1]];
            let fits = if write {
                before.is_write()
            } else {
                before.is_read()
            };
            if fits && read.is_read() && read.newest().is_some_and(|newest| newest < before.zxid) {
                targets.push((read, before.zxid - 1));
            }
        }
    }
    targets
}

/// P4: a read gets a zxid before the preceding write of its session.
pub fn before_own_write(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let (read, zxid) = rng.pick(&right_after(run, true))?;
    Some(run.with_reply(read, zxid, read.result?))
}

/// P5: a read gets a zxid before the preceding read of its session.
pub fn back_in_time(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut targets = right_after(run, false);
    // The new zxid must not precede the session's last write, because that would violate P4.
    targets.retain(|(read, zxid)| {
        let list = &run.sessions[&read.session];
        !list
            .iter()
            .map(|&number| &run.requests[number])
            .any(|request| {
                request.is_write() && request.invoke < read.invoke && request.zxid > *zxid
            })
    });
    let (read, zxid) = rng.pick(&targets)?;
    Some(run.with_reply(read, zxid, read.result?))
}

/// P7: a write is sent only after a client has seen its effect.
pub fn seen_too_early(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut targets = Vec::new();
    for &number in run.writes.values() {
        let write = &run.requests[number];
        let Some(reader) = run
            .requests
            .iter()
            .filter(|read| {
                read.is_read()
                    && read.process != write.process
                    && read.zxid >= write.zxid
                    && read.call <= write.ret
            })
            .min_by_key(|read| read.ret)
        else {
            continue;
        };
        let mut later = run
            .writes
            .range(write.zxid + 1..)
            .map(|(_, &number)| &run.requests[number]);
        // If a later write had completed by the time the read returned, the violation would be P1.
        if can_be_delayed(run, write)
            && write.call <= reader.ret
            && later.all(|later| later.ret > reader.ret)
        {
            targets.push((write, reader.ret - write.call + 1));
        }
    }
    let (write, by) = rng.pick(&targets)?;
    Some(run.delaying(write.process, write.invoke, by))
}

/// P8: a sync and the following read get a zxid that precedes an already completed write.
pub fn stale_after_sync(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut targets = Vec::new();
    for (&session, list) in &run.sessions {
        for (index, pair) in list.windows(2).enumerate() {
            let sync = &run.requests[pair[0]];
            let read = &run.requests[pair[1]];
            let synced = sync.is_sync() && sync.result.is_some_and(Result::is_ok);
            if !synced || !read.is_read() {
                continue;
            }
            let Some(newest) = read.newest() else {
                continue;
            };
            let writes = writes_by_zxid(run);
            let floor = writes
                .filter(|write| write.ret < sync.call)
                .map(|write| write.zxid)
                .max();
            let zxid = newest.max(run.position(session, index));
            if floor.is_some_and(|floor| zxid < floor) {
                targets.push((sync, read, zxid));
            }
        }
    }
    let (sync, read, zxid) = rng.pick(&targets)?;
    let mut history = run.with_reply(read, zxid, read.result?);
    if let Body::Return { zxid: place, .. } = &mut history.records[sync.done].body {
        *place = zxid;
    }
    Some(history)
}

/// P19: a write has a zxid with the counter 0.
pub fn start_of_epoch(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let targets: Vec<&Invocation<'_>> = writes_by_zxid(run).collect();
    let write = rng.pick(&targets)?;
    Some(run.with_reply(write, write.zxid & !0xffff_ffff, write.result?))
}

/// P19: a rejected write gets the zxid of a concurrent write of another session.
pub fn duplicate_zxid(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let writes: Vec<&Invocation<'_>> = writes_by_zxid(run).collect();
    let mut targets = Vec::new();
    for pair in writes.windows(2) {
        let first = pair[0];
        let second = pair[1];
        let together = first.call <= second.ret && second.call <= first.ret;
        // If the session of `second` had already seen the zxid of `first`, the violation would be
        // P3.
        let last_seen = run
            .requests
            .iter()
            .filter(|request| request.session == second.session && request.invoke < second.invoke)
            .map(|request| request.zxid)
            .max()
            .unwrap_or(0);
        let rejected = second.result.is_some_and(Result::is_err);
        if first.session != second.session && together && rejected && last_seen < first.zxid {
            targets.push((first, second));
        }
    }
    let (first, second) = rng.pick(&targets)?;
    Some(run.with_reply(second, first.zxid, second.result?))
}
