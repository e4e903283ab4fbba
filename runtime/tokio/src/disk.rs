//! Executes disk operations on the real file system, and knows nothing about the files. Each lane (a
//! queue of disk operations that execute in order) has its own thread.
//!
//! Blocking I/O runs on these threads, so it never blocks a task. A completed operation wakes the
//! server's event loop. Operations are never merged or retried: a failed sync is reported (row
//! D5 of the fault model).
//!
//! Invariants: a lock file ensures that only one process uses a directory. Once the disk is
//! dropped, nothing touches the directory, so the same process can start another server on it.

mod directory;
mod executor;
pub mod file_system;
mod lock;

pub use directory::{Directory, disk_error, volume_of};
pub use executor::Executor;
pub use file_system::create_dir_durably;
pub use lock::DirectoryLock;

use executor::names_of;
use gamekeeper_io::{DiskDone, DiskLane, DiskOp, DiskRequest};
use gamekeeper_runtime::Disk;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc as queue;
use std::task::{Context, Poll, ready};
use std::thread::{self, JoinHandle};
use tokio::sync::mpsc;

/// Opens a directory and, if given, a second one for the log.
pub type Opener = fn(&Path, Option<&Path>) -> io::Result<TokioDisk>;

/// An [`Executor`] and its threads.
///
/// The queues are unbounded, because the server limits its outstanding operations.
#[derive(Debug)]
pub struct TokioDisk {
    lanes: Vec<Lane>,
    done: mpsc::UnboundedReceiver<Handoff<DiskDone>>,
    /// The second completion of the last hand-off.
    next_done: Option<DiskDone>,
    stop: Arc<AtomicBool>,
    executor: Arc<dyn Executor>,
}

impl TokioDisk {
    /// Creates a directory if necessary, locks it, and accepts whatever files it holds.
    ///
    /// # Errors
    /// If the directory cannot be created or is in use, or if `log_dir` is given: only the owner of
    /// the files knows which of them belong there.
    pub fn open(dir: &Path, log_dir: Option<&Path>) -> io::Result<TokioDisk> {
        if log_dir.is_some() {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "a separate log directory needs `TokioRuntime::set_disk_opener`",
            ));
        }
        TokioDisk::start(Directory::open(dir, DirectoryLock::acquire(dir, None)?)?)
    }

    /// Starts the threads.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn start(executor: impl Executor + 'static) -> io::Result<TokioDisk> {
        let executor: Arc<dyn Executor> = Arc::new(executor);
        let stop = Arc::new(AtomicBool::new(false));
        let (done_tx, done) = mpsc::unbounded_channel();
        let start = |lane| {
            let name = format!("disk-{lane:?}").to_lowercase();
            Lane::start(&name, &executor, &stop, &done_tx)
        };
        let lanes = DiskLane::ALL.into_iter().map(start);
        Ok(TokioDisk {
            lanes: lanes.collect::<Result<_, _>>()?,
            done,
            next_done: None,
            stop,
            executor,
        })
    }

    pub fn path_of(&self, name: &str) -> PathBuf {
        self.executor.path_of(name)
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
    /// Waits for the operation that each lane is executing, drops the rest, and closes the executor.
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.lanes.iter_mut().for_each(Lane::join);
        self.executor.close();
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
        executor: &Arc<dyn Executor>,
        stop: &Arc<AtomicBool>,
        done: &mpsc::UnboundedSender<Handoff<DiskDone>>,
    ) -> io::Result<Lane> {
        let (queue, requests) = queue::channel::<Handoff<DiskRequest>>();
        let executor = executor.clone();
        let stop = stop.clone();
        let done = done.clone();
        let work = move || {
            let execute = |DiskRequest { token, op, .. }| {
                let result = (!stop.load(Ordering::Relaxed)).then(|| executor.execute(&op))?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "plain file name")]
    fn a_name_cannot_point_outside_the_directory() {
        check_names(&DiskOp::Delete {
            file: "../passwd".to_string(),
        });
    }
}
