//! A server's place in its ensemble, and the state of its `zoo.cfg`.

use super::LocalState;
use crate::base::identity::{Identity, OwnIdentity};
use crate::base::{Addresses, EnsembleId, Event, Output, ServerId, Zxid};
use crate::committed_log::Update;
use crate::members::{Configuration, Members};
use crate::replication::log::EpochRecord;
use crate::replication::zab::config::server_file::ServerFile;
use crate::replication::zab::io::ZabOutput;
use crate::replication::zab::links::Links;
use crate::replication::zab::links::OwnEnsemble;
use crate::replication::zab::links::exclusion::Removals;
use crate::replication::zab::messages::status::{PeerState, Status};
use std::collections::BTreeSet;

#[derive(Clone, Debug)]
pub struct Membership {
    /// The peers whose ensemble has listed this empty server as a member. Each prevents a bootstrap.
    known_members: BTreeSet<ServerId>,
    /// This process has started without an ensemble.
    pub(super) was_empty: bool,
    /// The peers that may have expected this server's lost disk at its IP address. They are forgotten once
    /// it belongs to an ensemble with other voters.
    expected_by: BTreeSet<ServerId>,
    /// A connected server of another ensemble lists this sole voter as a member.
    has_claimant: bool,
    /// This process has served as a member.
    has_served_as_member: bool,
    /// The `server.N` lines that `zoo.cfg` should have. The listeners use the ports in these lines.
    wanted_lines: Members,
    /// True until `wanted_lines` is durably a known file. `zoo.cfg` is rewritten only then, so that
    /// a restarted server does not mistake its own rewrite for an edit.
    is_rewrite_pending: bool,
    /// The addresses in this server's status. They are cached, because the status is computed far
    /// more often than the file or the configuration changes.
    relayed_addresses: Addresses,
}

impl Membership {
    pub fn new(file: &ServerFile) -> Membership {
        Membership {
            known_members: BTreeSet::new(),
            was_empty: false,
            expected_by: BTreeSet::new(),
            has_claimant: false,
            has_served_as_member: false,
            wanted_lines: file.members().clone(),
            is_rewrite_pending: false,
            relayed_addresses: Addresses::new(),
        }
    }

    pub fn known_members(&self) -> &BTreeSet<ServerId> {
        &self.known_members
    }

    pub fn expected_by(&self) -> &BTreeSet<ServerId> {
        &self.expected_by
    }

    /// Adds known members, and forgets the peers that report that they are empty.
    pub fn update_known_members(&mut self, members: Vec<ServerId>, links: &Links) {
        self.known_members.extend(members);
        for empty in links.peers().filter(|peer| peer.ensemble.is_none()) {
            self.known_members.remove(&empty.replica.server);
            self.expected_by.remove(&empty.replica.server);
        }
    }
}

impl LocalState {
    /// True if this server was a member and no longer is. Without `reconfigEnabled`, restarting a
    /// server that lists itself counts as a request to add it again.
    pub fn is_removed(&self) -> bool {
        let was_member = self.membership.has_served_as_member
            || self.config.file.reconfig_enabled && self.epochs.durable().was_member;
        let last = self.history.last_delivered_configuration();
        was_member && last.is_some_and(|last| last.member(self.me()).is_none())
    }

    pub fn is_claimed(&self) -> bool {
        (self.membership.has_claimant || self.epochs.newest().is_claimed)
            && !self.config.file.is_standalone()
    }

    /// Records that `peer` has expected another process at this server's IP address, unless nothing suggests that
    /// this server is the same member with a new disk.
    pub fn record_expectation(&mut self, peer: ServerId, has_other_voters: bool) {
        let file = &self.config.file;
        let may_be_member = file.reconfig_enabled || !file.has_wildcard_line();
        // An ensemble without other voters cannot serve, but its observers may have the last copy of the data.
        let is_at_risk = has_other_voters || file.reconfig_enabled && self.ensemble().is_none();
        if self.membership.was_empty && may_be_member && is_at_risk && !file.is_standalone() {
            self.is_changed |= self.membership.expected_by.insert(peer);
        }
    }

    /// True if this process has bootstrapped alone, although another ensemble may count on it. That is not
    /// stored, so that a restart frees a server of another deployment.
    pub fn is_expected_elsewhere(&self) -> bool {
        !self.membership.expected_by.is_empty() && self.is_sole_voter()
    }

    /// True if this server must neither vote nor serve. Either `gamekeeper recover` has replaced
    /// its ensemble, or it is a sole voter that another ensemble lists as a member, or may do so.
    pub fn is_displaced(&self) -> bool {
        self.is_claimed() || self.is_expected_elsewhere() || self.epochs.newest().is_retired
    }

    /// Updates the epoch record from the peers' statuses. This server is retired if another
    /// ensemble has replaced its ensemble. It is claimed if it is a sole voter and another ensemble
    /// lists it as a member.
    pub fn check_peers(&mut self, out: &mut Vec<ZabOutput>) {
        let mut is_retired = false;
        let mut is_claimed = false;
        let mut has_claimant = false;
        for (peer, has_dialled) in self.links.other_ensemble_peers() {
            let is_excluded = self.links.excluded.contains(&peer.replica.server);
            if is_excluded && self.config.file.identifies_peers {
                continue;
            }
            is_retired |= self
                .ensemble()
                .is_some_and(|own| peer.retired.contains(&own));
            let is_alone = |own: &Configuration| {
                own.is_sole_voter(self.replica)
                    && peer.ensemble.is_some_and(|id| !own.retired.contains(&id))
            };
            let claims = has_dialled
                && peer.members.contains(&self.me())
                // Ignore an ensemble whose only voter is this server, because it can never serve.
                && peer.voters.iter().any(|voter| *voter != self.me())
                && self.configuration().is_some_and(is_alone);
            has_claimant |= claims;
            // Store the claim only if the other ensemble has a leader. Otherwise the peer may be a
            // leftover of an abandoned ensemble.
            is_claimed |= claims
                && matches!(
                    peer.state,
                    PeerState::Leading { .. } | PeerState::Following { .. }
                );
        }
        self.membership.has_claimant = has_claimant;
        if self
            .configuration()
            .is_some_and(|own| !own.is_sole_voter(self.replica))
        {
            self.membership.expected_by.clear();
        }
        self.candidacy.forget_rejections(&self.links);
        let has_peers = self.links.peers().next().is_some();
        let update = |record: &mut EpochRecord| {
            record.has_met_peers |= has_peers;
            record.is_retired |= is_retired;
            record.is_claimed |= is_claimed;
        };
        self.epochs.update(update, out);
    }

    /// True if `zoo.cfg` is a known file, so that this server uses the addresses in its log.
    pub fn trusts_addresses(&self) -> bool {
        self.configuration()
            .is_some_and(|last| self.config.file.trusts(last))
    }

    pub fn configure_links(&mut self, out: &mut Vec<ZabOutput>) {
        out.push(Update::Deployment(self.config.file.deployment()).into());
        let addresses = self.config.file.addresses(self.configuration());
        self.membership.relayed_addresses =
            self.config.file.relayed_addresses(self.configuration());
        self.links.configure(OwnEnsemble {
            id: self.ensemble(),
            addresses,
            deployment: self.config.file.deployment(),
            has_wildcard_line: self.config.file.has_wildcard_line(),
        });
        self.configure_removals();
        out.push(Output::Identity(self.own_identity().into()).into());
    }

    fn own_identity(&self) -> OwnIdentity {
        OwnIdentity {
            identity: Identity {
                process: self.config.process,
                incarnation: self.replica.incarnation,
                ensemble: self.ensemble(),
                deployment: self.config.file.deployment(),
                has_other_voters: self
                    .configuration()
                    .is_some_and(|own| !own.is_sole_voter(self.replica)),
            },
            retired: self.retired(),
            line: self.config.file.members().0.get(&self.me()).cloned(),
        }
    }

    /// The ensembles that this server's ensemble has replaced.
    fn retired(&self) -> Vec<EnsembleId> {
        self.configuration()
            .map_or_else(Vec::new, |last| last.retired.clone())
    }

    pub(super) fn configure_removals(&mut self) {
        let file = &self.config.file;
        let last = self.configuration();
        let members: BTreeSet<ServerId> = last
            .into_iter()
            .flat_map(Configuration::sides)
            .flatten()
            .map(|(id, _)| *id)
            .collect();
        let mut removed: Vec<_> = self
            .history
            .committed_configuration()
            .into_iter()
            .flat_map(|committed| &committed.removed)
            .filter(|former| !members.contains(&former.server))
            .collect();
        // A removed server misses the return of other servers, so it excludes none.
        if removed.iter().any(|former| former.server == self.me()) {
            removed.clear();
        }
        let mut addresses = Addresses::new();
        for former in &removed {
            if file.identifies_peers
                && let Some(line) = &former.line
            {
                addresses.insert(former.server, vec![line.name().into()]);
            }
        }
        let is_file_desired =
            !file.reconfig_enabled || last.is_some_and(|last| self.waits_for_listed_voters(last));
        let desired = if is_file_desired {
            file.members().0.keys().copied().collect()
        } else {
            BTreeSet::new()
        };
        let removals = Removals {
            configuration: last.map_or(Zxid::ZERO, |last| last.zxid),
            removed: removed.iter().map(|former| former.server).collect(),
            members,
            desired,
            reconfig_enabled: file.reconfig_enabled,
            identifies_peers: file.identifies_peers,
        };
        self.links.configure_removals(removals, addresses);
        self.is_changed = true;
    }

    /// True if the configuration has this deployment's addresses: this process took them from the
    /// files, or this server or a peer knows that its file belongs to them.
    pub fn has_own_addresses(&self, configuration: &Configuration) -> bool {
        let own = [Some(self.config.process), self.config.file.deployment()];
        let mut known = self.links.peers().map(|peer| peer.deployment).chain(own);
        configuration.deployment.is_some() && known.any(|id| id == configuration.deployment)
    }

    /// Makes `zoo.cfg` a known file once the committed configuration has this deployment's
    /// addresses. A sole voter must first commit the voters in that file, or a restart would end its
    /// wait for them. Called only while this server serves.
    pub fn record_file(&mut self, out: &mut Vec<ZabOutput>) {
        let file = &self.config.file;
        let mut known = self.epochs.newest().files;
        let Some(last) = self.history.last_configuration_if_delivered() else {
            return;
        };
        if file.trusts(last) || known != self.epochs.durable().files {
            known.is_disputed = known.is_disputed && !file.conflicts(last).is_empty();
        } else if self.has_own_addresses(last) && !self.waits_for_listed_voters(last) {
            file.record(&mut known, last);
        }
        self.epochs.update(|record| record.files = known, out);
    }

    /// Moves the listeners and rewrites `zoo.cfg` to match the committed configuration. Called only
    /// while this server serves, so that the configuration is known to be current.
    pub fn follow_configuration(&mut self, out: &mut Vec<ZabOutput>) {
        let Some(last) = self.history.last_configuration_if_delivered() else {
            return;
        };
        if last.is_joint() || last.member(self.me()).is_none() {
            return;
        }
        let file = &self.config.file;
        let lines = file.view(last);
        let version = last.version;
        let mut known = self.epochs.newest().files;
        if file.reconfig_enabled && file.trusts(last) && lines != self.membership.wanted_lines {
            let own = lines.0.get(&self.me());
            if own != self.membership.wanted_lines.0.get(&self.me()) {
                out.extend(own.map(|own| Output::Listen(own.clone()).into()));
            }
            known.add_rewrite(file.fingerprint_of(file.members()));
            known.add_rewrite(file.fingerprint_of(&lines));
            self.membership.wanted_lines = lines;
            self.membership.is_rewrite_pending = true;
        }
        if self.membership.is_rewrite_pending
            && !known.is_disputed
            && known == self.epochs.durable().files
        {
            self.membership.is_rewrite_pending = false;
            let members = self.membership.wanted_lines.clone();
            out.push(Event::RewriteFile { members, version }.into());
        }
        self.membership.has_served_as_member = true;
        self.epochs.update(
            |record| {
                record.was_member = true;
                record.files = known;
            },
            out,
        );
    }

    pub fn file_rewritten(&mut self, members: Members, out: &mut Vec<ZabOutput>) {
        self.config.file.set_members(members);
        self.configure_links(out);
    }

    /// True if the rewrite of `zoo.cfg` has failed.
    pub fn is_file_outdated(&self) -> bool {
        !self.membership.is_rewrite_pending
            && self.membership.wanted_lines != *self.config.file.members()
    }

    pub fn status(&self, state: PeerState, sequence: u64) -> Status {
        let file = &self.config.file;
        let configuration = self.configuration();
        let members = || {
            configuration
                .into_iter()
                .flat_map(Configuration::sides)
                .flatten()
        };
        Status {
            process: self.config.process,
            sequence,
            replica: self.replica,
            ensemble: self.ensemble(),
            retired: self.retired(),
            origin: self.origin(),
            state,
            level: self.level(),
            level_max: self.config.level_max,
            members: if configuration.is_some() {
                members().map(|(id, _)| *id).collect()
            } else {
                self.membership.known_members.iter().copied().collect()
            },
            voters: members()
                .filter_map(|(id, member)| member.incarnation.and(Some(*id)))
                .collect(),
            file: file.members().clone(),
            deployment: file.deployment(),
            addresses: self.membership.relayed_addresses.clone(),
            recognised: self.links.recognised(),
            configuration: self.links.configuration(),
            excluded: self.links.excluded.iter().copied().collect(),
            has_served: self.membership.has_served_as_member,
        }
    }

    /// True if this leader is the sole voter and must not serve until the other voters in its file have
    /// joined it. With `reconfigEnabled`, it does not wait if the file is older than the configuration.
    pub fn waits_for_listed_voters(&self, current: &Configuration) -> bool {
        let file = &self.config.file;
        let is_awaited = |id: &ServerId| *id != self.me() && !self.is_line_outdated(current, *id);
        current.is_sole_voter(self.replica())
            && file.roles().voters.iter().any(is_awaited)
            && !(file.reconfig_enabled && file.trusts(current))
    }

    /// True if this server's file lists `voter` only because the file predates the `reconfig` that
    /// removed that voter. The addresses must match, because the same server id at another
    /// address may belong to another ensemble.
    fn is_line_outdated(&self, current: &Configuration, voter: ServerId) -> bool {
        let file = &self.config.file;
        // `gamekeeper recover` discards all addresses, and takes the membership from the file.
        let is_recovered = !current.retired.is_empty() && current.deployment.is_none();
        let removed = current.removed.iter().find(|former| former.server == voter);
        let stored = removed.and_then(|former| former.line.as_ref());
        let lines = stored.zip(file.members().0.get(&voter));
        file.reconfig_enabled && !is_recovered && lines.is_some_and(|(a, b)| a.name() == b.name())
    }
}
