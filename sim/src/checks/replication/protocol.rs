//! `Protocol`: no server or client receives what the protocol does not allow in its current state.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::{Invariant, Scope};
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::scenario::Scenario;
use crate::setup::config;
use gamekeeper_core::base::{Event, Probe};
use gamekeeper_reports::rundir::{Evidence, Source};
use gamekeeper_workload::ProtocolError;

/// Probes that a server reports when it receives a message that no correct server sends. They
/// cannot occur legitimately, because all servers speak the same protocol and a frame corrupted in
/// transit closes the link.
pub const PROTOCOL_ERRORS: &[Probe] = &[
    Probe::GapInProposals,
    // An established leader lacks a committed entry, or a learner wrongly believes so.
    Probe::HistoryContradicted,
    Probe::UnexpectedFromLeader,
    Probe::UnexpectedFromLearner,
    Probe::UndecodableForwarded,
    Probe::UndecodableMessage,
    Probe::UnreadableConfiguration,
    Probe::SnapshotCorruptedInTransit,
    Probe::SnapshotNotLoaded,
];

#[derive(Default)]
struct Protocol;

inventory::submit!(Registration::new::<Protocol>(
    &[Invariant::Protocol],
    Lifetime::Run,
    &[
        FactKind::Received,
        FactKind::Event,
        FactKind::ClientsReported
    ]
));

impl Check for Protocol {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Received { .. } => {
                findings.count(Invariant::Protocol, findings.outside(Scope::FaultModel))
            }
            Fact::Event(Event::Probe(probe)) if PROTOCOL_ERRORS.contains(probe) => {
                let rollback = findings.outside(Scope::FaultModel);
                findings.require_unless(Invariant::Protocol, rollback, false, || {
                    seen.cite(format!("reports: {probe}"))
                });
            }
            Fact::ClientsReported(error) => {
                let found = error.map(|error| cite_protocol_error(model.scenario(), error));
                findings.forbid(Invariant::Protocol, found);
            }
            _ => {}
        }
    }
}

/// Cites the client that has observed a protocol error, at that moment.
fn cite_protocol_error(scenario: &Scenario, error: &ProtocolError) -> Evidence {
    let mut numbers = 0..config::clients_of(scenario).len() as u32;
    let machine = numbers.find(|number| error.address == Some(config::client_ip(*number)));
    let source = match (error.process, machine) {
        (None, Some(number)) => Source::Machine { number },
        // In a history, process 0 stands for no client.
        (process, _) => Source::Client {
            process: process.unwrap_or(0),
            record: None,
        },
    };
    Evidence::at(error.time, source, &error.text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::replication::zab::message::Message;

    #[test]
    fn unexpected_message_is_a_violation() {
        let mut script = Script::checking(Invariant::Protocol);
        script.elect(1, 1, &[2]);
        script.receive(2, 1, &Message::Commit { zxid: z(1, 1) });
        script.assert_holds(Invariant::Protocol);
        script.event(2, Event::Probe(Probe::UnexpectedFromLeader));
        script.assert_violates(Invariant::Protocol);
    }

    #[test]
    fn frame_that_a_client_rejects_is_a_violation() {
        let mut script = Script::checking(Invariant::Protocol);
        script.report(Fact::ClientsReported(None));
        script.assert_holds(Invariant::Protocol);
        let error = ProtocolError {
            time: 0,
            process: Some(1),
            address: None,
            text: "a reply is out of order".into(),
        };
        script.report(Fact::ClientsReported(Some(&error)));
        script.assert_violates(Invariant::Protocol);
    }

    #[test]
    fn report_counts_even_if_its_server_never_joins_an_ensemble() {
        let mut script = Script::checking(Invariant::Protocol);
        script.recover(4, |found| found.ensemble = None);
        script.event(4, Event::Probe(Probe::SnapshotCorruptedInTransit));
        script.assert_violates(Invariant::Protocol);
    }

    #[test]
    fn leaders_snapshot_must_load() {
        let mut script = Script::checking(Invariant::Protocol);
        script.event(1, Event::Probe(Probe::SnapshotNotLoaded));
        script.assert_violates(Invariant::Protocol);
    }
}
