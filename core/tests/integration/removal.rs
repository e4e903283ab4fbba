//! What clients observe when a `reconfig` removes a server, or adds it again.

use crate::server::{create_node, get, set};
use crate::testbed::Cluster;
use gamekeeper_core::base::{ConnId, ServerId};
use gamekeeper_core::proto::{
    AddWatchMode, AuthPacket, ConnectRequest, ErrorCode, ReadRequest, ReconfigRequest, Request,
    WriteRequest,
};

/// Starts three servers that accept `reconfig`, and returns the leader and a follower.
fn start() -> (Cluster, [ServerId; 2]) {
    let mut c = Cluster::configured(3, |config| {
        config.zab.file.reconfig_enabled = true;
        config.service.accounts.skips_acls = true;
    });
    c.run(2000);
    let leader = c.leader().expect("a leader");
    let follower = c.others(leader)[0];
    (c, [leader, follower])
}

fn remove(server: ServerId) -> Request {
    Request::Write(WriteRequest::Reconfig(ReconfigRequest {
        leaving: Some(server.to_string()),
        version: -1,
        ..ReconfigRequest::default()
    }))
}

/// Takes the frames sent to a client, and returns the xids of those that report no error.
fn take_xids(c: &mut Cluster, conn: ConnId) -> Vec<i32> {
    let headers = std::iter::from_fn(|| Some(c.reply(conn)?.0));
    headers
        .filter(|header| header.err == 0)
        .map(|header| header.xid)
        .collect()
}

fn has_applied_joint(c: &Cluster, server: ServerId) -> bool {
    let applied = c.server(server).database().configuration();
    applied.is_some_and(|configuration| configuration.is_joint())
}

/// Asks the leader to remove itself, and pauses its disk once it has applied the joint
/// configuration.
fn remove_with_paused_disk(c: &mut Cluster, leader: ServerId) -> ConnId {
    let (conn, ..) = c.connect(leader);
    c.send(leader, conn, 1, &remove(leader));
    assert!(c.run_until(|c| has_applied_joint(c, leader)));
    c.pause_disk(leader);
    conn
}

#[test]
fn a_removed_server_does_not_keep_clients_waiting() {
    for index in 0..2 {
        let (mut c, servers) = start();
        let leaving = servers[index];
        let staying = servers[1 - index];
        c.connect(staying);
        let (conn, ..) = c.connect(leaving);
        c.expect_ok(leaving, conn, 1, &remove(leaving));
        c.run(100);
        assert_eq!(c.handshake(leaving, &ConnectRequest::default()), None);
        let conns = [leaving, staying].map(|id| c.server(id).clients().conns().count());
        assert_eq!(conns, [0, 1]);
    }
}

#[test]
fn a_removed_server_sends_queued_notifications_and_responses_before_it_disconnects() {
    const WRITES: i32 = 400;
    const READS: i32 = 40;
    for index in 0..2 {
        let (mut c, servers) = start();
        let leaving = servers[index];
        let (conn, ..) = c.connect(leaving);
        c.expect_ok(leaving, conn, 1, &create_node("/large", 0));
        c.expect_ok(leaving, conn, 2, &set("/large", &"x".repeat(1_000_000)));
        let path = "/".into();
        let mode = AddWatchMode::PersistentRecursive;
        let watch = Request::from(ReadRequest::AddWatch { path, mode });
        let watchers = Vec::from_iter((0..300).map(|_| c.connect(leaving).0));
        for watcher in &watchers {
            c.expect_ok(leaving, *watcher, 1, &watch);
        }
        let writes = (0..WRITES).map(|n| create_node(&format!("/{n}"), 0));
        let reads = (0..READS).map(|_| get("/large", false));
        for (xid, request) in (1..).zip(writes.chain([remove(leaving)]).chain(reads)) {
            c.send(leaving, conn, xid, &request);
        }
        c.run(100);
        let all = Vec::from_iter(1..=WRITES + 1 + READS);
        assert_eq!(take_xids(&mut c, conn), all);
        for watcher in watchers {
            assert!(take_xids(&mut c, watcher).len() >= WRITES as usize);
        }
        assert_eq!(c.server(leaving).clients().conns().count(), 0);
    }
}

#[test]
fn a_leader_with_a_slow_disk_replies_to_its_own_removal() {
    let (mut c, [leader, _]) = start();
    let conn = remove_with_paused_disk(&mut c, leader);
    c.run(400);
    c.resume_disk(leader);
    c.run(100);
    assert_eq!(take_xids(&mut c, conn), [1]);
}

#[test]
fn a_rejection_has_the_same_reason_before_the_leader_has_applied_the_last_reconfig() {
    let mut c = Cluster::configured(3, |config| {
        config.zab.file.reconfig_enabled = true;
        config.service.accounts.super_digest = Some("super:D/InIHSb7yEEbrWz8b9l71RjZJU=".into());
    });
    c.run(2000);
    let leader = c.leader().expect("a leader");
    let follower = c.others(leader)[0];
    let (operator, ..) = c.connect(follower);
    let (anonymous, ..) = c.connect(follower);
    let credentials = AuthPacket {
        scheme: Some("digest".into()),
        auth: Some("super:test".into()),
    };
    c.expect_ok(follower, operator, -4, &Request::Auth(credentials));
    let unchanged = remove(ServerId(9));
    c.send(follower, operator, 1, &unchanged);
    assert!(c.run_until(|c| has_applied_joint(c, leader)));
    c.pause_disk(leader);
    c.run(100);
    assert_eq!(take_xids(&mut c, operator), [1]);
    assert!(has_applied_joint(&c, leader));

    for (xid, version, leaving, expected) in [
        (1, 77, "9", ErrorCode::BadVersion),
        (2, -1, "nobody", ErrorCode::BadArguments),
        (3, -1, "9", ErrorCode::NoAuth),
    ] {
        let request = Request::Write(WriteRequest::Reconfig(ReconfigRequest {
            leaving: Some(leaving.into()),
            version,
            ..ReconfigRequest::default()
        }));
        let error = c.error_of(follower, anonymous, xid, &request);
        assert_eq!(error, expected.to_wire());
    }
    c.send(follower, operator, 2, &unchanged);
    c.run(100);
    c.resume_disk(leader);
    c.run(100);
    assert_eq!(take_xids(&mut c, operator), [2]);
}

#[test]
fn a_leader_with_a_hung_disk_does_not_block_its_own_removal() {
    let (mut c, [leader, follower]) = start();
    let (conn, ..) = c.connect(follower);
    remove_with_paused_disk(&mut c, leader);
    c.run(2000);
    assert_ne!(c.leader(), Some(leader));
    c.expect_ok(follower, conn, 1, &create_node("/a", 0));
}

#[test]
fn a_leader_with_a_disk_backlog_does_not_block_its_own_removal() {
    let (mut c, [leader, follower]) = start();
    let [operator, writer] = [(); 2].map(|()| c.connect(follower).0);
    c.expect_ok(follower, writer, 1, &create_node("/a", 0));
    c.pause_disk(leader);
    c.send(follower, operator, 1, &remove(leader));
    for xid in 2..22 {
        c.send(follower, writer, xid, &set("/a", &"x".repeat(1_000_000)));
    }
    for _ in 0..15 {
        c.run(200);
        c.resume_disk(leader);
        c.pause_disk(leader);
    }
    assert_eq!(take_xids(&mut c, operator), [1]);
}

/// A conditional request that makes these servers the only members.
fn replace_members(c: &Cluster, leader: ServerId, ids: &[ServerId]) -> Request {
    let lines = ids
        .iter()
        .map(|id| format!("server.{id}=s{id}:2888:3888;2181"));
    let current = c
        .server(leader)
        .database()
        .configuration()
        .expect("it leads");
    Request::Write(WriteRequest::Reconfig(ReconfigRequest {
        members: Some(Vec::from_iter(lines).join(",")),
        version: current.version.to_wire(),
        ..ReconfigRequest::default()
    }))
}

/// Removes a follower, and then asks for it to replace the other follower. Returns the error code
/// of that request, and the role in which the returning server is published.
fn swap_back(fault: impl Fn(&mut Cluster, ServerId)) -> (i32, Option<&'static str>) {
    let (mut c, [leader, returning]) = start();
    let (conn, ..) = c.connect(leader);
    c.expect_ok(leader, conn, 1, &remove(returning));
    c.run(100);
    fault(&mut c, returning);
    c.run(100);
    c.send(
        leader,
        conn,
        2,
        &replace_members(&c, leader, &[leader, returning]),
    );
    c.send(leader, conn, 3, &create_node("/after", 0));
    let (other, ..) = c.connect(leader);
    c.expect_ok(leader, other, 1, &create_node("/not-delayed", 0));
    c.run(2100);
    let (reply, _) = c.reply(conn).expect("the wait is bounded");
    assert_eq!((reply.xid, take_xids(&mut c, conn)), (2, vec![3]));
    let text = c
        .server(leader)
        .database()
        .configuration()
        .expect("it leads")
        .text();
    let is_published = |role: &&str| text.contains(&format!("s{returning}:2888:3888:{role}"));
    (
        reply.err,
        ["participant", "observer"].into_iter().find(is_published),
    )
}

#[test]
fn a_former_member_returns_only_if_it_catches_up() {
    let rejected = ErrorCode::NewConfigNoQuorum.to_wire();
    assert_eq!(swap_back(|_, _| ()), (0, Some("participant")));
    assert_eq!(swap_back(Cluster::crash), (rejected, None));
    assert_eq!(swap_back(Cluster::pause_disk), (rejected, Some("observer")));
}
