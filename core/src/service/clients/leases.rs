//! Connection deadlines: session leases, bounded staleness, and the wait for a leader.

use super::{ClientConnections, Serving};
use crate::base::limits::{FRESH_CONN_MS_MAX, LEADER_WAIT_MS_MAX};
use crate::base::{ConnId, Mono, Outbox, SessionId, Zxid};
use crate::service::StepContext;
use crate::service::conn::Conn;
use crate::service::forwarding::{ForwardedRequest, TOUCH_MAX};

impl ClientConnections {
    /// The time from which a connection must no longer be served, and the reason.
    pub(super) fn deadline_of(&self, c: &Conn) -> (Mono, &'static str) {
        let (lease, freshness) = (c.lease.expires_at(), self.freshness.expires_at());
        if !c.has_session() {
            let end = c
                .opened_at
                .plus_ms(FRESH_CONN_MS_MAX.max(c.timeout_ms.into()));
            (end, "the handshake timed out")
        } else if let Some(since) = self.leaderless_since
            && let end = since.plus_ms(u64::from(c.timeout_ms) * 2 / 3)
            && end < lease.min(freshness)
        {
            // The client needs the last third of its timeout to reach another server.
            (end, "this server has no leader")
        } else if lease <= freshness || self.serving == Serving::Reads {
            (lease, "the session lease has expired")
        } else {
            (freshness, "this server may be more than syncLimit behind")
        }
    }

    /// Closes the connections that must not be served at `now`. Runs first in every step, so
    /// nothing else has to check a lease.
    pub(super) fn close_expired(&mut self, now: Mono, outbox: &mut Outbox) {
        while let Some(&(at, conn)) = self.expiries.first()
            && at <= now
        {
            self.expiries.pop_first();
            match self.conns.get(&conn).map(|c| self.deadline_of(c)) {
                Some((end, _)) if end > now => drop(self.expiries.insert((end, conn))),
                Some((_, reason)) => self.reject(conn, reason, outbox),
                None => {}
            }
        }
    }

    /// Starts to measure the time without a leader, which brings the deadlines forward.
    pub(super) fn begin_hold(&mut self, now: Mono) {
        if self.leaderless_since.is_none() {
            self.leaderless_since = Some(now);
            let conns = self.conns.iter();
            let deadlines = conns.map(|(conn, c)| (self.deadline_of(c).0, *conn));
            self.expiries = deadlines.collect();
        }
    }

    /// Responds to the requests that waited because of [`ClientConnections::withholds_responses`].
    pub(super) fn end_hold(&mut self, out: &mut StepContext<'_>) {
        self.leaderless_since = None;
        for conn in self.conns.keys().copied().collect::<Vec<_>>() {
            if self.conns.get(&conn).is_some_and(|c| !c.queue.is_empty()) {
                self.advance(conn, out);
            }
        }
    }

    /// True if new requests on this connection must wait for a leader, even pings and reads.
    ///
    /// After each response, a client considers itself connected for two thirds of its timeout. A
    /// leader that this server has not found yet may expire the session one timeout after its
    /// election. Responses therefore stop after a third of the timeout, so that the client times out
    /// first even if this server freezes and never closes the connection.
    pub(super) fn withholds_responses(&self, conn: ConnId, now: Mono) -> bool {
        self.leaderless_since
            .is_some_and(|since| since.plus_ms(u64::from(self.conns[&conn].timeout_ms) / 3) <= now)
    }

    /// Records a heartbeat from the client.
    pub(super) fn record_activity(&mut self, conn: ConnId, now: Mono) {
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        c.lease.record_activity(now);
        if self.serving == Serving::Reads {
            c.lease.confirm(now, now);
        } else {
            self.touched.insert(c.session);
        }
    }

    /// Reports the active sessions to the leader. The reply also bounds the staleness of this
    /// server's state, so a server whose clients are idle periodically sends an empty report.
    pub fn report_activity(&mut self, out: &mut StepContext<'_>) {
        let at = out.now.mono;
        if self.touched.is_empty() && (self.by_session.is_empty() || at < self.report_at) {
            return;
        }
        self.report_at = self.freshness.next_check(at);
        let mut touched = std::mem::take(&mut self.touched).into_iter();
        loop {
            let sessions = touched.by_ref().take(TOUCH_MAX).collect();
            out.requests.push(ForwardedRequest::Touch { sessions, at });
            if touched.len() == 0 {
                return;
            }
        }
    }

    /// See [`LeaderReply::Touched`](crate::service::forwarding::LeaderReply::Touched).
    pub(super) fn renew(
        &mut self,
        sessions: &[SessionId],
        at: Mono,
        committed: Zxid,
        out: &StepContext<'_>,
    ) {
        for conn in sessions.iter().filter_map(|id| self.by_session.get(id)) {
            let c = self
                .conns
                .get_mut(conn)
                .expect("a session's connection exists");
            c.lease.confirm(at, out.now.mono);
        }
        self.freshness
            .confirm(at, committed, out.database.last_zxid());
    }

    /// See [`LeaderReply::Begun`](crate::service::forwarding::LeaderReply::Begun). Reports to the
    /// previous leader may have been lost, so they are repeated.
    pub(super) fn renew_all(&mut self, led_at: Mono, last_proposed: Zxid, out: &StepContext<'_>) {
        for c in self.conns.values_mut().filter(|c| c.has_session()) {
            c.lease.confirm(led_at, out.now.mono);
            if c.lease.has_unconfirmed_activity() {
                self.touched.insert(c.session);
            }
        }
        self.report_at = Mono(0);
        self.freshness
            .confirm(led_at, last_proposed, out.database.last_zxid());
    }

    /// See [`Update::ExpectsLeader`](crate::committed_log::Update::ExpectsLeader).
    pub fn set_expects_leader(&mut self, expects_leader: bool, now: Mono) {
        self.expects_leader = expects_leader;
        self.release_at = None;
        self.hold(now);
    }

    /// Holds clients while there is no leader. If this server expects none, it disconnects them
    /// soon, because another server may have a leader.
    pub(super) fn hold(&mut self, now: Mono) {
        if !self.expects_leader && self.serving != Serving::Reads && !self.conns.is_empty() {
            self.release_at
                .get_or_insert(now.plus_ms(LEADER_WAIT_MS_MAX));
        }
    }
}
