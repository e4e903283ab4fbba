//! The host's files, with the directory listings that a recorded run has seen.

use super::{Metadata, host};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// All that a listing reveals about an entry, besides its name.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntryType {
    Directory,
    File,
    Symlink,
}

impl EntryType {
    /// Returns `None` for a file that machines do not see.
    pub fn of(metadata: &Metadata) -> Option<EntryType> {
        match metadata {
            Metadata::Directory { .. } => Some(EntryType::Directory),
            Metadata::File { .. } => Some(EntryType::File),
            Metadata::Symlink { .. } => Some(EntryType::Symlink),
            Metadata::Special => None,
        }
    }

    /// Describes an entry that has vanished. The run has only listed it, so only its type matters.
    fn placeholder(self, path: &Path) -> Metadata {
        match self {
            EntryType::Directory => Metadata::Directory { mode: 0o755 },
            EntryType::File => Metadata::File {
                mode: 0o644,
                len: 0,
                modified_ns: 0,
            },
            EntryType::Symlink => Metadata::Symlink {
                target: path.into(),
            },
        }
    }
}

/// What overrides the host's files, by canonical path.
#[derive(Default)]
pub struct Pinned {
    pub listings: BTreeMap<PathBuf, BTreeMap<OsString, Option<EntryType>>>,
}

impl Pinned {
    pub(super) fn look_up(&self, path: &Path) -> io::Result<Metadata> {
        let real = fs::symlink_metadata(path).and_then(|it| host::convert(path, &it));
        let real_type = real.as_ref().ok().and_then(EntryType::of);
        match self.listed_type(path) {
            Some(listed) if real_type != Some(listed) => Ok(listed.placeholder(path)),
            _ => real,
        }
    }

    fn listed_type(&self, path: &Path) -> Option<EntryType> {
        *self.listings.get(path.parent()?)?.get(path.file_name()?)?
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<OsString>> {
        match self.listings.get(path) {
            Some(entries) => Ok(entries.keys().cloned().collect()),
            None => host::list(path),
        }
    }

    /// Returns the entries that have appeared on the host, or have vanished from it.
    pub fn differences(&self) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        for (directory, entries) in &self.listings {
            let then = BTreeSet::from_iter(entries.keys().cloned());
            let now = BTreeSet::from_iter(host::list(directory).unwrap_or_default());
            paths.extend(
                then.symmetric_difference(&now)
                    .map(|name| directory.join(name)),
            );
        }
        paths
    }
}
