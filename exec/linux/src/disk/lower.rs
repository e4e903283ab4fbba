//! The read-only layer below a volume: the host's files, those of a packed run, or an image.
//!
//! Each of its files becomes an ordinary inode when it is first needed, and is *copied up* when it
//! is first opened for writing. As with overlayfs, a mapping from before the copy keeps showing the
//! lower file ("Non-standard behavior" in Linux's `filesystems/overlayfs.rst`).

use super::{Contents, Directory, Inode, Kind, Name, Owner, PAGE_BYTES, Stamp};
use nix::errno::Errno;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::rc::Rc;

const CHUNK_BYTES: u64 = 1 << 20;

/// A file or a directory of a read-only tree.
pub trait Lower {
    /// Describes a new inode for this file. Returns `None` if machines see no file here.
    fn describe(self: Rc<Self>) -> Option<Attributes>;

    /// The sorted names in this directory.
    fn names(&self) -> Result<Vec<Name>, Errno>;

    /// The place of a name in this directory. A file need not exist there.
    fn child(&self, name: &[u8]) -> Option<Rc<dyn Lower>>;

    /// Opens this regular file for reading and mapping.
    ///
    /// # Errors
    ///
    /// An error with an `errno` is meant for the process. Any other is a failure of the simulator.
    fn open(&self) -> io::Result<File>;

    /// Makes this file, or its absence, an input of the run.
    fn record_use(&self);

    /// True if the tree is a single input of the run, so that looking at an entry has no effect.
    /// All entries of a directory then become inodes together.
    fn is_one_input(&self) -> bool;

    fn key(&self) -> LowerKey;
}

/// Names a [`Lower`] file in a [`Snapshot`](super::Snapshot).
#[derive(Serialize, Deserialize)]
pub enum LowerKey {
    Path(PathBuf, View),
    /// An index into the files of the machine's image.
    Image(usize),
}

/// How much of its metadata a real file keeps.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum View {
    /// The mode and the time. The owner is root.
    Plain,
    /// For the user's files on a machine without an image: whether a file is executable, and whether
    /// it is private, which servers demand of their keys.
    Checkout,
    /// Only whether it is executable, because the host's umask could lock out a container's user.
    Bind(Owner),
}

/// The initial state of an inode that shows a [`Lower`] file.
pub struct Attributes {
    pub kind: Kind,
    pub mode: u32,
    pub owner: Owner,
    /// A Unix time.
    pub modified_ns: u64,
}

/// The data of a file that has not been copied up.
pub(super) struct LowerData {
    pub(super) file: Rc<dyn Lower>,
    pub(super) len: u64,
}

impl Kind {
    pub(crate) fn lower_file(file: Rc<dyn Lower>, len: u64) -> Kind {
        let mut contents = Contents::default();
        contents.lower = Some(LowerData { file, len });
        contents.durability.relink(Stamp::after(0, 0));
        Kind::File(RefCell::new(contents))
    }

    pub(crate) fn lower_directory(lower: Rc<dyn Lower>) -> Kind {
        Kind::Directory(RefCell::new(Directory {
            lower: Some(lower),
            ..Directory::default()
        }))
    }
}

impl Inode {
    /// The file that still supplies the data of this file, or entries of this directory.
    pub fn lower(&self) -> Option<Rc<dyn Lower>> {
        match &self.kind {
            Kind::Directory(directory) => directory.borrow().lower.clone(),
            Kind::File(contents) => Some(contents.borrow().lower.as_ref()?.file.clone()),
            _ => None,
        }
    }

    /// The file that has the data of this regular file, unless it has been copied up.
    pub fn backing(&self) -> Option<Rc<dyn Lower>> {
        self.lower().filter(|_| !self.is_directory())
    }

    /// True if the inode is on a disk, unless all of its data or entries are still the lower layer's.
    pub fn is_stored_on_disk(&self) -> bool {
        self.volume().is_persistent()
            && self
                .lower()
                .is_none_or(|it| self.is_directory() && !it.is_one_input())
    }

    /// Returns all data of a regular file, whichever layer has it.
    pub fn read_whole(&self) -> Option<Vec<u8>> {
        let Some(backing) = self.backing() else {
            return Some(self.contents()?.read(0, u64::MAX));
        };
        let mut bytes = vec![0; self.size() as usize];
        backing.open().ok()?.read_exact_at(&mut bytes, 0).ok()?;
        Some(bytes)
    }

    /// Copies the data from `real`, the open [`Inode::backing`]. The copy is durable.
    pub(crate) fn copy_up(&self, real: &File) -> Result<(), Errno> {
        let mut contents = self.contents().expect("only a regular file has a backing");
        assert!(contents.lower.is_some(), "a file is copied up only once");
        let len = contents.size();
        for offset in (0..len).step_by(CHUNK_BYTES as usize) {
            let mut chunk = vec![0; CHUNK_BYTES.min(len - offset) as usize];
            real.read_exact_at(&mut chunk, offset)
                .map_err(|_| Errno::EIO)?;
            contents.live.write(offset, &chunk);
        }
        contents.durability.durable = contents.live.clone();
        contents
            .durability
            .written
            .extend(0..len.div_ceil(PAGE_BYTES));
        contents.lower = None;
        Ok(())
    }
}
