//! Scenarios with faults outside the fault model: each run must be invalid, for the expected
//! reason.
//!
//! A simulator that reports every run as valid is indistinguishable from a bug-free server. These
//! runs show that faults are injected, histories are recorded and violations are found. Every file
//! in `scenarios/negative` must be in the table below.

use crate::readme::README;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::{Keep, System};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::ScenarioFile;
use gamekeeper_testing::size;
use std::fs;
use std::path::PathBuf;

/// File, seed, and the properties that may be reported; which one is found first depends on the
/// seed.
const NEGATIVE_SCENARIOS: [(&str, u64, &[&str]); 1] = [
    // Servers cannot detect the rollback, so acknowledged writes are lost.
    ("rollback.toml", 2, &["P1", "P6", "P9"]),
];

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../scenarios/negative")
}

#[test]
fn negative_scenarios_fail_for_the_expected_reason() {
    for (name, seed, properties) in NEGATIVE_SCENARIOS {
        let text = fs::read_to_string(directory().join(name)).expect("the scenario file exists");
        let file = ScenarioFile::parse(&text).expect("the scenario is valid");
        let mut scenario = file
            .complete(&Gamekeeper::default(), seed, 1000)
            .expect("the scenario is complete");
        // After the violation, the run lasts until its recovery phase times out.
        scenario.phases.recovery_ms = size(1000, scenario.phases.recovery_ms);
        let run = Gamekeeper::default().run(&scenario, Keep::Outcome);
        let Verdict::Invalid {
            property, records, ..
        } = &run.outcome.verdict
        else {
            panic!(
                "{name}, seed {seed}: the run is not invalid: {:?}",
                run.outcome.verdict
            );
        };
        let code = property.split(' ').next().unwrap_or_default();
        assert!(
            properties.contains(&code),
            "{name}, seed {seed}: unexpected property {property}: {records:?}"
        );
        if name == "rollback.toml" {
            let verdict = format!("verdict    {}", run.outcome.verdict);
            assert!(
                README.contains(&verdict),
                "the output of seed {seed} in README.md is outdated; replace it with this line and \
                 the first record, without its numbers:\n{verdict}\n{records:?}"
            );
        }
    }
}

#[test]
fn every_negative_scenario_is_tested() {
    for entry in fs::read_dir(directory()).expect("the directory exists") {
        let name = entry.expect("the directory is readable").file_name();
        let name = name.to_string_lossy();
        assert!(
            NEGATIVE_SCENARIOS.iter().any(|(known, ..)| *known == name),
            "{name} is missing from NEGATIVE_SCENARIOS"
        );
    }
}
