//! Clients fill the disks, and then delete znodes until all writes succeed again.

use crate::server::{ONE, create, create_node};
use crate::testbed::Cluster;
use gamekeeper_core::base::{ConnId, Event, Probe, ServerId};
use gamekeeper_core::proto::{Acl, CreateRequest, ErrorCode, Id, Request, WriteRequest};

const CAPACITY: u64 = 4 << 20;
const VALUE_BYTES: usize = 32 << 10;
const REJECTED: i32 = ErrorCode::QuotaExceeded.to_wire();

/// A cluster in which these servers have small disks.
fn cluster(voters: u8, small: &[u16], log_capacity: Option<u64>) -> Cluster {
    let mut c = Cluster::configured(voters, |config| {
        config.store.segment_bytes = 256 << 10;
        config.store.batch_bytes_max = 16 << 10;
    });
    for id in small {
        let disk = c.disk(ServerId(*id));
        disk.capacity = Some(CAPACITY);
        disk.log_capacity = log_capacity;
    }
    c.run(2000);
    c
}

fn value() -> bytes::Bytes {
    vec![b'x'; VALUE_BYTES].into()
}

fn large(number: usize) -> Request {
    let request = CreateRequest {
        data: Some(value()),
        ..create(&format!("/n{number}"), 0)
    };
    WriteRequest::Create(request).into()
}

/// Creates znodes until one is rejected. Returns their number.
fn fill(c: &mut Cluster, at: ServerId, conn: ConnId) -> usize {
    (0..1000)
        .map(|number| c.error_of(at, conn, 1, &large(number)))
        .position(|code| code == REJECTED)
        .expect("a write is rejected")
}

fn has_blocked_log(c: &Cluster) -> bool {
    let blocked = Event::Probe(Probe::LogBlocked);
    c.events.iter().any(|(_, event)| *event == blocked)
}

fn restart_all(c: &mut Cluster) {
    let ids = c.others(ServerId(0));
    ids.iter().for_each(|id| c.crash(*id));
    ids.iter().for_each(|id| c.boot(*id));
    c.run(2000);
}

#[test]
fn deleting_nodes_recovers_from_full_disks() {
    for (voters, small, log_capacity) in [
        (1, &[1][..], None),
        (1, &[1], Some(CAPACITY / 2)),
        (3, &[1, 2, 3], None),
        (3, &[1, 2], None),
    ] {
        let mut c = cluster(voters, small, log_capacity);
        let conn = c.connect(ONE).0;
        let count = fill(&mut c, ONE, conn);
        assert!(
            count * VALUE_BYTES > CAPACITY as usize / 4,
            "{count} znodes"
        );
        restart_all(&mut c);
        let conn = c.connect(ONE).0;
        // The restart may have freed a little space.
        let mut more = (count..count + 20).map(|number| c.error_of(ONE, conn, 1, &large(number)));
        assert!(more.any(|code| code == REJECTED));
        let free_bytes = c.disk(ONE).volume("snap.").free_bytes;
        for number in 0..count {
            c.expect_ok(ONE, conn, 2, &Request::delete(&format!("/n{number}"), -1));
        }
        assert!(c.disk(ONE).volume("snap.").free_bytes > free_bytes + CAPACITY / 16);
        c.expect_ok(ONE, conn, 3, &large(0));
        assert!(!has_blocked_log(&c) && c.halted.is_empty());
    }
}

#[test]
fn only_writes_that_grow_the_data_are_rejected() {
    let mut c = cluster(1, &[1], None);
    let conn = c.connect(ONE).0;
    c.expect_ok(ONE, conn, 1, &create_node("/a", 0));
    c.disk(ONE).files.insert("other".into(), vec![0; 3_400_000]);
    c.run(1000);
    let private = vec![Acl::new(31, Id::new("ip", "10.0.0.9"))];
    for (request, code) in [
        (create_node("/b", 0), REJECTED),
        (Request::set_data("/a", "vv".into(), -1), REJECTED),
        (Request::set_acl("/a", private, -1), REJECTED),
        (Request::set_data("/a", "w".into(), -1), 0),
        (Request::set_acl("/a", Acl::open(), -1), 0),
        (Request::delete("/a", -1), 0),
    ] {
        assert_eq!(c.error_of(ONE, conn, 2, &request), code, "{request:?}");
    }
    c.disk(ONE).files.remove("other");
    c.run(1000);
    c.expect_ok(ONE, conn, 3, &create_node("/b", 0));
}

#[test]
fn a_flood_of_overwrites_does_not_take_the_space_of_the_snapshot() {
    for log_capacity in [None, Some(CAPACITY / 2)] {
        let mut c = cluster(1, &[1], log_capacity);
        let conn = c.connect(ONE).0;
        fill(&mut c, ONE, conn);
        for xid in 0..500 {
            c.send(ONE, conn, xid, &Request::set_data("/n0", value(), -1));
        }
        c.run_until_idle();
        assert_eq!((c.inbox[&conn].len(), c.disk(ONE).failed_writes), (500, 0));
    }
}

#[test]
fn the_reserve_notices_a_burst_before_its_first_batch_is_written() {
    for log_capacity in [None, Some(CAPACITY / 2)] {
        let mut c = cluster(1, &[1], log_capacity);
        let conn = c.connect(ONE).0;
        c.pause_disk(ONE);
        let has_ample_space = |c: &Cluster| c.server(ONE).replication().store().has_ample_space();
        let mut count = 0;
        while has_ample_space(&c) {
            // Two margins take half of the disk, and each value needs space in the log and in a snapshot.
            assert!(
                count * VALUE_BYTES <= CAPACITY as usize / 3,
                "{count} znodes"
            );
            c.send(ONE, conn, 1, &large(count));
            c.run_until_idle();
            count += 1;
        }
        assert!(count > 1, "the disk was tight from the start");
        c.resume_disk(ONE);
        c.run_until_idle();
        assert_eq!(
            (c.inbox[&conn].len(), c.disk(ONE).failed_writes),
            (count, 0)
        );
    }
}

#[test]
fn one_small_disk_of_three_stops_growth_only_while_the_quorum_needs_it() {
    let mut c = cluster(3, &[1], None);
    let leader = c.leader().expect("a leader");
    let conn = c.connect(leader).0;
    let mut count = 0;
    while !c.server(ONE).replication().store().is_low() {
        c.expect_ok(leader, conn, 1, &large(count));
        count += 1;
    }
    c.expect_ok(leader, conn, 2, &large(count));
    c.crash(c.others(leader)[1]);
    c.run_until_idle();
    assert_eq!(c.error_of(leader, conn, 3, &large(count + 1)), REJECTED);
}

#[test]
fn a_server_that_restarts_on_a_full_disk_purges_to_one_snapshot() {
    let mut c = cluster(1, &[], None);
    let conn = c.connect(ONE).0;
    (0..300).for_each(|number| c.expect_ok(ONE, conn, 1, &large(number)));
    let snapshots = |c: &mut Cluster| {
        c.disk(ONE)
            .files
            .keys()
            .filter(|name| name.starts_with("snap."))
            .count()
    };
    // Until the high-water mark covers the last batch, recovery needs space for a copy of it.
    c.run(1000);
    assert_eq!(snapshots(&mut c), 3);
    let volume = c.disk(ONE).volume("snap.");
    c.disk(ONE).capacity = Some(volume.total_bytes - volume.free_bytes + 20_000);
    for _ in 0..2 {
        restart_all(&mut c);
        assert_eq!(snapshots(&mut c), 1);
    }
    let conn = c.connect(ONE).0;
    (0..300).for_each(|n| c.expect_ok(ONE, conn, 2, &Request::delete(&format!("/n{n}"), -1)));
    c.expect_ok(ONE, conn, 3, &large(0));
}

#[test]
fn retries_on_a_full_disk_leave_no_files() {
    let mut c = cluster(1, &[1], None);
    let conn = c.connect(ONE).0;
    let disk = c.disk(ONE);
    let free_bytes = disk.volume("log.").free_bytes as usize;
    disk.files
        .insert("other".into(), vec![0; free_bytes - 1000]);
    let request = CreateRequest {
        data: Some(vec![0; 500_000].into()),
        ..create("/a", 0)
    };
    c.send(ONE, conn, 1, &WriteRequest::Create(request).into());
    c.run(1000);
    let files = c.disk(ONE).files.len();
    c.run(3000);
    assert!(has_blocked_log(&c));
    assert_eq!(c.disk(ONE).files.len(), files);
    c.disk(ONE).files.remove("other");
    c.run(1000);
    restart_all(&mut c);
    assert!(c.server(ONE).database().tree().get("/a").is_some());
}

#[test]
fn the_estimate_of_a_snapshot_is_a_close_upper_bound() {
    let mut c = cluster(1, &[], None);
    let conn = c.connect(ONE).0;
    for number in 0..2000 {
        let id = Id::new("digest", format!("user{}:password", number / 2));
        let request = CreateRequest {
            acl: Some(vec![Acl::new(31, id)]),
            ..create(&format!("/n{number}"), 0)
        };
        c.expect_ok(ONE, conn, 1, &WriteRequest::Create(request).into());
    }
    let mut database = c.server(ONE).database().clone();
    let estimate = database.snapshot_bytes();
    let id = database.snapshot_begin();
    let mut bytes = 0;
    while database.snapshots_open() > 0 {
        bytes += database.snapshot_next(id, 1 << 20).0.len() as u64;
    }
    assert!(
        (bytes..bytes * 2).contains(&estimate),
        "{estimate} for {bytes}"
    );
}
