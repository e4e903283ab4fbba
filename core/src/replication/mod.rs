//! Replicates a log across the ensemble and persists it. This module knows nothing about znodes,
//! sessions or clients.
//!
//! [`Replication`] connects the consensus protocol, [`Zab`], to the [`Store`]. It takes messages
//! from other servers, disk completions and the service's [`Command`]s, and emits [`Update`]s.

pub mod log;
mod proposal_cache;
mod snapshot_schedule;
pub mod zab;

use crate::base::disk::SnapshotSize;
use crate::base::event::{DiskCondition, HaltKind, Notice, Payload, Role};
use crate::base::{
    DiskDone, Event, FeatureLevel, Incarnation, Inventory, LinkId, LinkKind, Mono, Now, Outbox,
    Output, Owner, Probe, ServerId, Zxid, earlier,
};
use crate::committed_log::{Command, Entry, Lineage, LoadFailure, Loaded, SnapshotReader, Update};
use crate::members::Members;
use crate::replication::log::{
    EpochRecord, InstallError, LogCommand, LogEvent, Recovered, Store, StoreCommand, StoreConfig,
    StoreError, StoreEvent, StoreOut,
};
use crate::replication::zab::message::Message;
use crate::replication::zab::{Boot, StatusCache, Zab, ZabConfig, ZabInput, ZabOutput};
use bytes::{Bytes, BytesMut};
use proposal_cache::ProposalCache;
use snapshot_schedule::SnapshotSchedule;
use std::collections::VecDeque;
use std::mem::{replace, take};
use std::net::SocketAddr;

/// Why replication cannot continue. The server must stop.
#[derive(Debug, thiserror::Error)]
pub enum ReplicationError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Zab halted or rejected the recovered state.
    #[error("{reason}")]
    Halted { kind: HaltKind, reason: String },
}

impl ReplicationError {
    pub fn halt_kind(&self) -> HaltKind {
        match self {
            ReplicationError::Store(error) => error.halt_kind(),
            ReplicationError::Halted { kind, .. } => *kind,
        }
    }
}

/// A snapshot that the leader is sending.
#[derive(Debug)]
struct IncomingSnapshot {
    zxid: Zxid,
    body: BytesMut,
    /// The length of `body`. It is kept separately because `body` is handed to the service.
    len: usize,
    /// Set once the service has loaded the snapshot.
    loaded: Option<Loaded>,
}

/// How many bytes the events of one batch of commits may share. A new leader delivers its whole log in
/// one step, and must free each entry once it is applied.
const SHARED_BYTES_MAX: usize = 2 << 20;

#[derive(Debug)]
pub struct Replication {
    config: ZabConfig,
    store: Store,
    /// `None` until recovery is done.
    zab: Option<Zab>,
    /// The result of recovery, held while the service loads its snapshot.
    recovered: Option<Recovered>,
    /// The state that the directory will have once its unused first configuration is removed (see
    /// `Boot::is_unused`). It is set only while that removal is in progress.
    emptied: Option<Recovered>,
    new_incarnation: Incarnation,
    codec: StatusCache,
    proposals: ProposalCache,
    /// The size of the payloads that were delivered since the queue was last empty.
    delivered_bytes: usize,
    incoming: Option<IncomingSnapshot>,
    schedule: SnapshotSchedule,
    /// The last value of [`Store::is_low`] that Zab has received.
    is_disk_low: bool,
    /// True if a snapshot chunk has already been requested in this step.
    chunk_requested: bool,
    /// The number of learners that this leader has synchronised from its log.
    pub diffs_sent: u64,
    store_out: StoreOut,
    outputs: Vec<ZabOutput>,
    /// Outputs that are executed before those in `outputs`.
    queue: VecDeque<ZabOutput>,
}

impl Replication {
    /// Starts recovery. A snapshot is due after `snapshot_txns` transactions or
    /// `snapshot_log_bytes` of log, unless `SnapshotSchedule` requires one earlier.
    pub fn new(
        config: ZabConfig,
        store: StoreConfig,
        snapshot_txns: u64,
        snapshot_log_bytes: u64,
    ) -> Replication {
        let memory_bytes = config.limits.sync_backlog_bytes as u64;
        let mut store_out = StoreOut::default();
        Replication {
            store: Store::open(store, &mut store_out),
            config,
            zab: None,
            recovered: None,
            emptied: None,
            new_incarnation: store.new_incarnation,
            codec: StatusCache::default(),
            proposals: ProposalCache::default(),
            delivered_bytes: 0,
            incoming: None,
            schedule: SnapshotSchedule::new(
                snapshot_txns,
                snapshot_log_bytes,
                store.segment_bytes,
                memory_bytes,
            ),
            is_disk_low: false,
            chunk_requested: false,
            diffs_sent: 0,
            store_out,
            outputs: Vec::new(),
            queue: VecDeque::new(),
        }
    }

    /// `None` until recovery is done.
    pub fn zab(&self) -> Option<&Zab> {
        self.zab.as_ref()
    }

    pub(crate) fn lift_artificial_limits(&mut self) {
        self.config.limits.lift_artificial();
        if let Some(zab) = &mut self.zab {
            zab.lift_artificial_limits();
        }
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn add_to(&self, inventory: &mut Inventory) {
        // `codec` has a fixed capacity.
        #[rustfmt::skip]
        let Replication {
            store, zab, incoming, proposals, outputs, queue, config: _, recovered: _, emptied: _,
            new_incarnation: _, codec: _, delivered_bytes: _, schedule: _, is_disk_low: _,
            chunk_requested: _, diffs_sent: _, store_out: _,
        } = self;
        inventory.add_if("incoming", Owner::IncomingSnapshot, incoming.is_some());
        inventory.add_unowned_if("proposals", !proposals.is_empty());
        inventory.add_unowned_if("outputs", outputs.len() + queue.len() > 0);
        store.add_to(inventory);
        if let Some(zab) = zab {
            zab.add_to(inventory);
        }
    }

    pub fn role(&self) -> Role {
        self.zab.as_ref().map_or(Role::Recovering, Zab::role)
    }

    pub fn deadline(&self) -> Option<Mono> {
        earlier(self.zab().and_then(Zab::deadline), self.store.deadline())
    }

    pub fn timer(&mut self, now: Now) {
        let due = |deadline: Option<Mono>| deadline.is_some_and(|at| at <= now.mono);
        if due(self.zab().and_then(Zab::deadline)) {
            self.step(now, ZabInput::Timer);
        }
        if due(self.store.deadline()) {
            self.store.timer(now.mono, &mut self.store_out);
        }
    }

    pub fn disk_done(&mut self, now: Now, done: DiskDone) {
        let install_writes = self.store.install_writes();
        let log_syncs = self.store.log_syncs();
        self.store.step(now.mono, done, &mut self.store_out);
        let Some(zab) = &mut self.zab else { return };
        // The leader's snapshot may arrive much faster than the disk writes it, and the log reports
        // nothing until all of it is durable.
        let has_installed = self.store.install_writes() < install_writes;
        // A new segment or a truncation takes several fsyncs. A sole voter's clients wait for all of
        // them, so its sessions must not expire in between.
        let has_synced = log_syncs.is_some() && self.store.log_syncs() > log_syncs;
        if has_installed || has_synced && !zab.leads_alone() {
            zab.record_disk_progress(now);
        }
    }

    pub fn link_up(
        &mut self,
        now: Now,
        link: LinkId,
        peer: ServerId,
        kind: LinkKind,
        remote: SocketAddr,
        out: &mut Outbox,
    ) {
        if self.zab.is_none() {
            out.push(Output::LinkClose { link });
        }
        self.step(
            now,
            ZabInput::LinkUp {
                link,
                peer,
                kind,
                remote,
            },
        );
    }

    pub fn resolved(&mut self, now: Now, link: LinkId, peer: ServerId, addresses: Vec<SocketAddr>) {
        let input = ZabInput::Resolved {
            link,
            peer,
            addresses,
        };
        self.step(now, input);
    }

    pub fn guess_rejected(&mut self, now: Now, peer: ServerId, has_other_voters: bool) {
        self.step(
            now,
            ZabInput::GuessRejected {
                peer,
                has_other_voters,
            },
        );
    }

    pub fn link_message(&mut self, now: Now, link: LinkId, message: &Bytes, out: &mut Outbox) {
        match self.codec.decode(message) {
            Ok(message) => self.step(now, ZabInput::Message { link, message }),
            Err(_) => {
                // The checksum was valid, so the sender has violated the negotiated protocol
                // version.
                let probe = Probe::UndecodableMessage;
                out.extend(Event::warning(probe).map(Output::Event));
                out.push(Output::LinkClose { link });
                self.link_down(now, link);
            }
        }
    }

    pub fn link_active(&mut self, now: Now, link: LinkId) {
        self.step(now, ZabInput::LinkActive { link });
    }

    pub fn link_down(&mut self, now: Now, link: LinkId) {
        self.step(now, ZabInput::LinkDown { link });
    }

    pub fn file_rewritten(&mut self, now: Now, members: Members) {
        self.step(now, ZabInput::FileRewritten(members));
    }

    pub fn raise_level(&mut self, now: Now, level: FeatureLevel) {
        self.step(now, ZabInput::RaiseLevel(level));
    }

    pub fn transfer_leadership(&mut self, now: Now, to: ServerId) {
        self.step(now, ZabInput::Transfer(to));
    }

    /// Adapts the disk reserve (see [`Store::keep_reserve`]) and the in-memory history to the size
    /// of the state. Call it before each [`Replication::next`].
    pub fn adapt_to_state(&mut self, reserve_bytes: u64, size: SnapshotSize) {
        if let Some(zab) = &mut self.zab {
            zab.set_state_bytes(size.expected as usize);
        }
        self.store
            .keep_reserve(reserve_bytes, size, &mut self.store_out);
    }

    /// The memory of the entries that are not yet delivered or not yet durable, in bytes.
    pub fn pending_bytes(&self) -> usize {
        // Both are suffixes of the log, and they share their payloads.
        let undelivered_bytes = self
            .zab()
            .map_or(0, |zab| zab.recent_log().undelivered_bytes());
        undelivered_bytes.max(self.store.unwritten_bytes())
    }

    /// The memory of the other entries, which are kept only for lagging members, in bytes.
    pub fn history_bytes(&self) -> usize {
        let log_bytes = self.zab().map_or(0, |zab| zab.recent_log().memory_bytes());
        log_bytes.saturating_sub(self.pending_bytes())
    }

    /// Reduces [`Replication::history_bytes`] to `bytes_max`, as far as the connected learners allow.
    pub fn trim_history(&mut self, bytes_max: usize) {
        let log_bytes_max = bytes_max + self.pending_bytes();
        if let Some(zab) = &mut self.zab {
            zab.shrink_log(log_bytes_max);
        }
    }

    /// Returns true once the server may exit. A sole voter first flushes its high-water mark, because
    /// recovery would take damage to the last batch for a torn write, and no other server has that batch.
    pub fn prepare_stop(&mut self, now: Mono) -> bool {
        !self.zab().is_some_and(Zab::is_sole_voter) || self.store.flush_mark(now)
    }

    /// Leaves the ensemble for a graceful shutdown; see [`Zab::leave`].
    pub fn leave(&mut self) {
        if let Some(zab) = &mut self.zab {
            zab.leave(&mut self.outputs);
        }
    }

    fn step(&mut self, now: Now, input: ZabInput) {
        if let Some(zab) = &mut self.zab {
            // A leader bounds its lag by limiting its proposals. A learner's lag stays short, because
            // it delays that server's vote when the leader fails.
            let is_leader = matches!(zab.role(), Role::Leading { .. });
            let is_lag_allowed = is_leader || self.store.has_short_queue();
            zab.set_disk_keeps_up(is_lag_allowed && self.store.has_ample_space());
            zab.step(now, input, &mut self.outputs);
            self.store.set_committed(zab.committed(), now.mono);
            if zab.role().serves() {
                self.store.delete_corrupt_files(&mut self.store_out);
            }
        }
    }

    pub fn command(&mut self, now: Now, command: Command) {
        match command {
            Command::Loaded(result) => self.loaded(now, result),
            Command::SnapshotChunk {
                reader: SnapshotReader::Disk,
                chunk,
                last,
            } => {
                self.schedule.chunk(chunk.len(), last);
                self.store.snapshot_chunk(chunk, &mut self.store_out);
                if last {
                    self.store.snapshot_end(&mut self.store_out);
                }
            }
            Command::SnapshotChunk {
                reader: SnapshotReader::Learner(link),
                chunk,
                last,
            } => self.step(now, ZabInput::SnapshotChunk { link, chunk, last }),
            Command::Propose(entry) => {
                if let Some(zab) = &mut self.zab {
                    zab.propose(now, entry, &mut self.outputs);
                }
            }
            Command::Disconnect(server) => {
                if let Some(link) = self.zab().and_then(|zab| zab.app_link(server)) {
                    self.outputs.push(Output::LinkClose { link }.into());
                    self.link_down(now, link);
                }
            }
            Command::Confirm => {
                if let Some(zab) = &mut self.zab {
                    zab.confirm(now, &mut self.outputs);
                }
            }
            Command::Send { to, message } => {
                if let Some(zab) = &mut self.zab {
                    zab.send(to, message, &mut self.outputs);
                }
            }
        }
    }

    /// Processes the effects of earlier inputs and commands until there is an update for the
    /// service. Returns `None` when no work is left.
    ///
    /// # Errors
    /// Fails if the store has failed or Zab has halted. The server must then stop.
    pub fn next(&mut self, now: Now, out: &mut Outbox) -> Result<Option<Update>, ReplicationError> {
        while self.fill_queue(now, out)?
            && let Some(output) = self.queue.pop_front()
        {
            match output {
                ZabOutput::Service(update) => {
                    if let Update::Committed(entry) = &update {
                        self.record_delivery(entry, out);
                    }
                    return Ok(Some(update));
                }
                // The snapshot must load successfully before it may replace anything on disk.
                ZabOutput::Log(LogCommand::Install { zxid }) => {
                    let incoming = self.incoming.as_mut().expect("a snapshot has begun");
                    let snapshot = take(&mut incoming.body).freeze();
                    return Ok(Some(Update::Load { zxid, snapshot }));
                }
                ZabOutput::Log(LogCommand::Append(entry)) => self.store.append(entry),
                ZabOutput::Log(command) => self.store.log(command, &mut self.store_out),
                ZabOutput::Store(command) => self.store_command(command),
                ZabOutput::Send { link, message } => self.send(link, &message, out),
                ZabOutput::Out(output) => out.push(output),
                ZabOutput::Halt { kind, reason } => {
                    return Err(ReplicationError::Halted { kind, reason });
                }
            }
        }
        Ok(self.advance_local_snapshot())
    }

    fn record_delivery(&mut self, entry: &Entry, out: &mut Outbox) {
        self.schedule.committed(entry);
        let zxid = entry.zxid;
        self.delivered_bytes += entry.payload.len();
        let mut payload = Payload::Shared(entry.payload.clone());
        if self.delivered_bytes > SHARED_BYTES_MAX {
            payload = Payload::Hashed(payload.hash());
        }
        out.push(Output::Event(Event::Delivered { zxid, payload }));
    }

    /// Returns true if `queue` has an output. If Zab has none left, passes it the store's events, which
    /// may produce more.
    fn fill_queue(&mut self, now: Now, out: &mut Outbox) -> Result<bool, StoreError> {
        loop {
            if !self.store_out.disk.is_empty() {
                out.extend(self.store_out.disk.drain(..).map(Output::Disk));
            }
            if !self.queue.is_empty() {
                return Ok(true);
            }
            self.proposals.clear();
            self.delivered_bytes = 0;
            if !self.outputs.is_empty() {
                // The lists exchange their buffers. A cleared ring converts without any copying.
                let outputs = take(&mut self.outputs).into();
                self.queue.clear();
                self.outputs = replace(&mut self.queue, outputs).into();
            } else if self.zab.is_some() && self.is_disk_low != self.store.is_low() {
                self.report_disk_space(now, out);
            } else if !self.store_out.events.is_empty() {
                self.handle_store_events(now, out)?;
            } else {
                return Ok(false);
            }
        }
    }

    #[cold]
    fn report_disk_space(&mut self, now: Now, out: &mut Outbox) {
        self.is_disk_low = self.store.is_low();
        let notice = Notice::DiskLow(self.is_disk_low);
        out.push(Output::Event(Event::Notice(notice)));
        self.step(now, ZabInput::DiskLow(self.is_disk_low));
    }

    // Runs once per batch. Inlined, it would slow down every call of `next`.
    #[inline(never)]
    fn handle_store_events(&mut self, now: Now, out: &mut Outbox) -> Result<(), StoreError> {
        let mut events = take(&mut self.store_out.events);
        for event in events.drain(..) {
            self.store_event(now, event, out)?;
        }
        if self.store_out.events.is_empty() {
            self.store_out.events = events;
        }
        Ok(())
    }

    /// Starts a local snapshot when one is due, or asks the service for its next chunk. At most one
    /// chunk is requested per step, and none while more than one chunk waits for the disk. Client
    /// requests therefore never wait for a whole snapshot, and memory stays bounded. Each disk
    /// completion triggers another step.
    fn advance_local_snapshot(&mut self) -> Option<Update> {
        let reader = SnapshotReader::Disk;
        let already_requested = take(&mut self.chunk_requested);
        let chunk_bytes = self.config.snapshot_chunk_bytes;
        if let Some(bytes_max) = self.schedule.chunk_bytes_max(chunk_bytes) {
            let has_capacity = self.store.snapshot_backlog_bytes() <= bytes_max;
            self.chunk_requested = has_capacity && !already_requested;
            let next = Update::SnapshotNext { reader, bytes_max };
            return self.chunk_requested.then_some(next);
        }
        let zxid = self.zab()?.delivered();
        let is_due = self.schedule.is_due()
            || self.schedule.has_changes() && self.store.wants_snapshot(zxid);
        // Once the log is blocked by a full disk, try to write a snapshot even if it is not
        // expected to fit, because its size is only an estimate. That is pointless if the snapshot
        // would have to wait for the log.
        let may_unblock = self.schedule.log_full && zxid <= self.store.durable();
        let may_fit = || may_unblock || self.store.has_snapshot_space();
        if !is_due || self.store.snapshot_busy() || !may_fit() {
            return None;
        }
        self.schedule.begin();
        self.store.snapshot_begin(zxid, &mut self.store_out);
        Some(Update::SnapshotBegin { reader, zxid })
    }

    fn send(&mut self, link: LinkId, message: &Message, out: &mut Outbox) {
        if matches!(message, Message::Diff { .. } | Message::Trunc { .. }) {
            self.diffs_sent += 1;
        }
        let shared = self.proposals.encode(message);
        let message = shared.unwrap_or_else(|| self.codec.encode(message));
        out.push(Output::LinkSend { link, message });
    }

    fn store_command(&mut self, command: StoreCommand) {
        match &command {
            StoreCommand::InstallBegin { zxid } => {
                self.incoming = Some(IncomingSnapshot {
                    zxid: *zxid,
                    body: BytesMut::new(),
                    len: 0,
                    loaded: None,
                });
            }
            StoreCommand::InstallChunk(chunk) => {
                if let Some(incoming) = &mut self.incoming {
                    incoming.body.extend_from_slice(chunk);
                    incoming.len += chunk.len();
                }
            }
            StoreCommand::InstallAbort => self.incoming = None,
            StoreCommand::SaveEpochs(_) | StoreCommand::RetryReads | StoreCommand::Repair => {}
        }
        self.store.command(command, &mut self.store_out);
    }

    /// Handles the result of loading a snapshot, either the local one or the leader's.
    fn loaded(&mut self, now: Now, result: Result<Loaded, LoadFailure>) {
        match (self.recovered.take(), result) {
            (Some(found), Ok(loaded)) => {
                if !found.unrepaired {
                    self.outputs.push(Update::Restore.into());
                }
                self.recover(now, found, loaded.lineage);
            }
            (Some(found), Err(reason)) => {
                let zxid = found.snapshot.map_or(Zxid::ZERO, |(zxid, _)| zxid);
                self.halt(HaltKind::Snapshot, format!("snapshot {zxid}: {reason}"));
            }
            (None, Ok(loaded)) => {
                if let Some(incoming) = &mut self.incoming {
                    incoming.loaded = Some(loaded);
                    let zxid = incoming.zxid;
                    self.store
                        .log(LogCommand::Install { zxid }, &mut self.store_out);
                }
            }
            (None, Err(_)) => {
                self.store_command(StoreCommand::InstallAbort);
                let reason = InstallError::NotLoaded;
                self.step(now, ZabInput::Log(LogEvent::InstallFailed { reason }));
            }
        }
    }

    fn halt(&mut self, kind: HaltKind, reason: String) {
        self.outputs.push(ZabOutput::Halt { kind, reason });
    }

    /// Starts Zab from the recovered state. The service does not start while that state is
    /// unrepaired.
    fn recover(&mut self, now: Now, found: Recovered, lineage: Lineage) {
        let condition = found.condition;
        let is_unrepaired = found.unrepaired;
        let emptied = Recovered {
            epochs: EpochRecord::default(),
            snapshot: found.snapshot.clone(),
            tail: Vec::new(),
            committed: Zxid::ZERO,
            condition: DiskCondition::Empty,
            unrepaired: false,
        };
        let boot = match Boot::new(self.config.me, self.new_incarnation, found, lineage) {
            Ok(boot) => boot,
            Err(error) => return self.halt(error.halt_kind(), error.to_string()),
        };
        if !is_unrepaired && boot.is_unused(&self.config) {
            self.emptied = Some(emptied);
            self.outputs
                .extend(Event::warning(Probe::FirstConfigurationDiscarded).map(Into::into));
            return self.store_command(StoreCommand::SaveEpochs(Box::default()));
        }
        let recovered = Event::Recovered {
            snapshot: boot.snapshot,
            last: boot.last(),
            accepted: boot.epochs.accepted,
            current: boot.epochs.current,
            incarnation: boot.replica.incarnation,
            ensemble: boot.ensemble(),
            condition,
        };
        if !is_unrepaired {
            self.outputs.push(recovered.into());
        }
        if let Err(error) = boot.check(&self.config) {
            return self.halt(error.halt_kind(), error.to_string());
        }
        let config = self.config.clone();
        let out = &mut self.outputs;
        match &mut self.zab {
            Some(zab) => zab.reboot(config, boot, now, out),
            None => self.zab = Some(Zab::new(config, boot, now, out)),
        }
        if !is_unrepaired {
            out.push(Update::Stop.into());
        }
    }

    /// Performs the next step of emptying the directory: first the epoch record, then the log.
    fn empty_directory(&mut self, now: Now, event: &LogEvent) {
        if let (LogEvent::EpochsDurable(_), Some(emptied)) = (event, &self.emptied) {
            let after = emptied
                .snapshot
                .as_ref()
                .map_or(Zxid::ZERO, |(zxid, _)| *zxid);
            self.store
                .log(LogCommand::Truncate { after }, &mut self.store_out);
        } else if let LogEvent::Truncated { .. } = event
            && let Some(emptied) = self.emptied.take()
        {
            self.recover(now, emptied, Lineage::default());
        }
    }

    fn store_event(
        &mut self,
        now: Now,
        event: StoreEvent,
        out: &mut Outbox,
    ) -> Result<(), StoreError> {
        match event {
            StoreEvent::Recovered(found) => match found.snapshot.clone() {
                Some((zxid, snapshot)) => {
                    self.schedule.loaded(snapshot.len());
                    self.recovered = Some(found);
                    self.outputs.push(Update::Load { zxid, snapshot }.into());
                }
                None => self.recover(now, found, Lineage::default()),
            },
            StoreEvent::Log(event) => {
                self.log_event(&event, out);
                if self.emptied.is_some() {
                    self.empty_directory(now, &event);
                } else {
                    self.step(now, ZabInput::Log(event));
                }
            }
            StoreEvent::Corruption(site) => {
                out.push(Output::Event(Event::Notice(Notice::Corruption(site))));
            }
            StoreEvent::SnapshotDurable { zxid } => {
                out.push(Output::Event(Event::SnapshotTaken { zxid }));
            }
            StoreEvent::SnapshotFailed { .. } => {
                if self.schedule.failed() {
                    let reader = SnapshotReader::Disk;
                    self.outputs.push(Update::SnapshotCancel { reader }.into());
                }
                out.extend(Event::warning(Probe::SnapshotFailed).map(Output::Event));
            }
            StoreEvent::Failed { reason } => return Err(reason),
            StoreEvent::Probe(probe) => out.extend(Event::warning(probe).map(Output::Event)),
        }
        Ok(())
    }

    fn log_event(&mut self, event: &LogEvent, out: &mut Outbox) {
        match event {
            LogEvent::Installed { zxid } => {
                let incoming = self.incoming.take().expect("a snapshot was installed");
                assert_eq!(*zxid, incoming.zxid, "another snapshot was installed");
                self.schedule.loaded(incoming.len);
                self.outputs.push(Update::Restore.into());
                let loaded = incoming
                    .loaded
                    .expect("a snapshot is loaded before it is installed");
                let zxid = *zxid;
                let digest = loaded.digest;
                if let Some(zab) = &mut self.zab {
                    zab.loaded(loaded.lineage);
                }
                self.outputs
                    .push(Event::SnapshotInstalled { zxid, digest }.into());
            }
            LogEvent::InstallFailed { .. } => self.incoming = None,
            LogEvent::Full(full) => {
                self.schedule.log_full = *full;
                let probe = if *full {
                    Probe::LogBlocked
                } else {
                    Probe::LogResumed
                };
                out.push(Output::Event(Event::Probe(probe)));
                out.push(Output::Event(Event::Notice(Notice::DiskFull(*full))));
            }
            LogEvent::Durable { .. } | LogEvent::Truncated { .. } | LogEvent::EpochsDurable(_) => {}
        }
    }
}
