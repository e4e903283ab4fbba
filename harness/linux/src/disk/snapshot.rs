//! A copy of a synced file system that other runs, threads and processes can restore.

use super::overlay::Lower;
use super::sectors::{SECTOR_BYTES, Sectors};
use super::{
    Contents, Device, Directory, Disk, DiskModel, FileSystem, Inode, InodeId, Kind, Name, Owner,
    Time, Volume,
};
use crate::inputs::Inputs;
use crate::source::FileId;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;

/// All three volumes of a machine. Real files are only named.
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
        host: Option<PathBuf>,
        lower: Option<FileId>,
        entries: Vec<(Name, InodeId)>,
    },
    File(SavedFile),
    HostFile {
        path: PathBuf,
        len: u64,
    },
    Symlink(Vec<u8>),
    Device(Device),
    Socket,
    Fifo,
}

#[derive(Serialize, Deserialize)]
struct SavedFile {
    len: u64,
    reserved: u64,
    lower: Option<Lower>,
    sector_offsets: Vec<u64>,
    written_pages: BTreeSet<u64>,
}

impl Snapshot {
    /// Syncs and copies a file system that no process uses.
    pub fn take(fs: &FileSystem) -> Snapshot {
        fs.disk.sync_all(fs.now.get().true_ns);
        let roots = fs.disk.roots.borrow();
        let mut snapshot = Snapshot {
            model: fs.disk.model,
            root: fs.root.id,
            data_directories: roots
                .iter()
                .map(|(path, root)| (path.clone(), root.id))
                .collect(),
            inodes: Vec::new(),
            last_disk_inode: fs.disk.inodes.get(),
            last_other_inode: fs.disk.other_inodes.get(),
            data: Vec::new(),
        };
        let mut seen = BTreeSet::new();
        let mut left = vec![fs.root.clone()];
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
                    host: directory.host.clone(),
                    lower: directory.lower,
                    entries,
                }
            }
            Kind::File(contents) => {
                SavedKind::File(SavedFile::new(&mut contents.borrow_mut(), &mut self.data))
            }
            Kind::HostFile { path, len } => SavedKind::HostFile {
                path: path.clone(),
                len: *len,
            },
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

    /// Creates a file system with a new disk, on which everything is durable.
    pub fn restore(&self, inputs: Rc<RefCell<Inputs>>) -> FileSystem {
        let disk = Disk::new(self.model);
        disk.inodes.set(self.last_disk_inode);
        disk.other_inodes.set(self.last_other_inode);
        let created = disk.stamp(0);
        disk.sync_all(0);
        let mut data = &self.data[..];
        let inodes =
            BTreeMap::from_iter(self.inodes.iter().map(|it| (it.id, it.restore(&mut data))));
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
        let roots = self.data_directories.iter();
        disk.roots.replace(
            roots
                .map(|(path, id)| (path.clone(), inodes[id].clone()))
                .collect(),
        );
        let root = inodes[&self.root].clone();
        root.links.set(1);
        FileSystem {
            root,
            ..FileSystem::new(Rc::new(disk), Time::default(), inputs)
        }
    }
}

impl SavedInode {
    /// Creates the inode without its entries. A file consumes its sectors from `data`.
    fn restore(&self, data: &mut &[u8]) -> Rc<Inode> {
        let kind = match &self.kind {
            SavedKind::Directory { host, lower, .. } => Kind::Directory(RefCell::new(Directory {
                host: host.clone(),
                lower: *lower,
                ..Directory::default()
            })),
            SavedKind::File(file) => Kind::File(RefCell::new(file.restore(data))),
            SavedKind::HostFile { path, len } => Kind::HostFile {
                path: path.clone(),
                len: *len,
            },
            SavedKind::Symlink(target) => Kind::Symlink(target.clone()),
            SavedKind::Device(device) => Kind::Device(*device),
            SavedKind::Socket => Kind::Socket,
            SavedKind::Fifo => Kind::Fifo,
        };
        Rc::new(Inode {
            id: self.id,
            permissions: Cell::new(self.permissions),
            owner: Cell::new(self.owner),
            links: Cell::new(0),
            modified_ns: Cell::new(self.modified_ns),
            accessed_ns: Cell::new(self.accessed_ns),
            changed_ns: Cell::new(self.changed_ns),
            kind,
        })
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
            len: contents.live.len,
            lower: contents.lower.clone(),
            reserved: contents.reserved,
            sector_offsets,
            written_pages: contents.durability.written.clone(),
        }
    }

    fn restore(&self, data: &mut &[u8]) -> Contents {
        let sectors = self.sector_offsets.iter().map(|offset| {
            let len = SECTOR_BYTES.min(self.len - offset) as usize;
            (
                *offset,
                data.split_off(..len)
                    .expect("the snapshot has every sector"),
            )
        });
        let mut contents = Contents::default();
        contents.live = Sectors::from_stored(self.len, sectors);
        contents.reserved = self.reserved;
        contents.lower = self.lower.clone();
        contents.durability.written = self.written_pages.clone();
        contents
    }
}
