//! Tests that a valid history stays valid if it loses responses and reads, although more orders then
//! explain the responses that are left.

use crate::handwritten::verify;
use crate::reference_service::{Workload, valid_history};
use crate::rng::{self, Rng};
use crate::{mutate, naive};
use gamekeeper_checker::history::*;
use gamekeeper_testing::size;
use std::collections::{BTreeMap, BTreeSet};

/// What is needed to break and restore a client's connection.
#[derive(Default)]
struct Client {
    /// The events that have established the connection.
    handshake: Vec<SessionEvent>,
    pending: BTreeMap<i32, Op>,
    lost: BTreeSet<i32>,
    /// Whether the client has reconnected without its watches.
    has_lost_watches: bool,
}

impl Client {
    /// Loses the pending responses, and returns the records up to the next connection.
    fn reconnect(&mut self) -> Vec<Body> {
        let pending = std::mem::take(&mut self.pending);
        self.lost.extend(pending.keys());
        self.has_lost_watches = true;
        let mut events = vec![SessionEvent::Disconnected];
        if !pending.values().any(|op| *op == Op::Close) {
            events.extend(self.handshake.iter().cloned());
            events.push(SessionEvent::WatchesOmitted);
        }
        pending
            .into_keys()
            .map(|xid| Body::Indeterminate { xid })
            .chain(events.into_iter().map(Body::Session))
            .collect()
    }

    /// Follows a record, and returns false if a broken connection has lost it.
    fn receive(&mut self, body: &Body) -> bool {
        match body {
            Body::Invoke { xid, op, .. } => drop(self.pending.insert(*xid, op.clone())),
            Body::Return { xid, .. } | Body::Indeterminate { xid } => {
                self.pending.remove(xid);
                return !self.lost.remove(xid);
            }
            Body::Notify { .. } | Body::Session(SessionEvent::SetWatchesDone { .. }) => {
                return !self.has_lost_watches;
            }
            Body::Session(event @ SessionEvent::Connected { .. }) => {
                self.handshake = vec![event.clone()];
                if let SessionEvent::Connected { reattached, .. } = &mut self.handshake[0] {
                    *reattached = true;
                }
                self.has_lost_watches = false;
            }
            Body::Session(event @ (SessionEvent::Auth { .. } | SessionEvent::AuthDone { .. })) => {
                self.handshake.push(event.clone());
            }
            Body::Session(_) | Body::Ping { .. } | Body::Final => {}
        }
        true
    }
}

/// Breaks the connections of the odd processes before a third of their responses.
fn lose_responses(history: &History, rng: &mut Rng) -> History {
    let mut left = History::new(history.header.clone());
    let mut clients: BTreeMap<u32, Client> = BTreeMap::new();
    for record in &history.records {
        let client = clients.entry(record.process).or_default();
        if let Body::Return { xid, .. } = &record.body
            && client.pending.contains_key(xid)
            && record.process % 2 == 1
            && rng.one_in(3)
        {
            for body in client.reconnect() {
                left.push(record.process, record.time, body);
            }
        }
        if client.receive(&record.body) {
            left.records.push(record.clone());
        }
    }
    left
}

/// Deletes the reads that set no watch, except for one in `kept_one_in`.
fn delete_reads(history: &mut History, kept_one_in: usize, rng: &mut Rng) {
    let mut deleted = BTreeSet::new();
    history.records.retain(|record| match &record.body {
        Body::Invoke { xid, op, .. } => {
            let is_needed =
                op.is_transaction() || op.manages_watches() || mutate::watch::watches(op);
            is_needed || rng.one_in(kept_one_in) || !deleted.insert((record.process, *xid))
        }
        Body::Return { xid, .. } | Body::Indeterminate { xid } => {
            !deleted.remove(&(record.process, *xid))
        }
        _ => true,
    });
}

#[test]
fn valid_history_stays_valid_without_some_responses_and_reads() {
    let mut wrong = Vec::new();
    for seed in rng::seeds("LOST_SEEDS", 0..size(400, 20_000)) {
        let mut rng = Rng(!seed);
        let workload = Workload {
            steps: 100 + rng.below(150),
            paths: 2 + rng.below(3),
            losses: [0, 25][rng.below(2)],
            watches: 2 + rng.below(8),
            acls: rng.one_in(4),
            persistent_one_in: [0, 2, 2][rng.below(3)],
            notify_zxid: !rng.one_in(4),
            ..Workload::default()
        };
        let mut history = lose_responses(&valid_history(seed, workload), &mut rng);
        delete_reads(&mut history, [3, 1000][rng.below(2)], &mut rng);
        let verdict = verify(&history);
        if verdict.word() != "valid" {
            println!("seed {seed}: {verdict}");
            wrong.push(history);
        }
    }
    let shortest = wrong.iter().min_by_key(|history| history.records.len());
    if let Some(history) = shortest {
        panic!(
            "{} are not valid, such as\n{}",
            wrong.len(),
            naive::lines(history)
        );
    }
}
