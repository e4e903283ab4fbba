//! The faults that wait for a reply or a datagram.

use super::{IDLE, planned, system};
use gamekeeper_executables::Executables;
use gamekeeper_runner::plan::FaultKind;
use gamekeeper_runner::scenario::{INTENSITY_NORMAL, ScenarioFile};
use gamekeeper_runner::{Keep, System};
use std::process::Command;

const EXEMPT: &str = "faults = false";
const LOSS: &str = "{ at_ms = 0, trigger.event = 'sent reply', fault.kind = 'lost-reply' }";
const PAUSE: &str = "{ at_ms = 0, for_ms = 3000, trigger.event = 'received reply', \
                     fault = { kind = 'pause', target = 'event peer' } }";

/// Builds a store with these further keys, and its client in the section `receiver`.
fn application(name: &str, store: &str, receiver: &str) -> Option<Executables> {
    let text = format!(
        "phases = {{ warmup_ms = 100, recovery_ms = 100 }}
        [[server]]\ncommand = ['{{dir}}/peer', 'store']\n{store}\n{IDLE}
        {receiver}\ncommand = ['{{dir}}/peer']"
    );
    let (system, dir) = system(name, &text)?;
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/replies/peer.c");
    let mut compiler = Command::new("cc");
    compiler.args([source, "-o"]).arg(dir.join("peer"));
    assert!(compiler.status().unwrap().success());
    Some(system)
}

fn trace(system: &Executables, plan: &str, faults_ms: u64) -> String {
    let mut scenario = planned(system, plan);
    scenario.phases.faults_ms = faults_ms;
    system.run(&scenario, Keep::Everything).trace
}

#[test]
fn replies_are_lost_and_receivers_pause_unless_they_are_exempt() {
    for (store, receiver, expected) in [
        ("", "[[client]]", [1, 1]),
        ("", "[[client]]\nfaults = false", [1, 0]),
        (EXEMPT, "[[server]]", [1, 1]),
        (EXEMPT, "[[client]]", [0, 1]),
    ] {
        let Some(system) = application("reply-parties", store, receiver) else {
            return;
        };
        let trace = trace(&system, &format!("{LOSS}, {PAUSE}"), 4_000);
        let lines = ["lost PING: Connection reset", "stopped after PING"];
        let counts = lines.map(|it| trace.matches(it).count());
        assert_eq!(counts, expected, "{store} {receiver}: {trace}");
    }
}

#[test]
fn rare_replies_are_sampled_as_often_as_frequent_ones() {
    let Some(system) = application("reply-kinds", "", "[[client]]") else {
        return;
    };
    let loss = |nth| LOSS.replace("reply',", &format!("sampled reply', trigger.nth = {nth},"));
    let trace = trace(
        &system,
        &Vec::from_iter((1..=8).map(loss)).join(","),
        20_000,
    );
    for line in ["lost PING", "lost SAVE"] {
        assert!(trace.matches(line).count() >= 3, "{trace}");
    }
}

#[test]
fn lost_reply_needs_a_reply_in_flight() {
    let Some((system, _)) = system("reply-errors", &format!("{IDLE}count = 2")) else {
        return;
    };
    for plan in [
        LOSS.replace("trigger.event = 'sent reply',", ""),
        LOSS.replace("sent", "received"),
        LOSS.replace("at_ms", "trigger.delay_us = 5, at_ms"),
    ] {
        let file = ScenarioFile::parse(&format!("plan = [{plan}]")).unwrap();
        let error = file.resolve(&system, Some(1), None).unwrap_err();
        assert!(error.to_string().contains("give it a `trigger`"), "{error}");
    }
}

#[test]
fn generated_faults_wait_for_the_traffic_that_they_need() {
    let kinds = [FaultKind::LostReply, FaultKind::DropDatagrams];
    for (skipped, count, expected) in [
        ("", 1, [false, false]),
        ("", 2, [true, true]),
        ("'break-connections'", 2, [false, true]),
    ] {
        let text = format!("skip_faults = [{skipped}]\n{IDLE}count = {count}");
        let Some((system, _)) = system("reply-plans", &text) else {
            return;
        };
        let faults = (0..16).flat_map(|seed| system.generate(seed, INTENSITY_NORMAL).plan);
        let faults = Vec::from_iter(faults.filter(|it| kinds.contains(&it.fault.kind())));
        let found = kinds.map(|kind| faults.iter().any(|it| it.fault.kind() == kind));
        assert_eq!(found, expected, "{text}");
        assert!(faults.iter().all(|it| it.trigger.is_some()));
    }
}
