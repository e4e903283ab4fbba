//! Tests how complete servers handle the data and the messages of another release.

use crate::server::{ONE, create_node, get};
use crate::testbed::Cluster;
use bytes::Bytes;
use gamekeeper_core::base::{Event, FeatureLevel, Input, Zxid};
use gamekeeper_core::jute::{Reader, Writer};
use gamekeeper_core::replication::log::{FileContent, read_file};
use gamekeeper_core::replication::zab::{message::Message, wire};
use gamekeeper_core::service::tree::StoredStat;

/// Creates nodes until the single server has written a snapshot, and returns the snapshot's level.
fn write_snapshot(c: &mut Cluster) -> FeatureLevel {
    let (conn, ..) = c.connect(ONE);
    c.events.clear();
    let is_snapshot = |(_, event): &(_, Event)| matches!(event, Event::SnapshotTaken { .. });
    for xid in 1.. {
        c.expect_ok(ONE, conn, xid, &create_node("/n", 2));
        if c.events.iter().any(is_snapshot) {
            break;
        }
    }
    let newest = c.files(ONE).into_iter().rev().find_map(|(name, bytes)| {
        match read_file(&name, &bytes.into())? {
            FileContent::Snapshot(body) => Some(body),
            FileContent::Log(_) => None,
        }
    });
    FeatureLevel::of_snapshot(&newest.expect("there is a snapshot"))
}

fn restart_as(c: &mut Cluster, level_max: FeatureLevel) {
    c.crash(ONE);
    c.install(ONE, level_max);
    c.boot(ONE);
    c.run(1_000);
}

#[test]
fn a_new_server_writes_snapshots_of_the_latest_level() {
    let mut c = Cluster::configured(1, |config| config.snapshot_txns = 20);
    c.run(1_000);
    assert_eq!(write_snapshot(&mut c), FeatureLevel::LATEST);
}

#[test]
fn rollback_works_until_the_feature_level_is_raised_then_halts_with_files_intact() {
    let mut c = Cluster::configured(1, |config| {
        config.snapshot_txns = 20;
        config.zab.level_max = FeatureLevel::FIRST;
    });
    c.run(1_000);
    restart_as(&mut c, FeatureLevel::LATEST);
    assert_eq!(write_snapshot(&mut c), FeatureLevel::FIRST);
    restart_as(&mut c, FeatureLevel::FIRST);
    restart_as(&mut c, FeatureLevel::LATEST);
    assert_eq!(c.halted, []);

    c.step(ONE, Input::RaiseLevel(FeatureLevel::LATEST));
    c.run(1_000);
    for is_in_snapshot in [false, true] {
        if is_in_snapshot {
            assert_eq!(write_snapshot(&mut c), FeatureLevel::LATEST);
        }
        let before = c.files(ONE);
        restart_as(&mut c, FeatureLevel::FIRST);
        let reason = c.halted.pop().and_then(|(_, reason)| reason);
        assert!(reason.is_some_and(|reason| reason.contains("is at feature level")));
        assert!(c.files(ONE) == before, "the files have changed");
        restart_as(&mut c, FeatureLevel::LATEST);
        let (conn, ..) = c.connect(ONE);
        c.expect_ok(ONE, conn, 1, &get("/n0000000000", false));
    }
}

#[test]
fn an_unknown_message_only_closes_its_link() {
    let unknown = Bytes::from_static(b"\xf0later");
    let forwarded = wire::encode(&Message::App(unknown.clone()));
    for message in [unknown, forwarded, Bytes::new()] {
        let (mut c, leader) = Cluster::with_leader(3);
        for id in [leader, c.others(leader)[0]] {
            for link in c.links(id) {
                let message = message.clone();
                c.step(id, Input::LinkMessage { link, message });
                assert!(!c.links(id).contains(&link));
                c.run(5_000);
            }
        }
        assert_eq!(c.halted, []);
        let (conn, ..) = c.connect(leader);
        c.expect_ok(leader, conn, 1, &create_node("/after", 0));
    }
}

#[test]
fn a_compact_stat_round_trips_with_every_combination_of_fields() {
    for changed in 0..128_i32 {
        let delta = |bit: i32| (changed >> bit & 1) * (bit + 1);
        let stat = StoredStat {
            czxid: Zxid(100),
            mzxid: Zxid(100 + delta(0) as u64),
            ctime: -7,
            mtime: -7 + i64::from(delta(1)),
            ephemeral_owner: -i64::from(delta(2)),
            pzxid: Zxid(100 + delta(3) as u64),
            version: delta(4),
            cversion: delta(5),
            aversion: -delta(6),
        };
        let mut out = Writer::new();
        stat.write_compact(&mut out);
        let bytes = out.finish();
        let longs = (changed & 15).count_ones();
        let ints = (changed >> 4).count_ones();
        assert_eq!(bytes.len() as u32, 17 + 8 * longs + 4 * ints);
        assert_eq!(StoredStat::read_compact(&mut Reader::new(&bytes)), Ok(stat));
    }
}
