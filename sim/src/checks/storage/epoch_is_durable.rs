//! `EpochIsDurable`: both copies of the epoch record are durable before a server acts on it.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::Event;

#[derive(Default)]
struct EpochIsDurable;

inventory::submit!(
    Registration::new::<EpochIsDurable>(
        &[Invariant::EpochIsDurable],
        Lifetime::Process,
        &[FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for EpochIsDurable {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if let Fact::Event(Event::EpochAccepted(epoch) | Event::EpochCurrent(epoch)) = seen.fact {
            let disk = model.process(seen).disk();
            let is_volatile = |copy: &&str| {
                disk.durable_bytes(copy) != disk.inspect_visible(copy, <[u8]>::to_vec)
            };
            let volatile = ["epoch.a", "epoch.b"].into_iter().find(is_volatile);
            let found = volatile
                .map(|copy| seen.cite(format!("acts on epoch {epoch}, but {copy} is not durable")));
            findings.forbid(Invariant::EpochIsDurable, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Epoch;

    #[test]
    fn each_copy_must_be_synced_before_either_epoch_is_used() {
        for copy in ["epoch.a", "epoch.b"] {
            for event in [Event::EpochAccepted, Event::EpochCurrent] {
                let mut script = Script::checking(Invariant::EpochIsDurable);
                script.emit(1, &[write_file(copy, b"1"), sync_file(copy)]);
                script.event(1, event(Epoch(1)));
                script.assert_holds(Invariant::EpochIsDurable);
                script.emit(1, &[write_file(copy, b"2")]);
                script.event(1, event(Epoch(2)));
                script.assert_violates(Invariant::EpochIsDurable);
                script.assert_cites(copy);
            }
        }
    }
}
