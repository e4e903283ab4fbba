//! Runs scenarios in parallel within a CPU budget, and recognises the failure.

use super::candidate::{Candidate, PLAN};
use super::span::Span;
use super::{Options, Rate};
use crate::scenario::{Scenario, ScenarioFile};
use crate::{Keep, System};
use gamekeeper_reports::rundir::{Check, Identity, Outcome, Verdict};
use gamekeeper_world::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

/// The least that a run is charged, so that the budget ends even if runs report no CPU time.
const RUN_COST_MIN: Duration = Duration::from_millis(1);
/// The first seed that the sampler uses. Sweeps rarely get this far, so their seeds stay unused.
const FIRST_SEED: u64 = 1_000_000_000;

/// The failure that is being amplified.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The failure of a run with the current programs.
    Reproduced(Identity),
    /// The signature of a run with other programs, whose source lines may have moved since.
    Recorded(String),
}

/// One run of a scenario file.
pub struct Sample<T> {
    pub scenario: Scenario<T>,
    pub outcome: Outcome,
    /// Whether the run has the failure that is being amplified.
    pub fails: bool,
}

impl<T> Sample<T> {
    pub fn add_to(&self, rate: &mut Rate) {
        rate.runs += 1;
        match self.outcome.identity().map(|it| it.check) {
            None => {}
            Some(_) if self.fails => rate.failures += 1,
            Some(Check::Property(_)) => rate.other_failures += 1,
            Some(Check::Unknown | Check::Vacuous) => rate.inconclusive += 1,
        }
    }
}

/// What the runs so far have used and seen.
#[derive(Default)]
pub struct Usage {
    pub runs: u64,
    pub cpu_time: Duration,
    /// The hashes of the real files that the runs have read.
    inputs: BTreeMap<String, String>,
    /// A file of which two runs have read different versions.
    pub changed_input: Option<String>,
    /// A known finding that has matched the failure.
    pub known: Option<String>,
}

pub struct Sampler<'a, S> {
    pub system: &'a S,
    options: &'a Options<'a>,
    failure: Failure,
    usage: Mutex<Usage>,
    /// The total CPU time after which the current stage starts no run.
    deadline: Duration,
    next_seed: u64,
    /// A plan that leaves less time might fail a correct system, and is not run.
    span_min: Span,
}

impl<'a, S: System> Sampler<'a, S> {
    /// Creates a sampler. `first` is the outcome of the original scenario.
    pub fn new(system: &'a S, options: &'a Options<'a>, failure: Failure, first: &Outcome) -> Self {
        let usage = Usage {
            runs: 1,
            cpu_time: Duration::from_nanos(first.cpu_ns),
            ..Usage::default()
        };
        let may_reach_original = (FIRST_SEED..2 * FIRST_SEED).contains(&first.seed);
        Sampler {
            system,
            options,
            failure,
            usage: Mutex::new(usage),
            deadline: options.budget,
            span_min: Span::default(),
            next_seed: if may_reach_original {
                first.seed + 1
            } else {
                FIRST_SEED
            },
        }
    }

    /// Keeps the [`Span`] of `original` as a minimum if a short run without faults is invalid.
    ///
    /// A check that expects 100 rows fails in the same way whether they were lost or never written,
    /// and the search would find that a short run does so with every seed.
    pub fn run_control(&mut self, original: &Scenario<S::Settings>) {
        let mut control = original.clone();
        self.system.generalize(&mut control);
        self.system.clear_faults(&mut control);
        control.end_faults_at(1);
        // The original seed might have the bug even without faults.
        let sample = self.sample_one(
            &Candidate::new(control).file(),
            original.seed.wrapping_add(1),
        );
        if sample.is_some_and(|it| matches!(it.outcome.verdict, Verdict::Invalid { .. })) {
            self.span_min = Span::of(original);
            self.report("a short run fails even without faults, so no candidate gets less time than the original run");
        }
    }

    /// Begins a stage, which may use this percentage of the remaining budget.
    pub fn begin_stage(&mut self, percent: u32) {
        let used = lock(&self.usage).cpu_time;
        self.deadline = used + self.options.budget.saturating_sub(used) * percent / 100;
    }

    /// True if the current stage may start a run.
    pub fn has_time(&self) -> bool {
        let usage = lock(&self.usage);
        usage.cpu_time < self.deadline && usage.changed_input.is_none() && !self.is_interrupted()
    }

    /// True if the current stage has time for this many runs of average cost.
    pub fn can_afford(&self, runs: u32) -> bool {
        let usage = lock(&self.usage);
        usage.cpu_time + usage.cpu_time * runs / usage.runs as u32 <= self.deadline
    }

    fn is_interrupted(&self) -> bool {
        self.options.interrupted.load(Ordering::Relaxed)
    }

    pub fn report(&self, progress: &str) {
        if self.is_interrupted() {
            return;
        }
        let used = lock(&self.usage).cpu_time.as_secs();
        let budget = self.options.budget.as_secs();
        (self.options.on_progress)(&format!("{used} of {budget} s: {progress}"));
    }

    pub fn into_usage(self) -> Usage {
        self.usage.into_inner().expect("a worker does not panic")
    }

    /// Runs a scenario, unless it is too short or the stage has ended.
    pub fn run(&self, scenario: &Scenario<S::Settings>) -> Option<Outcome> {
        if !Span::of(scenario).is_at_least(self.span_min) {
            // The stage must end even if every candidate is too short.
            lock(&self.usage).cpu_time += RUN_COST_MIN;
            return None;
        }
        self.execute(scenario)
    }

    /// Runs a scenario, unless the stage has ended. Returns `None` for a run without a result too.
    fn execute(&self, scenario: &Scenario<S::Settings>) -> Option<Outcome> {
        let run = self
            .has_time()
            .then(|| self.system.run(scenario, Keep::Outcome))?;
        let mut usage = lock(&self.usage);
        usage.runs += 1;
        usage.cpu_time += Duration::from_nanos(run.outcome.cpu_ns).max(RUN_COST_MIN);
        for (name, hash) in run.inputs {
            if usage
                .inputs
                .insert(name.clone(), hash.clone())
                .is_some_and(|was| was != hash)
            {
                usage.changed_input = Some(name);
            }
        }
        // The signal of an interruption may have reached the processes of the run.
        (!self.is_interrupted() && !run.outcome.has_no_result).then_some(run.outcome)
    }

    /// Runs each file with a seed that no other run has had. Returns the samples by the index of
    /// their file. One is missing if the stage has ended, or if its file is too short or invalid.
    pub fn sample(&mut self, files: &[&ScenarioFile]) -> BTreeMap<usize, Sample<S::Settings>> {
        let next = AtomicUsize::new(0);
        let samples = Mutex::new(BTreeMap::new());
        let work = || {
            while self.has_time() {
                let index = next.fetch_add(1, Ordering::Relaxed);
                let Some(file) = files.get(index) else {
                    break;
                };
                if let Some(sample) = self.sample_one(file, self.next_seed + index as u64) {
                    lock(&samples).insert(index, sample);
                }
            }
        };
        thread::scope(|scope| {
            for _ in 0..self.options.jobs.min(files.len()) {
                scope.spawn(work);
            }
        });
        self.next_seed += files.len() as u64;
        samples.into_inner().expect("a worker does not panic")
    }

    /// Runs a file with up to `runs` unused seeds.
    pub fn measure(&mut self, file: &ScenarioFile, runs: usize) -> Rate {
        let mut rate = Rate::default();
        for sample in self.sample(&vec![file; runs]).values() {
            sample.add_to(&mut rate);
        }
        rate
    }

    fn sample_one(&self, file: &ScenarioFile, seed: u64) -> Option<Sample<S::Settings>> {
        let scenario = file.resolve(self.system, Some(seed), None).ok()?;
        // A correct system passes every generated plan.
        let outcome = if file.has_key(PLAN) {
            self.run(&scenario)?
        } else {
            self.execute(&scenario)?
        };
        let fails = outcome.identity().is_some_and(|found| match &self.failure {
            Failure::Reproduced(identity) => found == *identity,
            Failure::Recorded(signature) => outcome.verdict.signature() == *signature,
        });
        if fails && outcome.known.is_some() {
            lock(&self.usage).known.clone_from(&outcome.known);
        }
        Some(Sample {
            scenario,
            outcome,
            fails,
        })
    }
}
