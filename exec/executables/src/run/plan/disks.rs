//! Generates crash points and disk errors.

use super::{KILL_MODES, NO_WARMUP_MS, Planner, corruption};
use gamekeeper_runner::plan::{CrashPoint, Fault, FaultKind, KillMode, Target};

/// How long a crash point waits for a server that writes regularly.
const ARMED_MS: u64 = 1_200;
const FIRST_START_MS: u64 = 3_000;
const PAUSE_MS: u64 = 1_200;
/// The kills of all servers in 10 s. With more, a server that starts slowly would never serve.
const RARE_KILLS_MAX: u64 = 8;
/// The power cuts in a row at one crash point. Each samples only one of the states in which unsynced
/// changes can leave a disk, and most of those states are harmless.
const POWER_CUTS_MAX: u64 = 5;
const RESTART_PERMILLE: u64 = 600;
const LAST_POWER_CUT_PERMILLE: u64 = 900;
/// A read error hits one of this many next reads.
const READS_MAX: u64 = 64;
/// A series of read errors hits this many files, each in one of its first reads.
const SERIES_FILES: u64 = 10;
const SERIES_READS_MAX: u64 = 3;
/// Several failures outlast a retry, or a first look at the header of a file.
const SERIES_FAILURES_MAX: u64 = 8;
/// The range of times between two restarts of such a series.
const SERIES_STEP_MS: (u64, u64) = (50, 500);

pub(super) fn kill_at(target: Target, point: CrashPoint, mode: KillMode, times: u64) -> Fault {
    Fault::KillAt {
        target,
        point,
        mode,
        times,
    }
}

/// Interrupts the creation of the first files.
pub(super) fn first_start(planner: &mut Planner) {
    for target in planner.all_servers() {
        let rng = &mut planner.rng;
        let (point, mode) = if rng.chance(500) {
            (CrashPoint::DuringSync, KillMode::PowerLoss)
        } else {
            (CrashPoint::AmongDiskOperations, rng.pick(&KILL_MODES))
        };
        let fault = kill_at(target, point, mode, rng.range(1, 3));
        planner.add(0, FIRST_START_MS, fault);
    }
}

fn cut_power_with_unsynced_data(
    planner: &mut Planner,
    at_ms: u64,
    targets: Vec<Target>,
    times: u64,
) {
    let point = planner
        .rng
        .pick(&[CrashPoint::DuringSync, CrashPoint::AfterUnsyncedMessage]);
    for target in targets {
        planner.add(
            at_ms,
            ARMED_MS,
            kill_at(target, point, KillMode::PowerLoss, times),
        );
    }
}

pub(super) fn durability(planner: &mut Planner) {
    planner.repeat(PAUSE_MS, |planner, at_ms| {
        let targets = planner.one_or_all();
        let times = planner.rng.range(1, POWER_CUTS_MAX);
        cut_power_with_unsynced_data(planner, at_ms, targets, times);
        ARMED_MS
    });
}

/// Ends most runs with a power cut on all servers, which shows whether the earlier faults have left
/// the disks recoverable. It is omitted if it would cut a long fault short.
pub(super) fn last_power_cut(planner: &mut Planner) {
    let at_ms = planner.end_ms().saturating_sub(ARMED_MS);
    let is_frozen = planner.plan.iter().any(|planned| {
        matches!(
            planned.fault,
            Fault::StuckDisk { .. } | Fault::Pause { .. } | Fault::Isolate { .. }
        ) && planned.at_ms + planned.for_ms > at_ms
    });
    if !is_frozen && planner.rng.chance(LAST_POWER_CUT_PERMILLE) {
        cut_power_with_unsynced_data(planner, at_ms, planner.all_servers(), 1);
    }
}

pub(super) fn rare_paths(planner: &mut Planner) {
    let targets = planner.one_or_all();
    let end_ms = planner.end_ms();
    let kills = RARE_KILLS_MAX * end_ms / planner.pause_ms(10_000) / targets.len() as u64;
    // Some paths, such as the creation of a log file, run only after a start, and the warm-up has
    // already passed them.
    let restarts =
        planner.scenario.phases.warmup_ms != NO_WARMUP_MS && planner.rng.chance(RESTART_PERMILLE);
    for mut target in targets {
        if restarts && target == Target::Leader {
            // After the restart, `Leader` would be another server.
            target = planner.any_server();
        }
        let mode = planner
            .rng
            .pick(&[KillMode::Crash, KillMode::PowerLoss, KillMode::PowerLoss]);
        let fault = kill_at(
            target,
            CrashPoint::RareDiskOperations,
            mode,
            kills.clamp(1, 1000),
        );
        let mut at_ms = 0;
        if restarts {
            planner.add(0, 1, Fault::Kill { target, mode });
            // The machine is then on, but its command has not started yet.
            at_ms = 2;
        }
        planner.add(
            at_ms,
            end_ms.saturating_sub(at_ms + ARMED_MS + 1).max(1),
            fault,
        );
    }
}

/// Restarts servers repeatedly, each time with a read error in another file, because recovery has
/// separate error handling for each kind of file. Returns the duration.
fn fail_each_file(planner: &mut Planner, at_ms: u64, targets: &[Target]) -> u64 {
    let mut files = Vec::from_iter(0..SERIES_FILES);
    planner.rng.shuffle(&mut files);
    let step_ms = planner.rng.log_range(SERIES_STEP_MS.0, SERIES_STEP_MS.1);
    for (step, skip_files) in (0..).zip(files) {
        let at_ms = at_ms + step * step_ms;
        let mode = KillMode::Crash;
        let after = planner.rng.log_range(1, SERIES_READS_MAX) - 1;
        let times = planner.rng.range(1, SERIES_FAILURES_MAX);
        for &target in targets {
            planner.add(
                at_ms,
                0,
                Fault::ReadError {
                    target,
                    skip_files,
                    after,
                    times,
                },
            );
            planner.add(at_ms, 1, Fault::Kill { target, mode });
        }
    }
    SERIES_FILES * step_ms
}

pub(super) fn errors(planner: &mut Planner) {
    // Bit rot stays on one server, which the others can then repair or outvote.
    let rotting = corruption::victim(planner);
    let kinds = [
        (FaultKind::WriteError, 1),
        (FaultKind::DiskFull, 1),
        (FaultKind::FsyncError, 2),
        (FaultKind::ReadError, 4),
        (FaultKind::BitRot, 2),
    ];
    let weights = kinds.map(|(kind, weight)| weight * u64::from(planner.spec.generates(kind)));
    planner.repeat(PAUSE_MS, |planner, at_ms| {
        let (kind, _) = kinds[planner.rng.weighted(&weights)];
        let targets = if kind == FaultKind::BitRot {
            vec![rotting]
        } else {
            planner.one_or_all()
        };
        if kind == FaultKind::ReadError && planner.rng.chance(500) {
            return fail_each_file(planner, at_ms, &targets);
        }
        let for_ms = planner.rng.log_range(50, 2_000);
        let after = planner.rng.log_range(1, READS_MAX) - 1;
        // Most servers read their files only when they start.
        let restarts =
            matches!(kind, FaultKind::ReadError | FaultKind::BitRot) && planner.rng.chance(800);
        for target in targets {
            match kind {
                FaultKind::WriteError => planner.add(at_ms, 0, Fault::WriteError { target }),
                FaultKind::DiskFull => planner.add(at_ms, for_ms, Fault::DiskFull { target }),
                FaultKind::FsyncError => planner.add(at_ms, 0, Fault::FsyncError { target }),
                FaultKind::ReadError => planner.add(
                    at_ms,
                    0,
                    Fault::ReadError {
                        target,
                        skip_files: 0,
                        after,
                        times: 1,
                    },
                ),
                FaultKind::BitRot => planner.add(at_ms, 0, Fault::BitRot { target }),
                other => unreachable!("`{other}` has no weight"),
            }
            if restarts {
                planner.add(
                    at_ms,
                    for_ms / 4,
                    Fault::Kill {
                        target,
                        mode: KillMode::Crash,
                    },
                );
            }
        }
        for_ms
    });
}
