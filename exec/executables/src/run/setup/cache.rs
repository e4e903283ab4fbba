//! Keeps the results of set-ups in files, for other processes.
//!
//! A file has a line of JSON, the data of the snapshot, and a CRC-32 of the key and both. It appears
//! by a rename, so processes need no locks. Whatever cannot be read is a miss.

use super::Entry;
use gamekeeper_reports::output;
use nix::sys::stat::futimens;
use nix::sys::time::TimeSpec;
use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// The limit on the size of all files, and separately on the entries in memory.
pub const BYTES_MAX: u64 = 1 << 30;
/// Only files with this suffix are ever removed. Temporary files have it too, because a killed
/// process leaves them behind.
const SUFFIX: &str = ".sim-setup";

pub fn load(directory: &Path, key: &str) -> Option<Entry> {
    let path = directory.join(format!("{key}{SUFFIX}"));
    let bytes = fs::read(&path).ok()?;
    let (body, expected) = bytes.split_last_chunk()?;
    if checksum(&[key.as_bytes(), body]) != *expected {
        return None;
    }
    let mut parts = body.splitn(2, |byte| *byte == b'\n');
    let mut entry: Entry = serde_json::from_slice(parts.next()?).ok()?;
    if let Some(setup) = &mut entry.setup {
        setup.files.data = parts.next()?.into();
    }
    // The time only orders evictions, and the cache may be read-only.
    let _ = File::open(path).map(|file| futimens(file, &TimeSpec::UTIME_NOW, &TimeSpec::UTIME_NOW));
    Some(entry)
}

pub fn store(directory: &Path, key: &str, entry: &Entry) -> io::Result<()> {
    let mut line = serde_json::to_vec(entry)?;
    line.push(b'\n');
    let data = entry.data();
    let room = BYTES_MAX.checked_sub((line.len() + data.len()) as u64);
    // Machines do not see a marked directory, so its creation changes no listing.
    output::create_dir(directory)?;
    evict(directory, room.ok_or(io::ErrorKind::FileTooLarge)?)?;
    let mut file = tempfile::Builder::new()
        .suffix(SUFFIX)
        .tempfile_in(directory)?;
    file.write_all(&line)?;
    file.write_all(data)?;
    file.write_all(&checksum(&[key.as_bytes(), &line, data]))?;
    file.persist(directory.join(format!("{key}{SUFFIX}")))?;
    Ok(())
}

fn checksum(parts: &[&[u8]]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize().to_le_bytes()
}

/// Removes the least recently used files until the others have at most `bytes_max`.
fn evict(directory: &Path, bytes_max: u64) -> io::Result<()> {
    let entries = fs::read_dir(directory)?.flatten();
    let own = entries.filter(|it| it.file_name().to_string_lossy().ends_with(SUFFIX));
    let mut files = Vec::from_iter(own.filter_map(|it| Some((it.path(), it.metadata().ok()?))));
    files.sort_by_key(|(_, metadata)| Reverse(metadata.modified().ok()));
    let mut bytes = 0;
    for (path, metadata) in files {
        bytes += metadata.len();
        if bytes > bytes_max {
            // Another process may have removed it first.
            let _ = fs::remove_file(path);
        }
    }
    Ok(())
}
