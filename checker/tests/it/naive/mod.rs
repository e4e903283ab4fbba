//! An enumerator: tries every order to decide whether one explains a history.
//!
//! It handles only histories of about a dozen requests without watches, ACLs or reconnects.
//! Completed writes are placed at their zxid. An indeterminate write or a session end may have any
//! free zxid, or none.

use crate::small::model::{self, START_ZXID, State};
use gamekeeper_checker::history::*;
use std::collections::{BTreeMap, BTreeSet};

struct Invocation<'h> {
    session: i64,
    call: u64,
    ret: Option<u64>,
    zxid: i64,
    op: &'h Op,
    reply: Option<&'h Result<Reply, ErrorCode>>,
}

/// A change that may have happened at a free zxid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Maybe {
    Lost(usize),
    End(i64),
}

struct Naive<'h> {
    asked: Vec<Invocation<'h>>,
    /// Zxids that a change can have, sorted.
    numbers: Vec<i64>,
    maybes: Vec<Maybe>,
}

/// The changes placed so far.
#[derive(Clone, Default)]
struct Placed {
    at: BTreeMap<i64, Maybe>,
    ended: BTreeSet<i64>,
}

/// True if an order of the writes and prefixes for the reads explain the history.
pub fn consistent(history: &History) -> bool {
    let asked = requests(history);
    let given = match &history.header.start {
        Start::Nodes { nodes, .. } => nodes.iter().find_map(|node| node.server_deletion),
        Start::Fresh => None,
    };
    let creates = asked.iter().flat_map(|asked| asked.op.parts());
    let creates = creates.filter(|part| {
        matches!(
            part,
            Op::Create {
                server_deletion: Some(_),
                ..
            }
        )
    });
    let lapses = creates.count() + usize::from(given.is_some());
    let naive = Naive {
        numbers: numbers(&asked, lapses),
        maybes: maybes(&asked),
        asked,
    };
    let (state, _) = model::start_with(given);
    let before = naive.numbers.first().map_or(i64::MAX, |first| first - 1);
    naive.reply_rules_hold()
        && naive.reads_hold(&state, i64::MIN, before)
        && naive.search(0, &state, &Placed::default())
}

fn requests(history: &History) -> Vec<Invocation<'_>> {
    let mut asked: Vec<Invocation<'_>> = Vec::new();
    let mut open: BTreeMap<(u32, i32), usize> = BTreeMap::new();
    for Record {
        process,
        time,
        body,
        ..
    } in &history.records
    {
        match body {
            Body::Invoke { session, xid, op } => {
                open.insert((*process, *xid), asked.len());
                let (session, call) = (*session, *time);
                asked.push(Invocation {
                    session,
                    call,
                    ret: None,
                    zxid: 0,
                    op,
                    reply: None,
                });
            }
            Body::Return { xid, zxid, result } => {
                let asked = &mut asked[open[&(*process, *xid)]];
                (asked.ret, asked.zxid, asked.reply) = (Some(*time), *zxid, Some(result));
            }
            _ => {}
        }
    }
    asked
}

fn maybes(asked: &[Invocation<'_>]) -> Vec<Maybe> {
    let lost = |asked: &Invocation<'_>| {
        asked.reply.is_none() && asked.op.is_transaction() && *asked.op != Op::Close
    };
    let numbers = 0..asked.len();
    let mut maybes: Vec<Maybe> = numbers
        .filter(|&number| lost(&asked[number]))
        .map(Maybe::Lost)
        .collect();
    let owners = asked.iter().filter(|asked| makes_ephemeral(asked.op));
    let owners: BTreeSet<i64> = owners.map(|asked| asked.session).collect();
    maybes.extend(owners.into_iter().map(Maybe::End));
    maybes
}

fn makes_ephemeral(op: &Op) -> bool {
    match op {
        Op::Create { ephemeral, .. } => *ephemeral,
        Op::Multi { ops } => ops.iter().any(makes_ephemeral),
        _ => false,
    }
}

/// All zxids from the start to the last one seen, and a few more in every epoch, for writes that no
/// client saw. In a wide gap only as many as can be needed at either end.
fn numbers(asked: &[Invocation<'_>], lapses: usize) -> Vec<i64> {
    let spare = (maybes(asked).len() + lapses) as i64;
    let mut last: BTreeMap<i64, i64> = BTreeMap::from([(0, START_ZXID)]);
    for zxid in asked.iter().flat_map(named_by) {
        let known = last.entry(zxid >> 32).or_insert(zxid);
        *known = zxid.max(*known);
    }
    let mut numbers = BTreeSet::new();
    for (epoch, last) in last.range(0..) {
        let first = (epoch << 32).max(START_ZXID) + 1;
        let named = asked.iter().flat_map(named_by).chain([first, *last]);
        for zxid in named.filter(|zxid| zxid >> 32 == *epoch) {
            numbers.extend((zxid - spare).max(first)..=(zxid + spare).min(last + spare));
        }
    }
    numbers.into_iter().collect()
}

/// Every zxid in a response.
fn named_by(asked: &Invocation<'_>) -> Vec<i64> {
    fn of_reply(reply: &Reply) -> Vec<i64> {
        match reply {
            Reply::Created { stat, .. }
            | Reply::Stat(stat)
            | Reply::Data { stat, .. }
            | Reply::NamesStat { stat, .. }
            | Reply::Acl { stat, .. } => vec![stat.czxid, stat.mzxid, stat.pzxid],
            Reply::Multi(parts) => parts.iter().flatten().flat_map(of_reply).collect(),
            Reply::Done | Reply::Path(_) | Reply::Names(_) => Vec::new(),
        }
    }
    let reported = asked.reply.and_then(|reply| reply.as_ref().ok());
    let header = asked.reply.map(|_| asked.zxid);
    reported
        .map_or(Vec::new(), of_reply)
        .into_iter()
        .chain(header)
        .collect()
}

impl Naive<'_> {
    fn transactions(&self) -> impl Iterator<Item = &Invocation<'_>> {
        self.asked
            .iter()
            .filter(|asked| asked.reply.is_some() && asked.op.is_transaction())
    }

    fn reads(&self) -> impl Iterator<Item = &Invocation<'_>> {
        self.asked
            .iter()
            .filter(|asked| asked.reply.is_some() && !asked.op.is_transaction())
    }

    /// The rules for completed requests, whose zxids are known.
    fn reply_rules_hold(&self) -> bool {
        let numbers: BTreeSet<i64> = self.transactions().map(|asked| asked.zxid).collect();
        let unique = numbers.len() == self.transactions().count();
        let sane = numbers
            .iter()
            .all(|&zxid| zxid > START_ZXID && zxid & 0xffff_ffff != 0);
        // W1.
        let real_time = self.transactions().all(|a| {
            self.transactions()
                .all(|b| a.ret.is_none_or(|ret| ret >= b.call) || a.zxid < b.zxid)
        });
        // R3.
        let no_future = self.reads().all(|read| {
            self.transactions()
                .all(|write| write.zxid > read.zxid || Some(write.call) <= read.ret)
        });
        unique && sane && real_time && no_future && self.sessions_hold() && self.syncs_hold()
    }

    /// Checks W2 and R2, and that responses arrive in request order.
    fn sessions_hold(&self) -> bool {
        let completed: Vec<&Invocation<'_>> = self
            .asked
            .iter()
            .filter(|asked| asked.reply.is_some())
            .collect();
        completed.iter().enumerate().all(|(number, first)| {
            completed[number + 1..]
                .iter()
                .filter(|second| second.session == first.session)
                .all(|second| {
                    if second.op.is_transaction() {
                        first.zxid < second.zxid
                    } else {
                        first.zxid <= second.zxid
                    }
                })
        })
    }

    /// R4.
    fn syncs_hold(&self) -> bool {
        let position = |wanted: &Invocation<'_>| {
            self.asked
                .iter()
                .position(|asked| std::ptr::eq(asked, wanted))
                .expect("one of them")
        };
        let syncs = self
            .reads()
            .filter(|sight| matches!(sight.op, Op::Sync { .. }));
        syncs.into_iter().all(|sync| {
            let later = |read: &&Invocation<'_>| {
                read.session == sync.session
                    && position(read) > position(sync)
                    && !matches!(read.op, Op::Sync { .. })
            };
            let before = |write: &&Invocation<'_>| write.ret.is_some_and(|ret| ret < sync.call);
            self.reads().filter(later).all(|read| {
                self.transactions()
                    .filter(before)
                    .all(|write| write.zxid <= read.zxid)
            })
        })
    }

    /// Checks R1 for the reads with a zxid in `from..=to`.
    fn reads_hold(&self, state: &State, from: i64, to: i64) -> bool {
        let mut here = self
            .reads()
            .filter(|sight| (from..=to).contains(&sight.zxid));
        here.all(|sight| {
            same(
                &model::read(state, sight.op),
                sight.reply.expect("has a response"),
            )
        })
    }

    fn search(&self, index: usize, state: &State, placed: &Placed) -> bool {
        let Some(&zxid) = self.numbers.get(index) else {
            return true;
        };
        let until = self
            .numbers
            .get(index + 1)
            .map_or(i64::MAX, |next| next - 1);
        let continues = |state: &State, placed: &Placed| {
            self.reads_hold(state, zxid, until) && self.search(index + 1, state, placed)
        };
        if let Some(asked) = self.transactions().find(|asked| asked.zxid == zxid) {
            let gone = placed.ended.contains(&asked.session) && *asked.op != Op::Close;
            let (after, result) = model::write(state, asked.op, asked.session, zxid);
            let mut placed = placed.clone();
            if *asked.op == Op::Close {
                placed.ended.insert(asked.session);
            }
            return !gone
                && same(&result, asked.reply.expect("has a response"))
                && continues(&after, &placed);
        }
        if continues(state, placed) {
            return true;
        }
        let mut lapsing = model::lapsing(state).into_iter();
        let lapsed = lapsing.any(|(path, since)| {
            self.may_lapse(since, zxid, placed)
                && continues(&model::delete_by_server(state, &path, zxid), placed)
        });
        lapsed
            || self.maybes.iter().any(|&maybe| {
                if !self.may_stand(maybe, zxid, placed) {
                    return false;
                }
                let mut placed = placed.clone();
                placed.at.insert(zxid, maybe);
                let after = match maybe {
                    Maybe::End(session) => {
                        placed.ended.insert(session);
                        model::end(state, session, zxid)
                    }
                    Maybe::Lost(number) => {
                        let asked = &self.asked[number];
                        let (after, result) = model::write(state, asked.op, asked.session, zxid);
                        let failed = match result {
                            Err(_) => true,
                            Ok(Reply::Multi(results)) => results.iter().any(Result::is_err),
                            Ok(_) => false,
                        };
                        if failed {
                            // Without an effect it is the same as not being placed.
                            return false;
                        }
                        after
                    }
                };
                continues(&after, &placed)
            })
    }

    /// Checks W1 and R3 for a node that the servers delete. Its TTL starts at the last write to it,
    /// and requests that returned before the TTL elapsed precede the deletion.
    fn may_lapse(&self, since: Option<(i64, u64)>, zxid: i64, placed: &Placed) -> bool {
        let Some((changed, ttl_ms)) = since.filter(|&(changed, _)| changed > START_ZXID) else {
            return true;
        };
        let completed = self.transactions().filter(|asked| asked.zxid <= changed);
        let lost = placed.at.range(..=changed);
        let lost = lost.filter_map(|(_, maybe)| match maybe {
            Maybe::Lost(number) => Some(&self.asked[*number]),
            Maybe::End(_) => None,
        });
        let called = completed.chain(lost).map(|asked| asked.call).max();
        let over = called.unwrap_or(0) + ttl_ms * 1_000_000;
        let mut reported = self.asked.iter().filter(|asked| asked.reply.is_some());
        reported.all(|asked| asked.ret >= Some(over) || asked.zxid < zxid)
    }

    /// W1, W2, R2 and R3 for indeterminate writes; the end of a session comes after all of them.
    fn may_stand(&self, maybe: Maybe, zxid: i64, placed: &Placed) -> bool {
        if placed.at.values().any(|&other| other == maybe) {
            return false;
        }
        let (number, session) = match maybe {
            Maybe::Lost(number) => (number, self.asked[number].session),
            Maybe::End(session) => (self.asked.len(), session),
        };
        if placed.ended.contains(&session) {
            return false;
        }
        let call = self.asked.get(number).map_or(0, |asked| asked.call);
        let completed = self
            .asked
            .iter()
            .enumerate()
            .filter(|(_, asked)| asked.reply.is_some());
        let fits = completed.into_iter().all(|(other, asked)| {
            let own = asked.session == session;
            let write = asked.op.is_transaction();
            // Requests that had returned before this one was called come before it.
            let real_time = asked.ret >= Some(call) || asked.zxid < zxid;
            let session_order = match maybe {
                _ if !own => true,
                Maybe::End(_) if *asked.op == Op::Close => zxid < asked.zxid,
                Maybe::End(_) => !write || asked.zxid < zxid,
                Maybe::Lost(_) if other < number => asked.zxid < zxid,
                Maybe::Lost(_) => !write || zxid < asked.zxid,
            };
            real_time && session_order
        });
        let later_sibling = |&other: &Maybe| match other {
            Maybe::Lost(other) => other > number && self.asked[other].session == session,
            Maybe::End(_) => false,
        };
        fits && !placed.at.values().any(later_sibling)
    }
}

/// Equal except for the order of names.
fn same(expected: &Result<Reply, ErrorCode>, reported: &Result<Reply, ErrorCode>) -> bool {
    let sorted = |reply: &Result<Reply, ErrorCode>| {
        let mut reply = reply.clone();
        if let Ok(Reply::Names(names) | Reply::NamesStat { names, .. }) = &mut reply {
            names.sort();
        }
        reply
    };
    sorted(expected) == sorted(reported)
}

/// A history for the message of a failed test, one record per line.
pub fn lines(history: &History) -> String {
    let line = |Record {
                    process,
                    time,
                    body,
                    ..
                }: &Record| format!("{process} @{time} {body:?}\n");
    history.records.iter().map(line).collect()
}
