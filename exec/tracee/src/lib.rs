//! Runs real processes under ptrace and seccomp, so that a simulator can handle their system calls.
//!
//! A [`Tracer`] starts programs. Every [`Thread`] of every [`Process`] is stopped, except during
//! [`Thread::resume`], which runs one thread until its next system call. The caller then supplies
//! the result.
//!
//! # Confinement
//!
//! A seccomp filter is installed before the program's first instruction. The real kernel executes
//! only three kinds of calls:
//!
//! 1. calls that affect only the private memory of the process, which the filter allows;
//! 2. calls on the process's memory mappings that the caller permits with [`Thread::execute`];
//! 3. calls that this crate makes on behalf of the process, whose arguments the process does not
//!    control. The only files that they open are files that the caller has open.
//!
//! This prevents accidents. It is not a security boundary against a hostile process.
//!
//! # Determinism
//!
//! The real kernel only starts an empty program. This crate loads the executable, chooses the
//! addresses, supplies a vDSO that reads the caller's clock, and emulates `cpuid`, `rdtsc` and
//! `rdrand`, so that a process behaves the same on other machines.
//!
//! This is the only crate of the workspace with `unsafe` code. It is empty on platforms other than
//! x86-64 Linux.

#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

mod breakpoints;
mod cpu;
mod debug;
mod declared;
mod elf;
mod frame;
mod instructions;
mod launch;
mod layout;
mod load;
mod loader;
mod process;
mod sites;
mod source_lines;
mod spawn;
mod spin;
mod stack;
mod steps;
mod stub;
mod symbols;
mod thread;
mod tracer;

pub use breakpoints::Operand;
pub use cpu::Cpu;
pub use debug::{Debugger, RegisterFile, Traps, WATCHPOINTS_MAX, Watchpoint};
pub use declared::DeclaredLoop;
pub use launch::raise_limits;
pub use layout::{MappedFile, STACK};
pub use load::Load;
pub use loader::Executable;
pub use process::{Process, Region};
pub use sites::Site;
pub use spawn::Program;
pub use spin::CountingLoop;
pub use stack::Location;
pub use stub::{SYS_SDK_EVENT, libvoidstar};
pub use symbols::{Function, Symbols};
pub use thread::{CloneRequest, Handler, MapRequest, Stop, Thread};
pub use tracer::{Limits, READING_NS, READINGS_PER_STOP, Tracer};

use nix::errno::Errno;
use std::hash::{DefaultHasher, Hash, Hasher};

pub type Result<T> = std::result::Result<T, Errno>;

/// The bytes of a `siginfo_t`.
pub type SignalInfo = [u8; 128];

fn errno_of(error: std::io::Error) -> Errno {
    error.raw_os_error().map_or(Errno::EIO, Errno::from_raw)
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
