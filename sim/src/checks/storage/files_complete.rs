//! `FilesComplete`: no crash or disk fault removes a file that a server needs in order to start.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{FactKind, Observation};
use crate::setup::exemption::Exemption;
use gamekeeper_core::replication::log::{MissingFile, check_complete};

#[derive(Default)]
struct FilesComplete;

inventory::submit!(Registration::new::<FilesComplete>(
    &[Invariant::FilesComplete],
    Lifetime::Process,
    &[FactKind::OpeningFiles]
));

impl Check for FilesComplete {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let disk = model.process(seen).disk();
        let files: Vec<String> = disk.files().into_iter().map(|(name, _)| name).collect();
        if files.is_empty() {
            return;
        }
        let read = |name: &str, len: usize| {
            let prefix = |bytes: &[u8]| bytes[..len.min(bytes.len())].to_vec();
            disk.inspect_visible(name, prefix).unwrap_or_default()
        };
        // The server binary makes the same check, and does not start if it fails.
        let missing = check_complete(&files, read).err();
        let has_lost_log = model.server(seen.server()).disk.has_lost_log;
        let exemptions =
            Exemption::LostLog.when(has_lost_log && missing == Some(MissingFile::ReplaceableLog));
        let found = missing.map(|missing| {
            vec![
                seen.cite(format!("cannot start: {missing}")),
                files.join(", ").into(),
            ]
        });
        findings.forbid_unless(Invariant::FilesComplete, exemptions, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::model::observation::Fact;
    use gamekeeper_core::base::DiskOp;

    #[test]
    fn server_needs_an_epoch_record_its_log_and_the_mark() {
        let needed = ["epoch.a", "log.0000000000000001", "mark"];
        for lost in needed {
            let mut script = Script::checking(Invariant::FilesComplete);
            script.emit(1, &needed.map(|file| write_file(file, b"")));
            script.emit(
                1,
                &[write_file("snap.0000000000000001.0000000000000001", b"")],
            );
            script.report_of(1, Fact::OpeningFiles);
            script.assert_holds(Invariant::FilesComplete);
            script.emit(1, &[disk_op(DiskOp::Delete { file: lost.into() })]);
            script.report_of(1, Fact::OpeningFiles);
            script.assert_violates(Invariant::FilesComplete);
        }
    }
}
