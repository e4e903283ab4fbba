//! zkcheck: checks recorded histories of ZooKeeper clients.
//!
//! | file | contains |
//! |---|---|
//! | `arguments` | the command line and its help |
//! | `check` | `zkcheck FILE…` |
//! | `source` | reads histories |
//! | `logs` | `--log`: the servers' transaction logs |
//! | `outcome` | the result for one file, as text and JSON |
//! | `properties` | `zkcheck properties` |

mod arguments;
mod check;
mod logs;
mod outcome;
mod properties;
mod source;

use arguments::{Arguments, Command};
use gamekeeper_linearizability::cli::{self, Status};
use std::process::ExitCode;

const PROGRAM: &str = "zkcheck";

fn main() -> ExitCode {
    cli::run(PROGRAM, |arguments: Arguments| match arguments.command {
        None => check::run(&arguments.check),
        Some(Command::Properties) => properties::run().map(|()| Status::Valid),
    })
}
