//! What Zab starts from, and the checks of a data directory against the server's configuration.

use super::ZabConfig;
use super::local_state::RETIRED;
use crate::base::{EnsembleId, Epoch, Incarnation, ReplicaId, ServerId, Zxid};
use crate::committed_log::{Entry, Lineage};
use crate::members::{Configuration, Members};
use crate::replication::log::{EpochRecord, Recovered};
use std::sync::Arc;
use thiserror::Error;

/// Why a server does not start on a data directory.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum BootError {
    #[error("the configuration at zxid {0} does not parse: {1}")]
    Configuration(Zxid, crate::txn::TxnError),
    #[error("{RETIRED}")]
    Retired,
    #[error(
        "the data directory belongs to server {0}: correct the file myid, or mount the right disk"
    )]
    OtherServer(ServerId),
    #[error(
        "the data directory belongs to an ensemble with {0}, but zoo.cfg lists no other server. Add the server.N \
         lines, or run `gamekeeper recover` to continue with this server alone"
    )]
    NotStandalone(crate::members::Roles),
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
        let mut boot = Boot {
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
        };
        boot.adopt_server_id();
        Ok(boot)
    }

    /// The last configuration in the snapshot or the log.
    pub fn configuration(&self) -> Option<&Configuration> {
        let last = self.configurations.last();
        last.or(self.lineage.configuration.as_ref())
            .map(Arc::as_ref)
    }

    pub fn ensemble(&self) -> Option<EnsembleId> {
        let in_log = self.configuration().map(|last| last.ensemble);
        in_log.or(self.epochs.ensemble)
    }

    pub fn last(&self) -> Zxid {
        self.tail.last().map_or(self.snapshot, |entry| entry.zxid)
    }

    /// A standalone server needs no `myid`, so the only member of an ensemble may change its server id.
    fn adopt_server_id(&mut self) {
        let all = self.lineage.configuration.iter_mut();
        for configuration in all.chain(&mut self.configurations) {
            let seats: Vec<_> = configuration.sides().flatten().collect();
            if let [(_, seat)] = seats[..]
                && seat.incarnation == Some(self.replica.incarnation)
            {
                let members = [(self.replica.server, seat.clone())].into();
                Arc::make_mut(configuration).members = members;
            }
        }
    }

    /// True if the directory has to be emptied, because it holds only a first configuration that no client or peer
    /// has used: the server never became leader, or it ran standalone and its file now lists other voters. The
    /// epoch record is cleared first, so the result remains true if the process is killed halfway.
    pub fn is_unused(&self, config: &ZabConfig) -> bool {
        let ([first], [_], None) = (
            &self.configurations[..],
            &self.tail[..],
            &self.lineage.configuration,
        ) else {
            return false;
        };
        let standalone = [Members::default().fingerprint()];
        let is_own =
            first.is_voter(self.replica) && first.has_addresses_for(config.me, &standalone);
        self.epochs.accepted == Epoch::ZERO || is_own && config.file.lists_other_voters()
    }

    /// Checks that a server with this configuration may run on the directory.
    pub fn check(&self, config: &ZabConfig) -> Result<(), BootError> {
        if self.epochs.is_retired {
            return Err(BootError::Retired);
        }
        let Some(last) = self.configuration() else {
            return Ok(());
        };
        let mut seats = last.sides().flatten();
        let owner = seats.find(|(_, seat)| seat.incarnation == Some(self.replica.incarnation));
        match owner {
            Some((owner, _)) if !last.is_voter(self.replica) => Err(BootError::OtherServer(*owner)),
            _ if config.file.is_standalone() && !last.is_sole_voter(self.replica) => {
                Err(BootError::NotStandalone(last.roles()))
            }
            Some(_) | None => Ok(()),
        }
    }
}
