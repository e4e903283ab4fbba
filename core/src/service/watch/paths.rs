//! Slab storage for the watched paths. Each has a slot number, and can be found by its id.
//!
//! Paths that are first watched together tend to get adjacent slots, so registering, listing and
//! removing a client's watches reads adjacent memory. Nothing depends on the iteration order of a
//! hash table.

use super::PathId;
use super::watchers::Watchers;
use hashbrown::HashTable;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

/// Slots per chunk. A chunk is freed with its last path.
const CHUNK_SLOTS: usize = 32;

/// Number of shards of the index. A hash table is resized in one step, so many small tables spread
/// that cost over time.
const TABLES: usize = 64;

/// The capacity up to which a shard does not shrink, so that reconnecting clients cause no rehashing.
const TABLE_KEPT: usize = 1024;

/// The number of a slot. It is reused once its path is no longer watched.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct PathNumber(pub u32);

#[derive(Clone, Debug)]
pub(super) struct WatchedPath {
    pub id: PathId,
    pub path: Arc<str>,
    /// Never empty.
    pub watchers: Watchers,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    /// Empty while the chunk has no path.
    slots: Vec<Option<WatchedPath>>,
    used: usize,
}

#[derive(Clone, Debug)]
pub(super) struct WatchedPaths {
    chunks: Vec<Chunk>,
    free: Vec<PathNumber>,
    /// Pairs of the lowest bits of an id and a slot number.
    by_id: Vec<HashTable<(u32, PathNumber)>>,
}

fn table_of(id: PathId) -> usize {
    (id >> 64) as usize % TABLES
}

/// Widens a hash to 64 bits, because a table uses both the lowest and the highest bits.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl PathNumber {
    fn chunk(self) -> usize {
        self.0 as usize / CHUNK_SLOTS
    }

    fn slot(self) -> usize {
        self.0 as usize % CHUNK_SLOTS
    }
}

impl WatchedPaths {
    pub fn new() -> WatchedPaths {
        WatchedPaths {
            chunks: Vec::new(),
            free: Vec::new(),
            by_id: vec![HashTable::new(); TABLES],
        }
    }

    pub fn is_empty(&self) -> bool {
        self.free.len() == self.chunks.len() * CHUNK_SLOTS
    }

    pub fn find(&self, id: PathId) -> Option<PathNumber> {
        let hash = id as u32;
        let same = |entry: &(u32, PathNumber)| entry.0 == hash && self[entry.1].id == id;
        let found = self.by_id[table_of(id)].find(widen(hash), same);
        found.map(|(_, number)| *number)
    }

    pub fn get(&self, id: PathId) -> Option<&WatchedPath> {
        self.find(id).map(|number| &self[number])
    }

    /// The paths from this number on.
    pub fn starting_at(
        &self,
        first: PathNumber,
    ) -> impl Iterator<Item = (PathNumber, &WatchedPath)> + use<'_> {
        (first.chunk()..self.chunks.len())
            .flat_map(|chunk| (chunk * CHUNK_SLOTS..).zip(&self.chunks[chunk].slots))
            .filter_map(|(number, slot)| Some((PathNumber(number as u32), slot.as_ref()?)))
            .skip_while(move |(number, _)| *number < first)
    }

    /// Adds a path that is not watched yet. The caller adds its first watcher.
    pub fn insert(&mut self, id: PathId, path: Arc<str>) -> PathNumber {
        if self.free.is_empty() {
            let first = (self.chunks.len() * CHUNK_SLOTS) as u32;
            self.free
                .extend((first..first + CHUNK_SLOTS as u32).rev().map(PathNumber));
            self.chunks.push(Chunk::default());
        }
        let number = self.free.pop().expect("a slot is free");
        let chunk = &mut self.chunks[number.chunk()];
        chunk.slots.resize_with(CHUNK_SLOTS, || None);
        chunk.slots[number.slot()] = Some(WatchedPath {
            id,
            path,
            watchers: Watchers::new(),
        });
        chunk.used += 1;
        let hash = id as u32;
        self.by_id[table_of(id)].insert_unique(widen(hash), (hash, number), |entry| widen(entry.0));
        number
    }

    pub fn remove(&mut self, number: PathNumber) {
        let chunk = &mut self.chunks[number.chunk()];
        let id = chunk.slots[number.slot()]
            .take()
            .expect("the path is watched")
            .id;
        chunk.used -= 1;
        if chunk.used == 0 {
            chunk.slots = Vec::new();
        }
        self.free.push(number);
        let table = &mut self.by_id[table_of(id)];
        let entry = table.find_entry(widen(id as u32), |(_, found)| *found == number);
        entry.expect("every path is found by its id").remove();
        if table.capacity() > TABLE_KEPT && table.len() < table.capacity() / 8 {
            table.shrink_to(2 * table.len(), |entry| widen(entry.0));
        }
        if self.chunks.len() > 1 && self.is_empty() {
            self.chunks = Vec::new();
            self.free = Vec::new();
        }
    }
}

impl Index<PathNumber> for WatchedPaths {
    type Output = WatchedPath;

    fn index(&self, number: PathNumber) -> &WatchedPath {
        let slot = &self.chunks[number.chunk()].slots[number.slot()];
        slot.as_ref().expect("the path is watched")
    }
}

impl IndexMut<PathNumber> for WatchedPaths {
    fn index_mut(&mut self, number: PathNumber) -> &mut WatchedPath {
        let slot = &mut self.chunks[number.chunk()].slots[number.slot()];
        slot.as_mut().expect("the path is watched")
    }
}
