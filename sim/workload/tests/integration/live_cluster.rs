//! A real cluster: three servers on tokio, with TCP and real files. Clients use a register while
//! the leader is killed and started again; the checker checks the history.

use crate::cluster::Cluster;
use crate::traffic::{numbered, recorder};
use gamekeeper_checker::{Options, Verdict, check};
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_workload::{Recorder, Stop, WorkloadKind, WorkloadSpec, final_reads, run};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn register_stays_consistent_when_the_leader_is_killed() {
    let mut cluster = Cluster::new(3);
    cluster.leader().await;
    let rt = TokioRuntime::new();
    let servers = numbered(cluster.clients());
    let recorder = recorder(&rt);
    let stop = Stop::new();
    let spec = WorkloadSpec {
        think_ms_min: 1,
        think_ms_max: 20,
        timeout_ms: 4000,
        ..WorkloadSpec::moderate(WorkloadKind::Register)
    };
    let work = tokio::spawn(run(
        rt.clone(),
        spec,
        servers.clone(),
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

    let read = final_reads(&rt, &servers, &recorder, 4000, 60_000).await;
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
