//! A system without settings, for tests.

use crate::plan::CrashPoint;
use crate::scenario::{Problems, Scenario};
use crate::{Keep, Run, System, SystemParams};
use gamekeeper_reports::rundir::Cluster;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NoSettings {}

impl fmt::Display for NoSettings {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}

pub struct TestSystem;

impl System for TestSystem {
    type Inspection = ();
    type Settings = NoSettings;

    fn sample(&self, seed: u64) -> Scenario<NoSettings> {
        let cluster = Cluster {
            voters: 3 + (seed % 2) as u16 * 2,
            observers: (seed % 3) as u16,
            spares: 0,
            has_roles: true,
        };
        Scenario::sample(seed, cluster, NoSettings {})
    }

    fn smallest_cluster(&self) -> Cluster {
        Cluster {
            voters: 3,
            observers: 0,
            spares: 0,
            has_roles: true,
        }
    }

    fn check(&self, _: &Scenario<NoSettings>, _: Cluster, _: &mut Problems) {}

    fn event_kinds(&self) -> Vec<String> {
        vec!["sent Vote".into(), "received Vote".into(), "sync".into()]
    }

    fn params(&self, scenario: &Scenario<NoSettings>) -> SystemParams {
        SystemParams {
            tolerated: scenario.cluster.tolerated(),
            restart_ms: 20,
            step_down_ms: 1_000,
            election_timeout_ms: 500,
            loses_power_often: false,
            crash_points: &[CrashPoint::AfterLogWrite, CrashPoint::AmongDiskOperations],
        }
    }

    fn run(&self, scenario: &Scenario<NoSettings>, _: Keep) -> Run {
        Run::new(scenario.seed)
    }
}
