//! `FailedSyncHalts`: a server halts as soon as a sync of its directory fails, whatever the error.
//!
//! Its new names are not durable, and the volume may fail every write until it is remounted (row
//! D5 in `docs/sim/fault-model.md`).

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::event::Role;

#[derive(Default)]
struct FailedSyncHalts;

inventory::submit!(Registration::new::<FailedSyncHalts>(
    &[Invariant::FailedSyncHalts],
    Lifetime::Process,
    &[FactKind::StepEnded]
));

impl Check for FailedSyncHalts {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if let Fact::StepEnded(step) = seen.fact
            && model.process(seen).io.has_failed_directory_sync()
        {
            let has_halted = step.server.role() == Role::Halted;
            findings.require(Invariant::FailedSyncHalts, has_halted, || {
                seen.cite("continues after a failed sync of its directory")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{DiskDone, DiskError, DiskOp, DiskToken, Event};
    use gamekeeper_core::server::{Input, Output};

    #[test]
    fn only_a_failed_sync_of_the_directory_must_halt_the_server() {
        for error in [DiskError::Io, DiskError::NoSpace] {
            let failed = Input::Disk(DiskDone {
                token: DiskToken(1),
                result: Err(error),
            });
            let mut script = Script::checking(Invariant::FailedSyncHalts);
            script.emit(1, &[disk_op(DiskOp::SyncDir)]);
            script.step(
                1,
                failed.clone(),
                &[Output::Event(Event::Role(Role::Halted))],
            );
            script.emit(2, &[disk_op(DiskOp::Space)]);
            script.step(2, failed.clone(), &[]);
            script.assert_holds(Invariant::FailedSyncHalts);
            script.emit(2, &[disk_op(DiskOp::SyncDir)]);
            script.step(2, failed, &[]);
            script.assert_violates(Invariant::FailedSyncHalts);
        }
    }
}
