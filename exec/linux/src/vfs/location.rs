//! The results of path resolution: a file within a mount, and a name that may be vacant.

use super::{Mount, Result};
use crate::disk::{Inode, Link, Name, Place, Storage, Time};
use nix::errno::Errno;
use std::cell::RefCell;
use std::rc::Rc;

/// A file and the mount through which it was reached, like Linux's `struct path`. It stays valid
/// when the file or a directory above it is renamed or removed.
#[derive(Clone)]
pub struct Location {
    pub mount: Rc<Mount>,
    pub inode: Rc<Inode>,
    /// Which of the file's names was used. `None` for the root of a mount, and for a directory,
    /// whose inode knows its only name.
    link: Option<Rc<RefCell<Link>>>,
}

impl PartialEq for Location {
    fn eq(&self, other: &Location) -> bool {
        // Each lookup in `/proc` generates another inode with the same id.
        self.has_same_mount(other)
            && self.inode.id == other.inode.id
            && self.link.as_ref().map(Rc::as_ptr) == other.link.as_ref().map(Rc::as_ptr)
    }
}

impl Location {
    pub fn root_of(mount: Rc<Mount>) -> Location {
        Location {
            inode: mount.root.clone(),
            mount,
            link: None,
        }
    }

    /// The location of an entry of this directory, whatever may be mounted on it.
    pub(super) fn child(&self, name: &[u8], inode: Rc<Inode>) -> Location {
        let place = Place {
            directory: &self.inode,
            name,
        };
        Location {
            mount: self.mount.clone(),
            link: (!inode.is_directory()).then(|| inode.link_at(place)),
            inode,
        }
    }

    /// The location of a file that was created in this directory without a name. It looks removed,
    /// even after the file has been linked (`d_tmpfile`).
    pub(super) fn unnamed_child(&self, inode: Rc<Inode>) -> Location {
        let child = self.child(format!("#{}", inode.id.1).as_bytes(), inode);
        let link = child.link.as_ref().expect("the file is not a directory");
        link.borrow_mut().is_removed = true;
        child
    }

    pub fn storage(&self) -> &Storage {
        &self.mount.storage
    }

    pub(super) fn is_mount_root(&self) -> bool {
        self.inode.id == self.mount.root.id
    }

    pub(super) fn has_same_mount(&self, other: &Location) -> bool {
        Rc::ptr_eq(&self.mount, &other.mount)
    }

    /// True if both are the same name of the same file, possibly in different mounts.
    pub(super) fn has_same_entry(&self, other: &Location) -> bool {
        Rc::ptr_eq(&self.inode, &other.inode)
            && self.link.as_ref().map(Rc::as_ptr) == other.link.as_ref().map(Rc::as_ptr)
    }

    /// True if the name through which the file was reached no longer exists.
    pub fn is_removed(&self) -> bool {
        self.inode.links.get() == 0 || self.link.as_ref().is_some_and(|it| it.borrow().is_removed)
    }

    /// The directory that contains the file, and its name there, regardless of mounts.
    pub fn own_entry(&self) -> Option<(Rc<Inode>, Name)> {
        match self.link.as_ref().map(|it| it.borrow()) {
            Some(link) => Some((link.directory.clone(), link.name.clone())),
            None => self.inode.own_entry(),
        }
    }

    /// Like [`Self::own_entry`], but leaves the root of a mount through its mount point.
    fn step_up(&self) -> Option<(Location, Name)> {
        if self.is_mount_root() {
            return self.mount.point.as_ref()?.step_up();
        }
        let (inode, name) = self.own_entry()?;
        Some((
            Location {
                mount: self.mount.clone(),
                inode,
                link: None,
            },
            name,
        ))
    }

    /// The directory to which `..` leads. The root is its own parent (`follow_dotdot`).
    pub(super) fn parent(&self) -> Location {
        self.step_up()
            .map_or_else(|| self.clone(), |(parent, _)| parent)
    }

    /// False for a directory that was moved out of its mount through another mount of the same
    /// volume (`path_connected`).
    pub fn is_connected(&self) -> bool {
        !self.mount.is_bound || self.inode.is_within(&self.mount.root)
    }

    /// The current path from the machine's root, or the last one of a removed file.
    pub fn path(&self) -> Vec<u8> {
        let steps = std::iter::successors(self.step_up(), |(parent, _)| parent.step_up());
        join_upwards(steps.map(|(_, name)| name))
    }

    /// Like [`Self::path`], but from the root of a process. `None` for a file outside that root.
    pub fn path_from(&self, root: &Location) -> Option<Vec<u8>> {
        let mut names = Vec::new();
        let mut current = self.clone();
        while current != *root {
            let (parent, name) = current.step_up()?;
            names.push(name);
            current = parent;
        }
        Some(join_upwards(names.into_iter()))
    }

    /// Fails with `EROFS` in a read-only mount (`mnt_want_write`).
    pub fn check_writable(&self) -> Result<()> {
        if self.mount.is_read_only {
            Err(Errno::EROFS)
        } else {
            Ok(())
        }
    }

    /// Writes to a regular file that has been copied up.
    pub fn write(&self, now: Time, offset: u64, data: &[u8]) {
        assert!(!self.mount.is_read_only);
        self.storage().write(now, &self.inode, offset, data);
    }

    /// Sets the length of a regular file that has been copied up.
    pub fn resize(&self, now: Time, len: u64) {
        assert!(!self.mount.is_read_only);
        self.storage().resize(now, &self.inode, len);
    }

    /// Updates the times of a file that processes have changed through a mapping.
    pub fn notice_mapped_writes(&self, now: Time) {
        self.storage().notice_mapped_writes(now, &self.inode);
    }
}

/// Builds an absolute path from its components, the last one first.
pub(super) fn join_upwards(names: impl Iterator<Item = Name>) -> Vec<u8> {
    let mut names = Vec::from_iter(names);
    names.reverse();
    [&b"/"[..], &names.join(&b'/')].concat()
}

/// The last component of a path, which may be vacant.
pub struct Entry {
    pub parent: Location,
    /// Empty for the path `/`.
    pub name: Name,
    /// What the name leads to, after crossing mounts.
    pub target: Option<Location>,
    /// Whether a slash follows the name, which then has to be that of a directory.
    pub has_slash: bool,
}

impl Entry {
    pub fn existing(&self) -> Result<&Location> {
        self.target.as_ref().ok_or(Errno::ENOENT)
    }

    pub fn into_existing(self) -> Result<Location> {
        self.target.ok_or(Errno::ENOENT)
    }

    pub fn inode(&self) -> Option<&Rc<Inode>> {
        self.target.as_ref().map(|it| &it.inode)
    }

    pub fn path(&self) -> Vec<u8> {
        if let Some(target) = &self.target {
            return target.path();
        }
        let above = self.parent.path();
        [above.strip_suffix(b"/").unwrap_or(&above), &self.name].join(&b'/')
    }

    /// False for `.`, `..` and `/`, which cannot be created, renamed or removed (`LAST_NORM`).
    pub fn is_ordinary(&self) -> bool {
        !matches!(&self.name[..], b"" | b"." | b"..")
    }

    /// The file that has an ordinary name, even if a mount hides it.
    pub(super) fn covered(&self) -> Option<&Location> {
        std::iter::successors(self.target.as_ref(), |it| it.mount.point.as_ref())
            .find(|it| it.has_same_mount(&self.parent))
    }

    pub(super) fn place(&self) -> Place<'_> {
        assert!(self.is_ordinary());
        Place {
            directory: &self.parent.inode,
            name: &self.name,
        }
    }
}
