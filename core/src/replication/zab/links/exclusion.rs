//! Decides which removed servers this server *excludes*.
//!
//! An excluded server is not a peer: its votes, its claims to lead and the addresses that it relays
//! are ignored, and a leader does not accept its link. It still receives statuses, from which it learns
//! that it was removed. To the rest of the protocol, an exclusion looks like a partition.
//!
//! Invariant: a server is excluded only after its removal is committed, so no quorum needs it.
//! `docs/internals/zab.md` explains each exception.

use crate::base::{ServerId, Zxid};
use crate::replication::zab::messages::status::{PeerState, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What this server's own log and `zoo.cfg` say about removed servers.
#[derive(Clone, Debug, Default)]
pub struct Removals {
    /// The zxid of the last configuration in the log, or zero.
    pub configuration: Zxid,
    /// The members of that configuration.
    pub members: BTreeSet<ServerId>,
    /// The servers whose removal is committed, and that are not among `members`.
    pub removed: BTreeSet<ServerId>,
    /// The servers in this server's `zoo.cfg`, if that file states the desired membership.
    pub desired: BTreeSet<ServerId>,
    pub reconfig_enabled: bool,
    /// See [`ServerFile::identifies_peers`](super::ServerFile::identifies_peers).
    pub identifies_peers: bool,
}

impl Removals {
    /// The servers to exclude, given the status of every connected server that is empty or belongs
    /// to this ensemble. Only the servers for which `is_known` holds can report a removal.
    pub fn excluded(
        &self,
        statuses: &BTreeMap<ServerId, Arc<Status>>,
        is_known: impl Fn(ServerId) -> bool,
    ) -> BTreeSet<ServerId> {
        // Map each removed server to the latest configuration in which it is known not to be a
        // member.
        let mut removed: BTreeMap<_, _> = self
            .removed
            .iter()
            .map(|id| (*id, self.configuration))
            .collect();
        // This server may have missed a removal, or forgotten it when its disk was lost. A peer
        // without a leader is no witness, because it may have missed the return of that server.
        for (sender, status) in statuses.iter().filter(|(id, _)| is_known(**id)) {
            let has_leader = matches!(
                status.state,
                PeerState::Following { .. } | PeerState::Leading { .. }
            );
            if !has_leader
                || status.configuration <= self.configuration
                || self.removed.contains(sender)
            {
                continue;
            }
            for server in &status.excluded {
                // If this server is empty, it may be connected to several ensembles. A removal that
                // one of them reports does not apply to a known server of another.
                if statuses
                    .get(server)
                    .is_some_and(|own| !own.is_outside_of(status.ensemble) || !is_known(*server))
                {
                    let latest = removed.entry(*server).or_default();
                    *latest = status.configuration.max(*latest);
                }
            }
        }
        let is_back = |server: ServerId, since: Zxid| {
            let is_added =
                |status: &Status| status.configuration > since && status.members.contains(&server);
            let is_desired = |sender, status: &Status| {
                !self.reconfig_enabled
                    && self.members.contains(sender)
                    && status.file.0.contains_key(&server)
            };
            // Without `reconfigEnabled`, a restart is a request to join again.
            let asks = |own: &Status| is_added(own) || !self.reconfig_enabled && !own.has_served;
            let mut others = statuses.iter().filter(|(id, _)| !removed.contains_key(id));
            self.desired.contains(&server)
                || others.any(|(id, status)| is_added(status) || is_desired(id, status))
                || !self.identifies_peers && statuses.get(&server).is_some_and(|own| asks(own))
        };
        removed
            .iter()
            .filter(|(id, since)| !is_back(**id, **since))
            .map(|(id, _)| *id)
            .collect()
    }
}
