//! The format version at the start of every file of the store.
//!
//! In every version, a header begins with the magic number and the version, and ends with a
//! checksum. A server can therefore tell a file of another version from a corrupt file, and does
//! not replace it. The header of each kind of file keeps its length in all versions, except that
//! the epoch files may differ in length.

use super::names::{self, FileKind};
use super::record::{u32_at, u64_at};
use super::{StoreError, epochs, high_water_mark, segment, snapshot_files};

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

/// Returns the version in `header`, or `None` if its magic number or its checksum is wrong.
pub(super) fn version_of(header: &[u8], magic: u64) -> Option<u32> {
    let (body, crc) = header.split_last_chunk::<4>()?;
    let is_intact = body.len() >= 12
        && u64_at(body, 0) == magic
        && u32::from_le_bytes(*crc) == crc32fast::hash(body);
    is_intact.then(|| u32_at(body, 8))
}
