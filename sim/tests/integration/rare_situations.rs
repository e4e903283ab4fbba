//! Tests that generated seeds reach the situations for which their profiles exist.

use gamekeeper_core::base::Probe;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::{Keep, System};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::{Feature, INTENSITY_NORMAL};

/// Runs those of the first 1,000 seeds that have the feature, until one reaches the probe.
fn assert_reaches(feature: Feature, probe: Probe) {
    let system = Gamekeeper::default();
    let is_reached = (0..1_000)
        .map(|seed| system.generate(seed, INTENSITY_NORMAL))
        .filter(|scenario| scenario.settings.has(feature))
        .any(|scenario| {
            let outcome = system.run(&scenario, Keep::Outcome).outcome;
            assert_eq!(outcome.verdict, Verdict::Valid, "seed {}", scenario.seed);
            outcome.probes.contains_key(probe.text())
        });
    assert!(is_reached, "no seed with {feature:?} reached `{probe}`");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_writer_is_paced"]
fn a_writer_is_paced() {
    assert_reaches(Feature::Pacing, Probe::WriterPaced);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_watcher_with_a_full_socket_stays_connected"]
fn a_watcher_with_a_full_socket_stays_connected() {
    assert_reaches(Feature::FanOut, Probe::SocketHoldsEvents);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_snapshot_arrives_during_a_local_one"]
fn a_snapshot_arrives_during_a_local_one() {
    assert_reaches(Feature::Snapshots, Probe::SnapshotSuperseded);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_leader_is_saturated"]
fn a_leader_is_saturated() {
    assert_reaches(Feature::Stalls, Probe::LeaderSaturated);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_learner_has_a_more_recent_log"]
fn a_learner_has_a_more_recent_log() {
    assert_reaches(Feature::DoubleFailover, Probe::LearnerHasLaterLog);
}
