//! Tests which frames a server holds until it has renewed a lease.

use crate::server::{CLOSE, get, set};
use crate::sessions::cluster_with_default_tick;
use crate::testbed::Cluster;
use bytes::Bytes;
use gamekeeper_core::base::{ConnId, Mono, ServerId, SessionId, Zxid};
use gamekeeper_core::members::Members;
use gamekeeper_core::proto::{ConnectRequest, Request};
use gamekeeper_core::replication::zab::{message::Message, wire};
use gamekeeper_core::server::ServerConfig;
use gamekeeper_core::service::forwarding::LeaderReply;

/// Ticks and session timeouts, in ms.
const TIMINGS: [(u32, u64); 7] = [
    (20, 1_000),
    (500, 1_000),
    (100, 4_000),
    (2_000, 4_000),
    (2_000, 30_000),
    (2_000, 50_000),
    (2_000, 120_000),
];

/// A client of a follower.
struct Client {
    server: ServerId,
    conn: ConnId,
    session: SessionId,
}

impl Client {
    fn connect(c: &mut Cluster, timeout_ms: u64) -> Client {
        let server = c.others(c.leader().expect("a leader"))[0];
        let request = ConnectRequest {
            timeout_ms: timeout_ms as i32,
            ..ConnectRequest::default()
        };
        let (conn, session, _) = c.handshake(server, &request).expect("a session");
        Client {
            server,
            conn,
            session,
        }
    }

    /// Returns true if the response arrives before any time has passed.
    fn ping(&self, c: &mut Cluster) -> bool {
        c.send(self.server, self.conn, -2, &Request::Ping);
        c.run_until_idle();
        c.reply(self.conn).is_some()
    }
}

fn cluster(tick_ms: u32) -> Cluster {
    let mut c = Cluster::configured(3, |config| {
        let me = config.zab.me;
        *config = ServerConfig::new(me, Members::numbered(3, 0), tick_ms, u64::from(me.0) << 32);
        config.service.timeouts.max_ms = 120_000;
    });
    c.run(4_000);
    c
}

#[test]
fn a_punctual_ping_never_waits() {
    for (tick_ms, timeout_ms) in TIMINGS {
        let mut c = cluster(tick_ms);
        let client = Client::connect(&mut c, timeout_ms);
        for _ in 0..4 {
            c.run(timeout_ms / 3 + 300);
            assert!(client.ping(&mut c), "{timeout_ms}");
        }
    }
}

#[test]
fn a_session_outlasts_its_clients_trust_in_the_last_frame() {
    for (tick_ms, timeout_ms) in TIMINGS {
        let mut c = cluster(tick_ms);
        let leader = c.leader().expect("a leader");
        let client = Client::connect(&mut c, timeout_ms);
        c.run(timeout_ms / 3);
        c.mute(client.server);
        let mut received_at = Mono(0);
        while c
            .server(leader)
            .database()
            .sessions()
            .contains(client.session)
        {
            if client.ping(&mut c) {
                received_at = c.now().mono;
            }
            c.run(20);
        }
        let silent_ms = c.now().mono.ms_since(received_at);
        let expiry_ms_max = timeout_ms * 2 / 3 + 2_400 + u64::from(tick_ms);
        assert!(
            (timeout_ms * 2 / 3..expiry_ms_max).contains(&silent_ms),
            "{timeout_ms}: {silent_ms}"
        );
    }
}

/// Removes the field that a leader without a margin does not send.
fn omit_margin(message: Bytes) -> Bytes {
    match wire::decode(&message) {
        Ok(Message::App(reply))
            if matches!(LeaderReply::decode(&reply), Ok(LeaderReply::Begun { .. })) =>
        {
            wire::encode(&Message::App(reply.slice(..reply.len() - 1)))
        }
        _ => message,
    }
}

#[test]
fn a_lease_has_no_margin_under_a_leader_that_grants_none() {
    let (mut c, leader) = cluster_with_default_tick();
    c.rewrite = omit_margin;
    c.crash(leader);
    c.run(2_000);
    c.boot(leader);
    c.run(2_000);
    let client = Client::connect(&mut c, 30_000);
    c.run(10_000);
    assert!(!client.ping(&mut c));
    c.run(400);
    assert!(c.reply(client.conn).is_some());
}

#[test]
fn the_grant_follows_the_fields_that_earlier_releases_read() {
    let begun = LeaderReply::Begun {
        last_proposed: Zxid(1),
        led_at: Mono(2),
        has_margin: true,
    };
    assert_eq!(
        begun.encode()[..],
        *b"\x0a\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\x01"
    );
}

#[test]
fn a_late_ping_waits_until_an_election_is_over() {
    let (mut c, leader) = cluster_with_default_tick();
    let other = c.others(leader)[1];
    let client = Client::connect(&mut c, 30_000);
    c.run(11_500);
    c.pause_disk(other);
    c.crash(leader);
    c.run(300);
    assert!(!client.ping(&mut c));
    c.resume_disk(other);
    c.run(1_000);
    assert!(c.reply(client.conn).is_some());
}

#[test]
fn a_silent_client_is_notified_and_still_expires() {
    let (mut c, leader) = cluster_with_default_tick();
    let client = Client::connect(&mut c, 30_000);
    c.expect_ok(client.server, client.conn, 1, &get("/", true));
    c.run(20_000);
    let (writer, ..) = c.connect(leader);
    c.expect_ok(leader, writer, 1, &set("/", "x"));
    assert_eq!(c.reply(client.conn).expect("a notification").0.xid, -1);
    c.run(13_500);
    assert!(
        !c.server(leader)
            .database()
            .sessions()
            .contains(client.session)
    );
}

#[test]
fn a_server_that_was_paused_does_not_mistake_its_client_for_a_silent_one() {
    let (mut c, leader) = cluster_with_default_tick();
    let client = Client::connect(&mut c, 30_000);
    c.expect_ok(client.server, client.conn, 1, &get("/", true));
    c.run(10_500);
    c.pause(client.server);
    let (writer, ..) = c.connect(leader);
    c.expect_ok(leader, writer, 1, &set("/", "x"));
    c.run(700);
    c.resume(client.server);
    c.run_until_idle();
    assert!(c.reply(client.conn).is_none());
    c.run(600);
    assert!(c.reply(client.conn).is_some());
}

#[test]
fn a_slow_response_to_a_silent_client_waits_for_one_renewal() {
    let (mut c, leader) = cluster_with_default_tick();
    let client = Client::connect(&mut c, 6_000);
    let others = c.others(leader);
    others.iter().for_each(|id| c.pause_disk(*id));
    c.send(client.server, client.conn, 1, &set("/", "x"));
    c.run(3_500);
    others.iter().for_each(|id| c.resume_disk(*id));
    c.run_until_idle();
    assert!(c.reply(client.conn).is_none());
    c.run(400);
    assert!(c.reply(client.conn).is_some());
}

#[test]
fn a_late_close_gets_its_response() {
    let (mut c, _) = cluster_with_default_tick();
    let client = Client::connect(&mut c, 30_000);
    c.run(20_000);
    c.expect_ok(client.server, client.conn, 1, &CLOSE);
}
