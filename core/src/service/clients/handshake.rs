//! The handshake, in which a client opens a new session or reattaches an existing one.

use super::ClientConnections;
use super::conn::{ConnSession, ConnectionStage};
use super::reply;
use crate::base::{ConnId, SessionId, SessionOwner, Zxid};
use crate::jute::Record;
use crate::proto::{ConnectRequest, Password};
use crate::service::StepContext;
use crate::service::forwarding::{ForwardedRequest, RequestId};
use crate::service::lease::SessionLease;
use bytes::Bytes;

impl ClientConnections {
    pub(super) fn handshake(&mut self, conn: ConnId, frame: Bytes, out: &mut StepContext<'_>) {
        let Ok(request) = ConnectRequest::from_slice(&frame) else {
            self.reject(
                conn,
                "the client did not send a valid ZooKeeper connect request",
                out.outbox,
            );
            return;
        };
        let c = self.conns.get_mut(&conn).expect("a known connection");
        // The frame is a slice, which would retain all that was read with it.
        let connect = Bytes::copy_from_slice(&frame);
        if !self.role.is_read_only() {
            c.stage = ConnectionStage::Queued {
                connect: connect.clone(),
                requested: c.requested_session().copied(),
            };
            c.charge_requests();
            c.set_paused(conn, true, out.outbox);
        }
        if self.rejects_handshakes() {
            return self.close(conn, out.outbox);
        }
        self.await_leader(out.now.mono);
        if self.role.awaits_leader() {
            return;
        }
        if self.role.serves_writes() && !self.forwarder.has_credit() {
            self.report_reconnect(&request, out);
            return self.join_fair_queue(conn);
        }
        if self.role.leads() && !self.settings.leader_serves {
            return self.reject(
                conn,
                "this server is the leader and has leaderServes=no",
                out.outbox,
            );
        }
        // Reject a client that has seen a newer zxid than this server has applied, because its
        // reads would go back in time.
        if Zxid::from_wire(request.last_zxid_seen.max(0)) > out.database.last_zxid() {
            let reason = "the client has seen a newer zxid than this server has applied";
            self.reject(conn, reason, out.outbox);
            return;
        }
        let allows_old_data = request.read_only == Some(true);
        if self.role.is_read_only() && !allows_old_data {
            self.reject(conn, "this server has no leader", out.outbox);
            return;
        }
        self.traffic.reconnects += u64::from(request.session != SessionId::NONE);
        self.traffic.connect_requests += 1;
        let asked_ms = request.timeout_ms.max(0) as u32;
        let timeout_ms =
            asked_ms.clamp(self.settings.timeouts.min_ms, self.settings.timeouts.max_ms);
        let attach = request.session != SessionId::NONE;
        let session = if attach {
            request.session
        } else {
            self.session_ids
                .next(|id| out.database.sessions().contains(id))
        };
        let c = self.conns.get_mut(&conn).expect("a known connection");
        c.read_only_byte = request.read_only.is_some();
        c.seen_zxid = Zxid::from_wire(request.last_zxid_seen.max(0));
        let requested = ConnSession {
            id: session,
            // The lease starts before the leader's timeout does. If it started with the response, a
            // slow commit would let it outlast the session.
            lease: SessionLease::new(out.now.mono, timeout_ms),
        };
        if self.role.is_read_only() {
            return self.read_only_handshake(conn, requested, &request, out);
        }
        let id = self.forwarder.next_id(conn);
        let c = self.conns.get_mut(&conn).expect("a known connection");
        c.stage = ConnectionStage::Handshaking {
            id,
            connect,
            session: requested,
        };
        let request = if attach {
            self.report_reconnect(&request, out);
            ForwardedRequest::AttachSession {
                id,
                session,
                timeout_ms,
                password: Password::given(request.password.as_deref()),
            }
        } else {
            let accounts = self.authenticator.accounts();
            let is_random = !accounts.computed_passwords;
            ForwardedRequest::OpenSession {
                id,
                session,
                timeout_ms,
                password: is_random.then(|| Password::new(accounts.secret, session)),
            }
        };
        self.forwarder.forward(request, 0, out);
    }

    /// Reports the session of a reconnecting client as active, so that it does not expire while the
    /// request waits for credit or behind other clients' writes. Heartbeats wait for neither.
    fn report_reconnect(&mut self, request: &ConnectRequest, out: &StepContext<'_>) {
        let sessions = out.database.sessions();
        let session = request.session;
        let given = Password::given(request.password.as_deref());
        if sessions.contains(session) && sessions.password(session) == given {
            self.heartbeats.record(session);
        }
    }

    /// Completes a handshake in read-only mode. Without a leader this server cannot know whether a
    /// session has expired, so it lets the client continue to read. A new session is local to this
    /// server.
    fn read_only_handshake(
        &mut self,
        conn: ConnId,
        session: ConnSession,
        request: &ConnectRequest,
        out: &mut StepContext<'_>,
    ) {
        let c = self.conns.get_mut(&conn).expect("a known connection");
        let password = if out.database.sessions().contains(session.id) {
            out.database.sessions().password(session.id)
        } else {
            // Use another key, so that an expired session does not pass as a local one.
            Password::new(!self.authenticator.accounts().secret, session.id)
        };
        let given = Password::given(request.password.as_deref());
        if request.session != SessionId::NONE && given != password {
            let reason =
                "this server has no leader and does not know the session, or the password is wrong";
            self.reject(conn, reason, out.outbox);
            return;
        }
        c.stage = ConnectionStage::Open(session);
        self.deadlines.schedule(session.lease.expires_at(), conn);
        let frame = reply::connected(session.id, password, session.lease.timeout_ms(), Some(true));
        if let Some(older) = self.conns.bind(session.id, Some(conn)) {
            self.close(older, out.outbox);
        }
        self.send(conn, frame, out.outbox);
    }

    pub(super) fn session_unknown(&mut self, id: RequestId, out: &mut StepContext<'_>) {
        let Some(c) = self.conns.get(&id.conn) else {
            return;
        };
        if matches!(c.stage, ConnectionStage::Handshaking { id: asked, .. } if asked == id) {
            let frame = reply::rejected(c.read_only_byte);
            self.send(id.conn, frame, out.outbox);
            let reason = "the session has expired, or the password is wrong";
            self.reject(id.conn, reason, out.outbox);
        }
    }

    /// Handles an opened or reattached session, and closes its previous connection: a session has
    /// only one connection in the whole ensemble.
    pub(super) fn session_opened(
        &mut self,
        session: SessionId,
        owner: SessionOwner,
        out: &mut StepContext<'_>,
    ) {
        let requested = match self.conns.get(&owner.conn).map(|c| &c.stage) {
            Some(ConnectionStage::Handshaking { session, .. }) => Some(*session),
            _ => None,
        };
        let requested =
            requested.filter(|asked| asked.id == session && owner.server == self.settings.me);
        let older = self.conns.bind(session, requested.map(|_| owner.conn));
        if let Some(older) = older {
            self.close(older, out.outbox);
        }
        if let Some(requested) = requested {
            self.finish_handshake(owner.conn, requested, out);
        }
    }

    /// Sends the connect response and resumes reading from the connection.
    fn finish_handshake(&mut self, conn: ConnId, session: ConnSession, out: &mut StepContext<'_>) {
        let c = self.conns.get_mut(&conn).expect("a known connection");
        c.stage = ConnectionStage::Open(session);
        c.charge_requests();
        // This server has applied the session's transaction, so it has also applied everything that
        // was committed before the client's connect request.
        let applied = out.database.last_zxid();
        self.deadlines
            .confirm(session.lease.renewed_at(), applied, applied);
        let password = out.database.sessions().password(session.id);
        let frame = reply::connected(
            session.id,
            password,
            session.lease.timeout_ms(),
            c.read_only_byte.then_some(false),
        );
        let (end, reason) = self.deadline_of(&self.conns[&conn]);
        // The handshake may have taken longer than the lease. A response could then confirm a
        // session that has already expired.
        if end <= out.now.mono {
            return self.reject(conn, reason, out.outbox);
        }
        self.deadlines.schedule(end, conn);
        self.record_activity(conn, out.now.mono);
        self.send(conn, frame, out.outbox);
        let c = self.conns.get_mut(&conn).expect("a known connection");
        c.set_paused(conn, false, out.outbox);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Now, Outbox};
    use crate::service::testing::{HANDSHAKING, leader};

    #[test]
    fn a_requeued_handshake_keeps_its_requested_session() {
        let mut service = leader();
        let clients = &mut service.clients;
        let c = &clients.conns[&HANDSHAKING];
        let requested = (c.session_id(), c.timeout_ms());
        let connect = c.connect_request().unwrap().clone();
        let out = &mut StepContext {
            now: Now::default(),
            database: &service.database,
            outbox: &mut Outbox::new(),
            commands: &mut Vec::new(),
            requests: &mut Vec::new(),
            replies: &mut Vec::new(),
        };
        clients.leader_lost(out.now);
        clients.handshake(HANDSHAKING, connect, out);
        let c = &clients.conns[&HANDSHAKING];
        assert!(matches!(c.stage, ConnectionStage::Queued { .. }));
        assert_eq!((c.session_id(), c.timeout_ms()), requested);
    }
}
