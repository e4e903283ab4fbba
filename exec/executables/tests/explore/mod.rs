//! The systematic search, on a store with one bug at a time.

use super::{IDLE, system};
use gamekeeper_reports::sweep::SweepSummary;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn store(name: &str, bug: &str) -> Option<PathBuf> {
    let text = format!(
        "model = 'counter'\n\
         extra_faults = ['read-error']\n\
         phases = {{ warmup_ms = 100, faults_ms = 1500, recovery_ms = 100 }}\n\
         [[server]]\ncommand = 'exec {{dir}}/journal {bug}'"
    );
    let (_, dir) = system(&format!("explore-{name}"), &text)?;
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/explore/journal.c");
    let built = Command::new("cc")
        .args([source, "-o"])
        .arg(dir.join("journal"))
        .status();
    assert!(built.unwrap().success());
    Some(dir)
}

fn execute(dir: &Path, arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim-exec"));
    command
        .current_dir(dir)
        .args(arguments.split(' '))
        .output()
        .unwrap()
}

fn explore(dir: &Path, arguments: &str) -> SweepSummary {
    let output = execute(
        dir,
        &format!("--system system.toml explore --json {arguments}"),
    );
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored each_bug_is_found_and_replays_without_the_search"]
fn each_bug_is_found_and_replays_without_the_search() {
    for bug in [
        "unsynced-log",
        "unsynced-snapshot",
        "unlink-before-rename",
        "snapshot-in-place",
        "kept-torn-tail",
        "ignored-write-error",
        "ignored-read-error",
        "recovery-empties-log",
    ] {
        let Some(dir) = store(bug, bug) else { return };
        let summary = explore(&dir, "--trials 200 --jobs 1 --stop-at-first");
        assert_eq!(summary.exit_code(), 1, "{bug}: {summary}");
        let failure = &summary.failures[0];
        assert!(
            failure.signature.starts_with("linearizability"),
            "{bug}: {summary}"
        );
        let replay = execute(&dir, &format!("replay {}", failure.kept[0]));
        let text = String::from_utf8_lossy(&replay.stdout);
        assert!(
            text.contains("the fingerprint matches"),
            "{bug}: {replay:?}"
        );
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored correct_store_passes_and_every_trial_reaches_its_site"]
fn correct_store_passes_and_every_trial_reaches_its_site() {
    let Some(dir) = store("correct", "none") else {
        return;
    };
    let summary = explore(&dir, "--trials 200");
    assert_eq!(summary.exit_code(), 0, "{summary}");
    let first_sites = &summary.searches[0].sites[..20];
    assert!(
        first_sites.iter().all(|it| it.states.tried > 0),
        "{summary}"
    );
    assert!(
        !summary.skipped.keys().any(|it| it.contains("site")),
        "{summary}"
    );
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored shards_and_resumed_searches_run_the_same_trials"]
fn shards_and_resumed_searches_run_the_same_trials() {
    let Some(dir) = store("shards", "unlink-before-rename") else {
        return;
    };
    explore(&dir, "--trials 24 --jobs 1 --out whole");
    explore(&dir, "--trials 24 --jobs 2 --out parts --shard 0/2");
    let merged = String::from_utf8(execute(&dir, "merge parts").stdout).unwrap();
    assert!(merged.contains("--shard 1/2"), "{merged}");
    explore(&dir, "--trials 9 --out parts --shard 1/2");
    explore(&dir, "--trials 24 --out parts --shard 1/2 --resume");
    let difference = execute(&dir, "diff whole parts");
    assert!(difference.status.success(), "{difference:?}");
    execute(&dir, "merge parts --out page");
    let page = fs::read_to_string(dir.join("page/index.html")).unwrap();
    assert!(page.contains("rename /data/snapshot, after unlink /data/snapshot"));
}

#[test]
fn search_without_a_site_is_not_a_success() {
    let Some((_, dir)) = system("explore-idle", IDLE) else {
        return;
    };
    assert_eq!(explore(&dir, "--budget 1h").exit_code(), 3);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored missing_sync_is_a_bug_only_if_the_fault_model_has_power_cuts"]
fn missing_sync_is_a_bug_only_if_the_fault_model_has_power_cuts() {
    for (skipped, exit_code) in [("power-cut", 0), ("crash", 1)] {
        let Some(dir) = store(skipped, "unsynced-log") else {
            return;
        };
        let path = dir.join("system.toml");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, format!("skip_faults = ['{skipped}']\n{text}")).unwrap();
        let summary = explore(&dir, "--trials 30 --jobs 1 --stop-at-first");
        assert_eq!(summary.exit_code(), exit_code, "{skipped}: {summary}");
    }
}
