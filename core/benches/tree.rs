//! Applying committed transactions, with and without open snapshots; writing and loading a
//! snapshot.

use bytes::Bytes;
use criterion::{Criterion, criterion_group, criterion_main};
use gamekeeper_core::base::{Epoch, SessionId, Zxid};
use gamekeeper_core::proto::{Acl, CreateOp};
use gamekeeper_core::service::database::Database;
use gamekeeper_core::txn::{self, CreateTxn, Txn, TxnHeader};
use gamekeeper_testing::bench_size;
use std::hint::black_box;

const GROUPS: usize = 100;

/// A database and the data version of each of its nodes.
struct TreeBench {
    database: Database,
    versions: Vec<i32>,
}

impl TreeBench {
    /// Creates `nodes` nodes of 100 bytes under a hundred parents.
    fn new(nodes: usize) -> TreeBench {
        let mut bench = TreeBench {
            database: Database::new(),
            versions: vec![0; nodes],
        };
        for group in 0..GROUPS {
            bench.apply(&create(format!("/group-{group:03}")));
        }
        for i in 0..nodes {
            bench.apply(&create(path(i)));
        }
        bench
    }

    fn encode(&self, txn: &Txn) -> (Zxid, Bytes) {
        let last = self.database.last_zxid();
        let header = TxnHeader {
            session: SessionId(1),
            cxid: 1,
            zxid: Zxid::new(Epoch(1), last.counter() + 1),
            time_ms: 1,
        };
        (header.zxid, txn::encode(&header, txn))
    }

    fn apply(&mut self, txn: &Txn) {
        let (zxid, payload) = self.encode(txn);
        self.database.apply(zxid, &payload).unwrap();
    }

    fn set(&mut self, i: usize) -> (Zxid, Bytes) {
        let i = i % self.versions.len();
        self.versions[i] += 1;
        self.encode(&Txn::SetData {
            path: path(i).into(),
            data: Some(Bytes::from(vec![8; 100])),
            version: self.versions[i],
        })
    }
}

fn path(i: usize) -> String {
    format!("/group-{:03}/node-{i:08}", i % GROUPS)
}

fn create(path: String) -> Txn {
    Txn::Create(CreateTxn {
        op: CreateOp::Create,
        path: path.into(),
        data: Some(Bytes::from(vec![7; 100])),
        acl: Acl::open(),
        ephemeral: false,
        parent_cversion: -1,
    })
}

fn apply(c: &mut Criterion) {
    for nodes in [1_000, bench_size(2_000, 100_000)] {
        let mut group = c.benchmark_group(format!("apply/{nodes}"));
        let mut bench = TreeBench::new(nodes);
        let mut i = 0usize;
        let mut steps = |bench: &mut TreeBench, b: &mut criterion::Bencher<'_>| {
            b.iter(|| {
                i = i.wrapping_add(7919);
                let (zxid, payload) = bench.set(i);
                black_box(bench.database.apply(zxid, &payload).unwrap());
            });
        };
        group.bench_function("setData", |b| steps(&mut bench, b));
        let snapshots: Vec<_> = (0..3).map(|_| bench.database.snapshot_begin()).collect();
        group.bench_function("setData/3-snapshots-open", |b| steps(&mut bench, b));
        for id in snapshots {
            bench.database.snapshot_cancel(id);
        }
        let mut n = 0u64;
        group.bench_function("create+delete", |b| {
            b.iter(|| {
                n += 1;
                let path = format!("/group-042/fresh-{n:010}");
                bench.apply(&create(path.clone()));
                bench.apply(&Txn::Delete { path: path.into() });
            });
        });
        let tree = bench.database.tree();
        let paths: Vec<String> = (0..nodes).map(path).collect();
        let mut i = 0usize;
        group.bench_function("get", |b| {
            b.iter(|| {
                i = (i + 7919) % nodes;
                black_box(tree.get(&paths[i]).unwrap().stat())
            });
        });
        group.finish();
    }
}

fn snapshot(c: &mut Criterion) {
    let nodes = bench_size(2_000, 100_000);
    let mut group = c.benchmark_group(format!("snapshot/{nodes}"));
    group.sample_size(10);
    let mut bench = TreeBench::new(nodes);
    let mut body = Vec::new();
    group.bench_function("write", |b| {
        b.iter(|| {
            body.clear();
            let id = bench.database.snapshot_begin();
            loop {
                let (chunk, done) = bench.database.snapshot_next(id, 64 * 1024);
                body.extend_from_slice(&chunk);
                if done {
                    break;
                }
            }
        });
    });
    group.bench_function("one-step-64KiB", |b| {
        b.iter(|| {
            let id = bench.database.snapshot_begin();
            black_box(bench.database.snapshot_next(id, 64 * 1024));
            bench.database.snapshot_cancel(id);
        });
    });
    group.bench_function("load", |b| b.iter(|| Database::load(&body).unwrap()));
    group.finish();
}

criterion_group!(benches, apply, snapshot);
criterion_main!(benches);
