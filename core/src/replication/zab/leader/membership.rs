//! When an established leader begins to serve, and when it proposes a configuration.
//!
//! Invariant: a configuration is drafted only while the previous one is committed, so at most one
//! reconfiguration is in flight.

use super::Leader;
use super::learner_progress::SyncStage;
use crate::base::{Now, ReplicaId};
use crate::committed_log::Update;
use crate::members::Configuration;
use crate::replication::zab::ZabOutput;
use crate::replication::zab::local_state::{LocalState, Transition};
use crate::replication::zab::reconfiguration::{next_configuration, waits_for_listed_voters};

impl Leader {
    /// Performs the next step of a reconfiguration. Called on an established leader after every
    /// change.
    pub fn reconfigure(
        &mut self,
        local: &mut LocalState,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        let learners = self.learners.values();
        let synced = learners.filter(|learner| learner.stage >= SyncStage::NewLeaderAcked);
        let synced = synced
            .map(|learner| learner.replica)
            .chain([local.replica()]);
        let synced: Vec<ReplicaId> = synced.collect();
        if let Some(current) = local.delivered_configuration() {
            if !current.is_voter(local.replica()) {
                return Transition::Elect("leader is no longer a voter");
            }
            let next = next_configuration(local, current, &synced);
            if self.serves {
                let next = self.after_trial(current, next);
                out.extend(next.map(|next| Update::Configure(next).into()));
            } else if !waits_for_listed_voters(local, current)
                || next.as_ref().is_some_and(Configuration::is_joint)
            {
                self.serve(local, next, now, out);
            }
        }
        let synced = synced.iter().map(|r| (r.server, r.incarnation));
        out.push(Update::Synced(synced.collect()).into());
        Transition::None
    }

    /// Returns the configuration to propose. Before a joint configuration, the leader proposes an
    /// unchanged copy of the current one as a trial, whose commit shows that a quorum of the
    /// current voters can still write. The trial is needed because a joint configuration that
    /// cannot be committed blocks all writes. That could happen if, for example, one voter's disk
    /// has just failed and another voter has restarted with an empty disk.
    fn after_trial(
        &mut self,
        current: &Configuration,
        next: Option<Configuration>,
    ) -> Option<Configuration> {
        if !next.as_ref().is_some_and(Configuration::is_joint) {
            self.trial_after = None;
        } else if *self.trial_after.get_or_insert(current.zxid) == current.zxid {
            return Some(current.clone());
        }
        next
    }

    /// Lets the service lead, with `configuration` as its first proposal, and lets the learners serve.
    fn serve(
        &mut self,
        local: &mut LocalState,
        configuration: Option<Configuration>,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) {
        self.serves = true;
        let (epoch, elected_at) = (self.epoch, self.elected_at);
        out.push(
            Update::Lead {
                epoch,
                elected_at,
                configuration,
            }
            .into(),
        );
        for link in self.links_at(SyncStage::NewLeaderAcked) {
            self.send_up_to_date(local, link, now, out);
        }
        self.count_pongs(local, now, out);
    }
}
