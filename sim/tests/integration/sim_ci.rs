//! Runs `sim-ci merge` with a list of known failures, as a GitHub runner would.

use gamekeeper_reports::results::{ResultsWriter, Sweep, SweepRun};
use gamekeeper_reports::rundir::{Outcome, Verdict};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const EXEC: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../exec");
const SCRIPT: &str = "SIM=./sim exec/packaging/sim-ci merge results report \
    --known ci/known-failures.txt";
const BUG: &str = "P5: went back";

/// A runner's working directory.
struct Runner(TempDir);

impl Runner {
    fn new() -> Runner {
        let dir = TempDir::new().unwrap();
        symlink(env!("CARGO_BIN_EXE_sim"), dir.path().join("sim")).unwrap();
        symlink(EXEC, dir.path().join("exec")).unwrap();
        Runner(dir)
    }

    /// Simulates a nightly sweep of two seeds. `valid` has one entry per completed run: `true` if
    /// it was valid, and `false` if it hit the bug.
    fn nightly_run(&self, valid: &[bool], listed: &str) -> (i32, String) {
        let path = |name: &str| self.0.path().join(name);
        let _ = fs::remove_dir_all(path("results"));
        if !valid.is_empty() {
            results(&path("results"), valid);
        }
        fs::create_dir_all(path("ci")).unwrap();
        fs::write(path("ci/known-failures.txt"), listed).unwrap();
        fs::write(path("summary"), "").unwrap();
        let done = Command::new("bash")
            .args(["--noprofile", "--norc", "-eo", "pipefail", "-c"])
            .arg(SCRIPT)
            .current_dir(&self.0)
            .env("GITHUB_STEP_SUMMARY", path("summary"))
            .output()
            .unwrap();
        for file in ["report/junit.xml", "report/index.html"] {
            assert_eq!(path(file).exists(), !valid.is_empty(), "{file}: {done:?}");
        }
        let summary = fs::read_to_string(path("summary")).unwrap();
        (done.status.code().unwrap(), summary)
    }
}

fn results(dir: &Path, valid: &[bool]) {
    let sweep = Sweep::new("sim sweep".into(), "abc", (0, 2), (0, 1));
    let mut writer = ResultsWriter::open(dir, &sweep, false, |_| Ok(())).unwrap();
    for (seed, valid) in (0..).zip(valid) {
        let verdict = if *valid {
            Verdict::Valid
        } else {
            Verdict::invalid("P5", vec!["went back".into()])
        };
        let outcome = Outcome {
            verdict,
            ..Outcome::new(seed)
        };
        let run = SweepRun {
            trial: None,
            fails_like_control: false,
            outcome,
            scenario: None,
            file_triggers: Default::default(),
            coverage: Vec::new(),
            replay: "sim --seed 0".into(),
            dir: None,
            save_error: None,
            inputs: Default::default(),
        };
        writer.add(&run).unwrap();
    }
}

#[test]
fn merge_fails_unless_it_is_complete_and_its_failures_are_known() {
    let runner = Runner::new();
    let fails = [false, true];
    let valid = [true, true];
    let expect = |runs: &[bool], listed, code, text: &str| {
        let (was, summary) = runner.nightly_run(runs, listed);
        assert_eq!(was, code, "{summary}");
        assert!(summary.contains(text), "{summary}");
    };
    expect(&fails, "", 1, "failure    1 x P5");
    expect(&[], "", 2, "results");
    expect(&[true], "", 3, "not run    1");
    expect(&valid, "", 0, "valid 2");
    expect(&fails, BUG, 0, "known      1 x P5");
    expect(&valid, BUG, 0, "remove it from the list");
}

#[test]
fn known_failures_are_read_in_each_form() {
    let runner = Runner::new();
    results(&runner.0.path().join("results"), &[false, true]);
    gamekeeper_testing::forms::assert_read_as(&format!("{BUG}\n"), "accepted", |listed| {
        fs::write(runner.0.path().join("known"), listed).unwrap();
        let done = Command::new(env!("CARGO_BIN_EXE_sim"))
            .args(["merge", "results", "--known", "known"])
            .current_dir(&runner.0)
            .output()
            .unwrap();
        if done.status.success() {
            Ok("accepted".into())
        } else {
            Err(String::from_utf8_lossy(&done.stderr).into())
        }
    });
}
