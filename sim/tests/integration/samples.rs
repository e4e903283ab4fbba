//! Opens the run directories, results and scenario files that earlier commits have written. See
//! `samples/README.md`.

use gamekeeper_runner::scenario::add_defaults;
use gamekeeper_runner::toml::{self, Table, Value};
use gamekeeper_runner::{Keep, System};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::{Scenario, ScenarioFile};
use serde_json::json;
use std::fs;
use std::process::Command;
use tempfile::TempDir;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../samples");
/// The commits whose run directories and results have version 2.
const VERSION_2: [&str; 2] = ["5e427036", "c0a5cd42"];
const COMMITS: [&str; 3] = ["ef6d2cd5", VERSION_2[0], VERSION_2[1]];

/// Runs `sim` in `dir`, with `@` for the directory of the samples. Returns all that it has printed.
fn sim(dir: &TempDir, args: &str, codes: &[i32]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .current_dir(dir)
        .args(args.split(' ').map(|word| word.replace('@', SAMPLES)))
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let code = output.status.code().unwrap();
    assert!(codes.contains(&code), "{args}: {code}: {printed}");
    printed
}

fn parse_first_line(text: &str) -> serde_json::Value {
    serde_json::from_str(text.lines().next().unwrap()).unwrap()
}

fn read(name: &str) -> String {
    fs::read_to_string(format!("{SAMPLES}/{name}")).unwrap()
}

fn read_failing_scenario(commit: &str) -> String {
    read(&format!("{commit}/sim/seed-1-rollback/scenario.toml"))
}

fn read_saved(text: &str) -> Scenario {
    Scenario::from_toml(&Gamekeeper::default(), text).unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn report_has_the_stored_outcome_and_events() {
    let dir = TempDir::new().unwrap();
    let failures = COMMITS.map(|commit| (commit, "seed-1-rollback", 2_500_000_000_u64));
    let valid = ["ef6d2cd5", "c0a5cd42"].map(|commit| (commit, "valid", 800_000_000));
    for (commit, name, faults_ns) in failures.into_iter().chain(valid) {
        let run = format!("{commit}/sim/{name}");
        let report = parse_first_line(&sim(&dir, &format!("report @/{run} --json"), &[0]));
        let stored = parse_first_line(&read(&format!("{run}/outcome.json")));
        for (key, value) in stored.as_object().unwrap() {
            let key = match key.as_str() {
                "chaos_ns" => "faults_ns",
                "program" => "binary",
                key => key,
            };
            assert_eq!(report["outcome"][key], *value, "{run}: {key}");
        }
        assert_eq!(report["outcome"]["faults_ns"], faults_ns, "{run}");
        assert!(report["commit"].as_str().unwrap().starts_with(commit));
        let events = sim(&dir, &format!("report @/{run} --from 0"), &[0]);
        for text in ["recovered: disk empty", "voters", "leads epoch 1", "xid 1"] {
            assert!(events.contains(text), "{run}: {text}: {events}");
        }
    }
}

#[test]
fn results_are_merged_with_the_pages_of_their_failures() {
    for commit in COMMITS {
        let dir = TempDir::new().unwrap();
        let merge = format!("merge @/{commit}/sim --json --out site");
        let summary = parse_first_line(&sim(&dir, &merge, &[1]));
        assert_eq!(summary["verdicts"], json!({"invalid": 1, "valid": 1}));
        assert_eq!(summary["not_run"], json!({}), "{commit}");
        let outcome = read(&format!("{commit}/sim/seed-1-rollback/outcome.json"));
        let records = &parse_first_line(&outcome)["records"];
        assert_eq!(summary["failures"][0]["records"], *records, "{commit}");
        let pages = fs::read_dir(dir.path().join("site")).unwrap().flatten();
        let pages = pages.filter(|page| page.path().extension() == Some("html".as_ref()));
        assert_eq!(pages.count(), 2, "{commit}");
    }
}

#[test]
fn results_with_varied_values_keep_their_table_and_their_commands() {
    let dir = TempDir::new().unwrap();
    let printed = sim(&dir, "merge @/091cc865/sim", &[1]);
    let printed = Vec::from_iter(printed.split_whitespace()).join(" ");
    let rows = r#""rollback" 0 of 1 1.178 s / 1.178 s 0 / 0 1 / 1 "pause" 1 of 1 1.371 s"#;
    assert!(printed.contains(rows), "{printed}");
    let report = "report @/091cc865/sim/seed-1-rollback-rollback --out page.html";
    sim(&dir, report, &[0]);
    let page = fs::read_to_string(dir.path().join("page.html")).unwrap();
    for text in [
        "seed 1 of rollback.toml with plan[0].fault.kind=",
        "--seed 1 --scenario inputs/scenarios/rollback.toml --set ",
    ] {
        assert!(page.contains(text), "{text}");
    }
}

#[test]
fn diff_pairs_the_runs_of_all_versions() {
    let dir = TempDir::new().unwrap();
    for (commit, changed) in COMMITS.into_iter().zip([2, 2, 0]) {
        let diff = format!("diff @/{commit}/sim @/c0a5cd42/sim --json");
        let difference = parse_first_line(&sim(&dir, &diff, &[changed.min(1)]));
        assert_eq!(difference["in_both"], 2, "{commit}");
        let replays = difference["changed"].as_array().unwrap();
        assert_eq!(replays.len(), changed as usize, "{commit}");
    }
}

#[test]
fn version_2_is_replayed_and_version_1_says_why_not() {
    let dir = TempDir::new().unwrap();
    for commit in VERSION_2 {
        let printed = sim(
            &dir,
            &format!("replay @/{commit}/sim/seed-1-rollback"),
            &[1],
        );
        assert!(printed.contains("faults     rollback 1"), "{printed}");
    }
    for command in ["replay", "shrink", "amplify"] {
        let printed = sim(&dir, &format!("{command} @/ef6d2cd5/sim/valid"), &[2]);
        assert!(printed.contains("opens only in `report`"), "{printed}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored version_2_is_shrunk_and_amplified"]
fn version_2_is_shrunk_and_amplified() {
    let dir = TempDir::new().unwrap();
    let run = "@/5e427036/sim/seed-1-rollback";
    sim(
        &dir,
        &format!("shrink {run} --runs 2 --out small.toml"),
        &[0],
    );
    sim(&dir, "--scenario small.toml --verdict-only", &[1]);
    sim(&dir, &format!("amplify {run} --budget 1s"), &[0, 3]);
}

/// Lists the keys of `whole` that `part` lacks.
fn find_missing(path: &str, whole: &Value, part: Option<&Value>) -> Vec<String> {
    match (whole, part) {
        (Value::Table(table), _) => Vec::from_iter(table.iter().flat_map(|(key, value)| {
            let part = part.and_then(|part| part.get(key));
            find_missing(&format!("{path}.{key}"), value, part)
        })),
        (_, None) => vec![path.into()],
        (Value::Array(list), Some(part)) => Vec::from_iter(
            list.iter()
                .enumerate()
                .flat_map(|(index, value)| find_missing(path, value, part.get(index))),
        ),
        _ => Vec::new(),
    }
}

#[test]
fn every_new_key_of_a_scenario_has_a_value_for_saved_runs() {
    let remedy = "add each to ADDED_KEYS in sim/src/scenario/saved.rs, with the value that gives the old behaviour";
    let text = read_failing_scenario("c0a5cd42");
    let mut known: Table = toml::from_str(&text).unwrap();
    add_defaults(&mut known, Gamekeeper::ADDED_KEYS);
    let scenario = Scenario::from_toml(&Gamekeeper::default(), &text);
    let scenario = scenario.unwrap_or_else(|error| panic!("{error}; {remedy}"));
    let today = Value::try_from(scenario).unwrap();
    let missing = find_missing("", &today, Some(&known.into()));
    assert!(missing.is_empty(), "{missing:?}; {remedy}");
}

#[test]
fn no_value_of_a_saved_scenario_is_generated() {
    for commit in VERSION_2 {
        let text = read_failing_scenario(commit);
        let scenario = read_saved(&text);
        for seed in 2..12 {
            let text = text.replacen("seed = 1\n", &format!("seed = {seed}\n"), 1);
            let expected = Scenario {
                seed,
                ..scenario.clone()
            };
            assert_eq!(read_saved(&text), expected, "{commit}");
        }
    }
    let text = read_failing_scenario("c0a5cd42");
    let file = ScenarioFile::parse(&text).unwrap();
    let resolved = file.resolve(&Gamekeeper::default(), None, None);
    assert_eq!(resolved, Ok(read_saved(&text)));
}

#[test]
fn oldest_scenario_has_none_of_the_later_features() {
    let scenario = read_saved(&read_failing_scenario("5e427036"));
    let settings = scenario.settings;
    assert!(!settings.capped_backoff && !settings.faults_wait);
    assert!(!scenario.network.silent_half_open);
    assert_eq!(settings.peer_links.bytes_per_s, 0);
    assert_eq!(settings.sizes.transfer_chunks, 1);
    assert_eq!(settings.sizes.close_bytes_max, 512 << 10);
}

#[test]
fn switch_for_the_previous_release_means_all_servers() {
    let text = read_failing_scenario("5e427036")
        .replace("previous_release = false", "previous_release = true")
        .replace("spares = 0", "spares = 1");
    assert_eq!(read_saved(&text).settings.operator.previous_release, [1, 2]);
}

#[test]
fn aimed_faults_become_triggers() {
    let mut saved: Table = toml::from_str(&read_failing_scenario("5e427036")).unwrap();
    let former = toml::toml! {
        profile = ["blips"]
        plan = []
        aimed = [{ after_ms = 30, server = 1, stage = "serving", plan = [
            { at_ms = 5, for_ms = 9, fault = { kind = "pause", target = "server 1" } },
            { at_ms = 9000, for_ms = 9, fault = { kind = "pause", target = "server 1" } },
        ] }]
    };
    saved.extend(former);
    let wait = toml::toml! {
        at_ms = 10
        action = { kind = "wait" }
        aim = { joint = true, crash = true, for_ms = 700 }
    };
    saved["operator"]["plan"] = vec![wait].into();
    let scenario = read_saved(&saved.to_string());
    let plan = scenario.plan.iter().map(|planned| {
        let trigger = planned.trigger.as_ref().unwrap();
        let kind = planned.fault.kind();
        let (at_ms, for_ms) = (planned.at_ms, planned.for_ms);
        let (event, delay_us) = (&trigger.event, trigger.delay_us);
        format!(
            "{at_ms} {event} {:?} +{delay_us} {kind} {for_ms}",
            trigger.server
        )
    });
    let expected = [
        "10 joint-configuration-created None +0 isolate 700",
        "10 joint-configuration-created None +20000 kill 700",
        "30 serving Some(1) +5000 pause 9",
    ];
    assert_eq!(Vec::from_iter(plan), expected);
    assert_eq!(scenario.settings.operator.plan, []);
    let events = Gamekeeper::default().event_kinds();
    for event in [
        "joint-configuration-created",
        "configuration-created",
        "serving",
    ] {
        assert!(events.iter().any(|known| known == event), "{event}");
    }
}

#[test]
fn trigger_for_an_event_that_no_longer_exists_never_fires() {
    let text = read_failing_scenario("c0a5cd42").replace(
        "[plan.fault]\nkind = \"rollback\"",
        "trigger.event = 'former probe'\n[plan.fault]\nkind = 'pause'",
    );
    let run = Gamekeeper::default().run(&read_saved(&text), Keep::Outcome);
    assert_eq!(run.outcome.verdict.name(), "vacuous");
    assert_eq!(run.outcome.triggers[0].fired_ns, None);
}

#[test]
fn scenario_files_of_c0a5cd42_are_valid() {
    let dir = TempDir::new().unwrap();
    let archive = format!("{SAMPLES}/c0a5cd42/scenario-files.tar.gz");
    let mut tar = Command::new("tar");
    let listing = tar.current_dir(&dir).args(["-xvzf", &archive]).output();
    let listing = String::from_utf8(listing.unwrap().stdout).unwrap();
    let names = Vec::from_iter(listing.lines().filter(|name| name.ends_with(".toml")));
    assert_eq!(names.len(), 75);
    for name in names {
        let text = fs::read_to_string(dir.path().join(name)).unwrap();
        let file = ScenarioFile::parse(&text).unwrap();
        if let Err(error) = file.resolve(&Gamekeeper::default(), None, None) {
            panic!("{name}: {error}");
        }
    }
}
