//! `JointConsensus`: a leader changes the voters only once the previous change is committed, and keeps
//! the last incoming voters as the only or the outgoing ones.
//!
//! The checks of quorums take the voters from the leader's log, so they rely on this one. It judges every
//! proposed configuration, whether a client, an edited file or an admission has caused it.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::configuration::{PublishedConfiguration, ReplicaNames};
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::event::Payload;
use gamekeeper_core::base::{Event, Zxid};
use gamekeeper_core::txn::decode_configuration;
use std::collections::BTreeSet;

#[derive(Default)]
struct JointConsensus;

inventory::submit!(
    Registration::new::<JointConsensus>(
        &[Invariant::JointConsensus],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[Topic::Proposed])
);

impl Check for JointConsensus {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(Event::Proposed {
            zxid,
            payload: Payload::Shared(payload),
        }) = seen.fact
        else {
            return;
        };
        let Ok(Some(proposed)) = decode_configuration(payload) else {
            return;
        };
        let replicas = &model.ensemble(seen).replicas;
        // The first configuration of an ensemble follows nothing, and precedes the first election.
        if !replicas.logs.has_had_leader() {
            return;
        }
        // An earlier leader's competing change could still win.
        if !replicas.logs.is_established(zxid.epoch()) {
            let what = format!("proposes a configuration at zxid {zxid} before it is established");
            return findings.forbid(Invariant::JointConsensus, Some(seen.cite(what)));
        }
        let previous = Zxid(zxid.0 - 1);
        let Some((last_at, last)) = replicas.logs.configuration_at(previous) else {
            return;
        };
        // A deposed leader's log may have left the committed one.
        let committed_upto = replicas.logs.common_prefix(previous, replicas.committed);
        let committed = replicas.logs.configuration_at(committed_upto);
        let next = PublishedConfiguration::of(&proposed);
        let reason = if next.voter_sets == last.voter_sets {
            None
        } else if committed.is_none_or(|(_, committed)| committed.voter_sets != last.voter_sets) {
            Some("that change of the voters is not committed")
        } else if next.voter_sets.first() != last.voter_sets.last() {
            Some("its incoming voters are neither the only nor the outgoing voters of the proposal")
        } else {
            None
        };
        let found = reason.map(|reason| {
            let names = ReplicaNames::new(&BTreeSet::new(), [&next, last]);
            let next = names.describe(&next);
            let last = names.describe(last);
            evidence![
                seen => "proposes the configuration {next} at zxid {zxid}",
                "the last configuration in its log is {last}, at zxid {last_at}, and {reason}",
            ]
        });
        findings.forbid(Invariant::JointConsensus, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{Incarnation, ServerId};
    use gamekeeper_core::committed_log::Entry;
    use gamekeeper_core::members::Configuration;

    fn elected() -> Script {
        let mut script = Script::checking(Invariant::JointConsensus);
        script.elect(1, 1, &[2, 3]);
        script
    }

    fn propose(script: &mut Script, leader: u16, configuration: Configuration) {
        let Entry { zxid, payload } = Entry::of_configuration(configuration.clone(), 0);
        let payload = Payload::Shared(payload);
        script.event(leader, Event::Proposed { zxid, payload });
        script.event(leader, Event::Configuration(configuration.into()));
    }

    #[test]
    fn voters_change_through_a_committed_joint_configuration() {
        let mut script = elected();
        propose(&mut script, 1, configuration(z(1, 1), &[1, 2, 3]));
        propose(&mut script, 1, joint(z(1, 2), &[1, 2]));
        propose(&mut script, 1, joint(z(1, 3), &[1, 2]));
        script.event(1, delivered(z(1, 2), 0));
        propose(&mut script, 1, configuration(z(1, 4), &[1, 2]));
        script.assert_holds(Invariant::JointConsensus);
    }

    #[test]
    fn joint_configuration_may_follow_a_committed_one_but_only_from_its_incoming_voters() {
        let second = |outgoing: &[u16]| {
            let mut script = elected();
            propose(&mut script, 1, joint(z(1, 1), &[1]));
            script.event(1, delivered(z(1, 1), 0));
            let mut next = joint(z(1, 2), &[1, 2]);
            next.outgoing = Some(configuration(z(1, 2), outgoing).members);
            propose(&mut script, 1, next);
            script
        };
        second(&[1]).assert_holds(Invariant::JointConsensus);
        second(&[1, 2, 3]).assert_violates(Invariant::JointConsensus);
    }

    #[test]
    fn leader_must_be_established_first() {
        let mut script = elected();
        propose(&mut script, 2, joint(z(2, 1), &[1, 2]));
        script.assert_violates(Invariant::JointConsensus);
        script.assert_cites("before it is established");
    }

    #[test]
    fn admission_needs_a_joint_configuration() {
        let mut script = elected();
        let mut admitted = configuration(z(1, 1), &[1, 2, 3]);
        let member = admitted.members.get_mut(&ServerId(3)).unwrap();
        member.incarnation = Some(Incarnation::new(2));
        propose(&mut script, 1, admitted);
        script.assert_violates(Invariant::JointConsensus);
        script.assert_cites("neither the only nor the outgoing");
    }

    #[test]
    fn commits_of_a_later_leader_do_not_commit_the_joint_configuration() {
        let mut script = elected();
        propose(&mut script, 1, joint(z(1, 1), &[1, 2]));
        script.elect(2, 2, &[3]);
        script.events(2, [proposed(z(2, 1), 0), delivered(z(2, 1), 0)]);
        propose(&mut script, 1, configuration(z(1, 2), &[1, 2]));
        script.assert_violates(Invariant::JointConsensus);
        script.assert_cites("not committed");
    }
}
