//! The `sim-exec` binary; see `gamekeeper_runner::cli`.

use std::process::ExitCode;

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
fn main() -> ExitCode {
    gamekeeper_runner::build_info::set_commit(gamekeeper_version::working_tree!());
    gamekeeper_executables::main()
}

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
fn main() -> ExitCode {
    eprintln!("sim-exec: running executables needs Linux on x86-64");
    ExitCode::from(2)
}
