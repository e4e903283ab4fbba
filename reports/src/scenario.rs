//! The part of `scenario.toml` that reports show. Other keys are ignored, and faults are untyped
//! because older directories may contain kinds that the simulator no longer supports.

use crate::rundir::{Cluster, MachineNames, Phases};
use gamekeeper_io::time::NS_PER_MS;
use serde::Deserialize;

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
        text
    }

    /// Planned start and end, in nanoseconds since the start of the run.
    pub fn span(&self, phases: Phases) -> (u64, u64) {
        let from = phases.warmup_ms.saturating_add(self.at_ms);
        let until = from.saturating_add(self.for_ms);
        (
            from.saturating_mul(NS_PER_MS),
            until.saturating_mul(NS_PER_MS),
        )
    }
}
