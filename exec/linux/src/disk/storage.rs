//! Changes to files and directories, and how each kind of storage records them.

use super::{Contents, Disk, DiskModel, Edit, Inode, Stamp};
use std::rc::Rc;

/// The time of a change.
#[derive(Clone, Copy, Default)]
pub struct Time {
    pub true_ns: u64,
    /// Unix time on the machine's clock.
    pub wall_ns: u64,
}

/// What keeps the files of a mount, as the mounting machine sees it.
#[derive(Clone)]
pub enum Storage {
    /// The simulator's memory, which has no faults and needs no sync.
    Memory,
    /// The machine's disk, with all of its faults.
    OwnDisk(Rc<Disk>),
    /// The disk of another machine. That machine's faults must not affect the data of this one, so
    /// every change is durable immediately.
    RemoteDisk(Rc<Disk>),
    /// The kernel supplies the entries and their contents.
    Generated,
}

/// A name in a directory.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    pub(crate) directory: &'a Rc<Inode>,
    pub(crate) name: &'a [u8],
}

impl Place<'_> {
    fn edit(self, inode: Option<&Rc<Inode>>) -> Edit {
        Edit {
            directory: self.directory.clone(),
            name: self.name.to_vec(),
            inode: inode.cloned(),
        }
    }
}

impl Storage {
    /// True if the faults of the machine's disk apply.
    pub fn has_faults(&self) -> bool {
        matches!(self, Storage::OwnDisk(_))
    }

    fn disk(&self) -> Option<&Disk> {
        match self {
            Storage::OwnDisk(disk) | Storage::RemoteDisk(disk) => Some(disk),
            Storage::Memory | Storage::Generated => None,
        }
    }

    /// Sets or removes an entry. `describe` names the change, in case a power cut loses it.
    pub(crate) fn set_entry(
        &self,
        now: Time,
        place: Place,
        inode: Option<&Rc<Inode>>,
        describe: impl FnOnce() -> String,
    ) {
        self.apply(now, vec![place.edit(inode)], describe);
    }

    /// Records the creation of a regular file without a name.
    pub(crate) fn add_temporary(&self, now: Time, inode: &Rc<Inode>) {
        if let Some((disk, mut contents)) = self.disk().zip(inode.contents()) {
            // `fdatasync` commits the creation, but not a later link.
            contents.durability.relink(disk.stamp(now.true_ns));
            let mut files = disk.temporary_files.borrow_mut();
            files.retain(|it| it.upgrade().is_some_and(|it| it.links.get() == 0));
            files.push(Rc::downgrade(inode));
        }
    }

    /// Moves an existing entry, and replaces the one at `to`.
    pub(crate) fn rename(
        &self,
        now: Time,
        from: Place,
        to: Place,
        describe: impl FnOnce() -> String,
    ) {
        assert_eq!(from.directory.volume(), to.directory.volume());
        let inode = from
            .directory
            .entry(from.name)
            .expect("the old name exists");
        if to.directory.entry(to.name).is_some() {
            self.flush_replacement(now, &inode);
        }
        let link = inode.find_link(from);
        self.apply(now, vec![from.edit(None), to.edit(Some(&inode))], describe);
        if let Some(link) = link {
            link.replace(to.into());
        }
    }

    /// Applies edits that reach the disk atomically.
    fn apply(&self, now: Time, edits: Vec<Edit>, describe: impl FnOnce() -> String) {
        let stamp = self.disk().map(|disk| disk.stamp(now.true_ns));
        if let Some((disk, stamp)) = self.disk().zip(stamp) {
            disk.record(stamp, edits.clone(), describe());
        }
        for Edit {
            directory,
            name,
            inode,
        } in &edits
        {
            directory.touch(now.wall_ns);
            let replaced = directory.set_entry(name, inode.clone());
            if let (Some(inode), Storage::OwnDisk(disk)) = (&replaced, self) {
                disk.log.borrow_mut().record_unlink(inode);
            }
            for inode in inode.iter().chain(&replaced) {
                inode.changed_ns.set(now.wall_ns);
                if let Some((mut contents, stamp)) = inode.contents().zip(stamp) {
                    contents.durability.relink(stamp);
                }
            }
        }
        if let Storage::RemoteDisk(disk) = self {
            disk.persist_paths(edits.into_iter().map(|it| (it.directory, it.name)));
        }
    }

    fn modify(&self, now: Time, inode: &Inode, change: impl FnOnce(&mut Contents, Option<Stamp>)) {
        let mut contents = inode.contents().expect("only a regular file has data");
        assert!(
            contents.lower.is_none(),
            "a file is copied up before it changes"
        );
        inode.touch(now.wall_ns);
        let stamp = self.disk().map(|disk| disk.stamp(now.true_ns));
        if let (Some(stamp), Storage::OwnDisk(disk)) = (stamp, self) {
            disk.log.borrow_mut().record_change(stamp, Some(inode.id));
        }
        change(&mut contents, stamp);
        if let Storage::RemoteDisk(disk) = self {
            // Unlike `fsync`, this commits no journal, which would hide the syncs that the disk's
            // own machine has omitted.
            contents.persist(disk.now(now.true_ns));
        }
    }

    pub(crate) fn write(&self, now: Time, inode: &Inode, offset: u64, data: &[u8]) {
        self.modify(now, inode, |contents, stamp| {
            contents.write(offset, data, stamp)
        });
        if let Storage::OwnDisk(disk) = self {
            disk.log
                .borrow_mut()
                .record_write(offset..offset + data.len() as u64);
        }
    }

    pub(crate) fn resize(&self, now: Time, inode: &Inode, len: u64) {
        self.modify(now, inode, |contents, stamp| contents.resize(len, stamp));
    }

    /// Reserves the blocks of a file up to `end`, as `fallocate` does.
    pub(crate) fn allocate(&self, now: Time, inode: &Inode, end: u64, keeps_size: bool) {
        self.modify(now, inode, |contents, stamp| {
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

    /// Records that a process may store to a file through a mapping.
    pub(crate) fn note_writable_mapping(&self, inode: &Inode) {
        if let Some(mut contents) = inode.contents() {
            contents.has_remote_mapping |= matches!(self, Storage::RemoteDisk(_));
        }
    }

    /// Updates the times of a file that processes have changed through a mapping.
    pub(crate) fn notice_mapped_writes(&self, now: Time, inode: &Inode) {
        if let Some(mut contents) = inode.contents() {
            let disk = self.disk().filter(|_| contents.is_mapped_writable);
            contents.absorb_mapped_writes(disk.map(|disk| disk.now(now.true_ns)));
            if std::mem::take(&mut contents.is_mtime_stale) {
                inode.touch(now.wall_ns);
            }
        }
    }

    /// Starts to write the data of a file, as ext4 does when the file replaces another by a rename or
    /// by truncation (`auto_da_alloc` in `ext4(5)`).
    pub(crate) fn flush_replacement(&self, now: Time, inode: &Inode) {
        if let Storage::OwnDisk(disk) = self
            && disk.model == DiskModel::Ext4
            && inode.volume().is_persistent()
            && let Some(mut contents) = inode.contents()
        {
            contents.flush(disk.stamp(now.true_ns));
        }
    }
}
