//! Generates operator actions. Their steps take only milliseconds, so some actions bring a fault of
//! their own that is aimed at one step.

use super::{Planner, Theme};
use crate::spec::action::{Step, Work};
use gamekeeper_runner::plan::{Fault, Interruption, PlannedFault, StepFault};

const INTERRUPTED_PERMILLE: u64 = 700;
/// The faults that are aimed at steps, with their weights.
const FAULTS: [(StepFault, u64); 8] = [
    (StepFault::Crash, 4),
    (StepFault::PowerCut, 5),
    (StepFault::PowerCutBefore, 2),
    (StepFault::WriteError, 1),
    (StepFault::FsyncError, 1),
    (StepFault::ReadError, 2),
    (StepFault::DiskFull, 1),
    (StepFault::Isolate, 1),
];

pub(super) fn generate(planner: &mut Planner) {
    let spec = planner.spec;
    let scenario = planner.scenario;
    let faults = FAULTS.map(|(fault, weight)| {
        let example = fault.sample(1, 0).fault;
        weight * u64::from(spec.generates_as(example.kind(), example.kill_mode()))
    });
    // The other themes need servers that stay up.
    let interrupts = matches!(
        scenario.settings.theme,
        Theme::Mixed | Theme::Durability | Theme::RarePaths | Theme::Restarts | Theme::DiskErrors
    ) && faults.iter().any(|weight| *weight > 0);
    for action in &spec.actions {
        let steps = Vec::from_iter(
            action
                .sequence(1, scenario.cluster.voters)
                .map(|(step, _)| weight(step)),
        );
        planner.repeat(action.every_ms, |planner, at_ms| {
            let target = if action.targets.is_empty() {
                planner.target()
            } else {
                planner.rng.pick(&action.targets)
            };
            let rng = &mut planner.rng;
            let interrupt =
                (interrupts && rng.chance(INTERRUPTED_PERMILLE)).then(|| Interruption {
                    step: rng.weighted(&steps) + 1,
                    by: FAULTS[rng.weighted(&faults)].0,
                });
            let name = action.name.clone();
            let fault = Fault::Action {
                name,
                target,
                interrupt,
            };
            planner.plan.push(PlannedFault::new(at_ms, 0, fault));
            0
        });
    }
}

/// How often a step is interrupted. Other faults already cover ordinary stops.
fn weight(step: &Step) -> u64 {
    match step.work {
        Work::Stop => 1,
        Work::Start | Work::Run(_) => 3,
    }
}
