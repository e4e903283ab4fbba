//! The high-water mark: a small file that records how far the log was durable.
//!
//! The mark is written with a delay, so it is a lower bound: a log that ends before it has lost its
//! tail (row D14 in `docs/sim/fault-model.md`), but a log that reaches it may still
//! lack records. The file has two slots, a page apart, that are written alternately. A truncation
//! need not update the mark, because every truncation starts a new segment, and recovery ignores a
//! mark that points into a segment that is no longer active.

use super::interface::{StoreError, StoreOut};
use super::jobs::{JobId, JobResult, Jobs};
use super::names::{MARK, NUMBER_END};
use super::record::{LogPosition, u64_at};
use super::version::version_of;
use crate::base::disk::{DiskLane, DiskOp};
use crate::base::ids::Zxid;
use crate::base::limits::LOG_MARK_MS;
use crate::base::time::Mono;
use bytes::{BufMut, Bytes, BytesMut};

/// Length of the file, bytes.
pub(super) const FILE_BYTES: u64 = SLOT_AT[1] + SLOT_BYTES;

const SLOT_AT: [u64; 2] = [0, 4096];
/// Length of one slot, bytes.
pub const SLOT_BYTES: u64 = 56;
const MAGIC: u64 = 0x0031_4b52_4d4b_4700;
pub(super) const VERSION: u32 = 1;

fn slots(file: &[u8]) -> impl Iterator<Item = &[u8]> {
    SLOT_AT
        .iter()
        .filter_map(|at| file.get(*at as usize..(at + SLOT_BYTES) as usize))
}

/// Returns the highest format version among the intact slots.
pub(super) fn format_of(file: &[u8]) -> Option<u32> {
    slots(file).filter_map(|slot| version_of(slot, MAGIC)).max()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct HighWaterMark {
    pub seq: u64,
    /// The log was durable up to here; [`LogPosition::NONE`] when nothing is known.
    pub position: LogPosition,
    /// The last zxid before that position.
    pub zxid: Zxid,
    /// Everything up to here was known to be committed.
    pub committed: Zxid,
}

impl HighWaterMark {
    fn encode(&self, buf: &mut BytesMut) {
        let begin = buf.len();
        buf.put_u64_le(MAGIC);
        buf.put_u32_le(VERSION);
        buf.put_u64_le(self.seq);
        buf.put_u64_le(self.position.segment);
        buf.put_u64_le(self.position.offset);
        buf.put_u64_le(self.zxid.0);
        buf.put_u64_le(self.committed.0);
        let crc = crc32fast::hash(&buf[begin..]);
        buf.put_u32_le(crc);
    }

    /// The content of the file, with this mark in both slots.
    pub fn file(&self) -> Bytes {
        let mut buf = BytesMut::with_capacity(FILE_BYTES as usize);
        self.encode(&mut buf);
        buf.put_bytes(0, SLOT_AT[1] as usize - buf.len());
        self.encode(&mut buf);
        buf.freeze()
    }

    fn decode(bytes: &[u8]) -> Option<HighWaterMark> {
        let good = version_of(bytes, MAGIC) == Some(VERSION);
        let mark = HighWaterMark {
            seq: u64_at(bytes, 12),
            position: LogPosition {
                segment: u64_at(bytes, 20),
                offset: u64_at(bytes, 28),
            },
            zxid: Zxid(u64_at(bytes, 36)),
            committed: Zxid(u64_at(bytes, 44)),
        };
        (good && mark.seq.max(mark.position.segment) < NUMBER_END).then_some(mark)
    }

    /// Returns the newer valid slot of the file.
    pub fn read(file: &[u8]) -> Option<HighWaterMark> {
        slots(file)
            .filter_map(HighWaterMark::decode)
            .max_by_key(|mark| mark.seq)
    }
}

/// Writes the mark while the store runs.
#[derive(Clone, Debug)]
pub(super) struct HighWaterMarkWriter {
    written: HighWaterMark,
    /// The position in the slot that does not hold `written`.
    other_slot: LogPosition,
    /// The commit index for the next mark.
    pub committed: Zxid,
    due: Option<Mono>,
    job: Option<(JobId, HighWaterMark)>,
}

impl HighWaterMarkWriter {
    /// Creates the writer. `written` is the mark that recovery wrote.
    pub fn new(written: HighWaterMark) -> HighWaterMarkWriter {
        HighWaterMarkWriter {
            written,
            other_slot: written.position,
            committed: written.committed,
            due: None,
            job: None,
        }
    }

    /// Returns true if both slots hold `position`, and otherwise schedules another write.
    pub fn flush(&mut self, position: LogPosition, now: Mono) -> bool {
        let is_flushed = self.written.position == position && self.other_slot == position;
        if !is_flushed {
            self.due.get_or_insert(now);
        }
        is_flushed
    }

    /// Notes that the log is durable up to `position`.
    pub fn durable(&mut self, position: LogPosition, now: Mono) {
        let written = (self.written.position, self.written.committed);
        if written != (position, self.committed) && self.due.is_none() {
            self.due = Some(now.plus_ms(LOG_MARK_MS));
        }
    }

    /// The time at which [`HighWaterMarkWriter::timer`] must next be called.
    pub fn deadline(&self) -> Option<Mono> {
        if self.job.is_none() { self.due } else { None }
    }

    /// Writes the mark when it is due. `position` and `zxid` are durable.
    pub fn timer(
        &mut self,
        now: Mono,
        (position, zxid): (LogPosition, Zxid),
        jobs: &mut Jobs,
        out: &mut StoreOut,
    ) {
        if self.job.is_some() || self.due.is_none_or(|at| at > now) {
            return;
        }
        self.due = None;
        let mark = HighWaterMark {
            seq: self.written.seq + 1,
            position,
            zxid,
            committed: self.committed,
        };
        let mut data = BytesMut::with_capacity(SLOT_BYTES as usize);
        mark.encode(&mut data);
        let ops = [
            DiskOp::Write {
                file: MARK.to_owned(),
                // Never overwrite the newest mark. If this write is torn, recovery needs that mark
                // to notice that acknowledged entries are missing.
                offset: SLOT_AT[(mark.seq % 2) as usize],
                data: data.freeze(),
            },
            DiskOp::Sync {
                file: MARK.to_owned(),
            },
        ];
        self.job = Some((jobs.all(DiskLane::Mark, ops, out), mark));
    }

    /// Handles a finished job. Returns `None` if the job belongs to another module, and an error if
    /// the store must stop. A full disk is not an error, because the mark is allowed to lag.
    pub fn finished(
        &mut self,
        job: JobId,
        result: &JobResult,
        now: Mono,
    ) -> Option<Result<(), StoreError>> {
        let (_, mark) = self.job.take_if(|(id, _)| *id == job)?;
        match result {
            Ok(_) => {
                self.other_slot = self.written.position;
                self.written = mark;
            }
            Err(failure) if failure.no_space() => {
                // The slot may be half written, so the next attempt must use the same one.
                self.due = Some(now.plus_ms(LOG_MARK_MS));
            }
            Err(failure) => return Some(Err(failure.fatal(MARK))),
        }
        Some(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(seq: u64) -> HighWaterMark {
        HighWaterMark {
            seq,
            position: LogPosition {
                segment: 2,
                offset: 96,
            },
            zxid: Zxid(5),
            committed: Zxid(4),
        }
    }

    #[test]
    fn a_corrupt_slot_falls_back_to_the_other() {
        let file = mark(4).file();
        assert_eq!(file.len() as u64, FILE_BYTES);
        for at in SLOT_AT {
            for bit in 0..SLOT_BYTES as usize * 8 {
                let mut bad = file.to_vec();
                bad[at as usize + bit / 8] ^= 1 << (bit % 8);
                assert_eq!(
                    HighWaterMark::read(&bad),
                    Some(mark(4)),
                    "slot {at} bit {bit}"
                );
            }
        }
        assert_eq!(
            HighWaterMark::read(&file[..SLOT_BYTES as usize]),
            Some(mark(4))
        );
        assert_eq!(HighWaterMark::read(&[]), None);
    }
}
