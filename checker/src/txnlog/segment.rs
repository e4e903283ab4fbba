//! Reads one segment of a Gamekeeper server's log, as `docs/internals/formats.md` describes it.
//!
//! The integers of the headers are little-endian. A payload has ZooKeeper's layout.

use super::file::{Fields, LogError, txn_of};
use crate::history::Txn;

const MAGIC_AND_VERSION: &[u8; 12] = b"\0GKLOG1\0\x01\0\0\0";
const HEADER_BYTES: usize = 96;
const RECORD_MAGIC: &[u8; 4] = b"1RKG";
const RECORD_HEADER_BYTES: usize = 32;
const ALIGN: usize = 8;

#[derive(Debug, PartialEq, Eq)]
pub struct Segment {
    /// The zxid before the first transaction. The segment replaces what earlier ones have after it.
    pub base: i64,
    pub txns: Vec<Txn>,
}

/// Reads one file `log.*` from a server's `gamekeeper` directory, up to the first invalid record.
///
/// # Errors
/// The file is not a segment, or its header is corrupt.
pub fn read_segment(bytes: &[u8]) -> Result<Segment, LogError> {
    let header = bytes
        .get(..HEADER_BYTES)
        .filter(|header| header.starts_with(MAGIC_AND_VERSION))
        .ok_or(LogError::UnknownSegmentFormat)?;
    let corrupt = |offset: usize, reason| LogError::Corrupt {
        offset: offset as u64,
        reason,
    };
    if crc32fast::hash(&header[..64]).to_le_bytes() != header[64..68] {
        return Err(corrupt(0, "has an invalid checksum"));
    }
    let number = &header[16..24];
    let base = i64::from_le_bytes(std::array::from_fn(|at| header[48 + at]));
    let mut txns = Vec::new();
    let mut offset = HEADER_BYTES;
    while let Some(payload) = read_payload(bytes, number, offset) {
        txns.push(txn_of(payload).ok_or_else(|| corrupt(offset, "is truncated"))?);
        offset += (RECORD_HEADER_BYTES + payload.len()).next_multiple_of(ALIGN);
    }
    Ok(Segment { base, txns })
}

/// Returns the payload of the record at `offset` in the segment with this `number`, if it is valid.
fn read_payload<'b>(bytes: &'b [u8], number: &[u8], offset: usize) -> Option<&'b [u8]> {
    let mut fields = Fields(bytes.get(offset..)?);
    let header = fields.bytes(RECORD_HEADER_BYTES)?;
    let position = (offset as u64).to_le_bytes();
    let covered = [RECORD_MAGIC, number, &position, &header[4..28]].concat();
    if !header.starts_with(RECORD_MAGIC) || crc32fast::hash(&covered).to_le_bytes() != header[28..]
    {
        return None;
    }
    let length = u32::from_le_bytes(*header[4..].first_chunk()?);
    let payload = fields.bytes(length as usize)?;
    (crc32fast::hash(payload).to_le_bytes() == header[24..28]).then_some(payload)
}
