//! The command line of the built binary: exit codes and error messages.

use gamekeeper_reports::rundir::RunDir;
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::{Scenario, ScenarioFile};
use gamekeeper_testing::{forms, size};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;

const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios");
const ROLLBACK: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../scenarios/negative/rollback.toml"
);

/// Returns a valid scenario whose runs are cheap.
fn short_scenario() -> String {
    let cluster = size("\ncluster = { voters = 1, observers = 0 }", "");
    format!(
        "plan = []\nprofile = []\nphases.faults_ms = 1000\nworkloads = [{{ clients = 1 }}]{cluster}"
    )
}

fn sim(args: &[&str]) -> Output {
    sim_in(&std::env::temp_dir(), args)
}

/// Runs the binary in `dir`, where it creates run directories by default.
fn sim_in(dir: &Path, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_sim"))
        .current_dir(dir)
        .args(args)
        .output()
        .expect("the binary runs")
}

fn path_in(dir: &TempDir, name: &str) -> String {
    dir.path().join(name).display().to_string()
}

/// Creates a file in `dir`, and returns its path.
fn write_in(dir: &TempDir, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = path_in(dir, name);
    fs::write(&path, content).expect("the temporary directory is writable");
    path
}

/// Asserts exit code 2, empty standard output, and one line on standard error that contains `word`.
fn fails_with(args: &[&str], word: &str) {
    let output = sim(args);
    let text = String::from_utf8(output.stderr).expect("standard error is UTF-8");
    assert_eq!(output.status.code(), Some(2), "{args:?}: {text}");
    assert_eq!(text.lines().count(), 1, "{args:?}: {text}");
    assert!(text.contains(word), "{args:?}: {text}");
    assert!(output.stdout.is_empty(), "{args:?}");
}

#[test]
fn usage_error_is_exit_code_2_and_one_line() {
    fails_with(&["--flood"], "--flood");
    fails_with(&["--seed", "many"], "many");
    fails_with(&["--seed", "1", "--intensity", "-3"], "-3");
    fails_with(&["sweep"], "--seeds");
    fails_with(&["sweep", "--budget=1s", "--shard=0/2"], "--seeds 0..");
    fails_with(&["sweep", "--budget=1s", "--resume"], "--seeds 0..");
    fails_with(&["replay", "--intensity=2"], "--seed N");
    fails_with(&["sweep", "--seeds", "5.."], "--budget");
    fails_with(&["sweep", "--seeds", "5..5"], "5..5");
    fails_with(&["sweep", "--seeds", "0..1", "--jobs", "0"], "0");
    fails_with(&["sweep", "--seeds", "9..5"], "A below B");
    fails_with(&["sweep", "--seeds", "0..x"], "0..x");
    fails_with(&["sweep", "--seeds", "0..9", "--shard", "4/4"], "3/4");
    fails_with(&["--seed", "18446744073709551616"], "18446744073709551616");
    fails_with(&["shrink"], "--seed N");
    fails_with(&["shrink", "somewhere", "--seed", "1"], "--seed");
    fails_with(&["shrink", "--seed", "1", "--runs", "0"], "0");
    fails_with(&["replay"], "DIR or --seed N");
    fails_with(&["--log=info", "replay", "somewhere"], "must follow");
    fails_with(&["--seed", "1", "--log", "--json"], "--json");
    fails_with(&["dance"], "dance");
}

#[test]
fn wrong_argument_says_what_was_expected() {
    let run = "expected a run directory";
    let results = "expected the --out directory of a sweep";
    for (command, expected) in [
        ("42", "expected sweep, replay"),
        ("--seed many", "whole number from 0"),
        ("--seed -1", "whole number from 0"),
        ("--seed 1 --out /dev/null", "expected a writable directory"),
        ("sweep 0..9", "expected --seeds,"),
        ("sweep --seeds", "0..100"),
        ("sweep --minutes 10m", "whole number from 1"),
        ("sweep --seeds 0..1 --html /dev/null", "writable directory"),
        ("replay /nowhere", run),
        ("shrink /dev/null", run),
        ("shrink --seed 1 --runs x", "whole number from 1"),
        ("amplify /nowhere", run),
        ("amplify --seed 1 --jobs 0", "whole number from 1"),
        ("report", "The run directory"),
        ("report /nowhere", run),
        ("report run --at noon", "such as 14"),
        ("merge", "The results of `sweep`"),
        ("merge /nowhere", results),
        ("diff /nowhere", "the later sweep"),
        ("diff /nowhere /nowhere", results),
    ] {
        fails_with(&Vec::from_iter(command.split(' ')), expected);
    }
}

#[test]
fn input_for_executables_points_to_sim_exec() {
    let temp = TempDir::new().unwrap();
    let system = write_in(&temp, "system.toml", "[[server]]\ncommand = 'true'");
    let scenario = write_in(&temp, "shrunk.toml", "disk_model = 'ext4'");
    fails_with(&["--system", &system, "--seed", "1"], "sim-exec");
    fails_with(
        &["sweep", "--seeds", "0..1", "--system", &system],
        "sim-exec",
    );
    fails_with(&["--scenario", &system], "sim-exec");
    fails_with(&["--scenario", &scenario], "sim-exec");
}

#[test]
fn unwritable_path_is_reported_before_a_run() {
    let temp = TempDir::new().unwrap();
    let inside = &(write_in(&temp, "in-the-way", "") + "/run");
    let many = "0..1000000000";
    fails_with(&["--seed", "1", "--out", inside], inside);
    fails_with(&["sweep", "--seeds", many, "--out", inside], inside);
    fails_with(&["shrink", "--seed", "1", "--out", inside], "in-the-way");
}

#[test]
fn invalid_scenarios_are_exit_code_2_and_one_line() {
    fails_with(&["--scenario", "/nowhere/x.toml"], "/nowhere/x.toml");
    fails_with(&["--seed", "1", "--scenario", "/"], "/");
    let temp = TempDir::new().unwrap();
    for (text, word) in [
        ("cluster = [[", "line 1"),
        ("[cluster]\nvotrs = 3", "cluster.votrs"),
        ("[cluster]\nvoters = \"three\"", "cluster.voters"),
        ("[cluster]\nvoters = 200", "cluster.voters"),
        (
            "[[plan]]\nat_ms = 1\nfault = { kind = \"pause\", target = \"boss\" }",
            "boss",
        ),
        (
            "[cluster]\nvoters = 3\nobservers = 0\n[[plan]]\nat_ms = 1\nfor_ms = 1\n\
             fault = { kind = \"pause\", target = \"server 9\" }",
            "server 9",
        ),
        ("\u{0}\u{1}\u{2}", "line 1"),
        ("", "at least one key"),
        ("# nothing\n", "at least one key"),
        ("[phases]\nfaults_ms = 99999999999999999999", "line 2"),
        (
            "[phases]\nfaults_ms = 9223372036854775807",
            "phases.faults_ms",
        ),
        ("[sizes]\nread_bytes = -1", "-1"),
        ("[cluster]\nvoters = 0", "cluster.voters"),
        ("[cluster]\nvoters = 1000", "cluster.voters"),
        ("[phases]\nfaults_ms = 0", "phases.faults_ms"),
        ("workloads = []", "workloads"),
        ("[[workloads]]\nclients = 0", "workloads[0].clients"),
        ("[[workloads]]\nclients = 100000", "workloads[0].clients"),
        ("[[workloads]]\nkind = \"mixx\"", "mixx"),
        ("[[workloads]]\ncolour = 3", "colour"),
        (
            "[phases]\nfaults_ms = 1000\n[[plan]]\nat_ms = 2000\nfor_ms = 1\n\
             fault = { kind = \"partition-ring\" }",
            "plan[0]",
        ),
    ] {
        let path = &write_in(&temp, "scenario.toml", text);
        fails_with(&["--scenario", path], word);
        fails_with(&["sweep", "--seeds", "0..2", "--scenario", path], word);
    }
}

#[test]
fn scenario_is_read_in_each_form_up_to_a_limit() {
    let temp = TempDir::new().unwrap();
    let text = "plan = []\n[cluster]\nvoters = 1\nnonsense = 1\n";
    let read = |bytes: &[u8]| {
        let path = write_in(&temp, "scenario.toml", bytes);
        let error = String::from_utf8(sim(&["--scenario", &path]).stderr).unwrap();
        if error.contains("nonsense") {
            Ok(error)
        } else {
            Err(error)
        }
    };
    let plain = read(text.as_bytes()).unwrap();
    assert!(plain.contains("line 4"), "{plain}");
    forms::assert_read_as(text, &plain, read);
    fails_with(&["--scenario", "/dev/zero"], "limit of 4 MiB");
}

#[test]
fn binary_file_is_not_a_scenario() {
    let temp = TempDir::new().unwrap();
    let path = write_in(&temp, "bytes", [0xff, 0x00, 0x80]);
    fails_with(&["--scenario", &path], "TOML file");
}

#[test]
fn missing_run_directory_is_exit_code_2_and_one_line() {
    fails_with(&["replay", "/nowhere"], "/nowhere");
    fails_with(&["replay", "/"], "version");
    fails_with(&["shrink", "/nowhere"], "/nowhere");
}

/// Deletes, empties, truncates and overwrites each file of a run directory.
#[test]
#[ignore = "slow: cargo test --workspace -- --ignored corrupt_run_directory_is_exit_code_2_and_names_the_file"]
fn corrupt_run_directory_is_exit_code_2_and_names_the_file() {
    let temp = TempDir::new().unwrap();
    let short = "plan = []\n[phases]\nwarmup_ms = 1500\nfaults_ms = 200\n";
    let scenario = write_in(&temp, "short.toml", short);
    let dir_text = &path_in(&temp, "run");
    let dir = Path::new(dir_text);
    let kept = sim(&["--scenario", &scenario, "--out", dir_text]);
    assert_ne!(kept.status.code(), Some(2), "{kept:?}");
    let again = sim(&["replay", dir_text]);
    assert_eq!(again.status.code(), kept.status.code(), "{again:?}");
    for name in [
        "version",
        "scenario.toml",
        "outcome.json",
        "history.jsonl",
        "events.jsonl",
        "trace.log",
    ] {
        let path = dir.join(name);
        let whole = fs::read(&path).expect("the path was written");
        fs::remove_file(&path).expect("the path was written");
        fails_with(&["replay", dir_text], name);
        // A cut between two lines would leave a valid file.
        let half = whole[..whole.len() / 2].trim_ascii_end();
        let half = half.strip_suffix(b"}").unwrap_or(half);
        for broken in [&b""[..], half, b"\xff\xfe\x00\x01", b"{\"seed\":", b"[x"] {
            // Skip the cases that are still valid: an empty history, event file or trace, and a
            // `version` file that is truncated to half its length.
            let recorded = ["history.jsonl", "events.jsonl", "trace.log"].contains(&name);
            if (broken.is_empty() && recorded) || (broken == half && name == "version") {
                continue;
            }
            fs::write(&path, broken).expect("the file is writable");
            fails_with(&["replay", dir_text], name);
        }
        fs::write(&path, whole).expect("the file is writable");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored failing_run_is_shrunk_to_a_scenario_with_the_same_failure"]
fn failing_run_is_shrunk_to_a_scenario_with_the_same_failure() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path();
    let out = &path_in(&temp, "shrunk.toml");
    let args = ["shrink", "--seed", "2", "--scenario", ROLLBACK];
    let shrunk = sim_in(dir, &[&args[..], &["--runs", "12", "--out", out]].concat());
    let printed = String::from_utf8(shrunk.stdout).expect("the text is UTF-8");
    assert_eq!(shrunk.status.code(), Some(0), "{printed}");
    let timeline = printed.split("before the violation").nth(1);
    let last = timeline
        .and_then(|timeline| timeline.lines().last())
        .unwrap_or("");
    assert!(
        last.starts_with('!'),
        "the timeline ends with the violation: {printed}"
    );
    assert!(
        dir.join("runs/shrunk-2-rollback/version").exists(),
        "{printed}"
    );
    let failure = |text: &str, line: &str| {
        let found = text.lines().find_map(|l| l.strip_prefix(line));
        found
            .and_then(|l| l.split(':').next())
            .unwrap_or("none")
            .to_string()
    };
    let text = fs::read_to_string(out).expect("the path was written");
    let file =
        Scenario::from_toml(&Gamekeeper::default(), &text).expect("the scenario is complete");
    assert!(file.phases.faults_ms < 24_000, "{printed}");
    let again = sim(&["--scenario", out, "--out", &format!("{out}.run")]);
    let ran = String::from_utf8(again.stdout).expect("the text is UTF-8");
    assert_eq!(again.status.code(), Some(1), "{ran}");
    for text in [&printed, &ran] {
        assert!(text.contains("\nsimulator  at commit "), "{text}");
    }
    assert_eq!(
        failure(&printed, "fails      "),
        failure(&ran, "verdict    invalid: "),
        "{ran}"
    );
    let short = &write_in(&temp, "short.toml", short_scenario());
    let valid = sim(&["shrink", "--seed", "1", "--scenario", short, "--out", out]);
    assert_eq!(valid.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&valid.stderr).contains("is valid"));
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored violation_is_exit_code_1_if_its_run_cannot_be_written"]
fn violation_is_exit_code_1_if_its_run_cannot_be_written() {
    let temp = TempDir::new().unwrap();
    write_in(&temp, "runs", "in the way");
    let ran = sim_in(temp.path(), &["--seed", "2", "--scenario", ROLLBACK]);
    let text = String::from_utf8(ran.stderr).expect("standard error is UTF-8");
    assert_eq!(ran.status.code(), Some(1), "{text}");
    assert!(text.contains("runs") && text.lines().count() == 1, "{text}");
}

#[test]
fn slow_disk_needs_only_a_target() {
    let text = "[cluster]\nvoters = 3\n[phases]\nfaults_ms = 2000\n[[plan]]\nat_ms = 1\nfor_ms = 1\n\
                fault = { kind = \"slow-disk\", target = \"leader\" }";
    let file = ScenarioFile::parse(text).expect("the file is valid TOML");
    file.complete(&Gamekeeper::default(), 1, 1000)
        .expect("the file is a valid scenario");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored invalid_history_is_explained_and_reduced"]
fn invalid_history_is_explained_and_reduced() {
    let temp = TempDir::new().unwrap();
    let out_text = &path_in(&temp, "run");
    let out = Path::new(out_text);
    let args = ["--seed", "2", "--scenario", ROLLBACK, "--out", out_text];
    let ran = sim(&args);
    let text = String::from_utf8(ran.stdout).expect("the text is UTF-8");
    assert_eq!(ran.status.code(), Some(1), "{text}");
    let file = |name: &str| fs::read(out.join(name)).expect("the path was written");
    let explanation = file("explanation.txt");
    let reduced = file("reduced.jsonl");
    assert!(explanation.starts_with(b"invalid: P"), "{text}");
    for name in ["explanation.txt", "reduced.jsonl"] {
        assert!(text.contains(&format!("{out_text}/{name}")), "{text}");
    }
    let checked = |bytes: &[u8]| {
        let history = gamekeeper_checker::history::read(bytes).expect("the history is valid");
        let verdict = gamekeeper_checker::check(&history, &gamekeeper_checker::Options::default());
        (history.records.len(), verdict.property())
    };
    let whole = checked(&file("history.jsonl"));
    let small = checked(&reduced);
    assert!(small.0 * 10 < whole.0, "{small:?} of {whole:?}");
    assert!(small.1.is_some());
    assert_eq!(small.1, whole.1);
    // The explanation is reproducible, and it is removed when a valid run is written to the
    // directory.
    fs::remove_dir_all(out).expect("the path exists");
    sim(&args);
    assert_eq!(
        (explanation, reduced),
        (file("explanation.txt"), file("reduced.jsonl"))
    );
    print_short(&["--seed", "1", "--out", out_text]);
    assert!(!out.join("explanation.txt").exists() && !out.join("reduced.jsonl").exists());
}

#[test]
fn missed_probe_keeps_the_verdict_of_a_run_and_fails_a_sweep() {
    let dir = TempDir::new().unwrap();
    let quiet = "profile = []\nplan = []\nworkloads = [{ clients = 1 }]\nphases.faults_ms = 1\n\
                 cluster = { voters = 2, observers = 0 }\nstart = { epoch = 0, counter = 0 }";
    let check = |probes: &[&str], args: &[&str], code, expected: &str| {
        let file = write_in(&dir, "story.toml", format!("{quiet}\nprobes = {probes:?}"));
        let output = sim_in(dir.path(), &[args, &["--scenario", &file]].concat());
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(expected), "{text}");
    };
    let both = ["bootstrapped an ensemble", "log blocked by a full disk"];
    let sweep = ["sweep", "--seeds", "0..1"];
    check(&both, &[], 0, "required probe `log blocked by a full disk`");
    check(&both, &sweep, 3, "story.toml: 0 of 1 run");
    check(&both[..1], &sweep, 0, "story.toml: 1 of 1 run");
}

#[test]
fn all_scenario_files_are_valid() {
    for directory in ["", "negative", "regressions"] {
        for entry in fs::read_dir(Path::new(SCENARIOS).join(directory)).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_none_or(|e| e != "toml") {
                continue;
            }
            let text = fs::read_to_string(&path).expect("the text is UTF-8");
            let file = ScenarioFile::parse(&text).expect("the file is valid TOML");
            for seed in 0..20 {
                let completed = file.complete(&Gamekeeper::default(), seed, 1000);
                assert!(completed.is_ok(), "{}: {completed:?}", path.display());
            }
        }
    }
}

/// Runs a command with a short, valid scenario, and returns its standard output.
fn print_short(args: &[&str]) -> String {
    let dir = TempDir::new().unwrap();
    let short = write_in(&dir, "short.toml", short_scenario());
    let output = sim_in(dir.path(), &[args, &["--scenario", &short]].concat());
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    String::from_utf8(output.stdout).expect("standard output is UTF-8")
}

#[test]
fn seed_is_replayed_and_logged_without_a_run_directory() {
    let plain = print_short(&["--seed", "1"]);
    let fingerprint = plain.lines().find(|line| line.starts_with("fingerprint"));
    for command in ["replay --seed 1", "replay --seed 1 --log", "--seed 1 --log"] {
        let text = print_short(&Vec::from_iter(command.split(' ')));
        assert!(text.contains(fingerprint.unwrap()), "{text}");
        assert_eq!(text.contains(" INFO "), command.ends_with("--log"));
    }
}

#[test]
fn command_without_a_seed_prints_a_random_one_first() {
    let dir = TempDir::new().unwrap();
    let mut seeds = std::collections::BTreeSet::new();
    for (command, prefix) in [
        ("", "scenario   seed "),
        ("--json", "seed       "),
        ("sweep --jobs 1 --budget 1m", "seeds      "),
        ("sweep --jobs 1 --minutes 1 --json", "seeds      "),
    ] {
        let mut child = Command::new(env!("CARGO_BIN_EXE_sim"))
            .args(command.split_whitespace())
            .current_dir(&dir)
            .env("SIM_IN_PROCESS", "1")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        let read = if command.ends_with("--json") {
            BufReader::new(child.stderr.as_mut().unwrap()).read_line(&mut line)
        } else {
            BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line)
        };
        child.kill().and_then(|()| child.wait()).and(read).unwrap();
        let rest = line.strip_prefix(prefix).expect(&line);
        let seed = rest.split([',', '.', '\n']).next().unwrap();
        assert!(seeds.insert(seed.parse::<u64>().unwrap()), "{line}");
    }
}

#[test]
fn valid_results_fit_a_terminal() {
    let dir = TempDir::new().unwrap();
    write_in(&dir, "short.toml", short_scenario());
    for (command, rows_max) in [
        ("--seed 1 --scenario short.toml --out run", 20),
        ("replay run", 20),
        ("report run", 20),
        ("sweep --seeds 1..2 --scenario short.toml", 16),
        ("merge runs", 16),
        ("diff runs runs", 20),
    ] {
        let output = sim_in(dir.path(), &Vec::from_iter(command.split(' ')));
        assert_eq!(output.status.code(), Some(0), "{command}: {output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let rows: usize = text
            .lines()
            .map(|line| line.len().div_ceil(80).max(1))
            .sum();
        assert!(rows <= rows_max, "{command}: {rows} rows:\n{text}");
    }
    let verbose = sim_in(dir.path(), &["report", "run", "--verbose"]).stdout;
    assert!(String::from_utf8_lossy(&verbose).contains("p99"));
}

#[test]
fn help_is_not_an_error() {
    for args in [
        &["--help"][..],
        &["sweep", "--help"],
        &["replay", "--help"],
        &["shrink", "--help"],
    ] {
        let output = sim(args);
        assert_eq!(output.status.code(), Some(0));
        assert!(!output.stdout.is_empty() && output.stderr.is_empty());
    }
}

#[cfg(target_os = "linux")]
#[test]
fn failed_write_of_the_output_is_an_error() {
    let dir = TempDir::new().unwrap();
    let short = write_in(&dir, "short.toml", "[phases]\nfaults_ms = 3000");
    for args in [&["--help"][..], &["--scenario", &short, "--intensity", "0"]] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
        let full = fs::File::create("/dev/full").unwrap();
        let output = command
            .current_dir(&dir)
            .args(args)
            .stdout(full)
            .output()
            .expect("the binary runs");
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {text}");
        assert!(text.contains("standard output: No space"), "{text}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored replay_prints_the_log_of_the_servers_and_keeps_the_fingerprint"]
fn replay_prints_the_log_of_the_servers_and_keeps_the_fingerprint() {
    let dir = TempDir::new().expect("a temporary directory");
    let run = path_in(&dir, "run");
    sim(&["--seed", "2", "--scenario", ROLLBACK, "--out", &run]);
    let output = sim(&["replay", &run, "--log", "debug"]);
    let text = String::from_utf8(output.stdout).expect("standard output is UTF-8");
    assert!(text.contains("the fingerprint matches"), "{text}");
    let times: Vec<f64> = text
        .lines()
        .filter_map(|line| line.split_once("s2  INFO recovery complete"))
        .map(|(time, _)| time.trim().parse().expect("seconds"))
        .collect();
    assert!(
        times.len() > 1 && times.is_sorted_by(|a, b| a < b),
        "{text}"
    );
}

#[test]
fn values_of_a_key_are_compared_across_shards_and_replayed() {
    let dir = TempDir::new().unwrap();
    let text = "cluster = { voters = 1, observers = 0 }
        phases = { warmup_ms = 500, faults_ms = 1500 }
        workloads = [{ kind = 'register', clients = 1, think_ms_min = 100, think_ms_max = 100 }]
        plan = [{ at_ms = 100, for_ms = 1, fault = { kind = 'pause', target = 'server 1' } }]
        expect.write_gap_ms_max = 700";
    write_in(&dir, "pause.toml", text);
    let run = |line: &str, code| {
        let words = Vec::from_iter(line.split(' ').map(|word| word.trim_matches('\'')));
        let output = sim_in(dir.path(), &words);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {printed}");
        Vec::from_iter(printed.split_whitespace()).join(" ")
    };
    let sweep = "sweep --scenario pause.toml --seeds 0..2 --vary plan[0].for_ms=1200,100";
    run(&format!("{sweep} --shard 0/2"), 1);
    let half = run("merge runs", 1);
    let (_, resume) = half.split_once(" sweep ").unwrap();
    let (resume, _) = resume.split_once(" # 2 left").unwrap();
    run(&format!("sweep {resume}"), 1);
    let results = || fs::read(dir.path().join("runs/results-0-of-2.jsonl")).unwrap();
    let before = results();
    assert!(run(&format!("{sweep} --shard 0/2 --resume"), 1).contains(" 100 1 of 1 "));
    run(&format!("{sweep},200 --shard 0/2 --resume"), 2);
    assert_eq!(results(), before);

    let whole = run("merge runs", 1);
    assert!(whole.contains(" 1200 0 of 2 1."), "{whole}");
    assert!(whole.contains(" 100 2 of 2 0."), "{whole}");
    let flags = "--seed 0 --scenario pause.toml --set 'plan[0].for_ms=1200' --intensity 1";
    assert!(whole.contains(flags), "{whole}");
    let recorded = RunDir::open(&dir.path().join("runs/seed-0-pause-1200")).unwrap();
    let replayed = run(&format!("{flags} --verdict-only"), 1);
    assert!(replayed.contains(&recorded.outcome().unwrap().fingerprint));
}

#[test]
fn wrong_value_to_compare_is_reported_before_a_run() {
    for (vary, expected) in [
        ("timing.tick_ms", "as in timing.tick_ms=200"),
        ("timing.tick=1", "`timing.tick`: unknown key"),
        ("timing.tick_ms=200,soon", "with timing.tick_ms=\"soon\": "),
        ("plan[9].for_ms=1", "has no `plan[9]`"),
    ] {
        let args = [
            "sweep",
            "--seeds",
            "0..1",
            "--scenario",
            ROLLBACK,
            "--vary",
            vary,
        ];
        fails_with(&args, expected);
    }
}
