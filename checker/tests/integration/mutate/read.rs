//! Mutators of responses to reads (P6, P7, P9, P16, P18).
//!
//! No indeterminate write can explain the changed responses.

use super::{Invocation, Rng, Run};
use gamekeeper_checker::history::*;

/// Returns data of the given length that no workload writes.
fn unwritten_data(length: usize) -> Option<Value> {
    (length > 0).then(|| Value::from(vec![b'~'; length]))
}

/// P7: a read returns data that was never written.
pub fn invented(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let targets = run
        .select(|read| data_length_read(read) > 0 && is_written(run, read) && run.is_alone(read));
    with_other_bytes(run, rng.pick(&targets)?)
}

/// P18: two sessions read a path at the same zxid, and one gets different data.
pub fn differs_from_other_read(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let targets = run.select(|read| {
        let same_kind = |twin: &Invocation<'_>| matches!(twin.op, Op::Get { .. });
        data_length_read(read) > 0 && is_written(run, read) && run.peer_reads(read).any(same_kind)
    });
    with_other_bytes(run, rng.pick(&targets)?)
}

/// True if a completed write produced the data that was read. Otherwise the checker could attribute
/// the changed data to an indeterminate write.
fn is_written(run: &Run<'_>, read: &Invocation<'_>) -> bool {
    read.stat()
        .is_some_and(|stat| run.writes.contains_key(&stat.mzxid))
}

fn data_length_read(read: &Invocation<'_>) -> usize {
    match read.result {
        Some(Ok(Reply::Data {
            data: Some(data), ..
        })) if read.is_read() => data.bytes().len(),
        Some(_) | None => 0,
    }
}

fn with_other_bytes(run: &Run<'_>, read: &Invocation<'_>) -> Option<History> {
    let Some(Ok(Reply::Data { stat, .. })) = read.result else {
        return None;
    };
    let response = Ok(Reply::Data {
        data: unwritten_data(data_length_read(read)),
        stat: *stat,
    });
    Some(run.with_reply(read, read.zxid, &response))
}

/// Returns pairs `(read, older)` of reads of the same node. Giving `read` the response of `older`
/// makes it miss a write. A pair is included only if `fits` accepts `read` and that write.
fn outdated<'a, 'h>(
    run: &'a Run<'h>,
    fits: impl Fn(&Invocation<'h>, &Invocation<'h>) -> bool,
) -> Vec<(&'a Invocation<'h>, &'a Invocation<'h>)> {
    let mut targets = Vec::new();
    let reads: Vec<&Invocation<'_>> = run
        .requests
        .iter()
        .filter(|read| data_length_read(read) > 0)
        .collect();
    for read in &reads {
        let Some(stat) = read.stat() else {
            continue;
        };
        if !run.is_alone(read) {
            continue;
        }
        let Some(write) = run
            .writes
            .get(&stat.mzxid)
            .map(|&number| &run.requests[number])
        else {
            continue;
        };
        let older = |old: &&&Invocation<'_>| {
            let same_node = old
                .stat()
                .is_some_and(|old| old.czxid == stat.czxid && old.mzxid < stat.mzxid);
            old.path() == read.path() && same_node
        };
        if fits(read, write) {
            targets.extend(reads.iter().find(older).map(|old| (*read, *old)));
        }
    }
    targets
}

fn missing(
    run: &Run<'_>,
    rng: &mut Rng,
    fits: impl Fn(&Invocation<'_>, &Invocation<'_>) -> bool,
) -> Option<History> {
    let (read, old) = rng.pick(&outdated(run, fits))?;
    Some(run.with_reply(read, read.zxid, old.result?))
}

fn is_multi(write: &Invocation<'_>) -> bool {
    matches!(write.op, Op::Multi { .. })
}

/// P6: a read misses a write that was in flight when the read was sent.
pub fn misses_in_flight_write(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    missing(run, rng, |read, write| {
        !is_multi(write) && write.ret >= read.call && write.session != read.session
    })
}

/// P9: a read misses a write that completed before the read was sent.
pub fn misses_completed_write(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    missing(run, rng, |read, write| {
        !is_multi(write) && write.ret < read.call
    })
}

/// P16: a read misses the change that a multi made to the node.
pub fn misses_part_of_multi(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    missing(run, rng, |_, write| is_multi(write))
}
