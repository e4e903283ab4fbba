//! Loads and prints the failing run that a subcommand works on.

use super::scenario::{ScenarioArgs, read_scenario};
use super::{amplify, put};
use crate::rundir;
use crate::scenario::Scenario;
use crate::shrink;
use crate::sweep;
use crate::{Keep, System};
use anyhow::ensure;
use clap::Args;
use gamekeeper_reports::lanes::Lanes;
use gamekeeper_reports::output;
use gamekeeper_reports::rundir::{self as files, Error, Outcome, Verdict, archive};
use gamekeeper_reports::summary::Summary;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct FailureArgs {
    /// The run directory. Without one, --seed and --scenario select the run.
    #[arg(value_name = "DIR", conflicts_with_all = ["seed", "scenario", "setting", "intensity"])]
    pub(super) dir: Option<PathBuf>,
    #[command(flatten)]
    pub(super) source: ScenarioArgs,
}

/// Prints the verdict of a saved run, and the events before the violation. `amplify_command`
/// is the next step.
pub(super) fn print_failure(
    system: &impl System,
    dir: &Path,
    amplify_command: &str,
) -> anyhow::Result<()> {
    let outcome = rundir::read(system, dir)?.outcome;
    outln!("run dir    {}", dir.display());
    if matches!(&outcome.verdict, Verdict::Invalid { property, .. } if property != sweep::DETERMINISM)
        && !outcome.verdict.is_missed_expectation()
    {
        outln!("next       {amplify_command}   # makes a regression test");
    }
    outln!("verdict    {}", outcome.verdict);
    for record in outcome.records() {
        outln!("           - {record}");
    }
    for caveat in outcome.caveats() {
        outln!("note       {caveat}");
    }
    print_timeline(system, dir)
}

pub(super) fn print_timeline(system: &impl System, dir: &Path) -> anyhow::Result<()> {
    out!("{}", timeline_of(system, dir)?);
    Ok(())
}

/// Formats the events before the violation of a saved run, if it has one.
pub fn timeline_of(system: &impl System, dir: &Path) -> anyhow::Result<String> {
    let run = gamekeeper_reports::read::read(dir, system.interpreter())?;
    // The events of one run do not explain why another run differed.
    if matches!(&run.outcome.verdict, Verdict::Invalid { property, .. } if property == sweep::DETERMINISM)
    {
        return Ok(String::new());
    }
    // No single moment has missed an expectation, and the verdict lists the events behind it.
    if run.outcome.verdict.is_missed_expectation() {
        return Ok(String::new());
    }
    Ok(Summary::of(&run, &Lanes::of(&run)).timeline_text())
}

/// The run that `shrink` or `amplify` starts from.
pub(super) struct FailingRun<T> {
    pub(super) scenario: Scenario<T>,
    /// The outcome in its run directory, if it has one.
    pub(super) recorded: Option<Outcome>,
    /// Its directory or command, for the comment in a scenario file.
    pub(super) origin: String,
    /// Its [`short_name`].
    pub(super) name: String,
    pub(super) amplify_command: String,
}

impl<T> FailingRun<T> {
    pub(super) fn read(
        system: &impl System<Settings = T>,
        dir: &Path,
    ) -> anyhow::Result<FailingRun<T>> {
        let recorded = rundir::read(system, dir)?;
        Ok(FailingRun {
            scenario: recorded.scenario,
            recorded: Some(recorded.outcome),
            origin: format!("`{}`", dir.display()),
            name: short_name(dir),
            amplify_command: amplify::command_for(system, dir),
        })
    }

    /// Fails if the run has missed an expectation, which holds only for its own scenario.
    pub(super) fn check_changeable(
        &self,
        system: &impl System<Settings = T>,
    ) -> anyhow::Result<()> {
        if !system.has_expectations(&self.scenario) {
            return Ok(());
        }
        let verdict = match &self.recorded {
            Some(outcome) => outcome.verdict.clone(),
            None => system.run(&self.scenario, Keep::Outcome).outcome.verdict,
        };
        ensure!(
            !verdict.is_missed_expectation(),
            "this run has missed an expectation of its file, and a changed scenario would ask another \
             question; use `report` to see the cause, or `sweep` to see how often it happens"
        );
        Ok(())
    }
}

impl FailureArgs {
    /// Returns the files from which the command reads the failure.
    pub(super) fn inputs(&self) -> Vec<PathBuf> {
        match &self.dir {
            Some(dir) => files::paths(dir),
            None => Vec::from_iter(self.source.scenario.clone()),
        }
    }

    pub(super) fn load<S: System>(&self, system: &S) -> anyhow::Result<FailingRun<S::Settings>> {
        if let Some(dir) = &self.dir {
            return FailingRun::read(system, dir);
        }
        let source = self.source.read(system)?;
        let scenario = self.source.resolve(system, &source)?;
        let flags = source.replay_flags(&scenario);
        Ok(FailingRun {
            recorded: None,
            amplify_command: format!("{} amplify {flags}", system.command()),
            origin: format!("`{}`", source.replay_line(system, &scenario)),
            name: short_name(Path::new(&source.run_name(scenario.seed))),
            scenario,
        })
    }
}

/// Creates the directories above `out`. Fails if a scenario cannot be written there, or would destroy
/// the system file, one of `inputs`, or another kind of file.
pub(super) fn prepare_scenario_file(
    system: &impl System,
    out: &Path,
    mut inputs: Vec<PathBuf>,
) -> Result<(), Error> {
    inputs.extend(system.file().map(PathBuf::from));
    // An earlier result may belong to another system, or to an older version of this one.
    let is_result = |text: String| shrink::origin_in(&text).is_some() || amplify::is_result(&text);
    let is_scenario = || {
        fs::read_to_string(out).is_ok_and(is_result)
            || read_scenario(system, out).is_ok_and(|file| file.resolve(system, None, None).is_ok())
    };
    output::create_parents(out)
        .and_then(|()| gamekeeper_output::check(out, &inputs, "a scenario", is_scenario))
        .map_err(|error| Error::output_file(out, error))
}

/// `5` for the run directory `seed-5`.
fn short_name(dir: &Path) -> String {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.into());
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let name = name.trim_end_matches(archive::SUFFIX);
    name.strip_prefix("seed-").unwrap_or(name).into()
}
