//! The *gate* delays the frames for a client whose session could expire before the client notices.
//!
//! A client library considers itself connected for two thirds of the session timeout after each
//! frame. If a server sent a frame too late in a lease and then froze, two clients could believe
//! that they hold the same lock. Frames therefore stay in the driver's buffer from
//! [`SessionLease::sendable_until`](crate::service::lease::SessionLease::sendable_until) until a
//! renewal. The rule does not depend on roles or elections, and it cannot reorder anything, because
//! frames wait after their evaluation.
//!
//! The one exception is a notification to a *silent* client: one that has sent nothing since its
//! renewal, although a ping is overdue. No renewal would end that wait, and ZooKeeper notifies such
//! a client.

use super::ClientConnections;
use super::conn::{Conn, ConnectionStage};
use super::table::ConnTable;
use crate::base::invariant::{Inconsistency, require};
use crate::base::{ConnId, Mono, Outbox, Output};
use crate::service::lease::SessionLease;
use std::collections::BTreeMap;
use std::ops::Range;

/// The kinds of frames, ordered by how strictly the gate treats them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum FrameKind {
    Notification,
    Response,
}

#[derive(Debug, Default)]
pub(super) struct Gate {
    /// The time of the current step.
    pub now: Mono,
    /// The server has had two round trips to read the pings that had arrived by this time.
    read_until: Mono,
    /// The first of the next two round trips, from an activity report to its confirmation.
    round_trip: Range<Mono>,
    /// The connections whose output is gated, each with the strictest kind among its frames.
    pub gated: BTreeMap<ConnId, FrameKind>,
}

impl Gate {
    /// Records that a leader has confirmed the activity report that was sent at `at`. One such reply
    /// can arrive before a server that resumes has read its clients' sockets.
    pub fn record_confirmation(&mut self, at: Mono) {
        if self.round_trip.end <= at {
            self.read_until = self.round_trip.start;
            self.round_trip = at..self.now;
        }
    }

    fn admits(&self, lease: &SessionLease, kind: FrameKind) -> bool {
        let until = lease.sendable_until();
        // Only confirmed reports prove silence. A server that resumes after a pause applies
        // transactions before it has read the pings that arrived in the meantime.
        let is_silent = !lease.has_unconfirmed_activity() && self.read_until > until;
        self.now <= until || kind == FrameKind::Notification && is_silent
    }

    /// Checks that each gated connection exists, and still needs a renewal.
    pub fn check_invariants(&self, conns: &ConnTable) -> Result<(), Inconsistency> {
        for (conn, kind) in &self.gated {
            let session = conns.get(conn).and_then(Conn::session);
            require(
                "gated output waits for the renewal of a lease",
                session.is_some_and(|session| !self.admits(&session.lease, *kind)),
            )
            .map_err(|error| error.about(conn))?;
        }
        Ok(())
    }
}

impl ClientConnections {
    /// The last moment at which a frame may leave without a further renewal. `None` if no session
    /// depends on the connection.
    pub fn sendable_until(&self, conn: ConnId) -> Option<Mono> {
        let session = self.conns.get(&conn)?.session()?;
        (!self.role.is_read_only()).then(|| session.lease.sendable_until())
    }

    /// Gates a connection's output unless a frame of this kind may leave now.
    pub(super) fn check_gate(&mut self, conn: ConnId, kind: FrameKind, outbox: &mut Outbox) {
        let stage = &self.conns[&conn].stage;
        let (ConnectionStage::Open(session) | ConnectionStage::Closing(session)) = stage else {
            return;
        };
        if self.gate.admits(&session.lease, kind) || self.role.is_read_only() {
            return;
        }
        if kind == FrameKind::Response {
            // The client may be waiting for this response before it sends anything else.
            self.record_activity(conn, self.gate.now);
        }
        let strictest = self.gate.gated.entry(conn).or_insert_with(|| {
            self.heartbeats.report_early(self.gate.now);
            outbox.push(Output::ClientGate { conn, gated: true });
            kind
        });
        *strictest = kind.max(*strictest);
    }

    /// Releases the output that may leave after a leader's confirmation. If a renewal is too old
    /// for that, the next one waits for the client's ping. Otherwise a lagging server could keep the
    /// session of a dead client alive.
    pub(super) fn review_gated(&mut self, outbox: &mut Outbox) {
        for (conn, kind) in self.gate.gated.clone() {
            let session = self.conns[&conn].session();
            if session.is_some_and(|session| self.gate.admits(&session.lease, kind)) {
                self.open_gate(conn, outbox);
            } else if kind == FrameKind::Notification {
                // The next report may prove that the client is silent.
                self.heartbeats.expedite();
            }
        }
    }

    pub(super) fn open_gate(&mut self, conn: ConnId, outbox: &mut Outbox) {
        if self.gate.gated.remove(&conn).is_some() {
            outbox.push(Output::ClientGate { conn, gated: false });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_consecutive_round_trips_prove_that_a_client_is_silent() {
        let lease = SessionLease::new(Mono(0), 6_000);
        let resumed = lease.sendable_until().plus_ms(1);
        let mut gate = Gate::default();
        // The second report was sent before the first one was confirmed.
        for (sent_ms, confirmed_ms, is_silent) in [(0, 2, false), (1, 3, false), (2, 4, true)] {
            gate.now = resumed.plus_ms(confirmed_ms);
            gate.record_confirmation(resumed.plus_ms(sent_ms));
            assert_eq!(gate.admits(&lease, FrameKind::Notification), is_silent);
            assert!(!gate.admits(&lease, FrameKind::Response));
        }
    }
}
