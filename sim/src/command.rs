//! Chooses the system under test for a command line: Gamekeeper, or the executables of a system
//! file.

use crate::Gamekeeper;
use gamekeeper_reports::cli::RunArguments;
use gamekeeper_runner::cli::Cli;
use gamekeeper_runner::rundir::system_file;

/// Executes the command line of `sim`. Returns the exit code or a one-line error.
pub fn execute(cli: &Cli) -> Result<u8, String> {
    match (cli.report(), cli.system_file()) {
        (Some(arguments), _) => report(arguments),
        (None, Some(file)) => executables::execute(cli, &file),
        (None, None) => cli.execute(&Gamekeeper::default()),
    }
}

/// Reports on a run directory, whether the run tested Gamekeeper or external executables.
pub fn report(arguments: &RunArguments) -> Result<u8, String> {
    let done = match system_file(&arguments.dir) {
        Some(_) => executables::report(arguments),
        None => arguments.report(&Gamekeeper::default()),
    };
    done.map(|()| 0)
}

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
use gamekeeper_executables as executables;

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
mod executables {
    const UNAVAILABLE: &str = "running executables (--system) needs Linux on x86-64";

    pub fn execute(_: &super::Cli, _: &std::path::Path) -> Result<u8, String> {
        Err(UNAVAILABLE.into())
    }

    pub fn report(_: &super::RunArguments) -> Result<(), String> {
        Err(UNAVAILABLE.into())
    }
}
