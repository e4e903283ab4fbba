//! Why a server's directories cannot be used.

use std::io;

pub(crate) const EXPORT_REMEDY: &str = "Otherwise this may be the last copy of the data: keep the files, and save what is left \
    with `gamekeeper export ZOO.CFG --to DIR --accept-loss`. If neither a snapshot nor the start of the log is left, \
    follow docs/operating/restore.md";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// `InvalidData` if the files contradict each other, which `--accept-loss` may override.
    pub(crate) kind: io::ErrorKind,
    pub(crate) problem: String,
    /// False if `problem` already says what to do.
    pub(crate) needs_remedy: bool,
}

impl Refusal {
    /// A problem whose text includes its remedy.
    pub(crate) fn new(problem: String) -> Refusal {
        io::Error::other(problem).into()
    }

    /// Files that the server needs are missing.
    pub(crate) fn missing(problem: String) -> Refusal {
        Refusal {
            needs_remedy: true,
            ..Refusal::new(problem)
        }
    }

    /// The files are not those with which the server last ran.
    pub(crate) fn mismatch(problem: String) -> Refusal {
        Refusal {
            kind: io::ErrorKind::InvalidData,
            ..Refusal::missing(problem)
        }
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Refusal {
        Refusal {
            kind: error.kind(),
            problem: error.to_string(),
            needs_remedy: false,
        }
    }
}

/// Adds no remedy; see `remedy::to_error`.
impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> io::Error {
        io::Error::new(refusal.kind, refusal.problem)
    }
}
