//! The subcommand `run`, which saves a command line as a system file with a `[test]`, and sweeps it.

use crate::commands::system::Executables;
use crate::spec::file::Test;
use crate::spec::start_time::coming_midnight;
use anyhow::anyhow;
use gamekeeper_linux::inputs::hash_text;
use gamekeeper_reports::output;
use gamekeeper_reports::results::Seeds;
use gamekeeper_runner::cli::{BatchArgs, parse_seeds, report_batch};
use gamekeeper_runner::scenario::quoted;
use gamekeeper_runner::sweep::sweep;
use nix::unistd::{AccessFlags, access};
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// The variables that a command gets without `--env`. They say where tools and their caches are.
const KEPT_VARIABLES: [&str; 12] = [
    "PATH",
    "HOME",
    "XDG_CACHE_HOME",
    "CARGO_HOME",
    "CARGO_TARGET_DIR",
    "RUSTUP_HOME",
    "RUSTUP_TOOLCHAIN",
    "GOCACHE",
    "GOMODCACHE",
    "GOPATH",
    "GOROOT",
    "JAVA_HOME",
];

#[derive(clap::Args)]
pub struct Arguments {
    /// Run these seeds, each of which is one schedule. The open range 0.. needs --budget, --minutes
    /// or --stop-at-first.
    #[arg(long, value_name = "A..[B]", value_parser = parse_seeds, default_value = "0..50")]
    seeds: Seeds,
    /// Pass this environment variable, in addition to PATH, HOME and the directories of build tools.
    /// Its value is saved with the runs.
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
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
    /// The program and its arguments.
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<String>,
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
        let mut options = self.batch.prepare(String::new(), self.seeds)?;
        let path = save(&options.out, &text)
            .map_err(|error| anyhow!("{}: {error}; choose another --out", options.out.display()))?;
        let system = Executables::open(&path).map_err(anyhow::Error::msg)?;
        options.command = self.batch.sweep_command(&system, self.seeds);
        report_batch(&system, &self.batch, sweep(&system, &options)?)
    }

    fn test(&self) -> Result<Test, String> {
        let kept = KEPT_VARIABLES
            .iter()
            .filter_map(|name| Some((name.to_string(), env::var(name).ok()?)));
        let mut variables = BTreeMap::from_iter(kept);
        for text in &self.env {
            let (name, value) = parse_variable(text)?;
            let is_identifier = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
                && !name.starts_with(|c: char| c.is_ascii_digit());
            if !is_identifier {
                return Err(format!(
                    "--env {name}: a shell drops such a name; run `env {name}=VALUE COMMAND`"
                ));
            }
            variables.insert(name.to_string(), value);
        }
        // `go test` would print the cached result of a native run. This variable is part of the
        // cache's key, and Go ignores a setting that it does not know.
        variables
            .entry("GODEBUG".into())
            .and_modify(|it| it.push(','))
            .or_default()
            .push_str("simexec=1");
        if let Some(search_path) = variables.get("PATH") {
            check_program(&self.command[0], search_path)?;
        }
        let directory =
            env::current_dir().map_err(|error| format!("the current directory: {error}"))?;
        let directory = directory
            .to_str()
            .ok_or("the path of the current directory is not UTF-8; rename it")?;
        let words = Vec::from_iter(self.command.iter().map(|word| quoted(word)));
        Ok(Test {
            command: format!("exec {}", words.join(" ")),
            directory: directory.into(),
            env: variables,
        })
    }
}

fn parse_variable(text: &str) -> Result<(&str, String), String> {
    match text.split_once('=') {
        Some(("", _)) => Err(format!("--env {text}: the name is empty; use NAME=VALUE")),
        Some((name, value)) => Ok((name, value.into())),
        None => env::var(text)
            .map(|value| (text, value))
            .map_err(|error| format!("--env {text}: {error}; export it, or use {text}=VALUE")),
    }
}

/// Rejects a mistyped program, which would otherwise look like a failing test.
fn check_program(program: &str, search_path: &str) -> Result<(), String> {
    let is_executable = |path: &Path| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    if program.contains('/') {
        if !is_executable(program.as_ref()) {
            return Err(format!(
                "`{program}` is not an executable file; build it first"
            ));
        }
    } else if !env::split_paths(search_path).any(|it| is_executable(&it.join(program))) {
        return Err(format!(
            "`{program}` is not on PATH; specify its path, such as ./{program}"
        ));
    }
    Ok(())
}

/// Returns the name of the saved system file whose SHA-256 is `hash`.
pub(super) fn file_name(hash: &str) -> String {
    format!("test-{hash:.12}.toml")
}

/// Saves a system file under its hash, because the runs of earlier commands still need theirs.
fn save(out: &Path, text: &str) -> io::Result<PathBuf> {
    let path = out.join(file_name(&hash_text(text)));
    output::create_dir(out)?;
    if !fs::read(&path).is_ok_and(|saved| saved == text.as_bytes()) {
        // Another shard must not read a partial file.
        let mut file = tempfile::NamedTempFile::new_in(out)?;
        file.write_all(text.as_bytes())?;
        file.persist(&path)?;
    }
    Ok(path)
}
