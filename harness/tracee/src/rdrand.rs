//! Makes `rdrand` and `rdseed` deterministic on processors that cannot trap `cpuid`, where the two
//! instructions cannot be hidden. `std::random_device` of C++ uses them, for example.
//!
//! When code is mapped from a file, each of these instructions is changed to `ud1`, which has the
//! same length and faults. The tracer then emulates it. Code that is generated at run time is not
//! changed.

use crate::{Result, Thread, errno_of, hash};
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic::*};
use std::collections::btree_map::{BTreeMap, Entry};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::{Mutex, PoisonError};

const OPCODE: [u8; 2] = [0x0f, 0xc7];
const UD1: [u8; 2] = [0x0f, 0xb9];
/// The byte after the opcode has these bits set. Its lowest three bits select the register.
const MODRM: u8 = 0xf0;
/// The number of bytes that are decoded before a candidate opcode. A decoder that starts at an
/// arbitrary offset synchronises with the instruction boundaries within far fewer bytes.
const LEAD_BYTES: usize = 256;
/// The number of instructions after `rdrand` or `rdseed` within which the carry flag must be
/// tested.
const TEST_DISTANCE: usize = 5;

/// The device, inode and modification time of a file, and a range of its bytes.
type Part = [u64; 6];

/// Caches the results of [`find_opcodes`], because most processes map the same libraries.
static FOUND: Mutex<BTreeMap<Part, Vec<usize>>> = Mutex::new(BTreeMap::new());

/// Returns the offsets of the opcodes of `rdrand` and `rdseed`.
fn find_opcodes(code: &[u8]) -> Vec<usize> {
    let candidates = memchr::memmem::find_iter(code, &OPCODE);
    let has_register = |at: &usize| code.get(at + 2).is_some_and(|byte| *byte >= MODRM);
    let candidates = candidates.filter(has_register);
    candidates.filter(|at| is_instruction(code, *at)).collect()
}

/// True if the opcode at `at` is a real `rdrand` or `rdseed`, and not part of another instruction
/// or of data. Decoding from an earlier offset must yield this instruction, and one of the next few
/// instructions must test the carry flag, which reports success.
fn is_instruction(code: &[u8], at: usize) -> bool {
    let start = at.saturating_sub(LEAD_BYTES);
    let end = at as u64 + 3;
    let mut decoder = Decoder::with_ip(64, &code[start..], start as u64, DecoderOptions::NONE);
    let found = decoder.iter().find(|it| it.next_ip() >= end);
    let is_random =
        |it: Instruction| it.next_ip() == end && matches!(it.mnemonic(), Rdrand | Rdseed);
    let mut next = decoder
        .iter()
        .take(TEST_DISTANCE)
        .take_while(|it| !it.is_invalid());
    found.is_some_and(is_random)
        && next.any(|it| {
            matches!(
                it.mnemonic(),
                Jb | Jae | Setb | Setae | Cmovb | Cmovae | Adc | Sbb
            )
        })
}

impl Thread {
    /// Makes `rdrand` and `rdseed` fault in the executable of a new process. `random` is mixed into
    /// the values that they return.
    pub(crate) fn trap_rdrand_in_executable(&self, file: &File, random: [u8; 16]) -> Result<()> {
        let tracer = &self.process.tracer;
        tracer.rdrand.set(Some(hash((tracer.rdrand.get(), random))));
        let inode = file.metadata().map_err(errno_of)?.ino();
        for region in self.process.regions()? {
            if region.access == "r-xp" && region.inode == inode {
                self.trap_rdrand(file, region.offset, region.addresses)?;
            }
        }
        Ok(())
    }

    /// Makes `rdrand` and `rdseed` fault in a private mapping of `file` that starts at `offset`.
    pub(crate) fn trap_rdrand(&self, file: &File, offset: u64, mapped: Range<u64>) -> Result<()> {
        if self.process.tracer.rdrand.get().is_none() {
            return Ok(());
        }
        let status = file.metadata().map_err(errno_of)?;
        let len = (mapped.end - mapped.start).min(status.len().saturating_sub(offset));
        let [seconds, ns] = [status.mtime(), status.mtime_nsec()].map(|it| it as u64);
        let part = [status.dev(), status.ino(), seconds, ns, offset, len];
        let mut found = FOUND.lock().unwrap_or_else(PoisonError::into_inner);
        let opcodes = match found.entry(part) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let mut code = vec![0; len as usize];
                file.read_exact_at(&mut code, offset).map_err(errno_of)?;
                unknown.insert(find_opcodes(&code))
            }
        };
        for at in opcodes {
            self.replace_code(mapped.start + *at as u64 + 1, UD1[1])?;
        }
        Ok(())
    }

    /// Emulates the next instruction if it is a patched `rdrand` or `rdseed`. Returns `None`
    /// otherwise.
    pub(crate) fn emulate_rdrand(&mut self) -> Option<()> {
        const CARRY_FLAG: u64 = 1;
        const ARITHMETIC_FLAGS: u64 = 0x8d5;
        let r = &mut self.registers;
        let state = &self.process.tracer.rdrand;
        let value = hash(state.get()?);
        let code = (3..=5)
            .rev()
            .find_map(|len| self.process.read(r.rip, len).ok())?;
        let is_short = code[0] == 0x66;
        let rex = Some(code[usize::from(is_short)]).filter(|byte| byte & 0xf0 == 0x40);
        let prefixes = usize::from(is_short) + usize::from(rex.is_some());
        let modrm = code[prefixes..]
            .strip_prefix(&UD1)?
            .first()
            .filter(|it| **it >= MODRM)?;
        let (is_wide, extension) = rex.map_or((false, 0), |rex| (rex & 8 != 0, rex & 1));
        #[rustfmt::skip]
        let registers = [
            &mut r.rax, &mut r.rcx, &mut r.rdx, &mut r.rbx, &mut r.rsp, &mut r.rbp, &mut r.rsi, &mut r.rdi,
            &mut r.r8, &mut r.r9, &mut r.r10, &mut r.r11, &mut r.r12, &mut r.r13, &mut r.r14, &mut r.r15,
        ];
        let target = &mut *registers[usize::from(extension << 3 | modrm & 7)];
        *target = match (is_wide, is_short) {
            (true, _) => value,
            (false, true) => *target & !0xffff | value & 0xffff,
            (false, false) => value & 0xffff_ffff,
        };
        r.eflags = r.eflags & !ARITHMETIC_FLAGS | CARRY_FLAG;
        r.rip += prefixes as u64 + 3;
        state.set(Some(value));
        Some(())
    }
}
