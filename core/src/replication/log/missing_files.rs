//! Finds files that are missing from a store. No crash removes a file that the store still needs,
//! so a missing file means that an operator has moved or deleted it. Recovery would treat the
//! missing file as corruption, and could not tell the operator what to move back. A server
//! therefore checks its files before it starts.
//!
//! A file that exists but is corrupt is left to recovery, even if a repair has set it aside. So is
//! the loss of a member's whole log.

use super::epochs::COPY_BYTES_MAX;
use super::high_water_mark::{FILE_BYTES, HighWaterMark};
use super::inspect::read_epochs;
use super::names::{self, EPOCH_A, EPOCH_B, FileKind};
use super::segment::{HEADER_BYTES, SegmentHeader};
use crate::base::disk::CORRUPT_PREFIX;
use crate::base::ids::Zxid;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MissingFile {
    #[error("{EPOCH_A} and {EPOCH_B} are missing, although this server has stored transactions")]
    Epochs,
    #[error("the log is missing, or is incomplete")]
    Log,
    /// There is no log segment, but another voter of the ensemble has the data. A server may start
    /// nevertheless, because recovery reports corruption and waits for a leader.
    #[error("the log is missing")]
    ReplaceableLog,
    #[error("{0} is missing")]
    Segment(String),
    #[error("a snapshot is missing, or the log segment before {0} is missing")]
    Predecessor(String),
}

/// Checks that the chain of log segments is complete: it must start at a snapshot or at the first
/// transaction, and reach the segment that the high-water mark names. `files` must include those
/// that a repair has set aside. `read(name, length)` returns up to `length` bytes from the start of
/// a file, or nothing if they are unreadable.
///
/// # Errors
/// The first file that is found to be missing.
pub fn check_complete(
    files: &[String],
    read: impl Fn(&str, usize) -> Vec<u8>,
) -> Result<(), MissingFile> {
    let mut headers = BTreeMap::new();
    let mut snapshots = Vec::new();
    let mut has_records = false;
    for file in files {
        match names::parse(file) {
            FileKind::Segment(id) => {
                // Segments are preallocated with zeroes, and a record starts with non-zero bytes.
                let start = read(file, HEADER_BYTES as usize + 8);
                let header = SegmentHeader::decode(&start, id);
                has_records |= header.is_some_and(|header| {
                    let first_record = &start[HEADER_BYTES as usize..];
                    header.base != Zxid::ZERO || first_record.iter().take(8).any(|byte| *byte != 0)
                });
                headers.insert(id, header);
            }
            FileKind::Snapshot { generation, zxid } => snapshots.push((generation, zxid)),
            _ => {}
        }
    }
    let has = |name: &str| files.iter().any(|file| file == name);
    if !has(EPOCH_A) && !has(EPOCH_B) {
        // The first start writes the epoch files before it stores any transaction.
        let is_new = !has_records && snapshots.is_empty();
        return is_new.then_some(()).ok_or(MissingFile::Epochs);
    }
    // The high-water mark may exist, because a repair creates it before the first segment.
    if headers.is_empty() {
        let records = read_epochs(|name| has(name).then(|| read(name, COPY_BYTES_MAX as usize)));
        let is_replicated = records
            .iter()
            .all(|record| record.ensemble.is_some() && !record.is_sole_voter);
        if is_replicated && !records.is_empty() {
            return Err(MissingFile::ReplaceableLog);
        }
    }
    if !has(names::MARK) {
        return Err(MissingFile::Log);
    }
    let (&last, &(mut next)) = headers.last_key_value().ok_or(MissingFile::Log)?;
    let mark = HighWaterMark::read(&read(names::MARK, FILE_BYTES as usize));
    if let Some(marked) = mark
        .map(|mark| mark.position.segment)
        .filter(|id| *id > last)
    {
        return Err(MissingFile::Segment(names::segment(marked)));
    }
    // A repair may set aside the snapshot at which the old log starts, and then stop before it has
    // created the new log.
    for name in files
        .iter()
        .filter_map(|file| file.strip_prefix(CORRUPT_PREFIX))
    {
        if let FileKind::Snapshot { generation, zxid } = names::parse(name) {
            snapshots.push((generation, zxid));
        }
    }
    while let Some(header) = next {
        let covers = |(generation, zxid): &(u64, Zxid)| {
            *generation == header.generation && *zxid >= header.base
        };
        if header.base == Zxid::ZERO || snapshots.iter().any(covers) {
            break;
        }
        next = match headers.get(&header.follows.segment) {
            Some(previous) if header.follows.segment < header.id => *previous,
            _ => return Err(MissingFile::Predecessor(names::segment(header.id))),
        };
    }
    Ok(())
}
