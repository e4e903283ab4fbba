//! Hashes the real files on which a run depends, so that a replay can report that they have changed,
//! and a sweep never mixes the runs of two versions.
//!
//! A run depends on every path that it looks up, even without opening it: Python only compares a
//! source file's metadata with its bytecode, and a missing library may appear in a search path.

use crate::fs::host_names;
use gamekeeper_reports::output::is_output;
use gamekeeper_world::lock;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// The name of the listing of the system file's directory.
const OWN_LISTING: &str = "./";
/// That listing omits these files, so that saving the output of a sweep does not outdate the sweep.
const OUTPUT_EXTENSIONS: [&str; 8] = ["err", "html", "json", "log", "md", "out", "txt", "xml"];
/// Python's bytecode embeds paths and times. It is used only if it matches its source, an input.
const BYTECODE_CACHE: &str = "__pycache__";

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
/// The name of an input is its path, relative to the system file if both are in the same top-level
/// directory, as the files of one checkout are. A name that ends with a slash stands for a listing.
#[derive(Clone, Default)]
pub struct Inputs {
    /// The directory of the system file.
    directory: PathBuf,
    hashes: BTreeMap<String, String>,
    /// Collected only for a set-up that is to be cached.
    pub observed: Option<Observed>,
}

/// Everything that a simulation can have learned about real files.
///
/// The hashes of [`Inputs`] omit what differs between checkouts, such as modification times and
/// bytecode. A cached result must equal a new simulation exactly, so it depends on those too.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Observed {
    /// `None` stands for a missing path.
    paths: BTreeMap<PathBuf, Option<String>>,
    listings: BTreeMap<PathBuf, Option<String>>,
}

impl Observed {
    /// True if a simulation would observe the same now.
    pub fn is_current(&self) -> bool {
        self.paths
            .iter()
            .all(|(path, state)| observe(path) == *state)
            && (self.listings.iter()).all(|(path, state)| observe_listing(path) == *state)
    }
}

/// Describes what a machine can see of a real path.
pub fn observe(path: &Path) -> Option<String> {
    let metadata = fs::symlink_metadata(path).ok()?;
    let mode = metadata.mode();
    Some(if metadata.is_file() {
        let hash = hash_file(path, &metadata).unwrap_or_default();
        format!("{mode:o} {} {} {hash}", metadata.len(), metadata.mtime())
    } else if metadata.is_symlink() {
        format!("link {:?}", fs::read_link(path).ok()?)
    } else {
        format!("{mode:o}")
    })
}

fn observe_listing(path: &Path) -> Option<String> {
    let entries = fs::read_dir(path)
        .ok()?
        .flatten()
        .filter(|it| !is_output(it));
    let types = BTreeMap::from_iter(entries.map(|entry| {
        let kind = entry.file_type().ok();
        (
            entry.file_name(),
            kind.map(|it| [it.is_file(), it.is_dir(), it.is_symlink()]),
        )
    }));
    Some(hash_text(&format!("{types:?}")))
}

/// Returns the SHA-256 of a text.
pub fn hash_text(text: &str) -> String {
    hex(&Sha256::digest(text))
}

impl Inputs {
    /// Begins with the system file at the canonical `path`.
    pub fn new(path: &Path) -> Inputs {
        let directory = path.parent().unwrap_or(path);
        let mut inputs = Inputs {
            directory: directory.into(),
            ..Inputs::default()
        };
        inputs.record(path);
        inputs
    }

    /// Records the inputs of a simulation whose result this run uses.
    pub fn record_all(&mut self, observed: &Observed) {
        observed.paths.keys().for_each(|path| self.record(path));
        observed
            .listings
            .keys()
            .for_each(|path| self.record_listing(path));
    }

    /// Records a path that the run has looked up.
    pub fn record(&mut self, path: &Path) {
        if let Some(observed) = &mut self.observed {
            observed
                .paths
                .entry(path.into())
                .or_insert_with(|| observe(path));
        }
        // The directories above the system file differ between checkouts.
        if !self.directory.starts_with(path) {
            self.record_name(self.name_of(path));
        }
    }

    /// Records the names in a directory.
    pub fn record_listing(&mut self, path: &Path) {
        if let Some(observed) = &mut self.observed {
            observed
                .listings
                .entry(path.into())
                .or_insert_with(|| observe_listing(path));
        }
        if path == self.directory {
            self.record_name(OWN_LISTING.into());
        } else if !self.directory.starts_with(path) {
            self.record_name(self.name_of(path) + "/");
        }
    }

    fn record_name(&mut self, name: String) {
        if !self.hashes.contains_key(&name) && !name.contains(BYTECODE_CACHE) {
            let hash = self.current_hash(&name);
            self.hashes.insert(name, hash);
        }
    }

    fn name_of(&self, path: &Path) -> String {
        let bases = self
            .directory
            .ancestors()
            .filter(|it| it.parent().is_some());
        let relative = bases.enumerate().find_map(|(levels, base)| {
            Some("../".repeat(levels) + &path.strip_prefix(base).ok()?.to_string_lossy())
        });
        relative.unwrap_or_else(|| path.display().to_string())
    }

    /// Returns the SHA-256 that an input has now, with `+x` for an executable, or a word
    /// such as `missing`.
    pub fn current_hash(&self, name: &str) -> String {
        let path = self.directory.join(name);
        let Ok(metadata) = fs::metadata(&path) else {
            return "missing".into();
        };
        let hash = if metadata.is_file() {
            let suffix = if metadata.mode() & 0o100 == 0 {
                ""
            } else {
                "+x"
            };
            hash_file(&path, &metadata).map(|hash| hash + suffix)
        } else if !metadata.is_dir() {
            // Machines see no real devices, sockets or named pipes.
            Ok("missing".into())
        } else if name.ends_with('/') {
            hash_listing(&path, name == OWN_LISTING)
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

fn hash_listing(path: &Path, omits_output: bool) -> io::Result<String> {
    let mut names = host_names(path)?;
    names.retain(|name| {
        let name = String::from_utf8_lossy(name);
        let extension = name.rsplit('.').next().unwrap_or_default();
        let is_output = name.starts_with('.') || OUTPUT_EXTENSIONS.contains(&extension);
        name != BYTECODE_CACHE && !(omits_output && is_output)
    });
    Ok(hex(&Sha256::digest(names.join(&b'/'))))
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
