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
        let system = Gamekeeper::default();
        let scenario = file
            .complete(&system, 0, 1000)
            .expect("the scenario is complete");
        let outcome = system.run(&scenario, Keep::Outcome).outcome;
        assert_eq!(outcome.verdict, Verdict::Valid, "{}", path.display());
        if path.ends_with("silent-divergence.toml") {
            let has_diverged = outcome.actions.contains_key("diverge-by-rollback");
            assert!(has_diverged, "{:?}", outcome.skipped);
        }
        let is_paused = outcome.exemptions.iter().any(|it| it == "LeaderPaused");
        assert!(is_paused || !path.ends_with("paused-sole-voter.toml"));
        ran += 1;
    }
    assert!(ran > 0, "no regression scenario was found");
}
