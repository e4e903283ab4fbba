//! Judges a program that has asked for UDP broadcast or multicast, which are not simulated.

use super::SANITIZER_REPORTED;
use crate::run::properties::NOT_SIMULATED;
use crate::spec::system::SystemSpec;
use gamekeeper_linux::kernel::BROADCAST;
use gamekeeper_reports::rundir::{Outcome, Verdict};

/// The violations that undelivered datagrams cannot excuse, because any network may lose them.
const INEXCUSABLE: [&str; 4] = [
    "linearizability",
    "isolation",
    "malformed history",
    "malformed assertion",
];

/// Returns whether a run has failed after a rejected broadcast, and possibly because of it.
pub fn may_lack_broadcast(outcome: &Outcome, spec: &SystemSpec) -> bool {
    let has_failed = match &outcome.verdict {
        Verdict::Invalid {
            property, records, ..
        } => {
            !INEXCUSABLE.contains(&property.as_str())
                && !records
                    .iter()
                    .any(|record| record.text.contains(SANITIZER_REPORTED))
                && !spec.is_known(&outcome.verdict)
        }
        Verdict::Vacuous { .. } => outcome.ops.ok == 0,
        Verdict::Valid | Verdict::Unknown { .. } => false,
    };
    has_failed
        && outcome
            .unimplemented
            .iter()
            .any(|line| line.contains(BROADCAST))
}

/// Replaces the verdict of a run that also fails without its faults.
pub fn blame_broadcast(outcome: &mut Outcome) {
    let failure = outcome.verdict.to_string();
    let failure = failure.lines().next().unwrap_or_default();
    let why = format!(
        "{NOT_SIMULATED}: {BROADCAST}; after such a call, the system fails even without faults ({failure}); give it a list of its peers"
    );
    outcome.verdict = Verdict::Unknown { why };
    outcome.may_be_unsupported = false;
}
