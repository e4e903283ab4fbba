//! `NoFalseDuplicate`: no server is rejected as a duplicate, because the operator never runs one server
//! id twice in a deployment.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::exemption::ExemptionSet;
use gamekeeper_core::base::event::Notice;
use gamekeeper_core::base::{Event, Problem};
use gamekeeper_core::server::Input;

#[derive(Default)]
struct NoFalseDuplicate;

inventory::submit!(
    Registration::new::<NoFalseDuplicate>(
        &[Invariant::NoFalseDuplicate],
        Lifetime::Process,
        &[FactKind::Input, FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for NoFalseDuplicate {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Input(Input::LinkUp { .. }) => {
                findings.count(Invariant::NoFalseDuplicate, ExemptionSet::NONE)
            }
            Fact::Event(Event::Notice(Notice::Problem(problem @ Problem::Duplicate(_)))) => {
                findings.require(Invariant::NoFalseDuplicate, false, || {
                    seen.cite(format!(
                        "is the only process with its id, but reports: {problem}"
                    ))
                })
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::ServerId;

    #[test]
    fn report_of_a_duplicate_is_a_violation() {
        let report = |problem| Event::Notice(Notice::Problem(problem));
        let mut script = Script::checking(Invariant::NoFalseDuplicate);
        script.link(1, 2);
        script.event(1, report(Problem::OtherDeployment(vec![ServerId(2)])));
        script.assert_holds(Invariant::NoFalseDuplicate);
        script.event(1, report(Problem::Duplicate(vec![ServerId(2)])));
        script.assert_violates(Invariant::NoFalseDuplicate);
    }
}
