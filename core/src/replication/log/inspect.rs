//! Reads a single log or snapshot file for inspection.

use super::names::{self, FileKind};
use super::{Entry, segment, snapshot_files};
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
    match names::parse(name) {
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
