//! The `report` command.
//!
//! Reporting on a run exits with code 0 once the report is written, regardless of the verdict. Any
//! command exits with code 2 and one line on standard error if a file cannot be read or written.

use clap::{Args, Parser, Subcommand};
use gamekeeper_reports::cli::{RunArguments, check_output, print, print_error};
use gamekeeper_reports::diff::Difference;
use gamekeeper_reports::sweep::merge;
use gamekeeper_reports::{ci, nightly};
use gamekeeper_runner::cli::report;
use gamekeeper_sim::Gamekeeper;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Summarise a simulator run directory, or the results of sweeps.
#[derive(Parser)]
#[command(name = "report", version = gamekeeper_runner::VERSION)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: Option<RunArguments>,
}

#[derive(Subcommand)]
enum Command {
    /// Merge and summarise the results of several sweeps, or of all shards of one sweep.
    ///
    /// Exit code: 1 if a run found a violation that is not listed as known, 3 if a run was unknown,
    /// vacuous or not executed, and 0 otherwise.
    Merge(MergeArguments),
    /// Compare two sweeps: list new failures, and runs whose fingerprint or verdict changed.
    ///
    /// Exit code: 1 if there is a difference, 3 if a run is missing from either sweep, and 0
    /// otherwise.
    Diff {
        /// The results of `sim sweep`: a file or a directory.
        old: PathBuf,
        new: PathBuf,
        /// Print one JSON object instead of text.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Args)]
struct MergeArguments {
    /// The results of `sim sweep`. Directories are searched recursively.
    #[arg(required = true, value_name = "FILE|DIR")]
    paths: Vec<PathBuf>,
    /// Report when each failure first appeared. FILE holds the failures of earlier nightly runs,
    /// and this run is added to it.
    #[arg(long, value_name = "FILE", requires = "nightly_run")]
    history: Option<PathBuf>,
    /// The name of this nightly run in the history. An entry with the same name is replaced.
    #[arg(long, alias = "night", value_name = "NAME", requires = "history")]
    nightly_run: Option<String>,
    /// Accept the known failures listed in FILE, one signature per line, as printed after "1 x". A
    /// missing file counts as an empty list.
    #[arg(long, value_name = "FILE")]
    known: Option<PathBuf>,
    /// Print one JSON object instead of text.
    #[arg(long, group = "format")]
    json: bool,
    /// Print JUnit XML instead of text, with one test case per failure.
    #[arg(long, group = "format")]
    junit: bool,
    /// Print GitHub Actions annotations instead of text.
    #[arg(long, group = "format")]
    github: bool,
}

fn main() -> ExitCode {
    let done = match Cli::try_parse() {
        Ok(cli) => execute(&cli),
        Err(error) if error.use_stderr() => error.exit(),
        // `--help` and `--version` are not errors.
        Err(help) => check_output(help.print()).map(|()| 0),
    };
    ExitCode::from(done.unwrap_or_else(|reason| {
        print_error(&format!("report: {reason}"));
        2
    }))
}

fn execute(cli: &Cli) -> Result<u8, String> {
    match (&cli.command, &cli.run) {
        (Some(Command::Merge(arguments)), _) => report_merged(arguments),
        (Some(Command::Diff { old, new, json }), _) => report_difference(old, new, *json),
        (None, Some(arguments)) => report(&Gamekeeper::default(), arguments),
        (None, None) => Err("no run directory was given (see --help)".into()),
    }
}

fn report_merged(arguments: &MergeArguments) -> Result<u8, String> {
    let mut summary = merge(&arguments.paths, |_| ())?;
    let known = arguments.known.as_deref().map(nightly::listed);
    let known = known.transpose()?;
    let earlier = match (&arguments.history, &arguments.nightly_run) {
        (Some(file), Some(name)) => Some(nightly::record(file, summary.nightly_run(name))?),
        _ => None,
    };
    if earlier.is_some() || known.is_some() {
        summary.compare(&earlier.unwrap_or_default(), &known.unwrap_or_default());
    }
    print(&match () {
        () if arguments.json => format!("{}\n", summary.to_json()),
        () if arguments.junit => ci::junit(&summary),
        () if arguments.github => ci::annotations(&summary),
        () => summary.to_string(),
    })?;
    Ok(summary.exit_code())
}

fn report_difference(old: &Path, new: &Path, json: bool) -> Result<u8, String> {
    let difference = Difference::between(old, new)?;
    print(&if json {
        let text = serde_json::to_string(&difference).map_err(|error| error.to_string())?;
        format!("{text}\n")
    } else {
        difference.to_string()
    })?;
    Ok(difference.exit_code())
}
