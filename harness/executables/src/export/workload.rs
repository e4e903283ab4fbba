//! Adds the workload's own files to an export, because its reader cannot install them.

use super::at;
use crate::config::Config;
use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Copies the inputs below the system file's directory to `system/`, and those that `copy` names to
/// `copy/`. Files that the run has not looked up are omitted.
pub(super) fn copy(
    config: &Config,
    inputs: &BTreeMap<String, String>,
    to: &Path,
) -> Result<(), String> {
    let directory = config.directory();
    let paths = Vec::from_iter(
        inputs
            .keys()
            .filter_map(|name| physical(&directory.join(name))),
    );
    copy_tree(directory, &paths, &to.join("system"))?;
    for path in &config.copy {
        let from = directory.join(path).canonicalize().map_err(at(path))?;
        copy_tree(
            &from,
            &paths,
            &to.join("copy").join(path.file_name().unwrap_or_default()),
        )?;
    }
    Ok(())
}

/// Resolves all components but the last. No such path leads through another that is a link.
fn physical(path: &Path) -> Option<PathBuf> {
    Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
}

/// Copies the file or directory `from`, with those of `paths` that are below it.
fn copy_tree(from: &Path, paths: &[PathBuf], to: &Path) -> Result<(), String> {
    // As on a machine, a later entry of `copy` replaces an earlier one with the same name.
    if to.exists() {
        super::remove(to).map_err(at(to))?;
    }
    copy_entry(from, to).map_err(at(from))?;
    for path in paths.iter().filter(|path| *path != from) {
        if let Ok(relative) = path.strip_prefix(from) {
            copy_entry(path, &to.join(relative)).map_err(at(path))?;
        }
    }
    Ok(())
}

fn copy_entry(from: &Path, to: &Path) -> io::Result<()> {
    if !from.exists() || to.symlink_metadata().is_ok() {
        return Ok(());
    }
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    if from.is_file() {
        fs::copy(from, to)?;
    } else if from.is_symlink() {
        symlink(from.canonicalize()?, to)?;
    } else if from.is_dir() {
        fs::create_dir(to)?;
    }
    Ok(())
}
