//! Reads data directories of formats 1 to 3, and versions 1 and 2 of the snapshot body. Only the
//! offline commands and imports use this module, because a server refuses to start on such files.
//!
//! Segments have had the same layout in all formats. This module therefore rewrites the other files
//! in a private copy, and leaves torn tails, truncations and corruption to the store's recovery. It
//! rewrites only files whose checksums are valid, so that a corrupt file stays corrupt.

use crate::copy::{StoreDirs, read_start};
use crate::store::ServerData;
use crate::{ReadOptions, at};
use bytes::Bytes;
use gamekeeper_core::replication::log::{FileContent, HEADERS_BYTES_MAX, StoreConfig, read_file};
use gamekeeper_directory as directory;
use gamekeeper_directory::names::{self, EPOCH_A, EPOCH_B, EXPECTED_LOG, LOG_ID, MARK};
use std::fs;
use std::io;
use std::ops::Range;
use std::path::Path;

const EPOCH_FILES: [&str; 2] = [EPOCH_A, EPOCH_B];
/// Before [`LOG_ID`], format 2 wrote this file to both directories, with the same random number.
const PAIR: &str = ".pair";
/// Format 3 renamed a snapshot to this suffix and back at every start.
const CONFIRMING: &str = ".confirming";

const CRC_BYTES: usize = 4;

/// Like [`StoreDirs::read_copy`], for a directory of the current or any earlier format.
pub async fn read_copy(
    dirs: &StoreDirs,
    config: StoreConfig,
    within: &Path,
    prefix: &str,
    options: ReadOptions,
) -> anyhow::Result<ServerData> {
    if dirs.find_earlier_format()?.is_none() {
        return dirs.read_copy(config, within, prefix, options).await;
    }
    let format = read_format(&dirs.dir);
    let checked = if format.is_some() {
        check_log(dirs)
    } else {
        directory::check_log(&dirs.dir, dirs.log_dir.as_deref())
    };
    let copy = dirs.copy_checked(checked, within, prefix, options)?;
    upgrade_dir(copy.dir.path(), format)
        .map_err(|error| at(&dirs.dir, format!("cannot convert its copy: {error}")))?;
    dirs.read_copied(copy, config, options).await
}

/// The format of a directory that has an intact epoch file of an earlier format.
fn read_format(dir: &Path) -> Option<u32> {
    EPOCH_FILES
        .iter()
        .filter_map(|name| format_of_epochs(&read_start(&dir.join(name), HEADERS_BYTES_MAX)))
        .max()
}

/// The format of an epoch file, if that is an earlier one and the file is intact.
fn format_of_epochs(file: &[u8]) -> Option<u32> {
    let (fields, crc) = file.split_last_chunk::<CRC_BYTES>()?;
    let format = u32::from_le_bytes(*fields.strip_prefix(b"\0GKEPO1\0")?.first_chunk()?);
    let is_known = matches!((format, file.len()), (1, 40) | (2, 52) | (3, 124));
    (is_known && *crc == checksum(fields)).then_some(format)
}

fn checksum(bytes: &[u8]) -> [u8; CRC_BYTES] {
    crc32fast::hash(bytes).to_le_bytes()
}

/// Rewrites a private copy in format 4.
fn upgrade_dir(dir: &Path, format: Option<u32>) -> io::Result<()> {
    let copy = StoreDirs {
        dir: dir.into(),
        log_dir: None,
    };
    for (name, mut path) in copy.files() {
        let name = name.trim_end_matches(CONFIRMING);
        if !path.ends_with(name) {
            fs::rename(&path, dir.join(name))?;
            path.set_file_name(name);
        }
        if EPOCH_FILES.contains(&name) {
            fs::write(&path, upgrade_epochs(fs::read(&path)?))?;
        } else if name == MARK && format == Some(1) {
            fs::write(&path, upgrade_mark(fs::read(&path)?))?;
        } else if names::is_snapshot(name) {
            fs::write(&path, upgrade_snapshot(name, fs::read(&path)?.into()))?;
        }
    }
    Ok(())
}

/// Converts an epoch file to format 4. Returns it unchanged unless it is intact and has an earlier format.
pub fn upgrade_epochs(mut file: Vec<u8>) -> Vec<u8> {
    const FORMAT: Range<usize> = 8..12;
    const FLAGS: Range<usize> = 12..16;
    const FORMAT_1_VOTERS: Range<usize> = 32..36;
    const FORMAT_4_FIELDS_BYTES: usize = 120;
    let Some(format) = format_of_epochs(&file) else {
        return file;
    };
    file.truncate(file.len() - CRC_BYTES);
    if format == 1 {
        // Format 1 has a directory's number in place of the flags, and then no ids.
        let is_sole_voter = file[FORMAT_1_VOTERS] == 1_u32.to_le_bytes();
        file[FLAGS].copy_from_slice(&u32::from(is_sole_voter).to_le_bytes());
        file.truncate(FORMAT_1_VOTERS.start);
    }
    // Zero means "none" in all the fields that later formats have appended.
    file.resize(FORMAT_4_FIELDS_BYTES, 0);
    file[FORMAT].copy_from_slice(&4_u32.to_le_bytes());
    file.extend(checksum(&file));
    file
}

/// Invalidates the slots of format 1 that record a loss, so that recovery reports corruption. It would
/// otherwise take the lost zxid for the committed one, and the shortened log for complete.
fn upgrade_mark(mut file: Vec<u8>) -> Vec<u8> {
    const SLOT_DISTANCE: usize = 4096;
    const LOST_ZXID: Range<usize> = 44..52;
    for slot in file.chunks_mut(SLOT_DISTANCE) {
        if slot.get(LOST_ZXID).is_some_and(|zxid| zxid != [0; 8]) {
            slot.fill(0);
        }
    }
    file
}

/// The version as which a snapshot's body is read. See [`upgrade_snapshot`].
pub fn upgrade_body_version(version: i32) -> i32 {
    if matches!(version, 1 | 2) { 3 } else { version }
}

/// Converts a snapshot file's body to version 3. Returns the file unchanged unless it is intact and
/// its body has an earlier version.
///
/// Only the number changes, because the loader needs no Lineage record, and accepts the nodes in the
/// order of version 1.
fn upgrade_snapshot(name: &str, file: Bytes) -> Bytes {
    const HEADER_BYTES: usize = 32;
    const BODY_VERSION: Range<usize> = HEADER_BYTES + 9..HEADER_BYTES + 13;
    let version = file.get(BODY_VERSION);
    if !matches!(version, Some([0, 0, 0, 1 | 2])) {
        return file;
    }
    let Some(FileContent::Snapshot(body)) = read_file(name, &file) else {
        return file;
    };
    let body_end = HEADER_BYTES + body.len();
    let mut upgraded = file[..file.len() - 2 * CRC_BYTES].to_vec();
    upgraded[BODY_VERSION].copy_from_slice(&3_u32.to_be_bytes());
    upgraded.extend(checksum(&upgraded[HEADER_BYTES..body_end]));
    let header_and_trailer = [&upgraded[..HEADER_BYTES], &upgraded[body_end..]].concat();
    upgraded.extend(checksum(&header_and_trailer));
    upgraded.into()
}

/// Checks that the log belongs to the data directory, and that the files are those of the last clean
/// stop, as far as their format records that. A mismatch has the kind `InvalidData`.
fn check_log(dirs: &StoreDirs) -> io::Result<()> {
    let dir = &dirs.dir;
    let log = dirs.log_dir.as_ref().unwrap_or(dir);
    let ids = read_text(&log.join(LOG_ID))?.unwrap_or_default();
    let expected = read_text(&dir.join(EXPECTED_LOG))?;
    let is_own = match &expected {
        Some(text) => text.lines().next().is_some_and(|id| is_listed(id, &ids)),
        None if log == dir => true,
        None => ids.is_empty() && read_text(&dir.join(PAIR))? == read_text(&log.join(PAIR))?,
    };
    let problem = if is_own {
        find_misplaced(dir, log).or_else(|| find_changed(dirs, &expected?))
    } else {
        Some(format!(
            "the log in {} is missing, outdated or another server's, or {LOG_ID} or {EXPECTED_LOG} is corrupt",
            log.display()
        ))
    };
    let Some(problem) = problem else {
        return Ok(());
    };
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "{problem}. Correct the directories or their mounts, use another server's data, or read these files \
             anyway with --accept-loss"
        ),
    ))
}

fn read_text(path: &Path) -> io::Result<Option<String>> {
    let text = || String::from_utf8_lossy(&read_start(path, usize::MAX)).into_owned();
    Ok(path.try_exists()?.then(text))
}

/// True if `id` is one of the lines of `ids`, or a mixture of them that a torn renewal has left.
fn is_listed(id: &str, ids: &str) -> bool {
    let has_digit = |(index, digit)| {
        ids.lines()
            .any(|line| line.len() == id.len() && line.as_bytes()[index] == digit)
    };
    !id.is_empty() && id.bytes().enumerate().all(has_digit)
}

/// True for segments and snapshots, but not for an operator's files, such as `log.1.json`.
fn is_data_file(name: &str) -> bool {
    names::is_data(name) && names::is_finished_store_file(name)
}

/// Describes a segment or snapshot in the wrong one of two directories. The copy would mix it with the
/// right ones.
fn find_misplaced(dir: &Path, log: &Path) -> Option<String> {
    let find = |dir: &Path, is_wanted: fn(&str) -> bool| {
        let mut files = dir.read_dir().ok()?.flatten();
        files.find(|file| {
            let name = file.file_name().to_string_lossy().into_owned();
            is_data_file(&name) && is_wanted(&name)
        })
    };
    if log == dir {
        return None;
    }
    let file = find(dir, names::is_segment).or_else(|| find(log, names::is_snapshot))?;
    Some(format!(
        "{} is in the wrong directory",
        file.path().display()
    ))
}

/// Describes a segment or snapshot that contradicts the manifest, which follows the first three lines of
/// [`EXPECTED_LOG`] after a clean stop.
fn find_changed(dirs: &StoreDirs, expected: &str) -> Option<String> {
    let lines: Vec<&str> = expected.lines().skip(3).collect();
    let manifest = lines.strip_suffix(&["end"])?;
    let files = dirs.files();
    for (name, path) in &files {
        let name = name.trim_end_matches(CONFIRMING);
        let length = path.metadata().map_or(0, |found| found.len());
        if is_data_file(name) && !manifest.contains(&format!("{name} {length}").as_str()) {
            let path = path.display();
            return Some(format!("{path} differs from the server's last stop"));
        }
    }
    let listed = manifest.iter().filter_map(|line| line.split(' ').next());
    let last = listed.filter(|name| names::is_segment(name)).max()?;
    (!files.contains_key(last)).then(|| format!("{last} is missing"))
}
