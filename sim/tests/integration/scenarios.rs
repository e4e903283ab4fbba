//! Tests of scenario files and shrinking with Gamekeeper's settings.

use gamekeeper_reports::rundir::Outcome;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::System;
use gamekeeper_runner::plan::{Direction, Fault, FaultKind, KillMode, Target};
use gamekeeper_runner::scenario::Link;
use gamekeeper_runner::shrink::{Limit, RUNS_MAX, Shrunk, shrink};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::{
    Feature, INTENSITY_NORMAL, Kind, Scenario, ScenarioError, ScenarioFile, Settings, Workload,
};
use gamekeeper_testing::size;
use std::collections::BTreeMap;

fn generate(seed: u64, intensity_permille: u32) -> Scenario {
    Gamekeeper::default().generate(seed, intensity_permille)
}

fn resolve(text: &str, seed: Option<u64>) -> Result<Scenario, ScenarioError> {
    ScenarioFile::parse(text)?.resolve(&Gamekeeper::default(), seed, None)
}

fn complete(text: &str) -> Result<Scenario, ScenarioError> {
    resolve(text, Some(7))
}

#[test]
fn scenario_round_trips_through_a_file() {
    for seed in (0..size(10, 300)).chain([u64::MAX]) {
        let mut generated = generate(seed, INTENSITY_NORMAL);
        if generated.cluster.servers() >= 3 {
            generated.network.links = vec![Link {
                servers: vec![1],
                to: vec![2, 3],
                round_trip_ms: 0,
            }];
            generated.settings.workloads[0].servers = vec![2, 1];
        }
        let text = generated.to_toml();
        let read = Scenario::from_toml(&Gamekeeper::default(), &text);
        assert_eq!(read.as_ref(), Ok(&generated), "{text}");
        assert_eq!(resolve(&text, Some(seed)), Ok(generated), "{text}");
    }
}

/// If an empty file changed anything, `sim --seed` and a sweep would run different scenarios.
#[test]
fn an_empty_file_changes_nothing() {
    for seed in 0..size(50, 2000) {
        let generated = generate(seed, INTENSITY_NORMAL);
        assert_eq!(resolve("", Some(seed)), Ok(generated), "{seed}");
    }
}

#[test]
fn scenario_file_overrides_only_the_values_that_it_sets() {
    let generated = Gamekeeper::default().sample(7);
    let fixed = complete("profile = []\n[cluster]\nvoters = 5\nobservers = 2\n").unwrap();
    assert_eq!((fixed.cluster.voters, fixed.cluster.observers), (5, 2));
    assert_eq!(fixed.settings.sizes, generated.settings.sizes);
    assert_eq!(fixed.settings.workloads, generated.settings.workloads);
}

#[test]
fn partial_file_is_completed() {
    let fixed = complete("[[workloads]]\n[[workloads]]\nthink_ms_min = 5000").unwrap();
    assert_eq!(fixed.settings.workloads[0], Workload::default());
    assert_eq!(fixed.settings.workloads[1].think_ms_max, 5000);
    let plan = "plan = [{ at_ms = 90000, for_ms = 10, fault = { kind = 'kill-all' } }]";
    assert_eq!(complete(plan).unwrap().phases.faults_ms, 90_010);
    for (text, tick_ms) in [
        ("session_timeout_ms = 320", 160),
        ("session_timeout_ms = 9000", 0),
    ] {
        let scenario = complete(&format!("[timing]\n{text}")).unwrap();
        let timing = scenario.settings.timing;
        assert!(timing.tick_ms >= tick_ms && timing.tick_ms * 2 <= timing.session_timeout_ms);
    }
    let far = "[[network.links]]\nservers = [1]\nround_trip_ms = 500";
    let timing = complete(far).unwrap().settings.timing;
    assert!(timing.tick_ms * timing.sync_limit >= 1000, "{timing:?}");
}

#[test]
fn open_timeouts_meet_the_timing_conditions_of_the_links_in_a_file() {
    let text = "profile = []
        cluster = { voters = 3, observers = 0 }
        timing.tick_ms = 200
        network.links = [{ servers = [1], round_trip_ms = 200 }]";
    for seed in 0..20 {
        let timing = resolve(text, Some(seed)).unwrap().settings.timing;
        // Condition 2 of `docs/operating/sizing.md`: four ping intervals and eight round trips.
        let needed_ms = 4 * 66 + 8 * 200;
        assert!(
            timing.tick_ms * timing.sync_limit >= needed_ms,
            "{timing:?}"
        );
    }
}

#[test]
fn most_specific_link_applies_in_any_order() {
    let cluster = "cluster = { voters = 3, observers = 1 }\n";
    let all = "[[network.links]]\nservers = [1, 4]\nround_trip_ms = 35\n";
    let one = "[[network.links]]\nservers = [4]\nround_trip_ms = 80\n";
    for links in [format!("{all}{one}"), format!("{one}{all}")] {
        let network = complete(&format!("{cluster}{links}")).unwrap().network;
        assert_eq!(network.round_trip_ms(Some(2), Some(4)), 80);
        assert_eq!(network.round_trip_ms(Some(1), Some(2)), 35);
    }
    let other = one.replace("80", "90");
    assert!(complete(&format!("{cluster}{one}{other}")).is_err());
}

#[test]
fn all_errors_are_reported_with_their_lines() {
    let found = complete(
        "[cluster]
votrs = 3
voters = 3
observers = 0
[sizes]
read_bytes = -1
drain_limit = 0
[[workloads]]
clients = 'many'
keys = 0
[[plan]]
at_ms = 5
fault = { kind = 'flood', target = 'leader' }
[[plan]]
at_ms = 5
for_ms = 7
fault = { kind = 'isolate', target = 'boss', direction = 'up' }
[[plan]]
at_ms = 5
for_ms = 1
fault = { kind = 'pause', target = 'follower 7' }
[[plan]]
fault.kind = 'pause'
fault.target = 'server 4'
",
    );
    let found = found.unwrap_err().lines().to_vec();
    let expected = [
        "line 2: `cluster.votrs`: unknown key, expected one of `observers`, `spares`, `voters`",
        "line 6: `sizes.read_bytes`: must be a non-negative integer, not integer `-1`",
        "line 7: `sizes.drain_limit`: must be 1 to 1048576, not 0",
        "line 9: `workloads[0].clients`: must be a non-negative integer, not string \"many\"",
        "line 10: `workloads[0].keys`: must be 1 to 10000, not 0",
        "line 13: `plan[0].fault.kind`: must be one of",
        "line 17: `plan[1].fault.direction`: must be one of `both`, `out`, `in`, not `up`",
        "line 17: `plan[1].fault.target`: `boss` is not a target",
        "line 21: `plan[2].fault`: there is no follower 7; `cluster` has 3 servers",
        "line 22: `plan[3]`: `at_ms` is missing",
    ];
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (line, start) in found.iter().zip(expected) {
        assert!(line.starts_with(start), "{line}");
    }
}

#[test]
fn conflicting_values_are_rejected_with_the_reason() {
    for (text, reason) in [
        ("[timing]\nsession_timeout_ms = 1", "2 ticks"),
        ("[timing]\ntick_ms = 20\nsync_limit = 2", "drops a follower"),
        (
            "[disk.sync]\nbase_us = 1500000",
            "a follower responds after",
        ),
        (
            "timing.tick_ms = 20\nnetwork.links = [{ servers = [1], round_trip_ms = 200 }]",
            "servers grant 20 ticks",
        ),
        ("[phases]\nrecovery_ms = 10", "an election and a write"),
        (
            "plan = [{ at_ms = 1, fault = { kind = 'partition-ring' } }]",
            "`for_ms`",
        ),
        (
            "plan = [{ at_ms = 1, fault = { kind = 'kill', target = 'server 4' } }]",
            "server 4",
        ),
        ("workloads = [{ servers = [0] }]", "no server 0"),
        (
            "phases = { faults_ms = 9 }\nplan = [{ at_ms = 9, fault = { kind = 'kill-all' } }]",
            "must be below 9",
        ),
        (
            "plan = [{ at_ms = 1, fault = { kind = 'wall-jump', target = 'leader', by_ms = 0 } }]",
            "must not be 0",
        ),
        (
            "network = { links = [{ servers = [1], to = [1], round_trip_ms = 9 }] }",
            "server 1 is named twice",
        ),
    ] {
        for seed in 0..size(2, 20) {
            let error = resolve(text, Some(seed)).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains('\n'), "{error}");
        }
    }
}

#[test]
fn wrong_type_and_range_are_one_line_with_the_key() {
    for (text, word) in [
        ("cluster = 3", "cluster"),
        ("[timing]\ntick_ms = 'soon'", "tick_ms"),
        ("[cluster]\nvoters = 0", "voters"),
        ("[cluster]\nvoters = -1", "-1"),
        ("workloads = []", "workloads"),
        ("x = = 3", "line 1"),
        ("seed = -4", "seed"),
        ("seed = 'x'", "seed"),
    ] {
        let error = resolve(text, None).unwrap_err().to_string();
        assert!(error.contains(word) && !error.contains('\n'), "{error}");
    }
}

fn invalid(property: &str, record: &str) -> Verdict {
    Verdict::invalid(property, vec![record.into()])
}

/// Fails with P5 while a kill and an isolation are planned, and with P6 when only the kill is
/// left.
fn verdict(scenario: &Scenario) -> Verdict {
    let has = |kind| scenario.plan.iter().any(|f| f.fault.kind() == kind);
    match (
        has(FaultKind::Kill),
        has(FaultKind::Isolate),
        scenario.phases.faults_ms,
    ) {
        (true, true, 3000..) => invalid("P5", &format!("{} faults", scenario.plan.len())),
        (true, true, _) => Verdict::Valid,
        (true, false, _) => invalid("P6", "another failure"),
        (false, _, _) => Verdict::Vacuous {
            why: "nothing".into(),
        },
    }
}

fn failing() -> Scenario {
    let mut failing = (0..200)
        .map(|seed| generate(seed, 3000))
        .find(|s| {
            s.cluster.voters == 5
                && matches!(verdict(s), Verdict::Invalid { ref property, .. } if property == "P5")
        })
        .expect("one of many seeds plans both");
    // The shrinker writes and parses the whole scenario for each candidate, so long plans are slow.
    let mut counts = BTreeMap::new();
    failing.plan.retain(|planned| {
        let kind = planned.fault.kind();
        let is_relevant = matches!(kind, FaultKind::Kill | FaultKind::Isolate);
        let count = counts.entry(is_relevant.then_some(kind)).or_insert(0);
        *count += 1;
        *count <= size(2, usize::MAX)
    });
    failing.settings.operator.plan.truncate(size(1, usize::MAX));
    for planned in &mut failing.plan {
        // A server that a fault names cannot be removed.
        if let Fault::Kill { target, .. } | Fault::Isolate { target, .. } = &mut planned.fault {
            *target = Target::Leader;
        }
    }
    failing
}

fn shrink_with(
    scenario: &Scenario,
    runs_max: u64,
    mut verdict: impl FnMut(&Scenario) -> Verdict,
) -> anyhow::Result<Shrunk<Settings>> {
    let run = |scenario: &Scenario| Outcome {
        verdict: verdict(scenario),
        ..Outcome::default()
    };
    shrink(
        &Gamekeeper::default(),
        scenario,
        Limit::runs(runs_max),
        run,
        |_| {},
    )
}

#[test]
fn shrinking_removes_everything_irrelevant_and_preserves_the_failure() {
    let shrunk = shrink_with(&failing(), RUNS_MAX, verdict).unwrap();
    let s = &shrunk.scenario;
    let mut kinds: Vec<_> = s.plan.iter().map(|f| f.fault.kind()).collect();
    kinds.sort_unstable();
    assert_eq!(kinds, [FaultKind::Isolate, FaultKind::Kill]);
    assert_eq!(
        shrunk.verdict,
        invalid("P5", "2 faults"),
        "the failure must stay the same"
    );
    assert!((3000..3500).contains(&s.phases.faults_ms), "{:?}", s.phases);
    assert_eq!((s.cluster.voters, s.cluster.observers), (1, 0));
    assert_eq!(s.settings.workloads.len(), 1);
    let workload = &s.settings.workloads[0];
    assert_eq!((workload.clients, workload.pipeline), (1, 1));
    assert!(!shrunk.reached_limit);
}

#[test]
fn shrunk_run_fails_no_later_and_counts_unplanned_faults() {
    let run = |scenario: &Scenario| {
        let second = if scenario.plan.is_empty() { 138 } else { 26 };
        Outcome {
            verdict: invalid("P5", "stale"),
            virtual_ns: second * 1_000_000_000,
            faults: [("kill".into(), 1 + scenario.plan.len() as u64)].into(),
            bare_quorum_kills: 3,
            actions: [("add".into(), 2)].into(),
            ..Outcome::default()
        }
    };
    let system = Gamekeeper::default();
    let after = |runs| shrink(&system, &failing(), Limit::runs(runs), run, |_| {}).unwrap();
    let phases = after(2).scenario.phases;
    assert_eq!(phases.warmup_ms + phases.faults_ms, 26_001);
    let shrunk = after(40);
    assert_eq!(shrunk.scenario.plan.len(), 1);
    let size = shrunk.size.to_string();
    assert!(size.starts_with("5 faults, 2 operator actions"), "{size}");
}

#[test]
fn shrinking_is_deterministic() {
    let runs = size(15, 60);
    let once = || shrink_with(&failing(), runs, verdict).unwrap();
    let first = once();
    assert_eq!(first, once());
    assert!(first.reached_limit && first.runs == runs);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored no_scenario_is_run_twice"]
fn no_scenario_is_run_twice() {
    let mut ran = Vec::new();
    let watched = |s: &Scenario| {
        ran.push(s.to_toml());
        verdict(s)
    };
    shrink_with(&failing(), RUNS_MAX, watched).unwrap();
    let all = ran.len();
    ran.sort_unstable();
    ran.dedup();
    assert_eq!(ran.len(), all);
}

#[test]
fn scenario_that_does_not_fail_is_rejected() {
    let without_faults = generate(1, 0);
    let error = format!(
        "{:#}",
        shrink_with(&without_faults, RUNS_MAX, |_| Verdict::Valid).unwrap_err()
    );
    assert!(error.contains("seed 1 is valid"), "{error}");
    let error = format!(
        "{:#}",
        shrink_with(&without_faults, RUNS_MAX, verdict).unwrap_err()
    );
    assert!(error.contains("vacuous"), "{error}");
}

#[test]
fn most_storms_have_an_operator_and_every_size_occurs() {
    let scenarios: Vec<Scenario> = (0..600)
        .map(|seed| generate(seed, INTENSITY_NORMAL))
        .filter(|s| s.settings.kind == Kind::Storm)
        .take(300)
        .collect();
    let operated = scenarios
        .iter()
        .filter(|s| !s.settings.operator.plan.is_empty());
    assert!(operated.clone().count() >= 170);
    assert!((1..=7).all(|voters| operated.clone().any(|s| s.cluster.voters == voters)));
    let bootstrapping = operated.filter(|s| s.phases.warmup_ms == 1).count();
    assert!((10..=50).contains(&bootstrapping), "{bootstrapping}");
    let waiting = scenarios.iter().filter(|s| s.settings.faults_wait).count();
    assert!((150..300).contains(&waiting), "{waiting}");
}

#[test]
fn half_of_the_seeds_are_storms_and_episodes_have_dozens_of_clients() {
    let episodes = Vec::from_iter(
        (0..1000)
            .map(|seed| generate(seed, INTENSITY_NORMAL).settings)
            .filter(|settings| settings.kind == Kind::Episode),
    );
    assert!((450..550).contains(&episodes.len()));
    for episode in episodes
        .iter()
        .filter(|episode| !episode.has(Feature::Bursts))
    {
        assert!(
            episode
                .workloads
                .iter()
                .map(|workload| workload.clients)
                .sum::<u64>()
                >= 24
        );
    }
}

#[test]
fn every_episode_has_a_fault_an_action_or_busy_clients() {
    for seed in 91_002_000..91_003_000 {
        let Scenario { plan, settings, .. } = generate(seed, INTENSITY_NORMAL);
        let has_cause = !plan.is_empty() || !settings.operator.plan.is_empty();
        let is_busy = settings.has(Feature::Bursts);
        assert!(
            has_cause || is_busy || settings.kind == Kind::Storm,
            "seed {seed}"
        );
    }
}

#[test]
fn any_250_seeds_have_four_episodes_with_only_each_failure_of_a_leader() {
    let target = Target::Leader;
    let kill = |mode| Fault::Kill { target, mode };
    let isolate = |direction| Fault::Isolate { target, direction };
    let only_fault = |seed| {
        let scenario = generate(seed, INTENSITY_NORMAL);
        let is_alone = scenario.settings.kind == Kind::Episode
            && scenario.cluster.voters >= 3
            && scenario.settings.operator.plan.is_empty()
            && scenario.plan.len() == 1;
        is_alone.then(|| scenario.plan[0].fault.clone())
    };
    let faults = Vec::from_iter((50_500_000..50_500_400).map(only_fault));
    for failure in [
        kill(KillMode::Crash),
        kill(KillMode::PowerLoss),
        Fault::Pause { target },
        isolate(Direction::In),
        isolate(Direction::Out),
    ] {
        for window in faults.windows(250) {
            let count = window
                .iter()
                .flatten()
                .filter(|fault| **fault == failure)
                .count();
            assert!(count >= 4, "{failure:?}");
        }
    }
}

#[test]
fn scenario_that_names_servers_has_an_operator_only_if_it_asks_for_one() {
    for (text, has_operator) in [
        ("plan = []", false),
        ("workloads = [{ servers = [1] }]", false),
        ("cluster = { voters = 3 }\n[operator]", true),
        ("[operator]\nplan = []", false),
    ] {
        for seed in 0..20 {
            let plan = resolve(text, Some(seed)).unwrap().settings.operator.plan;
            assert_eq!(!plan.is_empty(), has_operator, "{text}");
        }
    }
}

#[test]
fn previous_release_names_existing_servers_and_an_initial_member() {
    let cluster = "cluster = { voters = 3, observers = 0, spares = 1 }";
    let with = |list| complete(&format!("{cluster}\n[operator]\nprevious_release = {list}"));
    with("[3, 4]").unwrap();
    for (list, expected) in [("[1, 5]", "no server 5"), ("[4]", "an initial member")] {
        let error = with(list).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
