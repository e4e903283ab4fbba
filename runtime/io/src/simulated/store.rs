//! The files of one directory, with visible and durable content tracked separately.
//!
//! Each file is an inode with live bytes (what a read returns), durable bytes (what survives a
//! power loss), and the pending changes that lead from the durable to the live bytes. The directory
//! tracks its names in the same way. A successful sync leaves no change pending.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// The unit that a disk writes atomically.
pub const SECTOR_BYTES: u64 = 512;

/// The unit in which the kernel copies data and allocates blocks.
pub const PAGE_BYTES: u64 = 4096;

/// Why an operation failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Error {
    Io,
    NoSpace,
    NotFound,
    Exists,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Change {
    Write { offset: u64, data: Bytes },
    Truncate { len: u64 },
}

impl Change {
    pub(super) fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Change::Write { offset, data } => put(bytes, *offset, data),
            Change::Truncate { len } => bytes.resize(*len as usize, 0),
        }
    }
}

/// Writes at an offset; a gap before it is filled with zeros. An empty write does not extend the
/// file.
pub(super) fn put(bytes: &mut Vec<u8>, offset: u64, data: &[u8]) {
    if data.is_empty() {
        return;
    }
    let start = offset as usize;
    let end = offset as usize + data.len();
    if start == bytes.len() {
        bytes.extend_from_slice(data);
        return;
    }
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    bytes[start..end].copy_from_slice(data);
}

/// A file; it may have several names, or none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Inode {
    pub(super) live: Vec<u8>,
    pub(super) durable: Vec<u8>,
    pub(super) pending: Vec<Change>,
    /// Sectors that cannot be read until they are written again.
    pub(super) unreadable: BTreeSet<u64>,
}

impl Inode {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.live);
        match &change {
            Change::Write { offset, data } => {
                let whole =
                    offset.div_ceil(SECTOR_BYTES)..(offset + data.len() as u64) / SECTOR_BYTES;
                self.unreadable.retain(|sector| !whole.contains(sector));
            }
            Change::Truncate { len } => {
                let kept = len.div_ceil(SECTOR_BYTES);
                self.unreadable.retain(|sector| *sector < kept);
            }
        }
        self.pending.push(change);
    }

    pub(super) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply(&mut self.durable);
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum NameChange {
    Link {
        name: String,
        inode: u64,
    },
    Unlink {
        name: String,
    },
    Rename {
        from: String,
        to: String,
        inode: u64,
    },
}

impl NameChange {
    pub(super) fn apply(&self, names: &mut BTreeMap<String, u64>) {
        match self {
            NameChange::Link { name, inode } => {
                names.insert(name.clone(), *inode);
            }
            NameChange::Unlink { name } => {
                names.remove(name);
            }
            NameChange::Rename { from, to, inode } => {
                if names.get(from) == Some(inode) {
                    names.remove(from);
                }
                names.insert(to.clone(), *inode);
            }
        }
    }
}

impl fmt::Display for NameChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NameChange::Link { name, .. } => write!(f, "the creation of `{name}`"),
            NameChange::Unlink { name } => write!(f, "the removal of `{name}`"),
            NameChange::Rename { from, to, .. } => write!(f, "the rename of `{from}` to `{to}`"),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Store {
    pub(super) names: BTreeMap<String, u64>,
    pub(super) durable_names: BTreeMap<String, u64>,
    pub(super) name_changes: Vec<NameChange>,
    /// Clones of a store share each inode until one of them changes it.
    pub(super) inodes: BTreeMap<u64, Arc<Inode>>,
    next_inode: u64,
}

impl Store {
    pub(super) fn file_mut(&mut self, name: &str) -> Result<&mut Inode, Error> {
        let inode = self.names.get(name).ok_or(Error::NotFound)?;
        let file = self.inodes.get_mut(inode).map(Arc::make_mut);
        Ok(file.expect("every name refers to an inode"))
    }

    fn durable_file_mut(&mut self, name: &str) -> Option<&mut Inode> {
        let inode = self.durable_names.get(name)?;
        self.inodes.get_mut(inode).map(Arc::make_mut)
    }

    fn file(&self, name: &str) -> Result<&Inode, Error> {
        let inode = self.names.get(name).ok_or(Error::NotFound)?;
        Ok(&self.inodes[inode])
    }

    /// The content visible to processes, including unreadable sectors.
    pub fn visible(&self, name: &str) -> Result<&[u8], Error> {
        self.file(name).map(|file| &file.live[..])
    }

    pub fn create(&mut self, name: &str) -> Result<(), Error> {
        if self.names.contains_key(name) {
            return Err(Error::Exists);
        }
        let inode = self.next_inode;
        self.next_inode += 1;
        self.inodes.insert(inode, Arc::default());
        self.change_names(NameChange::Link {
            name: name.to_string(),
            inode,
        });
        Ok(())
    }

    pub fn write(&mut self, name: &str, offset: u64, data: Bytes) -> Result<(), Error> {
        let file = self.file_mut(name)?;
        if !data.is_empty() {
            file.change(Change::Write { offset, data });
        }
        Ok(())
    }

    pub fn truncate(&mut self, name: &str, len: u64) -> Result<(), Error> {
        self.file_mut(name)?.change(Change::Truncate { len });
        Ok(())
    }

    pub fn sync(&mut self, name: &str) -> Result<(), Error> {
        self.file_mut(name)?.sync();
        Ok(())
    }

    /// Simulates a failed sync (row D5 in `docs/sim/fault-model.md`): `keeps`
    /// decides whether each pending change is kept or dropped. Afterwards no change is pending, and
    /// the live bytes are unchanged.
    pub fn fail_sync(
        &mut self,
        name: &str,
        mut keeps: impl FnMut(u64) -> bool,
    ) -> Result<(), Error> {
        let file = self.file_mut(name)?;
        for (nth, change) in file.pending.drain(..).enumerate() {
            if keeps(nth as u64) {
                change.apply(&mut file.durable);
            }
        }
        Ok(())
    }

    pub fn rename(&mut self, from: &str, to: &str) -> Result<(), Error> {
        let inode = *self.names.get(from).ok_or(Error::NotFound)?;
        if from != to {
            self.change_names(NameChange::Rename {
                from: from.to_string(),
                to: to.to_string(),
                inode,
            });
        }
        Ok(())
    }

    pub fn delete(&mut self, name: &str) -> Result<(), Error> {
        self.file(name)?;
        self.change_names(NameChange::Unlink {
            name: name.to_string(),
        });
        Ok(())
    }

    /// Durably removes the files for which `is_lost` is true. Pending changes to other files stay
    /// pending.
    pub fn lose_files(&mut self, is_lost: impl Fn(&str) -> bool) {
        self.names.retain(|name, _| !is_lost(name));
        self.durable_names.retain(|name, _| !is_lost(name));
        self.name_changes.retain(|change| match change {
            NameChange::Link { name, .. }
            | NameChange::Unlink { name }
            | NameChange::Rename { to: name, .. } => !is_lost(name),
        });
    }

    fn change_names(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.name_changes.push(change);
    }

    pub fn sync_dir(&mut self) {
        for change in self.name_changes.drain(..) {
            change.apply(&mut self.durable_names);
        }
        self.remove_orphans();
    }

    pub fn read(&self, name: &str, offset: u64, len: u64) -> Result<Bytes, Error> {
        let file = self.file(name)?;
        let size = file.live.len() as u64;
        let start = offset.min(size);
        let end = start.saturating_add(len).min(size);
        let sectors = start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        if start < end && file.unreadable.range(sectors).next().is_some() {
            return Err(Error::Io);
        }
        Ok(Bytes::copy_from_slice(
            &file.live[start as usize..end as usize],
        ))
    }

    /// Visible names and lengths, sorted.
    pub fn list(&self) -> Vec<(String, u64)> {
        let length = |inode: &u64| self.inodes[inode].live.len() as u64;
        self.names
            .iter()
            .map(|(name, inode)| (name.clone(), length(inode)))
            .collect()
    }

    /// Durable names and lengths, sorted.
    pub fn durable_list(&self) -> Vec<(String, u64)> {
        let length = |inode: &u64| self.inodes[inode].durable.len() as u64;
        self.durable_names
            .iter()
            .map(|(name, inode)| (name.clone(), length(inode)))
            .collect()
    }

    pub fn used(&self) -> u64 {
        self.names
            .values()
            .map(|inode| self.inodes[inode].live.len() as u64)
            .sum()
    }

    /// The durable bytes under a durable name.
    pub fn durable(&self, name: &str) -> Option<&[u8]> {
        let inode = self.durable_names.get(name)?;
        Some(&self.inodes[inode].durable)
    }

    /// True if the visible bytes in this range would survive a power loss, or if the file was
    /// deleted.
    pub fn is_durable(&self, name: &str, range: Range<u64>) -> bool {
        let Some(inode) = self.names.get(name) else {
            return true;
        };
        let file = &self.inodes[inode];
        let range = range.start as usize..range.end as usize;
        let live = file.live.get(range.clone());
        self.durable_names.get(name) == Some(inode)
            && live.is_some()
            && live == file.durable.get(range)
    }

    /// Corrupts durable bytes and the corresponding visible bytes, as if there were no page cache.
    /// Returns false if the range has no durable bytes.
    pub fn corrupt(
        &mut self,
        name: &str,
        range: Range<u64>,
        mut change: impl FnMut(&mut [u8]),
    ) -> bool {
        let Some(file) = self.durable_file_mut(name) else {
            return false;
        };
        let start = range.start as usize;
        let end = (range.end as usize).min(file.durable.len());
        if start >= end {
            return false;
        }
        change(&mut file.durable[start..end]);
        let visible = end.min(file.live.len());
        if start < visible {
            let live = &mut file.live;
            let durable = &file.durable;
            live[start..visible].copy_from_slice(&durable[start..visible]);
            // Reapply the pending changes, which must stay visible because they will overwrite the
            // corrupted bytes.
            for change in &file.pending {
                change.apply(live);
            }
        }
        true
    }

    /// Makes the sectors of a range unreadable. Returns false if the range has no durable bytes.
    pub fn make_unreadable(&mut self, name: &str, range: Range<u64>) -> bool {
        let Some(file) = self.durable_file_mut(name) else {
            return false;
        };
        let end = range.end.min(file.durable.len() as u64);
        if range.start >= end {
            return false;
        }
        let sectors = range.start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        file.unreadable.extend(sectors);
        true
    }

    /// Removes inodes that no name refers to.
    pub(super) fn remove_orphans(&mut self) {
        let mut reached: BTreeSet<u64> = self.names.values().copied().collect();
        reached.extend(self.durable_names.values());
        for change in &self.name_changes {
            match change {
                NameChange::Link { inode, .. } | NameChange::Rename { inode, .. } => {
                    reached.insert(*inode);
                }
                NameChange::Unlink { .. } => {}
            }
        }
        self.inodes.retain(|inode, _| reached.contains(inode));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(store: &mut Store, name: &str, text: &'static [u8]) {
        store.create(name).unwrap();
        store.write(name, 0, Bytes::from_static(text)).unwrap();
    }

    #[test]
    fn file_is_durable_when_its_data_and_name_are_synced() {
        let mut store = Store::default();
        written(&mut store, "a", b"one");
        assert_eq!(store.durable("a"), None);
        store.sync_dir();
        assert_eq!(store.durable("a"), Some(&b""[..]));
        store.sync("a").unwrap();
        assert_eq!(store.durable("a"), Some(&b"one"[..]));
        store.write("a", 1, Bytes::from_static(b"XX")).unwrap();
        assert_eq!(store.durable("a"), Some(&b"one"[..]));
        assert!(store.is_durable("a", 0..1) && !store.is_durable("a", 0..2));
        assert!(!store.is_durable("a", 3..4), "this range was never written");
        assert_eq!(store.read("a", 0, 9), Ok(Bytes::from_static(b"oXX")));
    }

    #[test]
    fn failed_sync_leaves_the_bytes_visible_and_clean() {
        let mut store = Store::default();
        written(&mut store, "a", b"one");
        store.sync_dir();
        store.fail_sync("a", |_| false).unwrap();
        assert!(!store.is_durable("a", 0..3));
        assert_eq!(store.read("a", 0, 9), Ok(Bytes::from_static(b"one")));
        store.sync("a").unwrap();
        assert_eq!(
            store.durable("a"),
            Some(&b""[..]),
            "a second sync does not write clean pages"
        );
    }

    #[test]
    fn replaced_file_is_durable_until_the_directory_is_synced() {
        let mut store = Store::default();
        written(&mut store, "old", b"old");
        store.sync("old").unwrap();
        store.sync_dir();
        written(&mut store, "new", b"new");
        store.sync("new").unwrap();
        store.rename("new", "old").unwrap();
        assert_eq!(store.durable("old"), Some(&b"old"[..]));
        assert_eq!(store.read("old", 0, 9), Ok(Bytes::from_static(b"new")));
        store.sync_dir();
        assert_eq!(store.durable("old"), Some(&b"new"[..]));
        assert_eq!(store.inodes.len(), 1);
    }

    #[test]
    fn unreadable_sector_is_an_error_until_it_is_written_again() {
        let mut store = Store::default();
        store.create("a").unwrap();
        store.write("a", 0, Bytes::from(vec![7; 1500])).unwrap();
        store.sync("a").unwrap();
        store.sync_dir();
        assert!(store.make_unreadable("a", 600..601));
        assert!(store.read("a", 0, 512).is_ok());
        assert_eq!(store.read("a", 0, 513), Err(Error::Io));
        assert_eq!(store.read("a", 1023, 1), Err(Error::Io));
        assert!(store.read("a", 1024, 100).is_ok());
        store.write("a", 512, Bytes::from(vec![8; 512])).unwrap();
        assert!(store.read("a", 0, 1500).is_ok());
    }
}
