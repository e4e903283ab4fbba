//! Faults at every operation of short scripts. In a long script, a later snapshot replaces the log
//! and thereby hides what an earlier fault has destroyed.

use super::disk_errors::check_no_failed_sync_is_ignored;
use super::fixture::Action::{self, *};
use super::fixture::{RunEnd, StoreFixture};
use crate::base::Probe;
use crate::base::disk::{DiskOp, DiskSpace, SnapshotSize, Volume};
use crate::replication::log::testdisk::{Fault, PowerLoss};
use crate::replication::log::{LogEvent, StoreEvent, StoreOut, names, segment};
use std::ops::Range;

/// Scripts for [`used_store`], in which commands overlap.
const SCRIPTS: &[&[Action]] = &[
    &[Epochs, Epochs, Tick],
    &[Snapshot, Append(9)],
    &[
        Truncate(5),
        ResumeEpoch,
        Append(2),
        RunUntilIdle,
        Truncate(1),
    ],
    &[Append(2), InstallBehind, Append(1)],
    // The local snapshot makes files obsolete, which are deleted during the first installation.
    &[Snapshot, Install, RunUntilIdle, Install],
];

/// A store with a snapshot from the leader, a local snapshot, and records after both.
fn used_store() -> StoreFixture {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Epochs, Install, Append(2), Snapshot, Append(6)]);
    fixture
}

fn finish(fixture: &mut StoreFixture, script: &[Action]) -> RunEnd {
    fixture.run_script(&[script, &[RunUntilIdle]].concat())
}

/// The numbers of the disk operations that are pending or that `script` causes.
fn operations(before: &StoreFixture, script: &[Action]) -> Range<u64> {
    let mut fixture = before.clone();
    assert_eq!(finish(&mut fixture, script), RunEnd::Idle);
    assert!(fixture.all_durable(), "{script:?}");
    before.disk.executed..fixture.disk.executed
}

fn check_survives_power_loss(stopped: &StoreFixture) {
    for loss in [PowerLoss::Keep, PowerLoss::Drop] {
        let mut fixture = stopped.clone();
        fixture.restart(Some(loss));
        fixture.recover_intact();
    }
}

fn lose_power_after_each_operation(before: &StoreFixture, script: &[Action]) {
    for n in operations(before, script) {
        let mut stopped = before.clone();
        stopped.limit = Some(n + 1);
        finish(&mut stopped, script);
        stopped.limit = None;
        check_survives_power_loss(&stopped);
    }
}

fn fail_each_operation(before: &StoreFixture, script: &[Action]) {
    for n in operations(before, script) {
        let mut fixture = before.clone();
        fixture.disk.faults.insert(n, Fault::Io);
        let end = finish(&mut fixture, script);
        check_no_failed_sync_is_ignored(&fixture, end);
        check_survives_power_loss(&fixture);
        // A failed store must ignore the completions of the operations in flight.
        while fixture.run() == RunEnd::Failed {}
    }
}

#[test]
fn overlapping_commands_survive_a_power_loss() {
    for script in SCRIPTS {
        lose_power_after_each_operation(&used_store(), script);
    }
}

#[test]
fn overlapping_commands_survive_a_failed_operation() {
    for script in SCRIPTS {
        fail_each_operation(&used_store(), script);
    }
}

#[test]
fn overlapping_commands_survive_a_full_disk() {
    let before = used_store();
    for script in SCRIPTS {
        for n in operations(&before, script) {
            let case = format!("{script:?} at operation {n}");
            let mut fixture = before.clone();
            fixture.full_between = Some((n, n + 6));
            assert_eq!(finish(&mut fixture, script), RunEnd::Idle, "{case}");
            assert!(fixture.all_durable(), "{case}");
            assert_eq!(fixture.store.unwritten_bytes(), 0, "{case}");
            for (file, _) in fixture.disk.listing() {
                assert!(!file.ends_with(".tmp"), "{case} leaves {file}");
            }
            fixture.full_between = None;
            check_survives_power_loss(&fixture);
        }
    }
}

#[test]
fn a_failed_directory_sync_of_a_superseded_snapshot_stops_the_store() {
    let mut fixture = used_store();
    let zxid = fixture.store.last();
    let body = fixture.state().body(zxid).expect("the zxid is in the log");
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
    fail_each_operation(&fixture, &[]);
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
fn a_purge_never_risks_the_only_copy_of_the_data() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Epochs, Install]);
    restart_on_a_tight_disk(&mut fixture);
    lose_power_after_each_operation(&fixture, &[]);
}

#[test]
fn an_earlier_error_does_not_hide_a_failed_directory_sync() {
    let before = used_store();
    for script in [[Snapshot], [Install]] {
        for n in operations(&before, &script) {
            let mut fixture = before.clone();
            fixture.disk.faults = [(n, Fault::Io), (n + 1, Fault::Io)].into();
            let end = finish(&mut fixture, &script);
            check_no_failed_sync_is_ignored(&fixture, end);
        }
    }
}

#[test]
fn a_directory_sync_that_fails_on_a_full_disk_stops_the_store() {
    let before = used_store();
    let script = [Snapshot, Append(9)];
    for n in operations(&before, &script) {
        let mut fixture = before.clone();
        fixture.disk.faults.insert(n, Fault::NoSpace);
        let has_stopped = finish(&mut fixture, &script) == RunEnd::Failed;
        let failed = &fixture.disk.failed;
        assert_eq!(has_stopped, failed.contains(&DiskOp::SyncDir), "{failed:?}");
        check_survives_power_loss(&fixture);
    }
}

/// The first attempt of a repair copies a short segment and deletes it, but a retry would keep it.
#[test]
fn a_recovery_that_runs_out_of_space_at_any_operation_loses_nothing() {
    let mut before = StoreFixture::new(1);
    before.complete(&[Epochs, Append(1), Tick]);
    before.restart(None);
    for n in operations(&before, &[]) {
        let mut fixture = before.clone();
        fixture.disk.faults.insert(n, Fault::NoSpace);
        fixture.run();
        check_survives_power_loss(&fixture);
        fixture.check_recovery_is_durable();
    }
}

#[test]
fn a_truncation_needs_no_space_to_remove_obsolete_records() {
    let before = used_store();
    let script = [Truncate(1), ResumeEpoch, Append(2)];
    for n in operations(&before, &script) {
        let mut fixture = before.clone();
        fixture.disk.faults.insert(n, Fault::NoSpace);
        finish(&mut fixture, &script);
        let failed = &fixture.disk.failed;
        assert!(
            fixture.all_durable() || *failed == [DiskOp::SyncDir],
            "{failed:?}"
        );
        check_survives_power_loss(&fixture);
    }
}

#[test]
fn a_repair_is_not_retried_once_its_segment_exists() {
    let newest_segment = |fixture: &StoreFixture| {
        let mut files = fixture.disk.listing().into_iter().map(|(file, _)| file);
        files.rfind(|file| matches!(names::parse(file), names::FileKind::Segment(_)))
    };
    let mut before = StoreFixture::new(1);
    before.complete(&[Epochs, Append(5)]);
    before.restart(None);
    let old = newest_segment(&before);
    while newest_segment(&before) == old {
        assert_eq!(before.run_to(before.disk.executed + 1), RunEnd::Limit);
    }
    let mut has_truncated = false;
    for n in operations(&before, &[]) {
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
    let mut files = fixture.disk.listing().into_iter().map(|(file, _)| file);
    files.rfind(|file| file.starts_with(prefix)).unwrap()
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
    lose_power_after_each_operation(before, &[]);
    for n in operations(before, &[]) {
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
    for n in operations(&before, &[]) {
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
