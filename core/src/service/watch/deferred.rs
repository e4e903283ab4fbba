//! Watches that a connection has set while it was behind on notifications. Older events must not
//! fire them, so each becomes active when the connection's cursor reaches the watch's *start*: the
//! number of the first event after the read.

use super::{Modes, PathId};
use crate::base::{ConnId, Inventory, Owner};
use std::collections::{BTreeMap, BTreeSet};

/// A key that orders a connection's watches by start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ByStart {
    conn: ConnId,
    start: u64,
    id: PathId,
}

/// A key that orders a connection's watches by path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ByPath {
    conn: ConnId,
    id: PathId,
    start: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DeferredWatches {
    by_start: BTreeMap<ByStart, Modes>,
    by_path: BTreeSet<ByPath>,
}

impl DeferredWatches {
    pub fn push(&mut self, conn: ConnId, start: u64, id: PathId, modes: Modes) {
        self.by_start
            .entry(ByStart { conn, start, id })
            .or_insert(modes)
            .0 |= modes.0;
        self.by_path.insert(ByPath { conn, id, start });
    }

    /// Removes a watch that starts at the event `next` or earlier.
    pub fn pop(&mut self, conn: ConnId, next: u64) -> Option<(PathId, Modes)> {
        let key = |start, id| ByStart { conn, start, id };
        let due = key(0, 0)..=key(next, PathId::MAX);
        let (&ByStart { start, id, .. }, &modes) = self.by_start.range(due).next()?;
        self.by_start.remove(&ByStart { conn, start, id });
        self.by_path.remove(&ByPath { conn, id, start });
        Some((id, modes))
    }

    /// The earliest start of a connection's watches.
    pub fn first_start(&self, conn: ConnId) -> Option<u64> {
        let key = |start, id| ByStart { conn, start, id };
        let own = key(0, 0)..=key(u64::MAX, PathId::MAX);
        self.by_start.range(own).next().map(|(key, _)| key.start)
    }

    /// The earliest start of a connection's watches of one path.
    pub fn first_start_of(&self, conn: ConnId, id: PathId) -> Option<u64> {
        let key = |start| ByPath { conn, id, start };
        let starts = key(0)..=key(u64::MAX);
        self.by_path.range(starts).next().map(|key| key.start)
    }

    pub fn add_to(&self, inventory: &mut Inventory) {
        let owner = |key: ByPath| Owner::Conn(key.conn);
        inventory.add("watches.deferred", owner, &self.by_path);
    }
}
