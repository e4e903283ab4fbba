//! An in-process cluster for end-to-end tests and for the benchmarks of the commit path. The caller
//! advances the clock, and injects any link or disk faults explicitly. Random faults are tested in
//! the simulator.

#![allow(dead_code)] // Tests and benchmarks use different parts of it.

use bytes::Bytes;
use gamekeeper_core::base::disk::{DiskSpace, Volume};
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::limits::{Limits, PEER_FRAME_BYTES_MAX};
use gamekeeper_core::base::{
    ConnId, DiskDone, DiskError, DiskOp, DiskRequest, DiskValue, Event, FeatureLevel, LinkId, Mono,
    Now, ServerId, SessionId, Zxid,
};
use gamekeeper_core::jute::Record;
use gamekeeper_core::members::Members;
use gamekeeper_core::proto::{ConnectRequest, ConnectResponse, ReplyHeader, Request};
use gamekeeper_core::replication::zab::LinkKind;
use gamekeeper_core::server::{Input, Machine, Outbox, Output, Server, ServerConfig};
use gamekeeper_core::service::Service;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};

#[derive(Default)]
pub struct MemDisk {
    pub files: BTreeMap<String, Vec<u8>>,
    /// The size of the data volume in bytes, or `None` if it is unlimited.
    pub capacity: Option<u64>,
    /// The size of a separate log volume in bytes, or `None` if the log is on the data volume.
    pub log_capacity: Option<u64>,
    /// The number of writes that have failed for lack of space.
    pub failed_writes: u64,
}

impl MemDisk {
    /// The volume that holds a file.
    pub fn volume(&self, file: &str) -> Volume {
        let is_apart = |name: &str| self.log_capacity.is_some() && name.starts_with("log.");
        let capacity = if is_apart(file) {
            self.log_capacity
        } else {
            self.capacity
        };
        let used: u64 = self
            .files
            .iter()
            .filter(|(name, _)| is_apart(name) == is_apart(file))
            .map(|(_, bytes)| bytes.len() as u64)
            .sum();
        let total_bytes = capacity.unwrap_or(1 << 40);
        Volume {
            free_bytes: total_bytes.saturating_sub(used),
            total_bytes,
        }
    }

    fn execute_op(&mut self, op: DiskOp) -> Result<DiskValue, DiskError> {
        if let DiskOp::Write { file, offset, data } = &op
            && self.capacity.is_some()
            && let len = self.files.get(file).map_or(0, Vec::len) as u64
            && offset + data.len() as u64 > len + self.volume(file).free_bytes
        {
            self.failed_writes += 1;
            return Err(DiskError::NoSpace);
        }
        let files = &mut self.files;
        match op {
            DiskOp::Space => {
                let data = self.volume("snap.");
                let log = self.log_capacity.map(|_| self.volume("log."));
                return Ok(DiskValue::Space(DiskSpace { data, log }));
            }
            DiskOp::Create { file } => {
                if files.contains_key(&file) {
                    return Err(DiskError::Exists);
                }
                files.insert(file, Vec::new());
            }
            DiskOp::Write { file, offset, data } => {
                let bytes = files.get_mut(&file).ok_or(DiskError::NotFound)?;
                let end = offset as usize + data.len();
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                bytes[offset as usize..end].copy_from_slice(&data);
            }
            DiskOp::Sync { file } => {
                files.get(&file).ok_or(DiskError::NotFound)?;
            }
            DiskOp::Truncate { file, len } => {
                files
                    .get_mut(&file)
                    .ok_or(DiskError::NotFound)?
                    .resize(len as usize, 0);
            }
            DiskOp::Rename { from, to } => {
                let bytes = files.remove(&from).ok_or(DiskError::NotFound)?;
                files.insert(to, bytes);
            }
            DiskOp::Delete { file } => {
                files.remove(&file).ok_or(DiskError::NotFound)?;
            }
            DiskOp::SyncDir => {}
            DiskOp::Read { file, offset, len } => {
                let bytes = files.get(&file).ok_or(DiskError::NotFound)?;
                let from = (offset as usize).min(bytes.len());
                let to = (offset as usize)
                    .saturating_add(len as usize)
                    .min(bytes.len());
                return Ok(DiskValue::Bytes(Bytes::copy_from_slice(&bytes[from..to])));
            }
            DiskOp::List => {
                let list = files.iter().map(|(name, b)| (name.clone(), b.len() as u64));
                return Ok(DiskValue::Listing(list.collect()));
            }
        }
        Ok(DiskValue::Done)
    }
}

/// Chooses the steps after which a server checks its invariants: fewer as its state grows, so that
/// the checks take a small and constant share of the time.
#[derive(Default)]
pub struct CheckSampler {
    steps_to_skip: usize,
}

impl CheckSampler {
    /// Even without clients, a check costs a good part of a step.
    const SKIPPED_STEPS_MIN: usize = 6;

    pub fn take_turn(&mut self, service: &Service) -> bool {
        if self.steps_to_skip > 0 {
            self.steps_to_skip -= 1;
            return false;
        }
        let requests: usize = service.clients().conns().map(|c| c.queue.len()).sum();
        let proposed_kib = service
            .proposer()
            .map_or(0, |proposer| proposer.memory_bytes() >> 10);
        let entries = service.database().sessions().len() + requests + proposed_kib;
        self.steps_to_skip = Self::SKIPPED_STEPS_MIN + entries;
        true
    }
}

struct Host {
    config: ServerConfig,
    server: Option<Server>,
    disk: MemDisk,
    boots: u64,
    sampler: CheckSampler,
    /// The completions that a paused disk has not reported yet.
    paused_disk: Option<Vec<DiskDone>>,
}

pub struct Cluster {
    hosts: BTreeMap<ServerId, Host>,
    now: Now,
    queue: VecDeque<(ServerId, Input)>,
    /// Paused servers and their queued inputs.
    paused: BTreeMap<ServerId, Vec<Input>>,
    /// The other end of each link.
    links: BTreeMap<(ServerId, LinkId), (ServerId, LinkId)>,
    /// The server that is partitioned from the others.
    partitioned: Option<ServerId>,
    /// The inputs that the partition delays.
    delayed: Vec<(ServerId, Input)>,
    accepted: u64,
    conns: u64,
    /// The source address of new client connections.
    pub client_ip: IpAddr,
    /// Frames sent to each client connection.
    pub inbox: BTreeMap<ConnId, VecDeque<Bytes>>,
    /// The frames of the connections whose output is gated.
    gated: BTreeMap<ConnId, VecDeque<Bytes>>,
    /// The largest number of frames that a server has sent to clients in one step.
    pub responses_per_step_max: usize,
    /// All events of the servers.
    pub events: Vec<(ServerId, Event)>,
    is_observed: bool,
    /// Runs every step. A benchmark replaces it to measure the steps.
    pub step_server: fn(&mut Server, Now, Input, &mut Outbox),
    /// Reused between steps, as in production.
    outbox: Outbox,
    /// Servers that have halted, and why.
    pub halted: Vec<(ServerId, Option<String>)>,
}

impl Cluster {
    /// Starts `n` voters on empty disks, with server ids from 1.
    pub fn new(n: u8) -> Cluster {
        Cluster::with_limits(n, Limits::default())
    }

    /// Like [`Cluster::new`], but runs until the election is over. Also returns the leader.
    pub fn with_leader(n: u8) -> (Cluster, ServerId) {
        let mut cluster = Cluster::new(n);
        cluster.run(2000);
        let leader = cluster.leader().expect("a leader");
        (cluster, leader)
    }

    pub fn with_limits(n: u8, limits: Limits) -> Cluster {
        Cluster::configured(n, |config| config.zab.limits = limits)
    }

    pub fn configured(n: u8, configure: impl Fn(&mut ServerConfig)) -> Cluster {
        let members = Members::numbered(n.into(), 0);
        let mut cluster = Cluster {
            hosts: BTreeMap::new(),
            now: Now {
                mono: Mono(1),
                wall_ms: 1_700_000_000_000,
            },
            queue: VecDeque::new(),
            paused: BTreeMap::new(),
            links: BTreeMap::new(),
            partitioned: None,
            delayed: Vec::new(),
            accepted: 0,
            conns: 0,
            client_ip: IpAddr::from([10, 0, 0, 9]),
            inbox: BTreeMap::new(),
            gated: BTreeMap::new(),
            responses_per_step_max: 0,
            events: Vec::new(),
            is_observed: true,
            step_server: Server::step,
            outbox: Outbox::new(),
            halted: Vec::new(),
        };
        for &id in members.0.keys() {
            let mut config = config(id, members.clone());
            configure(&mut config);
            let host = Host {
                config,
                server: None,
                disk: MemDisk::default(),
                boots: 0,
                sampler: CheckSampler::default(),
                paused_disk: None,
            };
            cluster.hosts.insert(id, host);
        }
        for &id in members.0.keys() {
            cluster.boot(id);
        }
        cluster.run_until_idle();
        cluster
    }

    /// Stops recording events and checking invariants, for benchmarks.
    pub fn stop_observing(&mut self) {
        self.is_observed = false;
        self.events.clear();
    }

    fn host(&mut self, id: ServerId) -> &mut Host {
        self.hosts.get_mut(&id).expect("a member")
    }

    pub fn disk(&mut self, id: ServerId) -> &mut MemDisk {
        &mut self.host(id).disk
    }

    /// Queues an input for a server.
    pub fn input(&mut self, to: ServerId, input: Input) {
        self.queue.push_back((to, input));
    }

    pub fn now(&self) -> Now {
        self.now
    }

    pub fn boot(&mut self, id: ServerId) {
        let host = self.hosts.get_mut(&id).expect("a member");
        host.boots += 1;
        host.config
            .set_random_ids([u64::from(id.0) << 32 | host.boots; 3]);
        let mut server = Server::new(host.config.clone());
        let mut out = Outbox::new();
        server.start(self.now, &mut out);
        host.server = Some(server);
        self.execute(id, &mut out);
    }

    /// Crashes a server's process. Its disk survives.
    pub fn crash(&mut self, id: ServerId) {
        self.host(id).server = None;
        self.queue.retain(|(to, _)| *to != id);
        let ends: Vec<_> = self.links.iter().filter(|((at, _), _)| *at == id).collect();
        let ends: Vec<_> = ends.into_iter().map(|(a, b)| (*a, *b)).collect();
        for (own, (peer, link)) in ends {
            self.links.remove(&own);
            self.links.remove(&(peer, link));
            self.queue.push_back((peer, Input::LinkDown { link }));
        }
    }

    /// Shuts a server down gracefully.
    pub fn stop(&mut self, id: ServerId) {
        self.queue.push_back((id, Input::Stop));
    }

    /// Pauses a server's process. Its inputs are queued.
    pub fn pause(&mut self, id: ServerId) {
        self.paused.entry(id).or_default();
    }

    /// Resumes a paused server. Queued client input is delivered first, ahead of messages from
    /// other servers.
    pub fn resume(&mut self, id: ServerId) {
        let mut waiting = self.paused.remove(&id).expect("it is paused");
        waiting.sort_by_key(|input| {
            !matches!(
                input,
                Input::ClientOpened { .. } | Input::ClientFrame { .. }
            )
        });
        self.queue.push_back((id, Input::Timer));
        self.queue
            .extend(waiting.into_iter().map(|input| (id, input)));
    }

    /// Delays the completion of a server's disk operations until [`Cluster::resume_disk`].
    pub fn pause_disk(&mut self, id: ServerId) {
        self.host(id).paused_disk.get_or_insert_default();
    }

    /// Completes the oldest operation of a paused disk, if there is one.
    pub fn step_disk(&mut self, id: ServerId) {
        let waiting = self.host(id).paused_disk.as_mut().expect("it is paused");
        if !waiting.is_empty() {
            let done = waiting.remove(0);
            self.input(id, Input::Disk(done));
        }
    }

    pub fn resume_disk(&mut self, id: ServerId) {
        for done in self.host(id).paused_disk.take().expect("it is paused") {
            self.input(id, Input::Disk(done));
        }
    }

    /// Bytes of the messages that wait for a paused server.
    pub fn waiting_bytes(&self, id: ServerId) -> usize {
        let bytes = |input: &Input| match input {
            Input::LinkMessage { message, .. } => message.len(),
            _ => 0,
        };
        self.paused[&id].iter().map(bytes).sum()
    }

    /// Drops all further messages from and to this server, without closing its links.
    pub fn mute(&mut self, id: ServerId) {
        self.links
            .retain(|(at, _), (other, _)| *at != id && *other != id);
    }

    /// Delays everything that a server receives from its peers. `None` ends the partition.
    pub fn partition(&mut self, id: Option<ServerId>) {
        self.partitioned = id;
        self.queue.extend(self.delayed.drain(..));
    }

    /// Sets the highest feature level that a server supports from its next start.
    pub fn install(&mut self, id: ServerId, level_max: FeatureLevel) {
        let config = &mut self.host(id).config;
        config.zab.level_max = level_max;
        config.store.level_max = level_max;
    }

    pub fn files(&self, id: ServerId) -> BTreeMap<String, Vec<u8>> {
        self.hosts[&id].disk.files.clone()
    }

    /// The links of a server.
    pub fn links(&self, id: ServerId) -> Vec<LinkId> {
        self.links
            .keys()
            .filter(|(server, _)| *server == id)
            .map(|(_, link)| *link)
            .collect()
    }

    pub fn server(&self, id: ServerId) -> &Server {
        self.hosts[&id]
            .server
            .as_ref()
            .expect("the server is running")
    }

    /// The established leader.
    pub fn leader(&self) -> Option<ServerId> {
        let leads = |server: &Server| matches!(server.role(), Role::Leading { .. });
        self.hosts
            .iter()
            .find_map(|(id, host)| host.server.as_ref().is_some_and(leads).then_some(*id))
    }

    /// All servers except this one.
    pub fn others(&self, id: ServerId) -> Vec<ServerId> {
        self.hosts
            .keys()
            .copied()
            .filter(|other| *other != id)
            .collect()
    }

    /// Handles all queued inputs and their consequences without advancing the clock.
    pub fn run_until_idle(&mut self) {
        self.run_until(|_| false);
    }

    /// Like `run_until_idle`, but stops as soon as `holds` is true. Returns false if it never was.
    pub fn run_until(&mut self, holds: impl Fn(&Cluster) -> bool) -> bool {
        let mut steps = 0_u64;
        while !holds(self) {
            let queued = self.queue.pop_front();
            let timer = || Some((self.next_timer(self.now.mono)?.1, Input::Timer));
            let Some((to, input)) = queued.or_else(timer) else {
                return false;
            };
            steps += 1;
            assert!(steps < 10_000_000, "the servers never become idle");
            self.step(to, input);
        }
        true
    }

    /// The next server whose timer is due at or before `end`, and when.
    fn next_timer(&self, end: Mono) -> Option<(Mono, ServerId)> {
        let next = self
            .hosts
            .iter()
            .filter(|(id, _)| !self.paused.contains_key(id))
            .filter_map(|(id, h)| Some((h.server.as_ref()?.deadline()?, *id)))
            .min();
        next.filter(|(at, _)| *at <= end)
    }

    pub fn step(&mut self, to: ServerId, input: Input) {
        if self.partitioned == Some(to)
            && matches!(
                input,
                Input::LinkUp { .. } | Input::LinkMessage { .. } | Input::LinkDown { .. }
            )
        {
            return self.delayed.push((to, input));
        }
        if let Some(waiting) = self.paused.get_mut(&to) {
            waiting.push(input);
            return;
        }
        let Some(Host {
            server: Some(server),
            sampler,
            ..
        }) = self.hosts.get_mut(&to)
        else {
            return;
        };
        let mut out = std::mem::take(&mut self.outbox);
        let work_max = server.step_work_max();
        let may_replay = !server.role().serves();
        (self.step_server)(server, self.now, input, &mut out);
        let work = server.service().meter().spent();
        assert!(
            may_replay || work <= work_max,
            "{work} units of work in one step"
        );
        if self.is_observed && sampler.take_turn(server.service()) {
            assert_eq!(server.check_invariants(), Ok(()), "server {to}");
        }
        let is_response = |output: &&Output| matches!(output, Output::ClientSend { .. });
        self.responses_per_step_max = self
            .responses_per_step_max
            .max(out.iter().filter(is_response).count());
        self.execute(to, &mut out);
        self.outbox = out;
    }

    /// Advances the clock by `ms`, and handles no input.
    pub fn advance_clock(&mut self, ms: u64) {
        self.now.mono = self.now.mono.plus_ms(ms);
    }

    /// Advances the clock by `ms`, from deadline to deadline.
    pub fn run(&mut self, ms: u64) {
        let end = self.now.mono.plus_ms(ms);
        loop {
            self.run_until_idle();
            let Some((at, id)) = self.next_timer(end) else {
                break;
            };
            self.now.mono = self.now.mono.max(at);
            self.queue.push_back((id, Input::Timer));
        }
        self.now.mono = end;
    }

    fn execute(&mut self, id: ServerId, out: &mut Outbox) {
        for output in out.drain(..) {
            match output {
                Output::ClientSend { conn, frame } => {
                    let inbox = self.inbox.entry(conn).or_default();
                    self.gated.get_mut(&conn).unwrap_or(inbox).push_back(frame);
                }
                Output::ClientGate { conn, gated: true } => {
                    self.gated.insert(conn, VecDeque::new());
                }
                Output::ClientGate { conn, gated: false } => {
                    let frames = self.gated.remove(&conn).expect("the output is held");
                    self.inbox.entry(conn).or_default().extend(frames);
                }
                Output::ClientClose { conn, .. } => {
                    self.inbox.entry(conn).or_default().push_back(Bytes::new());
                }
                Output::ClientPause { .. }
                | Output::Resolve { .. }
                | Output::RememberAddress { .. }
                | Output::PeerAddresses(_)
                | Output::Identity(_)
                | Output::OpenClientPort
                | Output::Listen(_) => {}
                Output::ClientNeedsCapacity { conn, bytes } => {
                    let capacity = if bytes > 0 { usize::MAX } else { 0 };
                    self.queue
                        .push_back((id, Input::ClientScheduled { conn, capacity }));
                }
                Output::Dial { link, to, kind, .. } => self.dial(id, link, to, kind),
                Output::LinkSend { link, message } => {
                    let length = message.len();
                    assert!(length <= PEER_FRAME_BYTES_MAX, "{length} bytes to a server");
                    if let Some((peer, link)) = self.links.get(&(id, link)).copied() {
                        self.queue
                            .push_back((peer, Input::LinkMessage { link, message }));
                    }
                }
                Output::LinkClose { link } => {
                    if let Some((peer, link)) = self.links.remove(&(id, link)) {
                        self.links.remove(&(peer, link));
                        self.queue.push_back((peer, Input::LinkDown { link }));
                    }
                }
                Output::Disk(DiskRequest { token, op, .. }) => {
                    let result = self.host(id).disk.execute_op(op);
                    let done = DiskDone { token, result };
                    match &mut self.host(id).paused_disk {
                        Some(waiting) => waiting.push(done),
                        None => self.input(id, Input::Disk(done)),
                    }
                }
                Output::Event(event) => {
                    if self.is_observed {
                        self.events.push((id, event));
                    }
                }
                Output::Halt { reason } => self.halted.push((id, reason)),
            }
        }
    }

    fn dial(&mut self, from: ServerId, link: LinkId, to: ServerId, kind: LinkKind) {
        if self.hosts.get(&to).is_none_or(|h| h.server.is_none()) {
            self.queue.push_back((from, Input::LinkDown { link }));
            return;
        }
        self.accepted += 1;
        let other = LinkId(self.accepted);
        self.links.insert((from, link), (to, other));
        self.links.insert((to, other), (from, link));
        for (at, link, peer) in [(from, link, to), (to, other, from)] {
            let up = Input::LinkUp {
                remote: ([10, 0, 0, 1], 2888).into(),
                link,
                peer,
                kind,
            };
            self.queue.push_back((at, up));
        }
    }

    // --- clients ---

    /// Opens a connection and a session on it.
    pub fn connect(&mut self, to: ServerId) -> (ConnId, SessionId, Bytes) {
        let request = ConnectRequest {
            timeout_ms: 30_000,
            read_only: Some(false),
            ..ConnectRequest::default()
        };
        self.handshake(to, &request).expect("a new session")
    }

    /// Sends a connect request. Returns `None` if the connection was closed or the session has
    /// expired.
    pub fn handshake(
        &mut self,
        to: ServerId,
        request: &ConnectRequest,
    ) -> Option<(ConnId, SessionId, Bytes)> {
        self.conns += 1;
        let conn = ConnId(self.conns);
        let addr = SocketAddr::new(self.client_ip, 5000);
        self.queue
            .push_back((to, Input::ClientOpened { conn, addr }));
        self.send_frame(to, conn, request.to_bytes());
        self.run_until_idle();
        let frame = self.inbox.get_mut(&conn)?.pop_front()?;
        let response = ConnectResponse::from_slice(&frame).ok()?;
        (response.timeout_ms > 0).then_some((conn, response.session, response.password))
    }

    pub fn send(&mut self, to: ServerId, conn: ConnId, xid: i32, request: &Request) {
        self.send_frame(to, conn, request.frame(xid));
    }

    /// Closes a connection from the client's side.
    pub fn hang_up(&mut self, from: ServerId, conn: ConnId) {
        self.queue.push_back((from, Input::ClientClosed { conn }));
    }

    fn send_frame(&mut self, to: ServerId, conn: ConnId, frame: Bytes) {
        let input = Input::ClientFrame {
            conn,
            frame,
            received: Mono::default(),
        };
        self.queue.push_back((to, input));
    }

    /// Sends a request of any type with any body, without waiting.
    pub fn send_raw(&mut self, to: ServerId, conn: ConnId, xid: i32, op: i32, body: &[u8]) {
        let frame = [&xid.to_be_bytes(), &op.to_be_bytes(), body]
            .concat()
            .into();
        self.send_frame(to, conn, frame);
    }

    /// Sends a request and returns the next frame that the client receives.
    pub fn ask(
        &mut self,
        to: ServerId,
        conn: ConnId,
        xid: i32,
        request: &Request,
    ) -> (ReplyHeader, Bytes) {
        self.send(to, conn, xid, request);
        self.run_until_idle();
        if self.gated.contains_key(&conn) {
            // The client has not pinged, so the response waits for a renewal.
            self.run(2 * self.hosts[&to].config.zab.ping_ms());
        }
        self.reply(conn).expect("a response")
    }

    /// Sends a request and returns the error code of its reply.
    pub fn error_of(&mut self, to: ServerId, conn: ConnId, xid: i32, request: &Request) -> i32 {
        self.ask(to, conn, xid, request).0.err
    }

    /// Sends a request and checks that it succeeds.
    #[track_caller]
    pub fn expect_ok(&mut self, to: ServerId, conn: ConnId, xid: i32, request: &Request) {
        assert_eq!(self.error_of(to, conn, xid, request), 0);
    }

    /// Takes the next frame sent to a client. Returns `None` if there is none, or for the empty
    /// frame that marks a closed connection.
    pub fn reply(&mut self, conn: ConnId) -> Option<(ReplyHeader, Bytes)> {
        let frame = self.inbox.get_mut(&conn)?.pop_front()?;
        if frame.is_empty() {
            return None;
        }
        let (header, _) = ReplyHeader::split(&frame).expect("a reply");
        Some((header, frame.slice(16..)))
    }

    /// True if all running servers have the same last zxid and digest.
    pub fn agrees(&self) -> bool {
        let states: Vec<(Zxid, u64)> = self
            .hosts
            .values()
            .filter_map(|h| h.server.as_ref())
            .map(|p| (p.database().last_zxid(), p.database().digest()))
            .collect();
        states.windows(2).all(|pair| pair[0] == pair[1])
    }
}

/// The handshake that continues a session on a new connection.
pub fn reattach(session: SessionId, password: Bytes) -> ConnectRequest {
    ConnectRequest {
        timeout_ms: 30_000,
        session,
        password: Some(password),
        read_only: Some(false),
        ..ConnectRequest::default()
    }
}

pub fn config(me: ServerId, members: Members) -> ServerConfig {
    let mut config = ServerConfig::new(me, members, 1000, u64::from(me.0) << 32);
    config.zab.history_entries_max = 500;
    config.store.segment_bytes = 1 << 20;
    config.service.timeouts.max_ms = 40_000;
    config.service.enforces_quotas = true;
    config.service.read_only_wait_ms = Some(2000);
    config.service.audit = Some("server".to_string());
    config
}
