//! Each class of generated faults must find a small faulty program, and pass its correct twin.

use super::system;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::scenario::INTENSITY_NORMAL;
use gamekeeper_runner::{Keep, System};
use std::process::Command;

const SEEDS: u64 = 100;

/// Sweeps the system file `text`, in which `{program}` is `twins/SOURCE.c` with the argument `bug`
/// or `correct`. A failing run must have `fault` in its trace. The twin runs the seeds up to that
/// one, and all seeds if `ALL_SEEDS` is set, as in the nightly run.
fn assert_found(source: &str, bug: &str, text: &str, fault: &str) {
    let build = |argument: &str| {
        let text = text.replace("{program}", &format!("{{dir}}/program {argument}"));
        let (system, dir) = system(&format!("{bug}-{argument}"), &text)?;
        let source = format!("{}/tests/twins/{source}.c", env!("CARGO_MANIFEST_DIR"));
        let mut cc = Command::new("cc");
        cc.args(["-w", "-pthread", &source, "-o"])
            .arg(dir.join("program"));
        assert!(cc.status().unwrap().success());
        Some(move |seed| system.run(&system.generate(seed, INTENSITY_NORMAL), Keep::Everything))
    };
    let (Some(faulty), Some(correct)) = (build(bug), build("correct")) else {
        return;
    };
    let finds = |seed: &u64| {
        let run = faulty(*seed);
        matches!(run.outcome.verdict, Verdict::Invalid { .. }) && run.trace.contains(fault)
    };
    let first = (0..SEEDS).find(finds).expect("no seed finds the bug");
    println!("{bug}: found by seed {first}");
    for seed in 0..std::env::var_os("ALL_SEEDS").map_or(first + 1, |_| SEEDS) {
        assert_eq!(correct(seed).outcome.verdict, Verdict::Valid, "seed {seed}");
    }
}

fn assert_found_in_store(bug: &str, extra_faults: &str, fault: &str) {
    let text = format!(
        "initial_value = 0
        skip_faults = ['write-error', 'disk-full']
        extra_faults = [{extra_faults}]
        phases = {{ warmup_ms = 500, faults_ms = 10000, recovery_ms = 500 }}
        [[server]]
        command = 'exec {{program}}'"
    );
    assert_found("store", bug, &text, fault);
}

#[test]
fn power_cut_during_a_sync_finds_an_early_acknowledgement() {
    assert_found_in_store("early-ack", "", "during the sync");
}

#[test]
fn kill_in_a_rare_sequence_finds_a_replacement_that_is_not_atomic() {
    assert_found_in_store("unlink-before-rename", "", "rare sequence");
}

#[test]
fn interrupted_action_finds_a_tool_that_rewrites_in_place() {
    let text = "initial_value = 0
        skip_faults = ['write-error', 'disk-full']
        phases = { warmup_ms = 500, faults_ms = 10000, recovery_ms = 500 }
        [[server]]
        command = 'exec {program}'
        [[action]]
        name = 'compact'
        steps = [{ stop = 'target' }, { run = '{program} compact' }]";
    assert_found("store", "compact-in-place", text, "step 2 of `compact`");
}

#[test]
fn bit_rot_finds_a_missing_checksum() {
    assert_found_in_store("no-checksum", "'bit-rot'", "bit rot");
}

#[test]
fn read_error_finds_recovery_that_starts_empty() {
    assert_found_in_store("ignored-read-error", "'read-error'", "fails with EIO");
}
