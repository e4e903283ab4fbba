//! Splits an instruction such as `add [counter], 1` into its load and its store. Without a `lock`
//! prefix, another core can write in between, and that write is lost.

use crate::Thread;
use iced_x86::{Mnemonic, OpKind};

/// What a read-modify-write instruction has read.
pub struct Load {
    instruction: u64,
    address: u64,
    bytes: Vec<u8>,
}

impl Thread {
    /// Reads the operand of the next instruction, if that modifies memory and is not atomic.
    pub fn begin_load(&self) -> Option<Load> {
        use Mnemonic::{Adc, Add, And, Dec, Inc, Neg, Not, Or, Sbb, Sub, Xor};
        let instruction = self.registers.rip;
        let next = self.decode(instruction)?;
        let modifies = matches!(
            next.mnemonic(),
            Adc | Add | And | Dec | Inc | Neg | Not | Or | Sbb | Sub | Xor
        );
        if !modifies || next.op0_kind() != OpKind::Memory || next.has_lock_prefix() {
            return None;
        }
        let address = next.virtual_address(0, 0, |it, _, _| self.address_in(it))?;
        let bytes = self.process.read(address, next.memory_size().size()).ok()?;
        Some(Load {
            instruction,
            address,
            bytes,
        })
    }

    /// Makes the instruction operate on the value of `load`. The caller must resume this thread
    /// before any other. Does nothing if the thread has entered a signal handler instead.
    pub fn finish_load(&self, load: &Load) {
        if self.registers.rip == load.instruction {
            // If the memory is gone, the instruction itself faults.
            let _ = self.process.write(load.address, &load.bytes);
        }
    }
}
