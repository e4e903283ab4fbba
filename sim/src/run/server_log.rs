//! The transaction log of the cluster: which request got which zxid.
//!
//! It is reconstructed from proposals between the servers, from log writes (a sole voter sends no
//! proposals), and from delivery events. The checker uses it to determine the outcome of requests
//! whose response was lost, but never as the only evidence of a violation.
//!
//! It contains only transactions that some server delivered. It is marked complete only if all of
//! them could be decoded.

use bytes::Bytes;
use gamekeeper_checker::history::{CloseBatch, History, Path, Txn, TxnKind};
use gamekeeper_core::base::Zxid;
use gamekeeper_core::txn::{self, Txn as Body, TxnHeader};
use gamekeeper_workload::COSTLY_ROOTS;
use gamekeeper_world::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// A session that has created at most this many ephemeral nodes must close atomically.
const SMALL_SESSION_NODES_MAX: usize = 8;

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

#[derive(Debug, Default)]
struct SeenTxns {
    /// Proposed, but not delivered by any server yet.
    proposed: BTreeMap<Zxid, Vec<Bytes>>,
    /// Delivered by some server; `None` if no matching proposal was seen.
    committed: BTreeMap<Zxid, Option<Txn>>,
    /// The size of each committed transaction whose proposal was seen, in bytes.
    sizes: BTreeMap<Zxid, usize>,
    /// How many of the committed transactions open each session.
    opens: BTreeMap<i64, usize>,
    ephemerals: Ephemerals,
    is_closed: bool,
}

/// The transaction log of the cluster. Clones share the log.
#[derive(Clone, Debug, Default)]
pub struct ServerLog(Arc<Mutex<SeenTxns>>);

impl ServerLog {
    /// Records a transaction that a server has sent to a peer or written to its log.
    pub fn propose(&self, zxid: Zxid, payload: Bytes) {
        let mut seen = self.lock();
        if seen.committed.contains_key(&zxid) {
            return;
        }
        let known = seen.proposed.entry(zxid).or_default();
        if !known.contains(&payload) {
            known.push(payload);
        }
    }

    /// Records the delivery of the transaction with this checksum. Returns the transaction if this
    /// is its first delivery.
    pub fn deliver(&self, zxid: Zxid, hash: u32) -> Option<(TxnHeader, Body)> {
        let mut seen = self.lock();
        if seen.is_closed || seen.committed.contains_key(&zxid) {
            return None;
        }
        let proposed = seen.proposed.remove(&zxid).unwrap_or_default();
        let mut fitting = proposed
            .iter()
            .filter(|payload| crc32fast::hash(payload) == hash);
        let payload = fitting.next();
        seen.sizes.extend(payload.map(|it| (zxid, it.len())));
        let decoded = payload.and_then(|payload| txn::decode(payload).ok());
        let txn = decoded.as_ref().map(|decoded @ (header, body)| {
            seen.ephemerals.record(header.session.0, body);
            let batch = seen.ephemerals.batch_of(header, body);
            batch.unwrap_or_else(|| txn_of(decoded))
        });
        seen.committed.insert(zxid, txn);
        if let Some((header, Body::CreateSession { .. })) = &decoded {
            *seen.opens.entry(header.session.0).or_default() += 1;
        }
        decoded
    }

    /// The total size of the committed transactions after `zxid`, in bytes. Returns `None` if the log
    /// lacks some of them.
    pub fn bytes_after(&self, zxid: Zxid) -> Option<usize> {
        let seen = self.lock();
        let later = seen.committed.range(Zxid(zxid.0 + 1)..);
        let bytes: Option<usize> = later.map(|(zxid, _)| seen.sizes.get(zxid)).sum();
        bytes.filter(|_| !seen.is_closed)
    }

    /// The size of a committed transaction in bytes, if its proposal was seen.
    pub fn bytes_of(&self, zxid: Zxid) -> Option<usize> {
        self.lock().sizes.get(&zxid).copied()
    }

    /// Ends the history. Later transactions are ignored.
    pub fn close(&self) {
        self.lock().is_closed = true;
    }

    /// The number of times that a client opened this session, including attempts whose response was
    /// lost and attempts that are not committed yet.
    pub fn opened(&self, session: i64) -> usize {
        let seen = self.lock();
        let is_open = |txn: &Txn| txn.session == session && txn.kind == TxnKind::Open;
        let committed = seen.opens.get(&session).copied().unwrap_or(0);
        let last = seen.committed.keys().next_back().copied();
        let in_flight = seen.proposed.range(last.unwrap_or_default()..);
        let in_flight = in_flight.filter_map(|(_, payloads)| txn::decode(payloads.first()?).ok());
        committed + in_flight.filter(|txn| is_open(&txn_of(txn))).count()
    }

    /// Adds the log to a history.
    pub fn add_to(&self, history: &mut History) {
        let seen = self.lock();
        history.txns = seen.committed.values().flatten().cloned().collect();
        history.header.txns = Some(seen.committed.len() as u64);
    }

    fn lock(&self) -> MutexGuard<'_, SeenTxns> {
        // Ignore poisoning: updates are atomic, so a panic elsewhere leaves the log consistent.
        lock(&self.0)
    }
}

fn txn_of((header, body): &(TxnHeader, Body)) -> Txn {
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

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::{Epoch, SessionId};

    fn payload(zxid: Zxid, body: &Body) -> Bytes {
        let header = TxnHeader {
            session: SessionId(7),
            cxid: 9,
            zxid,
            time_ms: 1,
        };
        txn::encode(&header, body)
    }

    fn with_log(server_log: &ServerLog) -> History {
        let mut history = History::default();
        server_log.add_to(&mut history);
        history
    }

    #[test]
    fn only_delivered_transactions_are_in_the_log() {
        let server_log = ServerLog::default();
        let delete = Body::Delete { path: "/a".into() };
        let first = Zxid::new(Epoch(1), 1);
        let second = Zxid::new(Epoch(1), 2);
        let one = payload(first, &delete);
        let other = payload(first, &Body::Error { code: -4 });
        server_log.propose(first, one.clone());
        server_log.propose(first, other.clone());
        server_log.propose(second, payload(second, &delete));
        assert_eq!(with_log(&server_log).txns, []);
        server_log.deliver(first, crc32fast::hash(&other));
        server_log.deliver(first, crc32fast::hash(&one));
        let history = with_log(&server_log);
        assert!(history.has_complete_log());
        let rejected = Txn {
            zxid: first.to_wire(),
            session: 7,
            xid: 9,
            kind: TxnKind::Rejected,
        };
        assert_eq!(history.txns, [rejected]);
    }

    #[test]
    fn unseen_proposal_is_a_gap() {
        let server_log = ServerLog::default();
        let first = Zxid::new(Epoch(1), 1);
        let second = Zxid::new(Epoch(1), 2);
        let close = payload(first, &Body::CloseSession { paths: None });
        let hash = crc32fast::hash(&close);
        server_log.propose(first, close);
        server_log.deliver(first, hash);
        assert!(with_log(&server_log).has_complete_log());
        server_log.deliver(second, hash);
        let history = with_log(&server_log);
        assert_eq!(history.txns.len(), 1);
        assert_eq!(history.txns[0].kind, TxnKind::Close);
        assert!(!history.has_complete_log());
    }
}
