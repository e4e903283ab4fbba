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
//! Invariants: on each connection replies leave in the order of the requests; the notification of a
//! transaction leaves before any reply that reflects it; a connection is closed before its session can
//! expire, and before this server can be more than `syncLimit` behind ([`super::lease`]).
//!
//! In ZooKeeper: `NIOServerCnxn`, `CommitProcessor`, `FinalRequestProcessor`.

mod answers;
mod handshake;
mod leases;
mod requests;

use super::audit::Audit;
use super::conn::{Conn, ConnectionStage};
use super::credit::Credit;
use super::forwarding::{ForwardedRequest, RequestId};
use super::lease::Freshness;
use super::reads::ChildrenNumbers;
use super::request_queue::RequestQueue;
use super::traffic::{ServerTraffic, Traffic};
use super::{ServiceConfig, StepContext, TimeoutBounds};
use crate::base::event::Notice;
use crate::base::limits::{LEADER_WAIT_MS_MAX, Limits, unread_bytes};
use crate::base::turns::Turns;
use crate::base::{ConnId, Event, Mono, Now, ServerId, SessionId, Zxid, earlier};
use crate::base::{Outbox, Output};
use crate::members::Fingerprint;
use crate::proto::Id;
use crate::service::auth::{self, Accounts};
use crate::service::session::SessionIds;
use crate::service::watch::WatchTable;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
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

#[derive(Debug)]
pub struct ClientConnections {
    me: ServerId,
    timeouts: TimeoutBounds,
    limits: Limits,
    session_ids: SessionIds,
    serving: Serving,
    /// This server has a leader, or takes part in an election that can succeed.
    expects_leader: bool,
    /// When the clients that wait for a leader are disconnected.
    release_at: Option<Mono>,
    leads: bool,
    leader_serves: bool,
    /// The fingerprint of the server lines in `zoo.cfg`.
    file: Option<Fingerprint>,
    /// `standaloneEnabled`.
    may_be_standalone: bool,
    freshness: Freshness,
    /// When the leader gets a report even if no client was active.
    report_at: Mono,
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
    credit: Credit,
    /// Connections whose next request waits because the leader has enough of this server's.
    turns: Turns,
    /// Connections with a confirmed sync that waits until this zxid is applied.
    syncing: BTreeSet<(Zxid, ConnId)>,
    /// What the reads of this step have cost, bytes.
    read_bytes: usize,
    /// Sessions whose clients were active since the last report to the leader.
    touched: BTreeSet<SessionId>,
    /// When to check each connection; no later than it has to end.
    expiries: BTreeSet<(Mono, ConnId)>,
    traffic: ServerTraffic,
    accounts: Accounts,
    audit: Audit,
    /// SASL challenges sent so far.
    nonces: u64,
    /// Bytes of all unanswered requests.
    queued_bytes: usize,
}

impl ClientConnections {
    pub fn new(
        me: ServerId,
        staleness_ms_max: u64,
        limits: Limits,
        config: &ServiceConfig,
    ) -> ClientConnections {
        ClientConnections {
            me,
            timeouts: config.timeouts,
            limits,
            session_ids: SessionIds::new(me, config.session_seed),
            serving: Serving::Nothing { decided_at: None },
            expects_leader: false,
            release_at: None,
            leads: false,
            leader_serves: config.leader_serves,
            file: config.members.file,
            may_be_standalone: config.members.voters_min > 1,
            freshness: Freshness::new(staleness_ms_max),
            report_at: Mono(0),
            read_only_wait_ms: config.read_only_wait_ms,
            reads_from: None,
            stopping: false,
            conns: BTreeMap::new(),
            by_session: BTreeMap::new(),
            watches: WatchTable::new(limits.watches, config.hash_key),
            children_numbers: ChildrenNumbers::default(),
            next_request: 0,
            credit: Credit::new(&limits),
            turns: Turns::default(),
            syncing: BTreeSet::new(),
            read_bytes: 0,
            touched: BTreeSet::new(),
            expiries: BTreeSet::new(),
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
        self.reads_from = None;
        self.credit = Credit::new(&self.limits);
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
        if self.reads_from.is_none() {
            let wait_ms = self.read_only_wait_ms;
            self.reads_from = wait_ms.map(|wait_ms| now.mono.plus_ms(wait_ms));
        }
    }

    /// Serves clients once it is decided what became of all earlier writes.
    fn serve_if_decided(&mut self, out: &mut StepContext<'_>) {
        let applied = out.database.last_zxid();
        if !matches!(self.serving, Serving::Nothing { decided_at: Some(zxid) } if zxid <= applied) {
            return;
        }
        self.serving = Serving::Everything;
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
                    c.queue.rewind();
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

    /// Must be called first in each step.
    pub fn begin_step(&mut self, now: Mono, outbox: &mut Outbox) {
        self.read_bytes = 0;
        self.close_expired(now, outbox);
    }

    /// When [`ClientConnections::timer`] is needed next.
    pub fn deadline(&self) -> Option<Mono> {
        let at_once = (self.watches.needs_clean_up()).then_some(Mono::default());
        let expiry = self.expiries.first().map(|(at, _)| *at);
        let alone = earlier(self.release_at, self.reads_from);
        earlier(at_once, earlier(expiry, alone))
    }

    /// Cleans up some watches, releases clients that wait for a leader, and enters read-only mode.
    pub fn timer(&mut self, out: &mut StepContext<'_>) {
        self.watches.clean_up();
        let (now, outbox) = (out.now, &mut *out.outbox);
        if self.release_at.take_if(|at| *at <= now.mono).is_some() {
            self.close_all(outbox);
        }
        let is_due = self.reads_from.take_if(|at| *at <= now.mono).is_some();
        if is_due && !self.by_session.is_empty() {
            // Read-only mode would disconnect the clients that are held.
            let later = now.mono.plus_ms(LEADER_WAIT_MS_MAX);
            self.reads_from = Some(self.release_at.unwrap_or(later));
        } else if is_due {
            outbox.push(Output::Event(Event::Probe("read-only mode")));
            self.close_all(outbox);
            self.serving = Serving::Reads;
            self.release_at = None;
        }
    }

    pub fn opened(&mut self, now: Now, conn: ConnId, addr: SocketAddr) {
        let queue = RequestQueue::new(unread_bytes(self.limits.client_backlog_bytes));
        let mut c = Conn::new(addr, now, queue);
        self.expiries.insert((self.end_of(&c).0, conn));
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
        self.queued_bytes -= c.queue.bytes();
        c.stage = ConnectionStage::Gone;
        c.queue.retain_writes();
        self.queued_bytes += c.queue.bytes();
        self.watches.remove_conn(conn);
        self.send_waiting(conn, out);
        if too_much || self.conns[&conn].queue.is_empty() {
            self.remove(conn);
        }
    }

    /// A client reads what it is sent, so its session goes on. See [`Input::ClientReads`].
    pub fn reads(&mut self, conn: ConnId, has_room: bool, out: &mut StepContext<'_>) {
        self.record_activity(conn, out.now.mono);
        if let Some(c) = self.conns.get_mut(&conn)
            && has_room
        {
            c.queue.set_needs_room(false);
            c.queue.record_room();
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
        c.queue.record_room();
        match c.stage {
            ConnectionStage::Fresh => self.handshake(conn, frame, out),
            // The connection is paused until the handshake is done, so no frame can come.
            ConnectionStage::Handshaking { .. } => self.close(conn, out.outbox),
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
        self.queued_bytes -= c.queue.bytes();
        self.watches.remove_conn(conn);
        if self.by_session.get(&c.session) == Some(&conn) {
            self.by_session.remove(&c.session);
        }
    }
}
