//! `EstablishedQuorum`: when a leader is established, a quorum has stored its epoch as the current epoch.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::configuration::{Replica, ReplicaNames};
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::Event;

#[derive(Default)]
struct EstablishedQuorum;

inventory::submit!(Registration::new::<EstablishedQuorum>(
    &[Invariant::EstablishedQuorum],
    Lifetime::Ensemble,
    &[FactKind::Event]
));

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
                let voters = names.list_voters(configuration);
                let holders = names.list(&holders);
                evidence![
                    seen => "was established as leader of epoch {epoch} without a quorum",
                    "the voters are {voters}",
                    "the epoch is stored by {holders}",
                ]
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn corrupt_leader_does_not_count_itself() {
        let mut script = Script::checking(Invariant::EstablishedQuorum);
        script.elect(3, 1, &[2]);
        script.assert_holds(Invariant::EstablishedQuorum);
        script.recover(3, |found| found.incarnation = 7);
        script.elect(3, 2, &[2]);
        script.assert_violates(Invariant::EstablishedQuorum);
    }
}
