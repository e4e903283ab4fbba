//! Applies the schedule of a test to a thread.

use super::Kernel;
use super::process::Process;
use super::task::Task;
use crate::schedule::{Pass, ProgramKind, Scheduler};
use crate::stalls::Point;
use gamekeeper_tracee::{self as tracee, Load, Stop};
use std::collections::BTreeSet;

/// The preemption that a thread is in.
pub(super) struct Preemption {
    point: Point,
    pub(super) for_ns: u64,
    /// Set if the thread is between the load and the store of one instruction.
    load: Option<Load>,
}

impl Kernel {
    /// Records whether a process of a test has code in which no breakpoint can be set.
    pub(super) fn note_jit(&self, process: &Process) {
        if self.machine.scheduler.borrow().is_some() && process.tracee.borrow().has_generated_code()
        {
            self.jit_programs.borrow_mut().insert(process.name());
        }
    }

    /// Returns the names of the programs of a test that have generated code.
    pub fn programs_with_jit(&self) -> BTreeSet<String> {
        for process in self.processes_where(|_| true) {
            self.note_jit(&process);
        }
        self.jit_programs.borrow().clone()
    }
}

impl Task {
    /// Runs the thread to its next stop. Only a breakpoint that preempts it counts as a stop.
    pub(super) fn resume_scheduled(&self, scheduler: &mut Scheduler) -> tracee::Result<Stop> {
        self.arm_points(scheduler)?;
        let mut resumed = self.preemption.take();
        if let Some(load) = resumed.as_ref().and_then(|it| it.load.as_ref()) {
            self.tracee.borrow().finish_load(load);
        }
        let mut stop = self.tracee.borrow_mut().resume()?;
        while let Stop::Breakpoint(address) = stop {
            let point = Point::Instruction(address);
            // The breakpoint has stayed for other threads, so this one hits it a second time.
            let is_same_pass = resumed.take().is_some_and(|it| it.point == point);
            let is_preempted = !is_same_pass && self.pass_scheduled(scheduler, point);
            let is_armed = self
                .process
                .visits
                .borrow_mut()
                .keep_breakpoint(address, self.thread.id.get());
            let mut thread = self.tracee.borrow_mut();
            if is_preempted {
                if is_armed {
                    thread.restore_breakpoint(address)?;
                }
                break;
            }
            stop = if is_armed {
                thread.resume_over_breakpoint()?
            } else {
                thread.resume()?
            };
        }
        Ok(stop)
    }

    fn is_build_tool(&self) -> bool {
        let classify = || {
            let path = self.process.state.borrow().program.path();
            ProgramKind::of(&String::from_utf8_lossy(&path))
        };
        let mut visits = self.process.visits.borrow_mut();
        *visits.kind.get_or_insert_with(classify) == ProgramKind::BuildTool
    }

    fn arm_points(&self, scheduler: &mut Scheduler) -> tracee::Result<()> {
        if self.is_build_tool() {
            return Ok(());
        }
        let thread = self.tracee.borrow();
        let process = thread.process();
        let mut visits = self.process.visits.borrow_mut();
        if (!visits.has_breakpoints || process.has_new_code()) && self.shares_memory() {
            visits.has_breakpoints = true;
            process.set_breakpoints(
                |name| scheduler.schedule.covers(name),
                |name, sites| scheduler.schedule.select(scheduler.seed, name, sites),
            )?;
        }
        for address in visits.switch_to(self.thread.id.get()) {
            thread.restore_breakpoint(address)?;
        }
        if self.others_idle_ns() == u64::MAX {
            return Ok(());
        }
        if let Some(Point::Instruction(address)) = scheduler.revisit(&mut visits) {
            thread.restore_breakpoint(address)?;
        }
        Ok(())
    }

    /// True if another thread or process may observe this thread between system calls.
    fn shares_memory(&self) -> bool {
        let mappings = &self.process.state.borrow().mappings;
        self.process.threads.borrow().len() > 1
            || mappings.iter().any(|it| it.file.inode.backing().is_none())
    }

    /// The time until another thread of the machine can run, or `u64::MAX`.
    fn others_idle_ns(&self) -> u64 {
        let next_ns = self.kernel.next_turn_ns(Some(self.thread.id.get()));
        next_ns.map_or(u64::MAX, |ns| ns.saturating_sub(self.kernel.monotonic_ns()))
    }

    /// Counts a pass of a point. Returns true if the thread is to be preempted.
    pub(super) fn pass_scheduled(&self, scheduler: &mut Scheduler, point: Point) -> bool {
        if self.is_build_tool() {
            return false;
        }
        let mut visits = self.process.visits.borrow_mut();
        let is_instruction = matches!(point, Point::Instruction(_));
        let pass = Pass {
            point,
            thread: self.thread.id.get(),
            now_ns: self.kernel.machine.true_ns(),
            operand: is_instruction
                .then(|| self.tracee.borrow().next_shared_access())
                .flatten(),
            is_spawning: self.is_spawning.get(),
        };
        let Some(for_ns) = scheduler.pass(&mut visits, &pass, || self.others_idle_ns()) else {
            return false;
        };
        let load = match point {
            Point::Instruction(_) => self.tracee.borrow().begin_load(),
            Point::BeforeCall { .. } | Point::AfterCall { .. } => None,
        };
        self.preemption.replace(Some(Preemption {
            point,
            for_ns,
            load,
        }));
        true
    }
}
