//! [`World`], the interface through which a simulation creates, starts and kills hosts.
//!
//! Rows D1 and D2 are those of `docs/sim/fault-model.md`.

use super::clock::HostClock;
use super::conn::Net;
use super::host_id::HostId;
use super::net_faults::Termination;
use super::runtime::{SimRuntime, guarded};
use super::state::{Boot, Host, HostMain, Inner, Process, Shared, State, WorldConfig};
use super::timers::Timers;
use crate::trace::Trace;
use gamekeeper_io::simulated::Key;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::TraceKind;
use madsim::runtime::Handle;
use std::fmt;
use std::future::Future;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

/// A handle to a simulated world. Clones share the same world.
#[derive(Clone)]
pub struct World {
    pub(super) inner: Arc<Inner>,
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "World of seed {}", self.inner.config.seed)
    }
}

impl World {
    /// Creates a world. Must be called inside the executor's context.
    pub(super) fn new(config: WorldConfig) -> World {
        let mut net = Net::new(config.network, Key::new(config.seed, "network"));
        net.add_host();
        let conductor = Host {
            name: "conductor".into(),
            ip: IpAddr::from([0, 0, 0, 0]),
            clock: HostClock::default(),
            paused: false,
            main: None,
        };
        let state = State {
            hosts: vec![conductor],
            names: Default::default(),
            net,
            directories: Vec::new(),
            panic: None,
            conductor: None,
        };
        let trace = Trace::new(config.log, config.log_lines_max);
        World {
            inner: Arc::new(Inner {
                timers: Timers::new(),
                handle: Handle::current(),
                config,
                shared: Mutex::new(Shared { state, trace }),
            }),
        }
    }

    /// Creates a host that is powered off. `boot` is called at each start and returns the main task
    /// of the process. Addresses must be unique.
    pub fn host<F, P>(&self, name: &str, ip: IpAddr, boot: F) -> HostId
    where
        F: Fn(SimRuntime) -> P + Send + Sync + 'static,
        P: Future<Output = ()> + Send + 'static,
    {
        let node = self.inner.handle.create_node().name(name).build();
        let boot: Boot = Arc::new(move |process, node| {
            let runtime = SimRuntime { process, node };
            Box::pin(boot(runtime))
        });
        self.inner.with(|state, _| {
            assert_unused(state, ip);
            state.net.add_host();
            state.hosts.push(Host {
                name: name.to_string(),
                ip,
                clock: HostClock::default(),
                paused: false,
                main: Some(HostMain { node, boot }),
            });
            HostId::at(state.hosts.len() - 1)
        })
    }

    /// Gives a host on which no process runs another address, so that a new host can take the old one.
    pub fn set_ip(&self, host: HostId, ip: IpAddr) {
        self.inner.with(|state, _| {
            assert!(!state.net.machine(host).up, "{host:?} is running");
            assert_unused(state, ip);
            state.host_mut(host).ip = ip;
        });
    }

    /// Starts a process on a host, powering the machine on if necessary. No process may be running
    /// on the host.
    pub fn start(&self, host: HostId) {
        let (main, pid) = self.inner.with(|state, env| {
            assert!(!state.net.machine(host).up, "{host:?} is already running");
            let pid = state.net.host_started(env, host);
            env.trace
                .numbers(env.now_ns, host.0, TraceKind::Start, [pid, 0, 0]);
            state.host_mut(host).paused = false;
            let main = state.host(host).main.clone();
            (main.expect("the conductor has no process"), pid)
        });
        let handle = &self.inner.handle;
        // The host's madsim node was killed with the last process, and accepts no tasks until it is
        // restarted. (Restarting a live node would let its old tasks continue for a while.)
        if pid > 1 {
            handle.restart(main.node.id());
        }
        let node = handle.get_node(main.node.id());
        let process = Process {
            inner: self.inner.clone(),
            host,
            pid,
        };
        let node = node.expect("the node was created with the host");
        let boot = main.boot;
        node.clone()
            .spawn(guarded(process.clone(), "program", async move {
                boot(process.clone(), node).await;
                process.exit();
            }));
    }

    /// Kills a host's process (row D1). Written data stays visible. Peers are not notified, and
    /// receive a reset when they send data. Does nothing if no process is running.
    pub fn crash(&self, host: HostId) {
        self.end(host, Termination::ResetOnWrite, TraceKind::Kill);
    }

    /// Kills a host's process like `kill -9`: the kernel closes its connections, so peers detect
    /// the crash immediately.
    pub fn crash_closing(&self, host: HostId) {
        self.end(host, Termination::Close, TraceKind::Kill);
    }

    /// Ends a host's process like [`World::crash_closing`], but records an exit and not a kill.
    pub fn exit(&self, host: HostId) {
        self.end(host, Termination::Close, TraceKind::Exit);
    }

    /// Powers a host off (row D2): the process dies and unsynced data may be lost. Peers receive no
    /// response until the machine is restarted. Also works if the process is already dead.
    pub fn lose_power(&self, host: HostId) {
        self.end(host, Termination::PowerLoss, TraceKind::PowerLoss);
    }

    fn end(&self, host: HostId, termination: Termination, kind: TraceKind) {
        let was = self.inner.with(|state, env| {
            let was = *state.net.machine(host);
            let affected = match termination {
                Termination::PowerLoss => was.powered,
                Termination::Close | Termination::ResetOnWrite => was.up,
            };
            if affected {
                env.trace.numbers(env.now_ns, host.0, kind, [was.pid, 0, 0]);
                state.host_died(env, host, termination);
            }
            was
        });
        if was.up {
            self.inner.kill_node(host);
        }
    }

    /// Pauses a host's process. The machine still receives data.
    pub fn pause(&self, host: HostId) {
        self.set_paused(host, true);
    }

    pub fn resume(&self, host: HostId) {
        self.set_paused(host, false);
    }

    fn set_paused(&self, host: HostId, paused: bool) {
        let node = self.inner.with(|state, env| {
            if !state.net.machine(host).up || state.host(host).paused == paused {
                return None;
            }
            let kind = if paused {
                TraceKind::Pause
            } else {
                TraceKind::Resume
            };
            env.trace.numbers(env.now_ns, host.0, kind, [0; 3]);
            let host = state.host_mut(host);
            host.paused = paused;
            host.main.as_ref().map(|main| main.node.id())
        });
        match (node, paused) {
            (Some(node), true) => self.inner.handle.pause(node),
            (Some(node), false) => self.inner.handle.resume(node),
            (None, _) => {}
        }
    }

    /// True while a host's process is running, even if it is paused.
    pub fn is_up(&self, host: HostId) -> bool {
        self.inner.with(|state, _| state.net.machine(host).up)
    }

    /// The id of a host's latest process. Each host numbers its processes from 1.
    pub fn pid(&self, host: HostId) -> u64 {
        self.inner.with(|state, _| state.net.machine(host).pid)
    }

    /// Every host, in the order of creation.
    pub fn hosts(&self) -> Vec<HostId> {
        let count = self.inner.with(|state, _| state.hosts.len());
        (1..count).map(HostId::at).collect()
    }

    /// True time since the start of the simulation.
    #[inline]
    pub fn now_ns(&self) -> u64 {
        self.inner.timers.now_ns()
    }

    /// Sleeps until a point in true time.
    pub async fn sleep_until_ns(&self, at_ns: u64) {
        self.inner.timers.sleep_until(at_ns).await;
    }

    pub async fn sleep_ns(&self, ns: u64) {
        self.sleep_until_ns(self.now_ns().saturating_add(ns)).await;
    }

    pub async fn sleep_ms(&self, ms: u64) {
        self.sleep_ns(ms.saturating_mul(NS_PER_MS)).await;
    }

    /// Adds a text event to the trace, and thus to the fingerprint.
    pub fn note(&self, host: HostId, text: fmt::Arguments<'_>) {
        self.inner.with(|_, env| {
            env.trace.text(env.now_ns, host.0, TraceKind::Note, text);
        });
    }

    /// Adds a line to the event log without affecting the fingerprint.
    pub fn log_line(&self, host: HostId, kind: TraceKind, text: fmt::Arguments<'_>) {
        self.inner
            .with(|_, env| env.trace.log_line(env.now_ns, host.0, kind, text));
    }

    /// Adds a numeric event to the trace, and thus to the fingerprint.
    pub fn note_numbers(&self, host: HostId, numbers: [u64; 3]) {
        self.inner.with(|_, env| {
            env.trace
                .numbers(env.now_ns, host.0, TraceKind::Note, numbers);
        });
    }

    pub fn fingerprint(&self) -> u64 {
        self.inner.with(|_, env| env.trace.fingerprint())
    }

    pub fn events(&self) -> u64 {
        self.inner.with(|_, env| env.trace.events())
    }

    /// The event log; see [`Trace::log`].
    pub fn log(&self) -> String {
        self.inner.with(|state, env| {
            let name = |host: u16| state.hosts[usize::from(host)].name.clone();
            env.trace.log(name)
        })
    }
}

fn assert_unused(state: &State, ip: IpAddr) {
    let taken = state.hosts.iter().any(|host| host.ip == ip);
    assert!(!taken, "the address {ip} is already in use");
}
