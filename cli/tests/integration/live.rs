//! Runs both recorders against a real cluster that loses a server. All histories must be valid, and
//! the proxy must record at least what the clients behind it record.

use crate::cluster::{Cluster, SYNC_LIMIT, TICK_MS};
use gamekeeper_checker::history::{self, Body, History, World};
use gamekeeper_checker::{Options, Verdict, check_verified};
use gamekeeper_cli::arguments::{ProxyArguments, RecordArguments, Service, ServiceArguments};
use gamekeeper_cli::proxy::Proxy;
use gamekeeper_cli::record;
use gamekeeper_client::{Client, ClientConfig};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::proto::{Acl, AddWatchMode, CreateMode, EventType, Id, ReadRequest};
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_workload::WorkloadKind;
use std::fs::File;
use std::io::BufReader;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// How long the clients run.
const SECONDS: u64 = 5;

fn service() -> ServiceArguments {
    ServiceArguments {
        service: Service::Gamekeeper,
        tick_ms: TICK_MS,
        sync_limit: SYNC_LIMIT,
    }
}

fn recording(hosts: &[SocketAddr], out: &Path, workload: Vec<WorkloadKind>) -> RecordArguments {
    let hosts: Vec<String> = hosts.iter().map(SocketAddr::to_string).collect();
    RecordArguments {
        hosts: hosts.join(","),
        out: out.to_owned(),
        workload,
        clients: 2,
        seconds: SECONDS,
        seed: 7,
        chroot: "/".into(),
        session_timeout_ms: 3000,
        open: false,
        service: service(),
    }
}

fn read(path: &Path) -> History {
    let file = File::open(path).expect("the history was written");
    history::read(BufReader::new(file)).expect("the history is well formed")
}

fn valid(history: &History) {
    match check_verified(history, &Options::default()) {
        Verdict::Valid(_) => {}
        other => panic!("{other}"),
    }
}

/// Counts the responses that have a zxid.
fn replies(history: &History) -> usize {
    let completed = |body: &Body| matches!(body, Body::Return { zxid, .. } if *zxid > 0);
    history
        .records
        .iter()
        .filter(|r| completed(&r.body))
        .count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_recorders_write_valid_histories_while_a_server_is_killed() {
    let mut cluster = Cluster::new(3);
    let servers = cluster.clients();
    let dir = tempfile::tempdir().expect("a directory");
    let file = |name: &str| dir.path().join(name);
    let route = |server| format!("127.0.0.1:0={server}");
    let arguments = ProxyArguments {
        listen: servers.iter().map(route).collect(),
        out: file("proxy"),
        seconds: None,
        exclusive: true,
        auth_file: None,
        service: service(),
    };
    let proxy = Proxy::open(&arguments).await.expect("the proxy starts");
    let some = vec![
        WorkloadKind::Mix,
        WorkloadKind::Sessions,
        WorkloadKind::Watches,
    ];
    let others = vec![
        WorkloadKind::Register,
        WorkloadKind::Lock,
        WorkloadKind::Multi,
        WorkloadKind::Acls,
    ];
    let straight = tokio::spawn(record::run(recording(&servers, &file("straight"), some)));
    let behind = tokio::spawn(record::run(recording(
        &proxy.addrs,
        &file("behind"),
        others,
    )));

    tokio::time::sleep(Duration::from_secs(SECONDS / 3)).await;
    cluster.kill(ServerId(3)).await;
    tokio::time::sleep(Duration::from_secs(SECONDS / 3)).await;
    cluster.boot(ServerId(3));

    for recording in [straight, behind] {
        let recorded = recording.await.expect("no panic").expect("a recording");
        assert!(recorded.stats.ok > 50, "{recorded}");
        assert_eq!(recorded.read.missed, Vec::<u32>::new());
        // This includes nodes whose ACL forbids deletion.
        assert_eq!(recorded.left, None);
    }
    let summary = proxy.close().await.expect("a recording");
    assert!(
        summary.left_out.is_empty() && summary.skipped == 0,
        "{summary}"
    );

    let (straight, behind, proxied) = (
        read(&file("straight")),
        read(&file("behind")),
        read(&file("proxy")),
    );
    assert_eq!(proxied.header.world, World::Closed);
    valid(&straight);
    valid(&behind);
    valid(&proxied);
    // The proxy also records the responses to the session that created the run's root node.
    assert!(replies(&proxied) >= replies(&behind));
    assert!(replies(&behind) > 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_chroot_is_named() {
    let cluster = Cluster::new(3);
    let dir = tempfile::tempdir().expect("a directory");
    let mut arguments = recording(
        &cluster.clients(),
        &dir.path().join("h"),
        vec![WorkloadKind::Mix],
    );
    arguments.chroot = "/not/there".into();
    let error = record::run(arguments)
        .await
        .expect_err("the chroot does not exist");
    assert_eq!(error.to_string(), "--chroot: \"/not/there\" does not exist");
}

/// Nodes that only their owner may read can be read with `--auth-file`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protected_nodes_are_read_with_credentials() {
    let cluster = Cluster::new(3);
    let dir = tempfile::tempdir().expect("a directory");
    let config = ClientConfig {
        servers: cluster.clients(),
        timeout_ms: 3000,
        rest_ms: 100,
        read_only: false,
    };
    let (client, _) = Client::open(&TokioRuntime::new(), config, ());
    client.ready().await;
    client.add_auth("digest", "ann:owl").await.expect("digest");
    let owner = vec![Acl::new(31, Id::new("auth", ""))];
    let made = client.create("/secret", &b""[..], CreateMode::default(), owner);
    made.await.expect("a node");
    let file = dir.path().join("credentials");
    let mut arguments = ProxyArguments {
        listen: vec![format!("127.0.0.1:0={}", cluster.clients()[0])],
        out: dir.path().join("proxy"),
        seconds: None,
        exclusive: true,
        auth_file: None,
        service: service(),
    };
    let error = Proxy::open(&arguments).await.unwrap_err().to_string();
    assert!(
        error.contains("NoAuth at /secret (use --auth-file"),
        "{error}"
    );
    std::fs::write(&file, "ann\n").unwrap();
    arguments.auth_file = Some(file.clone());
    let error = Proxy::open(&arguments).await.unwrap_err().to_string();
    assert!(error.ends_with("line 1 is not USER:PASSWORD"), "{error}");
    std::fs::write(&file, "ann:owl\n").unwrap();
    let proxy = Proxy::open(&arguments)
        .await
        .expect("the credentials allow reading");
    proxy.close().await.expect("a recording");
    assert_eq!(read(&arguments.out).header.world, World::Closed);
}

/// The client registers its watches again on the next server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn persistent_watches_survive_a_move_to_another_server() {
    let cluster = Cluster::new(3);
    let config = ClientConfig {
        servers: cluster.clients(),
        timeout_ms: 3000,
        rest_ms: 100,
        read_only: false,
    };
    let (client, mut events) = Client::open(&TokioRuntime::new(), config, ());
    client.ready().await;
    let (path, mode) = ("/".into(), AddWatchMode::PersistentRecursive);
    client
        .submit(ReadRequest::AddWatch { path, mode })
        .await
        .expect("a watch");
    for path in ["/before", "/after"] {
        let made = client.create(path, "", CreateMode::default(), Acl::open());
        made.await.expect("a node");
        let next = tokio::time::timeout(Duration::from_secs(10), events.next());
        let event = next.await.expect("in time").expect("an event").event;
        assert_eq!((event.kind, &*event.path), (EventType::NodeCreated, path));
        client.switch_server().await.expect("the session is open");
    }
}
