//! Decides which messages between servers may be delayed, so that heartbeats never wait behind much
//! data. `docs/internals/zab.md` explains why the resulting order is safe.

use crate::replication::zab::wire::{APP, NEW_LEADER, PROPOSE, SNAP_CHUNK, SNAP_END};
use crate::service::forwarding;

/// One of the two queues of a link. Each keeps the order of its messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lane {
    /// Short messages, which nothing overtakes.
    Control,
    /// Entries, snapshots, clients' requests, and the messages that mark a position among them. Later
    /// control messages may overtake them.
    Data,
}

impl Lane {
    /// The lane of an encoded message.
    pub fn of(message: &[u8]) -> Lane {
        match message {
            [PROPOSE | NEW_LEADER | SNAP_CHUNK | SNAP_END, ..] => Lane::Data,
            [APP, body @ ..] if forwarding::is_ordered_with_writes(body) => Lane::Data,
            _ => Lane::Control,
        }
    }
}
