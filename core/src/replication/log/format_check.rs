//! Rejects a file that another release has written in a different format (see `version`).

use super::interface::StoreError;
use super::names::{self, FileKind};
use super::{epochs, high_water_mark, segment, snapshot_files};

/// The number of bytes to read from the start of a file in order to get all of its headers.
pub const HEADERS_BYTES_MAX: usize = high_water_mark::FILE_BYTES as usize;

/// Checks the format version of a file, given the bytes at its start.
///
/// # Errors
/// If the file is intact but has another format. Without this check, recovery would treat such a
/// file as corrupt and replace it.
pub fn check_format(file: &str, bytes: &[u8]) -> Result<(), StoreError> {
    let (found, supported) = match (file, names::parse(file)) {
        (names::EPOCH_A | names::EPOCH_B, _) => (epochs::format_of(bytes), epochs::FORMAT),
        (names::MARK, _) => (high_water_mark::format_of(bytes), high_water_mark::VERSION),
        (_, FileKind::Segment(_)) => (segment::format_of(bytes), segment::VERSION),
        (_, FileKind::Snapshot { .. }) => {
            (snapshot_files::format_of(bytes), snapshot_files::VERSION)
        }
        _ => return Ok(()),
    };
    match found {
        Some(found) if found != supported => Err(StoreError::UnknownFormat {
            file: file.into(),
            found,
            supported,
        }),
        Some(_) | None => Ok(()),
    }
}
