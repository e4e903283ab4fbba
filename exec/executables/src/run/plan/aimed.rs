//! Generates a clean restart and aimed power cuts, in addition to the faults of a theme. They find
//! the bugs that need two faults, such as an outage and then the loss of the snapshot that follows.

use super::{Planner, Theme, turns};
use crate::run::scenario::Settings;
use crate::spec::system::SystemSpec;
use gamekeeper_runner::plan::{Fault, FaultKind, NameChange};
use gamekeeper_runner::scenario::{INTENSITY_NORMAL, Scenario};
use gamekeeper_world::random::fork;

const RESTART_PERMILLE: u64 = 400;
const RENAME_PERMILLE: u64 = 650;
const REMOVAL_PERMILLE: u64 = 500;
const APPEND_PERMILLE: u64 = 350;
/// A clean stop often leaves an index or a marker, which only a later power cut makes wrong.
const APPEND_AFTER_RESTART_PERMILLE: u64 = 850;

/// True for this share of the seeds, or for fewer below the normal intensity.
fn is_chosen(scenario: &Scenario<Settings>, name: &str, permille: u64) -> bool {
    let intensity = u64::from(scenario.intensity_permille.min(INTENSITY_NORMAL));
    fork(scenario.seed, name).chance(permille * intensity / u64::from(INTENSITY_NORMAL))
}

/// False for the themes that need their servers to stay up, or their crash point to stay armed.
fn tolerates_restarts(theme: Theme) -> bool {
    !matches!(
        theme,
        Theme::Races | Theme::Timeouts | Theme::RarePaths | Theme::Leases | Theme::LostReplies
    )
}

/// True if the faults begin with a clean restart of all servers.
pub(super) fn has_clean_restart(scenario: &Scenario<Settings>, spec: &SystemSpec) -> bool {
    spec.generates(FaultKind::Terminate)
        && !spec.is_test
        && tolerates_restarts(scenario.settings.theme)
        && is_chosen(scenario, "clean restart", RESTART_PERMILLE)
}

pub(super) fn clean_restart(planner: &mut Planner) {
    for target in planner.all_servers() {
        planner.add(0, 0, Fault::Terminate { target });
    }
}

pub(super) fn power_cuts(planner: &mut Planner) {
    let scenario = planner.scenario;
    let theme = scenario.settings.theme;
    if theme == Theme::RarePaths || turns::has_turn(planner, FaultKind::WallJump) {
        return;
    }
    let append_permille = if has_clean_restart(scenario, planner.spec) {
        APPEND_AFTER_RESTART_PERMILLE
    } else {
        APPEND_PERMILLE
    };
    let for_ms = planner.end_ms();
    for target in planner.all_servers() {
        let stall = |at| Fault::JournalStall { target, at };
        // This one suits quiet themes too, because few renames are overtaken.
        if is_chosen(scenario, "stalled renames", RENAME_PERMILLE) {
            planner.add(0, for_ms, stall(NameChange::Rename));
        }
        if tolerates_restarts(theme) && is_chosen(scenario, "stalled removals", REMOVAL_PERMILLE) {
            planner.add(0, for_ms, stall(NameChange::Removal));
        }
        if tolerates_restarts(theme) && is_chosen(scenario, "zeroed appends", append_permille) {
            planner.add(0, for_ms, Fault::ZeroedAppend { target });
        }
    }
}
