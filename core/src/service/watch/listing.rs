//! Cursors over the watches, for listings that take many steps. Each call costs a few lookups, and
//! a cursor stays valid whatever changes between two calls. Paths are in the order of their ids.

use super::{Modes, PathId, WatchTable};
use crate::base::ConnId;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The watches of one connection on one path.
#[derive(Clone, Copy, Debug)]
pub struct ListedWatch<'a> {
    pub id: PathId,
    pub path: &'a Arc<str>,
    pub conn: ConnId,
    /// Whether ZooKeeper would keep one of these watches in `dataWatches`, the only table it lists.
    pub is_data: bool,
}

impl WatchTable {
    /// The watch that follows `after`, or the first one, ordered by path and then by connection.
    pub fn watch_after(&self, after: Option<(PathId, ConnId)>) -> Option<ListedWatch<'_>> {
        self.paths
            .range(after.map_or(0, |(id, _)| id)..)
            .find_map(|(&id, watched)| {
                let listed = after.and_then(|(last, conn)| (last == id).then_some(conn));
                watched.watchers.after(listed).map(|watcher| ListedWatch {
                    id,
                    path: &watched.path,
                    conn: watcher.conn,
                    is_data: watcher.modes.has(Modes::IN_DATA),
                })
            })
    }

    /// Returns a connection's next watch after the path `after`, or its first watch if `after` is
    /// `None`.
    pub fn watch_of(&self, conn: ConnId, after: Option<PathId>) -> Option<ListedWatch<'_>> {
        let paths = &self.clients.get(&conn)?.paths;
        let &id = paths
            .range((after.map_or(Unbounded, Excluded), Unbounded))
            .next()?;
        Some(ListedWatch {
            id,
            path: &self.paths.get(&id)?.path,
            conn,
            is_data: self.modes(conn, id).has(Modes::IN_DATA),
        })
    }
}
