//! The subcommand `amplify`.

use super::failure::{FailureArgs, prepare_scenario_file};
use super::values::{default_jobs, number_in, parse_budget};
use super::{RUNS, put};
use crate::amplify::{Amplified, Found, MEASURED_SEEDS, Options, Rate, amplify};
use crate::scenario::quoted;
use crate::{System, build_info, sweep};
use anyhow::Context as _;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::{Error, commit_line};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

const EXIT_NOT_BETTER: u8 = 3;
/// The first words of the comment in an amplified scenario file.
const HEADING: &str = "Amplified from";
/// The number of runs that a search should have time for.
const ADVISED_RUNS: u64 = 500;

#[derive(clap::Args, Debug)]
pub(super) struct AmplifyArgs {
    #[command(flatten)]
    pub(super) failure: FailureArgs,
    /// Write the scenario to this file (default: a file in runs/).
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Use at most this CPU time over all jobs, such as 90s, 10m or 2h. Allow for 500 runs or more.
    #[arg(long, value_name = "TIME", value_parser = parse_budget, default_value = "5m")]
    budget: Duration,
    /// Execute this many runs in parallel (default: the number of CPUs).
    #[arg(long, value_parser = number_in(1..=1024))]
    jobs: Option<u64>,
}

impl AmplifyArgs {
    /// Searches, writes the scenario, and returns the exit code.
    pub fn amplify(&self, system: &impl System) -> anyhow::Result<u8> {
        let input = self.failure.load(system)?;
        input.check_changeable(system)?;
        let name = input.name.trim_start_matches("shrunk-");
        let default = Path::new(RUNS).join(format!("amplified-{name}.toml"));
        let out = self.out.as_ref().unwrap_or(&default);
        prepare_scenario_file(system, out, self.failure.inputs())?;

        let interrupted =
            sweep::interruption_with_grace().context("cannot install signal handlers")?;
        let options = Options {
            budget: self.budget,
            jobs: self.jobs.map_or_else(default_jobs, |jobs| jobs as usize),
            interrupted: &interrupted,
            on_progress: &print_error,
        };
        let amplified = amplify(system, &input.scenario, input.recorded.as_ref(), &options)?;

        let mut summary = rates(&amplified);
        summary.push(format!("result     {}", conclusion(&amplified)));
        if interrupted.load(Ordering::Relaxed) {
            summary.push("note       the search was interrupted".into());
        } else if amplified.cpu_time >= self.budget && amplified.runs < ADVISED_RUNS {
            let runs = amplified.runs;
            let minutes = (amplified.cpu_time.as_secs() * ADVISED_RUNS).div_ceil(60 * runs);
            summary.push(format!("note       the budget allowed for {runs} of the advised {ADVISED_RUNS} runs, which need --budget {minutes}m"));
        }
        if let Some(name) = &amplified.known {
            summary.push(format!("note       a sweep exits with 0 despite this failure, until you remove `{name}` from the known failures"));
        }
        summary.extend(recommendation(system, &amplified, out));
        let summary = summary.join("\n");
        let mut written = Ok(());
        if let Some(Found { text, .. }) = &amplified.found {
            let origin = &input.origin;
            let commit = build_info::commit();
            let header = format!("{HEADING} {origin}.\nSimulator at commit {commit}.\n{summary}");
            let comment = String::from_iter(header.lines().map(|line| format!("# {line}\n")));
            written = gamekeeper_output::write(out, (comment + text).as_bytes())
                .inspect(|()| outln!("written to {}", out.display()));
        }
        outln!(
            "runs       {}, in {} s of CPU time",
            amplified.runs,
            amplified.cpu_time.as_secs()
        );
        outln!("{summary}");
        outln!("{}", commit_line(build_info::commit()));
        written.map_err(|error| Error::output_file(out, error))?;
        let is_better = amplified
            .found
            .is_some_and(|it| it.rate.exceeds(amplified.plain));
        Ok(if is_better { 0 } else { EXIT_NOT_BETTER })
    }
}

/// True for the text of a file that this command has written.
pub fn is_result(text: &str) -> bool {
    text.starts_with(&format!("# {HEADING}"))
}

fn rates(amplified: &Amplified) -> Vec<String> {
    let describe = |rate: Rate| {
        if rate.runs == 0 {
            return "not measured".into();
        }
        let mut text = format!(
            "{rate} unused seeds fail in this way ({:.0} %)",
            100.0 * rate.mean()
        );
        if rate.other_failures > 0 {
            text += &format!(", {} in another", rate.other_failures);
        }
        if rate.inconclusive > 0 {
            text += &format!("; {} unknown or vacuous", rate.inconclusive);
        }
        text
    };
    let mut lines = vec![format!("fails      {}", amplified.failure)];
    if let Some(found) = &amplified.found {
        lines.push(format!("amplified  {}", describe(found.rate)));
        if found.depends_on_build {
            lines.push("note       the scenario counts calls or names an address, so an edit may make it pass".into());
        }
    }
    lines.push(format!("plain      {}", describe(amplified.plain)));
    lines
}

fn conclusion(amplified: &Amplified) -> &'static str {
    let plain = amplified.plain;
    match amplified.found.as_ref().map(|it| it.rate) {
        None => {
            "nothing better than a plain sweep was found: no candidate failed, so no file was written; a larger --budget may help"
        }
        Some(rate) if rate.runs == 0 => {
            "the scenario has failed during the search, but may be no better than a plain sweep"
        }
        Some(rate) if rate.exceeds(plain) => "the scenario fails more often than a plain sweep",
        Some(rate) if rate.runs.min(plain.runs) < MEASURED_SEEDS => {
            "nothing better than a plain sweep was found, but these are too few seeds to tell; use a larger --budget"
        }
        Some(_) => "nothing better than a plain sweep was found",
    }
}

/// Describes the shortest sweep that catches the bug, if a measured seed has failed.
fn recommendation(system: &impl System, amplified: &Amplified, out: &Path) -> Option<String> {
    let flag = format!(" --scenario {}", quoted(&out.to_string_lossy()));
    let (seeds, flag) = amplified
        .found
        .iter()
        .map(|it| (it.rate, &*flag))
        .chain([(amplified.plain, "")])
        .filter_map(|(rate, flag)| Some((rate.seeds_to_catch()?, flag)))
        .min()?;
    Some(format!(
        "sweep      this command catches the bug with 99 % confidence:\n           {} sweep{flag} --seeds 0..{seeds}",
        system.command()
    ))
}

/// The command that amplifies a run directory.
pub fn command_for(system: &impl System, dir: &Path) -> String {
    format!(
        "{} amplify {}",
        system.replay_command(),
        quoted(&dir.to_string_lossy())
    )
}

/// Warns that a run which once failed and now passes may still have its bug. `dir` is its run
/// directory.
pub fn print_no_proof(system: &impl System, dir: &Path) {
    outln!(
        "note       this pass proves no fix: any change of the programs can shift the timing that the failure needs"
    );
    outln!(
        "           with the bug still in place, make a scenario that fails with many seeds, and sweep that:"
    );
    outln!("           {}", command_for(system, dir));
}
