//! The watched paths, in the order in which they were first watched.
//!
//! Registering, listing and removing a client's watches therefore reads adjacent memory. Nothing
//! depends on the iteration order of a hash table.

use super::PathId;
use super::watchers::Watchers;
use hashbrown::HashTable;
use std::collections::BTreeMap;
use std::ops::Index;
use std::sync::Arc;

/// Number of shards of the index. A hash table is resized in one step, so many small tables spread
/// that cost over time.
const TABLES: usize = 64;

/// Numbers the watched paths. A path gets a new number when it is watched again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct PathNumber(pub u64);

#[derive(Clone, Debug)]
pub(super) struct WatchedPath {
    /// The halves of the path's id, because a `u128` would add padding.
    id: [u64; 2],
    pub path: Arc<str>,
    /// Never empty.
    pub watchers: Watchers,
}

impl WatchedPath {
    pub fn id(&self) -> PathId {
        PathId::from(self.id[0]) << 64 | PathId::from(self.id[1])
    }
}

#[derive(Clone, Debug)]
pub(super) struct WatchedPaths {
    by_number: BTreeMap<PathNumber, WatchedPath>,
    /// Pairs of the lower half of an id and a number.
    by_id: Vec<HashTable<(u64, PathNumber)>>,
    next: PathNumber,
}

fn table_of(id: PathId) -> usize {
    (id >> 64) as usize % TABLES
}

impl WatchedPaths {
    pub fn new() -> WatchedPaths {
        WatchedPaths {
            by_number: BTreeMap::new(),
            by_id: vec![HashTable::new(); TABLES],
            next: PathNumber(0),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    pub fn find(&self, id: PathId) -> Option<(PathNumber, &WatchedPath)> {
        self.by_id[table_of(id)]
            .iter_hash(id as u64)
            .filter(|(hash, _)| *hash == id as u64)
            .map(|(_, number)| (*number, &self[*number]))
            .find(|(_, watched)| watched.id() == id)
    }

    pub fn get(&self, id: PathId) -> Option<&WatchedPath> {
        self.find(id).map(|(_, watched)| watched)
    }

    pub fn at_mut(&mut self, number: PathNumber) -> &mut WatchedPath {
        self.by_number
            .get_mut(&number)
            .expect("the path is watched")
    }

    /// The paths from this number on.
    pub fn starting_at(
        &self,
        first: PathNumber,
    ) -> impl Iterator<Item = (PathNumber, &WatchedPath)> + use<'_> {
        self.by_number
            .range(first..)
            .map(|(number, watched)| (*number, watched))
    }

    /// Adds a path that is not watched yet. The caller adds its first watcher.
    pub fn insert(&mut self, id: PathId, path: &str) -> (PathNumber, &mut WatchedPath) {
        let number = self.next;
        self.next.0 += 1;
        self.by_id[table_of(id)].insert_unique(id as u64, (id as u64, number), |(hash, _)| *hash);
        let watched = WatchedPath {
            id: [(id >> 64) as u64, id as u64],
            path: path.into(),
            watchers: Watchers::new(),
        };
        (number, self.by_number.entry(number).or_insert(watched))
    }

    pub fn remove(&mut self, number: PathNumber) {
        let watched = self.by_number.remove(&number);
        let id = watched.expect("the path is watched").id();
        let table = &mut self.by_id[table_of(id)];
        let entry = table.find_entry(id as u64, |(_, found)| *found == number);
        entry.expect("every path is found by its id").remove();
        if table.len() < table.capacity() / 8 {
            table.shrink_to(2 * table.len(), |(hash, _)| *hash);
        }
    }
}

impl Index<PathNumber> for WatchedPaths {
    type Output = WatchedPath;

    fn index(&self, number: PathNumber) -> &WatchedPath {
        &self.by_number[&number]
    }
}
