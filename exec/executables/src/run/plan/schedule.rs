//! Generates, checks and shrinks the thread schedule of a `[test]`.

use crate::run::scenario::Settings;
use gamekeeper_linux::schedule::{Schedule, Scope};
use gamekeeper_runner::System;
use gamekeeper_runner::scenario::Problems;
use gamekeeper_runner::shrink::Shrinker;
use gamekeeper_world::random::fork;

pub fn sample(seed: u64) -> Schedule {
    let mut rng = fork(seed, "schedule");
    // The threads start together, and take turns at each new point.
    let lockstep = Schedule {
        one_in: 1,
        passes: 1,
        per_thread: false,
        first_point: 0,
        revisits: 0,
        shortest_us: 32,
        longest_us: rng.pick(&[127, 1_023, 1_023]),
        scope: Scope::Program,
        parent_factor: 0,
        overtakes: false,
        from_hit: 0,
        to_hit: u32::MAX,
    };
    let overtaking = Schedule {
        scope: Scope::Shared,
        overtakes: true,
        passes: rng.pick(&[1, 2]),
        longest_us: 127,
        ..lockstep
    };
    let mixed = Schedule {
        passes: rng.pick(&[1, 2, 4]),
        revisits: rng.pick(&[0, 2, 16]),
        scope: rng.pick(&[Scope::Program, Scope::Shared, Scope::Shared]),
        parent_factor: rng.pick(&[1, 1, 4, 8]),
        overtakes: rng.chance(500),
        ..lockstep
    };
    // Python switches threads only after 5 ms, and Go after 10 ms.
    let time_slices = Schedule {
        one_in: 4_096,
        revisits: 16,
        shortest_us: 6_000,
        longest_us: 16_383,
        parent_factor: 1,
        ..lockstep
    };
    // All threads wait at some places, and meanwhile a thread with other code runs.
    let gathering = |slot: u64| {
        // Successive schedules of this kind try every offset of each distance.
        let turn = ((seed / 16 * 3 + slot) % 16) as u32;
        let one_in = match turn {
            0..3 => 3,
            3..7 => 4,
            7..9 => 2,
            _ => 7,
        };
        Schedule {
            per_thread: true,
            passes: 4,
            one_in,
            first_point: turn % one_in,
            shortest_us: 1_024,
            longest_us: 8_191,
            ..lockstep
        }
    };
    // Consecutive seeds take turns, so that a short sweep has every kind.
    match seed % 16 {
        0 | 5 => lockstep,
        1 | 6 | 9 | 13 => overtaking,
        2 => gathering(0),
        10 => gathering(1),
        15 => gathering(2),
        3 | 11 => time_slices,
        4 => Schedule {
            scope: Scope::Atomics,
            passes: 32,
            ..lockstep
        },
        8 => Schedule {
            scope: Scope::All,
            one_in: rng.pick(&[1, 4, 16]),
            ..mixed
        },
        12 => Schedule {
            one_in: 2,
            shortest_us: 256,
            scope: Scope::Shared,
            ..time_slices
        },
        _ => mixed,
    }
}

pub fn check(schedule: &Schedule, problems: &mut Problems) {
    if schedule.first_point >= schedule.one_in {
        problems.add("schedule.first_point", "must be less than `one_in`");
    }
    for (key, value) in [
        ("schedule.one_in", schedule.one_in),
        ("schedule.passes", schedule.passes),
        ("schedule.shortest_us", schedule.shortest_us),
        ("schedule.longest_us", schedule.longest_us),
    ] {
        if value == 0 {
            problems.add(key, "must be at least 1");
        }
    }
}

/// Narrows the range of hits that preempt.
pub fn shrink(shrinker: &mut Shrinker<'_, impl System<Settings = Settings>>) {
    let Some(mut best) = shrinker.best().settings.schedule else {
        return;
    };
    let mut still_fails = |schedule| shrinker.try_with(|it| it.settings.schedule = Some(schedule));
    let ends = (0..u32::BITS).map(|bits| best.from_hit.saturating_add((1 << bits) - 1));
    best.to_hit = ends
        .take_while(|end| *end < best.to_hit)
        .find(|&to_hit| still_fails(Schedule { to_hit, ..best }))
        .unwrap_or(best.to_hit);
    let mut step = best.to_hit.saturating_sub(best.from_hit) / 2;
    while step > 0 {
        let from_hit = best.from_hit + step;
        let to_hit = best.to_hit - step;
        let candidates = [Schedule { from_hit, ..best }, Schedule { to_hit, ..best }];
        match candidates.into_iter().find(|it| still_fails(*it)) {
            Some(smaller) => {
                best = smaller;
                step = (best.to_hit - best.from_hit) / 2;
            }
            None => step /= 2,
        }
    }
}
