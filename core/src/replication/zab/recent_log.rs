//! The in-memory tail of the log: all undelivered entries, and the most recent delivered ones.
//!
//! Invariants: the entries after `floor` have no gap; the last delivered entry lies between `floor`
//! and the end; delivered entries are never truncated.
//!
//! In ZooKeeper: `ZKDatabase.committedLog`, `Leader.outstandingProposals` and a follower's pending
//! transactions, which are one list here.

use crate::base::Zxid;
use crate::base::limits::{ENTRY_OVERHEAD_BYTES, HISTORY_BYTES_PER_ENTRY};
use crate::committed_log::Entry;
use std::collections::VecDeque;

/// The history that even the smallest state gets. It covers the usual lag of a busy follower, so
/// that a failover needs no snapshot unless the writes are large.
const HISTORY_BYTES_MIN: usize = 8 << 20;

/// The history that a small state gets while a member lags. It is not longer, because a DIFF must fit
/// on that member's disk, and takes far longer than the snapshot of a small state.
const UNACKED_BYTES_MIN: usize = 32 << 20;

/// The delivered entries that other servers still need.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Needed {
    /// A connected learner has not been sent the entries after this zxid.
    pub unsent_after: Zxid,
    /// A member, connected or not, has not acknowledged the entries after this zxid.
    pub unacked_after: Zxid,
}

impl Needed {
    /// No server needs the entries up to `zxid`.
    pub fn after(zxid: Zxid) -> Needed {
        Needed {
            unsent_after: zxid,
            unacked_after: zxid,
        }
    }
}

#[derive(Clone, Debug)]
pub struct RecentLog {
    /// The zxid before the first entry. Everything up to it is delivered.
    floor: Zxid,
    entries: VecDeque<Entry>,
    delivered: Zxid,
    /// The number of delivered entries at the front of `entries`, and their total payload size.
    kept: usize,
    kept_bytes: usize,
    /// The memory of the other entries, in bytes.
    undelivered_bytes: usize,
    limits: HistoryLimits,
    /// The size of a snapshot of the delivered state.
    state_bytes: usize,
}

/// How many delivered entries are retained, so that a lagging learner does not need a snapshot.
/// A small state gets only a part of this.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HistoryLimits {
    pub entries: usize,
    /// Maximum total payload size, in bytes.
    pub bytes: usize,
    /// Maximum total payload size while a connected learner still needs the entries, in bytes. One
    /// entry is retained whatever its size, because a non-voter receives it only after the commit.
    pub bytes_for_learners: usize,
    /// The size to which `bytes_for_learners` grows, unless [`RecentLog::shrink`] takes it back.
    pub borrowed_bytes: usize,
}

impl HistoryLimits {
    /// The limits for a state of this size. The history is a third of the state, like ZooKeeper's
    /// `snapshotSizeFactor`, because a longer DIFF is hardly cheaper than a snapshot. A large state
    /// takes long to transfer, so a learner needs more of the entries that are committed meanwhile.
    fn scale_to(self, state_bytes: usize, bytes_min: usize) -> HistoryLimits {
        let useful_bytes = (state_bytes / 3).max(bytes_min);
        HistoryLimits {
            entries: self.entries.min(useful_bytes / HISTORY_BYTES_PER_ENTRY),
            bytes: self.bytes.min(useful_bytes),
            bytes_for_learners: self.bytes_for_learners.max(state_bytes / 2),
            ..self
        }
    }
}

impl RecentLog {
    /// Creates the log. `floor` is the zxid of the loaded state, and `tail` is the log after it.
    pub fn new(floor: Zxid, tail: Vec<Entry>, limits: HistoryLimits) -> RecentLog {
        let mut log = RecentLog {
            floor,
            entries: VecDeque::new(),
            delivered: floor,
            kept: 0,
            kept_bytes: 0,
            undelivered_bytes: 0,
            limits,
            state_bytes: 0,
        };
        for entry in tail {
            log.push(entry);
        }
        log
    }

    /// Sets the size of the state, with which the retained history scales.
    pub fn set_state_bytes(&mut self, bytes: usize) {
        self.state_bytes = bytes;
    }

    pub fn state_bytes(&self) -> usize {
        self.state_bytes
    }

    pub fn last(&self) -> Zxid {
        self.entries.back().map_or(self.floor, |entry| entry.zxid)
    }

    pub fn floor(&self) -> Zxid {
        self.floor
    }

    pub fn delivered(&self) -> Zxid {
        self.delivered
    }

    /// The memory of all entries, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.kept_bytes + self.kept * ENTRY_OVERHEAD_BYTES + self.undelivered_bytes
    }

    /// The memory of the undelivered entries, in bytes.
    pub fn undelivered_bytes(&self) -> usize {
        self.undelivered_bytes
    }

    /// True for the floor and for the zxid of any entry.
    pub fn contains(&self, zxid: Zxid) -> bool {
        let found = self.entries.binary_search_by_key(&zxid, |entry| entry.zxid);
        zxid == self.floor || found.is_ok()
    }

    /// True when this zxid may come next. After a snapshot that ends an epoch, or in an empty log,
    /// that is the first zxid of any later epoch.
    pub fn accepts(&self, zxid: Zxid) -> bool {
        self.last().precedes(zxid)
    }

    /// Appends an entry.
    ///
    /// # Panics
    /// When there is a gap.
    pub fn push(&mut self, entry: Entry) {
        assert!(
            self.accepts(entry.zxid),
            "{:?} after {:?}",
            entry.zxid,
            self.last()
        );
        self.undelivered_bytes += entry.memory_bytes();
        self.entries.push_back(entry);
    }

    /// The last zxid of the next batch to deliver: the entry at which the undelivered payloads add
    /// up to `bytes`, or else the end of the log.
    pub fn batch_end(&self, bytes: usize) -> Zxid {
        let mut sum = 0;
        let last = self.entries.range(self.kept..).find(|entry| {
            sum += entry.payload.len();
            sum >= bytes
        });
        last.map_or(self.last(), |entry| entry.zxid)
    }

    /// Delivers everything up to `upto`, in order. The `needed` entries stay in memory longer.
    ///
    /// # Panics
    /// When `upto` is beyond the log.
    pub fn deliver(&mut self, upto: Zxid, needed: Needed, mut each: impl FnMut(&Entry)) {
        if upto <= self.delivered {
            return;
        }
        assert!(
            upto <= self.last(),
            "{upto:?} is committed but not in the log"
        );
        while let Some(entry) = self.entries.get(self.kept)
            && entry.zxid <= upto
        {
            each(entry);
            self.delivered = entry.zxid;
            self.undelivered_bytes -= entry.memory_bytes();
            self.kept += 1;
            self.kept_bytes += entry.payload.len();
        }
        self.trim(needed);
    }

    fn exceeds(&self, limits: HistoryLimits) -> bool {
        self.kept > limits.entries || self.kept_bytes > limits.bytes
    }

    fn trim(&mut self, needed: Needed) {
        let limits = self.limits.scale_to(self.state_bytes, HISTORY_BYTES_MIN);
        let unacked_limits = self.limits.scale_to(self.state_bytes, UNACKED_BYTES_MIN);
        let learner_bytes = limits.bytes_for_learners.max(limits.borrowed_bytes);
        while let Some(first) = self.entries.front()
            && self.exceeds(limits)
            && (first.zxid <= needed.unacked_after || self.exceeds(unacked_limits))
            && self.may_drop_first(needed, learner_bytes)
        {
            self.drop_first();
        }
    }

    /// Drops delivered entries until [`RecentLog::memory_bytes`] is at most `bytes_max`. A connected
    /// learner keeps [`HistoryLimits::bytes_for_learners`], so that clients cannot stop it from
    /// catching up.
    pub fn shrink(&mut self, bytes_max: usize, needed: Needed) {
        let limits = self.limits.scale_to(self.state_bytes, HISTORY_BYTES_MIN);
        while self.memory_bytes() > bytes_max
            && self.may_drop_first(needed, limits.bytes_for_learners)
        {
            self.drop_first();
        }
    }

    /// True if the first entry is delivered, and no learner within `learner_bytes` waits for it.
    fn may_drop_first(&self, needed: Needed, learner_bytes: usize) -> bool {
        self.kept > 0 && self.entries[0].zxid <= needed.unsent_after
            || self.kept > 1 && self.kept_bytes > learner_bytes
    }

    fn drop_first(&mut self) {
        let entry = self.entries.pop_front().expect("an entry is delivered");
        self.kept -= 1;
        self.kept_bytes -= entry.payload.len();
        self.floor = entry.zxid;
    }

    /// The entries after `zxid`, which must not be below the floor.
    pub fn after(&self, zxid: Zxid) -> impl Iterator<Item = &Entry> {
        assert!(zxid >= self.floor, "{zxid:?} is below the floor");
        let from = self.entries.partition_point(|entry| entry.zxid <= zxid);
        self.entries.range(from..)
    }

    /// Removes everything after `after`.
    ///
    /// # Panics
    /// When that includes a delivered entry.
    pub fn truncate(&mut self, after: Zxid) {
        assert!(
            after >= self.delivered,
            "truncation after {after:?} below {:?}",
            self.delivered
        );
        let keep = self.entries.partition_point(|entry| entry.zxid <= after);
        for entry in self.entries.drain(keep..) {
            self.undelivered_bytes -= entry.memory_bytes();
        }
    }

    /// Discards all entries, because a snapshot at `zxid` has replaced them.
    pub fn reset(&mut self, zxid: Zxid) {
        self.entries.clear();
        self.floor = zxid;
        self.delivered = zxid;
        self.kept = 0;
        self.kept_bytes = 0;
        self.undelivered_bytes = 0;
    }

    /// Summarises the entries that a leader can send: the floor, then the last zxid of each epoch
    /// that has entries after the floor, ascending.
    pub fn history(&self) -> Vec<Zxid> {
        self.history_from(self.floor)
    }

    /// Summarises the entries that a learner may have to truncate: the last delivered zxid, then
    /// the last zxid of each epoch that has undelivered entries, ascending. Delivered entries are
    /// omitted, because every later leader has them.
    pub fn history_undelivered(&self) -> Vec<Zxid> {
        self.history_from(self.delivered)
    }

    /// Returns `base`, then the last zxid of each epoch that has entries after `base`, ascending.
    pub fn history_from(&self, base: Zxid) -> Vec<Zxid> {
        let mut history = vec![base];
        for entry in self.after(base) {
            let last = history.last_mut().expect("starts with the floor");
            if last.epoch() == entry.zxid.epoch() && history.len() > 1 {
                *history.last_mut().expect("not empty") = entry.zxid;
            } else {
                history.push(entry.zxid);
            }
        }
        history
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Epoch;
    use bytes::Bytes;

    fn entry(epoch: u32, counter: u32) -> Entry {
        Entry {
            zxid: Zxid::new(Epoch(epoch), counter),
            payload: Bytes::from_static(b"x"),
        }
    }

    fn z(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    fn limits(entries: usize) -> HistoryLimits {
        HistoryLimits {
            entries,
            bytes: 100,
            bytes_for_learners: 4,
            borrowed_bytes: 4,
        }
    }

    #[test]
    fn entries_that_a_learner_needs_are_retained_up_to_a_limit() {
        let tail = (1..=9).map(|counter| entry(1, counter)).collect();
        let mut log = RecentLog::new(Zxid::ZERO, tail, limits(2));
        log.deliver(z(1, 5), Needed::after(z(1, 2)), |_| {});
        assert_eq!(log.floor(), z(1, 2));
        log.deliver(z(1, 9), Needed::after(z(1, 2)), |_| {});
        assert_eq!(log.floor(), z(1, 5), "four bytes are kept for it");
        log.push(entry(2, 1));
        log.deliver(z(2, 1), Needed::after(z(2, 1)), |_| {});
        assert_eq!(log.floor(), z(1, 8));
    }

    #[test]
    fn shrinking_takes_back_only_what_a_learner_has_borrowed() {
        let tail = (1..=10).map(|counter| entry(1, counter)).collect();
        let limits = HistoryLimits {
            borrowed_bytes: 6,
            ..limits(2)
        };
        let mut log = RecentLog::new(Zxid::ZERO, tail, limits);
        log.deliver(z(1, 9), Needed::after(Zxid::ZERO), |_| {});
        assert_eq!(log.floor(), z(1, 3));
        log.shrink(0, Needed::after(z(1, 3)));
        assert_eq!(log.floor(), z(1, 5));
        log.shrink(0, Needed::after(z(1, 10)));
        assert_eq!(log.floor(), z(1, 9));
        log.truncate(z(1, 9));
        assert_eq!(log.memory_bytes(), 0);
    }

    #[test]
    fn history_lists_the_floor_and_the_end_of_each_epoch() {
        let zxids = [(1, 6), (1, 7), (3, 1), (3, 2), (4, 1)];
        let tail = zxids.map(|(epoch, counter)| entry(epoch, counter)).to_vec();
        let log = RecentLog::new(z(1, 5), tail, limits(10));
        assert_eq!(log.history(), [z(1, 5), z(1, 7), z(3, 2), z(4, 1)]);
    }

    #[test]
    fn entries_are_delivered_in_order_once_and_old_ones_dropped() {
        let tail = vec![entry(1, 1), entry(1, 2), entry(1, 3)];
        let mut log = RecentLog::new(Zxid::ZERO, tail, limits(2));
        let mut seen = Vec::new();
        for upto in [z(1, 2), z(1, 1), z(1, 3)] {
            log.deliver(upto, Needed::after(upto), |e| seen.push(e.zxid));
        }
        assert_eq!(seen, [z(1, 1), z(1, 2), z(1, 3)]);
        assert_eq!(log.floor(), z(1, 1));
        assert_eq!(log.after(z(1, 2)).count(), 1);
    }

    #[test]
    #[should_panic(expected = "truncation after")]
    fn delivered_entries_are_never_truncated() {
        let mut log = RecentLog::new(Zxid::ZERO, vec![entry(1, 1), entry(1, 2)], limits(2));
        log.deliver(z(1, 2), Needed::after(z(1, 2)), |_| {});
        log.truncate(z(1, 1));
    }

    #[test]
    fn the_history_scales_with_the_state() {
        let limits = HistoryLimits {
            entries: 1000,
            bytes: 64 << 20,
            bytes_for_learners: 128 << 20,
            borrowed_bytes: 128 << 20,
        };
        let payload = Bytes::from(vec![0; 1 << 20]);
        let retained_mib = |state_mib: usize, needed| {
            let tail = (1..=300).map(|counter| Entry {
                zxid: z(1, counter),
                payload: payload.clone(),
            });
            let mut log = RecentLog::new(Zxid::ZERO, tail.collect(), limits);
            log.set_state_bytes(state_mib << 20);
            log.deliver(z(1, 300), needed, |_| {});
            log.after(log.floor()).count()
        };
        let by_state = |needed| [0, 60, 120, 400].map(|mib| retained_mib(mib, needed));
        let unacked = Needed {
            unsent_after: z(1, 300),
            unacked_after: Zxid::ZERO,
        };
        assert_eq!(by_state(Needed::after(z(1, 300))), [8, 20, 40, 64]);
        assert_eq!(by_state(unacked), [32, 32, 40, 64]);
        assert_eq!(by_state(Needed::after(Zxid::ZERO)), [128, 128, 128, 200]);
    }
}
