//! The graph of dependencies between committed transactions.
//!
//! The first nodes are the transactions. The others are *junctions*, which keep the graph linear in
//! the size of the history where many transactions all precede many others. A path from one
//! transaction through junctions to another is one dependency, and its last edge has the reason.

use super::anomaly::{Dependency, Isolation};
use super::lists::{List, Lists};
use super::{History, Outcome};
use crate::models::Symbol;
use petgraph::graph::{DiGraph, NodeIndex};
use std::collections::BTreeMap;

pub(super) type Graph = DiGraph<(), Reason>;

/// The evidence that one transaction precedes another.
#[derive(Debug, Clone, Copy)]
pub(super) enum Reason {
    Overwritten {
        key: Symbol,
        earlier: Symbol,
        later: Symbol,
    },
    Observed {
        key: Symbol,
        element: Symbol,
    },
    Missed {
        key: Symbol,
        element: Symbol,
    },
    Process,
    Realtime,
}

impl Reason {
    pub fn dependency(self) -> Dependency {
        match self {
            Reason::Overwritten { .. } => Dependency::WriteWrite,
            Reason::Observed { .. } => Dependency::WriteRead,
            Reason::Missed { .. } => Dependency::ReadWrite,
            Reason::Process => Dependency::Process,
            Reason::Realtime => Dependency::Realtime,
        }
    }

    pub fn explain(self, history: &History, from: usize, to: usize) -> String {
        let name = |symbol| history.symbols.name(symbol);
        let why = match self {
            Reason::Overwritten {
                key,
                earlier,
                later,
            } => {
                let [key, earlier, later] = [key, earlier, later].map(name);
                format!("T{to} appended {later} to key {key} after T{from} appended {earlier}")
            }
            Reason::Observed { key, element } => {
                let [key, element] = [key, element].map(name);
                format!("T{to} read T{from}'s append of {element} to key {key}")
            }
            Reason::Missed { key, element } => {
                let [key, element] = [key, element].map(name);
                format!("T{from} read key {key} without T{to}'s append of {element}")
            }
            Reason::Process => format!("the same process ran T{from} and then T{to}"),
            Reason::Realtime => format!("T{from} completed before T{to} was invoked"),
        };
        format!("T{from} -{}-> T{to}: {why}", self.dependency())
    }
}

/// Builds the graph of the dependencies that `isolation` constrains.
pub(super) fn infer(history: &History, lists: &Lists<'_>, isolation: Isolation) -> Graph {
    let mut builder = Builder {
        graph: Graph::new(),
        committed: &lists.committed,
        isolation,
    };
    for _ in &history.transactions {
        builder.add_node();
    }
    for list in &lists.ordered {
        builder.add_observed(list);
        builder.add_unobserved(list);
    }
    builder.add_process_order(history);
    builder.add_realtime_order(history);
    builder.graph
}

struct Builder<'a> {
    graph: Graph,
    committed: &'a [bool],
    isolation: Isolation,
}

impl Builder<'_> {
    fn add_node(&mut self) -> usize {
        self.graph.add_node(()).index()
    }

    fn add_edge(&mut self, from: usize, to: usize, reason: Reason) {
        if from != to && self.isolation.constrains(reason.dependency()) {
            self.graph
                .add_edge(NodeIndex::new(from), NodeIndex::new(to), reason);
        }
    }

    fn add_observed(&mut self, list: &List<'_>) {
        let key = list.key;
        let writer = |element| list.appends[&element].writer;
        for (&earlier, &later) in list.order.iter().zip(list.order.iter().skip(1)) {
            let reason = Reason::Overwritten {
                key,
                earlier,
                later,
            };
            self.add_edge(writer(earlier), writer(later), reason);
        }
        for read in &list.reads {
            let Some(version) = read.version else {
                continue;
            };
            if let Some(&element) = version.last() {
                self.add_edge(
                    writer(element),
                    read.reader,
                    Reason::Observed { key, element },
                );
            }
            if let Some(&element) = list.order.get(version.len()) {
                self.add_edge(
                    read.reader,
                    writer(element),
                    Reason::Missed { key, element },
                );
            }
        }
    }

    /// Orders the committed appends that no read has returned after all reads of the list, and
    /// after all other appends. Their order among themselves is unknown.
    fn add_unobserved(&mut self, list: &List<'_>) {
        let key = list.key;
        let missed = |element| Reason::Missed { key, element };
        let writers: BTreeMap<usize, Symbol> = list
            .appends
            .iter()
            .filter(|(_, it)| it.is_final && !it.is_observed && self.committed[it.writer])
            .map(|(element, append)| (append.writer, *element))
            .collect();
        let Some(&any_element) = writers.values().next() else {
            return;
        };
        let (updaters, readers): (Vec<usize>, Vec<usize>) = list
            .reads
            .iter()
            .filter(|read| read.version == Some(list.order))
            .map(|read| read.reader)
            .partition(|reader| writers.contains_key(reader));
        let junction = self.add_node();
        for reader in readers {
            self.add_edge(reader, junction, missed(any_element));
        }
        for (&writer, &later) in &writers {
            self.add_edge(junction, writer, missed(later));
            if let Some(&earlier) = list.order.last() {
                let reason = Reason::Overwritten {
                    key,
                    earlier,
                    later,
                };
                self.add_edge(list.appends[&earlier].writer, writer, reason);
            }
            // The junction would lead an updater back to itself. A second updater needs no edges,
            // because it has been reported as a lost update.
            if let Some(&updater) = updaters.first() {
                self.add_edge(updater, writer, missed(later));
            }
        }
    }

    /// Orders each transaction after its process's last acknowledged commit. An indeterminate
    /// transaction precedes nothing, because it may commit at any later time.
    fn add_process_order(&mut self, history: &History) {
        let mut latest = BTreeMap::new();
        for (index, transaction) in history.transactions.iter().enumerate() {
            if let Some(&previous) = latest.get(&transaction.process) {
                self.add_edge(previous, index, Reason::Process);
            }
            if let Outcome::Committed { .. } = transaction.outcome {
                latest.insert(transaction.process, index);
            }
        }
    }

    /// Adds a chain with one junction for each invocation. An acknowledged commit leads to the
    /// junction of the next invocation.
    fn add_realtime_order(&mut self, history: &History) {
        let transactions = &history.transactions;
        let junctions: Vec<usize> = transactions.iter().map(|_| self.add_node()).collect();
        for pair in junctions.windows(2) {
            self.add_edge(pair[0], pair[1], Reason::Realtime);
        }
        for (index, transaction) in transactions.iter().enumerate() {
            self.add_edge(junctions[index], index, Reason::Realtime);
            if let Outcome::Committed { ret } = transaction.outcome
                && let Some(&next) =
                    junctions.get(transactions.partition_point(|it| it.call <= ret))
            {
                self.add_edge(index, next, Reason::Realtime);
            }
        }
    }
}
