//! The disk reserve: decides from the free space when to purge, when to write a snapshot, and when
//! the disk is low.
//!
//! Deleting znodes frees disk space only through a new snapshot, which must fit beside the old one.
//! The store therefore reserves space for the next snapshot. The remaining free space is the
//! *headroom*. The headroom is compared with a *margin*:
//!
//! * Below two margins, the disk is *tight*. The store keeps only the newest snapshot, and writes a
//!   new one as soon as doing so would free enough space.
//! * Below one margin, the disk is *low*. The store reports this, so that the leader can reject
//!   writes that grow the data.
//! * Below half a margin, the store paces appends while it writes a snapshot, so that the log
//!   cannot take that snapshot's space.
//! * Below zero, the store begins no snapshot, because the snapshot would fail and block the log.
//!
//! Nothing here is stored, so a restart reaches the same decisions.

use super::interface::StoreOut;
use super::jobs::{JobId, JobResult, Jobs};
use crate::base::disk::{DiskLane, DiskOp, DiskSpace, DiskValue, SnapshotSize, Volume};
use crate::base::limits::SPACE_CHECK_MS;
use crate::base::time::Mono;

/// The configured reserve is capped at the size of the volume divided by this number.
const VOLUME_PARTS: u64 = 4;

/// The number of measurements for which a disk still counts as tight after its free space has
/// recovered. The store keeps taking early snapshots during that time, so that if an operator is
/// still deleting znodes, their space is reclaimed before the next regular snapshot.
const TIGHT_CHECKS: u32 = 60;

/// The lower bound of the segment size on a disk that is nearly full, in bytes.
const SEGMENT_BYTES_MIN: u64 = 4096;

/// The margin of a volume that stores snapshots of this size, in bytes. The margin grows with the
/// snapshot size in order to bound the cost of writing snapshots.
fn margin(reserve_bytes: u64, volume: Volume, snapshot_bytes: u64) -> u64 {
    reserve_bytes.min(volume.total_bytes / VOLUME_PARTS) + snapshot_bytes / 8
}

/// The free space that a volume needs in order not to be low after an import, in bytes. A
/// follower's disk may become low while it receives a snapshot, so the result includes the extra
/// space that a low disk needs in order to leave that state (hysteresis).
pub fn import_bytes(reserve_bytes: u64, volume: Volume, size: SnapshotSize) -> u64 {
    size.expected + size.most + margin(reserve_bytes, volume, size.expected) * 3 / 2
}

/// The store's own writes, in bytes. They are used to estimate the free space between two
/// measurements.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    /// All records that this process has made durable.
    pub logged: u64,
    /// The records that are not durable yet.
    pub queued: u64,
    /// The part of the local snapshot in progress that has been submitted to the disk.
    pub snapshot: u64,
}

/// The headroom of one volume, in bytes.
#[derive(Clone, Copy, Debug)]
struct Headroom {
    bytes: i128,
    /// The additional space that already accepted writes may need.
    pending: i128,
    margin: i128,
}

impl Headroom {
    /// True if the headroom after the pending writes is less than `quarters` / 4 margins.
    fn is_below(self, quarters: i128) -> bool {
        self.bytes - self.pending < self.margin * quarters / 4
    }

    fn is_tight(self) -> bool {
        self.is_below(8)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct SpaceMonitor {
    /// The configured reserve. Nothing is measured while it is 0.
    reserve_bytes: u64,
    /// The size of a snapshot of the current state.
    state: SnapshotSize,
    /// The expected size of the current snapshot, and the value of [`Usage::logged`] when it began.
    /// Both are kept until the old files have been purged and the free space has been measured
    /// again.
    writing: Option<(u64, u64)>,
    /// The size of the newest snapshot.
    pub snapshot_bytes: u64,
    /// The last measurement, and the usage when it was requested. `None` if the space is unknown,
    /// which counts as unlimited.
    measured: Option<(DiskSpace, Usage)>,
    job: Option<(JobId, Usage)>,
    due: Mono,
    /// Files have been added or deleted since the last measurement.
    is_stale: bool,
    /// The number of measurements for which the disk still counts as tight.
    tight_checks: u32,
    is_low: bool,
}

impl SpaceMonitor {
    pub fn configure(&mut self, reserve_bytes: u64, state: SnapshotSize) {
        self.reserve_bytes = reserve_bytes;
        self.state = state;
    }

    /// When the next measurement is due.
    pub fn deadline(&self) -> Option<Mono> {
        (self.reserve_bytes > 0 && self.job.is_none()).then_some(self.due)
    }

    /// Requests a measurement, which supersedes one in flight. The request is queued on
    /// [`DiskLane::Snapshot`], so the result reflects exactly the snapshot writes and deletions
    /// that were submitted before it.
    pub fn measure(&mut self, usage: Usage, jobs: &mut Jobs, out: &mut StoreOut) {
        if self.reserve_bytes > 0 {
            self.job = Some((jobs.all(DiskLane::Snapshot, [DiskOp::Space], out), usage));
        }
    }

    /// Like [`SpaceMonitor::measure`], and postpones all decisions until the result arrives.
    pub fn invalidate(&mut self, usage: Usage, jobs: &mut Jobs, out: &mut StoreOut) {
        self.measure(usage, jobs, out);
        self.is_stale = self.job.is_some();
    }

    /// Handles a finished job, unless it belongs to another module.
    pub fn finished(&mut self, job: JobId, result: &JobResult, now: Mono) {
        let Some((_, usage)) = self.job.take_if(|(id, _)| *id == job) else {
            return;
        };
        self.measured = match result {
            Ok(DiskValue::Space(space)) => Some((*space, usage)),
            Ok(_) | Err(_) => None,
        };
        self.tight_checks = self.tight_checks.saturating_sub(1);
        self.due = now.plus_ms(SPACE_CHECK_MS);
        self.is_stale = false;
    }

    /// Records the start and the end of a local snapshot.
    pub fn update_writing(&mut self, usage: Usage) {
        if usage.snapshot > 0 {
            self.writing
                .get_or_insert((self.state.expected, usage.logged));
        } else if !self.is_stale {
            self.writing = None;
        }
    }

    /// The headroom for snapshots and for the log. They are equal if both use one volume.
    fn headroom(&self, usage: Usage) -> Option<[Headroom; 2]> {
        let (space, then) = self.measured?;
        let wide = i128::from;
        let logged = wide(usage.logged - then.logged);
        let queued = wide(usage.queued);
        let needed = self
            .state
            .expected
            .max(self.writing.map_or(0, |(bytes, _)| bytes));
        let mut data = Headroom {
            bytes: wide(space.data.free_bytes) + wide(then.snapshot) - wide(needed),
            // Each queued record may enlarge the next snapshot by the record's own size. It may
            // also exceed the limit on deduplicated ACLs, which can enlarge the snapshot up to
            // `most`.
            pending: queued + wide(self.state.most - self.state.expected),
            margin: wide(margin(self.reserve_bytes, space.data, self.state.expected)),
        };
        let Some(log) = space.log else {
            data.bytes -= logged;
            data.pending += queued;
            return Some([data; 2]);
        };
        // If the log has its own volume, the snapshot volume needs extra space for the amount by
        // which the state has grown since the last snapshot. On a shared volume, deleting the
        // obsolete log segments makes up for that growth.
        data.pending += wide(self.state.expected.saturating_sub(self.snapshot_bytes));
        let log = Headroom {
            bytes: wide(log.free_bytes) - logged,
            pending: queued,
            margin: wide(margin(self.reserve_bytes, log, 0)),
        };
        Some([data, log])
    }

    /// True if no rule applies, even after all queued records. This is a cheap and pessimistic form of
    /// [`SpaceMonitor::headroom`], for the requests between two batches.
    pub fn is_ample(&self, usage: Usage) -> bool {
        let is_enough = |(space, then): &(DiskSpace, Usage)| {
            let log_bytes = usage.logged - then.logged + 2 * usage.queued;
            // The next snapshot, its growth since the last one, and its share of two margins.
            let snapshot_bytes = 3 * self.state.most;
            let free_bytes = space
                .data
                .free_bytes
                .min(space.log.unwrap_or(space.data).free_bytes);
            free_bytes.saturating_sub(log_bytes + snapshot_bytes) / 2 >= self.reserve_bytes
        };
        let is_writing = usage.snapshot > 0 || self.writing.is_some();
        !self.is_tight()
            && !self.is_low
            && !is_writing
            && self.measured.as_ref().is_none_or(is_enough)
    }

    /// Updates [`SpaceMonitor::is_tight`]. Returns true if it has become true.
    pub fn update_tight(&mut self, usage: Usage) -> bool {
        !self.is_stale
            && self
                .headroom(usage)
                .into_iter()
                .flatten()
                .any(Headroom::is_tight)
            && std::mem::replace(&mut self.tight_checks, TIGHT_CHECKS) == 0
    }

    /// Updates [`SpaceMonitor::is_low`], with a hysteresis of a quarter of the margin.
    pub fn update_low(&mut self, usage: Usage) {
        let mut volumes = self.headroom(usage).into_iter().flatten();
        let quarters = if self.is_low { 5 } else { 4 };
        if !self.is_stale {
            self.is_low = volumes.any(|volume| volume.is_below(quarters));
        }
    }

    pub fn is_tight(&self) -> bool {
        self.tight_checks > 0
    }

    pub fn is_low(&self) -> bool {
        self.is_low
    }

    pub fn last_measurement(&self) -> Option<DiskSpace> {
        self.measured.map(|(space, _)| space)
    }

    /// True if a snapshot of the current state may fit. This uses the lowest estimate of the
    /// snapshot's size: an attempt may fail, but without a snapshot the disk is certain to fill up.
    pub fn has_snapshot_space(&self, usage: Usage) -> bool {
        let uncertainty = i128::from(self.state.expected - self.state.least);
        !self.is_stale
            && self
                .headroom(usage)
                .is_none_or(|[data, _]| data.bytes + uncertainty >= 0)
    }

    /// True if appends must wait until more of the current snapshot has been written. During a
    /// snapshot, the log may grow by half of its headroom multiplied by the fraction of the
    /// snapshot that has been written. Appends must not stop for the whole snapshot, because a
    /// server whose log stalls for `syncLimit` stops leading or following. The store therefore
    /// writes at least one batch after each measurement.
    pub fn delays_appends(&self, usage: Usage) -> bool {
        let (Some((total, logged)), Some([_, log])) = (self.writing, self.headroom(usage)) else {
            return false;
        };
        // If the log has its own volume and no headroom is left there, a delay no longer helps.
        let is_exempt = |(space, then): (DiskSpace, Usage)| {
            usage.logged == then.logged || space.log.is_some() && log.bytes <= 0
        };
        if self.measured.is_some_and(is_exempt) {
            return false;
        }
        let written = if usage.snapshot > 0 {
            usage.snapshot
        } else {
            total
        };
        let allowed = log.bytes.max(0) / 2 * i128::from(written) / i128::from(total.max(1));
        log.bytes < log.margin / 2 && i128::from(usage.logged - logged) > allowed
    }

    /// The space that a snapshot must free on a volume to be worth writing, in bytes.
    fn gain_min(&self, volume: Headroom) -> u64 {
        let bytes = (volume.margin / 4).min(volume.bytes / 2);
        u64::try_from(bytes)
            .unwrap_or(0)
            .max(self.state.expected / 32)
    }

    /// The reduced segment size on a tight disk. The store closes segments early there, because it
    /// can delete only closed segments.
    pub fn segment_bytes_max(&self, usage: Usage) -> Option<u64> {
        let [data, log] = self.headroom(usage)?;
        // If no snapshot fits, keep the segment open: its preallocated tail may be the only space
        // left for appends.
        (self.is_tight() && data.bytes >= 0).then(|| SEGMENT_BYTES_MIN.max(self.gain_min(log) / 2))
    }

    /// True if a snapshot would free enough space on a tight disk. `log_bytes` is the size of the
    /// log that would become obsolete, and `snapshots` is the number of snapshots that would be
    /// replaced.
    pub fn wants_snapshot(&self, usage: Usage, log_bytes: u64, snapshots: u64) -> bool {
        let (Some([data, log]), Some((space, _))) = (self.headroom(usage), self.measured) else {
            return false;
        };
        let replaced = (snapshots * self.snapshot_bytes).saturating_sub(self.state.expected);
        let is_worth = |volume, gain| gain > self.gain_min(volume);
        match space.log {
            Some(_) => is_worth(data, replaced) || is_worth(log, log_bytes),
            None => is_worth(data, replaced + log_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn volume(free_bytes: u64) -> Volume {
        Volume {
            free_bytes,
            total_bytes: 10_000,
        }
    }

    fn monitor(sizes: [u64; 3], free_bytes: u64, log: Option<Volume>) -> SpaceMonitor {
        let [least, expected, most] = sizes;
        let mut monitor = SpaceMonitor::default();
        let data = volume(free_bytes);
        monitor.configure(
            1000,
            SnapshotSize {
                least,
                expected,
                most,
            },
        );
        monitor.measured = Some((DiskSpace { data, log }, Usage::default()));
        monitor
    }

    #[test]
    fn low_disk_uses_the_highest_size_estimate_and_snapshot_space_the_lowest() {
        for (sizes, is_low, has_space) in [
            ([100, 100, 100], false, true),
            ([100, 100, 4500], true, true),
            ([100, 9000, 9000], true, true),
            ([9000, 9000, 9000], true, false),
        ] {
            let mut monitor = monitor(sizes, 5000, None);
            monitor.update_low(Usage::default());
            assert_eq!(monitor.is_low(), is_low, "{sizes:?}");
            assert_eq!(monitor.has_snapshot_space(Usage::default()), has_space);
        }
    }

    proptest! {
        #[test]
        fn the_least_ample_space_is_not_tight(
            [expected, extra, logged, queued] in [0..5000_u64, 0..50, 0..5000, 0..5000],
        ) {
            let sizes = [0, expected, expected + extra];
            let usage = Usage { logged, queued, snapshot: 0 };
            for volumes in [
                |free_bytes| (free_bytes, None),
                |free_bytes| (free_bytes, Some(volume(u64::MAX))),
                |free_bytes| (u64::MAX, Some(volume(free_bytes))),
            ] {
                let mut monitors = (0..40_000_u64).step_by(100).map(volumes).map(|(free_bytes, log)| monitor(sizes, free_bytes, log));
                let mut least = monitors.find(|candidate| candidate.is_ample(usage)).expect("ample space");
                prop_assert!(!least.update_tight(usage));
            }
        }
    }

    #[test]
    fn throttling_never_stops_the_log() {
        let usage = |logged| Usage {
            logged,
            queued: 10,
            snapshot: 1,
        };
        for (free_bytes, log, is_paced) in [
            (0, None, true),
            (5000, Some(volume(200)), true),
            (5000, Some(volume(0)), false),
        ] {
            let mut monitor = monitor([100; 3], free_bytes, log);
            monitor.update_writing(usage(0));
            assert_eq!(monitor.delays_appends(usage(50)), is_paced);
            monitor.measured = monitor.measured.map(|(space, _)| (space, usage(50)));
            assert!(!monitor.delays_appends(usage(50)));
            assert_eq!(monitor.delays_appends(usage(60)), is_paced);
        }
    }
}
