//! Shrinks a failing scenario while preserving its failure.
//!
//! The algorithm is greedy: remove something, run the rest, and keep the change if the failure
//! keeps its [`Identity`] and is not [postponed](System::violation_ns). It repeats until nothing
//! more can be removed. The fault phase is first ended at the violation. Faults are removed
//! next: first those whose triggers never fired, and then others by delta debugging (Zeller and
//! Hildebrandt 2002). System-specific settings, time and
//! servers follow, and finally unusual settings of clocks, network and disks.
//!
//! The result is a function of the scenario. A candidate is run only if it can be written to a file
//! and read back. A [`Limit`] ends the search early.

use crate::System;
use crate::build_info;
use crate::plan::{Fault, Trigger};
use crate::scenario::{Scenario, ScenarioFile};
use anyhow::bail;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{
    Check, Identity, Outcome, PlanWaits, TriggerOutcome, Verdict, counted, seconds,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// Default limit on the number of runs for shrinking one scenario.
pub const RUNS_MAX: u64 = 500;
/// The first words of the comment in a shrunk scenario file.
const HEADING: &str = "Shrunk from";

/// When shrinking stops, even if the scenario could be smaller.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub runs: Option<u64>,
    pub cpu_time: Option<Duration>,
}

impl Limit {
    /// Limits only the number of runs, so that the result is reproducible.
    pub fn runs(runs: u64) -> Limit {
        Limit {
            runs: Some(runs),
            cpu_time: None,
        }
    }
}

/// The size of a failing run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Size {
    faults: u64,
    actions: u64,
    servers: u16,
    faults_ms: u64,
}

impl Size {
    fn of<S: System>(system: &S, scenario: &Scenario<S::Settings>, outcome: &Outcome) -> Size {
        // A run can also inject faults that its scenario does not list.
        let injected: u64 = outcome.faults.values().sum();
        let unfired = outcome.triggers.iter().filter(|it| it.fired_ns.is_none());
        let planned = system
            .count_faults(scenario)
            .saturating_sub(unfired.count());
        Size {
            faults: injected.max(planned as u64) + outcome.bare_quorum_kills,
            actions: outcome.actions.values().sum(),
            servers: scenario.cluster.servers(),
            faults_ms: scenario.phases.faults_ms,
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, ", counted(self.faults, "fault"))?;
        if self.actions > 0 {
            write!(f, "{}, ", counted(self.actions, "operator action"))?;
        }
        let servers = counted(self.servers, "server");
        let duration = seconds(self.faults_ms * NS_PER_MS);
        write!(f, "{servers}, a fault phase of {duration}")
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shrunk<S> {
    pub scenario: Scenario<S>,
    pub size: Size,
    pub original_size: Size,
    pub verdict: Verdict,
    /// The number of runs, including the initial one.
    pub runs: u64,
    /// True if the limit was reached, so a smaller scenario might still exist.
    pub reached_limit: bool,
}

/// Shrinks a scenario. `run_scenario` runs and checks one; `on_progress` is called after every run
/// with the smallest scenario so far.
///
/// # Errors
///
/// Fails if the run of the scenario is valid or vacuous, or has no result.
pub fn shrink<S: System>(
    system: &S,
    scenario: &Scenario<S::Settings>,
    limit: Limit,
    mut run_scenario: impl FnMut(&Scenario<S::Settings>) -> Outcome,
    on_progress: impl FnMut(&Shrunk<S::Settings>),
) -> anyhow::Result<Shrunk<S::Settings>> {
    let outcome = run_scenario(scenario);
    outcome.require_result()?;
    let run = |scenario: &Scenario<S::Settings>| Some(run_scenario(scenario));
    shrink_by(system, scenario, &outcome, limit, run, on_progress, |it| {
        if let Some(violation_ns) = system.violation_ns(&outcome) {
            it.end_at(violation_ns, &outcome.waits);
        }
        it.run()
    })
}

/// Like [`shrink`], with other `steps`, for a scenario whose `outcome` is known. `run_scenario` may
/// decline a run.
pub(crate) fn shrink_by<S: System>(
    system: &S,
    scenario: &Scenario<S::Settings>,
    outcome: &Outcome,
    limit: Limit,
    mut run_scenario: impl FnMut(&Scenario<S::Settings>) -> Option<Outcome>,
    mut on_progress: impl FnMut(&Shrunk<S::Settings>),
    steps: impl FnOnce(&mut Shrinker<'_, S>),
) -> anyhow::Result<Shrunk<S::Settings>> {
    // Every scenario that is smaller than a vacuous one is vacuous too.
    let failure = outcome.identity().filter(|it| it.check != Check::Vacuous);
    let verdict = outcome.verdict.clone();
    let Some(failure) = failure else {
        let seed = scenario.seed;
        let verdict = verdict.name();
        bail!("seed {seed} is {verdict}: only an invalid or unknown run can be shrunk");
    };
    let size = Size::of(system, scenario, outcome);
    let mut shrinker = Shrinker {
        system,
        best: Shrunk {
            scenario: scenario.clone(),
            size,
            original_size: size,
            verdict,
            runs: 1,
            reached_limit: true,
        },
        triggers: outcome.triggers.clone(),
        failure,
        deadline_ns: u64::MAX,
        limit,
        cpu_time: Duration::from_nanos(outcome.cpu_ns),
        tried: BTreeSet::new(),
        run_scenario: &mut run_scenario,
        on_progress: &mut on_progress,
    };
    steps(&mut shrinker);
    Ok(Shrunk {
        reached_limit: shrinker.is_at_limit(),
        ..shrinker.best
    })
}

pub struct Shrinker<'a, S: System> {
    system: &'a S,
    best: Shrunk<S::Settings>,
    /// What has become of the triggers of `best`.
    triggers: Vec<TriggerOutcome>,
    failure: Identity,
    /// A candidate whose violation is later than this is rejected.
    deadline_ns: u64,
    limit: Limit,
    cpu_time: Duration,
    /// The scenarios that have already been run, serialized as TOML.
    tried: BTreeSet<String>,
    run_scenario: &'a mut dyn FnMut(&Scenario<S::Settings>) -> Option<Outcome>,
    on_progress: &'a mut dyn FnMut(&Shrunk<S::Settings>),
}

impl<S: System> Shrinker<'_, S> {
    /// The smallest scenario so far.
    pub fn best(&self) -> &Scenario<S::Settings> {
        &self.best.scenario
    }

    /// Ends the fault phase at the violation, and accepts no later violation from now on. Otherwise
    /// the shrinker could trade the faults that caused it for those of a later phase.
    fn end_at(&mut self, violation_ns: u64, waits: &PlanWaits) {
        self.deadline_ns = violation_ns;
        let phases = self.best.scenario.phases;
        let end_ms =
            (waits.to_plan_ns(violation_ns) / NS_PER_MS).saturating_sub(phases.warmup_ms) + 1;
        if end_ms < phases.faults_ms {
            self.try_with(|s| s.end_faults_at(end_ms));
        }
    }

    fn run(&mut self) {
        loop {
            let before = self.best.scenario.clone();
            self.drop_faults();
            self.system.shrink(self);
            self.simplify_triggers();
            self.drop_time();
            self.drop_servers();
            self.drop_noise();
            if self.is_at_limit() || self.best.scenario == before {
                return;
            }
        }
    }

    fn is_at_limit(&self) -> bool {
        self.limit.runs.is_some_and(|it| self.best.runs >= it)
            || self.limit.cpu_time.is_some_and(|it| self.cpu_time >= it)
    }

    /// Applies a change to the smallest scenario and runs the result. If it fails in the same way,
    /// it becomes the smallest scenario and the method returns true.
    pub fn try_with(&mut self, change: impl FnOnce(&mut Scenario<S::Settings>)) -> bool {
        let mut candidate = self.best.scenario.clone();
        change(&mut candidate);
        self.try_candidate(&candidate)
    }

    /// The part of [`Shrinker::try_with`] that need not be compiled again for each change.
    fn try_candidate(&mut self, candidate: &Scenario<S::Settings>) -> bool {
        let text = candidate.to_toml();
        // The shrunk scenario is saved as a file, so run only candidates that a file can express.
        let file = ScenarioFile::parse(&text);
        let seed = candidate.seed;
        let intensity = candidate.intensity_permille;
        let read = file.and_then(|file| file.complete(self.system, seed, intensity));
        let Ok(candidate) = read else {
            return false;
        };
        if candidate == self.best.scenario || self.is_at_limit() || !self.tried.insert(text) {
            return false;
        }
        self.best.runs += 1;
        let Some(outcome) = (self.run_scenario)(&candidate) else {
            return false;
        };
        self.cpu_time += Duration::from_nanos(outcome.cpu_ns);
        let violation_ns = self.system.violation_ns(&outcome);
        let same = outcome.identity().as_ref() == Some(&self.failure)
            && violation_ns.is_none_or(|it| it <= self.deadline_ns);
        if same {
            self.best.size = Size::of(self.system, &candidate, &outcome);
            self.best.scenario = candidate;
            self.best.verdict = outcome.verdict;
            self.triggers = outcome.triggers;
        }
        (self.on_progress)(&self.best);
        same
    }

    /// Tries to remove all faults, then halves, quarters, and so on down to single faults.
    pub(crate) fn drop_faults(&mut self) {
        self.drop_unfired();
        let mut chunk = self.best.scenario.plan.len();
        while chunk > 0 {
            let mut at = 0;
            while at < self.best.scenario.plan.len() {
                let end = (at + chunk).min(self.best.scenario.plan.len());
                let dropped = self.try_with(|s| {
                    s.plan.drain(at..end);
                });
                if !dropped {
                    at = end;
                }
            }
            self.drop_unfired();
            chunk /= 2;
        }
    }

    fn drop_unfired(&mut self) {
        let triggers = self.triggers.clone();
        self.try_with(|s| s.drop_unfired(&triggers));
    }

    /// Lets each trigger fire without a delay, at the first occurrence of its event on any server.
    pub(crate) fn simplify_triggers(&mut self) {
        let changes: [fn(&mut Trigger); 3] =
            [|it| it.delay_us = 0, |it| it.nth = 1, |it| it.server = None];
        for at in 0..self.best.scenario.plan.len() {
            if self.best.scenario.plan[at].trigger.is_some() {
                for change in changes {
                    self.try_with(|s| s.plan[at].trigger.iter_mut().for_each(change));
                }
            }
        }
    }

    /// Shortens the fault phase, the pauses between faults, their durations, and the warm-up.
    fn drop_time(&mut self) {
        for (keep, of) in [(1, 4), (1, 2), (3, 4), (9, 10)] {
            while self.try_with(|s| {
                s.phases.faults_ms = s.phases.faults_ms * keep / of;
                let end_ms = s.phases.faults_ms;
                s.plan
                    .retain(|fault| fault.at_ms + fault.delay_ms() < end_ms);
            }) {}
        }
        for at in 0..self.best.scenario.plan.len() {
            // Move this fault and all later ones earlier, by all or half of the pause before it.
            // First try this with the phase shortened by the same amount, then with its length
            // unchanged.
            for (part, shorter) in [(1, true), (2, true), (1, false), (2, false)] {
                self.try_with(|s| {
                    let before_ms = at.checked_sub(1).map_or(0, |before| s.plan[before].at_ms);
                    let gone_ms = (s.plan[at].at_ms - before_ms) / part;
                    s.plan[at..].iter_mut().for_each(|f| f.at_ms -= gone_ms);
                    if shorter {
                        s.phases.faults_ms = s.phases.faults_ms.saturating_sub(gone_ms).max(1);
                    }
                });
            }
            self.try_with(|s| s.plan[at].for_ms /= 2);
            self.try_with(|s| {
                if let Fault::KillAt { times, .. } | Fault::CrashLoop { times, .. } =
                    &mut s.plan[at].fault
                {
                    *times = times.div_ceil(2);
                }
            });
        }
        self.try_with(|s| s.phases.warmup_ms /= 2);
    }

    fn drop_servers(&mut self) {
        while self.try_with(|s| s.cluster.spares = s.cluster.spares.saturating_sub(1)) {}
        while self.try_with(|s| s.cluster.observers = s.cluster.observers.saturating_sub(1)) {}
        while self.try_with(|s| s.cluster.voters = s.cluster.voters.saturating_sub(2)) {}
    }

    /// Removes settings that make the scenario harder to read, such as clock drift.
    fn drop_noise(&mut self) {
        self.try_with(|s| {
            s.clock.wall_offset_ms_max = 0;
            s.clock.drift_ppm_max = 0;
        });
        self.try_with(|s| {
            s.network.peers.tail_permille = 0;
            s.network.clients.tail_permille = 0;
        });
        self.try_with(|s| {
            s.disk.write.tail_permille = 0;
            s.disk.sync.tail_permille = 0;
        });
        self.try_with(|s| s.phases.bare_quorum = s.phases.bare_quorum.and(Some(false)));
    }
}

/// The text of a scenario file, with the failure as a comment on top. `origin` says what the
/// scenario was shrunk from.
pub fn to_file<S: Serialize + DeserializeOwned>(shrunk: &Shrunk<S>, origin: &str) -> String {
    let mut head = vec![
        format!("{HEADING} {origin}, in {} runs.", shrunk.runs),
        format!("Simulator at commit {}.", build_info::commit()),
        format!("Fails as {}", shrunk.verdict.signature()),
    ];
    if let Verdict::Invalid { records, .. } = &shrunk.verdict {
        head.extend(records.iter().skip(1).map(|record| format!("- {record}")));
    }
    let comment: String = head
        .iter()
        .flat_map(|line| line.lines())
        .map(|line| format!("# {line}\n"))
        .collect();
    comment + &shrunk.scenario.to_toml()
}

/// Returns what a scenario file was shrunk from, if [`to_file`] has written it.
pub(crate) fn origin_in(text: &str) -> Option<&str> {
    let rest = text
        .lines()
        .next()?
        .strip_prefix("# ")?
        .strip_prefix(HEADING)?;
    Some(rest.rsplit_once(", in ")?.0.trim_matches([' ', '`']))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::PlannedFault;
    use crate::testing::TestSystem;

    #[test]
    fn fault_is_kept_if_its_removal_gives_another_symptom_or_a_known_finding() {
        let scenario = TestSystem.generate(3, 5000);
        for (message, known) in [("old bug", None), ("new bug", Some("listed".to_string()))] {
            let run = |scenario: &Scenario<_>| {
                let mut outcome = Outcome::new(3);
                outcome.verdict = Verdict::invalid("crash", vec!["new bug".into()]);
                if scenario.plan.len() < 2 {
                    outcome.verdict = Verdict::invalid("crash", vec![message.into()]);
                    outcome.known = known.clone();
                }
                outcome
            };
            let shrunk = shrink(&TestSystem, &scenario, Limit::runs(60), run, |_| ()).unwrap();
            assert_eq!(shrunk.scenario.plan.len(), 2);
        }
    }

    #[test]
    fn kill_from_outside_is_not_shrunk() {
        let killed = |_: &Scenario<_>| Outcome {
            verdict: Verdict::Unknown {
                why: "killed".into(),
            },
            has_no_result: true,
            ..Outcome::new(3)
        };
        let scenario = TestSystem.generate(3, 5000);
        let error = shrink(&TestSystem, &scenario, Limit::runs(9), killed, |_| ()).unwrap_err();
        assert_eq!(error.to_string(), "seed 3 is unknown: killed");
    }

    #[test]
    fn triggers_that_never_fired_are_removed_in_one_run_and_the_others_are_simplified() {
        let trigger = |event| Trigger {
            nth: 2,
            delay_us: 50,
            ..Trigger::on(event)
        };
        let fault = PlannedFault::new(0, 1, Fault::PartitionRing {});
        let mut scenario = TestSystem.generate(3, 0);
        scenario.plan = vec![fault.clone().with_trigger(trigger("sync")); 40];
        scenario.plan[17].trigger = Some(trigger("sent Vote"));
        // Only the second vote occurs, and a fault at that moment reveals the bug.
        let run = |scenario: &Scenario<_>| {
            let mut outcome = Outcome::new(3);
            for (fault, planned) in scenario.plan.iter().enumerate() {
                let Trigger { event, nth, .. } = planned.trigger.clone().unwrap();
                let fired_ns = (event == "sent Vote" && nth == 2).then_some(1);
                if fired_ns.is_some() {
                    outcome.verdict = Verdict::invalid("crash", vec!["bug".into()]);
                }
                outcome.triggers.push(TriggerOutcome {
                    fault,
                    event,
                    fired_ns,
                });
            }
            outcome
        };
        let shrunk_in = |runs| shrink(&TestSystem, &scenario, Limit::runs(runs), run, |_| ());
        let shrunk = shrunk_in(2).unwrap();
        assert_eq!(shrunk.original_size.faults, 1);
        assert_eq!(shrunk.scenario.plan, [scenario.plan[17].clone()]);
        let simplest = Trigger {
            nth: 2,
            ..Trigger::on("sent Vote")
        };
        assert_eq!(
            shrunk_in(9).unwrap().scenario.plan,
            [fault.with_trigger(simplest)]
        );
    }

    #[test]
    fn no_run_starts_after_the_budget() {
        let run = |_: &Scenario<_>| Outcome {
            verdict: Verdict::invalid("crash", vec!["bug".into()]),
            cpu_ns: 2_000_000_000,
            ..Outcome::new(3)
        };
        let limit = Limit {
            runs: None,
            cpu_time: Some(Duration::from_secs(5)),
        };
        let shrunk = shrink(
            &TestSystem,
            &TestSystem.generate(3, 1000),
            limit,
            run,
            |_| (),
        )
        .unwrap();
        assert_eq!((shrunk.runs, shrunk.reached_limit), (3, true));
    }

    #[test]
    fn file_has_the_failure_as_comment_and_reads_back_equal() {
        let shrunk = Shrunk {
            scenario: TestSystem.generate(3, 1000),
            verdict: Verdict::invalid("P5", vec!["first".into(), "second\nline".into()]),
            size: Size::default(),
            original_size: Size::default(),
            runs: 9,
            reached_limit: false,
        };
        let text = to_file(&shrunk, "seed 3");
        assert!(text.starts_with("# Shrunk from seed 3, in 9 runs.\n# Simulator at commit unknown.\n# Fails as P5: first\n"));
        assert!(text.contains("\n# - second\n# line\n"), "{text}");
        assert_eq!(Scenario::from_toml(&TestSystem, &text), Ok(shrunk.scenario));
    }
}
