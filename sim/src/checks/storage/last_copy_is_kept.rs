//! `LastCopyIsKept`: no server deletes, truncates or replaces the last intact copy of a committed
//! transaction. A copy is a log record with the committed payload, or an intact snapshot at that
//! zxid or a later one, on any member's disk.
//!
//! Files are recognised by their content, according to `docs/internals/formats.md`, so a server may
//! keep a copy under any name that is not temporary.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::committed_log::CommittedLog;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::snapshot_format::snapshot_zxid;
use crate::model::source::EventSource;
use crate::scenario::UNFINISHED_SUFFIX;
use crate::setup::disk_corruption::Segment;
use gamekeeper_core::base::{DiskOp, ServerId, Zxid};
use gamekeeper_core::server::Output;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct LastCopyIsKept {
    /// The servers to check. Only a storage incident has any, because the check reads whole files.
    members: Vec<ServerId>,
    /// The length that a file has once the submitted operations are complete. Without it, servers
    /// that delete their copies concurrently would excuse each other.
    remaining: BTreeMap<(ServerId, String), usize>,
    /// The operation that would undo a server's last one, if that was a rename.
    rename_back: BTreeMap<ServerId, DiskOp>,
}

inventory::submit!(
    Registration::new::<LastCopyIsKept>(
        &[Invariant::LastCopyIsKept],
        Lifetime::Run,
        &[FactKind::Incident, FactKind::Killed, FactKind::Executing]
    )
    .with_topics(&[Topic::Disk])
);

impl Check for LastCopyIsKept {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Incident(true) => self.members = model.deployment().desired.members().collect(),
            Fact::Incident(false) => self.members.clear(),
            Fact::Killed => self
                .remaining
                .retain(|(owner, _), _| *owner != seen.server()),
            Fact::Executing(Output::Disk(request)) if self.members.contains(&seen.server()) => {
                self.check(seen.by(), &request.op, model, findings)
            }
            _ => {}
        }
    }
}

impl LastCopyIsKept {
    /// Checks an operation that a server is about to submit.
    fn check(
        &mut self,
        by: EventSource,
        op: &DiskOp,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let server = by.server;
        // Renaming a file back replaces nothing, although the disk may still show its old name.
        if self.rename_back.remove(&server).as_ref() == Some(op) {
            return;
        }
        let (verb, file, len) = match op {
            DiskOp::Delete { file } => ("deletes", file, 0),
            DiskOp::Truncate { file, len } => ("truncates", file, *len as usize),
            DiskOp::Rename { to, .. } => ("replaces", to, 0),
            _ => return,
        };
        let mut lost = self.held(model, server, file);
        let has_copies = !lost.is_empty();
        self.remaining.insert((server, file.clone()), len);
        for owner in &self.members {
            let disk = model.server(*owner).process.disk();
            for (other, _) in disk.files().iter().rev() {
                if !lost.is_empty() {
                    lost = &lost - &self.held(model, *owner, other);
                }
            }
        }
        if let DiskOp::Rename { from, to } = op {
            let back = DiskOp::Rename {
                from: to.clone(),
                to: from.clone(),
            };
            self.rename_back.insert(server, back);
            self.remaining.remove(&(server, to.clone()));
            let moved = model
                .server(server)
                .process
                .disk()
                .inspect_visible(from, |bytes| found_in(model.log(), bytes));
            lost = &lost - &moved.unwrap_or_default();
        }
        let count = lost.len();
        let what = lost.first().map(|first| {
            format!(
                "{verb} {file}, which has the last intact copy of {count} committed transactions, \
                 from zxid {first}"
            )
        });
        if has_copies {
            findings.forbid(Invariant::LastCopyIsKept, what.map(|what| by.cite(what)));
        }
    }

    /// The committed transactions of which a file has an intact copy.
    fn held(&self, model: &ClusterModel, server: ServerId, file: &str) -> BTreeSet<Zxid> {
        if file.ends_with(UNFINISHED_SUFFIX) {
            return BTreeSet::new();
        }
        let len = self
            .remaining
            .get(&(server, file.into()))
            .copied()
            .unwrap_or(usize::MAX);
        let read = |bytes: &[u8]| found_in(model.log(), &bytes[..len.min(bytes.len())]);
        let held = model
            .server(server)
            .process
            .disk()
            .inspect_visible(file, read);
        held.unwrap_or_default()
    }
}

fn found_in(log: &CommittedLog, bytes: &[u8]) -> BTreeSet<Zxid> {
    if let Some(last) = snapshot_zxid(bytes) {
        return log
            .iter()
            .map(|entry| entry.zxid)
            .filter(|zxid| *zxid <= last)
            .collect();
    }
    let segment = Segment::read(bytes);
    segment
        .payloads()
        .filter_map(|(zxid, payload)| {
            (log.get(zxid)?.hash == crc32fast::hash(&bytes[payload])).then_some(zxid)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::txn::Txn;

    const TXN: Txn = Txn::Error { code: -1 };

    /// A storage incident in which only server 1 has the committed zxid 1.1.
    fn incident() -> Script {
        let mut script = Script::checking(Invariant::LastCopyIsKept);
        script.elect(1, 1, &[2, 3]);
        script.commit(1, SESSION, &TXN);
        script.report(Fact::Incident(true));
        script
    }

    fn copy() -> Output {
        write_log(z(1, 1), &entry(z(1, 1), SESSION, &TXN).payload)
    }

    fn delete() -> Output {
        disk_op(DiskOp::Delete {
            file: segment_of(z(1, 1)),
        })
    }

    fn snapshot(zxid: Zxid) -> Vec<u8> {
        // The CRC-32 of the empty body is 0.
        let mut bytes = [&b"GKSNAP1\0"[..], &[0; 12], &zxid.0.to_le_bytes(), &[0; 24]].concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    #[test]
    fn last_copy_is_not_deleted_truncated_or_replaced() {
        let truncate = DiskOp::Truncate {
            file: segment_of(z(1, 1)),
            len: 8,
        };
        let replace = DiskOp::Rename {
            from: "empty.tmp".into(),
            to: segment_of(z(1, 1)),
        };
        for destroy in [[delete()], [disk_op(truncate)], [disk_op(replace)]] {
            let mut script = incident();
            script.emit(2, &[copy()]);
            script.emit(1, &destroy);
            script.assert_holds(Invariant::LastCopyIsKept);
            script.emit(2, &destroy);
            script.assert_violates(Invariant::LastCopyIsKept);
        }
    }

    #[test]
    fn last_copy_may_be_renamed_and_back() {
        let mut script = incident();
        script.emit(2, &[copy()]);
        script.emit(2, &[delete()]);
        let name = segment_of(z(1, 1));
        for (from, to) in [(name.as_str(), "other"), ("other", name.as_str())] {
            let rename = disk_op(DiskOp::Rename {
                from: from.into(),
                to: to.into(),
            });
            script.report_of(1, Fact::Executing(&rename));
        }
        script.assert_holds(Invariant::LastCopyIsKept);
        script.report_of(1, Fact::Executing(&delete()));
        script.assert_violates(Invariant::LastCopyIsKept);
    }

    #[test]
    fn concurrent_deletions_do_not_excuse_each_other() {
        let mut script = incident();
        script.emit(2, &[copy()]);
        script.report_of(1, Fact::Executing(&delete()));
        script.assert_holds(Invariant::LastCopyIsKept);
        script.report_of(2, Fact::Executing(&delete()));
        script.assert_violates(Invariant::LastCopyIsKept);
    }

    #[test]
    fn other_copy_must_be_intact_finished_and_recent() {
        let delete_beside = |other| {
            let mut script = incident();
            script.emit(2, &[other]);
            script.emit(1, &[delete()]);
            script
        };
        let intact = snapshot(z(1, 1));
        let mut corrupt = intact.clone();
        corrupt[10] ^= 1;
        delete_beside(write_file("snap.1", &intact)).assert_holds(Invariant::LastCopyIsKept);
        for other in [
            write_file("snap.1.tmp", &intact),
            write_file("snap.1", &corrupt),
            write_file("snap.1", &snapshot(z(1, 0))),
            write_log(z(1, 1), b"corrupt"),
        ] {
            delete_beside(other).assert_violates(Invariant::LastCopyIsKept);
        }
    }
}
