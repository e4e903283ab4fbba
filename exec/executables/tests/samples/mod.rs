//! Opens the run directories, results and packs that earlier commits have written. See
//! `samples/README.md`.

use super::common;
use gamekeeper_executables::Executables;
use gamekeeper_runner::System;
use gamekeeper_runner::scenario::{Scenario, add_defaults};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../samples");
const SYSTEM: &str = "--system @/inputs/stale-read.toml";
/// The commits whose run directories have version 2. Their packs have the versions 1 and 2.
const VERSION_2: [&str; 2] = ["5e427036", "c0a5cd42"];
const COMMITS: [&str; 3] = ["ef6d2cd5", VERSION_2[0], VERSION_2[1]];
const VERDICT: &str = "verdict    invalid: linearizability";

/// Runs `sim-exec` with `@` for the directory of the samples. Returns its standard output.
fn sim_exec(args: &str, codes: &[i32]) -> String {
    let dir = TempDir::new().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_sim-exec"))
        .current_dir(&dir)
        .env("SIM_EXEC_CACHE", dir.path().join("cache"))
        .args(args.split(' ').map(|word| word.replace('@', SAMPLES)))
        .output()
        .unwrap();
    let code = output.status.code().unwrap();
    assert!(codes.contains(&code), "{args}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

fn read(commit: &str, name: &str) -> String {
    fs::read_to_string(format!("{SAMPLES}/{commit}/sim-exec/seed-1/{name}")).unwrap()
}

fn open_system() -> Option<Executables> {
    common::open(&Path::new(SAMPLES).join("inputs/stale-read.toml"))
}

#[test]
fn run_directories_and_packs_are_reported() {
    let directories = COMMITS.map(|commit| (commit, "seed-1"));
    let packs = VERSION_2.map(|commit| (commit, "seed-1.simpack"));
    for (commit, name) in directories.into_iter().chain(packs) {
        let run = format!("@/{commit}/sim-exec/{name}");
        let report = parse(&sim_exec(&format!("report {run} --json"), &[0]));
        let stored = parse(&read(commit, "outcome.json"));
        for key in ["property", "records", "fingerprint", "ops", "system"] {
            assert_eq!(report["outcome"][key], stored[key], "{run}: {key}");
        }
        assert_eq!(report["outcome"]["faults_ns"], 500_000_000, "{run}");
        let events = sim_exec(&format!("report {run} --from 0"), &[0]);
        assert!(
            events.contains("write") && events.contains("read"),
            "{events}"
        );
    }
}

#[test]
fn results_are_merged_and_compared() {
    for commit in COMMITS {
        let summary = parse(&sim_exec(
            &format!("merge @/{commit}/sim-exec --json"),
            &[1],
        ));
        assert_eq!(summary["verdicts"], json!({"invalid": 2}), "{commit}");
        assert_eq!(summary["failures"][0]["seeds"], json!([1, 2]), "{commit}");
        assert_eq!(summary["not_run"], json!({}), "{commit}");
        let diff = format!("diff @/{commit}/sim-exec @/c0a5cd42/sim-exec --json");
        assert_eq!(parse(&sim_exec(&diff, &[0, 1]))["in_both"], 2, "{commit}");
    }
}

#[test]
fn version_2_is_replayed() {
    if open_system().is_none() {
        return;
    }
    let directories = VERSION_2.map(|commit| format!("@/{commit}/sim-exec/seed-1 {SYSTEM}"));
    let pack = "@/c0a5cd42/sim-exec/seed-1.simpack".into();
    for run in directories.into_iter().chain([pack]) {
        let printed = sim_exec(&format!("replay {run}"), &[1]);
        assert!(printed.contains(VERDICT), "{run}: {printed}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored version_2_is_shrunk_and_amplified"]
fn version_2_is_shrunk_and_amplified() {
    if open_system().is_none() {
        return;
    }
    let run = format!("@/5e427036/sim-exec/seed-1 {SYSTEM}");
    let printed = sim_exec(&format!("shrink {run} --runs 2"), &[0]);
    assert!(printed.contains(VERDICT), "{printed}");
    sim_exec(&format!("amplify {run} --budget 1s"), &[0, 3]);
}

#[test]
fn every_new_key_of_a_scenario_has_a_value_for_saved_runs() {
    let Some(system) = open_system() else {
        return;
    };
    let remedy = "add each new key to ADDED_KEYS in exec/executables/src/run/saved.rs, with the value that gives the old behaviour";
    let text = read("c0a5cd42", "scenario.toml");
    let mut known = toml::from_str(&text).unwrap();
    add_defaults(&mut known, Executables::ADDED_KEYS);
    let scenario = Scenario::from_toml(&system, &text);
    let scenario = scenario.unwrap_or_else(|error| panic!("{error}; {remedy}"));
    assert_eq!(toml::Table::try_from(scenario), Ok(known), "{remedy}");
}

#[test]
fn no_value_of_a_saved_scenario_is_generated() {
    let Some(system) = open_system() else {
        return;
    };
    let text = read("5e427036", "scenario.toml");
    let scenario = Scenario::from_toml(&system, &text).unwrap();
    assert!(!scenario.settings.pauses_interrupt && !scenario.settings.tcp_backoff);
    for seed in 2..12 {
        let text = text.replacen("seed = 1\n", &format!("seed = {seed}\n"), 1);
        let expected = Scenario {
            seed,
            ..scenario.clone()
        };
        assert_eq!(Scenario::from_toml(&system, &text), Ok(expected));
    }
}
