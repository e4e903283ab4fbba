//! Operator actions and settings.

use super::{planned, run, system};
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_runner::{Keep, Run, System, shrink};
use std::collections::BTreeSet;

const SERVERS: &str = "phases = { faults_ms = 5000, recovery_ms = 100, finish_ms = 3000 }
    [[server]]
    count = 2
    command = 'echo up; exec sleep 1000'
    [[action]]
    name = 'a'\n";
const ACTION: &str = "{ at_ms = 0, fault = { kind = 'action', name = 'a', target = 'server 2' } }";

fn perform(name: &str, action: &str, faults: &str) -> Option<Run> {
    let (system, _) = system(name, &format!("{SERVERS}{action}"))?;
    Some(run(&system, &format!("{ACTION}, {faults}")))
}

/// What the machines have printed after the first start of the servers.
fn printed(run: &Run) -> Vec<&str> {
    run.trace
        .lines()
        .filter_map(|line| Some(line.split_once("| ")?.1))
        .skip(2)
        .collect()
}

#[test]
fn rolling_action_passes_files_between_machines() {
    let action = "rolling = true
        steps = [
            { run = 'echo {host} >/tmp/f', on = 'others', output = '/tmp/f' },
            { stop = 'target' },
            { run = 'echo {host} {target} $(cat /tmp/f)', on = 'operator' },
            { start = 'target' },
            { run = 'sleep 1' },
        ]";
    let Some(run) = perform("rolling", action, "") else {
        return;
    };
    assert_eq!(printed(&run), ["c1 2 s1", "up", "c1 1 s2", "up"]);
    assert_eq!(run.outcome.probes["the action `a` completes"], 1);
    assert!(!run.outcome.unchecked.contains(&"action failed".into()));
}

#[test]
fn server_stays_stopped_while_an_interrupted_command_is_retried() {
    let action = "steps = [{ stop = 'target' }, { run = 'echo a; sleep 5; echo b', retry = true }]";
    let kill = "{ at_ms = 500, for_ms = 10, fault = { kind = 'kill', target = 'server 2' } }";
    let Some(run) = perform("retried", action, kill) else {
        return;
    };
    assert_eq!(printed(&run), ["a", "a", "b", "up"]);
    assert_eq!(run.outcome.verdict, Verdict::Valid);
}

#[test]
fn timeout_abandons_the_action_and_starts_the_servers() {
    let action = "timeout_ms = 100
        steps = [{ stop = 'all' }, { run = 'sleep 1; echo a' }, { run = 'echo b' }]";
    let Some(run) = perform("abandoned", action, "") else {
        return;
    };
    assert_eq!(printed(&run), ["up", "up"]);
    assert!(run.outcome.assertions["the action `a` completes"].is_unmet());
}

#[test]
fn command_that_crashes_or_never_succeeds_fails_the_run() {
    for step in [
        "run = 'kill -SEGV $$'",
        "run = 'false', retry = true",
        "run = 'true', output = '/tmp/f'",
    ] {
        let Some(run) = perform("failing-step", &format!("steps = [{{ {step} }}]"), "") else {
            return;
        };
        let verdict = run.outcome.verdict.to_string();
        assert!(verdict.contains("action failed"), "{step}: {verdict}");
    }
}

#[test]
fn seeds_choose_settings_and_shrinking_resets_the_irrelevant_ones() {
    let action = "steps = [{ run = 'kill -{signal} $$', retry = true }]
        [settings]
        signal = [0, 'SEGV']
        other = [false, true]";
    let Some((system, _)) = system("settings", &format!("{SERVERS}{action}")) else {
        return;
    };
    let chosen = (0..40).map(|seed| format!("{:?}", system.sample(seed).settings.values));
    assert_eq!(BTreeSet::from_iter(chosen).len(), 4);
    let interrupted = ACTION.replace("name", "interrupt = { step = 1, by = 'isolate' }, name");
    let mut scenario = planned(&system, &interrupted);
    scenario.settings.values = [
        ("signal".into(), "SEGV".into()),
        ("other".into(), true.into()),
    ]
    .into();
    let outcome = |scenario: &Scenario<_>| system.run(scenario, Keep::Outcome).outcome;
    let shrunk = shrink::shrink(&system, &scenario, shrink::Limit::runs(8), outcome, |_| {})
        .unwrap()
        .scenario;
    assert_eq!(shrunk.plan, planned(&system, ACTION).plan);
    assert!(
        shrunk
            .to_toml()
            .contains("other = false\nsignal = \"SEGV\"")
    );
}
