//! Tests that the scenarios that once exposed a bug are now valid.
//!
//! The header of each file in `scenarios/regressions` names the patch that reintroduces the bug
//! (`ci/mutants.sh --scenario FILE NAME`).

use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::{Keep, System};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::ScenarioFile;
use std::fs;
use std::path::PathBuf;

const SEEDS: std::ops::Range<u64> = 0..1;

#[test]
fn regression_scenarios_are_valid() {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../scenarios/regressions");
    let mut ran = 0;
    for entry in fs::read_dir(directory).expect("the directory exists") {
        let path = entry.expect("the directory is readable").path();
        if path.extension().is_none_or(|e| e != "toml") {
            continue;
        }
        let text = fs::read_to_string(&path).expect("the scenario file exists");
        assert!(
            text.contains("ci/mutants.sh"),
            "{}: the file must name the mutant that reintroduces the bug",
            path.display()
        );
        let file = ScenarioFile::parse(&text).expect("the scenario is valid");
        for seed in SEEDS {
            let scenario = file
                .complete(&Gamekeeper::default(), seed, 1000)
                .expect("the scenario is complete");
            let run = Gamekeeper::default().run(&scenario, Keep::Outcome);
            let verdict = run.outcome.verdict;
            assert_eq!(verdict, Verdict::Valid, "{}, seed {seed}", path.display());
            ran += 1;
        }
    }
    assert!(ran > 0, "no regression scenario was found");
}
