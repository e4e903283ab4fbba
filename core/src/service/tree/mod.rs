//! The tree of znodes, built from the committed transactions.
//!
//! The tree applies transactions, serves lookups and reports changes ([`TreeEvent`]). A
//! point-in-time snapshot can be read while transactions continue ([`point_in_time`]). Requests are
//! validated before their transactions are proposed, not here. The tree knows nothing about
//! sessions except the id that owns each ephemeral node.
//!
//! Invariants: the tree reflects exactly the transactions up to [`DataTree::last_zxid`]. A
//! transaction that is inconsistent with the tree is therefore an [`ApplyError`]. Equal trees have
//! equal digests. `/`, `/zookeeper`, `/zookeeper/quota` and `/zookeeper/config` always exist.
//! Nothing recurses, so deep trees need no stack.
//!
//! In ZooKeeper: `DataTree` and `DigestCalculator`.

pub mod acl;
pub mod digest;
pub mod node;
mod nodes;
pub mod point_in_time;
pub mod quota;

pub use acl::AclList;
pub use gamekeeper_protocol::path;
pub use node::{Node, Owner, StoredStat, next_version};
pub use nodes::PathHasher;
pub use point_in_time::{ImportedNode, SnapshotId, TreeLoader};

use crate::base::work::{self, Meter};
use crate::base::{SessionId, Zxid};
use crate::proto::{Acl, CreateOp, ErrorCode, EventType, MultiResult, Response, Stat};
use crate::txn::{CreateTxn, Txn, TxnHeader};
use acl::AclTable;
use bytes::Bytes;
use nodes::Nodes;
use point_in_time::OpenSnapshots;
use quota::{Usage, Usages};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// A transaction is inconsistent with the tree, so this server and the leader have diverged. The
/// transaction may have been partially applied, so the server must stop.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("transaction {zxid:?} is inconsistent with the tree: {what} ({path:?})")]
pub struct ApplyError {
    pub zxid: Zxid,
    pub what: &'static str,
    pub path: Arc<str>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TreeEvent {
    pub kind: EventType,
    pub path: Arc<str>,
    /// The node's ACL, even if the node was deleted. Clients without READ do not get the event.
    pub acl: Arc<AclList>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TreeChanges {
    /// The response to the client. A failed multi is an `Ok` with the results of its operations.
    pub response: Result<Response, ErrorCode>,
    /// Events for the watches, in order.
    pub events: Vec<TreeEvent>,
}

#[derive(Clone, Debug)]
pub struct DataTree {
    nodes: Nodes,
    acls: AclTable,
    ephemerals: BTreeMap<SessionId, BTreeSet<Arc<str>>>,
    /// Container and TTL nodes.
    expiring: BTreeSet<Arc<str>>,
    /// The usage of each path that has a quota.
    usages: Usages,
    digest: u64,
    /// Total length of all paths and data.
    data_bytes: usize,
    last_zxid: Zxid,
    snapshots: OpenSnapshots,
}

impl DataTree {
    /// The tree before the first transaction, with the four nodes that always exist. As in a
    /// ZooKeeper ensemble, the data version and the ACL version of `/zookeeper/config` are -1.
    pub fn new() -> DataTree {
        DataTree::keyed(0)
    }

    /// Creates the initial tree. `hash_key` is the path hashing key from the configuration.
    pub fn keyed(hash_key: u64) -> DataTree {
        let mut tree = DataTree::empty(Zxid::ZERO, hash_key);
        let plain = StoredStat::default();
        let config = StoredStat {
            version: -1,
            aversion: -1,
            ..plain
        };
        for (path, acl, stat) in [
            (path::ROOT, Acl::open(), plain),
            (path::ZOOKEEPER, Acl::open(), plain),
            (path::CONFIG, Acl::read_only(), config),
            (path::QUOTA, Acl::open(), plain),
        ] {
            let acl = tree.acls.intern(&acl);
            tree.load(path, Some(&[]), acl, stat);
        }
        tree.complete().expect("the initial nodes are a tree")
    }

    fn empty(last_zxid: Zxid, hash_key: u64) -> DataTree {
        DataTree {
            nodes: Nodes::new(hash_key),
            acls: AclTable::new(hash_key),
            ephemerals: BTreeMap::new(),
            expiring: BTreeSet::new(),
            usages: Usages::new(),
            digest: 0,
            data_bytes: 0,
            last_zxid,
            snapshots: OpenSnapshots::default(),
        }
    }

    /// Looks up a node. The empty path is the root, as in ZooKeeper's reads.
    pub fn get(&self, path: &str) -> Option<&Node> {
        let path = if path.is_empty() { path::ROOT } else { path };
        self.nodes.find(path).map(|n| &self.nodes[n])
    }

    /// The meter that is charged for the work on this tree.
    pub fn meter(&self) -> &Meter {
        &self.nodes.meter
    }

    pub fn set_meter(&mut self, meter: Meter) {
        self.nodes.meter = meter;
    }

    pub fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// The sum of one hash per node over its path, data, ACL and metadata. Equal trees have equal
    /// digests.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The total length of all paths and data, which `mntr` reports as `approximate_data_size`.
    pub fn data_bytes(&self) -> usize {
        self.data_bytes
    }

    pub fn ephemeral_count(&self) -> usize {
        self.ephemerals.values().map(BTreeSet::len).sum()
    }

    /// An upper bound of the size of the ACLs in a snapshot, in bytes.
    pub fn acl_bytes(&self) -> usize {
        self.acls.snapshot_bytes()
    }

    /// Returns two sizes of the ACLs in a snapshot: with full deduplication, and with none.
    pub fn acl_bytes_limits(&self) -> [usize; 2] {
        self.acls.snapshot_bytes_limits()
    }

    pub fn acl_count(&self) -> usize {
        self.acls.len()
    }

    /// All nodes, in ascending order of their paths.
    pub fn nodes(&self) -> Vec<&Node> {
        let mut nodes: Vec<&Node> = self.nodes.iter().collect();
        nodes.sort_by_key(|node| node.path_bytes());
        nodes
    }

    /// The total length of the names of a node's children, with a separator for each.
    pub fn child_name_bytes(&self, node: &Node) -> usize {
        self.meter().charge(node.child_count() * work::VISIT);
        let name_bytes = |child: &Node| child.path_bytes().len() + 1 - node.path_bytes().len();
        self.nodes.children(node).map(name_bytes).sum()
    }

    /// The names of a node's children in UTF-8, or `None` if their encoding in a response would
    /// exceed `bytes_max`. As in ZooKeeper, the names are in no particular order.
    pub fn child_names_within(&self, node: &Node, bytes_max: usize) -> Option<Vec<&[u8]>> {
        // Each name has a length prefix and at least one byte.
        if node.child_count() * 5 > bytes_max {
            return None;
        }
        // The parent's path may be far longer than the names, so it is not read for each child.
        let start = match node.path_bytes().len() {
            1 => 1,
            len => len + 1,
        };
        let mut names = Vec::with_capacity(node.child_count());
        let mut bytes = 0;
        for child in self.nodes.children(node) {
            let name = &child.path_bytes()[start..];
            self.meter().charge(work::LOOKUP);
            bytes += 4 + name.len();
            if bytes > bytes_max {
                return None;
            }
            names.push(name);
        }
        self.meter().charge(work::scan(bytes));
        Some(names)
    }

    /// The names of a node's children, in ascending order. This function is slower than
    /// [`DataTree::child_names_within`], so do not use it to serve a client.
    pub fn child_names(&self, node: &Node) -> Vec<&str> {
        let text = |name| str::from_utf8(name).expect("paths are valid UTF-8");
        let mut names = self
            .child_names_within(node, usize::MAX)
            .unwrap_or_default();
        names.sort();
        names.into_iter().map(text).collect()
    }

    /// A session's ephemeral nodes, in order of their paths.
    pub fn ephemerals(&self, owner: SessionId) -> impl Iterator<Item = &Arc<str>> {
        self.ephemerals.get(&owner).into_iter().flatten()
    }

    /// Number of nodes below this one.
    pub fn descendant_count(&self, path: &str) -> usize {
        match self.get(path) {
            Some(node) if node.path() == path::ROOT => self.nodes.len() - 1,
            Some(node) => self.nodes.below(node).count(),
            None => 0,
        }
    }

    /// The container and TTL nodes after this path, in order.
    pub fn expiring_after<'a>(
        &'a self,
        path: &Arc<str>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Node)> + use<'a> {
        let after = (Bound::Excluded(path.clone()), Bound::Unbounded);
        let node = |path| self.get(path).expect("every expiring node is in the tree");
        self.expiring
            .range(after)
            .map(move |path| (path, node(path)))
    }

    /// Sessions that own ephemeral nodes.
    pub fn owners(&self) -> impl ExactSizeIterator<Item = SessionId> {
        self.ephemerals.keys().copied()
    }

    /// The ephemeral node that follows `after`, or the first one, ordered by owner and then by path.
    pub fn ephemeral_after(
        &self,
        after: Option<&(SessionId, Arc<str>)>,
    ) -> Option<(SessionId, Arc<str>)> {
        let first = after.map_or(SessionId(i64::MIN), |(owner, _)| *owner);
        self.ephemerals.range(first..).find_map(|(&owner, paths)| {
            let last = if owner == first { after } else { None };
            let from = last.map_or(Bound::Unbounded, |(_, path)| Bound::Excluded(&**path));
            let path = paths.range::<str, _>((from, Bound::Unbounded)).next()?;
            Some((owner, path.clone()))
        })
    }

    /// Applies the next transaction.
    ///
    /// # Panics
    /// When it is not the next one.
    pub fn apply(&mut self, header: &TxnHeader, txn: &Txn) -> Result<TreeChanges, ApplyError> {
        assert!(
            self.last_zxid.precedes(header.zxid),
            "{:?} was applied after {:?}",
            header.zxid,
            self.last_zxid
        );
        let mut step = TxnApplier {
            tree: self,
            header,
            // A single write has at most two events.
            events: Vec::with_capacity(2),
        };
        let response = match txn {
            Txn::Error { code } => {
                Err(ErrorCode::from_wire(*code).unwrap_or(ErrorCode::SystemError))
            }
            _ => Ok(step.apply(txn)?),
        };
        let events = step.events;
        self.last_zxid = header.zxid;
        Ok(TreeChanges { response, events })
    }

    /// Changes a node. Updates the digest, and saves the old node for open snapshots.
    fn edit<R>(&mut self, n: u32, change: impl FnOnce(&mut Node) -> R) -> R {
        self.meter().charge(work::CHANGE);
        let node = &mut self.nodes[n];
        self.snapshots.before_write(n, Some(node));
        let before = (node.digest(), node.text_len());
        let out = change(node);
        let after = (node.digest(), node.text_len());
        self.digest = self.digest.wrapping_sub(before.0).wrapping_add(after.0);
        self.data_bytes = self.data_bytes - before.1 + after.1;
        out
    }

    /// Adds a node without linking it to its parent. Returns `None` if the node exists.
    fn insert(&mut self, node: Node) -> Option<u32> {
        self.meter().charge(work::CHANGE + node.text_len());
        let n = self.nodes.insert(node)?;
        self.snapshots.before_write(n, None);
        self.count_in(n);
        Some(n)
    }

    fn count_in(&mut self, n: u32) {
        let node = &self.nodes[n];
        if node.is_ephemeral() {
            let owned = self.ephemerals.entry(node.stat.session()).or_default();
            owned.insert(node.path().into());
        }
        if node.is_expiring() {
            self.expiring.insert(node.path().into());
        }
        self.digest = self.digest.wrapping_add(node.digest());
        self.data_bytes += node.text_len();
    }

    /// Removes a node without children.
    fn remove(&mut self, parent: u32, n: u32) -> Node {
        self.snapshots.before_write(n, Some(&self.nodes[n]));
        let node = self.nodes.remove(parent, n);
        self.meter()
            .charge(work::CHANGE + work::scan(node.text_len()));
        self.digest = self.digest.wrapping_sub(node.digest());
        self.data_bytes -= node.text_len();
        let freeing = self.acls.release(node.acl());
        self.meter().charge(freeing);
        if node.is_expiring() {
            self.expiring.remove(node.path());
        }
        if node.is_ephemeral() {
            let owned = self
                .ephemerals
                .get_mut(&node.stat.session())
                .expect("every ephemeral node is listed for its owner");
            owned.remove(node.path());
            if owned.is_empty() {
                self.ephemerals.remove(&node.stat.session());
            }
        }
        node
    }

    /// Adds a node that [`DataTree::complete`] will index and link to its parent.
    fn load(&mut self, path: &str, data: Option<&[u8]>, acl: Arc<AclList>, stat: StoredStat) {
        let n = self.nodes.push(Node::new(path, data, acl, stat));
        self.count_in(n);
    }
}

impl Default for DataTree {
    fn default() -> Self {
        DataTree::new()
    }
}

/// Open snapshots are not compared.
impl PartialEq for DataTree {
    fn eq(&self, other: &DataTree) -> bool {
        (self.last_zxid, self.nodes()) == (other.last_zxid, other.nodes())
    }
}

impl Eq for DataTree {}

/// Applies one transaction.
struct TxnApplier<'a> {
    tree: &'a mut DataTree,
    header: &'a TxnHeader,
    events: Vec<TreeEvent>,
}

impl TxnApplier<'_> {
    fn error(&self, what: &'static str, path: &Arc<str>) -> ApplyError {
        ApplyError {
            zxid: self.header.zxid,
            what,
            path: Arc::clone(path),
        }
    }

    fn find(&self, path: &Arc<str>) -> Result<u32, ApplyError> {
        let n = self.tree.nodes.find(path);
        n.ok_or_else(|| self.error("the node is missing", path))
    }

    fn event(&mut self, kind: EventType, path: Arc<str>, acl: Arc<AclList>) {
        self.events.push(TreeEvent { kind, path, acl });
    }

    fn apply(&mut self, txn: &Txn) -> Result<Response, ApplyError> {
        match txn {
            Txn::CreateSession { .. } | Txn::Error { .. } => {}
            Txn::CloseSession { paths } => self.close_session(paths.as_deref())?,
            Txn::Create(create) => {
                let path = create.path.clone();
                let stat = self.create(create)?;
                return Ok(match create.op {
                    CreateOp::Create => Response::Create { path },
                    CreateOp::Create2 | CreateOp::CreateContainer | CreateOp::CreateTtl { .. } => {
                        Response::Create2 { path, stat }
                    }
                });
            }
            Txn::Delete { path } | Txn::DeleteContainer { path } => self.delete(path)?,
            Txn::SetData {
                path,
                data,
                version,
            } => {
                let stat = self.set_data(path, data, *version)?;
                return Ok(Response::SetData { stat });
            }
            Txn::SetAcl { path, acl, version } => {
                let stat = self.set_acl(path, acl, *version)?;
                return Ok(Response::SetAcl { stat });
            }
            Txn::Configuration(configuration) => {
                let text = Bytes::from(configuration.text());
                if self.tree.get(path::CONFIG).and_then(Node::data) != Some(&text) {
                    self.set_data(&path::CONFIG.into(), &Some(text), -1)?;
                }
            }
            Txn::Check { path, version } => self.check(path, *version)?,
            Txn::Multi(parts) => return Ok(Response::Multi(self.multi(parts)?)),
        }
        Ok(Response::Empty)
    }

    fn create(&mut self, create: &CreateTxn) -> Result<Stat, ApplyError> {
        let path = &create.path;
        let header = self.header;
        let owner = match create.op {
            CreateOp::CreateContainer => Owner::Container,
            CreateOp::CreateTtl { ttl_ms } => Owner::Ttl { ttl_ms },
            CreateOp::Create | CreateOp::Create2 if create.ephemeral => {
                Owner::Session(header.session)
            }
            CreateOp::Create | CreateOp::Create2 => Owner::None,
        };
        if create.ephemeral && header.session == SessionId::NONE {
            return Err(self.error("an ephemeral node has no owner", path));
        }
        path::validate(path).map_err(|_| self.error("the path is invalid", path))?;
        if &**path == path::ROOT {
            return Err(self.error("the node exists", path));
        }
        let above = path::parent(path)
            .and_then(|above| self.tree.nodes.find(above))
            .ok_or_else(|| self.error("the parent is missing", path))?;
        let under = self.tree.edit(above, |parent| {
            if parent.is_ephemeral() {
                return Err("the parent is ephemeral");
            }
            let counter = parent.stat.cversion.wrapping_add(1);
            if create.parent_cversion != counter && create.parent_cversion != -1 {
                return Err("the parent's cversion does not match");
            }
            parent.stat.cversion = counter;
            parent.stat.pzxid = header.zxid;
            Ok((parent.path().into(), Arc::clone(parent.acl())))
        });
        let (parent_path, parent_acl) = under.map_err(|what| self.error(what, path))?;
        let acl = self.tree.acls.intern(&create.acl);
        let stat = StoredStat {
            czxid: header.zxid,
            mzxid: header.zxid,
            pzxid: header.zxid,
            ctime: header.time_ms,
            mtime: header.time_ms,
            ephemeral_owner: owner.to_stored(),
            ..StoredStat::default()
        };
        let node = Node::new(path, create.data.as_deref(), Arc::clone(&acl), stat);
        let stat = node.stat();
        let usage = Usage::of(&node);
        let inserted = self.tree.insert(node);
        let n = inserted.ok_or_else(|| self.error("the node exists", path))?;
        self.tree.nodes.link(above, n);
        self.tree.count_change(path, None, Some(usage));
        self.event(EventType::NodeCreated, Arc::clone(path), acl);
        self.event(EventType::NodeChildrenChanged, parent_path, parent_acl);
        Ok(stat)
    }

    fn delete(&mut self, path: &Arc<str>) -> Result<(), ApplyError> {
        if path::is_protected(path) {
            return Err(self.error("the node cannot be deleted", path));
        }
        let n = self.find(path)?;
        if self.tree.nodes[n].child_count() > 0 {
            return Err(self.error("the node has children", path));
        }
        let above = path::parent(path)
            .and_then(|above| self.tree.nodes.find(above))
            .expect("a node's parent exists");
        let node = self.tree.remove(above, n);
        self.tree.count_change(path, Some(Usage::of(&node)), None);
        let zxid = self.header.zxid;
        let (parent_path, parent_acl) = self.tree.edit(above, |parent| {
            parent.stat.pzxid = parent.stat.pzxid.max(zxid);
            (parent.path().into(), Arc::clone(parent.acl()))
        });
        self.event(
            EventType::NodeDeleted,
            Arc::clone(path),
            Arc::clone(node.acl()),
        );
        self.event(EventType::NodeChildrenChanged, parent_path, parent_acl);
        Ok(())
    }

    fn set_data(
        &mut self,
        path: &Arc<str>,
        data: &Option<Bytes>,
        version: i32,
    ) -> Result<Stat, ApplyError> {
        let header = self.header;
        // Changes of `/zookeeper/config` do not increment its version.
        let uncounted = version == -1 && &**path == path::CONFIG;
        let n = self.find(path)?;
        let changed = self.tree.edit(n, |node| {
            if version != next_version(node.stat.version) && !uncounted {
                return Err("the node's version does not match");
            }
            let old = Usage::of(node);
            node.set_data(data.as_deref());
            node.stat.version = version;
            node.stat.mzxid = header.zxid;
            node.stat.mtime = header.time_ms;
            let new = Usage::of(node);
            let acl = Arc::clone(node.acl());
            Ok((old, new, acl, node.stat()))
        });
        let (old, new, acl, stat) = changed.map_err(|what| self.error(what, path))?;
        self.tree.count_change(path, Some(old), Some(new));
        self.event(EventType::NodeDataChanged, Arc::clone(path), acl);
        Ok(stat)
    }

    fn set_acl(&mut self, path: &Arc<str>, acl: &[Acl], version: i32) -> Result<Stat, ApplyError> {
        let n = self.find(path)?;
        let acl = self.tree.acls.intern(acl);
        let changed = self.tree.edit(n, |node| {
            if version != next_version(node.stat.aversion) {
                return Err("the node's ACL version does not match");
            }
            let old = node.replace_acl(acl);
            node.stat.aversion = version;
            Ok((old, node.stat()))
        });
        let (old, stat) = changed.map_err(|what| self.error(what, path))?;
        let freeing = self.tree.acls.release(&old);
        self.tree.meter().charge(freeing);
        Ok(stat)
    }

    fn check(&self, path: &Arc<str>, version: i32) -> Result<(), ApplyError> {
        match self.tree.get(path) {
            None => Err(self.error("the node is missing", path)),
            Some(node) if version != -1 && version != node.stat.version => {
                Err(self.error("the node's version does not match", path))
            }
            Some(_) => Ok(()),
        }
    }

    fn multi(&mut self, parts: &[Txn]) -> Result<Vec<MultiResult>, ApplyError> {
        let failed = parts.iter().any(|part| matches!(part, Txn::Error { .. }));
        let mut results = Vec::with_capacity(parts.len());
        for part in parts {
            results.push(match (part, self.apply(part)?) {
                (Txn::Error { code }, _) => MultiResult::Error { err: *code },
                (Txn::Create(_), Response::Create { path }) if !failed => {
                    MultiResult::Create { path }
                }
                (Txn::Create(_), Response::Create2 { path, stat }) if !failed => {
                    MultiResult::Create2 { path, stat }
                }
                (Txn::Delete { .. }, _) if !failed => MultiResult::Delete,
                (_, Response::SetData { stat }) if !failed => MultiResult::SetData { stat },
                (Txn::Check { .. }, _) if !failed => MultiResult::Check,
                (_, _) => {
                    let what = "the operation is not allowed in a multi";
                    return Err(self.error(what, &path::ROOT.into()));
                }
            });
        }
        Ok(results)
    }

    /// Deletes the listed nodes, then any other ephemeral node of the session. Transactions from
    /// older logs list no nodes.
    fn close_session(&mut self, paths: Option<&[Arc<str>]>) -> Result<(), ApplyError> {
        let session = self.header.session;
        for path in paths.unwrap_or_default() {
            if self.tree.get(path).map(|node| node.stat.session()) != Some(session) {
                return Err(self.error("the session does not own the node", path));
            }
            self.delete(path)?;
        }
        let left = self.tree.ephemerals.get(&session).cloned();
        for path in left.unwrap_or_default() {
            self.delete(&path)?;
        }
        Ok(())
    }
}
