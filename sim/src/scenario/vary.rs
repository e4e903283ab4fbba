//! Changes the settings of a failing scenario at random, for `amplify`.

use super::operator::{Action, PlannedAction};
use super::sample::sample;
use super::types::{Scenario, Workload};
use gamekeeper_workload::WorkloadKind;
use gamekeeper_world::random::RandomStream;

// A group of clients is not made busier than this, because an overloaded server misses deadlines
// without any bug.
const CLIENTS_MAX: u64 = 8;
const THINK_MS_MIN: u64 = 100;
const PIPELINE_MAX: u64 = 16;
/// An operator's plan is repeated only up to this length.
const ACTIONS_MAX: usize = 8;

/// Restores the load that shrinking has removed from `original` or raises it, repeats the operator's
/// actions, or changes how often servers take snapshots.
pub(crate) fn vary_settings(scenario: &mut Scenario, original: &Scenario, rng: &mut RandomStream) {
    let settings = &mut scenario.settings;
    let actions = &mut settings.operator.plan;
    if !actions.is_empty() && rng.chance(400) {
        repeat_actions(actions, scenario.phases.faults_ms);
    } else if settings.workloads.is_empty() || rng.chance(200) {
        settings.workloads = original.settings.workloads.clone();
    } else if rng.chance(250) {
        let other = sample(rng.word()).settings.sizes;
        settings.sizes.segment_bytes = other.segment_bytes;
        settings.sizes.snapshot_every_txns = other.snapshot_every_txns;
    } else {
        let index = rng.below(settings.workloads.len() as u64) as usize;
        raise_load(&mut settings.workloads[index], rng);
    }
}

/// Performs the actions twice within the fault phase. Upgrades have a fixed order, and happen once.
fn repeat_actions(actions: &mut Vec<PlannedAction>, faults_ms: u64) {
    if 2 * actions.len() > ACTIONS_MAX {
        return;
    }
    actions.iter_mut().for_each(|planned| planned.at_ms /= 2);
    let mut again = actions.clone();
    again.retain(|planned| {
        !matches!(
            planned.action,
            Action::Upgrade { .. } | Action::Rollback { .. } | Action::RaiseLevel { .. }
        )
    });
    again
        .iter_mut()
        .for_each(|planned| planned.at_ms += faults_ms / 2);
    actions.extend(again);
}

fn raise_load(workload: &mut Workload, rng: &mut RandomStream) {
    // Seeds generate only one or two clients of these kinds.
    if matches!(
        workload.kind,
        WorkloadKind::Members | WorkloadKind::Logins | WorkloadKind::Hostile | WorkloadKind::Slow
    ) {
        return;
    }
    workload.clients = workload
        .clients
        .max((3 * workload.clients).min(CLIENTS_MAX));
    if workload.think_ms_max >= 3 * THINK_MS_MIN && rng.chance(600) {
        workload.think_ms_min /= 3;
        workload.think_ms_max /= 3;
    }
    if rng.chance(300) {
        workload.pipeline = rng.log_range(1, PIPELINE_MAX);
    }
}
