//! Generates long outages that overlap: a series of partitions, and an independent series of
//! servers that are down or unresponsive. Each outage outlasts an election, so that logs diverge,
//! replicas need snapshots, and a server that is far behind takes part in the next election.

use super::Planner;
use crate::run::scenario::{ELECTION_TIMEOUT_MS, MinorityOutage};
use crate::spec::system::SystemSpec;
use gamekeeper_runner::plan::{Direction, Fault, FaultKind, Target};
use gamekeeper_world::random::fork;
use strum::VariantArray;

/// Outages that follow each other.
struct Series {
    /// The kinds of faults, with their weights.
    kinds: &'static [(FaultKind, u64)],
    /// The mean time between two outages, as a percentage of the election timeout.
    pause_percent: u64,
}

const PARTITIONS: Series = Series {
    kinds: &[
        (FaultKind::Isolate, 14),
        (FaultKind::PartitionHalves, 3),
        (FaultKind::Depose, 1),
        (FaultKind::PartitionBridge, 1),
        (FaultKind::PartitionRing, 1),
        (FaultKind::PartitionLink, 1),
    ],
    pause_percent: 125,
};
/// The longer pauses leave the cluster time in which a majority can commit.
const FAILURES: Series = Series {
    kinds: &[
        (FaultKind::Kill, 2),
        (FaultKind::Pause, 1),
        (FaultKind::StuckDisk, 1),
    ],
    pause_percent: 350,
};
/// The range of an outage's duration, as a percentage of the election timeout.
const DURATION_PERCENT: (u64, u64) = (150, 600);
/// The probability that an outage may take most of the fault phase, in case the system has a longer
/// timeout than its file states.
const VERY_LONG_PERMILLE: u64 = 100;
const PHASE_MS_MIN: u64 = 8_000;
/// The share of the seeds, of any theme, that test the promise of `voters`.
const MINORITY_OUTAGE_PERMILLE: u64 = 300;

/// Decides whether a seed ends with the outage of a minority, and by which fault.
pub fn sample_minority_outage(seed: u64, spec: &SystemSpec) -> MinorityOutage {
    let mut manners = MinorityOutage::VARIANTS.to_vec();
    manners.retain(|manner| {
        let fault = manner.fault(Target::Leader);
        fault.is_some_and(|it| spec.generates_as(it.kind(), it.kill_mode()))
    });
    let mut rng = fork(seed, "minority outage");
    let is_possible = !spec.voters.is_empty() && !manners.is_empty();
    if is_possible && rng.chance(MINORITY_OUTAGE_PERMILLE) {
        rng.pick(&manners)
    } else {
        MinorityOutage::None
    }
}

/// Estimates the election timeout. The longer timeouts of a system are usually leases.
fn election_ms(spec: &SystemSpec) -> u64 {
    let shortest_ms = spec.timeouts_ms.iter().min().copied();
    shortest_ms.unwrap_or(0).max(ELECTION_TIMEOUT_MS)
}

/// The length of a fault phase that has time for an outage of each series.
pub(super) fn phase_ms(spec: &SystemSpec) -> u64 {
    PHASE_MS_MIN.max(4 * election_ms(spec))
}

pub(super) fn generate(planner: &mut Planner) {
    // A scenario file can set a phase that is too short for an election.
    let election_ms = election_ms(planner.spec).min(planner.end_ms().div_ceil(4));
    for Series {
        kinds,
        pause_percent,
    } in [PARTITIONS, FAILURES]
    {
        let weights = Vec::from_iter(
            kinds
                .iter()
                .map(|(kind, weight)| weight * u64::from(planner.spec.generates(*kind))),
        );
        if weights.iter().all(|weight| *weight == 0) {
            continue;
        }
        planner.repeat(election_ms * pause_percent / 100, |planner, at_ms| {
            let shortest_ms = election_ms * DURATION_PERCENT.0 / 100;
            let mut longest_ms = election_ms * DURATION_PERCENT.1 / 100;
            if planner.rng.chance(VERY_LONG_PERMILLE) {
                longest_ms = longest_ms.max(planner.end_ms() * 3 / 4);
            }
            let for_ms = planner.rng.range(shortest_ms, longest_ms);
            let (kind, _) = kinds[planner.rng.weighted(&weights)];
            let fault = sample(planner, kind);
            planner.add(at_ms, for_ms, fault);
            for_ms
        });
    }
}

/// Samples a fault. It prefers complete isolation, because that certainly replaces a leader.
fn sample(planner: &mut Planner, kind: FaultKind) -> Fault {
    let target = planner.target();
    match kind {
        FaultKind::Isolate if planner.rng.chance(700) => Fault::Isolate {
            target,
            direction: Direction::Both,
        },
        _ => planner.sample(kind).fault,
    }
}
