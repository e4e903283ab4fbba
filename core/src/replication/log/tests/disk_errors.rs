//! Errors and full disks at every operation (rows D5 to D7).

use super::fixture::{Action, RunEnd, SCRIPT, StoreFixture};
use crate::base::event::DiskCondition;
use crate::replication::log::testdisk::{Fault, PowerLoss, Prng};
use crate::replication::log::{LogEvent, StoreEvent};

fn operations_of_the_script() -> u64 {
    let mut fixture = StoreFixture::new(1);
    fixture.run_script(SCRIPT);
    fixture.disk.executed
}

/// Runs the script with one fault.
fn run_with_fault(n: u64, fault: Fault) -> (StoreFixture, RunEnd) {
    let mut fixture = StoreFixture::unopened(1);
    fixture.disk.faults.insert(n, fault);
    let end = match fixture.run() {
        RunEnd::Quiet => fixture.run_script(SCRIPT),
        end => end,
    };
    (fixture, end)
}

/// Restarts without a power loss and then with one, to check that recovery made durable
/// everything it reported.
fn recover_and_hold(fixture: &mut StoreFixture) {
    fixture.restart(None);
    fixture.recover_intact();
    let reported = fixture.state();
    fixture.restart(Some(PowerLoss::Drop));
    fixture.recover();
    assert_eq!(
        fixture.state(),
        reported,
        "recovery relied on pages that were not durable"
    );
    fixture.check_still_works();
}

fn check_all_durable(fixture: &mut StoreFixture, n: u64) {
    assert!(
        fixture.all_durable(),
        "some commands never became durable after operation {n}"
    );
    fixture.check_still_works();
}

#[test]
fn a_failed_operation_stops_the_store_or_is_harmless() {
    let (mut stopped, mut continued) = (0, 0);
    for n in 0..operations_of_the_script() {
        let (mut fixture, end) = run_with_fault(n, Fault::Io);
        match end {
            RunEnd::Failed => {
                stopped += 1;
                recover_and_hold(&mut fixture);
            }
            RunEnd::Quiet => {
                continued += 1;
                check_all_durable(&mut fixture, n);
            }
            RunEnd::Limit => unreachable!("there is no limit"),
        }
    }
    assert!(
        stopped > 20 && continued > 10,
        "{stopped} stopped, {continued} continued"
    );
}

#[test]
fn a_failed_operation_and_a_power_loss_lose_nothing_reported() {
    for n in 0..operations_of_the_script() {
        let (run_with_fault, _) = run_with_fault(n, Fault::Io);
        for loss in [PowerLoss::Keep, PowerLoss::Drop, PowerLoss::Mix(Prng(n))] {
            let mut fixture = run_with_fault.clone();
            fixture.restart(Some(loss));
            fixture.recover_intact();
            fixture.check_still_works();
        }
    }
}

#[test]
fn a_failed_operation_of_a_recovery_is_survived_by_the_next_one() {
    for n in (0..operations_of_the_script()).step_by(5) {
        let mut before = StoreFixture::unopened(1);
        before.limit = Some(n);
        if before.run() == RunEnd::Quiet {
            before.run_script(SCRIPT);
        }
        before.limit = None;
        before.restart(None);
        let first = before.disk.executed;
        let mut whole = before.clone();
        whole.recover();
        // The reads come first. Failed reads count as corruption and are tested in `corruption`.
        let reads = whole.disk.executed - first;
        for m in (first..whole.disk.executed).skip(reads as usize / 2) {
            let mut fixture = before.clone();
            fixture.disk.faults.insert(m, Fault::Io);
            if fixture.run() == RunEnd::Failed {
                recover_and_hold(&mut fixture);
            }
        }
    }
}

#[test]
fn a_failed_store_ignores_all_input() {
    let mut fixture = StoreFixture::new(1);
    fixture
        .disk
        .faults
        .insert(fixture.disk.executed + 1, Fault::Io);
    fixture.run_script(&[Action::Append(1)]);
    assert_eq!(fixture.run_script(&[Action::RunUntilIdle]), RunEnd::Failed);
    let executed = fixture.disk.executed;
    fixture.events.clear();
    fixture.run_script(&[
        Action::Append(1),
        Action::Epochs,
        Action::Tick,
        Action::RunUntilIdle,
    ]);
    assert_eq!(fixture.disk.executed, executed);
    assert!(fixture.events.is_empty() && fixture.store.deadline().is_none());
}

#[test]
fn the_store_waits_when_the_disk_is_full_at_any_operation() {
    let mut waited = 0;
    for n in 0..operations_of_the_script() {
        for long in [1, 4, 1000] {
            let mut fixture = StoreFixture::unopened(1);
            fixture.full_between = Some((n, n + long));
            assert_eq!(fixture.run(), RunEnd::Quiet);
            assert_eq!(fixture.run_script(SCRIPT), RunEnd::Quiet, "operation {n}");
            let full = |e: &&StoreEvent| matches!(e, StoreEvent::Log(LogEvent::Full(_)));
            let last = fixture.events.iter().rfind(full);
            assert!(matches!(
                last,
                None | Some(StoreEvent::Log(LogEvent::Full(false)))
            ));
            waited += u64::from(last.is_some());
            fixture.full_between = None;
            check_all_durable(&mut fixture, n);
        }
    }
    assert!(waited > 100, "{waited} waited");
}

#[test]
fn a_sync_that_failed_on_a_full_disk_is_not_trusted_later() {
    for n in 0..operations_of_the_script() {
        let (mut fixture, end) = run_with_fault(n, Fault::NoSpace);
        match end {
            RunEnd::Failed => recover_and_hold(&mut fixture),
            RunEnd::Quiet => {
                check_all_durable(&mut fixture, n);
            }
            RunEnd::Limit => unreachable!("there is no limit"),
        }
    }
}

#[test]
fn a_power_loss_on_a_full_disk_loses_nothing_reported() {
    for n in 0..operations_of_the_script() {
        let mut fixture = StoreFixture::unopened(1);
        fixture.full_between = Some((n, u64::MAX));
        fixture.limit = Some(n + n % 23);
        if fixture.run() == RunEnd::Quiet {
            fixture.run_script(SCRIPT);
        }
        fixture.limit = None;
        fixture.full_between = None;
        fixture.restart(Some(PowerLoss::Mix(Prng(n))));
        fixture.recover_intact();
        fixture.check_still_works();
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
    fixture.run_script(&[Action::Epochs, Action::RunUntilIdle]);
    fixture.restart(None);
    fixture.recover();
    let used: u64 = fixture.disk.listing().iter().map(|(_, len)| len).sum();
    fixture.disk.bytes_max = used + 10_000;
    fixture.run_script(&[Action::Append(2), Action::RunUntilIdle]);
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
        let listing = fixture.disk.listing().into_iter();
        listing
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
