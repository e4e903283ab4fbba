//! A registered watch: the events that it fires on, and those that its client was notified of.
//!
//! The events are known from the replay. A *cursor* marks how far the client has been notified.
//! There are several cursors if a notification has no zxid and could belong to more than one event.
//! A cursor cannot skip an event that certainly happened on a node that the client has permission
//! to read. It can skip an uncertain event. The events of one write may be delivered in any order.
//!
//! addWatch registers either a persistent watch on a node and its child list, or a recursive watch
//! on a node and all its descendants. Servers before 3.9 keep only one watch mode per path. On
//! those servers a newer watch may have replaced an older one, so the older watch is no longer
//! required to fire.
//!
//! See P10 to P12 in `docs/sim/checker.md`, and ZOOKEEPER-4466.

use crate::history::{EventType, WatchKind, WatchMode};
use crate::model::{AclId, PathId};
use rustc_hash::FxHashMap;
use std::rc::Rc;

/// With more cursors than this, the watch is treated as uncertain.
const CURSORS_MAX: usize = 32;

/// The events that a watch fires on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// A one-shot watch on the node, set by exists or getData.
    Data,
    /// A one-shot watch on the node's child list, set by getChildren.
    Child,
    /// The part of a persistent watch that covers the node.
    Node,
    /// The part of a persistent watch that covers the node's child list.
    List,
    /// A recursive watch on the node and all its descendants.
    Below,
}

/// Identifies a watch on a connection.
pub type WatchKey<'h> = (Scope, &'h str);

impl Scope {
    pub const ALL: [Scope; 5] = [
        Scope::Data,
        Scope::Child,
        Scope::Node,
        Scope::List,
        Scope::Below,
    ];

    pub fn of(mode: WatchMode) -> &'static [Scope] {
        match mode {
            WatchMode::Persistent => &[Scope::Node, Scope::List],
            WatchMode::Recursive => &[Scope::Below],
        }
    }

    /// The watches that removeWatches removes.
    pub fn removed_by(kind: WatchKind) -> &'static [Scope] {
        match kind {
            WatchKind::Any => &Scope::ALL,
            WatchKind::Data => &[Scope::Data],
            WatchKind::Children => &[Scope::Child],
            WatchKind::Persistent => &[Scope::Node, Scope::List],
            WatchKind::Recursive => &[Scope::Below],
        }
    }

    /// True for one-shot watches.
    pub fn is_one_shot(self) -> bool {
        matches!(self, Scope::Data | Scope::Child)
    }

    /// True if a watch that covers the path fires on `event`.
    pub fn fires(self, event: EventType) -> bool {
        let is_list = matches!(self, Scope::Child | Scope::List);
        match event {
            EventType::NodeCreated | EventType::NodeDataChanged => !is_list,
            EventType::NodeDeleted => true,
            EventType::NodeChildrenChanged => is_list,
        }
    }

    /// The watches that a watch with this scope replaces on servers that keep one mode per path.
    pub fn displaces(self) -> &'static [Scope] {
        match self {
            Scope::Data => &[Scope::Node, Scope::Below],
            Scope::Child => &[Scope::List],
            Scope::Node => &[Scope::Below],
            Scope::List => &[],
            Scope::Below => &[Scope::List, Scope::Child],
        }
    }
}

/// The watches that an event on a path fires, if they are registered.
pub fn keys_seeing(event: EventType, path: &str) -> impl Iterator<Item = WatchKey<'_>> {
    [Scope::Data, Scope::Child, Scope::Node, Scope::List]
        .into_iter()
        .map(move |scope| (scope, path))
        .chain(upwards(path).map(|path| (Scope::Below, path)))
        .filter(move |(scope, _)| scope.fires(event))
}

/// A path and every path above it.
pub fn upwards(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| match path.rfind('/')? {
        0 if path.len() == 1 => None,
        0 => Some("/"),
        slash => Some(&path[..slash]),
    })
}

/// An event that a watch fires on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trigger {
    pub zxid: i64,
    pub event: EventType,
    pub path: PathId,
    /// The ACL that decides who is notified, if known.
    pub acl: Option<AclId>,
    /// Whether the event certainly happened at this zxid and the client certainly has permission to
    /// read the node.
    pub must: bool,
}

/// A notification.
#[derive(Debug, Clone, Copy)]
pub struct Notification {
    /// The zxid of the change, or -1 if the server did not send one.
    pub zxid: i64,
    pub event: EventType,
    pub path: PathId,
}

impl Notification {
    fn of(self, trigger: &Trigger) -> bool {
        (self.event, self.path) == (trigger.event, trigger.path)
            && (self.zxid <= 0 || self.zxid == trigger.zxid)
    }
}

/// The events that a watch fires on, sorted by zxid.
#[derive(Debug, Default)]
pub struct Triggers {
    list: Vec<Trigger>,
    /// For each position in `list`, the index of the first event at or after it that cannot be
    /// skipped.
    next_must: Vec<usize>,
    /// The events that may be skipped only because another order might lack them.
    counted: Vec<Trigger>,
}

impl Triggers {
    /// Creates the list from `triggers` and `counted`, which must be sorted by zxid.
    pub fn new(triggers: Vec<Trigger>, counted: Vec<Trigger>) -> Self {
        let mut next_must = vec![triggers.len(); triggers.len() + 1];
        for (at, trigger) in triggers.iter().enumerate().rev() {
            next_must[at] = if trigger.must { at } else { next_must[at + 1] };
        }
        Triggers {
            list: triggers,
            next_must,
            counted,
        }
    }

    /// Returns the index after the last event that has the same zxid as the event at index `at`.
    fn end(&self, at: usize) -> usize {
        let zxid = self.list[at].zxid;
        let rest = &self.list[at..];
        at + rest.partition_point(|trigger| trigger.zxid == zxid)
    }

    fn first_after(&self, zxid: i64) -> usize {
        self.list.partition_point(|trigger| trigger.zxid <= zxid)
    }

    /// The next event that the client must be notified of.
    fn due(&self, cursor: &Cursor) -> Option<&Trigger> {
        let end = if cursor.notified.is_empty() {
            cursor.at
        } else {
            self.end(cursor.at)
        };
        let mut here = cursor.at..end;
        let left = here.find(|at| self.list[*at].must && !cursor.notified.contains(at));
        let first = left.unwrap_or_else(|| self.next_must.get(end).copied().unwrap_or(usize::MAX));
        self.list.get(first)
    }

    /// Adds the cursors that are possible after a notification. Adds nothing if the notification
    /// matches no event.
    fn steps(&self, from: &Cursor, notified: Notification, may_skip: bool, into: &mut Vec<Cursor>) {
        let mut cursor = from.clone();
        while cursor.at < self.list.len() && into.len() <= CURSORS_MAX {
            let end = self.end(cursor.at);
            let mut free = (cursor.at..end).filter(|at| !cursor.notified.contains(at));
            let found = free.clone().find(|&at| notified.of(&self.list[at]));
            if let Some(found) = found {
                let mut next = cursor.clone();
                next.notified.push(found);
                next.notified.sort_unstable();
                if !into.contains(&next) {
                    into.push(next);
                }
            }
            let past = notified.zxid > 0 && self.list[cursor.at].zxid >= notified.zxid;
            let stays = !may_skip && free.any(|at| self.list[at].must);
            if past || stays || may_skip && found.is_some() {
                return;
            }
            cursor.at = end;
            cursor.notified.clear();
        }
    }
}

/// A position in the list of events. The client has been notified of all events before the write
/// that the cursor points to, and possibly of some events of that write.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Cursor {
    /// Index of the first event of the write that the cursor points to.
    at: usize,
    /// Among the events of the write at the cursor, those that the client was notified of.
    notified: Vec<usize>,
}

/// Whether the node existed when a one-shot watch was registered. Both flags can be set if the
/// watch was registered several times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeExistence {
    pub present: bool,
    pub absent: bool,
}

/// How and when a watch was registered.
#[derive(Debug, Clone, Copy, Default)]
pub struct Origin {
    /// The zxid of the state in which the watch was registered.
    pub zxid: i64,
    /// The record of the reply that registered the watch.
    pub record: u32,
    /// Whether the watch is certainly registered. If not, it may fire but is not required to.
    pub certain: bool,
    /// Whether setWatches registered the watch. If so, only a request sent after the reply to that
    /// setWatches can prove that a notification is missing.
    pub by_set_watches: bool,
    /// Used only for an open history, in which the events are not known.
    pub node: NodeExistence,
}

/// A registered watch.
#[derive(Debug, Clone)]
pub struct Registration {
    pub origin: Origin,
    /// The client has not been notified of any event after this zxid; `i64::MAX` if that is unknown.
    pub silent_since: i64,
    triggers: Rc<Triggers>,
    cursors: Vec<Cursor>,
    /// The index of the next event in [`Triggers::counted`].
    counted_at: usize,
    /// The number of notifications of each type and path, while there is such an event.
    received: FxHashMap<(EventType, PathId), usize>,
}

/// Why a notification does not fit a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unexpected {
    /// The client was notified of this event before.
    Repeated,
    /// An earlier event was skipped, at this zxid.
    Skipped(i64),
    /// There was no such event since the registration.
    NoTrigger,
}

impl Registration {
    /// Creates a registration that has not been notified yet.
    pub fn new(triggers: Rc<Triggers>, origin: Origin) -> Self {
        let at = triggers.first_after(origin.zxid);
        let notified = Vec::new();
        Registration {
            origin,
            silent_since: origin.zxid,
            counted_at: triggers
                .counted
                .partition_point(|trigger| trigger.zxid <= origin.zxid),
            received: FxHashMap::default(),
            triggers,
            cursors: vec![Cursor { at, notified }],
        }
    }

    /// The first event after the last notification.
    pub fn next(&self) -> Option<&Trigger> {
        self.triggers.list.get(self.cursors[0].at)
    }

    /// The event that the client must be notified of next, if the watch is certainly registered.
    pub fn due(&self) -> Option<&Trigger> {
        if !self.origin.certain {
            return None;
        }
        let mut latest: Option<&Trigger> = None;
        for cursor in &self.cursors {
            let due = self.triggers.due(cursor)?;
            if latest.is_none_or(|latest| latest.zxid < due.zxid) {
                latest = Some(due);
            }
        }
        latest
    }

    /// The next event after which the notifications must be counted, if the watch is certainly
    /// registered.
    pub fn next_counted(&self) -> Option<&Trigger> {
        if !self.origin.certain {
            return None;
        }
        self.triggers.counted.get(self.counted_at)
    }

    /// Passes [`Self::next_counted`], and returns it with the number of notifications of its type
    /// and path.
    pub fn take_counted(&mut self) -> Option<(Trigger, usize)> {
        let trigger = *self.next_counted()?;
        self.counted_at += 1;
        let received = self.received.get(&(trigger.event, trigger.path));
        Some((trigger, received.copied().unwrap_or(0)))
    }

    /// True if it is uncertain which event the last notification belonged to.
    pub fn is_ambiguous(&self) -> bool {
        self.cursors.len() > 1
    }

    /// Handles a reply at `zxid` by dropping the cursors under which a notification up to `zxid`
    /// would be missing. If it is uncertain whether the watch is registered, all cursors are kept,
    /// because the watch need not fire.
    pub fn completed(&mut self, zxid: i64) {
        if !self.origin.certain {
            return;
        }
        let triggers = &self.triggers;
        let in_time = |cursor: &Cursor| triggers.due(cursor).is_none_or(|due| due.zxid > zxid);
        if self.cursors.iter().any(in_time) {
            self.cursors.retain(in_time);
        }
    }

    /// Matches a notification with the next events. If `unseen` is set, it may also belong to an
    /// event that is not in the list. Returns the possible events (empty if they are unknown), or
    /// None if the notification does not match.
    pub fn accept(&mut self, notified: Notification, unseen: bool) -> Option<Vec<Trigger>> {
        if self.next_counted().is_some() {
            *self
                .received
                .entry((notified.event, notified.path))
                .or_default() += 1;
        }
        let mut next = Vec::new();
        for cursor in &self.cursors {
            self.triggers
                .steps(cursor, notified, !self.origin.certain, &mut next);
        }
        let mut of: Vec<Trigger> = Vec::new();
        for cursor in &next {
            of.extend(
                cursor
                    .notified
                    .iter()
                    .map(|&at| self.triggers.list[at])
                    .filter(|trigger| notified.of(trigger)),
            );
        }
        of.dedup();
        if next.is_empty() && !unseen {
            return None;
        }
        self.silent_since = match notified.zxid {
            ..=0 => i64::MAX,
            zxid => zxid.max(self.silent_since),
        };
        if next.is_empty() {
            return Some(Vec::new());
        }
        if unseen {
            of.clear();
            let stay: Vec<Cursor> = self
                .cursors
                .iter()
                .filter(|stay| !next.contains(stay))
                .cloned()
                .collect();
            next.extend(stay);
        }
        if next.len() > CURSORS_MAX {
            next = self.earliest_cursor();
            self.origin.certain = false;
        }
        self.cursors = next;
        // If the watch's registration is uncertain, the notification was matched only with the
        // first possible event, although it may belong to a later one.
        if !self.origin.certain && notified.zxid <= 0 {
            of.clear();
        }
        Some(of)
    }

    /// Returns a single cursor at the earliest position. It accepts every notification that one of
    /// the current cursors accepts.
    fn earliest_cursor(&self) -> Vec<Cursor> {
        let first = self.cursors.iter().map(|cursor| cursor.at).min();
        let notified = Vec::new();
        first
            .map(|at| Cursor { at, notified })
            .into_iter()
            .collect()
    }

    /// Returns the reason why [`Registration::accept`] rejected a notification.
    pub fn why_unexpected(&self, notified: Notification) -> Unexpected {
        let Some(cursor) = self.cursors.first() else {
            return Unexpected::NoTrigger;
        };
        let of = |trigger: &Trigger| notified.of(trigger);
        let triggers = &self.triggers.list;
        let due = self.triggers.due(cursor).map(|due| due.zxid);
        let mut later = triggers[cursor.at..]
            .iter()
            .enumerate()
            .filter(|(at, _)| !cursor.notified.contains(&(cursor.at + at)));
        match (later.any(|(_, trigger)| of(trigger)), due) {
            (true, Some(due)) => Unexpected::Skipped(due),
            (true, None) | (false, _) if triggers.iter().any(of) => Unexpected::Repeated,
            (_, _) => Unexpected::NoTrigger,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Registers a watch at zxid 4. Each trigger is a zxid, a path, and whether it must be
    /// notified.
    fn registration(triggers: &[(i64, PathId, bool)]) -> Registration {
        let event = EventType::NodeDataChanged;
        let acl = None;
        let triggers = triggers.iter().map(|&(zxid, path, must)| Trigger {
            zxid,
            event,
            path,
            acl,
            must,
        });
        let zxid = 4;
        let certain = true;
        let origin = Origin {
            zxid,
            certain,
            ..Origin::default()
        };
        Registration::new(
            Rc::new(Triggers::new(triggers.collect(), Vec::new())),
            origin,
        )
    }

    fn notified(zxid: i64, path: PathId) -> Notification {
        let event = EventType::NodeDataChanged;
        Notification { zxid, event, path }
    }

    fn due(registered_by: &Registration) -> Option<i64> {
        registered_by.due().map(|due| due.zxid)
    }

    #[test]
    fn only_uncertain_events_can_be_skipped() {
        let mut watch = registration(&[(5, 1, true), (6, 1, false), (7, 1, true)]);
        assert_eq!(due(&watch), Some(5));
        assert_eq!(watch.accept(notified(7, 1), false), None);
        assert_eq!(watch.why_unexpected(notified(7, 1)), Unexpected::Skipped(5));
        assert!(watch.accept(notified(5, 1), false).is_some());
        assert_eq!(due(&watch), Some(7));
        assert_eq!(watch.accept(notified(5, 1), false), None);
        assert_eq!(watch.why_unexpected(notified(5, 1)), Unexpected::Repeated);
        assert!(watch.accept(notified(7, 1), false).is_some());
        assert_eq!(
            (due(&watch), watch.accept(notified(6, 1), false)),
            (None, None)
        );
    }

    #[test]
    fn notification_without_a_zxid_may_match_several_events() {
        let mut watch = registration(&[(5, 1, false), (6, 1, true), (7, 1, true)]);
        assert_eq!(
            watch.accept(notified(-1, 1), false).map(|of| of.len()),
            Some(2)
        );
        // The notification was for zxid 5 or 6, so the next one must be for 6 or 7, respectively.
        assert!(watch.is_ambiguous());
        assert_eq!(due(&watch), Some(7));
        watch.completed(6);
        assert_eq!(due(&watch), Some(7));
        assert!(!watch.is_ambiguous());
        assert!(watch.accept(notified(-1, 1), false).is_some());
        assert_eq!(watch.accept(notified(-1, 1), false), None);
    }

    #[test]
    fn events_of_one_transaction_all_arrive_in_any_order() {
        let mut watch = registration(&[(5, 1, true), (5, 2, true), (6, 1, true)]);
        assert!(watch.accept(notified(5, 2), false).is_some());
        assert_eq!(
            (due(&watch), watch.accept(notified(6, 1), false)),
            (Some(5), None)
        );
        assert!(watch.accept(notified(5, 1), false).is_some());
        assert!(watch.accept(notified(6, 1), false).is_some());
        assert_eq!(due(&watch), None);
    }

    #[test]
    fn uncertain_watch_need_not_fire() {
        let mut watch = registration(&[(5, 1, true), (6, 2, true)]);
        watch.origin.certain = false;
        assert_eq!(due(&watch), None);
        assert!(watch.accept(notified(6, 2), false).is_some());
        assert_eq!(watch.accept(notified(5, 1), false), None);
    }

    #[test]
    fn earliest_cursor_is_kept_when_there_are_too_many() {
        let notifications = 8..8 + 2 * CURSORS_MAX as i64;
        let mut triggers = vec![(7, 2, true)];
        triggers.extend(notifications.clone().map(|zxid| (zxid, 1, false)));
        triggers.push((1000, 2, true));
        let mut watch = registration(&triggers);
        watch.origin.certain = false;
        for _ in notifications {
            assert_eq!(watch.accept(notified(-1, 1), true), Some(Vec::new()));
        }
        // The notification may be for 7 or for 1000.
        assert_eq!(watch.accept(notified(-1, 2), false), Some(Vec::new()));
        assert!(watch.accept(notified(1000, 2), false).is_some());
    }

    #[test]
    fn reply_does_not_advance_an_uncertain_watch() {
        let mut watch = registration(&[(5, 1, true), (9, 2, true)]);
        watch.origin.certain = false;
        assert_eq!(watch.accept(notified(-1, 2), true), Some(Vec::new()));
        watch.completed(8);
        assert!(watch.accept(notified(5, 1), false).is_some());
    }

    #[test]
    fn recursive_watch_sees_descendants_but_not_child_lists() {
        let keys = |event, path| keys_seeing(event, path).collect::<Vec<_>>();
        let below = |path| (Scope::Below, path);
        assert_eq!(
            keys(EventType::NodeDeleted, "/a/b"),
            [
                (Scope::Data, "/a/b"),
                (Scope::Child, "/a/b"),
                (Scope::Node, "/a/b"),
                (Scope::List, "/a/b"),
                below("/a/b"),
                below("/a"),
                below("/")
            ]
        );
        let list = keys(EventType::NodeChildrenChanged, "/");
        assert_eq!(list, [(Scope::Child, "/"), (Scope::List, "/")]);
    }
}
