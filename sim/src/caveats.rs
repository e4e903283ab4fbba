//! What has decided the result of a scenario file's run without being in the file.

use crate::checks::invariant::Invariant;
use crate::scenario::{EPOCH_TXNS_MAX, Feature, Kind, Scenario, ScenarioFile, find_fitted_tick_ms};
use crate::setup::exemption::Exemption;
use gamekeeper_reports::rundir::{Evaluations, Outcome};

/// What an episode promises its clients.
const PROMISES: [Invariant; 5] = [
    Invariant::ConnectionKept,
    Invariant::SessionKept,
    Invariant::ClientReleased,
    Invariant::TimelyFailover,
    Invariant::Succession,
];

/// These apply to occasions on which nothing was promised in the first place.
const UNPROMISED: [Exemption; 3] = [
    Exemption::AfterFaults,
    Exemption::ClosedHandshake,
    Exemption::QueuedHandshake,
];

/// The features that the seed has added to the file, a generated limit on the length of an epoch, and an
/// unusual tick of a real deployment.
pub(crate) fn describe_generated(scenario: &Scenario, file: &ScenarioFile) -> Option<String> {
    let settings = &scenario.settings;
    let mut added = Vec::new();
    if !file.has_key("profile") {
        added.extend(settings.profile.iter().map(Feature::to_string));
    }
    let epoch_txns_max = settings.sizes.epoch_txns_max;
    if epoch_txns_max < EPOCH_TXNS_MAX && !file.has_key("sizes.epoch_txns_max") {
        added.push(format!(
            "epoch_txns_max = {epoch_txns_max} (an election after so many transactions)"
        ));
    }
    if let Some(tick_ms) = find_fitted_tick_ms(scenario, file) {
        added.push(format!("tick_ms = {tick_ms} (to fit the other settings)"));
    }
    (!added.is_empty()).then(|| added.join(", "))
}

/// The promises of an episode that were waived, each with the commonest reason.
pub(crate) fn describe_waived(scenario: &Scenario, outcome: &Outcome) -> Option<String> {
    if scenario.settings.kind != Kind::Episode {
        return None;
    }
    let describe = |promise: &Invariant| {
        let mut counts: Evaluations = outcome.evaluations.get(promise.name())?.clone();
        for exemption in UNPROMISED {
            counts.exempt.remove(&format!("{exemption:?}"));
        }
        let (reason, _) = counts.exempt.iter().max_by_key(|(_, count)| **count)?;
        let all = counts.occasions();
        let waived = all - counts.evaluated;
        Some(format!(
            "{} {waived} of {all} times ({reason})",
            promise.name()
        ))
    };
    let waived = Vec::from_iter(PROMISES.iter().filter_map(describe));
    (!waived.is_empty()).then(|| waived.join(", "))
}
