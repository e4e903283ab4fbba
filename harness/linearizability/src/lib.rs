//! A linearizability checker for any object that can be modelled as a state and a step function.
//!
//! To check your own object, implement [`Model`] (about a page of code) and call [`check`]. To
//! check a file that Jepsen has recorded, use [`formats`] or the `histcheck` binary.
//!
//! A history is linearizable if its operations have a total order that explains every outcome, and
//! in which an operation that returned before another was called comes first. Intervals are closed:
//! an operation that returns at the instant at which another is called may be ordered after it. An
//! indeterminate operation, which never returned, may take effect at any time after its call, or
//! never.
//!
//! | verdict | meaning |
//! |---|---|
//! | `Valid` | there is such an order; `certify`, which shares no code with the search, has replayed it |
//! | `Invalid` | there is no such order |
//! | `Unknown` | the check was [`Inconclusive`], usually because the budget ran out |
//!
//! | module | contents |
//! |---|---|
//! | `certify` | the definition: replays an order |
//! | `distinct` | histories whose values are all different, decided by sorting |
//! | `builtin` | shortcuts for sets, strings and counters |
//! | `search`, with `pareto`, `states`, `chain`, `slots`, `evidence` | the search for all other histories |
//! | `depth_first` | a search for one order, if `search` does not decide soon |
//! | [`models`] | registers, strings, sets, queues, locks, counters |
//! | [`transactions`] | a separate checker for the isolation of transactions over several objects |
//! | [`log`] | a separate checker for replicated logs, whose replicas may lag |
//! | [`formats`] | files: Jepsen's and Knossos' events, tab-separated lines |
//!
//! References: Herlihy and Wing, *Linearizability* (1990), whose locality theorem justifies
//! checking each [`Model::key`] separately; Gibbons and Korach, *Testing shared memories* (1997),
//! for the sorting of registers; Lowe, *Testing for linearizability* (2017), for the search.
//!
//! # Example
//!
//! A write that timed out may take effect late, but cannot be undone once a client has read it.
//!
//! ```
//! use gamekeeper_linearizability::models::{NIL, Register, RegisterOp, RegisterOutcome, Symbol};
//! use gamekeeper_linearizability::{Operation, Verdict, check};
//!
//! let value = Symbol(1);
//! let op = RegisterOp::Write(value);
//! let timed_out = Operation { client: 1, call: 0, ret: None, op, outcome: None };
//! let read = |call, ret, seen| Operation {
//!     client: 2,
//!     call,
//!     ret: Some(ret),
//!     op: RegisterOp::Read,
//!     outcome: Some(RegisterOutcome::Value(seen)),
//! };
//!
//! let mut history = vec![timed_out, read(10, 20, NIL), read(30, 40, value)];
//! assert!(matches!(check(&Register::default(), &history), Verdict::Valid(_)));
//!
//! history.push(read(50, 60, NIL));
//! let Verdict::Invalid(violation) = check(&Register::default(), &history) else {
//!     panic!("the last read is stale");
//! };
//! println!("operation {}: {}", violation.operation, violation.reason);
//! ```

#![warn(missing_docs)]

mod builtin;
mod certify;
mod chain;
// Shared with the ZooKeeper checker, and not a stable API.
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod cli;
mod depth_first;
mod distinct;
mod evidence;
pub mod formats;
pub mod log;
pub mod models;
mod pareto;
// Shared with the ZooKeeper checker, and not a stable API.
#[doc(hidden)]
pub mod reduce;
mod search;
mod slots;
mod states;
pub mod transactions;
mod verdict;

use builtin::View;
use distinct::Decision;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;

pub use verdict::{Inconclusive, Linearization, Verdict, Violation};

/// Runs the README's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// The sequential specification of an object.
///
/// For example, a counter that returns its value from before the increment:
///
/// ```
/// use gamekeeper_linearizability::{Model, Operation, check};
///
/// struct Counter;
///
/// impl Model for Counter {
///     type Op = ();
///     type Outcome = u64;
///     type State = u64;
///     type Key = ();
///
///     fn start(&self, _: &()) -> u64 {
///         0
///     }
///
///     fn step(&self, state: &u64, _: &(), outcome: Option<&u64>) -> Option<u64> {
///         outcome.is_none_or(|seen| seen == state).then_some(state + 1)
///     }
///
///     fn key(&self, _: &()) {}
/// }
///
/// let increment = |client, call, ret, seen| Operation {
///     client,
///     call,
///     ret: Some(ret),
///     op: (),
///     outcome: Some(seen),
/// };
/// let together = [increment(1, 0, 10, 1), increment(2, 5, 15, 0)];
/// assert_eq!(check(&Counter, &together).word(), "valid");
/// let sequential = [increment(1, 0, 10, 1), increment(2, 11, 15, 0)];
/// assert_eq!(check(&Counter, &sequential).word(), "invalid");
/// ```
///
/// Only `start`, `step` and `key` are required. The other methods speed up the search
/// ([`Model::class`]) or improve its reports. All methods must be pure functions, because the
/// search calls them in any order and caches the results.
pub trait Model {
    /// A request. Equal requests must have equal effects, because the search treats them as
    /// interchangeable when they are concurrent and have equal or unknown outcomes.
    type Op: Clone + Eq + Hash + Debug;
    /// The response that a client observes.
    type Outcome: Clone + Eq + Hash + Debug;
    /// The content of one object. The search merges equal states, so omit whatever cannot affect an
    /// outcome.
    type State: Clone + Eq + Hash + Debug;
    /// Identifies one of several independent objects.
    type Key: Clone + Ord + Debug;

    /// Returns the initial state of the object `key`.
    fn start(&self, key: &Self::Key) -> Self::State;

    /// Returns the state after applying `op` to `state`, or `None` if `op` cannot return `outcome`
    /// in that state. An `outcome` of `None` is unknown: the result is then the effect of the
    /// operation on `state`, whatever it would have returned.
    fn step(
        &self,
        state: &Self::State,
        op: &Self::Op,
        outcome: Option<&Self::Outcome>,
    ) -> Option<Self::State>;

    /// Returns the key of the object that `op` accesses. Objects are checked separately, which is
    /// sound for linearizability but not for most other properties. With a single key there is only
    /// one object.
    fn key(&self, op: &Self::Op) -> Self::Key;

    /// Classifies `op` to speed up the search. The default makes no assumptions.
    fn class(&self, _op: &Self::Op, _outcome: Option<&Self::Outcome>) -> Class {
        Class::Update
    }

    /// Expresses the operation as an access to a register, a queue or a set, if the object is one
    /// of these. Histories with distinct values are then decided without a search.
    fn access(&self, _op: &Self::Op, _outcome: Option<&Self::Outcome>) -> Option<Access> {
        None
    }

    /// Returns the value that the operation writes, reads or removes. When a failing history is
    /// reduced to a smaller one, operations on the same value are dropped together.
    fn related(&self, op: &Self::Op, outcome: Option<&Self::Outcome>) -> Option<u32> {
        match self.access(op, outcome)? {
            Access::Read(value) | Access::Write(value) => Some(value),
            Access::Enqueue(value) | Access::Dequeue(value) | Access::Add(value) => Some(value),
            Access::Other(value) => Some(value),
            Access::FindEmpty | Access::TakeAny | Access::Elements(_) | Access::Nothing => None,
        }
    }

    /// Like [`Model::step`], but updates `state` in place and returns whether the outcome is legal.
    /// If it is not, the resulting state is unspecified. Override this for states that are
    /// expensive to copy.
    fn apply(
        &self,
        state: &mut Self::State,
        op: &Self::Op,
        outcome: Option<&Self::Outcome>,
    ) -> bool {
        let after = self.step(state, op, outcome);
        after.map(|after| *state = after).is_some()
    }

    /// Returns the approximate size of a state in bytes, which counts against the search budget.
    fn bytes(&self, _state: &Self::State) -> usize {
        std::mem::size_of::<Self::State>()
    }

    /// Shows an operation of a built-in model to the shortcuts for that model.
    #[doc(hidden)]
    fn view<'a>(
        &'a self,
        _op: &'a Self::Op,
        _outcome: Option<&'a Self::Outcome>,
    ) -> Option<View<'a>> {
        None
    }

    /// Like [`Model::view`], for a state.
    #[doc(hidden)]
    fn view_state<'a>(&'a self, _state: &'a Self::State) -> Option<View<'a>> {
        None
    }

    /// Describes the operation for reports.
    fn describe_operation(&self, op: &Self::Op, outcome: Option<&Self::Outcome>) -> String {
        match outcome {
            Some(outcome) => format!("{op:?} -> {outcome:?}"),
            None => format!("{op:?} -> ?"),
        }
    }

    /// Describes the state for reports.
    fn describe_state(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }
}

/// The class of an operation with its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Class {
    /// Never changes the state. This includes a failed compare-and-set.
    ReadOnly,
    /// Is legal in every state, and the resulting state is independent of the previous one.
    Overwrite,
    /// Any other operation.
    Update,
}

/// How an operation accesses a register, a queue or a set. Each value or element is represented by
/// an arbitrary number that identifies it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Access {
    /// Register: read this value. 0 is the initial value.
    Read(u32),
    /// Register: wrote this value unconditionally.
    Write(u32),
    /// Queue: appended this element.
    Enqueue(u32),
    /// Queue: removed this element from the front.
    Dequeue(u32),
    /// Queue: found the queue empty.
    FindEmpty,
    /// Queue: removed the front element, if there was one, with an unknown result.
    TakeAny,
    /// Set: added this element.
    Add(u32),
    /// Set: read these elements.
    Elements(Vec<u32>),
    /// Any object: accessed this value in a way that only a search can decide.
    Other(u32),
    /// Any object: neither changed nor observed the state.
    Nothing,
}

/// A request with its interval and outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<Op, Outcome> {
    /// The client id, used only in reports.
    pub client: u32,
    /// The invocation time, in nanoseconds on a clock that all operations share.
    pub call: i64,
    /// The completion time on the same clock, or `None` if the operation never returned.
    pub ret: Option<i64>,
    /// The request with its arguments, as [`Model::step`] receives it.
    pub op: Op,
    /// The outcome, or `None` if it is unknown.
    pub outcome: Option<Outcome>,
}

/// An operation of the model `M`.
pub type OperationOf<M> = Operation<<M as Model>::Op, <M as Model>::Outcome>;

/// Limits of a check. They are counts, not seconds, so that the same history always gets the same
/// verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Number of configurations (search states) that the search may visit, summed over all objects.
    /// The depth-first search has the same number again, so that it never costs a history its verdict.
    pub configurations: u64,
    /// Memory limit of the search, in bytes.
    pub bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Budget {
            configurations: 200_000_000,
            bytes: 768 << 20,
        }
    }
}

/// Maximum number of configurations that the search may visit to explain a violation found by
/// sorting. The first limit is for states that are plain values. The second is for collections,
/// which are far more expensive to copy.
const EXPLAINED_CONFIGURATIONS_MAX: [u64; 2] = [5_000_000, 10_000];

/// The configurations after which the depth-first search gets its turn: a base, and a share for each
/// operation.
const FIRST_TURN_BASE: u64 = 20_000;
const FIRST_TURN_PER_OPERATION: u64 = 50;
/// The share for a built-in string or counter, for which the depth-first search can look ahead.
const FIRST_TURN_WITH_LOOKAHEAD: u64 = 10;

/// Checks `history` against `model` within the default [`Budget`].
pub fn check<M: Model>(model: &M, history: &[OperationOf<M>]) -> Verdict {
    check_within(model, history, &Budget::default()).0
}

/// Checks `history` against `model`. An operation that returns before it is called makes the
/// verdict [`Verdict::Malformed`]. Also returns the number of visited configurations (search
/// states).
pub fn check_within<M: Model>(
    model: &M,
    history: &[OperationOf<M>],
    budget: &Budget,
) -> (Verdict, u64) {
    let is_reversed = |one: &OperationOf<M>| one.ret.is_some_and(|ret| ret < one.call);
    if let Some(index) = history.iter().position(is_reversed) {
        let reason = "it returns before it is called".to_owned();
        return (Verdict::Malformed { index, reason }, 0);
    }
    let mut objects: BTreeMap<M::Key, Vec<u32>> = BTreeMap::new();
    for (index, operation) in (0..).zip(history) {
        let key = model.key(&operation.op);
        objects.entry(key).or_default().push(index);
    }
    let mut order = Linearization::default();
    let mut unknown = None;
    let mut depth_first_budget = *budget;
    for (key, indices) in objects {
        let left = Budget {
            configurations: budget.configurations - order.visited,
            ..*budget
        };
        let select =
            |indices: &[u32]| Vec::from_iter(indices.iter().map(|index| &history[*index as usize]));
        let unobserved = builtin::unobserved::find(model, &select(&indices));
        let kept = (0..indices.len()).filter(|place| !unobserved.contains(place));
        let indices = Vec::from_iter(kept.map(|place| indices[place]));
        let operations = select(&indices);
        let (verdict, visited) =
            check_object(model, &key, &operations, &left, &mut depth_first_budget);
        order.visited = (order.visited + visited).min(budget.configurations);
        match verdict {
            Verdict::Valid(found) => {
                order.operations.extend(
                    found
                        .operations
                        .into_iter()
                        .map(|place| indices[place as usize]),
                );
            }
            Verdict::Unknown(reason) => drop(unknown.get_or_insert(reason)),
            // One invalid object makes the history invalid, even if another object is unknown.
            Verdict::Invalid(mut violation) => {
                violation.renumber(|place| indices[place] as usize);
                return (Verdict::Invalid(violation), order.visited);
            }
            Verdict::Malformed { .. } => unreachable!("every interval was checked"),
        }
    }
    let visited = order.visited;
    let verdict = unknown.map_or(Verdict::Valid(order), Verdict::Unknown);
    (verdict, visited)
}

/// Checks the operations on one object, by sorting if possible and by a search otherwise.
fn check_object<M: Model>(
    model: &M,
    key: &M::Key,
    history: &[&OperationOf<M>],
    budget: &Budget,
    depth_first_budget: &mut Budget,
) -> (Verdict, u64) {
    let (verdict, visited) = match distinct::decide(model, history) {
        Decision::Linearization(operations) => {
            let visited = 0;
            (
                Verdict::Valid(Linearization {
                    operations,
                    visited,
                }),
                visited,
            )
        }
        Decision::NotApplicable => {
            builtin::elements::check(model, key, history, budget, depth_first_budget)
                .unwrap_or_else(|| {
                    search_both_ways(model, key, history, budget, depth_first_budget)
                })
        }
        Decision::Violation(operations, reason) => {
            // The search reaches the same verdict with a better explanation, so run it with a small
            // budget.
            let most =
                EXPLAINED_CONFIGURATIONS_MAX[usize::from(std::mem::needs_drop::<M::State>())];
            let budget = Budget {
                configurations: budget.configurations.min(most),
                ..*budget
            };
            let (verdict, visited) = search::search(model, key, history, &budget);
            let verdict = match verdict {
                Verdict::Unknown(_) => {
                    let violation = Violation::new(&operations, reason);
                    Verdict::Invalid(Box::new(violation))
                }
                Verdict::Valid(_) => unreachable!("sorting and search contradict each other"),
                explained => explained,
            };
            (verdict, visited)
        }
    };
    if let Verdict::Valid(order) = &verdict
        && let Err((index, reason)) = certify::certify(model, key, history, &order.operations)
    {
        panic!("the order does not explain the history: operation {index} {reason}");
    }
    (verdict, visited)
}

/// Runs the exhaustive search briefly, then the depth-first search, and then the exhaustive search
/// with the whole budget. Only its last run counts as visited.
fn search_both_ways<M: Model>(
    model: &M,
    key: &M::Key,
    history: &[&OperationOf<M>],
    budget: &Budget,
    depth_first_budget: &mut Budget,
) -> (Verdict, u64) {
    let start = model.start(key);
    let share = if model.view_state(&start).is_some_and(View::is_observation) {
        FIRST_TURN_WITH_LOOKAHEAD
    } else {
        FIRST_TURN_PER_OPERATION
    };
    let turn = FIRST_TURN_BASE + share * history.len() as u64;
    let brief = Budget {
        configurations: budget.configurations.min(turn),
        ..*budget
    };
    let (verdict, visited) = search::search(model, key, history, &brief);
    let Verdict::Unknown(reason) = &verdict else {
        return (verdict, visited);
    };
    let violation = builtin::sums::find_violation(model, key, history)
        .or_else(|| builtin::prefixes::find_violation(model, key, history));
    if let Some(violation) = violation {
        return (Verdict::Invalid(Box::new(violation)), visited);
    }
    let steps_left = depth_first_budget.configurations;
    if let Some(operations) = depth_first::find_order(model, key, history, depth_first_budget) {
        // Count the cheaper search, so that many such objects do not exhaust the budget.
        let visited = visited.min(steps_left - depth_first_budget.configurations);
        return (
            Verdict::Valid(Linearization {
                operations,
                visited,
            }),
            visited,
        );
    }
    if matches!(reason, Inconclusive::Configurations { .. }) && brief != *budget {
        return search::search(model, key, history, budget);
    }
    (verdict, visited)
}
