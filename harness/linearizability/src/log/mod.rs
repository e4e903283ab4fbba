//! Checks that a replicated log keeps its values, in one order, on every replica.
//!
//! Every append has a unique value, so the checker needs no search. It takes one pass over the
//! entries, sorts the positions, and looks up each value at each replica and subscriber.
//!
//! A value is *committed* once an operation has returned it: its own append, a read or a poll.
//! Replicas and subscribers may lag, so only their final reads and polls can show that a value is
//! missing. The README describes the operations.
//!
//! | module | contents |
//! |---|---|
//! | `anomaly` | the kinds of anomalies |
//! | `values` | what is known about each value, and the anomalies of returned entries |
//! | `finals` | the anomalies that final reads and polls show |
//! | `report` | the verdict as text and JSON |
//!
//! References: Jepsen's `jepsen.tests.kafka` and `jepsen.checker/set-full`.

mod anomaly;
mod finals;
mod report;
mod values;

pub use anomaly::{Anomaly, Kind};
pub use report::{Report, Verdict};

use crate::models::{NIL, Symbol, Symbols};
use anomaly::Findings;
use std::collections::BTreeMap;

/// Operations in the order of their invocations. No value is appended to the same key twice.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub(crate) operations: Vec<Operation>,
    pub(crate) symbols: Symbols,
}

#[derive(Debug, Clone)]
pub(crate) struct Operation {
    /// The line of the invocation in the file.
    pub line: usize,
    pub call: i64,
    pub key: Symbol,
    pub function: Function,
    /// The value, the replica or the subscriber.
    pub argument: Symbol,
    pub outcome: Outcome,
    /// What a successful operation has returned. An append returns its own entry.
    pub entries: Vec<Entry>,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, strum::Display, strum::EnumString, strum::VariantNames,
)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Function {
    Append,
    Remove,
    Read,
    FinalRead,
    Poll,
    FinalPoll,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ok { ret: i64 },
    Failed,
    Indeterminate,
}

/// Wide enough for signed and unsigned positions of 64 bits.
pub(crate) type Position = i128;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub position: Option<Position>,
    pub value: Symbol,
}

impl History {
    /// Finds the anomalies, with one example of each kind.
    pub fn check(&self) -> Report {
        let mut logs: BTreeMap<Symbol, Vec<&Operation>> = BTreeMap::new();
        for operation in &self.operations {
            logs.entry(operation.key).or_default().push(operation);
        }
        let mut findings = Findings::new(&self.symbols);
        let mut committed = 0;
        for operations in logs.values() {
            let values = values::infer(operations, &mut findings);
            finals::check(operations, &values, &mut findings);
            committed += values.len();
        }
        Report::new(self, committed, findings)
    }

    /// Treats final reads and polls as ordinary ones, for a test that was interrupted while it may
    /// still have been waiting for a replica to catch up.
    pub fn allow_final_lag(&mut self) {
        for operation in &mut self.operations {
            operation.function = match operation.function {
                Function::Read | Function::FinalRead => Function::Read,
                Function::Poll | Function::FinalPoll => Function::Poll,
                write @ (Function::Append | Function::Remove) => write,
            };
        }
    }
}

impl Operation {
    /// Returns the time of the `ok`, if there is one.
    fn ret(&self) -> Option<i64> {
        match self.outcome {
            Outcome::Ok { ret } => Some(ret),
            Outcome::Failed | Outcome::Indeterminate => None,
        }
    }

    /// Returns whether this operation succeeded before `other` was invoked.
    fn precedes(&self, other: &Operation) -> bool {
        self.ret().is_some_and(|ret| ret < other.call)
    }

    fn is_read(&self) -> bool {
        matches!(self.function, Function::Read | Function::FinalRead)
    }

    fn is_poll(&self) -> bool {
        matches!(self.function, Function::Poll | Function::FinalPoll)
    }

    /// Describes the operation without its entries, of which there may be thousands.
    fn describe(&self, symbols: &Symbols) -> String {
        let outcome = match self.outcome {
            Outcome::Ok { .. } => "ok",
            Outcome::Failed => "fail",
            Outcome::Indeterminate => "info",
        };
        let mut text = format!("{outcome} {}", self.function);
        if self.argument != NIL {
            text += &format!(" {}", symbols.name(self.argument));
        }
        if self.key != NIL {
            text += &format!(" (key {})", symbols.name(self.key));
        }
        text
    }
}
