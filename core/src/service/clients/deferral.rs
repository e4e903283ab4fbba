//! Defers the output to a client whose session may expire before the client would notice.
//!
//! A client library considers itself connected for two thirds of the session timeout after each
//! frame that it receives. If a server sent a frame with less of the lease left and then froze, two
//! clients could believe that they hold the same lock.
//!
//! The rule applies from the loss of a leader until the lease is renewed. Applying it at all times
//! would cost every ping of an idle client a quorum round trip, and disconnect clients whenever a
//! renewal takes a third of their timeout.

use super::ClientConnections;
use crate::base::{ConnId, Mono, Outbox, Output};
use crate::proto::{OpCode, RequestHeader};
use crate::service::StepContext;
use crate::service::conn::{Conn, ConnectionStage};
use bytes::Bytes;
use std::mem::{replace, take};

/// Bounds the memory for a connection's deferred replies; one more releases them all. A client
/// library times out before it has sent this many pings.
const DEFERRED_REPLIES_MAX: usize = 8;

/// A larger frame is rejected without delay, because it exceeds the largest Kerberos token.
const DEFERRED_CREDENTIALS_BYTES_MAX: usize = 65 << 10;

impl ClientConnections {
    fn must_defer(&self, c: &Conn, now: Mono) -> bool {
        c.deferral.is_in_doubt
            && c.stage == ConnectionStage::Open
            && c.lease.expires_at() < now.plus_ms(u64::from(c.timeout_ms) * 2 / 3)
            // Without activity to report, no renewal would end the wait.
            && c.lease.has_unconfirmed_activity()
            && self.leader_wait.needs_renewals()
    }

    /// Sends or defers the reply to a request that bypasses the queue: a ping, `auth` or SASL.
    pub(super) fn reply_unqueued(
        &mut self,
        conn: ConnId,
        frame: Bytes,
        now: Mono,
        outbox: &mut Outbox,
    ) {
        let must_defer = self.must_defer(&self.conns[&conn], now);
        let c = self.conns.get_mut(&conn).expect("the connection exists");
        if must_defer && c.deferral.replies.len() < DEFERRED_REPLIES_MAX {
            return c.deferral.replies.push(frame);
        }
        self.send_deferred_replies(conn, outbox);
        self.send(conn, frame, outbox);
    }

    pub(super) fn send_deferred_replies(&mut self, conn: ConnId, outbox: &mut Outbox) {
        let c = self.conns.get_mut(&conn).expect("the connection exists");
        for frame in take(&mut c.deferral.replies) {
            self.send(conn, frame, outbox);
        }
    }

    /// Holds an `auth` or SASL frame behind deferred responses, and returns true if it does.
    /// Otherwise the earlier reads would gain its identity, and its reply would overtake theirs.
    pub(super) fn try_defer_credentials(
        &mut self,
        conn: ConnId,
        frame: &Bytes,
        outbox: &mut Outbox,
    ) -> bool {
        let c = self.conns.get_mut(&conn).expect("the connection exists");
        if !c.deferral.holds_queue
            || c.queue.is_empty()
            || frame.len() > DEFERRED_CREDENTIALS_BYTES_MAX
        {
            return false;
        }
        let header = RequestHeader::split(frame).ok();
        let op = header.and_then(|(header, _)| OpCode::from_wire(header.op));
        if !matches!(op, Some(OpCode::Auth | OpCode::Sasl)) {
            return false;
        }
        c.deferral.credentials = Some(frame.clone());
        if !replace(&mut c.paused, true) {
            outbox.push(Output::ClientPause { conn, pause: true });
        }
        true
    }

    /// Begins or ends the deferral of a connection's responses and notifications. Returns true if
    /// they must wait. Urgent responses cannot.
    pub(super) fn update_deferral(
        &mut self,
        conn: ConnId,
        is_urgent: bool,
        out: &mut StepContext<'_>,
    ) -> bool {
        let must_defer = !is_urgent && self.must_defer(&self.conns[&conn], out.now.mono);
        let c = self.conns.get_mut(&conn).expect("the connection exists");
        if replace(&mut c.deferral.holds_queue, must_defer) != must_defer {
            self.watches
                .set_socket_full(conn, must_defer || c.is_socket_full);
        }
        if must_defer {
            // This keeps later writes from overtaking the waiting reads.
            c.queue.set_awaits_notifications(true);
            self.catch_up.remove(conn);
        } else {
            self.send_deferred_replies(conn, out.outbox);
        }
        must_defer
    }

    /// Sends a connection's deferred output, unless it must still wait.
    pub(super) fn retry_deferred(&mut self, conn: ConnId, out: &mut StepContext<'_>) {
        let is_deferred = |c: &Conn| c.deferral.holds_queue || !c.deferral.replies.is_empty();
        if self.conns.get(&conn).is_some_and(is_deferred) {
            self.advance(conn, out);
        }
    }

    /// Handles deferred credentials once all earlier requests have completed.
    pub(super) fn admit_deferred_credentials(&mut self, conn: ConnId, out: &mut StepContext<'_>) {
        if let Some(c) = self.conns.get_mut(&conn)
            && c.queue.is_empty()
            && c.stage == ConnectionStage::Open
            && let Some(frame) = c.deferral.credentials.take()
        {
            self.admit(conn, frame, out);
        }
    }
}
