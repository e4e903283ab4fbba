//! Tests the proxy between scripted clients and servers: bytes and closes are forwarded, and each
//! session is one process in the history.

use crate::decoder::framed;
use gamekeeper_checker::history::{self, Body, Header, History, SessionEvent, World};
use gamekeeper_cli::arguments::{ProxyArguments, Service, ServiceArguments};
use gamekeeper_cli::history_file::HistoryFile;
use gamekeeper_cli::proxy::decoder::{Decoder, LeftOutReason};
use gamekeeper_cli::proxy::session_registry::SessionRegistry;
use gamekeeper_cli::proxy::{Proxy, ProxySummary};
use gamekeeper_core::base::{SessionId, Zxid};
use gamekeeper_core::jute::{Record, Writer};
use gamekeeper_core::proto::{
    AuthPacket, ConnectRequest, ConnectResponse, ErrorCode, EventType, ReplyHeader, Request,
    RequestHeader, WatcherEvent, xid,
};
use gamekeeper_tokio::TokioRuntime;
use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;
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

    async fn finish(self) -> (ProxySummary, History) {
        let path: PathBuf = self.dir.path().join("history");
        let summary = self.proxy.close().await.expect("a recording");
        let text = std::fs::read_to_string(&path).expect("the history was written");
        assert!(!text.contains("owl"), "a secret is in the history");
        let history = history::read(BufReader::new(File::open(&path).unwrap()));
        (summary, history.expect("the history is well formed"))
    }
}

/// Sends bytes at one end and expects them at the other.
async fn passes(from: &mut TcpStream, to: &mut TcpStream, bytes: &[u8]) {
    from.write_all(bytes).await.expect("the write succeeds");
    let mut got = vec![0; bytes.len()];
    to.read_exact(&mut got).await.expect("the bytes arrive");
    assert_eq!(got, bytes);
}

/// Expects that the other end has closed.
async fn ends(stream: &mut TcpStream) {
    let mut rest = Vec::new();
    // A reset also ends the connection.
    let _ = stream.read_to_end(&mut rest).await;
    assert_eq!(rest, [] as [u8; 0]);
}

fn hello(session: i64) -> Vec<u8> {
    hello_with(session, 0)
}

/// A connect request whose password repeats `byte`. The correct password is all zeros.
fn hello_with(session: i64, byte: u8) -> Vec<u8> {
    let request = ConnectRequest {
        session: SessionId(session),
        password: Some(vec![byte; 16].into()),
        ..ConnectRequest::default()
    };
    framed(&request.to_bytes())
}

fn welcome(session: i64) -> Vec<u8> {
    let response = ConnectResponse {
        protocol_version: 0,
        timeout_ms: 4000,
        session: SessionId(session),
        password: vec![0; 16].into(),
        read_only: None,
    };
    framed(&response.to_bytes())
}

/// The connect response for an expired session.
fn gone() -> Vec<u8> {
    framed(&ConnectResponse::expired(false).to_bytes())
}

fn delete(number: i32) -> Vec<u8> {
    framed(&Request::delete("/a", -1).frame(number))
}

/// A request without a body.
fn request(number: i32, op: i32) -> Vec<u8> {
    let mut out = Writer::new();
    RequestHeader { xid: number, op }.write(&mut out);
    framed(&out.finish())
}

fn notification() -> Vec<u8> {
    let event = WatcherEvent {
        kind: EventType::NodeDeleted,
        path: "/a".into(),
    };
    framed(&event.frame(-1))
}

fn reply(number: i32) -> Vec<u8> {
    framed(&ReplyHeader::new(number, Zxid::from_wire(3), ErrorCode::Ok).frame())
}

#[tokio::test]
async fn all_bytes_are_forwarded_unchanged() {
    let test = TestProxy::new(1).await;
    let noise: Vec<u8> = (0..300_000u32)
        .map(|i| (i.wrapping_mul(0x9e37_79b9) >> 24) as u8)
        .collect();
    for odd in [
        &b"ruok"[..],
        &[0xff; 9],
        &[0, 0, 0, 0, 0, 0, 0, 0],
        &hello(0)[..7],
        &noise[..],
    ] {
        let (mut client, mut server) = test.connect(0).await;
        passes(&mut client, &mut server, odd).await;
        passes(&mut server, &mut client, odd).await;
        passes(&mut client, &mut server, b"and on").await;
    }
    // A client that closes its direction still receives.
    let (mut client, mut server) = test.connect(0).await;
    passes(&mut client, &mut server, b"srvr").await;
    client.shutdown().await.unwrap();
    ends(&mut server).await;
    passes(&mut server, &mut client, b"Mode: leader\n").await;
    drop(server);
    ends(&mut client).await;
    let (summary, history) = test.finish().await;
    assert_eq!((summary.connections, summary.records), (6, 0));
    assert_eq!(history.records, []);
}

#[tokio::test]
async fn closed_connection_is_closed_on_the_other_side() {
    let test = TestProxy::new(1).await;
    let (mut client, mut server) = test.connect(0).await;
    passes(&mut client, &mut server, &hello(0)).await;
    client.shutdown().await.unwrap();
    ends(&mut server).await;
    drop(server);
    ends(&mut client).await;
    let (mut client, mut server) = test.connect(0).await;
    passes(&mut client, &mut server, &hello(0)).await;
    drop(server);
    ends(&mut client).await;
    // Without a server the client is disconnected immediately, and the proxy continues.
    let TestProxy {
        dir,
        servers,
        proxy,
    } = test;
    drop(servers);
    let mut client = TcpStream::connect(proxy.addrs[0]).await.unwrap();
    ends(&mut client).await;
    let test = TestProxy {
        dir,
        servers: Vec::new(),
        proxy,
    };
    let (summary, history) = test.finish().await;
    assert_eq!(summary.processes, 2);
    let ends = |body: &&Body| **body == Body::Session(SessionEvent::Disconnected);
    let bodies: Vec<&Body> = history.records.iter().map(|record| &record.body).collect();
    assert_eq!(bodies.iter().copied().filter(|body| ends(body)).count(), 2);
}

/// Servers respond to a wrong password as they do to an expired session. This must not end the
/// session for its real client.
#[tokio::test]
async fn wrong_password_does_not_take_over_a_session() {
    let test = TestProxy::new(1).await;
    let (mut client, mut server) = test.connect(0).await;
    passes(&mut client, &mut server, &hello(0)).await;
    passes(&mut server, &mut client, &welcome(77)).await;
    for (session, byte) in [(77, 9), (1234, 9)] {
        let (mut stranger, mut its_server) = test.connect(0).await;
        passes(&mut stranger, &mut its_server, &hello_with(session, byte)).await;
        passes(&mut its_server, &mut stranger, &gone()).await;
    }
    passes(&mut client, &mut server, &delete(1)).await;
    passes(&mut server, &mut client, &reply(1)).await;
    let (mut again, mut server) = test.connect(0).await;
    passes(&mut again, &mut server, &hello(77)).await;
    passes(&mut server, &mut again, &gone()).await;

    let (summary, history) = test.finish().await;
    assert_eq!(
        summary.left_out.get(&LeftOutReason::WrongPassword),
        Some(&1)
    );
    let recorded = |body: &Body| {
        history
            .records
            .iter()
            .filter(|record| record.body == *body)
            .count()
    };
    let expired = |session| Body::Session(SessionEvent::Expired { session });
    assert_eq!((recorded(&expired(77)), recorded(&expired(1234))), (1, 0));
    let completed = |record: &&history::Record| matches!(record.body, Body::Return { .. });
    assert_eq!(history.records.iter().filter(completed).count(), 1);
}

/// A port scanner must not mark the history as incomplete, but a server that responds to TLS must.
#[tokio::test]
async fn response_to_another_protocol_opens_the_world() {
    let dir = tempfile::tempdir().expect("a directory");
    let open_after = |said: &[u8], response: &[u8]| {
        let book = HistoryFile::create(&dir.path().join("history"), Header::default());
        let registry = SessionRegistry::new(book.expect("a file"), TokioRuntime::new());
        let (mut decoder, connection) = (Decoder::default(), registry.begin(1));
        registry.record_decoded(connection, decoder.from_client(said));
        registry.record_decoded(connection, decoder.from_server(response));
        registry.finish().expect("a recording").open
    };
    assert!(!open_after(b"GET / HTTP/1.0\r\n\r\n", b""));
    assert!(open_after(&[0x16, 3, 1, 2, 0, 1], &[0x16, 3, 1]));
}

/// Unrecordable watches neither stop the recording of the session nor make the history incomplete.
#[tokio::test]
async fn unknown_watches_leave_the_rest_of_the_session_recorded() {
    let test = TestProxy::new(2).await;
    let (mut client, mut first) = test.connect(0).await;
    passes(&mut client, &mut first, &hello(0)).await;
    passes(&mut first, &mut client, &welcome(77)).await;
    passes(&mut client, &mut first, &request(1, 106)).await;
    passes(&mut first, &mut client, &reply(1)).await;
    passes(&mut client, &mut first, &request(2, 18)).await;
    passes(&mut first, &mut client, &reply(2)).await;
    passes(&mut first, &mut client, &notification()).await;
    passes(&mut client, &mut first, &delete(3)).await;
    passes(&mut first, &mut client, &reply(3)).await;
    drop(client);
    ends(&mut first).await;
    drop(first);
    // The watches are set again, and are still unknown.
    let (mut again, mut second) = test.connect(1).await;
    passes(&mut again, &mut second, &hello(77)).await;
    passes(&mut second, &mut again, &welcome(77)).await;
    passes(&mut again, &mut second, &request(xid::SET_WATCHES, 105)).await;
    passes(&mut second, &mut again, &notification()).await;
    passes(&mut second, &mut again, &reply(xid::SET_WATCHES)).await;
    passes(&mut again, &mut second, &delete(4)).await;
    passes(&mut second, &mut again, &reply(4)).await;
    // Watches of another session are recorded.
    let (mut other, mut third) = test.connect(1).await;
    passes(&mut other, &mut third, &hello(0)).await;
    passes(&mut third, &mut other, &welcome(78)).await;
    passes(&mut third, &mut other, &notification()).await;

    let (summary, history) = test.finish().await;
    assert_eq!((summary.watches_left_out, summary.left_out.len()), (1, 0));
    let left_out = Body::Session(SessionEvent::WatchesLeftOut);
    let recorded: Vec<(u32, bool)> = history
        .records
        .iter()
        .filter(|record| matches!(record.body, Body::Notify { .. }) || record.body == left_out)
        .map(|record| (record.process, record.body == left_out))
        .collect();
    assert_eq!(recorded, [(1, true), (1, true), (2, false)]);
    let responses = |record: &&history::Record| matches!(record.body, Body::Return { .. });
    assert_eq!(history.records.iter().filter(responses).count(), 2);
}

#[tokio::test]
async fn session_on_another_server_is_the_same_process() {
    let test = TestProxy::new(2).await;
    let (mut client, mut first) = test.connect(0).await;
    passes(&mut client, &mut first, &hello(0)).await;
    passes(&mut first, &mut client, &welcome(77)).await;
    let auth = Request::Auth(AuthPacket {
        scheme: Some("digest".into()),
        auth: Some("ann:owl".into()),
    });
    passes(&mut client, &mut first, &framed(&auth.frame(xid::AUTH))).await;
    passes(&mut client, &mut first, &delete(1)).await;
    passes(&mut first, &mut client, &reply(1)).await;
    passes(&mut client, &mut first, &delete(2)).await;

    // The session moves before the proxy has noticed that the first connection is dead.
    let (mut again, mut second) = test.connect(1).await;
    passes(&mut again, &mut second, &hello(77)).await;
    passes(&mut second, &mut again, &welcome(77)).await;
    passes(&mut again, &mut second, &delete(3)).await;
    passes(&mut second, &mut again, &reply(3)).await;
    // Messages on the first connection are not recorded any more.
    passes(&mut first, &mut client, &reply(2)).await;
    // Another session is another process.
    let (mut other, mut third) = test.connect(1).await;
    passes(&mut other, &mut third, &hello(0)).await;
    passes(&mut third, &mut other, &welcome(78)).await;

    let (summary, history) = test.finish().await;
    assert_eq!((summary.connections, summary.processes), (3, 2));
    let said: Vec<(u32, Option<u32>, String)> = history
        .records
        .iter()
        .map(|record| {
            let word = match &record.body {
                Body::Invoke { session, xid, .. } => format!("ask {xid} in {session}"),
                Body::Return { xid, .. } => format!("response {xid}"),
                Body::Lost { xid } => format!("lost {xid}"),
                Body::Session(SessionEvent::Connecting { session, .. }) => {
                    format!("hello {session}")
                }
                Body::Session(SessionEvent::Connected { reattached, .. }) => {
                    format!("welcome {reattached}")
                }
                Body::Session(SessionEvent::Disconnected) => "gone".into(),
                Body::Session(SessionEvent::Auth { .. }) => "auth".into(),
                other => format!("{other:?}"),
            };
            (record.process, record.server, word)
        })
        .collect();
    let expected = [
        (1, 1, "hello 0"),
        (1, 1, "welcome false"),
        (1, 1, "auth"),
        (1, 1, "ask 1 in 77"),
        (1, 1, "response 1"),
        (1, 1, "ask 2 in 77"),
        (1, 1, "lost 2"),
        (1, 1, "gone"),
        (1, 2, "hello 77"),
        (1, 2, "welcome true"),
        (1, 2, "ask 3 in 77"),
        (1, 2, "response 3"),
        (2, 2, "hello 0"),
        (2, 2, "welcome false"),
    ];
    let expected: Vec<_> = expected
        .into_iter()
        .map(|(process, server, word)| (process, Some(server), word.to_string()))
        .collect();
    assert_eq!(said, expected);
    assert_eq!(history.header.world, World::Open);
}
