//! `EnsembleIsolation`: a replica accepts no epoch and no data from a leader of another ensemble.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::Event;

#[derive(Default)]
struct EnsembleIsolation;

inventory::submit!(
    Registration::new::<EnsembleIsolation>(
        &[Invariant::EnsembleIsolation],
        Lifetime::Run,
        &[FactKind::Event]
    )
    .with_topics(&[Topic::Acked])
);

impl Check for EnsembleIsolation {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(event) = seen.fact else {
            return;
        };
        let ensembles = model.ensembles();
        let origin = match event {
            Event::Configuration(configuration) => Some(configuration.ensemble),
            Event::EpochAccepted(_)
            | Event::Truncated { .. }
            | Event::SnapshotInstalled { .. }
            | Event::Acked { .. } => ensembles.id_of_leader(seen.server()),
            _ => None,
        };
        if let Some(other) = origin
            && let Some(id) = ensembles.id_of(seen.server())
            && (other != id || ensembles.count() > 1)
        {
            findings.require(Invariant::EnsembleIsolation, other == id, || {
                evidence![
                    seen => "of ensemble {id} accepted data from ensemble {other}",
                    "{event:?}",
                ]
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::event::Role;
    use gamekeeper_core::base::{Epoch, ServerId};

    #[test]
    fn epoch_of_another_ensemble_is_not_accepted() {
        let mut script = Script::checking(Invariant::EnsembleIsolation);
        script.recover(3, |found| found.ensemble = Some(20));
        let leader = ServerId(1);
        let follow = [
            Event::Role(Role::Electing { leader }),
            Event::EpochAccepted(Epoch(1)),
        ];
        script.events(2, follow.clone());
        script.assert_holds(Invariant::EnsembleIsolation);
        script.events(3, follow);
        script.assert_violates(Invariant::EnsembleIsolation);
    }

    #[test]
    fn data_of_another_ensemble_is_not_accepted() {
        let zxid = z(1, 1);
        let leader = ServerId(1);
        for data in [
            acked(zxid),
            configured(zxid, &[1, 2, 3]),
            Event::Truncated { zxid },
            Event::SnapshotInstalled { zxid, digest: 0 },
        ] {
            let mut script = Script::checking(Invariant::EnsembleIsolation);
            script.recover(3, |found| found.ensemble = Some(20));
            script.events(3, [Event::Role(Role::Electing { leader }), data]);
            script.assert_violates(Invariant::EnsembleIsolation);
        }
    }
}
