//! A test cluster: a few [`Zab`] machines, their disks and the links between them.
//!
//! Every message, disk completion and timeout is one call, so that a random driver (`randomised`)
//! and a script (`scripts`) can both control it. The state of a server is the list of entries it
//! has delivered, and a snapshot is that list as bytes. Links are FIFO, and each end learns of a
//! break separately. A disk completes appends, truncations and installations in order, and epoch
//! records independently; a crash keeps a prefix.
//!
//! Every output is passed to the [`InvariantChecker`].

use super::disk::{Disk, LogOp, configuration_of, last_of, lineage_of};
use super::invariants::InvariantChecker;
use crate::base::event::{Event, Notice};
use crate::base::limits::Limits;
use crate::base::{
    EnsembleId, FeatureLevel, Incarnation, LinkId, Mono, Now, Output, ProcessId, ReplicaId,
    ServerId, Zxid,
};
use crate::committed_log::{Entry, SnapshotReader, Update};
use crate::members::{Configuration, Members, Roles};
use crate::replication::log::{EpochRecord, LogCommand, LogEvent, StoreCommand};
use crate::replication::zab::message::Message;
use crate::replication::zab::{LinkKind, ServerFile, Zab, ZabConfig, ZabInput, ZabOutput};
use bytes::{Buf, Bytes};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// An event that waits at one end of a link.
#[derive(Clone, Debug)]
pub enum Item {
    Up,
    Message(Message),
    Down,
}

/// One end of a link.
#[derive(Clone, Debug)]
pub struct End {
    pub peer: ServerId,
    pub kind: LinkKind,
    /// The other end of the link. `None` while the link is being dialled, and after the other end
    /// has closed.
    pub far: Option<LinkId>,
    pub dialling: bool,
    pub inbox: VecDeque<Item>,
}

#[derive(Clone, Debug, Default)]
pub struct Server {
    /// `None` while the server is stopped.
    pub zab: Option<Zab>,
    pub disk: Disk,
    /// Everything delivered, from the first transaction on.
    pub state: Vec<Entry>,
    pub ends: BTreeMap<LinkId, End>,
    /// Snapshot chunks from this server's own service that Zab has not handled yet.
    pub local: VecDeque<ZabInput>,
    pub serving: bool,
    incoming: Option<(Zxid, Vec<u8>)>,
    feeds: BTreeMap<SnapshotReader, Bytes>,
    /// The last entry that this leader has proposed.
    proposed: Option<Zxid>,
    /// The last configuration that this leader has inherited or proposed.
    configuration: Option<Arc<Configuration>>,
    /// The configurations that Zab has asked this leader to propose.
    drafts: VecDeque<Configuration>,
    /// The replicas that are caught up with this leader.
    pub synced: BTreeMap<ServerId, Incarnation>,
    starts: u64,
}

#[derive(Clone)]
pub struct TestCluster {
    pub now: Mono,
    pub config: ZabConfig,
    pub servers: BTreeMap<ServerId, Server>,
    /// The server lines that each server reads at its next start.
    pub files: BTreeMap<ServerId, Members>,
    pub reconfig_enabled: bool,
    pub identifies_peers: bool,
    /// Partitions as pairs (a, b): messages from b do not reach a.
    pub partitions: BTreeSet<(ServerId, ServerId)>,
    /// MTU black holes as pairs (a, b): a link from b to a stalls at its first large message.
    pub black_holes: BTreeSet<(ServerId, ServerId)>,
    /// Selects the link ends at which the next event never arrives.
    pub is_blocked: fn(&End) -> bool,
    pub invariants: InvariantChecker,
    /// What the servers did and sent, as text.
    pub transcript: Vec<String>,
    pub logging: bool,
    /// Also print the transcript, with timestamps.
    pub printing: bool,
    /// Servers whose disk operations do not complete.
    pub paused_disks: BTreeSet<ServerId>,
    /// Omit elections and pings from the transcript.
    pub terse: bool,
    payloads: u64,
    /// The number of links accepted so far.
    accepted: u64,
}

fn encode_state(state: &[Entry]) -> Bytes {
    let mut bytes = Vec::with_capacity(state.len() * 16);
    for entry in state {
        bytes.extend_from_slice(&entry.zxid.0.to_be_bytes());
        bytes.extend_from_slice(&(entry.payload.len() as u64).to_be_bytes());
        bytes.extend_from_slice(&entry.payload);
    }
    bytes.into()
}

fn decode_state(bytes: Vec<u8>) -> Vec<Entry> {
    let mut bytes = Bytes::from(bytes);
    let mut state = Vec::new();
    while bytes.has_remaining() {
        let zxid = Zxid(bytes.get_u64());
        let len = bytes.get_u64() as usize;
        let payload = bytes.split_to(len);
        state.push(Entry { zxid, payload });
    }
    state
}

impl TestCluster {
    /// Creates a cluster of stopped servers. The voters have the ids 1 to `voters`, and the
    /// observers have the following ids.
    pub fn new(voters: u8, observers: u8) -> TestCluster {
        let members = Members::numbered(voters.into(), observers.into());
        let ids = || members.0.keys().copied();
        TestCluster {
            now: Mono(1_000_000),
            // Each start sets the fields that differ between processes.
            config: ZabConfig {
                me: ServerId(0),
                file: ServerFile::new(ServerId(0), Members::default()),
                process: ProcessId::new(0),
                new_ensemble: EnsembleId::new(0),
                origin: None,
                level_max: FeatureLevel::LATEST,
                tick_ms: 100,
                init_limit: 10,
                sync_limit: 5,
                session_ms_min: 4_000,
                session_ms_max: 40_000,
                finalize_wait_ms: 20,
                redial_wait_ms: (10, 100),
                history_entries_max: 8,
                history_bytes_max: 1 << 20,
                // Use small chunks, so that every snapshot needs several of them.
                snapshot_chunk_bytes: 96,
                limits: Limits::default(),
            },
            servers: ids().map(|id| (id, Server::default())).collect(),
            files: ids().map(|id| (id, members.clone())).collect(),
            reconfig_enabled: false,
            identifies_peers: false,
            partitions: BTreeSet::new(),
            black_holes: BTreeSet::new(),
            is_blocked: |_| false,
            invariants: InvariantChecker::default(),
            transcript: Vec::new(),
            logging: false,
            printing: false,
            paused_disks: BTreeSet::new(),
            terse: false,
            payloads: 0,
            accepted: 0,
        }
    }

    pub fn clock(&self) -> Now {
        Now {
            mono: self.now,
            wall_ms: 0,
        }
    }

    pub fn log_line(&mut self, line: impl FnOnce() -> String) {
        if self.logging {
            let at = self.now.0 / 1_000_000;
            let line = line();
            if self.printing {
                println!("{at:>6} {line}");
            }
            self.transcript.push(line);
        }
    }

    pub fn server(&mut self, id: ServerId) -> &mut Server {
        self.servers.get_mut(&id).expect("a member")
    }

    pub fn ids(&self) -> Vec<ServerId> {
        self.servers.keys().copied().collect()
    }

    /// Adds a stopped, empty server whose file lists the servers 1 to `id` as voters.
    pub fn add_server(&mut self, id: ServerId) {
        self.servers.insert(id, Server::default());
        self.files.insert(id, Members::numbered(id.0, 0));
    }

    pub fn start_all(&mut self) {
        self.ids().into_iter().for_each(|id| self.start(id));
    }

    pub fn start(&mut self, id: ServerId) {
        let server = self.server(id);
        assert!(server.zab.is_none(), "it is already running");
        server.starts += 1;
        // The ids are readable in hexadecimal: 0x23 is the second start of server 3.
        let random = server.starts << 4 | u64::from(id.0);
        let mut config = ZabConfig {
            me: id,
            file: ServerFile::new(id, self.files[&id].clone()),
            process: ProcessId::new(random),
            new_ensemble: EnsembleId::new(random),
            origin: self.servers[&id].disk.origin.clone(),
            ..self.config.clone()
        };
        config.file.reconfig_enabled = self.reconfig_enabled;
        config.file.identifies_peers = self.identifies_peers;
        config.file.needs_imports = self.config.file.needs_imports;
        let clock = self.clock();
        let server = self.server(id);
        let mut boot = server.disk.recover(id, Incarnation::new(random));
        if boot.is_unused(&config) {
            server.disk.epochs = Some(EpochRecord::default());
            server.disk.log = Vec::new();
            boot = server.disk.recover(id, Incarnation::new(random));
        }
        boot.check(&config).expect("it may run on its disk");
        server.state = server.disk.snapshot.clone();
        let mut out = Vec::new();
        let replica = boot.replica;
        let snapshot = boot.snapshot;
        let last = boot.last();
        server.zab = Some(Zab::new(config, boot, clock, &mut out));
        self.log_line(|| format!("{replica:?} starts, snapshot {snapshot:?}, last {last:?}"));
        self.execute_all(id, out);
    }

    /// Changes the disk of a stopped server in a way that loses data.
    pub fn corrupt(&mut self, id: ServerId, change: impl FnOnce(&mut Disk)) {
        let disk = &mut self.servers.get_mut(&id).expect("a member").disk;
        self.invariants.remember(id, disk);
        change(disk);
    }

    /// True if the replica's disk exists and has lost nothing.
    pub fn is_intact(&self, replica: ReplicaId) -> bool {
        let disk = &self.servers[&replica.server].disk;
        disk.incarnation() == Some(replica.incarnation) && !disk.lacks_records
    }

    /// True if the intact replicas of these servers are a quorum in the last delivered
    /// configuration and in every later one.
    pub fn has_quorum(&self, counts: impl Fn(ServerId) -> bool) -> bool {
        let counts = |voter: ReplicaId| counts(voter.server) && self.is_intact(voter);
        self.invariants
            .deciding_configurations()
            .all(|configuration| configuration.is_quorum(counts))
    }

    /// Crashes a server. Of its writes in flight, the first `kept` log operations and the first
    /// `saves` epoch records become durable.
    pub fn crash(&mut self, id: ServerId, kept: usize, saves: usize) {
        self.log_line(|| format!("s{id} crashes"));
        let server = self.server(id);
        server.zab = None;
        server.serving = false;
        server.local.clear();
        server.incoming = None;
        server.feeds.clear();
        server.proposed = None;
        server.drafts.clear();
        for _ in 0..kept {
            server.disk.finish_op();
        }
        server.disk.ops.clear();
        for record in server.disk.saves.drain(..).take(saves) {
            server.disk.epochs = Some(record);
        }
        for (_, end) in std::mem::take(&mut server.ends) {
            self.close_far_end(end);
        }
        self.invariants.crashed(id);
    }

    /// Leaves a server's links half-open, so that its peers do not notice when it stops.
    pub fn leave_half_open(&mut self, id: ServerId) {
        for (peer, far) in self.ends_at(id) {
            if let Some(end) = self.server(peer).ends.get_mut(&far) {
                end.far = None;
            }
        }
        for end in self.server(id).ends.values_mut() {
            end.far = None;
        }
    }

    fn ends_at(&self, id: ServerId) -> Vec<(ServerId, LinkId)> {
        self.servers[&id]
            .ends
            .values()
            .filter_map(|end| Some((end.peer, end.far?)))
            .collect()
    }

    /// Notifies the other side, after all messages in flight, that the link has ended.
    fn close_far_end(&mut self, end: End) {
        if let Some(far) = end.far
            && let Some(other) = self.server(end.peer).ends.get_mut(&far)
        {
            other.far = None;
            other.inbox.push_back(Item::Down);
        }
    }

    /// Breaks a link. Of the messages in flight to each side, only the first `kept` arrive.
    pub fn break_link(&mut self, id: ServerId, link: LinkId, kept: (usize, usize)) {
        let Some(end) = self.server(id).ends.get_mut(&link) else {
            return;
        };
        end.inbox.truncate(kept.0);
        end.inbox.push_back(Item::Down);
        end.dialling = false;
        let far = end.far.take().map(|far| (end.peer, far));
        if let Some((peer, far)) = far
            && let Some(other) = self.server(peer).ends.get_mut(&far)
        {
            other.inbox.truncate(kept.1);
            other.inbox.push_back(Item::Down);
            other.far = None;
        }
    }

    /// Breaks all links of a server, and drops the messages in flight on them.
    pub fn break_all_links(&mut self, id: ServerId) {
        for link in self.servers[&id].ends.clone().into_keys() {
            self.break_link(id, link, (0, 0));
        }
    }

    /// Accepts a dialled link, or fails the dial if the peer is not running.
    pub fn connect(&mut self, id: ServerId, link: LinkId) {
        let end = self.servers[&id].ends[&link].clone();
        assert!(end.dialling, "the link is already connected");
        let up = self.servers[&end.peer].zab.is_some();
        let near = self.server(id).ends.get_mut(&link).expect("just seen");
        near.dialling = false;
        if !up {
            near.inbox.push_back(Item::Down);
            return;
        }
        near.inbox.push_back(Item::Up);
        self.accepted += 1;
        let far = LinkId(self.accepted);
        let other = End {
            peer: id,
            kind: end.kind,
            far: Some(link),
            dialling: false,
            inbox: VecDeque::from([Item::Up]),
        };
        self.server(end.peer).ends.insert(far, other);
        self.server(id).ends.get_mut(&link).expect("just seen").far = Some(far);
    }

    /// Delivers the next event of a link.
    pub fn receive(&mut self, id: ServerId, link: LinkId) {
        let server = self.server(id);
        let Some(end) = server.ends.get_mut(&link) else {
            return;
        };
        let peer = end.peer;
        let kind = end.kind;
        let Some(item) = end.inbox.pop_front() else {
            return;
        };
        match item {
            Item::Up => self.link_up(id, link, peer, kind),
            Item::Message(message) => {
                if !(self.terse && is_routine(&message)) {
                    self.log_line(|| format!("s{peer} -> s{id}  {}", describe(&message)));
                }
                self.step(id, ZabInput::Message { link, message });
            }
            Item::Down => {
                server.ends.remove(&link);
                self.step(id, ZabInput::LinkDown { link });
            }
        }
    }

    pub fn link_up(&mut self, id: ServerId, link: LinkId, peer: ServerId, kind: LinkKind) {
        let up = ZabInput::LinkUp {
            link,
            peer,
            kind,
            remote: ([10, 0, 0, 1], 2888).into(),
        };
        self.step(id, up);
    }

    /// Completes the next log operation, or a batch of appends.
    pub fn finish_ops(&mut self, id: ServerId, ops_max: usize) {
        let server = self.server(id);
        let mut upto = None;
        for _ in 0..ops_max {
            if upto.is_some() && !matches!(server.disk.ops.front(), Some(LogOp::Append(_))) {
                break;
            }
            match server.disk.finish_op() {
                None => break,
                Some(LogOp::Append(entry)) => upto = Some(entry.zxid),
                Some(LogOp::Truncate(last)) => {
                    self.step(id, ZabInput::Log(LogEvent::Truncated { last }));
                    return;
                }
                Some(LogOp::Install(entries)) => {
                    let zxid = last_of(&entries);
                    if let Some(zab) = &mut server.zab {
                        zab.loaded(lineage_of(&entries));
                    }
                    server.state = entries;
                    self.invariants.installed(id, &self.servers[&id].state);
                    self.step(id, ZabInput::Log(LogEvent::Installed { zxid }));
                    return;
                }
            }
        }
        if let Some(upto) = upto {
            self.step(id, ZabInput::Log(LogEvent::Durable { upto }));
        }
    }

    /// Completes the write of the next epoch record.
    pub fn finish_save(&mut self, id: ServerId) {
        let disk = &mut self.server(id).disk;
        if let Some(record) = disk.saves.pop_front() {
            disk.epochs = Some(record);
            self.step(id, ZabInput::Log(LogEvent::EpochsDurable(record)));
        }
    }

    /// Handles one input and executes the outputs.
    pub fn step(&mut self, id: ServerId, input: ZabInput) {
        let clock = self.clock();
        let timer = input == ZabInput::Timer;
        let server = self.server(id);
        let Some(zab) = &mut server.zab else { return };
        let mut out = Vec::new();
        let has_served = zab.role().serves();
        zab.step(clock, input, &mut out);
        let is_prospect = |o: &ZabOutput| matches!(o, ZabOutput::Service(Update::Prospect(_)));
        assert!(
            !has_served || zab.role().serves() || out.iter().any(is_prospect),
            "server {id} stopped serving without reporting how long its clients should wait"
        );
        send_entries(zab, clock, &mut out);
        if timer && let Some(deadline) = zab.deadline() {
            assert!(deadline > self.now, "s{id} has a deadline in the past");
        }
        self.execute_all(id, out);
        self.invariants.check_configuration(id, &self.servers[&id]);
    }

    /// Numbers and proposes a draft, as `Proposer::configure` does.
    fn configure(&mut self, id: ServerId, draft: Configuration) {
        let server = self.server(id);
        let (Some(last), Some(previous)) = (server.proposed, &server.configuration) else {
            return;
        };
        if previous.zxid == draft.zxid {
            let next = draft.numbered(Zxid::new(last.epoch(), last.counter() + 1), previous);
            server.configuration = Some(next.clone().into());
            self.propose_payload(id, Entry::of_configuration(next, 0).payload);
        }
    }

    /// The joint configuration that a `reconfig` request would get from a server. `None` if the server does not
    /// lead, another change is in flight, or the new voters are not ready.
    pub fn draft(&self, id: ServerId, roles: &Roles) -> Option<Configuration> {
        let server = &self.servers[&id];
        let last = server.proposed.and(server.configuration.as_ref())?;
        let is_ready = !last.is_joint()
            && last.zxid <= last_of(&server.state)
            && roles.has_majority(|id| server.synced.contains_key(&id));
        is_ready.then(|| last.joint(roles, &server.synced))
    }

    /// Executes a `reconfig` request. Returns false if it is rejected.
    pub fn reconfigure(&mut self, id: ServerId, roles: &Roles) -> bool {
        let draft = self.draft(id, roles);
        draft.map(|draft| self.configure(id, draft)).is_some()
    }

    /// Proposes a transaction on a leader. Returns `None` if the server accepts no proposals.
    pub fn propose(&mut self, id: ServerId) -> Option<Zxid> {
        self.payloads += 1;
        let payload = Bytes::copy_from_slice(&self.payloads.to_be_bytes());
        self.propose_payload(id, payload)
    }

    pub fn propose_payload(&mut self, id: ServerId, payload: Bytes) -> Option<Zxid> {
        let clock = self.clock();
        let server = self.server(id);
        let last = server.proposed?;
        let zxid = Zxid::new(last.epoch(), last.counter() + 1);
        server.proposed = Some(zxid);
        let zab = server.zab.as_mut()?;
        let mut out = Vec::new();
        zab.propose(clock, Entry { zxid, payload }, &mut out);
        send_entries(zab, clock, &mut out);
        self.log_line(|| format!("s{id} proposes {zxid:?}"));
        self.execute_all(id, out);
        Some(zxid)
    }

    /// Starts a confirmation round on an established leader.
    pub fn confirm(&mut self, id: ServerId) {
        let clock = self.clock();
        let server = self.server(id);
        let (Some(zab), Some(_)) = (&mut server.zab, server.proposed) else {
            return;
        };
        let mut out = Vec::new();
        zab.confirm(clock, &mut out);
        self.invariants.confirm_requested(id);
        self.log_line(|| format!("s{id} asks for confirmation"));
        self.execute_all(id, out);
    }

    /// Marks a server's disk as full, which blocks its writes, or frees it again.
    pub fn fill_disk(&mut self, id: ServerId, full: bool) {
        if full {
            self.paused_disks.insert(id);
        } else {
            self.paused_disks.remove(&id);
        }
        self.step(id, ZabInput::Log(LogEvent::Full(full)));
    }

    /// Writes a snapshot of the delivered state.
    pub fn snapshot(&mut self, id: ServerId) {
        let server = self.server(id);
        let appends = |op: &LogOp| matches!(op, LogOp::Append(_));
        if server.zab.is_some() && server.disk.ops.iter().all(appends) {
            let zxid = last_of(&server.state);
            server.disk.snapshot = server.state.clone();
            server.disk.log.retain(|entry| entry.zxid > zxid);
        }
    }

    /// Stores the commit index.
    pub fn store_commit_index(&mut self, id: ServerId) {
        let server = self.server(id);
        if let Some(zab) = &server.zab {
            server.disk.committed = zab.committed();
        }
    }

    /// Executes the outputs of one step.
    fn execute_all(&mut self, id: ServerId, out: Vec<ZabOutput>) {
        for output in out {
            self.invariants.check_output(id, &output, &self.servers);
            self.log_output(id, &output);
            self.execute(id, output);
        }
        while let Some(draft) = self.server(id).drafts.pop_front() {
            self.configure(id, draft);
        }
    }

    fn execute(&mut self, id: ServerId, output: ZabOutput) {
        match output {
            ZabOutput::Send { link, message } => self.send(id, link, message),
            ZabOutput::Log(command) => self.log(id, command),
            ZabOutput::Store(command) => self.store(id, command),
            ZabOutput::Service(update) => self.update(id, update),
            ZabOutput::Halt { reason, .. } => panic!("s{id} halts: {reason}"),
            ZabOutput::Out(output) => self.link(id, output),
        }
    }

    pub fn send(&mut self, id: ServerId, link: LinkId, message: Message) {
        let end = self.server(id).ends.get(&link);
        if let Some((peer, far)) = end.and_then(|end| Some((end.peer, end.far?)))
            && let Some(end) = self.server(peer).ends.get_mut(&far)
        {
            end.inbox.push_back(Item::Message(message));
        }
    }

    fn link(&mut self, id: ServerId, output: Output) {
        let server = self.server(id);
        match output {
            Output::Dial { link, to, kind, .. } => {
                let end = End {
                    peer: to,
                    kind,
                    far: None,
                    dialling: true,
                    inbox: VecDeque::new(),
                };
                server.ends.insert(link, end);
            }
            Output::LinkClose { link } => {
                if let Some(end) = server.ends.remove(&link) {
                    self.close_far_end(end);
                }
            }
            Output::Event(_)
            | Output::Resolve { .. }
            | Output::RememberAddress { .. }
            | Output::PeerAddresses(_)
            | Output::Identity(_)
            | Output::OpenClientPort
            | Output::Listen(_) => {}
            other => unreachable!("unexpected output from Zab: {other:?}"),
        }
    }

    fn log(&mut self, id: ServerId, command: LogCommand) {
        let server = self.server(id);
        server.disk.ops.push_back(match command {
            LogCommand::Append(entry) => LogOp::Append(entry),
            LogCommand::Truncate { after } => LogOp::Truncate(after),
            LogCommand::Install { zxid } => {
                let (begun, bytes) = server.incoming.take().expect("a snapshot has begun");
                let state = decode_state(bytes);
                assert_eq!(begun, zxid, "another snapshot");
                assert_eq!(last_of(&state), zxid, "the snapshot ends at another zxid");
                LogOp::Install(state)
            }
        });
    }

    fn store(&mut self, id: ServerId, command: StoreCommand) {
        let server = self.server(id);
        match command {
            StoreCommand::SaveEpochs(record) => server.disk.saves.push_back(*record),
            StoreCommand::InstallBegin { zxid } => server.incoming = Some((zxid, Vec::new())),
            StoreCommand::InstallChunk(chunk) => {
                let (_, bytes) = server.incoming.as_mut().expect("a snapshot has begun");
                bytes.extend_from_slice(&chunk);
            }
            StoreCommand::RetryReads | StoreCommand::Repair => panic!("the disk is repaired"),
            StoreCommand::InstallAbort => {
                let incoming = server.incoming.take();
                assert!(incoming.is_some(), "there is no snapshot to abort");
            }
        }
    }

    /// Applies an update to the test's service, whose state is a list of entries.
    fn update(&mut self, id: ServerId, update: Update) {
        let server = self.server(id);
        match update {
            Update::Committed(entry) => server.state.push(entry),
            Update::Lead {
                epoch,
                configuration,
                ..
            } => {
                server.serving = true;
                server.proposed = Some(Zxid::new(epoch, 0));
                server.configuration = configuration_of(&server.state);
                server.drafts.extend(configuration.map(|draft| *draft));
            }
            Update::Configure(draft) => server.drafts.push_back(*draft),
            Update::Follow { .. } => server.serving = true,
            Update::Stop => {
                server.serving = false;
                server.proposed = None;
                server.drafts.clear();
            }
            Update::SnapshotBegin { reader, zxid } => {
                assert_eq!(last_of(&server.state), zxid, "a snapshot of another state");
                server.feeds.insert(reader, encode_state(&server.state));
            }
            Update::SnapshotNext { reader, bytes_max } => {
                let SnapshotReader::Learner(link) = reader else {
                    unreachable!("Zab requests snapshots only for learners")
                };
                if let Some(rest) = server.feeds.get_mut(&reader) {
                    let chunk = rest.split_to(bytes_max.min(rest.len()));
                    let last = rest.is_empty();
                    if last {
                        server.feeds.remove(&reader);
                    }
                    let chunk = ZabInput::SnapshotChunk { link, chunk, last };
                    server.local.push_back(chunk);
                }
            }
            Update::SnapshotCancel { reader } => {
                server.feeds.remove(&reader);
            }
            Update::Synced { synced, .. } => server.synced = synced,
            Update::HeartbeatAcked { .. }
            | Update::Message { .. }
            | Update::Deployment(_)
            | Update::Pinged
            | Update::Pause(_)
            | Update::ProposalLimit(_)
            | Update::RejectGrowth(_)
            | Update::Prospect(_)
            | Update::Confirmed { .. } => {}
            Update::Load { .. } | Update::Restore => unreachable!("unexpected output from Zab"),
        }
    }

    /// Logs an output. Messages are logged when they arrive.
    fn log_output(&mut self, id: ServerId, output: &ZabOutput) {
        let line = match output {
            ZabOutput::Out(Output::Event(event)) => match event {
                Event::Role(role) => format!("s{id} is {role:?}"),
                Event::Probe(probe) => format!("s{id} ({probe})"),
                Event::Notice(Notice::Problem(problem)) => format!("s{id} reports {problem:?}"),
                Event::Configuration(last) => format!("s{id} uses {}", voters_text(last)),
                Event::Established { epoch, .. } => format!("s{id} establishes {epoch:?}"),
                _ => return,
            },
            ZabOutput::Service(Update::Committed(entry)) => {
                format!("s{id} delivers {:?}", entry.zxid)
            }
            ZabOutput::Service(Update::Confirmed { committed }) => {
                format!("s{id} is confirmed, committed {committed:?}")
            }
            ZabOutput::Log(LogCommand::Truncate { after }) => {
                format!("s{id} truncates after {after:?}")
            }
            ZabOutput::Store(StoreCommand::InstallBegin { zxid }) => {
                format!("s{id} takes a snapshot at {zxid:?}")
            }
            ZabOutput::Store(StoreCommand::SaveEpochs(r)) => {
                format!(
                    "s{id} saves accepted {:?}, current {:?}",
                    r.accepted, r.current
                )
            }
            ZabOutput::Out(Output::Dial { link, to, kind, .. }) if !self.terse => {
                format!("s{id} dials s{to} for {kind:?} ({link:?})")
            }
            _ => return,
        };
        self.log_line(|| line);
    }
}

/// The zxid of a configuration and its voting replicas, the incoming ones first.
fn voters_text(configuration: &Configuration) -> String {
    let sides = configuration
        .sides()
        .map(|members| {
            let voters = members.iter();
            let voters =
                voters.filter_map(|(id, member)| Some(format!("s{id}/{}", member.incarnation?)));
            voters.collect::<Vec<_>>().join(" ")
        })
        .collect::<Vec<_>>()
        .join(" joint with ");
    format!("{:?}: {sides}", configuration.zxid)
}

/// Fires the timer if it is due immediately, which makes a leader send its entries.
fn send_entries(zab: &mut Zab, clock: Now, out: &mut Vec<ZabOutput>) {
    if zab.deadline() == Some(Mono(0)) {
        zab.step(clock, ZabInput::Timer, out);
    }
}

fn is_routine(message: &Message) -> bool {
    matches!(
        message,
        Message::Status(_) | Message::Ping { .. } | Message::Pong { .. } | Message::SnapAck { .. }
    )
}

/// A message as text, without payloads.
fn describe(message: &Message) -> String {
    match message {
        Message::Propose(entries) => {
            let zxids: Vec<String> = entries.iter().map(|e| format!("{:?}", e.zxid)).collect();
            format!("Propose {}", zxids.join(", "))
        }
        Message::SnapChunk(bytes) => format!("SnapChunk of {} bytes", bytes.len()),
        other => format!("{other:?}"),
    }
}
