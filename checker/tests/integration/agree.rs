//! Compares the checker's verdicts on small random histories with those of a brute-force enumerator
//! of all orders. Half of the histories are corrupted, and each is checked with and without the
//! servers' log.

use crate::handwritten::{verify, with_tries};
use crate::{naive, rng, small};
use gamekeeper_checker::history::{Body, History, TxnKind};
use gamekeeper_checker::{Verdict, check_verified};
use gamekeeper_testing::size;
use std::collections::{BTreeMap, BTreeSet};

const REQUESTS_MAX: usize = 12;

/// Generates a history with the servers' log. Half of the seeds yield a corrupted one.
fn history(seed: u64) -> History {
    let mut history = small::valid(seed, REQUESTS_MAX);
    history.header.txns = Some(history.txns.len() as u64);
    small::half_corrupted(history, seed)
}

/// Returns the first verdict that contradicts the enumerator, or None if all verdicts agree with
/// it.
fn disagreement(history: &History) -> Option<String> {
    let mut bare = history.clone();
    bare.txns.clear();
    bare.header.txns = None;
    let consistent = naive::consistent(history);
    let expected = if consistent { "valid" } else { "invalid" };
    [("", &bare), (" with the log", history)]
        .into_iter()
        .find_map(|(how, history)| {
            let verdict = verify(history);
            (verdict.word() != expected)
                .then(|| format!("expected {expected}, got{how}: {verdict}"))
        })
}

fn compare(seeds: std::ops::Range<u64>, history: impl Fn(u64) -> History) {
    let mut valid = 0;
    let mut wrong = 0;
    let count = seeds.end - seeds.start;
    for seed in seeds {
        let history = history(seed);
        valid += u64::from(naive::consistent(&history));
        if let Some(words) = disagreement(&history) {
            wrong += 1;
            if wrong <= 3 {
                let small = small::shrunk(history, |less| disagreement(less).is_some());
                let words = disagreement(&small).unwrap_or(words);
                println!("seed {seed}: {words}\n{}", naive::lines(&small));
            }
        }
    }
    println!("{count} histories, {valid} of them consistent, {wrong} disagreements");
    assert_eq!(wrong, 0);
    assert!(
        valid > count / 3 && valid < count,
        "{valid} of {count} consistent"
    );
}

#[test]
fn checker_and_enumerator_agree_on_small_histories() {
    compare(rng::seeds("AGREE_SEEDS", 0..600), history);
}

/// Uses a few nodes that are often deleted and recreated, and requests that observe their counters.
#[test]
fn checker_and_enumerator_agree_on_dense_histories() {
    let history = |seed| small::half_corrupted(small::dense::dense(seed), seed);
    compare(rng::seeds("DENSE_SEEDS", 0..size(200, 2000)), history);
}

/// Renumbers a history as if clients reused an xid as soon as its request completed or was lost.
fn renumbered(mut history: History) -> History {
    let mut busy: BTreeMap<u32, BTreeMap<i32, i32>> = BTreeMap::new();
    let mut names = BTreeMap::new();
    for record in &mut history.records {
        let busy = busy.entry(record.process).or_default();
        match &mut record.body {
            Body::Invoke { xid, .. } => {
                let is_free = |number: &i32| busy.values().all(|busy| busy != number);
                let number = (1..).find(is_free).unwrap();
                busy.insert(*xid, number);
                names.insert(*xid, number);
                *xid = number;
            }
            Body::Return { xid, .. } | Body::Indeterminate { xid } => {
                *xid = busy.remove(xid).unwrap()
            }
            _ => {}
        }
    }
    for txn in &mut history.txns {
        txn.xid = names.get(&txn.xid).copied().unwrap_or(txn.xid);
    }
    history
}

/// True if the log has a write of a session after that session's close. The generator can produce
/// this violation, which only the log reveals.
fn has_write_after_end(history: &History) -> bool {
    let mut ended = BTreeSet::new();
    history.txns.iter().any(|txn| match txn.kind {
        TxnKind::Close => !ended.insert(txn.session),
        _ => ended.contains(&txn.session),
    })
}

/// If several requests have the same xid, the servers' log is used only where it is unambiguous.
#[test]
fn log_with_reused_xids_never_causes_a_wrong_verdict() {
    let mut valid = 0;
    let mut invalid = 0;
    let mut unknown = 0;
    for seed in rng::seeds("AGREE_SEEDS", 0..600) {
        let mut whole = renumbered(small::valid(seed, REQUESTS_MAX));
        whole.header.txns = Some(whole.txns.len() as u64);
        if has_write_after_end(&whole) {
            continue;
        }
        let consistent = naive::consistent(&whole);
        let corrupted = small::half_corrupted(whole.clone(), seed);
        for tries_max in [0, 1, 4] {
            let options = with_tries(tries_max);
            match check_verified(&whole, &options) {
                Verdict::Valid(_) if consistent => valid += 1,
                Verdict::Invalid(_) if !consistent => {}
                Verdict::Unknown(_) => unknown += 1,
                wrong => panic!("seed {seed}: {wrong}\n{}", naive::lines(&whole)),
            }
            match check_verified(&corrupted, &options) {
                Verdict::Valid(_) => assert!(naive::consistent(&corrupted), "seed {seed}"),
                _ => invalid += 1,
            }
        }
    }
    println!("{valid} valid, {unknown} unknown, {invalid} corrupted");
    assert!(unknown * 100 < valid && invalid * 5 > valid);
}

/// Runs seeds that once failed. With seed 37254, the search never tried a request at the zxid where
/// clients saw its change, because another request held that zxid. With the other seeds, a delete
/// returned NoNode although the node existed.
#[test]
fn checker_and_enumerator_agree_on_regression_seeds() {
    for seed in [168, 634, 1233, 37_254] {
        assert_eq!(disagreement(&history(seed)), None, "seed {seed}");
    }
}
