//! Takes the zxids of indeterminate writes and session ends from the servers' transaction logs.
//!
//! The log maps each transaction to a request. The replay assigns exactly these zxids to the
//! candidates and compares every response. If all agree, the history is valid regardless of where
//! the log came from. Otherwise nothing is proved, and the search runs as if there were no log. A
//! contradiction with the log is reported as a violation only if the log is complete, and either the
//! search is inconclusive or the log explains everything but a notification (see [`decided_by_log`]).

use super::candidates::{Candidate, CandidateIndex, Candidates, Placements};
use super::prepared_history::{PreparedHistory, Request, RequestIndex, Role};
use crate::history::{Op, Txn, TxnKind};
use crate::model::SessionIndex;
use crate::verdict::{Property, Violation};
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

/// What the log says about the candidates.
pub struct LogReading {
    /// The candidates' zxids, or a violation if no correct service can have written this log.
    pub placed: Result<Placements, Box<Violation>>,
    /// Candidates that the log cannot distinguish. Some clients restart their xids on each
    /// connection, so two indeterminate requests of a session can have the same xid.
    pub ambiguous: BTreeSet<CandidateIndex>,
}

/// Matches the servers' log with the candidates. Returns None if there is no log.
pub fn read_log(prepared: &PreparedHistory<'_>, candidates: &Candidates) -> Option<LogReading> {
    if prepared.history.txns.is_empty() {
        return None;
    }
    let mut reading = Reading {
        prepared,
        candidates,
        sent: by_session_and_xid(prepared, candidates),
        ambiguous: BTreeSet::new(),
    };
    Some(LogReading {
        placed: reading.read(),
        ambiguous: reading.ambiguous,
    })
}

struct Reading<'r, 'h> {
    prepared: &'r PreparedHistory<'h>,
    candidates: &'r Candidates,
    /// The indeterminate writes that have not been found in the log yet, keyed by session and xid,
    /// in the order sent.
    sent: FxHashMap<(SessionIndex, i32), Vec<CandidateIndex>>,
    ambiguous: BTreeSet<CandidateIndex>,
}

impl Reading<'_, '_> {
    fn read(&mut self) -> Result<Placements, Box<Violation>> {
        let prepared = self.prepared;
        let completed = completed(prepared);
        let mut txns: Vec<&Txn> = prepared.history.txns.iter().collect();
        txns.sort_by_key(|txn| txn.zxid);
        check_completed(prepared, &completed, &txns)?;
        // Only the first end of a session has an effect.
        let mut ends: FxHashMap<i64, i64> = FxHashMap::default();
        for txn in txns.iter().filter(|txn| txn.kind == TxnKind::Close) {
            ends.entry(txn.session).or_insert(txn.zxid);
        }
        let mut placed = Placements::new();
        // Iterate backwards: if two writes have the same xid, the later one is more likely to be
        // the one in the log.
        for txn in txns.into_iter().rev() {
            let is_first_end = ends.get(&txn.session) == Some(&txn.zxid);
            let session = prepared.session_index.get(&txn.session);
            let number = match (&txn.kind, session) {
                _ if completed.contains_key(&txn.zxid) => None,
                (TxnKind::DeleteContainer(_), _) => self.removal(txn.zxid),
                (TxnKind::CloseBatch(_), _) => self.candidates.batches.get(&txn.zxid).copied(),
                (TxnKind::Write, Some(&session)) => self.request((session, txn.xid), txn.zxid),
                (TxnKind::Close, Some(&session)) if is_first_end => {
                    Some(self.candidates.end_of[session as usize])
                }
                (_, _) => None,
            };
            let Some(number) = number else {
                continue;
            };
            let is_free = !placed.contains_key(&txn.zxid);
            match self.check_place(number, txn.zxid, is_free) {
                Ok(()) => drop(placed.insert(txn.zxid, number)),
                // Another write with the same xid may have this zxid.
                Err(_) if self.ambiguous.contains(&number) => {}
                Err(violation) => return Err(violation),
            }
        }
        self.check_sent(&placed)?;
        Ok(placed)
    }

    /// Checks that a candidate can have the zxid that the log gives it.
    fn check_place(
        &self,
        number: CandidateIndex,
        zxid: i64,
        is_free: bool,
    ) -> Result<(), Box<Violation>> {
        let candidate = &self.candidates.list[number as usize];
        check_window(self.prepared, candidate, zxid)?;
        if is_free && zxid > self.prepared.start_zxid && zxid & 0xffff_ffff != 0 {
            return Ok(());
        }
        let reason =
            format!("the servers' log has an indeterminate write at the impossible zxid {zxid:#x}");
        let property = Property::ZxidSanity;
        Err(misplaced(self.prepared, candidate, property, reason))
    }

    /// Returns the indeterminate write with this session and xid whose range contains `zxid`. If no
    /// range does, returns the last such write anyway, so that the caller reports the
    /// contradiction.
    fn request(&mut self, name: (SessionIndex, i32), zxid: i64) -> Option<CandidateIndex> {
        let sent = self.sent.get_mut(&name)?;
        let fits = |number: &CandidateIndex| self.candidates.list[*number as usize].fits(zxid);
        if let Some(last) = sent.iter().rposition(fits) {
            sent.truncate(last + 1);
            let fitting = sent.iter().copied().filter(fits);
            if fitting.clone().nth(1).is_some() {
                self.ambiguous.extend(fitting);
            }
        }
        sent.pop()
    }

    /// Returns a candidate for a server-side node removal whose range contains `zxid`.
    fn removal(&self, zxid: i64) -> Option<CandidateIndex> {
        (0..).zip(&self.candidates.list).find_map(|(number, each)| {
            (each.removed.is_some() && each.fits(zxid)).then_some(number)
        })
    }

    /// Checks that the writes of a session take effect in the order sent.
    fn check_sent(&self, placed: &Placements) -> Result<(), Box<Violation>> {
        let mut last_sent: FxHashMap<SessionIndex, RequestIndex> = FxHashMap::default();
        let certain = placed
            .iter()
            .filter(|(_, number)| !self.ambiguous.contains(number));
        for (&zxid, &number) in certain {
            let candidate = &self.candidates.list[number as usize];
            let Some(request) = candidate.request else {
                continue;
            };
            let before = last_sent.insert(candidate.session, request);
            let Some(before) = before.filter(|&before| before >= request) else {
                continue;
            };
            let invokes = [request, before].map(|number| self.prepared.request(number).invoke);
            let reason = format!(
                "an indeterminate write took effect at {zxid:#x}, after a write that its session sent later"
            );
            return Err(self
                .prepared
                .violation(Property::SessionFifo, &invokes, reason));
        }
        Ok(())
    }
}

/// Indeterminate writes by session and xid, in the order sent.
fn by_session_and_xid(
    prepared: &PreparedHistory<'_>,
    candidates: &Candidates,
) -> FxHashMap<(SessionIndex, i32), Vec<CandidateIndex>> {
    let mut sent: FxHashMap<_, Vec<CandidateIndex>> = FxHashMap::default();
    for (number, candidate) in (0..).zip(&candidates.list) {
        if let Some(xid) = candidate
            .request
            .map(|request| prepared.request(request))
            .and_then(|request| prepared.xid_of(request.invoke))
        {
            sent.entry((candidate.session, xid))
                .or_default()
                .push(number);
        }
    }
    sent
}

/// Completed writes by zxid.
fn completed<'c, 'h>(prepared: &'c PreparedHistory<'h>) -> FxHashMap<i64, &'c Request<'h>> {
    let writes = prepared.with_role(Role::Transaction);
    writes.map(|request| (request.zxid, request)).collect()
}

/// Checks P9: a complete log contains every successful write, and even an incomplete log does not
/// have a different transaction at that write's zxid.
fn check_completed(
    prepared: &PreparedHistory<'_>,
    completed: &FxHashMap<i64, &Request<'_>>,
    txns: &[&Txn],
) -> Result<(), Box<Violation>> {
    let is_complete = prepared.history.has_complete_log();
    let mut done: Vec<&&Request<'_>> = completed.values().collect();
    done.retain(|request| {
        request.zxid > prepared.start_zxid
            && matches!(request.reply, Some(Ok(_)))
            && !matches!(request.op, Op::Close)
    });
    done.sort_unstable_by_key(|request| request.zxid);
    for request in done {
        let found = txns.binary_search_by_key(&request.zxid, |txn| txn.zxid);
        let session = prepared.sessions.get(request.session as usize);
        let why = match found.map(|index| txns[index]) {
            Ok(txn) if session.is_none_or(|session| session.id == txn.session) => continue,
            Ok(txn) => format!(
                "has a transaction of session {:#x} at that zxid",
                txn.session
            ),
            Err(_) if is_complete => "has no transaction at that zxid".to_string(),
            Err(_) => continue,
        };
        let reason = format!(
            "a write completed with zxid {:#x}, but the servers' log {why}",
            request.zxid
        );
        return Err(prepared.violation(Property::Durability, &request.records(), reason));
    }
    Ok(())
}

/// Checks that `zxid` is within the candidate's range, which is derived from the recorded times and
/// replies.
fn check_window(
    prepared: &PreparedHistory<'_>,
    candidate: &Candidate,
    zxid: i64,
) -> Result<(), Box<Violation>> {
    let low = candidate.low;
    let high = candidate.high;
    if candidate.fits(zxid) {
        return Ok(());
    }
    let (property, reason) = match (candidate.request, zxid <= low) {
        (None, true) => (
            Property::NoEarlyExpiry,
            format!(
                "the session ended at {zxid:#x}, but a client had seen {low:#x} before the session could have expired"
            ),
        ),
        (None, false) => (
            Property::EphemeralsEnd,
            format!("the session ended at {zxid:#x}, after its close completed at {high:#x}"),
        ),
        (Some(_), true) => (
            Property::LinearizableWrites,
            format!(
                "an indeterminate write took effect at {zxid:#x}, but a client had seen {low:#x} before the write was sent"
            ),
        ),
        (Some(_), false) => (
            Property::SessionFifo,
            format!(
                "an indeterminate write took effect at {zxid:#x}, after a later write of its session at {high:#x}"
            ),
        ),
    };
    Err(misplaced(prepared, candidate, property, reason))
}

fn misplaced(
    prepared: &PreparedHistory<'_>,
    candidate: &Candidate,
    property: Property,
    reason: String,
) -> Box<Violation> {
    let session = prepared.sessions.get(candidate.session as usize);
    let indices = match (candidate.request, session) {
        (Some(request), _) => vec![prepared.request(request).invoke],
        (None, Some(session)) => {
            let reported = session.expired.map(|(_, record)| record);
            session
                .renewed
                .map(|_| session.renewed_record)
                .into_iter()
                .chain(reported)
                .collect()
        }
        (None, None) => Vec::new(),
    };
    prepared.violation(property, &indices, reason)
}

/// Adds to the reason of `violation` that it is based on the servers' complete log. The caller
/// reports such a violation only if the search has found none.
pub fn decided_by_log(mut violation: Box<Violation>) -> Box<Violation> {
    violation.reason = format!(
        "according to the servers' own log, which has every transaction: {}",
        violation.reason
    );
    violation
}
