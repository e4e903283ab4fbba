//! Coverage goals: the rare code paths, messages and rejections that every large sweep should
//! reach.

use crate::invariants::all::PROTOCOL_ERRORS;
use crate::run::message_counts::MESSAGES;
use gamekeeper_runner::CoverageGoals;

/// The names of all probes in the sources of `core`. A probe marks a rare code path.
const PROBES: &[&str] = include!(concat!(env!("OUT_DIR"), "/probes.rs"));

/// Probes that no generated run can reach, with the reason. A sweep does not list them as missing.
const PROBES_UNREACHABLE: &[(&str, &str)] =
    &[("learner fell behind the in-memory log", TOO_MUCH_TRAFFIC)];

const TOO_MUCH_TRAFFIC: &str = "a minute of generated traffic stays far below the bound";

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
        probes: probes_reachable(),
        messages: MESSAGES.map(str::to_string).to_vec(),
    }
}

fn probes_reachable() -> Vec<String> {
    let unreachable = PROBES_UNREACHABLE.iter().map(|(name, _)| name);
    let unreachable: Vec<&&str> = unreachable.chain(PROTOCOL_ERRORS).collect();
    let probes = PROBES.iter().filter(|probe| !unreachable.contains(probe));
    let rejections = REJECTIONS.iter().flat_map(|(request, errors)| {
        errors
            .iter()
            .map(move |error| format!("{request}: {error}"))
    });
    let probes = probes.map(|probe| probe.to_string());
    probes.chain(rejections).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_are_found_in_the_sources() {
        for name in [
            "log truncated by the leader",
            "log blocked by a full disk",
            "log: a hole is covered by the snapshot",
            "lost the leader",
            "learner fell behind the in-memory log",
        ] {
            assert!(PROBES.contains(&name), "{name} is missing in {PROBES:?}");
        }
        let unreachable = PROBES_UNREACHABLE.iter().map(|(name, _)| name);
        for name in unreachable.chain(PROTOCOL_ERRORS) {
            assert!(PROBES.contains(name), "{name} is no longer a probe");
        }
        let beyond = PROBES_UNREACHABLE.len() + PROTOCOL_ERRORS.len();
        let rejections: usize = REJECTIONS.iter().map(|(_, errors)| errors.len()).sum();
        assert_eq!(probes_reachable().len(), PROBES.len() - beyond + rejections);
    }
}
