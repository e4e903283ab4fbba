//! Tests the proxy between scripted clients and servers: bytes and closes are forwarded, and each
//! session is one process in the history.

use crate::decoder::{auth, bare_reply, connect_response, framed, raw};
use gamekeeper_checker::history::{self, Body, Header, History, SessionEvent, World};
use gamekeeper_cli::arguments::{ProxyArguments, Service, ServiceArguments};
use gamekeeper_cli::history_file::HistoryFile;
use gamekeeper_cli::proxy::decoder::{Decoder, UnrecordedReason};
use gamekeeper_cli::proxy::session_registry::SessionRegistry;
use gamekeeper_cli::proxy::{Proxy, ProxySummary};
use gamekeeper_core::base::SessionId;
use gamekeeper_core::jute::Record;
use gamekeeper_core::proto::{
    ConnectRequest, ConnectResponse, ErrorCode, EventType, Request, WatcherEvent, xid,
};
use gamekeeper_tokio::TokioRuntime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A proxy whose servers are played by the test.
struct TestProxy {
    dir: tempfile::TempDir,
    servers: Vec<TcpListener>,
    proxy: Proxy,
}

impl TestProxy {
    async fn new(servers: usize) -> TestProxy {
        let dir = tempfile::tempdir().expect("a directory");
        let mut listeners = Vec::new();
        let mut listen = Vec::new();
        for _ in 0..servers {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            listen.push(format!("127.0.0.1:0={}", listener.local_addr().unwrap()));
            listeners.push(listener);
        }
        let arguments = ProxyArguments {
            listen,
            out: dir.path().join("history"),
            seconds: None,
            exclusive: false,
            auth_file: None,
            service: ServiceArguments {
                service: Service::Zookeeper,
                tick_ms: 2000,
                sync_limit: 5,
                low_disk: false,
            },
        };
        TestProxy {
            dir,
            servers: listeners,
            proxy: Proxy::open(&arguments).await.expect("the proxy starts"),
        }
    }

    /// The client's end and the server's end of a new connection through the proxy.
    async fn connect(&self, server: usize) -> (TcpStream, TcpStream) {
        let client = TcpStream::connect(self.proxy.addrs[server]);
        let client = client.await.expect("the proxy listens");
        let (server, _) = self.servers[server]
            .accept()
            .await
            .expect("the proxy connects");
        (client, server)
    }

    /// Connects and completes a handshake. The client asks for the session `requested` (0 for a new
    /// session), and the server responds with the session `granted`.
    async fn session(&self, server: usize, requested: i64, granted: i64) -> (TcpStream, TcpStream) {
        let (mut client, mut server) = self.connect(server).await;
        forward(&mut client, &mut server, &connect_request(requested)).await;
        let response = connect_response(granted, 4000, false);
        forward(&mut server, &mut client, &response).await;
        (client, server)
    }

    async fn finish(self) -> (ProxySummary, History) {
        let path = self.dir.path().join("history");
        let summary = self.proxy.close().await.expect("a recording");
        let text = std::fs::read_to_string(&path).expect("the history was written");
        assert!(!text.contains("owl"), "a secret is in the history");
        let history = history::read(text.as_bytes());
        (summary, history.expect("the history is well formed"))
    }
}

/// Sends bytes at one end and expects them at the other.
async fn forward(from: &mut TcpStream, to: &mut TcpStream, bytes: &[u8]) {
    from.write_all(bytes).await.expect("the write succeeds");
    let mut got = vec![0; bytes.len()];
    to.read_exact(&mut got).await.expect("the bytes arrive");
    assert_eq!(got, bytes);
}

/// Expects that the other end has closed.
async fn expect_close(stream: &mut TcpStream) {
    let mut rest = Vec::new();
    // A reset also ends the connection.
    let _ = stream.read_to_end(&mut rest).await;
    assert_eq!(rest, [] as [u8; 0]);
}

fn connect_request(session: i64) -> Vec<u8> {
    connect_request_with(session, 0)
}

/// A connect request whose password repeats `byte`. The correct password is all zeros.
fn connect_request_with(session: i64, byte: u8) -> Vec<u8> {
    let request = ConnectRequest {
        session: SessionId(session),
        password: Some(vec![byte; 16].into()),
        ..ConnectRequest::default()
    };
    framed(&request.to_bytes())
}

/// The connect response for an expired session.
fn expired_response() -> Vec<u8> {
    framed(&ConnectResponse::expired(false).to_bytes())
}

fn delete(number: i32) -> Vec<u8> {
    framed(&Request::delete("/a", -1).frame(number))
}

/// Counts the records whose body satisfies the predicate.
pub fn count(history: &History, predicate: impl Fn(&Body) -> bool) -> usize {
    history
        .records
        .iter()
        .filter(|record| predicate(&record.body))
        .count()
}

fn is_response(body: &Body) -> bool {
    matches!(body, Body::Return { .. })
}

fn notification() -> Vec<u8> {
    let event = WatcherEvent {
        kind: EventType::NodeDeleted,
        path: "/a".into(),
    };
    framed(&event.frame(-1))
}

fn reply(number: i32) -> Vec<u8> {
    bare_reply(number, ErrorCode::Ok)
}

#[tokio::test]
async fn all_bytes_are_forwarded_unchanged() {
    let test = TestProxy::new(1).await;
    let noise: Vec<u8> = (0..300_000u32)
        .map(|i| (i.wrapping_mul(0x9e37_79b9) >> 24) as u8)
        .collect();
    for bytes in [
        &b"ruok"[..],
        &[0xff; 9],
        &[0, 0, 0, 0, 0, 0, 0, 0],
        &connect_request(0)[..7],
        &noise[..],
    ] {
        let (mut client, mut server) = test.connect(0).await;
        forward(&mut client, &mut server, bytes).await;
        forward(&mut server, &mut client, bytes).await;
        forward(&mut client, &mut server, b"and on").await;
    }
    // A client that half-closes its connection still receives the server's response.
    let (mut client, mut server) = test.connect(0).await;
    forward(&mut client, &mut server, b"srvr").await;
    client.shutdown().await.unwrap();
    expect_close(&mut server).await;
    forward(&mut server, &mut client, b"Mode: leader\n").await;
    drop(server);
    expect_close(&mut client).await;
    let (summary, history) = test.finish().await;
    assert_eq!((summary.connections, summary.records), (6, 0));
    assert_eq!(history.records, []);
}

#[tokio::test]
async fn connection_close_is_propagated_in_both_directions() {
    let mut test = TestProxy::new(1).await;
    let (mut client, mut server) = test.connect(0).await;
    forward(&mut client, &mut server, &connect_request(0)).await;
    client.shutdown().await.unwrap();
    expect_close(&mut server).await;
    drop(server);
    expect_close(&mut client).await;
    let (mut client, mut server) = test.connect(0).await;
    forward(&mut client, &mut server, &connect_request(0)).await;
    drop(server);
    expect_close(&mut client).await;
    // Without a server the client is disconnected immediately, and the proxy continues.
    test.servers.clear();
    let mut client = TcpStream::connect(test.proxy.addrs[0]).await.unwrap();
    expect_close(&mut client).await;
    let (summary, history) = test.finish().await;
    assert_eq!(summary.processes, 2);
    let disconnected = Body::Session(SessionEvent::Disconnected);
    assert_eq!(count(&history, |body| *body == disconnected), 2);
}

/// Servers respond to a wrong password as they do to an expired session. Such a response must not
/// end the recording of the session's real client.
#[tokio::test]
async fn wrong_password_does_not_take_over_a_session() {
    let test = TestProxy::new(1).await;
    let (mut client, mut server) = test.session(0, 0, 77).await;
    for (session, byte) in [(77, 9), (1234, 9)] {
        let (mut intruder, mut its_server) = test.connect(0).await;
        forward(
            &mut intruder,
            &mut its_server,
            &connect_request_with(session, byte),
        )
        .await;
        forward(&mut its_server, &mut intruder, &expired_response()).await;
    }
    forward(&mut client, &mut server, &delete(1)).await;
    forward(&mut server, &mut client, &reply(1)).await;
    let (mut again, mut server) = test.connect(0).await;
    forward(&mut again, &mut server, &connect_request(77)).await;
    forward(&mut server, &mut again, &expired_response()).await;

    let (summary, history) = test.finish().await;
    assert_eq!(
        summary.left_out.get(&UnrecordedReason::WrongPassword),
        Some(&1)
    );
    for (session, records) in [(77, 1), (1234, 0)] {
        let expired = Body::Session(SessionEvent::Expired { session });
        assert_eq!(count(&history, |body| *body == expired), records);
    }
    assert_eq!(count(&history, is_response), 1);
}

/// The history must be marked as open (unrecorded clients may have changed the tree) once the
/// server responds to a TLS client, but not when a port scanner connects.
#[tokio::test]
async fn response_to_another_protocol_makes_the_history_open() {
    let dir = tempfile::tempdir().expect("a directory");
    let open_after = |request: &[u8], response: &[u8]| {
        let path = dir.path().join(format!("history-{}", request.len()));
        let file = HistoryFile::create(&path, Header::default());
        let registry = SessionRegistry::new(file.expect("a file"), TokioRuntime::new());
        let mut decoder = Decoder::default();
        let connection = registry.begin(1);
        registry.record_decoded(connection, decoder.from_client(request));
        registry.record_decoded(connection, decoder.from_server(response));
        registry.finish().expect("a recording").open
    };
    assert!(!open_after(b"GET / HTTP/1.0\r\n\r\n", b""));
    assert!(open_after(&[0x16, 3, 1, 2, 0, 1], &[0x16, 3, 1]));
}

/// Unrecordable watches neither stop the recording of the session nor make the history open.
#[tokio::test]
async fn unknown_watches_leave_the_rest_of_the_session_recorded() {
    let test = TestProxy::new(2).await;
    let (mut client, mut first) = test.session(0, 0, 77).await;
    forward(&mut client, &mut first, &raw(1, 106, &[])).await;
    forward(&mut first, &mut client, &reply(1)).await;
    forward(&mut client, &mut first, &raw(2, 18, &[])).await;
    forward(&mut first, &mut client, &reply(2)).await;
    forward(&mut first, &mut client, &notification()).await;
    forward(&mut client, &mut first, &delete(3)).await;
    forward(&mut first, &mut client, &reply(3)).await;
    drop(client);
    expect_close(&mut first).await;
    drop(first);
    // The client registers its watches again, and the proxy still cannot record them.
    let (mut again, mut second) = test.session(1, 77, 77).await;
    forward(&mut again, &mut second, &raw(xid::SET_WATCHES, 105, &[])).await;
    forward(&mut second, &mut again, &notification()).await;
    forward(&mut second, &mut again, &reply(xid::SET_WATCHES)).await;
    forward(&mut again, &mut second, &delete(4)).await;
    forward(&mut second, &mut again, &reply(4)).await;
    // Watches of another session are recorded.
    let (mut other, mut third) = test.session(1, 0, 78).await;
    forward(&mut third, &mut other, &notification()).await;

    let (summary, history) = test.finish().await;
    assert_eq!((summary.watches_left_out, summary.left_out.len()), (1, 0));
    let left_out = Body::Session(SessionEvent::WatchesOmitted);
    let recorded: Vec<(u32, bool)> = history
        .records
        .iter()
        .filter(|record| matches!(record.body, Body::Notify { .. }) || record.body == left_out)
        .map(|record| (record.process, record.body == left_out))
        .collect();
    assert_eq!(recorded, [(1, true), (1, true), (2, false)]);
    assert_eq!(count(&history, is_response), 2);
}

#[tokio::test]
async fn session_on_another_server_is_the_same_process() {
    let test = TestProxy::new(2).await;
    let (mut client, mut first) = test.session(0, 0, 77).await;
    let auth = auth("digest", Some("ann:owl"));
    forward(&mut client, &mut first, &framed(&auth.frame(xid::AUTH))).await;
    forward(&mut client, &mut first, &delete(1)).await;
    forward(&mut first, &mut client, &reply(1)).await;
    forward(&mut client, &mut first, &delete(2)).await;

    // The session moves before the proxy has noticed that the first connection is dead.
    let (mut again, mut second) = test.session(1, 77, 77).await;
    forward(&mut again, &mut second, &delete(3)).await;
    forward(&mut second, &mut again, &reply(3)).await;
    // Messages on the first connection are not recorded any more.
    forward(&mut first, &mut client, &reply(2)).await;
    // A different session is recorded as a different process.
    let _other = test.session(1, 0, 78).await;

    let (summary, history) = test.finish().await;
    assert_eq!((summary.connections, summary.processes), (3, 2));
    let recorded: Vec<(u32, Option<u32>, String)> = history
        .records
        .iter()
        .map(|record| {
            let word = match &record.body {
                Body::Invoke { session, xid, .. } => format!("request {xid} in {session}"),
                Body::Return { xid, .. } => format!("response {xid}"),
                Body::Indeterminate { xid } => format!("lost {xid}"),
                Body::Session(SessionEvent::Connecting { session, .. }) => {
                    format!("connecting {session}")
                }
                Body::Session(SessionEvent::Connected { reattached, .. }) => {
                    format!("connected {reattached}")
                }
                Body::Session(SessionEvent::Disconnected) => "disconnected".into(),
                Body::Session(SessionEvent::Auth { .. }) => "auth".into(),
                other => format!("{other:?}"),
            };
            (record.process, record.server, word)
        })
        .collect();
    let expected = [
        (1, 1, "connecting 0"),
        (1, 1, "connected false"),
        (1, 1, "auth"),
        (1, 1, "request 1 in 77"),
        (1, 1, "response 1"),
        (1, 1, "request 2 in 77"),
        (1, 1, "lost 2"),
        (1, 1, "disconnected"),
        (1, 2, "connecting 77"),
        (1, 2, "connected true"),
        (1, 2, "request 3 in 77"),
        (1, 2, "response 3"),
        (2, 2, "connecting 0"),
        (2, 2, "connected false"),
    ];
    let expected: Vec<_> = expected
        .into_iter()
        .map(|(process, server, word)| (process, Some(server), word.to_string()))
        .collect();
    assert_eq!(recorded, expected);
    assert_eq!(history.header.world, World::Open);
}
