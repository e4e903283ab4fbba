//! The simulated disk: which changes to directories are durable, and the effect of a power cut.

use super::contents::biased;
use super::{Inode, InodeId, Kind, Name, Volume};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_world::random::RandomStream;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fs, io};

/// ext4 commits its journal at this interval.
const COMMIT_INTERVAL_NS: u64 = 5_000_000_000;

/// The guarantees that the file system gives for changes that were not synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum DiskModel {
    /// ext4 with its default options. Changes of metadata become durable in order, after any sync
    /// or after five seconds. Appended data is written before the new length.
    #[default]
    Ext4,
    /// Only what POSIX requires. A name is durable after a sync of its directory, and nothing
    /// becomes durable by waiting.
    Posix,
}

/// The position of a change among all changes to a disk.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    pub(super) sequence: u64,
    pub(super) true_ns: u64,
}

/// The parameters of a power cut that are the same for all files.
pub(super) struct PowerCut {
    pub(super) stamp: Stamp,
    /// The last change that the journal holds, or `None` if the model has no journal.
    pub(super) committed: Option<u64>,
    /// Whether everything that may be lost is lost.
    pub(super) is_total: bool,
}

/// Sets or removes one directory entry.
#[derive(Clone)]
pub(super) struct Edit {
    pub(super) directory: Rc<Inode>,
    pub(super) name: Name,
    pub(super) inode: Option<Rc<Inode>>,
}

/// A creation, removal or rename that is not durable yet.
struct NameChange {
    stamp: Stamp,
    edits: Vec<Edit>,
    description: String,
}

impl NameChange {
    fn places(&self) -> impl Iterator<Item = (InodeId, Name)> {
        self.edits
            .iter()
            .map(|edit| (edit.directory.id, edit.name.clone()))
    }

    fn persist(self) {
        for edit in self.edits {
            let directory = edit
                .directory
                .directory()
                .expect("an edit is in a directory");
            let durable = &mut directory.borrow_mut().durable;
            match edit.inode {
                Some(inode) => durable.insert(edit.name, inode),
                None => durable.remove(&edit.name),
            };
        }
    }
}

/// A disk, which outlives the processes and the power cuts of its machine.
#[derive(Default)]
pub struct Disk {
    pub model: DiskModel,
    /// The data directories, with the paths at which they are mounted.
    pub roots: RefCell<Vec<(PathBuf, Rc<Inode>)>>,
    pub(super) inodes: Cell<u64>,
    /// The last inode number allocated on the host and memory volumes. A power cut does not reset
    /// this counter, because a data directory may still refer to inodes of the host volume.
    pub(super) other_inodes: Cell<u64>,
    /// The number of the latest change.
    sequence: Cell<u64>,
    /// The latest change that the journal is known to hold.
    committed: Cell<u64>,
    /// Whether the next power cut loses everything that it may.
    pub loses_all: Cell<bool>,
    /// Whether a bit has ever been flipped.
    pub has_bit_rot: Cell<bool>,
    /// The stamps of the changes since `committed`. Only the last stamp of each millisecond is
    /// kept.
    recent: RefCell<Vec<Stamp>>,
    name_changes: RefCell<Vec<NameChange>>,
}

impl Disk {
    pub fn new(model: DiskModel) -> Disk {
        Disk {
            model,
            // Inode numbers 0 and 1 are reserved, and 2 is that of a root.
            inodes: Cell::new(1),
            other_inodes: Cell::new(2),
            ..Disk::default()
        }
    }

    pub(super) fn stamp(&self, true_ns: u64) -> Stamp {
        self.sequence.update(|sequence| sequence + 1);
        let stamp = Stamp {
            sequence: self.sequence.get(),
            true_ns,
        };
        let mut recent = self.recent.borrow_mut();
        recent.pop_if(|last| last.true_ns / NS_PER_MS == true_ns / NS_PER_MS);
        recent.push(stamp);
        stamp
    }

    pub(super) fn record(&self, stamp: Stamp, edits: Vec<Edit>, description: String) {
        (self.name_changes.borrow_mut()).push(NameChange {
            stamp,
            edits,
            description,
        });
    }

    /// True if a sync is in progress, or something has changed since the latest one began.
    pub fn has_unsynced_changes(&self) -> bool {
        self.sequence.get() > self.committed.get()
    }

    /// Flips a durable bit in one of the eligible files, and returns its path and the offset of the
    /// byte. Recently modified files are preferred, because they are the most likely to be read.
    pub fn flip_bit(
        &self,
        rng: &mut RandomStream,
        is_eligible: impl Fn(&Path) -> bool,
    ) -> Option<(PathBuf, u64)> {
        let mut files = self.walk();
        files.retain(|(path, inode)| matches!(inode.kind, Kind::File(_)) && is_eligible(path));
        files.sort_by_key(|(_, inode)| std::cmp::Reverse(inode.modified_ns.get()));
        let first = rng.log_range(1, files.len().max(1) as u64) - 1;
        files.rotate_left(first as usize);
        let flipped = files
            .into_iter()
            .find_map(|(path, inode)| match &inode.kind {
                Kind::File(contents) => Some((path, contents.borrow_mut().flip_bit(rng)?)),
                _ => None,
            });
        flipped.inspect(|_| self.has_bit_rot.set(true))
    }

    /// Every inode on the disk with its path, parents first.
    fn walk(&self) -> Vec<(PathBuf, Rc<Inode>)> {
        let (mut all, mut next) = (self.roots.borrow().clone(), 0);
        while let Some((path, inode)) = all.get(next).cloned() {
            if let Ok(directory) = inode.directory() {
                let entries = &directory.borrow().entries;
                let own = entries
                    .iter()
                    .filter(|(_, inode)| inode.volume() == Volume::Disk);
                all.extend(
                    own.map(|(name, inode)| (path.join(OsStr::from_bytes(name)), inode.clone())),
                );
            }
            next += 1;
        }
        all
    }

    /// Returns `inode`, or all inodes for `None`.
    fn select(&self, inode: Option<&Rc<Inode>>) -> Vec<Rc<Inode>> {
        let all = || self.walk().into_iter().map(|(_, inode)| inode).collect();
        inode.map_or_else(all, |inode| vec![inode.clone()])
    }

    /// Begins to sync one inode, or the whole disk for `None`. Returns the argument for
    /// [`Disk::finish_sync`].
    pub fn begin_sync(&self, inode: Option<&Rc<Inode>>, true_ns: u64) -> u64 {
        let stamp = self.stamp(true_ns);
        for inode in self.select(inode) {
            if let Kind::File(contents) = &inode.kind {
                contents.borrow_mut().absorb_mapped_writes(|| Some(stamp));
            }
        }
        stamp.sequence
    }

    /// Makes durable what had changed when the sync began.
    pub fn finish_sync(&self, inode: Option<&Rc<Inode>>, sequence: u64) {
        for inode in self.select(inode) {
            if let Kind::File(contents) = &inode.kind {
                contents.borrow_mut().sync(sequence);
            }
        }
        self.committed.update(|committed| committed.max(sequence));
        self.recent
            .borrow_mut()
            .retain(|stamp| stamp.sequence > sequence);
        let only = inode.filter(|_| self.model == DiskModel::Posix);
        let mut changes = self.name_changes.take();
        // A directory change can become durable only together with all earlier changes to the same
        // names.
        let mut needed = BTreeSet::new();
        let mut synced = Vec::new();
        for index in (0..changes.len()).rev() {
            let is_covered = |place: (InodeId, Name)| {
                only.is_none_or(|inode| inode.id == place.0) || needed.contains(&place)
            };
            if changes[index].stamp.sequence <= sequence && changes[index].places().any(is_covered)
            {
                needed.extend(changes[index].places());
                synced.push(changes.remove(index));
            }
        }
        synced.into_iter().rev().for_each(NameChange::persist);
        self.name_changes.replace(changes);
    }

    /// Performs the periodic writeback of the ext4 model.
    pub fn write_back(&self, true_ns: u64) {
        for inode in self.select(None) {
            if let (Kind::File(contents), DiskModel::Ext4) = (&inode.kind, self.model) {
                contents
                    .borrow_mut()
                    .write_back(true_ns, || self.stamp(true_ns));
            }
        }
    }

    /// Ends a sync of a file with an error.
    pub fn fail_sync(&self, inode: &Inode) {
        if let Kind::File(contents) = &inode.kind {
            contents.borrow_mut().drop_dirty_pages();
        }
    }

    /// Simulates a power cut, after which everything on the disk is durable. Returns a description
    /// of each loss.
    pub fn lose_power(&self, true_ns: u64, rng: &mut RandomStream) -> Vec<String> {
        let is_old = |stamp: &&Stamp| stamp.true_ns + COMMIT_INTERVAL_NS <= true_ns;
        let old = self
            .recent
            .take()
            .iter()
            .rfind(is_old)
            .map(|stamp| stamp.sequence);
        let least = old.unwrap_or(0).max(self.committed.get());
        let is_total = self.loses_all.take();
        let committed = if is_total {
            least
        } else {
            biased(rng, least, self.sequence.get())
        };
        let cut = PowerCut {
            stamp: self.stamp(true_ns),
            committed: (self.model == DiskModel::Ext4).then_some(committed),
            is_total,
        };
        let mut losses = Vec::new();
        let mut blocked = BTreeSet::new();
        let keep_permille = if is_total {
            0
        } else {
            rng.pick(&[0, 500, 900])
        };
        for change in self.name_changes.take() {
            let survives = match cut.committed {
                Some(committed) => change.stamp.sequence <= committed,
                None => {
                    rng.chance(keep_permille) && !change.places().any(|at| blocked.contains(&at))
                }
            };
            if survives {
                change.persist();
            } else {
                blocked.extend(change.places());
                losses.push(change.description);
            }
        }
        let mut seen = BTreeSet::new();
        for (_, root) in self.roots.borrow().iter() {
            restore_entries(root, &mut seen);
        }
        for (path, inode) in self.walk() {
            if let Kind::File(contents) = &inode.kind
                && let Some(loss) = contents.borrow_mut().lose_power(&cut, rng)
            {
                losses.push(format!("`{}`: {loss}", path.display()));
            }
        }
        self.committed.set(cut.stamp.sequence);
        losses
    }

    /// Copies the directories, files and symbolic links to the real directory `to`, under their
    /// absolute paths and with their modes.
    pub fn export(&self, to: &Path) -> io::Result<()> {
        let mut modes = Vec::new();
        for (path, inode) in self.walk() {
            let path = to.join(path.strip_prefix("/").unwrap_or(&path));
            if matches!(inode.kind, Kind::Directory(_) | Kind::File(_)) {
                // The copy has another owner, whose privileges an executable must not gain.
                let kept = if inode.is_directory() { 0o7777 } else { 0o1777 };
                modes.push((path.clone(), inode.permissions.get() & kept));
            }
            match &inode.kind {
                Kind::Directory(_) => fs::create_dir_all(path)?,
                Kind::File(contents) => contents.borrow().copy_to(&fs::File::create_new(path)?)?,
                Kind::Symlink(target) => {
                    std::os::unix::fs::symlink(OsStr::from_bytes(target), path)?
                }
                Kind::HostFile { .. } | Kind::Device(_) | Kind::Socket | Kind::Fifo => {}
            }
        }
        // A directory comes after its contents, because its mode may deny access to them.
        for (path, mode) in modes.into_iter().rev() {
            fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
        }
        Ok(())
    }
}

/// Replaces the entries below `inode` with the durable ones. If partly lost renames have left a
/// directory with two names, the second is dropped, as `fsck` would do.
fn restore_entries(inode: &Rc<Inode>, seen: &mut BTreeSet<InodeId>) {
    let Ok(directory) = inode.directory() else {
        return;
    };
    let durable = {
        let mut directory = directory.borrow_mut();
        directory.entries.clear();
        directory.durable.retain(|_, child| {
            let is_first = seen.insert(child.id);
            if is_first {
                child.links.set(0);
            }
            is_first || !child.is_directory()
        });
        directory.durable.clone()
    };
    for (name, child) in durable {
        inode.set_entry(&name, Some(child.clone()));
        if child.volume() == Volume::Disk {
            restore_entries(&child, seen);
        }
    }
}
