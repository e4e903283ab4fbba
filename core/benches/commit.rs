//! The commit path within the core: from a client's frame to its reply, through prepare, propose,
//! log, acknowledge, commit and apply. Links and disks have no delay, so only the state machine is
//! measured, not `server`.
//!
//! One iteration is a burst of 16 requests from each of 32 clients, followed by all the replies.
//! The writes are spread over the whole tree, as in production, so with a million nodes cache
//! misses dominate the time. Every iteration asserts that its writes were committed, so that a bug
//! that rejects or drops writes cannot pass for a speedup.

#[path = "../tests/integration/testbed/mod.rs"]
mod testbed;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use gamekeeper_core::base::{ConnId, ServerId, Zxid};
use gamekeeper_core::proto::{Acl, CreateOp, CreateRequest, MultiOp, Request, WriteRequest};
use gamekeeper_testing::bench_size;
use std::cell::LazyCell;
use testbed::Cluster;

const CLIENTS: usize = 32;
const IN_FLIGHT: usize = 16;
const BURST_WRITES: u64 = (CLIENTS * IN_FLIGHT) as u64;
const VALUE_BYTES: usize = 100;

struct Ensemble {
    cluster: Cluster,
    leader: ServerId,
    conns: Vec<ConnId>,
    nodes: usize,
    /// A counter that is incremented for each request.
    next: usize,
}

fn path(node: usize) -> String {
    format!("/group-{:03}/node-{node:07}", node % 1000)
}

fn create(path: String) -> CreateRequest {
    CreateRequest {
        op: CreateOp::Create,
        path: path.into(),
        data: Some(vec![7; VALUE_BYTES].into()),
        acl: Some(Acl::open()),
        flags: 0,
    }
}

impl Ensemble {
    fn new(voters: u8, nodes: usize) -> Ensemble {
        // Snapshots are disabled, because their cost depends on the number of nodes.
        let mut cluster = Cluster::configured(voters, |config| config.snapshot_txns = u64::MAX);
        cluster.run(5000);
        cluster.stop_observing();
        let leader = cluster.leader().expect("a leader");
        let conns = (0..CLIENTS).map(|_| cluster.connect(leader).0).collect();
        let mut ensemble = Ensemble {
            cluster,
            leader,
            conns,
            nodes,
            next: 0,
        };
        let groups = (0..1000.min(nodes)).map(|group| format!("/group-{group:03}"));
        let paths: Vec<String> = groups.chain((0..nodes).map(path)).collect();
        for paths in paths.chunks(1000) {
            let creates = paths
                .iter()
                .map(|path| MultiOp::Create(create(path.clone())));
            let multi = WriteRequest::Multi(creates.collect()).into();
            ensemble
                .cluster
                .expect_ok(leader, ensemble.conns[0], 1, &multi);
        }
        ensemble
    }

    /// Sends a burst and consumes the replies. `request` is called with a request counter and the
    /// number of nodes.
    fn burst(&mut self, request: impl Fn(usize, usize) -> Request) {
        let before = self.last_applied();
        for xid in 0..IN_FLIGHT {
            for conn in self.conns.clone() {
                self.next += 1;
                let request = request(self.next, self.nodes);
                self.cluster
                    .send(self.leader, conn, xid as i32 + 2, &request);
            }
        }
        self.cluster.run_until_idle();
        self.assert_burst_committed(before);
    }

    /// Asserts that every write succeeded, and that every server has applied one transaction per
    /// write since `before`.
    fn assert_burst_committed(&mut self, before: Zxid) {
        for &conn in &self.conns {
            for _ in 0..IN_FLIGHT {
                let (reply, _) = self.cluster.reply(conn).expect("a reply to every write");
                assert_eq!(reply.err, 0, "a write failed");
            }
        }
        let committed = self.last_applied().0 - before.0;
        assert_eq!(committed, BURST_WRITES, "a write was not committed");
        assert!(self.cluster.agrees(), "a follower differs from the leader");
    }

    fn last_applied(&self) -> Zxid {
        self.cluster.server(self.leader).database().last_zxid()
    }
}

fn set(number: usize, nodes: usize) -> Request {
    // A large prime, so that consecutive requests do not write adjacent nodes.
    let path = path(number * 7_368_787 % nodes);
    Request::set_data(&path, vec![number as u8; VALUE_BYTES].into(), -1)
}

/// Alternately creates and deletes a node, so that the number of nodes stays constant.
fn create_delete(number: usize, _: usize) -> Request {
    let path = format!(
        "/group-000/new-{:09}",
        (number - 1) / (2 * CLIENTS) * CLIENTS + number % CLIENTS
    );
    match (number - 1) / CLIENTS % 2 {
        0 => WriteRequest::Create(create(path)).into(),
        _ => Request::delete(&path, -1),
    }
}

fn commit(c: &mut Criterion) {
    let mut group = c.benchmark_group("commit");
    group.throughput(Throughput::Elements(BURST_WRITES));
    for voters in [1, 3] {
        for nodes in [1, bench_size(1_000, 1_000_000)] {
            // Lazy, so that a benchmark that is filtered out does not build its tree.
            let mut ensemble = LazyCell::new(|| Ensemble::new(voters, nodes));
            let name = format!("servers={voters}/znodes={nodes}");
            group.bench_function(BenchmarkId::new("set", &name), |b| {
                let ensemble = &mut *ensemble;
                b.iter(|| ensemble.burst(set));
            });
            group.bench_function(BenchmarkId::new("create-delete", &name), |b| {
                let ensemble = &mut *ensemble;
                b.iter(|| ensemble.burst(create_delete));
            });
        }
    }
    group.finish();
}

criterion_group!(benches, commit);
criterion_main!(benches);
