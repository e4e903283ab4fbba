//! Tests features of histories recorded with Apache ZooKeeper: dozens of sessions that expire
//! together, recordings that begin with existing nodes, notifications without a zxid, and
//! `sync = leader`.

use crate::handwritten::{create_with, stat, verify, with_tries};
use crate::op;
use gamekeeper_checker::history::{
    Acl, Body, ErrorCode, EventType, Header, History, Op, Record, Reply, SessionEvent, Start,
    StartNode, Stat, SyncGuarantee, Value, World,
};
use gamekeeper_checker::{Options, Property, Verdict, check_verified};

/// Builds a history: each client has one session, whose id is the client's process number.
struct Builder {
    history: History,
    time: u64,
    xid: i32,
}

const EPHEMERAL: bool = true;

impl Builder {
    fn new(header: Header) -> Builder {
        Builder {
            history: History::new(header),
            time: 0,
            xid: 0,
        }
    }

    fn push(&mut self, client: u32, body: Body) {
        self.time += 1_000_000;
        self.history.push(client, self.time, body);
    }

    fn open(&mut self, client: u32) {
        let event = SessionEvent::Connected {
            session: client.into(),
            timeout_ms: 4000,
            reattached: false,
            address: None,
        };
        self.push(client, Body::Session(event));
    }

    fn ask(&mut self, client: u32, op: Op, zxid: i64, result: Result<Reply, ErrorCode>) {
        self.xid += 1;
        let xid = self.xid;
        let session = client.into();
        self.push(client, Body::Invoke { session, xid, op });
        self.push(client, Body::Return { xid, zxid, result });
    }

    fn create(&mut self, client: u32, path: &str, ephemeral: bool, zxid: i64) {
        let op = create_with(path, ephemeral, false);
        self.ask(client, op, zxid, Ok(Reply::Path(path.into())));
    }

    fn names(&mut self, client: u32, path: &str, names: &[String], zxid: i64) {
        let op = op::children(path);
        let names = names.iter().map(|name| name.as_str().into()).collect();
        self.ask(client, op, zxid, Ok(Reply::Names(names)));
    }

    fn set(&mut self, client: u32, path: &str, stat: Stat) {
        let op = op::set(path, "", -1);
        self.ask(client, op, stat.mzxid, Ok(Reply::Stat(stat)));
    }

    fn valid(&self) {
        self.valid_within(Options::default().tries_max);
    }

    fn valid_within(&self, tries_max: u64) {
        let verdict = check_verified(&self.history, &with_tries(tries_max));
        assert_eq!(verdict.word(), "valid", "{verdict}");
    }

    fn invalid(&self, word: &str) {
        match verify(&self.history) {
            Verdict::Invalid(violation) => assert!(violation.reason.contains(word), "{violation}"),
            other => panic!("{other:?}"),
        }
    }
}

/// Returns the names of the ephemeral nodes of clients `from..to`, in reverse order.
fn names(from: u32, to: u32) -> Vec<String> {
    (from..to)
        .rev()
        .map(|client| format!("e{client}"))
        .collect()
}

/// Sixty sessions expire one by one, and only the reads of another client show the order. The
/// search tries only a few zxids, because each read shows whether an ephemeral node still exists,
/// and so bounds the zxid at which the node's session ended.
#[test]
fn mass_session_expiry_is_ordered_by_reads_of_ephemeral_nodes() {
    const MANY: u32 = 60;
    let mut builder = Builder::new(Header::default());
    builder.open(1000);
    builder.create(1000, "/q", !EPHEMERAL, 1);
    for client in 1..=MANY {
        builder.open(client);
        let path = format!("/q/e{client}");
        builder.create(client, &path, EPHEMERAL, 1 + i64::from(client));
    }
    // Let the sessions time out. They end at zxids 101, 103 and so on, each directly before a write
    // by the reading client.
    builder.time += 5_000_000_000;
    builder.create(1000, "/r", !EPHEMERAL, 100);
    let mut stat = stat(100, 100, 0, "");
    for gone in 1..=MANY {
        stat.mzxid += 2;
        stat.version += 1;
        stat.ctime = 5000;
        stat.mtime = 5000 + stat.mzxid;
        builder.set(1000, "/r", stat);
        builder.names(1000, "/q", &names(gone + 1, MANY + 1), stat.mzxid);
    }
    builder.valid_within(2 * u64::from(MANY));
    // A read that shows `/q/e1` again, after its session has ended, is a violation.
    builder.names(1000, "/q", &names(1, 2), stat.mzxid);
    builder.invalid("/q/e1 as present");
}

/// A session sends two creates and a close, and then loses its connection. Later its first node is
/// gone, and the parent's counters show that all three requests took effect. To succeed within
/// three tries, the search must put the session's end late enough to leave free zxids for both
/// creates.
#[test]
fn close_is_ordered_after_preceding_unacked_creates() {
    let mut builder = Builder::new(Header::default());
    builder.open(1);
    builder.open(2);
    builder.create(2, "/q", !EPHEMERAL, 1);
    builder.create(1, "/q/e0", EPHEMERAL, 2);
    let create = |path: &str| create_with(path, true, false);
    let session = 1;
    let ops = [create("/q/e1"), create("/q/e2"), Op::Close];
    for (xid, op) in (100..).zip(ops) {
        builder.push(1, Body::Invoke { session, xid, op });
    }
    builder.create(2, "/q/last", !EPHEMERAL, 6);
    let stat = Stat {
        czxid: 1,
        mzxid: 1,
        pzxid: 6,
        cversion: 7,
        num_children: 1,
        ..Stat::default()
    };
    let op = op::children2("/q");
    let names = vec!["last".into()];
    builder.ask(2, op, 6, Ok(Reply::NamesStat { names, stat }));
    builder.valid_within(3);
}

/// The Stat of `/run` in the start state.
fn run_stat() -> Stat {
    stat(5, 5, 0, "")
}

/// Returns a header whose start state, at zxid 7, has the node `/run` with this ACL.
fn start(acl: Vec<Acl>) -> Header {
    let node = StartNode {
        path: "/run".into(),
        data: Some(Value::from("")),
        stat: run_stat(),
        acl,
        server_deletion: None,
    };
    Header {
        start: Start::Nodes {
            zxid: 7,
            nodes: vec![node],
        },
        ..Header::default()
    }
}

fn run_acl(builder: &mut Builder) {
    let reply = Reply::Acl {
        acl: Acl::open().to_vec(),
        stat: run_stat(),
    };
    let path = "/run".into();
    builder.ask(1, Op::GetAcl { path }, 7, Ok(reply));
}

#[test]
fn a_start_node_without_an_acl_is_open_to_the_world() {
    for acl in [Vec::new(), Acl::open().to_vec()] {
        let mut builder = Builder::new(start(acl));
        builder.open(1);
        run_acl(&mut builder);
        builder.valid();
    }
    let mut builder = Builder::new(start(vec![Acl::new(1, "world", "anyone")]));
    builder.open(1);
    run_acl(&mut builder);
    builder.invalid("ACL");
}

/// If a client calls `exists` on a node without READ permission, both success and NoAuth are valid
/// with `sync = leader` (ZOOKEEPER-2590). Gamekeeper must reject the request.
#[test]
fn exists_requires_read_permission_only_on_gamekeeper() {
    let builder = |sync, reply: Result<Reply, ErrorCode>| {
        let mut builder = Builder::new(Header {
            sync,
            ..start(vec![Acl::new(31, "digest", "ann:x")])
        });
        builder.open(1);
        let op = op::exists("/run");
        builder.ask(1, op, 7, reply);
        builder
    };

    let reported = || Ok(Reply::Stat(run_stat()));
    builder(SyncGuarantee::Leader, reported()).valid();
    builder(SyncGuarantee::Leader, Err(ErrorCode::NO_AUTH)).valid();
    builder(SyncGuarantee::Quorum, Err(ErrorCode::NO_AUTH)).valid();
    builder(SyncGuarantee::Quorum, reported()).invalid("forbids");
}

/// A multi may delete a node and create it again. The node exists afterwards, even in an open
/// history.
#[test]
fn node_deleted_and_recreated_by_one_multi_exists_afterwards() {
    let mut builder = Builder::new(Header {
        world: World::Open,
        sync: SyncGuarantee::Leader,
        ..start(Vec::new())
    });
    builder.open(1);
    let create = op::create("/run", "");
    let delete = op::delete("/run", -1);
    let ops = vec![delete, create];
    let results = vec![Ok(Reply::Done), Ok(Reply::Path("/run".into()))];
    builder.ask(1, Op::Multi { ops }, 8, Ok(Reply::Multi(results)));
    // Also read a node that an unrecorded client created.
    for (path, zxid) in [("/run", 8), ("/strange", 9)] {
        let stat = Stat {
            ctime: zxid,
            mtime: zxid,
            ..stat(zxid, zxid, 0, "")
        };
        let op = op::exists(path);
        builder.ask(1, op, zxid, Ok(Reply::Stat(stat)));
    }
    builder.valid();
}

/// The response to closeSession arrives before the connection ends, and until then the session's
/// watches still fire.
#[test]
fn a_watch_may_still_fire_once_its_session_is_closed() {
    let builder = |zxid, world, path: &str| {
        let mut builder = Builder::new(Header {
            world,
            ..start(Vec::new())
        });
        builder.open(1);
        builder.open(2);
        let op = op::exists_watching("/new");
        builder.ask(1, op, 7, Err(ErrorCode::NO_NODE));
        builder.ask(1, Op::Close, 8, Ok(Reply::Done));
        builder.create(2, "/new", !EPHEMERAL, 9);
        builder.create(2, "/other", !EPHEMERAL, 10);
        let path = path.into();
        let event = EventType::NodeCreated;
        builder.push(1, Body::Notify { zxid, event, path });
        builder.push(1, Body::Session(SessionEvent::Disconnected));
        builder
    };
    for (zxid, world) in [(-1, World::Closed), (9, World::Closed), (-1, World::Open)] {
        builder(zxid, world, "/new").valid();
    }
    builder(-1, World::Closed, "/other").invalid("waiting");
}

/// Before 3.9 the zxid in a notification's header is -1 (ZOOKEEPER-4655), so notifications are
/// matched by type and path, in the order of the changes.
#[test]
fn notifications_without_a_zxid_are_matched_in_order() {
    let builder = |event, places: usize| {
        let mut builder = Builder::new(start(Vec::new()));
        builder.open(1);
        let op = op::get_watching("/run");

        let mut stat = run_stat();
        let data = Some(Value::from(""));
        builder.ask(1, op, 7, Ok(Reply::Data { data, stat }));
        stat.mzxid = 8;
        stat.version = 1;
        stat.ctime = 0;
        stat.mtime = 9;
        builder.set(1, "/run", stat);
        // Insert the notification before the set's response, or before its request.
        let path = "/run".into();
        let zxid = -1;
        let reported = Body::Notify { zxid, event, path };
        let at = builder.history.records.len() - places;
        let time = builder.history.records[at].time - 1;
        let record = Record {
            process: 1,
            server: None,
            time,
            body: reported,
        };
        builder.history.records.insert(at, record);
        builder
    };
    builder(EventType::NodeDataChanged, 1).valid();
    builder(EventType::NodeDeleted, 1).invalid("expected NodeDataChanged");
    builder(EventType::NodeDataChanged, 2)
        .invalid("arrived before the transaction at 0x8 was sent");
}

/// Asserts that only a known bug of Apache ZooKeeper explains the history: by default, the verdict
/// is valid and lists the bug. In strict mode, or with Gamekeeper's guarantees, it is invalid.
fn known(builder: &mut Builder, property: Property) {
    builder.history.header.sync = SyncGuarantee::Leader;
    let Verdict::Valid(summary) = verify(&builder.history) else {
        panic!("{}", verify(&builder.history));
    };
    let [bug] = &summary.known_bugs[..] else {
        panic!("{:?}", summary.known_bugs);
    };
    assert_eq!((bug.first.property, bug.count), (property, 1));
    let strict = Options {
        strict: true,
        ..Options::default()
    };
    let verdict = check_verified(&builder.history, &strict);
    assert_eq!(verdict.property(), Some(property), "{verdict}");
    builder.history.header.sync = SyncGuarantee::Quorum;
    let verdict = verify(&builder.history);
    assert_eq!(verdict.property(), Some(property), "{verdict}");
}

/// Until the leader has applied a setACL, it checks later writes against the old ACL.
#[test]
fn check_against_a_just_replaced_acl_is_a_known_bug() {
    let ann = || vec![Acl::new(31, "digest", "ann:x")];
    let builder = |before: Vec<Acl>, after: Vec<Acl>, pause_ms: u64| {
        let mut builder = Builder::new(start(before));
        builder.open(1);
        // With an ephemeral node, the checker must consider whether and when the session ended, so
        // this test also exercises the search.
        builder.create(1, "/e", EPHEMERAL, 8);

        let mut stat = run_stat();
        stat.aversion = 1;
        let set_acl = op::set_acl("/run", &after, -1);
        builder.ask(1, set_acl, 9, Ok(Reply::Stat(stat)));
        builder.time += pause_ms * 1_000_000;
        stat.mzxid = 10;
        stat.version = 1;
        stat.mtime = 7;
        (builder, stat)
    };
    let write = |builder: &mut Builder, reply| {
        let op = op::set("/run", "", -1);
        builder.ask(1, op, 10, reply);
    };
    let world_admin = || vec![Acl::new(16, "world", "anyone")];
    let (mut allowed, stat) = builder(Acl::open().to_vec(), ann(), 0);
    write(&mut allowed, Ok(Reply::Stat(stat)));
    known(&mut allowed, Property::AccessControl);
    let (mut denied, _) = builder(world_admin(), Acl::open().to_vec(), 0);
    write(&mut denied, Err(ErrorCode::NO_AUTH));
    known(&mut denied, Property::AccessControl);
    // One tick later, the leader must have applied the setACL.
    let (mut late, _) = builder(world_admin(), Acl::open().to_vec(), 2001);
    late.history.header.sync = SyncGuarantee::Leader;
    write(&mut late, Err(ErrorCode::NO_AUTH));
    late.invalid("was denied, but the ACL allows it");
}

/// The leader still counts the ephemeral nodes of a session whose close it has not applied yet.
#[test]
fn counting_a_child_deleted_with_its_session_is_a_known_bug() {
    let mut builder = Builder::new(start(Vec::new()));
    builder.open(1);
    builder.open(2);
    builder.create(1, "/run/e", EPHEMERAL, 8);
    builder.ask(1, Op::Close, 9, Ok(Reply::Done));
    let delete = op::delete("/run", -1);
    builder.ask(2, delete, 10, Err(ErrorCode::NOT_EMPTY));
    known(&mut builder, Property::LinearizableWrites);
}
