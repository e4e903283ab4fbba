//! Faults at every operation, in states that the search seldom reaches.

use super::fixture::Action::*;
use super::fixture::{RunEnd, StoreFixture};
use crate::base::Probe;
use crate::base::disk::{DiskOp, DiskSpace, SnapshotSize, Volume};
use crate::replication::log::testing::disk::{Fault, PowerLoss};
use crate::replication::log::{LogEvent, StoreEvent, StoreOut, names, segment};
use std::ops::Range;

/// The numbers of the disk operations that are pending.
fn operations(before: &StoreFixture) -> Range<u64> {
    let mut fixture = before.clone();
    assert_eq!(fixture.run(), RunEnd::Idle);
    assert!(fixture.all_durable());
    before.disk.executed..fixture.disk.executed
}

fn check_survives_power_loss(stopped: &StoreFixture) {
    for loss in [PowerLoss::Keep, PowerLoss::Drop] {
        let mut fixture = stopped.clone();
        fixture.restart(Some(loss));
        fixture.recover_intact();
    }
}

fn lose_power_after_each_operation(before: &StoreFixture) {
    for n in operations(before) {
        let mut stopped = before.clone();
        stopped.run_to(n + 1);
        check_survives_power_loss(&stopped);
    }
}

#[test]
fn a_failed_directory_sync_of_a_superseded_snapshot_stops_the_store() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Epochs, Install, Append(2), Snapshot, Append(6)]);
    let zxid = fixture.store.last();
    let body = fixture.state().snapshot(0);
    let mut out = StoreOut::default();
    fixture.store.snapshot_begin(zxid, &mut out);
    fixture.store.snapshot_chunk(body, &mut out);
    fixture.process_output(out);
    fixture.run_script(&[Install]);
    // End the local snapshot one operation before the installation supersedes it.
    let superseded = StoreEvent::Probe(Probe::SnapshotSuperseded);
    let mut next = fixture.clone();
    while !next.events.contains(&superseded) {
        fixture = next.clone();
        assert_eq!(next.run_to(next.disk.executed + 1), RunEnd::Limit);
    }
    let mut out = StoreOut::default();
    fixture.store.snapshot_end(&mut out);
    fixture.process_output(out);
    for n in operations(&fixture) {
        let mut fixture = fixture.clone();
        fixture.disk.faults.insert(n, Fault::Io);
        let end = fixture.run();
        if fixture.disk.failed == [DiskOp::SyncDir] {
            assert_eq!(end, RunEnd::Failed, "operation {n}");
        }
        check_survives_power_loss(&fixture);
    }
}

/// Restarts the process on a disk that is so full that the store keeps only its newest snapshot.
fn restart_on_a_tight_disk(fixture: &mut StoreFixture) {
    fixture.restart(None);
    fixture.recover_intact();
    let data = Volume {
        free_bytes: 1000,
        total_bytes: 1 << 20,
    };
    fixture.disk.space = Some(DiskSpace { data, log: None });
    let mut out = StoreOut::default();
    fixture
        .store
        .keep_reserve(data.free_bytes, SnapshotSize::default(), &mut out);
    fixture.store.timer(fixture.now, &mut out);
    fixture.process_output(out);
}

#[test]
fn a_segment_that_closes_after_its_snapshot_is_deleted_on_a_tight_disk() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Epochs]);
    restart_on_a_tight_disk(&mut fixture);
    let first = newest_file(&fixture, "log.");
    for _ in 0..30 {
        fixture.complete(&[Append(1), Snapshot]);
        for script in [&[Append(1)][..], &[Append(1), Truncate(1)]] {
            let mut next = fixture.clone();
            next.complete(script);
            let mut files = next.disk.listing();
            files.retain(|(file, _)| file.starts_with("log."));
            assert_eq!(files.len(), 1, "{files:?}");
            check_survives_power_loss(&next);
        }
    }
    assert_ne!(newest_file(&fixture, "log."), first);
}

#[test]
fn a_repair_is_not_retried_once_its_segment_exists() {
    let newest_segment = |fixture: &StoreFixture| {
        fixture
            .disk
            .listing()
            .into_iter()
            .map(|(file, _)| file)
            .rfind(|file| matches!(names::parse(file), names::FileKind::Segment(_)))
    };
    let mut before = StoreFixture::new(1);
    before.complete(&[Epochs, Append(5)]);
    before.restart(None);
    let old = newest_segment(&before);
    while newest_segment(&before) == old {
        assert_eq!(before.run_to(before.disk.executed + 1), RunEnd::Limit);
    }
    let mut has_truncated = false;
    for n in operations(&before) {
        let mut fixture = before.clone();
        fixture.disk.faults.insert(n, Fault::NoSpace);
        fixture.run();
        has_truncated |= matches!(fixture.disk.failed[..], [DiskOp::Truncate { .. }]);
        assert!(!fixture.events.contains(&LogEvent::Full(true).into()));
        check_survives_power_loss(&fixture);
    }
    assert!(has_truncated);
}

fn newest_file(fixture: &StoreFixture, prefix: &str) -> String {
    fixture
        .disk
        .listing()
        .into_iter()
        .map(|(file, _)| file)
        .rfind(|file| file.starts_with(prefix))
        .unwrap()
}

/// Corrupts the first record of the newest segment, and restarts the process. Recovery restarts the
/// log if the segment fits into a batch, and otherwise leaves the hole in place.
fn restart_with_a_hole(fixture: &mut StoreFixture, batch_bytes_max: usize) {
    let file = newest_file(fixture, "log.");
    let mut bytes = fixture.disk.bytes(&file);
    bytes[segment::HEADER_BYTES as usize] ^= 1;
    fixture.disk.put_file(&file, bytes);
    fixture.config.batch_bytes_max = batch_bytes_max;
    fixture.restart(None);
}

/// Fails each pending operation in turn, and crashes after it and after the next one.
fn check_snapshot_survives_each_fault(before: &StoreFixture) {
    let snapshot = newest_file(before, "snap.");
    lose_power_after_each_operation(before);
    for n in operations(before) {
        for fault in [Fault::Io, Fault::NoSpace] {
            let mut fixture = before.clone();
            fixture.disk.faults.insert(n, fault);
            fixture.run_to(n + 2);
            check_survives_power_loss(&fixture);
            fixture.check_recovery_is_durable();
            assert_eq!(newest_file(&fixture, "snap."), snapshot);
        }
    }
}

#[test]
fn a_purge_never_risks_the_snapshot_that_covers_a_hole() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Epochs, Append(3), Snapshot, Tick]);
    restart_with_a_hole(&mut fixture, 100);
    restart_on_a_tight_disk(&mut fixture);
    check_snapshot_survives_each_fault(&fixture);
}

#[test]
fn a_restart_of_the_log_never_risks_its_snapshot() {
    let mut before = StoreFixture::new(1);
    before.complete(&[Epochs, Append(3), Snapshot]);
    restart_with_a_hole(&mut before, 4096);
    check_snapshot_survives_each_fault(&before);
    for n in operations(&before) {
        let mut fixture = before.clone();
        fixture.disk.faults.insert(n, Fault::NoSpace);
        if fixture.run() == RunEnd::Failed {
            let failed = &fixture.disk.failed[0];
            assert!(
                matches!(failed, DiskOp::List | DiskOp::SyncDir),
                "{failed:?}"
            );
            continue;
        }
        fixture.recover_intact();
        assert_eq!(
            newest_file(&fixture, "snap."),
            newest_file(&before, "snap.")
        );
        check_survives_power_loss(&fixture);
    }
}

/// Even the first attempt must succeed, because the offline tools do not wait for space.
#[test]
fn a_restart_of_the_log_needs_no_space_for_its_snapshot() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Epochs, Append(3)]);
    let mut out = StoreOut::default();
    fixture.store.snapshot_begin(fixture.store.last(), &mut out);
    fixture
        .store
        .snapshot_chunk(vec![0; 50_000].into(), &mut out);
    fixture.store.snapshot_end(&mut out);
    fixture.process_output(out);
    fixture.run();
    restart_with_a_hole(&mut fixture, 4096);
    fixture.disk.bytes_max = 90_000;
    assert_eq!(fixture.run_to(fixture.disk.executed + 1000), RunEnd::Idle);
    assert!(
        fixture
            .events
            .contains(&StoreEvent::Probe(Probe::LogRestarted))
    );
    assert!(!fixture.events.contains(&LogEvent::Full(true).into()));
}
