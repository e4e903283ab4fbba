//! Opens real directories for a server or an offline command.

use crate::decision::{self, Decision, LostLog, decide};
use crate::file_system::Dirs;
use crate::host::Host;
use crate::log_identity::Stage;
use crate::names::{is_beside_log, is_id_file};
use crate::remedy;
use crate::survey::{Survey, read_stage};
use crate::tenure::Tenure;
use gamekeeper_io::{DiskError, DiskOp, DiskValue};
use gamekeeper_tokio::disk::{Directory, DirectoryLock, Executor, TokioDisk, disk_error};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Opens the data directory and, if given, a separate log directory. Creates them if necessary.
///
/// # Errors
/// If a directory cannot be created or is in use by another server, if files are missing, or if the
/// log does not belong to the data directory.
pub fn open(dir: &Path, log_dir: Option<&Path>) -> io::Result<TokioDisk> {
    let lock = DirectoryLock::acquire(dir, log_dir)?;
    let tenure = Tenure::begin(&mut Host, &Dirs::new(dir, log_dir), LostLog::Refuse)?;
    TokioDisk::start(Owned::with_log(lock, tenure)?)
}

/// Like [`open`], but accepts a data directory whose log is lost ([`Decision::Wait`]). The caller's
/// first write fails if a log has appeared meanwhile.
///
/// # Errors
/// As for [`open`].
pub fn open_without_log(dir: &Path, log_dir: Option<&Path>) -> io::Result<TokioDisk> {
    // Locking the log's directory would create it, perhaps where a disk should be mounted.
    let lock = DirectoryLock::acquire(dir, None)?;
    if !is_log_lost(dir, log_dir) {
        drop(lock);
        return open(dir, log_dir);
    }
    let tenure = Tenure::without_log(&Dirs::new(dir, log_dir));
    TokioDisk::start(Owned::new(lock, tenure)?)
}

/// Opens empty directories for an import. No server can open them until they have an epoch file. The
/// files of an earlier, incomplete import are deleted.
///
/// # Errors
/// If the directories are in use or contain other data.
pub fn open_for_import(dir: &Path, log_dir: Option<&Path>) -> io::Result<TokioDisk> {
    let lock = DirectoryLock::acquire(dir, log_dir)?;
    let tenure = Tenure::begin_import(&mut Host, &Dirs::new(dir, log_dir))?;
    TokioDisk::start(Owned::with_log(lock, tenure)?)
}

/// Opens a private copy of the store's files, whose log may be missing.
///
/// # Errors
/// If the directory cannot be opened.
pub fn open_copy(dir: &Path) -> io::Result<TokioDisk> {
    TokioDisk::start(Directory::open(dir, DirectoryLock::default())?)
}

/// Locks and checks the directories like [`open`], but does not renew the log's id.
///
/// # Errors
/// If a server could not open the directories.
pub fn lock(dir: &Path, log_dir: Option<&Path>) -> io::Result<DirectoryLock> {
    let lock = DirectoryLock::acquire(dir, log_dir)?;
    let dirs = Dirs::new(dir, log_dir);
    decision::check(&Survey::take(&Host, &dirs)?)
        .map_err(|refusal| remedy::to_error(&Host, &dirs, refusal))?;
    Ok(lock)
}

/// Checks that the log, if there is one, belongs to the data directory. Changes nothing.
///
/// # Errors
/// If the log is in the wrong directory, or (with the kind `InvalidData`) if its id does not match or
/// the files differ from those of the last clean stop.
pub fn check_log(dir: &Path, log_dir: Option<&Path>) -> io::Result<()> {
    let dirs = Dirs::new(dir, log_dir);
    decision::check_owner(&Survey::take(&Host, &dirs)?)
        .map_err(|refusal| remedy::to_error(&Host, &dirs, refusal))
}

/// True if the data directory has been used, and is known to have no log in the given place or in its
/// previous one. Changes nothing.
pub fn is_log_lost(dir: &Path, log_dir: Option<&Path>) -> bool {
    Survey::take(&Host, &Dirs::new(dir, log_dir))
        .is_ok_and(|survey| decide(&survey, LostLog::Wait) == Decision::Wait)
}

/// True if an import into this data directory has begun and not finished.
pub fn has_incomplete_import(dir: &Path) -> bool {
    read_stage(&Host, dir).is_ok_and(|stage| stage == Stage::Importing)
}

/// Appends the suggested remedies to `problem`, an error message about the files in these directories.
///
/// # Errors
/// If the data directory cannot be read.
pub fn explain(problem: &str, dir: &Path, log_dir: Option<&Path>) -> io::Result<String> {
    remedy::append(&Host, &Dirs::new(dir, log_dir), problem)
}

/// Executes the store's operations, and lets the [`Tenure`] act before and after each.
#[derive(Debug)]
struct Owned {
    directory: Directory,
    tenure: Mutex<Tenure>,
}

impl Owned {
    /// Opens only the data directory.
    fn new(lock: DirectoryLock, tenure: Tenure) -> io::Result<Owned> {
        Ok(Owned {
            directory: Directory::open(&tenure.dirs().data, lock)?,
            tenure: Mutex::new(tenure),
        })
    }

    /// Opens both directories, which `lock` must cover.
    fn with_log(lock: DirectoryLock, tenure: Tenure) -> io::Result<Owned> {
        let dirs = tenure.dirs().clone();
        let owned = Owned::new(lock, tenure)?;
        if dirs.are_separate() {
            owned
                .directory
                .attach(&dirs.log, DirectoryLock::default(), is_beside_log)?;
        }
        Ok(owned)
    }

    fn tenure(&self) -> MutexGuard<'_, Tenure> {
        self.tenure.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates, locks and claims the directory of a lost log, if `op` needs it. After an error, the next
    /// call retries.
    fn prepare(&self, op: &DiskOp) -> io::Result<()> {
        let mut tenure = self.tenure();
        if !tenure.must_replace_log(op) {
            return Ok(());
        }
        let dirs = tenure.dirs();
        if dirs.are_separate() && !self.directory.has_attached() {
            let lock = DirectoryLock::acquire(&dirs.log, None)?;
            self.directory.attach(&dirs.log, lock, is_beside_log)?;
        }
        tenure.replace_log(&mut Host)
    }
}

impl Executor for Owned {
    fn execute(&self, op: &DiskOp) -> Result<DiskValue, DiskError> {
        if let Err(error) = self.prepare(op) {
            let known = disk_error(&error);
            if known != DiskError::NoSpace {
                tracing::warn!(%error, "cannot create a new log in dataLogDir");
            }
            return Err(known);
        }
        let mut result = self.directory.execute(op);
        if let Ok(DiskValue::Listing(files)) = &mut result {
            files.retain(|(name, _)| !is_id_file(name));
        }
        let observed = self.tenure().observe(&mut Host, op, result.is_ok());
        observed.map_err(|error| self.directory.report(op, &error))?;
        result
    }

    fn path_of(&self, name: &str) -> PathBuf {
        self.directory.path_of(name)
    }

    fn close(&self) {
        self.tenure().end(&mut Host);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn begin(dir: &Path) -> io::Result<Owned> {
        let tenure = Tenure::begin(&mut Host, &Dirs::new(dir, None), LostLog::Refuse)?;
        Owned::with_log(DirectoryLock::default(), tenure)
    }

    #[test]
    fn a_failed_claim_does_not_fail_the_removal_of_temporary_files() {
        let dir = tempfile::tempdir().expect("makes a directory");
        let tenure = Tenure::without_log(&Dirs::new(dir.path(), Some("/dev/null/log".as_ref())));
        let directory = Owned::new(DirectoryLock::default(), tenure).expect("opens");
        let file = "mark".into();
        assert!(directory.execute(&DiskOp::Create { file }).is_err());
        for (file, is_deleted) in [("epoch.a", false), ("epoch.a.tmp", true)] {
            fs::write(dir.path().join(file), "").expect("writes");
            let delete = DiskOp::Delete { file: file.into() };
            assert_eq!(directory.execute(&delete).is_ok(), is_deleted);
        }
        assert_eq!(directory.execute(&DiskOp::SyncDir), Ok(DiskValue::Done));
    }

    #[test]
    fn a_directory_is_used_once_an_epoch_file_is_durable() {
        let dir = tempfile::tempdir().expect("makes a directory");
        let disk = begin(dir.path()).expect("is empty");
        fs::write(dir.path().join("epoch.a"), "").expect("writes");
        disk.execute(&DiskOp::SyncDir).expect("syncs");
        fs::remove_file(dir.path().join("epoch.a")).expect("removes");
        lock(dir.path(), None).expect_err("has lost its epochs");
    }

    #[test]
    fn no_manifest_is_written_after_a_failed_sync() {
        for (file, has_manifest) in [("mark", true), ("missing", false)] {
            let dir = tempfile::tempdir().expect("makes a directory");
            let disk = begin(dir.path()).expect("is empty");
            fs::write(dir.path().join("mark"), "").expect("writes");
            let synced = disk.execute(&DiskOp::Sync { file: file.into() });
            assert_eq!(synced.is_ok(), has_manifest);
            disk.close();
            let expected = fs::read_to_string(dir.path().join("expected-log")).expect("reads");
            assert_eq!(expected.contains("mark 0"), has_manifest);
        }
    }

    #[test]
    fn start_that_ends_before_recovery_writes_no_manifest_after_a_failed_sync() {
        let dir = tempfile::tempdir().expect("makes a directory");
        let sync = |file: &str| DiskOp::Sync { file: file.into() };
        let replace_epoch = || DiskOp::Rename {
            from: "epoch.b.tmp".into(),
            to: "epoch.b".into(),
        };
        for (ops, has_manifest) in [
            (vec![replace_epoch(), sync("missing")], false),
            (vec![], false),
            (vec![sync("mark")], false),
            (vec![sync("mark"), replace_epoch()], true),
            (vec![], true),
        ] {
            let disk = begin(dir.path()).expect("is complete");
            for name in ["mark", "log.1", "epoch.a", "epoch.b.tmp"] {
                fs::write(dir.path().join(name), "").expect("writes");
            }
            for op in &ops {
                let _ = disk.execute(op);
            }
            disk.close();
            let expected = fs::read_to_string(dir.path().join("expected-log")).expect("reads");
            assert_eq!(expected.contains("mark 0"), has_manifest, "{ops:?}");
        }
    }
}
