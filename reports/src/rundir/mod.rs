//! The run directory: everything needed to replay a run, check it again and report on it.
//!
//! | file | content | type |
//! |---|---|---|
//! | `version` | the version of this layout | |
//! | `scenario.toml` | the complete scenario with its plan | [`Cluster`], [`Phases`]; the rest is known to the simulator only |
//! | `outcome.json` | the outcome, one JSON object | [`Outcome`] |
//! | `revision` | the commit and a hash of the binary that wrote the directory | |
//! | `history.jsonl` | what clients observed, in a format that the system under test defines | |
//! | `events.jsonl` | what servers reported, one JSON object per line | [`ServerEvent`] |
//! | `trace.log` | the event log of the simulator, in fixed columns | [`TraceEvent`] |
//! | `explanation.txt` | only for an invalid history: the violation in detail | |
//! | `reduced.jsonl` | only for an invalid history: a smaller history with the same violation | |
//! | `reduced.txt` | that history as text | |
//! | `inputs.sha256` | only for executables: the hash and the path of each real file that was read | |
//! | `listings.json` | only for executables: the entries of each real directory that was listed | |
//! | `compose.json` | only for a Compose file: the resolved project, which may hold passwords; mode 0600 | |
//!
//! An error is one line with the file name and, if applicable, the line number. A truncated file is
//! an error.
//!
//! The directories of all earlier versions stay readable, and the tests open those in `samples/`. A
//! new field needs a default, and a renamed one an alias. Any other change needs a new [`VERSION`],
//! and a conversion from the previous one.

pub mod archive;
mod assertion;
mod event;
mod evidence;
mod identity;
mod impact;
mod names;
mod outcome;
mod scenario;
mod trace;
mod trigger;
mod waits;

pub use assertion::{AssertionCounts, AssertionKind};
pub use event::{EntryKind, Event, Role, ServerEvent, Statement, Topic};
pub use evidence::{Citation, Evidence, Source};
pub use identity::{Check, Identity, Symptom, Wording, normalize};
pub use impact::{ClientImpact, EXPECTATION, ImpactTotals, WorkloadImpact, WriteGap};
pub use names::MachineNames;
pub use outcome::{
    Evaluations, ExcusedStop, Ops, Origin, Outcome, SystemFile, Verdict, counted, counts,
    counts_in_rows, cpu_shares, ratio, seconds,
};
pub use scenario::{Cluster, Phases};
pub use trace::{Injection, TraceDetail, TraceEvent, TraceKind};
pub(crate) use trigger::describe_triggers;
pub use trigger::{EventCounts, TriggerOutcome};
pub use waits::PlanWaits;

use crate::version_1;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

pub const VERSION: u32 = 2;

pub const VERSION_FILE: &str = "version";
pub const SCENARIO: &str = "scenario.toml";
pub const OUTCOME: &str = "outcome.json";
pub const REVISION: &str = "revision";
pub const HISTORY: &str = "history.jsonl";
pub const EVENTS: &str = "events.jsonl";
pub const TRACE: &str = "trace.log";
pub const EXPLANATION: &str = "explanation.txt";
pub const REDUCED: &str = "reduced.jsonl";
pub const REDUCED_TEXT: &str = "reduced.txt";
pub const INPUTS: &str = "inputs.sha256";
pub const LISTINGS: &str = "listings.json";
pub const COMPOSE_PROJECT: &str = "compose.json";
pub const FILES: [&str; 13] = [
    VERSION_FILE,
    SCENARIO,
    OUTCOME,
    REVISION,
    HISTORY,
    EVENTS,
    TRACE,
    EXPLANATION,
    REDUCED,
    REDUCED_TEXT,
    INPUTS,
    LISTINGS,
    COMPOSE_PROJECT,
];

/// Returns the paths that a command may read if it is given the run directory or archive `run`.
pub fn paths(run: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::from(FILES.map(|name| run.join(name)));
    paths.push(run.into());
    paths
}

/// Larger files are rejected.
const FILE_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("{}: line {line}: {reason}", path.display())]
    Line {
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        reason: String,
    },
}

impl Error {
    pub fn file(path: &Path, reason: impl ToString) -> Error {
        Error::File {
            path: path.to_path_buf(),
            reason: one_line(&reason.to_string()),
        }
    }

    /// Describes a directory that the user has chosen for output, and that cannot be created.
    pub fn output_dir(path: &Path, error: std::io::Error) -> Error {
        Error::file(path, format!("{error}; expected a writable directory"))
    }

    /// Describes a file that the user has chosen for output, and that cannot or must not be written.
    pub fn output_file(path: &Path, error: std::io::Error) -> Error {
        Error::file(path, format!("{error}; choose another --out"))
    }
}

impl From<Error> for String {
    fn from(error: Error) -> String {
        error.to_string()
    }
}

/// A run directory of any version up to [`VERSION`], or an [`archive`] that contains one.
#[derive(Clone, Debug)]
pub struct RunDir {
    path: PathBuf,
    version: u32,
    /// The files of an archive. Those of a directory are read on demand.
    packed: Option<BTreeMap<String, Vec<u8>>>,
}

impl RunDir {
    pub fn open(path: &Path) -> Result<RunDir, Error> {
        let packed = archive::is_archive(path).then(|| archive::read(path));
        let mut dir = RunDir {
            path: path.into(),
            version: VERSION,
            packed: packed.transpose()?,
        };
        if dir.packed.is_none() && !path.join(VERSION_FILE).exists() {
            let found = match fs::metadata(path) {
                Ok(found) if found.is_dir() => {
                    "has no file `version` (for the results of a sweep, use `merge`)".into()
                }
                Ok(_) => "is a file".into(),
                Err(error) => error.to_string(),
            };
            let expected =
                "a run directory such as runs/seed-7, which a failing run or --out writes";
            return Err(Error::file(path, format!("{found}; expected {expected}")));
        }
        let file = dir.file(VERSION_FILE)?;
        let found = String::from_utf8_lossy(&file.bytes);
        let Ok(version @ 1..=VERSION) = found.trim().parse() else {
            let shown: String = found.trim().chars().take(20).collect();
            let reason = format!(
                "version {shown:?} is not supported; this tool reads versions 1 to {VERSION}, so use the release that wrote the directory"
            );
            return Err(file.malformed(1, reason));
        };
        dir.version = version;
        Ok(dir)
    }

    /// Fails if the simulator cannot run the saved scenario.
    pub fn require_runnable(&self) -> Result<(), Error> {
        if self.version == 1 {
            let reason = "a run directory of version 1 opens only in `report`; to run it, build the commit in its file `revision`";
            return Err(Error::file(&self.path, reason));
        }
        Ok(())
    }

    pub fn file(&self, name: &str) -> Result<File, Error> {
        let path = self.path.join(name);
        if let Some(files) = &self.packed {
            let missing = || Error::file(&self.path, archive::corrupt(format!("no `{name}`")));
            let bytes = files.get(name).ok_or_else(missing)?.clone();
            return Ok(File { path, bytes });
        }
        let length = fs::metadata(&path).map_err(|error| Error::file(&path, error))?;
        if length.len() > FILE_BYTES_MAX {
            let reason = format!("larger than {FILE_BYTES_MAX} bytes");
            return Err(Error::file(&path, reason));
        }
        let bytes = fs::read(&path).map_err(|error| Error::file(&path, error))?;
        Ok(File { path, bytes })
    }

    /// Reads the part of the scenario that `T` has fields for.
    pub fn scenario<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let file = self.file(SCENARIO)?;
        let text = file.text()?;
        let scenario = if self.version == 1 {
            toml::from_str(text).and_then(|mut table| {
                version_1::upgrade_scenario(&mut table);
                table.try_into()
            })
        } else {
            toml::from_str(text)
        };
        scenario.map_err(|error| {
            let at = error.span().map_or(0, |span| span.start).min(text.len());
            file.malformed(line_of(&text.as_bytes()[..at]), error.message())
        })
    }

    pub fn outcome(&self) -> Result<Outcome, Error> {
        let file = self.file(OUTCOME)?;
        let outcome = parse_json(&file.bytes, self.version, version_1::upgrade_outcome);
        outcome.map_err(|error| file.malformed(error.line().max(1), without_position(&error)))
    }

    /// Returns the commit and the hash of the binary that wrote the directory.
    pub fn revision(&self) -> Result<String, Error> {
        if self.version == 1 && self.file(REVISION).is_err() {
            return Ok("unknown".into());
        }
        Ok(self.file(REVISION)?.text()?.trim().to_string())
    }

    /// Reads the events that servers reported, one per line.
    pub fn events<E: DeserializeOwned>(&self) -> Result<Vec<ServerEvent<E>>, Error> {
        self.file(EVENTS)?.parse_lines(|line| {
            serde_json::from_str(line).map_err(|error| without_position(&error))
        })
    }

    /// Reads the trace of the simulated world, skipping the optional comment about dropped lines.
    pub fn trace(&self) -> Result<Vec<TraceEvent>, Error> {
        let lines = self.file(TRACE)?.parse_lines(|line| {
            let comment = line.starts_with('#');
            (!comment).then(|| line.parse()).transpose()
        })?;
        Ok(lines.into_iter().flatten().collect())
    }

    /// Returns the text of a file that not every directory has.
    pub fn optional_text(&self, name: &str) -> Option<String> {
        let file = self.file(name).ok()?;
        Some(String::from_utf8_lossy(&file.bytes).into_owned())
    }
}

/// Formats the line that accompanies every printed failure, because a seed has another run at another
/// commit.
pub fn commit_line(commit: &str) -> String {
    format!("simulator  at commit {commit}")
}

/// Returns the commit in a revision, without the hash of the binary that follows it.
pub fn commit_of(revision: &str) -> &str {
    revision
        .rsplit_once('-')
        .map_or(revision, |(commit, _)| commit)
}

/// The path and contents of a file.
#[derive(Debug)]
pub struct File {
    pub path: PathBuf,
    pub bytes: Vec<u8>,
}

impl File {
    pub fn text(&self) -> Result<&str, Error> {
        std::str::from_utf8(&self.bytes).map_err(|error| {
            let head = &self.bytes[..error.valid_up_to()];
            self.malformed(line_of(head), "invalid UTF-8")
        })
    }

    pub fn malformed(&self, line: usize, reason: impl ToString) -> Error {
        Error::Line {
            path: self.path.clone(),
            line,
            reason: one_line(&reason.to_string()),
        }
    }

    /// Parses every line. An unterminated last line is an error.
    pub fn parse_lines<T>(
        &self,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Vec<T>, Error> {
        let text = self.text()?;
        let lines = text.split_inclusive('\n').enumerate().map(|(index, line)| {
            let whole = line.strip_suffix('\n');
            let whole = whole.ok_or_else(|| "truncated: the last line has no newline".to_string());
            whole
                .and_then(&parse)
                .map_err(|reason| self.malformed(index + 1, reason))
        });
        lines.collect()
    }
}

fn line_of(head: &[u8]) -> usize {
    head.iter().filter(|byte| **byte == b'\n').count() + 1
}

/// Parses an object that this version of its format has stored. `upgrade` converts one of version 1.
pub(crate) fn parse_json<T: DeserializeOwned>(
    json: &[u8],
    version: u32,
    upgrade: fn(&mut version_1::Object),
) -> serde_json::Result<T> {
    if version != 1 {
        return serde_json::from_slice(json);
    }
    let mut object = serde_json::from_slice(json)?;
    upgrade(&mut object);
    serde_json::from_value(object.into())
}

/// Formats a JSON error without its suffix "at line 1 column n", which would be mistaken for a line
/// of the file.
pub(crate) fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.split(" at line ").next().unwrap_or(&text).to_string()
}

fn one_line(text: &str) -> String {
    text.replace(['\n', '\r'], " ")
}
