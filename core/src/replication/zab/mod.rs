//! Zab: leader election, discovery, synchronisation and broadcast. The transactions are opaque
//! bytes to it.
//!
//! Zab is a pure state machine. It owns the votes, the in-memory tail of the log ([`recent_log`])
//! and the links between servers. It does not own the disk: it requests appends, truncations and
//! epoch records, and is notified when they are durable. It is also independent of the service: it
//! emits committed entries in order, and requests a snapshot when a learner needs one.
//!
//! Invariants: an epoch promise, a vote or an acknowledgement is sent only when the data behind it
//! is durable; entries are delivered in zxid order, each once per process, and only after a quorum
//! of voters has them and the leader is established; a delivered entry is never truncated.
//!
//! In ZooKeeper: `QuorumPeer`, `FastLeaderElection`, `Leader`, `Learner`.

mod boot;
mod bootstrap;
mod election;
mod exclusion;
mod failure_detector;
mod leader;
mod learner;
mod links;
mod local_state;
pub mod message;
mod problems;
pub mod recent_log;
mod reconfiguration;
mod repair;
mod roles;
mod server_file;
pub mod status;
mod status_cache;
pub mod syncplan;
pub mod wire;

#[cfg(test)]
mod cluster_test;
#[cfg(test)]
mod disk_test;
#[cfg(test)]
mod every_order_test;
#[cfg(test)]
mod history_test;
#[cfg(test)]
mod import_test;
#[cfg(test)]
mod liveness_test;
#[cfg(test)]
mod removal_test;
#[cfg(test)]
mod script_test;
#[cfg(test)]
mod suspicion_test;
#[cfg(test)]
mod test_cluster;
#[cfg(test)]
mod test_disk;
#[cfg(test)]
mod test_invariants;
#[cfg(test)]
mod test_schedule;
#[cfg(test)]
mod upgrade_test;

pub use boot::{Boot, BootError};
pub use leader::{RaiseError, SyncedLearner, TransferError};
pub use roles::Zab;
pub use server_file::ServerFile;
pub(super) use status_cache::StatusCache;

pub use crate::base::LinkKind;
use crate::base::ids::{EnsembleId, LinkId, ProcessId, ServerId};
use crate::base::limits::{LEADER_TIMEOUT_MS_MIN, Limits};
use crate::base::{Event, FeatureLevel, Output};
use crate::committed_log::Update;
use crate::members::Members;
use crate::replication::log::{LogCommand, LogEvent, StoreCommand};
use bytes::Bytes;
use message::Message;
use status::Origin;
use std::net::IpAddr;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ZabConfig {
    pub me: ServerId,
    pub file: ServerFile,
    /// The random id of this process.
    pub process: ProcessId,
    /// The random id that the ensemble gets if this process bootstraps one.
    pub new_ensemble: EnsembleId,
    /// If the data directory was imported: the position that the data had in the ensemble from
    /// which it came. The zxid of an import is derived from the clock, so that zxid does not show
    /// which data is more recent. The position is zero if a takeover has fenced the old server, but
    /// found no log to import.
    pub origin: Option<Origin>,
    /// [`FeatureLevel::LATEST`], unless a test runs this server as an earlier release.
    pub level_max: FeatureLevel,
    /// `tickTime`, ms.
    pub tick_ms: u64,
    /// `initLimit`, in ticks: the timeout for connecting, discovery and synchronisation.
    pub init_limit: u64,
    /// `syncLimit`, in ticks: the timeout for an unresponsive learner link, and for a stalled disk on a
    /// serving server.
    pub sync_limit: u64,
    /// `minSessionTimeout`, ms.
    pub session_ms_min: u64,
    /// `maxSessionTimeout`, ms.
    pub session_ms_max: u64,
    /// How long an election stays open after a quorum has agreed on a candidate, in ms, in case a
    /// better candidate appears. There is no wait if all connected voters agree. The default is
    /// 200, like ZooKeeper's `finalizeWait`.
    pub finalize_wait_ms: u64,
    /// Initial and maximum backoff before an election link is redialled, in ms.
    pub redial_wait_ms: (u64, u64),
    /// Maximum number of delivered entries kept in memory, so that a learner can get a DIFF.
    pub history_entries_max: usize,
    /// Maximum total payload size of those entries, in bytes.
    pub history_bytes_max: usize,
    /// Size of the chunks in which a snapshot is written or sent to a learner, in bytes.
    pub snapshot_chunk_bytes: usize,
    pub limits: Limits,
}

impl ZabConfig {
    pub fn sync_limit_ms(&self) -> u64 {
        self.sync_limit * self.tick_ms
    }

    /// The leader timeout: the silence after which, on a calm network, a learner suspects its leader
    /// and a leader its quorum, in ms. It is the lower bound of [`Zab::suspicion_timeout_ms`].
    pub fn leader_timeout_ms(&self) -> u64 {
        (self.tick_ms / 2)
            .max(LEADER_TIMEOUT_MS_MIN)
            .min(self.sync_limit_ms())
    }

    /// The quorum timeout: the time that the servers get to notice a failure and to react, in ms. It
    /// does not adapt.
    pub fn quorum_timeout_ms(&self) -> u64 {
        (2 * self.leader_timeout_ms()).min(self.sync_limit_ms())
    }

    /// How long a voter's disk may make no progress before a `reconfig` stops relying on it, in ms.
    /// Within the timing conditions, this allows for at least two fsyncs.
    pub fn disk_stall_ms(&self) -> u64 {
        self.quorum_timeout_ms().max(self.sync_limit_ms() / 4)
    }

    /// Time between two pings of the leader, ms. Renewing a session lease takes two pings, and both
    /// must fit into a third of the minimum session timeout.
    pub fn ping_ms(&self) -> u64 {
        (self.leader_timeout_ms() / 5)
            .min(self.session_ms_min / 6)
            .max(1)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ZabInput {
    Timer,
    /// A link is up: a dial has succeeded, or the peer on an accepted link has identified itself.
    LinkUp {
        link: LinkId,
        peer: ServerId,
        kind: LinkKind,
        /// The remote address of an accepted link.
        source: Option<IpAddr>,
    },
    /// A part of a message has arrived.
    LinkActive {
        link: LinkId,
    },
    /// A link has ended, or could not be dialled.
    LinkDown {
        link: LinkId,
    },
    /// Messages of a link arrive in the order in which they were sent.
    Message {
        link: LinkId,
        message: Message,
    },
    Log(LogEvent),
    /// The free disk space has fallen below the reserve (true), or has recovered (false).
    DiskLow(bool),
    /// See [`Input::TransferLeadership`](crate::base::Input::TransferLeadership).
    Transfer(ServerId),
    /// See [`Input::FileRewritten`](crate::base::Input::FileRewritten).
    FileRewritten(Members),
    /// See [`Input::RaiseLevel`](crate::base::Input::RaiseLevel).
    RaiseLevel(FeatureLevel),
    /// The chunk requested by [`Update::SnapshotNext`].
    SnapshotChunk {
        link: LinkId,
        chunk: Bytes,
        last: bool,
    },
}

/// An output of Zab. Outputs must be executed in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ZabOutput {
    Send {
        link: LinkId,
        message: Message,
    },
    Log(LogCommand),
    Store(StoreCommand),
    Service(Update),
    /// A request to dial or close a link, or an event.
    Out(Output),
    /// The server must stop after a fatal error, such as a protocol violation by a peer.
    Halt {
        reason: String,
    },
}

// A write passes through about eight outputs, so rare and large contents belong in a box.
const _: () = assert!(size_of::<ZabOutput>() <= 128);

impl From<LogCommand> for ZabOutput {
    fn from(command: LogCommand) -> ZabOutput {
        ZabOutput::Log(command)
    }
}

impl From<StoreCommand> for ZabOutput {
    fn from(command: StoreCommand) -> ZabOutput {
        ZabOutput::Store(command)
    }
}

impl From<Update> for ZabOutput {
    fn from(update: Update) -> ZabOutput {
        ZabOutput::Service(update)
    }
}

impl From<Output> for ZabOutput {
    fn from(output: Output) -> ZabOutput {
        ZabOutput::Out(output)
    }
}

impl From<Event> for ZabOutput {
    fn from(event: Event) -> ZabOutput {
        ZabOutput::Out(Output::Event(event))
    }
}
