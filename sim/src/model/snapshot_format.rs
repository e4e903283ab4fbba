//! Reads snapshots according to `docs/internals/formats.md`, independently of the server's code.

use gamekeeper_core::base::{FeatureLevel, Zxid};

/// The bytes before the version of a snapshot body.
const BODY_BEGIN: &[u8] = b"\x01GKSB";

/// The greatest offset in a message or a write at which the version of a snapshot body can end.
const BODY_BEGIN_BYTES_MAX: usize = 64;

/// The feature level of the snapshot body that begins in these bytes, if there is one.
pub fn snapshot_level(bytes: &[u8]) -> Option<FeatureLevel> {
    let version = bytes[..bytes.len().min(BODY_BEGIN_BYTES_MAX)]
        .windows(BODY_BEGIN.len() + 4)
        .find_map(|window| window.strip_prefix(BODY_BEGIN)?.first_chunk())?;
    Some(FeatureLevel(u32::from_be_bytes(*version).saturating_sub(2)))
}

/// The zxid in the name of a snapshot file, finished or not.
pub fn snapshot_name_zxid(file: &str) -> Option<Zxid> {
    let digits = file.strip_prefix("snap.")?.split('.').nth(1)?;
    u64::from_str_radix(digits, 16).ok().map(Zxid)
}

/// The zxid of an intact snapshot.
pub fn snapshot_zxid(bytes: &[u8]) -> Option<Zxid> {
    snapshot_body(bytes)?;
    Some(Zxid(u64::from_le_bytes(bytes[20..28].try_into().ok()?)))
}

/// The body of an intact snapshot.
pub fn snapshot_body(bytes: &[u8]) -> Option<&[u8]> {
    let (header, rest) = bytes.split_first_chunk::<32>()?;
    let (body, trailer) = rest.split_last_chunk::<24>()?;
    let crc = |bytes: &[u8]| crc32fast::hash(bytes).to_le_bytes();
    let is_intact = header.starts_with(b"GKSNAP1\0")
        && trailer[16..20] == crc(body)
        && trailer[20..] == crc(&[header, &trailer[..20]].concat());
    is_intact.then_some(body)
}
