//! Events: what a server reports to logs, metrics and the simulator's invariants.
//!
//! Events have no side effects and may be ignored. The simulator checks its invariants against
//! them, so each event is emitted at the moment it becomes true and no earlier.

use super::ids::{EnsembleId, Epoch, Incarnation, ServerId, SessionId, Zxid};
use super::members::{Configuration, Members};
use super::{Limit, Offender, Probe, Problem};
use bytes::Bytes;
use gamekeeper_protocol::OpCode;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Recovering,
    Looking,
    /// A leader has been elected but is not established yet: discovery or synchronisation is in
    /// progress.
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
    /// The server has stopped after an error and must be restarted.
    Halted,
}

impl Role {
    /// True if a server in this role serves clients.
    pub fn serves(self) -> bool {
        matches!(
            self,
            Role::Leading { .. } | Role::Following { .. } | Role::Observing { .. }
        )
    }
}

/// The state in which recovery found the data directory, which determines whether this server may
/// vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskCondition {
    /// Nothing is lost: every promised epoch and every acknowledged record is present.
    Intact,
    /// The directory is empty or holds only imported data: a new server, or a wiped disk (rows D15,
    /// D16 in `docs/sim/fault-model.md`).
    Empty,
    /// A record that was durable is corrupt (rows D10, D11, D13, D14). The server has a new incarnation, and
    /// cannot vote until a reconfiguration admits it.
    Corrupt {
        /// The greatest zxid this server is known to have logged.
        mark: Zxid,
    },
    /// Both copies of the epochs that this server has promised are corrupt (row D12). The
    /// consequences are the same as for [`DiskCondition::Corrupt`].
    EpochsLost,
}

impl DiskCondition {
    /// True if data was lost and has to be restored from another server.
    pub fn lacks_data(self) -> bool {
        match self {
            DiskCondition::Intact | DiskCondition::Empty => false,
            DiskCondition::Corrupt { .. } | DiskCondition::EpochsLost => true,
        }
    }
}

/// The first place at which recovery found durable data invalid, unreadable or missing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CorruptionSite {
    pub file: String,
    /// The start of the log record, in bytes. It is zero if the file is rejected as a whole.
    pub offset: u64,
}

/// A request whose latency has reached `gamekeeper.slowRequestMs`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlowRequest {
    pub addr: SocketAddr,
    pub session: SessionId,
    pub op: OpCode,
    /// The path of the request, or of the first operation of a multi.
    pub path: Option<Arc<str>>,
    pub request_bytes: usize,
    pub response_bytes: usize,
    pub latency_ms: u64,
}

/// A learner's digest differs from its leader's at this zxid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "this server's data differs from that of leader {leader} at zxid {zxid}. Either side may lack \
     acknowledged writes. Export both, and follow \"GamekeeperDigestMismatch\" in \
     docs/operating/runbooks.md"
)]
pub struct DigestMismatch {
    pub leader: ServerId,
    pub zxid: Zxid,
}

/// The bytes of a transaction in an event, which shares them with the log. Only tests and the
/// simulator read them, so a server does not pay for their hash.
#[derive(Clone, PartialEq, Eq)]
pub enum Payload {
    Shared(Bytes),
    /// The CRC-32 of bytes that the event must not keep in memory.
    Hashed(u32),
}

impl Payload {
    /// Returns the CRC-32.
    pub fn hash(&self) -> u32 {
        match self {
            Payload::Shared(bytes) => crc32fast::hash(bytes),
            Payload::Hashed(hash) => *hash,
        }
    }
}

/// Shows only the hash, because the bytes are clients' data.
impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{:08x}", self.hash())
    }
}

/// A message for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    ClientRejected {
        addr: SocketAddr,
        /// Why the client was rejected, as a phrase for the log.
        reason: &'static str,
    },
    /// A client has presented a credential that is wrong or looks like password guessing. A digest
    /// credential looks like guessing if the same address has used another password for that user.
    AuthFailed {
        addr: SocketAddr,
        /// What was wrong, as a phrase for the log.
        reason: &'static str,
    },
    /// An authentication attempt was delayed or rejected, because its address has made too many.
    AuthThrottled(SocketAddr),
    /// Reported when the problem appears, and periodically while it lasts.
    Problem(Problem),
    /// A client's Kerberos token was rejected.
    KerberosRejected {
        addr: SocketAddr,
        /// The class of the failure, as a phrase for the log.
        reason: &'static str,
        detail: String,
    },
    /// On a leader: this learner is up to date and serves clients.
    LearnerUp(ServerId),
    /// On a leader: the connection with this learner has ended.
    LearnerDown(ServerId),
    /// This server has stopped leading or following, for this reason.
    RoleEnded(&'static str),
    /// This server keeps its role, but suspects that it has lost its leader or its quorum (true), or
    /// is in contact with them again (false).
    ContactLost(bool),
    /// A peer claims an epoch that no majority can have accepted.
    EpochRejected {
        server: ServerId,
        epoch: Epoch,
        /// The greatest epoch that the reporting server knows.
        known: Epoch,
    },
    /// The subtree at this path exceeds its quota of nodes or bytes.
    QuotaExceeded(Arc<str>),
    /// A limit has caused a rejection or a disconnection.
    LimitExceeded(Limit, Offender),
    /// The disk that holds the log is full (true), or has free space again (false).
    DiskFull(bool),
    /// This server's disk space has fallen below the reserve (true), or has recovered (false).
    DiskLow(bool),
    /// This leader rejects writes that grow the data (true), or accepts them again (false).
    GrowthRejected(bool),
    /// Reported before recovery changes any file.
    Corruption(CorruptionSite),
    SlowRequest(Box<SlowRequest>),
    /// Reported when the mismatch appears, and periodically while it lasts.
    DigestMismatch(DigestMismatch),
    /// A failure that the server has worked around, as a message for the log.
    Warning(&'static str),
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
    /// With `reconfigEnabled`: this server's configuration files must be rewritten to list these
    /// members. [`Input::FileRewritten`](super::Input::FileRewritten) follows if that succeeds.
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
        payload: Payload,
    },
    /// The log is durable up to `zxid`, and this server has acknowledged it. A leader counts this
    /// as its own acknowledgement.
    Acked {
        zxid: Zxid,
    },
    /// A committed transaction was handed to the state machine.
    Delivered {
        zxid: Zxid,
        payload: Payload,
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
    Probe(Probe),
    /// The server stopped itself after an error and has to be restarted.
    Halted {
        kind: HaltKind,
        /// The message for the operator.
        reason: String,
    },
}

/// Why a server has stopped itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HaltKind {
    /// A disk operation has failed, or the only copy of the data is corrupt.
    Disk,
    /// A file has the format of another release.
    Format,
    /// The data is at a feature level that this release does not support.
    FeatureLevel,
    /// The operator has retired the data directory, has imported one of the last epochs, or has given
    /// the directory the wrong owner, server id or `zoo.cfg`.
    Operator,
    /// A transaction with a valid checksum cannot be parsed or applied.
    Transaction,
    /// A snapshot with a valid checksum cannot be loaded.
    Snapshot,
    /// A disk operation has returned the result of another kind of operation.
    DiskResult,
}

impl Event {
    /// The events for a failure that the simulator counts and that the operator should know about.
    pub fn warning(probe: Probe) -> [Event; 2] {
        [
            Event::Probe(probe),
            Event::Notice(Notice::Warning(probe.text())),
        ]
    }
}
