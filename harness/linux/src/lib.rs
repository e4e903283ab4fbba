//! A deterministic model of Linux, on which unmodified x86-64 programs run as real processes.
//!
//! The crate is empty on platforms other than x86-64 Linux.

#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

pub mod disk;
pub mod dns;
pub mod hooks;
pub mod inputs;
pub mod kernel;
pub mod machine;
pub mod schedule;
pub mod source;
pub mod stalls;
pub mod vfs;
