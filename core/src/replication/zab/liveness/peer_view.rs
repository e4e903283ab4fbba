//! What the peers' statuses suggest about a leader and its possible successors. A status can be stale,
//! so every answer is a guess.

use super::candidacy::Candidacy;
use super::failure_detector::FailureDetector;
use crate::base::{Epoch, FeatureLevel, ProcessId, ReplicaId};
use crate::members::Configuration;
use crate::replication::zab::config::ZabConfig;
use crate::replication::zab::links::Links;
use crate::replication::zab::messages::status::{PeerState, Status};

/// The part of a server's state that timeouts and heuristics may read.
pub struct PeerView<'a> {
    pub config: &'a ZabConfig,
    pub replica: ReplicaId,
    /// The last configuration in the log, and its feature level.
    pub configuration: Option<&'a Configuration>,
    pub level: FeatureLevel,
    pub may_lead: bool,
    pub links: &'a Links,
    pub candidacy: &'a Candidacy,
    pub detector: &'a FailureDetector,
}

impl PeerView<'_> {
    /// See [`Candidacy::peers`].
    pub fn peers(&self) -> impl Iterator<Item = &Status> {
        self.candidacy.peers(self.links)
    }

    /// See [`Candidacy::peer`].
    pub fn peer(&self, replica: ReplicaId) -> Option<&Status> {
        self.candidacy.peer(self.links, replica)
    }

    /// True if there is a configuration, and a quorum of it agrees.
    pub fn is_quorum(&self, agrees: impl Fn(ReplicaId) -> bool) -> bool {
        self.configuration
            .is_some_and(|last| last.is_quorum(agrees))
    }

    /// True if a peer is a candidate, or if a peer other than `leader` has won an election. A quorum
    /// may then be able to form without `leader`.
    pub fn has_rival(&self, leader: ProcessId) -> bool {
        self.peers().any(|peer| match peer.state {
            PeerState::Looking { vote, .. } => vote == Some(peer.replica),
            PeerState::Elected { .. } | PeerState::Leading { .. } => peer.process != leader,
            PeerState::Unavailable
            | PeerState::Following { .. }
            | PeerState::Suspecting { .. }
            | PeerState::LostQuorum { .. } => false,
        })
    }

    /// True if a peer has established an epoch after `epoch`.
    pub fn is_superseded(&self, epoch: Epoch) -> bool {
        self.peers()
            .any(|peer| peer.state.established_epoch() > Some(epoch))
    }

    /// True if another voter still follows `leader`, but suspects it. A voter without a leader is no such
    /// evidence, because a fault of its own links can keep it so forever.
    pub fn is_suspected_by_voter(&self, leader: ReplicaId) -> bool {
        let suspecting = PeerState::Suspecting {
            leader: leader.server,
        };
        self.configuration.is_some_and(|last| {
            self.peers()
                .any(|peer| peer.state == suspecting && last.is_voter(peer.replica))
        })
    }

    /// True if a quorum without `leader` suspects it or has no leader, and so could elect another.
    /// This server counts if `suspects` is true. In the Raft thesis: the pre-vote of section 9.6.
    pub fn is_suspected_by_quorum(&self, leader: ReplicaId, suspects: bool) -> bool {
        let status = self.links.peer(leader.server);
        let has_lost_quorum =
            status.is_some_and(|status| matches!(status.state, PeerState::LostQuorum { .. }));
        let agrees = |peer: &Status| match peer.state {
            // A dial to a leader that receives nothing takes long to fail.
            PeerState::Looking { vote, .. } => vote != Some(leader) || has_lost_quorum,
            PeerState::Suspecting { .. } | PeerState::Elected { .. } => true,
            PeerState::Unavailable
            | PeerState::Following { .. }
            | PeerState::Leading { .. }
            | PeerState::LostQuorum { .. } => false,
        };
        // A candidate is connected to a quorum, whose other voters this server may not see. That
        // does not justify leaving a leader that responds, which may be synchronising those voters.
        let has_candidate =
            !has_lost_quorum && self.peers().any(|peer| peer.vote() == Some(peer.replica));
        let counts = |voter: ReplicaId| {
            if voter == self.replica {
                suspects
            } else {
                voter != leader && self.peer(voter).map_or(has_candidate, agrees)
            }
        };
        self.is_quorum(counts)
    }

    /// True if this server forms a quorum with voters that have no leader and do not vote for `leader`.
    pub fn can_replace(&self, leader: ReplicaId) -> bool {
        self.can_lead_with(
            |peer| matches!(peer.state, PeerState::Looking { vote, .. } if vote != Some(leader)),
        )
    }

    /// True if this server is connected to a quorum that does not include `leader`.
    pub fn has_quorum_without(&self, leader: ReplicaId) -> bool {
        self.can_lead_with(|peer| peer.replica != leader && peer.state != PeerState::Unavailable)
    }

    /// True if this server may lead, and forms a quorum with connected peers that satisfy `may_vote`.
    pub fn can_lead_with(&self, may_vote: impl Fn(&Status) -> bool) -> bool {
        let Some(configuration) = self.configuration else {
            return false;
        };
        let is_connected = |peer: &Status| {
            may_vote(peer) && peer.level_max >= self.level && self.links.is_dialled_by(peer)
        };
        self.may_lead
            && configuration.is_quorum(|voter| {
                voter == self.replica || self.peer(voter).is_some_and(is_connected)
            })
    }
}
