//! The verdicts on programs that ask for what the simulator lacks or does not enforce.

use super::{IDLE, identity, run, system};
use gamekeeper_runner::Run;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| {
    let program = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("request");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/requests/request.c");
    let built = Command::new("cc")
        .args(["-w", source, "-o"])
        .arg(&program)
        .status();
    assert!(built.unwrap().success());
    program
});

/// Runs a system whose machines have `./request`.
fn run_system(name: &str, text: &str, plan: &str) -> Option<Run> {
    let text = format!("compute_limit_s = 1\ncopy = [{:?}]\n{text}", *PROGRAM);
    Some(run(&system(name, &text)?.0, plan))
}

/// Runs a script as the final check, and requires a verdict that contains the `detail`.
fn expect(name: &str, script: &str, expected: &str, detail: &str) {
    let text = format!("{IDLE}[check]\ncommand = '''{script} '''");
    if let Some(run) = run_system(name, &text, "") {
        let verdict = run.outcome.verdict;
        let is_right = verdict.name() == expected && format!("{verdict:?}").contains(detail);
        assert!(is_right, "{script}: {verdict:?}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored unenforced_limit_is_unknown_once_it_is_reached"]
fn unenforced_limit_is_unknown_once_it_is_reached() {
    for (limit, steps, detail) in [
        ("-v 100000", "allocate", "address space"),
        ("-d 100000", "allocate", "data size"),
        ("-v 100000", "grow sleep 9 & sleep 1", "address space"),
        ("-d 100000", "grow sleep 9 & sleep 1", "data size"),
        ("-c 0", "queue", "pending signals"),
        ("-l 64", "lock", "locked memory"),
        ("-s 512", "recurse 1000", "stack size"),
        ("-s unlimited", "recurse 10000", "more than 8 MiB"),
        ("-t 1", "yield", "cpu time"),
        ("-c 0", "timer compute", "timer on CPU time"),
    ] {
        let script = format!("ulimit {limit} && ./request timer recurse 100 && ./request");
        expect("limits", &script, "valid", "");
        expect("limits", &format!("{script} {steps}"), "unknown", detail);
    }
    expect(
        "limits",
        "exec ./request recurse 10000",
        "invalid",
        "SIGSEGV",
    );
}

#[test]
fn probes_neither_end_a_run_nor_excuse_its_failure() {
    let probes = "./request ring route engine group sandbox console";
    expect("probes", probes, "valid", "");
    expect("probes", "./request pty", "unknown", "pseudo-terminals");
    let text = format!("{IDLE}[check]\ncommand = '{probes} ring perror'");
    if let Some(run) = run_system("probes", &text, "") {
        assert_eq!(run.outcome.verdict.name(), "invalid");
        let caveats = run.outcome.caveats().concat();
        for name in ["io_uring", "IPv6", "docker.sock", "cgroup", "namespaces"] {
            assert!(caveats.contains(name), "{caveats}");
        }
    }
}

#[test]
fn sweep_is_unknown_if_a_server_with_a_rejected_call_never_comes_up() {
    for (steps, code, text) in [
        ("ring stop", 3, "is not simulated: request: io_uring_setup"),
        ("io_uring", 1, "server cannot start"),
        ("ring sleep 2 io_uring", 1, "server crashed"),
    ] {
        let file = format!(
            "copy = [{:?}]\nphases = {{ warmup_ms = 3000, faults_ms = 1000 }}\n[[server]]\ncommand = 'exec ./request {steps}'",
            *PROGRAM
        );
        if let Some((_, dir)) = system("control", &file) {
            identity::expect(
                &dir,
                "--system system.toml sweep --seeds 0..3 --jobs 1",
                code,
                text,
            );
        }
    }
}

#[test]
fn command_has_a_parent_and_a_resolver() {
    let script =
        "kill -0 $PPID && grep -q init /proc/$PPID/stat && grep -q ^hosts.*dns /etc/nsswitch.conf";
    expect("parent", script, "valid", "");
}

#[test]
fn clock_jump_cancels_a_timer_that_asks_for_it() {
    let text = "[[server]]\ncommand = './request watch perror; sleep 1000'";
    let jump = "{ at_ms = 100, fault = { kind = 'wall-jump', target = 'server 1', by_ms = 5000 } }";
    for (plan, is_cancelled) in [("", false), (jump, true)] {
        if let Some(run) = run_system("cancel", text, plan) {
            assert_eq!(run.trace.contains("Operation canceled"), is_cancelled);
        }
    }
}

#[test]
fn newer_processor_is_suggested_only_with_evidence() {
    let kill = "{ at_ms = 0, for_ms = 10, fault = { kind = 'kill', target = 'server 1' } }";
    for (setting, plan, command, suggests) in [
        ("", "", "kill -ILL $$", true),
        ("", "", "echo warn: CPU lacks AVX support; false", true),
        ("", "", "echo warn: CPU lacks AVX support", false),
        ("", "", "echo sse4=1 avx2=0; false", false),
        ("", "", "kill -SEGV $$", false),
        ("", kill, "kill -ILL $$", false),
        ("cpu = 'host'", "", "kill -ILL $$", false),
    ] {
        let text = format!("{setting}\n{IDLE}[check]\ncommand = '{command}'");
        if let Some(run) = run_system("processor", &text, plan) {
            let notes = run.outcome.notes.concat();
            assert_eq!(notes.contains("x86-64-v3"), suggests, "{text}");
        }
    }
}

#[test]
fn failure_after_a_broadcast_is_unknown() {
    const LIMIT: &str = "not simulated: UDP broadcast or multicast";
    for call in [
        "send 255.255.255.255",
        "send 192.168.1.255",
        "send ff02::fb",
        "bind 239.1.2.3",
        "join 224.0.0.251",
    ] {
        let script = format!("./request discover {call} perror");
        expect("broadcast", &script, "unknown", LIMIT);
    }
    let script = "./request discover send 192.168.1.1 perror";
    expect("broadcast", script, "invalid", "check failed");
}

#[test]
fn program_that_carries_on_after_a_broadcast_is_judged() {
    let kill = "{ at_ms = 0, for_ms = 100, fault = { kind = 'kill', target = 'server 1', mode = 'crash' } }";
    let stale_read =
        r#"echo '{"type":"invoke","f":"read"}'; echo '{"type":"ok","f":"read","value":1}'"#;
    for (script, expected) in [
        (":", "valid"),
        ("exit 1", "unknown"),
        ("mkdir first || exit 1", "invalid"),
        (stale_read, "invalid"),
    ] {
        let text = format!(
            "[phases]\nwarmup_ms = 2000\nfaults_ms = 500\nrecovery_ms = 500\n[[server]]
            command = '''./request discover join 224.0.0.251; {script}; exec sleep 1000'''"
        );
        let Some(run) = run_system("carries-on", &text, kill) else {
            return;
        };
        let verdict = run.outcome.verdict;
        assert_eq!(verdict.name(), expected, "{script}: {verdict:?}");
    }
}
