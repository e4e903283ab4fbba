//! Loads a program in place of the real kernel, which would take the interpreter from the real root
//! directory, and would describe the real machine on the stack.

use crate::elf::{Headers, Segment};
use crate::frame::SIGNAL_STACK_BYTES_MIN;
use crate::layout::{EXECUTABLE, PAGE_BYTES, RESERVED, STACK, VDSO};
use crate::stub::{self, Call};
use crate::{Cpu, MappedFile, Program, Result, Thread};
use nix::errno::Errno;
use std::ops::Range;

/// As on Linux, the arguments and the environment may fill a quarter of the stack.
const ARGUMENT_BYTES_MAX: usize = (STACK.end - STACK.start) as usize / 4;

/// An executable or its interpreter, with valid headers.
pub struct Executable {
    pub(crate) source: MappedFile,
    pub(crate) headers: Headers,
}

impl Executable {
    /// Reads the headers. Fails with `ENOEXEC` unless the file is an x86-64 ELF executable.
    pub fn read(source: MappedFile) -> Result<Executable> {
        let headers = Headers::read(&source.file).ok_or(Errno::ENOEXEC)?;
        Ok(Executable { source, headers })
    }

    /// The path of the dynamic loader, unless the executable is static.
    pub fn interpreter(&self) -> Option<&[u8]> {
        self.headers.interpreter.as_deref()
    }
}

/// An executable whose address has been chosen.
pub(crate) struct Placed<'a> {
    executable: &'a Executable,
    /// The wrapping difference between real addresses and those of the linker.
    bias: u64,
}

impl<'a> Placed<'a> {
    pub(crate) fn program(executable: &'a Executable) -> Result<Self> {
        Placed::near(executable, EXECUTABLE)
    }

    pub(crate) fn interpreter(executable: &'a Executable) -> Result<Self> {
        let span = &executable.headers.span;
        Placed::near(executable, RESERVED.start - (span.end - span.start))
    }

    fn near(executable: &'a Executable, address: u64) -> Result<Self> {
        let Headers {
            span,
            alignment,
            is_relocatable,
            ..
        } = &executable.headers;
        let start = if *is_relocatable {
            address - address % alignment
        } else {
            span.start
        };
        let end = start + (span.end - span.start);
        if start < stub::END || end > RESERVED.start || (start..end).contains(&VDSO) {
            return Err(Errno::EADDRINUSE);
        }
        let bias = start.wrapping_sub(span.start);
        Ok(Placed { executable, bias })
    }

    pub(crate) fn entry(&self) -> u64 {
        self.bias.wrapping_add(self.executable.headers.entry)
    }

    /// The pages with the first `len` bytes of a segment.
    fn pages(&self, segment: &Segment, len: u64) -> Range<u64> {
        let start = self.bias.wrapping_add(segment.address);
        let first = start - start % PAGE_BYTES;
        if len == 0 {
            first..first
        } else {
            first..(start + len).next_multiple_of(PAGE_BYTES)
        }
    }

    /// Returns the calls that map the segments from the real descriptor `fd`.
    pub(crate) fn calls(&self, fd: i32) -> Vec<Call> {
        let mut calls = Vec::new();
        for segment in &self.executable.headers.segments {
            let data = self.pages(segment, segment.file_bytes);
            let zeros = data.end..self.pages(segment, segment.memory_bytes).end;
            if !data.is_empty() {
                let offset = segment.offset - segment.offset % PAGE_BYTES;
                calls.push(Call::map(
                    data,
                    segment.protection,
                    libc::MAP_PRIVATE,
                    fd,
                    offset,
                ));
            }
            if !zeros.is_empty() {
                calls.push(Call::map_zeros(zeros, segment.protection, 0));
            }
        }
        calls
    }

    /// Completes the segments after [`Placed::calls`]. Fails with `ENOEXEC` if the file is truncated.
    pub(crate) fn finish(&self, thread: &Thread) -> Result<()> {
        let Executable { source, headers } = self.executable;
        for segment in headers.segments.iter().filter(|it| it.file_bytes > 0) {
            let data = self.pages(segment, segment.file_bytes);
            thread
                .process
                .files
                .borrow_mut()
                .set(data.start, data.end - data.start, Some(source));
            if segment.memory_bytes > segment.file_bytes
                && segment.protection & libc::PROT_WRITE != 0
            {
                let end = self.bias.wrapping_add(segment.address) + segment.file_bytes;
                let zeros = vec![0; (data.end - end) as usize];
                thread.process.write(end, &zeros).or(Err(Errno::ENOEXEC))?;
            }
            if segment.protection & libc::PROT_EXEC != 0 {
                let offset = segment.offset - segment.offset % PAGE_BYTES;
                thread.trap_instructions(&source.file, offset, data)?;
            }
        }
        Ok(())
    }
}

/// What a process was started with. The real `/proc` only knows the empty program.
pub(crate) struct Origin {
    pub(crate) executable: MappedFile,
    pub(crate) auxiliary_vector: Vec<u8>,
    /// The addresses of the environment's strings.
    pub(crate) environment: Range<u64>,
    pub(crate) stack_pointer: u64,
}

/// Lays out the initial stack as Linux does, and returns it with its bytes from the stack pointer
/// on. Fails with `E2BIG`.
pub(crate) fn build_stack(
    program: &Program<'_>,
    main: &Placed<'_>,
    interpreter: Option<&Placed<'_>>,
    cpu: Cpu,
) -> Result<(Origin, Vec<u8>)> {
    let no_name = [Vec::new()];
    let args = if program.args.is_empty() {
        &no_name
    } else {
        program.args
    };
    let mut strings = vec![&program.random[..], b"x86_64"];
    strings.extend(args.iter().chain(program.env).map(Vec::as_slice));
    strings.push(program.path);
    let text = strings.join(&0);
    if text.len() + 8 * strings.len() > ARGUMENT_BYTES_MAX {
        return Err(Errno::E2BIG);
    }
    // The last string's terminator and a null word end the stack.
    let text_start = STACK.end - 9 - text.len() as u64;
    let mut addresses = Vec::new();
    let mut next = text_start;
    for string in strings {
        addresses.push(next);
        next += string.len() as u64 + 1;
    }
    let [random, platform, ref lists @ .., path] = addresses[..] else {
        unreachable!("three strings are always present")
    };
    let (argv, envp) = lists.split_at(args.len());
    let headers = &main.executable.headers;
    let user = program.user.into();
    let vector = [
        [libc::AT_SYSINFO_EHDR, VDSO],
        [libc::AT_MINSIGSTKSZ, SIGNAL_STACK_BYTES_MIN],
        [libc::AT_HWCAP, cpu.capabilities()],
        [libc::AT_PAGESZ, PAGE_BYTES],
        [libc::AT_CLKTCK, 100],
        [libc::AT_PHDR, main.bias.wrapping_add(headers.table)],
        [libc::AT_PHENT, size_of::<libc::Elf64_Phdr>() as u64],
        [libc::AT_PHNUM, headers.count],
        [libc::AT_BASE, interpreter.map_or(0, |it| it.bias)],
        [libc::AT_FLAGS, 0],
        [libc::AT_ENTRY, main.entry()],
        [libc::AT_UID, user],
        [libc::AT_EUID, user],
        [libc::AT_GID, program.group.into()],
        [libc::AT_EGID, program.group.into()],
        [libc::AT_SECURE, 0],
        [libc::AT_RANDOM, random],
        [libc::AT_HWCAP2, 0],
        [libc::AT_EXECFN, path],
        [libc::AT_PLATFORM, platform],
        [libc::AT_NULL, 0],
    ];
    let vector = vector.as_flattened();
    let mut bytes = bytes_of(&[&[argv.len() as u64], argv, &[0], envp, &[0], vector].concat());
    let stack_pointer = (text_start - bytes.len() as u64) & !15;
    bytes.resize((text_start - stack_pointer) as usize, 0);
    bytes.extend(text);
    let origin = Origin {
        executable: main.executable.source.clone(),
        auxiliary_vector: bytes_of(vector),
        environment: *envp.first().unwrap_or(&path)..path,
        stack_pointer,
    };
    Ok((origin, bytes))
}

pub(crate) fn bytes_of(words: &[u64]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}
