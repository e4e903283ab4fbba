//! Hashes the real files that a run has read, so that a replay can report that they have changed.

use crate::fs::host_names;
use gamekeeper_world::lock;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// A cache of the hashes, because the runs of a sweep read the same files.
static CACHE: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());

/// Returns the SHA-256 of each file, and of the sorted names in each directory.
pub fn hashes(paths: BTreeSet<PathBuf>) -> BTreeMap<String, String> {
    let mut cache = lock(&CACHE);
    let hash_of = |path: PathBuf| {
        let hash = cache
            .entry(path.clone())
            .or_insert_with(|| hash(&path).unwrap_or_else(|_| "unreadable".into()));
        (path.display().to_string(), hash.clone())
    };
    paths.into_iter().map(hash_of).collect()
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
