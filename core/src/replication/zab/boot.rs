//! Zab's initial state, and the checks of a data directory against the server's configuration.

use super::config::ZabConfig;
use crate::base::event::HaltKind;
use crate::base::{EnsembleId, Epoch, Incarnation, ReplicaId, ServerId, Zxid};
use crate::committed_log::{Entry, Lineage};
use crate::members::Configuration;
use crate::replication::log::{EpochRecord, Recovered};
use std::sync::Arc;
use thiserror::Error;

pub(super) const RETIRED: &str = "`gamekeeper recover` has replaced this server's ensemble on another server. This \
    directory may be the last copy of writes that the new ensemble lacks. If the recovery was a mistake, stop that \
    server and run `gamekeeper recover` here, which keeps this data. To join the new ensemble instead, save the data \
    with `gamekeeper export --allow-outdated`, move the directory `gamekeeper` out of dataDir and dataLogDir, and start \
    this server";

/// Why a server cannot start on a data directory.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum BootError {
    #[error("the configuration at zxid {0} does not parse: {1}")]
    Configuration(Zxid, crate::txn::TxnError),
    #[error(
        "the data directory is corrupt or unreadable, and no other voter has the data. The files were not modified. \
         After a read error, fix the disk and start the server again. Otherwise run `gamekeeper export \
         --allow-outdated` on an observer if there is one, or run `gamekeeper export --accept-loss` to save the readable data"
    )]
    SoleCopyCorrupt,
    #[error("{RETIRED}")]
    Retired,
    #[error(
        "the data directory belongs to server {0}, and may be the last copy of its data: write {0} to the file myid, \
         or mount the right disk. Only if the other voters have a leader and serve that data, you can add this server \
         under its new id: move the directory `gamekeeper` out of dataDir and dataLogDir"
    )]
    OtherServer(ServerId),
    #[error(
        "the data directory belongs to server {0}, which was standalone or the only voter, so it may be the last copy \
         of the data. One server must keep this directory and that id: write {0} to its file myid, and list its host \
         as server.{0} in every zoo.cfg. New servers take the other ids, and fetch the data from server {0}"
    )]
    OtherSoleVoter(ServerId),
    #[error(
        "the data directory belongs to an ensemble with {0}, but zoo.cfg lists no other server. Add the server.N \
         lines. If the other servers are lost, then run `gamekeeper recover`. For an independent copy, use `gamekeeper \
         export` and `gamekeeper import`"
    )]
    NotStandalone(crate::members::Roles),
    #[error(
        "a recovered server needs its own server.N line in zoo.cfg, with its old address, and \
         standaloneEnabled=false if that is the only line. Without a quorum port it cannot stop old servers that \
         return, and they would form a second ensemble"
    )]
    RecoveredWithoutLine,
}

impl BootError {
    pub fn halt_kind(&self) -> HaltKind {
        match self {
            BootError::Configuration(..) => HaltKind::Transaction,
            BootError::SoleCopyCorrupt => HaltKind::Disk,
            BootError::Retired
            | BootError::OtherServer(_)
            | BootError::OtherSoleVoter(_)
            | BootError::NotStandalone(_)
            | BootError::RecoveredWithoutLine => HaltKind::Operator,
        }
    }
}

/// The durable state of a server at the start of a process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Boot {
    pub replica: ReplicaId,
    pub epochs: EpochRecord,
    /// The zxid of the state that was loaded from a snapshot.
    pub snapshot: Zxid,
    /// The lineage of that snapshot.
    pub lineage: Lineage,
    /// The log after the snapshot: durable, but perhaps not committed.
    pub tail: Vec<Entry>,
    /// The configurations in `tail`.
    pub configurations: Vec<Arc<Configuration>>,
    /// A lower bound for the commit index.
    pub committed: Zxid,
    /// See [`Recovered::unrepaired`].
    pub is_unrepaired: bool,
}

impl Boot {
    /// Interprets the result of recovery. `new_incarnation` is used if the directory has none.
    ///
    /// # Errors
    /// If a configuration does not parse.
    pub fn new(
        server: ServerId,
        new_incarnation: Incarnation,
        found: Recovered,
        lineage: Lineage,
    ) -> Result<Boot, BootError> {
        let mut configurations = Vec::new();
        for entry in &found.tail {
            let parsed = entry.configuration();
            configurations.extend(parsed.map_err(|e| BootError::Configuration(entry.zxid, e))?);
        }
        let incarnation = found.epochs.incarnation.unwrap_or(new_incarnation);
        Ok(Boot {
            replica: ReplicaId {
                server,
                incarnation,
            },
            epochs: found.epochs,
            snapshot: found.snapshot.map_or(Zxid::ZERO, |(zxid, _)| zxid),
            lineage,
            tail: found.tail,
            configurations,
            committed: found.committed,
            is_unrepaired: found.unrepaired,
        })
    }

    /// The last configuration in the snapshot or the log.
    pub fn configuration(&self) -> Option<&Configuration> {
        let last = self.configurations.last();
        last.or(self.lineage.configuration.as_ref())
            .map(Arc::as_ref)
    }

    pub fn ensemble(&self) -> Option<EnsembleId> {
        self.configuration()
            .map(|last| last.ensemble)
            .or(self.epochs.ensemble)
    }

    pub fn last(&self) -> Zxid {
        self.tail.last().map_or(self.snapshot, |entry| entry.zxid)
    }

    /// True if the log must be discarded because its only entry is an initial configuration that no
    /// client or peer has used. This applies in two cases:
    ///
    /// * This server has never accepted an epoch.
    /// * This server has never seen a peer, and the operator has changed the server id or listed
    ///   other voters in `zoo.cfg`.
    ///
    /// Only the epoch record proves either case, so neither applies to a configuration that is older
    /// than a repair, which may have reset the record and shortened the log.
    ///
    /// The caller clears the epoch record before it clears the log. After a crash between those two
    /// steps, the first case applies, so this function still returns true.
    pub fn is_unused(&self, config: &ZabConfig) -> bool {
        let ([first], [_], None) = (
            &self.configurations[..],
            &self.tail[..],
            &self.lineage.configuration,
        ) else {
            return false;
        };
        let is_voter = first.is_voter(self.replica);
        // A repair changes the incarnation, so only a later configuration can list the present one.
        // Discarding an earlier one would forget the ensemble, and that this server must be readmitted.
        if self.epochs.has_lost_data && !is_voter {
            return false;
        }
        let is_outdated = config.file.lists_other_voters() || !is_voter;
        self.epochs.accepted == Epoch::ZERO || !self.epochs.has_met_peers && is_outdated
    }

    /// Checks that a server with this configuration may run on the directory.
    pub fn check(&self, config: &ZabConfig) -> Result<(), BootError> {
        let is_sole_copy = match self.epochs.ensemble {
            Some(_) => self.epochs.is_sole_voter,
            None => !config.file.lists_other_voters(),
        };
        if self.is_unrepaired && is_sole_copy {
            return Err(BootError::SoleCopyCorrupt);
        }
        if self.epochs.is_retired {
            return Err(BootError::Retired);
        }
        // The epoch record still names the ensemble if the configurations were lost with the log.
        if let Some(owner) = self.epochs.server
            && owner != config.me
            && self.ensemble().is_some()
        {
            let replica = ReplicaId {
                server: owner,
                ..self.replica
            };
            // The flag is set only by a delivered configuration, so it can lag behind the log.
            let is_sole_voter = self.epochs.is_sole_voter
                || self
                    .configuration()
                    .is_some_and(|last| last.is_sole_voter(replica));
            return Err(if is_sole_voter {
                BootError::OtherSoleVoter(owner)
            } else {
                BootError::OtherServer(owner)
            });
        }
        if !config.file.is_standalone() {
            return Ok(());
        }
        match self.configuration() {
            Some(last) if !last.is_sole_voter(self.replica) => {
                Err(BootError::NotStandalone(last.roles()))
            }
            Some(last) if !last.retired.is_empty() => Err(BootError::RecoveredWithoutLine),
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::problem::{DuplicateProcess, Problem};

    #[test]
    fn advice_to_give_up_a_directory_follows_a_warning_of_the_last_copy() {
        let id = ServerId(1);
        let duplicate = DuplicateProcess {
            server: id,
            rejected: [10, 0, 0, 9].into(),
            trusted: None,
            is_member_reached: true,
            is_leading_clone: false,
            answer: None,
        };
        for text in [
            Problem::OtherEnsemble(vec![id]).to_string(),
            Problem::SoleVoterWaits([(id, false)].into_iter().collect()).to_string(),
            Problem::Claimed.to_string(),
            Problem::Contradicted(id).to_string(),
            Problem::DuplicatePeer(duplicate.into()).to_string(),
            Problem::Duplicate(vec![id]).to_string(),
            BootError::OtherServer(id).to_string(),
            BootError::Retired.to_string(),
        ] {
            let (before, _) = text.split_once("last copy").expect(&text);
            assert!(
                !before.contains("move") && !before.contains("empty"),
                "{text}"
            );
        }
    }
}
