//! A system without settings, for tests.

use crate::plan::CrashPoint;
use crate::scenario::{NoSettings, Problems, Scenario};
use crate::{Keep, Run, Subject, System};
use gamekeeper_reports::rundir::Cluster;

pub struct Plain;

impl System for Plain {
    type Settings = NoSettings;

    fn sample(&self, seed: u64) -> Scenario<NoSettings> {
        let cluster = Cluster {
            voters: 3 + (seed % 2) as u16 * 2,
            observers: (seed % 3) as u16,
            spares: 0,
        };
        Scenario::sample(seed, cluster, NoSettings {})
    }

    fn smallest_cluster(&self) -> Cluster {
        let (voters, observers) = (3, 0);
        Cluster {
            voters,
            observers,
            spares: 0,
        }
    }

    fn check(&self, _: &Scenario<NoSettings>, _: Cluster, _: &mut Problems) {}

    fn subject(&self, scenario: &Scenario<NoSettings>) -> Subject {
        Subject {
            tolerated: scenario.cluster.tolerated(),
            restart_ms: 20,
            leader_timeout_ms: 1_000,
            election_timeout_ms: 500,
            loses_power_often: false,
            crash_points: &[CrashPoint::AfterLogWrite, CrashPoint::AmongDiskOperations],
            may_generate: |_| true,
        }
    }

    fn run(&self, scenario: &Scenario<NoSettings>, _: Keep) -> Run {
        Run::new(scenario.seed)
    }
}
