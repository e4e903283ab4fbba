//! A copy of a synced file system that other runs, threads and processes can restore.

use super::lower::LowerData;
use super::sectors::{SECTOR_BYTES, Sectors};
use super::{
    Contents, Device, Disk, DiskModel, Inode, InodeId, Kind, Lower, LowerKey, Name, Owner, Volume,
};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;

type FindLower<'a> = &'a dyn Fn(&LowerKey) -> Rc<dyn Lower>;

/// The inodes of one machine. Lower files are only named.
#[derive(Serialize, Deserialize)]
pub struct Snapshot {
    model: DiskModel,
    root: InodeId,
    data_directories: Vec<(PathBuf, InodeId)>,
    inodes: Vec<SavedInode>,
    last_disk_inode: u64,
    last_other_inode: u64,
    /// The stored sectors of all files, in order. The caller serializes them, because they are large.
    #[serde(skip)]
    pub data: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct SavedInode {
    id: InodeId,
    permissions: u32,
    owner: Owner,
    modified_ns: u64,
    accessed_ns: u64,
    changed_ns: u64,
    kind: SavedKind,
}

#[derive(Serialize, Deserialize)]
enum SavedKind {
    Directory {
        lower: Option<LowerKey>,
        entries: Vec<(Name, InodeId)>,
    },
    File(SavedFile),

    Symlink(Vec<u8>),
    Device(Device),
    Socket,
    Fifo,
}

#[derive(Serialize, Deserialize)]
struct SavedFile {
    len: u64,
    reserved: u64,
    lower: Option<LowerKey>,
    sector_offsets: Vec<u64>,
    written_pages: BTreeSet<u64>,
}

impl Snapshot {
    /// Syncs and copies a file system that no process uses.
    pub(crate) fn take(disk: &Disk, root: &Rc<Inode>, true_ns: u64) -> Snapshot {
        disk.sync_all(true_ns);
        let roots = disk.roots.borrow();
        let mut snapshot = Snapshot {
            model: disk.model,
            root: root.id,
            data_directories: roots
                .iter()
                .map(|(path, root)| (path.clone(), root.id))
                .collect(),
            inodes: Vec::new(),
            last_disk_inode: disk.inodes.get(),
            last_other_inode: disk.other_inodes.get(),
            data: Vec::new(),
        };
        let mut seen = BTreeSet::new();
        let mut left = vec![root.clone()];
        left.extend(roots.iter().map(|(_, root)| root.clone()));
        while let Some(inode) = left.pop() {
            if seen.insert(inode.id) {
                snapshot.add(&inode, &mut left);
            }
        }
        snapshot
    }

    /// Saves an inode, and appends its entries to `left`.
    fn add(&mut self, inode: &Inode, left: &mut Vec<Rc<Inode>>) {
        let kind = match &inode.kind {
            Kind::Directory(directory) => {
                let directory = directory.borrow();
                let mut entries = Vec::new();
                for (name, child) in &directory.entries {
                    // A real file that was only listed is no input, so a change would go unnoticed.
                    if !directory.only_listed.contains(name) {
                        entries.push((name.clone(), child.id));
                        left.push(child.clone());
                    }
                }
                SavedKind::Directory {
                    lower: directory.lower.as_ref().map(|it| it.key()),
                    entries,
                }
            }
            Kind::File(contents) => {
                SavedKind::File(SavedFile::new(&mut contents.borrow_mut(), &mut self.data))
            }
            Kind::Generated | Kind::MagicLink => unreachable!("no directory stores such an inode"),
            Kind::Symlink(target) => SavedKind::Symlink(target.clone()),
            Kind::Device(device) => SavedKind::Device(*device),
            Kind::Socket => SavedKind::Socket,
            Kind::Fifo => SavedKind::Fifo,
        };
        self.inodes.push(SavedInode {
            id: inode.id,
            permissions: inode.permissions.get(),
            owner: inode.owner.get(),
            modified_ns: inode.modified_ns.get(),
            accessed_ns: inode.accessed_ns.get(),
            changed_ns: inode.changed_ns.get(),
            kind,
        });
    }

    /// Creates a new disk, on which everything is durable, and the root directory.
    pub(crate) fn restore(&self, find: FindLower) -> (Disk, Rc<Inode>) {
        let disk = Disk::new(self.model);
        disk.inodes.set(self.last_disk_inode);
        disk.other_inodes.set(self.last_other_inode);
        let created = disk.stamp(0);
        disk.sync_all(0);
        let mut data = &self.data[..];
        let inodes = BTreeMap::from_iter(
            self.inodes
                .iter()
                .map(|it| (it.id, it.restore(&mut data, find))),
        );
        for saved in &self.inodes {
            let inode = &inodes[&saved.id];
            if let SavedKind::Directory { entries, .. } = &saved.kind {
                for (name, id) in entries {
                    inode.set_entry(name, Some(inodes[id].clone()));
                }
            }
            if inode.volume() != Volume::Disk {
                continue;
            }
            if let Ok(mut directory) = inode.directory().map(RefCell::borrow_mut) {
                directory.durable = directory.entries.clone();
            } else if let Some(mut contents) = inode.contents() {
                contents.durability.durable = contents.live.clone();
                contents.durability.relink(created);
            }
        }
        disk.roots.replace(
            self.data_directories
                .iter()
                .map(|(path, id)| (path.clone(), inodes[id].clone()))
                .collect(),
        );
        (disk, inodes[&self.root].clone())
    }
}

impl SavedInode {
    /// Creates the inode without its entries. A file consumes its sectors from `data`.
    fn restore(&self, data: &mut &[u8], find: FindLower) -> Rc<Inode> {
        let kind = match &self.kind {
            SavedKind::Directory {
                lower: Some(key), ..
            } => Kind::lower_directory(find(key)),
            SavedKind::Directory { lower: None, .. } => Kind::directory(),
            SavedKind::File(file) => Kind::File(RefCell::new(file.restore(data, find))),
            SavedKind::Symlink(target) => Kind::Symlink(target.clone()),
            SavedKind::Device(device) => Kind::Device(*device),
            SavedKind::Socket => Kind::Socket,
            SavedKind::Fifo => Kind::Fifo,
        };
        let inode = Inode::new(self.id, kind, self.permissions, self.modified_ns);
        inode.owner.set(self.owner);
        inode.accessed_ns.set(self.accessed_ns);
        inode.changed_ns.set(self.changed_ns);
        inode
    }
}

impl SavedFile {
    fn new(contents: &mut Contents, data: &mut Vec<u8>) -> SavedFile {
        // The sync has not done this for the files in memory.
        contents.absorb_mapped_writes(None);
        let mut sector_offsets = Vec::new();
        for (offset, bytes) in contents.live.stored() {
            sector_offsets.push(offset);
            data.extend_from_slice(bytes);
        }
        SavedFile {
            len: contents.size(),
            lower: contents.lower.as_ref().map(|it| it.file.key()),
            reserved: contents.reserved,
            sector_offsets,
            written_pages: contents.durability.written.clone(),
        }
    }

    fn restore(&self, data: &mut &[u8], find: FindLower) -> Contents {
        let sectors = self.sector_offsets.iter().map(|offset| {
            let len = SECTOR_BYTES.min(self.len - offset) as usize;
            (
                *offset,
                data.split_off(..len)
                    .expect("the snapshot has every sector"),
            )
        });
        let mut contents = Contents::default();
        match self.lower.as_ref().map(find) {
            Some(file) => {
                contents.lower = Some(LowerData {
                    file,
                    len: self.len,
                })
            }
            None => contents.live = Sectors::from_stored(self.len, sectors),
        }
        contents.reserved = self.reserved;
        contents.durability.written = self.written_pages.clone();
        contents
    }
}
