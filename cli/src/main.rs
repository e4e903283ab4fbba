//! Entry point of `zkcli`.
//!
//! `zkcli record` and `zkcli proxy` exit with 0 when the recording is complete. If there is a usage
//! error or a write error, or the cluster does not respond, they print one line on standard error
//! and exit with 2. For the shell's exit codes see [`shell::run`].

use clap::Parser;
use gamekeeper_cli::arguments::{Arguments, Command, accept_single_dashes, parse_error_line};
use gamekeeper_cli::{console, proxy, record, shell};
use std::fmt::Display;
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments = match Arguments::try_parse_from(accept_single_dashes(std::env::args_os())) {
        Ok(arguments) => arguments,
        Err(error) if !error.use_stderr() => {
            return finish(console::check_output(error.print()).map_err(anyhow::Error::msg));
        }
        Err(error) => return fail(&parse_error_line(&error.to_string())),
    };
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("cannot start threads: {error}")),
    };
    let print =
        |summary: &dyn Display| console::print(format!("{summary}\n")).map_err(anyhow::Error::msg);
    let code = match arguments.command {
        Some(Command::Proxy(arguments)) => {
            let done = runtime.block_on(proxy::run(arguments));
            finish(done.and_then(|summary| print(&summary)))
        }
        Some(Command::Record(arguments)) => {
            let done = runtime.block_on(record::run(arguments));
            finish(done.and_then(|summary| print(&summary)))
        }
        Some(Command::Shell(command)) => shell::run(&runtime, arguments.shell, &command),
        None => shell::run(&runtime, arguments.shell, &[]),
    };
    // Do not wait for a name lookup that has timed out.
    runtime.shutdown_background();
    code
}

fn finish(done: anyhow::Result<()>) -> ExitCode {
    done.map_or_else(|error| fail(&format!("{error:#}")), |()| ExitCode::SUCCESS)
}

fn fail(message: &str) -> ExitCode {
    console::print_error(&format!("zkcli: {message}"));
    ExitCode::from(2)
}
