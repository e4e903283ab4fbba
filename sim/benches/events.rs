//! Simulator events per second: inputs processed by all servers of a run. (A sweep measures the
//! same per CPU minute.)
//!
//! Runs are short, 15 virtual seconds, so that a sample takes tens of milliseconds.

use criterion::{Criterion, SamplingMode, Throughput, criterion_group, criterion_main};
use gamekeeper_runner::{Keep, System};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::{INTENSITY_NORMAL, ScenarioFile};
use std::time::Duration;

/// Seeds that generate a run with three voters, one with five voters, and one with observers.
const SEEDS: [u64; 3] = [1, 2, 7];
const FILE: &str =
    "profile = []\noperator.plan = []\n[phases]\nwarmup_ms = 3000\nfaults_ms = 12000\n";

fn events(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("events");
    group
        .sampling_mode(SamplingMode::Flat)
        .sample_size(10)
        .measurement_time(Duration::from_secs(3));
    let system = Gamekeeper::default();
    let file = ScenarioFile::parse(FILE).expect("the constant is valid TOML");
    for seed in SEEDS {
        let scenario = file
            .complete(&system, seed, INTENSITY_NORMAL)
            .expect("the constant is a valid scenario");
        let run = || system.run(&scenario, Keep::Outcome);
        group.throughput(Throughput::Elements(run().outcome.events));
        group.bench_function(format!("seed-{seed}"), |bencher| bencher.iter(run));
    }
    group.finish();
}

criterion_group!(benches, events);
criterion_main!(benches);
