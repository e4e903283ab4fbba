//! The store's configuration, commands, events and errors.

use crate::base::disk::{DiskError, DiskRequest};
use crate::base::event::{CorruptionSite, DiskCondition, HaltKind};
use crate::base::ids::{EnsembleId, Epoch, Incarnation, ServerId, Zxid};
use crate::base::{FeatureLevel, Probe};
use crate::committed_log::Entry;
use crate::members::KnownFiles;
use bytes::Bytes;

/// The identity of a replica and the epochs that it has promised. Stored in two files with checksums.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EpochRecord {
    /// The greatest accepted epoch (`acceptedEpoch`).
    pub accepted: Epoch,
    /// The epoch of the last leader whose NEWLEADER was acknowledged (`currentEpoch`).
    pub current: Epoch,
    /// The server that the directory belongs to. Like the incarnation, it is `None` until a server has run on the
    /// directory, for example after an import.
    pub server: Option<ServerId>,
    pub incarnation: Option<Incarnation>,
    /// Stored once a configuration is committed, so that it survives the loss of the log.
    pub ensemble: Option<EnsembleId>,
    /// True if this replica is the only voter, so that no other voter has its data. It is false as soon
    /// as the addition of a voter is proposed, so false does not prove that there is another copy.
    pub is_sole_voter: bool,
    /// True once this server has seen a peer, and may therefore have exchanged data with it.
    pub has_met_peers: bool,
    /// This server has been a member of the ensemble.
    pub was_member: bool,
    /// True if another ensemble listed this server as a member while this server was the sole voter
    /// of its own ensemble.
    pub is_claimed: bool,
    /// `gamekeeper recover` has replaced the ensemble on another server.
    pub is_retired: bool,
    /// Recovery has found corruption at some time, so the other fields may understate what this
    /// server has acknowledged.
    pub has_lost_data: bool,
    pub files: KnownFiles,
}

/// Limits of the store. The simulator uses small ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreConfig {
    /// Size at which a segment is closed, bytes.
    pub segment_bytes: u64,
    /// Maximum number of bytes written between two syncs, unless a quorum has already committed them.
    pub batch_bytes_max: usize,
    /// Size from which a batch is appended without preallocation, bytes.
    pub large_batch_bytes: u64,
    /// Number of snapshots to retain, at least 2. The log is retained back to the oldest of them.
    pub snapshots_kept: usize,
    /// Bytes per read during recovery.
    pub read_bytes: u64,
    /// The incarnation that the directory gets if it is empty or has lost data.
    pub new_incarnation: Incarnation,
    /// Recovery rejects a directory with data of a higher feature level.
    pub level_max: FeatureLevel,
}

/// The result of recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovered {
    /// The epoch record. If both files are corrupt, it is derived from the last entry.
    pub epochs: EpochRecord,
    /// The zxid and content of the newest valid snapshot; `None` if there is none and the state is
    /// empty.
    pub snapshot: Option<(Zxid, Bytes)>,
    /// The log after that snapshot, without a gap. It was synced again before this is reported.
    pub tail: Vec<Entry>,
    /// A lower bound for what was committed; see
    /// [`Store::set_committed`](super::Store::set_committed).
    pub committed: Zxid,
    pub condition: DiskCondition,
    /// Data is corrupt or unreadable, and the files are unchanged. The other fields describe what a
    /// repair would leave. Until it reports another result, the store accepts only
    /// [`StoreCommand::RetryReads`] and [`StoreCommand::Repair`].
    pub unrepaired: bool,
}

/// A change to the log. Commands are executed and reported in the order in which they are
/// submitted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogCommand {
    /// Append an entry, which must directly follow the last one ([`Zxid::precedes`]).
    Append(Entry),
    /// Durably remove everything after this zxid, which must not lie before the newest snapshot. The
    /// next entry follows it.
    Truncate { after: Zxid },
    /// All chunks since [`StoreCommand::InstallBegin`] have been submitted: the snapshot replaces
    /// the log, and the next entry follows its zxid. The replacement is atomic under power loss.
    Install { zxid: Zxid },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreCommand {
    /// If the store is unrepaired and a read has failed, read the files again.
    RetryReads,
    /// If the store is unrepaired, continue with a new incarnation and without the corrupt files,
    /// which are kept under other names. Failed reads are retried first.
    Repair,
    /// Make this record durable in both files.
    SaveEpochs(Box<EpochRecord>),
    /// Start receiving a snapshot from the leader. An incomplete earlier one is dropped.
    InstallBegin {
        zxid: Zxid,
    },
    InstallChunk(Bytes),
    /// Drop the leader's snapshot if it is not complete.
    InstallAbort,
}

/// The outcome of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogEvent {
    /// The log is durable up to here.
    Durable { upto: Zxid },
    /// The log was durably truncated after `last`.
    Truncated { last: Zxid },
    /// A snapshot from the leader is durable and has replaced the log.
    Installed { zxid: Zxid },
    /// A snapshot from the leader could not be installed. The log and the snapshots are unchanged,
    /// and entries appended after the install command are dropped.
    InstallFailed { reason: InstallError },
    /// This record is durable in both files.
    EpochsDurable(EpochRecord),
    /// The disk is full (true) or has space again (false). Appends that are not durable yet are
    /// retried at the store's deadline.
    Full(bool),
}

/// Why a snapshot from the leader was not installed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InstallError {
    NotWritten,
    NotLoaded,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreEvent {
    /// Recovery has finished, and the store accepts commands.
    Recovered(Recovered),
    /// Recovery has found that data is lost.
    Corruption(CorruptionSite),
    Log(LogEvent),
    /// A local snapshot is durable. Older log segments and snapshots may have been deleted.
    SnapshotDurable {
        zxid: Zxid,
    },
    /// A local snapshot could not be written. Nothing is lost, and it can be retried later.
    SnapshotFailed {
        zxid: Zxid,
    },
    /// A write or sync failed (row D5): the server must stop and be restarted.
    Failed {
        reason: StoreError,
    },
    /// See [`crate::base::Event::Probe`].
    Probe(Probe),
}

impl From<LogEvent> for StoreEvent {
    fn from(event: LogEvent) -> StoreEvent {
        StoreEvent::Log(event)
    }
}

/// Why the store has stopped.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    /// A disk operation failed: the module that submitted it, the operation, and the error.
    #[error("{0}: {1}: {2}")]
    Disk(&'static str, &'static str, DiskError),
    #[error("recovery: the directory was not listed")]
    NotListed,
    #[error(
        "cannot read {0}: permission denied. The user that runs the server must own it; nothing was changed"
    )]
    Denied(String),
    #[error(
        "{file} has format version {found}, but this release reads version {supported}; nothing was \
         changed. Start the release that wrote it"
    )]
    UnknownFormat {
        file: String,
        found: u32,
        supported: u32,
    },
    #[error(
        "{file} has format version {found}, which only `gamekeeper export` and `gamekeeper import` read; nothing \
         was changed"
    )]
    EarlierFormat { file: String, found: u32 },
    #[error(
        "the data directory is at feature level {level}, but this release supports only levels up to \
         {level_max}; no data was changed. Do not delete the directory: start the release that wrote it"
    )]
    UnknownLevel {
        level: FeatureLevel,
        level_max: FeatureLevel,
    },
}

impl StoreError {
    pub fn halt_kind(&self) -> HaltKind {
        match self {
            StoreError::Disk(..) => HaltKind::Disk,
            StoreError::NotListed => HaltKind::DiskResult,
            StoreError::Denied(_) => HaltKind::Operator,
            StoreError::UnknownFormat { .. } | StoreError::EarlierFormat { .. } => HaltKind::Format,
            StoreError::UnknownLevel { .. } => HaltKind::FeatureLevel,
        }
    }
}

/// The outputs of the store.
#[derive(Debug, Default)]
pub struct StoreOut {
    pub disk: Vec<DiskRequest>,
    pub events: Vec<StoreEvent>,
}
