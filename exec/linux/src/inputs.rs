//! Hashes the real files on which a run depends, so that a replay can report that they have changed,
//! and a sweep never mixes the runs of two versions.
//!
//! A run depends on every path that it looks up, even without opening it: Python only compares a
//! source file's metadata with its bytecode, and a missing library may appear in a search path.

use crate::source::{EntryType, Latin1, Metadata, Pinned, Source, bytecode, hex, is_unrecorded};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Where machines see [`Inputs::checkout`].
pub const CHECKOUT_MOUNT: &str = "/sim";
/// The name of the listing of the base directory.
const OWN_LISTING: &str = "./";
/// That listing omits these files, so that saving the output of a sweep does not outdate the sweep.
const OUTPUT_EXTENSIONS: [&str; 8] = ["err", "html", "json", "log", "md", "out", "txt", "xml"];
/// Ends the name of an input that stands for a file without its contents.
const METADATA_SUFFIX: &str = " (metadata)";

/// The files whose contents become an input when a run looks them up. Others have to be opened.
#[derive(Clone, Default)]
pub enum HashedOnLookup {
    #[default]
    All,
    Below(PathBuf),
    Nothing,
}

/// A run has needed a path that its archive does not describe.
#[derive(Debug, thiserror::Error)]
#[error(
    "the archive has no record of {0}, because the packed run did not use it; use the original files, or pack again with --include"
)]
pub struct Unrecorded(PathBuf);

/// The inputs of one run.
///
/// The name of an input is its path, relative to the base directory if both are in the same top-level
/// directory, as the files of one checkout are. A name that ends with a slash stands for a listing.
#[derive(Clone, Default)]
pub struct Inputs {
    pub source: Source,
    pub hashed_on_lookup: HashedOnLookup,
    /// The base directory, or the directory above it that holds all files of the system.
    pub checkout: PathBuf,
    /// The first path that the run has needed, and that its archive does not describe.
    unrecorded: Option<PathBuf>,
    /// The base directory, which holds the user's own files.
    directory: PathBuf,
    hashes: BTreeMap<String, String>,
    /// The hashes of the inputs that were read once for all runs, such as container images.
    constants: BTreeMap<String, String>,
    listings: Listings,
    /// Collected only for a set-up that is to be cached.
    pub observed: Option<Observed>,
}

/// The names that a run has seen in real directories. Paths are named as in [`Inputs`].
///
/// Python lists the directory of its script, so any new file there would change a replay.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Listings {
    directories: BTreeMap<String, BTreeMap<Latin1, Option<EntryType>>>,
}

/// Whether the input with this name is the listing of a directory.
pub fn is_listing(name: &str) -> bool {
    name.ends_with('/')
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
    pub fn is_current(&self, source: &Source) -> bool {
        self.paths
            .iter()
            .all(|(path, state)| observe(source, path) == *state)
            && self
                .listings
                .iter()
                .all(|(path, state)| observe_listing(source, path) == *state)
    }
}

/// Describes what a machine can see of a real path.
pub fn observe(source: &Source, path: &Path) -> Option<String> {
    let metadata = source.symlink_metadata(path).ok()?;
    let hash = matches!(metadata, Metadata::File { .. }).then(|| source.hash(path).ok());
    Some(format!(
        "{metadata:?} {}",
        hash.flatten().unwrap_or_default()
    ))
}

fn observe_listing(source: &Source, path: &Path) -> Option<String> {
    let types = Vec::from_iter(source.list(path).ok()?.into_iter().map(|name| {
        let metadata = source.symlink_metadata(&path.join(&name)).ok();
        (name, metadata.as_ref().map(std::mem::discriminant))
    }));
    Some(hash_text(&format!("{types:?}")))
}

/// Returns the SHA-256 of a text.
pub fn hash_text(text: &str) -> String {
    hex(&Sha256::digest(text))
}

impl Inputs {
    /// `directory` is the canonical base directory.
    pub fn new(source: Source, directory: &Path) -> Inputs {
        Inputs {
            source,
            checkout: directory.into(),
            directory: directory.into(),
            ..Inputs::default()
        }
    }

    /// Records the inputs of a simulation whose result this run uses.
    pub fn record_all(&mut self, observed: &Observed) {
        observed.paths.keys().for_each(|path| self.record(path));
        observed
            .listings
            .keys()
            .for_each(|path| self.record_listing(path));
    }

    /// Records an input that is not a file.
    pub fn record_constant(&mut self, name: String, hash: &str) {
        self.constants.insert(name.clone(), hash.into());
        self.record_name(name);
    }

    /// Records a path that the run has looked up.
    pub fn record_lookup(&mut self, path: &Path) {
        let is_hashed = match &self.hashed_on_lookup {
            HashedOnLookup::All => true,
            HashedOnLookup::Below(directory) => path.starts_with(directory),
            HashedOnLookup::Nothing => false,
        };
        if !is_hashed && matches!(self.source.metadata(path), Ok(Metadata::File { .. })) {
            self.record_name(self.name_of(path) + METADATA_SUFFIX);
        } else {
            self.record(path);
        }
    }

    /// Records a file that the run opens. Bytecode stands for the source that Python has looked up.
    pub fn record_opening(&mut self, path: &Path) {
        self.record(path);
        if let Some(source) = bytecode::source_of(path)
            && self
                .hashes
                .contains_key(&(self.name_of(&source) + METADATA_SUFFIX))
        {
            self.record(&source);
        }
    }

    /// Records a path, with the contents of a regular file.
    pub fn record(&mut self, path: &Path) {
        self.require(path, |source| match source.symlink_metadata(path)? {
            Metadata::File { .. } => source.hash(path).map(drop),
            _ => Ok(()),
        });
        if let Some(observed) = &mut self.observed {
            observed
                .paths
                .entry(path.into())
                .or_insert_with(|| observe(&self.source, path));
        }
        // The directories above the base directory differ between checkouts.
        if !self.directory.starts_with(path) {
            self.record_name(self.name_of(path));
        }
    }

    /// Records the names in a directory.
    pub fn record_listing(&mut self, path: &Path) {
        self.require(path, |source| source.list(path).map(drop));
        if let Some(observed) = &mut self.observed {
            observed
                .listings
                .entry(path.into())
                .or_insert_with(|| observe_listing(&self.source, path));
        }
        self.record_entries(path);
        if path == self.directory {
            self.record_name(OWN_LISTING.into());
        } else if !self.directory.starts_with(path) {
            self.record_name(self.name_of(path) + "/");
        }
    }

    fn record_entries(&mut self, path: &Path) {
        let directory = self.name_of(path);
        if !self.listings.directories.contains_key(&directory)
            && let Ok(names) = self.source.list(path)
        {
            let entries = names.iter().map(|name| {
                let metadata = self.source.symlink_metadata(&path.join(name)).ok();
                (
                    Latin1::new(name.as_bytes()),
                    metadata.as_ref().and_then(EntryType::of),
                )
            });
            self.listings
                .directories
                .insert(directory, entries.collect());
        }
    }

    /// Returns `None` if the run has listed no directory.
    pub fn listings(&self) -> Option<&Listings> {
        (!self.listings.directories.is_empty()).then_some(&self.listings)
    }

    /// Finds the paths of recorded listings in this checkout.
    ///
    /// # Errors
    ///
    /// If an entry is not the name of a file.
    pub fn resolve(&self, listings: &Listings) -> Result<Pinned, String> {
        let mut pinned = Pinned::default();
        for (directory, entries) in &listings.directories {
            let Ok(path) = self.source.canonicalize(&self.directory.join(directory)) else {
                continue;
            };
            let listing = pinned.listings.entry(path).or_default();
            for (name, entry_type) in entries {
                let name = OsStr::from_bytes(&name.to_bytes()).to_owned();
                if Path::new(&name).file_name() != Some(&name) {
                    return Err(format!("{name:?} is not a file name"));
                }
                listing.insert(name, *entry_type);
            }
        }
        Ok(pinned)
    }

    /// Performs an access, so that a recording has its result, or an archive shows that it has none.
    fn require(&mut self, path: &Path, access: impl FnOnce(&Source) -> io::Result<()>) {
        if !matches!(self.source, Source::Host | Source::Pinned(_))
            && access(&self.source).is_err_and(|error| is_unrecorded(&error))
        {
            self.unrecorded.get_or_insert_with(|| path.into());
        }
    }

    /// Fails if the run has needed a path that its archive does not describe. The path has seemed to
    /// be missing, so the run cannot be trusted.
    pub fn check_available(&self) -> Result<(), Unrecorded> {
        self.unrecorded
            .clone()
            .map_or(Ok(()), |path| Err(Unrecorded(path)))
    }

    fn record_name(&mut self, name: String) {
        if !self.hashes.contains_key(&name) {
            let hash = self.current_hash(&name);
            self.hashes.insert(name, hash);
        }
    }

    /// Returns the place of a real path below [`CHECKOUT_MOUNT`], unless it leaves the checkout.
    pub fn mounted_path(&self, path: &Path) -> Option<PathBuf> {
        let relative = path.strip_prefix(&self.checkout).ok()?;
        relative.iter().try_fold(0_usize, |depth, name| {
            depth.checked_add_signed(if name == ".." { -1 } else { 1 })
        })?;
        Some(Path::new(CHECKOUT_MOUNT).iter().chain(relative).collect())
    }

    /// Returns the name of a path, which does not depend on where the checkout is.
    pub fn name_of(&self, path: &Path) -> String {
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
        if let Some(hash) = self.constants.get(name) {
            return hash.clone();
        }
        let unopened = name.strip_suffix(METADATA_SUFFIX);
        let path = self.directory.join(unopened.unwrap_or(name));
        let source = &self.source;
        let describe_link = || {
            Ok(format!(
                "link:{}",
                self.name_of(&source.canonicalize(&path)?)
            ))
        };
        let hash = match source.metadata(&path) {
            Err(_) | Ok(Metadata::Special) => Ok("missing".into()),
            // Bytecode embeds the path and time of its installation. Its source is an input too.
            Ok(Metadata::File { .. }) if bytecode::source_of(&path).is_some() => {
                Ok("bytecode".into())
            }
            Ok(Metadata::File { mode, len, .. }) => {
                let suffix = if mode & 0o100 == 0 { "" } else { "+x" };
                match unopened {
                    None => source.hash(&path).map(|hash| hash + suffix),
                    Some(_) if source.is_symlink(&path) => describe_link(),
                    Some(_) => Ok(format!("size:{len}{suffix}")),
                }
            }
            Ok(_) if is_listing(name) => hash_listing(source, &path, name == OWN_LISTING),
            Ok(_) if source.is_symlink(&path) => describe_link(),
            Ok(_) => Ok("directory".into()),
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

fn hash_listing(source: &Source, path: &Path, omits_output: bool) -> io::Result<String> {
    let mut names = source.list(path)?;
    names.retain(|name| {
        let name = name.to_string_lossy();
        let extension = name.rsplit('.').next().unwrap_or_default();
        let is_output = name.starts_with('.') || OUTPUT_EXTENSIONS.contains(&extension);
        !(omits_output && is_output)
    });
    Ok(hex(&Sha256::digest(names.join(OsStr::new("/")).as_bytes())))
}
