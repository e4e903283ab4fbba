//! Power losses and process crashes at every operation (rows D1 to D4, D9 of the fault model in
//! `docs/SIMULATION.md`).

use super::fixture::{Action, RunEnd, SCRIPT, StoreFixture, operations_of_the_script};
use crate::replication::log::testdisk::{PowerLoss, Prng};
use gamekeeper_testing::size;

fn losses(salt: u64) -> Vec<PowerLoss> {
    let mixes = (0..4).map(|n| PowerLoss::Mix(Prng(salt * 7919 + n)));
    [PowerLoss::Keep, PowerLoss::Drop]
        .into_iter()
        .chain(mixes)
        .collect()
}

#[test]
fn a_power_loss_at_any_operation_loses_no_acknowledged_data() {
    for n in (0..=operations_of_the_script()).step_by(size(7, 1)) {
        let before = StoreFixture::after_operations(n);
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
    for n in (0..=operations_of_the_script()).step_by(size(23, 3)) {
        let mut fixture = StoreFixture::after_operations(n);
        fixture.restart(Some(PowerLoss::Mix(Prng(n))));
        let first = fixture.disk.executed;
        let mut uninterrupted = fixture.clone();
        uninterrupted.recover_intact();
        for m in first..uninterrupted.disk.executed {
            let mut fixture = fixture.clone();
            assert_eq!(fixture.run_to(m), RunEnd::Limit);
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
        let mut fixture = StoreFixture::after_operations(n);
        fixture.check_recovery_is_durable();
        fixture.check_still_works();
    }
}

#[test]
fn recovery_starts_again_after_a_process_crash() {
    for n in (0..=operations_of_the_script()).step_by(size(29, 4)) {
        let mut fixture = StoreFixture::after_operations(n);
        fixture.restart(None);
        let first = fixture.disk.executed;
        let mut uninterrupted = fixture.clone();
        uninterrupted.recover();
        for m in first..uninterrupted.disk.executed {
            let mut fixture = fixture.clone();
            fixture.run_to(m);
            fixture.check_recovery_is_durable();
        }
    }
}

#[test]
fn repeated_power_losses_lose_nothing() {
    for seed in 0..150 {
        let mut rng = Prng(seed);
        let mut fixture = StoreFixture::new(seed);
        fixture.complete(&[Action::Epochs]);
        for _ in 0..12 {
            fixture.limit = Some(fixture.disk.executed + rng.below(90));
            fixture.run_script(&SCRIPT[rng.below(SCRIPT.len() as u64) as usize..]);
            fixture.limit = None;
            let loss = (rng.below(3) > 0).then(|| PowerLoss::Mix(Prng(rng.next())));
            fixture.restart(loss);
            if rng.below(3) == 0 {
                fixture.run_to(fixture.disk.executed + rng.below(40));
                fixture.restart(Some(PowerLoss::Mix(Prng(rng.next()))));
            }
            fixture.recover_intact();
        }
        fixture.check_still_works();
    }
}
