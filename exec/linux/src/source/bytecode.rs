//! Decides which of Python's bytecode on the host is visible.
//!
//! A native run leaves bytecode beside the user's sources. It saves system calls, and so would change
//! every seed. The bytecode of installed packages stays, because each start would compile them again.

use gamekeeper_world::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

pub const CACHE: &str = "__pycache__";
/// The second word of a file that Python validates by the hash of its source (PEP 552).
const CHECKED_HASH: [u8; 4] = [3, 0, 0, 0];

/// A cache by directory, because every start of a machine asks again.
static INSTALLED: Mutex<BTreeMap<PathBuf, Installed>> = Mutex::new(BTreeMap::new());

/// The files of a directory that an installer has written.
enum Installed {
    All,
    /// `pip install --target .` puts these beside the user's own modules.
    Only(BTreeSet<PathBuf>),
}

/// Returns `a/b.py` for `a/__pycache__/b.cpython-311.pyc`.
pub fn source_of(path: &Path) -> Option<PathBuf> {
    let cache = path.parent().filter(|it| it.ends_with(CACHE))?;
    let (module, _) = path.file_name()?.to_str()?.split_once('.')?;
    Some(cache.with_file_name(format!("{module}.py")))
}

/// True for a cache directory, or a file in one, that no installer has written.
pub(super) fn is_incidental(path: &Path) -> bool {
    let Some(cache) = path.ancestors().take(2).find(|it| it.ends_with(CACHE)) else {
        return false;
    };
    let directory = cache.parent().unwrap_or(cache);
    let mut known = lock(&INSTALLED);
    let installed = known
        .entry(directory.into())
        .or_insert_with(|| find_installed(directory));
    let Installed::Only(sources) = installed else {
        return false;
    };
    let is_visible = |file: &Path| {
        source_of(file).is_some_and(|it| sources.contains(&it)) || has_checked_hash(file)
    };
    if path == cache {
        !entries(cache).any(|file| is_visible(&file))
    } else {
        !is_visible(path)
    }
}

fn has_checked_hash(path: &Path) -> bool {
    let mut flags = [0; 4];
    path.is_file()
        && File::open(path).is_ok_and(|file| file.read_exact_at(&mut flags, 4).is_ok())
        && flags == CHECKED_HASH
}

fn find_installed(directory: &Path) -> Installed {
    let Ok(real) = directory.canonicalize() else {
        return Installed::Only(BTreeSet::new());
    };
    if real.ancestors().any(is_library) {
        return Installed::All;
    }
    let files = real
        .ancestors()
        .flat_map(recorded_files)
        .filter(|it| it.parent() == Some(real.as_path()))
        .filter_map(|it| Some(directory.join(it.file_name()?)));
    Installed::Only(files.collect())
}

/// True for the directories of an interpreter, a virtual environment and the distribution.
fn is_library(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let parent = path.parent().unwrap_or(path);
    let is_in_lib = parent.ends_with("lib") || parent.ends_with("lib64");
    is_in_lib && (name.starts_with("python3") || name.starts_with("pypy3"))
        || matches!(&*name, "site-packages" | "dist-packages")
        || matches!(path.to_str(), Some("/usr/lib" | "/usr/share"))
}

/// Returns the files that `pip install --target TARGET` has written.
fn recorded_files(target: &Path) -> Vec<PathBuf> {
    let path_of = |line: &str| target.join(line.split(',').next().unwrap_or_default());
    entries(target)
        .filter(|it| it.extension() == Some("dist-info".as_ref()))
        .filter_map(|it| fs::read_to_string(it.join("RECORD")).ok())
        .flat_map(|record| Vec::from_iter(record.lines().map(path_of)))
        .collect()
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}
