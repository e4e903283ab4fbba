//! Verdicts, properties and violations.

/// Declares the properties: number, name, and what must hold.
macro_rules! properties {
    ($($variant:ident = $code:literal $name:literal $promise:literal)*) => {
        /// Linearizability, or one of ZooKeeper's guarantees for registers.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Property { $(#[doc = $promise] $variant,)* }

        impl Property {
            /// Returns the property's number, which is empty for linearizability.
            pub fn code(self) -> &'static str {
                match self { $(Property::$variant => $code,)* }
            }

            pub fn name(self) -> &'static str {
                match self { $(Property::$variant => $name,)* }
            }

            pub fn promise(self) -> &'static str {
                match self { $(Property::$variant => $promise,)* }
            }
        }
    };
}

properties! {
    Linearizability = "" "linearizability"
        "All operations have a total order that respects real time and explains every response."
    LinearizableWrites = "P1" "linearizable-writes"
        "All writes have a total order that respects real time, and replaying it yields every response."
    ConditionalWrites = "P2" "conditional-writes"
        "A compare-and-set succeeds if and only if the register has the expected value."
    SessionFifo = "P3" "session-fifo"
        "A client's requests take effect in the order in which it sent them."
    ReadYourWrites = "P4" "read-your-writes"
        "A client's read sees every write that it sent before."
    MonotonicReads = "P5" "monotonic-reads"
        "A client never sees an older state than one that it has already seen."
    OneOrder = "P6" "one-order"
        "All clients see prefixes of the same order of writes, over all keys together."
    NoFutureReads = "P7" "no-future-reads"
        "No value is read before its write is invoked."
    ReplicasAgree = "P18" "replicas-agree"
        "All reads at the same zxid see the same state."
    ZxidSanity = "P19" "zxid-sanity"
        "Every transaction has a unique zxid."
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// An order that explains the history. For linearizability it has been replayed.
    Valid(Linearization),
    Invalid(Box<Violation>),
    /// The check was inconclusive, for this reason.
    Unknown(String),
    /// An operation contradicts itself.
    Malformed {
        index: usize,
        reason: String,
    },
}

impl Verdict {
    pub fn word(&self) -> &'static str {
        match self {
            Verdict::Valid(_) => "valid",
            Verdict::Invalid(_) => "invalid",
            Verdict::Unknown(_) => "unknown",
            Verdict::Malformed { .. } => "malformed",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Linearization {
    /// Indices into the history, grouped by object. Indeterminate operations that are not needed
    /// are omitted.
    pub operations: Vec<u32>,
    /// Number of visited configurations; 0 without a search.
    pub visited: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub property: Property,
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
    pub states_left: usize,
    /// After a search: the number of operations on the object that had returned by then.
    pub returned: Option<usize>,
}

/// The role of the operation that produced the state preceding a violation.
pub(super) const LEFT_STATE: &str = "produced the preceding state";

impl Violation {
    /// Returns the operation that produced the preceding state, if a search found one.
    pub fn left_by(&self) -> Option<usize> {
        let mut with = self.with.iter();
        let left = with.find(|(_, part)| part == LEFT_STATE);
        left.map(|(operation, _)| *operation)
    }

    /// Creates a violation from conflicting operations. The first one is reported as the culprit.
    pub(super) fn new(property: Property, operations: &[u32], reason: impl Into<String>) -> Self {
        let (first, others) = operations
            .split_first()
            .expect("a violation has an operation");
        let others = others
            .iter()
            .map(|at| (*at as usize, "contradicts it".to_owned()));
        Violation {
            property,
            operation: *first as usize,
            with: others.collect(),
            reason: reason.into(),
            states: Vec::new(),
            states_left: 0,
            returned: None,
        }
    }
}
