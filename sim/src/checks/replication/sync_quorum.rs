//! `SyncQuorum`: a leader replies to a forwarded `sync` only after a quorum has acknowledged a ping that
//! the leader sent after the `sync` arrived.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::quorum::is_quorum;
use gamekeeper_core::base::{Event, LinkId, ReplicaId, ServerId};
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::server::Output;
use gamekeeper_core::service::forwarding::{ForwardedRequest, LeaderReply, RequestId};
use std::collections::BTreeMap;

#[derive(Default)]
struct SyncQuorum {
    /// The round of the last ping that the server has sent in its present role.
    round: u64,
    /// The last round that each learner has acknowledged.
    pongs: BTreeMap<ServerId, u64>,
    /// For each pending `sync`, the round of the last ping before it arrived.
    syncs: BTreeMap<(LinkId, RequestId), u64>,
}

inventory::submit!(Registration::new::<SyncQuorum>(
    &[Invariant::SyncQuorum],
    Lifetime::Process,
    &[FactKind::Received, FactKind::Sent, FactKind::Output]
));

impl Check for SyncQuorum {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let peer_of = |link| model.process(seen).links.peer(link);
        match seen.fact {
            Fact::Output(_, Output::Event(Event::Role(_))) => {
                self.round = 0;
                self.pongs.clear();
            }
            Fact::Received { link, message, .. } => {
                if let Some(Message::Pong { round, .. }) = message.control() {
                    self.pongs.extend(peer_of(link).map(|peer| (peer, *round)));
                } else if let Some(ForwardedRequest::Sync { id, .. }) = message.forwarded() {
                    self.syncs.insert((link, *id), self.round);
                }
            }
            Fact::Sent {
                step,
                link,
                message,
                ..
            } => {
                if let Some(Message::Ping { round, .. }) = message.control() {
                    self.round = *round;
                } else if !self.syncs.is_empty()
                    && let Some(LeaderReply::Synced { id, .. }) = message.reply()
                    && let Some(round) = self.syncs.remove(&(link, *id))
                    && let Some(peer) = peer_of(link)
                {
                    let has_confirmed = |voter: ReplicaId| {
                        voter.server == seen.server()
                            || self.pongs.get(&voter.server) > Some(&round)
                    };
                    let has_quorum = step
                        .server
                        .logged_configuration()
                        .is_some_and(|last| is_quorum(last, has_confirmed));
                    findings.require(Invariant::SyncQuorum, has_quorum, || {
                        seen.cite(format!(
                            "replies to a sync from server {peer}, but no quorum has acknowledged \
                             a ping since the sync arrived"
                        ))
                    });
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{ConnId, Mono};

    /// Lets the leader receive a `sync` between its pings 1 and 2, and reply after one pong.
    fn reply_after_pong(from: u16, round: u64) -> Script {
        let id = RequestId {
            conn: ConnId(1),
            number: 1,
        };
        let sent = Mono(0);
        let sync = ForwardedRequest::Sync {
            id,
            session: SESSION,
        };
        let synced = LeaderReply::Synced { id, upto: z(1, 0) };
        let mut script = Script::checking(Invariant::SyncQuorum);
        script.elect(1, 1, &[2, 3, 4]);
        script.send(
            1,
            from,
            &Message::Ping {
                round: 1,
                sent,
                has_lost_quorum: false,
            },
        );
        script.receive(1, 2, &Message::App(sync.encode()));
        script.send(
            1,
            from,
            &Message::Ping {
                round: 2,
                sent,
                has_lost_quorum: false,
            },
        );
        script.receive(1, from, &Message::Pong { round, sent });
        script.send(1, 2, &Message::App(synced.encode()));
        script
    }

    #[test]
    fn only_a_later_ping_confirms_a_sync() {
        reply_after_pong(3, 2).assert_holds(Invariant::SyncQuorum);
        reply_after_pong(3, 1).assert_violates(Invariant::SyncQuorum);
    }

    #[test]
    fn server_without_a_vote_confirms_nothing() {
        reply_after_pong(4, 2).assert_violates(Invariant::SyncQuorum);
    }
}
