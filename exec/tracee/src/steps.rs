//! Single-steps a thread, to find out which loop it executes and whether its state recurs.

use crate::thread::{Status, Stop};
use crate::{Result, Thread, hash};
use iced_x86::{Decoder, DecoderOptions, Instruction, InstructionInfoFactory, OpAccess, Register};
use nix::sys::ptrace::{getregset, regset::NT_PRFPREG};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

pub(crate) const INSTRUCTION_BYTES_MAX: usize = 15;

/// The state of a thread between two instructions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct State {
    pub(crate) address: u64,
    pub(crate) stack: u64,
    /// A hash of the registers.
    pub(crate) registers: u64,
    /// A hash of all bytes to which the recorded instructions write.
    memory: u64,
}

pub(crate) enum Recording {
    /// The thread is back in the first of these states, so only another thread can end its loop.
    /// The states do not depend on where in the loop the recording began, except for their order.
    Cycle(Vec<State>),
    /// The first of these states has not recurred.
    Progress(Vec<State>),
    Stopped(Stop),
}

impl Thread {
    /// Executes one instruction. Returns `Break(None)` if the tracer had to handle it.
    pub(crate) fn step(&mut self) -> Result<ControlFlow<Option<Stop>>> {
        let (status, _) = self.run_program(None)?;
        let hits = self.polling.hits;
        let stop = self.classify(status)?;
        if stop.is_some() || status != Status::Signal(libc::SIGTRAP) || self.polling.hits != hits {
            return Ok(ControlFlow::Break(stop));
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Executes instructions until the registers and the memory recur, but at most `steps_max`.
    pub(crate) fn record(&mut self, steps_max: usize) -> Result<Recording> {
        let mut states = Vec::<State>::new();
        let mut factory = InstructionInfoFactory::new();
        // The hash of memory is the XOR of the hashes of its bytes, so a write updates it cheaply.
        let mut initial = BTreeMap::new();
        let mut changes = 0;
        let mut is_exact = true;
        while states.len() <= steps_max {
            let state = State {
                address: self.registers.rip,
                stack: self.registers.rsp,
                registers: self.hash_registers()?,
                memory: changes,
            };
            if is_exact && states.first() == Some(&state) {
                let initial = initial.into_iter().fold(0, |all, byte| all ^ hash(byte));
                states.iter_mut().for_each(|state| state.memory ^= initial);
                return Ok(Recording::Cycle(states));
            }
            states.push(state);
            let targets = self.read_targets(&mut factory);
            match self.step()? {
                ControlFlow::Break(Some(stop)) => return Ok(Recording::Stopped(stop)),
                step => is_exact &= step.is_continue() && targets.is_some(),
            }
            for (start, old) in targets.into_iter().flatten() {
                let new = self.process.read(start, old.len())?;
                for (at, (old, new)) in (start..).zip(old.into_iter().zip(new)) {
                    initial.entry(at).or_insert(old);
                    changes ^= hash((at, old)) ^ hash((at, new));
                }
            }
        }
        Ok(Recording::Progress(states))
    }

    pub(crate) fn decode(&self, address: u64) -> Option<Instruction> {
        let code = (1..=INSTRUCTION_BYTES_MAX)
            .rev()
            .find_map(|len| self.process.read(address, len).ok())?;
        let instruction = Decoder::with_ip(64, &code, address, DecoderOptions::NONE).decode();
        (!instruction.is_invalid()).then_some(instruction)
    }

    /// Returns the addresses and contents of the memory that the next instruction may change, or
    /// `None` if they are unknown.
    fn read_targets(&self, factory: &mut InstructionInfoFactory) -> Option<Vec<(u64, Vec<u8>)>> {
        use OpAccess::{CondWrite, ReadCondWrite, ReadWrite, Write};
        let instruction = self.decode(self.registers.rip)?;
        let value = |register, _, _| self.address_in(register);
        factory
            .info(&instruction)
            .used_memory()
            .iter()
            .filter(|it| matches!(it.access(), Write | CondWrite | ReadWrite | ReadCondWrite))
            .map(|target| {
                // A single step executes one repetition of a string instruction.
                let sizes = [
                    target.memory_size().size(),
                    instruction.memory_size().size(),
                ];
                let len = sizes.into_iter().find(|len| *len > 0)?;
                let address = target.virtual_address(0, value)?;
                Some((address, self.process.read(address, len).ok()?))
            })
            .collect()
    }

    /// Returns what a register contributes to an address.
    pub(crate) fn address_in(&self, register: Register) -> Option<u64> {
        match register {
            Register::FS => Some(self.registers.fs_base),
            Register::GS => Some(self.registers.gs_base),
            _ if register.is_segment_register() => Some(0),
            _ => register
                .is_gpr()
                .then(|| self.integers()[register.full_register().number()]),
        }
    }

    /// The general-purpose registers, in the order of their encoding.
    fn integers(&self) -> [u64; 16] {
        let r = &self.registers;
        [
            r.rax, r.rcx, r.rdx, r.rbx, r.rsp, r.rbp, r.rsi, r.rdi, r.r8, r.r9, r.r10, r.r11,
            r.r12, r.r13, r.r14, r.r15,
        ]
    }

    pub(crate) fn hash_registers(&self) -> Result<u64> {
        // The other flags depend on how the thread was stopped.
        const PROGRAM_FLAGS: u64 = 0xcd5;
        let r = &self.registers;
        let floats = getregset::<NT_PRFPREG>(self.tid)?;
        let integers = (r.rip, r.eflags & PROGRAM_FLAGS, self.integers());
        Ok(hash((integers, floats.st_space, floats.xmm_space)))
    }
}
