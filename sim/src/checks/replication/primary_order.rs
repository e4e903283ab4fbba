//! The invariants on the order of proposals.
//!
//! * `LocalPrimaryOrder`: only one process proposes in an epoch, with counters from 1 without a
//!   gap.
//! * `PrimaryIntegrity`: when a leader is established, its history has everything that was
//!   delivered in earlier epochs.
//! * `GlobalPrimaryOrder`: once a leader is established, a transaction of an earlier epoch is
//!   delivered only if it is in that leader's history.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::source::EventSource;
use gamekeeper_core::base::{Epoch, Event, Zxid};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

#[derive(Debug, Default)]
struct PrimaryOrder {
    proposers: BTreeMap<Epoch, (EventSource, u32)>,
    /// The last zxid in the history of the leader of each epoch, when it was established.
    histories: BTreeMap<Epoch, (Zxid, EventSource)>,
    /// The greatest delivered zxid of each epoch, and the process that delivered it first.
    delivered: BTreeMap<Epoch, (Zxid, EventSource)>,
}

inventory::submit!(
    Registration::new::<PrimaryOrder>(
        &[
            Invariant::LocalPrimaryOrder,
            Invariant::PrimaryIntegrity,
            Invariant::GlobalPrimaryOrder
        ],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[Topic::Proposed, Topic::Delivered])
);

impl Check for PrimaryOrder {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(event) = seen.fact else {
            return;
        };
        match *event {
            // The first configuration is proposed before any leader is established.
            Event::Proposed { zxid, .. } if !self.histories.is_empty() => {
                self.proposed(seen.by(), zxid, findings)
            }
            Event::Established {
                epoch,
                history_last,
            } => self.established(seen.by(), epoch, history_last, findings),
            Event::Delivered { zxid, .. } => self.delivered(seen.by(), zxid, findings),
            _ => {}
        }
    }
}

impl PrimaryOrder {
    fn proposed(&mut self, by: EventSource, zxid: Zxid, findings: &mut Findings) {
        let epoch = zxid.epoch();
        let (proposer, counter) = self.proposers.entry(epoch).or_insert((by, 0));
        let is_proposer = (proposer.server, proposer.process) == (by.server, by.process);
        let is_next = is_proposer && zxid.counter() == *counter + 1;
        findings.require(Invariant::LocalPrimaryOrder, is_next, || {
            if is_proposer {
                let what =
                    format!("proposed zxid {zxid} directly after counter {counter} of its epoch");
                vec![by.cite(what)]
            } else {
                evidence![
                    proposer => "proposed in epoch {epoch}",
                    by => "proposed zxid {zxid} in the same epoch",
                ]
            }
        });
        *counter += 1;
    }

    fn established(&mut self, by: EventSource, epoch: Epoch, last: Zxid, findings: &mut Findings) {
        self.histories.entry(epoch).or_insert((last, by));
        let earlier = self.delivered.range(..epoch).next_back();
        if let Some((_, (zxid, first))) = earlier {
            findings.require(Invariant::PrimaryIntegrity, *zxid <= last, || evidence![
                by => "was established as leader of epoch {epoch} with a history that ends at \
                 zxid {last}",
                first => "had delivered zxid {zxid}",
]);
        }
    }

    fn delivered(&mut self, by: EventSource, zxid: Zxid, findings: &mut Findings) {
        let seen = self.delivered.entry(zxid.epoch()).or_insert((zxid, by));
        if zxid > seen.0 {
            *seen = (zxid, by);
        }
        // The leader of the next epoch determines which transactions of this epoch survive.
        if let Some((epoch, (last, leader))) = self
            .histories
            .range((Excluded(zxid.epoch()), Unbounded))
            .next()
        {
            findings.require(Invariant::GlobalPrimaryOrder, zxid <= *last, || evidence![
                by => "delivered zxid {zxid}, which the leader of epoch {epoch} does not have",
                leader => "was established with a history that ends at zxid {last}",
]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn gap_or_second_proposer_in_an_epoch_is_a_violation() {
        for (server, zxid) in [(1, z(1, 3)), (2, z(1, 2))] {
            let mut script = Script::checking(Invariant::LocalPrimaryOrder);
            script.events(1, [established(1, Zxid::ZERO), proposed(z(1, 1), 0)]);
            script.assert_holds(Invariant::LocalPrimaryOrder);
            script.event(server, proposed(zxid, 0));
            script.assert_violates(Invariant::LocalPrimaryOrder);
        }
    }

    #[test]
    fn leader_that_lacks_a_delivered_transaction_is_a_violation() {
        let mut script = Script::checking(Invariant::PrimaryIntegrity);
        script.events(1, [delivered(z(1, 2), 0), established(2, z(1, 2))]);
        script.assert_holds(Invariant::PrimaryIntegrity);
        script.event(2, established(3, z(1, 1)));
        script.assert_violates(Invariant::PrimaryIntegrity);
    }

    #[test]
    fn delivery_past_the_next_leaders_history_is_a_violation() {
        let mut script = Script::checking(Invariant::GlobalPrimaryOrder);
        script.event(2, established(2, z(1, 1)));
        script.event(1, delivered(z(1, 1), 0));
        script.assert_holds(Invariant::GlobalPrimaryOrder);
        script.event(1, delivered(z(1, 2), 0));
        script.assert_violates(Invariant::GlobalPrimaryOrder);
    }
}
