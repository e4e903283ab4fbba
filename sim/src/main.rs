//! The `sim` binary.

fn main() -> std::process::ExitCode {
    gamekeeper_sim::Gamekeeper::default().main()
}
