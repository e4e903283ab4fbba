//! `PromptDelivery`: a server that learns that a durable entry is committed begins to deliver in
//! the same step. Deadlines for client requests cannot detect that a server has failed to act on an
//! acknowledgement or a commit, because under load the next write triggers the missed delivery.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::internals::Internals;
use crate::model::links::Links;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::quorum::commit_index;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Event, Incarnation, LinkId, ReplicaId, ServerId, Zxid};
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::server::Output;
use std::collections::BTreeMap;

#[derive(Default)]
struct PromptDelivery {
    learners: BTreeMap<ServerId, Learner>,
    durable: Zxid,
    delivered: Zxid,
    /// The last commit index from the leader, and the link on which it arrived.
    committed: Option<(LinkId, Zxid)>,
    /// True if this step has seen an acknowledgement or a commit, and has not delivered since.
    is_due: bool,
}

/// What a learner has reported on its current link.
struct Learner {
    link: LinkId,
    incarnation: Incarnation,
    /// The end of the learner's durable log. It counts only if `is_synced`.
    durable: Zxid,
    is_synced: bool,
}

inventory::submit!(
    Registration::new::<PromptDelivery>(
        &[Invariant::PromptDelivery],
        Lifetime::Process,
        &[
            FactKind::Received,
            FactKind::Sent,
            FactKind::Output,
            FactKind::StepEnded
        ]
    )
    .with_topics(&[Topic::Acked, Topic::Delivered, Topic::Ack, Topic::Commit])
);

impl Check for PromptDelivery {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let links = &model.process(seen).links;
        match seen.fact {
            Fact::Received { link, message, .. } => {
                if let Some(message) = message.control()
                    && let Some(peer) = links.peer(link)
                {
                    self.record_received(link, peer, message);
                }
            }
            Fact::Sent { link, message, .. } => {
                if let Some(Message::NewLeader { last, .. }) = message.control()
                    && let Some(peer) = links.peer(link)
                {
                    self.record_new_leader(peer, *last);
                }
            }
            Fact::Output(_, Output::Event(event)) => self.record_event(event),
            Fact::StepEnded(step) => {
                let overdue = self.take_overdue(seen.server(), step.server, links);
                if overdue.is_some() || step.has_delivered() {
                    let found = overdue.map(|zxid| {
                        seen.cite(format!(
                            "does not deliver zxid {zxid}, which is durable and committed"
                        ))
                    });
                    findings.forbid(Invariant::PromptDelivery, found);
                }
            }
            _ => {}
        }
    }
}

impl PromptDelivery {
    fn record_received(&mut self, link: LinkId, peer: ServerId, message: &Message) {
        let learner = self
            .learners
            .get_mut(&peer)
            .filter(|learner| learner.link == link);
        match (message, learner) {
            (Message::LearnerInfo(info), _) => {
                let learner = Learner {
                    link,
                    incarnation: info.incarnation,
                    durable: Zxid::ZERO,
                    is_synced: false,
                };
                self.learners.insert(peer, learner);
                return;
            }
            (Message::Ack { zxid }, Some(learner)) => learner.durable = learner.durable.max(*zxid),
            (Message::AckNewLeader { .. }, Some(learner)) => learner.is_synced = true,
            (Message::Commit { zxid } | Message::UpToDate { committed: zxid }, _) => {
                self.committed = Some((link, *zxid))
            }
            _ => return,
        }
        self.is_due = true;
    }

    /// Records the history that a learner must store before it acknowledges `NewLeader`.
    fn record_new_leader(&mut self, peer: ServerId, last: Zxid) {
        if let Some(learner) = self.learners.get_mut(&peer) {
            learner.durable = last;
        }
    }

    fn record_event(&mut self, event: &Event) {
        match *event {
            Event::Acked { zxid } => {
                self.durable = zxid;
                self.is_due = true;
            }
            Event::Truncated { zxid } => self.durable = self.durable.min(zxid),
            Event::Delivered { zxid, .. }
            | Event::SnapshotInstalled { zxid, .. }
            | Event::Recovered { snapshot: zxid, .. } => {
                self.delivered = zxid;
                self.is_due = false;
            }
            _ => {}
        }
    }

    /// Returns the last entry that the server should have begun to deliver.
    fn take_overdue(
        &mut self,
        me: ServerId,
        server: &dyn Internals,
        links: &Links,
    ) -> Option<Zxid> {
        if !std::mem::take(&mut self.is_due) {
            return None;
        }
        // What has arrived on a link no longer counts once that link is closed.
        self.learners
            .retain(|_, learner| links.peer(learner.link).is_some());
        self.committed
            .take_if(|(link, _)| links.peer(*link).is_none());
        let durable_on = |voter: ReplicaId| match self.learners.get(&voter.server) {
            _ if voter.server == me => self.durable,
            Some(learner) if learner.is_synced && learner.incarnation == voter.incarnation => {
                learner.durable
            }
            Some(_) | None => Zxid::ZERO,
        };
        let committed = match server.role() {
            Role::Leading { .. } => commit_index(server.logged_configuration()?, durable_on),
            _ => self.committed?.1,
        };
        Some(committed.min(self.durable)).filter(|zxid| *zxid > self.delivered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Epoch;

    #[test]
    fn follower_delivers_once_an_entry_is_both_committed_and_durable() {
        let mut script = Script::checking(Invariant::PromptDelivery);
        script.elect(1, 1, &[2]);
        script.receive(2, 1, &Message::Commit { zxid: z(1, 2) });
        script.emit(
            2,
            &[acked(z(1, 1)), delivered(z(1, 1), 7)].map(Output::Event),
        );
        script.assert_holds(Invariant::PromptDelivery);
        script.event(2, acked(z(1, 2)));
        script.assert_violates(Invariant::PromptDelivery);
    }

    #[test]
    fn up_to_date_is_a_commit() {
        let mut script = Script::checking(Invariant::PromptDelivery);
        script.link(2, 1);
        script.event(2, acked(z(1, 1)));
        script.receive(2, 1, &Message::UpToDate { committed: z(1, 1) });
        script.assert_violates(Invariant::PromptDelivery);
    }

    #[test]
    fn leader_delivers_at_the_acknowledgement_that_completes_a_quorum() {
        let ack = |counter| Message::Ack {
            zxid: z(1, counter),
        };
        let mut script = Script::checking(Invariant::PromptDelivery);
        script.elect(1, 1, &[2, 3]);
        // Server 3 has another incarnation than the one that votes.
        for (id, incarnation) in [(2, 1), (3, 9)] {
            script.receive(1, id, &learner_info(incarnation, 1));
            script.receive(1, id, &Message::AckNewLeader { epoch: Epoch(1) });
        }
        script.event(1, acked(z(1, 2)));
        script.receive(1, 3, &ack(2));
        script.step(
            1,
            message_from(2, &ack(1)),
            &[Output::Event(delivered(z(1, 1), 7))],
        );
        script.assert_holds(Invariant::PromptDelivery);
        script.receive(1, 2, &ack(2));
        script.assert_violates(Invariant::PromptDelivery);
    }

    #[test]
    fn acknowledgement_of_new_leader_covers_the_history() {
        let epoch = Epoch(1);
        let last = z(1, 1);
        let mut script = Script::checking(Invariant::PromptDelivery);
        script.elect(1, 1, &[2]);
        script.receive(1, 2, &learner_info(1, 1));
        script.send(1, 2, &Message::NewLeader { epoch, last });
        script.event(1, acked(last));
        assert_eq!(script.violation(), None);
        script.receive(1, 2, &Message::AckNewLeader { epoch });
        script.assert_violates(Invariant::PromptDelivery);
    }
}
