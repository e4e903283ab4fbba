//! The file system of a simulated machine.
//!
//! It is one tree of inodes on three volumes. The files of a [`Source`] are visible read-only, and
//! become inodes when they are first looked up. Directories such as `/tmp` are in memory. The data
//! directories are on the simulated [`Disk`]. Paths and symbolic links are resolved here and never
//! by the real kernel, so no path leads to a real file that could be changed. A container can also
//! mount [`SharedVolume`]s.

mod access;
mod call_log;
mod choices;
mod contents;
#[cfg(test)]
mod differential;
mod disk;
mod durability;
mod export;
mod overlay;
mod sectors;
#[cfg(test)]
mod server_model;
mod snapshot;
mod states;
#[cfg(test)]
mod tests;
mod volumes;

pub use access::{Caller, Capability, Owner};
pub use call_log::LoggedCall;
pub use contents::Contents;
pub use disk::{Disk, DiskModel, SyncScope};
pub use durability::WHOLE_FILE;
pub use export::below;
pub use overlay::Backing;
pub use sectors::{PAGE_BYTES, SECTOR_BYTES};
pub use snapshot::Snapshot;
pub use states::{PowerCutState, Unsynced};
pub use volumes::{Origin, SharedVolume};

use crate::inputs::Inputs;
use crate::source::{FileId, Rootfs};
use crate::source::{Metadata, SYMLINKS_MAX, Source};
use disk::{Edit, Stamp};
use gamekeeper_io::time::NS_PER_S;
use nix::errno::Errno;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use volumes::{MountPoint, Place};

type Result<T> = std::result::Result<T, Errno>;

/// The name of a directory entry.
pub type Name = Vec<u8>;

const NAME_BYTES_MAX: usize = 255;
/// The modification time of every file in a bind mount, because real times differ between checkouts.
const BIND_MODIFIED_S: u64 = 1_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Volume {
    /// The read-only files of the real machine.
    Host,
    /// Lost in a power cut.
    Memory,
    Disk,
    /// The [`SharedVolume`] with this index. Its inode numbers are the same on all machines.
    Shared(u16),
}

impl Volume {
    /// The value of `st_dev`.
    pub fn device_number(self) -> u64 {
        match self {
            Volume::Host => 1,
            Volume::Memory => 2,
            Volume::Disk => 3,
            Volume::Shared(index) => 16 + u64::from(index),
        }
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
}

pub enum Kind {
    Directory(RefCell<Directory>),
    File(RefCell<Contents>),
    HostFile { path: PathBuf, len: u64 },
    Symlink(Vec<u8>),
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
    /// A descriptor of the calling process, such as `/dev/stdout`.
    Descriptor(i32),
    /// A descriptor of another process, such as `/proc/1/fd/1`.
    DescriptorOf {
        process: i32,
        fd: i32,
    },
    /// The file `comm` of a thread in `/proc`.
    ThreadName(i32),
}

#[derive(Default)]
pub struct Directory {
    entries: BTreeMap<Name, Rc<Inode>>,
    /// The entries that survive a power cut.
    durable: BTreeMap<Name, Rc<Inode>>,
    parent: Weak<Inode>,
    name: Name,
    /// Replaces `parent` and `name` while the running machine sees this as the root of a mount.
    mounted_at: Option<Rc<Place>>,
    /// The real directory that supplies further entries.
    host: Option<PathBuf>,
    /// The real entries that only a listing has returned, which are not inputs yet.
    only_listed: BTreeSet<Name>,
    /// The real entries that have become inodes. One that is then removed must not reappear.
    imported: BTreeSet<Name>,
    /// The directory of the image, until its entries have become inodes.
    lower: Option<FileId>,
}

impl Directory {
    fn parent(&self) -> Option<Rc<Inode>> {
        let mounted_at = self.mounted_at.as_ref();
        mounted_at.map_or(&self.parent, |it| &it.parent).upgrade()
    }

    fn name(&self) -> &Name {
        self.mounted_at.as_ref().map_or(&self.name, |it| &it.name)
    }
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
    pub fn volume(&self) -> Volume {
        self.id.0
    }

    fn touch(&self, wall_ns: u64) {
        self.modified_ns.set(wall_ns);
        self.changed_ns.set(wall_ns);
    }

    /// Whether this is a regular file without durable data.
    pub fn is_new_file(&self) -> bool {
        matches!(&self.kind, Kind::File(contents) if contents.borrow().durable_size() == 0)
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.kind, Kind::Directory(_))
    }

    fn directory(&self) -> Result<&RefCell<Directory>> {
        match &self.kind {
            Kind::Directory(directory) => Ok(directory),
            _ => Err(Errno::ENOTDIR),
        }
    }

    fn contents(&self) -> Option<RefMut<'_, Contents>> {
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
            Kind::File(_) | Kind::HostFile { .. } => libc::S_IFREG,
            Kind::Symlink(_)
            | Kind::Device(Device::Descriptor(_) | Device::DescriptorOf { .. }) => libc::S_IFLNK,
            Kind::Device(Device::ThreadName(_)) => libc::S_IFREG,
            Kind::Device(_) => libc::S_IFCHR,
            Kind::Socket => libc::S_IFSOCK,
            Kind::Fifo => libc::S_IFIFO,
        }
    }

    pub fn size(&self) -> u64 {
        match &self.kind {
            Kind::Directory(_) => 4096,
            Kind::File(contents) => contents.borrow().size(),
            Kind::HostFile { len, .. } => *len,
            Kind::Symlink(target) => target.len() as u64,
            Kind::Device(_) | Kind::Socket | Kind::Fifo => 0,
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
    /// subdirectory. A real directory reports 1, which means that the number is unknown.
    pub fn link_count(&self) -> u32 {
        match self.directory().map(RefCell::borrow) {
            Ok(directory)
                if directory.host.is_none()
                    && directory.lower.is_none()
                    && self.links.get() > 0 =>
            {
                let entries = directory.entries.values();
                2 + entries.filter(|entry| entry.is_directory()).count() as u32
            }
            _ => self.links.get(),
        }
    }

    /// The number of directories above this directory.
    pub fn depth(self: &Rc<Self>) -> usize {
        let parent = |inode: &Rc<Inode>| inode.directory().ok()?.borrow().parent();
        std::iter::successors(parent(self), parent).count()
    }

    /// The number of levels of directories in this tree, which is 0 for a file.
    pub fn height(&self) -> usize {
        self.directory().map_or(0, |directory| {
            let entries = &directory.borrow().entries;
            1 + entries.values().map(|it| it.height()).max().unwrap_or(0)
        })
    }

    /// The real file or directory that this inode shows.
    pub fn host_path(&self) -> Option<PathBuf> {
        match &self.kind {
            Kind::HostFile { path, .. } => Some(path.clone()),
            Kind::Directory(directory) => directory.borrow().host.clone(),
            _ => None,
        }
    }

    /// The directory that contains this directory. The root contains itself.
    fn parent(self: &Rc<Self>) -> Rc<Inode> {
        let directory = self.directory().ok();
        let parent = directory.and_then(|directory| directory.borrow().parent());
        parent.unwrap_or_else(|| self.clone())
    }

    /// The directory that contains this directory on its own volume, and the name there.
    fn own_entry(&self) -> Option<(Rc<Inode>, Name)> {
        let directory = self.directory().ok()?.borrow();
        Some((directory.parent.upgrade()?, directory.name.clone()))
    }

    /// The absolute path of this directory, with a trailing slash.
    pub fn directory_path(&self) -> Vec<u8> {
        let Ok(directory) = self.directory().map(RefCell::borrow) else {
            return Vec::new();
        };
        let parent = directory.parent();
        let parent = parent.map(|parent| parent.directory_path());
        [&parent.unwrap_or_default(), directory.name(), &b"/"[..]].concat()
    }

    /// Sets or removes an entry of this directory, without recording the change for the disk.
    /// Returns the inode that had the name.
    pub fn set_entry(self: &Rc<Self>, name: &[u8], inode: Option<Rc<Inode>>) -> Option<Rc<Inode>> {
        let directory = self.directory().ok()?;
        let replaced = match inode {
            Some(inode) => {
                inode.links.update(|links| links + 1);
                if let Ok(child) = inode.directory() {
                    let mut child = child.borrow_mut();
                    child.parent = Rc::downgrade(self);
                    child.name = name.to_vec();
                }
                directory.borrow_mut().entries.insert(name.to_vec(), inode)
            }
            None => directory.borrow_mut().entries.remove(name),
        };
        replaced.inspect(|inode| inode.links.update(|links| links.saturating_sub(1)))
    }
}

/// The result of resolving a path: a place in a directory, which may be vacant.
#[derive(Clone)]
pub struct Entry {
    pub parent: Rc<Inode>,
    pub name: Name,
    pub inode: Option<Rc<Inode>>,
}

impl Entry {
    pub fn existing(&self) -> Result<Rc<Inode>> {
        self.inode.clone().ok_or(Errno::ENOENT)
    }

    pub fn path(&self) -> Vec<u8> {
        match &self.inode {
            Some(inode) if inode.is_directory() => without_trailing_slash(inode.directory_path()),
            _ => [self.parent.directory_path(), self.name.clone()].concat(),
        }
    }

    /// Replaces `.` or `..` with the entry that the directory has in its parent.
    pub fn without_dots(&self) -> Entry {
        let mut entry = self.clone();
        if matches!(&self.name[..], b"." | b"..")
            && let Some(inode) = &self.inode
            && let Ok(directory) = inode.directory()
        {
            entry.parent = inode.parent();
            entry.name = directory.borrow().name().clone();
        }
        entry
    }

    fn describe(&self) -> String {
        format!("`{}`", self.path().escape_ascii())
    }

    /// Checks that the entry can be created, replaced or removed.
    fn check_changeable(&self, fs: &FileSystem) -> Result<()> {
        let is_mount =
            |inode: &Rc<Inode>| inode.is_directory() && inode.volume() != self.parent.volume();
        if fs.is_read_only(&self.parent) {
            Err(Errno::EROFS)
        } else if matches!(&self.name[..], b"." | b"..") {
            Err(Errno::EINVAL)
        } else if self.parent.links.get() == 0 {
            Err(Errno::ENOENT)
        } else if self.inode.as_ref().is_some_and(is_mount)
            || fs.peek_mount(&self.parent, &self.name).is_some()
        {
            Err(Errno::EBUSY)
        } else {
            fs.check_entry_permission(self)
        }
    }

    fn edit(&self, inode: Option<Rc<Inode>>) -> Edit {
        Edit {
            directory: self.parent.clone(),
            name: self.name.clone(),
            inode,
        }
    }
}

pub fn without_trailing_slash(mut path: Vec<u8>) -> Vec<u8> {
    path.truncate(path.len().saturating_sub(1).max(1));
    path
}

/// The time of a change.
#[derive(Clone, Copy, Default)]
pub struct Time {
    pub true_ns: u64,
    /// Unix time on the machine's clock.
    pub wall_ns: u64,
}

/// The file system of a machine between two power cuts.
pub struct FileSystem {
    pub root: Rc<Inode>,
    pub disk: Rc<Disk>,
    /// The caller sets this before it changes anything.
    pub now: Cell<Time>,
    /// The identity of the running thread, on a machine with an image.
    pub caller: RefCell<Option<Caller>>,
    pub inputs: Rc<RefCell<Inputs>>,
    /// The initial contents of the disk, if the root directory is on it.
    pub image: Option<Arc<Rootfs>>,
    /// All volumes of the run.
    pub volumes: Rc<[SharedVolume]>,
    /// A later mount hides an earlier one.
    mounts: RefCell<Vec<MountPoint>>,
}

impl FileSystem {
    /// Creates a file system that shows the root directory of the inputs' source.
    pub fn new(disk: Rc<Disk>, now: Time, inputs: Rc<RefCell<Inputs>>) -> FileSystem {
        let root = Directory {
            host: Some("/".into()),
            ..Directory::default()
        };
        FileSystem {
            root: Rc::new(Inode {
                id: (Volume::Host, 2),
                permissions: Cell::new(0o755),
                owner: Cell::new(Owner::ROOT),
                links: Cell::new(1),
                modified_ns: Cell::new(0),
                accessed_ns: Cell::new(0),
                changed_ns: Cell::new(0),
                kind: Kind::Directory(RefCell::new(root)),
            }),
            disk,
            now: Cell::new(now),
            caller: RefCell::default(),
            image: None,
            volumes: Rc::default(),
            mounts: RefCell::default(),
            inputs,
        }
    }

    /// The origin of the read-only files.
    pub fn source(&self) -> Source {
        self.inputs.borrow().source.clone()
    }

    /// Creates an inode without a name.
    pub fn inode(&self, volume: Volume, kind: Kind, permissions: u32) -> Rc<Inode> {
        let counter = match volume {
            Volume::Disk => &self.disk.inodes,
            Volume::Host | Volume::Memory => &self.disk.other_inodes,
            Volume::Shared(index) => &self.volumes[usize::from(index)].last_inode,
        };
        counter.update(|count| count + 1);
        Rc::new(Inode {
            id: (volume, counter.get()),
            permissions: Cell::new(permissions & 0o7777),
            owner: Cell::new(Owner::ROOT),
            links: Cell::new(0),
            modified_ns: Cell::new(self.now.get().wall_ns),
            accessed_ns: Cell::new(self.now.get().wall_ns),
            changed_ns: Cell::new(self.now.get().wall_ns),
            kind,
        })
    }

    /// Creates an inode for a real file, directory or symbolic link. Real devices, sockets and
    /// named pipes are hidden. On a writable volume, the inode is copy-on-write.
    pub fn host_inode(&self, path: &Path, volume: Volume) -> Option<Rc<Inode>> {
        let create = |kind: Kind, mut mode: u32, mut modified_s: u64| {
            // Real files belong to root, so the host's umask could lock out a container's user.
            if self.image.is_some() {
                mode = if mode & 0o100 == 0 { 0o644 } else { 0o755 };
            }
            let kind = if volume == Volume::Host {
                kind
            } else {
                kind.into_writable()
            };
            let inode = self.inode(volume, kind, mode);
            if let Some(Origin::Host { owner, .. }) =
                self.shared_volume(volume).map(|it| &it.origin)
            {
                inode.owner.set(*owner);
                modified_s = BIND_MODIFIED_S;
            }
            inode.touch(modified_s.saturating_mul(NS_PER_S));
            inode
        };
        let path = path.to_path_buf();
        let inode = match self.source().symlink_metadata(&path).ok()? {
            Metadata::Directory { mode } => {
                let directory = Directory {
                    host: Some(path),
                    ..Directory::default()
                };
                create(Kind::Directory(RefCell::new(directory)), mode, 0)
            }
            Metadata::File {
                mode,
                len,
                modified_s,
            } => create(Kind::HostFile { path, len }, mode, modified_s),
            Metadata::Symlink { target } => {
                create(Kind::Symlink(target.into_os_string().into_vec()), 0o777, 0)
            }
            Metadata::Special => return None,
        };
        Some(inode)
    }

    fn lookup(&self, parent: &Rc<Inode>, name: &[u8]) -> Result<Option<Rc<Inode>>> {
        let directory = parent.directory()?;
        match name {
            b"." => return Ok(Some(parent.clone())),
            b".." => return Ok(Some(parent.parent())),
            _ if name.len() > NAME_BYTES_MAX => return Err(Errno::ENAMETOOLONG),
            _ => {}
        }
        if let Some(root) = self.cross_mount(parent, name) {
            return Ok(Some(root));
        }
        self.populate(parent)?;
        let known = directory.borrow().entries.get(name).cloned();
        // This machine may also have mounted the directory elsewhere.
        known.iter().for_each(|it| it.set_mounted_at(None));
        if known.is_some() && !directory.borrow_mut().only_listed.remove(name) {
            return Ok(known);
        }
        let Some(host) = parent.host_path() else {
            return Ok(None);
        };
        self.inputs
            .borrow_mut()
            .record(&host.join(OsStr::from_bytes(name)));
        Ok(known.or_else(|| self.add_host_entry(parent, &host, name)))
    }

    /// Gives `parent`, which shows the real directory `host`, an inode for one of its entries.
    fn add_host_entry(&self, parent: &Rc<Inode>, host: &Path, name: &[u8]) -> Option<Rc<Inode>> {
        let directory = parent.directory().ok()?;
        if directory.borrow().imported.contains(name) {
            return None;
        }
        let inode = self.host_inode(&host.join(OsStr::from_bytes(name)), parent.volume())?;
        directory.borrow_mut().imported.insert(name.to_vec());
        if parent.volume().is_persistent() {
            parent.set_durable_entry(name, inode.clone()).ok()?;
        } else {
            parent.set_entry(name, Some(inode.clone()));
        }
        Some(inode)
    }

    /// Resolves `path`, relative to `start` unless it is absolute. A symbolic link in the last
    /// component is followed if `follows` is true.
    pub fn resolve(&self, start: &Rc<Inode>, path: &[u8], follows: bool) -> Result<Entry> {
        self.walk(start, path, follows, &mut 0)
    }

    fn walk(
        &self,
        start: &Rc<Inode>,
        path: &[u8],
        follows: bool,
        links: &mut u32,
    ) -> Result<Entry> {
        let start = match path.first() {
            None => return Err(Errno::ENOENT),
            Some(b'/') => &self.root,
            Some(_) => start,
        };
        let mut entry = Entry {
            parent: start.clone(),
            name: b".".to_vec(),
            inode: Some(start.clone()),
        };
        let must_be_directory = path.ends_with(b"/");
        let names = path.split(|byte| *byte == b'/');
        let mut names = names.filter(|name| !name.is_empty()).peekable();
        while let Some(name) = names.next() {
            let parent = entry.existing()?;
            (parent.directory()).and_then(|_| self.check_permission(&parent, libc::X_OK))?;
            let inode = self.lookup(&parent, name)?;
            let name = name.to_vec();
            entry = Entry {
                parent,
                name,
                inode,
            };
            if let Some(inode) = entry.inode.clone()
                && let Kind::Symlink(target) = &inode.kind
                && (follows || must_be_directory || names.peek().is_some())
            {
                *links += 1;
                if *links > SYMLINKS_MAX {
                    return Err(Errno::ELOOP);
                }
                entry = self.walk(&entry.parent, target, true, links)?;
            }
        }
        if must_be_directory && let Some(inode) = &entry.inode {
            inode.directory()?;
        }
        Ok(entry)
    }

    /// Returns the entries of a directory, sorted by name and starting with `.` and `..`.
    pub fn list(&self, inode: &Rc<Inode>) -> Result<Vec<(Name, Rc<Inode>)>> {
        self.populate(inode)?;
        if let Some(host) = inode.host_path() {
            self.inputs.borrow_mut().record_listing(&host);
            let directory = inode.directory()?;
            for name in self.source().list(&host).map_err(|_| Errno::EACCES)? {
                let name = name.into_vec();
                if !directory.borrow().entries.contains_key(&name) {
                    self.add_host_entry(inode, &host, &name);
                    directory.borrow_mut().only_listed.insert(name);
                }
            }
        }
        let dots = [
            (b".".to_vec(), inode.clone()),
            (b"..".to_vec(), inode.parent()),
        ];
        let entries = inode.directory()?.borrow().entries.clone();
        Ok(dots.into_iter().chain(entries).collect())
    }

    /// Puts an inode at a path, even in a read-only directory, and creates missing parents. `make`
    /// receives the volume of the parent. This is for setting up a machine.
    pub fn install(
        &self,
        path: &Path,
        make: impl FnOnce(Volume) -> Rc<Inode>,
    ) -> Result<Rc<Inode>> {
        let (above, name) = path.parent().zip(path.file_name()).ok_or(Errno::EINVAL)?;
        let parent = self.resolve(&self.root, above.as_os_str().as_bytes(), true);
        let parent = match parent.and_then(|entry| entry.existing()) {
            Ok(parent) => parent,
            Err(_) => self.install_directory(above)?,
        };
        self.populate(&parent)?;
        let inode = make(parent.volume());
        let name = name.as_bytes().to_vec();
        let entry = Entry {
            parent,
            name,
            inode: None,
        };
        self.change(vec![entry.edit(Some(inode.clone()))], String::new);
        Ok(inode)
    }

    /// Like [`Self::resolve`], but finds only what the machine has already looked up or created. A
    /// first lookup assigns an inode number, and so would change the run.
    pub fn peek(&self, start: &Rc<Inode>, path: &[u8]) -> Option<Rc<Inode>> {
        self.peek_through_links(start, path, &mut 0)
    }

    fn peek_through_links(
        &self,
        start: &Rc<Inode>,
        path: &[u8],
        links: &mut u32,
    ) -> Option<Rc<Inode>> {
        let start = if path.starts_with(b"/") {
            &self.root
        } else {
            start
        };
        let mut inode = start.clone();
        for name in path.split(|byte| *byte == b'/') {
            let next = match name {
                b"" | b"." => continue,
                b".." => inode.parent(),
                _ if let Some(root) = self.peek_mount(&inode, name) => root,
                _ => inode.directory().ok()?.borrow().entries.get(name)?.clone(),
            };
            inode = match &next.kind {
                Kind::Symlink(_) if *links >= SYMLINKS_MAX => return None,
                Kind::Symlink(target) => {
                    *links += 1;
                    self.peek_through_links(&inode, target, links)?
                }
                _ => next,
            };
        }
        Some(inode)
    }

    /// Returns the contents of a file that the machine has written.
    pub fn read_whole(&self, path: &str) -> Option<Vec<u8>> {
        let inode = self
            .resolve(&self.root, path.as_bytes(), true)
            .ok()?
            .inode?;
        let Kind::File(contents) = &inode.kind else {
            return None;
        };
        Some(contents.borrow().read(0, inode.size()))
    }

    fn install_directory(&self, path: &Path) -> Result<Rc<Inode>> {
        self.install(path, |volume| self.inode(volume, Kind::directory(), 0o755))
    }

    /// Creates an inode at a vacant entry.
    pub fn create(&self, entry: &Entry, kind: Kind, permissions: u32) -> Result<Rc<Inode>> {
        let inode = self.inode(entry.parent.volume(), kind, permissions);
        self.assign_owner(&inode, &entry.parent);
        self.link(entry, &inode).map(|()| inode)
    }

    /// Gives an inode a name.
    pub fn link(&self, entry: &Entry, inode: &Rc<Inode>) -> Result<()> {
        if entry.inode.is_some() {
            return Err(Errno::EEXIST);
        }
        entry.check_changeable(self)?;
        if inode.volume() != entry.parent.volume() {
            return Err(Errno::EXDEV);
        }
        let describe = || format!("the creation of {}", entry.describe());
        self.change(vec![entry.edit(Some(inode.clone()))], describe);
        Ok(())
    }

    /// Removes a file, or an empty directory if `is_directory` is true.
    pub fn remove(&self, entry: &Entry, is_directory: bool) -> Result<()> {
        let inode = entry.existing()?;
        entry.check_changeable(self)?;
        self.check_removable(&inode, is_directory)?;
        self.change(vec![entry.edit(None)], || {
            format!("the removal of {}", entry.describe())
        });
        Ok(())
    }

    pub fn rename(&self, from: &Entry, to: &Entry) -> Result<()> {
        if from.parent.volume() != to.parent.volume() {
            return Err(Errno::EXDEV);
        }
        let inode = from.existing()?;
        from.check_changeable(self).and(to.check_changeable(self))?;
        if inode.is_directory()
            && to
                .parent
                .directory_path()
                .starts_with(&inode.directory_path())
        {
            return Err(Errno::EINVAL);
        }
        // A move changes the directory's entry `..`.
        if inode.is_directory() && !Rc::ptr_eq(&from.parent, &to.parent) {
            self.check_permission(&inode, libc::W_OK)?;
        }
        if let Some(replaced) = &to.inode {
            if Rc::ptr_eq(replaced, &inode) {
                return Ok(());
            }
            self.check_removable(replaced, inode.is_directory())?;
            self.flush_replacement(&inode);
        }
        let describe = || format!("the rename of {} to {}", from.describe(), to.describe());
        self.change(vec![from.edit(None), to.edit(Some(inode))], describe);
        Ok(())
    }

    fn check_removable(&self, inode: &Rc<Inode>, is_directory: bool) -> Result<()> {
        match inode.directory() {
            Ok(_) if !is_directory => Err(Errno::EISDIR),
            // A listing includes `.`, `..` and the real entries that have no inode yet.
            Ok(_) if self.list(inode)?.len() > 2 => Err(Errno::ENOTEMPTY),
            Err(errno) if is_directory => Err(errno),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Applies edits that reach the disk atomically.
    fn change(&self, edits: Vec<Edit>, describe: impl FnOnce() -> String) {
        let directory = edits[0].directory.clone();
        let stamp = self.stamp(&directory);
        if let Some((disk, stamp)) = self.disk_of(&directory).zip(stamp) {
            disk.record(stamp, edits.clone(), describe());
        }
        let wall_ns = self.now.get().wall_ns;
        for edit in edits {
            edit.directory.touch(wall_ns);
            let replaced = edit.directory.set_entry(&edit.name, edit.inode.clone());
            if let Some(inode) = &replaced {
                self.disk.log.borrow_mut().record_unlink(inode);
            }
            for inode in edit.inode.iter().chain(&replaced) {
                inode.changed_ns.set(wall_ns);
                if let Some((mut contents, stamp)) = inode.contents().zip(stamp) {
                    contents.durability.relink(stamp);
                }
            }
        }
        if let Some(disk) = self.remote_disk(&directory) {
            disk.persist_last_name();
        }
    }

    /// Assigns a sequence number to a change of `inode`, if the inode is on a disk.
    fn stamp(&self, inode: &Inode) -> Option<Stamp> {
        Some(self.disk_of(inode)?.stamp(self.now.get().true_ns))
    }

    fn modify(&self, inode: &Inode, change: impl FnOnce(&mut Contents, Option<Stamp>)) {
        if let Kind::File(contents) = &inode.kind {
            inode.touch(self.now.get().wall_ns);
            let stamp = self.stamp(inode);
            if let Some(stamp) = stamp {
                self.disk
                    .log
                    .borrow_mut()
                    .record_change(stamp, Some(inode.id));
            }
            change(&mut contents.borrow_mut(), stamp);
            self.persist_if_remote(inode);
        }
    }

    pub fn write(&self, inode: &Inode, offset: u64, data: Vec<u8>) {
        self.modify(inode, |contents, stamp| {
            if stamp.is_some() {
                let bytes = offset..offset + data.len() as u64;
                self.disk.log.borrow_mut().record_write(bytes);
            }
            contents.write(offset, &data, stamp)
        });
    }

    /// Updates the times of a file that processes have changed through a mapping.
    pub fn notice_mapped_writes(&self, inode: &Inode) {
        if let Kind::File(contents) = &inode.kind {
            let mut contents = contents.borrow_mut();
            let disk = self.disk_of(inode).filter(|_| contents.is_mapped_writable);
            let stamp = disk.map(|disk| disk.now(self.now.get().true_ns));
            contents.absorb_mapped_writes(stamp);
            if std::mem::take(&mut contents.is_mtime_stale) {
                inode.touch(self.now.get().wall_ns);
            }
        }
    }

    pub fn resize(&self, inode: &Inode, len: u64) {
        self.modify(inode, |contents, stamp| contents.resize(len, stamp));
    }

    /// Reserves the blocks of a file up to `end`, as `fallocate` does.
    pub fn allocate(&self, inode: &Inode, end: u64, keeps_size: bool) {
        self.modify(inode, |contents, stamp| {
            contents.reserved = contents.reserved.max(end);
            if keeps_size {
                return;
            }
            if end > contents.size() {
                contents.resize(end, stamp);
            } else if let Some(stamp) = stamp {
                contents.durability.allow_length(stamp, end);
            }
        });
    }

    /// Starts to write the data of a file, as ext4 does when the file replaces another by a rename or
    /// by truncation (`auto_da_alloc`).
    pub fn flush_replacement(&self, inode: &Inode) {
        if self.disk.model == DiskModel::Ext4
            && self.is_on_own_disk(inode)
            && let Some(mut contents) = inode.contents()
            && let Some(stamp) = self.stamp(inode)
        {
            contents.flush(stamp);
        }
    }
}
