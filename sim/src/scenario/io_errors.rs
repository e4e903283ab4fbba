//! Generates I/O errors. The runner cannot, because it does not know the names of a server's files.
//!
//! An error names its operation and its file, and waits for them. An error on the next operation of
//! any kind would nearly always hit the log.

use super::targets::{LOG_PREFIX, SNAPSHOT_PREFIX};
use super::types::Scenario;
use gamekeeper_runner::plan::{DiskOperation, Fault, KillMode, PlannedFault, Restart, Target};
use gamekeeper_runner::scenario::INTENSITY_NORMAL;
use gamekeeper_world::random::{RandomStream, fork};

/// Share of the plans that have I/O errors, and their maximum number at normal intensity.
const PLANS_PERMILLE: u64 = 600;
const ERRORS_MAX: u64 = 8;
/// Share of the failed syncs of the directory that come with a failed rename.
const RENAME_TOO_PERMILLE: u64 = 500;

/// The operations with their weights. A failed sync is the hardest to handle, because the visible
/// state then differs from the durable one.
const OPERATIONS: [(DiskOperation, u64); 10] = [
    (DiskOperation::Sync, 10),
    (DiskOperation::SyncDirectory, 4),
    (DiskOperation::Write, 4),
    (DiskOperation::Create, 2),
    (DiskOperation::Rename, 3),
    (DiskOperation::Delete, 2),
    (DiskOperation::Truncate, 1),
    (DiskOperation::Read, 2),
    (DiskOperation::List, 1),
    (DiskOperation::Space, 1),
];

/// The prefixes of file names with their weights, which favour the files that are seldom used.
const FILES: [(&str, u64); 6] = [
    ("", 1),
    (LOG_PREFIX, 1),
    ("mark", 1),
    (SNAPSHOT_PREFIX, 2),
    ("epoch.a", 2),
    ("epoch.b", 2),
];

/// Generates the I/O errors of a plan. Each waits for its operation until the faults end.
pub(super) fn generate(scenario: &Scenario) -> Vec<PlannedFault> {
    let rng = &mut fork(scenario.seed, "io errors");
    let faults_ms = scenario.phases.faults_ms;
    if faults_ms == 0 || !rng.chance(PLANS_PERMILLE) {
        return Vec::new();
    }
    let intensity = u64::from(scenario.intensity_permille);
    let count = (rng.range(1, ERRORS_MAX) * intensity).div_ceil(INTENSITY_NORMAL.into());
    let planned = |_| {
        let at_ms = rng.range(0, faults_ms * 3 / 4);
        let server = rng.range(1, scenario.cluster.members().max(1).into()) as u16;
        let target = rng.pick(&[Target::Leader, Target::Server(server)]);
        PlannedFault::new(at_ms, faults_ms - at_ms, generate_error(rng, target))
    };
    let mut plan: Vec<PlannedFault> = (0..count).map(planned).collect();
    let mut renames = Vec::new();
    for rename in plan.iter().filter_map(rename_error_with) {
        if rng.chance(RENAME_TOO_PERMILLE) {
            renames.push(rename);
        }
    }
    plan.extend(renames);
    plan
}

/// The failed rename that may accompany a failed sync of the directory, because both write to the same
/// blocks. Independent errors would almost never hit consecutive operations.
fn rename_error_with(planned: &PlannedFault) -> Option<PlannedFault> {
    let Fault::IoError {
        target,
        operation: DiskOperation::SyncDirectory,
        after,
        ..
    } = planned.fault
    else {
        return None;
    };
    let fault = Fault::IoError {
        target,
        operation: DiskOperation::Rename,
        file: String::new(),
        after,
        restart: None,
    };
    Some(PlannedFault::new(planned.at_ms, planned.for_ms, fault))
}

/// Generates one error on the disk of `target`.
pub(super) fn generate_error(rng: &mut RandomStream, target: Target) -> Fault {
    let operation = OPERATIONS[rng.weighted(&OPERATIONS.map(|(_, weight)| weight))].0;
    // Most files are never truncated or deleted, so a name would only make these errors miss.
    let is_named = operation.has_file()
        && !matches!(operation, DiskOperation::Truncate | DiskOperation::Delete);
    let file = if is_named {
        FILES[rng.weighted(&FILES.map(|(_, weight)| weight))].0
    } else {
        ""
    };
    let after = if rng.chance(400) {
        rng.log_range(1, 8)
    } else {
        0
    };
    // A late power cut reveals whether a restarted server has trusted the page cache.
    let restart = rng.chance(400).then(|| Restart {
        mode: rng.pick(&[KillMode::Crash, KillMode::PowerLoss, KillMode::PowerLoss]),
        delay_ms: if rng.chance(250) {
            0
        } else {
            rng.range(1, 3_000)
        },
    });
    Fault::IoError {
        target,
        operation,
        file: file.into(),
        after,
        restart,
    }
}
