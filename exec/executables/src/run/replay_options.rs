//! What a subcommand can ask of a replay.

use crate::run::observers::{MessagePrinter, StallLog, SyscallFilter};
use crate::run::recorder::Recorder;
use crate::run::sites::Occurrence;
use crate::spec::command::Command;
use gamekeeper_linux::kernel::hooks::{Observer, ProcessControl};
use gamekeeper_runner::plan::StallPlace;
use gamekeeper_tracee::CountingLoop;
use std::rc::Rc;
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};

/// Options for inspecting a run during a replay. They have no effect on the run.
#[derive(Clone, Default)]
pub struct ReplayOptions {
    pub debug: Option<DebugLink>,
    pub recorder: Option<Arc<Recorder>>,
    pub printed_calls: Option<SyscallFilter>,
    /// The machine whose messages are printed.
    pub printed_messages: Option<String>,
    /// A command that ends an additional replay.
    pub visit: Option<Visit>,
    /// Receives the place of each stall.
    pub stalled_places: Option<Sender<StallPlace>>,
    pub recording: Option<Recording>,
}

impl ReplayOptions {
    /// The parts that watch the kernels.
    pub fn observers(&self) -> Vec<Arc<dyn Observer>> {
        let mut observers: Vec<Arc<dyn Observer>> = Vec::new();
        if let Some(recorder) = &self.recorder {
            observers.push(recorder.clone());
        }
        if let Some(filter) = &self.printed_calls {
            observers.push(Arc::new(filter.clone()));
        }
        if let Some(host) = &self.printed_messages {
            observers.push(Arc::new(MessagePrinter(host.clone())));
        }
        if let Some(places) = &self.stalled_places {
            observers.push(Arc::new(StallLog(places.clone())));
        }
        observers
    }
}

/// A request to end a replay early, and to run a command on one of its machines.
#[derive(Clone)]
pub struct Visit {
    pub host: String,
    /// `None` for the end of the run.
    pub at_ns: Option<u64>,
    pub command: Command,
    /// Whether the processes of the servers continue. Those of other machines never do.
    pub is_live: bool,
    pub result: Sender<Visited>,
}

pub struct Visited {
    /// The lines on standard output and standard error.
    pub output: String,
    /// An error says why the command has not run to its end.
    pub exit_code: Result<u8, String>,
}

/// A request for the sites of one phase.
#[derive(Clone)]
pub struct Recording {
    /// The number of site faults that precede the phase.
    pub phase: usize,
    pub occurrences: Sender<Vec<Occurrence>>,
}

/// Connects a replay with a debugger.
#[derive(Clone)]
pub struct DebugLink {
    /// The polling loops of the run. The first replay sets them, so that later ones need one attempt.
    pub loops: Arc<OnceLock<Vec<CountingLoop>>>,
    /// Called on the thread of each attempt.
    pub create_agent: Arc<dyn Fn() -> Rc<dyn DebugAgent> + Send + Sync>,
}

/// The part of a debugger that runs on the thread of the simulation.
pub trait DebugAgent: ProcessControl {
    /// Returns the number of system calls that replaces the limit on CPU time, if one does.
    fn calls_max(&self) -> Option<u64>;

    /// Called before anything happens at `now_ns`, so that a blocked process can halt too.
    fn advance_clock(&self, now_ns: u64);
}
