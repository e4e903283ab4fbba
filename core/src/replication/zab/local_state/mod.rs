//! The state that a server keeps across its roles. [`Epochs`] and [`History`] are its durable part, and
//! this module keeps the links and the epoch record consistent with them.

mod membership;

use super::boot::{Boot, RETIRED};
use super::config::ZabConfig;
use super::epochs::Epochs;
use super::history::{ConfigurationChange, History};
use super::io::ZabOutput;
use super::links::Links;
use super::liveness::candidacy::Candidacy;
use super::liveness::disk_health::DiskHealth;
use super::liveness::failure_detector::FailureDetector;
use super::liveness::peer_view::PeerView;
use super::messages::message::Message;
use super::messages::status::{Origin, Position, Status};
use super::recent_log::{HistoryLimits, Needed};
use crate::base::event::{HaltKind, Notice};
use crate::base::limits::{EPOCH_MAX, EPOCHS_AHEAD_MAX};
use crate::base::{
    EnsembleId, Epoch, Event, FeatureLevel, Inventory, LinkId, Mono, Now, ReplicaId, ServerId, Zxid,
};
use crate::committed_log::{Entry, Lineage};
use crate::members::Configuration;
use crate::replication::log::{EpochRecord, LogCommand};
use membership::Membership;

#[derive(Clone, Debug)]
pub struct LocalState {
    pub(super) config: ZabConfig,
    replica: ReplicaId,
    pub(super) started_at: Mono,
    pub(super) links: Links,
    pub(super) epochs: Epochs,
    pub(super) history: History,
    pub(super) disk: DiskHealth,
    pub(super) detector: FailureDetector,
    pub(super) candidacy: Candidacy,
    pub(super) membership: Membership,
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
            links: Links::new(&config),
            epochs: Epochs::new(&boot),
            history: History::new(boot, limits),
            disk: DiskHealth::default(),
            detector: FailureDetector::new(&config),
            candidacy: Candidacy::default(),
            membership: Membership::new(&config.file),
            is_changed: true,
            config,
        };
        local.membership.was_empty = local.ensemble().is_none();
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
        self.configuration()
            .map_or(FeatureLevel::FIRST, |last| last.level)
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
                .all(|configuration| configuration.is_sole_voter(self.replica))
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
        self.configuration()
            .is_some_and(|last| last.is_voter(self.replica))
    }

    /// True if this replica is a voter in the last delivered configuration. In a joint
    /// configuration, it must be among both the outgoing and the incoming voters.
    pub(super) fn is_full_voter(&self) -> bool {
        let delivered = self.history.last_delivered_configuration();
        delivered.is_some_and(|delivered| delivered.is_full_voter(self.replica))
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
                .is_some_and(|previous| previous.is_voter(self.replica));
            last.is_voter(self.replica) || was_voter && last.zxid > self.history.committed()
        })
    }

    fn configuration_changed(&mut self, out: &mut Vec<ZabOutput>) {
        self.configure_links(out);
        self.save_sole_voter(out);
        let last = self.history.configurations().next().cloned();
        out.extend(last.map(|last| Event::Configuration(last).into()));
    }

    // --- peers ----------------------------------------------------------------------------------

    pub(super) fn add_to(&self, inventory: &mut Inventory) {
        #[rustfmt::skip]
        let LocalState {
            links, candidacy, config: _, replica: _, started_at: _, epochs: _, history: _, disk: _,
            detector: _, membership: _, is_changed: _,
        } = self;
        links.add_to(inventory);
        candidacy.add_to(inventory);
    }

    pub(super) fn view(&self) -> PeerView<'_> {
        PeerView {
            config: &self.config,
            replica: self.replica,
            configuration: self.configuration(),
            level: self.level(),
            may_lead: self.may_lead(),
            links: &self.links,
            candidacy: &self.candidacy,
            detector: &self.detector,
        }
    }

    /// The peers that take part in this server's elections.
    pub(super) fn peers(&self) -> impl Iterator<Item = &Status> {
        self.candidacy.peers(&self.links)
    }

    /// The status of a replica that takes part in this server's elections.
    pub(super) fn peer(&self, replica: ReplicaId) -> Option<&Status> {
        self.candidacy.peer(&self.links, replica)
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
        if self.ensemble().is_some() {
            return None;
        }
        let mut origin = self.config.origin.clone()?;
        if self.history.last() == Zxid::ZERO {
            origin.position = Position::default();
        }
        Some(origin)
    }

    /// True if this server may vote, lead or follow: it has no write in flight, is neither retired
    /// nor claimed, needs no repair, and is not backing off.
    pub(super) fn is_available(&self) -> bool {
        // Invariant 1. Every role begins with a durable log and record, so a crash cannot lower the
        // position that discovery compares. Corrupt files may lack promises and entries.
        !self.epochs.is_unrepaired()
            && !self.is_writing()
            && !self.is_displaced()
            && !self.candidacy.is_backing_off()
    }

    /// True while an entry or the epoch record is not durable.
    pub(super) fn is_writing(&self) -> bool {
        !self.history.is_durable() || self.epochs.is_writing()
    }

    /// False for a configuration that is malformed, or whose level this release does not support.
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
                let kind = HaltKind::Transaction;
                return out.push(ZabOutput::Halt { kind, reason });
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
        self.history.deliverable(committed, self.disk.keeps_up())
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

    /// Copies the ensemble id and the sole-voter flag to the epoch record, because recovery needs
    /// them even if the log is corrupt.
    fn save_membership(&mut self, out: &mut Vec<ZabOutput>) {
        let Some(delivered) = self.history.last_delivered_configuration() else {
            return;
        };
        let ensemble = delivered.ensemble;
        let is_sole_voter = self.sole_voter_flag();
        let change = |record: &mut EpochRecord| {
            record.ensemble = Some(ensemble);
            record.is_sole_voter = is_sole_voter;
        };
        self.epochs.update(change, out);
    }

    fn save_sole_voter(&mut self, out: &mut Vec<ZabOutput>) {
        let is_sole_voter = self.sole_voter_flag();
        let change = |record: &mut EpochRecord| record.is_sole_voter = is_sole_voter;
        self.epochs.update(change, out);
    }

    /// The flag is set once a configuration without another voter is delivered. It is cleared as soon
    /// as one with another voter is logged, so that it is gone before the others can do without this
    /// server.
    fn sole_voter_flag(&self) -> bool {
        let has_other_voter = self
            .configuration()
            .is_some_and(|last| !last.is_sole_voter(self.replica));
        !has_other_voter && (self.is_sole_voter() || self.epochs.newest().is_sole_voter)
    }

    pub(super) fn saved(&mut self, record: EpochRecord, out: &mut Vec<ZabOutput>) {
        let before = self.epochs.mark_durable(record);
        self.is_changed |= record.has_met_peers != before.has_met_peers;
        // The final configuration may have waited for this write.
        self.is_changed |= self.configuration().is_some_and(Configuration::is_joint);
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
            let kind = HaltKind::Operator;
            out.push(ZabOutput::Halt { kind, reason });
        }
    }
}
