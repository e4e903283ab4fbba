//! Confirms that this server still leads, as Raft's ReadIndex does. `sync`, session leases and expiries
//! depend on it: without it, a deposed leader would vouch for stale data and for locks that have moved.
//!
//! In ZooKeeper: `Leader.processSync`, which does not ask a quorum.

use super::Leader;
use super::heartbeat::build_ping;
use super::learner_progress::SyncStage;
use crate::base::{Mono, Now};
use crate::committed_log::Update;
use crate::replication::zab::io::ZabOutput;
use crate::replication::zab::local_state::LocalState;

impl Leader {
    /// Starts a round of pings; see [`Command::Confirm`](crate::committed_log::Command::Confirm).
    pub fn confirm(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        // Only a ping from after the request proves anything. An earlier pong may come from a voter
        // that has since promised a later epoch, whose writes `committed` lacks.
        self.round += 1;
        self.confirming.push_back((self.round, self.committed));
        self.count_pongs(local, now, out);
        self.request_confirmation(local, now, out);
    }

    /// Pings the learners for the latest pending confirmation, unless they owe too many replies.
    pub fn request_confirmation(&mut self, local: &LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let Some(&(needed, _)) = self.confirming.back() else {
            return;
        };
        // A later periodic ping has reached every link, and serves the confirmation too.
        if needed < self.round {
            return;
        }
        for (&link, learner) in &mut self.learners {
            if learner.try_confirming_ping(self.round) {
                let message = build_ping(local, self.round, now);
                out.push(ZabOutput::Send { link, message });
            }
        }
    }

    /// The round and the send time of the last ping that a quorum has acknowledged.
    pub fn last_confirmed_ping(&self, local: &LocalState, now: Now) -> (u64, Mono) {
        local.expect_configuration().quorum_value(|voter| {
            if voter == local.replica() {
                return (self.round, now.mono);
            }
            let learner = self
                .learner(voter)
                .filter(|learner| learner.stage == SyncStage::UpToDate);
            learner
                .map(|learner| (learner.pong, learner.ping_sent_at))
                .unwrap_or_default()
        })
    }

    /// Reports to the service the confirmation rounds that a quorum has acknowledged.
    pub fn count_pongs(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let (reached, confirmed_at) = self.last_confirmed_ping(local, now);
        while let Some((_, committed)) =
            self.confirming.pop_front_if(|(round, _)| *round <= reached)
        {
            out.push(Update::Confirmed { committed }.into());
        }
        if self.serves {
            let at = confirmed_at;
            let committed = self.committed;
            out.push(Update::HeartbeatAcked { at, committed }.into());
        }
    }
}
