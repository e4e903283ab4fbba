//! Checks each element of a set separately, as a flag, so that no step copies the set.
//!
//! A read of the whole set counts as a test of every element. If one flag has no order, the set has
//! none. If all have one, the orders can be merged, provided that each read sees all flags at one
//! instant. Any instant suits a flag that changes during no read. The others are *entangled*, and
//! are searched together with the reads.

use super::{Membership, View, view_all};
use crate::evidence::{describe_dead_end, describe_observation};
use crate::models::Symbol;
use crate::{
    Budget, Class, Linearization, Model, Operation, OperationOf, Verdict, Violation,
    search_both_ways,
};
use std::collections::{BTreeMap, BTreeSet};

/// The most tests of an element for each operation and each element that a read returns. Beyond that,
/// the set is usually small, and a search over its whole states is cheaper.
const TESTS_PER_ITEM_MAX: usize = 16;

/// Whether a set has one element.
struct Flag {
    start: bool,
}

impl Model for Flag {
    type Op = Membership;
    type Outcome = ();
    type State = bool;
    type Key = ();

    fn start(&self, _key: &()) -> bool {
        self.start
    }

    fn step(&self, state: &bool, op: &Membership, _outcome: Option<&()>) -> Option<bool> {
        let is_legal = op.before.is_none_or(|before| before == *state);
        is_legal.then_some(op.after.unwrap_or(*state))
    }

    fn key(&self, _op: &Membership) {}

    fn class(&self, op: &Membership, _outcome: Option<&()>) -> Class {
        match (op.before, op.after) {
            (_, None) => Class::ReadOnly,
            (None, Some(_)) => Class::Overwrite,
            (Some(_), Some(_)) => Class::Update,
        }
    }
}

/// The entangled elements of a set, as the bits of a state.
struct Flags {
    start: Vec<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum FlagsOp {
    One(usize, Membership),
    All(Vec<bool>),
}

impl Model for Flags {
    type Op = FlagsOp;
    type Outcome = ();
    type State = Vec<bool>;
    type Key = ();

    fn start(&self, _key: &()) -> Vec<bool> {
        self.start.clone()
    }

    fn step(&self, state: &Vec<bool>, op: &FlagsOp, _outcome: Option<&()>) -> Option<Vec<bool>> {
        match op {
            FlagsOp::All(all) => (all == state).then(|| state.clone()),
            FlagsOp::One(at, op) => {
                let flag = Flag { start: false }.step(&state[*at], op, None)?;
                let mut after = state.clone();
                after[*at] = flag;
                Some(after)
            }
        }
    }

    fn key(&self, _op: &FlagsOp) {}

    fn class(&self, op: &FlagsOp, _outcome: Option<&()>) -> Class {
        match op {
            FlagsOp::All(_) | FlagsOp::One(_, Membership { after: None, .. }) => Class::ReadOnly,
            FlagsOp::One(..) => Class::Update,
        }
    }

    fn bytes(&self, state: &Vec<bool>) -> usize {
        size_of_val(state) + state.len()
    }
}

/// An operation of a sub-history: its index in the history of the set, and its request.
type Item<Op> = (u32, Op);

/// An operation of an order, with the earliest instant at which it can have taken effect.
struct Placed<Op> {
    instant: i64,
    index: u32,
    op: Op,
}

struct Checker<'a, M: Model> {
    history: &'a [&'a OperationOf<M>],
    start: &'a BTreeSet<Symbol>,
    elements: BTreeMap<Symbol, Vec<Item<Membership>>>,
    reads: Vec<Item<&'a BTreeSet<Symbol>>>,
    budget: Budget,
    depth_first_budget: &'a mut Budget,
    visited: u64,
}

/// Checks `history`, which concerns only the object `key`, and also returns the number of visited
/// configurations. Returns `None` if the object is no set, or needs a search over its whole states.
pub(crate) fn check<M: Model>(
    model: &M,
    key: &M::Key,
    history: &[&OperationOf<M>],
    budget: &Budget,
    depth_first_budget: &mut Budget,
) -> Option<(Verdict, u64)> {
    let start = model.start(key);
    let View::Members(start, names) = model.view_state(&start)? else {
        return None;
    };
    let mut checker = Checker::<M> {
        history,
        start,
        elements: start.iter().map(|element| (*element, Vec::new())).collect(),
        reads: Vec::new(),
        budget: *budget,
        depth_first_budget,
        visited: 0,
    };
    checker.split(view_all(model, history)?)?;
    let verdict = match checker.check()? {
        Ok(verdict) => verdict,
        Err((element, mut violation)) => {
            let operation = history[violation.operation];
            for state in &mut violation.states {
                let with = if state == "true" { "with" } else { "without" };
                *state = format!("a set {with} {}", names.name(element));
            }
            violation.reason =
                describe_dead_end(&describe_observation(model, operation), &violation.states);
            let is_earlier =
                |other: &&&OperationOf<M>| other.ret.is_some() && other.ret < operation.ret;
            violation.returned = Some(history.iter().filter(is_earlier).count());
            Verdict::Invalid(violation)
        }
    };
    Some((verdict, checker.visited))
}

impl<'a, M: Model> Checker<'a, M> {
    /// Sorts the operations by their element. Returns `None` if checking them separately does not pay.
    fn split(&mut self, views: Vec<View<'a>>) -> Option<()> {
        let mut items = views.len();
        for (index, view) in (0..).zip(views) {
            match view {
                View::Member(element, op) => {
                    self.elements.entry(element).or_default().push((index, op))
                }
                View::Members(elements, _) => {
                    for element in elements {
                        self.elements.entry(*element).or_default();
                    }
                    items += elements.len();
                    self.reads.push((index, elements));
                }
                View::Nothing if self.history[index as usize].ret.is_none() => {}
                _ => return None,
            }
        }
        (self.reads.len() * self.elements.len() <= TESTS_PER_ITEM_MAX * items).then_some(())
    }

    /// Returns the earliest violation of one element as the error, or else the verdict if there is one.
    fn check(&mut self) -> Option<Result<Verdict, (Symbol, Box<Violation>)>> {
        let history = self.history;
        let busy = self.reading_periods();
        let is_during_read = |instant: i64| {
            let begun = busy.partition_point(|(call, _)| *call <= instant);
            busy[..begun].last().is_some_and(|(_, ret)| instant <= *ret)
        };
        let mut order = Vec::with_capacity(history.len());
        let mut entangled = Vec::new();
        let mut violations = Vec::new();
        let mut unknown = None;
        for (element, own) in std::mem::take(&mut self.elements) {
            let flag = Flag {
                start: self.start.contains(&element),
            };
            let tests = self.reads.iter().map(|(index, elements)| {
                let before = Some(elements.contains(&element));
                (
                    *index,
                    Membership {
                        before,
                        after: None,
                    },
                )
            });
            let items = own.iter().copied().chain(tests).collect();
            match self.search(&flag, items) {
                Ok(placed)
                    if placed
                        .iter()
                        .any(|one| one.op.after.is_some() && is_during_read(one.instant)) =>
                {
                    entangled.push((element, own));
                }
                Ok(placed) => {
                    let is_own = |one: &&Placed<_>| {
                        own.binary_search_by_key(&one.index, |(index, _)| *index)
                            .is_ok()
                    };
                    order.extend(
                        placed
                            .iter()
                            .filter(is_own)
                            .map(|one| (one.instant, one.index)),
                    );
                }
                Err(Verdict::Invalid(violation)) => violations.push((element, violation)),
                Err(verdict) => _ = unknown.get_or_insert(verdict),
            }
        }
        let earliest = violations
            .into_iter()
            .min_by_key(|(_, violation)| history[violation.operation].ret);
        if let Some(verdict) = earliest.map(Err).or(unknown.map(Ok)) {
            return Some(verdict);
        }
        order.extend(self.order_entangled(&entangled)?);
        // The sort is stable, so operations at one instant keep the order of their element.
        order.sort_by_key(|(instant, _)| *instant);
        Some(Ok(Verdict::Valid(Linearization {
            operations: order.into_iter().map(|(_, index)| index).collect(),
            visited: self.visited,
        })))
    }

    /// Returns the calls of the reads in order, each with the latest return of a read that has begun.
    fn reading_periods(&self) -> Vec<(i64, i64)> {
        let reads = self
            .reads
            .iter()
            .map(|(index, _)| self.history[*index as usize]);
        let mut periods =
            Vec::from_iter(reads.map(|read| (read.call, read.ret.unwrap_or(i64::MAX))));
        periods.sort_unstable();
        let mut latest = i64::MIN;
        for (_, ret) in &mut periods {
            latest = latest.max(*ret);
            *ret = latest;
        }
        periods
    }

    /// Returns the instants and the indices of the reads and of the operations on these elements.
    fn order_entangled(
        &mut self,
        entangled: &[(Symbol, Vec<Item<Membership>>)],
    ) -> Option<Vec<(i64, u32)>> {
        let flags_of = |set: &BTreeSet<Symbol>| {
            entangled
                .iter()
                .map(|(element, _)| set.contains(element))
                .collect()
        };
        let mut items = Vec::from_iter(
            self.reads
                .iter()
                .map(|(index, set)| (*index, FlagsOp::All(flags_of(set)))),
        );
        for (at, (_, own)) in entangled.iter().enumerate() {
            items.extend(
                own.iter()
                    .map(|(index, op)| (*index, FlagsOp::One(at, *op))),
            );
        }
        let flags = Flags {
            start: flags_of(self.start),
        };
        let placed = self.search(&flags, items).ok()?;
        Some(
            placed
                .into_iter()
                .map(|one| (one.instant, one.index))
                .collect(),
        )
    }

    /// Returns an order of `items`, or else their verdict, with the indices of the whole history.
    fn search<P: Model<Key = ()>>(
        &mut self,
        part: &P,
        items: Vec<Item<P::Op>>,
    ) -> Result<Vec<Placed<P::Op>>, Verdict> {
        let (indices, operations): (Vec<u32>, Vec<OperationOf<P>>) = items
            .into_iter()
            .map(|(index, op)| {
                let Operation {
                    client, call, ret, ..
                } = *self.history[index as usize];
                (
                    index,
                    Operation {
                        client,
                        call,
                        ret,
                        op,
                        outcome: None,
                    },
                )
            })
            .unzip();
        let left = Budget {
            configurations: self.budget.configurations.saturating_sub(self.visited),
            ..self.budget
        };
        let history = Vec::from_iter(&operations);
        let (verdict, visited) =
            search_both_ways(part, &(), &history, &left, self.depth_first_budget);
        self.visited += visited;
        match verdict {
            Verdict::Valid(order) => {
                let mut instant = i64::MIN;
                let place = |at: u32| {
                    let operation = history[at as usize];
                    instant = instant.max(operation.call);
                    Placed {
                        instant,
                        index: indices[at as usize],
                        op: operation.op.clone(),
                    }
                };
                Ok(order.operations.into_iter().map(place).collect())
            }
            Verdict::Invalid(mut violation) => {
                violation.renumber(|at| indices[at] as usize);
                Err(Verdict::Invalid(violation))
            }
            verdict => Err(verdict),
        }
    }
}
