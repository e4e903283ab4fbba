//! Commands, events and file retention.

use super::fixture::Action::*;
use super::fixture::{CONFIG, RunEnd, SCRIPT, StoreFixture};
use crate::base::disk::{DiskDone, DiskOp, DiskValue};
use crate::base::event::DiskCondition;
use crate::base::ids::Zxid;
use crate::committed_log::Entry;
use crate::replication::log::names::{self, FileKind};
use crate::replication::log::testing::disk::{PowerLoss, Prng};
use crate::replication::log::{LogCommand, LogEvent, StoreEvent, StoreOut};
use bytes::Bytes;

fn count(fixture: &StoreFixture, wanted: impl Fn(FileKind) -> bool) -> usize {
    let listing = fixture.disk.listing();
    listing
        .iter()
        .filter(|f| wanted(names::parse(&f.0)))
        .count()
}

fn snapshots(fixture: &StoreFixture) -> usize {
    count(fixture, |n| matches!(n, FileKind::Snapshot { .. }))
}

fn segments(fixture: &StoreFixture) -> usize {
    count(fixture, |n| matches!(n, FileKind::Segment(_)))
}

#[test]
fn a_disk_is_empty_until_an_epoch_record_is_saved() {
    let mut fixture = StoreFixture::new(1);
    let condition = |w: &StoreFixture| w.recovered.clone().expect("recovered").condition;
    assert_eq!(condition(&fixture), DiskCondition::Empty);
    for loss in [None, Some(PowerLoss::Drop), Some(PowerLoss::Keep)] {
        fixture.restart(loss);
        assert_eq!(fixture.recover(), DiskCondition::Empty);
    }
    fixture.complete(&[Epochs]);
    fixture.restart(Some(PowerLoss::Drop));
    assert_eq!(fixture.recover(), DiskCondition::Intact);
}

#[test]
fn a_log_without_an_epoch_record_means_lost_promises() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Append(2)]);
    fixture.restart(None);
    assert_eq!(
        fixture.recover_corrupt().condition,
        DiskCondition::EpochsLost
    );
}

#[test]
fn old_snapshots_and_the_log_before_the_retained_ones_are_deleted() {
    let mut fixture = StoreFixture::new(1);
    fixture.run_script(&[Epochs]);
    let mut segments_max = 0;
    for _ in 0..12 {
        fixture.complete(&[Append(20), Snapshot]);
        segments_max = segments_max.max(segments(&fixture));
    }
    assert_eq!(snapshots(&fixture), CONFIG.snapshots_kept);
    assert!(
        segments(&fixture) <= segments_max && segments_max < 12 * 3,
        "{segments_max} segments"
    );
    fixture.check_still_works();
}

#[test]
fn the_log_is_kept_while_there_is_one_snapshot() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Append(30)]);
    let before = segments(&fixture);
    fixture.complete(&[Snapshot]);
    assert_eq!((snapshots(&fixture), segments(&fixture)), (1, before));
}

#[test]
fn restarts_add_no_files() {
    for writes in [0, 1] {
        let mut fixture = StoreFixture::new(1);
        fixture.run_script(&[Epochs, Append(1), RunUntilIdle]);
        let mut counts = Vec::new();
        for _ in 0..12 {
            let snapshot = match writes {
                0 => Tick,
                _ => Snapshot,
            };
            fixture.complete(&[Append(writes), snapshot]);
            // After a tick, the high-water mark proves that this segment was in use.
            fixture.complete(&[Tick]);
            fixture.restart(Some(PowerLoss::Drop));
            fixture.recover_intact();
            counts.push(fixture.disk.listing().len());
        }
        // If the test writes records, allow one more file, because an old segment may be retained
        // when the next one begins.
        let files_max = counts[2] + writes as usize;
        assert!(counts.iter().all(|n| *n <= files_max), "{counts:?}");
    }
}

#[test]
fn a_snapshot_waits_until_the_log_it_covers_is_durable() {
    let mut fixture = StoreFixture::new(1);
    fixture.run_script(&[Append(40), Snapshot, RunUntilIdle]);
    let mut durable = fixture.events.iter().filter(|event| {
        matches!(
            event,
            StoreEvent::Log(LogEvent::Durable { .. }) | StoreEvent::SnapshotDurable { .. }
        )
    });
    let zxid = fixture.store.last();
    assert_eq!(
        durable.next_back(),
        Some(&StoreEvent::SnapshotDurable { zxid })
    );
}

#[test]
fn an_install_leaves_nothing_of_the_old_log() {
    let mut fixture = StoreFixture::new(1);
    fixture.run_script(&[Epochs, Append(20), RunUntilIdle, Snapshot, RunUntilIdle]);
    fixture.run_script(&[Append(5), Install, RunUntilIdle]);
    assert_eq!((snapshots(&fixture), segments(&fixture)), (1, 1));
    fixture.check_still_works();
}

#[test]
fn truncated_records_are_removed_from_the_disk() {
    for append in 1..30 {
        let mut fixture = StoreFixture::new(1);
        fixture.run_script(&[Epochs, Append(30), RunUntilIdle]);
        fixture.complete(&[Truncate(append)]);
        let end = fixture.disk.listing();
        let last = fixture.state().zxid;
        fixture.disk.lose_power(PowerLoss::Drop);
        assert_eq!(fixture.disk.listing(), end, "a deletion was not durable");
        for (file, _) in fixture.disk.listing() {
            let FileKind::Segment(id) = names::parse(&file) else {
                continue;
            };
            let bytes = Bytes::from(fixture.disk.bytes(&file));
            let scan = crate::replication::log::segment::scan(&bytes, id, u64::MAX, 0);
            assert!(scan.zxid_max <= last, "{file} holds {:?}", scan.zxid_max);
        }
    }
}

#[test]
fn an_aborted_install_leaves_no_file() {
    let mut fixture = StoreFixture::new(1);
    let before = fixture.disk.listing().len();
    fixture.complete(&[Abort, Abort]);
    assert_eq!(fixture.disk.listing().len(), before);
}

#[test]
fn records_truncated_before_they_were_written_are_never_reported() {
    let mut fixture = StoreFixture::new(1);
    // The first batch is durable and the next one is being written when the truncation comes.
    fixture.run_script(&[Append(1), Append(9), Run(3)]);
    assert_eq!(fixture.store.durable().counter(), 1);
    fixture.run_script(&[Truncate(9), Epochs, RunUntilIdle]);
    let kept = fixture.state().zxid;
    assert_eq!(fixture.store.durable(), kept);
    for event in &fixture.events {
        if let StoreEvent::Log(LogEvent::Durable { upto }) = event {
            assert!(*upto <= kept);
        }
    }
    fixture.check_still_works();
}

#[test]
fn a_record_is_not_durable_because_a_truncated_one_was() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Append(5)]);
    fixture.run_script(&[Truncate(3), ResumeEpoch, Append(2)]);
    assert_eq!(fixture.store.durable().counter(), 2);
}

#[test]
fn a_truncation_does_not_make_the_records_after_a_later_one_durable() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Append(5)]);
    fixture.run_script(&[Truncate(1), Truncate(2), ResumeEpoch, Append(2)]);
    while !matches!(
        fixture.events.last(),
        Some(StoreEvent::Log(LogEvent::Truncated { .. }))
    ) {
        assert_eq!(fixture.run_to(fixture.disk.executed + 1), RunEnd::Limit);
    }
    assert_eq!(fixture.store.durable().counter(), 2);
}

#[test]
fn a_disk_is_no_longer_full_once_the_waiting_records_are_truncated() {
    let mut fixture = StoreFixture::new(1);
    fixture.full_between = Some((0, u64::MAX));
    fixture.run_script(&[Append(3), Run(3), Truncate(3)]);
    fixture.full_between = None;
    fixture.run_script(&[Run(20)]);
    assert!(fixture.events.contains(&LogEvent::Full(false).into()));
}

#[test]
fn a_truncation_to_the_newest_snapshot_keeps_the_log_before_it() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Epochs, Append(9), Snapshot, Append(3), Truncate(3)]);
    let snapshot = names::snapshot(0, fixture.store.last());
    fixture.disk.put_file(&snapshot, b"corrupt".to_vec());
    fixture.restart(None);
    assert_eq!(fixture.run_recovery().snapshot, None);
    fixture.recover_intact();
}

#[test]
fn an_outdated_epoch_file_loses_no_promise() {
    for file in [names::EPOCH_A, names::EPOCH_B] {
        let mut fixture = StoreFixture::new(1);
        fixture.complete(&[Epochs]);
        let outdated = fixture.disk.bytes(file);
        fixture.complete(&[Epochs]);
        fixture.disk.put_file(file, outdated);
        fixture.restart(None);
        assert_eq!(fixture.run_recovery().epochs, fixture.recovered_promise());
    }
}

/// After `recover` or `import`, such a file may hold the last copy of a transaction.
#[test]
fn corrupt_files_of_an_earlier_history_are_left_to_the_operator() {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Epochs]);
    let file = names::corrupt(&names::segment(1));
    fixture.disk.put_file(&file, b"records".to_vec());
    fixture.restart(None);
    fixture.recover_intact();
    let mut out = StoreOut::default();
    fixture.store.delete_corrupt_files(&mut out);
    fixture.process_output(out);
    fixture.run();
    assert_eq!(fixture.disk.bytes(&file), b"records");
}

#[test]
fn records_that_arrive_together_share_one_sync() {
    let mut fixture = StoreFixture::new(1);
    for counter in 1..=8 {
        let entry = Entry {
            zxid: Zxid((1 << 32) + counter),
            payload: Bytes::new(),
        };
        fixture
            .store
            .log(LogCommand::Append(entry), &mut StoreOut::default());
    }
    assert!(fixture.store.deadline().is_some_and(|at| at <= fixture.now));
    let mut out = StoreOut::default();
    fixture.store.timer(fixture.now, &mut out);
    let mut syncs = 0;
    while let Some(request) = out.disk.pop() {
        syncs += usize::from(matches!(request.op, DiskOp::Sync { .. }));
        let token = request.token;
        let result = Ok(DiskValue::Done);
        let done = DiskDone { token, result };
        fixture.store.step(fixture.now, done, &mut out);
    }
    assert_eq!(syncs, 1);
    assert_eq!(fixture.store.durable(), fixture.store.last());
}

#[test]
fn a_full_disk_is_reported_and_not_retried_before_the_deadline() {
    let mut fixture = StoreFixture::new(1);
    fixture.full_between = Some((0, u64::MAX));
    fixture.run_script(&[Append(3), Run(3)]);
    assert!(fixture.events.contains(&LogEvent::Full(true).into()));
    assert!(fixture.store.deadline().is_some_and(|at| at > fixture.now));
    assert_eq!(fixture.store.durable(), Zxid::ZERO);
    let mut out = StoreOut::default();
    fixture.store.timer(fixture.now, &mut out);
    assert!(out.disk.is_empty());
    fixture.full_between = None;
    fixture.complete(&[Epochs]);
    let freed = StoreEvent::from(LogEvent::Full(false));
    assert_eq!(fixture.events.iter().filter(|e| **e == freed).count(), 1);
    fixture.check_still_works();
}

#[test]
fn unknown_files_are_kept_and_temporary_ones_deleted() {
    let mut fixture = StoreFixture::new(1);
    fixture.run_script(SCRIPT);
    fixture.disk.put_file("myid", b"1".to_vec());
    fixture
        .disk
        .put_file(&names::segment_temp(77), b"torn".to_vec());
    fixture.disk.put_file(&names::temp(names::MARK), Vec::new());
    fixture
        .disk
        .put_file(&names::snapshot_temp(9, Zxid(9), 9), b"half".to_vec());
    fixture.restart(None);
    assert_eq!(fixture.recover(), DiskCondition::Intact);
    let names: Vec<String> = fixture.disk.listing().into_iter().map(|f| f.0).collect();
    assert!(names.contains(&"myid".to_owned()));
    assert!(names.iter().all(|n| !n.ends_with(".tmp")));
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = || {
        let mut fixture = StoreFixture::new(9);
        fixture.run_script(SCRIPT);
        (
            fixture.events,
            fixture.disk.executed,
            fixture.disk.listing(),
        )
    };
    assert_eq!(run(), run());
}

#[test]
fn only_small_batches_preallocate() {
    for (large_batch_bytes, preallocates) in [(10_000, true), (1, false)] {
        let mut fixture = StoreFixture::new(1);
        fixture.config.segment_bytes = 1 << 20;
        fixture.config.large_batch_bytes = large_batch_bytes;
        fixture.complete(&[Epochs]);
        fixture.restart(None);
        fixture.recover();
        fixture.complete(&[Append(2)]);
        let used: u64 = fixture.disk.listing().iter().map(|(_, len)| len).sum();
        assert_eq!(used >= 1 << 20, preallocates);
        fixture.restart(Some(PowerLoss::Mix(Prng(1))));
        fixture.recover_intact();
    }
}
