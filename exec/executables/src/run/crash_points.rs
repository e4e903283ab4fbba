//! Decides when a machine has reached the crash point that the nemesis has armed.

use gamekeeper_linux::disk::{Inode, InodeId};
use gamekeeper_linux::kernel::hooks::{Access, Decision, FaultPoint, FaultPolicy};
use gamekeeper_linux::kernel::{DiskOperation, Event, Machine};
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_runner::plan::CrashPoint;
use gamekeeper_world::HostId;
use gamekeeper_world::random::{RandomStream, fork};
use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;

/// Upper bounds on the number of disk operations before [`CrashPoint::AmongDiskOperations`], each
/// equally likely. The small ones cover a start or a shutdown, which has a few dozen operations.
const OPERATIONS_MAX: [u64; 4] = [16, 32, 64, 500];
const LARGE_WRITE_WEIGHTS: [u64; 2] = [1, 16];
const SYNCS_MAX: u64 = 8;
/// The range of times for which syncs hang before the kill, so that replies can arrive.
const HOLD_NS: (u64, u64) = (2_000_000, 200_000_000);
/// The range of probabilities of a kill at a sequence that occurs for the first time, in
/// thousandths. A low one lets a server get deep into a long procedure.
const RARE_PERMILLE: (u64, u64) = (30, 500);
/// The minimum of that probability at one of two places, which recovery code often overlooks: in a
/// file without durable data, or between two operations on a directory. Preferring both at a time
/// would rarely let a server get past the first.
const PREFERRED_PERMILLE: u64 = 500;
/// A sequence is common once it has occurred more than twice, and at more than one in this many
/// operations.
const COMMON_ONE_IN: u64 = 25;
/// The probability that a kill at a write of several pages tears it, in thousandths.
const TEAR_PERMILLE: u64 = 700;
/// The probability that a power cut after hanging syncs loses all unsynced data, in thousandths.
const TOTAL_LOSS_PERMILLE: u64 = 650;

/// The fault policy that places kills at random.
pub struct CrashPoints {
    seed: u64,
    countdowns: RefCell<BTreeMap<HostId, Countdown>>,
}

impl CrashPoints {
    pub fn new(seed: u64) -> CrashPoints {
        CrashPoints {
            seed,
            countdowns: RefCell::default(),
        }
    }

    /// Replaces the crash point of a machine.
    pub fn arm(&self, machine: &Machine, point: Option<CrashPoint>) {
        let was_holding = machine.holds_syncs();
        self.countdown(machine).arm(point);
        if was_holding {
            machine.kernel().inspect(|kernel| kernel.reconsider_waits());
        }
    }

    fn countdown(&self, machine: &Machine) -> RefMut<'_, Countdown> {
        let create = || {
            Countdown::new(fork(
                self.seed,
                &format!("crash points of {}", machine.name),
            ))
        };
        RefMut::map(self.countdowns.borrow_mut(), |all| {
            all.entry(machine.host).or_insert_with(create)
        })
    }
}

impl FaultPolicy for CrashPoints {
    fn decide(&self, operation: &DiskOperation<'_>) -> Decision {
        let (inode, boundaries) = match (operation.inode, operation.access) {
            (None, _) | (_, Access::Read) => return Decision::Proceed,
            (Some(inode), Access::Write { boundaries, .. }) => (inode, boundaries),
            (Some(inode), _) => (inode, 0),
        };
        let machine = operation.machine();
        let call = operation.call() as u64;
        let can_tear = boundaries > 0;
        let Some(kill) = self
            .countdown(machine)
            .before_operation(call, inode, can_tear)
        else {
            return Decision::Proceed;
        };
        kill.with_detail(&format!("before {}", describe(operation)))
            .request(machine);
        let mut rng = machine.fault_stream();
        let has_space = machine.disk_faults().spare_bytes.is_none();
        if can_tear && has_space && rng.chance(TEAR_PERMILLE) {
            Decision::Tear {
                pages: rng.log_range(1, boundaries),
            }
        } else {
            Decision::Crash
        }
    }

    fn pass(&self, machine: &Machine, point: &FaultPoint<'_>) -> bool {
        let mut countdown = self.countdown(machine);
        let kill = match point {
            FaultPoint::SyncBegun(sync) => countdown
                .begin_sync()
                .map(|it| it.with_detail(&describe(sync))),
            FaultPoint::UnsyncedMessage => countdown.send_with_unsynced_changes(),
            FaultPoint::StallEnded => countdown.end_stall(),
            FaultPoint::Renamed { .. } | FaultPoint::Removed(_) => None,
        };
        kill.inspect(|it| it.request(machine)).is_some()
    }

    fn holds_syncs(&self, machine: &Machine) -> bool {
        self.countdown(machine).holds_syncs()
    }
}

/// Names a system call, the file or directory that it changes, and its process.
fn describe(operation: &DiskOperation<'_>) -> String {
    let call = operation.call();
    let process = operation.process();
    let disk = operation.machine().disk();
    match operation.inode.and_then(|inode| disk.path_of(inode)) {
        Some(path) => format!("`{call}` on `{}` by {process}", path.display()),
        None => format!("`{call}` by {process}"),
    }
}

/// A disk operation, without the names and offsets that differ between two executions of the same
/// code.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Operation {
    call: u64,
    is_on_directory: bool,
    is_on_previous_inode: bool,
}

/// Counts the sequences of three disk operations, across restarts.
#[derive(Default)]
struct Sequences {
    latest: [Operation; 3],
    inode: Option<InodeId>,
    counts: BTreeMap<[Operation; 3], u64>,
    total: u64,
}

impl Sequences {
    /// Adds an operation. If that completes a rare sequence, returns how often it has occurred.
    fn push(&mut self, call: u64, inode: &Inode) -> Option<u64> {
        let operation = Operation {
            call,
            is_on_directory: inode.is_directory(),
            is_on_previous_inode: self.inode.replace(inode.id) == Some(inode.id),
        };
        self.latest = [self.latest[1], self.latest[2], operation];
        self.total += 1;
        let count = self.counts.entry(self.latest).or_default();
        *count += 1;
        (*count <= (self.total / COMMON_ONE_IN).max(2)).then_some(*count)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Disarmed,
    Operations {
        left: u64,
        /// As how many operations a write of several pages counts, which a kill can tear.
        large_write_weight: u64,
    },
    Syncs {
        left: u64,
    },
    RareSequence {
        prefers_new_files: bool,
        permille: u64,
    },
    UnsyncedMessage,
    Stall,
    /// The kill is scheduled, and no sync completes until then.
    Reached,
}

/// A kill that is due.
struct Kill {
    delay_ns: u64,
    /// Completes "a kill follows".
    place: String,
}

impl Kill {
    /// Asks the conductor for this kill.
    fn request(&self, machine: &Machine) {
        machine.log_as(
            TraceKind::Fault,
            format_args!("a kill follows {}", self.place),
        );
        // A premature reply shows only if its data is lost. The other kills may tear the data.
        let loses_all = self.delay_ns > 0 && machine.fault_stream().chance(TOTAL_LOSS_PERMILLE);
        machine.disk().loses_all.set(loses_all);
        machine.report(Event::CrashPoint(self.delay_ns));
    }

    fn with_detail(self, detail: &str) -> Kill {
        Kill {
            place: format!("{}: {detail}", self.place),
            ..self
        }
    }
}

/// The progress of one machine toward its crash point.
struct Countdown {
    state: State,
    sequences: Sequences,
    rng: RandomStream,
}

impl Countdown {
    fn new(rng: RandomStream) -> Countdown {
        Countdown {
            state: State::Disarmed,
            sequences: Sequences::default(),
            rng,
        }
    }

    fn arm(&mut self, point: Option<CrashPoint>) {
        let rng = &mut self.rng;
        self.state = match point {
            None => State::Disarmed,
            Some(CrashPoint::AmongDiskOperations) => {
                let limit = rng.pick(&OPERATIONS_MAX);
                State::Operations {
                    left: rng.below(limit),
                    large_write_weight: rng.pick(&LARGE_WRITE_WEIGHTS),
                }
            }
            Some(CrashPoint::DuringSync) => State::Syncs {
                left: rng.log_range(1, SYNCS_MAX) - 1,
            },
            Some(CrashPoint::RareDiskOperations) => State::RareSequence {
                prefers_new_files: rng.chance(500),
                permille: rng.log_range(RARE_PERMILLE.0, RARE_PERMILLE.1),
            },
            Some(CrashPoint::AfterUnsyncedMessage) => State::UnsyncedMessage,
            Some(CrashPoint::DuringStall) => State::Stall,
            Some(other) => unreachable!("a scenario with {other:?} is rejected"),
        };
    }

    fn holds_syncs(&self) -> bool {
        self.state == State::Reached
    }

    /// Counts a change or a sync of an inode that the system call `call` is about to make.
    fn before_operation(&mut self, call: u64, inode: &Inode, can_tear: bool) -> Option<Kill> {
        let occurrences = self.sequences.push(call, inode);
        let place = match &mut self.state {
            State::Operations {
                left,
                large_write_weight,
            } => {
                let weight = if can_tear { *large_write_weight } else { 1 };
                if *left >= weight {
                    *left -= weight;
                    return None;
                }
                "between two disk operations"
            }
            State::RareSequence {
                prefers_new_files,
                permille,
            } => {
                let is_preferred = if *prefers_new_files {
                    inode.is_new_file()
                } else {
                    self.sequences.latest[1..]
                        .iter()
                        .all(|it| it.is_on_directory)
                };
                let minimum = if is_preferred { PREFERRED_PERMILLE } else { 0 };
                if self.rng.below(1000 * occurrences?) >= minimum.max(*permille) {
                    return None;
                }
                "within a rare sequence of disk operations"
            }
            _ => return None,
        };
        self.state = State::Reached;
        Some(Kill {
            delay_ns: 0,
            place: place.into(),
        })
    }

    fn begin_sync(&mut self) -> Option<Kill> {
        match &mut self.state {
            State::Syncs { left: 0 } => return Some(self.hold("during the sync that begins now")),
            State::Syncs { left } => *left -= 1,
            _ => {}
        }
        None
    }

    fn send_with_unsynced_changes(&mut self) -> Option<Kill> {
        let place = "because the server sent data while its disk had unsynced changes";
        (self.state == State::UnsyncedMessage).then(|| self.hold(place))
    }

    fn end_stall(&mut self) -> Option<Kill> {
        (self.state == State::Stall).then(|| {
            self.state = State::Reached;
            Kill {
                delay_ns: 0,
                place: "before the stalled thread continues".into(),
            }
        })
    }

    fn hold(&mut self, place: &'static str) -> Kill {
        self.state = State::Reached;
        Kill {
            delay_ns: self.rng.log_range(HOLD_NS.0, HOLD_NS.1),
            place: place.into(),
        }
    }
}
