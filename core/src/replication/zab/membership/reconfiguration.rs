//! Computes the configuration that a leader has to propose next. A new configuration completes a
//! joint one, adopts the membership in the servers' files, admits a new incarnation, or updates
//! addresses. A server's *file* is its `zoo.cfg`, and a *line* is a `server.N` line in it.
//!
//! Each mode has one authority for the addresses in the log: `reconfig` requests with
//! `reconfigEnabled`, and the files without. In both modes, an ensemble in which no server knows
//! its file is a restored copy or has moved as a whole, and takes all addresses from the files.

use crate::base::{Incarnation, ReplicaId, ServerId};
use crate::members::{Configuration, Member, Members, Roles};
use crate::replication::zab::local_state::LocalState;
use std::collections::{BTreeMap, BTreeSet};

/// The lines in each server's file.
type Files<'a> = BTreeMap<ServerId, &'a Members>;

fn files<'a>(local: &'a LocalState, synced: &[ReplicaId]) -> Files<'a> {
    synced
        .iter()
        .filter_map(|replica| local.peer(*replica))
        .map(|peer| (peer.replica.server, &peer.file))
        .chain([(local.me(), local.config.file.members())])
        .collect()
}

/// Drafts the configuration that follows `current`, which must be committed. `synced` are the
/// replicas that are caught up, the leader included, and `admissible` are those of them that may
/// become voters. Returns `None` if nothing has to change, or if the change must wait.
pub fn next_configuration(
    local: &LocalState,
    current: &Configuration,
    synced: &[ReplicaId],
    admissible: &BTreeMap<ServerId, Incarnation>,
) -> Option<Configuration> {
    let mut next = Configuration {
        outgoing: None,
        ..current.clone()
    };
    let trusts = |server: ServerId| match local.links.peer(server) {
        Some(peer) => peer.deployment == current.deployment,
        None => server == local.me() && local.trusts_addresses(),
    };
    let has_own_addresses =
        local.has_own_addresses(current) || current.zxid.epoch() == local.epochs.current();
    // A joint configuration is normally followed by its final configuration. The exception is a
    // sole voter that waits for the voters in its file: it must not propose anything except the
    // joint configuration that adds them, so it skips the final one. This is safe because
    // committing the current joint configuration already required a majority of its incoming
    // voters.
    if !current.is_joint() || local.waits_for_listed_voters(current) {
        let roles = desired_roles(local, current, synced).unwrap_or_else(|| current.roles());
        let joint = next.joint(&roles, admissible);
        if roles != current.roles() && !roles.has_majority(|id| admissible.contains_key(&id)) {
            next = next.with_former_members_of(&joint);
        } else if joint.members != current.members {
            next = joint;
        }
    } else if local.config.file.reconfig_enabled {
        // A new sole voter must know its file first. It would otherwise treat the file as edited,
        // and revert to the membership in it.
        let mut unsure = next.members.keys().filter(|id| !trusts(**id));
        if unsure.any(|id| next.is_quorum(|voter| voter.server == *id)) {
            next = current.clone();
        }
    }
    refresh_addresses(&mut next, has_own_addresses, local, synced);
    (next != *current).then_some(next)
}

/// The desired membership according to the servers' files. It must be listed by both a majority of
/// the current voters and a majority of the desired voters.
fn desired_roles(
    local: &LocalState,
    current: &Configuration,
    synced: &[ReplicaId],
) -> Option<Roles> {
    if local.config.file.reconfig_enabled && !local.waits_for_listed_voters(current) {
        return None;
    }
    let mut lists: BTreeMap<Roles, BTreeSet<ServerId>> = BTreeMap::new();
    for (server, lines) in files(local, synced) {
        // The file of a standalone server has no lines, but it does have a membership.
        let own = (server == local.me()).then(|| local.config.file.roles());
        let roles = own.unwrap_or_else(|| lines.roles());
        lists.entry(roles).or_default().insert(server);
    }
    let agreed = lists.into_iter().find(|(roles, servers)| {
        current.is_quorum(|voter| synced.contains(&voter) && servers.contains(&voter.server))
            && roles.has_majority(|voter| servers.contains(&voter))
    });
    agreed.map(|(roles, _)| roles)
}

/// Updates the lines in a draft from the files of the `synced` servers. Unless the draft
/// `has_own_addresses`, its lines may be those of another deployment, and are discarded.
pub fn refresh_addresses(
    draft: &mut Configuration,
    has_own_addresses: bool,
    local: &LocalState,
    synced: &[ReplicaId],
) {
    let files = files(local, synced);
    if !has_own_addresses {
        draft.deployment = Some(local.config.process);
    }
    let sides = std::iter::once(&mut draft.members).chain(&mut draft.outgoing);
    for (&server, member) in sides.flatten() {
        let stored = if has_own_addresses {
            member.line.as_ref()
        } else {
            None
        };
        let chosen = if stored.is_some() && local.config.file.reconfig_enabled {
            stored
        } else {
            listed_line(server, local.me(), stored, &files)
        };
        let line = chosen.cloned().map(|mut line| {
            line.observes = member.observes;
            line.inherit_client_addresses(files.get(&server).and_then(|own| own.0.get(&server)));
            line.inherit_client_addresses(stored);
            line
        });
        member.is_requested &= chosen.map(Member::name) == member.line.as_ref().map(Member::name);
        member.line = line;
    }
}

/// Chooses a member's line from the servers' files. The leader's file takes precedence, followed by
/// the member's own file. If neither has a usable line, the stored line is kept, unless other files
/// list the member and none of them has the stored address.
fn listed_line<'a>(
    server: ServerId,
    leader: ServerId,
    stored: Option<&'a Member>,
    files: &Files<'a>,
) -> Option<&'a Member> {
    let line_in = |file: &ServerId| {
        files
            .get(file)?
            .0
            .get(&server)
            .filter(|line| !line.is_wildcard())
    };
    let mut others = files.keys().filter_map(line_in);
    let is_confirmed = |stored: &&Member| others.clone().any(|line| line.name() == stored.name());
    line_in(&leader)
        .or_else(|| line_in(&server))
        .or(stored.filter(is_confirmed))
        .or_else(|| others.next())
        .or(stored)
}
