//! Decides when a server whose files are missing, corrupt or unreadable may repair them.
//!
//! A repair ends the server's incarnation, so a majority that repaired could never elect a leader
//! again, even if the errors were transient. The server therefore writes nothing, and is
//! unavailable, until the others have shown that they do not need it.
//!
//! Until it has rejoined, the server also keeps its client port closed. A rollout that takes an open
//! port for health would otherwise go on to destroy the logs of the other servers.

use crate::base::{Epoch, Mono, ServerId, Zxid};
use crate::members::Configuration;
use crate::replication::zab::local_state::LocalState;
use crate::replication::zab::messages::status::{PeerState, Status};
use std::collections::BTreeMap;

/// The source that can replace this server's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Offer {
    /// The leader of this established epoch, while it has a quorum.
    Leader(Epoch),
    /// The imported data of a majority of the voters.
    Import,
}

/// Measures for how long one source has been offering to replace this server's data.
#[derive(Clone, Debug, Default)]
pub struct RepairWait {
    offer: Option<Offer>,
    last_offer_at: Option<Mono>,
    observed_ns: u64,
    /// The first epoch that each peer was seen to lead.
    first_epochs: BTreeMap<ServerId, Epoch>,
}

impl RepairWait {
    /// Handles a status that has just arrived. Returns true if the server may repair its files.
    /// `may_follow` is true if an election would let this server follow the sender.
    pub fn observe(
        &mut self,
        local: &LocalState,
        status: &Status,
        may_follow: bool,
        now: Mono,
    ) -> bool {
        let offer = find_offer(local, status, may_follow);
        if let PeerState::LostQuorum { epoch } = status.state
            && self.offer == Some(Offer::Leader(epoch))
        {
            // The time until the leader regains its quorum does not count.
            self.last_offer_at = None;
        }
        if offer.is_none() {
            return false;
        }
        // A peer that leads again has won a whole election since this process started, and so has
        // a quorum without it. Frequent elections would otherwise restart the wait indefinitely.
        if let Some(Offer::Leader(epoch)) = offer
            && *self
                .first_epochs
                .entry(status.replica.server)
                .or_insert(epoch)
                < epoch
        {
            return true;
        }
        if offer != self.offer {
            self.offer = offer;
            self.last_offer_at = None;
            self.observed_ns = 0;
        }
        // A leader whose quorum depended on this server's previous process reports `LostQuorum` after
        // one leader timeout. It may have been paused before its first status or between two, so
        // the wait starts at that status, and a single gap cannot complete it.
        let timeout_ns = Mono(0).plus_ms(local.config.quorum_timeout_ms()).0;
        let previous = self.last_offer_at.replace(now).unwrap_or(now);
        self.observed_ns += now.0.saturating_sub(previous.0).min(timeout_ns);
        self.observed_ns >= 2 * timeout_ns
    }
}

/// Returns the source that can replace this server's data, provided that `status` is not outdated.
fn find_offer(local: &LocalState, status: &Status, may_follow: bool) -> Option<Offer> {
    let leads = matches!(status.state, PeerState::Leading { .. })
        && local.peer(status.replica) == Some(status)
        && may_follow;
    // A bootstrap needs every voter, so the first leader cannot precede the repair.
    let has_import = |server| {
        local.links.peer(server).is_some_and(|peer| {
            peer.ensemble.is_none()
                && matches!(peer.state, PeerState::Looking { position, .. } if position.last > Zxid::ZERO)
        })
    };
    let is_imported =
        local.ensemble().is_none() && local.config.file.roles().has_majority(has_import);
    if is_imported {
        return Some(Offer::Import);
    }
    leads.then_some(Offer::Leader(status.state.epoch()))
}

/// True if a server that has just recovered must rejoin before it opens its client port. An earlier
/// process may have repaired the files, and stopped before it was synchronised or readmitted.
pub fn must_rejoin(local: &LocalState) -> bool {
    // A repair resets the current epoch, which is stored again once a leader's history is durable.
    let is_synchronised = local.epochs.current() > Epoch::ZERO;
    // Recovery knows only a lower bound for the commit index, so the last configuration decides. It
    // can complete an admission only if the joint configuration before it was committed.
    let is_restored = is_synchronised && is_admitted(local, local.configuration());
    local.epochs.is_unrepaired() || local.epochs.durable().has_lost_data && !is_restored
}

/// True if this server is a participant, and its own files do not prove that it is admitted.
///
/// The last configuration is no proof, because a new leader may truncate it. A known commit is
/// not required either, because recovery finds only a lower bound for the commit index.
pub fn may_need_admission(local: &LocalState) -> bool {
    // A part of a leader's history may end before this server became a participant.
    let has_history = local.epochs.current() > Epoch::ZERO && local.configuration().is_some();
    if !has_history && local.config.file.roles().voters.contains(&local.me()) {
        return true;
    }
    !local
        .history
        .possible_configurations()
        .all(|configuration| is_admitted(local, Some(configuration)))
}

/// True if there is a configuration, and it has this server's present incarnation wherever it lists
/// the server as a participant. An observer needs no admission.
pub fn is_admitted(local: &LocalState, configuration: Option<&Configuration>) -> bool {
    let incarnation = Some(local.replica().incarnation);
    configuration.is_some_and(|configuration| {
        configuration
            .sides()
            .filter_map(|side| side.get(&local.me()))
            .all(|entry| entry.observes || entry.incarnation == incarnation)
    })
}
