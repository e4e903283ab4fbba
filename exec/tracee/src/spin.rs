//! Makes polling loops yield. A loop such as `while (!flag) pause();` would otherwise run forever,
//! because no other thread runs.
//!
//! A real timer decides when a thread is inspected, and must leave no trace in the run:
//!
//! * If registers and memory recur, the number of past iterations is unobservable. The thread is
//!   advanced to the least state of the cycle, and yields there.
//! * Otherwise the thread reaches the limit on CPU time, and its loop is a [`CountingLoop`]. The
//!   caller can repeat the run with a breakpoint in that loop, which yields after a fixed number of
//!   hits. A [`DeclaredLoop`] has that breakpoint from the start.
//!
//! From then on the thread runs to a different instruction of the loop each time, because it might
//! hold a lock at any fixed one.

use crate::declared::{Declarations, DeclaredLoop};
use crate::sites::INT3;
use crate::steps::{Recording, State};
use crate::thread::{Status, Stop};
use crate::{Result, Thread, Tracer, hash};
use nix::sys::ptrace;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::rc::Rc;

/// The length of the longest cycle that is recognised, in instructions.
const STEPS_MAX: usize = 1 << 16;
/// The number of steps from which the instructions of a counting loop are collected.
const SURVEY_STEPS: usize = 1 << 14;
/// An instruction belongs to a counting loop if a recording has it this many times.
const REPEATS_MIN: usize = 4;
/// An inner loop is one that ends within this many ticks of the timer.
const EXIT_TICKS: u32 = 25;
const INNER_LOOPS_MAX: usize = 8;
/// A thread polls if it reaches the breakpoint of a counting loop this often without a stop.
const POLLING_HITS: u64 = 64;
/// The breakpoint of a counting loop is removed if it only slows down a computation: after this
/// many hits without a yield, or this many yields without a system call.
const IDLE_HITS_MAX: u64 = 200_000;
const YIELDS_MAX: u64 = 2_500;

/// A loop in which a thread has exceeded the limit on CPU time, although its state did not recur.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CountingLoop {
    /// The number of the call of [`Thread::resume`] that did not end, or 0 for a declared loop.
    turn: u64,
    address: u64,
    /// The code at `address`, which identifies the loop in other processes.
    code: [u8; 8],
}

/// The breakpoint in a counting loop.
struct Watch {
    place: CountingLoop,
    /// The addresses of the loop's instructions.
    sites: OnceCell<Rc<[u64]>>,
    hits_left: Cell<u64>,
    /// Whether the thread that exceeded the limit in the earlier run has left the loop.
    has_ended: Cell<bool>,
}

impl Watch {
    fn new(place: CountingLoop) -> Rc<Watch> {
        Rc::new(Watch {
            place,
            sites: OnceCell::new(),
            hits_left: Cell::new(IDLE_HITS_MAX),
            has_ended: Cell::new(false),
        })
    }
}

/// What a tracer knows about loops.
#[derive(Default)]
pub(crate) struct Loops {
    turn: Cell<u64>,
    /// In the order in which they become active.
    watches: RefCell<Vec<Rc<Watch>>>,
    endless: Cell<Option<CountingLoop>>,
    endless_name: RefCell<Option<DeclaredLoop>>,
    pub(crate) declarations: RefCell<Declarations>,
    /// The lengths of earlier cycles, by instruction. They only speed up the detection.
    cycle_steps: RefCell<BTreeMap<u64, usize>>,
}

/// The loop in which a thread has yielded.
enum Wait {
    /// `registers` has the hash of each state of the cycle.
    Cycle {
        registers: BTreeSet<u64>,
    },
    Counting(Rc<Watch>),
}

/// What a thread has done since its last system call outside a signal handler.
#[derive(Default)]
pub(crate) struct Polling {
    /// The loop and the addresses of its instructions.
    wait: Option<(Wait, Rc<[u64]>)>,
    /// The loop that the thread did not leave in the earlier run.
    suspect: Option<Rc<Watch>>,
    yields: u64,
    /// The number of signal handlers that have interrupted the loop and not returned.
    pub(crate) handlers: u32,
    /// The number of breakpoints that the thread has hit in this turn.
    pub(crate) hits: u64,
    /// The address of this turn's temporary breakpoint, and the byte that it replaces.
    breakpoint: Option<(u64, u8)>,
}

impl Tracer {
    /// Returns the loop that has caused [`Stop::Computing`].
    pub fn endless_loop(&self) -> Option<CountingLoop> {
        self.loops.endless.get()
    }

    /// Returns the declaration of [`Tracer::endless_loop`], unless its code is not from a file.
    pub fn endless_loop_name(&self) -> Option<DeclaredLoop> {
        self.loops.endless_name.borrow().clone()
    }

    /// Makes threads yield in the loops that earlier attempts at the same run have found.
    pub fn yield_in(&self, loops: &[CountingLoop]) {
        self.loops
            .watches
            .replace(loops.iter().copied().map(Watch::new).collect());
    }

    /// True if yielding has let a thread leave the loop, which therefore polls.
    pub fn has_ended(&self, place: CountingLoop) -> bool {
        let watches = self.loops.watches.borrow();
        watches
            .iter()
            .any(|it| it.place == place && it.has_ended.get())
    }
}

impl Loops {
    /// Adds an active watch for a declared loop, unless it has one at this address.
    pub(crate) fn watch_now(&self, address: u64, code: [u8; 8]) {
        let place = CountingLoop {
            turn: 0,
            address,
            code,
        };
        let active = self.active();
        if !active.iter().any(|it| it.place == place) {
            self.watches
                .borrow_mut()
                .insert(active.len(), Watch::new(place));
        }
    }

    /// The watches whose turn has come. Until then, the run must equal the earlier one.
    fn active(&self) -> Vec<Rc<Watch>> {
        let watches = self.watches.borrow();
        watches
            .iter()
            .filter(|it| it.place.turn <= self.turn.get())
            .cloned()
            .collect()
    }
}

impl Thread {
    /// Changes a byte of code, and returns the old one. Fails in a shared mapping.
    pub(crate) fn replace_code(&self, address: u64, byte: u8) -> Result<u8> {
        let aligned = (address & !7) as ptrace::AddressType;
        let mut word = ptrace::read(self.tid, aligned)?.to_le_bytes();
        let old = std::mem::replace(&mut word[address as usize % 8], byte);
        ptrace::write(self.tid, aligned, i64::from_le_bytes(word)).map(|()| old)
    }

    /// Sets the breakpoints before the thread runs. Where that fails, the timer finds the loop.
    pub(crate) fn begin_turn(&mut self) {
        let loops = &self.process.tracer.loops;
        self.process.watch_declared_loops();
        loops.turn.update(|turn| turn + 1);
        let active = loops.active();
        for watch in &active[self.process.watches_applied.replace(active.len())..] {
            let CountingLoop {
                turn,
                address,
                code,
            } = watch.place;
            if self.process.read_code(address) == Some(code) {
                let _ = self.replace_code(address, INT3);
            }
            if turn == loops.turn.get() {
                self.polling.suspect = Some(watch.clone());
                self.polling.handlers = 0;
                self.polling.yields = 0;
            }
        }
        self.polling.hits = 0;
        if let Some((_, sites)) = &self.polling.wait {
            let site = sites[hash(loops.turn.get()) as usize % sites.len()];
            self.polling.breakpoint = self.replace_code(site, INT3).ok().map(|old| (site, old));
        }
    }

    pub(crate) fn end_turn(&mut self, stop: Stop) -> Result<()> {
        self.remove_breakpoint()?;
        let polling = &mut self.polling;
        if stop == Stop::Spinning {
            polling.yields += 1;
            polling.handlers = 0;
            if let Some((Wait::Counting(watch), _)) = &polling.wait {
                watch.hits_left.set(IDLE_HITS_MAX);
                if polling.yields >= YIELDS_MAX {
                    watch.hits_left.set(0);
                    polling.wait = None;
                }
            }
        } else if matches!(stop, Stop::Syscall { .. })
            && polling.handlers == 0
            && let Some(watch) = std::mem::take(polling).suspect
        {
            watch.has_ended.set(true);
        } else if let (Stop::Fault(_), Some(watch)) = (stop, &polling.suspect) {
            // The thread may have left the loop, and crashed before its next call.
            watch.has_ended.set(true);
        }
        Ok(())
    }

    fn remove_breakpoint(&mut self) -> Result<()> {
        let breakpoint = self.polling.breakpoint.take();
        breakpoint.map_or(Ok(()), |(at, old)| self.replace_code(at, old).map(drop))
    }

    /// Handles the `int3` that the thread has executed. Returns `fault` if it is the program's own.
    pub(crate) fn handle_breakpoint(&mut self, fault: Stop) -> Result<Option<Stop>> {
        let address = self.registers.rip - 1;
        let is_temporary = self.polling.breakpoint.is_some_and(|(at, _)| at == address);
        let mut active = self.process.tracer.loops.active().into_iter();
        let original = self.process.original_byte(address);
        // Another executable may have a site at the address of a counting loop.
        let is_here = |it: CountingLoop| {
            it.address == address && original.is_none_or(|byte| byte == it.code[0])
        };
        let watch = active.rfind(|it| !is_temporary && is_here(it.place));
        if !is_temporary && watch.is_none() && original.is_none() {
            return Ok(Some(fault));
        }
        self.registers.rip = address;
        self.is_modified = true;
        self.polling.hits += 1;
        if let Some(watch) = watch {
            return self.pass_watch(watch);
        }
        if let Some(byte) = original
            && !is_temporary
        {
            self.replace_code(address, byte)?;
            return Ok(Some(Stop::Breakpoint(address)));
        }
        self.remove_breakpoint()?;
        if let Some((Wait::Cycle { registers }, _)) = &self.polling.wait
            && !registers.contains(&self.hash_registers()?)
        {
            self.polling.wait = None;
            return Ok(None);
        }
        Ok(Some(Stop::Spinning))
    }

    /// Executes the instruction that the breakpoint of a counting loop replaces.
    fn pass_watch(&mut self, watch: Rc<Watch>) -> Result<Option<Stop>> {
        let CountingLoop { address, code, .. } = watch.place;
        self.replace_code(address, code[0])?;
        let Some(hits_left) = watch.hits_left.get().checked_sub(1) else {
            return Ok(None);
        };
        watch.hits_left.set(hits_left);
        let stop = if self.polling.hits < POLLING_HITS {
            self.step()?.break_value().flatten()
        } else {
            Some(self.wait_in(watch)?)
        };
        self.replace_code(address, INT3).map(|_| stop)
    }

    fn wait_in(&mut self, watch: Rc<Watch>) -> Result<Stop> {
        let mut sites = vec![watch.place.address];
        if watch.sites.get().is_none() {
            sites.extend(match self.record(SURVEY_STEPS)? {
                Recording::Stopped(stop) => return Ok(stop),
                Recording::Cycle(states) => addresses(&states, 1),
                Recording::Progress(states) => addresses(&states, REPEATS_MIN),
            });
        }
        let sites = watch.sites.get_or_init(|| sites.into()).clone();
        self.polling.wait = Some((Wait::Counting(watch), sites));
        Ok(Stop::Spinning)
    }

    /// Looks for a cycle of up to `steps` instructions. Returns `None` if the thread progresses.
    pub(crate) fn find_cycle(&mut self, steps: usize) -> Result<Option<Stop>> {
        let known = &self.process.tracer.loops.cycle_steps;
        let known = known.borrow().get(&self.registers.rip).copied();
        match self.record(steps.max(known.unwrap_or(0)))? {
            Recording::Stopped(stop) => Ok(Some(stop)),
            Recording::Cycle(states) => self.wait_in_cycle(&states).map(Some),
            Recording::Progress(_) => Ok(None),
        }
    }

    fn wait_in_cycle(&mut self, states: &[State]) -> Result<Stop> {
        let least = (0..states.len()).min_by_key(|index| states[*index]);
        for _ in 0..least.expect("a cycle has a state") {
            if let Some(stop) = self.step()?.break_value().flatten() {
                return Ok(stop);
            }
        }
        let sites = addresses(states, 1);
        let lengths = sites.iter().map(|site| (*site, states.len()));
        self.process
            .tracer
            .loops
            .cycle_steps
            .borrow_mut()
            .extend(lengths);
        let registers = states.iter().map(|state| state.registers).collect();
        self.polling.wait = Some((Wait::Cycle { registers }, sites.into()));
        Ok(Stop::Spinning)
    }

    /// Identifies the loop of a thread that has exceeded the limit on CPU time.
    pub(crate) fn find_endless_loop(&mut self) -> Result<Stop> {
        // The exits of inner loops that are too long to step through, such as delays.
        let mut exits = Vec::new();
        let address = loop {
            let states = match self.record(STEPS_MAX)? {
                Recording::Stopped(stop) => return Ok(stop),
                Recording::Cycle(states) => return self.wait_in_cycle(&states),
                Recording::Progress(states) => states,
            };
            let (first, untaken) = self.outline(&states);
            match self.run_to_any(untaken)? {
                ControlFlow::Break(Some(stop)) => return Ok(stop),
                ControlFlow::Continue(exit) if exits.contains(&exit) => {
                    break exits.into_iter().skip_while(|it| *it != exit).min();
                }
                ControlFlow::Continue(exit) if exits.len() < INNER_LOOPS_MAX => exits.push(exit),
                ControlFlow::Continue(_) | ControlFlow::Break(None) => break first,
            }
        };
        // Stop at that instruction, so that every run reports the same position.
        if let ControlFlow::Break(Some(stop)) = self.run_to_any(address)? {
            return Ok(stop);
        }
        self.remove_breakpoint()?;
        let loops = &self.process.tracer.loops;
        let name = address.and_then(|address| self.process.name_loop(address));
        loops.endless_name.replace(name);
        loops.endless.set(address.and_then(|address| {
            let code = self.process.read_code(address)?;
            Some(CountingLoop {
                turn: loops.turn.get(),
                address,
                code,
            })
        }));
        Ok(Stop::Computing)
    }

    /// Returns the first instruction of a loop, and the targets of the branches that leave it. Only
    /// the outermost function counts, because other code may share the functions that it calls.
    fn outline(&self, states: &[State]) -> (Option<u64>, BTreeSet<u64>) {
        let sites = addresses(states, REPEATS_MIN);
        let is_in_loop = |address: &u64| sites.binary_search(address).is_ok();
        let repeated = || states.iter().filter(|it| is_in_loop(&it.address));
        let stack = repeated().map(|it| it.stack).max();
        let outermost = repeated().filter(|it| Some(it.stack) == stack);
        let outermost = BTreeSet::from_iter(outermost.map(|it| it.address));
        let exits = outermost
            .iter()
            .filter_map(|address| self.decode(*address))
            .filter(|it| it.is_jcc_short_or_near())
            .flat_map(|it| [it.next_ip(), it.near_branch_target()])
            .filter(|target| !is_in_loop(target));
        (outermost.first().copied(), exits.collect())
    }

    /// Runs the thread to one of these distinct addresses, and returns it. Returns `Break(None)` if
    /// that takes too long.
    fn run_to_any(
        &mut self,
        addresses: impl IntoIterator<Item = u64>,
    ) -> Result<ControlFlow<Option<Stop>, u64>> {
        let set = |at| Some((at, self.replace_code(at, INT3).ok()?));
        let replaced = BTreeMap::from_iter(addresses.into_iter().filter_map(set));
        self.flush()?;
        let status = loop {
            self.request(libc::PTRACE_CONT, 0)?;
            match self.wait_or_interrupt(EXIT_TICKS)? {
                (Status::Signal(libc::SIGSTOP), false) => {}
                (status, _) => break status,
            }
        };
        for (at, old) in &replaced {
            self.replace_code(*at, *old)?;
        }
        self.registers = ptrace::getregs(self.tid)?;
        let address = self.registers.rip.wrapping_sub(1);
        if status != Status::Signal(libc::SIGTRAP) || !replaced.contains_key(&address) {
            return self.classify(status).map(ControlFlow::Break);
        }
        self.registers.rip = address;
        self.is_modified = true;
        Ok(ControlFlow::Continue(address))
    }
}

/// Returns the sorted addresses of the instructions that were executed at least `count_min` times.
fn addresses(states: &[State], count_min: usize) -> Vec<u64> {
    let mut all: Vec<u64> = states.iter().map(|state| state.address).collect();
    all.sort_unstable();
    let runs = all.chunk_by(u64::eq).filter(|run| run.len() >= count_min);
    runs.map(|run| run[0]).collect()
}
