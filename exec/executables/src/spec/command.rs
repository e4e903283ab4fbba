//! A command of a system file.

use gamekeeper_runner::scenario::quoted;
use serde::Deserialize;

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(untagged, expecting = "expected a string, or an array of strings")]
pub enum Command {
    /// A script for `/bin/sh`.
    Shell(String),
    /// A program, which is looked up in `PATH`, and its arguments.
    Exec(Vec<String>),
}

impl Command {
    pub fn texts(&self) -> &[String] {
        match self {
            Command::Shell(script) => std::slice::from_ref(script),
            Command::Exec(words) => words,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.texts().first().is_none_or(|it| it.trim().is_empty())
    }

    pub fn map(&self, change: impl Fn(&String) -> String) -> Command {
        match self {
            Command::Shell(script) => Command::Shell(change(script)),
            Command::Exec(words) => Command::Exec(words.iter().map(change).collect()),
        }
    }

    pub fn program(&self) -> &str {
        match self {
            Command::Shell(_) => "/bin/sh",
            Command::Exec(words) => words.first().map_or("", String::as_str),
        }
    }

    /// The arguments of the process, starting with its name.
    pub fn args(&self) -> Vec<String> {
        match self {
            Command::Shell(script) => vec!["sh".into(), "-c".into(), script.clone()],
            Command::Exec(words) => words.clone(),
        }
    }

    /// Returns an equivalent shell script.
    pub fn to_script(&self) -> String {
        match self {
            Command::Shell(script) => script.clone(),
            Command::Exec(words) => Vec::from_iter(words.iter().map(|it| quoted(it))).join(" "),
        }
    }
}
