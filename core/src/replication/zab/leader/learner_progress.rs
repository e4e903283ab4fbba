//! What the leader knows of one learner: how far it has got, and what is under way to it.
//!
//! There is one cursor, `sent`. Whatever a learner needs, be it the history of a new epoch, what was
//! proposed during a snapshot, or the next proposal, follows it in the leader's log and is sent as soon
//! as the earlier entries are acknowledged ([`super::broadcast`]). So nothing is queued for a learner.
//!
//! In ZooKeeper: `LearnerHandler`. In etcd's raft: `tracker.Progress`.

use crate::base::{Mono, ReplicaId, Zxid};
use std::collections::VecDeque;

/// The steps from connecting to serving clients.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum SyncStage {
    /// LearnerInfo has arrived.
    InfoReceived,
    /// LeaderInfo was sent.
    EpochSent,
    /// AckEpoch has arrived; waits until a quorum has acknowledged.
    EpochAcked,
    /// It cuts its log, or gets a snapshot. Entries follow once it has acknowledged that.
    Resetting,
    /// It gets the history, then NewLeader.
    Syncing,
    /// NewLeader was sent. Like all later stages, this one gets new entries.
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

#[derive(Clone, Debug)]
pub(super) struct LearnerProgress {
    pub(super) replica: ReplicaId,
    pub(super) stage: SyncStage,
    pub(super) history: Vec<Zxid>,
    /// The last entry that it has, or that is on its way to it.
    pub(super) sent: Zxid,
    /// The last entry that it has acknowledged as durable.
    pub(super) acked: Zxid,
    /// The last zxid and the bytes of every message with entries that it has not acknowledged.
    under_way: VecDeque<(Zxid, usize)>,
    bytes_under_way: usize,
    pub(super) transfer: Option<SnapshotTransfer>,
    pub(super) up_to_date_at: Option<Mono>,
    /// The last ping that it has answered: its round, and when it was sent.
    pub(super) pong: u64,
    pub(super) answered: Mono,
    pub(super) heard_at: Mono,
}

impl LearnerProgress {
    pub(super) fn new(replica: ReplicaId, now: Mono) -> LearnerProgress {
        LearnerProgress {
            replica,
            stage: SyncStage::InfoReceived,
            history: Vec::new(),
            sent: Zxid::ZERO,
            acked: Zxid::ZERO,
            under_way: VecDeque::new(),
            bytes_under_way: 0,
            transfer: None,
            up_to_date_at: None,
            pong: 0,
            answered: Mono(0),
            heard_at: now,
        }
    }

    /// True if more entries may be sent. One always may, however large it is.
    pub(super) fn has_room(&self, window_bytes: usize) -> bool {
        self.stage >= SyncStage::Syncing && self.bytes_under_way < window_bytes
    }

    /// A message with entries up to `sent` leaves.
    pub(super) fn sends(&mut self, bytes: usize) {
        self.under_way.push_back((self.sent, bytes));
        self.bytes_under_way += bytes;
    }

    /// Returns true if it has got further.
    pub(super) fn acknowledges(&mut self, zxid: Zxid) -> bool {
        if zxid <= self.acked {
            return false;
        }
        self.acked = zxid;
        while let Some((_, bytes)) = self.under_way.pop_front_if(|(upto, _)| *upto <= zxid) {
            self.bytes_under_way -= bytes;
        }
        true
    }
}
