//! Decides when a leader stops waiting for its quorum.

use super::failure_detector::Contact;
use super::peer_view::PeerView;
use crate::base::{Epoch, Mono, ReplicaId};
use crate::replication::zab::config::ZabConfig;
use crate::replication::zab::messages::status::{PeerState, Position, Status};
use crate::replication::zab::step_down::StepDown;

/// What an unestablished leader is waiting for.
pub struct Obstacles {
    /// The proposed epoch is not stored by this server, or by a quorum although its voters have answered a
    /// ping from after [`QuorumWatch::due_at`]. A slow network cannot cause that.
    pub lacks_disks: bool,
    /// A quorum has acknowledged the proposed epoch, but too few of the acknowledgements are promises.
    /// A promise that was lost with a link or in a restart cannot be repeated.
    pub lacks_promises: bool,
    /// A quorum of other servers has completed the current phase.
    pub is_overtaken: bool,
}

/// The timers of a leader that is not established yet.
#[derive(Clone, Debug)]
pub struct QuorumWatch {
    began_at: Mono,
    /// The time at which discovery, this server's disk or a learner's log last made progress.
    progress_at: Mono,
    /// The time at which a quorum of other servers completed the current phase. From then on, the
    /// leader is waiting only for its own disk.
    overtaken_at: Option<Mono>,
}

impl QuorumWatch {
    pub fn new(now: Mono) -> QuorumWatch {
        QuorumWatch {
            began_at: now,
            progress_at: now,
            overtaken_at: None,
        }
    }

    pub fn record_progress(&mut self, now: Mono) {
        self.progress_at = now;
    }

    pub fn begin_phase(&mut self) {
        self.overtaken_at = None;
    }

    /// The time by which healthy voters respond.
    pub fn due_at(&self, config: &ZabConfig) -> Mono {
        self.progress_at.plus_ms(config.quorum_timeout_ms())
    }

    /// Steps down if the epoch is unlikely to become established. Called at every ping.
    pub fn review(
        &mut self,
        view: &PeerView<'_>,
        obstacles: &Obstacles,
        now: Mono,
    ) -> Option<StepDown> {
        let config = view.config;
        if config.after_ticks(self.progress_at, config.init_limit) <= now {
            return Some(StepDown::InitLimitExceeded);
        }
        let is_due = self.due_at(config) <= now;
        if self.must_yield(view, is_due && obstacles.lacks_disks, now) {
            return Some(StepDown::AnotherCanLead);
        }
        if is_due && obstacles.lacks_promises {
            return Some(StepDown::EpochAlreadyAccepted);
        }
        if !obstacles.is_overtaken {
            self.overtaken_at = None;
            return None;
        }
        // This server's disk gets at least as long again as the quorum has needed.
        let since = *self.overtaken_at.get_or_insert(now);
        let patience_ms = view.candidacy.patience_ms(config, now);
        let wait_ms = since.ms_since(self.began_at).max(patience_ms);
        (since.plus_ms(wait_ms) <= now).then_some(StepDown::DiskSlowerThanQuorum)
    }

    /// True if this leader makes no progress, and another server could lead.
    fn must_yield(&self, view: &PeerView<'_>, is_disk_stalled: bool, now: Mono) -> bool {
        let has_rival = view.has_rival(view.config.process);
        // All disks may be that slow, so a server that has failed recently is more patient.
        let has_penalty = view.candidacy.delay_ms(view.config, now) > 0;
        if !has_penalty && is_disk_stalled {
            // The previous leader may have returned, and lack only the voters of this election.
            return has_rival || view.peers().any(|peer| peer.state.is_leader());
        }
        has_rival && self.progress_at.plus_ms(view.config.sync_limit_ms()) <= now
    }
}

/// True if a replica is likely to become a learner of this unestablished leader, whose position is `own`.
pub fn is_expected(view: &PeerView<'_>, replica: ReplicaId, own: Position) -> bool {
    let is_coming = |peer: &Status| match peer.state {
        PeerState::Looking { position, vote } => {
            let is_behind = peer.ensemble.is_none() || position <= own;
            vote == Some(view.replica) || is_behind && view.links.is_dialled_by(peer)
        }
        // If two servers are elected, only the one with the older log or the lower id
        // withdraws. If both withdrew, they could repeat the election forever.
        PeerState::Elected { position } => {
            (position, peer.replica) < (own, view.replica) && view.links.is_dialled_by(peer)
        }
        _ => false,
    };
    view.peer(replica)
        .is_some_and(|peer| is_coming(peer) && peer.level_max >= view.level)
}

/// Ends an established leadership if the links of a quorum have closed or timed out.
pub fn review_contact(
    view: &PeerView<'_>,
    last_contact: impl Fn(ReplicaId) -> Option<Mono>,
    now: Mono,
) -> Option<StepDown> {
    let timeout_ms = view.config.sync_limit_ms();
    let is_responsive = |voter| last_contact(voter).is_some_and(|at| at.plus_ms(timeout_ms) > now);
    let has_contact = view.is_quorum(|voter| voter == view.replica || is_responsive(voter));
    (!has_contact).then_some(StepDown::LeaderLostQuorum)
}

/// Ends an established leadership if the statuses show that its voters have left.
pub fn review_statuses(view: &PeerView<'_>, epoch: Epoch) -> Option<StepDown> {
    let has_lost_quorum = view.detector.contact() != Contact::Live;
    let is_elsewhere = |peer: &Status| match peer.state {
        PeerState::Following { leader } | PeerState::Suspecting { leader } => {
            leader != view.replica.server
        }
        PeerState::Elected { .. } | PeerState::Leading { .. } | PeerState::LostQuorum { .. } => {
            true
        }
        // The end of such a peer's link may be queued behind data that never arrives.
        PeerState::Unavailable | PeerState::Looking { .. } => has_lost_quorum,
    };
    let is_deposed = has_lost_quorum && view.is_superseded(epoch);
    let is_abandoned = view.is_quorum(|voter| view.peer(voter).is_some_and(is_elsewhere));
    (is_deposed || is_abandoned).then_some(StepDown::QuorumFollowsAnother)
}
