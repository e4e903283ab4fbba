//! The subcommand `run`, which saves a command line as a system file with a `[test]`, and sweeps it.

use crate::commands::generated::{GeneratedFile, Invocation, current_directory};
use crate::spec::file::Test;
use crate::spec::start_time::coming_midnight;
use gamekeeper_reports::results::Seeds;
use gamekeeper_runner::cli::{BatchArgs, parse_seeds};
use gamekeeper_runner::scenario::quoted;
use serde::Serialize;
use std::num::NonZeroU32;

#[derive(clap::Args)]
pub struct Arguments {
    /// Run these seeds, each of which is one schedule. The open range 0.. needs --budget, --minutes
    /// or --stop-at-first.
    #[arg(long, value_name = "A..[B]", value_parser = parse_seeds, default_value = "0..50")]
    seeds: Seeds,
    /// End a run as unknown after this many system calls.
    #[arg(long, value_name = "N", default_value = "1000000")]
    syscall_limit: NonZeroU32,
    /// End a run as unknown after this much real CPU time.
    #[arg(long, value_name = "SECONDS", default_value = "60")]
    cpu_limit_s: NonZeroU32,
    /// Start the clock at this Unix time (default: the coming midnight, UTC).
    #[arg(long, value_name = "SECONDS")]
    start_time: Option<u32>,
    #[command(flatten)]
    batch: BatchArgs,
    #[command(flatten)]
    invocation: Invocation,
}

#[derive(Serialize)]
struct SystemFile {
    syscall_limit: NonZeroU32,
    cpu_limit_s: NonZeroU32,
    compute_limit_s: u16,
    start_time: u32,
    test: Test,
}

impl Arguments {
    /// Runs the command with each seed, and returns the exit code.
    pub fn run(&self) -> anyhow::Result<u8> {
        let file = SystemFile {
            syscall_limit: self.syscall_limit,
            cpu_limit_s: self.cpu_limit_s,
            // The rest of the budget is for finding out whether the thread only polls.
            compute_limit_s: self
                .cpu_limit_s
                .get()
                .div_ceil(6)
                .try_into()
                .unwrap_or(u16::MAX),
            start_time: self.start_time.unwrap_or_else(coming_midnight),
            test: self.test().map_err(anyhow::Error::msg)?,
        };
        let text = toml::to_string(&file).expect("a system file always serializes");
        GeneratedFile { stem: "test", text }.sweep(&self.batch, self.seeds, |_| {})
    }

    fn test(&self) -> Result<Test, String> {
        let mut variables = self.invocation.environment(&[])?;
        // `go test` would print the cached result of a native run. This variable is part of the
        // cache's key, and Go ignores a setting that it does not know.
        variables
            .entry("GODEBUG".into())
            .and_modify(|it| it.push(','))
            .or_default()
            .push_str("simexec=1");
        let words = Vec::from_iter(self.invocation.command.iter().map(|word| quoted(word)));
        Ok(Test {
            command: format!("exec {}", words.join(" ")),
            directory: current_directory()?,
            env: variables,
        })
    }
}
