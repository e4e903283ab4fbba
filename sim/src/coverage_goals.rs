//! Coverage goals: the rare code paths, messages and rejections that every large sweep should
//! reach.

use crate::checks::memory_probe::MemoryProbe;
use crate::checks::replication::protocol::PROTOCOL_ERRORS;
use crate::model::messages::MessageKind;
use gamekeeper_core::base::Probe;
use gamekeeper_runner::CoverageGoals;
use gamekeeper_runner::scenario::{Problems, similar_names};
use strum::VariantArray;

/// The errors with which each request type must be rejected at least once.
const REJECTIONS: &[(&str, &[&str])] = &[
    (
        "create",
        &[
            "NoNode",
            "NodeExists",
            "NoChildrenForEphemerals",
            "NoAuth",
            "InvalidAcl",
            "QuotaExceeded",
        ],
    ),
    (
        "create2",
        &["NoNode", "NodeExists", "NoChildrenForEphemerals"],
    ),
    ("delete", &["NoNode", "BadVersion", "NotEmpty", "NoAuth"]),
    ("set", &["NoNode", "BadVersion", "NoAuth", "QuotaExceeded"]),
    ("set_acl", &["NoNode", "BadVersion", "NoAuth", "InvalidAcl"]),
    (
        "multi",
        &["NoNode", "BadVersion", "NodeExists", "NotEmpty", "NoAuth"],
    ),
    ("get", &["NoNode", "NoAuth"]),
    ("exists", &["NoNode", "NoAuth"]),
    ("children", &["NoNode"]),
    ("children2", &["NoNode", "NoAuth"]),
    ("get_acl", &["NoNode", "NoAuth"]),
    ("remove_watches", &["NoWatcher"]),
];

pub(crate) fn coverage_goals() -> CoverageGoals {
    CoverageGoals {
        properties: crate::run::properties(),
        probes: probes_reachable(),
        messages: Vec::from_iter(MessageKind::VARIANTS.iter().map(MessageKind::to_string)),
    }
}

/// Reports the required probes that do not exist, with the names that have a word in common.
pub(crate) fn check_probes(required: &[String], problems: &mut Problems) {
    for (index, name) in required.iter().enumerate() {
        let known = probes_reachable();
        if known.contains(name) {
            continue;
        }
        let similar = similar_names(name, &known).join("`, `");
        let what = format!("there is no probe `{name}`; try `{similar}`");
        problems.add(format!("probes[{index}]"), what);
    }
}

/// Every probe is either a goal or a violation, so none can be reached unnoticed.
fn probes_reachable() -> Vec<String> {
    let probes = Probe::ALL
        .iter()
        .filter(|probe| !PROTOCOL_ERRORS.contains(probe));
    let rejections = REJECTIONS.iter().flat_map(|(request, errors)| {
        errors
            .iter()
            .map(move |error| format!("{request}: {error}"))
    });
    let probes = probes.map(|probe| probe.to_string());
    let memory = MemoryProbe::VARIANTS.iter().map(MemoryProbe::to_string);
    probes.chain(memory).chain(rejections).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_to_step_down_are_goals_and_protocol_errors_are_not() {
        let is_goal = |probe: Probe| probes_reachable().contains(&probe.to_string());
        assert!(is_goal(Probe::LeaderLostQuorum) && is_goal(Probe::SnapshotNotWritten));
        assert!(!is_goal(Probe::GapInProposals));
    }
}
