//! Mount points, and the volumes that several machines can mount.
//!
//! A [`SharedVolume`] is one tree of inodes, so all machines see a change immediately. If one server
//! writes the volume, the tree is on that server's disk, and loses the server's unsynced changes in
//! a power cut. No fault may affect the data of the other machines, so each of their changes is
//! durable immediately. A volume without a disk loses nothing.

use super::{Disk, FileSystem, Inode, InodeId, Kind, Name, Owner, Result, Volume};
use crate::source::{FileId, Rootfs};
use gamekeeper_world::HostId;
use nix::errno::Errno;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// The initial contents of a volume.
#[derive(Clone)]
pub enum Origin {
    /// An empty directory.
    Empty(Owner),
    /// A real file or directory, all of which appears to belong to `owner`.
    Host { path: PathBuf, owner: Owner },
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
    pub(super) origin: Origin,
    disk: RefCell<Option<Rc<Disk>>>,
    /// Created when a machine first needs it.
    root: RefCell<Option<Rc<Inode>>>,
    /// The inodes that some machine has mounted.
    mounted: RefCell<BTreeMap<InodeId, Rc<Inode>>>,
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
            mounted: RefCell::default(),
            last_inode: Cell::new(1),
            channels: RefCell::default(),
        }
    }

    /// Puts the volume, with its initial contents, on a new disk.
    pub fn store_on(&self, disk: Rc<Disk>) {
        self.disk.replace(Some(disk));
        self.root.take();
    }
}

/// A directory entry, as the place of a mount.
pub(super) struct Place {
    pub(super) parent: Weak<Inode>,
    pub(super) name: Name,
}

/// A file or a directory that hides a directory entry.
pub(super) struct MountPoint {
    place: Rc<Place>,
    parent: InodeId,
    root: Rc<Inode>,
    is_read_only: bool,
}

impl Inode {
    /// Makes `..` and the path of a directory lead through a mount point, or through its own parent.
    pub(super) fn set_mounted_at(&self, place: Option<Rc<Place>>) {
        if let Ok(directory) = self.directory() {
            directory.borrow_mut().mounted_at = place;
        }
    }
}

impl FileSystem {
    /// Mounts `root` at `path`, which is created if it is missing.
    pub fn mount(&self, path: &Path, root: Rc<Inode>, is_read_only: bool) -> Result<()> {
        let is_directory = root.is_directory();
        let resolve = || self.resolve(&self.root, path.as_os_str().as_bytes(), true);
        if resolve().and_then(|it| it.existing()).is_err() {
            let kind = if is_directory {
                Kind::directory()
            } else {
                Kind::file()
            };
            self.install(path, |volume| self.inode(volume, kind, 0o755))?;
        }
        let entry = resolve()?.without_dots();
        if entry.existing()?.is_directory() != is_directory {
            return Err(Errno::ENOTDIR);
        }
        for (stored_at, stored) in self.disk.roots.borrow_mut().iter_mut() {
            if Rc::ptr_eq(stored, &root) {
                *stored_at = OsStr::from_bytes(&entry.path()).into();
            }
        }
        if let Some(shared) = self.shared_volume(root.volume()) {
            shared.mounted.borrow_mut().insert(root.id, root.clone());
        }
        self.mounts.borrow_mut().push(MountPoint {
            place: Rc::new(Place {
                parent: Rc::downgrade(&entry.parent),
                name: entry.name,
            }),
            parent: entry.parent.id,
            root,
            is_read_only,
        });
        Ok(())
    }

    pub fn unmount_all(&self) {
        self.mounts.take();
    }

    /// Attaches the mounted directories to this machine's tree. A directory has one parent, but only
    /// one thread runs at a time, so calling this before each turn gives every machine its own view.
    pub fn attach_mounts(&self) {
        for volume in self.volumes.iter() {
            let mounted = volume.mounted.borrow();
            mounted.values().for_each(|it| it.set_mounted_at(None));
        }
        for point in self.mounts.borrow().iter() {
            point.root.set_mounted_at(Some(point.place.clone()));
        }
    }

    fn find_mount(&self, parent: &Inode, name: &[u8]) -> Option<(Rc<Inode>, Rc<Place>)> {
        let mounts = self.mounts.borrow();
        let is_here = |it: &&MountPoint| it.parent == parent.id && it.place.name == name;
        let point = mounts.iter().rfind(is_here)?;
        Some((point.root.clone(), point.place.clone()))
    }

    /// Returns what is mounted on an entry, and attaches it there.
    pub(super) fn cross_mount(&self, parent: &Inode, name: &[u8]) -> Option<Rc<Inode>> {
        let (root, place) = self.find_mount(parent, name)?;
        root.set_mounted_at(Some(place));
        Some(root)
    }

    /// Returns what is mounted on an entry, without any effect on the run.
    pub(super) fn peek_mount(&self, parent: &Inode, name: &[u8]) -> Option<Rc<Inode>> {
        self.find_mount(parent, name).map(|(root, _)| root)
    }

    /// Returns the inode at a relative path of a volume. Like Docker, creates missing directories.
    pub fn open_volume(&self, index: u16, path: &Path) -> Result<Rc<Inode>> {
        let root = self.volumes[usize::from(index)].root.borrow().clone();
        let mut inode = root.map_or_else(|| self.create_root(index), Ok)?;
        for name in path {
            let entry = self.resolve(&inode, name.as_bytes(), false)?;
            if let Some(existing) = entry.inode {
                inode = existing;
                continue;
            }
            inode = self.inode(Volume::Shared(index), Kind::directory(), 0o755);
            inode.owner.set(entry.parent.owner.get());
            self.change(vec![entry.edit(Some(inode.clone()))], String::new);
        }
        Ok(inode)
    }

    fn create_root(&self, index: u16) -> Result<Rc<Inode>> {
        let shared = &self.volumes[usize::from(index)];
        let volume = Volume::Shared(index);
        let root = match &shared.origin {
            Origin::Empty(owner) => {
                let root = self.inode(volume, Kind::directory(), 0o755);
                root.owner.set(*owner);
                root
            }
            Origin::Host { path, .. } => {
                self.inputs.borrow_mut().record(path);
                let real = self.source().canonicalize(path).ok();
                let root = real.and_then(|real| self.host_inode(&real, volume));
                root.ok_or(Errno::ENOENT)?
            }
            Origin::Image(image, id) => self.image_inode(image.files(), *id, volume),
            Origin::Text { text, mode, owner } => {
                let root = self.inode(volume, Kind::file(), *mode);
                root.owner.set(*owner);
                self.write(&root, 0, text.clone().into_bytes());
                root
            }
        };
        root.links.set(1);
        if let Some(disk) = &*shared.disk.borrow() {
            // The server replaces this path when it mounts the volume.
            let path = format!("/volume-{index}").into();
            disk.roots.borrow_mut().push((path, root.clone()));
        }
        shared.root.replace(Some(root.clone()));
        Ok(root)
    }

    pub(super) fn shared_volume(&self, volume: Volume) -> Option<&SharedVolume> {
        match volume {
            Volume::Shared(index) => Some(&self.volumes[usize::from(index)]),
            Volume::Host | Volume::Memory | Volume::Disk => None,
        }
    }

    /// The image from which an inode has its initial data or entries.
    pub fn image_of(&self, inode: &Inode) -> Option<&Rootfs> {
        match self.shared_volume(inode.volume()).map(|it| &it.origin) {
            Some(Origin::Image(image, _)) => Some(image),
            _ => self.image.as_deref(),
        }
    }

    /// The disk that stores an inode, which may be that of another machine.
    pub(super) fn disk_of(&self, inode: &Inode) -> Option<Rc<Disk>> {
        match self.shared_volume(inode.volume()) {
            Some(shared) => shared.disk.borrow().clone(),
            None => (inode.volume() == Volume::Disk).then(|| self.disk.clone()),
        }
    }

    /// True if the faults of this machine's disk apply to an inode.
    pub fn is_on_own_disk(&self, inode: &Inode) -> bool {
        self.disk_of(inode)
            .is_some_and(|disk| Rc::ptr_eq(&disk, &self.disk))
    }

    /// The disk that stores an inode, if that disk belongs to another machine.
    pub(super) fn remote_disk(&self, inode: &Inode) -> Option<Rc<Disk>> {
        self.disk_of(inode)
            .filter(|disk| !Rc::ptr_eq(disk, &self.disk))
    }

    /// Makes a file durable if it is on another machine's disk. Unlike `fsync`, this commits no
    /// journal, which would hide the syncs that the server has omitted.
    pub(super) fn persist_if_remote(&self, inode: &Inode) {
        if let Some((disk, mut contents)) = self.remote_disk(inode).zip(inode.contents()) {
            contents.persist(disk.now(self.now.get().true_ns));
        }
    }

    /// Records that a process may store to a file through a mapping.
    pub fn note_writable_mapping(&self, inode: &Inode) {
        if let Some(mut contents) = inode.contents() {
            contents.has_remote_mapping |= self.remote_disk(inode).is_some();
        }
    }

    /// True for a real file, and for a volume of which this machine has only read-only mounts.
    pub fn is_read_only(&self, inode: &Inode) -> bool {
        let volume = inode.volume();
        let is_writable = |it: &MountPoint| it.root.volume() == volume && !it.is_read_only;
        match volume {
            Volume::Shared(_) => !self.mounts.borrow().iter().any(is_writable),
            _ => volume == Volume::Host,
        }
    }

    /// Records that `host` communicates through an inode. Returns false if another machine has done
    /// so, because sockets, named pipes and futexes exist only within one kernel.
    pub fn claim_channel(&self, (volume, number): InodeId, host: HostId) -> bool {
        self.shared_volume(volume)
            .is_none_or(|it| *it.channels.borrow_mut().entry(number).or_insert(host) == host)
    }
}
