//! Decides when a server whose files are missing, corrupt or unreadable may repair them.
//!
//! A repair ends the server's incarnation, so a majority that repaired could never elect a leader
//! again, even if the errors were transient. The server therefore writes nothing, and is
//! unavailable, until the others have shown that they do not need it.
//!
//! Until it has rejoined, the server also keeps its client port closed. A rollout that takes an open
//! port for health would otherwise go on to destroy the logs of the other servers.

use super::election::may_follow;
use super::local_state::LocalState;
use super::status::{PeerState, Status};
use crate::base::{Epoch, Mono, ServerId, Zxid};
use crate::members::Configuration;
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
pub(super) struct RepairWait {
    offer: Option<Offer>,
    last_offer_at: Option<Mono>,
    observed_ns: u64,
    /// The first epoch that each peer was seen to lead.
    first_epochs: BTreeMap<ServerId, Epoch>,
}

impl RepairWait {
    /// Handles a status that has just arrived. Returns true if the server may repair its files.
    pub fn observe(&mut self, local: &LocalState, status: &Status, now: Mono) -> bool {
        let offer = find_offer(local, status);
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
fn find_offer(local: &LocalState, status: &Status) -> Option<Offer> {
    let leads = matches!(status.state, PeerState::Leading { .. })
        && local.peer(status.replica) == Some(status)
        && may_follow(local, status);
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
pub(super) fn must_rejoin(local: &LocalState) -> bool {
    // A repair resets the current epoch, which is stored again once a leader's history is durable.
    let is_synchronised = local.epochs.current > Epoch::ZERO;
    // Recovery knows only a lower bound for the commit index, so the last configuration decides. It
    // can complete an admission only if the joint configuration before it was committed.
    let is_restored = is_synchronised && is_admitted(local, local.configuration());
    local.is_unrepaired || local.epochs.has_lost_data && !is_restored
}

/// True if there is a configuration, and it has this server's present incarnation wherever it lists
/// the server as a participant. An observer needs no admission.
pub(super) fn is_admitted(local: &LocalState, configuration: Option<&Configuration>) -> bool {
    let incarnation = Some(local.replica().incarnation);
    configuration.is_some_and(|configuration| {
        let mut entries = configuration
            .sides()
            .filter_map(|side| side.get(&local.me()));
        entries.all(|entry| entry.observes || entry.incarnation == incarnation)
    })
}

#[cfg(test)]
mod tests {
    use super::super::message::Message;
    use super::super::test_cluster::TestCluster;
    use super::super::{Boot, LinkKind, ServerFile, Zab, ZabConfig, ZabInput, ZabOutput};
    use super::*;
    use crate::base::{EnsembleId, Incarnation, LinkId, Now, Output, ServerId};
    use crate::replication::log::StoreCommand;

    const LEADS: PeerState = PeerState::Leading { epoch: Epoch(1) };

    /// Completes the dial to `peer` that is in `out`.
    fn connect(zab: &mut Zab, peer: ServerId, now: Now, out: &mut Vec<ZabOutput>) -> LinkId {
        let link = out.iter().find_map(|output| match output {
            ZabOutput::Out(Output::Dial { link, to, .. }) if *to == peer => Some(*link),
            _ => None,
        });
        let link = link.expect("it dials");
        let up = ZabInput::LinkUp {
            link,
            peer,
            kind: LinkKind::Election,
            source: None,
        };
        zab.step(now, up, out);
        link
    }

    /// Sends an unrepaired server a leader's statuses, each given as its delay in percent of the
    /// quorum timeout and its state. Asserts that only the last one permits the repair.
    fn assert_repairs_after(statuses_sent: &[(u64, PeerState)]) {
        let mut cluster = TestCluster::new(3, 0);
        cluster.start_all();
        cluster.wait(1_000);
        let running = cluster.servers.values().filter_map(|it| it.zab.as_ref());
        let mut statuses = running.map(Zab::status);
        let mut leading = statuses
            .find(|it| it.state.is_leader())
            .expect("a leader")
            .clone();
        let peer = leading.replica.server;
        let me = ServerId(peer.0 % 3 + 1);
        cluster.crash(me, 0, 0);
        let mut config = cluster.config.clone();
        config.me = me;
        config.file = ServerFile::new(me, cluster.files[&me].clone());
        let timeout_ms = config.quorum_timeout_ms();
        let mut boot = cluster.server(me).disk.recover(me, Incarnation::new(9));
        boot.is_unrepaired = true;
        let mut now = cluster.clock();
        let mut out = Vec::new();
        let mut zab = Zab::new(config, boot, now, &mut out);
        let link = connect(&mut zab, peer, now, &mut out);

        for &(percent, state) in statuses_sent {
            let gap_ms = timeout_ms * percent / 100;
            leading.sequence += u64::from(leading.state != state);
            leading.state = state;
            assert!(!out.contains(&StoreCommand::Repair.into()));
            now.mono = now.mono.plus_ms(gap_ms);
            let message = Message::Status(leading.clone().into());
            zab.step(now, ZabInput::Message { link, message }, &mut out);
        }
        assert!(out.contains(&StoreCommand::Repair.into()));
    }

    #[test]
    fn a_leaders_pauses_do_not_count_toward_a_repair() {
        assert_repairs_after(&[1_000, 1, 1_000, 1, 100].map(|percent| (percent, LEADS)));
    }

    #[test]
    fn a_leader_that_is_elected_again_permits_a_repair() {
        let again = PeerState::Leading { epoch: Epoch(2) };
        assert_repairs_after(&[(0, LEADS), (1, LEADS), (1, again), (1, again)]);
    }

    #[test]
    fn the_time_without_a_quorum_does_not_count_toward_a_repair() {
        let lost = PeerState::LostQuorum { epoch: Epoch(1) };
        let states = [[LEADS; 3], [lost; 3], [LEADS; 3]].concat();
        assert_repairs_after(&Vec::from_iter(
            states.into_iter().map(|state| (100, state)),
        ));
    }

    #[test]
    fn an_unrepaired_server_records_its_retirement_even_if_the_peer_has_left() {
        let me = ServerId(1);
        let peer = ServerId(2);
        let mut cluster = TestCluster::new(3, 0);
        cluster.start_all();
        cluster.wait(1_000);
        cluster.crash(me, 0, 0);
        let old = cluster.servers[&peer]
            .zab
            .as_ref()
            .expect("it runs")
            .status();
        let retires = Status {
            ensemble: Some(EnsembleId::new(99)),
            retired: old.ensemble.into_iter().collect(),
            ..old.clone()
        };
        let file = ServerFile::new(me, cluster.files[&me].clone());
        let config = ZabConfig {
            me,
            file,
            ..cluster.config.clone()
        };
        let intact = cluster.server(me).disk.recover(me, Incarnation::new(9));
        let unreadable = Boot {
            is_unrepaired: true,
            ..intact.clone()
        };
        let now = cluster.clock();
        let mut out = Vec::new();
        let mut zab = Zab::new(config.clone(), unreadable, now, &mut out);
        let link = connect(&mut zab, peer, now, &mut out);
        let message = Message::Status(retires.into());
        zab.step(now, ZabInput::Message { link, message }, &mut out);
        zab.step(now, ZabInput::LinkDown { link }, &mut out);
        assert!(!out.contains(&StoreCommand::Repair.into()));

        let mut record = intact.epochs;
        record.is_retired = true;
        zab.reboot(config, intact, now, &mut out);
        assert!(out.contains(&StoreCommand::SaveEpochs(record.into()).into()));
        assert_eq!(zab.status().state, PeerState::Unavailable);
    }
}
