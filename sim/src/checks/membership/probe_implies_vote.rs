//! `ProbeImpliesVote`: a participant passes no health probe while the last committed configuration gives
//! its vote to an incarnation that it has lost, because a rollout would then replace the next disk.
//!
//! The check runs before a step, because the model learns of the previous step's commits only when its
//! outputs are executed.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::scenario::HealthProbe;
use crate::setup::exemption::Exemption;

#[derive(Default)]
struct ProbeImpliesVote {
    /// The file with which the process has started lists it as a participant.
    is_listed: bool,
    /// The process has served with its vote, or without needing one. Only a later process can lose it.
    is_settled: bool,
}

inventory::submit!(Registration::new::<ProbeImpliesVote>(
    &[Invariant::ProbeImpliesVote],
    Lifetime::Process,
    &[FactKind::Started, FactKind::StepBegan]
));

impl Check for ProbeImpliesVote {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Started(_) => {
                let file = &model.deployment().files[&seen.server()];
                self.is_listed = file.voters().any(|voter| voter == seen.server());
            }
            Fact::StepBegan(step) if !self.is_settled && step.server.service_state().is_serving => {
                self.check(seen, step, model, findings)
            }
            _ => {}
        }
    }
}

impl ProbeImpliesVote {
    fn check(
        &mut self,
        seen: &Observation<'_>,
        step: &Step<'_>,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let server = seen.server();
        let Some(replicas) = model
            .ensembles()
            .main()
            .map(|ensemble| &ensemble.replicas)
            .filter(|replicas| replicas.counts_on_lost_replica(server))
        else {
            self.is_settled = step.before.role.serves();
            return;
        };
        // A stale file or log may call a voter an observer. A rollout installs current files.
        let knows_its_role = replicas
            .is_voter_in_own_log(server)
            .unwrap_or(self.is_listed);
        let is_awaited = model.process(seen).rollout.awaited.is_some();
        let exemptions = Exemption::StaleRole.when(!is_awaited && !knows_its_role);
        let passed = HealthProbe::STRICT
            .into_iter()
            .find(|probe| step.server.passes(*probe, step.now));
        let found = passed.map(|probe| {
            seen.cite(format!(
                "passes the probe `{probe}`, although its vote still belongs to an incarnation \
                 that it has lost"
            ))
        });
        findings.forbid_unless(Invariant::ProbeImpliesVote, exemptions, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{Event, Incarnation, ServerId, Zxid};

    /// Server 3 serves with a new incarnation. The joint configuration 1.1 and the final one 1.2 admit it.
    fn passes_probe_at(committed: Zxid) -> Script {
        let mut script = Script::checking(Invariant::ProbeImpliesVote);
        script.recover(3, |found| found.incarnation = 7);
        script.elect(1, 1, &[2, 3]);
        for zxid in [z(1, 1), z(1, 2)] {
            let mut next = configuration(zxid, &[1, 2, 3]);
            next.outgoing = (zxid == z(1, 1)).then(|| next.members.clone());
            next.members.get_mut(&ServerId(3)).unwrap().incarnation = Some(Incarnation::new(7));
            script.events(1, [proposed(zxid, 0), Event::Configuration(next.into())]);
        }
        script.emit(3, &[]);
        script.event(1, delivered(committed, 0));
        script.server(3).passes_probes = true;
        script.emit(3, &[]);
        script
    }

    #[test]
    fn lost_replica_counts_until_the_final_configuration_is_committed() {
        passes_probe_at(z(1, 1)).assert_violates(Invariant::ProbeImpliesVote);
        passes_probe_at(z(1, 2)).assert_holds(Invariant::ProbeImpliesVote);
    }
}
