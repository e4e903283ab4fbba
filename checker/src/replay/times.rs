//! Checks zxids and times without a tree.
//!
//! P1 (real time), P3, P4, P5, P7, P8 and P19 can be checked by comparing the zxids of replies,
//! both in real-time order and in the order of each session. The greatest zxid that any client had
//! seen by a given time is also a lower bound for the zxids of writes sent later.

use super::prepared_history::{PreparedHistory, Request, RequestIndex, Role, lag_ns};
use crate::evaluations::Evaluations;
use crate::history::{Body, Reply, SessionEvent, SyncGuarantee};
use crate::verdict::{KnownBug, Property, Violation};

/// The first time at which a client saw `zxid`, and the record that shows it.
#[derive(Debug, Clone, Copy)]
struct Step {
    time: u64,
    zxid: i64,
    record: u32,
}

/// The greatest zxid that any client had seen, by time.
pub struct Times {
    /// Each increase of the greatest zxid seen in replies to writes, in time order.
    transactions: Vec<Step>,
    /// Each increase of the greatest zxid seen in any reply, notification or completed setWatches
    /// request, in time order.
    anything: Vec<Step>,
    /// One time is certainly earlier than another only if they differ by more than this.
    tolerance: u64,
}

impl Times {
    pub fn of(prepared: &PreparedHistory<'_>) -> Self {
        let mut times = Times {
            transactions: Vec::new(),
            anything: Vec::new(),
            tolerance: prepared.history.header.clock_tolerance_ns(),
        };
        for &index in &prepared.order {
            let record = &prepared.history.records[index as usize];
            let (zxid, transaction) = match &record.body {
                Body::Return { zxid, .. } => {
                    match prepared.requests[prepared.request_of[index as usize] as usize].role {
                        Role::Transaction => (*zxid, true),
                        Role::Read | Role::Sync => (*zxid, false),
                        Role::Indeterminate | Role::Irrelevant => continue,
                    }
                }
                Body::Notify { zxid, .. } => (*zxid, false),
                // Like a read, the reply to a setWatches carries the zxid of the state it saw.
                Body::Session(SessionEvent::SetWatchesDone { zxid }) if *zxid > 0 => (*zxid, false),
                Body::Invoke { .. }
                | Body::Indeterminate { .. }
                | Body::Session(_)
                | Body::Ping { .. }
                | Body::Final => continue,
            };
            let step = Step {
                time: record.time,
                zxid,
                record: index,
            };
            let push = |list: &mut Vec<Step>| {
                if list.last().is_none_or(|last| last.zxid < zxid) {
                    list.push(step);
                }
            };
            push(&mut times.anything);
            if transaction {
                push(&mut times.transactions);
            }
        }
        times
    }

    /// The greatest zxid that any client had certainly seen before `time`. A write sent at `time`
    /// has a greater one.
    pub fn known_before(&self, time: u64) -> i64 {
        self.find(&self.anything, time).map_or(0, |step| step.zxid)
    }

    /// Returns the latest time at which a client of this session can have sent a request that the
    /// leader of `epoch` still served:
    ///
    /// 1. When a client first saw a zxid of a newer epoch, a newer leader already had its quorum.
    /// 2. The old leader and its followers can then keep serving until their timeouts ([`lag_ns`]).
    /// 3. A paused server may resume and serve a request that arrived in the meantime. The client
    ///    waits for that response for at most its session timeout.
    fn old_leader_until(
        &self,
        prepared: &PreparedHistory<'_>,
        epoch: i64,
        request: &Request<'_>,
    ) -> u64 {
        let newer = self
            .anything
            .partition_point(|step| step.zxid >> 32 <= epoch);
        let Some(deposed) = self.anything.get(newer) else {
            return u64::MAX;
        };
        let header = &prepared.history.header;
        let timeout = prepared
            .sessions
            .get(request.session as usize)
            .map_or(0, |session| session.timeout_ns);
        let timeout = match timeout {
            0 => header.timeout_ms_max.saturating_mul(1_000_000),
            known => known,
        };
        let wait = lag_ns(header).saturating_add(timeout);
        let slow = wait / 1_000_000 * header.clock_drift_ppm.min(1_000_000);
        let last = deposed.time.saturating_add(wait).saturating_add(slow);
        last.saturating_add(self.tolerance)
    }

    fn find(&self, steps: &[Step], time: u64) -> Option<Step> {
        let end = steps.partition_point(|step| step.time.saturating_add(self.tolerance) < time);
        end.checked_sub(1).map(|last| steps[last])
    }
}

/// Checks the zxids and times of all replies. Returns the violations that known bugs explain.
///
/// # Errors
/// The first violation that no known bug explains.
pub fn check(
    prepared: &PreparedHistory<'_>,
    times: &Times,
    evaluations: &mut Evaluations,
) -> Result<Vec<KnownBug>, Box<Violation>> {
    check_reply_order(prepared)?;
    check_syncs(prepared)?;
    check_write_zxids(prepared, evaluations)?;
    let mut bugs = Vec::new();
    check_sessions(prepared, times, &mut bugs, evaluations)?;
    check_real_time(prepared, times, evaluations)?;
    Ok(bugs)
}

fn check_reply_order(prepared: &PreparedHistory<'_>) -> Result<(), Box<Violation>> {
    let Some((later, earlier)) = prepared.reordered_replies else {
        return Ok(());
    };
    let records = [earlier, later].map(|number| prepared.request(number).records());
    let reason =
        "the responses on one connection arrived in a different order than the requests were sent";
    Err(prepared.violation(Property::SessionFifo, &records.concat(), reason.into()))
}

/// Checks the response to each sync: it must contain neither a payload nor an error that depends on
/// the tree.
fn check_syncs(prepared: &PreparedHistory<'_>) -> Result<(), Box<Violation>> {
    let Some(sync) = prepared
        .with_role(Role::Sync)
        .find(|sync| !matches!(sync.reply, Some(Ok(Reply::Done))))
    else {
        return Ok(());
    };
    let reason = "the response type does not match the request".into();
    Err(prepared.violation(Property::LinearizableWrites, &sync.records(), reason))
}

/// P19: the zxid of a write is newer than the start of the history, and its counter is not 0.
fn check_write_zxids(
    prepared: &PreparedHistory<'_>,
    evaluations: &mut Evaluations,
) -> Result<(), Box<Violation>> {
    for request in prepared.with_role(Role::Transaction) {
        evaluations.count(Property::ZxidSanity);
        if request.zxid <= prepared.start_zxid || request.zxid & 0xffff_ffff == 0 {
            let reason = format!("{:#x} is not a valid zxid for a transaction", request.zxid);
            return Err(prepared.violation(Property::ZxidSanity, &request.records(), reason));
        }
    }
    Ok(())
}

/// What a session has seen and written so far, in the order sent.
#[derive(Clone, Copy, Default)]
struct Seen {
    read: Option<RequestIndex>,
    read_zxid: i64,
    write: Option<RequestIndex>,
    write_zxid: i64,
    sync: Option<RequestIndex>,
    /// The newest write that had completed when `sync` was sent. Later reads must see it.
    sync_floor: Option<Step>,
}

/// Checks P3, P4, P5 and P8 by comparing the zxids of each session's requests in the order sent.
fn check_sessions(
    prepared: &PreparedHistory<'_>,
    times: &Times,
    bugs: &mut Vec<KnownBug>,
    evaluations: &mut Evaluations,
) -> Result<(), Box<Violation>> {
    let mut seen = vec![Seen::default(); prepared.sessions.len()];
    for (index, request) in prepared.requests.iter().enumerate() {
        let Some(seen) = seen.get_mut(request.session as usize) else {
            continue;
        };
        match request.role {
            Role::Transaction => {
                check_transaction(prepared, seen, request, evaluations)?;
                if request.zxid > seen.write_zxid {
                    seen.write = Some(index as u32);
                    seen.write_zxid = request.zxid;
                }
            }
            Role::Read | Role::Sync => {
                check_read(prepared, times, seen, request, bugs, evaluations)?;
                if request.role == Role::Sync {
                    let floor = times.find(&times.transactions, request.call);
                    // Of two syncs that require the same write, keep the later one: it is less
                    // likely to have been served by a deposed leader.
                    if floor.map(|step| step.zxid) >= seen.sync_floor.map(|step| step.zxid) {
                        seen.sync = Some(index as u32);
                        seen.sync_floor = floor;
                    }
                }
                if request.zxid > seen.read_zxid {
                    seen.read = Some(index as u32);
                    seen.read_zxid = request.zxid;
                }
            }
            Role::Indeterminate | Role::Irrelevant => {}
        }
    }
    check_connects(prepared)
}

fn check_transaction(
    prepared: &PreparedHistory<'_>,
    seen: &Seen,
    request: &Request<'_>,
    evaluations: &mut Evaluations,
) -> Result<(), Box<Violation>> {
    evaluations.count_if(seen.write.or(seen.read).is_some(), Property::SessionFifo);
    let earlier = match (seen.write, seen.read) {
        (Some(write), _) if request.zxid <= seen.write_zxid => (write, "a transaction"),
        (_, Some(read)) if request.zxid <= seen.read_zxid => (read, "a read"),
        (_, _) => return Ok(()),
    };
    Err(zxid_regression(
        prepared,
        Property::SessionFifo,
        earlier,
        request,
    ))
}

fn check_read(
    prepared: &PreparedHistory<'_>,
    times: &Times,
    seen: &Seen,
    request: &Request<'_>,
    bugs: &mut Vec<KnownBug>,
    evaluations: &mut Evaluations,
) -> Result<(), Box<Violation>> {
    evaluations.count_if(seen.write.is_some(), Property::ReadYourWrites);
    evaluations.count_if(seen.read.is_some(), Property::MonotonicReads);
    let (property, earlier) = match (seen.write, seen.read) {
        (Some(write), _) if request.zxid < seen.write_zxid => {
            (Property::ReadYourWrites, (write, "a transaction"))
        }
        (_, Some(read)) if request.zxid < seen.read_zxid => {
            (Property::MonotonicReads, (read, "a read"))
        }
        (_, _) => return check_synced(prepared, times, seen, request, bugs, evaluations),
    };
    Err(zxid_regression(prepared, property, earlier, request))
}

/// Builds the violation for a session that received an older zxid than before, or the same zxid for
/// a write.
fn zxid_regression(
    prepared: &PreparedHistory<'_>,
    property: Property,
    (earlier, what): (RequestIndex, &str),
    request: &Request<'_>,
) -> Box<Violation> {
    let earlier = prepared.request(earlier);
    let session = prepared.sessions[request.session as usize].id;
    let went = if request.zxid < earlier.zxid {
        format!("went back from {:#x} to {:#x}", earlier.zxid, request.zxid)
    } else {
        format!("stayed at {:#x}", request.zxid)
    };
    let indices = [earlier.invoke, earlier.done, request.invoke, request.done];
    let reason = format!("the zxid in the responses to session {session:#x} {went} after {what}");
    prepared.violation(property, &indices, reason)
}

/// Checks P8. With `sync = leader`, the leader of an older epoch may still serve the sync if it
/// does not know yet that it was deposed. Even a leader that has not been deposed may respond
/// before it has applied a write whose client already has a response from a follower. That is a
/// known bug in Apache ZooKeeper.
fn check_synced(
    prepared: &PreparedHistory<'_>,
    times: &Times,
    seen: &Seen,
    request: &Request<'_>,
    bugs: &mut Vec<KnownBug>,
    evaluations: &mut Evaluations,
) -> Result<(), Box<Violation>> {
    let (Some(sync), Some(floor)) = (seen.sync, seen.sync_floor) else {
        return Ok(());
    };
    if request.role != Role::Read {
        return Ok(());
    }
    if request.zxid >= floor.zxid {
        let is_promised = prepared.history.header.sync != SyncGuarantee::None;
        evaluations.count_if(is_promised, Property::SyncThenRead);
        return Ok(());
    }
    let sync = prepared.request(sync);
    let old = request.zxid >> 32;
    let new = floor.zxid >> 32;
    let two_leaders = old < new && sync.call <= times.old_leader_until(prepared, old, request);
    let leaders = match prepared.history.header.sync {
        SyncGuarantee::None => return Ok(()),
        SyncGuarantee::Leader if two_leaders => return Ok(()),
        SyncGuarantee::Leader if old < new => {
            format!(
                "; the leader of epoch {old} must have stepped down long before the sync was sent"
            )
        }
        SyncGuarantee::Leader => format!("; the only leader was that of epoch {new}"),
        SyncGuarantee::Quorum if two_leaders => {
            format!(
                "; the deposed leader of epoch {old} may still have been serving during epoch {new}"
            )
        }
        SyncGuarantee::Quorum => String::new(),
    };
    let reason = format!(
        "a read after sync saw zxid {:#x}, but the transaction at {:#x} had completed before the sync was sent{leaders}",
        request.zxid, floor.zxid
    );
    let records = [floor.record, sync.invoke, sync.done, request.done];
    let violation = prepared.violation(Property::SyncThenRead, &records, reason);
    let applied = times.find(&times.transactions, applied_until(prepared, sync.call));
    let is_late = applied.is_none_or(|applied| applied.zxid <= request.zxid);
    if prepared.is_gamekeeper() || old < new || !is_late {
        return Err(violation);
    }
    let cause =
        "the leader responds to a sync before applying a write that has completed on a follower";
    KnownBug::add(bugs, cause, *violation);
    Ok(())
}

/// Returns a cutoff time for a request sent at `call`. When Apache ZooKeeper's leader handles the
/// request, it has certainly applied every write that clients had seen by the cutoff. The leader
/// may apply writes later than a follower does, but by less than a tick.
pub fn applied_until(prepared: &PreparedHistory<'_>, call: u64) -> u64 {
    let tick = prepared.history.header.tick_ms.saturating_mul(1_000_000);
    call.saturating_sub(tick)
}

/// P5 across reconnects: a client must send the new server the greatest zxid that it has seen.
fn check_connects(prepared: &PreparedHistory<'_>) -> Result<(), Box<Violation>> {
    let mut seen: Vec<(i64, u32)> = vec![(0, 0); prepared.sessions.len()];
    for (index, record) in prepared.history.records.iter().enumerate() {
        match &record.body {
            Body::Return { .. } => {
                let request = &prepared.requests[prepared.request_of[index] as usize];
                if let Some(seen) = seen.get_mut(request.session as usize)
                    && matches!(request.role, Role::Transaction | Role::Read | Role::Sync)
                    && request.zxid > seen.0
                {
                    *seen = (request.zxid, index as u32);
                }
            }
            Body::Session(SessionEvent::Connecting {
                session,
                last_zxid_seen,
            }) if *session != 0 => {
                let number = prepared.index_of_session(*session);
                if let Some(&(zxid, shown)) = seen.get(number as usize)
                    && zxid > *last_zxid_seen
                {
                    let reason = format!(
                        "the client of session {session:#x} has seen zxid {zxid:#x} but reports {last_zxid_seen:#x} to a server"
                    );
                    let records = [shown, index as u32];
                    return Err(prepared.violation(Property::MonotonicReads, &records, reason));
                }
            }
            Body::Invoke { .. }
            | Body::Indeterminate { .. }
            | Body::Notify { .. }
            | Body::Session(_)
            | Body::Ping { .. }
            | Body::Final => {}
        }
    }
    Ok(())
}

/// Checks P1 and P7: a write that is sent after a client has seen a zxid must get a greater zxid.
fn check_real_time(
    prepared: &PreparedHistory<'_>,
    times: &Times,
    evaluations: &mut Evaluations,
) -> Result<(), Box<Violation>> {
    let mut transactions = 0;
    let mut anything = 0;
    for &index in &prepared.order {
        let record = &prepared.history.records[index as usize];
        let Body::Invoke { .. } = record.body else {
            continue;
        };
        let request = &prepared.requests[prepared.request_of[index as usize] as usize];
        let certain = |step: &Step| step.time.saturating_add(times.tolerance) < record.time;
        while times.transactions.get(transactions).is_some_and(certain) {
            transactions += 1;
        }
        while times.anything.get(anything).is_some_and(certain) {
            anything += 1;
        }
        if request.role != Role::Transaction {
            continue;
        }
        let last = |steps: &[Step], end: usize| end.checked_sub(1).map(|last| steps[last]);
        if let Some(step) =
            last(&times.transactions, transactions).filter(|step| step.zxid >= request.zxid)
        {
            let property = if step.zxid == request.zxid {
                Property::ZxidSanity
            } else {
                Property::LinearizableWrites
            };
            let reason = format!(
                "the transaction at zxid {:#x} completed before the one at {:#x} was sent",
                step.zxid, request.zxid
            );
            return Err(prepared.violation(property, &[step.record, index, request.done], reason));
        }
        // The zxids in the responses to writes have just been compared.
        let has_seen_more = last(&times.anything, anything).map(|step| step.zxid)
            > last(&times.transactions, transactions).map(|step| step.zxid);
        evaluations.count_if(has_seen_more, Property::NoFutureReads);
        if let Some(step) = last(&times.anything, anything).filter(|step| step.zxid >= request.zxid)
        {
            let reason = format!(
                "a client saw zxid {:#x} before the transaction at {:#x} was sent",
                step.zxid, request.zxid
            );
            let records = [step.record, index, request.done];
            return Err(prepared.violation(Property::NoFutureReads, &records, reason));
        }
    }
    Ok(())
}
