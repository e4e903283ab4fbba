//! The client connections of one server: handshake, request order, replies and watches.
//!
//! Writes, syncs, and new or reattached sessions are sent as [`ForwardedRequest`]s to the leader's
//! [`super::proposer::Proposer`], even when this server is the leader. Reads are served from the
//! applied state.
//!
//! Clients stay connected during a failover: their writes wait, and so do new clients. Once this
//! server has caught up with the new leader, it knows from the log which writes took effect, and
//! resends the others.
//!
//! Invariants: on each connection, replies are sent in request order; the notification for a
//! transaction is sent before any reply that reflects it; a connection is closed before its session
//! can expire, and before this server can be more than `syncLimit` behind ([`super::lease`]).
//!
//! In ZooKeeper: `NIOServerCnxn`, `CommitProcessor`, `FinalRequestProcessor`.

mod attempts;
mod catch_up;
mod handshake;
mod heartbeats;
mod inventory;
mod leader_wait;
mod leases;
mod listing;
mod notifications;
mod pacer;
mod requests;
mod responses;

use super::audit::Audit;
use super::authenticator::Authenticator;
use super::conn::{Conn, ConnectionStage};
use super::credit::Credit;
use super::forwarding::{ForwardedRequest, RequestId};
use super::lease::Freshness;
use super::reads::DescendantCounts;
use super::request_queue::RequestQueue;
use super::traffic::{ServerTraffic, Traffic};
use super::{ServiceConfig, StepContext, TimeoutBounds};
use crate::base::event::Notice;
use crate::base::fair_queue::{FairQueue, client_key};
use crate::base::limits::{DISCONNECTED_CONNS_MAX, Limits, unread_bytes};
use crate::base::work::{self, Meter};
use crate::base::{ConnId, Event, Mono, Now, Probe, ServerId, SessionId, Zxid, earlier};
use crate::base::{Limit, Offender, Outbox, Output, ProcessId};
use crate::proto::Id;
use crate::service::auth;
use crate::service::session::SessionIds;
use crate::service::watch::WatchTable;
use crate::txn::Txn;
use bytes::Bytes;
use catch_up::CatchUp;
use heartbeats::Heartbeats;
use leader_wait::LeaderWait;
use pacer::Pacer;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// Which requests this server currently serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Serving {
    /// No requests are served, and clients wait. `decided_at` is the zxid of the new leader's last
    /// proposal, or `None` until the leader has reported it. Once this server has applied that
    /// zxid, it knows the outcome of every write that it forwarded earlier: a write that is not
    /// applied by then never will be.
    Nothing {
        decided_at: Option<Zxid>,
    },
    /// Read-only mode: there has been no leader for a while, and clients that opt in may read the
    /// local state.
    Reads,
    Everything,
}

#[derive(Debug)]
pub struct ClientConnections {
    me: ServerId,
    timeouts: TimeoutBounds,
    limits: Limits,
    meter: Meter,
    session_ids: SessionIds,
    serving: Serving,
    leader_wait: LeaderWait,
    leads: bool,
    leader_serves: bool,
    /// See [`Update::Deployment`](crate::committed_log::Update::Deployment).
    pub(super) deployment: Option<ProcessId>,
    /// `standaloneEnabled`.
    may_be_standalone: bool,
    freshness: Freshness,
    /// This server is shutting down: it completes pending requests and rejects new ones.
    stopping: bool,
    conns: BTreeMap<ConnId, Conn>,
    by_session: BTreeMap<SessionId, ConnId>,
    /// The connections in the stage [`ConnectionStage::Disconnected`], by [`client_key`].
    disconnected: BTreeSet<(IpAddr, ConnId)>,
    watches: WatchTable,
    catch_up: CatchUp,
    descendant_counts: DescendantCounts,
    next_request: u32,
    credit: Credit,
    /// Fair queue of the connections whose next request waits for credit from the leader.
    fair_queue: FairQueue,
    /// Connections with a confirmed sync that waits until this zxid is applied.
    syncing: BTreeSet<(Zxid, ConnId)>,
    /// The number of the current step.
    step: u64,
    /// The connection whose input this step handles, if any. The driver has chosen that connection
    /// by fair queueing.
    scheduled: Option<ConnId>,
    /// The work that this step has spent on responses that could not be deferred to a later step.
    urgent_work: usize,
    pacer: Pacer,
    heartbeats: Heartbeats,
    /// When to check each connection for expiry; never later than its actual deadline.
    expiries: BTreeSet<(Mono, ConnId)>,
    traffic: ServerTraffic,
    slow_request_ms: Option<u64>,
    authenticator: Authenticator,
    audit: Audit,
    /// Bytes of all pending requests.
    queued_bytes: usize,
}

impl ClientConnections {
    pub fn new(
        me: ServerId,
        tick_ms: u64,
        sync_limit: u64,
        limits: Limits,
        config: &ServiceConfig,
        meter: &Meter,
    ) -> ClientConnections {
        ClientConnections {
            me,
            timeouts: config.timeouts,
            limits,
            meter: meter.clone(),
            session_ids: SessionIds::new(me, config.session_seed),
            serving: Serving::Nothing { decided_at: None },
            leader_wait: LeaderWait::new(tick_ms, config.read_only_wait_ms),
            leads: false,
            leader_serves: config.leader_serves,
            deployment: None,
            may_be_standalone: config.members.voters_min > 1,
            freshness: Freshness::new(sync_limit * tick_ms),
            stopping: false,
            conns: BTreeMap::new(),
            by_session: BTreeMap::new(),
            disconnected: BTreeSet::new(),
            watches: WatchTable::new(limits.watches, config.hash_key, meter.clone()),
            catch_up: CatchUp::default(),
            descendant_counts: DescendantCounts::default(),
            next_request: 0,
            credit: Credit::new(&limits),
            fair_queue: FairQueue::default(),
            syncing: BTreeSet::new(),
            step: 0,
            scheduled: None,
            urgent_work: 0,
            pacer: Pacer::default(),
            heartbeats: Heartbeats::default(),
            expiries: BTreeSet::new(),
            traffic: ServerTraffic::default(),
            slow_request_ms: config.slow_request_ms,
            authenticator: Authenticator::new(config.accounts.clone(), config.hash_key),
            audit: Audit::new(config.audit.clone()),
            queued_bytes: 0,
        }
    }

    /// Called when this server is synchronised with an established leader.
    pub fn leader_found(&mut self, leads: bool, out: &mut StepContext<'_>) {
        self.close_readers(out.outbox);
        self.leads = leads;
        self.serving = Serving::Nothing { decided_at: None };
        self.leader_wait.record_leader();
        self.credit = Credit::new(&self.limits);
        let at = out.now.mono;
        out.requests.push(ForwardedRequest::Begin { at });
    }

    /// Called when the leader is lost. Requests that were forwarded to it may still take effect.
    pub fn leader_lost(&mut self, now: Now) {
        if self.serving == Serving::Reads {
            return;
        }
        self.serving = Serving::Nothing { decided_at: None };
        self.leads = false;
        self.leader_wait.record_loss(now.mono);
        self.reschedule_expiries();
    }

    /// Resumes serving clients once the outcome of all previously forwarded writes is known.
    fn serve_if_decided(&mut self, out: &mut StepContext<'_>) {
        let applied = out.database.last_zxid();
        if !matches!(self.serving, Serving::Nothing { decided_at: Some(zxid) } if zxid <= applied) {
            return;
        }
        self.audit.forget_all();
        self.serving = Serving::Everything;
        self.fair_queue = FairQueue::default();
        for conn in self.conns.keys().copied().collect::<Vec<_>>() {
            let c = self.conns.get_mut(&conn).expect("the connection exists");
            c.in_fair_queue = false;
            match c.stage {
                ConnectionStage::New | ConnectionStage::Handshaking { .. } => {
                    c.stage = ConnectionStage::New;
                    if let Some(frame) = c.connect.take() {
                        self.handshake(conn, frame, out);
                    }
                }
                ConnectionStage::Open
                | ConnectionStage::Closing
                | ConnectionStage::Disconnected => {
                    c.queue.rewind();
                    self.send_waiting(conn, out);
                }
            }
        }
    }

    /// Closes the connections of read-only mode. Their clients must reconnect once there is a
    /// leader, because their watches would miss the changes that the leader's snapshot brings.
    fn close_readers(&mut self, outbox: &mut Outbox) {
        if self.serving == Serving::Reads {
            self.close_all(outbox);
        }
    }

    /// True in read-only mode.
    pub fn is_read_only(&self) -> bool {
        self.serving == Serving::Reads
    }

    /// Closes all connections. This is also necessary when a leader's snapshot replaces the state,
    /// because a snapshot neither reveals the outcome of individual writes nor triggers watches.
    pub fn close_all(&mut self, outbox: &mut Outbox) {
        let conns: Vec<ConnId> = self.conns.keys().copied().collect();
        for conn in conns {
            self.close(conn, outbox);
        }
        self.syncing.clear();
    }

    /// Begins a graceful shutdown: closes each connection once its requests have completed.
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

    /// True while clients wait for a leader, or for this server to catch up with it.
    pub fn is_holding(&self) -> bool {
        matches!(self.serving, Serving::Nothing { .. })
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping
    }

    /// True if flow control lets this server forward another request.
    pub fn has_credit(&self) -> bool {
        self.credit.is_available()
    }

    pub fn watches(&self) -> &WatchTable {
        &self.watches
    }

    /// The traffic counters of all connections since the server started.
    pub fn traffic(&self) -> &ServerTraffic {
        &self.traffic
    }

    /// Counts a committed transaction, whichever server's client has caused it.
    pub fn count_writes(&mut self, txn: &Txn) {
        self.traffic.namespaces.count_writes(txn);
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

    /// Must be called first in each step.
    pub fn begin_step(&mut self, now: Mono, outbox: &mut Outbox) {
        self.step += 1;
        self.urgent_work = 0;
        self.scheduled = None;
        self.close_expired(now, outbox);
    }

    /// The time at which [`ClientConnections::timer`] must next be called.
    pub fn deadline(&self) -> Option<Mono> {
        if self.watches.needs_clean_up() || self.watches.has_events() {
            return Some(Mono::default());
        }
        let expiry = self.expiries.first().map(|(at, _)| *at);
        let expiry = earlier(expiry, self.throttle().deadline());
        let alone = self.leader_wait.deadline();
        earlier(self.pacer.deadline(), earlier(expiry, alone))
    }

    /// Performs the work that is due: sends deferred notifications, removes a batch of watches of
    /// closed connections, disconnects clients that have waited too long for a leader, and enters
    /// read-only mode.
    pub fn timer(&mut self, out: &mut StepContext<'_>) {
        let share = self.catch_up_reader(out);
        self.notify_round_robin(self.limits.step_work - share, out);
        self.pace_writers(out);
        self.watches.clean_up();
        self.throttle_timer(out);
        let (now, outbox) = (out.now, &mut *out.outbox);
        if self.leader_wait.take_release(now.mono) {
            self.close_all(outbox);
        }
        let has_sessions = !self.by_session.is_empty();
        if self.leader_wait.take_read_only(now.mono, has_sessions) {
            outbox.extend(Event::warning(Probe::ReadOnlyMode).map(Output::Event));
            self.close_all(outbox);
            self.serving = Serving::Reads;
        }
    }

    pub fn opened(&mut self, now: Now, conn: ConnId, addr: SocketAddr) {
        let queue = RequestQueue::new(unread_bytes(self.limits.client_backlog_bytes));
        let mut c = Conn::new(addr, now, queue);
        self.expiries.insert((self.deadline_of(&c).0, conn));
        auth::promote(&mut c.identities, self.authenticator.accounts());
        self.conns.insert(conn, c);
        self.watches.add_conn(conn, addr.ip());
    }

    /// Adds the identity from a client's TLS certificate, which needs no auth request.
    pub fn certified(&mut self, conn: ConnId, subject: &str, outbox: &mut Outbox) {
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        if let Err(limit) = self.authenticator.grant(c, Id::new("x509", subject)) {
            self.disconnect(conn, limit, outbox);
        }
    }

    /// Handles a connection that the client has closed; its session stays alive. Writes that were
    /// held back behind unread responses are now forwarded, and the connection is removed once
    /// their outcome is known.
    pub fn closed(&mut self, conn: ConnId, out: &mut StepContext<'_>) {
        self.traffic.dropped += 1;
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        let key = client_key(c.addr.ip());
        let disconnected = self
            .disconnected
            .range((key, ConnId(0))..=(key, ConnId(u64::MAX)));
        let is_over_limit = self
            .limits
            .stops_pipeline(self.queued_bytes, c.queue.bytes())
            || disconnected.count() >= DISCONNECTED_CONNS_MAX;
        self.disconnected.insert((key, conn));
        self.queued_bytes -= c.queue.bytes();
        c.stage = ConnectionStage::Disconnected;
        c.queue.retain_writes();
        self.queued_bytes += c.queue.bytes();
        self.watches.remove_conn(conn);
        self.send_waiting(conn, out);
        let c = &self.conns[&conn];
        if c.queue.is_empty() {
            self.remove(conn);
        } else if is_over_limit {
            let offender = Offender::Address(c.addr);
            out.outbox.push(Limit::OrphanedWrites.exceeded_by(offender));
            self.remove(conn);
        }
    }

    /// Continues with a connection's deferred read. See
    /// [`Input::ClientScheduled`](crate::base::Input::ClientScheduled).
    pub fn resume(&mut self, conn: ConnId, has_capacity: bool, out: &mut StepContext<'_>) {
        self.record_activity(conn, out.now.mono);
        if let Some(c) = self.conns.get_mut(&conn) {
            c.awaits_step = false;
            self.scheduled = Some(conn);
            c.queue.set_needs_capacity(false);
            c.queue.record_drained();
            if !has_capacity {
                return self.advance(conn, out);
            }
            // With less, new events could keep a long read from ever catching up in its own step.
            let budget = self.notification_budget(conn).max(self.meter.left());
            self.respond_within(conn, self.limits.response_bytes_max, budget, out);
        }
    }

    pub fn frame(&mut self, conn: ConnId, frame: Bytes, received: Mono, out: &mut StepContext<'_>) {
        let Some(c) = self.conns.get_mut(&conn) else {
            return;
        };
        if c.held.is_some() {
            // The connection is paused, so no frame should arrive.
            return self.close(conn, out.outbox);
        }
        self.scheduled = Some(conn);
        self.meter.charge(frame.len());
        c.received_at = received;
        c.traffic.all.received += 1;
        self.traffic.all.received += 1;
        self.traffic.bytes_received += frame.len() as u64;
        if self.stopping {
            return self.reject(conn, "this server is shutting down", out.outbox);
        }
        c.queue.record_drained();
        self.admit(conn, frame, out);
    }

    fn dispatch(&mut self, conn: ConnId, frame: Bytes, out: &mut StepContext<'_>) {
        match self.conns[&conn].stage {
            ConnectionStage::New => self.handshake(conn, frame, out),
            // The connection is paused during the handshake, so no frame should arrive.
            ConnectionStage::Handshaking { .. } => self.close(conn, out.outbox),
            ConnectionStage::Open => self.request(conn, &frame, out),
            ConnectionStage::Closing | ConnectionStage::Disconnected => {}
        }
    }

    fn next_id(&mut self, conn: ConnId) -> RequestId {
        self.next_request = self.next_request.wrapping_add(1);
        let number = self.next_request;
        RequestId { conn, number }
    }

    fn send(&mut self, conn: ConnId, frame: Bytes, outbox: &mut Outbox) {
        if let Some(c) = self.conns.get_mut(&conn) {
            self.meter.charge(work::FRAME + frame.len());
            c.traffic.all.sent += 1;
            self.traffic.all.sent += 1;
            outbox.push(Output::ClientSend { conn, frame });
        }
    }

    fn reject(&mut self, conn: ConnId, reason: &'static str, outbox: &mut Outbox) {
        if let Some(c) = self.conns.get(&conn) {
            let addr = c.addr;
            outbox.push(Output::Event(Event::Notice(Notice::ClientRejected {
                addr,
                reason,
            })));
            self.close(conn, outbox);
        }
    }

    /// Closes a connection that has exceeded a limit.
    fn disconnect(&mut self, conn: ConnId, limit: Limit, outbox: &mut Outbox) {
        if let Some(c) = self.conns.get(&conn) {
            outbox.push(limit.exceeded_by(Offender::Address(c.addr)));
            self.close(conn, outbox);
        }
    }

    /// Closes a connection after flushing its output, and removes it.
    fn close(&mut self, conn: ConnId, outbox: &mut Outbox) {
        if self.conns.contains_key(&conn) {
            outbox.push(Output::ClientClose { conn });
            self.remove(conn);
        }
    }

    fn remove(&mut self, conn: ConnId) {
        let Some(mut c) = self.conns.remove(&conn) else {
            return;
        };
        self.disconnected.remove(&(client_key(c.addr.ip()), conn));
        self.audit.adopt_writes(&mut c);
        self.authenticator.cancel(conn, &c);
        self.queued_bytes -= c.queue.bytes();
        self.watches.remove_conn(conn);
        self.catch_up.remove(conn);
        self.pacer.remove(conn);
        if self.by_session.get(&c.session) == Some(&conn) {
            self.by_session.remove(&c.session);
        }
    }
}
