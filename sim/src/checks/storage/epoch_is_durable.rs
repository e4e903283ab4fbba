//! `EpochIsDurable`: each copy of the epoch record durably has an epoch before a server acts on it.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::Event;

/// The positions of the epochs in a copy, from `docs/internals/formats.md`.
const ACCEPTED_OFFSET: usize = 24;
const CURRENT_OFFSET: usize = 28;

#[derive(Default)]
struct EpochIsDurable;

inventory::submit!(
    Registration::new::<EpochIsDurable>(
        &[Invariant::EpochIsDurable],
        Lifetime::Process,
        &[FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for EpochIsDurable {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let (epoch, offset) = match seen.fact {
            Fact::Event(Event::EpochAccepted(epoch)) => (epoch, ACCEPTED_OFFSET),
            Fact::Event(Event::EpochCurrent(epoch)) => (epoch, CURRENT_OFFSET),
            _ => return,
        };
        let server = model.server(seen.server());
        for copy in ["epoch.a", "epoch.b"] {
            let bytes = server.process.disk().durable_bytes(copy);
            let durable = bytes.and_then(|bytes| read_epoch(&bytes, offset));
            let exemptions =
                Exemption::CorruptDisk.when(durable.is_none() && server.disk.is_corrupt);
            let is_durable = durable.is_some_and(|durable| durable >= epoch.0);
            findings.require_unless(Invariant::EpochIsDurable, exemptions, is_durable, || {
                let held = durable.map_or("no record".into(), |durable| format!("epoch {durable}"));
                seen.cite(format!(
                    "acts on epoch {epoch}, but {copy} durably has {held}"
                ))
            });
        }
    }
}

/// Reads one of the epochs of a copy. `None` if its checksum is wrong.
fn read_epoch(bytes: &[u8], offset: usize) -> Option<u32> {
    let (record, checksum) = bytes.split_last_chunk::<4>()?;
    let epoch = record.get(offset..)?.first_chunk::<4>()?;
    (crc32fast::hash(record).to_le_bytes() == *checksum).then(|| u32::from_le_bytes(*epoch))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{Epoch, ServerId};

    fn record(epoch: u32) -> Vec<u8> {
        let mut bytes = vec![0; ACCEPTED_OFFSET];
        bytes.extend([epoch.to_le_bytes(); 2].concat());
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Both copies have epoch 1, and `saved` durably has epoch 2.
    fn with_one_copy_saved(saved: &str) -> Script {
        let mut script = Script::checking(Invariant::EpochIsDurable);
        for copy in ["epoch.a", "epoch.b"] {
            script.emit(1, &[write_file(copy, &record(1)), sync_file(copy)]);
        }
        script.emit(1, &[write_file(saved, &record(2)), sync_file(saved)]);
        script
    }

    #[test]
    fn each_copy_must_be_written_and_synced_before_either_epoch_is_used() {
        for (saved, other) in [("epoch.a", "epoch.b"), ("epoch.b", "epoch.a")] {
            let steps = [write_file(other, &record(2)), sync_file(other)];
            for event in [Event::EpochAccepted, Event::EpochCurrent] {
                for done in 0..=steps.len() {
                    let mut script = with_one_copy_saved(saved);
                    script.emit(1, &steps[..done]);
                    script.event(1, event(Epoch(2)));
                    if done == steps.len() {
                        script.assert_holds(Invariant::EpochIsDurable);
                    } else {
                        script.assert_violates(Invariant::EpochIsDurable);
                        script.assert_cites(other);
                    }
                }
            }
        }
    }

    #[test]
    fn only_a_fault_excuses_a_corrupt_copy() {
        let mut script = with_one_copy_saved("epoch.a");
        script.emit(1, &[write_file("epoch.b", b"junk"), sync_file("epoch.b")]);
        script.report(Fact::DiskCorrupted {
            server: ServerId(1),
            has_lost_log: false,
        });
        script.event(1, Event::EpochAccepted(Epoch(2)));
        script.assert_exempt(Invariant::EpochIsDurable, Exemption::CorruptDisk);
        script.report(Fact::DiskRepaired(ServerId(1)));
        script.event(1, Event::EpochAccepted(Epoch(2)));
        script.assert_violates(Invariant::EpochIsDurable);
    }
}
