//! Generates faults that hit a server while it starts or stops. Startup and shutdown take only
//! milliseconds, so independently timed faults rarely coincide with them.

use super::{KILL_MODES, Planner};
use gamekeeper_runner::plan::{CrashPoint, Fault, PlannedFault, Target};
use gamekeeper_world::random::RandomStream;

/// The mean time between two series of restarts at the normal intensity.
const SERIES_INTERVAL_MS: u64 = 2_500;
const RESTARTS_MAX: u64 = 4;
const CRASH_POINT_KILLS_MAX: u64 = 10;
/// The maximum downtime of a server within a series of restarts, and its maximum uptime.
const STEP_MS_MAX: u64 = 200;
const DISK_FAULT_MS: u64 = 500;

pub(super) fn generate(planner: &mut Planner) {
    planner.repeat(SERIES_INTERVAL_MS, |planner, at_ms| {
        let target = planner.any_server();
        for planned in series(&mut planner.rng, target, at_ms) {
            planner.add(planned.at_ms, planned.for_ms, planned.fault);
        }
        DISK_FAULT_MS
    });
}

/// Generates kills in quick succession, followed by a fault that hits the server either during its
/// last startup or during a graceful shutdown.
/// Each kill is independently a crash or a power cut, because a power cut after a crash exposes a
/// server that trusts files that it has not synced.
fn series(rng: &mut RandomStream, target: Target, mut at_ms: u64) -> Vec<PlannedFault> {
    let mut plan = Vec::new();
    for left in (0..rng.range(1, RESTARTS_MAX)).rev() {
        let mode = rng.pick(&KILL_MODES);
        let down_ms = rng.log_range(1, STEP_MS_MAX);
        let kill = Fault::Kill { target, mode };
        plan.push(PlannedFault::new(at_ms, down_ms, kill));
        // Advance to 1 ms after the restart, when the machine is on but its command has not started
        // yet.
        at_ms += down_ms + 1;
        if left == 0 && rng.chance(600) {
            plan.push(kill_among_disk_operations(rng, target, at_ms));
            return plan;
        }
        if rng.chance(400) {
            plan.push(disk_fault(rng, target, at_ms));
        }
        at_ms += rng.log_range(2, STEP_MS_MAX);
    }
    let interrupt = rng.pick(&[disk_fault, kill_among_disk_operations]);
    plan.push(interrupt(rng, target, at_ms));
    plan.push(PlannedFault::new(at_ms, 0, Fault::Terminate { target }));
    plan
}

fn kill_among_disk_operations(rng: &mut RandomStream, target: Target, at_ms: u64) -> PlannedFault {
    let fault = Fault::KillAt {
        target,
        point: CrashPoint::AmongDiskOperations,
        mode: rng.pick(&KILL_MODES),
        times: rng.range(1, CRASH_POINT_KILLS_MAX),
    };
    PlannedFault::new(at_ms, DISK_FAULT_MS, fault)
}

fn disk_fault(rng: &mut RandomStream, target: Target, at_ms: u64) -> PlannedFault {
    let (for_ms, fault) = match rng.below(3) {
        0 => (0, Fault::WriteError { target }),
        1 => (0, Fault::FsyncError { target }),
        _ => (DISK_FAULT_MS, Fault::DiskFull { target }),
    };
    PlannedFault::new(at_ms, for_ms, fault)
}
