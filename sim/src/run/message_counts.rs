//! Counts messages between servers by type, so that a sweep can list types that were never
//! delivered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Message types, sorted by their number on the wire, which starts with 1.
pub const MESSAGES: [&str; 22] = [
    "Status",
    "LearnerInfo",
    "LeaderInfo",
    "AckEpoch",
    "Diff",
    "Trunc",
    "SnapBegin",
    "SnapChunk",
    "SnapAck",
    "SnapEnd",
    "Propose",
    "NewLeader",
    "AckNewLeader",
    "UpToDate",
    "Ack",
    "Commit",
    "Ping",
    "Pong",
    "App",
    "Duplicate",
    "DiskLow",
    "Successor",
];

/// Messages delivered to all servers of a run. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct MessageCounts(Arc<[AtomicU64; MESSAGES.len()]>);

impl MessageCounts {
    pub fn deliver(&self, message: &[u8]) {
        let kind = message.first().copied().unwrap_or(0);
        if let Some(count) = self.0.get(usize::from(kind).wrapping_sub(1)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The counts by type, omitting types that were never delivered.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        let counted = MESSAGES.iter().zip(self.0.iter());
        counted
            .map(|(name, count)| (name.to_string(), count.load(Ordering::Relaxed)))
            .filter(|(_, count)| *count > 0)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use gamekeeper_core::replication::zab::wire;

    #[test]
    fn message_names_are_indexed_by_wire_type() {
        let mut named = 0;
        for kind in 0..=u8::MAX {
            // Enough zeros for the longest fixed part of any message.
            let shapes = (0..40).map(|zeroes| {
                let mut bytes = vec![kind];
                bytes.resize(1 + zeroes, 0);
                wire::decode(&Bytes::from(bytes))
            });
            let mut read = shapes.flatten().map(|message| format!("{message:?}"));
            if let Some(message) = read.next() {
                let name = message.split(|c: char| !c.is_alphanumeric()).next();
                assert_eq!(name, MESSAGES.get(usize::from(kind) - 1).copied());
                named += 1;
            }
        }
        // Status, LearnerInfo, LeaderInfo and Successor do not decode from zeros, because they
        // contain ids that cannot be zero.
        assert_eq!(named + 4, MESSAGES.len());
    }

    #[test]
    fn unknown_types_are_not_counted() {
        let message_counts = MessageCounts::default();
        for bytes in [&[][..], &[0], &[200], &[255], &[17, 0]] {
            message_counts.deliver(bytes);
        }
        let counts: Vec<_> = message_counts.counts().into_iter().collect();
        assert_eq!(counts, [("Ping".to_string(), 1)]);
    }
}
