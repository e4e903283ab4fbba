//! Tests that a valid history stays valid if it loses responses and reads, although more orders then
//! explain the responses that are left.

use crate::handwritten::with_tries;
use crate::reference_service::{Workload, valid_history};
use crate::rng::{self, Rng};
use crate::{mutate, naive};
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Options, check_verified, check_with_certificate};
use gamekeeper_testing::size;
use std::collections::{BTreeMap, BTreeSet};

/// A small history must be decided within this part of the default budget.
const TRIES_MAX: u64 = 10_000;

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

fn decides_close(op: &Op) -> bool {
    matches!(
        op,
        Op::Create {
            ephemeral: true,
            ..
        } | Op::Delete { .. }
    )
}

/// Breaks connections before some of the responses. The first process keeps its watches, and the
/// others lose above all the responses that decide what a close deletes.
fn lose_responses(history: &History, rng: &mut Rng) -> History {
    let mut left = History::new(history.header.clone());
    let mut clients: BTreeMap<u32, Client> = BTreeMap::new();
    for record in &history.records {
        let client = clients.entry(record.process).or_default();
        if let Body::Return { xid, .. } = &record.body
            && let Some(op) = client.pending.get(xid)
            && record.process > 0
            && (op.parts().iter().any(decides_close) || rng.one_in(10))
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

/// Four unanswered sequential creates have one prefix. A listing has one such node, and only the last
/// read shows its owner.
#[test]
fn creates_with_a_shared_prefix_take_few_steps() {
    let history = read(&include_bytes!("../searches/shared-prefix.jsonl")[..]).unwrap();
    let mut steps = 0;
    let (verdict, _) = check_with_certificate(&history, &Options::default(), &mut steps);
    assert_eq!(verdict.word(), "valid", "{verdict}");
    assert!(steps < 2000, "{steps}");
}

/// Every order that explains this history needs a zxid that the search omits from its sample.
#[test]
fn failure_of_the_sampled_zxids_is_no_violation() {
    let history = read(&include_bytes!("../searches/omitted-zxid.jsonl")[..]).unwrap();
    let verdict = check_verified(&history, &with_tries(TRIES_MAX));
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

#[test]
fn valid_history_stays_valid_without_some_responses_and_reads() {
    let mut wrong = Vec::new();
    // Few seeds need a second search, such as 672, 776, 958 and 1091.
    for seed in rng::seeds("LOST_SEEDS", size(650..1100, 0..10_000)) {
        let mut rng = Rng(!seed);
        let workload = Workload {
            steps: 200 + rng.below(150),
            paths: 1 + rng.below(3),
            losses: [0, 60][rng.below(2)],
            watches: 2 + rng.below(8),
            closes: 4,
            acls: rng.one_in(4),
            persistent_one_in: [0, 1, 2][rng.below(3)],
            notify_zxid: !rng.one_in(4),
            ..Workload::default()
        };
        let mut history = lose_responses(&valid_history(seed, workload), &mut rng);
        delete_reads(&mut history, [3, 1000][rng.below(2)], &mut rng);
        let verdict = check_verified(&history, &with_tries(TRIES_MAX));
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
