//! The properties that a system enables, under their names in verdicts.

use crate::spec::machine::Role;
use crate::spec::start::FirstStart;
use crate::spec::system::SystemSpec;

pub const SERVER_CRASHED: &str = "server crashed";
pub const CANNOT_START: &str = "server cannot start";
pub const ENDLESS_COMPUTATION: &str = "endless computation";
pub const OUT_OF_MEMORY: &str = "out of memory";
pub const SETUP_FAILED: &str = "setup failed";
pub const LOG: &str = "log";
pub const TIMEOUT: &str = "timeout";
pub const RECOVERY: &str = "recovery";
pub const FAILOVER: &str = "failover";
pub const SERVER_UNHEALTHY: &str = "server unhealthy";
pub const TEST_FAILED: &str = "test failed";
pub const DEADLOCK: &str = "deadlock";
pub const TEST_COMMAND_FAILED: &str = "test command failed";
pub const ACTION_FAILED: &str = "action failed";
/// The beginning of the reason why a run is `unknown` if a program needs what the simulator lacks.
pub const NOT_SIMULATED: &str = "not simulated";

/// The property that a failing process on such a machine violates.
pub fn failed_property(role: Role) -> &'static str {
    match role {
        Role::Server => SERVER_CRASHED,
        Role::Client => "client failed",
        Role::Check => "check failed",
        Role::Setup => SETUP_FAILED,
        Role::Operator => ACTION_FAILED,
    }
}

/// Returns the property that an invalid history of this system violates.
pub fn history_property(spec: &SystemSpec) -> &'static str {
    match spec.model.as_deref() {
        Some("list-append") => "isolation",
        Some("log") => LOG,
        _ => "linearizability",
    }
}

/// Returns the properties that the runs of a system check.
pub fn properties(spec: &SystemSpec) -> Vec<String> {
    if spec.is_test {
        return vec![TEST_FAILED.into(), DEADLOCK.into()];
    }
    selected([
        (SERVER_CRASHED, true),
        (CANNOT_START, true),
        (OUT_OF_MEMORY, true),
        (ENDLESS_COMPUTATION, true),
        (history_property(spec), true),
        (RECOVERY, spec.phases.recovery_limit_ms > 0),
        (FAILOVER, !spec.voters.is_empty()),
        (
            SERVER_UNHEALTHY,
            spec.phases.recovery_limit_ms > 0 && spec.has_health_commands(),
        ),
        (
            SETUP_FAILED,
            spec.has(Role::Setup)
                || spec.ready.is_some()
                || spec.first_start != FirstStart::Declared && spec.has_health_commands()
                || spec.machines.iter().any(|it| it.setup.is_some()),
        ),
        (
            TIMEOUT,
            spec.has(Role::Check) || spec.has_templates || spec.machines.iter().any(|it| it.wait),
        ),
        (failed_property(Role::Client), spec.has(Role::Client)),
        (failed_property(Role::Check), spec.has(Role::Check)),
        (TEST_COMMAND_FAILED, spec.has_templates),
        (failed_property(Role::Operator), !spec.actions.is_empty()),
    ])
}

/// Returns the names whose flag is set.
pub fn selected(names: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<String> {
    names
        .into_iter()
        .filter(|(_, is_selected)| *is_selected)
        .map(|(name, _)| name.into())
        .collect()
}
