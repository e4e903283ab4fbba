//! The committed log: the interface between the state machine that replicates the log
//! ([`crate::replication`]) and the one that applies it ([`crate::service`]).
//!
//! This module is all that either one knows about the other. Any source of [`Update`]s, such as a
//! replayed log, an import or another ensemble, can replace replication.

use crate::base::limits::ENTRY_OVERHEAD_BYTES;
use crate::base::limits::EPOCH_ENDS_MAX;
use crate::base::{
    Epoch, FeatureLevel, Incarnation, LinkId, Mono, ProcessId, ServerId, SessionId, Zxid,
};
use crate::members::Configuration;
use crate::txn::{self, Txn, TxnError, TxnHeader};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// A transaction or a configuration, with its position in the log.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    pub zxid: Zxid,
    /// A header that states the kind of the entry, and a body. Replication decodes only configurations.
    pub payload: Bytes,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}#{:08x}", self.zxid, crc32fast::hash(&self.payload))
    }
}

impl Entry {
    /// The memory that the entry takes, in bytes. Its clones share the payload.
    pub fn memory_bytes(&self) -> usize {
        self.payload.len() + ENTRY_OVERHEAD_BYTES
    }

    /// Creates the log entry for a configuration that no client requested.
    pub fn of_configuration(configuration: Configuration, time_ms: i64) -> Entry {
        let zxid = configuration.zxid;
        let header = TxnHeader {
            session: SessionId::NONE,
            cxid: 0,
            zxid,
            time_ms,
        };
        let payload = txn::encode(&header, &Txn::Configuration(configuration.into()));
        Entry { zxid, payload }
    }

    /// Decodes a configuration entry. Returns `None` for every other kind.
    ///
    /// # Errors
    /// If it is a configuration entry and does not parse, or has the zxid of another entry.
    pub fn configuration(&self) -> Result<Option<Arc<Configuration>>, TxnError> {
        match txn::decode_configuration(&self.payload)? {
            // Replication truncates and delivers a configuration by that zxid, so it would use other
            // voters than those in its log.
            Some(found) if found.zxid != self.zxid => {
                Err(TxnError::MisplacedConfiguration(found.zxid))
            }
            found => Ok(found),
        }
    }

    /// The feature level of a configuration entry, even if a later release wrote it. Returns `None`
    /// for every other kind.
    pub fn level(&self) -> Option<FeatureLevel> {
        Configuration::read_level(&mut txn::configuration_body(&self.payload)?).ok()
    }
}

/// A summary of the log entries that a snapshot replaces. It is stored in the snapshot, because
/// replication still needs it after those entries are deleted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Lineage {
    /// The last configuration, if there was one.
    pub configuration: Option<Arc<Configuration>>,
    /// The last zxid of each earlier epoch, ascending; at most [`EPOCH_ENDS_MAX`] of them.
    pub epoch_ends: Vec<Zxid>,
}

impl Lineage {
    /// The feature level of the last configuration.
    pub fn level(&self) -> FeatureLevel {
        let last = self.configuration.as_ref();
        last.map_or(FeatureLevel::FIRST, |last| last.level)
    }

    /// Records that the entry `next` follows the entry `last`.
    pub fn advance(&mut self, last: Zxid, next: Zxid) {
        if last.epoch() != next.epoch() {
            if self.epoch_ends.len() >= EPOCH_ENDS_MAX {
                self.epoch_ends.remove(0);
            }
            self.epoch_ends.push(last);
        }
    }
}

/// What a server knows about the next leader. This determines how long the server's clients wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaderProspect {
    /// This server cannot expect to have a leader soon. It may still have its role, but suspects its
    /// leader or its quorum.
    None,
    /// This server's leader or quorum is unresponsive, but similar silences have ended recently.
    Late,
    /// This server cannot serve under any leader: it was removed, another ensemble has displaced its
    /// own, or its disk has stalled. Its clients should move immediately.
    Unfit,
    /// This server has lost its leader, but the other voters may not have noticed the failure yet.
    Unknown,
    /// This server takes part in an election with a quorum of the voters, or in establishing the
    /// winner's epoch.
    Election,
    /// The leader is established, so the session timeouts are running. This server may still be
    /// synchronising.
    Established,
}

/// A notification from replication to the service, which must process them in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Update {
    /// Load this snapshot alongside the current state, and reply with [`Command::Loaded`].
    Load {
        zxid: Zxid,
        snapshot: Bytes,
    },
    /// The loaded snapshot is durable and replaces the current state.
    Restore,
    /// The next committed entry. Apply it.
    Committed(Entry),
    /// This server leads: proposals are accepted, beginning with the first zxid of this epoch.
    Lead {
        epoch: Epoch,
        /// No leader of a later epoch was established before this time.
        elected_at: Mono,
        /// A draft configuration that must be the first proposal; see [`Update::Configure`].
        configuration: Option<Box<Configuration>>,
        /// The replicas that are caught up, as in [`Update::Synced`]. The service needs them
        /// already in this update, to validate any `reconfig` that has been waiting for a leader.
        synced: BTreeMap<ServerId, Incarnation>,
    },
    /// Propose this draft: a configuration that has no zxid of its own yet. The service assigns the
    /// next zxid, or drops the draft if the configuration that it is based on is no longer the last
    /// one.
    Configure(Box<Configuration>),
    /// This server is up to date and serves clients. Their writes go to this leader.
    Follow {
        leader: ServerId,
        epoch: Epoch,
    },
    /// There is no leader. Requests that were already sent to a leader may still take effect.
    Stop,
    /// A message that the service on another server has sent with [`Command::Send`]. Either the
    /// sender or the receiver is the leader.
    Message {
        from: ServerId,
        message: Bytes,
        /// The commit index, if this server leads and forms a quorum with the sender. No later leader
        /// then existed when the message was *sent*. That proves nothing about any other time, so it
        /// confirms no request that arrived earlier from elsewhere.
        confirmed: Option<Zxid>,
    },
    /// The response to the oldest pending [`Command::Confirm`]: a quorum still followed this leader
    /// after that command. `committed` is the commit index at the time of the command.
    Confirmed {
        committed: Zxid,
    },
    /// This server has received a ping from the leader, or is the leader and has sent one. The
    /// service should now report which sessions are alive.
    Pinged,
    /// A quorum has acknowledged a ping that this leader sent at `at`, so it still led at that
    /// time. `committed` is the current commit index.
    HeartbeatAcked {
        at: Mono,
        committed: Zxid,
    },
    /// This server's prospect of getting a leader has changed. The initial value is
    /// [`LeaderProspect::None`].
    Prospect(LeaderProspect),
    /// The servers on which this leader can base a reconfiguration.
    Synced {
        /// The replicas that are caught up, the leader included.
        synced: BTreeMap<ServerId, Incarnation>,
        /// The removed servers that are connected. They can catch up once they are members.
        excluded: BTreeSet<ServerId>,
    },
    /// The deployment to which this server belongs, if it is known. A configuration of another
    /// deployment is that of the original of a restored copy, and must not be published.
    Deployment(Option<ProcessId>),
    /// Stop proposing requests (true), because the leadership is being transferred, or continue
    /// (false).
    Pause(bool),
    /// Propose requests only while the [memory](Entry::memory_bytes) of all proposals of this epoch
    /// adds up to less than this many bytes. The limit rises as the leader's disk writes them. It
    /// begins at [`Limits::unpaced_lag_bytes`](crate::base::limits::Limits::unpaced_lag_bytes).
    ProposalLimit(u64),
    /// Reject writes that grow the data (true), because no quorum has disk space for them, or
    /// accept them again (false). This update may precede [`Update::Lead`], and its effect ends
    /// with [`Update::Stop`].
    RejectGrowth(bool),
    /// Open a snapshot of the state, which is at this zxid.
    SnapshotBegin {
        reader: SnapshotReader,
        zxid: Zxid,
    },
    /// Reply with one [`Command::SnapshotChunk`], unless the last chunk was already sent.
    SnapshotNext {
        reader: SnapshotReader,
        bytes_max: usize,
    },
    SnapshotCancel {
        reader: SnapshotReader,
    },
}

/// A request from the service to replication.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Propose the next entry of this leader's epoch. It is dropped if the leadership has ended.
    Propose(Entry),
    /// Ask a quorum whether it still follows this leader.
    Confirm,
    /// Send a message to the leader, or to a server that follows this one. It may overtake log
    /// entries, and is lost if the learner's link to the leader ends first.
    Send { to: ServerId, message: Bytes },
    /// Close the link to the given server, because it sent a message that the service cannot decode.
    Disconnect(ServerId),
    SnapshotChunk {
        reader: SnapshotReader,
        chunk: Bytes,
        last: bool,
    },
    /// The metadata of the snapshot in [`Update::Load`], or why it cannot be loaded.
    Loaded(Result<Loaded, LoadFailure>),
}

/// Why the service cannot load a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LoadFailure {
    #[error("the snapshot's last zxid is not the expected one")]
    WrongZxid,
    /// The service's description of the defect. Replication does not know the format of the body.
    #[error("{0}")]
    Malformed(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loaded {
    pub digest: u64,
    pub lineage: Lineage,
}

/// The destination of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SnapshotReader {
    /// This server's disk.
    Disk,
    Learner(LinkId),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::EnsembleId;
    use crate::members::MemberEntry;

    #[test]
    fn a_configuration_with_the_zxid_of_another_entry_is_rejected() {
        let voter = MemberEntry {
            incarnation: Some(Incarnation::new(1)),
            ..MemberEntry::default()
        };
        let members = [(ServerId(1), voter)].into();
        let configuration = Configuration::first(Zxid(5), EnsembleId::new(1), members);
        let mut entry = Entry::of_configuration(configuration, 0);
        assert!(entry.configuration().is_ok());
        for zxid in [Zxid(4), Zxid(6)] {
            entry.zxid = zxid;
            assert!(entry.configuration().is_err());
        }
    }
}
