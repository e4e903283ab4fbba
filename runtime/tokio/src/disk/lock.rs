//! The lock that gives one process the use of a directory.

use super::file_system::{self, create_dir_durably, explain, files_of};
use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

/// The file that a process locks while it uses the directory. `List` omits it, like every name that
/// begins with a dot.
const LOCK_FILE: &str = ".lock";

/// The wait before the second attempt to lock a directory. [`DirectoryLock::is_held`] takes the lock
/// for a moment, which must not make a server's start fail.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Excludes other processes from a server's directories until it is dropped.
#[derive(Debug, Default)]
pub struct DirectoryLock {
    _files: Vec<File>,
}

impl DirectoryLock {
    /// Creates the directories if necessary, and locks them.
    ///
    /// # Errors
    /// With the kind `ResourceBusy` if another process holds the lock.
    pub fn acquire(dir: &Path, log_dir: Option<&Path>) -> io::Result<DirectoryLock> {
        let log_dir = log_dir.filter(|log_dir| *log_dir != dir);
        let mut locks = Vec::new();
        for dir in [Some(dir), log_dir].into_iter().flatten() {
            create_dir_durably(dir).map_err(|error| {
                let problem = format!("cannot create {}: {error}", dir.display());
                io::Error::new(error.kind(), problem)
            })?;
            locks.push(lock(dir)?);
            file_system::check(dir)?;
            if let Err(error) = restrict_to_owner(dir) {
                let dir = dir.display();
                tracing::warn!(%dir, %error, "cannot make the data unreadable to other users");
            }
        }
        Ok(DirectoryLock { _files: locks })
    }

    /// True if a process holds the lock of `dir`. Changes nothing, so the directory may be read-only.
    ///
    /// # Errors
    /// If the lock file exists, but cannot be tested.
    pub fn is_held(dir: &Path) -> io::Result<bool> {
        // Root must not wait for a pipe that the directory's owner has put there.
        let opened = OpenOptions::new()
            .read(true)
            .custom_flags(nix::libc::O_NONBLOCK)
            .open(dir.join(LOCK_FILE));
        match opened.map(|file| file.try_lock_shared()) {
            Ok(Ok(())) => Ok(false),
            Ok(Err(TryLockError::WouldBlock)) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Ok(Err(TryLockError::Error(error))) | Err(error) => Err(error),
        }
    }
}

/// Restricts access to the owner. The log contains session passwords, and earlier versions left it
/// world-readable.
fn restrict_to_owner(dir: &Path) -> io::Result<()> {
    fs::set_permissions(dir, Permissions::from_mode(0o700))?;
    for (name, _) in files_of(dir)? {
        fs::set_permissions(dir.join(name), Permissions::from_mode(0o600))?;
    }
    Ok(())
}

fn lock(dir: &Path) -> io::Result<File> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(dir.join(LOCK_FILE))
        .map_err(explain("create a file", dir))?;
    let mut locked = file.try_lock();
    if matches!(locked, Err(TryLockError::WouldBlock)) {
        std::thread::sleep(LOCK_RETRY_DELAY);
        locked = file.try_lock();
    }
    match locked {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(io::Error::new(
            io::ErrorKind::ResourceBusy,
            format!("{} is in use by another server", dir.display()),
        )),
        Err(TryLockError::Error(error)) => Err(explain("lock a file (flock)", dir)(error)),
    }
}
