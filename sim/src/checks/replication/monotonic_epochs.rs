//! `MonotonicEpochs`: a server's persisted accepted epoch and current epoch never decrease, even
//! across a restart, and the current epoch never exceeds the accepted epoch.
//!
//! A server that detects corruption continues as a new incarnation, whose epochs are tracked from
//! scratch.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::source::EventSource;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::{Epoch, Event, ServerId};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
struct MonotonicEpochs {
    promised: BTreeMap<ServerId, Promise>,
    /// Why each server's next epochs may be lower.
    released: BTreeMap<ServerId, ExemptionSet>,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    accepted: Epoch,
    current: Epoch,
    by: EventSource,
}

inventory::submit!(
    Registration::new::<MonotonicEpochs>(
        &[Invariant::MonotonicEpochs],
        Lifetime::Ensemble,
        &[FactKind::Event, FactKind::DiskReplaced]
    )
    .with_topics(&[])
);

impl Check for MonotonicEpochs {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Event(&Event::EpochAccepted(epoch)) => {
                let (_, current) = self.known(seen.server());
                self.promise(seen.by(), epoch, current, findings);
            }
            Fact::Event(&Event::EpochCurrent(epoch)) => {
                // Both epochs may be written in one record, so a server can report the current epoch
                // before the accepted epoch.
                let (accepted, _) = self.known(seen.server());
                self.promise(seen.by(), accepted.max(epoch), epoch, findings);
            }
            Fact::Event(&Event::Recovered {
                accepted, current, ..
            }) => {
                if model
                    .ensemble(seen)
                    .disk_condition(seen.server())
                    .lacks_data()
                {
                    self.forget(seen.server(), Exemption::CorruptDisk);
                }
                self.promise(seen.by(), accepted, current, findings);
            }
            Fact::DiskReplaced(server) => self.forget(server, Exemption::ReplacedDisk),
            _ => {}
        }
    }
}

impl MonotonicEpochs {
    /// Forgets the epochs of a server that has reported them lost, or whose disk was replaced.
    fn forget(&mut self, server: ServerId, exemption: Exemption) {
        self.released.insert(server, exemption.into());
    }

    fn promise(
        &mut self,
        by: EventSource,
        accepted: Epoch,
        current: Epoch,
        findings: &mut Findings,
    ) {
        let now = Promise {
            accepted,
            current,
            by,
        };
        let before = self.promised.insert(by.server, now);
        let exemptions = self.released.remove(&by.server).unwrap_or_default();
        if current > accepted {
            findings.require(Invariant::MonotonicEpochs, false, || evidence![
                by => "has current epoch {current}, greater than its accepted epoch {accepted}",
]);
        } else if let Some(before) = before {
            let earlier = before.by;
            let epochs = [
                ("accepted", before.accepted, accepted),
                ("current", before.current, current),
            ];
            let decrease = epochs.into_iter().find(|(_, was, is)| is < was);
            let found = decrease.map(|(what, was, is)| {
                evidence![
                                    earlier => "had {what} epoch {was} on its disk",
                                    by => "has {what} epoch {is}",
                ]
            });
            findings.forbid_unless(Invariant::MonotonicEpochs, exemptions, found);
        }
    }

    fn known(&self, server: ServerId) -> (Epoch, Epoch) {
        self.promised
            .get(&server)
            .map_or((Epoch::ZERO, Epoch::ZERO), |p| (p.accepted, p.current))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn epoch_lost_by_a_restart_is_a_violation() {
        let mut script = Script::checking(Invariant::MonotonicEpochs);
        script.elect(1, 3, &[]);
        script.recover(1, |found| found.epoch = 3);
        script.assert_holds(Invariant::MonotonicEpochs);
        script.recover(1, |found| found.epoch = 2);
        script.assert_violates(Invariant::MonotonicEpochs);
    }

    #[test]
    fn epochs_decrease_only_with_a_new_disk() {
        let mut script = Script::checking(Invariant::MonotonicEpochs);
        script.event(1, Event::EpochAccepted(Epoch(3)));
        script.report(Fact::DiskReplaced(ServerId(1)));
        script.recover(1, |_| ());
        script.assert_exempt(Invariant::MonotonicEpochs, Exemption::ReplacedDisk);
        script.events(1, [Epoch(3), Epoch(2)].map(Event::EpochAccepted));
        script.assert_violates(Invariant::MonotonicEpochs);
    }

    #[test]
    fn current_epoch_neither_decreases_nor_exceeds_the_accepted_epoch() {
        let mut ahead = recovered(Found::default());
        if let Event::Recovered { current, .. } = &mut ahead {
            *current = Epoch(3);
        }
        for (event, evidence) in [
            (Event::EpochCurrent(Epoch(2)), "had current epoch"),
            (ahead, "greater than its accepted epoch"),
        ] {
            let mut script = Script::checking(Invariant::MonotonicEpochs);
            script.elect(1, 3, &[]);
            script.event(1, event);
            script.assert_violates(Invariant::MonotonicEpochs);
            script.assert_cites(evidence);
        }
    }
}
