//! Whole runs of small shell scripts: verdicts, confinement, determinism and inspection.

#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![allow(
    clippy::disallowed_types,
    reason = "a real listener shows that nothing escapes"
)]

mod actions;
mod aio;
mod amplify;
mod checkouts;
mod clocks;
mod common;
mod compose;
mod connections;
mod costs;
mod exits;
mod explore;
mod exports;
mod failover;
mod fault_models;
mod identity;
mod images;
mod inputs;
mod known;
mod liveness;
mod loading;
mod machines;
mod packs;
mod plans;
mod privacy;
mod replies;
mod requests;
mod samples;
mod schedules;
mod setups;
mod twins;
mod zookeeper;

use gamekeeper_executables::{Executables, Settings};
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::scenario::{INTENSITY_NORMAL, Scenario, ScenarioFile};
use gamekeeper_runner::{Keep, Run, System, rundir, shrink, sweep};
use gamekeeper_testing::size;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

const IDLE: &str = "[[server]]\ncommand = 'sleep 1000'\n";
/// A counter in a file. Each start reads it, and then increments it five times a second.
const COUNTER: &str = r#"
[phases]
faults_ms = 8000
recovery_ms = 500
[[server]]
command = './counter'
files.counter = '''#!/bin/sh
op() { echo "{\"type\":\"$1\",\"f\":\"$2\",\"value\":$3}"; }
op invoke read null
n=$(cat n 2>/dev/null); op ok read ${n:=0}
while sleep 0.2; do
    op invoke write $((n += 1))
    echo $n > new && $SYNC new && mv new n && $SYNC . || exit
    op ok write $n
done'''
"#;

/// Writes a system file to a new directory. Returns `None` if this machine forbids ptrace.
fn system(name: &str, text: &str) -> Option<(Executables, PathBuf)> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("runs")
        .join(name);
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).unwrap();
    if text.contains("{dir}/misbehave") {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/runs.c");
        let built = Command::new("cc")
            .args([source, "-pthread"])
            .args(
                text.contains("ASAN_OPTIONS")
                    .then_some("-fsanitize=address,undefined"),
            )
            .arg("-o")
            .arg(dir.join("misbehave"))
            .status();
        assert!(built.unwrap().success());
    }
    fs::write(dir.join("system.toml"), text).unwrap();
    Some((common::open(&dir.join("system.toml"))?, dir))
}

fn planned(system: &Executables, plan: &str) -> Scenario<Settings> {
    let file = ScenarioFile::parse(&format!("plan = [{plan}]")).unwrap();
    file.resolve(system, Some(1), None).unwrap()
}

fn run(system: &Executables, plan: &str) -> Run {
    system.run(&planned(system, plan), Keep::Everything)
}

#[test]
fn timer_slack_delays_an_idle_thread_more_than_a_working_one() {
    let text = format!("{IDLE}[[client]]\nwait = true\ncommand = '{{dir}}/misbehave sleeps'");
    let Some((system, _)) = system("late", &text) else {
        return;
    };
    for (timer_slack_us, expected_ms) in [(0, [1, 1]), (9_500, [10, 1])] {
        let mut scenario = planned(&system, "");
        scenario.settings.timer_slack_us = timer_slack_us;
        let trace = system.run(&scenario, Keep::Everything).trace;
        let means_ms = trace
            .lines()
            .filter_map(|line| line.split_once("mean_us="))
            .map(|(_, us)| us.parse::<u64>().unwrap() / 1000);
        assert_eq!(Vec::from_iter(means_ms), expected_ms, "{trace}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored each_kind_of_failure_has_its_verdict"]
fn each_kind_of_failure_has_its_verdict() {
    let client =
        |command: &str| format!("{IDLE}[[client]]\nwait = true\ncommand = '''{command}'''");
    let server =
        |command: &str| format!("compute_limit_s = 1\n[[server]]\ncommand = '''{command}'''");
    let [invoke, ok] =
        ["invoke", "ok"].map(|kind| format!(r#"{{"type":"{kind}","f":"read","value":7}}"#));
    let assertion =
        r#"{"antithesis_assert":{"assert_type":"always","message":"m","condition":false}}"#;
    for (text, verdict, record) in [
        (client("true"), "valid", ""),
        (server("sleep 1000 &"), "valid", ""),
        (
            format!("{IDLE}setup = 'echo why; false'"),
            "invalid: setup failed",
            "output: why",
        ),
        (
            format!("{IDLE}[setup]\ncommand = 'echo why; false'"),
            "invalid: setup failed",
            "output: why",
        ),
        (
            format!("syscall_limit = 999\n{}", server("yes > /dev/null")),
            "unknown: the run exceeded",
            "999 of them on s1",
        ),
        (
            format!("cpu_limit_s = 1\n{}", server("md5sum /dev/zero")),
            "unknown: the run exceeded",
            "cpu_limit_s",
        ),
        (
            client("echo why; exit 3"),
            "invalid: client failed",
            "output: why",
        ),
        (client("sleep 1000"), "invalid: timeout", "client c1"),
        (
            format!("{IDLE}[check]\ncommand = 'false'"),
            "invalid: check failed",
            "code 1",
        ),
        (
            server("no-such-program"),
            "invalid: server cannot start",
            "not found",
        ),
        (
            server("sleep 3; false"),
            "invalid: server crashed",
            "before the first fault",
        ),
        (server("sleep 3"), "invalid: server crashed", "code 0"),
        (
            server("sleep 2; sh -c 'kill -PIPE $$'; exit"),
            "invalid: server crashed",
            "SIGPIPE",
        ),
        (
            format!(
                "{IDLE}[[client]]\ncommand = '''printf '{}'; sleep 1000'''",
                &invoke[..28]
            ),
            "valid",
            "",
        ),
        (
            server("{dir}/misbehave fault; sleep 1000"),
            "invalid: server crashed",
            "SIGSEGV",
        ),
        (
            server("{dir}/misbehave unsupported"),
            "unknown: not simulated",
            "misbehave made",
        ),
        (
            server("{dir}/misbehave nest"),
            "unknown: not simulated",
            "nested",
        ),
        (
            server("{dir}/misbehave clone"),
            "unknown: not simulated",
            "SIGCHLD",
        ),
        (
            server("ulimit -v 99; /bin/true"),
            "unknown: not simulated",
            "address space",
        ),
        (
            format!(
                "memory_limit_mb = 20\n{}",
                server("head -c 40M /dev/zero > f; sleep 1000")
            ),
            "invalid: out of memory",
            "the files",
        ),
        (
            server("{dir}/misbehave count-then-fault"),
            "invalid: server crashed",
            "SIGSEGV",
        ),
        (
            server("{dir}/misbehave compute"),
            "invalid: endless computation",
            "in main (0x",
        ),
        (
            client(&format!("echo '{invoke}'; echo '{ok}'")),
            "invalid: linearizability",
            "ok read 7",
        ),
        (
            client(&format!(
                "echo '{invoke}'; echo '{ok}'; ulimit -v 99; /bin/true"
            )),
            "invalid: linearizability",
            "ok read 7",
        ),
        (
            client("unshare -U true"),
            "invalid: client failed",
            "unshare",
        ),
        (
            client("unshare -U true; echo lost; false"),
            "invalid: client failed",
            "lost",
        ),
        (
            client(&format!("echo '{invoke}\n{ok}'")),
            "invalid: malformed history",
            "flush",
        ),
        (
            client(&format!("echo '{invoke}'")),
            "vacuous: no operation",
            "",
        ),
        (
            client(&format!(
                "echo '{assertion}' > $ANTITHESIS_SDK_LOCAL_OUTPUT"
            )),
            "invalid: assertion `m`",
            "",
        ),
        (
            client(&format!(
                "echo '{assertion}' >> $ANTITHESIS_OUTPUT_DIR/sdk.jsonl"
            )),
            "invalid: assertion `m`",
            "",
        ),
    ] {
        let Some((system, _)) = system("verdicts", &text) else {
            return;
        };
        let outcome = run(&system, "").outcome;
        let found = format!("{} {:?}", outcome.verdict, outcome.records());
        assert!(
            found.starts_with(verdict) && found.contains(record),
            "{text}\n{found}"
        );
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored polling_loops_yield_after_the_same_iterations_in_every_run"]
fn polling_loops_yield_after_the_same_iterations_in_every_run() {
    for kind in ["cycle", "count", "delay"] {
        let text =
            format!("compute_limit_s = 1\n{IDLE}[check]\ncommand = '{{dir}}/misbehave {kind}'");
        let Some((system, _)) = system("polling", &text) else {
            return;
        };
        let [first, second] = [(); 2].map(|()| run(&system, ""));
        assert_eq!(first.outcome.verdict, Verdict::Valid);
        assert!(first.trace.contains(" polls"));
        assert_eq!(first.trace, second.trace);
    }
}

#[test]
fn single_steps_end_although_the_program_saves_and_restores_its_flags() {
    let text = format!("{IDLE}[check]\ncommand = '{{dir}}/misbehave save-flags'");
    let Some((system, _)) = system("flags", &text) else {
        return;
    };
    assert_eq!(run(&system, "").outcome.verdict, Verdict::Valid);
}

#[test]
fn crash_has_a_stack_that_crosses_libraries_and_signal_handlers() {
    let text = "[[server]]\ncommand = 'cp {dir}/misbehave .; ./misbehave handled'";
    let Some((system, _)) = system("stack", text) else {
        return;
    };
    let records = format!("{:?}", run(&system, "").outcome.records());
    let mut rest = records.as_str();
    for function in ["abort", "abort_on_signal", "store::compare", "main"] {
        rest = rest
            .split_once(&format!(" in {function} ("))
            .expect(&records)
            .1;
    }
}

#[test]
fn failing_verdict_lists_what_is_not_simulated() {
    let text = "[[server]]\ncommand = '{dir}/misbehave missing'";
    let Some((system, _)) = system("missing", text) else {
        return;
    };
    let expected = "not simulated, and rejected for misbehave: /proc/self/smaps, fcntl(F_NOTIFY), \
                    setsockopt(IPPROTO_IP, IP_MINTTL), io_uring_setup";
    assert_eq!(run(&system, "").outcome.caveats()[0], expected);
}

#[test]
fn sanitized_program_runs_with_its_own_options() {
    let text = format!(
        "{IDLE}[check]\nenv.ASAN_OPTIONS = 'detect_leaks=1:verbosity=1'\n\
         command = '{{dir}}/misbehave nothing && echo passed && {{dir}}/misbehave overflow'"
    );
    let Some((system, _)) = system("sanitizer", &text) else {
        return;
    };
    let trace = run(&system, "").trace;
    for line in ["Init done", "| passed", "heap-buffer-overflow"] {
        assert!(trace.contains(line), "{line}\n{trace}");
    }
}

#[test]
fn transactions_are_checked_against_the_chosen_level() {
    let stale_read = r#"[[client]]
wait = true
command = '''
for op in '"append",1,2' '"r",1,[]'; do for type in invoke ok; do
    printf '{"type":"%s","f":"txn","value":[[%s]]}\n' $type "$op"
done; done'''"#;
    let cycle = [
        "invalid: isolation",
        "G-single-process",
        "T1 -rw-> T0",
        "record: Some(3)",
        r#"dependency: Some("rw")"#,
    ];
    for (level, expected) in [
        ("serializable", &["valid []"][..]),
        ("strict-serializable", &cycle),
    ] {
        let text = format!("model = 'list-append'\nisolation = '{level}'\n{IDLE}{stale_read}");
        let Some((system, _)) = system("transactions", &text) else {
            return;
        };
        let outcome = run(&system, "").outcome;
        let found = format!("{} {:?}", outcome.verdict, outcome.evidence());
        assert!(expected.iter().all(|part| found.contains(part)), "{found}");
    }
}

#[test]
fn log_is_judged_by_the_final_reads_of_the_check() {
    let call = r#"call() { for event in "invoke $1 $2" "ok $1 $3"; do
    printf '{"type":"%s","f":"%s","value":%s}\n' $event
done; }"#;
    for (reads, expected) in [
        ("call final-read 1 [7]", &["valid"][..]),
        ("true", &["unknown", "no `final-read`"]),
        (
            "call final-read 1 []",
            &["invalid", "log: lost", "record: Some(1)", "record: Some(3)"],
        ),
        (
            "call final-read 1 [7]; call final-read 2 []",
            &["invalid", "log: divergent", "final-read 2 lacks 7"],
        ),
    ] {
        let text = format!(
            "model = 'log'\n{IDLE}[[client]]\nwait = true\ncommand = '''{call}; call append 7 7'''\n\
             [check]\ncommand = '''{call}; {reads}'''"
        );
        let Some((system, _)) = system("log-model", &text) else {
            return;
        };
        let outcome = run(&system, "").outcome;
        let verdict = &outcome.verdict;
        let found = format!("{verdict} {} {:?}", verdict.signature(), outcome.evidence());
        assert!(found.starts_with(expected[0]), "{found}");
        assert!(expected.iter().all(|part| found.contains(part)), "{found}");
    }
}

#[test]
fn transactions_without_a_read_or_a_level_are_unknown() {
    let append = r#"[[client]]
wait = true
command = '''for type in invoke ok; do printf '{"type":"%s","f":"txn","value":[["append",1,2]]}\n' $type; done'''"#;
    for (keys, expected) in [
        (
            "model = 'list-append'\nisolation = 'serializable'",
            "unknown: nothing was checked: no read",
        ),
        ("", "unknown: transactions need"),
    ] {
        let Some((system, _)) = system("appends", &format!("{keys}\n{IDLE}{append}")) else {
            return;
        };
        let verdict = run(&system, "").outcome.verdict.to_string();
        assert!(verdict.starts_with(expected), "{verdict}");
    }
}

#[test]
fn memory_leak_ends_the_run_deterministically() {
    let text = "memory_limit_mb = 50\n[phases]\nwarmup_ms = 9000000\n\
                [[server]]\ncommand = '{dir}/misbehave leak'";
    let Some((system, _)) = system("leak", text) else {
        return;
    };
    let [first, second] = [(); 2].map(|()| run(&system, "").outcome);
    assert_eq!(first.verdict.to_string(), "invalid: out of memory");
    assert_eq!(first.fingerprint, second.fingerprint);
}

#[test]
fn panic_during_the_faults_is_a_crash_unless_it_is_allowed_or_follows_a_disk_error() {
    const GO: &str = "echo 'panic: boom'; seq -f 'main.Error%g()' 9; exit 2";
    let crashed = "invalid: server crashed";
    for (failure, key, fault, expected) in [
        (GO, "", "break-connections", crashed),
        ("exit 101", "", "break-connections", crashed),
        (
            GO,
            "stops_after = ['anything']",
            "break-connections",
            "valid",
        ),
        (GO, "", "write-error", "valid"),
        ("kill -ABRT $$", "", "break-connections", crashed),
        (
            "kill -ABRT $$",
            "stops_after = ['anything']",
            "break-connections",
            "valid",
        ),
        (
            "{dir}/misbehave abort-after-handler; exit",
            "",
            "write-error",
            "valid",
        ),
        // A disk error excuses a panic only until the server restarts.
        ("rm once; exit 101", "", "write-error", crashed),
    ] {
        let text = format!(
            "[[server]]\n{key}\ncommand = '''[ -e once ] && exec sleep 1000; : > once; \
             sleep 3; echo x > file; {failure}'''"
        );
        let Some((system, _)) = system("panics", &text) else {
            return;
        };
        let plan = format!("{{ at_ms = 1, fault = {{ kind = '{fault}', target = 'server 1' }} }}");
        let outcome = run(&system, &plan).outcome;
        assert_eq!(outcome.verdict.to_string(), expected, "{text}\n{fault}");
        let records = outcome.records().concat();
        assert_eq!(
            records.contains("boom"),
            failure == GO && expected == crashed
        );
        assert_eq!(records.contains("after a panic"), expected == crashed);
        assert!(
            expected == crashed || !outcome.excused.is_empty(),
            "{outcome:?}"
        );
    }
}

#[test]
fn nothing_excuses_a_memory_error() {
    for failure in [
        "{dir}/misbehave fault",
        "{dir}/misbehave abort-in-handler",
        "echo 'panic: runtime error: invalid memory address or nil pointer dereference'; exit 2",
        "echo 'a.c:1:2: runtime error: division by zero'; sleep 1000",
        "echo '==1==ERROR: AddressSanitizer: SEGV' > /tmp/log; exit 1",
    ] {
        let text = format!(
            "[[server]]\nstops_after = ['anything']\ncommand = '''[ -e file ] && exec sleep 1000; sleep 3; echo > file; {failure}'''"
        );
        let Some((system, _)) = system("memory", &text) else {
            return;
        };
        let run = run(
            &system,
            "{ at_ms = 1, fault = { kind = 'write-error', target = 'server 1' } }",
        );
        assert_eq!(
            run.outcome.verdict.to_string(),
            "invalid: server crashed",
            "{failure}"
        );
    }
}

const POWER_CUT: &str =
    "{ at_ms = 1, for_ms = 1, fault = { kind = 'kill', target = 'server 1', mode = 'power-cut' } }";

#[test]
fn workload_that_keeps_trying_must_succeed_within_the_limit() {
    const RETRY: &str = "while sleep 5; do op invoke; op info; done";
    const SLOW: &str = "op invoke; sleep 70; op ok";
    for (later, key, expected) in [
        (RETRY, "", "invalid: recovery"),
        (RETRY, "recovery_limit_ms = 0", "valid"),
        ("op invoke", "", "invalid: recovery"),
        (
            "while sleep 5; do bash -c ': > /dev/tcp/s1/1'; done",
            "",
            "invalid: recovery",
        ),
        (
            "sleep 20; op invoke; op info",
            "",
            "unknown: no read was answered",
        ),
        (&format!("sleep 20; {SLOW}"), "", "invalid: recovery"),
        (
            &format!("sleep 20; {SLOW}"),
            "recovery_limit_ms = 80000",
            "valid",
        ),
    ] {
        let op = r#"op() { echo "{\"type\":\"$1\",\"f\":\"read\",\"value\":null}"; }"#;
        let text = format!(
            "[phases]\n{key}\n{IDLE}[[client]]\ncommand = '''{op}; op invoke; op ok; sleep 3; {later}; sleep 1000'''"
        );
        let Some((system, _)) = system("recovery", &text) else {
            return;
        };
        let verdict = run(&system, POWER_CUT).outcome.verdict.to_string();
        assert!(verdict.starts_with(expected), "{text}\n{verdict}");
    }
}

#[test]
fn set_up_precedes_clients_and_faults_and_is_durable() {
    let text = "disk_model = 'posix'
        [[server]]
        setup = 'sleep 10; echo {host} > made'
        command = 'cat made && sleep 1000'
        [setup]
        command = '[ -e tried ] && echo schema || { : > tried; false; }'
        [[client]]
        command = 'echo client'";
    let Some((system, _)) = system("setup", text) else {
        return;
    };
    let run = run(&system, POWER_CUT);
    let output = run
        .trace
        .lines()
        .filter_map(|line| Some(line.split_once("| ")?.1));
    assert_eq!(Vec::from_iter(output), ["s1", "schema", "client", "s1"]);
    assert_eq!(run.outcome.verdict, Verdict::Valid);
}

#[test]
fn sweep_counts_known_findings_and_fails_for_others() {
    for (pattern, code, line) in [
        ("client failed.*boom", 0, "known      2 x bug 7"),
        ("bang", 1, "failure    1 x"),
    ] {
        let text = format!(
            "{IDLE}[[client]]\ncommand = 'echo boom; false'\n[[known]]\nname = 'bug 7'\npattern = '{pattern}'"
        );
        let Some((_, dir)) = system("known", &text) else {
            return;
        };
        let args = "--system system.toml sweep --seeds 0..2 --jobs 1 --stop-at-first".split(' ');
        let output = Command::new(env!("CARGO_BIN_EXE_sim-exec"))
            .current_dir(dir)
            .args(args)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code));
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(line),
            "{output:?}"
        );
    }
}

#[test]
fn determinism_verdict_names_the_file_that_changed() {
    let Some((system, dir)) = system("changed", &format!("{IDLE}setup = 'cat {{dir}}/input'"))
    else {
        return;
    };
    fs::write(dir.join("input"), "old").unwrap();
    let first = run(&system, "");
    fs::write(dir.join("input"), "newer").unwrap();
    let outcome = sweep::run_again(&system, &planned(&system, ""), first).outcome;
    assert!(
        outcome.records()[0].contains("file input changed"),
        "{outcome:?}"
    );
}

#[test]
fn closed_connection_occupies_its_port_after_a_crash_but_not_after_a_power_cut() {
    let text = "[[server]]\ncommand = '{dir}/misbehave listen'";
    let Some((system, _)) = system("time-wait", text) else {
        return;
    };
    for (mode, expected) in [
        ("crash", "invalid: server cannot start"),
        ("power-cut", "valid"),
    ] {
        let fault = format!("{{ kind = 'kill', target = 'server 1', mode = '{mode}' }}");
        let run = run(
            &system,
            &format!("{{ at_ms = 1, for_ms = 1, fault = {fault} }}"),
        );
        assert_eq!(run.outcome.verdict.to_string(), expected);
        assert_eq!(run.trace.contains("TIME_WAIT"), mode == "crash");
    }
}

#[test]
fn sometimes_assertion_is_unmet_until_it_holds() {
    let line = |message: &str, holds: bool| {
        format!(
            r#"echo '{{"antithesis_assert":{{"assert_type":"sometimes","message":"{message}","condition":{holds}}}}}'"#
        )
    };
    let script = [line("a", false), line("b", false), line("b", true)].join("; ");
    let Some((system, _)) = system(
        "sometimes",
        &format!("{IDLE}[check]\ncommand = '''{script} '''"),
    ) else {
        return;
    };
    let outcome = run(&system, "").outcome;
    assert_eq!(outcome.verdict, Verdict::Valid);
    assert!(outcome.assertions["a"].is_unmet());
    assert_eq!(outcome.assertions["b"].reached, 2);
    // The final check has run, but there was no operation.
    assert!(
        system
            .coverage_goals()
            .properties
            .contains(&"check failed".into())
    );
    assert_eq!(outcome.unchecked, ["linearizability", "recovery"]);
    assert_eq!(outcome.probes, [("b".into(), 1)].into());
}

#[test]
fn tracee_cannot_affect_host_files_processes_or_sockets() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let pid = std::process::id();
    let script = format!(
        "d={{dir}}/real; {{dir}}/misbehave escape $d/file {port} || exit; ln -s $d/file link; ln $d/file hard; \
         echo x > link; echo x >> hard; echo x > $d/new; truncate -s 0 $d/file; chmod 0 $d/file; touch $d/file; \
         mv $d/file moved; rm -rf $d; echo x > /tmp/escaped-{pid}; kill -9 {pid}; grep -q intact $d/file"
    );
    let Some((system, dir)) = system("escape", &format!("{IDLE}[check]\ncommand = '{script}'"))
    else {
        return;
    };
    let file = dir.join("real/file");
    fs::create_dir(dir.join("real")).unwrap();
    fs::write(&file, "intact").unwrap();
    let state = || {
        let metadata = fs::metadata(&file).unwrap();
        (
            fs::read(&file).unwrap(),
            metadata.modified().unwrap(),
            metadata.permissions(),
        )
    };
    let before = state();
    assert_eq!(run(&system, "").outcome.verdict, Verdict::Valid);
    assert_eq!(state(), before);
    assert_eq!(fs::read_dir(dir.join("real")).unwrap().count(), 1);
    assert!(!Path::new(&format!("/tmp/escaped-{pid}")).exists());
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored missing_sync_is_found_and_shrunk_and_runs_repeat"]
fn missing_sync_is_found_and_shrunk_and_runs_repeat() {
    let with = |sync: &str| {
        system(
            sync,
            &format!("initial_value = 0\ndisk_model = 'posix'\n{COUNTER}env.SYNC = '{sync}'"),
        )
    };
    let (Some((correct, _)), Some((broken, _))) = (with("sync"), with(":")) else {
        return;
    };
    let outcome = |scenario: &Scenario<Settings>| broken.run(scenario, Keep::Outcome).outcome;
    let mut scenarios = (0..20).map(|seed| broken.generate(seed, INTENSITY_NORMAL));
    let failing = scenarios
        .find(|scenario| outcome(scenario).verdict.to_string() == "invalid: linearizability")
        .unwrap();
    let shrunk =
        shrink::shrink(&broken, &failing, shrink::Limit::runs(8), outcome, |_| ()).unwrap();
    assert!(shrunk.scenario.plan.len() < failing.plan.len());

    let [first, second] =
        [Keep::Outcome, Keep::Everything].map(|keep| correct.run(&failing, keep).outcome);
    assert_eq!(first.verdict, Verdict::Valid);
    assert!(first.crashes > 0 && first.ops.ok > 0);
    assert_eq!(first.fingerprint, second.fingerprint);
    let other_seed = Scenario {
        seed: failing.seed + 1,
        ..failing
    };
    assert_ne!(
        first.fingerprint,
        correct.run(&other_seed, Keep::Outcome).outcome.fingerprint
    );
}

#[test]
fn cpu_random_numbers_depend_only_on_the_seed() {
    let text = format!("{IDLE}[check]\ncommand = '{{dir}}/misbehave random'");
    let Some((system, _)) = system("rdrand", &text) else {
        return;
    };
    let [first, again, other] = [1, 1, 2].map(|seed| {
        let run = system.run(&system.generate(seed, 0), Keep::Everything);
        let printed = run
            .trace
            .lines()
            .find_map(|line| line.split_once("| random "));
        printed.unwrap().1.to_owned()
    });
    assert_eq!(first, again);
    assert_ne!(first, other);
}

#[test]
fn faults_reach_the_server_that_has_announced_itself_as_leader() {
    let text = r#"[[server]]
        count = 3
        leader = 'leads term (\d+)'
        command = 'trap "echo bye; exit" TERM; [ {id} = 3 ] || echo leads term {id}; sleep 1000 & wait'"#;
    let Some((system, _)) = system("leader", text) else {
        return;
    };
    let run = run(
        &system,
        "{ at_ms = 1, fault = { kind = 'terminate', target = 'leader' } }",
    );
    let stopped: Vec<&str> = run
        .trace
        .lines()
        .filter(|line| line.ends_with("| bye"))
        .collect();
    assert!(
        matches!(stopped[..], [line] if line.contains(" s2 ")),
        "{}",
        run.trace
    );
    assert_eq!(
        (run.outcome.verdict, run.outcome.stops),
        (Verdict::Valid, 1)
    );
}

#[test]
fn replay_names_changed_files() {
    let text = "copy = ['../../input']\n[[server]]\ncommand = 'cat input > log; sleep 1000'";
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
    fs::write(dir.join("input"), "first\n").unwrap();
    let Some((system, dir)) = system("changed-input", text) else {
        return;
    };
    let scenario = planned(&system, "");
    let recorded = run(&system, "");
    rundir::write(&system, &dir.join("run"), &scenario, &recorded).unwrap();
    let mut replayed = recorded.clone();
    assert!(rundir::changed_inputs(&dir.join("run"), &replayed).is_empty());
    let (path, hash) = replayed
        .inputs
        .iter_mut()
        .find(|(path, _)| path.ends_with("/input"))
        .unwrap();
    assert_eq!(
        *hash,
        "b640e840b19d378660b32fb51ae18d67dccb4a8596a29e7bd72c1b2ae5928f41"
    );
    hash.clear();
    let path = path.clone();
    assert_eq!(rundir::changed_inputs(&dir.join("run"), &replayed), [path]);
}

#[test]
fn generated_scenario_has_servers_without_roles_and_round_trips() {
    let text = format!("extra_faults = ['read-error', 'bit-rot']\n{IDLE}count = 3");
    let Some((system, _)) = system("round-trip", &text) else {
        return;
    };
    for seed in 0..100 {
        let scenario = system.generate(seed, INTENSITY_NORMAL);
        let text = scenario.to_toml();
        assert!(text.contains("[cluster]\nservers = 3\n\n"), "{text}");
        assert!(!text.contains("quorum"), "{text}");
        assert_eq!(Scenario::from_toml(&system, &text), Ok(scenario));
    }
    for text in [
        "cluster.servers = 2",
        "cluster.voters = 3",
        "phases.bare_quorum = true",
        "expect.elections_max = 1",
        "[expect]",
    ] {
        let file = ScenarioFile::parse(text).unwrap();
        assert!(file.resolve(&system, None, None).is_err(), "{text}");
    }
}

#[test]
fn invalid_system_file_gives_one_line_that_names_the_problem() {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("invalid.toml");
    for (text, expected) in [
        (String::new(), "needs a [[server]] section"),
        ("server = []".into(), "1 to 50 servers"),
        ("[server]\ncommand = 'x'".into(), "double brackets"),
        (
            format!("{IDLE}model = 'set'"),
            "line 3: unknown field `model`",
        ),
        (format!("model = 'tree'\n{IDLE}"), "is not one of register"),
        (
            format!("extra_faults = ['corrupt-files']\n{IDLE}"),
            "three servers",
        ),
        (format!("skip_faults = ['flood']\n{IDLE}"), "`flood`"),
        (format!("copy = ['missing']\n{IDLE}"), "missing"),
        (format!("{IDLE}allow_panics = true"), "set `stops_after`"),
        (format!("{IDLE}stops_after = ['kill']"), "`disk-error`"),
        (format!("{IDLE}leader = '('"), "regular expression"),
        (format!("settings.id = [1]\n{IDLE}"), "built-in placeholder"),
        (format!("settings.size = []\n{IDLE}"), "`size` must list"),
        (
            format!("{IDLE}[[action]]\nname = 'a'\nsteps = [{{}}]"),
            "line 5: a step needs exactly one",
        ),
        (
            format!(
                "{IDLE}[[action]]\nname = 'a'\nsteps = [{{ run = 'x' }}]\ntargets = ['server 2']"
            ),
            "there is no server 2",
        ),
        (
            format!("polling_loops = ['db']\n{IDLE}"),
            "`db` does not have the form",
        ),
        (format!("{IDLE}data = ['relative']"), "absolute path"),
    ] {
        fs::write(&path, &text).unwrap();
        let error = Executables::open(&path).err().unwrap();
        assert!(
            error.contains(expected) && !error.contains('\n'),
            "{text}\n{error}"
        );
    }
}

#[test]
fn binary_replays_its_own_runs_and_points_to_sim_for_others() {
    let text = COUNTER.replace("$SYNC", "sync").replace(
        "faults_ms = 8000",
        size("faults_ms = 500", "faults_ms = 8000"),
    );
    let Some((_, dir)) = system("binary", &text) else {
        return;
    };
    let sim_exec = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim-exec"));
        command
            .current_dir(&dir)
            .args(line.split(' '))
            .output()
            .unwrap()
    };
    for line in [
        "--system system.toml --seed 1 --intensity 0 --out run",
        "replay run",
        "report run",
    ] {
        let output = sim_exec(line);
        assert!(
            String::from_utf8_lossy(&output.stdout).contains("verdict"),
            "{line}: {output:?}"
        );
    }
    let outcome = dir.join("run/outcome.json");
    let mut json: serde_json::Value = serde_json::from_slice(&fs::read(&outcome).unwrap()).unwrap();
    json["binary"] = "sim".into();
    fs::write(outcome, format!("{json}\n")).unwrap();
    fs::write(dir.join("scenario.toml"), "workloads = []").unwrap();
    for line in [
        "--seed 1",
        "replay run",
        "report run",
        "--system scenario.toml --seed 1",
        "--system system.toml --scenario scenario.toml",
    ] {
        let error = String::from_utf8(sim_exec(line).stderr).unwrap();
        assert!(error.contains("use `sim"), "{line}: {error}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored replay_prints_messages_and_runs_a_command_at_a_time"]
fn replay_prints_messages_and_runs_a_command_at_a_time() {
    let text = r#"[[server]]
        files.later = 'sleep 2.3; cat n; exit 7'
        command = "for n in 0 1 2 3 4 5; do echo n=$n > n; sleep 1; done; bash -c 'echo hello >/dev/udp/10.0.1.1/9'; sleep 999"
        [[client]]
        command = 'sleep 999'"#;
    let Some((_, dir)) = system("exec", text) else {
        return;
    };
    for (args, code, text) in [
        (
            "--system system.toml --seed 0 --intensity 0 --out run",
            0,
            "valid",
        ),
        ("replay run --messages s1", 0, r#"> c1:9 "hello\n""#),
        ("exec run --at 1.5 -- sh later", 7, "n=1"),
        ("exec run --at 1.5 --live -- sh later", 7, "n=4"),
        ("exec run -- cat n", 0, "n=5"),
        ("exec run --at 9999 -- true", 2, "the run ends at"),
    ] {
        identity::expect(&dir, args, code, text);
    }
}
