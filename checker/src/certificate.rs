//! The certificate of a valid verdict: a total order of all writes that explains every response.
//! Reads are not listed, because the zxid in a read's response says which prefix of the order the
//! read saw.
//!
//! A certificate refers to records of the history by index, so it can be verified without the
//! checker; see [`crate::certify`].

use crate::history::Path;

/// What took effect at a zxid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// A write, identified by the index of its invocation record. An indeterminate write may have
    /// failed at this zxid and changed nothing.
    Request(usize),
    /// The end of the session with this id, by expiry or by a close without a reply.
    End(i64),
    /// The servers deleted these ephemeral nodes of a session that they close in batches.
    CloseBatch { session: i64, paths: Vec<Path> },
    /// The servers removed the container or TTL node at this path.
    DeleteContainer(Path),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub zxid: i64,
    pub effect: Effect,
}
