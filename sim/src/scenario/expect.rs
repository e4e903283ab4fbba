//! The defaults of a file with the table `[expect]`, which describes a real deployment.

use super::limits::{TIMEOUT_TICKS_MAX, TIMEOUT_TICKS_MIN};
use super::profile::{production, production_sizes};
use super::types::{Scenario, Start};
use gamekeeper_runner::scenario::{Problems, ScenarioFile};

/// The session timeout of a real deployment whose file sets none: 10 s with the default tick.
const SESSION_TICKS: u64 = 5;
const WINDOW_BYTES: u64 = 1 << 18;

/// Replaces the sampled values that no real deployment has with the server's defaults, except those that
/// the file sets.
pub(super) fn use_real_defaults(scenario: &mut Scenario, file: &ScenarioFile) {
    let defaults = production().zab;
    let settings = &mut scenario.settings;
    settings.sizes = production_sizes();
    settings.start = Start {
        epoch: 0,
        counter: 0,
    };
    // Only recent kernels can cap TCP's back-off.
    settings.capped_backoff = false;
    let timing = &mut settings.timing;
    // The server grants a timeout only within a range of ticks, so a long one needs a longer tick.
    let timeout_ms: u64 = file.value("timing.session_timeout_ms").unwrap_or(0);
    let tick_ms = defaults.tick_ms.max(timeout_ms.div_ceil(TIMEOUT_TICKS_MAX));
    timing.tick_ms = file.value("timing.tick_ms").unwrap_or(tick_ms);
    timing.init_limit = defaults.init_limit;
    timing.sync_limit = defaults.sync_limit;
    timing.finalize_wait_ms = defaults.finalize_wait_ms;
    timing.notify_wait_ms_min = defaults.redial_wait_ms.0;
    timing.notify_wait_ms_max = defaults.redial_wait_ms.1;
    timing.session_timeout_ms = timing.tick_ms.saturating_mul(SESSION_TICKS);
    timing.recovery_ms_max = 0;
    scenario.network.window_bytes = WINDOW_BYTES;
    file.restore(scenario);
}

/// The tick of a real deployment, if the file neither sets it nor gets the default.
pub(crate) fn find_fitted_tick_ms(scenario: &Scenario, file: &ScenarioFile) -> Option<u64> {
    let tick_ms = scenario.settings.timing.tick_ms;
    let is_default = file.has_key("expect") && !file.has_key("timing.tick_ms");
    (is_default && tick_ms != production().zab.tick_ms).then_some(tick_ms)
}

/// Makes the fault phase long enough for the operator's plan. If the file sets its length, reports the
/// faults that it would end early.
pub(crate) fn fit_fault_phase(
    scenario: &mut Scenario,
    file: &ScenarioFile,
    problems: &mut Problems,
) {
    let faults_ms = &mut scenario.phases.faults_ms;
    if !file.has_key("phases.faults_ms") {
        for planned in &scenario.settings.operator.plan {
            *faults_ms = (*faults_ms).max(planned.at_ms.saturating_add(1));
        }
        return;
    }
    for (index, planned) in scenario.plan.iter().enumerate() {
        if planned.at_ms.saturating_add(planned.for_ms) > *faults_ms {
            let what = "outlasts `phases.faults_ms`; shorten the fault, or remove that key";
            problems.add(format!("plan[{index}].for_ms"), what);
        }
    }
}

/// Gives every session `timing.session_timeout_ms`, except where the file varies it. Reports a timeout
/// that the server would not grant.
pub(super) fn use_one_session_timeout(
    scenario: &mut Scenario,
    file: &ScenarioFile,
    problems: &mut Problems,
) {
    let timing = &scenario.settings.timing;
    let max_ms = timing.tick_ms.saturating_mul(TIMEOUT_TICKS_MAX);
    if problems.is_empty() && timing.session_timeout_ms > max_ms {
        let what = format!(
            "the server grants {TIMEOUT_TICKS_MIN} to {TIMEOUT_TICKS_MAX} ticks, so at most {max_ms}; lower it, or raise `timing.tick_ms`"
        );
        problems.add("timing.session_timeout_ms", what);
    }
    for (index, workload) in scenario.settings.workloads.iter_mut().enumerate() {
        if !file.has_key(&format!("workloads[{index}].varied_timeout_percent")) {
            workload.varied_timeout_percent = 0;
        }
    }
}
