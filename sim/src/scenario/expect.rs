//! The defaults of a file with the table `[expect]`, which describes a real deployment.

use super::profile::{production, production_sizes};
use super::types::{Scenario, Start};
use gamekeeper_runner::scenario::ScenarioFile;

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
    let timing = &mut settings.timing;
    timing.tick_ms = file.value("timing.tick_ms").unwrap_or(defaults.tick_ms);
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

/// Makes every session request `timing.session_timeout_ms`, except where the file varies it.
pub(super) fn use_one_session_timeout(scenario: &mut Scenario, file: &ScenarioFile) {
    for (index, workload) in scenario.settings.workloads.iter_mut().enumerate() {
        if !file.has_key(&format!("workloads[{index}].varied_timeout_percent")) {
            workload.varied_timeout_percent = 0;
        }
    }
}
