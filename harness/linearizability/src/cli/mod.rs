//! What the commands `histcheck` and `zkcheck` share: inputs, common flags, output and exit codes.
//!
//! Results go to standard output. Errors go to standard error, each as one line that says what is
//! wrong and what to do.

pub mod console;
mod input;
mod reduced;

pub use input::Input;

use crate::formats::printable;
use crate::reduce::Budget;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, Parser};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The end of `--help`.
pub const EXIT_CODES: &str = "\
Exit code:
  0 valid    1 invalid    2 usage, input or output error    3 unknown
  With several files, the worst result wins: 2, then 1, then 3.";

/// The result of a command, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    Valid,
    Unknown,
    Invalid,
    Error,
}

/// The result for one readable history.
pub struct Outcome {
    pub status: Status,
    pub text: String,
    /// An object with the key `verdict`.
    pub json: Value,
}

impl Outcome {
    /// Returns the verdict `unknown`, with advice on how to get a better one.
    pub fn unknown(reason: &str, fix: &str) -> Outcome {
        Outcome {
            status: Status::Unknown,
            text: format!("unknown: {reason}\n  {fix}"),
            json: json!({ "verdict": "unknown", "reason": reason, "fix": fix }),
        }
    }

    /// Returns the outcome of a history without a response, for which `valid` would be meaningless.
    pub fn empty() -> Outcome {
        Outcome::unknown(
            "nothing was checked: every request failed or got no response",
            "Did the clients reach the servers, and did they send anything during the recording?",
        )
    }
}

#[derive(Args, Debug)]
pub struct CommonArguments {
    /// The histories to check; `-` reads standard input.
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Print one JSON object per file instead of text.
    #[arg(long)]
    json: bool,
    /// Explain a violation, with a reduced history that fails in the same way.
    #[arg(long)]
    explain: bool,
    /// Write the reduced history to this file, with the mode 600. It replaces only another reduced
    /// history. Implies --explain; one input only.
    #[arg(long, value_name = "OUT")]
    pub reduce: Option<PathBuf>,
    /// Check at most this many candidate histories during a reduction.
    #[arg(long, value_name = "N", default_value_t = Budget::default().checks)]
    checks: u32,
}

impl CommonArguments {
    /// Returns the budget for explaining a violation, or `None` if no explanation was requested.
    pub fn explanation_budget(&self) -> Option<Budget> {
        let budget = Budget {
            checks: self.checks,
            ..Budget::default()
        };
        (self.explain || self.reduce.is_some()).then_some(budget)
    }

    /// Writes the reduced history, if requested.
    ///
    /// # Errors
    /// The file cannot be written. The message names it.
    pub fn write_reduced(&self, history: &[u8]) -> Result<(), String> {
        let Some(file) = &self.reduce else {
            return Ok(());
        };
        // A recording may have appeared there during the reduction.
        reduced::check(file, &self.files)?;
        reduced::write(file, history)
    }

    /// Checks each file, prints its outcome or error, and returns the worst status.
    ///
    /// # Errors
    /// The list of files or the file of `--reduce` is invalid, or standard output cannot be written.
    pub fn check_files(
        &self,
        program: &str,
        check: impl Fn(Input) -> Result<Outcome, String>,
    ) -> Result<Status, String> {
        self.validate(program)?;
        let mut worst = Status::Valid;
        for file in &self.files {
            let outcome = Input::open(file, program).and_then(&check);
            worst = worst.max(outcome.as_ref().map_or(Status::Error, |it| it.status));
            let name = file.display();
            match outcome.map_err(|reason| printable(&format!("{name}: {reason}"))) {
                Ok(outcome) if self.json => print_json(file, outcome.json)?,
                Ok(outcome) => console::print(format!("{name}: {}\n", outcome.text))?,
                Err(reason) if self.json => {
                    print_json(file, json!({ "verdict": "unreadable", "reason": reason }))?;
                }
                Err(reason) => console::print_error(&format!("{program}: {reason}")),
            }
        }
        Ok(worst)
    }

    fn validate(&self, program: &str) -> Result<(), String> {
        if self.files.is_empty() {
            return Err(format!(
                "no history given; `{program} FILE…` checks files, and `{program} -` checks standard input (see `{program} --help`)"
            ));
        }
        if self.reduce.is_some() && self.files.len() > 1 {
            return Err(format!(
                "--reduce writes a single file, so it accepts only one history; run {program} once per history"
            ));
        }
        let is_stdin = |file: &&PathBuf| file.as_os_str() == "-";
        if self.files.iter().filter(is_stdin).count() > 1 {
            return Err("standard input can be read only once; pass `-` at most once".into());
        }
        match &self.reduce {
            Some(file) => reduced::check(file, &self.files),
            None => Ok(()),
        }
    }
}

fn print_json(file: &Path, mut object: Value) -> Result<(), String> {
    object["file"] = file.display().to_string().into();
    console::print(format!("{object}\n"))
}

/// Parses the command line, runs `command`, prints any error, and returns the exit code.
pub fn run<A: Parser>(
    program: &str,
    command: impl FnOnce(A) -> Result<Status, String>,
) -> ExitCode {
    let result = match A::try_parse() {
        Ok(arguments) => command(arguments),
        Err(error) if error.use_stderr() => Err(format_error(&error, program)),
        Err(help) => console::check_output(help.print()).map(|()| Status::Valid),
    };
    let status = result.unwrap_or_else(|reason| {
        console::print_error(&format!("{program}: {}", printable(&reason)));
        Status::Error
    });
    ExitCode::from(match status {
        Status::Valid => 0,
        Status::Invalid => 1,
        Status::Error => 2,
        Status::Unknown => 3,
    })
}

/// Formats a command-line error as one line: the problem, a suggestion, and a pointer to the help.
fn format_error(error: &clap::Error, program: &str) -> String {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        Some(ContextValue::Strings(texts)) => texts.first().cloned(),
        _ => None,
    };
    let rendered = error.to_string();
    let first = rendered.lines().next().unwrap_or_default();
    let first = first.strip_prefix("error: ").unwrap_or(first);
    let suggestion = text(ContextKind::SuggestedArg)
        .or_else(|| text(ContextKind::SuggestedValue))
        .or_else(|| text(ContextKind::SuggestedSubcommand));
    let values = match error.get(ContextKind::ValidValue) {
        Some(ContextValue::Strings(values)) if !values.is_empty() => Some(values.join(", ")),
        _ => None,
    };
    let hint = match (suggestion, error.kind()) {
        (Some(suggestion), _) => format!("; did you mean `{suggestion}`?"),
        (None, _) if let Some(values) = values => format!("; expected one of {values}"),
        (None, ErrorKind::UnknownArgument) => {
            "; to pass a file of that name, write `./NAME`".into()
        }
        (None, _) => String::new(),
    };
    format!("{first}{hint} (see `{program} --help`)")
}
