//! Infers the committed values of one log, and checks every entry that an operation has returned.

use super::anomaly::{Findings, Kind};
use super::{Function, Operation, Outcome, Position};
use crate::models::Symbol;
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::BTreeMap;

/// A committed value.
pub(super) struct Value<'a> {
    pub symbol: Symbol,
    pub append: &'a Operation,
    /// The first operation that returned the value, which proves that it was committed by then.
    pub witness: &'a Operation,
    /// The position, and the first operation that returned it.
    pub place: Option<(Position, &'a Operation)>,
    /// The first removal that may have taken effect.
    pub possible_removal: Option<&'a Operation>,
    /// The first acknowledged removal that began after the value was committed.
    pub certain_removal: Option<&'a Operation>,
}

pub(super) type Values<'a> = BTreeMap<Symbol, Value<'a>>;

/// Returns the committed values of the operations on one key.
pub(super) fn infer<'a>(operations: &[&'a Operation], findings: &mut Findings) -> Values<'a> {
    let appends: FxHashMap<Symbol, &Operation> = operations
        .iter()
        .filter(|it| it.function == Function::Append)
        .map(|it| (it.argument, *it))
        .collect();
    let mut by_return = operations.to_vec();
    by_return.sort_by_key(|it| it.ret());
    let mut values = Values::new();
    let mut occupants = FxHashMap::default();
    for operation in by_return {
        if operation.is_read() {
            check_read(operation, findings);
        }
        for entry in &operation.entries {
            let symbol = entry.value;
            let Some(&append) = appends.get(&symbol) else {
                findings.add(Kind::Unexpected, &[symbol], &[operation]);
                continue;
            };
            if append.outcome == Outcome::Failed || operation.precedes(append) {
                findings.add(Kind::Unexpected, &[symbol], &[append, operation]);
                continue;
            }
            let value = values.entry(symbol).or_insert(Value {
                symbol,
                append,
                witness: operation,
                place: None,
                possible_removal: None,
                certain_removal: None,
            });
            let Some(position) = entry.position else {
                continue;
            };
            let (known, source) = *value.place.get_or_insert((position, operation));
            if known != position {
                findings.add(Kind::Duplicated, &[symbol], &[append, source, operation]);
            }
            let (occupant, source) = *occupants.entry(position).or_insert((symbol, operation));
            if occupant != symbol {
                findings.add(
                    Kind::DivergentPosition,
                    &[occupant, symbol],
                    &[source, operation],
                );
            }
        }
    }
    add_removals(operations, &mut values);
    check_real_time_order(&values, findings);
    values
}

fn add_removals<'a>(operations: &[&'a Operation], values: &mut Values<'a>) {
    for &removal in operations {
        if removal.function == Function::Remove
            && removal.outcome != Outcome::Failed
            && let Some(value) = values.get_mut(&removal.argument)
            && !removal.precedes(value.append)
        {
            value.possible_removal.get_or_insert(removal);
            // A removal that overtakes the append succeeds without an effect.
            let is_certain = removal.ret().is_some() && value.witness.precedes(removal);
            if is_certain
                && value
                    .certain_removal
                    .is_none_or(|it| removal.ret() < it.ret())
            {
                value.certain_removal = Some(removal);
            }
        }
    }
}

/// Checks that a read lists each value once, by ascending position.
fn check_read(read: &Operation, findings: &mut Findings) {
    let mut seen = FxHashSet::default();
    let mut previous = None;
    for entry in &read.entries {
        if !seen.insert(entry.value) {
            findings.add(Kind::Duplicated, &[entry.value], &[read]);
        } else if entry.position.is_some()
            && let Some(before) = previous.replace(entry)
            && before.position > entry.position
        {
            findings.add(Kind::Reordered, &[entry.value, before.value], &[read]);
        }
    }
}

/// Checks that no value was committed before the append of a value with a lower position began.
fn check_real_time_order(values: &Values, findings: &mut Findings) {
    let mut by_position: BTreeMap<Position, Vec<(&Value, &Operation)>> = BTreeMap::new();
    for value in values.values() {
        if let Some((position, source)) = value.place {
            by_position
                .entry(position)
                .or_default()
                .push((value, source));
        }
    }
    // Of the values at higher positions, the one that was committed first.
    let mut oldest: Option<(&Value, &Operation)> = None;
    for occupants in by_position.into_values().rev() {
        for &(value, source) in &occupants {
            if let Some((higher, higher_source)) = oldest
                && higher.witness.precedes(value.append)
            {
                let cited = [higher.witness, higher_source, value.append, source];
                findings.add(Kind::Reordered, &[value.symbol, higher.symbol], &cited);
            }
        }
        oldest = occupants
            .into_iter()
            .chain(oldest)
            .min_by_key(|(value, _)| value.witness.ret());
    }
}
