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
const THREAD_PAUSE: &str = "{ at_ms = 0, for_ms = 3000, trigger.event = 'received reply', \
                            fault.kind = 'pause-thread' }";

/// Builds a store with these further keys, and its client in the section `receiver`.
fn application(name: &str, source: &str, store: &str, receiver: &str) -> Option<Executables> {
    let text = format!(
        "phases = {{ warmup_ms = 100, recovery_ms = 100 }}
        [[server]]\ncommand = ['{{dir}}/peer', 'store']\n{store}\n{IDLE}
        {receiver}\ncommand = ['{{dir}}/peer']"
    );
    let (system, dir) = system(name, &text)?;
    let source = format!("{}/tests/replies/{source}", env!("CARGO_MANIFEST_DIR"));
    let mut compiler = Command::new("cc");
    compiler
        .arg(source)
        .args(["-pthread", "-o"])
        .arg(dir.join("peer"));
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
        let Some(system) = application("reply-parties", "peer.c", store, receiver) else {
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
    let Some(system) = application("reply-kinds", "peer.c", "", "[[client]]") else {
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
fn thread_pause_stops_only_the_reader_and_ends_with_the_faults() {
    for receiver in ["[[client]]", "[[server]]"] {
        let Some(system) = application("reply-threads", "download.c", "", receiver) else {
            return;
        };
        for (plan, faults_ms, seconds, stops_ticker) in [
            (PAUSE, 5_000, 3, true),
            (THREAD_PAUSE, 5_000, 3, false),
            (THREAD_PAUSE, 2_000, 2, false),
        ] {
            let trace = trace(&system, plan, faults_ms);
            let line = format!("reader stopped for {seconds} s");
            assert!(trace.contains(&line), "{trace}");
            assert_eq!(trace.contains("ticker stopped"), stops_ticker, "{trace}");
        }
    }
}

#[test]
fn generated_crashes_hit_both_ends_and_truncate_replies() {
    let Some(system) = application("reply-crashes", "download.c", "", "[[server]]") else {
        return;
    };
    let mut traces = String::new();
    for seed in 0..14 {
        let mut scenario = system.generate(seed, INTENSITY_NORMAL);
        scenario
            .plan
            .retain(|planned| planned.trigger.is_some() && planned.fault.kind() == FaultKind::Kill);
        if !scenario.plan.is_empty() {
            traces += &system.run(&scenario, Keep::Everything).trace;
        }
    }
    for line in [
        "the body is missing",
        "triggered by `received sampled reply`",
    ] {
        assert!(traces.contains(line), "no trace has: {line}");
    }
}

#[test]
fn faults_of_a_reply_need_its_event() {
    let Some((system, _)) = system("reply-errors", &format!("{IDLE}count = 2")) else {
        return;
    };
    for plan in [
        LOSS.replace("trigger.event = 'sent reply',", ""),
        LOSS.replace("sent", "received"),
        LOSS.replace("at_ms", "trigger.delay_us = 5, at_ms"),
        THREAD_PAUSE.replace("trigger.event = 'received reply',", ""),
        THREAD_PAUSE.replace("received", "sent"),
        THREAD_PAUSE.replace("at_ms", "trigger.delay_us = 5, at_ms"),
    ] {
        let file = ScenarioFile::parse(&format!("plan = [{plan}]")).unwrap();
        let error = file.resolve(&system, Some(1), None).unwrap_err();
        assert!(error.to_string().contains("give it a `trigger`"), "{error}");
    }
}

#[test]
fn generated_faults_wait_for_the_traffic_that_they_need() {
    let kinds = [
        FaultKind::LostReply,
        FaultKind::DropDatagrams,
        FaultKind::PauseThread,
    ];
    for (skipped, count, expected) in [
        ("", 1, [false, false, false]),
        ("", 2, [true, true, true]),
        ("'break-connections'", 2, [false, true, true]),
        ("'pause'", 2, [true, true, false]),
        ("'pause-thread'", 2, [true, true, false]),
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
