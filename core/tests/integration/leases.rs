//! Tests from when and until when a follower serves a session. Each test plays the leader.

use crate::database::{create, header};
use crate::server::ONE;
use crate::testbed::{config, reattach};
use gamekeeper_core::base::limits::Limits;
use gamekeeper_core::base::work::Meter;
use gamekeeper_core::base::{
    ConnId, Mono, Now, Outbox, Output, ServerId, SessionId, SessionOwner, Zxid,
};
use gamekeeper_core::jute::Record;
use gamekeeper_core::members::Members;
use gamekeeper_core::proto::{ConnectRequest, Password, Request, xid};
use gamekeeper_core::service::StepContext;
use gamekeeper_core::service::clients::ClientConnections;
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::forwarding::{ForwardedRequest, LeaderReply};
use gamekeeper_core::txn::Txn;

const CONN: ConnId = ConnId(1);
const SESSION: SessionId = SessionId(7);
const TWO: ServerId = ServerId(2);
const TICK_MS: u64 = 2_000;
const SYNC_LIMIT: u64 = 5;
const STALENESS_MS: u64 = SYNC_LIMIT * TICK_MS;
const TIMEOUT_MS: i32 = 6_000;
/// [`TIMEOUT_MS`] less 1% for clock drift.
const LEASE_MS: u64 = 5_940;
/// A session timeout whose lease outlasts [`STALENESS_MS`].
const LONG_TIMEOUT_MS: i32 = 30_000;

fn at(ms: u64) -> Mono {
    Mono(0).plus_ms(ms)
}

/// The client connections of server 1.
struct Follower {
    clients: ClientConnections,
    database: Database,
    timeout_ms: i32,
    now: Now,
    outbox: Outbox,
    requests: Vec<ForwardedRequest>,
}

impl Follower {
    /// A follower that knows [`SESSION`] as a session of server 2.
    fn new(timeout_ms: i32) -> Follower {
        let config = config(ONE, Members::default()).service;
        let meter = Meter::default();
        let mut follower = Follower {
            clients: ClientConnections::new(
                ONE,
                TICK_MS,
                SYNC_LIMIT,
                Limits::default(),
                &config,
                &meter,
            ),
            database: Database::default(),
            timeout_ms,
            now: Now::default(),
            outbox: Outbox::new(),
            requests: Vec::new(),
        };
        follower.join_leader(at(0));
        follower.commit_owner(SESSION, TWO);
        follower
    }

    /// A follower to which [`SESSION`] has moved at time 0.
    fn with_client(timeout_ms: i32) -> Follower {
        let mut follower = Follower::new(timeout_ms);
        follower.connect(Zxid::ZERO);
        follower.commit_owner(SESSION, ONE);
        assert!(follower.has_responded() && !follower.has_closed());
        follower
    }

    fn step(&mut self, run: impl FnOnce(&mut ClientConnections, &mut StepContext<'_>)) {
        self.clients.begin_step(self.now.mono, &mut self.outbox);
        let mut context = StepContext {
            now: self.now,
            database: &self.database,
            outbox: &mut self.outbox,
            commands: &mut Vec::new(),
            requests: &mut self.requests,
            replies: &mut Vec::new(),
        };
        run(&mut self.clients, &mut context);
    }

    /// Loses the current leader, and joins one that was elected at `led_at`.
    fn join_leader(&mut self, led_at: Mono) {
        let last_proposed = self.database.last_zxid();
        let begun = LeaderReply::Begun {
            last_proposed,
            led_at,
        };
        self.step(|clients, out| {
            clients.leader_lost(out.now);
            clients.leader_found(false, out);
            clients.leader_replied(&begun, out);
        });
    }

    /// Requests [`SESSION`] on [`CONN`].
    fn connect(&mut self, seen: Zxid) {
        let password = Password::computed(SESSION).to_bytes().to_vec();
        let request = ConnectRequest {
            timeout_ms: self.timeout_ms,
            last_zxid_seen: seen.to_wire(),
            ..reattach(SESSION, password.into())
        };
        self.step(|clients, out| {
            clients.opened(out.now, CONN, ([10, 0, 0, 9], 5000).into());
            clients.frame(CONN, request.to_bytes(), out.now.mono, out);
        });
    }

    fn next_zxid(&self) -> Zxid {
        Zxid(self.database.last_zxid().0 + 1)
    }

    fn commit(&mut self, session: SessionId, txn: Txn) {
        let previous = self.database.last_zxid();
        let header = header(previous.counter() + 1, session.0);
        let applied = self.database.apply_txn(header.zxid, header, txn).unwrap();
        self.step(|clients, out| clients.applied(previous, &applied, out));
    }

    /// Gives a session to the connection that has the id [`CONN`] on `server`.
    fn commit_owner(&mut self, session: SessionId, server: ServerId) {
        let txn = Txn::CreateSession {
            timeout_ms: self.timeout_ms,
            password: None,
            owner: Some(SessionOwner { server, conn: CONN }),
        };
        self.commit(session, txn);
    }

    /// Pings the follower, and returns the sessions that it reports as active.
    fn take_report(&mut self) -> Vec<SessionId> {
        self.step(|clients, out| clients.report_activity(out));
        self.requests
            .drain(..)
            .flat_map(|request| match request {
                ForwardedRequest::Touch { sessions, .. } => sessions,
                _ => Vec::new(),
            })
            .collect()
    }

    fn has_responded(&self) -> bool {
        self.outbox
            .iter()
            .any(|output| matches!(output, Output::ClientSend { .. }))
    }

    fn has_closed(&self) -> bool {
        self.outbox
            .iter()
            .any(|output| matches!(output, Output::ClientClose { .. }))
    }

    #[track_caller]
    fn assert_closes_at(mut self, ms: u64) {
        self.clients.begin_step(at(ms - 1), &mut self.outbox);
        assert!(!self.has_closed(), "closed before {ms} ms");
        self.clients.begin_step(at(ms), &mut self.outbox);
        assert!(self.has_closed(), "open at {ms} ms");
    }
}

#[test]
fn a_client_that_has_seen_a_newer_zxid_is_rejected() {
    let mut current = Follower::new(TIMEOUT_MS);
    current.connect(current.database.last_zxid());
    assert!(!current.has_closed());
    let mut behind = Follower::new(TIMEOUT_MS);
    behind.connect(behind.next_zxid());
    assert!(behind.has_closed() && !behind.has_responded());
}

#[test]
fn a_connection_is_served_only_while_it_owns_its_session() {
    let mut follower = Follower::new(TIMEOUT_MS);
    follower.connect(Zxid::ZERO);
    // Other servers, and earlier processes of this one, use the same connection ids.
    follower.commit_owner(SESSION, TWO);
    follower.commit_owner(SessionId(8), ONE);
    assert!(!follower.has_responded());
    follower.commit_owner(SESSION, ONE);
    assert!(follower.has_responded() && !follower.has_closed());
    follower.commit_owner(SESSION, TWO);
    assert!(follower.has_closed());
}

#[test]
fn a_handshake_that_outlasts_its_lease_gets_no_response() {
    let mut follower = Follower::new(TIMEOUT_MS);
    follower.connect(Zxid::ZERO);
    follower.now.mono = at(LEASE_MS);
    follower.commit_owner(SESSION, ONE);
    assert!(follower.has_closed() && !follower.has_responded());
}

#[test]
fn a_reconnect_is_a_heartbeat_before_it_commits() {
    let mut follower = Follower::new(TIMEOUT_MS);
    follower.connect(Zxid::ZERO);
    assert_eq!(follower.take_report(), [SESSION]);
}

#[test]
fn a_new_leader_renews_leases_and_freshness_as_of_its_election() {
    for (timeout_ms, served_ms) in [(TIMEOUT_MS, LEASE_MS), (LONG_TIMEOUT_MS, STALENESS_MS)] {
        let mut follower = Follower::with_client(timeout_ms);
        follower.now.mono = at(3_000);
        follower.join_leader(at(2_500));
        follower.assert_closes_at(2_500 + served_ms);
    }
}

#[test]
fn only_unconfirmed_heartbeats_are_repeated_after_a_broken_link() {
    for has_pinged in [false, true] {
        let mut follower = Follower::with_client(TIMEOUT_MS);
        follower.now.mono = at(1_000);
        if has_pinged {
            let ping = Request::Ping.frame(xid::PING);
            follower.step(|clients, out| clients.frame(CONN, ping, out.now.mono, out));
        }
        // This report is lost with the link.
        follower.take_report();
        follower.join_leader(at(0));
        assert_eq!(follower.take_report().contains(&SESSION), has_pinged);
    }
}

#[test]
fn a_lagging_follower_keeps_its_clients_only_if_it_catches_up() {
    for (catches_up, current_ms) in [(false, 0), (true, 4_000)] {
        let mut follower = Follower::with_client(LONG_TIMEOUT_MS);
        follower.now.mono = at(5_000);
        let touched = LeaderReply::Touched {
            sessions: vec![SESSION],
            at: at(4_000),
            committed: follower.next_zxid(),
        };
        follower.step(|clients, out| clients.leader_replied(&touched, out));
        if catches_up {
            follower.commit(SessionId(8), create("/a"));
        }
        follower.assert_closes_at(current_ms + STALENESS_MS);
    }
}
