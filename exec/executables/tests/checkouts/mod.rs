//! A run does not depend on where its checkout is, or on what git does not record.

use super::{IDLE, common, run};
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::Run;
use std::fs;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// Runs `prepare` natively beside a system file in `checkout/test`, and then simulates `check`.
fn run_in(checkout: &Path, keys: &str, prepare: &str, check: &str) -> Option<Run> {
    let dir = checkout.join("test");
    fs::create_dir_all(&dir).unwrap();
    let text = format!("{keys}\n{IDLE}[check]\ncommand = '''set -ex; {check}'''");
    fs::write(dir.join("system.toml"), text).unwrap();
    let status = Command::new("sh")
        .current_dir(&dir)
        .args(["-ec", prepare])
        .status();
    assert!(status.unwrap().success());
    let run = run(&common::open(&dir.join("system.toml"))?, "");
    assert_eq!(run.outcome.verdict, Verdict::Valid, "{}", run.trace);
    Some(run)
}

#[test]
fn checkouts_have_one_fingerprint() {
    let files = "echo > main.py; echo > ../library; ln -s $(realpath ../library) link";
    let accidents = "chmod -R g+w ..; touch -d @5 main.py; mkdir ../.git __pycache__; echo > __pycache__/main.pyc";
    let check = "ls -laiR --full-time {dir}/.. /tmp .; cat {dir}/link /proc/self/mountinfo";
    let fingerprint = |base: &str, path: &str, prepare: &str| {
        let base = TempDir::new_in(base).unwrap();
        let run = run_in(
            &base.path().join(path),
            "copy = ['main.py']",
            prepare,
            check,
        );
        run.map(|it| it.outcome.fingerprint)
    };
    assert_eq!(
        fingerprint(env!("CARGO_TARGET_TMPDIR"), "a", files),
        fingerprint("/tmp", "x/y/longer", &format!("{files}; {accidents}"))
    );
}

#[test]
fn absolute_paths_links_and_private_files_work() {
    let base = TempDir::new().unwrap();
    let prepare = "echo > ../../outside; ln -s ../../outside link; echo > ../key; chmod 600 ../key";
    let check = format!(
        "cd {{dir}}; cat link {}/a/key; [ $(stat -c %a ../key) = 600 ]",
        base.path().display()
    );
    run_in(&base.path().join("a"), "root = '..'", prepare, &check);
}

#[test]
fn only_installed_bytecode_is_visible() {
    let base = TempDir::new().unwrap();
    let prepare = r"compile() {
            mkdir -p $1/__pycache__; touch -d @5 $1/a.py; printf 'abcd%b\0\0\0' \\0$2 > $1/__pycache__/a.pyc
        }
        compile own 0; compile unchecked 1; compile checked 3; compile pip 0; compile venv/lib/python3.11 0
        cp pip/__pycache__/a.pyc pip/__pycache__/own.pyc
        mkdir a.dist-info; echo pip/a.py,, > a.dist-info/RECORD";
    let check = "cd {dir}
        for it in own unchecked; do [ ! -e $it/__pycache__ ]; done
        for it in checked pip venv/lib/*; do [ -e $it/__pycache__/a.pyc ]; done
        [ ! -e pip/__pycache__/own.pyc ]
        [ $(stat -c %Y pip/a.py) = 5 ]";
    run_in(base.path(), "", prepare, check);
}
