//! One disk of three is slow, and the other two form a quorum.

use crate::server::{create_node, set};
use crate::testbed::Cluster;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{ConnId, Event, Probe, ServerId};
use gamekeeper_core::server::Input;

const BATCH_BYTES: usize = 16 << 10;
const VALUE_BYTES: usize = 1 << 10;

/// Pauses the disk of the leader or of a follower. Returns that server and a connection to it.
fn with_paused_disk(is_leader: bool) -> (Cluster, ServerId, ConnId) {
    let mut c = Cluster::configured(3, |config| config.store.batch_bytes_max = BATCH_BYTES);
    c.run(2000);
    let leader = c.leader().expect("a leader");
    let slow = if is_leader {
        leader
    } else {
        c.others(leader)[0]
    };
    let conn = c.connect(slow).0;
    c.expect_ok(slow, conn, 1, &create_node("/a", 0));
    c.pause_disk(slow);
    (c, slow, conn)
}

#[test]
fn a_server_replies_up_to_two_batches_ahead_of_its_disk() {
    for is_leader in [false, true] {
        let (mut c, slow, conn) = with_paused_disk(is_leader);
        for xid in 0..100 {
            c.send(slow, conn, xid, &set("/a", &"x".repeat(VALUE_BYTES)));
            c.run_until_idle();
        }
        let ahead_bytes = c.inbox[&conn].len() * VALUE_BYTES;
        assert!(
            (BATCH_BYTES..=2 * BATCH_BYTES).contains(&ahead_bytes),
            "{ahead_bytes}"
        );
        c.resume_disk(slow);
        c.run_until_idle();
        assert_eq!(c.inbox[&conn].len(), 100);
        assert!(c.agrees());
    }
}

#[test]
fn a_write_still_needs_the_disks_of_a_quorum() {
    for is_leader in [false, true] {
        let (mut c, slow, conn) = with_paused_disk(is_leader);
        c.pause_disk(c.others(slow)[0]);
        c.send(slow, conn, 2, &set("/a", "new"));
        c.run_until_idle();
        assert!(c.reply(conn).is_none());
        c.resume_disk(slow);
        c.run_until_idle();
        assert!(c.reply(conn).is_some());
    }
}

#[test]
fn a_server_releases_its_clients_when_its_disk_has_stalled_for_sync_limit() {
    for is_leader in [false, true] {
        let (mut c, slow, conn) = with_paused_disk(is_leader);
        c.send(slow, conn, 2, &set("/a", "new"));
        c.run(4_900);
        assert_eq!(c.server(slow).clients().conns().len(), 1);
        c.run(300);
        assert_eq!(c.server(slow).clients().conns().len(), 0);
    }
}

#[test]
fn a_leadership_transfer_waits_for_the_leaders_own_disk() {
    let (mut c, leader, conn) = with_paused_disk(true);
    let to = c.others(leader)[0];
    c.expect_ok(leader, conn, 2, &set("/a", "new"));
    c.input(leader, Input::TransferLeadership(to));
    c.run(100);
    assert_eq!(c.leader(), Some(leader));
    c.resume_disk(leader);
    c.run_until_idle();
    assert_eq!(c.leader(), Some(to));
}

#[test]
fn writing_the_leaders_snapshot_may_take_longer_than_init_limit() {
    let mut c = Cluster::configured(3, |config| {
        config.zab.history_entries_max = 1;
        config.zab.snapshot_chunk_bytes = VALUE_BYTES;
    });
    c.run(2000);
    let leader = c.leader().expect("a leader");
    let slow = c.others(leader)[0];
    c.crash(slow);
    let conn = c.connect(leader).0;
    for node in 0..50 {
        let path = format!("/{node}");
        c.expect_ok(leader, conn, 1, &create_node(&path, 0));
        c.expect_ok(leader, conn, 2, &set(&path, &"x".repeat(VALUE_BYTES)));
    }
    c.events.clear();
    c.boot(slow);
    let has_reported = |c: &Cluster, probe| c.events.contains(&(slow, Event::Probe(probe)));
    assert!(c.run_until(|c| has_reported(c, Probe::SnapshotReceived)));
    c.pause_disk(slow);
    let config = c.server(slow).config().zab.clone();
    for _ in 0..3 * config.init_limit {
        c.run(config.tick_ms);
        c.step_disk(slow);
    }
    assert!(!c.server(slow).role().serves());
    c.events.clear();
    c.resume_disk(slow);
    c.run_until_idle();
    assert!(c.server(slow).role().serves());
    assert!(!c.events.contains(&(slow, Event::Role(Role::Looking))));
}
