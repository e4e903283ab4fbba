//! The part of `scenario.toml` that reports show. Other keys are ignored.

use crate::rundir::{Cluster, Phases};
use serde::Deserialize;

#[derive(Clone, PartialEq, Debug, Deserialize)]
pub struct Scenario {
    pub cluster: Cluster,
    /// Present only if the servers report their state and their messages.
    pub timing: Option<toml::Table>,
    pub phases: Phases,
    #[serde(default)]
    pub workloads: Vec<Workload>,
}

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub struct Workload {
    pub kind: String,
    pub clients: u64,
}
