//! Implements `gamekeeper_runtime::Runtime` for processes on simulated hosts.

use super::disk::Directory;
use super::disk::handle::SimDisk;
use super::host_id::HostId;
use super::names::Lookups;
use super::panics::take_panic;
use super::state::Process;
use super::steps;
use super::stream::{self, SimListener, SimRead, SimWrite};
use super::timers::Waiter;
use gamekeeper_io::simulated::Key;
use gamekeeper_io::{Mono, Now};
use gamekeeper_reports::rundir::{Citation, Source};
use gamekeeper_runtime::{Runtime, Timer};
use madsim::runtime::NodeHandle;
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::{Context, Poll};

/// Runs a task of a process. A panic in the task ends the whole run.
pub(super) async fn guarded(process: Process, name: &'static str, task: impl Future<Output = ()>) {
    let mut task = pin!(task);
    let ended = poll_fn(|cx| {
        // Another process could enter the same endless loop before the conductor ends the run.
        if steps::is_stopped() {
            return Poll::Pending;
        }
        let poll = AssertUnwindSafe(|| {
            steps::begin_step();
            task.as_mut().poll(cx)
        });
        let polled = process.inner.timers.during_poll(|| catch_unwind(poll));
        match polled {
            Ok(poll) => poll.map(Ok),
            Err(_) => Poll::Ready(Err(())),
        }
    });
    if ended.await.is_err() {
        let conductor = process.inner.with(|state, env| {
            let host = &state.host(process.host).name;
            let mut panic = take_panic(&format!("{name} of {host}"));
            let time = env.now_ns;
            panic.origin = Source::of_host(host).map(|source| Citation { time, source });
            state.panic.get_or_insert(panic);
            state.conductor.take()
        });
        if let Some(conductor) = conductor {
            conductor.wake();
        }
    }
}

/// The runtime of one process. It has no effect once the process is dead.
#[derive(Clone)]
pub struct SimRuntime {
    pub(super) process: Process,
    pub(super) node: NodeHandle,
}

impl fmt::Debug for SimRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimRuntime of {:?}", self.process)
    }
}

impl SimRuntime {
    pub fn host(&self) -> HostId {
        self.process.host
    }

    /// True time, for histories and tests. Real processes have no such clock.
    #[inline]
    pub fn true_ns(&self) -> u64 {
        self.process.inner.timers.now_ns()
    }
}

impl Runtime for SimRuntime {
    type Read = SimRead;
    type Write = SimWrite;
    type Listener = SimListener;
    type Timer = SimTimer;
    type Disk = SimDisk;

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        if self.process.act(|_, _| ()).is_some() {
            self.node.spawn(guarded(self.process.clone(), name, task));
        }
    }

    fn now(&self) -> Now {
        self.process.now()
    }

    async fn sleep_until(&self, at: Mono) {
        let mut timer = self.timer();
        timer.arm(at);
        poll_fn(|cx| timer.poll_due(cx)).await;
    }

    fn timer(&self) -> SimTimer {
        SimTimer {
            process: self.process.clone(),
            at: None,
            waiter: Waiter::default(),
        }
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<SimListener> {
        stream::listen(&self.process, addr)
    }

    /// Resolves IP addresses, the names of hosts and their aliases.
    async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(addr) = name.parse() {
            return Ok(vec![addr]);
        }
        let inner = &self.process.inner;
        let me = self.process.host;
        let (lookups, now_ns) = inner.with(|state, env| (state.names.lookups, env.now_ns));
        match lookups {
            Lookups::Prompt => {}
            Lookups::Slow(ms_max) => {
                let key = Key::new(inner.config.seed, "lookups").and(me.index() as u64);
                let wait_ms = key.and(now_ns).upto(ms_max);
                self.sleep_until(self.now().mono.plus_ms(wait_ms)).await;
            }
            Lookups::Failing(wait_ms) => {
                self.sleep_until(self.now().mono.plus_ms(wait_ms)).await;
                return Err(io::Error::other("temporary failure in name resolution"));
            }
        }
        let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("no host for {name}"));
        let (name, port) = name.rsplit_once(':').ok_or_else(unknown)?;
        let port = port.parse().map_err(|_| unknown())?;
        let ip = inner.with(|state, env| {
            let host = state.hosts.iter().find(|known| known.name == name);
            let aliased = state.names.answer(me, name, env.now_ns);
            host.or(aliased.map(|host| state.host(host)))
                .map(|host| host.ip)
        });
        Ok(vec![SocketAddr::new(ip.ok_or_else(unknown)?, port)])
    }

    async fn connect(&self, addr: SocketAddr) -> io::Result<(SimRead, SimWrite)> {
        stream::connect(&self.process, addr).await
    }

    fn reset(read: SimRead) {
        read.reset();
    }

    fn is_sending(read: &SimRead) -> bool {
        read.is_sending()
    }

    /// Opens a directory. A simulated host has one disk, so a separate log directory is ignored.
    fn disk(&self, dir: &str, _log_dir: Option<&str>) -> io::Result<SimDisk> {
        let host = self.process.host;
        let disk = self.process.inner.config.disk;
        let seed = self.process.inner.config.seed;
        let opened = self.process.act(|state, env| {
            let mine = |directory: &Directory| directory.host == host;
            let known = state
                .directories
                .iter()
                .position(|directory| mine(directory) && directory.name == dir);
            let index = known.unwrap_or_else(|| {
                let nth = state.directories.iter().filter(|d| mine(d)).count();
                let key = Key::new(seed, "disk")
                    .and(host.index() as u64)
                    .and(nth as u64);
                state.directories.push(Directory::new(host, dir, key, disk));
                state.directories.len() - 1
            });
            Some((index, state.directories[index].open(env)?))
        });
        let Some((index, session)) = opened.flatten() else {
            return Err(io::Error::other(format!("{dir} is in use")));
        };
        Ok(SimDisk {
            process: self.process.clone(),
            index,
            session,
        })
    }
}

/// A timer on the clock of a host.
#[derive(Debug)]
pub struct SimTimer {
    process: Process,
    at: Option<Mono>,
    waiter: Waiter,
}

impl Timer for SimTimer {
    fn arm(&mut self, at: Mono) {
        self.at = Some(self.at.map_or(at, |armed| armed.min(at)));
    }

    fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(at) = self.at else {
            return Poll::Pending;
        };
        let host = self.process.host;
        let clock = self
            .process
            .act(|state, env| (state.host(host).clock, env.now_ns));
        let Some((clock, now_ns)) = clock else {
            return Poll::Pending;
        };
        if clock.mono(now_ns) >= at {
            self.at = None;
            return Poll::Ready(());
        }
        let fires_ns = clock.true_ns(at);
        self.waiter
            .wait(&self.process.inner.timers, cx, now_ns, fires_ns);
        Poll::Pending
    }
}
