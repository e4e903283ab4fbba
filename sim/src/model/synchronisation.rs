//! Follows the synchronisation of learners in the messages of one process.

use super::messages::{LinkMessage, MessageKind};
use super::observation::{Fact, Observation};
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{DiskValue, Event, ServerId, Zxid};
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::server::{Input, Output};
use std::collections::BTreeMap;
use std::ops::Range;

/// The first attempt may still fail because of a fault that has ended.
const ATTEMPTS_MAX: usize = 2;

#[derive(Default)]
pub struct Synchronisation {
    /// On a leader: the last entry that each learner has, or that is in flight to it.
    sent: BTreeMap<ServerId, Zxid>,
    /// On a learner: each synchronisation, from its beginning until the learner last received or stored
    /// a part of the history that it lacked.
    attempts_ns: Vec<Range<u64>>,
    /// How often the writes have exceeded a leader's backlog limit for this learner.
    pub overloads: u64,
    /// When that last happened.
    pub overloaded_ns: Option<u64>,
    /// A synchronisation has begun, and the history is not durable yet.
    pub is_behind: bool,
    /// The end of that history, once the leader has announced it.
    history_end: Option<Zxid>,
}

impl Synchronisation {
    pub fn last_sent_to(&self, learner: ServerId) -> Zxid {
        self.sent.get(&learner).copied().unwrap_or_default()
    }

    /// The last synchronisation that is progress in a stall. Only the first [`ATTEMPTS_MAX`] that begin
    /// during the stall are, so that a transfer cannot begin again forever.
    pub fn last_counted_ns(&self, stall_ns: u64) -> Range<u64> {
        let earlier = self.attempts_ns.partition_point(|ns| ns.start <= stall_ns);
        let mut counted = self.attempts_ns.iter().take(earlier + ATTEMPTS_MAX);
        counted.next_back().cloned().unwrap_or_default()
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>) {
        let has_advanced = match seen.fact {
            Fact::Received { step, message, .. } if !step.before.role.serves() => {
                self.receive(seen.at_ns, message)
            }
            Fact::Input(Input::Disk(done)) => !matches!(done.result, Ok(DiskValue::Space(_))),
            // The disk operations of a later election are no part of an abandoned transfer.
            Fact::Output(_, Output::Event(Event::Role(Role::Electing { .. }))) => {
                self.is_behind = false;
                false
            }
            _ => false,
        };
        if has_advanced
            && self.is_behind
            && let Some(attempt_ns) = self.attempts_ns.last_mut()
        {
            attempt_ns.end = seen.at_ns;
        }
    }

    /// Returns true if the message carries a part of the history.
    fn receive(&mut self, now_ns: u64, message: &LinkMessage) -> bool {
        if sync_start(message).is_some() {
            self.attempts_ns.push(now_ns..now_ns);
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
