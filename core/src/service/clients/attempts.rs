//! Passes the frames that test a password through the [`Throttle`](crate::service::throttle).

use super::ClientConnections;
use crate::base::event::Notice;
use crate::base::limits::CREDENTIAL_BYTES_MAX;
use crate::base::{ConnId, Event, Mono, Outbox, Output};
use crate::jute::{Reader, Record};
use crate::proto::{ConnectRequest, OpCode, Password, Request, RequestHeader};
use crate::service::StepContext;
use crate::service::auth::digest_id;
use crate::service::conn::ConnectionStage;
use crate::service::throttle::{Credential, FAILURE_MS, Throttle};
use bytes::Bytes;
use std::mem::replace;
use std::net::SocketAddr;

/// An authentication attempt: a frame that tests a password.
#[derive(Clone, Copy)]
enum Attempt {
    Digest {
        credential: Credential,
        /// The user is the superuser, and the password is wrong.
        is_wrong: bool,
    },
    /// A SASL token. It counts as a failure if the server closes the connection in response.
    Sasl,
    /// A connect request with the wrong password for an open session. A request with the right
    /// password is never delayed, because the session could expire meanwhile. This is safe because
    /// a 128-bit password cannot be guessed.
    WrongSessionPassword,
}

impl ClientConnections {
    pub fn throttle(&self) -> &Throttle {
        &self.throttle
    }

    /// Handles a frame. If it tests a password and its address is throttled, pauses the connection
    /// and holds the frame instead.
    pub(super) fn admit(&mut self, conn: ConnId, frame: Bytes, out: &mut StepContext<'_>) {
        let Some(attempt) = self.attempt_in(conn, &frame, out) else {
            return self.dispatch(conn, frame, out);
        };
        let c = self.conns.get_mut(&conn).expect("a known connection");
        let addr = c.addr;
        if !self.throttle.is_throttled(addr.ip(), out.now.mono)
            || matches!(attempt, Attempt::Digest { credential, .. }
                if self.throttle.try_bypass(addr.ip(), credential))
        {
            return self.check_attempt(conn, attempt, frame, out);
        }
        c.held = Some(frame);
        self.throttle.enqueue(addr.ip(), (c.received_at, conn));
        if !replace(&mut c.paused, true) {
            out.outbox.push(Output::ClientPause { conn, pause: true });
        }
        self.report_throttled(addr, out.outbox);
    }

    /// Performs the throttle's work that is due: forgets idle addresses, and handles one held frame.
    pub(super) fn throttle_timer(&mut self, out: &mut StepContext<'_>) {
        let connected = self.conns.values().map(|c| c.addr.ip());
        self.throttle.forget_idle(out.now.mono, connected);
        let Some(conn) = self.throttle.take_due(out.now.mono) else {
            return;
        };
        let c = self.conns.get_mut(&conn).expect("a waiter is connected");
        let frame = c.held.take().expect("a waiter has a frame");
        match self.attempt_in(conn, &frame, out) {
            Some(attempt) => self.check_attempt(conn, attempt, frame, out),
            None => self.dispatch(conn, frame, out),
        }
        self.resume_reading(conn, out.outbox);
    }

    /// See [`Input::AdminRejected`](crate::base::Input::AdminRejected).
    pub fn admin_rejected(&mut self, addr: SocketAddr, now: Mono, outbox: &mut Outbox) {
        if self.throttle.is_throttled(addr.ip(), now) {
            self.report_throttled(addr, outbox);
        } else {
            self.throttle.charge(addr.ip(), FAILURE_MS, now);
            self.report_failure(addr, "wrong password for the admin server", outbox);
        }
    }

    fn attempt_in(&self, conn: ConnId, frame: &Bytes, out: &StepContext<'_>) -> Option<Attempt> {
        match self.conns[&conn].stage {
            ConnectionStage::New => {
                let request = ConnectRequest::from_slice(frame).ok()?;
                let sessions = out.database.sessions();
                let given = Password::given(request.password.as_deref());
                let is_wrong = sessions.contains(request.session)
                    && given != sessions.password(request.session);
                is_wrong.then_some(Attempt::WrongSessionPassword)
            }
            ConnectionStage::Open => self.attempt_in_request(frame),
            ConnectionStage::Handshaking { .. }
            | ConnectionStage::Closing
            | ConnectionStage::Disconnected => None,
        }
    }

    fn attempt_in_request(&self, frame: &Bytes) -> Option<Attempt> {
        let (header, body) = RequestHeader::split(frame).ok()?;
        if header.op == OpCode::Sasl.to_wire() {
            // An empty token only asks for a challenge.
            let token = Reader::new(body).slice().ok()??;
            return (!token.is_empty()).then_some(Attempt::Sasl);
        }
        if header.op != OpCode::Auth.to_wire() || body.len() > CREDENTIAL_BYTES_MAX {
            return None;
        }
        let Request::Auth(packet) = Request::decode(header.op, body).ok()? else {
            return None;
        };
        let is_digest = packet.scheme.as_deref() == Some("digest");
        let id = digest_id(&packet.auth.filter(|_| is_digest)?);
        let (user, _) = id.split_once(':')?;
        let is_wrong = self
            .accounts
            .super_digest
            .as_deref()
            .is_some_and(|right| right != id && right.split(':').next() == Some(user));
        Some(Attempt::Digest {
            credential: self.throttle.hash(user.as_bytes(), id.as_bytes()),
            is_wrong,
        })
    }

    fn check_attempt(
        &mut self,
        conn: ConnId,
        attempt: Attempt,
        frame: Bytes,
        out: &mut StepContext<'_>,
    ) {
        let (addr, now) = (self.conns[&conn].addr, out.now.mono);
        self.dispatch(conn, frame, out);
        let reason = match attempt {
            Attempt::Digest {
                credential,
                is_wrong,
            } => {
                if !self.throttle.present(addr.ip(), credential, is_wrong, now) {
                    return;
                }
                let reason = if is_wrong {
                    "wrong password for the super user"
                } else {
                    "this address has used another password for the same digest user"
                };
                return self.report_failure(addr, reason, out.outbox);
            }
            Attempt::Sasl if self.conns.contains_key(&conn) => return,
            Attempt::Sasl => "the SASL token was rejected",
            Attempt::WrongSessionPassword => "wrong session password",
        };
        self.throttle.charge(addr.ip(), FAILURE_MS, now);
        self.report_failure(addr, reason, out.outbox);
    }

    fn report_failure(&mut self, addr: SocketAddr, reason: &'static str, outbox: &mut Outbox) {
        self.traffic.auth_failures += 1;
        outbox.push(Output::Event(Event::Notice(Notice::AuthFailed {
            addr,
            reason,
        })));
    }

    fn report_throttled(&mut self, addr: SocketAddr, outbox: &mut Outbox) {
        self.traffic.auth_throttled += 1;
        outbox.push(Output::Event(Event::Notice(Notice::AuthThrottled(addr))));
    }
}
