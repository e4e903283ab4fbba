//! Runs of the simulator without the records of some clients: valid in a partial history, and
//! violations are still found.

use crate::mutate;
use gamekeeper_checker::history::{Body, EventType, History, Op, World};
use gamekeeper_checker::{Options, Property, Verdict, check, check_verified};
use mutate::{Dice, MUTATORS, Run, runs};
use std::collections::{BTreeMap, BTreeSet};

/// Number of random client subsets per run.
const SAMPLES: u64 = 12;

/// Removes the records of at least one client from a run, but not of all clients.
fn overheard(whole: &History, dice: &mut Dice) -> History {
    let everybody: BTreeSet<u32> = whole.records.iter().map(|record| record.process).collect();
    let mut kept: Vec<u32> = everybody.into_iter().collect();
    let unrecorded = 1 + dice.below(kept.len().saturating_sub(1));
    for _ in 0..unrecorded {
        kept.remove(dice.below(kept.len()));
    }
    let mut history = whole.clone();
    history.header.world = World::Open;
    (history.header.txns, history.txns) = (None, Vec::new());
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
            let history = overheard(&whole, &mut Dice(seed));
            match check_verified(&history, &Options::default()) {
                Verdict::Valid(summary) => requests += summary.requests,
                other => panic!("{} sample {seed}: {other}", file.display()),
            }
        }
    }
    assert!(requests > 1000, "too few requests: {requests}");
}

/// P10: a notification never comes.
fn never_notified(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let notifications = run.history.records.iter().enumerate();
    let places: Vec<usize> = notifications
        .filter(|(_, record)| matches!(record.body, Body::Notify { .. }))
        .map(|(index, _)| index)
        .collect();
    let mut history = run.history.clone();
    history.records.remove(dice.pick(&places)?);
    Some(history)
}

/// P12: a notification of a write that did something else.
fn by_another(run: &Run<'_>, dice: &mut Dice) -> Option<History> {
    let mut history = run.history.clone();
    let sets: Vec<i64> = run
        .writes
        .iter()
        .filter(|&(_, &asked)| matches!(run.asked[asked].op, Op::Set { .. }))
        .map(|(&zxid, _)| zxid)
        .collect();
    let mut places: Vec<&mut i64> = Vec::new();
    for record in &mut history.records {
        if let Body::Notify { zxid, event, .. } = &mut record.body
            && *zxid > 0
            && *event == EventType::NodeChildrenChanged
        {
            places.push(zxid);
        }
    }
    let count = places.len();
    let zxid = places.into_iter().nth(dice.below(count))?;
    *zxid = sets.into_iter().find(|set| set > zxid)?;
    Some(history)
}

/// The results for a mutator: its property, no violation, another property.
#[derive(Default, Debug)]
struct Tally {
    named: usize,
    excused: usize,
    otherwise: usize,
}

/// An unrecorded client can sometimes explain a mutation, and some mutations violate the chain of
/// Stats first. Properties that are not checked in a partial history are never reported (see the
/// table in `partial_history`).
#[test]
fn violations_that_unrecorded_clients_cannot_explain_are_identified() {
    let (mut tallies, mut runs_seen) = (BTreeMap::<(Property, &str), Tally>::new(), 0);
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
        for seed in 0..SAMPLES {
            let history = overheard(&whole, &mut Dice(seed));
            let run = Run::of(&history);
            for (property, name, mutator) in MUTATORS.into_iter().chain(more) {
                let Some(broken) = mutator(&run, &mut Dice(seed)) else {
                    continue;
                };
                let tally = tallies.entry((property, name)).or_default();
                match check(&broken, &Options::default()).property() {
                    Some(found) if found == property => tally.named += 1,
                    Some(_) => tally.otherwise += 1,
                    None => tally.excused += 1,
                }
            }
        }
    }
    assert!(runs_seen > 0, "no valid run to mutate");
    for (
        (property, name),
        Tally {
            named,
            excused,
            otherwise,
        },
    ) in &tallies
    {
        println!(
            "{} {name}: named {named} times, excused {excused}, otherwise {otherwise}",
            property.code()
        );
    }
    let named = |property: Property| {
        let of = tallies.iter().filter(|((other, _), _)| *other == property);
        of.map(|(_, tally)| tally.named).sum::<usize>()
    };
    let all = Property::ALL.into_iter();
    let never: Vec<&str> = all
        .filter(|&property| named(property) == 0)
        .map(Property::code)
        .collect();
    // An unrecorded client may delete an ephemeral node. A read that misses a recorded write
    // violates the chain of Stats first, and a listed ephemeral node its parent's number of
    // children.
    assert_eq!(never, ["P6", "P9", "P13", "P14", "P15", "P20"]);
    let unexcused = ["P1", "P3", "P4", "P5", "P8", "P11", "P19"];
    for ((property, name), tally) in &tallies {
        let excused = tally.excused > 0 && unexcused.contains(&property.code());
        assert!(!excused, "{} {name}: {tally:?}", property.code());
    }
}
