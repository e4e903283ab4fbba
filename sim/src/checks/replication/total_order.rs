//! `TotalOrder`: every process delivers in the order of zxids, each transaction once.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::{Event, ServerId, Zxid};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
struct TotalOrder {
    /// For each server, the number of its running process and the last zxid in its state.
    last: BTreeMap<ServerId, (u32, Zxid)>,
}

inventory::submit!(
    Registration::new::<TotalOrder>(
        &[Invariant::TotalOrder],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[Topic::Delivered])
);

impl Check for TotalOrder {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        let by = seen.by();
        match seen.fact {
            Fact::Event(
                Event::Recovered { snapshot: zxid, .. } | Event::SnapshotInstalled { zxid, .. },
            ) => {
                self.last.insert(by.server, (by.process, *zxid));
            }
            Fact::Event(&Event::Delivered { zxid, .. }) => {
                let before = self.last.insert(by.server, (by.process, zxid));
                let (process, last) = before.unwrap_or_default();
                findings.require(
                    Invariant::TotalOrder,
                    process != by.process || zxid > last,
                    || {
                        evidence![
                                        by => "had delivered everything up to zxid {last}",
                                        by => "delivered zxid {zxid} after that",
                        ]
                    },
                );
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn delivery_of_an_older_or_the_same_zxid_is_a_violation() {
        for again in [z(1, 1), z(1, 2)] {
            let mut script = Script::checking(Invariant::TotalOrder);
            script.event(1, delivered(z(1, 2), 0));
            script.assert_holds(Invariant::TotalOrder);
            script.event(1, delivered(again, 0));
            script.assert_violates(Invariant::TotalOrder);
        }
    }

    #[test]
    fn restarted_process_delivers_its_log_again_but_not_its_snapshot() {
        let mut script = Script::checking(Invariant::TotalOrder);
        script.event(1, delivered(z(1, 2), 0));
        script.recover(1, |_| ());
        script.event(1, delivered(z(1, 1), 0));
        script.assert_holds(Invariant::TotalOrder);
        script.recover(1, |found| found.snapshot = z(1, 5));
        script.event(1, delivered(z(1, 5), 0));
        script.assert_violates(Invariant::TotalOrder);
    }
}
