//! The transaction log of the cluster: which request got which zxid.
//!
//! It is reconstructed from proposals between the servers, from log writes (a sole voter sends no
//! proposals), and from delivery events. The checker uses it to determine the outcome of requests
//! whose response was lost, but never as the only evidence of a violation.
//!
//! It contains only transactions that some server delivered. It is marked complete only if all of
//! them could be decoded.

use super::observation::{Commit, Fact, Observation};
use bytes::Bytes;
use gamekeeper_checker::history::{CloseBatch, History, Path, Txn, TxnKind};
use gamekeeper_core::base::{Event, Zxid};
use gamekeeper_core::txn::{self, Txn as Body, TxnHeader};
use gamekeeper_workload::{COSTLY_ROOTS, LostConnection};
use std::collections::BTreeMap;
use std::ops::Range;

/// A session that has created at most this many ephemeral nodes must close atomically.
const SMALL_SESSION_NODES_MAX: usize = 8;

#[derive(Default)]
pub struct CommittedLog {
    /// Proposed, but not delivered by any server yet.
    proposed: BTreeMap<Zxid, Vec<Bytes>>,
    /// The session that the first proposal of a zxid in `proposed` opens, if any.
    proposed_opens: BTreeMap<Zxid, i64>,
    /// The transactions in the order of their first deliveries.
    commits: Vec<Committed>,
    /// The index of each delivered zxid in `commits`; `None` if no matching proposal was seen.
    by_zxid: BTreeMap<Zxid, Option<usize>>,
    /// How many of the committed transactions open each session.
    opens: BTreeMap<i64, usize>,
    ephemerals: Ephemerals,
    is_closed: bool,
}

pub struct Committed {
    pub zxid: Zxid,
    /// When the transaction was first delivered.
    pub at_ns: u64,
    /// The CRC-32 and the size of its payload.
    pub hash: u32,
    pub bytes: usize,
    txn: Txn,
}

impl CommittedLog {
    pub fn get(&self, zxid: Zxid) -> Option<&Committed> {
        self.by_zxid.get(&zxid)?.map(|index| &self.commits[index])
    }

    pub fn iter(&self) -> impl Iterator<Item = &Committed> {
        self.commits.iter()
    }

    /// The first transaction after `zxid`.
    pub fn next_after(&self, zxid: Zxid) -> Option<&Committed> {
        self.commits
            .get(self.commits.partition_point(|commit| commit.zxid <= zxid))
    }

    /// The total size of the transactions after `zxid`, in bytes. Returns `None` if the log lacks some
    /// of them.
    pub fn bytes_after(&self, zxid: Zxid) -> Option<usize> {
        if self.is_closed {
            return None;
        }
        self.by_zxid
            .range(Zxid(zxid.0 + 1)..)
            .map(|(_, index)| index.map(|index| self.commits[index].bytes))
            .sum()
    }

    /// When the last transaction was committed; 0 if none was.
    pub fn last_commit_ns(&self) -> u64 {
        self.commits.last().map_or(0, |commit| commit.at_ns)
    }

    /// The size in bytes of each transaction that was committed in this interval.
    pub fn sizes_during(&self, ns: Range<u64>) -> impl ExactSizeIterator<Item = u64> {
        self.commits_during(ns)
            .iter()
            .map(|commit| commit.bytes as u64)
    }

    fn commits_during(&self, ns: Range<u64>) -> &[Committed] {
        let index = |ns| self.commits.partition_point(|commit| commit.at_ns < ns);
        &self.commits[index(ns.start)..index(ns.end)]
    }

    /// True if the server may have closed a connection because its session has moved.
    ///
    /// A server may forward an old connect request late. That moves the session, so the client's
    /// current server is right to close its connection. The log then has more connect requests for the
    /// session than the client completed.
    pub fn has_moved(&self, lost: &LostConnection) -> bool {
        !lost.is_timeout() && self.opened(lost.session) > lost.connects
    }

    /// The number of times that a client opened this session, including attempts whose response was
    /// lost and attempts that are not committed yet.
    fn opened(&self, session: i64) -> usize {
        let committed = self.opens.get(&session).copied().unwrap_or(0);
        let last = self.by_zxid.keys().next_back().copied();
        let in_flight = self
            .proposed_opens
            .range(last.unwrap_or_default()..)
            .filter(|(_, opened)| **opened == session);
        committed + in_flight.count()
    }

    /// Adds the log to a history.
    pub fn add_to(&self, history: &mut History) {
        history.txns = self
            .by_zxid
            .values()
            .flatten()
            .map(|index| self.commits[*index].txn.clone())
            .collect();
        history.header.txns = Some(self.by_zxid.len() as u64);
    }

    /// Decodes the transaction with this checksum, unless a server has already delivered its zxid.
    pub(super) fn find_uncommitted(&self, zxid: Zxid, hash: u32) -> Option<Commit> {
        if self.is_closed {
            return None;
        }
        let payloads = self.proposed.get(&zxid)?;
        let payload = payloads
            .iter()
            .find(|payload| crc32fast::hash(payload) == hash)?;
        let (header, txn) = txn::decode(payload).ok()?;
        Some(Commit {
            header,
            txn,
            hash,
            bytes: payload.len(),
        })
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>, is_in_other_ensemble: bool) {
        match seen.fact {
            Fact::Transmitted(message) => {
                for entry in message.entries() {
                    self.propose(entry.zxid, entry.payload.clone());
                }
            }
            _ if is_in_other_ensemble => {}
            Fact::LogWritten(write) => {
                for (zxid, payload) in write.records.payloads() {
                    self.propose(zxid, write.data.slice(payload));
                }
            }
            Fact::Committed(commit) => self.commit(seen.at_ns, commit),
            Fact::Event(Event::Delivered { zxid, .. }) if !self.is_closed => {
                self.proposed.remove(zxid);
                self.proposed_opens.remove(zxid);
                self.by_zxid.entry(*zxid).or_default();
            }
            Fact::HistoryClosed => self.is_closed = true,
            _ => {}
        }
    }

    /// Records a transaction that a server has sent to a peer or written to its log.
    fn propose(&mut self, zxid: Zxid, payload: Bytes) {
        if self.by_zxid.contains_key(&zxid) {
            return;
        }
        let known = self.proposed.entry(zxid).or_default();
        if known.is_empty()
            && let Ok((header, Body::CreateSession { .. })) = txn::decode(&payload)
        {
            self.proposed_opens.insert(zxid, header.session.0);
        }
        if !known.contains(&payload) {
            known.push(payload);
        }
    }

    fn commit(&mut self, at_ns: u64, commit: &Commit) {
        let Commit {
            header, txn: body, ..
        } = commit;
        self.ephemerals.record(header.session.0, body);
        if matches!(body, Body::CreateSession { .. }) {
            *self.opens.entry(header.session.0).or_default() += 1;
        }
        let batch = self.ephemerals.batch_of(header, body);
        self.by_zxid.insert(header.zxid, Some(self.commits.len()));
        self.commits.push(Committed {
            zxid: header.zxid,
            at_ns,
            hash: commit.hash,
            bytes: commit.bytes,
            txn: batch.unwrap_or_else(|| txn_of(header, body)),
        });
    }
}

/// Attributes the batches of a close to their session, which their headers do not name.
#[derive(Debug, Default)]
struct Ephemerals {
    /// The session that last created an ephemeral node at each path.
    owners: BTreeMap<Path, i64>,
    /// How many ephemeral nodes each session has created.
    created: BTreeMap<i64, usize>,
}

impl Ephemerals {
    fn record(&mut self, session: i64, body: &Body) {
        match body {
            Body::Create(create) if create.ephemeral => {
                self.owners.insert(create.path.clone(), session);
                *self.created.entry(session).or_default() += 1;
            }
            Body::Multi(parts) if !is_costly(body) => {
                parts.iter().for_each(|part| self.record(session, part));
            }
            _ => {}
        }
    }

    /// Returns the transaction as a batch if it is a step in the close of a large session.
    fn batch_of(&self, header: &TxnHeader, body: &Body) -> Option<Txn> {
        let deleted = |part: &Body| match part {
            Body::Delete { path } => Some(path.clone()),
            _ => None,
        };
        let (session, paths) = match body {
            Body::CreateSession { timeout_ms: 0, .. } => (header.session.0, Vec::new()),
            Body::Multi(parts) if header.session.0 == 0 => {
                let paths: Vec<Path> = parts.iter().map(deleted).collect::<Option<_>>()?;
                (*self.owners.get(paths.first()?)?, paths)
            }
            _ => return None,
        };
        (*self.created.get(&session)? > SMALL_SESSION_NODES_MAX).then(|| Txn {
            zxid: header.zxid.to_wire(),
            session,
            xid: header.cxid,
            kind: TxnKind::CloseBatch(CloseBatch { paths }),
        })
    }
}

fn txn_of(header: &TxnHeader, body: &Body) -> Txn {
    Txn {
        zxid: header.zxid.to_wire(),
        session: header.session.0,
        xid: header.cxid,
        kind: kind_of(body),
    }
}

fn kind_of(body: &Body) -> TxnKind {
    match body {
        Body::CreateSession { .. } => TxnKind::Open,
        Body::CloseSession { .. } => TxnKind::Close,
        Body::Error { .. } => TxnKind::Rejected,
        // The checker does not model the membership, so a reconfiguration is a transaction without
        // effect.
        Body::Configuration(_) => TxnKind::Rejected,
        // A multi with a failed part changes nothing.
        Body::Multi(parts) if parts.iter().any(|part| matches!(part, Body::Error { .. })) => {
            TxnKind::Rejected
        }
        // Report these writes as having no effect, because no recorded client can read their nodes.
        _ if is_costly(body) => TxnKind::Rejected,
        Body::DeleteContainer { path } => TxnKind::DeleteContainer(path.clone()),
        Body::Create(_)
        | Body::Delete { .. }
        | Body::SetData { .. }
        | Body::SetAcl { .. }
        | Body::Check { .. }
        | Body::Multi(_) => TxnKind::Write,
    }
}

/// True for a write of the `costly` workload, which sends all its writes as multis.
fn is_costly(body: &Body) -> bool {
    let Body::Multi(parts) = body else {
        return false;
    };
    let path = match parts.first() {
        Some(Body::Create(create)) => &create.path,
        Some(Body::Delete { path } | Body::SetData { path, .. }) => path,
        _ => return false,
    };
    COSTLY_ROOTS.iter().any(|root| path.starts_with(root))
}
