//! `Leadership1`: at most one leader is established in an epoch.
//!
//! A quorum promises an epoch to one leader before it leads (the discovery phase of Zab). Two
//! leaders of one epoch mean that a promise was forgotten, or that two quorums do not intersect.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::Event;

#[derive(Default)]
struct Leadership;

inventory::submit!(
    Registration::new::<Leadership>(
        &[Invariant::Leadership1],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for Leadership {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(Event::Established { epoch, .. }) = seen.fact else {
            return;
        };
        let by = seen.by();
        let leaders = &model.ensemble(seen).leaders;
        let first = leaders[epoch];
        let is_first = (first.server, first.process) == (by.server, by.process);
        let has_predecessor = leaders.len() > 1 || first != by;
        if has_predecessor {
            findings.require(Invariant::Leadership1, is_first, || {
                evidence![
                    first => "was established as leader of epoch {epoch}",
                    by => "was established as leader of epoch {epoch} too",
                ]
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Zxid;

    #[test]
    fn only_one_process_may_lead_an_epoch() {
        for second in [1, 2] {
            let mut script = Script::checking(Invariant::Leadership1);
            script.event(3, established(3, Zxid::ZERO));
            script.event(1, established(4, Zxid::ZERO));
            script.assert_holds(Invariant::Leadership1);
            script.recover(second, |_| ());
            script.event(second, established(4, Zxid::ZERO));
            script.assert_violates(Invariant::Leadership1);
        }
    }
}
