//! The name of every file in a server's directories (`docs/internals/formats.md`). Those of the store
//! come from `core`, and the runtime keeps its lock in a hidden file.
//!
//! The predicates are wider than the store's own parser, so that they also match a file that an
//! operator has copied or renamed.

pub use gamekeeper_core::replication::log::names::{
    EPOCH_A, EPOCH_B, EPOCH_PREFIX, MARK, SEGMENT_PREFIX, SNAPSHOT_PREFIX, is_temp, temp,
};
use gamekeeper_io::disk::CORRUPT_PREFIX;

/// The log's ids, beside the log.
pub const LOG_ID: &str = "log-id";

/// The id that the log must have, the stage and the manifest, in the data directory.
pub const EXPECTED_LOG: &str = "expected-log";

/// What the name of a mirrored file's second copy ends with.
pub const COPY_SUFFIX: &str = ".copy";

/// The position and the checksums of imported data.
pub const ORIGIN: &str = "origin";

/// The fingerprint of the ZooKeeper files that a takeover has imported.
pub const TAKEOVER: &str = "takeover";

/// Marks a completed `gamekeeper import`, and holds the fingerprint of ZooKeeper's files at its start.
pub const MANUAL_IMPORT: &str = "manual-import";

/// An empty file that exists if the manual import had `--accept-loss` or `--until`.
pub const ACCEPTED_LOSS: &str = "accepted-loss";

/// The server's host name and its last local address.
pub const OWN_ADDRESS: &str = ".own-address";

/// The prefix of a subdirectory with the files that `recover` could read only in part.
pub const BEFORE_RECOVER_PREFIX: &str = "before-recover.";

pub fn is_segment(name: &str) -> bool {
    name.starts_with(SEGMENT_PREFIX)
}

pub fn is_snapshot(name: &str) -> bool {
    name.starts_with(SNAPSHOT_PREFIX)
}

pub(crate) fn is_epoch(name: &str) -> bool {
    name.starts_with(EPOCH_PREFIX)
}

/// True for the files that hold transactions: segments and snapshots.
pub fn is_data(name: &str) -> bool {
    is_segment(name) || is_snapshot(name)
}

/// True for the store's files in the log's directory: the segments and the high-water mark.
pub(crate) fn is_log(name: &str) -> bool {
    is_segment(name) || name.starts_with(MARK)
}

/// True for the store's files in the data directory: the epoch files and the snapshots.
pub(crate) fn is_state(name: &str) -> bool {
    is_epoch(name) || is_snapshot(name)
}

/// True for the files that recovery reads.
pub fn is_store(name: &str) -> bool {
    is_log(name) || is_state(name)
}

/// True for the files that a repair has set aside.
pub fn is_set_aside(name: &str) -> bool {
    name.starts_with(CORRUPT_PREFIX)
}

/// Like [`is_log`], but includes the segments that a repair has set aside.
pub(crate) fn is_beside_log(name: &str) -> bool {
    is_log(name.trim_start_matches(CORRUPT_PREFIX))
}

/// True for the id files, which are not part of the store.
pub(crate) fn is_id_file(name: &str) -> bool {
    name.starts_with(LOG_ID) || name.starts_with(EXPECTED_LOG)
}

/// False for unfinished files and for an operator's files, such as `log.1.json` or `mark.bak`.
pub fn is_finished_store_file(name: &str) -> bool {
    let prefixes = [SEGMENT_PREFIX, SNAPSHOT_PREFIX, EPOCH_PREFIX];
    let numbers = match name.strip_prefix(MARK) {
        Some("") => return true,
        Some(rest) => rest.strip_prefix('.'),
        None => prefixes.iter().find_map(|prefix| name.strip_prefix(prefix)),
    };
    let is_hex = |byte: u8| byte == b'.' || byte.is_ascii_hexdigit();
    numbers.is_some_and(|numbers| numbers.bytes().all(is_hex))
}
