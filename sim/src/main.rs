//! The `sim` binary.

/// A run allocates about sixteen times per event, and is faster with mimalloc than with glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    gamekeeper_runner::build_info::set_commit(gamekeeper_version::working_tree!());
    gamekeeper_sim::Gamekeeper::default().main()
}
