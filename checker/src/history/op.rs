//! Requests and responses as a client sees them, with ZooKeeper's fields. Paths are absolute and
//! without chroot.

use super::{Path, Value, is_default, write};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use sha1::{Digest, Sha1};
use std::sync::{Arc, LazyLock};
use strum::{FromRepr, IntoStaticStr};

/// A request. `version` is the expected version, or -1 for any. `watch` registers a one-shot watch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Op {
    /// create, or create2 when `stat` is set.
    Create {
        /// The path as sent, without the sequence suffix.
        path: Path,
        #[serde(rename = "value", skip_serializing_if = "is_default")]
        data: Option<Value>,
        #[serde(skip_serializing_if = "Acl::is_open")]
        acl: Arc<[Acl]>,
        /// Deleted when the session ends.
        #[serde(skip_serializing_if = "is_default")]
        ephemeral: bool,
        /// Set for containers and TTL nodes, which the servers delete. Such a node cannot also be
        /// `ephemeral`.
        #[serde(flatten, with = "server_deletion")]
        server_deletion: Option<ServerDeletion>,
        /// The server appends the parent's create counter.
        #[serde(skip_serializing_if = "is_default")]
        sequential: bool,
        /// create2: the response carries a Stat.
        #[serde(skip)]
        stat: bool,
    },
    Delete {
        path: Path,
        version: i32,
    },
    Exists {
        path: Path,
        #[serde(skip_serializing_if = "is_default")]
        watch: bool,
    },
    Get {
        path: Path,
        #[serde(skip_serializing_if = "is_default")]
        watch: bool,
    },
    Set {
        path: Path,
        #[serde(rename = "value", skip_serializing_if = "is_default")]
        data: Option<Value>,
        version: i32,
    },
    /// getChildren, or getChildren2 when `stat` is set.
    Children {
        path: Path,
        #[serde(skip_serializing_if = "is_default")]
        watch: bool,
        /// getChildren2: the response carries a Stat.
        #[serde(skip)]
        stat: bool,
    },
    GetAcl {
        path: Path,
    },
    /// getAllChildrenNumber: counts the descendants of a node.
    AllChildrenNumber {
        path: Path,
    },
    /// getEphemerals: lists the session's own ephemeral nodes.
    Ephemerals {
        /// A string prefix, so `/a` also selects `/ab`.
        prefix: Path,
    },
    /// whoAmI: lists the identities of the connection.
    WhoAmI,
    SetAcl {
        path: Path,
        acl: Arc<[Acl]>,
        version: i32,
    },
    /// A version check, which is valid only inside a multi.
    Check {
        path: Path,
        version: i32,
    },
    Sync {
        /// The path, which does not affect the sync.
        path: Path,
    },
    /// addWatch: a persistent or recursive watch.
    AddWatch {
        /// The node need not exist.
        path: Path,
        mode: WatchMode,
    },
    RemoveWatches {
        path: Path,
        watches: WatchKind,
    },
    /// checkWatches: has the response of a removeWatches, but removes nothing.
    CheckWatches {
        path: Path,
        watches: WatchKind,
    },
    /// A multi: an atomic batch of create, delete, set and check operations.
    Multi {
        #[serde(serialize_with = "write::ops")]
        ops: Vec<Op>,
    },
    Close,
}

impl Op {
    /// The name in the format and in reports.
    pub fn name(&self) -> &'static str {
        match self {
            Op::Create { stat: false, .. } => "create",
            Op::Create { stat: true, .. } => "create2",
            Op::Delete { .. } => "delete",
            Op::Exists { .. } => "exists",
            Op::Get { .. } => "get",
            Op::Set { .. } => "set",
            Op::Children { stat: false, .. } => "children",
            Op::Children { stat: true, .. } => "children2",
            Op::GetAcl { .. } => "get_acl",
            Op::AllChildrenNumber { .. } => "all_children_number",
            Op::Ephemerals { .. } => "ephemerals",
            Op::WhoAmI => "who_am_i",
            Op::SetAcl { .. } => "set_acl",
            Op::Check { .. } => "check",
            Op::Sync { .. } => "sync",
            Op::AddWatch { .. } => "add_watch",
            Op::RemoveWatches { .. } => "remove_watches",
            Op::CheckWatches { .. } => "check_watches",
            Op::Multi { .. } => "multi",
            Op::Close => "close",
        }
    }

    /// Returns the parts of a multi, or the operation itself. Multis are not nested:
    /// [`super::Reader`] rejects a multi within a multi.
    pub fn parts(&self) -> &[Op] {
        match self {
            Op::Multi { ops } => ops,
            single => std::slice::from_ref(single),
        }
    }

    /// Returns the path of the operation, if it names a single node.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Op::Create { path, .. }
            | Op::Delete { path, .. }
            | Op::Exists { path, .. }
            | Op::Get { path, .. }
            | Op::Set { path, .. }
            | Op::Children { path, .. }
            | Op::GetAcl { path }
            | Op::AllChildrenNumber { path }
            | Op::SetAcl { path, .. }
            | Op::Check { path, .. }
            | Op::Sync { path }
            | Op::AddWatch { path, .. }
            | Op::RemoveWatches { path, .. }
            | Op::CheckWatches { path, .. } => Some(path),
            Op::Multi { .. } | Op::Close | Op::Ephemerals { .. } | Op::WhoAmI => None,
        }
    }

    /// True if the request becomes a transaction with a zxid of its own even when it fails.
    pub fn is_transaction(&self) -> bool {
        match self {
            Op::Create { .. } | Op::Delete { .. } | Op::Set { .. } | Op::SetAcl { .. } => true,
            Op::Check { .. } | Op::Multi { .. } | Op::Close => true,
            Op::Exists { .. } | Op::Get { .. } | Op::Children { .. } | Op::GetAcl { .. } => false,
            Op::Sync { .. } | Op::AddWatch { .. } | Op::RemoveWatches { .. } => false,
            Op::CheckWatches { .. }
            | Op::AllChildrenNumber { .. }
            | Op::Ephemerals { .. }
            | Op::WhoAmI => false,
        }
    }

    /// Returns the expected version, which is -1 for any. Returns None for requests without one.
    pub fn expected_version(&self) -> Option<i32> {
        match self {
            Op::Delete { version, .. }
            | Op::Set { version, .. }
            | Op::SetAcl { version, .. }
            | Op::Check { version, .. } => Some(*version),
            _ => None,
        }
    }

    /// Returns the deletion condition if this creates a container or TTL node.
    pub fn server_deletion(&self) -> Option<ServerDeletion> {
        match self {
            Op::Create {
                server_deletion, ..
            } => *server_deletion,
            _ => None,
        }
    }

    /// True for requests that only add, remove or look up watches.
    pub fn manages_watches(&self) -> bool {
        matches!(
            self,
            Op::AddWatch { .. } | Op::RemoveWatches { .. } | Op::CheckWatches { .. }
        )
    }

    /// True if the response depends on neither the tree nor ACLs.
    pub fn ignores_tree(&self) -> bool {
        self.manages_watches() || matches!(self, Op::Sync { .. } | Op::WhoAmI)
    }
}

/// True if a getEphemerals with `prefix` selects `path`. ZooKeeper trims the prefix before it tests
/// for the two values that select every path.
pub(crate) fn is_selected_by(prefix: &str, path: &str) -> bool {
    path.starts_with(prefix) || matches!(prefix.trim_matches(|letter| letter <= ' '), "" | "/")
}

/// The changes that an addWatch reports (`AddWatchMode`).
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
    FromRepr,
    IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum WatchMode {
    /// Changes of the node and of the list of its children.
    Persistent = 0,
    /// Changes of the node and of every node below it, but not of lists of children.
    Recursive = 1,
}

impl WatchMode {
    /// Returns the name used in the history format.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Looks up a variant by its wire number.
    pub fn of_number(number: i32) -> Option<Self> {
        Self::from_repr(number.try_into().ok()?)
    }

    /// Returns the paths that are watched in this mode.
    pub fn among(self, persistent: &[(Path, WatchMode)]) -> impl Iterator<Item = &Path> {
        persistent
            .iter()
            .filter(move |(_, mode)| *mode == self)
            .map(|(path, _)| path)
    }

    /// Combines the paths of persistent and recursive watches into one list, with the recursive
    /// watches last.
    pub fn join(persistent: Vec<Path>, recursive: Vec<Path>) -> Vec<(Path, WatchMode)> {
        let of = |paths: Vec<Path>, mode| paths.into_iter().map(move |path| (path, mode));
        of(persistent, WatchMode::Persistent)
            .chain(of(recursive, WatchMode::Recursive))
            .collect()
    }
}

/// The type of watches that a removeWatches or checkWatches request selects (`WatcherType`).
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
    FromRepr,
    IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum WatchKind {
    /// Watches set by getChildren; before 3.9, all watches that report changes of the child
    /// list.
    Children = 1,
    /// Watches set by getData and exists; before 3.9, all watches that report changes of the
    /// node.
    Data = 2,
    Any = 3,
    /// Since 3.9: non-recursive watches set by addWatch.
    Persistent = 4,
    /// Since 3.9: recursive watches set by addWatch.
    Recursive = 5,
}

impl WatchKind {
    /// Returns the name used in the history format.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Looks up a variant by its wire number.
    pub fn of_number(number: i32) -> Option<Self> {
        Self::from_repr(number.try_into().ok()?)
    }
}

/// The condition under which the servers delete a node (`ContainerManager`). No client receives a
/// response for the deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerDeletion {
    /// createContainer: the node has had a child and now has none.
    Container,
    /// createTTL: the node has no children and was not written for this many milliseconds, from 1
    /// to [`ServerDeletion::TTL_MS_MAX`]. In a start state, 0 means that the node's kind or TTL is
    /// unknown.
    Ttl(u64),
}

impl ServerDeletion {
    /// The longest TTL that servers accept: forty bits.
    pub const TTL_MS_MAX: u64 = (1 << 40) - 1;

    /// Returns the value that servers store as the ephemeral owner of such a node
    /// (`EphemeralType`). Most implementations report 0 instead.
    pub fn owner(self) -> i64 {
        match self {
            ServerDeletion::Container => i64::MIN,
            ServerDeletion::Ttl(ttl_ms) => (0xff00_u64 << 48 | ttl_ms) as i64,
        }
    }
}

/// [`ServerDeletion`] as the keys `container` and `ttl_ms`.
pub(crate) mod server_deletion {
    use super::ServerDeletion;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    #[derive(Serialize, Deserialize)]
    pub struct Keys {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub container: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub ttl_ms: Option<u64>,
    }

    impl Keys {
        /// Validates the keys. An error consists of the invalid key and the reason.
        pub fn server_deletion(
            &self,
            ttl_ms_min: u64,
        ) -> Result<Option<ServerDeletion>, (&'static str, String)> {
            let ttl_ms_max = ServerDeletion::TTL_MS_MAX;
            match (self.container == Some(true), self.ttl_ms) {
                (false, None) => Ok(None),
                (true, None) => Ok(Some(ServerDeletion::Container)),
                (true, Some(_)) => Err(("ttl_ms", "a container cannot have a TTL".into())),
                (false, Some(ms)) if (ttl_ms_min..=ttl_ms_max).contains(&ms) => {
                    Ok(Some(ServerDeletion::Ttl(ms)))
                }
                (false, Some(_)) => {
                    let reason = format!("must be between {ttl_ms_min} and {ttl_ms_max}");
                    Err(("ttl_ms", reason))
                }
            }
        }
    }

    impl From<Option<ServerDeletion>> for Keys {
        fn from(server_deletion: Option<ServerDeletion>) -> Keys {
            Keys {
                container: (server_deletion == Some(ServerDeletion::Container)).then_some(true),
                ttl_ms: match server_deletion {
                    Some(ServerDeletion::Ttl(ttl_ms)) => Some(ttl_ms),
                    Some(ServerDeletion::Container) | None => None,
                },
            }
        }
    }

    pub fn serialize<S: Serializer>(
        server_deletion: &Option<ServerDeletion>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        Keys::from(*server_deletion).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<ServerDeletion>, D::Error> {
        let server_deletion = Keys::deserialize(from)?.server_deletion(0);
        server_deletion.map_err(|(key, reason)| D::Error::custom(format_args!("{key}: {reason}")))
    }
}

/// A successful response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case")]
pub enum Reply {
    /// create: the created path.
    Path(Path),
    /// exists, setData, setACL.
    Stat(Stat),
    /// getChildren: names in any order.
    Names(Vec<Path>),
    /// getAllChildrenNumber
    Number(i32),
    /// getEphemerals: paths in any order.
    Paths(Vec<Path>),
    /// whoAmI: identities in any order. A `digest` identity has only the user's name.
    Identities(Vec<Identity>),
    /// multi, successful or not: a failed multi has an error in each part.
    #[serde(rename = "results", serialize_with = "write::results")]
    Multi(Vec<SubReply>),
    /// No payload: delete, close, check, and the requests that manage watches; also sync, whose
    /// returned path carries no information.
    #[serde(untagged)]
    Done,
    /// create2: the created path and its Stat.
    #[serde(untagged)]
    Created { path: Path, stat: Stat },
    /// getData
    #[serde(untagged)]
    Data {
        #[serde(rename = "value", skip_serializing_if = "is_default")]
        data: Option<Value>,
        stat: Stat,
    },
    /// getChildren2
    #[serde(untagged)]
    NamesStat { names: Vec<Path>, stat: Stat },
    /// getACL: the ACL as shown to this client.
    #[serde(untagged)]
    Acl { acl: Vec<Acl>, stat: Stat },
}

impl Reply {
    /// Returns the Stat in the response, if there is one. The parts of a multi are not searched.
    pub fn stat(&self) -> Option<&Stat> {
        match self {
            Reply::Stat(stat) | Reply::Created { stat, .. } | Reply::Data { stat, .. } => {
                Some(stat)
            }
            Reply::NamesStat { stat, .. } | Reply::Acl { stat, .. } => Some(stat),
            Reply::Done | Reply::Path(_) | Reply::Names(_) | Reply::Multi(_) => None,
            Reply::Number(_) | Reply::Paths(_) | Reply::Identities(_) => None,
        }
    }

    /// Returns the path of the new node, if this is the response to a create.
    pub fn created_path(&self) -> Option<&Path> {
        match self {
            Reply::Path(path) | Reply::Created { path, .. } => Some(path),
            _ => None,
        }
    }

    /// Returns the name of this variant in the history format.
    pub(crate) fn name(&self) -> &'static str {
        self.into()
    }
}

/// The result of one part of a multi: a response or an error code. In a failed multi, the failed
/// part has its own error, the parts before it have Ok (0), and the parts after it have
/// RuntimeInconsistency (-2).
pub type SubReply = Result<Reply, ErrorCode>;

/// A znode's Stat as a client reads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(expecting = "an object with the eleven fields of a Stat")]
pub struct Stat {
    /// zxid of the create.
    pub czxid: i64,
    /// zxid of the last create or setData.
    pub mzxid: i64,
    /// Wall-clock time of the create, in milliseconds.
    pub ctime: i64,
    /// Wall-clock time of the last create or setData, in milliseconds.
    pub mtime: i64,
    /// Number of setData calls since the create.
    pub version: i32,
    /// Number of child creates and deletes: twice the creates minus the current children.
    pub cversion: i32,
    /// Number of setACL calls since the create.
    pub aversion: i32,
    /// Owning session, 0 for a node that is not ephemeral.
    pub ephemeral_owner: i64,
    pub data_length: i32,
    pub num_children: i32,
    /// zxid of the last create or delete of a child; initially that of the node's own create.
    pub pzxid: i64,
}

/// An identity in one authentication scheme.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Identity {
    /// `world`, `auth`, `digest`, `ip`, ...
    pub scheme: Arc<str>,
    /// The name in that scheme.
    pub id: Arc<str>,
}

impl Identity {
    pub fn new(scheme: &str, id: &str) -> Self {
        Identity {
            scheme: scheme.into(),
            id: id.into(),
        }
    }
}

/// The identity that an auth packet of scheme `digest` with this credential (`user:password`)
/// adds: `user:base64(SHA1("user:password"))`.
pub fn digest_identity(credential: &str) -> Identity {
    let user = credential.split(':').next().unwrap_or_default();
    let hash = BASE64_STANDARD.encode(Sha1::digest(credential));
    Identity::new("digest", &format!("{user}:{hash}"))
}

/// One entry of an ACL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(expecting = "an object of `perms`, `scheme` and `id`")]
pub struct Acl {
    /// READ 1, WRITE 2, CREATE 4, DELETE 8, ADMIN 16.
    pub perms: i32,
    #[serde(flatten)]
    pub identity: Identity,
}

static OPEN: LazyLock<Arc<[Acl]>> = LazyLock::new(|| Arc::from([Acl::new(31, "world", "anyone")]));

impl Acl {
    pub fn new(perms: i32, scheme: &str, id: &str) -> Self {
        Acl {
            perms,
            identity: Identity::new(scheme, id),
        }
    }

    /// OPEN_ACL_UNSAFE: all permissions for `world:anyone`.
    pub fn open() -> Arc<[Acl]> {
        OPEN.clone()
    }

    pub fn is_open(acl: &[Acl]) -> bool {
        std::ptr::eq(acl, &**OPEN) || *acl == **OPEN
    }
}

/// An error code of the protocol (negative; 0 only inside the results of a failed multi).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorCode(pub i32);

/// Declares the error codes together with their names.
macro_rules! codes {
    ($($(#[$doc:meta])* $constant:ident = $code:expr, $name:expr;)*) => {
        impl ErrorCode {
            $($(#[$doc])* pub const $constant: ErrorCode = ErrorCode($code);)*

            /// ZooKeeper's name, if it is a code of the protocol.
            pub fn name(self) -> Option<&'static str> {
                match self.0 { $($code => Some($name),)* _ => None }
            }

            /// Looks up a code by ZooKeeper's name for it.
            pub fn of_name(name: &str) -> Option<Self> {
                match name { $($name => Some(ErrorCode($code)),)* _ => None }
            }
        }
    };
}

codes! {
    OK = 0, "Ok";
    /// Not attempted, because an earlier part of the multi failed.
    RUNTIME_INCONSISTENCY = -2, "RuntimeInconsistency";
    /// Client libraries report this when the connection ends. The only server that sends it is
    /// ClickHouse Keeper.
    CONNECTION_LOSS = -4, "ConnectionLoss";
    MARSHALLING_ERROR = -5, "MarshallingError";
    UNIMPLEMENTED = -6, "Unimplemented";
    /// Treated like ConnectionLoss.
    OPERATION_TIMEOUT = -7, "OperationTimeout";
    /// An invalid path, flag or other argument.
    BAD_ARGUMENTS = -8, "BadArguments";
    UNKNOWN_SESSION = -12, "UnknownSession";
    NO_NODE = -101, "NoNode";
    NO_AUTH = -102, "NoAuth";
    BAD_VERSION = -103, "BadVersion";
    NO_CHILDREN_FOR_EPHEMERALS = -108, "NoChildrenForEphemerals";
    NODE_EXISTS = -110, "NodeExists";
    NOT_EMPTY = -111, "NotEmpty";
    SESSION_EXPIRED = -112, "SessionExpired";
    INVALID_ACL = -114, "InvalidAcl";
    AUTH_FAILED = -115, "AuthFailed";
    /// The session is now attached to another connection.
    SESSION_MOVED = -118, "SessionMoved";
    NOT_READ_ONLY = -119, "NotReadOnly";
    EPHEMERAL_ON_LOCAL_SESSION = -120, "EphemeralOnLocalSession";
    NO_WATCHER = -121, "NoWatcher";
    SESSION_CLOSED_REQUIRE_SASL_AUTH = -124, "SessionClosedRequireSaslAuth";
    QUOTA_EXCEEDED = -125, "QuotaExceeded";
    /// Rejected by the request throttler before execution.
    THROTTLED_OP = -127, "ThrottledOp";
}

impl std::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "error {}", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn super_admin_has_the_documented_digest() {
        let identity = digest_identity("super:admin");
        assert_eq!(&*identity.id, "super:xQJmxLMiHGwaqBvst5y6rkB6HQs=");
    }
}
