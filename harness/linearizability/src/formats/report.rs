//! The verdict on a history, with line numbers from its file.

use super::ModelHistory;
use crate::{Model, Verdict};
use serde_json::{Value, json};
use std::fmt;

const STATES_LISTED_MAX: usize = 8;

/// The verdict on a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The model that the history was checked against, such as `register` or `queue`.
    pub model: &'static str,
    /// The length of the history, including indeterminate operations.
    pub operations: usize,
    /// The number of indeterminate operations.
    pub indeterminate: usize,
    /// The result, which refers to operations by their index, not by their line.
    pub verdict: Verdict,
    /// For an invalid history: the conflicting operations, with their line numbers.
    pub records: Vec<(u32, String)>,
}

impl Report {
    /// Describes the operations that `verdict` cites. It must be the verdict on `input`.
    pub fn new<M: Model>(input: &ModelHistory<M>, verdict: Verdict) -> Report {
        let record = |index: usize, part: &str| {
            let operation = &input.history[index];
            let words = input
                .model
                .describe_operation(&operation.op, operation.outcome.as_ref());
            let until = operation
                .ret
                .map_or("never".to_owned(), |ret| ret.to_string());
            let client = operation.client;
            let call = operation.call;
            let words = format!("process {client} [{call}, {until}] {words}{part}");
            (input.lines[index], words)
        };
        let records = match &verdict {
            Verdict::Invalid(found) => {
                let with = found
                    .with
                    .iter()
                    .map(|(index, part)| record(*index, &format!(" ({part})")));
                [record(found.operation, "")]
                    .into_iter()
                    .chain(with)
                    .collect()
            }
            Verdict::Valid(_) | Verdict::Unknown(_) | Verdict::Malformed { .. } => Vec::new(),
        };
        Report {
            model: input.name,
            operations: input.history.len(),
            indeterminate: input.history.iter().filter(|one| one.ret.is_none()).count(),
            verdict,
            records,
        }
    }

    /// Returns the object that `histcheck --json` prints.
    pub fn json(&self) -> Value {
        let mut object = json!({
            "model": self.model,
            "operations": self.operations,
            "indeterminate": self.indeterminate,
            "verdict": self.verdict.word(),
        });
        match &self.verdict {
            Verdict::Valid(order) => object["configurations"] = order.visited.into(),
            Verdict::Invalid(found) => {
                let records = self
                    .records
                    .iter()
                    .map(|(line, words)| json!({ "line": line, "description": words }));
                object["name"] = "linearizability".into();
                object["reason"] = found.reason.as_str().into();
                object["records"] = records.collect();
                object["states_before"] = states(&found.states, found.states_omitted).into();
                object["prefix"] = found.returned.into();
            }
            Verdict::Unknown(reason) => object["reason"] = reason.to_string().into(),
            Verdict::Malformed { reason, .. } => {
                object["reason"] = reason.as_str().into();
            }
        }
        object
    }
}

/// Returns the first few states, followed by the number of omitted states.
fn states(states: &[String], left: usize) -> Vec<String> {
    let mut listed: Vec<String> = states.iter().take(STATES_LISTED_MAX).cloned().collect();
    let more = states.len() - listed.len() + left;
    listed.extend((more > 0).then(|| format!("and {more} more")));
    listed
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let model = self.model;
        match &self.verdict {
            Verdict::Valid(order) => {
                let ordered = order.operations.len();
                let operations = self.operations;
                let indeterminate = self.indeterminate;
                write!(
                    f,
                    "valid: {ordered} of {operations} operations linearized, {indeterminate} indeterminate (model {model}"
                )?;
                match order.visited {
                    0 => write!(f, ")"),
                    visited => write!(f, ", {visited} configurations)"),
                }
            }
            Verdict::Invalid(found) => {
                writeln!(f, "invalid: linearizability: {}", found.reason)?;
                for (line, words) in &self.records {
                    writeln!(f, "  line {line}: {words}")?;
                }
                if !found.states.is_empty() {
                    let states = states(&found.states, found.states_omitted).join("; ");
                    writeln!(f, "  before: {states}")?;
                }
                if let Some(prefix) = found.returned {
                    writeln!(f, "  linearizable prefix: {prefix} operations")?;
                }
                write!(f, "  model {model}")
            }
            Verdict::Unknown(reason) => write!(f, "unknown: {reason} (model {model})"),
            Verdict::Malformed { reason, .. } => {
                write!(f, "unknown: {reason} (model {model})")
            }
        }
    }
}
