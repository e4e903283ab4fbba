//! The command-line interface of a simulator.
//!
//! The exit code is 0 if every run was valid, 1 for a violation, 2 for a usage error or invalid
//! input (with one line on standard error), and 3 if a run was unknown, vacuous or not executed.
//! Results go to standard output, progress bars and errors to standard error.

use self::failure::FailureArgs;
use self::replay::replay;
use self::run::{RunArgs, run};
use self::scenario::random_seed;
use self::shrink::{ShrinkArgs, run_shrink};
use self::sweep::{SweepArgs, run_sweep};
use self::usage::{accept_negative_numbers, parse_error_line, usage_error};
use crate::System;
use crate::scenario::{binary_name, quoted};
use anyhow::{anyhow, bail};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use gamekeeper_reports::cli::{
    DiffArguments, MergeArguments, RunArguments, check_output, print, print_error,
};
use gamekeeper_reports::rundir::{Outcome, RunDir, archive};
use gamekeeper_reports::system::Interpreter;
use std::path::Path;
use std::process::ExitCode;
use std::sync::OnceLock;

macro_rules! out {
    ($($text:tt)*) => { put(format_args!($($text)*)) };
}

macro_rules! outln {
    ($($text:tt)*) => { put(format_args!("{}\n", format_args!($($text)*))) };
}

// Declared after the macros, which they use.
mod amplify;
mod failure;
mod replay;
mod run;
mod scenario;
mod shrink;
mod sweep;
mod usage;
mod values;

pub use failure::timeline_of;
pub use run::is_interrupted;
pub use shrink::advise_on_shrinking_a_test;
pub use sweep::{BatchArgs, report_batch};
pub use values::parse_seeds;

/// The first failure to write to standard output. It is reported when the command ends, so that the
/// run directory of a failure is still saved.
static OUTPUT_ERROR: OnceLock<anyhow::Error> = OnceLock::new();

fn put(text: std::fmt::Arguments<'_>) {
    if let Err(error) = print(&text.to_string()) {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

/// Default directory for the run directories of failures.
pub const RUNS: &str = "runs";

/// The [`System::name`] of a system that a Rust test runs.
pub const TEST_NAME: &str = "cargo test";

const EXIT_CODES: &str =
    "Exit code: 0 valid, 1 violation, 2 usage error or invalid input, 3 unknown or vacuous.";

/// What distinguishes the command line of one simulator.
pub struct Simulator<'a> {
    /// The [`System::name`] of the runs that this simulator reads.
    pub name: &'a str,
    /// The first line of `--help`.
    pub summary: &'a str,
    /// Commands for `--help`, indented by two spaces.
    pub examples: &'a str,
    pub interpreter: &'a dyn Interpreter,
    /// Whether servers report their state, which `report --at` prints.
    pub reports_states: bool,
}

/// The subcommands that a simulator adds to the common ones, or `()`. `O` are the options that
/// select the system; a subcommand that needs a system includes them with `#[command(flatten)]`.
pub trait Extension<S, O>: Subcommand {
    /// Executes the subcommand. Returns the exit code, or one line about invalid input.
    fn execute(&self, context: &Context<'_, S, O>) -> anyhow::Result<u8>;
}

impl<S, O> Extension<S, O> for () {
    fn execute(&self, _: &Context<'_, S, O>) -> anyhow::Result<u8> {
        unreachable!("no command line is parsed as `()`")
    }
}

/// The options that select the system. They may precede a subcommand, follow it, or both.
pub trait SystemOptions: Args {
    /// Completes the options that follow the subcommand with those that precede it.
    fn or(&self, outer: &Self) -> Self;
}

/// The run directory that a command reads.
pub struct RecordedRun<'a> {
    pub dir: &'a Path,
    pub outcome: Outcome,
    /// False if the command predicts new runs, and must therefore see the host as they will.
    pub is_replayed: bool,
}

/// Creates a system from the simulator's options and, if the command reads one, from a recorded
/// run. The error is one line.
pub type Open<'a, S, O> = &'a dyn Fn(&O, Option<RecordedRun<'_>>) -> anyhow::Result<S>;

/// Gives a subcommand access to the system that the command line selects.
pub struct Context<'a, S, O> {
    simulator: &'a Simulator<'a>,
    /// The options that precede the subcommand.
    options: &'a O,
    open: Open<'a, S, O>,
}

impl<S, O: SystemOptions> Context<'_, S, O> {
    /// Opens the system that `options` select, which follow the subcommand. The fallbacks are the
    /// options that precede it, and then the system that has recorded the run directory `dir`.
    pub fn open(&self, options: &O, dir: Option<&Path>) -> anyhow::Result<S> {
        self.open_with(options, self.read(dir)?)
    }

    /// Like [`Self::open`], but takes only the choice of the system from `dir`.
    fn open_for_new_runs(&self, options: &O, dir: Option<&Path>) -> anyhow::Result<S> {
        let run = self.read(dir)?.map(|run| RecordedRun {
            is_replayed: false,
            ..run
        });
        self.open_with(options, run)
    }

    fn open_with(&self, options: &O, run: Option<RecordedRun<'_>>) -> anyhow::Result<S> {
        (self.open)(&options.or(self.options), run)
    }

    fn read<'a>(&self, dir: Option<&'a Path>) -> anyhow::Result<Option<RecordedRun<'a>>> {
        let read = |dir| {
            RunDir::open(dir)?.require_runnable()?;
            let outcome = self.simulator.read_own_outcome(dir);
            outcome.map(|outcome| RecordedRun {
                dir,
                outcome,
                is_replayed: true,
            })
        };
        dir.map(read).transpose()
    }
}

// `O` are the options that select the system, `I` is its `System::Inspection`, and `E` is the
// simulator's `Extension`.
#[derive(Parser, Debug)]
#[command(version = &*crate::build_info::version().leak())]
struct Cli<O: Args, I: Args, E: Subcommand> {
    #[command(flatten)]
    options: O,
    #[command(subcommand)]
    command: Option<Command<O, I, E>>,
    #[command(flatten)]
    run: RunArgs,
    #[command(flatten)]
    inspection: I,
}

#[derive(Subcommand, Debug)]
enum Command<O: Args, I: Args, E: Subcommand> {
    /// Run seeds in parallel, for a range or for a time, and print a summary.
    ///
    /// Each finished run is appended to results.jsonl in the --out directory; `merge` reads
    /// that file. Ctrl-C stops starting new runs and prints the summary; a second Ctrl-C exits
    /// immediately. Exit code: as for a single run, and 3 if the sweep is incomplete. A closed
    /// range is complete when all its seeds have run, and an open one when its time has ended.
    Sweep {
        #[command(flatten)]
        options: O,
        #[command(flatten)]
        args: SweepArgs,
    },
    /// Rerun the scenario of a run directory and compare the fingerprints, or rerun a seed.
    Replay {
        #[command(flatten)]
        failure: FailureArgs,
        #[command(flatten)]
        options: O,
        #[command(flatten)]
        inspection: I,
    },
    /// Shrink a failing run to a minimal scenario.
    Shrink {
        #[command(flatten)]
        options: O,
        #[command(flatten)]
        args: ShrinkArgs,
    },
    /// Turn a failing run into a short scenario that fails with many seeds: a regression test.
    ///
    /// Run this before you fix the bug. The search lengthens, repeats and retargets the run's faults,
    /// and counts only the same failure. It then measures the scenario and a plain sweep with unused
    /// seeds, and prints the sweep that catches the bug with 99 % confidence. Ctrl-C writes the best
    /// scenario so far. Exit code: 0 if the scenario fails more often than a plain sweep, and 3 if not.
    Amplify {
        #[command(flatten)]
        options: O,
        #[command(flatten)]
        args: amplify::AmplifyArgs,
    },
    #[command(flatten)]
    Extension(E),
    /// Report the events of a run directory, as text or as an HTML page.
    Report(RunArguments),
    /// Merge and summarise the results of several sweeps, or of all shards of one sweep.
    ///
    /// Exit code: 1 if a run found a violation that is not listed as known, 3 if a run was unknown,
    /// vacuous or not executed, and 0 otherwise.
    Merge(MergeArguments),
    /// Compare two sweeps: list new failures, and runs whose fingerprint or verdict changed.
    ///
    /// If both sweeps count the evaluations of properties, also compare these counts and the
    /// exemptions, because a check that no longer runs changes no fingerprint.
    ///
    /// Exit code: 1 if there is a difference, 3 if a run is missing from either sweep, and 0
    /// otherwise. Two sweeps of the same open range may end at different seeds.
    Diff(DiffArguments),
}

/// The `main` of a simulator with the options `O` and the additional subcommands `E`.
pub fn main<S: System, O: SystemOptions, E: Extension<S, O>>(
    simulator: &Simulator<'_>,
    open: Open<'_, S, O>,
) -> ExitCode {
    let mut command = Cli::<O, S::Inspection, E>::command()
        .name(&*binary_name().leak())
        .about(simulator.summary.to_string())
        .after_help(format!("Examples:\n{}\n\n{EXIT_CODES}", simulator.examples))
        .mut_subcommand("report", |report| {
            report.mut_arg("at", |at| at.hide(!simulator.reports_states))
        })
        .mut_args(accept_negative_numbers)
        .mut_subcommands(|it| it.mut_args(accept_negative_numbers));
    let parsed = command.try_get_matches_from_mut(std::env::args_os());
    let done = match parsed.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => simulator.execute::<S, O, E>(&cli, open),
        // `--help` and `--version` are not errors.
        Err(error) if !error.use_stderr() => check_output(error.print()).map(|()| 0),
        Err(error) => Err(anyhow!(parse_error_line(
            &error,
            &command,
            std::env::args_os()
        ))),
    };
    let printed = OUTPUT_ERROR
        .get()
        .map_or(Ok(()), |error| bail!("{error:#}"));
    let done = done.and_then(|code| verdict_or_error(code, printed));
    done.map_or_else(|error| usage_error(&error), ExitCode::from)
}

impl Simulator<'_> {
    /// Executes a command, and returns the exit code.
    fn execute<S: System, O: SystemOptions, E: Extension<S, O>>(
        &self,
        cli: &Cli<O, S::Inspection, E>,
        open: Open<'_, S, O>,
    ) -> anyhow::Result<u8> {
        let Some(command) = &cli.command else {
            let system = open(&cli.options, None)?;
            let mut args = cli.run.clone();
            if args.source.seed.is_none() && args.source.scenario.is_none() {
                let seed = *args.source.seed.insert(random_seed());
                // Text begins with the seed, but JSON is printed only if the run ends.
                if args.json {
                    print_error(&format!("seed       {seed}"));
                }
            }
            return run(&system, &args, &cli.inspection);
        };
        if cli.run != RunArgs::default() || cli.inspection != S::Inspection::default() {
            bail!("the options of a subcommand must follow it (see --help)");
        }
        let context = Context {
            simulator: self,
            options: &cli.options,
            open,
        };
        match command {
            Command::Sweep { options, args } => run_sweep(&mut context.open(options, None)?, args),
            Command::Replay {
                failure,
                options,
                inspection,
            } => match &failure.dir {
                Some(dir) => replay(&context.open(options, Some(dir))?, dir, inspection),
                None => {
                    let args = RunArgs::of(failure.source.clone());
                    run(&context.open(options, None)?, &args, inspection)
                }
            },
            Command::Shrink { options, args } => {
                run_shrink(&context.open(options, args.failure.dir.as_deref())?, args)
            }
            Command::Amplify { options, args } => {
                args.amplify(&context.open_for_new_runs(options, args.failure.dir.as_deref())?)
            }
            Command::Extension(command) => command.execute(&context),
            Command::Report(args) => {
                // A test has no command line of its own.
                let dir = RunDir::open(&args.dir)?;
                let mut replay = None;
                if dir.outcome()?.binary != TEST_NAME {
                    self.read_own_outcome(&args.dir)?;
                    let path = quoted(&args.dir.display().to_string());
                    let command = format!("{} replay {path}", binary_name());
                    replay = dir.require_runnable().is_ok().then_some(command);
                }
                args.report(self.interpreter, replay).map(|()| 0)
            }
            Command::Merge(args) => args.merge(self.interpreter),
            Command::Diff(args) => args.diff(),
        }
    }

    /// Reads the outcome of a run directory. Fails if another simulator has written it.
    fn read_own_outcome(&self, dir: &Path) -> anyhow::Result<Outcome> {
        let mut outcome = RunDir::open(dir)?.outcome()?;
        // An archive contains its system file, so the recorded path must not be opened.
        if let Some(system) = outcome.system.as_mut().filter(|_| archive::is_archive(dir)) {
            system.path = dir.display().to_string();
        }
        if outcome.binary == TEST_NAME && self.name != TEST_NAME {
            let advice = advise_on_shrinking_a_test(dir);
            bail!(
                "{}: this run needs the clients of its test; to replay it, use `{TEST_NAME}`; to shrink it, {advice}",
                dir.display()
            );
        }
        if outcome.binary != self.name && !outcome.binary.is_empty() {
            bail!(
                "{}: this run was not recorded by {}; use `{}`",
                dir.display(),
                self.name,
                outcome.binary
            );
        }
        Ok(outcome)
    }
}

/// Returns the exit code. The code of a failed run or sweep takes precedence over an error in
/// saving or printing it.
fn verdict_or_error(code: u8, kept: anyhow::Result<()>) -> anyhow::Result<u8> {
    match kept {
        Err(error) if code != 0 => {
            print_error(&format!("{}: {error:#}", binary_name()));
            Ok(code)
        }
        kept => kept.map(|()| code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_consistent() {
        Cli::<(), (), ()>::command().debug_assert();
    }
}
