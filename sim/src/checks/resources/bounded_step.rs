//! `BoundedStep`: the work of a step, as `core` counts it, is within the bound for the server's state.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::Event;
use gamekeeper_core::base::event::Role;

#[derive(Default)]
struct BoundedStep;

inventory::submit!(Registration::new::<BoundedStep>(
    &[Invariant::BoundedStep],
    Lifetime::Process,
    &[FactKind::StepHandled]
));

impl Check for BoundedStep {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        let Fact::StepHandled(step) = seen.fact else {
            return;
        };
        let work = step.server.service_state().work;
        if work > 0 && step.input.is_some() {
            let replays = step.before.role == Role::Recovering
                || step
                    .events()
                    .any(|event| matches!(event, Event::Established { .. }));
            let exemptions = Exemption::LogReplay.when(replays);
            let work_max = step.before.work_max;
            findings.require_unless(Invariant::BoundedStep, exemptions, work <= work_max, || {
                seen.cite(format!(
                    "did {work} units of work in one step; the bound is {work_max}"
                ))
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn a_server_without_a_leader_may_exceed_the_bound_only_to_replay_its_log() {
        let mut script = Script::checking(Invariant::BoundedStep);
        script.event(1, Event::Role(Role::Looking));
        script.server(1).work_max = 100;
        script.server(1).service.work = 100;
        script.emit(1, &[]);
        script.assert_holds(Invariant::BoundedStep);
        script.server(1).service.work = 101;
        script.event(1, established(1, z(0, 0)));
        script.assert_exempt(Invariant::BoundedStep, Exemption::LogReplay);
        script.emit(1, &[]);
        script.assert_violates(Invariant::BoundedStep);
    }
}
