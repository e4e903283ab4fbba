//! Answers: what makes a request ready, and what its client gets then.

use super::{ClientConnections, Serving};
use crate::base::limits::{
    COUNTED_NODE_BYTES, READ_BYTES_PER_STEP, WATCHES_PER_STEP, prompt_answer_bytes, unread_bytes,
};
use crate::base::{ConnId, Mono, Outbox, Output, Zxid};
use crate::members::{CONFIG, Configuration};
use crate::proto::{ErrorCode, OpCode, Response, WatcherEvent, WriteRequest, perms, xid};
use crate::service::auth;
use crate::service::conn::{Conn, ConnectionStage};
use crate::service::database::AppliedTxn;
use crate::service::forwarding::{ForwardedWrite, LeaderReply, RequestId};
use crate::service::reads::{self, ReadContext};
use crate::service::request_queue::Waiting;
use crate::service::traffic::LastAnswer;
use crate::service::watch::TooManyWatches;
use crate::service::{StepContext, reply};
use bytes::Bytes;
use std::mem::take;

impl ClientConnections {
    pub fn leader_replied(&mut self, reply: &LeaderReply, out: &mut StepContext<'_>) {
        let has_begun = self.serving != Serving::Nothing { decided_at: None };
        match reply {
            LeaderReply::Begun {
                last_proposed,
                led_at,
            } => {
                self.renew_all(*led_at, *last_proposed, out);
                self.serving = Serving::Nothing {
                    decided_at: Some(*last_proposed),
                };
                self.serve_if_decided(out);
            }
            // It answers a request from before the last `Begin`, possibly one of an earlier process.
            _ if !has_begun => {}
            LeaderReply::Marked => {
                self.credit.refund();
                self.mark(out);
                self.give_turns(out);
            }
            LeaderReply::Touched {
                sessions,
                at,
                committed,
            } => self.renew(sessions, *at, *committed, out),
            LeaderReply::Refused { id } => self.refused(*id, out),
            LeaderReply::SessionUnknown { id } => self.session_unknown(*id, out),
            LeaderReply::Synced { id, upto } => self.synced(*id, *upto, out),
        }
    }

    /// A quorum confirmed that the leader still led after the sync. Everything committed by then
    /// must be applied here before the sync is answered: this server may know of a commit and still
    /// wait for its own disk.
    fn synced(&mut self, id: RequestId, upto: Zxid, out: &mut StepContext<'_>) {
        let conn = id.conn;
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        for pending in c.queue.iter_mut() {
            if let Waiting::Sync {
                id: other,
                upto: known,
                ..
            } = &mut pending.waiting
                && *other == id
            {
                *known = Some(upto);
            }
        }
        if upto > out.database.last_zxid() {
            self.syncing.insert((upto, conn));
        }
        self.advance(conn, out);
    }

    /// The leader refused the request. The earlier requests of the connection are still answered;
    /// then it is closed.
    fn refused(&mut self, id: RequestId, out: &mut StepContext<'_>) {
        let Some(c) = self.conns.get_mut(&id.conn) else {
            return;
        };
        if c.stage != ConnectionStage::Gone && c.queue.reject_from(id) {
            c.stage = ConnectionStage::Ending;
            self.advance(id.conn, out);
        } else {
            self.close(id.conn, out.outbox);
        }
    }

    /// A transaction was applied: sends the notifications first, then the reply.
    pub fn applied(&mut self, zxid: Zxid, applied: &AppliedTxn, out: &mut StepContext<'_>) {
        self.freshness.applied(zxid);
        for event in &applied.events {
            let mut frame = None;
            for conn in self.watches.trigger(event.kind, &event.path) {
                // Without READ the watch is removed and no event is sent (CVE-2024-23944).
                let allowed = self
                    .conns
                    .get(&conn)
                    .is_some_and(|c| auth::check(&event.acl, perms::READ, &c.identities).is_ok());
                if allowed {
                    let frame = frame.get_or_insert_with(|| {
                        let (kind, path) = (event.kind, event.path.clone());
                        WatcherEvent { kind, path }.frame(zxid.to_wire())
                    });
                    self.send(conn, frame.clone(), out.outbox);
                }
            }
        }
        match applied.owner {
            Some(owner) => self.session_opened(applied.header.session, owner, out),
            // It says that the session is ending.
            None if applied.kind == OpCode::CreateSession => {}
            None => self.answer_write(zxid, applied, out),
        }
        if applied.kind == OpCode::Reconfig {
            self.answer_reconfig(zxid, out);
        }
        if let Some(session) = applied.closed_session
            && let Some(conn) = self.by_session.get(&session).copied()
        {
            self.close(conn, out.outbox);
        }
        while let Some((upto, conn)) = self.syncing.first().copied()
            && upto <= zxid
        {
            self.syncing.pop_first();
            self.advance(conn, out);
        }
        self.serve_if_decided(out);
    }

    /// A transaction of a session answers the oldest undecided write of the connection that owns it: the
    /// leader accepts the writes of a session from one connection only, and in their order.
    fn answer_write(&mut self, zxid: Zxid, applied: &AppliedTxn, out: &mut StepContext<'_>) {
        let header = &applied.header;
        let is_its = |write: &ForwardedWrite| {
            let ends = write.request == WriteRequest::CloseSession;
            write.cxid == header.cxid && ends == applied.closed_session.is_some()
        };
        let conn = self.by_session.get(&header.session).copied();
        let written = conn.and_then(|conn| {
            let c = self.conns.get_mut(&conn)?;
            let addr = c.addr.ip();
            let undecided = c.queue.passed().find_map(|request| match &request.waiting {
                Waiting::Write(write) => Some((write.clone(), request)),
                _ => None,
            });
            let (write, request) = undecided.filter(|(write, _)| is_its(write))?;
            request.waiting = match applied.kind {
                OpCode::Reconfig => Waiting::Reconfigured,
                _ => Waiting::Written(reply::write(request.xid, zxid, applied)),
            };
            Some((conn, addr, write))
        });
        let write = written.as_ref().map(|(_, addr, write)| (*addr, &**write));
        let tree = out.database.tree();
        self.audit
            .applied(write, self.leads, applied, tree, out.outbox);
        if let Some((conn, ..)) = written {
            // This server sees no pings of a client that it has paused, or that has sent its last request.
            let c = &self.conns[&conn];
            if c.paused || c.stage != ConnectionStage::Open {
                self.record_activity(conn, out.now.mono);
            }
            self.advance(conn, out);
        }
    }

    /// Answers a `reconfig` once its final configuration is applied. Until then the outgoing voters are needed, and
    /// the caller may stop them as soon as it has the reply.
    fn answer_reconfig(&mut self, zxid: Zxid, out: &mut StepContext<'_>) {
        if out
            .database
            .configuration()
            .is_some_and(Configuration::is_joint)
        {
            return;
        }
        let node = out
            .database
            .tree()
            .get(CONFIG)
            .expect("the node always exists");
        let (data, stat) = (node.data().map(Bytes::copy_from_slice), node.stat());
        let response = Response::GetData { data, stat };
        let mut answered = Vec::new();
        for (conn, c) in &mut self.conns {
            for request in c.queue.iter_mut() {
                if matches!(request.waiting, Waiting::Reconfigured) {
                    request.waiting = Waiting::Written(response.frame(request.xid, zxid));
                    answered.push(*conn);
                }
            }
        }
        for conn in answered {
            self.advance(conn, out);
        }
    }

    /// Answers the requests at the front of a connection's queue, as far as that is possible.
    pub(super) fn advance(&mut self, conn: ConnId, out: &mut StepContext<'_>) {
        let unread = self.conns.get(&conn).map_or(0, |c| c.queue.unread_bytes());
        let room = prompt_answer_bytes(self.limits.client_backlog_bytes);
        self.answer_within(conn, room.saturating_sub(unread), out);
    }

    /// The same, with `room` bytes for answers to reads.
    pub(super) fn answer_within(
        &mut self,
        conn: ConnId,
        mut room: usize,
        out: &mut StepContext<'_>,
    ) {
        let zxid = out.database.last_zxid();
        let needed_room = (self.conns.get(&conn)).is_some_and(|c| c.queue.needs_room());
        let mut read_bytes = 0;
        while let Some(c) = self.conns.get_mut(&conn)
            && !c.queue.needs_room()
            && let Some(next) = c.queue.front_mut()
            && next.is_ready(zxid)
        {
            if next.is_long_read() && self.read_bytes >= READ_BYTES_PER_STEP {
                c.queue.set_needs_room(true);
                break;
            }
            let xid = next.xid;
            let frame = match &mut next.waiting {
                Waiting::Written(frame) => take(frame),
                Waiting::Code(code) => reply::header(xid, zxid, *code),
                Waiting::Sync { path, .. } => {
                    Response::Sync { path: path.clone() }.frame(xid, zxid)
                }
                Waiting::Read(_) => match self.read(conn, room, out) {
                    Some(frame) => {
                        read_bytes += frame.len();
                        let c = self.conns.get_mut(&conn).expect("it has a request");
                        c.queue.record_response(frame.len());
                        let room_max = unread_bytes(self.limits.client_backlog_bytes);
                        room = room.min(room_max).saturating_sub(frame.len());
                        frame
                    }
                    None => {
                        room = self.more_room(conn, room, read_bytes, out.outbox);
                        continue;
                    }
                },
                Waiting::SetWatches { .. } => match self.set_watches(conn, out) {
                    true => reply::header(xid, zxid, ErrorCode::Ok),
                    false => continue,
                },
                Waiting::Refused | Waiting::Write(_) | Waiting::Reconfigured => {
                    return self.close(conn, out.outbox);
                }
            };
            self.send(conn, frame, out.outbox);
            self.finish_first(conn, zxid, out.now.mono);
        }
        let needs_room = (self.conns.get(&conn)).is_some_and(|c| c.queue.needs_room());
        if needs_room && !needed_room {
            out.outbox.push(Output::ClientNeedsRoom { conn });
        }
        self.read_on(conn, out.outbox);
        self.send_waiting(conn, out);
    }

    /// The answer to the first request, a read, if it is not longer than `room`.
    fn read(&mut self, conn: ConnId, room: usize, out: &mut StepContext<'_>) -> Option<Bytes> {
        let c = &self.conns[&conn];
        let next = c.queue.front()?;
        let Waiting::Read(request) = &next.waiting else {
            return None;
        };
        let mut context = ReadContext {
            database: out.database,
            watches: &mut self.watches,
            children_numbers: &mut self.children_numbers,
            room,
            conn,
            session: c.session,
            identities: &c.identities,
            hides_config: out.database.configuration().is_none_or(|last| {
                // With a leader, the first entry of its epoch has replaced the addresses of a copy.
                let is_copy = self.serving == Serving::Reads
                    && !last.has_addresses_for(self.me, self.file.as_slice());
                is_copy || self.may_be_standalone && last.members.len() == 1
            }),
        };
        let frame = reads::answer(&mut context, next.xid, request, out.outbox);
        let counted = self.children_numbers.take_visited() * COUNTED_NODE_BYTES;
        self.read_bytes += frame.as_ref().map_or(0, Bytes::len) + counted;
        frame
    }

    /// The first request is a read whose answer is longer than `room`. Returns more room, unless it has to
    /// wait for that. `read_bytes` is what this connection has already got in this step.
    fn more_room(
        &mut self,
        conn: ConnId,
        room: usize,
        read_bytes: usize,
        outbox: &mut Outbox,
    ) -> usize {
        let limits = &self.limits;
        let c = self.conns.get_mut(&conn).expect("it has a request");
        if room >= limits.answer_bytes_max {
            let read = c.queue.front_mut().expect("it has a request");
            read.waiting = Waiting::Code(ErrorCode::MarshallingError);
            return room;
        }
        if !c.queue.has_write_in_flight() {
            c.queue.set_needs_room(true);
            return 0;
        }
        // The read must not see that write, so it cannot wait. The queue has reserved room for it, unless another
        // client has enlarged the node since.
        let left = limits.client_backlog_bytes.saturating_sub(read_bytes);
        if left <= room {
            let reason = "its answers are more than can wait to be sent";
            self.refuse(conn, reason, outbox);
        }
        left
    }

    /// Registers the next part of a reconnected client's watches. True if that was the last.
    fn set_watches(&mut self, conn: ConnId, out: &mut StepContext<'_>) -> bool {
        let c = self.conns.get_mut(&conn).expect("it has a request");
        let Conn {
            queue, identities, ..
        } = c;
        let Some(Waiting::SetWatches { lists, progress }) =
            queue.front_mut().map(|first| &mut first.waiting)
        else {
            return false;
        };
        let before = progress.watches();
        let tree = out.database.tree();
        let watches = &mut self.watches;
        let missed = reads::set_watches(watches, tree, conn, identities, lists, progress);
        let more = progress.watches() - before;
        self.read_bytes += more * READ_BYTES_PER_STEP / WATCHES_PER_STEP;
        match missed {
            Ok(None) => true,
            Ok(Some(missed)) => {
                // These events have no zxid, as in ZooKeeper.
                for event in missed {
                    self.send(conn, event.frame(-1), out.outbox);
                }
                false
            }
            // An error would be taken for success by many clients.
            Err(TooManyWatches) => {
                let reason = "its watches would take too much memory";
                self.refuse(conn, reason, out.outbox);
                false
            }
        }
    }

    /// The first request of a connection is answered.
    fn finish_first(&mut self, conn: ConnId, zxid: Zxid, now: Mono) {
        let c = self.conns.get_mut(&conn).expect("it has a request");
        let done = c.queue.pop().expect("it has a request");
        self.queued_bytes -= done.bytes;
        let last = LastAnswer {
            op: done.op,
            xid: done.xid,
            zxid,
            at: now,
            latency_ns: now.0.saturating_sub(done.received_at.0),
        };
        let was_write = matches!(done.waiting, Waiting::Written(_));
        c.traffic.answered(last, was_write, &mut self.traffic);
    }

    /// A ping is answered.
    pub(super) fn finish_ping(&mut self, conn: ConnId, zxid: Zxid, now: Mono) {
        let c = self.conns.get_mut(&conn).expect("it has sent the ping");
        let last = LastAnswer {
            op: OpCode::Ping.to_wire(),
            xid: xid::PING,
            zxid,
            at: now,
            latency_ns: now.0.saturating_sub(c.received_at.0),
        };
        c.traffic.answered(last, false, &mut self.traffic);
    }

    /// Takes further requests of a connection if there is room for them. Closes it if none can come.
    fn read_on(&mut self, conn: ConnId, outbox: &mut Outbox) {
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        let limits = &self.limits;
        let has_room = c.queue.is_empty()
            || c.queue.len() < limits.conn_requests / 2
                && c.queue.bytes() < limits.conn_bytes / 2
                && self.queued_bytes < limits.request_bytes;
        if (self.stopping || c.stage == ConnectionStage::Gone) && c.queue.is_empty() {
            self.close(conn, outbox);
        } else if c.paused && has_room && !self.stopping && c.stage == ConnectionStage::Open {
            c.paused = false;
            outbox.push(Output::ClientPause { conn, pause: false });
        }
    }
}
