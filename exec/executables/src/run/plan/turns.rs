//! Gives every enabled kind of fault its turn, because weights alone leave some kinds out of
//! hundreds of seeds.
//!
//! The seeds are divided into rounds. In each round, every kind is added to one seed whose theme
//! it does not disturb.

use super::{Planner, Theme};
use crate::run::scenario::params;
use crate::spec::system::SystemSpec;
use gamekeeper_runner::plan::{Fault, FaultKind, PlannedFault};
use gamekeeper_runner::scenario::INTENSITY_NORMAL;
use gamekeeper_world::random::fork;
use std::ops::Range;
use strum::IntoEnumIterator;

/// The seeds of a round. Below the normal intensity, rounds are longer.
const ROUND_SEEDS: u64 = 16;
/// The clock faults share one turn. It comes twice per round, because a clock can jump either way.
const CLOCK_FAULTS: [FaultKind; 2] = [FaultKind::WallJump, FaultKind::Drift];
/// The themes with few kills. A restart discards the timers and leases that a clock has upset.
pub(super) const QUIET_THEMES: &[Theme] = &[Theme::Races, Theme::Timeouts, Theme::Network];
/// A fault takes at most one of this many parts of the phase, which leaves time for the theme.
const PHASE_PARTS: u64 = 8;
/// The number of start times among which the best is chosen.
const CANDIDATES: usize = 32;

/// The themes to which a fault of this kind may be added.
fn themes_for(kind: FaultKind, spec: &SystemSpec) -> &'static [Theme] {
    let is_used = |theme: &Theme| spec.themes.contains(theme) && spec.suits(*theme);
    match kind {
        _ if CLOCK_FAULTS.contains(&kind) && QUIET_THEMES.iter().any(is_used) => QUIET_THEMES,
        // Every plan of `restarts`, `durability` or `races` has one of these.
        FaultKind::Kill | FaultKind::KillAt | FaultKind::Stall => &[],
        // Many seeds of most themes have these.
        FaultKind::CorruptFiles
        | FaultKind::JournalStall
        | FaultKind::ZeroedAppend
        | FaultKind::SplitWrites => &[],
        // These need a trigger, and about half of the seeds have some.
        FaultKind::LostReply | FaultKind::PauseThread => &[],
        // In `mixed`, a second server could lose its data to `replace-disk`.
        FaultKind::BitRot => &[Theme::DiskErrors],
        // Many servers exit on these, which would end the run before an outage shows its effect.
        FaultKind::WriteError
        | FaultKind::DiskFull
        | FaultKind::FsyncError
        | FaultKind::ReadError
        | FaultKind::ReplaceDisk => &[Theme::Mixed],
        _ => &[Theme::Mixed, Theme::Outages],
    }
}

pub(super) fn generate(planner: &mut Planner) {
    for kind in FaultKind::iter() {
        if !has_turn(planner, kind) {
            continue;
        }
        let mut planned = planner.sample(kind);
        planned.for_ms = planned.for_ms.min(planner.end_ms().div_ceil(PHASE_PARTS));
        let at_ms = choose_start_ms(planner, &planned);
        planner.add(at_ms, planned.for_ms, planned.fault);
    }
}

pub(super) fn has_turn(planner: &Planner, kind: FaultKind) -> bool {
    let scenario = planner.scenario;
    let themes = themes_for(kind, planner.spec);
    if !planner.spec.generates(kind) || !themes.contains(&scenario.settings.theme) {
        return false;
    }
    let intensity = scenario.intensity_permille.min(INTENSITY_NORMAL);
    let is_clock = CLOCK_FAULTS.contains(&kind);
    let turns = if is_clock { 2 } else { 1 };
    let owner = if is_clock { FaultKind::WallJump } else { kind };
    let length = ROUND_SEEDS / turns * u64::from(INTENSITY_NORMAL) / u64::from(intensity);
    let first = scenario.seed - scenario.seed % length;
    let round = first..=first.saturating_add(length - 1);
    let mut seeds = Vec::from_iter(round);
    fork(first, &format!("turn of {owner}")).shuffle(&mut seeds);
    let is_suitable = |seed: &u64| themes.contains(&planner.spec.theme_of(*seed));
    seeds.into_iter().find(is_suitable) == Some(scenario.seed)
}

/// Chooses when a fault begins. The nemesis skips most faults of a server that is down, so the
/// fault should neither begin during a downtime nor cause one in which other faults begin.
fn choose_start_ms(planner: &mut Planner, planned: &PlannedFault) -> u64 {
    let restart_ms = params(planner.scenario).restart_ms;
    let latest_ms = if CLOCK_FAULTS.contains(&planned.fault.kind()) {
        // The effect shows only when a timer is due.
        planner.end_ms() / 4
    } else {
        planner.end_ms().saturating_sub(planned.for_ms + 1)
    };
    let conflicts = |at_ms: &u64| {
        let own = downtime_ms(planned, *at_ms, restart_ms);
        let cost = |other: &PlannedFault| {
            if downtime_ms(other, other.at_ms, restart_ms).contains(at_ms) {
                planner.plan.len()
            } else {
                own.contains(&other.at_ms).into()
            }
        };
        planner.plan.iter().map(cost).sum::<usize>()
    };
    let candidates = (0..CANDIDATES).map(|_| planner.rng.range(0, latest_ms));
    candidates
        .min_by_key(conflicts)
        .expect("there are candidates")
}

/// The time during which a fault that begins at `at_ms` may keep a server down.
fn downtime_ms(planned: &PlannedFault, at_ms: u64, restart_ms: u64) -> Range<u64> {
    let for_ms = match planned.fault {
        Fault::Kill { .. } | Fault::KillAll { .. } | Fault::ReplaceDisk { .. } => planned.for_ms,
        Fault::CrashLoop { times, up_ms, .. } => planned.for_ms + times * up_ms,
        Fault::KillAt { times, .. } => times * restart_ms,
        Fault::Terminate { .. } => restart_ms,
        _ => 0,
    };
    at_ms..at_ms + for_ms
}
