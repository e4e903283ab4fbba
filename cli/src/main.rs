//! Entry point of `zkcli`.
//!
//! `zkcli record` and `zkcli proxy` exit with 0 when the recording is complete. They exit with 2
//! and print one line on standard error after a usage error, a write error, or if the cluster does
//! not respond. For the shell's exit codes see [`shell::run`].

use clap::Parser;
use gamekeeper_cli::arguments::{Arguments, Command, accept_single_dashes, parse_error_line};
use gamekeeper_cli::{proxy, record, shell};
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments = match Arguments::try_parse_from(accept_single_dashes(std::env::args_os())) {
        Ok(arguments) => arguments,
        Err(error) if !error.use_stderr() => {
            // If printing fails, there is no way to report the failure either.
            let _ = error.print();
            return ExitCode::SUCCESS;
        }
        Err(error) => return fail(&parse_error_line(&error.to_string())),
    };
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("cannot start threads: {error}")),
    };
    let outcome = match arguments.command {
        Some(Command::Proxy(arguments)) => {
            let done = runtime.block_on(proxy::run(arguments));
            done.map(|done| done.to_string())
        }
        Some(Command::Record(arguments)) => {
            let done = runtime.block_on(record::run(arguments));
            done.map(|done| done.to_string())
        }
        Some(Command::Shell(command)) => return shell::run(&runtime, arguments.shell, &command),
        None => return shell::run(&runtime, arguments.shell, &[]),
    };
    match outcome {
        Ok(message) => {
            println!("{message}");
            ExitCode::SUCCESS
        }
        Err(error) => fail(&error),
    }
}

fn fail(message: &str) -> ExitCode {
    eprintln!("zkcli: {message}");
    ExitCode::from(2)
}
