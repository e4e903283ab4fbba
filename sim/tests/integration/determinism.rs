//! Tests that a run depends only on its scenario, not on parallel runs, recording or checks.

use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::{Keep, Run, System};
use gamekeeper_sim::scenario::{INTENSITY_NORMAL, Kind, Scenario, ScenarioFile};
use gamekeeper_sim::{Checks, Gamekeeper};
use gamekeeper_testing::size;
use std::thread;

fn seeds() -> std::ops::Range<u64> {
    size(102..104, 100..103)
}

/// A short run with many faults.
fn scenario(seed: u64) -> Scenario {
    let file = ScenarioFile::parse(size(
        "profile = []
         cluster = { voters = 3, observers = 0 }
         phases = { faults_ms = 1000, warmup_ms = 500 }
         workloads = [{ clients = 2 }]",
        "[phases]\nfaults_ms = 6000\nwarmup_ms = 2500\n",
    ));
    file.and_then(|file| file.complete(&Gamekeeper::default(), seed, 6000))
        .expect("the file is valid")
}

fn run(seed: u64, keep: Keep) -> Run {
    Gamekeeper::default().run(&scenario(seed), keep)
}

/// Clears the CPU times, which are not reproducible.
fn repeatable(mut run: Run) -> Run {
    run.outcome.cpu_ns = 0;
    run.outcome.checker_ns = 0;
    run
}

#[test]
fn run_is_the_same_alone_and_in_parallel() {
    let alone: Vec<Run> = seeds()
        .map(|seed| repeatable(run(seed, Keep::Everything)))
        .collect();
    let together: Vec<Run> = thread::scope(|scope| {
        let runs: Vec<_> = seeds()
            .map(|seed| scope.spawn(move || run(seed, Keep::Everything)))
            .collect();
        runs.into_iter()
            .map(|run| run.join())
            .map(|run| repeatable(run.expect("panics are caught inside")))
            .collect()
    });
    for (alone, together) in alone.iter().zip(&together) {
        assert_eq!(alone.outcome, together.outcome);
        assert!(
            alone.history == together.history,
            "the client histories differ"
        );
        assert!(alone.events == together.events, "the server events differ");
        assert!(alone.trace == together.trace, "the traces differ");
        assert!(!alone.history.is_empty() && !alone.events.is_empty());
    }
    let mut fingerprints: Vec<&str> = alone
        .iter()
        .map(|run| run.outcome.fingerprint.as_str())
        .collect();
    fingerprints.sort_unstable();
    fingerprints.dedup();
    assert_eq!(
        fingerprints.len(),
        alone.len(),
        "different seeds must give different runs"
    );
}

#[test]
fn recording_does_not_change_the_run() {
    for seed in seeds().take(size(1, 2)) {
        let everything = repeatable(run(seed, Keep::Everything));
        let outcome = repeatable(run(seed, Keep::Outcome));
        assert_eq!(everything.outcome, outcome.outcome);
        assert!(outcome.history.is_empty() && outcome.events.is_empty());
    }
}

/// Returns four generated storms with shortened phases.
fn short_storms() -> Vec<Scenario> {
    let system = Gamekeeper::default();
    (101..)
        .map(|seed| system.generate(seed, INTENSITY_NORMAL))
        .filter(|scenario| scenario.settings.kind == Kind::Storm)
        .take(4)
        .map(|mut scenario| {
            scenario.phases.warmup_ms = 500;
            scenario.phases.faults_ms = 6_000;
            scenario.plan = system.plan(&scenario);
            scenario
        })
        .collect()
}

// As a unit test, this would compile the servers and clients of the simulator a second time.
#[test]
fn valid_runs_do_not_depend_on_the_checks() {
    let system = Gamekeeper::default();
    for scenario in size(vec![scenario(102)], short_storms()) {
        let seed = scenario.seed;
        let checked = system.run(&scenario, Keep::Outcome).outcome;
        let unchecked = Gamekeeper::with_checks(Checks::None)
            .run(&scenario, Keep::Outcome)
            .outcome;
        assert_eq!(checked.verdict, Verdict::Valid, "seed {seed}");
        assert!(!checked.faults.is_empty(), "seed {seed}");
        assert!(checked.has_held("TotalOrder") && !unchecked.has_held("TotalOrder"));
        assert_eq!(checked.fingerprint, unchecked.fingerprint, "seed {seed}");
    }
}

#[test]
fn topics_hide_nothing_from_the_checks() {
    let filtered = Gamekeeper::default();
    let unfiltered = Gamekeeper::with_checks(Checks::Unfiltered);
    let scenarios = size(
        vec![scenario(102)],
        Vec::from_iter((0..12).map(|seed| filtered.generate(seed, INTENSITY_NORMAL))),
    );
    for scenario in scenarios {
        let [filtered, unfiltered] = [&filtered, &unfiltered]
            .map(|system| repeatable(system.run(&scenario, Keep::Outcome)).outcome);
        let seed = scenario.seed;
        for (invariant, counts) in &unfiltered.evaluations {
            assert_eq!(
                filtered.evaluations.get(invariant),
                Some(counts),
                "seed {seed}: a check of {invariant} reads a topic that it does not declare"
            );
        }
        assert_eq!(filtered, unfiltered, "seed {seed}");
    }
}
