//! What a server has stored: its log, how much of it is durable and delivered, and its configurations.
//!
//! [`History`] enforces the local part of [invariants](super#invariants) 5 and 6. It sees no clock. Its
//! callers must reject a message that would violate an assertion.

use super::boot::Boot;
use super::io::ZabOutput;
use super::recent_log::{HistoryLimits, Needed, RecentLog};
use crate::base::Zxid;
use crate::committed_log::{Entry, Lineage, Update};
use crate::members::Configuration;
use crate::txn::TxnError;
use std::collections::VecDeque;
use std::sync::Arc;

/// Whether an operation has appended, removed or delivered a configuration.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigurationChange {
    None,
    Changed,
}

#[derive(Clone, Debug)]
pub struct History {
    log: RecentLog,
    /// The lineage of the delivered entries: their last configuration, and the last zxid of each
    /// earlier epoch.
    delivered: Lineage,
    /// The configurations in the log that are not delivered yet, oldest first.
    undelivered: VecDeque<Arc<Configuration>>,
    /// The commit index that recovery found.
    recovered_commit: Zxid,
    /// The last durable zxid.
    durable: Zxid,
}

impl History {
    pub fn new(boot: Boot, limits: HistoryLimits) -> History {
        let log = RecentLog::new(boot.snapshot, boot.tail, limits);
        History {
            // Recovery has synced everything that it found.
            durable: log.last(),
            log,
            delivered: boot.lineage,
            undelivered: boot.configurations.into(),
            recovered_commit: boot.committed,
        }
    }

    /// Appends an entry, which the caller must then write.
    ///
    /// # Errors
    /// The entry is a configuration that does not parse. Nothing has changed.
    ///
    /// # Panics
    /// If the entry does not follow the last one.
    pub fn append(&mut self, entry: &Entry) -> Result<ConfigurationChange, TxnError> {
        let configuration = entry.configuration()?;
        self.log.push(entry.clone());
        let Some(configuration) = configuration else {
            return Ok(ConfigurationChange::None);
        };
        // Invariant 6. The entry may commit without this server's knowledge. If the server waited for
        // that news, it could still form a quorum of voters that the ensemble has replaced.
        self.undelivered.push_back(configuration);
        Ok(ConfigurationChange::Changed)
    }

    /// Records that the disk has confirmed the entries up to `upto`. Every acknowledgement rests on this.
    pub fn mark_durable(&mut self, upto: Zxid) {
        assert!(upto <= self.last(), "{upto} was never appended");
        self.durable = self.durable.max(upto);
    }

    /// Removes everything after `after`.
    pub fn truncate(&mut self, after: Zxid) -> ConfigurationChange {
        // Invariant 5. A client may have seen a committed entry.
        assert!(after >= self.committed(), "a committed entry is truncated");
        self.log.truncate(after);
        // Invariant 1. The entries that replace these would otherwise count as durable.
        self.durable = self.durable.min(after);
        // Invariant 6. A truncated configuration never commits, so its quorums would not overlap those
        // of the configurations that do (ZOOKEEPER-2172).
        let count = self.undelivered.len();
        self.undelivered
            .retain(|configuration| configuration.zxid <= after);
        if self.undelivered.len() < count {
            ConfigurationChange::Changed
        } else {
            ConfigurationChange::None
        }
    }

    /// Replaces everything with a snapshot that is durable.
    pub fn reset(&mut self, zxid: Zxid, lineage: Lineage) {
        // Invariant 5. An older snapshot would undo writes that clients have seen.
        assert!(
            self.may_reset_to(zxid),
            "a snapshot undoes committed entries"
        );
        self.log.reset(zxid);
        self.durable = zxid;
        self.recovered_commit = zxid;
        // Invariant 6. The entry of the last configuration may exist only in the snapshot.
        self.delivered = lineage;
        self.undelivered.clear();
    }

    /// True if a snapshot at `zxid` undoes nothing committed. A server without a configuration holds at
    /// most imported data, which the leader may replace.
    pub fn may_reset_to(&self, zxid: Zxid) -> bool {
        zxid >= self.committed() || self.configuration().is_none()
    }

    /// The last entry that may be delivered. A committed entry is durable on a quorum, so it need
    /// not wait for this server's disk, as in ZooKeeper. A configuration does wait, because its
    /// delivery changes the epoch record and `zoo.cfg`, which must never be ahead of the log.
    pub fn deliverable(&self, committed: Zxid, disk_keeps_up: bool) -> Zxid {
        // Invariant 5. The tree cannot undo a transaction, so an uncommitted one would survive its
        // truncation, in memory and in snapshots (ZOOKEEPER-1549).
        if disk_keeps_up && self.undelivered.is_empty() {
            committed.min(self.last())
        } else {
            committed.min(self.durable)
        }
    }

    /// Delivers the entries up to `upto`, which must be [deliverable](History::deliverable), in order.
    /// The `needed` entries are retained for other servers.
    pub fn deliver(
        &mut self,
        upto: Zxid,
        needed: Needed,
        out: &mut Vec<ZabOutput>,
    ) -> ConfigurationChange {
        let mut last = self.log.delivered();
        self.log.deliver(upto, needed, |entry| {
            self.delivered.advance(last, entry.zxid);
            last = entry.zxid;
            out.push(Update::Committed(entry.clone()).into());
        });
        let mut change = ConfigurationChange::None;
        while let Some(next) = self.undelivered.pop_front_if(|next| next.zxid <= last) {
            self.delivered.configuration = Some(next);
            change = ConfigurationChange::Changed;
        }
        change
    }

    /// See [`RecentLog::shrink`], which drops only delivered entries.
    pub fn shrink(&mut self, bytes_max: usize, needed: Needed) {
        self.log.shrink(bytes_max, needed);
    }

    pub fn set_state_bytes(&mut self, bytes: usize) {
        self.log.set_state_bytes(bytes);
    }

    pub fn log(&self) -> &RecentLog {
        &self.log
    }

    pub fn last(&self) -> Zxid {
        self.log.last()
    }

    pub fn delivered(&self) -> Zxid {
        self.log.delivered()
    }

    pub fn durable(&self) -> Zxid {
        self.durable
    }

    /// True when everything appended is durable.
    pub fn is_durable(&self) -> bool {
        self.durable == self.last()
    }

    /// The last configuration in the log, committed or not.
    pub fn configuration(&self) -> Option<&Configuration> {
        self.configurations().next().map(Arc::as_ref)
    }

    pub fn last_delivered_configuration(&self) -> Option<&Configuration> {
        self.delivered.configuration.as_deref()
    }

    /// The undelivered configurations, newest first, followed by the last delivered configuration.
    pub fn configurations(&self) -> impl Iterator<Item = &Arc<Configuration>> {
        let delivered = &self.delivered.configuration;
        self.undelivered.iter().rev().chain(delivered)
    }

    /// The last configuration in the log, if it is delivered, so that none is in flight.
    pub fn last_configuration_if_delivered(&self) -> Option<&Configuration> {
        if self.undelivered.is_empty() {
            self.configuration()
        } else {
            None
        }
    }

    /// The last configuration that is known to be committed.
    pub fn committed_configuration(&self) -> Option<&Configuration> {
        self.configurations()
            .map(Arc::as_ref)
            .find(|configuration| configuration.zxid <= self.committed())
    }

    /// The configurations that may be in force: the last one that is known to be committed, if any,
    /// and all later ones.
    pub fn possible_configurations(&self) -> impl Iterator<Item = &Configuration> {
        let oldest = self
            .committed_configuration()
            .map_or(Zxid::ZERO, |committed| committed.zxid);
        self.configurations()
            .map(Arc::as_ref)
            .take_while(move |configuration| configuration.zxid >= oldest)
    }

    /// The last zxid in the log that is known to be committed.
    pub fn committed(&self) -> Zxid {
        self.log.delivered().max(self.recovered_commit)
    }

    /// The last zxid of each recent epoch in the log, ascending.
    pub fn epoch_ends(&self) -> Vec<Zxid> {
        let mut lineage = self.delivered.clone();
        for pair in self.log.history_from(self.log.delivered()).windows(2) {
            lineage.advance(pair[0], pair[1]);
        }
        lineage.epoch_ends.push(self.log.last());
        lineage.epoch_ends
    }
}
