//! `GaplessSegment`: a new log segment omits no committed transaction before a committed record.
//!
//! Recovery copies records into the first write of a segment. If it omits a corrupt one, the copy has no
//! trace of the corruption, and at the end of an epoch the zxids do not reveal the gap either. Data is
//! lost only if the snapshot that covers the gap is corrupted too, so the check judges the write.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::disk_corruption::Segment;
use gamekeeper_core::base::Zxid;

#[derive(Default)]
struct GaplessSegment;

inventory::submit!(Registration::new::<GaplessSegment>(
    &[Invariant::GaplessSegment],
    Lifetime::Process,
    &[FactKind::LogWritten]
));

impl Check for GaplessSegment {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if let Fact::LogWritten(write) = seen.fact
            && write.offset == 0
            && let Some(mut previous) = Segment::base(write.data)
            && let Some(ensemble) = model.ensembles().of(seen.server())
        {
            let delivered = &ensemble.delivered;
            for (zxid, payload) in write.records.payloads() {
                // The zxid is not enough, because the operator may have moved the directory to another
                // ensemble, which the model learns only after recovery.
                let hash = crc32fast::hash(&write.data[payload]);
                if delivered
                    .get(zxid)
                    .is_some_and(|(delivered_hash, _)| *delivered_hash == hash)
                {
                    let omitted = delivered.last_of(Zxid(previous.0 + 1)..=Zxid(zxid.0 - 1));
                    let found = omitted.map(|omitted| {
                        seen.cite(format!(
                            "writes zxid {zxid} directly after {previous} to {}, but {omitted} is committed",
                            write.file
                        ))
                    });
                    findings.forbid(Invariant::GaplessSegment, found);
                }
                previous = zxid;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::model::observation::LogWrite;

    /// Writes a segment whose base is zero.
    fn copy(script: &mut Script, zxids: &[Zxid], content: u8) {
        let mut bytes = vec![0; 96];
        for zxid in zxids {
            let record = write_log(*zxid, &[content]);
            bytes.extend_from_slice(LogWrite::of(&record).unwrap().data);
        }
        script.emit(1, &[write_file("log.1", &bytes)]);
    }

    #[test]
    fn copy_must_not_omit_a_committed_transaction() {
        let history = [z(1, 1), z(1, 2), z(2, 1)];
        for incomplete in [[z(1, 1), z(2, 1)], [z(1, 2), z(2, 1)]] {
            let mut script = Script::checking(Invariant::GaplessSegment);
            script.events(2, history.map(|zxid| delivered(zxid, 0)));
            copy(&mut script, &history, 0);
            // These records belong to another history.
            copy(&mut script, &incomplete, 1);
            script.assert_holds(Invariant::GaplessSegment);
            copy(&mut script, &incomplete, 0);
            script.assert_violates(Invariant::GaplessSegment);
        }
    }
}
