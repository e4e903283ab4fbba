//! Benchmarks linearizability checking: one register, and clients that are never
//! idle.
//!
//! The cases are 5 and 10 clients with 100,000 operations, 20 clients with 1,000 operations, and 20
//! indeterminate writes among 1,000 operations. Each case runs with a valid and an invalid history,
//! and with written values that either repeat or are all distinct.

#[path = "../tests/generate/mod.rs"]
mod generate;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use gamekeeper_linearizability::check;
use gamekeeper_linearizability::models::Register;
use generate::{Settings, Values, generate};
use std::hint::black_box;

/// The numbers of clients, operations and indeterminate writes.
const CASES: [(u32, u32, u32); 4] = [
    (5, 100_000, 0),
    (10, 100_000, 0),
    (20, 1000, 0),
    (5, 1000, 20),
];

fn search(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("search");
    group.sample_size(10);
    for (clients, operations, indeterminate) in CASES {
        for values in [Values::Few, Values::Distinct] {
            for broken in [false, true] {
                let settings = Settings {
                    clients,
                    operations,
                    indeterminate,
                    values,
                    broken,
                    ..Settings::default()
                };
                let history = generate(&settings);
                let name =
                    format!("{clients} clients, {operations} ops, {indeterminate} indeterminate");
                let kind = format!("{values:?}{}", if broken { ", broken" } else { "" });
                group.throughput(Throughput::Elements(u64::from(operations)));
                group.bench_function(BenchmarkId::new(name, kind), |bencher| {
                    bencher.iter(|| {
                        let verdict = check(&Register::default(), black_box(&history));
                        assert_eq!(verdict.word(), if broken { "invalid" } else { "valid" });
                    });
                });
            }
        }
    }
    group.finish();
}

criterion_group!(benches, search);
criterion_main!(benches);
