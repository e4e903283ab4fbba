//! Generates a network that stays slow for many round trips: lasting jitter, flapping links, or both.

use super::conditions::{Delays, slow_round_trip_ms_max};
use super::types::Scenario;
use gamekeeper_runner::plan::{Direction, Fault, PlannedFault, Target};
use gamekeeper_world::random::RandomStream;

/// Share of the slow networks that exceed the conditions, so that only safety and recovery are checked.
const EXCESSIVE_PERMILLE: u64 = 100;

/// Generates faults that begin at time 0. The cluster must have several voters.
pub(super) fn generate(scenario: &Scenario, rng: &mut RandomStream) -> Vec<PlannedFault> {
    let limit_ms = slow_round_trip_ms_max(&scenario.settings.timing);
    let spare_ms = limit_ms.saturating_sub(Delays::of(scenario).round_trip_ms_max());
    let percent = if rng.chance(EXCESSIVE_PERMILLE) {
        rng.range(100, 300)
    } else {
        rng.range(75, 99)
    };
    let added_ms = spare_ms * percent / 100;
    // Most slow networks outlast the deadline of a commit, which is 24 round trips.
    let for_ms = limit_ms.max(1) * rng.range(20, 40);
    match rng.weighted(&[3, 3, 1]) {
        0 => generate_jitter(scenario, added_ms, for_ms, rng),
        1 => generate_flapping(scenario, added_ms, for_ms, rng),
        _ => {
            let mut plan = generate_jitter(scenario, added_ms / 3, for_ms, rng);
            plan.extend(generate_flapping(scenario, added_ms * 2 / 3, for_ms, rng));
            plan
        }
    }
}

/// Chooses the leader, some members or all members.
fn choose_targets(scenario: &Scenario, rng: &mut RandomStream) -> Vec<Target> {
    let mut members = Vec::from_iter((1..=scenario.cluster.members()).map(Target::Server));
    match rng.weighted(&[1, 1, 2]) {
        0 => vec![Target::Leader],
        1 => {
            rng.shuffle(&mut members);
            members.truncate(rng.range(1, members.len() as u64 - 1) as usize);
            members
        }
        _ => members,
    }
}

/// Generates jitter that adds up to `added_ms` to a round trip.
fn generate_jitter(
    scenario: &Scenario,
    added_ms: u64,
    for_ms: u64,
    rng: &mut RandomStream,
) -> Vec<PlannedFault> {
    let targets = choose_targets(scenario, rng);
    // Each slow end of a link delays both directions.
    let slow_ends = targets.len().min(2) as u64;
    let extra_us = (1000 * added_ms / (2 * slow_ends)).max(1);
    let delay = |target| PlannedFault::new(0, for_ms, Fault::LatencySpike { target, extra_us });
    targets.into_iter().map(delay).collect()
}

/// Generates periodic partitions that add about `added_ms` to a round trip.
fn generate_flapping(
    scenario: &Scenario,
    added_ms: u64,
    for_ms: u64,
    rng: &mut RandomStream,
) -> Vec<PlannedFault> {
    let targets = choose_targets(scenario, rng);
    let direction = [Direction::Both, Direction::In, Direction::Out][rng.weighted(&[4, 1, 1])];
    // TCP's back-off can double a partition, so some of these exceed the conditions.
    let down_ms = rng.range(added_ms * 2 / 5, added_ms * 4 / 5).max(1);
    let period_ms = for_ms / rng.range(6, 12);
    let mut plan = Vec::new();
    for round in 0..for_ms / period_ms {
        for &target in &targets {
            let fault = Fault::Isolate { target, direction };
            plan.push(PlannedFault::new(round * period_ms, down_ms, fault));
        }
    }
    plan
}
