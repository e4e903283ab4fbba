//! Explains a violation: the conflicting requests, the expected response, the prior state, and a
//! reduced history that fails in the same way. An *effect* is one entry of an explanation: a
//! request with its response, a notification, or a session event.
//!
//! | module | contains |
//! |---|---|
//! | `effect`, `describe` | descriptions of requests, responses and records |
//! | `expected` | the expected response to a read |
//! | `reduce_records` | delta debugging of ZooKeeper histories |

pub mod describe;
mod effect;
mod expected;
mod reduce_records;

pub use effect::{Effect, Kind};
pub use gamekeeper_linearizability::reduce::Budget;
pub use reduce_records::{Reduction, reduce};

use crate::history::{self, Body, History, Start};
use crate::replay::Options;
use crate::verdict::Violation;
use effect::Unit;
use gamekeeper_linearizability::reduce::summary;
use serde::Serialize;
use std::fmt;

/// Maximum number of effects of the reduced history to print.
const EFFECTS_MAX: usize = 40;
/// Maximum number of preceding writes to show with a violation.
const WRITES_MAX: usize = 5;
/// Maximum number of nodes of the start state to print.
const NODES_MAX: usize = 12;

#[derive(Debug, Clone, Serialize)]
pub struct Explanation {
    /// The code of the violated property, such as `P9`.
    pub property: &'static str,
    pub name: &'static str,
    /// The definition of the violated property.
    pub definition: &'static str,
    pub reason: String,
    /// The requests that contradict each other.
    pub evidence: Vec<Evidence>,
    /// The prior state; several states if it is uncertain.
    pub before: Vec<String>,
    /// The last writes before the violation, including rejected writes and writes in flight.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub writes: Vec<Effect>,
    /// The reduced history, or None if no smaller history was found within the budget.
    pub reduced: Option<Reduced>,
}

#[derive(Debug, Clone, Serialize)]
pub struct Evidence {
    #[serde(flatten)]
    pub effect: Effect,
    /// The correct response; empty if the actual response was correct or the correct one is
    /// unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expected: String,
}

/// A smaller history that fails in the same way.
#[derive(Debug, Clone, Serialize)]
pub struct Reduced {
    /// How much of the history remains, and why the reduction stopped.
    pub summary: String,
    /// True if nothing more can be removed.
    pub minimal: bool,
    /// The zxid and nodes of the start state; None for a new ensemble.
    pub start: Option<(i64, Vec<String>)>,
    #[serde(rename = "timeline")]
    pub effects: Vec<Effect>,
    /// The reduced history, in the format of the original.
    #[serde(skip)]
    pub file: Vec<u8>,
}

/// Explains a violation that the checker found with these options.
pub fn explain(
    history: &History,
    options: &Options,
    violation: &Violation,
    budget: Budget,
) -> Explanation {
    let units = Unit::all(history);
    let named = |record: u32| {
        violation
            .records
            .iter()
            .any(|(index, _)| *index == record as usize)
    };
    let numbers = 0..units.len();
    let evidence: Vec<usize> = numbers
        .filter(|&at| units[at].records().any(named))
        .collect();
    let reduction = reduce(history, options, violation, budget);
    let before = describe::plain(&violation.state_before);
    Explanation {
        writes: writes_before(history, &units, &evidence),
        property: violation.property.code(),
        name: violation.property.name(),
        definition: violation.property.definition(),
        reason: describe::plain(&violation.reason),
        before: before
            .split("; ")
            .filter(|state| !state.is_empty())
            .map(str::to_string)
            .collect(),
        evidence: evidence
            .iter()
            .map(|&at| Evidence {
                effect: Effect::of(history, &units[at]),
                expected: expected::expected(history, options, violation, &units, &units[at]),
            })
            .collect(),
        reduced: reduction.map(|reduction| reduced(&reduction, history.records.len())),
    }
}

/// Returns the last [`WRITES_MAX`] writes before the violation, other than those in `evidence`.
fn writes_before(history: &History, units: &[Unit], evidence: &[usize]) -> Vec<Effect> {
    let end = |at: usize| units[at].second.unwrap_or(units[at].first);
    let Some(&wrong) = evidence.iter().max_by_key(|&&at| end(at)) else {
        return Vec::new();
    };
    let zxid = evidence
        .iter()
        .filter_map(|&at| units[at].zxid)
        .max()
        .unwrap_or(i64::MAX);
    let is_write = |at: &usize| {
        let body = &history.records[units[*at].first as usize].body;
        matches!(body, Body::Invoke { op, .. } if op.is_transaction())
    };
    let is_before = |at: &usize| {
        units[*at].first < end(wrong) && units[*at].zxid.is_none_or(|place| place <= zxid)
    };
    let writes = (0..units.len()).filter(|at| !evidence.contains(at));
    let mut writes: Vec<usize> = writes.filter(is_before).filter(is_write).collect();
    writes.sort_by_key(|&at| units[at].second.unwrap_or(u32::MAX).min(end(wrong)));
    let last = writes.split_off(writes.len().saturating_sub(WRITES_MAX));
    let effects = last.iter().map(|&at| Effect::of(history, &units[at]));
    effects.collect()
}

fn reduced(reduction: &Reduction, all: usize) -> Reduced {
    let history = &reduction.history;
    let mut file = Vec::new();
    history::write(&mut file, history).expect("writing to a Vec cannot fail");
    let units = Unit::all(history);
    let left = history.records.len();
    let checks = reduction.checks;
    Reduced {
        summary: summary(left, all, "records", checks, reduction.spent),
        minimal: reduction.spent.is_none(),
        start: match &history.header.start {
            Start::Fresh => None,
            Start::Nodes { zxid, nodes } => {
                Some((*zxid, nodes.iter().map(describe::node).collect()))
            }
        },
        effects: units.iter().map(|unit| Effect::of(history, unit)).collect(),
        file,
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid: {} {}", self.property, self.name)?;
        write!(f, "\n  {}\n\n  found     {}", self.definition, self.reason)?;
        for (index, evidence) in self.evidence.iter().enumerate() {
            let effect = &evidence.effect;
            let title = if index == 0 { "evidence" } else { "" };
            write!(f, "\n  {title:<9} {}: {}", effect.who(), effect.what)?;
            if !effect.reply.is_empty() {
                write!(f, "\n            → {}", effect.reply)?;
            }
            write!(f, "\n              {} ({})", effect.when(), effect.place())?;
            if !evidence.expected.is_empty() {
                write!(f, "\n            expected: {}", evidence.expected)?;
            }
        }
        if !self.before.is_empty() {
            write!(f, "\n  before    {}", self.before.join("; "))?;
        }
        for (index, effect) in self.writes.iter().enumerate() {
            let title = if index == 0 { "writes" } else { "" };
            write!(f, "\n  {title:<9} {}", effect.line())?;
        }
        let Some(reduced) = &self.reduced else {
            return Ok(());
        };
        write!(f, "\n\n  reduced   {reduced}")
    }
}

impl fmt::Display for Reduced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary)?;
        if let Some((zxid, nodes)) = &self.start {
            write!(
                f,
                "\n    initial state at zxid {zxid:#x} (unrelated znodes are omitted)"
            )?;
            for node in nodes.iter().take(NODES_MAX) {
                write!(f, "\n      {node}")?;
            }
            if nodes.len() > NODES_MAX {
                write!(f, "\n      and {} more", nodes.len() - NODES_MAX)?;
            }
        }
        for effect in self.effects.iter().take(EFFECTS_MAX) {
            write!(f, "\n    {}", effect.line())?;
        }
        match self.effects.len().saturating_sub(EFFECTS_MAX) {
            0 => Ok(()),
            more => write!(f, "\n    and {more} more"),
        }
    }
}
