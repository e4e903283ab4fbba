//! Requests: which are sent to the leader, which wait, and in which order they are answered.

use super::{ClientConnections, Serving};
use crate::base::Output;
use crate::base::limits::{MULTI_OP_BYTES, SHORT_ANSWER_BYTES, TURN_BYTES};
use crate::base::{ConnId, Zxid};
use crate::jute::Reader;
use crate::proto::{
    AuthPacket, DecodeError, ErrorCode, Id, OpCode, ReadRequest, Request, RequestHeader,
    WriteRequest, xid,
};
use crate::service::auth::{self, sasl};
use crate::service::conn::ConnectionStage;
use crate::service::forwarding::{ForwardedRequest, ForwardedWrite};
use crate::service::request_queue::{PendingRequest, Waiting};
use crate::service::watch::SetWatchesProgress;
use crate::service::{StepContext, reply};
use bytes::Bytes;
use std::mem::replace;
use std::sync::Arc;

impl ClientConnections {
    pub(super) fn request(&mut self, conn: ConnId, frame: &Bytes, out: &mut StepContext<'_>) {
        let c = &self.conns[&conn];
        let Ok((header, body)) = RequestHeader::split(frame) else {
            self.close(conn, out.outbox);
            return;
        };
        let proves = [OpCode::Auth, OpCode::Sasl].map(OpCode::to_wire);
        if !proves.contains(&header.op) && !self.accounts.admit(&c.identities) {
            let code = ErrorCode::SessionClosedRequireSaslAuth;
            return self.not_authenticated(conn, header.xid, code, out);
        }
        self.record_activity(conn, out.now.mono);
        let bytes = frame.len();
        if header.op == OpCode::Sasl.to_wire() && !self.accounts.passwords.is_empty() {
            return self.sasl(conn, header.xid, body, out);
        }
        let request = match Request::decode(header.op, body) {
            Ok(request) => request,
            Err(DecodeError::Marshalling(_)) if header.op == OpCode::Auth.to_wire() => {
                self.close(conn, out.outbox);
                return;
            }
            Err(error) => {
                self.enqueue(conn, header, bytes, Waiting::Code(error.code()), out);
                // It is known, and missing without users.
                let missing = OpCode::Sasl.to_wire();
                if matches!(error, DecodeError::Unimplemented(op) if op != missing) {
                    self.enqueue(conn, header, 0, Waiting::Refused, out);
                    let c = self.conns.get_mut(&conn).expect("a known connection");
                    c.stage = ConnectionStage::Ending;
                }
                self.advance(conn, out);
                return;
            }
        };
        match request {
            Request::Auth(packet) => self.authenticate(conn, header.xid, &packet, out),
            Request::Read(read) => {
                self.enqueue(conn, header, bytes, Waiting::Read(read), out);
                self.advance(conn, out);
            }
            Request::Ping => {
                // At once: while a write takes long, its client must see that this server is there. The reply
                // has the reserved xid whatever the request had.
                let zxid = out.database.last_zxid();
                let pong = reply::header(xid::PING, zxid, ErrorCode::Ok);
                self.send(conn, pong, out.outbox);
                self.finish_ping(conn, zxid, out.now.mono);
            }
            Request::SetWatches(lists) => {
                let waiting = Waiting::SetWatches {
                    lists: Box::new(lists),
                    progress: SetWatchesProgress::default(),
                };
                self.enqueue(conn, header, bytes, waiting, out);
                self.advance(conn, out);
            }
            Request::Write(_) | Request::Sync { .. } if self.serving == Serving::Reads => {
                let ends = request == WriteRequest::CloseSession.into();
                self.refuse_write(conn, header, bytes, ends, out);
            }
            Request::Write(write) => {
                if write == WriteRequest::CloseSession {
                    let c = self.conns.get_mut(&conn).expect("a known connection");
                    c.stage = ConnectionStage::Ending;
                }
                self.write(conn, header, bytes, write, out);
            }
            Request::Sync { path } => {
                let (id, upto) = (self.next_id(conn), None);
                self.enqueue(conn, header, bytes, Waiting::Sync { id, path, upto }, out);
                self.send_waiting(conn, out);
            }
        }
    }

    /// Without a leader there are no writes and no syncs. A session that only this server knows can
    /// end.
    fn refuse_write(
        &mut self,
        conn: ConnId,
        header: RequestHeader,
        bytes: usize,
        ends: bool,
        out: &mut StepContext<'_>,
    ) {
        let session = self.conns[&conn].session;
        let ends = ends && !out.database.sessions().contains(session);
        let code = match ends {
            true => ErrorCode::Ok,
            false => ErrorCode::NotReadOnly,
        };
        self.enqueue(conn, header, bytes, Waiting::Code(code), out);
        if ends {
            self.enqueue(conn, header, 0, Waiting::Refused, out);
            let c = self.conns.get_mut(&conn).expect("a known connection");
            c.stage = ConnectionStage::Ending;
        }
        self.advance(conn, out);
    }

    fn write(
        &mut self,
        conn: ConnId,
        header: RequestHeader,
        bytes: usize,
        request: WriteRequest,
        out: &mut StepContext<'_>,
    ) {
        let id = self.next_id(conn);
        let c = &self.conns[&conn];
        let identities = c.identities.clone();
        // They are kept with the request, and sent along.
        let mut bytes = bytes + identities.bytes();
        if let WriteRequest::Multi(ops) = &request {
            bytes += ops.len() * MULTI_OP_BYTES;
        }
        let write = Arc::new(ForwardedWrite {
            id,
            session: c.session,
            cxid: header.xid,
            identities,
            request,
            bytes,
        });
        self.enqueue(conn, header, bytes, Waiting::Write(write), out);
        self.send_waiting(conn, out);
    }

    /// Sends the next requests of a connection to the leader, as far as nothing before delays them. If the
    /// leader has enough of this server's, clients take turns.
    pub(super) fn send_waiting(&mut self, conn: ConnId, out: &mut StepContext<'_>) {
        while self.serving == Serving::Everything
            && self.credit.is_available()
            && let Some(c) = self.conns.get_mut(&conn)
            && let Some((request, bytes)) = c.queue.take_next(c.session)
        {
            self.forward(request, bytes, out);
        }
        self.line_up(conn);
    }

    /// The leader has handled some requests: each client whose next one waits may send it.
    pub(super) fn give_turns(&mut self, out: &mut StepContext<'_>) {
        while self.credit.is_available()
            && let Some(conn) = self.turns.take_next()
        {
            let Some(c) = self.conns.get_mut(&conn) else {
                continue;
            };
            c.waits_for_turn = false;
            if c.stage == ConnectionStage::Fresh
                && let Some(frame) = c.connect.take()
            {
                self.handshake(conn, frame, out);
            } else if let Some((request, bytes)) = c.queue.take_next(c.session) {
                self.forward(request, bytes, out);
                self.line_up(conn);
            }
        }
    }

    /// Lets a connection wait for its turn if it has something for the leader.
    pub(super) fn line_up(&mut self, conn: ConnId) {
        if self.serving == Serving::Everything
            && let Some(c) = self.conns.get_mut(&conn)
            && let Some(bytes) = c.waits_to_send()
            && !replace(&mut c.waits_for_turn, true)
        {
            self.turns.wait(conn, c.addr.ip(), bytes + TURN_BYTES);
        }
    }

    pub(super) fn forward(
        &mut self,
        request: ForwardedRequest,
        bytes: usize,
        out: &mut StepContext<'_>,
    ) {
        out.requests.push(request);
        self.credit.spend(bytes);
        self.mark(out);
    }

    /// Asks the leader to tell when it has handled all requests so far, if these are many.
    pub(super) fn mark(&mut self, out: &mut StepContext<'_>) {
        if self.credit.try_mark() {
            out.requests.push(ForwardedRequest::Mark);
        }
    }

    fn authenticate(
        &mut self,
        conn: ConnId,
        xid: i32,
        packet: &AuthPacket,
        out: &mut StepContext<'_>,
    ) {
        let c = self.conns.get_mut(&conn).expect("a known connection");
        let result = auth::authenticate(&mut c.identities, packet);
        auth::promote(&mut c.identities, &self.accounts);
        match result {
            Ok(()) => {
                let done = reply::header(xid, Zxid::ZERO, ErrorCode::Ok);
                self.send(conn, done, out.outbox);
            }
            Err(code) => self.not_authenticated(conn, xid, code, out),
        }
    }

    /// Tells the client why, and closes its connection.
    fn not_authenticated(
        &mut self,
        conn: ConnId,
        xid: i32,
        code: ErrorCode,
        out: &mut StepContext<'_>,
    ) {
        self.send(conn, reply::header(xid, Zxid::ZERO, code), out.outbox);
        self.refuse(conn, "it has not authenticated itself", out.outbox);
    }

    /// One step of the exchange that proves a user. Like an auth packet it is answered at once.
    fn sasl(&mut self, conn: ConnId, xid: i32, body: &[u8], out: &mut StepContext<'_>) {
        let c = self.conns.get_mut(&conn).expect("a known connection");
        let token = Reader::new(body).slice().ok().flatten().unwrap_or_default();
        let passwords = &self.accounts.passwords;
        let answer = match c.sasl_nonce.take() {
            Some(nonce) => sasl::verify(passwords, &nonce, token)
                .filter(|(user, _)| {
                    let id = Id::new("sasl", &**user);
                    c.identities.prove(id).is_ok()
                })
                .map(|(_, answer)| answer),
            None => {
                self.nonces += 1;
                let nonce = sasl::nonce(self.accounts.secret, self.nonces);
                let challenge = sasl::challenge(&nonce);
                c.sasl_nonce = Some(nonce);
                Some(challenge)
            }
        };
        match answer {
            Some(token) => {
                self.send(conn, reply::sasl(xid, &token), out.outbox);
            }
            None => {
                let code = match self.accounts.requires("sasl") {
                    true => ErrorCode::SessionClosedRequireSaslAuth,
                    false => ErrorCode::AuthFailed,
                };
                self.not_authenticated(conn, xid, code, out);
            }
        }
    }

    fn enqueue(
        &mut self,
        conn: ConnId,
        header: RequestHeader,
        bytes: usize,
        waiting: Waiting,
        out: &mut StepContext<'_>,
    ) {
        let c = self.conns.get_mut(&conn).expect("a known connection");
        let response_bytes = match &waiting {
            // A read that is first in the queue is answered before the next request arrives, or waits for room.
            Waiting::Read(ReadRequest::GetData(read)) if !c.queue.is_empty() => {
                let node = out.database.tree().get(&read.path);
                SHORT_ANSWER_BYTES + node.map_or(0, |node| node.data_len())
            }
            _ => 0,
        };
        c.queue.push(PendingRequest {
            response_bytes,
            xid: header.xid,
            op: header.op,
            received_at: c.received_at,
            bytes,
            waiting,
        });
        self.queued_bytes += bytes;
        let limits = &self.limits;
        let full = c.queue.len() >= limits.conn_requests
            || c.queue.bytes() >= limits.conn_bytes
            || self.queued_bytes >= limits.request_bytes;
        if full && !c.paused {
            c.paused = true;
            out.outbox.push(Output::ClientPause { conn, pause: true });
        }
    }
}
