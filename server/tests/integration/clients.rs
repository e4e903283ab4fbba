//! Client connections, on tokio and the loopback interface.

use crate::common::{ScriptedMachine, Server, TempDir, TestConnection, config, framed, sleep_ms};
use gamekeeper_core::base::DiskOp;
use gamekeeper_core::base::limits::FRAME_BYTES_MAX;
use gamekeeper_core::server::Output;
use gamekeeper_runtime::{Either, Runtime, race};
use gamekeeper_server::{HostConfig, serve};
use gamekeeper_tokio::TokioRuntime;
use std::future::pending;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

#[tokio::test]
async fn pipelined_frames_are_echoed_in_order() {
    for drain_max in [1, 4, 256] {
        let mut server = Server::with(|config| {
            config.drain_max = drain_max;
            config.peer_addr = None;
        })
        .await;
        assert_eq!(
            server.peer_addr, None,
            "a standalone server has no quorum port"
        );
        let mut client = server.client(1).await;
        let bytes: Vec<u8> = (0..1000)
            .flat_map(|i| framed(&format!("echo {i}")))
            .collect();
        client.send(&bytes).await;
        for i in 0..1000 {
            client.expect_text(&format!("echo {i}")).await;
        }
        drop(client);
        server.expect_note("closed 1").await;
    }
}

#[tokio::test]
async fn frames_are_reassembled_from_any_fragmentation() {
    let mut server = Server::with(|_| ()).await;
    let mut client = server.client(1).await;
    for byte in framed("echo byte by byte") {
        client.send(&[byte]).await;
    }
    client.expect_text("echo byte by byte").await;
    let longest = format!("echo {}", "x".repeat(FRAME_BYTES_MAX - 5));
    client.send_text(&longest).await;
    client.expect_text(&longest).await;
}

#[tokio::test]
async fn bad_length_closes_that_client_and_no_other() {
    let mut server = Server::with(|_| ()).await;
    let mut other = server.client(1).await;
    let bad = [
        0,
        -1,
        i32::MIN,
        FRAME_BYTES_MAX as i32 + 1,
        i32::from_be_bytes(*b"ruok"),
    ];
    for (length, n) in bad.into_iter().zip(2..) {
        let mut client = server.client(n).await;
        let mut bytes = framed("echo before");
        bytes.extend(length.to_be_bytes());
        client.send(&bytes).await;
        client.expect_text("echo before").await;
        client.expect_closed().await;
        server.expect_note(&format!("closed {n}")).await;
    }
    other.expect_echo().await;
}

#[tokio::test]
async fn frames_after_a_close_are_dropped() {
    let mut server = Server::with(|_| ()).await;
    let mut client = server.client(1).await;
    let commands = ["echo 1", "close", "echo 2", "halt late"];
    client.send(&commands.map(framed).concat()).await;
    client.expect_text("echo 1").await;
    client.expect_text("bye").await;
    client.expect_closed().await;
    // The state machine closed the connection itself, so it is not notified. The next note is about
    // the next client.
    server.client(2).await;
}

#[tokio::test]
async fn pause_stops_frames_and_applies_backpressure_to_the_client() {
    let mut server = Server::with(|_| ()).await;
    let mut paused = server.client(1).await;
    let mut other = server.client(2).await;
    let mut bytes = framed("pause");
    bytes.extend(framed("echo held in the same read"));
    paused.send(&bytes).await;

    // From here on the state machine asserts that it receives no frame from this client.
    let ignored = framed(&format!("ignore {}", "x".repeat(10_000)));
    let mut buffered = 0;
    while buffered < 1000 << 20 {
        match race(paused.write.write_all(&ignored), sleep_ms(200)).await {
            Either::First(sent) => sent.expect("sends"),
            Either::Second(()) => break,
        }
        buffered += ignored.len();
    }
    assert!(buffered < 1000 << 20, "the client never saw backpressure");
    other.send_text("ignored").await;
    other.expect_text("0").await;

    other.send_text("resume 1").await;
    paused.expect_text("echo held in the same read").await;
    other.send_text("ignored").await;
    assert_ne!(
        other.receive().await.as_deref(),
        Some("0"),
        "frames are handled again"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_client_does_not_starve_another() {
    let mut server = Server::with(|_| ()).await;
    let mut busy = server.client(1).await;
    let mut other = server.client(2).await;
    busy.send(&framed("work").repeat(500)).await;
    busy.send_text("echo done").await;
    while work_done(&mut other).await == 0 {}
    assert!(work_done(&mut other).await < 400, "the client was starved");
    busy.expect_text("echo done").await;
}

async fn work_done(other: &mut TestConnection) -> usize {
    other.send_text("worked").await;
    let worked = other.receive().await.expect("a response");
    worked.parse().expect("a number")
}

#[tokio::test]
async fn client_that_does_not_read_is_closed() {
    let mut server = Server::with(|config| config.client_backlog_bytes_max = 64 << 10).await;
    let mut slow = server.client(1).await;
    let mut other = server.client(2).await;
    let flood = async {
        while slow.write.write_all(&framed("events 200")).await.is_ok() {
            sleep_ms(1).await;
        }
    };
    race(server.expect_note("exceeded response_memory"), flood).await;
    server.expect_note("closed 1").await;
    other.expect_echo().await;
}

#[tokio::test]
async fn only_pings_overtake_the_requests_of_a_paused_client() {
    let mut server = Server::with(|_| ()).await;
    let mut client = server.client(1).await;
    let mut other = server.client(2).await;
    client.expect_echo().await;
    // A ping does not overtake an invalid request, such as `echo 1`.
    let ping = "xid.\0\0\0\x0b";
    let read = "xid.\0\0\0\x04";
    client
        .send(&["pause", read, ping, "echo 1", ping].map(framed).concat())
        .await;
    client.expect_text("pong").await;
    other.send_text("resume 1").await;
    for text in [read, "echo 1", ping] {
        client.expect_text(text).await;
    }
    client.expect_echo().await;
}

#[tokio::test]
async fn a_long_reply_does_not_close_the_client() {
    let mut server = Server::with(|config| config.client_backlog_bytes_max = 1000).await;
    let mut client = server.client(1).await;
    client.send_text("flood 5000000").await;
    client.expect_length(5_000_000).await;
}

#[tokio::test]
async fn replies_before_a_close_arrive_at_a_slow_reader() {
    let mut server = Server::with(|_| ()).await;
    let mut client = server.client(1).await;
    client.send_text("flood 8000000").await;
    client.send_text("close").await;
    sleep_ms(50).await;
    client.expect_length(8_000_000).await;
    client.expect_text("bye").await;
    client.expect_closed().await;
}

#[tokio::test]
async fn a_request_after_a_close_does_not_discard_the_replies() {
    let mut server = Server::with(|config| config.half_closed_ms_max = 3_600_000).await;
    let mut client = server.client(1).await;
    client.send_text("flood 1000000").await;
    client.send_text("close").await;
    sleep_ms(50).await;
    client.send_text("echo late").await;
    sleep_ms(50).await;
    client.expect_length(1_000_000).await;
    client.expect_text("bye").await;
    client.expect_closed().await;
}

#[tokio::test]
async fn clients_over_the_limit_are_closed() {
    let mut server = Server::with(|config| config.clients_max = 2).await;
    let first = server.client(1).await;
    let mut second = server.client(2).await;
    let mut third = TestConnection::connect(server.client_addr).await;
    third.expect_closed().await;
    second.expect_echo().await;
    drop(first);
    server.expect_note("closed 1").await;
}

#[tokio::test]
async fn all_responses_to_many_large_reads_arrive() {
    let mut server = Server::with(|config| config.client_backlog_bytes_max = 4 << 20).await;
    let mut client = server.client(1).await;
    let requests: Vec<u8> = (0..40).flat_map(|_| framed("flood 900000")).collect();
    client.send(&requests).await;
    for _ in 0..40 {
        client.expect_length(900_000).await;
    }
}

#[tokio::test]
async fn disk_completions_and_timers_are_delivered() {
    let mut server = Server::with(|_| ()).await;
    let mut client = server.client(1).await;
    client.send_text("store me").await;
    client.expect_text("me").await;
    client.send_text("alarm 20").await;
    client.expect_text("rang").await;
    client.send_text("alarm 0").await;
    client.expect_text("rang").await;
}

#[tokio::test]
async fn a_halted_server_can_be_started_again() {
    let dir = TempDir::new();
    let mut config = config(1, &dir);
    config.half_closed_ms_max = 3_600_000;
    let mut server = Server::start(config.clone()).await;
    let mut client = server.client(1).await;
    let mut idle = server.client(2).await;
    let commands = ["echo last", "halt the disk is gone", "echo no"];
    client.send(&commands.map(framed).concat()).await;
    client.expect_text("echo last").await;
    client.expect_closed().await;
    idle.expect_closed().await;
    config.client_addr = server.client_addr;
    config.peer_addr = server.peer_addr;
    let halted = (&mut server.end).await.expect("no panic").expect("it ran");
    assert_eq!(halted.reason.as_deref(), Some("the disk is gone"));
    assert!(server.rest_of_notes().await.is_empty());

    let mut again = Server::start(config).await;
    let mut client = again.client(1).await;
    client.expect_echo().await;
}

#[tokio::test]
async fn a_dropped_server_closes_its_sockets() {
    let mut server = Server::with(|_| ()).await;
    let mut client = server.client(1).await;
    server.end.abort();
    client.expect_closed().await;
    let runtime = TokioRuntime::new();
    while runtime.connect(server.client_addr).await.is_ok() {
        sleep_ms(1).await;
    }
}

#[tokio::test]
async fn crash_between_two_outputs_executes_only_the_first() {
    let dir = TempDir::new();
    let at_sync = |output: &Output| match output {
        Output::Disk(request) => matches!(request.op, DiskOp::Sync { .. }),
        _ => false,
    };
    let runtime = TokioRuntime::new();
    let mut server = Server::start_on(runtime, config(1, &dir), &[], Some(at_sync)).await;
    let mut client = server.client(1).await;
    let commands = ["echo before", "store it", "echo after"];
    client.send(&commands.map(framed).concat()).await;
    client.expect_text("echo before").await;
    // The server neither replies nor closes the connection, like a crashed host.
    let received = race(client.receive(), sleep_ms(100)).await;
    assert_eq!(received, Either::Second(()));
    assert!(!server.end.is_finished());
    server.end.abort();
    client.expect_closed().await;
    let stored = std::fs::read_to_string(format!("{}/stored", dir.dir()));
    assert_eq!(stored.expect("written before"), "it");
}

async fn start_error(config: HostConfig) -> String {
    let machine = ScriptedMachine::default();
    let result = serve(TokioRuntime::new(), config, machine, (), pending()).await;
    result.expect_err("the server must not start").to_string()
}

#[tokio::test]
async fn an_address_or_directory_in_use_is_an_error() {
    let dir = TempDir::new();
    let other = TempDir::new();
    let server = Server::start(config(1, &dir)).await;
    let mut in_use = config(2, &dir);
    in_use.lock_ms_max = 100;
    let error = start_error(in_use).await;
    assert!(error.contains("in use by another server"), "{error}");
    let mut taken = config(2, &other);
    taken.client_addr = server.client_addr;
    let error = start_error(taken).await;
    assert!(error.contains("cannot listen on 127.0.0.1:"), "{error}");
}

#[tokio::test]
async fn the_server_waits_for_the_lock_of_its_directory() {
    let dir = TempDir::new();
    let killed = Server::start(config(1, &dir)).await;
    let next = tokio::spawn(Server::start(config(1, &dir)));
    sleep_ms(100).await;
    assert!(!next.is_finished());
    killed.end.abort();
    next.await.expect("it starts").client(1).await;
}

#[tokio::test]
async fn connections_per_address_are_limited() {
    let mut server = Server::with(|config| config.clients_per_addr_max = 2).await;
    let first = server.client(1).await;
    let _second = server.client(2).await;
    let mut third = TestConnection::connect(server.client_addr).await;
    third.expect_closed().await;
    drop(first);
    server.expect_note("closed 1").await;
    server.client(4).await;
}

#[tokio::test]
async fn sockets_that_await_their_close_have_a_limit_of_their_own() {
    let mut server = Server::with(|config| {
        config.clients_per_addr_max = 2;
        config.half_closed_ms_max = 3_600_000;
    })
    .await;
    let mut unclosed = Vec::new();
    for conn in 1..=4 {
        let mut client = server.client(conn).await;
        client.send_text("close").await;
        client.expect_text("bye").await;
        client.expect_closed().await;
        unclosed.push(client);
    }
    let mut fifth = TestConnection::connect(server.client_addr).await;
    fifth.expect_closed().await;
}

#[tokio::test]
async fn half_closed_client_keeps_its_slot_until_it_has_read_all_responses() {
    let mut server = Server::with(|config| {
        config.clients_per_addr_max = 2;
        config.linger_ms_max = 3_600_000;
    })
    .await;
    let mut first = server.client(1).await;
    let _second = server.client(2).await;
    first.send_text("flood 64000000").await;
    first.write.shutdown().await.expect("stops sending");
    server.expect_note("closed 1").await;
    let third = || TestConnection::connect(server.client_addr);
    third().await.expect_closed().await;
    first.expect_length(64_000_000).await;
    first.expect_closed().await;
    let mut fourth = third().await;
    fourth.send_text("echo let in").await;
    while fourth.receive().await.is_none() {
        fourth = third().await;
        fourth.send_text("echo let in").await;
    }
}

/// Connects from another loopback address.
async fn connect_from(addr: [u8; 4], to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("opens");
    socket.bind((addr, 0).into()).expect("has the address");
    socket.connect(to).await.expect("connects")
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
#[tokio::test]
async fn large_responses_wait_until_their_address_has_read_earlier_ones() {
    let mut server = Server::with(|_| ()).await;
    let mut first = server.client(1).await;
    let mut second = server.client(2).await;
    let mut other = connect_from([127, 0, 0, 2], server.client_addr).await;
    server.expect_note("opened 3 127.0.0.2").await;
    first.send_text("long 30000000").await;
    server.expect_note("granted 1").await;
    second.send_text("long 30000000").await;
    // Small responses are not delayed.
    second.expect_echo().await;
    other.write_all(&framed("long 1000")).await.expect("sends");
    server.expect_note("granted 3").await;
    first.receive().await.expect("reads");
    server.expect_note("granted 2").await;
    second.expect_length(30_000_000).await;
}

#[tokio::test]
async fn an_aborted_connection_releases_its_memory_before_the_client_closes() {
    let mut server = Server::with(|config| {
        config.client_backlog_bytes_max = 32 << 20;
        config.half_closed_ms_max = 3_600_000;
    })
    .await;
    let mut aborted = server.client(1).await;
    let mut other = server.client(2).await;
    aborted.send_text("events 400").await;
    server.expect_note("exceeded response_memory").await;
    server.expect_note("closed 1").await;
    other.send_text("long 50000000").await;
    server.expect_note("granted 2").await;
}

#[tokio::test]
async fn read_progress_of_a_slow_client_is_reported() {
    let mut server = Server::with(|_| ()).await;
    let mut client = server.client(1).await;
    client.send_text("flood 30000000").await;
    client.send_text("echo waits").await;
    let length = client.read.read_i32().await.expect("gets a response");
    let mut part = vec![0; length as usize / 2];
    client.read.read_exact(&mut part).await.expect("reads");
    server.expect_note("reads 1").await;
}

#[tokio::test]
async fn bytes_behind_blocked_requests_are_reported() {
    let blockers: [&[&str]; 3] = [&["flood 30000000"], &["gate", "flood 2000000"], &["pause"]];
    for commands in blockers {
        // The smaller limit puts all but the first blocked request into the spill.
        for read_ahead_bytes in [1, 1 << 20] {
            let mut server =
                Server::with(|config| config.read_ahead_bytes = read_ahead_bytes).await;
            let mut blocked = server.client(1).await;
            let mut other = server.client(2).await;
            for command in commands {
                blocked.send_text(command).await;
            }
            let mut arrivals = 0;
            while arrivals < 10 {
                blocked.send_text("echo waits").await;
                sleep_ms(10).await;
                other.send_text("arrivals").await;
                let response = other.receive().await.expect("a response");
                arrivals = response.parse::<usize>().expect("a number");
            }
        }
    }
}

#[tokio::test]
async fn server_stops_on_request() {
    let dir = TempDir::new();
    let machine = ScriptedMachine::default();
    let stop = std::future::ready(());
    let server = serve(TokioRuntime::new(), config(1, &dir), machine, (), stop);
    assert_eq!(server.await.expect("it opens").reason, None);
}

#[tokio::test]
async fn gated_frames_are_sent_after_a_release_and_discarded_by_a_close() {
    let mut server = Server::with(|_| ()).await;
    for (number, is_half_close) in [(1, false), (2, true)] {
        let mut client = server.client(number).await;
        for command in ["gate", "echo kept", "release"] {
            client.send_text(command).await;
        }
        client.expect_text("echo kept").await;
        client.send_text("gate").await;
        client.send_text("echo discarded").await;
        if is_half_close {
            client.write.shutdown().await.expect("stops sending");
        } else {
            client.send_text("close").await;
        }
        assert_eq!(client.receive().await, None);
    }
}
