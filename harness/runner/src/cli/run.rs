//! A single run, which is the command without a subcommand.

use super::failure::print_timeline;
use super::scenario::{SCENARIO_BYTES_MAX, ScenarioArgs};
use super::{RUNS, amplify, put, verdict_or_error};
use crate::rundir;
use crate::scenario::Scenario;
use crate::shrink;
use crate::sweep;
use crate::{Keep, Run, System, build_info, progress};
use anyhow::{Context as _, bail};
use clap::Args;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::{self as files, Error, Verdict, commit_line};
use signal_hook::consts::{SIGINT, SIGTERM};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// True once a single run that is not hermetic has received SIGINT or SIGTERM. The run must then
/// end, so that its run directory is written.
pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(super) struct RunArgs {
    #[command(flatten)]
    pub(super) source: ScenarioArgs,
    /// Write the run directory here (default: under runs/, and only for a failure).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Write no run directory, and do not repeat a failing run to record one.
    #[arg(long, conflicts_with = "out")]
    verdict_only: bool,
    /// Print one JSON object instead of text.
    #[arg(long)]
    pub(super) json: bool,
    /// Also print the generated parameters: timing, sizes, clients, latencies and the fault plan.
    #[arg(long, conflicts_with = "json")]
    verbose: bool,
}

pub(super) fn run<S: System>(
    system: &S,
    args: &RunArgs,
    inspection: &S::Inspection,
) -> anyhow::Result<u8> {
    let is_inspected = *inspection != S::Inspection::default();
    if is_inspected && args.json {
        bail!("--json prints only one object, and no log; remove one of the options");
    }
    let source = args.source.read(system)?;
    let scenario = args.source.resolve(system, &source)?;
    if let Some(dir) = &args.out {
        let inputs = [args.source.scenario.as_deref(), system.file()];
        let inputs = Vec::from_iter(inputs.into_iter().flatten());
        for path in files::paths(dir) {
            gamekeeper_output::check_not_input(&path, &inputs)
                .map_err(|error| Error::output_file(&path, error))?;
        }
        rundir::check_writable(dir)?;
    }
    if args.verbose {
        outln!("{scenario}");
    } else if !args.json {
        outln!("{}", scenario.headline());
    }
    if !system.is_hermetic() {
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, INTERRUPTED.clone())
                .context("cannot install signal handlers")?;
        }
    }
    let mut run = if is_inspected {
        system.inspect(&scenario, inspection)?
    } else {
        progress::show(system, || args.simulate(system, &scenario))
    };
    let code = run.outcome.verdict.exit_code();
    let dir = match &args.out {
        Some(dir) => Some(dir.clone()),
        None if code != 0 && !args.verdict_only => {
            let name = source.run_name(scenario.seed);
            Some(rundir::choose_dir(
                system,
                Path::new(RUNS),
                &name,
                &scenario,
            ))
        }
        None => None,
    };
    if args.json {
        outln!("{}", run.outcome.to_json());
        if code != 0 {
            print_error(&commit_line(build_info::commit()));
        }
    } else {
        let replay = source.replay_line(system, &scenario);
        if !source.is_empty() {
            for (label, text) in system.describe_hidden(&scenario, &source.content, &run.outcome) {
                outln!("{label:<10} {text}");
            }
        }
        out!("{}", run.outcome.print(&replay, build_info::commit()));
        if code == 0
            && let Some(path) = &source.path
            && let Ok(text) = gamekeeper_text::read(path, SCENARIO_BYTES_MAX)
            && let Some(origin) = shrink::origin_in(&text).map(Path::new)
        {
            let dir = if origin.exists() {
                origin
            } else {
                Path::new("RUN_DIRECTORY")
            };
            amplify::print_no_proof(system, dir);
        }
    }
    run.outcome.origin = Some(source.to_origin(system, &scenario));
    // Printed before the directory is written: a full disk must not hide the verdict.
    let kept = dir.map_or(Ok(()), |dir| {
        save_run(system, &dir, &scenario, &run, args.json)
    });
    verdict_or_error(code, kept)
}

impl RunArgs {
    pub(super) fn of(source: ScenarioArgs) -> RunArgs {
        RunArgs {
            source,
            ..RunArgs::default()
        }
    }

    /// Runs a scenario, and records everything if the run will be saved.
    fn simulate<S: System>(&self, system: &S, scenario: &Scenario<S::Settings>) -> Run {
        if self.out.is_some() {
            return system.run(scenario, Keep::Everything);
        }
        let run = system.run(scenario, sweep::first_keep(system));
        if run.outcome.verdict == Verdict::Valid || self.verdict_only {
            return run;
        }
        sweep::run_again(system, scenario, run)
    }
}

fn save_run<S: System>(
    system: &S,
    dir: &Path,
    scenario: &Scenario<S::Settings>,
    run: &Run,
    quiet: bool,
) -> anyhow::Result<()> {
    rundir::write(system, dir, scenario, run)?;
    let explained = rundir::explain(system, dir, run)?;
    if quiet {
        return Ok(());
    }
    outln!("run dir    {}", dir.display());
    for file in explained {
        outln!("see also   {}", file.display());
    }
    print_timeline(system, dir)
}
