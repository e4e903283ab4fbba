//! The replicated state: the tree and the sessions.
//!
//! The database applies committed transactions in order and returns the effects of each: the result
//! for the client ([`AppliedTxn::result`]), the watch events ([`AppliedTxn::events`]), and the
//! session opened or closed. A point-in-time snapshot can be read ([`Database::snapshot_begin`])
//! while further transactions are applied, and loaded later ([`Database::load`]).
//!
//! Invariants: databases that applied the same transactions are equal and have equal digests. A
//! database that failed to apply a transaction must not be used any more.
//!
//! In ZooKeeper: `ZKDatabase` and `FinalRequestProcessor.applyRequest`.

use super::snapshot_body::{BodyWriter, DatabaseLoader};
use crate::base::disk::SnapshotSize;
use crate::base::work::{self, Meter};
use crate::base::{Inventory, SessionId, SessionOwner, Zxid};
use crate::committed_log::Lineage;
use crate::members::Configuration;
use crate::proto::{ErrorCode, OpCode, Response};
use crate::service::session::SessionTable;
use crate::service::tree::point_in_time::LoadError;
use crate::service::tree::{ApplyError, DataTree, ImportedNode, TreeEvent};
use crate::txn::{self, Txn, TxnError, TxnHeader};
use bytes::Bytes;
use std::collections::BTreeMap;

pub use super::snapshot_body::SnapshotError;
pub use crate::service::tree::SnapshotId;

/// Why a committed transaction cannot be applied. The server must stop.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DatabaseError {
    #[error(transparent)]
    Txn(#[from] TxnError),
    /// The zxid in the transaction's header differs from the zxid at which it was committed.
    #[error("the transaction committed as {committed_as:?} has zxid {header_zxid:?} in its header")]
    WrongZxid {
        committed_as: Zxid,
        header_zxid: Zxid,
    },
    #[error(transparent)]
    Apply(#[from] ApplyError),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AppliedTxn {
    pub header: TxnHeader,
    /// [`OpCode::Error`] for a write that failed.
    pub kind: OpCode,
    /// The response to the client. A failed multi is an `Ok` with the results of its operations.
    pub result: Result<Response, ErrorCode>,
    /// Events for the watches, in order. They are sent before the reply.
    pub events: Vec<TreeEvent>,
    /// The session that this transaction closes. Set even if that session was already closed.
    pub closed_session: Option<SessionId>,
    /// The new owner of a session that was opened or reattached.
    pub owner: Option<SessionOwner>,
}

#[derive(Clone, Debug, Default)]
pub struct Database {
    tree: DataTree,
    sessions: SessionTable,
    lineage: Lineage,
    snapshots: BTreeMap<SnapshotId, BodyWriter>,
    snapshots_begun: u64,
}

impl Database {
    pub fn new() -> Database {
        Database::default()
    }

    /// Creates an empty database. `hash_key` is the path hashing key from the configuration.
    pub fn keyed(hash_key: u64) -> Database {
        Database::of_parts(
            DataTree::keyed(hash_key),
            SessionTable::default(),
            Lineage::default(),
        )
    }

    pub(super) fn of_parts(tree: DataTree, sessions: SessionTable, lineage: Lineage) -> Database {
        Database {
            tree,
            sessions,
            lineage,
            ..Database::default()
        }
    }

    /// Builds a database from all its nodes, of which the root must be the first, and its sessions.
    ///
    /// # Errors
    /// Describes the first invalid node.
    pub fn of_nodes<'a>(
        zxid: Zxid,
        nodes: impl IntoIterator<Item = ImportedNode<'a>>,
        sessions: SessionTable,
    ) -> Result<Database, LoadError> {
        let tree = DataTree::of_nodes(zxid, nodes)?;
        Ok(Database::of_parts(tree, sessions, Lineage::default()))
    }

    pub fn tree(&self) -> &DataTree {
        &self.tree
    }

    /// See [`DataTree::meter`].
    pub fn set_meter(&mut self, meter: Meter) {
        self.tree.set_meter(meter);
    }

    /// The open sessions.
    pub fn sessions(&self) -> &SessionTable {
        &self.sessions
    }

    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// The last configuration that was applied.
    pub fn configuration(&self) -> Option<&Configuration> {
        self.lineage.configuration.as_deref()
    }

    pub fn last_zxid(&self) -> Zxid {
        self.tree.last_zxid()
    }

    /// The digest of the state. Equal databases have equal digests.
    pub fn digest(&self) -> u64 {
        self.tree.digest().wrapping_add(self.sessions.digest())
    }

    /// Applies the next committed transaction.
    ///
    /// # Errors
    /// The transaction cannot be applied. It may have been partially applied, so the database must
    /// not be used any more.
    ///
    /// # Panics
    /// When `zxid` is not the next one.
    pub fn apply(&mut self, zxid: Zxid, payload: &[u8]) -> Result<AppliedTxn, DatabaseError> {
        self.tree.meter().charge(payload.len());
        let (header, txn) = txn::decode(payload)?;
        self.apply_txn(zxid, header, txn)
    }

    /// Like [`Database::apply`], for a transaction that is already decoded.
    ///
    /// # Errors
    /// See [`Database::apply`].
    pub fn apply_txn(
        &mut self,
        zxid: Zxid,
        header: TxnHeader,
        txn: Txn,
    ) -> Result<AppliedTxn, DatabaseError> {
        if header.zxid != zxid {
            return Err(DatabaseError::WrongZxid {
                committed_as: zxid,
                header_zxid: header.zxid,
            });
        }
        self.tree.meter().charge(work::CHANGE);
        self.lineage.advance(self.last_zxid(), zxid);
        let done = self.tree.apply(&header, &txn)?;
        let mut applied = AppliedTxn {
            header,
            kind: txn.kind(),
            result: done.response,
            events: done.events,
            closed_session: None,
            owner: None,
        };
        match txn {
            Txn::CreateSession {
                timeout_ms,
                password,
                owner,
            } => {
                applied.owner = owner;
                let timeout_ms = u32::try_from(timeout_ms).unwrap_or(0);
                self.sessions.open(header.session, timeout_ms, password);
            }
            Txn::CloseSession { .. } => {
                let mut left = self.tree.ephemerals(header.session);
                assert_eq!(left.next(), None, "a closed session has no ephemeral nodes");
                self.sessions.close(header.session);
                applied.closed_session = Some(header.session);
            }
            Txn::Configuration(configuration) => self.lineage.configuration = Some(configuration),
            Txn::Error { .. }
            | Txn::Create(_)
            | Txn::Delete { .. }
            | Txn::DeleteContainer { .. }
            | Txn::SetData { .. }
            | Txn::SetAcl { .. }
            | Txn::Check { .. }
            | Txn::Multi(_) => {}
        }
        Ok(applied)
    }

    /// Estimates the size of a snapshot of the current state, in bytes. The estimate errs on the
    /// high side.
    pub fn snapshot_bytes(&self) -> u64 {
        // The first two constants cover the framing and fixed fields of one node and one session.
        // The third covers all other records.
        const NODE_BYTES: usize = 84;
        const SESSION_BYTES: usize = 40;
        const OTHER_BYTES: usize = 4096;
        let tree = &self.tree;
        let nodes = tree.data_bytes() + tree.acl_bytes() + tree.node_count() * NODE_BYTES;
        (nodes + self.sessions.len() * SESSION_BYTES + OTHER_BYTES) as u64
    }

    /// Returns three estimates of the snapshot size: [`Database::snapshot_bytes`], the size with
    /// every ACL deduplicated, and the size with no ACL deduplicated.
    pub fn snapshot_size(&self) -> SnapshotSize {
        let expected = self.snapshot_bytes();
        let others = expected - self.tree.acl_bytes() as u64;
        let [least, most] = self
            .tree
            .acl_bytes_limits()
            .map(|acls| others + acls as u64);
        SnapshotSize {
            least,
            expected,
            most,
        }
    }

    /// Opens a snapshot of the current state. Copies the sessions, but not the tree.
    pub fn snapshot_begin(&mut self) -> SnapshotId {
        self.snapshots_begun += 1;
        let id = SnapshotId(self.snapshots_begun);
        self.snapshots.insert(
            id,
            BodyWriter::begin(&self.tree, &self.sessions, &self.lineage),
        );
        self.tree.snapshot_open(id, self.lineage.level());
        id
    }

    /// Returns the next 1 to `bytes_max` bytes of an open snapshot, and whether they were the last.
    /// After the last bytes the snapshot is closed. The cost of a call depends on `bytes_max` and
    /// the size of one node, not on the size of the state.
    ///
    /// # Panics
    /// When the snapshot is not open, or `bytes_max` is 0.
    pub fn snapshot_next(&mut self, id: SnapshotId, bytes_max: usize) -> (Bytes, bool) {
        let writing = self.snapshots.get_mut(&id).expect("the snapshot is open");
        let chunk = writing.next(id, bytes_max, &mut self.tree);
        let done = writing.is_done();
        if done {
            self.snapshot_cancel(id);
        }
        (chunk, done)
    }

    /// Closes a snapshot before its end. Does nothing when it is not open.
    pub fn snapshot_cancel(&mut self, id: SnapshotId) {
        self.snapshots.remove(&id);
        self.tree.snapshot_close(id);
    }

    /// Lists the open snapshots that have lost their reader.
    pub(crate) fn add_to(
        &self,
        inventory: &mut Inventory,
        has_reader: impl Fn(SnapshotId) -> bool,
    ) {
        #[rustfmt::skip]
        let Database { tree, snapshots, sessions: _, lineage: _, snapshots_begun: _ } = self;
        let is_left = snapshots.keys().any(|id| !has_reader(*id));
        inventory.add_unowned_if("database.snapshots", is_left);
        let is_left = tree.open_snapshots().any(|id| !has_reader(id));
        inventory.add_unowned_if("tree.snapshots", is_left);
    }

    pub fn snapshots_open(&self) -> usize {
        self.snapshots.len()
    }

    /// Loads a snapshot.
    ///
    /// # Errors
    /// If the snapshot is malformed or incomplete, or does not match its digests.
    pub fn load(body: &[u8]) -> Result<Database, SnapshotError> {
        DatabaseLoader::load(body, 0)
    }
}

/// Open snapshots are not compared.
impl PartialEq for Database {
    fn eq(&self, other: &Database) -> bool {
        self.tree == other.tree && self.sessions == other.sessions && self.lineage == other.lineage
    }
}

impl Eq for Database {}
