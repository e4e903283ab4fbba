//! The preconditions of liveness, as of the conductor's latest tick.

pub mod availability;
pub mod healthy_quorum;
pub mod learners;
pub mod machines;
pub mod slow_network;
pub mod stability;

use super::observation::Tick;
use super::probes::ProbeCounts;
use super::servers::Servers;
use super::voter_sets::Voters;
use crate::setup::exemption::Exemptions;
use crate::setup::time_bounds::TimeBounds;
use availability::Availability;
use healthy_quorum::HealthyQuorum;
use learners::HealthyLearners;
use machines::Machines;
use slow_network::SlowNetwork;
use stability::{Stability, is_free_of_faults};

pub struct HealthModel {
    pub bounds: TimeBounds,
    pub machines: Machines,
    pub quorum: HealthyQuorum,
    pub availability: Availability,
    pub stability: Stability,
    pub slow_network: SlowNetwork,
    pub learners: HealthyLearners,
}

impl HealthModel {
    pub(super) fn new(bounds: TimeBounds) -> HealthModel {
        HealthModel {
            bounds,
            machines: Machines::default(),
            quorum: HealthyQuorum::default(),
            availability: Availability::new(bounds),
            stability: Stability::new(bounds),
            slow_network: SlowNetwork::new(bounds),
            learners: HealthyLearners::default(),
        }
    }

    /// The time since which the ensemble has had a healthy quorum or an available leader.
    pub fn must_commit_since(&self) -> Option<u64> {
        let reasons = [self.quorum.healthy_since(), self.availability.leader_since];
        reasons.into_iter().flatten().min()
    }

    pub(super) fn tick(
        &mut self,
        now_ns: u64,
        tick: &Tick,
        servers: &Servers,
        voters: Voters<'_>,
        probes: &ProbeCounts,
        exemptions: &mut Exemptions,
    ) {
        self.machines
            .tick(tick, servers, voters.deployment, exemptions);
        let machines = &self.machines;
        self.quorum
            .tick(now_ns, machines, servers, voters, exemptions);
        self.availability
            .tick(now_ns, machines, &self.quorum, servers, voters.deployment);
        let has_fault = !is_free_of_faults(machines, &self.availability, servers);
        self.stability
            .tick(now_ns, tick, has_fault, voters.ensembles, probes);
        self.slow_network
            .tick(now_ns, tick, machines, &self.stability, servers, voters);
        self.learners
            .tick(now_ns, tick, &self.bounds, machines, servers, voters);
    }

    /// Withdraws what only further ticks could keep true.
    pub(super) fn end(&mut self) {
        self.stability.is_stable = false;
        self.slow_network.period = None;
        self.learners.settled.clear();
    }
}
