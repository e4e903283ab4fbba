//! The files of a machine as its processes see them: mounts, path resolution and permissions.
//!
//! The inodes of [`crate::disk`] form trees that do not know where they are mounted. Each machine
//! has a table of [`Mount`]s, and a path resolves to a [`Location`]: an inode, and the mount through
//! which it was reached. The mount decides where `..` leads, `EROFS`, `EXDEV`, and whether disk
//! faults apply. Paths are resolved here and never by the real kernel, so no path leads to a real
//! file that could be changed.
//!
//! The kernel passes what it knows in a [`Context`], including the [`Generator`] of `/proc`.

mod access;
mod install;
mod location;
mod lower;
mod mounts;
mod names;
mod volumes;
mod walk;

pub use access::{Caller, Capability};
pub use install::{InstallError, Installer};
pub use location::{Entry, Location};
pub use mounts::Mount;
pub use volumes::{Origin, SharedVolume};
pub use walk::{Generator, Last};

use crate::disk::{Disk, Inode, Kind, Snapshot, Storage, Time, Volume};
use crate::inputs::Inputs;
use crate::source::Rootfs;
use mounts::MountTable;
use nix::errno::Errno;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

type Result<T, E = Errno> = std::result::Result<T, E>;

/// Who performs an operation, and when.
#[derive(Default)]
pub struct Context<'a> {
    /// `None` for the simulator itself, and on a machine with only one user.
    pub caller: Option<Caller>,
    /// Where absolute paths start and `..` stops. `None` stands for the machine's root.
    pub root: Option<Location>,
    pub now: Time,
    /// `None` for the simulator itself, which sees no processes in `/proc`.
    pub generator: Option<&'a dyn Generator>,
}

/// Everything that a machine can mount.
pub struct Media {
    pub disk: Rc<Disk>,
    /// Supplies the real files, and records which of them the run uses.
    pub inputs: Rc<RefCell<Inputs>>,
    /// The initial contents of the disk, if the root directory is on it.
    pub image: Option<Arc<Rootfs>>,
    /// All volumes of the run.
    pub volumes: Rc<[SharedVolume]>,
}

impl Media {
    /// Creates an inode without a name, at a Unix time.
    fn inode(&self, wall_ns: u64, volume: Volume, kind: Kind, mode: u32) -> Rc<Inode> {
        let counter = match volume {
            Volume::Disk => &self.disk.inodes,
            Volume::Shared(index) => &self.volumes[usize::from(index)].last_inode,
            _ => &self.disk.other_inodes,
        };
        counter.update(|count| count + 1);
        Inode::new((volume, counter.get()), kind, mode, wall_ns)
    }

    fn storage(&self, volume: Volume) -> Storage {
        match volume {
            Volume::Host | Volume::Memory | Volume::Devices => Storage::Memory,
            Volume::Proc | Volume::Sys => Storage::Generated,
            Volume::Disk => Storage::OwnDisk(self.disk.clone()),
            Volume::Shared(index) => match self.volumes[usize::from(index)].disk() {
                Some(disk) if Rc::ptr_eq(&disk, &self.disk) => Storage::OwnDisk(disk),
                Some(disk) => Storage::RemoteDisk(disk),
                None => Storage::Memory,
            },
        }
    }
}

/// The file system of a machine between two power cuts.
pub struct FileSystem {
    pub media: Media,
    pub root: Location,
    mounts: MountTable,
    /// The directory of the files that never had a name, like Linux's `shm_mnt`. No path leads to it.
    unnamed: Location,
}

impl FileSystem {
    /// Mounts a directory as `/`, with the trees of other volumes that were installed below it.
    pub fn new(media: Media, root: Rc<Inode>) -> FileSystem {
        FileSystem::mount_root(media, root, false)
    }

    /// Like [`Self::new`], but processes can change only what is mounted below `/`.
    pub fn with_read_only_root(media: Media, root: Rc<Inode>) -> FileSystem {
        FileSystem::mount_root(media, root, true)
    }

    fn mount_root(media: Media, root: Rc<Inode>, is_read_only: bool) -> FileSystem {
        assert!(root.is_directory());
        root.links.set(1);
        let unnamed = Inode::new((Volume::Memory, 1), Kind::directory(), 0, 0);
        let fs = FileSystem {
            root: Mount::detached(&media, root, is_read_only),
            unnamed: Mount::detached(&media, unnamed, false),
            mounts: MountTable::default(),
            media,
        };
        fs.mounts.mount_installed(&fs.media, fs.root.clone());
        fs
    }

    /// Creates the file system of a snapshot, whose disk replaces that of `media`.
    pub fn restore(media: Media, snapshot: &Snapshot) -> FileSystem {
        let (disk, root) = snapshot.restore(&|key| media.find_lower(key));
        FileSystem::new(
            Media {
                disk: Rc::new(disk),
                ..media
            },
            root,
        )
    }

    /// Creates a file in memory that is in no directory. `/proc` shows it under `name`.
    pub fn create_unnamed(&self, now: Time, name: &[u8]) -> Location {
        let inode = self
            .media
            .inode(now.wall_ns, Volume::Memory, Kind::file(), 0o777);
        self.unnamed.child(name, inode)
    }

    /// Finds a file for the simulator itself, following symbolic links.
    pub fn find(&self, path: &[u8]) -> Result<Location> {
        self.resolve(&Context::default(), &self.root, path, Last::Follow)?
            .into_existing()
    }
}
