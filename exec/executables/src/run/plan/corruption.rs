//! Generates the corruption of many files on one server, in addition to the faults of any theme.

use super::{KILL_MODES, Planner};
use gamekeeper_runner::plan::{Direction, Fault, FaultKind, FileFault, Target};

/// The other seeds still require every server to recover.
const SEEDS_PERMILLE: u64 = 600;
/// A clean stop is preferred, because many servers then write an index or a marker, and trust it
/// at the next start instead of checking their data.
const CLEAN_STOP_PERMILLE: u64 = 750;
const FILES_PERMILLE: [u64; 4] = [150, 500, 500, 1000];
/// Small files mostly hold metadata, without which a server does not start and so does no harm.
const MIN_BYTES: [u64; 3] = [0, 512, 4096];
const DOWN_MS: (u64, u64) = (100, 2_000);
const FAILOVERS_MAX: u64 = 2;
const FAILOVER_MS: (u64, u64) = (1_000, 5_000);

pub(super) fn generate(planner: &mut Planner) {
    if !planner.spec.generates(FaultKind::CorruptFiles) || !planner.rng.chance(SEEDS_PERMILLE) {
        return;
    }
    let target = victim(planner);
    // By then, the server has data to lose.
    let end_ms = planner.end_ms();
    let at_ms = planner.rng.range(end_ms / 3, end_ms * 4 / 5);
    if !planner.spec.generates(FaultKind::Terminate) || !planner.rng.chance(CLEAN_STOP_PERMILLE) {
        let mode = planner.rng.pick(&KILL_MODES);
        let down_ms = planner.rng.log_range(DOWN_MS.0, DOWN_MS.1);
        planner.add(at_ms, down_ms, Fault::Kill { target, mode });
    }
    let rng = &mut planner.rng;
    let fault = Fault::CorruptFiles {
        target,
        by: rng.pick(&[FileFault::BitFlip, FileFault::Truncation, FileFault::Both]),
        permille: rng.pick(&FILES_PERMILLE),
        min_bytes: rng.pick(&MIN_BYTES),
    };
    planner.add(at_ms, 0, fault);
    // A follower's corrupt data often stays unread until that server becomes the leader.
    for _ in 0..planner.rng.range(0, FAILOVERS_MAX) {
        let failover_ms = planner.rng.range(at_ms, end_ms);
        fail_over(planner, failover_ms);
    }
}

/// Picks the server to corrupt. All corruption in a plan hits the same one.
pub(super) fn victim(planner: &mut Planner) -> Target {
    let chosen = planner.plan.iter().find_map(|it| match it.fault {
        Fault::BitRot { target } | Fault::CorruptFiles { target, .. } => Some(target),
        _ => None,
    });
    chosen.unwrap_or_else(|| planner.any_server())
}

fn fail_over(planner: &mut Planner, at_ms: u64) {
    let target = Target::Leader;
    let fault = if planner.rng.chance(500) {
        let mode = planner.rng.pick(&KILL_MODES);
        Fault::Kill { target, mode }
    } else {
        let direction = Direction::Both;
        Fault::Isolate { target, direction }
    };
    let for_ms = planner.rng.range(FAILOVER_MS.0, FAILOVER_MS.1);
    planner.add(at_ms, for_ms, fault);
}
