//! Computes the configuration that a leader has to propose next. A new configuration completes a
//! joint one, adopts the membership in the servers' files, admits a new incarnation, or updates
//! addresses. A server's *file* is its `zoo.cfg`, and a *line* is a `server.N` line in it.

use super::local_state::LocalState;
use super::server_file::FINGERPRINTS_MAX;
use crate::base::{Incarnation, ReplicaId, ServerId};
use crate::members::{Configuration, Fingerprint, Member, MemberEntry, Members, Roles};
use std::collections::{BTreeMap, BTreeSet};

/// How many fingerprints a configuration records for one member.
const FILES_MAX: usize = 2 * FINGERPRINTS_MAX;

/// What a server reports about its file.
#[derive(Clone, Copy)]
struct Report<'a> {
    lines: &'a Members,
    fingerprints: &'a [Fingerprint],
}

impl Report<'_> {
    /// The file's line for a server, unless it has a wildcard address.
    fn line(&self, server: ServerId) -> Option<&Member> {
        self.lines.0.get(&server).filter(|line| !line.is_wildcard())
    }

    /// The line of the reporting server itself, as its peers would dial it. A wildcard line is
    /// usable only if a `reconfig` request set the member's address, because every file then lists
    /// the same ports. In that case, the stored host replaces the wildcard host.
    fn own_line(&self, server: ServerId, member: &MemberEntry) -> Option<Member> {
        let mut line = self.lines.0.get(&server)?.clone();
        if line.is_wildcard() {
            // A file with only wildcard addresses appears to be edited at every start.
            if !member.is_requested || self.lines.0.values().all(Member::is_wildcard) {
                return None;
            }
            let requested = member.line.as_ref()?;
            line.host.clone_from(&requested.host);
        }
        Some(line)
    }
}

fn reports<'a>(local: &'a LocalState, synced: &[ReplicaId]) -> BTreeMap<ServerId, Report<'a>> {
    let peers = synced.iter().filter_map(|replica| local.peer(*replica));
    let peers = peers.map(|peer| (peer.replica.server, &peer.file, &peer.fingerprints[..]));
    let file = &local.config.file;
    let all = peers.chain([(local.me(), file.members(), file.fingerprints())]);
    all.map(|(server, lines, fingerprints)| {
        (
            server,
            Report {
                lines,
                fingerprints,
            },
        )
    })
    .collect()
}

/// True if this leader is the sole voter and must not serve until the other voters in its file have
/// joined it. It does not wait if the ensemble has already added them and only has to admit them.
/// With `reconfigEnabled`, it does not wait for voters that were removed either.
pub(super) fn waits_for_listed_voters(local: &LocalState, current: &Configuration) -> bool {
    let file = &local.config.file;
    let is_added = |id: &ServerId| {
        current
            .members
            .get(id)
            .is_some_and(|member| !member.observes)
    };
    let is_awaited = |id: &ServerId| {
        *id != local.me() && !is_added(id) && !is_line_outdated(local, current, *id)
    };
    current.is_sole_voter(local.replica())
        && file.roles().voters.iter().any(is_awaited)
        && !(file.reconfig_enabled && file.trusts(current))
}

/// True if this server's file lists `voter` only because the file predates the `reconfig` that
/// removed that voter. The addresses must match, because the same server id at another
/// address may belong to another ensemble.
fn is_line_outdated(local: &LocalState, current: &Configuration, voter: ServerId) -> bool {
    let file = &local.config.file;
    // `gamekeeper recover` records no fingerprint, and takes the membership from the file.
    let is_recovered = current
        .member(local.me())
        .is_some_and(|me| me.files.is_empty());
    let removed = current.removed.iter().find(|former| former.server == voter);
    let stored = removed.and_then(|former| former.line.as_ref());
    let lines = stored.zip(file.members().0.get(&voter));
    file.reconfig_enabled && !is_recovered && lines.is_some_and(|(a, b)| a.name() == b.name())
}

/// Drafts the configuration that follows `current`, which must be committed. `synced` are the
/// replicas that are caught up, the leader included, and `admissible` are those of them that may
/// become voters. Returns `None` if nothing has to change, or if the change must wait.
pub(super) fn next_configuration(
    local: &LocalState,
    current: &Configuration,
    synced: &[ReplicaId],
    admissible: &BTreeMap<ServerId, Incarnation>,
) -> Option<Configuration> {
    let mut next = Configuration {
        outgoing: None,
        ..current.clone()
    };
    // The final configuration must record the file of a new sole voter, which would otherwise treat
    // its file as edited and revert to the membership in it. Wait for that voter's status.
    if current.is_joint() && local.config.file.reconfig_enabled {
        let reports = reports(local, synced);
        let mut unreported = next.members.keys().filter(|id| !reports.contains_key(id));
        if unreported.any(|id| next.is_quorum(|voter| voter.server == *id)) {
            return None;
        }
    }
    // A joint configuration is normally followed by its final configuration. The exception is a
    // sole voter that waits for the voters in its file: it must not propose anything except the
    // joint configuration that adds them, so it skips the final one. This is safe because
    // committing the current joint configuration already required a majority of its incoming
    // voters.
    if !current.is_joint() || waits_for_listed_voters(local, current) {
        let mut roles = desired_roles(local, current, synced).unwrap_or_else(|| current.roles());
        if !current.may_change_to(&roles, admissible) {
            // Keep the current voters until enough of the servers that were added again can be
            // admitted.
            roles.voters.extend(current.roles().voters);
            roles.observers.retain(|id| !roles.voters.contains(id));
        }
        let joint = next.joint(&roles, admissible);
        if joint.members != current.members {
            next = joint;
        }
    }
    refresh_addresses(&mut next, Some(current), local, synced);
    (next != *current).then_some(next)
}

/// The desired membership according to the servers' files. It must be listed by both a majority of
/// the current voters and a majority of the desired voters.
fn desired_roles(
    local: &LocalState,
    current: &Configuration,
    synced: &[ReplicaId],
) -> Option<Roles> {
    if local.config.file.reconfig_enabled && !waits_for_listed_voters(local, current) {
        return None;
    }
    let mut lists: BTreeMap<Roles, BTreeSet<ServerId>> = BTreeMap::new();
    for (server, report) in reports(local, synced) {
        lists
            .entry(report.lines.roles())
            .or_default()
            .insert(server);
    }
    let agreed = lists.into_iter().find(|(roles, servers)| {
        current.is_quorum(|voter| synced.contains(&voter) && servers.contains(&voter.server))
            && roles.has_majority(|voter| servers.contains(&voter))
    });
    agreed.map(|(roles, _)| roles)
}

/// Updates the lines in a draft from the files, and records the fingerprints of the `synced` members.
/// `current` is the configuration that the draft follows, if any.
pub(super) fn refresh_addresses(
    draft: &mut Configuration,
    current: Option<&Configuration>,
    local: &LocalState,
    synced: &[ReplicaId],
) {
    let reports = reports(local, synced);
    let is_trusted = local.config.file.trusts(draft);
    let is_edited = |(server, report): &(&ServerId, &Report<'_>)| {
        draft
            .member(**server)
            .is_some_and(|member| !matches!(member.files[..], [] | [Fingerprint::UNCONFIRMED]))
            && !draft.has_addresses_for(**server, report.fingerprints)
    };
    let edited = reports.iter().filter(is_edited);
    let edited: BTreeMap<_, _> = edited.map(|(server, report)| (*server, *report)).collect();
    // The file of a member that was moved in its absence may have missed later changes, so it
    // supplies no lines for other members.
    let mut sources = edited.clone();
    sources.retain(|server, _| !draft.has_addresses_for(*server, &[Fingerprint::UNCONFIRMED]));
    // The stored lines belong to this deployment if any synced member's file matches its recorded
    // fingerprint. The leader's own file does not suffice as a test, because a new member may
    // become leader before its fingerprint is recorded. Members that the draft removes count too,
    // because they may be the only ones with a recorded fingerprint.
    let is_stored_valid = reports.iter().any(|(server, report)| {
        current.is_some_and(|current| current.has_addresses_for(*server, report.fingerprints))
    });
    let keeps_stored = is_stored_valid && local.config.file.reconfig_enabled;
    let sides = std::iter::once(&mut draft.members).chain(&mut draft.outgoing);
    for (&server, member) in sides.flatten() {
        let stored = member.line.as_ref().filter(|_| is_stored_valid);
        let own = reports.get(&server);
        let own_line = own.and_then(|own| own.own_line(server, member));
        let is_unconfirmed = member.files.contains(&Fingerprint::UNCONFIRMED);
        let chosen = if keeps_stored && stored.is_some() {
            // An edit in the member's own file takes precedence. Other files count only if the
            // member is absent or lists itself with a wildcard address.
            let prefers_own =
                edited.contains_key(&server) || is_unconfirmed && !member.is_requested;
            let own_edit = own_line.as_ref().filter(|_| prefers_own);
            let edit = match own.and_then(|own| own.line(server)) {
                Some(_) => own_edit,
                None => sources
                    .values()
                    .find_map(|report| report.line(server))
                    .or(own_edit),
            };
            edit.or(stored)
        } else {
            listed_line(server, local.me(), stored, &reports)
        };
        let line = chosen.map(|line| {
            let mut line = Member {
                observes: member.observes,
                ..line.clone()
            };
            line.inherit_client_addresses(own.and_then(|own| own.lines.0.get(&server)));
            line.inherit_client_addresses(stored);
            line
        });
        let files = match own {
            Some(report) if keeps_stored => merge_files(&member.files, report.fingerprints),
            Some(report) => report.fingerprints.to_vec(),
            None if line == member.line => continue,
            None if keeps_stored && !is_unconfirmed => {
                [&member.files[..], &[Fingerprint::UNCONFIRMED]].concat()
            }
            None if !keeps_stored && !is_trusted => vec![Fingerprint::UNCONFIRMED],
            None => member.files.clone(),
        };
        // A line that a `reconfig` request set has been written to every file. If the member edits
        // that line, it stays marked as requested, so that the edit reaches every file too. A line
        // taken from another server's file loses the mark, because it may be valid only on that
        // host.
        let is_for_all_files = [stored, own_line.as_ref()]
            .map(|line| line.map(Member::name))
            .contains(&line.as_ref().map(Member::name));
        *member = MemberEntry {
            is_requested: member.is_requested && keeps_stored && is_for_all_files,
            line,
            files,
            ..*member
        };
    }
}

/// The fingerprints to record for a member. If the operator has edited the member's file, the
/// reported fingerprints replace the recorded ones. Otherwise the two lists are merged, because
/// once a fingerprint is committed, the member may be writing that version of its file.
/// Beyond [`FILES_MAX`] the least recently reported ones are dropped, but never the
/// first, because a container may be recreated with its original file.
fn merge_files(recorded: &[Fingerprint], reported: &[Fingerprint]) -> Vec<Fingerprint> {
    if !recorded.iter().any(|file| reported.contains(file)) {
        return reported.to_vec();
    }
    let first = recorded[0];
    let is_older = |file: &&_| **file != Fingerprint::UNCONFIRMED && !reported.contains(file);
    let older = recorded.iter().filter(is_older);
    let others = older.chain(reported).filter(|file| **file != first);
    let mut files: Vec<_> = std::iter::once(&first).chain(others).copied().collect();
    files.drain(1..1 + files.len().saturating_sub(FILES_MAX));
    files
}

/// Chooses a member's line from the servers' files. The leader's file takes precedence, followed by
/// the member's own file. If neither has a usable line, the stored line is kept, unless other files
/// list the member and none of them has the stored address.
fn listed_line<'a>(
    server: ServerId,
    leader: ServerId,
    stored: Option<&'a Member>,
    reports: &'a BTreeMap<ServerId, Report<'_>>,
) -> Option<&'a Member> {
    let line_in = |file| reports.get(&file)?.line(server);
    let mut others = reports.values().filter_map(|report| report.line(server));
    let is_confirmed = |stored: &&Member| others.clone().any(|line| line.name() == stored.name());
    (line_in(leader).or_else(|| line_in(server)))
        .or(stored.filter(is_confirmed))
        .or_else(|| others.next())
        .or(stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_and_the_most_recent_fingerprints_are_kept_until_an_edit() {
        let mut recorded = vec![Fingerprint(1)];
        for file in 1..40 {
            let reported = [file, file + 1].map(Fingerprint);
            recorded = merge_files(&recorded, &reported);
            assert_eq!(merge_files(&recorded, &reported), recorded);
        }
        let expected: Vec<_> = [1].into_iter().chain(26..=40).map(Fingerprint).collect();
        assert_eq!(recorded, expected);
        recorded.push(Fingerprint::UNCONFIRMED);
        let after_return = merge_files(&recorded, &[40, 1].map(Fingerprint));
        assert_eq!(after_return, expected);
        let edited = [Fingerprint(99)];
        assert_eq!(merge_files(&recorded, &edited), edited);
    }
}
