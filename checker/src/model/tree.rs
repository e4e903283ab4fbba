//! Nodes, sessions and the undo log.
//!
//! The caller starts each transaction with [`Tree::begin`]. Before a node is changed, `touch` saves
//! it in the undo log, so that [`Tree::rewind`] can restore any earlier state. The tree stores the
//! number of a node's children, but not their names.

use super::acl::{AclId, AclTable, ClientIdentities, OPEN, READ_ONLY};
use super::paths::{PathId, Paths};
use crate::evaluations::Comparison;
use crate::history::{EventType, ServerDeletion, Start, Value};
use rustc_hash::{FxHashMap, FxHashSet};
use std::sync::LazyLock;

/// Index of a session, valid for the duration of one check.
pub type SessionIndex = u32;

/// The owner of nodes that are not ephemeral.
pub const NO_SESSION: SessionIndex = u32::MAX;

/// A wall-clock time that no response has shown yet.
pub(super) const TIME_UNKNOWN: i64 = i64::MIN;

/// A znode, or a path without one.
#[derive(Debug, Clone)]
pub struct Node {
    /// Whether the node exists. If it does not, only `shows_session_end` is meaningful.
    pub exists: bool,
    /// Data and Stat are not checked; see [`is_written_by_servers`].
    pub opaque: bool,
    /// Whether the end of a session has deleted this node or, if it exists, one of its children.
    pub(super) shows_session_end: bool,
    /// zxid of the create.
    pub czxid: i64,
    /// zxid of the last create or set.
    pub mzxid: i64,
    /// zxid of the last create or delete of a child.
    pub pzxid: i64,
    pub(super) ctime: i64,
    pub(super) mtime: i64,
    pub data: Option<Value>,
    pub version: i32,
    /// The number of children ever created, which determines the next sequence number.
    pub creates: i32,
    pub aversion: i32,
    pub children: i32,
    /// The session that owns this node if it is ephemeral, and [`NO_SESSION`] otherwise.
    pub owner: SessionIndex,
    /// Set if this is a container or TTL node.
    pub server_deletion: Option<ServerDeletion>,
    pub acl: AclId,
}

/// A path without a node.
pub(super) const ABSENT: Node = Node {
    exists: false,
    opaque: false,
    shows_session_end: false,
    czxid: 0,
    mzxid: 0,
    pzxid: 0,
    ctime: TIME_UNKNOWN,
    mtime: TIME_UNKNOWN,
    data: None,
    version: 0,
    creates: 0,
    aversion: 0,
    children: 0,
    owner: NO_SESSION,
    server_deletion: None,
    acl: OPEN,
};

/// The data of the built-in nodes, which is empty rather than null.
static EMPTY: LazyLock<Value> = LazyLock::new(|| Value::from(&b""[..]));

pub const CONFIG: &str = "/zookeeper/config";

/// True for the nodes whose data the servers generate: the configuration, which may differ between
/// servers, and quota usage.
pub fn is_written_by_servers(path: &str) -> bool {
    path == CONFIG || path.starts_with("/zookeeper/quota/") && path.ends_with("/zookeeper_stats")
}

/// An event that fires watches on a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event {
    pub zxid: i64,
    pub event: EventType,
    /// The ACL that decides who is notified.
    pub acl: AclId,
}

#[derive(Clone)]
pub(super) enum Undo {
    Node { id: PathId, old: Node },
    ReplacedAcl { id: PathId },
    Event { id: PathId },
    End { session: SessionIndex, old: i64 },
}

/// A response that only a known bug in Apache ZooKeeper's leader explains. The leader validates a
/// write against its `outstandingChanges`, which describe the writes that it has proposed but not
/// yet applied. [`BugKind`] lists what these change records get wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BugOccurrence {
    /// The zxid of the write that received the response.
    pub zxid: i64,
    pub path: PathId,
    /// The zxid of the change that the leader did not take into account.
    pub missed: i64,
    pub kind: BugKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BugKind {
    /// The change record of a setACL still has the old ACL.
    OldAcl,
    /// Closing a session does not update the parent's number of children.
    StaleChildCount,
}

/// The tree after the writes applied so far.
#[derive(Clone)]
pub struct Tree<'h> {
    pub paths: Paths<'h>,
    pub acls: AclTable,
    pub session_ids: Vec<i64>,
    /// The zxid at which each session ended, or `i64::MAX` for a session that has not ended.
    pub(super) ended: Vec<i64>,
    /// Every path at which a session ever created an ephemeral node.
    pub(super) ephemerals: Vec<Vec<PathId>>,
    pub(super) ephemeral_known: FxHashSet<(SessionIndex, PathId)>,
    pub(super) nodes: Vec<Node>,
    pub(super) undo: Vec<(i64, Undo)>,
    /// Whether writes may have to be undone. The parts of a multi are always undoable.
    pub(super) keep_undo: bool,
    pub(super) in_multi: bool,
    /// Whether version -2 is followed by 0, because -1 means "any version" in a request. Newer
    /// servers do this; the model infers it from the first Stat that shows it.
    pub(super) skips_minus_one: bool,
    pub(super) zxid: i64,
    /// Events of watched paths, sorted by zxid.
    pub(super) events: FxHashMap<PathId, Vec<Event>>,
    /// Paths with a recursive watch.
    pub(super) below: Vec<PathId>,
    /// Events of the last write.
    pub(super) fired: Vec<(EventType, PathId)>,
    /// Paths that have ever had an ACL that is not world-readable.
    pub(super) restricted: FxHashSet<PathId>,
    /// The zxid up to which the leader had certainly applied all writes when it validated the
    /// current write. Only writes after this zxid can cause a [`BugOccurrence`]. The value is
    /// `i64::MAX` for a service without Apache ZooKeeper's known bugs.
    pub applied: i64,
    /// Replaced ACLs, each with the zxid of its replacement. Kept only for a service with known
    /// bugs.
    pub(super) replaced_acls: FxHashMap<PathId, Vec<(i64, AclId)>>,
    /// Occurrences of known bugs, sorted by zxid.
    pub bugs: Vec<BugOccurrence>,
    /// Whether a service with known bugs rejected the current write, or a part of it, with
    /// NotEmpty.
    pub(super) is_rejected_as_not_empty: bool,
    /// For comparing child lists: a node is marked if it has the current generation.
    pub(super) marks: Vec<u32>,
    pub(super) generation: u32,
    /// The rules that were applied since the caller last reset this field.
    pub comparison: Comparison,
}

impl<'h> Tree<'h> {
    /// The tree before the first transaction. `session_of` gives the index of a session id.
    pub fn new(
        start: &Start,
        mut paths: Paths<'h>,
        mut acls: AclTable,
        session_ids: Vec<i64>,
        session_of: impl Fn(i64) -> SessionIndex,
    ) -> Self {
        let mut nodes = vec![ABSENT; paths.len()];
        for (path, children, acl) in [
            ("/", 1, OPEN),
            ("/zookeeper", 2, OPEN),
            ("/zookeeper/quota", 0, OPEN),
            (CONFIG, 0, READ_ONLY),
        ] {
            let id = paths.id_of(path);
            nodes.resize(paths.len(), ABSENT);
            nodes[id as usize] = Node {
                exists: true,
                opaque: is_written_by_servers(path),
                children,
                acl,
                data: Some(EMPTY.clone()),
                ..ABSENT
            };
        }
        for given in start.nodes() {
            let id = paths.id_of(&given.path);
            nodes.resize(paths.len(), ABSENT);
            let stat = given.stat;
            nodes[id as usize] = Node {
                exists: true,
                opaque: &*given.path != CONFIG && is_written_by_servers(&given.path),
                shows_session_end: false,
                czxid: stat.czxid,
                mzxid: stat.mzxid,
                pzxid: stat.pzxid,
                ctime: stat.ctime,
                mtime: stat.mtime,
                data: given.data.clone(),
                version: stat.version,
                creates: stat.cversion.wrapping_add(stat.num_children) / 2,
                aversion: stat.aversion,
                children: stat.num_children,
                owner: if stat.ephemeral_owner == 0 {
                    NO_SESSION
                } else {
                    session_of(stat.ephemeral_owner)
                },
                server_deletion: given.server_deletion,
                acl: if given.acl.is_empty() {
                    OPEN
                } else {
                    acls.normalised(&given.acl, ClientIdentities::default())
                },
            };
        }
        let mut ephemerals = vec![Vec::new(); session_ids.len()];
        for (id, node) in nodes.iter().enumerate() {
            if let Some(list) = ephemerals.get_mut(node.owner as usize) {
                list.push(id as PathId);
            }
        }
        Tree {
            marks: vec![0; nodes.len()],
            ended: vec![i64::MAX; session_ids.len()],
            paths,
            acls,
            session_ids,
            ephemeral_known: FxHashSet::default(),
            ephemerals,
            nodes,
            undo: Vec::new(),
            keep_undo: false,
            in_multi: false,
            skips_minus_one: false,
            zxid: 0,
            events: FxHashMap::default(),
            below: Vec::new(),
            fired: Vec::new(),
            restricted: FxHashSet::default(),
            applied: i64::MAX,
            replaced_acls: FxHashMap::default(),
            bugs: Vec::new(),
            is_rejected_as_not_empty: false,
            generation: 0,
            comparison: Comparison::default(),
        }
    }

    /// Enables the undo log, which [`Tree::rewind`] needs.
    pub fn keep_undo(&mut self) {
        self.keep_undo = true;
    }

    /// Records the events of a path from here on.
    pub fn watch(&mut self, id: PathId) {
        self.events.entry(id).or_default();
    }

    /// Records the events of a path and of everything below it from here on.
    pub fn watch_below(&mut self, id: PathId) {
        self.watch(id);
        if !self.below.contains(&id) {
            self.below.push(id);
        }
    }

    /// The paths with recorded events at or below a path.
    pub fn watched_below(&self, id: PathId) -> impl Iterator<Item = PathId> + '_ {
        self.events
            .keys()
            .copied()
            .filter(move |&path| self.paths.upwards(path).any(|above| above == id))
    }

    /// The recorded events of a path.
    pub fn events(&self, id: PathId) -> &[Event] {
        self.events.get(&id).map_or(&[], Vec::as_slice)
    }

    /// True if a path has ever had an ACL that is not world-readable. Writes that the search has
    /// undone count too.
    pub fn was_ever_restricted(&self, id: PathId) -> bool {
        self.restricted.contains(&id)
    }

    /// Events of the last write, on all paths.
    pub fn fired(&self) -> &[(EventType, PathId)] {
        &self.fired
    }

    /// Returns the node at a path. The caller must check its `exists` field.
    pub fn node(&self, id: PathId) -> &Node {
        self.nodes.get(id as usize).unwrap_or(const { &ABSENT })
    }

    /// The zxid at which a session ended, if it has.
    pub fn ended(&self, session: SessionIndex) -> Option<i64> {
        self.ended
            .get(session as usize)
            .copied()
            .filter(|&zxid| zxid != i64::MAX)
    }

    /// Paths of the ephemeral nodes that a session owns now.
    pub fn ephemerals_of(&self, session: SessionIndex) -> impl Iterator<Item = PathId> + '_ {
        self.ephemerals_ever(session).filter(move |&id| {
            let node = self.node(id);
            node.exists && node.owner == session
        })
    }

    /// Every path at which a session ever created an ephemeral node.
    pub fn ephemerals_ever(&self, session: SessionIndex) -> impl Iterator<Item = PathId> + '_ {
        self.ephemerals
            .get(session as usize)
            .into_iter()
            .flatten()
            .copied()
    }

    /// Begins the transaction with this zxid.
    pub fn begin(&mut self, zxid: i64) {
        self.zxid = zxid;
        self.fired.clear();
        if !self.keep_undo {
            self.undo.clear();
        }
        if self.nodes.len() < self.paths.len() {
            self.grow();
        }
    }

    /// Undoes all writes with a zxid of at least `zxid`.
    pub fn rewind(&mut self, zxid: i64) {
        while self.bugs.pop_if(|bug| bug.zxid >= zxid).is_some() {}
        while let Some((at, _)) = self.undo.last()
            && *at >= zxid
        {
            self.undo_last();
        }
    }

    pub(super) fn undo_last(&mut self) {
        match self.undo.pop() {
            Some((_, Undo::Node { id, old })) => self.nodes[id as usize] = old,
            Some((_, Undo::ReplacedAcl { id })) => {
                self.replaced_acls.get_mut(&id).map(Vec::pop);
            }
            Some((_, Undo::Event { id })) => {
                self.events.get_mut(&id).map(Vec::pop);
            }
            Some((_, Undo::End { session, old })) => self.ended[session as usize] = old,
            None => {}
        }
    }

    pub(super) fn grow(&mut self) {
        self.nodes.resize(self.paths.len(), ABSENT);
        self.marks.resize(self.paths.len(), 0);
    }
}
