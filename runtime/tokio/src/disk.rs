//! A server's data directory on the real file system. Each lane (a queue of disk operations that
//! execute in order) has its own thread.
//!
//! Blocking I/O runs on these threads, so it never blocks a task. A completed operation wakes the
//! server's event loop. Operations are never merged or retried: a failed sync is reported (row
//! D5 of the fault model).
//!
//! Invariants: a lock file ensures that only one process uses a directory. Once the disk is
//! dropped, nothing touches the directory, so the same process can start another server on it.

mod file_system;
mod log_identity;
mod manifest;
pub mod mirrored;

use bytes::Bytes;
use file_system::{explain, sync_together};
use gamekeeper_io::disk::{CORRUPT_PREFIX, DiskSpace, Volume};
use gamekeeper_io::{DiskDone, DiskError, DiskLane, DiskOp, DiskRequest, DiskValue};
use gamekeeper_runtime::Disk;
use log_identity::Claim;
use nix::sys::statvfs::fstatvfs;
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc as queue;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Maximum number of open files. Files with unsynced writes stay open beyond this limit.
const FILES_OPEN_MAX: usize = 16;

/// The number of bytes by which a deleted file is truncated in each step.
const FREED_BYTES: u64 = 2 << 20;

/// A sync that takes longer than this is logged (`fsync.warningthresholdms`).
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// The file that a process locks while it uses the directory. `List` omits it, like every name that
/// begins with a dot.
const LOCK_FILE: &str = ".lock";

/// The wait before the second attempt to lock a directory. [`DirectoryLock::is_held`] takes the lock
/// for a moment, which must not make a server's start fail.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A directory and its threads.
///
/// The queues are unbounded, because the server limits its outstanding operations.
#[derive(Debug)]
pub struct TokioDisk {
    lanes: Vec<Lane>,
    done: mpsc::UnboundedReceiver<Handoff<DiskDone>>,
    /// The second completion of the last hand-off.
    next_done: Option<DiskDone>,
    stop: Arc<AtomicBool>,
    directory: Arc<Directory>,
}

/// This process's hold on the directories.
#[derive(Debug, Default)]
struct Ownership {
    lock: DirectoryLock,
    claim: Option<Claim>,
    /// The directory of a lost log. It is created, locked and claimed before the first write.
    lost_log: Option<PathBuf>,
}

impl Ownership {
    fn new(lock: DirectoryLock, claim: Claim) -> Ownership {
        Ownership {
            lock,
            claim: Some(claim),
            lost_log: None,
        }
    }
}

/// Excludes other processes from a server's directories until it is dropped.
#[derive(Debug, Default)]
pub struct DirectoryLock {
    files: Vec<File>,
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
        Ok(DirectoryLock { files: locks })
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

impl TokioDisk {
    /// Opens the data directory and, if given, a separate log directory. Creates them if necessary,
    /// and starts the threads.
    ///
    /// Fails when a directory cannot be created or is in use by another server, when files are
    /// missing, or when the log does not belong to the data directory.
    pub fn open(dir: &Path, log_dir: Option<&Path>) -> io::Result<TokioDisk> {
        let lock = DirectoryLock::acquire(dir, log_dir)?;
        let claim = Claim::new(dir, log_dir.unwrap_or(dir))?;
        TokioDisk::start(dir, log_dir, Ownership::new(lock, claim))
    }

    /// Like [`TokioDisk::open`], but accepts a data directory whose log is lost. Both directories
    /// then stay unchanged until the caller's first write, so that the log is still valid if it was
    /// only not mounted. The write fails if a log has appeared meanwhile.
    ///
    /// # Errors
    /// As for [`TokioDisk::open`].
    pub fn open_without_log(dir: &Path, log_dir: Option<&Path>) -> io::Result<TokioDisk> {
        let lock = DirectoryLock::acquire(dir, None)?;
        if !TokioDisk::is_log_lost(dir, log_dir) {
            drop(lock);
            return TokioDisk::open(dir, log_dir);
        }
        let ownership = Ownership {
            lock,
            claim: None,
            lost_log: Some(log_dir.unwrap_or(dir).into()),
        };
        TokioDisk::start(dir, None, ownership)
    }

    /// True if the data directory has been used, and is known to have no log in the given place or
    /// in its previous one. Changes nothing.
    pub fn is_log_lost(dir: &Path, log_dir: Option<&Path>) -> bool {
        log_identity::is_lost(dir, log_dir.unwrap_or(dir)).unwrap_or(false)
    }

    /// Opens empty directories for an import. No server can open them until they have an epoch
    /// file. The files of an earlier, incomplete import are deleted.
    ///
    /// # Errors
    /// If the directories are in use or contain other data.
    pub fn open_for_import(dir: &Path, log_dir: Option<&Path>) -> io::Result<TokioDisk> {
        let lock = DirectoryLock::acquire(dir, log_dir)?;
        let claim = Claim::for_import(dir, log_dir.unwrap_or(dir))?;
        TokioDisk::start(dir, log_dir, Ownership::new(lock, claim))
    }

    /// The path of a file, which is in the data directory or beside the log.
    pub fn path_of(&self, name: &str) -> PathBuf {
        self.directory.path_of(name)
    }

    /// True if an import into this data directory has begun and not finished.
    pub fn has_incomplete_import(dir: &Path) -> bool {
        log_identity::has_incomplete_import(dir)
    }

    /// Locks and checks the directories like [`TokioDisk::open`], but does not renew the log's id.
    ///
    /// # Errors
    /// If a server could not open the directories.
    pub fn lock(dir: &Path, log_dir: Option<&Path>) -> io::Result<DirectoryLock> {
        let lock = DirectoryLock::acquire(dir, log_dir)?;
        log_identity::check(dir, log_dir.unwrap_or(dir))?;
        Ok(lock)
    }

    /// Opens a private copy of a server's files, whose log may be missing.
    ///
    /// # Errors
    /// If the directory cannot be opened.
    pub fn open_copy(dir: &Path) -> io::Result<TokioDisk> {
        TokioDisk::start(dir, None, Ownership::default())
    }

    fn start(dir: &Path, log_dir: Option<&Path>, ownership: Ownership) -> io::Result<TokioDisk> {
        let log_dir = log_dir.filter(|log_dir| *log_dir != dir);
        let directory = Arc::new(Directory::open(dir, log_dir, ownership)?);
        let stop = Arc::new(AtomicBool::new(false));
        let (done_tx, done) = mpsc::unbounded_channel();
        let start = |lane| {
            let name = format!("disk-{lane:?}").to_lowercase();
            Lane::start(&name, &directory, &stop, &done_tx)
        };
        let lanes = DiskLane::ALL.into_iter().map(start);
        Ok(TokioDisk {
            lanes: lanes.collect::<Result<_, _>>()?,
            done,
            next_done: None,
            stop,
            directory,
        })
    }

    /// Appends the suggested remedies to `problem`, an error message about the files in these
    /// directories.
    ///
    /// # Errors
    /// If the data directory cannot be read.
    pub fn explain(problem: &str, dir: &Path, log_dir: Option<&Path>) -> io::Result<String> {
        log_identity::with_remedy(problem, dir, log_dir.unwrap_or(dir))
    }

    /// Checks that the log, if there is one, belongs to the data directory. Changes nothing.
    ///
    /// # Errors
    /// If the log is in the wrong directory, or (with the kind `InvalidData`) if its id does not
    /// match or the files differ from those of the last clean stop.
    pub fn check_log(dir: &Path, log_dir: Option<&Path>) -> io::Result<()> {
        log_identity::check_owner(dir, log_dir.unwrap_or(dir))
    }
}

impl Disk for TokioDisk {
    fn submit(&mut self, request: DiskRequest) {
        check_names(&request.op);
        self.lanes[request.lane as usize].submit(request);
    }

    fn flush(&mut self) {
        self.lanes.iter_mut().for_each(Lane::release_write);
    }

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<DiskDone> {
        self.flush();
        if let Some(done) = self.next_done.take() {
            return Poll::Ready(done);
        }
        let done = ready!(self.done.poll_recv(cx)).expect("the lanes live as long as the disk");
        self.next_done = done.second;
        Poll::Ready(done.first)
    }
}

impl Drop for TokioDisk {
    /// Waits for the operation that each lane is executing, drops the rest, and renews the log's id.
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.lanes.iter_mut().for_each(Lane::join);
        if let Some(claim) = self.directory.ownership().claim.take() {
            let directory = &self.directory;
            if directory.has_failed_sync.load(Ordering::Relaxed) {
                claim.release_without_manifest("a sync has failed since the start");
            } else if claim.needs_recovery && !directory.has_synced.load(Ordering::Relaxed) {
                // A sync may have failed in the previous process, and this process has not synced
                // any file, so the file lengths might not be durable.
                claim.release_without_manifest("the log has not been recovered since a crash");
            } else {
                claim.release();
            }
        }
    }
}

/// Creates a directory and its ancestors if necessary, and syncs the directory and every ancestor
/// on the same file system. Existing directories are synced too, because the process that created
/// them may have crashed before it synced them.
///
/// # Errors
/// If a directory cannot be created or synced.
pub fn create_dir_durably(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    fs::create_dir_all(path).map_err(explain("create a directory", path))?;
    let device = fs::metadata(path)?.dev();
    // A relative path cannot be resolved if the user lacks search permission on an ancestor.
    let path = fs::canonicalize(path).unwrap_or_else(|_| Path::new(".").join(path));
    let is_on_device = |dir: &&Path| fs::metadata(dir).is_ok_and(|found| found.dev() == device);
    let ancestors = Vec::from_iter(path.ancestors().take_while(is_on_device));
    sync_together(&ancestors, |dir| {
        match File::open(dir).and_then(|dir| dir.sync_all()) {
            // An ancestor may be unreadable, or on a file system that cannot sync.
            Err(error)
                if matches!(
                    error.kind(),
                    PermissionDenied | InvalidInput | ReadOnlyFilesystem | Unsupported
                ) =>
            {
                Ok(())
            }
            // As in `file_system::sync_dir`, the error must not look like a full disk.
            synced => synced.map_err(io::Error::other),
        }
    })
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

/// Asserts that an operation uses only plain file names. The server chooses the names, so an
/// invalid one is a bug.
fn check_names(op: &DiskOp) {
    for name in names_of(op) {
        assert!(
            !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\0']),
            "{name:?} is not a plain file name"
        );
    }
}

fn names_of(op: &DiskOp) -> Vec<&str> {
    match op {
        DiskOp::Create { file }
        | DiskOp::Write { file, .. }
        | DiskOp::Sync { file }
        | DiskOp::Truncate { file, .. }
        | DiskOp::Delete { file }
        | DiskOp::Read { file, .. } => vec![file],
        DiskOp::Rename { from, to } => vec![from, to],
        DiskOp::SyncDir | DiskOp::List | DiskOp::Space => vec![],
    }
}

/// A message to or from a lane's thread. A write travels with the next operation, usually its sync,
/// so that each thread is woken only once for both.
#[derive(Debug)]
struct Handoff<T> {
    first: T,
    second: Option<T>,
}

/// A queue and its thread.
#[derive(Debug)]
struct Lane {
    /// A write that waits for the next request or the next flush.
    held_write: Option<DiskRequest>,
    queue: Option<queue::Sender<Handoff<DiskRequest>>>,
    thread: Option<JoinHandle<()>>,
}

impl Lane {
    fn start(
        name: &str,
        directory: &Arc<Directory>,
        stop: &Arc<AtomicBool>,
        done: &mpsc::UnboundedSender<Handoff<DiskDone>>,
    ) -> io::Result<Lane> {
        let (queue, requests) = queue::channel::<Handoff<DiskRequest>>();
        let directory = directory.clone();
        let stop = stop.clone();
        let done = done.clone();
        let work = move || {
            let execute = |DiskRequest { token, op, .. }| {
                let result = (!stop.load(Ordering::Relaxed)).then(|| directory.execute(&op))?;
                Some(DiskDone { token, result })
            };
            while let Ok(handoff) = requests.recv() {
                let Some(first) = execute(handoff.first) else {
                    return;
                };
                let second = handoff.second.and_then(execute);
                if done.send(Handoff { first, second }).is_err() {
                    return;
                }
            }
        };
        let thread = thread::Builder::new().name(name.to_string()).spawn(work)?;
        Ok(Lane {
            held_write: None,
            queue: Some(queue),
            thread: Some(thread),
        })
    }

    fn submit(&mut self, request: DiskRequest) {
        match self.held_write.take() {
            Some(write) => self.hand_over(write, Some(request)),
            None if matches!(request.op, DiskOp::Write { .. }) => self.held_write = Some(request),
            None => self.hand_over(request, None),
        }
    }

    fn release_write(&mut self) {
        if let Some(write) = self.held_write.take() {
            self.hand_over(write, None);
        }
    }

    fn hand_over(&self, first: DiskRequest, second: Option<DiskRequest>) {
        let queue = self
            .queue
            .as_ref()
            .expect("the queue is open until the disk is dropped");
        queue
            .send(Handoff { first, second })
            .expect("a lane's thread runs until the disk is dropped");
    }

    fn join(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The directory and its open files. All lanes share them, so that a name refers to the same file
/// in every lane.
#[derive(Debug)]
struct Directory {
    path: PathBuf,
    handle: File,
    /// The log's own directory, if it has one that is locked.
    log: OnceLock<(PathBuf, File)>,
    ownership: Mutex<Ownership>,
    open: Mutex<Vec<OpenFile>>,
    has_failed_sync: AtomicBool,
    has_synced: AtomicBool,
    /// The files whose read errors were logged. Recovery retries such reads indefinitely.
    unreadable: Mutex<BTreeSet<String>>,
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

impl Directory {
    fn open(path: &Path, log: Option<&Path>, ownership: Ownership) -> io::Result<Directory> {
        Ok(Directory {
            path: path.to_path_buf(),
            handle: File::open(path)?,
            log: match log {
                Some(log) => OnceLock::from((log.to_path_buf(), File::open(log)?)),
                None => OnceLock::new(),
            },
            ownership: Mutex::new(ownership),
            open: Mutex::new(Vec::new()),
            has_failed_sync: AtomicBool::new(false),
            has_synced: AtomicBool::new(false),
            unreadable: Mutex::default(),
        })
    }

    fn ownership(&self) -> MutexGuard<'_, Ownership> {
        self.ownership
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Claims the directory of a lost log, if there is one. After an error, the next call retries.
    fn claim_lost_log(&self) -> io::Result<()> {
        let mut ownership = self.ownership();
        let Some(log) = ownership.lost_log.clone() else {
            return Ok(());
        };
        if log != self.path && self.log.get().is_none() {
            let lock = DirectoryLock::acquire(&log, None)?;
            let handle = File::open(&log)?;
            ownership.lock.files.extend(lock.files);
            self.log.get_or_init(|| (log.clone(), handle));
        }
        ownership.claim = Some(Claim::for_replacement(&self.path, &log)?);
        ownership.lost_log = None;
        Ok(())
    }

    fn path_of(&self, name: &str) -> PathBuf {
        match self.log.get() {
            Some((log, _)) if is_beside_log(name) => log.join(name),
            Some(_) | None => self.path.join(name),
        }
    }

    fn sync_dir(&self) -> io::Result<DiskValue> {
        // The state machine takes this operation for one fsync, and for a stall if it outlasts `syncLimit`.
        let mut handles = vec![&self.handle];
        handles.extend(self.log.get().map(|(_, handle)| handle));
        sync_together(&handles, |handle| handle.sync_all())?;
        if let Some(claim) = &mut self.ownership().claim {
            claim.update_stage()?;
        }
        Ok(DiskValue::Done)
    }

    fn execute(&self, op: &DiskOp) -> Result<DiskValue, DiskError> {
        let needs_claim = match op {
            // A directory sync has nothing to write before the claim. It must not report a claim that
            // failed on a full disk, because the server would stop instead of waiting for space.
            DiskOp::Read { .. } | DiskOp::List | DiskOp::Space | DiskOp::SyncDir => false,
            // Deleting temporary files may free the space that the claim needs.
            DiskOp::Delete { file } => !file.ends_with(".tmp"),
            DiskOp::Create { .. }
            | DiskOp::Write { .. }
            | DiskOp::Sync { .. }
            | DiskOp::Truncate { .. }
            | DiskOp::Rename { .. } => true,
        };
        if needs_claim && let Err(error) = self.claim_lost_log() {
            let known = disk_error(&error);
            if known != DiskError::NoSpace {
                tracing::warn!(%error, "cannot create a new log in dataLogDir");
            }
            return Err(known);
        }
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
        if matches!(op, DiskOp::Sync { .. }) {
            self.has_synced.store(true, Ordering::Relaxed);
        }
        result.map_err(|error| {
            if matches!(op, DiskOp::Sync { .. } | DiskOp::SyncDir) {
                self.has_failed_sync.store(true, Ordering::Relaxed);
            }
            let known = disk_error(&error);
            let mut unreadable = self.unreadable.lock().unwrap_or_else(PoisonError::into_inner);
            let is_repeated = matches!(op, DiskOp::Read { file, .. } if !unreadable.insert(file.clone()));
            // A full disk is not logged here: the server reports it once and keeps retrying.
            if matches!(known, DiskError::Io | DiskError::Denied) && !is_repeated {
                let files = names_of(op).join(", ");
                tracing::warn!(dir = %self.path.display(), files, %error, "a disk operation failed");
            }
            known
        })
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
        if let Some((log, _)) = self.log.get() {
            listing.retain(|(name, _)| !is_beside_log(name));
            listing.extend(
                files_of(log)?
                    .into_iter()
                    .filter(|(name, _)| is_beside_log(name)),
            );
        }
        listing.retain(|(name, _)| !log_identity::is_id_file(name));
        listing.sort();
        Ok(DiskValue::Listing(listing))
    }

    fn space(&self) -> io::Result<DiskValue> {
        let log = match self.log.get() {
            Some((_, log)) if log.metadata()?.dev() != self.handle.metadata()?.dev() => Some(log),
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

/// The files that are stored in the log's directory: its segments and the high-water mark.
fn is_log(name: &str) -> bool {
    name.starts_with("log.") || name.starts_with("mark")
}

fn is_epoch(name: &str) -> bool {
    name.starts_with("epoch.")
}

/// The files that are stored in the data directory: the epoch files and the snapshots.
fn is_state(name: &str) -> bool {
    is_epoch(name) || name.starts_with("snap.")
}

/// Like [`is_log`], but includes the segments that a repair has set aside.
fn is_beside_log(name: &str) -> bool {
    is_log(name.trim_start_matches(CORRUPT_PREFIX))
}

/// Names and lengths of the files in a directory, without those that begin with a dot.
fn files_of(path: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let meta = match entry.metadata() {
            Ok(meta) => meta,
            // Another lane has just deleted the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(file_system::at(&entry.path(), &error)),
        };
        if meta.is_file() && !name.starts_with('.') {
            files.push((name, meta.len()));
        }
    }
    Ok(files)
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

fn disk_error(error: &io::Error) -> DiskError {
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
    fn a_failed_claim_does_not_fail_the_removal_of_temporary_files() {
        let dir = tempfile::tempdir().expect("makes a directory");
        let ownership = Ownership {
            lost_log: Some("/dev/null/log".into()),
            ..Ownership::default()
        };
        let directory = Directory::open(dir.path(), None, ownership).expect("opens");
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
        let disk = TokioDisk::open(dir.path(), None).expect("is empty");
        fs::write(dir.path().join("epoch.a"), "").expect("writes");
        disk.directory.execute(&DiskOp::SyncDir).expect("syncs");
        fs::remove_file(dir.path().join("epoch.a")).expect("removes");
        log_identity::check(dir.path(), dir.path()).expect_err("has lost its epochs");
    }

    #[test]
    fn no_manifest_is_written_after_a_failed_sync() {
        for (file, has_manifest) in [("mark", true), ("missing", false)] {
            let dir = tempfile::tempdir().expect("makes a directory");
            let disk = TokioDisk::open(dir.path(), None).expect("is empty");
            fs::write(dir.path().join("mark"), "").expect("writes");
            let synced = disk.directory.execute(&DiskOp::Sync { file: file.into() });
            assert_eq!(synced.is_ok(), has_manifest);
            drop(disk);
            let expected = fs::read_to_string(dir.path().join("expected-log")).expect("reads");
            assert_eq!(expected.contains("mark 0"), has_manifest);
        }
    }

    #[test]
    fn start_that_ends_before_recovery_writes_no_manifest_after_a_failed_sync() {
        let dir = tempfile::tempdir().expect("makes a directory");
        for (synced, has_manifest) in [
            (Some("missing"), false),
            (None, false),
            (Some("mark"), true),
            (None, true),
        ] {
            let disk = TokioDisk::open(dir.path(), None).expect("is complete");
            for name in ["mark", "log.1", "epoch.a"] {
                fs::write(dir.path().join(name), "").expect("writes");
            }
            if let Some(file) = synced {
                let _ = disk.directory.execute(&DiskOp::Sync { file: file.into() });
            }
            drop(disk);
            let expected = fs::read_to_string(dir.path().join("expected-log")).expect("reads");
            assert_eq!(expected.contains("mark 0"), has_manifest, "{synced:?}");
        }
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
        let directory = Directory::open(dir.path(), None, Ownership::default()).expect("opens");
        let backup = dir.path().join("backup");
        let len = 2 * FREED_BYTES;
        directory.create("log.1").expect("creates");
        directory.write("log.1", len - 1, b"x").expect("writes");
        fs::hard_link(dir.path().join("log.1"), &backup).expect("links");
        directory.truncate("log.1", 1).expect("truncates");
        directory.delete("log.1").expect("deletes");
        assert_eq!(fs::metadata(backup).expect("exists").len(), len);
    }

    #[test]
    #[should_panic(expected = "plain file name")]
    fn a_name_cannot_point_outside_the_directory() {
        check_names(&DiskOp::Delete {
            file: "../passwd".to_string(),
        });
    }
}
