//! Tests of a sweep's HTML page.

use super::*;
use crate::results::{Sweep, SweepRun, Variant};
use crate::rundir::{AssertionCounts, AssertionKind, EventCounts, ExcusedStop, Verdict};
use crate::sweep::Tally;
use crate::testing::{Directory, HOSTILE, Records, counted_run, sweep_run};
use tempfile::TempDir;

/// Summarises `runs` as a sweep of the seeds 10 to 14 that checks the properties A, B and C.
fn summary(runs: impl IntoIterator<Item = SweepRun>) -> SweepSummary {
    let mut sweep = Sweep::new(format!("sim sweep {HOSTILE}"), "abc", (10, 15), (0, 1));
    sweep.properties = ["A", "B", "C"].map(String::from).into();
    sweep.probes = vec![format!("missed {HOSTILE}")];
    let mut tally = Tally::default();
    let part = tally.expect(&sweep, 0..1, Path::new("runs"));
    for run in runs {
        tally.add(part, run);
    }
    tally.summary()
}

fn failing(seed: u64, property: &str) -> SweepRun {
    sweep_run(seed, Verdict::invalid(property, vec![HOSTILE.into()]))
}

fn index(runs: impl IntoIterator<Item = SweepRun>) -> String {
    let site = TempDir::new().unwrap();
    fs::read_to_string(write(site.path(), &summary(runs), &Records).unwrap()).unwrap()
}

/// Asserts that the page, with its tags replaced by spaces, contains each phrase.
fn assert_shows(page: &str, phrases: &[&str]) {
    let words: Vec<&str> = page
        .split('<')
        .filter_map(|part| part.split_once('>'))
        .flat_map(|(_, text)| text.split_whitespace())
        .collect();
    let text = words.join(" ");
    for phrase in phrases {
        assert!(text.contains(phrase), "`{phrase}` is not in: {text}");
    }
}

#[test]
fn events_are_summed_and_the_least_disturbed_come_first() {
    let runs = [10, 11].map(|seed| {
        let mut run = sweep_run(seed, Verdict::Valid);
        for (event, occurred, disturbed) in [("ping", 900, 1), ("trunc", 2, 0)] {
            let counts = EventCounts {
                occurred,
                disturbed,
            };
            run.outcome.event_counts.insert(event.into(), counts);
        }
        run
    });
    assert_shows(&index(runs), &["Occurred Disturbed trunc 4 0 ping 1800 2"]);
}

#[test]
fn failures_are_discovered_in_seed_order() {
    let mut runs = [
        failing(14, "A"),
        failing(13, "B"),
        failing(11, "A"),
        sweep_run(10, Verdict::Valid),
    ];
    let page = index(runs.clone());
    assert_shows(
        &page,
        &[
            "2 distinct failures in 4 runs, incomplete",
            "1 run left",
            "2 runs (50.0 %) · first seed 11",
            "replay 11",
            "#1, run 2: A",
            "appeared in run 3 of 4",
            "more seeds may find more",
            "Last new failure seed 13",
        ],
    );
    runs.reverse();
    assert_eq!(index(runs), page);
}

#[test]
fn property_holds_only_in_valid_runs_that_checked_it() {
    let mut valid = sweep_run(10, Verdict::Valid);
    valid.outcome.unchecked = vec!["C".into()];
    let page = index([valid, failing(11, "A"), failing(12, "D")]);
    assert_shows(
        &page,
        &["violated A 2 1 1 violated D 1 0 1 undecided C 0 0 0 held B 1 1 0"],
    );
}

#[test]
fn evaluations_are_summed_and_idle_properties_are_named() {
    let mut failed = counted_run(12, "A", 2, 2);
    failed.outcome.verdict = Verdict::invalid("D", Vec::new());
    let runs = [
        counted_run(10, "A", 7, 1),
        counted_run(11, "B", 0, 5),
        failed,
    ];
    assert_shows(
        &index(runs.clone()),
        &[
            "held A 1 1 0 9 Paused 3 (25.0 %)",
            "never evaluated B 0 0 0 0 Paused 5 (100.0 %)",
            "never evaluated C 0 0 0 0",
        ],
    );
    let valid = summary(runs.into_iter().take(2));
    assert!(
        valid
            .to_string()
            .contains("properties 1 evaluated, 2 never evaluated\n")
    );
    assert_eq!(
        valid,
        serde_json::from_str::<SweepSummary>(&valid.to_json()).unwrap()
    );
}

#[test]
fn simulator_without_counts_reports_no_evaluations() {
    let run = sweep_run(10, Verdict::Valid);
    let summary = summary([run.clone()]);
    for text in [
        run.outcome.to_json(),
        summary.to_json(),
        summary.to_string(),
        index([run]),
    ] {
        assert!(!text.contains("valuat"), "{text}");
    }
}

#[test]
fn assertions_are_counted_in_runs() {
    let mut run = failing(10, "assertion `a`");
    let mut add = |message: &str, kind, [reached, held, violated]: [u64; 3]| {
        let counts = AssertionCounts {
            kind,
            reached,
            held,
            violated,
        };
        run.outcome.assertions.insert(message.into(), counts);
    };
    add("a", AssertionKind::Always, [9, 8, 1]);
    add("b", AssertionKind::Always, [9, 9, 0]);
    add("c", AssertionKind::Always, [0, 0, 0]);
    add("d", AssertionKind::Sometimes, [9, 0, 0]);
    add("e", AssertionKind::Unreachable, [0, 0, 0]);
    let checks = summary([run.clone()]).checks;
    assert_eq!(Vec::from_iter(checks.unmet_assertions()), ["c", "d"]);
    assert_eq!(Vec::from_iter(checks.properties.keys()), ["A", "B", "C"]);
    assert_shows(
        &index([run]),
        &[
            "violated a always 1 0 1",
            "held b always 1 1 0",
            "never reached c always 0 0 0",
            "never held d sometimes 1 0 0",
            "not reached e unreachable",
        ],
    );
}

#[test]
fn early_failure_does_not_suggest_more_seeds() {
    let page = index([failing(10, "A"), failing(11, "A")]);
    assert_shows(&page, &["found no new failure"]);
}

#[test]
fn backticks_stay() {
    assert_shows(
        &index([failing(10, "lacks /a`b`")]),
        &["invalid lacks /a`b`"],
    );
}

#[test]
fn violated_property_has_been_evaluated() {
    let runs = [
        counted_run(10, "A", 7, 1),
        failing(11, "B"),
        failing(12, "D"),
    ];
    assert_shows(&index(runs), &["violated B 1 0 1 1 violated D 1 0 1 1"]);
}

#[test]
fn page_of_a_later_seed_has_its_own_commands() {
    let dir = Directory::new();
    let site = TempDir::new().unwrap();
    let runs = [(10, Path::new("deleted")), (11, dir.path())].map(|(seed, dir)| SweepRun {
        dir: Some(dir.display().to_string()),
        replay: format!("sim --seed {seed}"),
        ..failing(seed, "A")
    });
    write(site.path(), &summary(runs), &Records).unwrap();
    let page = fs::read_to_string(site.path().join("failure-1.html")).unwrap();
    assert_shows(&page, &["sim --seed 11", "sim shrink --seed 11"]);
    assert!(!page.contains("--seed 10"));
}

fn measured(seed: u64, scenario: &str, expired_sessions: u64, verdict: Verdict) -> SweepRun {
    let mut run = sweep_run(seed, verdict);
    run.scenario = Some(scenario.into());
    let totals = &mut run.outcome.clients.insert(Default::default()).totals;
    totals.expired_sessions = expired_sessions;
    run
}

#[test]
fn figures_of_the_clients_are_listed() {
    let runs = [(10, 1), (11, 7), (12, 2)]
        .map(|(seed, expired)| measured(seed, "cut.toml", expired, Verdict::Valid));
    assert_shows(&index(runs), &["cut.toml median 2 worst 7 (seed 11)"]);
}

#[test]
fn each_value_has_a_row_in_the_order_of_the_command_line() {
    let mut sweep = Sweep::new("sim sweep".into(), "abc", (10, 13), (0, 1));
    for value in ["4", "10", HOSTILE] {
        sweep.scenarios.insert(value.into(), String::new());
        sweep.variants.push(Variant {
            name: value.into(),
            file: Some(HOSTILE.into()),
            key: HOSTILE.into(),
            value: value.into(),
        });
    }
    let mut tally = Tally::default();
    let part = tally.expect(&sweep, 0..1, Path::new("runs"));
    for run in [
        measured(10, "10", 0, Verdict::Valid),
        measured(11, "10", 0, Verdict::default()),
        measured(10, "4", 3, Verdict::invalid("Expectation", Vec::new())),
        measured(11, "4", 0, Verdict::Valid),
        measured(12, "4", 0, Verdict::Valid),
    ] {
        tally.add(part, run);
    }
    let summary = tally.summary();
    let text = Vec::from_iter(summary.to_string().split_whitespace()).join(" ");
    let rows = "4 2 of 3 0 / 3 0 / 0 10 1 of 2, 1 undecided 0 / 0 0 / 0 <script>";
    assert!(text.contains(rows), "{text}");
    let page = index::page(&summary, &[], &Records);
    assert_shows(&page, &["4 2 of 3 median 0 worst 3 (seed 10)", "0 of 0"]);
    assert!(!page.contains("<script"), "{page}");
}

#[test]
fn all_texts_are_escaped() {
    let mut run = failing(10, HOSTILE);
    run.replay = HOSTILE.into();
    run.dir = Some(HOSTILE.into());
    run.save_error = Some(HOSTILE.into());
    run.coverage = vec![HOSTILE.into()];
    let outcome = &mut run.outcome;
    outcome.known = Some(HOSTILE.into());
    outcome.faults.insert(HOSTILE.into(), 1);
    outcome
        .assertions
        .insert(HOSTILE.into(), AssertionCounts::new(AssertionKind::Always));
    outcome.excused = vec![ExcusedStop {
        what: HOSTILE.into(),
        output: HOSTILE.into(),
    }];
    let page = index([run]);
    assert!(!page.contains("<script"), "{page}");
    assert_eq!(page.matches(&html::escape(HOSTILE)).count(), 19);
}

#[test]
fn only_generated_pages_are_replaced() {
    let dir = Directory::new();
    let mut run = failing(10, "A");
    run.dir = Some(dir.path().display().to_string());
    let failed = summary([run]);
    let site = TempDir::new().unwrap();
    let site = site.path();
    let text = |name| fs::read_to_string(site.join(name)).unwrap();
    write(site, &failed, &Records).unwrap();
    assert!(text(INDEX).contains("href=\"failure-1.html\""));
    assert!(text("failure-1.html").contains("href=\"index.html\""));

    fs::copy(site.join("failure-1.html"), site.join("saved-1.html")).unwrap();
    fs::write(site.join("failure-2.html"), "mine").unwrap();
    write(site, &summary([]), &Records).unwrap();
    assert!(!site.join("failure-1.html").exists());
    assert!(site.join("saved-1.html").exists() && site.join("failure-2.html").exists());

    for name in ["failure-1.html", INDEX] {
        let mine = "mine".repeat(100);
        fs::write(site.join(name), &mine).unwrap();
        let error = write(site, &failed, &Records).unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
        assert_eq!(text(name), mine);
        fs::remove_file(site.join(name)).unwrap();
    }
}
