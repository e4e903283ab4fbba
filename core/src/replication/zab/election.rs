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

use super::config::ZabConfig;
use super::io::ZabOutput;
use super::local_state::{LocalState, Transition};
use super::membership::bootstrap;
use super::messages::status::{PeerState, Position, Status};
use crate::base::{Epoch, Mono, Now, ProcessId, ReplicaId, earlier};

/// The record of a server's recent failure as a leader. Its own network may be the cause, so it
/// delays its candidacy in every election, to let its peers elect one of themselves.
///
/// The delay does not depend on the peers' statuses, because a server with a faulty network cannot
/// tell whether its peers form a quorum.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Penalty {
    failed_at: Mono,
    expires_at: Mono,
    /// True if the previous penalty had not expired when the server failed.
    is_repeated: bool,
}

impl Penalty {
    /// The penalty after one more failure. It lasts long enough for every other member to be
    /// elected and to fail too.
    pub(super) fn after_failure(self, local: &LocalState, now: Mono) -> Penalty {
        let config = &local.config;
        let ticks = local.expect_configuration().members.len() as u64
            * (config.init_limit + config.sync_limit);
        Penalty {
            failed_at: now,
            expires_at: local.after_ticks(now, ticks),
            is_repeated: now < self.expires_at,
        }
    }

    /// The delay in an election that starts now, in ms.
    pub(super) fn delay_ms(self, config: &ZabConfig, now: Mono) -> u64 {
        if self.expires_at <= now {
            return 0;
        }
        // The time that the peers need for an election, at the longest permitted round trip.
        let election_ms = config.leader_timeout_ms() / 2 + config.finalize_wait_ms;
        if !self.is_repeated {
            return election_ms;
        }
        // The peers may have to finish their disk writes first. They may also have penalties
        // themselves, so the server that has just failed waits the longest.
        let elections = if self.failed_at == now { 2 } else { 1 };
        config.disk_stall_ms() + elections * election_ms
    }
}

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
    /// The end of the delay that a [`Penalty`] imposes.
    defers_until: Option<Mono>,
    /// True if this server left its leader without suspecting it, usually because the link was
    /// closed. The other voters may need a leader timeout to notice a failure.
    pub(super) is_early: bool,
}

impl Election {
    /// Starts the election that follows the end of a role.
    pub(super) fn new(local: &LocalState, now: Mono) -> Election {
        let is_transfer = local.successor.is_some_and(|(_, until)| now < until);
        let is_dispensable = (local.configuration())
            .is_some_and(|last| last.is_quorum(|voter| voter != local.replica()));
        let delay_ms = local.penalty.delay_ms(&local.config, now);
        let defers = delay_ms > 0 && is_dispensable && !is_transfer;
        Election {
            defers_until: defers.then(|| now.plus_ms(delay_ms)),
            ..Election::default()
        }
    }

    pub(super) fn state(&self, local: &LocalState) -> PeerState {
        if !local.is_available() {
            return PeerState::Unavailable;
        }
        PeerState::Looking {
            position: local.position(),
            vote: self.vote,
        }
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        earlier(self.finalize_at, self.listens_until)
    }

    /// Updates the vote, and ends the election if it is decided. Called after every input.
    pub(super) fn decide(
        &mut self,
        local: &mut LocalState,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        local.backoff_until.take_if(|until| *until <= now.mono);
        local.successor.take_if(|(_, until)| *until <= now.mono);
        self.listens_until = bootstrap::listens_until(local, now.mono)
            .or(dials_until(local, now.mono))
            .or(self.defers_until.filter(|until| now.mono < *until));
        bootstrap::remember_members(local);
        bootstrap::try_bootstrap(local, now, out);
        let vote = choose_vote(local, self.listens_until.is_none());
        if std::mem::replace(&mut self.vote, vote) != vote {
            self.finalize_at = None;
        }
        if let Some(leader) = existing_leader(local) {
            return Transition::Follow(leader.replica);
        }
        let (Some(vote), Some(configuration)) = (vote, local.configuration()) else {
            return Transition::None;
        };
        let agrees = |peer: &Status| peer.vote() == Some(vote);
        if !configuration
            .is_quorum(|voter| voter == local.replica() || local.peer(voter).is_some_and(agrees))
        {
            self.finalize_at = None;
            return Transition::None;
        }
        let is_unanimous =
            (local.peers()).all(|peer| agrees(peer) || !configuration.is_voter(peer.replica));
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
    let until = (local.started_at).plus_ms(local.config.leader_timeout_ms());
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

/// True if a peer is a candidate, or if a peer other than `leader` has won an election. A quorum
/// may then be able to form without `leader`.
pub(super) fn has_rival(local: &LocalState, leader: ProcessId) -> bool {
    local.peers().any(|peer| match peer.state {
        PeerState::Looking { vote, .. } => vote == Some(peer.replica),
        PeerState::Elected { .. } | PeerState::Leading { .. } => peer.process != leader,
        PeerState::Unavailable
        | PeerState::Following { .. }
        | PeerState::Suspecting { .. }
        | PeerState::LostQuorum { .. } => false,
    })
}

/// True if a peer has established an epoch after `epoch`.
pub(super) fn is_superseded(local: &LocalState, epoch: Epoch) -> bool {
    local
        .peers()
        .any(|peer| peer.state.established_epoch() > Some(epoch))
}

/// True if another voter still follows `leader`, but suspects it. A voter without a leader is no such
/// evidence, because a fault of its own links can keep it so forever.
pub(super) fn is_suspected_by_voter(local: &LocalState, leader: ReplicaId) -> bool {
    let suspecting = PeerState::Suspecting {
        leader: leader.server,
    };
    local.configuration().is_some_and(|last| {
        local
            .peers()
            .any(|peer| peer.state == suspecting && last.is_voter(peer.replica))
    })
}

/// True if a quorum without `leader` suspects it or has no leader, and so could elect another.
/// This server counts if `suspects` is true. In the Raft thesis: the pre-vote of section 9.6.
pub(super) fn is_suspected_by_quorum(
    local: &LocalState,
    leader: ReplicaId,
    suspects: bool,
) -> bool {
    let status = local.links.peer(leader.server);
    let has_lost_quorum = status.is_some_and(|it| matches!(it.state, PeerState::LostQuorum { .. }));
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
        !has_lost_quorum && local.peers().any(|peer| peer.vote() == Some(peer.replica));
    let counts = |voter: ReplicaId| {
        if voter == local.replica() {
            suspects
        } else {
            voter != leader && local.peer(voter).map_or(has_candidate, agrees)
        }
    };
    local
        .configuration()
        .is_some_and(|last| last.is_quorum(counts))
}

/// Chooses the candidate with the most recent log. Among equals it chooses the successor that the
/// last leader has named, and otherwise the highest server id.
fn choose_vote(local: &LocalState, may_be_candidate: bool) -> Option<ReplicaId> {
    if !local.is_available() {
        return None;
    }
    let successor = local.successor.map(|(replica, _)| replica);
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
    let rank = |&(position, replica): &_| (position, Some(replica) == successor, replica);
    candidates
        .chain(own)
        .max_by_key(rank)
        .map(|(_, replica)| replica)
}

/// True if this server may lead, and a quorum of its configuration is able to follow it.
fn is_candidate(local: &LocalState) -> bool {
    // A peer with a more recent log never votes for this server.
    can_lead_with(local, |peer| match peer.state {
        PeerState::Unavailable => false,
        PeerState::Looking { position, .. } => position <= local.position(),
        PeerState::Following { .. }
        | PeerState::Suspecting { .. }
        | PeerState::Elected { .. }
        | PeerState::Leading { .. }
        | PeerState::LostQuorum { .. } => true,
    })
}

/// True if this server forms a quorum with voters that have no leader and do not vote for `leader`.
pub(super) fn can_replace(local: &LocalState, leader: ReplicaId) -> bool {
    can_lead_with(
        local,
        |peer| matches!(peer.state, PeerState::Looking { vote, .. } if vote != Some(leader)),
    )
}

/// True if this server is connected to a quorum that does not include `leader`.
pub(super) fn has_quorum_without(local: &LocalState, leader: ReplicaId) -> bool {
    can_lead_with(local, |peer| {
        peer.replica != leader && peer.state != PeerState::Unavailable
    })
}

/// True if this server may lead, and forms a quorum with connected peers that satisfy `may_vote`.
fn can_lead_with(local: &LocalState, may_vote: impl Fn(&Status) -> bool) -> bool {
    let Some(configuration) = local.configuration() else {
        return false;
    };
    let is_connected = |peer: &Status| {
        may_vote(peer) && peer.level_max >= local.level() && local.links.is_dialled_by(peer)
    };
    local.may_lead()
        && configuration.is_quorum(|voter| {
            voter == local.replica() || local.peer(voter).is_some_and(is_connected)
        })
}

/// The peer to follow without a vote: the established leader with the latest epoch or, if there is
/// none, the election winner with the most recent log.
fn existing_leader(local: &LocalState) -> Option<&Status> {
    let leaders = local.peers().filter_map(|peer| match peer.state {
        PeerState::Leading { epoch } | PeerState::LostQuorum { epoch } => {
            Some(((Some(epoch), Position::default()), peer))
        }
        PeerState::Elected { position } => Some(((None, position), peer)),
        PeerState::Unavailable
        | PeerState::Looking { .. }
        | PeerState::Following { .. }
        | PeerState::Suspecting { .. } => None,
    });
    let leaders = leaders.filter(|(_, peer)| local.is_available() && may_follow(local, peer));
    leaders.max_by_key(|(rank, _)| *rank).map(|(_, peer)| peer)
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
        PeerState::LostQuorum { .. } => !can_lead_with(local, |other| {
            matches!(other.state, PeerState::Looking { .. })
        }),
        PeerState::Unavailable | PeerState::Following { .. } | PeerState::Suspecting { .. } => {
            false
        }
    };
    let is_avoided = matches!(local.suspects.get(&peer.replica.server), Some(Some(_)));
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
