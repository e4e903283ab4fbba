//! The set-ups of servers, and their cache.

use super::identity::expect;
use super::{IDLE, POWER_CUT, planned, run, system};
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::{Keep, Run, System};
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

fn output(run: &Run) -> Vec<&str> {
    assert_eq!(run.outcome.verdict, Verdict::Valid);
    run.trace
        .lines()
        .filter_map(|line| Some(line.split_once("| ")?.1))
        .collect()
}

/// Runs a seed in a new process, and returns its run directory without the CPU times.
fn run_with_cache(dir: &Path, cache: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_sim-exec"))
        .current_dir(dir)
        .env("SIM_EXEC_CACHE", cache)
        .args("--system system.toml --seed 1 --intensity 0 --out run".split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let read = |name| fs::read_to_string(dir.join("run").join(name)).unwrap();
    let mut outcome: Value = serde_json::from_str(&read("outcome.json")).unwrap();
    outcome["cpu_ns"].take();
    outcome["machine_cpu_ns"].take();
    format!("{outcome}\n{}{}", read("inputs.sha256"), read("trace.log"))
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.join("cache"))
        .unwrap()
        .map(|it| it.unwrap().path());
    paths
        .filter(|path| path.extension().is_some_and(|it| it == "sim-setup"))
        .collect()
}

#[test]
fn run_is_the_same_with_any_cache() {
    let text = r#"[[server]]
        setup = """ls {dir}; head -c 999 /dev/urandom > id
            echo '{"antithesis_assert":{"assert_type":"reachability","message":"made"}}' > /dev/assertions"""
        command = 'cksum id; sleep 1000'"#;
    let Some((_, dir)) = system("cache", text) else {
        return;
    };
    let cold = run_with_cache(&dir, "cache");
    assert!(
        cold.contains(r#""made":1"#) && cold.contains("bin/head"),
        "{cold}"
    );
    let entry = &entries(&dir)[0];
    let inode = || fs::metadata(entry).unwrap().ino();
    let written = inode();
    for cache in ["cache", "", "system.toml/unwritable"] {
        assert_eq!(run_with_cache(&dir, cache), cold, "{cache}");
    }
    assert_eq!(inode(), written, "a hit does not replace the entry");

    let intact = fs::read(entry).unwrap();
    let mut flipped = intact.clone();
    flipped[intact.len() - 10] ^= 1;
    for corrupt in [&flipped[..], &intact[..intact.len() / 2], &[]] {
        fs::write(entry, corrupt).unwrap();
        assert_eq!(run_with_cache(&dir, "cache"), cold);
        assert!(fs::read(entry).unwrap() == intact);
    }
}

#[test]
fn full_cache_evicts_only_its_own_files() {
    let Some((_, dir)) = system("eviction", &format!("{IDLE}setup = ':'")) else {
        return;
    };
    fs::create_dir(dir.join("cache")).unwrap();
    let files = ["cache/old.sim-setup", "cache/foreign"].map(|name| dir.join(name));
    for path in &files {
        File::create(path).unwrap().set_len(1 << 30).unwrap();
    }
    run_with_cache(&dir, "cache");
    assert_eq!(
        files.map(|path| fs::remove_file(path).is_ok()),
        [false, true]
    );
    assert_eq!(entries(&dir).len(), 1);
}

#[test]
fn set_up_sees_every_change_of_a_real_file() {
    let text = format!(
        "{IDLE}setup = 'cd {{dir}}; cat file; stat -c %a file; readlink link; echo listed/*'"
    );
    let Some((system, dir)) = system("outdated", &text) else {
        return;
    };
    for (change, expected) in [
        ("mkdir listed; ln -s first link", "first"),
        ("echo one > file; chmod 644 file; touch -d @1 file", "one"),
        (
            "echo two > new; chmod 644 new; touch -d @1 new; mv new file",
            "two",
        ),
        ("chmod 600 file", "600"),
        ("ln -sf second link", "second"),
        ("mkdir listed/new", "listed/new"),
    ] {
        let changed = Command::new("sh")
            .current_dir(&dir)
            .args(["-c", change])
            .status();
        assert!(changed.unwrap().success());
        assert!(output(&run(&system, "")).contains(&expected), "{change}");
    }
}

#[test]
fn set_up_depends_on_machine_and_settings_and_precedes_any_clock() {
    let text = "settings.size = [1]
        [[server]]
        count = 2
        setup = 'sleep {id}; echo {size} $SIM_FAULTS_END_MS $(od -N8 /dev/urandom) > id'
        command = 'cat id; : > now; [ now -nt id ] && sleep 1000'";
    let Some((system, _)) = system("fixed-seed", text) else {
        return;
    };
    let first = run(&system, "");
    let ids = output(&first);
    assert_ne!(ids[0], ids[1]);
    let mut scenario = planned(&system, "");
    for seed in 2..6 {
        scenario.seed = seed;
        scenario.clock.wall_offset_ms_max = seed * 200_000;
        assert_eq!(output(&system.run(&scenario, Keep::Everything)), ids);
    }
    scenario.settings.values.insert("size".into(), 2.into());
    assert!(output(&system.run(&scenario, Keep::Everything))[0].starts_with("2 "));
}

#[test]
fn files_keep_their_metadata_and_only_the_disk_survives_a_power_cut() {
    let text = r#"disk_model = 'posix'
        copy = ['system.toml']
        [[server]]
        files.show = 'echo $(stat -c "%N %f %h %i %s %y %z" * d/*; cksum f system.toml)'
        setup = """mkdir -m 750 d; seq 999 > f; truncate -s 9999 f; ln f d/hard; ln -s f link
            mkfifo pipe; echo kept > /tmp/note; sh show"""
        command = 'sh show; cat /tmp/note 2>/dev/null; sleep 1000'"#;
    let Some((system, dir)) = system("snapshot", text) else {
        return;
    };
    let run = run(&system, POWER_CUT);
    let lines = output(&run);
    assert_eq!(lines[1..], [lines[0], "kept", lines[0]]);
    expect(
        &dir,
        "--system system.toml --seed 1 --intensity 0 --out run",
        0,
        "valid",
    );
    expect(&dir, "replay run --strace s1", 0, "mknod");
}

#[test]
fn set_up_can_use_another_machine_or_leave_a_process() {
    // A machine that is off does not refuse a connection.
    let text = format!(
        "{IDLE}setup = '(sleep 3; echo daemon) &'
        {IDLE}setup = 'sleep 1; timeout 1 bash -c \": > /dev/tcp/s1/1\" 2>&1 | grep -om1 refused; :'"
    );
    let Some((system, _)) = system("not-isolated", &text) else {
        return;
    };
    assert_eq!(output(&run(&system, "")), ["refused", "daemon"]);
}

#[test]
fn replaced_disk_gets_a_new_set_up() {
    let text = format!("{IDLE}setup = 'od -An -N8 /dev/urandom'\n{IDLE}count = 2");
    let Some((system, _)) = system("replaced", &text) else {
        return;
    };
    let run = run(
        &system,
        "{ at_ms = 1, for_ms = 9, fault = { kind = 'replace-disk', target = 'server 1' } }",
    );
    assert!(
        matches!(output(&run)[..], [old, new] if old != new),
        "{}",
        run.trace
    );
}

#[test]
fn set_up_beyond_a_limit_is_unknown() {
    let text = format!("syscall_limit = 200\n{IDLE}setup = 'while :; do : > f; done'");
    let Some((system, _)) = system("setup-limit", &text) else {
        return;
    };
    let verdict = run(&system, "").outcome.verdict;
    assert!(
        matches!(&verdict, Verdict::Unknown { why } if why.contains("syscall_limit")),
        "{verdict}"
    );
}

#[test]
fn server_does_not_repeat_the_random_bytes_of_its_setup() {
    let command = "od -N8 -An /dev/urandom; sleep";
    let text = format!("[[server]]\nsetup = '{command} 0'\ncommand = '{command} 999'");
    let Some((system, _)) = system("setup-random", &text) else {
        return;
    };
    let run = system.run(&system.generate(0, 0), Keep::Everything);
    assert_ne!(output(&run)[0], output(&run)[1]);
}
