//! The state that a server keeps across its roles: identity, promised epochs, the end of the log, the
//! configuration and the links.
//!
//! Invariants: `epochs` and `durable` change only after the disk has confirmed the write (ZOOKEEPER-2307); the
//! epochs never decrease; the configuration is the last one in the log.

use super::boot::{Boot, RETIRED};
use super::config::ZabConfig;
use super::election::Penalty;
use super::epochs::Epochs;
use super::history::{ConfigurationChange, History};
use super::io::ZabOutput;
use super::links::Links;
use super::links::exclusion::Removals;
use super::liveness::failure_detector::FailureDetector;
use super::membership::reconfiguration::waits_for_listed_voters;
use super::messages::message::Message;
use super::messages::status::{Origin, PeerState, Position, Status};
use super::recent_log::{HistoryLimits, Needed};
use crate::base::event::Notice;
use crate::base::limits::{EPOCH_MAX, EPOCHS_AHEAD_MAX};
use crate::base::{
    Addresses, EnsembleId, Epoch, Event, FeatureLevel, Inventory, LinkId, Mono, Now, Output, Owner,
    Probe, ProcessId, ReplicaId, ServerId, Zxid,
};
use crate::committed_log::{Entry, Lineage, Update};
use crate::members::{Configuration, Members};
use crate::replication::log::{EpochRecord, LogCommand};
use std::collections::{BTreeMap, BTreeSet};

/// The change of role that an input has caused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transition {
    None,
    Elect(Probe),
    Lead,
    Follow(ReplicaId),
}

#[derive(Clone, Debug)]
pub struct LocalState {
    pub(super) config: ZabConfig,
    replica: ReplicaId,
    pub(super) started_at: Mono,
    /// See [`bootstrap::remember_members`](super::bootstrap::remember_members).
    pub(super) known_members: BTreeSet<ServerId>,
    pub(super) links: Links,
    pub(super) epochs: Epochs,
    pub(super) history: History,
    /// True if the entries after `durable` are waiting for disk space.
    pub(super) disk_full: bool,
    /// True if entries may be delivered before they are durable on this server.
    pub(super) disk_keeps_up: bool,
    /// True from when this server stops leading because of its slow disk until its log is durable.
    pub(super) is_disk_overdue: bool,
    /// True while the free disk space is below the reserve.
    pub(super) is_disk_low: bool,
    /// The voter to which the leader has transferred the leadership, and until when elections
    /// prefer it.
    pub(super) successor: Option<(ReplicaId, Mono)>,
    /// When the disk last made progress. It is `None` while no write is outstanding.
    pub(super) disk_waiting_since: Option<Mono>,
    /// The end of the backoff after a disk problem. Until then this server takes part in no
    /// election.
    pub(super) backoff_until: Option<Mono>,
    /// The peers that this server does not follow. With `None`, the peer is an abandoned leader
    /// whose last status may be stale, and its next status clears the entry. With a time, the peer
    /// gets no vote either, and its first status after that time clears the entry.
    pub(super) suspects: BTreeMap<ServerId, Option<Mono>>,
    pub(super) penalty: Penalty,
    pub(super) detector: FailureDetector,
    /// The leader processes that this server has rejected because their history lacks entries that
    /// are committed on this server.
    pub(super) contradicting: BTreeMap<ServerId, ProcessId>,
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
    /// A peer, a learner, the configuration or the epoch record has changed since the last
    /// `Zab::review`.
    pub(super) is_changed: bool,
}

impl LocalState {
    pub(super) fn new(
        mut config: ZabConfig,
        boot: Boot,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> LocalState {
        config.file.bind_to(config.process);
        config.file.look_up(&boot.epochs.files);
        let limits = HistoryLimits {
            entries: config.history_entries_max,
            bytes: config.history_bytes_max,
            bytes_for_learners: config.limits.sync_backlog_bytes,
            borrowed_bytes: config.limits.borrowed_backlog_bytes(),
        };
        let replica = boot.replica;
        let mut local = LocalState {
            replica,
            started_at: now.mono,
            known_members: BTreeSet::new(),
            links: Links::new(&config),
            epochs: Epochs::new(&boot),
            history: History::new(boot, limits),
            disk_full: false,
            disk_keeps_up: false,
            is_disk_overdue: false,
            is_disk_low: false,
            successor: None,
            disk_waiting_since: None,
            backoff_until: None,
            suspects: BTreeMap::new(),
            penalty: Penalty::default(),
            detector: FailureDetector::new(&config),
            contradicting: BTreeMap::new(),
            has_claimant: false,
            has_served_as_member: false,
            wanted_lines: config.file.members().clone(),
            is_rewrite_pending: false,
            relayed_addresses: Addresses::new(),
            is_changed: true,
            config,
        };
        local.epochs.update(
            |record| {
                record.server = Some(replica.server);
                record.incarnation = Some(replica.incarnation);
            },
            out,
        );
        local.configuration_changed(out);
        local
    }

    // --- identity and membership --------------------------------------------------------------

    pub(super) fn me(&self) -> ServerId {
        self.replica.server
    }

    pub(super) fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// `None` while this server is empty.
    pub(super) fn ensemble(&self) -> Option<EnsembleId> {
        let in_log = self.configuration().map(|last| last.ensemble);
        in_log.or(self.epochs.durable().ensemble)
    }

    /// The last configuration in the log, committed or not.
    pub(super) fn configuration(&self) -> Option<&Configuration> {
        self.history.configuration()
    }

    /// The feature level of the last configuration in the log, committed or not. A server can
    /// follow this one only if its release supports that level.
    pub(super) fn level(&self) -> FeatureLevel {
        (self.configuration()).map_or(FeatureLevel::FIRST, |last| last.level)
    }

    /// The configuration of a leader, which always has one.
    pub(super) fn expect_configuration(&self) -> &Configuration {
        self.configuration().expect("a leader has a configuration")
    }

    /// True if this replica is a quorum by itself in the delivered configuration and in all later ones.
    pub(super) fn is_sole_voter(&self) -> bool {
        self.history.last_delivered_configuration().is_some()
            && self
                .history
                .configurations()
                .all(|it| it.is_sole_voter(self.replica))
    }

    /// True if `other` is a voter, and forms a quorum with this replica in the delivered configuration
    /// and in all later ones.
    pub(super) fn forms_quorum_with(&self, other: ReplicaId) -> bool {
        self.history.last_delivered_configuration().is_some()
            && self.history.configurations().all(|configuration| {
                configuration.is_voter(other)
                    && configuration.is_quorum_of_two([self.replica, other])
            })
    }

    /// True if this replica counts in the last configuration.
    pub(super) fn is_voter(&self) -> bool {
        (self.configuration()).is_some_and(|last| last.is_voter(self.replica))
    }

    /// True if this replica is a voter in the last delivered configuration. In a joint
    /// configuration, it must be among both the outgoing and the incoming voters.
    pub(super) fn is_settled_voter(&self) -> bool {
        let delivered = self.history.last_delivered_configuration();
        delivered.is_some_and(|delivered| delivered.is_settled_voter(self.replica))
    }

    /// True if this replica may become the leader. A voter may, and so may a removed voter until it
    /// knows that its removal is committed. The removed voter may be the only server that has
    /// logged the removal, in which case no other server can win an election (Raft thesis, section
    /// 4.2.2).
    pub(super) fn may_lead(&self) -> bool {
        let mut configurations = self.history.configurations();
        configurations.next().is_some_and(|last| {
            let was_voter = configurations
                .next()
                .is_some_and(|c| c.is_voter(self.replica));
            last.is_voter(self.replica) || was_voter && last.zxid > self.history.committed()
        })
    }

    /// True if this server was a member and no longer is. Without `reconfigEnabled`, restarting a
    /// server that lists itself counts as a request to add it again.
    pub(super) fn is_removed(&self) -> bool {
        let was_member = self.has_served_as_member
            || self.config.file.reconfig_enabled && self.epochs.durable().was_member;
        let last = self.history.last_delivered_configuration();
        was_member && last.is_some_and(|last| last.member(self.me()).is_none())
    }

    pub(super) fn is_claimed(&self) -> bool {
        (self.has_claimant || self.epochs.newest().is_claimed) && !self.config.file.is_standalone()
    }

    /// True if this server must neither vote nor serve. Either `gamekeeper recover` has replaced
    /// its ensemble, or it is a sole voter that another ensemble lists as a member.
    pub(super) fn is_displaced(&self) -> bool {
        self.is_claimed() || self.epochs.newest().is_retired
    }

    /// Updates the epoch record from the peers' statuses. This server is retired if another
    /// ensemble has replaced its ensemble. It is claimed if it is a sole voter and another ensemble
    /// lists it as a member.
    pub(super) fn check_peers(&mut self, out: &mut Vec<ZabOutput>) {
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
        self.has_claimant = has_claimant;
        // A rejected leader is considered again once it restarts, disconnects or follows another
        // leader, because it may then have caught up.
        self.contradicting.retain(|server, process| {
            let peer = self.links.peer(*server);
            peer.is_some_and(|peer| {
                peer.process == *process && !matches!(peer.state, PeerState::Following { .. })
            })
        });
        let has_peers = self.links.peers().next().is_some();
        let update = |record: &mut EpochRecord| {
            record.has_met_peers |= has_peers;
            record.is_retired |= is_retired;
            record.is_claimed |= is_claimed;
        };
        self.epochs.update(update, out);
    }

    fn configuration_changed(&mut self, out: &mut Vec<ZabOutput>) {
        self.configure_links(out);
        let last = self.history.configurations().next().cloned();
        out.extend(last.map(|last| Event::Configuration(last).into()));
    }

    /// True if `zoo.cfg` is a known file, so that this server uses the addresses in its log.
    pub(super) fn trusts_addresses(&self) -> bool {
        (self.configuration()).is_some_and(|last| self.config.file.trusts(last))
    }

    pub(super) fn configure_links(&mut self, out: &mut Vec<ZabOutput>) {
        out.push(Update::Deployment(self.config.file.deployment()).into());
        let addresses = self.config.file.addresses(self.configuration());
        self.links.configure(self.ensemble(), addresses);
        self.relayed_addresses = self.config.file.relayed_addresses(self.configuration());
        // Servers recognise their deployment by the addresses that they have in common. A server
        // that lists itself with a wildcard address has only its peers' addresses to compare. If
        // its `zoo.cfg` is unchanged, all of those addresses may be out of date, so it skips the
        // check.
        let is_member = (self.configuration()).is_some_and(|last| last.member(self.me()).is_some());
        self.links.checks_deployment =
            !(is_member && self.trusts_addresses() && self.config.file.has_wildcard_line());
        self.configure_removals();
    }

    fn configure_removals(&mut self) {
        let file = &self.config.file;
        let last = self.configuration();
        let members = last.into_iter().flat_map(Configuration::sides).flatten();
        let members: BTreeSet<ServerId> = members.map(|(id, _)| *id).collect();
        let removed = self.history.committed_configuration().into_iter();
        let removed = removed.flat_map(|committed| &committed.removed);
        let removed = removed.filter(|former| !members.contains(&former.server));
        // A removed server misses the return of other servers, so it excludes none.
        let is_member = removed.clone().all(|former| former.server != self.me());
        let removed = removed.filter(|_| is_member);
        let former = removed.clone().filter(|_| file.identifies_peers);
        let former = former.filter_map(|former| {
            let name = former.line.as_ref()?.name();
            Some((former.server, vec![name.into()]))
        });
        let former: Addresses = former.collect();
        let is_file_desired =
            !file.reconfig_enabled || last.is_some_and(|last| waits_for_listed_voters(self, last));
        let desired = file.members().0.keys().filter(|_| is_file_desired);
        self.links.removals = Removals {
            configuration: last.map_or(Zxid::ZERO, |last| last.zxid),
            removed: removed.map(|former| former.server).collect(),
            members,
            desired: desired.copied().collect(),
            reconfig_enabled: file.reconfig_enabled,
            identifies_peers: file.identifies_peers,
        };
        self.links.former = former;
        self.is_changed = true;
    }

    /// True if the configuration has this deployment's addresses: this process took them from the
    /// files, or this server or a peer knows that its file belongs to them.
    pub(super) fn has_own_addresses(&self, configuration: &Configuration) -> bool {
        let own = [Some(self.config.process), self.config.file.deployment()];
        let mut known = self.links.peers().map(|peer| peer.deployment).chain(own);
        configuration.deployment.is_some() && known.any(|id| id == configuration.deployment)
    }

    /// Makes `zoo.cfg` a known file once the committed configuration has this deployment's
    /// addresses. A sole voter must first commit the voters in that file, or a restart would end its
    /// wait for them. Called only while this server serves.
    pub(super) fn record_file(&mut self, out: &mut Vec<ZabOutput>) {
        let file = &self.config.file;
        let mut known = self.epochs.newest().files;
        let Some(last) = self.history.settled_configuration() else {
            return;
        };
        if file.trusts(last) || known != self.epochs.durable().files {
            known.is_disputed = known.is_disputed && !file.conflicts(last).is_empty();
        } else if self.has_own_addresses(last) && !waits_for_listed_voters(self, last) {
            file.record(&mut known, last);
        }
        self.epochs.update(|record| record.files = known, out);
    }

    /// Moves the listeners and rewrites `zoo.cfg` to match the committed configuration. Called only
    /// while this server serves, so that the configuration is known to be current.
    pub(super) fn follow_configuration(&mut self, out: &mut Vec<ZabOutput>) {
        let Some(last) = self.history.settled_configuration() else {
            return;
        };
        if last.is_joint() || last.member(self.me()).is_none() {
            return;
        }
        let file = &self.config.file;
        let lines = file.view(last);
        let version = last.version;
        let mut known = self.epochs.newest().files;
        if file.reconfig_enabled && file.trusts(last) && lines != self.wanted_lines {
            let own = lines.0.get(&self.me());
            if own != self.wanted_lines.0.get(&self.me()) {
                out.extend(own.map(|own| Output::Listen(own.clone()).into()));
            }
            known.add_rewrite(file.fingerprint_of(file.members()));
            known.add_rewrite(file.fingerprint_of(&lines));
            self.wanted_lines = lines;
            self.is_rewrite_pending = true;
        }
        if self.is_rewrite_pending && !known.is_disputed && known == self.epochs.durable().files {
            self.is_rewrite_pending = false;
            let members = self.wanted_lines.clone();
            out.push(Event::RewriteFile { members, version }.into());
        }
        self.has_served_as_member = true;
        self.epochs.update(
            |record| {
                record.was_member = true;
                record.files = known;
            },
            out,
        );
    }

    pub(super) fn file_rewritten(&mut self, members: Members, out: &mut Vec<ZabOutput>) {
        self.config.file.set_members(members);
        self.configure_links(out);
    }

    /// True if the rewrite of `zoo.cfg` has failed.
    pub(super) fn is_file_outdated(&self) -> bool {
        !self.is_rewrite_pending && self.wanted_lines != *self.config.file.members()
    }

    // --- peers ----------------------------------------------------------------------------------

    pub(super) fn add_to(&self, inventory: &mut Inventory) {
        // An entry in `suspects` must outlive the links, until the peer's next status.
        #[rustfmt::skip]
        let LocalState {
            links, contradicting, config: _, replica: _, started_at: _, known_members: _, history: _,
            disk_full: _,
            disk_keeps_up: _, is_disk_overdue: _, is_disk_low: _, successor: _,
            disk_waiting_since: _, backoff_until: _, epochs: _,
            suspects: _, penalty: _, has_claimant: _, has_served_as_member: _,
            wanted_lines: _, is_rewrite_pending: _, relayed_addresses: _, is_changed: _,
            detector: _,
        } = self;
        links.add_to(inventory);
        inventory.add("contradicting", Owner::Peer, contradicting.keys());
    }

    /// The peers that take part in this server's elections.
    pub(super) fn peers(&self) -> impl Iterator<Item = &Status> {
        self.links.peers().filter(|peer| self.takes_part(peer))
    }

    /// The status of a replica that takes part in this server's elections.
    pub(super) fn peer(&self, replica: ReplicaId) -> Option<&Status> {
        let peer = self.links.peer(replica.server)?;
        (peer.replica == replica && self.takes_part(peer)).then_some(peer)
    }

    fn takes_part(&self, peer: &Status) -> bool {
        let is_suspect = peer.state.is_leader() && self.suspects.contains_key(&peer.replica.server);
        !is_suspect && !self.is_contradicted_by(peer)
    }

    /// Prefers a voter in elections, for long enough that the leader can step down and the voter
    /// can notice the election.
    pub(super) fn prefer(&mut self, successor: ReplicaId, now: Mono) {
        self.suspects.remove(&successor.server);
        self.successor = Some((successor, now.plus_ms(2 * self.config.leader_timeout_ms())));
    }

    pub(super) fn is_contradicted_by(&self, peer: &Status) -> bool {
        self.contradicting.get(&peer.replica.server) == Some(&peer.process)
    }

    pub(super) fn status(&self, state: PeerState, sequence: u64) -> Status {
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
            retired: configuration.map_or_else(Vec::new, |last| last.retired.clone()),
            origin: self.origin(),
            state,
            level: self.level(),
            level_max: self.config.level_max,
            members: if configuration.is_some() {
                members().map(|(id, _)| *id).collect()
            } else {
                self.known_members.iter().copied().collect()
            },
            voters: members()
                .filter_map(|(id, member)| member.incarnation.and(Some(*id)))
                .collect(),
            file: file.members().clone(),
            deployment: file.deployment(),
            addresses: self.relayed_addresses.clone(),
            recognised: self.links.recognised(),
            configuration: self.links.removals.configuration,
            excluded: self.links.excluded.iter().copied().collect(),
            has_served: self.has_served_as_member,
        }
    }

    /// True if a peer can plausibly be in this epoch. A peer that claims an implausibly high epoch
    /// has corrupt files or is malicious. A server that has never accepted an epoch has nothing to
    /// compare with, so it allows any epoch up to `EPOCH_MAX`.
    pub(super) fn is_epoch_plausible(
        &self,
        server: ServerId,
        epoch: Epoch,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> bool {
        let known = self.epochs.accepted().max(self.history.last().epoch());
        let likely = known.max(Epoch::of_import(now.wall_ms));
        let limit = match self.epochs.accepted() {
            Epoch::ZERO => EPOCH_MAX,
            _ => EPOCH_MAX.min(likely.0.saturating_add(EPOCHS_AHEAD_MAX)),
        };
        if epoch.0 > limit {
            let notice = Notice::EpochRejected {
                server,
                epoch,
                known,
            };
            out.push(Event::Notice(notice).into());
        }
        epoch.0 <= limit
    }

    pub(super) fn after_ticks(&self, now: Mono, after_ticks: u64) -> Mono {
        now.plus_ms(after_ticks * self.config.tick_ms)
    }

    pub(super) fn send(&self, link: LinkId, message: Message, out: &mut Vec<ZabOutput>) {
        out.push(ZabOutput::Send { link, message });
    }

    // --- the log ----------------------------------------------------------------------------------

    pub(super) fn position(&self) -> Position {
        Position {
            current: self.epochs.current(),
            last: self.history.last(),
        }
    }

    /// The origin of this empty server's imported data. It is zero if corruption has destroyed that
    /// data.
    pub(super) fn origin(&self) -> Option<Origin> {
        let origin = self.config.origin.as_ref();
        let mut origin = origin.filter(|_| self.ensemble().is_none())?.clone();
        if self.history.last() == Zxid::ZERO {
            origin.position = Position::default();
        }
        Some(origin)
    }

    /// True if this server may vote, lead or follow: it has no write in flight, is neither retired
    /// nor claimed, needs no repair, and is not backing off.
    pub(super) fn is_available(&self) -> bool {
        !self.epochs.is_unrepaired()
            && !self.is_writing()
            && !self.is_displaced()
            && self.backoff_until.is_none()
    }

    /// Makes this server unavailable for a backoff period after a failed synchronisation, so that
    /// it does not retry in a tight loop.
    pub(super) fn back_off(&mut self, now: Mono) {
        self.backoff_until = Some(now.plus_ms(self.config.quorum_timeout_ms()));
    }

    /// Stops voting for a peer and following it, until this server has had one quorum timeout to
    /// win an election itself.
    pub(super) fn avoid(&mut self, peer: ServerId, now: Mono) {
        let ms = self.penalty.delay_ms(&self.config, now) + self.config.quorum_timeout_ms();
        self.suspects.insert(peer, Some(now.plus_ms(ms)));
    }

    /// Steps down after a failure that this leader's own network may have caused.
    pub(super) fn step_down_with_penalty(&mut self, reason: Probe, now: Mono) -> Transition {
        self.penalty = self.penalty.after_failure(self, now);
        Transition::Elect(reason)
    }

    /// True while an entry or the epoch record is not durable.
    pub(super) fn is_writing(&self) -> bool {
        !self.history.is_durable() || self.epochs.is_writing()
    }

    /// False for a configuration that does not parse, or whose level this release does not support.
    pub(super) fn can_read(&self, entry: &Entry) -> bool {
        let parsed = entry.configuration();
        parsed.is_ok_and(|found| found.is_none_or(|found| found.level <= self.config.level_max))
    }

    /// Appends an entry to the log on disk and in memory. A configuration that does not parse stops the
    /// server instead.
    pub(super) fn append(&mut self, entry: Entry, out: &mut Vec<ZabOutput>) {
        assert!(
            !self.epochs.is_unrepaired(),
            "an append to an unrepaired log"
        );
        match self.history.append(&entry) {
            Ok(ConfigurationChange::None) => {}
            Ok(ConfigurationChange::Changed) => self.configuration_changed(out),
            Err(error) => {
                let reason = format!("the configuration at zxid {}: {error}", entry.zxid);
                return out.push(ZabOutput::Halt { reason });
            }
        }
        out.push(LogCommand::Append(entry).into());
    }

    /// Removes everything after `after` from the log in memory.
    pub(super) fn truncate(&mut self, after: Zxid, out: &mut Vec<ZabOutput>) {
        if self.history.truncate(after) == ConfigurationChange::Changed {
            self.configuration_changed(out);
        }
    }

    /// Replaces the log and the configuration with the leader's snapshot.
    pub(super) fn reset(&mut self, zxid: Zxid, lineage: Lineage, out: &mut Vec<ZabOutput>) {
        self.history.reset(zxid, lineage);
        self.configuration_changed(out);
        self.save_membership(out);
    }

    /// See [`History::deliverable`].
    pub(super) fn deliverable(&self, committed: Zxid) -> Zxid {
        self.history.deliverable(committed, self.disk_keeps_up)
    }

    /// Delivers the deliverable entries in order. The `needed` entries are retained for other
    /// servers.
    pub(super) fn deliver(&mut self, committed: Zxid, needed: Needed, out: &mut Vec<ZabOutput>) {
        let upto = self.deliverable(committed);
        if self.history.deliver(upto, needed, out) == ConfigurationChange::Changed {
            self.configure_removals();
            self.save_membership(out);
        }
    }

    // --- the epoch record ---------------------------------------------------------------------------

    /// Copies the ensemble id and the sole-voter flag from the last delivered configuration to the
    /// epoch record, because recovery needs them even if the log is corrupt.
    fn save_membership(&mut self, out: &mut Vec<ZabOutput>) {
        let Some(delivered) = self.history.last_delivered_configuration() else {
            return;
        };
        let ensemble = delivered.ensemble;
        let is_sole_voter = delivered.is_sole_voter(self.replica);
        let change = |record: &mut EpochRecord| {
            record.ensemble = Some(ensemble);
            record.is_sole_voter = is_sole_voter;
        };
        self.epochs.update(change, out);
    }

    pub(super) fn saved(&mut self, record: EpochRecord, out: &mut Vec<ZabOutput>) {
        let before = self.epochs.mark_durable(record);
        self.is_changed |= record.has_met_peers != before.has_met_peers;
        if record.files != before.files {
            self.config.file.look_up(&record.files);
            self.configure_links(out);
        }
        if record.accepted > before.accepted {
            out.push(Event::EpochAccepted(record.accepted).into());
        }
        if record.current > before.current {
            out.push(Event::EpochCurrent(record.current).into());
        }
        self.epochs.write_next(out);
        if record.is_retired {
            let reason = RETIRED.to_string();
            out.push(ZabOutput::Halt { reason });
        }
    }
}
