//! Tests of commands whose worker processes are killed from outside, as when memory is short.

#![cfg(target_os = "linux")]

use gamekeeper_reports::sweep::merge;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;
use tempfile::TempDir;

const VALID: &str = "plan = []\nprofile = []\nphases.faults_ms = 20000\n\
                     workloads = [{ kind = 'register', clients = 2 }]\n\
                     cluster = { voters = 1, observers = 0 }";
const INVALID: &str = include_str!("../../../scenarios/negative/rollback.toml");
const SWEEP: &str = "sweep --seeds 2..3 --jobs 1 --scenario scenario.toml";

fn directory_with(scenario: &str) -> TempDir {
    let temp = TempDir::new().unwrap();
    fs::write(temp.path().join("scenario.toml"), scenario).unwrap();
    temp
}

fn children_of(pid: u32) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter();
    let lists = threads
        .flatten()
        .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("children")).ok());
    let lists = String::from_iter(lists);
    lists.split_whitespace().map(Into::into).collect()
}

/// Runs `sim`, kills all its workers but the first `spared` ones, and returns its exit code.
fn run_with_kills(dir: &Path, args: &str, spared: usize) -> i32 {
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(args.split(' '))
        .current_dir(dir)
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut workers = Vec::new();
    while sim.try_wait().unwrap().is_none() {
        for pid in children_of(sim.id()) {
            if !workers.contains(&pid) {
                if workers.len() >= spared {
                    Command::new("kill").args(["-KILL", &pid]).status().unwrap();
                }
                workers.push(pid);
            }
        }
        thread::park_timeout(Duration::from_millis(1));
    }
    sim.wait().unwrap().code().unwrap()
}

#[test]
fn killed_seed_has_no_result_until_the_sweep_is_resumed() {
    let temp = directory_with(VALID);
    let dir = temp.path();
    let merged = || merge(&[dir.join("runs")], |_, _| ()).unwrap();
    assert_eq!(run_with_kills(dir, SWEEP, 0), 3);
    assert!(merged().to_string().contains("no result"), "{}", merged());
    assert_eq!(run_with_kills(dir, &format!("{SWEEP} --resume"), 1), 0);
    assert_eq!((merged().runs, merged().exit_code()), (1, 0));
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored violation_outlasts_kills_of_its_recording_and_its_replay"]
fn violation_outlasts_kills_of_its_recording_and_its_replay() {
    let temp = directory_with(INVALID);
    let dir = temp.path();
    assert_eq!(run_with_kills(dir, SWEEP, 1), 1);
    let summary = merge(&[dir.join("runs")], |_, _| ()).unwrap();
    let failure = &summary.failures[0];
    assert!(!failure.signature.starts_with("determinism"), "{summary}");
    let kept = &failure.kept[0];
    let report = format!("report {kept} --out page.html");
    assert_eq!(run_with_kills(dir, &report, 0), 0);
    assert_eq!(run_with_kills(dir, &format!("replay {kept}"), 0), 3);
}
