//! Reports responses of Apache ZooKeeper that only a known bug explains.
//!
//! The tree accepts such a response and records a [`BugOccurrence`], so that the rest of the
//! history can still be checked.

use super::apply::Replay;
use crate::model::{BugKind, BugOccurrence};
use crate::verdict::{KnownBug, Property};

/// Adds the known bugs that the last replay found, except where an indeterminate setACL may also
/// explain the response.
pub fn collect(replay: &Replay<'_, '_>, bugs: &mut Vec<KnownBug>) {
    for bug in &replay.tree.bugs {
        let Some(request) = replay.transaction_at(bug.zxid) else {
            continue;
        };
        if bug.kind == BugKind::OldAcl && replay.could_have_acl(bug.path) {
            continue;
        }
        let Description {
            cause,
            property,
            reason,
        } = describe(replay, bug);
        let missed = replay.transaction_at(bug.missed);
        let records: Vec<u32> = missed
            .into_iter()
            .chain([request])
            .flat_map(|request| replay.prepared.request(request).records())
            .collect();
        let violation = replay.prepared.violation(property, &records, reason);
        KnownBug::add(bugs, cause, *violation);
    }
}

struct Description {
    /// The bug, in the same words for all its occurrences.
    cause: &'static str,
    property: Property,
    reason: String,
}

fn describe(replay: &Replay<'_, '_>, bug: &BugOccurrence) -> Description {
    let path = replay.tree.paths.name(bug.path);
    let missed = bug.missed;
    match bug.kind {
        BugKind::OldAcl => Description {
            cause: "a write soon after a setACL is checked against the old ACL",
            property: Property::AccessControl,
            reason: format!(
                "a write was checked against the ACL that {path} had before {missed:#x}"
            ),
        },
        BugKind::StaleChildCount => Description {
            cause: "a delete is rejected with NotEmpty soon after the last child was deleted with its session",
            property: Property::LinearizableWrites,
            reason: format!(
                "the delete of {path} failed because of a child that was deleted at {missed:#x}"
            ),
        },
    }
}
