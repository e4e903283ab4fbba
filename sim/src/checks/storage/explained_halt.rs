//! `ExplainedHalt`: a server halts only for a reason that a disk fault, a release or the operator
//! can cause.
//!
//! Other checks decide whether such a cause was present, and whether the ensemble recovers.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::Event;
use gamekeeper_core::base::event::HaltKind;

#[derive(Default)]
struct ExplainedHalt;

inventory::submit!(
    Registration::new::<ExplainedHalt>(
        &[Invariant::ExplainedHalt],
        Lifetime::Process,
        &[FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for ExplainedHalt {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(Event::Halted { kind, reason }) = seen.fact else {
            return;
        };
        let is_explained = match kind {
            HaltKind::Disk | HaltKind::Format | HaltKind::FeatureLevel | HaltKind::Operator => true,
            // Checksums detect all corruption in the fault model, so a server has written this data.
            HaltKind::Transaction | HaltKind::Snapshot => false,
            HaltKind::DiskResult => false,
        };
        findings.require(Invariant::ExplainedHalt, is_explained, || {
            seen.cite(format!("halted: {reason}"))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::setup::exemption::Exemption;

    fn halted(kind: HaltKind) -> Event {
        let reason = "the server's message".into();
        Event::Halted { kind, reason }
    }

    #[test]
    fn halt_that_no_fault_can_cause_is_reported_with_its_message() {
        for kind in [
            HaltKind::Transaction,
            HaltKind::Snapshot,
            HaltKind::DiskResult,
        ] {
            let mut script = Script::checking(Invariant::ExplainedHalt);
            script.event(1, halted(HaltKind::Disk));
            script.event(2, halted(HaltKind::Operator));
            script.assert_holds(Invariant::ExplainedHalt);
            script.event(3, halted(kind));
            script.assert_violates(Invariant::ExplainedHalt);
            script.assert_cites("the server's message");
        }
    }

    #[test]
    fn rollback_can_cause_any_halt() {
        let mut script = Script::checking(Invariant::ExplainedHalt);
        script.report(Fact::RolledBack);
        script.event(1, halted(HaltKind::Transaction));
        script.assert_exempt(Invariant::ExplainedHalt, Exemption::DiskRollback);
    }
}
