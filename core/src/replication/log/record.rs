//! One log record.
//!
//! The checksum in a record's header covers its segment and offset as well as its zxid and length.
//! A misdirected write is therefore detected both where it landed and at its intended position,
//! which holds stale bytes (row D13 in `docs/sim/fault-model.md`).
//!
//! The header also holds `synced_upto`, the offset up to which the segment was durable when the
//! record was written. A record that is missing before that offset was therefore corrupted, not
//! torn by a power loss (row D3). The header has its own checksum, so `synced_upto` can be trusted
//! even if the payload is corrupt.

use crate::base::ids::Zxid;
use crate::base::limits::{FRAME_BYTES_CEILING, txn_bytes_max};
use crate::committed_log::Entry;
use bytes::{Bytes, BytesMut};
use crc32fast::Hasher;
use std::sync::LazyLock;

/// Length of the header, bytes.
pub(super) const RECORD_HEADER_BYTES: usize = 32;
/// Records are aligned to this many bytes, which speeds up scanning for them.
pub(super) const ALIGN: u64 = 8;

const MAGIC: u32 = 0x474b_5231;

/// Maximum payload size in any configuration, in bytes. A header with a greater length is corrupt.
const PAYLOAD_BYTES_MAX: usize = txn_bytes_max(FRAME_BYTES_CEILING);

/// A position in the log: a segment and an offset in it. There is no segment 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct LogPosition {
    pub segment: u64,
    /// Bytes from the start of the segment.
    pub offset: u64,
}

impl LogPosition {
    /// The position before a log that starts from a snapshot, or is empty.
    pub const NONE: LogPosition = LogPosition {
        segment: 0,
        offset: 0,
    };
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RecordHeader {
    /// Length of the payload, bytes.
    pub len: u32,
    pub zxid: Zxid,
    /// Offset up to which the segment was durable when this record was written; 0 in the part of a
    /// segment written at its creation.
    pub synced_upto: u64,
    body_crc: u32,
}

/// Length of a record with this payload, including header and padding, bytes.
pub fn span(payload: usize) -> u64 {
    ((RECORD_HEADER_BYTES + payload) as u64).next_multiple_of(ALIGN)
}

/// Appends a record that belongs at `position`.
pub(super) fn encode(buf: &mut BytesMut, position: LogPosition, synced_upto: u64, entry: &Entry) {
    assert!(
        entry.payload.len() <= PAYLOAD_BYTES_MAX,
        "the transaction is too large"
    );
    assert!(
        position.offset.is_multiple_of(ALIGN),
        "the record is not aligned"
    );
    let begin = buf.len();
    let head = RecordHeader {
        len: entry.payload.len() as u32,
        zxid: entry.zxid,
        synced_upto,
        body_crc: crc(&entry.payload),
    };
    let span = span(entry.payload.len()) as usize;
    let mut bytes = [0; RECORD_HEADER_BYTES];
    bytes[..4].copy_from_slice(&MAGIC.to_le_bytes());
    bytes[4..8].copy_from_slice(&head.len.to_le_bytes());
    bytes[8..16].copy_from_slice(&head.zxid.0.to_le_bytes());
    bytes[16..24].copy_from_slice(&head.synced_upto.to_le_bytes());
    bytes[24..28].copy_from_slice(&head.body_crc.to_le_bytes());
    bytes[28..].copy_from_slice(&header_crc(&head, position).to_le_bytes());
    buf.extend_from_slice(&bytes);
    buf.extend_from_slice(&entry.payload);
    buf.extend_from_slice(&[0; ALIGN as usize][..begin + span - buf.len()]);
}

/// Reads the header at `position`. Returns `None` if it is corrupt or belongs to another position.
pub(super) fn header(bytes: &[u8], position: LogPosition) -> Option<RecordHeader> {
    let bytes = bytes.get(..RECORD_HEADER_BYTES)?;
    if u32_at(bytes, 0) != MAGIC {
        return None;
    }
    let head = RecordHeader {
        len: u32_at(bytes, 4),
        zxid: Zxid(u64_at(bytes, 8)),
        synced_upto: u64_at(bytes, 16),
        body_crc: u32_at(bytes, 24),
    };
    let good =
        head.len as usize <= PAYLOAD_BYTES_MAX && u32_at(bytes, 28) == header_crc(&head, position);
    good.then_some(head)
}

/// Reads the record whose header is at the start of `bytes`. Returns `None` if the payload is
/// corrupt. The payload is copied, so that one entry does not keep a whole segment in memory.
pub(super) fn body(bytes: &[u8], head: &RecordHeader) -> Option<Entry> {
    let payload = bytes.get(RECORD_HEADER_BYTES..RECORD_HEADER_BYTES + head.len as usize)?;
    (crc(payload) == head.body_crc).then(|| Entry {
        zxid: head.zxid,
        payload: Bytes::copy_from_slice(payload),
    })
}

/// Computes a CRC-32 without detecting the CPU's features again, which takes a third of the time for a
/// header.
fn crc(bytes: &[u8]) -> u32 {
    static HASHER: LazyLock<Hasher> = LazyLock::new(Hasher::new);
    let mut hasher = HASHER.clone();
    hasher.update(bytes);
    hasher.finalize()
}

fn header_crc(head: &RecordHeader, position: LogPosition) -> u32 {
    let mut bytes = [0; 44];
    bytes[..4].copy_from_slice(&MAGIC.to_le_bytes());
    bytes[4..12].copy_from_slice(&position.segment.to_le_bytes());
    bytes[12..20].copy_from_slice(&position.offset.to_le_bytes());
    bytes[20..24].copy_from_slice(&head.len.to_le_bytes());
    bytes[24..32].copy_from_slice(&head.zxid.0.to_le_bytes());
    bytes[32..40].copy_from_slice(&head.synced_upto.to_le_bytes());
    bytes[40..].copy_from_slice(&head.body_crc.to_le_bytes());
    crc(&bytes)
}

/// Reads a little-endian `u32`. The caller must have checked the length.
pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut raw = [0; 4];
    raw.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(raw)
}

/// Reads a little-endian `u64`. The caller must have checked the length.
pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut raw = [0; 8];
    raw.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: LogPosition = LogPosition {
        segment: 3,
        offset: 96,
    };

    fn written(payload: &'static [u8]) -> Bytes {
        let mut buf = BytesMut::new();
        let entry = Entry {
            zxid: Zxid(77),
            payload: Bytes::from_static(payload),
        };
        encode(&mut buf, PLACE, 64, &entry);
        buf.freeze()
    }

    #[test]
    fn a_record_is_only_valid_at_its_position() {
        let bytes = written(b"hello");
        assert_eq!(bytes.len() as u64, span(5));
        let found = header(&bytes, PLACE).expect("a good header");
        assert_eq!((found.zxid, found.synced_upto), (Zxid(77), 64));
        assert_eq!(
            body(&bytes, &found).expect("a good payload").payload,
            "hello"
        );
        let elsewhere = [
            LogPosition {
                segment: 4,
                ..PLACE
            },
            LogPosition {
                offset: 104,
                ..PLACE
            },
        ];
        assert!(elsewhere.iter().all(|p| header(&bytes, *p).is_none()));
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let bytes = written(b"a payload");
        for bit in 0..(RECORD_HEADER_BYTES + 9) * 8 {
            let mut bad = bytes.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            let read = header(&bad, PLACE).and_then(|h| body(&bad, &h));
            assert_eq!(read, None, "bit {bit}");
        }
    }

    #[test]
    fn a_truncated_header_is_invalid() {
        let bytes = written(b"x");
        assert!((0..RECORD_HEADER_BYTES).all(|n| header(&bytes[..n], PLACE).is_none()));
    }

    /// A release that departs from `docs/internals/formats.md` cannot read existing logs.
    #[test]
    fn a_record_has_the_documented_format() {
        let magic = &b"1RKG"[..];
        let fields = [
            &5u32.to_le_bytes()[..],
            &77u64.to_le_bytes(),
            &64u64.to_le_bytes(),
            &crc32fast::hash(b"hello").to_le_bytes(),
        ]
        .concat();
        let position = [PLACE.segment, PLACE.offset].map(u64::to_le_bytes).concat();
        let head_crc = crc32fast::hash(&[magic, &position, &fields].concat());
        let expected = [magic, &fields, &head_crc.to_le_bytes(), b"hello\0\0\0"].concat();
        assert_eq!(written(b"hello"), expected);
    }
}
