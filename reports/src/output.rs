//! Creates and recognises the directories to which a simulator writes.
//!
//! Simulated machines can list real directories, as Python does with that of its script. The output
//! of one run would thus change the next, so it carries a marker, and their listings omit it.

use crate::rundir::archive;
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The name of the file that marks a directory as output.
pub const MARKER: &str = ".sim-output";
/// The beginning of the name that a new directory has until it is marked.
const STAGING_PREFIX: &str = ".sim-output.new-";

/// True for a marked directory, for one that is being created, for the marker, and for a packed run.
pub fn is_output(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
        name.to_string_lossy().starts_with(STAGING_PREFIX) || entry.path().join(MARKER).exists()
    } else {
        name == MARKER || name.to_string_lossy().ends_with(archive::SUFFIX)
    }
}

/// Creates `dir` and its missing parents, and marks them. An existing `dir` is marked only if it
/// is empty, and is not `.`.
pub fn create_dir(dir: &Path) -> io::Result<()> {
    create_missing(dir)?;
    if dir.file_name().is_some() && fs::read_dir(dir)?.next().is_none() {
        mark(dir)?;
    }
    Ok(())
}

/// Creates and marks the missing directories above `path`.
pub fn create_parents(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), create_missing)
}

fn create_missing(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let Some(parent) = dir.parent() else {
        return Ok(());
    };
    create_missing(parent)?;
    // The rename keeps the runs of a concurrent shard from seeing the directory unmarked.
    let staging = create_staging(parent)?;
    let created = mark(&staging).and_then(|()| fs::rename(&staging, dir.components().as_path()));
    if created.is_err() {
        fs::remove_dir_all(&staging)?;
    }
    // Another shard may have created it first.
    if dir.is_dir() { Ok(()) } else { created }
}

fn create_staging(parent: &Path) -> io::Result<PathBuf> {
    let mut number = 0;
    loop {
        let path = parent.join(format!("{STAGING_PREFIX}{number}"));
        match fs::create_dir(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            created => return created.map(|()| path),
        }
    }
}

fn mark(dir: &Path) -> io::Result<()> {
    fs::write(dir.join(MARKER), b"")
}
