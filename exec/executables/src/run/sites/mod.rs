//! Faults at exact places. A *site* is a place in a server's code that changes or reads its disk,
//! or the acknowledgement of an operation. Runs are deterministic, so a scenario can name one
//! occurrence of a site by counting.

mod recorder;

pub use recorder::{Occurrence, Recorder, Site, file_pattern};

use gamekeeper_linux::disk::PowerCutState;
use gamekeeper_linux::kernel::hooks::{Access, Decision, FaultPolicy};
use gamekeeper_linux::kernel::{DiskError, DiskOperation, Event};
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_runner::plan::{FaultKind, KillMode};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

/// An element of a scenario's `site_faults`. The first interrupts the warm-up or the fault phase,
/// and each further one the recovery from its predecessor.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteFault {
    /// The server whose calls `at` counts, and that the fault hits.
    pub server: u16,
    /// Whether a kill or a power cut also hits the other servers that are not exempt.
    #[serde(default)]
    pub all_servers: bool,
    /// For how long syncs hang before a kill or a power cut, so that premature replies can arrive.
    #[serde(default)]
    pub hold_ms: u16,
    pub at: Trigger,
    pub fault: Effect,
}

/// When a fault happens. The numbers count from 1, since the previous fault or the set-up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trigger {
    /// Before this call that changes or syncs the server's disk.
    Change(u64),
    /// Before this read of the server's disk.
    Read(u64),
    /// After this `ok` in the history, or else as for `End`.
    Acknowledgement(u64),
    /// At the end of the fault phase or of the recovery.
    End,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Effect {
    Kill,
    /// A kill after this many pages of the write.
    KillInWrite(u32),
    #[strum(to_string = "power-cut ({0})")]
    PowerCut(PowerCutState),
    WriteError,
    /// Half of the write succeeds, and the next write fails.
    ShortWrite,
    DiskFull,
    FsyncError,
    ReadError,
}

impl Effect {
    /// The kind under which a system file enables the fault.
    pub fn kind(self) -> FaultKind {
        match self {
            Effect::Kill | Effect::KillInWrite(_) | Effect::PowerCut(_) => FaultKind::KillAt,
            Effect::WriteError | Effect::ShortWrite => FaultKind::WriteError,
            Effect::DiskFull => FaultKind::DiskFull,
            Effect::FsyncError => FaultKind::FsyncError,
            Effect::ReadError => FaultKind::ReadError,
        }
    }

    /// `None` for a crash.
    pub fn disk_error(self) -> Option<DiskError> {
        match self {
            Effect::Kill | Effect::KillInWrite(_) | Effect::PowerCut(_) => None,
            Effect::WriteError => Some(DiskError::Write),
            Effect::ShortWrite => Some(DiskError::ShortWrite),
            Effect::DiskFull => Some(DiskError::Full),
            Effect::FsyncError => Some(DiskError::Sync),
            Effect::ReadError => Some(DiskError::Read),
        }
    }

    /// `None` for a disk error.
    pub fn kill_mode(self) -> Option<KillMode> {
        match self {
            Effect::PowerCut(_) => Some(KillMode::PowerLoss),
            _ => self.is_crash().then_some(KillMode::Crash),
        }
    }

    pub fn is_crash(self) -> bool {
        self.kind() == FaultKind::KillAt
    }
}

impl SiteFault {
    /// Rejects a fault that cannot happen as written. `targets` are the servers that faults may hit.
    pub fn check(&self, targets: &[u16]) -> Result<(), String> {
        if !targets.contains(&self.server) {
            return Err(format!("`server` must be one of {targets:?}"));
        }
        if let Trigger::Change(0) | Trigger::Read(0) | Trigger::Acknowledgement(0) = self.at {
            return Err("`at` counts from 1".into());
        }
        if !self.fault.is_crash() && (self.all_servers || self.hold_ms > 0) {
            return Err("`all_servers` and `hold_ms` apply only to kills and power cuts".into());
        }
        Ok(())
    }
}

impl fmt::Display for SiteFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SiteFault { server, fault, .. } = self;
        if self.all_servers {
            write!(f, "{fault} on all servers, ")?;
        } else {
            write!(f, "{fault} on s{server}, ")?;
        }
        match self.at {
            Trigger::Change(number) => write!(f, "before disk change {number} of s{server}"),
            Trigger::Read(number) => write!(f, "before disk read {number} of s{server}"),
            Trigger::Acknowledgement(number) => write!(f, "after acknowledgement {number}"),
            Trigger::End => write!(f, "at the end of the phase"),
        }
    }
}

/// The fault policy that places a fault by counting.
#[derive(Default)]
pub struct Sites {
    /// The counter of the current phase.
    pub counter: RefCell<Counter>,
}

impl FaultPolicy for Sites {
    fn decide(&self, operation: &DiskOperation<'_>) -> Decision {
        let Some(fault) = self.counter.borrow_mut().count_call(operation) else {
            return Decision::Proceed;
        };
        let machine = operation.machine();
        machine.report(Event::FaultBegun);
        machine.log_as(
            TraceKind::Fault,
            format_args!(
                "{fault}: `{}` on `{}` by {}",
                operation.call(),
                operation.path(),
                operation.process()
            ),
        );
        match fault.fault {
            effect if let Some(error) = effect.disk_error() => Decision::Fail(error),
            // The server continues while its syncs hang.
            _ if fault.hold_ms > 0 => Decision::Proceed,
            Effect::KillInWrite(pages) => Decision::Tear {
                pages: pages.into(),
            },
            _ => Decision::Crash,
        }
    }
}

/// Counts the occurrences of sites within one phase, until the fault that ends it is due.
#[derive(Default)]
pub struct Counter {
    /// The times at which the fault may begin.
    window_ns: Range<u64>,
    fault: Option<SiteFault>,
    pub is_due: bool,
    pub recorder: Option<Recorder>,
    /// By server id. Other machines are not counted.
    servers: BTreeMap<u16, Calls>,
    acknowledgements: u64,
}

#[derive(Default)]
struct Calls {
    changes: u64,
    reads: u64,
}

impl Counter {
    pub fn new(
        window_ns: Range<u64>,
        servers: &[u16],
        fault: Option<SiteFault>,
        recorder: Option<Recorder>,
    ) -> Counter {
        Counter {
            window_ns,
            fault,
            recorder,
            servers: servers.iter().map(|id| (*id, Calls::default())).collect(),
            ..Counter::default()
        }
    }

    pub fn is_open(&self, at_ns: u64) -> bool {
        self.window_ns.contains(&at_ns)
    }

    /// Counts a call that a server is about to make. Returns the fault if it is due now.
    fn count_call(&mut self, operation: &DiskOperation<'_>) -> Option<SiteFault> {
        let server = operation.machine().host.index() as u16;
        let access = operation.access;
        if !self.is_open(operation.machine().true_ns()) {
            return None;
        }
        let calls = self.servers.get_mut(&server)?;
        let trigger = if access == Access::Read {
            calls.reads += 1;
            Trigger::Read(calls.reads)
        } else {
            calls.changes += 1;
            Trigger::Change(calls.changes)
        };
        if let Some(recorder) = self.recorder.as_mut().filter(|it| it.records(access)) {
            recorder.add_call(server, trigger, operation);
        }
        let due = self
            .fault
            .take_if(|it| it.server == server && it.at == trigger);
        self.is_due |= due.is_some();
        due
    }

    /// Counts an `ok`, and returns its trigger. `invoked_ns` is the latest invocation of a successful
    /// operation, because a late reply from before the last fault does not show a recovery.
    pub fn count_acknowledgement(&mut self, now_ns: u64, invoked_ns: u64) -> Option<Trigger> {
        if !self.is_open(invoked_ns) || !self.is_open(now_ns) {
            return None;
        }
        self.acknowledgements += 1;
        let trigger = Trigger::Acknowledgement(self.acknowledgements);
        self.is_due |= self.fault.take_if(|it| it.at == trigger).is_some();
        Some(trigger)
    }
}
