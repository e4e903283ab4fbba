//! The epoch record: the epochs this server has promised, in two files with checksums.
//!
//! While the store runs, the two copies are overwritten sequentially, the second only after the
//! first is durable, so a power loss corrupts at most one of them. Both are durable before
//! [`LogEvent::EpochsDurable`], so one corrupt copy loses no promise (row D12 of the fault model in
//! `docs/sim/fault-model.md`). The second file is created only after the first is durable, so its
//! existence proves that promises were made.
//!
//! In ZooKeeper: the files `acceptedEpoch` and `currentEpoch`.

use super::interface::{EpochRecord, LogEvent, StoreError, StoreOut};
use super::jobs::{JobId, JobResult, JobStep, Jobs, replace_file};
use super::names::{self, EPOCH_A, EPOCH_B, NUMBER_END};
use super::record::{u32_at, u64_at};
use super::version::version_of;
use crate::base::disk::{DiskLane, DiskOp};
use crate::base::ids::{EnsembleId, Epoch, Incarnation, ProcessId, ServerId};
use crate::base::limits::LOG_RETRY_MS;
use crate::base::time::Mono;
use crate::members::{Fingerprint, KnownFiles};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::VecDeque;

/// Maximum size of a copy in any format version, in bytes.
pub(super) const COPY_BYTES_MAX: u64 = 512;

const COPY_BYTES: usize = 124;
const MAGIC: u64 = 0x0031_4f50_454b_4700;
/// The format version of the whole data directory.
pub(super) const FORMAT: u32 = 4;

/// Returns the format version of an intact copy.
pub(super) fn format_of(bytes: &[u8]) -> Option<u32> {
    version_of(bytes, MAGIC)
}

/// One copy: a record and its sequence number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct EpochCopy {
    pub seq: u64,
    pub record: EpochRecord,
}

impl EpochCopy {
    pub fn encode(&self) -> Bytes {
        let record = &self.record;
        let flags = [
            record.is_sole_voter,
            record.was_member,
            record.is_claimed,
            record.is_retired,
            record.has_met_peers,
            record.server.is_some(),
            record.has_lost_data,
            record.files.is_disputed,
        ];
        let flags = flags
            .iter()
            .rfold(0, |bits, flag| bits << 1 | u16::from(*flag));
        let mut buf = BytesMut::with_capacity(COPY_BYTES);
        buf.put_u64_le(MAGIC);
        buf.put_u32_le(FORMAT);
        buf.put_u16_le(flags);
        buf.put_u16_le(record.server.map_or(0, |server| server.0));
        buf.put_u64_le(self.seq);
        buf.put_u32_le(record.accepted.0);
        buf.put_u32_le(record.current.0);
        buf.put_i64_le(record.incarnation.map_or(0, Incarnation::to_wire));
        buf.put_i64_le(record.ensemble.map_or(0, EnsembleId::to_wire));
        buf.put_i64_le(record.files.deployment.map_or(0, ProcessId::to_wire));
        for file in record.files.fingerprints {
            buf.put_u64_le(file.map_or(0, |file| file.0));
        }
        let crc = crc32fast::hash(&buf);
        buf.put_u32_le(crc);
        buf.freeze()
    }

    /// Decodes a copy. Returns `None` if it is corrupt or has an unsupported format version.
    pub fn decode(bytes: &[u8]) -> Option<EpochCopy> {
        let is_good = format_of(bytes) == Some(FORMAT)
            && bytes.len() == COPY_BYTES
            && u64_at(bytes, 16) < NUMBER_END;
        let flag = |bit: u32| u32_at(bytes, 12) >> bit & 1 == 1;
        let file = |index: usize| {
            let hash = u64_at(bytes, 56 + 8 * index);
            (hash != 0).then_some(Fingerprint(hash))
        };
        is_good.then(|| EpochCopy {
            seq: u64_at(bytes, 16),
            record: EpochRecord {
                accepted: Epoch(u32_at(bytes, 24)),
                current: Epoch(u32_at(bytes, 28)),
                incarnation: Incarnation::from_wire(u64_at(bytes, 32) as i64),
                ensemble: EnsembleId::from_wire(u64_at(bytes, 40) as i64),
                is_sole_voter: flag(0),
                was_member: flag(1),
                is_claimed: flag(2),
                is_retired: flag(3),
                has_met_peers: flag(4),
                has_lost_data: flag(6),
                files: KnownFiles {
                    deployment: ProcessId::from_wire(u64_at(bytes, 48) as i64),
                    fingerprints: std::array::from_fn(file),
                    is_disputed: flag(7),
                },
                server: flag(5).then(|| ServerId(u16::from_le_bytes([bytes[14], bytes[15]]))),
            },
        })
    }
}

pub(super) fn newest(a: Option<EpochCopy>, b: Option<EpochCopy>) -> Option<EpochCopy> {
    match (a, b) {
        (Some(a), Some(b)) if b.seq > a.seq => Some(b),
        (Some(a), _) => Some(a),
        (None, b) => b,
    }
}

/// Steps that replace both files with new ones. Recovery does not reuse the old files, because an
/// earlier process may have left their content or their names visible but not durable (rows D1,
/// D5).
pub(super) fn rewrite_steps(copy: &EpochCopy) -> Vec<JobStep> {
    let mut steps = replace_file(EPOCH_A, names::temp(EPOCH_A), copy.encode());
    steps.extend(replace_file(EPOCH_B, names::temp(EPOCH_B), copy.encode()));
    steps
}

/// Writes epoch records while the store runs.
#[derive(Clone, Debug, Default)]
pub(super) struct EpochSaver {
    seq: u64,
    /// True once both files exist, so that they can be overwritten.
    in_place: bool,
    /// True once the first file durably holds the record being saved. A retry must not overwrite it
    /// again, because the failed write may have torn the second file.
    is_first_durable: bool,
    waiting: VecDeque<EpochRecord>,
    job: Option<JobId>,
    retry_at: Option<Mono>,
    full: bool,
    /// True if a failed attempt to create the files may have left temporary files behind.
    temps_left: bool,
}

impl EpochSaver {
    /// Creates the writer. `found` is the newer copy that recovery found and wrote to both files.
    pub fn new(found: Option<EpochCopy>) -> EpochSaver {
        EpochSaver {
            seq: found.map_or(0, |c| c.seq),
            in_place: found.is_some(),
            ..EpochSaver::default()
        }
    }

    /// Writes a record. Records become durable in the order given.
    pub fn save(&mut self, record: EpochRecord, jobs: &mut Jobs, out: &mut StoreOut) {
        self.waiting.push_back(record);
        self.start_next(jobs, out);
    }

    /// True from the first disk-full error until a record is durable.
    pub fn full(&self) -> bool {
        self.full
    }

    /// The time at which [`EpochSaver::timer`] must next be called.
    pub fn deadline(&self) -> Option<Mono> {
        self.retry_at
    }

    /// Retries after a disk-full error.
    pub fn timer(&mut self, now: Mono, jobs: &mut Jobs, out: &mut StoreOut) {
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = None;
            self.start_next(jobs, out);
        }
    }

    /// Handles a finished job. Returns `None` if the job belongs to another module, and an error if
    /// the store must stop.
    pub fn finished(
        &mut self,
        job: JobId,
        result: &JobResult,
        now: Mono,
        jobs: &mut Jobs,
        out: &mut StoreOut,
    ) -> Option<Result<(), StoreError>> {
        if self.job != Some(job) {
            return None;
        }
        self.job = None;
        match result {
            Ok(_) if self.in_place && !self.is_first_durable => {
                self.is_first_durable = true;
                self.start_next(jobs, out);
            }
            Ok(_) => {
                self.seq += 1;
                self.is_first_durable = false;
                self.in_place = true;
                self.full = false;
                let record = self.waiting.pop_front().expect("the record just saved");
                // Both copies are durable. If only one were, its corruption would bring back the
                // previous record, and the server could follow a leader that it has promised to
                // reject.
                out.events.push(LogEvent::EpochsDurable(record).into());
                self.start_next(jobs, out);
            }
            // Retrying is safe, because the other copy is durable and this one is rewritten, not
            // merely synced again.
            Err(failure) if failure.no_space() => {
                self.temps_left = !self.in_place;
                self.full = true;
                self.retry_at = Some(now.plus_ms(LOG_RETRY_MS));
            }
            Err(failure) => return Some(Err(failure.fatal("epochs"))),
        }
        Some(Ok(()))
    }

    fn start_next(&mut self, jobs: &mut Jobs, out: &mut StoreOut) {
        let Some(record) = self.waiting.front() else {
            return;
        };
        if self.job.is_some() || self.retry_at.is_some() {
            return;
        }
        let copy = EpochCopy {
            seq: self.seq + 1,
            record: *record,
        };
        // One copy at a time. A power loss during concurrent writes could tear both, and lose every
        // promise.
        let steps = if self.is_first_durable {
            overwrite(EPOCH_B, &copy)
        } else if self.in_place {
            overwrite(EPOCH_A, &copy)
        } else {
            self.create(&copy)
        };
        self.job = Some(jobs.start(DiskLane::Log, steps, out));
    }

    fn create(&mut self, copy: &EpochCopy) -> Vec<JobStep> {
        let mut steps = Vec::new();
        if std::mem::take(&mut self.temps_left) {
            let temps = [EPOCH_A, EPOCH_B].map(names::temp);
            steps.push(JobStep::remove(temps.map(|file| DiskOp::Delete { file })));
            steps.push(JobStep::all(vec![DiskOp::SyncDir]));
        }
        steps.extend(rewrite_steps(copy));
        steps
    }
}

fn overwrite(file: &str, copy: &EpochCopy) -> Vec<JobStep> {
    let write = DiskOp::Write {
        file: file.into(),
        offset: 0,
        data: copy.encode(),
    };
    let sync = DiskOp::Sync { file: file.into() };
    vec![JobStep::all(vec![write, sync])]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(seq: u64) -> EpochCopy {
        EpochCopy {
            seq,
            record: EpochRecord {
                accepted: Epoch(9),
                current: Epoch(8),
                incarnation: Some(Incarnation::new(7)),
                ensemble: Some(EnsembleId::new(6)),
                server: Some(ServerId(300)),
                is_claimed: true,
                files: KnownFiles {
                    deployment: Some(ProcessId::new(5)),
                    fingerprints: std::array::from_fn(|index| {
                        (index != 3).then_some(Fingerprint(index as u64 + 1))
                    }),
                    is_disputed: true,
                },
                ..EpochRecord::default()
            },
        }
    }

    #[test]
    fn every_flipped_bit_of_a_copy_is_detected() {
        let bytes = copy(3).encode();
        assert_eq!(bytes.len(), COPY_BYTES);
        assert_eq!(EpochCopy::decode(&bytes), Some(copy(3)));
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(EpochCopy::decode(&bad), None, "bit {bit}");
        }
    }

    #[test]
    fn the_newer_valid_copy_wins() {
        let old = Some(copy(1));
        let new = Some(copy(2));
        assert_eq!(newest(old, new), new);
        assert_eq!(newest(new, old), new);
        assert_eq!(newest(None, old), old);
        assert_eq!(newest(new, None), new);
        assert_eq!(newest(None, None), None);
    }
}
