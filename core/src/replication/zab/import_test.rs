//! Bootstrap from imports that differ between the servers.

use super::status::Position;
use super::test_cluster::{Disk, TestCluster, last_of};
use crate::base::{Epoch, ServerId, Zxid};
use crate::committed_log::Entry;

/// The current epoch of a server in the old ensemble, and the epoch and counter of its last zxid.
type Origin = (u32, u32, u32);

/// The origin of a server whose takeover fenced ZooKeeper, but found no log to import.
pub const NO_LOG: Option<Origin> = Some((0, 0, 0));

/// Three stopped servers that take over this data. Each imports one minute after the previous one.
/// The invariants fail unless the ensemble continues the data of `expected`.
pub fn takeover(origins: [Option<Origin>; 3], expected: ServerId) -> TestCluster {
    let mut cluster = TestCluster::new(3, 0);
    cluster.config.file.needs_imports = true;
    for (id, origin) in cluster.ids().into_iter().zip(origins) {
        let Some((current, epoch, counter)) = origin else {
            continue;
        };
        if origin == NO_LOG {
            cluster.server(id).disk.origin = Some(Position::default());
            continue;
        }
        let import = Entry {
            zxid: Zxid::new(Epoch(100 + 2 * u32::from(id.0)), counter),
            payload: vec![id.0 as u8; 40].into(),
        };
        cluster.server(id).disk = Disk {
            snapshot: vec![import],
            imported: true,
            origin: Some(Position {
                current: Epoch(current),
                last: Zxid::new(Epoch(epoch), counter),
            }),
            ..Disk::default()
        };
    }
    let state = &cluster.servers[&expected].disk.snapshot;
    cluster.invariants.expect_import(state);
    cluster
}

fn must_serve(mut cluster: TestCluster) {
    let disks = cluster.servers.values().map(|server| &server.disk);
    let highest = disks.map(Disk::durable_last).max();
    cluster.start_all();
    cluster.run_until(5_000, "all serve", TestCluster::is_serving);
    cluster.commit_everywhere(100);
    let mut servers = cluster.servers.values();
    assert!(servers.all(|server| Some(last_of(&server.state)) > highest));
}

#[test]
fn the_most_recent_data_wins_whichever_server_imported_it() {
    for (recent, older) in [
        (Some((2, 2, 9)), Some((2, 2, 5))),
        (Some((3, 3, 1)), Some((2, 2, 9))),
        // The second server stored epoch 3 before it had that epoch's history (ZOOKEEPER-4643).
        (Some((3, 1, 5)), Some((3, 1, 2))),
    ] {
        for winner in 0..3 {
            for third in [older, NO_LOG] {
                let mut origins = [older; 3];
                (origins[winner], origins[(winner + 1) % 3]) = (recent, third);
                must_serve(takeover(origins, ServerId(winner as u16 + 1)));
            }
        }
    }
}

#[test]
fn an_import_that_was_lost_to_corruption_does_not_win() {
    let origins = [Some((2, 2, 9)), Some((2, 2, 8)), Some((2, 2, 7))];
    let mut cluster = takeover(origins, ServerId(2));
    cluster.server(ServerId(1)).disk.snapshot.clear();
    must_serve(cluster);
}

#[test]
fn a_takeover_needs_files_on_every_voter_and_logs_on_a_majority() {
    let data = Some((2, 2, 9));
    for (origins, problem) in [
        ([None; 3], "TakeoverLacksFiles([s1, s2, s3])"),
        ([data, data, None], "TakeoverLacksFiles([s3])"),
        (
            [data, Some((0, 2, 20)), NO_LOG],
            "TakeoverLacksLogs([s2, s3])",
        ),
        ([data, Some((3, 2, 5)), NO_LOG], "ImportsAmbiguous(s1)"),
        ([data, NO_LOG, NO_LOG], "TakeoverLacksLogs([s2, s3])"),
    ] {
        let mut cluster = takeover(origins, ServerId(1));
        cluster.logging = true;
        cluster.start_all();
        cluster.wait(5_000);
        assert_eq!(cluster.leader(), None);
        let line = format!("s1 reports {problem}");
        assert!(cluster.transcript.contains(&line), "{line}");
    }
}

#[test]
fn an_import_from_an_outdated_log_does_not_count_toward_the_majority() {
    let mut cluster = takeover([Some((2, 2, 9)); 3], ServerId(1));
    cluster.server(ServerId(3)).disk.origin = Some(Position::default());
    cluster.server(ServerId(2)).disk.origin = Some(Position::default());
    cluster.start_all();
    cluster.wait(5_000);
    assert_eq!(cluster.leader(), None);
}

#[test]
fn a_current_epoch_decides_only_if_a_majority_has_it() {
    let (joined, longer) = (Some((2, 1, 5)), Some((1, 1, 9)));
    // Epoch 2 was established without the last four proposals.
    must_serve(takeover([joined, joined, longer], ServerId(2)));
    // The last server may have stored epoch 2 before its history.
    must_serve(takeover([longer, longer, joined], ServerId(2)));
}

#[test]
fn manual_imports_need_one_that_has_both_the_latest_epoch_and_the_highest_zxid() {
    let (joined, longer) = (Some((2, 1, 5)), Some((1, 1, 9)));
    let incomplete = Some((0, 1, 20));
    for (origins, needs_imports) in [
        ([joined, longer, joined], false),
        ([joined, longer, joined], true),
        ([longer, incomplete, incomplete], false),
    ] {
        let mut cluster = takeover(origins, ServerId(2));
        cluster.config.file.needs_imports = needs_imports;
        cluster.config.file.has_manual_import = true;
        cluster.start_all();
        cluster.wait(5_000);
        assert_eq!(cluster.leader(), None);
    }
}
