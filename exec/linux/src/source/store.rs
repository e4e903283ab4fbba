//! Caches the contents of files by their SHA-256.
//!
//! A file has its hash as its name. It appears by a rename, so processes need no locks.

use super::host::{self, hash_uncached};
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::output;
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{AccessFlags, access};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use tempfile::{NamedTempFile, TempDir};

/// Contents may be secret.
const DIRECTORY_MODE: u32 = 0o700;

pub const CACHE_VARIABLE: &str = "SIM_EXEC_CACHE";

/// Returns the directory of the cache, or `None` if there is to be none.
pub fn cache_directory() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os(CACHE_VARIABLE) {
        return (!path.is_empty()).then(|| path.into());
    }
    let absolute =
        |name| Some(PathBuf::from(std::env::var_os(name)?)).filter(|it| it.is_absolute());
    let base = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")))?;
    Some(base.join("sim-exec"))
}

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(
        "cannot store files in {directory}: {error}; set {CACHE_VARIABLE} to a writable directory that allows executables"
    )]
    NoDirectory {
        directory: PathBuf,
        error: io::Error,
    },
    #[error("a cached file of the image is unusable ({0}); run the command again")]
    LostContents(io::Error),
}

pub struct Store {
    directory: PathBuf,
    _temporary: Option<TempDir>,
}

impl Store {
    /// Opens the user's cache, or else a temporary store.
    pub fn open() -> Result<Store, StoreError> {
        let persistent = |cache: PathBuf| {
            output::create_dir(&cache)?;
            Store::at(&cache.join("contents"), None)
        };

        let store = cache_directory().and_then(|cache| persistent(cache).ok());
        store
            .map_or_else(Store::temporary, Ok)
            .map_err(|error| StoreError::NoDirectory {
                directory: std::env::temp_dir(),
                error,
            })
    }

    /// Creates a store that is removed when it is dropped.
    fn temporary() -> io::Result<Store> {
        let parent = TempDir::with_prefix("sim-exec-")?;
        Store::at(&parent.path().join("contents"), Some(parent))
    }

    fn at(directory: &Path, temporary: Option<TempDir>) -> io::Result<Store> {
        DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(directory)?;
        access(directory, AccessFlags::W_OK)?;
        if statvfs(directory)?.flags().contains(FsFlags::ST_NOEXEC) {
            return Err(io::Error::other("it is mounted with noexec"));
        }
        Ok(Store {
            directory: directory.into(),
            _temporary: temporary,
        })
    }

    /// Describes a failure to use the store.
    pub fn describe(&self, error: &io::Error) -> String {
        format!(
            "cannot cache files in {}: {error}; delete that directory, or set {CACHE_VARIABLE} to another",
            self.directory.display()
        )
    }

    /// True if `text` has the form that every `hash` argument must have.
    pub fn is_hash(text: &str) -> bool {
        text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// True if the contents with this hash are present and intact. Warns if they are corrupt.
    pub fn verify(&self, hash: &str) -> bool {
        let path = self.path(hash);
        match hash_uncached(&path) {
            Ok(found) if found == hash => true,
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            _ => {
                print_error(&format!(
                    "warning: the cached file {} is corrupt, and is replaced",
                    path.display()
                ));
                false
            }
        }
    }

    /// Stores contents, and returns their hash.
    pub fn insert(&self, contents: &mut impl Read) -> io::Result<String> {
        let mut file = NamedTempFile::new_in(&self.directory)?;
        io::copy(contents, file.as_file_mut())?;
        let hash = hash_uncached(file.path())?;
        file.persist(self.path(&hash))?;
        Ok(hash)
    }

    /// Opens the contents with this hash. Fails if they are corrupt.
    pub fn open_verified(&self, hash: &str) -> io::Result<File> {
        let path = self.path(hash);
        if host::hash(&path)? != hash {
            return Err(io::Error::other(format!("{} is corrupt", path.display())));
        }
        File::open(path)
    }

    /// Stores contents that can also be found by a name, which must not be a hash.
    pub fn insert_named(&self, name: &str, mut contents: &[u8]) -> io::Result<()> {
        fs::write(self.directory.join(name), self.insert(&mut contents)?)
    }

    /// Returns `None` if the name or its contents are missing, incomplete or corrupt.
    pub fn read_named(&self, name: &str) -> Option<Vec<u8>> {
        let hash = fs::read_to_string(self.directory.join(name))
            .ok()
            .filter(|it| Store::is_hash(it) && self.verify(it))?;
        fs::read(self.path(&hash)).ok()
    }

    pub fn remove_name(&self, name: &str) {
        // Another process may have removed it first.
        let _ = fs::remove_file(self.directory.join(name));
    }

    pub(super) fn path(&self, hash: &str) -> PathBuf {
        self.directory.join(hash)
    }
}
