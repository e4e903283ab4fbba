//! The properties P1 to P20 (`docs/sim/checker.md`).

/// Declares the properties: number, name, and what must hold.
macro_rules! properties {
    ($($variant:ident = $code:literal, $name:literal, $definition:literal;)*) => {
        /// A property of `docs/sim/checker.md`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Property { $(#[doc = $definition] $variant,)* }

        impl Property {
            /// Every property, in order.
            pub const ALL: [Property; 20] = [$(Property::$variant,)*];

            pub fn code(self) -> &'static str {
                match self { $(Property::$variant => $code,)* }
            }

            pub fn name(self) -> &'static str {
                match self { $(Property::$variant => $name,)* }
            }

            /// Returns the definition of the property.
            pub fn definition(self) -> &'static str {
                match self { $(Property::$variant => $definition,)* }
            }
        }
    };
}

properties! {
    LinearizableWrites = "P1", "linearizable-writes",
        "Writes are linearizable: one total order explains every response. A write sent after another one completed comes later in that order.";
    ConditionalWrites = "P2", "conditional-writes",
        "A write or delete with an expected version succeeds if and only if the node has that version.";
    SessionFifo = "P3", "session-fifo",
        "The requests of a session take effect, and complete, in the order sent.";
    ReadYourWrites = "P4", "read-your-writes",
        "A read sees all earlier writes of its session.";
    MonotonicReads = "P5", "monotonic-reads",
        "A session never sees an older state than before, on any server.";
    OneOrder = "P6", "one-order",
        "All sessions see the writes to all paths in the same order.";
    NoFutureReads = "P7", "no-future-reads",
        "A read returns only data that a client had previously sent in a write.";
    SyncThenRead = "P8", "stale-after-sync",
        "A read after a sync sees every write that completed before the sync was sent.";
    Durability = "P9", "durability",
        "An acknowledged write is never lost.";
    WatchBeforeData = "P10", "watch-before-data",
        "A client gets the notification of a change before it sees the change or anything later.";
    WatchOneShot = "P11", "watch-one-shot",
        "A one-shot watch delivers one notification; a persistent watch delivers one for each change.";
    WatchNotSpurious = "P12", "watch-not-spurious",
        "Each notification matches a registered watch and a change of the reported type. Notifications arrive in the order of the changes.";
    EphemeralsEnd = "P13", "ephemerals-end-with-session",
        "The end of a session deletes all its ephemeral nodes atomically, and no request of the session takes effect later.";
    NoEarlyExpiry = "P14", "no-early-expiry",
        "A session expires only after the servers have received nothing from it for its timeout.";
    SequentialNames = "P15", "sequential-names",
        "The number in a sequential name is the number of children previously created under the parent.";
    MultiAtomic = "P16", "multi-atomic",
        "A multi is atomic: either all of its parts take effect at one zxid, or none does.";
    StatArithmetic = "P17", "stat-arithmetic",
        "Every field of a Stat, and the number of a node's descendants, follows from the writes.";
    ReplicasAgree = "P18", "replicas-agree",
        "Two servers at the same zxid return the same data and Stat.";
    ZxidSanity = "P19", "zxid-sanity",
        "Each transaction has its own zxid, and none has the first zxid of an epoch (counter 0).";
    AccessControl = "P20", "access-control",
        "ACLs determine what a client may read, write and be notified of, and nothing else is rejected for lack of permission.";
}
