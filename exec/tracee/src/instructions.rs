//! Emulates the instructions whose results depend on the real machine.
//!
//! The kernel makes `rdtsc` and `rdtscp` fault. The others are changed to faulting instructions of
//! the same length when code is mapped from a file. Code that is generated at run time is not
//! changed. Some processors could trap `cpuid` there too, but runs would then depend on that
//! ability.

use crate::cpu::XSAVE_COMPONENTS;
use crate::tracer::{FileVersion, version_of};
use crate::{Cpu, Result, Stop, Thread, elf, errno_of, hash};
use iced_x86::{Code, Decoder, DecoderOptions, Instruction, Mnemonic, Mnemonic::*, Register};
use nix::errno::Errno;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, PoisonError};

/// An opcode, and the value of its last byte that makes it fault.
struct Trap {
    opcode: &'static [u8],
    replacement: u8,
    mnemonics: &'static [Mnemonic],
}

/// The replacements are `clts`, `xsetbv` and `ud1`.
const TRAPS: [Trap; 3] = [
    Trap {
        opcode: &[0x0f, 0xa2],
        replacement: 0x06,
        mnemonics: &[Cpuid],
    },
    Trap {
        opcode: &[0x0f, 0x01, 0xd0],
        replacement: 0xd1,
        mnemonics: &[Xgetbv],
    },
    Trap {
        opcode: &[0x0f, 0xc7],
        replacement: 0xb9,
        mnemonics: &[Rdrand, Rdseed, Rdpid],
    },
];
/// The number of bytes that are decoded on each side of an opcode. A decoder that starts at an
/// arbitrary offset synchronises with the instruction boundaries within far fewer bytes.
const CONTEXT_BYTES: usize = 512;
const CHUNK_BYTES: usize = 128 << 10;
/// The number of instructions after `rdrand` or `rdseed` within which the carry flag must be
/// tested.
const TEST_DISTANCE: usize = 5;
/// The number of consecutive plausible instructions that distinguishes code from a table.
const PLAUSIBLE_RUN: usize = 64;
/// A loop that uses `cpuid` as a barrier must let other threads run.
const EMULATIONS_PER_STOP: u64 = 1_024;

/// A change of one byte of a file.
struct Patch {
    offset: u64,
    byte: u8,
    mnemonic: Mnemonic,
}

/// Returns the cached result of [`find_patches`], because most processes map the same libraries.
fn patches_of(file: &File) -> Result<Arc<[Patch]>> {
    static FOUND: Mutex<BTreeMap<FileVersion, Arc<[Patch]>>> = Mutex::new(BTreeMap::new());
    let version = version_of(&file.metadata().map_err(errno_of)?).ok_or(Errno::EIO)?;
    let mut found = FOUND.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = found.get(&version) {
        return Ok(known.clone());
    }
    let mut patches = Vec::new();
    for offsets in elf::code_offsets(file)? {
        patches.extend(find_patches(file, offsets)?);
    }
    Ok(found.entry(version).or_insert(patches.into()).clone())
}

fn find_patches(file: &File, offsets: Range<u64>) -> Result<Vec<Patch>> {
    let mut patches = Vec::new();
    let mut code = Vec::new();
    for start in offsets.clone().step_by(CHUNK_BYTES) {
        let chunk = start..start + CHUNK_BYTES as u64;
        let first = start
            .saturating_sub(CONTEXT_BYTES as u64)
            .max(offsets.start);
        let end = offsets.end.min(chunk.end + CONTEXT_BYTES as u64);
        code.resize((end - first) as usize, 0);
        file.read_exact_at(&mut code, first).map_err(errno_of)?;
        for trap in &TRAPS {
            for at in memchr::memmem::find_iter(&code, trap.opcode) {
                if chunk.contains(&(first + at as u64))
                    && let Some(mnemonic) = recognise(&code, at, trap)
                {
                    patches.push(Patch {
                        offset: first + (at + trap.opcode.len() - 1) as u64,
                        byte: trap.replacement,
                        mnemonic,
                    });
                }
            }
        }
    }
    Ok(patches)
}

/// Identifies the opcode at `at`. Returns `None` if it is part of another instruction, or of one of
/// the tables that assembly code keeps between its functions.
fn recognise(code: &[u8], at: usize, trap: &Trap) -> Option<Mnemonic> {
    let start = at.saturating_sub(CONTEXT_BYTES);
    let mut decoder = Decoder::with_ip(64, &code[start..], start as u64, DecoderOptions::NONE);
    let mut plausible = 0;
    let mut is_all_plausible = true;
    let mut sets_leaf = false;
    let found = loop {
        let it = decoder.iter().next()?;
        if it.next_ip() > at as u64 {
            break it.mnemonic();
        }
        if is_plausible(&it) {
            plausible += 1;
            sets_leaf |= matches!(it.op0_register(), Register::EAX | Register::RAX);
        } else {
            plausible = 0;
            sets_leaf = false;
            is_all_plausible = false;
        }
    };
    if !trap.mnemonics.contains(&found) || found == Cpuid && !sets_leaf {
        return None;
    }
    let following = Vec::from_iter(
        decoder
            .iter()
            .take_while(is_plausible)
            .take(PLAUSIBLE_RUN + 1),
    );
    // The carry flag reports the success of `rdrand`.
    let tests = [Jb, Jae, Setb, Setae, Cmovb, Cmovae, Adc, Sbb];
    let is_tested = matches!(found, Rdrand | Rdseed)
        && following
            .iter()
            .take(TEST_DISTANCE)
            .any(|it| tests.contains(&it.mnemonic()));
    let is_long = plausible >= PLAUSIBLE_RUN || plausible + following.len() > PLAUSIBLE_RUN;
    let is_code = is_tested || is_long || is_all_plausible && !decoder.can_decode();
    is_code.then_some(found)
}

/// False for instructions that programs hardly contain, but that random bytes often decode to.
fn is_plausible(it: &Instruction) -> bool {
    #[rustfmt::skip]
    const RARE: [Mnemonic; 23] = [
        INVALID, Retf, Iretd, Int, Int1, Enter, Xlatb, Loope, Loopne, Jrcxz, Sahf, Lahf, Cmc, Std,
        Stc, Wait, Lodsb, Lodsd, Scasd, Rcl, Rcr, Jno, Jnp,
    ];
    let is_privileged = it.is_privileged() && it.mnemonic() != Hlt;
    let is_zeros = it.code() == Code::Add_rm8_r8 && it.memory_base() == Register::RAX;
    let has_segment =
        it.op0_register().is_segment_register() || it.op1_register().is_segment_register();
    !(is_privileged || is_zeros || has_segment || RARE.contains(&it.mnemonic()))
}

impl Thread {
    /// Makes the instructions fault in a private mapping of `file` that starts at `offset`.
    pub(crate) fn trap_instructions(
        &self,
        file: &File,
        offset: u64,
        mapped: Range<u64>,
    ) -> Result<()> {
        let is_host = self.process.tracer.profile() == Cpu::Host;
        for patch in patches_of(file)?.iter() {
            let address = mapped.start.wrapping_add(patch.offset.wrapping_sub(offset));
            let stays = is_host && matches!(patch.mnemonic, Cpuid | Xgetbv);
            if mapped.contains(&address) && !stays {
                self.replace_code(address, patch.byte)?;
            }
        }
        Ok(())
    }

    /// Emulates the next instruction if the tracer traps it deliberately. Otherwise returns
    /// `fault`.
    pub(crate) fn emulate_instruction(&mut self, fault: Stop) -> Option<Stop> {
        let Some(next) = self.decode(self.registers.rip) else {
            return Some(fault);
        };
        let tracer = &self.process.tracer;
        let r = &mut self.registers;
        match (next.mnemonic(), next.op0_register().full_register()) {
            (Clts, _) => {
                let result = tracer.profile().cpuid(r.rax as u32, r.rcx as u32);
                [r.rax, r.rbx, r.rcx, r.rdx] = result.map(u64::from);
            }
            (Xsetbv, _) => {
                r.rax = XSAVE_COMPONENTS.into();
                r.rdx = 0;
            }
            (Rdtsc | Rdtscp, _) => {
                let now_ns = tracer.read_clock();
                r.rax = now_ns & 0xffff_ffff;
                r.rdx = now_ns >> 32;
                if next.mnemonic() == Rdtscp {
                    r.rcx = 0;
                }
            }
            // The first operand of `ud1` is what remains of the original opcode.
            (Ud1, Register::RSI | Register::RDI) if next.op1_register().is_gpr() => {
                let is_rdpid = next.has_rep_prefix();
                let value = if is_rdpid { 0 } else { self.generate_random() };
                self.set_register(next.op1_register(), value);
            }
            _ => return Some(fault),
        }
        self.registers.rip = next.next_ip();
        self.is_modified = true;
        if matches!(next.mnemonic(), Rdtsc | Rdtscp) {
            return Some(Stop::ReadTimestampCounter);
        }
        self.emulations += 1;
        let stops = self.emulations.is_multiple_of(EMULATIONS_PER_STOP);
        stops.then_some(Stop::Emulating)
    }

    /// Returns the next value of `rdrand`, and sets the flags that report success.
    fn generate_random(&mut self) -> u64 {
        const CARRY_FLAG: u64 = 1;
        const ARITHMETIC_FLAGS: u64 = 0x8d5;
        self.registers.eflags = self.registers.eflags & !ARITHMETIC_FLAGS | CARRY_FLAG;
        let state = &self.process.tracer.rdrand;
        state.set(hash(state.get()));
        state.get()
    }

    fn set_register(&mut self, register: Register, value: u64) {
        let r = &mut self.registers;
        #[rustfmt::skip]
        let registers = [
            &mut r.rax, &mut r.rcx, &mut r.rdx, &mut r.rbx, &mut r.rsp, &mut r.rbp, &mut r.rsi, &mut r.rdi,
            &mut r.r8, &mut r.r9, &mut r.r10, &mut r.r11, &mut r.r12, &mut r.r13, &mut r.r14, &mut r.r15,
        ];
        let target = &mut *registers[register.number()];
        *target = match register.size() {
            2 => *target & !0xffff | value & 0xffff,
            4 => value & 0xffff_ffff,
            _ => value,
        };
    }
}
