//! An export of a damaged directory of an earlier format has every write, or fails.

use super::{Sample, check_samples, export, list, read_content};
use crate::deployment::Host;
use std::fs;
use std::path::{Path, PathBuf};

const RECORD_MAGIC: &[u8] = b"1RKG";

/// Calls `check` with a server of this case in each earlier format.
fn check_case(case: &str, check: impl Fn(&Sample, &Host) + Sync) {
    check_samples(
        |sample| sample.needs_conversion() && sample.is_case(case),
        |sample| check(sample, &sample.install("")[0]),
    );
}

/// The file with the greatest name among those with this prefix.
fn find_last(host: &Host, dir: &str, prefix: &str) -> PathBuf {
    let start = host.path(&format!("{dir}/gamekeeper/{prefix}"));
    let is_wanted = |path: &PathBuf| {
        let path = path.to_string_lossy();
        path.starts_with(&*start.to_string_lossy()) && !path.ends_with(".tmp")
    };
    let files = list(host.path(dir).join("gamekeeper"));
    files.into_iter().rfind(is_wanted).expect("exists")
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).expect("reads");
    change(&mut bytes);
    fs::write(path, bytes).expect("writes");
}

/// The offsets of a segment's records.
fn find_records(segment: &[u8]) -> Vec<usize> {
    let offsets = (0..segment.len()).step_by(8);
    offsets
        .filter(|offset| segment[*offset..].starts_with(RECORD_MAGIC))
        .collect()
}

#[track_caller]
fn assert_whole(host: &Host) {
    assert_eq!(export(host, &[]).expect("exports"), read_content(host));
}

#[track_caller]
fn assert_needs_consent(host: &Host, reason: &str) {
    let error = export(host, &[]).expect_err("may lack writes");
    assert!(
        error.contains(reason) && error.contains("--accept-loss"),
        "{error}"
    );
}

#[test]
fn damage_that_loses_no_write_is_harmless() {
    check_case("killed", |_, host| {
        edit(&find_last(host, "logs", "log."), |bytes| {
            let last = *find_records(bytes).last().expect("has records");
            let length = u32::from_le_bytes(*bytes[last + 4..].first_chunk().expect("is whole"));
            bytes.truncate(last + 32 + (length as usize).next_multiple_of(8));
            bytes.extend_from_within(last..last + 20);
        });
        assert_whole(host);
        // The first byte of the accepted epoch, and the last byte of the body's version.
        edit(&host.path("data/gamekeeper/epoch.a"), |bytes| {
            bytes[24] ^= 1
        });
        edit(&find_last(host, "data", "snap."), |bytes| {
            bytes[44] = if bytes[44] == 1 { 2 } else { 1 }
        });
        assert_whole(host);
    });
}

#[test]
fn a_corrupt_record_is_reported() {
    check_case("killed", |_, host| {
        // Without the newest snapshot, the record is certain to be needed.
        fs::remove_file(find_last(host, "data", "snap.")).expect("removes");
        edit(&find_last(host, "logs", "log."), |bytes| {
            let records = find_records(bytes);
            bytes[records[records.len() - 3] + 40] ^= 1;
        });
        assert_needs_consent(host, "corrupt");
        export(host, &["--accept-loss"]).expect("saves the rest");
    });
}

#[test]
fn a_missing_or_foreign_log_is_reported() {
    check_case("killed", |sample, host| {
        fs::rename(host.path("logs"), host.path("moved")).expect("moves");
        fs::create_dir_all(host.path("logs/gamekeeper")).expect("makes a directory");
        assert_needs_consent(host, "the log");
        if sample.format > 1 {
            fs::remove_dir_all(host.path("logs")).expect("removes");
            fs::rename(host.path("moved"), host.path("logs")).expect("moves");
            fs::write(host.path("logs/gamekeeper/log-id"), "0123456789abcdef").expect("writes");
            assert_needs_consent(host, "another server's");
        }
    });
}

#[test]
fn a_file_that_contradicts_the_last_stop_is_reported() {
    let is_wanted = |sample: &Sample| matches!(sample.format, 2 | 3) && sample.is_case("stopped");
    check_samples(is_wanted, |sample| {
        let host = &sample.install("")[0];
        let segment = find_last(host, "data", "log.");
        edit(&segment, |bytes| {
            bytes.truncate(*find_records(bytes).last().expect("has records"))
        });
        assert_needs_consent(host, "differs from the server's last stop");
        fs::remove_file(segment).expect("removes");
        assert_needs_consent(host, "is missing");
    });
}

#[test]
fn a_snapshot_that_was_being_confirmed_is_read() {
    let is_wanted = |sample: &Sample| sample.format == 3 && sample.is_case("restored");
    check_samples(is_wanted, |sample| {
        let host = &sample.install("")[0];
        let newest = find_last(host, "data", "snap.");
        fs::rename(&newest, newest.with_added_extension("confirming")).expect("renames");
        for path in list(host.path("data/gamekeeper")) {
            if path.to_string_lossy().contains("/snap.") && path < newest {
                fs::remove_file(path).expect("removes");
            }
        }
        assert_whole(host);
    });
}

#[test]
fn a_loss_that_format_1_has_recorded_is_reported() {
    let is_wanted = |sample: &Sample| sample.format == 1 && sample.is_case("stopped");
    check_samples(is_wanted, |sample| {
        let host = &sample.install("")[0];
        edit(&host.path("data/gamekeeper/mark"), |bytes| {
            for slot in bytes.chunks_mut(4096) {
                slot[44..52].copy_from_slice(&0x9_0000_0001_u64.to_le_bytes());
                let crc = crc32fast::hash(&slot[..52]);
                slot[52..56].copy_from_slice(&crc.to_le_bytes());
            }
        });
        assert_needs_consent(host, "incomplete or corrupt");
    });
}
