//! The read-only files from which machines start: the host's, the [`Tree`] of a packed run, or the
//! [`Rootfs`] of an image.
//!
//! Every access to an input goes through a [`Source`]. That makes the list of a run's inputs
//! complete, and keeps the host's files from the replay of an archive. All paths are absolute.

pub(crate) mod bytecode;
mod host;
mod image;
mod layers;
mod links;
mod pinned;
mod store;
mod tree;

pub use host::hex;
pub use image::Rootfs;
pub use layers::{Change, FileId, FileKind, Files, Latin1, ROOT, read_layer};
pub use links::SYMLINKS_MAX;
pub use pinned::{EntryType, Pinned};
pub use store::{CACHE_VARIABLE, Store, StoreError, cache_directory};
pub use tree::{Index, Tree, is_unrecorded};

use gamekeeper_world::lock;
use links::{Step, Unresolved};
use nix::errno::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// All metadata that a machine can see. It omits real owners and inode numbers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Metadata {
    /// It has no modification time, which changes for reasons unrelated to a run.
    Directory {
        mode: u32,
    },
    /// Python validates its bytecode against the modification time, a Unix time. Build tools
    /// compare the times of files that were written within one second.
    File {
        mode: u32,
        len: u64,
        modified_ns: u64,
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
    /// The host, with the listings of a recorded run.
    Pinned(Arc<Pinned>),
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
            _ => self.follow_links(path),
        }
    }

    fn follow_links(&self, path: &Path) -> io::Result<PathBuf> {
        let root = PathBuf::from("/");
        // A recording must describe every directory on the way.
        self.look_up(&root)?;
        let found = links::resolve(root, path.as_os_str().as_bytes(), |parent, name| {
            let path = parent.join(OsStr::from_bytes(name));
            self.look_up(&path).map(|metadata| match metadata {
                Metadata::Directory { .. } => Step::Directory(path),
                Metadata::Symlink { target } => Step::Symlink(target.into_os_string().into_vec()),
                Metadata::File { .. } | Metadata::Special => Step::File(path),
            })
        });
        found.map_err(|why| match why {
            Unresolved::Lookup(error) => error,
            Unresolved::NotADirectory => Errno::ENOTDIR.into(),
            Unresolved::Loop => Errno::ELOOP.into(),
        })
    }

    /// Returns the metadata of a path whose parent is canonical.
    fn look_up(&self, path: &Path) -> io::Result<Metadata> {
        match self {
            Source::Host => host::convert(path, &fs::symlink_metadata(path)?),
            Source::Pinned(pinned) => pinned.look_up(path),
            Source::Tree(tree) => tree.index.metadata(path),
            Source::Recording(source, index) => {
                tree::record(&mut lock(index).paths, path, source.look_up(path))
            }
        }
    }

    /// Returns the sorted names in a directory, without the simulator's own output and
    /// incidental bytecode.
    pub fn list(&self, path: &Path) -> io::Result<Vec<OsString>> {
        match self {
            Source::Host => host::list(path),
            Source::Pinned(pinned) => pinned.list(&self.canonicalize(path)?),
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
            Source::Host | Source::Pinned(_) => host::hash(path),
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
            Source::Host | Source::Pinned(_) => File::open(path),
            Source::Tree(tree) => tree.open(&self.canonicalize(path)?),
            Source::Recording(source, _) => self.hash(path).and_then(|_| source.open(path)),
        }
    }

    /// Returns `None` for the host's files.
    pub fn tree(&self) -> Option<&Tree> {
        match self {
            Source::Host | Source::Pinned(_) => None,
            Source::Tree(tree) => Some(tree),
            Source::Recording(source, _) => source.tree(),
        }
    }
}
