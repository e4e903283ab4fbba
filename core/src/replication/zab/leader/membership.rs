//! Decides when an established leader begins to serve, and when it proposes a configuration.
//!
//! [`Configuration::may_succeed`] says which configuration may follow which, and `Leader::propose` asserts
//! it. Three sources draft configurations: this module, [`upgrade`](super::upgrade), and
//! `service::proposer::reconfig` for clients. The service orders them, and drops a draft whose predecessor
//! is no longer the last configuration. Admission and the trial only delay a change, for the sake of liveness.

use super::Leader;
use super::learner_progress::{Dismissal, SyncStage};
use crate::base::{Incarnation, Now, ReplicaId, ServerId, Zxid};
use crate::committed_log::Update;
use crate::members::Configuration;
use crate::replication::zab::io::ZabOutput;
use crate::replication::zab::local_state::LocalState;
use crate::replication::zab::membership::reconfiguration::next_configuration;
use crate::replication::zab::step_down::{StepDown, Transition};
use std::collections::BTreeMap;

impl Leader {
    /// Performs the next step of a reconfiguration. Called on an established leader after every
    /// change.
    pub fn reconfigure(
        &mut self,
        local: &mut LocalState,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        let synced: Vec<ReplicaId> = self
            .learners
            .values()
            .filter(|learner| {
                learner.stage >= SyncStage::NewLeaderAcked && learner.dismissal.is_none()
            })
            .map(|learner| learner.replica)
            .chain([local.replica()])
            .collect();
        let admissible: BTreeMap<_, _> = synced
            .iter()
            .filter(|replica| self.is_admissible(local, **replica))
            .map(|replica| (replica.server, replica.incarnation))
            .collect();
        // A client's `reconfig` has no trial, so it must not rely on a stalled server. Nor may it
        // rely on a server whose status is missing, because the final configuration may have to
        // wait for that status.
        let mut healthy = admissible.clone();
        let stalled = self
            .learners
            .values()
            .filter(|learner| learner.is_stalled || local.peer(learner.replica).is_none())
            .map(|learner| learner.replica.server);
        for server in stalled.chain(self.is_disk_stalled.then(|| local.me())) {
            healthy.remove(&server);
        }
        // Invariant 7. Only the quorums of consecutive configurations overlap, so the leader's
        // draft waits for the commit of the last. The epoch must be established too, or an earlier
        // leader's competing configuration could still win (the Raft membership bug of 2015).
        if let Some(current) = local.history.last_configuration_if_delivered() {
            if !current.is_voter(local.replica()) {
                return Transition::Elect(StepDown::LeaderIsNoVoter);
            }
            let next = next_configuration(local, current, &synced, &admissible);
            if self.serves {
                let next = self.after_trial(local, current, next, now);
                out.extend(next.map(|next| Update::Configure(Box::new(next)).into()));
            } else if !local.waits_for_listed_voters(current)
                || next
                    .as_ref()
                    .is_some_and(|next| !next.is_sole_voter(local.replica()))
            {
                self.serve(local, next, healthy.clone(), now, out);
            }
        }
        out.push(
            Update::Synced {
                synced: healthy,
                excluded: local.links.connected_but_excluded(),
            }
            .into(),
        );
        Transition::None
    }

    /// Schedules [`Leader::reconfigure`] if a server has stalled or recovered, or if a trial or a
    /// returning server is waiting for acknowledgements. Called at every ping.
    pub fn detect_stalls(&mut self, local: &mut LocalState, now: Now) {
        for learner in self.learners.values_mut() {
            local.is_changed |= learner.detect_stall(self.committed, &local.config, now.mono);
        }
        let waited_ms = local.disk.waiting_since().map(|at| now.mono.ms_since(at));
        let is_stalled = waited_ms >= Some(local.config.disk_stall_ms());
        local.is_changed |= std::mem::replace(&mut self.is_disk_stalled, is_stalled) != is_stalled;
        let current = local.expect_configuration();
        let is_returning = current.members.keys().any(|id| current.was_removed(*id));
        local.is_changed |= self.trial_after.is_some() || is_returning;
    }

    /// True if a server that is caught up may become a voter.
    ///
    /// Suppose that server S was removed and then added again. A voter that has missed the second
    /// reconfiguration still excludes S. If peers are identified by certificates, that voter also
    /// ignores S's own claim to be a member again, so a quorum that needs both the voter and S
    /// could not elect a leader. A new voter must therefore have logged the current membership, and
    /// S votes only once every voter has logged it too. A sole voter has no voter to inform.
    fn is_admissible(&self, local: &LocalState, replica: ReplicaId) -> bool {
        let current = local.expect_configuration();
        let is_informed = |server: ServerId| {
            server == local.me()
                || self.learners.values().any(|learner| {
                    learner.replica.server == server && learner.acked >= current.version
                })
        };
        let is_return_known = || {
            current.member(replica.server).is_some()
                && current
                    .members
                    .iter()
                    .all(|(server, member)| member.incarnation.is_none() || is_informed(*server))
        };
        let was_removed = current.was_removed(replica.server);
        if current.is_voter(replica) {
            true
        } else if local.config.file.identifies_peers && !current.is_sole_voter(local.replica()) {
            is_informed(replica.server) && (!was_removed || is_return_known())
        } else {
            // The acknowledgement of its return shows that the server's disk works.
            !was_removed || is_informed(replica.server)
        }
    }

    /// Stops serving the learners that this leader excludes, and closes their links once their
    /// [`Dismissal`] allows it. The link of a learner that is still synchronising is closed
    /// immediately.
    pub fn dismiss_excluded(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let mut due = Vec::new();
        for (link, learner) in &mut self.learners {
            if local.links.excluded.contains(&learner.replica.server) {
                let committed = local.history.committed_configuration();
                learner.dismissal.get_or_insert(Dismissal {
                    last: committed.map_or(Zxid::ZERO, |committed| committed.zxid),
                    deadline: local.config.after_ticks(now.mono, local.config.sync_limit),
                });
            }
            if let Some(Dismissal { last, deadline }) = learner.dismissal
                && (learner.stage != SyncStage::UpToDate
                    || learner.acked >= last
                    || deadline <= now.mono)
            {
                due.push(*link);
            }
        }
        for link in due {
            self.drop_learner(local, link, now, out);
        }
    }

    /// Returns the configuration to propose. Before a joint configuration, the leader proposes an
    /// unchanged copy of the current one as a trial, and waits until majorities of both the current
    /// and the new voters have acknowledged it. The trial is needed because a joint configuration
    /// that cannot be committed blocks all writes. That could happen if, for example, one voter's
    /// disk has just failed and another voter has restarted with an empty disk.
    fn after_trial(
        &mut self,
        local: &LocalState,
        current: &Configuration,
        next: Option<Configuration>,
        now: Now,
    ) -> Option<Configuration> {
        if !next.as_ref().is_some_and(Configuration::is_joint) {
            self.trial_after = None;
        } else if *self.trial_after.get_or_insert(current.zxid) == current.zxid {
            return Some(current.clone());
        }
        let has_acked = |voter| {
            let acked = self
                .learner(voter)
                .filter(|learner| learner.is_responsive(local.config.leader_timeout_ms(), now.mono))
                .map(|learner| learner.acked);
            voter == local.replica() && local.history.durable() >= current.zxid
                || acked >= Some(current.zxid)
        };
        next.filter(|next| !next.is_joint() || next.is_quorum(has_acked))
    }

    /// Notifies the service that this server leads, and sends UpToDate to the synchronised
    /// learners. `configuration`, if given, must be the service's first proposal.
    fn serve(
        &mut self,
        local: &mut LocalState,
        configuration: Option<Configuration>,
        synced: BTreeMap<ServerId, Incarnation>,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) {
        self.serves = true;
        let epoch = self.epoch;
        let elected_at = self.elected_at;
        out.push(
            Update::Lead {
                epoch,
                elected_at,
                configuration: configuration.map(Box::new),
                synced,
            }
            .into(),
        );
        for link in self.links_at(SyncStage::NewLeaderAcked) {
            self.send_up_to_date(local, link, now, out);
        }
        self.count_pongs(local, now, out);
    }
}
