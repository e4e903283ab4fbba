//! What generated plans contain, and the faults of clocks and datagrams.

use super::{IDLE, planned, system};
use gamekeeper_runner::plan::{Family, FaultKind, PlannedFault};
use gamekeeper_runner::scenario::{INTENSITY_NORMAL, ScenarioFile};
use gamekeeper_runner::{Keep, System};
use std::process::Command;
use strum::IntoEnumIterator;

const CLIENT: &str = "[[client]]\ncommand = 'exec sleep 999'\n";

#[test]
fn a_third_of_the_seeds_have_long_outages_that_overlap() {
    for faults_ms in [500, 20_000] {
        let text = format!("phases.faults_ms = {faults_ms}\n{IDLE}count = 3");
        let Some((system, _)) = system("outages", &text) else {
            return;
        };
        let overlap = |a: &PlannedFault, b: &PlannedFault| {
            use FaultKind::{Kill, Pause, StuckDisk};
            a.fault.family() == Family::Partition
                && b.trigger.is_none()
                && matches!(b.fault.kind(), Kill | Pause | StuckDisk)
                && a.at_ms.max(b.at_ms) + 1_000 < (a.at_ms + a.for_ms).min(b.at_ms + b.for_ms)
        };
        let plans = (0..100).map(|seed| system.generate(seed, INTENSITY_NORMAL).plan);
        let count = plans
            .filter(|plan| plan.iter().any(|a| plan.iter().any(|b| overlap(a, b))))
            .count();
        assert!((25..45).contains(&count), "{count} in {faults_ms} ms");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored every_enabled_kind_is_in_five_of_a_hundred_valid_plans"]
fn every_enabled_kind_is_in_five_of_a_hundred_valid_plans() {
    for faults_ms in [3_000, 20_000] {
        let text = format!(
            "extra_faults = ['fsync-error', 'read-error', 'bit-rot', 'corrupt-files', 'corrupt-bytes', 'replace-disk']
            skip_faults = ['drop-datagrams']
            phases.faults_ms = {faults_ms}\n{IDLE}count = 5\n{CLIENT}"
        );
        let Some((system, _)) = system("turns", &text) else {
            return;
        };
        let scenarios = Vec::from_iter((0..100).map(|it| system.generate(it, INTENSITY_NORMAL)));
        for scenario in &scenarios {
            let file = ScenarioFile::parse(&scenario.to_toml()).unwrap();
            file.resolve(&system, None, None).unwrap();
        }
        for kind in FaultKind::iter().filter(|kind| system.supports(*kind)) {
            let count = scenarios
                .iter()
                .map(|it| &it.plan)
                .filter(|plan| plan.iter().any(|it| it.fault.kind() == kind))
                .count();
            match kind {
                FaultKind::Action | FaultKind::DropDatagrams => assert_eq!(count, 0),
                _ => assert!(count >= 5, "{count} plans have {kind}"),
            }
        }
    }
}

#[test]
fn clock_skew_ends_with_the_faults() {
    let command = "command = 'sleep 24; while sleep 1; do date +now=%s.%N; done'";
    let text = format!(
        "phases.recovery_ms = 9000\n[[server]]\ncount = 3\n{command}\n[[client]]\n{command}"
    );
    let Some((system, _)) = system("skew", &text) else {
        return;
    };
    let mut scenario = planned(
        &system,
        "{ at_ms = 0, fault = { kind = 'wall-jump', target = 'server 1', by_ms = 7000000 } }",
    );
    scenario.clock.wall_offset_ms_max = 600_000;
    let trace = system.run(&scenario, Keep::Everything).trace;
    let readings = trace.lines().filter_map(|line| line.split_once("| now="));
    let seconds = Vec::from_iter(readings.map(|(_, it)| it.parse::<f64>().unwrap()));
    assert!(
        seconds[..4].iter().all(|it| (it - seconds[0]).abs() < 0.5),
        "{trace}"
    );
}

#[test]
fn clocks_are_exact_if_their_faults_are_skipped() {
    let text = format!("skip_faults = ['wall-jump', 'drift']\n{IDLE}");
    let Some((system, _)) = system("no-skew", &text) else {
        return;
    };
    for seed in 0..20 {
        let clock = system.generate(seed, INTENSITY_NORMAL).clock;
        assert_eq!((clock.wall_offset_ms_max, clock.drift_ppm_max), (0, 0));
    }
}

#[test]
fn datagram_faults_hit_both_directions_spare_loopback_and_end() {
    let servers = ["s2", "s1", "localhost"]
        .map(|peer| format!("[[server]]\ncommand = '{{dir}}/datagrams {peer}'\n"));
    let text = format!("phases = {{ recovery_ms = 40000 }}\n{}", servers.concat());
    let Some((system, dir)) = system("datagrams", &text) else {
        return;
    };
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plans/datagrams.c");
    let built = Command::new("cc")
        .args([source, "-o"])
        .arg(dir.join("datagrams"))
        .status();
    assert!(built.unwrap().success());
    let delay = ", extra_us = 2000000";
    for (effect, fields) in [("drop", ""), ("duplicate", delay), ("reorder", delay)] {
        let plan = [1, 3].map(|id| {
            format!(
                "{{ at_ms = 0, for_ms = 99000, fault = {{ kind = '{effect}-datagrams', \
                 target = 'server {id}', permille = 500{fields} }}, \
                 trigger.event = 'datagram' }}"
            )
        });
        let mut scenario = planned(&system, &plan.join(","));
        scenario.phases.faults_ms = 28_000;
        let trace = system.run(&scenario, Keep::Everything).trace;
        let lines = [
            &format!("batch 0: {effect}"),
            "batch 0: intact",
            "batch 1: intact",
        ];
        assert_eq!(
            lines.map(|it| trace.matches(it).count()),
            [2, 1, 3],
            "{trace}"
        );
    }
}

#[test]
fn aimed_cuts_are_generated_unless_they_are_skipped() {
    for (skipped, expected) in [
        ("", [true, true]),
        ("'journal-stall'", [false, true]),
        ("'zeroed-append'", [true, false]),
        ("'power-cut'", [false, false]),
        ("'kill-at'", [false, false]),
    ] {
        let text = format!("skip_faults = [{skipped}]\n{IDLE}");
        let Some((system, _)) = system("aimed-plans", &text) else {
            return;
        };
        let faults = (0..20).flat_map(|seed| system.generate(seed, INTENSITY_NORMAL).plan);
        let kinds = Vec::from_iter(faults.map(|it| it.fault.kind()));
        let found =
            [FaultKind::JournalStall, FaultKind::ZeroedAppend].map(|it| kinds.contains(&it));
        assert_eq!(found, expected, "{skipped}");
    }
}

#[test]
fn writes_between_machines_are_split_unless_that_is_skipped() {
    for (skipped, client, expected) in [
        ("", CLIENT, 10..30),
        ("'split-writes'", CLIENT, 0..1),
        ("", "", 0..1),
    ] {
        let text = format!("skip_faults = [{skipped}]\n{IDLE}{client}");
        let Some((system, _)) = system("split-plans", &text) else {
            return;
        };
        let splits = (0..40)
            .flat_map(|seed| system.generate(seed, INTENSITY_NORMAL).plan)
            .filter(|it| it.fault.kind() == FaultKind::SplitWrites);
        assert!(expected.contains(&splits.count()), "{text}");
    }
}

#[test]
fn clean_restart_comes_as_soon_as_the_servers_have_started() {
    for (setup, warmup_ms) in [("", 2_000), ("[setup]\ncommand = 'true'", 1)] {
        let Some((system, _)) = system("clean-restart", &format!("{IDLE}count = 3\n{setup}"))
        else {
            return;
        };
        let is_stop = |it: &&PlannedFault| it.at_ms == 0 && it.fault.kind() == FaultKind::Terminate;
        let scenarios = (0..50).map(|seed| system.generate(seed, INTENSITY_NORMAL));
        let chosen =
            Vec::from_iter(scenarios.filter(|it| it.plan.iter().filter(is_stop).count() == 3));
        assert!(chosen.len() >= 5);
        assert!(chosen.iter().all(|it| it.phases.warmup_ms == warmup_ms));
    }
}

#[test]
fn clocks_jump_early_in_runs_without_kills() {
    let text = format!("phases.faults_ms = 8000\n{IDLE}");
    let Some((system, _)) = system("quiet-clocks", &text) else {
        return;
    };
    let is_quiet = |plan: &Vec<PlannedFault>| {
        plan.iter()
            .any(|it| it.fault.kind() == FaultKind::WallJump && it.at_ms <= 2_000)
            && plan
                .iter()
                .all(|it| it.fault.kill_mode().is_none() || it.at_ms > 6_000)
    };
    let plans = (0..100).map(|seed| system.generate(seed, INTENSITY_NORMAL).plan);
    let count = plans.filter(is_quiet).count();
    assert!(count >= 8, "{count}");
}
