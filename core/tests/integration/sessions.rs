//! Tests how clients open, keep and lose their sessions, including while there is no leader.

use crate::server::{CLOSE, ONE, create, create_node, get, set};
use crate::testbed::{CheckSampler, Cluster, reattach};
use bytes::Bytes;
use gamekeeper_core::base::limits::Limits;
use gamekeeper_core::base::{ConnId, Epoch, Event, Mono, Now, Outbox, Output, ServerId, SessionId};
use gamekeeper_core::committed_log::{Command, LeaderProspect, Update};
use gamekeeper_core::jute::Record;
use gamekeeper_core::members::Members;
use gamekeeper_core::proto::{
    AddWatchMode, ConnectRequest, ConnectResponse, CreateOp, ErrorCode, MultiOp, Password, ReadOp,
    ReadRequest, ReplyHeader, Request, WatcherType, WriteRequest,
};
use gamekeeper_core::server::ServerConfig;
use gamekeeper_core::service::Service;

#[test]
fn only_a_leader_with_a_quorum_reports_a_session_as_expired() {
    let (mut c, leader) = Cluster::with_leader(3);
    let session = SessionId(0x0700_0000_0000_0001);
    let request = ConnectRequest {
        timeout_ms: 30_000,
        session,
        password: Some(Password::computed(session).to_bytes().to_vec().into()),
        read_only: Some(false),
        ..ConnectRequest::default()
    };
    assert!(c.handshake(leader, &request).is_none());
    let rejected = c.inbox.len() as u64;
    assert_eq!(
        c.inbox[&ConnId(rejected)],
        [Bytes::new()],
        "the response, then the connection is closed"
    );
    c.mute(leader);
    assert!(c.handshake(leader, &request).is_none());
    assert!(
        !c.inbox.contains_key(&ConnId(rejected + 1)),
        "a successor may have opened it"
    );
}

fn attach_request(session: SessionId, password: &[u8]) -> ConnectRequest {
    ConnectRequest {
        timeout_ms: 9_000,
        session,
        password: Some(password.to_vec().into()),
        ..ConnectRequest::default()
    }
}

#[test]
fn taking_over_a_session_requires_its_password() {
    let (mut c, leader) = Cluster::with_leader(3);
    let followers = c.others(leader);
    let [here, behind] = followers[..] else {
        panic!("two followers")
    };
    c.pause(behind);
    let (conn, session, password) = c.connect(here);
    let computed = Password::computed(session).to_bytes();
    for (xid, (server, wrong)) in (1..).zip([
        (here, &computed[..]),
        (leader, &computed),
        (here, &password[..15]),
        (leader, &[]),
    ]) {
        assert_eq!(c.handshake(server, &attach_request(session, wrong)), None);
        let write = create_node(&format!("/{xid}"), 0);
        let (header, _) = c.ask(here, conn, xid, &write);
        assert_eq!((header.xid, header.err), (xid, 0), "still open");
    }
    // The attach request is forwarded before this server has applied the session's creation.
    assert_eq!(
        c.handshake(behind, &attach_request(session, &password)),
        None
    );
    assert!(!c.server(behind).database().sessions().contains(session));
    c.resume(behind);
    c.run_until_idle();
    let (_, frames) = c.inbox.last_key_value().expect("a response");
    let response = ConnectResponse::from_slice(&frames[0]).expect("a response");
    assert_eq!((response.session, response.timeout_ms), (session, 9_000));
    assert_eq!(response.password, password);
}

/// The older connection stays open until the leader has confirmed the new one.
#[test]
fn requests_on_an_older_connection_are_rejected_after_a_reattach() {
    let (mut c, leader) = Cluster::with_leader(3);
    let follower = c.others(leader)[0];
    let (older, session, password) = c.connect(follower);
    c.pause(leader);
    c.send(follower, older, 1, &create_node("/before", 0));
    assert_eq!(
        c.handshake(follower, &attach_request(session, &password)),
        None
    );
    c.send(follower, older, 2, &create_node("/after", 0));
    c.run_until_idle();
    c.resume(leader);
    c.run_until_idle();
    let exists = |path| c.server(leader).database().tree().get(path).is_some();
    assert_eq!(["/before", "/after"].map(exists), [true, false]);
    let conns = c.server(follower).clients().conns();
    assert_eq!(conns.len(), 1, "the older one is closed");
}

#[test]
fn an_abandoned_session_expires_with_its_ephemeral_nodes() {
    let (mut c, leader) = Cluster::with_leader(3);
    let follower = c.others(leader)[0];
    let (conn, _, _) = c.connect(follower);
    c.expect_ok(follower, conn, 1, &create_node("/e", 1));
    c.run(40_000);
    let (conn, _, _) = c.connect(leader);
    assert_eq!(c.error_of(leader, conn, 1, &get("/e", false)), -101);
    assert!(c.agrees());
}

#[test]
fn a_client_of_the_leader_that_only_reads_keeps_its_session() {
    let mut c = Cluster::new(1);
    let (conn, _, _) = c.connect(ONE);
    for xid in 1..10 {
        c.run(20_000);
        c.expect_ok(ONE, conn, xid, &get("/", false));
    }
}

#[test]
fn a_paused_leader_expires_no_session_that_pinged() {
    for pause_ms in [1_500, 3_000, 4_500] {
        let mut c = Cluster::new(3);
        c.run(5_000);
        let leader = c.leader().unwrap();
        let follower = c.others(leader)[0];
        let request = ConnectRequest {
            timeout_ms: 3_000,
            ..ConnectRequest::default()
        };
        let (conn, session, _) = c.handshake(follower, &request).unwrap();
        c.pause(leader);
        for _ in 0..10 {
            c.send(follower, conn, -2, &Request::Ping);
            c.run(pause_ms / 10);
        }
        c.resume(leader);
        c.run(1_000);
        let leader = c.leader().expect("the same one, or its successor");
        let sessions = c.server(leader).database().sessions();
        assert!(sessions.contains(session), "after {pause_ms} ms");
    }
}

#[test]
fn a_closing_session_gets_no_further_transaction() {
    let mut c = Cluster::new(1);
    let (conn, _, _) = c.connect(ONE);
    c.send(ONE, conn, 1, &create_node("/e", 1));
    c.send(ONE, conn, 2, &CLOSE);
    c.send(ONE, conn, 3, &create_node("/late", 1));
    c.run_until_idle();
    assert_eq!(c.reply(conn).unwrap().0.xid, 1);
    assert_eq!(c.reply(conn).unwrap().0.xid, 2);
    assert!(c.reply(conn).is_none(), "closed");
    let (conn, session, _) = c.connect(ONE);
    assert_ne!(session, SessionId::NONE);
    for path in ["/e", "/late"] {
        assert_eq!(c.error_of(ONE, conn, 1, &get(path, false)), -101, "{path}");
    }
}

#[test]
fn without_a_leader_clients_may_read_if_they_allow_it() {
    let mut c = Cluster::new(3);
    c.run(2000);
    let (conn, session, password) = c.connect(ONE);
    c.expect_ok(ONE, conn, 1, &create_node("/a", 0));
    let (closing, closed, closed_password) = c.connect(ONE);
    c.expect_ok(ONE, closing, 1, &CLOSE);
    c.crash(ServerId(2));
    c.crash(ServerId(3));
    let reader = ConnectRequest {
        timeout_ms: 30_000,
        read_only: Some(true),
        ..ConnectRequest::default()
    };
    let mut attempts = std::iter::repeat_with(|| {
        c.run(300);
        c.handshake(ONE, &reader)
    })
    .take(100);
    let (reader, _, _) = attempts
        .find_map(|response| response)
        .expect("a read-only session");
    c.run(20_000);
    assert_eq!(
        c.error_of(ONE, reader, 1, &get("/a", false)),
        0,
        "the reader stays connected when the wait for a leader times out"
    );
    let connect = |session: SessionId, password: &Bytes, read_only| ConnectRequest {
        session,
        password: Some(password.clone()),
        read_only: Some(read_only),
        ..ConnectRequest::default()
    };
    let old = connect(session, &password, true);
    let new = connect(SessionId::NONE, &Bytes::new(), true);
    let stranger = connect(session, &Bytes::from_static(&[7; 16]), true);
    let closed = connect(closed, &closed_password, true);
    for rejected in [stranger, closed, connect(session, &password, false)] {
        assert!(c.handshake(ONE, &rejected).is_none());
    }
    let mut conns = Vec::new();
    for request in [old, new] {
        let (conn, _, _) = c.handshake(ONE, &request).expect("a read-only session");
        c.expect_ok(ONE, conn, 1, &get("/a", true));
        for write in [set("/a", "2"), Request::Sync { path: "/a".into() }] {
            let (header, _) = c.ask(ONE, conn, 2, &write);
            assert_eq!(header.err, ErrorCode::NotReadOnly.to_wire());
        }
        conns.push(conn);
    }
    // Only the new session is local to this server, so only it can be closed.
    for (conn, expected) in conns.into_iter().zip([ErrorCode::NotReadOnly.to_wire(), 0]) {
        assert_eq!(c.error_of(ONE, conn, 3, &CLOSE), expected);
    }
    c.boot(ServerId(2));
    c.run(20_000);
    let (conn, _, _) = c
        .handshake(ONE, &connect(session, &password, false))
        .expect("the session survives");
    c.expect_ok(ONE, conn, 1, &set("/a", "3"));
}

#[test]
fn a_restarted_server_is_read_only_only_after_it_has_caught_up() {
    let mut c = Cluster::configured(3, |config| config.snapshot_txns = 2);
    c.run(2000);
    let (conn, _, _) = c.connect(ONE);
    for (xid, path) in (1..).zip(["/a", "/b", "/c", "/d", "/e"]) {
        c.expect_ok(ONE, conn, xid, &create_node(path, 0));
    }
    for id in 1..=3 {
        c.crash(ServerId(id));
    }
    let reader = ConnectRequest {
        timeout_ms: 30_000,
        read_only: Some(true),
        ..ConnectRequest::default()
    };
    c.boot(ONE);
    c.run(30_000);
    assert!(c.server(ONE).database().configuration().is_some());
    assert!(!c.server(ONE).clients().is_read_only());
    assert!(c.handshake(ONE, &reader).is_none());

    c.boot(ServerId(2));
    c.run(20_000);
    c.crash(ServerId(2));
    c.run(30_000);
    let (conn, _, _) = c.handshake(ONE, &reader).expect("a read-only session");
    c.expect_ok(ONE, conn, 1, &get("/e", false));
}

/// In ZooKeeper, a new leader knows only the timeout with which the session was created.
#[test]
fn a_new_leader_uses_the_most_recently_negotiated_timeout() {
    let (mut c, leader) = Cluster::with_leader(3);
    let short = ConnectRequest {
        timeout_ms: 2000,
        ..ConnectRequest::default()
    };
    let (_, session, password) = c.handshake(leader, &short).expect("a session");
    let longer = reattach(session, password);
    assert!(c.handshake(leader, &longer).is_some());
    c.crash(leader);
    c.run(20_000);
    let next = c.leader().expect("a new leader");
    assert!(
        c.handshake(next, &longer).is_some(),
        "the timeout is 30 seconds"
    );
}

/// Opens a session with a timeout of 6 s on a leader, which then steps down. Each entry of
/// `prospects` is a time in ms and the `LeaderProspect` that the service receives at that time.
/// Returns the time in ms at which the client is disconnected.
fn disconnected_at(prospects: &[(u64, LeaderProspect)]) -> Option<u64> {
    let config = ServerConfig::new(ONE, Members::default(), 2_000, 0);
    let mut service = Service::new(ONE, 2_000, 5, config.zab.limits, config.service);
    let mut out = Outbox::new();
    let at = |ms| Now {
        mono: Mono::default().plus_ms(ms),
        ..Now::default()
    };
    let lead = Update::Lead {
        epoch: Epoch(1),
        elected_at: at(0).mono,
        configuration: None,
        synced: [].into(),
    };
    service.update(at(0), lead, &mut out).unwrap();
    service.client_opened(at(0), ConnId(1), "127.0.0.1:5000".parse().unwrap());
    let connect = ConnectRequest {
        timeout_ms: 6_000,
        ..ConnectRequest::default()
    };
    service.client_frame(at(0), ConnId(1), connect.to_bytes(), at(0).mono, &mut out);
    while let Some(command) = service.commands.pop() {
        if let Command::Propose(entry) = command {
            let committed = Update::Committed(entry);
            service.update(at(0), committed, &mut out).unwrap();
        }
    }
    assert!(service.clients().conns().any(|conn| conn.has_session()));
    service.update(at(0), Update::Stop, &mut out).unwrap();
    (0..10_000).find(|&ms| {
        service.begin_step(at(ms), &mut out);
        for (_, prospect) in prospects.iter().filter(|(due, _)| *due == ms) {
            let update = Update::Prospect(*prospect);
            service.update(at(ms), update, &mut out).unwrap();
        }
        out.iter()
            .any(|output| matches!(output, Output::ClientClose { .. }))
    })
}

#[test]
fn a_server_without_a_leader_disconnects_clients_in_time_to_save_their_sessions() {
    let electing = (0, LeaderProspect::Election);
    let established = |ms| [electing, (ms, LeaderProspect::Established)];
    assert_eq!(disconnected_at(&[electing]), Some(4_000));
    assert_eq!(disconnected_at(&established(100)), Some(2_100));
    assert_eq!(disconnected_at(&established(3_000)), Some(4_000));
    let flapping = [
        (100, LeaderProspect::Established),
        (1_000, LeaderProspect::None),
        (1_200, LeaderProspect::Established),
    ];
    assert_eq!(disconnected_at(&flapping), Some(2_100));
}

#[test]
fn new_connections_wait_while_a_leader_is_expected_and_for_a_second_after_that() {
    let config = ServerConfig::new(ServerId(1), Members::default(), 500, 0);
    let mut service = Service::new(ServerId(1), 500, 5, config.zab.limits, config.service);
    let mut out = Outbox::new();
    let at = |ms| Now {
        mono: Mono::default().plus_ms(ms),
        ..Now::default()
    };
    service.client_opened(at(0), ConnId(1), "127.0.0.1:5000".parse().unwrap());
    let mut closed_after = |ms, update: Option<Update>| {
        match update {
            Some(update) => service.update(at(ms), update, &mut out).unwrap(),
            None => service.timer(at(ms), &mut out),
        }
        out.iter()
            .any(|output| matches!(output, Output::ClientClose { .. }))
    };
    assert!(!closed_after(
        100,
        Some(Update::Prospect(LeaderProspect::None))
    ));
    assert!(!closed_after(
        600,
        Some(Update::Prospect(LeaderProspect::Election))
    ));
    assert!(!closed_after(5_000, None));
    assert!(!closed_after(
        5_000,
        Some(Update::Prospect(LeaderProspect::None))
    ));
    assert!(!closed_after(5_900, None));
    assert!(closed_after(6_000, None));
}

#[test]
fn sessions_on_an_idle_server_expire_with_a_short_tick() {
    for tick_ms in [20, 100] {
        let mut c = Cluster::configured(1, |config| {
            let members = Members::default();
            *config = ServerConfig::new(config.zab.me, members, tick_ms, 1);
        });
        c.run(2000);
        let (_, session, _) = c.connect(ONE);
        let is_open = |c: &Cluster| c.server(ONE).database().sessions().contains(session);
        assert!(is_open(&c));
        // The longest session timeout is 20 ticks, to which the leader adds a second.
        c.run(u64::from(21 * tick_ms + 1_000));
        assert!(!is_open(&c), "tickTime={tick_ms}");
    }
}

/// Sends the requests without waiting, and returns the error codes of their replies.
fn pipeline(c: &mut Cluster, conn: ConnId, requests: &[Request]) -> Vec<i32> {
    for (xid, request) in (1..).zip(requests) {
        c.send(ONE, conn, xid, request);
    }
    c.run(100);
    let replies = std::iter::from_fn(|| c.reply(conn));
    replies.map(|(header, _)| header.err).collect()
}

#[test]
fn large_reads_between_two_writes_are_all_served() {
    let mut c = Cluster::new(1);
    c.run(2000);
    let (conn, ..) = c.connect(ONE);
    let node = create_node("/x", 0);
    let large = set("/x", &"o".repeat(900_000));
    let mut requests = vec![node, large];
    requests.extend(vec![get("/x", false); 20]);
    requests.push(set("/x", "small"));
    assert_eq!(pipeline(&mut c, conn, &requests), [0; 23]);
}

#[test]
fn a_hard_quota_applies_to_the_writes_pipelined_behind_it() {
    let mut c = Cluster::new(1);
    c.run(2000);
    let (conn, ..) = c.connect(ONE);
    let node = |path: &str, data: &'static str| {
        let mut request = create(path, 0);
        request.data = Some(data.into());
        Request::from(WriteRequest::Create(request))
    };
    let limits = "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=5";
    let mut requests = vec![
        node("/app", ""),
        node("/zookeeper/quota/app", ""),
        node("/zookeeper/quota/app/zookeeper_limits", limits),
        node("/zookeeper/quota/app/zookeeper_stats", "count=0,bytes=0"),
    ];
    requests.extend((0..50).map(|n| node(&format!("/app/n{n}"), "")));
    let codes = pipeline(&mut c, conn, &requests);
    assert_eq!(codes[..8], [0; 8]);
    assert_eq!(codes[8..], [ErrorCode::QuotaExceeded.to_wire(); 46]);
}

#[test]
fn a_stopping_leader_expires_no_session() {
    let (mut c, leader) = Cluster::with_leader(3);
    let others = c.others(leader);
    let short = ConnectRequest {
        timeout_ms: 2000,
        ..ConnectRequest::default()
    };
    c.handshake(others[0], &short).expect("a session");
    let (conn, ..) = c.connect(leader);
    c.run(2900);
    // A write that cannot commit delays the leader's shutdown beyond the short session's timeout.
    others.iter().for_each(|id| c.pause(*id));
    c.send(leader, conn, 1, &set("/", "x"));
    c.stop(leader);
    c.run(1900);
    let is_expiry = |(_, event): &(ServerId, Event)| matches!(event, Event::SessionExpiring(_));
    assert!(!c.events.iter().any(is_expiry));
}

/// A leader whose proposals commit only when the test commits them. By default, it allows only one
/// outstanding proposal.
struct SlowLeader {
    service: Service,
    now: Now,
    out: Outbox,
    conns: u64,
    sampler: CheckSampler,
}

impl SlowLeader {
    fn new() -> SlowLeader {
        SlowLeader::with(Limits {
            proposals: 1,
            backlog: 50,
            ..Limits::default()
        })
    }

    fn with(limits: Limits) -> SlowLeader {
        let mut config = ServerConfig::new(ONE, Members::default(), 1_000, 0);
        config.service.expiry_check_ms = 500;
        let mut leader = SlowLeader {
            service: Service::new(ONE, 1_000, 20, limits, config.service),
            now: Now::default(),
            out: Outbox::new(),
            conns: 0,
            sampler: CheckSampler::default(),
        };
        leader.lead(Epoch(1));
        leader
    }

    fn lead(&mut self, epoch: Epoch) {
        self.update(Update::Lead {
            epoch,
            elected_at: self.now.mono,
            configuration: None,
            synced: [].into(),
        });
        self.update(Update::Prospect(LeaderProspect::Established));
    }

    fn update(&mut self, update: Update) {
        self.service.begin_step(self.now, &mut self.out);
        self.service
            .update(self.now, update, &mut self.out)
            .unwrap();
        self.finish_step();
    }

    fn finish_step(&mut self) {
        self.service.finish_step();
        if self.sampler.take_turn(&self.service) {
            assert_eq!(self.service.check_invariants(), Ok(()));
        }
    }

    fn send(&mut self, conn: ConnId, frame: Bytes) {
        self.service
            .client_frame(self.now, conn, frame, self.now.mono, &mut self.out);
        self.finish_step();
    }

    fn connect(&mut self, request: &ConnectRequest) -> ConnId {
        self.conns += 1;
        let conn = ConnId(self.conns);
        let addr = "127.0.0.1:5000".parse().unwrap();
        self.service.client_opened(self.now, conn, addr);
        self.send(conn, request.to_bytes());
        conn
    }

    fn open_session(&mut self, timeout_ms: i32) -> ConnId {
        let conn = self.connect(&ConnectRequest {
            timeout_ms,
            ..ConnectRequest::default()
        });
        self.commit(1);
        conn
    }

    fn connect_response(&self, to: ConnId) -> Option<ConnectResponse> {
        self.out.iter().find_map(|output| match output {
            Output::ClientSend { conn, frame } if *conn == to => {
                ConnectResponse::from_slice(frame).ok()
            }
            _ => None,
        })
    }

    /// Completes all outstanding proposals and confirmations, and does so `rounds` times.
    fn commit(&mut self, rounds: usize) {
        for _ in 0..rounds {
            for command in std::mem::take(&mut self.service.commands) {
                let committed = self.service.database().last_zxid();
                match command {
                    Command::Propose(entry) => self.update(Update::Committed(entry)),
                    Command::Confirm => self.update(Update::Confirmed { committed }),
                    _ => {}
                }
            }
        }
    }

    /// Sends more writes than the server has credit for.
    fn saturate(&mut self) {
        let writer = self.open_session(20_000);
        (1..500).for_each(|xid| self.send(writer, set("/", "x").frame(xid)));
    }

    fn create_ephemerals(&mut self, conn: ConnId, count: usize) {
        let ops = vec![MultiOp::Create(create("/e", 3)); count];
        self.send(conn, Request::from(WriteRequest::Multi(ops)).frame(1));
    }

    fn sessions(&self) -> usize {
        self.service.database().sessions().iter().count()
    }

    fn wait(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.now.mono = self.now.mono.plus_ms(100);
            self.update(Update::Pinged);
            self.service.timer(self.now, &mut self.out);
        }
    }
}

#[test]
fn confirmed_syncs_renew_the_lease_of_a_paused_connection() {
    let mut leader = SlowLeader::new();
    let conn = leader.open_session(2_000);
    let sync = Request::Sync { path: "/".into() };
    let requests = Limits::default().conn_requests as i32;
    (1..=requests).for_each(|xid| leader.send(conn, sync.frame(xid)));
    let committed = leader.service.database().last_zxid();
    for _ in 0..50 {
        leader.update(Update::Confirmed { committed });
        leader.wait(100);
        let at = leader.now.mono;
        leader.update(Update::HeartbeatAcked { at, committed });
    }
    assert_eq!(leader.service.clients().conns().len(), 1);
}

#[test]
fn pings_renew_the_lease_of_a_paused_connection() {
    let mut leader = SlowLeader::new();
    let conn = leader.open_session(2_000);
    (1..=1_000).for_each(|xid| leader.send(conn, set("/", "x").frame(xid)));
    let committed = leader.service.database().last_zxid();
    for _ in 0..50 {
        leader.service.client_active(leader.now, conn);
        leader
            .service
            .client_ping(leader.now, conn, &mut leader.out);
        leader.wait(100);
        let at = leader.now.mono;
        leader.update(Update::HeartbeatAcked { at, committed });
    }
    assert!(
        leader
            .service
            .clients()
            .conns()
            .any(|conn| conn.is_paused())
    );
}

#[test]
fn writes_overtake_small_reads_and_syncs_which_do_not_see_them() {
    let multi_read = ReadRequest::MultiRead(vec![ReadOp::GetData { path: "/".into() }]);
    let sync = Request::Sync { path: "/".into() };
    for read in [Request::get_children("/", true), multi_read.into(), sync] {
        let mut leader = SlowLeader::with(Limits::default());
        let conn = leader.open_session(2_000);
        let first = leader.service.database().last_zxid().to_wire();
        leader.out.clear();
        for xid in 1..=15 {
            leader.send(conn, read.frame(2 * xid));
            leader.send(conn, set("/", "x").frame(2 * xid + 1));
        }
        // The commits alone must confirm the syncs.
        leader
            .service
            .commands
            .retain(|command| !matches!(command, Command::Confirm));
        leader.commit(1);
        let zxids = leader.out.iter().filter_map(|output| match output {
            Output::ClientSend { frame, .. } => Some(ReplyHeader::split(frame).unwrap().0.zxid),
            _ => None,
        });
        assert!(zxids.eq((1..=30).map(|n| first + n / 2)), "{read:?}");
    }
}

#[test]
fn a_saturated_leader_closes_expired_sessions() {
    let mut leader = SlowLeader::new();
    for _ in 0..20 {
        leader.open_session(2_000);
    }
    leader.saturate();
    leader.wait(4_000);
    leader.commit(50);
    assert_eq!(leader.sessions(), 1);
}

#[test]
fn large_sessions_delay_neither_a_small_close_nor_an_expired_node() {
    let mut leader = SlowLeader::new();
    for _ in 0..30 {
        let conn = leader.open_session(2_000);
        leader.create_ephemerals(conn, 100);
        leader.commit(1);
    }
    let conn = leader.open_session(20_000);
    let mut expiring = create("/ttl", 5);
    expiring.op = CreateOp::CreateTtl { ttl_ms: 4_000 };
    for request in [expiring, create("/lock", 1)] {
        leader.send(conn, Request::from(WriteRequest::Create(request)).frame(1));
    }
    leader.commit(2);
    leader.wait(6_000);
    leader.send(conn, CLOSE.frame(2));
    leader.commit(5);
    let exists = |path| leader.service.database().tree().get(path).is_some();
    assert_eq!(["/ttl", "/lock"].map(exists), [false, false]);
    leader.commit(30);
    assert_eq!(leader.sessions(), 0);
}

#[test]
fn closes_keep_up_with_clients_that_create_large_sessions() {
    let mut leader = SlowLeader::new();
    let conns = Vec::from_iter((0..40).map(|_| leader.open_session(20_000)));
    for conn in conns {
        leader.create_ephemerals(conn, 100);
        leader.send(conn, CLOSE.frame(2));
    }
    for _ in 0..80 {
        leader.commit(1);
        let tracker = leader.service.proposer().unwrap().sessions();
        let closing = leader
            .service
            .database()
            .sessions()
            .iter()
            .filter(|(id, _)| tracker.is_closing(*id))
            .count();
        assert!(closing <= 2);
    }
    assert_eq!(leader.sessions(), 0);
}

#[test]
fn a_paused_connection_keeps_its_lease_only_while_its_responses_wait_for_notifications() {
    let mut leader = SlowLeader::with(Limits {
        step_work: 1 << 10,
        conn_requests: 1,
        ..Limits::default()
    });
    let conn = leader.open_session(2_000);
    let path = "/".into();
    let mode = AddWatchMode::PersistentRecursive;
    let watch = Request::from(ReadRequest::AddWatch { path, mode });
    leader.send(conn, watch.frame(1));
    leader.update(Update::Pinged);
    leader.create_ephemerals(conn, 2_000);
    leader.wait(100);
    leader.commit(1);
    let committed = leader.service.database().last_zxid();
    let mut notified_ms = 0;
    while leader.service.clients().conns().len() == 1 {
        if leader.service.clients().watches().has_events() {
            notified_ms = leader.now.mono.ms_since(Mono(0));
        }
        assert!(leader.now.mono.ms_since(Mono(0)) < notified_ms + 2_500);
        leader.wait(100);
        let at = leader.now.mono;
        leader.update(Update::HeartbeatAcked { at, committed });
    }
    assert!(notified_ms > 4_000);
    let is_frame = |output: &&Output| matches!(output, Output::ClientSend { .. });
    assert_eq!(leader.out.iter().filter(is_frame).count(), 2_000 + 3);
}

/// A watcher sends a read and `closeSession`, while a writer adds `events` per step to a backlog of
/// notifications. Returns the xids of the responses that the watcher has received, once its session
/// has ended.
fn close_during_a_continuous_flood(read: &Request, timeout_ms: i32, events: usize) -> Vec<i32> {
    let mut leader = SlowLeader::with(Limits {
        step_work: 64 << 10,
        ..Limits::default()
    });
    let path = "/".into();
    let mode = AddWatchMode::PersistentRecursive;
    let watch = Request::from(ReadRequest::AddWatch { path, mode });
    let writer = leader.open_session(20_000);
    let closing = leader.open_session(timeout_ms);
    leader.send(closing, watch.frame(1));
    for _ in 0..30 {
        let conn = leader.open_session(20_000);
        leader.send(conn, watch.frame(1));
    }
    for step in 0..60 {
        leader.create_ephemerals(writer, if step == 0 { 1_000 } else { events });
        leader.wait(100);
        leader.commit(1);
        let at = leader.now.mono;
        let committed = leader.service.database().last_zxid();
        leader.update(Update::HeartbeatAcked { at, committed });
        if step == 0 {
            leader.out.clear();
            leader.send(closing, read.frame(2));
            leader.send(closing, CLOSE.frame(3));
        }
    }
    assert_eq!(leader.sessions(), 31);
    leader
        .out
        .iter()
        .filter_map(|output| match output {
            Output::ClientSend { conn, frame } if *conn == closing => {
                Some(ReplyHeader::split(frame).unwrap().0.xid)
            }
            _ => None,
        })
        .filter(|xid| *xid > 0)
        .collect()
}

#[test]
fn a_read_is_served_although_other_watchers_stay_behind() {
    for (read, events) in [(check_watches(), 20), (get("/", true), 500)] {
        assert_eq!(
            close_during_a_continuous_flood(&read, 20_000, events),
            [2, 3]
        );
    }
}

/// A read that cannot be evaluated until its connection has caught up.
fn check_watches() -> Request {
    let path = "/".into();
    let kind = WatcherType::Any;
    ReadRequest::CheckWatches { path, kind }.into()
}

#[test]
fn a_reader_that_is_far_behind_does_not_block_the_next_reader() {
    let mut leader = SlowLeader::with(Limits {
        step_work: 16 << 10,
        ..Limits::default()
    });
    let path = "/".into();
    let mode = AddWatchMode::PersistentRecursive;
    let watch = Request::from(ReadRequest::AddWatch { path, mode });
    let writer = leader.open_session(20_000);
    let watchers = Vec::from_iter((0..100).map(|_| leader.open_session(20_000)));
    let (early, late) = watchers.split_at(99);
    for (conns, events) in [(early, 10_000), (late, 200)] {
        for conn in conns {
            leader.update(Update::Pinged);
            leader.send(*conn, watch.frame(1));
        }
        leader.create_ephemerals(writer, events);
        leader.wait(100);
        leader.commit(1);
        leader.send(conns[0], get("/", true).frame(2));
    }
    leader.wait(10_000);
    let conns = leader.service.clients().conns();
    assert_eq!(conns.filter(|conn| !conn.queue.is_empty()).count(), 1);
}

#[test]
fn a_continuous_flood_of_notifications_does_not_keep_a_session_alive() {
    assert!(close_during_a_continuous_flood(&check_watches(), 2_000, 500).is_empty());
}

#[test]
fn a_saturated_leader_deletes_expired_nodes_unless_they_have_changed_since() {
    let mut leader = SlowLeader::new();
    let conn = leader.open_session(20_000);
    for path in ["/expired", "/renewed"] {
        let mut request = create(path, 5);
        request.op = CreateOp::CreateTtl { ttl_ms: 100 };
        leader.send(conn, Request::from(WriteRequest::Create(request)).frame(1));
    }
    leader.commit(2);
    (1..100).for_each(|xid| leader.send(conn, set("/renewed", "x").frame(xid)));
    leader.wait(2_000);
    leader.commit(10);
    let exists = |path| leader.service.database().tree().get(path).is_some();
    assert_eq!(["/expired", "/renewed"].map(exists), [false, true]);
}

#[test]
fn a_write_behind_the_deletion_of_an_expired_node_finds_no_node() {
    let mut leader = SlowLeader::with(Limits::default());
    let conn = leader.open_session(20_000);
    let mut expiring = create("/ttl", 5);
    expiring.op = CreateOp::CreateTtl { ttl_ms: 100 };
    leader.send(conn, Request::from(WriteRequest::Create(expiring)).frame(1));
    leader.commit(1);
    leader.wait(2_000);
    leader.out.clear();
    leader.send(conn, create_node("/ttl/child", 0).frame(2));
    leader.commit(1);
    let code = leader.out.iter().find_map(|output| match output {
        Output::ClientSend { frame, .. } => Some(ReplyHeader::split(frame).unwrap().0.err),
        _ => None,
    });
    assert_eq!(code, Some(ErrorCode::NoNode.to_wire()));
}

#[test]
fn a_failover_between_the_batches_of_a_close_leaves_all_of_the_session_or_nothing() {
    const NODES: usize = 20;
    let limits = Limits {
        proposals: 1,
        close_bytes: 1_500,
        ..Limits::default()
    };
    for commits in 0..10 {
        let mut leader = SlowLeader::with(limits);
        let conn = leader.open_session(2_000);
        let opened = leader.connect_response(conn).unwrap();
        for n in 0..NODES {
            leader.send(conn, create_node(&format!("/{n:099}"), 1).frame(1));
            leader.commit(1);
        }
        leader.wait(4_000);
        leader.commit(commits);
        // The outstanding proposal is lost with its leader.
        for command in leader.service.commands.drain(..) {
            if let Command::Propose(entry) = command {
                assert!(entry.payload.len() <= limits.close_bytes);
            }
        }
        leader.update(Update::Stop);
        leader.lead(Epoch(2));
        leader.connect(&attach_request(opened.session, &opened.password));
        leader.commit(1);
        leader.wait(2_000);
        leader.commit(NODES);
        let tree = leader.service.database().tree();
        let left = (leader.sessions(), tree.ephemerals(opened.session).count());
        let expected = if commits == 0 { (1, NODES) } else { (0, 0) };
        assert_eq!(left, expected, "after {commits} commits");
    }
}

#[test]
fn a_reconnect_that_waits_for_credit_renews_the_session_if_it_has_the_password() {
    for has_password in [true, false] {
        let mut leader = SlowLeader::new();
        let conn = leader.open_session(2_000);
        let opened = leader.connect_response(conn).unwrap();
        let password = if has_password {
            opened.password
        } else {
            Bytes::new()
        };
        leader.saturate();
        for _ in 0..6 {
            leader.connect(&attach_request(opened.session, &password));
            leader.wait(1_000);
        }
        leader.commit(200);
        let sessions = leader.service.database().sessions();
        assert_eq!(sessions.contains(opened.session), has_password);
    }
}

#[test]
fn a_session_is_reported_as_expired_only_after_its_close_is_committed() {
    let mut leader = SlowLeader::new();
    let conn = leader.open_session(2_000);
    let opened = leader.connect_response(conn).unwrap();
    for is_paused in [true, false] {
        leader.update(Update::Pause(is_paused));
        leader.wait(4_000);
        leader.commit(1);
        let conn = leader.connect(&attach_request(opened.session, &opened.password));
        leader.commit(1);
        let timeout_ms = leader.connect_response(conn).map(|r| r.timeout_ms);
        assert_eq!(timeout_ms, (!is_paused).then_some(0));
    }
}

/// Starts three servers with a leader timeout of one second. Also returns the leader.
pub fn cluster_with_default_tick() -> (Cluster, ServerId) {
    let mut c = Cluster::configured(3, |config| config.zab.tick_ms = 2_000);
    c.run(4_000);
    let leader = c.leader().expect("a leader");
    (c, leader)
}

#[test]
fn a_server_that_notices_a_crash_immediately_waits_for_a_voter_that_needs_a_timeout() {
    let (mut c, leader) = cluster_with_default_tick();
    let early = c.others(leader)[0];
    let late = c.others(leader)[1];
    let (conn, ..) = c.connect(early);
    c.pause(late);
    c.crash(leader);
    // The leader timeout, plus almost the longest permitted round trip.
    c.run(1_490);
    c.resume(late);
    c.run(1_000);
    c.expect_ok(early, conn, 1, &create_node("/kept", 0));
}

#[test]
fn a_partitioned_server_keeps_a_connection_until_its_client_must_move_or_its_data_is_stale() {
    for (timeout_ms, kept_ms) in [
        (4_000, 2_000),
        (6_000, 3_000),
        (10_000, 6_667),
        (40_000, 10_000),
    ] {
        let (mut c, leader) = cluster_with_default_tick();
        let follower = c.others(leader)[0];
        let request = ConnectRequest {
            timeout_ms,
            ..ConnectRequest::default()
        };
        c.handshake(follower, &request).expect("a session");
        c.others(follower).into_iter().for_each(|id| c.pause(id));
        c.run(kept_ms - 300);
        assert_eq!(
            c.server(follower).clients().conns().len(),
            1,
            "{timeout_ms}"
        );
        c.run(310);
        assert_eq!(
            c.server(follower).clients().conns().len(),
            0,
            "{timeout_ms}"
        );
    }
}

#[test]
fn a_server_that_is_cut_off_keeps_its_role_but_fails_its_probes() {
    for leads in [true, false] {
        let (mut c, leader) = cluster_with_default_tick();
        let id = if leads { leader } else { c.others(leader)[0] };
        let role = c.server(id).role();
        c.others(id).into_iter().for_each(|other| c.pause(other));
        c.run(1_010);
        assert!(c.server(id).readiness(c.now()).is_err());
        assert_eq!(c.server(id).mode(), None);
        c.run(2_000);
        c.others(id).into_iter().for_each(|other| c.resume(other));
        c.run(500);
        assert_eq!(c.server(id).role(), role);
        assert_eq!(c.server(id).readiness(c.now()), Ok(()));
    }
}

#[test]
fn a_leader_charges_no_session_for_the_time_without_a_quorum() {
    let life_ms = |outages: u64| {
        let (mut c, leader) = cluster_with_default_tick();
        let request = ConnectRequest {
            timeout_ms: 4_000,
            ..ConnectRequest::default()
        };
        c.handshake(leader, &request).expect("a session");
        let opened_at = c.now().mono;
        c.run(2_000);
        for _ in 0..outages {
            c.run(400);
            c.others(leader).into_iter().for_each(|id| c.pause(id));
            c.run(6_400);
            c.others(leader).into_iter().for_each(|id| c.resume(id));
        }
        while !c.server(leader).database().sessions().is_empty() {
            c.run(100);
        }
        c.now().mono.ms_since(opened_at) - outages * 6_400
    };
    // The leader knows the start of each outage only to within a ping.
    assert!(life_ms(3).abs_diff(life_ms(0)) <= 3 * 200);
}

#[test]
fn an_isolated_server_rejects_handshakes_immediately() {
    let (mut c, leader) = cluster_with_default_tick();
    c.connect(leader);
    c.others(leader).into_iter().for_each(|id| c.pause(id));
    c.run(3_500);
    assert!(c.handshake(leader, &ConnectRequest::default()).is_none());
    assert_eq!(c.server(leader).clients().conns().len(), 1);
}

#[test]
fn after_losing_its_leader_a_server_sends_nothing_on_an_old_lease_until_it_is_renewed() {
    // The follower rejoins either before or after it considers itself isolated.
    for absent_ms in [100, 1_500] {
        let (mut c, leader) = cluster_with_default_tick();
        let follower = c.others(leader)[0];
        let (writer, ..) = c.connect(leader);
        let (old, session, _) = c.connect(follower);
        c.expect_ok(follower, old, 1, &create_node("/watched", 0));
        c.expect_ok(follower, old, 2, &get("/watched", true));
        c.run(10_500);
        let (recent, ..) = c.connect(follower);
        c.partition(Some(follower));
        c.run(1_100);
        c.expect_ok(leader, writer, 1, &set("/watched", "new"));
        c.expect_ok(follower, recent, 1, &get("/", false));
        let asked_at = c.now().mono;
        c.send(follower, old, -2, &Request::Ping);
        c.send_raw(
            follower,
            old,
            -4,
            100,
            b"\0\0\0\0\0\0\0\x06digest\0\0\0\x03a:b",
        );
        c.send_raw(follower, old, 3, 4, b"?");
        c.send(follower, old, 4, &get("/a", false));
        c.send(follower, old, 5, &create_node("/a", 0));
        c.run(absent_ms);
        c.partition(None);
        for _ in 0..3_000 {
            let clients = c.server(follower).clients();
            let conn = clients.conns().find(|conn| conn.session_id() == session);
            let lease = conn.expect("it is open").session().unwrap().lease;
            assert!(c.inbox[&old].is_empty() || lease.renewed_at() >= asked_at);
            c.run(1);
        }
        let replies = Vec::from_iter(std::iter::from_fn(|| Some(c.reply(old)?.0)));
        let xids = Vec::from_iter(replies.iter().map(|reply| reply.xid));
        assert_eq!(xids, [-2, -4, 3, 4, -1, 5]);
        assert_ne!(replies[3].err, 0, "the read must not see the later write");
    }
}

#[test]
fn a_stall_of_a_sole_voters_disk_postpones_an_expiry_once() {
    let mut c = Cluster::configured(1, |config| config.zab.session_ms_max = 30_000);
    c.run(2_000);
    let (writer, ..) = c.connect(ONE);
    let request = attach_request(SessionId::NONE, &[]);
    let (_, session, _) = c.handshake(ONE, &request).expect("a session");
    for (xid, survives) in [(1, true), (2, false)] {
        c.pause_disk(ONE);
        c.send(ONE, writer, xid, &set("/", "x"));
        c.run(20_000);
        c.resume_disk(ONE);
        c.run(600);
        assert_eq!(
            c.server(ONE).database().sessions().contains(session),
            survives
        );
    }
}

#[test]
fn only_a_sole_voter_keeps_its_clients_over_a_pause_beyond_sync_limit() {
    for (voters, pause_ms, kept) in [(1, 12_000, 1), (1, 31_000, 0), (3, 12_000, 0)] {
        let (mut c, leader) = Cluster::with_leader(voters);
        c.connect(leader);
        c.pause(leader);
        c.run(pause_ms);
        c.resume(leader);
        c.run(10);
        assert_eq!(c.server(leader).clients().conns().len(), kept);
    }
}

#[test]
fn a_sole_voter_waits_for_its_disk_until_the_longest_session_timeout() {
    let mut c = Cluster::configured(1, |config| config.zab.session_ms_max = 30_000);
    c.run(2_000);
    let (conn, ..) = c.connect(ONE);
    c.pause_disk(ONE);
    c.send(ONE, conn, 1, &create_node("/a", 0));
    c.run(25_000);
    assert!(c.reply(conn).is_none());
    c.expect_ok(ONE, conn, -2, &Request::Ping);
    c.run(6_000);
    assert_eq!(c.leader(), None);
}

#[test]
fn a_session_outlives_its_clients_timeout_if_a_partitioned_server_responds_and_freezes() {
    // Expiry is rounded to ticks, so try every phase.
    for phase_ms in (0..2_000).step_by(200) {
        let mut c = Cluster::configured(3, |config| {
            config.zab.tick_ms = 2_000;
            // A follower may grant a longer session than the leader would.
            config.zab.session_ms_max = 6_000;
        });
        c.run(2_000);
        let leader = c.leader().expect("a leader");
        let follower = c.others(leader)[0];
        c.run(phase_ms);
        let (conn, session, _) = c.connect(follower);
        c.run(9_990);
        c.partition(Some(follower));
        c.run(750);
        c.expect_ok(follower, conn, 1, &get("/", false));
        // The client does not notice that another process replaces the frozen one.
        c.crash(follower);
        c.partition(None);
        c.boot(follower);
        let exists = |c: &Cluster| c.server(leader).database().sessions().contains(session);
        // The client's timeout is two thirds of the session timeout.
        c.run(20_000);
        assert!(exists(&c), "{phase_ms}");
        c.run(3_500);
        assert!(!exists(&c), "{phase_ms}");
    }
}
