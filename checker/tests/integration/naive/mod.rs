//! A brute-force enumerator that decides whether a history is consistent by trying every order. The
//! rule names W1 to R4 are defined in `gamekeeper_checker::certify`.
//!
//! It handles only histories of about a dozen requests without watches, ACLs or reconnects.
//! Completed writes are placed at their zxid. An indeterminate write, or the end of a session, may
//! take effect at any unused zxid, or may not take effect at all.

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

/// A transaction that may have been committed at an unused zxid: an indeterminate write, or the end
/// of a session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Candidate {
    Indeterminate(usize),
    End(i64),
}

struct Naive<'h> {
    requests: Vec<Invocation<'h>>,
    /// The zxids that a transaction can have, sorted.
    numbers: Vec<i64>,
    candidates: Vec<Candidate>,
}

/// The transactions to which the search has assigned zxids so far.
#[derive(Clone, Default)]
struct Placed {
    at: BTreeMap<i64, Candidate>,
    ended: BTreeSet<i64>,
}

/// True if there is an order of the writes, and a prefix of that order for each read, that explains
/// the history.
pub fn consistent(history: &History) -> bool {
    let requests = pair_requests(history);
    let naive = Naive {
        numbers: numbers(&requests),
        candidates: candidates(&requests),
        requests,
    };
    let (state, _) = model::start();
    let before = naive.numbers.first().map_or(i64::MAX, |first| first - 1);
    naive.reply_rules_hold()
        && naive.reads_hold(&state, i64::MIN, before)
        && naive.search(0, &state, &Placed::default())
}

fn pair_requests(history: &History) -> Vec<Invocation<'_>> {
    let mut requests: Vec<Invocation<'_>> = Vec::new();
    let mut open: BTreeMap<(u32, i32), usize> = BTreeMap::new();
    for record in &history.records {
        let process = &record.process;
        let time = &record.time;
        match &record.body {
            Body::Invoke { session, xid, op } => {
                open.insert((*process, *xid), requests.len());
                let session = *session;
                let call = *time;
                requests.push(Invocation {
                    session,
                    call,
                    ret: None,
                    zxid: 0,
                    op,
                    reply: None,
                });
            }
            Body::Return { xid, zxid, result } => {
                let request = &mut requests[open[&(*process, *xid)]];
                request.ret = Some(*time);
                request.zxid = *zxid;
                request.reply = Some(result);
            }
            _ => {}
        }
    }
    requests
}

fn candidates(requests: &[Invocation<'_>]) -> Vec<Candidate> {
    let unacked = |request: &Invocation<'_>| {
        request.reply.is_none() && request.op.is_transaction() && *request.op != Op::Close
    };
    let numbers = 0..requests.len();
    let mut candidates: Vec<Candidate> = numbers
        .filter(|&number| unacked(&requests[number]))
        .map(Candidate::Indeterminate)
        .collect();
    let owners: BTreeSet<i64> = requests
        .iter()
        .filter(|request| makes_ephemeral(request.op))
        .map(|request| request.session)
        .collect();
    candidates.extend(owners.into_iter().map(Candidate::End));
    candidates
}

fn makes_ephemeral(op: &Op) -> bool {
    match op {
        Op::Create { ephemeral, .. } => *ephemeral,
        Op::Multi { ops } => ops.iter().any(makes_ephemeral),
        _ => false,
    }
}

/// Returns the zxids that a transaction can have: those near a zxid that a client saw, and those
/// near the start of an epoch. These ranges are wide enough for every unobserved transaction to get
/// a zxid of its own.
fn numbers(requests: &[Invocation<'_>]) -> Vec<i64> {
    let spare = candidates(requests).len() as i64;
    let mut last: BTreeMap<i64, i64> = BTreeMap::from([(0, START_ZXID)]);
    for zxid in requests.iter().flat_map(named_by) {
        let known = last.entry(zxid >> 32).or_insert(zxid);
        *known = zxid.max(*known);
    }
    let mut numbers = BTreeSet::new();
    for (epoch, last) in last.range(0..) {
        let first = (epoch << 32).max(START_ZXID) + 1;
        let named = requests.iter().flat_map(named_by).chain([first, *last]);
        for zxid in named.filter(|zxid| zxid >> 32 == *epoch) {
            numbers.extend((zxid - spare).max(first)..=(zxid + spare).min(last + spare));
        }
    }
    numbers.into_iter().collect()
}

/// Every zxid in a response.
fn named_by(request: &Invocation<'_>) -> Vec<i64> {
    fn of_reply(reply: &Reply) -> Vec<i64> {
        match reply {
            Reply::Multi(parts) => parts.iter().flatten().flat_map(of_reply).collect(),
            reply => reply
                .stat()
                .map_or(Vec::new(), |stat| vec![stat.czxid, stat.mzxid, stat.pzxid]),
        }
    }
    let reported = request.reply.and_then(|reply| reply.as_ref().ok());
    let header = request.reply.map(|_| request.zxid);
    reported
        .map_or(Vec::new(), of_reply)
        .into_iter()
        .chain(header)
        .collect()
}

impl Naive<'_> {
    fn transactions(&self) -> impl Iterator<Item = &Invocation<'_>> {
        self.requests
            .iter()
            .filter(|request| request.reply.is_some() && request.op.is_transaction())
    }

    fn reads(&self) -> impl Iterator<Item = &Invocation<'_>> {
        self.requests
            .iter()
            .filter(|request| request.reply.is_some() && !request.op.is_transaction())
    }

    /// Checks the rules for completed requests, whose zxids are known.
    fn reply_rules_hold(&self) -> bool {
        let numbers: BTreeSet<i64> = self.transactions().map(|request| request.zxid).collect();
        let unique = numbers.len() == self.transactions().count();
        let sane = numbers
            .iter()
            .all(|&zxid| zxid > START_ZXID && zxid & 0xffff_ffff != 0);
        // W1: a write that returned before another was called comes first.
        let real_time = self.transactions().all(|a| {
            self.transactions()
                .all(|b| a.ret.is_none_or(|ret| ret >= b.call) || a.zxid < b.zxid)
        });
        // R3: no read sees a write that had not been called yet.
        let no_future = self.reads().all(|read| {
            self.transactions()
                .all(|write| write.zxid > read.zxid || Some(write.call) <= read.ret)
        });
        unique && sane && real_time && no_future && self.sessions_hold() && self.syncs_hold()
    }

    /// Checks W2 and R2, and that responses arrive in request order.
    fn sessions_hold(&self) -> bool {
        let completed: Vec<&Invocation<'_>> = self
            .requests
            .iter()
            .filter(|request| request.reply.is_some())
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

    /// Checks R4: a read after a sync sees every write that completed before the sync was sent.
    fn syncs_hold(&self) -> bool {
        let position = |wanted: &Invocation<'_>| {
            self.requests
                .iter()
                .position(|request| std::ptr::eq(request, wanted))
                .expect("the request is in the history")
        };
        self.reads()
            .filter(|read| matches!(read.op, Op::Sync { .. }))
            .into_iter()
            .all(|sync| {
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

    /// Checks R1: every read with a zxid in `from..=to` returns the response that `state` gives.
    fn reads_hold(&self, state: &State, from: i64, to: i64) -> bool {
        self.reads()
            .filter(|read| (from..=to).contains(&read.zxid))
            .all(|read| same(&model::read(state, read.op), read))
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
        if let Some(request) = self.transactions().find(|request| request.zxid == zxid) {
            let gone = placed.ended.contains(&request.session) && *request.op != Op::Close;
            let (after, result) = model::write(state, request.op, request.session, zxid);
            let mut placed = placed.clone();
            if *request.op == Op::Close {
                placed.ended.insert(request.session);
            }
            return !gone && same(&result, request) && continues(&after, &placed);
        }
        if continues(state, placed) {
            return true;
        }
        self.candidates.iter().any(|&candidate| {
            if !self.may_take_effect(candidate, zxid, placed) {
                return false;
            }
            let mut placed = placed.clone();
            placed.at.insert(zxid, candidate);
            let after = match candidate {
                Candidate::End(session) => {
                    placed.ended.insert(session);
                    model::end(state, session, zxid)
                }
                Candidate::Indeterminate(number) => {
                    let request = &self.requests[number];
                    let (after, result) = model::write(state, request.op, request.session, zxid);
                    if model::is_failure(&result) {
                        // A write without an effect is equivalent to one that never happened.
                        return false;
                    }
                    after
                }
            };
            continues(&after, &placed)
        })
    }

    /// True if real-time order and session order (W1, W2, R2, R3) allow `candidate` to commit at
    /// `zxid`. The end of a session must come after all its writes.
    fn may_take_effect(&self, candidate: Candidate, zxid: i64, placed: &Placed) -> bool {
        if placed.at.values().any(|&other| other == candidate) {
            return false;
        }
        let (number, session) = match candidate {
            Candidate::Indeterminate(number) => (number, self.requests[number].session),
            Candidate::End(session) => (self.requests.len(), session),
        };
        if placed.ended.contains(&session) {
            return false;
        }
        let call = self.requests.get(number).map_or(0, |request| request.call);
        let fits = self
            .requests
            .iter()
            .enumerate()
            .filter(|(_, request)| request.reply.is_some())
            .into_iter()
            .all(|(other, request)| {
                let own = request.session == session;
                let write = request.op.is_transaction();
                // Requests that had returned before this one was called come before it.
                let real_time = request.ret >= Some(call) || request.zxid < zxid;
                let session_order = match candidate {
                    _ if !own => true,
                    Candidate::End(_) if *request.op == Op::Close => zxid < request.zxid,
                    Candidate::End(_) => !write || request.zxid < zxid,
                    Candidate::Indeterminate(_) if other < number => request.zxid < zxid,
                    Candidate::Indeterminate(_) => !write || zxid < request.zxid,
                };
                real_time && session_order
            });
        let later_sibling = |&other: &Candidate| match other {
            Candidate::Indeterminate(other) => {
                other > number && self.requests[other].session == session
            }
            Candidate::End(_) => false,
        };
        fits && !placed.at.values().any(later_sibling)
    }
}

/// True if a request received the expected response, ignoring the order of child names.
fn same(expected: &Result<Reply, ErrorCode>, request: &Invocation<'_>) -> bool {
    let sorted = |reply: &Result<Reply, ErrorCode>| {
        let mut reply = reply.clone();
        if let Ok(Reply::Names(names) | Reply::NamesStat { names, .. }) = &mut reply {
            names.sort();
        }
        reply
    };
    Some(sorted(expected)) == request.reply.map(sorted)
}

/// Formats a history for a test's failure message, with one record per line.
pub fn lines(history: &History) -> String {
    let line = |one: &Record| format!("{} @{} {:?}\n", one.process, one.time, one.body);
    history.records.iter().map(line).collect()
}
