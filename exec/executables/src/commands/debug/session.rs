//! Moves through the life of one process. Going backwards takes one replay to find the last hit
//! before the current moment, and another to halt there.

use super::agent::{Cause, Command, Control, Halt, Hit, Points, Request, Role};
use super::choice::Lifetime;
use super::moment::{Mark, Moment};
use gamekeeper_linux::kernel::Debuggee;
use gamekeeper_runner::Run;
use std::iter::successors;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

/// One debug register is kept for following the route to a moment.
pub const FREE_DEBUG_REGISTERS: usize = gamekeeper_tracee::WATCHPOINTS_MAX - 1;
/// The number of single steps after which a few more replays are likely to be faster.
const STEPS_MAX: u64 = 20_000;
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub const DIVERGED: &str =
    "the replay has ended unexpectedly; use `replay` to check that the run is deterministic";

type Simulation<'a> = ScopedJoinHandle<'a, Result<Run, String>>;
/// Returns true if the user has pressed Ctrl-C.
type Interrupt<'a> = &'a mut dyn FnMut() -> bool;

/// Why a movement has not reached its destination.
pub enum Aborted {
    /// The session is still at the moment at which the movement began.
    Interrupted,
    Diverged,
}

/// Starts replays that halt in one process.
pub struct Replayer<'a> {
    pub process: &'a Lifetime,
    /// The number of system calls of the run.
    pub calls: u64,
    pub spawn: Box<dyn Fn(Role) -> Simulation<'a> + 'a>,
}

struct Replay<'a> {
    commands: Sender<Command>,
    halts: Receiver<Halt>,
    is_interrupted: Arc<AtomicBool>,
    simulation: Simulation<'a>,
}

impl<'a> Replayer<'a> {
    /// Runs a new replay to its first halt.
    fn run(&self, request: Request, interrupt: Interrupt) -> Result<(Replay<'a>, Halt), Aborted> {
        let (commands, command_receiver) = mpsc::channel();
        let (halt_sender, halts) = mpsc::channel();
        let is_interrupted = Arc::<AtomicBool>::default();
        let control = Control {
            first_turn: self.process.turns[0].number,
            calls: self.calls,
            first_request: request,
            commands: Mutex::new(command_receiver),
            halts: halt_sender,
            is_interrupted: is_interrupted.clone(),
        };
        let replay = Replay {
            commands,
            halts,
            is_interrupted,
            simulation: (self.spawn)(Role::Control(Arc::new(control))),
        };
        let halt = replay.wait(interrupt);
        if replay.is_interrupted.load(Relaxed) {
            return Err(Aborted::Interrupted);
        }
        Ok((replay, halt?))
    }

    fn first_instruction(&self) -> Moment {
        Moment::start_of(self.process.turns[0].number).then(Mark::Step, 1)
    }
}

impl Replay<'_> {
    /// Calls `inspect` on the thread of the simulation, which owns the process.
    fn inspect<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&Debuggee) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = mpsc::channel();
        let command = Command::Inspect(Box::new(move |it| _ = sender.send(inspect(it))));
        self.commands.send(command).ok()?;
        result.recv().ok()?
    }

    fn wait(&self, interrupt: Interrupt) -> Result<Halt, Aborted> {
        loop {
            match self.halts.recv_timeout(POLL_INTERVAL) {
                Ok(halt) => return Ok(halt),
                Err(RecvTimeoutError::Disconnected) => return Err(Aborted::Diverged),
                Err(RecvTimeoutError::Timeout) => {
                    self.is_interrupted.fetch_or(interrupt(), Relaxed);
                }
            }
        }
    }

    fn resume(&self, request: Request, interrupt: Interrupt) -> Result<Halt, Aborted> {
        self.is_interrupted.store(false, Relaxed);
        self.commands
            .send(Command::Resume(request))
            .map_err(|_| Aborted::Diverged)?;
        self.wait(interrupt)
    }
}

pub struct Session<'a> {
    replayer: Replayer<'a>,
    replay: Replay<'a>,
    pub halt: Halt,
}

impl<'a> Session<'a> {
    /// Replays to `at_ns`, or to the nearer end of the process's life.
    pub fn open(replayer: Replayer<'a>, at_ns: u64) -> Result<Session<'a>, Aborted> {
        let mut request = Request::default();
        if at_ns < replayer.process.started_ns() {
            request.until = Some(replayer.first_instruction());
        } else {
            request.at_ns = Some(at_ns);
        }
        let (replay, halt) = replayer.run(request, &mut || false)?;
        Ok(Session {
            replayer,
            replay,
            halt,
        })
    }

    pub fn process(&self) -> &Lifetime {
        self.replayer.process
    }

    /// Returns the contents of a file on the machine.
    pub fn read_file(&self, path: Vec<u8>) -> Option<Vec<u8>> {
        self.replay.inspect(move |it| it.read_file(&path))
    }

    /// Whether an address is in memory that cannot be executed.
    pub fn is_data(&self, address: u64) -> bool {
        let regions = self.replay.inspect(|it| it.tracee().regions().ok());
        regions.iter().flatten().any(|it| {
            it.addresses.contains(&address)
                && it.access.starts_with('r')
                && !it.access.contains('x')
        })
    }

    /// Runs forwards. The process never gets past its end, so that the user can still go back.
    pub fn resume(&mut self, request: Request, interrupt: Interrupt) -> Result<Cause, Aborted> {
        if self.halt.cause != Cause::End {
            self.halt = self.replay.resume(request, interrupt)?;
        }
        Ok(self.halt.cause)
    }

    /// Goes to the last hit of `points` before `until`.
    pub fn reverse_continue(
        &mut self,
        points: Points,
        until: Moment,
        interrupt: Interrupt,
    ) -> Result<Cause, Aborted> {
        let request = Request {
            points,
            until: Some(until),
            ..Request::default()
        };
        let Some(hit) = self.last_hit(request, interrupt)? else {
            self.go_to(self.replayer.first_instruction(), interrupt)?;
            return Ok(Cause::Start);
        };
        let mut moment = hit.moment;
        if let Mark::Access(_) = hit.mark {
            // The processor traps after an access, but gdb expects it to be undone.
            let before = self.last_instruction(hit.thread, &moment, interrupt)?;
            moment = before.ok_or(Aborted::Diverged)?;
        }
        self.go_to(moment, interrupt)?;
        Ok(Cause::Hit(hit.mark))
    }

    /// Undoes the last instruction of a thread. The cause is an access if that changes watched memory.
    pub fn reverse_step(
        &mut self,
        thread: i32,
        points: &Points,
        interrupt: Interrupt,
    ) -> Result<Cause, Aborted> {
        let Some(moment) = self.last_instruction(thread, &self.halt.moment, interrupt)? else {
            return Ok(Cause::Start);
        };
        let is_same_turn = moment.turn == self.halt.moment.turn;
        let watched = points.watchpoints.iter().filter(|_| is_same_turn);
        let values = Vec::from_iter(watched.map(|it| (*it, self.read(it.address, it.len))));
        self.go_to(moment, interrupt)?;
        let changed = values
            .iter()
            .find(|(it, old)| self.read(it.address, it.len) != *old);
        Ok(Cause::Hit(
            changed.map_or(Mark::Step, |(it, _)| Mark::Access(*it)),
        ))
    }

    /// Reads memory, but not beyond the page of `address`, because the next one may be unmapped.
    pub fn read(&self, address: u64, len: u64) -> Option<Vec<u8>> {
        const PAGE_BYTES: u64 = 4096;
        let len = len.min(PAGE_BYTES - address % PAGE_BYTES) as usize;
        self.replay
            .inspect(move |it| it.tracee().read_unpatched(address, len).ok())
    }

    /// Finds the last instruction of `thread` before `until`, by stepping from the nearest known
    /// moment that precedes one.
    fn last_instruction(
        &self,
        thread: i32,
        until: &Moment,
        interrupt: Interrupt,
    ) -> Result<Option<Moment>, Aborted> {
        let turns = || self.process().turns.iter().filter(|it| it.thread == thread);
        let is_running = turns().any(|it| it.number == until.turn);
        let on_route = successors(until.previous().filter(|_| is_running), Moment::previous);
        let earlier_turns = turns().rev().filter(|it| it.number < until.turn);
        for from in on_route.chain(earlier_turns.map(|it| Moment::start_of(it.number))) {
            let request = Request {
                stepped_thread: Some(thread),
                steps_max: Some(STEPS_MAX),
                from,
                until: Some(until.clone()),
                ..Request::default()
            };
            let (_, mut halt) = self.replayer.run(request.clone(), interrupt)?;
            if halt.cause == Cause::TooManySteps {
                let request = Request {
                    from: self.skip_computation(thread, &request, interrupt)?,
                    steps_max: None,
                    ..request
                };
                halt.last_hit = self.last_hit(request, interrupt)?;
            }
            if let Some(hit) = halt.last_hit {
                return Ok(Some(hit.moment));
            }
        }
        Ok(None)
    }

    /// Returns a late moment in the range of `search` from which to step. The last instruction
    /// usually ends where the thread continues, or is the call of the current function.
    fn skip_computation(
        &self,
        thread: i32,
        search: &Request,
        interrupt: Interrupt,
    ) -> Result<Moment, Aborted> {
        let range = Request {
            only_thread: Some(thread),
            from: search.from.clone(),
            until: search.until.clone(),
            ..Request::default()
        };
        let (replay, halt) = self.replayer.run(range.clone(), interrupt)?;
        let view = halt.threads.iter().find(|it| it.id == thread);
        let registers = view.ok_or(Aborted::Diverged)?.registers.integers;
        let guesses = replay.inspect(move |it| {
            let process = it.tracee();
            let top = process.read(registers.rsp, 8).ok()?.try_into().ok()?;
            Some(Vec::from_iter(
                [registers.rip, u64::from_le_bytes(top)]
                    .into_iter()
                    .flat_map(|end| process.instructions_ending_at(end)),
            ))
        });
        drop(replay);
        for guesses in guesses.unwrap_or_default().chunks(FREE_DEBUG_REGISTERS) {
            let request = Request {
                guesses: guesses.to_vec(),
                ..range.clone()
            };
            if let Some(hit) = self.last_hit(request, interrupt)? {
                return Ok(hit.moment);
            }
        }
        Ok(range.from)
    }

    fn last_hit(&self, request: Request, interrupt: Interrupt) -> Result<Option<Hit>, Aborted> {
        let (_, halt) = self.replayer.run(request, interrupt)?;
        Ok(halt.last_hit)
    }

    fn go_to(&mut self, moment: Moment, interrupt: Interrupt) -> Result<(), Aborted> {
        let request = Request {
            until: Some(moment),
            ..Request::default()
        };
        let (replay, halt) = self.replayer.run(request, interrupt)?;
        self.replay = replay;
        self.halt = halt;
        Ok(())
    }

    /// Runs the current replay to its end.
    pub fn finish(self) -> Result<Run, String> {
        while self
            .replay
            .resume(Request::default(), &mut || false)
            .is_ok()
        {}
        self.replay
            .simulation
            .join()
            .map_err(|_| "the simulator has panicked")?
    }
}
