//! Decodes the messages between servers: on demand, and at most once each.

use bytes::Bytes;
use gamekeeper_core::base::FeatureLevel;
use gamekeeper_core::committed_log::Entry;
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::replication::zab::status::Status;
use gamekeeper_core::replication::zab::wire;
use gamekeeper_core::service::forwarding::{DigestMessage, ForwardedRequest, LeaderReply};
use std::cell::OnceCell;

pub use crate::scenario::MessageKind;

/// The content of a [`Message::App`].
#[derive(Clone, Debug)]
pub enum ServiceMessage {
    Request(ForwardedRequest),
    Reply(LeaderReply),
    Digest(DigestMessage),
}

/// A message on a link. Its accessors return `None` for another type, and for invalid bytes.
#[derive(Clone, Debug)]
pub struct LinkMessage {
    bytes: Bytes,
    kind: Option<MessageKind>,
    decoded: OnceCell<Option<Message>>,
    service: OnceCell<Option<ServiceMessage>>,
}

impl LinkMessage {
    pub fn new(bytes: &Bytes) -> LinkMessage {
        LinkMessage {
            bytes: bytes.clone(),
            kind: MessageKind::of(bytes),
            decoded: OnceCell::new(),
            service: OnceCell::new(),
        }
    }

    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub fn kind(&self) -> Option<MessageKind> {
        self.kind
    }

    pub fn is(&self, kind: MessageKind) -> bool {
        self.kind == Some(kind)
    }

    /// Any message. Prefer the other accessors, which decode only what they return.
    pub fn decoded(&self) -> Option<&Message> {
        self.decoded
            .get_or_init(|| wire::decode(&self.bytes).ok())
            .as_ref()
    }

    /// One of the short messages with which a leader and a learner control replication.
    pub fn control(&self) -> Option<&Message> {
        match self.kind? {
            MessageKind::Status
            | MessageKind::Propose
            | MessageKind::SnapChunk
            | MessageKind::App => None,
            _ => self.decoded(),
        }
    }

    pub fn status(&self) -> Option<&Status> {
        match self.decoded_as(MessageKind::Status)? {
            Message::Status(status) => Some(status),
            _ => None,
        }
    }

    /// The entries of a proposal; empty for any other message.
    pub fn entries(&self) -> &[Entry] {
        match self.decoded_as(MessageKind::Propose) {
            Some(Message::Propose(entries)) => entries,
            _ => &[],
        }
    }

    /// The highest feature level of the configurations among the entries.
    pub fn proposed_level(&self) -> Option<FeatureLevel> {
        self.entries()
            .iter()
            .filter_map(|entry| entry.configuration().ok()?)
            .map(|configuration| configuration.level)
            .max()
    }

    pub fn service(&self) -> Option<&ServiceMessage> {
        let Message::App(bytes) = self.decoded_as(MessageKind::App)? else {
            return None;
        };
        let decode = || {
            ForwardedRequest::decode(bytes)
                .map(ServiceMessage::Request)
                .or_else(|_| LeaderReply::decode(bytes).map(ServiceMessage::Reply))
                .or_else(|_| DigestMessage::decode(bytes).map(ServiceMessage::Digest))
                .ok()
        };
        self.service.get_or_init(decode).as_ref()
    }

    pub fn forwarded(&self) -> Option<&ForwardedRequest> {
        match self.service()? {
            ServiceMessage::Request(request) => Some(request),
            ServiceMessage::Reply(_) | ServiceMessage::Digest(_) => None,
        }
    }

    pub fn reply(&self) -> Option<&LeaderReply> {
        match self.service()? {
            ServiceMessage::Reply(reply) => Some(reply),
            ServiceMessage::Request(_) | ServiceMessage::Digest(_) => None,
        }
    }

    fn decoded_as(&self, kind: MessageKind) -> Option<&Message> {
        self.is(kind).then(|| self.decoded())?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use strum::VariantArray;

    #[test]
    fn message_names_are_indexed_by_wire_type() {
        let mut named = 0;
        for kind in 0..=u8::MAX {
            // Enough zeros for the longest fixed part of any message.
            let decoded = (0..40).find_map(|zeroes| {
                let mut bytes = vec![kind];
                bytes.resize(1 + zeroes, 0);
                wire::decode(&Bytes::from(bytes)).ok()
            });
            if let Some(message) = decoded {
                let message = format!("{message:?}");
                let name = message.split(|c: char| !c.is_alphanumeric()).next();
                assert_eq!(
                    name,
                    MessageKind::of(&[kind])
                        .map(|kind| kind.to_string())
                        .as_deref()
                );
                named += 1;
            }
        }
        // Status, LearnerInfo, LeaderInfo and Successor do not decode from zeros, because they
        // contain ids that cannot be zero.
        assert_eq!(named + 4, MessageKind::VARIANTS.len());
    }

    #[test]
    fn unknown_types_have_no_kind() {
        for bytes in [&[][..], &[0], &[200], &[255]] {
            assert_eq!(MessageKind::of(bytes), None);
        }
    }
}
