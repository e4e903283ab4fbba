//! `SnapshotContent`: loading a finished snapshot gives the state that its server had at its zxid.
//!
//! Most snapshots are purged without ever being loaded. The check samples them, so that its cost is
//! proportional to the transactions of a run, even if each of them causes a snapshot.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::replica_data::{DataItem, list_data};
use crate::model::snapshot_format::{snapshot_body, snapshot_name_zxid};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::{DiskOp, Event, Zxid};
use gamekeeper_core::server::Output;
use gamekeeper_core::service::database::Database;

/// The number of items that may be compared for each applied transaction.
const ITEMS_PER_TXN: usize = 4;
/// Comparing this much data costs about as much as one item.
const BYTES_PER_ITEM: usize = 2048;

#[derive(Default)]
struct SnapshotContent {
    /// The cost of earlier comparisons that transactions have not paid for yet, in items.
    debt: usize,
    /// The state at the beginning of the sampled snapshot.
    expected: Option<(Zxid, Vec<DataItem>)>,
    /// The final names that snapshots have been given since the last local one was finished. The leader's
    /// snapshot may be written concurrently.
    files: Vec<String>,
}

inventory::submit!(
    Registration::new::<SnapshotContent>(
        &[Invariant::SnapshotContent],
        Lifetime::Process,
        &[FactKind::Output]
    )
    .with_topics(&[Topic::Delivered, Topic::Disk])
);

impl Check for SnapshotContent {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Output(step, output) = seen.fact else {
            return;
        };
        match output {
            Output::Event(Event::Delivered { .. }) => {
                self.debt = self.debt.saturating_sub(ITEMS_PER_TXN);
            }
            Output::Disk(request) => match &request.op {
                DiskOp::Create { file } if self.debt == 0 => {
                    let applied = step.server.applied();
                    if snapshot_name_zxid(file) == Some(applied) {
                        let database = step.server.copy_database();
                        let bytes = database.tree().data_bytes();
                        let items = list_data(database);
                        self.debt = items.len() + bytes / BYTES_PER_ITEM;
                        self.expected = Some((applied, items));
                    }
                }
                DiskOp::Rename { to, .. } if snapshot_name_zxid(to).is_some() => {
                    self.files.push(to.clone());
                }
                _ => {}
            },
            Output::Event(Event::SnapshotTaken { zxid }) => {
                self.check(*zxid, seen, model, findings)
            }
            _ => {}
        }
    }
}

impl SnapshotContent {
    fn check(
        &mut self,
        zxid: Zxid,
        seen: &Observation<'_>,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let files = std::mem::take(&mut self.files);
        let Some((_, expected)) = self.expected.take_if(|(begun, _)| *begun == zxid) else {
            return;
        };
        let load = |bytes: &[u8]| snapshot_body(bytes).map(Database::load);
        let disk = model.process(seen).disk();
        let loaded = files
            .iter()
            .rev()
            .filter(|file| snapshot_name_zxid(file) == Some(zxid))
            .find_map(|file| disk.inspect_visible(file, load)?);
        let may_be_corrupt = loaded.is_none() && model.server(seen.server()).disk.is_corrupt;
        let defect = match loaded {
            None => Some("is missing or has a wrong checksum".into()),
            Some(Err(error)) => Some(format!("cannot be loaded: {error}")),
            Some(Ok(database)) => find_difference(&list_data(database), &expected),
        };
        findings.forbid_unless(
            Invariant::SnapshotContent,
            Exemption::CorruptDisk.when(may_be_corrupt),
            defect.map(|defect| {
                vec![
                    seen.cite(format!("has written a wrong snapshot at zxid {zxid}")),
                    format!("its file {defect}").into(),
                ]
            }),
        );
    }
}

fn find_difference(loaded: &[DataItem], expected: &[DataItem]) -> Option<String> {
    let len = loaded.len().max(expected.len());
    let index = (0..len).find(|index| loaded.get(*index) != expected.get(*index))?;
    let [loaded, expected] = [loaded, expected].map(|items| match items.get(index) {
        Some(item) => format!("{item:?}"),
        None => "nothing".into(),
    });
    Some(format!("has {loaded} where the server had {expected}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::txn::Txn;

    /// A server with an empty database writes a snapshot with this body.
    fn write_snapshot(body: &[u8]) -> Script {
        let header = [&b"GKSNAP1\0"[..], &[0; 24]].concat();
        let trailer = [&[0; 16][..], &crc32fast::hash(body).to_le_bytes()].concat();
        let crc = crc32fast::hash(&[&header[..], &trailer].concat()).to_le_bytes();
        let file = "snap.0.0.1.tmp";
        let mut script = Script::checking(Invariant::SnapshotContent);
        script.emit(
            1,
            &[
                disk_op(DiskOp::Create { file: file.into() }),
                write_file(file, &[&header, body, &trailer, &crc].concat()),
                disk_op(DiskOp::Rename {
                    from: file.into(),
                    to: "snap.0.0".into(),
                }),
            ],
        );
        script.event(1, Event::SnapshotTaken { zxid: Zxid::ZERO });
        script
    }

    fn encode(database: &mut Database) -> Vec<u8> {
        let id = database.snapshot_begin();
        database.snapshot_next(id, 1 << 20).0.into()
    }

    #[test]
    fn snapshot_is_complete_and_has_no_later_transaction() {
        let mut database = Database::new();
        let body = encode(&mut database);
        write_snapshot(&body).assert_holds(Invariant::SnapshotContent);
        write_snapshot(&body[..body.len() - 1]).assert_violates(Invariant::SnapshotContent);
        let later = entry(z(1, 1), SESSION, &Txn::Error { code: -101 });
        database.apply(later.zxid, &later.payload).unwrap();
        write_snapshot(&encode(&mut database)).assert_violates(Invariant::SnapshotContent);
    }
}
