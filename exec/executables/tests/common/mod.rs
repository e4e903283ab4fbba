//! Helpers for the tests that run processes under ptrace.

use gamekeeper_executables::Executables;
use std::path::Path;

/// Opens a system file. Returns `None` if this machine forbids ptrace, so that the test is skipped.
///
/// # Panics
///
/// If ptrace is forbidden and the variable `CI` is set, because CI must run every test.
pub fn open(file: &Path) -> Option<Executables> {
    match Executables::open(file) {
        Err(reason) if reason.contains("needs ptrace") && std::env::var_os("CI").is_none() => {
            eprintln!("skipped: {reason}");
            None
        }
        opened => Some(opened.unwrap()),
    }
}
