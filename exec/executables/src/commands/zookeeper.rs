//! The subcommand `zookeeper`, which saves an application's command line as a system file with an
//! ensemble, and sweeps it.

use crate::commands::generated::{GeneratedFile, Invocation, current_directory, is_executable};
use crate::spec::system::SERVERS_MAX;
use clap::builder::PossibleValuesParser;
use clap::value_parser;
use gamekeeper_linearizability::formats::ModelName;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::results::Seeds;
use gamekeeper_runner::cli::{BatchArgs, parse_seeds};
use std::env;
use std::path::{self, Path};
use strum::VariantNames;
use toml::Value;

const SERVER_BINARY: &str = "gamekeeper";
const ENSEMBLE_SIZE: usize = 3;
const CONNECT_STRING: &str = "s1:2181,s2:2181,s3:2181";
/// The variables that select an interpreter or its libraries.
const INTERPRETER_VARIABLES: [&str; 8] = [
    "CLASSPATH",
    "GEM_HOME",
    "GEM_PATH",
    "LD_LIBRARY_PATH",
    "NODE_PATH",
    "PYENV_VERSION",
    "PYTHONPATH",
    "VIRTUAL_ENV",
];
/// A session expires up to a tick late, which must still be early in the shortest pause.
const TICKS_PER_SESSION: u32 = 8;
const SESSIONS_PER_FAULT_PHASE: u32 = 4;
const FAULTS_MS_MIN: u32 = 16_000;
/// The time for the recovery, once the sessions of killed copies have expired.
const RECOVERY_MS: u32 = 60_000;

#[derive(clap::Args)]
pub struct Arguments {
    /// Run this many copies of the command, each on its own machine.
    #[arg(long, value_name = "N", default_value = "2", value_parser = value_parser!(u8).range(1..=(SERVERS_MAX - ENSEMBLE_SIZE) as i64))]
    count: u8,
    /// Cap sessions at this timeout, which pauses and partitions outlast.
    #[arg(long, value_name = "MS", default_value = "4000", value_parser = value_parser!(u32).range(500..=600_000))]
    session_timeout_ms: u32,
    /// Check the printed operations against this model (default: inferred from the operations).
    #[arg(long, value_parser = models())]
    model: Option<String>,
    /// Run these seeds. The open range 0.. needs --budget, --minutes or --stop-at-first.
    #[arg(long, value_name = "A..[B]", value_parser = parse_seeds, default_value = "0..20")]
    seeds: Seeds,
    #[command(flatten)]
    batch: BatchArgs,
    #[command(flatten)]
    invocation: Invocation,
}

/// Accepts the models that need no further key or section in the system file.
fn models() -> PossibleValuesParser {
    let is_complete =
        |name: &&str| !matches!(name.parse(), Ok(ModelName::ListAppend | ModelName::Log));
    PossibleValuesParser::new(ModelName::VARIANTS.iter().copied().filter(is_complete))
}

impl Arguments {
    /// Runs the application with each seed, and returns the exit code.
    pub fn run(&self) -> anyhow::Result<u8> {
        let file = GeneratedFile {
            stem: "zookeeper",
            text: self.system_file().map_err(anyhow::Error::msg)?,
        };
        file.sweep(&self.batch, self.seeds, |path| {
            print_error(&format!("written    {}", path.display()));
        })
    }

    fn system_file(&self) -> Result<String, String> {
        let timeout_ms = self.session_timeout_ms;
        let model = self
            .model
            .iter()
            .map(|name| format!("model = \"{name}\"\n"));
        Ok(format!(
            include_str!("zookeeper.toml.in"),
            model = String::from_iter(model),
            server = Value::from(find_server()?),
            timeout_ms = timeout_ms,
            tick_ms = timeout_ms / TICKS_PER_SESSION,
            faults_ms = FAULTS_MS_MIN.max(SESSIONS_PER_FAULT_PHASE * timeout_ms),
            recovery_limit_ms = RECOVERY_MS + 2 * timeout_ms,
            count = self.count,
            application = self.application_keys()?,
        ))
    }

    /// Formats the keys that say what the copies run.
    fn application_keys(&self) -> Result<String, String> {
        let mut variables = self.invocation.environment(&INTERPRETER_VARIABLES)?;
        variables
            .entry("SIM_SERVERS".into())
            .or_insert(CONNECT_STRING.into());
        let mut keys = format!(
            "command = {}\ndirectory = {}\n",
            Value::from(self.invocation.command.clone()),
            Value::from(current_directory()?),
        );
        for (name, value) in variables {
            keys += &format!("env.{name} = {}\n", Value::from(value));
        }
        // Otherwise the simulator would replace the `{id}` in a script such as `print(f"{id}")`.
        if keys.contains('{') {
            keys += "placeholders = false\n";
        }
        Ok(keys)
    }
}

/// Returns the absolute path of the server's binary.
fn find_server() -> Result<String, String> {
    let own_path = env::current_exe().ok();
    let beside = own_path
        .as_deref()
        .and_then(Path::parent)
        .map(Path::to_path_buf);
    let search_path = env::var_os("PATH").unwrap_or_default();
    let server = beside
        .into_iter()
        .chain(env::split_paths(&search_path))
        .filter_map(|directory| path::absolute(directory.join(SERVER_BINARY)).ok())
        .find(|path| is_executable(path))
        .ok_or_else(|| {
            format!(
                "the server `{SERVER_BINARY}` is neither beside sim-exec nor on PATH; install the release's Debian \
                 package `gamekeeper`, copy the binary from its archive gamekeeper-{}-linux-x86_64.tar.gz, \
                 or in a checkout run `cargo build --release --bin gamekeeper --bin sim-exec`",
                env!("CARGO_PKG_VERSION")
            )
        })?;
    let text = server.into_os_string().into_string();
    text.map_err(|path| format!("the path {} is not UTF-8; move the server", path.display()))
}
