//! The messages between servers. They correspond to ZooKeeper's, but have their own encoding
//! ([`super::wire`]).
//!
//! `docs/internals/zab.md` describes when each is sent and what must be durable first.

use super::status::Status;
use crate::base::time::Mono;
use crate::base::{EnsembleId, Epoch, Incarnation, ProcessId, ReplicaId, Zxid};
use crate::committed_log::Entry;
use bytes::Bytes;
use std::sync::Arc;

/// A learner's first message (FOLLOWERINFO, OBSERVERINFO).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LearnerInfo {
    pub process: ProcessId,
    pub incarnation: Incarnation,
    /// `None` if the learner is empty.
    pub ensemble: Option<EnsembleId>,
    pub accepted: Epoch,
}

/// The leader's first message (LEADERINFO).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderInfo {
    /// The new epoch.
    pub epoch: Epoch,
    pub ensemble: EnsembleId,
    /// The leader's current epoch.
    pub current: Epoch,
    /// The last zxid of each recent epoch in the leader's log, ascending.
    pub epoch_ends: Vec<Zxid>,
}

/// `Status` and `Duplicate` are sent on election links, all other messages on learner links.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    Status(Arc<Status>),
    /// Sent instead of the status: another process responds at the receiver's address.
    Duplicate,
    LearnerInfo(LearnerInfo),
    LeaderInfo(LeaderInfo),
    /// Learner to leader: the epoch is durably accepted.
    AckEpoch {
        /// False when the learner had accepted this epoch before.
        promised: bool,
        current: Epoch,
        /// The last delivered zxid, then the last zxid of each epoch that has undelivered entries
        /// in the learner's log, ascending. The list is empty if the learner holds only imported
        /// data, which a snapshot has to replace.
        history: Vec<Zxid>,
    },
    /// Leader to learner: the learner's log is a prefix of the leader's.
    Diff {
        from: Zxid,
    },
    /// Leader to learner: truncate the log after this zxid, the last one that both logs share.
    Trunc {
        after: Zxid,
    },
    /// Leader to learner: a whole snapshot follows.
    SnapBegin {
        zxid: Zxid,
    },
    SnapChunk(Bytes),
    /// Learner to leader: how many chunks have arrived. This bounds the number in flight.
    SnapAck {
        chunks: u32,
    },
    SnapEnd {
        /// CRC-32 of all chunks.
        crc: u32,
    },
    /// Leader to learner: the next entries of the log. A voter gets them before they are committed, an
    /// observer afterwards.
    Propose(Vec<Entry>),
    /// Leader to learner: everything that belongs to the new epoch's initial history has been sent
    /// (NEWLEADER).
    NewLeader {
        epoch: Epoch,
        /// The last zxid of that history. The learner compares it with the end of its log to detect
        /// missing entries. It could not detect them later, because the first zxid of a new epoch
        /// may follow any earlier zxid.
        last: Zxid,
    },
    /// Learner to leader: that history and the current epoch are durable.
    AckNewLeader {
        epoch: Epoch,
    },
    /// Leader to learner: the epoch is established, serve clients (UPTODATE).
    UpToDate {
        committed: Zxid,
    },
    /// Learner to leader: the log is durable up to this zxid, after a truncation or a snapshot as well as
    /// after new entries.
    Ack {
        zxid: Zxid,
    },
    /// Leader to learner: everything up to this zxid is committed. The learner may not have all of it yet.
    Commit {
        zxid: Zxid,
    },
    /// Leader to learner: a heartbeat. The learner replies with Pong.
    Ping {
        round: u64,
        /// The send time on the leader's clock. Pong echoes it.
        sent: Mono,
        /// True if the leader's status is `LostQuorum`. The status itself travels on other links,
        /// which may fail separately.
        has_lost_quorum: bool,
    },
    Pong {
        round: u64,
        sent: Mono,
    },
    /// Both directions, between synchronised servers: a message of the service.
    App(Bytes),
    /// Learner to leader: the learner's disk space is below its reserve (true), or has recovered
    /// (false). A new link starts with false.
    DiskLow(bool),
    /// Leader to learner: the leader is about to step down, and this voter should succeed it.
    Successor(ReplicaId),
}
