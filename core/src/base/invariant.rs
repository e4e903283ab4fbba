//! The result of a server's check of its own state, which only tests and the simulator run.
//!
//! A type that maintains a sum, a cursor or an index recomputes it in a method `check_invariants`.

use std::fmt::Debug;

/// A violated invariant of a server's internal state.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("internal invariant violated: {invariant}{details}")]
pub struct Inconsistency {
    /// What must be true. It contains no values, so it can be used to group failures.
    pub invariant: &'static str,
    details: String,
}

impl Inconsistency {
    /// Adds the connection, session or address whose state is inconsistent.
    pub fn about(mut self, subject: impl Debug) -> Inconsistency {
        self.details += &format!(", for {subject:?}");
        self
    }
}

pub fn require(invariant: &'static str, is_true: bool) -> Result<(), Inconsistency> {
    if is_true {
        return Ok(());
    }
    let details = String::new();
    Err(Inconsistency { invariant, details })
}

pub fn require_eq<T: PartialEq + Debug>(
    invariant: &'static str,
    stored: T,
    recomputed: T,
) -> Result<(), Inconsistency> {
    if stored == recomputed {
        return Ok(());
    }
    let details = format!(" (stored {stored:?}, recomputed {recomputed:?})");
    Err(Inconsistency { invariant, details })
}

/// Asserts that a check has failed, and that the violated invariant contains these words.
#[cfg(test)]
#[track_caller]
pub(crate) fn assert_violates(result: Result<(), Inconsistency>, words: &str) {
    let error = result.expect_err(words);
    assert!(error.invariant.contains(words), "{error}");
}
