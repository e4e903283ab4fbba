//! When a server without an admission opens its client port.

use super::cluster::{Item, TestCluster};
use super::disk::Disk;
use crate::base::{EnsembleId, LinkId, Problem, ServerId};
use crate::members::Members;
use crate::replication::zab::message::Message;
use crate::replication::zab::{LinkKind, Zab, ZabInput};

/// The follower whose disk is replaced.
const EMPTY: ServerId = ServerId(1);
const FOLLOWER: ServerId = ServerId(2);
const LEADER: ServerId = ServerId(3);
const SYNC_LIMIT_MS: u64 = 500;

fn zab(cluster: &TestCluster, id: ServerId) -> &Zab {
    cluster.servers[&id].zab.as_ref().expect("it runs")
}

fn is_open(cluster: &TestCluster) -> bool {
    zab(cluster, EMPTY).is_client_port_open()
}

/// An ensemble that has served, in which `EMPTY` is stopped and has a new disk.
fn wiped() -> TestCluster {
    let mut cluster = TestCluster::new(3, 0);
    cluster.start_all();
    cluster.run_until(2_000, "all serve", TestCluster::is_serving);
    assert_eq!(cluster.leader(), Some(LEADER));
    cluster.crash(EMPTY, 0, 0);
    cluster.corrupt(EMPTY, |disk| *disk = Disk::default());
    cluster.run_until_idle();
    cluster
}

/// `EMPTY` has reached both peers, but cannot synchronise.
fn held() -> TestCluster {
    let mut cluster = wiped();
    cluster.is_blocked = |end| end.kind == LinkKind::Learner && end.peer == EMPTY;
    cluster.start(EMPTY);
    cluster.run_until_idle();
    assert!(!is_open(&cluster));
    cluster
}

#[track_caller]
fn assert_stays_closed(cluster: &mut TestCluster) {
    cluster.wait(3 * SYNC_LIMIT_MS);
    assert!(!is_open(cluster));
    let problems = zab(cluster, EMPTY).problems(cluster.clock());
    assert!(problems.contains(&Problem::AwaitsAdmission), "{problems:?}");
}

#[track_caller]
fn assert_opens_with_its_vote(cluster: &mut TestCluster) {
    cluster.run_until(10_000, "the port opens", is_open);
    assert!(zab(cluster, EMPTY).may_vote());
}

fn tell_empty(cluster: &mut TestCluster, peer: ServerId, message: impl Fn() -> Message) {
    let ends = cluster.servers[&EMPTY].ends.iter();
    let links: Vec<LinkId> = ends
        .filter(|(_, end)| end.peer == peer && end.kind == LinkKind::Election)
        .map(|(link, _)| *link)
        .collect();
    for link in links {
        let message = message();
        cluster.step(EMPTY, ZabInput::Message { link, message });
    }
}

#[test]
fn ordered_first_start_opens_each_port_without_a_timeout() {
    let mut cluster = TestCluster::new(3, 0);
    for id in cluster.ids() {
        cluster.start(id);
        assert!(!zab(&cluster, id).is_client_port_open());
        cluster.run_until(50, "the port opens", |cluster| {
            zab(cluster, id).is_client_port_open()
        });
    }
}

#[test]
fn single_server_that_cannot_have_grown_opens_immediately() {
    for (file, reconfig_enabled) in [(Members::default(), true), (Members::numbered(1, 0), false)] {
        let mut cluster = TestCluster::new(1, 0);
        cluster.files.insert(EMPTY, file);
        cluster.reconfig_enabled = reconfig_enabled;
        cluster.start(EMPTY);
        assert!(is_open(&cluster));
    }
}

#[test]
fn replacement_stays_closed_while_the_quorum_is_lost() {
    let mut cluster = wiped();
    cluster.crash(LEADER, 0, 0);
    cluster.start(EMPTY);
    assert_stays_closed(&mut cluster);
    cluster.start(LEADER);
    assert_opens_with_its_vote(&mut cluster);
}

#[test]
fn replacement_stays_closed_after_it_has_lost_its_links() {
    let mut cluster = held();
    cluster.crash(FOLLOWER, 0, 0);
    cluster.crash(LEADER, 0, 0);
    assert_stays_closed(&mut cluster);
}

#[test]
fn peer_that_has_only_dialled_in_holds_the_port_only_while_it_is_connected() {
    let mut cluster = wiped();
    cluster.is_blocked = |end| end.dialling && end.peer != EMPTY;
    cluster.start(EMPTY);
    cluster.wait(SYNC_LIMIT_MS / 2);
    // The peers have dialled in. This server's own dials fail, and the next ones hang.
    for end in cluster.server(EMPTY).ends.values_mut() {
        if std::mem::take(&mut end.dialling) {
            end.inbox.push_back(Item::Down);
        }
    }
    assert_stays_closed(&mut cluster);
    cluster.crash(FOLLOWER, 0, 0);
    cluster.crash(LEADER, 0, 0);
    cluster.run_until_idle();
    assert!(is_open(&cluster));
}

#[test]
fn restart_before_the_admission_does_not_open_the_port() {
    let mut cluster = wiped();
    // The follower cannot acknowledge the joint configuration.
    cluster.paused_disks.insert(FOLLOWER);
    cluster.start(EMPTY);
    cluster.run_until(1_000, "it has the history", |cluster| {
        zab(cluster, EMPTY).role().serves()
    });
    assert!(!is_open(&cluster));
    cluster.crash(EMPTY, 0, 0);
    cluster.start(EMPTY);
    assert_stays_closed(&mut cluster);
    cluster.paused_disks.clear();
    assert_opens_with_its_vote(&mut cluster);
}

#[test]
fn first_server_of_a_grown_ensemble_waits_to_be_dialled() {
    let mut cluster = wiped();
    cluster.reconfig_enabled = true;
    cluster.files.insert(EMPTY, Members::numbered(1, 0));
    cluster.crash(LEADER, 0, 0);
    cluster.start(EMPTY);
    assert_stays_closed(&mut cluster);
}

#[test]
fn first_server_opens_its_port_a_sync_limit_before_it_bootstraps() {
    // Its peers may find it only once it is ready.
    let mut cluster = TestCluster::new(1, 0);
    cluster.reconfig_enabled = true;
    cluster.start(EMPTY);
    cluster.run_until(SYNC_LIMIT_MS, "the port opens", is_open);
    cluster.wait(SYNC_LIMIT_MS - 10);
    assert_eq!(zab(&cluster, EMPTY).status().ensemble, None);
    cluster.run_until(SYNC_LIMIT_MS, "it serves", TestCluster::is_serving);
}

#[test]
fn wait_ends_once_the_ensemble_is_retired() {
    let mut cluster = held();
    cluster.crash(LEADER, 0, 0);
    cluster.run_until_idle();
    let mut recovered = zab(&cluster, FOLLOWER).status().clone();
    recovered.sequence += 1;
    recovered.retired.extend(recovered.ensemble);
    recovered.ensemble = Some(EnsembleId::new(7));
    recovered.voters.retain(|voter| *voter == FOLLOWER);
    tell_empty(&mut cluster, FOLLOWER, || {
        Message::Status(recovered.clone().into())
    });
    assert!(is_open(&cluster));
}

#[test]
fn replacement_that_spells_all_names_differently_waits_to_be_recognised() {
    let mut cluster = wiped();
    let mut file = Members::numbered(3, 0);
    for line in file.0.values_mut() {
        line.host = format!("{}.example", line.host);
    }
    cluster.files.insert(EMPTY, file);
    cluster.is_blocked = |end| end.dialling && end.peer == EMPTY;
    cluster.start(EMPTY);
    cluster.wait(SYNC_LIMIT_MS / 2);
    assert!(!is_open(&cluster));
    cluster.is_blocked = |_| false;
    assert_opens_with_its_vote(&mut cluster);
}

#[test]
fn restarted_majority_is_awaited_but_a_restarted_minority_is_not() {
    for restarted in [&[FOLLOWER, LEADER][..], &[FOLLOWER]] {
        let mut cluster = wiped();
        cluster.crash(FOLLOWER, 0, 0);
        cluster.crash(LEADER, 0, 0);
        // The peers cannot elect a leader yet.
        cluster.partitions.insert((FOLLOWER, LEADER));
        restarted.iter().for_each(|id| cluster.start(*id));
        cluster.start(EMPTY);
        cluster.run_until_idle();
        assert_eq!(is_open(&cluster), restarted.len() == 1);
        cluster.run_until(SYNC_LIMIT_MS, "the wait ends", is_open);
    }
}

#[test]
fn unanswered_dials_delay_the_port_by_the_sync_limit() {
    let mut cluster = wiped();
    cluster.is_blocked = |end| end.dialling;
    cluster.start(EMPTY);
    cluster.wait(SYNC_LIMIT_MS - 1);
    assert!(!is_open(&cluster));
    cluster.wait(1);
    assert!(is_open(&cluster));

    cluster.is_blocked = |_| false;
    cluster.run_until(5_000, "it votes", |cluster| {
        assert!(is_open(cluster));
        zab(cluster, EMPTY).may_vote()
    });
}

#[test]
fn duplicate_opens_its_port_once_no_leader_accepts_it() {
    let mut cluster = held();
    tell_empty(&mut cluster, FOLLOWER, || Message::Duplicate);
    assert!(!is_open(&cluster));
    tell_empty(&mut cluster, LEADER, || Message::Duplicate);
    assert!(is_open(&cluster));
}
