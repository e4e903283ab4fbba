//! `CommittedLogIsDurable`: when a transaction is first delivered, a quorum has acknowledged it as
//! durable.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::configuration::{Replica, ReplicaNames};
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::Event;

#[derive(Default)]
struct CommittedLogIsDurable;

inventory::submit!(
    Registration::new::<CommittedLogIsDurable>(
        &[Invariant::CommittedLogIsDurable],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[Topic::Delivered])
);

impl Check for CommittedLogIsDurable {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(&Event::Delivered { zxid, .. }) = seen.fact else {
            return;
        };
        let Some(replicas) = model
            .replicas(seen)
            .filter(|replicas| zxid > replicas.committed_before)
        else {
            return;
        };
        // Do not count a replica whose current epoch is older than the entry's epoch, because that
        // replica could lose an election to a server that lacks the entry.
        let holds = |replica: &Replica| {
            replicas.durable.get(replica) >= Some(&zxid)
                && replicas.current.get(replica) >= Some(&zxid.epoch())
        };
        // Accept a quorum of any configuration from this zxid on, because the leader may have
        // logged a later configuration either before or after committing the transaction.
        let candidates = || replicas.since(zxid, zxid);
        let is_durable = candidates().any(|configuration| configuration.is_quorum(holds));
        findings.require(Invariant::CommittedLogIsDurable, is_durable, || {
            let what = format!("delivered zxid {zxid}, which no quorum has on disk");
            let mut records = vec![seen.cite(what)];
            let holders = replicas.durable.keys().copied().filter(holds).collect();
            let names = ReplicaNames::new(&holders, candidates());
            for configuration in candidates() {
                records.push(format!("configuration: {}", names.describe(configuration)).into());
            }
            records.push(format!("it was acknowledged by {}", names.list(&holders)).into());
            records
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{Epoch, Zxid};

    fn elected() -> Script {
        let mut script = Script::checking(Invariant::CommittedLogIsDurable);
        script.elect(1, 1, &[2, 3, 4]);
        script
    }

    fn commit(script: &mut Script, zxid: Zxid, holders: [u16; 2]) {
        for holder in holders {
            script.event(holder, acked(zxid));
        }
        script.event(1, delivered(zxid, 0));
    }

    #[test]
    fn commit_needs_a_majority_of_the_voters() {
        let mut script = elected();
        commit(&mut script, z(1, 1), [1, 2]);
        script.assert_holds(Invariant::CommittedLogIsDurable);
        commit(&mut script, z(1, 2), [1, 4]);
        script.assert_violates(Invariant::CommittedLogIsDurable);
    }

    #[test]
    fn another_incarnation_does_not_count() {
        let mut script = elected();
        script.recover(2, |found| found.incarnation = 7);
        script.event(2, Event::EpochCurrent(Epoch(1)));
        commit(&mut script, z(1, 1), [1, 2]);
        script.assert_violates(Invariant::CommittedLogIsDurable);
    }

    #[test]
    fn stale_configuration_forms_no_quorum() {
        let mut script = elected();
        script.events(1, [proposed(z(1, 1), 0), configured(z(1, 1), &[1, 3, 4])]);
        commit(&mut script, z(1, 2), [1, 4]);
        script.assert_holds(Invariant::CommittedLogIsDurable);
        commit(&mut script, z(1, 3), [1, 2]);
        script.assert_violates(Invariant::CommittedLogIsDurable);
    }

    #[test]
    fn replica_with_an_older_current_epoch_does_not_count() {
        let mut script = elected();
        script.elect(1, 2, &[2]);
        commit(&mut script, z(2, 1), [1, 2]);
        script.assert_holds(Invariant::CommittedLogIsDurable);
        commit(&mut script, z(2, 2), [1, 3]);
        script.assert_violates(Invariant::CommittedLogIsDurable);
    }

    #[test]
    fn joint_configuration_needs_both_majorities() {
        for holders in [[1, 2], [1, 4]] {
            let mut script = elected();
            script.event(1, proposed(z(1, 1), 0));
            script.event(1, Event::Configuration(joint(z(1, 1), &[1, 3, 4]).into()));
            commit(&mut script, z(1, 1), [1, 3]);
            script.assert_holds(Invariant::CommittedLogIsDurable);
            commit(&mut script, z(1, 2), holders);
            script.assert_violates(Invariant::CommittedLogIsDurable);
        }
    }
}
