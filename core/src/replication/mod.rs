//! Agrees with the other servers on a log, and keeps it on disk. It knows nothing of znodes, sessions
//! and clients.
//!
//! [`Replication`] connects [`Zab`], which decides, with the [`Store`], which writes. It takes the
//! messages of other servers, completions of the disk and the [`Command`]s of the service, and emits
//! [`Update`]s.

pub mod log;
mod snapshot_schedule;
pub mod zab;

use crate::base::event::{DiskCondition, Notice, Role};
use crate::base::{
    DiskDone, Event, Incarnation, LinkId, LinkKind, Mono, Now, Outbox, Output, ServerId, Zxid,
    earlier,
};
use crate::committed_log::{Command, Lineage, Loaded, SnapshotReader, Update};
use crate::members::Members;
use crate::replication::log::{
    EpochRecord, LogCommand, LogEvent, Recovered, Store, StoreCommand, StoreConfig, StoreEvent,
    StoreOut,
};
use crate::replication::zab::message::Message;
use crate::replication::zab::{Boot, StatusCache, Zab, ZabConfig, ZabInput, ZabOutput};
use bytes::{Bytes, BytesMut};
use snapshot_schedule::SnapshotSchedule;
use std::mem::{swap, take};
use std::net::IpAddr;

/// A snapshot that the leader is sending.
#[derive(Debug)]
struct IncomingSnapshot {
    zxid: Zxid,
    body: BytesMut,
    /// That of the body, which is gone once it is loaded.
    len: usize,
    /// Once it is loaded.
    loaded: Option<Loaded>,
}

#[derive(Debug)]
pub struct Replication {
    config: ZabConfig,
    store: Store,
    /// `None` until recovery is done.
    zab: Option<Zab>,
    /// What recovery has found, while the service loads the snapshot in it.
    recovered: Option<Recovered>,
    /// What the directory will hold once an unused first configuration is removed from it.
    emptied: Option<Recovered>,
    new_incarnation: Incarnation,
    codec: StatusCache,
    incoming: Option<IncomingSnapshot>,
    schedule: SnapshotSchedule,
    /// The service was asked for the chunk of this step.
    chunk_asked: bool,
    /// Learners that this leader has brought up to date from its log.
    pub diffs_sent: u64,
    store_out: StoreOut,
    outputs: Vec<ZabOutput>,
    /// Outputs that are carried out before those in `outputs`, last first.
    queue: Vec<ZabOutput>,
}

impl Replication {
    /// Starts recovery. A snapshot is due after `snapshot_txns` transactions, or `snapshot_log_bytes` of log,
    /// if [`SnapshotSchedule`] does not find one necessary before.
    pub fn new(
        config: ZabConfig,
        store: StoreConfig,
        snapshot_txns: u64,
        snapshot_log_bytes: u64,
    ) -> Replication {
        let mut store_out = StoreOut::default();
        let store = StoreConfig {
            is_sole_voter: !config.file.lists_other_voters(),
            ..store
        };
        Replication {
            store: Store::open(store, &mut store_out),
            config,
            zab: None,
            recovered: None,
            emptied: None,
            new_incarnation: store.new_incarnation,
            codec: StatusCache::default(),
            incoming: None,
            schedule: SnapshotSchedule::new(snapshot_txns, snapshot_log_bytes, store.segment_bytes),
            chunk_asked: false,
            diffs_sent: 0,
            store_out,
            outputs: Vec::new(),
            queue: Vec::new(),
        }
    }

    /// `None` until recovery is done.
    pub fn zab(&self) -> Option<&Zab> {
        self.zab.as_ref()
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
        self.store.step(now.mono, done, &mut self.store_out);
    }

    pub fn link_up(
        &mut self,
        now: Now,
        link: LinkId,
        peer: ServerId,
        kind: LinkKind,
        source: Option<IpAddr>,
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
                source,
            },
        );
    }

    pub fn link_message(&mut self, now: Now, link: LinkId, message: &Bytes, out: &mut Outbox) {
        match self.codec.decode(message) {
            Ok(message) => self.step(now, ZabInput::Message { link, message }),
            Err(_) => {
                // The checksum was right, so the sender runs another version.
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

    /// The operator stops this server: see [`Zab::leave`].
    pub fn leave(&mut self) {
        if let Some(zab) = &mut self.zab {
            zab.leave(&mut self.outputs);
        }
    }

    fn step(&mut self, now: Now, input: ZabInput) {
        if let Some(zab) = &mut self.zab {
            zab.step(now, input, &mut self.outputs);
            self.store.set_committed(zab.committed(), now.mono);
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

    /// Does what the last inputs and commands have caused, up to the next thing that the service has to
    /// know. `None`: nothing is left.
    ///
    /// # Errors
    /// Why this server has to stop.
    pub fn next(&mut self, now: Now, out: &mut Outbox) -> Result<Option<Update>, String> {
        while let Some(output) = self.next_output(now, out)? {
            match output {
                ZabOutput::Service(update) => {
                    if let Update::Committed(entry) = &update {
                        self.schedule.committed(entry);
                    }
                    return Ok(Some(update));
                }
                // It must load before it may replace anything on disk.
                ZabOutput::Log(LogCommand::Install { zxid }) => {
                    let incoming = self.incoming.as_mut().expect("a snapshot has begun");
                    let snapshot = take(&mut incoming.body).freeze();
                    return Ok(Some(Update::Load { zxid, snapshot }));
                }
                ZabOutput::Log(command) => self.store.log(command, &mut self.store_out),
                ZabOutput::Store(command) => self.write(command),
                ZabOutput::Send { link, message } => self.send(link, &message, out),
                ZabOutput::Out(output) => out.push(output),
                ZabOutput::Halt { reason } => return Err(reason),
            }
        }
        Ok(self.own_snapshot())
    }

    /// The next output of Zab. It learns first what the disk has reported.
    fn next_output(&mut self, now: Now, out: &mut Outbox) -> Result<Option<ZabOutput>, String> {
        loop {
            out.extend(self.store_out.disk.drain(..).map(Output::Disk));
            if self.queue.is_empty() {
                swap(&mut self.queue, &mut self.outputs);
                self.queue.reverse();
            }
            if let Some(output) = self.queue.pop() {
                return Ok(Some(output));
            }
            if self.store_out.events.is_empty() {
                return Ok(None);
            }
            let mut events = take(&mut self.store_out.events);
            for event in events.drain(..) {
                self.stored(now, event, out)?;
            }
            if self.store_out.events.is_empty() {
                self.store_out.events = events;
            }
        }
    }

    /// Begins a snapshot when it is due, and then asks for at most one chunk per step, and for none while
    /// the disk has more than one to write. Requests never wait for a snapshot, and memory stays bounded.
    /// The disk's completions cause the next steps.
    fn own_snapshot(&mut self) -> Option<Update> {
        let reader = SnapshotReader::Disk;
        let had_its_chunk = take(&mut self.chunk_asked);
        let usual = self.config.snapshot_chunk_bytes;
        if let Some(bytes_max) = self.schedule.chunk_bytes_max(usual) {
            let has_room = self.store.snapshot_backlog_bytes() <= bytes_max;
            self.chunk_asked = has_room && !had_its_chunk;
            let next = Update::SnapshotNext { reader, bytes_max };
            return self.chunk_asked.then_some(next);
        }
        let zxid = self.zab()?.delivered();
        if !self.schedule.is_due() || self.store.snapshot_busy() {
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
        let message = self.codec.encode(message);
        out.push(Output::LinkSend { link, message });
    }

    fn write(&mut self, command: StoreCommand) {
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
            StoreCommand::SaveEpochs(_) => {}
        }
        self.store.command(command, &mut self.store_out);
    }

    /// The service has tried to load the snapshot on disk, or that of the leader.
    fn loaded(&mut self, now: Now, result: Result<Loaded, String>) {
        match (self.recovered.take(), result) {
            (Some(found), Ok(loaded)) => {
                self.outputs.push(Update::Restore.into());
                self.recover(now, found, loaded.lineage);
            }
            (Some(found), Err(reason)) => {
                let zxid = found.snapshot.map_or(Zxid::ZERO, |(zxid, _)| zxid);
                self.halt(format!("snapshot {zxid}: {reason}"));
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
                self.write(StoreCommand::InstallAbort);
                let reason = "the leader's snapshot does not load";
                self.step(now, ZabInput::Log(LogEvent::InstallFailed { reason }));
            }
        }
    }

    fn halt(&mut self, reason: String) {
        self.outputs.push(ZabOutput::Halt { reason });
    }

    /// Begins to take part in the ensemble with the data on disk.
    fn recover(&mut self, now: Now, found: Recovered, lineage: Lineage) {
        let (condition, is_unrepaired) = (found.condition, found.unrepaired);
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
            Err(error) => return self.halt(error.to_string()),
        };
        if !is_unrepaired && boot.is_unused(&self.config) {
            self.emptied = Some(emptied);
            self.outputs
                .push(Event::Probe("unused first configuration discarded").into());
            return self.write(StoreCommand::SaveEpochs(EpochRecord::default()));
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
        self.outputs.push(recovered.into());
        if is_unrepaired {
            let reason = "its files are damaged, and no other voter has the data. They were left as \
                          they are. Export from an observer if there is one; else `gamekeeper export \
                          --accept-loss` saves what can be read";
            return self.halt(reason.to_string());
        }
        if let Err(error) = boot.check(&self.config) {
            return self.halt(error.to_string());
        }
        let zab = Zab::new(self.config.clone(), boot, now, &mut self.outputs);
        self.zab = Some(zab);
        self.outputs.push(Update::Stop.into());
    }

    /// Continues to empty the directory: first the epoch record, then the log.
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

    fn stored(&mut self, now: Now, event: StoreEvent, out: &mut Outbox) -> Result<(), String> {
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
                self.logged(&event, out);
                if self.emptied.is_some() {
                    self.empty_directory(now, &event);
                } else {
                    self.step(now, ZabInput::Log(event));
                }
            }
            StoreEvent::SnapshotDurable { zxid } => {
                out.push(Output::Event(Event::SnapshotTaken { zxid }));
            }
            StoreEvent::SnapshotFailed { .. } => {
                if self.schedule.failed() {
                    let reader = SnapshotReader::Disk;
                    self.outputs.push(Update::SnapshotCancel { reader }.into());
                }
                out.push(Output::Event(Event::Probe("own snapshot abandoned")));
            }
            StoreEvent::Failed { reason } => return Err(reason),
            StoreEvent::Probe(probe) => out.push(Output::Event(Event::Probe(probe))),
        }
        Ok(())
    }

    fn logged(&mut self, event: &LogEvent, out: &mut Outbox) {
        match event {
            LogEvent::Installed { zxid } => {
                let incoming = self.incoming.take().expect("a snapshot was installed");
                assert_eq!(*zxid, incoming.zxid, "another snapshot was installed");
                self.schedule.loaded(incoming.len);
                self.outputs.push(Update::Restore.into());
                let loaded = incoming.loaded.expect("it was loaded first");
                let (zxid, digest) = (*zxid, loaded.digest);
                if let Some(zab) = &mut self.zab {
                    zab.loaded(loaded.lineage);
                }
                self.outputs
                    .push(Event::SnapshotInstalled { zxid, digest }.into());
            }
            LogEvent::InstallFailed { .. } => self.incoming = None,
            LogEvent::Full(full) => {
                self.schedule.log_full = *full;
                let probe = match full {
                    true => "log waits for space",
                    false => "log has space again",
                };
                out.push(Output::Event(Event::Probe(probe)));
                out.push(Output::Event(Event::Notice(Notice::DiskFull(*full))));
            }
            LogEvent::Durable { .. } | LogEvent::Truncated { .. } | LogEvent::EpochsDurable(_) => {}
        }
    }
}
