//! A recorded history: what every client sent and received, and when.
//!
//! The records are in the order in which the recorder observed them, not sorted by zxid. In a
//! correct recording the times of one process never decrease, and its records are in the order in
//! which that client sent and received.
//!
//! | module | contains |
//! |---|---|
//! | `op`, `value` | requests, responses and data |
//! | `read`, `line` | JSON lines to records |
//! | `write` | records to JSON lines |
//!
//! Spec: `docs/internals/formats.md`. The shape of a line follows Jepsen's (invoke, ok, fail,
//! info).

mod line;
mod op;
mod read;
mod value;
mod write;

use serde::{Deserialize, Serialize};
use std::sync::Arc;
use strum::{EnumString, FromRepr, IntoStaticStr};

pub(crate) use op::is_selected_by;
pub use op::{
    Acl, ErrorCode, Identity, Op, Reply, ServerDeletion, Stat, SubReply, WatchKind, WatchMode,
    digest_identity,
};
pub use read::{Entry, LINE_BYTES_MAX, ReadError, Reader, read};
pub use value::Value;
pub use write::{Writer, write};

/// A reference-counted path or child name.
pub type Path = Arc<str>;

/// The version of the format that this crate reads and writes.
pub const FORMAT_VERSION: u32 = 1;

/// A whole history in memory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct History {
    pub header: Header,
    /// The records, in the order in which the recorder observed them.
    pub records: Vec<Record>,
    /// The servers' transaction log, if it was imported. It shows the outcome of indeterminate
    /// writes, which are writes for which the client received no response.
    pub txns: Vec<Txn>,
}

impl History {
    /// An empty history.
    pub fn new(header: Header) -> Self {
        History {
            header,
            ..History::default()
        }
    }

    /// True if the service is Gamekeeper, and its log shows a session that closed in batches.
    pub fn has_batched_close(&self) -> bool {
        let is_batch = |txn: &Txn| matches!(txn.kind, TxnKind::CloseBatch(_));
        self.header.sync == SyncGuarantee::Quorum && self.txns.iter().any(is_batch)
    }

    /// True if [`History::txns`] has every committed transaction, according to the header.
    pub fn has_complete_log(&self) -> bool {
        self.header.txns == Some(self.txns.len() as u64)
    }

    /// Appends a record of `body`, which client `process` observed at `time` (nanoseconds since the
    /// start of the recording). Records must be appended in the order of observation.
    pub fn push(&mut self, process: u32, time: u64, body: Body) {
        let server = None;
        self.records.push(Record {
            process,
            time,
            server,
            body,
        });
    }

    /// Like [`History::push`], but also records the server that the client is connected to.
    pub fn push_at(&mut self, process: u32, time: u64, server: u32, body: Body) {
        self.records.push(Record {
            process,
            time,
            server: Some(server),
            body,
        });
    }
}

/// Properties of a whole history; the first line of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Header {
    /// Maximum error of the recorded times, in nanoseconds; 0 if one process recorded them all.
    pub clock_error_ns: u64,
    pub world: World,
    pub sync: SyncGuarantee,
    pub tick_ms: u64,
    /// Number of ticks for which a follower may be unresponsive before its leader drops it.
    pub sync_limit: u64,
    /// Smallest session timeout that the servers grant.
    pub timeout_ms_min: u64,
    /// Largest session timeout that the servers grant.
    pub timeout_ms_max: u64,
    /// How much faster a server's clock may run than the recorder's, in parts per million. This is
    /// the tolerance for early expiry (P14).
    pub clock_drift_ppm: u64,
    /// How long servers keep a container that never had a child; 0 means forever
    /// (`znode.container.maxNeverUsedIntervalMs`).
    #[serde(skip_serializing_if = "is_default")]
    pub container_unused_ms: u64,
    /// The last time at which a leader was short of disk space, in nanoseconds; 0 if none ever was.
    /// A write that grows the data and was sent up to that time may fail with QuotaExceeded.
    #[serde(skip_serializing_if = "is_default")]
    pub low_disk_until_ns: u64,
    pub start: Start,
    /// The number of committed transactions, if the recorder wrote all of them to
    /// [`History::txns`]. A file that contains fewer transactions has been truncated.
    #[serde(skip_serializing_if = "is_default")]
    pub txns: Option<u64>,
    /// Pairs of a process and the first process of the same client. Only reports use them.
    #[serde(skip_serializing_if = "is_default")]
    pub same_client: Vec<(u32, u32)>,
}

impl Header {
    /// Returns how far apart two recorded times must be for their order to be certain. Each of them
    /// may be off by the clock error.
    pub fn clock_tolerance_ns(&self) -> u64 {
        self.clock_error_ns.saturating_mul(2)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Default for Header {
    fn default() -> Self {
        Header {
            clock_error_ns: 0,
            world: World::Closed,
            sync: SyncGuarantee::Quorum,
            tick_ms: 2000,
            sync_limit: 5,
            timeout_ms_min: 4000,
            timeout_ms_max: 40_000,
            clock_drift_ppm: 0,
            container_unused_ms: 0,
            low_disk_until_ns: 0,
            start: Start::Fresh,
            txns: None,
            same_client: Vec::new(),
        }
    }
}

/// Whether all clients of the service are in the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum World {
    /// Every client was recorded, and the start state is known.
    #[default]
    Closed,
    /// Unrecorded clients may write, too.
    Open,
}

/// The guarantee that the service gives for `sync` (property P8).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SyncGuarantee {
    /// A quorum confirms the sync: a later read sees every write that completed before the sync was
    /// invoked.
    #[default]
    Quorum,
    /// Apache ZooKeeper's guarantee: the leader responds without consulting a quorum, so a deposed
    /// leader may still respond.
    Leader,
    /// No guarantee. Apache ZooKeeper's leader serves a sync of its own clients from the state it
    /// has applied, and a follower may have applied more.
    None,
}

/// The tree before the first record.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(
    rename_all = "lowercase",
    expecting = "expected \"fresh\", or an object of `zxid` and `nodes`, each with `path` and a complete `stat`"
)]
pub enum Start {
    /// A new ensemble: `/`, `/zookeeper`, `/zookeeper/quota`, `/zookeeper/config`, no
    /// session, no transaction.
    #[default]
    Fresh,
    /// A new ensemble and these nodes (parents before children), at the given zxid.
    #[serde(untagged)]
    Nodes {
        /// The last zxid before the history.
        zxid: i64,
        /// A node with one of the four built-in paths replaces the built-in node.
        nodes: Vec<StartNode>,
    },
}

impl Start {
    /// Returns the last zxid before the history; 0 for a new ensemble.
    pub fn zxid(&self) -> i64 {
        match self {
            Start::Fresh => 0,
            Start::Nodes { zxid, .. } => *zxid,
        }
    }

    /// Returns the nodes that the header lists.
    pub fn nodes(&self) -> &[StartNode] {
        match self {
            Start::Fresh => &[],
            Start::Nodes { nodes, .. } => nodes,
        }
    }
}

/// One node of a given start state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartNode {
    pub path: Path,
    #[serde(rename = "value", default, skip_serializing_if = "is_default")]
    pub data: Option<Value>,
    /// The Stat as a client would read it.
    pub stat: Stat,
    /// An empty list stands for the open ACL.
    #[serde(default)]
    pub acl: Vec<Acl>,
    /// Set if this is a container or TTL node.
    #[serde(flatten, with = "op::server_deletion")]
    pub server_deletion: Option<ServerDeletion>,
}

/// Something that a client sent or received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The client, which has at most one connection and one session at a time.
    pub process: u32,
    /// Nanoseconds since the start of the recording.
    pub time: u64,
    /// The server of the connection, if known.
    pub server: Option<u32>,
    pub body: Body,
}

/// A transaction in the servers' log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename = "txn")]
pub struct Txn {
    pub zxid: i64,
    /// The session that sent the request, or that the transaction opens or closes.
    #[serde(serialize_with = "write::hex")]
    pub session: i64,
    /// The xid of the request; meaningless for transactions that the servers originate.
    pub xid: i32,
    #[serde(flatten)]
    pub kind: TxnKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "f", content = "path", rename_all = "snake_case")]
pub enum TxnKind {
    /// createSession
    Open,
    /// A closeSession, either requested by the client or caused by expiry.
    Close,
    /// A write that took effect.
    Write,
    /// A write that was rejected (an error transaction).
    Rejected,
    /// The servers deleted the container or TTL node at this path.
    DeleteContainer(Path),
    /// One step of Gamekeeper's close of a large session. The first batch ends the session, each
    /// deletes some of its ephemeral nodes, and [`TxnKind::Close`] deletes the rest.
    #[serde(untagged)]
    CloseBatch(CloseBatch),
}

/// The content of a [`TxnKind::CloseBatch`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "f", rename = "close_batch")]
pub struct CloseBatch {
    /// The deleted nodes; possibly none.
    pub paths: Vec<Path>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Body {
    /// A request was handed to the client's connection. Exactly one [`Body::Return`] or
    /// [`Body::Indeterminate`] with the same process and xid follows, unless the history ends first.
    Invoke {
        /// The session id, or 0 if the client has no session yet.
        #[serde(serialize_with = "write::hex")]
        session: i64,
        /// The request id, which is unique within its process and session.
        xid: i32,
        #[serde(flatten, serialize_with = "write::op")]
        op: Op,
    },
    /// A response arrived.
    Return {
        xid: i32,
        /// The reply header's zxid.
        zxid: i64,
        #[serde(flatten, serialize_with = "write::result")]
        result: Result<Reply, ErrorCode>,
    },
    /// The client abandoned a request. Whether it took effect is unknown.
    Indeterminate { xid: i32 },
    /// A watch notification arrived.
    Notify {
        /// The zxid of the change, or -1 if the server does not send it.
        zxid: i64,
        event: EventType,
        path: Path,
    },
    /// The state of the client's session or connection changed.
    Session(SessionEvent),
    /// The response to a ping arrived, at the record's time.
    Ping {
        /// When the ping was sent, in nanoseconds since the start of the recording.
        sent: u64,
    },
    /// The faults have ended, and the final reads begin.
    Final,
}

/// Type of a watch event.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    EnumString,
    FromRepr,
    IntoStaticStr,
)]
pub enum EventType {
    NodeCreated = 1,
    NodeDeleted = 2,
    NodeDataChanged = 3,
    NodeChildrenChanged = 4,
}

impl EventType {
    /// Returns the name used in the history format.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Looks up a variant by its wire number.
    pub fn of_number(number: i32) -> Option<Self> {
        Self::from_repr(number.try_into().ok()?)
    }
}

/// What happened to a client's session or connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum SessionEvent {
    /// The client sent a ConnectRequest.
    Connecting {
        /// The session to reattach to; 0 requests a new session.
        #[serde(serialize_with = "write::hex")]
        session: i64,
        #[serde(rename = "last_zxid")]
        last_zxid_seen: i64,
    },
    /// A valid ConnectResponse arrived.
    Connected {
        #[serde(serialize_with = "write::hex")]
        session: i64,
        /// The negotiated session timeout.
        timeout_ms: u64,
        /// True if the session existed before.
        reattached: bool,
        /// The client's address as the server sees it, for ACLs of scheme `ip`; None if not
        /// known (such ACLs are then not checked).
        #[serde(skip_serializing_if = "is_default")]
        address: Option<Arc<str>>,
    },
    /// The connection failed, or the client closed it. Each request in flight gets its own
    /// [`Body::Indeterminate`].
    Disconnected,
    /// The server reported that the session has expired (timeout 0).
    Expired {
        #[serde(serialize_with = "write::hex")]
        session: i64,
    },
    /// The client abandoned the session without closing it, so it will expire.
    Abandoned {
        #[serde(serialize_with = "write::hex")]
        session: i64,
    },
    /// The client re-registered its watches. A client may split its watches across several such
    /// frames.
    SetWatches {
        #[serde(rename = "last_zxid")]
        relative_zxid: i64,
        data: Vec<Path>,
        /// Watches on nodes that do not exist.
        exist: Vec<Path>,
        child: Vec<Path>,
        /// The persistent watches of a setWatches2, with the recursive watches last.
        #[serde(flatten, serialize_with = "write::persistent")]
        persistent: Vec<(Path, WatchMode)>,
    },
    /// The response to the oldest pending [`SessionEvent::SetWatches`] of this connection arrived.
    SetWatchesDone {
        /// The reply header's zxid.
        zxid: i64,
    },
    /// The client's watches are neither recorded nor checked for the rest of this connection,
    /// because it registers or removes them with requests that the format cannot represent.
    WatchesOmitted,
    /// The client sent an auth packet that adds this identity.
    Auth {
        /// The identity as it appears in ACLs (see [`digest_identity`]), never the secret itself.
        #[serde(flatten)]
        identity: Identity,
    },
    /// The response to the oldest pending auth packet of this connection arrived.
    AuthDone {
        /// True if the identity was added; false if the server rejected it and closes the
        /// connection.
        ok: bool,
    },
}
