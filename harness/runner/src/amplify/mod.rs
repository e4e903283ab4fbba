//! Turns one failing run into a short scenario file that fails with many seeds.
//!
//! A run depends on the exact timing of one build, so any edit can make it pass. A scenario that
//! fails with many seeds does not, which makes it a regression test. There are four stages:
//!
//! 1. Shrink the run's faults and settings, but not its times, and name its targets by role.
//! 2. Mutate the result, and select the candidates that fail most often (`mutate`, `population`).
//! 3. Remove what the best candidate does not need (`simplify`).
//! 4. Measure that candidate and a plain sweep. These seeds have had no part in the selection, which
//!    favours lucky candidates.
//!
//! No decision depends on the number of jobs or on a measured time, except where a stage ends.

mod candidate;
mod mutate;
mod population;
mod rate;
mod sampler;
mod simplify;
mod span;
#[cfg(test)]
mod tests;

pub use rate::Rate;

use crate::plan::Target;
use crate::scenario::{Scenario, ScenarioFile};
use crate::shrink::{Limit, shrink_by};
use crate::{Keep, System};
use anyhow::{Context as _, bail};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Check, Outcome, counted};
use mutate::{Mutator, end_ms, is_retargetable};
use population::Population;
use sampler::{Failure, Sampler};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

// The percentage of the remaining budget that each stage may use. The plain sweep gets the rest.
const SHRINK_PERCENT: u32 = 15;
const ROLES_PERCENT: u32 = 5;
const SEARCH_PERCENT: u32 = 65;
const SIMPLIFY_PERCENT: u32 = 40;
const MEASURE_PERCENT: u32 = 60;

const SHRINK_RUNS_MAX: u64 = 150;
/// The number of seeds of a complete measurement.
pub const MEASURED_SEEDS: u32 = 100;
/// The number of seeds with which the result must be a valid scenario.
const VALIDATED_SEEDS: u64 = 200;

pub struct Options<'a> {
    /// The CPU time of all runs.
    pub budget: Duration,
    /// The number of parallel runs.
    pub jobs: usize,
    /// No run starts once this is set.
    pub interrupted: &'a AtomicBool,
    /// Receives a line about each step.
    pub on_progress: &'a (dyn Fn(&str) + Sync),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Amplified {
    /// The signature of the failure.
    pub failure: String,
    /// The known finding that has matched the failure, which a sweep therefore tolerates.
    pub known: Option<String>,
    /// The best scenario, unless no candidate has failed.
    pub found: Option<Found>,
    /// The results of a plain sweep.
    pub plain: Rate,
    pub runs: u64,
    pub cpu_time: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// The scenario file.
    pub text: String,
    /// Its results with seeds that the search has not used.
    pub rate: Rate,
    /// Whether it has something that [`System::generalize`] would replace.
    pub depends_on_build: bool,
}

/// Searches for a scenario that often fails like `scenario`. If it has a `recorded` outcome, that
/// failure is the goal, even if the scenario passes with the current programs.
///
/// # Errors
///
/// Fails if the run has no violation or no result, or if a file of the system changes during the search.
pub fn amplify<S: System>(
    system: &S,
    scenario: &Scenario<S::Settings>,
    recorded: Option<&Outcome>,
    options: &Options<'_>,
) -> anyhow::Result<Amplified> {
    let recorded = recorded.map(signature_of).transpose()?;
    let first = system.run(scenario, Keep::Outcome).outcome;
    first.require_result()?;
    let signature = recorded.map_or_else(|| signature_of(&first), Ok)?;
    let reproduced = first
        .identity()
        .filter(|_| first.verdict.signature() == signature);
    let failure = reproduced
        .clone()
        .map_or(Failure::Recorded(signature.clone()), Failure::Reproduced);
    let mut sampler = Sampler::new(system, options, failure, &first);
    sampler.run_control(scenario);
    // Mutations add faults of the original run, and few of its triggers have fired.
    let mut original = scenario.clone();
    if reproduced.is_some() {
        original.drop_unfired(&first.triggers);
    }
    let mut mutator = Mutator::new(system, &original);

    let candidates = if reproduced.is_some() {
        let by_id = shrink(&mut sampler, scenario, &first)?;
        let faults = counted(system.count_faults(&by_id) as u64, "fault");
        sampler.report(&format!("the run still fails with {faults}"));
        mutator.initial_candidates(&by_id, &name_roles(&mut sampler, &by_id, &first)?)
    } else {
        sampler.report("the run no longer has its recorded failure; searching with other seeds");
        mutator.initial_candidates(scenario, scenario)
    };
    let mut population = Population::new(system, candidates).context(
        "this version rejects the run's scenario; pass its scenario.toml to --scenario to see why",
    )?;
    sampler.begin_stage(SEARCH_PERCENT);
    population.evolve(&mut mutator, &mut sampler);

    let found = population.best().map(|(best, rate)| {
        sampler.begin_stage(SIMPLIFY_PERCENT);
        sampler.report("simplifying the best candidate");
        let best = simplify::simplify(&mut sampler, best, rate);
        sampler.begin_stage(MEASURE_PERCENT);
        sampler.report("measuring it with unused seeds");
        Found {
            text: best.text(),
            rate: sampler.measure(&best.file(), MEASURED_SEEDS as usize),
            depends_on_build: depends_on_build(system, &best.scenario),
        }
    });
    sampler.begin_stage(100);
    sampler.report("measuring a plain sweep");
    let plain = sampler.measure(&ScenarioFile::default(), MEASURED_SEEDS as usize);

    let usage = sampler.into_usage();
    if let Some(name) = usage.changed_input {
        bail!("{name} has changed during the search; run the command again");
    }
    Ok(Amplified {
        failure: signature,
        known: usage.known,
        found,
        plain,
        runs: usage.runs,
        cpu_time: usage.cpu_time,
    })
}

/// Returns the signature of a violation. It omits the name of a known finding, because the user may
/// have added or removed that since the run.
fn signature_of(outcome: &Outcome) -> anyhow::Result<String> {
    let violation = outcome
        .identity()
        .filter(|it| matches!(it.check, Check::Property(_)));
    violation.map(|_| outcome.verdict.signature()).with_context(|| {
        format!(
            "seed {} is {}: only an invalid run can be amplified; specify the run directory or the seed of one",
            outcome.seed,
            outcome.verdict.name()
        )
    })
}

fn depends_on_build<S: System>(system: &S, scenario: &Scenario<S::Settings>) -> bool {
    let mut general = scenario.clone();
    system.generalize(&mut general);
    general != *scenario
}

/// Removes the faults and settings that a run does not need. The durations stay, because shrinking
/// would make them barely sufficient for this one seed.
fn shrink<S: System>(
    sampler: &mut Sampler<'_, S>,
    scenario: &Scenario<S::Settings>,
    outcome: &Outcome,
) -> anyhow::Result<Scenario<S::Settings>> {
    sampler.begin_stage(SHRINK_PERCENT);
    let system = sampler.system;
    let settle_ms = mutate::settle_ms(system, scenario);
    // The faults continue after a missed service level.
    let faults_ns = outcome.missed_ns.map_or(outcome.faults_ns, |missed_ns| {
        scenario.faults_ns(outcome.waits.to_plan_ns(missed_ns))
    });
    let run = |it: &Scenario<S::Settings>| sampler.run(it);
    let shrunk = shrink_by(
        system,
        scenario,
        outcome,
        Limit::runs(SHRINK_RUNS_MAX),
        run,
        |_| (),
        |shrinker| {
            shrinker.try_with(|it| {
                it.end_faults_at(it.phases.faults_ms.min(faults_ns / NS_PER_MS + 1))
            });
            loop {
                let before = shrinker.best().clone();
                shrinker.drop_faults();
                shrinker.try_with(|it| {
                    it.end_faults_at(it.phases.faults_ms.min(end_ms(&it.plan) + settle_ms))
                });
                shrinker.simplify_triggers();
                system.shrink(shrinker);
                if *shrinker.best() == before {
                    break;
                }
            }
        },
    );
    Ok(shrunk?.scenario)
}

/// Replaces server ids with roles. The role that a server had at the time leaves the run unchanged,
/// so trying each role finds it.
fn name_roles<S: System>(
    sampler: &mut Sampler<'_, S>,
    scenario: &Scenario<S::Settings>,
    outcome: &Outcome,
) -> anyhow::Result<Scenario<S::Settings>> {
    if outcome.elections == 0 {
        return Ok(scenario.clone());
    }
    sampler.begin_stage(ROLES_PERCENT);
    let followers = (1..scenario.cluster.voters).map(Target::Follower);
    let roles = Vec::from_iter([Target::Leader].into_iter().chain(followers));
    let run = |it: &Scenario<S::Settings>| sampler.run(it);
    let named = shrink_by(
        sampler.system,
        scenario,
        outcome,
        Limit::runs(SHRINK_RUNS_MAX),
        run,
        |_| (),
        |shrinker| {
            for (index, planned) in scenario.plan.iter().enumerate() {
                for (slot, target) in planned.fault.clone().targets_mut().iter().enumerate() {
                    if matches!(target, Target::Server(_)) && is_retargetable(&planned.fault) {
                        roles.iter().any(|role| {
                            shrinker
                                .try_with(|it| *it.plan[index].fault.targets_mut()[slot] = *role)
                        });
                    }
                }
            }
        },
    );
    Ok(named?.scenario)
}
