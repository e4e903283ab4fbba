//! Full disks and denied access (rows D6 and D7 in `docs/sim/fault-model.md`).

use super::fixture::{Action, RunEnd, SCRIPT, StoreFixture};
use crate::base::event::DiskCondition;
use crate::replication::log::LogEvent;
use crate::replication::log::testing::disk::{Fault, PowerLoss};

#[test]
fn retries_on_a_full_disk_never_tear_both_epoch_files() {
    for seed in 0..20 {
        let mut fixture = StoreFixture::new(seed);
        fixture.complete(&[Action::Epochs]);
        // The disk fills up after the write and the sync of the first file.
        fixture.full_between = Some((fixture.disk.executed + 2, u64::MAX));
        fixture.run_script(&[Action::Epochs, Action::Run(6)]);
        assert!(!fixture.all_durable());
        fixture.full_between = None;
        fixture.restart(None);
        fixture.recover_intact();
    }
}

#[test]
fn a_recovery_on_a_full_disk_waits_for_space() {
    let mut fixture = StoreFixture::new(1);
    fixture.run_script(SCRIPT);
    let state = fixture.state();
    fixture.restart(Some(PowerLoss::Drop));
    fixture.full_between = Some((0, u64::MAX));
    assert_eq!(fixture.recover(), DiskCondition::Intact);
    assert!(fixture.events.contains(&LogEvent::Full(true).into()));
    assert_eq!(fixture.state(), state);
    fixture.check_still_works();
}

#[test]
fn a_restart_reclaims_preallocated_space() {
    let mut fixture = StoreFixture::new(1);
    fixture.config.segment_bytes = 1 << 20;
    fixture.config.large_batch_bytes = u64::MAX;
    fixture.complete(&[Action::Epochs]);
    fixture.restart(None);
    fixture.recover();
    let used: u64 = fixture.disk.listing().iter().map(|(_, len)| len).sum();
    fixture.disk.bytes_max = used + 10_000;
    fixture.complete(&[Action::Append(2)]);
    assert!(fixture.all_durable());
    fixture.restart(None);
    // Without a limit, a failing test would retry forever.
    fixture.limit = Some(fixture.disk.executed + 100);
    fixture.recover_intact();
    fixture.limit = None;
    fixture.disk.bytes_max = u64::MAX;
    fixture.check_still_works();
}

#[test]
fn permission_denied_is_not_treated_as_corruption() {
    let mut fixture = StoreFixture::new(1);
    fixture.run_script(SCRIPT);
    let files = |fixture: &StoreFixture| {
        fixture
            .disk
            .listing()
            .into_iter()
            .map(|(file, _)| (fixture.disk.bytes(&file), file))
            .collect::<Vec<_>>()
    };
    let before = files(&fixture);
    let mut denied = 0;
    loop {
        let mut fixture = fixture.clone();
        fixture.restart(None);
        let nth = fixture.disk.executed + denied;
        fixture.disk.faults.insert(nth, Fault::Denied);
        let end = fixture.run();
        if files(&fixture) != before {
            break;
        }
        assert_eq!(end, RunEnd::Failed, "operation {denied}");
        denied += 1;
    }
    assert!(denied > 5, "recovery reads more than {denied} times");
}
