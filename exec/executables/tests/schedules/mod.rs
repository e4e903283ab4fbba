//! `sim-exec run`: bugs and their correct twins, verdicts, and the view of the current directory.

use super::{IDLE, system};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};
use tempfile::TempDir;

const C: [&str; 4] = ["cc", "-O2", "-pthread", "bugs.c"];

/// Compiles `test` into a new directory. Returns `None` if this machine forbids ptrace.
fn build(name: &str, compiler: &[&str]) -> Option<TempDir> {
    system(name, IDLE)?;
    let dir = TempDir::new().unwrap();
    let status = Command::new(compiler[0])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/schedules"))
        .args(&compiler[1..])
        .arg("-o")
        .arg(dir.path().join("test"))
        .status();
    assert!(status.unwrap().success());
    Some(dir)
}

/// Runs `sim-exec` with `arguments` in shell syntax, checks its exit code, and returns its output.
fn expect(dir: impl AsRef<Path>, arguments: &str, code: i32, text: &str) -> String {
    let output = Command::new("sh")
        .args([
            "-c",
            &format!("\"$0\" {arguments} 2>&1"),
            env!("CARGO_BIN_EXE_sim-exec"),
        ])
        .envs([("PASSED", "1"), ("HIDDEN", "1")])
        .env("HOME", "/home/tester")
        .env(
            "SIM_EXEC_CACHE",
            concat!(env!("CARGO_TARGET_TMPDIR"), "/schedules-cache"),
        )
        .current_dir(dir)
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(code), "{arguments}: {printed}");
    assert!(printed.contains(text), "{arguments}: {printed}");
    printed
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored c_bugs_are_found_and_stay_replayable_and_their_twins_pass"]
fn c_bugs_are_found_and_stay_replayable_and_their_twins_pass() {
    let Some(dir) = build("schedules-c", &C) else {
        return;
    };
    for (case, evidence) in [
        ("lock-order", "-   in backwards"),
        ("use-after-free", "item->value == 42"),
        ("increment", "counter == 2"),
        ("crowd", "used <= capacity"),
        ("exit", "!has_shut_down"),
    ] {
        let found = expect(
            &dir,
            &format!("run --stop-at-first -- ./test {case}"),
            1,
            evidence,
        );
        expect(
            &dir,
            &format!("run -- ./test {case} fixed"),
            0,
            ": valid 50",
        );
        let run = found
            .lines()
            .find_map(|it| it.strip_prefix("run dir"))
            .unwrap();
        expect(&dir, &format!("replay {run}"), 1, "the fingerprint matches");
        expect(&dir, &format!("report {run}"), 0, "is preempted");
        expect(&dir, &format!("shrink {run}"), 0, "within hits");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored lost_update_in_a_rust_test_is_found_and_its_twin_passes"]
fn lost_update_in_a_rust_test_is_found_and_its_twin_passes() {
    let Some(dir) = build("schedules-rust", &["rustc", "--test", "counter.rs"]) else {
        return;
    };
    expect(
        &dir,
        "run --stop-at-first -- ./test racy",
        1,
        "right: 40000",
    );
    expect(&dir, "run -- ./test fixed", 0, ": valid 50");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored exit_code_is_the_verdict_and_limits_are_reported"]
fn exit_code_is_the_verdict_and_limits_are_reported() {
    let Some(dir) = build("schedules-verdicts", &C) else {
        return;
    };
    for (arguments, code, text) in [
        ("-- ./test waits", 0, ": valid 1"),
        ("-- ./test jit", 0, "JIT code"),
        (
            "-- sh -c '[ $HOME = /home/tester -a ~sim = $HOME ]'",
            0,
            ": valid 1",
        ),
        ("-- false", 1, "test failed"),
        (
            r#"-- echo '{"type":"ok","f":"read","value":7}'"#,
            0,
            ": valid 1",
        ),
        ("-- sh -c 'mkfifo pipe; cat pipe'", 1, "invalid: deadlock"),
        (
            "--syscall-limit 500 -- sh -c 'yes > /dev/null'",
            3,
            "exceeded its budget",
        ),
        ("-- ./missing", 2, "not an executable file"),
        ("--env UNDEFINED_NAME -- true", 2, "export it"),
        (
            r#"--env PASSED --env 'SET={id}' -- sh -c '[ "$PASSED,$HIDDEN,${#SET}" = 1,,4 ]'"#,
            0,
            ": valid 1",
        ),
    ] {
        let printed = expect(&dir, &format!("run --seeds 0..1 {arguments}"), code, text);
        assert_eq!(
            printed.contains("JIT"),
            arguments.ends_with("jit"),
            "{printed}"
        );
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored changes_to_the_current_directory_stay_in_the_simulator"]
fn changes_to_the_current_directory_stay_in_the_simulator() {
    const SCRIPT: &str = r#"
        exec 3< a; echo new >> a; [ "$(xargs <&3)" = "old new" ]
        rm b; [ ! -e b ]
        rmdir sub && exit 1
        mv sub moved; [ "$(cat moved/c)" = old ]
        : > moved/c; [ ! -s moved/c ]; rm -r moved
        touch created; [ "$(echo *)" = "a created" ]"#;
    if system("schedules-files", IDLE).is_none() {
        return;
    }
    for parent in ["/tmp", env!("CARGO_TARGET_TMPDIR")] {
        let dir = TempDir::with_prefix_in("with space", parent).unwrap();
        let files = ["a", "b", "sub/c"].map(|name| dir.path().join(name));
        fs::create_dir(dir.path().join("sub")).unwrap();
        for file in &files {
            fs::write(file, "old\n").unwrap();
        }
        expect(
            &dir,
            &format!("run --seeds 0..2 -- sh -exc '{SCRIPT}'"),
            0,
            ": valid 2",
        );
        for file in &files {
            assert_eq!(fs::read_to_string(file).unwrap(), "old\n");
        }
        assert!(!dir.path().join("created").exists());
    }
}

#[test]
fn new_files_are_newer_than_real_ones() {
    let Some(dir) = build("schedules-times", &C) else {
        return;
    };
    expect(
        &dir,
        "run --seeds 0..1 -- sh -c ': > new; test new -nt test'",
        0,
        "valid 1",
    );
}

#[test]
fn real_files_keep_their_order_within_a_second_and_directories_have_a_time() {
    if system("schedules-order", IDLE).is_none() {
        return;
    }
    let dir = TempDir::new().unwrap();
    for (name, ms) in [("object", 5_100), ("source", 5_200)] {
        let file = fs::File::create(dir.path().join(name)).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_millis(ms))
            .unwrap();
    }
    let arguments = "run --seeds 0..1 -- sh -c 'echo $(stat -c %.1Y object source .); false'";
    expect(&dir, arguments, 1, "5.1 5.2 1000000000.0");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored home_is_copy_on_write_and_only_its_opened_files_are_packed"]
fn home_is_copy_on_write_and_only_its_opened_files_are_packed() {
    // Unlike `mv`, `ln` does not hide `EXDEV`.
    const SCRIPT: &str =
        "ls -lL ~; echo new >> ~/cache; : > /tmp/built; ln /tmp/built ~; ln /tmp/built .
        [ -w /usr ]; [ $(stat -c %d /usr) = $(stat -c %d .) ]; echo $(cat ~/cache); false";
    if system("schedules-home", IDLE).is_none() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let home = TempDir::new().unwrap();
    let home = home.path();
    fs::write(home.join("cache"), "old\n").unwrap();
    fs::write(home.join("secret"), "password").unwrap();
    std::os::unix::fs::symlink("secret", home.join("link")).unwrap();
    let arguments = format!(
        "run --seeds 0..1 --env HOME={} -- sh -ec '{SCRIPT}'",
        home.display()
    );
    expect(&dir, &arguments, 1, "old new");
    assert_eq!(fs::read_to_string(home.join("cache")).unwrap(), "old\n");
    assert!(!home.join("built").exists());
    let packed = expect(&dir, "pack runs/seed-0", 0, "/cache\n");
    assert!(!packed.contains("/secret"), "{packed}");
    fs::write(home.join("secret"), "longer password").unwrap();
    expect(&dir, "pack runs/seed-0", 2, "secret (metadata) has changed");
    expect(
        &dir,
        "replay runs/seed-0.simpack",
        1,
        "the fingerprint matches",
    );
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored sweep_is_unknown_if_the_test_always_fails_alike"]
fn sweep_is_unknown_if_the_test_always_fails_alike() {
    const ADVICE: &str = "run the command natively";
    if system("schedules-control", IDLE).is_none() {
        return;
    }
    let dir = TempDir::new().unwrap();
    for (arguments, code) in [
        ("-- false", 3),
        ("--stop-at-first -- false", 3),
        ("-- sh -c 'mkfifo pipe; cat pipe'", 1),
        ("-- sh -c 'echo WARNING: DATA RACE; false'", 1),
        (
            "-- sh -c 'echo fatal error: all goroutines are asleep - deadlock!; exit 2'",
            1,
        ),
    ] {
        let printed = expect(
            &dir,
            &format!("run --seeds 0..3 {arguments}"),
            code,
            ": invalid 3",
        );
        assert_eq!(printed.contains(ADVICE), code == 3, "{printed}");
    }
    for shard in 0..2 {
        let arguments = format!(
            "run --seeds 0..2 --shard {shard}/2 --start-time 1800000000 --out shards -- false"
        );
        expect(&dir, &arguments, 1, ": invalid 1");
    }
    expect(&dir, "merge shards", 3, ADVICE);
}

#[test]
fn failure_that_depends_on_random_bytes_is_invalid() {
    if system("schedules-random", IDLE).is_none() {
        return;
    }
    let dir = TempDir::new().unwrap();
    // One of the two fails in the control run too.
    for comparison in ["-lt", "-ge"] {
        let script = format!("[ $(od -An -N1 -tu1 /dev/urandom) {comparison} 128 ]");
        expect(
            &dir,
            &format!("run --jobs 1 --stop-at-first -- sh -c '{script}'"),
            1,
            "not run",
        );
    }
}
