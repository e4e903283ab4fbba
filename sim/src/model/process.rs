//! What is true of one process of a server. All of it ends with the server's next start.

use super::client_sockets::ClientSockets;
use super::connections::Connections;
use super::disk::DiskIo;
use super::internals::ServiceState;
use super::links::Links;
use super::observation::{Fact, Observation, Step};
use super::peer_sockets::PeerSockets;
use super::rollout::{FirstDials, Rollout};
use super::stalls::Stalls;
use super::synchronisation::Synchronisation;
use super::views::{DiskView, ProcessSetup};
use crate::scenario::HealthProbe;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::memory::Usage;
use gamekeeper_core::base::{Event, Mono, ServerId, Zxid};
use gamekeeper_core::members::Configuration;
use gamekeeper_core::server::{Input, Output, ServerConfig};
use gamekeeper_io::time::NS_PER_S;
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of inputs that a server may handle in one virtual second. More indicates a
/// livelock, for example a timer that is always due.
pub const STEPS_PER_SECOND_MAX: u64 = 200_000;

#[derive(Default)]
pub struct Process {
    /// The number of times that the server has been started; 0 if it has never run.
    pub number: u32,
    setup: Option<Arc<ProcessSetup>>,
    pub links: Links,
    pub connections: Connections,
    pub client_sockets: ClientSockets,
    pub peer_sockets: PeerSockets,
    pub io: DiskIo,
    pub sync: Synchronisation,
    pub stalls: Stalls,
    pub pauses: Pauses,
    pub rollout: Rollout,
    pub(super) first_dials: FirstDials,
    pub reported: Reported,
    pub last_step: LastStep,
    /// The current second, and the inputs handled in it.
    pub second: u64,
    pub steps_in_second: u64,
    /// The import that prepares the disk is still running, so the server has not started yet.
    pub is_importing: bool,
    /// The process may discard its inputs and outputs.
    pub is_stopping: bool,
    /// The process has halted. It may still be sending its last responses to slow clients.
    pub is_exiting: bool,
}

/// What the executed events of a process say, unless it belongs to an ensemble that clients do not use.
#[derive(Default)]
pub struct Reported {
    /// `None` if the process is not running.
    pub role: Option<Role>,
    /// The last leader that the process chose.
    pub chosen: Option<ServerId>,
    /// How often it has chosen one.
    pub elections: u64,
    /// When the process last ceased to be a leader, established or not.
    pub led_ns: Option<u64>,
    /// The last applied transaction, and the digest after it if it is known.
    pub applied: Option<Zxid>,
    pub digest: Option<u64>,
    /// The last configuration in the log, and when the process logged or recovered it.
    pub configuration: Option<Arc<Configuration>>,
    pub configured_ns: u64,
    /// The process has logged that its digest differs from the leader's.
    pub has_logged_mismatch: bool,
}

/// The end of the latest complete step.
#[derive(Default)]
pub struct LastStep {
    /// The time on the server's clock, and the true time.
    pub at: Mono,
    pub at_ns: u64,
    pub service: ServiceState,
    pub charges: Usage,
}

/// The times at which a fault has kept a process from running.
#[derive(Default)]
pub struct Pauses {
    ended_ns: Vec<Range<u64>>,
    began_ns: Option<u64>,
}

impl Pauses {
    /// The part of an interval in which a process that is running now was not paused. A deadline for
    /// something that the process must do counts only that time.
    pub fn running_ns(&self, interval_ns: Range<u64>) -> u64 {
        interval_ns.end - interval_ns.start - self.paused_ns(interval_ns)
    }

    /// The rest of that interval.
    pub fn paused_ns(&self, interval_ns: Range<u64>) -> u64 {
        let Range { start, end } = interval_ns;
        let overlap =
            |pause: &Range<u64>| pause.end.min(end).saturating_sub(pause.start.max(start));
        self.ended_ns.iter().map(overlap).sum()
    }

    fn record(&mut self, now_ns: u64, is_paused: bool) {
        if is_paused {
            self.began_ns.get_or_insert(now_ns);
        } else if let Some(began_ns) = self.began_ns.take() {
            self.ended_ns.push(began_ns..now_ns);
        }
    }
}

impl Process {
    pub(super) fn new(
        number: u32,
        setup: Arc<ProcessSetup>,
        awaited: Option<HealthProbe>,
    ) -> Process {
        Process {
            number,
            setup: Some(setup),
            rollout: Rollout {
                awaited,
                ..Rollout::default()
            },
            ..Process::default()
        }
    }

    #[inline]
    pub fn setup(&self) -> &ProcessSetup {
        self.setup.as_ref().expect("the server has been started")
    }

    #[inline]
    pub fn config(&self) -> &ServerConfig {
        &self.setup().config
    }

    pub fn disk(&self) -> &dyn DiskView {
        &*self.setup().disk
    }

    pub fn is_livelocked(&self) -> bool {
        self.steps_in_second > STEPS_PER_SECOND_MAX
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>) {
        let Some(setup) = &self.setup else { return };
        self.links.apply(seen);
        self.connections.apply(seen);
        self.client_sockets.apply(seen, setup, &self.connections);
        self.peer_sockets.apply(seen);
        self.io.apply(seen);
        self.sync.apply(seen);
        if self.rollout.awaited == Some(HealthProbe::Port) {
            self.first_dials.apply(seen, &self.links);
        }
        match seen.fact {
            Fact::StepEnded(step) => self.end_step(seen.at_ns, step),
            Fact::Polled { steps } => {
                let second = seen.at_ns / NS_PER_S;
                if std::mem::replace(&mut self.second, second) != second {
                    self.steps_in_second = 0;
                }
                self.steps_in_second += steps;
            }
            Fact::Paused(is_paused) => self.pauses.record(seen.at_ns, is_paused),
            Fact::Importing(is_importing) => self.is_importing = is_importing,
            Fact::Input(Input::Stop)
            | Fact::Output(_, Output::Halt { .. })
            | Fact::ReachedCrashPoint => self.is_stopping = true,
            Fact::Event(Event::Halted { .. }) => self.is_exiting = true,
            Fact::Killed => {
                self.reported.role = None;
                self.reported.applied = None;
                self.rollout = Rollout::default();
                self.last_step = LastStep::default();
                self.stalls = Stalls::default();
            }
            _ => {}
        }
    }

    fn end_step(&mut self, at_ns: u64, step: &Step<'_>) {
        let server = step.server;
        self.last_step = LastStep {
            at: step.now.mono,
            at_ns,
            service: server.service_state(),
            charges: self.setup().pool.usage(),
        };
        if self.setup().describes_stalls {
            self.stalls.end_step(at_ns, step, &self.links);
        }
        self.rollout.end_step(step, &self.first_dials);
    }
}
