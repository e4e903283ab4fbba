//! Searches depth-first for one linearization.
//!
//! `search` keeps every explanation of the history so far, and indeterminate operations with equal
//! values multiply them. A valid history needs only one. This search extends a single order, and
//! backtracks if no operation can follow. It never proves a history invalid, so it may skip
//! unpromising orders, and remember configurations by their hashes alone.
//!
//! Spec: Wing and Gong, *Testing and verifying concurrent objects* (1993), with the cache of Lowe (2017).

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
    state: u32,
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
    steps: u64,
}

impl<'a> DepthFirst<'a> {
    fn new(states: &'a mut dyn Object, spans: &'a [Span], group_count: usize) -> Self {
        let mut calls = BTreeSet::new();
        let mut returns = BTreeSet::new();
        let mut groups = Vec::from_iter((0..group_count).map(|_| Group::default()));
        for (op, span) in (0..).zip(spans) {
            match span.end {
                End::Returns(ret) => {
                    calls.insert((span.call, op));
                    returns.insert((ret, op));
                }
                End::Indeterminate(group) => groups[group].operations.push(op),
            }
        }
        for group in &mut groups {
            group.operations.sort_by_key(|op| spans[*op as usize].call);
        }
        DepthFirst {
            states,
            spans,
            order: Vec::new(),
            completed_hash: 0,
            indeterminate_hash: 0,
            visited: FxHashSet::default(),
            shortest: FxHashMap::default(),
            calls,
            returns,
            groups,
            steps: 0,
        }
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
            state,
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
        for index in 0..self.groups.len() {
            let group = &self.groups[index];
            if let Some(&op) = group.operations.get(group.applied)
                && self.spans[op as usize].call <= deadline
            {
                choices.extend(self.step(state, op).filter(|it| it.state != state));
            }
        }
        if self.ends_indeterminate() {
            // An overwrite would hide that operation, which could as well be omitted.
            choices.retain(|it| self.spans[it.op as usize].class != Class::Overwrite);
        }
        choices.sort_by_cached_key(|choice| self.rank(*choice, &blocked));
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
        let span = self.spans[op as usize];
        match span.end {
            End::Returns(ret) => {
                self.completed_hash ^= hash(op);
                self.calls.remove(&(span.call, op));
                self.returns.remove(&(ret, op));
            }
            End::Indeterminate(group) => {
                self.indeterminate_hash ^= hash(op);
                self.groups[group].applied += 1;
            }
        }
    }

    fn pop(&mut self) {
        let op = self.order.pop().expect("the order is not empty");
        let span = self.spans[op as usize];
        match span.end {
            End::Returns(ret) => {
                self.completed_hash ^= hash(op);
                self.calls.insert((span.call, op));
                self.returns.insert((ret, op));
            }
            End::Indeterminate(group) => {
                self.indeterminate_hash ^= hash(op);
                self.groups[group].applied -= 1;
            }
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

/// A hash with a fixed key, which is strong enough to be combined by exclusive or.
fn hash(op: u32) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(op)
}
