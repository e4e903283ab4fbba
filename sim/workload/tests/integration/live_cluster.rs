//! A real cluster: three servers on tokio, with TCP and real files. Clients use a register while
//! the leader is killed and started again; the checker checks the history.

use gamekeeper_checker::{Header, Options, Verdict, check};
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Event, Now, ServerId};
use gamekeeper_core::members::Members;
use gamekeeper_core::server::{self, ServerConfig};
use gamekeeper_core::service::TimeoutBounds;
use gamekeeper_runtime::Runtime;
use gamekeeper_server::{HostConfig, Monitor, serve};
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_workload::{Recorder, Server, Stop, WorkloadKind, WorkloadSpec, final_reads, run};
use std::collections::BTreeMap;
use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;

const TICK_MS: u64 = 200;
const TIMEOUTS: TimeoutBounds = TimeoutBounds {
    min_ms: 400,
    max_ms: 8000,
};

/// The current role of each server.
type Roles = Arc<Mutex<BTreeMap<ServerId, Role>>>;

struct Watch {
    me: ServerId,
    roles: Roles,
}

impl Monitor for Watch {
    fn event(&mut self, _now: Now, event: &Event) {
        if let Event::Role(role) = event {
            self.roles.lock().unwrap().insert(self.me, *role);
        }
    }
}

struct Cluster {
    rt: TokioRuntime,
    dir: tempfile::TempDir,
    clients: BTreeMap<ServerId, SocketAddr>,
    peers: BTreeMap<ServerId, SocketAddr>,
    roles: Roles,
    running: BTreeMap<ServerId, JoinHandle<()>>,
    processes: u64,
}

impl Cluster {
    fn new(n: u16) -> Cluster {
        // All ports stay bound until all are known, so that none is chosen twice.
        let held: Vec<TcpListener> = (0..2 * n)
            .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port"))
            .collect();
        let ports: Vec<SocketAddr> = held.iter().map(|l| l.local_addr().unwrap()).collect();
        let ids: Vec<ServerId> = (1..=n).map(ServerId).collect();
        Cluster {
            rt: TokioRuntime::new(),
            dir: tempfile::tempdir().expect("a directory"),
            clients: ids.iter().copied().zip(ports.iter().copied()).collect(),
            peers: ids
                .iter()
                .copied()
                .zip(ports[usize::from(n)..].iter().copied())
                .collect(),
            roles: Roles::default(),
            running: BTreeMap::new(),
            processes: 0,
        }
    }

    fn boot(&mut self, me: ServerId) {
        self.processes += 1;
        let dir = self.dir.path().join(me.to_string());
        let host_config = HostConfig::new(
            me,
            self.clients[&me],
            Some(self.peers[&me]),
            path_text(&dir),
        );
        let lines = self
            .peers
            .iter()
            .map(|(id, addr)| format!("server.{id}={addr}:1"));
        let lines: Vec<String> = lines.collect();
        let members = Members::parse(lines.iter().map(String::as_str)).expect("valid lines");
        let peer = server::Server::new(config(me, members, self.processes << 20));
        let watch = Watch {
            me,
            roles: self.roles.clone(),
        };
        let rt = self.rt.clone();
        let task = tokio::spawn(async move {
            let halted = serve(rt, host_config, peer, watch, pending())
                .await
                .expect("the server starts");
            panic!("server {me} halted: {:?}", halted.reason);
        });
        self.running.insert(me, task);
    }

    /// Aborts all of a server's tasks immediately, as SIGKILL would.
    async fn kill(&mut self, id: ServerId) {
        let task = self.running.remove(&id).expect("the server is running");
        task.abort();
        let _ = task.await;
        self.roles.lock().unwrap().remove(&id);
    }

    async fn leader(&self) -> ServerId {
        loop {
            let leader = self
                .roles
                .lock()
                .unwrap()
                .iter()
                .find(|(_, role)| matches!(role, Role::Leading { .. }))
                .map(|(id, _)| *id);
            if let Some(leader) = leader {
                return leader;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn servers(&self) -> Vec<Server> {
        self.clients
            .iter()
            .map(|(id, addr)| Server {
                id: u32::from(id.0),
                addr: *addr,
            })
            .collect()
    }
}

fn path_text(path: &Path) -> String {
    path.to_str()
        .expect("a temporary directory has a plain name")
        .to_owned()
}

fn config(me: ServerId, members: Members, seed: u64) -> ServerConfig {
    let mut config = ServerConfig::new(me, members, TICK_MS as u32, seed);
    config.set_random_ids([seed + 1, seed + 2, seed + 3]);
    config.zab.init_limit = 50;
    config.zab.sync_limit = 25;
    config.store.segment_bytes = 64 << 10;
    config.service.timeouts = TIMEOUTS;
    config.snapshot_txns = 200;
    config.zab.snapshot_chunk_bytes = 16 << 10;
    config
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn register_stays_consistent_when_the_leader_is_killed() {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        cluster.boot(ServerId(id));
    }
    cluster.leader().await;

    let header = Header {
        tick_ms: TICK_MS,
        sync_limit: 25,
        timeout_ms_min: u64::from(TIMEOUTS.min_ms),
        timeout_ms_max: u64::from(TIMEOUTS.max_ms),
        ..Header::default()
    };
    let clock = cluster.rt.clone();
    let recorder = Recorder::new(header, move || clock.now().mono.0);
    let stop = Stop::new();
    let spec = WorkloadSpec {
        think_ms_min: 1,
        think_ms_max: 20,
        timeout_ms: 4000,
        ..WorkloadSpec::moderate(WorkloadKind::Register)
    };
    let work = tokio::spawn(run(
        cluster.rt.clone(),
        spec,
        cluster.servers(),
        [7; 32],
        recorder.clone(),
        stop.clone(),
    ));

    // Kill the leader while clients are working, and start it again under a new leader.
    wait_for(&recorder, 300).await;
    let first = cluster.leader().await;
    cluster.kill(first).await;
    let second = cluster.leader().await;
    assert_ne!(first, second);
    let before = recorder.len();
    wait_for(&recorder, before + 300).await;
    cluster.boot(first);
    let before = recorder.len();
    wait_for(&recorder, before + 300).await;
    stop.set();
    let stats = work.await.expect("the clients finish");
    assert!(stats.ok > 100, "{stats:?}");

    let read = final_reads(&cluster.rt, &cluster.servers(), &recorder, 4000, 60_000).await;
    assert_eq!(read.missed, Vec::<u32>::new());
    let history = recorder.take();
    match check(&history, &Options::default()) {
        Verdict::Valid(_) => {}
        other => panic!("{other:?}"),
    }
}

async fn wait_for(recorder: &Recorder, records: usize) {
    while recorder.len() < records {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
