//! The `sim` binary.

fn main() -> std::process::ExitCode {
    gamekeeper_runner::build_info::set_commit(gamekeeper_version::working_tree!());
    gamekeeper_sim::Gamekeeper::default().main()
}
