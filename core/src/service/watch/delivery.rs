//! Delivers watch notifications, at a cost per step that does not depend on the number of watchers.
//!
//! A transaction with E events and W watchers causes E × W notifications, which may be too many for
//! one step. Applying it therefore only *publishes* its events: it appends them to a log that all
//! connections share, and marks the watchers as *behind*. Each such watcher has a cursor into the
//! log, and the cursors advance in round-robin order. A connection that is not behind is not
//! delayed at all. The cursor of a connection with a full socket stops, so the backlog of slow
//! readers is stored once and costs no work.
//!
//! A cursor compares an event with the connection's watches only when it reaches that event. The
//! result is the same as at the time of the transaction, because a watch that is added meanwhile is
//! deferred, and the caller removes no watch of a connection that is behind.
//!
//! Invariants:
//!
//! * A connection receives its notifications in the order of the events, one for each event.
//! * Publishing an event costs one pass over its path. Marking costs an amortised constant for each
//!   connection that becomes behind.
//! * The events that do not concern a connection are [skipped](skipping), at an amortised constant
//!   cost for each notification and each event.

mod skipping;

use super::watchers::Change;
use super::{Modes, PathId, RecursiveWatch, WatchTable};
use crate::base::invariant::{Inconsistency, require, require_eq};
use crate::base::{ConnId, Zxid, work};
use crate::base::{Inventory, Owner};
use crate::proto::{EventType, WatcherEvent};
use crate::service::tree::{AclList, TreeEvent};
use bytes::Bytes;
use skipping::Addressing;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::sync::Arc;

/// The memory charged for an event in the log, and for each of its entries in the index, in bytes.
const EVENT_BYTES: usize = 200;
const INDEX_ENTRY_BYTES: usize = 64;

/// Needlessly marking a connection as behind costs about as much as visiting this many watchers.
const VISITS_PER_MARK: usize = 8;

/// A notification for one connection.
#[derive(Clone, Debug)]
pub struct Notification {
    pub frame: Bytes,
    /// The ACL that must allow the connection to read the node.
    pub acl: Arc<AclList>,
}

/// A change of a path. An event has one topic for its own path, and one for each watched ancestor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Topic {
    id: PathId,
    change: Change,
}

impl Topic {
    fn below(id: PathId) -> Topic {
        let change = Change::Descendant;
        Topic { id, change }
    }
}

#[derive(Clone, Debug)]
struct LoggedEvent {
    event: TreeEvent,
    zxid: Zxid,
    /// The zxid of the transaction before this event's.
    previous: Zxid,
    id: PathId,
    /// The ancestors of the event's path that may have had a recursive watch when the event was
    /// published.
    above: Vec<PathId>,
    /// The encoded notification, once a connection has needed it.
    frame: Option<Bytes>,
    /// The number of cursors at this event.
    cursors: usize,
    /// The value of [`EventLog::published_bytes`] before this event.
    offset: u64,
}

impl LoggedEvent {
    fn topic(&self, at: usize) -> Option<Topic> {
        match at.checked_sub(1) {
            None => Some(Topic {
                id: self.id,
                change: change_of(self.event.kind),
            }),
            Some(ancestor) => self.above.get(ancestor).copied().map(Topic::below),
        }
    }

    fn topics(&self) -> impl Iterator<Item = Topic> {
        (0..).map_while(|at| self.topic(at))
    }

    fn bytes(&self) -> usize {
        EVENT_BYTES + 2 * self.event.path.len() + self.above.len() * INDEX_ENTRY_BYTES
    }
}

#[derive(Clone, Copy, Debug)]
struct Cursor {
    /// The number of the connection's next event, which is always in the log.
    next: u64,
    /// The lookups that have found no watch since the last notification or skip.
    misses: usize,
}

/// The events that some connection has not passed yet.
#[derive(Clone, Debug, Default)]
pub(super) struct EventLog {
    events: VecDeque<LoggedEvent>,
    /// The number of the first event in `events`.
    first: u64,
    /// The size of all events that were ever appended.
    published_bytes: u64,
    /// The numbers of the events of each topic, ascending.
    index: BTreeMap<Topic, VecDeque<u64>>,
    addressing: Addressing,
    /// For each ACL that the events keep in memory, by serial number: how many events have it, and
    /// its size in bytes.
    acls: BTreeMap<u64, (usize, usize)>,
    /// The sum of the sizes in `acls`.
    acl_bytes: usize,
    behind: BTreeMap<ConnId, Cursor>,
    /// The connections whose socket is full.
    full: BTreeSet<ConnId>,
    /// The connections that are behind and whose socket is not full.
    runnable: BTreeSet<ConnId>,
    /// The size of the events that were appended since `runnable` was last empty.
    busy_bytes: u64,
    /// The open connections that may have watches and are not behind.
    idle: BTreeSet<ConnId>,
    /// The connection that was served last in round-robin order.
    cursor: Option<ConnId>,
    /// The number of times that `mark_watchers` has visited a watcher without marking it as behind.
    /// The count is reset whenever that function marks all connections.
    wasted_visits: usize,
}

impl EventLog {
    pub fn is_behind(&self, conn: ConnId) -> bool {
        self.behind.contains_key(&conn)
    }

    /// The number of the next event to be published.
    pub fn end(&self) -> u64 {
        self.first + self.events.len() as u64
    }

    fn event(&self, number: u64) -> &LoggedEvent {
        &self.events[(number - self.first) as usize]
    }

    fn event_mut(&mut self, number: u64) -> &mut LoggedEvent {
        &mut self.events[(number - self.first) as usize]
    }

    /// Records that a connection has added its first watch.
    pub fn add_watcher(&mut self, conn: ConnId) {
        if !self.is_behind(conn) {
            self.idle.insert(conn);
        }
    }

    pub fn remove_watcher(&mut self, conn: ConnId) {
        self.idle.remove(&conn);
        self.full.remove(&conn);
        self.stop(conn);
        self.addressing.remove_conn(conn);
        if let Some(cursor) = self.behind.remove(&conn) {
            self.event_mut(cursor.next).cursors -= 1;
        }
    }

    /// Takes a connection out of the round-robin schedule.
    fn stop(&mut self, conn: ConnId) {
        self.runnable.remove(&conn);
        if self.runnable.is_empty() {
            self.busy_bytes = 0;
        }
    }

    /// Moves a connection's cursor. A connection that reaches the end is no longer behind.
    fn advance(&mut self, conn: ConnId, from: u64, to: Cursor) {
        self.event_mut(from).cursors -= 1;
        self.addressing.pass(conn, to.next);
        if to.next == self.end() {
            self.stop(conn);
            self.behind.remove(&conn);
            self.idle.insert(conn);
        } else {
            self.event_mut(to.next).cursors += 1;
            self.behind.insert(conn, to);
        }
    }

    /// Increments the log's reference count for an event's ACL. Returns the size of the ACL in
    /// bytes, or 0 if the log already holds that ACL.
    fn hold_acl(&mut self, acl: &AclList) -> usize {
        let (events, bytes) = self
            .acls
            .entry(acl.serial())
            .or_insert((0, acl.memory_bytes()));
        *events += 1;
        let added = if *events == 1 { *bytes } else { 0 };
        self.acl_bytes += added;
        added
    }

    /// Undoes [`EventLog::hold_acl`]. Returns the size that the log no longer holds, in bytes.
    fn release_acl(&mut self, acl: &AclList) -> usize {
        let entry = self.acls.get_mut(&acl.serial());
        let (events, bytes) = entry.expect("every event's ACL is counted");
        *events -= 1;
        if *events > 0 {
            return 0;
        }
        let bytes = *bytes;
        self.acls.remove(&acl.serial());
        self.acl_bytes -= bytes;
        bytes
    }

    /// The size of the events from this one on, without their ACLs, in bytes.
    fn lag(&self, event: &LoggedEvent) -> u64 {
        self.published_bytes - event.offset
    }

    fn can_trim(&self) -> bool {
        self.events.front().is_some_and(|first| first.cursors == 0)
    }

    /// Removes about `bytes` of the events that all connections have passed.
    fn trim(&mut self, mut bytes: usize) {
        while bytes > 0
            && let Some(passed) = self.events.pop_front_if(|first| first.cursors == 0)
        {
            for topic in passed.topics() {
                let numbers = self.index.get_mut(&topic).expect("every event is indexed");
                numbers.pop_front();
                if numbers.is_empty() {
                    self.index.remove(&topic);
                }
            }
            self.first += 1;
            let freed = passed.bytes() + self.release_acl(&passed.event.acl);
            bytes = bytes.saturating_sub(freed);
        }
    }

    pub(crate) fn add_to(&self, inventory: &mut Inventory) {
        #[rustfmt::skip]
        let EventLog {
            events, index, acls, acl_bytes, behind, idle, first: _, published_bytes: _, cursor: _,
            wasted_visits: _, full, runnable, busy_bytes: _, addressing,
        } = self;
        addressing.add_to(inventory);
        inventory.add("watches.log.behind", Owner::Conn, behind.keys());
        inventory.add("watches.log.full", Owner::Conn, full);
        inventory.add("watches.log.runnable", Owner::Conn, runnable);
        inventory.add("watches.log.idle", Owner::Conn, idle);
        let size = events.len() + index.len() + acls.len() + acl_bytes;
        inventory.add_unowned_if("watches.log", behind.is_empty() && size > 0);
    }
}

/// Returns what this type of event changes on the event's own path.
fn change_of(event: EventType) -> Change {
    match event {
        EventType::NodeChildrenChanged => Change::Children,
        EventType::NodeDeleted => Change::Deletion,
        EventType::NodeCreated | EventType::NodeDataChanged => Change::Data,
    }
}

impl WatchTable {
    /// Publishes an event of the transaction `zxid`, which follows the transaction `previous`.
    /// Returns the bytes that it adds to the log.
    pub fn publish(&mut self, event: &TreeEvent, zxid: Zxid, previous: Zxid) -> usize {
        if self.paths.is_empty() {
            return 0;
        }
        let change = change_of(event.kind);
        let (id, above) = self.resolve(&event.path, change.modes().has(Modes::RECURSIVE));
        if above.is_empty() && self.paths.get(id).is_none() {
            return 0;
        }
        let mut cursors = self.mark_watchers(Topic { id, change });
        for ancestor in &above {
            cursors += self.mark_watchers(Topic::below(*ancestor));
        }
        let log = &mut self.log;
        if log.behind.is_empty() {
            return 0;
        }
        let logged = LoggedEvent {
            event: event.clone(),
            zxid,
            previous,
            id,
            above,
            frame: None,
            cursors,
            offset: log.published_bytes,
        };
        let number = log.end();
        let bytes = logged.bytes();
        for topic in logged.topics() {
            log.index.entry(topic).or_default().push_back(number);
        }
        log.published_bytes += bytes as u64;
        log.events.push_back(logged);
        let bytes = bytes + log.hold_acl(&event.acl);
        if !log.runnable.is_empty() {
            log.busy_bytes += bytes as u64;
        }
        // Trimming keeps pace with publishing, however rarely `clean_up` runs.
        log.trim(2 * bytes);
        bytes
    }

    /// Returns the id of a path and, if `is_recursive`, the ids of those watched ancestors that may
    /// have a recursive watch.
    fn resolve(&self, path: &str, is_recursive: bool) -> (PathId, Vec<PathId>) {
        self.meter.charge(work::LOOKUP + path.len());
        let mut above = Vec::new();
        let mut hasher = self.hasher.clone();
        let mut read = 0;
        let mut len = if is_recursive { 1 } else { path.len() };
        let first_of = |path_len| RecursiveWatch {
            path_len,
            id: 0,
            conn: ConnId(0),
        };
        while let Some(shortest) = self.recursive.range(first_of(len)..).next()
            && let Some(end) = ancestor_end(path, shortest.path_len)
        {
            self.meter.charge(work::LEVEL);
            hasher.push(&path[read..end]);
            read = end;
            len = end + 1;
            let id = hasher.id();
            above.extend(self.paths.get(id).map(|_| id));
        }
        hasher.push(&path[read..]);
        (hasher.id(), above)
    }

    /// Marks the watchers of a topic as behind. Their cursors start at the event that is about to
    /// be appended. Returns the number of newly marked connections.
    ///
    /// Many events can have the same watchers, so this function may repeatedly visit watchers that
    /// are already behind. Once the wasted visits have cost as much as marking every connection
    /// would, it marks every connection. Later events then need no visits until a connection has
    /// caught up.
    fn mark_watchers(&mut self, topic: Topic) -> usize {
        let log = &mut self.log;
        if log.idle.is_empty() {
            return 0;
        }
        let Some(watched) = self.paths.get(topic.id) else {
            return 0;
        };
        let next = log.end();
        let before = log.behind.len();
        let mark = |conn| {
            log.behind.insert(conn, Cursor { next, misses: 0 });
            if !log.full.contains(&conn) {
                log.runnable.insert(conn);
            }
        };
        let visits = watched.watchers.count_fired_by(topic.change);
        if log.wasted_visits + visits > VISITS_PER_MARK * log.idle.len() {
            take(&mut log.idle).into_iter().for_each(mark);
            log.wasted_visits = 0;
        } else {
            self.meter.charge(visits * work::VISIT);
            watched
                .watchers
                .fired_by(topic.change)
                .filter(|conn| log.idle.remove(conn))
                .for_each(mark);
            log.wasted_visits += visits - (log.behind.len() - before);
        }
        let marked = log.behind.len() - before;
        self.meter.charge(marked * work::LOOKUP);
        marked
    }

    fn advance(&mut self, conn: ConnId, from: u64, to: Cursor) {
        self.log.advance(conn, from, to);
        self.activate(conn, to.next);
    }

    /// Stops or restarts the round-robin turns of an open connection.
    pub fn set_socket_full(&mut self, conn: ConnId, is_full: bool) {
        let log = &mut self.log;
        if is_full {
            log.full.insert(conn);
            log.stop(conn);
        } else if log.full.remove(&conn) && log.is_behind(conn) {
            log.runnable.insert(conn);
        }
    }

    pub fn is_socket_full(&self, conn: ConnId) -> bool {
        self.log.full.contains(&conn)
    }

    /// The zxid of the first event that a connection has not passed; `None` unless it is behind.
    pub fn next_event_zxid(&self, conn: ConnId) -> Option<Zxid> {
        Some(self.log.event(self.log.behind.get(&conn)?.next).zxid)
    }

    /// The last zxid for which a connection has all its notifications; `None` unless it is behind.
    pub fn notified_zxid(&self, conn: ConnId) -> Option<Zxid> {
        Some(self.log.event(self.log.behind.get(&conn)?.next).previous)
    }

    /// Moves a connection past its next event, and returns the notification if the event fires one
    /// of its watches. One-shot watches that fire are removed.
    pub fn pass_event(&mut self, conn: ConnId) -> Option<Notification> {
        let Cursor { next: at, misses } = *self.log.behind.get(&conn)?;
        let logged = self.log.event(at);
        let id = logged.id;
        let fires = change_of(logged.event.kind).modes();
        let mut lookups = 1;
        let modes = self.modes(conn, id);
        let is_fired = modes.has(fires)
            || logged.above.iter().any(|above| {
                lookups += 1;
                self.modes(conn, *above).has(Modes::RECURSIVE)
            });
        self.meter.charge((1 + lookups) * work::LOOKUP);
        if !is_fired {
            self.address_events(conn, lookups);
            let to = self.skip(conn, at + 1, misses + lookups);
            self.advance(conn, at, to);
            return None;
        }
        let one_shot = Modes(fires.0 & Modes::ONCE.0);
        if modes.has(one_shot) {
            self.take(id, conn, one_shot);
        }
        let logged = self.log.event_mut(at);
        let TreeEvent { kind, path, acl } = &logged.event;
        let zxid = logged.zxid;
        let frame = logged.frame.get_or_insert_with(|| {
            let kind = *kind;
            let path = path.clone();
            WatcherEvent { kind, path }.frame(zxid.to_wire())
        });
        let frame = frame.clone();
        let acl = acl.clone();
        self.follow_topics(conn, at);
        let next = self.next_addressed(conn, at + 1);
        self.advance(conn, at, Cursor { next, misses: 0 });
        Some(Notification { frame, acl })
    }

    /// The next connection to notify, in round-robin order. The order is descending, because
    /// the last watcher of a path is the cheapest to remove.
    pub fn next_turn(&mut self) -> Option<ConnId> {
        let log = &mut self.log;
        let below = log
            .cursor
            .and_then(|cursor| log.runnable.range(..cursor).next_back());
        log.cursor = below.or(log.runnable.last()).copied();
        log.cursor
    }

    /// The memory of the log, including the ACLs of its events, in bytes.
    pub fn log_bytes(&self) -> u64 {
        let log = &self.log;
        log.events.front().map_or(0, |first| log.lag(first))
            + log.acl_bytes as u64
            + log.addressing.bytes()
    }

    /// True while this server is the bottleneck, so that writers may be paced: the log is large, and
    /// there have been notifications to send throughout its recent growth. A slow reader does not
    /// cause this, because the server runs out of work whenever that reader's socket is full.
    pub fn is_congested(&self) -> bool {
        self.log_bytes().min(self.log.busy_bytes) > self.limits.congested_bytes
    }

    /// The connections that the caller must close, so that the log stays within its memory limit:
    /// those in its oldest eighth.
    ///
    /// A connection may be behind only because of events on paths that it does not watch. This
    /// function therefore first moves the cursor of each lagging connection past such events. It
    /// starts with the connections for which that search is cheapest, and stops searching when
    /// `budget` is spent. It never moves a cursor past the last event, because the connection must
    /// stay in the round-robin schedule for its queued responses to be sent.
    pub fn too_far_behind(&mut self, budget: usize) -> Vec<ConnId> {
        let left_bytes = self.limits.log_bytes.saturating_sub(self.bytes as u64);
        if self.log_bytes() <= left_bytes.max(self.limits.log_bytes / 8) || self.log.can_trim() {
            return Vec::new();
        }
        let lag_max = self.log.lag(self.log.event(self.log.first)) / 8 * 7;
        let is_late = |log: &EventLog, conn| log.lag(log.event(log.behind[&conn].next)) > lag_max;
        let mut late: Vec<ConnId> = self
            .log
            .behind
            .keys()
            .copied()
            .filter(|conn| is_late(&self.log, *conn))
            .collect();
        late.sort_by_cached_key(|conn| self.search_lookups(*conn));
        let end = self.meter.spent().saturating_add(budget);
        late.retain(|&conn| {
            if self.meter.spent() < end {
                let from = self.log.behind[&conn].next;
                let mut to = self.search(conn, from);
                to.next = to.next.min(self.log.end() - 1);
                self.advance(conn, from, to);
            }
            is_late(&self.log, conn)
        });
        late
    }

    /// True while there are events to send or to remove.
    pub fn has_events(&self) -> bool {
        !self.log.runnable.is_empty() || self.log.can_trim()
    }

    /// Removes a limited number of the events that all connections have passed.
    pub fn trim_events(&mut self) {
        self.log.trim(work::QUANTUM * INDEX_ENTRY_BYTES);
    }

    /// Checks the cursors, and that each connection that is behind will get a turn.
    pub(crate) fn check_invariants(
        &self,
        exists: impl Fn(&ConnId) -> bool,
    ) -> Result<(), Inconsistency> {
        let log = &self.log;
        let mut cursors = BTreeMap::new();
        for (conn, cursor) in &log.behind {
            require(
                "a cursor is in the event log",
                (log.first..log.end()).contains(&cursor.next),
            )?;
            require(
                "no watcher is both idle and behind",
                !log.idle.contains(conn),
            )?;
            *cursors.entry(cursor.next).or_default() += 1;
        }
        if !log.events.is_empty() {
            // A stale count on a later event is found once it keeps the log from being trimmed.
            cursors.entry(log.first).or_default();
        }
        for (number, count) in cursors {
            require_eq(
                "an event counts its cursors",
                log.event(number).cursors,
                count,
            )?;
        }
        let runnable = log.behind.keys().filter(|conn| !log.full.contains(conn));
        require(
            "a watcher that is behind gets turns unless its socket is full",
            runnable.eq(&log.runnable),
        )?;
        let mut watchers = log.behind.keys().chain(&log.idle).chain(&log.full);
        require("every watcher is a connection", watchers.all(exists))
    }
}

/// The length of the shortest ancestor of `path` that has at least `len` bytes. An ancestor's path
/// ends just before a slash, except for the root, which is the slash.
fn ancestor_end(path: &str, len: usize) -> Option<usize> {
    let rest = path.as_bytes().get(len..).filter(|rest| !rest.is_empty())?;
    if len == 1 {
        return Some(1);
    }
    Some(len + rest.iter().position(|byte| *byte == b'/')?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::invariant::assert_violates;
    use crate::base::limits::WatchLimits;
    use crate::base::work::Meter;
    use crate::proto::ReplyHeader;
    use proptest::prelude::*;

    const CONNS: u64 = 12;
    const PATHS: [&str; 6] = ["/", "/a", "/a/b", "/a/b/c", "/ab", "/b"];
    const MODES: [Modes; 4] = [
        Modes::DATA,
        Modes::CHILD,
        Modes::PERSISTENT,
        Modes::RECURSIVE,
    ];
    const KINDS: [EventType; 4] = [
        EventType::NodeCreated,
        EventType::NodeDeleted,
        EventType::NodeDataChanged,
        EventType::NodeChildrenChanged,
    ];

    fn table() -> WatchTable {
        let mut table = WatchTable::new(WatchLimits::default(), 7, Meter::default());
        (0..CONNS).for_each(|conn| table.add_conn(ConnId(conn), [127, 0, 0, 1].into()));
        table
    }

    fn event(kind: EventType, path: &str) -> TreeEvent {
        let path = path.into();
        let acl = Arc::new(AclList::new(&[]));
        TreeEvent { kind, path, acl }
    }

    /// Passes one event, and appends the zxid of its notification.
    fn pass(table: &mut WatchTable, conn: ConnId, received: &mut Vec<i64>) {
        let zxid = |sent: Notification| ReplyHeader::split(&sent.frame).unwrap().0.zxid;
        received.extend(table.pass_event(conn).map(zxid));
    }

    /// Fires the watches of a model that delivers every event immediately.
    fn fire(watches: &mut Vec<(&str, Modes)>, kind: EventType, path: &str) -> bool {
        let fires = change_of(kind).modes();
        let is_below = |at: &str| at == "/" || path.starts_with(&format!("{at}/"));
        let is_fired = watches.iter().any(|(at, modes)| {
            modes.has(fires) && (*at == path || *modes == Modes::RECURSIVE && is_below(at))
        });
        watches.retain(|(at, modes)| !(*at == path && modes.has(fires) && modes.has(Modes::ONCE)));
        is_fired
    }

    proptest! {
        #[test]
        fn late_delivery_equals_immediate_delivery(
            steps in prop::collection::vec((0..10, 0..CONNS, 0..PATHS.len(), 0..4usize), 0..400),
        ) {
            let mut table = table();
            let mut model = vec![Vec::new(); CONNS as usize];
            let mut expected = vec![Vec::new(); CONNS as usize];
            let mut received = expected.clone();
            for (zxid, (action, at, path, choice)) in (1..).zip(steps) {
                let conn = ConnId(at);
                let at = at as usize;
                let path = PATHS[path];
                match action {
                    0 | 1 => {
                        table.insert(conn, &path.into(), MODES[choice]).unwrap();
                        model[at].push((path, MODES[choice]));
                    }
                    6 => table.set_socket_full(conn, choice < 2),
                    2 | 7.. => pass(&mut table, conn, &mut received[at]),
                    _ => {
                        table.publish(&event(KINDS[choice], path), Zxid(zxid), Zxid(zxid - 1));
                        for (watches, expected) in model.iter_mut().zip(&mut expected) {
                            expected.extend(fire(watches, KINDS[choice], path).then_some(zxid as i64));
                        }
                    }
                }
            }
            (0..CONNS).for_each(|conn| table.set_socket_full(ConnId(conn), false));
            while let Some(conn) = table.next_turn() {
                pass(&mut table, conn, &mut received[conn.0 as usize]);
            }
            prop_assert_eq!(received, expected);
            let data: BTreeSet<(usize, &str)> = (0..)
                .zip(&model)
                .flat_map(|(conn, watches)| watches.iter().map(move |watch| (conn, watch)))
                .filter_map(|(conn, (path, modes))| (*modes != Modes::CHILD).then_some((conn, *path)))
                .collect();
            let counts = table.data_counts();
            prop_assert_eq!(counts.watches, data.len());
            prop_assert_eq!(counts.connections, BTreeSet::from_iter(data.iter().map(|watch| watch.0)).len());
            prop_assert_eq!(counts.paths, BTreeSet::from_iter(data.iter().map(|watch| watch.1)).len());
            table.trim_events();
            prop_assert!(!table.has_events() && table.log.index.is_empty());
            prop_assert_eq!(table.log_bytes(), 0);
        }
    }

    /// The work per notification if each of `workers` watches `own` paths, which it shares with
    /// `sharers - 1` others, and one transaction changes one path of each worker.
    fn work_per_notification(workers: u64, own: u64, sharers: u64, modes: Modes) -> usize {
        let mut table = WatchTable::new(WatchLimits::default(), 7, Meter::default());
        for worker in 0..workers {
            let conn = ConnId(worker);
            table.add_conn(conn, [127, 0, 0, 1].into());
            table.insert(conn, &"/".into(), Modes::DATA).unwrap();
            for path in 0..own {
                let path = format!("/{}-{path}", worker / sharers);
                table.insert(conn, &path.as_str().into(), modes).unwrap();
            }
        }
        table.meter.begin_step();
        for group in 0..workers / sharers {
            for changed in [
                event(EventType::NodeDeleted, &format!("/{group}-0")),
                event(EventType::NodeChildrenChanged, "/"),
            ] {
                table.publish(&changed, Zxid(2), Zxid(1));
            }
        }
        let mut notifications = 0;
        while let Some(conn) = table.next_turn() {
            notifications += usize::from(table.pass_event(conn).is_some());
        }
        assert_eq!(notifications as u64, workers);
        table.meter.spent() / notifications
    }

    #[test]
    fn the_work_of_a_notification_does_not_depend_on_other_watches() {
        for modes in [Modes::DATA, Modes::RECURSIVE] {
            for sharers in [1, 10] {
                let small = work_per_notification(20, 2, sharers, modes);
                let large = work_per_notification(400, 100, sharers, modes);
                assert!(large < 2 * small, "{modes:?} {sharers}: {small}, {large}");
            }
        }
    }

    #[test]
    fn a_deferred_watch_costs_nothing_for_the_events_before_it() {
        let work_after = |events: u64| {
            let mut table = table();
            let late = ConnId(1);
            table.insert(late, &"/first".into(), Modes::DATA).unwrap();
            table
                .insert(ConnId(2), &"/hot".into(), Modes::RECURSIVE)
                .unwrap();
            let mut zxid = 0;
            let mut publish = |table: &mut WatchTable, path| {
                zxid += 1;
                let changed = event(EventType::NodeDataChanged, path);
                table.publish(&changed, Zxid(zxid), Zxid(zxid - 1));
            };
            publish(&mut table, "/first");
            (0..events).for_each(|_| publish(&mut table, "/hot"));
            table.insert(late, &"/hot".into(), Modes::DATA).unwrap();
            publish(&mut table, "/hot");

            table.meter.begin_step();
            let mut received = Vec::new();
            while table.next_event_zxid(late).is_some() {
                pass(&mut table, late, &mut received);
            }
            assert_eq!(received, [1, events as i64 + 2]);
            table.meter.spent()
        };
        assert_eq!(work_after(1_000), work_after(10));
    }

    #[test]
    fn only_connections_far_behind_are_closed_when_the_log_is_full() {
        let mut table = table();
        let slow = ConnId(1);
        let other = ConnId(2);
        let unserved = ConnId(3);
        table
            .insert(unserved, &"/other".into(), Modes::DATA)
            .unwrap();
        table.insert(slow, &"/".into(), Modes::RECURSIVE).unwrap();
        table.insert(other, &"/other".into(), Modes::DATA).unwrap();
        // Force the next event to mark every connection as behind.
        table.log.wasted_visits = 3 * VISITS_PER_MARK;
        let long = event(EventType::NodeDeleted, &"/long".repeat(200_000));
        table.limits.log_bytes = 20_000_000;
        for zxid in 1..=10 {
            assert_eq!(table.too_far_behind(usize::MAX), []);
            table.publish(&long, Zxid(zxid), Zxid(zxid - 1));
            assert!(table.pass_event(other).is_none());
            assert_eq!(table.next_event_zxid(other), None);
        }
        assert_eq!(table.too_far_behind(0), [slow, unserved]);
        assert_eq!(table.too_far_behind(usize::MAX), [slow]);
    }

    #[test]
    fn a_slow_reader_causes_neither_work_nor_congestion() {
        let mut table = table();
        let conn = ConnId(1);
        table.limits.congested_bytes = 10_000;
        table.insert(conn, &"/".into(), Modes::RECURSIVE).unwrap();
        let created = event(EventType::NodeCreated, "/a");
        for (is_full, events, is_congested) in [
            (true, 100, false),
            (false, 1, false),
            (false, 100, true),
            (true, 0, false),
        ] {
            table.set_socket_full(conn, is_full);
            (0..events).for_each(|_| _ = table.publish(&created, Zxid(2), Zxid(1)));
            assert_eq!(table.has_events(), !is_full);
            assert_eq!(table.is_congested(), is_congested);
        }
    }

    #[test]
    fn corrupt_state_is_reported() {
        let check = |words, corrupt: fn(&mut WatchTable)| {
            let mut watches = table();
            watches
                .insert(ConnId(1), &"/".into(), Modes::RECURSIVE)
                .unwrap();
            watches.publish(&event(EventType::NodeCreated, "/a"), Zxid(1), Zxid(0));
            assert_eq!(watches.check_invariants(|conn| conn.0 == 1), Ok(()));
            corrupt(&mut watches);
            assert_violates(watches.check_invariants(|conn| conn.0 == 1), words);
        };
        check("turns", |watches| watches.log.runnable.clear());
        check("its cursors", |watches| watches.log.behind.clear());
        check("in the event log", |watches| watches.log.first += 1);
        check("idle", |watches| watches.log.idle.extend([ConnId(1)]));
        check("is a connection", |watches| {
            watches.log.add_watcher(ConnId(2))
        });
    }
}
