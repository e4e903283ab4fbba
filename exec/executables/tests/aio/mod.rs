//! Linux AIO and `RWF_DSYNC` under power cuts and disk faults.

use super::identity::expect;
use super::{planned, run, system};
use gamekeeper_executables::Executables;
use gamekeeper_runner::{Keep, System, rundir};
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const POWER_CUT: &str = "{ at_ms = 0, for_ms = 100, fault = { kind = 'kill', target = 'server 1', mode = 'power-cut' } }";

fn writer(name: &str, model: &str, argument: &str) -> Option<(Executables, PathBuf)> {
    let text = format!(
        "disk_model = '{model}'
        phases = {{ warmup_ms = 3000, faults_ms = 1000, recovery_ms = 100 }}
        [[server]]
        command = 'exec {{dir}}/writes {argument}'"
    );
    let (system, dir) = system(&format!("aio-{name}-{model}"), &text)?;
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/aio/writes.c");
    let built = Command::new("cc")
        .args(["-w", source, "-o"])
        .arg(dir.join("writes"))
        .status();
    assert!(built.unwrap().success());
    Some((system, dir))
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored power_cut_can_lose_exactly_the_unsynced_writes"]
fn power_cut_can_lose_exactly_the_unsynced_writes() {
    for model in ["ext4", "posix"] {
        let Some((system, _)) = writer("power-cut", model, "") else {
            return;
        };
        let mut lost = BTreeSet::new();
        for seed in 0..24 {
            let mut scenario = planned(&system, POWER_CUT);
            scenario.seed = seed;
            let trace = system.run(&scenario, Keep::Everything).trace;
            assert_eq!(trace.matches("| page kept safe-").count(), 8, "{trace}");
            let losses = trace
                .lines()
                .filter_map(|line| line.split_once("| page lost unsafe-"));
            lost.extend(losses.map(|(_, name)| name.to_owned()));
        }
        assert_eq!(
            Vec::from_iter(lost),
            ["aio-elsewhere", "direct", "direct-batch", "rwf-elsewhere"]
        );
    }
}

#[test]
fn disk_errors_arrive_in_events() {
    let Some((system, _)) = writer("errors", "ext4", "repeat") else {
        return;
    };
    assert!(!run(&system, "").trace.contains("| write -"));
    for (duration, kind, expected) in [
        ("", "fsync-error", "| write -5"),
        ("", "write-error", "| write -5"),
        ("", "read-error", "| read -5"),
        ("for_ms = 900,", "disk-full", "| write -28"),
    ] {
        let plan = format!(
            "{{ at_ms = 0, {duration} fault = {{ kind = '{kind}', target = 'server 1' }} }}"
        );
        let trace = run(&system, &plan).trace;
        assert!(trace.contains(expected), "{kind}: {trace}");
    }
}

#[test]
fn export_and_strace_show_each_request() {
    let Some((system, dir)) = writer("export", "ext4", "") else {
        return;
    };
    let scenario = planned(&system, POWER_CUT);
    let run = system.run(&scenario, Keep::Everything);
    rundir::write(&system, &dir.join("run"), &scenario, &run).unwrap();
    expect(&dir, "export run --out out --only 1", 0, "01-s1-power-cut");
    let calls = fs::read_to_string(dir.join("out/01-s1-power-cut/calls.txt")).unwrap();
    for (text, is_unsynced) in [
        ("/safe-rwf-dsync>, ..., 1, 0, RWF_DSYNC) = 4096", false),
        ("/safe-direct>, \"xxx", false),
        ("/unsafe-direct-batch>, \"xxx", true),
        ("/unsafe-direct-batch>}) = 0", false),
    ] {
        let line = calls.lines().find(|line| line.contains(text));
        assert_eq!(
            line.map(|it| it.contains("UNSYNCED")),
            Some(is_unsynced),
            "{text}: {calls}"
        );
    }
    expect(&dir, "replay run --strace s1", 0, "4096, 0, RWF_DSYNC}");
}
