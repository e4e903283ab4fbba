//! The part of the debugger that runs on the thread of the simulation. It halts a replay by
//! blocking that thread, so that all machines wait and no virtual time passes.

use super::choice::{Lifetime, Turn};
use super::moment::{Mark, Moment};
use crate::run::replay_options::DebugAgent;
use gamekeeper_linux::kernel::hooks::ProcessControl;
use gamekeeper_linux::kernel::{Debuggee, Fate, ThreadView};
use gamekeeper_tracee::{self as tracee, Debugger, Process, Thread, Traps, Watchpoint};
use gamekeeper_world::lock;
use nix::errno::Errno;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender};
use std::sync::{Arc, Mutex};

/// An interrupt waits for this many events for the end of the turn, which is an exact moment.
const INTERRUPT_EVENTS: u32 = 64;
/// A moment that takes more single steps than this is named by its address, which is faster.
const ROUTE_STEPS_MAX: u64 = 1_000;

#[derive(Clone)]
pub(super) enum Role {
    /// Lists the processes of the run.
    Survey(Arc<Mutex<Vec<Lifetime>>>),
    Control(Arc<Control>),
}

pub(super) struct Control {
    /// The first turn of the process to debug.
    pub first_turn: u64,
    /// The number of system calls in the survey.
    pub calls: u64,
    pub first_request: Request,
    pub commands: Mutex<Receiver<Command>>,
    pub halts: Sender<Halt>,
    pub is_interrupted: Arc<AtomicBool>,
}

/// What a halted replay does next. A replay whose channel is closed ends immediately.
pub(super) enum Command {
    Inspect(Box<dyn FnOnce(&Debuggee) + Send>),
    Resume(Request),
}

/// The breakpoints and watchpoints of the user.
#[derive(Clone, Default)]
pub(super) struct Points {
    /// The code at each address. At another time the address may hold data, which must not change.
    pub breakpoints: BTreeMap<u64, Vec<u8>>,
    pub watchpoints: Vec<Watchpoint>,
}

/// When to halt. A replay also halts at an interrupt, and at the end of the process.
#[derive(Clone, Default)]
pub(super) struct Request {
    pub points: Points,
    /// Every instruction of this thread is a hit.
    pub stepped_thread: Option<i32>,
    /// Halts after this many steps in one turn.
    pub steps_max: Option<u64>,
    /// Breakpoints at addresses that may not be those of instructions. Excludes watchpoints.
    pub guesses: Vec<u64>,
    /// The hits of other threads are ignored.
    pub only_thread: Option<i32>,
    /// Earlier hits are ignored.
    pub from: Moment,
    /// Halts at this moment instead of the first hit.
    pub until: Option<Moment>,
    /// Halts when everything up to this virtual time has happened.
    pub at_ns: Option<u64>,
}

#[derive(Clone)]
pub(super) struct Hit {
    pub moment: Moment,
    pub mark: Mark,
    pub thread: i32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Hit(Mark),
    Arrival,
    TooManySteps,
    Interrupt,
    /// The process has no further history in this direction.
    Start,
    End,
}

pub(super) struct Halt {
    pub cause: Cause,
    pub moment: Moment,
    pub now_ns: u64,
    /// The thread that ran last comes first.
    pub threads: Vec<ThreadView>,
    /// The last hit on the way to [`Request::until`].
    pub last_hit: Option<Hit>,
}

pub(super) struct Agent {
    role: Role,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    now_ns: u64,
    /// The number of turns that have begun on all machines.
    turn: u64,
    /// In a survey, the index of each live process.
    indices: BTreeMap<*const Process, usize>,
    debuggee: Option<Debuggee>,
    /// The thread of the debuggee that ran last.
    thread: i32,
    request: Request,
    /// What remains of the route to [`Request::from`].
    to_start: Moment,
    /// What remains of the route to [`Request::until`].
    to_end: Option<Moment>,
    /// The moment since which the request's traps have been set and `counts` has counted.
    base: Moment,
    counts: BTreeMap<Mark, u64>,
    last_hit: Option<Hit>,
    /// A thread that has halted after an access. gdb has already shown its next instruction.
    shown_thread: Option<i32>,
    events_since_interrupt: u32,
    is_abandoned: bool,
}

impl Agent {
    pub(super) fn new(role: Role) -> Rc<Agent> {
        let mut state = State::default();
        match &role {
            Role::Survey(lifetimes) => lock(lifetimes).clear(),
            Role::Control(control) => state.accept(control.first_request.clone()),
        }
        Rc::new(Agent {
            role,
            state: RefCell::new(state),
        })
    }

    fn observe(&self, thread: &Thread, marks: &[Mark]) -> tracee::Result<()> {
        let mut state = self.state.borrow_mut();
        if let Role::Control(control) = &self.role {
            state.observe(control, thread, marks);
        }
        if state.is_abandoned {
            Err(Errno::ECANCELED)
        } else {
            Ok(())
        }
    }
}

impl DebugAgent for Agent {
    fn calls_max(&self) -> Option<u64> {
        match &self.role {
            Role::Survey(_) => None,
            Role::Control(_) if self.state.borrow().is_abandoned => Some(0),
            Role::Control(control) => Some(control.calls),
        }
    }

    fn advance_clock(&self, now_ns: u64) {
        let mut state = self.state.borrow_mut();
        if let Role::Control(control) = &self.role {
            if let Some(at_ns) = state.request.at_ns.filter(|at_ns| *at_ns < now_ns) {
                state.now_ns = at_ns;
                state.halt_between_turns(control, Cause::Arrival);
            } else if control.is_interrupted.load(Relaxed) {
                state.is_abandoned |= state.turn < control.first_turn;
                state.halt_between_turns(control, Cause::Interrupt);
            }
        }
        state.now_ns = now_ns;
    }
}

impl ProcessControl for Agent {
    fn begin_turn(self: Rc<Self>, process: Debuggee, thread: i32) -> Option<Rc<dyn Debugger>> {
        let mut state = self.state.borrow_mut();
        let tracee = process.tracee();
        let turn = state.turn + 1;
        let control = match &self.role {
            Role::Control(control) => control,
            Role::Survey(lifetimes) => {
                let mut lifetimes = lock(lifetimes);
                let index = *state.indices.entry(Rc::as_ptr(&tracee)).or_insert_with(|| {
                    lifetimes.push(Lifetime::begin(&process));
                    lifetimes.len() - 1
                });
                lifetimes[index].turns.push(Turn {
                    number: turn,
                    at_ns: state.now_ns,
                    thread,
                });
                state.turn = turn;
                return None;
            }
        };
        if turn == control.first_turn {
            state.debuggee = Some(process);
        }
        if state.to_end.as_ref().is_some_and(|it| it.is_reached(turn)) {
            state.halt_between_turns(control, Cause::Arrival);
        }
        state.turn = turn;
        if !state.is_debugging(&tracee) {
            return None;
        }
        state.thread = thread;
        state.count_from(Moment::start_of(turn));
        Some(self.clone())
    }

    fn end_process(&self, process: &Rc<Process>, fate: Fate) {
        let mut state = self.state.borrow_mut();
        match &self.role {
            Role::Survey(lifetimes) => {
                if let Some(index) = state.indices.remove(&Rc::as_ptr(process)) {
                    let lifetime = &mut lock(lifetimes)[index];
                    lifetime.ended_ns = state.now_ns;
                    lifetime.fate = fate;
                }
            }
            Role::Control(control) if state.is_debugging(process) => {
                state.halt_between_turns(control, Cause::End);
                state.debuggee = None;
            }
            Role::Control(_) => {}
        }
    }
}

impl Debugger for Agent {
    fn traps(&self, thread: &Thread) -> Traps {
        let state = self.state.borrow();
        let points = &state.request.points;
        let breakpoints = points.breakpoints.keys().copied().map(Mark::Instruction);
        let watchpoints = points.watchpoints.iter().copied().map(Mark::Access);
        let requested = breakpoints.chain(watchpoints).chain([Mark::Step]);
        let routes = state.to_end.iter().chain([&state.to_start]);
        let mut traps = Traps::default();
        requested
            .filter(|mark| state.is_hit(thread, *mark))
            .chain(routes.filter_map(|it| it.next_mark(state.turn)))
            .for_each(|mark| mark.add_to(&mut traps));
        traps.hardware_breakpoints.extend(
            state
                .request
                .guesses
                .iter()
                .filter(|it| state.is_hit(thread, Mark::Instruction(**it))),
        );
        // Step over the instruction of a halt, so that a signal cannot make it count twice.
        traps.is_stepping |= state.counts.is_empty();
        traps
    }

    fn before_instruction(&self, thread: &Thread, address: u64) -> tracee::Result<()> {
        self.observe(thread, &[Mark::Step, Mark::Instruction(address)])
    }

    fn after_access(&self, thread: &Thread, watchpoints: &[Watchpoint]) -> tracee::Result<()> {
        let marks = watchpoints.iter().copied().map(Mark::Access);
        self.observe(thread, &Vec::from_iter(marks))
    }
}

impl State {
    fn accept(&mut self, request: Request) {
        self.to_start = request.from.clone();
        self.to_end = request.until.clone();
        self.request = request;
        self.events_since_interrupt = 0;
    }

    fn count_from(&mut self, base: Moment) {
        self.base = base;
        self.counts.clear();
    }

    fn is_debugging(&self, process: &Rc<Process>) -> bool {
        self.debuggee
            .as_ref()
            .is_some_and(|it| Rc::ptr_eq(&it.tracee(), process))
    }

    fn is_hit(&self, thread: &Thread, mark: Mark) -> bool {
        let request = &self.request;
        let is_requested = match mark {
            Mark::Step => request.stepped_thread == Some(self.thread),
            Mark::Instruction(address) if request.guesses.contains(&address) => true,
            Mark::Instruction(address) => request
                .points
                .breakpoints
                .get(&address)
                .is_some_and(|code| thread.process().has_code(address, code)),
            Mark::Access(watchpoint) => request.points.watchpoints.contains(&watchpoint),
        };
        is_requested
            && self.to_start.is_reached(self.turn)
            && request.only_thread.is_none_or(|id| id == self.thread)
    }

    /// Names the current event, which has `marks` and was trapped because of `mark`.
    fn moment(&self, mark: Mark, marks: &[Mark]) -> Moment {
        match (self.counts.get(&mark), marks) {
            (None, _) => self.base.clone(),
            (Some(ROUTE_STEPS_MAX..), [Mark::Step, instruction]) => {
                self.base.then(*instruction, self.counts[instruction])
            }
            (Some(count), _) => self.base.then(mark, *count),
        }
    }

    /// Handles one event of the running thread.
    fn observe(&mut self, control: &Control, thread: &Thread, marks: &[Mark]) {
        for mark in marks {
            *self.counts.entry(*mark).or_default() += 1;
        }
        if !self.to_start.is_reached(self.turn) {
            self.to_start.approach(self.turn, marks);
            if self.to_start.is_reached(self.turn) {
                self.count_from(self.request.from.clone());
            }
        }
        let has_arrived = self.to_end.as_mut().is_some_and(|it| {
            it.approach(self.turn, marks);
            it.is_reached(self.turn)
        });
        let is_access = marks[0] != Mark::Step;
        let is_shown = self.shown_thread.take_if(|id| *id == self.thread).is_some();
        // An access precedes its moment, whereas an instruction follows it.
        if (is_access || !has_arrived && !is_shown)
            && let Some(mark) = marks.iter().copied().find(|it| self.is_hit(thread, *it))
        {
            let moment = self.moment(mark, marks);
            if self.to_end.is_none() {
                self.shown_thread = is_access.then_some(self.thread);
                return self.halt(control, Cause::Hit(mark), moment, Some(thread));
            }
            self.last_hit = Some(Hit {
                moment,
                mark,
                thread: self.thread,
            });
        }
        if let Some(moment) = self.request.until.take_if(|_| has_arrived) {
            self.halt(control, Cause::Arrival, moment, Some(thread));
        } else if self.last_hit.is_some()
            && self
                .request
                .steps_max
                .is_some_and(|it| self.counts.get(&Mark::Step) > Some(&it))
        {
            self.halt(
                control,
                Cause::TooManySteps,
                self.base.clone(),
                Some(thread),
            );
        } else if control.is_interrupted.load(Relaxed) {
            self.events_since_interrupt += 1;
            if self.events_since_interrupt >= INTERRUPT_EVENTS {
                // No route leads here, so the last known moment stands in for this one.
                self.halt(control, Cause::Interrupt, self.base.clone(), Some(thread));
            }
        }
    }

    fn halt_between_turns(&mut self, control: &Control, cause: Cause) {
        self.halt(control, cause, Moment::start_of(self.turn + 1), None);
    }

    /// Serves the debugger until it resumes or abandons the replay.
    fn halt(&mut self, control: &Control, cause: Cause, moment: Moment, running: Option<&Thread>) {
        self.count_from(moment.clone());
        let Some(debuggee) = &self.debuggee else {
            return;
        };
        let mut threads = debuggee.threads(running);
        threads.sort_by_key(|it| it.id != self.thread);
        let halt = Halt {
            cause,
            moment,
            now_ns: self.now_ns,
            threads,
            last_hit: self.last_hit.take(),
        };
        if control.halts.send(halt).is_ok() {
            for command in lock(&control.commands).iter() {
                match command {
                    Command::Inspect(inspect) => inspect(debuggee),
                    Command::Resume(request) => return self.accept(request),
                }
            }
        }
        self.is_abandoned = true;
        self.debuggee = None;
    }
}
