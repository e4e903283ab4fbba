//! Infers the initial state of objects that were not empty when the history began.
//!
//! Few histories state their initial state. A history that is invalid with empty objects may be
//! valid with a different initial state, and only its author knows which is correct. The checker
//! therefore tries the values that were observed before any operation wrote them.

use super::{ModelHistory, Operations};
use crate::models::{Keyed, RegisterOp, RegisterOutcome, Symbol, TextOutcome};
use crate::{Access, Model, Operation, OperationOf};
use std::collections::BTreeMap;

/// Maximum number of initial states to try.
const CANDIDATES_MAX: usize = 8;
/// Maximum number of configurations that the search may visit per candidate.
pub(super) const CONFIGURATIONS_MAX: u64 = 1_000_000;

/// Returns the message for a history that is valid with the initial state `start`, but invalid with
/// empty objects.
pub(super) fn ambiguity_message(start: &str) -> String {
    let start = format!("'{}'", start.replace('\'', r"'\''"));
    format!(
        "valid with --start {start}, invalid with --start nil: the value was observed before any write of it; specify the initial state with --start"
    )
}

/// Returns the possible initial states, most likely first.
pub(super) fn candidates(operations: &Operations) -> Vec<String> {
    let mut found = match operations {
        Operations::Register(case) => {
            let name = |value: &Symbol| case.model.symbols.name(*value);
            seen_first(case, |one| match (&one.op.1, &one.outcome) {
                (RegisterOp::Read, Some(RegisterOutcome::Value(value))) => Some(name(value)),
                (RegisterOp::Cas(from, _), Some(RegisterOutcome::Swapped(true))) => {
                    Some(name(from))
                }
                _ => None,
            })
        }
        Operations::KeyValue(case) => seen_first(case, |one| match &one.outcome {
            Some(TextOutcome::Text(text)) => Some(format!("{text:?}")),
            _ => None,
        }),
        Operations::Counter(case) => sums(&case.history),
        Operations::Set(case) => preexisting_elements(case, ["#{", "}"]),
        Operations::Queue(case) => preexisting_elements(case, ["[", "]"]),
        Operations::Mutex(_) => vec!["held".to_owned()],
        // A failed acquire reveals nothing about the holder.
        Operations::Lock(_) => Vec::new(),
    };
    found.truncate(CANDIDATES_MAX);
    found
}

/// Returns the values observed by operations that were called before any operation on the same
/// object returned, because only those can be linearized first. The most frequent value comes
/// first.
fn seen_first<M: Model<Key = ()>>(
    case: &ModelHistory<Keyed<M>>,
    seen: impl Fn(&OperationOf<Keyed<M>>) -> Option<String>,
) -> Vec<String> {
    let mut returned: BTreeMap<Symbol, i64> = BTreeMap::new();
    for one in &case.history {
        let first = returned.entry(one.op.0).or_insert(i64::MAX);
        *first = one.ret.map_or(*first, |ret| ret.min(*first));
    }
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let early = case
        .history
        .iter()
        .filter(|one| one.call <= returned[&one.op.0]);
    for value in early.filter_map(seen) {
        *counts.entry(value).or_default() += 1;
    }
    let mut values: Vec<(String, usize)> = counts.into_iter().collect();
    values.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    values.into_iter().map(|(value, _)| value).collect()
}

/// Returns the elements that were observed before any operation was invoked to insert them, in
/// order of observation and enclosed in the given brackets.
fn preexisting_elements<M: Model<Key = ()>>(
    case: &ModelHistory<Keyed<M>>,
    [open, close]: [&str; 2],
) -> Vec<String> {
    let model = &case.model.model;
    let mut inserted_at: BTreeMap<u32, i64> = BTreeMap::new();
    for one in &case.history {
        if let Some(Access::Add(element) | Access::Enqueue(element)) = model.access(&one.op.1, None)
        {
            let first = inserted_at.entry(element).or_insert(one.call);
            *first = one.call.min(*first);
        }
    }
    let mut completed: Vec<&OperationOf<Keyed<M>>> = case.history.iter().collect();
    completed.sort_by_key(|one| one.ret);
    let mut names: Vec<String> = Vec::new();
    for one in completed {
        let observed = match model.access(&one.op.1, one.outcome.as_ref()) {
            Some(Access::Elements(elements)) => elements,
            Some(Access::Dequeue(element)) => vec![element],
            _ => continue,
        };
        for element in observed {
            let name = case.model.symbols.name(Symbol(element));
            let inserted = inserted_at.get(&element);
            if inserted.is_none_or(|call| one.ret < Some(*call)) && !names.contains(&name) {
                names.push(name);
            }
        }
    }
    if names.is_empty() {
        Vec::new()
    } else {
        vec![format!("{open}{}{close}", names.join(" "))]
    }
}

/// Returns the initial values of a counter that are consistent with the first observed sum,
/// depending on which concurrent additions it includes. Negative values are excluded, because they
/// would mask a counter that loses additions.
fn sums(history: &[Operation<(Symbol, i64), Option<i64>>]) -> Vec<String> {
    let observed = history.iter().filter(|one| one.outcome.flatten().is_some());
    let Some(first) = observed.min_by_key(|one| one.ret) else {
        return Vec::new();
    };
    let mut start = first.outcome.flatten().unwrap_or_default();
    let mut concurrent = Vec::new();
    for one in history.iter().filter(|one| Some(one.call) <= first.ret) {
        match one.ret {
            _ if std::ptr::eq(one, first) => start = start.wrapping_sub(one.op.1),
            Some(ret) if ret < first.call => start = start.wrapping_sub(one.op.1),
            _ => concurrent.push(one.op.1),
        }
    }
    let mut starts = vec![start];
    for added in concurrent {
        start = start.wrapping_sub(added);
        starts.push(start);
    }
    starts.retain(|start| *start > 0);
    starts.dedup();
    starts.iter().map(i64::to_string).collect()
}
