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
        let (cause, property, reason) = describe(replay, bug);
        let missed = replay.transaction_at(bug.missed);
        let requests = missed.into_iter().chain([request]);
        let records: Vec<u32> = requests
            .flat_map(|request| replay.prepared.request(request).records())
            .collect();
        let violation = replay.prepared.violation(property, &records, reason);
        KnownBug::add(bugs, cause, *violation);
    }
}

fn describe(replay: &Replay<'_, '_>, bug: &BugOccurrence) -> (&'static str, Property, String) {
    let path = replay.tree.paths.name(bug.path);
    let missed = bug.missed;
    match bug.kind {
        BugKind::OldAcl => (
            "a write soon after a setACL is checked against the old ACL",
            Property::AccessControl,
            format!("a write was checked against the ACL that {path} had before {missed:#x}"),
        ),
        BugKind::StaleChildCount => (
            "a delete is rejected with NotEmpty soon after the last child was deleted with its session",
            Property::LinearizableWrites,
            format!(
                "the delete of {path} failed because of a child that was deleted at {missed:#x}"
            ),
        ),
    }
}
