//! The transfer of the leadership to a voter that the operator has named.
//!
//! The leader pauses its proposals until the successor has the whole log, announces the successor
//! to all learners, and steps down. In the election that follows, the successor is preferred among
//! the candidates with the most recent log (see `election`). The preference only breaks ties, so a
//! transfer is as safe as any other election.
//!
//! In the Raft thesis: section 3.10. ZooKeeper has no equivalent.

use super::Leader;
use super::learner_progress::{LearnerProgress, SyncStage};
use crate::base::{Event, Mono, Now, Probe, ReplicaId, ServerId};
use crate::committed_log::Update;
use crate::replication::zab::io::ZabOutput;
use crate::replication::zab::local_state::LocalState;
use crate::replication::zab::messages::message::Message;
use crate::replication::zab::step_down::{StepDown, Transition};
use thiserror::Error;

/// Why the leadership cannot be transferred to a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum TransferError {
    #[error("this server is not the leader: send the command to server {0}")]
    NotLeader(ServerId),
    #[error("this server has no leader: retry after the election")]
    NoLeader,
    #[error("server {0} is not a member of the ensemble: name a voter")]
    Unknown(ServerId),
    #[error("server {0} is an observer: name a voter")]
    Observer(ServerId),
    #[error(
        "server {0} is down, unresponsive or not synchronized: retry once it follows this leader"
    )]
    Unavailable(ServerId),
    #[error("server {0} lags behind the leader: check its disk and its network, and retry")]
    Lagging(ServerId),
    #[error("server {0} is low on disk space: free some space, or name another voter")]
    DiskLow(ServerId),
    #[error("a reconfiguration or another transfer is in progress: retry later")]
    Busy,
}

/// A transfer in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeadershipTransfer {
    successor: ReplicaId,
    began_at: Mono,
    /// The ping round that the leader started immediately after it sent [`Message::Successor`].
    /// `None` until the leader has sent that message.
    announced_in: Option<u64>,
}

impl Leader {
    /// The server to which a transfer is in progress.
    pub fn successor(&self) -> Option<ServerId> {
        self.transfer.map(|transfer| transfer.successor.server)
    }

    /// Checks that server `to` can become the leader, and returns its replica id. `to` may be the
    /// current leader.
    pub fn check_transfer(
        &self,
        local: &LocalState,
        to: ServerId,
        now: Now,
    ) -> Result<ReplicaId, TransferError> {
        let voters = local.expect_configuration();
        if voters
            .member(to)
            .ok_or(TransferError::Unknown(to))?
            .observes
        {
            return Err(TransferError::Observer(to));
        }
        if self.transfer.is_some() || voters.is_joint() {
            return Err(TransferError::Busy);
        }
        if to == local.me() {
            return Ok(local.replica());
        }
        let timeout_ms = local.config.leader_timeout_ms();
        let learner = self.learners.values().find(|learner| {
            learner.replica.server == to
                && learner.stage == SyncStage::UpToDate
                && voters.is_voter(learner.replica)
                && learner.last_contact.plus_ms(timeout_ms) > now.mono
        });
        match learner.ok_or(TransferError::Unavailable(to))? {
            learner if learner.is_disk_low => Err(TransferError::DiskLow(to)),
            learner if learner.is_stalled => Err(TransferError::Lagging(to)),
            learner => Ok(learner.replica),
        }
    }

    /// Begins a transfer, unless [`Leader::check_transfer`] rejects it.
    pub fn begin_transfer(
        &mut self,
        local: &LocalState,
        to: ServerId,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) {
        if let Ok(successor) = self.check_transfer(local, to, now)
            && to != local.me()
        {
            self.transfer = Some(LeadershipTransfer {
                successor,
                began_at: now.mono,
                announced_in: None,
            });
            out.push(Event::Probe(Probe::TransferBegan).into());
            out.push(Update::Pause(true).into());
        }
    }

    /// Performs the next step of a transfer. Called after every input.
    pub fn advance_transfer(
        &mut self,
        local: &mut LocalState,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        let Some(transfer) = self.transfer else {
            return Transition::None;
        };
        let timeout_ms = local.config.leader_timeout_ms();
        let elapsed_ms = now.mono.ms_since(transfer.began_at);
        let successor = self.learner(transfer.successor);
        let last = local.history.last();
        let voters = local.expect_configuration();
        let Some(successor) = successor
            .filter(|learner| elapsed_ms < timeout_ms && voters.is_full_voter(learner.replica))
        else {
            self.transfer = None;
            out.extend(Event::warning(Probe::TransferAbandoned).map(Into::into));
            out.push(Update::Pause(false).into());
            return Transition::None;
        };
        let round = transfer.announced_in.unwrap_or(0);
        let is_ready = |learner: &LearnerProgress| learner.acked >= last && learner.pong >= round;
        // A learner that lags might need a snapshot from the successor, which would disconnect its
        // clients. The leader waits for such learners too, but only for half of the leader timeout.
        let mut serving = self
            .learners
            .values()
            .filter(|learner| learner.stage == SyncStage::UpToDate && !learner.is_stalled);
        if !is_ready(successor)
            || local.history.delivered() < last
            || !local.history.is_durable()
            || voters.is_joint()
            || self.last_confirmed_ping(local, now).0 < round
            || elapsed_ms < timeout_ms / 2 && !serving.all(is_ready)
        {
            return Transition::None;
        }
        if transfer.announced_in.is_some() {
            local
                .candidacy
                .prefer(transfer.successor, &local.config, now.mono);
            return Transition::Elect(StepDown::Transferred);
        }
        for link in self.links_at(SyncStage::UpToDate) {
            local.send(link, Message::Successor(transfer.successor), out);
        }
        self.ping(local, now, out);
        self.transfer = Some(LeadershipTransfer {
            announced_in: Some(self.round),
            ..transfer
        });
        Transition::None
    }
}
