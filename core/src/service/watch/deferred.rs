//! Watches that a connection has set while it was behind on notifications. Older events must not
//! fire them, so each becomes active when the connection's cursor reaches the watch's *start*: the
//! number of the first event after the read.

use super::{Modes, PathId};
use crate::base::{ConnId, Inventory, Owner};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub(super) struct DeferredWatches {
    by_start: BTreeMap<(ConnId, u64, PathId), Modes>,
    by_path: BTreeSet<(ConnId, PathId, u64)>,
}

impl DeferredWatches {
    pub fn push(&mut self, conn: ConnId, start: u64, id: PathId, modes: Modes) {
        self.by_start.entry((conn, start, id)).or_insert(modes).0 |= modes.0;
        self.by_path.insert((conn, id, start));
    }

    /// Removes a watch that starts at the event `next` or earlier.
    pub fn pop(&mut self, conn: ConnId, next: u64) -> Option<(PathId, Modes)> {
        let due = (conn, 0, 0)..=(conn, next, PathId::MAX);
        let (&(_, start, id), &modes) = self.by_start.range(due).next()?;
        self.by_start.remove(&(conn, start, id));
        self.by_path.remove(&(conn, id, start));
        Some((id, modes))
    }

    pub fn contains(&self, conn: ConnId, id: PathId) -> bool {
        let starts = (conn, id, 0)..=(conn, id, u64::MAX);
        self.by_path.range(starts).next().is_some()
    }

    pub fn add_to(&self, inventory: &mut Inventory) {
        let owner = |(conn, _, _)| Owner::Conn(conn);
        inventory.add("watches.deferred", owner, &self.by_path);
    }
}
