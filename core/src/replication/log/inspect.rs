//! Reads a single log, snapshot or epoch file for inspection.

use super::epochs::EpochCopy;
use super::interface::EpochRecord;
use super::names::{self, FileKind};
use super::{segment, snapshot_files};
use crate::base::Zxid;
use crate::base::disk::CORRUPT_PREFIX;
use crate::committed_log::Entry;
use bytes::Bytes;
use std::iter::once;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FileContent {
    /// The valid records of a segment, including those that a later segment has superseded.
    Log(Vec<Entry>),
    /// The body of a snapshot.
    Snapshot(Bytes),
}

/// Returns the content of a log segment or snapshot, or `None` for other files and for a corrupt
/// snapshot.
pub fn read_file(name: &str, bytes: &Bytes) -> Option<FileContent> {
    match names::parse(name.trim_start_matches(CORRUPT_PREFIX)) {
        FileKind::Segment(id) => {
            let found = segment::scan(bytes, id, u64::MAX, 0).found;
            Some(FileContent::Log(
                found.into_iter().map(|f| f.entry).collect(),
            ))
        }
        FileKind::Snapshot { generation, zxid } => {
            snapshot_files::read(bytes, generation, zxid).map(FileContent::Snapshot)
        }
        _ => None,
    }
}

pub fn is_segment(name: &str) -> bool {
    let kind = names::parse(name.trim_start_matches(CORRUPT_PREFIX));
    matches!(kind, FileKind::Segment(_))
}

/// The offset of the first corrupt record of a segment that a later record shows to have been
/// durable. A torn end is not corruption.
pub fn find_corrupt_record(name: &str, bytes: &[u8]) -> Option<u64> {
    let FileKind::Segment(id) = names::parse(name.trim_start_matches(CORRUPT_PREFIX)) else {
        return None;
    };
    let scan = segment::scan(bytes, id, u64::MAX, 0);
    let ends = once(segment::HEADER_BYTES).chain(scan.found.iter().map(|found| found.end));
    let starts = scan
        .found
        .iter()
        .map(|found| found.start)
        .chain([scan.used]);
    ends.zip(starts)
        .find_map(|(end, next)| (end < next && end < scan.synced).then_some(end))
}

/// What must surround the body of a snapshot file, for a reader that does not hold the whole file.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotEnvelope {
    generation: u64,
    zxid: Zxid,
}

impl SnapshotEnvelope {
    pub const TRAILER_BYTES: u64 = snapshot_files::TRAILER_BYTES;

    /// Returns `None` unless this is the name of a snapshot.
    pub fn of(name: &str) -> Option<SnapshotEnvelope> {
        match names::parse(name.trim_start_matches(CORRUPT_PREFIX)) {
            FileKind::Snapshot { generation, zxid } => Some(SnapshotEnvelope { generation, zxid }),
            _ => None,
        }
    }

    pub fn header(self) -> Bytes {
        snapshot_files::header(self.generation, self.zxid)
    }

    pub fn trailer(self, body_len: u64, body_crc: u32) -> Bytes {
        snapshot_files::trailer(self.generation, self.zxid, body_len, body_crc)
    }
}

/// Returns the intact copies of the epoch record. `read` returns the content of a file in the data
/// directory.
pub fn read_epochs(read: impl Fn(&str) -> Option<Vec<u8>>) -> Vec<EpochRecord> {
    [names::EPOCH_A, names::EPOCH_B]
        .into_iter()
        .filter_map(|name| EpochCopy::decode(&read(name)?))
        .map(|copy| copy.record)
        .collect()
}
