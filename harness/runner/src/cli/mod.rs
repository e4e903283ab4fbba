//! The command-line interface of a simulator.
//!
//! The exit code is 0 if every run was valid, 1 for a violation, 2 for a usage error or invalid
//! input (with one line on standard error), and 3 if a run was unknown, vacuous or not executed.
//! Results go to standard output, progress bars and errors to standard error.

use crate::build_info;
use crate::rundir::{self, REVISION, first_difference};
use crate::scenario::{
    INTENSITY_PERMILLE_MAX, Scenario, ScenarioFile, binary_name, permille, quoted, replay_flags,
    replay_line,
};
use crate::shrink::{self, Limit};
use crate::sweep::{self, SweepOptions};
use crate::{Keep, Run, System, progress};
use anyhow::{Context as _, anyhow, bail, ensure};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use gamekeeper_reports::cli::{
    DiffArguments, MergeArguments, RunArguments, check_output, print, print_error, write_sweep_page,
};
use gamekeeper_reports::lanes::Lanes;
use gamekeeper_reports::output;
use gamekeeper_reports::results::{SHARDS_MAX, Seeds, recorded_start_time};
use gamekeeper_reports::rundir::{
    self as files, Error, Outcome, RunDir, SCENARIO, Verdict, archive, commit_line,
};
use gamekeeper_reports::summary::Summary;
use gamekeeper_reports::sweep::SweepSummary;
use gamekeeper_reports::system::Interpreter;
use indicatif::{ProgressBar, ProgressStyle};
use signal_hook::consts::{SIGINT, SIGTERM};
use std::ffi::OsString;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;
use std::time::Duration;

macro_rules! out {
    ($($text:tt)*) => { put(format_args!($($text)*)) };
}

macro_rules! outln {
    ($($text:tt)*) => { put(format_args!("{}\n", format_args!($($text)*))) };
}

// Declared after the macros, which it uses.
mod amplify;

/// The first failure to write to standard output. It is reported when the command ends, so that the
/// run directory of a failure is still saved.
static OUTPUT_ERROR: OnceLock<anyhow::Error> = OnceLock::new();

fn put(text: std::fmt::Arguments<'_>) {
    if let Err(error) = print(&text.to_string()) {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// True once a single run that is not hermetic has received SIGINT or SIGTERM. The run must then
/// end, so that its run directory is written.
pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

const SCENARIO_BYTES_MAX: u64 = 4 << 20;
/// Default directory for the run directories of failures.
pub const RUNS: &str = "runs";
/// The [`System::name`] of a system that a Rust test runs.
pub const TEST_NAME: &str = "cargo test";
const EXIT_USAGE: u8 = 2;
const LIMITS: &str = "--budget TIME, --minutes N or --stop-at-first";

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

#[derive(Args, Debug)]
struct FailureArgs {
    /// The run directory. Without one, --seed and --scenario select the run.
    #[arg(value_name = "DIR", conflicts_with_all = ["seed", "scenario", "intensity"])]
    dir: Option<PathBuf>,
    #[command(flatten)]
    source: ScenarioArgs,
}

#[derive(Args, Debug)]
struct ShrinkArgs {
    #[command(flatten)]
    failure: FailureArgs,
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

#[derive(Args, Clone, Debug, Default, PartialEq)]
struct ScenarioArgs {
    /// Generate unspecified values from this seed. The default is the seed in --scenario, or else 0.
    /// Without --scenario, a new run gets a random seed.
    #[arg(long, value_parser = number_in(0..=u64::MAX))]
    seed: Option<u64>,
    /// Use this scenario file (TOML). Values that it does not set are generated from the seed.
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,
    /// Scale the number of faults: 1 is normal, 0 disables faults.
    #[arg(long, value_name = "X", value_parser = parse_intensity)]
    intensity: Option<u32>,
}

#[derive(Args, Clone, Debug, Default, PartialEq)]
struct RunArgs {
    #[command(flatten)]
    source: ScenarioArgs,
    /// Write the run directory here (default: under runs/, and only for a failure).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Write no run directory, and do not repeat a failing run to record one.
    #[arg(long, conflicts_with = "out")]
    verdict_only: bool,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// Also print the generated parameters: timing, sizes, clients, latencies and the fault plan.
    #[arg(long, conflicts_with = "json")]
    verbose: bool,
}

#[derive(Args, Debug)]
struct SweepArgs {
    /// Run these seeds: 0..100 is 0 to 99. The open range 0.. needs --budget, --minutes or
    /// --stop-at-first. With one of those, the default is an open range from a random seed.
    #[arg(long, value_name = "A..[B]", value_parser = parse_seeds)]
    seeds: Option<Seeds>,
    /// Run this scenario file (TOML), or each file in this directory, with every seed.
    #[arg(long, value_name = "FILE|DIR")]
    scenario: Option<PathBuf>,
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

/// Passes a value such as `-1` to the option's parser, whose error says what it expects.
fn accept_negative_numbers(arg: Arg) -> Arg {
    let has_value = arg.get_action().takes_values() && !arg.is_positional();
    arg.allow_negative_numbers(has_value)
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
                    let args = RunArgs {
                        source: failure.source.clone(),
                        ..RunArgs::default()
                    };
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
                if RunDir::open(&args.dir)?.outcome()?.binary != TEST_NAME {
                    self.read_own_outcome(&args.dir)?;
                }
                args.report(self.interpreter).map(|()| 0)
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

/// Explains how to shrink the run directory of a Rust test, which has no command line.
pub fn advise_on_shrinking_a_test(dir: &Path) -> String {
    let scenario = quoted(&dir.join(SCENARIO).to_string_lossy());
    format!(
        "call `testing::simulator(clients).main()` in a binary, and run that with `shrink --scenario {scenario}`"
    )
}

fn usage_error(error: &anyhow::Error) -> ExitCode {
    print_error(&format!("{}: {error:#}", binary_name()));
    ExitCode::from(EXIT_USAGE)
}

/// Formats the parser's error about the command line `words` as one line. What the command expects
/// replaces the usage text.
fn parse_error_line(
    error: &clap::Error,
    root: &clap::Command,
    words: impl Iterator<Item = OsString>,
) -> String {
    let mut root = root.clone();
    root.build();
    let mut subcommands = words.skip(1).filter_map(|word| root.find_subcommand(word));
    let expected = describe_expected(error, subcommands.next().unwrap_or(&root));
    let text = error.to_string();
    let error_lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"))
        .filter(|line| !line.is_empty())
        .collect();
    let joined = error_lines.join(" ").replace(" tip: ", "; ");
    let message = joined.strip_prefix("error: ").unwrap_or(&joined);
    let expected = expected.map_or(String::new(), |it| format!("; {it}"));
    format!("{message}{expected} (see --help)")
}

/// Lists what `command` accepts instead of an unknown word, or describes its missing argument.
fn describe_expected(error: &clap::Error, command: &clap::Command) -> Option<String> {
    let mut args = command.get_arguments().filter(|it| !it.is_hide_set());
    let suggestions = [ContextKind::SuggestedArg, ContextKind::SuggestedSubcommand];
    match error.kind() {
        _ if suggestions.iter().any(|it| error.get(*it).is_some()) => None,
        ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand => {
            let name = |arg: &Arg| {
                arg.get_long()
                    .map_or(arg.to_string(), |it| format!("--{it}"))
            };
            let subcommands = command.get_subcommands().filter(|it| !it.is_hide_set());
            let names = subcommands
                .map(|it| it.get_name().into())
                .chain(args.map(name))
                .filter(|it| !matches!(it.as_str(), "help" | "--help" | "--version"));
            Some(format!("expected {}", Vec::from_iter(names).join(", ")))
        }
        ErrorKind::MissingRequiredArgument | ErrorKind::InvalidValue => {
            let name = match error.get(ContextKind::InvalidArg)? {
                ContextValue::Strings(names) => names.first()?.clone(),
                name => name.to_string(),
            };
            let help = args.find(|it| it.to_string() == name)?.get_help()?;
            Some(format!("{name}: {help}"))
        }
        _ => None,
    }
}

impl ScenarioArgs {
    /// Builds the scenario. Fails if there is neither a seed nor a file.
    fn load<S: System>(&self, system: &S) -> anyhow::Result<Scenario<S::Settings>> {
        self.resolve(system, &self.read(system)?)
    }

    /// Reads the scenario file, which is empty if there is only a seed.
    fn read(&self, system: &impl System) -> anyhow::Result<ScenarioFile> {
        match &self.scenario {
            Some(path) => read_scenario(system, path),
            None if self.seed.is_some() => Ok(ScenarioFile::default()),
            None => bail!("specify a run directory DIR or --seed N (see --help)"),
        }
    }

    fn resolve<S: System>(
        &self,
        system: &S,
        file: &ScenarioFile,
    ) -> anyhow::Result<Scenario<S::Settings>> {
        let prefix = self.file_name().map_or(String::new(), |name| name + ": ");
        let scenario = file.resolve(system, self.seed, self.intensity);
        scenario.map_err(|error| anyhow!("{prefix}{error}"))
    }

    fn file_name(&self) -> Option<String> {
        Some(self.scenario.as_ref()?.display().to_string())
    }
}

fn run<S: System>(system: &S, args: &RunArgs, inspection: &S::Inspection) -> anyhow::Result<u8> {
    let is_inspected = *inspection != S::Inspection::default();
    if is_inspected && args.json {
        bail!("--json prints only one object, and no log; remove one of the options");
    }
    let content = args.source.read(system)?;
    let scenario = args.source.resolve(system, &content)?;
    let file = args.source.file_name();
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
    let run = if is_inspected {
        system.inspect(&scenario, inspection)?
    } else {
        progress::show(system, || args.simulate(system, &scenario))
    };
    let code = run.outcome.verdict.exit_code();
    let dir = match &args.out {
        Some(dir) => Some(dir.clone()),
        None if code != 0 && !args.verdict_only => {
            let name = sweep::run_name(scenario.seed, file.as_deref());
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
        let replay = replay_line(system, &scenario, file.as_deref());
        if file.is_some() {
            for (label, text) in system.describe_hidden(&scenario, &content, &run.outcome) {
                outln!("{label:<10} {text}");
            }
        }
        out!("{}", run.outcome.print(&replay, build_info::commit()));
        if code == 0
            && let Some(text) =
                file.and_then(|path| gamekeeper_text::read(path, SCENARIO_BYTES_MAX).ok())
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
    // Printed before the directory is written: a full disk must not hide the verdict.
    let kept = dir.map_or(Ok(()), |dir| {
        save_run(system, &dir, &scenario, &run, args.json)
    });
    verdict_or_error(code, kept)
}

impl RunArgs {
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

/// Prints the verdict of a saved run, and the events before the violation. `amplify_command`
/// is the next step.
fn print_failure(system: &impl System, dir: &Path, amplify_command: &str) -> anyhow::Result<()> {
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

fn print_timeline(system: &impl System, dir: &Path) -> anyhow::Result<()> {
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

fn run_sweep(system: &mut impl System, args: &SweepArgs) -> anyhow::Result<u8> {
    let seeds = args.seeds.map_or_else(|| args.batch.random_seeds(), Ok)?;
    args.batch.share_start_time(system);
    let mut scenarios = Vec::new();
    let paths = args.scenario.as_deref().map(files_of).transpose()?;
    for path in paths.unwrap_or_default() {
        let name = path.display().to_string();
        let file = read_scenario(system, &path)?;
        // Report an invalid scenario before the first run. Validity does not depend on the seed.
        file.resolve(system, Some(seeds.first), args.intensity)
            .with_context(|| name.clone())?;
        scenarios.push((name, file));
    }
    let mut command = args.batch.sweep_command(system, seeds);
    if let Some(path) = &args.scenario {
        command += &format!(" --scenario {}", quoted(&path.display().to_string()));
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
            command.extend(self.budget.map(|it| format!(" --budget {}s", it.as_secs())));
            command.extend(self.minutes.map(|it| format!(" --minutes {it}")));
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
            scenarios: Vec::new(),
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

/// Shrinks the scenario of a run directory.
fn shrink_kept(system: &impl System, dir: &Path, out: &Path) -> anyhow::Result<()> {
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

fn replay<S: System>(system: &S, dir: &Path, inspection: &S::Inspection) -> anyhow::Result<u8> {
    let recorded = rundir::read(system, dir)?;
    if recorded.outcome.verdict == Verdict::Valid {
        outln!("{}", recorded.scenario.headline());
    } else {
        outln!("{}", recorded.scenario);
    }
    let inspect = || system.inspect(&recorded.scenario, inspection);
    let run = if *inspection == S::Inspection::default() {
        progress::show(system, inspect)?
    } else {
        inspect()?
    };
    let path = quoted(&dir.display().to_string());
    let again = format!("{} replay {path}", system.replay_command());
    out!("{}", run.outcome.print(&again, build_info::commit()));
    if run.outcome.has_no_result || recorded.outcome.has_no_result {
        outln!("result     the fingerprints were not compared, because one run was killed");
        return Ok(run.outcome.verdict.exit_code());
    }
    let mut changed = rundir::changed_inputs(dir, &run);
    changed.extend(system.other_changes(dir));
    for path in &changed {
        outln!("changed    {path} differs from the recorded run's");
    }
    let looks_fixed = run.outcome.verdict == Verdict::Valid
        && matches!(recorded.outcome.verdict, Verdict::Invalid { .. })
        && !recorded.outcome.verdict.is_missed_expectation();
    if run.outcome.fingerprint == recorded.outcome.fingerprint {
        outln!("result     the fingerprint matches the recorded one");
        if looks_fixed {
            amplify::print_no_proof(system, dir);
        }
        return Ok(run.outcome.verdict.exit_code());
    }
    let expected = &recorded.outcome.fingerprint;
    outln!("result     the fingerprint differs from the recorded one, {expected}");
    outln!(
        "binary     recorded by revision {}, replayed by revision {}",
        recorded.revision,
        *REVISION
    );
    if let (Some(then), Some(now)) = (&recorded.outcome.system, &run.outcome.system) {
        for (part, was) in &then.host {
            if let Some(is) = now.host.get(part).filter(|is| *is != was) {
                outln!("{part:<10} recorded on {was}, replayed on {is}");
            }
        }
    }
    if let Some(difference) = first_difference(dir, &run)? {
        outln!("diverges   at {difference}");
    }
    if recorded.revision != *REVISION || !changed.is_empty() {
        let what = if changed.is_empty() {
            "the binary"
        } else {
            "a file"
        };
        outln!(
            "           {what} has changed since the recording, so a difference may be expected"
        );
        if looks_fixed {
            amplify::print_no_proof(system, dir);
        }
        return Ok(run.outcome.verdict.exit_code());
    }
    // A run that is not reproducible indicates a simulator bug or a source of nondeterminism.
    Ok(1)
}

/// The run that `shrink` or `amplify` starts from.
struct FailingRun<T> {
    scenario: Scenario<T>,
    /// The outcome in its run directory, if it has one.
    recorded: Option<Outcome>,
    /// Its directory or command, for the comment in a scenario file.
    origin: String,
    /// Its [`short_name`].
    name: String,
    amplify_command: String,
}

impl<T> FailingRun<T> {
    fn read(system: &impl System<Settings = T>, dir: &Path) -> anyhow::Result<FailingRun<T>> {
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
    fn check_changeable(&self, system: &impl System<Settings = T>) -> anyhow::Result<()> {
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
    fn inputs(&self) -> Vec<PathBuf> {
        match &self.dir {
            Some(dir) => files::paths(dir),
            None => Vec::from_iter(self.source.scenario.clone()),
        }
    }

    fn load<S: System>(&self, system: &S) -> anyhow::Result<FailingRun<S::Settings>> {
        if let Some(dir) = &self.dir {
            return FailingRun::read(system, dir);
        }
        let scenario = self.source.load(system)?;
        let file = self.source.file_name();
        let flags = replay_flags(&scenario, file.as_deref());
        Ok(FailingRun {
            recorded: None,
            amplify_command: format!("{} amplify {flags}", system.command()),
            origin: format!("`{}`", replay_line(system, &scenario, file.as_deref())),
            name: short_name(Path::new(&sweep::run_name(scenario.seed, file.as_deref()))),
            scenario,
        })
    }
}

/// Creates the directories above `out`. Fails if a scenario cannot be written there, or would destroy
/// the system file, one of `inputs`, or another kind of file.
fn prepare_scenario_file(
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

fn run_shrink(system: &impl System, args: &ShrinkArgs) -> anyhow::Result<u8> {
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

/// `5` for the run directory `seed-5`.
fn short_name(dir: &Path) -> String {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.into());
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let name = name.trim_end_matches(archive::SUFFIX);
    name.strip_prefix("seed-").unwrap_or(name).into()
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

fn read_scenario(system: &impl System, path: &Path) -> anyhow::Result<ScenarioFile> {
    let read = || {
        let hint = "a scenario is a TOML file, such as scenario.toml in a run directory";
        let with_hint = |error| anyhow!("{error}; {hint}");
        let text = gamekeeper_text::read(path, SCENARIO_BYTES_MAX).map_err(with_hint)?;
        let file = ScenarioFile::parse(&text)?;
        // An empty file is more likely truncated than intended.
        ensure!(
            !file.is_empty(),
            "the file sets no value; set at least one key, or omit --scenario"
        );
        system.check_file(&file)?;
        Ok(file)
    };
    read().with_context(|| path.display().to_string())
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

/// Returns a seed from the operating system's entropy. It has 32 bits, so that it is short, and exact
/// in TOML and JSON.
fn random_seed() -> u64 {
    RandomState::new().hash_one(()) >> 32
}

fn default_jobs() -> usize {
    thread::available_parallelism().map_or(1, |n| n.get())
}

/// Returns a parser of the whole numbers in `range`.
fn number_in(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|it| range.contains(it));
        number.ok_or_else(|| {
            format!(
                "use a whole number from {} to {}",
                range.start(),
                range.end()
            )
        })
    }
}

/// Parses a decimal number to thousandths without floating point, which could differ between
/// machines.
fn parse_intensity(text: &str) -> Result<u32, String> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = format!("{whole}{fraction:0<3}");
    let is_decimal = digits.bytes().all(|b| b.is_ascii_digit()) && !matches!(text, "" | ".");
    let max = INTENSITY_PERMILLE_MAX;
    match digits.parse::<u32>() {
        Ok(permille) if is_decimal && fraction.len() <= 3 && permille <= max => Ok(permille),
        _ => Err(format!("`{text}` is not a number from 0 to {}", max / 1000)),
    }
}

/// Parses a range of seeds, such as `0..100` or `0..`.
pub fn parse_seeds(text: &str) -> Result<Seeds, String> {
    let parse = |(first, end): (&str, &str)| {
        let end = (!end.is_empty()).then(|| end.parse()).transpose().ok()?;
        let first = first.parse().ok()?;
        Some(Seeds { first, end })
    };
    let seeds = text.split_once("..").and_then(parse);
    seeds.filter(|it| !it.range().is_empty()).ok_or_else(|| {
        format!("`{text}` is not a range of seeds; use A..B with A below B, or A.. with a limit")
    })
}

fn parse_budget(text: &str) -> Result<Duration, String> {
    let parse = |(unit, seconds): (char, u64)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        (count > 0).then(|| Duration::from_secs(seconds * u64::from(count)))
    };
    let budget = [('s', 1), ('m', 60), ('h', 3600)]
        .into_iter()
        .find_map(parse);
    budget.ok_or_else(|| "use a positive whole number with a unit, such as 90s, 10m or 2h".into())
}

fn parse_shard(text: &str) -> Result<(u64, u64), String> {
    let numbers = text.split_once('/').map(|(a, b)| (a.parse(), b.parse()));
    match numbers {
        Some((Ok(shard), Ok(shards))) if shard < shards && shards <= SHARDS_MAX => {
            Ok((shard, shards))
        }
        _ => Err(format!(
            "`{text}` is not a shard; use I/N with I below N, such as 0/4 to 3/4"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_consistent() {
        Cli::<(), (), ()>::command().debug_assert();
    }

    #[test]
    fn intensity_is_read_without_floating_point() {
        for (text, permille) in [
            ("1", 1000),
            ("3", 3000),
            ("0.5", 500),
            (".25", 250),
            ("2.", 2000),
            ("0", 0),
        ] {
            assert_eq!(parse_intensity(text), Ok(permille), "{text}");
        }
        for text in ["", ".", "-1", "1e3", "1.2345", "101", "x", "99999999999"] {
            assert!(parse_intensity(text).is_err(), "{text}");
        }
    }

    #[test]
    fn seeds_are_a_range_that_is_not_empty() {
        assert_eq!(parse_seeds("3..7"), Ok((3, 7).into()));
        assert_eq!(parse_seeds("3.."), Ok((3, None).into()));
        for text in [
            "", "3", "..", "..3", "3..x", "7..3", "3..3", "-1..3", "a..b",
        ] {
            assert!(parse_seeds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn usage_error_is_one_line() {
        for args in [
            vec!["sim", "--sed", "3"],
            vec!["sim", "--seed", "x"],
            vec!["sim", "sweep", "--seeds", "9"],
            vec!["sim", "replay", "run", "--seed", "1"],
        ] {
            let error = Cli::<(), (), ()>::try_parse_from(&args).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{args:?}");
            let words = args.iter().map(OsString::from);
            let line = parse_error_line(&error, &Cli::<(), (), ()>::command(), words);
            assert!(!line.contains('\n') && line.len() > 20, "{line}");
        }
    }
}
