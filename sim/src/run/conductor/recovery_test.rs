//! The *recovery test* decides whether a stall that has missed `QuorumCommits` is a bug.
//!
//! That check infers which servers are healthy, and may be wrong. The test creates a healthy quorum
//! instead: the faults end, the servers that should have made progress keep running, the other voters
//! stop as far as the fault model allows, and `Convergence` decides.

use super::Conductor;
use super::waiting::find_stalls;
use crate::model::cluster::ClusterModel;
use crate::model::observation::Fact;
use crate::model::stalled::Stuck;
use gamekeeper_core::base::ServerId;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_world::random::fork;
use std::collections::BTreeSet;

/// With `force_recovery_test`, a stall needs to last only this part of its deadline.
const FORCED_ONE_IN: u64 = 50;

impl Conductor {
    /// Begins the recovery test if a stall calls for it. The caller must then end the fault phase.
    pub(super) fn try_begin_recovery_test(&mut self, now_ns: u64) -> bool {
        let overdue = self.stream.overdue_stall();
        let Some(stuck) = overdue.or_else(|| self.find_forced_stall(now_ns)) else {
            return false;
        };
        let spared = choose_spared(&self.stream.model(), stuck);
        self.triggers.end(now_ns);
        self.stream.report(Fact::RecoveryTestBegan(&spared));
        true
    }

    fn find_forced_stall(&self, now_ns: u64) -> Option<Stuck> {
        if !self.scenario.settings.force_recovery_test {
            return None;
        }
        // Otherwise every test would follow the first faults of its plan.
        let phases = self.scenario.phases;
        let delay_ms = fork(self.scenario.seed, "recovery test").range(0, phases.faults_ms / 2);
        // A run without any of its planned faults would be vacuous.
        let awaits_fault = !self.scenario.plan.is_empty() && self.fault_counts().is_empty();
        if now_ns < (phases.warmup_ms + delay_ms) * NS_PER_MS || awaits_fault {
            return None;
        }
        let model = self.stream.model();
        let patience_ns = model.health().bounds.stall_ns() / FORCED_ONE_IN;
        find_stalls(&model)
            .into_iter()
            .find(|(_, stall)| stall.since_ns + patience_ns <= now_ns)
            .map(|(_, stall)| stall.stuck)
    }

    /// The servers that the recovery test keeps running, once it has begun.
    pub(super) fn spared(&self) -> Option<Vec<u16>> {
        let model = self.stream.model();
        let spared = &model.recovery_test()?.spared;
        Some(spared.iter().map(|id| id.0).collect())
    }
}

/// The servers that must not stop, because that could end the stall without explaining it.
fn choose_spared(model: &ClusterModel, stuck: Stuck) -> BTreeSet<ServerId> {
    let health = model.health();
    let mut healthy = BTreeSet::from_iter(health.quorum.members.keys().copied());
    // The followers of a leader need not be connected with each other.
    for (id, server) in &health.availability.servers {
        healthy.extend(server.available_since.map(|_| *id));
    }
    // On a slow network, a quorum must commit although its voters do not count as healthy.
    if stuck == Stuck::Learner || health.must_commit_since().is_none() {
        return model.servers().iter().map(|server| server.id).collect();
    }
    healthy
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::Script;
    use gamekeeper_runner::nemesis::LinkFault;

    fn spared(script: &mut Script, stuck: Stuck) -> Vec<u16> {
        script.wait_s(30);
        let spared = choose_spared(script.model(), stuck);
        spared.iter().map(|id| id.0).collect()
    }

    #[test]
    fn unhealthy_voter_stops_unless_a_learner_has_stalled() {
        let mut script = Script::new(Vec::new(), |_| ());
        script.elect(1, 1, &[2, 3]);
        script.machine(3).works = false;
        assert_eq!(spared(&mut script, Stuck::Quorum), [1, 2]);
        assert_eq!(spared(&mut script, Stuck::Learner), [1, 2, 3, 4]);
    }

    #[test]
    fn leader_keeps_followers_that_cannot_reach_each_other() {
        let mut script = Script::new(Vec::new(), |scenario| scenario.cluster.voters = 4);
        script.elect(1, 1, &[2, 3]);
        script.machine(4).works = false;
        for (from, to) in [(2, 3), (3, 2)] {
            script.machine(from).links.insert((to, LinkFault::Clogged));
        }
        assert_eq!(spared(&mut script, Stuck::Quorum), [1, 2, 3]);
    }
}
