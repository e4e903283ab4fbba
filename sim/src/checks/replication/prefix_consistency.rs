//! `PrefixConsistency`: of any two delivered sequences, one is a prefix of the other.
//!
//! All deliveries must form one chain. The first process that delivers transaction B directly after
//! transaction A makes B the successor of A. If another process delivers anything else after A, one
//! of the two has skipped a transaction.
//!
//! ```text
//!  s1 delivers  1.1  1.2  2.1       chain 1.1 → 1.2 → 2.1
//!  s2 delivers  1.1       2.1       violation: 1.2 follows 1.1
//! ```

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::source::EventSource;
use crate::model::zxid_map::ZxidMap;
use gamekeeper_core::base::{Event, ServerId, Zxid};
use gamekeeper_reports::rundir::Evidence;
use std::cmp::Ordering;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
struct PrefixConsistency {
    after: ZxidMap<(Zxid, EventSource)>,
    before: ZxidMap<(Zxid, EventSource)>,
    /// The last transaction that the running process of each server delivered.
    at: BTreeMap<ServerId, Zxid>,
}

inventory::submit!(
    Registration::new::<PrefixConsistency>(
        &[Invariant::PrefixConsistency],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[Topic::Delivered])
);

impl Check for PrefixConsistency {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Event(
                Event::Recovered { snapshot: zxid, .. } | Event::SnapshotInstalled { zxid, .. },
            ) => {
                self.at.insert(seen.server(), self.base(*zxid));
            }
            Fact::Event(&Event::Delivered { zxid, .. }) => {
                let from = self.at.insert(seen.server(), zxid).unwrap_or(Zxid::ZERO);
                self.link(from, zxid, seen.by(), findings);
            }
            _ => {}
        }
    }
}

impl PrefixConsistency {
    /// The last delivered transaction in a snapshot. The zxid of a snapshot may be the start of an
    /// epoch (counter 0), which is not a transaction.
    fn base(&self, snapshot: Zxid) -> Zxid {
        if snapshot.counter() != 0 {
            return snapshot;
        }
        let last = self.before.last_of(Zxid::ZERO..=snapshot);
        last.unwrap_or(Zxid::ZERO)
    }

    fn link(&mut self, from: Zxid, to: Zxid, by: EventSource, findings: &mut Findings) {
        let is_comparable = self.after.get(from).is_some() || self.before.get(to).is_some();
        let after = *self.after.get_or_insert(from, (to, by));
        let (before, first) = *self.before.get_or_insert(to, (from, by));
        let gap = match before.cmp(&from) {
            _ if after.0 != to => Some(skipped(from, (to, by), after)),
            Ordering::Equal => None,
            Ordering::Greater => Some(skipped(from, (to, by), (before, first))),
            Ordering::Less => Some(skipped(before, (to, first), (from, by))),
        };
        if is_comparable {
            findings.forbid(Invariant::PrefixConsistency, gap);
        }
    }
}

/// Builds the violation for two processes that delivered different transactions after `from`. The
/// process that delivered the greater zxid has skipped the other transaction.
fn skipped(from: Zxid, one: (Zxid, EventSource), other: (Zxid, EventSource)) -> Vec<Evidence> {
    let ((to, wrong), (missing, right)) = if one.0 > other.0 {
        (one, other)
    } else {
        (other, one)
    };
    evidence!(
        wrong => "skipped zxid {missing}: it delivered {to} directly after {from}",
        right => "delivered zxid {missing}",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    fn deliver(script: &mut Script, server: u16, zxids: &[Zxid]) {
        script.events(server, zxids.iter().map(|zxid| delivered(*zxid, 0)));
    }

    #[test]
    fn gap_is_found_whichever_server_is_first() {
        let complete = &[z(1, 1), z(1, 2), z(2, 1)][..];
        let with_gap = &[z(1, 1), z(2, 1)][..];
        for (first, second) in [(complete, with_gap), (with_gap, complete)] {
            let mut script = Script::checking(Invariant::PrefixConsistency);
            deliver(&mut script, 1, first);
            deliver(&mut script, 2, second);
            script.assert_violates(Invariant::PrefixConsistency);
        }
    }

    #[test]
    fn snapshot_replaces_the_transactions_in_it() {
        let mut script = Script::checking(Invariant::PrefixConsistency);
        deliver(&mut script, 1, &[z(1, 1), z(1, 2), z(2, 1)]);
        // The zxid of a snapshot may be the start of an epoch.
        for snapshot in [z(1, 2), z(2, 0)] {
            script.recover(2, |found| found.snapshot = snapshot);
            deliver(&mut script, 2, &[z(2, 1)]);
        }
        script.assert_holds(Invariant::PrefixConsistency);
    }
}
