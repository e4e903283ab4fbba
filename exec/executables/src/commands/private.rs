//! Keeps private inputs out of archives and exports, which are made for sharing.
//!
//! A file is private if only its owner may read it, because of its own mode or that of a directory
//! above it. The directories around the project say little, because a whole home directory is often
//! closed to other users. The project's directory therefore makes no file private, and a directory
//! above it only its own files, such as `~/.npmrc`.

use crate::commands::generated::name_suffix;
use crate::spec::system::SystemSpec;
use gamekeeper_linux::source::{Metadata, Source};
use gamekeeper_runner::scenario::quoted;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const READ_BY_OTHERS: u32 = 0o044;
const SEARCH_BY_OTHERS: u32 = 0o011;

/// The canonical paths that `--include` names.
pub struct Included(Vec<PathBuf>);

impl Included {
    /// Fails if a path does not exist in `source`.
    pub fn resolve(source: &Source, paths: &[PathBuf]) -> Result<Included, String> {
        let resolve = |path: &PathBuf| {
            std::path::absolute(path)
                .and_then(|path| source.canonicalize(&path))
                .map_err(|error| format!("--include {}: {error}", path.display()))
        };
        paths
            .iter()
            .map(resolve)
            .collect::<Result<_, _>>()
            .map(Included)
    }

    pub fn paths(&self) -> &[PathBuf] {
        &self.0
    }

    /// Returns the number of private files among `inputs`.
    ///
    /// # Errors
    ///
    /// If one of them is not included. The message has the options that include them all.
    pub fn admit(
        &self,
        spec: &SystemSpec,
        inputs: impl Iterator<Item = impl AsRef<Path>>,
    ) -> Result<usize, String> {
        // The target of a symbolic link decides, so that a link in an included directory does not
        // admit a file elsewhere.
        let private: BTreeSet<PathBuf> = inputs
            .filter_map(|path| spec.source().canonicalize(path.as_ref()).ok())
            .filter(|path| is_private(spec, path))
            .collect();
        let options: String = private
            .iter()
            .filter(|path| !self.0.iter().any(|included| path.starts_with(included)))
            .map(|path| format!(" --include {}", quoted(&path.to_string_lossy())))
            .collect();
        if options.is_empty() {
            return Ok(private.len());
        }
        Err(format!(
            "the run has inputs that only their owner may read; record it again without them, or share them by adding{options}"
        ))
    }
}

/// True for a private file with contents. `path` is canonical.
fn is_private(spec: &SystemSpec, path: &Path) -> bool {
    let source = spec.source();
    let Ok(Metadata::File { mode, len: 1.., .. }) = source.metadata(path) else {
        return false;
    };
    let is_protected = mode & READ_BY_OTHERS == 0 || is_in_closed_directory(spec, path);
    // A generated system file belongs to the run.
    let is_own =
        |hash: &str| path == spec.path && path.to_string_lossy().ends_with(&name_suffix(hash));
    // A run can look up a file that it cannot read, such as that of another user.
    is_protected && source.hash(path).is_ok_and(|hash| !is_own(&hash))
}

fn is_in_closed_directory(spec: &SystemSpec, path: &Path) -> bool {
    let project = project_directory(spec);
    let is_closed = |directory: &Path| {
        let metadata = spec.source().metadata(directory);
        matches!(metadata, Ok(Metadata::Directory { mode }) if mode & SEARCH_BY_OTHERS == 0)
    };
    path.ancestors()
        .skip(1)
        .filter(|directory| *directory != project)
        .filter(|directory| !project.starts_with(directory) || path.parent() == Some(directory))
        .any(is_closed)
}

/// Returns the working directory of a test, or else the checkout of the system file.
fn project_directory(spec: &SystemSpec) -> PathBuf {
    if spec.is_test {
        let directory = Path::new(&spec.machines[0].data[0]);
        let canonical = spec.source().canonicalize(directory);
        canonical.unwrap_or_else(|_| directory.into())
    } else {
        spec.inputs.checkout.clone()
    }
}
