//! Pings: which learners are alive, whether a quorum still follows, and confirmation rounds.
//!
//! In ZooKeeper: the loop of `Leader.lead`, and `Leader.processSync`, which asks no quorum.

use super::learner_progress::SyncStage;
use super::{Leader, LeaderPhase};
use crate::base::{Event, LinkId, Mono, Now, ReplicaId};
use crate::committed_log::Update;
use crate::replication::zab::ZabOutput;
use crate::replication::zab::local_state::{LocalState, Transition};
use crate::replication::zab::message::Message;

impl Leader {
    /// At once while a learner lacks entries, but after the other proposals that came together with
    /// them.
    pub fn deadline(&self, local: &LocalState) -> Option<Mono> {
        Some(match self.has_unsent(local) {
            true => Mono(0),
            false => self.ping_at,
        })
    }

    pub fn timer(
        &mut self,
        local: &mut LocalState,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        self.replicate(local, now, out);
        if self.ping_at > now.mono {
            return Transition::None;
        }
        self.ping_at = now.mono.plus_ms(local.config.ping_ms());
        self.ping(now, out);
        out.push(Update::Pinged.into());
        self.count_pongs(local, now, out);
        self.drop_silent(local, now, out);
        self.check_quorum(local, now)
    }

    pub fn ping(&mut self, now: Now, out: &mut Vec<ZabOutput>) {
        self.round += 1;
        let (round, sent) = (self.round, now.mono);
        for &link in self.learners.keys() {
            let message = Message::Ping { round, sent };
            out.push(ZabOutput::Send { link, message });
        }
    }

    /// Closes the links of learners that were silent for too long.
    pub fn drop_silent(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let config = &local.config;
        let dropped: Vec<LinkId> = self
            .learners
            .iter()
            .filter(|(_, learner)| {
                let limit = match learner.stage >= SyncStage::NewLeaderAcked {
                    true => config.sync_limit,
                    false => config.init_limit,
                };
                local.after_ticks(learner.heard_at, limit) <= now.mono
            })
            .map(|(link, _)| *link)
            .collect();
        for link in dropped {
            out.push(Event::Probe("silent learner dropped").into());
            self.drop_learner(local, link, now, out);
        }
    }

    /// The leader steps down when no quorum follows, or when nothing gets further before it is established.
    pub fn check_quorum(&mut self, local: &mut LocalState, now: Now) -> Transition {
        if self.phase != LeaderPhase::Broadcast {
            if local.after_ticks(self.progress_at, local.config.init_limit) <= now.mono {
                return Transition::Elect("not established in time");
            }
            return self.check_own_disk(local, now);
        }
        if !self.hears_quorum(local, local.config.quorum_silence_ms_max(), now) {
            return Transition::Elect("not followed by a quorum");
        }
        if self.next_counter > local.config.limits.epoch_txns {
            return Transition::Elect("the epoch's counter is used up");
        }
        Transition::None
    }

    /// An elected server withdraws if a quorum without it has stored the epoch long ago, and only its own disk has not.
    fn check_own_disk(&mut self, local: &mut LocalState, now: Now) -> Transition {
        let stored = if self.phase == LeaderPhase::Synchronisation {
            &self.synced
        } else {
            &self.promised
        };
        let is_overtaken = local.voters().is_quorum(|voter| stored.contains(&voter));
        let since = self.overtaken_at.unwrap_or(now.mono);
        self.overtaken_at = is_overtaken.then_some(since);
        let wait_ms = (since.ms_since(self.elected_at)).max(local.config.quorum_silence_ms_max());
        if !is_overtaken || now.mono < since.plus_ms(wait_ms) {
            return Transition::None;
        }
        local.rest(now.mono);
        Transition::Elect("the own disk is slower than those of a quorum")
    }

    /// True if a quorum was heard within this time.
    pub fn hears_quorum(&self, local: &LocalState, within_ms: u64, now: Now) -> bool {
        let is_heard = |voter: ReplicaId| {
            let heard_at = self.learner(voter).map(|learner| learner.heard_at);
            heard_at.is_some_and(|at| at.plus_ms(within_ms) > now.mono)
        };
        (local.voters()).is_quorum(|voter| voter == local.replica() || is_heard(voter))
    }

    /// Bytes have arrived from a learner.
    pub fn link_active(&mut self, link: LinkId, now: Now) {
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.heard_at = now.mono;
        }
    }

    /// Starts a round of pings; see [`Command::Confirm`](crate::committed_log::Command::Confirm).
    pub fn confirm(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        self.ping(now, out);
        self.confirming.push_back((self.round, self.committed));
        self.count_pongs(local, now, out);
    }

    /// The round and the time of the last ping that a quorum has answered.
    pub fn last_confirmed_ping(&self, local: &LocalState, now: Now) -> (u64, Mono) {
        local.voters().reached(|voter| {
            if voter == local.replica() {
                return (self.round, now.mono);
            }
            let learner = self
                .learner(voter)
                .filter(|l| l.stage == SyncStage::UpToDate);
            learner.map(|l| (l.pong, l.answered)).unwrap_or_default()
        })
    }

    pub fn count_pongs(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let (reached, heard) = self.last_confirmed_ping(local, now);
        while let Some((_, committed)) =
            self.confirming.pop_front_if(|(round, _)| *round <= reached)
        {
            out.push(Update::Confirmed { committed }.into());
        }
        if self.serves {
            let (at, committed) = (heard, self.committed);
            out.push(Update::Followed { at, committed }.into());
        }
    }
}
