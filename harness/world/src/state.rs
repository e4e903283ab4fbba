//! The state of a simulated world: hosts, network and disks under one lock, and the processes that
//! act on it.

use super::clock::HostClock;
use super::conn::{Env, Net};
use super::disk::{Directory, DiskConfig};
use super::host_id::HostId;
use super::names::Names;
use super::net_faults::Termination;
use super::panics::Panic;
use super::route::NetConfig;
use super::timers::{Timers, lock};
use crate::trace::{LOG_LINES_DEFAULT, LogDetail, Trace};
use gamekeeper_io::Now;
use gamekeeper_reports::rundir::TraceKind;
use madsim::runtime::{Handle, NodeHandle};
use std::fmt;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Waker;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WorldConfig {
    pub seed: u64,
    pub network: NetConfig,
    pub disk: DiskConfig,
    /// What the event log contains.
    pub log: LogDetail,
    pub log_lines_max: usize,
}

impl WorldConfig {
    /// A world without faults.
    pub fn new(seed: u64) -> WorldConfig {
        WorldConfig {
            seed,
            network: NetConfig::default(),
            disk: DiskConfig::default(),
            log: LogDetail::Rare,
            log_lines_max: LOG_LINES_DEFAULT,
        }
    }
}

pub(super) type MainFuture = Pin<Box<dyn Future<Output = ()> + Send>>;
/// Starts a process of a host on a node of the executor.
pub(super) type Boot = Arc<dyn Fn(Process, NodeHandle) -> MainFuture + Send + Sync>;

pub(super) struct Host {
    pub(super) name: String,
    pub(super) ip: IpAddr,
    pub(super) clock: HostClock,
    pub(super) paused: bool,
    /// `None` for the conductor.
    pub(super) main: Option<HostMain>,
}

#[derive(Clone)]
pub(super) struct HostMain {
    pub(super) node: NodeHandle,
    pub(super) boot: Boot,
}

pub(super) struct State {
    pub(super) hosts: Vec<Host>,
    pub(super) names: Names,
    pub(super) net: Net,
    pub(super) directories: Vec<Directory>,
    /// The first panic of any process.
    pub(super) panic: Option<Panic>,
    pub(super) conductor: Option<Waker>,
}

pub(super) struct Shared {
    pub(super) state: State,
    pub(super) trace: Trace,
}

pub(super) struct Inner {
    pub(super) timers: Timers,
    pub(super) handle: Handle,
    pub(super) config: WorldConfig,
    pub(super) shared: Mutex<Shared>,
}

impl Inner {
    /// Calls `act` with the current state. `act` must not block, and must not call madsim except to
    /// read its clock.
    pub(super) fn with<T>(&self, act: impl FnOnce(&mut State, &mut Env<'_>) -> T) -> T {
        let mut shared = lock(&self.shared);
        let Shared { state, trace } = &mut *shared;
        let mut env = Env {
            timers: &self.timers,
            now_ns: self.timers.now_ns(),
            trace,
        };
        act(state, &mut env)
    }

    /// Kills the executor node of a host. The process is already marked as dead, so dropping its
    /// tasks has no effect on connections.
    pub(super) fn kill_node(&self, host: HostId) {
        let (node, paused) = self.with(|state, _| {
            let host = state.host_mut(host);
            let paused = std::mem::take(&mut host.paused);
            (host.main.as_ref().map(|main| main.node.id()), paused)
        });
        let node = node.expect("the conductor has no process");
        if paused {
            // madsim drops the queued tasks of a paused node while it holds its own lock; they are
            // dropped normally if the node is resumed first.
            self.handle.resume(node);
        }
        self.handle.kill(node);
    }
}

impl State {
    pub(super) fn host(&self, host: HostId) -> &Host {
        &self.hosts[host.index()]
    }

    pub(super) fn host_mut(&mut self, host: HostId) -> &mut Host {
        &mut self.hosts[host.index()]
    }

    /// Applies the death of a host's process to the network and the disks.
    pub(super) fn host_died(&mut self, env: &mut Env<'_>, host: HostId, termination: Termination) {
        self.net.host_died(env, host, termination);
        for directory in self
            .directories
            .iter_mut()
            .filter(|directory| directory.host == host)
        {
            match termination {
                Termination::Close | Termination::ResetOnWrite => directory.process_died(env),
                Termination::PowerLoss => directory.lose_power(env),
            }
        }
    }
}

/// One process on a host.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) inner: Arc<Inner>,
    pub(super) host: HostId,
    pub(super) pid: u64,
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "host {} run {}", self.host.0, self.pid)
    }
}

impl Process {
    /// Calls `act` with the current state, unless this process is dead.
    pub(super) fn act<T>(&self, act: impl FnOnce(&mut State, &mut Env<'_>) -> T) -> Option<T> {
        self.inner.with(|state, env| {
            let machine = state.net.machine(self.host);
            machine.runs(self.pid).then(|| act(state, env))
        })
    }

    pub(super) fn now(&self) -> Now {
        let clock =
            |state: &mut State, env: &mut Env<'_>| state.host(self.host).clock.now(env.now_ns);
        self.inner.with(clock)
    }

    /// Handles the return of the main task: the machine closes the open connections.
    pub(super) fn exit(&self) {
        let ended = self.act(|state, env| {
            let numbers = [self.pid, 0, 0];
            env.trace
                .numbers(env.now_ns, self.host.0, TraceKind::Exit, numbers);
            state.host_died(env, self.host, Termination::Close);
        });
        if ended.is_some() {
            self.inner.kill_node(self.host);
        }
    }
}
