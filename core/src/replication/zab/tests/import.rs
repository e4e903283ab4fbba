//! Bootstrap from imports that differ between the servers.

use super::cluster::TestCluster;
use super::disk::{Disk, last_of};
use crate::base::{Epoch, ServerId, Zxid};
use crate::committed_log::Entry;
use crate::replication::zab::status::{Origin, Position};

/// The current epoch of a server in the old ensemble, and the epoch and counter of its last zxid.
type OldPosition = (u32, u32, u32);

/// The origin of a server whose takeover fenced ZooKeeper, but found no log to import.
pub const NO_LOG: Option<OldPosition> = Some((0, 0, 0));

/// Three stopped servers that take over this data. Each imports one minute after the previous one.
/// The invariants fail unless the ensemble continues the data of `expected`.
pub fn takeover(origins: [Option<OldPosition>; 3], expected: ServerId) -> TestCluster {
    let mut cluster = TestCluster::new(3, 0);
    cluster.config.file.needs_imports = true;
    for (id, origin) in cluster.ids().into_iter().zip(origins) {
        let Some((current, epoch, counter)) = origin else {
            continue;
        };
        if origin == NO_LOG {
            cluster.server(id).disk.origin = Some(Origin::default());
            continue;
        }
        let import = Entry {
            zxid: Zxid::new(Epoch(100 + 2 * u32::from(id.0)), counter),
            payload: vec![id.0 as u8; 40].into(),
        };
        cluster.server(id).disk = Disk {
            snapshot: vec![import],
            imported: true,
            origin: Some(Origin {
                position: Position {
                    current: Epoch(current),
                    last: Zxid::new(Epoch(epoch), counter),
                },
                ..Origin::default()
            }),
            ..Disk::default()
        };
    }
    let state = &cluster.servers[&expected].disk.snapshot;
    cluster.invariants.expect_import(state);
    cluster
}

fn must_serve(mut cluster: TestCluster) {
    let highest = cluster
        .servers
        .values()
        .map(|server| &server.disk)
        .map(Disk::durable_last)
        .max();
    cluster.start_all();
    cluster.run_until(5_000, "all serve", TestCluster::is_serving);
    cluster.commit_everywhere(100);
    assert!(
        cluster
            .servers
            .values()
            .all(|server| Some(last_of(&server.state)) > highest)
    );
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
                origins[winner] = recent;
                origins[(winner + 1) % 3] = third;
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
    cluster.server(ServerId(3)).disk.origin = Some(Origin::default());
    cluster.server(ServerId(2)).disk.origin = Some(Origin::default());
    cluster.start_all();
    cluster.wait(5_000);
    assert_eq!(cluster.leader(), None);
}

#[test]
fn a_higher_current_epoch_beats_a_longer_log_only_if_a_majority_has_it() {
    let joined = Some((2, 1, 5));
    let longer = Some((1, 1, 9));
    // Epoch 2 was established without the last four proposals.
    must_serve(takeover([joined, joined, longer], ServerId(2)));
    // Server 3 may have stored epoch 2 before it had logged that epoch's history.
    must_serve(takeover([longer, longer, joined], ServerId(2)));
}

/// Marks the imports of these servers as manual.
fn mark_manual(mut cluster: TestCluster, ids: &[u16]) -> TestCluster {
    for id in ids {
        cluster
            .server(ServerId(*id))
            .disk
            .origin
            .as_mut()
            .expect("the server has an import")
            .is_manual = true;
    }
    cluster
}

#[test]
fn a_manual_import_does_not_count_as_an_independent_voter() {
    let joined = Some((2, 1, 5));
    let longer = Some((1, 1, 9));
    let incomplete = Some((0, 1, 20));
    for (origins, manual) in [
        ([joined, longer, joined], &[1, 2, 3][..]),
        ([longer, incomplete, incomplete], &[1, 2, 3]),
        // Server 3 would bootstrap, and its own import is automatic.
        ([joined, longer, joined], &[1]),
        ([longer, NO_LOG, longer], &[1]),
        ([longer, None, longer], &[3]),
    ] {
        for needs_imports in [false, true] {
            let mut cluster = mark_manual(takeover(origins, ServerId(1)), manual);
            cluster.config.file.needs_imports = needs_imports;
            cluster.start_all();
            cluster.wait(5_000);
            assert_eq!(cluster.leader(), None, "{origins:?} {manual:?}");
        }
    }
}

#[test]
fn a_manual_import_can_replace_a_lost_voter() {
    let recent = Some((2, 2, 9));
    let older = Some((2, 2, 5));
    for copy in [older, Some((0, 2, 5))] {
        must_serve(mark_manual(
            takeover([recent, older, copy], ServerId(1)),
            &[3],
        ));
    }
}

/// A takeover in which server 3 has the most recent data. Each server has a checksum for each of
/// its zxids, which is given as one letter. A space stands for a zxid without a checksum.
fn with_checksums(checksums: [&str; 3]) -> TestCluster {
    let origins = checksums.map(|letters| Some((1, 1, letters.len() as u32)));
    let mut cluster = takeover(origins, ServerId(3));
    for (id, letters) in cluster.ids().into_iter().zip(checksums) {
        let known = (1..)
            .zip(letters.bytes())
            .filter(|(_, letter)| *letter != b' ');
        cluster
            .server(id)
            .disk
            .origin
            .as_mut()
            .expect("the server has an import")
            .checksums = known
            .map(|(counter, letter)| (Zxid::new(Epoch(1), counter), letter.into()))
            .collect();
    }
    cluster
}

#[test]
fn with_conflicting_checksums_an_import_wins_only_if_a_majority_confirms_it() {
    for checksums in [["a", "ab", "abc"], ["aX", "ab", "abc"], ["a", "ab", "  c"]] {
        must_serve(with_checksums(checksums));
    }
    for (checksums, manual, differing) in [
        (["ab", "ab", "aX"], &[][..], "[s1, s2]"),
        (["ab", "ab", "aXY"], &[], "[s1, s2]"),
        (["a", "ab", "aX"], &[], "[s2]"),
        (["a", "ab", " X"], &[], "[s2]"),
        (["aX", "ab", "aX"], &[1], "[s2]"),
    ] {
        let mut cluster = mark_manual(with_checksums(checksums), manual);
        cluster.logging = true;
        cluster.start_all();
        cluster.wait(5_000);
        assert_eq!(cluster.leader(), None, "{checksums:?}");
        let line = format!("s1 reports ImportsDiffer {{ chosen: s3, differing: {differing},");
        assert!(
            cluster
                .transcript
                .iter()
                .any(|recorded| recorded.starts_with(&line)),
            "{line}"
        );
    }
}
