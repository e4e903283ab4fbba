//! Features of histories recorded with Apache ZooKeeper: dozens of sessions that expire together,
//! recordings that begin with existing nodes, notifications without a zxid, and `sync = leader`.

use crate::handwritten::create_with;
use crate::op;
use gamekeeper_checker::history::{
    Acl, Body, ErrorCode, EventType, Header, History, Op, Record, Reply, SessionEvent, Start,
    StartNode, Stat, SyncPromise, Value, World,
};
use gamekeeper_checker::{Options, Property, Verdict, check_verified};

/// Builds a history: one client per session, both with the same number.
struct Book {
    history: History,
    time: u64,
    xid: i32,
}

const EPHEMERAL: bool = true;

impl Book {
    fn new(header: Header) -> Book {
        Book {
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
        self.push(
            client,
            Body::Session(SessionEvent::Connected {
                session: client.into(),
                timeout_ms: 4000,
                reattached: false,
                address: None,
            }),
        );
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

    fn valid(&self, options: &Options) {
        match check_verified(&self.history, options) {
            Verdict::Valid(_) => {}
            other => panic!("{other:?}"),
        }
    }

    fn invalid(&self, word: &str) {
        match check_verified(&self.history, &Options::default()) {
            Verdict::Invalid(violation) => assert!(violation.reason.contains(word), "{violation}"),
            other => panic!("{other:?}"),
        }
    }
}

/// The existing names, in reverse order.
fn names(from: u32, to: u32) -> Vec<String> {
    (from..to)
        .rev()
        .map(|client| format!("e{client}"))
        .collect()
}

/// Sixty sessions expire one by one, and only the reads of another client show the order. The
/// search needs few attempts, because each read that shows or misses an ephemeral node limits the
/// end of its session.
#[test]
fn mass_session_expiry_is_ordered_by_reads_of_ephemeral_nodes() {
    const MANY: u32 = 60;
    let mut book = Book::new(Header::default());
    book.open(1000);
    book.create(1000, "/q", !EPHEMERAL, 1);
    for client in 1..=MANY {
        book.open(client);
        book.create(
            client,
            &format!("/q/e{client}"),
            EPHEMERAL,
            1 + i64::from(client),
        );
    }
    // After the timeout. Sessions end at 101, 103, …, each before a write of the reader.
    book.time += 5_000_000_000;
    book.create(1000, "/r", !EPHEMERAL, 100);
    let mut stat = Stat {
        czxid: 100,
        mzxid: 100,
        pzxid: 100,
        ..Stat::default()
    };
    for gone in 1..=MANY {
        stat.mzxid += 2;
        stat.version += 1;
        (stat.ctime, stat.mtime) = (5000, 5000 + stat.mzxid);
        book.set(1000, "/r", stat);
        book.names(1000, "/q", &names(gone + 1, MANY + 1), stat.mzxid);
    }
    let options = Options {
        tries_max: 2 * u64::from(MANY),
        ..Options::default()
    };
    book.valid(&options);
    // The node reappears.
    book.names(1000, "/q", &names(1, 2), stat.mzxid);
    book.invalid("/q/e1 existed");
}

/// A session sends two creates and a close, and then loses its connection. Later its first node is
/// gone, and the parent's counters include all three. The session end must leave free zxids for
/// both creates, so that the first zxids tried are correct.
#[test]
fn close_is_ordered_after_preceding_lost_creates() {
    let mut book = Book::new(Header::default());
    book.open(1);
    book.open(2);
    book.create(2, "/q", !EPHEMERAL, 1);
    book.create(1, "/q/e0", EPHEMERAL, 2);
    let create = |path: &str| create_with(path, true, false);
    for (op, xid) in [create("/q/e1"), create("/q/e2"), Op::Close]
        .into_iter()
        .zip(100..)
    {
        book.push(
            1,
            Body::Invoke {
                session: 1,
                xid,
                op,
            },
        );
    }
    book.create(2, "/q/last", !EPHEMERAL, 6);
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
    book.ask(2, op, 6, Ok(Reply::NamesStat { names, stat }));
    let options = Options {
        tries_max: 3,
        ..Options::default()
    };
    book.valid(&options);
}

fn start(acl: Vec<Acl>) -> Header {
    let stat = Stat {
        czxid: 5,
        mzxid: 5,
        pzxid: 5,
        ..Stat::default()
    };
    let node = StartNode {
        path: "/run".into(),
        data: Some(Value::from("")),
        stat,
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

fn run_acl(book: &mut Book) {
    let Start::Nodes { nodes, .. } = &book.history.header.start else {
        unreachable!("started with nodes")
    };
    let reply = Reply::Acl {
        acl: Acl::open().to_vec(),
        stat: nodes[0].stat,
    };
    let path = "/run".into();
    book.ask(1, Op::GetAcl { path }, 7, Ok(reply));
}

#[test]
fn a_start_node_without_an_acl_is_open_to_the_world() {
    for acl in [Vec::new(), Acl::open().to_vec()] {
        let mut book = Book::new(start(acl));
        book.open(1);
        run_acl(&mut book);
        book.valid(&Options::default());
    }
    let mut book = Book::new(start(vec![Acl::new(1, "world", "anyone")]));
    book.open(1);
    run_acl(&mut book);
    book.invalid("ACL");
}

/// For exists on a node without READ permission, either response is valid with `sync = leader`
/// (ZOOKEEPER-2590), but Gamekeeper must reject the request.
#[test]
fn exists_requires_read_permission_only_on_gamekeeper() {
    let book = |sync, reply: Result<Reply, ErrorCode>| {
        let mut book = Book::new(Header {
            sync,
            ..start(vec![Acl::new(31, "digest", "ann:x")])
        });
        book.open(1);
        let op = op::exists("/run");
        book.ask(1, op, 7, reply);
        book
    };
    let Start::Nodes { nodes, .. } = start(Vec::new()).start else {
        unreachable!("started with nodes")
    };
    let reported = || Ok(Reply::Stat(nodes[0].stat));
    book(SyncPromise::Leader, reported()).valid(&Options::default());
    book(SyncPromise::Leader, Err(ErrorCode::NO_AUTH)).valid(&Options::default());
    book(SyncPromise::Quorum, Err(ErrorCode::NO_AUTH)).valid(&Options::default());
    book(SyncPromise::Quorum, reported()).invalid("forbids");
}

/// A multi may delete a node and create it again; the node exists afterwards, also in an open
/// world.
#[test]
fn node_deleted_and_recreated_by_one_multi_exists_afterwards() {
    let mut book = Book::new(Header {
        world: World::Open,
        sync: SyncPromise::Leader,
        ..start(Vec::new())
    });
    book.open(1);
    let create = op::create("/run", "");
    let delete = op::delete("/run", -1);
    let ops = vec![delete, create];
    let results = vec![Ok(Reply::Done), Ok(Reply::Path("/run".into()))];
    book.ask(1, Op::Multi { ops }, 8, Ok(Reply::Multi(results)));
    // Also read a node that an unrecorded client created.
    for (path, zxid) in [("/run", 8), ("/strange", 9)] {
        let stat = Stat {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: zxid,
            mtime: zxid,
            ..Stat::default()
        };
        let path = path.into();
        let op = Op::Exists { path, watch: false };
        book.ask(1, op, zxid, Ok(Reply::Stat(stat)));
    }
    book.valid(&Options::default());
}

/// The response to closeSession arrives before the connection ends, and until then the session's
/// watches still fire.
#[test]
fn a_watch_may_still_fire_once_its_session_is_closed() {
    let book = |zxid, world, path: &str| {
        let mut book = Book::new(Header {
            world,
            ..start(Vec::new())
        });
        book.open(1);
        book.open(2);
        let op = op::exists_watching("/new");
        book.ask(1, op, 7, Err(ErrorCode::NO_NODE));
        book.ask(1, Op::Close, 8, Ok(Reply::Done));
        book.create(2, "/new", !EPHEMERAL, 9);
        book.create(2, "/other", !EPHEMERAL, 10);
        let (path, event) = (path.into(), EventType::NodeCreated);
        book.push(1, Body::Notify { zxid, event, path });
        book.push(1, Body::Session(SessionEvent::Disconnected));
        book
    };
    for (zxid, world) in [(-1, World::Closed), (9, World::Closed), (-1, World::Open)] {
        book(zxid, world, "/new").valid(&Options::default());
    }
    book(-1, World::Closed, "/other").invalid("waiting");
}

/// Before 3.9 the zxid in a notification's header is -1 (ZOOKEEPER-4655), so notifications are
/// matched by type and path, in the order of the changes.
#[test]
fn notifications_without_a_zxid_are_matched_in_order() {
    let book = |event, places: usize| {
        let mut book = Book::new(start(Vec::new()));
        book.open(1);
        let op = op::get_watching("/run");
        let Start::Nodes { nodes, .. } = &book.history.header.start else {
            unreachable!("started with nodes")
        };
        let mut stat = nodes[0].stat;
        let data = Some(Value::from(""));
        book.ask(1, op, 7, Ok(Reply::Data { data, stat }));
        (stat.mzxid, stat.version) = (8, 1);
        (stat.ctime, stat.mtime) = (0, 9);
        book.set(1, "/run", stat);
        // Between request and reply, or before both.
        let path = "/run".into();
        let zxid = -1;
        let reported = Body::Notify { zxid, event, path };
        let at = book.history.records.len() - places;
        let time = book.history.records[at].time - 1;
        let record = Record {
            process: 1,
            server: None,
            time,
            body: reported,
        };
        book.history.records.insert(at, record);
        book
    };
    book(EventType::NodeDataChanged, 1).valid(&Options::default());
    book(EventType::NodeDeleted, 1).invalid("can only have fired on NodeDataChanged");
    book(EventType::NodeDataChanged, 2).invalid("came before the transaction at 0x8 was sent");
}

/// Asserts that only a known bug of Apache ZooKeeper explains the history: the bug is reported with
/// the valid verdict, is a violation in strict mode, and is a violation for Gamekeeper.
fn known(book: &mut Book, property: Property) {
    book.history.header.sync = SyncPromise::Leader;
    let Verdict::Valid(summary) = check_verified(&book.history, &Options::default()) else {
        panic!("{}", check_verified(&book.history, &Options::default()));
    };
    let [bug] = &summary.known_bugs[..] else {
        panic!("{:?}", summary.known_bugs);
    };
    assert_eq!((bug.first.property, bug.count), (property, 1));
    let strict = Options {
        strict: true,
        ..Options::default()
    };
    let verdict = check_verified(&book.history, &strict);
    assert_eq!(verdict.property(), Some(property), "{verdict}");
    book.history.header.sync = SyncPromise::Quorum;
    let verdict = check_verified(&book.history, &Options::default());
    assert_eq!(verdict.property(), Some(property), "{verdict}");
}

/// The leader checks a write against the ACL from before a setACL that it has not applied yet.
#[test]
fn check_against_a_just_replaced_acl_is_a_known_bug() {
    let ann = || vec![Acl::new(31, "digest", "ann:x")];
    let book = |before: Vec<Acl>, after: Vec<Acl>, pause_ms: u64| {
        let mut book = Book::new(start(before));
        book.open(1);
        // The bug needs no lost write, but without one the checker never has to search.
        book.create(1, "/e", EPHEMERAL, 8);
        let Start::Nodes { nodes, .. } = &book.history.header.start else {
            unreachable!("started with nodes")
        };
        let mut stat = nodes[0].stat;
        stat.aversion = 1;
        let set_acl = Op::SetAcl {
            path: "/run".into(),
            acl: after.into(),
            version: -1,
        };
        book.ask(1, set_acl, 9, Ok(Reply::Stat(stat)));
        book.time += pause_ms * 1_000_000;
        (stat.mzxid, stat.version, stat.mtime) = (10, 1, 7);
        (book, stat)
    };
    let write = |book: &mut Book, reply| {
        let op = op::set("/run", "", -1);
        book.ask(1, op, 10, reply);
    };
    let world_admin = || vec![Acl::new(16, "world", "anyone")];
    let (mut allowed, stat) = book(Acl::open().to_vec(), ann(), 0);
    write(&mut allowed, Ok(Reply::Stat(stat)));
    known(&mut allowed, Property::AccessControl);
    let (mut denied, _) = book(world_admin(), Acl::open().to_vec(), 0);
    write(&mut denied, Err(ErrorCode::NO_AUTH));
    known(&mut denied, Property::AccessControl);
    // A tick later the leader has applied it.
    let (mut late, _) = book(world_admin(), Acl::open().to_vec(), 2001);
    late.history.header.sync = SyncPromise::Leader;
    write(&mut late, Err(ErrorCode::NO_AUTH));
    late.invalid("was denied what its ACL allows");
}

/// The leader still counts the ephemeral nodes of a session whose close it has not applied yet.
#[test]
fn counting_a_child_deleted_with_its_session_is_a_known_bug() {
    let mut book = Book::new(start(Vec::new()));
    book.open(1);
    book.open(2);
    book.create(1, "/run/e", EPHEMERAL, 8);
    book.ask(1, Op::Close, 9, Ok(Reply::Done));
    let delete = op::delete("/run", -1);
    book.ask(2, delete, 10, Err(ErrorCode::NOT_EMPTY));
    known(&mut book, Property::LinearizableWrites);
}
