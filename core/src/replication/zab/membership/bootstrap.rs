//! Bootstrap: an empty server, which belongs to no ensemble yet, either joins an ensemble or
//! creates one together with all other voters that its `zoo.cfg` lists.
//!
//! Invariant: when all voters are empty, exactly one of them writes the first configuration, so the
//! ensemble id never has to be revised.
//!
//! In etcd: `server/etcdserver/bootstrap.go`.

use super::addresses::refresh_addresses;
use crate::base::event::Payload;
use crate::base::{
    EnsembleId, Epoch, Event, FeatureLevel, Mono, Now, Probe, Problem, ReplicaId, ServerId, Zxid,
};
use crate::committed_log::Entry;
use crate::members::{Configuration, MemberEntries, MemberEntry, Roles};
use crate::replication::zab::io::ZabOutput;
use crate::replication::zab::local_state::LocalState;
use crate::replication::zab::messages::status::{Checksums, Origin, PeerState, Position, Status};
use std::collections::BTreeSet;

/// An initial voter. The [`most_recent`] one writes the first configuration, so its data replaces
/// that of the others.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct InitialVoter {
    origin: Option<Position>,
    position: Position,
    replica: ReplicaId,
    /// See [`Origin::is_manual`].
    is_manual: bool,
    checksums: Checksums,
}

impl InitialVoter {
    fn new(replica: ReplicaId, position: Position, origin: Option<Origin>) -> InitialVoter {
        InitialVoter {
            origin: origin.as_ref().map(|origin| origin.position),
            position,
            replica,
            is_manual: origin.as_ref().is_some_and(|origin| origin.is_manual),
            checksums: origin.unwrap_or_default().checksums,
        }
    }

    /// The origin of this voter's import, if that import is complete.
    fn complete(&self) -> Option<Position> {
        self.origin.filter(|origin| !is_incomplete(*origin))
    }

    /// The latest zxid for which both voters have a checksum, if both imports are complete.
    fn last_comparable(&self, other: &InitialVoter) -> Option<Zxid> {
        self.complete().and(other.complete())?;
        self.checksums
            .keys()
            .copied()
            .rfind(|zxid| other.checksums.contains_key(zxid))
    }
}

/// True if a peer reports that `gamekeeper recover` has replaced this ensemble.
pub(super) fn is_retired(local: &LocalState, ensemble: EnsembleId) -> bool {
    local
        .links
        .peers()
        .any(|peer| peer.retired.contains(&ensemble))
}

/// The connected servers that belong to an ensemble, including those that exclude this server.
/// Ensembles that some peer reports as retired do not count.
pub(super) fn peers_with_data(local: &LocalState) -> impl Iterator<Item = &Status> {
    let excluding = local.links.excluded_by.iter().map(|status| &**status);
    local
        .links
        .peers()
        .chain(excluding)
        .filter(move |peer| peer.ensemble.is_some_and(|id| !is_retired(local, id)))
}

/// The ensemble that an empty server may join. This is the ensemble that lists the server as a
/// member or, if none does, the only ensemble that the server can reach.
pub fn ensemble_to_join(local: &LocalState) -> Option<EnsembleId> {
    let mut ensembles: BTreeSet<_> = peers_with_data(local)
        .filter(|peer| peer.members.contains(&local.me()))
        .filter_map(|peer| peer.ensemble)
        .collect();
    if ensembles.is_empty() && local.links.has_tried_all() {
        ensembles.extend(peers_with_data(local).filter_map(|peer| peer.ensemble));
    }
    if ensembles.len() == 1 {
        ensembles.pop_first()
    } else {
        None
    }
}

/// The end of the current wait of an empty server that lists no other voter, before its bootstrap. The
/// server may have lost its disk after `reconfig` added other members, and in that case they will contact
/// it. After [`awaits_redials`] it waits for `syncLimit`, because its DNS record may need an open client port.
pub fn listens_until(local: &LocalState, now: Mono) -> Option<Mono> {
    let redialled_at = redialled_at(local);
    let bootstraps_at = redialled_at.plus_ms(local.config.sync_limit_ms());
    [redialled_at, bootstraps_at]
        .into_iter()
        .find(|until| now < *until && may_have_grown(local))
}

/// True in the first wait of such a server, in which the members that know its address will dial it.
pub(super) fn awaits_redials(local: &LocalState, now: Mono) -> bool {
    now < redialled_at(local) && may_have_grown(local)
}

fn redialled_at(local: &LocalState) -> Mono {
    local.started_at.plus_ms(2 * local.links.redial_ms_max())
}

/// True if this server is empty, and its file may be that of the first server of a grown ensemble.
fn may_have_grown(local: &LocalState) -> bool {
    let file = &local.config.file;
    local.ensemble().is_none()
        && file.reconfig_enabled
        && !file.is_standalone()
        && !file.lists_other_voters()
}

/// Records the peers whose ensemble lists this empty server as a member. Each of them prevents a
/// bootstrap until it reports that it is empty, because otherwise a broken link would be enough for
/// servers with outdated files to create a second ensemble. A restart clears the record.
pub fn remember_members(local: &mut LocalState) {
    if local.ensemble().is_some() {
        return;
    }
    let members: Vec<ServerId> = peers_with_data(local)
        .filter(|peer| peer.members.contains(&local.me()))
        .map(|peer| peer.replica.server)
        .collect();
    local.membership.update_known_members(members, &local.links);
}

/// True if this empty server must not accept an empty tree, and has found neither an ensemble nor a
/// voter with imported data.
pub fn waits_for_data(local: &LocalState) -> bool {
    let file = &local.config.file;
    if !file.needs_data || local.ensemble().is_some() || peers_with_data(local).next().is_some() {
        return false;
    }
    let has_import = |voter: &ServerId| match local.links.peer(*voter).map(|peer| peer.state) {
        _ if *voter == local.me() => local.position().last > Zxid::ZERO,
        Some(PeerState::Looking { position, .. }) => position.last > Zxid::ZERO,
        Some(_) | None => false,
    };
    !file.roles().voters.iter().any(has_import)
}

/// The listed voters, if this empty server and its peers may bootstrap.
///
/// # Errors
/// The problem that prevents bootstrap.
pub fn initial_voters(local: &LocalState, now: Mono) -> Result<Vec<InitialVoter>, Problem> {
    if !local.links.excluded_by.is_empty() {
        return Err(Problem::Removed);
    }
    let with_data: Vec<ServerId> = local
        .links
        .peers()
        .filter(|peer| peer.ensemble.is_some())
        .map(|peer| peer.replica.server)
        .collect();
    if !with_data.is_empty() {
        let ensembles = peers_with_data(local).map(|peer| peer.ensemble);
        return Err(match ensembles.collect::<BTreeSet<_>>().len() {
            0 | 1 => Problem::WaitsForLeader(with_data),
            _ => Problem::OtherEnsemble(with_data),
        });
    }
    let mut disconnected = local.membership.known_members().clone();
    disconnected.extend(local.links.listed_with_data());
    disconnected.extend(local.links.peers().flat_map(|peer| &peer.members));
    if !disconnected.is_empty() {
        return Err(Problem::WaitsForLeader(disconnected.into_iter().collect()));
    }
    if !local.config.file.may_bootstrap {
        return Err(Problem::BootstrapForbidden);
    }
    if waits_for_data(local) {
        return Err(Problem::BootstrapNeedsData);
    }
    // While its name has no record, rejected dials are all that such a server sees of its ensemble. No
    // timeout ends this wait, because a broken link would then be enough for a second ensemble.
    let expected_by = local.membership.expected_by();
    if may_have_grown(local) && !expected_by.is_empty() {
        let peers = expected_by.iter().copied().collect();
        return Err(Problem::BootstrapExpected(peers));
    }
    if listens_until(local, now).is_some() {
        return Err(Problem::BootstrapListens);
    }
    let roles = local.config.file.roles();
    // ZooKeeper allows the servers' `zoo.cfg` files to list different observers, so a migration
    // must allow that too.
    let is_import = local.origin().is_some();
    let differs = |other: Roles| {
        other.voters != roles.voters || other.observers != roles.observers && !is_import
    };
    let mut voters = Vec::new();
    let mut missing = Vec::new();
    let mut differing = Vec::new();
    for &server in &roles.voters {
        let peer = local.links.peer(server);
        match peer.map(|peer| (peer, peer.state)) {
            _ if server == local.me() => voters.push(InitialVoter::new(
                local.replica(),
                local.position(),
                local.origin(),
            )),
            Some((peer, _)) if differs(peer.file.roles()) => differing.push(server),
            Some((peer, PeerState::Looking { position, vote })) if vote.is_none() => {
                voters.push(InitialVoter::new(
                    peer.replica,
                    position,
                    peer.origin.clone(),
                ));
            }
            Some(_) | None => missing.push(server),
        }
    }
    if !differing.is_empty() {
        Err(Problem::BootstrapListsDiffer(differing))
    } else if !missing.is_empty() {
        Err(Problem::BootstrapWaits(missing))
    } else {
        // If any voter is taking over from ZooKeeper, every voter runs the takeover checks, because
        // any of them may be the one that bootstraps.
        let takes_over = |voter: &InitialVoter| voter.origin.is_some() && !voter.is_manual;
        if local.config.file.needs_imports || voters.iter().any(takes_over) {
            check_takeover(&voters)?;
        }
        // Manual imports may be copies of each other, so a majority that includes them may still
        // lack acknowledged writes.
        if voters.iter().any(|voter| voter.is_manual) || is_ambiguous(&voters) {
            check_agreement(&voters)?;
        }
        check_content(&voters)?;
        Ok(voters)
    }
}

/// True for the origin of an import that may lack transactions. The import reports that by setting
/// the current epoch, or the whole origin, to zero.
fn is_incomplete(origin: Position) -> bool {
    origin.current < origin.last.epoch() || origin == Position::default()
}

/// The voter with the most recent data, or with the highest id among equals.
///
/// In any majority of voters with complete imports, the import with the highest zxid has every
/// acknowledged write. This function finds the highest epoch E such that a majority of the voters
/// has a current epoch of at least E. It considers only those voters, because their histories omit
/// the proposals that the old ensemble has discarded. One voter's epoch proves nothing, because a
/// ZooKeeper follower stores an epoch before it has logged that epoch's history (ZOOKEEPER-4643).
fn most_recent(voters: &[InitialVoter]) -> Option<ReplicaId> {
    let mut epochs: Vec<_> = voters
        .iter()
        .map(|voter| Some(voter.complete()?.current))
        .collect();
    epochs.sort();
    let established = *epochs.iter().nth_back(voters.len() / 2)?;
    let last = |voter: &InitialVoter| {
        let origin = voter.complete()?;
        (Some(origin.current) >= established).then_some(origin.last)
    };
    let best = voters.iter().max_by_key(|voter| (last(voter), *voter));
    best.map(|voter| voter.replica)
}

/// True if the voters without a complete import may have helped to establish an epoch that the
/// [`most_recent`] voter has not reached. That epoch would have discarded the voter's last proposals.
fn is_ambiguous(voters: &[InitialVoter]) -> bool {
    let epoch = |voter: &InitialVoter| Some(voter.complete()?.current);
    let chosen = most_recent(voters);
    let chosen = voters
        .iter()
        .find(|voter| Some(voter.replica) == chosen)
        .and_then(epoch);
    let later = voters.iter().filter(|voter| epoch(voter) > chosen).count();
    let unknown = voters.iter().filter(|voter| epoch(voter).is_none()).count();
    later > 0 && 2 * (later + unknown) > voters.len()
}

/// Checks that the complete import with the highest zxid also has the latest current epoch. Unless
/// a majority of the voters has complete imports, incomplete imports are also considered when
/// finding the highest zxid.
fn check_agreement(voters: &[InitialVoter]) -> Result<(), Problem> {
    let imports = voters
        .iter()
        .filter_map(|voter| Some((voter.origin?, voter.replica.server)));
    let mut complete = imports
        .clone()
        .filter(|(origin, _)| !is_incomplete(*origin));
    let has_majority = 2 * complete.clone().count() > voters.len();
    let candidates = imports.filter(|(origin, _)| !has_majority || !is_incomplete(*origin));
    match candidates.max_by_key(|(origin, _)| (origin.last, origin.current)) {
        Some((longest, server)) if complete.any(|(origin, _)| origin.current > longest.current) => {
            Err(Problem::ImportsAmbiguous(server))
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks that no import contradicts the [`most_recent`] one, unless a majority of the voters
/// confirms that one from their own files. Imports differ if a log has lost transactions without
/// a trace, or if the old replicas had diverged.
///
/// Bootstrap does not choose another import instead, because a checksum does not show which of two
/// imports is wrong.
fn check_content(voters: &[InitialVoter]) -> Result<(), Problem> {
    let chosen = most_recent(voters);
    let Some(chosen) = voters.iter().find(|voter| Some(voter.replica) == chosen) else {
        return Ok(());
    };
    let (equal, differing): (Vec<_>, Vec<_>) = voters
        .iter()
        .filter_map(|voter| Some((voter, voter.last_comparable(chosen)?)))
        .partition(|(voter, zxid)| voter.checksums[zxid] == chosen.checksums[zxid]);
    let Some(disputed) = differing.iter().map(|(_, zxid)| *zxid).max() else {
        return Ok(());
    };
    // A voter whose matching checksum precedes the disputed zxid does not confirm the chosen
    // import, because the imports may have diverged after that checksum.
    let confirming = equal
        .iter()
        .filter(|(voter, zxid)| !voter.is_manual && *zxid >= disputed);
    if 2 * confirming.count() > voters.len() {
        return Ok(());
    }
    let differing = differing.iter().map(|(voter, _)| voter.replica.server);
    Err(Problem::ImportsDiffer {
        chosen: chosen.replica.server,
        differing: differing.collect(),
        zxid: disputed,
    })
}

/// Checks that every voter has fenced a server of the old ensemble. A voter that has mounted the
/// wrong disk fails this check. A majority must also have complete imports, so that this majority
/// intersects every quorum of the old ensemble. Manual imports count toward that majority only if
/// every voter has a complete import.
fn check_takeover(voters: &[InitialVoter]) -> Result<(), Problem> {
    let ids = |is_wanted: fn(&InitialVoter) -> bool| -> Vec<ServerId> {
        voters
            .iter()
            .filter(|voter| is_wanted(voter))
            .map(|voter| voter.replica.server)
            .collect()
    };
    let without_files = ids(|voter| voter.origin.is_none());
    // A sole voter may use an incomplete import, because no other copy exists and the operator has
    // accepted the data loss.
    let without_log = if voters.len() == 1 {
        ids(|voter| voter.position.last == Zxid::ZERO)
    } else {
        ids(|voter| voter.position.last == Zxid::ZERO || voter.origin.is_some_and(is_incomplete))
    };
    let independent = ids(|voter| voter.complete().is_some() && !voter.is_manual);
    if !without_files.is_empty() {
        Err(Problem::TakeoverLacksFiles(without_files))
    } else if 2 * without_log.len() >= voters.len() {
        Err(Problem::TakeoverLacksLogs(without_log))
    } else if !without_log.is_empty() && 2 * independent.len() <= voters.len() {
        Err(Problem::TakeoverMayHaveCopies(without_log))
    } else {
        Ok(())
    }
}

/// The highest feature level that all initial members are known to support. Bootstrap does not wait
/// for observers, and one that is absent may have any release.
fn initial_level(local: &LocalState, members: &MemberEntries) -> FeatureLevel {
    members
        .keys()
        .filter(|server| **server != local.me())
        .map(|server| local.links.peer(*server))
        .map(|peer| peer.map_or(FeatureLevel::FIRST, |peer| peer.level_max))
        .fold(local.config.level_max, FeatureLevel::min)
}

/// Logs the first configuration if bootstrap is possible and this server is the designated writer:
/// the voter with the most recent imported data, or with the highest id among equals.
pub fn try_bootstrap(local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
    // Wait until every listed server was dialled, because even an observer may have data.
    if local.ensemble().is_some() || !local.is_available() || !local.links.has_tried_all() {
        return;
    }
    let Ok(voters) = initial_voters(local, now.mono) else {
        return;
    };
    if most_recent(&voters) != Some(local.replica()) {
        return;
    }
    let highest = voters.iter().map(|voter| voter.position.last).max();
    let voters: Vec<ReplicaId> = voters.into_iter().map(|voter| voter.replica).collect();
    let member = |observes, incarnation| MemberEntry {
        observes,
        incarnation,
        ..MemberEntry::default()
    };
    let observers = local.config.file.roles().observers.into_iter();
    let members = voters
        .iter()
        .map(|voter| (voter.server, member(false, Some(voter.incarnation))))
        .chain(observers.map(|observer| (observer, member(true, None))));
    let last = local.history.last();
    // An import's zxid comes from the clock, so older data that was imported later has a higher
    // zxid. The first configuration's zxid must exceed every voter's last zxid, because a voter
    // with a higher zxid would not vote for this server.
    let highest = highest.unwrap_or(last);
    let zxid = match last.counter().checked_add(1) {
        Some(counter) if last == highest => Zxid::new(last.epoch(), counter),
        Some(_) | None => Zxid::new(Epoch(highest.epoch().0.saturating_add(1)), 1),
    };
    let mut first = Configuration::first(zxid, local.config.new_ensemble, members.collect());
    first.level = initial_level(local, &first.members);
    refresh_addresses(&mut first, false, local, &voters);
    let entry = Entry::of_configuration(first, now.wall_ms);
    let payload = Payload::Shared(entry.payload.clone());
    out.push(Event::Probe(Probe::Bootstrapped).into());
    out.push(Event::Proposed { zxid, payload }.into());
    local.append(entry, out);
}
