//! End-to-end tests of complete servers, driven through client frames.

use crate::testbed::{Cluster, config, reattach};
use gamekeeper_core::base::event::Notice;
use gamekeeper_core::base::limits::{LOG_MARK_MS, Limits, STOP_MS_MAX};
use gamekeeper_core::base::work::Meter;
use gamekeeper_core::base::{
    ConnId, Epoch, Event, Input, Mono, Now, ServerId, SessionId, SessionOwner, Zxid,
};
use gamekeeper_core::jute::Record;
use gamekeeper_core::members::Members;
use gamekeeper_core::proto::{
    Acl, AddWatchMode, ConnectRequest, CreateOp, CreateRequest, DeleteRequest, ErrorCode, MultiOp,
    MultiResult, OpCode, Password, ReadOp, ReadRequest, Request, Response, WatcherType,
    WriteRequest,
};
use gamekeeper_core::service::StepContext;
use gamekeeper_core::service::clients::ClientConnections;
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::forwarding::{ForwardedRequest, LeaderReply};
use gamekeeper_core::txn::{Txn, TxnHeader};

pub fn create(path: &str, flags: i32) -> CreateRequest {
    CreateRequest {
        op: CreateOp::Create,
        path: path.into(),
        data: Some(b"v"[..].to_vec().into()),
        acl: Some(Acl::open()),
        flags,
    }
}

pub fn create_node(path: &str, flags: i32) -> Request {
    WriteRequest::Create(create(path, flags)).into()
}

pub fn get(path: &str, watch: bool) -> Request {
    Request::get_data(path, watch)
}

pub fn set(path: &str, data: &str) -> Request {
    Request::set_data(path, data.to_owned().into(), -1)
}

pub const ONE: ServerId = ServerId(1);
pub const CLOSE: Request = Request::Write(WriteRequest::CloseSession);

#[test]
fn a_single_server_starts_and_serves() {
    let mut c = Cluster::new(1);
    assert_eq!(c.leader(), Some(ONE));
    let (conn, _, _) = c.connect(ONE);
    let (header, body) = c.ask(ONE, conn, 1, &create_node("/a", 0));
    assert_eq!((header.xid, header.err), (1, 0));
    assert_eq!(
        Response::decode(OpCode::Create, &body),
        Ok(Response::Create { path: "/a".into() })
    );
    let (header, body) = c.ask(ONE, conn, 2, &get("/a", false));
    assert_eq!(header.err, 0);
    let Ok(Response::GetData { data, .. }) = Response::decode(OpCode::GetData, &body) else {
        panic!("expected a getData response");
    };
    assert_eq!(data.as_deref(), Some(&b"v"[..]));
    let (header, _) = c.ask(ONE, conn, 3, &create_node("/a", 0));
    assert_eq!(header.err, -110, "a failed write has its own zxid");
    assert_eq!(header.zxid & 0xffff_ffff, 3);
}

#[test]
fn snapshots_become_less_frequent_as_they_grow_but_within_a_bound() {
    let mut c = Cluster::configured(1, |config| config.snapshot_txns = 1);
    let (conn, _, _) = c.connect(ONE);
    let mut taken = |nodes: std::ops::Range<i32>, data: usize| {
        c.events.clear();
        for i in nodes {
            let mut node = create(&format!("/{i}"), 0);
            node.data = Some(vec![0; data].into());
            let request = Request::Write(WriteRequest::Create(node));
            c.expect_ok(ONE, conn, i, &request);
        }
        let taken = |(_, event): &&(ServerId, Event)| matches!(event, Event::SnapshotTaken { .. });
        c.events.iter().filter(taken).count()
    };
    let growing = taken(0..200, 1);
    taken(200..201, 100_000);
    let long = taken(201..401, 1);
    assert!((3..30).contains(&growing), "{growing} snapshots");
    assert!((10..30).contains(&long), "{long} snapshots");
}

#[test]
fn writes_through_any_server_commit_and_replicas_converge() {
    let (mut c, leader) = Cluster::with_leader(3);
    for id in 1..=3 {
        let id = ServerId(id);
        let (conn, _, _) = c.connect(id);
        let path = format!("/from-{id}");
        let (header, _) = c.ask(id, conn, 1, &create_node(&path, 0));
        assert_eq!(header.err, 0, "through {id}, leader {leader}");
        let (header, body) = c.ask(id, conn, 2, &Request::Sync { path: "/".into() });
        assert_eq!(header.err, 0);
        let echoed = Ok(Response::Sync { path: "/".into() });
        assert_eq!(Response::decode(OpCode::Sync, &body), echoed);
    }
    assert!(c.agrees());
}

#[test]
fn a_crashed_leader_is_replaced_and_nothing_is_lost() {
    let (mut c, leader) = Cluster::with_leader(3);
    let (conn, session, password) = c.connect(leader);
    c.expect_ok(leader, conn, 1, &create_node("/kept", 0));
    c.expect_ok(leader, conn, 2, &create_node("/mine", 1));
    c.crash(leader);
    c.run(20_000);
    let next = c.leader().expect("another leader");
    assert_ne!(next, leader);
    let request = reattach(session, password);
    let (conn, again, _) = c.handshake(next, &request).expect("the session survives");
    assert_eq!(again, session);
    c.expect_ok(next, conn, 3, &get("/kept", false));
    c.expect_ok(next, conn, 4, &get("/mine", false));
    c.boot(leader);
    c.run(20_000);
    c.expect_ok(next, conn, 5, &set("/kept", "w"));
    assert!(c.agrees(), "the old leader has caught up");
}

/// Covers a leader that crashes, and one that is paused and then resumes with its queued messages.
#[test]
fn clients_of_other_servers_do_not_notice_a_failover() {
    for comes_back in [false, true] {
        let (mut c, leader) = Cluster::with_leader(3);
        let follower = c.others(leader)[0];
        let (conn, _, _) = c.connect(follower);
        let (leaving, _, _) = c.connect(follower);
        let sequential = create_node("/s-", 2);
        c.ask(follower, conn, 1, &sequential);
        // This create consumes the next sequence number.
        let own = create_node("/own", 1);
        c.ask(follower, leaving, 1, &own);
        c.pause(leader);
        for xid in 2..=9 {
            c.send(follower, conn, xid, &sequential);
        }
        c.run_until_idle();
        if !comes_back {
            c.crash(leader);
        }
        c.send(follower, conn, 10, &get("/s-0000000000", false));
        c.send(follower, leaving, 2, &CLOSE);
        c.hang_up(follower, leaving);
        c.run(1_500);
        if comes_back {
            c.resume(leader);
            c.run(1_500);
        }
        for xid in 2..=9 {
            let (header, body) = c.reply(conn).expect("a response, however late");
            assert_eq!((header.xid, header.err), (xid, 0));
            let path = format!("/s-{xid:010}").into();
            let created = Response::decode(OpCode::Create, &body);
            assert_eq!(
                created,
                Ok(Response::Create { path }),
                "applied once, in order"
            );
        }
        assert_eq!(c.reply(conn).expect("the read").0.xid, 10);
        let next = c.leader().expect("a successor");
        assert_ne!(next, leader);
        let (other, _, _) = c.connect(next);
        let gone = c.ask(next, other, 1, &get("/own", false));
        assert_eq!(
            gone.0.err,
            ErrorCode::NoNode.to_wire(),
            "the closeSession of the disconnected client took effect"
        );
        assert!(c.agrees());
    }
}

#[test]
fn a_leader_rejects_new_clients_if_leader_serves_is_off() {
    let mut c = Cluster::configured(3, |config| config.service.leader_serves = false);
    c.run(2000);
    let leader = c.leader().expect("a leader");
    let request = ConnectRequest::default();
    for server in (1..=3).map(ServerId) {
        let connected = c.handshake(server, &request);
        assert_eq!(connected.is_some(), server != leader);
    }
}

#[test]
fn exactly_one_server_audits_the_deletion_of_an_ephemeral_node() {
    let mut c = Cluster::new(3);
    c.run(2000);
    for server in (1..=3).map(ServerId) {
        let operation = "operation=ephemeralZNodeDeletionOnSessionCloseOrExpire";
        for (path, by) in [
            ("/closed", "user=10.0.0.9\tip=10.0.0.9"),
            ("/expired", "user=server"),
        ] {
            c.events.clear();
            let (conn, session, _) = c.connect(server);
            c.ask(server, conn, 1, &create_node(path, 1));
            match path {
                "/closed" => c.expect_ok(server, conn, 2, &CLOSE),
                _ => c.run(40_000),
            }
            let ends: Vec<&str> = c
                .events
                .iter()
                .filter_map(|(_, event)| match event {
                    Event::Notice(Notice::Audited(line)) => Some(line.as_str()),
                    _ => None,
                })
                .filter(|line| line.contains(operation))
                .collect();
            let end = format!("session={session}\t{by}\t{operation}\tznode={path}\tresult=success");
            assert_eq!(ends, [end], "{server}");
        }
    }
}

#[test]
fn a_write_is_audited_even_if_the_server_has_closed_its_connection() {
    let (mut c, _) = Cluster::with_leader(3);
    for server in (1..=3).map(ServerId) {
        let (conn, ..) = c.connect(server);
        c.events.clear();
        c.send(server, conn, 1, &set("/", "first"));
        c.send(server, conn, 2, &set("/", "second"));
        c.send_raw(server, conn, 3, OpCode::Auth.to_wire(), b"?");
        c.run_until_idle();
        assert!(c.reply(conn).is_none());
        let is_record =
            |(_, event): &&(_, Event)| matches!(event, Event::Notice(Notice::Audited(_)));
        assert_eq!(c.events.iter().filter(is_record).count(), 2, "{server}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_leader_limits_the_bytes_in_flight_to_each_follower"]
fn a_leader_limits_the_bytes_in_flight_to_each_follower() {
    let mut c = Cluster::new(3);
    c.run(5_000);
    let leader = c.leader().unwrap();
    let followers = c.others(leader);
    let (conn, _, _) = c.connect(leader);
    c.ask(leader, conn, 1, &create_node("/a", 0));
    followers.iter().for_each(|id| c.pause(*id));
    let data = "x".repeat(1_000_000);
    let limit = Limits::default().window_bytes;
    for xid in 0..100 {
        c.send(leader, conn, xid, &set("/a", &data));
    }
    c.run_until_idle();
    for id in &followers {
        let waiting = c.waiting_bytes(*id);
        assert!(
            (limit..limit + 2_000_000).contains(&waiting),
            "{waiting} bytes"
        );
    }
    followers.iter().for_each(|id| c.resume(*id));
    c.run_until_idle();
    assert!(c.agrees());
    let node = c.server(leader).database().tree().get("/a").unwrap();
    assert_eq!(node.stored().version, 100, "nothing is lost");
}

#[test]
fn a_notification_precedes_the_data_that_fired_it() {
    let mut c = Cluster::new(1);
    let (a, _, _) = c.connect(ONE);
    let (b, _, _) = c.connect(ONE);
    c.ask(ONE, a, 1, &create_node("/w", 0));
    c.ask(ONE, a, 2, &get("/w", true));
    c.ask(ONE, b, 1, &set("/w", "2"));
    c.send(ONE, a, 3, &get("/w", false));
    c.run_until_idle();
    assert_eq!(c.reply(a).unwrap().0.xid, -1);
    assert_eq!(c.reply(a).unwrap().0.xid, 3);
    assert!(c.reply(a).is_none());
}

#[test]
fn a_close_after_a_sync_waits_for_the_sync_response() {
    let database = Database::default();
    let config = config(ONE, Members::default()).service;
    let mut clients =
        ClientConnections::new(ONE, 2_000, 5, Limits::default(), &config, &Meter::default());
    let mut out = StepContext {
        now: Now::default(),
        database: &database,
        outbox: &mut Vec::new(),
        commands: &mut Vec::new(),
        requests: &mut Vec::new(),
        replies: &mut Vec::new(),
    };
    clients.leader_found(false, &mut out);
    let last_proposed = Zxid::ZERO;
    let led_at = Mono(0);
    let begun = LeaderReply::Begun {
        last_proposed,
        led_at,
    };
    clients.leader_replied(&begun, &mut out);
    let conn = ConnId(1);
    let session = SessionId(7);
    clients.opened(Now::default(), conn, "10.0.0.9:5000".parse().unwrap());
    let connect = ConnectRequest {
        session,
        password: Some(Password::computed(session).to_bytes().to_vec().into()),
        ..ConnectRequest::default()
    };
    clients.frame(conn, connect.to_bytes(), Mono::default(), &mut out);
    let Some(ForwardedRequest::AttachSession { id, .. }) = out.requests.pop() else {
        panic!("expected an AttachSession request")
    };
    let zxid = Zxid::new(Epoch(1), 1);
    let header = TxnHeader {
        session,
        cxid: 0,
        zxid,
        time_ms: 0,
    };
    let attached = Txn::CreateSession {
        timeout_ms: 2000,
        password: None,
        owner: Some(SessionOwner {
            server: ONE,
            conn: id.conn,
        }),
    };
    let attached = Database::default().apply_txn(zxid, header, attached);
    clients.applied(zxid, &attached.expect("the transaction applies"), &mut out);
    out.requests.clear();
    for (xid, request) in [(1, Request::Sync { path: "/".into() }), (2, CLOSE)] {
        clients.frame(conn, request.frame(xid), Mono::default(), &mut out);
    }
    let [ForwardedRequest::Sync { id, .. }] = out.requests[..] else {
        panic!("{:?}", out.requests)
    };
    let upto = Zxid::ZERO;
    clients.leader_replied(&LeaderReply::Synced { id, upto }, &mut out);
    let [
        ForwardedRequest::Sync { .. },
        ForwardedRequest::Write(write),
    ] = &out.requests[..]
    else {
        panic!("{:?}", out.requests)
    };
    assert_eq!(write.cxid, 2);
}

#[test]
fn a_stopping_server_drains_its_requests_and_is_replaced_immediately() {
    for stopped in 1..=3 {
        let (mut c, leader) = Cluster::with_leader(3);
        let stopped = ServerId(stopped);
        let (conn, _, _) = c.connect(stopped);
        let (idle, _, _) = c.connect(stopped);
        for xid in 1..=20 {
            let path = format!("/{xid}");
            c.send(stopped, conn, xid, &create_node(&path, 0));
        }
        c.stop(stopped);
        assert!(c.run_until(|c| c.server(stopped).clients().is_stopping()));
        assert!(c.server(stopped).clients().conn(conn).unwrap().is_paused());
        c.run_until_idle();
        assert_eq!(c.halted, [(stopped, None)], "leader {leader}");
        for xid in 1..=20 {
            assert_eq!(c.reply(conn).expect("a response").0.xid, xid);
        }
        assert!(c.reply(conn).is_none() && c.reply(idle).is_none(), "closed");
        c.crash(stopped);
        // The election needs no timeout, because all remaining servers agree immediately.
        c.run(10);
        let next = c.leader().expect("a successor");
        let (conn, _, _) = c.connect(next);
        c.expect_ok(next, conn, 1, &get("/20", false));
        assert!(c.agrees());
    }
}

#[test]
fn a_sole_voter_stops_once_its_mark_covers_its_last_write() {
    let (mut c, leader) = Cluster::with_leader(1);
    let (conn, _, _) = c.connect(leader);
    c.expect_ok(leader, conn, 1, &create_node("/last", 0));
    c.stop(leader);
    c.run_until_idle();
    assert_eq!(c.halted, []);
    c.run(2 * LOG_MARK_MS);
    assert_eq!(c.halted, [(leader, None)]);
}

#[test]
fn a_server_without_a_quorum_can_be_stopped() {
    let (mut c, leader) = Cluster::with_leader(3);
    let (conn, _, _) = c.connect(leader);
    for other in c.others(leader) {
        c.mute(other);
    }
    c.send(leader, conn, 1, &create_node("/never", 0));
    c.stop(leader);
    c.run(STOP_MS_MAX - 1);
    assert_eq!(c.halted, []);
    c.run(1);
    assert_eq!(c.halted, [(leader, None)]);
}

#[test]
fn a_failed_multi_changes_nothing() {
    let mut c = Cluster::new(1);
    let (conn, _, _) = c.connect(ONE);
    let missing = DeleteRequest {
        path: "/missing".into(),
        version: -1,
    };
    let ops = vec![MultiOp::Create(create("/s-", 2)), MultiOp::Delete(missing)];
    // The multi fails, so the next sequential create must get the sequence number that the create
    // in the multi would have used.
    c.send(ONE, conn, 1, &Request::Write(WriteRequest::Multi(ops)));
    c.send(ONE, conn, 2, &create_node("/s-", 2));
    c.run_until_idle();
    let (header, _) = c.reply(conn).unwrap();
    assert_eq!(
        (header.xid, header.err),
        (1, 0),
        "the failure is in the body"
    );
    let (_, body) = c.reply(conn).unwrap();
    assert_eq!(
        Response::decode(OpCode::Create, &body),
        Ok(Response::Create {
            path: "/s-0000000000".into()
        }),
    );
}

#[test]
fn container_and_ttl_nodes_are_deleted_by_the_leader() {
    let mut c = Cluster::new(3);
    c.run(5_000);
    let leader = c.leader().unwrap();
    let (conn, _, _) = c.connect(leader);
    let make = |c: &mut Cluster, op, path: &str, flags| {
        let request = CreateRequest {
            op,
            ..create(path, flags)
        };
        c.error_of(leader, conn, 1, &WriteRequest::Create(request).into())
    };
    let ttl = |ttl_ms| CreateOp::CreateTtl { ttl_ms };
    assert_eq!(make(&mut c, CreateOp::CreateContainer, "/used", 4), 0);
    assert_eq!(make(&mut c, CreateOp::Create, "/used/child", 0), 0);
    assert_eq!(make(&mut c, CreateOp::CreateContainer, "/unused", 4), 0);
    assert_eq!(make(&mut c, ttl(100_000), "/long", 5), 0);
    assert_eq!(make(&mut c, ttl(10), "/short", 5), 0);
    let rejected = ErrorCode::BadArguments.to_wire();
    assert_eq!(make(&mut c, ttl(0), "/never", 5), rejected);
    assert_eq!(make(&mut c, ttl(10), "/never", 0), rejected);
    let exists = |c: &Cluster, path: &str| c.server(ONE).database().tree().get(path).is_some();
    c.run(130_000);
    assert!(!exists(&c, "/short") && exists(&c, "/long"));
    assert!(exists(&c, "/used") && exists(&c, "/unused"));
    let (conn, _, _) = c.connect(leader);
    let delete = Request::delete("/used/child", -1);
    c.expect_ok(leader, conn, 2, &delete);
    c.run(300_000);
    assert!(!exists(&c, "/used") && !exists(&c, "/long"));
    assert!(exists(&c, "/unused"), "it never had a child");
    assert!(c.agrees());
}

#[test]
fn the_less_common_reads_return_their_results() {
    let mut c = Cluster::new(1);
    let (conn, _, _) = c.connect(ONE);
    for (path, flags) in [("/a", 0), ("/a/b", 1), ("/a/bc", 1), ("/a/d", 0)] {
        c.ask(ONE, conn, 1, &create_node(path, flags));
    }
    let mut ask = |request: Request| {
        let (header, body) = c.ask(ONE, conn, 2, &request);
        match Response::decode(request.op(), &body) {
            Ok(response) if header.err == 0 => Ok(response),
            _ => Err(header.err),
        }
    };
    let path = || "/a".into();
    let number = Request::Read(ReadRequest::GetAllChildrenNumber { path: path() });
    let number_found = Response::GetAllChildrenNumber { number: 3 };
    assert_eq!(ask(number.clone()), Ok(number_found));
    assert!(ask(create_node("/a/d/e", 0)).is_ok());
    let number_found = Response::GetAllChildrenNumber { number: 4 };
    assert_eq!(ask(number), Ok(number_found));
    let all = &["/a/b", "/a/bc"][..];
    for (prefix, paths) in [
        ("/a/b", all),
        ("/a/bc", &["/a/bc"]),
        ("", all),
        ("/", all),
        // ZooKeeper applies Java's `String.trim`, but only to recognise "" and "/".
        (" ", all),
        ("/ ", all),
        ("\0\t/\n", all),
        ("/a/b ", &[]),
        ("/\u{a0}", &[]),
    ] {
        let request = ReadRequest::GetEphemerals {
            prefix: prefix.into(),
        };
        let paths = paths.iter().map(|&path| path.into()).collect();
        let expected = Response::GetEphemerals { paths };
        assert_eq!(ask(request.into()), Ok(expected), "{prefix:?}");
    }
    let ops = vec![
        ReadOp::GetChildren { path: path() },
        ReadOp::GetData {
            path: "/none".into(),
        },
    ];
    let Ok(Response::Multi(results)) = ask(Request::Read(ReadRequest::MultiRead(ops))) else {
        panic!("a multiRead has results");
    };
    assert!(matches!(&results[0], MultiResult::GetChildren { children } if children.len() == 3));
    assert_eq!(results[1], MultiResult::Error { err: -101 });
    let Ok(Response::WhoAmI(ids)) = ask(Request::Read(ReadRequest::WhoAmI)) else {
        panic!("every client has an identity");
    };
    assert_eq!(ids[0].scheme, "ip");
    let kind = WatcherType::Any;
    let mode = AddWatchMode::Persistent;
    let add = ReadRequest::AddWatch { path: path(), mode };
    let check = ReadRequest::CheckWatches { path: path(), kind };
    let remove = ReadRequest::RemoveWatches { path: path(), kind };
    let missing = Err(ErrorCode::NoWatcher.to_wire());
    assert_eq!(ask(remove.clone().into()), missing);
    assert_eq!(ask(add.into()), Ok(Response::AddWatch));
    assert!(ask(check.into()).is_ok());
    assert!(ask(remove.into()).is_ok());
}

/// In ZooKeeper, pipelined writes and the operations of a multi can exceed a hard quota limit,
/// because its quota check ignores writes that have not been applied yet.
#[test]
fn a_hard_limit_holds_for_pipelined_requests() {
    let mut c = Cluster::new(1);
    let (conn, _, _) = c.connect(ONE);
    let quota = "/zookeeper/quota/app";
    let limits = format!("{quota}/zookeeper_limits");
    let stats = format!("{quota}/zookeeper_stats");
    for path in ["/app", quota, &limits, &stats] {
        c.expect_ok(ONE, conn, 1, &create_node(path, 0));
    }
    c.expect_ok(
        ONE,
        conn,
        2,
        &set(&limits, "countHardLimit=4,byteHardLimit=9"),
    );
    for i in 0..5 {
        c.send(ONE, conn, i, &create_node(&format!("/app/{i}"), 0));
    }
    c.run_until_idle();
    let errors = [(); 5].map(|()| c.reply(conn).expect("a reply").0.err);
    assert_eq!(errors, [0, 0, 0, -125, -125]);
    let (header, _) = c.ask(ONE, conn, 6, &set("/app/0", "123456"));
    assert_eq!(header.err, 0, "9 bytes are used");
    let (header, _) = c.ask(ONE, conn, 7, &set("/app/1", "12"));
    assert_eq!(header.err, -125);
    let replaced = Request::Write(WriteRequest::Multi(vec![
        MultiOp::Delete(DeleteRequest {
            path: "/app/0".into(),
            version: -1,
        }),
        MultiOp::Create(create("/app/5", 0)),
    ]));
    let (_, body) = c.ask(ONE, conn, 8, &replaced);
    let results = Response::decode(OpCode::Multi, &body);
    let created = MultiResult::Create {
        path: "/app/5".into(),
    };
    let expected = Response::Multi(vec![MultiResult::Delete, created]);
    assert_eq!(results, Ok(expected));
    let (_, body) = c.ask(ONE, conn, 9, &get(&stats, false));
    let Ok(Response::GetData { data, .. }) = Response::decode(OpCode::GetData, &body) else {
        panic!("expected a getData response");
    };
    assert_eq!(data.as_deref(), Some(&b"count=4,bytes=4"[..]));
}

#[test]
fn a_slow_request_is_reported_with_its_path() {
    let mut c = Cluster::configured(3, |config| config.service.slow_request_ms = Some(300));
    c.run(2000);
    let leader = c.leader().expect("a leader");
    let conn = c.connect(leader).0;
    for (xid, path, delay_ms) in [(1, "/fast", 299), (2, "/slow", 300)] {
        c.others(leader).into_iter().for_each(|id| c.pause(id));
        let frame = create_node(path, 0).frame(xid);
        let received = c.now().mono;
        c.input(
            leader,
            Input::ClientFrame {
                conn,
                frame,
                received,
            },
        );
        c.run(delay_ms);
        c.others(leader).into_iter().for_each(|id| c.resume(id));
        c.run_until_idle();
    }
    let slow = c.events.iter().filter_map(|(_, event)| match event {
        Event::Notice(Notice::SlowRequest(slow)) => {
            Some((slow.op, slow.path.as_deref(), slow.latency_ms))
        }
        _ => None,
    });
    assert_eq!(Vec::from_iter(slow), [(OpCode::Create, Some("/slow"), 300)]);
}
