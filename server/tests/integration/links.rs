//! Links between two servers, and between a server and a test that imitates one.

use crate::common::{Server, TestConnection, loopback, sleep_ms};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::limits::PEER_FRAME_BYTES_MAX;
use gamekeeper_core::replication::zab::LinkKind;
use gamekeeper_runtime::{Accepted, Either, Listener, Runtime, race};
use gamekeeper_server::HostConfig;
use gamekeeper_server::peers::hello::{HELLO_BYTES, Hello, Versions};
use gamekeeper_server::wire::{FrameKind, put_peer_frame};
use gamekeeper_tokio::TokioRuntime;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The hello of server 2 when it dials server 1.
fn hello() -> Hello {
    Hello {
        dialled: true,
        from: ServerId(2),
        to: ServerId(1),
        kind: LinkKind::Election,
        authenticates: false,
        versions: Versions::SUPPORTED,
        is_guess: false,
    }
}

fn frame(sequence: u64, payload: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_peer_frame(&mut bytes, sequence, FrameKind::Whole, payload.as_bytes());
    bytes
}

/// Starts server 1. Its configuration lists a server 2 that is not running.
async fn server_1() -> Server {
    Server::with_peers(&[(2, loopback(1))], |config| config.hello_ms_max = 100).await
}

/// Starts server 1 and a server 2 that knows its address.
async fn two_servers() -> (Server, Server) {
    let one = server_1().await;
    let peers = [(1, one.peer_addr.expect("it has a peer"))];
    let two = Server::with_peers(&peers, |config| config.me = ServerId(2)).await;
    (one, two)
}

/// A connection to server 1 that imitates server 2.
async fn imitate_server_2(server: &mut Server) -> TestConnection {
    let mut wire = TestConnection::connect(server.peer_addr.expect("it has a peer")).await;
    wire.send(&hello().encode()).await;
    let mut bytes = [0; HELLO_BYTES];
    wire.read
        .read_exact(&mut bytes)
        .await
        .expect("gets a reply");
    assert_eq!(Hello::decode(&bytes), Ok(hello().reply()));
    server.expect_note("up s2 Election").await;
    wire
}

#[tokio::test]
async fn two_servers_exchange_messages_and_detect_a_crash() {
    let (mut one, mut two) = two_servers().await;
    let mut at_one = one.client(1).await;
    let mut at_two = two.client(1).await;
    at_two.send_text("dial 1").await;
    two.expect_note("up s1 Learner").await;
    one.expect_note("up s2 Learner").await;
    for i in 0..100 {
        at_two.send_text(&format!("send from two {i}")).await;
        at_one.send_text(&format!("send from one {i}")).await;
    }
    for i in 0..100 {
        one.expect_note(&format!("received from two {i}")).await;
        two.expect_note(&format!("received from one {i}")).await;
    }
    two.end.abort();
    one.expect_note("down s2").await;
    at_two.expect_closed().await;
}

#[tokio::test]
async fn messages_before_a_close_arrive() {
    let (mut one, mut two) = two_servers().await;
    let mut at_two = two.client(1).await;
    for _ in 0..3 {
        at_two.send_text("dial 1").await;
        two.expect_note("up s1 Learner").await;
        one.expect_note("up s2 Learner").await;
        at_two
            .send_text(&format!("send {}", "x".repeat(900_000)))
            .await;
        at_two.send_text("send goodbye").await;
        at_two.send_text("hangup").await;
        one.expect_note("received 900000 bytes").await;
        one.expect_note("received goodbye").await;
        one.expect_note("down s2").await;
    }
    // Server 2 closed the link, so it gets no `LinkDown`: its next note is about this new client.
    two.client(2).await;
}

#[tokio::test]
async fn corrupt_stream_closes_the_link() {
    let mut server = server_1().await;
    let mut changed = frame(1, "two");
    changed[9] ^= 0x20;
    // The complement is correct, so only the length limit can reject this header.
    let length = PEER_FRAME_BYTES_MAX as u32 + 1;
    let too_long = [length, !length, 0].map(u32::to_be_bytes).concat();
    let wrong_complement = [1000, 0, 0].map(u32::to_be_bytes).concat();
    let unknown_kind = [3 << 30, !(3 << 30), 0].map(u32::to_be_bytes).concat();
    let corruptions = [
        ("an unknown kind", unknown_kind),
        ("a changed byte", changed),
        ("a frame repeated", frame(0, "one")),
        ("a frame lost", frame(2, "three")),
        ("a length out of bounds", too_long),
        ("a wrong complement", wrong_complement),
    ];
    for (what, corruption) in corruptions {
        let mut wire = imitate_server_2(&mut server).await;
        let bytes = [frame(0, "one"), corruption, frame(2, "three")].concat();
        wire.send(&bytes).await;
        server.expect_note("received one").await;
        server.expect_note("down s2").await;
        let closed = wire.read.read_u8().await;
        assert!(closed.is_err(), "after {what}");
    }
}

#[tokio::test]
async fn parts_are_joined_up_to_the_size_of_the_largest_message() {
    let mut server = server_1().await;
    let mut wire = imitate_server_2(&mut server).await;
    let largest = "x".repeat(PEER_FRAME_BYTES_MAX);
    let frames = [
        (FrameKind::Part, "da"),
        (FrameKind::Whole, "ping"),
        (FrameKind::LastPart, "ta"),
        (FrameKind::Part, largest.as_str()),
        (FrameKind::Part, "x"),
    ];
    let mut bytes = Vec::new();
    for (sequence, (kind, payload)) in (0..).zip(frames) {
        put_peer_frame(&mut bytes, sequence, kind, payload.as_bytes());
    }
    wire.send(&bytes).await;
    server.expect_note("received ping").await;
    server.expect_note("received data").await;
    server.expect_note("down s2").await;
}

#[tokio::test]
async fn an_incomplete_frame_is_dropped() {
    let mut server = server_1().await;
    let mut wire = imitate_server_2(&mut server).await;
    let bytes = [frame(0, "one"), frame(1, "two")].concat();
    wire.send(&bytes[..bytes.len() - 1]).await;
    drop(wire);
    server.expect_note("received one").await;
    server.expect_note("down s2").await;
}

#[tokio::test]
async fn largest_and_empty_messages_are_delivered() {
    let mut server = server_1().await;
    let mut wire = imitate_server_2(&mut server).await;
    wire.send(&frame(0, "")).await;
    server.expect_note("received ").await;
    wire.send(&frame(1, &"x".repeat(PEER_FRAME_BYTES_MAX)))
        .await;
    server
        .expect_note(&format!("received {PEER_FRAME_BYTES_MAX} bytes"))
        .await;
}

#[tokio::test]
async fn invalid_hello_is_closed_without_a_reply() {
    let mut server = server_1().await;
    let mut next_version = hello().encode();
    next_version[5] += 1;
    let mut corrupt = hello().encode();
    corrupt[23] ^= 1;
    let mut misaddressed = hello();
    let mut from_itself = hello();
    misaddressed.to = ServerId(3);
    from_itself.from = ServerId(1);
    for (what, bytes) in [
        ("another addressee", misaddressed.encode()),
        ("the server's own id", from_itself.encode()),
        ("a reply", hello().reply().encode()),
        ("another version", next_version),
        ("a corrupt hello", corrupt),
        ("not a peer at all", *b"GET / HTTP/1.1\r\nHost: zk"),
    ] {
        let mut wire = TestConnection::connect(server.peer_addr.expect("it has a peer")).await;
        wire.send(&bytes).await;
        let reply = wire.read.read_u8().await;
        assert!(reply.is_err(), "{what} got a reply");
    }
    imitate_server_2(&mut server).await;
}

#[tokio::test]
async fn version_14_sends_frames_directly_after_the_hellos() {
    let mut server = server_1().await;
    let versions = Versions {
        oldest: 14,
        newest: 14,
    };
    let mut wire = TestConnection::connect(server.peer_addr.expect("it has a peer")).await;
    wire.send(
        &Hello {
            versions,
            ..hello()
        }
        .encode(),
    )
    .await;
    wire.send(&frame(0, "one")).await;
    server.expect_note("up s2 Election").await;
    server.expect_note("received one").await;
    let mut bytes = [0; HELLO_BYTES];
    let read = wire.read.read_exact(&mut bytes).await;
    read.expect("gets a reply");
    let reply = Hello::decode(&bytes).expect("it is a hello");
    assert_eq!(versions.negotiate(reply.versions), Ok(14));
}

#[tokio::test]
async fn a_connection_without_a_hello_is_closed() {
    let mut server = server_1().await;
    let mut wire = TestConnection::connect(server.peer_addr.expect("it has a peer")).await;
    wire.send(&hello().encode()[..HELLO_BYTES - 1]).await;
    assert!(wire.read.read_u8().await.is_err(), "closed by the timeout");
    imitate_server_2(&mut server).await;
}

#[tokio::test]
async fn idle_connections_do_not_lock_out_a_member() {
    let mut server = Server::with_peers(&[(2, loopback(1))], |_| ()).await;
    let addr = server.peer_addr.expect("it has a peer");
    let mut idle = Vec::new();
    for _ in 0..300 {
        idle.push(TestConnection::connect(addr).await);
    }
    imitate_server_2(&mut server).await;
}

/// Starts server 1 and makes it dial server 2 at this address. Also returns the client that
/// controls server 1.
async fn start_dialling(two: SocketAddr) -> (Server, TestConnection) {
    let mut server = Server::with_peers(&[(2, two)], |config| config.hello_ms_max = 100).await;
    let mut client = server.client(1).await;
    client.send_text("dial 2").await;
    (server, client)
}

#[tokio::test]
async fn a_failed_dial_is_reported_as_link_down() {
    let runtime = TokioRuntime::new();
    let mut fake = runtime.listen(loopback(0)).await.expect("listens");
    let addr = fake.local_addr().expect("has an address");

    // First there is no reply, then a reply from the wrong server.
    let (mut server, mut client) = start_dialling(addr).await;
    let unresponsive = fake.accept().await.expect("is dialled");
    server.expect_note("down").await;
    drop(unresponsive);

    client.send_text("dial 2").await;
    let Accepted {
        mut read,
        mut write,
        ..
    } = fake.accept().await.expect("is dialled");
    let mut bytes = [0; HELLO_BYTES];
    read.read_exact(&mut bytes).await.expect("receives a hello");
    let dialled = Hello::decode(&bytes).expect("it is one");
    let other = Hello {
        from: ServerId(3),
        ..dialled.reply()
    };
    write.write_all(&other.encode()).await.expect("replies");
    server.expect_note("down").await;

    // No process listens at the address.
    drop(fake);
    client.send_text("dial 2").await;
    server.expect_note("down").await;
}

#[tokio::test]
async fn a_link_closed_while_it_is_dialled_is_not_reported() {
    let runtime = TokioRuntime::new();
    let mut fake = runtime.listen(loopback(0)).await.expect("listens");
    let addr = fake.local_addr().expect("has an address");
    let (mut server, mut client) = start_dialling(addr).await;
    let Accepted {
        mut read,
        write: _write,
        ..
    } = fake.accept().await.expect("is dialled");
    client.send_text("hangup").await;
    let mut received = Vec::new();
    read.read_to_end(&mut received).await.expect("is closed");
    assert_eq!(received.len(), HELLO_BYTES);
    sleep_ms(150).await; // past the hello timeout
    server.client(2).await;
}

#[tokio::test]
async fn a_server_that_does_not_read_loses_its_link_only() {
    let limit = |config: &mut HostConfig| config.link_backlog_bytes_max = 1 << 20;
    let mut server = Server::with_peers(&[(2, loopback(1))], limit).await;
    let _not_reading = imitate_server_2(&mut server).await;
    let mut client = server.client(1).await;
    let text = format!("send {}", "x".repeat(500_000));
    let send = async {
        loop {
            client.send_text(&text).await;
            client.expect_echo().await;
        }
    };
    let lost = race(server.expect_note("down s2"), send).await;
    assert_eq!(lost, Either::First(()));
}

#[tokio::test]
async fn a_link_lost_and_closed_in_one_step_is_not_reported() {
    let limit = |config: &mut HostConfig| config.link_backlog_bytes_max = 1 << 20;
    let mut server = Server::with_peers(&[(2, loopback(1))], limit).await;
    let mut not_reading = imitate_server_2(&mut server).await;
    let mut client = server.client(1).await;
    // The third of ten messages exceeds the backlog limit. The state machine asserts that it gets
    // no `LinkDown` afterwards.
    client.send_text("flood-and-hangup").await;
    let mut received = Vec::new();
    let _ = not_reading.read.read_to_end(&mut received).await;
    client.send_text("dial 2").await;
    server.expect_note("down").await;
}
