//! Runs both recorders against a real cluster that loses a server. All histories must be valid, and
//! the proxy must record at least what the clients behind it record.

use crate::cluster::{Cluster, SYNC_LIMIT, TICK_MS};
use crate::proxy::count;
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
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// How long the clients run.
const SECONDS: u64 = 5;

fn service() -> ServiceArguments {
    ServiceArguments {
        service: Service::Gamekeeper,
        tick_ms: TICK_MS,
        sync_limit: SYNC_LIMIT,
        low_disk: false,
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

fn proxying(servers: &[SocketAddr], out: &Path) -> ProxyArguments {
    let route = |server| format!("127.0.0.1:0={server}");
    ProxyArguments {
        listen: servers.iter().map(route).collect(),
        out: out.to_owned(),
        seconds: None,
        exclusive: true,
        auth_file: None,
        service: service(),
    }
}

fn read(path: &Path) -> History {
    let file = File::open(path).expect("the history was written");
    history::read(BufReader::new(file)).expect("the history is well formed")
}

fn assert_valid(history: &History) {
    match check_verified(history, &Options::default()) {
        Verdict::Valid(_) => {}
        other => panic!("{other}"),
    }
}

/// Counts the responses that have a zxid.
fn replies(history: &History) -> usize {
    count(
        history,
        |body| matches!(body, Body::Return { zxid, .. } if *zxid > 0),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_recorders_write_valid_histories_while_a_server_is_killed() {
    let mut cluster = Cluster::new(3);
    let servers = cluster.clients();
    let dir = tempfile::tempdir().expect("a directory");
    let file = |name: &str| dir.path().join(name);
    let arguments = proxying(&servers, &file("proxy"));
    let proxy = Proxy::open(&arguments).await.expect("the proxy starts");
    use WorkloadKind::{Acls, Lock, Mix, Multi, Register, Sessions, Watches};
    let direct = recording(&servers, &file("direct"), vec![Mix, Sessions, Watches]);
    let workloads = vec![Register, Lock, Multi, Acls];
    let behind = recording(&proxy.addrs, &file("behind"), workloads);
    let [direct, behind] = [direct, behind].map(|run| tokio::spawn(record::run(run)));

    tokio::time::sleep(Duration::from_secs(SECONDS / 3)).await;
    cluster.kill(ServerId(3)).await;
    tokio::time::sleep(Duration::from_secs(SECONDS / 3)).await;
    cluster.boot(ServerId(3));

    for recording in [direct, behind] {
        let recorded = recording.await.expect("no panic").expect("a recording");
        assert!(recorded.stats.ok > 50, "{recorded}");
        assert_eq!(recorded.read.missed, Vec::<u32>::new());
        // The recorder has deleted all its nodes, even those whose ACL forbids deletion.
        assert_eq!(recorded.not_deleted, None);
    }
    let summary = proxy.close().await.expect("a recording");
    assert!(
        summary.left_out.is_empty() && summary.skipped == 0,
        "{summary}"
    );

    let [direct, behind, proxied] = ["direct", "behind", "proxy"].map(|name| read(&file(name)));
    for name in ["direct", "proxy"] {
        assert_eq!(file(name).metadata().unwrap().mode() & 0o777, 0o600);
    }
    assert_eq!(proxied.header.world, World::Closed);
    assert_valid(&direct);
    assert_valid(&behind);
    assert_valid(&proxied);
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
    assert_eq!(
        format!("{error:#}"),
        "--chroot: \"/not/there\" does not exist"
    );
}

/// With `--auth-file`, the proxy can read nodes that are restricted to their owner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protected_nodes_are_read_with_credentials() {
    let cluster = Cluster::new(3);
    let dir = tempfile::tempdir().expect("a directory");
    let config = ClientConfig::new(cluster.clients(), 3000);
    let (client, _) = Client::open(&TokioRuntime::new(), config, ());
    client.ready().await;
    client.add_auth("digest", "ann:owl").await.expect("digest");
    let owner = vec![Acl::new(31, Id::new("auth", ""))];
    let made = client.create("/secret", &b""[..], CreateMode::default(), owner);
    made.await.expect("a node");
    let file = dir.path().join("credentials");
    let mut arguments = proxying(&cluster.clients()[..1], &dir.path().join("proxy"));
    let error = format!("{:#}", Proxy::open(&arguments).await.unwrap_err());
    assert!(
        error.contains("NoAuth at /secret (use --auth-file"),
        "{error}"
    );
    std::fs::write(&file, "ann\n").unwrap();
    arguments.auth_file = Some(file.clone());
    let error = format!("{:#}", Proxy::open(&arguments).await.unwrap_err());
    assert!(error.ends_with("line 1 is not USER:PASSWORD"), "{error}");
    std::fs::write(&file, "ann:owl \n").unwrap();
    let error = format!("{:#}", Proxy::open(&arguments).await.unwrap_err());
    assert!(error.contains("ends with a space or a tab"), "{error}");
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
    let config = ClientConfig::new(cluster.clients(), 3000);
    let (client, mut events) = Client::open(&TokioRuntime::new(), config, ());
    client.ready().await;
    let path = "/".into();
    let mode = AddWatchMode::PersistentRecursive;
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
