//! Mutators of times and of the order of requests (P1 to P5, P7, P8, P19).

use super::{Dice, Invocation, Run};
use gamekeeper_checker::history::*;

/// True if all requests of the process from `from` on can be delayed. A later sync would then miss
/// writes that it had seen.
fn can_be_held_up(run: &Run<'_>, from: &Invocation<'_>) -> bool {
    let after =
        |asked: &&Invocation<'_>| asked.process == from.process && asked.invoke > from.invoke;
    from.session != 0 && !run.asked.iter().filter(after).any(Invocation::is_sync)
}

fn writes_by_zxid<'a, 'h>(run: &'a Run<'h>) -> impl Iterator<Item = &'a Invocation<'h>> {
    run.writes.values().map(|&number| &run.asked[number])
}

/// P1: a write with a smaller zxid is sent only after another write completed.
pub fn sent_too_late(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let writes: Vec<&Invocation<'_>> = writes_by_zxid(run).collect();
    let mut places = Vec::new();
    for pair in writes.windows(2) {
        let (early, late) = (pair[0], pair[1]);
        if early.process != late.process && early.call <= late.ret && can_be_held_up(run, early) {
            places.push((early, late.ret - early.call + 1));
        }
    }
    let (early, by) = dice.pick(&places)?;
    Some(run.delaying(early.process, early.invoke, by))
}

/// P2: the request expects another version.
pub fn wrong_version(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let conditional = |asked: &&Invocation<'_>| {
        let named = matches!(asked.op, Op::Set { version, .. } | Op::Delete { version, .. } if *version >= 0);
        named
            && asked.is_write()
            && asked.result.is_some_and(Result::is_ok)
            && run.is_clear(asked.path())
    };
    let places: Vec<&Invocation<'_>> = run.asked.iter().filter(conditional).collect();
    let mut history = run.history.clone();
    if let Body::Invoke {
        op: Op::Set { version, .. } | Op::Delete { version, .. },
        ..
    } = &mut history.records[dice.pick(&places)?.invoke].body
    {
        *version += 7;
    }
    Some(history)
}

/// P3: two consecutive writes of a session swap their requests and responses.
pub fn out_of_order(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut places = Vec::new();
    for list in run.sessions.values() {
        for pair in list.windows(2) {
            let (first, second) = (&run.asked[pair[0]], &run.asked[pair[1]]);
            let closing = matches!(second.op, Op::Close);
            if first.is_write() && second.is_write() && second.call < first.ret && !closing {
                places.push((first, second));
            }
        }
    }
    let (first, second) = dice.pick(&places)?;
    let mut history = run.history.clone();
    for (to, from) in [(first, second), (second, first)] {
        if let Body::Invoke { op, .. } = &mut history.records[to.invoke].body {
            *op = from.op.clone();
        }
        if let (Body::Return { zxid, result, .. }, Some(reported)) =
            (&mut history.records[to.done].body, from.result)
        {
            (*zxid, *result) = (from.zxid, reported.clone());
        }
    }
    Some(history)
}

/// Reads directly after a request of their session whose response would have been the same before
/// that request.
fn right_after<'a, 'h>(run: &'a Run<'h>, write: bool) -> Vec<(&'a Invocation<'h>, i64)> {
    let mut places = Vec::new();
    for list in run.sessions.values() {
        for pair in list.windows(2) {
            let (before, read) = (&run.asked[pair[0]], &run.asked[pair[1]]);
            let fits = if write {
                before.is_write()
            } else {
                before.is_read()
            };
            if fits && read.is_read() && read.newest().is_some_and(|newest| newest < before.zxid) {
                places.push((read, before.zxid - 1));
            }
        }
    }
    places
}

/// P4: a read gets a zxid before the preceding write of its session.
pub fn before_own_write(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let (read, zxid) = dice.pick(&right_after(run, true))?;
    Some(run.with_reply(read, zxid, read.result?))
}

/// P5: a read gets a zxid before the preceding read of its session.
pub fn back_in_time(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut places = right_after(run, false);
    // But not before its last write: that would be P4.
    places.retain(|(read, zxid)| {
        let list = &run.sessions[&read.session];
        let mut before = list.iter().map(|&number| &run.asked[number]);
        !before.any(|asked| asked.is_write() && asked.invoke < read.invoke && asked.zxid > *zxid)
    });
    let (read, zxid) = dice.pick(&places)?;
    Some(run.with_reply(read, zxid, read.result?))
}

/// P7: a write is sent only after a client has seen it.
pub fn seen_too_early(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut places = Vec::new();
    for &number in run.writes.values() {
        let write = &run.asked[number];
        let seers = run.asked.iter().filter(|read| {
            read.is_read()
                && read.process != write.process
                && read.zxid >= write.zxid
                && read.call <= write.ret
        });
        let Some(seer) = seers.min_by_key(|read| read.ret) else {
            continue;
        };
        let mut later = run
            .writes
            .range(write.zxid + 1..)
            .map(|(_, &number)| &run.asked[number]);
        // If a later write had completed by then, the violation would be P1.
        if can_be_held_up(run, write)
            && write.call <= seer.ret
            && later.all(|later| later.ret > seer.ret)
        {
            places.push((write, seer.ret - write.call + 1));
        }
    }
    let (write, by) = dice.pick(&places)?;
    Some(run.delaying(write.process, write.invoke, by))
}

/// P8: a sync and the following read get a zxid that precedes an already completed write.
pub fn stale_after_sync(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut places = Vec::new();
    for (&session, list) in &run.sessions {
        for (index, pair) in list.windows(2).enumerate() {
            let (sync, read) = (&run.asked[pair[0]], &run.asked[pair[1]]);
            let synced = sync.is_sync() && sync.result.is_some_and(Result::is_ok);
            let Some(newest) = read.newest().filter(|_| synced && read.is_read()) else {
                continue;
            };
            let writes = writes_by_zxid(run);
            let floor = writes
                .filter(|write| write.ret < sync.call)
                .map(|write| write.zxid)
                .max();
            let zxid = newest.max(run.position(session, index));
            if floor.is_some_and(|floor| zxid < floor) {
                places.push((sync, read, zxid));
            }
        }
    }
    let (sync, read, zxid) = dice.pick(&places)?;
    let mut history = run.with_reply(read, zxid, read.result?);
    if let Body::Return { zxid: place, .. } = &mut history.records[sync.done].body {
        *place = zxid;
    }
    Some(history)
}

/// P19: a write has the first zxid of an epoch.
pub fn start_of_epoch(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let places: Vec<&Invocation<'_>> = writes_by_zxid(run).collect();
    let write = dice.pick(&places)?;
    Some(run.with_reply(write, write.zxid & !0xffff_ffff, write.result?))
}

/// P19: two concurrent rejected writes have the same zxid.
pub fn one_number_twice(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let writes: Vec<&Invocation<'_>> = writes_by_zxid(run).collect();
    let mut places = Vec::new();
    for pair in writes.windows(2) {
        let (first, second) = (pair[0], pair[1]);
        let together = first.call <= second.ret && second.call <= first.ret;
        // If its session had seen more already, it would be P3.
        let had_come = run
            .asked
            .iter()
            .filter(|asked| asked.session == second.session && asked.invoke < second.invoke);
        let had_come = had_come.map(|asked| asked.zxid).max().unwrap_or(0);
        let rejected = second.result.is_some_and(Result::is_err);
        if first.session != second.session && together && rejected && had_come < first.zxid {
            places.push((first, second));
        }
    }
    let (first, second) = dice.pick(&places)?;
    Some(run.with_reply(second, first.zxid, second.result?))
}
