//! Decides which addresses a configuration records. Nothing here changes a voter.
//!
//! A server's *file* is its `zoo.cfg`, and a *line* is a `server.N` line in it. Each mode has one
//! authority for the addresses in the log: `reconfig` requests with `reconfigEnabled`, and the files
//! without. In both modes, an ensemble in which no server knows its file is a restored copy or has
//! moved as a whole, and takes all addresses from the files.

use crate::base::{ReplicaId, ServerId};
use crate::members::{Configuration, Member, Members};
use crate::replication::zab::local_state::LocalState;
use std::collections::BTreeMap;

/// The lines in each server's file.
pub type Files<'a> = BTreeMap<ServerId, &'a Members>;

/// The files of this server and of the `synced` ones.
pub fn files<'a>(local: &'a LocalState, synced: &[ReplicaId]) -> Files<'a> {
    synced
        .iter()
        .filter_map(|replica| local.peer(*replica))
        .map(|peer| (peer.replica.server, &peer.file))
        .chain([(local.me(), local.config.file.members())])
        .collect()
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
