//! The subcommand `exec`, which runs a command inside a machine of a replay.

use crate::commands::output::print;
use crate::commands::system::Executables;
use crate::run::replay_options::{ReplayOptions, Visit};
use crate::spec::command::Command;
use gamekeeper_runner::{Keep, rundir};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

#[derive(clap::Args)]
pub struct ExecArgs {
    /// The run directory or its archive.
    pub run: PathBuf,
    /// Run the command on this machine.
    #[arg(long, value_name = "HOST", default_value = "s1")]
    machine: String,
    /// Run it at this time, in seconds (default: the end of the run).
    #[arg(long, value_name = "TIME", value_parser = gamekeeper_reports::cli::time)]
    at: Option<u64>,
    /// Let the servers continue, so that the command can query them.
    #[arg(long)]
    live: bool,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

impl ExecArgs {
    /// Replays the run directory `dir`. Prints the command's output, and returns its exit code.
    pub fn exec(&self, system: &Executables, dir: &Path) -> Result<u8, String> {
        let recorded = rundir::read(system, dir)?;
        let (result, results) = mpsc::channel();
        let visit = Visit {
            host: system.spec.find_host(&self.machine)?,
            at_ns: self.at,
            command: Command::Exec(self.command.clone()),
            is_live: self.live,
            result,
        };
        let options = ReplayOptions {
            visit: Some(visit),
            ..ReplayOptions::default()
        };
        let run = system.simulate_on_new_thread(&recorded.scenario, Keep::Outcome, options)?;
        if run.outcome.fingerprint != recorded.outcome.fingerprint {
            return Err("the replay differs from the recorded run; `replay` shows why".into());
        }
        let visited = results
            .try_recv()
            .map_err(|_| format!("the run is {}", run.outcome.verdict))?;
        print(&visited.output)?;
        visited.exit_code
    }
}
