//! The trace of a run, and the decisions that shrinking can remove.

use std::collections::BTreeSet;

/// Something that a run may omit, identified by a random number. Larger omissions sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Decision {
    Life(u64),
    AllFaults(u64),
    Damage(u64),
    PowerLoss(u64),
    Command(u64),
    Fault(u64),
}

/// The default recorder omits nothing and has no trace.
#[derive(Default)]
pub struct Recorder {
    omitted: BTreeSet<Decision>,
    is_tracing: bool,
    pub taken: Vec<Decision>,
    pub trace: Vec<String>,
}

impl Recorder {
    pub fn tracing(omitted: BTreeSet<Decision>) -> Recorder {
        Recorder {
            omitted,
            is_tracing: true,
            ..Recorder::default()
        }
    }

    /// Records a decision and returns true, unless shrinking has removed it.
    pub fn take(&mut self, decision: Decision) -> bool {
        let is_taken = !self.omitted.contains(&decision);
        if is_taken {
            self.taken.push(decision);
        }
        is_taken
    }

    pub fn note(&mut self, line: impl FnOnce() -> String) {
        if self.is_tracing {
            self.trace.push(line());
        }
    }
}
