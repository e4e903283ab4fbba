//! Determines which bytes of a log may be corrupted, and whether a corruption is still on the disk.
//!
//! The simulator corrupts a log record only if a later record of the same segment proves that it
//! was durable, that is, if the `synced_upto` field of the later record is past the end of the
//! earlier one (rows D10 and D13 in `docs/sim/fault-model.md`). Without such proof,
//! corruption is indistinguishable from a torn last write (row D14).
//!
//! Segments are parsed according to `docs/internals/formats.md`, independently of the server's
//! code, so that a bug in the server cannot mask itself.

use gamekeeper_core::base::Zxid;
use std::ops::Range;

/// The position of the field *base* in a segment's header.
const BASE_FIELD: Range<usize> = 48..56;
const RECORD_MAGIC: [u8; 4] = 0x474b_5231_u32.to_le_bytes();
const HEAD_BYTES: usize = 32;
const ALIGN: usize = 8;
/// A block of preallocated space, which the search for records skips in one step.
const ZEROES: [u8; 64 * ALIGN] = [0; 64 * ALIGN];
/// Longest payload that is accepted.
const PAYLOAD_BYTES_MAX: usize = 4 << 20;

/// The header of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Head {
    begin: usize,
    end: usize,
    /// Bytes of payload.
    len: usize,
    zxid: Zxid,
    synced_upto: u64,
}

/// The headers of all records, in order.
fn heads(bytes: &[u8]) -> Vec<Head> {
    let mut found = Vec::new();
    let mut at = 0;
    while at + HEAD_BYTES <= bytes.len() {
        match head(bytes, at) {
            Some(head) => {
                found.push(head);
                at = head.end;
            }
            None if bytes[at..].starts_with(&ZEROES) => at += ZEROES.len(),
            None => at += ALIGN,
        }
    }
    found
}

fn head(bytes: &[u8], at: usize) -> Option<Head> {
    let head = &bytes[at..at + HEAD_BYTES];
    if head[..4] != RECORD_MAGIC {
        return None;
    }
    let len = u32::from_le_bytes(head[4..8].try_into().ok()?) as usize;
    let zxid = Zxid(u64::from_le_bytes(head[8..16].try_into().ok()?));
    let synced_upto = u64::from_le_bytes(head[16..24].try_into().ok()?);
    let end = at.checked_add((HEAD_BYTES + len).next_multiple_of(ALIGN))?;
    (len <= PAYLOAD_BYTES_MAX && end <= bytes.len()).then_some(Head {
        begin: at,
        end,
        len,
        zxid,
        synced_upto,
    })
}

/// The records of a log segment, and which of them may be corrupted.
#[derive(Clone, Debug)]
pub struct Segment {
    heads: Vec<Head>,
    /// For each record, the greatest `synced_upto` among that record and all later records.
    synced_upto_max: Vec<u64>,
}

impl Segment {
    pub fn read(bytes: &[u8]) -> Segment {
        let heads = heads(bytes);
        let mut synced_upto_max: Vec<u64> = heads.iter().map(|head| head.synced_upto).collect();
        for at in (1..synced_upto_max.len()).rev() {
            synced_upto_max[at - 1] = synced_upto_max[at - 1].max(synced_upto_max[at]);
        }
        Segment {
            heads,
            synced_upto_max,
        }
    }

    /// True if the fault model allows corrupting this range: a record after the range proves that
    /// every record in it was durable. The bytes before the first record must stay intact.
    pub fn may_corrupt(&self, range: &Range<u64>) -> bool {
        let first = self
            .heads
            .first()
            .map_or(u64::MAX, |head| head.begin as u64);
        let after = self.heads.partition_point(|h| (h.begin as u64) < range.end);
        let Some(last) = after.checked_sub(1).map(|at| &self.heads[at]) else {
            return false;
        };
        let synced_upto_max = self.synced_upto_max.get(after).copied().unwrap_or(0);
        range.start >= first && synced_upto_max >= last.end as u64
    }

    /// The zxid after which a segment continues the log, according to its header.
    pub fn base(bytes: &[u8]) -> Option<Zxid> {
        Some(Zxid(u64::from_le_bytes(
            bytes.get(BASE_FIELD)?.try_into().ok()?,
        )))
    }

    /// The first and the last zxid.
    pub fn zxids(&self) -> Option<(Zxid, Zxid)> {
        Some((self.heads.first()?.zxid, self.heads.last()?.zxid))
    }

    /// Where the record with this zxid ends.
    pub fn end_of(&self, zxid: Zxid) -> Option<u64> {
        let head = self.heads.iter().find(|head| head.zxid == zxid)?;
        Some(head.end as u64)
    }

    /// The zxid of each record, and the range of its payload.
    pub fn payloads(&self) -> impl Iterator<Item = (Zxid, Range<usize>)> {
        let payload = |head: &Head| head.begin + HEAD_BYTES..head.begin + HEAD_BYTES + head.len;
        self.heads
            .iter()
            .map(move |head| (head.zxid, payload(head)))
    }

    /// The byte ranges of the records that may be corrupted.
    pub fn corruptible(&self) -> Vec<Range<u64>> {
        self.heads
            .iter()
            .map(|h| h.begin as u64..h.end as u64)
            .filter(|range| self.may_corrupt(range))
            .collect()
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CorruptionSite {
    pub file: String,
    pub range: Range<u64>,
    /// The corrupted bytes; `None` if they are unreadable.
    pub left: Option<Vec<u8>>,
}

impl CorruptionSite {
    /// True if the corruption is still on the disk. `durable` is the file's durable content, or
    /// `None` if the file does not exist. An unreadable range is considered corrupt until the file
    /// is deleted.
    pub fn is_present(&self, durable: Option<&[u8]>) -> bool {
        match (durable, &self.left) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(bytes), Some(left)) => {
                bytes.get(self.range.start as usize..self.range.end as usize) == Some(left)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a segment with a 96-byte header, followed by records with 8-byte payloads.
    fn segment(synced: &[u64]) -> Vec<u8> {
        let mut bytes = vec![0; 96];
        for upto in synced {
            bytes.extend(RECORD_MAGIC);
            bytes.extend(8u32.to_le_bytes());
            bytes.extend(7u64.to_le_bytes());
            bytes.extend(upto.to_le_bytes());
            bytes.extend([0; 8]);
            bytes.extend([1; 8]);
        }
        bytes
    }

    #[test]
    fn record_is_corruptible_only_if_a_later_record_proves_it_was_synced() {
        // Three batches, of two, two and one records. The `synced_upto` of each record is the
        // offset at which its batch starts.
        let bytes = segment(&[96, 96, 176, 176, 256]);
        let proved = Segment::read(&bytes).corruptible();
        assert_eq!(proved, [96..136, 136..176, 176..216, 216..256]);
        // The last record is incomplete and proves nothing.
        let proved = Segment::read(&bytes[..bytes.len() - 1]).corruptible();
        assert_eq!(proved, [96..136, 136..176]);
    }

    #[test]
    fn last_batch_is_not_corruptible() {
        for bytes in [segment(&[96, 96, 96]), segment(&[]), Vec::new()] {
            assert!(Segment::read(&bytes).corruptible().is_empty());
        }
    }

    #[test]
    fn corrupted_range_must_spare_the_header_and_the_record_that_proves_the_sync() {
        let segment = Segment::read(&segment(&[96, 96, 176, 176, 256]));
        assert!(segment.may_corrupt(&(100..200)));
        assert!(segment.may_corrupt(&(96..256)));
        assert!(
            !segment.may_corrupt(&(96..257)),
            "the range includes the last proving record"
        );
        assert!(
            !segment.may_corrupt(&(0..100)),
            "the range includes the segment header"
        );
    }

    #[test]
    fn corruption_ends_when_its_bytes_are_overwritten_or_its_file_is_deleted() {
        let site = CorruptionSite {
            file: "log.1".into(),
            range: 1..3,
            left: Some(vec![9, 9]),
        };
        assert!(site.is_present(Some(&[0, 9, 9, 0])));
        assert!(!site.is_present(Some(&[0, 9, 8, 0])));
        assert!(!site.is_present(Some(&[0, 9])));
        assert!(!site.is_present(None));
        let unreadable = CorruptionSite { left: None, ..site };
        assert!(unreadable.is_present(Some(&[])) && !unreadable.is_present(None));
    }
}
