//! Injects a violation of each property into valid histories, and tests that the checker reports
//! that property.

use crate::{mutate, reference_service};
use gamekeeper_checker::history::History;
use gamekeeper_checker::{Options, Property, Verdict, check};
use mutate::{MUTATORS, Mutator, PERSISTENT_WATCH_MUTATORS, RECONNECT_MUTATORS, Rng, Run, runs};
use reference_service::{Workload, valid_history_with_log};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// How often each mutator is tried on each run.
const TRIES: u64 = 3;

/// The results of one mutator over all runs: how often the checker reported the expected property,
/// and the other verdicts.
#[derive(Default)]
struct Tally {
    named: usize,
    otherwise: Vec<String>,
}

/// `RUNS=DIR` replaces the stored fixtures with other history files or run directories.
#[test]
fn every_violated_property_is_identified() {
    assert_identified(runs(), &MUTATORS);
}

#[test]
fn persistent_watch_violations_are_identified() {
    let runs = (0..12).map(|seed| {
        let workload = Workload {
            losses: [0, 60][seed as usize % 2],
            persistent_one_in: 3,
            acls: false,
            ..Workload::default()
        };
        let run = valid_history_with_log(seed, workload);
        (PathBuf::from(format!("reference service {seed}")), run)
    });
    assert_identified(runs.collect(), &PERSISTENT_WATCH_MUTATORS);
}

#[test]
fn watches_reregistered_at_a_future_zxid_are_identified() {
    let runs = (0..12).map(|seed| {
        let run = valid_history_with_log(seed, Workload::default());
        (PathBuf::from(format!("reference service {seed}")), run)
    });
    assert_identified(runs.collect(), &RECONNECT_MUTATORS);
}

/// Asserts that, for every mutated history, the checker reports the property that the mutator is
/// meant to violate.
fn assert_identified(
    runs: Vec<(PathBuf, History)>,
    mutators: &[(Property, &'static str, Mutator)],
) {
    let mut tallies: BTreeMap<(Property, &str), Tally> = BTreeMap::new();
    for (file, history) in runs {
        let verdict = check(&history, &Options::default());
        if !matches!(verdict, Verdict::Valid(_)) {
            println!("{}: skipped, it is {verdict}", file.display());
            continue;
        }
        let run = Run::of(&history);
        for &(property, name, mutator) in mutators {
            let tally = tallies.entry((property, name)).or_default();
            for seed in 0..TRIES {
                let Some(broken) = mutator(&run, &mut Rng(seed)) else {
                    break;
                };
                let verdict = check(&broken, &Options::default());
                if verdict.property() == Some(property) {
                    tally.named += 1
                } else {
                    tally
                        .otherwise
                        .push(format!("{} try {seed}: {verdict}", file.display()))
                }
            }
        }
    }
    let mut failures = 0;
    for ((property, name), Tally { named, otherwise }) in &tallies {
        println!(
            "{} {name}: named {named} times, {} otherwise",
            property.code(),
            otherwise.len()
        );
        otherwise
            .iter()
            .take(2)
            .for_each(|words| println!("  {words}"));
        // A mutator that finds nothing to mutate fails the test, unless `RUNS` has replaced the
        // stored fixtures.
        let missing = *named == 0 && std::env::var_os("RUNS").is_none();
        failures += otherwise.len() + usize::from(missing);
    }
    assert_eq!(tallies.len(), mutators.len(), "no valid run among them");
    assert_eq!(failures, 0);
}
