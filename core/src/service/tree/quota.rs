//! Quotas: limits on the number of nodes and the bytes of data in a subtree.
//!
//! The limits of `/app` are the data of `/zookeeper/quota/app/zookeeper_limits`, which clients
//! write. Its usage is the data of the sibling node `zookeeper_stats`, which the tree updates on
//! every change without incrementing its version. A quota exists only if both nodes do.
//!
//! Invariants: `zookeeper_stats` holds the actual usage, regardless of what clients write to it.
//! A node counts toward every quota above it, so a nested quota never lifts an enclosing one.
//!
//! In ZooKeeper: `Quotas`, `StatsTrack`, `DataTree.updateQuotaStat`, `ZooKeeperServer.checkQuota`.

use super::{DataTree, Node, path};
use crate::base::limits::QUOTA_DEPTH_MAX;
use crate::base::work;
use std::collections::BTreeMap;
use std::iter::{once, successors};
use std::ops::{Add, AddAssign, Neg};
use std::sync::Arc;

/// Maximum length of a quota's limits, which every write in its subtree has to parse.
const TEXT_BYTES_MAX: usize = 200;

/// A node count and a data size, or a change in them.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Usage {
    pub count: i64,
    pub bytes: i64,
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        Usage {
            count: self.count + other.count,
            bytes: self.bytes + other.bytes,
        }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Usage) {
        *self = *self + other;
    }
}

impl Neg for Usage {
    type Output = Usage;

    fn neg(self) -> Usage {
        Usage {
            count: -self.count,
            bytes: -self.bytes,
        }
    }
}

impl Usage {
    pub(super) fn of(node: &Node) -> Usage {
        Usage {
            count: 1,
            bytes: node.data_len() as i64,
        }
    }

    fn text(self) -> String {
        format!("count={},bytes={}", self.count, self.bytes)
    }
}

/// Usage by quota path.
pub type Usages = BTreeMap<Arc<str>, Usage>;

/// The limits of a quota. [`i64::MAX`] means unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Exceeding these limits is logged.
    pub soft: Usage,
    /// Writes that would exceed these limits are rejected if `enforceQuota` is set.
    pub hard: Usage,
}

impl Limits {
    /// Parses `count=5,bytes=-1=;byteHardLimit=100;countHardLimit=-1`. A malformed or negative
    /// value means unlimited, and so does an oversized text.
    fn parse(text: &[u8]) -> Limits {
        let text = if text.len() > TEXT_BYTES_MAX {
            &[]
        } else {
            text
        };
        let unlimited = Usage {
            count: i64::MAX,
            bytes: i64::MAX,
        };
        let mut soft = unlimited;
        let mut hard = unlimited;
        for entry in String::from_utf8_lossy(text).split([',', ';']) {
            let mut parts = entry.split('=');
            let limit = match parts.next() {
                Some("count") => &mut soft.count,
                Some("bytes") => &mut soft.bytes,
                Some("countHardLimit") => &mut hard.count,
                Some("byteHardLimit") => &mut hard.bytes,
                _ => continue,
            };
            let number = parts.next().and_then(|number| number.parse().ok());
            *limit = number.filter(|number| *number >= 0).unwrap_or(i64::MAX);
        }
        Limits { soft, hard }
    }
}

/// The quota that a node belongs to.
#[derive(Clone, Copy, Debug)]
pub struct Quota<'a> {
    pub path: &'a Arc<str>,
    pub limits: Limits,
    pub usage: Usage,
}

/// If `node` is a `zookeeper_stats` node, returns the path to which its quota applies. The root,
/// ZooKeeper's own nodes and very deep nodes cannot have quotas.
pub fn limited_path(node: &str) -> Option<&str> {
    limited_by(node, "/zookeeper_stats")
}

/// The path whose limits or usage are in `node`.
pub fn quota_path(node: &str) -> Option<&str> {
    limited_path(node).or_else(|| limited_by(node, "/zookeeper_limits"))
}

#[inline]
fn limited_by<'p>(node: &'p str, name: &str) -> Option<&'p str> {
    let limited = node.strip_prefix(path::QUOTA)?.strip_suffix(name)?;
    let own = limited.strip_prefix(path::ZOOKEEPER);
    let is_own = own.is_some_and(|own| own.is_empty() || own.starts_with('/'));
    let depth = limited.matches('/').count();
    (limited.starts_with('/') && !is_own && depth <= QUOTA_DEPTH_MAX).then_some(limited)
}

/// The position of a node in the subtree of `/zookeeper/quota`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaNode<'a> {
    /// The path whose quota the node belongs to.
    pub limited: &'a str,
    /// True for `zookeeper_limits`, `zookeeper_stats` and their descendants. False for the
    /// directories that lead to them.
    pub is_content: bool,
}

impl QuotaNode<'_> {
    /// Classifies the node with this path. Returns `None` if it is not below `/zookeeper/quota`.
    pub fn of(node: &str) -> Option<QuotaNode<'_>> {
        let rest = node.strip_prefix(path::QUOTA)?;
        if !rest.is_empty() && !rest.starts_with('/') {
            return None;
        }
        let end: usize = rest
            .split('/')
            .skip(1)
            .take_while(|name| !["zookeeper_limits", "zookeeper_stats"].contains(name))
            .map(|name| 1 + name.len())
            .sum();
        Some(QuotaNode {
            limited: if end == 0 { path::ROOT } else { &rest[..end] },
            is_content: end < rest.len(),
        })
    }
}

/// Returns the paths whose quotas, if set, would apply to `path`, innermost first.
fn covering(path: &str) -> impl Iterator<Item = &str> {
    // Skip ancestors deeper than `QUOTA_DEPTH_MAX`. Slash 0 is the leading slash.
    let deeper = path.match_indices('/').nth(QUOTA_DEPTH_MAX);
    let first = &path[..deeper.map_or(path.len(), |(at, _)| at)];
    successors(Some(first), |at| path::parent(at)).take_while(|at| *at != path::ROOT)
}

impl DataTree {
    pub fn has_quotas(&self) -> bool {
        !self.usages.is_empty()
    }

    /// The quotas toward which a node at this path counts, innermost first. A quota without a
    /// `zookeeper_limits` is unlimited.
    pub fn quotas_of<'a>(&'a self, path: &str) -> impl Iterator<Item = Quota<'a>> {
        self.covering_quotas(path).map(|(path, usage)| {
            let limits = self.get(&format!("{}{path}/zookeeper_limits", path::QUOTA));
            Quota {
                path,
                limits: Limits::parse(limits.and_then(Node::data).unwrap_or_default()),
                usage: *usage,
            }
        })
    }

    /// The quotas that cover `path`: the path on which each is set, and its usage.
    fn covering_quotas<'a>(
        &'a self,
        path: &str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Usage)> {
        let path = if self.usages.is_empty() {
            path::ROOT
        } else {
            path
        };
        covering(path).filter_map(|at| {
            self.meter().charge(work::LOOKUP + work::scan(at.len()));
            self.usages.get_key_value(at)
        })
    }

    /// Returns the cost of creating a quota for `path`: the number of nodes in its subtree, capped
    /// at `visits_max`.
    pub fn count_up_to(&self, path: &str, visits_max: usize) -> usize {
        self.at_and_below(path).take(visits_max).count()
    }

    fn at_and_below(&self, path: &str) -> impl Iterator<Item = &Node> {
        self.get(path)
            .into_iter()
            .flat_map(|node| once(node).chain(self.nodes.below(node)))
    }

    /// Updates quota usage for a changed node. `old` and `new` are the node's own usage before and
    /// after the change. `old` is `None` for a create, and `new` is `None` for a delete.
    #[inline]
    pub(super) fn count_change(&mut self, path: &str, old: Option<Usage>, new: Option<Usage>) {
        if self.has_quotas() || path.starts_with(path::QUOTA) {
            self.update_usages(path, old, new);
        }
    }

    fn update_usages(&mut self, path: &str, old: Option<Usage>, new: Option<Usage>) {
        let change = new.unwrap_or_default() + -old.unwrap_or_default();
        let counted = self.covering_quotas(path);
        let changed = counted.map(|(counted, usage)| (Arc::clone(counted), *usage + change));
        for (counted, usage) in changed.collect::<Vec<_>>() {
            self.set_usage(counted, usage);
        }
        let Some(limited) = limited_path(path) else {
            return;
        };
        if new.is_none() {
            self.usages.remove(limited);
        } else {
            // This also overwrites whatever a client has written to the stats node.
            let known = self.usages.get(limited).copied();
            let usage = known.unwrap_or_else(|| self.usage_of_subtree(limited));
            self.set_usage(limited.into(), usage);
        }
    }

    fn usage_of_subtree(&self, path: &str) -> Usage {
        let nodes = self.at_and_below(path);
        nodes.fold(Usage::default(), |sum, node| sum + Usage::of(node))
    }

    fn set_usage(&mut self, counted: Arc<str>, usage: Usage) {
        let stats = format!("{}{counted}/zookeeper_stats", path::QUOTA);
        if let Some(n) = self.nodes.find(&stats) {
            self.edit(n, |node| node.set_data(Some(usage.text().as_bytes())));
        }
        self.usages.insert(counted, usage);
    }

    /// Recomputes the usage of every quota after the tree was loaded, because ZooKeeper and other
    /// versions of this server may have stored different numbers.
    pub(super) fn count_all(&mut self) {
        let usages: Usages = self
            .at_and_below(path::QUOTA)
            .filter_map(|node| limited_path(node.path()))
            .map(|path| (path.into(), self.usage_of_subtree(path)))
            .collect();
        self.usages.clear();
        for (counted, usage) in usages {
            self.set_usage(counted, usage);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{SessionId, Zxid};
    use crate::proto::{Acl, CreateOp};
    use crate::txn::{CreateTxn, Txn, TxnHeader};
    use proptest::prelude::*;

    #[test]
    fn limits_are_read_as_the_shells_write_them() {
        let text = b"count=5,bytes=-1=;byteHardLimit=100;countHardLimit=-1";
        let limits = Limits::parse(text);
        assert_eq!((limits.soft.count, limits.soft.bytes), (5, i64::MAX));
        assert_eq!((limits.hard.count, limits.hard.bytes), (i64::MAX, 100));
        assert_eq!(Limits::parse(b"nonsense"), Limits::parse(b""));
        assert_eq!(Limits::parse(b"count=x"), Limits::parse(b""));
        assert_eq!(Limits::parse(&[b','; 1 << 20]), Limits::parse(b""));
    }

    #[test]
    fn limited_path_is_returned_only_for_valid_quota_nodes() {
        let node = |path: &str| format!("/zookeeper/quota{path}/zookeeper_stats");
        assert_eq!(limited_path(&node("/a/b")), Some("/a/b"));
        let deep = "/a".repeat(QUOTA_DEPTH_MAX + 1);
        for path in ["", "x", "/zookeeper", "/zookeeper/quota/a", &deep] {
            assert_eq!(limited_path(&node(path)), None, "{path}");
        }
    }

    fn create(path: &str, data: u8) -> Txn {
        Txn::Create(CreateTxn {
            op: CreateOp::Create,
            path: path.into(),
            data: Some(vec![0; data.into()].into()),
            acl: Acl::open(),
            ephemeral: false,
            parent_cversion: -1,
        })
    }

    /// Recomputes all usage, attributing each node to every path above it with a `zookeeper_stats`.
    fn expected(tree: &DataTree) -> BTreeMap<String, Usage> {
        let mut usages: BTreeMap<String, Usage> = tree
            .nodes()
            .into_iter()
            .filter_map(|node| limited_path(node.path()))
            .map(|path| (path.into(), Usage::default()))
            .collect();
        for node in tree.nodes() {
            let mut above = Some(node.path());
            while let Some(path) = above.filter(|path| *path != path::ROOT) {
                if let Some(usage) = usages.get_mut(path) {
                    *usage += Usage::of(node);
                }
                above = path::parent(path);
            }
        }
        usages
    }

    proptest! {
        /// The reported usage matches the tree after any sequence of creates, writes and deletes.
        #[test]
        fn the_reported_usage_matches_the_tree(
            steps in prop::collection::vec((0usize..22, 0u8..4, 0u8..20), 1..120),
        ) {
            let plain = ["/a", "/a/b", "/a/b/c", "/a/b/c/d", "/a/b-x", "/a/b-x/ä", "/a/c", "/a0", "/a0/b"];
            let limited = ["/a", "/a/b", "/a/b/c", "/a/b-x", "/missing"];
            let mut paths: Vec<String> = plain.iter().chain(&plain).map(|path| path.to_string()).collect();
            paths.extend(limited.map(|path| format!("/zookeeper/quota{path}/zookeeper_stats")));
            let mut tree = DataTree::new();
            let mut zxid = Zxid::ZERO;
            let mut apply = |tree: &mut DataTree, txn: Txn| {
                zxid = Zxid(zxid.0 + 1);
                let header = TxnHeader { session: SessionId(1), cxid: 1, zxid, time_ms: 0 };
                tree.apply(&header, &txn).expect("the transaction is valid");
            };
            for path in limited {
                apply(&mut tree, create(&format!("/zookeeper/quota{path}"), 0));
            }
            for (path, what, data) in steps {
                let path = &paths[path % paths.len()];
                let node = tree.get(path).map(|node| (node.child_count(), node.stored().version));
                let parent = path::parent(path).and_then(|parent| tree.get(parent));
                match (node, what) {
                    (None, _) if parent.is_some() => apply(&mut tree, create(path, data)),
                    (Some((0, _)), 0 | 1) => apply(&mut tree, Txn::Delete { path: (&**path).into() }),
                    (Some((_, version)), _) => {
                        let data = Some(vec![0; data.into()].into());
                        let path = (&**path).into();
                        apply(&mut tree, Txn::SetData { path, data, version: version + 1 });
                    }
                    (None, _) => {}
                }
                for (path, usage) in expected(&tree) {
                    let stats = tree.get(&format!("/zookeeper/quota{path}/zookeeper_stats"));
                    let shown = stats.unwrap().data().map(String::from_utf8_lossy);
                    prop_assert_eq!(shown, Some(usage.text().into()), "{}", path);
                }
                let mut again = tree.clone();
                again.count_all();
                prop_assert_eq!(&again.usages, &tree.usages);
                prop_assert_eq!(again.digest(), tree.digest());
            }
        }
    }
}
