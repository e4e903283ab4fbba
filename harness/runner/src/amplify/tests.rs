//! Tests of the search, with systems whose bug is a function of the scenario.

use super::candidate::Candidate;
use super::*;
use crate::plan::{Direction, Fault, FaultKind, KillMode, PlannedFault, Trigger};
use crate::scenario::Problems;
use crate::testing::{NoSettings, TestSystem};
use crate::{Run, SystemParams};
use gamekeeper_reports::rundir::{Cluster, Verdict};
use gamekeeper_world::lock;
use gamekeeper_world::random::fork;
use std::sync::Mutex;

type Plain = Scenario<NoSettings>;

/// The seed of the original run, in which server 2 leads.
const SEED: u64 = 7;

/// A system whose runs report one second of CPU time, and whose sweeps have only pauses.
struct Synthetic {
    /// Returns the message of the run's failure.
    bug: fn(&Plain) -> Option<&'static str>,
    /// The known finding that every failure matches.
    known: Option<String>,
    runs: Mutex<Vec<Plain>>,
}

impl Synthetic {
    fn new(bug: fn(&Plain) -> Option<&'static str>) -> Synthetic {
        Synthetic {
            bug,
            known: None,
            runs: Mutex::default(),
        }
    }

    fn amplify(
        &self,
        recorded: Option<&Outcome>,
        runs: u64,
        jobs: usize,
    ) -> anyhow::Result<Amplified> {
        let options = Options {
            budget: Duration::from_secs(runs),
            jobs,
            interrupted: &AtomicBool::new(false),
            on_progress: &|_| (),
        };
        amplify(self, &original(), recorded, &options)
    }
}

impl System for Synthetic {
    type Inspection = ();
    type Settings = NoSettings;

    fn sample(&self, seed: u64) -> Plain {
        Scenario::sample(seed, self.smallest_cluster(), NoSettings {})
    }

    fn smallest_cluster(&self) -> Cluster {
        TestSystem.smallest_cluster()
    }

    fn check(&self, _: &Plain, _: Cluster, _: &mut Problems) {}

    fn event_kinds(&self) -> Vec<String> {
        TestSystem.event_kinds()
    }

    fn params(&self, scenario: &Plain) -> SystemParams {
        TestSystem.params(scenario)
    }

    fn plan(&self, _: &Plain) -> Vec<PlannedFault> {
        vec![PlannedFault::new(
            0,
            100,
            Fault::Pause {
                target: Target::Leader,
            },
        )]
    }

    fn run(&self, scenario: &Plain, _: Keep) -> Run {
        lock(&self.runs).push(scenario.clone());
        let mut run = Run::new(scenario.seed);
        run.outcome.cpu_ns = 1_000_000_000;
        run.outcome.elections = 1;
        run.outcome.known = (self.bug)(scenario).and(self.known.clone());
        run.outcome.verdict = (self.bug)(scenario).map_or(Verdict::Valid, |it| {
            Verdict::invalid("crash", vec![it.into()])
        });
        run
    }
}

fn original() -> Plain {
    let target = Target::Server(2);
    let mut scenario = Synthetic::new(|_| None).sample(SEED);
    scenario.plan = vec![
        PlannedFault::new(
            1_000,
            500,
            Fault::Kill {
                target,
                mode: KillMode::Crash,
            },
        ),
        PlannedFault::new(
            9_000,
            1_000,
            Fault::Isolate {
                target,
                direction: Direction::Both,
            },
        ),
    ];
    scenario
}

/// Except in the original run, only a long isolation of the leader can fail, and only by chance.
fn stale_leader(scenario: &Plain) -> Option<&'static str> {
    let leader = [
        Target::Leader,
        Target::Server(1 + (scenario.seed % 3) as u16),
    ];
    let mut rng = fork(scenario.seed, "bug");
    let fails = scenario.plan.iter().any(|it| {
        matches!(it.fault, Fault::Isolate { target, .. } if leader.contains(&target))
            && (scenario.seed == SEED || it.for_ms > 3_500 && rng.chance(300))
    });
    fails.then_some("stale leader")
}

#[test]
fn fault_is_lengthened_repeated_and_retargeted_whatever_the_number_of_jobs() {
    let system = Synthetic::new(stale_leader);
    let amplified = system.amplify(None, 5_000, 1).unwrap();
    let found = amplified.found.as_ref().unwrap();
    // A single fault, or one with a server id, fails at most a third of the seeds.
    assert!(found.rate.failures > 60, "{found:?}");
    assert!(found.rate.exceeds(amplified.plain));
    assert!(
        !found.text.contains("seed") && !found.text.contains("network"),
        "{found:?}"
    );

    let runs = lock(&system.runs).clone();
    let (searched, measured) = runs.split_at(runs.len() - 2 * MEASURED_SEEDS as usize);
    assert!(
        measured
            .iter()
            .all(|it| searched.iter().all(|other| other.seed != it.seed))
    );
    assert_eq!(
        measured.iter().filter_map(stale_leader).count(),
        found.rate.failures as usize
    );
    assert_eq!(system.amplify(None, 5_000, 3).unwrap(), amplified);
}

#[test]
fn other_failures_do_not_count_and_the_budget_holds() {
    let system = Synthetic::new(|it| Some(if it.seed == SEED { "rare" } else { "common" }));
    let amplified = system.amplify(None, 60, 1).unwrap();
    assert_eq!(amplified.found, None);
    assert_eq!(amplified.plain.other_failures, amplified.plain.runs);
    assert_eq!(lock(&system.runs).len(), 60);
}

#[test]
fn failure_that_ignores_the_scenario_is_no_better_than_a_plain_sweep() {
    let system = Synthetic::new(|it| (it.seed % 4 == SEED % 4).then_some("luck"));
    let amplified = system.amplify(None, 300, 1).unwrap();
    assert!(!amplified.found.unwrap().rate.exceeds(amplified.plain));
}

#[test]
fn run_that_passes_after_an_edit_needs_its_recorded_failure() {
    let recorded = Synthetic::new(stale_leader)
        .run(&original(), Keep::Outcome)
        .outcome;
    let edited = Synthetic::new(|it| stale_leader(it).filter(|_| it.seed != SEED));
    let error = edited.amplify(None, 9, 1).unwrap_err();
    assert!(format!("{error:#}").contains("seed 7 is valid"));
    let amplified = edited.amplify(Some(&recorded), 1_000, 1).unwrap();
    assert!(amplified.found.unwrap().rate.exceeds(amplified.plain));
}

#[test]
fn failure_stays_the_same_when_it_is_listed_as_known_or_unlisted() {
    let listed = || Some("BUG-1".to_string());
    for (then, now) in [(None, listed()), (listed(), None)] {
        let mut system = Synthetic::new(|_| Some("always"));
        system.known = then;
        let recorded = system.run(&original(), Keep::Outcome).outcome;
        system.known = now;
        let amplified = system.amplify(Some(&recorded), 30, 1).unwrap();
        assert!(amplified.found.is_some());
        assert_eq!(amplified.known, system.known);
    }
}

#[test]
fn other_failures_do_not_count_after_an_edit() {
    let recorded = Synthetic::new(stale_leader)
        .run(&original(), Keep::Outcome)
        .outcome;
    let edited = Synthetic::new(|_| Some("another bug"));
    assert_eq!(edited.amplify(Some(&recorded), 30, 1).unwrap().found, None);
}

#[test]
fn correct_system_keeps_the_time_that_its_check_needs() {
    fn fixed(scenario: &Plain) -> Option<&'static str> {
        let is_healthy = |ms: &u64| {
            !scenario
                .plan
                .iter()
                .any(|it| (it.at_ms..it.at_ms + it.for_ms).contains(ms))
        };
        let rows = (0..scenario.phases.faults_ms)
            .step_by(100)
            .filter(is_healthy)
            .count();
        (rows < 120).then_some("rows are missing")
    }
    let system = Synthetic::new(|it| fixed(it).or(stale_leader(it).and(Some("rows are missing"))));
    assert_eq!(fixed(&original()), None);
    let amplified = system.amplify(None, 1_000, 1).unwrap();
    assert_eq!(amplified.plain.runs, MEASURED_SEEDS);
    let text = amplified.found.unwrap().text;
    let file = ScenarioFile::parse(&text).unwrap();
    assert_eq!(
        fixed(&file.resolve(&system, Some(0), None).unwrap()),
        None,
        "{text}"
    );
}

#[test]
fn mutations_stay_within_the_fault_model() {
    let system = Synthetic::new(|_| None);
    let target = Target::Server(3);
    let mut original = original();
    for fault in [
        Fault::BitRot { target },
        Fault::WallJump { target, by_ms: 9 },
    ] {
        original.plan.push(PlannedFault::new(20_000, 0, fault));
    }
    for (at_ms, id) in [(30_000, 1), (40_000, 2)] {
        let target = Target::Server(id);
        original
            .plan
            .push(PlannedFault::new(at_ms, 0, Fault::ReplaceDisk { target }));
    }
    let mut mutator = Mutator::new(&system, &original);
    for _ in 0..50 {
        let mut candidate = Candidate::new(original.clone());
        for _ in 0..10 {
            candidate = mutator.mutate(&candidate);
            let Scenario { plan, phases, .. } = candidate.unrolled();
            let of_kind = |kind| plan.iter().filter(move |it| it.fault.kind() == kind);
            assert!(of_kind(FaultKind::BitRot).all(|it| it.fault.targets() == [target]));
            assert!(of_kind(FaultKind::WallJump).count() <= 1);
            assert_eq!(of_kind(FaultKind::KillAll).count(), 0);
            let replaced = Vec::from_iter(of_kind(FaultKind::ReplaceDisk).map(|it| it.at_ms));
            assert!(replaced.windows(2).all(|pair| pair[1] - pair[0] >= 10_000));
            assert!(phases.warmup_ms >= original.phases.warmup_ms);
            assert_eq!(phases.recovery_ms, original.phases.recovery_ms);
        }
    }
}

#[test]
fn candidate_that_pins_everything_reads_back_equal() {
    for seed in 0..5 {
        let scenario = TestSystem.generate(seed, 2_000);
        let file = Candidate::new(scenario.clone()).file();
        assert_eq!(file.resolve(&TestSystem, Some(seed), None), Ok(scenario));
    }
}

#[test]
fn trigger_is_moved_to_the_occurrence_at_which_other_seeds_fail() {
    let system = Synthetic::new(|scenario| {
        let critical_nth = if scenario.seed == SEED { 3 } else { 2 };
        scenario
            .plan
            .iter()
            .flat_map(|it| &it.trigger)
            .any(|it| it.nth == critical_nth)
            .then_some("lost vote")
    });
    let mut scenario = original();
    scenario.plan[0].trigger = Some(Trigger {
        nth: 3,
        ..Trigger::on("sent Vote")
    });
    let options = Options {
        budget: Duration::from_secs(1_000),
        jobs: 1,
        interrupted: &AtomicBool::new(false),
        on_progress: &|_| (),
    };
    let found = amplify(&system, &scenario, None, &options)
        .unwrap()
        .found
        .unwrap();
    let trigger = r#"trigger = { event = "sent Vote", nth = 2 }"#;
    assert!(found.text.contains(trigger), "{}", found.text);
}
