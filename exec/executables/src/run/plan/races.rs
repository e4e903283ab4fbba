//! Generates thread stalls and slow CPUs, and shrinks stalls to the place that matters.

use super::{KILL_MODES, Planner};
use crate::run::scenario::Settings;
use gamekeeper_runner::System;
use gamekeeper_runner::plan::{CrashPoint, Fault, StallPlace};
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_runner::shrink::Shrinker;

/// A longer fault phase is divided into rounds, each of which samples other code.
const ROUND_MS: u64 = 10_000;
/// A stall must outlast another thread's operation, which may wait for a client, a sync or a timer.
const STALL_MS: (u64, u64) = (32, 511);
pub(super) const SLOW_CALL_US: (u64, u64) = (256, 16_000);
const SLOW_CPU_PERMILLE: u64 = 300;
const KILL_PERMILLE: u64 = 250;
const PAUSE_MS: u64 = 1_500;
/// The number of places, from the end of a run, that are tried as the cause of its failure.
const SUSPECTS_MAX: usize = 48;

pub(super) fn generate(planner: &mut Planner) {
    let targets = planner.one_or_all();
    let rounds = (planner.end_ms() / ROUND_MS).max(1);
    let round_ms = planner.end_ms() / rounds;
    for round in 0..rounds {
        let places = [
            StallPlace::Memory,
            StallPlace::Atomics,
            StallPlace::SystemCalls,
        ];
        let place = &places[planner.rng.weighted(&[2, 1, 1])];
        let stall_ms = planner.rng.log_range(STALL_MS.0, STALL_MS.1);
        let every_ms = planner.pause_ms(stall_ms);
        for &target in &targets {
            let fault = Fault::Stall {
                target,
                at: place.clone(),
                stall_ms,
                every_ms,
            };
            planner.add(round * round_ms, round_ms, fault);
        }
    }
    if planner.rng.chance(SLOW_CPU_PERMILLE) || planner.plan.is_empty() {
        planner.repeat(PAUSE_MS, |planner, at_ms| {
            let target = planner.target();
            let for_ms = planner.rng.range(500, 4_000);
            let extra_us = planner.rng.log_range(SLOW_CALL_US.0, SLOW_CALL_US.1);
            planner.add(at_ms, for_ms, Fault::SlowCpu { target, extra_us });
            for_ms
        });
    }
    if planner.rng.chance(KILL_PERMILLE) {
        planner.repeat(PAUSE_MS, |planner, at_ms| {
            let target = planner.rng.pick(&targets);
            let mode = planner.rng.pick(&KILL_MODES);
            let fault = Fault::KillAt {
                target,
                point: CrashPoint::DuringStall,
                mode,
                times: 1,
            };
            planner.add(at_ms, PAUSE_MS, fault);
            PAUSE_MS
        });
    }
}

/// Confines the stalls to one place, and makes them rarer. Removing single stalls would change
/// the timing and lose the race, whereas repeated stalls at the right place make it likely.
/// `stalled_places` runs a scenario, and returns the places of its stalls in order.
pub fn shrink_stalls(
    shrinker: &mut Shrinker<'_, impl System<Settings = Settings>>,
    stalled_places: impl FnOnce(&Scenario<Settings>) -> Vec<StallPlace>,
) {
    use StallPlace::{Atomics, Memory, SystemCalls};
    let is_broad = |it: &Fault| {
        matches!(
            it,
            Fault::Stall {
                at: Memory | Atomics | SystemCalls,
                ..
            }
        )
    };
    if shrinker.best().plan.iter().any(|it| is_broad(&it.fault)) {
        let mut suspects = Vec::new();
        for place in stalled_places(shrinker.best()).into_iter().rev() {
            if suspects.len() < SUSPECTS_MAX && !suspects.contains(&place) {
                suspects.push(place);
            }
        }
        for place in suspects {
            let is_cause = shrinker.try_with(|scenario| {
                for planned in &mut scenario.plan {
                    if let Fault::Stall { at, .. } = &mut planned.fault {
                        *at = place.clone();
                    }
                }
            });
            if is_cause {
                break;
            }
        }
    }
    for index in 0..shrinker.best().plan.len() {
        while shrinker.try_with(|scenario| {
            let planned = &mut scenario.plan[index];
            if let Fault::Stall { every_ms, .. } = &mut planned.fault
                && *every_ms < planned.for_ms
            {
                *every_ms *= 4;
            }
        }) {}
    }
}
