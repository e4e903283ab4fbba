//! The *causes* of a run: the faults and operator actions that were executed, with their times and
//! servers. They describe the plan, and nothing about how a server reacted.

use super::observation::{Fact, Observation};
use crate::scenario::Action;
use crate::setup::deployment::Roster;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runner::nemesis::Injected;
use gamekeeper_runner::plan::{Fault, KillMode};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CauseKind {
    Bootstrap,
    Fault(Fault),
    Action(Action),
}

/// The worst thing that a cause does to processes and connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    /// Messages, disk operations or processes are delayed, but no connection breaks.
    Delay,
    /// One server stops or hands over, and its peers are notified immediately.
    Failover,
    Other,
}

#[derive(Clone, Debug)]
pub struct Cause {
    pub kind: CauseKind,
    /// The servers that a fault names.
    pub servers: Vec<u16>,
    /// The voters that the operator wanted when the cause began.
    pub voters: Vec<u16>,
    pub start_ns: u64,
    /// The planned end of a fault.
    pub healed_ns: u64,
    /// The end, including that of the operations which the cause has slowed down, and the retransmission
    /// of the data that it has dropped.
    pub end_ns: u64,
    /// The number of exits of its server that the cause can still explain.
    exits_left: u64,
}

impl Cause {
    pub fn severity(&self) -> Severity {
        match &self.kind {
            CauseKind::Fault(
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
            CauseKind::Fault(
                Fault::Terminate { .. }
                | Fault::Kill {
                    mode: KillMode::Crash,
                    ..
                },
            )
            | CauseKind::Action(Action::Transfer { .. }) => Severity::Failover,
            CauseKind::Bootstrap | CauseKind::Fault(_) | CauseKind::Action(_) => Severity::Other,
        }
    }

    /// True if the cause may affect this server's process, its disk, or its links to a server that the
    /// cause does not name.
    pub fn may_affect(&self, server: u16) -> bool {
        match self.kind {
            CauseKind::Bootstrap => false,
            CauseKind::Fault(Fault::PartitionBridge { .. } | Fault::Depose { .. }) => true,
            _ => self.servers.is_empty() || self.servers.contains(&server),
        }
    }

    /// The planned duration of a fault.
    pub fn duration_ns(&self) -> u64 {
        self.healed_ns - self.start_ns
    }

    /// True if the cause holds the traffic between some servers, and breaks no connection.
    pub fn is_partition(&self) -> bool {
        matches!(
            self.kind,
            CauseKind::Fault(
                Fault::PartitionHalves { .. }
                    | Fault::PartitionRing {}
                    | Fault::PartitionBridge { .. }
                    | Fault::Isolate { .. }
                    | Fault::PartitionLink { .. }
                    | Fault::Clog { .. }
            )
        )
    }

    /// True for a partition between servers, and for jitter.
    pub fn delays_peers(&self) -> bool {
        self.is_partition() || matches!(self.kind, CauseKind::Fault(Fault::LatencySpike { .. }))
    }

    /// True if the cause may hold frames between `server` and a client.
    pub fn delays_clients_of(&self, server: u16) -> bool {
        match self.kind {
            CauseKind::Fault(Fault::PartitionClients { .. } | Fault::LatencySpike { .. }) => {
                self.servers.contains(&server)
            }
            CauseKind::Fault(
                Fault::PartitionHalves { .. }
                | Fault::Depose {
                    keeps_clients: false,
                    ..
                },
            ) => true,
            CauseKind::Bootstrap | CauseKind::Fault(_) | CauseKind::Action(_) => false,
        }
    }
}

/// All causes so far, in the order in which they began.
#[derive(Debug)]
pub struct Causes {
    all: Vec<Cause>,
    /// The index of the operator action that is in progress.
    action: Option<usize>,
    /// The delay before a server that has exited is restarted.
    restart_ns: u64,
}

impl Causes {
    pub fn new(restart_ms: u64) -> Causes {
        let bootstrap = Cause {
            kind: CauseKind::Bootstrap,
            servers: Vec::new(),
            voters: Vec::new(),
            start_ns: 0,
            healed_ns: 0,
            end_ns: 0,
            exits_left: 0,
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

    pub(super) fn all_mut(&mut self) -> &mut [Cause] {
        &mut self.all
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>, desired: &Roster) {
        match seen.fact {
            Fact::FaultInjected(injected) => {
                self.record_fault(injected.clone(), desired.voter_ids())
            }
            Fact::ActionBegan(action) => self.begin_action(seen.at_ns, action, desired.voter_ids()),
            Fact::PlanPostponed { by_ns } => self.postpone(seen.at_ns, by_ns),
            Fact::OperatorIdle => self.end_action(seen.at_ns),
            Fact::Exited => self.record_exit(seen.at_ns, seen.server().0),
            _ => {}
        }
    }

    fn record_fault(&mut self, injected: Injected, voters: Vec<u16>) {
        let lingers_ns = match injected.fault {
            Fault::LatencySpike { extra_us, .. } | Fault::SlowDisk { extra_us, .. } => {
                1000 * extra_us
            }
            Fault::CrashLoop { times, up_ms, .. } => times * up_ms * NS_PER_MS,
            Fault::IoError {
                restart: Some(restart),
                ..
            } => restart.delay_ms * NS_PER_MS + self.restart_ns,
            _ => 0,
        };
        let exits_left = match injected.fault {
            Fault::KillAt { times, .. } => times,
            Fault::Terminate { .. }
            | Fault::FsyncError { .. }
            | Fault::WriteError { .. }
            | Fault::IoError { .. } => 1,
            _ => 0,
        };
        self.all.push(Cause {
            kind: CauseKind::Fault(injected.fault),
            servers: injected.servers,
            voters,
            start_ns: injected.during_ns.start,
            healed_ns: injected.during_ns.end,
            end_ns: injected.during_ns.end + lingers_ns,
            exits_left,
        });
    }

    fn postpone(&mut self, now_ns: u64, by_ns: u64) {
        for cause in &mut self.all {
            let is_active = now_ns < cause.healed_ns;
            // The nemesis postpones a restart, but not the delayed messages of a fault that has healed.
            let awaits_restart = now_ns < cause.end_ns && cause.severity() != Severity::Delay;
            if is_active {
                cause.healed_ns += by_ns;
            }
            if is_active || awaits_restart {
                cause.end_ns = cause.end_ns.saturating_add(by_ns);
            }
        }
    }

    /// Records that an operator action has begun, which ends the previous one.
    fn begin_action(&mut self, now_ns: u64, action: Action, voters: Vec<u16>) {
        self.end_action(now_ns);
        self.action = Some(self.all.len());
        self.all.push(Cause {
            kind: CauseKind::Action(action),
            servers: Vec::new(),
            voters,
            start_ns: now_ns,
            healed_ns: now_ns,
            end_ns: u64::MAX,
            exits_left: 0,
        });
    }

    fn end_action(&mut self, now_ns: u64) {
        if let Some(index) = self.action.take() {
            self.all[index].end_ns = now_ns;
        }
    }

    /// Records that a process has exited. An I/O error, a crash point and SIGTERM take effect some
    /// time after their injection, so they last until the restart. An exit without such a cause
    /// explains nothing.
    fn record_exit(&mut self, now_ns: u64, server: u16) {
        let mut latest_first = self.all.iter_mut().rev();
        if let Some(cause) =
            latest_first.find(|cause| cause.exits_left > 0 && cause.servers == [server])
        {
            cause.exits_left -= 1;
            cause.end_ns = cause.end_ns.max(now_ns + self.restart_ns);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_runner::plan::Target;

    #[test]
    fn an_exit_extends_only_the_cause_that_awaits_it() {
        let target = Target::Server(1);
        let kill = Fault::Kill {
            target,
            mode: KillMode::Crash,
        };
        let mut causes = Causes::new(0);
        for (fault, during_ns) in [(kill, 10..20), (Fault::Terminate { target }, 100..100)] {
            causes.record_fault(
                Injected {
                    fault,
                    servers: vec![1],
                    during_ns,
                },
                vec![1, 2, 3],
            );
        }
        causes.record_exit(110, 1);
        causes.record_exit(500, 1);
        assert_eq!(
            Vec::from_iter(causes.all().iter().map(|cause| cause.end_ns)),
            [0, 20, 110]
        );
    }
}
