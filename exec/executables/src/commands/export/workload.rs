//! Adds the workload's own files to an export, because its reader cannot install them.

use super::at;
use crate::spec::system::SystemSpec;
use gamekeeper_linux::source::{Metadata, Source};
use std::collections::BTreeMap;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Copies the inputs below the system file's directory to `system/`, and those that `copy` names to
/// `copy/`. Files that the run has not looked up are omitted.
pub(super) fn copy(
    spec: &SystemSpec,
    inputs: &BTreeMap<String, String>,
    to: &Path,
) -> Result<(), String> {
    let source = spec.source();
    let directory = spec.directory();
    let paths = Vec::from_iter(
        inputs
            .keys()
            .filter_map(|name| physical(source, &directory.join(name))),
    );
    copy_tree(source, directory, &paths, &to.join("system"))?;
    for path in &spec.copy {
        let from = source
            .canonicalize(&directory.join(path))
            .map_err(at(path))?;
        copy_tree(
            source,
            &from,
            &paths,
            &to.join("copy").join(path.file_name().unwrap_or_default()),
        )?;
    }
    Ok(())
}

/// Resolves all components but the last. No such path leads through another that is a link.
fn physical(source: &Source, path: &Path) -> Option<PathBuf> {
    Some(
        source
            .canonicalize(path.parent()?)
            .ok()?
            .join(path.file_name()?),
    )
}

/// Copies the file or directory `from`, with those of `paths` that are below it.
fn copy_tree(source: &Source, from: &Path, paths: &[PathBuf], to: &Path) -> Result<(), String> {
    // As on a machine, a later entry of `copy` replaces an earlier one with the same name.
    if to.exists() {
        super::remove(to).map_err(at(to))?;
    }
    copy_entry(source, from, to).map_err(at(from))?;
    for path in paths.iter().filter(|path| *path != from) {
        if let Ok(relative) = path.strip_prefix(from) {
            copy_entry(source, path, &to.join(relative)).map_err(at(path))?;
        }
    }
    Ok(())
}

fn copy_entry(source: &Source, from: &Path, to: &Path) -> io::Result<()> {
    let Ok(metadata) = source.metadata(from) else {
        return Ok(());
    };
    if to.symlink_metadata().is_ok() {
        return Ok(());
    }
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    match metadata {
        Metadata::File { mode, .. } => {
            let mut copy = fs::File::create_new(to)?;
            copy.set_permissions(fs::Permissions::from_mode(mode & 0o777))?;
            io::copy(&mut source.open(from)?, &mut copy).map(drop)
        }
        _ if source.is_symlink(from) => symlink(source.canonicalize(from)?, to),
        Metadata::Directory { .. } => fs::create_dir(to),
        _ => Ok(()),
    }
}
