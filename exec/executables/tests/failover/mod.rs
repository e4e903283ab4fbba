//! The promise of `voters`: a majority serves while a minority is unavailable.

use super::{IDLE, system};
use gamekeeper_executables::Executables;
use gamekeeper_runner::scenario::ScenarioFile;
use gamekeeper_runner::{Keep, System};
use std::process::Command;
use std::sync::LazyLock;

const VOTERS: &str = "voters = ['db']";
const SOUND: &str = "'' ''";
const NEEDS_LEADER: &str = "2 2";
const ROTATING: &str = "123 123";
const PASSED: &str = "checked: valid";
const UNCHECKED: &str = "skipped: valid";
const NO_ANSWER: &str = "the majority answered no operation within";

static NODE: LazyLock<&str> = LazyLock::new(|| {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/failover/node.c");
    let program = concat!(env!("CARGO_TARGET_TMPDIR"), "/failover-node");
    assert!(
        Command::new("cc")
            .args([source, "-o", program])
            .status()
            .unwrap()
            .success()
    );
    program
});

/// Four servers `db`, of which the second leads, and a fifth server. See `node.c` for the arguments.
fn cluster(name: &str, keys: &str, serve: &str, ask: &str) -> Option<Executables> {
    let node = *NODE;
    let text = format!(
        r#"{keys}
        copy = ['{node}']
        model = 'register'
        initial_value = 0
        phases = {{ warmup_ms = 2000, faults_ms = 100, recovery_ms = 100, recovery_limit_ms = 6000 }}
        [[server]]
        name = 'db'
        count = 4
        leader = 'server 2'
        command = "echo server {{id}}; exec ./failover-node serve {serve}"
        [[server]]
        command = "exec ./failover-node serve {SOUND}"
        [[client]]
        command = "exec ./failover-node ask {ask}""#
    );
    Some(system(&format!("failover-{name}"), &text)?.0)
}

fn fault(kind: &str, id: u16, for_ms: u64) -> String {
    format!(
        "{{ at_ms = 0, for_ms = {for_ms}, fault = {{ kind = '{kind}', target = 'server {id}' }} }},"
    )
}

fn scripted(kind: &str) -> String {
    format!("plan = [{}]", fault(kind, 2, 6000))
}

fn after_recovery(manner: &str) -> String {
    format!("plan = []\nminority_outage = '{manner}'")
}

fn expect(system: &Option<Executables>, scenario: &str, expected: &str) {
    let Some(system) = system else {
        return;
    };
    let file = ScenarioFile::parse(scenario).unwrap();
    let outcome = system
        .run(&file.resolve(system, Some(1), None).unwrap(), Keep::Outcome)
        .outcome;
    let state = if outcome.unchecked.contains(&"failover".into()) {
        "skipped"
    } else {
        "checked"
    };
    let report = format!(
        "{state}: {0} {0:?} notes: {1:?}",
        outcome.verdict, outcome.notes
    );
    assert!(
        report.contains(expected),
        "no `{expected}` in {report}\n{scenario}"
    );
}

#[test]
fn majority_must_serve_without_the_leader() {
    let broken = cluster("broken", VOTERS, NEEDS_LEADER, ROTATING);
    let sound = cluster("sound", VOTERS, SOUND, ROTATING);
    for scenario in [
        scripted("kill"),
        scripted("pause"),
        after_recovery("power-cut"),
        after_recovery("isolate"),
    ] {
        expect(&broken, &scenario, NO_ANSWER);
        expect(&sound, &scenario, PASSED);
    }
    // The client still reaches the leader, whose answers do not count.
    expect(&broken, &scripted("isolate"), "answered no read within");
    expect(&sound, &scripted("isolate"), PASSED);
}

#[test]
fn majority_must_answer_each_kind() {
    let read_only = cluster("read-only", VOTERS, "'' 2", ROTATING);
    expect(
        &read_only,
        &after_recovery("crash"),
        "answered no write within",
    );
}

#[test]
fn answer_of_the_minority_is_not_credited_to_an_unrelated_server() {
    let broken = cluster("unrelated", VOTERS, NEEDS_LEADER, "123 123 5");
    expect(&broken, &scripted("isolate"), "answered no read within");
}

#[test]
fn requests_to_the_minority_prove_nothing() {
    for ask in ["2 2", "123 2", "2 2 5"] {
        let pinned = cluster("pinned", VOTERS, SOUND, ask);
        expect(&pinned, &after_recovery("crash"), "skipped: unknown");
    }
}

#[test]
fn promise_needs_an_intact_majority_and_a_long_outage() {
    let broken = cluster("unpromised", VOTERS, NEEDS_LEADER, ROTATING);
    for other in [
        fault("kill", 4, 6000),
        fault("kill", 5, 6000),
        fault("stuck-disk", 1, 1000),
        "{ at_ms = 0, for_ms = 500, trigger.event = 'received reply', fault = { kind = 'pause', target = 'event peer' } },".into(),
    ] {
        expect(
            &broken,
            &format!("plan = [{other}{}]", fault("kill", 2, 6000)),
            UNCHECKED,
        );
    }
    let replaced = format!(
        "plan = [{}]\nminority_outage = 'crash'",
        fault("replace-disk", 4, 1)
    );
    expect(&broken, &replaced, ": valid");
    expect(
        &broken,
        &format!("plan = [{}]", fault("kill", 2, 5000)),
        "`voters` applies only once",
    );
}

#[test]
fn note_names_the_key() {
    // The second fault never finds anything to aim at.
    let plan = format!(
        "plan = [{}{}]",
        fault("kill", 2, 6000),
        fault("zeroed-append", 1, 6000)
    );
    for (serve, note) in [(NEEDS_LEADER, "servers in `voters`"), (SOUND, "notes: []")] {
        expect(&cluster("note", "", serve, ROTATING), &plan, note);
    }
}

#[test]
fn only_generated_plans_get_an_outage() {
    let keys = format!("{VOTERS}\nskip_faults = ['power-cut', 'pause', 'isolate']");
    let Some(system) = cluster("generated", &keys, SOUND, ROTATING) else {
        return;
    };
    for (text, expected) in [
        ("", &["crash"][..]),
        ("intensity_permille = 0", &[]),
        (&scripted("kill"), &[]),
    ] {
        let file = ScenarioFile::parse(text).unwrap();
        let scenarios = (0..20).map(|seed| file.resolve(&system, Some(seed), None).unwrap());
        let mut manners =
            Vec::from_iter(scenarios.map(|it| it.settings.minority_outage.to_string()));
        manners.retain(|it| it != "none");
        manners.dedup();
        assert_eq!(manners, expected, "{text}");
    }
}

#[test]
fn ineffective_voters_are_rejected() {
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("voters.toml");
    for (keys, expected) in [
        ("voters = []", "fewer than three"),
        ("voters = ['s1', 's2', 's4']", "use one of s1, s2, s3"),
        ("voters = ['s1', 's2', 's2']", "list each one once"),
        (
            "voters = ['s1', 's2', 's3']\nphases.recovery_limit_ms = 0",
            "no effect",
        ),
    ] {
        std::fs::write(&path, format!("{keys}\n{IDLE}count = 3")).unwrap();
        let error = Executables::open(&path).err().unwrap();
        assert!(error.contains(expected), "{error}");
    }
}
