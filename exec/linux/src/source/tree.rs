//! A root directory in memory, whose contents are in a [`Store`].

use super::{Metadata, Store};
use nix::errno::Errno;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The error for what an index does not know.
const UNRECORDED: Errno = Errno::ENODATA;

/// The results of one operation, by canonical path. `None` stands for a failure.
type Results<T> = BTreeMap<PathBuf, Option<T>>;

/// What is known about a root directory. An index that lists every directory and has the hash of
/// every file is complete. Otherwise operations can fail with an error that [`is_unrecorded`].
#[derive(Default)]
pub struct Index {
    pub paths: Results<Metadata>,
    /// The names are sorted.
    pub listings: Results<Vec<OsString>>,
    pub hashes: Results<String>,
}

pub fn is_unrecorded(error: &io::Error) -> bool {
    error.raw_os_error() == Some(UNRECORDED as i32)
}

/// Keeps the first result for a path, and passes `result` on.
pub(super) fn record<T: Clone>(
    results: &mut Results<T>,
    path: &Path,
    result: io::Result<T>,
) -> io::Result<T> {
    if !results.contains_key(path) && !result.as_ref().is_err_and(is_unrecorded) {
        results.insert(path.into(), result.as_ref().ok().cloned());
    }
    result
}

fn recall<T: Clone>(results: &Results<T>, path: &Path, failure: Errno) -> io::Result<T> {
    Ok(results
        .get(path)
        .ok_or(UNRECORDED)?
        .clone()
        .ok_or(failure)?)
}

impl Index {
    pub(super) fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        if !self.paths.contains_key(path)
            && let Some((parent, name)) = path.parent().zip(path.file_name())
            && let Some(Some(names)) = self.listings.get(parent)
            && names.binary_search(&name.into()).is_err()
        {
            return Err(Errno::ENOENT.into());
        }
        recall(&self.paths, path, Errno::ENOENT)
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<OsString>> {
        recall(&self.listings, path, Errno::EACCES)
    }

    pub(super) fn hash(&self, path: &Path) -> io::Result<String> {
        recall(&self.hashes, path, Errno::EACCES)
    }

    /// Returns the path and the hash of each file whose contents are known.
    pub fn contents(&self) -> impl Iterator<Item = (&Path, &str)> {
        self.hashes
            .iter()
            .filter_map(|(path, hash)| Some((path.as_path(), hash.as_deref()?)))
    }
}

pub struct Tree {
    /// A hash that identifies the whole tree.
    pub digest: String,
    pub index: Index,
    /// Has the contents for every hash in the index.
    pub store: Arc<Store>,
}

impl Tree {
    /// Opens a file by its canonical path.
    pub fn open(&self, path: &Path) -> io::Result<File> {
        File::open(self.store.path(&self.index.hash(path)?))
    }
}
