//! Decides where and for how long the threads of a machine stall.
//!
//! Each process collects the *points* that it passes: system calls, and instructions that have a
//! one-shot breakpoint. At intervals one of them is armed, and a thread that passes it
//! stalls. A rare path is thus as likely to be stalled as a hot loop, and costs as few breakpoints.

use gamekeeper_io::simulated::mix;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_tracee::Site;
use gamekeeper_world::StallPlace;
use gamekeeper_world::random::{RandomStream, fork};
use std::collections::{BTreeMap, BTreeSet};
use syscalls::Sysno;

/// The approximate number of breakpoints in one file. Other seeds sample other parts of a large file.
const SITES_MAX: u64 = 20_000;
/// A process gets its breakpoints after this time, which most commands of a script do not reach.
const SETTLE_NS: u64 = 20 * NS_PER_MS;
/// A process that has been idle makes up for at most this many intervals.
const BACKLOG_MAX: u64 = 8;
/// The first pass is always early in a loop, and in the first caller of a common function. With
/// this probability, in thousandths, a later pass may stall instead.
const LATER_PASS_PERMILLE: u64 = 350;
const PASSES_MAX: u64 = 127;
/// Some code runs only once, so a new point stalls with this probability, in thousandths, but only
/// once in this many intervals.
const NEW_POINT_PERMILLE: u64 = 60;
const NEW_POINT_INTERVALS: u64 = 4;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Point {
    Instruction(u64),
    /// The thread's previous call distinguishes the uses of a common one.
    BeforeCall {
        call: Sysno,
        previous: u64,
    },
    AfterCall {
        call: Sysno,
        previous: u64,
    },
}

/// The faults that affect the threads of a machine.
#[derive(Default)]
pub struct CpuFaults {
    pub stalls: Option<Stalls>,
    pub slowdown: Option<Slowdown>,
}

impl CpuFaults {
    /// True if either fault is in effect.
    pub fn is_active(&self) -> bool {
        self.stalls.is_some() || self.slowdown.is_some()
    }

    pub(crate) fn expire(&mut self, now_ns: u64) {
        self.stalls.take_if(|it| it.until_ns <= now_ns);
        self.slowdown.take_if(|it| it.until_ns <= now_ns);
    }
}

/// The fault `slow-cpu`.
pub struct Slowdown {
    pub until_ns: u64,
    pub extra_ns: u64,
    pub salt: u64,
}

impl Slowdown {
    /// Returns the delay of each system call of a thread. Threads differ by a factor of up to 64,
    /// because a uniform delay would not change their order.
    pub(crate) fn delay_ns(&self, thread: i32, now_ns: u64) -> u64 {
        assert!(now_ns < self.until_ns, "an expired fault is removed");
        (self.extra_ns >> (mix(self.salt ^ thread as u64) % 3 * 3)).min(self.until_ns - now_ns)
    }
}

/// The fault `stall`.
pub struct Stalls {
    until_ns: u64,
    place: StallPlace,
    stall_ms: u64,
    interval_ns: u64,
    salt: u64,
    rng: RandomStream,
}

/// The points of one process.
#[derive(Default)]
pub(crate) struct Points {
    /// Identifies the fault to which the other fields belong.
    salt: Option<u64>,
    pub has_breakpoints: bool,
    known: BTreeSet<Point>,
    /// Each known point is idle or armed. One that is never passed again stays armed, and thus
    /// wastes only one interval.
    idle: Vec<Point>,
    /// The number of passes until the stall.
    armed: BTreeMap<Point, u64>,
    due_ns: u64,
    new_point_due_ns: u64,
}

impl Points {
    pub(crate) fn is_armed(&self, point: Point) -> bool {
        self.armed.contains_key(&point)
    }
}

impl Stalls {
    /// Until the true time `until_ns`, each process stalls about once in `every_ms`, for at most
    /// `stall_ms`. `salt` seeds the choices.
    pub fn new(
        until_ns: u64,
        place: StallPlace,
        stall_ms: u64,
        every_ms: u64,
        salt: u64,
    ) -> Stalls {
        Stalls {
            until_ns,
            place,
            stall_ms,
            interval_ns: every_ms * NS_PER_MS,
            salt,
            rng: fork(salt, "stalls"),
        }
    }

    pub(crate) fn needs_breakpoints(&self) -> bool {
        !matches!(
            self.place,
            StallPlace::SystemCalls | StallPlace::SystemCall(_)
        )
    }

    /// Selects the sites of a file that get a breakpoint.
    pub(crate) fn select(&self, name: &str, sites: &[Site]) -> Vec<Site> {
        let suitable = sites.iter().filter(|site| match &self.place {
            StallPlace::Memory => true,
            StallPlace::Atomics => site.is_atomic,
            StallPlace::Instruction { address, file } => site.address == *address && file == name,
            StallPlace::SystemCalls | StallPlace::SystemCall(_) => false,
        });
        let count = suitable.clone().count() as u64;
        suitable
            .filter(|site| mix(self.salt ^ site.page()) % count < SITES_MAX)
            .copied()
            .collect()
    }

    /// Arms a point for each interval that has ended, and returns them. Returns `None` within an
    /// interval.
    pub(crate) fn arm(&mut self, points: &mut Points, now_ns: u64) -> Option<Vec<Point>> {
        if points.salt != Some(self.salt) {
            *points = Points {
                salt: Some(self.salt),
                due_ns: now_ns + SETTLE_NS,
                ..Points::default()
            };
        }
        let intervals = 1 + now_ns.checked_sub(points.due_ns)? / self.interval_ns;
        points.due_ns += intervals * self.interval_ns;
        let count = intervals.min(BACKLOG_MAX).min(points.idle.len() as u64);
        let pick = |_| {
            points
                .idle
                .swap_remove(self.rng.below(points.idle.len() as u64) as usize)
        };
        let armed = Vec::from_iter((0..count).map(pick));
        for point in &armed {
            assert!(!points.is_armed(*point), "a point is either idle or armed");
            // A rare point would stay armed for long, so others must remain.
            let passes_max =
                if points.idle.len() > points.armed.len() && self.rng.chance(LATER_PASS_PERMILLE) {
                    PASSES_MAX
                } else {
                    1
                };
            points
                .armed
                .insert(*point, self.rng.log_range(1, passes_max));
        }
        Some(armed)
    }

    /// Records that a thread passes a point. Returns true if it is to stall.
    /// `is_shared` says whether another thread can observe the instruction.
    pub(crate) fn pass(
        &mut self,
        points: &mut Points,
        point: Point,
        now_ns: u64,
        is_shared: impl Fn() -> bool,
    ) -> bool {
        let is_suitable = || match (point, &self.place) {
            (Point::Instruction(_), StallPlace::Instruction { .. }) => true,
            (Point::Instruction(_), _) => self.needs_breakpoints() && is_shared(),
            (
                Point::BeforeCall { call, .. } | Point::AfterCall { call, .. },
                StallPlace::SystemCall(name),
            ) => call.name() == name,
            (_, place) => *place == StallPlace::SystemCalls,
        };
        if let Some(passes @ 2..) = points.armed.get_mut(&point) {
            *passes -= 1;
            return false;
        }
        let is_armed = points.armed.remove(&point).is_some();
        if !(is_armed || is_suitable() && points.known.insert(point)) {
            return false;
        }
        points.idle.push(point);
        if !is_armed && !matches!(self.place, StallPlace::Instruction { .. }) {
            if now_ns < points.new_point_due_ns || !self.rng.chance(NEW_POINT_PERMILLE) {
                return false;
            }
            points.new_point_due_ns = now_ns + NEW_POINT_INTERVALS * self.interval_ns;
        }
        true
    }

    pub(crate) fn sample_duration_ns(&mut self, now_ns: u64) -> u64 {
        let stall_ms = self.rng.log_range(self.stall_ms.div_ceil(8), self.stall_ms);
        (stall_ms * NS_PER_MS).min(self.until_ns - now_ns)
    }
}
