//! Detects spin loops, such as `while (!flag) pause();`, which would otherwise run forever because
//! no other thread runs.
//!
//! A real timer decides when a thread is inspected, but that leaves no trace in the run: a loop
//! counts as spinning only if an iteration changes neither registers nor memory, and the thread is
//! then advanced to a canonical point of the loop.

use crate::thread::{Status, Stop};
use crate::{Result, Thread, errno_of};
use nix::sys::ptrace::{getregset, regset::NT_PRFPREG};
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;

/// The maximum number of instructions in one iteration.
const INSTRUCTIONS_MAX: usize = 200;
const PAGE_BYTES: u64 = 4096;
/// Larger mappings are reservations of address space, and are not compared.
const MAPPING_BYTES_MAX: u64 = 64 << 30;

/// The instruction pointer, followed by the other general-purpose registers.
type State = [u64; 18];

/// A loop in which a thread spins.
pub(crate) struct Cycle {
    first: State,
    instructions: usize,
}

/// Single-steps a thread. If the thread stops for any reason other than the end of the step,
/// returns that stop from the enclosing function.
macro_rules! step {
    ($thread:expr) => {
        match $thread.step()? {
            ControlFlow::Continue(state) => state,
            ControlFlow::Break(stop) => return Ok(stop),
        }
    };
}

impl Thread {
    /// Executes one instruction. Returns `Break(None)` if the instruction had to be emulated.
    fn step(&mut self) -> Result<ControlFlow<Option<Stop>, State>> {
        let status = loop {
            match self.run(libc::PTRACE_SINGLESTEP, 0)? {
                // This signal was sent earlier, and no instruction has been executed.
                Status::Signal(libc::SIGSTOP) => {}
                status => break status,
            }
        };
        let stop = self.classify(status)?;
        if stop.is_some() || status != Status::Signal(libc::SIGTRAP) {
            return Ok(ControlFlow::Break(stop));
        }
        let r = &self.registers;
        Ok(ControlFlow::Continue([
            r.rip, r.rsp, r.rbp, r.rax, r.rbx, r.rcx, r.rdx, r.rsi, r.rdi, r.r8, r.r9, r.r10,
            r.r11, r.r12, r.r13, r.r14, r.r15, r.eflags,
        ]))
    }

    /// Single-steps the thread to find out whether it spins. Returns `None` if it makes progress.
    pub(crate) fn find_cycle(&mut self) -> Result<Option<Stop>> {
        let mut states = vec![step!(self)];
        loop {
            let state = step!(self);
            if state == states[0] {
                break;
            }
            if states.len() == INSTRUCTIONS_MAX {
                return Ok(None);
            }
            states.push(state);
        }
        let before = self.digest()?;
        for index in 1..=states.len() {
            if step!(self) != states[index % states.len()] {
                return Ok(None);
            }
        }
        if self.digest()? != before {
            return Ok(None);
        }
        let lowest = (0..states.len()).min_by_key(|index| states[*index]);
        let lowest = lowest.expect("a cycle has a state");
        for _ in 0..lowest {
            step!(self);
        }
        let (first, instructions) = (states[lowest], states.len());
        self.cycle = Some(Cycle {
            first,
            instructions,
        });
        Ok(Some(Stop::Spinning))
    }

    /// If the thread was spinning at its last stop, runs one more iteration. This is much cheaper
    /// than detecting the loop again. Returns `None` if the thread has left the loop.
    pub(crate) fn repeat_cycle(&mut self) -> Result<Option<Stop>> {
        let Some(cycle) = self.cycle.take() else {
            return Ok(None);
        };
        for _ in 1..cycle.instructions {
            step!(self);
        }
        self.cycle = (step!(self) == cycle.first).then_some(cycle);
        Ok(self.cycle.as_ref().map(|_| Stop::Spinning))
    }

    /// Hashes the floating-point registers and all writable pages that have been touched.
    fn digest(&self) -> Result<u64> {
        const PRESENT_OR_SWAPPED: u8 = 0b1100_0000;
        let mut hasher = DefaultHasher::new();
        let floats = getregset::<NT_PRFPREG>(self.tid)?;
        (floats.st_space.iter().chain(&floats.xmm_space)).for_each(|word| hasher.write_u32(*word));
        let pagemap = File::open(format!("/proc/{}/pagemap", self.tid)).map_err(errno_of)?;
        let mut page = [0; PAGE_BYTES as usize];
        for line in self.process.maps()?.lines() {
            let mut fields = line.split(['-', ' ']);
            let mut address = || u64::from_str_radix(fields.next()?, 16).ok();
            let (Some(start), Some(end)) = (address(), address()) else {
                continue;
            };
            let is_writable = fields.next().is_some_and(|access| access.starts_with("rw"));
            if !is_writable || end - start > MAPPING_BYTES_MAX {
                continue;
            }
            let mut entries = vec![0; ((end - start) / PAGE_BYTES * 8) as usize];
            (pagemap.read_exact_at(&mut entries, start / PAGE_BYTES * 8)).map_err(errno_of)?;
            let addresses = (start..end).step_by(page.len());
            for (entry, address) in entries.chunks(8).zip(addresses) {
                let is_touched = entry[7] & PRESENT_OR_SWAPPED != 0;
                if is_touched && self.process.read_into(address, &mut page).is_ok() {
                    hasher.write(&page);
                }
            }
        }
        Ok(hasher.finish())
    }
}
