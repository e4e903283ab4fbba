//! Moves a cursor past the events that do not concern its connection.
//!
//! A *miss* is a visited event that fires none of the connection's watches. Misses pay for two ways
//! to avoid further misses:
//!
//! * *Addressing* walks the log once for all connections, and records each event as *due* for the
//!   watchers of its topics. It costs a constant for each notification, and so bounds the total work.
//! * A *search* looks up one connection's paths in the log's index. It bounds that connection's
//!   wait while addressing is busy with the notifications of others.
//!
//! Invariant: for each topic that a connection watches, its first event after the cursor is due,
//! unless that event is not addressed yet. Otherwise the connection would lose the notification.
//! A later event of the topic becomes due when the cursor passes its predecessor, so a slow reader
//! takes memory for its watches, and not for its backlog.

use super::{Change, Cursor, EventLog, Topic};
use crate::base::{ConnId, Inventory, Owner, work};
use crate::service::watch::{Modes, PathId, WatchTable};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

/// The topics and watchers that addressing may visit for each lookup of a miss.
const VISITS_PER_MISS: usize = 4;

/// The memory charged for a due event, and for a connection that has any, in bytes.
const DUE_EVENT_BYTES: usize = 16;
const DUE_CONN_BYTES: usize = 100;

/// A topic of an event. The order is that of the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
struct Position {
    event: u64,
    topic: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Addressing {
    /// The first topic that is not addressed. It may precede the log.
    next: Position,
    /// The visits that were made in advance of the misses that pay for them.
    debt: usize,
    /// The numbers of each connection's due events. No heap is empty.
    due: BTreeMap<ConnId, BinaryHeap<Reverse<u64>>>,
    /// The total length of the heaps.
    due_count: usize,
}

impl Addressing {
    pub fn bytes(&self) -> u64 {
        (self.due_count * DUE_EVENT_BYTES + self.due.len() * DUE_CONN_BYTES) as u64
    }

    fn push(&mut self, conn: ConnId, number: u64) {
        self.due.entry(conn).or_default().push(Reverse(number));
        self.due_count += 1;
    }

    fn first_due(&self, conn: ConnId) -> Option<u64> {
        Some(self.due.get(&conn)?.peek()?.0)
    }

    /// Forgets a connection's due events up to and including `cursor`.
    pub fn pass(&mut self, conn: ConnId, cursor: u64) {
        let Some(due) = self.due.get_mut(&conn) else {
            return;
        };
        while due.peek().is_some_and(|first| first.0 <= cursor) {
            due.pop();
            self.due_count -= 1;
        }
        if due.is_empty() {
            self.due.remove(&conn);
        } else if due.len() < due.capacity() / 4 {
            due.shrink_to(2 * due.len());
        }
    }

    pub fn remove_conn(&mut self, conn: ConnId) {
        self.due_count -= self.due.remove(&conn).map_or(0, |due| due.len());
    }

    /// Makes the first of these events after `cursor` due, if addressing has reached it.
    fn follow(&mut self, conn: ConnId, numbers: &VecDeque<u64>, cursor: u64) {
        if let Some(number) = first_from(numbers, cursor + 1)
            && number <= self.next.event
        {
            self.push(conn, number);
        }
    }

    pub fn add_to(&self, inventory: &mut Inventory) {
        inventory.add("watches.log.due", Owner::Conn, self.due.keys());
    }
}

fn first_from(numbers: &VecDeque<u64>, from: u64) -> Option<u64> {
    let at = numbers.partition_point(|number| *number < from);
    numbers.get(at).copied()
}

/// The topics of a path that have events, with their numbers.
fn topics_of(
    index: &BTreeMap<Topic, VecDeque<u64>>,
    id: PathId,
) -> impl Iterator<Item = (&Topic, &VecDeque<u64>)> {
    let topic = |change| Topic { id, change };
    index.range(topic(Change::Data)..=topic(Change::Descendant))
}

impl EventLog {
    /// Restores the invariant for watches that have just become active.
    pub(in crate::service::watch) fn follow_path(
        &mut self,
        conn: ConnId,
        id: PathId,
        modes: Modes,
    ) {
        let Some(cursor) = self.behind.get(&conn) else {
            return;
        };
        for (topic, numbers) in topics_of(&self.index, id) {
            if modes.has(topic.change.modes()) {
                self.addressing.follow(conn, numbers, cursor.next);
            }
        }
    }
}

impl WatchTable {
    /// Restores the invariant for a connection that passes the event `at`, which has fired.
    pub(super) fn follow_topics(&mut self, conn: ConnId, at: u64) {
        if self.log.addressing.next.event <= at {
            return;
        }
        let watched: Vec<Topic> = self
            .log
            .event(at)
            .topics()
            .inspect(|_| self.meter.charge(2 * work::LOOKUP))
            .filter(|topic| self.modes(conn, topic.id).has(topic.change.modes()))
            .collect();
        let log = &mut self.log;
        for topic in watched {
            log.addressing.follow(conn, &log.index[&topic], at);
        }
    }

    /// Addresses as many events as a miss with this number of lookups pays for.
    pub(super) fn address_events(&mut self, conn: ConnId, lookups: usize) {
        // Such a search costs less than addressing, which would only delay this connection.
        if self.search_lookups(conn) <= VISITS_PER_MISS {
            return;
        }
        let mut credit = lookups * VISITS_PER_MISS;
        let first = Position {
            event: self.log.first,
            topic: 0,
        };
        self.log.addressing.next = self.log.addressing.next.max(first);
        while self.log.addressing.debt < credit
            && self.log.addressing.next.event < self.log.end()
            && self.log.addressing.bytes() < self.limits.log_bytes / 8
        {
            credit -= self.log.addressing.debt;
            self.log.addressing.debt = self.address_topic();
        }
        self.log.addressing.debt = self.log.addressing.debt.saturating_sub(credit);
    }

    /// Addresses the next topic. Returns the number of visits, which is at most one more than the
    /// number of connections.
    fn address_topic(&mut self) -> usize {
        let log = &mut self.log;
        let Position { event, topic: at } = log.addressing.next;
        let Some(topic) = log.event(event).topic(at) else {
            log.addressing.next = Position {
                event: event + 1,
                topic: 0,
            };
            return 0;
        };
        log.addressing.next.topic += 1;
        let numbers = &log.index[&topic];
        let earlier = numbers.partition_point(|number| *number < event);
        let previous = earlier.checked_sub(1).map(|last| numbers[last]);
        let mut visits = 1;
        for conn in self
            .paths
            .get(topic.id)
            .into_iter()
            .flat_map(|watched| watched.watchers.fired_by(topic.change))
        {
            visits += 1;
            if let Some(cursor) = log.behind.get(&conn)
                && previous < Some(cursor.next)
                && cursor.next < event
            {
                log.addressing.push(conn, event);
            }
        }
        self.meter.charge(visits * 2 * work::LOOKUP);
        visits
    }

    /// The first event from `from` on that addressing does not rule out for a connection.
    pub(super) fn next_addressed(&self, conn: ConnId, from: u64) -> u64 {
        let addressing = &self.log.addressing;
        if addressing.next.event <= from {
            return from;
        }
        // A deferred watch has no due events, so the cursor stops where that watch becomes active.
        [addressing.first_due(conn), self.deferred.first_start(conn)]
            .into_iter()
            .flatten()
            .fold(addressing.next.event, u64::min)
    }

    /// Returns the cursor with which to continue after a miss. Once the misses have cost as much as
    /// [`WatchTable::search`] would, the cursor skips to the next event that the connection watches.
    pub(super) fn skip(&self, conn: ConnId, from: u64, misses: usize) -> Cursor {
        let next = self.next_addressed(conn, from);
        if misses < self.search_lookups(conn) {
            return Cursor { next, misses };
        }
        self.search(conn, next)
    }

    /// The number of lookups in [`WatchTable::search`].
    pub(super) fn search_lookups(&self, conn: ConnId) -> usize {
        self.clients[&conn].paths.len().min(self.log.index.len())
    }

    /// Returns a cursor at the first event from `next` on that the connection may watch, or at the
    /// end of the log.
    pub(super) fn search(&self, conn: ConnId, next: u64) -> Cursor {
        let paths = &self.clients[&conn].paths;
        let index = &self.log.index;
        self.meter.charge(self.search_lookups(conn) * work::LOOKUP);
        let next_watched = |(topic, numbers): (&Topic, &VecDeque<u64>)| {
            let number = first_from(numbers, next)?;
            if self.modes(conn, topic.id).has(topic.change.modes()) {
                return Some(number);
            }
            let start = self.deferred.first_start_of(conn, topic.id)?;
            first_from(numbers, start.max(number))
        };
        let first = if paths.len() <= index.len() {
            paths
                .after(None)
                .flat_map(|number| topics_of(index, self.paths[number].id))
                .filter_map(next_watched)
                .min()
        } else {
            index.iter().filter_map(next_watched).min()
        };
        let next = first.unwrap_or(self.log.end());
        Cursor { next, misses: 0 }
    }
}
