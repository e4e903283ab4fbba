//! Reads a single log, snapshot or epoch file for inspection.

use super::epochs::EpochCopy;
use super::interface::EpochRecord;
use super::names::{self, FileKind};
use super::{segment, snapshot_files};
use crate::base::disk::CORRUPT_PREFIX;
use crate::committed_log::Entry;
use bytes::Bytes;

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

/// Returns the intact copies of the epoch record. `read` returns the content of a file in the data
/// directory.
pub fn read_epochs(read: impl Fn(&str) -> Option<Vec<u8>>) -> Vec<EpochRecord> {
    [names::EPOCH_A, names::EPOCH_B]
        .into_iter()
        .filter_map(|name| EpochCopy::decode(&read(name)?))
        .map(|copy| copy.record)
        .collect()
}
