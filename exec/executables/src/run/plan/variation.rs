//! Changes the parts of a scenario that are specific to executables, for `amplify`.

use super::disks::kill_at;
use super::{NO_WARMUP_MS, schedule};
use crate::run::scenario::Settings;
use crate::run::sites::{SiteFault, Trigger};
use crate::spec::system::SystemSpec;
use gamekeeper_runner::plan::{
    CrashPoint, Fault, FaultKind, KillMode, PlannedFault, StallPlace, Target,
};
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_world::random::RandomStream;

/// The time that a planned fault gets when it replaces a site fault.
const STEP_MS: u64 = 2_000;
/// The number of kills that replace one at an exact call.
const KILLS: u64 = 3;
const CRASH_POINTS: [CrashPoint; 4] = [
    CrashPoint::AfterUnsyncedMessage,
    CrashPoint::AmongDiskOperations,
    CrashPoint::DuringSync,
    CrashPoint::RareDiskOperations,
];

/// Replaces addresses, and counts of calls or of breakpoint hits, because an edit changes them.
pub fn generalize(scenario: &mut Scenario<Settings>, spec: &SystemSpec) {
    if let Some(schedule) = &mut scenario.settings.schedule {
        schedule.from_hit = 0;
        schedule.to_hit = u32::MAX;
    }
    for planned in &mut scenario.plan {
        if let Fault::Stall {
            at: at @ StallPlace::Instruction { .. },
            stall_ms,
            every_ms,
            ..
        } = &mut planned.fault
        {
            *at = StallPlace::Memory;
            *every_ms = *stall_ms;
        }
    }
    for (step, site) in (0..).zip(std::mem::take(&mut scenario.settings.site_faults)) {
        let at_ms = step * STEP_MS;
        let servers = if site.all_servers {
            spec.fault_targets()
        } else {
            vec![site.server]
        };
        for id in servers {
            scenario.plan.push(PlannedFault::new(
                at_ms,
                STEP_MS,
                fault_like(site, Target::Server(id)),
            ));
        }
        // A trial restarts the server, which shows what a disk error has left behind.
        if !site.fault.is_crash() && spec.generates(FaultKind::Kill) {
            let target = Target::Server(site.server);
            let mode = spec.skip_faults.substitute(KillMode::Crash);
            scenario.plan.push(PlannedFault::new(
                at_ms + STEP_MS / 2,
                1,
                Fault::Kill { target, mode },
            ));
        }
        scenario.phases.faults_ms = at_ms + STEP_MS;
        scenario.settings.overtime_ms = 0;
    }
}

/// Returns a fault with the effect of a site fault, at a place that the seed chooses.
fn fault_like(site: SiteFault, target: Target) -> Fault {
    let mode = site.fault.kill_mode().unwrap_or(KillMode::Crash);
    match (site.fault.kind(), site.at) {
        (FaultKind::WriteError, _) => Fault::WriteError { target },
        (FaultKind::FsyncError, _) => Fault::FsyncError { target },
        (FaultKind::DiskFull, _) => Fault::DiskFull { target },
        (FaultKind::ReadError, _) => Fault::ReadError {
            target,
            skip_files: 0,
            after: 0,
            times: 1,
        },
        _ if site.hold_ms > 0 => kill_at(target, CrashPoint::DuringSync, mode, KILLS),
        (_, Trigger::Change(_)) => kill_at(target, CrashPoint::AmongDiskOperations, mode, KILLS),
        (_, Trigger::Read(_) | Trigger::Acknowledgement(_) | Trigger::End) => {
            Fault::Kill { target, mode }
        }
    }
}

/// Samples the schedule, a setting of the system file, or the place of a fault again.
pub fn vary(scenario: &mut Scenario<Settings>, spec: &SystemSpec, rng: &mut RandomStream) {
    let settings = &mut scenario.settings;
    if !spec.settings.is_empty() && rng.chance(500) {
        let (name, values) = rng.pick(&Vec::from_iter(&spec.settings));
        settings
            .values
            .insert(name.clone(), rng.pick(&Vec::from_iter(values)).clone());
    } else if let Some(schedule) = &mut settings.schedule {
        *schedule = schedule::sample(rng.word());
    } else if !scenario.plan.is_empty() {
        let index = rng.below(scenario.plan.len() as u64) as usize;
        match &mut scenario.plan[index].fault {
            // Some seeds of a plain sweep interrupt the first start too.
            Fault::KillAt { .. } if index == 0 && rng.chance(300) => {
                scenario.phases.warmup_ms = NO_WARMUP_MS;
                scenario.plan[0].at_ms = 0;
            }
            Fault::KillAt { point, .. } => *point = rng.pick(&CRASH_POINTS),
            Fault::Stall { at, .. } => {
                *at = rng
                    .pick(
                        &[
                            StallPlace::Memory,
                            StallPlace::Atomics,
                            StallPlace::SystemCalls,
                        ]
                        .each_ref(),
                    )
                    .clone();
            }
            _ => {}
        }
    }
}
