//! The `sim` binary; see `gamekeeper_runner::cli`.

use gamekeeper_sim::Gamekeeper;
use std::process::ExitCode;

fn main() -> ExitCode {
    gamekeeper_runner::cli::main(&Gamekeeper::default())
}
