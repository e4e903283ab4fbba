//! The verdict on the history of a log.

use super::anomaly::Findings;
use super::{Anomaly, Function, History, Outcome};
use crate::formats::printable;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt;

/// The result of checking a log.
#[derive(Debug, Clone)]
pub enum Verdict<'a> {
    /// There is no anomaly, and the history is complete enough to show one.
    Valid,
    /// The first anomaly in the order of their kinds.
    Invalid(&'a Anomaly),
    /// Why the history could hide an anomaly, and the remedy.
    Unknown(&'a str),
}

/// The anomalies of a history, and how much was checked.
#[derive(Debug, Clone)]
pub struct Report {
    /// One of each kind that occurs, in the order of the kinds.
    pub anomalies: Vec<Anomaly>,
    unchecked: Option<String>,
    operations: usize,
    indeterminate: usize,
    committed: usize,
    /// The names of the replicas with a successful final read.
    replicas: Vec<String>,
    /// Whether any entry has a position. Otherwise no order was checked.
    has_positions: bool,
}

impl Report {
    pub(super) fn new(history: &History, committed: usize, findings: Findings) -> Report {
        let operations = || history.operations.iter();
        let replicas: BTreeSet<String> = operations()
            .filter(|it| it.function == Function::FinalRead && it.ret().is_some())
            .map(|it| history.symbols.name(it.argument))
            .collect();
        let vacuous = (committed == 0).then(|| "nothing was checked: no append took effect".into());
        Report {
            anomalies: findings.anomalies.into_values().collect(),
            unchecked: vacuous.or(findings.unchecked),
            operations: operations().len(),
            indeterminate: operations()
                .filter(|it| it.outcome == Outcome::Indeterminate)
                .count(),
            committed,
            replicas: replicas.into_iter().collect(),
            has_positions: operations()
                .flat_map(|it| &it.entries)
                .any(|it| it.position.is_some()),
        }
    }

    /// Returns the verdict. A history without anomalies is valid only if it could not hide a loss.
    pub fn verdict(&self) -> Verdict<'_> {
        match (self.anomalies.first(), &self.unchecked) {
            (Some(anomaly), _) => Verdict::Invalid(anomaly),
            (None, Some(reason)) => Verdict::Unknown(reason),
            (None, None) => Verdict::Valid,
        }
    }

    fn anomaly_names(&self) -> String {
        let names: Vec<String> = self
            .anomalies
            .iter()
            .map(|it| it.kind.to_string())
            .collect();
        names.join(", ")
    }

    /// Returns the object that `histcheck --json` prints.
    pub fn json(&self) -> Value {
        let record = |(line, text): &(usize, String)| json!({ "line": line, "description": text });
        let anomaly = |anomaly: &Anomaly| {
            json!({
                "name": anomaly.kind.to_string(),
                "values": anomaly.values,
                "records": anomaly.records.iter().map(record).collect::<Value>(),
            })
        };
        let (verdict, reason) = match self.verdict() {
            Verdict::Valid => ("valid", None),
            Verdict::Invalid(_) => ("invalid", Some(self.anomaly_names())),
            Verdict::Unknown(reason) => ("unknown", Some(reason.to_owned())),
        };
        json!({
            "verdict": verdict,
            "reason": reason,
            "model": "log",
            "operations": self.operations,
            "indeterminate": self.indeterminate,
            "committed": self.committed,
            "replicas": self.replicas,
            "has_positions": self.has_positions,
            "anomalies": self.anomalies.iter().map(anomaly).collect::<Value>(),
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.verdict() {
            Verdict::Unknown(reason) => write!(f, "unknown: {} (model log)", printable(reason)),
            Verdict::Valid => {
                let replicas = printable(&self.replicas.join(", "));
                let plural = if self.committed == 1 { "" } else { "s" };
                write!(
                    f,
                    "valid: {} value{plural} committed, final reads of {replicas}",
                    self.committed
                )?;
                if !self.has_positions {
                    write!(f, "; no order was checked, because no entry has a position")?;
                }
                write!(f, " (model log)")
            }
            Verdict::Invalid(_) => {
                write!(f, "invalid: log: {}", self.anomaly_names())?;
                for anomaly in &self.anomalies {
                    write!(f, "\n  {}: {}", anomaly.kind, anomaly.kind.definition())?;
                    write!(f, "\n    {}", printable(&anomaly.extent()))?;
                    for (line, description) in &anomaly.records {
                        write!(f, "\n    line {line}: {}", printable(description))?;
                    }
                }
                Ok(())
            }
        }
    }
}
