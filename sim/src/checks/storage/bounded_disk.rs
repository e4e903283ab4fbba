//! `BoundedDisk`: the disk usage of a server does not grow without bound, and its log reaches back
//! to the oldest snapshot that it must retain.
//!
//! Checked once at the end of a run, when the servers have recovered from all faults.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::retention::{DiskFaults, find_unpurged};
use crate::setup::exemption::{Exemption, ExemptionSet};

#[derive(Default)]
struct BoundedDisk;

inventory::submit!(Registration::new::<BoundedDisk>(
    &[Invariant::BoundedDisk],
    Lifetime::Process,
    &[FactKind::DiskInspected]
));

impl Check for BoundedDisk {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::DiskInspected { may_purge } = seen.fact else {
            return;
        };
        let server = model.server(seen.server());
        let sizes = &model.scenario().settings.sizes;
        let find = |faults| find_unpurged(sizes, server.process.disk(), faults);
        let none = DiskFaults::default();
        let found = find(none);
        let mut exemptions = ExemptionSet::NONE;
        if found.is_some() {
            let DiskFaults {
                was_limited,
                repaired_from,
                headers,
            } = DiskFaults::of(server);
            let explains = |faults| find(faults).is_none();
            exemptions = Exemption::DiskWasLow.when(explains(DiskFaults {
                was_limited,
                ..none
            })) | Exemption::RepairedLog.when(explains(DiskFaults {
                repaired_from,
                ..none
            })) | Exemption::UnreadableHeader
                .when(explains(DiskFaults { headers, ..none }));
            if exemptions == ExemptionSet::NONE {
                exemptions = Exemption::PurgeInFlight.when(may_purge);
            }
        }
        findings.forbid_unless(
            Invariant::BoundedDisk,
            exemptions,
            found.map(|excess| seen.cite(format!("keeps {excess}"))),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::event::DiskCondition;
    use gamekeeper_core::base::{DiskDone, DiskError, DiskOp, DiskToken, DiskValue, Zxid};
    use gamekeeper_core::server::{Input, Output};

    /// Server 1 retains two snapshots, at zxids 5 and 6.
    fn purged() -> Script {
        let mut script = Script::checking_in(Invariant::BoundedDisk, |scenario| {
            scenario.settings.sizes.snapshots_kept = 2
        });
        script.emit(1, &files(&["snap.1.5", "snap.1.6"]));
        script
    }

    fn files(names: &[&str]) -> Vec<Output> {
        names.iter().map(|name| write_file(name, b"")).collect()
    }

    fn segment_after(base: u64) -> Output {
        write_file("log.1", &[&[0; 48][..], &base.to_le_bytes()].concat())
    }

    fn inspect(script: &mut Script) {
        script.report_of(1, Fact::DiskInspected { may_purge: false });
    }

    #[test]
    fn one_file_too_many_is_a_violation_at_the_second_inspection() {
        let cases = [
            (
                files(&["a.tmp", "b.tmp", "c.tmp", "d.tmp", "e.tmp", "f.tmp"]),
                "6 temporary files",
            ),
            (files(&["corrupt.log.1"]), "although it has caught up"),
            (files(&["snap.1.4", "snap.1.3", "snap.1.2"]), "5 snapshots"),
            (files(&["snap.0.4"]), "superseded"),
            (
                [5, 4, 3].map(|zxid| write_log(Zxid(zxid), b"")).into(),
                "2 log segments",
            ),
            ([5, 6].map(segment_after).into(), "its log starts after"),
        ];
        for (writes, evidence) in cases {
            let (allowed, excess) = writes.split_at(writes.len() - 1);
            let mut script = purged();
            script.emit(1, allowed);
            inspect(&mut script);
            script.assert_holds(Invariant::BoundedDisk);
            script.emit(1, excess);
            script.report_of(1, Fact::DiskInspected { may_purge: true });
            script.assert_exempt(Invariant::BoundedDisk, Exemption::PurgeInFlight);
            inspect(&mut script);
            script.assert_violates(Invariant::BoundedDisk);
            script.assert_cites(evidence);
        }
    }

    #[test]
    fn low_disk_excuses_only_a_short_log() {
        let mut script = purged();
        script.step(1, free_space(1_000), &[segment_after(6)]);
        inspect(&mut script);
        script.assert_exempt(Invariant::BoundedDisk, Exemption::DiskWasLow);
        script.emit(1, &files(&["snap.0.4"]));
        inspect(&mut script);
        script.assert_violates(Invariant::BoundedDisk);
    }

    #[test]
    fn unreadable_header_excuses_earlier_segments_while_a_snapshot_needs_its_own() {
        let inspect_after_reads = |end: u64, results: &[Result<DiskValue, DiskError>]| {
            let mut script = purged();
            script.emit(1, &[2, 3, end].map(|zxid| write_log(Zxid(zxid), b"")));
            script.emit(1, &[segment_after(end)]);
            for result in results.iter().cloned() {
                let read = DiskOp::Read {
                    file: segment_of(Zxid(end)),
                    offset: 0,
                    len: 96,
                };
                script.emit(1, &[disk_op(read)]);
                let token = DiskToken(1);
                script.step(1, Input::Disk(DiskDone { token, result }), &[]);
            }
            inspect(&mut script);
            script
        };
        let header = DiskValue::Bytes(vec![0; 96].into());
        let reads = [Err(DiskError::Io), Err(DiskError::Io), Ok(header)];
        let not_retried = &reads[..1];
        let failed = &reads[..2];
        inspect_after_reads(6, failed)
            .assert_exempt(Invariant::BoundedDisk, Exemption::UnreadableHeader);
        inspect_after_reads(5, failed).assert_violates(Invariant::BoundedDisk);
        inspect_after_reads(6, not_retried).assert_violates(Invariant::BoundedDisk);
        inspect_after_reads(6, &reads).assert_violates(Invariant::BoundedDisk);
    }

    #[test]
    fn repaired_log_may_start_at_the_snapshot_of_the_repair() {
        let mut script = purged();
        script.recover(1, |found| {
            found.snapshot = Zxid(6);
            found.condition = DiskCondition::Corrupt { mark: Zxid(7) };
        });
        script.emit(1, &[segment_after(6)]);
        inspect(&mut script);
        script.assert_exempt(Invariant::BoundedDisk, Exemption::RepairedLog);
        script.emit(1, &[segment_after(7)]);
        inspect(&mut script);
        script.assert_violates(Invariant::BoundedDisk);
    }
}
