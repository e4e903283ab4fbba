//! Aims power cuts at states of a disk that random ones rarely leave: the faults `journal-stall` and
//! `zeroed-append`. Unlike a crash point, such a fault stays armed across restarts.

use crate::run::sites::file_pattern;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::disk::{Inode, PowerCutState, StalledChange};
use gamekeeper_linux::kernel::hooks::{Decision, FaultPoint, FaultPolicy};
use gamekeeper_linux::kernel::{DiskOperation, Event, Machine};
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_runner::plan::{FaultKind, NameChange};
use gamekeeper_world::HostId;
use gamekeeper_world::random::{RandomStream, fork};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// For how long syncs are held back. That suffices for other syncs, and rarely causes an election.
const HOLD_NS: u64 = 200 * NS_PER_MS;
/// The probability that the sync of an append is hit, in thousandths.
const APPEND_PERMILLE: u64 = 200;
/// After this many stalls for one pattern, they become ever rarer, because a server that renames a
/// file for each request would otherwise hardly work.
const CERTAIN_STALLS: u64 = 3;
/// The power cuts of one fault. Some servers have names in which no pattern is recognised.
const CUTS_MAX: u32 = 6;

/// The disk operation that a fault waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    Name(NameChange),
    Append,
}

impl Aim {
    fn kind(self) -> FaultKind {
        match self {
            Aim::Name(_) => FaultKind::JournalStall,
            Aim::Append => FaultKind::ZeroedAppend,
        }
    }
}

/// One planned fault.
struct Armed {
    host: HostId,
    aim: Aim,
    until_ns: u64,
    cuts: u32,
    /// How often the journal could have stalled for each pattern.
    occurrences: BTreeMap<String, u64>,
    rng: RandomStream,
}

/// The time between an operation and the power cut that may follow.
struct Hold {
    /// The index in [`State::armed`].
    fault: usize,
    operation: String,
    /// The machine's start count.
    start: u64,
    end_ns: u64,
}

#[derive(Default)]
struct State {
    armed: Vec<Armed>,
    holds: BTreeMap<HostId, Hold>,
    /// The patterns of the operations that have had their power cut, on any server.
    covered: BTreeSet<String>,
    has_held: bool,
}

/// The fault policy of the aimed power cuts.
#[derive(Default)]
pub struct AimedCuts(RefCell<State>);

impl AimedCuts {
    pub fn arm(&self, machine: &Machine, aim: Aim, until_ns: u64, random: u64) {
        self.0.borrow_mut().armed.push(Armed {
            host: machine.host,
            aim,
            until_ns,
            cuts: 0,
            occurrences: BTreeMap::new(),
            rng: fork(random, &machine.name),
        });
    }

    /// True from the first hold. A server can notice one even if no power cut follows.
    pub fn have_begun(&self) -> bool {
        self.0.borrow().has_held
    }

    /// When the next hold ends.
    pub fn next_ns(&self) -> Option<u64> {
        self.0.borrow().holds.values().map(|it| it.end_ns).min()
    }

    /// Ends the hold of a machine if it is due, or if the machine has stopped. If this returns the
    /// kind of a fault, the caller must cut the power.
    pub fn advance(&self, machine: &Machine) -> Option<FaultKind> {
        let state = &mut *self.0.borrow_mut();
        let hold = state.holds.get(&machine.host)?;
        let is_running = machine.kernel().is_some() && machine.starts() == hold.start;
        if is_running && machine.true_ns() < hold.end_ns {
            return None;
        }
        let hold = state.holds.remove(&machine.host)?;
        let armed = &mut state.armed[hold.fault];
        let result = match (armed.aim, release(machine)) {
            (Aim::Append, _) => PowerCutState::DataZeroed,
            // A file that returns beside its successor is a hazard even without later writes.
            (Aim::Name(NameChange::Removal), Some(_))
            | (Aim::Name(NameChange::Rename), Some(StalledChange::Overtaken)) => {
                PowerCutState::NamesLost
            }
            (Aim::Name(_), _) => return None,
        };
        if !is_running || !state.covered.insert(file_pattern(&hold.operation)) {
            return None;
        }
        armed.cuts += 1;
        machine.disk().next_state.set(Some(result));
        machine.log_as(
            TraceKind::Fault,
            format_args!("a power cut is aimed at {} ({result})", hold.operation),
        );
        Some(armed.aim.kind())
    }

    /// The kind of each fault that has not cut the power.
    pub fn unreached(&self) -> Vec<FaultKind> {
        let state = self.0.borrow();
        state
            .armed
            .iter()
            .filter(|it| it.cuts == 0)
            .map(|it| it.aim.kind())
            .collect()
    }

    /// Ends the faults of a machine.
    pub fn disarm(&self, machine: &Machine) {
        let mut state = self.0.borrow_mut();
        for armed in state.armed.iter_mut().filter(|it| it.host == machine.host) {
            armed.until_ns = 0;
        }
        if state.holds.remove(&machine.host).is_some() {
            release(machine);
        }
    }

    /// Begins a hold if a fault is aimed at the operation.
    fn consider(&self, machine: &Machine, aim: Aim, describe: impl FnOnce() -> String) {
        let state = &mut *self.0.borrow_mut();
        let now_ns = machine.true_ns();
        let fault = state.armed.iter().position(|it| {
            it.host == machine.host && it.aim == aim && now_ns < it.until_ns && it.cuts < CUTS_MAX
        });
        let Some(fault) = fault.filter(|_| !state.holds.contains_key(&machine.host)) else {
            return;
        };
        let armed = &mut state.armed[fault];
        if aim == Aim::Append && !armed.rng.chance(APPEND_PERMILLE) {
            return;
        }
        let operation = describe();
        let pattern = file_pattern(&operation);
        if state.covered.contains(&pattern) {
            return;
        }
        if aim == Aim::Append {
            machine.log_as(
                TraceKind::Fault,
                format_args!("syncs hang after {operation}"),
            );
        } else {
            let count = armed.occurrences.entry(pattern).or_default();
            *count += 1;
            if armed.rng.below(*count) >= CERTAIN_STALLS {
                return;
            }
            machine.disk().stall_journal();
            machine.log_as(
                TraceKind::Fault,
                format_args!("the journal stalls at {operation}"),
            );
        }
        let hold = Hold {
            fault,
            operation,
            start: machine.starts(),
            end_ns: armed.until_ns.min(now_ns + HOLD_NS),
        };
        state.holds.insert(machine.host, hold);
        state.has_held = true;
        machine.report(Event::FaultBegun);
    }
}

/// Lets the syncs of a machine continue when its threads next run.
fn release(machine: &Machine) -> Option<StalledChange> {
    machine.kernel().inspect(|kernel| kernel.reconsider_waits());
    machine.disk().resume_journal()
}

impl FaultPolicy for AimedCuts {
    fn decide(&self, _: &DiskOperation<'_>) -> Decision {
        Decision::Proceed
    }

    fn pass(&self, machine: &Machine, point: &FaultPoint<'_>) -> bool {
        match point {
            FaultPoint::SyncBegun(sync) if sync.inode.is_some_and(Inode::has_unsynced_append) => {
                self.consider(machine, Aim::Append, || {
                    format!("an append to `{}`", sync.path())
                });
            }
            FaultPoint::Renamed { from, to } => {
                self.consider(machine, Aim::Name(NameChange::Rename), || {
                    format!(
                        "renaming `{}` to `{}`",
                        from.escape_ascii(),
                        to.escape_ascii()
                    )
                });
            }
            FaultPoint::Removed(path) => {
                self.consider(machine, Aim::Name(NameChange::Removal), || {
                    format!("removing `{}`", path.escape_ascii())
                });
            }
            FaultPoint::SyncBegun(_) | FaultPoint::UnsyncedMessage | FaultPoint::StallEnded => {}
        }
        // Whether the power fails is decided only at the end of the hold.
        false
    }

    fn holds_syncs(&self, machine: &Machine) -> bool {
        let state = self.0.borrow();
        let hold = state.holds.get(&machine.host);
        hold.is_some_and(|it| state.armed[it.fault].aim == Aim::Append)
    }
}
