//! Decides when this server writes a snapshot of its own state, and at what rate.
//!
//! Invariant: the log since the last snapshot is bounded. A new snapshot starts at the latest when
//! that log exceeds the size of the last snapshot by a few segments, or reaches the configured limit.
//! While the new snapshot is written, the log grows by at most the size of the new snapshot,
//! because snapshots are written at least as fast as the log.

use crate::committed_log::Entry;
use crate::replication::log::record_bytes;
use std::mem::take;

/// After a large snapshot the next one is delayed, but at most until this many times `entries_min`
/// entries have been logged.
const DELAY_MAX: u64 = 10;

/// The number of segments by which the log may outgrow the last snapshot. More segments save
/// snapshots of a small tree, but lengthen recovery.
const EXCESS_SEGMENTS: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct SnapshotSchedule {
    /// Minimum number of entries between two snapshots, unless the entries are large.
    entries_min: u64,
    /// Log size at which a snapshot is due regardless of the snapshot's size, in bytes.
    log_bytes_max: u64,
    segment_bytes: u64,
    /// The size by which the log may outgrow the last snapshot.
    excess_bytes: u64,
    /// The entries and bytes logged since the last snapshot began.
    entries: u64,
    log_bytes: u64,
    /// Size of the last snapshot that was written or read.
    snapshot_bytes: u64,
    /// Bytes written so far of the snapshot in progress.
    written: Option<u64>,
    /// True if the log is waiting for disk space, which a snapshot would free.
    pub log_full: bool,
}

impl SnapshotSchedule {
    /// Creates a schedule. `memory_bytes` is the memory for log entries. It limits the excess of the
    /// log over the last snapshot, because recovery loads the whole log after that snapshot.
    pub fn new(
        entries_min: u64,
        log_bytes_max: u64,
        segment_bytes: u64,
        memory_bytes: u64,
    ) -> SnapshotSchedule {
        SnapshotSchedule {
            entries_min,
            log_bytes_max,
            segment_bytes,
            excess_bytes: memory_bytes.clamp(segment_bytes, EXCESS_SEGMENTS * segment_bytes),
            ..SnapshotSchedule::default()
        }
    }

    pub fn committed(&mut self, entry: &Entry) {
        self.entries += 1;
        self.log_bytes += record_bytes(entry.payload.len());
    }

    /// True if a snapshot should start. Frequent snapshots shorten recovery, but a large tree is
    /// expensive to write. A snapshot therefore normally waits until the log has grown as large as
    /// the previous snapshot.
    pub fn is_due(&self) -> bool {
        let long = self.snapshot_bytes + self.excess_bytes;
        let many = self.entries >= self.entries_min
            && (self.log_bytes >= self.snapshot_bytes
                || self.entries / DELAY_MAX >= self.entries_min);
        let makes_space = self.log_full && self.entries > 0;
        many || makes_space || self.log_bytes >= long.min(self.log_bytes_max)
    }

    /// True if the state has changed since the last snapshot began.
    pub fn has_changes(&self) -> bool {
        self.entries > 0
    }

    pub fn begin(&mut self) {
        self.entries = 0;
        self.log_bytes = 0;
        self.written = Some(0);
    }

    /// The maximum size of the next chunk; `None` if no snapshot is being written.
    pub fn chunk_bytes_max(&self, normal: usize) -> Option<usize> {
        let behind = self.log_bytes.saturating_sub(self.written?);
        Some(normal.max(behind.min(self.segment_bytes) as usize))
    }

    pub fn chunk(&mut self, bytes: usize, last: bool) {
        let written = self.written.get_or_insert(0);
        *written += bytes as u64;
        if last {
            self.snapshot_bytes = *written;
            self.written = None;
        }
    }

    /// Records that the snapshot could not be written. The next one is due after another full
    /// interval. Returns true if chunks were still outstanding.
    pub fn failed(&mut self) -> bool {
        take(&mut self.written).is_some()
    }

    /// Records that the log now starts from a snapshot of this size.
    pub fn loaded(&mut self, bytes: usize) {
        self.entries = 0;
        self.log_bytes = 0;
        self.snapshot_bytes = bytes as u64;
        self.written = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Zxid;
    use bytes::Bytes;

    /// Appends `records` records of `record` bytes. Returns the peak log size and the number of
    /// snapshots.
    fn run(mut schedule: SnapshotSchedule, tree: u64, record: usize, records: u64) -> (u64, u64) {
        let entry = Entry {
            zxid: Zxid(1),
            payload: Bytes::from(vec![0; record]),
        };
        schedule.loaded(tree as usize);
        let mut longest = 0;
        let mut snapshots = 0;
        for _ in 0..records {
            schedule.committed(&entry);
            longest = longest.max(schedule.log_bytes);
            if let Some(bytes) = schedule.chunk_bytes_max(100) {
                let left = tree - schedule.written.unwrap_or(0);
                schedule.chunk(bytes.min(left as usize), bytes as u64 >= left);
            } else if schedule.is_due() {
                schedule.begin();
                snapshots += 1;
            }
        }
        (longest, snapshots)
    }

    #[test]
    fn with_little_memory_the_log_is_bounded_by_the_tree_size_plus_one_segment() {
        for tree in [100, 10_000, 1_000_000] {
            for record in [1, 1000, 1600] {
                let schedule = SnapshotSchedule::new(100_000, u64::MAX, 5000, 0);
                let records = 10 * (tree + 5000) / record as u64;
                let (longest, snapshots) = run(schedule, tree, record, records);
                assert!(longest <= tree + 5000 + 2000, "{longest} for {tree}");
                assert!(snapshots >= 5, "{snapshots} for {tree} and {record}");
            }
        }
    }

    #[test]
    fn the_configured_limit_can_only_lower_the_bound() {
        let schedule = |bytes| SnapshotSchedule::new(100_000, bytes, 5000, 0);
        let (normal, _) = run(schedule(u64::MAX), 10_000, 100, 10_000);
        assert_eq!(run(schedule(normal * 2), 10_000, 100, 10_000).0, normal);
        // The log keeps growing while the snapshot is written.
        assert!(run(schedule(1000), 10_000, 100, 10_000).0 <= 11_000);
    }

    #[test]
    fn a_large_snapshot_delays_the_next_one_at_most_tenfold() {
        let schedule = SnapshotSchedule::new(10, u64::MAX, 5000, 0);
        let (_, snapshots) = run(schedule, 1_000_000, 1, 1000);
        assert!(snapshots > 0);
    }

    #[test]
    fn more_memory_allows_a_log_of_up_to_four_segments() {
        for (memory_bytes, expected) in [(12_000, 12_000), (u64::MAX, 20_000)] {
            let schedule = SnapshotSchedule::new(100_000, u64::MAX, 5000, memory_bytes);
            let (longest, _) = run(schedule, 100, 100, 1000);
            assert!((expected..expected + 300).contains(&longest), "{longest}");
        }
    }
}
