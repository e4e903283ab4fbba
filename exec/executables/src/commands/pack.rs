//! `sim-exec pack`: writes a run and its inputs to one archive, which replays on another machine.
//!
//! The run is replayed twice: with a source that records every access, and then from the archive.

use crate::commands::archive;
use crate::commands::output::print;
use crate::commands::private::Included;
use crate::commands::system::Executables;
use crate::spec::container::Images;
use gamekeeper_linux::source::{Index, Metadata, Source};
use gamekeeper_reports::output;
use gamekeeper_reports::rundir::archive::{SUFFIX, is_archive};
use gamekeeper_reports::rundir::{self as files, COMPOSE_PROJECT, RunDir, counted};
use gamekeeper_runner::rundir::{self, REVISION};
use gamekeeper_runner::scenario::quoted;
use gamekeeper_runner::{Keep, System};
use gamekeeper_world::lock;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

#[derive(clap::Args)]
pub struct PackArgs {
    /// The run directory.
    #[arg(value_name = "RUN")]
    pub run: PathBuf,
    /// Write the archive to this file (default: RUN.simpack).
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Pack this file or whole directory, even if it is private or the run has not read it. Can be
    /// repeated.
    #[arg(long, value_name = "PATH")]
    include: Vec<PathBuf>,
}

impl PackArgs {
    /// Packs the run, and prints the contents of the archive.
    ///
    /// # Errors
    ///
    /// If an input has changed or is private, or a replay differs. No archive is left then.
    pub fn pack(&self, system: &Executables) -> Result<(), String> {
        let to = self.destination(system)?;
        let at_destination = |error: io::Error| format!("{}: {error}", to.display());
        output::create_parents(&to).map_err(at_destination)?;
        // The file has the mode 0600, and its suffix hides it from the machines.
        let file = tempfile::Builder::new()
            .suffix(SUFFIX)
            .tempfile_in(to.parent().unwrap_or(&to));
        let file = file.map_err(at_destination)?;
        let spec = &system.spec;
        let included = Included::resolve(spec.source(), &self.include)?;
        let index = self.record(system, &included)?;
        included.admit(spec, index.contents().map(|(path, _)| path))?;
        let run = RunDir::open(&self.run)?;
        archive::write(file.as_file(), &run, spec, &index).map_err(at_destination)?;
        replay(&Executables::open(file.path())?, file.path()).map_err(|why| {
            format!("{}: the archive fails its verification, because {why}; if no input has just changed, report this as a bug of sim-exec", self.run.display())
        })?;
        let bytes = file.as_file().metadata().map_err(at_destination)?.len();
        file.persist(&to).map_err(|it| at_destination(it.error))?;
        if system.compose.is_some() {
            print(&format!(
                "project    {COMPOSE_PROJECT}, with the values of all variables\n"
            ))?;
        }
        print(&summarize(
            &index,
            &spec.images,
            &quoted(&to.to_string_lossy()),
            bytes,
        ))
    }

    fn destination(&self, system: &Executables) -> Result<PathBuf, String> {
        let to = match (&self.out, self.run.file_name()) {
            (Some(to), _) => to.clone(),
            (None, Some(name)) => self
                .run
                .with_file_name(format!("{}{SUFFIX}", name.display())),
            (None, None) => return Err("specify the archive with --out FILE".into()),
        };
        let mut inputs = files::paths(&self.run);
        inputs.extend(system.file().map(PathBuf::from));
        inputs.extend_from_slice(&self.include);
        gamekeeper_output::check_not_input(&to, &inputs)
            .map_err(|error| files::Error::output_file(&to, error))?;
        if to.exists() && !(is_archive(&to) && RunDir::open(&to).is_ok()) {
            return Err(format!(
                "{} exists, and is not a packed run; remove it, or choose another --out",
                to.display()
            ));
        }
        Ok(to)
    }

    /// Replays the run, and returns all that it has learned about its source.
    fn record(&self, system: &Executables, included: &Included) -> Result<Index, String> {
        let reject = |why: String| {
            format!(
                "{}: {why}; restore the original files with their modification times, or record its scenario.toml again with --scenario",
                self.run.display()
            )
        };
        if let Some(name) = system.changed_input(&self.run) {
            return Err(reject(format!("{name} has changed since the run")));
        }
        let index = Arc::new(Mutex::default());
        let source = Source::Recording(Box::new(system.spec.source().clone()), index.clone());
        for path in included.paths() {
            include(&source, path)
                .map_err(|error| format!("--include {}: {error}", path.display()))?;
        }
        replay(&system.reopen_in(source)?, &self.run).map_err(reject)?;
        Ok(std::mem::take(&mut lock(&index)))
    }
}

/// Reads a file or a whole directory. Follows only those symbolic links that lead to files.
fn include(source: &Source, path: &Path) -> io::Result<()> {
    match source.metadata(path) {
        Ok(Metadata::File { .. }) => source.hash(path).map(drop),
        Ok(Metadata::Directory { .. }) if !source.is_symlink(path) => {
            let mut names = source.list(path)?;
            // The run's own listing may lack new files, and name some that have vanished.
            if source.tree().is_none() {
                names = Source::Host.list(path)?;
            }
            names
                .iter()
                .try_for_each(|name| include(source, &path.join(name)))
        }
        _ => Ok(()),
    }
}

/// Fails unless the replay has the recorded fingerprint and verdict.
fn replay(system: &Executables, run: &Path) -> Result<(), String> {
    let recorded = rundir::read(system, run)?;
    let outcome = system.run(&recorded.scenario, Keep::Everything).outcome;
    if outcome.fingerprint == recorded.outcome.fingerprint
        && outcome.verdict.signature() == recorded.outcome.verdict.signature()
    {
        Ok(())
    } else if let Some(name) = system.other_changes(run).first() {
        Err(format!(
            "the replay differs, and {name} has changed since the run"
        ))
    } else if recorded.revision != *REVISION {
        Err("the replay differs, and sim-exec has changed since the run".into())
    } else {
        Err(format!(
            "the replay differs from the recorded run ({})",
            outcome.verdict
        ))
    }
}

fn summarize(index: &Index, images: &Images, archive: &str, bytes: u64) -> String {
    let mut text = String::new();
    for name in images.keys() {
        text += &format!("image      {name}\n");
    }
    for (path, _) in index.contents() {
        text += &format!("file       {}\n", path.display());
    }
    for path in index.listings.keys() {
        text += &format!("names in   {}\n", path.display());
    }
    let count = index.contents().count();
    let files = counted(count as u64, "file");
    let others = counted((index.paths.len() - count) as u64, "other path");
    let kilobytes = bytes.div_ceil(1000);
    text + &format!(
        "packed     {archive} ({kilobytes} kB): the run, {files}, and the metadata of {others}\n\
         verified   a replay of the archive has the recorded fingerprint\n\
         warning    these files, and the run's environment and output, may include secrets\n\
         replay     sim-exec replay {archive}\n\
         note       a replay runs the archive's programs, and is no sandbox\n"
    )
}
