//! Every kind of workload against a real server, through a proxy that breaks connections and ends
//! sessions: the clients continue, and the history is consistent.

use crate::cluster::{Cluster, SYNC_LIMIT, TICK_MS, TIMEOUTS};
use crate::faulty_proxy::{self, ConnectionFaults};
use crate::free_addr::free_addr;
use gamekeeper_checker::history::{self, Body, Header, History, Op, Record, SessionEvent};
use gamekeeper_checker::{Options, Verdict, check};
use gamekeeper_runtime::Runtime;
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_workload::{
    ClientTask, Recorder, Server, Stats, Stop, WorkloadKind, WorkloadSpec, final_reads, run,
    run_client,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

const RELIABLE: ConnectionFaults = ConnectionFaults {
    frames_max: 0,
    close_session_every: 0,
};
const UNRELIABLE: ConnectionFaults = ConnectionFaults {
    frames_max: 17,
    close_session_every: 2,
};

/// Assigns server ids from 1.
pub fn numbered(addrs: Vec<SocketAddr>) -> Vec<Server> {
    (1..)
        .zip(addrs)
        .map(|(id, addr)| Server { id, addr })
        .collect()
}

/// Returns a recorder whose header has the settings of [`Cluster`].
pub fn recorder(rt: &TokioRuntime) -> Recorder {
    let header = Header {
        tick_ms: TICK_MS,
        sync_limit: SYNC_LIMIT,
        timeout_ms_min: TIMEOUTS.min_ms.into(),
        timeout_ms_max: TIMEOUTS.max_ms.into(),
        ..Header::default()
    };
    let clock = rt.clone();
    Recorder::new(header, move || clock.now().mono.0)
}

struct Fixture {
    cluster: Cluster,
    rt: TokioRuntime,
    /// The addresses of the proxy.
    servers: Vec<Server>,
    recorder: Recorder,
}

impl Fixture {
    async fn new(faults: ConnectionFaults) -> Fixture {
        let rt = TokioRuntime::new();
        let cluster = Cluster::new(1);
        cluster.leader().await;
        Fixture {
            servers: numbered(faulty_proxy::start(3, cluster.clients()[0], faults).await),
            cluster,
            recorder: recorder(&rt),
            rt,
        }
    }

    async fn run(&self, spec: &WorkloadSpec) -> Stats {
        let rt = self.rt.clone();
        let servers = self.servers.clone();
        let recorder = self.recorder.clone();
        let stop = Stop::new();
        run(rt, spec.clone(), servers, [7; 32], recorder, stop).await
    }
}

fn spec(kind: WorkloadKind) -> WorkloadSpec {
    WorkloadSpec {
        ops_max: 120,
        think_ms_min: 0,
        think_ms_max: 2,
        ..WorkloadSpec::moderate(kind)
    }
}

/// Checks what holds for every recorded history, whatever the servers did.
fn check_shape(history: &History) {
    let mut last_time = BTreeMap::new();
    let mut open: BTreeSet<(u32, i32)> = BTreeSet::new();
    let mut values = BTreeSet::new();
    for Record {
        process,
        time,
        body,
        ..
    } in &history.records
    {
        let last = last_time.insert(*process, *time).unwrap_or(0);
        assert!(last <= *time, "time went backward in process {process}");
        match body {
            Body::Invoke { xid, op, .. } => {
                assert!(open.insert((*process, *xid)), "an xid is used twice");
                // The value of a quota znode is a limit, so it cannot be unique.
                if let Op::Set {
                    path,
                    data: Some(data),
                    ..
                } = op
                    && !path.starts_with("/zookeeper/quota/")
                {
                    assert!(values.insert(data.clone()), "{data:?} is written twice");
                }
            }
            Body::Return { xid, .. } | Body::Indeterminate { xid } => {
                assert!(
                    open.remove(&(*process, *xid)),
                    "a completion without an invocation"
                );
            }
            Body::Notify { .. } | Body::Session(_) | Body::Ping { .. } | Body::Final => {}
        }
    }
    assert!(open.is_empty(), "requests without a completion: {open:?}");
}

fn sessions(history: &History, wanted: impl Fn(&SessionEvent) -> bool) -> usize {
    history
        .records
        .iter()
        .filter_map(|r| match &r.body {
            Body::Session(event) => Some(event),
            _ => None,
        })
        .filter(|event| wanted(event))
        .count()
}

#[tokio::test]
#[ignore = "slow: cargo test --workspace -- --ignored all_workloads_continue_after_lost_connections_and_sessions"]
async fn all_workloads_continue_after_lost_connections_and_sessions() {
    let fixtures = WorkloadKind::RECORDED.map(|kind| tokio::spawn(work_on(kind)));
    for fixture in fixtures {
        fixture.await.expect("a fixture");
    }
}

async fn work_on(kind: WorkloadKind) {
    let fixture = Fixture::new(UNRELIABLE).await;
    let stats = fixture.run(&spec(kind)).await;
    let history = fixture.recorder.take();
    check_shape(&history);
    assert!(stats.ok > 50, "{kind:?}: {stats:?}");
    assert!(stats.unknown > 0, "{kind:?}: {stats:?}");
    assert_eq!(stats.timed_out, 0, "{kind:?}: {stats:?}");
    assert!(stats.sessions > 3, "{kind:?}: {stats:?}");
    let expired = |e: &SessionEvent| matches!(e, SessionEvent::Expired { .. });
    assert!(sessions(&history, expired) > 0, "{kind:?}");
    let mut text = Vec::new();
    history::write(&mut text, &history).expect("written");
    let read = history::read(&text[..]).expect("read");
    assert_eq!(read, history, "{kind:?}: the history must round-trip");
}

#[tokio::test]
#[ignore = "slow: cargo test --workspace -- --ignored history_is_valid_if_only_connections_break"]
async fn history_is_valid_if_only_connections_break() {
    let breaking = ConnectionFaults {
        close_session_every: 0,
        ..UNRELIABLE
    };
    for fixture in WorkloadKind::RECORDED.map(|kind| tokio::spawn(run_and_check(kind, breaking))) {
        fixture.await.expect("a fixture");
    }
}

async fn run_and_check(kind: WorkloadKind, faults: ConnectionFaults) {
    let fixture = Fixture::new(faults).await;
    let stats = fixture.run(&spec(kind)).await;
    let direct = numbered(fixture.cluster.clients());
    let done = final_reads(&fixture.rt, &direct, &fixture.recorder, 6000, 9000).await;
    assert!(done.missed.is_empty());
    let history = fixture.recorder.take();
    let verdict = check(&history, &Options::default());
    let Verdict::Valid(_) = verdict else {
        panic!("{kind:?} {stats:?} {done:?}: {verdict:?}");
    };
}

#[tokio::test]
async fn lock_is_acquired_and_events_arrive() {
    let fixture = Fixture::new(RELIABLE).await;
    let stats = fixture.run(&spec(WorkloadKind::Lock)).await;
    assert_eq!((stats.unknown, stats.timed_out), (0, 0));
    let history = fixture.recorder.take();
    let held = history.records.iter().filter(|r| {
        matches!(&r.body, Body::Invoke { op: Op::Set { path, .. }, .. } if &**path == "/lock-treasure")
    });
    assert!(held.count() > 10);
    assert!(
        history
            .records
            .iter()
            .any(|r| matches!(r.body, Body::Notify { .. }))
    );
}

#[tokio::test]
async fn sessions_are_closed_and_abandoned() {
    let fixture = Fixture::new(RELIABLE).await;
    fixture.run(&spec(WorkloadKind::Sessions)).await;
    let history = fixture.recorder.take();
    let left = |e: &SessionEvent| matches!(e, SessionEvent::Abandoned { .. });
    assert!(sessions(&history, left) > 3);
    let closes = history
        .records
        .iter()
        .filter(|r| matches!(&r.body, Body::Invoke { op: Op::Close, .. }));
    assert!(closes.count() > 3);
    let processes = history.records.iter().map(|r| r.process).max().unwrap();
    let clients = processes as usize - history.header.same_client.len();
    assert!(clients <= spec(WorkloadKind::Sessions).clients as usize);
}

#[tokio::test]
async fn final_reads_cover_all_servers_and_report_dead_ones() {
    let mut fixture = Fixture::new(RELIABLE).await;
    fixture.run(&spec(WorkloadKind::Mix)).await;
    let addr = free_addr();
    fixture.servers.push(Server { id: 9, addr });
    fixture.recorder.take();
    let done = final_reads(&fixture.rt, &fixture.servers, &fixture.recorder, 6000, 1500).await;
    assert_eq!(done.missed, [9]);
    let nodes = done.read[0].1;
    assert!(nodes > 3);
    assert_eq!(done.read, [(1, nodes), (2, nodes), (3, nodes)]);
    let history = fixture.recorder.take();
    check_shape(&history);
    assert_eq!(history.records[0].body, Body::Final);
}

#[tokio::test]
async fn client_stops_without_servers() {
    let mut fixture = Fixture::new(RELIABLE).await;
    fixture.servers.truncate(1);
    fixture.servers[0].addr = free_addr();
    let stop = Stop::new();
    let rt = fixture.rt.clone();
    let recorder = fixture.recorder.clone();
    let rng = gamekeeper_workload::client_stream([7; 32], 0);
    let client = run_client(ClientTask {
        rt,
        spec: spec(WorkloadKind::Register),
        index: 0,
        servers: fixture.servers,
        rng,
        recorder,
        stop: stop.clone(),
    });
    stop.set();
    let stats = client.await;
    assert_eq!(stats.ok, 0);
}
