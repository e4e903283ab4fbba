//! Destroys a majority permanently, and recovers from one survivor.
//!
//! Recovery closes every session and may lose writes, which the checker would reject. It therefore
//! runs after the final reads. The invariants are still checked for the new ensemble.

use super::Operator;
use super::Step;
use crate::model::observation::Fact;
use gamekeeper_core::base::ServerId;
use gamekeeper_runner::nemesis::Nemesis;
use gamekeeper_world::random::fork;

impl Operator {
    /// Begins the recovery from one of `members`, which are caught up and have the node at `path`.
    /// Returns false if there is no majority to lose.
    pub fn begin_recovery(
        &mut self,
        members: &[ServerId],
        path: String,
        nemesis: &Nemesis,
    ) -> bool {
        let scenario = &self.builder.scenario;
        let mut rng = fork(scenario.seed, "recovery");
        let desired = self.model().deployment().desired.clone();
        let mut voters: Vec<ServerId> = desired.voters.iter().copied().collect();
        rng.shuffle(&mut voters);
        let is_intact = |id: &&ServerId| members.contains(id) && !nemesis.is_corrupt(id.0);
        let Some(&survivor) = voters.iter().find(is_intact) else {
            return false;
        };
        if voters.len() == 1 {
            return false;
        }
        let lost = voters.len().div_ceil(2);
        voters.retain(|id| *id != survivor);
        let mut others: Vec<ServerId> = desired.members().filter(|id| *id != survivor).collect();
        rng.shuffle(&mut others);

        let mut steps: Vec<Step> = (1..=scenario.cluster.servers())
            .map(ServerId)
            .map(Step::Stop)
            .collect();
        steps.extend(voters[..lost].iter().copied().map(Step::Wipe));
        steps.extend(desired.members().map(Step::UpdateFile));
        steps.push(Step::SetRecovering(Some(survivor)));
        if rng.chance(500) {
            // Kill `gamekeeper recover` soon after it starts. The following steps run it again.
            let killed = Step::Sleep(rng.log_range(1, 60));
            steps.extend([Step::Start(survivor), killed, Step::Stop(survivor)]);
        }
        steps.extend([
            Step::Start(survivor),
            Step::AwaitExit(survivor),
            Step::Stop(survivor),
        ]);
        steps.extend([Step::SetRecovering(None), Step::Start(survivor)]);
        // Servers with the old data return too. They are wiped later, and must not disrupt the new
        // ensemble in the meantime.
        for server in &others {
            steps.extend([Step::Sleep(rng.log_range(1, 1_000)), Step::Start(*server)]);
        }
        steps.push(Step::Sleep(rng.log_range(100, 5_000)));
        for server in others {
            steps.extend([
                Step::Stop(server),
                Step::WipeIfInOtherEnsemble(server),
                Step::Start(server),
            ]);
        }
        steps.extend([Step::AwaitMembership, Step::Verify(path), Step::AwaitClient]);
        self.steps = steps.into();
        self.since_ns = self.now_ns();
        self.report(Fact::Performed("recover"));
        true
    }
}
