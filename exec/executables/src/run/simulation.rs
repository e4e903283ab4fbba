//! The entry to this layer: turns a scenario into a run, with its set-ups and its attempts.

use crate::run::attempts::{self, Attempt};
use crate::run::conductor::Conductor;
use crate::run::judge::{blame_broadcast, check_history, excuse_limits, may_lack_broadcast};
use crate::run::phases;
use crate::run::recorded_setup::Prepared;
use crate::run::replay_options::ReplayOptions;
use crate::run::scenario::{Settings, clear_faults};
use crate::run::setup::Setups;
use crate::spec::system::SystemSpec;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_runner::{Keep, Run};
use gamekeeper_tracee::CountingLoop;
use gamekeeper_world::{self as world, World};

/// Simulates the scenarios of one system.
pub struct Simulation<'a> {
    pub spec: &'a SystemSpec,
    pub setups: &'a Setups,
}

impl Simulation<'_> {
    /// Runs a scenario on a new thread. If a program fails after a rejected broadcast, a control run
    /// without faults shows whether it needs that feature.
    ///
    /// # Errors
    ///
    /// If the tracer cannot be created, or the simulator panics outside the run.
    pub fn run(
        &self,
        scenario: &Scenario<Settings>,
        keep: Keep,
        options: ReplayOptions,
    ) -> Result<Run, String> {
        let mut run = self.run_once(scenario, keep, options)?;
        if !may_lack_broadcast(&run.outcome, self.spec) {
            return Ok(run);
        }
        let mut without_faults = scenario.clone();
        clear_faults(&mut without_faults);
        if without_faults != *scenario {
            let control =
                self.run_once(&without_faults, Keep::Outcome, ReplayOptions::default())?;
            run.outcome.add_cpu_time(&control.outcome);
            if !may_lack_broadcast(&control.outcome, self.spec) {
                return Ok(run);
            }
        }
        blame_broadcast(&mut run.outcome);
        Ok(run)
    }

    fn run_once(
        &self,
        scenario: &Scenario<Settings>,
        keep: Keep,
        options: ReplayOptions,
    ) -> Result<Run, String> {
        let mut setup = Run::new(scenario.seed);
        let printed_calls = options.printed_calls.as_ref();
        let prepared =
            match self
                .setups
                .prepare(self.spec, scenario, printed_calls, &mut setup.outcome)
            {
                Ok(prepared) => prepared,
                Err(why) => {
                    setup.outcome.verdict = Verdict::Unknown { why };
                    self.describe(&mut setup);
                    return Ok(setup);
                }
            };
        let mut run = attempts::run(self.spec, options, |options, loops| {
            let run = world::on_new_thread(scenario.seed, || {
                self.attempt(scenario, keep, options, loops, &prepared)
            });
            run.unwrap_or_else(|| Err("the simulator has panicked".into()))
        })?;
        run.outcome.add_cpu_time(&setup.outcome);
        if self.spec.is_test {
            excuse_limits(&mut run.outcome.verdict);
        }
        Ok(run)
    }

    fn attempt(
        &self,
        scenario: &Scenario<Settings>,
        keep: Keep,
        options: ReplayOptions,
        loops: &[CountingLoop],
        prepared: &Prepared,
    ) -> Result<Attempt, String> {
        let tracer = attempts::create_tracer(self.spec, loops)?;
        let ran = world::run_here(scenario.world((1, u16::MAX), keep), async |world: World| {
            let conductor = Conductor::new(self.spec, scenario, world, tracer.clone(), &options);
            phases::run(conductor.with_setups(prepared), &options).await
        });
        let mut run = Run::new(scenario.seed);
        match ran {
            Ok(finished) => {
                run = finished.run;
                check_history(&mut run.outcome.verdict, &finished.history, self.spec);
                if keep == Keep::Everything {
                    run.history = finished.history.to_json_lines();
                }
                if let Err(why) = finished.inputs.check_available() {
                    run.outcome.verdict = Verdict::Unknown {
                        why: why.to_string(),
                    };
                }
                let listings = finished.inputs.listings();
                run.listings = listings.map(|it| format!("{}\n", serde_json::json!(it)));
                run.inputs = finished.inputs.finish();
            }
            Err(panic) => {
                let why = format!(
                    "the simulator has panicked at {}: {}",
                    panic.location, panic.message
                );
                run.outcome.verdict = Verdict::Unknown { why };
            }
        }
        self.describe(&mut run);
        Ok(Attempt::new(run, &tracer, loops))
    }

    /// Adds what the system says about a run to its outcome.
    fn describe(&self, run: &mut Run) {
        run.outcome.known = self.spec.known_finding(&run.outcome.verdict);
        run.outcome.names = self.spec.names.clone();
    }
}
