//! TCP under faults. `exec/ci/tcp-model.sh` compares such sequences with Linux.

use super::{planned, system};
use gamekeeper_executables::Executables;
use gamekeeper_runner::scenario::ScenarioFile;
use gamekeeper_runner::{Keep, System};
use std::process::Command;

const RESET: &str = "Connection reset";
const KILL: &str = "{ at_ms = 500, for_ms = 9, fault = { kind = 'kill', target = 'server 2' } }";
const POWER_CUT: &str = "{ at_ms = 500, for_ms = 9, fault = { kind = 'kill', target = 'server 2', mode = 'power-cut' } }";
const HALF_OPEN: &str =
    "{ at_ms = 500, fault = { kind = 'half-open', target = 'server 2', other = 'server 1' } }";
const ISOLATE: &str =
    "{ at_ms = 0, for_ms = 3000, fault = { kind = 'isolate', target = 'server 2' } }";

/// Returns two servers that run these `scripts` of `peer.c`.
fn peers(name: &str, scripts: [&str; 2]) -> Option<Executables> {
    let servers = scripts.map(|it| format!("[[server]]\ncommand = 'exec {{dir}}/peer {it}'\n"));
    let phases = "phases = { warmup_ms = 1000, faults_ms = 4000, recovery_ms = 2000 }";
    let text = format!("{phases}\n{}", servers.concat());
    let (system, dir) = system(&format!("connection-{name}"), &text)?;
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/connections/peer.c");
    let mut compiler = Command::new("cc");
    compiler.args([source, "-o"]).arg(dir.join("peer"));
    assert!(compiler.status().unwrap().success());
    Some(system)
}

/// Runs the `scripts` of `peer.c` on two servers, and checks how the result of reading begins. The
/// faults come during the first pause of a script.
fn check(name: &str, scripts: [&str; 2], plan: &[&str], expected: &str) {
    let Some(system) = peers(name, scripts) else {
        return;
    };
    let mut scenario = planned(&system, &plan.join(","));
    scenario.network.window_bytes = 64;
    for seed in 0..4 {
        scenario.seed = seed;
        let trace = system.run(&scenario, Keep::Everything).trace;
        let result = trace.split_once("result: ").map_or("hangs", |it| it.1);
        assert!(result.starts_with(expected), "{name}, seed {seed}: {trace}");
    }
}

#[test]
fn any_segment_for_a_lost_connection_provokes_a_reset() {
    check("data", [".wr", "."], &[HALF_OPEN], RESET);
    check("fin", [".sr", "."], &[POWER_CUT], RESET);
    check("window-probe", ["Wr", "."], &[HALF_OPEN], RESET);
    check("window-update", [".r", "W"], &[POWER_CUT], RESET);
    check("partition", ["Wr", "."], &[ISOLATE, KILL], RESET);
}

#[test]
fn idle_end_does_not_notice_a_lost_connection() {
    check("idle", ["wr", "."], &[POWER_CUT], "hangs");
    check("lost-reset", ["wr", "."], &[ISOLATE, KILL], "hangs");
}

#[test]
fn scripted_pause_interrupts_calls_in_some_seeds() {
    let Some(system) = peers("pause", ["or", "."]) else {
        return;
    };
    let plan =
        "plan = [{ at_ms = 0, for_ms = 9, fault = { kind = 'pause', target = 'server 1' } }]";
    for (setting, expected) in [("", 1..8), ("pauses_interrupt = false", 0..1)] {
        let file = ScenarioFile::parse(&format!("{setting}\n{plan}")).unwrap();
        let is_interrupted = |seed: &u64| {
            let scenario = file.resolve(&system, Some(*seed), None).unwrap();
            let trace = system.run(&scenario, Keep::Everything).trace;
            trace.contains("result: Interrupted") && trace.contains("interrupted `read` in peer")
        };
        let count = (0..8).filter(is_interrupted).count();
        assert!(expected.contains(&count), "{setting}: {count}");
    }
}

#[test]
fn small_writes_are_split_only_during_the_fault() {
    let split = "{ at_ms = 0, for_ms = 2000, fault = { kind = 'split-writes', target = 'server 2', permille = 500 } }";
    check("split-in", [".pc", "P"], &[split], "split");
    check("split-out", ["P", ".pc"], &[split], "split");
    check("unsplit", ["p..pc", "P"], &[split], "whole");
}

#[test]
fn kill_closes_sockets() {
    check("unsent", [".r", "W"], &[KILL], "end after 400000 bytes");
    check("unread", ["wr", "."], &[KILL], RESET);
}

#[test]
fn closed_socket_with_unsent_data_rejects_new_data() {
    check("orphan", [".w.r", "Wc"], &[], RESET);
}

#[test]
fn user_timeout_limits_the_wait_for_a_closed_window() {
    check("timeout", ["tWr", "."], &[], "Connection timed out");
}

#[test]
fn small_segments_do_not_slow_a_healthy_link() {
    check("fast", ["lWWWWWce", "d"], &[], "early");
}

#[test]
fn sender_keeps_its_data_until_it_is_acknowledged() {
    check("queued", [".wq", "."], &[ISOLATE], "1 queued");
    check("linger", ["lWce", "..d"], &[], "late");
    check("healed", ["r", ".wc"], &[ISOLATE], "end after 1 bytes");
    let power_cut = POWER_CUT.replace("500", "2000");
    check("unpowered", ["r", ".wc"], &[ISOLATE, &power_cut], "hangs");
}

#[test]
fn clog_delays_data_and_break_resets_the_connection() {
    let clog =
        "{ at_ms = 0, for_ms = 3000, fault = { kind = 'clog', a = 'server 2', b = 'server 1' } }";
    check("clog", ["r", ".Wc"], &[clog], "end after 400000 bytes");
    check("clog-delay", ["de", ".wc"], &[clog], "late");
    let broken = "{ at_ms = 500, fault = { kind = 'break-connections', target = 'server 2' } }";
    check("break", ["kr", "."], &[broken], RESET);
}
