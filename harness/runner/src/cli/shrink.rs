//! The subcommand `shrink`.

use super::failure::{FailingRun, FailureArgs, prepare_scenario_file, print_failure};
use super::values::{number_in, parse_budget};
use super::{RUNS, put};
use crate::rundir;
use crate::scenario::{Scenario, quoted};
use crate::shrink::{self, Limit};
use crate::{Keep, System, build_info, progress};
use anyhow::Context as _;
use clap::Args;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::{self as files, Error, SCENARIO, commit_line};
use indicatif::{ProgressBar, ProgressStyle};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Args, Debug)]
pub(super) struct ShrinkArgs {
    #[command(flatten)]
    pub(super) failure: FailureArgs,
    /// Write the shrunk scenario to this file (default: a file in runs/).
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Stop after this CPU time, such as 90s, 10m or 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_budget)]
    budget: Option<Duration>,
    /// Stop after this many runs (default without --budget: 500). Unlike a budget, this is
    /// reproducible.
    #[arg(long, value_parser = number_in(1..=1_000_000))]
    runs: Option<u64>,
}

/// Explains how to shrink the run directory of a Rust test, which has no command line.
pub fn advise_on_shrinking_a_test(dir: &Path) -> String {
    let scenario = quoted(&dir.join(SCENARIO).to_string_lossy());
    format!(
        "call `testing::simulator(clients).main()` in a binary, and run that with `shrink --scenario {scenario}`"
    )
}

/// Shrinks the scenario of a run directory.
pub(super) fn shrink_kept(system: &impl System, dir: &Path, out: &Path) -> anyhow::Result<()> {
    let input = FailingRun::read(system, dir)?;
    if let Err(refusal) = input.check_changeable(system) {
        outln!("not shrunk {refusal}");
        return print_failure(system, dir, &input.amplify_command);
    }
    let name = format!("shrunk-{}", input.name);
    let file = out.join(format!("{name}.toml"));
    prepare_scenario_file(system, &file, files::paths(dir))?;
    let limit = Limit::runs(shrink::RUNS_MAX);
    shrink_to(system, &file, (out, &name), &input, limit)
}

pub(super) fn run_shrink(system: &impl System, args: &ShrinkArgs) -> anyhow::Result<u8> {
    let input = args.failure.load(system)?;
    input.check_changeable(system)?;
    let name = format!("shrunk-{}", input.name);
    let out = match &args.out {
        Some(path) => path.clone(),
        None => Path::new(RUNS).join(format!("{name}.toml")),
    };
    prepare_scenario_file(system, &out, args.failure.inputs())?;
    let place = (Path::new(RUNS), &*name);
    let default_runs = args.budget.is_none().then_some(shrink::RUNS_MAX);
    let limit = Limit {
        runs: args.runs.or(default_runs),
        cpu_time: args.budget,
    };
    shrink_to(system, &out, place, &input, limit)?;
    Ok(0)
}

/// Shrinks a failing scenario and prints the failure. Writes the shrunk scenario to `out`, and
/// saves its run directory as `name` under `runs`.
fn shrink_to<S: System>(
    system: &S,
    out: &Path,
    (runs, name): (&Path, &str),
    input: &FailingRun<S::Settings>,
    limit: Limit,
) -> anyhow::Result<()> {
    let origin = &input.origin;
    let named = |error| Error::output_file(out, error);
    let keep = |text: &str| gamekeeper_output::write(out, text.as_bytes()).map_err(named);
    let is_new = !out.exists();
    let shrunk = shrink_with_bar(system, &input.scenario, limit, |smaller| {
        // Save progress in case the process is interrupted. The final write reports any error.
        let _kept = keep(&shrink::to_file(smaller, origin));
    });
    if shrunk.is_err() && is_new && out.exists() {
        fs::remove_file(out).map_err(named)?;
    }
    let shrunk = shrunk?;
    keep(&shrink::to_file(&shrunk, origin))?;
    outln!("{}", shrunk.scenario);
    outln!("before     {}", shrunk.original_size);
    outln!("after      {}", shrunk.size);
    outln!("fails      {}", shrunk.verdict.signature());
    let end = if limit.runs == Some(shrunk.runs) {
        "; stopped by --runs, the scenario could be smaller"
    } else if shrunk.reached_limit {
        "; stopped by --budget, the scenario could be smaller"
    } else {
        ""
    };
    outln!("runs       {}{end}", shrunk.runs);
    outln!("shrunk to  {}", out.display());
    outln!("{}", commit_line(build_info::commit()));
    let run = progress::show(system, || system.run(&shrunk.scenario, Keep::Everything));
    let unrecorded = || format!("cannot record the run of {}", out.display());
    run.outcome.require_result().with_context(unrecorded)?;
    let dir = rundir::choose_dir(system, runs, name, &shrunk.scenario);
    rundir::write(system, &dir, &shrunk.scenario, &run)?;
    // Amplifying starts from the original run, so that it can restore what shrinking has removed.
    print_failure(system, &dir, &input.amplify_command)?;
    rundir::explain(system, &dir, &run)?;
    Ok(())
}

/// Shrinks with a progress bar if standard error is a terminal, and otherwise prints a line
/// whenever the [`shrink::Size`] changes. Calls `on_smaller` with each smaller scenario.
fn shrink_with_bar<S: System>(
    system: &S,
    scenario: &Scenario<S::Settings>,
    limit: Limit,
    on_smaller: impl Fn(&shrink::Shrunk<S::Settings>),
) -> anyhow::Result<shrink::Shrunk<S::Settings>> {
    let bar = ProgressBar::no_length();
    let template = "{elapsed}, {pos} runs{msg}";
    bar.set_style(ProgressStyle::with_template(template).expect("the template is well-formed"));
    bar.enable_steady_tick(progress::INTERVAL);
    let run_scenario =
        |scenario: &Scenario<S::Settings>| system.run(scenario, Keep::Outcome).outcome;
    let mut smallest = scenario.clone();
    let mut last_size = None;
    let shrunk = shrink::shrink(system, scenario, limit, run_scenario, |best| {
        bar.set_position(best.runs);
        if best.scenario == smallest {
            return;
        }
        let before = last_size.replace(best.size).unwrap_or(best.original_size);
        smallest = best.scenario.clone();
        on_smaller(best);
        let after = best.size;
        if bar.is_hidden() && after != before {
            print_error(&format!("run {}: still fails with {after}", best.runs));
        }
        bar.set_message(format!(", still fails with {after}"));
    });
    bar.finish_and_clear();
    shrunk
}
