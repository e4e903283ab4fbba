//! Executes each disk operation with the system calls for it.

use super::executor::{Executor, names_of};
use super::file_system::{files_of, sync_together};
use super::lock::DirectoryLock;
use bytes::Bytes;
use gamekeeper_io::disk::{DiskSpace, Volume};
use gamekeeper_io::{DiskError, DiskOp, DiskValue};
use nix::sys::statvfs::fstatvfs;
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// Maximum number of open files. Files with unsynced writes stay open beyond this limit.
const FILES_OPEN_MAX: usize = 16;

/// The number of bytes by which a deleted file is truncated in each step.
const FREED_BYTES: u64 = 2 << 20;

/// A sync that takes longer than this is logged (`fsync.warningthresholdms`).
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// The directory and its open files. All lanes share them, so that a name refers to the same file
/// in every lane.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    handle: File,
    _lock: DirectoryLock,
    log: OnceLock<LogDirectory>,
    open: Mutex<Vec<OpenFile>>,
    /// The files whose read errors were logged. Recovery retries such reads indefinitely.
    unreadable: Mutex<BTreeSet<String>>,
}

/// The log's own directory.
#[derive(Debug)]
struct LogDirectory {
    path: PathBuf,
    handle: File,
    _lock: DirectoryLock,
    holds: fn(&str) -> bool,
}

/// An open file. The list is sorted by last use, most recent last.
#[derive(Debug)]
struct OpenFile {
    name: String,
    file: Arc<File>,
    /// True if the file was written since its last sync. Such a file stays open, because the kernel
    /// reports a failed write-back only through handles that were open at that time.
    dirty: bool,
}

impl Executor for Directory {
    fn execute(&self, op: &DiskOp) -> Result<DiskValue, DiskError> {
        let result = match op {
            DiskOp::Create { file } => self.create(file),
            DiskOp::Write { file, offset, data } => self.write(file, *offset, data),
            DiskOp::Sync { file } => self.sync(file),
            DiskOp::Truncate { file, len } => self.truncate(file, *len),
            DiskOp::Rename { from, to } => self.rename(from, to),
            DiskOp::Delete { file } => self.delete(file),
            DiskOp::SyncDir => self.sync_dir(),
            DiskOp::Read { file, offset, len } => self.read(file, *offset, *len),
            DiskOp::List => self.list(),
            // An error is not logged, because the server measures the space every second. The
            // server treats an error as unlimited space.
            DiskOp::Space => return self.space().map_err(|error| disk_error(&error)),
        };
        result.map_err(|error| self.report(op, &error))
    }

    fn path_of(&self, name: &str) -> PathBuf {
        match self.log.get() {
            Some(log) if (log.holds)(name) => log.path.join(name),
            Some(_) | None => self.path.join(name),
        }
    }
}

impl Directory {
    /// Opens a directory, and keeps `lock` until it is dropped.
    ///
    /// # Errors
    /// If the directory cannot be opened.
    pub fn open(path: &Path, lock: DirectoryLock) -> io::Result<Directory> {
        Ok(Directory {
            path: path.to_path_buf(),
            handle: File::open(path)?,
            _lock: lock,
            log: OnceLock::new(),
            open: Mutex::new(Vec::new()),
            unreadable: Mutex::default(),
        })
    }

    /// Adds the log's directory, for the files whose names satisfy `holds`. Panics if there is one.
    ///
    /// # Errors
    /// If the directory cannot be opened.
    pub fn attach(
        &self,
        path: &Path,
        lock: DirectoryLock,
        holds: fn(&str) -> bool,
    ) -> io::Result<()> {
        let log = LogDirectory {
            path: path.to_path_buf(),
            handle: File::open(path)?,
            _lock: lock,
            holds,
        };
        self.log.set(log).expect("the log has one directory");
        Ok(())
    }

    pub fn has_attached(&self) -> bool {
        self.log.get().is_some()
    }

    /// Logs the failure of an operation if the operator needs to know, and classifies it.
    pub fn report(&self, op: &DiskOp, error: &io::Error) -> DiskError {
        let known = disk_error(error);
        let mut unreadable = self
            .unreadable
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let is_repeated =
            matches!(op, DiskOp::Read { file, .. } if !unreadable.insert(file.clone()));
        // A full disk is not logged here: the server reports it once and keeps retrying.
        if matches!(known, DiskError::Io | DiskError::Denied) && !is_repeated {
            let files = names_of(op).join(", ");
            tracing::warn!(dir = %self.path.display(), files, %error, "a disk operation failed");
        }
        known
    }

    fn sync_dir(&self) -> io::Result<DiskValue> {
        // The state machine takes this operation for one fsync, and for a stall if it outlasts `syncLimit`.
        let mut handles = vec![&self.handle];
        handles.extend(self.log.get().map(|log| &log.handle));
        sync_together(&handles, |handle| handle.sync_all())?;
        Ok(DiskValue::Done)
    }

    fn create(&self, name: &str) -> io::Result<DiskValue> {
        let mut open = self.files();
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(self.path_of(name))?;
        evict_file(&mut open, name);
        cache_file(&mut open, name, Arc::new(file), false);
        Ok(DiskValue::Done)
    }

    fn write(&self, name: &str, offset: u64, data: &[u8]) -> io::Result<DiskValue> {
        self.file(name, true)?.write_all_at(data, offset)?;
        Ok(DiskValue::Done)
    }

    fn truncate(&self, name: &str, len: u64) -> io::Result<DiskValue> {
        let file = self.file(name, true)?;
        if file.metadata()?.nlink() <= 1 {
            file.set_len(len)?;
        }
        Ok(DiskValue::Done)
    }

    /// Calls `fdatasync`, which makes a file's data and length durable, but not its timestamps.
    fn sync(&self, name: &str) -> io::Result<DiskValue> {
        let file = self.file(name, false)?;
        let begun = Instant::now();
        file.sync_data()?;
        let took = begun.elapsed();
        if took >= SLOW_SYNC {
            let elapsed_ms = took.as_millis() as u64;
            tracing::warn!(file = %name, elapsed_ms, "slow fsync");
        }
        let mut open = self.files();
        if let Some(kept) = open.iter_mut().find(|f| Arc::ptr_eq(&f.file, &file)) {
            kept.dirty = false;
        }
        Ok(DiskValue::Done)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<DiskValue> {
        fs::rename(self.path_of(from), self.path_of(to))?;
        // Drop the cached handle for `to`, because it may refer to the file that was just replaced.
        let mut open = self.files();
        evict_file(&mut open, to);
        if let Some(moved) = open.iter_mut().find(|f| f.name == from) {
            moved.name = to.to_string();
        }
        Ok(DiskValue::Done)
    }

    fn delete(&self, name: &str) -> io::Result<DiskValue> {
        let path = self.path_of(name);
        let file = OpenOptions::new().write(true).open(&path)?;
        fs::remove_file(path)?;
        let closed = evict_file(&mut self.files(), name);
        // Free the blocks incrementally. Freeing an old log segment in one step, when its last
        // handle is closed, would stall syncs on other lanes for tens of milliseconds. A file that
        // still has a link belongs to a backup.
        let metadata = file.metadata()?;
        if metadata.nlink() == 0 {
            shrinking_lengths(metadata.len()).try_for_each(|len| file.set_len(len))?;
        }
        drop(closed);
        Ok(DiskValue::Done)
    }

    fn read(&self, name: &str, offset: u64, len: u64) -> io::Result<DiskValue> {
        let file = self.file(name, false)?;
        let available = file.metadata()?.len().saturating_sub(offset);
        let wanted = usize::try_from(len.min(available)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; wanted];
        let mut filled = 0;
        while filled < wanted {
            match file.read_at(&mut bytes[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(n) => filled += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        bytes.truncate(filled);
        Ok(DiskValue::Bytes(Bytes::from(bytes)))
    }

    fn list(&self) -> io::Result<DiskValue> {
        let mut listing = files_of(&self.path)?;
        if let Some(log) = self.log.get() {
            listing.retain(|(name, _)| !(log.holds)(name));
            listing.extend(
                files_of(&log.path)?
                    .into_iter()
                    .filter(|(name, _)| (log.holds)(name)),
            );
        }
        listing.sort();
        Ok(DiskValue::Listing(listing))
    }

    fn space(&self) -> io::Result<DiskValue> {
        let log = match self.log.get() {
            Some(log) if log.handle.metadata()?.dev() != self.handle.metadata()?.dev() => {
                Some(&log.handle)
            }
            Some(_) | None => None,
        };
        Ok(DiskValue::Space(DiskSpace {
            data: volume_of(&self.handle)?,
            log: log.map(volume_of).transpose()?,
        }))
    }

    /// Returns the open file with this name. It is opened under the lock, so that no handle of a
    /// renamed or deleted file is cached.
    fn file(&self, name: &str, dirty: bool) -> io::Result<Arc<File>> {
        let mut open = self.files();
        if let Some(at) = open.iter().position(|f| f.name == name) {
            open[at..].rotate_left(1);
            let kept = open.last_mut().expect("just found");
            kept.dirty |= dirty;
            return Ok(kept.file.clone());
        }
        let path = self.path_of(name);
        let file = Arc::new(OpenOptions::new().read(true).write(true).open(path)?);
        cache_file(&mut open, name, file.clone(), dirty);
        Ok(file)
    }

    fn files(&self) -> MutexGuard<'_, Vec<OpenFile>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The lengths to which a deleted file is truncated in turn. They are block boundaries, because ext4
/// zeroes the rest of a partial block in place, and a power loss may keep that but undo the deletion.
fn shrinking_lengths(len: u64) -> impl Iterator<Item = u64> {
    (1..len.div_ceil(FREED_BYTES))
        .rev()
        .map(|steps| steps * FREED_BYTES)
}

/// Measures the file system of a directory. A file system that reports no size counts as unlimited.
///
/// # Errors
/// If the file system does not report its status.
#[allow(clippy::useless_conversion)] // The types of the fields depend on the platform.
pub fn volume_of(directory: &File) -> io::Result<Volume> {
    let status = fstatvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(status.fragment_size().into());
    let total_bytes = bytes(status.blocks().into());
    Ok(Volume {
        free_bytes: match total_bytes {
            0 => u64::MAX,
            _ => bytes(status.blocks_available().into()),
        },
        total_bytes,
    })
}

fn cache_file(open: &mut Vec<OpenFile>, name: &str, file: Arc<File>, dirty: bool) {
    if open.len() >= FILES_OPEN_MAX
        && let Some(oldest) = open.iter().position(|f| !f.dirty)
    {
        open.remove(oldest);
    }
    open.push(OpenFile {
        name: name.to_string(),
        file,
        dirty,
    });
}

fn evict_file(open: &mut Vec<OpenFile>, name: &str) -> Vec<OpenFile> {
    open.extract_if(.., |f| f.name == name).collect()
}

/// Classifies an error of the operating system.
pub fn disk_error(error: &io::Error) -> DiskError {
    // `ErrorKind` has no variant for these. Their numbers are the same on Linux, macOS and the
    // BSDs.
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    match error.kind() {
        _ if matches!(error.raw_os_error(), Some(ENFILE | EMFILE)) => DiskError::Denied,
        io::ErrorKind::NotFound => DiskError::NotFound,
        io::ErrorKind::PermissionDenied | io::ErrorKind::OutOfMemory => DiskError::Denied,
        io::ErrorKind::AlreadyExists => DiskError::Exists,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskError::NoSpace,
        _ => DiskError::Io,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_distinguished_from_a_failed_one() {
        let of = |errno| disk_error(&io::Error::from_raw_os_error(errno));
        assert_eq!(of(28), DiskError::NoSpace);
        assert_eq!(of(5), DiskError::Io);
        assert_eq!(of(2), DiskError::NotFound);
        assert_eq!(of(17), DiskError::Exists);
    }

    #[test]
    fn a_deleted_file_is_truncated_only_at_block_boundaries() {
        let lengths = |len| Vec::from_iter(shrinking_lengths(len));
        assert_eq!(lengths(2 * FREED_BYTES + 1), [2 * FREED_BYTES, FREED_BYTES]);
        assert!(lengths(FREED_BYTES).is_empty());
    }

    #[test]
    fn a_file_with_another_link_is_never_shortened() {
        let dir = tempfile::tempdir().expect("makes a directory");
        let directory = Directory::open(dir.path(), DirectoryLock::default()).expect("opens");
        let backup = dir.path().join("backup");
        let len = 2 * FREED_BYTES;
        directory.create("log.1").expect("creates");
        directory.write("log.1", len - 1, b"x").expect("writes");
        fs::hard_link(dir.path().join("log.1"), &backup).expect("links");
        directory.truncate("log.1", 1).expect("truncates");
        directory.delete("log.1").expect("deletes");
        assert_eq!(fs::metadata(backup).expect("exists").len(), len);
    }
}
