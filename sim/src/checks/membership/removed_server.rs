//! `RemovedServer`: a member that has applied the removal of a server sends that server no later
//! transaction and no later snapshot, until the server is asked to return.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::links::Link;
use crate::model::messages::LinkMessage;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::model::removals::members_of;
use crate::model::servers::ServerModel;
use crate::setup::deployment::Deployment;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::{ServerId, Zxid};
use gamekeeper_core::replication::zab::message::Message;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct RemovedServer {
    /// The removed servers that were asked to return when this server last sent them data.
    asked: BTreeSet<ServerId>,
    /// The applied configuration when such a request was seen to have ended. As at its removal, the
    /// server may still be sent the entries up to that configuration.
    entitled: BTreeMap<ServerId, Zxid>,
}

inventory::submit!(
    Registration::new::<RemovedServer>(
        &[Invariant::RemovedServer],
        Lifetime::Process,
        &[FactKind::Sent]
    )
    .with_topics(&[Topic::Propose])
);

impl Check for RemovedServer {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if let Fact::Sent {
            step,
            link,
            message,
            ..
        } = seen.fact
            && let Some(sent) = last_zxid_in(message)
            && let Some(peer) = model.process(seen).links.recent_peer(link)
        {
            self.check(seen, step, peer, sent, model, findings);
        }
    }
}

impl RemovedServer {
    fn check(
        &mut self,
        seen: &Observation<'_>,
        step: &Step<'_>,
        peer: ServerId,
        sent: Zxid,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let Some((configuration, logged)) = step
            .server
            .applied_configuration()
            .zip(step.server.logged_configuration())
        else {
            return;
        };
        let removals = &model.ensembles().memberships[&configuration.ensemble].removed_at;
        if removals.is_empty() {
            return;
        }
        let Some(&removed_at) = removals.get(&peer) else {
            // A wrong server would send the same data to a removed server.
            return findings.count(Invariant::RemovedServer, ExemptionSet::NONE);
        };
        let members = members_of(logged);
        let is_asked = is_asked_to_return(
            peer,
            &members,
            model.server(seen.server()),
            model.deployment(),
        );
        if is_asked {
            self.asked.insert(peer);
        } else if self.asked.remove(&peer) {
            self.entitled.insert(peer, configuration.zxid);
        }
        let is_entitled = self.entitled.get(&peer).is_some_and(|last| sent <= *last);
        // A new leader may learn only at the end of a step that a removal is committed.
        let applied = if step.before.role.serves() {
            step.server.applied()
        } else {
            step.before.applied
        };
        let is_leak =
            removed_at < sent && removed_at <= applied && members.contains(&seen.server());
        let exemptions = Exemption::AskedToReturn.when(is_asked || is_entitled);
        findings.require_unless(Invariant::RemovedServer, exemptions, !is_leak, || {
            seen.cite(format!(
                "sends data up to zxid {sent} to server {peer}, which was removed at zxid \
                 {removed_at}"
            ))
        });
    }
}

/// True if the operator or a client is adding `removed` again. Without `reconfigEnabled`, a
/// member's `zoo.cfg` that lists the server is such a request, and so is the server's restart.
/// `members` are those of the last configuration in the sender's log.
fn is_asked_to_return(
    removed: ServerId,
    members: &BTreeSet<ServerId>,
    sender: &ServerModel,
    deployment: &Deployment,
) -> bool {
    if members.contains(&removed) || deployment.desired.contains(removed) {
        return true;
    }
    // Judge by what the peers have reported, because a partition can hide their edits.
    let asks = |link: &Link| match link.status.as_ref().and_then(LinkMessage::status) {
        Some(status) if link.peer == removed => !status.has_served,
        Some(status) => members.contains(&link.peer) && status.file.0.contains_key(&removed),
        None => false,
    };
    let file = &deployment.files[&sender.id];
    !file.reconfig_enabled
        && (file.lines.contains_key(&removed) || sender.process.links.iter().any(asks))
}

/// The last transaction whose data a message carries or announces.
fn last_zxid_in(message: &LinkMessage) -> Option<Zxid> {
    match message.control() {
        Some(Message::SnapBegin { zxid }) => Some(*zxid),
        _ => Some(message.entries().last()?.zxid),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::txn::Txn;

    /// The leader has applied the removal of server 4 at zxid 1.2.
    fn after_removal(reconfig_enabled: bool) -> Script {
        let mut script = Script::checking_in(Invariant::RemovedServer, |scenario| {
            scenario.settings.operator.reconfig_enabled = reconfig_enabled
        });
        script.elect(1, 1, &[2, 3, 4]);
        script.events(
            1,
            [configured(z(1, 1), &[1, 2, 3, 4]), delivered(z(1, 1), 7)],
        );
        script.events(1, [configured(z(1, 2), &[1, 2, 3]), delivered(z(1, 2), 7)]);
        script
    }

    fn proposal(zxid: Zxid) -> Message {
        Message::Propose(vec![entry(zxid, SESSION, &Txn::Error { code: -1 })])
    }

    #[test]
    fn removed_server_gets_data_only_up_to_its_removal() {
        for data in [proposal, |zxid| Message::SnapBegin { zxid }] {
            let mut script = after_removal(true);
            script.send(1, 4, &data(z(1, 2)));
            script.send(1, 3, &data(z(1, 3)));
            script.assert_holds(Invariant::RemovedServer);
            script.send(1, 4, &data(z(1, 3)));
            script.assert_violates(Invariant::RemovedServer);
        }
    }

    #[test]
    fn server_gets_data_while_the_operator_adds_it_again() {
        let mut script = after_removal(true);
        script.deploy(|deployment| deployment.desired.observers = [ServerId(4)].into());
        script.send(1, 4, &proposal(z(1, 3)));
        script.assert_exempt(Invariant::RemovedServer, Exemption::AskedToReturn);
        script.deploy(|deployment| deployment.desired.observers.clear());
        script.send(1, 4, &proposal(z(1, 4)));
        script.assert_violates(Invariant::RemovedServer);
    }

    #[test]
    fn restart_asks_to_return_only_without_reconfig_enabled() {
        let send_after_restart = |reconfig_enabled| {
            let mut script = after_removal(reconfig_enabled);
            script.receive(1, 4, &status_of(4, looking(1, 1)));
            script.send(1, 4, &proposal(z(1, 3)));
            script
        };
        send_after_restart(false).assert_exempt(Invariant::RemovedServer, Exemption::AskedToReturn);
        send_after_restart(true).assert_violates(Invariant::RemovedServer);
    }
}
