//! Decides where the threads of a test are preempted.
//!
//! A test may end within microseconds of virtual time, so preemptions are placed by counting *hits*
//! of points from the start, as PCT counts steps (Burckhardt et al., ASPLOS 2010). Only the first
//! few passes of each point are hits. A rare path is thus as likely to be preempted as a hot loop,
//! and the loop then runs at full speed. To reach later iterations, some points are revisited.
//!
//! Passes are counted for a process or for each thread. In the first case the leading thread waits
//! and the next one overtakes it. In the second all threads gather at one point, which a bug needs
//! if any thread that gets through hides it.

use crate::stalls::Point;
use gamekeeper_io::simulated::mix;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_tracee::{Operand, Site};
use gamekeeper_world::random::{RandomStream, fork};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use syscalls::Sysno;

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
/// The programs with threads that build a test. Go's other tools are in [`GO_TOOLS`].
const BUILD_TOOLS: [&str; 9] = [
    "cargo", "go", "ld.lld", "lld", "mold", "rust-lld", "rustc", "rustdoc", "rustup",
];
const GO_TOOLS: &str = "/pkg/tool/linux_amd64";
/// The approximate number of breakpoints in the JVM. Java code can be preempted only where it calls
/// the JVM, but most hits there are in the compilers and the class loader.
const JVM_SITES_MAX: u64 = 2_000;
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
/// A point stops waiting for new threads after this many passes in a row that were not hits.
const MISSES_MAX: u32 = 8;
/// After this many hits, a schedule stops counting per thread, so that the cost of a suite does not
/// grow with its points times its threads. Each further point has one hit.
const PER_THREAD_HITS_MAX: u32 = 10_000;
/// The range of a preemption at the exit of a process, in which its other threads continue.
const EXIT_NS: (u64, u64) = (256_000, 16 * NS_PER_MS);
/// Long preemptions draw on a credit, so that they do not add up to the timeouts of a correct test.
/// The credit grows back by a fraction of the virtual time.
const CREDIT_NS: u64 = 250 * NS_PER_MS;
const CREDIT_DIVISOR: u64 = 8;
/// A preemption of this length needs no credit. Another thread makes tens of system calls in it.
const SHORT_NS: u64 = 128_000;

/// What a process runs, which decides where it is preempted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ProgramKind {
    Ordinary,
    /// Its test is generated code, so system calls are points in every [`Scope`].
    VirtualMachine,
    /// It is not under test, and is never preempted.
    BuildTool,
}

impl ProgramKind {
    /// Classifies an executable by its canonical path.
    pub(crate) fn of(path: &str) -> ProgramKind {
        let (directory, name) = path.rsplit_once('/').unwrap_or_default();
        if BUILD_TOOLS.contains(&name) || directory.ends_with(GO_TOOLS) {
            ProgramKind::BuildTool
        } else if matches!(name, "java" | "node") {
            ProgramKind::VirtualMachine
        } else {
            ProgramKind::Ordinary
        }
    }
}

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
    /// Whether each thread has its own `passes`. Of the points in the order in which they are first
    /// passed, every `one_in`-th then preempts at all its hits, and there are no revisits.
    #[serde(default)]
    pub per_thread: bool,
    /// With `per_thread`, the index of the first point that preempts.
    #[serde(default)]
    pub first_point: u32,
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
    /// True if a file can get breakpoints. Node gets none, because its threads only serve the event
    /// loop, whose order the preemptions at system calls vary.
    pub(crate) fn covers(&self, name: &str) -> bool {
        let is_node = name == "node" || name.starts_with("libnode.so");
        let is_runtime = RUNTIME_LIBRARIES.iter().any(|it| name.starts_with(it));
        !is_node && (!is_runtime || matches!(self.scope, Scope::Atomics | Scope::All))
    }

    /// Selects the sites of a covered file that get a breakpoint.
    pub(crate) fn select(&self, seed: u64, name: &str, sites: &[Site]) -> Vec<Site> {
        let sites_max = if name == "libjvm.so" {
            JVM_SITES_MAX
        } else {
            SITES_MAX
        };
        sites
            .iter()
            .filter(|site| match self.scope {
                Scope::Program | Scope::Shared => !site.is_in_go_runtime,
                Scope::Atomics => site.is_atomic && !site.is_in_go_runtime,
                Scope::All => true,
            })
            .filter(|site| mix(mix(seed) ^ site.page()) % (sites.len() as u64) < sites_max)
            .copied()
            .collect()
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = if self.per_thread {
            "places, for every thread"
        } else {
            "hits"
        };
        write!(
            f,
            "preemptions of up to {} µs at one in {} {unit}",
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

/// The passes of a point at which every thread is preempted.
#[derive(Default)]
struct ThreadPasses {
    /// `None` while only spawning threads have passed, whose points would fall between their children's.
    index: Option<u32>,
    left: BTreeMap<i32, u32>,
    /// The passes since the last hit.
    misses: u32,
}

/// The points that one process has passed.
#[derive(Default)]
pub(crate) struct Visits {
    pub has_breakpoints: bool,
    /// `None` until the program first runs.
    pub kind: Option<ProgramKind>,
    points: BTreeMap<Point, Visit>,
    /// Replaces `points` for those that a schedule with [`Schedule::per_thread`] has chosen.
    per_thread: BTreeMap<Point, ThreadPasses>,
    indexed_points: u32,
    /// The breakpoints that are removed only until another thread runs, with the thread that has no
    /// passes left there.
    lifted: Vec<(u64, i32)>,
    revisits: u64,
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
        let mut accessed = self
            .recent
            .iter()
            .filter(|(id, _)| **id != pass.thread)
            .flat_map(|(_, recent)| recent.iter().skip(1));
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

    fn is_armed(&self, point: Point) -> bool {
        self.points.get(&point).is_none_or(|it| it.passes_left > 0)
    }

    /// Decides whether a breakpoint stays after `thread` has stopped at it.
    pub(crate) fn keep_breakpoint(&mut self, address: u64, thread: i32) -> bool {
        let point = Point::Instruction(address);
        let Some(passes) = self.per_thread.get(&point) else {
            return self.is_armed(point);
        };
        let has_passes = passes.left.get(&thread) != Some(&0);
        if !has_passes && passes.misses < MISSES_MAX {
            self.lifted.push((address, thread));
        }
        has_passes
    }

    /// Returns the addresses of the breakpoints to restore before `thread` runs.
    pub(crate) fn switch_to(&mut self, thread: i32) -> impl Iterator<Item = u64> {
        let lifted = self
            .lifted
            .extract_if(.., move |(_, other)| *other != thread);
        lifted.map(|(address, _)| address)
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
    /// The time at which the credit is complete again.
    repaid_ns: u64,
    /// The end of the long preemptions so far. Those that overlap delay a test only once.
    charged_until_ns: u64,
}

impl Scheduler {
    pub fn new(schedule: Schedule, seed: u64) -> Scheduler {
        Scheduler {
            schedule,
            seed,
            preemptions: 0,
            rng: fork(seed, "revisits"),
            hits: 0,
            repaid_ns: 0,
            charged_until_ns: 0,
        }
    }

    /// May arm a spent point again. Prefers recent ones, which a thread is likely to pass again.
    pub(crate) fn revisit(&mut self, visits: &mut Visits) -> Option<Point> {
        if visits.spent.is_empty() || !self.admit_revisit(&mut visits.revisits) {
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

    /// Decides on one more revisit in a process. Their number grows with the square root of the
    /// opportunities.
    fn admit_revisit(&mut self, revisits: &mut u64) -> bool {
        let wanted = u64::from(self.schedule.revisits);
        let is_admitted = self.rng.range(0, wanted + *revisits) < wanted;
        *revisits += u64::from(is_admitted);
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
                self.admit_revisit(&mut visits.revisits)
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

    /// Like [`Self::count_hit`], for [`Schedule::per_thread`]. The number depends only on the point.
    fn count_hit_of_thread(&mut self, visits: &mut Visits, pass: &Pass) -> Option<u64> {
        let Schedule {
            one_in,
            first_point,
            ..
        } = self.schedule;
        let passes = visits.per_thread.entry(pass.point).or_default();
        if passes.index.is_none() && !pass.is_spawning {
            passes.index = Some(visits.indexed_points);
            visits.indexed_points += 1;
        }
        // Unlike a random choice, this spares the neighbours of a point, so the threads reach it early.
        let is_chosen = passes
            .index
            .is_none_or(|index| index % one_in == first_point);
        let random = mix(mix(self.seed) ^ key_of(pass.point));
        if !is_chosen || self.hits >= PER_THREAD_HITS_MAX {
            let spent = Visit {
                passes_left: 0,
                is_revisit: false,
            };
            visits.per_thread.remove(&pass.point);
            visits.points.insert(pass.point, spent);
            self.hits = self.hits.saturating_add(is_chosen.into());
            return is_chosen.then_some(random);
        }
        let left = passes
            .left
            .entry(pass.thread)
            .or_insert(self.schedule.passes);
        if *left == 0 {
            passes.misses = passes.misses.saturating_add(1);
            return None;
        }
        *left -= 1;
        passes.misses = 0;
        self.hits = self.hits.saturating_add(1);
        Some(random)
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
        let is_in_range = (schedule.from_hit..schedule.to_hit).contains(&self.hits);
        let is_call = !matches!(pass.point, Point::Instruction(_));
        // System calls are the only points of a process without breakpoints.
        if is_call && visits.has_breakpoints {
            if let Point::BeforeCall {
                call: Sysno::exit_group,
                ..
            } = pass.point
            {
                self.hits = self.hits.saturating_add(1);
                let random = mix(mix(self.seed) ^ pass.thread as u64);
                // Other bugs need the process to end before its threads have finished.
                if !is_in_range || random.is_multiple_of(2) {
                    return None;
                }
                return self.preempt(random, EXIT_NS, now_ns, others_idle_ns());
            }
            if schedule.scope != Scope::All && visits.kind != Some(ProgramKind::VirtualMachine) {
                return None;
            }
        }
        if !visits.is_armed(pass.point) {
            return None;
        }
        let chosen = if schedule.per_thread {
            self.count_hit_of_thread(visits, pass)
        } else {
            self.count_hit(visits, pass.point)
        };
        let is_shared = visits.record_access(pass);
        let is_in_scope = is_shared || schedule.scope != Scope::Shared || is_call;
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
        let range_ns =
            [schedule.shortest_us, schedule.longest_us].map(|us| u64::from(us) * 1000 * factor);
        self.preempt(random, range_ns.into(), now_ns, others_idle_ns())
    }

    /// Samples a duration within the credit. Returns `None` if no other thread would run in it.
    fn preempt(
        &mut self,
        random: u64,
        (shortest_ns, longest_ns): (u64, u64),
        now_ns: u64,
        others_idle_ns: u64,
    ) -> Option<u64> {
        let debt_ns = self.repaid_ns.saturating_sub(now_ns) / CREDIT_DIVISOR;
        let allowed_ns = (CREDIT_NS.saturating_sub(debt_ns) / 4).max(SHORT_NS);
        let longest_ns = allowed_ns.min(longest_ns);
        let shortest_ns = (longest_ns / 2).min(shortest_ns);
        let for_ns = fork(random, "duration").log_range(shortest_ns, longest_ns);
        if others_idle_ns > for_ns {
            return None;
        }
        if for_ns > SHORT_NS {
            let charged_ns = self.charged_until_ns.max(now_ns);
            self.charged_until_ns = charged_ns.max(now_ns + for_ns);
            let added_ns = self.charged_until_ns - charged_ns;
            self.repaid_ns = self.repaid_ns.max(now_ns) + added_ns * CREDIT_DIVISOR;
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
