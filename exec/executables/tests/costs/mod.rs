//! Declared polling loops, and the accounting of CPU time.

use super::{IDLE, planned, run, system};
use gamekeeper_runner::sweep;
use std::fs;
use std::process::Command;

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored printed_line_declares_a_polling_loop_until_the_code_changes"]
fn printed_line_declares_a_polling_loop_until_the_code_changes() {
    let text = format!("compute_limit_s = 1\n{IDLE}[check]\ncommand = '{{dir}}/misbehave count'");
    let Some((_, dir)) = system("declared", &text) else {
        return;
    };
    let advice = |line: &str, args: &str| {
        fs::write(dir.join("system.toml"), format!("{line}\n{text}")).unwrap();
        let args = format!("--system system.toml {args} --intensity 0");
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim-exec"));
        let output = command
            .current_dir(&dir)
            .args(args.split(' '))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let first = advice("", "--seed 0");
    let line = first
        .lines()
        .find(|line| line.starts_with("polling_loops = [\"misbehave+0x"))
        .unwrap();

    // `--strace` announces a second attempt, and the replay compares the fingerprints.
    assert!(!advice(line, "--seed 1 --out run").contains("polling_loops"));
    let mut replay = Command::new(env!("CARGO_BIN_EXE_sim-exec"));
    let replay = replay
        .current_dir(&dir)
        .args(["replay", "run", "--strace", "s1"])
        .output()
        .unwrap();
    let replay = String::from_utf8([replay.stdout, replay.stderr].concat()).unwrap();
    assert!(
        replay.contains("matches") && !replay.contains("starts again"),
        "{replay}"
    );

    let (place, _) = line.split_once(':').unwrap();
    let stale = advice(&format!("{place}:9090909090909090\"]"), "--seed 2");
    assert!(
        stale.contains("is ignored") && stale.contains(line),
        "{stale}"
    );
}

#[test]
fn cpu_time_includes_short_processes_and_repetitions() {
    let Some((system, _)) = system("cpu", &format!("{IDLE}[check]\ncommand = ':'")) else {
        return;
    };
    let mut first = run(&system, "");
    let shares = &first.outcome.machine_cpu_ns;
    assert!(shares["s1"] > 0 && shares["check"] > 0, "{shares:?}");
    assert!(shares.values().sum::<u64>() < first.outcome.cpu_ns);
    first.outcome.cpu_ns = 1 << 60;
    let both = sweep::run_again(&system, &planned(&system, ""), first);
    assert!(both.outcome.cpu_ns > 1 << 60);
}
