//! The operator interfaces of the `gamekeeper` binary: metrics and commands, under ZooKeeper's
//! names.

use crate::binary::{BINARY, Server, Site, run};
use crate::data::create;
use crate::free_addr::free_addr;
use gamekeeper_client::{Client, ClientConfig, ClientError};
use gamekeeper_core::proto::{Acl, CreateMode, ErrorCode, Id, perms};
use gamekeeper_tokio::TokioRuntime;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

const PROMETHEUS: &str = "admin.enableServer=true\n\
     metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";

/// The digest of super:admin, as in ZooKeeper's documentation.
pub const SUPER_DIGEST: &str =
    "DigestAuthenticationProvider.superDigest=super:xQJmxLMiHGwaqBvst5y6rkB6HQs=";

pub const EPHEMERAL: CreateMode = CreateMode {
    ephemeral: true,
    sequential: false,
};

/// The status and body of an HTTP response. The status is 0 if the port is closed.
pub fn get(addr: SocketAddr, path: &str) -> (u16, String) {
    let (status, _, body) = get_as("", addr, path);
    (status, String::from_utf8(body).expect("text"))
}

/// The status, headers and body of the response to a request with this credential. The request is
/// HTTP/1.0, so that a long body has no chunked encoding.
pub fn get_as(credential: &str, addr: SocketAddr, path: &str) -> (u16, String, Vec<u8>) {
    let mut response = Vec::new();
    if let Ok(mut stream) = TcpStream::connect(addr) {
        let credential = match credential {
            "" => String::new(),
            credential => format!("Authorization: {credential}\r\n"),
        };
        let _ = write!(
            stream,
            "GET {path} HTTP/1.0\r\nHost: test\r\n{credential}\r\n"
        );
        // As `printf ... | nc` does.
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let _ = stream.read_to_end(&mut response);
    }
    let end = response.windows(4).position(|end| end == b"\r\n\r\n");
    let body = end.map_or(Vec::new(), |end| response.split_off(end + 4));
    let head = String::from_utf8(response).expect("text");
    let status = head.get(9..12).and_then(|status| status.parse().ok());
    (status.unwrap_or(0), head, body)
}

pub fn command(addr: SocketAddr, name: &str) -> Value {
    let (status, text) = get(addr, &format!("/commands/{name}"));
    assert_eq!(status, 200, "{name}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

/// The name of the user that runs the servers.
fn user() -> String {
    let output = Command::new("id").arg("-un").output().expect("runs");
    String::from_utf8(output.stdout)
        .expect("text")
        .trim()
        .to_string()
}

/// The series at `/metrics`.
pub fn series(addr: SocketAddr) -> BTreeMap<String, f64> {
    let (status, text) = get(addr, "/metrics");
    assert_eq!(status, 200, "{text}");
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.rsplit_once(' ').expect("name and value"))
        .map(|(name, value)| (name.to_string(), value.parse().expect("a number")))
        .collect()
}

pub async fn connect(server: &Server<'_>) -> Client {
    let config = ClientConfig::new(vec![server.site.clients], 4000);
    let (client, _events) = Client::open(&TokioRuntime::new(), config, ());
    client.ready().await;
    client
}

/// Creates a site with an admin server, and returns it with that server's address.
pub fn admin_site(lines: &str) -> (Site, SocketAddr) {
    let http = free_addr();
    let lines = format!("admin.serverPort={}\n{lines}", http.port());
    (Site::new(&lines), http)
}

/// Creates a site with an audit log, and returns it with the path of that file.
fn audit_site() -> (Site, String) {
    let site = Site::new("audit.enable=true");
    let file = format!("{}/audit.log", site.dir());
    let cfg = fs::read_to_string(site.cfg()).expect("reads");
    fs::write(site.cfg(), format!("{cfg}gamekeeper.auditFile={file}\n")).expect("writes");
    (site, file)
}

/// The server ids in [`ensemble`].
pub const MEMBERS: [u16; 3] = [0, 2, 1001];

/// Three sites of one ensemble, each with its HTTP address.
pub fn ensemble() -> Vec<(Site, SocketAddr)> {
    let servers: Vec<String> = MEMBERS
        .iter()
        .map(|id| format!("server.{id}={}:1", free_addr()))
        .collect();
    let site = |id: u16| {
        let http = free_addr();
        let port = http.port();
        let servers = servers.join("\n");
        let ports = format!("admin.serverPort={port}\nmetricsProvider.httpPort={port}");
        let lines = format!("{PROMETHEUS}\n{ports}\nsnapCount=20\nsyncLimit=20\n{servers}");
        (Site::member(id, &lines), http)
    };
    MEMBERS.map(site).into()
}

#[tokio::test]
async fn every_dashboard_series_changes_under_load() {
    let sites = ensemble();
    let first = sites[0].0.spawn();
    while get(sites[0].1, "/healthz").0 != 200 {
        tokio::task::yield_now().await;
    }
    while !get(sites[0].1, "/readyz")
        .1
        .contains("waits for servers [2,1001]")
    {}
    assert_eq!(
        get(sites[0].1, "/readyz").0,
        503,
        "a single server has no quorum"
    );
    assert!(command(sites[0].1, "stat")["error"].is_string());
    let others = [sites[1].0.spawn(), sites[2].0.spawn()];
    let servers = [&first, &others[0], &others[1]];
    servers.iter().for_each(|server| server.wait());
    let leads = |server: &&Server<'_>| server.ask("srvr").contains("Mode: leader");
    let leader = servers.iter().position(leads).expect("one leads");
    let server = servers[leader];
    let http = sites[leader].1;
    assert_eq!(get(http, "/readyz").0, 200);
    let follower = sites[(leader + 1) % 3].1;
    assert_eq!(command(follower, "lead")["leader_ip"], "127.0.0.1");
    assert_eq!(command(follower, "zabstate")["is_leader"], false);

    let before = series(http);
    // Open several connections, so that the number of open files rises even if `before` counted a
    // file that was open only briefly.
    let _idle = [
        connect(server).await,
        connect(server).await,
        connect(server).await,
    ];
    let client = connect(server).await;
    let node = |n: usize| format!("/n{n}");
    for n in 0..30 {
        let mode = EPHEMERAL;
        let data = vec![b'x'; 10 + n];
        client
            .create(&node(n), data, mode, Acl::open())
            .await
            .expect("creates");
        client.get(&node(n), true).await.expect("reads");
        client.sync("/").await.expect("syncs");
    }
    for _ in 0..100 {
        client.set("/n1", "y", -1).await.expect("writes");
    }
    let load = tokio::spawn(async move { while client.set("/n1", "y", -1).await.is_ok() {} });
    // Gauges of in-flight work are nonzero only intermittently.
    let mut highest = BTreeMap::<String, f64>::new();
    // The server counts its open files only once a second, so poll until the count has risen.
    let files = "open_file_descriptor_count";
    let mut rounds = 0;
    while rounds < 50 || highest[files] <= before[files] || highest["outstanding_requests"] == 0.0 {
        assert!(!load.is_finished(), "a write failed");
        rounds += 1;
        for (name, value) in series(http) {
            let seen = highest.entry(name).or_insert(value);
            *seen = seen.max(value);
        }
        tokio::task::yield_now().await;
    }
    load.abort();
    for name in [
        "avg_latency",
        "max_latency",
        "packets_received",
        "packets_sent",
        "bytes_received_count",
        "connection_request_count",
        "num_alive_connections",
        "outstanding_requests",
        "uptime",
        "znode_count",
        "watch_count",
        "ephemerals_count",
        "approximate_data_size",
        "global_sessions",
        "open_file_descriptor_count",
        "leader_uptime",
        "last_proposal_size",
        "min_proposal_size",
        "max_proposal_size",
        "proposal_count",
        "commit_count",
        "op_count_total",
        "op_count_create",
        "fsynctime_count",
        "fsynctime_sum",
        "snapshottime_count",
        "quorum_ack_latency_count",
        "quorum_ack_latency{quantile=\"0.99\"}",
        "readlatency_count",
        "readlatency{quantile=\"0.99\"}",
        "updatelatency_count",
        "updatelatency{quantile=\"0.5\"}",
    ] {
        // Sizes and quantiles need only be positive. They may fall under load, because the first
        // sample includes the initial configuration entry, which is a large and slow proposal.
        let before = if name.ends_with("_proposal_size") || name.contains("quantile") {
            0.0
        } else {
            before.get(name).copied().unwrap_or_default()
        };
        assert!(
            highest[name] > before,
            "{name}: {} after {before}",
            highest[name]
        );
    }
    for (name, value) in [
        ("quorum_size", 3.0),
        ("learners", 2.0),
        ("synced_followers", 2.0),
        ("synced_observers", 0.0),
    ] {
        assert_eq!(highest[name], value, "{name}");
    }
    for name in [
        "looking_count",
        "election_time_count",
        "unavailable_time_count",
        "dbinittime_count",
        "diff_count",
        "max_file_descriptor_count",
    ] {
        assert!(highest[name] >= 1.0, "{name}");
    }
    // Every metric that the manual lists is exported.
    let manual = include_str!("../../../../docs/operating/monitoring.md");
    let (_, section) = manual.split_once("## Metrics").expect("a section");
    let (section, _) = section.split_once("\n## ").expect("the next section");
    let names = section
        .lines()
        .filter_map(|line| line.strip_prefix("| `"))
        .flat_map(|row| {
            let (names, _) = row.split_once(" | ").expect("two columns");
            names.split("`, `")
        });
    let names: Vec<&str> = names
        .map(|name| name.trim_end_matches(['`', '*']))
        .collect();
    assert!(names.len() > 40, "{names:?}");
    // Alerts and panels write each metric as `name{labels}`.
    let monitoring = concat!(
        include_str!("../../../../packaging/monitoring/alerts.yml"),
        include_str!("../../../../packaging/monitoring/dashboard.json")
    );
    let shown = monitoring.split('{').filter_map(|text| {
        let name = text
            .rsplit(|c: char| !c.is_alphanumeric() && c != '_')
            .next();
        name.filter(|name| !name.is_empty() && *name != "up")
    });
    let shown: Vec<&str> = shown.collect();
    assert!(shown.len() > 20, "{shown:?}");
    // ci/e2e/test_chart.py checks the metric that needs TLS. `kube_*` is from kube-state-metrics.
    let is_expected = |name: &&str| {
        let needs_linux = name.starts_with("process_") && !cfg!(target_os = "linux");
        !(name.starts_with("tls_") || name.starts_with("kube_") || needs_linux)
    };
    for name in names.into_iter().chain(shown).filter(is_expected) {
        assert!(
            highest.keys().any(|series| series.starts_with(name)),
            "{name}"
        );
    }

    let (_, text) = get(http, "/metrics");
    let explained = text.lines().filter_map(|line| line.strip_prefix("# HELP "));
    for line in explained.filter(|line| !line.starts_with("op_count_")) {
        assert!(!line.ends_with("requests of this type"), "{line}");
    }

    // `mntr` reports the same metrics, with prefixes such as `zk_` and `sum_`.
    let mntr = server.ask("mntr");
    assert!(mntr.contains("\nzk_peer_state\tleading - broadcast\n"));
    let follows = servers[(leader + 1) % 3].ask("mntr");
    assert!(follows.contains("\nzk_peer_state\tfollowing - broadcast\n"));
    for name in highest.keys().filter(|name| !name.contains('{')) {
        let name = match name.rsplit_once('_') {
            Some((name, "sum")) => format!("sum_{name}"),
            Some((summary, "count")) if highest.contains_key(&format!("{summary}_sum")) => {
                format!("cnt_{summary}")
            }
            _ => name.clone(),
        };
        assert!(mntr.contains(&format!("\nzk_{name}\t")), "{name}: {mntr}");
    }

    let voters = &command(http, "voting_view")["current_config"];
    assert_eq!(voters.as_object().expect("a map").len(), 3);
    let digest = |http| command(http, "hash")["digests"][0].clone();
    assert!(digest(http)["digest"].is_u64());
    while digest(follower).is_null() {}
    assert_eq!(digest(http), digest(follower));

    let elections = series(http)["looking_count"];
    for other in 1..3 {
        servers[(leader + other) % 3].send("-STOP");
    }
    while get(http, "/readyz").0 == 200 {}
    while server.ask("srvr").contains("Mode: leader") {}
    let after = series(http);
    assert_eq!(after["looking_count"], elections, "it has stepped down");
    assert!(!after.contains_key("leader_uptime"));
}

#[tokio::test]
async fn admin_server_supports_zookeepers_commands() {
    let (site, http) = admin_site("admin.enableServer=true");
    let server = site.start();
    let client = connect(&server).await;
    let created = client.create("/e", "", EPHEMERAL, Acl::open()).await;
    created.expect("creates");
    client.get("/e", true).await.expect("reads");

    assert_eq!(command(http, "conf")["client_port"], site.clients.port());
    assert_eq!(command(http, "mntr")["ephemerals_count"], 1);
    let session = command(http, "cons")["connections"][0]["session_id"].to_string();
    let watched = format!("/session_id_to_watched_paths/{session}/0");
    let ephemeral = format!("/session_id_to_ephemeral_paths/{session}/0");
    for (name, pointer, expected) in [
        ("srvr", "/server_stats/server_state", "standalone"),
        ("cons", "/connections/0/last_operation", "GETD"),
        ("wchc", &watched, "/e"),
        ("dump", &ephemeral, "/e"),
        ("nothing", "/error", "Unknown command: nothing"),
    ] {
        assert_eq!(command(http, name).pointer(pointer), Some(&expected.into()));
    }
    assert_eq!(get(http, "/nothing").0, 404);

    let (status, list) = get(http, "/commands");
    assert_eq!(status, 200);
    for name in list
        .split('"')
        .filter_map(|link| link.strip_prefix("/commands/"))
    {
        let response = command(http, name);
        // As in ZooKeeper, a standalone server has no leader to report.
        let error = (name == "leader").then_some("server is not initialized");
        assert_eq!(
            (&response["command"], &response["error"]),
            (&name.into(), &error.into())
        );
    }
}

#[test]
fn snapshots_can_be_disabled() {
    let (site, http) = admin_site(&format!("{SUPER_DIGEST}\nadmin.snapshot.enabled=false"));
    let _server = site.start();
    for path in ["/commands/snapshot", "/commands/snap"] {
        assert_eq!(get_as("digest super:admin", http, path).0, 503);
    }
}

#[tokio::test]
async fn a_snapshot_is_for_the_super_user_and_can_be_imported() {
    let (site, http) = admin_site(SUPER_DIGEST);
    let server = site.start();
    let client = connect(&server).await;
    create(&client, "/kept").await;
    let snapshot = |credential| get_as(credential, http, "/commands/snapshot");
    assert_eq!(snapshot("").0, 401);
    for intruder in ["ip", "digest super:guess", "nothing"] {
        assert_eq!(snapshot(intruder).0, 403, "{intruder}");
    }
    let (status, _, bytes) = snapshot("digest super:admin");
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&bytes));

    let copy = Site::new("");
    let apache = format!("{}/data/version-2", copy.dir());
    fs::create_dir_all(&apache).expect("makes a directory");
    let snapshot = format!("{apache}/snapshot.1");
    fs::write(&snapshot, bytes).expect("writes");
    fs::write(format!("{apache}/log.1"), "").expect("writes");
    let cfg = copy.cfg();
    let (_, text) = run(&["import", &cfg]);
    assert!(text.contains("the log ends at zxid 0x1"), "{text}");
    assert_eq!(run(&["import", &cfg, "--from", &snapshot]).0, Some(0));
    let server = copy.start();
    let client = connect(&server).await;
    let (data, _) = client.get("/kept", false).await.expect("reads");
    assert_eq!(data.as_deref(), Some(&b"data"[..]));
}

#[tokio::test]
async fn client_cannot_grant_itself_snapshot_access() {
    let (site, http) = admin_site(SUPER_DIGEST);
    let server = site.start();
    let client = connect(&server).await;
    client.add_auth("digest", "eve:x").await.expect("is added");
    let acl = [Acl::open(), Acl::creator_all()].concat();
    client
        .set_acl("/", acl, -1)
        .await
        .expect("the root ACL is open");
    let (status, _, body) = get_as("digest eve:x", http, "/commands/snapshot");
    assert_eq!(status, 403, "{} bytes", body.len());
}

#[test]
fn idle_connections_do_not_block_health_checks() {
    let (site, http) = admin_site("");
    let _server = site.start();
    let idle: Vec<TcpStream> = (0..300)
        .map(|_| TcpStream::connect(http).expect("connects"))
        .collect();
    assert_eq!(get(http, "/healthz").0, 200);
    // The health check did not wait for this idle connection to time out.
    let mut late = &idle[250];
    late.set_nonblocking(true).expect("is a socket");
    let read = late.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(read, Err(ErrorKind::WouldBlock));
}

#[test]
fn clients_leave_file_descriptors_for_the_log_and_for_health_checks() {
    let (site, http) = admin_site("maxClientCnxns=0");
    let cfg = site.cfg();
    let few = "ulimit -n 200; exec \"$0\" \"$1\"";
    let server = site.run(Command::new("sh").args(["-c", few, BINARY, &cfg]));
    server.wait();
    let connect = |_| TcpStream::connect(site.clients).expect("connects");
    let _clients: Vec<TcpStream> = (0..200).map(connect).collect();
    while series(http)["connection_rejected"] < 100.0 {}
}

#[tokio::test]
async fn the_audit_log_has_a_line_for_each_write() {
    let (site, file) = audit_site();
    let mut server = site.start();
    let client = connect(&server).await;
    client
        .add_auth("digest", "eve\nx:y")
        .await
        .expect("is added");
    for _ in 0..2 {
        let _second_fails = client.create("/a", "", EPHEMERAL, Acl::open()).await;
    }
    client.get("/a", false).await.expect("reads");
    client.close().await.expect("closes");
    assert_eq!(server.signal("-TERM"), Some(0));
    let text = fs::read_to_string(file).expect("is written");
    let lines = text.lines().map(|line| {
        let (_, line) = line.split_once(" audit: ").expect("a target");
        line.split('\t')
            .filter(|field| !field.starts_with("session="))
            .collect::<Vec<_>>()
            .join(" ")
    });
    let user = user();
    let create =
        "user=127.0.0.1,?eve?x ip=127.0.0.1 operation=create znode=/a znode_type=ephemeral";
    let ended = "operation=ephemeralZNodeDeletionOnSessionCloseOrExpire znode=/a result=success";
    let expected = [
        format!("user={user} operation=serverStart result=success"),
        format!("{create} result=success"),
        format!("{create} result=failure"),
        format!("user=127.0.0.1,?eve?x ip=127.0.0.1 {ended}"),
        format!("user={user} operation=serverStop result=invoked"),
    ];
    assert_eq!(lines.collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn audit_log_marks_users_with_unverified_passwords() {
    let (site, file) = audit_site();
    let server = site.start();
    let mode = CreateMode::default();
    for (auth, path) in [
        ("bob:right", "/a"),
        ("bob:right", "/a/b"),
        ("bob:guess", "/a/c"),
    ] {
        let client = connect(&server).await;
        client.add_auth("digest", auth).await.expect("is added");
        let created = client.create(path, "", mode, Acl::creator_all()).await;
        assert_eq!(created.is_ok(), auth == "bob:right");
    }
    let text = fs::read_to_string(file).expect("is written");
    for line in [
        "user=127.0.0.1,?bob\tip=127.0.0.1\toperation=create\tznode=/a\t",
        "user=127.0.0.1,bob\tip=127.0.0.1\toperation=create\tznode=/a/b\t",
        "user=127.0.0.1,?bob\tip=127.0.0.1\toperation=create\tznode=/a/c\t",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
#[tokio::test]
async fn server_logs_lost_audit_records() {
    let site = Site::new("audit.enable=true\ngamekeeper.auditFile=/dev/full");
    site.start().logs("cannot write the audit log");
}

#[tokio::test]
async fn audit_log_is_reopened_on_sighup() {
    let (site, file) = audit_site();
    let old = format!("{file}.1");
    let server = site.start();
    fs::rename(&file, &old).expect("is there");
    server.send("-HUP");
    while !fs::exists(&file).expect("can be seen") {}
    let client = connect(&server).await;
    let created = client.create("/a", "", EPHEMERAL, Acl::open()).await;
    created.expect("creates");
    let has = |file: &str| {
        fs::read_to_string(file)
            .expect("reads")
            .contains("znode=/a")
    };
    assert!(has(&file) && !has(&old));
}

#[tokio::test]
async fn four_letter_commands_show_watches_and_sizes_and_reset_counters() {
    let site = Site::new("");
    let server = site.start();
    let client = connect(&server).await;
    client.exists("/later", true).await.expect("reads");
    let wchc = server.ask("wchc");
    let session = wchc.strip_suffix("\n\t/later\n\n").expect(&wchc);
    assert_eq!(server.ask("wchp"), format!("/later\n\t{session}\n\n"));
    assert!(server.ask("cons").contains("recved=2,"));
    assert_eq!(server.ask("crst"), "Connection stats reset.\n");
    assert!(server.ask("cons").contains("recved=0,"));
    assert_eq!(server.ask("srst"), "Server stats reset.\n");
    assert!(server.ask("srvr").contains("\nReceived: 0\n"));
    let dirs = server.ask("dirs");
    assert!(
        dirs.starts_with("datadir_size: ") && !dirs.contains(": 0\n"),
        "{dirs}"
    );
    assert_eq!(server.ask("gtmk"), "306");
    assert!(server.ask("stmk").contains("is not supported"));
    let envi = server.ask("envi");
    assert!(
        envi.contains(&format!("\nuser.name={}\n", user())),
        "{envi}"
    );
}

#[tokio::test]
async fn unauthenticated_client_cannot_write_if_authentication_is_required() {
    let site = Site::new("enforce.auth.enabled=true\nenforce.auth.schemes=digest");
    let server = site.start();
    let create = |client: Client| async move {
        let mode = CreateMode::default();
        client.create("/a", "", mode, Acl::open()).await.map(drop)
    };
    let intruder = connect(&server).await;
    let rejected = ClientError::Server(ErrorCode::SessionClosedRequireSaslAuth);
    assert_eq!(create(intruder).await, Err(rejected));
    let client = connect(&server).await;
    client.add_auth("digest", "u:p").await.expect("is added");
    assert_eq!(create(client).await, Ok(()));
}

#[tokio::test]
async fn only_the_configured_super_user_bypasses_acls() {
    for (lines, expected) in [
        (SUPER_DIGEST, Ok(())),
        ("", Err(ClientError::Server(ErrorCode::NoAuth))),
    ] {
        let site = Site::new(lines);
        let server = site.start();
        let client = connect(&server).await;
        let nobody = vec![Acl::new(perms::ALL, Id::new("digest", "nobody:x"))];
        let mode = CreateMode::default();
        client
            .create("/closed", "", mode, nobody)
            .await
            .expect("creates");
        client
            .add_auth("digest", "super:admin")
            .await
            .expect("is added");
        assert_eq!(client.get("/closed", false).await.map(drop), expected);
    }
}
