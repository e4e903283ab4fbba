//! Counts the runs of a sweep in which each property and assertion held or was violated.

use crate::rundir::{AssertionCounts, Evaluations, Outcome, Verdict};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The runs that decided a property. A run that fails in another way decides nothing, because it
/// ends at its first violation.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PropertyCounts {
    pub held: u64,
    pub violated: u64,
    /// The sum over all runs, whatever their verdicts. `None` if the simulator does not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evaluations: Option<Evaluations>,
}

impl PropertyCounts {
    pub fn is_never_evaluated(&self) -> bool {
        self.violated == 0
            && self
                .evaluations
                .as_ref()
                .is_some_and(|counts| counts.evaluated == 0)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Checks {
    /// The properties that the system checks, and any other that a run has violated, by name.
    pub properties: BTreeMap<String, PropertyCounts>,
    /// The assertions that any run has declared or evaluated, by message.
    pub assertions: BTreeMap<String, AssertionCounts>,
}

impl Checks {
    /// Adds a run of a system that checks `properties`.
    pub(crate) fn add(&mut self, properties: &[String], outcome: &Outcome) {
        for name in properties {
            let counts = self.properties.entry(name.clone()).or_default();
            counts.held += u64::from(outcome.has_held(name));
            if !outcome.evaluations.is_empty() {
                let total = counts.evaluations.get_or_insert_default();
                if let Some(run) = outcome.evaluations.get(name) {
                    total.add(run);
                }
            }
        }
        for (message, run) in &outcome.assertions {
            let total = self.assertions.entry(message.clone());
            let total = total.or_insert(AssertionCounts::new(run.kind));
            total.reached += u64::from(run.reached > 0);
            total.held += u64::from(run.held > 0 && run.violated == 0);
            total.violated += u64::from(run.violated > 0);
        }
        // A violated assertion is already counted under its message.
        if let Verdict::Invalid { property, .. } = &outcome.verdict
            && outcome
                .assertions
                .values()
                .all(|assertion| assertion.violated == 0)
        {
            self.properties
                .entry(property.clone())
                .or_default()
                .violated += 1;
        }
    }

    /// Returns whether the simulator counts evaluations.
    pub fn has_evaluations(&self) -> bool {
        self.properties
            .values()
            .any(|property| property.evaluations.is_some())
    }

    /// Returns the names of the properties whose counts show that no run has evaluated them.
    pub fn never_evaluated(&self) -> Vec<&str> {
        self.properties
            .iter()
            .filter(|(_, property)| property.is_never_evaluated())
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// Returns the messages of the assertions that should have held in some run, and held in none.
    pub fn unmet_assertions(&self) -> impl Iterator<Item = &String> {
        self.assertions
            .iter()
            .filter(|(_, assertion)| assertion.is_unmet())
            .map(|(message, _)| message)
    }
}
