//! The leader: discovery, synchronisation and broadcast.
//!
//! Invariants:
//!
//! * A new epoch is durable on the leader before any learner is synchronised (ZOOKEEPER-1291). The
//!   leader counts itself only when its log and current epoch are durable.
//! * A learner is registered for new proposals in the same step in which its DIFF, TRUNC or SNAP is
//!   chosen, and NEWLEADER is sent on the same stream (ZOOKEEPER-962, 1136, 3104).
//! * Nothing is committed before a quorum has acknowledged NEWLEADER, which covers the entries of
//!   earlier epochs as well (LogCabin issue 44). Entries are committed in order, when a quorum of
//!   voters has acknowledged them as durable to this leader. Acknowledgements to an earlier leader
//!   do not count.
//!
//! | module | content |
//! |---|---|
//! | this one | the leader's state, connecting and disconnecting learners, message dispatch |
//! | [`learner_progress`] | the replication state of one learner |
//! | [`sync`] | from the accepted epochs of a quorum to an established epoch |
//! | [`broadcast`] | proposals, acknowledgements, commits |
//! | [`confirm`] | the proof that this server still leads |
//! | [`membership`] | when the leader begins to serve, and when it proposes a configuration |
//! | [`upgrade`] | raising the feature level, and learners whose release is too old |
//! | [`heartbeat`] | pings, and when the leader steps down |
//! | [`transfer`] | the transfer of the leadership |
//!
//! In ZooKeeper: `Leader` and `LearnerHandler`.

mod broadcast;
mod confirm;
mod heartbeat;
mod learner_progress;
mod membership;
mod sync;
mod transfer;
mod upgrade;

pub use upgrade::RaiseError;

pub use transfer::TransferError;

use super::io::ZabOutput;
use super::links::WaitingLearner;
use super::liveness::disk_lag::DiskLag;
use super::liveness::failure_detector::Contact;
use super::liveness::quorum_watch;
use super::liveness::quorum_watch::QuorumWatch;
use super::local_state::LocalState;
use super::messages::message::{LearnerInfo, Message};
use super::messages::status::{PeerState, Position};
use super::step_down::{StepDown, Transition};
use crate::base::event::Notice;
use crate::base::{
    Epoch, Event, Inventory, LinkId, Mono, Now, Owner, Probe, ReplicaId, ServerId, Zxid,
};
use crate::committed_log::{SnapshotReader, Update};
use learner_progress::{LearnerProgress, SyncStage};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use transfer::LeadershipTransfer;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LeaderPhase {
    /// Waits for the accepted epochs of a quorum.
    Discovery,
    /// The leader and the learners store the new epoch.
    ProposingEpoch,
    /// A quorum has accepted the epoch: the learners get the leader's history.
    Synchronisation,
    Broadcast,
}

/// A learner that serves clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SyncedLearner {
    pub server: ServerId,
    pub observer: bool,
    /// False for observers, and for voters whose incarnation is not admitted yet.
    pub voting: bool,
    pub since: Mono,
    /// The last entry that was sent to the learner.
    pub sent: Zxid,
}

#[derive(Clone, Debug)]
pub struct Leader {
    phase: LeaderPhase,
    epoch: Epoch,
    learners: BTreeMap<LinkId, LearnerProgress>,
    /// The resume point of each member that is away. The leader keeps the later entries,
    /// because a snapshot would disconnect that member's clients.
    absent: BTreeMap<ServerId, Zxid>,
    /// The replicas that have promised the epoch to this leader.
    promised: BTreeSet<ReplicaId>,
    /// The replicas that have stored the epoch and its history.
    synced: BTreeSet<ReplicaId>,
    /// True once the service has received [`Update::Lead`]. A sole voter may be established long
    /// before that.
    serves: bool,
    committed: Zxid,
    next_counter: u32,
    ping_at: Mono,
    /// The number of the last round of pings.
    round: u64,
    /// The zxid of the configuration whose unchanged copy the leader commits before a
    /// reconfiguration, to test that a quorum can still write; see `after_trial`.
    trial_after: Option<Zxid>,
    /// The pending confirmations: the ping round that each waits for, and the commit index at the
    /// time of the request.
    confirming: VecDeque<(u64, Zxid)>,
    elected_at: Mono,
    watch: QuorumWatch,
    /// True if, at the last ping, this server's own disk had stopped making progress.
    is_disk_stalled: bool,
    disk_lag: DiskLag,
    /// The time at which a leader that is removing itself stops waiting for its own disk.
    removal_deadline: Option<Mono>,
    transfer: Option<LeadershipTransfer>,
    /// The last [`Update::RejectGrowth`].
    rejects_growth: bool,
}

impl Leader {
    pub(super) fn new(local: &LocalState, now: Now) -> Leader {
        assert!(local.is_available(), "an unavailable server leads");
        assert!(local.may_lead(), "a server without a vote leads");
        // The members' logs are unknown until they connect, so they may need the whole history.
        let others = local
            .configuration()
            .into_iter()
            .flat_map(|last| last.members.keys())
            .filter(|server| **server != local.me());
        Leader {
            phase: LeaderPhase::Discovery,
            epoch: Epoch::ZERO,
            learners: BTreeMap::new(),
            absent: others
                .map(|server| (*server, local.history.log().floor()))
                .collect(),
            promised: BTreeSet::new(),
            synced: BTreeSet::new(),
            serves: false,
            committed: local.history.delivered(),
            next_counter: 1,
            ping_at: now.mono.plus_ms(local.config.ping_ms()),
            round: 0,
            trial_after: None,
            confirming: VecDeque::new(),
            elected_at: now.mono,
            watch: QuorumWatch::new(now.mono),
            is_disk_stalled: false,
            disk_lag: DiskLag::new(&local.config),
            removal_deadline: None,
            transfer: None,
            rejects_growth: false,
        }
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The last committed zxid. It may not be durable on this server yet.
    pub(super) fn committed(&self) -> Zxid {
        self.committed
    }

    pub(super) fn is_established(&self) -> bool {
        self.phase == LeaderPhase::Broadcast
    }

    pub(super) fn serves(&self) -> bool {
        self.serves
    }

    /// Reacts to a change among the peers, the learners or the configuration.
    pub(super) fn review(
        &mut self,
        local: &mut LocalState,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        self.dismiss_excluded(local, now, out);
        // Learners are accepted only once `has_met_peers` is durable. Otherwise this server could
        // send its first configuration to a peer, restart, and discard it as unused.
        let learners = local
            .epochs
            .durable()
            .has_met_peers
            .then(|| local.links.take_learners());
        for WaitingLearner { link, server, info } in learners.into_iter().flatten() {
            let next = self.accept_learner(local, link, server, info, now, out);
            if next != Transition::None {
                return next;
            }
        }
        self.drop_too_old(local, now, out);
        if !self.is_established() {
            self.choose_epoch(local, now, out);
            if !local
                .expect_configuration()
                .is_quorum(|voter| self.may_count_on(local, voter))
            {
                return if self.phase == LeaderPhase::Synchronisation {
                    Transition::Elect(StepDown::SyncAbandoned)
                } else {
                    Transition::Elect(StepDown::VotesLost)
                };
            }
            return Transition::None;
        }
        if let Some(reason) = quorum_watch::review_statuses(&local.view(), self.epoch) {
            return Transition::Elect(reason);
        }
        self.review_disks(local, now, out);
        match self.reconfigure(local, now, out) {
            Transition::None => self.advance_transfer(local, now, out),
            next => next,
        }
    }

    /// Decides whether the service must reject writes that grow the data. It must if the responsive
    /// voters that have enough disk space do not form a quorum.
    fn review_disks(&mut self, local: &LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let timeout_ms = local.config.quorum_timeout_ms();
        let window_bytes = local.config.limits.window_bytes;
        let is_low = |voter: ReplicaId| {
            if voter == local.replica() {
                return Some(local.disk.is_low());
            }
            let learner = self.learner(voter)?;
            // A learner that lags by more than its window does not count: its disk report is stale.
            let is_responsive = learner.stage >= SyncStage::NewLeaderAcked
                && (learner.sent >= self.committed || learner.has_capacity(window_bytes))
                && learner.is_responsive(timeout_ms, now.mono);
            is_responsive.then_some(learner.is_disk_low)
        };
        let voters = local.expect_configuration();
        // Without a responsive quorum the leader cannot decide, so it keeps its last decision.
        if !voters.is_quorum(|voter| is_low(voter).is_some()) {
            return;
        }
        let rejects = !voters.is_quorum(|voter| is_low(voter) == Some(false));
        if std::mem::replace(&mut self.rejects_growth, rejects) != rejects {
            out.extend(rejects.then(|| Event::Probe(Probe::GrowthRejected).into()));
            out.push(Event::Notice(Notice::GrowthRejected(rejects)).into());
            out.push(Update::RejectGrowth(rejects).into());
        }
    }

    /// True if the replica is this leader, is one of its learners, or is expected to become one.
    fn may_count_on(&self, local: &LocalState, replica: ReplicaId) -> bool {
        replica == local.replica()
            || self.learner(replica).is_some()
            || quorum_watch::is_expected(&local.view(), replica, self.coming_position(local))
    }

    /// This server's position once its pending write is durable. The new epoch lets a voter with a more
    /// recent log follow. A leader that gave up before that would still outrank the voter, and the two
    /// could take turns to fail with a faulty third voter, each without the other.
    fn coming_position(&self, local: &LocalState) -> Position {
        match self.phase {
            LeaderPhase::Discovery | LeaderPhase::ProposingEpoch => local.position(),
            LeaderPhase::Synchronisation | LeaderPhase::Broadcast => Position {
                current: self.epoch,
                ..local.position()
            },
        }
    }

    /// The progress of a replica. A server has at most one accepted link.
    fn learner(&self, replica: ReplicaId) -> Option<&LearnerProgress> {
        self.learners
            .values()
            .find(|learner| learner.replica == replica)
    }

    pub(super) fn add_to(&self, inventory: &mut Inventory) {
        // `absent`, `promised` and `synced` must outlive the links. They end with the leadership.
        #[rustfmt::skip]
        let Leader {
            learners, phase: _, epoch: _, absent: _, promised: _, synced: _, serves: _,
            committed: _, next_counter: _, ping_at: _, round: _, trial_after: _, confirming: _,
            elected_at: _, watch: _, is_disk_stalled: _, disk_lag: _,
            removal_deadline: _, transfer: _, rejects_growth: _,
        } = self;
        inventory.add("learners", Owner::Link, learners.keys());
        for (link, learner) in learners {
            let owner = Owner::OutgoingSnapshot(*link);
            inventory.add_if("learners.transfer", owner, learner.snapshot.is_some());
        }
    }

    pub(super) fn has_link(&self, link: LinkId) -> bool {
        self.learners.contains_key(&link)
    }

    pub(super) fn synced_learners(
        &self,
        local: &LocalState,
    ) -> impl Iterator<Item = SyncedLearner> {
        let configuration = local.expect_configuration();
        self.learners.values().filter_map(|learner| {
            let server = learner.replica.server;
            Some(SyncedLearner {
                server,
                observer: configuration
                    .member(server)
                    .is_none_or(|member| member.observes),
                voting: configuration.is_voter(learner.replica),
                since: learner.up_to_date_at?,
                sent: learner.sent,
            })
        })
    }

    fn links_at(&self, stage: SyncStage) -> Vec<LinkId> {
        self.learners
            .iter()
            .filter(|(_, learner)| learner.stage == stage)
            .map(|(link, _)| *link)
            .collect()
    }

    pub(super) fn state(&self, local: &LocalState) -> PeerState {
        if self.is_established() {
            let epoch = self.epoch;
            return match local.detector.contact() {
                Contact::Live => PeerState::Leading { epoch },
                Contact::Late | Contact::Doubted | Contact::Suspected => {
                    PeerState::LostQuorum { epoch }
                }
            };
        }
        let position = local.position();
        PeerState::Elected { position }
    }

    // --- learners connect and disconnect ------------------------------------------------

    /// Accepts a learner, replacing any older link of the same server. A rejected learner gets no
    /// response, so it retries only after `initLimit`.
    fn accept_learner(
        &mut self,
        local: &mut LocalState,
        link: LinkId,
        server: ServerId,
        info: LearnerInfo,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        let is_other_ensemble = info.ensemble.is_some() && info.ensemble != local.ensemble();
        if is_other_ensemble || !local.is_epoch_plausible(server, info.accepted, now, out) {
            return Transition::None;
        }
        if let Some((&older, _)) = self
            .learners
            .iter()
            .find(|(_, learner)| learner.replica.server == server)
        {
            self.drop_learner(local, older, now, out);
        }
        let incarnation = info.incarnation;
        let replica = ReplicaId {
            server,
            incarnation,
        };
        let status = local.links.peer(server);
        let level_max = status.expect("only peers are accepted").level_max;
        self.learners
            .insert(link, LearnerProgress::new(replica, level_max, now.mono));
        self.info_received(local, link, info.accepted, out)
    }

    /// Forgets a learner whose link has ended.
    pub(super) fn link_down(&mut self, link: LinkId, out: &mut Vec<ZabOutput>) {
        let Some(learner) = self.learners.remove(&link) else {
            return;
        };
        if let Some(zxid) = learner.resume_point()
            && learner.snapshot.is_none()
            && learner.dismissal.is_none()
        {
            self.absent.insert(learner.replica.server, zxid);
        }
        if learner.snapshot.is_some() {
            out.push(Event::Probe(Probe::SnapshotInterrupted).into());
            out.push(
                Update::SnapshotCancel {
                    reader: SnapshotReader::Learner(link),
                }
                .into(),
            );
        }
        if learner.stage == SyncStage::UpToDate {
            let notice = Notice::LearnerDown(learner.replica.server);
            out.push(Event::Notice(notice).into());
        }
    }

    fn drop_learner(
        &mut self,
        local: &mut LocalState,
        link: LinkId,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) {
        local.links.close(link, now.mono, out);
        local.is_changed = true;
        self.link_down(link, out);
    }

    pub(super) fn end(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        while let Some((&link, _)) = self.learners.first_key_value() {
            self.drop_learner(local, link, now, out);
        }
    }

    // --- messages -----------------------------------------------------------------------

    pub(super) fn message(
        &mut self,
        local: &mut LocalState,
        link: LinkId,
        message: Message,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        let Some(learner) = self.learners.get_mut(&link) else {
            return Transition::None;
        };
        learner.last_contact = now.mono;
        // While a learner truncates its log or loads a snapshot, any message counts as progress.
        if learner.stage == SyncStage::Resetting && self.phase != LeaderPhase::Broadcast {
            self.watch.record_progress(now.mono);
        }
        match (message, learner.stage) {
            (
                Message::AckEpoch {
                    promised,
                    current,
                    history,
                },
                SyncStage::EpochSent,
            ) => {
                learner.history = history;
                // Each voter promises only once, so this cannot prolong the wait indefinitely.
                if promised && self.phase == LeaderPhase::ProposingEpoch {
                    self.watch.record_progress(now.mono);
                }
                self.epoch_acked(local, link, promised, current, out)
            }
            (Message::SnapAck { chunks }, SyncStage::Resetting) => {
                if let Some(transfer) = &mut learner.snapshot {
                    transfer.acked = chunks.min(transfer.sent);
                }
                self.request_snapshot_chunks(local, link, out);
                Transition::None
            }
            (Message::AckNewLeader { epoch }, SyncStage::NewLeaderSent) if epoch == self.epoch => {
                learner.stage = SyncStage::NewLeaderAcked;
                self.synced.insert(learner.replica);
                self.newleader_acked(local, link, now, out)
            }
            (Message::Ack { zxid }, stage)
                if stage >= SyncStage::Resetting && zxid <= learner.sent =>
            {
                if stage == SyncStage::Resetting {
                    learner.stage = SyncStage::Syncing;
                }
                if learner.record_ack(zxid) && self.phase != LeaderPhase::Broadcast {
                    self.watch.record_progress(now.mono);
                }
                self.try_commit(local, now, out);
                Transition::None
            }
            (Message::Pong { round, sent }, _) => {
                learner.pong = round;
                learner.ping_sent_at = sent;
                self.count_pongs(local, now, out);
                self.request_confirmation(local, now, out);
                Transition::None
            }
            (Message::DiskLow(is_low), _) => {
                learner.is_disk_low = is_low;
                local.is_changed = true;
                Transition::None
            }
            (Message::App(_), _) if learner.dismissal.is_some() => Transition::None,
            (Message::App(message), SyncStage::UpToDate) => {
                // The server id is not enough. A voter that has lost its disk may have promised a later
                // epoch, whose leader would give its clients' locks to others.
                let is_quorum = local.forms_quorum_with(learner.replica);
                out.push(
                    Update::Message {
                        from: learner.replica.server,
                        message,
                        confirmed: is_quorum.then_some(self.committed),
                    }
                    .into(),
                );
                Transition::None
            }
            (_, _) => {
                out.extend(Event::warning(Probe::UnexpectedFromLearner).map(Into::into));
                self.drop_learner(local, link, now, out);
                Transition::None
            }
        }
    }

    /// The link to a synchronised learner.
    pub(super) fn app_link(&self, server: ServerId) -> Option<LinkId> {
        self.learners
            .iter()
            .find(|(_, learner)| {
                learner.replica.server == server && learner.stage == SyncStage::UpToDate
            })
            .map(|(link, _)| *link)
    }
}
