//! The real directory to which a replay exports files.

use gamekeeper_reports::output;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Returns a function that prefixes an error with its path.
pub fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Returns the entries of an output directory, without its marker.
fn contents(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let paths = entries
        .map_err(at(dir))?
        .into_iter()
        .map(|entry| entry.path());
    Ok(paths
        .filter(|path| !path.ends_with(output::MARKER))
        .collect())
}

/// Creates the directory `--out`. Fails if it exists and is not empty.
pub fn create_empty(dir: &Path) -> Result<(), String> {
    output::create_dir(dir).map_err(at(dir))?;
    if contents(dir)?.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "{}: the directory is not empty; choose another --out",
            dir.display()
        ))
    }
}

/// Removes what has been written to a directory since [`create_empty`].
pub fn clear(dir: &Path) -> Result<(), String> {
    contents(dir)?
        .iter()
        .try_for_each(|path| remove(path).map_err(at(path)))
}

/// Like [`fs::remove_dir_all`], but also removes a file, and directories whose modes deny access.
pub fn remove(path: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(path)?.is_dir() {
        return fs::remove_file(path);
    }
    fs::set_permissions(path, Permissions::from_mode(0o700))?;
    fs::read_dir(path)?.try_for_each(|entry| remove(&entry?.path()))?;
    fs::remove_dir(path)
}
