//! The operations with which a start and a stop read and change the directories.

use crate::names::is_temp;
use std::io;
use std::path::{Path, PathBuf};

/// A data directory and the directory of its log, which may be the same.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Dirs {
    pub data: PathBuf,
    pub log: PathBuf,
}

impl Dirs {
    pub fn new(data: &Path, log: Option<&Path>) -> Dirs {
        Dirs {
            data: data.into(),
            log: log.unwrap_or(data).into(),
        }
    }

    pub fn are_separate(&self) -> bool {
        self.data != self.log
    }
}

/// A regular file or a symbolic link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub name: String,
    pub len: u64,
    pub is_symlink: bool,
}

/// Blocking operations on files. A crash may occur between any two, and a change is durable only
/// after its sync.
pub trait FileSystem {
    /// An open file. A sync must use the handle of the write, or it might miss a failed write-back.
    type File;

    /// Lists a directory, without the names that begin with a dot.
    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>>;

    fn exists(&self, path: &Path) -> io::Result<bool>;

    fn is_dir(&self, path: &Path) -> bool;

    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Creates a file, or empties an existing one.
    fn create(&mut self, path: &Path) -> io::Result<Self::File>;

    /// Opens an existing file for writing, and keeps its content.
    fn open(&mut self, path: &Path) -> io::Result<Self::File>;

    /// The number of hard links to a file.
    fn count_links(&self, file: &Self::File) -> io::Result<u64>;

    /// Writes at the start of a file.
    fn write(&mut self, file: &Self::File, content: &[u8]) -> io::Result<()>;

    fn set_len(&mut self, file: &Self::File, len: u64) -> io::Result<()>;

    /// Makes a file's content durable.
    fn sync(&mut self, file: &Self::File) -> io::Result<()>;

    /// Makes a file or a directory durable that is not open.
    fn sync_path(&mut self, path: &Path) -> io::Result<()>;

    /// Makes the names in these directories durable, in any order. The error never has the kind of a
    /// full disk, because no caller may retry it (row D5 of the fault model).
    fn sync_dirs(&mut self, dirs: &[&Path]) -> io::Result<()>;

    /// Renames a file within `dir`, and replaces `to` if it exists.
    fn rename(&mut self, dir: &Path, from: &str, to: &str) -> io::Result<()>;

    fn remove(&mut self, path: &Path) -> io::Result<()>;

    /// Returns a number that no earlier call has returned, on any machine.
    fn generate_id(&mut self) -> u64;
}

/// The entries of one directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listing(pub Vec<Entry>);

impl Listing {
    /// A missing directory counts as empty.
    pub fn read(fs: &impl FileSystem, dir: &Path) -> io::Result<Listing> {
        match fs.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Listing::default()),
            listed => listed.map(Listing),
        }
    }

    /// The regular files.
    pub fn files(&self) -> impl Iterator<Item = &Entry> {
        self.0.iter().filter(|entry| !entry.is_symlink)
    }

    /// True if a regular file satisfies `is_wanted`, ignoring temporary files.
    pub fn has(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.files()
            .any(|file| is_wanted(&file.name) && !is_temp(&file.name))
    }
}
