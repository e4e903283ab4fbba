//! Tests that the scenarios that once exposed a bug are now valid.
//!
//! `ci/mutants.sh --regressions` checks that the same runs fail once the bug is reintroduced.

use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::{Keep, System};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::ScenarioFile;
use gamekeeper_testing::size;
use std::fs;
use std::path::{Path, PathBuf};

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored regression_scenarios_are_valid"]
fn regression_scenarios_are_valid() {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../scenarios/regressions");
    let mut ran = 0;
    for entry in fs::read_dir(directory).expect("the directory exists") {
        let path = entry.expect("the directory is readable").path();
        if path
            .extension()
            .is_some_and(|extension| extension == "toml")
        {
            check_scenario(&path);
            ran += 1;
        }
    }
    assert!(ran > 0, "no regression scenario was found");
}

/// Runs a scenario file with as many seeds as its header states.
fn check_scenario(path: &Path) {
    let name = path.display();
    let text = fs::read_to_string(path).expect("the scenario file exists");
    let header = text.lines().find_map(|line| line.strip_prefix("# seeds: "));
    let seeds: u64 = header.and_then(|seeds| seeds.parse().ok()).unwrap_or(0);
    assert!(seeds > 0, "{name} needs a line `# seeds: COUNT`");
    let file = ScenarioFile::parse(&text).expect("the scenario is valid");
    let system = Gamekeeper::default();
    for seed in 0..seeds {
        let scenario = file
            .resolve(&system, Some(seed), None)
            .expect("the scenario is complete");
        let outcome = system.run(&scenario, Keep::Outcome).outcome;
        assert_eq!(outcome.verdict, Verdict::Valid, "seed {seed} of {name}");
        if path.ends_with("silent-divergence.toml") {
            let has_diverged = outcome.actions.contains_key("diverge-by-rollback");
            assert!(has_diverged, "{:?}", outcome.skipped);
        }
        if text.contains("replace-all-disks") {
            let has_begun = outcome.actions.contains_key("replace-all-disks");
            assert!(has_begun, "{:?}", outcome.skipped);
        }
        let is_paused = outcome
            .exemptions
            .iter()
            .any(|exemption| exemption == "LeaderPaused");
        assert!(is_paused || !path.ends_with("paused-sole-voter.toml"));
    }
}

#[test]
fn timeout_far_outside_the_timing_conditions_is_unknown() {
    let phases = size("faults_ms = 100, recovery_ms = 10000", "faults_ms = 5000");
    let text = format!(
        "profile = []
         plan = []
         cluster = {{ voters = 3, observers = 0, spares = 0 }}
         phases = {{ {phases} }}
         peer_links = {{ bytes_per_s = 10 }}
         workloads = [{{ kind = 'register', clients = 1 }}]"
    );
    let system = Gamekeeper::default();
    let file = ScenarioFile::parse(&text).unwrap();
    let scenario = file.resolve(&system, Some(0), None).unwrap();
    let verdict = system.run(&scenario, Keep::Outcome).outcome.verdict;
    assert!(
        matches!(&verdict, Verdict::Unknown { why } if why.contains("timing conditions")),
        "{verdict:?}"
    );
}
