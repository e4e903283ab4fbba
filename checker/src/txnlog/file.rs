//! Reads one file of a ZooKeeper server's transaction log.
//!
//! ```text
//! header:  magic "ZKLG", version (i32, always 2), dbid (i64)
//! record:  Adler-32 of the payload (i64), payload length (i32), payload, end marker "B"
//! payload: session (i64), xid (i32), zxid (i64), wall-clock time in ms (i64), type (i32),
//!          body (depends on the type)
//! ```
//!
//! Integers are big-endian. Servers preallocate the file, so zeros follow the last record, and
//! after a crash the last record may lack its "B". Either marks the end of the log.
//!
//! In ZooKeeper: `FileTxnLog`.

use crate::history::{CloseBatch, Path, Txn, TxnKind};
use std::io::{self, Read};

const MAGIC: &[u8; 4] = b"ZKLG";
const VERSION: i32 = 2;

/// Maximum payload length. By default servers reject requests larger than 1 MiB.
const PAYLOAD_BYTES_MAX: i32 = 1 << 28;

/// Bytes of a payload before the body.
const PAYLOAD_HEADER: usize = 32;

// Transaction types; all others are writes.
const CREATE_SESSION: i32 = -10;
const CLOSE_SESSION: i32 = -11;
const ERROR: i32 = -1;
const MULTI: i32 = 14;
const DELETE_CONTAINER: i32 = 20;

#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("is not a ZooKeeper transaction log: it does not begin with \"ZKLG\" and version 2")]
    UnknownFormat,
    #[error("is not a Gamekeeper log segment: it does not begin with \"GKLOG1\" and version 1")]
    UnknownSegmentFormat,
    #[error("the record at byte {offset} {reason}")]
    Corrupt {
        /// Position in the file.
        offset: u64,
        reason: &'static str,
    },
}

/// Reads one file `log.*` from a server's `version-2` directory. A newly created file may be empty.
///
/// # Errors
/// The file is not a transaction log, or is corrupt before its end.
pub fn read_log(mut input: impl Read) -> Result<Vec<Txn>, LogError> {
    let mut header = Vec::new();
    (&mut input).take(16).read_to_end(&mut header)?;
    if header.is_empty() {
        return Ok(Vec::new());
    }
    let mut fields = Fields(&header);
    if fields.bytes(4) != Some(MAGIC) || fields.int() != Some(VERSION) {
        return Err(LogError::UnknownFormat);
    }
    let mut txns = Vec::new();
    let mut offset = header.len() as u64;
    let mut payload = Vec::new();
    loop {
        let corrupt = |reason| LogError::Corrupt { offset, reason };
        let mut head = Vec::new();
        (&mut input).take(12).read_to_end(&mut head)?;
        let mut fields = Fields(&head);
        let (Some(sum), Some(length)) = (fields.long(), fields.int().filter(|length| *length != 0))
        else {
            return Ok(txns);
        };
        if !(1..=PAYLOAD_BYTES_MAX).contains(&length) {
            return Err(corrupt("has an invalid length"));
        }
        payload.clear();
        (&mut input)
            .take(length as u64 + 1)
            .read_to_end(&mut payload)?;
        if payload.len() != length as usize + 1 || payload.pop() != Some(b'B') {
            return Ok(txns);
        }
        if i64::from(adler2::adler32_slice(&payload)) != sum {
            return Err(corrupt("has an invalid checksum"));
        }
        txns.push(txn_of(&payload).ok_or_else(|| corrupt("is truncated"))?);
        offset += 12 + length as u64 + 1;
    }
}

pub(super) fn txn_of(payload: &[u8]) -> Option<Txn> {
    let mut fields = Fields(payload.get(..PAYLOAD_HEADER)?);
    let session = fields.long()?;
    let xid = fields.int()?;
    let zxid = fields.long()?;
    fields.long()?;
    let kind = fields.int()?;
    let mut body = Fields(&payload[PAYLOAD_HEADER..]);
    Some(Txn {
        zxid,
        session,
        xid,
        kind: match kind {
            // Gamekeeper begins a close in batches with a session whose timeout is 0, and logs the
            // batches as multis without a session.
            CREATE_SESSION if body.int() == Some(0) => {
                TxnKind::CloseBatch(CloseBatch { paths: Vec::new() })
            }
            MULTI if session == 0 => TxnKind::CloseBatch(CloseBatch {
                paths: deleted_paths(&mut body)?,
            }),
            CREATE_SESSION => TxnKind::Open,
            CLOSE_SESSION => TxnKind::Close,
            ERROR => TxnKind::Rejected,
            MULTI if has_failed(&mut body)? => TxnKind::Rejected,
            DELETE_CONTAINER => TxnKind::DeleteContainer(body.text()?),
            _ => TxnKind::Write,
        },
    })
}

/// True if a part of a multi is an error. In that case no part was applied, although followers log
/// the preceding parts as if they had succeeded.
fn has_failed(body: &mut Fields<'_>) -> Option<bool> {
    Some(body.parts()?.iter().any(|(kind, _)| *kind == ERROR))
}

/// Returns the paths of a multi that only deletes.
fn deleted_paths(body: &mut Fields<'_>) -> Option<Vec<Path>> {
    body.parts()?
        .iter_mut()
        .map(|(_, part)| part.text())
        .collect()
}

/// Reads Jute fields. Each method returns None at the end of the input.
pub(super) struct Fields<'b>(pub &'b [u8]);

impl<'b> Fields<'b> {
    pub fn bytes(&mut self, length: usize) -> Option<&'b [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn int(&mut self) -> Option<i32> {
        let bytes = self.bytes(4)?.try_into().ok()?;
        Some(i32::from_be_bytes(bytes))
    }

    fn long(&mut self) -> Option<i64> {
        let bytes = self.bytes(8)?.try_into().ok()?;
        Some(i64::from_be_bytes(bytes))
    }

    /// Reads the type and the body of each part of a multi.
    fn parts(&mut self) -> Option<Vec<(i32, Fields<'b>)>> {
        (0..self.int()?)
            .map(|_| {
                let kind = self.int()?;
                let length = usize::try_from(self.int()?).unwrap_or(0);
                Some((kind, Fields(self.bytes(length)?)))
            })
            .collect()
    }

    fn text(&mut self) -> Option<Path> {
        let length = usize::try_from(self.int()?).ok()?;
        let text = std::str::from_utf8(self.bytes(length)?).ok()?;
        Some(text.into())
    }
}
