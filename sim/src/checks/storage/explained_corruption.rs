//! `ExplainedCorruption`: a server reports disk corruption only if a fault has corrupted its disk.
//!
//! Recovery reports a record as corrupt if other data on the disk proves that it was durable.
//! Without a disk fault, this means that the server wrongly considered a write durable (it
//! acknowledged before the sync, or ignored a failed sync) and lost it in a power loss. Such a
//! server does not vote, so no other invariant would find the bug.
//!
//! A fault explains such reports until the disk is no longer corrupt and the server has served
//! again.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::Event;
use gamekeeper_core::base::event::DiskCondition;

#[derive(Default)]
struct ExplainedCorruption;

inventory::submit!(
    Registration::new::<ExplainedCorruption>(
        &[Invariant::ExplainedCorruption],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for ExplainedCorruption {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(Event::Recovered {
            last,
            condition: reported,
            ..
        }) = seen.fact
        else {
            return;
        };
        let server = seen.server();
        let condition = model.ensemble(seen).disk_condition(server);
        let what = match condition {
            DiskCondition::Empty => return,
            DiskCondition::Intact => String::new(),
            DiskCondition::Corrupt { mark } => format!("its log previously reached zxid {mark}"),
            DiskCondition::EpochsLost => "its epoch records are lost".to_string(),
        };
        let disk = &model.server(server).disk;
        let records = || {
            let mut records = evidence![
                seen => "recovered a log up to zxid {last} and reports corruption: {what}",
                "no fault has corrupted the disk of server {server}",
            ];
            if reported.lacks_data() {
                records.extend_from_slice(&disk.writes.corruption);
            }
            records
        };
        findings.require_unless(
            Invariant::ExplainedCorruption,
            Exemption::CorruptDisk.when(disk.is_corrupt),
            condition == DiskCondition::Intact,
            records,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::ServerId;
    use gamekeeper_core::base::event::CorruptionSite;
    use gamekeeper_core::base::event::Notice;

    #[test]
    fn fault_explains_corruption_until_the_repair() {
        let mut script = Script::checking(Invariant::ExplainedCorruption);
        let server = ServerId(1);
        script.report(Fact::DiskCorrupted {
            server,
            has_lost_log: false,
        });
        let corrupt = DiskCondition::Corrupt { mark: z(1, 3) };
        script.recover(1, |found| found.condition = corrupt);
        script.assert_exempt(Invariant::ExplainedCorruption, Exemption::CorruptDisk);
        script.report(Fact::DiskRepaired(server));
        script.recover(1, |found| found.condition = corrupt);
        script.assert_violates(Invariant::ExplainedCorruption);
    }

    #[test]
    fn new_incarnation_counts_as_a_report() {
        let mut script = Script::checking(Invariant::ExplainedCorruption);
        script.recover(1, |_| ());
        script.assert_holds(Invariant::ExplainedCorruption);
        script.recover(1, |found| found.incarnation = 7);
        script.assert_violates(Invariant::ExplainedCorruption);
    }

    #[test]
    fn violation_cites_the_file_and_the_last_write() {
        let mut script = Script::checking(Invariant::ExplainedCorruption);
        script.emit(1, &[write_file("epoch.a", &[0; 64])]);
        let site = CorruptionSite {
            file: "epoch.a".into(),
            offset: 0,
        };
        script.event(1, Event::Notice(Notice::Corruption(site)));
        script.recover(1, |found| found.condition = DiskCondition::EpochsLost);
        let report = format!("{:?}", script.violation());
        assert!(
            report.contains("found epoch.a corrupt at offset 0"),
            "{report}"
        );
        assert!(report.contains("wrote bytes 0..64 of epoch.a"), "{report}");
    }
}
