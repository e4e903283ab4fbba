//! What excuses an exit that was not requested.

use super::liveness::traceback;
use super::{IDLE, run, system};

const CONNECTION: &str = "stops_after = ['connection-failure']";
const ANYTHING: &str = "stops_after = ['anything']";
const CRASHED: &str = "invalid: server crashed";
const WRITE_ERROR: &str = "{ at_ms = 0, fault = { kind = 'write-error', target = 'server 1' } }";

fn fault(kind: &str, server: u16) -> String {
    format!(
        "{{ at_ms = 0, for_ms = 500, fault = {{ kind = '{kind}', target = 'server {server}' }} }}"
    )
}

/// Runs `script` once on the first of three servers, a second after the faults begin. Requires
/// `expected` in the excuses of a valid run, or else in the verdict.
fn expect(name: &str, key: &str, plan: &str, script: &str, expected: &str) {
    let text = format!(
        "[[server]]\n{key}
        command = '''[ -e once ] && exec sleep 99; : >once; sleep 3; {script}'''\n{IDLE}count = 2"
    );
    if let Some((system, _)) = system(name, &text) {
        let outcome = run(&system, plan).outcome;
        let found = match outcome.verdict.name() {
            "valid" => format!("{:?}", outcome.excused),
            _ => format!("{} {}", outcome.verdict, outcome.records().concat()),
        };
        assert!(found.contains(expected), "{text}\n{plan}\n{found}");
    }
}

#[test]
fn exit_needs_a_recent_fault_of_an_accepted_kind() {
    const REFUSED: &str = "bash -c ': </dev/tcp/10.0.0.2/1'";
    let raise = |error| format!("echo '{}'; exit 1", traceback("<module>", error));
    let plan = WRITE_ERROR;
    for (key, before, stop, expected) in [
        ("", ":", "exit 0", r#"stops_after = ["anything"]"#),
        (ANYTHING, ":", "exit 1", "as `stops_after` allows"),
        (ANYTHING, ":", &raise("KeyError"), CRASHED),
        ("", "echo >f", "exit 1", "after a disk fault"),
        ("", "echo >f; sleep 11", "exit 1", CRASHED),
        ("stops_after = []", "echo >f", "exit 1", r#"["disk-error"]"#),
        (
            "",
            REFUSED,
            "exit 1",
            r#"["disk-error", "connection-failure"]"#,
        ),
        (
            CONNECTION,
            REFUSED,
            &raise("NoBrokers"),
            "after a connection failure",
        ),
        (CONNECTION, REFUSED, "sleep 11; exit 1", CRASHED),
        (CONNECTION, REFUSED, &raise("AssertionError"), CRASHED),
        (CONNECTION, REFUSED, "kill -ABRT $$", CRASHED),
        (CONNECTION, REFUSED, "kill -PIPE $$", CRASHED),
        (
            CONNECTION,
            REFUSED,
            "sh -c 'kill -PIPE $$'; exit 1",
            CRASHED,
        ),
        (
            CONNECTION,
            REFUSED,
            "sh -c 'kill $$'; exit 1",
            "after a connection failure",
        ),
        (
            CONNECTION,
            ":",
            &raise("ConnectionError: timed out"),
            CRASHED,
        ),
    ] {
        expect(
            "exit-causes",
            key,
            plan,
            &format!("{before}; {stop}"),
            expected,
        );
    }
}

#[test]
fn partition_or_pause_counts_for_the_server_and_its_peers() {
    const EXCUSED: &str = "after a connection failure";
    for kind in ["isolate", "pause"] {
        for (server, delay_s, expected) in [
            (1, 0, EXCUSED),
            (2, 0, EXCUSED),
            (2, 11, CRASHED),
            (3, 0, CRASHED),
        ] {
            let script = format!("bash -c 'echo >/dev/udp/10.0.0.2/9'; sleep {delay_s}; exit 1");
            expect(
                "exit-peers",
                CONNECTION,
                &fault(kind, server),
                &script,
                expected,
            );
        }
    }
}

#[test]
fn downtime_of_a_peer_counts_before_the_start_of_the_server() {
    let plan = "{ at_ms = 0, for_ms = 200, fault = { kind = 'kill-all' } }";
    for (peer, delay_s, expected) in [(2, 0, "valid"), (2, 11, CRASHED), (1, 0, CRASHED)] {
        let text = format!(
            "[[server]]\n{CONNECTION}
            command = '''read n <n; echo x$n >n; [ x$n = xx ] || exec sleep 99
                bash -c 'echo >/dev/udp/10.0.0.{peer}/9'; sleep {delay_s}; exit 1'''\n{IDLE}"
        );
        if let Some((system, _)) = system("exit-starting", &text) {
            let verdict = run(&system, plan).outcome.verdict.to_string();
            assert!(verdict.starts_with(expected), "{text}\n{verdict}");
        }
    }
}

#[test]
fn disk_error_does_not_age_during_a_pause() {
    let pause = "{ at_ms = 1500, for_ms = 12000, fault = { kind = 'pause', target = 'server 1' } }";
    let plan = format!("{WRITE_ERROR}, {pause}");
    expect(
        "exit-paused",
        "",
        &plan,
        "echo >f; sleep 1; exit 1",
        "after a disk fault",
    );
}

#[test]
fn known_crash_loop_hides_no_other_exit() {
    for (error, is_known) in [("stale lock", true), ("lost index", false)] {
        let text = format!(
            "known = [{{ name = 'lock', pattern = 'cannot start.*stale lock' }}]
            phases.faults_ms = 1000
            [[server]]
            command = 'read n <n; echo x$n >n; sync; case x$n in x) sleep 99;; xx) echo {error};; *) echo stale lock;; esac; exit 1'"
        );
        if let Some((system, _)) = system("exit-loop", &text) {
            let outcome = run(&system, &fault("kill", 1)).outcome;
            assert_eq!(outcome.verdict.name(), "invalid");
            assert_eq!(outcome.known.is_some(), is_known, "{outcome:?}");
        }
    }
}

#[test]
fn connection_failure_needs_a_connection_to_another_machine() {
    let script = "for ip in 127.0.0.1 8.8.8.8; do bash -c \": </dev/tcp/$ip/9\"; done; exit 1";
    let plan = "{ at_ms = 0, fault = { kind = 'break-connections', target = 'server 1' } }";
    expect("exit-local", CONNECTION, plan, script, CRASHED);
}
