//! `EstablishedQuorum`: a quorum has promised an epoch before its leader changes any log or position, and has
//! stored it as the current epoch when the leader is established.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::configuration::{Replica, ReplicaNames};
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::quorum::is_quorum;
use gamekeeper_core::base::{Epoch, Event, LinkId, ReplicaId, Zxid};
use gamekeeper_core::members::Configuration;
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::server::Output;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Default)]
struct EstablishedQuorum;

inventory::submit!(
    Registration::new::<EstablishedQuorum>(
        &[Invariant::EstablishedQuorum],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for EstablishedQuorum {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if let Fact::Event(Event::Established {
            epoch,
            history_last,
        }) = seen.fact
            && let Some(replicas) = model.replicas(seen)
            && let Some((_, configuration)) = replicas.logs.configuration_at(*history_last)
        {
            let holds = |replica: &Replica| replicas.current.get(replica) >= Some(epoch);
            let is_quorum = configuration.is_quorum(holds);
            findings.require(Invariant::EstablishedQuorum, is_quorum, || {
                let holders = replicas.current.keys().copied().filter(holds).collect();
                let names = ReplicaNames::new(&holders, [configuration]);
                let voters = names.describe(configuration);
                let holders = names.list(&holders);
                evidence![
                    seen => "was established as leader of epoch {epoch} without a quorum",
                    "configuration: {voters}",
                    "the epoch is stored by {holders}",
                ]
            });
        }
    }
}

/// Follows the messages with which one process tries to establish an epoch.
#[derive(Default)]
struct Promises {
    configuration: Option<Arc<Configuration>>,
    /// The last epoch that this process has stored as accepted.
    accepted: Epoch,
    /// The replica that each learner has claimed to be.
    learners: BTreeMap<LinkId, ReplicaId>,
    /// The last epoch that this process has offered or established.
    epoch: Epoch,
    /// `None` once the leader has acted on the promises, or has given up.
    discovery: Option<Discovery>,
}

struct Discovery {
    /// The leader's current epoch and last zxid.
    position: (Epoch, Zxid),
    /// The links on which it has offered the epoch.
    offered: BTreeSet<LinkId>,
    /// The replicas that have newly promised the epoch, and are not ahead of the leader.
    promised: BTreeSet<ReplicaId>,
}

inventory::submit!(
    Registration::new::<Promises>(
        &[Invariant::EstablishedQuorum],
        Lifetime::Process,
        &[FactKind::Received, FactKind::Sent, FactKind::Output]
    )
    .with_topics(&[])
);

impl Check for Promises {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Received { link, message, .. } => match message.control() {
                Some(Message::LearnerInfo(info)) => {
                    if let Some(server) = model.process(seen).links.peer(link) {
                        let incarnation = info.incarnation;
                        let replica = ReplicaId {
                            server,
                            incarnation,
                        };
                        self.learners.insert(link, replica);
                    }
                }
                Some(Message::AckEpoch {
                    promised: true,
                    current,
                    history,
                }) => {
                    let last = history.iter().max().copied().unwrap_or_default();
                    if let Some(discovery) = &mut self.discovery
                        && discovery.offered.contains(&link)
                        && (*current, last) <= discovery.position
                    {
                        discovery.promised.extend(self.learners.get(&link));
                    }
                }
                _ => {}
            },
            Fact::Sent { link, message, .. } => match message.control() {
                Some(Message::LeaderInfo(info)) => {
                    if info.epoch > self.epoch {
                        let last = info.epoch_ends.last().copied().unwrap_or_default();
                        self.epoch = info.epoch;
                        self.discovery = Some(Discovery {
                            position: (info.current, last),
                            offered: BTreeSet::new(),
                            promised: BTreeSet::new(),
                        });
                    }
                    if let Some(discovery) = &mut self.discovery {
                        discovery.offered.insert(link);
                    }
                }
                Some(Message::Diff { .. } | Message::Trunc { .. } | Message::SnapBegin { .. }) => {
                    self.check(seen, "synchronises a learner", findings)
                }
                // Another leader may offer the same epoch.
                Some(Message::LearnerInfo(_)) => self.discovery = None,
                _ => {}
            },
            Fact::Output(_, Output::Event(event)) => match event {
                Event::Configuration(last) => self.configuration = Some(last.clone()),
                Event::EpochAccepted(epoch) => self.accepted = *epoch,
                // This is the end of the write, so a promise that arrives during it passes.
                Event::EpochCurrent(epoch) if *epoch == self.epoch => {
                    self.check(seen, "raises its own position", findings)
                }
                // A sole voter needs no learner for that.
                Event::Established { epoch, .. } => self.epoch = *epoch,
                _ => {}
            },
            _ => {}
        }
    }
}

impl Promises {
    fn check(&mut self, seen: &Observation<'_>, act: &str, findings: &mut Findings) {
        let (Some(discovery), Some(configuration)) = (self.discovery.take(), &self.configuration)
        else {
            return;
        };
        let epoch = self.epoch;
        let has_promised =
            |voter: ReplicaId| voter.server == seen.server() || discovery.promised.contains(&voter);
        let lack = if self.accepted != epoch {
            Some("it has not stored its own promise")
        } else if !is_quorum(configuration, has_promised) {
            Some("no quorum whose logs are not ahead of its own has newly promised that epoch")
        } else {
            None
        };
        let found = lack.map(|lack| seen.cite(format!("{act} in epoch {epoch}, but {lack}")));
        findings.forbid(Invariant::EstablishedQuorum, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::EnsembleId;
    use gamekeeper_core::replication::zab::message::LeaderInfo;

    #[test]
    fn corrupt_leader_does_not_count_itself() {
        let mut script = Script::checking(Invariant::EstablishedQuorum);
        script.elect(3, 1, &[2]);
        script.assert_holds(Invariant::EstablishedQuorum);
        script.recover(3, |found| found.incarnation = 7);
        script.elect(3, 2, &[2]);
        script.assert_violates(Invariant::EstablishedQuorum);
    }

    /// Server 1, whose current epoch is 1, offers epoch 2 to server 2, and gets this response.
    fn offer_epoch(incarnation: u64, response: Option<Message>) -> Script {
        let mut script = Script::checking(Invariant::EstablishedQuorum);
        let offer = LeaderInfo {
            epoch: Epoch(2),
            ensemble: EnsembleId::new(1),
            current: Epoch(1),
            epoch_ends: vec![z(1, 5)],
        };
        script.link(1, 2);
        script.receive(1, 2, &learner_info(incarnation, 1));
        script.send(1, 2, &Message::LeaderInfo(offer));
        if let Some(response) = response {
            script.receive(1, 2, &response);
        }
        script
    }

    #[test]
    fn leader_acts_only_on_new_promises_of_voters_that_are_not_ahead() {
        let diff = message_to(2, &Message::Diff { from: Zxid::ZERO });
        for act in [diff, Output::Event(Event::EpochCurrent(Epoch(2)))] {
            let act_after = |mut script: Script| {
                script.event(1, Event::EpochAccepted(Epoch(2)));
                script.emit(1, std::slice::from_ref(&act));
                script
            };
            act_after(offer_epoch(1, Some(ack_epoch(true, 1))))
                .assert_holds(Invariant::EstablishedQuorum);
            for script in [
                offer_epoch(1, None),
                offer_epoch(1, Some(ack_epoch(false, 1))),
                offer_epoch(1, Some(ack_epoch(true, 2))),
                offer_epoch(2, Some(ack_epoch(true, 1))),
            ] {
                act_after(script).assert_violates(Invariant::EstablishedQuorum);
            }
        }
    }

    #[test]
    fn leader_stores_its_own_promise_first() {
        let mut script = offer_epoch(1, Some(ack_epoch(true, 1)));
        script.send(1, 2, &Message::Diff { from: Zxid::ZERO });
        script.assert_violates(Invariant::EstablishedQuorum);
        script.assert_cites("its own promise");
    }
}
