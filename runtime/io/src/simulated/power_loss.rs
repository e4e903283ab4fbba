//! The effect of a power loss on unsynced data (rows D2, D3, D4, D9 of the fault model in
//! `docs/sim/fault-model.md`).
//!
//! Each pending write is kept, dropped, or torn at sector boundaries. A dropped write may still
//! have extended the file, with zeros or random bytes. The length may also lag behind the data.
//! Truncations are kept or dropped, and a dropped one may still have zeroed the rest of its page.
//! Directory changes are either kept or dropped individually, or a prefix of them is kept, as with
//! a journal. Other synced data never changes. Everything that survives is durable.

use super::key::Key;
use super::store::{Change, Error, Inode, PAGE_BYTES, SECTOR_BYTES, Store, put};
use std::ops::Range;
use std::sync::Arc;

/// A sector that was allocated but never written contains random bytes with a probability of 1 /
/// `GARBAGE_IN`.
const GARBAGE_IN: u64 = 8;

/// The probability that a torn write leaves a length that is independent of its kept sectors.
const LAGGING_LENGTH_PERMILLE: u64 = 300;

/// What happens to a pending change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Survival {
    Kept,
    Dropped,
    /// The data is dropped, but the file still grows as if the write had been kept.
    LengthOnly,
    Torn,
}

fn survival(key: Key) -> Survival {
    match key.below(8) {
        0..=2 => Survival::Kept,
        3..=4 => Survival::Dropped,
        5 => Survival::LengthOnly,
        _ => Survival::Torn,
    }
}

impl Store {
    /// Simulates a power loss. Returns a description of each lost change.
    pub fn lose_power(&mut self, key: Key) -> Vec<String> {
        let mut lost = self.lose_names(key.and(1));
        for (number, file) in &mut self.inodes {
            let file = Arc::make_mut(file);
            let changes = file.lose_changes(key.and(2).and(*number));
            let name = self.names.iter().find(|(_, inode)| *inode == number);
            match (changes, name) {
                (0, _) | (_, None) => {}
                (1, Some((name, _))) => lost.push(format!("a write to `{name}`")),
                (_, Some((name, _))) => lost.push(format!("{changes} writes to `{name}`")),
            }
        }
        self.restart();
        lost
    }

    /// Simulates a power loss after the disk has persisted all pending changes.
    pub fn keep_unsynced(&mut self) {
        for file in self.inodes.values_mut().map(Arc::make_mut) {
            file.sync();
        }
        self.sync_dir();
        self.restart();
    }

    /// Simulates a power loss that drops all unsynced changes.
    pub fn lose_unsynced(&mut self) {
        self.name_changes.clear();
        for file in self.inodes.values_mut().map(Arc::make_mut) {
            file.pending.clear();
        }
        self.restart();
    }

    /// Simulates a failed sync (row D5) that has persisted only some sectors. Afterwards no change
    /// is pending, and the visible bytes are unchanged.
    pub fn sync_torn(&mut self, name: &str, key: Key) -> Result<(), Error> {
        self.file_mut(name)?.lose_changes(key);
        Ok(())
    }

    /// Resets the visible state to the durable state.
    fn restart(&mut self) {
        for file in self.inodes.values_mut().map(Arc::make_mut) {
            file.live.clone_from(&file.durable);
        }
        self.names.clone_from(&self.durable_names);
        self.remove_orphans();
    }

    fn lose_names(&mut self, key: Key) -> Vec<String> {
        let mut lost = Vec::new();
        let as_journal = key.chance(500);
        let kept_first = key.and(1).upto(self.name_changes.len() as u64);
        for (nth, change) in (0..).zip(self.name_changes.drain(..)) {
            let kept = if as_journal {
                nth < kept_first
            } else {
                key.and(2).and(nth).chance(500)
            };
            if kept {
                change.apply(&mut self.durable_names)
            } else {
                lost.push(change.to_string())
            }
        }
        lost
    }
}

impl Inode {
    /// Keeps, drops or tears each pending change. Returns the number of changes not fully kept.
    fn lose_changes(&mut self, key: Key) -> usize {
        let durable = &mut self.durable;
        let mut lost = 0;
        for (nth, change) in (0..).zip(self.pending.drain(..)) {
            let key = key.and(nth);
            let survival = survival(key);
            lost += usize::from(survival != Survival::Kept);
            match (&change, survival) {
                (_, Survival::Kept) => change.apply(durable),
                (_, Survival::Dropped) | (Change::Truncate { .. }, Survival::LengthOnly) => {}
                (Change::Truncate { len }, Survival::Torn) => zero_tail(durable, *len, key.and(3)),
                (Change::Write { offset, data }, Survival::LengthOnly) => {
                    extend(durable, offset + data.len() as u64, key.and(1));
                }
                (Change::Write { offset, data }, Survival::Torn) => {
                    let growth = durable.len() as u64..offset + data.len() as u64;
                    tear(durable, *offset, data, key.and(2));
                    if !growth.is_empty() && key.and(4).chance(LAGGING_LENGTH_PERMILLE) {
                        durable.resize(lagging_length(growth, key.and(5)) as usize, 0);
                    }
                }
            }
        }
        lost
    }
}

/// Zeroes some sectors between `len` and the end of its page. A truncation on ext4 clears them in
/// place, and that write may reach the disk before the journal has the new length.
fn zero_tail(durable: &mut [u8], len: u64, key: Key) {
    let end = len.next_multiple_of(PAGE_BYTES).min(durable.len() as u64);
    for (nth, range) in (0..).zip(sectors(len, end.saturating_sub(len))) {
        if key.and(nth).chance(500) {
            durable[range.start as usize..range.end as usize].fill(0);
        }
    }
}

/// Chooses the old length of a growing file, or a page boundary before its new length.
fn lagging_length(growth: Range<u64>, key: Key) -> u64 {
    let first = growth.start / PAGE_BYTES;
    let page = first + key.below(growth.end.div_ceil(PAGE_BYTES) - first);
    (page * PAGE_BYTES).max(growth.start)
}

/// Keeps some sectors of a write.
fn tear(durable: &mut Vec<u8>, offset: u64, data: &[u8], key: Key) {
    let mut longest = 0;
    for (nth, range) in (0..).zip(sectors(offset, data.len() as u64)) {
        if key.and(nth).chance(500) {
            let part = (range.start - offset) as usize..(range.end - offset) as usize;
            extend(durable, range.start, key.and(nth).and(1));
            put(durable, range.start, &data[part]);
            longest = range.end;
        }
    }
    if key.chance(300) {
        extend(
            durable,
            longest.max(offset + data.len() as u64),
            key.and(u64::MAX),
        );
    }
}

/// Extends a file without writing: the new bytes are zeros, or random in some sectors.
fn extend(durable: &mut Vec<u8>, len: u64, key: Key) {
    let old = durable.len() as u64;
    if len <= old {
        return;
    }
    durable.resize(len as usize, 0);
    for (nth, range) in (0..).zip(sectors(old, len - old)) {
        let key = key.and(nth);
        if key.below(GARBAGE_IN) == 0 {
            garbage(&mut durable[range.start as usize..range.end as usize], key);
        }
    }
}

/// Fills `bytes` with random data.
pub fn garbage(bytes: &mut [u8], key: Key) {
    for (nth, part) in (0..).zip(bytes.chunks_mut(8)) {
        let word = key.and(nth).word().to_le_bytes();
        part.copy_from_slice(&word[..part.len()]);
    }
}

/// Splits a range of a file at sector boundaries.
fn sectors(offset: u64, len: u64) -> impl Iterator<Item = Range<u64>> {
    let end = offset + len;
    let mut start = offset;
    std::iter::from_fn(move || {
        let next = (start / SECTOR_BYTES + 1) * SECTOR_BYTES;
        let range = start..next.min(end);
        start = range.end;
        (range.start < range.end).then_some(range)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::collections::BTreeSet;

    fn synced() -> Store {
        let mut store = Store::default();
        store.create("log").unwrap();
        store.write("log", 0, Bytes::from(vec![1; 1000])).unwrap();
        store.sync("log").unwrap();
        store.sync_dir();
        store
    }

    fn after_power_loss(store: &Store, seed: u64) -> Store {
        let mut store = store.clone();
        store.lose_power(Key::new(seed, "test"));
        store
    }

    #[test]
    fn synced_data_is_never_changed() {
        let store = synced();
        for seed in 0..200 {
            assert_eq!(
                after_power_loss(&store, seed).durable("log"),
                Some(&[1; 1000][..])
            );
        }
        let mut store = store;
        store
            .write("log", 1000, Bytes::from(vec![2; 3000]))
            .unwrap();
        for seed in 0..200 {
            let after = after_power_loss(&store, seed);
            let log = after.durable("log").unwrap();
            assert!(log.len() >= 1000 && log[..1000] == [1; 1000]);
            assert_eq!(after.read("log", 0, 9999).unwrap(), log);
        }
    }

    #[test]
    fn unsynced_write_is_kept_dropped_or_torn() {
        let mut store = synced();
        store
            .write("log", 1000, Bytes::from(vec![2; 2000]))
            .unwrap();
        let mut seen = BTreeSet::new();
        for seed in 0..300 {
            let after = after_power_loss(&store, seed);
            let tail = &after.durable("log").unwrap()[1000..];
            let twos = tail.iter().filter(|byte| **byte == 2).count();
            let zeroes = tail.iter().filter(|byte| **byte == 0).count();
            seen.insert(match (tail.len(), twos, zeroes) {
                (0, ..) => "dropped",
                (2000, 2000, _) => "kept",
                (2000, 0, 2000) => "zeroes",
                (_, twos, zeroes) if twos > 0 && zeroes > 0 => "torn",
                _ => "other",
            });
        }
        let all = ["dropped", "kept", "other", "torn", "zeroes"];
        assert_eq!(seen, all.into_iter().collect());
    }

    #[test]
    fn later_write_may_survive_an_earlier_one() {
        let mut store = synced();
        store.write("log", 1024, Bytes::from(vec![2; 512])).unwrap();
        store.write("log", 1536, Bytes::from(vec![3; 512])).unwrap();
        let reordered = (0..300).any(|seed| {
            let after = after_power_loss(&store, seed);
            let log = after.durable("log").unwrap();
            log.len() == 2048 && log[1024..1536] == [0; 512] && log[1536..] == [3; 512]
        });
        assert!(reordered);
    }

    #[test]
    fn unsynced_rename_may_survive_without_its_data() {
        let mut store = synced();
        store.create("tmp").unwrap();
        store.write("tmp", 0, Bytes::from(vec![4; 100])).unwrap();
        store.rename("tmp", "snap").unwrap();
        let mut seen = BTreeSet::new();
        for seed in 0..300 {
            let after = after_power_loss(&store, seed);
            let whole = |name: &str| after.durable(name).map(|bytes| bytes == [4; 100]);
            seen.insert((whole("tmp"), whole("snap")));
        }
        assert!(seen.contains(&(None, Some(false))), "name before data");
        assert!(seen.contains(&(None, Some(true))), "both");
        assert!(seen.contains(&(Some(true), None)), "rename lost");
        assert!(seen.contains(&(None, None)), "all lost");
    }

    #[test]
    fn writes_are_split_at_sector_boundaries() {
        let ranges: Vec<_> = sectors(500, 600).collect();
        assert_eq!(ranges, [500..512, 512..1024, 1024..1100]);
        assert_eq!(sectors(512, 0).count(), 0);
    }
}
