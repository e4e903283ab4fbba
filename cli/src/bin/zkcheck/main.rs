//! zkcheck: checks recorded histories.
//!
//! The exit code is the verdict: 0 valid, 1 invalid, 2 unreadable, 3 unknown. With several files,
//! the worst result wins: unreadable, then invalid, then unknown. Results go to standard output.
//! Errors go to standard error, each as one line that says what is wrong and what to do.
//!
//! | file | contains |
//! |---|---|
//! | `arguments` | the command line and its help |
//! | `check` | `zkcheck FILE…`: read, check, print |
//! | `explain` | `--explain`, `--reduce` |
//! | `third_party` | histories of Jepsen and other tools |
//! | `input` | files, pipes and standard input |
//! | `source` | reads ZooKeeper histories |
//! | `logs` | `--log`: the servers' transaction logs |
//! | `outcome` | the result for one file: exit code, text, JSON |
//! | `properties` | `zkcheck properties` |

mod arguments;
mod check;
mod explain;
mod input;
mod logs;
mod outcome;
mod properties;
mod source;
mod third_party;

use arguments::{Arguments, Command};
use clap::Parser;
use gamekeeper_checker::explain::describe::plain;
use gamekeeper_cli::console;
use std::process::ExitCode;

/// Exit code for usage errors, unreadable input and output that cannot be written.
const EXIT_UNREADABLE: u8 = 2;

fn main() -> ExitCode {
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) if !error.use_stderr() => {
            let printed = console::check_output(error.print());
            return printed.map_or_else(|reason| report_error(&reason), |()| ExitCode::SUCCESS);
        }
        Err(error) => return report_error(&arguments::format_error(&error)),
    };
    let done = match &arguments.command {
        None => check::run(&arguments.check),
        Some(Command::Properties) => properties::run(),
    };
    match done {
        Ok(code) => ExitCode::from(code),
        Err(reason) => report_error(&reason),
    }
}

/// Prints one line to standard error and returns the exit code for an error.
fn report_error(line: &str) -> ExitCode {
    console::print_error(&format!("zkcheck: {}", plain(line)));
    ExitCode::from(EXIT_UNREADABLE)
}
