//! The client connections of one server: handshake, request order, replies and watches.
//!
//! Writes, syncs, new and moved sessions are sent as [`ForwardedRequest`]s to the leader's
//! [`super::proposer::Proposer`], also when this server is the leader. Reads are answered from the
//! applied state.
//!
//! Clients stay connected while there is no leader: their writes wait, and so do new clients. Once this
//! server follows the next one, it has seen the whole log and knows which writes took effect. The others
//! are sent again.
//!
//! What always holds: on each connection replies leave in the order of the requests; the
//! notification of a transaction leaves before any reply that reflects it; nobody is answered whose
//! session the ensemble may have expired without this server's knowledge.
//!
//! In ZooKeeper: `NIOServerCnxn`, `CommitProcessor`, `FinalRequestProcessor`.

mod answers;
mod handshake;
mod requests;

use super::audit::Audit;
use super::conn::{Conn, ConnectionStage};
use super::forwarding::{ForwardedRequest, RequestId};
use super::reads::ChildrenNumbers;
use super::traffic::{ServerTraffic, Traffic};
use super::{ServiceConfig, StepContext, TimeoutBounds};
use crate::base::event::Notice;
use crate::base::limits::{FRESH_CONN_MS_MAX, LEADER_WAIT_MS_MAX, Limits};
use crate::base::turns::Turns;
use crate::base::{ConnId, Event, Mono, Now, ServerId, SessionId, Zxid, earlier};
use crate::base::{Outbox, Output};
use crate::members::Fingerprint;
use crate::proto::Id;
use crate::service::auth::{self, Accounts};
use crate::service::session::SessionIds;
use crate::service::watch::WatchTable;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

/// What this server does for clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Serving {
    /// Clients wait. Once `decided_at` is applied, every write that was forwarded earlier is applied or
    /// never will be; `None`: there is no leader that could say so.
    Nothing {
        decided_at: Option<Zxid>,
    },
    /// There has been no leader for long: clients that allow it may read what this server has.
    Reads,
    Everything,
}

const MAY_HAVE_EXPIRED: &str = "its session may have expired";

#[derive(Debug)]
pub struct ClientConnections {
    me: ServerId,
    timeouts: TimeoutBounds,
    limits: Limits,
    session_ids: SessionIds,
    serving: Serving,
    /// When clients have waited long enough for a leader: other servers may have one.
    wait_ends: Option<Mono>,
    leads: bool,
    leader_serves: bool,
    /// The fingerprint of the server lines in `zoo.cfg`.
    file: Option<Fingerprint>,
    /// `standaloneEnabled`.
    may_be_standalone: bool,
    /// The leader knows which clients of this server were alive until then. As leader: when a quorum last
    /// followed.
    heard: Mono,
    /// How long there has to be no leader before clients may read, ms; `None`: they never may.
    read_only_wait_ms: Option<u64>,
    /// When that time is over.
    reads_from: Option<Mono>,
    /// This server is stopping: pending requests are answered, new ones are refused.
    stopping: bool,
    conns: BTreeMap<ConnId, Conn>,
    by_session: BTreeMap<SessionId, ConnId>,
    watches: WatchTable,
    children_numbers: ChildrenNumbers,
    next_request: u32,
    /// Number and bytes of the requests that the leader got since the last [`ForwardedRequest::Mark`], and
    /// before it, as long as it has not replied to that.
    forwarded: (usize, usize),
    marked: (usize, usize),
    /// Connections whose next request waits because the leader has enough of this server's.
    turns: Turns,
    /// Connections with a confirmed sync that waits until this zxid is applied.
    syncing: BTreeSet<(Zxid, ConnId)>,
    /// What the reads of this step have cost, bytes.
    read_bytes: usize,
    touched: BTreeSet<SessionId>,
    fresh: VecDeque<(Mono, ConnId)>,
    traffic: ServerTraffic,
    accounts: Accounts,
    audit: Audit,
    /// SASL challenges sent so far.
    nonces: u64,
    /// Bytes of all unanswered requests.
    queued_bytes: usize,
}

impl ClientConnections {
    pub fn new(me: ServerId, limits: Limits, config: &ServiceConfig) -> ClientConnections {
        ClientConnections {
            me,
            timeouts: config.timeouts,
            limits,
            session_ids: SessionIds::new(me, config.session_seed),
            serving: Serving::Nothing { decided_at: None },
            wait_ends: None,
            leads: false,
            leader_serves: config.leader_serves,
            file: config.members.file,
            may_be_standalone: config.members.voters_min > 1,
            heard: Mono(0),
            read_only_wait_ms: config.read_only_wait_ms,
            reads_from: None,
            stopping: false,
            conns: BTreeMap::new(),
            by_session: BTreeMap::new(),
            watches: WatchTable::new(limits.watches, config.hash_key),
            children_numbers: ChildrenNumbers::default(),
            next_request: 0,
            forwarded: (0, 0),
            marked: (0, 0),
            turns: Turns::default(),
            syncing: BTreeSet::new(),
            read_bytes: 0,
            touched: BTreeSet::new(),
            fresh: VecDeque::new(),
            traffic: ServerTraffic::default(),
            accounts: config.accounts.clone(),
            audit: Audit::new(config.audit.clone()),
            nonces: 0,
            queued_bytes: 0,
        }
    }

    /// Called when this server is synchronised with an established leader.
    pub fn leader_found(&mut self, leads: bool, out: &mut StepContext<'_>) {
        self.close_readers(out.outbox);
        self.leads = leads;
        self.serving = Serving::Nothing { decided_at: None };
        (self.wait_ends, self.reads_from) = (None, None);
        (self.forwarded, self.marked) = ((0, 0), (0, 0));
        let at = out.now.mono;
        out.requests.push(ForwardedRequest::Begin { at });
    }

    /// There is no leader. What was sent to it may still take effect.
    pub fn leader_lost(&mut self, now: Now) {
        if self.serving == Serving::Reads {
            return;
        }
        self.serving = Serving::Nothing { decided_at: None };
        self.leads = false;
        if !self.conns.is_empty() {
            self.wait(now);
        }
        if self.reads_from.is_none() {
            let wait_ms = self.read_only_wait_ms;
            self.reads_from = wait_ms.map(|wait_ms| now.mono.plus_ms(wait_ms));
        }
    }

    fn wait(&mut self, now: Now) {
        let ends = now.mono.plus_ms(LEADER_WAIT_MS_MAX);
        self.wait_ends.get_or_insert(ends);
    }

    /// What this server's clients did before is known to the leader, or this leader had a quorum then.
    pub fn heard(&mut self, at: Mono) {
        self.heard = self.heard.max(at);
    }

    /// Serves clients once it is decided what became of all earlier writes.
    fn serve_if_decided(&mut self, out: &mut StepContext<'_>) {
        let applied = out.database.last_zxid();
        if !matches!(self.serving, Serving::Nothing { decided_at: Some(zxid) } if zxid <= applied) {
            return;
        }
        self.serving = Serving::Everything;
        self.wait_ends = None;
        self.turns = Turns::default();
        for conn in self.conns.keys().copied().collect::<Vec<_>>() {
            let c = self.conns.get_mut(&conn).expect("just seen");
            c.waits_for_turn = false;
            match c.stage {
                ConnectionStage::Fresh | ConnectionStage::Handshaking { .. } => {
                    c.stage = ConnectionStage::Fresh;
                    if let Some(frame) = c.connect.take() {
                        self.handshake(conn, frame, out);
                    }
                }
                ConnectionStage::Open | ConnectionStage::Ending | ConnectionStage::Gone => {
                    c.send_again();
                    self.send_waiting(conn, out);
                }
            }
        }
    }

    /// Closes the connections of clients that read without a leader. They need new ones once there is
    /// a leader, and when its snapshot replaces the data, because their watches do not see the changes.
    fn close_readers(&mut self, outbox: &mut Outbox) {
        if self.serving == Serving::Reads {
            self.close_all(outbox);
        }
    }

    /// True while clients may read although there is no leader.
    pub fn is_read_only(&self) -> bool {
        self.serving == Serving::Reads
    }

    /// Also called when a leader's snapshot replaces the data: it does not say what became of the writes
    /// in it, and watches do not see the changes.
    pub fn close_all(&mut self, outbox: &mut Outbox) {
        let conns: Vec<ConnId> = self.conns.keys().copied().collect();
        for conn in conns {
            self.close(conn, outbox);
        }
        self.syncing.clear();
    }

    /// The operator stops this server: closes each connection once its requests are answered.
    pub fn drain(&mut self, outbox: &mut Outbox) {
        self.stopping = true;
        let conns: Vec<ConnId> = self.conns.keys().copied().collect();
        for conn in conns {
            if self.conns[&conn].queue.is_empty() {
                self.close(conn, outbox);
            } else {
                outbox.push(Output::ClientPause { conn, pause: true });
            }
        }
    }

    pub fn conns(&self) -> impl ExactSizeIterator<Item = &Conn> {
        self.conns.values()
    }

    pub fn watches(&self) -> &WatchTable {
        &self.watches
    }

    /// Counts over all connections since the start.
    pub fn traffic(&self) -> &ServerTraffic {
        &self.traffic
    }

    pub fn reset_server_traffic(&mut self) {
        self.traffic = ServerTraffic::default();
    }

    pub fn reset_conn_traffic(&mut self) {
        for conn in self.conns.values_mut() {
            conn.traffic.all = Traffic::default();
            conn.traffic.last = None;
        }
    }

    /// The paths in the data table, and the sessions that watch each.
    pub fn watched_paths(&self) -> impl Iterator<Item = (&str, Vec<SessionId>)> {
        let session = |conn| self.conns.get(&conn).map(|conn| conn.session);
        let watched = self.watches.data();
        watched.map(move |(path, conns)| (path, conns.filter_map(session).collect()))
    }

    /// Sessions whose clients sent something since the last call.
    pub fn take_touched(&mut self) -> Vec<SessionId> {
        std::mem::take(&mut self.touched).into_iter().collect()
    }

    /// A new input is handled: as much may be read as in each step.
    pub fn new_step(&mut self) {
        self.read_bytes = 0;
    }

    /// When [`ClientConnections::timer`] is needed next.
    pub fn deadline(&self) -> Option<Mono> {
        let at_once = (self.watches.needs_clean_up()).then_some(Mono::default());
        let fresh = self.fresh.front().map(|(at, _)| *at);
        let alone = earlier(self.wait_ends, self.reads_from);
        earlier(at_once, earlier(fresh, alone))
    }

    /// Cleans up some watches, closes connections that never sent a connect
    /// request, and begins to answer reads when there was no leader for long enough.
    pub fn timer(&mut self, out: &mut StepContext<'_>) {
        self.watches.clean_up();
        let (now, outbox) = (out.now, &mut *out.outbox);
        if self.wait_ends.take_if(|at| *at <= now.mono).is_some() {
            self.close_all(outbox);
        }
        if self.reads_from.take_if(|at| *at <= now.mono).is_some() {
            self.close_all(outbox);
            self.serving = Serving::Reads;
            self.wait_ends = None;
        }
        while let Some((at, conn)) = self.fresh.front().copied() {
            if at > now.mono {
                break;
            }
            self.fresh.pop_front();
            if self
                .conns
                .get(&conn)
                .is_some_and(|c| matches!(c.stage, ConnectionStage::Fresh) && !c.paused)
            {
                self.refuse(conn, "it never asked for a session", outbox);
            }
        }
    }

    pub fn opened(&mut self, now: Now, conn: ConnId, addr: SocketAddr) {
        let deadline = now.mono.plus_ms(FRESH_CONN_MS_MAX);
        self.fresh.push_back((deadline, conn));
        let mut c = Conn::new(addr, now);
        auth::promote(&mut c.identities, &self.accounts);
        self.conns.insert(conn, c);
        self.watches.add_conn(conn, addr.ip());
    }

    /// A client has the identity of its certificate without asking for it.
    pub fn certified(&mut self, conn: ConnId, subject: &str, outbox: &mut Outbox) {
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        if c.identities.prove(Id::new("x509", subject)).is_err() {
            let reason = "the name in its certificate is too long";
            return self.refuse(conn, reason, outbox);
        }
        auth::promote(&mut c.identities, &self.accounts);
    }

    /// A client's connection has ended. Its session continues. Nobody reads answers any more, so the
    /// writes that waited for them are sent. The connection is forgotten once they are decided.
    pub fn closed(&mut self, conn: ConnId, out: &mut StepContext<'_>) {
        self.traffic.dropped += 1;
        let too_much = self.queued_bytes >= self.limits.request_bytes;
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        self.queued_bytes -= c.queued_bytes;
        c.hang_up();
        self.queued_bytes += c.queued_bytes;
        self.watches.remove_conn(conn);
        self.send_waiting(conn, out);
        if too_much || self.conns[&conn].queue.is_empty() {
            self.remove(conn);
        }
    }

    /// A client reads what it is sent, so its session goes on. See [`Input::ClientReads`].
    pub fn reads(&mut self, conn: ConnId, has_room: bool, out: &mut StepContext<'_>) {
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        let answer_until = c.is_alive(out.now.mono, self.heard, self.leads);
        if c.stage == ConnectionStage::Open && self.serving != Serving::Reads {
            if out.now.mono >= answer_until {
                return self.refuse(conn, MAY_HAVE_EXPIRED, out.outbox);
            }
            self.touched.insert(c.session);
        }
        if has_room {
            c.needs_room = false;
            self.answer_within(conn, self.limits.answer_bytes_max, out);
        }
    }

    pub fn frame(&mut self, conn: ConnId, frame: Bytes, received: Mono, out: &mut StepContext<'_>) {
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        c.received_at = received;
        c.traffic.all.received += 1;
        self.traffic.all.received += 1;
        self.traffic.bytes_received += frame.len() as u64;
        if self.stopping {
            return self.refuse(conn, "this server is stopping", out.outbox);
        }
        let answer_until = c.is_alive(out.now.mono, self.heard, self.leads);
        let is_late = out.now.mono >= answer_until && self.serving != Serving::Reads;
        match c.stage {
            ConnectionStage::Fresh => self.handshake(conn, frame, out),
            // The connection is paused until the handshake is done, so no frame can come.
            ConnectionStage::Handshaking { .. } => self.close(conn, out.outbox),
            ConnectionStage::Open if is_late => self.refuse(conn, MAY_HAVE_EXPIRED, out.outbox),
            ConnectionStage::Open => self.request(conn, &frame, out),
            ConnectionStage::Ending | ConnectionStage::Gone => {}
        }
    }

    fn next_id(&mut self, conn: ConnId) -> RequestId {
        self.next_request = self.next_request.wrapping_add(1);
        let number = self.next_request;
        RequestId { conn, number }
    }

    fn send(&mut self, conn: ConnId, frame: Bytes, outbox: &mut Outbox) {
        if let Some(c) = self.conns.get_mut(&conn) {
            c.traffic.all.sent += 1;
            self.traffic.all.sent += 1;
            outbox.push(Output::ClientSend { conn, frame });
        }
    }

    fn refuse(&mut self, conn: ConnId, reason: &'static str, outbox: &mut Outbox) {
        if let Some(c) = self.conns.get(&conn) {
            let addr = c.addr;
            outbox.push(Output::Event(Event::Notice(Notice::ClientRefused {
                addr,
                reason,
            })));
            self.close(conn, outbox);
        }
    }

    /// Closes a connection once everything sent has left, and forgets it.
    fn close(&mut self, conn: ConnId, outbox: &mut Outbox) {
        if self.conns.contains_key(&conn) {
            outbox.push(Output::ClientClose { conn });
            self.remove(conn);
        }
    }

    fn remove(&mut self, conn: ConnId) {
        let Some(c) = self.conns.remove(&conn) else {
            return;
        };
        self.queued_bytes -= c.queued_bytes;
        self.watches.remove_conn(conn);
        if self.by_session.get(&c.session) == Some(&conn) {
            self.by_session.remove(&c.session);
        }
    }
}
