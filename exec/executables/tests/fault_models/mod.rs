//! The faults that a system file excludes or requests.

use super::{IDLE, run, system};
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::System;
use gamekeeper_runner::plan::FaultKind;
use gamekeeper_runner::scenario::{INTENSITY_NORMAL, ScenarioFile};
use std::collections::BTreeSet;

#[test]
fn no_generated_fault_has_a_skipped_mode() {
    for skipped in ["", "'power-cut'", "'crash'", "'crash', 'power-cut'"] {
        let text = format!(
            "skip_faults = [{skipped}]
            extra_faults = ['fsync-error', 'read-error', 'bit-rot', 'corrupt-files']
            {IDLE}count = 3
            [[action]]
            name = 'restart'
            steps = [{{ stop = 'target' }}, {{ start = 'target' }}]"
        );
        let Some((system, _)) = system("modes", &text) else {
            return;
        };
        let scenarios = (0..100).map(|seed| system.generate(seed, INTENSITY_NORMAL).to_toml());
        let all = String::from_iter(scenarios);
        assert_eq!(all.contains("power-cut"), !skipped.contains("power-cut"));
        assert_eq!(all.contains("\"crash\""), !skipped.contains("crash"));
    }
}

#[test]
fn scenario_with_a_skipped_mode_is_rejected() {
    let text = format!("skip_faults = ['power-cut']\n{IDLE}");
    let Some((system, _)) = system("skipped-mode", &text) else {
        return;
    };
    for text in [
        "plan = [{ at_ms = 0, fault = { kind = 'kill-all', mode = 'power-cut' } }]",
        "plan = [{ at_ms = 0, for_ms = 9, fault = { kind = 'zeroed-append', target = 'leader' } }]",
        "site_faults = [{ server = 1, at = 'end', fault = { power-cut = 'all-lost' } }]",
    ] {
        let file = ScenarioFile::parse(text).unwrap();
        let error = file.resolve(&system, None, None).unwrap_err().to_string();
        assert!(error.contains("`power-cut` in `skip_faults`"), "{error}");
    }
}

#[test]
fn end_of_the_faults_awaits_a_clean_stop_if_crashes_are_skipped() {
    let text = r#"skip_faults = ['crash', 'power-cut']
        phases = { warmup_ms = 500, faults_ms = 1000, recovery_ms = 500 }
        [[server]]
        command = "mkdir lock || exit; trap 'sleep 2; rmdir lock; exit' TERM; sleep 99 & wait"
        "#;
    let Some((system, _)) = system("slow-stop", text) else {
        return;
    };
    let plan = "{ at_ms = 900, fault = { kind = 'terminate', target = 'server 1' } }";
    let run = run(&system, plan);
    assert_eq!(run.outcome.verdict, Verdict::Valid, "{}", run.trace);
}

/// Three servers that write four files in a clean stop, without a sync, and verify them at a start.
const VERIFIERS: &str = r#"
phases = { warmup_ms = 500, faults_ms = 6000, recovery_ms = 500 }
[[server]]
count = 3
command = """
data=0123456789 short=0 flipped=0
for file in *.db; do
    [ -e $file ] || continue
    read -r text < $file
    if [ $(wc -c < $file) -lt 10 ]; then short=$((short + 1))
    elif [ "$text" != $data ]; then flipped=$((flipped + 1)); fi
done
[ $short$flipped = 00 ] || { echo "short=$short flipped=$flipped $(cat small)"; exit 1; }
trap 'for n in 1 2 3 4; do printf $data > $n.db; done; echo intact > small; exit' TERM
sleep 1000 & wait"""
"#;

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored corruption_follows_a_clean_stop_lasts_and_spares_a_majority"]
fn corruption_follows_a_clean_stop_lasts_and_spares_a_majority() {
    let Some((system, _)) = system("corrupt-files", VERIFIERS) else {
        return;
    };
    for (fields, expected) in [
        ("by = 'truncation'", "short=2 flipped=0 intact"),
        (
            "by = 'bit-flip', permille = 1000",
            "short=0 flipped=4 intact",
        ),
    ] {
        let plan = format!(
            "{{ at_ms = 0, fault = {{ kind = 'corrupt-files', target = 'server 1', min_bytes = 10, {fields} }} }},
            {{ at_ms = 0, fault = {{ kind = 'corrupt-files', target = 'server 2' }} }},
            {{ at_ms = 0, fault = {{ kind = 'replace-disk', target = 'server 3' }} }},
            {{ at_ms = 3000, fault = {{ kind = 'kill-all', mode = 'power-cut' }} }}"
        );
        let run = run(&system, &plan);
        let trace = &run.trace;
        assert_eq!(run.outcome.verdict, Verdict::Valid, "{trace}");
        let (_, after_faults) = trace.split_once("all faults end").unwrap();
        assert!(after_faults.contains(expected), "{trace}");
        assert_eq!(run.outcome.faults["corrupt-files"], 1);
        assert!(!run.outcome.faults.contains_key("replace-disk"));
    }
}

#[test]
fn generated_corruption_is_frequent_and_stays_on_one_server() {
    let text = format!("extra_faults = ['bit-rot', 'corrupt-files']\n{IDLE}count = 3");
    let Some((system, _)) = system("corrupt-plans", &text) else {
        return;
    };
    let mut count = 0;
    for seed in 0..200 {
        let mut victims = BTreeSet::new();
        for planned in system.generate(seed, INTENSITY_NORMAL).plan {
            let kind = planned.fault.kind();
            if matches!(kind, FaultKind::BitRot | FaultKind::CorruptFiles) {
                victims.extend(planned.fault.targets());
            }
            count += u32::from(kind == FaultKind::CorruptFiles);
        }
        assert!(victims.len() <= 1, "seed {seed}: {victims:?}");
    }
    assert!((100..140).contains(&count), "{count}");
}
