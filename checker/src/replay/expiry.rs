//! Checks sessions that a server reported as expired. A session must not expire before its timeout,
//! and must not be served again after a reconnect was rejected as expired. A server must not fail a
//! request with SessionExpired before the timeout either, but after such an error the session may
//! survive under a new leader.
//!
//! See P14 in `docs/sim/checker.md`.

use super::prepared_history::{PreparedHistory, Role};
use crate::evaluations::Evaluations;
use crate::history::{Body, SessionEvent};
use crate::verdict::{Property, Violation};

/// # Errors
/// The first violation.
pub fn check(
    prepared: &PreparedHistory<'_>,
    evaluations: &mut Evaluations,
) -> Result<(), Box<Violation>> {
    for session in prepared
        .sessions
        .iter()
        .chain(&prepared.rejected_as_expired)
    {
        let Some((reported, record)) = session.expired else {
            continue;
        };
        let earliest = prepared.earliest_expiry(session);
        let closed_itself = session.close_sent.is_some_and(|sent| sent <= reported);
        evaluations.count_if(!closed_itself && earliest > 0, Property::NoEarlyExpiry);
        if !closed_itself && reported < earliest {
            let renewed = if session.renewed.is_some() {
                session.renewed_record
            } else {
                session.reply_record
            };
            let reason = format!(
                "session {:#x} (timeout {} ms) was reported as expired at least {} ms too early",
                session.id,
                session.timeout_ns_min / 1_000_000,
                (earliest - reported) / 1_000_000
            );
            let indices = [renewed, session.reply_record, record];
            return Err(prepared.violation(Property::NoEarlyExpiry, &indices, reason));
        }
    }
    check_resurrected(prepared)
}

/// Checks that a session is never served again after an Expired event.
fn check_resurrected(prepared: &PreparedHistory<'_>) -> Result<(), Box<Violation>> {
    if prepared
        .sessions
        .iter()
        .all(|session| session.expired.is_none())
    {
        return Ok(());
    }
    for (index, record) in prepared.history.records.iter().enumerate() {
        let session = match &record.body {
            Body::Return { .. } => {
                let request = &prepared.requests[prepared.request_of[index] as usize];
                if request.role == Role::Irrelevant {
                    continue;
                }
                request.session
            }
            Body::Session(SessionEvent::Connected { session, .. }) => {
                prepared.index_of_session(*session)
            }
            Body::Invoke { .. }
            | Body::Indeterminate { .. }
            | Body::Notify { .. }
            | Body::Session(_)
            | Body::Ping { .. }
            | Body::Final => continue,
        };
        let Some(session) = prepared.sessions.get(session as usize) else {
            continue;
        };
        if let Some((reported, reported_record)) = session.expired
            && (reported_record as usize) < index
            && reported <= record.time
        {
            let reason = format!(
                "session {:#x} was served after it had been reported as expired",
                session.id
            );
            let indices = [reported_record, index as u32];
            return Err(prepared.violation(Property::NoEarlyExpiry, &indices, reason));
        }
    }
    Ok(())
}
