//! What a run reports about the events at which its faults can begin.

use serde::{Deserialize, Serialize};

/// The most events that the summary of a run names.
const EVENTS_NAMED_MAX: usize = 2;

/// How often one kind of event has occurred during the fault phase.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EventCounts {
    pub occurred: u64,
    /// The occurrences that have triggered a fault which was then injected, or armed if it waits
    /// for a crash point.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub disturbed: u64,
}

/// What has become of a fault that begins at an event.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TriggerOutcome {
    /// The index of the fault in the plan.
    pub fault: usize,
    pub event: String,
    /// The virtual time at which the fault was due, or `None` if the trigger never fired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fired_ns: Option<u64>,
}

/// Summarises the triggers of a run in one line.
pub(crate) fn describe_triggers(triggers: &[TriggerOutcome]) -> String {
    let unfired = Vec::from_iter(triggers.iter().filter(|trigger| trigger.fired_ns.is_none()));
    let fired = triggers.len() - unfired.len();
    let counts = format!("{fired} of {} fired", triggers.len());
    match unfired.len() {
        0 => counts,
        1..=EVENTS_NAMED_MAX => {
            let events =
                Vec::from_iter(unfired.iter().map(|trigger| format!("`{}`", trigger.event)));
            format!("{counts}; never fired: {}", events.join(", "))
        }
        _ => format!("{counts}; --json lists those that never did"),
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_only_a_few_triggers_that_never_fired() {
        let trigger = |event: &str, fired_ns| TriggerOutcome {
            fault: 0,
            event: event.into(),
            fired_ns,
        };
        let mut triggers = vec![trigger("vote", Some(5))];
        assert_eq!(describe_triggers(&triggers), "1 of 1 fired");
        triggers.push(trigger("sync", None));
        assert_eq!(
            describe_triggers(&triggers),
            "1 of 2 fired; never fired: `sync`"
        );
        triggers.extend([trigger("read", None), trigger("write", None)]);
        assert_eq!(
            describe_triggers(&triggers),
            "1 of 4 fired; --json lists those that never did"
        );
    }
}
