//! Removes some clients from runs of the simulator. The result must be valid as an open history,
//! and the checker must still find injected violations in it.

use crate::handwritten::verify;
use crate::mutate;
use gamekeeper_checker::history::{Body, EventType, History, Op, World};
use gamekeeper_checker::{Options, Property, Verdict, check};
use gamekeeper_testing::size;
use mutate::{MUTATORS, Rng, Run, runs};
use std::collections::{BTreeMap, BTreeSet};

/// Number of random client subsets per run.
const SAMPLES: u64 = 12;

/// Removes the records of at least one client from a run, but not of all clients.
fn with_some_clients(whole: &History, rng: &mut Rng) -> History {
    let all_clients: BTreeSet<u32> = whole.records.iter().map(|record| record.process).collect();
    let mut kept: Vec<u32> = all_clients.into_iter().collect();
    let unrecorded = 1 + rng.below(kept.len().saturating_sub(1));
    for _ in 0..unrecorded {
        kept.remove(rng.below(kept.len()));
    }
    let mut history = whole.clone();
    history.header.world = World::Open;
    history.header.txns = None;
    history.txns = Vec::new();
    history
        .records
        .retain(|record| kept.contains(&record.process));
    history
}

/// `RUNS=DIR` replaces the stored fixtures with other history files or run directories.
#[test]
fn omitting_clients_keeps_a_run_valid() {
    let mut requests = 0;
    for (file, whole) in runs() {
        if !matches!(check(&whole, &Options::default()), Verdict::Valid(_)) {
            println!("{}: skipped", file.display());
            continue;
        }
        for seed in 0..SAMPLES {
            let history = with_some_clients(&whole, &mut Rng(seed));
            match verify(&history) {
                Verdict::Valid(summary) => requests += summary.requests,
                other => panic!("{} sample {seed}: {other}", file.display()),
            }
        }
    }
    assert!(requests > 1000, "too few requests: {requests}");
}

/// P10: a notification never comes.
fn never_notified(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let targets: Vec<usize> = run
        .history
        .records
        .iter()
        .enumerate()
        .filter(|(_, record)| matches!(record.body, Body::Notify { .. }))
        .map(|(index, _)| index)
        .collect();
    let mut history = run.history.clone();
    history.records.remove(rng.pick(&targets)?);
    Some(history)
}

/// P12: a NodeChildrenChanged notification has the zxid of a setData.
fn by_another(run: &Run<'_>, rng: &mut Rng) -> Option<History> {
    let mut history = run.history.clone();
    let sets: Vec<i64> = run
        .writes
        .iter()
        .filter(|&(_, &request)| matches!(run.requests[request].op, Op::Set { .. }))
        .map(|(&zxid, _)| zxid)
        .collect();
    let mut targets: Vec<&mut i64> = Vec::new();
    for record in &mut history.records {
        if let Body::Notify { zxid, event, .. } = &mut record.body
            && *zxid > 0
            && *event == EventType::NodeChildrenChanged
        {
            targets.push(zxid);
        }
    }
    let count = targets.len();
    let zxid = targets.into_iter().nth(rng.below(count))?;
    *zxid = sets.into_iter().find(|set| set > zxid)?;
    Some(history)
}

/// How often the checker reported a mutator's property, no violation, or another property.
#[derive(Default, Debug)]
struct Tally {
    detected: usize,
    undetected: usize,
    misattributed: usize,
}

/// An unrecorded client can explain some mutations, and others are reported as P17 because they
/// make consecutive Stats inconsistent. The table in `partial_history` lists what is checked in an
/// open history.
#[test]
fn violations_that_unrecorded_clients_cannot_explain_are_identified() {
    let mut tallies = BTreeMap::<(Property, &str), Tally>::new();
    let mut runs_seen = 0;
    let more: [(Property, &str, mutate::Mutator); 2] = [
        (
            Property::WatchBeforeData,
            "a notification never comes",
            never_notified,
        ),
        (
            Property::WatchNotSpurious,
            "an event of another write",
            by_another,
        ),
    ];
    for (_, whole) in runs() {
        if !matches!(check(&whole, &Options::default()), Verdict::Valid(_)) {
            continue;
        }
        runs_seen += 1;
        for seed in 0..size(3, SAMPLES) {
            let history = with_some_clients(&whole, &mut Rng(seed));
            let run = Run::of(&history);
            for (property, name, mutator) in MUTATORS.into_iter().chain(more) {
                let Some(broken) = mutator(&run, &mut Rng(seed)) else {
                    continue;
                };
                let tally = tallies.entry((property, name)).or_default();
                match check(&broken, &Options::default()).property() {
                    Some(found) if found == property => tally.detected += 1,
                    Some(_) => tally.misattributed += 1,
                    None => tally.undetected += 1,
                }
            }
        }
    }
    assert!(runs_seen > 0, "no valid run to mutate");
    for ((property, name), tally) in &tallies {
        println!("{} {name}: {tally:?}", property.code());
    }
    let detected = |property: Property| {
        tallies
            .iter()
            .filter(|((other, _), _)| *other == property)
            .map(|(_, tally)| tally.detected)
            .sum::<usize>()
    };
    let never: Vec<&str> = Property::ALL
        .into_iter()
        .filter(|&property| detected(property) == 0)
        .map(Property::code)
        .collect();
    // P14 is never reported because an unrecorded client may have deleted the ephemeral node. The
    // mutations for P6, P9 and P13 are detected earlier, as inconsistent Stats. P15 and P20 are
    // not checked in an open history.
    assert_eq!(never, ["P6", "P9", "P13", "P14", "P15", "P20"]);
    let always_detected = ["P1", "P3", "P4", "P5", "P8", "P11", "P19"];
    for ((property, name), tally) in &tallies {
        let undetected = tally.undetected > 0 && always_detected.contains(&property.code());
        assert!(!undetected, "{} {name}: {tally:?}", property.code());
    }
}
