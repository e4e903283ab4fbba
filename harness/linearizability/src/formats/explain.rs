//! Explains a violation in a file, and reduces the file to the operations that reproduce it.

use super::{Entry, Evidence, Explanation, File, ModelHistory, Operations, Reduced, printable};
use crate::models::{Keyed, Register, RegisterOp, RegisterOutcome};
use crate::reduce::{Budget, Part, Reducer, summary};
use crate::{Model, Verdict, Violation, check_within};

/// Maximum number of characters shown for an operation, a state or a reason.
const SHOWN_CHARS_MAX: usize = 400;
/// Maximum number of states shown.
const STATES_LISTED_MAX: usize = 8;

/// Finds the operation that wrote the value that another operation read.
type Source<M> = fn(&ModelHistory<M>, usize) -> Option<usize>;

impl File {
    /// Explains a violation, with a reduced history that fails in the same way.
    ///
    /// # Panics
    /// May panic if `found` is not the result of [`File::check`] on this file.
    pub fn explain(&self, found: &Violation, budget: Budget) -> Explanation {
        match &self.operations {
            Operations::Register(input) => explain(self, input, found, budget, writer),
            Operations::KeyValue(input) => explain(self, input, found, budget, |_, _| None),
            Operations::Set(input) => explain(self, input, found, budget, |_, _| None),
            Operations::Queue(input) => explain(self, input, found, budget, |_, _| None),
            Operations::Mutex(input) => explain(self, input, found, budget, |_, _| None),
            Operations::Lock(input) => explain(self, input, found, budget, |_, _| None),
            Operations::Counter(input) => explain(self, input, found, budget, |_, _| None),
        }
    }
}

fn explain<M: Model>(
    file: &File,
    input: &ModelHistory<M>,
    violation: &Violation,
    budget: Budget,
    source: Source<M>,
) -> Explanation {
    let mut named = vec![(violation.operation, String::new())];
    named.extend(violation.with.iter().cloned());
    let source = source(input, violation.operation);
    if let Some(source) = source.filter(|source| named.iter().all(|(index, _)| index != source)) {
        named.push((source, "wrote the value that was read".into()));
    }
    // The reduced history must keep these operations. It may omit the in-flight operations that the
    // evidence also lists.
    let needed = [
        Some(violation.operation),
        violation.preceding_writer(),
        source,
    ];
    let is_required = |index: &usize| needed.contains(&Some(*index));
    let evidence: Vec<usize> = named.iter().map(|(index, _)| *index).collect();
    let required = evidence
        .iter()
        .copied()
        .filter(is_required)
        .map(|index| index as u32)
        .collect();
    let reduced = reduce(file, input, violation, required, budget);
    let mut before: Vec<String> = violation
        .states
        .iter()
        .take(STATES_LISTED_MAX)
        .map(|state| shorten(state))
        .collect();
    for state in before.iter_mut().skip(1) {
        state.insert_str(0, "or ");
    }
    match violation.states.len() + violation.states_omitted - before.len() {
        0 => {}
        more => before.push(format!("or one of {more} more")),
    }
    Explanation {
        model: input.name,
        reason: shorten(&violation.reason),
        evidence: named
            .iter()
            .map(|(index, role)| Evidence {
                entry: entry(input, *index),
                role: shorten(role),
            })
            .collect(),
        before,
        reduced,
    }
}

/// Reduces the history to fewer operations with the same violation. A smaller history has the same
/// violation if the same operation is the first that cannot be linearized, the same operation
/// produced the state before it, and every state that is possible at that point was also possible
/// in the full history.
fn reduce<M: Model>(
    file: &File,
    input: &ModelHistory<M>,
    violation: &Violation,
    required: Vec<u32>,
    budget: Budget,
) -> Option<Reduced> {
    let of = |index: u32| &input.history[index as usize];
    let knows_states = violation.states_omitted == 0 && !violation.states.is_empty();
    let fails = |part: &Part<()>, configurations| {
        let history: Vec<_> = part.kept.iter().map(|&index| of(index).clone()).collect();
        let budget = crate::Budget {
            configurations,
            ..crate::Budget::default()
        };
        let (verdict, steps) = check_within(&input.model, &history, &budget);
        let Verdict::Invalid(found) = verdict else {
            return (false, steps);
        };
        let known = |state| violation.states.contains(state);
        let original = |index: usize| part.kept[index] as usize;
        let same = original(found.operation) == violation.operation
            && found.preceding_writer().map(original) == violation.preceding_writer()
            // Without a search, only the reason distinguishes two violations of one operation.
            && (found.returned.or(violation.returned).is_some() || violation.reason.contains(&found.reason))
            && (!knows_states || found.states_omitted == 0 && found.states.iter().all(known));
        (same, steps)
    };
    let whole = Part {
        kept: (0..input.history.len() as u32).collect(),
        rest: (),
    };
    let end = input.history[violation.operation].ret;
    let mut reducer = Reducer::new(whole, required, budget, fails)?;
    reducer.remove_by(|index| end.is_none_or(|end| of(index).call > end).then_some(()));
    reducer.remove_by(|index| Some(input.model.key(&of(index).op)));
    loop {
        let before = reducer.part.kept.len();
        reducer.remove_by(|index| Some(of(index).client));
        reducer.remove_by(|index| {
            let operation = of(index);
            input
                .model
                .related(&operation.op, operation.outcome.as_ref())
        });
        reducer.remove_singles();
        if reducer.spent().is_some() || reducer.part.kept.len() == before {
            break;
        }
    }
    let all = input.history.len();
    let spent = reducer.spent();
    let kept = reducer.part.kept;
    Some(Reduced {
        summary: summary(kept.len(), all, "operations", reducer.checks, spent),
        minimal: spent.is_none(),
        timeline: kept
            .iter()
            .map(|&index| entry(input, index as usize))
            .collect(),
        file: file.part(&kept),
    })
}

/// Returns the last write of the value that `reader` observed. Only writes that were invoked before
/// `reader` returned are considered.
fn writer(input: &ModelHistory<Keyed<Register>>, reader: usize) -> Option<usize> {
    let read = &input.history[reader];
    let value = match (read.op.1, read.outcome) {
        (RegisterOp::Read, Some(RegisterOutcome::Value(value))) => value,
        (RegisterOp::Cas(from, _), Some(RegisterOutcome::Swapped(true))) => from,
        (RegisterOp::Read | RegisterOp::Write(_) | RegisterOp::Cas(..), _) => return None,
    };
    let wrote = |index: &usize| {
        let one = &input.history[*index];
        let writes = match one.op.1 {
            RegisterOp::Write(written) => written == value,
            RegisterOp::Cas(_, to) => {
                to == value && one.outcome != Some(RegisterOutcome::Swapped(false))
            }
            RegisterOp::Read => false,
        };
        let in_time = read.ret.is_none_or(|ret| one.call <= ret);
        writes && in_time && one.op.0 == read.op.0 && *index != reader
    };
    (0..input.history.len())
        .filter(wrote)
        .max_by_key(|index| input.history[*index].call)
}

fn entry<M: Model>(input: &ModelHistory<M>, index: usize) -> Entry {
    let operation = &input.history[index];
    let description = input
        .model
        .describe_operation(&operation.op, operation.outcome.as_ref());
    Entry {
        line: input.lines[index],
        process: operation.client,
        call: operation.call,
        ret: operation.ret,
        description: shorten(&description),
    }
}

/// Returns text from a history as a single line of bounded length.
fn shorten(text: &str) -> String {
    let text = printable(text);
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
