//! Tests that password guesses are throttled per address, without delaying other clients.

use crate::server::ONE;
use crate::testbed::{Cluster, reattach};
use bytes::Bytes;
use gamekeeper_core::base::event::Notice;
use gamekeeper_core::base::limits::CREDENTIAL_BYTES_MAX;
use gamekeeper_core::base::{ConnId, Event};
use gamekeeper_core::proto::{AuthPacket, ErrorCode, OpCode, Request};
use gamekeeper_core::service::auth::digest_id;
use gamekeeper_core::service::clients::throttle::{BURST_MS, FAILURE_MS, FORGET_MS, NEW_USER_MS};
use std::collections::BTreeSet;

/// The number of failed authentication attempts that an address can make before it is throttled.
const BURST: u64 = BURST_MS / FAILURE_MS + 1;

fn server() -> Cluster {
    Cluster::configured(1, |config| {
        let accounts = &mut config.service.accounts;
        accounts.super_digest = Some(digest_id(b"super:right"));
        accounts.passwords.insert("bob".into(), "right".into());
    })
}

/// Presents a credential on a new connection.
fn present(c: &mut Cluster, credential: &str) -> ConnId {
    let (conn, _, _) = c.connect(ONE);
    let packet = AuthPacket {
        scheme: Some("digest".into()),
        auth: Some(credential.to_owned().into()),
    };
    c.send(ONE, conn, -4, &Request::Auth(packet));
    c.run_until_idle();
    conn
}

fn is_prompt(c: &mut Cluster, credential: &str) -> bool {
    let conn = present(c, credential);
    c.reply(conn).is_some()
}

/// Returns the server's count of authentication failures, and asserts that each one was logged.
fn failures(c: &Cluster) -> u64 {
    let is_failure = |(_, event): &&_| matches!(event, Event::Notice(Notice::AuthFailed { .. }));
    let counted = c.server(ONE).clients().traffic().auth_failures;
    assert_eq!(c.events.iter().filter(is_failure).count() as u64, counted);
    counted
}

#[test]
fn all_password_guessing_is_throttled_across_connections_and_an_ipv6_prefix() {
    let guesses: [fn(&mut Cluster, u16); 5] = [
        |c, n| _ = present(c, &format!("super:{n}")),
        |c, n| _ = present(c, &format!("ann:{n}")),
        |c, _| _ = guess_sasl(c, "bob"),
        |c, n| _ = guess_sasl(c, &format!("user{n}")),
        |c, _| {
            let (_, session, _) = c.connect(ONE);
            let wrong = reattach(session, Bytes::from_static(&[1; 16]));
            assert!(c.handshake(ONE, &wrong).is_none());
        },
    ];
    for guess in guesses {
        let mut c = server();
        for n in 0..60 {
            c.client_ip = [0x2001, 0xdb8, 0, 0, 0, 0, 0, n].into();
            guess(&mut c, n);
        }
        let burst = failures(&c);
        assert!((BURST - 1..=BURST).contains(&burst), "{burst}");
        c.run(10 * FAILURE_MS);
        assert_eq!(failures(&c), burst + 10);
        assert!(c.server(ONE).clients().traffic().auth_throttled >= 60 - BURST - 1);
    }
}

#[test]
fn the_right_password_waits_like_a_wrong_one_and_is_then_accepted() {
    let mut c = server();
    assert!(is_prompt(&mut c, "super:right"));
    let guesses: Vec<_> = (0..50)
        .map(|n| present(&mut c, &format!("super:{n}")))
        .collect();
    let conn = present(&mut c, "super:right");
    assert!(c.reply(conn).is_none());
    for guess in guesses {
        c.hang_up(ONE, guess);
    }
    c.run(FAILURE_MS);
    assert_eq!(c.reply(conn).expect("a response").0.err, 0);
    c.expect_ok(ONE, conn, 1, &Request::exists("/", false));
    assert!(
        c.server(ONE)
            .clients()
            .conns()
            .all(|conn| !conn.is_paused())
    );
}

#[test]
fn password_guessing_does_not_delay_other_clients() {
    let mut c = server();
    assert!((0..1000).all(|n| is_prompt(&mut c, &format!("app{}:p", n % 100))));
    assert_eq!(failures(&c), 0);
    assert!(!(0..50).all(|n| is_prompt(&mut c, &format!("super:{n}"))));
    assert!(is_prompt(&mut c, "app1:p"), "another user at that address");
    let (_, session, password) = c.connect(ONE);
    assert!(c.handshake(ONE, &reattach(session, password)).is_some());
    assert!(!is_prompt(&mut c, "app1:guess"));
    assert!(!is_prompt(&mut c, "app1:p"), "it would confirm a guess");
    c.client_ip = [10, 0, 0, 10].into();
    assert!(is_prompt(&mut c, "super:right"));
}

/// Requests a DIGEST-MD5 challenge on a new connection.
fn begin_sasl(c: &mut Cluster) -> (ConnId, Bytes) {
    let (conn, _, _) = c.connect(ONE);
    c.send_raw(ONE, conn, 1, OpCode::Sasl.to_wire(), b"\0\0\0\0");
    c.run_until_idle();
    (conn, c.reply(conn).expect("a challenge").1)
}

/// A repeated challenge would let an eavesdropper replay the response.
#[test]
fn no_sasl_challenge_is_repeated_by_any_server() {
    let mut challenges = BTreeSet::new();
    for secret in [1, 2] {
        let mut c = Cluster::configured(1, |config| {
            let accounts = &mut config.service.accounts;
            accounts.secret = secret;
            accounts.passwords.insert("bob".into(), "right".into());
        });
        for _ in 0..2 {
            assert!(challenges.insert(begin_sasl(&mut c).1.to_vec()));
        }
    }
}

/// Sends a wrong DIGEST-MD5 response on a new connection.
fn guess_sasl(c: &mut Cluster, user: &str) -> ConnId {
    let (conn, _) = begin_sasl(c);
    let token = format!("username={user}");
    let body = [&(token.len() as u32).to_be_bytes(), token.as_bytes()].concat();
    c.send_raw(ONE, conn, 2, OpCode::Sasl.to_wire(), &body);
    c.run_until_idle();
    conn
}

#[test]
fn an_outdated_password_delays_another_user_by_a_few_attempts() {
    for neighbour in ["bob", "unknown"] {
        let mut c = server();
        for _ in 0..BURST + 50 {
            guess_sasl(&mut c, "outdated");
        }
        let conn = guess_sasl(&mut c, neighbour);
        c.run(FAILURE_MS);
        assert!(c.reply(conn).is_none());
        c.run(3 * FAILURE_MS);
        assert!(c.reply(conn).is_some());
    }
}

#[test]
fn one_password_cannot_be_tried_on_any_number_of_users() {
    let mut c = server();
    let prompt = (0..1000).take_while(|n| is_prompt(&mut c, &format!("user{n}:p")));
    assert_eq!(prompt.count() as u64, BURST_MS / NEW_USER_MS + 1);
}

#[test]
fn throttle_state_of_an_address_expires_only_after_it_disconnects() {
    let mut c = server();
    let first = present(&mut c, "ann:1");
    c.run(3 * FORGET_MS);
    let second = present(&mut c, "ann:2");
    assert_eq!(failures(&c), 1);
    c.hang_up(ONE, first);
    c.hang_up(ONE, second);
    c.run(3 * FORGET_MS);
    assert_eq!(c.server(ONE).clients().throttle().deadline(), None);
    present(&mut c, "ann:3");
    assert_eq!(failures(&c), 1);
}

#[test]
fn an_oversized_credential_is_rejected_without_being_tested() {
    let mut c = server();
    // The packet also has a type and two lengths.
    let longest = CREDENTIAL_BYTES_MAX - 12 - "digest".len() - "super:".len();
    for (scheme, bytes, code) in [
        ("digest", longest, ErrorCode::Ok),
        ("digest", longest + 1, ErrorCode::AuthFailed),
        ("ip", 4096, ErrorCode::AuthFailed),
    ] {
        let (conn, _, _) = c.connect(ONE);
        let packet = AuthPacket {
            scheme: Some(scheme.into()),
            auth: Some(format!("super:{}", "x".repeat(bytes)).into()),
        };
        let error = c.error_of(ONE, conn, -4, &Request::Auth(packet));
        assert_eq!(error, code.to_wire(), "{scheme} {bytes}");
    }
    assert_eq!(failures(&c), 1);
}
