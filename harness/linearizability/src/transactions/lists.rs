//! Infers the order of each list from its reads, and finds the anomalies that are not cycles.

use super::anomaly::{Dependency, Findings, Kind};
use super::{History, Op, Outcome};
use crate::models::Symbol;
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::BTreeMap;

pub(super) struct Lists<'h> {
    /// The lists whose reads agree on a possible order. The others imply no dependencies.
    pub ordered: Vec<List<'h>>,
    /// For each transaction, whether it is known to have committed.
    pub committed: Vec<bool>,
}

pub(super) struct List<'h> {
    history: &'h History,
    pub key: Symbol,
    /// The result of the longest read.
    pub order: &'h [Symbol],
    pub appends: BTreeMap<Symbol, Append>,
    pub reads: Vec<Read<'h>>,
}

pub(super) struct Append {
    pub writer: usize,
    /// The writer's previous element in this list.
    previous: Option<Symbol>,
    /// Whether this is the writer's last element in this list.
    pub is_final: bool,
    pub is_observed: bool,
}

pub(super) struct Read<'h> {
    pub reader: usize,
    result: &'h [Symbol],
    /// The result without the reader's own elements, or `None` if the read is anomalous.
    pub version: Option<&'h [Symbol]>,
    /// Whether the reader's first append to this list comes after the read.
    precedes_update: bool,
}

impl<'h> Lists<'h> {
    pub fn infer(history: &'h History, findings: &mut Findings) -> Lists<'h> {
        let mut lists = BTreeMap::new();
        let mut committed = Vec::new();
        for (index, transaction) in history.transactions.iter().enumerate() {
            committed.push(matches!(transaction.outcome, Outcome::Committed { .. }));
            let mut by_key: BTreeMap<Symbol, Vec<&Op>> = BTreeMap::new();
            for op @ (Op::Append { key, .. } | Op::Read { key, .. }) in &transaction.ops {
                by_key.entry(*key).or_default().push(op);
            }
            for (key, ops) in by_key {
                let list = lists.entry(key).or_insert_with(|| List::new(history, key));
                list.record(index, &ops, findings);
            }
        }
        let mut ordered = Vec::new();
        for mut list in lists.into_values() {
            list.check_versions(findings);
            if list.infer_order(findings) {
                for append in list.appends.values() {
                    committed[append.writer] |= append.is_observed;
                }
                ordered.push(list);
            }
        }
        Lists { ordered, committed }
    }
}

impl<'h> List<'h> {
    fn new(history: &'h History, key: Symbol) -> List<'h> {
        List {
            history,
            key,
            order: &[],
            appends: BTreeMap::new(),
            reads: Vec::new(),
        }
    }

    /// Records one transaction's operations on this list, and checks them against each other.
    fn record(&mut self, transaction: usize, ops: &[&'h Op], findings: &mut Findings) {
        let element = |op: &&Op| match op {
            Op::Append { element, .. } => Some(*element),
            Op::Read { .. } => None,
        };
        let own: Vec<Symbol> = ops.iter().filter_map(element).collect();
        let mut appended = 0;
        for op in ops {
            let (before, after) = own.split_at(appended);
            match op {
                Op::Append { element, .. } => {
                    let append = Append {
                        writer: transaction,
                        previous: before.last().copied(),
                        is_final: after.len() == 1,
                        is_observed: false,
                    };
                    self.appends.insert(*element, append);
                    appended += 1;
                }
                Op::Read { list, .. } => {
                    let future = after.iter().find(|element| list.contains(element));
                    let read = Read {
                        reader: transaction,
                        result: list,
                        version: list.strip_suffix(before).filter(|_| future.is_none()),
                        precedes_update: before.is_empty() && !after.is_empty(),
                    };
                    if read.version.is_none() {
                        self.report(findings, Kind::Internal, &read, None, || match future {
                            Some(element) => format!("before it appended {}", self.name(*element)),
                            None => format!("after it appended {}", self.history.show(before)),
                        });
                    }
                    self.reads.push(read);
                }
            }
        }
    }

    /// Finds intermediate reads, non-repeatable reads and lost updates.
    fn check_versions(&mut self, findings: &mut Findings) {
        let is_repeatable = findings.isolation.constrains(Dependency::ReadWrite);
        let mut updaters = FxHashMap::default();
        for at in 0..self.reads.len() {
            let read = &self.reads[at];
            let Some(version) = read.version else {
                continue;
            };
            if let Some(earlier) = self.reads[..at].last()
                && is_repeatable
                && earlier.reader == read.reader
                && earlier.version.is_some_and(|earlier| earlier != version)
            {
                let why = || format!("after it read {}", self.history.show(earlier.result));
                self.report(findings, Kind::Internal, read, None, why);
            }
            if read.precedes_update {
                let first = *updaters.entry(version).or_insert(read.reader);
                if first != read.reader {
                    let why = || format!("as did T{first}, and then both appended to it");
                    self.report(findings, Kind::LostUpdate, read, Some(first), why);
                }
            }
            if let Some(last) = version.last().and_then(|last| self.appends.get(last))
                && !last.is_final
                && last.writer != read.reader
            {
                let why = || format!("between two appends of T{}", last.writer);
                self.report(findings, Kind::G1b, read, Some(last.writer), why);
                self.reads[at].version = None;
            }
        }
    }

    /// Takes the longest read as the order of the list. Returns whether that order is possible, and
    /// every read is a prefix of it.
    fn infer_order(&mut self, findings: &mut Findings) -> bool {
        let Some(longest) = self.reads.iter().rev().max_by_key(|read| read.result.len()) else {
            return true;
        };
        let mut is_ordered = self.check_elements(longest, findings);
        for read in &self.reads {
            if let Some((own, other)) = read
                .result
                .iter()
                .zip(longest.result)
                .find(|(own, other)| own != other)
            {
                let why = || {
                    let own = self.name(*own);
                    let other = self.name(*other);
                    format!(
                        "but T{} read {other} in the position of {own}",
                        longest.reader
                    )
                };
                self.report(
                    findings,
                    Kind::IncompatibleOrder,
                    read,
                    Some(longest.reader),
                    why,
                );
                self.check_elements(read, findings);
                is_ordered = false;
            }
        }
        self.order = longest.result;
        for element in self.order {
            self.appends
                .entry(*element)
                .and_modify(|append| append.is_observed = true);
        }
        is_ordered
    }

    /// Returns whether the appends of committed transactions can have produced a read's result.
    fn check_elements(&self, read: &Read<'_>, findings: &mut Findings) -> bool {
        let mut seen = FxHashSet::default();
        let mut is_possible = true;
        for &element in read.result {
            let mut report = |kind, writer, problem: &dyn Fn() -> String| {
                let why = || format!("in which {} {}", self.name(element), problem());
                self.report(findings, kind, read, writer, why);
                is_possible = false;
            };
            if !seen.insert(element) {
                report(Kind::Duplicate, None, &|| "occurs twice".into());
            }
            let Some(&Append {
                writer, previous, ..
            }) = self.appends.get(&element)
            else {
                report(Kind::Garbage, None, &|| "is from no transaction".into());
                continue;
            };
            if self.history.transactions[writer].outcome == Outcome::Aborted {
                report(Kind::G1a, Some(writer), &|| {
                    format!("is from T{writer}, which aborted")
                });
            }
            if let Some(previous) = previous.filter(|previous| !seen.contains(previous)) {
                report(Kind::IncompatibleOrder, Some(writer), &|| {
                    let previous = self.name(previous);
                    format!("does not follow {previous}, which T{writer} appended before it")
                });
            }
        }
        is_possible
    }

    /// Reports an anomalous read, which may involve one `other` transaction.
    fn report(
        &self,
        findings: &mut Findings,
        kind: Kind,
        read: &Read<'_>,
        other: Option<usize>,
        why: impl FnOnce() -> String,
    ) {
        let reader = read.reader;
        findings.add(kind, &[reader, other.unwrap_or(reader)], || {
            let key = self.name(self.key);
            let result = self.history.show(read.result);
            format!("T{reader} read key {key} as {result}, {}", why())
        });
    }

    fn name(&self, symbol: Symbol) -> String {
        self.history.symbols.name(symbol)
    }
}
