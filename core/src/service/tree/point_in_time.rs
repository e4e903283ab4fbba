//! Writes and loads point-in-time snapshots of the tree. A snapshot is written node by node while
//! transactions continue.
//!
//! Snapshots are copy-on-write, and several may be open. Before a transaction changes a node, the
//! tree saves a copy of the node for each open snapshot that has not written it yet. Snapshots
//! share these copies.
//!
//! Invariants: a snapshot is the tree at the moment it was opened; one step visits a limited number
//! of nodes; [`TreeLoader`] accepts only nodes that form a tree with the expected digest.
//!
//! The layout of a node is in `docs/internals/formats.md`. (ZooKeeper's own snapshots are fuzzy,
//! not point-in-time.)

use super::node::{Node, StoredStat};
use super::{AclList, DataTree, path};
use crate::base::limits::{SNAPSHOT_ACLS_MAX, SNAPSHOT_VISITS_MAX};
use crate::base::{FeatureLevel, Zxid};
use crate::jute::{JuteError, Reader, Record, Writer};
use crate::proto::Acl;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SnapshotId(pub u64);

/// Why a tree cannot be loaded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LoadError {
    #[error("malformed node: {0}")]
    Malformed(#[from] JuteError),
    #[error("misplaced node {path:?}: {what}")]
    Misplaced { what: &'static str, path: Arc<str> },
    #[error("a node that must exist is missing")]
    Incomplete,
    #[error("digest mismatch: found {found:#x}, expected {expected:#x}")]
    Digest { found: u64, expected: u64 },
}

fn misplaced(what: &'static str, path: &str) -> LoadError {
    let path = path.into();
    LoadError::Misplaced { what, path }
}

/// An open snapshot: its position, and the ACLs written so far.
#[derive(Clone, Debug)]
struct OpenSnapshot {
    /// The slot numbers that the snapshot has not reached yet.
    left: Range<u32>,
    /// The original contents of those slots that have since changed; `None` if the slot was empty.
    saved: BTreeMap<u32, Option<Arc<Node>>>,
    /// The serial numbers of the ACLs written so far, and their numbers in the snapshot.
    acls: BTreeMap<u64, i32>,
    /// The feature level at the time the snapshot was opened. It determines the snapshot's format.
    level: FeatureLevel,
}

#[derive(Clone, Debug, Default)]
pub(super) struct OpenSnapshots {
    open: BTreeMap<SnapshotId, OpenSnapshot>,
}

impl OpenSnapshots {
    /// Saves the node in slot `n` for the open snapshots that still need it. Must be called before
    /// a node is changed, deleted or created; for a new node, `node` is `None`.
    pub fn before_write(&mut self, n: u32, node: Option<&Node>) {
        let mut copy = None;
        for open in self.open.values_mut() {
            if open.left.contains(&n) && !open.saved.contains_key(&n) {
                let copy = copy.get_or_insert_with(|| node.cloned().map(Arc::new));
                open.saved.insert(n, copy.clone());
            }
        }
    }
}

/// A node for [`DataTree::of_nodes`].
pub struct ImportedNode<'a> {
    pub path: &'a str,
    pub data: Option<&'a [u8]>,
    pub acl: &'a [Acl],
    pub stat: StoredStat,
}

impl DataTree {
    /// Opens a snapshot of the current tree.
    ///
    /// # Panics
    /// When a snapshot with this id is open.
    pub fn snapshot_open(&mut self, id: SnapshotId, level: FeatureLevel) {
        let open = OpenSnapshot {
            left: 0..self.nodes.end(),
            saved: BTreeMap::new(),
            acls: BTreeMap::new(),
            level,
        };
        let before = self.snapshots.open.insert(id, open);
        assert!(before.is_none(), "snapshot {id:?} is open already");
    }

    /// Writes the next nodes, each wrapped by `frame`, until `out` has `bytes_max` bytes or
    /// `SNAPSHOT_VISITS_MAX` slots were visited. Returns true when the snapshot is complete.
    ///
    /// # Panics
    /// When the snapshot is not open.
    pub fn snapshot_step(
        &mut self,
        id: SnapshotId,
        out: &mut Writer,
        bytes_max: usize,
        mut frame: impl FnMut(&mut Writer, &mut dyn FnMut(&mut Writer)),
    ) -> bool {
        let open = self
            .snapshots
            .open
            .get_mut(&id)
            .expect("the snapshot is open");
        for n in open.left.by_ref().take(SNAPSHOT_VISITS_MAX) {
            let saved = open.saved.remove(&n);
            let node = match &saved {
                Some(saved) => saved.as_deref(),
                None => self.nodes.get(n),
            };
            let Some(node) = node else { continue };
            frame(out, &mut |out| {
                out.string(node.path());
                out.buffer(node.data());
                write_acl(node.acl(), &mut open.acls, out);
                if open.level >= FeatureLevel::COMPACT_STATS {
                    node.stored().write_compact(out);
                } else {
                    node.stored().write(out);
                }
            });
            if out.len() >= bytes_max {
                break;
            }
        }
        open.left.is_empty()
    }

    /// Builds a tree from all its nodes, of which the root must be the first.
    pub fn of_nodes<'a>(
        zxid: Zxid,
        nodes: impl IntoIterator<Item = ImportedNode<'a>>,
    ) -> Result<DataTree, LoadError> {
        let mut tree = DataTree::empty(zxid, 0);
        // Nodes share ACL slices. Cache the slices by address, so that each is read only once.
        let mut interned = BTreeMap::new();
        for ImportedNode {
            path,
            data,
            acl,
            stat,
        } in nodes
        {
            if path::validate(path).is_err() {
                return Err(misplaced("the path is invalid", path));
            }
            let acl = match interned.entry((acl.as_ptr(), acl.len())) {
                Entry::Occupied(known) => tree.acls.share(Arc::clone(known.get())),
                Entry::Vacant(new) => Arc::clone(new.insert(tree.acls.intern(acl))),
            };
            tree.load(path, data, acl, stat);
        }
        let mut tree = tree.complete()?;
        tree.count_all();
        Ok(tree)
    }

    /// Indexes all nodes and links each to its parent. A parent's stat is not updated, because it
    /// was loaded with its final values.
    pub(super) fn complete(mut self) -> Result<DataTree, LoadError> {
        if let Some(node) = self.nodes.index() {
            return Err(misplaced("the node exists", node.path()));
        }
        if self.nodes.find(path::ROOT) != Some(0) {
            return Err(LoadError::Incomplete);
        }
        // Most nodes have the same parent as the previous one.
        let mut parent = 0;
        for n in 1..self.nodes.end() {
            let path = self.nodes[n].path();
            let above = path::parent(path).unwrap_or_default();
            if self.nodes[parent].path() != above {
                let found = self.nodes.find(above);
                parent = found.ok_or_else(|| misplaced("the parent is missing", path))?;
            }
            if self.nodes[parent].is_ephemeral() {
                return Err(misplaced("the parent is ephemeral", path));
            }
            self.nodes.link(parent, n);
        }
        let always = [path::ZOOKEEPER, path::QUOTA, path::CONFIG];
        if always.iter().all(|path| self.get(path).is_some()) {
            Ok(self)
        } else {
            Err(LoadError::Incomplete)
        }
    }

    pub(crate) fn open_snapshots(&self) -> impl Iterator<Item = SnapshotId> {
        let OpenSnapshots { open } = &self.snapshots;
        open.keys().copied()
    }

    /// Closes a snapshot, complete or not. Does nothing when it is not open.
    pub fn snapshot_close(&mut self, id: SnapshotId) {
        self.snapshots.open.remove(&id);
    }
}

/// Writes an ACL's number, and the ACL itself the first time.
fn write_acl(acl: &AclList, acls: &mut BTreeMap<u64, i32>, out: &mut Writer) {
    if let Some(number) = acls.get(&acl.serial()) {
        out.int(*number);
        return;
    }
    let number = acls.len() as i32;
    out.int(number);
    out.records(Some(&acl[..]));
    if number < SNAPSHOT_ACLS_MAX {
        acls.insert(acl.serial(), number);
    }
}

/// A node as a snapshot stores it.
#[derive(Debug)]
pub struct NodeRecord<'a, A> {
    pub path: Cow<'a, str>,
    pub data: Option<&'a [u8]>,
    pub acl: A,
    pub stat: StoredStat,
}

/// The ACL of a [`NodeRecord`].
#[derive(Debug)]
pub enum StoredAcl<'a, A> {
    /// That of an earlier node.
    Known(&'a A),
    New(Vec<Acl>),
}

/// Decodes the nodes of one snapshot, in their order. `A` is the caller's type for an ACL.
#[derive(Clone, Debug)]
pub struct NodeReader<A> {
    acls: Vec<A>,
    level: FeatureLevel,
}

impl<A: Clone> NodeReader<A> {
    pub fn new(level: FeatureLevel) -> NodeReader<A> {
        let acls = Vec::new();
        NodeReader { acls, level }
    }

    pub fn read<'a>(
        &mut self,
        from: &mut Reader<'a>,
        convert: impl FnOnce(StoredAcl<'_, A>) -> A,
    ) -> Result<NodeRecord<'a, A>, JuteError> {
        Ok(NodeRecord {
            path: from.string()?,
            data: from.slice()?,
            acl: self.read_acl(from, convert)?,
            stat: if self.level >= FeatureLevel::COMPACT_STATS {
                StoredStat::read_compact(from)?
            } else {
                StoredStat::read(from)?
            },
        })
    }

    fn read_acl(
        &mut self,
        from: &mut Reader<'_>,
        convert: impl FnOnce(StoredAcl<'_, A>) -> A,
    ) -> Result<A, JuteError> {
        let number = from.int()?;
        let n = usize::try_from(number).map_err(|_| JuteError::BadLength(number))?;
        if let Some(known) = self.acls.get(n) {
            return Ok(convert(StoredAcl::Known(known)));
        }
        if n > self.acls.len() {
            return Err(JuteError::BadValue(i64::from(number), "number of an ACL"));
        }
        let entries = from.records()?.ok_or(JuteError::UnexpectedNull)?;
        let acl = convert(StoredAcl::New(entries));
        // Once the table of numbered ACLs is full, an ACL is written in full for each node.
        if number < SNAPSHOT_ACLS_MAX {
            self.acls.push(acl.clone());
        }
        Ok(acl)
    }
}

/// Builds a tree from the nodes of a snapshot.
#[derive(Clone, Debug)]
pub struct TreeLoader {
    tree: DataTree,
    digest: u64,
    reader: NodeReader<Arc<AclList>>,
}

impl TreeLoader {
    /// Creates a loader. `digest` is the expected digest of the tree at `zxid`.
    pub fn new(zxid: Zxid, digest: u64, level: FeatureLevel, hash_key: u64) -> TreeLoader {
        TreeLoader {
            tree: DataTree::empty(zxid, hash_key),
            digest,
            reader: NodeReader::new(level),
        }
    }

    pub fn node(&mut self, from: &mut Reader<'_>) -> Result<(), LoadError> {
        let acls = &mut self.tree.acls;
        let node = self.reader.read(from, |acl| match acl {
            StoredAcl::Known(known) => acls.share(known.clone()),
            StoredAcl::New(entries) => acls.intern(&entries),
        })?;
        let NodeRecord {
            path,
            data,
            acl,
            stat,
        } = node;
        if path::validate(&path).is_err() {
            return Err(misplaced("the path is invalid", &path));
        }
        if stat.czxid.max(stat.mzxid).max(stat.pzxid) > self.tree.last_zxid {
            return Err(misplaced("newer than the snapshot", &path));
        }
        self.tree.load(&path, data, acl, stat);
        Ok(())
    }

    pub fn finish(self) -> Result<DataTree, LoadError> {
        let mut tree = self.tree.complete()?;
        if tree.digest != self.digest {
            return Err(LoadError::Digest {
                found: tree.digest,
                expected: self.digest,
            });
        }
        tree.count_all();
        Ok(tree)
    }

    pub fn node_count(&self) -> usize {
        self.tree.node_count()
    }
}
