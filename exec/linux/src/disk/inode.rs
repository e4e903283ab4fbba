//! Inodes, and the trees that they form. A tree does not know where it is mounted.

use super::{Contents, Lower, Place};
use nix::errno::Errno;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::{Rc, Weak};

/// A user id and a group id. The default is root.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

impl Owner {
    pub const ROOT: Owner = Owner { user: 0, group: 0 };
}

/// The name of a directory entry.
pub type Name = Vec<u8>;

/// The file system to which an inode belongs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Volume {
    /// The read-only files of the real machine.
    Host,
    /// Lost in a power cut.
    Memory,
    /// `/dev`, which is in memory too.
    Devices,
    Proc,
    Sys,
    Disk,
    /// A volume that several machines can mount. Its inode numbers are the same on all machines.
    Shared(u16),
}

impl Volume {
    /// The value of `st_dev`.
    pub fn device_number(self) -> u64 {
        match self {
            Volume::Host => 1,
            Volume::Memory => 2,
            Volume::Disk => 3,
            Volume::Devices => 4,
            Volume::Proc => 5,
            Volume::Sys => 6,
            Volume::Shared(index) => 16 + u64::from(index),
        }
    }

    /// The path of a shared volume in reports and exports, if no mount point can serve.
    pub(crate) fn fallback_path(index: u16) -> PathBuf {
        format!("/volume-{index}").into()
    }

    /// True if the volume is writable, and outlives a power cut.
    pub fn is_persistent(self) -> bool {
        matches!(self, Volume::Disk | Volume::Shared(_))
    }
}

/// Identifies an inode within one machine.
pub type InodeId = (Volume, u64);

pub struct Inode {
    pub id: InodeId,
    pub permissions: Cell<u32>,
    /// Meaningful only on a machine with an image.
    pub owner: Cell<Owner>,
    pub links: Cell<u32>,
    /// Unix time in nanoseconds.
    pub modified_ns: Cell<u64>,
    /// Reading does not update this time, as with the mount option `noatime`.
    pub accessed_ns: Cell<u64>,
    /// The time of the last change to the data or the metadata.
    pub changed_ns: Cell<u64>,
    pub kind: Kind,
    /// Whether every user may read the file, whatever its mode says.
    pub(crate) is_readable_by_all: Cell<bool>,
    /// Whether any machine has ever mounted something here. Lookups search the mount table only
    /// then, as with `DCACHE_MOUNTED`.
    pub(crate) may_be_covered: Cell<bool>,
    /// Whether the file is from `O_TMPFILE` and may still get its first name, as with `I_LINKABLE`.
    pub(crate) is_linkable: Cell<bool>,
    /// The names through which the file is in use.
    used_links: RefCell<Vec<Weak<RefCell<Link>>>>,
}

/// One name of a file that is not a directory, like Linux's `dentry`. Everything that has reached the
/// file by this name shares it, and so sees a rename or a removal by any machine.
pub(crate) struct Link {
    pub(crate) directory: Rc<Inode>,
    pub(crate) name: Name,
    pub(crate) is_removed: bool,
}

impl From<Place<'_>> for Link {
    fn from(place: Place) -> Link {
        Link {
            directory: place.directory.clone(),
            name: place.name.to_vec(),
            is_removed: false,
        }
    }
}

pub enum Kind {
    Directory(RefCell<Directory>),
    File(RefCell<Contents>),
    Symlink(Vec<u8>),
    /// A regular file whose text the kernel produces when it is read.
    Generated,
    /// A link that leads to a file of a process without a path (`symlink(7)`).
    MagicLink,
    Device(Device),
    Socket,
    Fifo,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Device {
    Null,
    Zero,
    Random,
    /// Receives the JSON lines of the Antithesis SDKs.
    Assertions,
}

#[derive(Default)]
pub struct Directory {
    pub(crate) entries: BTreeMap<Name, Rc<Inode>>,
    /// The entries that survive a power cut.
    pub(super) durable: BTreeMap<Name, Rc<Inode>>,
    pub(super) parent: Weak<Inode>,
    pub(super) name: Name,
    /// Keeps the parent of a generated or removed directory alive, so that `..` leads somewhere.
    pub(super) held_parent: Option<Rc<Inode>>,
    /// The directory that supplies further entries.
    pub(crate) lower: Option<Rc<dyn Lower>>,
    /// The lower entries that only a listing has returned, which are not inputs of the run yet.
    pub(crate) only_listed: BTreeSet<Name>,
    /// The lower entries that have become inodes. One that is then removed must not reappear.
    pub(crate) imported: BTreeSet<Name>,
}

impl Kind {
    pub fn directory() -> Kind {
        Kind::Directory(RefCell::default())
    }

    pub fn file() -> Kind {
        Kind::File(RefCell::default())
    }
}

impl Inode {
    /// The entry of a temporary directory that leads to the checkout's real path. A checkout elsewhere
    /// has none, so it takes no number from the sequence, and no listing or link count shows it.
    pub(crate) const UNLISTED: InodeId = (Volume::Host, 1);

    /// Creates an inode of root without a name. All of its times are the Unix time `wall_ns`.
    pub(crate) fn new(id: InodeId, kind: Kind, mode: u32, wall_ns: u64) -> Rc<Inode> {
        Rc::new(Inode {
            id,
            permissions: Cell::new(mode & 0o7777),
            owner: Cell::new(Owner::ROOT),
            links: Cell::new(0),
            modified_ns: Cell::new(wall_ns),
            accessed_ns: Cell::new(wall_ns),
            changed_ns: Cell::new(wall_ns),
            kind,
            is_readable_by_all: Cell::new(false),
            may_be_covered: Cell::new(false),
            is_linkable: Cell::new(false),
            used_links: RefCell::default(),
        })
    }

    pub fn volume(&self) -> Volume {
        self.id.0
    }

    pub(crate) fn touch(&self, wall_ns: u64) {
        self.modified_ns.set(wall_ns);
        self.changed_ns.set(wall_ns);
    }

    /// Whether this is a regular file without durable data.
    pub fn is_new_file(&self) -> bool {
        matches!(&self.kind, Kind::File(contents) if contents.borrow().durable_size() == 0)
    }

    /// True for a file that has durable data, and has grown since.
    pub fn has_unsynced_append(&self) -> bool {
        self.contents()
            .is_some_and(|it| (1..it.size()).contains(&it.durable_size()))
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.kind, Kind::Directory(_))
    }

    pub(crate) fn directory(&self) -> Result<&RefCell<Directory>, Errno> {
        match &self.kind {
            Kind::Directory(directory) => Ok(directory),
            _ => Err(Errno::ENOTDIR),
        }
    }

    pub(crate) fn contents(&self) -> Option<RefMut<'_, Contents>> {
        match &self.kind {
            Kind::File(contents) => Some(contents.borrow_mut()),
            _ => None,
        }
    }

    /// The number of syncs of this file that have failed since the last power cut.
    pub fn failed_syncs(&self) -> u64 {
        self.contents().map_or(0, |contents| contents.failed_syncs)
    }

    /// The `S_IFMT` bits of the mode.
    pub fn file_type(&self) -> u32 {
        match self.kind {
            Kind::Directory(_) => libc::S_IFDIR,
            Kind::File(_) | Kind::Generated => libc::S_IFREG,
            Kind::Symlink(_) | Kind::MagicLink => libc::S_IFLNK,
            Kind::Device(_) => libc::S_IFCHR,
            Kind::Socket => libc::S_IFSOCK,
            Kind::Fifo => libc::S_IFIFO,
        }
    }

    pub fn size(&self) -> u64 {
        match &self.kind {
            Kind::Directory(_) => 4096,
            Kind::File(contents) => contents.borrow().size(),
            // `proc_fd_instantiate` sets this size, whatever the target is.
            Kind::MagicLink => 64,
            Kind::Symlink(target) => target.len() as u64,
            Kind::Device(_) | Kind::Socket | Kind::Fifo | Kind::Generated => 0,
        }
    }

    /// The memory that the data of a file and its unsynced changes use.
    pub fn stored_bytes(&self) -> u64 {
        match &self.kind {
            Kind::File(contents) => contents.borrow().stored_bytes(),
            _ => 0,
        }
    }

    /// The value of `st_nlink`. A directory is also linked by its `.` and by the `..` of each
    /// subdirectory. One whose entries are not all known reports 1, which `find` understands.
    pub fn link_count(&self) -> u32 {
        match self.directory().map(RefCell::borrow) {
            Ok(directory)
                if self.volume() != Volume::Proc
                    && directory.lower.is_none()
                    && self.links.get() > 0 =>
            {
                2 + directory
                    .entries
                    .values()
                    .filter(|entry| entry.is_directory() && entry.id != Inode::UNLISTED)
                    .count() as u32
            }
            _ => self.links.get(),
        }
    }

    /// This directory and those above it, regardless of mounts.
    fn ancestors(self: &Rc<Self>) -> impl Iterator<Item = Rc<Inode>> {
        std::iter::successors(Some(self.clone()), |it| {
            it.directory().ok()?.borrow().parent.upgrade()
        })
    }

    /// The number of directories above this directory.
    pub fn depth(self: &Rc<Self>) -> usize {
        self.ancestors().count() - 1
    }

    /// True if this directory is `top`, or below it.
    pub(crate) fn is_within(self: &Rc<Self>, top: &Inode) -> bool {
        self.ancestors().any(|it| it.id == top.id)
    }

    /// The number of levels of directories in this tree, which is 0 for a file.
    pub fn height(&self) -> usize {
        self.directory().map_or(0, |directory| {
            let entries = &directory.borrow().entries;
            1 + entries.values().map(|it| it.height()).max().unwrap_or(0)
        })
    }

    /// The directory that contains this directory, and the name there.
    pub(crate) fn own_entry(&self) -> Option<(Rc<Inode>, Name)> {
        let directory = self.directory().ok()?.borrow();
        Some((directory.parent.upgrade()?, directory.name.clone()))
    }

    /// Returns an entry of this directory, if it has an inode already.
    pub(crate) fn entry(&self, name: &[u8]) -> Option<Rc<Inode>> {
        self.directory().ok()?.borrow().entries.get(name).cloned()
    }

    /// Returns this file's name at `place`, if it is in use.
    pub(super) fn find_link(&self, place: Place) -> Option<Rc<RefCell<Link>>> {
        let links = self.used_links.borrow();
        links.iter().filter_map(Weak::upgrade).find(|link| {
            let link = link.borrow();
            !link.is_removed && link.directory.id == place.directory.id && link.name == place.name
        })
    }

    /// Returns this file's name at `place`.
    pub(crate) fn link_at(&self, place: Place) -> Rc<RefCell<Link>> {
        assert!(!self.is_directory());
        self.find_link(place).unwrap_or_else(|| {
            let link = Rc::new(RefCell::new(place.into()));
            let mut links = self.used_links.borrow_mut();
            links.retain(|it| it.strong_count() > 0);
            links.push(Rc::downgrade(&link));
            link
        })
    }

    /// Names a generated inode, without making it an entry of `parent`.
    pub(crate) fn set_generated_in(&self, parent: &Rc<Inode>, name: &[u8]) {
        self.links.set(1);
        if let Ok(mut directory) = self.directory().map(RefCell::borrow_mut) {
            directory.parent = Rc::downgrade(parent);
            directory.held_parent = Some(parent.clone());
            directory.name = name.to_vec();
        }
    }

    pub(super) fn is_removed_directory(&self) -> bool {
        self.links.get() == 0 && self.own_entry().is_some()
    }

    /// Makes an inode that a power cut has left without a name look removed to the other machines,
    /// which may still use it.
    pub(super) fn mark_lost(&self) {
        self.links.set(0);
        if let Ok(mut directory) = self.directory().map(RefCell::borrow_mut) {
            directory.entries.clear();
            directory.durable.clear();
            directory.lower = None;
            directory.held_parent = directory.parent.upgrade();
        }
    }

    /// Adds an entry of the lower layer, which no power cut can lose.
    pub(crate) fn set_initial_entry(self: &Rc<Self>, name: &[u8], inode: Rc<Inode>) {
        self.set_entry(name, Some(inode.clone()));
        if self.volume().is_persistent()
            && let Ok(directory) = self.directory()
        {
            directory.borrow_mut().durable.insert(name.into(), inode);
        }
    }

    /// Sets or removes an entry of this directory, without recording the change for the disk.
    /// Returns the inode that had the name.
    pub(crate) fn set_entry(
        self: &Rc<Self>,
        name: &[u8],
        inode: Option<Rc<Inode>>,
    ) -> Option<Rc<Inode>> {
        let directory = self.directory().expect("only a directory has entries");
        let replaced = match inode {
            Some(inode) => {
                inode.links.update(|links| links + 1);
                if let Ok(child) = inode.directory() {
                    let mut child = child.borrow_mut();
                    child.parent = Rc::downgrade(self);
                    child.held_parent = None;
                    child.name = name.to_vec();
                }
                directory.borrow_mut().entries.insert(name.to_vec(), inode)
            }
            None => directory.borrow_mut().entries.remove(name),
        }?;
        replaced.links.update(|links| links.saturating_sub(1));
        if replaced.links.get() == 0
            && let Ok(child) = replaced.directory()
        {
            child.borrow_mut().held_parent = Some(self.clone());
        }
        if let Some(link) = replaced.find_link(Place {
            directory: self,
            name,
        }) {
            link.borrow_mut().is_removed = true;
        }
        Some(replaced)
    }
}
