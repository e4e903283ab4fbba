//! Decides when a process opens its client port.
//!
//! A rollout may take an open port, or a response to `ruok`, as permission to replace the next disk. A
//! server that the ensemble counts on must therefore keep the port closed until it votes. An ordered
//! start, however, starts the next server only once this one's port is open, so the port must open if
//! the ensemble has not been running.
//!
//! Invariant: an open port never closes.

use super::bootstrap::{awaits_redials, is_retired, peers_with_data};
use super::repair::{is_admitted, may_need_admission, must_rejoin};
use crate::base::event::Role;
use crate::base::{EnsembleId, Epoch, Mono, Problem, ServerId};
use crate::replication::zab::local_state::LocalState;
use crate::replication::zab::messages::status::{PeerState, Status};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientPort {
    /// The server has lost data, and waits until it has rejoined.
    Rejoining,
    /// The server's files prove no admission, and it is finding out whether an ensemble counts on it.
    Dialling,
    /// A running ensemble lists the server as a voter, so the server waits for its admission.
    Needed {
        /// The ensemble of such a peer that the server has dialled. The server then also waits once the link
        /// has ended, until that ensemble is retired. A peer that has only dialled in may belong to another
        /// deployment, and must not stall a first start for good.
        confirmed: Option<EnsembleId>,
    },
    Open,
}

impl ClientPort {
    /// The state after recovery.
    pub fn new(local: &LocalState) -> ClientPort {
        // A replacement that restarts before its admission is no longer empty, but still has no vote.
        let is_new = !local.epochs.durable().has_lost_data
            && (local.epochs.current() == Epoch::ZERO || may_need_admission(local));
        if must_rejoin(local) {
            ClientPort::Rejoining
        } else if is_new {
            ClientPort::Dialling
        } else {
            ClientPort::Open
        }
    }

    /// The state after a step that has left the server in this role.
    pub fn advance(self, local: &LocalState, role: Role, now: Mono) -> ClientPort {
        if self == ClientPort::Open
            || role.serves() && is_admitted(local, local.history.last_configuration_if_delivered())
        {
            return ClientPort::Open;
        }
        if self == ClientPort::Rejoining {
            return self;
        }
        let witnesses = || peers_listing_me(local).filter(|peer| has_run(peer));
        let confirmed = witnesses()
            .find(|peer| local.links.can_dial(peer.replica.server))
            .and_then(|peer| peer.ensemble)
            .or(self.confirmed().filter(|id| !is_retired(local, *id)));
        let is_needed = confirmed.is_some() || witnesses().next().is_some();
        let is_dialling = !role.serves() && is_dialling(local, now);
        if is_needed && (is_dialling || !is_turned_away(local)) {
            ClientPort::Needed { confirmed }
        } else if is_dialling {
            ClientPort::Dialling
        } else {
            ClientPort::Open
        }
    }

    fn confirmed(self) -> Option<EnsembleId> {
        match self {
            ClientPort::Needed { confirmed } => confirmed,
            ClientPort::Rejoining | ClientPort::Dialling | ClientPort::Open => None,
        }
    }

    /// Why the port is closed, unless it is about to open.
    pub fn problem(self) -> Option<Problem> {
        match self {
            ClientPort::Rejoining => Some(Problem::Rejoining),
            ClientPort::Needed { .. } => Some(Problem::AwaitsAdmission),
            ClientPort::Dialling | ClientPort::Open => None,
        }
    }
}

/// The peers whose configuration has a vote for this server's id, in any incarnation.
fn peers_listing_me(local: &LocalState) -> impl Iterator<Item = &Status> {
    peers_with_data(local).filter(|peer| peer.voters.contains(&local.me()))
}

/// True if the peer's process has served, or is past an election. `has_served` alone would miss a peer
/// that has restarted during a reconfiguration.
fn has_run(peer: &Status) -> bool {
    peer.has_served
        || !matches!(
            peer.state,
            PeerState::Unavailable | PeerState::Looking { .. }
        )
}

/// True while a peer may be about to report a running ensemble, for at most `syncLimit`. A dial can take
/// far longer if a name server does not respond. A peer that has no address in common with this server
/// responds only once it has dialled it too.
fn is_dialling(local: &LocalState, now: Mono) -> bool {
    let until = local.started_at.plus_ms(local.config.sync_limit_ms());
    now < until
        && (!local.links.has_tried_all()
            || local.links.unrecognised().next().is_some()
            || awaits_redials(local, now)
            || is_election_due(local))
}

/// True if a majority of the voters is connected and lists this server. Those that have just restarted
/// have not served yet, but they need no other server to elect a leader.
fn is_election_due(local: &LocalState) -> bool {
    let is_present =
        |voter: &&ServerId| peers_listing_me(local).any(|peer| peer.replica.server == **voter);
    peers_listing_me(local)
        .any(|peer| 2 * peer.voters.iter().filter(is_present).count() > peer.voters.len())
}

/// True if a peer rejects or excludes this process, and no leader accepts it. The DNS record or the
/// `reconfig` that would end the rejection may wait for an open port.
fn is_turned_away(local: &LocalState) -> bool {
    let links = &local.links;
    (links.rejecting().next().is_some() || !links.excluded_by.is_empty())
        && !links.peers().any(|peer| peer.state.is_leader())
}
