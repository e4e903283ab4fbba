//! The explanation of a violation, as text and JSON.

use serde_json::{Value, json};
use std::fmt;

const DEFINITION: &str =
    "All operations have a total order that respects real time and explains every response.";

/// Maximum number of operations of the reduced history to print.
const TIMELINE_MAX: usize = 40;

/// Why a file is not linearizable. See [`File::explain`](super::File::explain).
#[derive(Debug, Clone)]
pub struct Explanation {
    /// The name of the model, such as `queue`.
    pub model: &'static str,
    /// The contradiction, in words.
    pub reason: String,
    /// The operation that no order explains, and then the operations that contradict it.
    pub evidence: Vec<Evidence>,
    /// The possible states before that operation.
    pub before: Vec<String>,
    /// `None` if the reduction could not reproduce the violation within its budget.
    pub reduced: Option<Reduced>,
}

/// An operation that takes part in a violation.
#[derive(Debug, Clone)]
pub struct Evidence {
    /// The operation, and where to find it in the file.
    pub entry: Entry,
    /// The operation's role in the violation; empty for the operation that no order explains.
    pub role: String,
}

/// An operation of the file. Times have the file's unit.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The line of the invocation, starting at 1.
    pub line: u32,
    /// The client that invoked the operation.
    pub process: u32,
    /// The invocation time.
    pub call: i64,
    /// `None` if the operation is indeterminate.
    pub ret: Option<i64>,
    /// The request and its outcome.
    pub description: String,
}

/// A smaller history that fails in the same way.
#[derive(Debug, Clone)]
pub struct Reduced {
    /// How much of the history remains, and why the reduction stopped.
    pub summary: String,
    /// True if nothing more can be removed.
    pub minimal: bool,
    /// The operations that remain.
    pub timeline: Vec<Entry>,
    /// The history as [`File::part`](super::File::part) writes it.
    pub file: Vec<u8>,
}

impl Entry {
    fn interval(&self) -> String {
        match self.ret {
            Some(ret) => format!("{} to {ret}", self.call),
            None => format!("{} to never", self.call),
        }
    }

    fn json(&self) -> Value {
        json!({
            "line": self.line,
            "process": self.process,
            "call": self.call,
            "return": self.ret,
            "description": self.description,
        })
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {}: {}", self.process, self.description)
    }
}

impl Explanation {
    /// Returns the object that `histcheck --explain --json` prints.
    pub fn json(&self) -> Value {
        let evidence = self.evidence.iter().map(|evidence| {
            let mut object = evidence.entry.json();
            object["role"] = evidence.role.as_str().into();
            object
        });
        let reduced = self.reduced.as_ref().map(|reduced| {
            json!({
                "summary": reduced.summary,
                "minimal": reduced.minimal,
                "timeline": reduced.timeline.iter().map(Entry::json).collect::<Value>(),
            })
        });
        json!({
            "verdict": "invalid",
            "model": self.model,
            "name": "linearizability",
            "reason": self.reason,
            "evidence": evidence.collect::<Value>(),
            "before": self.before,
            "reduced": reduced,
        })
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid: linearizability (model {})", self.model)?;
        write!(f, "\n  {DEFINITION}\n\n  found     {}", self.reason)?;
        for (index, Evidence { entry, role }) in self.evidence.iter().enumerate() {
            let title = if index == 0 { "evidence" } else { "" };
            write!(f, "\n  {title:<9} {entry}")?;
            write!(
                f,
                "\n              {} (line {})",
                entry.interval(),
                entry.line
            )?;
            if !role.is_empty() {
                write!(f, "\n            {role}")?;
            }
        }
        if !self.before.is_empty() {
            write!(f, "\n  before    {}", self.before.join("; "))?;
        }
        let Some(reduced) = &self.reduced else {
            return Ok(());
        };
        write!(f, "\n\n  reduced   {}", reduced.summary)?;
        for entry in reduced.timeline.iter().take(TIMELINE_MAX) {
            write!(f, "\n    {}: {entry}", entry.interval())?;
        }
        match reduced.timeline.len().saturating_sub(TIMELINE_MAX) {
            0 => Ok(()),
            more => write!(f, "\n    and {more} more"),
        }
    }
}
