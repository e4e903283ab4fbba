//! The faults that a system file excludes or requests.

use super::{IDLE, system};
use gamekeeper_runner::System;
use gamekeeper_runner::scenario::{INTENSITY_NORMAL, ScenarioFile};

#[test]
fn no_generated_fault_has_a_skipped_mode() {
    for skipped in ["", "'power-cut'", "'crash'", "'crash', 'power-cut'"] {
        let text = format!(
            "skip_faults = [{skipped}]
            extra_faults = ['fsync-error', 'read-error', 'bit-rot']
            {IDLE}count = 3
            [[action]]
            name = 'restart'
            steps = [{{ stop = 'target' }}, {{ start = 'target' }}]"
        );
        let Some((system, _)) = system("modes", &text) else {
            return;
        };
        let scenarios = (0..100).map(|seed| system.generate(seed, INTENSITY_NORMAL).to_toml());
        let all = String::from_iter(scenarios);
        assert_eq!(all.contains("power-cut"), !skipped.contains("power-cut"));
        assert_eq!(all.contains("\"crash\""), !skipped.contains("crash"));
    }
}

#[test]
fn scenario_with_a_skipped_mode_is_rejected() {
    let text = format!("skip_faults = ['power-cut']\n{IDLE}");
    let Some((system, _)) = system("skipped-mode", &text) else {
        return;
    };
    for text in [
        "plan = [{ at_ms = 0, fault = { kind = 'kill-all', mode = 'power-cut' } }]",
        "site_faults = [{ server = 1, at = 'end', fault = { power-cut = 'all-lost' } }]",
    ] {
        let file = ScenarioFile::parse(text).unwrap();
        let error = file.resolve(&system, None, None).unwrap_err().to_string();
        assert!(error.contains("`power-cut` in `skip_faults`"), "{error}");
    }
}
