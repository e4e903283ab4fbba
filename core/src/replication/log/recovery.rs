//! Recovery: reads the directory, decides what it contains, and repairs it.
//!
//! Recovery first lists the directory, and reads the two epoch files, the high-water mark and the
//! header of every log segment and snapshot. It then reads the snapshots, newest first, until it finds a valid
//! one. Finally it reads the log segments that follow that snapshot. `recovery_plan` interprets the
//! result and `repair` performs the necessary writes. [`StoreEvent::Recovered`] is reported at the
//! end. Nothing is written until everything has been read, and if data is missing, not until the
//! caller permits a repair.

use super::epochs::{COPY_BYTES_MAX, EpochCopy};
use super::format_check::check_format;
use super::high_water_mark::{self, HighWaterMark};
use super::interface::{Recovered, StoreConfig, StoreError, StoreEvent, StoreOut};
use super::jobs::{Failure, JobId, JobResult, Jobs};
use super::names::{self, EPOCH_A, EPOCH_B, FileKind, MARK};
use super::reader::FileReader;
use super::recovery_plan::{ChosenSnapshot, DiskContents, RecoveryPlan};
use super::repair::{self, Listing, Repair};
use super::segment::{self, HEADER_BYTES, SegmentHeader};
use super::snapshot_files;
use crate::base::FeatureLevel;
use crate::base::disk::{DiskError, DiskLane, DiskOp, DiskValue};
use crate::base::ids::Zxid;
use crate::base::limits::LOG_RETRY_MS;
use crate::base::time::Mono;
use crate::committed_log::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A file to be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReadTarget {
    EpochCopy(usize),
    HighWaterMark,
    Header(u64),
    SnapshotHeader(u64, Zxid),
    Snapshot(u64, Zxid),
    Segment(u64, u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RecoveryStage {
    SmallFilesAndHeaders,
    Snapshots,
    Segments,
}

/// What recovery does if it finds that data is missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OnLoss {
    Report,
    /// The loss was reported before. Report it again only if all reads have succeeded.
    Wait,
    Repair,
}

#[derive(Clone, Debug)]
enum RecoveryWork {
    /// Between two jobs, while the store is unrepaired, and when recovery is done.
    Idle,
    Listing(JobId),
    Reading(JobId, ReadTarget, Box<FileReader>),
    Repairing(JobId, Box<RecoveryPlan>, Box<Repair>),
    Full(Mono),
}

/// The initial state of the running store.
#[derive(Clone, Debug)]
pub(super) struct RecoveredStore {
    pub repair: Repair,
    /// The epoch record in both files.
    pub epochs: Option<EpochCopy>,
    /// The first generation that has never been used.
    pub next_generation: u64,
    /// The first serial number that no temporary snapshot has used.
    pub next_serial: u64,
    /// See [`Listing::corrupt`].
    pub corrupt: BTreeSet<String>,
    pub report: Recovered,
}

#[derive(Clone, Debug)]
pub(super) struct Recovery {
    config: StoreConfig,
    lens: BTreeMap<String, u64>,
    listing: Listing,
    contents: DiskContents,
    targets: VecDeque<ReadTarget>,
    stage: RecoveryStage,
    work: RecoveryWork,
    /// True once a disk-full error has occurred.
    full: bool,
    on_loss: OnLoss,
    has_read_errors: bool,
}

impl Recovery {
    /// Starts recovery by listing the directory.
    pub fn begin(
        config: StoreConfig,
        on_loss: OnLoss,
        jobs: &mut Jobs,
        out: &mut StoreOut,
    ) -> Recovery {
        let job = jobs.all(DiskLane::Log, [DiskOp::List], out);
        Recovery {
            config,
            lens: BTreeMap::new(),
            listing: Listing::default(),
            contents: DiskContents::default(),
            targets: VecDeque::new(),
            stage: RecoveryStage::SmallFilesAndHeaders,
            work: RecoveryWork::Listing(job),
            full: false,
            on_loss,
            has_read_errors: false,
        }
    }

    /// Resumes a recovery that has reported a loss. The permission to repair is never withdrawn.
    pub fn resume(&mut self, on_loss: OnLoss, jobs: &mut Jobs, out: &mut StoreOut) {
        if self.on_loss != OnLoss::Repair {
            self.on_loss = on_loss;
        }
        if !matches!(self.work, RecoveryWork::Idle) {
            return;
        }
        if self.has_read_errors {
            *self = Recovery::begin(self.config, on_loss, jobs, out);
        } else if on_loss == OnLoss::Repair {
            self.repair(self.plan(), jobs, out);
        }
    }

    /// True while the repair waits for disk space.
    pub fn full(&self) -> bool {
        self.full
    }

    /// The time at which [`Recovery::timer`] must next be called.
    pub fn deadline(&self) -> Option<Mono> {
        match &self.work {
            RecoveryWork::Full(until) => Some(*until),
            RecoveryWork::Idle
            | RecoveryWork::Listing(_)
            | RecoveryWork::Reading(..)
            | RecoveryWork::Repairing(..) => None,
        }
    }

    /// Retries the repair after a disk-full error.
    pub fn timer(&mut self, now: Mono, jobs: &mut Jobs, out: &mut StoreOut) {
        if matches!(self.work, RecoveryWork::Full(until) if until <= now) {
            self.repair(self.plan(), jobs, out);
        }
    }

    /// Handles a finished job. Returns `Ok(Some)` when recovery is done, and an error if the store
    /// must stop.
    pub fn finished(
        &mut self,
        job: JobId,
        result: JobResult,
        now: Mono,
        jobs: &mut Jobs,
        out: &mut StoreOut,
    ) -> Result<Option<Box<RecoveredStore>>, StoreError> {
        let current_job = match &self.work {
            RecoveryWork::Listing(id)
            | RecoveryWork::Reading(id, ..)
            | RecoveryWork::Repairing(id, ..) => Some(*id),
            RecoveryWork::Idle | RecoveryWork::Full(..) => None,
        };
        if current_job != Some(job) {
            return Ok(None);
        }
        match std::mem::replace(&mut self.work, RecoveryWork::Idle) {
            RecoveryWork::Listing(_) => match result {
                Ok(DiskValue::Listing(files)) => self.listed(files),
                Ok(DiskValue::Done | DiskValue::Bytes(_) | DiskValue::Space(_)) => {
                    return Err(StoreError::NotListed);
                }
                Err(failure) => return Err(failure.fatal("recovery")),
            },
            RecoveryWork::Reading(_, target, mut reader) => {
                if let Err(Failure {
                    error: DiskError::Denied,
                    ..
                }) = result
                {
                    return Err(StoreError::Denied(reader.file().to_owned()));
                }
                reader.completed(result.map_err(|failure| failure.error));
                if let Some(op) = reader.op() {
                    let id = jobs.all(lane(target), [op], out);
                    self.work = RecoveryWork::Reading(id, target, reader);
                    return Ok(None);
                }
                self.read(target, *reader)?;
            }
            RecoveryWork::Repairing(_, plan, repair) => match result {
                // Only the repair has made the tail and the epochs durable. Before that, the server
                // could acknowledge data that exists only in the page cache.
                Ok(_) => return Ok(Some(self.finish(*plan, *repair, out))),
                Err(failure) if failure.no_space() => {
                    self.full = true;
                    self.work = RecoveryWork::Full(now.plus_ms(LOG_RETRY_MS));
                    return Ok(None);
                }
                Err(failure) => return Err(failure.fatal("recovery")),
            },
            RecoveryWork::Idle | RecoveryWork::Full(..) => unreachable!("no job is in flight"),
        }
        self.read_next(jobs, out)?;
        Ok(None)
    }

    /// Reads the next file, or starts the next stage.
    fn read_next(&mut self, jobs: &mut Jobs, out: &mut StoreOut) -> Result<(), StoreError> {
        loop {
            if let Some(target) = self.targets.pop_front() {
                let reader = self.reader(target);
                if let Some(op) = reader.op() {
                    let id = jobs.all(lane(target), [op], out);
                    self.work = RecoveryWork::Reading(id, target, Box::new(reader));
                    return Ok(());
                }
                self.read(target, reader)?;
                continue;
            }
            match self.stage {
                RecoveryStage::SmallFilesAndHeaders => {
                    self.stage = RecoveryStage::Snapshots;
                    self.forget_unfinished_segments();
                    self.targets = self
                        .contents
                        .candidates()
                        .into_iter()
                        .map(|(g, z)| ReadTarget::Snapshot(g, z))
                        .collect();
                }
                RecoveryStage::Snapshots => {
                    self.stage = RecoveryStage::Segments;
                    self.targets = self
                        .contents
                        .to_scan()
                        .into_iter()
                        .map(|(id, limit)| ReadTarget::Segment(id, limit))
                        .collect();
                }
                RecoveryStage::Segments => {
                    let plan = self.plan();
                    self.check_level(&plan)?;
                    self.repair(plan, jobs, out);
                    return Ok(());
                }
            }
        }
    }

    /// Rejects data that only a later release can read. An uncommitted entry counts too, because
    /// this server may have acknowledged it.
    fn check_level(&self, plan: &RecoveryPlan) -> Result<(), StoreError> {
        let snapshot = plan
            .snapshot
            .iter()
            .map(|(_, body)| FeatureLevel::of_snapshot(body));
        let levels = snapshot.chain(plan.tail.iter().filter_map(Entry::level));
        let level_max = self.config.level_max;
        match levels.max() {
            Some(level) if level > level_max => Err(StoreError::UnknownLevel { level, level_max }),
            Some(_) | None => Ok(()),
        }
    }

    fn plan(&self) -> Box<RecoveryPlan> {
        // Recovery normally copies all records of a short last segment into the new segment, so
        // that restarts do not accumulate small files. If the disk is full, recovery copies only
        // the records that are not proven to be durable.
        let moved_bytes_max = if self.full {
            0
        } else {
            self.config.batch_bytes_max as u64
        };
        Box::new(
            self.contents
                .plan_recovery(moved_bytes_max, self.config.new_incarnation),
        )
    }

    fn repair(&mut self, plan: Box<RecoveryPlan>, jobs: &mut Jobs, out: &mut StoreOut) {
        // A repair gives up this replica's vote and its entries after the corruption. Without the
        // caller's permission, even a transient read error would cost both.
        if plan.condition.lacks_data() && self.on_loss != OnLoss::Repair {
            if self.on_loss == OnLoss::Report || !self.has_read_errors {
                let site = self.contents.corruption_site(plan.condition);
                out.events.push(StoreEvent::Corruption(site));
                out.events
                    .push(StoreEvent::Recovered(self.report(*plan, true)));
            }
            return;
        }
        let mut repair = repair::plan_repair(&mut self.listing, &self.contents, &plan);
        let steps = std::mem::take(&mut repair.steps);
        let job = jobs.start(DiskLane::Log, steps, out);
        self.work = RecoveryWork::Repairing(job, plan, Box::new(repair));
    }

    fn report(&self, plan: RecoveryPlan, unrepaired: bool) -> Recovered {
        let mark = self.contents.mark.unwrap_or_default();
        Recovered {
            committed: mark.committed.min(plan.last()),
            epochs: plan.epochs.unwrap_or_default().record,
            snapshot: plan.snapshot,
            tail: plan.tail,
            condition: plan.condition,
            unrepaired,
        }
    }

    fn finish(
        &self,
        plan: RecoveryPlan,
        repair: Repair,
        out: &mut StoreOut,
    ) -> Box<RecoveredStore> {
        for probe in &plan.probes {
            out.events.push(StoreEvent::Probe(*probe));
        }
        Box::new(RecoveredStore {
            next_generation: self.contents.next_generation.max(plan.generation + 1),
            next_serial: self.listing.next_serial,
            epochs: plan.epochs,
            repair,
            corrupt: self.listing.corrupt.clone(),
            report: self.report(plan, false),
        })
    }

    fn listed(&mut self, files: Vec<(String, u64)>) {
        let mut targets = VecDeque::from([
            ReadTarget::EpochCopy(0),
            ReadTarget::EpochCopy(1),
            ReadTarget::HighWaterMark,
        ]);
        self.listing.next_segment = 1;
        for (file, len) in files {
            let listing = &mut self.listing;
            match names::parse(&file) {
                FileKind::Segment(id) => {
                    listing.segments.insert(id, len);
                    listing.next_segment = listing.next_segment.max(id.saturating_add(1));
                    self.contents.segments.insert(id, None);
                    targets.push_back(ReadTarget::Header(id));
                }
                FileKind::SegmentTemp(id) => {
                    listing.next_segment = listing.next_segment.max(id.saturating_add(1));
                    listing.temps.push(file.clone());
                }
                FileKind::Snapshot { generation, zxid } => {
                    self.note_generation(generation);
                    self.contents.snapshots.insert((generation, zxid), true);
                    targets.push_back(ReadTarget::SnapshotHeader(generation, zxid));
                }
                FileKind::SnapshotTemp { generation, serial } => {
                    listing.next_serial = listing.next_serial.max(serial.saturating_add(1));
                    listing.temps.push(file.clone());
                    self.note_generation(generation);
                }
                FileKind::SmallTemp => listing.temps.push(file.clone()),
                FileKind::Small => self.contents.second_copy |= file == EPOCH_B,
                FileKind::Corrupt => _ = listing.corrupt.insert(file.clone()),
                FileKind::Unknown => {}
            }
            self.lens.insert(file, len);
        }
        self.targets = targets;
    }

    /// Ignores a last segment that is shorter than a header, provided that the high-water mark
    /// points to an earlier segment. Gamekeeper never leaves such a file under a final name, but if
    /// another tool does, the server must still start (ZOOKEEPER-2332). The repair deletes it.
    fn forget_unfinished_segments(&mut self) {
        let marked = self.contents.mark.map(|m| m.position.segment);
        while let Some((id, None)) = self.contents.active_segment()
            && self.listing.segments[&id] < HEADER_BYTES
            && marked.is_some_and(|segment| segment < id)
        {
            self.contents.segments.remove(&id);
        }
    }

    fn note_generation(&mut self, generation: u64) {
        let next = &mut self.contents.next_generation;
        *next = (*next).max(generation.saturating_add(1));
    }

    fn reader(&self, target: ReadTarget) -> FileReader {
        let (file, limit) = match target {
            ReadTarget::EpochCopy(0) => (EPOCH_A.to_owned(), COPY_BYTES_MAX),
            ReadTarget::EpochCopy(_) => (EPOCH_B.to_owned(), COPY_BYTES_MAX),
            ReadTarget::HighWaterMark => (MARK.to_owned(), high_water_mark::FILE_BYTES),
            ReadTarget::Header(id) => (names::segment(id), HEADER_BYTES),
            ReadTarget::SnapshotHeader(generation, zxid) => (
                names::snapshot(generation, zxid),
                snapshot_files::HEADER_BYTES,
            ),
            ReadTarget::Snapshot(generation, zxid) => (names::snapshot(generation, zxid), u64::MAX),
            ReadTarget::Segment(id, limit) => (names::segment(id), limit),
        };
        let len = self.lens.get(&file).copied().unwrap_or(0).min(limit);
        FileReader::new(file, len, self.config.read_bytes)
    }

    /// Evaluates a file that was read completely.
    fn read(&mut self, target: ReadTarget, reader: FileReader) -> Result<(), StoreError> {
        let file = reader.file().to_owned();
        let (bytes, unreadable_end) = reader.finish();
        self.has_read_errors |= unreadable_end > 0;
        check_format(&file, &bytes)?;
        match target {
            ReadTarget::EpochCopy(n) => self.contents.copies[n] = EpochCopy::decode(&bytes),
            ReadTarget::SnapshotHeader(..) => {}
            ReadTarget::HighWaterMark => {
                self.contents.mark = HighWaterMark::read(&bytes);
                let segment = self.contents.mark.unwrap_or_default().position.segment;
                let next = &mut self.listing.next_segment;
                *next = (*next).max(segment.saturating_add(1));
            }
            ReadTarget::Header(id) => {
                let header = SegmentHeader::decode(&bytes, id);
                self.note_generation(header.map_or(0, |h| h.generation));
                self.contents.segments.insert(id, header);
            }
            ReadTarget::Snapshot(generation, zxid) => {
                match snapshot_files::read(&bytes, generation, zxid) {
                    Some(body) => {
                        self.contents.chosen = Some(ChosenSnapshot {
                            generation,
                            zxid,
                            body,
                        });
                        self.targets.clear();
                    }
                    None => {
                        self.contents.snapshots.insert((generation, zxid), false);
                    }
                }
            }
            ReadTarget::Segment(id, limit) => {
                let scan = segment::scan(&bytes, id, limit, unreadable_end);
                self.contents.scans.insert(id, scan);
            }
        }
        Ok(())
    }
}

/// Snapshots use their own lane, so that log operations do not wait behind them.
fn lane(target: ReadTarget) -> DiskLane {
    match target {
        ReadTarget::SnapshotHeader(..) | ReadTarget::Snapshot(..) => DiskLane::Snapshot,
        ReadTarget::EpochCopy(_)
        | ReadTarget::HighWaterMark
        | ReadTarget::Header(_)
        | ReadTarget::Segment(..) => DiskLane::Log,
    }
}
