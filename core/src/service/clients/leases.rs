//! Connection deadlines: session leases, bounded staleness, and the wait for a leader.

use super::{ClientConnections, Serving};
use crate::base::limits::{SESSIONLESS_CONN_MS_MAX, early_leader_wait_ms, leader_wait_ms};
use crate::base::{ConnId, Mono, Outbox, SessionId, Zxid, earlier};
use crate::committed_log::LeaderProspect;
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
                .plus_ms(SESSIONLESS_CONN_MS_MAX.max(c.timeout_ms.into()));
            (end, "the handshake timed out")
        } else if let Some(end) = self
            .leader_wait_deadline(c)
            .filter(|end| *end < lease.min(freshness))
        {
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

    /// Returns the time at which a server without a leader disconnects the client, even if the
    /// session lease is still valid.
    ///
    /// A new leader restarts every session's timeout, but this server cannot report the client's
    /// activity until it has caught up. It therefore waits for at most two thirds of the timeout,
    /// which leaves the client one third to reach another server. Once this server knows that a new
    /// leader is established, it waits for at most one third from then on. The other two thirds are
    /// a safety margin: if this server freezes instead of closing the connection, the client takes
    /// that long to notice.
    fn leader_wait_deadline(&self, c: &Conn) -> Option<Mono> {
        let (since, timeout_ms) = (self.leaderless_since?, u64::from(c.timeout_ms));
        let end = since.plus_ms(timeout_ms * 2 / 3);
        let catch_up_end = self.established_at.map(|at| at.plus_ms(timeout_ms / 3));
        earlier(Some(end), catch_up_end)
    }

    /// Recomputes the deadlines of all connections. Call this whenever a deadline may have become
    /// earlier.
    pub(super) fn reschedule_expiries(&mut self) {
        let conns = self.conns.iter();
        let deadlines = conns.map(|(conn, c)| (self.deadline_of(c).0, *conn));
        self.expiries = deadlines.collect();
    }

    /// Records a heartbeat from the client.
    pub fn record_activity(&mut self, conn: ConnId, now: Mono) {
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
        (self.leaderless_since, self.established_at) = (None, None);
        self.freshness
            .confirm(led_at, last_proposed, out.database.last_zxid());
    }

    /// See [`Update::Prospect`](crate::committed_log::Update::Prospect).
    pub fn set_prospect(&mut self, prospect: LeaderProspect, out: &mut StepContext<'_>) {
        let now = out.now.mono;
        self.prospect = prospect;
        self.established_at = match prospect {
            LeaderProspect::None | LeaderProspect::Removed | LeaderProspect::Unknown => {
                self.established_at
            }
            LeaderProspect::Election => None,
            LeaderProspect::Established => {
                self.leaderless_since.and(self.established_at.or(Some(now)))
            }
        };
        self.reschedule_expiries();
        self.release_at = None;
        self.hold(now);
        for conn in self.conns.keys().copied().collect::<Vec<_>>() {
            self.release_if_removed(conn, out);
        }
    }

    /// On a removed server, closes a connection once it has no notification or ready response left
    /// to send. The timer that [`ClientConnections::hold`] starts limits the time for sending them.
    pub(super) fn release_if_removed(&mut self, conn: ConnId, out: &mut StepContext<'_>) {
        let applied = out.database.last_zxid();
        if self.prospect == LeaderProspect::Removed
            && matches!(self.serving, Serving::Nothing { .. })
            && let Some(c) = self.conns.get(&conn)
            && !c.queue.front().is_some_and(|next| next.is_ready(applied))
            && self.watches.next_event_zxid(conn).is_none()
        {
            self.close(conn, out.outbox);
        }
    }

    /// Keeps clients waiting while there is no leader. If this server does not expect a leader
    /// soon, it starts a timer that disconnects them, because another server may have a leader.
    pub(super) fn hold(&mut self, now: Mono) {
        let wait_ms = match self.prospect {
            LeaderProspect::None | LeaderProspect::Removed => leader_wait_ms(self.tick_ms),
            LeaderProspect::Unknown => early_leader_wait_ms(self.tick_ms),
            LeaderProspect::Election | LeaderProspect::Established => return,
        };
        if self.serving != Serving::Reads && !self.conns.is_empty() {
            self.release_at.get_or_insert(now.plus_ms(wait_ms));
        }
    }
}
