//! What a run records about the assertions of the system under test.

use serde::{Deserialize, Serialize};

/// The kinds of assertions in the Antithesis SDKs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum AssertionKind {
    Always,
    AlwaysOrUnreachable,
    Sometimes,
    Reachable,
    Unreachable,
}

impl AssertionKind {
    /// Returns whether the assertion should hold in at least one run of a sweep.
    pub fn must_hold(self) -> bool {
        matches!(self, Self::Always | Self::Sometimes | Self::Reachable)
    }
}

/// The results of one assertion. An outcome counts evaluations, and the summary of a sweep counts
/// runs. All counts are 0 for an assertion that was only declared.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AssertionCounts {
    pub kind: AssertionKind,
    pub reached: u64,
    pub held: u64,
    /// A false `sometimes` assertion is not a violation.
    pub violated: u64,
}

impl AssertionCounts {
    pub fn new(kind: AssertionKind) -> AssertionCounts {
        AssertionCounts {
            kind,
            reached: 0,
            held: 0,
            violated: 0,
        }
    }

    /// Returns whether the assertion should have held, but has neither held nor been violated.
    pub fn is_unmet(&self) -> bool {
        self.kind.must_hold() && self.held == 0 && self.violated == 0
    }
}
