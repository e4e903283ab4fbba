//! Breakpoints, watchpoints and single steps for a debugger. They are set just before a thread
//! runs and removed just after, so the rest of the simulator never sees them.

use crate::sites::INT3;
use crate::steps::INSTRUCTION_BYTES_MAX;
use crate::thread::Status;
use crate::{Process, Result, Thread, Tracer};
use iced_x86::{Decoder, DecoderOptions};
use libc::{user_fpregs_struct, user_regs_struct};
use nix::sys::ptrace::{self, regset::NT_PRFPREG};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The number of debug registers that hold an address.
pub const WATCHPOINTS_MAX: usize = 4;
const STATUS_REGISTER: usize = 6;
const CONTROL_REGISTER: usize = 7;
/// The number of a debugger's traps that count as one tick of the tracer's timer. A polling loop
/// with a breakpoint never runs for a whole tick, and must still be inspected.
const TRAPS_PER_TICK: u32 = 64;

/// The memory that one debug register watches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Watchpoint {
    /// A multiple of `len`.
    pub address: u64,
    /// 1, 2, 4 or 8 bytes.
    pub len: u64,
    pub includes_reads: bool,
}

/// The events that a debugger must not miss.
#[derive(Default)]
pub struct Traps {
    pub is_stepping: bool,
    pub breakpoints: BTreeSet<u64>,
    /// Breakpoints in debug registers, which are harmless in the middle of an instruction.
    pub hardware_breakpoints: BTreeSet<u64>,
    /// At most [`WATCHPOINTS_MAX`], together with the hardware breakpoints.
    pub watchpoints: BTreeSet<Watchpoint>,
}

impl Traps {
    fn uses_debug_registers(&self) -> bool {
        !self.watchpoints.is_empty() || !self.hardware_breakpoints.is_empty()
    }
}

/// Observes running threads. Its methods may block, and their errors end [`Thread::resume`].
pub trait Debugger {
    fn traps(&self, thread: &Thread) -> Traps;

    /// Called exactly once before each instruction that the traps select, and before some others.
    fn before_instruction(&self, thread: &Thread, address: u64) -> Result<()>;

    /// Called after an instruction has accessed watched memory.
    fn after_access(&self, thread: &Thread, watchpoints: &[Watchpoint]) -> Result<()>;
}

#[derive(Default)]
pub(crate) struct Debugging {
    debugger: RefCell<Option<Rc<dyn Debugger>>>,
    /// The number of traps since the last inspection.
    traps: Cell<u32>,
    /// Whether the debugger has cost the thread CPU time since this flag was last taken.
    pub(crate) has_trapped: Cell<bool>,
}

/// The registers with which a thread continues.
#[derive(Clone, Copy)]
pub struct RegisterFile {
    pub integers: user_regs_struct,
    pub floats: user_fpregs_struct,
}

impl Tracer {
    /// Sets the debugger for the threads that are resumed from now on.
    pub fn set_debugger(&self, debugger: Option<Rc<dyn Debugger>>) {
        self.debugging.debugger.replace(debugger);
        self.debugging.traps.set(0);
    }
}

impl Process {
    /// Like [`Process::read`], but hides the breakpoints on sites.
    pub fn read_unpatched(&self, address: u64, len: usize) -> Result<Vec<u8>> {
        let mut bytes = self.read(address, len)?;
        for (at, byte) in (address..).zip(&mut bytes) {
            if *byte == INT3 {
                *byte = self.original_byte(at).unwrap_or(INT3);
            }
        }
        Ok(bytes)
    }

    /// Returns the addresses at which an instruction could begin that ends at `end`.
    pub fn instructions_ending_at(&self, end: u64) -> impl Iterator<Item = u64> {
        (1..=INSTRUCTION_BYTES_MAX).filter_map(move |len| {
            let start = end.checked_sub(len as u64)?;
            let code = self.read_unpatched(start, len).ok()?;
            let instruction = Decoder::new(64, &code, DecoderOptions::NONE).decode();
            (!instruction.is_invalid() && instruction.len() == len).then_some(start)
        })
    }

    /// True if `code` is at `address`, apart from breakpoints in either.
    pub fn has_code(&self, address: u64, code: &[u8]) -> bool {
        let matches = |(a, b): (&u8, &u8)| a == b || *a == INT3 || *b == INT3;
        self.read(address, code.len())
            .is_ok_and(|found| found.iter().zip(code).all(matches))
    }
}

impl Thread {
    pub fn register_file(&self) -> Result<RegisterFile> {
        Ok(RegisterFile {
            integers: self.registers,
            floats: ptrace::getregset::<NT_PRFPREG>(self.tid)?,
        })
    }

    /// Runs the program's own code: one instruction, or with a timeout until the thread stops.
    /// Returns the status, and whether the timeout has expired. [`Thread::classify`] ignores the
    /// status of a debugger's trap.
    pub(crate) fn run_program(&mut self, timeout_ticks: Option<u32>) -> Result<(Status, bool)> {
        self.flush()?;
        let debugger = self.process.tracer.debugging.debugger.borrow().clone();
        match debugger {
            // A breakpoint of the simulator comes first, because the thread may stall there.
            Some(debugger) if !self.has_int3(self.registers.rip) => {
                self.run_debugged(&*debugger, timeout_ticks)
            }
            _ => self.run_unobserved(timeout_ticks),
        }
    }

    fn run_unobserved(&self, timeout_ticks: Option<u32>) -> Result<(Status, bool)> {
        if let Some(ticks) = timeout_ticks {
            self.request(libc::PTRACE_CONT, 0)?;
            return self.wait_or_interrupt(ticks);
        }
        loop {
            match self.run(libc::PTRACE_SINGLESTEP, 0)? {
                // This signal was sent earlier, and no instruction has been executed.
                Status::Signal(libc::SIGSTOP) => {}
                status => return Ok((status, false)),
            }
        }
    }

    fn run_debugged(
        &mut self,
        debugger: &dyn Debugger,
        timeout_ticks: Option<u32>,
    ) -> Result<(Status, bool)> {
        debugger.before_instruction(self, self.registers.rip)?;
        let mut traps = debugger.traps(self);
        let must_step = traps.is_stepping
            || traps.breakpoints.contains(&self.registers.rip)
            || traps.hardware_breakpoints.contains(&self.registers.rip);
        let ticks = timeout_ticks.filter(|_| !must_step);
        let mut replaced = BTreeMap::new();
        if ticks.is_some() {
            let set = |at: &u64| Some((*at, self.replace_code(*at, INT3).ok()?));
            replaced.extend(traps.breakpoints.iter().filter_map(set));
            replaced.retain(|_, old| *old != INT3);
        } else {
            traps.hardware_breakpoints.clear();
        }
        self.set_debug_registers(&traps)?;
        let (mut status, has_expired) = self.run_unobserved(ticks)?;
        let accessed = self.clear_debug_registers(&traps)?;
        for (at, old) in &replaced {
            // The program may have overwritten its code.
            if self.has_int3(*at) {
                self.replace_code(*at, *old)?;
            }
        }
        if status != Status::Signal(libc::SIGTRAP) {
            return Ok((status, has_expired));
        }
        self.fetch_registers()?;
        if ptrace::getsiginfo(self.tid)?.si_code == libc::SI_KERNEL {
            if !replaced.contains_key(&(self.registers.rip - 1)) {
                return Ok((status, has_expired));
            }
            self.registers.rip -= 1;
            ptrace::setregs(self.tid, self.registers)?;
            status = Status::Event;
        } else if !accessed.is_empty() {
            debugger.after_access(self, &accessed)?;
        }
        if let Some(ticks) = timeout_ticks {
            let debugging = &self.process.tracer.debugging;
            debugging.has_trapped.set(true);
            debugging.traps.update(|traps| traps + 1);
            if debugging.traps.get() >= ticks * TRAPS_PER_TICK {
                debugging.traps.set(0);
                return Ok((Status::Signal(libc::SIGSTOP), true));
            }
        }
        Ok((status, false))
    }

    fn has_int3(&self, address: u64) -> bool {
        self.process.read(address, 1).is_ok_and(|it| it == [INT3])
    }

    fn set_debug_registers(&self, traps: &Traps) -> Result<()> {
        if !traps.uses_debug_registers() {
            return Ok(());
        }
        // See "Debug Control Register (DR7)" in volume 3 of Intel's manual.
        let mut control = 0;
        for (index, watchpoint) in traps.watchpoints.iter().enumerate() {
            ptrace::write_user(self.tid, debug_register(index), watchpoint.address as i64)?;
            let access = if watchpoint.includes_reads {
                0b11
            } else {
                0b01
            };
            let len = [0b00, 0b01, 0b11, 0b10][watchpoint.len.ilog2() as usize];
            control |= 1 << (2 * index) | (access | len << 2) << (16 + 4 * index);
        }
        for (index, address) in (traps.watchpoints.len()..).zip(&traps.hardware_breakpoints) {
            ptrace::write_user(self.tid, debug_register(index), *address as i64)?;
            control |= 1 << (2 * index);
        }
        ptrace::write_user(self.tid, debug_register(STATUS_REGISTER), 0)?;
        ptrace::write_user(self.tid, debug_register(CONTROL_REGISTER), control)
    }

    /// Disables the debug registers, and returns the watchpoints that have been hit.
    fn clear_debug_registers(&self, traps: &Traps) -> Result<Vec<Watchpoint>> {
        if !traps.uses_debug_registers() {
            return Ok(Vec::new());
        }
        // Disabled, for writes of one byte. Linux checks the alignment of the next address against
        // this length.
        const DISABLED: i64 = 0x1111_0000;
        let status = ptrace::read_user(self.tid, debug_register(STATUS_REGISTER))?;
        ptrace::write_user(self.tid, debug_register(CONTROL_REGISTER), DISABLED)?;
        let hit = traps
            .watchpoints
            .iter()
            .enumerate()
            .filter(|(index, _)| status & 1 << index != 0);
        Ok(hit.map(|(_, watchpoint)| *watchpoint).collect())
    }
}

fn debug_register(index: usize) -> ptrace::AddressType {
    (std::mem::offset_of!(libc::user, u_debugreg) + 8 * index) as ptrace::AddressType
}
