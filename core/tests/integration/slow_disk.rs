//! One disk of three is slow, and the other two form a quorum.

use crate::server::{create_node, set};
use crate::testbed::Cluster;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::memory::Use;
use gamekeeper_core::base::{ConnId, Event, Probe, ServerId};
use gamekeeper_core::server::{Input, Machine};

const BATCH_BYTES: usize = 16 << 10;
const LAG_BYTES: usize = 512 << 10;
const POOL_BYTES: usize = 4 * LAG_BYTES;
const VALUE_BYTES: usize = 1 << 10;

/// Pauses the disk of the leader or of a follower. Returns that server and a connection to it.
fn with_paused_disk(is_leader: bool) -> (Cluster, ServerId, ConnId) {
    let mut c = Cluster::configured(3, |config| {
        // A lagging leader writes 16 batches with one sync.
        config.store.batch_bytes_max = if is_leader {
            BATCH_BYTES / 16
        } else {
            BATCH_BYTES
        };
        config.zab.limits.leader_lag_bytes = LAG_BYTES;
        config.zab.limits.budget_bytes = POOL_BYTES;
    });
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

/// Sends `count` writes, and returns the number of frames that arrive within `ms`.
fn write_for(c: &mut Cluster, server: ServerId, conn: ConnId, count: i32, ms: u64) -> usize {
    for xid in 0..count {
        c.send(server, conn, xid, &set("/a", &"x".repeat(VALUE_BYTES)));
    }
    c.run(ms);
    c.inbox.remove(&conn).map_or(0, |frames| frames.len())
}

#[test]
fn a_leader_slows_writes_from_half_of_its_cap_until_it_steps_down() {
    let (mut c, leader, _) = with_paused_disk(true);
    let follower = c.others(leader)[0];
    let conn = c.connect(follower).0;
    let mut replies = write_for(&mut c, follower, conn, 600, 200);
    assert!((200..240).contains(&replies), "{replies}");
    for _ in 0..9 {
        let paced = write_for(&mut c, follower, conn, 0, 500);
        assert!((15..30).contains(&paced), "{paced}");
        replies += paced;
    }
    assert_eq!(c.leader(), Some(leader));
    let lag_bytes = c.server(leader).replication().pending_bytes();
    assert!((replies * VALUE_BYTES..LAG_BYTES).contains(&lag_bytes));
    // The backlog is charged too, and the entries only once.
    let usage = c.server(leader).memory().usage();
    assert!((600..800).contains(&(usage[Use::Replication] / VALUE_BYTES)));
    assert!(usage[Use::History] < 2 * VALUE_BYTES);
    assert_eq!(replies + write_for(&mut c, follower, conn, 0, 1000), 600);
    c.resume_disk(leader);
    c.run(2000);
    assert!(c.agrees());
    assert_eq!(c.server(leader).memory().usage()[Use::Replication], 0);
}

/// Writes for `for_ms`, while the leader's disk completes a batch in every interval. Returns true if the
/// leader still leads.
fn leads_with_slow_disk(
    for_ms: u64,
    interval_ms: u64,
    writes_per_interval: i32,
    loses_follower: bool,
) -> bool {
    let (mut c, leader, _) = with_paused_disk(true);
    let followers = c.others(leader);
    let conn = c.connect(followers[0]).0;
    for round in 0..for_ms / interval_ms {
        write_for(&mut c, followers[0], conn, writes_per_interval, interval_ms);
        if c.leader() != Some(leader) {
            assert_eq!(c.server(leader).clients().conns().len(), 0);
            return false;
        }
        if loses_follower && round == 0 {
            c.crash(followers[1]);
        }
        let durable = |c: &Cluster| c.server(leader).replication().store().durable();
        let before = durable(&c);
        while durable(&c) == before {
            c.step_disk(leader);
            c.run_until_idle();
        }
    }
    true
}

#[test]
fn a_leader_steps_down_when_its_slow_disk_is_five_sync_limits_behind() {
    assert!(leads_with_slow_disk(8000, 2000, 50, false));
    assert!(!leads_with_slow_disk(60_000, 2000, 50, false));
}

/// An entry waits for up to two such fsyncs, which is longer than `syncLimit`.
#[test]
fn a_leader_stays_while_each_fsync_takes_less_than_sync_limit() {
    assert!(leads_with_slow_disk(20_000, 4000, 5, false));
}

#[test]
fn a_leader_stays_while_its_slow_disk_begins_a_segment() {
    let mut c = Cluster::configured(3, |config| config.store.segment_bytes = 1024);
    c.run(2000);
    let leader = c.leader().expect("a leader");
    let conn = c.connect(leader).0;
    c.expect_ok(leader, conn, 1, &create_node("/a", 0));
    c.expect_ok(leader, conn, 2, &set("/a", &"x".repeat(2048)));
    c.pause_disk(leader);
    c.send(leader, conn, 3, &set("/a", "new"));
    let durable = |c: &Cluster| c.server(leader).replication().store().durable();
    let before = durable(&c);
    let mut waited_ms = 0;
    while durable(&c) == before {
        c.run(3000);
        waited_ms += 3000;
        assert_eq!(c.leader(), Some(leader), "after {waited_ms} ms");
        let syncs = |c: &Cluster| c.server(leader).replication().store().log_syncs();
        let earlier = syncs(&c);
        while syncs(&c) == earlier {
            c.step_disk(leader);
            c.run_until_idle();
        }
    }
    assert!(waited_ms >= 9000, "the write took only {waited_ms} ms");
}

#[test]
fn a_leader_steps_down_when_its_disk_has_slowed_writes_for_sync_limit() {
    assert!(!leads_with_slow_disk(8000, 100, 30, false));
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_leader_with_a_fast_but_saturated_disk_stays"]
fn a_leader_with_a_fast_but_saturated_disk_stays() {
    assert!(leads_with_slow_disk(8000, 10, 16, false));
}

#[test]
fn a_leader_stays_while_the_quorum_needs_its_slow_disk() {
    assert!(leads_with_slow_disk(8000, 2000, 100, true));
}

#[test]
fn the_history_yields_to_other_uses_down_to_the_floor_without_a_commit() {
    for is_leader in [false, true] {
        let (mut c, server, conn) = with_paused_disk(is_leader);
        c.resume_disk(server);
        write_for(&mut c, server, conn, 500, 100);
        let pool = c.server(server).memory();
        assert!(pool.usage()[Use::History] > pool.floor_bytes());
        let mut responses = pool.charge(Use::Responses);
        responses.set(POOL_BYTES);
        c.run(200);
        assert!(pool.usage()[Use::History].abs_diff(pool.floor_bytes()) < 2 * VALUE_BYTES);
    }
}

#[test]
fn a_follower_replies_up_to_two_batches_ahead_of_its_disk() {
    let (mut c, slow, conn) = with_paused_disk(false);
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
