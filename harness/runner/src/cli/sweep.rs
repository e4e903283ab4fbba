//! The subcommand `sweep`, and what it shares with other commands that execute many runs.

use super::failure::print_failure;
use super::scenario::{random_seed, read_source};
use super::shrink::shrink_kept;
use super::values::{
    default_jobs, number_in, parse_budget, parse_intensity, parse_seeds, parse_shard,
};
use super::{RUNS, amplify, put, verdict_or_error};
use crate::System;
use crate::scenario::{ScenarioSource, Variation, permille, quoted};
use crate::sweep::{self, SweepOptions};
use anyhow::{Context as _, bail};
use clap::Args;
use gamekeeper_reports::cli::{print_error, write_sweep_page};
use gamekeeper_reports::output;
use gamekeeper_reports::results::{Seeds, recorded_start_time};
use gamekeeper_reports::rundir::{Error, RunDir};
use gamekeeper_reports::sweep::SweepSummary;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LIMITS: &str = "--budget TIME, --minutes N or --stop-at-first";

#[derive(Args, Debug)]
pub(super) struct SweepArgs {
    /// Run these seeds: 0..100 is 0 to 99. The open range 0.. needs --budget, --minutes or
    /// --stop-at-first. With one of those, the default is an open range from a random seed.
    #[arg(long, value_name = "A..[B]", value_parser = parse_seeds)]
    seeds: Option<Seeds>,
    /// Run this scenario file (TOML), or each file in this directory, with every seed.
    #[arg(long, value_name = "FILE|DIR")]
    scenario: Option<PathBuf>,
    /// Run every seed with each of these values of one key, and compare them. Examples:
    /// timing.session_timeout_ms=4000,6000 or plan[0].for_ms=2000,5000.
    #[arg(long, value_name = "KEY=VALUE,...")]
    vary: Option<Variation>,
    /// Scale the number of faults: 1 is normal, 0 disables faults.
    #[arg(long, value_name = "X", value_parser = parse_intensity)]
    intensity: Option<u32>,
    #[command(flatten)]
    batch: BatchArgs,
}

// The options of every command that executes many runs. A doc comment would appear in `--help`.
#[derive(Args, Debug)]
pub struct BatchArgs {
    /// Run only this shard of the runs: 0/4 is the first of four shards, 3/4 the last.
    #[arg(long, value_name = "I/N", value_parser = parse_shard, default_value = "0/1", hide_default_value = true)]
    shard: (u64, u64),
    /// Execute this many runs in parallel (default: the number of CPUs).
    #[arg(long, value_parser = number_in(1..=1024))]
    jobs: Option<u64>,
    /// Skip the runs that are already in the results file. The seeds or the budget may grow. Fails if a
    /// file that those runs have read has changed.
    #[arg(long)]
    resume: bool,
    /// Start no new run after this CPU time over all jobs, such as 90s, 10m or 2h. Each shard has
    /// its own budget. Resumed runs count, and --shrink does not.
    #[arg(long, value_name = "TIME", value_parser = parse_budget)]
    pub budget: Option<Duration>,
    /// Start no new run after this many minutes of wall-clock time, as in a CI job with a timeout.
    /// With --resume, the time begins again.
    #[arg(long, value_parser = number_in(1..=100_000))]
    minutes: Option<u64>,
    /// Start no new run after the first violation.
    #[arg(long)]
    stop_at_first: bool,
    /// Shrink the first failure after the sweep.
    #[arg(long, conflicts_with = "json")]
    shrink: bool,
    /// Also write DIR/index.html, with a report for each distinct failure.
    #[arg(long, value_name = "DIR")]
    html: Option<PathBuf>,
    /// Write the results file and the run directories of failures to this directory.
    #[arg(long, value_name = "DIR", default_value = RUNS)]
    out: PathBuf,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
}

pub(super) fn run_sweep(system: &mut impl System, args: &SweepArgs) -> anyhow::Result<u8> {
    let seeds = args.seeds.map_or_else(|| args.batch.random_seeds(), Ok)?;
    args.batch.share_start_time(system);
    let scenarios = args.read_scenarios(system)?;
    for source in scenarios.iter().filter(|source| !source.is_empty()) {
        // Report an invalid scenario before the first run. Validity does not depend on the seed.
        source.resolve(system, Some(seeds.first), args.intensity)?;
    }
    let mut command = args.batch.sweep_command(system, seeds);
    if let Some(path) = &args.scenario {
        command += &format!(" --scenario {}", quoted(&path.display().to_string()));
    }
    if let Some(variation) = &args.vary {
        command += &format!(" --vary {}", quoted(&variation.to_string()));
    }
    if let Some(intensity) = args.intensity {
        command.push_str(&format!(" --intensity {}", permille(intensity)));
    }
    let options = SweepOptions {
        scenarios,
        intensity_permille: args.intensity,
        ..args.batch.prepare(command, seeds)?
    };
    if args.seeds.is_none() {
        let line = format!("seeds      {seeds}");
        if args.batch.json {
            print_error(&line);
        } else {
            outln!("{line}");
        }
    }
    report_batch(system, &args.batch, sweep::sweep(system, &options)?)
}

impl SweepArgs {
    /// Returns each scenario file with each value of `--vary`.
    fn read_scenarios(&self, system: &impl System) -> anyhow::Result<Vec<ScenarioSource>> {
        let files = match &self.scenario {
            Some(path) => files_of(path)?
                .iter()
                .map(|path| read_source(system, path))
                .collect::<anyhow::Result<_>>()?,
            None => vec![ScenarioSource::default()],
        };
        let Some(Variation(settings)) = &self.vary else {
            return Ok(files);
        };
        files
            .iter()
            .flat_map(|file| settings.iter().map(|setting| file.with(system, setting)))
            .collect()
    }
}

impl BatchArgs {
    /// Gives the system the date of the sweep that this command continues, if there is one.
    pub fn share_start_time(&self, system: &mut impl System) {
        if system.start_time().is_some()
            && let Some(recorded) = recorded_start_time(&self.out, self.shard, self.resume)
        {
            system.adopt_start_time(recorded);
        }
    }

    /// Returns the command that sweeps `seeds`. An open range needs its limits to be repeated.
    pub fn sweep_command(&self, system: &impl System, seeds: Seeds) -> String {
        let mut command = format!("{} sweep --seeds {seeds}", system.command());
        if seeds.is_open() {
            command.extend(
                self.budget
                    .map(|budget| format!(" --budget {}s", budget.as_secs())),
            );
            command.extend(self.minutes.map(|minutes| format!(" --minutes {minutes}")));
            command.extend(self.stop_at_first.then_some(" --stop-at-first"));
        }
        command
    }

    /// Chooses the seeds of a sweep without `--seeds`.
    fn random_seeds(&self) -> anyhow::Result<Seeds> {
        let why = if self.shard.1 > 1 {
            "all shards need the same seeds"
        } else if self.resume {
            "--resume needs the seeds of the earlier sweep"
        } else if self.has_limit() {
            return Ok((random_seed(), None).into());
        } else {
            bail!("specify --seeds A..B, or for random seeds {LIMITS}");
        };
        bail!("{why}; specify them, such as --seeds 0..")
    }

    fn has_limit(&self) -> bool {
        self.budget.is_some() || self.minutes.is_some() || self.stop_at_first
    }

    /// Prepares the output directories, and returns the options of a sweep of generated scenarios.
    /// `command` is the command line that repeats the sweep.
    pub fn prepare(&self, command: String, seeds: Seeds) -> anyhow::Result<SweepOptions> {
        if seeds.is_open() && !self.has_limit() {
            bail!("--seeds {seeds} has no end; specify {LIMITS}");
        }
        // Marking an existing directory changes listings, so it must precede the runs.
        if let Some(dir) = self.html.as_ref().filter(|dir| dir.exists()) {
            output::create_dir(dir).map_err(|error| Error::output_dir(dir, error))?;
        }
        Ok(SweepOptions {
            command,
            seeds,
            shard: self.shard,
            scenarios: vec![ScenarioSource::default()],
            intensity_permille: None,
            jobs: self.jobs.map_or_else(default_jobs, |jobs| jobs as usize),
            budget: self.budget,
            minutes_max: self.minutes,
            stop_at_first: self.stop_at_first,
            out: self.out.clone(),
            resume: self.resume,
            quiet: self.json,
        })
    }
}

/// Prints the summary of many runs, writes its page, and shows or shrinks its first failure.
/// Returns the exit code.
pub fn report_batch(
    system: &impl System,
    args: &BatchArgs,
    summary: SweepSummary,
) -> anyhow::Result<u8> {
    if args.json {
        outln!("{}", summary.to_json())
    } else {
        out!("{summary}")
    }
    let code = summary.exit_code();
    if let Some(dir) = &args.html {
        verdict_or_error(code, write_sweep_page(dir, &summary, system.interpreter()))?;
    }
    // Show the run with the fewest faults among those saved for the first failure.
    let kept = summary
        .failures
        .iter()
        .find(|failure| !failure.known && !failure.kept.is_empty())
        .map(|failure| failure.kept.iter());
    let faults = |dir: &&String| {
        let outcome = RunDir::open(Path::new(dir)).and_then(|dir| dir.outcome());
        outcome.map_or(u64::MAX, |outcome| outcome.faults.values().sum())
    };
    let kept = kept.into_iter().flatten().min_by_key(faults);
    if let Some(dir) = kept.filter(|_| !args.json) {
        outln!("example    {dir}, which has the fewest faults among the saved runs of its failure");
    }
    let shown = match kept.map(Path::new) {
        Some(_) if args.json => Ok(()),
        Some(dir) if args.shrink => shrink_kept(system, dir, &args.out),
        Some(dir) => print_failure(system, dir, &amplify::command_for(system, dir)),
        // If all runs were valid, the sweep has saved no run directories, so a write error concerns
        // the results file.
        None if code == 0 => summary
            .save_error
            .as_ref()
            .map_or(Ok(()), |error| bail!("{error}")),
        None => Ok(()),
    };
    // The timeline above can fill a terminal.
    let commands = summary.format_replay_commands();
    if !args.json && !commands.is_empty() {
        out!("\n{commands}");
    }
    verdict_or_error(code, shown)
}

/// The file itself, or every `.toml` file of a directory, sorted by name.
fn files_of(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_path_buf()]);
    }
    let name = path.display();
    let entries = fs::read_dir(path).with_context(|| name.to_string())?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|e| e == "toml"));
    files.sort();
    if files.is_empty() {
        bail!("{name}: no .toml file in this directory");
    }
    Ok(files)
}
