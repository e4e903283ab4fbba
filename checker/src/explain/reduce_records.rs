//! Reduces a ZooKeeper history to a small one that violates the same property with the same
//! records, reason and prior state.
//!
//! Records long before the violation are replaced by a start state: the tree at that time.

use super::effect::Unit;
use crate::history::{Body, History, Record, Start, Txn, TxnKind};
use crate::replay::{EndState, Options, check_with_certificate, end_state_of};
use crate::verdict::{Verdict, Violation};
use gamekeeper_linearizability::reduce::{Budget, Part, Reducer};
use rustc_hash::FxHashSet;
use std::collections::BTreeSet;

/// Search limits for each check, as the number of zxids tried and the steps per request. The
/// reduction uses the first pair with which the whole history still shows the violation.
const EFFORTS: [(u64, u64); 3] = [(20, 4), (400, 40), (10_000, 200)];

#[derive(Debug, Clone)]
pub struct Reduction {
    pub history: History,
    /// For each record, its index in the original.
    pub origin: Vec<usize>,
    /// How many histories were checked.
    pub checks: u32,
    /// The part of the budget that ran out, if any.
    pub spent: Option<&'static str>,
}

/// The parts of a history, other than its records, that the reduction can shrink.
#[derive(Clone)]
struct Context {
    start: Start,
    /// Whether the servers' log is kept.
    log: bool,
}

struct Original<'a> {
    history: &'a History,
    units: Vec<Unit>,
    violation: &'a Violation,
    /// The records that contradict each other.
    records: BTreeSet<usize>,
}

/// Reduces `history`. Returns None if the whole history does not reproduce the violation with these
/// options within the step limits.
pub fn reduce(
    history: &History,
    options: &Options,
    violation: &Violation,
    budget: Budget,
) -> Option<Reduction> {
    let original = Original {
        history,
        units: Unit::all(history),
        violation,
        records: violation.records.iter().map(|(index, _)| *index).collect(),
    };
    let unit = |number: u32| &original.units[number as usize];
    let whole = Part {
        kept: (0..original.units.len() as u32).collect(),
        rest: Context {
            start: history.header.start.clone(),
            log: true,
        },
    };
    let is_required = |number: &u32| {
        unit(*number)
            .records()
            .any(|record| original.records.contains(&(record as usize)))
    };
    let required: Vec<u32> = whole.kept.iter().copied().filter(is_required).collect();
    let options = EFFORTS
        .iter()
        .map(|&(tries, steps)| options.limited_to(tries, steps, steps * 1_000))
        .find(|options| original.fails(&whole, options).0)?;
    let fails = |part: &Part<Context>, _| original.fails(part, &options);
    let mut reducer = Reducer::new(whole, required, budget, fails)?;
    let last = original.records.last().copied().unwrap_or_default();
    reducer.remove_by(|number| (unit(number).first as usize > last).then_some(()));
    // Without the log, a correct close in batches would look like a violation.
    if !history.txns.is_empty() && !history.has_batched_close() {
        let mut part = reducer.part.clone();
        part.rest.log = false;
        reducer.try_part(part);
    }
    reducer.remove_by(|number| Some(original.kind(unit(number))));
    original.trim_prefix(&mut reducer, &options);
    reducer.remove_by(|number| Some(original.first(unit(number)).process));
    loop {
        let before = reducer.part.kept.len();
        original.trim_prefix(&mut reducer, &options);
        reducer.remove_singles();
        if reducer.spent().is_some() || reducer.part.kept.len() == before {
            break;
        }
    }
    if let Start::Nodes { nodes, .. } = &reducer.part.rest.start {
        reducer.remove_groups(
            nodes
                .iter()
                .rev()
                .map(|node| vec![node.path.clone()])
                .collect(),
            |part, gone| {
                if let Start::Nodes { nodes, .. } = &mut part.rest.start {
                    nodes.retain(|node| !gone.iter().any(|gone| is_at_or_below(&node.path, gone)));
                }
            },
        );
    }
    let (history, origin) = original.build(&reducer.part);
    Some(Reduction {
        history,
        origin,
        checks: reducer.checks,
        spent: reducer.spent(),
    })
}

fn is_at_or_below(path: &str, other: &str) -> bool {
    let below = path.strip_prefix(other);
    below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || other == "/")
}

/// Returns the state of the affected node before the violation. The state of its parent is omitted,
/// because the reduction may remove the parent's unrelated children.
fn own_state(violation: &Violation) -> &str {
    let state = &violation.state_before;
    state.split_once("; /").map_or(state, |(own, _)| own)
}

impl Original<'_> {
    fn first(&self, unit: &Unit) -> &Record {
        &self.history.records[unit.first as usize]
    }

    /// Returns the group of a unit. The reduction tries to remove whole groups in ascending order,
    /// so the groups that have no effect on the tree have the lowest numbers.
    fn kind(&self, unit: &Unit) -> u32 {
        match &self.first(unit).body {
            Body::Notify { .. } => 0,
            Body::Ping { .. } | Body::Final => 1,
            Body::Invoke { op, .. } if !op.is_transaction() => 2,
            Body::Invoke { .. } if unit.zxid.is_none() => 3,
            Body::Session(_) | Body::Return { .. } | Body::Indeterminate { .. } => 4,
            Body::Invoke { .. } => 5,
        }
    }

    /// Builds the history that `part` describes. Also returns the index of each of its records in
    /// the original history.
    fn build(&self, part: &Part<Context>) -> (History, Vec<usize>) {
        let kept = part.kept.iter().map(|&number| &self.units[number as usize]);
        let (mut history, origin) = Unit::extract(self.history, kept);
        history.header.start = part.rest.start.clone();
        if part.rest.log {
            history.txns = self.log_of(&history);
            let whole = self.history.has_complete_log();
            history.header.txns = whole.then_some(history.txns.len() as u64);
        }
        (history, origin)
    }

    /// Returns the servers' log without the transactions of requests that `left` no longer
    /// contains, and without those that precede its start state.
    fn log_of(&self, left: &History) -> Vec<Txn> {
        let requests: FxHashSet<(i64, i32)> = left
            .records
            .iter()
            .filter_map(|record| match record.body {
                Body::Invoke { session, xid, .. } => Some((session, xid)),
                _ => None,
            })
            .collect();
        let is_kept = |txn: &&Txn| {
            let of_client = matches!(txn.kind, TxnKind::Write | TxnKind::Rejected);
            txn.zxid > left.header.start.zxid()
                && (!of_client || requests.contains(&(txn.session, txn.xid)))
        };
        self.history.txns.iter().filter(is_kept).cloned().collect()
    }

    /// Returns whether a part fails in the same way, and the number of steps used.
    fn fails(&self, part: &Part<Context>, options: &Options) -> (bool, u64) {
        let (history, origin) = self.build(part);
        let mut steps = 0;
        let (verdict, _) = check_with_certificate(&history, options, &mut steps);
        let Verdict::Invalid(found) = verdict else {
            return (false, steps);
        };
        let records = found.records.iter().map(|(index, _)| origin[*index]);
        let same = found.property == self.violation.property
            && found.reason == self.violation.reason
            && own_state(&found) == own_state(self.violation)
            && records.collect::<BTreeSet<_>>() == self.records;
        (same, steps)
    }

    /// Replaces the longest possible prefix with a start state.
    fn trim_prefix(
        &self,
        reducer: &mut Reducer<Context, impl FnMut(&Part<Context>, u64) -> (bool, u64)>,
        options: &Options,
    ) {
        let zxid = |number: &u32| self.units[*number as usize].zxid;
        let Some(bound) = reducer.required.iter().filter_map(zxid).min() else {
            return;
        };
        let zxids: BTreeSet<i64> = reducer.part.kept.iter().filter_map(zxid).collect();
        let earlier: Vec<i64> = zxids.range(..bound).copied().collect();
        let mut back = 1;
        while let Some(place) = earlier.len().checked_sub(back) {
            if reducer.spent().is_some() || self.start_at(earlier[place], reducer, options) {
                return;
            }
            back *= 2;
        }
    }

    /// Replaces all records up to `zxid` by the tree at that time.
    fn start_at(
        &self,
        zxid: i64,
        reducer: &mut Reducer<Context, impl FnMut(&Part<Context>, u64) -> (bool, u64)>,
        options: &Options,
    ) -> bool {
        let unit = |number: &u32| &self.units[*number as usize];
        let is_past = |number: &u32| unit(number).zxid.is_some_and(|place| place <= zxid);
        let mut past = reducer.part.clone();
        past.kept
            .retain(|number| unit(number).zxid.is_none() || is_past(number));
        let (history, origin) = self.build(&past);
        let mut steps = 0;
        let state = end_state_of(&history, options, &mut steps);
        reducer.spend(steps + history.records.len() as u64);
        let Ok(EndState { nodes, placed }) = state else {
            return false;
        };
        let placed: BTreeSet<usize> = placed.iter().map(|&at| origin[at as usize]).collect();
        let mut part = reducer.part.clone();
        part.rest.start = Start::Nodes { zxid, nodes };
        part.kept
            .retain(|number| !is_past(number) && !placed.contains(&(unit(number).first as usize)));
        reducer.try_part(part)
    }
}
