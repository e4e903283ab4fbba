//! The read-only files from which machines start: the host's, or a [`Tree`] in memory.
//!
//! Every access to an input goes through a [`Source`]. That makes the list of a run's inputs
//! complete, and keeps the host's files from the replay of an archive. All paths are absolute.

mod host;
mod store;
mod tree;

pub use host::hex;
pub use store::Store;
pub use tree::{Index, Tree, is_unrecorded};

use gamekeeper_world::lock;
use nix::errno::Errno;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex};

pub const SYMLINKS_MAX: u32 = 40;

/// All metadata that a machine can see. It omits real owners and inode numbers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Metadata {
    /// It has no modification time, which changes for reasons unrelated to a run.
    Directory {
        mode: u32,
    },
    /// Python validates its bytecode against the modification time, a Unix time.
    File {
        mode: u32,
        len: u64,
        modified_s: u64,
    },
    Symlink {
        target: PathBuf,
    },
    /// A device, socket or named pipe, which machines do not see.
    Special,
}

#[derive(Clone, Default)]
pub enum Source {
    #[default]
    Host,
    Tree(Arc<Tree>),
    /// Another source, whose responses are added to an index.
    Recording(Box<Source>, Arc<Mutex<Index>>),
}

impl Source {
    /// Returns the metadata of a path, and of a symbolic link itself.
    pub fn symlink_metadata(&self, path: &Path) -> io::Result<Metadata> {
        match (self, path.parent().zip(path.file_name())) {
            (Source::Host, _) => self.look_up(path),
            (_, Some((parent, name))) => self.look_up(&self.canonicalize(parent)?.join(name)),
            (_, None) => self.metadata(path),
        }
    }

    /// Returns the metadata of a path, or of the target of a symbolic link.
    pub fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        match self {
            Source::Host => host::convert(path, &fs::metadata(path)?),
            _ => self.look_up(&self.canonicalize(path)?),
        }
    }

    pub fn is_symlink(&self, path: &Path) -> bool {
        matches!(self.symlink_metadata(path), Ok(Metadata::Symlink { .. }))
    }

    /// Resolves all symbolic links and `..` in the path of an existing file.
    pub fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        match self {
            Source::Host => path.canonicalize(),
            _ => self.walk("/".into(), path, &mut 0),
        }
    }

    fn walk(&self, mut current: PathBuf, path: &Path, links: &mut u32) -> io::Result<PathBuf> {
        for component in path.components() {
            if !matches!(self.look_up(&current)?, Metadata::Directory { .. }) {
                return Err(Errno::ENOTDIR.into());
            }
            match component {
                Component::CurDir => {}
                Component::ParentDir => _ = current.pop(),
                _ => current.push(component),
            }
            if let Metadata::Symlink { target } = self.look_up(&current)? {
                *links += 1;
                if *links > SYMLINKS_MAX {
                    return Err(Errno::ELOOP.into());
                }
                current.pop();
                current = self.walk(current, &target, links)?;
            }
        }
        Ok(current)
    }

    /// Returns the metadata of a path whose parent is canonical.
    fn look_up(&self, path: &Path) -> io::Result<Metadata> {
        match self {
            Source::Host => host::convert(path, &fs::symlink_metadata(path)?),
            Source::Tree(tree) => tree.index.metadata(path),
            Source::Recording(source, index) => {
                tree::record(&mut lock(index).paths, path, source.look_up(path))
            }
        }
    }

    /// Returns the sorted names in a directory, without the simulator's own output.
    pub fn list(&self, path: &Path) -> io::Result<Vec<OsString>> {
        match self {
            Source::Host => host::list(path),
            Source::Tree(tree) => tree.index.list(&self.canonicalize(path)?),
            Source::Recording(source, index) => {
                let path = self.canonicalize(path)?;
                tree::record(&mut lock(index).listings, &path, source.list(&path))
            }
        }
    }

    /// Returns the SHA-256 of a regular file.
    pub fn hash(&self, path: &Path) -> io::Result<String> {
        match self {
            Source::Host => host::hash(path),
            Source::Tree(tree) => tree.index.hash(&self.canonicalize(path)?),
            Source::Recording(source, index) => {
                let path = self.canonicalize(path)?;
                tree::record(&mut lock(index).hashes, &path, source.hash(&path))
            }
        }
    }

    /// Opens a regular file for reading and mapping.
    pub fn open(&self, path: &Path) -> io::Result<File> {
        match self {
            Source::Host => File::open(path),
            Source::Tree(tree) => tree.open(&self.canonicalize(path)?),
            Source::Recording(source, _) => self.hash(path).and_then(|_| source.open(path)),
        }
    }

    /// Returns `None` for the host's files.
    pub fn tree(&self) -> Option<&Tree> {
        match self {
            Source::Host => None,
            Source::Tree(tree) => Some(tree),
            Source::Recording(source, _) => source.tree(),
        }
    }
}
