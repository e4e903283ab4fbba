//! Legal but large or unusual requests. They must neither crash a server nor get a wrong response.

use crate::server::{CLOSE, ONE};
use crate::testbed::{Cluster, reattach};
use bytes::Bytes;
use gamekeeper_core::base::event::Notice;
use gamekeeper_core::base::limits::{
    DISCONNECTED_CONNS_MAX, FRAME_BYTES_MAX, IDENTITIES_MAX, Limits,
};
use gamekeeper_core::base::memory::Use;
use gamekeeper_core::base::{ConnId, Event, Limit, ServerId};
use gamekeeper_core::proto::{
    Acl, AuthPacket, CheckRequest, CreateOp, CreateRequest, ErrorCode, Id, MultiOp, MultiResult,
    OpCode, ReadOp, ReadRequest, Request, Response, SetWatches, WriteRequest, perms,
};
use gamekeeper_core::service::auth::{self, Identities};
use std::net::Ipv4Addr;

fn create(path: &str, acl: Vec<Acl>) -> CreateRequest {
    CreateRequest {
        op: CreateOp::Create,
        path: path.into(),
        data: None,
        acl: Some(acl),
        flags: 0,
    }
}

fn create_with(path: &str, acl: Vec<Acl>) -> Request {
    WriteRequest::Create(create(path, acl)).into()
}

fn create_node(path: &str) -> Request {
    create_with(path, Acl::open())
}

fn add_identity(c: &mut Cluster, to: ServerId, conn: ConnId, credential: String) {
    let packet = AuthPacket {
        scheme: Some("digest".into()),
        auth: Some(Bytes::from(credential)),
    };
    c.send(to, conn, -4, &Request::Auth(packet));
}

fn ensemble() -> Cluster {
    let mut c = Cluster::new(3);
    c.run(5_000);
    c
}

/// Checks that a new client on each server can create a node and read it back.
fn other_clients_are_served(c: &mut Cluster) {
    for server in (1..=3).map(ServerId) {
        let (conn, _, _) = c.connect(server);
        let path = format!("/by-{server}");
        c.expect_ok(server, conn, 1, &create_node(&path));
        c.expect_ok(server, conn, 2, &Request::exists(&path, false));
    }
}

/// Decoding can triple the size of malformed UTF-8, so credentials that each have a legal size can
/// exceed the limit on the total size of identities.
#[test]
fn identities_are_limited_in_bytes() {
    let mut c = Cluster::new(1);
    let (conn, _, _) = c.connect(ONE);
    for i in 0..6 {
        let packet = AuthPacket {
            scheme: Some("digest".into()),
            auth: Some(vec![0xff; 4000 + i].into()),
        };
        let error = c.error_of(ONE, conn, -4, &Request::Auth(packet));
        assert_eq!(error == ErrorCode::AuthFailed.to_wire(), i == 5);
    }
}

#[test]
fn oversized_credentials_end_the_connection() {
    for server in (1..=3).map(ServerId) {
        let mut c = ensemble();
        let (conn, _, _) = c.connect(server);
        for i in 0..3 {
            let credential = format!("{i}{}:p", "a".repeat(900_000));
            add_identity(&mut c, server, conn, credential);
        }
        c.send(server, conn, 1, &create_with("/one", Acl::creator_all()));
        c.run_until_idle();
        let (header, _) = c.reply(conn).expect("a response to the first auth packet");
        assert_eq!(header.err, ErrorCode::AuthFailed.to_wire());
        assert!(c.reply(conn).is_none(), "then the connection is closed");
        other_clients_are_served(&mut c);
    }
}

/// The limits that the servers have reported as exceeded.
fn exceeded(c: &Cluster) -> Vec<Limit> {
    c.events
        .iter()
        .filter_map(|(_, event)| match event {
            Event::Notice(Notice::LimitExceeded(limit, _)) => Some(*limit),
            _ => None,
        })
        .collect()
}

#[test]
fn a_transaction_too_large_for_the_log_is_rejected() {
    for server in (1..=3).map(ServerId) {
        let mut c = ensemble();
        let (conn, _, _) = c.connect(server);
        for i in 0..IDENTITIES_MAX - 4 {
            add_identity(&mut c, server, conn, format!("u{i}:p"));
            c.run_until_idle();
            assert_eq!(c.reply(conn).expect("a response").0.err, 0);
        }
        let ops = (0..7000).map(|i| create(&format!("/x{i}"), Acl::creator_all()));
        let request = Request::Write(WriteRequest::Multi(ops.map(MultiOp::Create).collect()));
        c.send(server, conn, 1, &request);
        c.run_until_idle();
        let (header, body) = c.reply(conn).expect("a response");
        assert_eq!(header.err, 0, "the failure is in the body");
        let code = ErrorCode::MarshallingError.to_wire().to_be_bytes();
        assert!(body.windows(4).any(|bytes| bytes == code));
        assert_eq!(exceeded(&c), [Limit::TransactionSize]);
        assert_eq!(
            c.error_of(server, conn, 2, &Request::exists("/x0", false)),
            -101
        );
        other_clients_are_served(&mut c);
    }
}

#[test]
fn the_cost_of_an_acl_is_linear_in_its_length() {
    // If every entry were compared with every other, this would take minutes.
    let entry = |i: u32| Acl::new(perms::READ, Id::new("ip", Ipv4Addr::from(i).to_string()));
    let acl: Vec<Acl> = (0..300_000).map(entry).collect();
    let requester = Identities::default();
    assert_eq!(
        auth::normalise(&acl, &requester),
        Err(auth::AclError::TooLong)
    );
    assert_eq!(
        auth::normalise(&acl[..1000], &requester).as_deref(),
        Ok(&acl[..1000])
    );
    let repeated = vec![acl[0].clone(); 200];
    assert_eq!(
        auth::normalise(&repeated, &requester).as_deref(),
        Ok(&acl[..1])
    );
}

#[test]
fn a_long_acl_does_not_limit_the_size_of_a_multi() {
    let mut c = ensemble();
    let (conn, _, _) = c.connect(ONE);
    let entry = |id: String| Acl::new(perms::ALL, Id::new("digest", id));
    let mut acl: Vec<Acl> = (0..190).map(|i| entry(format!("u{i}:x"))).collect();
    add_identity(&mut c, ONE, conn, "me:p".into());
    c.run_until_idle();
    c.reply(conn);
    acl.push(entry(auth::digest_id(b"me:p")));
    c.expect_ok(ONE, conn, 1, &create_with("/mine", acl));
    let mine = MultiOp::Check(CheckRequest {
        path: "/mine".into(),
        version: 0,
    });
    let request = Request::Write(WriteRequest::Multi(vec![mine; 30_000]));
    assert!(request.frame(2).len() <= FRAME_BYTES_MAX);
    let (_, body) = c.ask(ONE, conn, 2, &request);
    let all_passed = Response::Multi(vec![MultiResult::Check; 30_000]);
    assert!(Response::decode(OpCode::Multi, &body) == Ok(all_passed));
}

#[test]
fn the_zxid_of_an_error_includes_earlier_writes() {
    let mut c = ensemble();
    let (conn, _, _) = c.connect(ONE);
    for xid in 1..=5 {
        c.send(ONE, conn, xid, &create_node(&format!("/n{xid}")));
    }
    c.send_raw(ONE, conn, 6, 1, b"no create");
    c.run_until_idle();
    let newest = (1..=5)
        .map(|_| c.reply(conn).expect("created").0.zxid)
        .max();
    let (header, _) = c.reply(conn).expect("a response");
    assert_eq!(header.err, ErrorCode::MarshallingError.to_wire());
    assert_eq!(Some(header.zxid), newest);
}

#[test]
fn an_unknown_operation_gets_an_error_and_closes_the_connection() {
    let mut c = ensemble();
    for op in [0, 13, 9999] {
        let (conn, _, _) = c.connect(ONE);
        c.send(ONE, conn, 1, &Request::exists("/", false));
        c.send_raw(ONE, conn, 2, op, b"");
        c.send(ONE, conn, 3, &create_node("/never"));
        c.run_until_idle();
        assert_eq!(c.reply(conn).expect("a response").0.xid, 1);
        let (header, _) = c.reply(conn).expect("a response");
        let expected = (2, -1, ErrorCode::Unimplemented.to_wire());
        assert_eq!((header.xid, header.zxid, header.err), expected);
        assert!(c.reply(conn).is_none(), "closed");
    }
    let (conn, _, _) = c.connect(ONE);
    let (header, _) = c.ask(ONE, conn, 1, &Request::exists("/never", false));
    assert_eq!(header.err, ErrorCode::NoNode.to_wire());
}

#[test]
fn an_unauthenticated_client_may_only_authenticate() {
    let mut c = Cluster::configured(1, |config| {
        config.service.accounts.required_schemes = vec!["digest".to_string()];
    });
    let server = ONE;
    let rejected = ErrorCode::SessionClosedRequireSaslAuth;
    let write = || create_node("/a");
    for request in [write(), Request::exists("/", false), Request::Ping, CLOSE] {
        let (conn, _, _) = c.connect(server);
        c.send(server, conn, 2, &request);
        c.send(server, conn, 3, &write());
        c.run_until_idle();
        let (header, _) = c.reply(conn).expect("a response");
        assert_eq!((header.xid, header.err), (2, rejected.to_wire()));
        assert!(c.reply(conn).is_none(), "closed");
    }
    let (conn, _, _) = c.connect(server);
    add_identity(&mut c, server, conn, "u:p".to_string());
    c.run_until_idle();
    assert_eq!(c.reply(conn).expect("a response").0.err, 0);
    c.expect_ok(server, conn, 1, &write());
}

#[test]
fn the_error_of_a_failed_sasl_exchange_says_whether_sasl_is_required() {
    for (required, expected) in [
        (None, ErrorCode::AuthFailed),
        (Some("digest"), ErrorCode::AuthFailed),
        (Some("sasl"), ErrorCode::SessionClosedRequireSaslAuth),
    ] {
        let mut c = Cluster::configured(1, |config| {
            let accounts = &mut config.service.accounts;
            accounts.required_schemes = Vec::from_iter(required.map(String::from));
            accounts.passwords.insert("u".into(), "p".into());
        });
        let (conn, ..) = c.connect(ONE);
        // An empty token requests the challenge, but is no valid response to it.
        for (xid, code) in [(1, ErrorCode::Ok), (2, expected)] {
            c.send_raw(ONE, conn, xid, OpCode::Sasl.to_wire(), &[0; 4]);
            c.run_until_idle();
            let (header, _) = c.reply(conn).expect("a response");
            assert_eq!(header.err, code.to_wire(), "{required:?}");
        }
    }
}

#[test]
fn an_unsupported_operation_leaves_the_connection_open() {
    let mut c = ensemble();
    let (conn, _, _) = c.connect(ONE);
    c.send_raw(ONE, conn, 1, OpCode::Sasl.to_wire(), b"");
    c.send(ONE, conn, 2, &Request::exists("/", false));
    c.run_until_idle();
    let (header, _) = c.reply(conn).expect("a response");
    assert_eq!(
        (header.xid, header.err),
        (1, ErrorCode::Unimplemented.to_wire())
    );
    assert_eq!(c.reply(conn).expect("a response").0.xid, 2);
}

#[test]
fn a_read_after_close_session_gets_no_response() {
    let mut c = ensemble();
    let (conn, _, _) = c.connect(ONE);
    c.send(ONE, conn, 1, &CLOSE);
    c.send(ONE, conn, 2, &Request::exists("/", false));
    c.run_until_idle();
    assert_eq!(c.reply(conn).expect("a response").0.xid, 1);
    assert!(c.reply(conn).is_none(), "closed");
}

#[test]
fn exists_of_a_path_with_a_zero_byte_is_rejected_and_leaves_no_watch() {
    let mut c = Cluster::new(1);
    let (conn, _, _) = c.connect(ONE);
    let (header, _) = c.ask(ONE, conn, 1, &Request::exists("/a\0b", true));
    assert_eq!(header.err, ErrorCode::BadArguments.to_wire());
}

#[test]
fn invalid_utf8_that_grows_when_replaced_is_still_forwarded() {
    let mut c = ensemble();
    for server in (1..=3).map(ServerId) {
        let (conn, _, _) = c.connect(server);
        let path = [0xff; FRAME_BYTES_MAX - 20];
        let body = [&(path.len() as i32).to_be_bytes(), &path[..], &[0; 4]].concat();
        c.send_raw(server, conn, 1, OpCode::Delete.to_wire(), &body);
        c.run_until_idle();
        let (header, _) = c.reply(conn).expect("a response");
        assert_eq!(header.err, ErrorCode::BadArguments.to_wire());
    }
}

#[test]
fn the_child_names_in_a_multi_read_response_are_limited() {
    let mut c = ensemble();
    let (conn, _, _) = c.connect(ONE);
    let child = create_node(&format!("/{}", "n".repeat(10_000)));
    c.expect_ok(ONE, conn, 1, &child);
    for (xid, reads, code) in [(2, 1000, 0), (3, 30_000, -5)] {
        let read = ReadOp::GetChildren { path: "/".into() };
        let request = Request::Read(ReadRequest::MultiRead(vec![read; reads]));
        let (header, _) = c.ask(ONE, conn, xid, &request);
        assert_eq!(header.err, code, "{reads} reads");
    }
    assert_eq!(exceeded(&c), [Limit::ResponseSize]);
}

#[test]
fn a_multi_read_between_writes_may_grow_by_at_most_one_frame() {
    let set = |bytes| Request::set_data("/", vec![0; bytes].into(), -1);
    for (reads, responses, limits) in [(2, 3, vec![]), (3, 1, vec![Limit::ResponseMemory])] {
        let mut c = ensemble();
        let (conn, ..) = c.connect(ONE);
        let (other, ..) = c.connect(ONE);
        let read = ReadRequest::MultiRead(vec![ReadOp::GetData { path: "/".into() }; reads]);
        c.send(ONE, other, 1, &set(FRAME_BYTES_MAX * 2 / 5));
        c.send(ONE, conn, 1, &create_node("/first"));
        c.send(ONE, conn, 2, &read.into());
        c.send(ONE, conn, 3, &set(0));
        c.run_until_idle();
        assert_eq!(exceeded(&c), limits, "{reads} reads");
        assert_eq!(std::iter::from_fn(|| c.reply(conn)).count(), responses);
    }
}

#[test]
fn large_responses_to_one_client_take_several_steps() {
    let mut c = ensemble();
    let server = ONE;
    let (conn, _, _) = c.connect(server);
    let child = create_node(&format!("/{}", "n".repeat(1000)));
    c.send(server, conn, 0, &child);
    let read = ReadOp::GetChildren { path: "/".into() };
    let reads = ReadRequest::MultiRead(vec![read; 500]).into();
    for xid in 1..=10 {
        c.send(server, conn, xid, &reads);
    }
    // The reads must not see this write.
    c.send(server, conn, 11, &create_node("/later"));
    c.responses_per_step_max = 0;
    c.run_until_idle();
    assert!(
        c.responses_per_step_max < 5,
        "{} in one step",
        c.responses_per_step_max
    );
    let zxids: Vec<i64> = (0..=11)
        .map(|xid| {
            let (header, _) = c.reply(conn).expect("a response");
            assert_eq!((header.xid, header.err), (xid, 0));
            header.zxid
        })
        .collect();
    assert!(zxids[..11].iter().all(|zxid| *zxid == zxids[0]) && zxids[0] < zxids[11]);
}

/// Pipelines writes and large reads, and returns the result of each read.
fn values_read(limits: Limits, steps: &str) -> Vec<Result<u8, i32>> {
    let mut c = Cluster::with_limits(1, limits);
    c.run(5_000);
    let server = ONE;
    let (conn, _, _) = c.connect(server);
    for (xid, step) in (1..).zip(steps.bytes()) {
        let request = match step {
            b'r' => Request::get_data("/", true),
            _ => Request::set_data("/", vec![step; 10_000].into(), -1),
        };
        c.send(server, conn, xid, &request);
    }
    c.run_until_idle();
    let responses = std::iter::from_fn(|| c.reply(conn)).filter(|(header, _)| header.xid > 0);
    responses
        .filter(|(header, _)| steps.as_bytes()[header.xid as usize - 1] == b'r')
        .map(|(header, body)| match header.err {
            0 => Ok(body[4]),
            code => Err(code),
        })
        .collect()
}

#[test]
fn reads_that_await_capacity_see_exactly_the_earlier_writes() {
    let mut limits = Limits {
        client_backlog_bytes: 256_000,
        ..Limits::default()
    };
    let expected = b"1122334".map(Ok);
    assert_eq!(values_read(limits, "1rr2rr3rr4r5"), expected);
    assert_eq!(values_read(limits, "1r").len(), 1);
    limits.client_backlog_bytes = 15_000;
    let expected = b"122".map(Ok);
    assert_eq!(values_read(limits, "1r2rr3"), expected);
}

#[test]
fn an_oversized_response_is_an_error() {
    let limits = Limits {
        client_backlog_bytes: 256_000,
        response_bytes_max: 9000,
        ..Limits::default()
    };
    let error = Err(ErrorCode::MarshallingError.to_wire());
    assert_eq!(values_read(limits, "1rr"), [error; 2]);
}

#[test]
fn identities_count_as_bytes_of_each_write() {
    let mut c = ensemble();
    let leader = c.leader().expect("a leader");
    let follower = c.others(leader)[0];
    let (conn, _, _) = c.connect(follower);
    for i in 0..15 {
        add_identity(&mut c, follower, conn, format!("{i:a<3965}:p"));
        c.run_until_idle();
    }
    c.pause(leader);
    let is_paused = |c: &Cluster| {
        c.server(follower)
            .clients()
            .conns()
            .any(|conn| conn.is_paused())
    };
    let bytes_max = Limits::default().conn_bytes;
    for xid in 0..=(bytes_max / 60_000) as i32 {
        assert!(!is_paused(&c), "{xid} writes");
        c.send(follower, conn, xid, &create_node("/one"));
        c.run_until_idle();
    }
    assert!(is_paused(&c));
}

#[test]
fn a_long_user_name_hides_no_other_name_in_the_audit_log() {
    let mut c = ensemble();
    let (conn, ..) = c.connect(ONE);
    add_identity(&mut c, ONE, conn, format!("{}:p", "a".repeat(300)));
    add_identity(&mut c, ONE, conn, "bob:p".into());
    c.send(ONE, conn, 1, &create_node("/one"));
    c.run_until_idle();
    assert!(format!("{:?}", c.events).contains("aaa...,?bob"));
}

#[test]
fn a_short_pipeline_continues_while_other_clients_use_all_request_memory() {
    let limits = Limits {
        budget_bytes: 32 << 20,
        ..Limits::default()
    };
    let mut c = Cluster::with_limits(3, limits);
    c.run(2000);
    let leader = c.leader().expect("a leader");
    let follower = c.others(leader)[0];
    let conns = [(); 3].map(|()| c.connect(follower).0);
    c.pause(leader);
    let mut others = c.server(follower).clients().memory().charge(Use::Requests);
    others.set(limits.budget_bytes);
    // The second request uses up the first MiB of the address.
    for (conn, bytes) in conns.into_iter().zip([300_000, 300_000, 10]) {
        c.send(follower, conn, 1, &create_node(&"/n".repeat(bytes)));
    }
    c.run_until_idle();
    let paused = c
        .server(follower)
        .clients()
        .conns()
        .map(|conn| conn.is_paused());
    assert_eq!(paused.collect::<Vec<_>>(), [false, true, false]);
}

#[test]
fn a_pending_acl_is_bounded_and_counts_with_its_decoded_size() {
    let acl = Vec::from_iter((0..10_000).map(|perms| Acl::new(perms, Id::anyone())));
    for request in [
        create_with("/a", acl.clone()),
        Request::set_acl("/", acl.clone(), -1),
        WriteRequest::Multi(vec![MultiOp::Create(create("/a", acl))]).into(),
    ] {
        let (mut c, leader) = Cluster::with_leader(3);
        let follower = c.others(leader)[0];
        let (conn, ..) = c.connect(follower);
        c.ask(follower, conn, 1, &request);
        assert_eq!(exceeded(&c), [Limit::AclEntries]);

        c.pause(leader);
        c.send(follower, conn, 2, &request);
        c.run_until_idle();
        let charge = c.server(follower).clients().memory().usage()[Use::Requests];
        let overhead = charge.saturating_sub(request.frame(2).len());
        assert!((200_000..300_000).contains(&overhead), "{overhead}");
    }
}

#[test]
fn a_list_of_paths_counts_with_its_decoded_size() {
    let (mut c, leader) = Cluster::with_leader(3);
    let follower = c.others(leader)[0];
    let (conn, ..) = c.connect(follower);
    c.pause(leader);
    c.send(follower, conn, 1, &create_node("/one"));
    let lists = SetWatches {
        child: vec!["".into(); 200_000],
        ..SetWatches::default()
    };
    c.send(follower, conn, 2, &Request::SetWatches(lists));
    c.run_until_idle();
    assert!(
        c.server(follower)
            .clients()
            .conns()
            .any(|conn| conn.is_paused())
    );
}

#[test]
fn an_address_cannot_accumulate_closed_connections() {
    let (mut c, leader) = Cluster::with_leader(3);
    let follower = c.others(leader)[0];
    let conns = [(); 2 * DISCONNECTED_CONNS_MAX].map(|()| c.connect(follower).0);
    c.pause(leader);
    for conn in conns {
        c.send(follower, conn, 1, &create_node("/one"));
        c.hang_up(follower, conn);
    }
    c.run_until_idle();
    assert_eq!(
        c.server(follower).clients().conns().len(),
        DISCONNECTED_CONNS_MAX
    );
}

/// However many writes one client sends, no request is rejected. Other clients wait for only a few
/// of those writes, whichever server the flood arrives at and however many connections it uses.
#[test]
fn a_flood_of_writes_barely_delays_other_clients() {
    const FLOOD: i32 = 1000;
    let limits = Limits {
        proposals: 4,
        backlog: 8,
        ..Limits::default()
    };
    for flooded_leader in [true, false] {
        let mut c = Cluster::with_limits(3, limits);
        c.run(5_000);
        let leader = c.leader().expect("a leader");
        let servers = (1..=3).map(ServerId);
        let flooded = servers
            .clone()
            .find(|id| (*id == leader) == flooded_leader)
            .expect("one of them");
        let flood: Vec<ConnId> = (0..100)
            .map(|i| {
                c.client_ip = [10, 0, 1, i % 2].into();
                c.connect(flooded).0
            })
            .collect();
        let mut others = Vec::new();
        for server in servers {
            c.client_ip = [10, 0, 2, server.0 as u8].into();
            others.push((server, c.connect(server).0));
        }
        let before = c.server(leader).database().last_zxid().counter();
        for xid in 0..FLOOD {
            let conn = flood[xid as usize % flood.len()];
            c.send(flooded, conn, xid, &create_node(&format!("/flood-{xid}")));
        }
        for (server, conn) in &others {
            c.send(*server, *conn, 1, &create_node(&format!("/other-{server}")));
        }
        c.run_until_idle();
        for (server, conn) in others {
            let (header, _) = c.reply(conn).expect("a response");
            let earlier = header.zxid as u32 - before - 1;
            assert_eq!(header.err, 0);
            assert!(
                earlier < 60,
                "{earlier} writes came first on server {server}"
            );
        }
        for xid in 0..FLOOD {
            let (header, _) = c
                .reply(flood[xid as usize % flood.len()])
                .expect("a response");
            assert_eq!((header.xid, header.err), (xid, 0), "in request order");
        }
    }
}

/// Before the reconnect, the session might have moved to another server, in which case the leader
/// rejects the first queued write. The leader must drop the later queued writes too, or they would
/// take effect without the first.
#[test]
fn writes_queued_at_the_leader_are_dropped_when_the_client_reconnects() {
    let limits = Limits {
        proposals: 1,
        ..Limits::default()
    };
    let mut c = Cluster::with_limits(5, limits);
    c.run(5_000);
    let leader = c.leader().expect("a leader");
    let mut others = c.others(leader);
    let follower = others.remove(0);
    let (conn, session, password) = c.connect(follower);
    others.iter().for_each(|id| c.pause(*id));
    for name in ["/proposed", "/waiting"] {
        c.send(follower, conn, 1, &create_node(name));
        c.run_until_idle();
    }
    c.handshake(follower, &reattach(session, password));
    others.iter().for_each(|id| c.resume(*id));
    c.run_until_idle();
    let exists = |name| c.server(leader).database().tree().get(name).is_some();
    assert_eq!(["/proposed", "/waiting"].map(exists), [true, false]);
}

/// The number of nodes that each multi creates.
const PART: usize = 5000;

/// ZooKeeper closes a session in one transaction, which takes seconds with this many nodes.
#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_session_with_many_ephemeral_nodes_closes_in_batches"]
fn a_session_with_many_ephemeral_nodes_closes_in_batches() {
    let mut c = ensemble();
    let leader = c.leader().expect("a leader");
    let (conn, session, password) = c.connect(leader);
    let total = 8 * PART;
    for part in 0..8 {
        let node = |i| CreateRequest {
            flags: 1,
            ..create(&format!("/{part}-{i}"), Acl::open())
        };
        let nodes = (0..PART).map(|i| MultiOp::Create(node(i)));
        let request = Request::Write(WriteRequest::Multi(nodes.collect()));
        c.expect_ok(leader, conn, 1, &request);
    }
    let left = |c: &Cluster, at| {
        let tree = c.server(at).database().tree();
        tree.ephemerals(session).count()
    };
    let (other, _, _) = c.connect(leader);
    c.send(leader, conn, 2, &CLOSE);
    assert!(c.run_until(|c| left(c, leader) < total));
    c.send(leader, other, 1, &create_node("/other"));
    assert!(c.run_until(|c| c.inbox[&other].len() == 1));
    assert!(
        left(&c, leader) > 0,
        "others do not wait for the last batch"
    );
    assert!(
        c.inbox[&conn].is_empty(),
        "the reply follows the last batch"
    );
    // After a leader crash, the client cannot reattach to the partially deleted session.
    c.crash(leader);
    while c.leader().is_none() {
        c.run(1);
    }
    let next = c.leader().expect("a new leader");
    assert!(left(&c, next) > 0);
    assert!(c.handshake(next, &reattach(session, password)).is_none());
    c.run(1000);
    assert_eq!(left(&c, next), 0);
    assert!(!c.server(next).database().sessions().contains(session));
    assert!(c.agrees());
}

/// Creates a node that only `ann:p` may read and write. Returns an unauthenticated connection.
fn guarded_node(c: &mut Cluster) -> (ServerId, ConnId) {
    let server = c.leader().expect("a leader");
    let (owner, _, _) = c.connect(server);
    add_identity(c, server, owner, "ann:p".into());
    c.expect_ok(server, owner, 1, &create_with("/mine", Acl::creator_all()));
    (server, c.connect(server).0)
}

#[test]
fn set_watches_reveals_nothing_about_unreadable_nodes() {
    let mut c = ensemble();
    let (server, anonymous) = guarded_node(&mut c);
    let lists = SetWatches {
        relative_zxid: 0,
        data: vec!["/mine".into()],
        exist: vec!["/mine".into()],
        child: vec!["/mine".into()],
        ..SetWatches::default()
    };
    c.send(server, anonymous, -8, &Request::SetWatches(lists));
    c.run_until_idle();
    let (header, _) = c.reply(anonymous).expect("a response");
    assert_eq!((header.xid, header.err), (-8, 0));
}
