//! Ensembles whose disks are full, or were wiped or restored by an operator.

use super::cluster::TestCluster;
use super::disk::Disk;
use crate::base::ServerId;

const IDS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];

/// Three serving servers, led by server 3, that have delivered a transaction.
fn ensemble() -> TestCluster {
    let mut cluster = TestCluster::new(3, 0);
    cluster.logging = true;
    cluster.start_all();
    cluster.run_until(1_000, "all serve", TestCluster::is_serving);
    assert_eq!(cluster.leader(), Some(IDS[2]));
    cluster.commit_everywhere(100);
    cluster
}

fn replace_disk(cluster: &mut TestCluster, id: ServerId, disk: &Disk) {
    cluster.corrupt(id, |old| *old = disk.clone());
}

/// Restarts all servers, 1 and 2 with copies of `disk`. Checks that those two cannot form a quorum
/// with server 3, and that both sides report the problem.
fn start_with_a_majority_replaced(cluster: &mut TestCluster, disk: &Disk) {
    IDS.iter().for_each(|id| cluster.crash(*id, 0, 0));
    cluster.transcript.clear();
    IDS[..2]
        .iter()
        .for_each(|id| replace_disk(cluster, *id, disk));
    cluster.start_all();
    cluster.wait(5_000);
    assert_eq!(cluster.leader(), None);
    for line in [
        "s1 reports WaitsForLeader([s3])",
        "s3 reports QuorumLost([s1, s2])",
    ] {
        assert!(
            cluster.transcript.iter().any(|logged| logged == line),
            "{line}"
        );
    }
}

#[test]
fn a_restore_that_was_forgotten_on_one_server_can_be_finished() {
    let mut cluster = ensemble();
    let backup = Disk {
        snapshot: cluster.servers[&IDS[0]].state.clone(),
        imported: true,
        ..Disk::default()
    };
    start_with_a_majority_replaced(&mut cluster, &backup);
    cluster.crash(IDS[2], 0, 0);
    replace_disk(&mut cluster, IDS[2], &backup);
    cluster.start(IDS[2]);
    cluster.run_until(5_000, "all serve", TestCluster::is_serving);
    cluster.commit_everywhere(100);
}

#[test]
fn a_leader_whose_disk_is_full_steps_down_immediately() {
    let mut cluster = ensemble();
    let full = IDS[2];
    cluster.fill_disk(full, true);
    cluster.must_propose(full);
    // Failover takes no longer than the election's finalize wait.
    let ms = cluster.config.finalize_wait_ms + 5;
    cluster.run_until(ms, "another one leads", |cluster| {
        cluster.leader().is_some_and(|leader| leader != full)
    });
    cluster.fill_disk(full, false);
    cluster.run_until(1_000, "all serve", TestCluster::is_serving);
    cluster.commit_everywhere(100);
    assert_eq!(cluster.invariants.established.len(), 2);
}

#[test]
fn a_follower_whose_disk_is_full_stops_serving() {
    let mut cluster = ensemble();
    cluster.fill_disk(IDS[0], true);
    cluster.must_propose(IDS[2]);
    cluster.run_until_idle();
    assert!(!cluster.servers[&IDS[0]].serving && cluster.servers[&IDS[1]].serving);
    cluster.fill_disk(IDS[0], false);
    cluster.run_until(1_000, "all serve", TestCluster::is_serving);
    assert_eq!(cluster.invariants.established.len(), 1);
}

#[test]
fn full_disks_everywhere_cause_no_elections() {
    let mut cluster = ensemble();
    IDS.iter().for_each(|id| cluster.fill_disk(*id, true));
    cluster.must_propose(IDS[2]);
    cluster.wait(60_000);
    assert_eq!(cluster.invariants.established.len(), 1);
    IDS.iter().for_each(|id| cluster.fill_disk(*id, false));
    cluster.run_until(15_000, "all serve", TestCluster::is_serving);
    cluster.commit_everywhere(100);
    assert_eq!(cluster.invariants.established.len(), 2);
}
