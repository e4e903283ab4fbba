//! Corruption of durable data, byte by byte (rows D10 to D16 of the fault model in
//! `docs/sim/fault-model.md`).

use super::fixture::Action::*;
use super::fixture::{Action, RunEnd, SCRIPT, StoreFixture};
use crate::base::Probe;
use crate::base::event::DiskCondition;
use crate::base::ids::{EnsembleId, Zxid};
use crate::replication::log::epochs::EpochCopy;
use crate::replication::log::names::{self, EPOCH_A, EPOCH_B, FileKind, MARK};
use crate::replication::log::segment::HEADER_BYTES;
use crate::replication::log::testing::disk::{Fault, PowerLoss, Prng};
use crate::replication::log::{
    EpochRecord, FileContent, LogEvent, MissingFile, Recovered, StoreCommand, StoreEvent, StoreOut,
    check_complete, read_file,
};
use std::collections::BTreeSet;

/// A stopped store with a durable log that the high-water mark covers.
fn fixture_with_mark() -> StoreFixture {
    let mut fixture = StoreFixture::new(1);
    fixture.run_script(SCRIPT);
    fixture.complete(&[Append(3), Tick]);
    assert!(fixture.all_durable());
    fixture.disk.lose_power(PowerLoss::Drop);
    fixture
}

/// Like `fixture_with_mark`, with one more record that is not proven to be durable.
fn fixture_with_unmarked_record() -> (StoreFixture, Zxid) {
    let mut fixture = fixture_with_mark();
    fixture.restart(None);
    fixture.recover();
    fixture.complete(&[Append(2), Tick]);
    let before = fixture.store.last();
    fixture.complete(&[Append(1)]);
    fixture.disk.lose_power(PowerLoss::Drop);
    (fixture, before)
}

/// A new store that has saved its epochs and completed `actions`.
fn fixture_after(actions: &[Action]) -> StoreFixture {
    let mut fixture = StoreFixture::new(1);
    fixture.complete(&[Epochs]);
    fixture.complete(actions);
    fixture
}

/// A store with several segments between its snapshots. The start of its log is purged.
fn fixture_with_two_snapshots() -> StoreFixture {
    fixture_after(&[Append(12), Snapshot, Append(20), Snapshot, Append(3), Tick])
}

fn files(fixture: &StoreFixture) -> Vec<(String, usize)> {
    fixture
        .disk
        .listing()
        .into_iter()
        .map(|(file, len)| (file, len as usize))
        .collect()
}

fn names_with(fixture: &StoreFixture, prefix: &str) -> Vec<String> {
    files(fixture)
        .into_iter()
        .map(|(file, _)| file)
        .filter(|file| file.starts_with(prefix))
        .collect()
}

fn remove_all(fixture: &mut StoreFixture, prefix: &str) {
    for file in names_with(fixture, prefix) {
        fixture.disk.remove_file(&file);
    }
}

fn contents(fixture: &StoreFixture) -> Vec<(Vec<u8>, String)> {
    files(fixture)
        .into_iter()
        .map(|(file, _)| file)
        .map(|file| (fixture.disk.bytes(&file), file))
        .collect()
}

/// The zxids of the intact records in all files.
fn records(fixture: &StoreFixture) -> BTreeSet<Zxid> {
    let mut zxids = BTreeSet::new();
    for (bytes, file) in contents(fixture) {
        if let Some(FileContent::Log(entries)) = read_file(&file, &bytes.into()) {
            zxids.extend(entries.iter().map(|entry| entry.zxid));
        }
    }
    zxids
}

/// The name of the newest segment, and its length without the trailing zeroes.
fn newest_segment(fixture: &StoreFixture) -> (String, usize) {
    let (name, _) = files(fixture)
        .into_iter()
        .rfind(|f| f.0.starts_with("log."))
        .expect("a segment");
    let written = fixture.disk.bytes(&name).iter().rposition(|b| *b != 0);
    (name, written.map_or(0, |last| last + 1))
}

fn flip(fixture: &mut StoreFixture, file: &str, at: usize, bits: u8) {
    let mut bytes = fixture.disk.bytes(file);
    bytes[at] ^= bits;
    fixture.disk.put_file(file, bytes);
}

fn last(recovered: &Recovered) -> Zxid {
    let snapshot = recovered.snapshot.as_ref().map_or(Zxid::ZERO, |s| s.0);
    recovered.tail.last().map_or(snapshot, |e| e.zxid)
}

/// Recovers a corrupt disk, and checks that either nothing is lost or the corruption is reported.
fn check_recovery(mut fixture: StoreFixture, what: &str) -> DiskCondition {
    let before = fixture.state().zxid;
    fixture.restart(None);
    let recovered = fixture.recover_corrupt();
    let last = last(&recovered);
    match recovered.condition {
        DiskCondition::Intact | DiskCondition::EpochsLost => {
            assert_eq!(last, before, "undetected loss: {what}");
        }
        DiskCondition::Corrupt { mark } => assert!(mark > last, "{what}"),
        DiskCondition::Empty => panic!("undetected loss of the epochs: {what}"),
    }
    recovered.condition
}

/// Like `check_recovery`, after corrupting the newest snapshot.
fn check_fallback(mut fixture: StoreFixture) -> DiskCondition {
    let file = names_with(&fixture, "snap.").pop().expect("a snapshot");
    flip(&mut fixture, &file, 100, 4);
    check_recovery(fixture, &file)
}

/// The result of the check that a server runs before recovery.
fn find_missing(fixture: &StoreFixture) -> Option<MissingFile> {
    let read = |file: &str, len| {
        let mut bytes = fixture.disk.bytes(file);
        bytes.truncate(len);
        bytes
    };
    check_complete(&names_with(fixture, ""), read).err()
}

#[test]
fn any_flipped_byte_is_harmless_or_detected() {
    let fixture = fixture_with_mark();
    let mut harmless = 0;
    let mut detected = 0;
    for (file, len) in files(&fixture) {
        for at in (0..len).step_by(3) {
            let mut corrupt = fixture.clone();
            flip(&mut corrupt, &file, at, 0x10);
            match check_recovery(corrupt, &format!("{file} at {at}")) {
                DiskCondition::Intact => harmless += 1,
                DiskCondition::Corrupt { .. } => detected += 1,
                other @ (DiskCondition::Empty | DiskCondition::EpochsLost) => panic!("{other:?}"),
            }
        }
    }
    assert!(
        harmless > 100 && detected > 100,
        "{harmless} and {detected}"
    );
}

#[test]
fn corruption_is_reported_with_its_file_and_record() {
    let fixture = fixture_with_mark();
    let mut offsets = BTreeSet::new();
    for (file, len) in files(&fixture) {
        for at in (0..len).step_by(29) {
            let mut corrupt = fixture.clone();
            flip(&mut corrupt, &file, at, 0x10);
            corrupt.restart_without_leader(None);
            let is_lost = corrupt.run_recovery().condition.lacks_data();
            let site = corrupt.events.iter().find_map(|event| match event {
                StoreEvent::Corruption(site) => Some(site),
                _ => None,
            });
            assert_eq!(site.is_some(), is_lost, "{file} at {at}");
            if let Some(site) = site {
                assert_eq!(site.file, file, "at {at}");
                assert!(site.offset <= at as u64, "{site:?} for byte {at}");
                offsets.insert(site.offset);
            }
        }
    }
    assert!(offsets.len() > 2, "{offsets:?}");
}

#[test]
fn any_unreadable_or_zeroed_sector_is_harmless_or_detected() {
    let fixture = fixture_with_mark();
    for (file, len) in files(&fixture) {
        for sector in 0..len.div_ceil(512) {
            let mut unreadable = fixture.clone();
            unreadable.disk.make_unreadable(&file, sector);
            check_recovery(unreadable, &format!("{file}: unreadable sector {sector}"));
            let mut zeroed = fixture.clone();
            let mut bytes = fixture.disk.bytes(&file);
            let end = len.min((sector + 1) * 512);
            bytes[sector * 512..end].fill(0);
            zeroed.disk.put_file(&file, bytes);
            check_recovery(zeroed, &format!("{file}: zeroed sector {sector}"));
        }
    }
}

#[test]
fn a_second_recovery_after_an_unreadable_sector_ends_at_the_same_zxid() {
    let fixture = fixture_with_mark();
    for (file, len) in files(&fixture) {
        for sector in 0..len.div_ceil(512) {
            let mut fixture = fixture.clone();
            fixture.disk.make_unreadable(&file, sector);
            fixture.restart(None);
            fixture.recover_corrupt();
            let corrupt = fixture.store.last();
            fixture.restart(Some(PowerLoss::Drop));
            let recovered = fixture.recover_corrupt();
            assert_eq!(last(&recovered), corrupt);
        }
    }
}

#[test]
fn corrupt_last_record_beyond_the_high_water_mark_is_a_torn_tail() {
    let (fixture, before) = fixture_with_unmarked_record();
    let head = newest_segment(&fixture);
    let mut truncated = 0;
    for at in 0..head.1 {
        let mut corrupt = fixture.clone();
        flip(&mut corrupt, &head.0, at, 1);
        corrupt.restart(None);
        let recovered = corrupt.run_recovery();
        if recovered.condition == DiskCondition::Intact && last(&recovered) < fixture.state().zxid {
            assert_eq!(
                last(&recovered),
                before,
                "more than the last record is lost, at {at}"
            );
            truncated += 1;
            corrupt.restart(Some(PowerLoss::Drop));
            assert_eq!(corrupt.run_recovery(), recovered);
        }
    }
    assert!(truncated > 30, "{truncated} truncated");
}

#[test]
fn an_unreadable_end_is_corruption_and_not_a_torn_tail() {
    let mut fixture = fixture_with_mark();
    fixture.config.segment_bytes = u64::MAX;
    fixture.restart(None);
    fixture.recover();
    // Append until the last record starts in the middle of one sector and ends in a later one.
    let (file, sector) = loop {
        fixture.complete(&[Tick]);
        let (_, before) = newest_segment(&fixture);
        fixture.complete(&[Append(1)]);
        let (file, after) = newest_segment(&fixture);
        if (before - 1) / 512 < (after - 1) / 512 && before % 512 != 0 {
            break (file, (after - 1) / 512);
        }
    };
    let mut torn = fixture.clone();
    let bytes = fixture.disk.bytes(&file)[..sector * 512].to_vec();
    torn.disk.put_file(&file, bytes);
    torn.restart(None);
    assert_eq!(torn.run_recovery().condition, DiskCondition::Intact);
    fixture.disk.make_unreadable(&file, sector);
    let condition = check_recovery(fixture, "unreadable");
    assert!(matches!(condition, DiskCondition::Corrupt { .. }));
}

#[test]
fn a_corrupt_log_gets_a_new_incarnation_that_survives_restarts() {
    let fixture = fixture_with_mark();
    let (file, len) = newest_segment(&fixture);
    for at in (0..len).step_by(17) {
        let mut fixture = fixture.clone();
        flip(&mut fixture, &file, at, 0x80);
        fixture.restart(None);
        let first = fixture.recover_corrupt();
        if first.condition == DiskCondition::Intact {
            continue;
        }
        for loss in [
            None,
            Some(PowerLoss::Drop),
            Some(PowerLoss::Mix(Prng(at as u64))),
        ] {
            fixture.restart(loss);
            let again = fixture.recover_corrupt();
            assert_eq!(again.condition, DiskCondition::Intact);
            assert_eq!((again.epochs, last(&again)), (first.epochs, last(&first)));
        }
        fixture.check_still_works();
    }
}

#[test]
fn recovery_of_a_corrupt_log_survives_power_losses() {
    let mut fixture = fixture_with_mark();
    let (file, len) = newest_segment(&fixture);
    flip(&mut fixture, &file, len / 2, 1);
    fixture.restart(None);
    let first = fixture.disk.executed;
    let mut uninterrupted = fixture.clone();
    let report = uninterrupted.recover_corrupt();
    assert!(matches!(report.condition, DiskCondition::Corrupt { .. }));
    for n in first..uninterrupted.disk.executed {
        for loss in [
            PowerLoss::Keep,
            PowerLoss::Drop,
            PowerLoss::Mix(Prng(n)),
            PowerLoss::Mix(Prng(n + 1000)),
        ] {
            let mut fixture = fixture.clone();
            fixture.run_to(n);
            fixture.restart(Some(loss));
            let again = fixture.recover_corrupt();
            assert_eq!(again.epochs, report.epochs, "power loss at {n}");
            assert_eq!(last(&again), last(&report));
        }
    }
}

#[test]
fn a_corrupt_newest_snapshot_loses_nothing() {
    let fixture = fixture_with_mark();
    let newest = files(&fixture)
        .into_iter()
        .rev()
        .find(|f| f.0.starts_with("snap."));
    let (file, len) = newest.expect("a snapshot");
    for at in (0..len).step_by(11) {
        let mut corrupt = fixture.clone();
        flip(&mut corrupt, &file, at, 4);
        assert_eq!(check_recovery(corrupt, &file), DiskCondition::Intact);
    }
}

#[test]
fn recovery_can_always_fall_back_to_the_older_of_two_snapshots() {
    let mut fixture = StoreFixture::new(3);
    fixture.run_script(&[Epochs, Append(5), RunUntilIdle, Snapshot, RunUntilIdle]);
    for round in 1..20 {
        fixture.complete(&[Append(round), Snapshot]);
        fixture.complete(&[Append(round % 4)]);
        let mut fixture = fixture.clone();
        fixture
            .disk
            .lose_power(PowerLoss::Mix(Prng(u64::from(round))));
        assert_eq!(check_fallback(fixture.clone()), DiskCondition::Intact);
        // After the first truncation, the snapshot is at the start of a segment.
        for _ in 0..2 {
            fixture.restart(None);
            fixture.recover_intact();
            fixture.complete(&[Append(1), Truncate(usize::MAX)]);
            assert_eq!(check_fallback(fixture.clone()), DiskCondition::Intact);
        }
    }
}

#[test]
fn a_corrupt_snapshot_does_not_count_as_a_retained_one() {
    for len in [0, 100] {
        let mut fixture = fixture_with_two_snapshots();
        let file = names_with(&fixture, "snap.").pop().expect("a snapshot");
        let start = fixture.disk.bytes(&file)[..len].to_vec();
        fixture.disk.put_file(&file, start);
        fixture.restart(None);
        fixture.recover_intact();
        fixture.complete(&[Append(1), Snapshot]);
        assert_eq!(check_fallback(fixture), DiskCondition::Intact);
    }
}

#[test]
fn a_transient_error_in_an_old_header_keeps_the_older_snapshot_usable() {
    let intact = fixture_with_two_snapshots();
    for file in &names_with(&intact, "log.")[..2] {
        let mut fixture = intact.clone();
        flip(&mut fixture, file, 20, 1);
        fixture.restart(None);
        fixture.recover_intact();
        flip(&mut fixture, file, 20, 1);
        assert_eq!(check_fallback(fixture), DiskCondition::Intact);
    }
}

#[test]
fn a_snapshot_that_returns_after_a_repair_is_not_combined_with_the_new_log() {
    let intact = fixture_with_two_snapshots();
    for lost in ["snap.", "log."] {
        let mut fixture = intact.clone();
        for file in names_with(&intact, "snap.") {
            flip(&mut fixture, &file, 100, 1);
        }
        remove_all(&mut fixture, lost);
        fixture.restart(None);
        assert_eq!(last(&fixture.recover_corrupt()), Zxid::ZERO);
        fixture.complete(&[Append(3)]);
        for file in names_with(&intact, "snap.") {
            fixture.disk.put_file(&file, intact.disk.bytes(&file));
        }
        fixture.restart(None);
        fixture.recover_intact();
    }
}

/// The corrupt record is between the snapshot and the first record of the next epoch.
#[test]
fn a_hole_after_the_snapshot_is_corruption_even_at_the_end_of_an_epoch() {
    let mut fixture = StoreFixture::new(1);
    fixture.run_script(&[Epochs, Install, RunUntilIdle, Append(1), RunUntilIdle]);
    // `Truncate(0)` removes nothing; it only begins a new epoch.
    fixture.run_script(&[Truncate(0), Append(2), RunUntilIdle]);
    fixture.disk.lose_power(PowerLoss::Drop);
    let (segment, _) = newest_segment(&fixture);
    flip(&mut fixture, &segment, 100, 1);
    let condition = check_recovery(fixture, &segment);
    assert!(matches!(condition, DiskCondition::Corrupt { .. }));
}

#[test]
fn corruption_of_all_snapshots_is_reported_and_not_treated_as_an_empty_disk() {
    let mut fixture = fixture_with_mark();
    for (file, len) in files(&fixture) {
        if file.starts_with("snap.") {
            flip(&mut fixture, &file, len / 2, 4);
        }
    }
    let mark = fixture.state().zxid;
    fixture.restart(None);
    let recovered = fixture.recover_corrupt();
    assert_eq!((recovered.snapshot, recovered.tail), (None, vec![]));
    assert!(matches!(recovered.condition, DiskCondition::Corrupt { mark: m } if m >= mark));
    fixture.restart(Some(PowerLoss::Drop));
    let again = fixture.recover_corrupt();
    assert_eq!(again.condition, DiskCondition::Intact);
    fixture.complete(&[Install]);
    fixture.check_still_works();
}

#[test]
fn any_set_of_lost_files_is_harmless_or_detected() {
    for intact in [
        fixture_with_mark(),
        fixture_after(&[Append(12), Tick]),
        fixture_after(&[Install, Tick]),
    ] {
        let all = names_with(&intact, "");
        for kept_bits in 1..1 << all.len() {
            let mut fixture = intact.clone();
            for (bit, file) in all.iter().enumerate() {
                if kept_bits & (1 << bit) == 0 {
                    fixture.disk.remove_file(file);
                }
            }
            let kept = names_with(&fixture, "");
            let is_lost = check_recovery(fixture.clone(), &format!("{kept:?}")).lacks_data();
            // An interrupted first start also leaves only the high-water mark.
            if kept != [MARK] {
                assert_eq!(find_missing(&fixture).is_some(), is_lost, "{kept:?}");
            }
            fixture.restart(None);
            fixture.recover_corrupt();
            assert_eq!(
                check_recovery(fixture, "repaired"),
                DiskCondition::Intact,
                "{kept:?}"
            );
        }
    }
}

#[test]
fn a_new_store_lacks_no_file() {
    assert_eq!(find_missing(&StoreFixture::unopened(1)), None);
    let mut fixture = StoreFixture::new(1);
    assert_eq!(find_missing(&fixture), None);
    let (file, _) = newest_segment(&fixture);
    let mut preallocated = fixture.disk.bytes(&file);
    preallocated.resize(512, 0);
    fixture.disk.put_file(&file, preallocated);
    assert_eq!(find_missing(&fixture), None);
}

#[test]
fn a_lost_log_is_replaceable_only_if_another_voter_is_known_to_have_it() {
    let copy = |ensemble, is_sole_voter| {
        let record = EpochRecord {
            ensemble,
            is_sole_voter,
            ..EpochRecord::default()
        };
        EpochCopy { seq: 1, record }.encode().to_vec()
    };
    let replicated = copy(Some(EnsembleId::new(1)), false);
    let sole = copy(Some(EnsembleId::new(1)), true);
    let imported = copy(None, false);
    let corrupt = Vec::new();
    let mut fixture = fixture_after(&[Append(1)]);
    remove_all(&mut fixture, "log.");
    for (a, b, expected) in [
        (&replicated, &replicated, MissingFile::ReplaceableLog),
        (&corrupt, &replicated, MissingFile::ReplaceableLog),
        (&sole, &replicated, MissingFile::Log),
        (&sole, &sole, MissingFile::Log),
        (&imported, &imported, MissingFile::Log),
        (&corrupt, &corrupt, MissingFile::Log),
    ] {
        fixture.disk.put_file(EPOCH_A, a.clone());
        fixture.disk.put_file(EPOCH_B, b.clone());
        assert_eq!(find_missing(&fixture), Some(expected));
    }
}

#[test]
fn the_high_water_mark_reveals_a_lost_log_tail() {
    let fixture = fixture_with_mark();
    for (file, len) in files(&fixture) {
        let FileKind::Segment(_) = names::parse(&file) else {
            continue;
        };
        for keep in (0..len).rev().step_by(9) {
            let mut lacking = fixture.clone();
            let bytes = fixture.disk.bytes(&file)[..keep].to_vec();
            lacking.disk.put_file(&file, bytes);
            check_recovery(lacking, &format!("{file} ends at {keep}"));
        }
    }
}

#[test]
fn a_misdirected_write_is_detected_at_both_positions() {
    let fixture = fixture_with_mark();
    let segments: Vec<(String, usize)> = files(&fixture)
        .into_iter()
        .filter(|f| f.0.starts_with("log."))
        .collect();
    let mut rng = Prng(5);
    for (target, target_len) in &segments {
        for (source, source_len) in &segments {
            for _ in 0..20 {
                let from = rng.below(*source_len as u64) as usize & !7;
                let to = rng.below(*target_len as u64) as usize & !7;
                let len = (source_len - from).min(target_len - to).min(160);
                let stray = fixture.disk.bytes(source)[from..from + len].to_vec();
                let mut corrupt = fixture.clone();
                let mut bytes = fixture.disk.bytes(target);
                bytes[to..to + len].copy_from_slice(&stray);
                corrupt.disk.put_file(target, bytes);
                check_recovery(corrupt, &format!("{source} {from} at {target} {to}"));
            }
        }
    }
}

#[test]
fn one_corrupt_epoch_file_loses_no_promise() {
    let fixture = fixture_with_mark();
    let promise = fixture.recovered_promise();
    for file in [EPOCH_A, EPOCH_B] {
        for at in 0..fixture.disk.bytes(file).len() {
            let mut fixture = fixture.clone();
            flip(&mut fixture, file, at, 2);
            fixture.restart(None);
            let recovered = fixture.recover_corrupt();
            assert_eq!(recovered.condition, DiskCondition::Intact);
            assert_eq!(recovered.epochs, promise);
        }
    }
}

#[test]
fn two_corrupt_epoch_files_mean_lost_promises_even_without_a_log() {
    let mut without_log = StoreFixture::new(1);
    without_log.complete(&[Epochs]);
    for mut fixture in [fixture_with_mark(), without_log] {
        flip(&mut fixture, EPOCH_A, 20, 2);
        flip(&mut fixture, EPOCH_B, 20, 2);
        fixture.restart(None);
        let recovered = fixture.recover_corrupt();
        assert_eq!(recovered.condition, DiskCondition::EpochsLost);
        assert!(recovered.epochs.accepted >= last(&recovered).epoch());
    }
}

#[test]
fn recovery_accepts_any_bytes_in_its_files() {
    let fixture = fixture_with_mark();
    let mut rng = Prng(77);
    for _ in 0..300 {
        let mut garbled = fixture.clone();
        for (file, len) in files(&fixture) {
            let mut bytes = fixture.disk.bytes(&file);
            match rng.below(5) {
                0 => bytes.iter_mut().for_each(|b| *b = rng.next() as u8),
                1 => bytes.truncate(rng.below(len as u64 + 1) as usize),
                2 => bytes.extend((0..rng.below(900)).map(|n| n as u8)),
                3 => garbled.disk.remove_file(&file),
                _ => continue,
            }
            garbled.disk.put_file(&file, bytes);
        }
        garbled.restart(None);
        garbled.run_recovery();
    }
}

#[test]
fn a_wiped_disk_is_reported_as_empty() {
    let mut fixture = fixture_with_mark();
    for (file, _) in files(&fixture) {
        fixture.disk.remove_file(&file);
    }
    fixture.restart(None);
    assert_eq!(fixture.run_recovery().condition, DiskCondition::Empty);
}

#[test]
fn a_lost_high_water_mark_counts_as_corruption() {
    let mut fixture = fixture_with_mark();
    fixture.disk.remove_file(MARK);
    let condition = check_recovery(fixture, "mark");
    assert!(matches!(condition, DiskCondition::Corrupt { .. }));
}

#[test]
fn a_segment_shorter_than_a_header_is_ignored() {
    for len in [0, 1, 95] {
        let mut fixture = fixture_with_mark();
        fixture.disk.put_file(&names::segment(4000), vec![0; len]);
        fixture.restart(None);
        assert_eq!(fixture.recover(), DiskCondition::Intact);
        assert!(files(&fixture).iter().all(|f| f.0 != names::segment(4000)));
        fixture.check_still_works();
    }
}

#[test]
fn a_corrupt_header_is_detected_before_the_high_water_mark_reaches_its_segment() {
    for appended in [0, 2] {
        let mut fixture =
            fixture_after(&[Append(2), Tick, Append(1), Truncate(1), Append(appended)]);
        let logged = fixture.state().zxid;
        let (file, _) = newest_segment(&fixture);
        flip(&mut fixture, &file, 20, 1);
        let condition = check_recovery(fixture, &file);
        assert!(matches!(condition, DiskCondition::Corrupt { mark } if mark >= logged));
    }
}

/// Corrupts each record of `history` after a snapshot has covered it. Nothing may be lost, and if
/// the snapshot is corrupted later too, the loss must be detected.
fn check_covered_holes(history: &[Action]) {
    // Recovery copies a segment that is shorter than a batch.
    for (batch_bytes_max, tail) in [(100, 0), (100, 2), (2048, 0), (2048, 2)] {
        let mut intact = fixture_after(&[]);
        intact.config.segment_bytes = 2048;
        intact.config.batch_bytes_max = batch_bytes_max;
        intact.restart(None);
        intact.recover_intact();
        intact.complete(history);
        let (file, covered) = newest_segment(&intact);
        intact.complete(&[Snapshot, Append(tail)]);
        for at in (HEADER_BYTES as usize..covered).step_by(32) {
            let mut fixture = intact.clone();
            flip(&mut fixture, &file, at, 1);
            fixture.check_recovery_is_durable();
            fixture.complete(&[Append(1)]);
            check_fallback(fixture);
        }
    }
}

#[test]
fn a_hole_before_the_snapshot_stays_detectable() {
    check_covered_holes(&[Append(4)]);
}

/// The zxids alone do not reveal this hole.
#[test]
fn a_hole_before_the_snapshot_stays_detectable_at_the_end_of_an_epoch() {
    check_covered_holes(&[Append(2), Truncate(0), Append(2)]);
}

#[test]
fn corruption_before_the_snapshot_is_harmless() {
    let mut fixture = StoreFixture::new(1);
    fixture.config.segment_bytes = u64::MAX;
    fixture.restart(None);
    fixture.recover();
    fixture.run_script(&[Epochs, Append(9), RunUntilIdle, Snapshot, RunUntilIdle]);
    fixture.complete(&[Append(3), Tick]);
    let (file, _) = newest_segment(&fixture);
    flip(&mut fixture, &file, 200, 1);
    fixture.events.clear();
    assert_eq!(
        check_recovery(fixture.clone(), "covered"),
        DiskCondition::Intact
    );
    fixture.restart(None);
    fixture.recover();
    let probe = StoreEvent::Probe(Probe::HoleCoveredBySnapshot);
    assert!(fixture.events.contains(&probe));
}

#[test]
fn intact_file_of_a_later_version_stops_recovery_and_nothing_changes() {
    let mut snapshots = 0;
    for (mut bytes, file) in contents(&fixture_with_mark()) {
        let crc_at = match names::parse(&file) {
            FileKind::Segment(_) => 64,
            FileKind::Snapshot { .. } => {
                snapshots += 1;
                28
            }
            _ if file == MARK => 52,
            _ if file == EPOCH_A || file == EPOCH_B => bytes.len() - 4,
            _ => continue,
        };
        bytes[8] = 9;
        let crc = crc32fast::hash(&bytes[..crc_at]);
        bytes[crc_at..crc_at + 4].copy_from_slice(&crc.to_le_bytes());
        let mut fixture = fixture_with_mark();
        fixture.disk.put_file(&file, bytes);
        let before = contents(&fixture);

        fixture.restart(None);

        assert_eq!(fixture.run(), RunEnd::Failed, "{file}");
        let failure = format!("{:?}", fixture.events.last());
        assert!(
            failure.contains(&format!("file: {file:?}, found: 9")),
            "{failure}"
        );
        assert_eq!(contents(&fixture), before, "{file}");
    }
    assert!(
        snapshots > 1,
        "one snapshot must be older than the one that recovery uses"
    );
}

#[test]
fn read_errors_of_any_length_cost_neither_data_nor_the_incarnation() {
    for last_command in [StoreCommand::RetryReads, StoreCommand::Repair] {
        let mut fixture = fixture_with_mark();
        let before = contents(&fixture);
        let promise = fixture.recovered_promise();
        fixture.disk.fails_reads = true;
        fixture.restart_without_leader(None);
        assert!(fixture.run_recovery().unrepaired);
        for _ in 0..3 {
            fixture.command(StoreCommand::RetryReads);
            assert!(fixture.run_recovery().unrepaired);
        }
        assert_eq!(contents(&fixture), before);
        fixture.disk.fails_reads = false;
        fixture.command(last_command);
        assert_eq!(fixture.run_recovery().epochs, promise);
        assert_eq!(fixture.recover(), DiskCondition::Intact);
    }
}

#[test]
fn interrupted_repairs_keep_every_intact_record_until_the_server_has_caught_up() {
    let mut intact = fixture_with_mark();
    intact.complete(&[Append(20), Tick]);
    let mut repairs = 0;
    for (file, len) in files(&intact) {
        for at in [20, len / 2] {
            let mut corrupt = intact.clone();
            flip(&mut corrupt, &file, at, 1);
            let before = contents(&corrupt);
            let expected = records(&corrupt);
            corrupt.restart_without_leader(None);
            if !corrupt.run_recovery().unrepaired {
                continue;
            }
            assert_eq!(contents(&corrupt), before);
            corrupt.command(StoreCommand::Repair);
            assert!(!corrupt.clone().run_recovery().unrepaired);
            repairs += 1;
            for n in corrupt.disk.executed.. {
                let mut fixture = corrupt.clone();
                let end = fixture.run_to(n);
                let counts = [0, 1, 2].map(|round| {
                    fixture.restart(Some(PowerLoss::Mix(Prng(n + round))));
                    fixture.run_recovery();
                    files(&fixture).len()
                });
                assert_eq!(counts[1], counts[2], "restarts accumulate files");
                assert_eq!(records(&fixture), expected, "{file} at {at}, operation {n}");
                let mut out = StoreOut::default();
                fixture.store.delete_corrupt_files(&mut out);
                fixture.process_output(out);
                fixture.run();
                assert!(files(&fixture).iter().all(|f| !f.0.starts_with("corrupt.")));
                if end == RunEnd::Idle {
                    break;
                }
            }
        }
    }
    assert!(repairs > 4, "{repairs} repairs");
}

#[test]
fn a_repair_without_space_for_a_copy_keeps_the_corrupt_segment_in_place() {
    let mut fixture = StoreFixture::new(1);
    fixture.config.segment_bytes = 1 << 16;
    fixture.restart(None);
    fixture.recover();
    fixture.complete(&[Epochs, Append(200), Tick]);
    let (file, len) = newest_segment(&fixture);
    flip(&mut fixture, &file, len * 3 / 4, 1);
    let expected = records(&fixture);
    let used: usize = files(&fixture).iter().map(|(_, len)| len).sum();
    fixture.disk.bytes_max = (used + len / 2) as u64;
    // Without a limit, a failing test would retry forever.
    fixture.limit = Some(fixture.disk.executed + 2_000);
    for _ in 0..3 {
        fixture.restart(Some(PowerLoss::Drop));
        assert!(fixture.recover_corrupt().tail.len() > 100);
        assert_eq!(records(&fixture), expected);
    }
    fixture.disk.bytes_max = u64::MAX;
    fixture.check_still_works();
}

#[test]
fn a_repair_does_not_retry_an_io_error_like_a_full_disk() {
    let mut corrupt = fixture_with_mark();
    corrupt.disk.remove_file(MARK);
    corrupt.restart(None);
    let mut uninterrupted = corrupt.clone();
    uninterrupted.run_recovery();
    let mut stopped = 0;
    for n in corrupt.disk.executed..uninterrupted.disk.executed {
        let mut fixture = corrupt.clone();
        fixture.disk.faults.insert(n, Fault::Io);
        stopped += u32::from(fixture.run() == RunEnd::Failed);
        assert!(
            !fixture.events.contains(&LogEvent::Full(true).into()),
            "operation {n}"
        );
    }
    assert!(stopped > 10, "{stopped} stopped");
}

/// Otherwise a power loss could keep only the rename, which would publish the torn file.
#[test]
fn a_torn_temporary_file_is_durably_deleted_before_its_name_is_reused() {
    let mut fixture = fixture_after(&[]);
    let temp = names::temp(EPOCH_A);
    fixture.disk.put_file(&temp, b"torn".to_vec());
    fixture.restart(None);
    while !files(&fixture).contains(&(temp.clone(), 0)) {
        assert_eq!(fixture.run_to(fixture.disk.executed + 1), RunEnd::Limit);
    }
    fixture.disk.lose_power(PowerLoss::Drop);
    assert!(names_with(&fixture, &temp).is_empty());
}
