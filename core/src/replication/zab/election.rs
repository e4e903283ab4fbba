//! Leader election: the state LOOKING.
//!
//! A vote is a function of the peers' current statuses, so it changes or disappears when they do.
//! There are no rounds and no relayed votes. Electing the wrong server cannot violate safety,
//! because discovery checks epochs and log positions again.
//!
//! Invariants: a server votes only while its log and its epoch record are durable (ZOOKEEPER-596), and only for a
//! candidate whose position is not behind its own.
//!
//! In ZooKeeper: `FastLeaderElection`. The rule that a candidate must be connected to a quorum is that of ballot
//! leader election in Omni-Paxos (EuroSys 2023).

use super::io::ZabOutput;
use super::local_state::LocalState;
use super::membership::bootstrap;
use super::messages::status::{PeerState, Position, Status};
use super::step_down::Transition;
use crate::base::{Mono, Now, ProcessId, ReplicaId, earlier};

/// The state of one election.
#[derive(Clone, Debug, Default)]
pub struct Election {
    vote: Option<ReplicaId>,
    /// Set while a quorum agrees with `vote`: the time at which the election ends even if other
    /// connected voters still disagree.
    finalize_at: Option<Mono>,
    /// The deadline until which this server waits for its peers, instead of bootstrapping or
    /// becoming a candidate.
    listens_until: Option<Mono>,
    /// The delay that a penalty imposes, in ms.
    delay_ms: u64,
    /// The start of that delay, or `None` while a server with a slow disk is writing or has no quorum.
    delayed_since: Option<Mono>,
    /// True if this server left its leader without suspecting it, usually because the link was
    /// closed. The other voters may need a leader timeout to notice a failure.
    pub(super) is_early: bool,
    /// The leader that this server has just left, if it did not last.
    pub(super) unproven_leader: Option<(ReplicaId, ProcessId)>,
    /// The end of the time that the other voters get for an election without that leader.
    avoids_until: Option<Mono>,
}

impl Election {
    /// Starts the election that follows the end of a role.
    pub(super) fn new(local: &LocalState, now: Mono) -> Election {
        let is_transfer = local.candidacy.is_transfer(now);
        let is_dispensable = local
            .configuration()
            .is_some_and(|last| last.is_quorum(|voter| voter != local.replica()));
        let delay_ms = if is_dispensable && !is_transfer {
            local.candidacy.delay_ms(&local.config, now)
        } else {
            0
        };
        Election {
            delay_ms,
            delayed_since: Some(now),
            ..Election::default()
        }
    }

    pub(super) fn state(&self, local: &LocalState) -> PeerState {
        // Only one voter writes the first configuration, and that voter may accept an empty tree.
        if !local.is_available() || bootstrap::waits_for_data(local) {
            return PeerState::Unavailable;
        }
        PeerState::Looking {
            position: local.position(),
            vote: self.vote,
        }
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        earlier(
            self.finalize_at,
            earlier(self.listens_until, self.avoids_until),
        )
    }

    /// The server that this election should not elect: a leader that did not last and has restarted. The
    /// restart has erased its penalty, so it could otherwise win and crash indefinitely.
    fn find_avoided(&mut self, local: &LocalState, now: Mono) -> Option<ReplicaId> {
        if self.avoids_until.take_if(|until| *until <= now).is_some() {
            self.unproven_leader = None;
        }
        let (leader, process) = self.unproven_leader?;
        if local.peer(leader)?.process == process || !local.view().has_quorum_without(leader) {
            return None;
        }
        let ms = self.delay_ms + local.config.quorum_timeout_ms();
        self.avoids_until.get_or_insert(now.plus_ms(ms));
        Some(leader)
    }

    /// Updates the vote, and ends the election if it is decided. Called after every input.
    pub(super) fn decide(
        &mut self,
        local: &mut LocalState,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        local.candidacy.expire(now.mono);
        // A slow write or a partition would use up the delay, and this server could then stand ahead of
        // every peer.
        if local.candidacy.is_disk_suspect(now.mono) && (local.is_writing() || !has_quorum(local)) {
            self.delayed_since = None;
        } else {
            self.delayed_since.get_or_insert(now.mono);
        }
        let defers_until = self.delayed_since.map(|since| since.plus_ms(self.delay_ms));
        self.listens_until = bootstrap::listens_until(local, now.mono)
            .or(dials_until(local, now.mono))
            .or(defers_until.filter(|until| now.mono < *until));
        bootstrap::remember_members(local);
        bootstrap::try_bootstrap(local, now, out);
        let avoided = self.find_avoided(local, now.mono);
        let vote = choose_vote(local, self.listens_until.is_none(), avoided);
        if std::mem::replace(&mut self.vote, vote) != vote {
            self.finalize_at = None;
        }
        if let Some(leader) = existing_leader(local, avoided) {
            return Transition::Follow(leader.replica);
        }
        let (Some(vote), Some(configuration)) = (vote, local.configuration()) else {
            return Transition::None;
        };
        // Only current statuses count. A remembered or relayed vote could elect a dead server again
        // and again (ZOOKEEPER-569).
        let agrees = |peer: &Status| peer.vote() == Some(vote);
        if !configuration
            .is_quorum(|voter| voter == local.replica() || local.peer(voter).is_some_and(agrees))
        {
            self.finalize_at = None;
            return Transition::None;
        }
        let is_unanimous = local
            .peers()
            .all(|peer| agrees(peer) || !configuration.is_voter(peer.replica));
        let wait_ms = local.config.finalize_wait_ms;
        let finalize_at = *self.finalize_at.get_or_insert(now.mono.plus_ms(wait_ms));
        if !is_unanimous && now.mono < finalize_at {
            Transition::None
        } else if vote == local.replica() {
            Transition::Lead
        } else {
            Transition::Follow(vote)
        }
    }
}

/// The deadline until which a newly started server waits for the result of its first dial to each
/// peer. A peer may report that `gamekeeper recover` has replaced this server's ensemble, and
/// servers of the old ensemble that restart together must learn that before they elect a leader.
fn dials_until(local: &LocalState, now: Mono) -> Option<Mono> {
    let until = local.started_at.plus_ms(local.config.leader_timeout_ms());
    (now < until && !local.links.has_tried_all()).then_some(until)
}

/// True if a quorum of the voters takes part in an election with this server. The election lasts
/// until its winner is established, so a peer that is already following counts only if this server
/// sees that the peer's leader is not established yet.
pub(super) fn has_quorum(local: &LocalState) -> bool {
    let is_winner =
        |peer: &Status| matches!(peer.state, PeerState::Elected { .. }) && can_join(local, peer);
    let takes_part = |peer: &Status| match peer.state {
        PeerState::Unavailable
        | PeerState::Looking { .. }
        | PeerState::Suspecting { .. }
        | PeerState::Elected { .. } => true,
        PeerState::Following { leader } => local
            .peers()
            .any(|peer| peer.replica.server == leader && is_winner(peer)),
        PeerState::Leading { .. } | PeerState::LostQuorum { .. } => false,
    };
    local.configuration().is_some_and(|configuration| {
        configuration.is_quorum(|voter| {
            voter == local.replica() || local.peer(voter).is_some_and(takes_part)
        })
    })
}

/// Chooses the candidate with the most recent log. Among equals it chooses the successor that the
/// last leader has named, and otherwise the highest server id.
fn choose_vote(
    local: &LocalState,
    may_be_candidate: bool,
    avoided: Option<ReplicaId>,
) -> Option<ReplicaId> {
    if !local.is_available() {
        return None;
    }
    let successor = local.candidacy.successor();
    // Abstain until the successor has noticed the election, so that no other server wins first.
    let is_late = |peer: &Status| {
        matches!(
            peer.state,
            PeerState::Following { .. }
                | PeerState::Suspecting { .. }
                | PeerState::Unavailable
                | PeerState::Looking { vote: None, .. }
        )
    };
    if successor
        .and_then(|replica| local.peer(replica))
        .is_some_and(is_late)
    {
        return None;
    }
    let candidates = local.peers().filter_map(|peer| match peer.state {
        PeerState::Looking { position, .. } if may_follow(local, peer) => {
            Some((position, peer.replica))
        }
        _ => None,
    });
    let own =
        (may_be_candidate && is_candidate(local)).then(|| (local.position(), local.replica()));
    // All servers need one total order, or their votes never converge. The position comes first,
    // because discovery rejects a leader that is behind (invariant 4).
    let rank = |&(position, replica): &_| (position, Some(replica) == successor, replica);
    candidates
        .filter(|(_, replica)| Some(*replica) != avoided)
        .chain(own)
        .max_by_key(rank)
        .map(|(_, replica)| replica)
}

/// True if this server may lead, and a quorum of its configuration is able to follow it.
fn is_candidate(local: &LocalState) -> bool {
    // A peer with a more recent log never votes for this server.
    local.view().can_lead_with(|peer| match peer.state {
        PeerState::Unavailable => false,
        PeerState::Looking { position, .. } => position <= local.position(),
        PeerState::Following { .. }
        | PeerState::Suspecting { .. }
        | PeerState::Elected { .. }
        | PeerState::Leading { .. }
        | PeerState::LostQuorum { .. } => true,
    })
}

/// The peer to follow without a vote: the established leader with the latest epoch or, if there is
/// none, the election winner with the most recent log.
fn existing_leader(local: &LocalState, avoided: Option<ReplicaId>) -> Option<&Status> {
    local
        .peers()
        .filter_map(|peer| match peer.state {
            PeerState::Leading { epoch } | PeerState::LostQuorum { epoch } => {
                Some(((Some(epoch), Position::default()), peer))
            }
            PeerState::Elected { position } => {
                (Some(peer.replica) != avoided).then_some(((None, position), peer))
            }
            PeerState::Unavailable
            | PeerState::Looking { .. }
            | PeerState::Following { .. }
            | PeerState::Suspecting { .. } => None,
        })
        .filter(|(_, peer)| local.is_available() && may_follow(local, peer))
        .max_by_key(|(rank, _)| *rank)
        .map(|(_, peer)| peer)
}

/// True if this server may vote for the peer or connect to it as a learner.
pub(super) fn may_follow(local: &LocalState, peer: &Status) -> bool {
    // A server without a configuration holds at most an import, which the leader replaces.
    let is_recent = |position| local.configuration().is_none() || position >= local.position();
    let is_eligible = match peer.state {
        PeerState::Looking { position, vote } => vote == Some(peer.replica) && is_recent(position),
        PeerState::Elected { position } => is_recent(position),
        PeerState::Leading { .. } => true,
        // This server may be the one that the leader's quorum lacks. But the leader may also be
        // unable to receive, so a quorum that has no leader prefers an election.
        PeerState::LostQuorum { .. } => !local
            .view()
            .can_lead_with(|other| matches!(other.state, PeerState::Looking { .. })),
        PeerState::Unavailable | PeerState::Following { .. } | PeerState::Suspecting { .. } => {
            false
        }
    };
    let is_avoided = local.candidacy.is_avoided(peer.replica.server);
    is_eligible && !is_avoided && can_join(local, peer)
}

/// True if this server can become a learner of the peer once that peer is an established leader.
fn can_join(local: &LocalState, peer: &Status) -> bool {
    let ensemble = local
        .ensemble()
        .or_else(|| bootstrap::ensemble_to_join(local));
    ensemble.is_some()
        && peer.ensemble == ensemble
        && peer.level <= local.config.level_max
        && local.links.can_dial(peer.replica.server)
}
