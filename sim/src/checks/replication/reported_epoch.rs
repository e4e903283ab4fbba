//! `ReportedEpoch`: the current epoch that a server reports to its peers is the one on its disk.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::messages::LinkMessage;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::{Epoch, Event};
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::replication::zab::status::PeerState;
use gamekeeper_core::server::Output;

#[derive(Default)]
struct ReportedEpoch {
    stored: Epoch,
}

inventory::submit!(
    Registration::new::<ReportedEpoch>(
        &[Invariant::ReportedEpoch],
        Lifetime::Process,
        &[FactKind::Output, FactKind::Sent]
    )
    .with_topics(&[Topic::Status])
);

impl Check for ReportedEpoch {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Output(
                _,
                Output::Event(Event::Recovered { current, .. } | Event::EpochCurrent(current)),
            ) => self.stored = *current,
            Fact::Sent {
                link,
                message,
                is_last_status,
                ..
            } => {
                if let Some(current) = reported_in(message, is_last_status)
                    && model.process(seen).links.peer(link).is_some()
                {
                    let stored = self.stored;
                    findings.require(Invariant::ReportedEpoch, current == stored, || {
                        seen.cite(format!(
                            "reports current epoch {current}, but has stored {stored}"
                        ))
                    });
                }
            }
            _ => {}
        }
    }
}

fn reported_in(message: &LinkMessage, is_last_status: bool) -> Option<Epoch> {
    if is_last_status && let PeerState::Looking { position, .. } = message.status()?.state {
        return Some(position.current);
    }
    match message.control()? {
        Message::AckEpoch { current, .. } => Some(*current),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn accepted_epoch_is_not_reported_as_current() {
        let reports: [fn(u32) -> Message; 2] = [
            |current| ack_epoch(true, current),
            |current| status_of(1, looking(current, 2)),
        ];
        for report in reports {
            let mut script = Script::checking(Invariant::ReportedEpoch);
            script.elect(2, 1, &[1]);
            script.event(1, Event::EpochAccepted(Epoch(2)));
            script.send(1, 2, &report(1));
            script.assert_holds(Invariant::ReportedEpoch);
            script.send(1, 2, &report(2));
            script.assert_violates(Invariant::ReportedEpoch);
        }
    }

    #[test]
    fn only_the_last_status_of_a_step_is_current() {
        let status = |current| message_to(2, &status_of(1, looking(current, 2)));
        let mut script = Script::checking(Invariant::ReportedEpoch);
        script.recover(1, |found| found.epoch = 3);
        script.link(1, 2);
        script.emit(1, &[status(2), status(3)]);
        script.assert_holds(Invariant::ReportedEpoch);
    }
}
