//! Postpones the plan while a healthy quorum or learner makes no progress.
//!
//! Without this, the next fault of a storm heals a stuck server long before the deadline of
//! `QuorumCommits`. The plan is postponed in short steps, so that the nemesis, the operator
//! and the checks all keep using virtual time.

use super::Conductor;
use crate::model::cluster::ClusterModel;
use crate::model::observation::Fact;
use crate::model::stalled::Stall;
use crate::setup::exemption::ExemptionSet;
use gamekeeper_core::base::ServerId;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_world::lock;

/// The longest wait for one stall, in bounds on an election. Its deadline is shorter.
const STALL_ELECTIONS_MAX: u64 = 3;
/// The same for all stalls together, so that the run of an overloaded ensemble ends.
const TOTAL_ELECTIONS_MAX: u64 = 12;
/// The number of steps in the time after which a stall postpones the plan.
const STEPS_PER_THRESHOLD: u64 = 4;

impl Conductor {
    /// The end of the fault phase, unless the plan is postponed again.
    pub(super) fn faults_end_ns(&self) -> u64 {
        let phases = self.scenario.phases;
        (phases.warmup_ms + phases.faults_ms) * NS_PER_MS + lock(&self.waits).total_ns()
    }

    /// Postpones the plan by one step if the ensemble is stalled. Returns the time of the next review.
    pub(super) fn review_stalls(&mut self, now_ns: u64) -> Option<u64> {
        if !self.may_wait {
            return None;
        }
        let start_ns = self.scenario.phases.warmup_ms * NS_PER_MS;
        let review_ns = start_ns.max(lock(&self.waits).end_ns());
        if now_ns < review_ns {
            return Some(review_ns);
        }
        let bounds = self.stream.model().health().bounds;
        // One slow commit is no stall.
        let threshold_ms = bounds
            .delays
            .commit_ms()
            .max(bounds.delays.leader_timeout_ms / 2);
        let threshold_ns = threshold_ms * NS_PER_MS;
        let oldest = find_stalls(&self.stream.model())
            .into_iter()
            .filter(|(_, stall)| now_ns < stall.since_ns + STALL_ELECTIONS_MAX * bounds.election_ns)
            .min_by_key(|(_, stall)| stall.since_ns);
        let since_ns = oldest.map_or(now_ns, |(_, stall)| stall.since_ns.min(now_ns));
        let was_waiting = self.awaited.is_some();
        self.may_wait = lock(&self.waits).total_ns() < TOTAL_ELECTIONS_MAX * bounds.election_ns;
        if !self.may_wait || now_ns < since_ns + threshold_ns {
            if let Some(server) = self.awaited.take() {
                self.log_wait(server, "the plan continues");
            }
            return self.may_wait.then_some(since_ns + threshold_ns);
        }
        if !was_waiting && let Some((server, _)) = oldest {
            self.awaited = Some(server);
            self.log_wait(server, "makes no progress, so the plan waits");
        }
        // The conductor wakes slightly late, which must not leave a gap between two steps.
        let from_ns = if was_waiting { review_ns } else { now_ns };
        let until_ns = now_ns + threshold_ns / STEPS_PER_THRESHOLD;
        let by_ns = until_ns - from_ns;
        lock(&self.waits).push(from_ns..until_ns);
        self.nemesis.postpone(by_ns);
        self.triggers.postpone(from_ns..until_ns);
        self.stream.report(Fact::PlanPostponed { by_ns });
        Some(until_ns)
    }

    fn log_wait(&self, server: ServerId, what: &str) {
        let host = self.servers[usize::from(server.0) - 1];
        self.world
            .log_line(host, TraceKind::Wait, format_args!("{what}"));
    }
}

/// Returns the stalls that must end, each with its learner, or else the leader or a running server.
pub(super) fn find_stalls(model: &ClusterModel) -> Vec<(ServerId, Stall)> {
    // Longer faults would turn a slow network into a partitioned one.
    if model.health().slow_network.period.is_some() {
        return Vec::new();
    }
    let servers = model.servers();
    let running = servers.iter().find(|server| server.role().is_some());
    let stalled = model.stalled();
    servers
        .leader()
        .or(running.map(|server| server.id))
        .zip(stalled.quorum)
        .into_iter()
        .chain(stalled.learners.clone())
        .filter(|(_, stall)| stall.exemptions == ExemptionSet::NONE)
        .collect()
}
