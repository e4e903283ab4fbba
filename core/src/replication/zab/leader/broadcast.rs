//! The broadcast phase: sends proposals, collects acknowledgements, and commits in order.
//!
//! In ZooKeeper: `Leader.propose`, `processAck` and `tryToCommit`.

use super::learner_progress::{LearnerProgress, SyncStage};
use super::{Leader, LeaderPhase};
use crate::base::event::{Notice, Payload};
use crate::base::limits::PROPOSE_BYTES;
use crate::base::{Event, Limit, Now, Offender, Probe, ReplicaId, Zxid};
use crate::committed_log::{Entry, Update};
use crate::replication::zab::io::ZabOutput;
use crate::replication::zab::local_state::LocalState;
use crate::replication::zab::messages::message::Message;
use crate::replication::zab::recent_log::Needed;
use crate::replication::zab::step_down::Transition;

impl Leader {
    /// Appends the next entry of this epoch. [`Leader::replicate`] sends it.
    ///
    /// # Panics
    /// If the entry is a configuration that may not follow the last one.
    pub fn propose(&mut self, local: &mut LocalState, entry: Entry, out: &mut Vec<ZabOutput>) {
        assert!(self.is_established(), "a proposal in {:?}", self.phase);
        local.epochs.assert_current(self.epoch);
        let zxid = entry.zxid;
        let next = Zxid::new(self.epoch, self.next_counter);
        assert_eq!(zxid, next, "the proposal has an unexpected zxid");
        if let Ok(Some(configuration)) = entry.configuration() {
            // Invariant 7. Every configuration but an ensemble's first passes here. The service drafts
            // from the same two configurations, because it has applied all that is delivered.
            let last = local.expect_configuration();
            let committed = local.history.last_delivered_configuration();
            assert!(
                committed.is_some_and(|committed| configuration.may_succeed(last, committed)),
                "{configuration:?} may not follow {last:?} while {committed:?} is committed"
            );
        }
        self.next_counter += 1;
        let payload = Payload::Shared(entry.payload.clone());
        out.push(Event::Proposed { zxid, payload }.into());
        self.disk_lag.record_proposal(&entry);
        local.append(entry, out);
    }

    /// True if [`Leader::replicate`] has something to do.
    pub fn has_unsent(&self, local: &LocalState) -> bool {
        self.learners
            .values()
            .any(|learner| self.is_due(local, learner))
    }

    fn is_due(&self, local: &LocalState, learner: &LearnerProgress) -> bool {
        let lacks_some = learner.sent < self.last_for(local, learner);
        let has_capacity = learner.has_capacity(local.config.limits.window_bytes);
        has_capacity && (lacks_some || learner.stage == SyncStage::Syncing)
            || learner.stage >= SyncStage::Resetting && learner.sent < local.history.log().floor()
    }

    /// The last entry that a learner may have now. An observer gets only what is committed.
    fn last_for(&self, local: &LocalState, learner: &LearnerProgress) -> Zxid {
        if let Some(dismissal) = learner.dismissal {
            dismissal.last
        } else if local.expect_configuration().is_voter(learner.replica) {
            local.history.last()
        } else {
            self.committed
        }
    }

    /// Sends each learner the next log entries until its window is full, followed by NewLeader once
    /// it has been sent the whole history. A learner that needs entries which are no longer in
    /// memory is disconnected and synchronises again.
    pub fn replicate(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let window_bytes = local.config.limits.window_bytes;
        let due = self
            .learners
            .iter()
            .filter(|(_, learner)| self.is_due(local, learner));
        for link in due.map(|(link, _)| *link).collect::<Vec<_>>() {
            let last = self.last_for(local, &self.learners[&link]);
            let learner = self.learners.get_mut(&link).expect("just seen");
            if learner.sent < local.history.log().floor() {
                let peer = Offender::Peer(learner.replica.server);
                out.push(Event::Probe(Probe::LearnerFellBehind).into());
                out.push(Event::Notice(Notice::LimitExceeded(Limit::LearnerBacklog, peer)).into());
                self.drop_learner(local, link, now, out);
                continue;
            }
            // One cursor sends the inherited history and all later proposals. Separate queues could
            // lose the entries that are proposed during a synchronisation (ZOOKEEPER-962).
            let mut next = local
                .history
                .log()
                .after(learner.sent)
                .take_while(|entry| entry.zxid <= last)
                .peekable();
            while next.peek().is_some() && learner.has_capacity(window_bytes) {
                let mut entries = Vec::new();
                let mut bytes = 0;
                while bytes < PROPOSE_BYTES.min(window_bytes)
                    && let Some(entry) = next.next()
                {
                    bytes += size_of::<Entry>() + entry.payload.len();
                    entries.push(entry.clone());
                    learner.sent = entry.zxid;
                }
                learner.record_sent(bytes);
                local.send(link, Message::Propose(entries), out);
            }
            // Invariant 3. NewLeader makes the learner store the epoch, so it must follow the whole
            // history.
            if learner.stage == SyncStage::Syncing && learner.sent >= last {
                learner.stage = SyncStage::NewLeaderSent;
                let epoch = self.epoch;
                let last = learner.sent;
                local.send(link, Message::NewLeader { epoch, last }, out);
            }
        }
    }

    /// Commits what is durable on a quorum.
    pub fn try_commit(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        // Invariant 4. Counting copies must not commit inherited entries; see `establish`.
        if self.phase != LeaderPhase::Broadcast {
            return;
        }
        // Invariants 4 and 6. The quorum is that of the last configuration in the log. With fewer
        // copies, the next leader could gather its promises without meeting the entry.
        let committed = local
            .expect_configuration()
            .quorum_value(|voter| self.held_by(local, voter));
        let committed = self.wait_for_own_disk(local, committed, now);
        if committed > self.committed {
            assert!(
                committed <= local.history.last(),
                "{committed} was never proposed"
            );
            self.committed = committed;
            for (&link, learner) in &self.learners {
                if learner.stage == SyncStage::UpToDate {
                    local.send(link, Message::Commit { zxid: committed }, out);
                }
            }
        }
        self.deliver(local, out);
        self.raise_proposal_limit(local, now, out);
    }

    /// Lets the service propose as much as this server's disk allows.
    pub fn raise_proposal_limit(&mut self, local: &LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        if let Some(bytes) = self.disk_lag.raise_limit(&local.config, now.mono) {
            out.push(Update::ProposalLimit(bytes).into());
        }
    }

    /// True if the other voters form a responsive quorum that is ahead of this server's disk.
    pub fn is_quorum_ahead(&self, local: &LocalState) -> bool {
        local.expect_configuration().is_quorum(|voter| {
            self.held_by(local, voter) > local.history.durable()
                && self
                    .learner(voter)
                    .is_some_and(|learner| !learner.is_stalled)
        })
    }

    /// Returns the zxid to commit. This is normally `reached`, the highest zxid that a quorum has
    /// acknowledged. A leader that is removing itself also waits for its own disk, because its
    /// followers could otherwise apply the removal and leave before the leader has replied to its
    /// clients. The wait delays all writes, so it is limited to one leader timeout in total.
    fn wait_for_own_disk(&mut self, local: &LocalState, reached: Zxid, now: Now) -> Zxid {
        if reached <= local.history.durable()
            || local.disk.is_full()
            || local.expect_configuration().member(local.me()).is_some()
        {
            return reached;
        }
        let deadline = now.mono.plus_ms(local.config.leader_timeout_ms());
        if now.mono < *self.removal_deadline.get_or_insert(deadline) {
            local.history.durable()
        } else {
            reached
        }
    }

    /// Delivers committed entries, and retains those that learners still need.
    pub fn deliver(&mut self, local: &mut LocalState, out: &mut Vec<ZabOutput>) {
        if let Some(last) = local.configuration() {
            self.absent.retain(|id, _| last.members.contains_key(id));
        }
        local.deliver(self.committed, self.needed(local), out);
    }

    /// The delivered entries that the other members still need.
    pub fn needed(&self, local: &LocalState) -> Needed {
        let sent = self
            .learners
            .values()
            .filter(|learner| learner.stage >= SyncStage::Resetting)
            .map(|learner| learner.sent)
            .min();
        let resume_points = self
            .learners
            .values()
            .filter_map(LearnerProgress::resume_point)
            .chain(self.absent.values().copied());
        // A member that is behind the history needs a snapshot anyway, so it retains nothing.
        let acked = resume_points
            .filter(|zxid| *zxid >= local.history.log().floor())
            .min();
        Needed {
            unsent_after: sent.unwrap_or(self.committed),
            unacked_after: acked.unwrap_or(self.committed),
        }
    }

    /// The last zxid that a replica holds durably in this epoch.
    fn held_by(&self, local: &LocalState, replica: ReplicaId) -> Zxid {
        if replica == local.replica() {
            // Invariant 1. An entry that is only in memory would lose this copy in a crash.
            return local.history.durable();
        }
        // Invariants 3 and 4. Before AckNewLeader, the learner's position still has an old epoch,
        // so a log without these entries could outrank it. `acked` ends with its link, so no
        // acknowledgement to an earlier leader, or from a lost disk, counts.
        let learner = self.learner(replica);
        let learner = learner.filter(|learner| learner.stage >= SyncStage::NewLeaderAcked);
        learner.map_or(Zxid::ZERO, |learner| learner.acked)
    }

    /// Handles an advance of the leader's durable zxid.
    pub fn log_durable(
        &mut self,
        local: &mut LocalState,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        self.disk_lag.record_durable(local.history.durable());
        if self.phase == LeaderPhase::Broadcast {
            out.push(
                Event::Acked {
                    zxid: local.history.durable(),
                }
                .into(),
            );
            self.try_commit(local, now, out);
        } else {
            self.watch.record_progress(now.mono);
            self.establish(local, now, out);
        }
        Transition::None
    }

    /// Handles a durable epoch record on the leader.
    pub fn epochs_durable(
        &mut self,
        local: &mut LocalState,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        match self.phase {
            LeaderPhase::ProposingEpoch if local.epochs.accepted() == self.epoch => {
                self.watch.record_progress(now.mono);
                self.promised.insert(local.replica());
                self.begin_sync(local, out);
            }
            LeaderPhase::Synchronisation => self.establish(local, now, out),
            LeaderPhase::Discovery | LeaderPhase::ProposingEpoch | LeaderPhase::Broadcast => {}
        }
        Transition::None
    }
}
