//! Generates faults that outlast a timeout of the system, and that the server survives with its
//! outdated view: a former leader, or the holder of an expired lease.

use super::Planner;
use crate::spec::system::SystemSpec;
use gamekeeper_runner::plan::{Direction, Fault, Target};

const PAUSE_MS: u64 = 1_200;
/// The range of a fault's duration, as a percentage of a timeout.
const DURATION_PERCENT: (u64, u64) = (90, 220);
/// The duration of the first fault, as a percentage of the longest timeout.
const FIRST_PERCENT: u64 = 200;
/// A typical election timeout.
const TIMEOUT_MS_MIN: u64 = 1_000;

/// The length of a fault phase that has time for the longest fault.
pub(super) fn phase_ms(spec: &SystemSpec) -> u64 {
    3 * spec.timeouts_ms.iter().max().unwrap_or(&0)
}

pub(super) fn generate(planner: &mut Planner) {
    let mut timeouts = planner.spec.timeouts_ms.clone();
    if timeouts.is_empty() {
        timeouts = vec![
            TIMEOUT_MS_MIN,
            planner.end_ms() / 5,
            planner.end_ms() * 2 / 5,
        ];
    }
    // A run has time for few of these faults, so the first is the most severe: the leader is stuck,
    // paused or isolated beyond every timeout.
    let mut longest_ms = timeouts.iter().max().copied();
    planner.repeat(PAUSE_MS, |planner, at_ms| {
        let target = planner.target();
        let spec = planner.spec;
        let rng = &mut planner.rng;
        let timeout_ms = rng.pick(&timeouts);
        let for_ms = timeout_ms * rng.range(DURATION_PERCENT.0, DURATION_PERCENT.1) / 100 + 1;
        let (target, for_ms, milder) = match longest_ms.take() {
            Some(ms) => (Target::Leader, ms * FIRST_PERCENT / 100, 0),
            None => (target, for_ms, 1),
        };
        let direction = rng.pick(&[
            Direction::Both,
            Direction::Both,
            Direction::In,
            Direction::Out,
        ]);
        let extra_us = timeout_ms.clamp(1, TIMEOUT_MS_MIN) * 1000;
        let by_ms = for_ms as i64 * rng.pick(&[-1, 1]);
        let faults = [
            (6, Fault::StuckDisk { target }),
            (5, Fault::Pause { target }),
            (3, Fault::Isolate { target, direction }),
            (milder, Fault::PartitionClients { target, direction }),
            (milder, Fault::SlowDisk { target, extra_us }),
            (milder, Fault::LatencySpike { target, extra_us }),
            (3 * milder, Fault::WallJump { target, by_ms }),
        ];
        let weights = faults
            .each_ref()
            .map(|(weight, fault)| weight * u64::from(spec.generates(fault.kind())));
        let fault = faults[rng.weighted(&weights)].1.clone();
        let for_ms = if matches!(fault, Fault::WallJump { .. }) {
            0
        } else {
            for_ms
        };
        planner.add(at_ms, for_ms, fault);
        for_ms
    });
}
