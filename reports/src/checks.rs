//! Counts the runs of a sweep in which each property and assertion held or was violated.

use crate::rundir::{AssertionCounts, Outcome, Verdict};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The runs that decided a property. A run that fails in another way decides nothing, because it
/// ends at its first violation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PropertyCounts {
    pub held: u64,
    pub violated: u64,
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
            let has_held = outcome.verdict == Verdict::Valid && !outcome.unchecked.contains(name);
            self.properties.entry(name.clone()).or_default().held += u64::from(has_held);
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
            && outcome.assertions.values().all(|it| it.violated == 0)
        {
            self.properties
                .entry(property.clone())
                .or_default()
                .violated += 1;
        }
    }

    /// Returns the messages of the assertions that should have held in some run, and held in none.
    pub fn unmet_assertions(&self) -> impl Iterator<Item = &String> {
        let unmet = self.assertions.iter().filter(|(_, it)| it.is_unmet());
        unmet.map(|(message, _)| message)
    }
}
