//! The log while the store runs: batches, new segments, truncations, and snapshots from the leader.
//!
//! Commands are queued and executed one at a time, each only after all earlier writes are durable.
//! Appends are written and synced in batches, and the next batch fills in the meantime. The file is
//! preallocated with zeroes, so that a sync need not change its length. Every other change creates
//! a new segment whose header names its predecessor (see `segment`): rolling over a full segment,
//! truncating, installing a leader's snapshot, and resuming after a disk-full error. The writer
//! then deletes the obsolete data, and only then reports the change.
//!
//! Invariants: everything before the active segment's `active_end` is durable; a failed sync is
//! never retried; a batch that failed on a full disk is rewritten only into a new segment, so
//! nothing relies on the pages of the failed attempt (rows D5 to D7 of the fault model in
//! `docs/sim/fault-model.md`).

use super::interface::{LogCommand, LogEvent, StoreConfig, StoreError, StoreOut};
use super::jobs::{JobId, JobResult, JobStep, Jobs, delete_files, replace_file};
use super::names;
use super::record::{self, LogPosition};
use super::segment::{EncodedSegment, HEADER_BYTES, SegmentHeader};
use crate::base::disk::{DiskLane, DiskOp};
use crate::base::ids::Zxid;
use crate::base::limits::LOG_RETRY_MS;
use crate::base::time::Mono;
use crate::committed_log::Entry;
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;

static ZEROES: [u8; 1 << 20] = [0; 1 << 20];

/// A batch of committed entries may be this many times as large as another batch.
const CATCH_UP_BATCHES: usize = 16;

/// A closed segment that belongs to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Closed {
    pub id: u64,
    /// The zxid before the first record.
    pub base: Zxid,
    /// The offset at which the next segment continues.
    pub end: u64,
}

/// The position at which a record ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Indexed {
    pub zxid: Zxid,
    pub end: LogPosition,
}

/// The log after recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct LogLayout {
    /// The closed segments, oldest first.
    pub closed: Vec<Closed>,
    pub active: SegmentHeader,
    /// Length of the active segment that is durable, bytes.
    pub active_end: u64,
    /// All records after `floor`.
    pub index: Vec<Indexed>,
    /// The floor: the zxid of the latest snapshot. The log is never truncated below it.
    pub floor: Zxid,
    /// The position at which the record `floor` ends.
    pub floor_end: LogPosition,
    pub last: Zxid,
    /// The first segment id that has never been used.
    pub next_segment: u64,
}

/// Why a segment is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OpenReason {
    Roll,
    AfterFullDisk,
    Truncate(Zxid),
    Install { zxid: Zxid, generation: u64 },
}

#[derive(Clone, Debug)]
enum LogWork {
    Idle,
    Batch {
        job: JobId,
        entries: Vec<Entry>,
    },
    Opening {
        job: JobId,
        header: SegmentHeader,
        reason: OpenReason,
    },
    Clearing {
        job: JobId,
        reason: OpenReason,
    },
    Full {
        until: Mono,
        reason: OpenReason,
        leftover: Option<u64>,
    },
}

#[derive(Clone, Debug)]
pub(super) struct LogWriter {
    config: StoreConfig,
    layout: LogLayout,
    index: VecDeque<Indexed>,
    queue: VecDeque<LogCommand>,
    /// The generation of the leader's snapshot, once that snapshot is durable and can replace the
    /// log.
    installable: Option<u64>,
    work: LogWork,
    /// True from the first disk-full error until a write is durable again, or no command is left.
    full: bool,
    /// The last zxid once all queued commands have been executed.
    last: Zxid,
    /// The offset up to which the active segment is written, with records and then zeroes.
    filled: u64,
    /// The last zxid that was reported durable.
    reported: Zxid,
    /// While a truncation is queued, nothing after this zxid is reported durable, because it will
    /// be removed.
    limit: Option<Zxid>,
    /// The size of all records that this process has made durable, and of those that are queued or
    /// being written, in bytes.
    logged_bytes: u64,
    queued_bytes: u64,
    /// The memory of the entries that are queued or being written, in bytes.
    memory_bytes: usize,
    /// The last zxid that is known to be committed.
    pub committed: Zxid,
    /// The size at which a segment is closed, in bytes.
    segment_bytes: u64,
    /// True while appends wait for a snapshot that frees disk space.
    is_delayed: bool,
}

impl LogWriter {
    pub fn new(config: StoreConfig, layout: LogLayout) -> LogWriter {
        LogWriter {
            config,
            index: layout.index.iter().copied().collect(),
            queue: VecDeque::new(),
            installable: None,
            work: LogWork::Idle,
            full: false,
            last: layout.last,
            filled: layout.active_end,
            reported: layout.last,
            limit: None,
            logged_bytes: 0,
            queued_bytes: 0,
            memory_bytes: 0,
            committed: Zxid::ZERO,
            segment_bytes: config.segment_bytes,
            is_delayed: false,
            layout,
        }
    }

    pub fn last(&self) -> Zxid {
        self.last
    }

    pub fn durable(&self) -> Zxid {
        self.reported.min(self.last)
    }

    /// The durable end of the log, for the high-water mark.
    pub fn durable_end(&self) -> (LogPosition, Zxid) {
        let end = LogPosition {
            segment: self.layout.active.id,
            offset: self.layout.active_end,
        };
        (end, self.layout.last)
    }

    /// True while an append waits for disk space.
    pub fn full(&self) -> bool {
        self.full
    }

    pub fn logged_bytes(&self) -> u64 {
        self.logged_bytes
    }

    pub fn queued_bytes(&self) -> u64 {
        self.queued_bytes
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Applies the restrictions that protect the disk reserve: an upper limit on the segment size,
    /// and whether appends must wait for a snapshot to free disk space.
    pub fn restrict(&mut self, segment_bytes_max: Option<u64>, is_delayed: bool) {
        self.segment_bytes = self
            .config
            .segment_bytes
            .min(segment_bytes_max.unwrap_or(u64::MAX));
        self.is_delayed = is_delayed;
    }

    /// The time at which [`LogWriter::timer`] must next be called.
    pub fn deadline(&self) -> Option<Mono> {
        match &self.work {
            LogWork::Full { until, .. } => Some(*until),
            // The timer is due immediately, so that records that arrived together form one batch.
            LogWork::Idle if matches!(self.queue.front(), Some(LogCommand::Append(_))) => {
                (!self.is_delayed).then_some(Mono(0))
            }
            LogWork::Idle
            | LogWork::Batch { .. }
            | LogWork::Opening { .. }
            | LogWork::Clearing { .. } => None,
        }
    }

    /// Queues an entry.
    #[inline]
    pub fn append(&mut self, entry: Entry) {
        let last = self.last;
        let next = entry.zxid;
        assert!(last.precedes(next), "{next:?} appended after {last:?}");
        self.last = next;
        self.queued_bytes += record::span(entry.payload.len());
        self.memory_bytes += entry.memory_bytes();
        self.queue.push_back(LogCommand::Append(entry));
    }

    /// Queues a command.
    pub fn command(&mut self, command: LogCommand) {
        match command {
            LogCommand::Append(entry) => return self.append(entry),
            LogCommand::Truncate { after } => self.limit_to(after),
            LogCommand::Install { zxid } => {
                self.last = zxid;
                // The writes in flight belong to the old log. Reporting them as durable would
                // acknowledge a history that this server does not have yet.
                self.limit = Some(Zxid::ZERO);
            }
        }
        self.queue.push_back(command);
    }

    /// Discards the queued appends after the zxid `after`, and stops reporting later entries as
    /// durable. `after` must lie between the floor and the end of the log, inclusive, as they will
    /// be once the queued commands have been executed.
    fn limit_to(&mut self, after: Zxid) {
        let floor = self
            .queue
            .iter()
            .fold(self.layout.floor, |floor, c| match c {
                LogCommand::Install { zxid } => *zxid,
                LogCommand::Append(_) | LogCommand::Truncate { .. } => floor,
            });
        assert!(
            floor <= after && after <= self.last,
            "truncation after {after:?} of a log from {floor:?} to {:?}",
            self.last
        );
        while matches!(self.queue.back(), Some(LogCommand::Append(e)) if e.zxid > after) {
            self.queue.pop_back();
        }
        self.count_queued();
        self.last = after;
        self.reported = self.reported.min(after);
        self.limit = Some(self.limit.map_or(after, |l| l.min(after)));
    }

    /// Recomputes `queued_bytes` and `memory_bytes` after queued appends were dropped.
    fn count_queued(&mut self) {
        let writing = match &self.work {
            LogWork::Batch { entries, .. } => &entries[..],
            _ => &[],
        };
        let queued = self.queue.iter().filter_map(|command| match command {
            LogCommand::Append(entry) => Some(entry),
            LogCommand::Truncate { .. } | LogCommand::Install { .. } => None,
        });
        let span = |entry: &Entry| record::span(entry.payload.len());
        let entries = queued.chain(writing);
        self.queued_bytes = entries.clone().map(span).sum();
        self.memory_bytes = entries.map(Entry::memory_bytes).sum();
    }

    /// Allows the log to be replaced, because the leader's snapshot is durable.
    pub fn install_ready(&mut self, generation: u64) {
        self.installable = Some(generation);
    }

    /// Drops an install command whose snapshot could not be written, and everything queued after
    /// it.
    pub fn install_failed(&mut self, out: &mut StoreOut) {
        let install = |c: &LogCommand| matches!(c, LogCommand::Install { .. });
        let Some(at) = self.queue.iter().position(install) else {
            return;
        };
        self.queue.truncate(at);
        self.count_queued();
        self.last = self.queue.iter().fold(self.written_last(), |_, c| match c {
            LogCommand::Append(entry) => entry.zxid,
            LogCommand::Truncate { after: zxid } | LogCommand::Install { zxid } => *zxid,
        });
        self.lift_limit();
        self.report_durable(out);
    }

    /// Records that a snapshot at `zxid` is durable. The log is never truncated or read before it.
    pub fn raise_floor(&mut self, zxid: Zxid) {
        assert!(
            zxid <= self.layout.last,
            "snapshot {zxid} is ahead of the durable log"
        );
        while let Some(first) = self.index.front().copied().filter(|i| i.zxid <= zxid) {
            self.index.pop_front();
            self.layout.floor = first.zxid;
            self.layout.floor_end = first.end;
        }
    }

    /// The oldest segments that have no record after `zxid`.
    fn covered(&self, zxid: Zxid) -> impl Iterator<Item = &Closed> {
        let closed = &self.layout.closed;
        let next_bases = closed.iter().skip(1).map(|next| next.base);
        // A truncation may still be shortening the last closed segment.
        let is_clearing = matches!(self.work, LogWork::Clearing { .. });
        let next_bases = next_bases.chain((!is_clearing).then_some(self.layout.active.base));
        closed
            .iter()
            .zip(next_bases)
            .take_while(move |(_, next)| *next <= zxid)
            .map(|(segment, _)| segment)
    }

    /// The size of the segments that a snapshot at `zxid` would make obsolete, in bytes.
    pub fn covered_bytes(&self, zxid: Zxid) -> u64 {
        self.covered(zxid).map(|segment| segment.end).sum()
    }

    /// Removes the segments without a record after `zxid` and returns their names.
    pub fn retire(&mut self, zxid: Zxid) -> Vec<String> {
        let names: Vec<String> = self.covered(zxid).map(|c| names::segment(c.id)).collect();
        self.layout.closed.drain(..names.len());
        names
    }

    /// Starts the next command if possible.
    pub fn start_next(&mut self, jobs: &mut Jobs, out: &mut StoreOut) {
        // One job at a time. Each record and header states that the log before its batch is
        // durable, so with two jobs in flight a power loss would look like corruption.
        while matches!(self.work, LogWork::Idle) {
            match self.queue.front() {
                None => {
                    // The commands that were waiting for space may have been dropped.
                    self.full = false;
                    return;
                }
                Some(LogCommand::Append(_)) if self.is_delayed => return,
                Some(LogCommand::Append(_)) if self.layout.active_end >= self.segment_bytes => {
                    self.open(OpenReason::Roll, None, jobs, out);
                }
                Some(LogCommand::Append(_)) => self.begin_batch(jobs, out),
                Some(LogCommand::Truncate { after }) if *after == self.layout.last => {
                    let after = *after;
                    self.queue.pop_front();
                    self.report_truncation(after, out);
                }
                Some(LogCommand::Truncate { after }) => {
                    self.open(OpenReason::Truncate(*after), None, jobs, out);
                }
                Some(LogCommand::Install { zxid }) => {
                    let zxid = *zxid;
                    // The new segment discards the old log. If the snapshot were not durable first,
                    // a power loss would leave neither.
                    let Some(generation) = self.installable.take() else {
                        return;
                    };
                    self.open(OpenReason::Install { zxid, generation }, None, jobs, out);
                }
            }
        }
    }

    /// Retries after a disk-full error.
    pub fn timer(&mut self, now: Mono, jobs: &mut Jobs, out: &mut StoreOut) {
        if let LogWork::Full {
            until,
            reason,
            leftover,
        } = self.work
            && until <= now
        {
            self.open(reason, leftover, jobs, out);
        }
    }

    /// Handles a finished job. Returns `None` if the job belongs to another module, and an error if
    /// the store must stop. `Ok(Some)` holds the zxid of a snapshot that has just replaced the log.
    pub fn finished(
        &mut self,
        job: JobId,
        result: &JobResult,
        now: Mono,
        jobs: &mut Jobs,
        out: &mut StoreOut,
    ) -> Option<Result<Option<Zxid>, StoreError>> {
        let current_job = match &self.work {
            LogWork::Batch { job, .. }
            | LogWork::Opening { job, .. }
            | LogWork::Clearing { job, .. } => Some(*job),
            LogWork::Idle | LogWork::Full { .. } => None,
        };
        if current_job != Some(job) {
            return None;
        }
        let work = std::mem::replace(&mut self.work, LogWork::Idle);
        Some(match (work, result) {
            (LogWork::Batch { entries, .. }, Ok(_)) => {
                // Only now has the sync returned. An earlier acknowledgement could commit an entry
                // that a power loss then removes from the quorum.
                self.batch_durable(&entries, out);
                Ok(None)
            }
            (LogWork::Opening { header, reason, .. }, Ok(_)) => {
                self.opened(header, reason, jobs, out);
                Ok(None)
            }
            (LogWork::Clearing { reason, .. }, Ok(_)) => Ok(self.cleared(reason, out)),
            (LogWork::Batch { entries, .. }, Err(failure)) if failure.no_space() => {
                for entry in entries.into_iter().rev() {
                    self.queue.push_front(LogCommand::Append(entry));
                }
                self.no_space(OpenReason::AfterFullDisk, None, now);
                Ok(None)
            }
            (LogWork::Opening { header, reason, .. }, Err(failure)) if failure.no_space() => {
                self.no_space(reason, Some(header.id), now);
                Ok(None)
            }
            // After a failed sync the kernel marks the pages clean. A retry would succeed without
            // writing them, and the server would acknowledge entries that are not on disk.
            (
                LogWork::Batch { .. } | LogWork::Opening { .. } | LogWork::Clearing { .. },
                Err(failure),
            ) => Err(failure.fatal("log")),
            (LogWork::Idle | LogWork::Full { .. }, _) => unreachable!("no job is in flight"),
        })
    }

    /// The last zxid that is on disk or is being written. Queued commands are not counted.
    fn written_last(&self) -> Zxid {
        match &self.work {
            LogWork::Batch { entries, .. } => entries.last().map_or(self.layout.last, |e| e.zxid),
            LogWork::Idle
            | LogWork::Opening { .. }
            | LogWork::Clearing { .. }
            | LogWork::Full { .. } => self.layout.last,
        }
    }

    fn begin_batch(&mut self, jobs: &mut Jobs, out: &mut StoreOut) {
        let start = self.layout.active_end;
        let mut bytes = 0;
        let mut entries = Vec::new();
        let batch_bytes_max = self.config.batch_bytes_max;
        // A server cannot vote until it has written what was committed without it, so that must take few
        // syncs. A disk that is short of space needs small steps instead.
        let is_restricted = self.segment_bytes < self.config.segment_bytes;
        let catch_up_bytes_max = if is_restricted {
            0
        } else {
            CATCH_UP_BATCHES * batch_bytes_max
        };
        let fits = |entry: &Entry, bytes| {
            bytes < batch_bytes_max || entry.zxid <= self.committed && bytes < catch_up_bytes_max
        };
        while let Some(LogCommand::Append(entry)) = self
            .queue
            .pop_front_if(|c| matches!(c, LogCommand::Append(entry) if fits(entry, bytes)))
        {
            bytes += record::span(entry.payload.len()) as usize;
            entries.push(entry);
        }
        assert!(!entries.is_empty(), "an empty batch");
        let mut data = BytesMut::with_capacity(bytes);
        for entry in &entries {
            let position = LogPosition {
                segment: self.layout.active.id,
                offset: start + data.len() as u64,
            };
            record::encode(&mut data, position, start, entry);
        }
        let file = names::segment(self.layout.active.id);
        let zeroes = self.fill(&file, start, data.len() as u64);
        let write = DiskOp::Write {
            file: file.clone(),
            offset: start,
            data: data.freeze(),
        };
        let sync = DiskOp::Sync { file };
        let job = match zeroes {
            None => jobs.all(DiskLane::Log, [write, sync], out),
            Some(zeroes) => {
                // The zeroes cover the batch's range, so they would erase it if they came second.
                let steps = vec![zeroes, JobStep::all(vec![write, sync])];
                jobs.start(DiskLane::Log, steps, out)
            }
        };
        self.work = LogWork::Batch { job, entries };
    }

    /// Preallocates space with zeroes if this batch extends past the preallocated range. A sync
    /// takes half the time when it need not change the file's length or allocate blocks. The zeroes
    /// begin at `start`, the offset of the batch, rather than after the batch. If the disk fills up
    /// during the preallocation, the last free blocks then go to the batch.
    ///
    /// A large batch preallocates nothing, because writing its range twice costs more than the
    /// slower sync. Recovery does not rely on the zeroes: a record's checksum covers its position.
    fn fill(&mut self, file: &str, start: u64, len: u64) -> Option<JobStep> {
        let end = start + len;
        let until = (start + ZEROES.len() as u64).min(self.segment_bytes);
        if end <= self.filled || until <= end || len >= self.config.large_batch_bytes {
            return None;
        }
        self.filled = until;
        Some(JobStep::best_effort(vec![DiskOp::Write {
            file: file.to_owned(),
            offset: start,
            data: Bytes::from_static(&ZEROES[..(until - start) as usize]),
        }]))
    }

    fn batch_durable(&mut self, entries: &[Entry], out: &mut StoreOut) {
        for entry in entries {
            assert!(self.layout.last.precedes(entry.zxid), "a gap in the log");
            self.layout.last = entry.zxid;
            let bytes = record::span(entry.payload.len());
            self.layout.active_end += bytes;
            self.logged_bytes += bytes;
            self.queued_bytes -= bytes;
            self.memory_bytes -= entry.memory_bytes();
            self.index.push_back(Indexed {
                zxid: entry.zxid,
                end: LogPosition {
                    segment: self.layout.active.id,
                    offset: self.layout.active_end,
                },
            });
        }
        self.full = false;
        self.report_durable(out);
    }

    fn report_durable(&mut self, out: &mut StoreOut) {
        let upto = self
            .limit
            .map_or(self.layout.last, |l| l.min(self.layout.last));
        if upto > self.reported {
            self.reported = upto;
            out.events.push(LogEvent::Durable { upto }.into());
        }
    }

    /// Creates a new segment. `leftover` is the segment of a failed attempt.
    fn open(
        &mut self,
        reason: OpenReason,
        leftover: Option<u64>,
        jobs: &mut Jobs,
        out: &mut StoreOut,
    ) {
        assert!(
            matches!(self.work, LogWork::Idle | LogWork::Full { .. }),
            "a segment is opened while a write is in flight"
        );
        let id = self.layout.next_segment;
        self.layout.next_segment += 1;
        let head = &self.layout.active;
        let end = LogPosition {
            segment: head.id,
            offset: self.layout.active_end,
        };
        let (follows, base, generation) = match reason {
            // If the active segment is empty, the new segment replaces it instead of following it,
            // so that the retries do not accumulate files.
            OpenReason::AfterFullDisk if end.offset == HEADER_BYTES => {
                (head.follows, head.base, head.generation)
            }
            OpenReason::Roll | OpenReason::AfterFullDisk => {
                (end, self.layout.last, head.generation)
            }
            OpenReason::Truncate(after) => (self.end_of(after), after, head.generation),
            OpenReason::Install { zxid, generation } => (LogPosition::NONE, zxid, generation),
        };
        let header = SegmentHeader {
            id,
            generation,
            follows,
            base,
            sealed: 0,
        };
        let EncodedSegment { header, data, .. } = header.encode_with(&[]);
        let mut steps = Vec::new();
        if reason == OpenReason::AfterFullDisk {
            // The bytes of the failed batch are obsolete. Removing them may free enough space.
            steps.push(JobStep::best_effort(vec![DiskOp::Truncate {
                file: names::segment(head.id),
                len: self.layout.active_end,
            }]));
        }
        let leftovers = leftover.map(|id| [names::segment_temp(id), names::segment(id)]);
        steps.push(delete_files(leftovers.into_iter().flatten()));
        steps.extend(open_steps(&header, data));
        let job = jobs.start(DiskLane::Log, steps, out);
        self.work = LogWork::Opening {
            job,
            header,
            reason,
        };
    }

    fn end_of(&self, zxid: Zxid) -> LogPosition {
        if zxid == self.layout.floor {
            return self.layout.floor_end;
        }
        let at = self.index.binary_search_by_key(&zxid, |i| i.zxid);
        self.index[at.expect("the zxid is in the log")].end
    }

    fn no_space(&mut self, reason: OpenReason, leftover: Option<u64>, now: Mono) {
        self.full = true;
        self.work = LogWork::Full {
            until: now.plus_ms(LOG_RETRY_MS),
            reason,
            leftover,
        };
    }

    /// Switches to the new segment, which is durable. Data outside its chain is now obsolete.
    fn opened(
        &mut self,
        header: SegmentHeader,
        reason: OpenReason,
        jobs: &mut Jobs,
        out: &mut StoreOut,
    ) {
        let layout = &mut self.layout;
        assert!(header.id > layout.active.id, "a segment id is reused");
        if reason == OpenReason::AfterFullDisk && header.follows.segment != layout.active.id {
            let replaced = delete_files([names::segment(layout.active.id)]);
            jobs.start(DiskLane::Log, vec![replaced], out);
        } else {
            layout.closed.push(Closed {
                id: layout.active.id,
                base: layout.active.base,
                end: layout.active_end,
            });
        }
        layout.active = header;
        layout.active_end = header.sealed;
        self.filled = header.sealed;
        match reason {
            OpenReason::Roll | OpenReason::AfterFullDisk => {}
            OpenReason::Truncate(_) | OpenReason::Install { .. } => {
                // Delete only now that the new header is durable. Until then recovery follows the
                // old chain, and would report the missing records as corruption.
                let steps = self.clear_obsolete();
                let job = jobs.start(DiskLane::Log, steps, out);
                self.work = LogWork::Clearing { job, reason };
            }
        }
    }

    /// Forgets the obsolete segments. Returns the steps that delete them and truncate the active
    /// segment's predecessor.
    fn clear_obsolete(&mut self) -> Vec<JobStep> {
        let layout = &mut self.layout;
        let follows = layout.active.follows;
        layout.last = layout.active.base;
        self.index
            .truncate(self.index.partition_point(|i| i.zxid <= layout.last));
        let (kept, obsolete): (Vec<Closed>, Vec<Closed>) =
            layout.closed.iter().partition(|c| c.id <= follows.segment);
        layout.closed = kept;
        let mut steps = Vec::new();
        if let Some(last) = layout.closed.last_mut().filter(|c| c.id == follows.segment)
            && last.end > follows.offset
        {
            last.end = follows.offset;
            // The new segment's header already excludes these bytes from the log.
            steps.push(truncate_file(follows).ignore_no_space());
        }
        steps.push(delete_files(obsolete.iter().map(|c| names::segment(c.id))));
        steps.push(JobStep::all(vec![DiskOp::SyncDir]));
        steps
    }

    fn cleared(&mut self, reason: OpenReason, out: &mut StoreOut) -> Option<Zxid> {
        self.full = false;
        let command = self.queue.pop_front();
        assert!(
            matches!(
                command,
                Some(LogCommand::Truncate { .. } | LogCommand::Install { .. })
            ),
            "records were removed without a command"
        );
        match reason {
            OpenReason::Truncate(after) => {
                self.report_truncation(after, out);
                None
            }
            OpenReason::Install { zxid, .. } => {
                // All indexed records are obsolete, including those older than the snapshot.
                self.index.clear();
                self.layout.floor = zxid;
                self.layout.floor_end = LogPosition::NONE;
                self.reported = zxid;
                self.lift_limit();
                out.events.push(LogEvent::Installed { zxid }.into());
                Some(zxid)
            }
            OpenReason::Roll | OpenReason::AfterFullDisk => {
                unreachable!("no data becomes obsolete")
            }
        }
    }

    fn report_truncation(&mut self, last: Zxid, out: &mut StoreOut) {
        if self.reported < last && self.limit.is_none_or(|l| last <= l) {
            self.report_durable(out);
        }
        self.lift_limit();
        // A later truncation may remove more, and the entries that follow it are not durable yet.
        let kept = self.limit.map_or(last, |limit| limit.min(last));
        self.reported = self.reported.max(kept);
        out.events.push(LogEvent::Truncated { last }.into());
    }

    fn lift_limit(&mut self) {
        let truncation_pending = self
            .queue
            .iter()
            .any(|c| !matches!(c, LogCommand::Append(_)));
        if !truncation_pending {
            self.limit = None;
        }
    }
}

/// Steps that write a new segment and then give it its name.
pub(super) fn open_steps(header: &SegmentHeader, data: Bytes) -> Vec<JobStep> {
    replace_file(
        &names::segment(header.id),
        names::segment_temp(header.id),
        data,
    )
}

/// A step that durably removes everything after `end` in its segment.
pub(super) fn truncate_file(end: LogPosition) -> JobStep {
    let file = names::segment(end.segment);
    assert!(
        end.offset >= HEADER_BYTES,
        "truncation of a segment's header"
    );
    JobStep::all(vec![
        DiskOp::Truncate {
            file: file.clone(),
            len: end.offset,
        },
        DiskOp::Sync { file },
    ])
}
