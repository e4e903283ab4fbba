//! `FeatureLevel`: the level starts as high as the initial members allow, rises only once every
//! member has been upgraded, and never falls.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::releases::Releases;
use gamekeeper_core::base::{Event, FeatureLevel, Probe};
use gamekeeper_core::members::Configuration;
use gamekeeper_core::server::Output;
use std::ops::RangeInclusive;

#[derive(Default)]
struct RisingLevel {
    applied: FeatureLevel,
}

inventory::submit!(
    Registration::new::<RisingLevel>(
        &[Invariant::FeatureLevel],
        Lifetime::Process,
        &[FactKind::StepHandled, FactKind::Output]
    )
    .with_topics(&[])
);

impl Check for RisingLevel {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::StepHandled(step) => {
                let applied = step.server.level();
                let before = std::mem::replace(&mut self.applied, applied);
                if applied != before {
                    findings.require(Invariant::FeatureLevel, applied > before, || {
                        seen.cite(format!("went back to feature level {applied}"))
                    });
                }
            }
            Fact::Output(step, Output::Event(Event::Configuration(first)))
                if step.outputs.iter().any(is_bootstrap) =>
            {
                let level = first.level;
                let allowed = initial_levels(first, &model.deployment().releases);
                findings.require(Invariant::FeatureLevel, allowed.contains(&level), || {
                    let expected = level.clamp(*allowed.start(), *allowed.end());
                    seen.cite(format!(
                        "bootstrapped at feature level {level} instead of {expected}"
                    ))
                });
            }
            Fact::Output(_, Output::Event(Event::Configuration(last)))
                if last.level > model.ensembles().initial_level(Some(last.ensemble)) =>
            {
                let never_upgraded = &model.deployment().releases.never_upgraded;
                let old = last.members.keys().find(|id| never_upgraded.contains(id));
                let found = old.map(|old| {
                    seen.cite(format!(
                        "logged feature level {}, although member {old} was never upgraded",
                        last.level
                    ))
                });
                findings.forbid(Invariant::FeatureLevel, found);
            }
            _ => {}
        }
    }
}

fn is_bootstrap(output: &Output) -> bool {
    matches!(output, Output::Event(Event::Probe(Probe::Bootstrapped)))
}

/// The levels that a first configuration may have. Its writer may not have reached an observer, and
/// may not know yet that a member has changed its release.
fn initial_levels(first: &Configuration, releases: &Releases) -> RangeInclusive<FeatureLevel> {
    let members = || first.members.iter();
    if members().any(|(id, _)| releases.never_upgraded.contains(id)) {
        FeatureLevel::FIRST..=FeatureLevel::FIRST
    } else if members().any(|(id, member)| member.observes || releases.ever_previous.contains(id)) {
        FeatureLevel::FIRST..=FeatureLevel::LATEST
    } else {
        FeatureLevel::LATEST..=FeatureLevel::LATEST
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::ServerId;

    #[test]
    fn level_starts_as_high_as_the_initial_members_allow() {
        let bootstrap = |old: u16, level: FeatureLevel| {
            let mut script = Script::checking_in(Invariant::FeatureLevel, |scenario| {
                scenario.settings.operator.previous_release = vec![old]
            });
            let first = Configuration {
                level,
                ..configuration(z(0, 1), &[1, 2, 3])
            };
            let events = [
                Event::Probe(Probe::Bootstrapped),
                Event::Configuration(first.into()),
            ];
            script.emit(3, &events.map(Output::Event));
            script
        };
        let member = 1;
        let spare = 4;
        bootstrap(member, FeatureLevel::FIRST).assert_holds(Invariant::FeatureLevel);
        bootstrap(member, FeatureLevel::LATEST).assert_violates(Invariant::FeatureLevel);
        bootstrap(spare, FeatureLevel::LATEST).assert_holds(Invariant::FeatureLevel);
        bootstrap(spare, FeatureLevel::FIRST).assert_violates(Invariant::FeatureLevel);
    }

    #[test]
    fn level_never_falls() {
        let mut script = Script::checking(Invariant::FeatureLevel);
        script.server(1).level = FeatureLevel::LATEST;
        script.emit(1, &[]);
        script.assert_holds(Invariant::FeatureLevel);
        script.server(1).level = FeatureLevel::FIRST;
        script.emit(1, &[]);
        script.assert_violates(Invariant::FeatureLevel);
    }

    #[test]
    fn level_rises_only_once_every_member_is_upgraded() {
        let raise_after_upgrading = |servers: [u16; 3]| {
            let mut script = Script::checking_in(Invariant::FeatureLevel, |scenario| {
                scenario.settings.operator.previous_release = vec![1, 2, 3, 4]
            });
            for id in servers {
                script.deploy(|deployment| {
                    deployment
                        .releases
                        .install(ServerId(id), FeatureLevel::LATEST)
                });
            }
            script.event(1, Event::Configuration(upgraded(z(1, 1)).into()));
            script
        };
        raise_after_upgrading([1, 2, 3]).assert_holds(Invariant::FeatureLevel);
        raise_after_upgrading([1, 2, 4]).assert_violates(Invariant::FeatureLevel);
    }
}
