//! Compares the final reads and polls of one log with its committed values.
//!
//! A difference is an anomaly, unless a write may have taken effect after the read. The read then
//! came too early and could hide a loss, so the history is not valid either.

use super::anomaly::{Findings, Kind};
use super::values::{Value, Values};
use super::{Function, Operation, Position};
use crate::models::{NIL, Symbol};
use rustc_hash::FxHashSet;
use std::collections::BTreeMap;

const TOO_EARLY: &str = "may precede the last append or removal that took effect; stop writing, \
                         and repeat the final reads and polls until they agree";

/// The last two successful final reads of a replica.
struct Replica<'a> {
    last: FinalRead<'a>,
    previous: Option<FinalRead<'a>>,
}

struct FinalRead<'a> {
    operation: &'a Operation,
    values: FxHashSet<Symbol>,
    highest: Option<Position>,
}

impl<'a> FinalRead<'a> {
    fn new(operation: &'a Operation) -> Self {
        FinalRead {
            operation,
            values: operation.entries.iter().map(|it| it.value).collect(),
            highest: operation.entries.iter().filter_map(|it| it.position).max(),
        }
    }

    fn has(&self, value: &Value) -> bool {
        self.values.contains(&value.symbol)
    }

    /// Returns whether the read lacks a value whose append had certainly taken effect.
    fn misses(&self, value: &Value) -> bool {
        let has_successor = value
            .place
            .is_some_and(|(position, _)| Some(position) < self.highest);
        !self.has(value) && (has_successor || value.witness.precedes(self.operation))
    }
}

/// Checks the operations on one key.
pub(super) fn check(operations: &[&Operation], values: &Values, findings: &mut Findings) {
    let Some(first) = values.values().next() else {
        return;
    };
    let mut replicas = Vec::new();
    for reads in group_by_name(operations, Operation::is_read) {
        let mut finals = latest_successes(&reads, Function::FinalRead).map(FinalRead::new);
        if let Some(last) = finals.next() {
            let previous = finals.next();
            replicas.push(Replica { last, previous });
        } else {
            let problem = "names a replica without a successful `final-read`; end the test with one of every replica";
            findings.add_unchecked(reads[reads.len() - 1], problem);
        }
    }
    if replicas.is_empty() {
        let problem =
            "is followed by no `final-read`; end the test with one of every replica and key";
        findings.add_unchecked(first.append, problem);
    }
    for value in values.values() {
        check_value(value, &replicas, findings);
    }
    for polls in group_by_name(operations, Operation::is_poll) {
        check_subscriber(&polls, values, findings);
    }
}

/// Groups the selected operations by the replica or subscriber that they name.
fn group_by_name<'a>(
    operations: &[&'a Operation],
    selects: fn(&Operation) -> bool,
) -> Vec<Vec<&'a Operation>> {
    let mut groups: BTreeMap<Symbol, Vec<&Operation>> = BTreeMap::new();
    for operation in operations
        .iter()
        .filter(|it| selects(it) && it.argument != NIL)
    {
        groups
            .entry(operation.argument)
            .or_default()
            .push(operation);
    }
    groups.into_values().collect()
}

/// Returns the successful operations with this function, the latest invocation first.
fn latest_successes<'a>(
    operations: &[&'a Operation],
    function: Function,
) -> impl Iterator<Item = &'a Operation> {
    let latest_first = operations.iter().rev().copied();
    latest_first.filter(move |it| it.function == function && it.ret().is_some())
}

fn check_value(value: &Value, replicas: &[Replica], findings: &mut Findings) {
    // The latest final read that has the value.
    let holder = replicas
        .iter()
        .filter(|it| it.last.has(value))
        .map(|it| it.last.operation)
        .max_by_key(|it| it.call);
    if let (Some(removal), Some(holder)) = (value.certain_removal, holder) {
        if removal.precedes(holder) {
            findings.add(
                Kind::Resurrected,
                &[value.symbol],
                &[value.append, removal, holder],
            );
            return;
        }
        findings.add_unchecked(holder, TOO_EARLY);
    }
    let mut cited = Vec::new();
    for Replica { last, previous } in replicas.iter().filter(|it| !it.last.has(value)) {
        let removal = value
            .possible_removal
            .filter(|it| !last.operation.precedes(it));
        let proof = match (removal, holder) {
            (None, _) => last.misses(value).then_some(last),
            (Some(_), None) => continue,
            // The removal explains the difference only if it can have taken effect after the
            // holder's read, and so not if this replica lacked the value before that read.
            (Some(_), Some(holder)) => [last]
                .into_iter()
                .chain(previous)
                .find(|it| it.misses(value) && it.operation.precedes(holder)),
        };
        match proof {
            Some(read) => cited.extend([read.operation, last.operation].into_iter().chain(removal)),
            None => findings.add_unchecked(last.operation, TOO_EARLY),
        }
    }
    if !cited.is_empty() {
        cited.extend([value.append, value.witness].into_iter().chain(holder));
        let kind = if holder.is_some() {
            Kind::Divergent
        } else {
            Kind::Lost
        };
        findings.add(kind, &[value.symbol], &cited);
    }
}

fn check_subscriber(polls: &[&Operation], values: &Values, findings: &mut Findings) {
    let Some(last) = latest_successes(polls, Function::FinalPoll).next() else {
        let problem = "names a subscriber without a successful `final-poll`; end the test with one of every subscriber";
        findings.add_unchecked(polls[polls.len() - 1], problem);
        return;
    };
    let received: FxHashSet<Symbol> = polls
        .iter()
        .flat_map(|it| &it.entries)
        .map(|it| it.value)
        .collect();
    for value in values.values() {
        let may_be_removed = value.possible_removal.is_some_and(|it| !last.precedes(it));
        if may_be_removed || received.contains(&value.symbol) {
            continue;
        }
        if value.witness.precedes(last) {
            findings.add(
                Kind::Undelivered,
                &[value.symbol],
                &[value.append, value.witness, last],
            );
        } else {
            findings.add_unchecked(last, TOO_EARLY);
        }
    }
}
