//! Gets images from the local Docker or Podman, through their command line.

use super::archive::temporary_error;
use super::{IMAGES_VARIABLE, Result, saved_archive};
use gamekeeper_linux::source::Store;
use std::fs::File;
use std::process::Command;

const ENGINES: [&str; 2] = ["docker", "podman"];

pub(super) struct Found {
    engine: &'static str,
    /// The hash by which the engine identifies the image.
    pub(super) id: String,
}

/// Returns the standard output of a command, or the last line of its error.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().into());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(error
        .trim()
        .lines()
        .last()
        .map_or(output.status.to_string(), String::from))
}

/// Finds the first engine that has an image.
pub(super) fn find(name: &str) -> Result<Found> {
    let mut failures = Vec::new();
    for engine in ENGINES {
        let id =
            run(Command::new(engine).args(["image", "inspect", "--format", "{{.Id}}", "--", name]));
        match id.map(|id| id.trim_start_matches("sha256:").to_string()) {
            Ok(id) if Store::is_hash(&id) => return Ok(Found { engine, id }),
            Ok(id) => failures.push(format!("{engine}: {id:?} is not an image id")),
            Err(why) => failures.push(format!("{engine}: {why}")),
        }
    }
    let archive = match saved_archive(name) {
        Some(path) => format!("save it as {}", path.display()),
        None => format!(
            "name an archive such as ./image.tar, or a directory of them in {IMAGES_VARIABLE}"
        ),
    };
    Err(format!(
        "no local engine has this image ({}); pull or build it, or {archive}",
        failures.join("; ")
    ))
}

impl Found {
    /// Saves the image to a temporary archive.
    pub(super) fn save(&self) -> Result<File> {
        let Found { engine, id } = self;
        // Docker's containerd store takes a bare hash for a malformed name.
        let id = &format!("sha256:{id}");
        let file = tempfile::tempfile().map_err(temporary_error)?;
        let output = file.try_clone().map_err(temporary_error)?;
        run(Command::new(engine).args(["save", id]).stdout(output)).map_err(|why| {
            format!("`{engine} save {id}` has failed ({why}); save the image yourself, and name the archive")
        })?;
        Ok(file)
    }
}
