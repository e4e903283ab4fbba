//! Adds `split-writes` to seeds of every theme, because it takes no time from other faults.

use super::Planner;
use gamekeeper_runner::plan::Fault;
use gamekeeper_runner::scenario::INTENSITY_NORMAL;
use gamekeeper_world::random::fork;

/// The share of the seeds that have the fault at the normal intensity.
const SEEDS_PERMILLE: u64 = 500;

pub(super) fn generate(planner: &mut Planner) {
    let mut rng = fork(planner.scenario.seed, "split writes");
    let intensity = planner.scenario.intensity_permille.min(INTENSITY_NORMAL);
    if !rng.chance(SEEDS_PERMILLE * u64::from(intensity) / u64::from(INTENSITY_NORMAL)) {
        return;
    }
    let fault = Fault::SplitWrites {
        target: rng.pick(&planner.all_servers()),
        permille: rng.log_range(20, 500),
    };
    let at_ms = rng.range(0, planner.end_ms() / 2);
    planner.add(at_ms, planner.end_ms() - at_ms, fault);
}
