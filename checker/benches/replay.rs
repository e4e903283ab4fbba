//! Benchmarks the check of an in-memory history at two lengths. The time per record must not grow
//! with the length.
//!
//! The histories come from the tests' reference service. They are valid, so each is replayed in
//! full. Only the check is timed.
#![allow(
    missing_docs,
    reason = "criterion's macros generate undocumented items"
)]

#[path = "../tests/integration/reference_service/mod.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod reference_service;
#[path = "../../harness/linearizability/tests/generate/rng.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod rng;

use criterion::{
    BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group, criterion_main,
};
use gamekeeper_checker::{Options, Verdict, check};
use reference_service::{Workload, valid_history};
use std::hint::black_box;

fn replay(c: &mut Criterion) {
    for (name, paths) in [("few_nodes", 5), ("many_nodes", 200)] {
        let mut group = c.benchmark_group(format!("replay/{name}"));
        group.sample_size(10).sampling_mode(SamplingMode::Flat);
        for steps in [10_000, 100_000] {
            let workload = Workload {
                clients: 10,
                steps,
                paths,
                losses: 0,
                watches: 0,
                acls: false,
                sequential: false,
                ..Workload::default()
            };
            let history = valid_history(1, workload);
            let options = Options::default();
            let verdict = check(&history, &options);
            assert!(matches!(verdict, Verdict::Valid(_)), "{name}: {verdict}");
            let records = history.records.len();
            group.throughput(Throughput::Elements(records as u64));
            group.bench_function(BenchmarkId::from_parameter(records), |b| {
                b.iter(|| check(black_box(&history), &options));
            });
        }
        group.finish();
    }
}

criterion_group!(benches, replay);
criterion_main!(benches);
