//! Decides whether a violation depends on the initial state of its object.
//!
//! Few histories state their initial state. A history that is invalid with empty objects may be
//! valid with a different initial state, and only its author knows which is correct. For each
//! object with a violation, the checker therefore tries the values that were observed before any
//! operation wrote them. If a failed operation tried to write such a value, the observation is
//! evidence that the failed operation took effect, so the value does not count as a possible
//! initial value.

use super::events::Call;
use super::failed::FailedWrites;
use super::{ModelHistory, Settings, literals, quoted};
use crate::models::{
    Counter, Keyed, Lock, Mutex, NIL, Queue, QueueOp, QueueOutcome, Register, RegisterOp,
    RegisterOutcome, Set, SetOp, SetOutcome, Symbol, Symbols, Text, TextOp, TextOutcome,
};
use crate::{
    Budget, Inconclusive, Linearization, Model, OperationOf, Verdict, Violation, check_within,
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of unlikely initial states to try. A state is unlikely if the violating operation
/// observed none of its values.
const UNLIKELY_STARTS_MAX: usize = 8;
/// Maximum number of configurations (search states) to visit for an initial state if the violating
/// operation observed none of its values.
const UNLIKELY_CONFIGURATIONS_MAX: u64 = 1_000_000;
/// Maximum number of keys that a message lists.
const KEYS_LISTED_MAX: usize = 4;

/// The operations on one object.
type Object<M> = [OperationOf<Keyed<M>>];

/// A possible initial state of an object.
pub(super) struct Start<S> {
    state: S,
    /// The state as an argument of `--start`.
    text: String,
    /// The values in the state, each with the index of the operation that observed it.
    observed: Vec<(String, usize)>,
}

impl<S> Start<S> {
    fn single(state: S, text: String, observer: usize) -> Start<S> {
        Start {
            state,
            observed: vec![(text.clone(), observer)],
            text,
        }
    }

    fn was_observed_by(&self, operation: usize) -> bool {
        self.observed.iter().any(|(_, by)| *by == operation)
    }
}

/// A model whose initial state can be inferred from a history.
pub(super) trait Inferable: Model<Key = ()> + Clone {
    /// Returns the possible initial states of an object. `violating` is the index of the operation
    /// that cannot be linearized if the object starts empty.
    fn starts(object: &Object<Self>, violating: usize, names: &Symbols) -> Vec<Start<Self::State>>;
}

/// Checks a history, and takes the uncertainty about its initial state into account.
pub(super) fn check<M: Inferable>(
    case: &ModelHistory<Keyed<M>>,
    calls: &[Call],
    settings: &Settings,
) -> Verdict {
    let mut objects: BTreeMap<Symbol, Vec<usize>> = BTreeMap::new();
    for (index, operation) in case.history.iter().enumerate() {
        objects.entry(operation.op.0).or_default().push(index);
    }
    let mut judge = Judge {
        case,
        settings,
        failed: FailedWrites::new(calls),
        left: settings.budget.configurations,
        assumed: Vec::new(),
    };
    let mut order = Linearization::default();
    let mut unknown = None;
    for indices in objects.values() {
        match judge.check_object(indices) {
            Verdict::Valid(found) => {
                order.operations.extend(
                    found
                        .operations
                        .into_iter()
                        .map(|place| indices[place as usize] as u32),
                );
            }
            Verdict::Unknown(reason) => drop(unknown.get_or_insert(reason)),
            Verdict::Invalid(mut violation) => {
                violation.renumber(|place| indices[place]);
                return Verdict::Invalid(violation);
            }
            Verdict::Malformed { index, reason } => {
                let index = indices[index];
                return Verdict::Malformed { index, reason };
            }
        }
    }
    order.visited = settings.budget.configurations - judge.left;
    let unknown = unknown.or_else(|| judge.describe_ambiguity().map(Inconclusive::InitialState));
    unknown.map_or(Verdict::Valid(order), Verdict::Unknown)
}

struct Judge<'a, M: Inferable> {
    case: &'a ModelHistory<Keyed<M>>,
    settings: &'a Settings,
    failed: FailedWrites<'a>,
    /// The number of configurations that the search may still visit.
    left: u64,
    /// The keys whose histories are valid only with an assumed initial state, each with that state.
    assumed: Vec<(Symbol, Start<M::State>)>,
}

impl<M: Inferable> Judge<'_, M> {
    /// Checks operations within the remaining budget, visiting at most `most` configurations.
    /// Without a `start`, the object has the model's initial state.
    fn search(&mut self, history: &Object<M>, start: Option<&M::State>, most: u64) -> Verdict {
        let mut model = self.case.model.clone();
        model.start = start.cloned().or(model.start);
        let budget = Budget {
            configurations: self.left.min(most),
            ..self.settings.budget
        };
        let (verdict, visited) = check_within(&model, history, &budget);
        self.left = self.left.saturating_sub(visited);
        verdict
    }

    /// Checks the operations with these indices. The verdict refers to positions in `indices`.
    fn check_object(&mut self, indices: &[usize]) -> Verdict {
        let case = self.case;
        let object: Vec<_> = indices.iter().map(|at| case.history[*at].clone()).collect();
        let mut violation = match self.search(&object, None, u64::MAX) {
            Verdict::Invalid(violation) => violation,
            verdict => return verdict,
        };
        let violating = violation.operation;
        let starts = match self.settings.start {
            None => M::starts(&object, violating, &case.model.symbols),
            Some(_) => Vec::new(),
        };
        let (mut starts, unlikely): (Vec<_>, Vec<_>) = starts
            .into_iter()
            .partition(|start| start.was_observed_by(violating));
        starts.extend(unlikely.into_iter().take(UNLIKELY_STARTS_MAX));
        let mut aborted_read = None;
        let mut undecided = None;
        let mut note = None;
        for start in starts {
            let is_likely = start.was_observed_by(violating);
            let most = if is_likely {
                u64::MAX
            } else {
                UNLIKELY_CONFIGURATIONS_MAX
            };
            let failed = start
                .observed
                .iter()
                .filter(|_| !self.settings.any_start)
                .find_map(|(value, by)| {
                    Some((self.failed.describe_writer(indices[*by], value)?, *by))
                });
            match (self.search(&object, Some(&start.state), most), failed) {
                (Verdict::Valid(_) | Verdict::Unknown(_), Some(failed)) => {
                    aborted_read.get_or_insert(failed);
                }
                (Verdict::Valid(order), None) => {
                    self.assumed.push((object[0].op.0, start));
                    return Verdict::Valid(order);
                }
                (Verdict::Unknown(reason), None) if is_likely => {
                    let start = quoted(&start.text);
                    undecided = Some(format!(
                        "invalid with --start nil, and undecided with the initial state {start}: {reason}"
                    ));
                }
                (Verdict::Invalid(other), _) if is_likely && other.operation != violating => {
                    let start = quoted(&start.text);
                    let line = case.lines[indices[other.operation]];
                    note.get_or_insert(format!(
                        "; with the initial state {start}, line {line} is invalid instead"
                    ));
                }
                _ => {}
            }
        }
        if let Some(reason) = undecided {
            return Verdict::Unknown(Inconclusive::InitialState(reason));
        }
        let only_writer = || self.failed.describe_only_writer(indices[violating]);
        if let Some((writer, by)) = aborted_read.or_else(|| Some((only_writer()?, violating))) {
            if by != violating {
                let reason = "the result contains a value that was never written";
                *violation = Violation::new(&[by as u32], reason);
            }
            violation.reason = format!("{writer}: {}", violation.reason);
        }
        violation.reason.extend(note);
        Verdict::Invalid(violation)
    }

    /// Returns the reason for the verdict `unknown` if an initial state had to be assumed.
    fn describe_ambiguity(&mut self) -> Option<String> {
        let case = self.case;
        let assumed = std::mem::take(&mut self.assumed);
        let (_, first) = assumed.first().filter(|_| !self.settings.any_start)?;
        let is_common = assumed.iter().all(|(_, start)| start.state == first.state)
            && matches!(
                self.search(&case.history, Some(&first.state), u64::MAX),
                Verdict::Valid(_)
            );
        if is_common {
            let start = format!("'{}'", first.text.replace('\'', r"'\''"));
            return Some(format!(
                "valid with --start {start}, invalid with --start nil: the value was observed before any write of it; specify the initial state with --start"
            ));
        }
        let mut keys: Vec<String> = assumed
            .iter()
            .take(KEYS_LISTED_MAX)
            .map(|(key, start)| {
                let key = case.model.symbols.name(*key);
                format!("{} in key {}", quoted(&start.text), quoted(key))
            })
            .collect();
        let more = assumed.len() - keys.len();
        keys.extend((more > 0).then(|| format!("and {more} more")));
        Some(format!(
            "valid only if the keys had different initial values ({}); pass --any-start if they could hold earlier data, or --start nil if they were empty",
            keys.join(", ")
        ))
    }
}

/// Returns the operations that can observe the initial state, with their indices: those called
/// before the first return of an operation that `settles` the state. `violating` comes first.
fn early<M: Inferable>(
    object: &Object<M>,
    violating: usize,
    settles: impl Fn(&OperationOf<Keyed<M>>) -> bool,
) -> Vec<(usize, &OperationOf<Keyed<M>>)> {
    let end = object
        .iter()
        .filter(|one| settles(one))
        .filter_map(|one| one.ret)
        .min()
        .unwrap_or(i64::MAX);
    let mut early: Vec<_> = object
        .iter()
        .enumerate()
        .filter(|(_, one)| one.call <= end)
        .collect();
    early.sort_by_key(|(index, _)| *index != violating);
    early
}

impl Inferable for Register {
    fn starts(object: &Object<Self>, violating: usize, names: &Symbols) -> Vec<Start<Symbol>> {
        let mismatch = Some(RegisterOutcome::Swapped(false));
        let mut seen = BTreeSet::from([NIL]);
        let early = early::<Self>(object, violating, |one| one.outcome != mismatch);
        early
            .into_iter()
            .filter_map(|(index, one)| {
                let value = match (one.op.1, one.outcome) {
                    (RegisterOp::Read, Some(RegisterOutcome::Value(value))) => value,
                    (RegisterOp::Cas(from, _), outcome) if outcome != mismatch => from,
                    _ => return None,
                };
                let is_new = seen.insert(value);
                is_new.then(|| Start::single(value, names.name(value), index))
            })
            .collect()
    }
}

impl Inferable for Text {
    /// Returns the possible initial strings, based on each `get` that can observe the initial
    /// state. The whole result of the `get` is one candidate. If the result contains an appended
    /// string, the text before that string is another.
    fn starts(object: &Object<Self>, violating: usize, _: &Symbols) -> Vec<Start<Self::State>> {
        let early = early::<Self>(object, violating, |one| {
            !matches!(one.op.1, TextOp::Append(_))
        });
        let mut starts = Vec::new();
        let mut seen = BTreeSet::from([""]);
        for (index, get) in early {
            let Some(TextOutcome::Text(text)) = &get.outcome else {
                continue;
            };
            let ends: BTreeSet<usize> = object
                .iter()
                .filter(|one| Some(one.call) <= get.ret)
                .filter_map(|one| match &one.op.1 {
                    TextOp::Append(more) => Some(text.match_indices(&**more).map(|(at, _)| at)),
                    TextOp::Get | TextOp::Put(_) => None,
                })
                .flatten()
                .chain([text.len()])
                .collect();
            for start in ends.into_iter().map(|end| &text[..end]) {
                if seen.insert(start) {
                    starts.push(Start::single(start.into(), literals::quote(start), index));
                }
            }
            if starts.len() > UNLIKELY_STARTS_MAX {
                break;
            }
        }
        starts
    }
}

impl Inferable for Set {
    fn starts(object: &Object<Self>, _: usize, names: &Symbols) -> Vec<Start<Self::State>> {
        let inserted = |op: &SetOp| match op {
            SetOp::Add(element) => Some(*element),
            SetOp::Remove(_) | SetOp::Contains(_) | SetOp::Read => None,
        };
        let observed = |op: &SetOp, outcome: &SetOutcome| match (op, outcome) {
            (SetOp::Contains(element), SetOutcome::Returned(true)) => vec![*element],
            (_, SetOutcome::Elements(elements)) => elements.iter().copied().collect(),
            _ => Vec::new(),
        };
        preexisting::<Self>(object, names, ["#{", "}"], inserted, observed)
    }
}

impl Inferable for Queue {
    fn starts(object: &Object<Self>, _: usize, names: &Symbols) -> Vec<Start<Self::State>> {
        let inserted = |op: &QueueOp| match op {
            QueueOp::Enqueue(element) => Some(*element),
            QueueOp::Dequeue => None,
        };
        let observed = |_: &QueueOp, outcome: &QueueOutcome| match outcome {
            QueueOutcome::Element(element) => vec![*element],
            QueueOutcome::Done | QueueOutcome::Empty => Vec::new(),
        };
        preexisting::<Self>(object, names, ["[", "]"], inserted, observed)
    }
}

/// Collects the elements that were observed before their insertion was invoked, and returns an
/// initial state that holds them in order of observation. Returns no state if there is no such
/// element.
fn preexisting<M: Inferable<State: FromIterator<Symbol>>>(
    object: &Object<M>,
    names: &Symbols,
    [open, close]: [&str; 2],
    inserted: impl Fn(&M::Op) -> Option<Symbol>,
    observed: impl Fn(&M::Op, &M::Outcome) -> Vec<Symbol>,
) -> Vec<Start<M::State>> {
    let mut inserted_at: BTreeMap<Symbol, i64> = BTreeMap::new();
    for one in object {
        if let Some(element) = inserted(&one.op.1) {
            let first = inserted_at.entry(element).or_insert(one.call);
            *first = one.call.min(*first);
        }
    }
    let mut by_return: Vec<_> = object.iter().enumerate().collect();
    by_return.sort_by_key(|(_, one)| one.ret);
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    for (index, one) in by_return {
        for element in one
            .outcome
            .iter()
            .flat_map(|outcome| observed(&one.op.1, outcome))
        {
            let inserted = inserted_at.get(&element);
            if inserted.is_none_or(|call| one.ret < Some(*call)) && seen.insert(element) {
                found.push((element, index));
            }
        }
    }
    if found.is_empty() {
        return Vec::new();
    }
    let observed: Vec<(String, usize)> = found
        .iter()
        .map(|(it, by)| (names.name(*it), *by))
        .collect();
    let listed: Vec<&str> = observed.iter().map(|(name, _)| name.as_str()).collect();
    vec![Start {
        state: found.iter().map(|(element, _)| *element).collect(),
        text: format!("{open}{}{close}", listed.join(" ")),
        observed,
    }]
}

impl Inferable for Counter {
    /// Returns initial values that are consistent with the first observed sum. There can be
    /// several, because the sum may or may not include each concurrent addition. Negative values
    /// are excluded, because they would mask a counter that loses additions.
    fn starts(object: &Object<Self>, _: usize, _: &Symbols) -> Vec<Start<i64>> {
        let Some((observer, first, mut start)) = object
            .iter()
            .enumerate()
            .filter_map(|(index, one)| Some((index, one, one.outcome??)))
            .min_by_key(|(_, one, _)| one.ret)
        else {
            return Vec::new();
        };
        let mut concurrent = Vec::new();
        for one in object.iter().filter(|one| Some(one.call) <= first.ret) {
            match one.ret {
                _ if std::ptr::eq(one, first) => start = start.wrapping_sub(one.op.1),
                Some(ret) if ret < first.call => start = start.wrapping_sub(one.op.1),
                _ => concurrent.push(one.op.1),
            }
        }
        let mut starts = vec![start];
        for added in concurrent {
            starts.extend([start.wrapping_sub(added), starts[0].wrapping_sub(added)]);
            start = start.wrapping_sub(added);
        }
        let mut seen = BTreeSet::new();
        starts.retain(|start| *start > 0 && seen.insert(*start));
        let start = |sum: i64| Start::single(sum, sum.to_string(), observer);
        starts.into_iter().map(start).collect()
    }
}

impl Inferable for Mutex {
    fn starts(_: &Object<Self>, _: usize, _: &Symbols) -> Vec<Start<bool>> {
        vec![Start {
            state: true,
            text: "held".to_owned(),
            observed: Vec::new(),
        }]
    }
}

impl Inferable for Lock {
    /// Returns no states, because every successful operation that is legal on a held lock is also
    /// legal on a free one.
    fn starts(_: &Object<Self>, _: usize, _: &Symbols) -> Vec<Start<Self::State>> {
        Vec::new()
    }
}
