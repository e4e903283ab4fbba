//! `Succession`: in an episode, a leader that steps down for a transfer is followed by the server that the
//! operator has named, if no other cause affects either of them or a quorum. Other servers may have any
//! fault. `ConnectionKept` checks that the clients keep their connections.

use super::client_view::{causes_at, faults_end_ns};
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::causes::CauseKind;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::scenario::Kind;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::{Epoch, Event, Probe, ServerId};
use gamekeeper_core::server::{Input, Output};

#[derive(Default)]
struct Succession {
    transfer: Option<Transfer>,
}

struct Transfer {
    from: ServerId,
    to: ServerId,
    /// The epoch that `from` led.
    epoch: Epoch,
    /// The index of the operator's action among the causes.
    cause: usize,
    has_handed_over: bool,
}

inventory::submit!(
    Registration::new::<Succession>(
        &[Invariant::Succession],
        Lifetime::Run,
        &[FactKind::Output, FactKind::Tick]
    )
    .with_topics(&[Topic::Probe])
);

impl Check for Succession {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if model.scenario().settings.kind != Kind::Episode {
            return;
        }
        match seen.fact {
            Fact::Output(step, Output::Event(Event::Probe(Probe::TransferBegan))) => {
                let mut causes = model.causes().iter();
                if let Some(&Input::TransferLeadership(to)) = step.input
                    && let Some(epoch) = model.server(seen.server()).led_epoch()
                    && let Some(cause) =
                        causes.rposition(|cause| matches!(cause.kind, CauseKind::Action(_)))
                {
                    self.abandon(findings);
                    self.transfer = Some(Transfer {
                        from: seen.server(),
                        to,
                        epoch,
                        cause,
                        has_handed_over: false,
                    });
                }
            }
            Fact::Output(_, Output::Event(Event::Probe(Probe::Transferred))) => {
                if let Some(transfer) = &mut self.transfer {
                    transfer.has_handed_over |= transfer.from == seen.server();
                }
            }
            Fact::Output(_, Output::Event(Event::Probe(Probe::TransferAbandoned))) => {
                self.abandon(findings)
            }
            Fact::Tick(_) => self.check(seen.at_ns, model, findings),
            _ => {}
        }
    }
}

impl Succession {
    fn abandon(&mut self, findings: &mut Findings) {
        if self.transfer.take().is_some() {
            findings.count(Invariant::Succession, Exemption::AbandonedTransfer.into());
        }
    }

    fn check(&mut self, now_ns: u64, model: &ClusterModel, findings: &mut Findings) {
        if let Some((leader, epoch)) = model.servers().leadership()
            && let Some(transfer) = self.transfer.take_if(|transfer| transfer.epoch < epoch)
        {
            let Transfer { from, to, .. } = transfer;
            let exemptions = transfer.excuse(epoch, now_ns, model);
            findings.require_unless(Invariant::Succession, exemptions, leader == to, || {
                model.source(leader, now_ns).cite(format!(
                    "leads epoch {epoch}, but server {from} transferred the leadership to server {to}"
                ))
            });
        }
    }
}

impl Transfer {
    /// Why any server may lead the epoch that has followed the transfer.
    fn excuse(&self, epoch: Epoch, now_ns: u64, model: &ClusterModel) -> ExemptionSet {
        let (earlier, rest) = model.causes().split_at(self.cause);
        let mut others = causes_at(model.scenario(), earlier, rest[0].start_ns, 0);
        others.extend(&rest[1..]);
        let is_spared = |id: ServerId| !others.iter().any(|cause| cause.may_affect(id.0));
        let is_supported =
            is_spared(self.from) && is_spared(self.to) && model.health().quorum.is_met(is_spared);
        Exemption::OverlappingFaults.when(!is_supported)
            | Exemption::LaterEpoch.when(epoch.0 > self.epoch.0 + 1)
            | Exemption::AfterFaults.when(now_ns >= faults_end_ns(model))
            | Exemption::AbandonedTransfer.when(!self.has_handed_over)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::promises::testing::settled_episode;
    use crate::checks::testing::*;
    use crate::scenario::Action;
    use gamekeeper_runner::plan::Target;

    /// Begins a transfer to server 2 some time after a fault of one server, but elects `winner`.
    fn transfer(faulty: u16, after_s: u64, end: Probe, winner: u16) -> Script {
        let mut script = settled_episode(Invariant::Succession, 3);
        script.isolate_for_s(faulty, 2);
        script.wait_s(after_s);
        let target = Target::Server(2);
        script.report(Fact::ActionBegan(Action::Transfer { target }));
        let outputs = [Probe::TransferBegan, end].map(|probe| Output::Event(Event::Probe(probe)));
        script.step(1, Input::TransferLeadership(ServerId(2)), &outputs);
        script.elect(winner, 2, &[1]);
        script.tick();
        script
    }

    #[test]
    fn the_successor_wins_unless_it_or_the_leader_has_had_a_recent_fault() {
        transfer(3, 0, Probe::Transferred, 2).assert_holds(Invariant::Succession);
        transfer(3, 0, Probe::Transferred, 3).assert_violates(Invariant::Succession);
        for faulty in [1, 2] {
            transfer(faulty, 31, Probe::Transferred, 3)
                .assert_exempt(Invariant::Succession, Exemption::OverlappingFaults);
            transfer(faulty, 32, Probe::Transferred, 3).assert_violates(Invariant::Succession);
        }
    }

    #[test]
    fn transfer_without_a_handover_is_counted() {
        for end in [Probe::TransferAbandoned, Probe::LeaderLostQuorum] {
            transfer(3, 0, end, 3)
                .assert_exempt(Invariant::Succession, Exemption::AbandonedTransfer);
        }
    }
}
