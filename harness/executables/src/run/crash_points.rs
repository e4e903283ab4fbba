//! Decides when a machine has reached the crash point that the nemesis has armed.

use gamekeeper_linux::fs::{Inode, InodeId};
use gamekeeper_runner::plan::CrashPoint;
use gamekeeper_world::random::RandomStream;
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
pub struct Kill {
    pub delay_ns: u64,
    /// Completes "a kill follows".
    pub place: String,
}

impl Kill {
    pub fn with_detail(self, detail: &str) -> Kill {
        Kill {
            place: format!("{}: {detail}", self.place),
            ..self
        }
    }
}

pub struct CrashPoints {
    state: State,
    sequences: Sequences,
    rng: RandomStream,
}

impl CrashPoints {
    pub fn new(rng: RandomStream) -> CrashPoints {
        CrashPoints {
            state: State::Disarmed,
            sequences: Sequences::default(),
            rng,
        }
    }

    pub fn arm(&mut self, point: Option<CrashPoint>) {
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

    pub fn holds_syncs(&self) -> bool {
        self.state == State::Reached
    }

    /// Counts a change or a sync of an inode that the system call `call` is about to make.
    pub fn before_operation(&mut self, call: u64, inode: &Inode, can_tear: bool) -> Option<Kill> {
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

    pub fn begin_sync(&mut self) -> Option<Kill> {
        match &mut self.state {
            State::Syncs { left: 0 } => return Some(self.hold("during the sync that begins now")),
            State::Syncs { left } => *left -= 1,
            _ => {}
        }
        None
    }

    pub fn send_with_unsynced_changes(&mut self) -> Option<Kill> {
        let place = "because the server sent data while its disk had unsynced changes";
        (self.state == State::UnsyncedMessage).then(|| self.hold(place))
    }

    pub fn end_stall(&mut self) -> Option<Kill> {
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
