//! Uncaught exceptions, health commands, readiness, and the reports of hangs.

use super::{IDLE, run, system};
use gamekeeper_runner::Run;

const PHASES: &str = "phases = { warmup_ms = 500, faults_ms = 3000, recovery_ms = 500, \
    recovery_limit_ms = 9000, setup_ms = 9000, finish_ms = 2000 }";
const KILL: &str = "{ at_ms = 0, for_ms = 100, fault = { kind = 'kill', target = 'server 1', mode = 'power-cut' } }";
const EVENT: &str = r#"echo '{"antithesis_setup": {"status": "complete", "details": null}}'"#;

/// Runs a system, and requires these texts in the verdict, its records or the excused stops.
fn expect(name: &str, text: &str, plan: &str, expected: &[&str]) -> Option<Run> {
    let (system, _) = system(name, &format!("{PHASES}\n{text}"))?;
    let run = run(&system, plan);
    let outcome = &run.outcome;
    let report = format!(
        "[{}] {:?} {:?}",
        outcome.verdict, outcome.verdict, outcome.excused
    );
    for part in expected {
        assert!(
            report.contains(part),
            "no `{part}` in {report}\n{text}\n{}",
            run.trace
        );
    }
    Some(run)
}

pub(super) fn traceback(function: &str, error: &str) -> String {
    format!("Traceback (most recent call last):\n  File \"a.py\", line 1, in {function}\n{error}\n")
}

#[test]
fn termination_excuses_an_exception_but_no_assertion() {
    let plan = "{ at_ms = 0, fault = { kind = 'terminate', target = 'server 1' } }";
    for (error, expected) in [
        ("Shutdown", "after SIGTERM"),
        ("AssertionError", "[invalid: server crashed"),
    ] {
        let report = traceback("<module>", error);
        let text = format!(
            "[[server]]
            command = '''trap 'cat report; exit 1' TERM; sleep 99 & wait'''
            files.report = '''{report}'''"
        );
        expect("terminated", &text, plan, &[expected]);
    }
}

#[test]
fn health_command_is_retried_until_the_limit() {
    const UNHEALTHY: &str = "[invalid: server unhealthy";
    for (health, expected) in [
        ("[ -e tried ] || { touch tried; false; }", &["[valid"][..]),
        ("[ -e tried ] || { touch tried; sleep 99; }", &["[valid"]),
        ("sleep 3", &["[valid"]),
        (
            "echo no leader; [ {id} != 2 ]",
            &[UNHEALTHY, "code 1: no leader"],
        ),
        (
            "[ {id} != 2 ] || sleep 99",
            &[UNHEALTHY, "timed out", "waiting in"],
        ),
    ] {
        let text = format!("{IDLE}count = 3\nhealth = '{health}'");
        if let Some(run) = expect("health", &text, KILL, expected) {
            assert!(!run.outcome.unchecked.contains(&"server unhealthy".into()));
        }
    }
}

#[test]
fn server_with_bit_rot_need_not_be_healthy() {
    let text = format!("{IDLE}count = 3\nsetup = 'seq 99 >f'\nhealth = '[ {{id}} != 2 ]'");
    for (id, expected) in [
        (2, "with file corruption was skipped"),
        (1, "[invalid: server unhealthy"),
    ] {
        let plan =
            format!("{{ at_ms = 0, fault = {{ kind = 'bit-rot', target = 'server {id}' }} }}");
        expect("health-bit-rot", &text, &plan, &[expected]);
    }
}

#[test]
fn skipping_all_health_commands_is_listed() {
    let text = format!("{IDLE}setup = 'seq 99 >f'\nhealth = 'false'");
    let plan = "{ at_ms = 0, fault = { kind = 'bit-rot', target = 'server 1' } }";
    expect(
        "health-skipped",
        &text,
        plan,
        &["[valid", "all health commands were skipped"],
    );
}

#[test]
fn long_recovery_leaves_health_its_full_limit() {
    let text = format!(
        "phases = {{ recovery_ms = 9000, recovery_limit_ms = 9000 }}\n{IDLE}health = 'sleep 3'"
    );
    if let Some((system, _)) = system("health-late", &text) {
        let verdict = run(&system, KILL).outcome.verdict.to_string();
        assert!(verdict.starts_with("valid"), "{verdict}");
    }
}

#[test]
fn report_is_remembered_until_the_exit() {
    const CRASHED: &[&str] = &["[invalid: server crashed", "what: \"StateError\""];
    const UNNAMED: &[&str] = &["[invalid: server crashed", "without a request"];
    let java = "...Exception in thread \"main\" StateError\n\tat A.main(A.java:1)\n";
    let node = "StateError\n    at f (/a.js:1:1)\nNode.js v20.1.0\n";
    let thread = traceback("_bootstrap_inner", "StateError");
    let printed = traceback("<module>", "StateError");
    for (report, then, code, expected) in [
        (java, ":", 1, CRASHED),
        (node, ":", 7, CRASHED),
        (&thread, ":", 0, CRASHED),
        (&printed, ":", 1, UNNAMED),
        (java, "(exit 1)", 1, UNNAMED),
        ("", ":", 0, UNNAMED),
    ] {
        let text = format!(
            "[[server]]
            command = '''echo >>n; sync; [ $(wc -l <n) = 2 ] || exec sleep 99
                cat report; {then}; sleep 2; echo closing database; exit {code}'''
            files.report = '''{report}'''"
        );
        expect("remembered", &text, KILL, expected);
    }
}

#[test]
fn faults_wait_until_the_system_is_ready() {
    let client = format!(
        "{IDLE}[[client]]\ncommand = '''sleep 2; {EVENT} >>$ANTITHESIS_SDK_LOCAL_OUTPUT'''"
    );
    for text in [
        format!("ready = 'setup_complete'\n{client}"),
        format!("ready = 'setup_complete'\n[[server]]\ncommand = '''sleep 2; {EVENT}; sleep 99'''"),
        "ready = 'health'\n[[server]]\ncommand = 'sleep 2; touch up; sleep 99'\nhealth = 'ls up'"
            .into(),
    ] {
        if let Some(run) = expect("ready", &text, KILL, &["[valid"]) {
            assert_eq!(run.outcome.setup_ns / 1_000_000_000, 2, "{text}");
            assert!(!run.trace.contains("after the first fault"));
        }
    }
    if let Some(run) = expect("ready", &client, KILL, &["[valid"]) {
        assert!(run.trace.contains("after the first fault"));
    }
}

#[test]
fn every_hang_is_reported_with_grouped_stacks() {
    const HANG: &str = "'for i in 1 2 3 4 5; do sleep 99 & done; wait'";
    const ACTION: &str =
        "{ at_ms = 0, fault = { kind = 'action', name = 'a', target = 'server 1' } }";
    let hanging = format!("[[server]]\ncommand = {HANG}\n");
    let invoke = r#"echo '{"type":"invoke","f":"read"}'; sleep 99"#;
    for (text, plan, verdict) in [
        (format!("{IDLE}setup = {HANG}"), "", "setup failed"),
        (
            format!("{IDLE}[setup]\ncommand = {HANG}"),
            "",
            "setup failed",
        ),
        (
            format!("ready = 'setup_complete'\n{hanging}"),
            "",
            "setup failed",
        ),
        (
            format!("ready = 'health'\n{hanging}health = 'false'"),
            "",
            "setup failed",
        ),
        (format!("{IDLE}[check]\ncommand = {HANG}"), "", "timeout"),
        (
            format!("{hanging}[[client]]\ncommand = '''{invoke}'''"),
            KILL,
            "recovery",
        ),
        (
            format!("{IDLE}[[action]]\nname = 'a'\nsteps = [{{ run = {HANG}, on = 'operator' }}]"),
            ACTION,
            "action failed",
        ),
    ] {
        let verdict = format!("[invalid: {verdict}");
        let group = "5 threads of sleep waiting in `clock_nanosleep`";
        expect("hang", &text, plan, &[&verdict, group, "  in "]);
    }
}

#[test]
fn embedded_store_must_open_again_however_slowly() {
    for (seconds, verdict) in [(5, "[valid"), (999, "[invalid: recovery")] {
        let text = format!(
            r#"[[server]]
            command = '''[ -e lock ] && sleep {seconds}; touch lock; sync
            for type in invoke ok; do echo '{{"type":"'$type'","f":"read","value":null}}'; done; sleep 999'''"#
        );
        expect("stale-lock", &text, KILL, &[verdict]);
    }
}

/// Defines `op F ARGUMENT TYPE [RESULT [ERROR]]`, which prints an invocation and its completion.
/// The error `refused` marks a refusal.
pub(super) const OP: &str = r#"op() {
    [ "$5" = refused ] && refused=true || refused=false
    printf '{"type":"invoke","f":"%s","key":%s,"value":%s}\n' $1 ${key:-null} "$2"
    printf '{"type":"%s","f":"%s","key":%s,"value":%s,"error":"%s","refused":%s}\n' $3 $1 ${key:-null} "${4:-$2}" "$5" $refused
}"#;

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored each_kind_of_operation_needs_an_answer"]
fn each_kind_of_operation_needs_an_answer() {
    const VALID: &str = "[valid";
    const REGISTER: &str = "op write 0 ok; op read 0 ok; op cas [0,1] ok";
    const QUEUE: &str = "op enqueue 0 ok; op dequeue null ok 0";
    const LOCK: &str = "op acquire null ok; op release null ok";
    for (before, repeated, expected) in [
        (REGISTER, "op read 1 ok; op write 2 info", "no write succ"),
        (REGISTER, "op read 1 ok; op write 2 fail", "no write succ"),
        (REGISTER, "op read 1 fail; op write 2 ok", "no read succ"),
        (REGISTER, "op read 1 ok; op cas [1,2] fail", "no cas succ"),
        (
            REGISTER,
            "op read 1 ok; op cas [7,2] fail '' refused",
            VALID,
        ),
        (REGISTER, "op cas [7,2] fail '' ECONNRESET", "no operation"),
        (
            REGISTER,
            "op read 1 ok; [ $i -gt 5 ] || op write 2 fail",
            "[unknown: no write",
        ),
        (
            REGISTER,
            "op read 1 ok; op write 1 fail; [ $i != 9 ] || op write 1 ok",
            VALID,
        ),
        (
            "op write 1 ok",
            "op read 1 ok; op cas [1,2] fail",
            "no cas succ",
        ),
        (QUEUE, "op dequeue null fail '' refused", VALID),
        (
            QUEUE,
            "op enqueue $i ok; op dequeue null fail '' refused",
            "no dequeue succ",
        ),
        (
            "op acquire null ok",
            "op acquire null fail '' refused",
            VALID,
        ),
        (LOCK, "op acquire null fail '' refused", "no operation"),
        (REGISTER, "op cas [7,2] fail '' Unavailable", "no operation"),
        (QUEUE, "op dequeue null fail '' timeout", "no operation"),
        (
            "op enqueue 0 info; op dequeue null ok 0; op enqueue 1 ok",
            "op dequeue null fail '' refused",
            "no operation",
        ),
        (
            "op acquire null ok",
            "op acquire null fail '' 'held by another connection'",
            "to its `fail`",
        ),
        (
            r#"op txn '[["append",1,0]]' ok"#,
            r#"op txn '[["r",1,[0]]]' ok; op txn '[["append",1,'$i']]' fail"#,
            "no writing txn succ",
        ),
    ] {
        let text = format!(
            "{IDLE}[[client]]
            command = '''{OP}; {before}; for i in $(seq 99); do sleep 1; {repeated}; done'''"
        );
        expect("kinds", &text, KILL, &[expected]);
    }
}

#[test]
fn leaked_lock_is_no_answer_even_with_overlapping_contenders() {
    let contend = r#"sleep 0.{id}; while :; do echo '{"type":"invoke","f":"acquire"}'; sleep 2
        echo '{"type":"fail","f":"acquire","refused":true}'; done"#;
    for (release, expected) in [
        ("ok", &["[invalid: recovery", "no possible state"][..]),
        ("info", &["[valid"]),
    ] {
        let text = format!(
            "model = 'lock'\n{IDLE}[[client]]
            command = '''{OP}; op acquire null ok; op release null {release}'''
            [[client]]
            count = 2
            command = '''{contend}'''"
        );
        expect("leaked-lock", &text, KILL, expected);
    }
}

#[test]
fn missing_answer_is_never_valid() {
    const HANG: &str = r#"echo '{"type":"invoke","f":"write","value":1}'"#;
    const DONE: &str = r#"echo '{"type":"ok","f":"write","value":1}'"#;
    for (table, script, expected) in [
        (
            "[[client]]",
            "sleep 3.7; op write 1 info",
            "[unknown: no write",
        ),
        (
            "[[client]]",
            &format!("{HANG}; sleep 99"),
            "[unknown: no write",
        ),
        ("[[client]]", HANG, "[valid"),
        (
            "[[client]]",
            &format!("{HANG}; printf .; {DONE}"),
            "a line of its own",
        ),
        (
            "[[client]]",
            &format!("{HANG}; printf 'log: '; {DONE}; sleep 4; {DONE}"),
            "[valid",
        ),
        (
            "[[client]]",
            r#"echo "{'type': 'ok', 'f': 'read'}""#,
            "[invalid: malformed",
        ),
        (
            "[[client]]\ncount = 2",
            &format!("{HANG}; sleep 4; [ {{id}} = 2 ] && {DONE}; sleep 99"),
            "[unknown: no write",
        ),
        (
            "[[client]]",
            "op write 1 info; sleep 9; op write 1 info",
            "[unknown: no write",
        ),
        ("[check]", "op write 1 fail", "to its `fail`"),
        (
            "[check]",
            "op write 1 fail; op read 7 ok",
            "[invalid: linearizability",
        ),
        (
            "[check]",
            "op write 1 info '' refused",
            "[invalid: malformed",
        ),
        ("[check]", "op read null ok None", "[invalid: malformed"),
    ] {
        let text = format!(
            "{IDLE}[[client]]\ncommand = '''{OP}; sleep 3.7; op read null ok'''
            {table}\ncommand = '''{OP}; {script} '''"
        );
        expect("unanswered", &text, KILL, &[expected]);
    }
}

#[test]
fn slow_operation_explains_a_refusal_only_if_it_stays_indeterminate() {
    for (delay_s, expected) in [(7, "[invalid: recovery"), (99, "[valid")] {
        let text = format!(
            r#"model = 'mutex'
            {IDLE}[[client]]
            command = '''{OP}; op acquire null ok; op release null ok; sleep 3.8
                while :; do op acquire null fail '' refused; sleep 2; done'''
            [[client]]
            command = '''sleep 3.6; echo '{{"type":"invoke","f":"acquire"}}'; sleep {delay_s}
                echo '{{"type":"fail","f":"acquire"}}' '''"#
        );
        if let Some(run) = expect("slow-contender", &text, KILL, &[expected]) {
            let has_note = run
                .outcome
                .notes
                .iter()
                .any(|it| it.contains("unknown outcome"));
            assert_eq!(has_note, expected == "[valid");
        }
    }
}
