//! `sim-exec zookeeper` with a stub for the server, and the keys on which its system file relies.
//! `exec/ci/zookeeper.sh` tests it with real applications.

use super::{IDLE, run, system};
use gamekeeper_runner::System;
use gamekeeper_runner::plan::{FaultKind, PlannedFault};
use gamekeeper_runner::scenario::INTENSITY_NORMAL;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const HOLDS: &str =
    r#"{"antithesis_assert":{"assert_type":"always","message":"m","condition":true}}"#;

/// A project in the temporary directory, which machines hide, and a `sim-exec` with no server beside it.
struct User {
    root: TempDir,
    binaries: PathBuf,
}

impl User {
    /// Returns `None` if this machine forbids ptrace.
    fn new(name: &str) -> Option<User> {
        let (_, binaries) = system(name, IDLE)?;
        fs::hard_link(env!("CARGO_BIN_EXE_sim-exec"), binaries.join("sim-exec")).unwrap();
        let root = TempDir::with_prefix("it's {id} ").unwrap();
        for directory in ["project", "tools", "elsewhere"] {
            fs::create_dir(root.path().join(directory)).unwrap();
        }
        Some(User { root, binaries })
    }

    fn install_server(&self) {
        write_script(&self.root.path().join("tools/gamekeeper"), "exec sleep 999");
    }

    /// Runs `sim-exec` in a directory, checks its exit code, and returns its output.
    fn expect(&self, directory: &str, arguments: &[&str], code: i32) -> String {
        let output = Command::new(self.binaries.join("sim-exec"))
            .args(arguments)
            .env("PATH", "../tools:/usr/bin:/bin")
            .current_dir(self.root.path().join(directory))
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        text
    }

    /// Sweeps a command with one seed.
    fn sweep(&self, command: &[&str], code: i32) -> String {
        let options = ["zookeeper", "--count=1", "--seeds=1..2", "--"];
        self.expect("project", &[&options, command].concat(), code)
    }
}

fn write_script(path: &Path, script: &str) {
    fs::write(path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn command_gets_its_arguments_and_directory_even_from_a_copy_of_the_file() {
    let Some(user) = User::new("zookeeper-arguments") else {
        return;
    };
    user.install_server();
    let root = user.root.path();
    let awkward = "it's \"{id}\" $HOME\\\n{dir}";
    fs::write(root.join("elsewhere/expected"), awkward).unwrap();
    let script = format!(
        r#"set -e
        printf %s "$1" > written
        cmp written ../elsewhere/expected
        [ $# = 2 ] && [ "$SIM_SERVERS" = s1:2181,s2:2181,s3:2181 ] || exit
        echo '{HOLDS}'
        exec sleep 999"#
    );
    write_script(&root.join("project/my worker"), &script);
    let output = user.sweep(&["./my worker", awkward, ""], 0);
    assert!(!root.join("project/written").exists());

    let written = output
        .lines()
        .find_map(|line| line.strip_prefix("written    "));
    let written = root.join("project").join(written.unwrap());
    fs::rename(written, root.join("elsewhere/copy.toml")).unwrap();
    user.expect("elsewhere", &["--system=copy.toml", "--seed=1"], 0);
}

#[test]
fn silent_application_is_not_valid() {
    let Some(user) = User::new("zookeeper-silent") else {
        return;
    };
    user.install_server();
    let output = user.sweep(&["sleep", "999"], 3);
    for text in [
        "only crashes were checked",
        r#"{"type": "invoke", "#,
        r#"{"antithesis_assert": "#,
    ] {
        assert!(output.contains(text), "{output}");
    }
}

#[test]
fn missing_programs_are_usage_errors() {
    let Some(user) = User::new("zookeeper-missing") else {
        return;
    };
    if !Path::new("/usr/bin/gamekeeper").exists() {
        let output = user.sweep(&["sleep", "999"], 2);
        assert!(output.contains("package `gamekeeper`"), "{output}");
    }
    user.install_server();
    let output = user.sweep(&["./absent"], 2);
    assert!(output.contains("not an executable file"), "{output}");
}

#[test]
fn only_a_steady_workload_must_resume() {
    let operation =
        r#"for type in invoke ok; do echo "{\"type\":\"$type\",\"f\":\"increment\"}"; done"#;
    let restart =
        "{ at_ms = 0, for_ms = 1, fault = { kind = 'kill', target = 'server 1', mode = 'crash' } }";
    for (first_s, plan, expected) in [
        (
            1.5,
            "{ at_ms = 0, for_ms = 1, fault = { kind = 'pause', target = 'server 1' } }",
            "invalid: recovery",
        ),
        (0.0, restart, "valid"),
    ] {
        let text = format!(
            "expects_workload = true\n[[server]]\ncommand = '''
            [ -e done ] || {{ : > done; sleep {first_s}; {operation}; }}
            exec sleep 999'''"
        );
        let Some((system, _)) = system("zookeeper-steady", &text) else {
            return;
        };
        assert_eq!(run(&system, plan).outcome.verdict.to_string(), expected);
    }
}

#[test]
fn lost_replies_outlast_every_session_that_a_fault_ends() {
    let text = format!("themes = ['lost-replies']\n{IDLE}count = 3");
    let Some((system, _)) = system("zookeeper-replies", &text) else {
        return;
    };
    for seed in 0..20 {
        let mut plan = system.generate(seed, INTENSITY_NORMAL).plan;
        plan.retain(|planned| planned.at_ms > 5_000);
        let is_lost_reply = |planned: &PlannedFault| planned.fault.kind() == FaultKind::LostReply;
        assert!(plan.len() > 8 && plan.iter().all(is_lost_reply), "{plan:?}");
    }
}

#[test]
fn leases_expire_one_at_a_time() {
    let text = format!("themes = ['leases']\ntimeouts_ms = [30000]\n{IDLE}count = 3");
    let Some((system, _)) = system("zookeeper-leases", &text) else {
        return;
    };
    for seed in 0..20 {
        let plan = system.generate(seed, INTENSITY_NORMAL).plan;
        assert!(plan.len() >= 4, "{plan:?}");
        for [first, next] in plan.array_windows() {
            assert!(
                first.for_ms > 35_000 && first.at_ms + first.for_ms < next.at_ms,
                "{plan:?}"
            );
        }
    }
}
