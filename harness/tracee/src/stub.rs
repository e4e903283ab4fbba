//! The code and data that every traced process has at fixed addresses.
//!
//! Most system calls of a server read a clock. The vDSO is therefore redirected to code that reads
//! the virtual time from a page shared with the tracer, without a stop.

use crate::{Process, Result};
use nix::errno::Errno;
use std::ops::Range;

/// The lowest address that Linux lets a process map by default. No executable is linked there.
pub(crate) const CODE: u64 = 0x1_0000;
/// `syscall; int3`, with which the tracer makes a system call on behalf of the process.
pub(crate) const SYSCALL: Range<u64> = CODE..CODE + 3;
/// Opens the file whose path is at [`SCRATCH`], maps it and closes it, all with a single stop. The
/// arguments are those of `mmap`, with the flags of `open` in place of the descriptor.
pub(crate) const MAP_FILE: Range<u64> = CODE + 0x10..CODE + 0x60;
const CLOCK_GETTIME: u64 = CODE + 0x80;
const GETTIMEOFDAY: u64 = CODE + 0x100;
const CODE_BYTES: usize = 0x180;
/// Space for the arguments of the tracer's system calls, up to [`CLOCK`].
pub(crate) const SCRATCH: u64 = CODE + 0x200;
/// The shared page, with the layout of [`crate::tracer::ClockPage`].
pub(crate) const CLOCK: u64 = CODE + 0x2000;

/// Each read advances the clock by this much, so that consecutive reads differ.
const NS_PER_READ: u64 = 25;

std::arch::global_asm!(
    ".pushsection .rodata.gamekeeper_stub, \"a\"",
    ".globl gamekeeper_stub",
    ".hidden gamekeeper_stub",
    ".p2align 7",
    "gamekeeper_stub:",
    "syscall; int3",
    ".org gamekeeper_stub + {map_file}, 0xcc",
    "mov r12, rdi; mov r13, rsi; mov edi, {scratch}; mov rsi, r8; mov eax, {open}; syscall",
    "test rax, rax; js 2f",
    "mov r8, rax; mov rdi, r12; mov rsi, r13; mov eax, {mmap}; syscall",
    "mov r12, rax; mov rdi, r8; mov eax, {close}; syscall; mov rax, r12",
    "2: int3",
    ".org gamekeeper_stub + {map_file_end}, 0xcc",
    // clock_gettime(edi, rsi). The CPU-time clocks 2 and 3, and clocks above 7, need the kernel.
    ".p2align 7",
    "mov ecx, {clock}; dec qword ptr [rcx]; js 4f",
    "cmp edi, 7; ja 4f; cmp edi, 2; je 4f; cmp edi, 3; je 4f",
    "add qword ptr [rcx + 8], {step}; mov rax, [rcx + 8]",
    "test edi, edi; jz 2f; cmp edi, 5; jne 3f",
    "2: add rax, [rcx + 16]",
    "3: xor edx, edx; mov ecx, 1000000000; div rcx",
    "mov [rsi], rax; mov [rsi + 8], rdx; xor eax, eax; ret",
    "4: mov eax, {clock_gettime}; syscall; ret",
    // gettimeofday(rdi, rsi)
    ".p2align 7",
    "mov ecx, {clock}; dec qword ptr [rcx]; js 4f",
    "test rdi, rdi; jz 4f; test rsi, rsi; jnz 4f",
    "add qword ptr [rcx + 8], {step}; mov rax, [rcx + 8]; add rax, [rcx + 16]",
    "xor edx, edx; mov ecx, 1000; div rcx; xor edx, edx; mov ecx, 1000000; div rcx",
    "mov [rdi], rax; mov [rdi + 8], rdx; xor eax, eax; ret",
    "4: mov eax, {gettimeofday}; syscall; ret",
    ".org gamekeeper_stub + {bytes}",
    ".popsection",
    map_file = const MAP_FILE.start - CODE,
    map_file_end = const MAP_FILE.end - CODE,
    scratch = const SCRATCH,
    open = const libc::SYS_open,
    mmap = const libc::SYS_mmap,
    close = const libc::SYS_close,
    clock = const CLOCK,
    step = const NS_PER_READ,
    clock_gettime = const libc::SYS_clock_gettime,
    gettimeofday = const libc::SYS_gettimeofday,
    bytes = const CODE_BYTES,
);

// SAFETY: the assembly above defines the symbol in a read-only section, and `.org` pads it to
// exactly this size.
unsafe extern "C" {
    safe static gamekeeper_stub: [u8; CODE_BYTES];
}

/// The machine code that belongs at [`CODE`].
pub(crate) fn code() -> &'static [u8] {
    &gamekeeper_stub
}

/// The machine code of [`SYSCALL`] or [`MAP_FILE`].
pub(crate) fn code_of(routine: Range<u64>) -> &'static [u8] {
    &code()[(routine.start - CODE) as usize..(routine.end - CODE) as usize]
}

/// Returns the addresses of the vDSO functions of a process, each with the eight bytes of code
/// that replace its beginning.
pub(crate) fn vdso_patches(process: &Process, base: u64) -> Result<Vec<(u64, u64)>> {
    // mov eax, TARGET; jmp rax
    let jump = |target: u64| 0xcce0_ff00_0000_0000 | target << 8 | 0xb8;
    // mov eax, NUMBER; syscall; ret
    let call = |number: i64| 0xc305_0f00_0000_0000 | (number as u64) << 8 | 0xb8;
    let replacement = |name: &[u8]| match name {
        b"__vdso_clock_gettime" => Some(jump(CLOCK_GETTIME)),
        b"__vdso_gettimeofday" => Some(jump(GETTIMEOFDAY)),
        b"__vdso_time" => Some(call(libc::SYS_time)),
        b"__vdso_getcpu" => Some(call(libc::SYS_getcpu)),
        b"__vdso_clock_getres" => Some(call(libc::SYS_clock_getres)),
        // mov rax, -ENOSYS; ret. The C library then uses the system call.
        b"__vdso_getrandom" => Some(0xc3ff_ffff_dac0_c748),
        _ => None,
    };
    let symbols = dynamic_symbols(process, base)?.into_iter();
    let patches = symbols.filter_map(|(name, at)| Some((base + at, replacement(&name)?)));
    Ok(patches.collect())
}

/// Reads the names and values in the dynamic symbol table of the ELF image at `base`.
fn dynamic_symbols(process: &Process, base: u64) -> Result<Vec<(Vec<u8>, u64)>> {
    const SECTION_BYTES: usize = 64;
    const SYMBOL_BYTES: usize = 24;
    const SHT_DYNSYM: u64 = 11;
    let field = |bytes: &[u8], at: usize, len: usize| {
        (bytes[at..at + len].iter().rev()).fold(0, |value, byte| value << 8 | u64::from(*byte))
    };
    let header = process.read(base, 64)?;
    let count = field(&header, 60, 2) as usize;
    let table = process.read(base + field(&header, 40, 8), count * SECTION_BYTES)?;
    let sections: Vec<&[u8]> = table.chunks(SECTION_BYTES).collect();
    let contents = |of: &[u8]| process.read(base + field(of, 24, 8), field(of, 32, 8) as usize);
    let symbols = sections.iter().find(|it| field(it, 4, 4) == SHT_DYNSYM);
    let symbols = symbols.ok_or(Errno::ENOEXEC)?;
    let names = contents(sections[field(symbols, 40, 4) as usize])?;
    let parse = |symbol: &[u8]| {
        let name = names[field(symbol, 0, 4) as usize..].iter().copied();
        let name = name.take_while(|byte| *byte != 0).collect();
        (name, field(symbol, 8, 8))
    };
    Ok(contents(symbols)?.chunks(SYMBOL_BYTES).map(parse).collect())
}
