//! The leader's view of one learner: its replication progress and the entries in flight to it.
//!
//! The leader keeps a single cursor into its log for each learner, `sent`. Everything that the
//! learner still needs lies after that cursor, whether it is the history of a new epoch, a proposal
//! made during a snapshot transfer, or a new proposal. Entries are sent as acknowledgements free
//! the window ([`super::broadcast`]), so there is no per-learner queue.
//!
//! In ZooKeeper: `LearnerHandler`. In etcd's raft: `tracker.Progress`.

use crate::base::limits::CONFIRMING_PINGS_MAX;
use crate::base::{FeatureLevel, Mono, ReplicaId, Zxid};
use crate::replication::zab::config::ZabConfig;
use std::collections::VecDeque;

/// The stages of a learner, from connecting to serving clients.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum SyncStage {
    /// LearnerInfo has arrived.
    InfoReceived,
    /// LeaderInfo was sent.
    EpochSent,
    /// AckEpoch has arrived; waits until a quorum has acknowledged.
    EpochAcked,
    /// The learner truncates its log or receives a snapshot. Entries follow once it has
    /// acknowledged that.
    Resetting,
    /// The learner receives the history, then NewLeader.
    Syncing,
    /// NewLeader was sent. From this stage on, the learner receives new entries.
    NewLeaderSent,
    /// AckNewLeader has arrived.
    NewLeaderAcked,
    /// UpToDate was sent: the learner serves clients.
    UpToDate,
}

/// A snapshot that is being sent.
#[derive(Clone, Debug)]
pub(super) struct SnapshotTransfer {
    pub(super) sent: u32,
    pub(super) acked: u32,
    pub(super) crc: crc32fast::Hasher,
}

/// The conditions for closing the link of a removed learner. The learner still receives the entry
/// that removes it, so that it can reply to a client that requested the removal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dismissal {
    /// The last entry to send. The link is closed once the learner has acknowledged it.
    pub(super) last: Zxid,
    /// The time at which the link is closed even without that acknowledgement.
    pub(super) deadline: Mono,
}

#[derive(Clone, Debug)]
pub(super) struct LearnerProgress {
    pub(super) replica: ReplicaId,
    /// The highest feature level that the learner's release supports.
    pub(super) level_max: FeatureLevel,
    pub(super) stage: SyncStage,
    /// The summary of the learner's log from its AckEpoch.
    pub(super) history: Vec<Zxid>,
    /// The last entry that the learner has, or that is in flight to it.
    pub(super) sent: Zxid,
    /// The last entry that the learner has acknowledged as durable.
    pub(super) acked: Zxid,
    /// The last zxid and the size of every unacknowledged batch of entries.
    in_flight: VecDeque<(Zxid, usize)>,
    bytes_in_flight: usize,
    pub(super) snapshot: Option<SnapshotTransfer>,
    pub(super) up_to_date_at: Option<Mono>,
    /// The round and the send time of the last ping that the learner has acknowledged.
    pub(super) pong: u64,
    pub(super) ping_sent_at: Mono,
    /// The rounds of the unanswered pings that were sent for a confirmation.
    confirming_pings: VecDeque<u64>,
    pub(super) last_contact: Mono,
    /// The value of `acked` at the last ping at which it had advanced or had reached the commit
    /// index, and the time of that ping.
    progress: (Zxid, Mono),
    /// True if a synchronised learner has stopped responding or acknowledging.
    pub(super) is_stalled: bool,
    pub(super) dismissal: Option<Dismissal>,
    /// The learner's disk space is below its reserve.
    pub(super) is_disk_low: bool,
}

impl LearnerProgress {
    /// True if bytes have arrived from the learner within the last `within_ms`.
    pub(super) fn is_responsive(&self, within_ms: u64, now: Mono) -> bool {
        self.last_contact.plus_ms(within_ms) > now
    }

    pub(super) fn new(replica: ReplicaId, level_max: FeatureLevel, now: Mono) -> LearnerProgress {
        LearnerProgress {
            replica,
            level_max,
            stage: SyncStage::InfoReceived,
            history: Vec::new(),
            sent: Zxid::ZERO,
            acked: Zxid::ZERO,
            in_flight: VecDeque::new(),
            bytes_in_flight: 0,
            snapshot: None,
            up_to_date_at: None,
            pong: 0,
            ping_sent_at: Mono(0),
            confirming_pings: VecDeque::new(),
            last_contact: now,
            progress: (Zxid::ZERO, now),
            is_stalled: false,
            dismissal: None,
            is_disk_low: false,
        }
    }

    /// Records a ping for a confirmation. Returns false instead if the learner has been sent that round,
    /// or must first answer an earlier one.
    pub(super) fn try_confirming_ping(&mut self, round: u64) -> bool {
        let pings = &mut self.confirming_pings;
        pings.retain(|sent| *sent > self.pong);
        let is_new = round > pings.back().copied().unwrap_or(self.pong);
        let may_send = is_new && pings.len() < CONFIRMING_PINGS_MAX;
        if may_send {
            pings.push_back(round);
        }
        may_send
    }

    /// Updates `is_stalled`, and returns true if it has changed. Called at every ping.
    pub(super) fn detect_stall(&mut self, committed: Zxid, config: &ZabConfig, now: Mono) -> bool {
        if self.acked >= committed || self.acked > self.progress.0 {
            self.progress = (self.acked, now);
        }
        let is_healthy = self.is_responsive(config.leader_timeout_ms(), now)
            && now.ms_since(self.progress.1) < config.disk_stall_ms();
        let is_stalled = self.stage >= SyncStage::NewLeaderAcked && !is_healthy;
        std::mem::replace(&mut self.is_stalled, is_stalled) != is_stalled
    }

    /// The zxid from which the learner would need a DIFF if its link broke now, or `None` before its
    /// synchronisation has begun.
    pub(super) fn resume_point(&self) -> Option<Zxid> {
        if self.stage == SyncStage::Resetting {
            return Some(self.sent);
        }
        (self.stage >= SyncStage::Syncing).then_some(self.acked)
    }

    /// True if the window allows more entries. An empty window admits one entry of any size.
    pub(super) fn has_capacity(&self, window_bytes: usize) -> bool {
        self.stage >= SyncStage::Syncing && self.bytes_in_flight < window_bytes
    }

    /// Records that a batch of entries up to `sent` was sent.
    pub(super) fn record_sent(&mut self, bytes: usize) {
        self.in_flight.push_back((self.sent, bytes));
        self.bytes_in_flight += bytes;
    }

    /// Records an acknowledgement. Returns true if it advances `acked`.
    pub(super) fn record_ack(&mut self, zxid: Zxid) -> bool {
        if zxid <= self.acked {
            return false;
        }
        self.acked = zxid;
        while let Some((_, bytes)) = self.in_flight.pop_front_if(|(upto, _)| *upto <= zxid) {
            self.bytes_in_flight -= bytes;
        }
        true
    }
}
