//! Power losses and process crashes at every operation (rows D1 to D4, D9).

use super::fixture::{Action, RunEnd, SCRIPT, StoreFixture};
use crate::replication::log::testdisk::{PowerLoss, Prng};

fn operations_of_the_script() -> u64 {
    let mut fixture = StoreFixture::unopened(1);
    assert_eq!(fixture.run(), RunEnd::Quiet);
    assert_eq!(fixture.run_script(SCRIPT), RunEnd::Quiet);
    assert!(fixture.all_durable(), "some commands never became durable");
    fixture.disk.executed
}

/// The store after `n` operations of the script.
fn fixture_after(n: u64) -> StoreFixture {
    let mut fixture = StoreFixture::unopened(1);
    fixture.limit = Some(n);
    if fixture.run() == RunEnd::Quiet {
        fixture.run_script(SCRIPT);
    }
    fixture.limit = None;
    fixture
}

fn losses(salt: u64) -> Vec<PowerLoss> {
    let mixes = (0..4).map(|n| PowerLoss::Mix(Prng(salt * 7919 + n)));
    [PowerLoss::Keep, PowerLoss::Drop]
        .into_iter()
        .chain(mixes)
        .collect()
}

#[test]
fn a_power_loss_at_any_operation_loses_nothing_reported() {
    for n in 0..=operations_of_the_script() {
        let before = fixture_after(n);
        for loss in losses(n) {
            let mut fixture = before.clone();
            fixture.restart(Some(loss));
            fixture.recover_intact();
            fixture.check_still_works();
        }
    }
}

#[test]
fn a_second_power_loss_at_any_operation_of_recovery_is_survived() {
    for n in (0..=operations_of_the_script()).step_by(3) {
        let mut fixture = fixture_after(n);
        fixture.restart(Some(PowerLoss::Mix(Prng(n))));
        let first = fixture.disk.executed;
        let mut whole = fixture.clone();
        whole.recover_intact();
        for m in first..whole.disk.executed {
            let mut fixture = fixture.clone();
            fixture.limit = Some(m);
            assert_eq!(fixture.run(), RunEnd::Limit);
            fixture.limit = None;
            fixture.restart(Some(PowerLoss::Mix(Prng(n * 1000 + m))));
            fixture.recover_intact();
            if m % 5 == 0 {
                fixture.check_still_works();
            }
        }
    }
}

#[test]
fn records_visible_after_a_process_crash_are_durable_once_recovered() {
    for n in 0..=operations_of_the_script() {
        let mut fixture = fixture_after(n);
        fixture.restart(None);
        fixture.recover_intact();
        let reported = fixture.state();
        fixture.restart(Some(PowerLoss::Drop));
        fixture.recover_intact();
        assert_eq!(
            fixture.state(),
            reported,
            "this server may have voted with this log"
        );
        fixture.check_still_works();
    }
}

#[test]
fn recovery_starts_again_after_a_process_crash() {
    for n in (0..=operations_of_the_script()).step_by(4) {
        let mut fixture = fixture_after(n);
        fixture.restart(None);
        let first = fixture.disk.executed;
        let mut whole = fixture.clone();
        whole.recover();
        for m in first..whole.disk.executed {
            let mut fixture = fixture.clone();
            fixture.limit = Some(m);
            fixture.run();
            fixture.limit = None;
            fixture.restart(None);
            fixture.recover_intact();
            let reported = fixture.state();
            fixture.restart(Some(PowerLoss::Drop));
            fixture.recover_intact();
            assert_eq!(fixture.state(), reported);
        }
    }
}

#[test]
fn repeated_power_losses_lose_nothing() {
    for seed in 0..150 {
        let mut chance = Prng(seed);
        let mut fixture = StoreFixture::new(seed);
        fixture.run_script(&[Action::Epochs, Action::RunUntilIdle]);
        for _ in 0..12 {
            fixture.limit = Some(fixture.disk.executed + chance.below(90));
            fixture.run_script(&SCRIPT[chance.below(SCRIPT.len() as u64) as usize..]);
            fixture.limit = None;
            let loss = (chance.below(3) > 0).then(|| PowerLoss::Mix(Prng(chance.next())));
            fixture.restart(loss);
            if chance.below(3) == 0 {
                fixture.limit = Some(fixture.disk.executed + chance.below(40));
                fixture.run();
                fixture.limit = None;
                fixture.restart(Some(PowerLoss::Mix(Prng(chance.next()))));
            }
            fixture.recover_intact();
        }
        fixture.check_still_works();
    }
}
