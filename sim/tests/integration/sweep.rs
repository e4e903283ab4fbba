//! Tests of sweeps that are sharded, interrupted or resumed.

use gamekeeper_reports::results::{Results, SweepRun};
use gamekeeper_reports::sweep::{SweepSummary, merge};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;
use tempfile::TempDir;

/// A valid scenario, and a vacuous one whose fault needs a second server.
const SCENARIOS: [(&str, &str); 2] = [
    (
        "valid.toml",
        "plan = []\n[phases]\nwarmup_ms = 500\nfaults_ms = 100\n",
    ),
    (
        "vacuous.toml",
        "cluster = { voters = 1, observers = 0 }\nphases = { warmup_ms = 500, faults_ms = 100 }\n\
         plan = [{ at_ms = 1, fault = { kind = 'half-open', target = 'leader', other = 'server 1' } }]\n",
    ),
];
const SEEDS: usize = 6;
const RUNS: usize = SEEDS * SCENARIOS.len();

fn sweep(dir: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    let seeds = format!("0..{SEEDS}");
    command.current_dir(dir);
    command.args(["sweep", "--seeds", &seeds]);
    command.args(["--scenario", "scenarios", "--json"]);
    command.args(flags).stdout(Stdio::null());
    command
}

/// Reads the runs of a sweep, sorted by seed, and its summary, without machine-dependent values.
fn results(dir: &Path) -> (Vec<SweepRun>, SweepSummary) {
    let files = gamekeeper_reports::sweep::find(&[dir]).expect("the sweep has results");
    let mut runs: Vec<SweepRun> = files
        .iter()
        .map(|file| Results::open(file).expect("the results file is intact"))
        .flat_map(|results| results.expect("the sweep has started"))
        .map(|run| run.expect("the results file is intact"))
        .collect();
    runs.sort_by_key(|run| (run.outcome.seed, run.scenario.clone()));
    for run in &mut runs {
        run.outcome.cpu_ns = 0;
        run.outcome.checker_ns = 0;
        run.dir = None;
    }
    let mut summary = merge(&[dir], |_, _| ()).expect("the sweep has results");
    summary.cpu_ns = 0;
    summary.checker_ns = 0;
    for kept in summary.failures.iter_mut().flat_map(|f| &mut f.kept) {
        *kept = kept.replace(&dir.display().to_string(), "");
    }
    (runs, summary)
}

#[test]
fn open_sweep_is_complete_when_its_time_has_ended_but_not_when_it_is_interrupted() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path();
    let short = "plan = []\nprofile = []\nphases.faults_ms = 100\nworkloads = [{ clients = 1 }]\n\
                 cluster = { voters = 1, observers = 0 }";
    fs::write(dir.join("short.toml"), short).unwrap();
    let start = |flags: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
        command.args("sweep --seeds 0.. --scenario short.toml --jobs 1".split(' '));
        command.args(flags.split(' ')).current_dir(dir);
        command.stdout(Stdio::null()).spawn().unwrap()
    };
    let merged = || merge(&[dir.join("runs")], |_, _| ()).unwrap();
    let code = |mut child: std::process::Child| child.wait().unwrap().code().unwrap();
    assert_eq!(code(start("--budget 1s --shard 0/2")), 0);
    let missing = "--seeds 0.. --budget 1s --scenario short.toml --shard 1/2";
    assert!(merged().to_string().contains(missing), "{}", merged());

    let child = start("--minutes 60 --shard 1/2");
    let results = dir.join("runs/results-1-of-2.jsonl");
    while fs::read_to_string(&results).map_or(0, |text| text.lines().count()) < 2 {
        thread::park_timeout(Duration::from_millis(1));
    }
    let sent = Command::new("kill").arg(child.id().to_string()).status();
    assert!(sent.unwrap().success());
    assert_eq!((code(child), merged().exit_code()), (3, 3));

    assert_eq!(code(start("--budget 1s --shard 1/2 --resume")), 0);
    assert_eq!(merged().exit_code(), 0, "{}", merged());
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored interrupted_sweep_prints_the_command_to_resume_it"]
fn interrupted_sweep_prints_the_command_to_resume_it() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path();
    let child = Command::new(env!("CARGO_BIN_EXE_sim"))
        .current_dir(dir)
        .args(["sweep", "--seeds", "0..1000000", "--intensity", "0"])
        .args(["--jobs", "1", "--out", "my runs"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the command runs");
    let results = dir.join("my runs/results.jsonl");
    while fs::read_to_string(&results).map_or(0, |text| text.lines().count()) < 2 {
        thread::park_timeout(Duration::from_millis(1));
    }
    let pid = child.id().to_string();
    let sent = Command::new("kill").args(["-INT", &pid]).status();
    assert!(sent.expect("the command runs").success());
    let ended = child.wait_with_output().expect("the sweep exits");
    let text = String::from_utf8(ended.stdout).expect("the text is UTF-8");
    assert_eq!(ended.status.code(), Some(3), "{text}");
    let rest = "sweep --seeds 0..1000000 --intensity 0 --out 'my runs' --resume";
    assert!(text.contains(rest), "{text}");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored shards_and_a_killed_and_resumed_sweep_equal_a_whole_one"]
fn shards_and_a_killed_and_resumed_sweep_equal_a_whole_one() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path();
    let scenarios = dir.join("scenarios");
    fs::create_dir_all(&scenarios).expect("the temporary directory is writable");
    for (name, text) in SCENARIOS {
        fs::write(scenarios.join(name), text).expect("the file is writable");
    }

    let code = sweep(dir, &["--out", "whole"])
        .status()
        .expect("the command runs");
    let whole = results(&dir.join("whole"));
    assert_eq!(whole.0.len(), RUNS);
    assert_eq!(code.code(), Some(whole.1.exit_code().into()));
    assert_eq!(
        whole
            .1
            .failures
            .iter()
            .map(|f| f.count as usize)
            .collect::<Vec<_>>(),
        [SEEDS]
    );

    for shard in ["0/4", "1/4", "2/4", "3/4"] {
        let code = sweep(dir, &["--out", "shards", "--shard", shard]).status();
        assert_ne!(code.expect("the command runs").code(), Some(2));
    }
    assert!(results(&dir.join("shards")) == whole, "shards differ");

    let killed = dir.join("killed");
    let mut child = sweep(dir, &["--out", "killed", "--jobs", "1"])
        .spawn()
        .expect("the command runs");
    let lines =
        || fs::read_to_string(killed.join("results.jsonl")).map_or(0, |text| text.lines().count());
    while lines() < 3 {
        thread::park_timeout(Duration::from_millis(1));
    }
    child.kill().expect("the sweep is still running");
    child.wait().expect("the sweep was killed");
    let part = merge(&[&killed], |_, _| ()).expect("the sweep has results");
    let missing: u64 = part.not_run.values().flatten().sum();
    assert!(missing > 0 && part.runs + missing == RUNS as u64, "{part}");
    let code = sweep(dir, &["--out", "killed", "--resume"]).status();
    assert_eq!(
        code.expect("the command runs").code(),
        Some(whole.1.exit_code().into())
    );
    assert!(
        results(&killed) == whole,
        "a run is missing, repeated or changed"
    );
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored interrupted_sweep_names_the_run_in_progress"]
fn interrupted_sweep_names_the_run_in_progress() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path();
    fs::create_dir(dir.join("s")).unwrap();
    for (name, ms) in [("a", 1000), ("b", 3_000_000)] {
        let text = format!("[phases]\nfaults_ms = {ms}");
        fs::write(dir.join(format!("s/{name}.toml")), text).unwrap();
    }
    let mut child = Command::new(env!("CARGO_BIN_EXE_sim"))
        .current_dir(dir)
        .args(["sweep", "--seeds", "17..18", "--intensity", "0"])
        .args(["--jobs", "2", "--scenario", "s"])
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command runs");
    let results = dir.join("runs/results.jsonl");
    while fs::read_to_string(&results).map_or(0, |text| text.lines().count()) < 2 {
        thread::park_timeout(Duration::from_millis(1));
    }
    let sent = Command::new("kill").arg(child.id().to_string()).status();
    assert!(sent.expect("the command runs").success());
    let line = BufReader::new(child.stderr.take().unwrap()).lines().next();
    child.kill().and_then(|()| child.wait()).unwrap();
    let line = line.expect("a line").unwrap();
    assert!(line.contains("seed 17 of s/b.toml"), "{line}");
}
