//! Tests the client over real sockets, against a minimal server that closes the connection on
//! request.
//!
//! The state machine has its own tests. These cover the driver: connecting, framing, callers,
//! events, taps and the end of the session.

use bytes::{Bytes, BytesMut};
use gamekeeper_client::frame::FrameDecoder;
use gamekeeper_client::protocol::jute::Record;
use gamekeeper_client::protocol::{
    ConnectRequest, ConnectResponse, ReadRequest, ReplyHeader, RequestHeader,
};
use gamekeeper_client::{
    Acl, Client, ClientConfig, ClientError, CreateMode, ErrorCode, EventType, Output, Request,
    Response, SessionId, Stat, State, Tap, WatcherEvent, WriteRequest, Zxid,
};
use gamekeeper_tokio::TokioRuntime;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const SESSION: SessionId = SessionId(7);

/// Serves connections sequentially. A delete of `/break` closes the connection.
async fn serve(listener: TcpListener) {
    loop {
        let (stream, _) = listener.accept().await.expect("accept");
        connection(stream).await;
    }
}

async fn connection(mut stream: TcpStream) {
    let mut frame_decoder = FrameDecoder::default();
    let mut bytes = BytesMut::with_capacity(4096);
    let mut connected = false;
    let mut zxid = 10;
    loop {
        while let Some(frame) = frame_decoder.next_frame().expect("a length") {
            zxid += 1;
            let responses = if connected {
                responses(&frame, zxid)
            } else {
                Some(vec![connect_response(&frame)])
            };
            let Some(responses) = responses else { return };
            connected = true;
            for response in responses {
                let length = (response.len() as u32).to_be_bytes();
                let whole = [&length[..], &response].concat();
                // Send the response in two writes, so that the client first receives an incomplete
                // frame.
                let (first, second) = whole.split_at(3);
                stream.write_all(first).await.expect("write");
                stream.flush().await.expect("flush");
                stream.write_all(second).await.expect("write");
            }
        }
        bytes.clear();
        match stream.read_buf(&mut bytes).await {
            Ok(n) if n > 0 => frame_decoder.feed(&bytes),
            _ => return,
        }
    }
}

fn connect_response(frame: &[u8]) -> Bytes {
    let request = ConnectRequest::from_slice(frame).expect("a handshake");
    assert!([SessionId::NONE, SESSION].contains(&request.session));
    let response = ConnectResponse {
        protocol_version: 0,
        timeout_ms: request.timeout_ms,
        session: SESSION,
        password: Bytes::from_static(&[9; 16]),
        read_only: Some(false),
    };
    response.to_bytes()
}

/// The frames to send in response to a request; `None` closes the connection.
fn responses(frame: &[u8], zxid: u64) -> Option<Vec<Bytes>> {
    let (header, body) = RequestHeader::split(frame).expect("a header");
    let stat = Stat::default();
    let response = match Request::decode(header.op, body).expect("a request") {
        Request::Write(WriteRequest::Create(r)) => Response::Create { path: r.path },
        Request::Write(WriteRequest::Delete(r)) if &*r.path == "/break" => return None,
        Request::Read(ReadRequest::GetData(r)) => {
            let data = Some(Bytes::from_static(b"here"));
            let reply = Response::GetData { data, stat }.frame(header.xid, Zxid(zxid));
            let kind = EventType::NodeDataChanged;
            let event = WatcherEvent { kind, path: r.path };
            return Some(if r.watch {
                vec![reply, event.frame(zxid as i64 + 1)]
            } else {
                vec![reply]
            });
        }
        Request::Read(ReadRequest::Exists(_)) => {
            let header = ReplyHeader::new(header.xid, Zxid(zxid), ErrorCode::NoNode);
            return Some(vec![header.frame()]);
        }
        _ => Response::Empty,
    };
    Some(vec![response.frame(header.xid, Zxid(zxid))])
}

/// Records the kinds of all outputs.
#[derive(Clone, Default)]
struct OutputLog(Arc<Mutex<Vec<&'static str>>>);

impl Tap for OutputLog {
    fn on_output(&mut self, output: &Output) {
        self.0.lock().expect("not poisoned").push(match output {
            Output::Connect { .. } => "connect",
            Output::Send { .. } => "send",
            Output::Drop { .. } => "drop",
            Output::Reply { .. } => "reply",
            Output::Lost { .. } => "lost",
            Output::Rejected { .. } => "rejected",
            Output::AuthReply { .. } => "auth",
            Output::SetWatchesReply { .. } => "watches",
            Output::PingReply { .. } => "pong",
            Output::Event(_) => "event",
            Output::State(_) => "state",
        });
    }
}

async fn server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let addr = listener.local_addr().expect("address");
    tokio::spawn(serve(listener));
    addr
}

async fn config() -> ClientConfig {
    ClientConfig::new(vec![server().await], 30_000)
}

#[tokio::test]
async fn a_session_survives_a_lost_connection_and_ends_with_close() {
    let log = OutputLog::default();
    let rt = TokioRuntime::new();
    let (client, mut events) = Client::open(&rt, config().await, log.clone());
    let State::Connected { reattached, .. } = client.ready().await else {
        panic!("not connected");
    };
    assert!(!reattached);
    let path = client
        .create("/a", "x", CreateMode::default(), Acl::open())
        .await;
    assert_eq!(path.as_deref(), Ok("/a"));
    assert_eq!(client.exists("/b", false).await, Ok(None));
    client.add_auth("digest", "ann:owl").await.expect("auth");
    let (data, _) = client.get("/a", true).await.expect("data");
    assert_eq!(data.as_deref(), Some(&b"here"[..]));
    assert_eq!(&*events.next().await.expect("event").event.path, "/a");

    let lost = client.delete("/break", -1).await;
    assert_eq!(lost, Err(ClientError::ConnectionLoss));
    // This request is submitted while the client is disconnected, and is sent on the next
    // connection.
    assert_eq!(client.delete("/a", -1).await, Ok(()));
    let State::Connected { reattached, .. } = client.state() else {
        panic!("not connected");
    };
    assert!(reattached);

    client.close().await.expect("closed");
    assert_eq!(client.state(), State::Closed);
    assert_eq!(client.delete("/a", -1).await, Err(ClientError::Closed));
    assert_eq!(events.next().await, None);
    let outputs = log.0.lock().expect("not poisoned");
    let count = |what| outputs.iter().filter(|output| **output == what).count();
    assert_eq!((count("connect"), count("lost"), count("event")), (2, 1, 1));
    assert_eq!(outputs.last(), Some(&"state"));
}

#[tokio::test]
async fn pipelined_requests_complete_in_order() {
    let rt = TokioRuntime::new();
    let (client, events) = Client::open(&rt, config().await, ());
    drop(events);
    let mut in_flight = Vec::new();
    for i in 0..3000 {
        let request = Request::get_data(&format!("/{i}"), false);
        // This exceeds the limit of outstanding requests, so the handle has to wait.
        in_flight.push(client.send(request).await.expect("submitted"));
    }
    let mut last = Zxid::ZERO;
    for request in in_flight {
        let (zxid, _) = request.outcome().await.expect("data");
        assert!(zxid > last);
        last = zxid;
    }
    client.close().await.expect("closed");
}

#[tokio::test]
async fn dropping_all_handles_ends_the_driver() {
    let log = OutputLog::default();
    let rt = TokioRuntime::new();
    let (client, mut events) = Client::open(&rt, config().await, log.clone());
    client.ready().await;
    drop(client);
    assert_eq!(events.next().await, None, "the session is over");
    assert_eq!(
        log.0.lock().expect("not poisoned")[3..],
        ["state", "drop", "state"]
    );
}

#[tokio::test]
async fn a_failed_connection_attempt_is_retried() {
    let rt = TokioRuntime::new();
    let closed = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let unreachable = closed.local_addr().expect("address");
    drop(closed);
    let mut config = config().await;
    config.servers.insert(0, unreachable);
    let (client, _events) = Client::open(&rt, config, ());
    let State::Connected { server, .. } = client.ready().await else {
        panic!("not connected");
    };
    assert_eq!(server, 1);
}
