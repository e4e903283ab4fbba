//! The format version at the start of every file of the store.
//!
//! In every version, a header begins with the magic number and the version, and ends with a
//! checksum. A server can therefore tell a file of another version from a corrupt file, and does
//! not replace it. The header of each kind of file keeps its length in all versions, except that
//! the epoch files may differ in length.

use super::record::{u32_at, u64_at};

/// Returns the version in `header`, or `None` if its magic number or its checksum is wrong.
pub(super) fn version_of(header: &[u8], magic: u64) -> Option<u32> {
    let (body, crc) = header.split_last_chunk::<4>()?;
    let is_intact = body.len() >= 12
        && u64_at(body, 0) == magic
        && u32::from_le_bytes(*crc) == crc32fast::hash(body);
    is_intact.then(|| u32_at(body, 8))
}
