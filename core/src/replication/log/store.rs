//! The store's state machine. It first recovers from disk, and then manages the log, the snapshots,
//! the epochs and the high-water mark.
//!
//! The store takes completions ([`Store::step`]) and timeouts ([`Store::timer`]) and returns disk
//! operations and events. The log, snapshot and epoch writers are independent, and this file
//! coordinates them: a snapshot gets its final name only once the log is durable up to its zxid,
//! and old segments are deleted only once a snapshot is durable. After [`StoreEvent::Failed`] the
//! store ignores all input.

use super::epochs::EpochSaver;
use super::high_water_mark::HighWaterMarkWriter;
use super::interface::{
    LogCommand, LogEvent, StoreCommand, StoreConfig, StoreError, StoreEvent, StoreOut,
};
use super::jobs::{JobId, JobResult, Jobs, delete_files};
use super::recovery::{OnLoss, RecoveredStore, Recovery};
use super::snapshot_files::{SnapshotProgress, Snapshots};
use super::space::{SpaceMonitor, Usage};
use super::writer::LogWriter;
use crate::base::Inventory;
use crate::base::disk::{DiskDone, DiskLane, DiskSpace, SnapshotSize};
use crate::base::ids::Zxid;
use crate::base::time::{Mono, earlier};
use crate::committed_log::Entry;
use bytes::Bytes;
use std::collections::BTreeSet;

/// A learner's data tree is at most this many full batches ahead of its durable log. It cannot vote
/// until it has written them.
const LAG_BATCHES_MAX: u64 = 2;

#[derive(Clone, Debug)]
struct RunningStore {
    log: LogWriter,
    snapshots: Snapshots,
    epochs: EpochSaver,
    mark: HighWaterMarkWriter,
    space: SpaceMonitor,
    /// The files that [`Store::delete_corrupt_files`] deletes.
    corrupt: BTreeSet<String>,
}

#[derive(Clone, Debug)]
enum StorePhase {
    Recovering(Box<Recovery>),
    Running(Box<RunningStore>),
    Failed,
}

/// Log, snapshots and epochs of one server.
///
/// The store accepts commands after [`StoreEvent::Recovered`]. It executes them in order, and
/// reports each with an event once it is durable.
#[derive(Clone, Debug)]
pub struct Store {
    config: StoreConfig,
    jobs: Jobs,
    phase: StorePhase,
    full: bool,
}

impl Store {
    /// Starts recovery; [`StoreEvent::Recovered`] follows.
    pub fn open(config: StoreConfig, out: &mut StoreOut) -> Store {
        assert!(
            config.snapshots_kept >= 2,
            "at least two snapshots must be kept"
        );
        assert!(
            config.batch_bytes_max > 0,
            "a batch must hold at least one byte"
        );
        let mut jobs = Jobs::default();
        let recovery = Recovery::begin(config, OnLoss::Report, &mut jobs, out);
        Store {
            config,
            jobs,
            phase: StorePhase::Recovering(Box::new(recovery)),
            full: false,
        }
    }

    /// Handles a completion. Unknown ones are ignored.
    pub fn step(&mut self, now: Mono, done: DiskDone, out: &mut StoreOut) {
        if let Err(reason) = self.try_step(now, done, out) {
            self.phase = StorePhase::Failed;
            // Forget the jobs in flight, so that none of them submits its next step.
            self.jobs = Jobs::default();
            out.events.push(StoreEvent::Failed { reason });
        }
    }

    fn try_step(
        &mut self,
        now: Mono,
        done: DiskDone,
        out: &mut StoreOut,
    ) -> Result<(), StoreError> {
        let jobs = &mut self.jobs;
        let Some((job, result)) = jobs.done(done, out)? else {
            return Ok(());
        };
        match &mut self.phase {
            StorePhase::Recovering(recovery) => {
                if let Some(ready) = recovery.finished(job, result, now, jobs, out)? {
                    self.run(*ready, now, out);
                }
            }
            StorePhase::Running(running) => running.finished(job, &result, now, jobs, out)?,
            StorePhase::Failed => unreachable!("a failed store has no jobs"),
        }
        self.advance(now, out);
        Ok(())
    }

    /// Handles a timeout. Call it at [`Store::deadline`]; an earlier call is harmless.
    pub fn timer(&mut self, now: Mono, out: &mut StoreOut) {
        let jobs = &mut self.jobs;
        match &mut self.phase {
            StorePhase::Recovering(recovery) => recovery.timer(now, jobs, out),
            StorePhase::Running(running) => {
                running.log.timer(now, jobs, out);
                running.epochs.timer(now, jobs, out);
                // The mark covers only what is synced. If it ran ahead, recovery would mistake a
                // torn tail for corruption, and this server would lose its vote.
                let end = running.log.durable_end();
                running.mark.timer(now, end, jobs, out);
                if running.space.deadline().is_some_and(|at| at <= now) {
                    jobs.retry_removals(out);
                    running.space.measure(running.usage(), jobs, out);
                }
            }
            StorePhase::Failed => {}
        }
        self.advance(now, out);
    }

    /// The time at which [`Store::timer`] must next be called.
    pub fn deadline(&self) -> Option<Mono> {
        match &self.phase {
            StorePhase::Recovering(recovery) => recovery.deadline(),
            StorePhase::Running(running) => {
                let log = earlier(running.log.deadline(), running.epochs.deadline());
                earlier(
                    earlier(log, running.space.deadline()),
                    running.mark.deadline(),
                )
            }
            StorePhase::Failed => None,
        }
    }

    /// Submits [`LogCommand::Append`], which has no immediate output.
    pub fn append(&mut self, entry: Entry) {
        self.with(|running, _| running.log.append(entry));
    }

    /// Submits a change to the log; a [`LogEvent`] follows. Unless a sync is in flight, an entry is
    /// written at the next [`Store::timer`], which is due immediately. Entries that arrive together
    /// therefore share a sync (group commit).
    pub fn log(&mut self, command: LogCommand, out: &mut StoreOut) {
        self.with(|running, jobs| match command {
            LogCommand::Append(_) => running.log.command(command),
            LogCommand::Truncate { .. } => {
                running.log.command(command);
                running.log.start_next(jobs, out);
            }
            LogCommand::Install { zxid } => {
                running.snapshots.install_end(zxid);
                running.log.command(command);
                let progress = running.snapshots.report_failed_install(jobs, out);
                running.snapshot_progressed(progress, jobs, out);
                running.snapshots.advance(running.log.durable(), jobs, out);
                running.log.start_next(jobs, out);
            }
        });
    }

    pub fn command(&mut self, command: StoreCommand, out: &mut StoreOut) {
        if let StorePhase::Recovering(recovery) = &mut self.phase {
            let on_loss = match command {
                StoreCommand::RetryReads => OnLoss::Wait,
                StoreCommand::Repair => OnLoss::Repair,
                _ => panic!("received a command during recovery"),
            };
            return recovery.resume(on_loss, &mut self.jobs, out);
        }
        self.with(|running, jobs| match command {
            StoreCommand::RetryReads | StoreCommand::Repair => {}
            StoreCommand::SaveEpochs(record) => running.epochs.save(*record, jobs, out),
            StoreCommand::InstallBegin { zxid } => running.snapshots.install_begin(zxid, jobs, out),
            StoreCommand::InstallChunk(data) => running.snapshots.install_chunk(data, jobs, out),
            StoreCommand::InstallAbort => running.snapshots.install_abort(jobs, out),
        });
    }

    /// Sets the commit index, which is stored with the next high-water mark. No event follows.
    pub fn set_committed(&mut self, zxid: Zxid, now: Mono) {
        if let StorePhase::Running(running) = &mut self.phase {
            running.mark.committed = zxid;
            running.log.committed = zxid;
            running.mark.durable(running.log.durable_end().0, now);
        }
    }

    /// Deletes the files that repairs have set aside. Call it once the log has caught up with an
    /// established leader.
    pub fn delete_corrupt_files(&mut self, out: &mut StoreOut) {
        self.with(|running, jobs| {
            if !running.corrupt.is_empty() {
                let step = delete_files(std::mem::take(&mut running.corrupt));
                jobs.start(DiskLane::Snapshot, vec![step], out);
            }
        });
    }

    /// Configures and enforces the disk reserve. `size` is the expected size of a snapshot of the
    /// current state. Until this method is called, the store does not measure the free space or
    /// purge old files early.
    pub fn keep_reserve(&mut self, reserve_bytes: u64, size: SnapshotSize, out: &mut StoreOut) {
        if let StorePhase::Running(running) = &mut self.phase {
            running.space.configure(reserve_bytes, size);
            // `advance` reviews the space before each batch, which is enough while it is ample.
            if !running.space.is_ample(running.usage()) {
                running.review_space(&mut self.jobs, out);
            }
        }
    }

    /// True if the disk has ample space, even after the queued entries. Only then may the server apply
    /// entries before they are durable here, because a snapshot that frees space waits for the log.
    pub fn has_ample_space(&self) -> bool {
        !self.full
            && self
                .running()
                .is_some_and(|running| !running.space.is_tight())
    }

    /// True if the log has so little left to write that a learner need not wait for it.
    pub fn has_short_queue(&self) -> bool {
        let lag_bytes_max = LAG_BATCHES_MAX * self.config.batch_bytes_max as u64;
        self.running()
            .is_some_and(|running| running.log.queued_bytes() <= lag_bytes_max)
    }

    /// The memory of the entries that are not durable yet, in bytes.
    pub fn unwritten_bytes(&self) -> usize {
        self.running()
            .map_or(0, |running| running.log.memory_bytes())
    }

    /// Brings both slots of the high-water mark to the durable end of the log. Call it after each step,
    /// until it returns true.
    pub fn flush_mark(&mut self, now: Mono) -> bool {
        match &mut self.phase {
            StorePhase::Running(running) => running.mark.flush(running.log.durable_end().0, now),
            StorePhase::Recovering(_) | StorePhase::Failed => true,
        }
    }

    /// True while the free space is below the reserve.
    pub fn is_low(&self) -> bool {
        self.running().is_some_and(|running| running.space.is_low())
    }

    /// The last measurement of the free space.
    pub fn space(&self) -> Option<DiskSpace> {
        self.running()?.space.last_measurement()
    }

    /// True if a snapshot is expected to fit on the disk.
    pub fn has_snapshot_space(&self) -> bool {
        self.running()
            .is_some_and(|running| running.space.has_snapshot_space(running.usage()))
    }

    /// True if the disk is nearly full, and a snapshot at `zxid` would free space.
    pub fn wants_snapshot(&self, zxid: Zxid) -> bool {
        let running = self.running().filter(|running| running.space.is_tight());
        running.is_some_and(|running| {
            let log_bytes = running.log.covered_bytes(zxid);
            let count = running.snapshots.count();
            running
                .space
                .wants_snapshot(running.usage(), log_bytes, count as u64)
        })
    }

    /// Starts a snapshot of this server's state at `zxid`. Only one may be written at a time
    /// ([`Store::snapshot_busy`]).
    pub fn snapshot_begin(&mut self, zxid: Zxid, out: &mut StoreOut) {
        self.with(|running, jobs| {
            assert!(
                zxid <= running.log.last(),
                "snapshot {zxid} is ahead of the log"
            );
            running.snapshots.begin(zxid, jobs, out);
            running.review_space(jobs, out);
        });
    }

    /// Adds a chunk. Use [`Store::snapshot_backlog_bytes`] for backpressure.
    pub fn snapshot_chunk(&mut self, data: Bytes, out: &mut StoreOut) {
        self.with(|running, jobs| running.snapshots.chunk(data, jobs, out));
    }

    /// Ends the snapshot after its last chunk. [`StoreEvent::SnapshotDurable`] or
    /// [`StoreEvent::SnapshotFailed`] follows; the latter may also come earlier. The snapshot
    /// becomes durable only after the log is durable up to its zxid.
    pub fn snapshot_end(&mut self, out: &mut StoreOut) {
        self.with(|running, jobs| {
            running.snapshots.end();
            running.snapshots.advance(running.log.durable(), jobs, out);
        });
    }

    /// True from [`Store::snapshot_begin`] to the event that ends the snapshot.
    pub fn snapshot_busy(&self) -> bool {
        self.running()
            .is_some_and(|running| running.snapshots.busy())
    }

    /// Bytes of snapshots that are not written yet.
    pub fn snapshot_backlog_bytes(&self) -> usize {
        self.running()
            .map_or(0, |running| running.snapshots.backlog_bytes())
    }

    /// The number of outstanding writes of the leader's snapshot.
    pub fn install_writes(&self) -> usize {
        self.running()
            .map_or(0, |running| running.snapshots.install_writes())
    }

    /// The number of fsyncs that the log and the epoch record have completed. `None` while the disk is
    /// full, because retries then sync without making progress.
    pub fn log_syncs(&self) -> Option<u64> {
        (!self.full).then(|| self.jobs.log_syncs())
    }

    /// The last zxid of the log, including queued commands.
    pub fn last(&self) -> Zxid {
        self.running()
            .map_or(Zxid::ZERO, |running| running.log.last())
    }

    /// The last zxid reported durable.
    pub fn durable(&self) -> Zxid {
        self.running()
            .map_or(Zxid::ZERO, |running| running.log.durable())
    }

    /// False during recovery, which includes the wait for a repair, and after a failure.
    pub(crate) fn is_running(&self) -> bool {
        self.running().is_some()
    }

    pub(crate) fn add_to(&self, inventory: &mut Inventory) {
        #[rustfmt::skip]
        let Store { jobs, phase, config: _, full: _ } = self;
        jobs.add_to(inventory);
        if let StorePhase::Running(running) = phase {
            #[rustfmt::skip]
            let RunningStore {
                snapshots, log: _, epochs: _, mark: _, space: _, corrupt: _,
            } = &**running;
            snapshots.add_to(inventory);
        }
    }

    fn running(&self) -> Option<&RunningStore> {
        match &self.phase {
            StorePhase::Running(running) => Some(running),
            StorePhase::Recovering(_) | StorePhase::Failed => None,
        }
    }

    fn with(&mut self, command: impl FnOnce(&mut RunningStore, &mut Jobs)) {
        match &mut self.phase {
            StorePhase::Running(running) => command(running, &mut self.jobs),
            StorePhase::Recovering(_) => panic!("received a command during recovery"),
            StorePhase::Failed => {}
        }
    }

    fn run(&mut self, ready: RecoveredStore, now: Mono, out: &mut StoreOut) {
        let repair = ready.repair;
        let generation = repair.layout.active.generation;
        let mut running = RunningStore {
            log: LogWriter::new(self.config, repair.layout),
            snapshots: Snapshots::new(
                self.config.snapshots_kept,
                self.config.batch_bytes_max,
                repair.snapshots,
                generation,
                ready.next_generation,
                ready.next_serial,
            ),
            epochs: EpochSaver::new(ready.epochs),
            mark: HighWaterMarkWriter::new(repair.mark),
            space: SpaceMonitor::default(),
            corrupt: ready.corrupt,
        };
        // `recover` and `import` clear this flag. They start a history that may lack what the files
        // hold, so the files are left to the operator.
        if !ready.report.epochs.has_lost_data {
            running.corrupt.clear();
        }
        running.space.snapshot_bytes = ready
            .report
            .snapshot
            .as_ref()
            .map_or(0, |(_, body)| body.len() as u64);
        running.mark.durable(running.log.durable_end().0, now);
        running.retire(&mut self.jobs, out);
        self.phase = StorePhase::Running(Box::new(running));
        out.events.push(StoreEvent::Recovered(ready.report));
    }

    /// Starts any work that is no longer blocked, and reports whether the disk is full.
    fn advance(&mut self, now: Mono, out: &mut StoreOut) {
        let full = match &mut self.phase {
            StorePhase::Recovering(recovery) => recovery.full(),
            StorePhase::Running(running) => {
                running.review_space(&mut self.jobs, out);
                running.log.start_next(&mut self.jobs, out);
                running
                    .snapshots
                    .advance(running.log.durable(), &mut self.jobs, out);
                running.mark.durable(running.log.durable_end().0, now);
                running.log.full() || running.epochs.full()
            }
            StorePhase::Failed => return,
        };
        if full != self.full {
            self.full = full;
            out.events.push(LogEvent::Full(full).into());
        }
    }
}

impl RunningStore {
    fn finished(
        &mut self,
        job: JobId,
        result: &JobResult,
        now: Mono,
        jobs: &mut Jobs,
        out: &mut StoreOut,
    ) -> Result<(), StoreError> {
        if let Some(outcome) = self.log.finished(job, result, now, jobs, out) {
            if outcome?.is_some() {
                // The old snapshots may go only now. Until the new segment is durable, recovery
                // ignores the leader's snapshot, and would have no state without them.
                self.snapshots.installed(jobs, out);
                self.space.invalidate(self.usage(), jobs, out);
            } else if self.space.is_tight() && self.retire(jobs, out) {
                // The job has closed or truncated a segment that the last snapshot covers. The next
                // snapshot may not fit beside it.
                self.space.invalidate(self.usage(), jobs, out);
            }
            return Ok(());
        }
        if let Some(outcome) = self.epochs.finished(job, result, now, jobs, out) {
            return outcome;
        }
        if let Some(outcome) = self.mark.finished(job, result, now) {
            return outcome;
        }
        if let Some(progress) = self.snapshots.finished(job, result, jobs, out) {
            self.snapshot_progressed(progress, jobs, out);
            return Ok(());
        }
        self.space.finished(job, result, now);
        // Any other job was either a file deletion or part of an abandoned snapshot.
        Ok(())
    }

    fn snapshot_progressed(
        &mut self,
        progress: SnapshotProgress,
        jobs: &mut Jobs,
        out: &mut StoreOut,
    ) {
        match progress {
            SnapshotProgress::None => {}
            SnapshotProgress::LocalDurable(zxid) => {
                self.log.raise_floor(zxid);
                out.events.push(StoreEvent::SnapshotDurable { zxid });
                self.purge(jobs, out);
            }
            SnapshotProgress::InstallDurable(generation) => self.log.install_ready(generation),
            SnapshotProgress::InstallFailed => self.log.install_failed(out),
        }
    }

    fn usage(&self) -> Usage {
        Usage {
            logged: self.log.logged_bytes(),
            queued: self.log.queued_bytes(),
            snapshot: self.snapshots.written_bytes(),
        }
    }

    /// Applies the rules of the disk reserve. The disk is reported as low only after the store has
    /// purged old files and measured the free space again.
    fn review_space(&mut self, jobs: &mut Jobs, out: &mut StoreOut) {
        let usage = self.usage();
        self.space.update_writing(usage);
        if let Some(bytes) = self.snapshots.newest_bytes() {
            self.space.snapshot_bytes = bytes;
        }
        if self.space.update_tight(usage) {
            self.purge(jobs, out);
        }
        self.space.update_low(usage);
        let segment_bytes_max = self.space.segment_bytes_max(usage);
        // The log must not wait for a snapshot that is waiting for the log.
        let is_delayed =
            self.space.delays_appends(usage) && !self.snapshots.is_ahead_of(self.log.durable());
        self.log.restrict(segment_bytes_max, is_delayed);
    }

    /// Deletes the files that are not needed any more, and measures the free space again.
    fn purge(&mut self, jobs: &mut Jobs, out: &mut StoreOut) {
        jobs.retry_removals(out);
        self.retire(jobs, out);
        self.space.invalidate(self.usage(), jobs, out);
    }

    /// Deletes snapshots and segments that are not needed any more. Returns true if there were any.
    fn retire(&mut self, jobs: &mut Jobs, out: &mut StoreOut) -> bool {
        let Some((mut names, zxid)) = self.snapshots.retire(self.space.is_tight()) else {
            return false;
        };
        // `zxid` is that of the oldest retained snapshot, which is durable. If a newer one turns
        // out to be corrupt, the log after `zxid` is this server's only copy of those entries.
        names.extend(self.log.retire(zxid));
        if names.is_empty() {
            return false;
        }
        jobs.start(DiskLane::Snapshot, vec![delete_files(names)], out);
        true
    }
}
