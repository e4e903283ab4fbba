//! The bounds of the memory that a request takes while it is read, decoded and pending.

use crate::model::client_sockets::FrameShape;
use crate::model::frames::ClientFrame;
use gamekeeper_core::base::limits::ACL_ENTRIES_MAX;
use gamekeeper_core::proto::{Acl, OpCode, Request, WriteRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The most that a queued frame may cost in addition to its content.
pub const OVERHEAD_BYTES: usize = 768;
/// Decoding may multiply the size of a list of operations or paths by this much.
const LIST_FACTOR: usize = 24;
/// The multiples of its length that a list may reserve. The shortest paths need the first.
const RESERVED_FACTORS: RangeInclusive<usize> = 8..=10;
/// The most that a decoded ACL entry may cost in addition to its text.
const ACL_ENTRY_BYTES: usize = 160;

/// The memory of one connection's pending requests.
#[derive(Default)]
pub struct RequestSizes {
    /// By the request's number.
    pending: BTreeMap<u64, RangeInclusive<usize>>,
    /// The size of the credentials, whose identities every write carries.
    credential_bytes: usize,
    /// The server may discard further requests.
    is_ending: bool,
}

impl RequestSizes {
    pub fn add(&mut self, number: u64, frame: &ClientFrame<'_>) {
        let bytes = frame.bytes.len();
        let op = frame.op();
        if let Some(OpCode::Auth | OpCode::Sasl) = op {
            self.credential_bytes += bytes + OVERHEAD_BYTES;
        }
        let factor = if op.is_some_and(is_list) {
            LIST_FACTOR
        } else {
            1
        };
        let acl = acl_bytes(frame);
        let least = if self.is_ending {
            0
        } else {
            bytes + acl.start()
        };
        let most = factor * bytes + acl.end() + self.credential_bytes + OVERHEAD_BYTES;
        self.pending.insert(number, least..=most);
        self.is_ending |= frame.is_final();
    }

    pub fn remove(&mut self, number: u64) {
        self.pending.remove(&number);
    }

    pub fn total(&self) -> RangeInclusive<usize> {
        let least = self.pending.values().map(RangeInclusive::start).sum();
        let most = self.pending.values().map(RangeInclusive::end).sum();
        least..=most
    }
}

/// The least that a reservation for this frame must charge.
pub fn reserved_bytes_min(frame: FrameShape, pool_bytes: usize) -> usize {
    let factor = if frame.op.is_some_and(is_list) {
        *RESERVED_FACTORS.start()
    } else {
        1
    };
    (factor * frame.bytes).min(pool_bytes / 4).max(frame.bytes)
}

/// The most that a reservation for this frame may charge.
pub fn reserved_bytes_max(frame: FrameShape) -> usize {
    let bytes = RESERVED_FACTORS.end() * frame.bytes;
    match frame.op {
        Some(op) if is_list(op) => bytes,
        Some(op) if has_acl(op) => bytes.min(frame.bytes + 2 * ACL_ENTRIES_MAX * ACL_ENTRY_BYTES),
        _ => frame.bytes,
    }
}

fn is_list(op: OpCode) -> bool {
    use OpCode::{Multi, MultiRead, SetWatches, SetWatches2};
    matches!(op, Multi | MultiRead | SetWatches | SetWatches2)
}

fn has_acl(op: OpCode) -> bool {
    use OpCode::{Create, Create2, CreateContainer, CreateTtl, SetAcl};
    matches!(op, Create | Create2 | CreateContainer | CreateTtl | SetAcl)
}

/// The bounds of the memory that the ACL of a create or `setACL` takes in addition to its text.
fn acl_bytes(frame: &ClientFrame<'_>) -> RangeInclusive<usize> {
    let acl = match frame.request() {
        Some(Request::Write(WriteRequest::Create(create))) => create.acl.as_deref(),
        Some(Request::Write(WriteRequest::SetAcl(set))) => set.acl.as_deref(),
        _ => None,
    };
    let acl = acl.unwrap_or_default();
    let entries = acl.len();
    // The server may drop duplicates, and the entries beyond the limit.
    let distinct = BTreeSet::from_iter(acl.iter().filter(|entry| entry.id.scheme != "auth"));
    let kept = distinct.len().min(ACL_ENTRIES_MAX);
    kept * size_of::<Acl>()..=entries.min(2 * ACL_ENTRIES_MAX) * ACL_ENTRY_BYTES
}
