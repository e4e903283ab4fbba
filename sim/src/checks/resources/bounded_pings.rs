//! `BoundedPings`: apart from its periodic pings, a leader leaves only a few unanswered per link.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::LinkId;
use gamekeeper_core::base::limits::CONFIRMING_PINGS_MAX;
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_io::time::NS_PER_MS;
use std::collections::BTreeMap;

#[derive(Default)]
struct BoundedPings {
    links: BTreeMap<LinkId, Pings>,
}

inventory::submit!(
    Registration::new::<BoundedPings>(
        &[Invariant::BoundedPings],
        Lifetime::Process,
        &[FactKind::Received, FactKind::Sent]
    )
    .with_topics(&[Topic::Ping, Topic::Pong])
);

impl Check for BoundedPings {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Received { link, message, .. } => {
                if let Some(Message::Pong { round, .. }) = message.control()
                    && let Some(pings) = self.links.get_mut(&link)
                {
                    pings.extra.retain(|sent| sent > round);
                }
            }
            Fact::Sent { link, message, .. } => match message.control() {
                Some(Message::Ping { round, .. }) => {
                    let process = model.process(seen);
                    let Some(peer) = process.links.peer(link) else {
                        return;
                    };
                    let pings = self.links.entry(link).or_default();
                    let is_allowed =
                        pings.admit(seen.at_ns, process.config().zab.ping_ms(), *round);
                    let count = pings.extra.len();
                    findings.require(Invariant::BoundedPings, is_allowed, || {
                        seen.cite(format!(
                            "has sent server {peer} {count} extra pings without a reply"
                        ))
                    });
                }
                // The announcement has a ping of its own.
                Some(Message::Successor(_)) => _ = self.links.remove(&link),
                _ => {}
            },
            _ => {}
        }
    }
}

/// The pings that a leader has sent on one link.
#[derive(Default)]
struct Pings {
    /// The earliest time at which a ping counts as the next periodic one.
    periodic_ns: u64,
    /// The rounds of the other pings that are unanswered.
    extra: Vec<u64>,
}

impl Pings {
    /// Records a ping. Returns false if it is one too many.
    fn admit(&mut self, now_ns: u64, interval_ms: u64, round: u64) -> bool {
        if now_ns >= self.periodic_ns {
            // The leader's clock may be fast.
            self.periodic_ns = now_ns + interval_ms * NS_PER_MS * 95 / 100;
        } else {
            self.extra.push(round);
        }
        // An answered ping may have taken the place of a periodic one.
        self.extra.len() <= CONFIRMING_PINGS_MAX + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{Mono, ServerId};

    fn ping(per_interval: u64, is_answered: bool) -> Script {
        let mut script = Script::checking(Invariant::BoundedPings);
        script.elect(1, 1, &[2]);
        let config = script.model().server(ServerId(1)).process.config();
        let pause_ms = config.zab.ping_ms() / per_interval;
        let sent = Mono(0);
        for round in 0..20 {
            script.advance_ms(pause_ms);
            script.send(
                1,
                2,
                &Message::Ping {
                    round,
                    sent,
                    has_lost_quorum: false,
                },
            );
            if is_answered {
                script.receive(1, 2, &Message::Pong { round, sent });
            }
        }
        script
    }

    #[test]
    fn only_periodic_pings_may_stay_unanswered_without_limit() {
        ping(1, false).assert_holds(Invariant::BoundedPings);
        ping(2, true).assert_holds(Invariant::BoundedPings);
        ping(2, false).assert_violates(Invariant::BoundedPings);
    }
}
