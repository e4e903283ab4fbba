//! The changes of proposed transactions that are not applied yet.
//!
//! The leader checks a request against the tree as it will be once everything proposed is applied,
//! so that pipelined requests see each other. There is one record for each path that an outstanding
//! transaction changes. It is removed when the last such transaction is applied.
//!
//! Invariants: [`OutstandingChanges::record`] equals the tree after all outstanding transactions,
//! in order. A [`Draft`] is kept as a whole or undone as a whole, so that a failed multi changes
//! nothing (ZOOKEEPER-1624).
//!
//! In ZooKeeper: `outstandingChanges` and `ChangeRecord`.

use crate::base::limits::QUOTA_DEPTH_MAX;
use crate::base::work::{self, Meter};
use crate::base::{Limit, SessionId, Zxid};
use crate::proto::ErrorCode;
use crate::service::tree::quota::{Quota, Usage, Usages, quota_path};
use crate::service::tree::{AclList, DataTree, PathHasher};
use hashbrown::HashTable;
use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::mem::replace;
use std::sync::Arc;

/// The state of an existing node that is needed to validate a request.
#[derive(Clone, Debug)]
pub struct ChangeRecord {
    pub version: i32,
    /// Number of children ever created under this node.
    pub cversion: i32,
    pub aversion: i32,
    /// The owner of an ephemeral node, [`SessionId::NONE`] for a persistent one.
    pub owner: SessionId,
    pub children: usize,
    pub data_bytes: usize,
    pub acl: Arc<AclList>,
}

/// The zxid of the last outstanding transaction that changes a path, and the resulting state of the
/// node.
type LastChange = (Zxid, Option<ChangeRecord>);

#[derive(Debug, Default)]
pub struct OutstandingChanges {
    /// The records, keyed by path. Their order does not matter.
    records: HashTable<(Arc<str>, LastChange)>,
    hasher: PathHasher,
    /// The ephemeral nodes in `records`, by their owners.
    ephemerals: BTreeSet<(SessionId, Arc<str>)>,
    /// The outstanding change in the usage of each quota.
    quotas: Usages,
    /// The paths that each transaction changes.
    changed: VecDeque<(Zxid, Arc<str>)>,
    /// How each transaction changes the usage of quotas.
    used: VecDeque<(Zxid, Usages)>,
    /// The last outstanding transaction that creates, changes or deletes a quota.
    quota_change: Option<Zxid>,
    /// An upper bound for the number of quotas that outstanding transactions create.
    new_quotas: usize,
    /// Undo log of the open draft: the records that it has replaced, in order.
    replaced: Vec<(Arc<str>, Option<LastChange>)>,
}

impl OutstandingChanges {
    /// Creates an empty set. `hash_key` is the path hashing key from the configuration.
    pub fn new(hash_key: u64) -> OutstandingChanges {
        OutstandingChanges {
            hasher: PathHasher(hash_key),
            ..OutstandingChanges::default()
        }
    }

    /// The memory of the records, in bytes. The transactions own most of their paths.
    pub fn memory_bytes(&self) -> usize {
        self.records.len() * size_of::<(Arc<str>, LastChange)>()
            + self.changed.len() * size_of::<(Zxid, Arc<str>)>()
    }

    /// The node after all outstanding transactions; `None` if it will not exist.
    pub fn record(&self, tree: &DataTree, path: &str) -> Option<ChangeRecord> {
        match self.last_change(path) {
            Some((_, record)) => record.clone(),
            None => from_tree(tree, path),
        }
    }

    /// Begins the draft of transaction `zxid`, on top of all outstanding changes. `budget` limits
    /// the size of the transaction; see [`Draft::charge`].
    pub fn draft<'a>(&'a mut self, tree: &'a DataTree, zxid: Zxid, budget: usize) -> Draft<'a> {
        Draft {
            outstanding: self,
            tree,
            zxid,
            quotas: Usages::new(),
            exceeded: BTreeSet::new(),
            rejected_by: Cell::new(None),
            budget,
            work_max: usize::MAX,
            work_begun: tree.meter().spent(),
            new_quotas: 0,
            node_budget: usize::MAX,
            node_budget_max: usize::MAX,
            close_bytes_max: usize::MAX,
            enforces_quotas: false,
            rejects_growth: false,
            audit_work: 0,
        }
    }

    fn last_change(&self, path: &str) -> Option<&LastChange> {
        let hash = self.hasher.hash_path(path.as_bytes());
        let found = self.records.find(hash, |(at, _)| **at == *path);
        found.map(|(_, change)| change)
    }

    fn replace(&mut self, path: &Arc<str>, new: Option<LastChange>) -> Option<LastChange> {
        let owner = |change: &Option<LastChange>| {
            let (_, record) = change.as_ref()?;
            let owner = record.as_ref()?.owner;
            (owner != SessionId::NONE).then_some(owner)
        };
        let after = owner(&new);
        let hasher = self.hasher;
        let hash = hasher.hash_path(path.as_bytes());
        let found = self.records.find_entry(hash, |(at, _)| at == path);
        let old = match (found, new) {
            (Ok(mut found), Some(new)) => Some(replace(&mut found.get_mut().1, new)),
            (Ok(found), None) => Some(found.remove().0.1),
            (Err(absent), Some(new)) => {
                let records = absent.into_table();
                records.insert_unique(hash, (path.clone(), new), |(at, _)| {
                    hasher.hash_path(at.as_bytes())
                });
                None
            }
            (Err(_), None) => None,
        };
        let before = owner(&old);
        if before != after {
            if let Some(owner) = before {
                self.ephemerals.remove(&(owner, path.clone()));
            }
            if let Some(owner) = after {
                self.ephemerals.insert((owner, path.clone()));
            }
        }
        old
    }

    /// Removes the records whose last transaction is now applied.
    pub fn applied(&mut self, applied: Zxid) {
        if self.quota_change.take_if(|zxid| *zxid <= applied).is_some() {
            self.new_quotas = 0;
        }
        while let Some((zxid, path)) = self.changed.pop_front_if(|(zxid, _)| *zxid <= applied) {
            let hash = self.hasher.hash_path(path.as_bytes());
            let found = self
                .records
                .find_entry(hash, |(at, (last, _))| *last == zxid && *at == path);
            let Ok(found) = found else {
                continue;
            };
            let (_, (_, record)) = found.remove().0;
            if let Some(record) = record
                && record.owner != SessionId::NONE
            {
                self.ephemerals.remove(&(record.owner, path));
            }
        }
        while let Some((_, used)) = self.used.pop_front_if(|(zxid, _)| *zxid <= applied) {
            for (path, change) in used {
                let left = self.quotas.entry(path.clone()).or_default();
                *left += -change;
                if *left == Usage::default() {
                    self.quotas.remove(&path);
                }
            }
        }
    }

    /// True while the quotas of the applied tree are out of date.
    pub fn changes_quota(&self) -> bool {
        self.quota_change.is_some()
    }

    /// The ephemeral nodes `owner` will have: those in the tree and the outstanding creates,
    /// without the outstanding deletes. The cost depends on the nodes of `owner` alone, so that
    /// many sessions can expire at the same time.
    pub fn ephemerals<'a>(
        &'a self,
        tree: &'a DataTree,
        owner: SessionId,
    ) -> impl Iterator<Item = &'a Arc<str>> {
        let unchanged = move |path: &&Arc<str>| self.last_change(path).is_none();
        let from = (owner, Arc::from(""));
        let created = self
            .ephemerals
            .range(from..)
            .take_while(move |(session, _)| *session == owner);
        tree.ephemerals(owner)
            .filter(unchanged)
            .chain(created.map(|(_, path)| path))
    }

    pub fn contains(&self, path: &str) -> bool {
        self.last_change(path).is_some()
    }

    /// True if any table or counter holds something.
    pub(super) fn has_entries(&self) -> bool {
        #[rustfmt::skip]
        let OutstandingChanges {
            records, ephemerals, quotas, changed, used, quota_change, new_quotas, replaced,
            hasher: _,
        } = self;
        let nodes = records.len() + ephemerals.len() + changed.len() + replaced.len();
        nodes + quotas.len() + used.len() + new_quotas > 0 || quota_change.is_some()
    }
}

fn from_tree(tree: &DataTree, path: &str) -> Option<ChangeRecord> {
    tree.get(path).map(|node| ChangeRecord {
        version: node.stored().version,
        cversion: node.stored().cversion,
        aversion: node.stored().aversion,
        owner: node.stored().session(),
        children: node.child_count(),
        data_bytes: node.data_len(),
        acl: node.acl().clone(),
    })
}

/// The changes of one request, which may still fail. It ends with [`Draft::keep`] or
/// [`Draft::undo`].
#[derive(Debug)]
pub struct Draft<'a> {
    outstanding: &'a mut OutstandingChanges,
    tree: &'a DataTree,
    zxid: Zxid,
    quotas: Usages,
    /// Quotas that these changes newly exceed.
    exceeded: BTreeSet<Arc<str>>,
    rejected_by: Cell<Option<Limit>>,
    pub budget: usize,
    /// The limit on [`Draft::work`].
    pub work_max: usize,
    /// The reading of the meter from which [`Draft::work`] is measured.
    work_begun: usize,
    /// The number of quotas that this request creates.
    new_quotas: usize,
    /// The remaining budget, in nodes, for computing the usage of the quotas that this request
    /// creates.
    pub node_budget: usize,
    /// The full budget, which suffices for a subtree of any size.
    pub node_budget_max: usize,
    /// See [`Limits::close_bytes`](crate::base::limits::Limits::close_bytes).
    pub close_bytes_max: usize,
    /// Whether to reject writes that would exceed a hard quota (`enforceQuota`).
    pub enforces_quotas: bool,
    /// Whether to reject writes that grow the data, because disk space is low.
    pub rejects_growth: bool,
    /// The work of the audit record for each change, or 0 without `audit.enable`.
    pub audit_work: usize,
}

impl Draft<'_> {
    pub fn meter(&self) -> &Meter {
        self.tree.meter()
    }

    /// The node as it will be after this draft; `None` when it will not exist.
    pub fn record(&self, path: &str) -> Option<ChangeRecord> {
        self.meter().charge(work::LOOKUP + path.len());
        self.outstanding.record(self.tree, path)
    }

    pub fn set(&mut self, path: &Arc<str>, record: ChangeRecord) {
        self.change(path, Some(record));
    }

    pub fn remove(&mut self, path: &Arc<str>) {
        self.change(path, None);
    }

    fn change(&mut self, path: &Arc<str>, record: Option<ChangeRecord>) {
        self.meter().charge(work::CHANGE + path.len());
        let old = self.outstanding.replace(path, Some((self.zxid, record)));
        self.outstanding.replaced.push((path.clone(), old));
    }

    /// Keeps the changes because the transaction is proposed. Returns the quotas that it newly
    /// exceeds.
    pub fn keep(self) -> BTreeSet<Arc<str>> {
        let outstanding = self.outstanding;
        for (path, _) in outstanding.replaced.drain(..) {
            if quota_path(&path).is_some() {
                outstanding.quota_change = Some(self.zxid);
            }
            outstanding.changed.push_back((self.zxid, path));
        }
        outstanding.new_quotas += self.new_quotas;
        if !self.quotas.is_empty() {
            for (path, change) in &self.quotas {
                *outstanding.quotas.entry(path.clone()).or_default() += *change;
            }
            outstanding.used.push_back((self.zxid, self.quotas));
        }
        self.exceeded
    }

    pub fn undo(self) {
        while let Some((path, old)) = self.outstanding.replaced.pop() {
            self.outstanding.replace(&path, old);
        }
    }

    /// Charges the cost of a new quota on the path `limited`. The number of nodes counted for new
    /// quotas is rate-limited, because every server counts the whole subtree in one step, during
    /// which it serves no client.
    ///
    /// # Errors
    /// [`ErrorCode::MarshallingError`] if the rate limit for counting nodes is exceeded.
    pub fn count_nodes(&mut self, limited: &str) -> Result<(), ErrorCode> {
        let allowed = self.node_budget;
        let before = self.meter().spent();
        let nodes = self.tree.count_up_to(limited, allowed);
        // The first new quota of a request is exempt from the work limit, because a large subtree
        // could otherwise never get a quota.
        self.new_quotas += 1;
        if self.new_quotas == 1 {
            self.work_begun += self.meter().spent() - before;
        }
        // Any outstanding change may add a node that the servers will count as well.
        self.spend(self.outstanding.records.len() * work::VISIT)?;
        self.node_budget -= nodes;
        if nodes == allowed && allowed < self.node_budget_max {
            Err(self.reject(Limit::QuotaRate, ErrorCode::MarshallingError))
        } else {
            Ok(())
        }
    }

    /// Adds nodes and bytes to the usage of the quotas that cover this path. Each such quota adds
    /// to the request's work, because applying the change rewrites its `zookeeper_stats`.
    ///
    /// # Errors
    /// [`ErrorCode::QuotaExceeded`] when that would exceed a hard limit.
    pub fn use_quota(&mut self, path: &str, change: Usage) -> Result<(), ErrorCode> {
        // Quotas that are not applied yet may cover the path as well.
        let new_quotas = self.new_quotas + self.outstanding.new_quotas;
        if new_quotas == 0 && !self.tree.has_quotas() {
            return Ok(());
        }
        let levels = path.matches('/').take(QUOTA_DEPTH_MAX.min(new_quotas));
        let rewrite = |path: &str| 2 * (work::CHANGE + path.len());
        self.meter().charge(levels.count() * rewrite(path));
        for quota in self.tree.quotas_of(path) {
            self.meter().charge(rewrite(quota.path));
            self.add_usage(quota, change)?;
        }
        Ok(())
    }

    fn add_usage(&mut self, quota: Quota<'_>, change: Usage) -> Result<(), ErrorCode> {
        let in_flight = self.outstanding.quotas.get(quota.path).copied();
        let drafted = self.quotas.entry(quota.path.clone()).or_default();
        let before = quota.usage + in_flight.unwrap_or_default() + *drafted;
        let after = before + change;
        let exceeds = |limit: Usage| {
            after.count > limit.count.max(before.count)
                || after.bytes > limit.bytes.max(before.bytes)
        };
        if exceeds(quota.limits.hard) && self.enforces_quotas {
            return Err(self.reject(Limit::HardQuota, ErrorCode::QuotaExceeded));
        }
        *drafted += change;
        let fits = |limit: Usage| before.count <= limit.count && before.bytes <= limit.bytes;
        if [quota.limits.soft, quota.limits.hard]
            .iter()
            .any(|limit| exceeds(*limit) && fits(*limit))
        {
            self.exceeded.insert(quota.path.clone());
        }
        Ok(())
    }

    /// Records that the request has exceeded a limit, and returns `code`.
    pub fn reject(&self, limit: Limit, code: ErrorCode) -> ErrorCode {
        self.rejected_by.set(Some(limit));
        code
    }

    /// The limit that the request has exceeded, if any.
    pub fn rejected_by(&self) -> Option<Limit> {
        self.rejected_by.get()
    }

    /// The work of this request so far. It includes estimates for work that only applying the
    /// transaction will cause.
    pub fn work(&self) -> usize {
        self.meter().spent() - self.work_begun
    }

    /// Adds to the work of this request.
    ///
    /// # Errors
    /// [`ErrorCode::MarshallingError`] if the request would keep the servers busy for too long.
    pub fn spend(&self, work: usize) -> Result<(), ErrorCode> {
        if self.work().saturating_add(work) > self.work_max {
            return Err(self.reject(Limit::RequestWork, ErrorCode::MarshallingError));
        }
        self.meter().charge(work);
        Ok(())
    }

    /// Subtracts bytes of the transaction from the request's budget.
    ///
    /// # Errors
    /// [`ErrorCode::MarshallingError`] if the transaction would not fit into the log, or the
    /// request has exceeded its limit on work.
    pub fn charge(&mut self, bytes: usize) -> Result<(), ErrorCode> {
        let left = self.budget.checked_sub(bytes);
        self.budget =
            left.ok_or_else(|| self.reject(Limit::TransactionSize, ErrorCode::MarshallingError))?;
        self.spend(bytes)
    }

    /// The ephemeral nodes that `owner` will have.
    pub fn ephemerals(&self, owner: SessionId) -> impl Iterator<Item = &Arc<str>> {
        self.outstanding.ephemerals(self.tree, owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn owned_by(owner: i64) -> ChangeRecord {
        ChangeRecord {
            version: 0,
            cversion: 0,
            aversion: 0,
            owner: SessionId(owner),
            children: 0,
            data_bytes: 0,
            acl: Arc::new(AclList::new(&[])),
        }
    }

    proptest! {
        /// After any sequence of creates, deletes, undos and applies, the index of ephemeral nodes
        /// matches the records.
        #[test]
        fn ephemerals_are_the_records_with_that_owner(
            changes in prop::collection::vec((0u8..6, prop::option::of(0i64..3), 0u8..4), 0..40),
        ) {
            let tree = DataTree::new();
            let mut outstanding = OutstandingChanges::default();
            for (i, (node, owner, then)) in changes.into_iter().enumerate() {
                let zxid = Zxid(i as u64 + 1);
                let path: Arc<str> = format!("/{node}").into();
                let before = outstanding.records.clone();
                let mut draft = outstanding.draft(&tree, zxid, 0);
                draft.change(&path, owner.map(owned_by));
                draft.change(&"/0".into(), Some(owned_by(2)));
                match then {
                    0 => {
                        draft.undo();
                        let versions = |records: &HashTable<(Arc<str>, LastChange)>| {
                            records.iter().map(|(path, (last, _))| (path.clone(), *last)).collect::<BTreeSet<_>>()
                        };
                        prop_assert_eq!(versions(&before), versions(&outstanding.records));
                    }
                    _ => drop(draft.keep()),
                }
                if then == 1 {
                    outstanding.applied(Zxid(zxid.0 / 2));
                }
                for owner in [1, 2].map(SessionId) {
                    let owned: BTreeSet<Arc<str>> = outstanding.records.iter().filter(|(_, (_, record))| {
                        record.as_ref().is_some_and(|record| record.owner == owner)
                    }).map(|(path, _)| path.clone()).collect();
                    let found = outstanding.ephemerals(&tree, owner).cloned();
                    prop_assert_eq!(found.collect::<BTreeSet<_>>(), owned);
                }
            }
        }
    }
}
