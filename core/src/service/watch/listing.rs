//! Cursors over the watches, for listings that take many steps. Each item costs a few lookups, and
//! a cursor stays valid whatever changes between two calls. Paths are in the order of their numbers.

use super::watchers::Watcher;
use super::{Modes, PathId, PathNumber, WatchTable};
use crate::base::ConnId;
use std::iter::successors;
use std::sync::Arc;

/// The watches of one connection on one path.
#[derive(Clone, Copy, Debug)]
pub struct ListedWatch<'a> {
    pub number: PathNumber,
    pub id: PathId,
    pub path: &'a Arc<str>,
    pub conn: ConnId,
    /// Whether ZooKeeper would keep one of these watches in `dataWatches`, the only table it lists.
    pub is_data: bool,
}

/// The number of watches in ZooKeeper's `dataWatches`, and of the connections and paths that have
/// one. Those of a closed connection count until they are removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WatchCounts {
    pub connections: usize,
    pub paths: usize,
    pub watches: usize,
}

impl WatchTable {
    pub fn data_counts(&self) -> WatchCounts {
        self.counts.data
    }

    /// The watches that follow `after`, or all, ordered by path and then by connection.
    pub fn watches_after(
        &self,
        after: Option<(PathNumber, ConnId)>,
    ) -> impl Iterator<Item = ListedWatch<'_>> + use<'_> {
        self.paths
            .starting_at(after.map_or_default(|(number, _)| number))
            .flat_map(move |(number, watched)| {
                let listed = after.and_then(|(last, conn)| (last == number).then_some(conn));
                let next = |last: &Watcher| watched.watchers.after(Some(last.conn));
                successors(watched.watchers.after(listed), next).map(move |watcher| ListedWatch {
                    number,
                    id: watched.id,
                    path: &watched.path,
                    conn: watcher.conn,
                    is_data: watcher.modes.has(Modes::IN_DATA),
                })
            })
    }

    /// A connection's watches after the path `after`, or all of them.
    pub fn watches_of(
        &self,
        conn: ConnId,
        after: Option<PathNumber>,
    ) -> impl Iterator<Item = ListedWatch<'_>> + use<'_> {
        self.clients
            .get(&conn)
            .into_iter()
            .flat_map(move |client| client.paths.after(after))
            .filter_map(move |number| {
                let watched = &self.paths[number];
                Some(ListedWatch {
                    number,
                    id: watched.id,
                    path: &watched.path,
                    conn,
                    is_data: watched.watchers.modes(conn)?.has(Modes::IN_DATA),
                })
            })
    }
}
