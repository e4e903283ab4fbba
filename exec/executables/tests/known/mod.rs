//! A known failure hides no new one, and its own consequences stay known.

use super::liveness::OP;
use super::{IDLE, run, system};

const VIOLATE: &str = r#"violate() {
    echo '{"antithesis_assert":{"assert_type":"always","message":"'$1'","condition":false}}'
}"#;
const KNOWN: &str = "listed";

fn machine(table: &str, script: &str) -> String {
    format!("{table}\ncommand = '''{OP}; {VIOLATE}; {script}'''\n")
}

/// Requires `expected` in the name of the known failure, or else in the signature.
fn expect(name: &str, pattern: &str, machines: &str, expected: &str) {
    let text = format!(
        "phases = {{ warmup_ms = 500, faults_ms = 3000, recovery_ms = 500, recovery_limit_ms = 4000 }}
        known = [{{ name = '{KNOWN}', pattern = '{pattern}' }}]\n{machines}"
    );
    if let Some((system, _)) = system(name, &text) {
        let run = run(&system, "");
        let found = run.outcome.known.unwrap_or(run.outcome.verdict.signature());
        assert!(found.contains(expected), "{found}\n{text}\n{}", run.trace);
    }
}

#[test]
fn known_assertion_explains_only_its_own_abort() {
    for (then, expected) in [
        ("sleep 99", KNOWN),
        ("kill -ABRT $$", KNOWN),
        ("exit 1", KNOWN),
        ("violate second", "second"),
        ("kill -SEGV $$", "SIGSEGV"),
        ("echo 'error: `first`'; sleep 2; kill -SEGV $$", "SIGSEGV"),
        ("sleep 1; violate first; kill -ABRT $$", "SIGABRT"),
        ("op write 1 ok; op read 2 ok; sleep 99", "linearizability"),
    ] {
        let script = format!("violate first; {then}");
        for table in ["[[server]]", &format!("{IDLE}[[client]]")] {
            expect(
                "known-assertion",
                "`first`",
                &machine(table, &script),
                expected,
            );
        }
    }
}

#[test]
fn known_abort_excuses_only_the_final_reads_of_its_machine() {
    const ABORT: &str = "violate first; exit 1";
    for (reader, other, expected) in [(":", ABORT, "lost"), (ABORT, ":", KNOWN)] {
        let script = format!("op append 1 ok; op final-read 1 ok []; {reader}");
        let clients = machine("[[client]]", &script) + &machine("[[client]]", other);
        let text = format!("model = 'log'\n{IDLE}{clients}");
        expect("known-reader", "`first`", &text, expected);
    }
}

#[test]
fn run_continues_after_a_known_failure_of_a_server() {
    for (script, pattern) in [
        ("kill -SEGV $$", "server crashed"),
        ("exit 1", "cannot start"),
        (
            "echo WARNING: DATA RACE; sleep 1; exit 66",
            "server crashed.*RACE",
        ),
        ("touch sick; sleep 99", "unhealthy"),
    ] {
        let server = machine("[[server]]", script);
        for (check, expected) in [("true", KNOWN), ("false", KNOWN), ("violate new", "`new`")] {
            let check = machine("[check]", check);
            let text = format!("{server}health = '[ ! -e sick ]'\n{IDLE}count = 2\n{check}");
            expect("known-server", pattern, &text, expected);
        }
    }
}

#[test]
fn known_violation_of_the_history_hides_no_other() {
    const STALE: &str = "key=1; op write 1 ok; op read 777 ok";
    const ABORTED: &str = r#"op txn '[["append",1,1]]' fail; op txn '[["r",1,[1]]]' ok"#;
    const TWICE: &str = r#"op txn '[["append",2,1]]' ok; op txn '[["r",2,[1,1]]]' ok"#;
    const REGISTER: &str = "model = 'register'";
    const LISTS: &str = "model = 'list-append'\nisolation = 'serializable'";
    const LOG: &str = "model = 'log'";
    const LOST: &str = "op append 1 ok null; op append 2 ok null";
    for (model, first, second, pattern, expected) in [
        (REGISTER, STALE, "key=2; op write 1 ok", "read.* 777", KNOWN),
        (
            REGISTER,
            STALE,
            "key=2; op write 1 ok; op read 2 ok",
            "read.* 777",
            "lineariz",
        ),
        (
            REGISTER,
            STALE,
            "while sleep 1; do op write 1 fail; done",
            "lineariz",
            "recovery",
        ),
        (LOG, LOST, "op final-read 1 ok [2]", "lost", KNOWN),
        (LOG, LOST, "op final-read 1 ok [2,2]", "lost", "duplicated"),
        (LISTS, ABORTED, ":", "G1a", KNOWN),
        (LISTS, ABORTED, TWICE, "G1a", "duplicate"),
        (LISTS, ABORTED, TWICE, "duplicate", "G1a"),
    ] {
        let client = machine("[[client]]", &format!("{first}; {second}"));
        expect(
            "known-history",
            pattern,
            &format!("{model}\n{IDLE}{client}"),
            expected,
        );
    }
}
