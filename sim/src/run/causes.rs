//! The *causes* of a run: the faults and operator actions that were executed, with their times and
//! servers. They describe the plan, and nothing about how a server reacted.

use crate::scenario::Action;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runner::nemesis::Injected;
use gamekeeper_runner::plan::{Fault, KillMode};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Event {
    Bootstrap,
    Fault(Fault),
    Action(Action),
}

/// The worst thing that a cause does to processes and connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Severity {
    /// Messages, disk operations or processes are delayed, but no connection breaks.
    Delay,
    /// One server stops or hands over, and its peers are notified immediately.
    Failover,
    Other,
}

#[derive(Clone, Debug)]
pub(super) struct Cause {
    pub event: Event,
    /// The servers that a fault names.
    pub servers: Vec<u16>,
    /// The voters that the operator wanted when the cause began.
    pub voters: Vec<u16>,
    pub start_ns: u64,
    /// The end, including that of the operations which the cause has slowed down.
    pub end_ns: u64,
}

impl Cause {
    pub fn severity(&self) -> Severity {
        match &self.event {
            Event::Fault(
                Fault::LatencySpike { .. }
                | Fault::SlowDisk { .. }
                | Fault::PartitionHalves { .. }
                | Fault::PartitionRing {}
                | Fault::PartitionBridge { .. }
                | Fault::Isolate { .. }
                | Fault::PartitionLink { .. }
                | Fault::PartitionClients { .. }
                | Fault::Clog { .. }
                | Fault::RefuseConnects { .. }
                | Fault::NameOutage { .. }
                | Fault::Pause { .. }
                | Fault::DiskFull { .. }
                | Fault::StuckDisk { .. }
                | Fault::WallJump { .. }
                | Fault::Drift { .. },
            ) => Severity::Delay,
            Event::Fault(
                Fault::Terminate { .. }
                | Fault::Kill {
                    mode: KillMode::Crash,
                    ..
                },
            )
            | Event::Action(Action::Transfer { .. }) => Severity::Failover,
            Event::Bootstrap | Event::Fault(_) | Event::Action(_) => Severity::Other,
        }
    }

    /// True if the cause may hold frames between `server` and a client.
    pub fn delays_clients_of(&self, server: u16) -> bool {
        match self.event {
            Event::Fault(Fault::PartitionClients { .. } | Fault::LatencySpike { .. }) => {
                self.servers.contains(&server)
            }
            Event::Fault(
                Fault::PartitionHalves { .. }
                | Fault::Depose {
                    keeps_clients: false,
                    ..
                },
            ) => true,
            Event::Bootstrap | Event::Fault(_) | Event::Action(_) => false,
        }
    }
}

/// All causes so far, in the order in which they began.
#[derive(Debug)]
pub(super) struct Causes {
    all: Vec<Cause>,
    /// The index of the operator action that is in progress.
    action: Option<usize>,
    /// The delay before a server that has exited is restarted.
    restart_ns: u64,
}

impl Causes {
    pub fn new(restart_ms: u64) -> Causes {
        let bootstrap = Cause {
            event: Event::Bootstrap,
            servers: Vec::new(),
            voters: Vec::new(),
            start_ns: 0,
            end_ns: 0,
        };
        Causes {
            all: vec![bootstrap],
            action: None,
            restart_ns: restart_ms * NS_PER_MS,
        }
    }

    pub fn all(&self) -> &[Cause] {
        &self.all
    }

    pub fn record_fault(&mut self, injected: Injected, voters: Vec<u16>) {
        let lingers_ns = match injected.fault {
            Fault::LatencySpike { extra_us, .. } | Fault::SlowDisk { extra_us, .. } => {
                1000 * extra_us
            }
            Fault::CrashLoop { times, up_ms, .. } => times * up_ms * NS_PER_MS,
            _ => 0,
        };
        self.all.push(Cause {
            event: Event::Fault(injected.fault),
            servers: injected.servers,
            voters,
            start_ns: injected.during_ns.start,
            end_ns: injected.during_ns.end + lingers_ns,
        });
    }

    /// Records that an operator action has begun, which ends the previous one.
    pub fn begin_action(&mut self, now_ns: u64, action: Action, voters: Vec<u16>) {
        self.end_action(now_ns);
        self.action = Some(self.all.len());
        self.all.push(Cause {
            event: Event::Action(action),
            servers: Vec::new(),
            voters,
            start_ns: now_ns,
            end_ns: u64::MAX,
        });
    }

    pub fn end_action(&mut self, now_ns: u64) {
        if let Some(index) = self.action.take() {
            self.all[index].end_ns = now_ns;
        }
    }

    /// Records that a process has exited. An I/O error, a crash point and SIGTERM take effect some
    /// time after their injection, so they last until the restart. An exit without such a cause
    /// explains nothing.
    pub fn record_exit(&mut self, now_ns: u64, server: u16) {
        for cause in &mut self.all {
            if cause.severity() != Severity::Delay && cause.servers.contains(&server) {
                cause.end_ns = cause.end_ns.max(now_ns + self.restart_ns);
            }
        }
    }
}
