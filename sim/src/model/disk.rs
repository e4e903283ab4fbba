//! What has happened to a server's disk, and what its process is waiting for.

use super::file_writes::FileWrites;
use super::observation::{Fact, Observation};
use gamekeeper_core::base::event::Notice;
use gamekeeper_core::base::{
    DiskDone, DiskError, DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue, Event,
};
use gamekeeper_core::server::{Input, Output};
use std::collections::{BTreeSet, VecDeque};

/// More free space than any run needs.
const FREE_BYTES_AMPLE: u64 = 1 << 32;

/// The history of a server's disk, across its processes.
#[derive(Default)]
pub struct DiskHistory {
    /// A fault has corrupted the disk. That lasts until the server has served with a repaired one.
    pub is_corrupt: bool,
    /// A fault has removed the log at some time.
    pub has_lost_log: bool,
    /// The disk has reported little free space at some time.
    pub was_limited: bool,
    /// The current disk has been corrupted, or has failed a read, at some time.
    pub was_damaged: bool,
    pub writes: FileWrites,
}

impl DiskHistory {
    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>, io: &DiskIo) {
        match seen.fact {
            Fact::Input(Input::Disk(_)) => {
                self.was_limited |= io.is_limited();
                self.was_damaged |= io.has_failed_read;
            }
            Fact::LogWritten(write) => self.writes.record(seen.by(), write.op),
            Fact::Executing(Output::Disk(request)) => self.writes.record(seen.by(), &request.op),
            Fact::Event(Event::Notice(Notice::Corruption(site))) => {
                self.writes.explain(seen.by(), site)
            }
            _ => {}
        }
    }
}

/// The outstanding disk operations of one process.
#[derive(Default)]
pub struct DiskIo {
    log: VecDeque<DiskToken>,
    /// The last time at which a log operation completed, or the queue became non-empty.
    log_progress_ns: u64,
    /// The last operation on an epoch record.
    epoch: Option<DiskToken>,
    snapshot: VecDeque<DiskToken>,
    directory_syncs: BTreeSet<DiskToken>,
    has_failed_directory_sync: bool,
    reads: BTreeSet<DiskToken>,
    has_failed_read: bool,
    /// The free space that the disk reported last.
    free_bytes: Option<u64>,
}

impl DiskIo {
    /// The time since which the log has been waiting for an operation, if it is waiting.
    pub fn log_waits_since_ns(&self) -> Option<u64> {
        (!self.log.is_empty()).then_some(self.log_progress_ns)
    }

    pub fn is_writing_epoch(&self) -> bool {
        self.epoch.is_some()
    }

    pub fn is_writing_snapshot(&self) -> bool {
        !self.snapshot.is_empty()
    }

    pub fn has_failed_directory_sync(&self) -> bool {
        self.has_failed_directory_sync
    }

    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.unwrap_or(u64::MAX)
    }

    /// True while the disk reports little free space.
    pub fn is_limited(&self) -> bool {
        self.free_bytes() < FREE_BYTES_AMPLE
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>) {
        match seen.fact {
            Fact::Output(_, Output::Disk(request)) => self.submit(seen.at_ns, request),
            Fact::Input(Input::Disk(done)) => self.complete(seen.at_ns, done),
            _ => {}
        }
    }

    fn submit(&mut self, now_ns: u64, request: &DiskRequest) {
        if matches!(request.op, DiskOp::Read { .. }) {
            self.reads.insert(request.token);
        }
        if matches!(request.op, DiskOp::SyncDir) {
            self.directory_syncs.insert(request.token);
        }
        match request.lane {
            DiskLane::Log => {
                if self.log.is_empty() {
                    self.log_progress_ns = now_ns;
                }
                self.log.push_back(request.token);
                if file_of(&request.op).starts_with("epoch.") {
                    self.epoch = Some(request.token);
                }
            }
            DiskLane::Snapshot => self.snapshot.push_back(request.token),
            DiskLane::Mark => {}
        }
    }

    fn complete(&mut self, now_ns: u64, done: &DiskDone) {
        if self.reads.remove(&done.token) {
            self.has_failed_read |= matches!(done.result, Err(DiskError::Io));
        }
        if let Ok(DiskValue::Space(space)) = done.result {
            self.free_bytes = Some(space.data.free_bytes);
        }
        if self.directory_syncs.remove(&done.token) {
            self.has_failed_directory_sync |= done.result.is_err();
        }
        let is_done = |token: &mut DiskToken| *token == done.token;
        self.epoch.take_if(is_done);
        self.snapshot.pop_front_if(is_done);
        if self.log.pop_front_if(is_done).is_some() {
            self.log_progress_ns = now_ns;
        }
    }
}

pub fn file_of(op: &DiskOp) -> &str {
    match op {
        DiskOp::Create { file }
        | DiskOp::Write { file, .. }
        | DiskOp::Sync { file }
        | DiskOp::Truncate { file, .. }
        | DiskOp::Delete { file }
        | DiskOp::Read { file, .. } => file,
        DiskOp::Rename { from, .. } => from,
        DiskOp::SyncDir | DiskOp::List | DiskOp::Space => "",
    }
}
