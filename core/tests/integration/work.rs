//! Requests whose cost is a product of sizes that a client chooses. The test bed checks the bound
//! on the work of every step, so these tests fail if a server does all the work in one step.

use crate::server::{CLOSE, ONE, create, create_node, get, set};
use crate::testbed::Cluster;
use gamekeeper_core::base::limits::Limits;
use gamekeeper_core::base::{ConnId, Input, ServerId};
use gamekeeper_core::proto::{
    Acl, AddWatchMode, AuthPacket, CreateRequest, DeleteRequest, ErrorCode, Id, MultiOp, ReadOp,
    ReadRequest, Request, SetDataRequest, WriteRequest, perms, xid,
};

const WATCHERS: usize = 60;
const OPERATIONS: usize = 800;

/// A cluster with small limits on work, so that small requests reach them.
fn cluster(servers: u8) -> Cluster {
    let limits = Limits {
        step_work: 64 << 10,
        request_work: 2 << 20,
        proposal_bytes: 64 << 10,
        ..Limits::default()
    };
    let mut c = Cluster::configured(servers, |config| {
        config.zab.limits = limits;
        config.service.audit = None;
    });
    c.run(2000);
    c
}

fn multi(ops: impl IntoIterator<Item = MultiOp>) -> Request {
    WriteRequest::Multi(ops.into_iter().collect()).into()
}

fn set_op(path: &str) -> MultiOp {
    let path = path.into();
    let data = None;
    let version = -1;
    MultiOp::SetData(SetDataRequest {
        path,
        data,
        version,
    })
}

fn create_with(path: &str, acl: Vec<Acl>) -> Request {
    let acl = Some(acl);
    let request = CreateRequest {
        acl,
        ..create(path, 0)
    };
    WriteRequest::Create(request).into()
}

fn add_identities(c: &mut Cluster, conn: ConnId) {
    for number in 0..14 {
        let packet = AuthPacket {
            scheme: Some("digest".into()),
            auth: Some(format!("{}{number}:p", "u".repeat(4000)).into()),
        };
        c.send(ONE, conn, xid::AUTH, &Request::Auth(packet));
    }
}

/// The xid and zxid of every frame that a client has received.
fn received(c: &mut Cluster, conn: ConnId) -> Vec<(i32, i64)> {
    let frames = std::iter::from_fn(|| c.reply(conn));
    frames
        .map(|(header, _)| (header.xid, header.zxid))
        .collect()
}

fn xids(c: &mut Cluster, conn: ConnId) -> Vec<i32> {
    received(c, conn).into_iter().map(|(xid, _)| xid).collect()
}

fn is_rejected(c: &mut Cluster, conn: ConnId, request: &Request) -> bool {
    let code = ErrorCode::MarshallingError.to_wire().to_be_bytes();
    let (_, body) = c.ask(ONE, conn, 1, request);
    body.windows(4).any(|bytes| bytes == code)
}

/// Creates `/p` with a long ACL, and connections that watch it.
fn watched_node(c: &mut Cluster, server: ServerId) -> (ConnId, Vec<ConnId>) {
    let (writer, ..) = c.connect(server);
    let padded = |n| Id::new("ip", format!("192.0.2.{n}/{}32", "0".repeat(500)));
    let ids = (0..199).map(padded).chain([Id::new("ip", "10.0.0.0/8")]);
    let acl = ids.map(|id| Acl::new(perms::ALL, id)).collect();
    c.expect_ok(server, writer, 1, &create_with("/p", acl));
    let path = "/p".into();
    let mode = AddWatchMode::PersistentRecursive;
    let watch = ReadRequest::AddWatch { path, mode }.into();
    let watcher = |_| {
        let (conn, ..) = c.connect(server);
        c.expect_ok(server, conn, 1, &watch);
        conn
    };
    (writer, (0..WATCHERS).map(watcher).collect())
}

fn flood() -> Request {
    multi(vec![set_op("/p"); OPERATIONS])
}

#[test]
fn a_flood_of_notifications_delays_only_the_responses_of_its_watchers() {
    let mut c = cluster(1);
    let server = ONE;
    let (writer, watchers) = watched_node(&mut c, server);
    let (other, ..) = c.connect(server);
    c.expect_ok(server, other, 1, &get("/", true));
    c.send(server, writer, 2, &flood());
    assert!(c.run_until(|c| !c.inbox[&writer].is_empty()));
    let zxid = received(&mut c, writer)[0].1;
    c.send(server, watchers[0], 7, &get("/p", false));
    c.send(server, watchers[1], xid::PING, &Request::Ping);
    c.send(server, other, 8, &set("/", "new"));
    assert!(c.run_until(|c| c.inbox[&other].len() == 2));
    assert_eq!(xids(&mut c, other), [xid::NOTIFICATION, 8]);
    assert!(c.inbox[&watchers[2]].len() < OPERATIONS / 2);
    c.run_until_idle();
    let notifications = [xid::NOTIFICATION; OPERATIONS];
    assert_eq!(
        xids(&mut c, watchers[0]),
        [&notifications[..], &[7]].concat()
    );
    let frames = received(&mut c, watchers[1]);
    let pong = frames.iter().position(|(xid, _)| *xid == xid::PING);
    assert!(pong.is_some_and(|at| at < OPERATIONS && frames[at].1 < zxid));
    for watcher in &watchers[2..] {
        assert_eq!(xids(&mut c, *watcher), notifications);
    }
}

#[test]
fn a_watcher_that_is_behind_gets_its_frames_in_the_order_of_the_log() {
    // In the second pipeline, the last write is forwarded before the read has completed, so the
    // read cannot wait for a later step.
    let pipelines = [
        (
            vec![flood(), set("/p", "a"), get("/p", false)],
            vec![1, -1, 2, 3],
        ),
        (
            vec![flood(), get("/", true), set("/", "b")],
            vec![1, 2, -1, 3],
        ),
        (vec![flood(), CLOSE], vec![1, 2]),
    ];
    for (pipeline, expected) in pipelines {
        let mut c = cluster(1);
        let conn = watched_node(&mut c, ONE).1[0];
        (1..)
            .zip(&pipeline)
            .for_each(|(xid, request)| c.send(ONE, conn, xid, request));
        c.run_until_idle();
        let expected = [vec![xid::NOTIFICATION; OPERATIONS], expected].concat();
        assert_eq!(xids(&mut c, conn), expected);
    }
}

#[test]
fn the_leader_processes_a_backlog_in_several_steps() {
    let mut c = cluster(1);
    let (conn, ..) = c.connect(ONE);
    add_identities(&mut c, conn);
    c.run_until_idle();
    received(&mut c, conn);
    let acl = (0..4).map(|perms| Acl::new(perms, Id::new("auth", "")));
    let expanding = create_with("/missing/node", acl.collect());
    (1..=50).for_each(|xid| c.send(ONE, conn, xid, &expanding));
    c.run_until_idle();
    assert_eq!(xids(&mut c, conn), Vec::from_iter(1..=50));
}

#[test]
fn a_follower_applies_a_backlog_in_several_steps() {
    let mut c = cluster(3);
    let leader = c.leader().expect("a leader");
    let follower = c.others(leader)[0];
    let (conn, ..) = c.connect(leader);
    c.pause(follower);
    for xid in 1..=40 {
        c.expect_ok(leader, conn, xid, &multi(vec![set_op("/"); OPERATIONS]));
    }
    c.resume(follower);
    c.run_until_idle();
    assert!(c.agrees());
}

#[test]
fn reads_behind_the_writes_of_many_connections_take_several_steps() {
    for last in [get("/", false), set("/", "last")] {
        let mut c = cluster(1);
        let conns: Vec<ConnId> = (0..WATCHERS).map(|_| c.connect(ONE).0).collect();
        for conn in &conns {
            c.send(ONE, *conn, 0, &set("/", "first"));
            (1..500).for_each(|xid| c.send(ONE, *conn, xid, &Request::exists("/", false)));
            c.send(ONE, *conn, 500, &last);
        }
        c.run_until_idle();
        for conn in conns {
            let frames = received(&mut c, conn);
            assert!(frames.iter().map(|(xid, _)| *xid).eq(0..=500));
            assert!(frames.is_sorted_by_key(|(_, zxid)| *zxid));
        }
    }
}

#[test]
fn a_multi_that_forces_repeated_quota_recounts_is_rejected() {
    let mut c = cluster(1);
    let (conn, ..) = c.connect(ONE);
    c.expect_ok(ONE, conn, 1, &create_node("/q", 0));
    c.expect_ok(ONE, conn, 1, &create_node("/zookeeper/quota/q", 0));
    let stats = "/zookeeper/quota/q/zookeeper_stats";
    let path = stats.into();
    let version = -1;
    let toggle = [
        MultiOp::Create(create(stats, 0)),
        MultiOp::Delete(DeleteRequest { path, version }),
    ];
    let request = |toggles: usize| {
        let nodes = (0..300).map(|n| MultiOp::Create(create(&format!("/q/{n}"), 0)));
        multi(nodes.chain(toggle.iter().cloned().cycle().take(2 * toggles)))
    };
    assert!(is_rejected(&mut c, conn, &request(100)));
    assert!(!is_rejected(&mut c, conn, &request(1)));
}

#[test]
fn a_long_read_behind_a_sync_or_a_write_waits_for_a_step_of_its_own() {
    let mut c = cluster(3);
    let (conn, ..) = c.connect(ONE);
    for first in [Request::Sync { path: "/".into() }, set("/", "new")] {
        c.send(ONE, conn, 1, &first);
        c.send(ONE, conn, 2, &Request::get_children("/", false));
        assert!(c.run_until(|c| !c.inbox[&conn].is_empty()));
        assert_eq!(xids(&mut c, conn), [1]);
        c.run_until_idle();
        assert_eq!(xids(&mut c, conn), [2]);
    }
}

#[test]
fn a_multi_is_limited_by_its_audit_records() {
    for is_audited in [false, true] {
        let mut c = Cluster::configured(1, |config| {
            config.service.audit = is_audited.then(|| "server".into());
        });
        c.run(2000);
        let (conn, ..) = c.connect(ONE);
        let request = multi(vec![set_op("/"); 30_000]);
        assert_eq!(is_rejected(&mut c, conn, &request), is_audited);
    }
}

#[test]
fn a_multi_is_limited_by_the_depth_of_its_paths() {
    let mut c = cluster(1);
    let (conn, ..) = c.connect(ONE);
    for depth in 1..=100 {
        c.expect_ok(ONE, conn, 1, &create_node(&"/a".repeat(depth), 0));
    }
    let sets = |path: &str| multi(vec![set_op(path); OPERATIONS]);
    assert!(!is_rejected(&mut c, conn, &sets("/a")));
    assert!(is_rejected(&mut c, conn, &sets(&"/a".repeat(100))));
}

#[test]
fn listing_children_does_not_read_the_path_of_their_parent() {
    let mut c = cluster(1);
    let (conn, ..) = c.connect(ONE);
    let parent = format!("/{}", "p".repeat(20_000));
    c.expect_ok(ONE, conn, 1, &create_node(&parent, 0));
    for n in 0..200 {
        c.expect_ok(ONE, conn, 1, &create_node(&format!("{parent}/{n}"), 0));
    }
    let path = parent.into();
    let reads = ReadRequest::MultiRead(vec![ReadOp::GetChildren { path }; 30]);
    c.expect_ok(ONE, conn, 1, &reads.into());
}

#[test]
fn a_connection_is_closed_if_reads_queued_before_a_write_become_too_expensive() {
    let mut c = cluster(3);
    let (conn, ..) = c.connect(ONE);
    let (other, ..) = c.connect(ONE);
    c.expect_ok(ONE, conn, 1, &create_node("/p", 0));
    let read = ReadRequest::MultiRead(vec![ReadOp::GetData { path: "/p".into() }; 10]);
    c.send(ONE, other, 1, &set("/p", &"x".repeat(500_000)));
    c.send(ONE, conn, 0, &set("/", "first"));
    (1..5).for_each(|xid| c.send(ONE, conn, xid, &read.clone().into()));
    c.send(ONE, conn, 5, &set("/", "last"));
    c.run_until_idle();
    assert!(c.inbox[&conn].back().is_some_and(|frame| frame.is_empty()));
}

#[test]
fn a_multi_is_limited_by_the_acl_entries_that_it_frees() {
    let mut c = cluster(1);
    let (conn, ..) = c.connect(ONE);
    for node in 0..150 {
        let entry = |n| Acl::new(perms::ALL, Id::new("digest", format!("{n}:x")));
        let acl = (0..199).chain([200 + node]).map(entry).collect();
        c.expect_ok(ONE, conn, 1, &create_with(&format!("/{node}"), acl));
    }
    let delete = |node| {
        let path = format!("/{node}").into();
        let version = -1;
        MultiOp::Delete(DeleteRequest { path, version })
    };
    assert!(is_rejected(&mut c, conn, &multi((0..150).map(delete))));
    assert!(!is_rejected(&mut c, conn, &multi((0..50).map(delete))));
}

#[test]
fn a_connection_with_many_watches_skips_the_events_of_others() {
    let mut c = cluster(1);
    let (writer, watchers) = watched_node(&mut c, ONE);
    let (other, ..) = c.connect(ONE);
    for n in 0..2 * OPERATIONS {
        c.ask(ONE, other, 1, &Request::exists(&format!("/{n}"), true));
    }
    c.send(ONE, writer, 2, &flood());
    assert!(c.run_until(|c| !c.inbox[&writer].is_empty()));
    let notified = c.inbox[&watchers[0]].len();
    c.send(ONE, other, 2, &get("/", false));
    assert!(c.run_until(|c| !c.inbox[&other].is_empty()));
    assert_eq!(c.inbox[&watchers[0]].len(), notified);
}

#[test]
fn watchers_that_pipeline_reads_between_writes_survive_a_flood() {
    // Without `watch`, the pipelines arrive before the flood is applied, so the second write
    // overtakes the read. With `watch`, they arrive after the flood is applied.
    for watch in [false, true] {
        let mut c = cluster(1);
        let (writer, watchers) = watched_node(&mut c, ONE);
        c.send(ONE, writer, 2, &flood());
        assert!(c.run_until(|c| !watch || !c.inbox[&writer].is_empty()));
        for conn in &watchers {
            c.send(ONE, *conn, 1, &set("/", "a"));
            c.send(ONE, *conn, 2, &get("/p", watch));
            c.send(ONE, *conn, 3, &set("/", "b"));
        }
        c.run_until_idle();
        let expected = [vec![xid::NOTIFICATION; OPERATIONS], vec![1, 2, 3]].concat();
        for conn in watchers {
            assert!(
                c.inbox[&conn].iter().all(|frame| !frame.is_empty()),
                "closed"
            );
            let (xids, zxids): (Vec<_>, Vec<_>) = received(&mut c, conn).into_iter().unzip();
            assert_eq!(xids, expected);
            assert!(zxids.is_sorted() && zxids[OPERATIONS + 1] < zxids[OPERATIONS + 2]);
        }
    }
}

fn log_bytes(c: &Cluster, server: ServerId) -> u64 {
    c.server(server).service().clients().watches().log_bytes()
}

/// Creates a child of `/p`, and returns a multi on it that adds 1 MB to the event log.
fn multi_of_long_paths(c: &mut Cluster, server: ServerId, writer: ConnId) -> Request {
    let path = format!("/p/{}", "n".repeat(10_000));
    c.expect_ok(server, writer, 1, &create_node(&path, 0));
    multi(vec![set_op(&path); 50])
}

/// Sends more events than the log of the watchers' server can hold, and checks that none is lost.
fn fill_the_event_log(mut c: Cluster, writing: ServerId, watching: ServerId) {
    const MULTIS: usize = 100;
    let congested = Limits::default().watches.congested_bytes;
    let (other, watchers) = watched_node(&mut c, watching);
    let (writer, ..) = c.connect(writing);
    let sets = multi_of_long_paths(&mut c, writing, writer);
    (0..MULTIS).for_each(|_| c.send(writing, writer, 2, &sets));
    assert!(c.run_until(|c| log_bytes(c, watching) > congested));
    c.send(watching, other, 1, &set("/p", "a"));
    assert!(c.run_until(|c| !c.inbox[&other].is_empty()));
    assert!(log_bytes(&c, watching) > congested);
    c.run(3000);
    assert_eq!(c.inbox[&writer].len(), MULTIS);
    for conn in watchers {
        assert_eq!(c.inbox[&conn].len(), 50 * MULTIS + 2);
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_writer_that_fills_the_event_log_waits_and_other_writers_do_not"]
fn a_writer_that_fills_the_event_log_waits_and_other_writers_do_not() {
    fill_the_event_log(with_event_log(1, 64 << 20), ONE, ONE);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_writer_on_a_follower_that_fills_the_event_log_of_the_leader_waits"]
fn a_writer_on_a_follower_that_fills_the_event_log_of_the_leader_waits() {
    let c = with_event_log(3, 64 << 20);
    let leader = c.leader().expect("a leader");
    fill_the_event_log(c, ONE, leader);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored a_follower_with_a_congested_event_log_paces_a_writer_on_another_follower"]
fn a_follower_with_a_congested_event_log_paces_a_writer_on_another_follower() {
    // The test bed runs the timers of lower server ids first, so the server with the highest id is
    // the slowest to send notifications. Restart it so that it is a follower.
    let (mut c, slowest) = Cluster::with_leader(3);
    c.crash(slowest);
    c.run(5000);
    c.boot(slowest);
    c.run(5000);
    assert_eq!(c.others(c.leader().expect("a leader")), [ONE, slowest]);
    watched_node(&mut c, slowest);
    let (writer, ..) = c.connect(ONE);
    let sets = multi_of_long_paths(&mut c, ONE, writer);
    (0..50).for_each(|_| c.send(ONE, writer, 2, &sets));
    c.run_until_idle();
    c.send(ONE, writer, 3, &set("/p", "a"));
    c.run_until_idle();
    assert!(!xids(&mut c, writer).contains(&3));
    c.run(1500);
    assert!(xids(&mut c, writer).contains(&3));
}

#[test]
fn the_event_log_counts_each_acl_once() {
    let mut c = cluster(1);
    let (writer, _) = watched_node(&mut c, ONE);
    c.send(ONE, writer, 2, &flood());
    assert!(c.run_until(|c| !c.inbox[&writer].is_empty()));
    // The events take about 160 kB, and their ACL more than 100 kB.
    assert!((260_000..360_000).contains(&log_bytes(&c, ONE)));
    c.run_until_idle();
    assert_eq!(log_bytes(&c, ONE), 0);
}

fn with_event_log(servers: u8, bytes: u64) -> Cluster {
    let mut limits = Limits::default();
    limits.watches.log_bytes = bytes;
    let mut c = Cluster::with_limits(servers, limits);
    c.run(2000);
    c
}

#[test]
fn events_wait_for_full_sockets_and_only_the_slowest_reader_is_closed() {
    let mut c = with_event_log(1, 700_000);
    let (writer, watchers) = watched_node(&mut c, ONE);
    let slowest = watchers[0];
    let slow = watchers[1];
    let fill = |conn, is_full| Input::ClientSocketFull { conn, is_full };
    for conn in [slowest, slow] {
        c.input(ONE, fill(conn, true));
        c.expect_ok(ONE, writer, 2, &flood());
        c.send(ONE, conn, 7, &get("/", true));
        c.expect_ok(ONE, writer, 2, &flood());
    }
    c.expect_ok(ONE, writer, 3, &set("/", "new"));
    assert!(c.inbox[&slowest][0].is_empty(), "closed");
    assert_eq!(xids(&mut c, slow).len(), 2 * OPERATIONS);
    c.input(ONE, fill(slow, false));
    c.run_until_idle();
    let mut expected = vec![xid::NOTIFICATION; 2 * OPERATIONS + 1];
    expected.insert(OPERATIONS, 7);
    assert_eq!(xids(&mut c, slow), expected);
}

#[test]
fn an_overtaken_multi_read_that_has_grown_is_not_evaluated() {
    let mut c = cluster(3);
    let [writer, reader] = [(); 2].map(|()| c.connect(ONE).0);
    let reads = ReadRequest::MultiRead(vec![ReadOp::GetData { path: "/".into() }; 100]);
    c.send(
        ONE,
        writer,
        1,
        &Request::set_data("/", vec![0; 30_000].into(), -1),
    );
    for request in [create_node("/a", 0), reads.into(), create_node("/b", 0)] {
        c.send(ONE, reader, 1, &request);
    }
    c.run_until_idle();
    assert!(c.inbox[&reader][1].is_empty(), "closed");
}
