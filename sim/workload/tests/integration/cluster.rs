//! A real cluster on tokio, with TCP and real files. The tests of `cli` also use it.

use crate::free_addr::free_addr;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Event, Now, ServerId};
use gamekeeper_core::members::Members;
use gamekeeper_core::server::{Server, ServerConfig};
use gamekeeper_core::service::TimeoutBounds;
use gamekeeper_server::{HostConfig, Monitor, serve};
use gamekeeper_tokio::TokioRuntime;
use std::collections::BTreeMap;
use std::future::pending;
use std::io::Write;
use std::net::SocketAddr;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub const TICK_MS: u64 = 200;
pub const SYNC_LIMIT: u64 = 25;
pub const TIMEOUTS: TimeoutBounds = TimeoutBounds {
    min_ms: 400,
    max_ms: 8000,
};

/// The current role of each running server.
type Roles = watch::Sender<BTreeMap<ServerId, Role>>;

struct RoleMonitor(ServerId, Roles);

impl Monitor for RoleMonitor {
    fn event(&mut self, _now: Now, event: &Event) {
        if let Event::Role(role) = event {
            self.1.send_modify(|roles| _ = roles.insert(self.0, *role));
        }
    }
}

pub struct Cluster {
    rt: TokioRuntime,
    dir: tempfile::TempDir,
    clients: BTreeMap<ServerId, SocketAddr>,
    peers: BTreeMap<ServerId, SocketAddr>,
    roles: Roles,
    running: BTreeMap<ServerId, JoinHandle<()>>,
    processes: u64,
}

impl Cluster {
    /// Starts `size` voters with ids from 1.
    pub fn new(size: u16) -> Cluster {
        let ids = (1..=size).map(ServerId);
        let mut cluster = Cluster {
            rt: TokioRuntime::new(),
            dir: tempfile::tempdir().expect("a directory"),
            clients: ids.clone().map(|id| (id, free_addr())).collect(),
            peers: ids.clone().map(|id| (id, free_addr())).collect(),
            roles: Roles::default(),
            running: BTreeMap::new(),
            processes: 0,
        };
        ids.for_each(|id| cluster.boot(id));
        cluster
    }

    pub fn boot(&mut self, me: ServerId) {
        self.processes += 1;
        let dir = self
            .dir
            .path()
            .join(me.to_string())
            .to_str()
            .expect("a plain name")
            .to_owned();
        let client = self.clients[&me];
        let peer = self.peers[&me];
        let host_config = HostConfig::new(me, client, Some(peer), dir);
        let lines: Vec<String> = self
            .peers
            .iter()
            .map(|(id, addr)| format!("server.{id}={addr}:1"))
            .collect();
        let members = Members::parse(lines.iter().map(String::as_str)).expect("valid lines");
        let peer = Server::new(config(me, members, self.processes << 20));
        let rt = self.rt.clone();
        let monitor = RoleMonitor(me, self.roles.clone());
        let task = tokio::spawn(async move {
            let end = serve(rt, host_config, peer, monitor, pending()).await;
            // Exit the process, because a panic would end only this task, and the test would wait
            // for the server forever. Write to stderr directly, because the test harness captures
            // `eprintln!`.
            let end = end.map(|halted| halted.reason);
            let _ = writeln!(std::io::stderr(), "server {me} stopped: {end:?}");
            std::process::exit(101);
        });
        self.running.insert(me, task);
    }

    /// Aborts all of a server's tasks immediately, as SIGKILL would.
    pub async fn kill(&mut self, id: ServerId) {
        let task = self.running.remove(&id).expect("the server is running");
        task.abort();
        let _ = task.await;
        self.roles.send_modify(|roles| _ = roles.remove(&id));
    }

    /// Waits for a leader.
    pub async fn leader(&self) -> ServerId {
        let mut roles = self.roles.subscribe();
        loop {
            for (id, role) in roles.borrow_and_update().iter() {
                if let Role::Leading { .. } = role {
                    return *id;
                }
            }
            roles.changed().await.expect("the cluster holds the sender");
        }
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
    config.service.timeouts = TIMEOUTS;
    // Without the servers' log, the checker cannot explain the removal of containers and TTL nodes.
    config.service.expiry_check_ms = 3_600_000;
    config.snapshot_txns = 200;
    config.zab.snapshot_chunk_bytes = 16 << 10;
    config
}
