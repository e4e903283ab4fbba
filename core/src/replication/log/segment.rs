//! The header of a log segment, and the scan for all valid records in it.
//!
//! The header names the segment's predecessor: a position in an earlier segment, and the zxid of
//! the record that ends there. A segment is written as a temporary file, and gets its final name
//! only when its initial content is durable. Each of these operations is therefore atomic:
//!
//! * Rolling over a full segment: the new segment follows the end of the full one.
//! * Truncation (TRUNC): the new segment follows an earlier position, and everything in between is
//!   obsolete.
//! * Installing a leader's snapshot: the new segment has no predecessor, and all older segments are
//!   obsolete.
//!
//! The segment with the greatest id is the active one. The log consists of that segment and its
//! chain of predecessors. An obsolete segment that reappears after a power loss, because its
//! deletion was not durable, is not in that chain.
//!
//! The header's `sealed` field is the length that was durable when the segment got its name (see
//! `repair`). A record that is missing before that offset was therefore corrupted, not torn by a
//! power loss.

use super::names::NUMBER_END;
use super::record::{self, ALIGN, LogPosition, u64_at};
use super::version::version_of;
use crate::base::ids::Zxid;
use crate::committed_log::Entry;
use bytes::{BufMut, Bytes, BytesMut};

/// Length of the header, and offset of the first record, bytes.
pub(super) const HEADER_BYTES: u64 = 96;

const MAGIC: u64 = 0x0031_474f_4c4b_4700;
pub(super) const VERSION: u32 = 1;
const CRC_END: usize = 68;

/// Returns the format version of a segment whose header is intact.
pub(super) fn format_of(file: &[u8]) -> Option<u32> {
    version_of(file.get(..CRC_END)?, MAGIC)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentHeader {
    /// The segment id, which is never reused within a directory.
    pub id: u64,
    /// Increases whenever the log is replaced, for example by a leader's snapshot. Only snapshots
    /// of the same generation belong to this log.
    pub generation: u64,
    /// The position in an earlier segment at which this one continues the log;
    /// [`LogPosition::NONE`] when `base` is the zxid of a snapshot, or zero.
    pub follows: LogPosition,
    /// The zxid before the first record.
    pub base: Zxid,
    /// Length that was durable when the segment got its name, bytes.
    pub sealed: u64,
}

/// The initial contents of a segment file.
pub struct EncodedSegment {
    pub header: SegmentHeader,
    pub data: Bytes,
    /// The end offset of each record.
    pub ends: Vec<u64>,
}

impl SegmentHeader {
    /// Encodes a new segment: this header with `sealed` filled in, followed by the `carried`
    /// records.
    pub fn encode_with(mut self, carried: &[Entry]) -> EncodedSegment {
        let mut records = BytesMut::new();
        let mut ends = Vec::with_capacity(carried.len());
        for entry in carried {
            let position = LogPosition {
                segment: self.id,
                offset: HEADER_BYTES + records.len() as u64,
            };
            record::encode(&mut records, position, 0, entry);
            ends.push(HEADER_BYTES + records.len() as u64);
        }
        self.sealed = HEADER_BYTES + records.len() as u64;
        let mut buf = BytesMut::with_capacity(self.sealed as usize);
        buf.put_u64_le(MAGIC);
        buf.put_u32_le(VERSION);
        buf.put_u32_le(0);
        buf.put_u64_le(self.id);
        buf.put_u64_le(self.generation);
        buf.put_u64_le(self.follows.segment);
        buf.put_u64_le(self.follows.offset);
        buf.put_u64_le(self.base.0);
        buf.put_u64_le(self.sealed);
        let crc = crc32fast::hash(&buf);
        buf.put_u32_le(crc);
        buf.put_bytes(0, HEADER_BYTES as usize - buf.len());
        buf.put_slice(&records);
        EncodedSegment {
            header: self,
            data: buf.freeze(),
            ends,
        }
    }

    /// Reads the header of segment `id`. Returns `None` if it is corrupt or belongs to another
    /// segment.
    pub fn decode(bytes: &[u8], id: u64) -> Option<SegmentHeader> {
        let bytes = bytes.get(..HEADER_BYTES as usize)?;
        if format_of(bytes) != Some(VERSION) {
            return None;
        }
        let header = SegmentHeader {
            id: u64_at(bytes, 16),
            generation: u64_at(bytes, 24),
            follows: LogPosition {
                segment: u64_at(bytes, 32),
                offset: u64_at(bytes, 40),
            },
            base: Zxid(u64_at(bytes, 48)),
            sealed: u64_at(bytes, 56),
        };
        let is_valid = header.id == id && header.generation < NUMBER_END;
        is_valid.then_some(header)
    }
}

/// A valid record and its position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct FoundRecord {
    pub entry: Entry,
    pub start: u64,
    pub end: u64,
}

/// All valid records of a segment. `recovery_plan` decides whether any are missing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Scan {
    /// The records in order of offset. There may be gaps.
    pub found: Vec<FoundRecord>,
    /// The greatest `synced_upto` in any valid header: the segment was durable up to this offset.
    pub synced: u64,
    /// The greatest zxid in any valid header.
    pub zxid_max: Zxid,
    /// The end of the last unreadable sector.
    pub unreadable_end: u64,
    /// The offset after which the segment holds only zeroes.
    pub used: u64,
}

impl Scan {
    /// True if a record was appended after the segment was renamed to its final name. That proves
    /// that the rename was durable, because the writer appends only afterwards.
    pub fn appended(&self) -> bool {
        self.synced > 0
    }
}

/// Scans segment `id` from its first record to `limit`.
pub(super) fn scan(bytes: &[u8], id: u64, limit: u64, unreadable_end: u64) -> Scan {
    let mut scan = Scan {
        unreadable_end: unreadable_end.min(limit),
        ..Scan::default()
    };
    let end = limit.min(bytes.len() as u64);
    let zeroes_from = len_without_trailing_zeroes(bytes) as u64;
    let mut at = HEADER_BYTES;
    while at < end.min(zeroes_from) {
        let here = &bytes[at as usize..end as usize];
        let position = LogPosition {
            segment: id,
            offset: at,
        };
        let Some(head) = record::header(here, position) else {
            at += ALIGN;
            continue;
        };
        scan.synced = scan.synced.max(head.synced_upto);
        scan.zxid_max = scan.zxid_max.max(head.zxid);
        let next = at + record::span(head.len as usize);
        match record::body(here, &head) {
            Some(entry) => {
                scan.found.push(FoundRecord {
                    entry,
                    start: at,
                    end: next,
                });
                at = next;
            }
            // The length in a valid header is correct, but if the corrupt payload was overwritten
            // it may contain the start of another record. The scan therefore continues at the next
            // aligned offset.
            None => at += ALIGN,
        }
    }
    let last_end = scan.found.last().map_or(HEADER_BYTES, |found| found.end);
    scan.used = zeroes_from.max(last_end).max(unreadable_end);
    scan
}

/// The length up to the last non-zero byte. Preallocated space is skipped in blocks, because it
/// may be most of a segment.
fn len_without_trailing_zeroes(mut bytes: &[u8]) -> usize {
    while let Some(rest) = bytes.strip_suffix(&[0; 256]) {
        bytes = rest;
    }
    let not_zero = bytes.iter().rposition(|byte| *byte != 0);
    not_zero.map_or(0, |last| last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> SegmentHeader {
        SegmentHeader {
            id: 5,
            generation: 2,
            follows: LogPosition {
                segment: 4,
                offset: 160,
            },
            base: Zxid(10),
            sealed: 0,
        }
    }

    fn entry(zxid: u64, len: usize) -> Entry {
        Entry {
            zxid: Zxid(zxid),
            payload: Bytes::from(vec![zxid as u8; len]),
        }
    }

    #[test]
    fn header_round_trips_and_every_flipped_bit_is_detected() {
        let EncodedSegment {
            header: written,
            data: bytes,
            ..
        } = header().encode_with(&[]);
        assert_eq!(SegmentHeader::decode(&bytes, 5), Some(written));
        assert_eq!(SegmentHeader::decode(&bytes, 6), None);
        assert_eq!(SegmentHeader::decode(&bytes[..95], 5), None);
        for bit in 0..CRC_END * 8 {
            let mut bad = bytes.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHeader::decode(&bad, 5), None, "bit {bit}");
        }
    }

    #[test]
    fn scan_finds_valid_records_before_and_after_a_corrupt_one() {
        let carried = [entry(11, 40), entry(12, 40), entry(13, 3)];
        let EncodedSegment {
            data: bytes, ends, ..
        } = header().encode_with(&carried);
        let mut bad = bytes.to_vec();
        bad[ends[0] as usize + 2] ^= 1;
        let scan = scan(&Bytes::from(bad), 5, u64::MAX, 0);
        let zxids: Vec<u64> = scan.found.iter().map(|f| f.entry.zxid.0).collect();
        assert_eq!(zxids, [11, 13]);
        assert_eq!(scan.zxid_max, Zxid(13));
        assert!(!scan.appended());
    }

    #[test]
    fn scan_uses_the_intact_header_of_a_record_with_a_corrupt_payload() {
        let mut buf = BytesMut::from(&header().encode_with(&[]).data[..]);
        let position = LogPosition {
            segment: 5,
            offset: HEADER_BYTES,
        };
        record::encode(&mut buf, position, HEADER_BYTES, &entry(11, 8));
        let last = buf.len() - 1;
        buf[last] ^= 1;
        let scan = scan(&buf.freeze(), 5, u64::MAX, 0);
        assert!(scan.found.is_empty());
        assert_eq!((scan.synced, scan.zxid_max), (HEADER_BYTES, Zxid(11)));
    }

    #[test]
    fn scan_accepts_any_bytes() {
        for len in [0, 1, 95, 96, 97, 128, 131, 4096] {
            for fill in [0, 0x47, 0xff] {
                let bytes = Bytes::from(vec![fill; len]);
                assert!(scan(&bytes, 5, u64::MAX, 0).found.is_empty());
            }
        }
    }
}
