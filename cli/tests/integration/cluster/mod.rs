//! A real cluster of three servers on tokio, with TCP and real files.

use gamekeeper_core::base::ServerId;
use gamekeeper_core::members::Members;
use gamekeeper_core::server::{Server, ServerConfig};
use gamekeeper_core::service::TimeoutBounds;
use gamekeeper_server::{HostConfig, Monitor, serve};
use gamekeeper_tokio::TokioRuntime;
use std::collections::BTreeMap;
use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use tokio::task::JoinHandle;

pub const TICK_MS: u64 = 200;
pub const SYNC_LIMIT: u64 = 25;

struct NoMonitor;

impl Monitor for NoMonitor {
    fn event(&mut self, _: gamekeeper_core::base::Now, _: &gamekeeper_core::base::Event) {}
}

pub struct Cluster {
    rt: TokioRuntime,
    dir: tempfile::TempDir,
    clients: BTreeMap<ServerId, SocketAddr>,
    peers: BTreeMap<ServerId, SocketAddr>,
    running: BTreeMap<ServerId, JoinHandle<()>>,
    processes: u64,
}

impl Cluster {
    pub fn new() -> Cluster {
        // All ports stay bound until all are known, so that none is chosen twice.
        let held: Vec<TcpListener> = (0..6)
            .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port"))
            .collect();
        let ports: Vec<SocketAddr> = held.iter().map(|l| l.local_addr().unwrap()).collect();
        let ids = (1..=3).map(ServerId);
        let mut cluster = Cluster {
            rt: TokioRuntime::new(),
            dir: tempfile::tempdir().expect("a directory"),
            clients: ids.clone().zip(ports[..3].iter().copied()).collect(),
            peers: ids.clone().zip(ports[3..].iter().copied()).collect(),
            running: BTreeMap::new(),
            processes: 0,
        };
        drop(held);
        ids.for_each(|id| cluster.boot(id));
        cluster
    }

    pub fn boot(&mut self, me: ServerId) {
        self.processes += 1;
        let dir = self.dir.path().join(me.to_string());
        let dir = dir.to_str().expect("a plain name").to_owned();
        let (client, peer) = (self.clients[&me], self.peers[&me]);
        let host_config = HostConfig::new(me, client, Some(peer), dir);
        let lines = self
            .peers
            .iter()
            .map(|(id, addr)| format!("server.{id}={addr}:1"));
        let lines: Vec<String> = lines.collect();
        let members = Members::parse(lines.iter().map(String::as_str)).expect("valid lines");
        let peer = Server::new(config(me, members, self.processes << 20));
        let rt = self.rt.clone();
        let task = tokio::spawn(async move {
            let halted = serve(rt, host_config, peer, NoMonitor, pending())
                .await
                .expect("the server starts");
            panic!("server {me} halted: {:?}", halted.reason);
        });
        self.running.insert(me, task);
    }

    /// Aborts all of a server's tasks immediately, as SIGKILL would.
    pub async fn kill(&mut self, id: ServerId) {
        let task = self.running.remove(&id).expect("the server is running");
        task.abort();
        let _ = task.await;
    }

    pub fn clients(&self) -> Vec<SocketAddr> {
        self.clients.values().copied().collect()
    }
}

fn config(me: ServerId, members: Members, seed: u64) -> ServerConfig {
    let mut config = ServerConfig::new(me, members, TICK_MS as u32, seed);
    config.set_random_ids([seed + 1, seed + 2, seed + 3]);
    config.zab.init_limit = 50;
    config.zab.sync_limit = SYNC_LIMIT;
    config.store.segment_bytes = 64 << 10;
    config.service.timeouts = TimeoutBounds {
        min_ms: 400,
        max_ms: 8000,
    };
    config.snapshot_txns = 200;
    config.zab.snapshot_chunk_bytes = 16 << 10;
    config
}
