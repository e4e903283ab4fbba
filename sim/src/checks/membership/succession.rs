//! `Succession`: a leader that steps down for a transfer is followed by the server that the operator has
//! named, if both are healthy and in contact with a healthy quorum. Other servers may have any fault.
//! `NoDisconnect` checks that the clients keep their connections.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::messages::MessageKind;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::{Epoch, Event, Probe, ServerId};
use gamekeeper_core::server::{Input, Output};
use gamekeeper_io::time::NS_PER_MS;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct Succession {
    /// The ordered pairs of servers that have no fault.
    contacts: BTreeMap<(ServerId, ServerId), Contact>,
    transfer: Option<Transfer>,
}

struct Contact {
    healthy_since_ns: u64,
    /// The first server's election link to the second works. Redialling takes several ticks, so that
    /// is assumed only once a cluster would be stable, unless a status proves it earlier.
    is_up: bool,
}

struct Transfer {
    from: ServerId,
    to: ServerId,
    /// The epoch that `from` led.
    epoch: Epoch,
    /// The servers of that epoch that have been in contact with `from` and `to` throughout.
    supporters: BTreeSet<ServerId>,
    has_handed_over: bool,
}

inventory::submit!(Registration::new::<Succession>(
    &[Invariant::Succession],
    Lifetime::Run,
    &[FactKind::Received, FactKind::Output, FactKind::Tick]
));

impl Check for Succession {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Received { link, message, .. }
                if link.is_dialled() && message.is(MessageKind::Status) =>
            {
                if let Some(peer) = model.process(seen).links.peer(link)
                    && let Some(contact) = self.contacts.get_mut(&(seen.server(), peer))
                {
                    // An earlier status may be a retransmission on a link that the peer has closed.
                    let aftermath_ns = model.health().bounds.delays.aftermath_ms() * NS_PER_MS;
                    contact.is_up |= contact.healthy_since_ns + aftermath_ns <= seen.at_ns;
                }
            }
            Fact::Output(step, Output::Event(Event::Probe(Probe::TransferBegan))) => {
                if let Some(Input::TransferLeadership(to)) = step.input {
                    self.transfer = self.begin(seen.server(), *to, model);
                }
            }
            Fact::Output(_, Output::Event(Event::Probe(Probe::Transferred))) => {
                if let Some(transfer) = &mut self.transfer {
                    transfer.has_handed_over |= transfer.from == seen.server();
                }
            }
            Fact::Tick(_) => {
                self.update_contacts(seen.at_ns, model);
                self.check(seen.at_ns, model, findings);
            }
            _ => {}
        }
    }
}

impl Succession {
    fn begin(&self, from: ServerId, to: ServerId, model: &ClusterModel) -> Option<Transfer> {
        let epoch = model.server(from).led_epoch()?;
        let supporters = model
            .servers()
            .iter()
            .filter(|server| server.leadership() == Some((from, epoch)))
            .map(|server| server.id)
            .filter(|id| self.reaches(*id, [from, to]))
            .collect();
        Some(Transfer {
            from,
            to,
            epoch,
            supporters,
            has_handed_over: false,
        })
    }

    fn reaches(&self, id: ServerId, peers: [ServerId; 2]) -> bool {
        let is_up = |a, b| {
            self.contacts
                .get(&(a, b))
                .is_some_and(|contact| contact.is_up)
        };
        peers
            .into_iter()
            .all(|peer| peer == id || is_up(id, peer) && is_up(peer, id))
    }

    fn update_contacts(&mut self, now_ns: u64, model: &ClusterModel) {
        let ids = || model.servers().iter().map(|server| server.id);
        for a in ids() {
            for b in ids().filter(|b| *b != a) {
                if model.is_healthy_pair(a, b) {
                    let contact = self.contacts.entry((a, b)).or_insert(Contact {
                        healthy_since_ns: now_ns,
                        is_up: false,
                    });
                    contact.is_up |=
                        contact.healthy_since_ns + model.health().bounds.settle_ns <= now_ns;
                } else {
                    self.contacts.remove(&(a, b));
                }
            }
        }
    }

    fn check(&mut self, now_ns: u64, model: &ClusterModel, findings: &mut Findings) {
        let Some(mut transfer) = self.transfer.take() else {
            return;
        };
        let Transfer { from, to, .. } = transfer;
        transfer
            .supporters
            .retain(|id| self.reaches(*id, [from, to]));
        let next = model
            .servers()
            .leadership()
            .filter(|(_, epoch)| *epoch > transfer.epoch);
        let Some((leader, epoch)) = next else {
            self.transfer = Some(transfer);
            return;
        };
        if !transfer.has_handed_over {
            return;
        }
        let health = model.health();
        let supports = |id| transfer.supporters.contains(&id);
        let is_supported = supports(to) && health.quorum.is_met(supports);
        let exemptions = health.bounds.timing_exemption()
            | Exemption::RecentFault.when(!is_supported)
            | Exemption::LaterEpoch.when(epoch.0 > transfer.epoch.0 + 1);
        findings.require_unless(Invariant::Succession, exemptions, leader == to, || {
            model.source(leader, now_ns).cite(format!(
                "leads epoch {epoch}, but server {from} transferred the leadership to server {to}"
            ))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{LinkId, LinkKind};

    /// Server 1 has led for this long, and server 3 has a fault.
    fn leading_for_s(seconds: u64) -> Script {
        let mut script = Script::checking(Invariant::Succession);
        script.elect(1, 1, &[2, 3]);
        script.machine(3).works = false;
        script.tick();
        script.wait_s(seconds);
        script
    }

    /// Transfers the leadership to server 2, but elects `winner`.
    fn transfer(mut script: Script, winner: u16) -> Script {
        let probes = [Probe::TransferBegan, Probe::Transferred];
        let outputs = probes.map(|probe| Output::Event(Event::Probe(probe)));
        script.step(1, Input::TransferLeadership(ServerId(2)), &outputs);
        script.elect(winner, 2, &[1]);
        script.tick();
        script
    }

    #[test]
    fn the_successor_wins_unless_it_has_a_fault() {
        transfer(leading_for_s(30), 2).assert_holds(Invariant::Succession);
        transfer(leading_for_s(30), 3).assert_violates(Invariant::Succession);
        let mut script = leading_for_s(30);
        script.machine(2).breaks += 1;
        transfer(script, 3).assert_exempt(Invariant::Succession, Exemption::RecentFault);
    }

    #[test]
    fn statuses_in_both_directions_end_the_excuse_of_a_fault() {
        let with_statuses = |seconds, pairs: &[(u16, u16)]| {
            let mut script = leading_for_s(seconds);
            for &(id, peer) in pairs {
                let link = LinkId::dialled(1);
                let up = Input::LinkUp {
                    link,
                    peer: ServerId(peer),
                    kind: LinkKind::Election,
                    source: None,
                };
                script.step(id, up, &[]);
                let message = vec![MessageKind::Status as u8].into();
                script.step(id, Input::LinkMessage { link, message }, &[]);
            }
            transfer(script, 3)
        };
        let both = [(1, 2), (2, 1)];
        with_statuses(3, &both).assert_violates(Invariant::Succession);
        for script in [with_statuses(1, &both), with_statuses(3, &both[..1])] {
            script.assert_exempt(Invariant::Succession, Exemption::RecentFault);
        }
    }
}
