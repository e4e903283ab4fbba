//! Runs unmodified Linux executables in the deterministic simulator. `docs/EXECUTABLES.md` is the
//! user's guide.
//!
//! A *system file* names the commands of servers and clients. Each command runs on its own
//! simulated machine as real processes, whose system calls are handled by a model of the kernel.
//!
//! | module | role |
//! |---|---|
//! | `config` | parses the system file |
//! | `system` | implements the runner's `System`, so that sweeps, replay and shrinking work |
//! | `conductor` | runs the phases of one run, restarts servers, and decides the verdict |
//! | `restarts` | generates faults that hit a server while it starts or stops |
//! | `faults` | applies the faults of the nemesis to the machines |
//! | `history`, `assertions`, `inputs` | interpret what the processes print and read |
//! | `machine`, `image` | one machine and its initial files |
//! | `kernel` | the system calls |
//! | `fs` | the file system, the disk and its power cuts |
//!
//! The crate is empty on platforms other than x86-64 Linux.

#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod assertions;
mod conductor;
mod config;
mod faults;
mod fs;
mod history;
mod image;
mod inputs;
mod kernel;
mod machine;
mod restarts;
mod system;

pub use system::{Executables, Settings};

use gamekeeper_reports::cli::RunArguments;
use gamekeeper_runner::cli::Cli;
use std::path::Path;

/// Executes the command line of `sim` for the system file at `file`. Returns the exit code or a
/// one-line error.
pub fn execute(cli: &Cli, file: &Path) -> Result<u8, String> {
    cli.execute(&Executables::open(file)?)
}

/// Reports on the run directory of a system file. Returns a one-line error if a file cannot be read
/// or written.
pub fn report(arguments: &RunArguments) -> Result<(), String> {
    arguments.report(&history::JsonHistory)
}
