//! `sim-exec export`: the states of a run, the marks of its calls, and opening the files natively.

use super::identity::expect;
use super::{planned, system};
use gamekeeper_runner::{Keep, System, rundir};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

const PHASES: &str = "phases = { warmup_ms = 500, faults_ms = 4000, recovery_ms = 100 }";
const POWER_CUT: &str = "kind = 'kill', target = 'server 1', mode = 'power-cut'";
const KILL: &str = "kind = 'kill', target = 'server 1', mode = 'crash'";

/// Records a run with one fault per second as `run`, and returns the directory above it.
fn record(name: &str, text: &str, faults: &[&str], seed: u64) -> Option<PathBuf> {
    let (system, dir) = system(name, &format!("{PHASES}\n{text}"))?;
    let plan = faults.iter().enumerate().map(|(second, fault)| {
        let duration = if fault.contains("kill") {
            "for_ms = 800,"
        } else {
            ""
        };
        format!(
            "{{ at_ms = {}, {duration} fault = {{ {fault} }} }}",
            second * 1000
        )
    });
    let mut scenario = planned(&system, &Vec::from_iter(plan).join(","));
    scenario.seed = seed;
    let run = system.run(&scenario, Keep::Everything);
    rundir::write(&system, &dir.join("run"), &scenario, &run).unwrap();
    Some(dir)
}

/// A server that runs `script` at its first start.
fn once(script: &str) -> String {
    format!("[[server]]\ncommand = '''mkdir once && sync && {{ {script}; }}; sleep 1000'''\n")
}

/// Returns the first line of a state's calls that contains `text`.
fn call(state: &Path, text: &str) -> String {
    let calls = fs::read_to_string(state.join("calls.txt")).unwrap();
    let line = calls.lines().find(|line| line.contains(text));
    line.unwrap_or_else(|| panic!("no {text} in {calls}"))
        .into()
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored marks_agree_with_the_files_after_a_power_cut"]
fn marks_agree_with_the_files_after_a_power_cut() {
    let text = once(
        "printf %2048s > file; touch old; sync; mv old new; printf %02048d 0 1<> file; echo extra > extra",
    );
    let mut marks = std::collections::BTreeSet::new();
    for seed in 0..16 {
        let Some(dir) = record("export-marks", &text, &[KILL, POWER_CUT], seed) else {
            return;
        };
        expect(&dir, "export run --out out", 0, "03-s1-end");
        let killed = dir.join("out/01-s1-kill");
        assert!(killed.join("files/data/new").exists());
        assert!(call(&killed, "rename").contains("UNSYNCED  "));
        assert!(call(&killed, "\"0000").contains("UNSYNCED  "));

        let cut = dir.join("out/02-s1-power-cut");
        assert!(!call(&cut, "\"    ").contains("UNSYNCED"));
        let exists = |name| cut.join("files/data").join(name).exists();
        let rename = if exists("new") { "kept" } else { "LOST" };
        assert!(call(&cut, "rename").contains(rename));
        assert_eq!(call(&cut, "\"extra\\n").contains("gone"), !exists("extra"));
        let data = fs::read_to_string(cut.join("files/data/file")).unwrap();
        let write = match data.matches('0').count() {
            0 => "LOST",
            2048 => "kept",
            _ => "TORN",
        };
        let line = call(&cut, "\"0000");
        assert!(line.contains(write), "{line}");
        if let Some((first, last)) = data.find(' ').zip(data.rfind(' ')) {
            assert!(line.contains(&format!("lost [{first}..")), "{line}");
            assert!(line.contains(&format!("..{}]", last + 1)), "{line}");
        }
        marks.extend([("rename", rename), ("write", write)]);
    }
    assert_eq!(marks.len(), 5, "{marks:?}");
}

#[test]
fn kill_at_a_crash_point_names_its_call_and_the_operations() {
    let text = once(
        r#"op() { echo "{\"type\":\"$1\",\"f\":\"write\",\"value\":$n}"; }
        sleep 0.6; for n in $(seq 600); do op invoke; : > $n; op ok; done"#,
    );
    let fault =
        "kind = 'kill-at', target = 'server 1', point = 'among-disk-operations', mode = 'crash'";
    let Some(dir) = record("export-kill", &text, &[fault], 1) else {
        return;
    };
    expect(&dir, "export run --out out", 0, "KILLED before");
    let state = dir.join("out/01-s1-kill");
    let exists = |n: &usize| state.join(format!("files/data/{n}")).exists();
    let created = (1..=600).take_while(exists).count();
    let next = created + 1;
    assert!(call(&state, "KILLED before").contains(&format!("\"{next}\", ")));
    let operations = fs::read_to_string(state.join("operations.txt")).unwrap();
    let (acknowledged, unknown) = operations.split_once("# Unknown").unwrap();
    assert_eq!(acknowledged.matches("ok write").count(), created);
    assert_eq!(unknown.matches("invoke").count(), 1);
    assert!(unknown.contains(&format!("invoke write {next}\n")));
}

#[test]
fn disk_error_without_a_crash_has_a_state() {
    let text = once("sleep 1; echo first > log; sync log; echo second >> log") + "count = 2";
    let fault = "kind = 'fsync-error', target = 'server 2'";
    let Some(dir) = record("export-error", &text, &[fault], 1) else {
        return;
    };
    expect(&dir, "export run --out out --only 4", 2, "from 1 to 3");
    expect(
        &dir,
        "export run --out out --only 1,3",
        0,
        "fsync(3</data/log>) = -1 EIO",
    );
    let log = |state| fs::read_to_string(dir.join(format!("out/{state}/files/data/log"))).unwrap();
    assert_eq!(log("01-s2-disk-error"), "first\n");
    assert_eq!(log("03-s2-end"), "first\nsecond\n");
    assert!(!dir.join("out/02-s1-end").exists());
    assert!(call(&dir.join("out/03-s2-end"), "\"first").contains("DROPPED"));
    expect(&dir, "export run --out out", 2, "not empty");
    assert!(dir.join("out/README.md").exists());
}

#[test]
fn time_selects_one_state_of_each_server() {
    let text = once("echo first > log; sleep 0.3; echo later >> log") + "count = 2";
    let Some(dir) = record("export-time", &text, &[KILL], 1) else {
        return;
    };
    expect(&dir, "export run --out out --at 0", 2, "a later --at");
    expect(&dir, "export run --out out --at 999", 2, "an earlier --at");
    // At the second time, s1 is down.
    for (time, log) in [("0.25", "first\n"), ("0.9", "first\nlater\n")] {
        let args = format!("export run --out {time} --at {time}");
        expect(&dir, &args, 0, &format!("02-s2-snapshot  at {time}0"));
        let state = dir.join(time).join("01-s1-snapshot");
        let read = |name| fs::read_to_string(state.join(name)).unwrap();
        assert_eq!(read("files/data/log"), log);
        assert_eq!(read("calls.txt").contains("\"later"), log.contains("later"));
    }
    expect(
        &dir,
        "export run --out out --at 0.9 --only 3",
        2,
        "from 1 to 2",
    );
}

#[test]
fn export_keeps_the_kinds_of_files_and_opens_a_copy() {
    let text = r#"copy = ['system.toml']
[[server]]
setup = '''echo data > a; chmod 4604 a; ln a hard; ln -s /data/a soft; ln -s {dir} outside; mkfifo pipe
    truncate -s 1G sparse; echo end >> sparse; rm -r sub; ln -s {dir}/../export+kinds sub'''
command = '''cat /data/a soft $FILE $(cat inner /etc/outer); cmp system.toml {dir}/system.toml && echo {ip}
    [ -e /dev/assertions ] && sleep 1000; echo changed > soft; echo'''
env.FILE = '/data/hard'
files = { inner = '/data/a /data/a ', '/etc/outer' = '/data/a', 'sub/system.toml' = '' }"#;
    let Some(dir) = record("export+kinds", text, &[], 1) else {
        return;
    };
    expect(&dir, "export run --out out", 0, "01-s1-end");
    let data = dir.join("out/01-s1-end/files/data");
    let metadata = |name| fs::symlink_metadata(data.join(name)).unwrap();
    assert_eq!(metadata("a").mode() & 0o7777, 0o604);
    assert_eq!(metadata("a").ino(), metadata("hard").ino());
    assert!(metadata("pipe").file_type().is_fifo());
    assert!(metadata("outside").is_symlink());
    assert_eq!(metadata("sparse").len(), (1 << 30) + 4);
    assert!(metadata("sparse").blocks() < 10_000);

    // The reader of an export does not have the system file.
    fs::write(dir.join("system.toml"), "/data").unwrap();
    let opened = Command::new(dir.join("out/01-s1-end/open.sh"))
        .args(["--a  b"])
        .output()
        .unwrap();
    let expected = "data\n".repeat(6) + "127.0.0.1\n--a  b\n";
    assert_eq!(
        String::from_utf8_lossy(&opened.stdout),
        expected,
        "{opened:?}"
    );
    assert_eq!(fs::read(data.join("a")).unwrap(), b"data\n");
    assert_eq!(fs::read(dir.join("system.toml")).unwrap(), b"/data");
}

#[test]
fn replay_that_differs_is_rejected_and_leaves_no_files() {
    let text = once("ln -s {dir} outside; echo one > once/file; chmod 0 once; exit");
    let Some(dir) = record("export-differs", &text, &[], 1) else {
        return;
    };
    let path = dir.join("system.toml");
    let original = fs::read_to_string(&path).unwrap();
    fs::write(&path, original.replace("one", "two")).unwrap();
    expect(&dir, "export run --out out", 2, "system.toml has changed");
    fs::write(&path, original).unwrap();
    expect(&dir, "export run --out out --only 1", 0, "01-s1-exit");
    let locked = dir.join("out/01-s1-exit/files/data/once");
    assert_eq!(fs::metadata(&locked).unwrap().mode() & 0o777, 0);
    fs::set_permissions(locked, fs::metadata(&dir).unwrap().permissions()).unwrap();
}

#[test]
fn reports_and_exports_show_the_fate_of_each_datagram() {
    let text = "phases = { warmup_ms = 200, faults_ms = 1000, recovery_ms = 100 }
        [[server]]\ncommand = '{dir}/echo'
        [[client]]\ncommand = '{dir}/echo 10.0.0.1'
        [check]\ncommand = 'false'";
    let Some((_, dir)) = system("export-datagrams", text) else {
        return;
    };
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/exports/echo.c");
    let built = Command::new("cc")
        .args([source, "-o", "echo"])
        .current_dir(&dir)
        .status();
    assert!(built.unwrap().success());
    let plan = "plan = [
        { at_ms = 0, for_ms = 300, fault = { kind = 'drop-datagrams', target = 'server 1', permille = 1000 } },
        { at_ms = 500, for_ms = 300, fault = { kind = 'duplicate-datagrams', target = 'server 1', permille = 1000, extra_us = 30000 } },
    ]";
    fs::write(dir.join("plan.toml"), plan).unwrap();
    expect(
        &dir,
        "--system system.toml --scenario plan.toml --seed 1 --out run",
        1,
        "check failed",
    );
    let lost = "sends a 4-byte datagram to port 7000  (not received by s1)";
    expect(&dir, "report run", 0, lost);
    expect(&dir, "report run --out page.html", 0, "");
    expect(&dir, "export run --out bug", 0, "exported");
    for name in ["page.html", "bug/timeline.txt"] {
        let text = fs::read_to_string(dir.join(name)).unwrap();
        for part in [lost, "s1 -> c1", "port 7000, which arrives 2 times"] {
            assert!(text.contains(part), "{name} lacks `{part}`");
        }
    }
}
