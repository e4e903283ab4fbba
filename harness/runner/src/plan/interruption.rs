//! Faults that are timed by a step of an operator action instead of the clock.

use super::{CrashPoint, Direction, Fault, KillMode, PlannedFault, Target};
use gamekeeper_world::random::fork;
use serde::{Deserialize, Serialize};

const DURATION_MS: (u64, u64) = (200, 2_000);
const RARE_PERMILLE: u64 = 700;
const FILES_MAX: u64 = 12;
const READS_MAX: u64 = 8;

/// A fault on the servers of one step.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Interruption {
    /// The number of the step, from 1.
    pub step: usize,
    pub by: StepFault,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepFault {
    /// A crash between two disk operations.
    Crash,
    /// A power cut between two disk operations.
    PowerCut,
    /// A power cut as soon as the previous step has ended.
    PowerCutBefore,
    WriteError,
    FsyncError,
    ReadError,
    DiskFull,
    Isolate,
}

impl StepFault {
    /// Returns the fault to inject when the step begins.
    pub fn sample(self, server: u16, random: u64) -> PlannedFault {
        let target = Target::Server(server);
        let mut rng = fork(random, "interruption");
        // Rarity singles out the few operations of a tool, and counting reaches deep into a long step.
        let point = if rng.chance(RARE_PERMILLE) {
            CrashPoint::RareDiskOperations
        } else {
            CrashPoint::AmongDiskOperations
        };
        let kill_at = |mode| Fault::KillAt {
            target,
            point,
            mode,
            times: 1,
        };
        let fault = match self {
            StepFault::Crash => kill_at(KillMode::Crash),
            StepFault::PowerCut => kill_at(KillMode::PowerLoss),
            StepFault::PowerCutBefore => Fault::Kill {
                target,
                mode: KillMode::PowerLoss,
            },
            StepFault::WriteError => Fault::WriteError { target },
            StepFault::FsyncError => Fault::FsyncError { target },
            StepFault::ReadError => Fault::ReadError {
                target,
                skip_files: rng.log_range(1, FILES_MAX) - 1,
                after: rng.log_range(1, READS_MAX) - 1,
                times: 1,
            },
            StepFault::DiskFull => Fault::DiskFull { target },
            StepFault::Isolate => Fault::Isolate {
                target,
                direction: Direction::Both,
            },
        };
        PlannedFault::new(0, rng.log_range(DURATION_MS.0, DURATION_MS.1), fault)
    }
}
