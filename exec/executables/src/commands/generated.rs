//! What the subcommands share that turn a command line into a system file, and sweep it.

use crate::commands::system::Executables;
use anyhow::anyhow;
use gamekeeper_linux::inputs::hash_text;
use gamekeeper_reports::output;
use gamekeeper_reports::results::Seeds;
use gamekeeper_runner::cli::{BatchArgs, report_batch};
use gamekeeper_runner::sweep::sweep;
use nix::unistd::{AccessFlags, access};
use std::collections::BTreeMap;
use std::io::{self, Write};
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

// The user's command, and what it inherits from this process. A doc comment would appear in `--help`.
#[derive(clap::Args)]
pub(super) struct Invocation {
    /// Pass this environment variable, in addition to PATH, HOME and the directories of build tools.
    /// Its value is saved with the runs.
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// The program and its arguments.
    #[arg(required = true, trailing_var_arg = true)]
    pub(super) command: Vec<String>,
}

impl Invocation {
    /// Returns the command's variables, which include those in `also_kept` that are set.
    ///
    /// # Errors
    ///
    /// If an `--env` is malformed, or the program cannot be found with these variables.
    pub(super) fn environment(
        &self,
        also_kept: &[&str],
    ) -> Result<BTreeMap<String, String>, String> {
        let kept = KEPT_VARIABLES
            .iter()
            .chain(also_kept)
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
        if let Some(search_path) = variables.get("PATH") {
            check_program(&self.command[0], search_path)?;
        }
        Ok(variables)
    }
}

pub(super) fn current_directory() -> Result<String, String> {
    let directory =
        env::current_dir().map_err(|error| format!("the current directory: {error}"))?;
    let text = directory.into_os_string().into_string();
    text.map_err(|_| "the path of the current directory is not UTF-8; rename it".into())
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
    if program.contains('/') {
        if !is_executable(program.as_ref()) {
            return Err(format!(
                "`{program}` is not an executable file; build it first"
            ));
        }
    } else if !env::split_paths(search_path)
        .any(|directory| is_executable(&directory.join(program)))
    {
        return Err(format!(
            "`{program}` is not on PATH; specify its path, such as ./{program}"
        ));
    }
    Ok(())
}

pub(super) fn is_executable(path: &Path) -> bool {
    path.is_file() && access(path, AccessFlags::X_OK).is_ok()
}

/// The text of a system file, and the word with which its name begins.
pub(super) struct GeneratedFile {
    pub(super) stem: &'static str,
    pub(super) text: String,
}

impl GeneratedFile {
    /// Saves the file in the output directory, sweeps it, and returns the exit code. `announce`
    /// receives the file's path before the first run.
    pub(super) fn sweep(
        &self,
        batch: &BatchArgs,
        seeds: Seeds,
        announce: impl FnOnce(&Path),
    ) -> anyhow::Result<u8> {
        let mut options = batch.prepare(String::new(), seeds)?;
        let path = self
            .save(&options.out)
            .map_err(|error| anyhow!("{}: {error}; choose another --out", options.out.display()))?;
        let system = Executables::open(&path).map_err(anyhow::Error::msg)?;
        announce(&path);
        options.command = batch.sweep_command(&system, seeds);
        report_batch(&system, batch, sweep(&system, &options)?)
    }

    /// Saves the file under its hash, because the runs of earlier commands still need theirs.
    fn save(&self, out: &Path) -> io::Result<PathBuf> {
        let path = out.join(format!(
            "{}{}",
            self.stem,
            name_suffix(&hash_text(&self.text))
        ));
        output::create_dir(out)?;
        if !fs::read(&path).is_ok_and(|saved| saved == self.text.as_bytes()) {
            // Another shard must not read a partial file.
            let mut file = tempfile::NamedTempFile::new_in(out)?;
            file.write_all(self.text.as_bytes())?;
            file.persist(&path)?;
        }
        Ok(path)
    }
}

/// Returns the end of the name of the generated file whose SHA-256 is `hash`.
pub(super) fn name_suffix(hash: &str) -> String {
    format!("-{hash:.12}.toml")
}
