//! The command line of the built binary: exit codes and error messages.

use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::{Scenario, ScenarioFile};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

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

fn temp(name: &str, text: &str) -> PathBuf {
    let path = std::env::temp_dir().join(format!("gamekeeper-cli-{}-{name}", std::process::id()));
    fs::write(&path, text).expect("the temporary directory is writable");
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
    fails_with(&[], "--seed");
    fails_with(&["--flood"], "--flood");
    fails_with(&["--seed", "many"], "many");
    fails_with(&["--seed", "1", "--intensity", "-3"], "-3");
    fails_with(&["sweep"], "--seeds");
    fails_with(&["sweep", "--seeds", "5..5"], "5..5");
    fails_with(&["sweep", "--seeds", "0..1", "--jobs", "0"], "0");
    fails_with(&["sweep", "--seeds", "9..5"], "A below B");
    fails_with(&["sweep", "--seeds", "0..x"], "0..x");
    fails_with(&["sweep", "--seeds", "0..9", "--shard", "4/4"], "3/4");
    fails_with(&["--seed", "18446744073709551616"], "18446744073709551616");
    fails_with(&["shrink"], "--seed N");
    fails_with(&["shrink", "somewhere", "--seed", "1"], "--seed");
    fails_with(&["shrink", "--seed", "1", "--runs", "0"], "0");
    fails_with(&["dance"], "dance");
}

#[test]
fn unwritable_path_is_reported_before_a_run() {
    let file = temp("in-the-way", "");
    let inside = file.join("run");
    let inside = inside.to_str().expect("the path is UTF-8");
    let many = "0..1000000000";
    fails_with(&["--seed", "1", "--out", inside], inside);
    fails_with(&["sweep", "--seeds", many, "--out", inside], inside);
    fails_with(&["shrink", "--seed", "1", "--out", inside], "in-the-way");
    fs::remove_file(file).expect("the path exists");
}

#[test]
fn invalid_scenarios_are_exit_code_2_and_one_line() {
    fails_with(&["--scenario", "/nowhere/x.toml"], "/nowhere/x.toml");
    fails_with(&["--seed", "1", "--scenario", "/"], "/");
    for (name, text, word) in [
        ("syntax", "cluster = [[", "line 1"),
        ("key", "[cluster]\nvotrs = 3", "cluster.votrs"),
        ("type", "[cluster]\nvoters = \"three\"", "cluster.voters"),
        ("range", "[cluster]\nvoters = 200", "cluster.voters"),
        (
            "target",
            "[[plan]]\nat_ms = 1\nfault = { kind = \"pause\", target = \"boss\" }",
            "boss",
        ),
        (
            "server",
            "[cluster]\nvoters = 3\nobservers = 0\n[[plan]]\nat_ms = 1\nfor_ms = 1\nfault = { kind = \"pause\", target = \"server 9\" }",
            "server 9",
        ),
        ("binary", "\u{0}\u{1}\u{2}", "line 1"),
        ("empty", "", "at least one key"),
        ("only-comments", "# nothing\n", "at least one key"),
        (
            "huge",
            "[phases]\nchaos_ms = 99999999999999999999",
            "line 2",
        ),
        (
            "large",
            "[phases]\nchaos_ms = 9223372036854775807",
            "phases.chaos_ms",
        ),
        ("negative", "[sizes]\nread_bytes = -1", "-1"),
        ("no-voters", "[cluster]\nvoters = 0", "cluster.voters"),
        ("many-voters", "[cluster]\nvoters = 1000", "cluster.voters"),
        ("no-chaos", "[phases]\nchaos_ms = 0", "phases.chaos_ms"),
        ("no-work", "workloads = []", "workloads"),
        (
            "no-clients",
            &traffic("clients = 0"),
            "workloads[0].clients",
        ),
        (
            "crowd",
            &traffic("clients = 100000"),
            "workloads[0].clients",
        ),
        (
            "kind",
            &traffic("clients = 1").replace("mix", "mixx"),
            "mixx",
        ),
        ("field", &traffic("clients = 1\ncolour = 3"), "colour"),
        (
            "late",
            "[phases]\nchaos_ms = 1000\n[[plan]]\nat_ms = 2000\nfor_ms = 1\nfault = { kind = \"partition-ring\" }",
            "plan[0]",
        ),
    ] {
        let path = temp(name, text);
        let path = path.to_str().expect("the path is UTF-8");
        fails_with(&["--scenario", path], word);
        fails_with(&["sweep", "--seeds", "0..2", "--scenario", path], word);
        fs::remove_file(path).expect("the path exists");
    }
}

/// A workload with these additional lines.
fn traffic(lines: &str) -> String {
    format!(
        "[[workloads]]\nkind = \"mix\"\nthink_ms_min = 1\nthink_ms_max = 2\nkeys = 1\n\
         value_bytes_max = 8\npipeline = 1\n{lines}\n"
    )
}

#[test]
fn binary_file_is_not_a_scenario() {
    let path = temp("bytes", "");
    fs::write(&path, [0xff, 0xfe, 0x00, 0x80]).expect("the file is writable");
    fails_with(
        &["--scenario", path.to_str().expect("the path is UTF-8")],
        "TOML file",
    );
    fs::remove_file(path).expect("the path exists");
}

#[test]
fn missing_run_directory_is_exit_code_2_and_one_line() {
    fails_with(&["replay", "/nowhere"], "/nowhere");
    fails_with(&["replay", "/"], "version");
    fails_with(&["shrink", "/nowhere"], "/nowhere");
}

/// Deletes, empties, truncates and overwrites each file of a run directory.
#[test]
fn corrupt_run_directory_is_exit_code_2_and_names_the_file() {
    let dir = temp("run", "");
    fs::remove_file(&dir).expect("the path exists");
    let scenario = temp(
        "short.toml",
        "plan = []\n[phases]\nwarmup_ms = 1500\nchaos_ms = 200\n",
    );
    let (dir_text, scenario_text) = (
        dir.to_str().expect("the path is UTF-8"),
        scenario.to_str().expect("the path is UTF-8"),
    );
    let kept = sim(&["--scenario", scenario_text, "--out", dir_text]);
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
        let half = &whole[..whole.len() / 2];
        for broken in [&b""[..], half, b"\xff\xfe\x00\x01", b"{\"seed\":", b"[x"] {
            // An empty recording is valid, and so is half of the version's line.
            let recorded = ["history.jsonl", "events.jsonl", "trace.log"].contains(&name);
            if (broken.is_empty() && recorded) || (broken == half && name == "version") {
                continue;
            }
            fs::write(&path, broken).expect("the file is writable");
            fails_with(&["replay", dir_text], name);
        }
        fs::write(&path, whole).expect("the file is writable");
    }
    fs::remove_dir_all(dir).expect("the path exists");
    fs::remove_file(scenario).expect("the path exists");
}

#[test]
fn failing_run_is_shrunk_to_a_scenario_with_the_same_failure() {
    let scenarios = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../scenarios/negative");
    let negative = scenarios.join("rollback.toml");
    let negative = negative.to_str().expect("the path is UTF-8");
    let dir = temp("shrunk", "");
    fs::remove_file(&dir).expect("the path exists");
    fs::create_dir(&dir).expect("the temporary directory is writable");
    let out = dir.join("shrunk.toml");
    let out_text = out.to_str().expect("the path is UTF-8");
    let args = ["shrink", "--seed", "2", "--scenario", negative];
    let shrunk = sim_in(
        &dir,
        &[&args[..], &["--runs", "12", "--out", out_text]].concat(),
    );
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
    let text = fs::read_to_string(&out).expect("the path was written");
    let file =
        Scenario::from_toml(&Gamekeeper::default(), &text).expect("the scenario is complete");
    assert!(file.phases.chaos_ms < 24_000, "{printed}");
    let again = sim(&["--scenario", out_text, "--out", &format!("{out_text}.run")]);
    let ran = String::from_utf8(again.stdout).expect("the text is UTF-8");
    assert_eq!(again.status.code(), Some(1), "{ran}");
    assert_eq!(
        failure(&printed, "fails      "),
        failure(&ran, "verdict    invalid: "),
        "{ran}"
    );
    let valid = sim(&["shrink", "--seed", "1", "--runs", "2", "--out", out_text]);
    assert_eq!(valid.status.code(), Some(2));
    fs::remove_dir_all(dir).expect("the path was written");
}

#[test]
fn violation_is_exit_code_1_if_its_run_cannot_be_written() {
    let negative = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../scenarios/negative/rollback.toml"
    );
    let dir = temp("unwritable", "");
    fs::remove_file(&dir).expect("the path exists");
    fs::create_dir(&dir).expect("the temporary directory is writable");
    fs::write(dir.join("runs"), "in the way").expect("the file is writable");
    let ran = sim_in(&dir, &["--seed", "2", "--scenario", negative]);
    let text = String::from_utf8(ran.stderr).expect("standard error is UTF-8");
    assert_eq!(ran.status.code(), Some(1), "{text}");
    assert!(text.contains("runs") && text.lines().count() == 1, "{text}");
    fs::remove_dir_all(dir).expect("the path exists");
}

#[test]
fn slow_disk_needs_only_a_target() {
    let text = "[cluster]\nvoters = 3\n[phases]\nchaos_ms = 2000\n[[plan]]\nat_ms = 1\nfor_ms = 1\n\
                fault = { kind = \"slow-disk\", target = \"leader\" }";
    let file = ScenarioFile::parse(text).expect("the file is valid TOML");
    file.complete(&Gamekeeper::default(), 1, 1000)
        .expect("the file is a valid scenario");
}

#[test]
fn invalid_history_is_explained_and_reduced() {
    let scenarios = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../scenarios/negative");
    let negative = scenarios.join("rollback.toml");
    let negative = negative.to_str().expect("the path is UTF-8");
    let out = std::env::temp_dir().join(format!("gamekeeper-why-{}", std::process::id()));
    let out_text = out.to_str().expect("the path is UTF-8");
    let args = ["--seed", "2", "--scenario", negative, "--out", out_text];
    let ran = sim(&args);
    let text = String::from_utf8(ran.stdout).expect("the text is UTF-8");
    assert_eq!(ran.status.code(), Some(1), "{text}");
    let file = |name: &str| fs::read(out.join(name)).expect("the path was written");
    let (words, reduced) = (file("explanation.txt"), file("reduced.jsonl"));
    assert!(words.starts_with(b"invalid: P"), "{text}");
    for name in ["explanation.txt", "reduced.jsonl"] {
        assert!(text.contains(&format!("{out_text}/{name}")), "{text}");
    }
    let checked = |bytes: &[u8]| {
        let history = gamekeeper_checker::history::read(bytes).expect("the history is valid");
        let verdict = gamekeeper_checker::check(&history, &gamekeeper_checker::Options::default());
        (history.records.len(), verdict.property())
    };
    let (whole, small) = (checked(&file("history.jsonl")), checked(&reduced));
    assert!(small.0 * 10 < whole.0, "{small:?} of {whole:?}");
    assert!(small.1.is_some());
    assert_eq!(small.1, whole.1);
    // The explanation is reproducible, and it is removed when a valid run is written to the
    // directory.
    fs::remove_dir_all(&out).expect("the path exists");
    sim(&args);
    assert_eq!(
        (words, reduced),
        (file("explanation.txt"), file("reduced.jsonl"))
    );
    let valid = sim(&["--seed", "5", "--intensity", "0", "--out", out_text]);
    assert_eq!(valid.status.code(), Some(0));
    assert!(!out.join("explanation.txt").exists() && !out.join("reduced.jsonl").exists());
    fs::remove_dir_all(&out).expect("the path was written");
}

#[test]
fn all_scenario_files_are_valid() {
    let scenarios = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    for directory in [
        scenarios.clone(),
        scenarios.join("negative"),
        scenarios.join("regressions"),
    ] {
        for entry in fs::read_dir(directory)
            .expect("the directory exists")
            .flatten()
        {
            let path = entry.path();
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
