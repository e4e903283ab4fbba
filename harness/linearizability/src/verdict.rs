//! Verdicts and violations.

/// The result of a linearizability check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// An order that explains the history, and that has been verified by replaying it.
    Valid(Linearization),
    /// No order explains the history.
    Invalid(Box<Violation>),
    /// The check was inconclusive, for this reason.
    Unknown(Inconclusive),
    /// The operation at `index` returns before it is called.
    Malformed {
        /// The position in the history, starting at 0.
        index: usize,
        /// A message for the user.
        reason: String,
    },
}

/// Why a check found a history neither valid nor invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Inconclusive {
    /// The search used up what was left of [`Budget::configurations`](crate::Budget).
    #[error("the search exceeded {limit} configurations")]
    Configurations {
        /// The number of configurations that the search was allowed to visit.
        limit: u64,
    },
    /// The search reached [`Budget::bytes`](crate::Budget).
    #[error("the search exceeded {} MiB", bytes >> 20)]
    Memory {
        /// The limit, not the amount that the search would need.
        bytes: usize,
    },
    /// Too many operations on one object were in flight at the same time.
    #[error("the search cannot handle {operations} concurrent operations")]
    Concurrency {
        /// How many were in flight.
        operations: usize,
    },
    /// The verdict depends on the initial state, which was not specified. The text names the states.
    #[error("{0}")]
    InitialState(String),
    /// No committed transaction contains a read, so no anomaly could have been observed.
    #[error("nothing was checked: no read succeeded; end the test by reading every key")]
    NoReads,
}

impl Verdict {
    /// Returns `valid`, `invalid`, `unknown` or `malformed`.
    pub fn word(&self) -> &'static str {
        match self {
            Verdict::Valid(_) => "valid",
            Verdict::Invalid(_) => "invalid",
            Verdict::Unknown(_) => "unknown",
            Verdict::Malformed { .. } => "malformed",
        }
    }
}

/// An order of the operations that explains a history.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Linearization {
    /// Indices into the history, grouped by object. Indeterminate operations that are not needed
    /// are omitted.
    pub operations: Vec<u32>,
    /// Number of visited configurations (search states); 0 without a search.
    pub visited: u64,
}

/// Why a history is not linearizable. Operations are indices into the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The operation that no order explains. After a search: the earliest return at which every
    /// order fails.
    pub operation: usize,
    /// The other operations in the contradiction, each with its role.
    pub with: Vec<(usize, String)>,
    /// A description of the operation, its outcome, and what the model allows.
    pub reason: String,
    /// The possible states just before the operation, at most 256.
    pub states: Vec<String>,
    /// The number of further states that `states` omits.
    pub states_omitted: usize,
    /// After a search: the number of operations on the object that returned before `operation`.
    pub returned: Option<usize>,
}

/// The role of the operation that produced the state preceding a violation.
pub(super) const PRECEDING_WRITER: &str = "produced the preceding state";

impl Violation {
    /// Returns the operation that produced the preceding state, if a search found one.
    pub fn preceding_writer(&self) -> Option<usize> {
        let left = self.with.iter().find(|(_, part)| part == PRECEDING_WRITER);
        left.map(|(operation, _)| *operation)
    }

    /// Replaces each index of a part of a history with the index in the whole.
    pub(super) fn renumber(&mut self, index_of: impl Fn(usize) -> usize) {
        let with = self.with.iter_mut().map(|(place, _)| place);
        for place in with.chain([&mut self.operation]) {
            *place = index_of(*place);
        }
    }

    /// Creates a violation from conflicting operations. The first one is reported as the culprit.
    pub(super) fn new(operations: &[u32], reason: impl Into<String>) -> Self {
        let (first, others) = operations
            .split_first()
            .expect("a violation has an operation");
        Violation {
            operation: *first as usize,
            with: others
                .iter()
                .map(|at| (*at as usize, "contradicts it".to_owned()))
                .collect(),
            reason: reason.into(),
            states: Vec::new(),
            states_omitted: 0,
            returned: None,
        }
    }
}
