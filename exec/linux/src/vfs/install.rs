//! Puts files and mounts on a machine from outside, regardless of read-only mounts.

use super::{Context, FileSystem, Location, Media, Result};
use crate::disk::{Inode, Kind, Name, Place, Snapshot, Storage, Time, Volume};
use nix::errno::Errno;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error("cannot create {0}: {1}")]
    Create(PathBuf, Errno),
    #[error("cannot mount {0}: {1}")]
    Mount(PathBuf, Errno),
}

/// The simulator's own access to a file system at one time. All paths are absolute.
#[derive(Clone, Copy)]
pub struct Installer<'a> {
    pub fs: &'a FileSystem,
    pub now: Time,
}

impl Installer<'_> {
    pub fn media(&self) -> &Media {
        &self.fs.media
    }

    /// Returns the file at a path, following symbolic links.
    pub fn find(&self, path: &Path) -> Option<Location> {
        self.fs.find(path.as_os_str().as_bytes()).ok()
    }

    /// Returns the contents of a regular file.
    pub fn read_whole(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        self.find(path.as_ref())?.inode.read_whole()
    }

    /// Returns the names in a directory, including `.` and `..`.
    pub fn list(&self, path: &Path) -> Option<Vec<Name>> {
        let entries = self.fs.list(&Context::default(), &self.find(path)?).ok()?;
        Some(entries.into_iter().map(|(name, _)| name).collect())
    }

    /// Syncs and copies the file system, which no process may be using.
    pub fn take_snapshot(&self) -> Snapshot {
        Snapshot::take(&self.fs.media.disk, &self.fs.root.inode, self.now.true_ns)
    }

    /// Creates an inode without a name.
    pub fn inode(&self, volume: Volume, kind: Kind, mode: u32) -> Rc<Inode> {
        self.fs.media.inode(self.now.wall_ns, volume, kind, mode)
    }

    /// Gives a new regular file its data.
    pub fn fill(&self, inode: &Inode, data: &[u8]) {
        assert_eq!(inode.size(), 0);
        self.fs
            .media
            .storage(inode.volume())
            .write(self.now, inode, 0, data);
    }

    /// Creates or replaces a file, on the volume of its directory.
    pub fn create(&self, path: &Path, kind: Kind, mode: u32) -> Result<Rc<Inode>, InstallError> {
        self.install(path, |volume| self.inode(volume, kind, mode))
    }

    /// Puts an inode at a path, and creates the missing directories above it. `make` receives the
    /// volume of the directory. An inode of another volume becomes a mount.
    pub fn install(
        &self,
        path: &Path,
        make: impl FnOnce(Volume) -> Rc<Inode>,
    ) -> Result<Rc<Inode>, InstallError> {
        let failure = |errno| InstallError::Create(path.into(), errno);
        let (above, name) = path
            .parent()
            .zip(path.file_name())
            .ok_or_else(|| failure(Errno::EINVAL))?;
        let parent = self.find_or_create(above, Kind::directory)?;
        let FileSystem { media, mounts, .. } = self.fs;
        media.prepare(&parent.inode).map_err(failure)?;
        if parent.inode.lower().is_some() {
            // The real file of this name must not appear if a process removes the installed one.
            let directory = parent.inode.directory().map_err(failure)?;
            directory
                .borrow_mut()
                .imported
                .insert(name.as_bytes().into());
        }
        let inode = make(parent.inode.volume());
        let place = Place {
            directory: &parent.inode,
            name: name.as_bytes(),
        };
        parent
            .storage()
            .set_entry(self.now, place, Some(&inode), String::new);
        mounts.mount_installed(media, parent.child(place.name, inode.clone()));
        Ok(inode)
    }

    fn find_or_create(&self, path: &Path, kind: fn() -> Kind) -> Result<Location, InstallError> {
        if let Some(found) = self.find(path) {
            return Ok(found);
        }
        self.create(path, kind(), 0o755)?;
        let created = self.fs.find(path.as_os_str().as_bytes());
        created.map_err(|errno| InstallError::Create(path.into(), errno))
    }

    /// Mounts `root` over `path` until [`Self::unbind_all`]. Like Docker, creates a missing `path`.
    pub fn bind(
        &self,
        path: &Path,
        root: Rc<Inode>,
        is_read_only: bool,
    ) -> Result<(), InstallError> {
        let kind = if root.is_directory() {
            Kind::directory
        } else {
            Kind::file
        };
        let point = self.find_or_create(path, kind)?;
        if point.inode.is_directory() != root.is_directory() {
            return Err(InstallError::Mount(path.into(), Errno::ENOTDIR));
        }
        // Another machine's power cut must not take the mount away.
        if let Storage::RemoteDisk(disk) = point.storage() {
            disk.persist_paths(point.own_entry());
        }
        if let Storage::RemoteDisk(disk) = self.fs.media.storage(root.volume()) {
            disk.persist_paths(root.own_entry());
        }
        // Reports and exports name a volume's files as the disk's own machine does.
        for (stored_at, stored) in self.fs.media.disk.roots.borrow_mut().iter_mut() {
            if Rc::ptr_eq(stored, &root) {
                *stored_at = OsStr::from_bytes(&point.path()).into();
            }
        }
        self.fs
            .mounts
            .bind(&self.fs.media, point, root, is_read_only);
        Ok(())
    }

    pub fn unbind_all(&self) {
        self.fs.mounts.unbind_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, Owner};
    use crate::vfs::{Origin, SharedVolume};
    use gamekeeper_world::random::fork;

    #[test]
    fn a_mount_outlives_the_power_cut_of_another_machine() {
        for kind in [Kind::directory, Kind::file] {
            let disk = Rc::new(Disk::default());
            let volume = SharedVolume::new(Origin::Empty(Owner::ROOT));
            volume.store_on(disk.clone());
            let media = Media {
                disk: Rc::default(),
                inputs: Rc::default(),
                image: None,
                volumes: Rc::new([volume]),
            };
            let root = media.inode(0, Volume::Memory, Kind::directory(), 0o755);
            let fs = FileSystem::new(media, root);
            let now = Time::default();
            let client = Installer { fs: &fs, now };
            let shared = client.open_volume(0, "".as_ref()).unwrap();
            let point = client.inode(shared.volume(), kind(), 0o755);
            let place = Place {
                directory: &shared,
                name: b"n",
            };
            Storage::OwnDisk(disk.clone()).set_entry(now, place, Some(&point), String::new);
            let nested = client.inode(Volume::Memory, kind(), 0o755);
            client.bind("/a".as_ref(), shared, false).unwrap();
            client.bind("/a/n".as_ref(), nested.clone(), false).unwrap();
            disk.loses_all.set(true);
            disk.lose_power(0, &mut fork(0, "test"));
            assert_eq!(fs.find(b"/a/n").map(|it| it.inode.id), Ok(nested.id));
        }
    }
}
