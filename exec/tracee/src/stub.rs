//! The code and data that every traced process has at fixed addresses.
//!
//! They are the segments of an otherwise empty program, which is all that the real kernel executes.
//!
//! Most system calls of a server read a clock. The vDSO therefore jumps to code that reads the
//! virtual time from a page shared with the tracer, without a stop.

use crate::layout::{PAGE_BYTES, VDSO};
use crate::{READING_NS, Result, Tracer, errno_of};
use std::fs::File;
use std::io::Write;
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
/// Makes the `rsi` calls of the table at `rdi` with a single stop, or ends at the first error. An
/// entry has a number and six arguments.
pub(crate) const BATCH: Range<u64> = CODE + 0x180..CODE + 0x1c0;
const CODE_BYTES: usize = 0x1c0;
/// Space for the arguments of the tracer's system calls, up to [`CLOCK`].
pub(crate) const SCRATCH: u64 = CODE + 0x200;
/// The shared page, with the layout of [`crate::tracer::ClockPage`].
pub(crate) const CLOCK: u64 = CODE + 0x2000;
pub(crate) const END: u64 = CLOCK + PAGE_BYTES;

/// The system call with which [`libvoidstar`] passes the address and the length of a JSON event.
/// Linux has no such call. Unlike a write to a device, it works without a free descriptor.
pub const SYS_SDK_EVENT: u64 = 0x1000;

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
    ".org gamekeeper_stub + {batch}, 0xcc",
    "mov rsp, rdi; mov rbx, rsi",
    "2: pop rax; pop rdi; pop rsi; pop rdx; pop r10; pop r8; pop r9; syscall",
    "test rax, rax; js 3f; dec rbx; jnz 2b",
    "3: int3",
    ".org gamekeeper_stub + {bytes}",
    ".popsection",
    map_file = const MAP_FILE.start - CODE,
    map_file_end = const MAP_FILE.end - CODE,
    batch = const BATCH.start - CODE,
    scratch = const SCRATCH,
    open = const libc::SYS_open,
    mmap = const libc::SYS_mmap,
    close = const libc::SYS_close,
    clock = const CLOCK,
    step = const READING_NS,
    clock_gettime = const libc::SYS_clock_gettime,
    gettimeofday = const libc::SYS_gettimeofday,
    bytes = const CODE_BYTES,
);

std::arch::global_asm!(
    include_str!("empty.s"),
    include_str!("voidstar.s"),
    code = const CODE,
    vdso = const VDSO,
    clock_gettime = const CLOCK_GETTIME,
    gettimeofday = const GETTIMEOFDAY,
    time = const libc::SYS_time,
    getcpu = const libc::SYS_getcpu,
    getrandom = const libc::SYS_getrandom,
    report = const SYS_SDK_EVENT,
);

// SAFETY: the assembly above defines the symbols in read-only sections, and `.org` pads them to
// exactly these sizes.
unsafe extern "C" {
    safe static gamekeeper_empty: [u8; 0x2000];
    safe static gamekeeper_stub: [u8; CODE_BYTES];
    safe static gamekeeper_voidstar: [u8; 0x1070];
}

/// The machine code of [`SYSCALL`], [`MAP_FILE`] or [`BATCH`].
pub(crate) fn code_of(routine: Range<u64>) -> &'static [u8] {
    &gamekeeper_stub[(routine.start - CODE) as usize..(routine.end - CODE) as usize]
}

pub(crate) fn vdso() -> &'static [u8] {
    &gamekeeper_empty[PAGE_BYTES as usize..]
}

/// The contents of `libvoidstar.so`, the shared library that the Antithesis SDKs load.
pub fn libvoidstar() -> &'static [u8] {
    &gamekeeper_voidstar
}

/// Creates the executable file of the empty program.
pub(crate) fn create_empty_program() -> Result<File> {
    let mut bytes = [&gamekeeper_empty[..], &gamekeeper_stub].concat();
    bytes.resize(gamekeeper_empty.len() + (CLOCK - CODE) as usize, 0);
    let mut file = Tracer::memory_file()?;
    file.write_all(&bytes).map_err(errno_of)?;
    Ok(file)
}

/// A system call for [`BATCH`].
pub(crate) struct Call {
    pub(crate) number: i64,
    pub(crate) args: [u64; 6],
}

impl Call {
    pub(crate) fn map(
        pages: Range<u64>,
        protection: i32,
        flags: i32,
        fd: i32,
        offset: u64,
    ) -> Call {
        let len = pages.end - pages.start;
        let flags = (flags | libc::MAP_FIXED) as u64;
        Call {
            number: libc::SYS_mmap,
            args: [
                pages.start,
                len,
                protection as u64,
                flags,
                fd as u64,
                offset,
            ],
        }
    }

    pub(crate) fn map_zeros(pages: Range<u64>, protection: i32, flags: i32) -> Call {
        let flags = flags | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        Call::map(pages, protection, flags, -1, 0)
    }
}
