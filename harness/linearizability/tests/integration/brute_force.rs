//! Compares the list-append checker with exhaustive searches that use no dependency graph.
//!
//! A verdict is confirmed by executing the transactions in every order, with every snapshot that the
//! level allows. An anomaly is confirmed from its definition, under every order of each list that
//! the reads allow. `APPEND_SEEDS=A..B` selects other histories.

use crate::database::{Database, Defect, Op, Txn, to_edn};
use crate::rng::{Rng, seeds};
use crate::transactions::parse;
use gamekeeper_linearizability::transactions::{Anomaly, Isolation, Kind};
use std::collections::{BTreeMap, BTreeSet};
use strum::IntoEnumIterator;

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored exhaustive_search_confirms_every_verdict_and_anomaly"]
fn exhaustive_search_confirms_every_verdict_and_anomaly() {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for seed in seeds("APPEND_SEEDS", 0..10_000) {
        let mut rng = Rng(seed);
        let defects = [Defect::None, Defect::Interleaved, Defect::Corrupt];
        let database = Database {
            transactions: 4 + rng.below(3),
            clients: 1 + rng.below(5),
            keys: 2 + rng.below(2),
            appends_per_key: 4,
            ops_max: 2 + rng.below(3),
            defect: *defects.get(rng.below(5)).unwrap_or(&Defect::Stale),
        };
        let history = database.run(&mut rng);
        let text = to_edn(&history);
        let parsed = parse(&text).unwrap();
        for isolation in Isolation::iter() {
            let report = parsed.clone().check(isolation);
            let level: &str = isolation.into();
            let is_valid = report.anomalies.is_empty();
            // Snapshot isolation also depends on the order of appends that no read has returned.
            let may_miss = level.contains("snapshot") && has_unordered_appends(&history);
            let agrees = is_valid == can_execute(&history, level, &[]);
            assert!(
                agrees || is_valid && may_miss,
                "seed {seed}: {report}\n{text}"
            );
            *counts.entry("missed".into()).or_default() += usize::from(!agrees);
            for anomaly in &report.anomalies {
                let name = anomaly.name();
                assert!(
                    is_real(&history, anomaly),
                    "seed {seed}, {name}: {report}\n{text}"
                );
                *counts.entry(name).or_default() += 1;
            }
        }
    }
    println!("{counts:?}");
    let ordered = ["G-single-process", "G-single-realtime"];
    for name in Kind::iter().map(<&str>::from).chain(ordered) {
        assert!(counts.contains_key(name), "no history has {name}");
    }
}

/// Returns whether the commit order `done` can be extended to all acknowledged transactions.
fn can_execute(history: &[Txn], level: &str, done: &[&Txn]) -> bool {
    let mut rest = history.iter().filter(|txn| !is_among(txn, done));
    rest.clone().all(|txn| txn.outcome != "ok")
        || rest.any(|txn| {
            can_commit(history, level, done, txn)
                && can_execute(history, level, &[done, &[txn]].concat())
        })
}

fn can_commit(history: &[Txn], level: &str, done: &[&Txn], txn: &Txn) -> bool {
    let sees = |read: &Read, snapshot: &[&Txn]| {
        snapshot
            .iter()
            .flat_map(|it| appends(&it.ops, read.key))
            .chain(read.before.iter().copied())
            .eq(read.list.iter().copied())
    };
    let must_see = |other: &&Txn| match level {
        "strict-serializable" | "strong-snapshot-isolation" => precedes(other, txn),
        _ => level.contains("session") && precedes(other, txn) && other.process == txn.process,
    };
    let conflicts = |other: &&Txn| {
        let writes = |txn: &Txn, key| !appends(&txn.ops, key).is_empty();
        txn.ops
            .iter()
            .any(|(key, _)| writes(txn, *key) && writes(other, *key))
    };
    let reads = reads(txn);
    let can_start_at = |start: usize| {
        let (snapshot, concurrent) = done.split_at(start);
        reads.iter().all(|read| sees(read, snapshot))
            && history
                .iter()
                .filter(must_see)
                .all(|other| is_among(other, snapshot))
            && !concurrent.iter().any(conflicts)
    };
    match level {
        _ if txn.outcome == "fail" => false,
        // Each read has its own snapshot, and an append locks its list until the commit.
        "read-committed" => reads.iter().all(|read| {
            let oldest = if read.before.is_empty() {
                0
            } else {
                done.len()
            };
            (oldest..=done.len()).any(|start| sees(read, &done[..start]))
        }),
        _ if level.contains("snapshot") => (0..=done.len()).any(can_start_at),
        _ => can_start_at(done.len()),
    }
}

fn is_real(history: &[Txn], anomaly: &Anomaly) -> bool {
    let involved: Vec<&Txn> = anomaly
        .transactions
        .iter()
        .map(|at| &history[*at])
        .collect();
    if !anomaly.cycle.is_empty() {
        let edges: Vec<&str> = anomaly.cycle.iter().map(Into::into).collect();
        let holds = |at: usize| {
            depends(
                history,
                involved[at],
                edges[at],
                involved[(at + 1) % edges.len()],
            )
        };
        return BTreeSet::from_iter(&anomaly.transactions).len() == edges.len()
            && edges.len() > 1
            && involved.iter().all(|txn| has_committed(history, txn))
            && (0..edges.len()).all(holds)
            && anomaly.name() == name_cycle(&edges);
    }
    let other = involved[involved.len() - 1];
    reads(involved[0]).iter().any(|read| {
        let list = &read.list;
        let written = appends(&other.ops, read.key);
        let mut others = reads(other).into_iter().filter(|it| it.key == read.key);
        let is_update = |read: &Read| read.before.is_empty() && !read.after.is_empty();
        match anomaly.name().as_str() {
            "garbage-read" => list
                .iter()
                .any(|it| !all_appends(history, read.key).contains(it)),
            "duplicate-elements" => BTreeSet::from_iter(list).len() < list.len(),
            "incompatible-order" => {
                let seen: Vec<usize> = list
                    .iter()
                    .copied()
                    .filter(|it| written.contains(it))
                    .collect();
                !written.starts_with(&seen)
                    || others.any(|it| !it.list.starts_with(list) && !list.starts_with(&it.list))
            }
            "G1a" => other.outcome == "fail" && list.iter().any(|it| written.contains(it)),
            "G1b" => read
                .foreign()
                .last()
                .is_some_and(|it| written.contains(it) && written.last() != Some(it)),
            "internal" => {
                !list.ends_with(&read.before)
                    || read.after.iter().any(|it| list.contains(it))
                    || others.any(|it| {
                        it.list.strip_suffix(&it.before[..]) != list.strip_suffix(&read.before[..])
                    })
            }
            "lost-update" => {
                involved.len() == 2
                    && is_update(read)
                    && others.any(|it| is_update(&it) && it.list == *list)
            }
            _ => false,
        }
    })
}

fn name_cycle(edges: &[&str]) -> String {
    let text = edges.join(" ");
    let name = match (text.matches("rw").count(), text.matches("wr").count()) {
        _ if format!("{text} {text}").contains("rw rw") => "G2-item",
        (2.., _) => "G-nonadjacent",
        (1, _) => "G-single",
        (0, 1..) => "G1c",
        (0, 0) => "G0",
    };
    let order = ["realtime", "process"]
        .into_iter()
        .find(|it| edges.contains(it));
    order.map_or(name.into(), |order| format!("{name}-{order}"))
}

/// Returns whether a dependency holds under every possible order of some list.
fn depends(history: &[Txn], from: &Txn, edge: &str, to: &Txn) -> bool {
    let holds = |key: usize, order: &[usize]| {
        let wrote =
            |txn: &Txn, part: &[usize]| appends(&txn.ops, key).iter().any(|it| part.contains(it));
        let versions = |txn| {
            reads(txn)
                .into_iter()
                .filter(|it| it.key == key)
                .map(|it| it.foreign().len())
        };
        match edge {
            "ww" => (0..order.len()).any(|at| wrote(from, &order[..at]) && wrote(to, &order[at..])),
            "wr" => versions(to).any(|at| at > 0 && wrote(from, &order[at - 1..at])),
            _ => versions(from).any(|at| wrote(to, &order[at..])),
        }
    };
    match edge {
        "realtime" => precedes(from, to),
        "process" => precedes(from, to) && from.process == to.process,
        _ => from.ops.iter().any(|&(key, _)| {
            let mut orders = permutations(&all_appends(history, key));
            for read in history.iter().flat_map(reads).filter(|it| it.key == key) {
                orders.retain(|order| order.starts_with(&read.list));
            }
            !orders.is_empty() && orders.iter().all(|order| holds(key, order))
        }),
    }
}

fn permutations(elements: &[usize]) -> Vec<Vec<usize>> {
    let Some((first, rest)) = elements.split_first() else {
        return vec![Vec::new()];
    };
    let insert = |order: Vec<usize>| {
        (0..=order.len()).map(move |at| [&order[..at], &[*first], &order[at..]].concat())
    };
    permutations(rest).into_iter().flat_map(insert).collect()
}

fn has_unordered_appends(history: &[Txn]) -> bool {
    let mut writers = BTreeMap::new();
    history
        .iter()
        .filter(|txn| has_committed(history, txn))
        .any(|txn| {
            txn.ops
                .iter()
                .filter(|op| matches!(op.1, Op::Append(_)) && !is_observed(history, op))
                .any(|(key, _)| *writers.entry(*key).or_insert(txn.call) != txn.call)
        })
}

fn has_committed(history: &[Txn], txn: &Txn) -> bool {
    txn.outcome == "ok"
        || txn.outcome == "info" && txn.ops.iter().any(|op| is_observed(history, op))
}

fn is_observed(history: &[Txn], (key, op): &(usize, Op)) -> bool {
    history
        .iter()
        .flat_map(reads)
        .any(|read| read.key == *key && matches!(op, Op::Append(it) if read.list.contains(it)))
}

fn precedes(first: &Txn, second: &Txn) -> bool {
    first.outcome == "ok" && first.ret < second.call
}

fn is_among(txn: &Txn, others: &[&Txn]) -> bool {
    others.iter().any(|other| other.call == txn.call)
}

fn appends(ops: &[(usize, Op)], key: usize) -> Vec<usize> {
    let element = |op: &(usize, Op)| match op.1 {
        Op::Append(element) if op.0 == key => Some(element),
        _ => None,
    };
    ops.iter().filter_map(element).collect()
}

fn all_appends(history: &[Txn], key: usize) -> Vec<usize> {
    history
        .iter()
        .flat_map(|txn| appends(&txn.ops, key))
        .collect()
}

/// A read, with its own transaction's earlier and later appends to the key.
struct Read {
    key: usize,
    list: Vec<usize>,
    before: Vec<usize>,
    after: Vec<usize>,
}

impl Read {
    fn foreign(&self) -> Vec<usize> {
        self.list
            .iter()
            .copied()
            .filter(|it| !self.before.contains(it))
            .collect()
    }
}

fn reads(txn: &Txn) -> Vec<Read> {
    let read = |(at, (key, op)): (usize, &(usize, Op))| match op {
        Op::Read(list) if txn.outcome == "ok" => Some(Read {
            key: *key,
            list: list.clone(),
            before: appends(&txn.ops[..at], *key),
            after: appends(&txn.ops[at..], *key),
        }),
        _ => None,
    };
    txn.ops.iter().enumerate().filter_map(read).collect()
}
