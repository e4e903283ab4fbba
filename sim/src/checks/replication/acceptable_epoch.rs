//! `AcceptableEpoch`: a leader never offers its epoch to a learner that has accepted a later one.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::{Epoch, LinkId};
use gamekeeper_core::replication::zab::message::Message;
use std::collections::BTreeMap;

#[derive(Default)]
struct AcceptableEpoch {
    accepted: BTreeMap<LinkId, Epoch>,
}

inventory::submit!(
    Registration::new::<AcceptableEpoch>(
        &[Invariant::AcceptableEpoch],
        Lifetime::Process,
        &[FactKind::Received, FactKind::Sent]
    )
    .with_topics(&[])
);

impl Check for AcceptableEpoch {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Received { link, message, .. } => {
                if let Some(Message::LearnerInfo(info)) = message.control() {
                    self.accepted.insert(link, info.accepted);
                }
            }
            Fact::Sent { link, message, .. } => {
                if let Some(Message::LeaderInfo(info)) = message.control()
                    && let Some(peer) = model.process(seen).links.peer(link)
                {
                    let epoch = info.epoch;
                    let accepted = self.accepted.get(&link).copied().unwrap_or_default();
                    findings.require(Invariant::AcceptableEpoch, epoch >= accepted, || {
                        seen.cite(format!(
                            "offers epoch {epoch} to server {peer}, which has accepted epoch \
                             {accepted}"
                        ))
                    });
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::EnsembleId;
    use gamekeeper_core::replication::zab::message::LeaderInfo;

    #[test]
    fn offer_must_not_be_older_than_the_accepted_epoch() {
        let offer = Message::LeaderInfo(LeaderInfo {
            epoch: Epoch(2),
            ensemble: EnsembleId::new(1),
            current: Epoch(1),
            epoch_ends: Vec::new(),
        });
        let mut script = Script::checking(Invariant::AcceptableEpoch);
        script.link(1, 2);
        script.link(1, 3);
        script.receive(1, 2, &learner_info(1, 2));
        script.receive(1, 3, &learner_info(1, 3));
        script.send(1, 2, &offer);
        script.assert_holds(Invariant::AcceptableEpoch);
        script.send(1, 3, &offer);
        script.assert_violates(Invariant::AcceptableEpoch);
    }
}
