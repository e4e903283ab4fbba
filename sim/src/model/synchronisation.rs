//! Follows the synchronisation of learners in the messages of one process.

use super::messages::{LinkMessage, MessageKind};
use super::observation::{Fact, Observation};
use gamekeeper_core::base::{DiskValue, ServerId, Zxid};
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::server::Input;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Synchronisation {
    /// On a leader: the last entry that each learner has, or that is in flight to it.
    sent: BTreeMap<ServerId, Zxid>,
    /// On a learner: how many synchronisations have begun.
    pub attempts: u64,
    /// When the learner last received or stored a part of the history that it lacked, in ns.
    pub advanced_ns: u64,
    /// How often the writes have exceeded a leader's backlog limit for this learner.
    pub overloads: u64,
    /// A synchronisation has begun, and the history is not durable yet.
    is_behind: bool,
    /// The end of that history, once the leader has announced it.
    history_end: Option<Zxid>,
}

impl Synchronisation {
    pub fn last_sent_to(&self, learner: ServerId) -> Zxid {
        self.sent.get(&learner).copied().unwrap_or_default()
    }

    pub(super) fn apply(&mut self, seen: &Observation<'_>) {
        let has_advanced = match seen.fact {
            Fact::Received { step, message, .. } if !step.before.role.serves() => {
                self.receive(message)
            }
            Fact::Input(Input::Disk(done)) => !matches!(done.result, Ok(DiskValue::Space(_))),
            _ => false,
        };
        if has_advanced && self.is_behind {
            self.advanced_ns = seen.at_ns;
        }
    }

    /// Returns true if the message carries a part of the history.
    fn receive(&mut self, message: &LinkMessage) -> bool {
        if sync_start(message).is_some() {
            self.attempts += 1;
            self.is_behind = true;
            self.history_end = None;
            true
        } else if let Some(Message::NewLeader { last, .. }) = message.control() {
            self.history_end = Some(*last);
            true
        } else {
            message.is(MessageKind::SnapChunk) || message.is(MessageKind::Propose)
        }
    }

    /// Records a message to a peer that has applied the zxid `peer_applied`.
    pub(super) fn send(
        &mut self,
        peer: ServerId,
        peer_applied: Option<Zxid>,
        message: &LinkMessage,
    ) {
        if let Some(last) = sync_start(message).or(message.entries().last().map(|entry| entry.zxid))
        {
            self.sent.insert(peer, last);
        }
        match message.control() {
            Some(Message::Ack { zxid }) => {
                self.is_behind &= self
                    .history_end
                    .or(peer_applied)
                    .is_none_or(|end| *zxid < end)
            }
            Some(Message::AckNewLeader { .. }) => self.is_behind = false,
            _ => {}
        }
    }
}

/// If the message begins a synchronisation, returns the zxid after which the leader sends entries.
pub fn sync_start(message: &LinkMessage) -> Option<Zxid> {
    match message.control()? {
        Message::Diff { from: zxid }
        | Message::Trunc { after: zxid }
        | Message::SnapBegin { zxid } => Some(*zxid),
        _ => None,
    }
}
