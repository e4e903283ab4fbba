//! The connections that watch one path.
//!
//! Many watchers are grouped by their modes, so an event costs nothing for those that it does not fire.

use super::Modes;
use crate::base::ConnId;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::slice;

/// The most watchers that are kept in one list. [`Groups`] take up to 2 KiB however small they are,
/// and the memory charged for half as many watchers must cover that.
const FEW_MAX: usize = 128;

#[derive(Clone, Copy, Debug)]
#[repr(C, packed)] // Otherwise it takes 16 bytes.
pub(super) struct Watcher {
    pub conn: ConnId,
    pub modes: Modes,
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
}

/// Sets of connections, indexed by their modes.
type Groups = [BTreeSet<ConnId>; Modes::ALL.0 as usize + 1];

#[derive(Clone, Debug)]
pub(super) enum Watchers {
    /// Most paths have one watcher, which needs no allocation.
    One(Watcher),
    /// Sorted by connection.
    Few(Vec<Watcher>),
    Many(Box<Groups>),
}

fn position(watchers: &[Watcher], conn: ConnId) -> Result<usize, usize> {
    watchers.binary_search_by_key(&conn, |watcher| watcher.conn)
}

impl Watchers {
    pub fn new() -> Watchers {
        Watchers::Few(Vec::new())
    }

    fn few(&self) -> &[Watcher] {
        match self {
            Watchers::One(watcher) => slice::from_ref(watcher),
            Watchers::Few(watchers) => watchers,
            Watchers::Many(_) => &[],
        }
    }

    fn groups(&self) -> impl Iterator<Item = (Modes, &BTreeSet<ConnId>)> {
        let groups = match self {
            Watchers::One(_) | Watchers::Few(_) => &[][..],
            Watchers::Many(groups) => &groups[..],
        };
        (0..)
            .map(Modes)
            .zip(groups)
            .filter(|(_, conns)| !conns.is_empty())
    }

    fn select(&self, accepts: impl Fn(Modes) -> bool + Copy) -> impl Iterator<Item = Watcher> {
        let grouped = self
            .groups()
            .filter(move |(modes, _)| accepts(*modes))
            .flat_map(|(modes, conns)| conns.iter().map(move |&conn| Watcher { conn, modes }));
        self.few()
            .iter()
            .copied()
            .filter(move |watcher| accepts(watcher.modes))
            .chain(grouped)
    }

    fn count(&self, accepts: impl Fn(Modes) -> bool) -> usize {
        let grouped: usize = self
            .groups()
            .filter(|(modes, _)| accepts(*modes))
            .map(|(_, conns)| conns.len())
            .sum();
        grouped
            + self
                .few()
                .iter()
                .filter(|watcher| accepts(watcher.modes))
                .count()
    }

    pub fn all(&self) -> impl Iterator<Item = Watcher> {
        self.select(|_| true)
    }

    pub fn is_empty(&self) -> bool {
        matches!(self, Watchers::Few(watchers) if watchers.is_empty())
    }

    /// The connections that have a watch which this change fires.
    pub fn fired_by(&self, change: Change) -> impl Iterator<Item = ConnId> {
        self.select(move |modes| modes.has(change.modes()))
            .map(|watcher| watcher.conn)
    }

    pub fn count_fired_by(&self, change: Change) -> usize {
        self.count(|modes| modes.has(change.modes()))
    }

    /// The active watches of a connection, or `None` if it is not a watcher.
    pub fn modes(&self, conn: ConnId) -> Option<Modes> {
        let few = self.few();
        match position(few, conn) {
            Ok(at) => Some(few[at].modes),
            Err(_) => self
                .groups()
                .find_map(|(modes, conns)| conns.contains(&conn).then_some(modes)),
        }
    }

    /// The watcher with the lowest connection id above `after`, or with the lowest of all.
    pub fn after(&self, after: Option<ConnId>) -> Option<Watcher> {
        let grouped = self.groups().filter_map(|(modes, conns)| {
            let &conn = conns
                .range((after.map_or(Unbounded, Excluded), Unbounded))
                .next()?;
            Some(Watcher { conn, modes })
        });
        let few = self.few();
        few.get(few.partition_point(|watcher| Some(watcher.conn) <= after))
            .copied()
            .into_iter()
            .chain(grouped)
            .min_by_key(|watcher| watcher.conn)
    }

    /// Replaces the modes that a connection had, if any. With `None`, it is no longer a watcher.
    pub fn replace(&mut self, before: Watcher, after: Option<Modes>) {
        let conn = before.conn;
        match self {
            Watchers::One(only) if { only.conn } != conn => {
                *self = Watchers::Few(vec![*only]);
                self.replace(before, after);
            }
            Watchers::Few(watchers) if !watchers.is_empty() => {
                match (position(watchers, conn), after) {
                    (Ok(at), Some(modes)) => watchers[at].modes = modes,
                    (Ok(at), None) => _ = watchers.remove(at),
                    (Err(at), Some(modes)) => watchers.insert(at, Watcher { conn, modes }),
                    (Err(_), None) => {}
                }
                if watchers.len() < watchers.capacity() / 4 {
                    watchers.shrink_to(2 * watchers.len());
                } else if watchers.len() > FEW_MAX {
                    let mut groups = Box::<Groups>::default();
                    for watcher in watchers {
                        groups[usize::from(watcher.modes.0)].insert(watcher.conn);
                    }
                    *self = Watchers::Many(groups);
                }
            }
            Watchers::One(_) | Watchers::Few(_) => {
                *self = after.map_or_else(Watchers::new, |modes| {
                    Watchers::One(Watcher { conn, modes })
                });
            }
            Watchers::Many(groups) => {
                groups[usize::from(before.modes.0)].remove(&conn);
                if let Some(modes) = after {
                    groups[usize::from(modes.0)].insert(conn);
                } else if self.count(|_| true) <= FEW_MAX / 2 {
                    let mut watchers = Vec::from_iter(self.all());
                    watchers.sort_unstable_by_key(|watcher| watcher.conn);
                    *self = Watchers::Few(watchers);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::iter::successors;

    proptest! {
        #[test]
        fn watchers_equal_a_map(
            steps in prop::collection::vec((0..300u64, 0..20u8), 0..600),
            removed_below in 0..300u64,
        ) {
            let mut watchers = Watchers::new();
            let mut model = BTreeMap::new();
            let removals = (0..removed_below).map(|conn| (conn, u8::MAX));
            for (conn, bits) in steps.into_iter().chain(removals) {
                let conn = ConnId(conn);
                let before = model.remove(&conn).map(Modes);
                prop_assert_eq!(watchers.modes(conn), before);
                let after = (bits <= Modes::ALL.0).then_some(bits);
                model.extend(after.map(|bits| (conn, bits)));
                watchers.replace(Watcher { conn, modes: before.unwrap_or(Modes(0)) }, after.map(Modes));
                prop_assert_eq!(watchers.is_empty(), model.is_empty());
                if let Watchers::Few(list) = &watchers {
                    prop_assert!(list.capacity() < 4 * (list.len() + 1));
                }
            }
            let listed: Vec<_> = successors(watchers.after(None), |last| watchers.after(Some(last.conn)))
                .map(|watcher| (watcher.conn, watcher.modes.0))
                .collect();
            prop_assert_eq!(listed, Vec::from_iter(model.clone()));
            for change in [Change::Data, Change::Children, Change::Deletion, Change::Descendant] {
                let mut fired: Vec<_> = watchers.fired_by(change).collect();
                prop_assert_eq!(watchers.count_fired_by(change), fired.len());
                fired.sort();
                let expected = model.keys().filter(|conn| Modes(model[conn]).has(change.modes()));
                prop_assert!(fired.iter().eq(expected), "{change:?}");
            }
        }
    }
}
