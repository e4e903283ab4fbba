//! `ConnectedCandidate`: a server votes for itself only while it has links to a quorum.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::quorum::is_quorum;
use gamekeeper_core::base::ReplicaId;

#[derive(Default)]
struct ConnectedCandidate;

inventory::submit!(
    Registration::new::<ConnectedCandidate>(
        &[Invariant::ConnectedCandidate],
        Lifetime::Process,
        &[FactKind::Sent]
    )
    .with_topics(&[Topic::Status])
);

impl Check for ConnectedCandidate {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Sent {
            step,
            link,
            message,
            is_last_status: true,
        } = seen.fact
        else {
            return;
        };
        let links = &model.process(seen).links;
        let is_candidate = message
            .status()
            .is_some_and(|status| status.vote() == Some(status.replica));
        if is_candidate && links.peer(link).is_some() {
            let is_linked = |voter: ReplicaId| {
                voter.server == seen.server()
                    || links
                        .iter()
                        .any(|link| link.is_open() && link.peer == voter.server)
            };
            let has_quorum = step
                .server
                .logged_configuration()
                .is_some_and(|last| is_quorum(last, is_linked));
            findings.require(Invariant::ConnectedCandidate, has_quorum, || {
                seen.cite("votes for itself without links to a quorum")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Event;
    use gamekeeper_core::server::Input;

    #[test]
    fn closed_link_does_not_count() {
        let mut script = Script::checking(Invariant::ConnectedCandidate);
        script.link(1, 2);
        script.link(1, 4);
        script.send(1, 4, &status_of(1, looking(0, 1)));
        script.step(1, Input::LinkDown { link: link_to(2) }, &[]);
        script.send(1, 4, &status_of(1, looking(0, 3)));
        script.assert_holds(Invariant::ConnectedCandidate);
        script.send(1, 4, &status_of(1, looking(0, 1)));
        script.assert_violates(Invariant::ConnectedCandidate);
    }

    #[test]
    fn joint_configuration_needs_links_to_both_majorities() {
        let mut script = Script::checking(Invariant::ConnectedCandidate);
        script.link(1, 2);
        script.send(1, 2, &status_of(1, looking(0, 1)));
        script.assert_holds(Invariant::ConnectedCandidate);
        script.event(1, Event::Configuration(joint(z(1, 1), &[1, 3, 4]).into()));
        script.send(1, 2, &status_of(1, looking(0, 1)));
        script.assert_violates(Invariant::ConnectedCandidate);
    }
}
