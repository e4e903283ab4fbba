//! `ConfigurationInLog`: a server uses the last configuration in its own log.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::configuration::ReplicaNames;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::replicas::acknowledged;
use gamekeeper_core::base::Event;
use std::collections::BTreeSet;

#[derive(Default)]
struct ConfigurationInLog;

inventory::submit!(
    Registration::new::<ConfigurationInLog>(
        &[Invariant::ConfigurationInLog],
        Lifetime::Ensemble,
        &[FactKind::Event, FactKind::Transmitted]
    )
    .with_topics(&[Topic::Acked, Topic::Ack])
);

impl Check for ConfigurationInLog {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let in_log = match seen.fact {
            Fact::Event(Event::Established { history_last, .. }) => Some(*history_last),
            _ => acknowledged(&seen.fact),
        };
        if let Some(zxid) = in_log
            && let Some(replicas) = model.replicas(seen)
            && let Some((since, used)) = replicas.used.get(&seen.server())
            && let Some((at, logged)) = replicas.logs.configuration_at(zxid.max(*since))
        {
            findings.require(Invariant::ConfigurationInLog, logged == used, || {
                let names = ReplicaNames::new(&BTreeSet::new(), [used, logged]);
                let used = names.describe(used);
                let logged = names.describe(logged);
                evidence![
                    seen => "uses the configuration {used}",
                    "the last configuration in its log is {logged}, at zxid {at}",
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
    fn server_must_use_a_configuration_that_it_acknowledges() {
        let mut script = Script::checking(Invariant::ConfigurationInLog);
        let zxid = z(1, 1);
        script.events(
            1,
            [proposed(zxid, 0), configured(zxid, &[1, 3, 4]), acked(zxid)],
        );
        script.assert_holds(Invariant::ConfigurationInLog);
        script.event(3, acked(zxid));
        script.assert_violates(Invariant::ConfigurationInLog);
    }

    #[test]
    fn leader_must_use_the_last_configuration_of_its_history() {
        let zxid = z(1, 1);
        let mut script = Script::checking(Invariant::ConfigurationInLog);
        script.events(1, [proposed(zxid, 0), configured(zxid, &[1, 3, 4])]);
        script.event(1, established(2, zxid));
        script.assert_holds(Invariant::ConfigurationInLog);
        script.event(3, established(3, zxid));
        script.assert_violates(Invariant::ConfigurationInLog);
    }
}
