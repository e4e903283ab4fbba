//! Links between two servers, and between a server and a test that imitates one.

use crate::common::{Server, TempDir, TestConnection, config, loopback};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::limits::PEER_FRAME_BYTES_MAX;
use gamekeeper_core::replication::zab::LinkKind;
use gamekeeper_runtime::{Either, Listener, Runtime, race};
use gamekeeper_server::hello::{HELLO_BYTES, Hello};
use gamekeeper_server::wire::put_peer_frame;
use gamekeeper_tokio::TokioRuntime;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

async fn pass_ms(ms: u64) {
    let runtime = TokioRuntime::new();
    runtime.sleep_until(runtime.now().mono.plus_ms(ms)).await;
}

/// The hello of server 2 when it dials server 1.
fn hello() -> Hello {
    Hello {
        dialled: true,
        from: ServerId(2),
        to: ServerId(1),
        kind: LinkKind::Election,
    }
}

fn frame(sequence: u64, said: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_peer_frame(&mut bytes, sequence, said.as_bytes());
    bytes
}

/// Server 1 with a server 2 in its configuration that does not run.
async fn server_1(dir: &TempDir) -> Server {
    let mut config = config(1, dir);
    config.hello_ms_max = 100;
    Server::start_with_peers(config, &[(2, loopback(1))]).await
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
    server.notes("up s2 Election").await;
    wire
}

#[tokio::test]
async fn two_servers_exchange_messages_and_detect_a_crash() {
    let (place_one, place_two) = (TempDir::new(), TempDir::new());
    let mut one = server_1(&place_one).await;
    let mut two = Server::start_with_peers(
        config(2, &place_two),
        &[(1, one.peer_addr.expect("it has a peer"))],
    )
    .await;
    let mut at_one = one.client(1).await;
    let mut at_two = two.client(1).await;
    at_two.send_text("dial 1").await;
    two.notes("up s1 Learner").await;
    one.notes("up s2 Learner").await;
    for i in 0..100 {
        at_two.send_text(&format!("send from two {i}")).await;
        at_one.send_text(&format!("send from one {i}")).await;
    }
    for i in 0..100 {
        one.notes(&format!("received from two {i}")).await;
        two.notes(&format!("received from one {i}")).await;
    }
    two.end.abort();
    one.notes("down s2").await;
    at_two.is_over().await;
}

#[tokio::test]
async fn messages_before_a_close_arrive() {
    let (place_one, place_two) = (TempDir::new(), TempDir::new());
    let mut one = server_1(&place_one).await;
    let peers = [(1, one.peer_addr.expect("it has a peer"))];
    let mut two = Server::start_with_peers(config(2, &place_two), &peers).await;
    let mut at_two = two.client(1).await;
    for _ in 0..3 {
        at_two.send_text("dial 1").await;
        two.notes("up s1 Learner").await;
        one.notes("up s2 Learner").await;
        at_two
            .send_text(&format!("send {}", "x".repeat(900_000)))
            .await;
        at_two.send_text("send goodbye").await;
        at_two.send_text("hangup").await;
        one.notes("received 900000 bytes").await;
        one.notes("received goodbye").await;
        one.notes("down s2").await;
    }
    // The side that closed the link is not notified.
    two.client(2).await;
}

#[tokio::test]
async fn corrupt_stream_closes_the_link() {
    let dir = TempDir::new();
    let mut server = server_1(&dir).await;
    let mut changed = frame(1, "two");
    changed[9] ^= 0x20;
    let too_long = (PEER_FRAME_BYTES_MAX as u32 + 1).to_be_bytes();
    let corruptions = [
        ("a changed byte", changed),
        ("a frame repeated", frame(0, "one")),
        ("a frame lost", frame(2, "three")),
        ("a length out of bounds", [&too_long[..], &[0; 4]].concat()),
    ];
    for (what, corruption) in corruptions {
        let mut wire = imitate_server_2(&mut server).await;
        let bytes = [frame(0, "one"), corruption, frame(2, "three")].concat();
        wire.send(&bytes).await;
        server.notes("received one").await;
        server.notes("down s2").await;
        let closed = wire.read.read_u8().await;
        assert!(closed.is_err(), "after {what}");
    }
}

#[tokio::test]
async fn an_incomplete_frame_is_dropped() {
    let dir = TempDir::new();
    let mut server = server_1(&dir).await;
    let mut wire = imitate_server_2(&mut server).await;
    let bytes = [frame(0, "one"), frame(1, "two")].concat();
    wire.send(&bytes[..bytes.len() - 1]).await;
    drop(wire);
    server.notes("received one").await;
    server.notes("down s2").await;
}

#[tokio::test]
async fn largest_and_empty_messages_are_delivered() {
    let dir = TempDir::new();
    let mut server = server_1(&dir).await;
    let mut wire = imitate_server_2(&mut server).await;
    wire.send(&frame(0, "")).await;
    server.notes("received ").await;
    wire.send(&frame(1, &"x".repeat(PEER_FRAME_BYTES_MAX)))
        .await;
    server
        .notes(&format!("received {PEER_FRAME_BYTES_MAX} bytes"))
        .await;
}

#[tokio::test]
async fn invalid_hello_is_closed_without_a_reply() {
    let dir = TempDir::new();
    let mut server = server_1(&dir).await;
    let mut next_version = hello().encode();
    next_version[5] += 1;
    let mut corrupt = hello().encode();
    corrupt[23] ^= 1;
    let (me, stranger) = (ServerId(1), ServerId(3));
    for (what, bytes) in [
        (
            "another addressee",
            Hello {
                to: stranger,
                ..hello()
            }
            .encode(),
        ),
        (
            "itself",
            Hello {
                from: me,
                ..hello()
            }
            .encode(),
        ),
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
async fn a_connection_without_a_hello_is_closed() {
    let dir = TempDir::new();
    let mut server = server_1(&dir).await;
    let mut wire = TestConnection::connect(server.peer_addr.expect("it has a peer")).await;
    wire.send(&hello().encode()[..HELLO_BYTES - 1]).await;
    assert!(wire.read.read_u8().await.is_err(), "closed by the timeout");
    imitate_server_2(&mut server).await;
}

#[tokio::test]
async fn idle_connections_do_not_lock_out_a_member() {
    let dir = TempDir::new();
    let mut server = Server::start_with_peers(config(1, &dir), &[(2, loopback(1))]).await;
    let addr = server.peer_addr.expect("it has a peer");
    let mut idle = Vec::new();
    for _ in 0..300 {
        idle.push(TestConnection::connect(addr).await);
    }
    imitate_server_2(&mut server).await;
}

/// Server 1, a client of it, and an arbitrary listener as server 2.
async fn dials(dir: &TempDir, two: SocketAddr) -> (Server, TestConnection) {
    let mut config = config(1, dir);
    config.hello_ms_max = 100;
    let mut server = Server::start_with_peers(config, &[(2, two)]).await;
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
    let dir = TempDir::new();
    let (mut server, mut client) = dials(&dir, addr).await;
    let mute = fake.accept().await.expect("is dialled");
    server.notes("down").await;
    drop(mute);

    client.send_text("dial 2").await;
    let (mut read, mut write, _) = fake.accept().await.expect("is dialled");
    let mut bytes = [0; HELLO_BYTES];
    read.read_exact(&mut bytes).await.expect("receives a hello");
    let dialled = Hello::decode(&bytes).expect("it is one");
    let other = Hello {
        from: ServerId(3),
        ..dialled.reply()
    };
    write.write_all(&other.encode()).await.expect("replies");
    server.notes("down").await;

    // No process listens at the address.
    drop(fake);
    client.send_text("dial 2").await;
    server.notes("down").await;
}

#[tokio::test]
async fn a_link_closed_while_it_is_dialled_is_not_reported() {
    let runtime = TokioRuntime::new();
    let mut fake = runtime.listen(loopback(0)).await.expect("listens");
    let dir = TempDir::new();
    let addr = fake.local_addr().expect("has an address");
    let (mut server, mut client) = dials(&dir, addr).await;
    let (mut read, _write, _) = fake.accept().await.expect("is dialled");
    client.send_text("hangup").await;
    let mut received = Vec::new();
    read.read_to_end(&mut received).await.expect("is closed");
    assert_eq!(received.len(), HELLO_BYTES);
    pass_ms(150).await; // past the hello timeout
    server.client(2).await;
}

#[tokio::test]
async fn a_server_that_does_not_read_loses_its_link_only() {
    let dir = TempDir::new();
    let mut config = config(1, &dir);
    config.link_backlog_bytes_max = 1 << 20;
    let mut server = Server::start_with_peers(config, &[(2, loopback(1))]).await;
    let _deaf = imitate_server_2(&mut server).await;
    let mut client = server.client(1).await;
    let text = format!("send {}", "x".repeat(500_000));
    let talk = async {
        loop {
            client.send_text(&text).await;
            client.send_text("echo and you?").await;
            client.expect_text("echo and you?").await;
        }
    };
    let lost = race(server.notes("down s2"), talk).await;
    assert_eq!(lost, Either::First(()));
}

#[tokio::test]
async fn a_link_lost_and_closed_in_one_step_is_not_reported() {
    let dir = TempDir::new();
    let mut config = config(1, &dir);
    config.link_backlog_bytes_max = 1 << 20;
    let mut server = Server::start_with_peers(config, &[(2, loopback(1))]).await;
    let mut deaf = imitate_server_2(&mut server).await;
    let mut client = server.client(1).await;
    // The third of ten messages exceeds the backlog limit. The state machine asserts that it gets
    // no `LinkDown` afterwards.
    client.send_text("shout-and-hangup").await;
    let mut received = Vec::new();
    let _ = deaf.read.read_to_end(&mut received).await;
    client.send_text("dial 2").await;
    server.notes("down").await;
}
