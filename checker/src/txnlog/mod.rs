//! Reads the transaction logs of ZooKeeper and Gamekeeper servers, which give the outcome of
//! indeterminate writes.
//!
//! One server's log rarely has all committed transactions: a server that was down for a long time
//! receives a snapshot and logs only what follows it. A log may also contain transactions that were
//! never committed.
//!
//! The committed order is therefore traced backwards from a server's last transaction. Within an
//! epoch, zxids are consecutive. To find the predecessor of an epoch's first transaction, the
//! checker picks a server that has the transaction, and takes the preceding zxid in that server's
//! log or snapshots. A transaction that one server lacks is taken from another.
//!
//! Servers that agree yield one order. Several orders mean that the ensemble lost committed
//! transactions. The checker uses an order only for indeterminate writes ([`History::txns`]).
//!
//! In ZooKeeper: `FileTxnLog`, `FileTxnSnapLog`, `Learner`.

mod batches;
mod file;
mod segment;

use crate::history::{Body, History, SessionEvent, Txn};
use crate::replay::{Options, check};
use crate::verdict::Verdict;
pub use file::{LogError, read_log};
use rustc_hash::FxHashSet;
pub use segment::{Segment, read_segment};
use std::collections::{BTreeMap, BTreeSet};

/// The transaction log and snapshots of one server.
#[derive(Debug, Default, Clone)]
pub struct Server {
    txns: BTreeMap<i64, Txn>,
    /// The zxids of the server's snapshots and transactions.
    known: BTreeSet<i64>,
}

impl Server {
    /// Adds the transactions of a log file. Add files in the order in which they were written: a
    /// transaction that was logged again replaces the older one.
    pub fn log(&mut self, txns: impl IntoIterator<Item = Txn>) {
        for txn in txns {
            self.known.insert(txn.zxid);
            self.txns.insert(txn.zxid, txn);
        }
    }

    /// Adds a segment of Gamekeeper's log. Add segments in the order of their numbers.
    pub fn segment(&mut self, segment: Segment) {
        // A truncated transaction stays in its file, and would pass for a committed one.
        self.txns.retain(|&zxid, _| zxid <= segment.base);
        self.known.retain(|&zxid| zxid <= segment.base);
        self.snapshot(segment.base);
        self.log(segment.txns);
    }

    /// Adds a snapshot: the server held everything up to this zxid.
    pub fn snapshot(&mut self, zxid: i64) {
        self.known.insert(zxid);
    }

    /// The last known zxid before `zxid`.
    fn before(&self, zxid: i64) -> i64 {
        self.known.range(..zxid).next_back().copied().unwrap_or(0)
    }
}

/// A sequence of transactions without a gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// Sorted by zxid.
    pub txns: Vec<Txn>,
    /// Transactions up to this zxid are not known; 0 if the order is complete.
    pub after: i64,
}

impl Order {
    /// Returns the transactions of each order that follow the last transaction that both share.
    fn after_common<'o>(&'o self, other: &'o Order) -> (&'o [Txn], &'o [Txn]) {
        let from = self.after.max(other.after);
        let later = |order: &'o Order| {
            let known = order.txns.partition_point(|txn| txn.zxid <= from);
            &order.txns[known..]
        };
        let own = later(self);
        let others = later(other);
        let both = own
            .iter()
            .zip(others)
            .take_while(|(own, other)| own == other)
            .count();
        (&own[both..], &others[both..])
    }

    /// True if `other` continues this order, except perhaps for an uncommitted tail in this order's
    /// last epoch.
    fn is_behind(&self, other: &Order) -> bool {
        let epoch = |txn: &Txn| txn.zxid >> 32;
        let (own, others) = self.after_common(other);
        let Some(next) = others.first() else {
            return false;
        };
        own.first()
            .zip(own.last())
            .is_none_or(|(tail, last)| epoch(tail) == epoch(last) && epoch(next) > epoch(last))
    }
}

/// Returns the distinct transaction orders in the servers' logs, with the most frequent last. An
/// order is omitted if another order extends it. Transactions that were logged but never committed
/// are omitted too.
pub fn orders(servers: &[Server]) -> Vec<Order> {
    let mut counted: Vec<(usize, Order)> = Vec::new();
    for server in servers {
        let Some(order) = order_of(server, servers) else {
            continue;
        };
        match counted.iter_mut().find(|(_, known)| *known == order) {
            Some((times, _)) => *times += 1,
            None => counted.push((1, order)),
        }
    }
    counted.sort_by_key(|(times, _)| *times);
    let is_behind = |(_, order): &(usize, Order)| {
        counted
            .iter()
            .map(|(_, other)| other)
            .any(|other| order.is_behind(other))
    };
    let behind: Vec<bool> = counted.iter().map(is_behind).collect();
    counted
        .into_iter()
        .zip(behind)
        .filter(|(_, behind)| !behind)
        .map(|((_, order), _)| order)
        .collect()
}

/// Returns the order that ends at the last zxid in a server's log or snapshots, or None if the
/// server has neither transactions nor snapshots.
fn order_of(server: &Server, servers: &[Server]) -> Option<Order> {
    let mut at = *server.known.last()?;
    let mut txns = Vec::new();
    while at > 0 {
        let Some(holder) = std::iter::once(server)
            .chain(servers)
            .find(|each| each.txns.contains_key(&at))
        else {
            break;
        };
        txns.push(holder.txns[&at].clone());
        at = match at & 0xffff_ffff {
            0 | 1 => holder.before(at),
            _ => at - 1,
        };
    }
    txns.reverse();
    Some(Order { txns, after: at })
}

/// The first zxid at which the orders differ.
pub fn first_divergence(orders: &[Order]) -> Option<i64> {
    let (first, others) = orders.split_first()?;
    let part = |other: &Order| {
        let (own, others) = first.after_common(other);
        own.first()
            .into_iter()
            .chain(others.first())
            .map(|txn| txn.zxid)
            .min()
    };
    others.iter().filter_map(part).min()
}

/// Returns false if the orders contain none of the history's sessions, which means that the logs
/// are from another ensemble or begin too late.
pub fn covers_sessions(orders: &[Order], history: &History) -> bool {
    let sessions: FxHashSet<i64> = history
        .records
        .iter()
        .filter_map(|record| match record.body {
            Body::Invoke { session, .. } => Some(session),
            _ => None,
        })
        .collect();
    sessions.is_empty()
        || orders
            .iter()
            .flat_map(|order| &order.txns)
            .any(|txn| sessions.contains(&txn.session))
}

/// Adds one of these orders to a history as its log: the first order with which the history is
/// valid, or else the last order. The log counts as complete if every order has all transactions
/// from the start of the history to the greatest zxid that a client saw.
pub fn add_log(history: &mut History, orders: &[Order], options: &Options) {
    let start = history.header.start.zxid();
    let shown = last_seen_zxid(history);
    let is_complete = orders.iter().all(|order| {
        let last = order.txns.last().map_or(0, |txn| txn.zxid);
        order.after <= start && last >= shown
    });
    let quick = Options {
        tries_max: 0,
        ..options.clone()
    };
    for (left, order) in (0..orders.len()).rev().zip(orders) {
        let mut txns: Vec<Txn> = order
            .txns
            .iter()
            .filter(|txn| txn.zxid > start)
            .cloned()
            .collect();
        batches::attribute(&mut txns, history);
        history.txns = txns;
        history.header.txns = is_complete.then_some(history.txns.len() as u64);
        if left > 0 && matches!(check(history, &quick), Verdict::Valid(_)) {
            return;
        }
    }
}

/// The greatest zxid that a client saw.
fn last_seen_zxid(history: &History) -> i64 {
    history
        .records
        .iter()
        .map(|record| match &record.body {
            Body::Return { zxid, .. }
            | Body::Notify { zxid, .. }
            | Body::Session(SessionEvent::SetWatchesDone { zxid }) => *zxid,
            Body::Invoke { .. }
            | Body::Indeterminate { .. }
            | Body::Session(_)
            | Body::Ping { .. }
            | Body::Final => 0,
        })
        .max()
        .unwrap_or(0)
}
