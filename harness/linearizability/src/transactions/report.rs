//! The verdict on a history of transactions.

use super::{Anomaly, History, Isolation, Op, Outcome};
use crate::Inconclusive;
use serde_json::{Value, json};
use std::fmt;

/// The result of an isolation check.
#[derive(Debug, Clone)]
pub enum Verdict<'a> {
    /// No anomaly was found that the isolation level forbids.
    Valid,
    /// The most severe anomaly.
    Invalid(&'a Anomaly),
    /// No anomaly was found, but the history could not have shown one.
    Unknown(Inconclusive),
}

/// A checked history with its anomalies.
#[derive(Debug, Clone)]
pub struct Report {
    /// The transactions that the anomalies refer to by index.
    pub history: History,
    /// The level that was checked. Anomalies that it allows are not reported.
    pub isolation: Isolation,
    /// One example of each kind, the most severe first.
    pub anomalies: Vec<Anomaly>,
}

impl Report {
    /// Returns the verdict. A history without anomalies is valid only if a read succeeded.
    pub fn verdict(&self) -> Verdict<'_> {
        if let Some(anomaly) = self.anomalies.first() {
            return Verdict::Invalid(anomaly);
        }
        // Only committed transactions keep their reads.
        if self
            .history
            .transactions
            .iter()
            .flat_map(|it| &it.ops)
            .any(|op| matches!(op, Op::Read { .. }))
        {
            Verdict::Valid
        } else {
            Verdict::Unknown(Inconclusive::NoReads)
        }
    }

    /// Returns the number of acknowledged commits.
    pub fn committed(&self) -> usize {
        self.history.transactions.len()
            - self.count(Outcome::Aborted)
            - self.count(Outcome::Indeterminate)
    }

    fn count(&self, outcome: Outcome) -> usize {
        self.history
            .transactions
            .iter()
            .filter(|it| it.outcome == outcome)
            .count()
    }

    /// Names the level and the anomalies of an invalid history.
    pub fn reason(&self) -> String {
        let names: Vec<String> = self.anomalies.iter().map(Anomaly::name).collect();
        format!("{} forbids {}", self.isolation, names.join(", "))
    }

    /// Returns the object that `histcheck --json` prints.
    pub fn json(&self) -> Value {
        let history = &self.history;
        let record = |&index: &usize| json!({ "line": history.line(index), "description": history.describe(index) });
        let anomaly = |anomaly: &Anomaly| {
            json!({
                "name": anomaly.name(),
                "records": anomaly.transactions.iter().map(record).collect::<Value>(),
                "cycle": anomaly.cycle.iter().map(ToString::to_string).collect::<Value>(),
                "explanation": anomaly.explanation,
            })
        };
        let (verdict, reason) = match self.verdict() {
            Verdict::Valid => ("valid", None),
            Verdict::Invalid(_) => ("invalid", Some(self.reason())),
            Verdict::Unknown(reason) => ("unknown", Some(reason.to_string())),
        };
        json!({
            "verdict": verdict,
            "reason": reason,
            "model": "list-append",
            "isolation": self.isolation.to_string(),
            "operations": history.transactions.len(),
            "indeterminate": self.count(Outcome::Indeterminate),
            "anomalies": self.anomalies.iter().map(anomaly).collect::<Value>(),
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Verdict::Unknown(reason) = self.verdict() {
            return write!(f, "unknown: {reason} (model list-append)");
        }
        if self.anomalies.is_empty() {
            return write!(
                f,
                "valid: {} transactions committed, {} aborted, {} indeterminate (model list-append, {})",
                self.committed(),
                self.count(Outcome::Aborted),
                self.count(Outcome::Indeterminate),
                self.isolation
            );
        }
        write!(f, "invalid: isolation: {}", self.reason())?;
        for anomaly in &self.anomalies {
            write!(f, "\n  {}: {}", anomaly.name(), anomaly.kind.definition())?;
            for &index in &anomaly.transactions {
                let line = self.history.line(index);
                write!(f, "\n    line {line}: {}", self.history.describe(index))?;
            }
            for sentence in &anomaly.explanation {
                write!(f, "\n    {sentence}")?;
            }
        }
        Ok(())
    }
}
