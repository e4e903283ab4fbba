//! Stops a process between two outputs, at the point for which the nemesis has armed it.

use crate::model::disk::file_of;
use crate::scenario::{CRASH_POINTS, LOG_PREFIX};
use gamekeeper_core::base::{DiskLane, DiskOp, DiskRequest, Event};
use gamekeeper_core::server::Output;
use gamekeeper_runner::plan::CrashPoint;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::sync::Notify;

/// After this many writes of a snapshot the process is stopped for `CrashPoint::InSnapshot`.
const SNAPSHOT_WRITES_BEFORE_CRASH: u32 = 2;
/// Maximum number of disk operations before the process is stopped for
/// `CrashPoint::AmongDiskOperations`.
const OPERATIONS_BEFORE_CRASH: u64 = 24;

/// Signals from the nemesis to a server's process: the crash point that it is armed for, and
/// SIGTERM.
#[derive(Clone, Debug, Default)]
pub struct ProcessSignals {
    point: Arc<AtomicU8>,
    sigterm: Arc<Notify>,
}

impl ProcessSignals {
    pub fn set(&self, point: Option<CrashPoint>) {
        let place = CRASH_POINTS.iter().position(|p| Some(*p) == point);
        let code = place.map_or(0, |place| place as u8 + 1);
        self.point.store(code, Ordering::Relaxed);
    }

    fn get(&self) -> Option<CrashPoint> {
        let code = self.point.load(Ordering::Relaxed);
        CRASH_POINTS.get(usize::from(code).wrapping_sub(1)).copied()
    }

    pub fn terminate(&self) {
        self.sigterm.notify_waiters();
    }

    /// Completes after the next [`ProcessSignals::terminate`].
    pub fn terminated(&self) -> impl Future<Output = ()> {
        self.sigterm.notified()
    }
}

/// The progress of a process towards its armed crash point.
#[derive(Default)]
pub struct CrashProgress {
    /// The copy of the epoch record (`epoch.a` or `epoch.b`) that the process accessed last.
    epoch_copy: String,
    snapshot_writes: u32,
    snapshot_renamed: bool,
    /// The number of disk operations that remain before the crash point.
    operations_left: Option<u64>,
}

impl CrashProgress {
    /// Returns true, and disarms the crash point, if the process must stop before this output.
    pub fn advance(&mut self, signals: &ProcessSignals, now_ns: u64, output: &Output) -> bool {
        let Some(point) = signals.get() else {
            *self = CrashProgress::default();
            return false;
        };
        let is_reached = match output {
            Output::Event(Event::Acked { .. }) => point == CrashPoint::AfterLogSync,
            Output::Disk(request) => self.advance_disk(point, now_ns, request),
            _ => false,
        };
        if is_reached {
            signals.set(None);
        }
        is_reached
    }

    fn advance_disk(&mut self, point: CrashPoint, now_ns: u64, request: &DiskRequest) -> bool {
        let file = file_of(&request.op);
        match point {
            CrashPoint::AfterLogWrite => {
                request.lane == DiskLane::Log
                    && matches!(request.op, DiskOp::Sync { .. })
                    && file.starts_with(LOG_PREFIX)
            }
            // These crash points are not triggered by a disk operation.
            CrashPoint::AfterLogSync | CrashPoint::AfterUnsyncedMessage => false,
            CrashPoint::AfterEpochSync => {
                let Some(copy) = file
                    .get(.."epoch.x".len())
                    .filter(|copy| copy.starts_with("epoch."))
                else {
                    return false;
                };
                let before = std::mem::replace(&mut self.epoch_copy, copy.to_string());
                !before.is_empty() && before != copy
            }
            CrashPoint::InSnapshot if request.lane == DiskLane::Snapshot => {
                self.snapshot_writes += u32::from(matches!(request.op, DiskOp::Write { .. }));
                self.snapshot_writes > SNAPSHOT_WRITES_BEFORE_CRASH
                    || matches!(request.op, DiskOp::Sync { .. })
            }
            CrashPoint::AfterSnapshotRename if request.lane == DiskLane::Snapshot => {
                self.snapshot_renamed |= matches!(request.op, DiskOp::Rename { .. });
                self.snapshot_renamed && matches!(request.op, DiskOp::SyncDir)
            }
            CrashPoint::InSnapshot
            | CrashPoint::AfterSnapshotRename
            | CrashPoint::DuringSync
            | CrashPoint::DuringStall
            | CrashPoint::RareDiskOperations => false,
            CrashPoint::AmongDiskOperations => {
                // Derive an arbitrary number from the current time.
                let any = now_ns / 1000 % OPERATIONS_BEFORE_CRASH;
                let left = self.operations_left.get_or_insert(any);
                *left = left.wrapping_sub(1);
                *left == u64::MAX
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::sync_file;

    /// For the sync of each file, whether a process that is armed for `point` stops before it.
    fn stops<const N: usize>(point: CrashPoint, files: [&str; N]) -> [bool; N] {
        let signals = ProcessSignals::default();
        signals.set(Some(point));
        let mut progress = CrashProgress::default();
        files.map(|file| progress.advance(&signals, 0, &sync_file(file)))
    }

    #[test]
    fn armed_process_stops_once_between_write_and_sync() {
        assert_eq!(
            stops(CrashPoint::AfterLogWrite, ["epoch.a", "log.1", "log.1"]),
            [false, true, false]
        );
    }

    #[test]
    fn armed_process_stops_between_the_two_epoch_copies() {
        assert_eq!(
            stops(
                CrashPoint::AfterEpochSync,
                ["epoch.a.tmp", "epoch.a", "mark", "epoch.b.tmp"]
            ),
            [false, false, false, true]
        );
    }
}
