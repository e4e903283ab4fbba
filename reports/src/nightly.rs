//! The failure history of nightly runs: one JSON line per run, in a file that `merge
//! --history` reads and extends.
//!
//! The history records only when a failure first appeared. A failure is accepted only if a
//! maintainer adds its signature to the list of known failures.

use crate::rundir::Error;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NightlyRun {
    pub name: String,
    /// Whether every seed was run. If not, the absence of a failure does not show that it is fixed.
    pub complete: bool,
    /// The signatures of the run's failures.
    pub failures: Vec<String>,
}

/// The most recent streak of consecutive nightly runs in which a given failure occurred.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Streak {
    pub since: String,
    /// The first complete nightly run without the failure, or `None` if the streak has not ended.
    pub until: Option<String>,
}

impl Streak {
    /// Finds the most recent streak of the failure with this signature. Returns `None` if no
    /// nightly run had the failure.
    pub fn of(signature: &str, runs: &[NightlyRun]) -> Option<Streak> {
        let mut seen: Option<Streak> = None;
        for run in runs {
            let has = run.failures.iter().any(|failure| failure == signature);
            match &mut seen {
                Some(open) if open.until.is_none() => {
                    let is_gone = !has && run.complete;
                    open.until = is_gone.then(|| run.name.clone());
                }
                _ if has => {
                    let since = run.name.clone();
                    seen = Some(Streak { since, until: None });
                }
                _ => {}
            }
        }
        seen
    }
}

impl fmt::Display for Streak {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "since {}", self.since)?;
        match &self.until {
            Some(until) => write!(f, ", gone in {until}"),
            None => Ok(()),
        }
    }
}

/// Adds a nightly run to the file and returns the earlier runs. An existing entry with the same
/// name is replaced.
pub fn record(path: &Path, run: NightlyRun) -> Result<Vec<NightlyRun>, Error> {
    let file_error = |error| Error::file(path, error);
    let text = read_or_empty(path)?;
    let parse = |(at, line)| {
        serde_json::from_str(line).map_err(|_| Error::Line {
            path: path.to_path_buf(),
            line: at + 1,
            reason: "not written by `merge --history`; expected such a file, or a new one".into(),
        })
    };
    let lines = text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.is_empty());
    let runs: Result<Vec<NightlyRun>, Error> = lines.map(parse).collect();
    let mut runs = runs?;
    let is_same = |other: &NightlyRun| other.name == run.name;
    let at = runs.iter().position(is_same).unwrap_or(runs.len());
    let later = runs.split_off(at);
    let lines = runs.iter().chain([&run]).chain(later.iter().skip(1));
    let lines = lines.map(|run| {
        let line = serde_json::to_string(run).expect("a nightly run always serializes");
        line + "\n"
    });
    // Write and rename, so that an interrupted process leaves either the old file or the new one.
    let new = path.with_extension("new");
    crate::output::create_parents(path).map_err(file_error)?;
    fs::write(&new, lines.collect::<String>()).map_err(|error| Error::file(&new, error))?;
    fs::rename(&new, path).map_err(file_error)?;
    Ok(runs)
}

/// Reads the list of known failures: one signature per line, with `#` starting a comment line. A
/// missing file counts as an empty list.
pub fn listed(path: &Path) -> Result<Vec<String>, Error> {
    let text = read_or_empty(path)?;
    let lines = text.lines().map(str::trim);
    let signatures = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(signatures.map(str::to_string).collect())
}

fn read_or_empty(path: &Path) -> Result<String, Error> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        text => text.map_err(|error| Error::file(path, format!("{error}; expected a text file"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Directory;

    fn nightly_run(name: &str, complete: bool, failures: &[&str]) -> NightlyRun {
        NightlyRun {
            name: name.into(),
            complete,
            failures: failures.iter().map(|name| name.to_string()).collect(),
        }
    }

    #[test]
    fn failure_is_gone_after_a_complete_nightly_run_without_it() {
        let runs = [
            nightly_run("8", true, &["a", "b"]),
            nightly_run("9", true, &["b"]),
            nightly_run("10", false, &[]),
            nightly_run("11", true, &["a"]),
            nightly_run("12", true, &["a", "b"]),
        ];
        let seen = |signature, until| Streak::of(signature, &runs[..until]).map(|s| s.to_string());
        assert_eq!(seen("a", 3).unwrap(), "since 8, gone in 9");
        assert_eq!(seen("a", 5).unwrap(), "since 11");
        assert_eq!(seen("b", 3).unwrap(), "since 8");
        assert_eq!(seen("b", 4).unwrap(), "since 8, gone in 11");
        assert_eq!(seen("c", 5), None);
    }

    #[test]
    fn nightly_run_keeps_its_position_when_merged_again() {
        let dir = Directory::new();
        let path = dir.path().join("new directory/nights.jsonl");
        let record =
            |name, failures: &[&str]| record(&path, nightly_run(name, true, failures)).unwrap();
        assert_eq!(record("9", &["a"]), []);
        assert_eq!(record("10", &["b"]).len(), 1);
        assert_eq!(record("9", &["c"]), []);
        assert_eq!(record("10", &[]), [nightly_run("9", true, &["c"])]);
        fs::write(&path, "\n{}\n").unwrap();
        let wrong = super::record(&path, nightly_run("11", true, &[])).unwrap_err();
        assert!(wrong.to_string().contains("line 2"), "{wrong}");
        assert_eq!(fs::read(&path).unwrap(), b"\n{}\n");
    }
}
