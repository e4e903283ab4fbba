//! Rejects a file that another release has written in a different format (see `version`).

use super::interface::StoreError;
use super::names::{self, FileKind};
use super::{epochs, high_water_mark, segment, snapshot_files};
use bytes::Bytes;

/// The number of bytes to read from the start of a file in order to get all of its headers.
pub const HEADERS_BYTES_MAX: usize = high_water_mark::FILE_BYTES as usize;

/// Returns whether [`check_format`] needs all of the file that starts with these bytes.
pub fn needs_whole_file(start: &[u8]) -> bool {
    snapshot_files::earlier_version_of(start).is_some()
}

/// Checks the format version of a file, given the bytes at its start (see [`needs_whole_file`]).
///
/// # Errors
/// If the file is intact but has another format. Without this check, recovery would treat such a
/// file as corrupt and replace it.
pub fn check_format(file: &str, bytes: &[u8]) -> Result<(), StoreError> {
    let earlier = |found| StoreError::EarlierFormat {
        file: file.into(),
        found,
    };
    let (found, supported) = match (file, names::parse(file)) {
        (names::EPOCH_A | names::EPOCH_B, _) => (epochs::format_of(bytes), epochs::FORMAT),
        (names::MARK, _) => (high_water_mark::format_of(bytes), high_water_mark::VERSION),
        (_, FileKind::Segment(_)) => (segment::format_of(bytes), segment::VERSION),
        (_, FileKind::Snapshot { generation, zxid }) => {
            // Only the trailer's checksum covers the body's version. Without verifying it, one
            // flipped bit would stop a server that can recover from an older snapshot.
            if let Some(found) = snapshot_files::earlier_version_of(bytes)
                && snapshot_files::read(&Bytes::copy_from_slice(bytes), generation, zxid).is_some()
            {
                return Err(earlier(found));
            }
            (snapshot_files::format_of(bytes), snapshot_files::VERSION)
        }
        _ => return Ok(()),
    };
    match found {
        Some(found @ 1..=3) if matches!(file, names::EPOCH_A | names::EPOCH_B) => {
            Err(earlier(found))
        }
        Some(found) if found != supported => Err(StoreError::UnknownFormat {
            file: file.into(),
            found,
            supported,
        }),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Zxid;
    use snapshot_files::tests::file;

    #[test]
    fn an_earlier_body_is_rejected_only_if_it_is_intact() {
        let name = names::snapshot(2, Zxid(9));
        assert!(check_format(&name, &file(b"size\x01GKSB\0\0\0\x02")).is_err());
        let mut bytes = file(b"size\x01GKSB\0\0\0\x03").to_vec();
        assert_eq!(check_format(&name, &bytes), Ok(()));
        let magic = bytes.windows(4).position(|bytes| bytes == b"GKSB").unwrap();
        bytes[magic + 7] ^= 1;
        assert_eq!(snapshot_files::earlier_version_of(&bytes), Some(2));
        assert_eq!(check_format(&name, &bytes), Ok(()));
    }
}
