//! `Agreement`: all servers deliver the same transaction at a zxid.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::Event;

#[derive(Default)]
struct Agreement;

inventory::submit!(
    Registration::new::<Agreement>(
        &[Invariant::Agreement],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[Topic::Delivered])
);

impl Check for Agreement {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(&Event::Delivered { zxid, ref payload }) = seen.fact else {
            return;
        };
        let ensemble = model.ensemble(seen);
        if !ensemble.is_first_delivery
            && let Some(&(first_hash, first)) = ensemble.delivered.get(zxid)
        {
            let hash = payload.hash();
            findings.require(Invariant::Agreement, first_hash == hash, || {
                evidence![
                    seen => "delivered zxid {zxid} with content {hash:08x}",
                    first => "had delivered it with content {first_hash:08x}",
                ]
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn different_transactions_at_one_zxid_are_a_violation() {
        let mut script = Script::checking(Invariant::Agreement);
        script.event(1, delivered(z(1, 1), 7));
        script.event(2, delivered(z(1, 1), 7));
        script.assert_holds(Invariant::Agreement);
        script.event(3, delivered(z(1, 1), 8));
        script.assert_violates(Invariant::Agreement);
    }
}
