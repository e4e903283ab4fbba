//! The part of `scenario.toml` that reports show. Other keys are ignored, and faults are untyped
//! because older directories may contain kinds that the simulator no longer supports.

use crate::rundir::{Cluster, MachineNames, Outcome, Phases};
use gamekeeper_io::time::NS_PER_MS;
use serde::Deserialize;
use std::ops::Range;

#[derive(Clone, PartialEq, Debug, Deserialize)]
pub struct Scenario {
    pub cluster: Cluster,
    /// Present only if the servers report their state and their messages.
    pub timing: Option<toml::Table>,
    pub phases: Phases,
    #[serde(default)]
    pub workloads: Vec<Workload>,
    /// Sorted by time.
    #[serde(default)]
    pub plan: Vec<PlannedFault>,
}

impl Scenario {
    /// The start and the planned end of the fault with this index, in nanoseconds since the start of
    /// the run. `None` if its trigger has not fired.
    pub fn span_of(&self, index: usize, outcome: &Outcome) -> Option<Range<u64>> {
        let planned = &self.plan[index];
        let start_ns = if planned.trigger.is_some() {
            outcome
                .triggers
                .iter()
                .find(|it| it.fault == index)?
                .fired_ns?
        } else {
            let start_ms = self.phases.warmup_ms.saturating_add(planned.at_ms);
            start_ms.saturating_mul(NS_PER_MS)
        };
        Some(start_ns..start_ns.saturating_add(planned.for_ms.saturating_mul(NS_PER_MS)))
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub struct Workload {
    pub kind: String,
    pub clients: u64,
}

/// A planned fault; it may have been skipped.
#[derive(Clone, PartialEq, Debug, Deserialize)]
pub struct PlannedFault {
    /// Milliseconds after the warm-up.
    pub at_ms: u64,
    /// 0 for faults without a duration.
    #[serde(default)]
    pub for_ms: u64,
    /// The kind of fault and its parameters.
    pub fault: toml::Table,
    pub trigger: Option<Trigger>,
}

/// The event at which a fault begins.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub struct Trigger {
    pub event: String,
}

impl PlannedFault {
    pub fn kind(&self) -> &str {
        self.fault
            .get("kind")
            .and_then(toml::Value::as_str)
            .unwrap_or("?")
    }

    pub fn describe(&self, names: &MachineNames) -> String {
        let mut text = self.kind().to_string();
        for (key, value) in self.fault.iter().filter(|(key, _)| *key != "kind") {
            let value = match value.as_str() {
                Some(word) => {
                    let id = word.strip_prefix("server ").and_then(|id| id.parse().ok());
                    id.map_or_else(|| word.into(), |id| names.describe_server(id))
                }
                None => match value.clone().try_into::<Vec<u16>>() {
                    Ok(side) => names.describe_servers(&side),
                    Err(_) => value.to_string(),
                },
            };
            text.push_str(&format!(", {key} {value}"));
        }
        if let Some(Trigger { event }) = &self.trigger {
            text.push_str(&format!(", triggered by `{event}`"));
        }
        text
    }
}
