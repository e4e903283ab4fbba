//! The properties that a system file enables, under their names in verdicts.

use super::events::{CANNOT_START, ENDLESS_COMPUTATION, SERVER_CRASHED, failed_property};
use super::members::{Member, Part};
use super::test::{DEADLOCK, TEST_FAILED};
use super::test_commands::TEST_COMMAND_FAILED;
use super::{Conductor, OUT_OF_MEMORY, RECOVERY, SERVER_UNHEALTHY, SETUP_FAILED, TIMEOUT};
use crate::run::history;
use crate::spec::machine::Role;
use crate::spec::system::SystemSpec;
use gamekeeper_reports::rundir::{AssertionKind, Outcome, Verdict};

/// Returns the properties that the runs of a system check.
pub fn properties(config: &SystemSpec) -> Vec<String> {
    if config.is_test {
        return vec![TEST_FAILED.into(), DEADLOCK.into()];
    }
    let nodes = || config.machines.iter();
    selected([
        (SERVER_CRASHED, true),
        (CANNOT_START, true),
        (OUT_OF_MEMORY, true),
        (ENDLESS_COMPUTATION, true),
        (history::property(config), true),
        (RECOVERY, config.phases.recovery_limit_ms > 0),
        (
            SERVER_UNHEALTHY,
            config.phases.recovery_limit_ms > 0 && config.has_health_commands(),
        ),
        (
            SETUP_FAILED,
            config.has(Role::Setup)
                || config.ready.is_some()
                || nodes().any(|node| node.setup.is_some()),
        ),
        (
            TIMEOUT,
            config.has(Role::Check) || config.has_templates || nodes().any(|node| node.wait),
        ),
        (failed_property(Part::Client), config.has(Role::Client)),
        (failed_property(Part::Check), config.has(Role::Check)),
        (TEST_COMMAND_FAILED, config.has_templates),
        (failed_property(Part::Operator), !config.actions.is_empty()),
    ])
}

impl Conductor<'_> {
    /// Returns a note for a valid run of a Compose file in which no workload has checked anything.
    /// Unlike a system file, a Compose file was not written with checks in mind.
    pub(super) fn describe_weak_checks(&self, outcome: &Outcome) -> Option<String> {
        let has_asserted = outcome.assertions.values().any(|it| {
            it.reached > 0
                && matches!(
                    it.kind,
                    AssertionKind::Always | AssertionKind::AlwaysOrUnreachable
                )
        });
        let config = self.config;
        if !config.advice.notes_weak_checks
            || outcome.verdict != Verdict::Valid
            || has_asserted
            || !self.history.is_empty()
            || config.has(Role::Check)
        {
            return None;
        }
        let checked = if config.has_templates || config.has(Role::Client) {
            "crashes, health and exit codes"
        } else {
            "crashes and health"
        };
        Some(format!(
            "only {checked} were checked; to check more, let a workload print a history or assertions"
        ))
    }

    /// Returns the enabled properties that this run has had no occasion to check.
    pub(super) fn unchecked_properties(&self, outcome: &Outcome) -> Vec<String> {
        let is_unfinished = |selects: fn(&Member) -> bool| {
            self.members.iter().any(|it| selects(it) && !it.has_ended)
        };
        let lacks_check = is_unfinished(|it| it.part == Part::Check);
        let mut unchecked = selected([
            (history::property(self.config), self.history.is_empty()),
            (RECOVERY, !self.has_recovered),
            (SERVER_UNHEALTHY, !self.has_checked_health),
            (TIMEOUT, lacks_check || is_unfinished(|it| it.node.wait)),
            (failed_property(Part::Check), lacks_check),
            (
                failed_property(Part::Operator),
                !outcome.faults.contains_key("action"),
            ),
        ]);
        let enabled = properties(self.config);
        unchecked.retain(|name| enabled.contains(name));
        unchecked
    }
}

fn selected(names: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<String> {
    let selected = names.into_iter().filter(|(_, is_selected)| *is_selected);
    selected.map(|(name, _)| name.into()).collect()
}
