//! `CommittedIsKept`: no truncation, snapshot or recovery from quorum loss removes a committed entry
//! from a log.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::Event;
use gamekeeper_reports::rundir::Evidence;

#[derive(Default)]
struct CommittedIsKept;

inventory::submit!(
    Registration::new::<CommittedIsKept>(
        &[Invariant::CommittedIsKept],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for CommittedIsKept {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let (how, zxid) = match seen.fact {
            Fact::Event(Event::SnapshotInstalled { zxid, .. }) => {
                ("installed a snapshot at", *zxid)
            }
            Fact::Event(Event::Truncated { zxid }) => ("truncated its log after", *zxid),
            _ => return,
        };
        if let Some(replicas) = model.replicas(seen) {
            let committed = replicas
                .logs
                .common_prefix(replicas.durable_before, replicas.committed);
            findings.require(Invariant::CommittedIsKept, committed <= zxid, || {
                seen.cite(format!(
                    "{how} zxid {zxid}, but it held committed entries up to zxid {committed}"
                ))
            });
        }
    }
}

#[derive(Default)]
struct RecoveryKeepsData;

inventory::submit!(Registration::new::<RecoveryKeepsData>(
    &[Invariant::CommittedIsKept],
    Lifetime::Run,
    &[FactKind::RecoveryVerified]
));

impl Check for RecoveryKeepsData {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        if let Fact::RecoveryVerified { path, exists } = seen.fact {
            findings.require(Invariant::CommittedIsKept, exists, || {
                Evidence::from(format!(
                    "{path} existed on the surviving server, but is missing after recovery from \
                     quorum loss"
                ))
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn only_uncommitted_entries_may_be_discarded() {
        let zxid = z(1, 1);
        for discard in [
            Event::Truncated { zxid },
            Event::SnapshotInstalled { zxid, digest: 0 },
        ] {
            let mut script = Script::checking(Invariant::CommittedIsKept);
            script.events(1, [acked(z(1, 2)), delivered(zxid, 0)]);
            script.elect(2, 2, &[3]);
            script.events(2, [acked(z(2, 1)), delivered(z(2, 1), 0)]);
            script.event(1, discard.clone());
            script.assert_holds(Invariant::CommittedIsKept);
            script.event(2, discard);
            script.assert_violates(Invariant::CommittedIsKept);
        }
    }

    #[test]
    fn recovery_from_quorum_loss_keeps_the_survivors_nodes() {
        let mut script = Script::checking(Invariant::CommittedIsKept);
        let path = "/a";
        script.report(Fact::RecoveryVerified { path, exists: true });
        script.assert_holds(Invariant::CommittedIsKept);
        script.report(Fact::RecoveryVerified {
            path,
            exists: false,
        });
        script.assert_violates(Invariant::CommittedIsKept);
    }
}
