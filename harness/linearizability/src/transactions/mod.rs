//! Checks the isolation of transactions that read lists and append unique elements to them.
//!
//! A read of a list shows the order of all earlier appends, so the dependencies between
//! transactions can be inferred without a search. An isolation level forbids certain cycles of
//! dependencies.
//!
//! An indeterminate transaction counts as committed if a committed transaction has read one of its
//! elements, and as aborted otherwise. Its reads and the time of its commit are unknown.
//!
//! ```
//! use gamekeeper_linearizability::formats::{FormatError, Parsed, Settings, read};
//! use gamekeeper_linearizability::transactions::{Isolation, Verdict};
//!
//! let write_skew = b"
//!     {:process 0, :type :invoke, :f :txn, :value [[:r :x] [:append :y 1]]}
//!     {:process 1, :type :invoke, :f :txn, :value [[:r :y] [:append :x 2]]}
//!     {:process 0, :type :ok, :f :txn, :value [[:r :x []] [:append :y 1]]}
//!     {:process 1, :type :ok, :f :txn, :value [[:r :y []] [:append :x 2]]}";
//! let Parsed::Transactions(history) = read(write_skew, &Settings::default())? else {
//!     panic!("expected transactions");
//! };
//! let report = history.clone().check(Isolation::Snapshot);
//! assert!(matches!(report.verdict(), Verdict::Valid));
//! let report = history.check(Isolation::Serializable);
//! assert_eq!(report.anomalies[0].name(), "G2-item");
//! # Ok::<(), FormatError>(())
//! ```
//!
//! | module | contents |
//! |---|---|
//! | `anomaly` | anomalies, and the levels that forbid them |
//! | `lists` | the order of each list, and the anomalies that are not cycles |
//! | `dependencies` | the dependency graph |
//! | `cycles` | the search for cycles |
//! | `report` | the verdict as text and JSON |
//!
//! References: Kingsbury and Alvaro, *Elle: Inferring Isolation Anomalies from Experimental
//! Observations* (2020); Adya, *Weak Consistency* (1999), for the anomalies; Cerone and Gotsman,
//! *Analysing Snapshot Isolation* (2016), for G-nonadjacent.

mod anomaly;
mod cycles;
mod dependencies;
mod lists;
mod report;

pub use anomaly::{Anomaly, Dependency, Isolation, Kind};
pub use report::{Report, Verdict};

use crate::models::{Symbol, Symbols};
use anomaly::Findings;
use lists::Lists;

/// Maximum number of elements shown at the end of a list.
const ELEMENTS_SHOWN_MAX: usize = 6;

/// Transactions in the order of their invocations. No element is appended to the same key twice.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub(crate) transactions: Vec<Transaction>,
    pub(crate) symbols: Symbols,
}

#[derive(Debug, Clone)]
pub(crate) struct Transaction {
    /// The line of the invocation in the file.
    pub line: usize,
    pub process: u32,
    pub call: i64,
    pub outcome: Outcome,
    /// Includes reads only if the outcome is `Committed`.
    pub ops: Vec<Op>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Committed { ret: i64 },
    Aborted,
    Indeterminate,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Op {
    Append { key: Symbol, element: Symbol },
    Read { key: Symbol, list: Vec<Symbol> },
}

impl History {
    /// Finds the anomalies that `isolation` forbids, with one example of each kind.
    pub fn check(self, isolation: Isolation) -> Report {
        let mut findings = Findings::new(isolation);
        let lists = Lists::infer(&self, &mut findings);
        let graph = dependencies::infer(&self, &lists, isolation);
        cycles::find(&self, &graph, &mut findings);
        Report {
            isolation,
            anomalies: findings.into_anomalies(),
            history: self,
        }
    }

    /// Returns the line on which a transaction is invoked.
    pub fn line(&self, transaction: usize) -> usize {
        self.transactions[transaction].line
    }

    /// Describes a transaction with its process, outcome and operations.
    pub fn describe(&self, index: usize) -> String {
        let name = |symbol: &Symbol| self.symbols.name(*symbol);
        let describe = |op: &Op| match op {
            Op::Append { key, element } => format!("[append {} {}]", name(key), name(element)),
            Op::Read { key, list } => format!("[r {} {}]", name(key), self.show(list)),
        };
        let transaction = &self.transactions[index];
        let outcome = match transaction.outcome {
            Outcome::Committed { .. } => "ok",
            Outcome::Aborted => "fail",
            Outcome::Indeterminate => "info",
        };
        let ops: Vec<String> = transaction.ops.iter().map(describe).collect();
        format!(
            "T{index} of process {}: {outcome} {}",
            transaction.process,
            ops.join(" ")
        )
    }

    fn show(&self, list: &[Symbol]) -> String {
        let (omitted, shown) = list.split_at(list.len().saturating_sub(ELEMENTS_SHOWN_MAX));
        let shown: Vec<String> = shown.iter().map(|it| self.symbols.name(*it)).collect();
        let ellipsis = if omitted.is_empty() { "" } else { "… " };
        format!("[{ellipsis}{}]", shown.join(" "))
    }
}
