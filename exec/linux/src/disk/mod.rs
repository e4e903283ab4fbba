//! Files and their durability: what a sync guarantees, and what a power cut can leave.
//!
//! [`Inode`]s form trees, which may start from a read-only [`Lower`] layer. Every change goes through
//! a [`Storage`], which records it on a [`Disk`]. The disk, in this file, knows which changes to
//! directories are durable, and `durability` knows the same for the data of one file. Paths, mounts
//! and permissions are the subject of the module `vfs`.

mod call_log;
mod choices;
mod contents;
mod corruption;
#[cfg(test)]
mod differential;
mod durability;
mod export;
mod inode;
mod journal;
mod lower;
mod sectors;
#[cfg(test)]
mod server_model;
mod snapshot;
mod states;
mod storage;
#[cfg(test)]
mod tests;

pub use call_log::LoggedCall;
pub use contents::Contents;
pub use corruption::FileCorruption;
pub use durability::WHOLE_FILE;
pub use export::below;
pub(crate) use inode::Link;
pub use inode::{Device, Directory, Inode, InodeId, Kind, Name, Owner, Volume};
pub use journal::StalledChange;
pub use lower::{Attributes, Lower, LowerKey, View};
pub use sectors::{PAGE_BYTES, SECTOR_BYTES};
pub use snapshot::Snapshot;
pub use states::{PowerCutState, Unsynced};
pub(crate) use storage::Place;
pub use storage::{Storage, Time};

use call_log::CallLog;
use choices::{Choices, Sampler};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_world::random::RandomStream;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};

/// ext4 commits its journal at this interval.
const COMMIT_INTERVAL_NS: u64 = 5_000_000_000;

/// The guarantees that the file system gives for changes that were not synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum DiskModel {
    /// ext4 with its default options. Changes of metadata become durable in order, after a sync that
    /// depends on them or after five seconds. A file never shows the former contents of a block.
    #[default]
    Ext4,
    /// Only what POSIX requires. A name is durable after a sync of its directory, and nothing
    /// becomes durable by waiting.
    Posix,
}

/// The position of a change among all changes to a disk.
#[derive(Clone, Copy, Default)]
struct Stamp {
    sequence: u64,
    true_ns: u64,
}

impl Stamp {
    /// True for a stamp from [`Stamp::after`].
    fn is_between_changes(self) -> bool {
        self.sequence % 2 == 1
    }

    /// Returns a stamp between the change `sequence` and the next one. Changes have even numbers to
    /// leave room for it.
    fn after(sequence: u64, true_ns: u64) -> Stamp {
        Stamp {
            sequence: sequence | 1,
            true_ns,
        }
    }
}

/// What a sync covers.
#[derive(Clone)]
pub enum SyncScope {
    /// `sync` and `syncfs`.
    Disk,
    /// A directory, or the pages of a file that overlap `bytes`.
    Inode {
        inode: Rc<Inode>,
        bytes: Range<u64>,
        /// Whether the sync omits the metadata that reading the data does not need, like `fdatasync`.
        is_data_only: bool,
    },
}

impl SyncScope {
    pub fn inode(&self) -> Option<&Rc<Inode>> {
        match self {
            SyncScope::Disk => None,
            SyncScope::Inode { inode, .. } => Some(inode),
        }
    }
}

/// A sync in progress. It covers only what had changed when it began.
pub struct PendingSync {
    inodes: Vec<Rc<Inode>>,
    bytes: Range<u64>,
    is_whole_disk: bool,
    sequence: u64,
    /// The change up to which the sync commits the journal, even if it writes no data.
    commits: u64,
    /// The writes that were in flight when the sync began.
    omitted: BTreeSet<u64>,
}

/// An asynchronous write that has not completed. A sync that begins before this value is dropped
/// does not cover the write.
pub struct WriteInFlight {
    disk: Rc<Disk>,
    sequence: u64,
}

impl Drop for WriteInFlight {
    fn drop(&mut self) {
        self.disk.in_flight.borrow_mut().remove(&self.sequence);
    }
}

/// Sets or removes one directory entry.
#[derive(Clone)]
struct Edit {
    directory: Rc<Inode>,
    name: Name,
    inode: Option<Rc<Inode>>,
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
    pub(crate) inodes: Cell<u64>,
    /// The last inode number allocated on the machine's other volumes. A power cut does not reset
    /// this counter, because a data directory may still refer to inodes of the host volume.
    pub(crate) other_inodes: Cell<u64>,
    /// The number of the latest change.
    sequence: Cell<u64>,
    /// The latest change that the journal is known to hold.
    committed: Cell<u64>,
    /// The latest change by a process, and the start of the latest sync that has ended.
    changed: Cell<u64>,
    synced: Cell<u64>,
    /// Whether the next power cut loses everything that it may.
    pub loses_all: Cell<bool>,
    /// The result of the next power cut, if the scenario prescribes it.
    pub next_state: Cell<Option<PowerCutState>>,
    stall: Cell<Option<journal::Stall>>,
    /// Whether a fault has ever corrupted a file.
    pub has_corrupt_files: Cell<bool>,
    /// The stamps of the changes since `committed`. Only the last stamp of each millisecond is
    /// kept.
    recent: RefCell<Vec<Stamp>>,
    name_changes: RefCell<Vec<NameChange>>,
    /// The number of each [`WriteInFlight`].
    in_flight: RefCell<BTreeSet<u64>>,
    /// The files from `O_TMPFILE`, which a sync of the whole disk covers even before they have a name.
    temporary_files: RefCell<Vec<Weak<Inode>>>,
    pub log: RefCell<CallLog>,
}

impl Drop for Disk {
    /// A removed directory and its parent refer to each other until the removal is durable.
    fn drop(&mut self) {
        self.name_changes
            .take()
            .into_iter()
            .for_each(NameChange::persist);
    }
}

impl Disk {
    pub fn new(model: DiskModel) -> Disk {
        let mut disk = Disk::default();
        disk.model = model;
        // Inode numbers 0 and 1 are reserved, and 2 is that of a root.
        disk.inodes.set(1);
        disk.other_inodes.set(2);
        disk
    }

    /// Numbers a change that a process makes.
    fn stamp(&self, true_ns: u64) -> Stamp {
        let stamp = self.now(true_ns);
        self.changed.set(stamp.sequence);
        stamp
    }

    /// Returns a stamp that follows all changes so far.
    fn now(&self, true_ns: u64) -> Stamp {
        self.sequence.update(|sequence| sequence + 2);
        let stamp = Stamp {
            sequence: self.sequence.get(),
            true_ns,
        };
        let mut recent = self.recent.borrow_mut();
        recent.pop_if(|last| last.true_ns / NS_PER_MS == true_ns / NS_PER_MS);
        recent.push(stamp);
        stamp
    }

    fn record(&self, stamp: Stamp, edits: Vec<Edit>, description: String) {
        self.log.borrow_mut().record_change(stamp, None);
        self.name_changes.borrow_mut().push(NameChange {
            stamp,
            edits,
            description,
        });
    }

    /// True if a sync is in progress, or something has changed since the latest one began.
    pub fn has_unsynced_changes(&self) -> bool {
        self.changed.get() > self.synced.get()
    }

    /// A number that increases with every change and every sync.
    pub fn version(&self) -> u64 {
        self.changed.get()
    }

    /// Estimates what a power cut could lose now. This has no effect on the disk.
    pub fn unsynced(&self) -> Unsynced {
        /// Looking for stores would change what the model knows about their order.
        const ASSUMED_MAPPED_PAGES: u32 = 4;
        let mut total = Unsynced {
            names: self.name_changes.borrow().len() as u32,
            ..Unsynced::default()
        };
        self.for_each_file(&mut |_, file| {
            file.durability.add_unsynced(&mut total);
            if file.is_mapped_writable {
                total.pages += ASSUMED_MAPPED_PAGES;
                total.has_overwrites = true;
            }
        });
        total
    }

    /// Visits the regular files, without the cost of building their paths.
    fn for_each_file(&self, visit: &mut dyn FnMut(InodeId, &mut Contents)) {
        let mut left = Vec::from_iter(self.roots.borrow().iter().map(|(_, root)| root.clone()));
        while let Some(inode) = left.pop() {
            if let Ok(directory) = inode.directory() {
                let entries = &directory.borrow().entries;
                left.extend(
                    entries
                        .values()
                        .filter(|it| it.is_stored_on_disk())
                        .cloned(),
                );
            } else if let Some(mut contents) = inode.contents() {
                visit(inode.id, &mut contents);
            }
        }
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
        flipped.inspect(|_| self.has_corrupt_files.set(true))
    }

    /// Returns one of the current paths of an inode.
    pub fn path_of(&self, inode: &Inode) -> Option<PathBuf> {
        let (path, _) = self.walk().into_iter().find(|(_, it)| it.id == inode.id)?;
        Some(path)
    }

    /// Every inode that is stored on the disk with its path, parents first.
    fn walk(&self) -> Vec<(PathBuf, Rc<Inode>)> {
        Self::walk_from(&self.roots.borrow())
    }

    fn walk_from(roots: &[(PathBuf, Rc<Inode>)]) -> Vec<(PathBuf, Rc<Inode>)> {
        let mut all = roots.to_vec();
        let mut next = 0;
        while let Some((path, inode)) = all.get(next).cloned() {
            if let Ok(directory) = inode.directory() {
                let entries = &directory.borrow().entries;
                let own = entries
                    .iter()
                    .filter(|(_, inode)| inode.is_stored_on_disk());
                all.extend(
                    own.map(|(name, inode)| (path.join(OsStr::from_bytes(name)), inode.clone())),
                );
            }
            next += 1;
        }
        all
    }

    /// Marks the write that has given the disk this [version](Self::version) as incomplete.
    pub fn mark_in_flight(self: &Rc<Self>, version: u64) -> WriteInFlight {
        let is_new = self.in_flight.borrow_mut().insert(version);
        assert!(is_new, "each write has its own version");
        WriteInFlight {
            disk: self.clone(),
            sequence: version,
        }
    }

    pub fn begin_sync(&self, scope: SyncScope, true_ns: u64) -> PendingSync {
        let stamp = self.stamp(true_ns);
        let mut sync = PendingSync {
            inodes: Vec::new(),
            bytes: WHOLE_FILE,
            is_whole_disk: scope.inode().is_none(),
            sequence: stamp.sequence,
            commits: stamp.sequence,
            omitted: self.in_flight.borrow().clone(),
        };
        match scope {
            SyncScope::Disk => {
                sync.inodes
                    .extend(self.walk().into_iter().map(|(_, inode)| inode));
                let temporary = self.temporary_files.borrow();
                sync.inodes
                    .extend(temporary.iter().filter_map(Weak::upgrade));
            }
            SyncScope::Inode {
                inode,
                bytes,
                is_data_only,
            } => {
                // Rule `inode-sync`: `ext4_fsync_journal` forces a commit only for a directory. For a
                // file, it waits for the transaction that has last changed the inode.
                if let Some(contents) = inode.contents() {
                    sync.commits = if is_data_only {
                        0
                    } else {
                        contents.durability.inode_changed
                    };
                }
                sync.inodes.push(inode);
                sync.bytes = bytes;
            }
        }
        for mut contents in sync.inodes.iter().filter_map(|inode| inode.contents()) {
            contents.absorb_mapped_writes(Some(stamp));
        }
        sync
    }

    pub fn finish_sync(&self, sync: PendingSync) {
        self.note_overtaking(&sync);
        let mut commits = sync.commits;
        for mut contents in sync.inodes.iter().filter_map(|inode| inode.contents()) {
            let file = &mut contents.durability;
            commits =
                commits.max(file.sync_except(sync.bytes.clone(), sync.sequence, &sync.omitted));
        }
        self.synced.update(|synced| synced.max(sync.sequence));
        self.committed.update(|committed| committed.max(commits));
        let mut recent = self.recent.borrow_mut();
        let count = recent.partition_point(|stamp| stamp.sequence <= commits);
        recent.drain(..count);
        let is_journaled = self.model == DiskModel::Ext4 || sync.is_whole_disk;
        self.persist_names(commits, sync.inodes.first().filter(|_| !is_journaled));
    }

    /// Makes everything durable immediately.
    pub fn sync_all(&self, true_ns: u64) {
        let mut sync = self.begin_sync(SyncScope::Disk, true_ns);
        sync.omitted.clear();
        self.finish_sync(sync);
    }

    /// Makes the changes of names up to `sequence` durable, in all directories or `only` in one.
    fn persist_names(&self, sequence: u64, only: Option<&Rc<Inode>>) {
        let is_wanted = |change: &NameChange, place: &(InodeId, Name)| {
            change.stamp.sequence <= sequence && only.is_none_or(|inode| inode.id == place.0)
        };
        self.persist_selected(is_wanted, BTreeSet::new());
    }

    /// Makes names durable, with the directories above them, and nothing else.
    pub(crate) fn persist_paths(&self, names: impl IntoIterator<Item = (Rc<Inode>, Name)>) {
        let mut needed = BTreeSet::new();
        for (mut inode, name) in names {
            needed.insert((inode.id, name));
            while let Some((parent, name)) = inode.own_entry() {
                needed.insert((parent.id, name));
                inode = parent;
            }
        }
        self.persist_selected(|_, _| false, needed);
    }

    /// Persists the changes that `is_wanted` selects by one of their places, and those at `needed`.
    fn persist_selected(
        &self,
        is_wanted: impl Fn(&NameChange, &(InodeId, Name)) -> bool,
        mut needed: BTreeSet<(InodeId, Name)>,
    ) {
        let mut changes = self.name_changes.take();
        // A directory change can become durable only together with all earlier changes to the same
        // names.
        let mut synced = Vec::new();
        for index in (0..changes.len()).rev() {
            let change = &changes[index];
            if change
                .places()
                .any(|place| is_wanted(change, &place) || needed.contains(&place))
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
        if self.model != DiskModel::Ext4 {
            return;
        }
        let stamp = self.now(true_ns);
        for mut contents in self.walk().iter().filter_map(|(_, inode)| inode.contents()) {
            contents.absorb_mapped_writes(Some(stamp));
            contents.durability.write_back(true_ns);
        }
    }

    /// Ends a sync of a file with an error.
    pub fn fail_sync(&self, sync: PendingSync) {
        for mut contents in sync.inodes.iter().filter_map(|inode| inode.contents()) {
            let dropped = contents
                .durability
                .fail_sync(sync.bytes.clone(), sync.sequence);
            self.log.borrow_mut().lose_data(&dropped);
            contents.failed_syncs += 1;
        }
    }

    /// Simulates a power cut, after which everything on the disk is durable. Returns a description
    /// of each loss.
    pub fn lose_power(&self, true_ns: u64, rng: &mut RandomStream) -> Vec<String> {
        let loses_all = self.loses_all.take();
        match self.next_state.take() {
            Some(state) => self.lose_power_as(true_ns, state),
            None => self.lose_power_with(true_ns, &mut Sampler::new(rng, loses_all)),
        }
    }

    fn lose_power_with(&self, true_ns: u64, choices: &mut dyn Choices) -> Vec<String> {
        let stamp = self.now(true_ns);
        self.mark_unsynced_calls();
        let mut log = self.log.borrow_mut();
        let is_old = |stamp: &&Stamp| stamp.true_ns + COMMIT_INTERVAL_NS <= true_ns;
        let old = self
            .recent
            .take()
            .iter()
            .rfind(is_old)
            .map(|stamp| stamp.sequence);
        let least = old.unwrap_or(0).max(self.committed.get());
        // Rule `uncommitted-name`: jbd2 replays whole transactions, in order.
        let journal =
            (self.model == DiskModel::Ext4).then(|| choices.commit(least, stamp.sequence - 1));
        let mut losses = Vec::new();
        let mut blocked = BTreeSet::new();
        let below_roots = self.walk().split_off(self.roots.borrow().len());
        let mut at_risk = Vec::from_iter(below_roots.into_iter().map(|(_, inode)| inode));
        for change in self.name_changes.take() {
            let directories = change.edits.iter().map(|it| &it.directory);
            at_risk.extend(directories.filter(|it| it.is_removed_directory()).cloned());
            let survives = match journal {
                Some(committed) => change.stamp.sequence <= committed,
                None => !change.places().any(|at| blocked.contains(&at)) && choices.keeps_name(),
            };
            if survives {
                change.persist();
            } else {
                blocked.extend(change.places());
                log.lose_name(change.stamp);
                losses.push(change.description);
            }
        }
        let mut seen = BTreeSet::new();
        for (_, root) in self.roots.borrow().iter() {
            restore_entries(root, &mut seen);
        }
        for inode in at_risk.iter().filter(|it| !seen.contains(&it.id)) {
            inode.mark_lost();
        }
        for (path, inode) in self.walk() {
            let Some(mut contents) = inode.contents() else {
                continue;
            };
            contents.absorb_mapped_writes(Some(stamp));
            if contents.has_remote_mapping {
                contents.persist(stamp);
            }
            choices.announce_file(inode.id);
            let file = &mut contents.durability;
            let committed = match (journal, file.length_changes()) {
                (Some(committed), _) => {
                    file.write_back(true_ns);
                    committed
                }
                // Without a journal, each inode is written at a time of its own.
                (None, Some((first, last))) => choices.commit(first - 1, last),
                (None, None) => 0,
            };
            let lost = file.lose_power(self.model, committed, choices);
            log.lose_data(&lost.parts);
            log.lose_stores(true_ns, &path, &lost.parts);
            if let Some(loss) = lost.describe(file.durable.len) {
                losses.push(format!("`{}`: {loss}", path.display()));
            }
            contents.reload(matches!(inode.volume(), Volume::Shared(_)));
        }
        log.end_power_cut(&seen);
        self.committed.set(stamp.sequence);
        self.synced.set(stamp.sequence);
        losses
    }

    /// Updates which calls in the log are marked as unsynced.
    pub fn mark_unsynced_calls(&self) {
        let mut log = self.log.borrow_mut();
        if log.calls.is_empty() {
            return;
        }
        let committed = match self.model {
            DiskModel::Ext4 => self.committed.get(),
            DiskModel::Posix => 0,
        };
        let names = self.name_changes.borrow();
        let mut unsynced = BTreeSet::from_iter(names.iter().map(|it| it.stamp.sequence));
        let named = self.walk().into_iter().map(|(_, inode)| inode);
        for inode in named.chain(log.unlinked()) {
            if let Some(contents) = inode.contents() {
                unsynced.extend(contents.durability.unsynced(committed));
            }
        }
        log.mark_unsynced(&unsynced);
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
        if child.volume().is_persistent() {
            restore_entries(&child, seen);
        }
    }
}
