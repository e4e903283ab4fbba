//! A store and its disk operations in flight. Checks the promises that concern one process.

use super::directories::Faults;
use super::files::{self, Kind};
use super::machine::Machine;
use super::recorder::Recorder;
use super::server::Server;
use gamekeeper_core::base::disk::{
    DiskDone, DiskError, DiskOp, DiskRequest, DiskValue, SnapshotSize,
};
use gamekeeper_core::base::event::DiskCondition;
use gamekeeper_core::base::ids::{Incarnation, Zxid};
use gamekeeper_core::base::time::Mono;
use gamekeeper_core::replication::log::testing::disk::{Fault, is_write};
use gamekeeper_core::replication::log::testing::promises::{MayLose, Verdict, require};
use gamekeeper_core::replication::log::{
    LogEvent, Recovered, Store, StoreCommand, StoreEvent, StoreOut,
};
use std::collections::{BTreeSet, VecDeque};

pub const LANES: usize = 3;
const RESERVE_BYTES: u64 = 4000;
/// A store that needs more steps than this without a fault is stuck.
const STEPS_MAX: usize = 5000;
/// The store retries reads, so this many errors must be harmless.
const HARMLESS_READ_ERRORS: u32 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    Recovering,
    /// Recovery has reported a loss, and has no permission to repair it.
    Unrepaired,
    Repairing,
    Running,
    Stopped,
}

struct Completion {
    done: DiskDone,
    must_stop: bool,
}

/// Operations execute and complete in order within a lane, and in any order across lanes.
#[derive(Default)]
struct Lane {
    requests: VecDeque<DiskRequest>,
    completions: VecDeque<Completion>,
}

pub struct Process<'a> {
    pub machine: &'a mut Machine,
    pub recorder: &'a mut Recorder,
    pub store: Store,
    pub server: Option<Server>,
    pub phase: Phase,
    pub now: Mono,

    pub is_full: bool,
    pub event_count: usize,
    /// True if a damaged snapshot may remain, and later count as a retained one.
    pub has_failed_removal: bool,
    pub has_failed_read: bool,
    lanes: [Lane; LANES],
    may_stop: bool,
    has_written: bool,
    has_synced_directory: bool,
    /// Whether a file has got or lost its final name since the last directory sync.
    has_added_name: bool,
    has_removed_name: bool,
    read_errors: u32,
    /// The offset of the records that have been written since the last sync of a segment.
    batch_offset: Option<u64>,
    records_before_repair: BTreeSet<Zxid>,
    discarded: files::Discarded,
    /// The highest generation of the snapshots that this process has started to write.
    generation_max: u64,
}

impl<'a> Process<'a> {
    /// Returns `None` if the machine runs a server, and that cannot start.
    pub fn start(
        machine: &'a mut Machine,
        recorder: &'a mut Recorder,
    ) -> Verdict<Option<Process<'a>>> {
        let mut server = None;
        if machine.directories.is_some() {
            server = Server::start(machine, Faults::default(), recorder)?;
            if server.is_none() {
                return Ok(None);
            }
        }
        recorder.note(|| format!("start with {:?}", machine.disk.listing()));
        machine.starts += 1;
        machine.config.new_incarnation = Incarnation::new(machine.starts);
        machine.disk.failed.clear();
        let mut out = StoreOut::default();
        let mut process = Process {
            store: Store::open(machine.config, &mut out),
            server,
            machine,
            recorder,
            phase: Phase::Recovering,
            now: Mono(0),

            is_full: false,
            event_count: 0,
            has_failed_removal: false,
            has_failed_read: false,
            lanes: Default::default(),
            may_stop: false,
            has_written: false,
            has_synced_directory: false,
            has_added_name: false,
            has_removed_name: false,
            read_errors: 0,
            batch_offset: None,
            records_before_repair: BTreeSet::new(),
            discarded: files::Discarded::default(),
            generation_max: 0,
        };
        process.handle(out)?;
        Ok(Some(process))
    }

    pub fn check_no_file_is_missing(&self) -> Verdict {
        if !self.machine.promises.has_lost_file {
            let result = self.machine.check_complete();
            require!(result.is_ok(), "no crash removes a needed file", result);
        }
        Ok(())
    }

    /// Gives the store an input, and checks its output.
    pub fn call(&mut self, input: impl FnOnce(&mut Store, &mut StoreOut)) -> Verdict {
        let mut out = StoreOut::default();
        input(&mut self.store, &mut out);
        self.handle(out)
    }

    pub fn command(&mut self, command: StoreCommand) -> Verdict {
        self.call(|store, out| store.command(command, out))
    }

    /// Advances the time to the store's deadline, if it has one.
    pub fn tick(&mut self) -> Verdict {
        let Some(deadline) = self.store.deadline() else {
            return Ok(());
        };
        let now = self.now.max(deadline);
        self.now = now;
        self.call(|store, out| store.timer(now, out))
    }

    pub fn keep_reserve(&mut self) -> Verdict {
        let bytes = self.machine.snapshot_bytes as u64;
        let size = SnapshotSize {
            least: bytes,
            expected: bytes,
            most: bytes,
        };
        self.call(|store, out| store.keep_reserve(RESERVE_BYTES, size, out))
    }

    /// Resumes an unrepaired store. If it was waiting, it must read again, so earlier read errors
    /// excuse nothing.
    pub fn resume(&mut self, command: StoreCommand) -> Verdict {
        self.recorder.note(|| format!("  {command:?}"));
        if self.awaits_command() {
            self.read_errors = 0;
        }
        if command == StoreCommand::Repair && self.phase == Phase::Unrepaired {
            self.phase = Phase::Repairing;
            self.records_before_repair = files::find_records(&self.machine.disk);
        }
        self.command(command)
    }

    pub fn awaits_command(&self) -> bool {
        self.phase == Phase::Unrepaired && self.is_disk_idle() && !self.is_full
    }

    pub fn is_busy(&self, lane: usize) -> bool {
        !self.lanes[lane].requests.is_empty() || !self.lanes[lane].completions.is_empty()
    }

    pub fn is_disk_idle(&self) -> bool {
        !(0..LANES).any(|lane| self.is_busy(lane))
    }

    pub fn next_op(&self, lane: usize) -> Option<&DiskOp> {
        self.lanes[lane].requests.front().map(|request| &request.op)
    }

    /// True if the lane is about to sync changes of names whose order may matter.
    pub fn is_fragile(&self, lane: usize) -> bool {
        self.has_added_name && self.has_removed_name && self.next_op(lane) == Some(&DiskOp::SyncDir)
    }

    /// Runs without faults until the disk is idle and `is_done`, or until the store has stopped.
    pub fn run_until(&mut self, is_done: impl Fn(&Process) -> bool) -> Verdict {
        let mut steps = 0;
        while self.phase != Phase::Stopped {
            match (0..LANES).find(|lane| self.is_busy(*lane)) {
                Some(lane) => {
                    self.execute(lane, None);
                    self.complete(lane)?;
                }
                None if is_done(self) => break,
                None if self.phase == Phase::Unrepaired => self.resume(StoreCommand::Repair)?,
                None => self.tick()?,
            }
            steps += 1;
            require!(
                steps < STEPS_MAX,
                "the store finishes its work once the faults end",
                self.phase
            );
        }
        Ok(())
    }

    /// Executes the lane's next operation, if it has one.
    pub fn execute(&mut self, lane: usize, fault: Option<Fault>) {
        let Some(DiskRequest { token, op, .. }) = self.lanes[lane].requests.pop_front() else {
            return;
        };
        let disk = &mut self.machine.disk;
        if let Some(fault) = fault {
            disk.faults.insert(disk.executed, fault);
            self.read_errors += u32::from(matches!(op, DiskOp::Read { .. }));
            self.has_failed_read |= self.read_errors > 0;
        }
        let result = self.execute_on_disk(&op);
        if is_write(&op) && !self.has_written {
            self.has_written = true;
            if self.read_errors > HARMLESS_READ_ERRORS {
                self.machine.record_damage(MayLose::Epochs);
            }
        }
        let mut must_stop = false;
        match result {
            Ok(_) => self.record_success(&op),
            Err(error) => {
                self.record_failure(&op, error);
                must_stop = is_fatal(&op, error);
            }
        }
        let done = DiskDone { token, result };
        self.lanes[lane]
            .completions
            .push_back(Completion { done, must_stop });
    }

    fn execute_on_disk(&mut self, op: &DiskOp) -> Result<DiskValue, DiskError> {
        let Some(server) = &mut self.server else {
            return self.machine.disk.execute(op);
        };
        server
            .prepare(self.machine, op, self.recorder)
            .map_err(|_| DiskError::Io)?;
        let result = self.machine.disk.execute(op);
        server
            .observe(self.machine, op, result.is_ok(), self.recorder)
            .map_err(|_| DiskError::Io)?;
        result
    }

    fn record_success(&mut self, op: &DiskOp) {
        if is_write(op) {
            self.recorder.note(|| format!("    {}", describe(op)));
        }
        let machine = &mut *self.machine;
        match op {
            DiskOp::Write { offset, data, .. } if data.starts_with(files::RECORD_MAGIC) => {
                self.batch_offset = Some(*offset)
            }
            DiskOp::Sync { file } if Kind::of(file) == Kind::Segment => {
                if let Some(offset) = self.batch_offset.take() {
                    machine.proven.insert(file.clone(), offset);
                }
            }
            DiskOp::Delete { file } => {
                machine.damaged.remove(file);
                self.has_removed_name |= Kind::of(file) != Kind::Temporary;
            }
            DiskOp::SyncDir => {
                self.has_synced_directory = true;
                self.has_added_name = false;
                self.has_removed_name = false;
            }
            DiskOp::Rename { from, to } => {
                self.has_added_name |= Kind::of(from) == Kind::Temporary;
                self.has_removed_name |= Kind::of(from) != Kind::Temporary;
                machine.damaged.remove(from);
                machine.damaged.remove(to);
                if Kind::of(to) == Kind::Segment {
                    machine.is_settled = false;
                    machine
                        .proven
                        .insert(to.clone(), machine.disk.bytes(to).len() as u64);
                }
            }
            _ => {}
        }
    }

    fn record_failure(&mut self, op: &DiskOp, error: DiskError) {
        self.recorder
            .note(|| format!("    {} FAILS: {error}", describe(op)));
        self.batch_offset = None;
        self.has_failed_removal |= matches!(op, DiskOp::Delete { .. } | DiskOp::Rename { .. });
        self.may_stop |= match files::written_file(op) {
            Some(file) => error == DiskError::Io && !files::is_unfinished_snapshot(file),
            None => matches!(op, DiskOp::SyncDir | DiskOp::List),
        };
    }

    /// Delivers the completions of the lane's executed operations.
    pub fn complete(&mut self, lane: usize) -> Verdict {
        while let Some(Completion { done, must_stop }) = self.lanes[lane].completions.pop_front() {
            let now = self.now;
            self.call(|store, out| store.step(now, done, out))?;
            require!(
                !must_stop || self.phase == Phase::Stopped,
                "a failed sync stops the store"
            );
        }
        Ok(())
    }

    fn handle(&mut self, out: StoreOut) -> Verdict {
        if self.phase == Phase::Stopped {
            let is_silent =
                out.disk.is_empty() && out.events.is_empty() && self.store.deadline().is_none();
            require!(is_silent, "a failed store ignores all input", out);
        }
        for request in out.disk {
            require!(
                self.has_synced_directory || !relies_on_names(&request.op),
                "a start syncs the directory before it relies on a name",
                request.op
            );
            self.discarded.observe(&request.op)?;
            if let Some(generation) = files::started_generation(&request.op) {
                require!(
                    !self.machine.promises.is_installing() || generation < self.generation_max,
                    "a local snapshot does not get the generation of a pending installation",
                    request.op
                );
                self.generation_max = self.generation_max.max(generation);
            }
            self.lanes[request.lane as usize]
                .requests
                .push_back(request);
        }
        for event in &out.events {
            self.observe(event)?;
        }
        Ok(())
    }

    fn observe(&mut self, event: &StoreEvent) -> Verdict {
        self.recorder.note(|| format!("  -> {}", summarize(event)));
        self.event_count += 1;
        match event {
            StoreEvent::Recovered(found) if found.unrepaired => {
                require!(!self.has_written, "an unrepaired store has written nothing");
                require!(
                    self.phase != Phase::Repairing,
                    "the permission to repair lasts"
                );
                self.phase = Phase::Unrepaired;
                if self.read_errors > HARMLESS_READ_ERRORS {
                    // The errors excuse only this report, because the files are unchanged.
                    let mut promises = self.machine.promises.clone();
                    promises.excuse(MayLose::Epochs);
                    return promises.observe(event);
                }
            }
            StoreEvent::Recovered(found) => self.observe_recovery(found)?,
            StoreEvent::Failed { reason } => {
                require!(
                    self.may_stop,
                    "only an I/O error or a failed directory sync stops the store",
                    reason
                );
                self.phase = Phase::Stopped;
            }
            StoreEvent::Log(LogEvent::Full(is_full)) => {
                require!(self.is_full != *is_full, "a full disk is reported once");
                self.is_full = *is_full;
            }
            StoreEvent::Log(LogEvent::Installed { zxid }) => {
                self.machine.redundant_after = Some(*zxid);
                self.machine.has_local_snapshot = false;
            }
            StoreEvent::SnapshotDurable { .. } => self.machine.has_local_snapshot = true,
            _ => {}
        }
        self.machine.promises.observe(event)
    }

    fn observe_recovery(&mut self, found: &Recovered) -> Verdict {
        if !matches!(
            found.condition,
            DiskCondition::Intact | DiskCondition::Empty
        ) {
            require!(
                self.phase == Phase::Repairing,
                "a repair waits for permission"
            );
            let deleted = &self.records_before_repair - &files::find_records(&self.machine.disk);
            require!(deleted.is_empty(), "a repair deletes no record", deleted);
            self.machine.has_local_snapshot = false;
        }
        let snapshot = found
            .snapshot
            .as_ref()
            .map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        self.machine.redundant_after.get_or_insert(snapshot);
        let last = found.tail.last().map_or(snapshot, |entry| entry.zxid);
        self.machine.committed = self.machine.committed.min(last);
        self.phase = Phase::Running;
        Ok(())
    }
}

/// True if the operation adds or removes a segment or a snapshot, which presumes that the others stay.
fn relies_on_names(op: &DiskOp) -> bool {
    let (DiskOp::Delete { file } | DiskOp::Rename { to: file, .. }) = op else {
        return false;
    };
    matches!(
        Kind::of(file),
        Kind::Segment | Kind::Snapshot | Kind::SetAside
    )
}

/// True if the store must stop at this error (row D5). It may abandon a file instead if the disk is
/// full, or if the file is an unfinished snapshot.
fn is_fatal(op: &DiskOp, error: DiskError) -> bool {
    match op {
        DiskOp::Sync { file } => error == DiskError::Io && !files::is_unfinished_snapshot(file),
        op => *op == DiskOp::SyncDir,
    }
}

fn describe(op: &DiskOp) -> String {
    match op {
        DiskOp::Create { file } => format!("create {file}"),
        DiskOp::Write { file, offset, data } => {
            format!("write {file}, {} bytes at {offset}", data.len())
        }
        DiskOp::Sync { file } => format!("sync {file}"),
        DiskOp::Truncate { file, len } => format!("truncate {file} to {len} bytes"),
        DiskOp::Rename { from, to } => format!("rename {from} to {to}"),
        DiskOp::Delete { file } => format!("delete {file}"),
        DiskOp::SyncDir => "sync the directory".into(),
        DiskOp::Read { file, offset, len } => format!("read {file}, {len} bytes at {offset}"),
        DiskOp::List => "list the directory".into(),
        DiskOp::Space => "measure the free space".into(),
    }
}

fn summarize(event: &StoreEvent) -> String {
    match event {
        StoreEvent::Recovered(found) => format!(
            "Recovered condition={:?} unrepaired={} snapshot={:?} last_entry={:?}",
            found.condition,
            found.unrepaired,
            found.snapshot.as_ref().map(|(zxid, _)| zxid),
            found.tail.last().map(|entry| entry.zxid),
        ),
        StoreEvent::Log(LogEvent::EpochsDurable(record)) => {
            format!("EpochsDurable accepted={}", record.accepted.0)
        }
        StoreEvent::Log(event) => format!("{event:?}"),
        event => format!("{event:?}"),
    }
}
