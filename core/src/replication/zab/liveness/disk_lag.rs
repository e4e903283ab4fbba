//! Bounds how far a leader runs ahead of its own disk while a quorum commits without it.
//!
//! The *lag* is the memory of the entries that are not durable on the leader. Half of
//! [`Limits::leader_lag_bytes`](crate::base::limits::Limits::leader_lag_bytes) is always available.
//! The other half is released evenly over `syncLimit`, after which the leader steps down. Writes thus
//! slow down before the cap, where a stop would also block new sessions and expiries.

use crate::base::{Mono, Zxid};
use crate::committed_log::Entry;
use crate::replication::zab::config::ZabConfig;
use std::collections::VecDeque;

/// An entry may wait for the fsync in progress, the three of a new segment, and its own.
const FSYNCS_PER_ENTRY_MAX: u64 = 5;

/// All sizes are sums of [`Entry::memory_bytes`] since the start of the epoch.
#[derive(Clone, Debug)]
pub struct DiskLag {
    proposed_bytes: u64,
    durable_bytes: u64,
    /// The last [`Update::ProposalLimit`](crate::committed_log::Update::ProposalLimit).
    limit_bytes: u64,
    /// Each entry that is not durable, with `proposed_bytes` after it.
    unwritten: VecDeque<(Zxid, u64)>,
    /// The commit indexes of recent pings that are not durable, with the times of those pings. The
    /// wait counts from the commit, because an election does not help if all disks are slow.
    commits: VecDeque<(Zxid, Mono)>,
    /// The time of the oldest of `commits`. It does not advance while the lag exceeds half of the cap.
    behind_since: Option<Mono>,
}

impl DiskLag {
    pub fn new(config: &ZabConfig) -> DiskLag {
        DiskLag {
            proposed_bytes: 0,
            durable_bytes: 0,
            limit_bytes: config.limits.unpaced_lag_bytes(),
            unwritten: VecDeque::new(),
            commits: VecDeque::new(),
            behind_since: None,
        }
    }

    pub fn record_proposal(&mut self, entry: &Entry) {
        self.proposed_bytes += entry.memory_bytes() as u64;
        self.unwritten.push_back((entry.zxid, self.proposed_bytes));
    }

    pub fn record_durable(&mut self, durable: Zxid) {
        while let Some((_, bytes)) = self.unwritten.pop_front_if(|(zxid, _)| *zxid <= durable) {
            self.durable_bytes = bytes;
        }
        self.commits.retain(|(zxid, _)| *zxid > durable);
        if self.commits.is_empty() {
            self.behind_since = None;
        }
    }

    /// Samples the commit index. Called at every ping.
    pub fn record_commit(&mut self, committed: Zxid, config: &ZabConfig, now: Mono) {
        let is_unwritten = self
            .unwritten
            .front()
            .is_some_and(|(zxid, _)| *zxid <= committed);
        if is_unwritten
            && self
                .commits
                .back()
                .is_none_or(|(zxid, _)| *zxid < committed)
        {
            self.commits.push_back((committed, now));
        }
        if self.behind_since.is_none() || !self.is_pacing(config) {
            self.behind_since = self.commits.front().map(|(_, at)| *at);
        }
    }

    /// Returns a higher limit for the proposals, if one is allowed and may soon be needed.
    pub fn raise_limit(&mut self, config: &ZabConfig, now: Mono) -> Option<u64> {
        let half_bytes = config.limits.unpaced_lag_bytes();
        if self.proposed_bytes + half_bytes / 2 < self.limit_bytes {
            return None;
        }
        let sync_limit_ms = config.sync_limit * config.tick_ms;
        let released_bytes = half_bytes * self.behind_ms(now).min(sync_limit_ms) / sync_limit_ms;
        let limit_bytes = self.durable_bytes + half_bytes + released_bytes;
        if limit_bytes <= self.limit_bytes {
            return None;
        }
        self.limit_bytes = limit_bytes;
        Some(limit_bytes)
    }

    /// True if the disk has been behind for `syncLimit` and slows the writes down. Otherwise the leader
    /// stays for as long as a write may take, because it cannot tell whether its followers could elect
    /// one of themselves.
    ///
    /// A disk that writes the whole lag within a leader timeout is only saturated, as the next leader's
    /// would be, so load causes no elections.
    pub fn is_overdue(&self, config: &ZabConfig, now: Mono) -> bool {
        let limit_ms = if self.is_pacing(config) {
            config.sync_limit_ms()
        } else {
            FSYNCS_PER_ENTRY_MAX * config.sync_limit_ms()
        };
        let oldest = self.commits.front();
        self.behind_ms(now) >= limit_ms
            && oldest.is_some_and(|(_, at)| now.ms_since(*at) >= config.leader_timeout_ms())
    }

    fn is_pacing(&self, config: &ZabConfig) -> bool {
        self.proposed_bytes - self.durable_bytes >= config.limits.unpaced_lag_bytes()
    }

    fn behind_ms(&self, now: Mono) -> u64 {
        self.behind_since.map_or(0, |since| now.ms_since(since))
    }
}
