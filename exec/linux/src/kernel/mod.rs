//! A model of the Linux kernel, which handles the system calls of the processes on one machine.
//!
//! Each thread of a process is served by one `Task`. The task runs its thread until the
//! next system call, handles the call, and lets a random amount of virtual time pass. Only one
//! thread runs at a time, and the seed decides the order. Process ids, descriptors, signals, files
//! and sockets exist only here; the real kernel manages nothing but memory and registers.
//!
//! `dispatch` lists every system call. Most other modules implement one family of calls each.
//! `machine` and `shared` hold the state that outlives a kernel, and [`hooks`] connects it to tools.

mod abi;
mod aio;
mod container;
mod control;
mod credentials;
mod debuggee;
mod descriptors;
mod diagnostics;
mod disk_calls;
mod disk_faults;
mod dispatch;
mod edges;
mod environment;
mod event;
mod exec;
mod executor;
mod fault_points;
mod files;
mod futex;
pub mod hooks;
mod inotify;
mod interleaving;
mod ipv6;
mod limits;
mod locks;
mod machine;
mod memory;
mod messages;
mod netlink;
mod network;
mod omissions;
mod open_ports;
mod pace;
mod paths;
mod pipe;
mod poll;
mod ports;
mod preemption;
mod process;
mod procfs;
mod read_error;
mod replies;
mod scheduling;
mod segments;
mod shared;
mod sigio;
mod signal;
mod slack;
mod socket;
mod sockopt;
mod strace;
mod system;
mod task;
mod tcp;
mod tcp_table;
mod time;
mod transfer;
mod unimplemented;
mod waiting;

pub use container::Container;
pub use credentials::LAST_CAPABILITY;
pub use debuggee::{Debuggee, Fate, ProcessView, ThreadView};
pub use diagnostics::{Activity, Backtrace, ConnectionHistory, Diagnostics};
pub use disk_faults::{DiskError, DiskFaults};
pub use event::{Event, JobId};
pub use exec::{Launch, StartError};
pub use fault_points::DiskOperation;
pub use machine::{BootError, BootImage, Machine};
pub use network::SplitFault;
pub use open_ports::{Port, Protocol};
pub use preemption::PausedThread;
pub use process::{ProcessName, Status};
pub use read_error::ReadError;
pub use replies::{Reply, ReplyKind};
pub use shared::{Options, Shared};
pub use system::{CPUS, MEMORY_BYTES, USER};
pub use unimplemented::{BROADCAST, Unimplemented};
pub use waiting::ThreadStack;

use crate::disk::{InodeId, Time};
use crate::vfs::{FileSystem, Installer};
use executor::{Executor, WaitQueue};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runtime::Runtime;
use gamekeeper_world::SimRuntime;
use nix::errno::Errno;
use process::Process;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::task::Waker;

/// Why a system call does not return a value.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Failure {
    Errno(Errno),
    /// A signal has interrupted a call that is restarted if the handler has `SA_RESTART`.
    Interrupted,
    /// The thread has exited, or resumes at another address after `execve` or `rt_sigreturn`.
    NoReturn,
    /// The simulator cannot do what the call asks for. This ends the run.
    Unsupported(String),
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Failure {
        Failure::Errno(errno)
    }
}

type Result<T = u64> = std::result::Result<T, Failure>;

fn fail<T>(errno: Errno) -> Result<T> {
    Err(Failure::Errno(errno))
}

/// Fails with `EINVAL` if `flags` has a bit that is not in `known`.
fn check_flags(flags: i32, known: i32) -> Result<()> {
    if flags & !known == 0 {
        Ok(())
    } else {
        fail(Errno::EINVAL)
    }
}

fn unsupported<T>(what: impl Into<String>) -> Result<T> {
    Err(Failure::Unsupported(what.into()))
}

/// The state of a machine from one start of its command until it is stopped.
pub struct Kernel {
    machine: Rc<Machine>,
    runtime: SimRuntime,
    fs: Rc<FileSystem>,
    /// Set if the machine has an image.
    container: OnceCell<Container>,
    executor: Executor,
    /// Wakes the waiting threads whenever a descriptor, a lock or a child process may have become
    /// ready.
    waiters: Rc<WaitQueue>,
    processes: RefCell<BTreeMap<i32, Rc<Process>>>,
    /// Process 1, unless that is the command. It can be looked up, but never runs.
    idle_init: OnceCell<Rc<Process>>,
    /// The last id of a process or thread.
    last_id: Cell<i32>,
    /// Counts the signals, for edge-triggered epoll on a signalfd.
    signals_sent: Cell<u64>,
    /// Counts the pauses that interrupt system calls.
    interrupting_pauses: Cell<u64>,
    notifier: Rc<inotify::Notifier>,
    futexes: RefCell<Vec<Weak<futex::Waiter>>>,
    locks: RefCell<Vec<locks::Lock>>,
    /// The locks that threads are waiting for.
    lock_requests: RefCell<Vec<Weak<locks::Lock>>>,
    /// The number of buffers that have been created for pipes and sockets.
    pipes: Cell<u64>,
    bindings: RefCell<Vec<(socket::Endpoint, Weak<socket::Socket>)>>,
    last_port: Cell<u16>,
    /// Each background task that will wake a thread at a later time holds a clone.
    pending_timers: Rc<()>,
    /// The programs of a test that have exited with generated code.
    jit_programs: RefCell<BTreeSet<String>>,
    fifos: RefCell<BTreeMap<InodeId, Weak<pipe::Pipe>>>,
}

impl Kernel {
    /// Creates a kernel without processes. It wakes `conductor` whenever it has work to do.
    fn new(
        machine: Rc<Machine>,
        fs: Rc<FileSystem>,
        runtime: SimRuntime,
        conductor: Waker,
    ) -> Rc<Kernel> {
        // Process ids and ports differ between starts, as they do on a real machine.
        let starts = machine.starts();
        let kernel = Rc::new(Kernel {
            fs,
            notifier: Rc::new(inotify::Notifier::new(machine.shared.watchers.clone())),
            machine,
            runtime,
            container: OnceCell::new(),
            executor: Executor::new(conductor),
            waiters: Rc::default(),
            processes: RefCell::default(),
            idle_init: OnceCell::new(),
            last_id: Cell::new((starts % 1000 * 1000) as i32 - 1),
            signals_sent: Cell::new(0),
            interrupting_pauses: Cell::new(0),
            futexes: RefCell::default(),
            locks: RefCell::default(),
            lock_requests: RefCell::default(),
            pipes: Cell::new(0),
            pending_timers: Rc::default(),
            jit_programs: RefCell::default(),
            bindings: RefCell::default(),
            last_port: Cell::new(40_000 + (starts % 40 * 500) as u16),
            fifos: RefCell::default(),
        });
        kernel
            .executor
            .spawn_background(kernel.clone().write_back());
        kernel
    }

    /// Stands in for a job of another run: reports its `events` at their true times in nanoseconds,
    /// and [`Event::Replayed`] at `ended_ns`. Process ids continue after that run's `last_id`.
    pub fn replay(self: &Rc<Self>, mut events: Vec<(u64, Event)>, ended_ns: u64, last_id: i32) {
        self.last_id.set(last_id);
        events.push((ended_ns, Event::Replayed));
        assert!(
            events.is_sorted_by_key(|(at_ns, _)| *at_ns),
            "events are recorded in order"
        );
        let kernel = self.clone();
        self.executor.spawn_background(async move {
            for (at_ns, event) in events {
                kernel
                    .sleep_ns(at_ns.saturating_sub(kernel.runtime.true_ns()))
                    .await;
                kernel.machine.report(event);
            }
        });
    }

    /// The last id of a process or thread.
    pub fn last_id(&self) -> i32 {
        self.last_id.get()
    }

    /// Runs one task. Returns false if none is ready.
    pub fn run_next(&self) -> bool {
        self.executor.run_next()
    }

    /// Pauses or resumes all threads. Connections continue to receive data.
    pub fn set_paused(&self, is_paused: bool) {
        if is_paused && self.machine.shared.options.pauses_interrupt {
            self.interrupting_pauses.update(|count| count + 1);
        }
        self.executor.set_paused(is_paused);
    }

    /// Stops the existing threads for good. New ones run.
    pub fn freeze(&self) {
        self.executor.freeze();
    }

    /// Makes all waits evaluate their deadlines again, after a change to the machine's clocks or
    /// disk.
    pub fn reconsider_waits(&self) {
        self.executor.wake_all();
    }

    /// Kills all processes immediately.
    fn shut_down(&self) {
        for process in self.processes.borrow().values() {
            self.announce_end(process, Fate::Stopped);
        }
        self.executor.cancel_threads();
        for process in self.processes.take().values() {
            self.release(process);
        }
        self.executor.clear();
    }

    /// Returns the monotonic time in nanoseconds, and the offset of the wall clock from it.
    fn clocks(&self) -> (u64, u64) {
        let now = self.runtime.now();
        let offset_ms =
            now.wall_ms + self.machine.wall_offset_ms() - (now.mono.0 / NS_PER_MS) as i64;
        let offset_ns = offset_ms.saturating_mul(NS_PER_MS as i64) as u64;
        (
            now.mono.0.max(self.machine.last_reading_ns.get()),
            offset_ns,
        )
    }

    fn monotonic_ns(&self) -> u64 {
        self.clocks().0
    }

    fn wall_ns(&self) -> u64 {
        let (monotonic_ns, offset_ns) = self.clocks();
        monotonic_ns.wrapping_add(offset_ns)
    }

    fn now(&self) -> Time {
        Time {
            true_ns: self.runtime.true_ns(),
            wall_ns: self.wall_ns(),
        }
    }

    /// Gives access to the machine's files from outside, at the current time.
    pub fn fs(&self) -> Installer<'_> {
        Installer {
            fs: &self.fs,
            now: self.now(),
        }
    }

    fn next_id(&self) -> i32 {
        self.last_id.update(|id| id + 1);
        self.last_id.get()
    }
}
