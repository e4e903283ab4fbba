//! The mount table of one machine.
//!
//! A mount comes about in two ways. A container's volume is *bound* over an existing file at each
//! start. A tree such as `/tmp` or a data directory is *installed* as an entry of a directory on
//! another volume, and mounted on itself. It needs no mount point among the host's files, and its
//! mount can be derived again after a power cut or from a snapshot.

use super::location::join_upwards;
use super::{FileSystem, Location, Media};
use crate::disk::{Inode, Storage, Volume};
use std::cell::RefCell;
use std::rc::Rc;

/// Shows a file or a directory at a place in another mount.
pub struct Mount {
    pub root: Rc<Inode>,
    /// The file that this mount hides. `None` for `/`.
    pub point: Option<Location>,
    pub is_read_only: bool,
    pub storage: Storage,
    /// Whether the mount ends when its container stops.
    pub(super) is_bound: bool,
}

impl Mount {
    fn new(media: &Media, root: Rc<Inode>, point: Option<Location>) -> Mount {
        Mount {
            is_read_only: matches!(root.volume(), Volume::Host | Volume::Sys),
            storage: media.storage(root.volume()),
            is_bound: false,
            root,
            point,
        }
    }

    /// Returns the root of a new mount without a mount point.
    pub(super) fn detached(media: &Media, root: Rc<Inode>, is_read_only: bool) -> Location {
        let mut mount = Mount::new(media, root, None);
        mount.is_read_only |= is_read_only;
        Location::root_of(Rc::new(mount))
    }

    /// The path of the mounted directory within its volume.
    pub fn root_path(&self) -> Vec<u8> {
        let steps = std::iter::successors(self.root.own_entry(), |(it, _)| it.own_entry());
        let within = steps.take_while(|(parent, _)| parent.volume() == self.root.volume());
        join_upwards(within.map(|(_, name)| name))
    }

    /// True if the mount only serves to pass real files to the machine, such as a client's script.
    fn is_input(&self) -> bool {
        !self.is_bound && self.root.lower().is_some()
    }

    /// False once the mount point has been removed, which another machine can do (`detach_mounts`).
    fn is_attached(&self) -> bool {
        self.point
            .as_ref()
            .is_none_or(|it| !it.is_removed() && it.mount.is_attached())
    }
}

/// All mounts except `/`. A mount follows the one that contains its mount point.
#[derive(Default)]
pub(super) struct MountTable(RefCell<Vec<Rc<Mount>>>);

impl MountTable {
    fn add(&self, mount: Mount) -> Location {
        let point = mount.point.as_ref().expect("only `/` has no mount point");
        assert_eq!(point.inode.is_directory(), mount.root.is_directory());
        point.inode.may_be_covered.set(true);
        let mount = Rc::new(mount);
        self.0.borrow_mut().push(mount.clone());
        Location::root_of(mount)
    }

    pub(super) fn bind(&self, media: &Media, point: Location, root: Rc<Inode>, is_read_only: bool) {
        let mut mount = Mount::new(media, root, Some(point));
        mount.is_read_only |= is_read_only;
        mount.is_bound = true;
        self.add(mount);
    }

    pub(super) fn unbind_all(&self) {
        self.0
            .borrow_mut()
            .retain(|it| !it.is_bound && it.is_attached());
    }

    /// Mounts each file at or below `top` that is on another volume than its directory.
    pub(super) fn mount_installed(&self, media: &Media, top: Location) {
        let mut left = vec![top];
        while let Some(mut location) = left.pop() {
            let volume = location.inode.volume();
            if volume != location.mount.root.volume() {
                location = self.add(Mount::new(media, location.inode.clone(), Some(location)));
            }
            if let Ok(directory) = location.inode.directory() {
                for (name, inode) in &directory.borrow().entries {
                    if inode.is_directory() || inode.volume() != volume {
                        left.push(location.child(name, inode.clone()));
                    }
                }
            }
        }
    }

    /// Returns the root of the topmost mount on a location, or else the location itself.
    pub(super) fn cross(&self, mut location: Location) -> Location {
        if location.inode.may_be_covered.get() {
            // The order of the table lets one pass climb a stack of mounts.
            for mount in self.0.borrow().iter() {
                if let Some(point) = &mount.point
                    && point.has_same_entry(&location)
                    && point.has_same_mount(&location)
                {
                    location = Location::root_of(mount.clone());
                }
            }
        }
        assert_eq!(
            location.inode.volume(),
            location.mount.root.volume(),
            "a mount shows one volume"
        );
        location
    }

    /// True if a mount keeps a name from being removed or renamed, even through another mount of its
    /// directory (`is_local_mountpoint`). A single real file stands for a copy, which `rm *` removes.
    pub(super) fn is_busy(&self, location: &Location) -> bool {
        self.0.borrow().iter().any(|mount| {
            mount
                .point
                .as_ref()
                .is_some_and(|it| it.has_same_entry(location))
                && (mount.root.is_directory() || !mount.is_input())
        })
    }
}

impl FileSystem {
    /// The mounts that `/proc/mounts` lists, parents first. It omits those that pass real files,
    /// because their paths would make a run depend on where the checkout is.
    pub fn listed_mounts(&self) -> Vec<Rc<Mount>> {
        let table = self.mounts.0.borrow();
        let listed = table.iter().filter(|it| it.is_attached() && !it.is_input());
        [&self.root.mount]
            .into_iter()
            .chain(listed)
            .cloned()
            .collect()
    }
}
