//! The anomalies of a log.

use super::Operation;
use crate::models::{Symbol, Symbols};
use rustc_hash::FxHashSet;
use std::collections::BTreeMap;

/// Maximum number of entries that the description of a cited operation shows.
const ENTRIES_SHOWN_MAX: usize = 4;

/// A kind of anomaly. Causes come before their usual effects: for example, a log that has lost a
/// value then reuses its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display)]
#[strum(serialize_all = "kebab-case")]
pub enum Kind {
    /// A value was returned although its append had failed or not begun.
    Unexpected,
    /// A committed value is in no replica's final read.
    Lost,
    /// One position has two values.
    DivergentPosition,
    /// A value is stored twice.
    Duplicated,
    /// A later value has a lower position.
    Reordered,
    /// A final read has a value whose removal was acknowledged.
    Resurrected,
    /// A replica's final read lacks a value that another replica has.
    Divergent,
    /// A subscriber has not received a committed value.
    Undelivered,
}

impl Kind {
    /// Returns a definition of one line.
    pub fn definition(self) -> &'static str {
        match self {
            Kind::Unexpected => "a value was returned although its append had failed or not begun",
            Kind::Lost => "a committed value is in no replica's final read",
            Kind::DivergentPosition => "one position has two values",
            Kind::Duplicated => "a value is stored twice",
            Kind::Reordered => "a later value has a lower position",
            Kind::Resurrected => "a final read has a value whose removal was acknowledged",
            Kind::Divergent => "a replica's final read lacks a value that another replica has",
            Kind::Undelivered => "a subscriber has not received a committed value",
        }
    }
}

/// All occurrences of one kind of anomaly.
#[derive(Debug, Clone)]
pub struct Anomaly {
    /// The guarantee that was violated. [`Kind::definition`] puts it into words.
    pub kind: Kind,
    /// The affected values, as they were written in the file.
    pub values: Vec<String>,
    /// The operations that show the anomaly for the first value, in the order of their invocations.
    /// Each has the line of its invocation, and a description.
    pub records: Vec<(usize, String)>,
}

impl Anomaly {
    /// Returns the number of affected values, and the first few.
    pub fn extent(&self) -> String {
        const SHOWN_MAX: usize = 8;
        let count = self.values.len();
        let shown = self.values[..count.min(SHOWN_MAX)].join(", ");
        let plural = if count == 1 { "" } else { "s" };
        let ellipsis = if count > SHOWN_MAX { ", …" } else { "" };
        format!("affects {count} value{plural}: {shown}{ellipsis}")
    }
}

/// Collects the anomalies, and what could not be checked.
pub(super) struct Findings<'a> {
    symbols: &'a Symbols,
    /// The keys and values that each anomaly lists.
    listed: BTreeMap<Kind, FxHashSet<(Symbol, Symbol)>>,
    pub anomalies: BTreeMap<Kind, Anomaly>,
    /// The first reason why the history could hide an anomaly.
    pub unchecked: Option<String>,
}

impl<'a> Findings<'a> {
    pub fn new(symbols: &'a Symbols) -> Self {
        Findings {
            symbols,
            listed: BTreeMap::new(),
            anomalies: BTreeMap::new(),
            unchecked: None,
        }
    }

    /// Records an anomaly of the first of `values`, which `operations` show.
    pub fn add(&mut self, kind: Kind, values: &[Symbol], operations: &[&Operation]) {
        let listed = self.listed.entry(kind).or_default();
        if !listed.insert((operations[0].key, values[0])) {
            return;
        }
        let anomaly = self.anomalies.entry(kind).or_insert_with(|| {
            let mut operations = operations.to_vec();
            operations.sort_by_key(|it| (it.call, it.line));
            operations.dedup_by(|a, b| std::ptr::eq(*a, *b));
            let record = |it: &Operation| (it.line, cite(it, values, self.symbols));
            Anomaly {
                kind,
                values: Vec::new(),
                records: operations.into_iter().map(record).collect(),
            }
        });
        anomaly.values.push(self.symbols.name(values[0]));
    }

    /// Records that the history could hide an anomaly. `problem` continues a sentence whose subject
    /// is `operation`.
    pub fn add_unchecked(&mut self, operation: &Operation, problem: &str) {
        self.unchecked.get_or_insert_with(|| {
            let description = operation.describe(self.symbols);
            format!("line {} ({description}) {problem}", operation.line)
        });
    }
}

/// Describes an operation with what it has returned of `values`.
fn cite(operation: &Operation, values: &[Symbol], symbols: &Symbols) -> String {
    let description = operation.describe(symbols);
    if !operation.is_read() && !operation.is_poll() {
        return match operation.entries.first().and_then(|it| it.position) {
            Some(position) => format!("{description} at position {position}"),
            None => description,
        };
    }
    let entries: Vec<String> = operation
        .entries
        .iter()
        .filter(|entry| values.contains(&entry.value))
        .take(ENTRIES_SHOWN_MAX)
        .map(|entry| match entry.position {
            Some(position) => format!("{} at position {position}", symbols.name(entry.value)),
            None => symbols.name(entry.value),
        })
        .collect();
    if entries.is_empty() {
        format!("{description} lacks {}", symbols.name(values[0]))
    } else {
        format!("{description} has {}", entries.join(", then "))
    }
}
