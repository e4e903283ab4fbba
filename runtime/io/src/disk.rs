//! Disk operations as data: a server emits them as numbered outputs, and each completion is an
//! input.
//!
//! Every server has one flat directory. Operations on the same lane take effect and complete in the
//! order in which they were submitted. There is no order between lanes.
//!
//! | operation | guarantee after `Ok` |
//! |---|---|
//! | `Create` | the file exists and is empty; neither the file nor its name is durable yet |
//! | `Write`, `Truncate` | reads see the change, but it might not be durable yet |
//! | `Sync` | every write and truncation of that file submitted before is durable |
//! | `Rename`, `Delete` | reads see the change, but it might not be durable yet |
//! | `SyncDir` | every create, rename and delete submitted before is durable |
//! | `Read`, `List`, `Space` | the result reflects the state at the time of the operation |
//!
//! After an `Err` of `Sync` or `Write` the bytes on disk are unknown. The caller must not retry the
//! sync and must not acknowledge the record (rows D5 and D6 of the fault model in
//! `docs/sim/fault-model.md`).

use bytes::Bytes;
use thiserror::Error;

/// The prefix of the name under which a repair keeps a file. If the files are spread over several
/// volumes, adding this prefix does not move a file to another one.
pub const CORRUPT_PREFIX: &str = "corrupt.";

/// Identifies a request, so that its completion can be matched to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct DiskToken(pub u64);

/// An ordered queue of disk operations. The log has a lane of its own, so that neither a snapshot
/// nor the high-water mark delays the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum DiskLane {
    /// The write-ahead log and the epoch files.
    Log,
    Snapshot,
    /// The high-water mark.
    Mark,
}

impl DiskLane {
    /// All lanes, in the order of `lane as usize`.
    pub const ALL: [DiskLane; 3] = [DiskLane::Log, DiskLane::Snapshot, DiskLane::Mark];
}

/// File names are relative to the server's directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskOp {
    /// Creates an empty file, or fails with [`DiskError::Exists`].
    Create { file: String },
    /// Writes at an offset, extending the file (a gap reads as zeroes).
    Write {
        file: String,
        offset: u64,
        data: Bytes,
    },
    /// Makes the file's bytes and length durable.
    Sync { file: String },
    /// Frees the space after `len`. The caller must not rely on those bytes being gone, because a
    /// file that has another hard link, as in a backup, is left unchanged.
    Truncate { file: String, len: u64 },
    /// Renames, replacing `to` when it exists.
    Rename { from: String, to: String },
    /// Removes a file, or fails with [`DiskError::NotFound`].
    Delete { file: String },
    /// Makes creates, renames and deletes durable.
    SyncDir,
    /// Reads up to `len` bytes; fewer at the end of the file.
    Read { file: String, offset: u64, len: u64 },
    /// Lists every file with its length, sorted by name.
    List,
    /// Measures the free space.
    Space,
}

/// The size of a file system, and the free space that is available to the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Volume {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// Estimates of the size of a snapshot, in bytes. They differ because a snapshot deduplicates only
/// a limited number of ACLs, and writes any other ACL once for each node that has it.
#[derive(Clone, Copy, Debug, Default)]
pub struct SnapshotSize {
    /// The size if every ACL is written once.
    pub least: u64,
    /// An upper bound for the current tree. A single write can raise it to `most`, by exceeding the
    /// limit on deduplicated ACLs.
    pub expected: u64,
    /// The size if no ACL is deduplicated. A transaction raises this estimate by at most about the
    /// size of the transaction.
    pub most: u64,
}

/// The result of [`DiskOp::Space`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskSpace {
    pub data: Volume,
    /// The file system of the log, if it has one of its own.
    pub log: Option<Volume>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskRequest {
    pub token: DiskToken,
    pub lane: DiskLane,
    pub op: DiskOp,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskValue {
    Done,
    Bytes(Bytes),
    /// The names and lengths of a `List`.
    Listing(Vec<(String, u64)>),
    Space(DiskSpace),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DiskError {
    #[error("input/output error")]
    Io,
    /// ENOSPC. A part of the data may have been written.
    #[error("no space left on device")]
    NoSpace,
    #[error("no such file")]
    NotFound,
    #[error("file exists")]
    Exists,
    /// EACCES, EMFILE, ENFILE or ENOMEM. The bytes may be intact, so they must not be treated as
    /// corrupt.
    #[error("permission denied, or out of file descriptors or memory")]
    Denied,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskDone {
    pub token: DiskToken,
    pub result: Result<DiskValue, DiskError>,
}
