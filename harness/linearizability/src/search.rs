//! Searches for a linearization (just-in-time linearization).
//!
//! The search processes calls and returns in time order. It keeps every configuration that explains
//! all outcomes so far: a state, and the set of in-flight operations that have been applied. An
//! operation is applied only when a return requires it:
//!
//! 1. At a call, a configuration applies the operation immediately if the outcome is legal in the
//!    configuration's state and the operation leaves that state unchanged. This never excludes a
//!    linearization.
//! 2. At the return of x, a configuration that has not applied x applies it, possibly after other
//!    in-flight operations. Operations that would follow x can wait for a later return.
//! 3. An overwrite hides all other in-flight overwrites: each of them may have taken effect just
//!    before it, unobserved, or may take effect later. The configuration keeps both possibilities
//!    in one entry (`either`), which collapses 2^k configurations into one.
//! 4. For the same reason, an overwrite is never applied directly after an unobserved overwrite.
//! 5. An indeterminate operation is applied only if another operation observes its effect.
//! 6. Equal concurrent operations are interchangeable, because swapping them in a valid order gives
//!    another valid order. The one that returns first is therefore applied first. If few distinct
//!    values are written, this reduces 2^k configurations to k.
//!
//! The order found is replayed by `certify`, which shares no code with the search.
//!
//! Spec: Lowe, *Testing for linearizability* (2017). Rules 3, 4 and 6 are our own.

use super::chain::{Chains, ROOT};
use super::pareto::{Configuration, Kinds, ParetoFront};
use super::slots::Slots;
use super::states::{ILLEGAL, Object, States};
use super::verdict::{Linearization, Verdict};
use super::{Budget, Class, Inconclusive, Model, OperationOf};

/// Examining this many 64-bit words of slot sets is charged to the budget as one configuration.
const WORDS_PER_VISIT: usize = 256;

/// The call or the return of an operation. In the derived order, calls come first at equal times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Event {
    time: i64,
    returns: bool,
    op: u32,
}

/// The parts of an operation that do not depend on the type of the model.
struct Span {
    call: i64,
    ret: Option<i64>,
    class: Class,
}

/// Checks `history`, which concerns only the object `key`. Also returns the number of visited
/// configurations.
pub(super) fn search<M: Model>(
    model: &M,
    key: &M::Key,
    history: &[&OperationOf<M>],
    budget: &Budget,
) -> (Verdict, u64) {
    let spans: Vec<Span> = history
        .iter()
        .map(|operation| Span {
            call: operation.call,
            ret: operation.ret,
            class: model.class(&operation.op, operation.outcome.as_ref()),
        })
        .collect();
    search_object(&mut States::new(model, key, history), &spans, budget)
}

fn search_object(states: &mut dyn Object, history: &[Span], budget: &Budget) -> (Verdict, u64) {
    let mut events: Vec<Event> = Vec::with_capacity(history.len() * 2);
    for (index, operation) in (0..).zip(history) {
        // An indeterminate read-only operation cannot explain any outcome.
        if operation.ret.is_some() || operation.class != Class::ReadOnly {
            events.push(Event {
                time: operation.call,
                returns: false,
                op: index,
            });
            events.extend(operation.ret.map(|ret| Event {
                time: ret,
                returns: true,
                op: index,
            }));
        }
    }
    events.sort_unstable();
    let mut in_flight = 0;
    let mut width = 0;
    for Event { returns, .. } in &events {
        in_flight = if *returns {
            in_flight - 1
        } else {
            in_flight + 1
        };
        width = width.max(in_flight);
    }
    match width {
        0..=64 => Search::<1>::run(states, history, &events, width, budget),
        65..=128 => Search::<2>::run(states, history, &events, width, budget),
        129..=256 => Search::<4>::run(states, history, &events, width, budget),
        257..=1024 => Search::<16>::run(states, history, &events, width, budget),
        1025..=4096 => Search::<64>::run(states, history, &events, width, budget),
        _ => {
            let reason = Inconclusive::Concurrency { operations: width };
            (Verdict::Unknown(reason), 0)
        }
    }
}

/// An in-flight operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pending {
    pub(super) op: u32,
    slot: usize,
    class: Class,
}

pub(super) struct Search<'a, const W: usize> {
    history: &'a [Span],
    pub(super) states: &'a mut dyn Object,
    pub(super) chains: Chains,
    /// The configurations that explain all outcomes so far.
    pub(super) live: ParetoFront<W>,
    /// During a return: configurations that have not applied the returning operation yet.
    work: ParetoFront<W>,
    /// During a return: configurations that have applied the returning operation.
    next: ParetoFront<W>,
    /// The operation in each slot; valid only for `occupied` slots.
    pub(super) pending: Vec<Pending>,
    /// For each slot, the equal in-flight operations that must be applied first (rule 6).
    first: Vec<Slots<W>>,
    pub(super) occupied: Slots<W>,
    kinds: Kinds<W>,
    /// The in-flight overwrites that return later in the history.
    overwrites: Slots<W>,
    /// All in-flight overwrites, including the indeterminate ones.
    all_overwrites: Slots<W>,
    /// Number of visited configurations.
    visited: u64,
    /// The number of slot-set words that have been examined but not yet charged to `visited`.
    words: usize,
}

impl<'a, const W: usize> Search<'a, W> {
    fn new(states: &'a mut dyn Object, history: &'a [Span], width: usize) -> Self {
        let kinds = Kinds {
            reads: Slots::EMPTY,
            optional: Slots::EMPTY,
        };
        let start = Configuration {
            state: 0,
            chain: ROOT,
            unseen: false,
            applied: Slots::EMPTY,
            either: Slots::EMPTY,
        };
        let mut live = ParetoFront::new();
        live.insert(start, &kinds);
        let unused = Pending {
            op: 0,
            slot: 0,
            class: Class::Update,
        };
        Search {
            history,
            states,
            chains: Chains::new(),
            live,
            work: ParetoFront::new(),
            next: ParetoFront::new(),
            pending: vec![unused; width],
            first: vec![Slots::EMPTY; width],
            occupied: Slots::EMPTY,
            kinds,
            overwrites: Slots::EMPTY,
            all_overwrites: Slots::EMPTY,
            visited: 1,
            words: 0,
        }
    }

    fn run(
        states: &'a mut dyn Object,
        history: &'a [Span],
        events: &[Event],
        width: usize,
        budget: &Budget,
    ) -> (Verdict, u64) {
        let mut search = Self::new(states, history, width);
        for (number, Event { returns, op, .. }) in events.iter().enumerate() {
            if !returns {
                search.call(*op);
                continue;
            }
            match search.ret(*op, budget) {
                Ok(true) => {}
                Ok(false) => {
                    let returned = events[..number]
                        .iter()
                        .filter(|event| event.returns)
                        .count();
                    let violation = search.violation(*op, returned);
                    return (Verdict::Invalid(Box::new(violation)), search.visited);
                }
                Err(reason) => return (Verdict::Unknown(reason), search.visited),
            }
        }
        let order = Linearization {
            operations: search.order(),
            visited: search.visited,
        };
        (Verdict::Valid(order), search.visited)
    }

    /// Returns one of the configurations that explain all outcomes so far.
    pub(super) fn best(&self) -> &Configuration<W> {
        self.live.iter().next().expect("a configuration remains")
    }

    pub(super) fn class(&self, op: u32) -> Class {
        self.history[op as usize].class
    }

    /// Charges examined slots to the budget. When hundreds of operations are in flight, examining
    /// slots dominates the running time.
    fn charge(&mut self, times: usize) {
        self.words += times * W;
        self.visited += (self.words / WORDS_PER_VISIT) as u64;
        self.words %= WORDS_PER_VISIT;
    }

    fn call(&mut self, op: u32) {
        let class = self.class(op);
        let slot = (0..self.pending.len())
            .find(|slot| !self.occupied.has(*slot))
            .expect("there is a slot for every in-flight operation");
        self.first[slot] = self.order_among_equals(op, slot, class);
        self.pending[slot] = Pending { op, slot, class };
        self.occupied = self.occupied.with(slot);
        if class == Class::Overwrite {
            self.all_overwrites = self.all_overwrites.with(slot);
        }
        if self.history[op as usize].ret.is_none() {
            self.kinds.optional = self.kinds.optional.with(slot);
            return;
        }
        match class {
            Class::ReadOnly => self.kinds.reads = self.kinds.reads.with(slot),
            Class::Overwrite => self.overwrites = self.overwrites.with(slot),
            Class::Update => {}
        }
        // Rule 1: apply the operation now wherever it leaves the state unchanged.
        for entry in self.live.iter_mut() {
            if self.states.step(entry.state, op, class) != entry.state {
                continue;
            }
            if class == Class::ReadOnly {
                entry.applied = entry.applied.with(slot);
                entry.chain = self.chains.push(entry.chain, op, false);
            } else {
                entry.either = entry.either.with(slot);
            }
        }
    }

    /// Rule 6: orders `op` among the equal in-flight operations, and returns those before it.
    /// Overwrites are equal if they leave the same state.
    fn order_among_equals(&mut self, op: u32, slot: usize, class: Class) -> Slots<W> {
        let mut first = Slots::EMPTY;
        if class == Class::ReadOnly {
            return first;
        }
        let some = self.best().state;
        let history = self.history;
        // Operations that never return come last, in the order of their calls.
        let rank = |op: u32| match history[op as usize].ret {
            Some(ret) => (false, ret, op),
            None => (true, history[op as usize].call, op),
        };
        for at in self.occupied.minus(self.kinds.reads).iter() {
            let other = self.pending[at];
            let equal = match (class, other.class) {
                (Class::Overwrite, Class::Overwrite) => {
                    self.states.step(some, other.op, class) == self.states.step(some, op, class)
                }
                (_, Class::Overwrite) | (Class::Overwrite, _) => false,
                _ => self.states.are_equal(other.op, op),
            };
            if equal && rank(other.op) < rank(op) {
                first = first.with(at);
            } else if equal {
                self.first[at] = self.first[at].with(slot);
            }
        }
        first
    }

    /// Handles the return of `op` by keeping the configurations that explain it. Returns `false` if
    /// there are none, and an error if the budget is exhausted.
    fn ret(&mut self, op: u32, budget: &Budget) -> Result<bool, Inconclusive> {
        let slot = self
            .occupied
            .iter()
            .find(|at| self.pending[*at].op == op)
            .expect("the operation is in flight");
        if self.live.iter().all(|entry| entry.applied.has(slot)) {
            for entry in self.live.iter_mut() {
                entry.applied = entry.applied.without(slot);
            }
        } else {
            self.explain(self.pending[slot], budget)?;
            if self.next.is_empty() {
                return Ok(false);
            }
            std::mem::swap(&mut self.live, &mut self.next);
        }
        for set in [
            &mut self.occupied,
            &mut self.kinds.reads,
            &mut self.overwrites,
            &mut self.all_overwrites,
        ] {
            *set = set.without(slot);
        }
        for first in self.first.iter_mut().filter(|first| first.has(slot)) {
            *first = first.without(slot);
        }
        if self.chains.is_full() {
            let ends = self.live.iter_mut().map(|entry| &mut entry.chain);
            self.chains.collect(ends);
        }
        if self.states.is_full() {
            let mut states = self.live.iter_mut().map(|entry| &mut entry.state);
            self.states.collect(&mut states);
        }
        Ok(true)
    }

    /// Fills `next` with the configurations that have applied `goal`.
    fn explain(&mut self, goal: Pending, budget: &Budget) -> Result<(), Inconclusive> {
        self.next.clear();
        self.work.clear();
        for entry in self.live.iter() {
            let mut entry = *entry;
            entry.unseen = false;
            if entry.applied.has(goal.slot) {
                entry.applied = entry.applied.without(goal.slot);
                self.next.insert(entry, &self.kinds);
                continue;
            }
            if entry.either.has(goal.slot) {
                entry.either = entry.either.without(goal.slot);
                if self.next.insert(entry, &self.kinds) {
                    let chain = self.chains.push(entry.chain, goal.op, true);
                    self.next.chain_last(chain);
                }
            }
            self.work.insert(entry, &self.kinds);
        }
        let mut at = 0;
        while let Some((entry, dominated)) = self.work.get(at) {
            at += 1;
            if dominated {
                continue;
            }
            self.apply(&entry, goal, goal);
            for other in self.applicable(&entry).without(goal.slot).iter() {
                self.apply(&entry, self.pending[other], goal);
            }
            if self.visited > budget.configurations {
                let limit = budget.configurations;
                return Err(Inconclusive::Configurations { limit });
            }
            if at % 1024 == 0 {
                self.check_bytes(budget)?;
            }
        }
        self.check_bytes(budget)
    }

    fn check_bytes(&self, budget: &Budget) -> Result<(), Inconclusive> {
        let fronts = self.live.bytes() + self.work.bytes() + self.next.bytes();
        if self.states.bytes() + self.chains.bytes() + fronts > budget.bytes {
            Err(Inconclusive::Memory {
                bytes: budget.bytes,
            })
        } else {
            Ok(())
        }
    }

    /// The operations that may be applied to `entry` before a return.
    fn applicable(&self, entry: &Configuration<W>) -> Slots<W> {
        let open = self.occupied.minus(entry.applied).minus(self.kinds.reads);
        if entry.unseen {
            // Rule 4: no overwrite directly after an unobserved overwrite.
            open.minus(self.all_overwrites)
        } else {
            open
        }
    }

    /// Applies `one` to `entry` before `goal`, unless a rule forbids it.
    fn apply(&mut self, entry: &Configuration<W>, one: Pending, goal: Pending) {
        self.charge(1);
        let overwrites = one.class == Class::Overwrite;
        let is_goal = one.slot == goal.slot;
        // Rule 4: no overwrite directly after an unobserved overwrite.
        if overwrites && entry.unseen {
            return;
        }
        // Rule 6: equal operations that return earlier must be applied first. If `one` is not an
        // overwrite, it suffices that those operations are marked `either`, because they may
        // already have taken effect before `one` was called. If `one` is an overwrite, this
        // exception is unnecessary: the search can apply the earlier overwrite here instead, which
        // can hide `one` (rule 3).
        let first = self.first[one.slot].minus(entry.applied);
        if !first.is_empty() && (overwrites || !first.minus(entry.either).is_empty()) {
            return;
        }
        let state = self.states.step(entry.state, one.op, one.class);
        if state == ILLEGAL {
            return;
        }
        // A step that leaves the state unchanged is useful only for the returning operation, or if
        // it hides other overwrites.
        if state == entry.state && !is_goal {
            let others = self.overwrites.without(one.slot);
            let hidden = others.minus(entry.applied).minus(entry.either);
            if !overwrites || hidden.is_empty() {
                return;
            }
        }
        let mut after = *entry;
        after.state = state;
        after.applied = after.applied.with(one.slot);
        after.either = after.either.without(one.slot);
        let before = after;
        if overwrites {
            // Rule 3: this overwrite may hide the other in-flight overwrites.
            after.either = after.either.or(self.overwrites.minus(after.applied));
        }
        self.apply_no_ops(&mut after);
        let applied = after.applied.differ(before.applied);
        let used = applied.or(after.either.differ(before.either));
        after.unseen = overwrites && used.minus(self.overwrites).is_empty();
        let done = after.applied.has(goal.slot);
        if done {
            after.applied = after.applied.without(goal.slot);
            after.either = after.either.without(goal.slot);
            after.unseen = false;
        } else if after.unseen
            && goal.class != Class::Update
            && self.applicable(&after).without(goal.slot).is_empty()
        {
            // Drop this configuration. It ends with an unobserved overwrite, so only an `Update`
            // could extend it, and none is applicable.
            return;
        }
        let front = if done { &mut self.next } else { &mut self.work };
        let added = front.insert(after, &self.kinds);
        let compared = front.compared;
        self.charge(compared);
        if !added {
            return;
        }
        self.visited += 1;
        let mut chain = self.chains.push(entry.chain, one.op, false);
        for slot in applied.iter() {
            chain = self.chains.push(chain, self.pending[slot].op, false);
        }
        let front = if done { &mut self.next } else { &mut self.work };
        front.chain_last(chain);
    }

    /// Rule 1: applies every in-flight operation that is legal in the current state and leaves that
    /// state unchanged.
    fn apply_no_ops(&mut self, entry: &mut Configuration<W>) {
        let open = self
            .occupied
            .minus(entry.applied)
            .minus(entry.either)
            .minus(self.kinds.optional);
        let mut examined = 0;
        for slot in open.iter() {
            examined += 1;
            let one = self.pending[slot];
            if self.states.step(entry.state, one.op, one.class) != entry.state {
                continue;
            }
            if one.class == Class::ReadOnly {
                entry.applied = entry.applied.with(slot);
            } else {
                entry.either = entry.either.with(slot);
            }
        }
        self.charge(examined);
    }
}
