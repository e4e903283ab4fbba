//! Searches depth-first for one linearization.
//!
//! `search` keeps every explanation of the history so far, and indeterminate operations with equal
//! values multiply them. A valid history needs only one. This search extends a single order, and
//! backtracks if no operation can follow. It never proves a history invalid, so it may skip
//! unpromising orders, and remember configurations by their hashes alone.
//!
//! Spec: Wing and Gong, *Testing and verifying concurrent objects* (1993), with the cache of Lowe (2017).

use super::builtin::View;
use super::states::{ILLEGAL, Object, States};
use super::{Budget, Class, Model, OperationOf};
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The steps of the model that one object may take: a base, and a share for each operation. A search
/// that needs more is usually exhausting an invalid history, which `search` does faster.
const STEPS_BASE: u64 = 1_000_000;
const STEPS_PER_OPERATION: u64 = 2_000;

/// The approximate memory for a visited configuration, in bytes.
const VISITED_BYTES: usize = 96;

/// The parts of an operation that do not depend on the type of the model.
#[derive(Clone, Copy)]
struct Span {
    call: i64,
    end: End,
    class: Class,
}

#[derive(Clone, Copy)]
enum End {
    Returns(i64),
    /// The operation belongs to the [`Group`] with this index.
    Indeterminate(usize),
}

/// Equal indeterminate operations. They are interchangeable, so they are applied in the order of
/// their calls.
#[derive(Default)]
struct Group {
    operations: Vec<u32>,
    applied: usize,
}

/// An operation that may come next, and the state after it.
#[derive(Clone, Copy)]
struct Choice {
    op: u32,
    state: u32,
    /// The number of operations before it in the order.
    depth: usize,
}

/// How far an order has come, whichever indeterminate operations it has used.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Point {
    completed_hash: u64,
    /// `None` for any string that must be overwritten before the next read.
    state: Option<u32>,
    ends_indeterminate: bool,
}

/// Returns an order of `history`, which concerns only the object `key`, or `None` if the search finds
/// none. Each step of the model is deducted from `budget` as one configuration.
pub(super) fn find_order<M: Model>(
    model: &M,
    key: &M::Key,
    history: &[&OperationOf<M>],
    budget: &mut Budget,
) -> Option<Vec<u32>> {
    let mut groups = FxHashMap::default();
    let spans = Vec::from_iter(history.iter().map(|operation| {
        let end = operation.ret.map(End::Returns).unwrap_or_else(|| {
            let next = groups.len();
            End::Indeterminate(
                *groups
                    .entry((&operation.op, &operation.outcome))
                    .or_insert(next),
            )
        });
        Span {
            call: operation.call,
            end,
            class: model.class(&operation.op, operation.outcome.as_ref()),
        }
    }));
    let mut states = States::new(model, key, history);
    let mut search = DepthFirst::new(&mut states, &spans, groups.len());
    let order = search.run(budget);
    budget.configurations = budget.configurations.saturating_sub(search.steps);
    order
}

struct DepthFirst<'a> {
    states: &'a mut dyn Object,
    spans: &'a [Span],
    order: Vec<u32>,
    /// The hashes of the sets of completed and of indeterminate operations in `order`.
    completed_hash: u64,
    indeterminate_hash: u64,
    /// The points that were reached, each with its `indeterminate_hash`.
    visited: FxHashSet<(Point, u64)>,
    /// The length of the shortest order that has reached each point.
    shortest: FxHashMap<Point, usize>,
    /// The completed operations that are not in `order`, by the times of their calls and returns.
    calls: BTreeSet<(i64, u32)>,
    returns: BTreeSet<(i64, u32)>,
    groups: Vec<Group>,
    /// The next operation of each group, by the time of its call.
    next_of_groups: BTreeSet<(i64, u32)>,
    /// Of the operations that are not in `order`: those that observe a string or a sum, by the times of
    /// their returns and calls, and those that are not [monotonic](View::is_monotonic), by their calls.
    observations: BTreeSet<(i64, u32)>,
    observation_calls: BTreeSet<(i64, u32)>,
    resets: BTreeSet<(i64, u32)>,
    steps: u64,
}

impl<'a> DepthFirst<'a> {
    fn new(states: &'a mut dyn Object, spans: &'a [Span], group_count: usize) -> Self {
        let mut groups = Vec::from_iter((0..group_count).map(|_| Group::default()));
        for (op, span) in (0..).zip(spans) {
            if let End::Indeterminate(group) = span.end {
                groups[group].operations.push(op);
            }
        }
        for group in &mut groups {
            group.operations.sort_by_key(|op| spans[*op as usize].call);
        }
        let first_of_groups = groups.iter().map(|group| group.operations[0]);
        let mut search = DepthFirst {
            next_of_groups: first_of_groups
                .map(|op| (spans[op as usize].call, op))
                .collect(),
            observations: BTreeSet::new(),
            observation_calls: BTreeSet::new(),
            resets: BTreeSet::new(),
            states,
            spans,
            order: Vec::new(),
            completed_hash: 0,
            indeterminate_hash: 0,
            visited: FxHashSet::default(),
            shortest: FxHashMap::default(),
            calls: BTreeSet::new(),
            returns: BTreeSet::new(),
            groups,
            steps: 0,
        };
        (0..spans.len() as u32).for_each(|op| search.toggle(op));
        search
    }

    /// Adds `op` to the indices of the operations that are not in `order`, or removes it from them.
    fn toggle(&mut self, op: u32) {
        let Span { call, end, .. } = self.spans[op as usize];
        let view = self.states.view(op);
        if let End::Returns(ret) = end {
            toggle(&mut self.calls, (call, op));
            toggle(&mut self.returns, (ret, op));
            if view.is_some_and(View::is_observation) {
                toggle(&mut self.observations, (ret, op));
                toggle(&mut self.observation_calls, (call, op));
            }
        }
        if view.is_some_and(|view| !view.is_monotonic()) {
            toggle(&mut self.resets, (call, op));
        }
    }

    /// Returns whether a string or a sum has grown past what one of the next operations observes.
    fn has_overshot(&self, state: u32, blocked: &[u32]) -> bool {
        let Some(state) = self.states.view_state(state) else {
            return false;
        };
        let next = self.observations.first().map(|(_, op)| op);
        blocked.iter().chain(next).any(|op| {
            matches!(self.spans[*op as usize].end, End::Returns(ret)
                if self.resets.first().is_none_or(|(call, _)| *call > ret))
                && self
                    .states
                    .view(*op)
                    .is_some_and(|view| state.is_past(view))
        })
    }

    /// Returns whether `state` is a string that no append can turn into what the next read observes. Such
    /// strings are interchangeable, so the orders of the appends that lead to them are not told apart.
    fn is_unreadable(&self, state: u32) -> bool {
        let Some(text @ View::Text(_)) = self.states.view_state(state) else {
            return false;
        };
        let deadline = self.observations.first().map_or(i64::MAX, |(ret, _)| *ret);
        self.observation_calls
            .range(..=(deadline, u32::MAX))
            .all(|(_, op)| self.states.view(*op).is_some_and(|read| text.is_past(read)))
    }

    fn run(&mut self, budget: &Budget) -> Option<Vec<u32>> {
        let steps_max = STEPS_BASE + STEPS_PER_OPERATION * self.spans.len() as u64;
        let mut untried = Vec::new();
        let mut state = self.states.start();
        while let Some(&(deadline, _)) = self.returns.first() {
            let bytes = self.states.bytes()
                + self.visited.len() * VISITED_BYTES
                + size_of_val(&untried[..]);
            if self.steps >= steps_max.min(budget.configurations) || bytes > budget.bytes {
                return None;
            }
            if self.visit(state) {
                untried.extend(self.choices(state, deadline).into_iter().rev());
            }
            let next: Choice = untried.pop()?;
            while self.order.len() > next.depth {
                self.pop();
            }
            self.push(next.op);
            state = next.state;
        }
        Some(std::mem::take(&mut self.order))
    }

    /// Records the current configuration, and returns whether it is worth extending. An order that
    /// spends more indeterminate operations to reach the same point seldom gets further, and there are
    /// exponentially many.
    fn visit(&mut self, state: u32) -> bool {
        let point = Point {
            completed_hash: self.completed_hash,
            state: (!self.is_unreadable(state)).then_some(state),
            ends_indeterminate: self.ends_indeterminate(),
        };
        let shortest = self.shortest.entry(point).or_insert(usize::MAX);
        *shortest = self.order.len().min(*shortest);
        self.order.len() == *shortest && self.visited.insert((point, self.indeterminate_hash))
    }

    fn ends_indeterminate(&self) -> bool {
        let last = self.order.last().map(|op| self.spans[*op as usize].end);
        matches!(last, Some(End::Indeterminate(_)))
    }

    /// The operations that may follow in `state`, the most promising first. `deadline` is the earliest
    /// return of an operation that is not in the order.
    fn choices(&mut self, state: u32, deadline: i64) -> Vec<Choice> {
        let called = Vec::from_iter(self.calls.range(..=(deadline, u32::MAX)).map(|(_, op)| *op));
        let mut choices = Vec::new();
        let mut blocked = Vec::new();
        for op in called {
            match self.step(state, op) {
                // Applying a legal read immediately excludes no order.
                Some(read) if self.spans[op as usize].class == Class::ReadOnly => {
                    return vec![read];
                }
                Some(choice) => choices.push(choice),
                None => blocked.push(op),
            }
        }
        if self.has_overshot(state, &blocked) {
            return Vec::new();
        }
        let called = self.next_of_groups.range(..=(deadline, u32::MAX));
        for op in Vec::from_iter(called.map(|(_, op)| *op)) {
            // An operation whose effect nothing can read could as well be omitted.
            let choice = self.step(state, op);
            choices.extend(
                choice.filter(|choice| choice.state != state && !self.is_unreadable(choice.state)),
            );
        }
        if self.ends_indeterminate() {
            // An overwrite would hide that operation, which could as well be omitted.
            choices.retain(|choice| self.spans[choice.op as usize].class != Class::Overwrite);
        }
        choices.sort_by_cached_key(|choice| self.rank(*choice, &blocked));
        // Of equal operations, the one that returns first can always come first.
        let mut firsts = FxHashMap::default();
        choices.retain(|choice| {
            let first = *firsts.entry(choice.state).or_insert(choice.op);
            first == choice.op || !self.states.are_equal(first, choice.op)
        });
        choices
    }

    fn rank(&mut self, choice: Choice, blocked: &[u32]) -> Rank {
        if let End::Returns(ret) = self.spans[choice.op as usize].end {
            return Rank::Completed { ret };
        }
        let is_legal = |op: &u32| self.step(choice.state, *op).is_some();
        if blocked.iter().any(is_legal) {
            Rank::Unblocks
        } else {
            Rank::Other
        }
    }

    fn step(&mut self, state: u32, op: u32) -> Option<Choice> {
        self.steps += 1;
        let state = self.states.step(state, op, self.spans[op as usize].class);
        let depth = self.order.len();
        (state != ILLEGAL).then_some(Choice { op, state, depth })
    }

    fn push(&mut self, op: u32) {
        self.order.push(op);
        self.record_move(op, 1);
    }

    fn pop(&mut self) {
        let op = self.order.pop().expect("the order is not empty");
        self.record_move(op, -1);
    }

    /// Updates the hashes and the indices after `op` has changed the length of `order` by `change`.
    fn record_move(&mut self, op: u32, change: isize) {
        self.toggle(op);
        let End::Indeterminate(group) = self.spans[op as usize].end else {
            self.completed_hash ^= hash(op);
            return;
        };
        self.indeterminate_hash ^= hash(op);
        let group = &mut self.groups[group];
        let before = group.applied;
        group.applied = before.strict_add_signed(change);
        for next in [before, group.applied]
            .iter()
            .filter_map(|at| group.operations.get(*at))
        {
            toggle(
                &mut self.next_of_groups,
                (self.spans[*next as usize].call, *next),
            );
        }
    }
}

/// The order in which choices are tried. Indeterminate operations come last, because a later outcome
/// may need them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Completed {
        ret: i64,
    },
    /// An indeterminate operation that makes the outcome of a completed one legal.
    Unblocks,
    Other,
}

fn toggle(index: &mut BTreeSet<(i64, u32)>, entry: (i64, u32)) {
    if !index.remove(&entry) {
        index.insert(entry);
    }
}

/// A hash with a fixed key, which is strong enough to be combined by exclusive or.
fn hash(op: u32) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(op)
}
