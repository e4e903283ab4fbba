//! Encodes a batch of proposals once for all learners that are at the same place in the log.

use super::zab::message::Message;
use super::zab::wire;
use crate::base::Zxid;
use bytes::Bytes;

/// Encoded [`Message::Propose`]s, sorted by their first and last zxid.
///
/// Clear it after each list of Zab's outputs: its memory is not charged, and a zxid may be reused
/// after the log has been discarded.
#[derive(Debug, Default)]
pub(super) struct ProposalCache(Vec<([Zxid; 2], Bytes)>);

impl ProposalCache {
    /// Returns `None` unless the message has entries.
    pub fn encode(&mut self, message: &Message) -> Option<Bytes> {
        if let Message::Propose(entries) = message
            && let Some((first, last)) = entries.first().zip(entries.last())
        {
            let range = [first.zxid, last.zxid];
            let found = self.0.binary_search_by_key(&range, |(known, _)| *known);
            let at = found.unwrap_or_else(|at| {
                self.0.insert(at, (range, wire::encode(message)));
                at
            });
            return Some(self.0[at].1.clone());
        }
        None
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::committed_log::Entry;

    #[test]
    fn only_equal_batches_share_their_bytes() {
        let entry = |number: u8| Entry {
            zxid: Zxid(number.into()),
            payload: vec![number].into(),
        };
        let messages =
            [1..3, 1..4, 2..4].map(|numbers| Message::Propose(numbers.map(entry).collect()));
        let mut cache = ProposalCache::default();
        let encoded = messages
            .each_ref()
            .map(|message| cache.encode(message).unwrap());
        for (message, bytes) in messages.iter().zip(&encoded) {
            assert_eq!(*bytes, wire::encode(message));
            assert_eq!(cache.encode(message).unwrap().as_ptr(), bytes.as_ptr());
        }
        cache.clear();
        assert!(encoded.iter().all(Bytes::is_unique));
    }
}
