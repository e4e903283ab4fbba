//! `PromisedOnce`: a server promises each epoch to at most one leader.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::Event;
use gamekeeper_core::replication::zab::message::Message;
use std::mem::take;

#[derive(Default)]
struct PromisedOnce {
    /// The server has accepted an epoch, and has not promised it to a leader yet.
    may_promise: bool,
}

inventory::submit!(
    Registration::new::<PromisedOnce>(
        &[Invariant::PromisedOnce],
        Lifetime::Process,
        &[FactKind::Event, FactKind::Transmitted]
    )
    .with_topics(&[])
);

impl Check for PromisedOnce {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Event(Event::EpochAccepted(_)) => self.may_promise = true,
            Fact::Transmitted(message) => {
                if let Some(Message::AckEpoch { promised: true, .. }) = message.control() {
                    findings.require(Invariant::PromisedOnce, take(&mut self.may_promise), || {
                        seen.cite(
                            "sent AckEpoch as a new promise without first persisting a new \
                             accepted epoch",
                        )
                    });
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Epoch;

    #[test]
    fn second_leader_gets_no_promise() {
        let mut script = Script::checking(Invariant::PromisedOnce);
        script.event(1, Event::EpochAccepted(Epoch(1)));
        script.send(1, 2, &ack_epoch(true, 0));
        script.send(1, 3, &ack_epoch(false, 0));
        script.assert_holds(Invariant::PromisedOnce);
        script.send(1, 3, &ack_epoch(true, 0));
        script.assert_violates(Invariant::PromisedOnce);
    }

    #[test]
    fn recovered_epoch_is_not_new() {
        let mut script = Script::checking(Invariant::PromisedOnce);
        script.event(1, Event::EpochAccepted(Epoch(1)));
        script.recover(1, |found| found.epoch = 1);
        script.send(1, 2, &ack_epoch(true, 1));
        script.assert_violates(Invariant::PromisedOnce);
    }
}
