//! Events: what a server reports to logs, metrics and the simulator's invariants.
//!
//! Events change nothing, and may be ignored. The simulator checks its invariants against
//! them, so each is emitted at the moment it becomes true, not before.

use super::Problem;
use super::ids::{EnsembleId, Epoch, Incarnation, ServerId, SessionId, Zxid};
use crate::members::{Configuration, Members};
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Recovering,
    Looking,
    /// A leader has been elected but is not established yet: discovery or synchronisation is under
    /// way.
    Electing {
        leader: ServerId,
    },
    /// A quorum has acknowledged this leader's NEWLEADER.
    Leading {
        epoch: Epoch,
    },
    /// A voting learner that serves clients.
    Following {
        leader: ServerId,
        epoch: Epoch,
    },
    /// A learner without a vote that serves clients.
    Observing {
        leader: ServerId,
        epoch: Epoch,
    },
    /// Stopped after an error; only a restart helps.
    Halted,
}

impl Role {
    /// True when this server answers clients.
    pub fn serves(self) -> bool {
        matches!(
            self,
            Role::Leading { .. } | Role::Following { .. } | Role::Observing { .. }
        )
    }
}

/// What recovery found out about this server's right to vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskCondition {
    /// Nothing is lost: every promised epoch and every acknowledged record is there.
    Whole,
    /// The directory is empty, or only holds imported data: first start, or a wiped disk (rows D15,
    /// D16).
    Empty,
    /// A record that was durable is corrupt (rows D10, D11, D13, D14). The server has a new incarnation, and
    /// cannot vote until a reconfiguration admits it.
    Damaged {
        /// The greatest zxid this server is known to have logged.
        mark: Zxid,
    },
    /// Both copies of the epochs that this server has promised are damaged (row D12). What follows is as for
    /// [`DiskCondition::Damaged`].
    PromisesLost,
}

impl DiskCondition {
    /// True when something is missing that another server has to give back.
    pub fn lacks_data(self) -> bool {
        match self {
            DiskCondition::Whole | DiskCondition::Empty => false,
            DiskCondition::Damaged { .. } | DiskCondition::PromisesLost => true,
        }
    }
}

/// A message for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    ClientRefused {
        addr: SocketAddr,
        /// Completes the sentence "refused a client: …".
        reason: &'static str,
    },
    /// Reported when it appears, and again from time to time while it lasts.
    Problem(Problem),
    /// On a leader: this learner is up to date and serves clients.
    LearnerUp(ServerId),
    /// On a leader: the connection with this learner has ended.
    LearnerDown(ServerId),
    /// This server claims an epoch that no majority can have accepted.
    EpochRefused {
        server: ServerId,
        epoch: Epoch,
        /// The greatest epoch that the reporting server knows.
        known: Epoch,
    },
    /// More nodes or bytes than its quota allows are at and below this path.
    QuotaExceeded(Arc<str>),
    /// This session's client, or its address, has too many watches.
    WatchRefused(SessionId),
    /// The log's disk is full (true), or has space again (false).
    DiskFull(bool),
    /// A line of the audit log.
    Audited(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    Notice(Notice),
    Recovered {
        /// The snapshot that recovery started from.
        snapshot: Zxid,
        /// The last zxid in the log.
        last: Zxid,
        accepted: Epoch,
        current: Epoch,
        incarnation: Incarnation,
        /// `None` if the directory belongs to no ensemble yet.
        ensemble: Option<EnsembleId>,
        condition: DiskCondition,
    },
    Role(Role),
    /// The accepted epoch is durable.
    EpochAccepted(Epoch),
    /// The current epoch is durable.
    EpochCurrent(Epoch),
    /// The last configuration in this server's log: after recovery, and whenever it changes.
    Configuration(Arc<Configuration>),
    /// With `reconfigEnabled`: this server's files should list these members. The answer is
    /// [`Input::FileRewritten`](super::Input::FileRewritten), if the files can be written.
    RewriteFile {
        members: Members,
        version: Zxid,
    },
    /// A quorum has acknowledged this leader's NEWLEADER.
    Established {
        epoch: Epoch,
        /// The last zxid in the leader's log at that moment.
        history_last: Zxid,
    },
    /// A leader broadcast a transaction.
    Proposed {
        zxid: Zxid,
        /// CRC-32 of its payload.
        hash: u32,
    },
    /// The log is durable up to `zxid`, and this server acknowledged that (or, as the leader,
    /// counts itself).
    Acked {
        zxid: Zxid,
    },
    /// A committed transaction was handed to the state machine.
    Delivered {
        zxid: Zxid,
        /// CRC-32 of its payload.
        hash: u32,
    },
    /// The transaction was applied to the tree.
    Applied {
        zxid: Zxid,
        /// The digest of tree and sessions afterwards.
        digest: u64,
    },
    /// The log was truncated after this zxid.
    Truncated {
        zxid: Zxid,
    },
    /// A snapshot from the leader replaced the state.
    SnapshotInstalled {
        zxid: Zxid,
        /// The digest of the tree and sessions in the snapshot.
        digest: u64,
    },
    /// A snapshot that this server took is durable.
    SnapshotTaken {
        zxid: Zxid,
    },
    /// The leader began to expire a session.
    SessionExpiring(SessionId),
    /// A rarely executed branch was reached. Tests and the simulator count these.
    Probe(&'static str),
    /// The server stopped itself after an error and has to be restarted.
    Halted {
        reason: String,
    },
}
