//! Copy-on-write views of real directories and container images.
//!
//! A real directory can be shown on a writable volume. Each of its entries then becomes an ordinary
//! inode of that volume at its first lookup, and a file is *copied up* when it is first opened for
//! writing. As with overlayfs, a mapping from before the copy keeps showing the real file.
//!
//! An image is the initial state of a disk. The entries of one of its directories become durable
//! inodes when that directory is first used.

use super::disk::Stamp;
use super::{Contents, Directory, FileSystem, Inode, Kind, PAGE_BYTES, Result, Volume};
use crate::source::{FileId, FileKind, Files, ROOT};
use gamekeeper_io::time::NS_PER_S;
use nix::errno::Errno;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

const CHUNK_BYTES: u64 = 1 << 20;

/// A real file that has the data of a simulated one.
#[derive(Clone, Serialize, Deserialize)]
pub enum Backing {
    Host(PathBuf),
    /// The hash of a file in the machine's image.
    Image(Arc<str>),
}

/// The data of a writable file that has not been copied up.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Lower {
    backing: Backing,
    pub(super) len: u64,
}

impl Kind {
    pub(super) fn into_writable(self) -> Kind {
        let Kind::HostFile { path, len } = self else {
            return self;
        };
        let mut contents = Contents::default();
        contents.lower = Some(Lower {
            backing: Backing::Host(path),
            len,
        });
        contents.durability.relink(Stamp::after(0, 0));
        Kind::File(RefCell::new(contents))
    }
}

impl FileSystem {
    /// Creates the root directory of a new disk from the files of the machine's image.
    pub fn image_root(&self, files: &Files) -> Result<Rc<Inode>> {
        let root = self.image_inode(files, ROOT, Volume::Disk);
        root.links.set(1);
        // Hard links are joined now, because a process could later move or remove one of the names.
        for paths in files.hard_links() {
            let mut first = None;
            for path in paths {
                let mut names = path.split(|byte| *byte == b'/');
                let last = names.next_back().unwrap_or_default();
                let child =
                    |parent: Rc<Inode>, name| self.lookup(&parent, name)?.ok_or(Errno::ENOENT);
                let parent = names.skip(1).try_fold(root.clone(), child)?;
                let inode = first.get_or_insert(child(parent.clone(), last)?);
                parent.set_durable_entry(last, inode.clone())?;
            }
        }
        Ok(root)
    }

    pub(super) fn image_inode(&self, files: &Files, id: FileId, volume: Volume) -> Rc<Inode> {
        let file = files.get(id);
        let kind = match &file.kind {
            FileKind::Directory(_) => Kind::Directory(RefCell::new(Directory {
                lower: Some(id),
                ..Directory::default()
            })),
            FileKind::Regular { hash, len } => {
                let mut contents = Contents::default();
                contents.lower = Some(Lower {
                    backing: Backing::Image(hash.clone()),
                    len: *len,
                });
                contents.durability.relink(Stamp::after(0, 0));
                Kind::File(RefCell::new(contents))
            }
            FileKind::Symlink(target) => Kind::Symlink(target.to_bytes()),
            FileKind::Fifo => Kind::Fifo,
        };
        let inode = self.inode(volume, kind, file.mode);
        inode.owner.set(file.owner);
        inode.touch(file.modified_s.saturating_mul(NS_PER_S));
        inode
    }

    /// Gives a directory its entries from the image. This precedes any other use of its entries.
    pub(super) fn populate(&self, directory: &Rc<Inode>) -> Result<()> {
        let lower = directory.directory()?.borrow_mut().lower.take();
        if let Some((id, image)) = lower.zip(self.image_of(directory)) {
            for (name, child) in image.files().entries(id).into_iter().flatten() {
                let inode = self.image_inode(image.files(), *child, directory.volume());
                directory.set_durable_entry(&name.to_bytes(), inode)?;
            }
        }
        Ok(())
    }
}

impl Inode {
    pub(super) fn set_durable_entry(self: &Rc<Self>, name: &[u8], inode: Rc<Inode>) -> Result<()> {
        self.set_entry(name, Some(inode.clone()));
        self.directory()?
            .borrow_mut()
            .durable
            .insert(name.into(), inode);
        Ok(())
    }

    /// True if the inode is on the disk, unless its data or its entries are still the image's.
    pub fn is_stored_on_disk(&self) -> bool {
        self.volume().is_persistent()
            && match &self.kind {
                Kind::Directory(directory) => directory.borrow().lower.is_none(),
                Kind::File(contents) => contents.borrow().lower.is_none(),
                _ => true,
            }
    }

    /// The real file that has the data of this file, unless it has been copied up.
    pub fn backing(&self) -> Option<Backing> {
        match &self.kind {
            Kind::HostFile { path, .. } => Some(Backing::Host(path.clone())),
            Kind::File(contents) => Some(contents.borrow().lower.as_ref()?.backing.clone()),
            _ => None,
        }
    }

    /// Copies the data from `real`, the file at [`Inode::backing`]. The copy is durable.
    pub fn copy_up(&self, real: &File) -> Result<()> {
        let mut contents = self.contents().ok_or(Errno::EROFS)?;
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
