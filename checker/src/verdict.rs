//! The verdict, and violations.

use crate::evaluations::Evaluations;
use crate::explain::describe::plain;
pub use crate::explain::describe::record as describe;
use crate::history::World;
pub use crate::property::Property;
use strum::IntoStaticStr;

/// Why a history is not ZooKeeper-consistent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub property: Property,
    /// The records that contradict each other, each as its index and its description.
    pub records: Vec<(usize, String)>,
    /// The node and its parent before the request; empty if the tree is not involved.
    pub state_before: String,
    pub reason: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let code = self.property.code();
        let name = self.property.name();
        write!(f, "{code} {name}: {}", plain(&self.reason))?;
        for (index, words) in &self.records {
            write!(f, "\n  record {}: {words}", index + 1)?;
        }
        if self.state_before.is_empty() {
            Ok(())
        } else {
            write!(f, "\n  before: {}", plain(&self.state_before))
        }
    }
}

/// The violations caused by one known bug of Apache ZooKeeper (`docs/sim/recording.md`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownBug {
    /// What the servers do wrong.
    pub cause: &'static str,
    pub count: usize,
    pub first: Violation,
}

impl KnownBug {
    /// Adds a violation to the count of the known bug that caused it.
    pub(crate) fn add(bugs: &mut Vec<KnownBug>, cause: &'static str, violation: Violation) {
        match bugs.iter_mut().find(|bug| bug.cause == cause) {
            Some(bug) => bug.count += 1,
            None => bugs.push(KnownBug {
                cause,
                count: 1,
                first: violation,
            }),
        }
    }
}

/// What a valid verdict covers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Summary {
    pub requests: usize,
    /// Completed writes.
    pub transactions: usize,
    pub reads: usize,
    /// Writes without a reply.
    pub indeterminate: usize,
    /// Writes without a reply, and session ends, that took effect.
    pub resolved: usize,
    pub notifications: usize,
    pub sessions: usize,
    /// Violations that do not count, unless [`Options::strict`](crate::Options::strict) is set.
    pub known_bugs: Vec<KnownBug>,
    /// `Open` if unrecorded clients may have written too. There is then no complete order of
    /// writes, and a valid verdict means only that each response could be explained by some
    /// unrecorded writes.
    pub world: World,
    /// A property has held only if it was evaluated. The counts of an open history are lower
    /// bounds, because the rules that replace the tree are not counted.
    pub evaluations: Box<Evaluations>,
}

/// [`Verdict::Valid`] means that one order of all writes, and a prefix of it for each read, explain
/// every response.
#[derive(Debug, Clone, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Verdict {
    Valid(Summary),
    Invalid(Box<Violation>),
    /// The check was inconclusive, for this reason.
    Unknown(String),
    /// A record contradicts what a recorder can have observed (a reply without a request, time
    /// running backwards). The recorder is wrong, not the service.
    Malformed {
        record: usize,
        reason: String,
    },
}

impl Verdict {
    /// One word: `valid`, `invalid`, `unknown`, `malformed`.
    pub fn word(&self) -> &'static str {
        self.into()
    }

    /// The violated property.
    pub fn property(&self) -> Option<Property> {
        match self {
            Verdict::Invalid(violation) => Some(violation.property),
            Verdict::Valid(_) | Verdict::Unknown(_) | Verdict::Malformed { .. } => None,
        }
    }
}

impl std::fmt::Display for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let writes = self.transactions;
        let reads = self.reads;
        let sessions = self.sessions;
        match (self.world, self.indeterminate, self.resolved) {
            (World::Open, ..) => write!(
                f,
                "unrecorded clients may also have written; no contradiction in {writes} transactions, {reads} reads and {} notifications of {sessions} sessions",
                self.notifications
            ),
            (World::Closed, 0, 0) => write!(
                f,
                "{writes} transactions and {reads} reads of {sessions} sessions in one order"
            ),
            (World::Closed, indeterminate, resolved) => write!(
                f,
                "{writes} transactions and {reads} reads of {sessions} sessions in one order; {indeterminate} indeterminate writes; the order includes {resolved} changes without a response, such as these writes or session expiries"
            ),
        }?;
        for bug in &self.known_bugs {
            let times = match bug.count {
                1 => "once".to_string(),
                count => format!("{count} times"),
            };
            let code = bug.first.property.code();
            let cause = bug.cause;
            write!(
                f,
                "\n  known bug of Apache ZooKeeper, {times}: {code}, {cause}"
            )?;
            if let Some((index, words)) = bug.first.records.last() {
                write!(f, "\n    first at record {}: {words}", index + 1)?;
            }
        }
        Ok(())
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Verdict::Valid(summary) => write!(f, "valid: {summary}"),
            Verdict::Invalid(violation) => write!(f, "invalid: {violation}"),
            Verdict::Unknown(reason) => write!(f, "unknown: {reason}"),
            Verdict::Malformed { record, reason } => {
                write!(f, "malformed: record {}: {reason}", record + 1)
            }
        }
    }
}
