//! The watches of the connections of one server.
//!
//! As in ZooKeeper there are two tables: *data* (set by exists and getData) and *child* (set by
//! getChildren). A persistent watch is in both, a recursive one only in *data*. A watch belongs to
//! a connection and is removed with it. [`delivery`] turns the events of applied transactions into
//! notifications.
//!
//! Invariants:
//!
//! * The memory of all watches has a cap, within which the pool's rule of fairness applies
//!   ([`fair_room`]). No other use of memory can cause the rejection of a watch.
//! * An event costs one pass over its path, however many of its ancestors are watched, because
//!   paths are looked up by an incremental hash ([`PathId`]).
//! * Long lists are registered in batches ([`SetWatchesProgress`]), and the watches of a closed
//!   connection are removed in batches ([`WatchTable::clean_up`]), so that other clients are not
//!   blocked.
//!
//! In ZooKeeper: `WatchManager`, `WatcherMode` and `DataTree.setWatches`.

mod deferred;
pub mod delivery;
mod listing;
mod path_set;
mod paths;
mod watchers;

pub use listing::{ListedWatch, WatchCounts};
pub use paths::PathNumber;

use crate::base::fair_queue::client_key;
use crate::base::limits::{
    RECURSIVE_WATCH_BYTES, WATCH_BYTES, WATCHED_PATH_BYTES, WATCHES_PER_STEP, WatchLimits,
};
use crate::base::memory::fair_room;
use crate::base::work::{self, Meter};
use crate::base::{ConnId, Zxid};
use crate::base::{Inventory, Owner};
use crate::proto::{AddWatchMode, EventType, SetWatches, WatcherEvent, WatcherType};
use crate::service::tree::PathHasher;
use deferred::DeferredWatches;
use delivery::EventLog;
use path_set::PathSet;
use paths::{WatchedPath, WatchedPaths};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, DefaultHasher, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use watchers::{Change, Watcher, Watchers};

/// One of the two tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatchKind {
    /// Set by exists and getData.
    Data,
    Child,
}

/// The watches that one connection has on one path, as a bit set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Modes(u8);

impl Modes {
    /// This and `CHILD` are one-shot watches.
    const DATA: Modes = Modes(1);
    const CHILD: Modes = Modes(2);
    const PERSISTENT: Modes = Modes(4);
    /// Also fires for every descendant.
    const RECURSIVE: Modes = Modes(8);
    const ONCE: Modes = Modes(1 | 2);
    const ALL: Modes = Modes(15);
    /// The modes that belong to each table.
    const IN_DATA: Modes = Modes(1 | 4 | 8);
    const IN_CHILD: Modes = Modes(2 | 4);

    fn has(self, any_of: Modes) -> bool {
        self.0 & any_of.0 != 0
    }

    fn of(kind: WatcherType) -> Modes {
        match kind {
            WatcherType::Children => Modes::CHILD,
            WatcherType::Data => Modes::DATA,
            WatcherType::Any => Modes::ALL,
            WatcherType::Persistent => Modes::PERSISTENT,
            WatcherType::PersistentRecursive => Modes::RECURSIVE,
        }
    }

    /// The number of tables that these modes belong to.
    fn tables(self) -> usize {
        usize::from(self.has(Modes::IN_DATA)) + usize::from(self.has(Modes::IN_CHILD))
    }
}

/// The last changes of a node, for [`WatchTable::set_watches`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeZxids {
    pub mzxid: Zxid,
    pub pzxid: Zxid,
    /// Whether the client has READ permission, which it needs to learn of changes.
    pub is_readable: bool,
}

/// Identifies a path by its hash under a secret key. At 128 bits, collisions are negligible.
pub type PathId = u128;

/// Hashes a path incrementally, so that one pass also yields the ids of all its ancestors.
#[derive(Clone, Debug)]
struct IdHasher([DefaultHasher; 2]);

impl IdHasher {
    fn new(hash_key: u64) -> IdHasher {
        IdHasher([hash_key, !hash_key].map(|key| PathHasher(key).build_hasher()))
    }

    fn push(&mut self, text: &str) {
        self.0
            .iter_mut()
            .for_each(|half| half.write(text.as_bytes()));
    }

    fn id(&self) -> PathId {
        let [high, low] = self.0.each_ref().map(DefaultHasher::finish);
        u128::from(high) << 64 | u128::from(low)
    }
}

/// What one connection watches.
#[derive(Clone, Debug)]
struct Client {
    /// The [`client_key`] of its address.
    addr: IpAddr,
    paths: PathSet,
    /// The memory that its watches would use if no other connection watched the same paths.
    bytes: usize,
    /// The number of its watches in the data table.
    data_watches: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    /// Number of watches in both tables.
    len: usize,
    data: WatchCounts,
}

impl Counts {
    /// Replaces the active modes of a watcher, which were `before`. `None` removes the watcher.
    fn update(
        &mut self,
        client: &mut Client,
        watchers: &mut Watchers,
        before: Watcher,
        after: Option<Modes>,
    ) {
        watchers.replace(before, after);
        let after = after.unwrap_or(Modes(0));
        self.len = self.len + after.tables() - before.modes.tables();
        let of_path = || watchers.count_fired_by(Change::Data);
        match (before.modes.has(Modes::IN_DATA), after.has(Modes::IN_DATA)) {
            (false, true) => {
                client.data_watches += 1;
                self.data.watches += 1;
                self.data.connections += usize::from(client.data_watches == 1);
                self.data.paths += usize::from(of_path() == 1);
            }
            (true, false) => {
                client.data_watches -= 1;
                self.data.watches -= 1;
                self.data.connections -= usize::from(client.data_watches == 0);
                self.data.paths -= usize::from(of_path() == 0);
            }
            (false, false) | (true, true) => {}
        }
    }
}

/// A watch was not registered, because it would exceed [`WatchLimits`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TooManyWatches;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct RecursiveWatch {
    path_len: usize,
    id: PathId,
    conn: ConnId,
}

#[derive(Clone, Debug)]
pub struct WatchTable {
    limits: WatchLimits,
    hasher: IdHasher,
    paths: WatchedPaths,
    /// The recursive watches, ordered by path length. An event checks only those ancestors of its
    /// path that have one of these lengths.
    recursive: BTreeSet<RecursiveWatch>,
    clients: BTreeMap<ConnId, Client>,
    /// Closed connections whose watches are to be removed.
    closed: Vec<ConnId>,
    /// [`Client::bytes`] of all connections from an address.
    addr_bytes: BTreeMap<IpAddr, usize>,
    /// The memory used by all watches, in bytes.
    bytes: usize,
    counts: Counts,
    /// Watches that were rejected since the start.
    rejected: u64,
    deferred: DeferredWatches,
    log: EventLog,
    meter: Meter,
}

/// How far a setWatches request has been processed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SetWatchesProgress(usize);

impl WatchTable {
    /// Creates an empty table. `hash_key` is the path hashing key from the configuration.
    pub fn new(limits: WatchLimits, hash_key: u64, meter: Meter) -> WatchTable {
        WatchTable {
            limits,
            hasher: IdHasher::new(hash_key),
            paths: WatchedPaths::new(),
            recursive: BTreeSet::new(),
            clients: BTreeMap::new(),
            closed: Vec::new(),
            addr_bytes: BTreeMap::new(),
            bytes: 0,
            counts: Counts::default(),
            rejected: 0,
            deferred: DeferredWatches::default(),
            log: EventLog::default(),
            meter,
        }
    }

    /// The memory used by all watches, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many watches were rejected since the start.
    pub fn rejected(&self) -> u64 {
        self.rejected
    }

    fn id(&self, path: &str) -> PathId {
        self.meter.charge(work::LOOKUP + path.len());
        let mut hasher = self.hasher.clone();
        hasher.push(path);
        hasher.id()
    }

    /// Registers a connection, so that it can set watches.
    pub fn add_conn(&mut self, conn: ConnId, addr: IpAddr) {
        let client = Client {
            addr: client_key(addr),
            paths: PathSet::default(),
            bytes: 0,
            data_watches: 0,
        };
        self.clients.insert(conn, client);
    }

    /// Adds a one-shot watch. Adding it again changes nothing.
    pub fn add(
        &mut self,
        conn: ConnId,
        path: &Arc<str>,
        kind: WatchKind,
    ) -> Result<(), TooManyWatches> {
        let modes = match kind {
            WatchKind::Data => Modes::DATA,
            WatchKind::Child => Modes::CHILD,
        };
        self.insert(conn, path, modes)
    }

    /// Adds a watch that stays until it is removed.
    pub fn add_persistent(
        &mut self,
        conn: ConnId,
        path: &Arc<str>,
        mode: AddWatchMode,
    ) -> Result<(), TooManyWatches> {
        let modes = match mode {
            AddWatchMode::Persistent => Modes::PERSISTENT,
            AddWatchMode::PersistentRecursive => Modes::RECURSIVE,
        };
        self.insert(conn, path, modes)
    }

    fn insert(
        &mut self,
        conn: ConnId,
        path: &Arc<str>,
        modes: Modes,
    ) -> Result<(), TooManyWatches> {
        let id = self.id(path);
        // Searching the tables takes most of the time, so adding a watch that already exists is
        // charged as much work as adding a new one.
        self.meter.charge(work::CHANGE);
        let client = self
            .clients
            .get_mut(&conn)
            .expect("the connection is registered");
        let recursive = RecursiveWatch {
            path_len: path.len(),
            id,
            conn,
        };
        let known = self.paths.find(id);
        let active = known.and_then(|number| self.paths[number].watchers.modes(conn));
        let is_new = active.is_none();
        // The connection is charged for a path that others watch too, but the table is not.
        let mut alone = 0;
        let mut more = 0;
        if is_new {
            alone += path_bytes(path) + WATCH_BYTES;
            more += if known.is_some() { WATCH_BYTES } else { alone };
        }
        if modes == Modes::RECURSIVE && !self.recursive.contains(&recursive) {
            alone += RECURSIVE_WATCH_BYTES;
            more += RECURSIVE_WATCH_BYTES;
        }
        if more > 0 {
            let entry = self.addr_bytes.entry(client.addr);
            let of_addr = match &entry {
                Entry::Occupied(bytes) => *bytes.get(),
                Entry::Vacant(_) => 0,
            };
            let cap = self.limits.bytes;
            if more > fair_room(cap, cap - self.bytes, of_addr, client.bytes) {
                self.rejected += 1;
                return Err(TooManyWatches);
            }
            client.bytes += alone;
            *entry.or_default() += alone;
            self.bytes += more;
        }
        let number = known.unwrap_or_else(|| self.paths.insert(id, path.clone()));
        if is_new {
            if client.paths.is_empty() {
                self.log.add_watcher(conn);
            }
            client.paths.insert(number);
        }
        let before = Watcher {
            conn,
            modes: active.unwrap_or(Modes(0)),
        };
        let mut after = before.modes;
        if self.log.is_behind(conn) {
            self.deferred.push(conn, self.log.end(), id, modes);
        } else {
            after.0 |= modes.0;
        }
        self.counts.update(
            client,
            &mut self.paths[number].watchers,
            before,
            Some(after),
        );
        if modes == Modes::RECURSIVE {
            self.recursive.insert(recursive);
        }
        Ok(())
    }

    /// Activates the deferred watches of a connection whose next event has this number.
    fn activate(&mut self, conn: ConnId, next: u64) {
        while let Some((id, modes)) = self.deferred.pop(conn, next) {
            let number = self
                .paths
                .find(id)
                .expect("a deferred watch keeps its path");
            let watchers = &mut self.paths[number].watchers;
            let active = watchers
                .modes(conn)
                .expect("a deferred watch keeps its watcher");
            let before = Watcher {
                conn,
                modes: active,
            };
            let client = self
                .clients
                .get_mut(&conn)
                .expect("a watcher's connection is registered");
            self.counts
                .update(client, watchers, before, Some(Modes(active.0 | modes.0)));
            self.log.follow_path(conn, id, modes);
        }
    }

    /// Removes these modes at a path from a connection. Returns false if none were set.
    fn take(&mut self, id: PathId, conn: ConnId, modes: Modes) -> bool {
        self.paths
            .find(id)
            .is_some_and(|number| self.take_at(number, conn, modes))
    }

    fn take_at(&mut self, number: PathNumber, conn: ConnId, modes: Modes) -> bool {
        let WatchedPath { id, path, watchers } = &mut self.paths[number];
        let id = *id;
        let Some(before) = watchers.modes(conn) else {
            return false;
        };
        let recursive = RecursiveWatch {
            path_len: path.len(),
            id,
            conn,
        };
        let path_bytes = path_bytes(path);
        let after = Modes(before.0 & !modes.0);
        let mut refund = 0;
        if before.has(Modes::RECURSIVE)
            && !after.has(Modes::RECURSIVE)
            && self.recursive.remove(&recursive)
        {
            refund += RECURSIVE_WATCH_BYTES;
            self.bytes -= RECURSIVE_WATCH_BYTES;
        }
        let client = self
            .clients
            .get_mut(&conn)
            .expect("a watcher's connection is registered");
        let is_left = after != Modes(0) || self.deferred.first_start_of(conn, id).is_some();
        let watcher = Watcher {
            conn,
            modes: before,
        };
        self.counts
            .update(client, watchers, watcher, is_left.then_some(after));
        if !is_left {
            self.meter.charge(work::CHANGE);
            client.paths.remove(number);
            refund += path_bytes + WATCH_BYTES;
            self.bytes -= WATCH_BYTES;
        }
        client.bytes -= refund;
        let of_addr = self
            .addr_bytes
            .get_mut(&client.addr)
            .expect("a watcher's address is accounted for");
        *of_addr -= refund;
        if *of_addr == 0 {
            self.addr_bytes.remove(&client.addr);
        }
        if watchers.is_empty() {
            self.paths.remove(number);
            self.bytes -= path_bytes;
        }
        before != after
    }

    /// Removes a connection's watches of this type at exactly this path. Returns false if there are
    /// none.
    pub fn remove(&mut self, conn: ConnId, path: &str, kind: WatcherType) -> bool {
        self.take(self.id(path), conn, Modes::of(kind))
    }

    /// True when the connection has a watch of this type at exactly this path.
    pub fn contains(&self, conn: ConnId, path: &str, kind: WatcherType) -> bool {
        self.modes(conn, self.id(path)).has(Modes::of(kind))
    }

    fn modes(&self, conn: ConnId, id: PathId) -> Modes {
        self.paths
            .get(id)
            .and_then(|watched| watched.watchers.modes(conn))
            .unwrap_or(Modes(0))
    }

    /// Schedules the watches of a closed connection for removal by [`WatchTable::clean_up`]
    /// (ZOOKEEPER-3131). The connection gets no further notifications.
    pub fn remove_conn(&mut self, conn: ConnId) {
        self.log.remove_watcher(conn);
        self.activate(conn, u64::MAX);
        match self.clients.get(&conn) {
            Some(client) if client.paths.is_empty() => drop(self.clients.remove(&conn)),
            Some(_) => self.closed.push(conn),
            None => {}
        }
    }

    /// Removes a limited number of watches of closed connections.
    pub fn clean_up(&mut self) {
        for _ in 0..WATCHES_PER_STEP {
            let Some(conn) = self.closed.last().copied() else {
                return;
            };
            match self
                .clients
                .get(&conn)
                .and_then(|client| client.paths.last())
            {
                Some(number) => drop(self.take_at(number, conn, Modes::ALL)),
                None => {
                    self.clients.remove(&conn);
                    self.closed.pop();
                }
            }
        }
    }

    /// True while watches of closed connections are left.
    pub fn needs_clean_up(&self) -> bool {
        !self.closed.is_empty()
    }

    /// Registers the next batch of a client's watches after a reconnect, at most
    /// [`WATCHES_PER_STEP`]. Watches whose change the client has missed fire immediately, and their
    /// events are returned in list order. Returns `None` once no watches are left. Each watch is
    /// compared with the current tree, so transactions may be applied between two calls.
    ///
    /// | list | the node does not exist | the node exists |
    /// |---|---|---|
    /// | data | fires: deleted | fires if `mzxid` is newer: changed; else registered |
    /// | exist | registered | fires: created |
    /// | child | fires: deleted | fires if `pzxid` is newer: children changed; else registered |
    /// | persistent, recursive | registered | registered |
    ///
    /// Changes to a node that the client may not read are not reported.
    pub fn set_watches(
        &mut self,
        conn: ConnId,
        lists: &SetWatches,
        progress: &mut SetWatchesProgress,
        lookup: impl Fn(&str) -> Option<NodeZxids>,
    ) -> Result<Option<Vec<WatcherEvent>>, TooManyWatches> {
        let since = lists.relative_zxid;
        let mut missed = Vec::new();
        let mut missed_at = |kind, path: &Arc<str>| {
            let path = path.clone();
            missed.push(WatcherEvent { kind, path });
            Ok(())
        };
        let mut done = progress.0;
        let all = [
            (List::Data, &lists.data),
            (List::Exist, &lists.exist),
            (List::Child, &lists.child),
            (List::Persistent, &lists.persistent),
            (List::Recursive, &lists.recursive),
        ];
        let mut left = all
            .into_iter()
            .flat_map(|(list, paths)| {
                let skipped = done.min(paths.len());
                done -= skipped;
                paths[skipped..].iter().map(move |path| (list, path))
            })
            .take(WATCHES_PER_STEP)
            .peekable();
        if left.peek().is_none() {
            return Ok(None);
        }
        for (list, path) in left {
            progress.0 += 1;
            match (list, lookup(path)) {
                (List::Data | List::Child, None) => missed_at(EventType::NodeDeleted, path),
                (List::Data | List::Exist, Some(node)) if !node.is_readable => {
                    self.add(conn, path, WatchKind::Data)
                }
                (List::Child, Some(node)) if !node.is_readable => {
                    self.add(conn, path, WatchKind::Child)
                }
                (List::Data, Some(node)) if node.mzxid.to_wire() > since => {
                    missed_at(EventType::NodeDataChanged, path)
                }
                (List::Child, Some(node)) if node.pzxid.to_wire() > since => {
                    missed_at(EventType::NodeChildrenChanged, path)
                }
                (List::Exist, Some(_)) => missed_at(EventType::NodeCreated, path),
                (List::Data, Some(_)) | (List::Exist, None) => {
                    self.add(conn, path, WatchKind::Data)
                }
                (List::Child, Some(_)) => self.add(conn, path, WatchKind::Child),
                (List::Persistent, _) => self.add_persistent(conn, path, AddWatchMode::Persistent),
                (List::Recursive, _) => {
                    self.add_persistent(conn, path, AddWatchMode::PersistentRecursive)
                }
            }?;
        }
        Ok(Some(missed))
    }

    pub fn len(&self) -> usize {
        self.counts.len
    }

    pub fn is_empty(&self) -> bool {
        self.counts.len == 0
    }

    pub(crate) fn add_to(&self, inventory: &mut Inventory) {
        #[rustfmt::skip]
        let WatchTable {
            paths, recursive, clients, closed, addr_bytes, bytes, counts, log, limits: _, hasher: _,
            rejected: _, meter: _, deferred,
        } = self;
        for (_, path) in paths.starting_at(PathNumber(0)) {
            inventory.add(
                "watches.paths",
                |watcher: Watcher| Owner::Conn(watcher.conn),
                &Vec::from_iter(path.watchers.all()),
            );
            inventory.add_unowned_if("watches.paths", path.watchers.is_empty());
        }
        inventory.add(
            "watches.recursive",
            |watch: RecursiveWatch| Owner::Conn(watch.conn),
            recursive,
        );
        inventory.add("watches.clients", Owner::Conn, clients.keys());
        inventory.add("watches.closed", Owner::Conn, closed);
        inventory.add("watches.addr_bytes", Owner::Address, addr_bytes.keys());
        inventory.add_unowned_if("watches.bytes", paths.is_empty() && bytes + counts.len > 0);
        deferred.add_to(inventory);
        log.add_to(inventory);
    }
}

/// The lists of [`SetWatches`].
#[derive(Clone, Copy)]
enum List {
    Data,
    Exist,
    Child,
    Persistent,
    Recursive,
}

/// The memory used by a watched path, in addition to [`WATCH_BYTES`] for each connection.
fn path_bytes(path: &str) -> usize {
    path.len() + WATCHED_PATH_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::tree::{AclList, TreeEvent};

    const A: ConnId = ConnId(1);
    const B: ConnId = ConnId(2);
    /// A connection from outside the /64 prefix that `A` and `B` share.
    const C: ConnId = ConnId(3);

    impl WatchTable {
        /// Publishes and delivers an event. Returns the connections that are notified.
        fn trigger(&mut self, kind: EventType, path: &str) -> Vec<ConnId> {
            let path = path.into();
            let acl = Arc::new(AclList::new(&[]));
            self.publish(&TreeEvent { kind, path, acl }, Zxid(2), Zxid(1));
            let notified = |conn: &ConnId| self.pass_event(*conn).is_some();
            [A, B, C].into_iter().filter(notified).collect()
        }
    }

    fn table(limits: WatchLimits) -> WatchTable {
        let mut table = WatchTable::new(limits, 7, Meter::default());
        for (conn, addr) in [(A, "2001:db8::1"), (B, "2001:db8::2"), (C, "127.0.0.1")] {
            table.add_conn(conn, addr.parse().unwrap());
        }
        table
    }

    #[test]
    fn a_watch_fires_once_and_only_for_its_kind() {
        let mut w = table(WatchLimits::default());
        w.add(A, &"/n".into(), WatchKind::Data).unwrap();
        w.add(A, &"/n".into(), WatchKind::Data).unwrap();
        assert!(w.trigger(EventType::NodeChildrenChanged, "/n").is_empty());
        assert_eq!(w.trigger(EventType::NodeDataChanged, "/n"), [A]);
        assert!(w.trigger(EventType::NodeDataChanged, "/n").is_empty());
    }

    #[test]
    fn watches_are_removed_with_their_connection() {
        let mut w = table(WatchLimits::default());
        w.add(A, &"/n".into(), WatchKind::Data).unwrap();
        w.add(B, &"/n".into(), WatchKind::Data).unwrap();
        w.remove_conn(A);
        w.clean_up();
        assert_eq!(w.trigger(EventType::NodeCreated, "/n"), [B]);
        assert!(w.is_empty());
    }

    #[test]
    fn set_watches_fires_missed_changes_and_registers_the_rest() {
        let mut w = table(WatchLimits::default());
        let lists = SetWatches {
            relative_zxid: 5,
            data: vec!["/old".into(), "/new".into(), "/gone".into()],
            exist: vec!["/gone".into(), "/old".into()],
            child: vec!["/old".into(), "/new".into(), "/gone".into()],
            ..SetWatches::default()
        };
        let changed_at = |zxid| NodeZxids {
            is_readable: true,
            mzxid: Zxid(zxid),
            pzxid: Zxid(zxid),
        };
        let lookup = |path: &str| match path {
            "/old" => Some(changed_at(5)),
            "/new" => Some(changed_at(6)),
            _ => None,
        };
        let missed = set_watches(&mut w, &lists, lookup);
        let missed: Vec<_> = missed.iter().map(|e| (e.kind, &*e.path)).collect();
        let expected = [
            (EventType::NodeDataChanged, "/new"),
            (EventType::NodeDeleted, "/gone"),
            (EventType::NodeCreated, "/old"),
            (EventType::NodeChildrenChanged, "/new"),
            (EventType::NodeDeleted, "/gone"),
        ];
        assert_eq!(missed, expected);
        assert_eq!(w.len(), 3, "data and child of /old, existence of /gone");
    }

    /// Runs setWatches to completion and returns the events of all batches.
    fn set_watches(
        w: &mut WatchTable,
        lists: &SetWatches,
        lookup: impl Fn(&str) -> Option<NodeZxids>,
    ) -> Vec<WatcherEvent> {
        let mut progress = SetWatchesProgress::default();
        let mut missed = Vec::new();
        while let Some(events) = w.set_watches(A, lists, &mut progress, &lookup).unwrap() {
            missed.extend(events);
        }
        missed
    }

    #[test]
    fn long_lists_are_registered_and_removed_in_batches() {
        let mut w = table(WatchLimits::default());
        let paths = (0..2 * WATCHES_PER_STEP + 1).map(|i| format!("/{i}").into());
        let lists = SetWatches {
            exist: paths.collect(),
            ..SetWatches::default()
        };
        let mut progress = SetWatchesProgress::default();
        assert_eq!(
            w.set_watches(A, &lists, &mut progress, |_| None),
            Ok(Some(Vec::new()))
        );
        assert_eq!(w.len(), WATCHES_PER_STEP);
        set_watches(&mut w, &lists, |_| None);
        assert_eq!(w.len(), 2 * WATCHES_PER_STEP + 1);
        w.remove_conn(A);
        w.clean_up();
        assert_eq!(w.len(), WATCHES_PER_STEP + 1);
        while w.needs_clean_up() {
            w.clean_up();
        }
        assert!(w.is_empty() && w.paths.is_empty() && w.addr_bytes.is_empty());
        assert_eq!((w.bytes(), w.clients.len()), (0, 2));
    }

    #[test]
    fn one_address_cannot_exhaust_the_watch_memory() {
        let one = path_bytes("/00") + WATCH_BYTES;
        let bytes = 64 * (one + 1);
        let mut w = table(WatchLimits {
            bytes,
            ..WatchLimits::default()
        });
        let mut add = |conn: ConnId| {
            let paths = (0..99).map(|i| format!("/{}{i:02}", conn.0));
            let added = |path: &String| w.add(conn, &path.as_str().into(), WatchKind::Data).is_ok();
            paths.take_while(added).count()
        };
        assert_eq!([add(A), add(B), add(C)], [52, 1, 3]);
        assert_eq!(add(B), 1, "existing watches can be added again");
    }

    /// The memory of a path is charged only once, because thousands of clients may watch the same
    /// path.
    #[test]
    fn a_path_is_counted_once() {
        let mut w = table(WatchLimits::default());
        let path = "/a".repeat(1000);
        for conn in [A, B, C] {
            w.add(conn, &path.as_str().into(), WatchKind::Data).unwrap();
            w.add(conn, &path.as_str().into(), WatchKind::Child)
                .unwrap();
        }
        assert_eq!(
            (w.bytes(), w.len()),
            (path_bytes(&path) + 3 * WATCH_BYTES, 6)
        );
        assert_eq!(w.trigger(EventType::NodeDeleted, &path), [A, B, C]);
        assert_eq!((w.bytes(), w.rejected()), (0, 0));
    }

    #[test]
    fn persistent_watches_stay_and_recursive_ones_cover_descendants() {
        let mut w = table(WatchLimits::default());
        w.add_persistent(A, &"/n".into(), AddWatchMode::Persistent)
            .unwrap();
        w.add_persistent(B, &"/".into(), AddWatchMode::PersistentRecursive)
            .unwrap();
        w.add(A, &"/n".into(), WatchKind::Data).unwrap();
        for _ in 0..2 {
            assert_eq!(w.trigger(EventType::NodeDataChanged, "/n"), [A, B]);
            assert_eq!(w.trigger(EventType::NodeChildrenChanged, "/n"), [A]);
            assert_eq!(w.trigger(EventType::NodeCreated, "/n/child"), [B]);
            assert_eq!(w.trigger(EventType::NodeDeleted, "/n"), [A, B]);
        }
        assert!(!w.contains(A, "/n", WatcherType::Data), "it fired once");
    }

    #[test]
    fn watches_are_removed_by_type() {
        let mut w = table(WatchLimits::default());
        w.add(A, &"/n".into(), WatchKind::Child).unwrap();
        w.add_persistent(A, &"/n".into(), AddWatchMode::Persistent)
            .unwrap();
        w.add_persistent(A, &"/n".into(), AddWatchMode::PersistentRecursive)
            .unwrap();
        assert!(!w.remove(A, "/n", WatcherType::Data));
        assert!(!w.remove(B, "/n", WatcherType::Any));
        assert!(w.remove(A, "/n", WatcherType::Children));
        assert!(w.remove(A, "/n", WatcherType::PersistentRecursive));
        assert!(w.trigger(EventType::NodeCreated, "/n/child").is_empty());
        assert!(w.contains(A, "/n", WatcherType::Persistent));
        assert!(w.remove(A, "/n", WatcherType::Any));
        assert!(w.is_empty());
    }

    #[test]
    fn a_recursive_watch_is_charged_for_its_index_entry() {
        let plain = path_bytes("/n") + WATCH_BYTES;
        let conn_bytes = 2 * plain + RECURSIVE_WATCH_BYTES;
        let mut w = table(WatchLimits {
            bytes: conn_bytes * 5 / 4,
            ..WatchLimits::default()
        });
        let mode = AddWatchMode::PersistentRecursive;
        w.add(A, &"/m".into(), WatchKind::Data).unwrap();
        for _ in 0..2 {
            w.add_persistent(A, &"/n".into(), mode).unwrap();
            assert_eq!(w.bytes(), conn_bytes);
        }
        assert_eq!(w.add_persistent(A, &"/m".into(), mode), Err(TooManyWatches));
        assert!(w.remove(A, "/n", WatcherType::Any));
        w.add_persistent(A, &"/m".into(), mode).unwrap();
        assert!(w.remove(A, "/m", WatcherType::PersistentRecursive));
        assert_eq!(w.bytes(), plain);
        assert_eq!(w.addr_bytes.values().sum::<usize>(), plain);
    }
}
