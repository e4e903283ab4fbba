//! Diagnoses membership problems for the operator, such as the reason why a server does not serve.

use super::bootstrap;
use crate::base::event::Role;
use crate::base::{Mono, Problem, ReplicaId, ServerId};
use crate::members::Configuration;
use crate::replication::zab::local_state::LocalState;
use crate::replication::zab::messages::status::PeerState;
use std::collections::BTreeSet;

/// The current problems of a server in this role, the most specific first.
pub fn diagnose(local: &LocalState, role: Role, now: Mono) -> Vec<Problem> {
    let links = &local.links;
    let mut problems = Vec::from_iter(local.epochs.is_unrepaired().then_some(Problem::Unrepaired));
    if local.is_claimed() {
        problems.push(Problem::Claimed);
    } else if local.is_expected_elsewhere() {
        let peers = local.membership.expected_by().iter().copied().collect();
        problems.push(Problem::SoleVoterExpected(peers));
    }
    let level = local.level();
    let level_max = local.config.level_max;
    let highest = links.peers().map(|peer| peer.level).max();
    let unsupported = highest.filter(|highest| *highest > level_max && !role.serves());
    problems.extend(unsupported.map(|level| Problem::ReleaseTooOld { level, level_max }));
    let too_old = links.peers().filter(|peer| peer.level_max < level);
    let too_old = some_of(too_old.map(|peer| peer.replica.server));
    problems.extend(too_old.map(|servers| Problem::PeersTooOld(servers, level)));
    let is_removed = if role.serves() {
        local.is_removed()
    } else {
        !links.excluded_by.is_empty()
    };
    if is_removed {
        problems.push(Problem::Removed);
    }
    problems.extend(some_of(links.rejecting()).map(Problem::Duplicate));
    let contradicting = links
        .peers()
        .filter(|peer| local.candidacy.is_contradicted_by(peer));
    problems.extend(contradicting.map(|peer| Problem::Contradicted(peer.replica.server)));
    let outsiders = links
        .other_ensemble_peers()
        .map(|(peer, _)| peer.replica.server);
    problems.extend(some_of(outsiders).map(Problem::OtherEnsemble));
    problems.extend(some_of(links.unrecognised()).map(Problem::OtherDeployment));
    let duplicates = links.duplicates().into_iter().map(Box::new);
    problems.extend(duplicates.map(Problem::DuplicatePeer));
    if is_removed || local.epochs.is_unrepaired() {
        return problems;
    }
    let Some(configuration) = local.configuration() else {
        // A rejected process cannot see whether its peers have a leader, so it must not advise a recovery.
        if links.rejecting().next().is_some() {
            return problems;
        }
        if role == Role::Looking && local.ensemble().is_none() {
            problems.extend(bootstrap::initial_voters(local, now).err());
        } else if role == Role::Looking {
            problems.push(Problem::QuorumLost(vec![local.me()]));
        }
        return problems;
    };
    let file = &local.config.file;
    if local.waits_for_listed_voters(configuration) {
        problems.push(Problem::SoleVoterWaits(file.roles()));
    } else if !file.reconfig_enabled && file.roles() != configuration.roles() {
        let file = file.roles();
        let ensemble = configuration.roles();
        problems.push(Problem::MembershipDiffers { file, ensemble });
    } else if local.epochs.durable().files.is_disputed && local.trusts_addresses() {
        problems.extend(
            some_of(file.conflicts(configuration).into_iter()).map(Problem::AddressesDiffer),
        );
    } else if local.is_file_outdated() {
        problems.push(Problem::FileOutdated);
    }
    // The configuration lacks a listed address until a leader serves and commits it.
    let is_listed = |id: &ServerId| {
        let mut lines = links.peers().filter_map(|peer| peer.file.0.get(id));
        file.members().0.contains_key(id) || lines.any(|line| !line.is_wildcard())
    };
    let unknown = configuration
        .members
        .iter()
        .filter(|(id, member)| member.line.is_none() && **id != local.me() && !is_listed(id));
    problems.extend(some_of(unknown.map(|(id, _)| *id)).map(Problem::AddressUnknown));
    if role == Role::Looking && problems.iter().all(is_about_files) {
        problems.extend(missing_votes(local, configuration));
    }
    problems
}

fn is_about_files(problem: &Problem) -> bool {
    matches!(
        problem,
        Problem::MembershipDiffers { .. }
            | Problem::FileOutdated
            | Problem::AddressesDiffer(_)
            | Problem::AddressUnknown(_)
    )
}

/// The distinct ids in ascending order, or `None` if there is none.
fn some_of(servers: impl Iterator<Item = ServerId>) -> Option<Vec<ServerId>> {
    let servers: BTreeSet<ServerId> = servers.collect();
    (!servers.is_empty()).then(|| servers.into_iter().collect())
}

fn missing_votes(local: &LocalState, configuration: &Configuration) -> Option<Problem> {
    let replica_of = |server: ServerId| {
        if server == local.me() {
            return Some(local.replica());
        }
        // The incarnation of an unavailable peer is not durable, so the old one may return.
        let peer = local.links.peer(server)?;
        (peer.state != PeerState::Unavailable).then_some(peer.replica)
    };
    let is_lost = |voter: ReplicaId| replica_of(voter.server).is_some_and(|found| found != voter);
    let is_present = |voter: ReplicaId| {
        let peer = local.peer(voter);
        voter == local.replica() || peer.is_some_and(|peer| peer.state != PeerState::Unavailable)
    };
    let voters = configuration
        .sides()
        .flatten()
        .filter_map(|(server, member)| member.incarnation.map(|_| *server));
    let counts = |replica| configuration.is_voter(replica) && is_present(replica);
    let absent = voters.filter(|server| !replica_of(*server).is_some_and(counts));
    if !configuration.is_quorum(|voter| !is_lost(voter)) {
        some_of(absent.filter(|server| replica_of(*server).is_some())).map(Problem::QuorumLost)
    } else if !configuration.is_quorum(is_present) {
        some_of(absent).map(Problem::VotesMissing)
    } else {
        None
    }
}
