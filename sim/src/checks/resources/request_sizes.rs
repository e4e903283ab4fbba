//! The memory that a request takes while it is read and while it is pending.

use crate::model::client_sockets::FrameShape;
use crate::model::frames::ClientFrame;
use gamekeeper_core::base::limits::ACL_ENTRIES_MAX;
use gamekeeper_core::proto::{Acl, OpCode, Request, WriteRequest};
use std::collections::{BTreeMap, BTreeSet};

/// The greatest multiple of its length that a list of operations or paths may reserve.
const RESERVED_FACTOR_MAX: usize = 10;
/// The most that a decoded ACL entry may cost in addition to its text.
const ACL_ENTRY_BYTES: usize = 160;

/// The least memory that one connection's pending requests take.
#[derive(Default)]
pub struct RequestSizes {
    /// By the request's number.
    pending: BTreeMap<u64, usize>,
    /// The server may discard further requests.
    is_ending: bool,
}

impl RequestSizes {
    pub fn add(&mut self, number: u64, frame: &ClientFrame<'_>) {
        if !self.is_ending {
            self.pending
                .insert(number, frame.bytes.len() + acl_bytes(frame));
        }
        self.is_ending |= frame.is_final();
    }

    pub fn remove(&mut self, number: u64) {
        self.pending.remove(&number);
    }

    pub fn total(&self) -> usize {
        self.pending.values().sum()
    }
}

/// The most that a reservation for this frame may charge.
pub fn reserved_bytes_max(frame: FrameShape) -> usize {
    let bytes = RESERVED_FACTOR_MAX * frame.bytes;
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

/// The least memory that the ACL of a create or `setACL` takes in addition to its text.
fn acl_bytes(frame: &ClientFrame<'_>) -> usize {
    let acl = match frame.request() {
        Some(Request::Write(WriteRequest::Create(create))) => create.acl.as_deref(),
        Some(Request::Write(WriteRequest::SetAcl(set))) => set.acl.as_deref(),
        _ => None,
    };
    let acl = acl.unwrap_or_default();
    // The server may drop duplicates, and the entries beyond the limit.
    let distinct = BTreeSet::from_iter(acl.iter().filter(|entry| entry.id.scheme != "auth"));
    let kept = distinct.len().min(ACL_ENTRIES_MAX);
    kept * size_of::<Acl>()
}
