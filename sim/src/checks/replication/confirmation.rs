//! `SyncQuorum`: a leader replies to a forwarded `sync` only after a quorum has acknowledged a ping that
//! the leader sent after the `sync` arrived.
//!
//! `RenewalQuorum`: the same holds for an activity report, whose sender need not acknowledge a ping.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::model::quorum::is_quorum;
use gamekeeper_core::base::{Event, LinkId, Mono, ReplicaId};
use gamekeeper_core::replication::zab::message::{LearnerInfo, Message};
use gamekeeper_core::server::Output;
use gamekeeper_core::service::forwarding::{ForwardedRequest, LeaderReply, RequestId};
use std::collections::BTreeMap;

#[derive(Default)]
struct Confirmation {
    /// The round of the last ping that the server has sent in its present role.
    round: u64,
    /// The replica that each learner has claimed to be.
    learners: BTreeMap<LinkId, ReplicaId>,
    /// When the last ping that each learner has acknowledged was sent.
    pongs: BTreeMap<ReplicaId, Moment>,
    /// When each pending request arrived.
    pending: BTreeMap<(LinkId, Request), Moment>,
}

/// The round of the leader's latest ping, and the time on its clock.
#[derive(Clone, Copy)]
struct Moment {
    round: u64,
    at: Mono,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    Sync(RequestId),
    Report(Mono),
}

inventory::submit!(
    Registration::new::<Confirmation>(
        &[Invariant::SyncQuorum, Invariant::RenewalQuorum],
        Lifetime::Process,
        &[FactKind::Received, FactKind::Sent, FactKind::Output]
    )
    .with_topics(&[Topic::Ping, Topic::Pong, Topic::App])
);

impl Check for Confirmation {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Output(_, Output::Event(Event::Role(_))) => {
                self.round = 0;
                self.pongs.clear();
            }
            Fact::Received {
                step,
                link,
                message,
                ..
            } => {
                let now = Moment {
                    round: self.round,
                    at: step.now.mono,
                };
                match (message.control(), message.forwarded()) {
                    (Some(&Message::LearnerInfo(LearnerInfo { incarnation, .. })), _) => {
                        if let Some(server) = model.process(seen).links.peer(link) {
                            self.learners.insert(
                                link,
                                ReplicaId {
                                    server,
                                    incarnation,
                                },
                            );
                        }
                    }
                    (Some(&Message::Pong { round, sent }), _) => {
                        if let Some(learner) = self.learners.get(&link) {
                            self.pongs.insert(*learner, Moment { round, at: sent });
                        }
                    }
                    (_, Some(ForwardedRequest::Sync { id, .. })) => {
                        self.pending.insert((link, Request::Sync(*id)), now);
                    }
                    (_, Some(ForwardedRequest::Touch { at, .. })) => {
                        // A long report has several parts.
                        self.pending
                            .entry((link, Request::Report(*at)))
                            .or_insert(now);
                    }
                    _ => {}
                }
            }
            Fact::Sent {
                step,
                link,
                message,
                ..
            } => {
                let request = match (message.control(), message.reply()) {
                    (Some(Message::Ping { round, .. }), _) => {
                        self.round = *round;
                        return;
                    }
                    (_, Some(LeaderReply::Synced { id, .. })) => Request::Sync(*id),
                    (_, Some(LeaderReply::Touched { at, .. })) => Request::Report(*at),
                    _ => return,
                };
                self.check_reply(seen, step, link, request, findings);
            }
            _ => {}
        }
    }
}

impl Confirmation {
    fn check_reply(
        &mut self,
        seen: &Observation<'_>,
        step: &Step<'_>,
        link: LinkId,
        request: Request,
        findings: &mut Findings,
    ) {
        let (Some(arrival), Some(&sender)) = (
            self.pending.remove(&(link, request)),
            self.learners.get(&link),
        ) else {
            return;
        };
        let (invariant, name) = match request {
            Request::Sync(_) => (Invariant::SyncQuorum, "sync"),
            Request::Report(_) => (Invariant::RenewalQuorum, "report"),
        };
        let has_confirmed = |voter: ReplicaId| {
            let ping = self.pongs.get(&voter);
            let has_followed = match request {
                Request::Sync(_) => ping.is_some_and(|ping| ping.round > arrival.round),
                // A round's ping to a learner that owes replies can leave later than the others.
                Request::Report(_) => {
                    voter == sender || ping.is_some_and(|ping| ping.at >= arrival.at)
                }
            };
            voter.server == seen.server() || has_followed
        };
        let has_quorum = step
            .server
            .logged_configuration()
            .is_some_and(|last| is_quorum(last, has_confirmed));
        findings.require(invariant, has_quorum, || {
            seen.cite(format!(
                "replies to a {name} from server {}, but no quorum has acknowledged a ping since \
                 the {name} arrived",
                sender.server
            ))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::ConnId;

    /// Lets server 1 lead two voters and a server without a vote.
    fn start(invariant: Invariant) -> Script {
        let mut script = Script::checking(invariant);
        script.elect(1, 1, &[2, 3, 4]);
        for id in [2, 3, 4] {
            script.receive(1, id, &learner_info(1, 1));
        }
        script
    }

    #[test]
    fn only_the_report_of_an_admitted_voter_confirms_itself() {
        let renew = |from: u16, incarnation: u64| {
            let at = Mono(1);
            let report = ForwardedRequest::Touch {
                sessions: vec![SESSION],
                at,
            };
            let reply = LeaderReply::Touched {
                sessions: vec![SESSION],
                at,
                committed: z(1, 0),
            };
            let mut script = start(Invariant::RenewalQuorum);
            script.receive(1, from, &learner_info(incarnation, 1));
            script.receive(1, from, &Message::App(report.encode()));
            script.receive(1, 3, &Message::App(report.encode()));
            script.send(1, from, &Message::App(reply.encode()));
            script
        };
        renew(2, 1).assert_holds(Invariant::RenewalQuorum);
        renew(2, 2).assert_violates(Invariant::RenewalQuorum);
        renew(4, 1).assert_violates(Invariant::RenewalQuorum);
    }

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
        let mut script = start(Invariant::SyncQuorum);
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
