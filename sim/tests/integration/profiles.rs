//! Tests that scenario files and features combine as the files say.

use gamekeeper_runner::System;
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::{
    Feature, INTENSITY_NORMAL, Kind, Scenario, ScenarioError, ScenarioFile,
};
use gamekeeper_testing::size;
use serde_json::Value;
use strum::VariantArray;

/// The features that the servers or the conductor read during a run.
const READ_AT_RUN_TIME: [Feature; 4] = [
    Feature::LeaderDoesNotServe,
    Feature::ReadErrors,
    Feature::WideCorruption,
    Feature::UnmountedLogs,
];

fn resolve(text: &str, seed: u64) -> Result<Scenario, ScenarioError> {
    ScenarioFile::parse(text)?.resolve(&Gamekeeper::default(), Some(seed), None)
}

fn scenarios(text: &str, seeds: u64) -> Vec<Scenario> {
    let complete = |seed| resolve(text, seed).unwrap_or_else(|e| panic!("{text}, {seed}: {e}"));
    (0..seeds).map(complete).collect()
}

#[test]
fn every_feature_changes_a_file_that_names_only_it() {
    // This feature sets no value. Unlike an empty profile, it has the timeouts raised like the others.
    let fixed = "operator.plan = []";
    let controls = scenarios(&format!("profile = ['leader-does-not-serve']\n{fixed}"), 4);
    for feature in Feature::VARIANTS {
        let text = format!("profile = ['{feature}']");
        for alone in scenarios(&text, 4) {
            assert_eq!(alone.settings.profile, [*feature]);
        }
        let all = scenarios(&format!("{text}\n{fixed}"), 4);
        for (mut named, control) in all.into_iter().zip(&controls) {
            named.settings.profile = control.settings.profile.clone();
            assert!(
                named != *control || READ_AT_RUN_TIME.contains(feature),
                "{feature}"
            );
        }
    }
}

#[test]
fn named_feature_takes_effect_with_every_seed() {
    let check = |text: &str, has_effect: fn(&Scenario) -> bool| {
        assert!(scenarios(text, 20).iter().all(has_effect), "{text}");
    };
    let has_wan = |s: &Scenario| s.network.links.iter().any(|link| link.round_trip_ms >= 10);
    check("profile = ['wan']", has_wan);
    check(
        "profile = ['wan']\ncluster = { voters = 2, observers = 0 }\nplan = []",
        has_wan,
    );
    check("profile = ['wan']\nkind = 'episode'", has_wan);
    check("profile = ['single-server']", |s| s.cluster.servers() == 1);
    let every_table = "profile = ['wan']\ncluster.voters = 3\ntiming.restart_ms = 100\nplan = []
        sizes.snapshots_kept = 3\nnetwork.notice_ms_max = 9\ndisk.write.base_us = 9
        phases.faults_ms = 9\nworkloads = [{}]";
    check(every_table, has_wan);
    check("profile = ['short-tick']", |s| {
        s.settings.timing.tick_ms <= 100
    });
    check("profile = ['long-tick']\nphases.recovery_ms = 9000", |s| {
        s.settings.timing.tick_ms >= 500
    });
    check("profile = ['absence']", |s| s.cluster.voters == 5);
    check("profile = ['lag']", |s| s.cluster.voters > 1);
    check("profile = ['early-faults']", |s| s.phases.warmup_ms == 1);
    check(
        "profile = ['slow-fsync']\ntiming.session_timeout_ms = 4000",
        |s| s.disk.sync.base_us >= 20_000,
    );
}

#[test]
fn conflict_is_rejected_with_both_names() {
    for (feature, key, value) in [
        ("wan", "network.links", "[]"),
        ("wan", "cluster.voters", "1"),
        ("slow-fsync", "disk.sync.base_us", "100"),
        ("slow-fsync", "timing.session_timeout_ms", "300"),
        ("slow-fsync", "timing.tick_ms", "10"),
        ("read-only-mode", "workloads", "[{}]"),
        ("early-faults", "plan", "[]"),
        ("short-tick", "timing.sync_limit", "1"),
        ("short-tick", "timing.tick_ms", "2000"),
        ("production", "sizes.segment_bytes", "1000"),
        ("single-server", "cluster.voters", "5"),
        ("restarts", "plan", "[]"),
        ("restarts", "intensity_permille", "0"),
        ("restarts", "phases.faults_ms", "1"),
        ("bursts", "workloads", "[{}]"),
        ("bursts", "kind", "'episode'"),
        ("leader-does-not-serve", "operator.recover", "true"),
    ] {
        for seed in 0..2 {
            let text = format!("profile = ['{feature}']\n{key} = {value}");
            let error = resolve(&text, seed).expect_err(&text).to_string();
            assert!(error.contains(feature) && error.contains(key), "{error}");
        }
    }
    for pair in [["short-tick", "long-tick"], ["absence", "single-server"]] {
        let error = resolve(&format!("profile = {pair:?}"), 0).unwrap_err();
        assert!(
            pair.iter()
                .all(|feature| error.to_string().contains(feature)),
            "{error}"
        );
    }
}

/// Lists the numbers and flags of a scenario with their keys.
fn leaves(prefix: &str, table: &Value) -> Vec<(String, Value)> {
    let entries = table.as_object().into_iter().flatten();
    let of_entry = |(name, value): (&String, &Value)| match value {
        Value::Number(_) | Value::Bool(_) => vec![(format!("{prefix}{name}"), value.clone())],
        _ => leaves(&format!("{prefix}{name}."), value),
    };
    entries.flat_map(of_entry).collect()
}

#[test]
fn any_single_key_keeps_its_value_and_gets_generated_features() {
    let mut example = resolve("profile = []\nplan = []", 1).unwrap();
    // These two must hold what the other sizes allow.
    example.settings.sizes.link_backlog_bytes_max = 16 << 20;
    example.settings.sizes.client_backlog_bytes_max = 16 << 20;
    let keys_of = |scenario: &Scenario| leaves("", &serde_json::to_value(scenario).unwrap());
    for leaf in keys_of(&example).iter().filter(|(key, _)| key != "seed") {
        let line = format!("{} = {}", leaf.0, leaf.1);
        let all = scenarios(&line, size(6, 12));
        assert!(
            all.iter().all(|scenario| keys_of(scenario).contains(leaf)),
            "{line}"
        );
        assert!(
            all.iter()
                .any(|scenario| !scenario.settings.profile.is_empty()),
            "{line}"
        );
    }
}

#[test]
fn fixed_cluster_gets_everything_else_generated() {
    let all = scenarios("cluster.voters = 5", 100);
    let count = |is_counted: fn(&&Scenario) -> bool| all.iter().filter(is_counted).count();
    assert!(count(|scenario| !scenario.settings.profile.is_empty()) >= 70);
    assert!(count(|scenario| scenario.settings.kind == Kind::Episode) >= 30);
    assert!(count(|scenario| !scenario.settings.operator.plan.is_empty()) >= 30);
    assert_eq!(count(|scenario| scenario.cluster.voters == 5), 100);
}

#[test]
fn explicit_plan_gets_no_generated_faults_incidents_or_actions() {
    for more in ["", "kind = 'episode'", "operator.reconfig_enabled = true"] {
        for scenario in scenarios(&format!("plan = []\n{more}"), 60) {
            let settings = &scenario.settings;
            assert!(scenario.plan.is_empty());
            assert!(!scenario.phases.has_bare_quorum());
            assert!(
                !READ_AT_RUN_TIME[1..]
                    .iter()
                    .any(|feature| settings.has(*feature))
            );
            assert!(
                !settings.operator.to_string().contains("operator"),
                "{scenario}"
            );
        }
    }
}

#[test]
fn saved_scenario_keeps_its_profile_and_rejects_a_further_feature() {
    let system = Gamekeeper::default();
    let saved = (0..)
        .map(|seed| system.generate(seed, INTENSITY_NORMAL))
        .find(|scenario| scenario.settings.profile == [Feature::Restarts])
        .unwrap();
    let text = saved.to_toml();
    assert_eq!(resolve(&text, saved.seed), Ok(saved));
    let edited = text.replace("profile = [", "profile = [\"wan\", ");
    let error = resolve(&edited, 0).unwrap_err().to_string();
    assert!(
        error.contains("`network.links`: conflicts with `wan`"),
        "{error}"
    );
}

#[test]
fn unknown_probe_is_rejected_with_similar_names() {
    let error = resolve("probes = ['snapshot from a leader']", 0).unwrap_err();
    assert!(
        error.to_string().contains("try `snapshot from the leader`"),
        "{error}"
    );
}
