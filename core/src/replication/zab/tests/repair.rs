//! Tests of the wait before a repair.

use super::cluster::TestCluster;
use crate::base::Epoch;
use crate::base::{EnsembleId, Incarnation, LinkId, Now, Output, ServerId};
use crate::replication::log::StoreCommand;
use crate::replication::zab::message::Message;
use crate::replication::zab::status::{PeerState, Status};
use crate::replication::zab::{Boot, LinkKind, ServerFile, Zab, ZabConfig, ZabInput, ZabOutput};

const LEADS: PeerState = PeerState::Leading { epoch: Epoch(1) };

/// Completes the dial to `peer` that is in `out`.
fn connect(zab: &mut Zab, peer: ServerId, now: Now, out: &mut Vec<ZabOutput>) -> LinkId {
    let link = out
        .iter()
        .find_map(|output| match output {
            ZabOutput::Out(Output::Dial { link, to, .. }) if *to == peer => Some(*link),
            _ => None,
        })
        .expect("it dials");
    let up = ZabInput::LinkUp {
        link,
        peer,
        kind: LinkKind::Election,
        remote: ([10, 0, 0, 1], 2888).into(),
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
    let mut leading = cluster
        .servers
        .values()
        .filter_map(|server| server.zab.as_ref())
        .map(Zab::status)
        .find(|status| status.state.is_leader())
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
