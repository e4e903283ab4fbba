//! Anomalies, and the isolation levels that forbid them. The names are Elle's.

use std::collections::BTreeMap;
use strum::{Display, EnumIter, EnumString, IntoStaticStr, VariantNames};

/// One example of a kind of anomaly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anomaly {
    /// The classification, without the suffix that [`Anomaly::name`] may add.
    pub kind: Kind,
    /// The indices of the transactions involved. Explanations call transaction 7 `T7`.
    pub transactions: Vec<usize>,
    /// For a cycle: why each transaction precedes the next, and the last precedes the first.
    pub cycle: Vec<Dependency>,
    /// One sentence, or one for each dependency of a cycle.
    pub explanation: Vec<String>,
}

impl Anomaly {
    /// Returns the name of the kind, with a suffix if the cycle relies on the clients' order.
    pub fn name(&self) -> String {
        match self.cycle.iter().max() {
            Some(order) if order.is_order() => format!("{}-{order}", self.kind),
            Some(_) | None => self.kind.to_string(),
        }
    }
}

/// A kind of anomaly. The most severe kinds come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, IntoStaticStr, EnumIter)]
#[strum(serialize_all = "kebab-case")]
pub enum Kind {
    /// A read of an element that was never appended.
    #[strum(serialize = "garbage-read")]
    Garbage,
    /// An append that took effect twice.
    #[strum(serialize = "duplicate-elements")]
    Duplicate,
    /// A list whose elements have no single order.
    IncompatibleOrder,
    /// A cycle of writes.
    #[strum(serialize = "G0")]
    G0,
    /// A read from an aborted transaction.
    #[strum(serialize = "G1a")]
    G1a,
    /// A read of another transaction's intermediate state.
    #[strum(serialize = "G1b")]
    G1b,
    /// A cycle of information flow.
    #[strum(serialize = "G1c")]
    G1c,
    /// A read that contradicts its own transaction.
    Internal,
    /// Two updates of the same version.
    LostUpdate,
    /// A cycle with one anti-dependency.
    #[strum(serialize = "G-single")]
    GSingle,
    /// A cycle with several anti-dependencies, no two of them adjacent.
    #[strum(serialize = "G-nonadjacent")]
    GNonadjacent,
    /// A cycle with adjacent anti-dependencies.
    #[strum(serialize = "G2-item")]
    G2Item,
}

impl Kind {
    /// Returns a definition of one line, for readers who do not know Elle's names.
    pub fn definition(self) -> &'static str {
        match self {
            Kind::Garbage => "a read of an element that was never appended",
            Kind::Duplicate => "an append that took effect twice",
            Kind::IncompatibleOrder => "a list whose elements have no single order",
            Kind::G0 => "a cycle of writes",
            Kind::G1a => "a read from an aborted transaction",
            Kind::G1b => "a read of another transaction's intermediate state",
            Kind::G1c => "a cycle of information flow",
            Kind::Internal => "a read that contradicts its own transaction",
            Kind::LostUpdate => "two updates of the same version",
            Kind::GSingle => "a cycle with one anti-dependency",
            Kind::GNonadjacent => "a cycle with several anti-dependencies, no two of them adjacent",
            Kind::G2Item => "a cycle with adjacent anti-dependencies",
        }
    }

    pub(super) fn of_cycle(cycle: &[Dependency]) -> Kind {
        let is_anti = |at: &usize| cycle[at % cycle.len()] == Dependency::ReadWrite;
        let mut anti = (0..cycle.len()).filter(is_anti);
        match anti.clone().count() {
            0 if cycle.contains(&Dependency::WriteRead) => Kind::G1c,
            0 => Kind::G0,
            1 => Kind::GSingle,
            _ if anti.any(|at| is_anti(&(at + 1))) => Kind::G2Item,
            _ => Kind::GNonadjacent,
        }
    }
}

/// Why one transaction must precede another. Each isolation level constrains a prefix of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Dependency {
    /// The second transaction appended to a version that the first wrote.
    #[strum(serialize = "ww")]
    WriteWrite,
    /// The second transaction read a version that the first wrote.
    #[strum(serialize = "wr")]
    WriteRead,
    /// An anti-dependency: the first transaction read a version that lacks the second's append.
    #[strum(serialize = "rw")]
    ReadWrite,
    /// One client ran both transactions, in this order.
    Process,
    /// The first transaction completed before the second began.
    Realtime,
}

impl Dependency {
    /// Returns whether the dependency follows from the order of requests, and not from data.
    pub(super) fn is_order(self) -> bool {
        self >= Dependency::Process
    }
}

/// An isolation level, named as in Elle.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Display,
    IntoStaticStr,
    EnumIter,
    EnumString,
    VariantNames,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Isolation {
    /// Forbids G0, G1 and inconsistent lists, but allows lost updates and read skew.
    ReadCommitted,
    /// Forbids every anomaly except [`Kind::G2Item`], so it allows write skew.
    #[strum(serialize = "snapshot-isolation")]
    Snapshot,
    /// Snapshot isolation in which a transaction sees its client's earlier transactions.
    #[strum(serialize = "strong-session-snapshot-isolation")]
    StrongSessionSnapshot,
    /// Snapshot isolation in which a transaction sees all that committed before it began.
    #[strum(serialize = "strong-snapshot-isolation")]
    StrongSnapshot,
    /// Checked as `Serializable`, from which it differs only for predicate reads.
    RepeatableRead,
    /// The transactions appear to run one at a time, in any order.
    Serializable,
    /// Serializable in an order that preserves the order of each client.
    StrongSessionSerializable,
    /// Serializable in an order that agrees with real time.
    StrictSerializable,
}

impl Isolation {
    pub(super) fn forbids(self, kind: Kind) -> bool {
        kind <= self.limits().0
    }

    pub(super) fn constrains(self, dependency: Dependency) -> bool {
        dependency <= self.limits().1
    }

    /// Returns the last kind that the level forbids, and the last dependency that it constrains.
    fn limits(self) -> (Kind, Dependency) {
        match self {
            Self::ReadCommitted => (Kind::Internal, Dependency::WriteRead),
            Self::Snapshot => (Kind::GNonadjacent, Dependency::ReadWrite),
            Self::StrongSessionSnapshot => (Kind::GNonadjacent, Dependency::Process),
            Self::StrongSnapshot => (Kind::GNonadjacent, Dependency::Realtime),
            // These two differ only for predicate reads.
            Self::RepeatableRead | Self::Serializable => (Kind::G2Item, Dependency::ReadWrite),
            Self::StrongSessionSerializable => (Kind::G2Item, Dependency::Process),
            Self::StrictSerializable => (Kind::G2Item, Dependency::Realtime),
        }
    }
}

/// The smallest example so far of each forbidden kind of anomaly.
pub(super) struct Findings {
    pub isolation: Isolation,
    examples: BTreeMap<Kind, Anomaly>,
}

impl Findings {
    pub fn new(isolation: Isolation) -> Findings {
        Findings {
            isolation,
            examples: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, kind: Kind, transactions: &[usize], explain: impl FnOnce() -> String) {
        let mut transactions = transactions.to_vec();
        transactions.dedup();
        self.keep(kind, transactions, Vec::new(), || vec![explain()]);
    }

    pub fn add_cycle(
        &mut self,
        transactions: Vec<usize>,
        cycle: Vec<Dependency>,
        explain: impl FnOnce() -> Vec<String>,
    ) {
        self.keep(Kind::of_cycle(&cycle), transactions, cycle, explain);
    }

    fn keep(
        &mut self,
        kind: Kind,
        transactions: Vec<usize>,
        cycle: Vec<Dependency>,
        explain: impl FnOnce() -> Vec<String>,
    ) {
        let is_larger = |known: &Anomaly| known.transactions.len() > transactions.len();
        if self.isolation.forbids(kind) && self.examples.get(&kind).is_none_or(is_larger) {
            let anomaly = Anomaly {
                kind,
                transactions,
                cycle,
                explanation: explain(),
            };
            self.examples.insert(kind, anomaly);
        }
    }

    pub fn has_cycle(&self) -> bool {
        self.examples.values().any(|it| !it.cycle.is_empty())
    }

    pub fn into_anomalies(self) -> Vec<Anomaly> {
        self.examples.into_values().collect()
    }
}
