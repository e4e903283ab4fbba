//! The `sim` binary; see `gamekeeper_runner::cli`.

fn main() -> std::process::ExitCode {
    gamekeeper_runner::cli::main(&gamekeeper_sim::Gamekeeper::default())
}
