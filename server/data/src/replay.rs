//! Rebuilds the state of an Apache ZooKeeper server from a snapshot and the log after it.
//!
//! The snapshot is fuzzy: it is taken while transactions are applied, so each node in it is from
//! some moment at or after the snapshot's zxid. A node may even have been deleted and recreated
//! since that zxid. Replay is exact nevertheless, because a create replaces the node and the log
//! contains everything that happened to the node afterwards. Every other change is idempotent: it
//! either sets a field, or takes the maximum of the old and new values.
//!
//! In ZooKeeper: `FileTxnSnapLog.restore` and `DataTree.processTxn`.

use super::zookeeper::{CHARSETS, LoggedTxn, Snapshot, StoredNode};
use gamekeeper_core::base::{SessionId, Zxid};
use gamekeeper_core::proto::CreateOp;
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::session::SessionTable;
use gamekeeper_core::service::tree::{Owner, StoredStat, path};
use gamekeeper_core::txn::{CreateTxn, Txn, TxnHeader};
use indexmap::IndexMap;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::num::Wrapping;

type PathAndNode<'a> = (&'a str, StoredNode<'a>);

/// The nodes from which a state starts.
enum Source<'a> {
    File(&'a Snapshot),
    List(Vec<PathAndNode<'a>>),
}

impl<'a> Source<'a> {
    fn nodes(&self) -> Box<dyn Iterator<Item = PathAndNode<'a>> + '_> {
        match self {
            Source::File(snapshot) => Box::new(Snapshot::nodes(snapshot)),
            Source::List(nodes) => Box::new(nodes.iter().copied()),
        }
    }
}

/// The sums of [`StoredNode::digest_per_charset`] and [`StoredNode::checksum`] over all nodes.
#[derive(Default, PartialEq, Debug)]
struct Sums {
    digests: [Wrapping<u64>; CHARSETS],
    checksum: Wrapping<u64>,
}

impl Sums {
    fn add(&mut self, path: &str, node: &StoredNode<'_>) {
        for (sum, part) in self.digests.iter_mut().zip(node.digest_per_charset(path)) {
            *sum += part;
        }
        self.checksum += node.checksum(path);
    }

    fn remove(&mut self, path: &str, node: &StoredNode<'_>) {
        for (sum, part) in self.digests.iter_mut().zip(node.digest_per_charset(path)) {
            *sum -= part;
        }
        self.checksum -= node.checksum(path);
    }
}

/// The nodes and sessions during a replay. The nodes need not form a tree yet.
///
/// Copying or indexing millions of nodes would prolong a migration's downtime. The nodes therefore
/// borrow their content from the snapshot and the log, and only those that may change are indexed.
pub struct State<'a> {
    source: Source<'a>,
    /// For each node of the source, whether it is *final*: the replay cannot change it, so it is
    /// not in `nodes`.
    is_final: Vec<bool>,
    /// The greatest zxid in the final nodes.
    newest_final: Zxid,
    /// The order depends only on the input, so servers that import the same files get equal trees.
    nodes: IndexMap<&'a str, StoredNode<'a>>,
    /// The ephemeral nodes of each session.
    ephemerals: BTreeMap<SessionId, BTreeSet<&'a str>>,
    sums: Sums,
    pub sessions: SessionTable,
}

impl<'a> From<&'a Database> for State<'a> {
    fn from(database: &'a Database) -> State<'a> {
        let nodes = database
            .tree()
            .nodes()
            .into_iter()
            .map(|node| (node.path(), node.into()))
            .collect();
        State::new(Source::List(nodes), database.sessions(), [])
    }
}

/// Adds the paths of the nodes that `txn` names, and of their parents.
fn add_paths<'a>(txn: &'a Txn, all: &mut HashSet<&'a str>) {
    let mut add = |path: &'a str| all.extend(path::parent(path).into_iter().chain([path]));
    match txn {
        Txn::Create(CreateTxn { path, .. })
        | Txn::Delete { path }
        | Txn::DeleteContainer { path }
        | Txn::SetData { path, .. }
        | Txn::SetAcl { path, .. } => add(path),
        Txn::CloseSession { paths } => paths.iter().flatten().for_each(|path| add(path)),
        Txn::Multi(parts) => parts.iter().for_each(|part| add_paths(part, all)),
        Txn::CreateSession { .. }
        | Txn::Error { .. }
        | Txn::Check { .. }
        | Txn::Configuration(_) => {}
    }
}

/// The greatest zxid in a node. The data zxid of `/zookeeper/config` does not count, because
/// ZooKeeper sets it to the version in its configuration file at every start.
fn newest_in(path: &str, stat: StoredStat) -> Zxid {
    let structure = stat.czxid.max(stat.pzxid);
    if path == path::CONFIG {
        structure
    } else {
        structure.max(stat.mzxid)
    }
}

impl<'a> State<'a> {
    /// Creates the state of a snapshot. Only the transactions in `log` may be applied to it.
    pub fn of_snapshot(snapshot: &'a Snapshot, log: &'a [LoggedTxn]) -> State<'a> {
        let log = log.iter().map(|logged| &logged.txn);
        State::new(Source::File(snapshot), &snapshot.sessions, log)
    }

    fn new(
        source: Source<'a>,
        sessions: &SessionTable,
        log: impl IntoIterator<Item = &'a Txn>,
    ) -> State<'a> {
        let mut named = HashSet::from([path::ROOT, path::ZOOKEEPER, path::QUOTA, path::CONFIG]);
        log.into_iter().for_each(|txn| add_paths(txn, &mut named));
        let mut state = State {
            source: Source::List(Vec::new()),
            is_final: Vec::new(),
            newest_final: Zxid::ZERO,
            nodes: IndexMap::with_capacity(named.len()),
            ephemerals: BTreeMap::new(),
            sums: Sums::default(),
            sessions: sessions.clone(),
        };
        for (path, node) in source.nodes() {
            // The end of a session changes its ephemeral nodes and their parents without naming
            // them.
            let is_final = node.stat.session() == SessionId::NONE
                && { node.stat.cversion } == 0
                && !node.acl.is_empty()
                && !named.contains(path);
            state.is_final.push(is_final);
            if is_final {
                state.sums.add(path, &node);
                state.newest_final = state.newest_final.max(newest_in(path, node.stat));
            } else {
                state.insert(path, node);
            }
        }
        State { source, ..state }
    }

    /// All nodes, the root first.
    pub fn nodes(&self) -> impl Iterator<Item = PathAndNode<'a>> {
        let source = self.source.nodes().zip(&self.is_final);
        let unchanged = source.filter_map(|(node, is_final)| is_final.then_some(node));
        self.nodes
            .iter()
            .map(|(path, node)| (*path, *node))
            .chain(unchanged)
    }

    /// Looks up one of the nodes that every tree has.
    pub fn system_node(&self, path: &str) -> Option<StoredNode<'a>> {
        self.nodes.get(path).copied()
    }

    /// The path of a node whose ACL is neither in the snapshot nor in the log.
    pub fn find_missing_acl(&self) -> Option<&'a str> {
        let found = self.nodes.iter().find(|(_, node)| node.acl.is_empty());
        found.map(|(path, _)| *path)
    }

    /// True if `digest` is ZooKeeper's digest of all nodes in one of the known charsets.
    pub fn has_digest(&self, digest: u64) -> bool {
        self.sums.digests.contains(&Wrapping(digest))
    }

    /// A checksum of the nodes that an import of this state would keep. It omits the ephemeral
    /// nodes of unknown sessions. If a lock holder's session is missing on one server, that
    /// server's checksum therefore differs from the others.
    pub fn checksum(&self) -> u64 {
        self.ephemerals
            .iter()
            .filter(|(owner, _)| !self.sessions.contains(**owner))
            .flat_map(|(_, paths)| paths)
            .map(|path| self.nodes[path].checksum(path))
            .fold(self.sums.checksum.0, u64::wrapping_sub)
    }

    /// The greatest zxid in the nodes.
    pub fn newest_change(&self) -> Zxid {
        self.nodes
            .iter()
            .map(|(path, node)| newest_in(path, node.stat))
            .fold(self.newest_final, Zxid::max)
    }

    /// Adds or replaces a node that is not final, whether it has a parent or not.
    pub fn insert(&mut self, path: &'a str, node: StoredNode<'a>) {
        if let Some(old) = self.nodes.insert(path, node) {
            self.forget(path, &old);
        }
        self.sums.add(path, &node);
        let session = node.stat.session();
        if session != SessionId::NONE {
            self.ephemerals.entry(session).or_default().insert(path);
        }
    }

    /// Updates the sums and the owner's list of ephemeral nodes after a node was removed or
    /// replaced.
    fn forget(&mut self, path: &str, old: &StoredNode<'_>) {
        self.sums.remove(path, old);
        if let Some(owned) = self.ephemerals.get_mut(&old.stat.session()) {
            owned.remove(path);
        }
    }

    /// Changes a node. A node that is missing was deleted while the snapshot was being written.
    fn edit(&mut self, path: &str, change: impl FnOnce(&mut StoredNode<'a>)) {
        if let Some(node) = self.nodes.get_mut(path) {
            self.sums.remove(path, node);
            change(node);
            self.sums.add(path, node);
        }
    }

    pub fn apply(&mut self, header: &TxnHeader, txn: &'a Txn) {
        match txn {
            Txn::CreateSession { timeout_ms, .. } => {
                let timeout_ms = u32::try_from(*timeout_ms).unwrap_or(0);
                self.sessions.open(header.session, timeout_ms, None);
            }
            Txn::CloseSession { paths } => {
                self.sessions.close(header.session);
                // The snapshot may lack these nodes, and their parents' `pzxid` must still rise.
                for path in paths.iter().flatten() {
                    self.delete(path, header.zxid);
                }
                self.end_session(header.session, header.zxid);
            }
            Txn::Create(create) => self.create(header, create),
            Txn::Delete { path } | Txn::DeleteContainer { path } => self.delete(path, header.zxid),
            Txn::SetData {
                path,
                data,
                version,
            } => self.edit(path, |node| {
                node.data = data.as_deref();
                node.stat.version = *version;
                node.stat.mzxid = header.zxid;
                node.stat.mtime = header.time_ms;
            }),
            Txn::SetAcl { path, acl, version } => self.edit(path, |node| {
                node.acl = acl;
                node.stat.aversion = *version;
            }),
            Txn::Multi(parts) => {
                let failed = |part: &Txn| matches!(part, Txn::Error { .. });
                if !parts.iter().any(failed) {
                    parts.iter().for_each(|part| self.apply(header, part));
                }
            }
            Txn::Error { .. } | Txn::Check { .. } | Txn::Configuration(_) => {}
        }
    }

    fn create(&mut self, header: &TxnHeader, create: &'a CreateTxn) {
        let parent = path::parent(&create.path).filter(|path| self.nodes.contains_key(path));
        let Some(parent) = parent else {
            // The parent was deleted while the snapshot was being written. This node was deleted
            // before its parent, so the create can be skipped.
            return;
        };
        self.edit(parent, |StoredNode { stat, .. }| {
            let counter = match create.parent_cversion {
                // Old logs lack the parent's cversion, and a replayed create must not count twice.
                -1 if header.zxid > { stat.pzxid } => stat.cversion.wrapping_add(1),
                counter => counter,
            };
            if counter > stat.cversion {
                stat.cversion = counter;
                stat.pzxid = stat.pzxid.max(header.zxid);
            }
        });
        let owner = match create.op {
            CreateOp::CreateContainer => Owner::Container,
            CreateOp::CreateTtl { ttl_ms } => Owner::Ttl { ttl_ms },
            _ if create.ephemeral => Owner::Session(header.session),
            _ => Owner::None,
        };
        let node = StoredNode {
            data: create.data.as_deref(),
            acl: &create.acl,
            stat: StoredStat {
                czxid: header.zxid,
                mzxid: header.zxid,
                pzxid: header.zxid,
                ctime: header.time_ms,
                mtime: header.time_ms,
                ephemeral_owner: owner.to_stored(),
                ..StoredStat::default()
            },
        };
        self.insert(&create.path, node);
    }

    fn delete(&mut self, path: &str, zxid: Zxid) {
        if let Some(node) = self.nodes.swap_remove(path) {
            self.forget(path, &node);
        }
        if let Some(parent) = path::parent(path) {
            self.edit(parent, |node| node.stat.pzxid = node.stat.pzxid.max(zxid));
        }
    }

    fn end_session(&mut self, session: SessionId, zxid: Zxid) {
        for path in self.ephemerals.remove(&session).unwrap_or_default() {
            self.delete(path, zxid);
        }
    }

    /// Deletes the ephemeral nodes of sessions that no longer exist, and returns their number.
    pub fn end_lost_sessions(&mut self, zxid: Zxid) -> usize {
        let before = self.nodes.len();
        let owners: Vec<SessionId> = self.ephemerals.keys().copied().collect();
        for session in owners {
            if !self.sessions.contains(session) {
                self.end_session(session, zxid);
            }
        }
        before - self.nodes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::Epoch;
    use gamekeeper_core::proto::{Acl, Id};
    use gamekeeper_core::service::tree::{DataTree, next_version};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    const PATHS: [&str; 6] = ["/a", "/a/a", "/a/b", "/a/a/a", "/b", "/b/a"];

    /// Generates a change that is valid in `tree`, or else an error transaction.
    fn generate_change(rng: &mut StdRng, tree: &DataTree, is_in_multi: bool) -> Txn {
        let path = PATHS[rng.random_range(0..PATHS.len())];
        let data = Some(vec![rng.random::<u8>()].into());
        let acl = vec![Acl::new(rng.random_range(1..32), Id::anyone())];
        let parent = tree.get(path::parent(path).expect("has a parent"));
        let parent = parent.filter(|parent| !parent.is_ephemeral());
        let node = tree.get(path);
        let path = path.into();
        let choice = rng.random_range(0..4);
        match (node, parent) {
            (None, Some(parent)) => Txn::Create(CreateTxn {
                op: match choice {
                    0 => CreateOp::CreateContainer,
                    1 => CreateOp::CreateTtl { ttl_ms: 5 },
                    _ => CreateOp::Create2,
                },
                path,
                data,
                acl,
                ephemeral: choice == 2,
                parent_cversion: parent.stored().cversion + 1,
            }),
            (Some(node), _) if choice == 0 && !is_in_multi => {
                let version = next_version(node.stored().aversion);
                Txn::SetAcl { path, acl, version }
            }
            (Some(node), _) if choice == 1 || node.child_count() > 0 => Txn::SetData {
                path,
                data,
                version: next_version(node.stored().version),
            },
            (Some(_), _) => Txn::Delete { path },
            (None, None) => Txn::Error { code: -101 },
        }
    }

    /// Generates a log, and the database before and after each of its transactions.
    fn generate_history(rng: &mut StdRng) -> (Vec<(TxnHeader, Txn)>, Vec<Database>) {
        let mut log = Vec::new();
        let mut databases = vec![Database::new()];
        let mut sessions = [1, 2].map(SessionId);
        for counter in 1..=50 {
            let mut database = databases[log.len()].clone();
            let session = &mut sessions[rng.random_range(0..2)];
            let header = TxnHeader {
                session: *session,
                cxid: 0,
                zxid: Zxid::new(Epoch(0), counter),
                time_ms: counter.into(),
            };
            let tree = database.tree();
            let txn = match rng.random_range(0..8) {
                _ if !database.sessions().contains(*session) => Txn::CreateSession {
                    timeout_ms: 9000,
                    password: None,
                    owner: None,
                },
                0 => {
                    let paths = Some(tree.ephemerals(*session).cloned().collect());
                    session.0 += 2;
                    Txn::CloseSession { paths }
                }
                1 => {
                    let first = generate_change(rng, tree, true);
                    let mut between = tree.clone();
                    between.apply(&header, &first).expect("is valid");
                    let parts = vec![first, generate_change(rng, &between, true)];
                    let error = parts.iter().find(|part| matches!(part, Txn::Error { .. }));
                    Txn::Multi(error.map_or(parts.clone(), |error| vec![error.clone()]))
                }
                _ => generate_change(rng, tree, false),
            };
            let applied = database.apply_txn(header.zxid, header, txn.clone());
            applied.expect("is valid");
            log.push((header, txn));
            databases.push(database);
        }
        (log, databases)
    }

    /// Takes a snapshot as ZooKeeper does: depth first, while time advances through `databases`.
    fn take_fuzzy_snapshot<'a>(
        rng: &mut StdRng,
        databases: &'a [Database],
        log: &'a [(TxnHeader, Txn)],
    ) -> State<'a> {
        let mut now = 0;
        let mut advance = || {
            now = (now + rng.random_range(0..6)).min(databases.len() - 1);
            &databases[now]
        };
        let sessions = advance().sessions();
        let mut nodes = Vec::new();
        let known = advance().tree().nodes();
        let mut left = vec![path::ROOT.to_string()];
        while let Some(path) = left.pop() {
            let tree = advance().tree();
            let Some(node) = tree.get(&path) else {
                continue;
            };
            let mut stored = StoredNode::from(node);
            if !known.iter().any(|known| known.acl() == node.acl()) {
                stored.acl = &[];
            }
            nodes.push((node.path(), stored));
            left.extend(
                tree.child_names(node)
                    .into_iter()
                    .map(|name| format!("{}/{name}", path.trim_end_matches('/'))),
            );
        }
        State::new(
            Source::List(nodes),
            sessions,
            log.iter().map(|(_, txn)| txn),
        )
    }

    #[test]
    fn replay_over_any_fuzzy_snapshot_is_exact() {
        for seed in 0..500 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let (log, databases) = generate_history(rng);
            let start = rng.random_range(0..log.len());
            let mut state = take_fuzzy_snapshot(rng, &databases[start..], &log[start..]);
            for (header, txn) in &log[start..] {
                state.apply(header, txn);
            }
            let expected = State::from(&databases[log.len()]);
            let sorted = [&state, &expected].map(|state| {
                let mut nodes: Vec<_> = state.nodes().collect();
                nodes.sort_by_key(|(path, _)| *path);
                nodes
            });
            assert_eq!(sorted[0], sorted[1], "seed {seed}");
            assert_eq!(state.sessions, expected.sessions, "seed {seed}");
            assert_eq!(state.sums, expected.sums, "seed {seed}");
            assert_eq!(state.end_lost_sessions(Zxid::ZERO), 0, "seed {seed}");
        }
    }
}
