//! `BoundedWindow`: a leader sends a learner no entries while that learner's window is full.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::{LinkId, Zxid};
use gamekeeper_core::replication::zab::message::Message;
use std::collections::BTreeMap;

#[derive(Default)]
struct BoundedWindow {
    /// The last zxid and the size of each unacknowledged batch of entries, by link.
    unacked: BTreeMap<LinkId, Vec<(Zxid, usize)>>,
}

inventory::submit!(
    Registration::new::<BoundedWindow>(
        &[Invariant::BoundedWindow],
        Lifetime::Process,
        &[FactKind::Received, FactKind::Sent]
    )
    .with_topics(&[Topic::Propose, Topic::Ack])
);

impl Check for BoundedWindow {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Received { link, message, .. } => {
                if let Some(Message::Ack { zxid }) = message.control()
                    && let Some(batches) = self.unacked.get_mut(&link)
                {
                    batches.retain(|(last, _)| last > zxid);
                }
            }
            Fact::Sent { link, message, .. } => {
                let Some(last) = message.entries().last() else {
                    return;
                };
                let batches = self.unacked.entry(link).or_default();
                let bytes: usize = batches.iter().map(|(_, bytes)| bytes).sum();
                batches.push((last.zxid, message.bytes().len()));
                let window_bytes = model.process(seen).config().zab.limits.window_bytes;
                findings.require(Invariant::BoundedWindow, bytes < window_bytes, || {
                    seen.cite(format!(
                        "sends entries on {link:?} with {bytes} bytes unacknowledged"
                    ))
                });
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::committed_log::Entry;

    #[test]
    fn a_full_window_admits_entries_only_after_an_acknowledgement() {
        let mut script = Script::checking(Invariant::BoundedWindow);
        script.restart(1, |config, _| config.zab.limits.window_bytes = 1_000);
        script.link(1, 2);
        let batch = |counter| {
            Message::Propose(vec![Entry {
                zxid: z(1, counter),
                payload: vec![0; 600].into(),
            }])
        };
        script.send(1, 2, &batch(1));
        script.send(1, 2, &batch(2));
        script.receive(1, 2, &Message::Ack { zxid: z(1, 1) });
        script.send(1, 2, &batch(3));
        script.assert_holds(Invariant::BoundedWindow);
        script.send(1, 2, &batch(4));
        script.assert_violates(Invariant::BoundedWindow);
    }
}
