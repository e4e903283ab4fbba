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

    /// Closes the links of learners that were silent, or did not acknowledge a proposal, for too
    /// long.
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
                let too_old = |since: Mono| local.after_ticks(since, limit) <= now.mono;
                too_old(learner.heard_at)
                    || (local.voters().is_voter(learner.replica)
                        && learner.stage == SyncStage::UpToDate
                        && learner.behind_since.is_some_and(too_old))
            })
            .map(|(link, _)| *link)
            .collect();
        for link in dropped {
            out.push(Event::Probe("silent learner dropped").into());
            self.drop_learner(local, link, now, out);
        }
    }

    /// The leader gives up when no quorum follows, when nothing gets further before it is
    /// established, or when its own disk makes no progress (ZOOKEEPER-2247, row D8).
    pub fn check_quorum(&self, local: &LocalState, now: Now) -> Transition {
        if self.phase != LeaderPhase::Broadcast {
            return if local.after_ticks(self.progress_at, local.config.init_limit) <= now.mono {
                Transition::Elect("not established in time")
            } else {
                Transition::None
            };
        }
        let limit = local.config.sync_limit;
        if !self.hears_quorum(local, limit, now) {
            return Transition::Elect("not followed by a quorum");
        }
        if !local.is_log_durable() && local.after_ticks(self.progress_at, limit) <= now.mono {
            return Transition::Elect("the own log is stuck");
        }
        if self.next_counter > local.config.limits.epoch_txns {
            return Transition::Elect("the epoch's counter is used up");
        }
        Transition::None
    }

    /// True if a quorum was heard of within so many ticks.
    pub fn hears_quorum(&self, local: &LocalState, ticks: u64, now: Now) -> bool {
        let is_heard = |voter: ReplicaId| {
            let heard_at = self.learner(voter).map(|learner| learner.heard_at);
            heard_at.is_some_and(|at| local.after_ticks(at, ticks) > now.mono)
        };
        (local.voters()).is_quorum(|voter| voter == local.replica() || is_heard(voter))
    }

    /// Starts a round of pings; see [`Command::Confirm`](crate::committed_log::Command::Confirm).
    pub fn confirm(&mut self, local: &LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        self.ping(now, out);
        self.confirming.push_back((self.round, self.committed));
        self.count_pongs(local, now, out);
    }

    pub fn count_pongs(&mut self, local: &LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let (reached, heard) = local.voters().reached(|voter| {
            if voter == local.replica() {
                return (self.round, now.mono);
            }
            let learner = self
                .learner(voter)
                .filter(|l| l.stage == SyncStage::UpToDate);
            learner.map(|l| (l.pong, l.answered)).unwrap_or_default()
        });
        while let Some((_, committed)) =
            self.confirming.pop_front_if(|(round, _)| *round <= reached)
        {
            out.push(Update::Confirmed { committed }.into());
        }
        if self.serves {
            out.push(Update::Followed { at: heard }.into());
        }
    }
}
