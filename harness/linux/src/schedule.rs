//! Decides where the threads of a test are preempted.
//!
//! A test may end within microseconds of virtual time, so preemptions are placed by counting *hits*
//! of points from the start, as PCT counts steps (Burckhardt et al., ASPLOS 2010). Only the first
//! few passes of each point are hits. A rare path is thus as likely to be preempted as a hot loop,
//! and the loop then runs at full speed. To reach later iterations, some points are revisited.

use crate::stalls::Point;
use gamekeeper_io::simulated::mix;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_tracee::{Operand, Site};
use gamekeeper_world::random::{RandomStream, fork};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// The beginnings of the names of files that belong to a language's runtime.
const RUNTIME_LIBRARIES: [&str; 9] = [
    "ld-",
    "libc.so",
    "libpthread",
    "libgcc_s",
    "libstdc++",
    "libc++",
    "libasan",
    "libtsan",
    "libubsan",
];
/// The approximate number of breakpoints in one file. Other seeds sample other pages of a large file.
const SITES_MAX: u64 = 500_000;
/// An access is recent for this many hits of its thread.
const RECENT_HITS: usize = 8;
const OVERTAKING_HITS: u32 = 32;
/// The range of passes between two preemptions at a point in a loop, and the probability, in
/// thousandths, that another follows.
const LOOP_PASSES: (u64, u64) = (16, 127);
const LOOP_PERMILLE: u64 = 600;
const REVISIT_PASSES_MAX: u64 = 63;
/// Long preemptions draw on a credit, so that they do not add up to the timeouts of a correct test.
/// The credit grows back by a fraction of the virtual time.
const CREDIT_NS: u64 = 250 * NS_PER_MS;
const CREDIT_DIVISOR: u64 = 8;
/// A preemption of this length needs no credit. Another thread makes tens of system calls in it.
const SHORT_NS: u64 = 128_000;

/// The points at which threads are preempted. With fewer, threads are more likely to meet at each.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scope {
    /// Calls and memory accesses outside libc, Go's scheduler and similar code.
    Program,
    /// Those of them whose operand or first argument is outside the thread's stack.
    Shared,
    /// Atomic instructions, which include the operations on locks.
    Atomics,
    /// All of these, and system calls.
    All,
}

/// The parameters from which the seed generates the preemptions of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Schedule {
    /// The mean number of hits per preemption.
    pub one_in: u32,
    /// How many passes of each point are hits.
    pub passes: u32,
    /// The number of revisits after which their rate has halved.
    pub revisits: u32,
    pub longest_us: u32,
    pub shortest_us: u32,
    pub scope: Scope,
    /// Scales the preemptions of a thread that has created another and not waited since. With 0 its
    /// children start together, and with a large factor they catch up with it.
    pub parent_factor: u8,
    /// Whether a thread runs without preemptions after it accesses what another has just accessed. It
    /// then overtakes the other between a check and a use.
    pub overtakes: bool,
    /// Only hits with numbers in this half-open range preempt. Shrinking narrows it.
    pub from_hit: u32,
    pub to_hit: u32,
}

impl Schedule {
    /// Selects the sites of a file that get a breakpoint.
    pub(crate) fn select(&self, seed: u64, name: &str, sites: &[Site]) -> Vec<Site> {
        let is_runtime = RUNTIME_LIBRARIES.iter().any(|it| name.starts_with(it));
        let selected = sites
            .iter()
            .filter(|site| match self.scope {
                Scope::Program | Scope::Shared => !is_runtime && !site.is_in_go_runtime,
                Scope::Atomics => site.is_atomic && !site.is_in_go_runtime,
                Scope::All => true,
            })
            .filter(|site| mix(mix(seed) ^ site.page()) % (sites.len() as u64) < SITES_MAX);
        selected.copied().collect()
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "preemptions of up to {} µs at one in {} hits",
            self.longest_us, self.one_in
        )?;
        if self.to_hit != u32::MAX {
            write!(f, ", within hits {}..{}", self.from_hit, self.to_hit)?;
        }
        Ok(())
    }
}

/// A thread at a point.
pub(crate) struct Pass {
    pub point: Point,
    pub thread: i32,
    pub now_ns: u64,
    /// The address that the thread is about to use, unless that is on its stack.
    pub operand: Option<Operand>,
    /// Whether the thread has created another since it last waited.
    pub is_spawning: bool,
}

struct Visit {
    passes_left: u64,
    /// A revisit preempts at its last pass, and at no other.
    is_revisit: bool,
}

/// The points that one process has passed.
#[derive(Default)]
pub(crate) struct Visits {
    pub has_breakpoints: bool,
    points: BTreeMap<Point, Visit>,
    /// The points without passes left, in the order of their last hits.
    spent: Vec<Point>,
    /// The operands of each thread's latest hits. The first has not been accessed yet.
    recent: BTreeMap<i32, VecDeque<Operand>>,
    /// The thread that overtakes, and for how many more hits.
    overtaker: Option<(i32, u32)>,
}

impl Visits {
    /// Records the operand of a hit. Returns false if there is none, or if a call only passes the
    /// previous one on, as the layers of an unoptimised library do.
    fn record_access(&mut self, pass: &Pass) -> bool {
        let Some(operand) = pass.operand else {
            return false;
        };
        let own = self.recent.entry(pass.thread).or_default();
        if operand.is_argument && own.front() == Some(&operand) {
            return false;
        }
        own.push_front(operand);
        own.truncate(RECENT_HITS);
        let others = self.recent.iter().filter(|(id, _)| **id != pass.thread);
        let mut accessed = others.flat_map(|(_, recent)| recent.iter().skip(1));
        if self.overtaker.is_none()
            && !pass.is_spawning
            && accessed.any(|it| it.address == operand.address)
        {
            self.overtaker = Some((pass.thread, OVERTAKING_HITS));
        }
        true
    }

    /// Counts a hit of the thread `id`. Returns true if that thread is overtaking another.
    fn continue_overtaking(&mut self, id: i32) -> bool {
        let Some((thread, hits)) = self.overtaker else {
            return false;
        };
        self.overtaker = hits.checked_sub(1).map(|hits| (thread, hits));
        thread == id
    }

    pub(crate) fn is_armed(&self, point: Point) -> bool {
        self.points.get(&point).is_none_or(|it| it.passes_left > 0)
    }
}

/// The state of a [`Schedule`] during a run.
pub struct Scheduler {
    pub(crate) schedule: Schedule,
    pub(crate) seed: u64,
    /// The number of preemptions so far.
    pub preemptions: u64,
    rng: RandomStream,
    hits: u32,
    revisits: u64,
    /// The time at which the credit is complete again.
    repaid_ns: u64,
}

impl Scheduler {
    pub fn new(schedule: Schedule, seed: u64) -> Scheduler {
        Scheduler {
            schedule,
            seed,
            preemptions: 0,
            rng: fork(seed, "revisits"),
            hits: 0,
            revisits: 0,
            repaid_ns: 0,
        }
    }

    /// May arm a spent point again. Prefers recent ones, which a thread is likely to pass again.
    pub(crate) fn revisit(&mut self, visits: &mut Visits) -> Option<Point> {
        if visits.spent.is_empty() || !self.admit_revisit() {
            return None;
        }
        let count = visits.spent.len();
        let age = self.rng.log_range(1, count as u64) as usize;
        let point = visits.spent.remove(count - age);
        let visit = Visit {
            passes_left: self.rng.log_range(1, REVISIT_PASSES_MAX),
            is_revisit: true,
        };
        visits.points.insert(point, visit);
        Some(point)
    }

    /// Decides on one more revisit. Their number grows with the square root of the opportunities.
    fn admit_revisit(&mut self) -> bool {
        let wanted = u64::from(self.schedule.revisits);
        let is_admitted = self.rng.range(0, wanted + self.revisits) < wanted;
        self.revisits += u64::from(is_admitted);
        is_admitted
    }

    /// Counts a pass of an armed point. Returns a random number if the hit is chosen for a preemption.
    fn count_hit(&mut self, visits: &mut Visits, point: Point) -> Option<u64> {
        self.hits = self.hits.saturating_add(1);
        let visit = visits.points.entry(point).or_insert(Visit {
            passes_left: self.schedule.passes.into(),
            is_revisit: false,
        });
        visit.passes_left -= 1;
        let chosen = if visit.is_revisit {
            (visit.passes_left == 0).then(|| self.rng.word())
        } else {
            // This does not depend on earlier preemptions, so that shrinking can remove those.
            let random = mix(mix(mix(self.seed) ^ key_of(point)) ^ visit.passes_left);
            random
                .is_multiple_of(self.schedule.one_in.into())
                .then_some(random)
        };
        if visit.passes_left == 0 {
            // A loop without system calls offers no later opportunity to arm its points.
            let stays_armed = if visit.is_revisit {
                self.rng.chance(LOOP_PERMILLE)
            } else {
                self.admit_revisit()
            };
            if stays_armed {
                visit.passes_left = self.rng.log_range(LOOP_PASSES.0, LOOP_PASSES.1);
                visit.is_revisit = true;
            } else {
                visits.spent.push(point);
            }
        }
        chosen
    }

    /// Records that a thread passes a point, and returns for how many nanoseconds it is preempted.
    /// `others_idle_ns` returns the time until another thread can run.
    pub(crate) fn pass(
        &mut self,
        visits: &mut Visits,
        pass: &Pass,
        others_idle_ns: impl FnOnce() -> u64,
    ) -> Option<u64> {
        let schedule = self.schedule;
        let now_ns = pass.now_ns;
        if !visits.is_armed(pass.point) {
            return None;
        }
        let is_in_range = (schedule.from_hit..schedule.to_hit).contains(&self.hits);
        let chosen = self.count_hit(visits, pass.point);
        let is_shared = visits.record_access(pass);
        let is_in_scope = is_shared
            || schedule.scope != Scope::Shared
            || !matches!(pass.point, Point::Instruction(_));
        let is_overtaking = schedule.overtakes && visits.continue_overtaking(pass.thread);
        let factor = if pass.is_spawning {
            schedule.parent_factor.into()
        } else {
            1
        };
        let random = chosen?;
        if !is_in_range || !is_in_scope || is_overtaking || factor == 0 {
            return None;
        }
        let debt_ns = self.repaid_ns.saturating_sub(now_ns) / CREDIT_DIVISOR;
        let allowed_ns = (CREDIT_NS.saturating_sub(debt_ns) / 4).max(SHORT_NS);
        let longest_ns = allowed_ns.min(u64::from(schedule.longest_us) * 1000 * factor);
        let shortest_ns = (longest_ns / 2).min(u64::from(schedule.shortest_us) * 1000 * factor);
        let for_ns = fork(random, "duration").log_range(shortest_ns, longest_ns);
        if others_idle_ns() > for_ns {
            return None;
        }
        if for_ns > SHORT_NS {
            self.repaid_ns = self.repaid_ns.max(now_ns) + for_ns * CREDIT_DIVISOR;
        }
        self.preemptions += 1;
        Some(for_ns)
    }
}

fn key_of(point: Point) -> u64 {
    match point {
        Point::Instruction(address) => address,
        Point::BeforeCall { call, previous } => mix(previous) ^ call as u64,
        Point::AfterCall { call, previous } => mix(!previous) ^ call as u64,
    }
}
