//! When a server must begin a snapshot.
//!
//! * `BoundedLog`: after at most ten times `snapCount` transactions, unless the snapshot would not fit
//!   on the disk.
//! * `FreesSpace`: when its log waits for disk space and it has applied durable transactions, because
//!   only a snapshot lets it delete their log.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::model::process::Process;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::event::{Notice, Role};
use gamekeeper_core::base::{DiskLane, DiskOp, DiskRequest, Event};
use gamekeeper_core::server::Output;

/// See `snapCount` in `docs/operating/configuration.md`.
const SNAPSHOT_DELAY_MAX: u64 = 10;

#[derive(Default)]
struct Snapshots {
    txns_since_snapshot: u64,
    /// The server has reported that its log waits for disk space.
    is_log_blocked: bool,
}

inventory::submit!(
    Registration::new::<Snapshots>(
        &[Invariant::BoundedLog, Invariant::FreesSpace],
        Lifetime::Process,
        &[FactKind::Output, FactKind::StepEnded]
    )
    .with_topics(&[Topic::Delivered, Topic::Disk])
);

impl Check for Snapshots {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Output(_, output) => self.record(output),
            // A server that has just halted, such as after a failed snapshot, takes no further step.
            Fact::StepEnded(step) if step.server.role() != Role::Halted => {
                self.check_length(seen, step, model.process(seen), findings);
                self.check_space(seen, step, findings);
            }
            _ => {}
        }
    }
}

impl Snapshots {
    fn record(&mut self, output: &Output) {
        match output {
            Output::Disk(DiskRequest {
                lane: DiskLane::Snapshot,
                op: DiskOp::Create { .. },
                ..
            })
            | Output::Event(Event::SnapshotInstalled { .. }) => self.txns_since_snapshot = 0,
            Output::Event(Event::Delivered { .. }) => self.txns_since_snapshot += 1,
            Output::Event(Event::Notice(Notice::DiskFull(is_full))) => {
                self.is_log_blocked = *is_full
            }
            _ => {}
        }
    }

    fn check_length(
        &self,
        seen: &Observation<'_>,
        step: &Step<'_>,
        process: &Process,
        findings: &mut Findings,
    ) {
        let txns = self.txns_since_snapshot;
        let is_overdue = txns > SNAPSHOT_DELAY_MAX * process.config().snapshot_txns;
        if !is_overdue && !step.has_delivered() {
            return;
        }
        let store = step.server.store_state();
        // A written snapshot still waits until the log is durable up to its zxid.
        let waits_for_log = store.is_snapshot_busy
            && store
                .delivered
                .is_none_or(|delivered| delivered > store.durable);
        let lacks_space = process.io.is_limited() && !store.has_snapshot_space;
        let exemptions = Exemption::SnapshotDelayed
            .when(process.io.is_writing_snapshot() || waits_for_log || lacks_space);
        findings.require_unless(Invariant::BoundedLog, exemptions, !is_overdue, || {
            seen.cite(format!(
                "has applied {txns} transactions without beginning a snapshot"
            ))
        });
    }

    fn check_space(&self, seen: &Observation<'_>, step: &Step<'_>, findings: &mut Findings) {
        if !self.is_log_blocked {
            return;
        }
        let txns = self.txns_since_snapshot;
        let store = step.server.store_state();
        if step.server.applied() <= store.durable {
            findings.require(
                Invariant::FreesSpace,
                txns == 0 || store.is_snapshot_busy,
                || {
                    seen.cite(format!(
                        "waits for disk space without attempting a snapshot of {txns} new \
                         transactions"
                    ))
                },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    /// Server 1 has applied ten times `snapCount` transactions.
    fn at_the_limit() -> Script {
        let mut script = Script::checking(Invariant::BoundedLog);
        script.restart(1, |config, _| config.snapshot_txns = 1);
        script.events(1, (1..=10).map(|counter| delivered(z(1, counter), 7)));
        script
    }

    #[test]
    fn each_snapshot_allows_ten_times_snap_count() {
        let mut script = at_the_limit();
        script.emit(1, &[begin_snapshot()]);
        script.step(1, completion(), &[]);
        script.events(1, (11..=20).map(|counter| delivered(z(1, counter), 7)));
        script.assert_holds(Invariant::BoundedLog);
        script.event(1, delivered(z(1, 21), 7));
        script.assert_violates(Invariant::BoundedLog);
    }

    #[test]
    fn snapshot_may_wait_until_it_fits() {
        let mut script = at_the_limit();
        script.step(1, free_space(1_000), &[]);
        script.event(1, delivered(z(1, 11), 7));
        script.assert_exempt(Invariant::BoundedLog, Exemption::SnapshotDelayed);
        script.server(1).store.has_snapshot_space = true;
        script.emit(1, &[]);
        script.assert_violates(Invariant::BoundedLog);
    }

    #[test]
    fn blocked_log_needs_a_snapshot_of_each_durable_transaction() {
        let full = Output::Event(Event::Notice(Notice::DiskFull(true)));
        let mut script = Script::checking(Invariant::FreesSpace);
        script.server(1).store.durable = z(1, 1);
        script.event(1, delivered(z(1, 1), 7));
        script.emit(1, &[full, begin_snapshot()]);
        script.step(1, completion(), &[]);
        script.event(1, delivered(z(1, 2), 7));
        script.assert_holds(Invariant::FreesSpace);
        script.server(1).store.durable = z(1, 2);
        script.emit(1, &[]);
        script.assert_violates(Invariant::FreesSpace);
    }
}
