//! The leader keeps a longer history while a member is away.

use super::cluster::TestCluster;
use super::removal::roles;
use crate::base::ServerId;
use bytes::Bytes;

/// Returns a serving cluster, led by server 3, whose history is at most 16 MiB.
fn serving() -> TestCluster {
    let mut cluster = TestCluster::new(3, 0);
    cluster.config.history_entries_max = 1000;
    cluster.config.history_bytes_max = 16 << 20;
    // The test cluster expects a learner to deliver its backlog in one step.
    cluster.config.limits.step_work = usize::MAX;
    cluster.reconfig_enabled = true;
    cluster.start_all();
    cluster.wait(1_000);
    cluster.commit_everywhere(1_000);
    assert_eq!(cluster.leader(), Some(ServerId(3)));
    cluster
}

/// Commits entries of 1 MiB, and returns how many entries the leader then retains.
fn write(cluster: &mut TestCluster, entries: usize) -> usize {
    let leader = cluster.leader().expect("a leader");
    let payload = Bytes::from(vec![0; 1 << 20]);
    for _ in 0..entries {
        let zxid = cluster.propose_payload(leader, payload.clone());
        assert!(zxid.is_some());
        cluster.run_until_idle();
    }
    cluster.servers[&leader]
        .zab
        .as_ref()
        .expect("the leader runs")
        .history_len()
}

#[test]
fn a_follower_or_former_leader_that_missed_12_mib_needs_no_snapshot() {
    for away in [1, 3].map(ServerId) {
        let mut cluster = serving();
        let snapshot_len = cluster.server(away).disk.snapshot.len();
        // The leader still sends the entries to a follower, but they never arrive.
        if cluster.leader() != Some(away) {
            cluster.leave_half_open(away);
        }
        cluster.crash(away, 0, 0);
        cluster.run_until(2_000, "a majority serves", |cluster| {
            cluster.leader().is_some()
        });
        write(&mut cluster, 10);
        cluster.wait(10_000);
        assert!(write(&mut cluster, 2) >= 12);
        cluster.start(away);
        cluster.run_until(5_000, "all serve", TestCluster::is_serving);
        assert_eq!(cluster.server(away).disk.snapshot.len(), snapshot_len);
        assert_eq!(write(&mut cluster, 1), 8);
    }
}

#[test]
fn a_member_that_has_missed_too_much_retains_nothing() {
    let mut cluster = serving();
    cluster.crash(ServerId(1), 0, 0);
    assert_eq!(write(&mut cluster, 16), 16);
    assert_eq!(write(&mut cluster, 2), 8);
}

#[test]
fn a_removed_member_retains_nothing() {
    let mut cluster = serving();
    cluster.crash(ServerId(1), 0, 0);
    assert!(write(&mut cluster, 10) >= 10);
    assert!(cluster.reconfigure(ServerId(3), &roles(&[2, 3])));
    cluster.wait(2_000);
    assert!(write(&mut cluster, 1) < 10);
}
