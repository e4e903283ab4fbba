//! The Pareto front of the search: the configurations that no other configuration dominates.
//!
//! A configuration is a state and the set of in-flight operations that have been applied. It can
//! also mark a completed update as *either*: the update has already taken effect unobserved, or is
//! still to be applied, whichever a later return needs. Here, *completed* means that the operation
//! returns somewhere in the history. Configuration A dominates B if A permits every continuation
//! that B permits, which is the case if they have the same state and:
//! * A has applied every read that B has applied;
//! * on every completed update, A agrees with B or marks the update as *either*;
//! * A has applied no indeterminate operation that B has not.
//!

use super::slots::Slots;
use rustc_hash::FxHashSet;

/// No entry.
const NONE: u32 = u32::MAX;

/// Maximum number of configurations with the same state that a new one can evict. A higher limit
/// prunes more, at a higher cost per eviction.
const DOMINATED_MAX: usize = 256;

/// Maximum number of configurations that a new one is compared with. A larger front finds
/// duplicates by hashing, to avoid quadratic time.
const COMPARED_MAX: usize = 1 << 12;

/// One way to linearize the history so far.
#[derive(Debug, Clone, Copy)]
pub(super) struct Configuration<const W: usize> {
    /// Index of the state.
    pub(super) state: u32,
    /// Last link of the chain of applied operations.
    pub(super) chain: u32,
    /// The last step overwrote the state, and no operation has observed it since.
    pub(super) unseen: bool,
    pub(super) applied: Slots<W>,
    pub(super) either: Slots<W>,
}

/// The in-flight operations, by kind.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kinds<const W: usize> {
    /// Completed read-only operations.
    pub(super) reads: Slots<W>,
    /// Indeterminate operations.
    pub(super) optional: Slots<W>,
}

impl<const W: usize> Configuration<W> {
    fn dominates(&self, other: &Self, kinds: &Kinds<W>) -> bool {
        let lacks_read = other.applied.minus(self.applied).and(kinds.reads);
        let used_more = self.applied.minus(other.applied).and(kinds.optional);
        let disagrees = self
            .applied
            .differ(other.applied)
            .or(other.either)
            .minus(kinds.reads.or(kinds.optional))
            .minus(self.either);
        self.state == other.state
            && (!self.unseen || other.unseen)
            && lacks_read.or(used_more).or(disagrees).is_empty()
    }
}

/// The fields that determine whether two configurations are equal.
#[derive(PartialEq, Eq, Hash)]
struct Identity<const W: usize> {
    state: u32,
    unseen: bool,
    applied: Slots<W>,
    either: Slots<W>,
}

/// The Pareto front. If the caller modifies entries in place, it must clear the front before the
/// next insert.
pub(super) struct ParetoFront<const W: usize> {
    entries: Vec<Configuration<W>>,
    /// Per entry: the previous entry with the same state, and whether this entry is dominated.
    links: Vec<(u32, bool)>,
    /// For each state, a stamp and the index of the last entry with that state. The index is valid
    /// only if its stamp equals `self.stamp`.
    last: Vec<(u32, u32)>,
    stamp: u32,
    /// The identities of all entries, once there are more than [`COMPARED_MAX`].
    known: FxHashSet<Identity<W>>,
    /// The number of comparisons that the last call to `insert` made.
    pub(super) compared: usize,
}

impl<const W: usize> ParetoFront<W> {
    pub(super) fn new() -> Self {
        ParetoFront {
            entries: Vec::new(),
            links: Vec::new(),
            last: Vec::new(),
            stamp: 1,
            known: FxHashSet::default(),
            compared: 0,
        }
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.links.clear();
        self.known.clear();
        self.stamp = self.stamp.checked_add(1).unwrap_or_else(|| {
            self.last.clear();
            1
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.capacity() * (std::mem::size_of::<Configuration<W>>() + 8)
            + self.last.capacity() * 8
            + self.known.capacity() * (std::mem::size_of::<Identity<W>>() + 1)
    }

    /// The entries that are not dominated.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Configuration<W>> {
        self.entries
            .iter()
            .zip(&self.links)
            .filter(|(_, (_, dominated))| !dominated)
            .map(|(entry, _)| entry)
    }

    /// Like [`ParetoFront::iter`], for applying the same change to every entry.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Configuration<W>> {
        self.entries
            .iter_mut()
            .zip(&self.links)
            .filter(|(_, (_, dominated))| !dominated)
            .map(|(entry, _)| entry)
    }

    /// Returns entry `at` and whether it is dominated, or `None` past the end.
    pub(super) fn get(&self, at: usize) -> Option<(Configuration<W>, bool)> {
        Some((*self.entries.get(at)?, self.links[at].1))
    }

    /// Sets the chain of the entry that was inserted last.
    pub(super) fn chain_last(&mut self, chain: u32) {
        self.entries
            .last_mut()
            .expect("an entry was inserted")
            .chain = chain;
    }

    /// Adds `new` unless an entry dominates it. Returns whether it was added.
    pub(super) fn insert(&mut self, new: Configuration<W>, kinds: &Kinds<W>) -> bool {
        self.compared = 0;
        if self.entries.len() > COMPARED_MAX {
            let identity = |one: &Configuration<W>| Identity {
                state: one.state,
                unseen: one.unseen,
                applied: one.applied,
                either: one.either,
            };
            if self.known.is_empty() {
                self.known.extend(self.entries.iter().map(identity));
            }
            if !self.known.insert(identity(&new)) {
                return false;
            }
        }
        let state = new.state as usize;
        if self.last.len() <= state {
            self.last.resize(state + 1, (0, NONE));
        }
        let before = match self.last[state] {
            (stamp, entry) if stamp == self.stamp => entry,
            _ => NONE,
        };
        let mut at = before;
        while at != NONE && self.compared < COMPARED_MAX {
            let (older, dominated) = &mut self.links[at as usize];
            let old = &self.entries[at as usize];
            at = *older;
            self.compared += 1;
            if *dominated {
                continue;
            }
            if old.dominates(&new, kinds) {
                return false;
            }
            *dominated = self.compared <= DOMINATED_MAX && new.dominates(old, kinds);
        }
        self.last[state] = (self.stamp, self.entries.len() as u32);
        self.links.push((before, false));
        self.entries.push(new);
        true
    }
}
