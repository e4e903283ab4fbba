//! `DriverConsistent`: a server's event loop passes its own check of its client connections.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};

#[derive(Default)]
struct DriverConsistent;

inventory::submit!(Registration::new::<DriverConsistent>(
    &[Invariant::DriverConsistent],
    Lifetime::Process,
    &[FactKind::DriverChecked]
));

impl Check for DriverConsistent {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        if let Fact::DriverChecked(error) = seen.fact {
            let found =
                error.map(|error| seen.cite(format!("has an inconsistent client: {error}")));
            findings.forbid(Invariant::DriverConsistent, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn a_failed_check_is_a_violation() {
        let mut script = Script::checking(Invariant::DriverConsistent);
        script.report_of(1, Fact::DriverChecked(None));
        script.assert_holds(Invariant::DriverConsistent);
        script.report_of(1, Fact::DriverChecked(Some("a ready client is scheduled")));
        script.assert_violates(Invariant::DriverConsistent);
    }
}
