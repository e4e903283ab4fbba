//! `BoundedDisk`: the disk usage of a server does not grow without bound, and it retains its snapshots
//! and their log.
//!
//! Checked once at the end of a run, when the servers have recovered from all faults.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::retention::find_unpurged;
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
        let sizes = &model.scenario().settings.sizes;
        let found = find_unpurged(sizes, model.server(seen.server()));
        let exemptions = found.as_ref().map_or(ExemptionSet::NONE, |unpurged| {
            unpurged.exemptions | Exemption::PurgeInFlight.when(may_purge)
        });
        findings.forbid_unless(
            Invariant::BoundedDisk,
            exemptions,
            found.map(|unpurged| seen.cite(format!("keeps {}", unpurged.what))),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{DiskDone, DiskError, DiskOp, DiskToken, ServerId, Zxid};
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
            (files(&["snap.1.4", "snap.1.3"]), "4 snapshots"),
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
    fn server_with_too_few_snapshots_must_not_have_purged_its_log() {
        let with_log_after = |base| {
            let mut script = Script::checking(Invariant::BoundedDisk);
            script.emit(1, &files(&["snap.1.6", "snap.1.7.0.tmp"]));
            script.emit(1, &[segment_after(base)]);
            inspect(&mut script);
            script
        };
        with_log_after(0).assert_holds(Invariant::BoundedDisk);
        // The snapshot may have come from the leader.
        with_log_after(6).assert_holds(Invariant::BoundedDisk);
        with_log_after(4).assert_violates(Invariant::BoundedDisk);
    }

    fn corrupt(script: &mut Script) {
        script.report(Fact::DiskCorrupted {
            server: ServerId(1),
            has_lost_log: false,
        });
    }

    fn fail(script: &mut Script, op: DiskOp) {
        script.emit(1, &[disk_op(op)]);
        let token = DiskToken(1);
        let result = Err(DiskError::Io);
        script.step(1, Input::Disk(DiskDone { token, result }), &[]);
    }

    fn leak_segments(fault: impl FnOnce(&mut Script)) -> Script {
        let mut script = purged();
        fault(&mut script);
        script.emit(1, &[3, 4].map(|zxid| write_log(Zxid(zxid), b"")));
        inspect(&mut script);
        script
    }

    #[test]
    fn damage_excuses_only_segments() {
        let read = DiskOp::Read {
            file: "log.1".into(),
            offset: 0,
            len: 96,
        };
        for mut script in [
            leak_segments(corrupt),
            leak_segments(|script| fail(script, read)),
        ] {
            script.assert_exempt(Invariant::BoundedDisk, Exemption::DamagedDisk);
            script.emit(1, &files(&["snap.0.4"]));
            inspect(&mut script);
            script.assert_violates(Invariant::BoundedDisk);
        }
    }

    #[test]
    fn low_space_other_errors_and_the_damage_of_an_earlier_disk_excuse_no_leak() {
        leak_segments(|script| script.step(1, free_space(1_000), &[]))
            .assert_violates(Invariant::BoundedDisk);
        leak_segments(|script| fail(script, DiskOp::SyncDir))
            .assert_violates(Invariant::BoundedDisk);
        let replace = |script: &mut Script| {
            corrupt(script);
            script.report(Fact::DiskReplaced(ServerId(1)));
        };
        leak_segments(replace).assert_violates(Invariant::BoundedDisk);
    }
}
