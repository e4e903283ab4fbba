//! Applies the committed log, and serves clients. It knows nothing of votes, links and files.
//!
//! [`Service`] connects these modules. It takes clients' frames and the [`Update`]s of the committed
//! log, and answers with frames and [`Command`]s.
//!
//! | module | runs on | what it does |
//! |---|---|---|
//! | [`tree`], [`session`], [`watch`], [`auth`] | every server | znodes; sessions; watches; identities and ACLs |
//! | [`clients`], [`conn`] | every server | client connections: handshake, request order, watches, replies |
//! | [`lease`], [`request_queue`], [`credit`] | every server | how long a connection may be served; the order of its requests; flow control towards the leader |
//! | [`reads`], [`reply`] | every server | answer reads from the applied state; the bytes of replies |
//! | [`forwarding`] | between servers | the messages that carry clients' requests to the leader, and its replies |
//! | [`proposer`] | the established leader | sessions, syncs, the order of writes |
//! | [`prep`], [`outstanding_changes`] | the established leader | check a write against the tree as it will be |
//! | [`reconfig`] | the established leader | which members a client's reconfig asks for |
//! | [`expiry`] | every server | which containers and nodes with a time to live have to be deleted |
//! | [`database`], [`snapshot_body`] | every server | the replicated state, and its snapshots |
//! | [`traffic`] | every server | counts and latencies |
//! | [`audit`] | every server | the audit log |

pub mod audit;
pub mod auth;
pub mod clients;
pub mod conn;
pub mod credit;
pub mod database;
pub mod expiry;
pub mod forwarding;
pub mod lease;
pub mod outstanding_changes;
pub mod prep;
pub mod proposer;
pub mod reads;
pub mod reconfig;
pub mod reply;
pub mod request_queue;
pub mod session;
pub mod snapshot_body;
pub mod traffic;
pub mod tree;
pub mod watch;

use crate::base::limits::Limits;
use crate::base::{ConnId, Event, Mono, Now, Outbox, Output, ServerId, earlier};
use crate::committed_log::{Command, Entry, Loaded, SnapshotReader, Update};
use crate::service::auth::Accounts;
use bytes::Bytes;
use clients::ClientConnections;
use database::{Database, DatabaseLoader, SnapshotId};
use expiry::Expiry;
use forwarding::{ForwardedRequest, LeaderReply};
use proposer::{Proposer, Term};
use reconfig::MemberConfig;
use std::collections::BTreeMap;
use std::mem::take;
use std::net::SocketAddr;

/// `minSessionTimeout` and `maxSessionTimeout`, ms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimeoutBounds {
    pub min_ms: u32,
    pub max_ms: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServiceConfig {
    pub timeouts: TimeoutBounds,
    /// Largest frame of a client, bytes (`jute.maxbuffer`); at most
    /// [`FRAME_BYTES_CEILING`](crate::base::limits::FRAME_BYTES_CEILING).
    pub frame_bytes_max: usize,
    /// Time between two searches for containers without children and nodes whose time to live is over,
    /// ms (`znode.container.checkIntervalMs`).
    pub expiry_check_ms: u64,
    /// Refuse writes that would exceed a hard limit of a quota (`enforceQuota`).
    pub enforces_quotas: bool,
    /// Whether a leader takes new clients (`leaderServes`). It always keeps those it had before.
    pub leader_serves: bool,
    pub accounts: Accounts,
    pub members: MemberConfig,
    /// How long there has to be no leader before clients may read all the same, ms; `None`: never
    /// (`readonlymode.enabled`).
    pub read_only_wait_ms: Option<u64>,
    /// Writes an audit log, with this name for the user that the server runs as.
    pub audit: Option<String>,
    /// Randomness for session ids. It must differ in every process, so that a restarted server does
    /// not hand out an id it handed out before.
    pub session_seed: u64,
    /// Randomness that clients do not learn: they must not be able to choose paths with equal hashes.
    pub hash_key: u64,
}

/// What one step uses and fills.
#[derive(Debug)]
pub struct StepContext<'a> {
    pub now: Now,
    pub database: &'a Database,
    /// Frames to clients, connections to close, events.
    pub outbox: &'a mut Outbox,
    pub commands: &'a mut Vec<Command>,
    /// Requests of this server's clients to the leader, in order.
    pub requests: &'a mut Vec<ForwardedRequest>,
    /// The leader's replies, and the servers that forwarded the requests, this one included.
    pub replies: &'a mut Vec<(ServerId, LeaderReply)>,
}

/// Where the writes of this server's clients go.
#[derive(Debug)]
enum Leader {
    Nobody,
    This(Box<Proposer>),
    Other(ServerId),
}

#[derive(Debug)]
pub struct Service {
    me: ServerId,
    tick_ms: u64,
    limits: Limits,
    config: ServiceConfig,
    database: Database,
    /// A snapshot that waits for the disk.
    loaded: Option<Database>,
    snapshots: BTreeMap<SnapshotReader, SnapshotId>,
    clients: ClientConnections,
    leader: Leader,
    expiry: Expiry,
    /// See [`StepContext`].
    requests: Vec<ForwardedRequest>,
    replies: Vec<(ServerId, LeaderReply)>,
    /// To be taken after each call.
    pub commands: Vec<Command>,
    /// On a leader: sessions whose clients reconnected to another server.
    pub attach_requests: u64,
}

impl Service {
    /// `sync_limit` is the number of ticks by which this server may be behind while it serves clients.
    pub fn new(
        me: ServerId,
        tick_ms: u64,
        sync_limit: u64,
        limits: Limits,
        config: ServiceConfig,
    ) -> Service {
        Service {
            me,
            tick_ms,
            limits,
            clients: ClientConnections::new(me, sync_limit * tick_ms, limits, &config),
            database: Database::keyed(config.hash_key),
            expiry: Expiry::new(config.expiry_check_ms),
            config,
            loaded: None,
            snapshots: BTreeMap::new(),
            leader: Leader::Nobody,
            requests: Vec::new(),
            replies: Vec::new(),
            commands: Vec::new(),
            attach_requests: 0,
        }
    }

    pub fn database(&self) -> &Database {
        &self.database
    }

    pub fn clients(&self) -> &ClientConnections {
        &self.clients
    }

    /// `None` unless this server leads.
    pub fn proposer(&self) -> Option<&Proposer> {
        match &self.leader {
            Leader::This(proposer) => Some(proposer),
            Leader::Nobody | Leader::Other(_) => None,
        }
    }

    // --- inputs -----------------------------------------------------------------------------

    /// Must be called first in each step.
    pub fn awake(&mut self, now: Now, out: &mut Outbox) {
        if let Leader::This(proposer) = &mut self.leader {
            proposer.awake(now);
        }
        self.clients.begin_step(now.mono, out);
    }

    pub fn deadline(&self) -> Option<Mono> {
        let proposer = self.proposer().and_then(Proposer::deadline);
        let expiry = Some(self.expiry.deadline());
        earlier(expiry, earlier(proposer, self.clients.deadline()))
    }

    pub fn timer(&mut self, now: Now, out: &mut Outbox) {
        let due = |deadline: Option<Mono>| deadline.is_some_and(|at| at <= now.mono);
        let expired = match due(Some(self.expiry.deadline())) {
            true => self.expiry.search(now.mono, self.database.tree()),
            false => Vec::new(),
        };
        let (clients, leader, mut context) = self.parts(now, out);
        if let Leader::This(proposer) = leader {
            proposer.delete_expired(expired, &mut context);
            if due(proposer.deadline()) {
                proposer.timer(&mut context);
            }
        }
        if due(clients.deadline()) {
            clients.timer(&mut context);
        }
        self.settle(now, out);
    }

    pub fn client_opened(&mut self, now: Now, conn: ConnId, addr: SocketAddr) {
        self.clients.opened(now, conn, addr);
    }

    pub fn client_certified(&mut self, conn: ConnId, subject: &str, out: &mut Outbox) {
        self.clients.certified(conn, subject, out);
    }

    pub fn client_frame(
        &mut self,
        now: Now,
        conn: ConnId,
        frame: Bytes,
        received: Mono,
        out: &mut Outbox,
    ) {
        let (clients, _, mut context) = self.parts(now, out);
        clients.frame(conn, frame, received, &mut context);
        self.settle(now, out);
    }

    pub fn client_reads(&mut self, now: Now, conn: ConnId, has_room: bool, out: &mut Outbox) {
        let (clients, _, mut context) = self.parts(now, out);
        clients.reads(conn, has_room, &mut context);
        self.settle(now, out);
    }

    pub fn client_closed(&mut self, now: Now, conn: ConnId, out: &mut Outbox) {
        let (clients, _, mut context) = self.parts(now, out);
        clients.closed(conn, &mut context);
        self.settle(now, out);
    }

    pub fn reset_server_stats(&mut self) {
        self.clients.reset_server_traffic();
    }

    pub fn reset_connection_stats(&mut self) {
        self.clients.reset_conn_traffic();
    }

    /// The operator stops this server: requests that came are answered, further ones refused.
    pub fn stop(&mut self, out: &mut Outbox) {
        self.clients.drain(out);
        if let Leader::This(proposer) = &mut self.leader {
            proposer.stop();
        }
    }

    /// True on a leader that has nothing left to propose or to commit.
    pub fn may_hand_over(&self) -> bool {
        let applied = self.database.last_zxid();
        self.proposer()
            .is_some_and(|proposer| !proposer.is_busy(applied))
    }

    /// True while a client waits for an answer, or something that was proposed is not committed.
    pub fn is_busy(&self) -> bool {
        self.clients.conns().len() > 0 || self.proposer().is_some() && !self.may_hand_over()
    }

    // --- the committed log --------------------------------------------------------------------

    /// # Errors
    /// Why this server has to stop.
    pub fn update(&mut self, now: Now, update: Update, out: &mut Outbox) -> Result<(), String> {
        match update {
            Update::Committed(entry) => self.apply(now, &entry, out)?,
            Update::Load { zxid, snapshot } => {
                let mut loader = DatabaseLoader::new(self.config.hash_key);
                let fed = loader.feed(&snapshot);
                let loaded = match fed.and_then(|()| loader.finish()) {
                    Ok(database) if database.last_zxid() == zxid => {
                        let lineage = database.lineage().clone();
                        let digest = self.loaded.insert(database).digest();
                        Ok(Loaded { digest, lineage })
                    }
                    Ok(_) => Err("it holds another state".to_string()),
                    Err(error) => Err(error.to_string()),
                };
                self.commands.push(Command::Loaded(loaded));
            }
            Update::Restore => {
                self.database = self.loaded.take().expect("a snapshot was loaded");
                self.snapshots.clear();
                self.clients.close_all(out);
            }
            Update::Lead {
                epoch,
                elected_at,
                configuration,
            } => {
                let proposer = Proposer::new(
                    self.me,
                    Term { epoch, elected_at },
                    self.tick_ms,
                    self.limits,
                    &self.config,
                    now,
                    &self.database,
                );
                self.leader = Leader::This(Box::new(proposer));
                let (clients, leader, mut context) = self.parts(now, out);
                if let (Leader::This(proposer), Some(draft)) = (leader, configuration) {
                    proposer.configure(draft, &mut context);
                }
                clients.leader_found(true, &mut context);
            }
            Update::Configure(draft) => {
                if let (_, Leader::This(proposer), mut context) = self.parts(now, out) {
                    proposer.configure(draft, &mut context);
                }
            }
            Update::Follow { leader, .. } => {
                self.leader = Leader::Other(leader);
                let (clients, _, mut context) = self.parts(now, out);
                clients.leader_found(false, &mut context);
            }
            Update::Stop => {
                self.leader = Leader::Nobody;
                self.loaded = None;
                self.clients.leader_lost(now);
            }
            Update::Message { from, message } => self.message(now, from, &message, out),
            Update::Confirmed { committed } => {
                if let Leader::This(proposer) = &mut self.leader {
                    self.replies.extend(proposer.confirmed(committed));
                }
            }
            Update::Followed { at, committed } => {
                if let Leader::This(proposer) = &mut self.leader {
                    proposer.followed(at, committed, &mut self.replies);
                }
            }
            Update::ExpectsLeader(expects) => self.clients.set_expects_leader(expects, now.mono),
            Update::Synced(synced) => {
                if let Leader::This(proposer) = &mut self.leader {
                    proposer.synced = synced;
                }
            }
            Update::Pinged => {
                let (clients, leader, mut context) = self.parts(now, out);
                if !matches!(leader, Leader::Nobody) {
                    clients.report_activity(&mut context);
                }
            }
            Update::SnapshotBegin { reader, zxid } => {
                assert_eq!(
                    zxid,
                    self.database.last_zxid(),
                    "a snapshot of another state"
                );
                self.snapshots
                    .insert(reader, self.database.snapshot_begin());
            }
            Update::SnapshotNext { reader, bytes_max } => {
                if let Some(id) = self.snapshots.get(&reader) {
                    let (chunk, last) = self.database.snapshot_next(*id, bytes_max);
                    if last {
                        self.snapshots.remove(&reader);
                    }
                    let chunk = Command::SnapshotChunk {
                        reader,
                        chunk,
                        last,
                    };
                    self.commands.push(chunk);
                }
            }
            Update::SnapshotCancel { reader } => {
                if let Some(id) = self.snapshots.remove(&reader) {
                    self.database.snapshot_cancel(id);
                }
            }
        }
        self.settle(now, out);
        Ok(())
    }

    fn apply(&mut self, now: Now, entry: &Entry, out: &mut Outbox) -> Result<(), String> {
        let zxid = entry.zxid;
        let proposed = match &mut self.leader {
            Leader::This(proposer) => proposer.committed(),
            Leader::Nobody | Leader::Other(_) => None,
        };
        // A quorum committed it. If this server cannot read it, it must not go on.
        let applied = match proposed {
            Some((header, txn)) => self.database.apply_txn(zxid, header, txn),
            None => self.database.apply(zxid, &entry.payload),
        };
        let applied = applied.map_err(|e| format!("transaction {zxid} does not apply: {e}"))?;
        let digest = self.database.digest();
        out.push(Output::Event(Event::Applied { zxid, digest }));
        let (clients, leader, mut context) = self.parts(now, out);
        clients.applied(zxid, &applied, &mut context);
        if let Leader::This(proposer) = leader {
            proposer.applied(entry, applied.closed_session);
            proposer.process_backlog(&mut context);
        }
        Ok(())
    }

    fn message(&mut self, now: Now, from: ServerId, message: &Bytes, out: &mut Outbox) {
        let result = match self.leader {
            Leader::This(_) => ForwardedRequest::decode(message).map(|request| {
                let attaches = matches!(request, ForwardedRequest::AttachSession { .. });
                self.attach_requests += u64::from(attaches);
                self.request(now, from, request, out);
            }),
            Leader::Other(leader) if leader == from => {
                LeaderReply::decode(message).map(|reply| self.reply(now, self.me, &reply, out))
            }
            Leader::Other(_) | Leader::Nobody => Ok(()),
        };
        if result.is_err() {
            let probe = "forwarded request of another protocol version dropped";
            out.push(Output::Event(Event::Probe(probe)));
        }
    }

    // --- from the clients to the leader and back ----------------------------------------------

    /// Passes on requests and replies until none is left. Replies come first: clients have to know the
    /// zxid of their write before it is applied.
    fn settle(&mut self, now: Now, out: &mut Outbox) {
        loop {
            if !self.replies.is_empty() {
                let mut replies = take(&mut self.replies);
                for (server, reply) in replies.drain(..) {
                    self.reply(now, server, &reply, out);
                }
                reuse_buffer(&mut self.replies, replies);
            } else if !self.requests.is_empty() {
                let mut requests = take(&mut self.requests);
                for request in requests.drain(..) {
                    self.request(now, self.me, request, out);
                }
                reuse_buffer(&mut self.requests, requests);
            } else {
                return;
            }
        }
    }

    fn reply(&mut self, now: Now, to: ServerId, reply: &LeaderReply, out: &mut Outbox) {
        if to == self.me {
            let (clients, _, mut context) = self.parts(now, out);
            clients.leader_replied(reply, &mut context);
        } else {
            let message = reply.encode();
            self.commands.push(Command::Send { to, message });
        }
    }

    fn request(&mut self, now: Now, origin: ServerId, request: ForwardedRequest, out: &mut Outbox) {
        let (_, leader, mut context) = self.parts(now, out);
        match leader {
            Leader::This(proposer) => proposer.request(origin, request, &mut context),
            Leader::Other(_) | Leader::Nobody => self.send_to_leader(&request),
        }
    }

    fn send_to_leader(&mut self, request: &ForwardedRequest) {
        if let Leader::Other(to) = self.leader {
            let message = request.encode();
            self.commands.push(Command::Send { to, message });
        }
    }

    fn parts<'a>(
        &'a mut self,
        now: Now,
        outbox: &'a mut Outbox,
    ) -> (&'a mut ClientConnections, &'a mut Leader, StepContext<'a>) {
        let context = StepContext {
            now,
            database: &self.database,
            outbox,
            commands: &mut self.commands,
            requests: &mut self.requests,
            replies: &mut self.replies,
        };
        (&mut self.clients, &mut self.leader, context)
    }
}

/// Puts an emptied list back to reuse its allocation, unless it has been filled again meanwhile.
fn reuse_buffer<T>(list: &mut Vec<T>, emptied: Vec<T>) {
    if list.is_empty() {
        *list = emptied;
    }
}
