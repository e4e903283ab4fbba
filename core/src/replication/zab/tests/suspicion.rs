//! A suspicion ends no role unless a quorum shares it, and a failed leader is still replaced quickly.
//! The leader timeout is 1 s, and `syncLimit` is 10 s.

use super::cluster::TestCluster;
use crate::base::{LinkId, ServerId};
use crate::replication::zab::LinkKind;

/// Starts an ensemble, which the highest server id leads.
fn start(voters: u8) -> TestCluster {
    let mut cluster = TestCluster::new(voters, 0);
    cluster.config.tick_ms = 2_000;
    cluster.start_all();
    cluster.wait(20_500);
    cluster
}

fn partition(cluster: &mut TestCluster, left: &[u16], right: &[u16]) {
    for a in left.iter().copied().map(ServerId) {
        for b in right.iter().copied().map(ServerId) {
            cluster.partitions.extend([(a, b), (b, a)]);
        }
    }
}

/// The link on which a serving learner follows a leader.
fn link(cluster: &TestCluster, learner: u16, leader: u16) -> Option<LinkId> {
    let zab = cluster.servers[&ServerId(learner)].zab.as_ref()?;
    zab.app_link(ServerId(leader))
}

fn epochs(cluster: &TestCluster) -> usize {
    cluster.invariants.established.len()
}

fn await_failover(cluster: &mut TestCluster, ms: u64) {
    let before = epochs(cluster);
    cluster.run_until(ms, "a new epoch", |cluster| epochs(cluster) > before);
}

#[test]
fn a_minority_keeps_its_links_until_sync_limit() {
    let mut cluster = start(5);
    let before = link(&cluster, 1, 5);
    partition(&mut cluster, &[1, 2], &[5]);
    cluster.wait(9_700);
    assert_eq!(link(&cluster, 1, 5), before);
    cluster.wait(400);
    assert_eq!(link(&cluster, 1, 5), None);
    assert_eq!(epochs(&cluster), 1);
}

#[test]
fn an_outage_of_all_links_causes_no_election_although_the_leaders_recover_last() {
    let mut cluster = start(3);
    let before = link(&cluster, 1, 3);
    partition(&mut cluster, &[1, 2], &[2, 3]);
    cluster.wait(3_000);
    cluster.partitions.clear();
    partition(&mut cluster, &[1, 2], &[3]);
    cluster.wait(3_500);
    cluster.partitions.clear();
    cluster.wait(5_000);
    assert_eq!(link(&cluster, 1, 3), before);
}

#[test]
fn an_isolated_leader_is_replaced_after_a_leader_timeout() {
    let mut cluster = start(5);
    partition(&mut cluster, &[1, 2, 3, 4], &[5]);
    await_failover(&mut cluster, 1_000);
}

/// Raises the timeouts of these followers to about 6 s.
fn make_patient(cluster: &mut TestCluster, followers: &[u16], leader: u16) {
    partition(cluster, followers, &[leader]);
    cluster.wait(2_000);
    cluster.partitions.clear();
    cluster.wait(3_000);
}

#[test]
fn a_patient_minority_delays_no_failover() {
    for voters in [3, 5] {
        let mut cluster = start(voters);
        let leader = u16::from(voters);
        let followers = Vec::from_iter(1..leader);
        make_patient(&mut cluster, &followers[..followers.len() / 2], leader);
        partition(&mut cluster, &followers, &[leader]);
        await_failover(&mut cluster, 1_000);
    }
}

#[test]
fn a_patient_follower_joins_neither_a_delayed_suspicion_nor_a_voter_without_a_leader() {
    let mut cluster = start(3);
    make_patient(&mut cluster, &[1], 3);
    partition(&mut cluster, &[1, 2], &[2, 3]);
    cluster.wait(3_000);
    cluster.partitions.clear();
    partition(&mut cluster, &[1, 2], &[3]);
    cluster.wait(2_500);
    cluster.partitions.clear();
    partition(&mut cluster, &[2], &[3]);
    cluster.wait(11_000);
    partition(&mut cluster, &[1], &[3]);
    cluster.wait(4_000);
    assert_eq!(epochs(&cluster), 1);
}

#[test]
fn a_patient_follower_joins_no_suspicion_after_which_it_has_heard_the_leader() {
    let mut cluster = start(3);
    make_patient(&mut cluster, &[1], 3);
    partition(&mut cluster, &[2], &[3]);
    cluster.wait(2_000);
    partition(&mut cluster, &[1], &[3]);
    cluster.wait(4_000);
    assert_eq!(epochs(&cluster), 1);
}

#[test]
fn voters_that_see_only_a_candidate_elect_it() {
    let mut cluster = start(5);
    partition(&mut cluster, &[2, 3], &[3, 4]);
    cluster.wait(10_000);
    partition(&mut cluster, &[1, 2, 3, 4], &[5]);
    await_failover(&mut cluster, 1_000);
}

#[test]
fn a_leader_that_receives_nothing_is_replaced_after_two_leader_timeouts() {
    let mut cluster = start(3);
    cluster
        .partitions
        .extend([1, 2].map(|from| (ServerId(3), ServerId(from))));
    await_failover(&mut cluster, 2_000);
}

#[test]
fn repeated_silences_of_the_leader_cause_one_election_until_the_network_is_calm() {
    let mut cluster = start(3);
    for _ in 0..5 {
        let leader = cluster.leader().expect("a leader");
        partition(&mut cluster, &[1, 2, 3], &[leader.0]);
        cluster.wait(2_000);
        cluster.partitions.clear();
        cluster.wait(8_000);
    }
    assert_eq!(epochs(&cluster), 2);
    cluster.wait(13_000);
    partition(&mut cluster, &[1, 3], &[2]);
    await_failover(&mut cluster, 1_000);
}

#[test]
fn a_restarted_voter_restores_the_quorum_without_an_election() {
    let mut cluster = start(3);
    partition(&mut cluster, &[1], &[2, 3]);
    cluster.crash(ServerId(2), 0, 0);
    cluster.wait(3_000);
    cluster.start(ServerId(2));
    cluster.run_until(200, "it follows", |cluster| link(cluster, 2, 3).is_some());
    assert_eq!(epochs(&cluster), 1);
}

#[test]
fn a_leader_without_a_quorum_steps_down_once_it_learns_of_a_later_epoch() {
    let mut cluster = start(5);
    partition(&mut cluster, &[1, 2, 3], &[5]);
    cluster.is_blocked = |end| end.peer == ServerId(5) && end.kind == LinkKind::Learner;
    cluster.run_until(1_500, "it steps down", |cluster| {
        !cluster.servers[&ServerId(5)]
            .zab
            .as_ref()
            .expect("it runs")
            .status()
            .state
            .is_leader()
    });
}

#[test]
fn a_follower_does_not_wait_for_a_leader_that_has_restarted() {
    let mut cluster = start(3);
    cluster.crash(ServerId(1), 0, 0);
    cluster.leave_half_open(ServerId(3));
    cluster.crash(ServerId(3), 0, 0);
    cluster.start(ServerId(3));
    await_failover(&mut cluster, 1_200);
}

#[test]
fn a_follower_suspects_a_leader_without_a_quorum_although_no_status_arrives() {
    let mut cluster = start(5);
    cluster.is_blocked = |end| end.kind == LinkKind::Election;
    partition(&mut cluster, &[1, 2, 3], &[4, 5]);
    for _ in 0..4 {
        cluster.wait(2_200);
        let follower = cluster.servers[&ServerId(4)].zab.as_ref();
        assert!(follower.expect("it runs").is_suspecting());
    }
}

#[test]
fn a_hung_disk_does_not_prolong_the_election_that_a_false_suspicion_has_caused() {
    for hung in [1, 2].map(ServerId) {
        let mut cluster = start(3);
        cluster.paused_disks.insert(hung);
        partition(&mut cluster, &[1, 2], &[3]);
        cluster.must_propose(ServerId(3));
        cluster.wait(1_500);
        cluster.partitions.clear();
        await_failover(&mut cluster, 2_500);
    }
}
