//! Each class of generated faults must find a small faulty program, and pass its correct twin.

use super::{planned, run, system};
use gamekeeper_executables::Executables;
use gamekeeper_linux::disk::DiskModel;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::plan::{Fault, StallPlace};
use gamekeeper_runner::scenario::INTENSITY_NORMAL;
use gamekeeper_runner::shrink::{Limit, shrink};
use gamekeeper_runner::{Keep, System};
use std::process::Command;

const SEEDS: u64 = 100;

fn compile(name: &str, source: &str, argument: &str, text: &str) -> Option<Executables> {
    let text = text.replace("{program}", &format!("{{dir}}/program {argument}"));
    let (system, dir) = system(name, &text)?;
    let source = format!("{}/tests/twins/{source}.c", env!("CARGO_MANIFEST_DIR"));
    let mut cc = Command::new("cc");
    cc.args(["-w", "-pthread", &source, "-o"])
        .arg(dir.join("program"));
    assert!(cc.status().unwrap().success());
    Some(system)
}

/// Sweeps the system file `text`, in which `{program}` is `twins/SOURCE.c` with the argument `bug`
/// or `correct`. A failing run must have `fault` in its trace. The twin runs the seeds up to that
/// one, and all seeds if `ALL_SEEDS` is set, as in the weekly run.
fn assert_found(source: &str, bug: &str, text: &str, fault: &str) {
    assert_found_if(source, bug, text, |trace| trace.contains(fault));
}

/// Like [`assert_found`], with any condition on the trace of the failing run.
fn assert_found_if(source: &str, bug: &str, text: &str, is_expected: impl Fn(&str) -> bool) {
    let build = |argument: &str| {
        let system = compile(&format!("{bug}-{argument}"), source, argument, text)?;
        Some(move |seed| system.run(&system.generate(seed, INTENSITY_NORMAL), Keep::Everything))
    };
    let (Some(faulty), Some(correct)) = (build(bug), build("correct")) else {
        return;
    };
    let finds = |seed: &u64| {
        let run = faulty(*seed);
        matches!(run.outcome.verdict, Verdict::Invalid { .. }) && is_expected(&run.trace)
    };
    let first = (0..SEEDS).find(finds).expect("no seed finds the bug");
    println!("{bug}: found by seed {first}");
    for seed in 0..std::env::var_os("ALL_SEEDS").map_or(first + 1, |_| SEEDS) {
        assert_eq!(correct(seed).outcome.verdict, Verdict::Valid, "seed {seed}");
    }
}

const RACE: &str = "phases = { warmup_ms = 100, faults_ms = 5000, recovery_ms = 500 }
    [[server]]
    command = 'exec {program}'";

fn stalls(at: &str, stall_ms: u64, every_ms: u64) -> String {
    format!(
        "{{ at_ms = 0, for_ms = 3000, fault = {{ kind = 'stall', target = 'server 1', \
         at = '{at}', stall_ms = {stall_ms}, every_ms = {every_ms} }} }}"
    )
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored stalls_find_races_without_a_system_call"]
fn stalls_find_races_without_a_system_call() {
    assert_found("race", "thread-race", RACE, "in increment");
    assert_found("race", "process-race", RACE, "in increment");
}

#[test]
fn race_shrinks_to_one_instruction() {
    let Some(system) = compile("shrunk-race", "race", "thread-race", RACE) else {
        return;
    };
    let scenario = planned(&system, &stalls("memory", 60, 20));
    let outcome = |it: &_| system.run(it, Keep::Outcome).outcome;
    let shrunk = shrink(&system, &scenario, Limit::runs(40), outcome, |_| {})
        .unwrap()
        .scenario;
    assert!(matches!(
        shrunk.plan[0].fault,
        Fault::Stall {
            at: StallPlace::Instruction { .. },
            ..
        }
    ));
    let trace = system.run(&shrunk, Keep::Everything).trace;
    assert_eq!(trace.matches("stalls for").count(), 1, "{trace}");
    assert!(trace.contains("in increment"), "{trace}");
}

#[test]
fn stalls_are_deterministic_and_leave_code_intact() {
    let Some(system) = compile("intact", "race", "correct", RACE) else {
        return;
    };
    for at in ["memory", "atomics", "system-calls", "system-call wait4"] {
        let [first, second] = [(); 2].map(|()| run(&system, &stalls(at, 30, 30)));
        assert_eq!(first.outcome.verdict, Verdict::Valid, "{at}");
        assert_eq!(
            first.outcome.fingerprint, second.outcome.fingerprint,
            "{at}"
        );
        assert!(first.trace.contains("stalls for"), "{at}");
    }
}

#[test]
fn stalls_and_slow_cpus_end_with_the_fault_phase() {
    let text = RACE.replace("exec {program}", "while sleep 0.2; do echo tick; done");
    let Some((system, _)) = system("healed-cpu", &text) else {
        return;
    };
    let slow = "{ at_ms = 0, for_ms = 3000, \
                fault = { kind = 'slow-cpu', target = 'server 1', extra_us = 80000000 } }";
    for plan in [&stalls("system-calls", 1_000_000, 10), slow] {
        let mut scenario = planned(&system, plan);
        scenario.phases.faults_ms = 2000;
        let trace = system.run(&scenario, Keep::Everything).trace;
        let (during, after) = trace.split_once("all faults end").unwrap();
        assert!(during.matches("tick").count() < 5, "{trace}");
        assert!(after.matches("tick").count() >= 2, "{trace}");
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
#[ignore = "slow: cargo test --workspace -- --ignored power_cut_during_a_sync_finds_an_early_acknowledgement"]
fn power_cut_during_a_sync_finds_an_early_acknowledgement() {
    assert_found_in_store("early-ack", "", "during the sync");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored kill_in_a_rare_sequence_finds_a_replacement_that_is_not_atomic"]
fn kill_in_a_rare_sequence_finds_a_replacement_that_is_not_atomic() {
    assert_found_in_store("unlink-before-rename", "", "rare sequence");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored interrupted_action_finds_a_tool_that_rewrites_in_place"]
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
#[ignore = "slow: cargo test --workspace -- --ignored bit_rot_finds_a_missing_checksum"]
fn bit_rot_finds_a_missing_checksum() {
    assert_found_in_store("no-checksum", "'bit-rot'", "bit rot");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored read_error_finds_recovery_that_starts_empty"]
fn read_error_finds_recovery_that_starts_empty() {
    assert_found_in_store("ignored-read-error", "'read-error'", "fails with EIO");
}

/// The system file for one method of `durability.c`.
fn durability(method: &str) -> String {
    format!(
        "initial_value = 0
        skip_faults = ['write-error', 'disk-full']
        phases = {{ warmup_ms = 500, faults_ms = 4000, recovery_ms = 500 }}
        [[server]]
        command = 'exec {{program}} {method}'"
    )
}

#[test]
fn power_cut_finds_a_sync_of_the_wrong_range() {
    for method in ["msync", "dsync"] {
        for model in ["ext4", "posix"] {
            let text = format!("disk_model = '{model}'\n{}", durability(method));
            assert_found("durability", method, &text, "loses `/data/file`");
        }
    }
}

#[test]
fn power_cut_finds_an_acknowledgement_before_an_asynchronous_write_completes() {
    assert_found(
        "durability",
        "aio",
        &durability("aio"),
        "`io_submit` on `/data/file`",
    );
}

#[test]
fn power_cut_finds_a_rename_that_relies_on_the_sync_of_another_file() {
    assert_found(
        "durability",
        "rename",
        &durability("rename"),
        "loses the rename",
    );
}

#[test]
fn power_cut_finds_a_log_that_trusts_its_length() {
    assert_found(
        "durability",
        "append",
        &durability("append"),
        "(lost-sector)",
    );
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored kill_without_a_power_cut_finds_a_write_that_is_assumed_to_be_atomic"]
fn kill_without_a_power_cut_finds_a_write_that_is_assumed_to_be_atomic() {
    assert_found_if("durability", "pages", &durability("pages"), |trace| {
        let after_kill = trace.rsplit_once("before `pwrite64` on `/data/file`");
        after_kill
            .is_some_and(|(_, rest)| rest.contains("interrupted-write") && !rest.contains("loses "))
    });
}

#[test]
fn failed_sync_is_reported_once_to_each_open_file() {
    let text = "[[server]]\ncommand = 'exec {dir}/misbehave sync-twice'";
    let Some((system, _)) = system("failed-sync", text) else {
        return;
    };
    let trace = run(
        &system,
        "{ at_ms = 1, fault = { kind = 'fsync-error', target = 'server 1' } }",
    )
    .trace;
    assert!(trace.contains("| other=-1 again=0"), "{trace}");
}

/// Runs `twins/aimed.c` under both disk models, with a clean restart and a fault that is armed
/// beyond the fault phase. The twin must survive `cuts` power cuts.
fn assert_aimed(bug: &str, fault: &str, cuts: u64) {
    let plan = format!(
        "{{ at_ms = 0, for_ms = 99000, fault = {{ target = 'server 1', {fault} }} }},
        {{ at_ms = 0, fault = {{ kind = 'terminate', target = 'server 1' }} }}"
    );
    for (argument, verdict, cuts) in [
        (bug, "invalid: server crashed", cuts.max(1)),
        ("correct", "valid", cuts),
    ] {
        let Some(system) = compile(&format!("{bug}-{argument}"), "aimed", argument, RACE) else {
            return;
        };
        let mut scenario = planned(&system, &plan);
        let kind = scenario.plan[0].fault.kind().to_string();
        for model in [DiskModel::Ext4, DiskModel::Posix] {
            scenario.settings.disk_model = model;
            let run = system.run(&scenario, Keep::Everything);
            let trace = &run.trace;
            assert_eq!(run.outcome.verdict.to_string(), verdict, "{trace}");
            assert_eq!(
                *run.outcome.faults.get(&kind).unwrap_or(&0),
                cuts,
                "{trace}"
            );
        }
    }
}

#[test]
fn aimed_cut_undoes_only_an_overtaken_rename() {
    assert_aimed("late-directory-sync", "kind = 'journal-stall'", 0);
}

#[test]
fn aimed_cut_undoes_one_removal_per_pattern() {
    assert_aimed("two-segments", "kind = 'journal-stall', at = 'removal'", 2);
}

#[test]
fn aimed_cut_zeroes_an_append_after_a_clean_restart() {
    assert_aimed("stale-marker", "kind = 'zeroed-append'", 1);
}

#[test]
fn aimed_cut_ends_with_the_fault_phase() {
    let Some(system) = compile("late-cut", "aimed", "two-segments", RACE) else {
        return;
    };
    let plan = "{ at_ms = 0, for_ms = 99000, fault = { kind = 'journal-stall', target = 'server 1', at = 'removal' } }";
    let mut scenario = planned(&system, plan);
    scenario.phases.faults_ms = 190;
    let run = system.run(&scenario, Keep::Everything);
    assert_eq!(run.trace.matches("the journal stalls").count(), 1);
    assert_eq!(run.outcome.crashes, 0, "{}", run.trace);
}

#[test]
fn aimed_stall_without_a_cut_ends_the_first_start() {
    let text = "phases = { warmup_ms = 1, faults_ms = 1000 }
        [[server]]
        command = '[ -e b ] && exec sleep 1000; sleep 0.1; echo > a; mv a b; timeout 0.1 sync . || exit 1'";
    let Some((system, _)) = system("stalled-start", text) else {
        return;
    };
    let plan =
        "{ at_ms = 0, for_ms = 1000, fault = { kind = 'journal-stall', target = 'server 1' } }";
    let run = run(&system, plan);
    let verdict = run.outcome.verdict.to_string();
    assert_eq!(verdict, "invalid: server crashed", "{}", run.trace);
}
