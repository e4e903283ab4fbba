//! The durable storage of one server: the write-ahead log, the snapshots and the epoch record. The
//! store is a state machine that emits disk operations and consumes their completions.
//!
//! The store does not interpret payloads, except that recovery checks their feature level.
//! [`Replication`](super::Replication) decides what to append or truncate, and when to take a
//! snapshot.
//!
//! Invariants: nothing is reported durable ([`LogEvent`]) before the disk has confirmed it.
//! Recovery keeps every record whose sync returned. To distinguish a corrupt log from a torn tail,
//! it relies on other records and files that prove how far the log was durable, never on a
//! heuristic (rows D1 to D16 in `docs/sim/fault-model.md`).
//!
//! Each module depends only on those above it in the table. The file formats are in
//! `docs/internals/formats.md`.
//!
//! | module | content |
//! |---|---|
//! | `interface` | the store's configuration, commands, events and errors |
//! | `names` | file names |
//! | `record` | one log record, whose checksum includes its position |
//! | `version` | the format version at the start of every file |
//! | `segment` | the header of a log segment, and the scan for its valid records |
//! | `leftovers` | obsolete files whose removal must be retried |
//! | `jobs` | disk operations, grouped into steps |
//! | `snapshot_files` | writing and retention of snapshots |
//! | `epochs` | the two files with the promised epochs |
//! | `high_water_mark` | a file that records how far the log was durable |
//! | `format_check` | the check for files that have another format version |
//! | `inspect` | decodes a single file without a store |
//! | `missing_files` | the check for files that an operator has moved or deleted |
//! | `writer` | the log while the store runs: batches, new segments, truncations |
//! | `reader` | reads one file, retrying errors and skipping bad sectors |
//! | `recovery_plan` | decides from the files found whether the log is complete, torn or corrupt |
//! | `repair` | what recovery writes |
//! | `recovery` | reads the directory, then applies plan and repair |
//! | `space` | the disk reserve |
//! | `store` | all of the above as one state machine |
//! | `testing` | a simulated disk, and the check of the store's promises |
//!
//! In ZooKeeper: `FileTxnLog`, `FileSnap`, `FileTxnSnapLog`.

mod epochs;
mod format_check;
mod high_water_mark;
mod inspect;
mod interface;
mod jobs;
mod leftovers;
mod missing_files;
pub mod names;
mod reader;
mod record;
mod recovery;
mod recovery_plan;
mod repair;
mod segment;
mod snapshot_files;
mod space;
mod store;
pub mod testing;
mod version;
mod writer;

#[cfg(test)]
mod tests;

pub use format_check::{HEADERS_BYTES_MAX, check_format, needs_whole_file};
pub use high_water_mark::SLOT_BYTES as MARK_SLOT_BYTES;
pub use inspect::{
    FileContent, SnapshotEnvelope, find_corrupt_record, is_segment, read_epochs, read_file,
};
pub use interface::{
    EpochRecord, InstallError, LogCommand, LogEvent, Recovered, StoreCommand, StoreConfig,
    StoreError, StoreEvent, StoreOut,
};
pub use missing_files::{MissingFile, check_complete};
pub use record::span as record_bytes;
pub use space::import_bytes;
pub use store::Store;
