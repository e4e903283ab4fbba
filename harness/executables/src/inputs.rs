//! Hashes the real files that a run has read, so that a replay can report that they have changed.

use crate::fs::host_names;
use gamekeeper_world::lock;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// The inode number, the length and the change time of a file.
type Version = Option<(u64, u64, i64, i64)>;

/// A cache of the hashes, because the runs of a sweep read the same files.
static CACHE: Mutex<BTreeMap<(PathBuf, Version), String>> = Mutex::new(BTreeMap::new());

/// The SHA-256 of each file that a run has read, and of the sorted names in each directory.
#[derive(Default)]
pub struct Inputs(BTreeMap<PathBuf, String>);

impl Inputs {
    pub fn record(&mut self, path: &Path) {
        self.0
            .entry(path.into())
            .or_insert_with(|| current_hash(path));
    }

    /// Returns the hashes by path. A file that has changed during the run has both of its hashes.
    pub fn finish(self) -> BTreeMap<String, String> {
        let finish = |(path, first): (PathBuf, String)| {
            let last = current_hash(&path);
            let hash = if first == last {
                first
            } else {
                format!("{first},{last}")
            };
            (path.display().to_string(), hash)
        };
        self.0.into_iter().map(finish).collect()
    }
}

fn current_hash(path: &Path) -> String {
    let version = fs::metadata(path)
        .ok()
        .map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()));
    let compute = || hash(path).unwrap_or_else(|_| "unreadable".into());
    lock(&CACHE)
        .entry((path.into(), version))
        .or_insert_with(compute)
        .clone()
}

fn hash(path: &Path) -> io::Result<String> {
    let mut hasher = Sha256::new();
    if path.is_dir() {
        hasher.update(host_names(path)?.join(&b'/'));
    } else {
        let (mut file, mut buffer) = (fs::File::open(path)?, vec![0; 1 << 16]);
        while let len @ 1.. = file.read(&mut buffer)? {
            hasher.update(&buffer[..len]);
        }
    }
    Ok(hasher
        .finalize()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect())
}
