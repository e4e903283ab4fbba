//! The command-line interface of a simulator.
//!
//! The exit code is 0 if every run was valid, 1 for a violation, 2 for a usage error or invalid
//! input (with one line on standard error), and 3 if a run was unknown, vacuous or not executed.
//! Results go to standard output, progress bars and errors to standard error.

use crate::rundir::{self, REVISION, Recorded, first_difference};
use crate::scenario::{
    INTENSITY_PERMILLE_MAX, Scenario, ScenarioFile, binary_name, command, permille, quoted,
    replay_line,
};
use crate::shrink;
use crate::sweep::{self, SweepOptions};
use crate::{Inspection, Keep, Run, System};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use gamekeeper_reports::cli::{RunArguments, check_output, print, print_error, write_sweep_page};
use gamekeeper_reports::lanes::Lanes;
use gamekeeper_reports::results::SHARDS_MAX;
use gamekeeper_reports::rundir::{RunDir, Verdict, counted, seconds};
use gamekeeper_reports::summary::Summary;
use gamekeeper_reports::system::Interpreter;
use indicatif::{ProgressBar, ProgressStyle};
use signal_hook::consts::{SIGINT, SIGTERM};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;

macro_rules! out {
    ($($text:tt)*) => { put(format_args!($($text)*)) };
}

macro_rules! outln {
    ($($text:tt)*) => { put(format_args!("{}\n", format_args!($($text)*))) };
}

/// The first failure to write to standard output. It is reported when the command ends, so that the
/// run directory of a failure is still saved.
static OUTPUT_ERROR: OnceLock<String> = OnceLock::new();

fn put(text: std::fmt::Arguments<'_>) {
    if let Err(error) = print(&text.to_string()) {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// True once a single run of executables has received SIGINT or SIGTERM. The run must then end, so
/// that its run directory is written.
pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

const SCENARIO_BYTES_MAX: u64 = 4 << 20;
/// Default directory for the run directories of failures.
const RUNS: &str = "runs";
const EXIT_USAGE: u8 = 2;

/// Run a system and its clients in a deterministic simulator, and check the run.
///
/// Exit code: 0 valid, 1 violation, 2 usage error or invalid input, 3 unknown or vacuous.
#[derive(Parser, Debug)]
#[command(version = crate::VERSION)]
struct Cli {
    /// Run the executables that this system file (TOML) describes.
    #[arg(long, value_name = "FILE", global = true)]
    system: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a range of seeds, each on its own thread, and print a summary.
    ///
    /// Each finished run is appended to results.jsonl in the --out directory; `report merge` reads
    /// that file. Ctrl-C stops starting new runs and prints the summary; a second Ctrl-C exits
    /// immediately. Exit code: as for a single run, and 3 if runs are missing.
    Sweep(SweepArgs),
    /// Rerun the scenario of a run directory and compare the fingerprints.
    Replay {
        /// The run directory.
        dir: PathBuf,
        #[command(flatten)]
        inspection: Inspection,
    },
    /// Shrink a failing run to a minimal scenario.
    Shrink(ShrinkArgs),
    /// Report the events of a run directory, as text or as an HTML page.
    Report(RunArguments),
}

#[derive(Args, Debug)]
struct ShrinkArgs {
    /// The run directory whose scenario to shrink.
    #[arg(value_name = "DIR", conflicts_with_all = ["seed", "scenario", "intensity"])]
    dir: Option<PathBuf>,
    #[command(flatten)]
    source: ScenarioArgs,
    /// Write the shrunk scenario to this file (default: a file in runs/).
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Stop after this many runs.
    #[arg(long, default_value_t = shrink::RUNS_MAX, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    runs: u64,
}

#[derive(Args, Debug, Default, PartialEq)]
struct ScenarioArgs {
    /// Generate unspecified values from this seed (default: the seed in the scenario file, or 0).
    #[arg(long)]
    seed: Option<u64>,
    /// Use this scenario file (TOML). Values that it does not set are generated from the seed.
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,
    /// Scale the number of faults: 1 is normal, 0 disables faults.
    #[arg(long, value_name = "X", value_parser = parse_intensity)]
    intensity: Option<u32>,
}

#[derive(Args, Debug, Default, PartialEq)]
struct RunArgs {
    #[command(flatten)]
    source: ScenarioArgs,
    /// Write the run directory here (default: under runs/, and only for a failure).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// Also print the generated parameters: timing, sizes, clients, latencies and the fault plan.
    #[arg(long, conflicts_with = "json")]
    verbose: bool,
}

#[derive(Args, Debug)]
struct SweepArgs {
    /// Run this half-open range of seeds: 0..100 is 0 to 99.
    #[arg(long, value_name = "A..B", value_parser = parse_seeds)]
    seeds: (u64, u64),
    /// Run only this shard of the seeds: 0/4 is the first of four shards, 3/4 the last.
    #[arg(long, value_name = "I/N", value_parser = parse_shard, default_value = "0/1", hide_default_value = true)]
    shard: (u64, u64),
    /// Run this scenario file (TOML), or each file in this directory, with every seed.
    #[arg(long, value_name = "FILE|DIR")]
    scenario: Option<PathBuf>,
    /// Scale the number of faults: 1 is normal, 0 disables faults.
    #[arg(long, value_name = "X", value_parser = parse_intensity)]
    intensity: Option<u32>,
    /// Execute this many runs in parallel (default: the number of CPUs).
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1024))]
    jobs: Option<u64>,
    /// Skip the runs that are already in the results file. --seeds may extend its range.
    #[arg(long)]
    resume: bool,
    /// Start no new run after this many minutes.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000))]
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

/// The `main` of a simulator whose system is compiled into it.
pub fn main(system: &impl System) -> ExitCode {
    let command = Cli::command()
        .mut_arg("system", |arg| arg.hide(true))
        .after_help("To test unmodified executables, use sim-exec.");
    parse_and(command, |cli| {
        if let Some(file) = &cli.system {
            return Err(use_sim_exec(file, "--system runs executables"));
        }
        cli.run_dir().map_or(Ok(()), reject_run_of_executables)?;
        cli.execute(system)
    })
}

/// The `main` of `sim-exec`. `open` reads the system file that the command line names, or else the
/// one that its run directory records. Reports need only the `interpreter`.
pub fn main_with_system_file<S: System>(
    open: impl FnOnce(&Path) -> Result<S, String>,
    interpreter: &dyn Interpreter,
) -> ExitCode {
    let command = Cli::command().after_help("To simulate Gamekeeper's own code, use sim.");
    parse_and(command, |cli| {
        let recorded = cli.run_dir().map(recorded_system_file).transpose()?;
        if let Some(Command::Report(args)) = &cli.command {
            return args.report(interpreter).map(|()| 0);
        }
        let usage = "specify --system FILE (see --help); to simulate Gamekeeper, use `sim`";
        cli.execute(&open(&cli.system.clone().or(recorded).ok_or(usage)?)?)
    })
}

/// Reports on a run directory of a system that is compiled into the binary. Returns the exit code
/// or a one-line error.
pub fn report(system: &impl System, args: &RunArguments) -> Result<u8, String> {
    reject_run_of_executables(&args.dir)?;
    args.report(system.interpreter()).map(|()| 0)
}

fn recorded_system_file(dir: &Path) -> Result<PathBuf, String> {
    let recorded = RunDir::open(dir)?.outcome()?.system;
    let other = || {
        format!(
            "{}: this is not a run of executables; use `sim`",
            dir.display()
        )
    };
    Ok(recorded.ok_or_else(other)?.path.into())
}

fn reject_run_of_executables(dir: &Path) -> Result<(), String> {
    match recorded_system_file(dir) {
        Ok(_) => Err(use_sim_exec(dir, "this is a run of executables")),
        Err(_) => Ok(()),
    }
}

fn use_sim_exec(input: &Path, reason: &str) -> String {
    let remedy = "use `sim-exec` (cargo run --release --bin sim-exec -- --help)";
    format!("{}: {reason}; {remedy}", input.display())
}

/// Parses the command line and calls `execute`, which returns an exit code or a one-line error.
fn parse_and(command: clap::Command, execute: impl FnOnce(&Cli) -> Result<u8, String>) -> ExitCode {
    let mut command = command.name(&*binary_name().leak());
    let parsed = command.try_get_matches_from_mut(std::env::args_os());
    let done = match parsed.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) if cli.command.is_some() && cli.run != RunArgs::default() => {
            Err("the options of a subcommand must follow it (see --help)".into())
        }
        Ok(cli) => execute(&cli),
        // `--help` and `--version` are not errors.
        Err(error) if !error.use_stderr() => check_output(error.print()).map(|()| 0),
        Err(error) => Err(parse_error_line(&error.to_string())),
    };
    let printed = OUTPUT_ERROR.get().cloned().map_or(Ok(()), Err);
    let done = done.and_then(|code| verdict_or_error(code, printed));
    done.map_or_else(|what| usage_error(&what), ExitCode::from)
}

impl Cli {
    /// The run directory that the command reads.
    fn run_dir(&self) -> Option<&Path> {
        match self.command.as_ref()? {
            Command::Replay { dir, .. } => Some(dir),
            Command::Shrink(args) => args.dir.as_deref(),
            Command::Report(args) => Some(&args.dir),
            Command::Sweep(_) => None,
        }
    }

    /// Executes the command, and returns the exit code.
    fn execute(&self, system: &impl System) -> Result<u8, String> {
        match &self.command {
            None => run(system, &self.run),
            Some(Command::Sweep(args)) => run_sweep(system, args),
            Some(Command::Replay { dir, inspection }) => replay(system, dir, inspection),
            Some(Command::Shrink(args)) => run_shrink(system, args),
            Some(Command::Report(args)) => args.report(system.interpreter()).map(|()| 0),
        }
    }
}

fn usage_error(what: &str) -> ExitCode {
    print_error(&format!("{}: {what}", binary_name()));
    ExitCode::from(EXIT_USAGE)
}

/// Formats the parser's error message as one line, without the usage text.
fn parse_error_line(text: &str) -> String {
    let error_lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"))
        .filter(|line| !line.is_empty())
        .collect();
    let joined = error_lines.join(" ").replace(" tip: ", "; ");
    let message = joined.strip_prefix("error: ").unwrap_or(&joined);
    format!("{message} (see --help)")
}

impl ScenarioArgs {
    /// Builds the scenario. Fails with `usage` if there is neither a seed nor a file.
    fn load<S: System>(&self, system: &S, usage: &str) -> Result<Scenario<S::Settings>, String> {
        let file = match &self.scenario {
            Some(path) => read_scenario(system, path)?,
            None if self.seed.is_some() => ScenarioFile::default(),
            None => return Err(format!("specify {usage} (see --help)")),
        };
        let prefix = self.file_name().map_or(String::new(), |name| name + ": ");
        let scenario = file.resolve(system, self.seed, self.intensity);
        scenario.map_err(|error| format!("{prefix}{error}"))
    }

    fn file_name(&self) -> Option<String> {
        Some(self.scenario.as_ref()?.display().to_string())
    }
}

fn run(system: &impl System, args: &RunArgs) -> Result<u8, String> {
    let scenario = args.source.load(system, "--seed N or --scenario FILE")?;
    let file = args.source.file_name();
    if let Some(dir) = &args.out {
        rundir::check_writable(dir)?;
    }
    if args.verbose {
        outln!("{scenario}");
    } else if !args.json {
        outln!("{}", scenario.headline());
    }
    if system.file().is_some() {
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, INTERRUPTED.clone())
                .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        }
    }
    let keep = args
        .out
        .as_ref()
        .map_or(sweep::first_keep(system), |_| Keep::Everything);
    let mut run = system.run(&scenario, keep);
    if run.outcome.verdict.exit_code() != 0 && args.out.is_none() {
        run = sweep::run_again(system, &scenario, run);
    }
    let code = run.outcome.verdict.exit_code();
    let dir = match &args.out {
        Some(dir) => Some(dir.clone()),
        None if code != 0 => {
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
    } else {
        let replay = replay_line(system, &scenario, file.as_deref());
        out!("{}", run.outcome.print(&replay));
    }
    // Printed before the directory is written: a full disk must not hide the verdict.
    let kept = dir.map_or(Ok(()), |dir| {
        save_run(system, &dir, &scenario, &run, args.json)
    });
    verdict_or_error(code, kept)
}

fn save_run<S: System>(
    system: &S,
    dir: &Path,
    scenario: &Scenario<S::Settings>,
    run: &Run,
    quiet: bool,
) -> Result<(), String> {
    let explained = rundir::write(system, dir, scenario, run)?;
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
fn verdict_or_error(code: u8, kept: Result<(), String>) -> Result<u8, String> {
    match kept {
        Err(what) if code != 0 => {
            print_error(&format!("{}: {what}", binary_name()));
            Ok(code)
        }
        kept => kept.map(|()| code),
    }
}

/// Prints the verdict of a saved run, and the events before the violation.
fn print_failure(system: &impl System, dir: &Path) -> Result<(), String> {
    let outcome = rundir::read(system, dir)?.outcome;
    outln!("run dir    {}", dir.display());
    outln!("verdict    {}", outcome.verdict);
    for record in outcome.records() {
        outln!("           - {record}");
    }
    for caveat in outcome.caveats() {
        outln!("note       {caveat}");
    }
    print_timeline(system, dir)
}

/// Prints the events before the violation of a saved run, if it has one.
fn print_timeline(system: &impl System, dir: &Path) -> Result<(), String> {
    let run = gamekeeper_reports::read::read(dir, system.interpreter())?;
    // The events of one run do not explain why another run differed.
    if matches!(&run.outcome.verdict, Verdict::Invalid { property, .. } if property == sweep::DETERMINISM)
    {
        return Ok(());
    }
    out!("{}", Summary::of(&run, &Lanes::of(&run)).timeline_text());
    Ok(())
}

fn run_sweep(system: &impl System, args: &SweepArgs) -> Result<u8, String> {
    let mut scenarios = Vec::new();
    let paths = args.scenario.as_deref().map(files_of).transpose()?;
    for path in paths.unwrap_or_default() {
        let (name, file) = (path.display().to_string(), read_scenario(system, &path)?);
        // Report an invalid scenario before the first run. Validity does not depend on the seed.
        file.resolve(system, Some(args.seeds.0), args.intensity)
            .map_err(|error| format!("{name}: {error}"))?;
        scenarios.push((name, file));
    }
    let (first, end) = args.seeds;
    let mut command = format!("{} sweep --seeds {first}..{end}", command(system));
    if let Some(path) = &args.scenario {
        command += &format!(" --scenario {}", quoted(&path.display().to_string()));
    }
    if let Some(intensity) = args.intensity {
        command.push_str(&format!(" --intensity {}", permille(intensity)));
    }
    let options = SweepOptions {
        command,
        seeds: args.seeds,
        shard: args.shard,
        scenarios,
        intensity_permille: args.intensity,
        jobs: args.jobs.map_or_else(default_jobs, |jobs| jobs as usize),
        minutes_max: args.minutes,
        stop_at_first: args.stop_at_first,
        out: args.out.clone(),
        resume: args.resume,
        quiet: args.json,
    };
    let summary = sweep::sweep(system, &options)?;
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
        .find(|failure| !failure.known)
        .map(|failure| failure.kept.iter());
    let faults = |dir: &&String| {
        let outcome = RunDir::open(Path::new(dir)).and_then(|dir| dir.outcome());
        outcome.map_or(u64::MAX, |outcome| outcome.faults.values().sum())
    };
    let kept = kept.into_iter().flatten().min_by_key(faults);
    let shown = match kept.map(Path::new) {
        Some(_) if args.json => Ok(()),
        Some(dir) if args.shrink => shrink_kept(system, dir, &args.out),
        Some(dir) => print_failure(system, dir),
        // If all runs were valid, the sweep has saved no run directories, so a write error concerns
        // the results file.
        None if code == 0 => summary.save_error.map_or(Ok(()), Err),
        None => Ok(()),
    };
    verdict_or_error(code, shown)
}

/// Shrinks the scenario of a run directory.
fn shrink_kept(system: &impl System, dir: &Path, out: &Path) -> Result<(), String> {
    let scenario = rundir::read(system, dir)?.scenario;
    let (name, origin) = (shrunk_name(dir), origin_of(dir));
    let (file, runs) = (out.join(format!("{name}.toml")), shrink::RUNS_MAX);
    shrink_to(system, &file, (out, &name), &scenario, &origin, runs)
}

/// Reads a run directory for replay.
///
/// # Errors
///
/// Fails if the directory is invalid or was written by a different binary.
fn read_for_replay<S: System>(system: &S, dir: &Path) -> Result<Recorded<S::Settings>, String> {
    let ran = RunDir::open(dir)?.outcome()?.binary;
    let this = system.name();
    if ran != this && !ran.is_empty() && system.file().is_none() {
        return Err(format!(
            "{}: this run was recorded by the binary {ran}, not by {this}",
            dir.display()
        ));
    }
    Ok(rundir::read(system, dir)?)
}

fn replay(system: &impl System, dir: &Path, inspection: &Inspection) -> Result<u8, String> {
    let recorded = read_for_replay(system, dir)?;
    outln!("{}", recorded.scenario);
    let run = system.inspect(&recorded.scenario, inspection)?;
    let path = quoted(&dir.display().to_string());
    let again = format!("{} replay {path}", command(system));
    out!("{}", run.outcome.print(&again));
    let changed = rundir::changed_inputs(dir, &run);
    for path in &changed {
        outln!("changed    {path} differs from the recorded run's");
    }
    if run.outcome.fingerprint == recorded.outcome.fingerprint {
        outln!("result     the fingerprint matches the recorded one");
        return Ok(run.outcome.verdict.exit_code());
    }
    let expected = &recorded.outcome.fingerprint;
    outln!("result     the fingerprint differs from the recorded one, {expected}");
    outln!(
        "binary     recorded by revision {}, replayed by revision {}",
        recorded.revision,
        *REVISION
    );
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
        return Ok(run.outcome.verdict.exit_code());
    }
    // A run that is not reproducible indicates a simulator bug or a source of nondeterminism.
    Ok(1)
}

fn run_shrink(system: &impl System, args: &ShrinkArgs) -> Result<u8, String> {
    let (scenario, origin, name) = match &args.dir {
        Some(dir) => {
            let scenario = read_for_replay(system, dir)?.scenario;
            (scenario, origin_of(dir), shrunk_name(dir))
        }
        None => {
            let scenario = args.source.load(system, "DIR or --seed N")?;
            let name = args.source.file_name();
            let origin = format!("`{}`", replay_line(system, &scenario, name.as_deref()));
            let name = shrunk_name(Path::new(&sweep::run_name(scenario.seed, name.as_deref())));
            (scenario, origin, name)
        }
    };
    let out = match &args.out {
        Some(path) => path.clone(),
        None => Path::new(RUNS).join(format!("{name}.toml")),
    };
    let place = (Path::new(RUNS), &*name);
    shrink_to(system, &out, place, &scenario, &origin, args.runs)?;
    Ok(0)
}

/// `shrunk-5` for the run directory `seed-5`.
fn shrunk_name(dir: &Path) -> String {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.into());
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    format!("shrunk-{}", name.strip_prefix("seed-").unwrap_or(&name))
}

fn origin_of(dir: &Path) -> String {
    format!("`{}`", dir.display())
}

/// Shrinks a failing scenario and prints the failure. Writes the shrunk scenario to `out`, and
/// saves its run directory as `name` under `runs`.
fn shrink_to<S: System>(
    system: &S,
    out: &Path,
    (runs, name): (&Path, &str),
    scenario: &Scenario<S::Settings>,
    origin: &str,
    runs_max: u64,
) -> Result<(), String> {
    if let Some(directory) = out.parent() {
        fs::create_dir_all(directory).map_err(|e| format!("{}: {e}", directory.display()))?;
    }
    let named = |e: std::io::Error| format!("{}: {e}", out.display());
    let keep = |text: &str| fs::write(out, text).map_err(named);
    // Check that `out` is writable without truncating it, because it may be the file from which the
    // scenario was read.
    let is_new = !out.exists();
    let mut options = fs::OpenOptions::new();
    options.append(true).create(true).open(out).map_err(named)?;
    let shrunk = shrink_with_bar(system, scenario, runs_max, |smaller| {
        // Save progress in case the process is interrupted. The final write reports any error.
        let _kept = keep(&shrink::to_file(smaller, origin));
    });
    if shrunk.is_err() && is_new {
        fs::remove_file(out).map_err(named)?;
    }
    let shrunk = shrunk?;
    keep(&shrink::to_file(&shrunk, origin))?;
    outln!("{}", shrunk.scenario);
    outln!("before     {}", sizes(scenario));
    outln!("after      {}", sizes(&shrunk.scenario));
    outln!("fails      {}", shrunk.verdict.signature());
    let end = if shrunk.reached_limit {
        "; stopped by --runs, the scenario could be smaller"
    } else {
        ""
    };
    outln!("runs       {}{end}", shrunk.runs);
    outln!("shrunk to  {}", out.display());
    let run = system.run(&shrunk.scenario, Keep::Everything);
    let dir = rundir::choose_dir(system, runs, name, &shrunk.scenario);
    rundir::write(system, &dir, &shrunk.scenario, &run)?;
    print_failure(system, &dir)
}

fn sizes<S>(scenario: &Scenario<S>) -> String {
    let faults = counted(scenario.plan.len() as u64, "fault");
    let servers = counted(scenario.cluster.servers(), "server");
    let duration = seconds(scenario.phases.faults_ms * 1_000_000);
    format!("{faults}, {servers}, a fault phase of {duration}")
}

/// Shrinks with a progress bar if standard error is a terminal, and otherwise prints a line for
/// each smaller scenario. Calls `on_smaller` with each smaller scenario.
fn shrink_with_bar<S: System>(
    system: &S,
    scenario: &Scenario<S::Settings>,
    runs_max: u64,
    on_smaller: impl Fn(&shrink::Shrunk<S::Settings>),
) -> Result<shrink::Shrunk<S::Settings>, String> {
    let bar = ProgressBar::new(runs_max);
    let template = "{bar:40} {pos}/{len} runs, {msg}";
    bar.set_style(ProgressStyle::with_template(template).expect("the template is well-formed"));
    let run_scenario = |scenario: &Scenario<S::Settings>| {
        let run = system.run(scenario, Keep::Outcome);
        run.outcome.verdict
    };
    let mut smallest = scenario.clone();
    let shrunk = shrink::shrink(system, scenario, runs_max, run_scenario, |best| {
        bar.set_position(best.runs);
        if best.scenario == smallest {
            return;
        }
        smallest = best.scenario.clone();
        on_smaller(best);
        let left = sizes(&smallest);
        if bar.is_hidden() {
            print_error(&format!("run {}: {left} left", best.runs));
        }
        bar.set_message(format!("{left} left"));
    });
    bar.finish_and_clear();
    shrunk
}

fn read_scenario(system: &impl System, path: &Path) -> Result<ScenarioFile, String> {
    let at_path = |what: String| format!("{}: {what}", path.display());
    let hint = "a scenario is a TOML file, such as scenario.toml in a run directory";
    let meta = fs::metadata(path).map_err(|e| at_path(format!("{e}; {hint}")))?;
    if meta.len() > SCENARIO_BYTES_MAX {
        let long = format!("larger than {SCENARIO_BYTES_MAX} bytes");
        return Err(at_path(format!("{long}; {hint}")));
    }
    let text = fs::read_to_string(path).map_err(|e| at_path(format!("{e}; {hint}")))?;
    let file = ScenarioFile::parse(&text).map_err(|e| at_path(e.to_string()))?;
    if file.is_empty() {
        // An empty file is more likely truncated than intended.
        let hint = "set at least one key, or omit --scenario";
        return Err(at_path(format!("the file sets no value; {hint}")));
    }
    if file.has_key("server") {
        let remedy = "run it with `sim-exec --system FILE`";
        return Err(at_path(format!(
            "this is a system file, not a scenario; {remedy}"
        )));
    }
    match system.file() {
        None if file.has_key("disk_model") => {
            Err(use_sim_exec(path, "this scenario is for executables"))
        }
        Some(_) if file.has_key("workloads") => Err(at_path(
            "this scenario has workloads for Gamekeeper; use `sim`".into(),
        )),
        _ => Ok(file),
    }
}

/// The file itself, or every `.toml` file of a directory, sorted by name.
fn files_of(path: &Path) -> Result<Vec<PathBuf>, String> {
    if !path.is_dir() {
        return Ok(vec![path.to_path_buf()]);
    }
    let name = path.display();
    let entries = fs::read_dir(path).map_err(|error| format!("{name}: {error}"))?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|e| e == "toml"));
    files.sort();
    if files.is_empty() {
        return Err(format!("{name}: no .toml file in this directory"));
    }
    Ok(files)
}

fn default_jobs() -> usize {
    thread::available_parallelism().map_or(1, |n| n.get())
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

fn parse_seeds(text: &str) -> Result<(u64, u64), String> {
    match text.split_once("..").map(|(a, b)| (a.parse(), b.parse())) {
        Some((Ok(first), Ok(end))) if first < end => Ok((first, end)),
        _ => Err(format!(
            "`{text}` is not a range of seeds; use A..B with A below B"
        )),
    }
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
        Cli::command().debug_assert();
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
    fn seeds_are_half_open_and_not_empty() {
        assert_eq!(parse_seeds("3..7"), Ok((3, 7)));
        for text in ["", "3", "..", "3..", "7..3", "3..3", "-1..3", "a..b"] {
            assert!(parse_seeds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn usage_error_is_one_line() {
        for args in [
            vec!["sim", "--sed", "3"],
            vec!["sim", "--seed", "x"],
            vec!["sim", "sweep"],
            vec!["sim", "sweep", "--seeds", "9"],
            vec!["sim", "replay"],
        ] {
            let error = Cli::try_parse_from(&args).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{args:?}");
            let line = parse_error_line(&error.to_string());
            assert!(!line.contains('\n') && line.len() > 20, "{line}");
        }
    }
}
