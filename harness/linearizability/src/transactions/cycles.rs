//! Finds short cycles of each forbidden kind.
//!
//! Each kind has a graph of the steps that its cycles may take. The strongly connected components
//! of that graph decide in linear time whether there is a forbidden cycle. Only the search for
//! shorter examples and further kinds has a budget, so the budget never affects the verdict.

use super::History;
use super::anomaly::{Dependency, Findings, Kind};
use super::dependencies::{Graph, Reason};
use petgraph::algo::{astar, kosaraju_scc};
use petgraph::graph::{EdgeReference, NodeIndex};
use petgraph::visit::{EdgeFiltered, EdgeRef};
use rustc_hash::FxHashMap;

/// The search for a kind starts on no further cycle after it has visited this many edges.
const VISITS_MAX: usize = 500_000;

/// The kinds of cycles, each with a dependency that it must contain. It may also contain the
/// dependencies before that one, and the clients' order.
const KINDS: [(Kind, Dependency); 5] = [
    (Kind::G0, Dependency::WriteWrite),
    (Kind::G1c, Dependency::WriteRead),
    (Kind::GSingle, Dependency::ReadWrite),
    (Kind::GNonadjacent, Dependency::ReadWrite),
    (Kind::G2Item, Dependency::ReadWrite),
];

type Edge<'g> = EdgeReference<'g, Reason>;

pub(super) fn find(history: &History, graph: &Graph, findings: &mut Findings) {
    let graph = keep_cyclic_edges(graph);
    // A cycle that needs less of the clients' order violates more levels, so it takes precedence.
    for last in [
        Dependency::ReadWrite,
        Dependency::Process,
        Dependency::Realtime,
    ] {
        if findings.has_cycle() {
            return;
        }
        if !graph.edge_weights().any(|it| it.dependency() == last) && last.is_order() {
            continue;
        }
        for (kind, required) in KINDS {
            if findings.isolation.forbids(kind) {
                let search = Search {
                    history,
                    kind,
                    required,
                    last,
                };
                search.run(&graph, findings);
            }
        }
    }
}

/// The search for one kind of cycle. It may come across more severe kinds.
struct Search<'h> {
    history: &'h History,
    kind: Kind,
    required: Dependency,
    /// The last dependency that a cycle may contain.
    last: Dependency,
}

/// A dependency that leads to the transaction `to`.
struct Step {
    to: usize,
    reason: Reason,
}

impl Search<'_> {
    fn run(&self, graph: &Graph, findings: &mut Findings) {
        let states = keep_cyclic_edges(&self.build_states(graph));
        let is_required = |edge: &Edge<'_>| self.begins(*edge, self.required);
        let mut visits = 0;
        for first in states.edge_references().filter(is_required) {
            if let Some(walk) = self.close(&states, first, &mut visits) {
                self.report(first_loop(&walk), findings);
            }
            if visits > VISITS_MAX {
                return;
            }
        }
    }

    /// Builds a graph with two states for each node. State `2n + 1` is node `n` directly after an
    /// anti-dependency, if the kind does not allow a second one to follow. Otherwise it is `2n`.
    fn build_states(&self, graph: &Graph) -> Graph {
        let mut edges = Vec::new();
        for edge in graph.edge_references() {
            let reason = *edge.weight();
            let dependency = edge.weight().dependency();
            let limit = if dependency.is_order() {
                self.last
            } else {
                self.required
            };
            if dependency > limit {
                continue;
            }
            let state = |node: NodeIndex, odd| NodeIndex::new(2 * node.index() + usize::from(odd));
            let is_restricted = dependency == Dependency::ReadWrite && self.kind != Kind::G2Item;
            let is_from_junction = edge.source().index() >= self.history.transactions.len();
            let to = state(edge.target(), is_restricted);
            edges.push((state(edge.source(), false), to, reason));
            if !is_restricted || is_from_junction {
                edges.push((state(edge.source(), true), to, reason));
            }
        }
        Graph::from_edges(edges)
    }

    /// Returns the transaction of a state, or `None` for a junction.
    fn transaction(&self, state: NodeIndex) -> Option<usize> {
        Some(state.index() / 2).filter(|node| *node < self.history.transactions.len())
    }

    fn begins(&self, edge: Edge<'_>, dependency: Dependency) -> bool {
        edge.weight().dependency() == dependency && self.transaction(edge.source()).is_some()
    }

    /// Returns the shortest closed walk that begins with `first`. Only for G-single can there be
    /// none, because the states do not count anti-dependencies.
    fn close(&self, states: &Graph, first: Edge<'_>, visits: &mut usize) -> Option<Vec<Step>> {
        let is_allowed = |edge: Edge<'_>| {
            self.kind != Kind::GSingle || !self.begins(edge, Dependency::ReadWrite)
        };
        let cost = |edge: Edge<'_>| {
            *visits += 1;
            u32::from(self.transaction(edge.source()).is_some())
        };
        let allowed = EdgeFiltered::from_fn(states, is_allowed);
        let (_, path) = astar(
            &allowed,
            first.target(),
            |state| state == first.source(),
            cost,
            |_| 0,
        )?;
        let rest = path.windows(2).map(|pair| {
            let parallel = states.edges_connecting(pair[0], pair[1]);
            let strongest = parallel.min_by_key(|edge| edge.weight().dependency());
            strongest.expect("a path follows edges")
        });
        let step = |edge: Edge<'_>| {
            Some(Step {
                to: self.transaction(edge.target())?,
                reason: *edge.weight(),
            })
        };
        Some([first].into_iter().chain(rest).filter_map(step).collect())
    }

    fn report(&self, cycle: &[Step], findings: &mut Findings) {
        let mut sources: Vec<usize> = cycle.iter().map(|step| step.to).collect();
        sources.rotate_right(1);
        let dependencies = cycle.iter().map(|step| step.reason.dependency()).collect();
        let explain =
            |(step, from): (&Step, usize)| step.reason.explain(self.history, from, step.to);
        findings.add_cycle(sources.clone(), dependencies, || {
            cycle.iter().zip(sources).map(explain).collect()
        });
    }
}

/// Returns the first simple cycle of a closed walk. A shortest walk revisits a transaction only to
/// leave its restricted state, so the loop in between neither begins nor ends with an
/// anti-dependency, and closing it makes no two of them adjacent.
fn first_loop(walk: &[Step]) -> &[Step] {
    let mut arrivals = FxHashMap::default();
    for (at, step) in walk.iter().enumerate() {
        if let Some(earlier) = arrivals.insert(step.to, at) {
            return &walk[earlier + 1..=at];
        }
    }
    walk
}

/// Returns the graph without the edges that are on no cycle.
fn keep_cyclic_edges(graph: &Graph) -> Graph {
    let mut component = vec![0; graph.node_count()];
    // `tarjan_scc` is recursive, and would overflow the stack on a long history.
    for (number, nodes) in kosaraju_scc(graph).into_iter().enumerate() {
        nodes
            .iter()
            .for_each(|node| component[node.index()] = number);
    }
    Graph::from_edges(
        graph
            .edge_references()
            .filter(|edge| component[edge.source().index()] == component[edge.target().index()])
            .map(|edge| (edge.source(), edge.target(), *edge.weight())),
    )
}
