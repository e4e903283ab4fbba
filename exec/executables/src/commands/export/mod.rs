//! `sim-exec export`: replays a run, and writes a bug report that needs no simulator.
//!
//! The harmful crash of a run is often not its last, so the report has a numbered *state* for each.

mod report;
mod script;
mod workload;

use crate::commands::output::print;
use crate::commands::private::Included;
use crate::commands::system::Executables;
use crate::run::directory::{at, clear, create_empty, remove};
use crate::run::history::{self, JsonHistory};
use crate::run::recorder::{Recorder, State};
use crate::run::replay_options::ReplayOptions;
use crate::run::scenario::Settings;
use crate::spec::system::SystemSpec;
use gamekeeper_linux::inputs::is_listing;
use gamekeeper_reports::rundir::{commit_line, commit_of};
use gamekeeper_reports::timeline::seconds;
use gamekeeper_runner::rundir::{self, REVISION, Recorded};
use gamekeeper_runner::{Keep, Run, System};
use report::Report;
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(clap::Args)]
pub struct ExportArgs {
    /// The run directory, or its archive.
    #[arg(value_name = "RUN")]
    pub run: PathBuf,
    /// Write to this directory, which must be empty or missing.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Write only the states with these numbers, such as 2,3 (default: all).
    #[arg(long, value_name = "N", value_delimiter = ',')]
    only: Vec<usize>,
    /// Write the state of each server at this time, in seconds, instead of those after crashes.
    #[arg(long, value_name = "TIME", value_parser = gamekeeper_reports::cli::time)]
    at: Option<u64>,
    /// Allow this private input, or those in this directory. DIR then gets the mode 700. Can be
    /// repeated.
    #[arg(long, value_name = "PATH")]
    include: Vec<PathBuf>,
}

impl ExportArgs {
    /// Exports the run, and prints its states.
    ///
    /// # Errors
    ///
    /// If an input is private, the replay differs from the recording, the run lacks a requested
    /// state, or a file cannot be written. No files are left then.
    pub fn export(&self, system: &Executables) -> Result<(), String> {
        let recorded = rundir::read(system, &self.run)?;
        let end_ns = recorded.outcome.virtual_ns;
        if self.at.is_some_and(|at_ns| at_ns > end_ns) {
            return Err(format!(
                "the run ends at {} s; choose an earlier --at, or omit it",
                seconds(end_ns)
            ));
        }
        let included = Included::resolve(system.spec.source(), &self.include)?;
        create_empty(&self.out)?;
        // The first error is the one to report.
        let states = self
            .write(system, &recorded, &included)
            .inspect_err(|_| _ = clear(&self.out))?;
        let step = if states.iter().all(has_script) {
            "run open.sh"
        } else {
            "examine files/"
        };
        print(&format!(
            "verdict    {}\n{}\n{}exported   {}\nnext       {step} in each state, to find the first that shows the failure\n",
            recorded.outcome.verdict,
            commit_line(commit_of(&recorded.revision)),
            report::list(&states),
            self.out.join("README.md").display()
        ))
    }

    fn write(
        &self,
        system: &Executables,
        recorded: &Recorded<Settings>,
        included: &Included,
    ) -> Result<Vec<State>, String> {
        // The replay already writes the servers' disks, which may have copies of the inputs.
        self.admit(&system.spec, included, &rundir::recorded_inputs(&self.run))?;
        let recorder = Arc::new(Recorder::new(self.out.clone(), self.only.clone(), self.at));
        let options = ReplayOptions {
            recorder: Some(recorder.clone()),
            ..ReplayOptions::default()
        };
        let run = system.simulate_on_new_thread(&recorded.scenario, Keep::Everything, options)?;
        check_replay(system, &self.run, recorded, &run)?;
        // A changed program may read other files, and still have the recorded fingerprint.
        self.admit(&system.spec, included, &run.inputs)?;
        let states = recorder.finish()?;
        if self.at.is_some() && states.is_empty() {
            return Err("no server has started by that time; choose a later --at".into());
        }
        let count = states.len();
        if let Some(number) = self.only.iter().find(|it| !(1..=count).contains(*it)) {
            return Err(format!(
                "--only {number}: the run has no such state; choose from 1 to {count}"
            ));
        }
        let report = Report::new(&gamekeeper_reports::read::read(&self.run, &JsonHistory)?);
        for state in states.iter().filter(|it| it.is_selected) {
            let dir = self.out.join(&state.name);
            write(&dir.join("calls.txt"), report.calls(state))?;
            write(
                &dir.join("operations.txt"),
                history::operations_at(&run.history, state.at_ns),
            )?;
            if has_script(state) {
                let path = dir.join("open.sh");
                write(&path, script::generate(&system.spec, &state.launch))?;
                fs::set_permissions(&path, Permissions::from_mode(0o755)).map_err(at(&path))?;
            }
        }
        workload::copy(&system.spec, &run.inputs, &self.out)?;
        write(
            &self.out.join("inputs.sha256"),
            report::checksums(&run, false),
        )?;
        write(&self.out.join("timeline.txt"), report.timeline())?;
        write(&self.out.join("scenario.toml"), recorded.scenario.to_toml())?;
        let readme = report.readme(system, &recorded.scenario.settings, &run, &states);
        write(&self.out.join("README.md"), readme)?;
        Ok(states)
    }

    /// Fails if a private input is not included, and otherwise makes the export as private as they are.
    fn admit(
        &self,
        spec: &SystemSpec,
        included: &Included,
        inputs: &BTreeMap<String, String>,
    ) -> Result<(), String> {
        let paths = inputs.keys().map(|name| spec.directory().join(name));
        if included.admit(spec, paths)? > 0 {
            fs::set_permissions(&self.out, Permissions::from_mode(0o700)).map_err(at(&self.out))?;
        }
        Ok(())
    }
}

/// Whether a state has an `open.sh`. That script runs the host's programs, so it cannot start a
/// server from an image.
fn has_script(state: &State) -> bool {
    state.launch.node.container.is_none()
}

/// Fails unless `run` repeats the run that is recorded in `dir`.
pub fn check_replay(
    system: &Executables,
    dir: &Path,
    recorded: &Recorded<Settings>,
    run: &Run,
) -> Result<(), String> {
    if run.outcome.fingerprint == recorded.outcome.fingerprint
        && run.outcome.verdict.signature() == recorded.outcome.verdict.signature()
    {
        return Ok(());
    }
    let mut changed = rundir::changed_inputs(dir, run);
    changed.extend(system.other_changes(dir));
    // A file is a likelier cause than a listing.
    let cause = match changed.iter().min_by_key(|name| is_listing(name)) {
        Some(path) => format!(" ({path} has changed)"),
        None if recorded.revision != *REVISION => " (sim-exec has changed)".into(),
        None => String::new(),
    };
    Err(format!(
        "{}: the replay differs from the recorded run{cause}; use `replay` to see where, or record its scenario.toml again with --scenario",
        dir.display()
    ))
}

fn write(path: &Path, text: String) -> Result<(), String> {
    fs::write(path, text).map_err(at(path))
}
