//! The connections that watch one path.
//!
//! They are ordered so that those for which an event fires are adjacent. An event therefore costs
//! nothing for the other watchers of its path.

use super::Modes;
use crate::base::ConnId;
use std::iter::successors;
use std::ops::{Range, RangeInclusive};

#[derive(Clone, Copy, Debug)]
#[repr(C, packed)] // Otherwise it takes 16 bytes.
pub(super) struct Watcher {
    pub conn: ConnId,
    pub modes: Modes,
}

/// The events that fire a watcher's watches, apart from the deletion of the path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Class {
    Children,
    ChildrenAndData,
    ChildrenAndSubtree,
    /// The data of the path and of its descendants.
    Subtree,
    Data,
    /// All its watches are deferred.
    Inactive,
}

impl Class {
    fn of(modes: Modes) -> Class {
        let has_data = modes.has(Modes::IN_DATA);
        let has_subtree = modes.has(Modes::RECURSIVE);
        match (modes.has(Modes::IN_CHILD), has_data, has_subtree) {
            (true, false, _) => Class::Children,
            (true, true, false) => Class::ChildrenAndData,
            (true, true, true) => Class::ChildrenAndSubtree,
            (false, true, true) => Class::Subtree,
            (false, true, false) => Class::Data,
            (false, false, _) => Class::Inactive,
        }
    }
}

/// What an event changes, seen from one watched path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Change {
    /// The node was created, or its data was set.
    Data,
    Children,
    Deletion,
    /// A node below the path was created, set or deleted.
    Descendant,
}

impl Change {
    /// The modes that this change fires.
    pub fn modes(self) -> Modes {
        match self {
            Change::Data => Modes::IN_DATA,
            Change::Children => Modes::IN_CHILD,
            Change::Deletion => Modes::ALL,
            Change::Descendant => Modes::RECURSIVE,
        }
    }

    fn classes(self) -> RangeInclusive<Class> {
        match self {
            Change::Data => Class::ChildrenAndData..=Class::Data,
            Change::Children => Class::Children..=Class::ChildrenAndSubtree,
            Change::Deletion => Class::Children..=Class::Data,
            Change::Descendant => Class::ChildrenAndSubtree..=Class::Subtree,
        }
    }
}

/// Sorted by [`Class`], and then by connection id.
#[derive(Clone, Debug)]
pub(super) struct Watchers(Vec<Watcher>);

impl Watchers {
    pub fn new() -> Watchers {
        Watchers(Vec::with_capacity(1))
    }

    pub fn all(&self) -> &[Watcher] {
        &self.0
    }

    /// The watchers that have a watch which this change fires.
    pub fn fired_by(&self, change: Change) -> &[Watcher] {
        let classes = change.classes();
        let start = self
            .0
            .partition_point(|watcher| Class::of(watcher.modes) < *classes.start());
        &self.0[start..self.end_of(*classes.end())]
    }

    /// The active watches of a connection, or `None` if it is not a watcher.
    pub fn modes(&self, conn: ConnId) -> Option<Modes> {
        self.position(conn).map(|at| self.0[at].modes)
    }

    /// The watcher with the lowest connection id above `after`, or with the lowest of all.
    pub fn after(&self, after: Option<ConnId>) -> Option<Watcher> {
        let next_in = |run: Range<usize>| {
            let run = &self.0[run];
            run.get(run.partition_point(|watcher| Some(watcher.conn) <= after))
        };
        let candidates = self.runs().filter_map(next_in);
        candidates.min_by_key(|watcher| watcher.conn).copied()
    }

    /// Sets the modes of a connection, which becomes a watcher even if they are empty.
    pub fn set(&mut self, conn: ConnId, modes: Modes) {
        let class = Class::of(modes);
        if let Some(at) = self.position(conn) {
            if Class::of(self.0[at].modes) == class {
                self.0[at].modes = modes;
                return;
            }
            self.0.remove(at);
        }
        let at = self
            .0
            .partition_point(|watcher| (Class::of(watcher.modes), watcher.conn) < (class, conn));
        self.0.insert(at, Watcher { conn, modes });
    }

    pub fn remove(&mut self, conn: ConnId) {
        if let Some(at) = self.position(conn) {
            self.0.remove(at);
        }
    }

    fn position(&self, conn: ConnId) -> Option<usize> {
        self.runs().find_map(|run| {
            let found = self.0[run.clone()].binary_search_by_key(&conn, |watcher| watcher.conn);
            Some(run.start + found.ok()?)
        })
    }

    /// The positions of the watchers of each class that has any.
    fn runs(&self) -> impl Iterator<Item = Range<usize>> {
        let run_at = |start: usize| Some(start..self.end_of(Class::of(self.0.get(start)?.modes)));
        successors(run_at(0), move |run| run_at(run.end))
    }

    fn end_of(&self, class: Class) -> usize {
        let is_before_end = |watcher: &Watcher| Class::of(watcher.modes) <= class;
        // Most paths have watchers of one class only.
        if self.0.last().is_some_and(is_before_end) {
            return self.0.len();
        }
        self.0.partition_point(is_before_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn watchers_equal_a_map(steps in prop::collection::vec((0..20u64, 0..20u8), 0..60)) {
            let mut watchers = Watchers::new();
            let mut model = BTreeMap::new();
            for (conn, bits) in steps {
                let conn = ConnId(conn);
                if bits > Modes::ALL.0 {
                    prop_assert_eq!(watchers.modes(conn), model.remove(&conn).map(Modes));
                    watchers.remove(conn);
                } else {
                    watchers.set(conn, Modes(bits));
                    model.insert(conn, bits);
                }
            }
            let listed: Vec<_> = successors(watchers.after(None), |last| watchers.after(Some(last.conn)))
                .map(|watcher| (watcher.conn, watcher.modes.0))
                .collect();
            prop_assert_eq!(listed, Vec::from_iter(model.clone()));
            for change in [Change::Data, Change::Children, Change::Deletion, Change::Descendant] {
                let mut fired: Vec<_> = watchers.fired_by(change).iter().map(|watcher| watcher.conn).collect();
                fired.sort();
                let expected = model.keys().filter(|conn| Modes(model[conn]).has(change.modes()));
                prop_assert!(fired.iter().eq(expected), "{change:?}");
            }
        }
    }
}
