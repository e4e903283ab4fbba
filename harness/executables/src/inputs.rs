//! Hashes the real files on which a run depends, so that a replay can report that they have changed,
//! and a sweep never mixes the runs of two versions.
//!
//! A run depends on every path that it looks up, even without opening it: Python only compares a
//! source file's metadata with its bytecode, and a missing library may appear in a search path.

use crate::fs::host_names;
use gamekeeper_world::lock;
use regex_lite::Regex;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// Identifies the contents of a file without reading them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    device: u64,
    inode: u64,
    len: u64,
    changed_s: i64,
    changed_ns: i64,
}

/// A cache of the hashes, because the runs of a sweep read the same files.
static CACHE: Mutex<BTreeMap<Version, String>> = Mutex::new(BTreeMap::new());

/// The inputs of one run.
///
/// The name of an input is its path, which is relative if the file moves with the system file. A
/// name that ends with a slash stands for the listing of a directory.
#[derive(Clone, Default)]
pub struct Inputs {
    /// The directory of the system file.
    directory: PathBuf,
    /// The absolute and the relative path of each tree that the system file reaches through `..`.
    siblings: BTreeMap<PathBuf, PathBuf>,
    hashes: BTreeMap<String, String>,
}

impl Inputs {
    /// Begins with the system file at the canonical `path`, whose contents are `text`.
    pub fn new(path: &Path, text: &str) -> Inputs {
        let directory = path.parent().unwrap_or(path);
        let upward = Regex::new(r"(\.\./)+([\w.-]+)").expect("the pattern is well-formed");
        let siblings = upward.captures_iter(text).filter_map(|found| {
            let above = directory.ancestors().nth(found[0].matches("../").count())?;
            Some((above.join(&found[2]), found[0].into()))
        });
        let mut inputs = Inputs {
            directory: directory.into(),
            siblings: siblings.collect(),
            hashes: BTreeMap::new(),
        };
        inputs
            .hashes
            .insert(inputs.name_of(path), hex(&Sha256::digest(text)));
        inputs
    }

    /// Records a path that the run has looked up.
    pub fn record(&mut self, path: &Path) {
        self.record_with_suffix(path, "");
    }

    /// Records the names in a directory.
    pub fn record_listing(&mut self, path: &Path) {
        self.record_with_suffix(path, "/");
    }

    fn record_with_suffix(&mut self, path: &Path, suffix: &str) {
        // The directories around the system file differ between checkouts, and collect the user's
        // logs and notes. Only the files that the run uses in them are inputs.
        if self.directory.starts_with(path) {
            return;
        }
        let name = self.name_of(path) + suffix;
        if !self.hashes.contains_key(&name) {
            let hash = self.current_hash(&name);
            self.hashes.insert(name, hash);
        }
    }

    fn name_of(&self, path: &Path) -> String {
        let below = path.strip_prefix(&self.directory).ok().map(PathBuf::from);
        let beside = || {
            self.siblings.iter().find_map(|(absolute, relative)| {
                Some(
                    relative
                        .iter()
                        .chain(path.strip_prefix(absolute).ok()?)
                        .collect(),
                )
            })
        };
        below
            .or_else(beside)
            .unwrap_or(path.into())
            .display()
            .to_string()
    }

    /// Returns the SHA-256 that an input has now, or a word such as `missing`.
    pub fn current_hash(&self, name: &str) -> String {
        let path = self.directory.join(name);
        let Ok(metadata) = fs::metadata(&path) else {
            return "missing".into();
        };
        let hash = if metadata.is_file() {
            hash_file(&path, &metadata)
        } else if !metadata.is_dir() {
            // Machines see no real devices, sockets or named pipes.
            Ok("missing".into())
        } else if name.ends_with('/') {
            host_names(&path).map(|names| hex(&Sha256::digest(names.join(&b'/'))))
        } else if path.is_symlink() {
            path.canonicalize()
                .map(|target| format!("link:{}", self.name_of(&target)))
        } else {
            Ok("directory".into())
        };
        hash.unwrap_or_else(|_| "unreadable".into())
    }

    /// Returns the hashes by name. A file that has changed during the run has both of its hashes.
    pub fn finish(mut self) -> BTreeMap<String, String> {
        let mut hashes = std::mem::take(&mut self.hashes);
        for (name, hash) in &mut hashes {
            let last = self.current_hash(name);
            if *hash != last {
                *hash = format!("{hash},{last}");
            }
        }
        hashes
    }
}

fn hash_file(path: &Path, metadata: &Metadata) -> io::Result<String> {
    let version = Version {
        device: metadata.dev(),
        inode: metadata.ino(),
        len: metadata.len(),
        changed_s: metadata.ctime(),
        changed_ns: metadata.ctime_nsec(),
    };
    if let Some(hash) = lock(&CACHE).get(&version) {
        return Ok(hash.clone());
    }
    let mut hasher = Sha256::new();
    let mut file = fs::File::open(path)?;
    let mut buffer = vec![0; 1 << 16];
    while let len @ 1.. = file.read(&mut buffer)? {
        hasher.update(&buffer[..len]);
    }
    let hash = hex(&hasher.finalize());
    lock(&CACHE).insert(version, hash.clone());
    Ok(hash)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
