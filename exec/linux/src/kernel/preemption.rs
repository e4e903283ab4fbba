//! Applies the faults `stall`, `slow-cpu` and `pause-thread` to a thread.

use super::fail;
use super::hooks::FaultPoint;
use super::task::{Task, Wait};
use super::time::Deadline;
use crate::stalls::Point;
use gamekeeper_reports::rundir::{TraceKind, seconds};
use gamekeeper_tracee::{self as tracee, Location, Stop};
use gamekeeper_world::StallPlace;
use nix::errno::Errno;
use std::fmt;
use std::rc::{Rc, Weak};

/// A thread that does not return from its current system call, while the others run.
pub struct PausedThread(Weak<Task>);

impl PausedThread {
    /// Ends the pause, unless the thread has been killed.
    pub fn resume(self) {
        let Some(task) = self.0.upgrade() else {
            return;
        };
        task.pauses.update(|count| count - 1);
        if task.pauses.get() == 0 {
            let thread = task.describe_thread();
            task.kernel.machine.log(format_args!("{thread} resumes"));
            task.kernel.reconsider_waits();
        }
    }
}

impl Task {
    /// Runs the thread to its next stop. Only a breakpoint at which it is to stall counts as a stop.
    pub(super) fn resume(&self) -> tracee::Result<Stop> {
        if let Some(scheduler) = &mut *self.kernel.machine.scheduler.borrow_mut() {
            return self.resume_scheduled(scheduler);
        }
        self.update_breakpoints()?;
        let mut stop = self.tracee.borrow_mut().resume()?;
        while let Stop::Breakpoint(address) = stop
            && !self.pass(Point::Instruction(address))
        {
            let (mut thread, points) = (self.tracee.borrow_mut(), self.process.points.borrow());
            stop = if points.is_armed(Point::Instruction(address)) {
                thread.resume_over_breakpoint()?
            } else {
                thread.resume()?
            };
        }
        Ok(stop)
    }

    fn update_breakpoints(&self) -> tracee::Result<()> {
        let (machine, thread) = (&self.kernel.machine, self.tracee.borrow());
        let (process, mut points) = (thread.process(), self.process.points.borrow_mut());
        let Some(stalls) = &mut machine.cpu_faults().stalls else {
            return process.remove_breakpoints();
        };
        let Some(armed) = stalls.arm(&mut points, machine.true_ns()) else {
            return Ok(());
        };
        if stalls.needs_breakpoints() && (!points.has_breakpoints || process.has_new_code()) {
            points.has_breakpoints = true;
            process.set_breakpoints(|_| true, |name, sites| stalls.select(name, sites))?;
        }
        for point in armed {
            if let Point::Instruction(address) = point {
                thread.restore_breakpoint(address)?;
            }
        }
        Ok(())
    }

    /// Returns true if the thread is to stall.
    fn pass(&self, point: Point) -> bool {
        let machine = &self.kernel.machine;
        if let Some(scheduler) = &mut *machine.scheduler.borrow_mut() {
            return self.pass_scheduled(scheduler, point);
        }
        let process = &self.process;
        let is_shared = || {
            process.threads.borrow().len() > 1
                || self
                    .tracee
                    .borrow()
                    .next_accesses()
                    .iter()
                    .any(|it| process.shared_location(*it).is_some())
        };
        let mut faults = machine.cpu_faults();
        faults.stalls.as_mut().is_some_and(|it| {
            it.pass(
                &mut process.points.borrow_mut(),
                point,
                machine.true_ns(),
                is_shared,
            )
        })
    }

    pub(super) async fn stall_if_due(&self, point: Point) {
        if self.pass(point) {
            self.stall(point).await;
        }
    }

    pub(super) async fn stall(&self, point: Point) {
        let machine = &self.kernel.machine;
        let preempted_ns = self.preemption.borrow().as_ref().map(|it| it.for_ns);
        if let Some(for_ns) = preempted_ns {
            let id = self.thread.id.get();
            let for_us = for_ns / 1000;
            let position = Position(self, point);
            machine.log_as(
                TraceKind::Fault,
                format_args!("thread {id} is preempted for {for_us} µs {position}"),
            );
            return self.kernel.sleep_ns(for_ns).await;
        }
        let stall_ns = machine
            .cpu_faults()
            .stalls
            .as_mut()
            .map_or(0, |it| it.sample_duration_ns(machine.true_ns()));
        let id = self.thread.id.get();
        let process = self.describe();
        let time = seconds(stall_ns);
        let position = Position(self, point);
        machine.log_as(
            TraceKind::Fault,
            format_args!("thread {id} of {process} stalls for {time} {position}"),
        );
        for observer in &machine.hooks().observers {
            if let Some(place) = position.place() {
                observer.observe_stall(&place);
            }
        }
        self.deschedule(stall_ns).await;
        if machine.pass(&FaultPoint::StallEnded) {
            self.kernel.sleep_ns(1).await;
        }
    }

    pub(super) async fn slow_down(&self) {
        let id = self.thread.id.get();
        let machine = &self.kernel.machine;
        let delay_ns = machine
            .cpu_faults()
            .slowdown
            .as_ref()
            .map(|it| it.delay_ns(id, machine.true_ns()));
        if let Some(delay_ns) = delay_ns {
            self.deschedule(delay_ns).await;
        }
    }

    /// Pauses the thread. `occasion` completes the sentence in the trace.
    pub(super) fn pause(self: &Rc<Self>, occasion: &str) -> PausedThread {
        self.pauses.update(|count| count + 1);
        let thread = self.describe_thread();
        self.kernel.machine.log_as(
            TraceKind::Fault,
            format_args!("{thread} is paused {occasion}"),
        );
        PausedThread(Rc::downgrade(self))
    }

    pub(super) async fn wait_while_paused(&self) {
        let has_resumed = || match self.pauses.get() {
            0 => Ok(()),
            _ => fail(Errno::EAGAIN),
        };
        if self.pauses.get() > 0 {
            let _ = self
                .wait(Wait::Uninterruptible, Deadline::Never, has_resumed)
                .await;
        }
    }

    fn describe_thread(&self) -> String {
        format!("thread {} of {}", self.thread.id.get(), self.describe())
    }

    /// Waits for a time, or until the faults end.
    async fn deschedule(&self, for_ns: u64) {
        let deadline = Deadline::Monotonic(self.kernel.monotonic_ns() + for_ns);
        let has_healed = || {
            if self.kernel.machine.cpu_faults().is_active() {
                fail(Errno::EAGAIN)
            } else {
                Ok(())
            }
        };
        let _ = self.wait(Wait::Uninterruptible, deadline, has_healed).await;
    }
}

/// Where a thread stalls. Symbols are read only if the run keeps its log.
struct Position<'a>(&'a Task, Point);

impl Position<'_> {
    fn place(&self) -> Option<StallPlace> {
        if let Point::BeforeCall { call, .. } | Point::AfterCall { call, .. } = self.1 {
            return Some(StallPlace::SystemCall(call.name().into()));
        }
        let Location { address, file, .. } = self.0.tracee.borrow().location();
        file.map(|(file, _)| StallPlace::Instruction { address, file })
    }
}

impl fmt::Display for Position<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_in_libc = |it: &Location| {
            it.file
                .as_ref()
                .is_some_and(|(name, _)| name.starts_with("libc.so"))
        };
        let thread = self.0.tracee.borrow();
        let mut frames = thread.backtrace().peekable();
        match self.1 {
            Point::BeforeCall { call, .. } => write!(f, "before `{call}` ")?,
            Point::AfterCall { call, .. } => write!(f, "after `{call}` ")?,
            Point::Instruction(_) => {
                if let Some(innermost) = frames.next_if(is_in_libc) {
                    write!(f, "in {innermost}, called ")?;
                }
            }
        }
        let caller = frames.find(|it| !is_in_libc(it));
        write!(f, "in {}", caller.unwrap_or_else(|| thread.location()))
    }
}
