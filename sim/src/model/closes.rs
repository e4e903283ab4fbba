//! What explains the connections that a server has closed, across its processes.

use super::committed_log::CommittedLog;
use super::observation::{Fact, Observation};
use super::process::Process;
use gamekeeper_core::base::event::{Notice, Role};
use gamekeeper_core::base::{Event, Offender, SessionId};
use gamekeeper_core::proto::OpCode;
use gamekeeper_core::server::Output;
use gamekeeper_io::time::NS_PER_MS;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::{Range, RangeInclusive};

/// A reason that the server has logged.
struct Logged {
    at_ns: u64,
    /// `None` if the reason concerns all clients.
    session: Option<SessionId>,
    text: &'static str,
}

#[derive(Default)]
pub struct Closes {
    logged: Vec<Logged>,
    /// When the server was a learner whose oldest unapplied commit was half of `syncLimit` old, or which
    /// its leader had dropped at the backlog limit. The last interval ends at `u64::MAX` until a tick has
    /// seen the server catch up.
    behind_ns: Vec<Range<u64>>,
    /// The server did not serve at the latest tick, after such a drop.
    is_rejoining: bool,
    /// When the server last received a client's request to close its session.
    requested_ns: BTreeMap<SessionId, u64>,
}

impl Closes {
    /// The last reason that the server logged while a connection was open, for its session or, without
    /// one, for leaving its role.
    pub fn reason(&self, session: SessionId, open_ns: RangeInclusive<u64>) -> Option<&'static str> {
        let during = |session: Option<SessionId>| {
            self.logged
                .iter()
                .rfind(|logged| logged.session == session && open_ns.contains(&logged.at_ns))
        };
        let logged = during(Some(session)).or_else(|| during(None))?;
        Some(logged.text)
    }

    /// True if the server was so far behind at some time in the interval that it could not prove to be
    /// within `syncLimit`, or had to synchronise again.
    pub fn was_behind(&self, interval_ns: Range<u64>) -> bool {
        self.behind_ns
            .iter()
            .any(|behind| behind.start <= interval_ns.end && interval_ns.start <= behind.end)
    }

    /// True if the server received a request to close the session in the interval.
    pub fn was_requested(&self, session: SessionId, interval_ns: RangeInclusive<u64>) -> bool {
        let requested_ns = self.requested_ns.get(&session);
        requested_ns.is_some_and(|at_ns| interval_ns.contains(at_ns))
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>, process: &Process) {
        if let Fact::Request { conn, frame, .. } = seen.fact
            && frame.op() == Some(OpCode::CloseSession)
            && let Some(grant) = process.connections.grant(conn)
        {
            self.requested_ns.insert(grant.session, seen.at_ns);
        }
        // The state machine's notice precedes its close. The driver's is only an event.
        let (Fact::Output(_, Output::Event(Event::Notice(notice)))
        | Fact::Event(Event::Notice(notice))) = seen.fact
        else {
            return;
        };
        let session_at = |addr: &SocketAddr| {
            let mut connections = process.connections.iter();
            let open = connections.find(|c| c.addr == *addr && !c.is_closed)?;
            open.grant.map(|grant| Some(grant.session))
        };
        let (session, text) = match notice {
            Notice::ClientRejected { addr, reason } => (session_at(addr), *reason),
            Notice::LimitExceeded(limit, Offender::Address(addr)) => {
                (session_at(addr), limit.name())
            }
            Notice::RoleEnded(reason) => (Some(None), *reason),
            _ => return,
        };
        if let Some(session) = session {
            self.logged.push(Logged {
                at_ns: seen.at_ns,
                session,
                text,
            });
        }
    }

    pub(super) fn tick(&mut self, now_ns: u64, process: &Process, log: &CommittedLog) {
        let reported = &process.reported;
        let is_learner = matches!(
            reported.role,
            Some(Role::Following { .. } | Role::Observing { .. })
        );
        let applied = if is_learner { reported.applied } else { None };
        let sync_limit_ns = || {
            let config = &process.config().zab;
            config.sync_limit * config.tick_ms * NS_PER_MS
        };
        let oldest = applied.and_then(|zxid| log.next_after(zxid));
        // A learner notices within `syncLimit` that it was dropped.
        let dropped_ns = process
            .sync
            .overloaded_ns
            .filter(|ns| self.is_rejoining || now_ns < ns + sync_limit_ns());
        self.is_rejoining = dropped_ns.is_some() && !reported.role.is_some_and(Role::serves);
        let since_ns = dropped_ns.or(oldest.map(|oldest| oldest.at_ns + sync_limit_ns() / 2));
        let open = self
            .behind_ns
            .last_mut()
            .filter(|last| last.end == u64::MAX);
        match (open, since_ns.filter(|since_ns| *since_ns <= now_ns)) {
            (Some(open), None) => open.end = now_ns,
            (None, Some(since_ns)) => self.behind_ns.push(since_ns..u64::MAX),
            (Some(_), Some(_)) | (None, None) => {}
        }
    }
}
