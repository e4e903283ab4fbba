//! Generates a short fault that keeps returning, as with garbage collection or a periodic job.

use super::conditions::session_margin_ms;
use super::types::Scenario;
use gamekeeper_runner::plan::{Direction, Fault, PlannedFault, Target};
use gamekeeper_world::random::RandomStream;

const ROUNDS_MAX: u64 = 30;

/// Generates faults that begin at time 0. Each lasts about a tick, and so does the time between two.
pub(super) fn generate(scenario: &Scenario, rng: &mut RandomStream) -> Vec<PlannedFault> {
    let timing = &scenario.settings.timing;
    let members = scenario.cluster.members();
    let targets = match rng.weighted(&[2, 1, 1]) {
        0 => vec![Target::Leader],
        1 if scenario.cluster.voters > 1 => vec![Target::Follower(1)],
        _ => (1..=members).map(Target::Server).collect(),
    };
    let direction = Direction::Both;
    let kind = rng.weighted(&[4, 1, 1, if members > 1 { 3 } else { 0 }]);
    let fault = |target| match kind {
        0 => Fault::Pause { target },
        1 => Fault::StuckDisk { target },
        2 => Fault::PartitionClients { target, direction },
        _ => Fault::Isolate { target, direction },
    };
    let for_ms = rng.range(timing.tick_ms.div_ceil(2), 3 * timing.tick_ms);
    let healthy_ms = rng.range(timing.tick_ms.div_ceil(2), 3 * timing.tick_ms);
    // A dead client's session must have time to expire between the faults.
    let session_ms = timing.session_timeout_ms + session_margin_ms(timing.session_timeout_ms);
    let rounds = (2 * session_ms + 4 * timing.tick_ms).div_ceil(healthy_ms);
    let mut plan = Vec::new();
    for round in 0..rounds.min(ROUNDS_MAX) {
        let at_ms = round * (for_ms + healthy_ms);
        for &target in &targets {
            plan.push(PlannedFault::new(at_ms, for_ms, fault(target)));
        }
    }
    plan
}
