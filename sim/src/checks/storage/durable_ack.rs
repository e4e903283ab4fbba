//! `DurableAck`: a transaction that a server acknowledged, and that any server delivered, is in the
//! acknowledging server's log or snapshot after every recovery.
//!
//! No leader truncates a delivered transaction, so it can only be missing if it was not durable
//! when it was acknowledged. A transaction that is not delivered yet may be truncated, even if another
//! leader delivers it later.
//!
//! A server whose recovery reports corruption is exempt if it has a new incarnation, which does not vote.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::ensembles::Ensemble;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::source::EventSource;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::event::DiskCondition;
use gamekeeper_core::base::{Event, Incarnation, Probe, ServerId, Zxid};
use gamekeeper_core::replication::zab::message::Message;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
struct DurableAck {
    /// The greatest zxid that each server acknowledged, and when.
    acked: BTreeMap<ServerId, (Zxid, EventSource)>,
    /// The same for the disks that were replaced, until their servers recover.
    replaced: BTreeMap<ServerId, (Zxid, EventSource)>,
    /// The zxid after which a leader last told each server to truncate its log.
    truncation_points: BTreeMap<ServerId, Zxid>,
    /// The incarnation at each server's last recovery.
    incarnations: BTreeMap<ServerId, Incarnation>,
}

inventory::submit!(
    Registration::new::<DurableAck>(
        &[Invariant::DurableAck],
        Lifetime::Ensemble,
        &[FactKind::Event, FactKind::Received, FactKind::DiskReplaced]
    )
    .with_topics(&[Topic::Acked, Topic::Probe])
);

impl Check for DurableAck {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Event(&(Event::Acked { zxid } | Event::SnapshotInstalled { zxid, .. })) => {
                let by = seen.by();
                let acked = self.acked.entry(by.server).or_insert((zxid, by));
                if zxid > acked.0 {
                    *acked = (zxid, by);
                }
            }
            Fact::Received { message, .. } => {
                if let Some(&Message::Trunc { after }) = message.control() {
                    self.truncation_points.insert(seen.server(), after);
                }
            }
            Fact::Event(Event::Probe(Probe::LogTruncated)) => {
                self.begin_truncation(seen.server(), model.ensemble(seen))
            }
            Fact::Event(&Event::Truncated { zxid }) => {
                if let Some((acked, _)) = self.acked.get_mut(&seen.server()) {
                    *acked = (*acked).min(zxid);
                }
            }
            Fact::Event(&Event::Recovered {
                last, incarnation, ..
            }) => {
                let keeps_vote =
                    self.incarnations.insert(seen.server(), incarnation) == Some(incarnation);
                self.check_recovery(seen.by(), last, keeps_vote, model.ensemble(seen), findings)
            }
            Fact::DiskReplaced(server) => self.replaced.extend(self.acked.remove_entry(&server)),
            _ => {}
        }
    }
}

impl DurableAck {
    /// Releases the undelivered transactions that the server has begun to truncate. After a crash they
    /// may be gone, although the truncation was never reported as complete.
    fn begin_truncation(&mut self, server: ServerId, ensemble: &Ensemble) {
        if let Some(after) = self.truncation_points.remove(&server)
            && let Some((acked, _)) = self.acked.get_mut(&server)
            && after < *acked
        {
            let delivered = ensemble.delivered.last_of(Zxid(after.0 + 1)..=*acked);
            *acked = delivered.unwrap_or(after);
        }
    }

    fn check_recovery(
        &mut self,
        by: EventSource,
        last: Zxid,
        keeps_vote: bool,
        ensemble: &Ensemble,
        findings: &mut Findings,
    ) {
        let condition = ensemble.disk_condition(by.server);
        let replaced = self.replaced.remove(&by.server);
        let kept = self
            .acked
            .get_mut(&by.server)
            .map(|acked| std::mem::replace(acked, (last, by)));
        let Some((acked, when)) = kept.or(replaced) else {
            return;
        };
        let loss = if condition == DiskCondition::Empty {
            Some(evidence![
                                when => "acknowledged zxid {acked} as durable",
                                by => "found an empty disk",
            ])
        } else {
            let lost = ensemble.delivered.last_of(Zxid(last.0 + 1)..=acked);
            lost.map(|lost| evidence![
                when => "acknowledged everything up to zxid {acked} as durable",
                by => "recovered a log that ends at zxid {last}, and keeps its incarnation",
                "zxid {lost} was delivered and is missing",
])
        };
        let exemptions = Exemption::CorruptDisk.when(condition.lacks_data() && !keeps_vote)
            | Exemption::ReplacedDisk.when(kept.is_none());
        findings.forbid_unless(Invariant::DurableAck, exemptions, loss);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    /// Server 1 acknowledges 1.3, and recovers a log that ends at 1.2.
    fn loses_an_entry(last_delivered: Zxid, condition: DiskCondition, incarnation: u64) -> Script {
        let mut script = Script::checking(Invariant::DurableAck);
        script.event(1, acked(z(1, 3)));
        script.event(2, delivered(last_delivered, 0));
        script.recover(1, |found| {
            found.last = z(1, 2);
            found.condition = condition;
            found.incarnation = incarnation;
        });
        script
    }

    #[test]
    fn only_undelivered_transactions_may_be_gone_after_recovery() {
        loses_an_entry(z(1, 2), DiskCondition::Intact, 1).assert_holds(Invariant::DurableAck);
        loses_an_entry(z(1, 3), DiskCondition::Intact, 1).assert_violates(Invariant::DurableAck);
    }

    #[test]
    fn interrupted_truncation_may_remove_only_what_was_undelivered_and_after_its_point() {
        let recover = |delivered_before: Zxid, has_begun: bool, last: Zxid| {
            let mut script = Script::checking(Invariant::DurableAck);
            script.event(1, acked(z(1, 3)));
            script.event(2, delivered(delivered_before, 0));
            script.link(1, 3);
            script.receive(1, 3, &Message::Trunc { after: z(1, 2) });
            if has_begun {
                script.event(1, Event::Probe(Probe::LogTruncated));
            }
            script.event(2, delivered(z(1, 3), 0));
            script.recover(1, |found| found.last = last);
            script
        };
        recover(z(1, 2), true, z(1, 2)).assert_holds(Invariant::DurableAck);
        recover(z(1, 2), false, z(1, 2)).assert_violates(Invariant::DurableAck);
        recover(z(1, 2), true, z(1, 1)).assert_violates(Invariant::DurableAck);
        recover(z(1, 3), true, z(1, 2)).assert_violates(Invariant::DurableAck);
    }

    #[test]
    fn server_that_reports_corruption_is_exempt_only_with_a_new_incarnation() {
        let corrupt = DiskCondition::Corrupt { mark: z(1, 3) };
        loses_an_entry(z(1, 3), corrupt, 2)
            .assert_exempt(Invariant::DurableAck, Exemption::CorruptDisk);
        loses_an_entry(z(1, 3), corrupt, 1).assert_violates(Invariant::DurableAck);
    }

    #[test]
    fn disk_may_be_empty_only_after_it_was_replaced() {
        let mut script = Script::checking(Invariant::DurableAck);
        script.event(1, acked(z(1, 1)));
        script.event(2, acked(z(1, 1)));
        script.report(Fact::DiskReplaced(ServerId(1)));
        script.recover(1, |found| found.condition = DiskCondition::Empty);
        script.assert_exempt(Invariant::DurableAck, Exemption::ReplacedDisk);
        script.recover(2, |found| found.condition = DiskCondition::Empty);
        script.assert_violates(Invariant::DurableAck);
    }
}
