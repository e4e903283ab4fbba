//! The volumes that several machines can mount.
//!
//! A [`SharedVolume`] is one tree of inodes, so all machines see a change immediately. If one server
//! writes the volume, the tree is on that server's disk, and loses the server's unsynced changes in
//! a power cut. No fault may affect the data of the other machines, so each of their changes is
//! durable immediately. A volume without a disk loses nothing.

use super::lower::image_file;
use super::{Installer, Media, Result};
use crate::disk::{Disk, Inode, InodeId, Kind, Owner, Place, View, Volume};
use crate::source::{FileId, Rootfs};
use gamekeeper_world::HostId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The initial contents of a volume.
#[derive(Clone)]
pub enum Origin {
    /// An empty directory.
    Empty(Owner),
    /// A real file or directory, which appears to belong to `owner`.
    Host {
        path: PathBuf,
        owner: Owner,
        /// The files that have the mode 600, relative to `path`, with their owners.
        private_files: BTreeMap<PathBuf, Owner>,
    },
    /// A directory of an image.
    Image(Arc<Rootfs>, FileId),
    /// A single file.
    Text {
        text: String,
        mode: u32,
        owner: Owner,
    },
}

/// A named volume, a bind mount or a secret. It outlives the power cuts of all machines.
pub struct SharedVolume {
    origin: Origin,
    disk: RefCell<Option<Rc<Disk>>>,
    /// Created when a machine first needs it.
    root: RefCell<Option<Rc<Inode>>>,
    pub(super) last_inode: Cell<u64>,
    /// The machine that uses each socket, named pipe or futex, by inode number.
    channels: RefCell<BTreeMap<u64, HostId>>,
}

impl SharedVolume {
    pub fn new(origin: Origin) -> SharedVolume {
        SharedVolume {
            origin,
            disk: RefCell::default(),
            root: RefCell::default(),
            last_inode: Cell::new(1),
            channels: RefCell::default(),
        }
    }

    pub(super) fn disk(&self) -> Option<Rc<Disk>> {
        self.disk.borrow().clone()
    }

    /// Puts the volume, with its initial contents, on a new disk.
    pub fn store_on(&self, disk: Rc<Disk>) {
        self.disk.replace(Some(disk));
        self.root.take();
    }
}

impl Installer<'_> {
    /// Returns the inode at a relative path of a volume. Like Docker, creates missing directories.
    pub fn open_volume(&self, index: u16, path: &Path) -> Result<Rc<Inode>> {
        let root = self.fs.media.volumes[usize::from(index)]
            .root
            .borrow()
            .clone();
        let mut inode = root.map_or_else(|| self.create_root(index), Ok)?;
        let volume = Volume::Shared(index);
        for name in path {
            let place = Place {
                directory: &inode,
                name: name.as_bytes(),
            };
            let existing = self.fs.media.look_up(&inode, place.name)?;
            inode = existing.unwrap_or_else(|| {
                let created = self.inode(volume, Kind::directory(), 0o755);
                created.owner.set(inode.owner.get());
                self.fs.media.storage(volume).set_entry(
                    self.now,
                    place,
                    Some(&created),
                    String::new,
                );
                created
            });
        }
        Ok(inode)
    }

    fn create_root(&self, index: u16) -> Result<Rc<Inode>> {
        let media = &self.fs.media;
        let shared = &media.volumes[usize::from(index)];
        let volume = Volume::Shared(index);
        let root = match &shared.origin {
            Origin::Empty(owner) => {
                let root = self.inode(volume, Kind::directory(), 0o755);
                root.owner.set(*owner);
                root
            }
            Origin::Host { path, owner, .. } => {
                media.import(volume, media.find_real(path, View::Bind(*owner))?)?
            }
            Origin::Image(image, id) => media.import(volume, image_file(image, *id))?,
            Origin::Text { text, mode, owner } => {
                let root = self.inode(volume, Kind::file(), *mode);
                root.owner.set(*owner);
                self.fill(&root, text.as_bytes());
                root
            }
        };
        root.links.set(1);
        if let Some(disk) = &*shared.disk.borrow() {
            // The server replaces this path when it mounts the volume.
            let path = Volume::fallback_path(index);
            disk.roots.borrow_mut().push((path, root.clone()));
        }
        shared.root.replace(Some(root.clone()));
        if let Origin::Host { private_files, .. } = &shared.origin {
            for (path, owner) in private_files {
                let file = self.open_volume(index, path)?;
                file.permissions.set(0o600);
                file.owner.set(*owner);
                // An entry point may switch to the file's real owner, whom a run does not know.
                file.is_readable_by_all.set(true);
            }
        }
        Ok(root)
    }
}

impl Media {
    /// Records that `host` communicates through an inode. Returns false if another machine has done
    /// so, because sockets, named pipes and futexes exist only within one kernel.
    pub fn claim_channel(&self, (volume, number): InodeId, host: HostId) -> bool {
        let Volume::Shared(index) = volume else {
            return true;
        };
        let mut channels = self.volumes[usize::from(index)].channels.borrow_mut();
        *channels.entry(number).or_insert(host) == host
    }
}
