//! Compares tree and database with a simple model written from the documentation of the stat
//! fields, and takes snapshots in small steps while writes continue.

use bytes::Bytes;
use gamekeeper_core::base::{EnsembleId, Epoch, Incarnation, ServerId, SessionId, Zxid};
use gamekeeper_core::members::{Configuration, MemberEntry};
use gamekeeper_core::proto::{
    Acl, CreateOp, ErrorCode, EventType, Id, MultiResult, OpCode, Password, Response, Stat,
};
use gamekeeper_core::service::database::{
    AppliedTxn, Database, DatabaseError, SnapshotError, SnapshotId,
};
use gamekeeper_core::txn::{self, CreateTxn, Txn, TxnHeader};
use gamekeeper_testing::size;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// A node of the model. Children are found by searching all paths.
#[derive(Clone, Debug, PartialEq, Default)]
struct ModelNode {
    data: Option<Vec<u8>>,
    acl: Vec<Acl>,
    czxid: u64,
    mzxid: u64,
    pzxid: u64,
    ctime: i64,
    mtime: i64,
    version: i32,
    creates: i32,
    aversion: i32,
    owner: i64,
}

#[derive(Clone, Debug, Default)]
struct Model {
    nodes: BTreeMap<String, ModelNode>,
    sessions: BTreeMap<i64, u32>,
}

impl Model {
    fn new() -> Model {
        let mut model = Model::default();
        for path in ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"] {
            let mut node = ModelNode {
                data: Some(Vec::new()),
                acl: Acl::open(),
                ..ModelNode::default()
            };
            if path == "/zookeeper/config" {
                node.acl = Acl::read_only();
                node.version = -1;
                node.aversion = -1;
            }
            model.nodes.insert(path.to_owned(), node);
        }
        model
    }

    fn parent(path: &str) -> String {
        match path.rsplit_once('/').unwrap().0 {
            "" => "/".to_owned(),
            parent => parent.to_owned(),
        }
    }

    fn children(&self, path: &str) -> Vec<String> {
        self.nodes
            .keys()
            .filter(|p| *p != "/" && Model::parent(p) == path)
            .map(|p| p.rsplit_once('/').unwrap().1.to_owned())
            .collect()
    }

    fn stat(&self, path: &str) -> Stat {
        let node = &self.nodes[path];
        let children = self.children(path).len() as i32;
        Stat {
            czxid: Zxid(node.czxid),
            mzxid: Zxid(node.mzxid),
            ctime: node.ctime,
            mtime: node.mtime,
            version: node.version,
            cversion: node.creates * 2 - children,
            aversion: node.aversion,
            owner: SessionId(node.owner),
            data_length: node.data.as_ref().map_or(0, |d| d.len() as i32),
            num_children: children,
            pzxid: Zxid(node.pzxid),
        }
    }

    fn create(&mut self, path: &str, data: Option<Vec<u8>>, acl: Vec<Acl>, owner: i64, z: u64) {
        let parent = self.nodes.get_mut(&Model::parent(path)).unwrap();
        parent.creates += 1;
        parent.pzxid = z;
        let time = time(z);
        let node = ModelNode {
            data,
            acl,
            czxid: z,
            mzxid: z,
            pzxid: z,
            ctime: time,
            mtime: time,
            owner,
            ..ModelNode::default()
        };
        assert!(self.nodes.insert(path.to_owned(), node).is_none());
    }

    fn delete(&mut self, path: &str, z: u64) {
        self.nodes.remove(path).unwrap();
        self.nodes.get_mut(&Model::parent(path)).unwrap().pzxid = z;
    }
}

fn time(z: u64) -> i64 {
    1_000_000 + (z as u32 as i64) * 10
}

/// A step of a random script. It becomes a valid transaction, or is skipped.
#[derive(Clone, Debug)]
enum Step {
    Create {
        path: usize,
        data: Option<Vec<u8>>,
        acl: u8,
        ephemeral: bool,
    },
    Delete(usize),
    SetData(usize, Option<Vec<u8>>),
    SetAcl(usize, u8),
    Open(i64),
    Close(i64),
    Multi(Vec<Step>),
    Fail,
    NextEpoch,
}

const PATHS: [&str; 14] = [
    "/a",
    "/a/b",
    "/a/b/c",
    "/a/b/c/d",
    "/a-",
    "/a-/x",
    "/a!",
    "/b",
    "/b/0",
    "/b/1",
    "/b/2",
    "/z",
    "/zookeeper/quota/q",
    "/zookeepers",
];

fn acl(kind: u8) -> Vec<Acl> {
    match kind {
        0 => Acl::open(),
        1 => Acl::read_only(),
        n => vec![Acl::new(31, Id::new("digest", format!("u{n}:h")))],
    }
}

fn flat_step() -> impl Strategy<Value = Step> {
    let data = || prop::option::of(prop::collection::vec(any::<u8>(), 0..20));
    let path = || 0..PATHS.len();
    prop_oneof![
        6 => (path(), data(), 0u8..5, any::<bool>()).prop_map(|(path, data, acl, ephemeral)| {
            Step::Create { path, data, acl, ephemeral }
        }),
        3 => path().prop_map(Step::Delete),
        3 => (path(), data()).prop_map(|(path, data)| Step::SetData(path, data)),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => flat_step(),
        2 => (0..PATHS.len(), 0u8..5).prop_map(|(path, acl)| Step::SetAcl(path, acl)),
        2 => (1i64..4).prop_map(Step::Open),
        1 => (1i64..4).prop_map(Step::Close),
        2 => prop::collection::vec(flat_step(), 0..5).prop_map(Step::Multi),
        1 => Just(Step::Fail),
        1 => Just(Step::NextEpoch),
    ]
}

/// A database and its model.
struct Pair {
    database: Database,
    model: Model,
    next: Zxid,
}

impl Pair {
    fn new() -> Pair {
        Pair {
            database: Database::new(),
            model: Model::new(),
            next: Zxid::new(Epoch(1), 1),
        }
    }

    fn run(&mut self, step: &Step) {
        if matches!(step, Step::NextEpoch) {
            self.next = Zxid::new(Epoch(self.next.epoch().0 + 1), 1);
            return;
        }
        let Some((session, txn)) = self.plan(step) else {
            return;
        };
        let header = TxnHeader {
            session: SessionId(session),
            cxid: 1,
            zxid: self.next,
            time_ms: time(self.next.0),
        };
        let payload = txn::encode(&header, &txn);
        let applied = self.database.apply(self.next, &payload).unwrap();
        assert_eq!(applied.header, header);
        assert_eq!(applied.kind, txn.kind());
        match &txn {
            Txn::Create(create) => {
                let stat = self.model.stat(&create.path);
                let path = create.path.clone();
                assert_eq!(applied.result, Ok(Response::Create2 { path, stat }));
            }
            Txn::SetData { path, .. } => {
                let stat = self.model.stat(path);
                assert_eq!(applied.result, Ok(Response::SetData { stat }));
            }
            Txn::SetAcl { path, .. } => {
                let stat = self.model.stat(path);
                assert_eq!(applied.result, Ok(Response::SetAcl { stat }));
            }
            _ => {}
        }
        self.next = Zxid::new(self.next.epoch(), self.next.counter() + 1);
    }

    /// Returns the transaction for a step and applies it to the model.
    fn plan(&mut self, step: &Step) -> Option<(i64, Txn)> {
        let z = self.next.0;
        match step {
            Step::Create { .. } | Step::Delete(_) | Step::SetData(..) => {
                self.plan_flat(step).map(|txn| (1, txn))
            }
            Step::SetAcl(path, kind) => {
                let path = PATHS[*path];
                let node = self.model.nodes.get_mut(path)?;
                node.acl = acl(*kind);
                node.aversion += 1;
                let path = path.into();
                let acl = acl(*kind);
                let version = node.aversion;
                Some((1, Txn::SetAcl { path, acl, version }))
            }
            Step::Open(session) => {
                self.model.sessions.insert(*session, 4000);
                Some((*session, open(*session)))
            }
            Step::Close(session) => {
                self.model.sessions.remove(session);
                let own: Vec<String> = self
                    .model
                    .nodes
                    .iter()
                    .filter(|(_, n)| n.owner == *session)
                    .map(|(p, _)| p.clone())
                    .collect();
                for path in &own {
                    self.model.delete(path, z);
                }
                // For even session ids, the transaction lists the session's ephemeral nodes, as it
                // does in newer logs.
                let paths = own.iter().map(|p| p.as_str().into()).collect();
                let paths = (session % 2 == 0).then_some(paths);
                Some((*session, Txn::CloseSession { paths }))
            }
            Step::Multi(steps) => {
                let parts = steps.iter().filter_map(|s| self.plan_flat(s)).collect();
                Some((1, Txn::Multi(parts)))
            }
            Step::Fail => Some((1, Txn::Error { code: -101 })),
            Step::NextEpoch => None,
        }
    }

    fn plan_flat(&mut self, step: &Step) -> Option<Txn> {
        let z = self.next.0;
        match step {
            Step::Create {
                path,
                data,
                acl: kind,
                ephemeral,
            } => {
                let path = PATHS[*path];
                let parent = self.model.nodes.get(&Model::parent(path))?;
                if parent.owner != 0 || self.model.nodes.contains_key(path) {
                    return None;
                }
                let counter = parent.creates + 1;
                let owner = i64::from(*ephemeral);
                self.model.create(path, data.clone(), acl(*kind), owner, z);
                Some(Txn::Create(CreateTxn {
                    op: CreateOp::Create2,
                    path: path.into(),
                    data: data.clone().map(Bytes::from),
                    acl: acl(*kind),
                    ephemeral: *ephemeral,
                    parent_cversion: counter,
                }))
            }
            Step::Delete(path) => {
                let path = PATHS[*path];
                if !self.model.nodes.contains_key(path) || !self.model.children(path).is_empty() {
                    return None;
                }
                self.model.delete(path, z);
                Some(Txn::Delete { path: path.into() })
            }
            Step::SetData(path, data) => {
                let path = PATHS[*path];
                let node = self.model.nodes.get_mut(path)?;
                node.data = data.clone();
                node.version += 1;
                node.mzxid = z;
                node.mtime = time(z);
                Some(Txn::SetData {
                    path: path.into(),
                    data: data.clone().map(Bytes::from),
                    version: node.version,
                })
            }
            _ => None,
        }
    }

    fn check(&self) {
        let tree = self.database.tree();
        assert_eq!(tree.node_count(), self.model.nodes.len());
        for (path, expected) in &self.model.nodes {
            let node = tree.get(path).expect(path);
            assert_eq!(node.stat(), self.model.stat(path), "{path}");
            assert_eq!(node.data().map(|d| d.to_vec()), expected.data, "{path}");
            assert_eq!(node.acl()[..], expected.acl[..], "{path}");
            assert!(
                tree.child_names(node)
                    .into_iter()
                    .eq(self.model.children(path)),
                "{path}"
            );
        }
        for owner in 1..4 {
            let own = self
                .model
                .nodes
                .iter()
                .filter(|(_, n)| n.owner == owner)
                .map(|(p, _)| &p[..]);
            assert!(tree.ephemerals(SessionId(owner)).map(|p| &**p).eq(own));
        }
        let lists: std::collections::BTreeSet<_> =
            self.model.nodes.values().map(|n| &n.acl).collect();
        assert_eq!(tree.acl_count(), lists.len());
        let sessions = self.database.sessions().iter().map(|(s, t)| (s.0, t));
        assert!(sessions.eq(self.model.sessions.iter().map(|(s, t)| (*s, *t))));
    }
}

/// Returns the transaction that opens a session. Only sessions with an even id store a password.
fn open(session: i64) -> Txn {
    let own = || Password::new(1, SessionId(session));
    Txn::CreateSession {
        timeout_ms: 4000,
        password: (session % 2 == 0).then(own),
        owner: None,
    }
}

/// An open snapshot and its expected content.
struct OpenSnapshot {
    id: SnapshotId,
    body: Vec<u8>,
    expected: Database,
}

/// Reads an open snapshot to its end.
fn take(database: &mut Database, id: SnapshotId, bytes_max: usize) -> Vec<u8> {
    let mut body = Vec::new();
    loop {
        let (chunk, done) = database.snapshot_next(id, bytes_max);
        assert!(!chunk.is_empty() && chunk.len() <= bytes_max);
        body.extend_from_slice(&chunk);
        if done {
            return body;
        }
    }
}

proptest! {
    #![proptest_config(size(ProptestConfig::with_cases(32), ProptestConfig::default()))]

    #[test]
    fn the_tree_matches_the_model(steps in prop::collection::vec(step(), 0..80)) {
        let mut pair = Pair::new();
        for step in &steps {
            pair.run(step);
            pair.check();
        }
    }

    /// Equal states have equal digests, even if one was loaded from a snapshot or was reached
    /// through different changes.
    #[test]
    fn digests_depend_on_the_state_alone(steps in prop::collection::vec(step(), 0..60)) {
        let mut pair = Pair::new();
        let mut digests = BTreeMap::new();
        for step in &steps {
            pair.run(step);
            let id = pair.database.snapshot_begin();
            let loaded = Database::load(&take(&mut pair.database, id, 4096)).unwrap();
            prop_assert_eq!(loaded.digest(), pair.database.digest());
            prop_assert_eq!(&loaded, &pair.database);
            let state = format!("{:?}", (&pair.model.nodes, &pair.model.sessions));
            let before = digests.insert(pair.database.digest(), state.clone());
            prop_assert!(before.is_none_or(|before| before == state));
        }
    }

    /// Reads several open snapshots a few bytes at a time while writes continue, and cancels some
    /// of the snapshots.
    #[test]
    fn a_snapshot_holds_the_state_at_its_start(
        steps in prop::collection::vec((step(), 0u8..8, 1usize..300), 0..80),
    ) {
        let mut pair = Pair::new();
        let mut taking: Vec<OpenSnapshot> = Vec::new();
        for (step, what, bytes_max) in &steps {
            pair.run(step);
            match what {
                0 | 1 => taking.push(OpenSnapshot {
                    id: pair.database.snapshot_begin(),
                    body: Vec::new(),
                    expected: pair.database.clone(),
                }),
                2 if taking.len() > 1 => {
                    let cancelled = taking.remove(0);
                    pair.database.snapshot_cancel(cancelled.id);
                }
                _ => {}
            }
            let mut open = Vec::new();
            for mut one in taking {
                let (chunk, done) = pair.database.snapshot_next(one.id, *bytes_max);
                prop_assert!(!chunk.is_empty() && chunk.len() <= *bytes_max);
                one.body.extend_from_slice(&chunk);
                if done {
                    prop_assert_eq!(&Database::load(&one.body).unwrap(), &one.expected);
                } else {
                    open.push(one);
                }
            }
            taking = open;
        }
        for mut one in taking {
            one.body.extend(take(&mut pair.database, one.id, 50));
            prop_assert_eq!(&Database::load(&one.body).unwrap(), &one.expected);
        }
        prop_assert_eq!(pair.database.snapshots_open(), 0);
        pair.check();
    }

    /// After one flipped byte, a truncation or trailing bytes, loading must neither panic nor
    /// return a different state.
    #[test]
    fn a_corrupt_body_is_rejected(
        steps in prop::collection::vec(step(), 0..40),
        at in any::<prop::sample::Index>(), flip in 1u8.., end in any::<prop::sample::Index>(),
    ) {
        let mut pair = Pair::new();
        steps.iter().for_each(|step| pair.run(step));
        let id = pair.database.snapshot_begin();
        let mut body = take(&mut pair.database, id, 1000);
        prop_assert!(Database::load(&body[..end.index(body.len())]).is_err());
        body.push(0);
        prop_assert!(Database::load(&body).is_err());
        body.pop();
        let at = at.index(body.len());
        body[at] ^= flip;
        // The digest covers neither the zxid nor the lineage; the checksums of the snapshot file
        // do.
        match Database::load(&body) {
            Err(_) => {}
            Ok(loaded) if loaded.last_zxid() == pair.database.last_zxid() => {
                prop_assert_eq!(loaded.tree(), pair.database.tree());
                prop_assert_eq!(loaded.sessions(), pair.database.sessions());
            }
            Ok(_) => {}
        }
    }

    #[test]
    fn hostile_bodies_never_panic(bytes: Vec<u8>) {
        let _ = Database::load(&bytes);
    }
}

pub fn header(counter: u32, session: i64) -> TxnHeader {
    TxnHeader {
        session: SessionId(session),
        cxid: 1,
        zxid: Zxid::new(Epoch(1), counter),
        time_ms: 5,
    }
}

pub fn create_with(path: &str, acl: Vec<Acl>, ephemeral: bool) -> Txn {
    Txn::Create(CreateTxn {
        op: CreateOp::Create,
        path: path.into(),
        data: None,
        acl,
        ephemeral,
        parent_cversion: -1,
    })
}

pub fn create(path: &str) -> Txn {
    create_with(path, Acl::open(), false)
}

pub fn delete(path: &str) -> Txn {
    Txn::Delete { path: path.into() }
}

pub fn set(path: &str, version: i32) -> Txn {
    Txn::SetData {
        path: path.into(),
        data: None,
        version,
    }
}

fn apply(database: &mut Database, session: i64, txn: &Txn) -> Result<AppliedTxn, DatabaseError> {
    let header = header(database.last_zxid().counter() + 1, session);
    database.apply(header.zxid, &txn::encode(&header, txn))
}

#[test]
fn the_initial_nodes_match_zookeeper() {
    let database = Database::new();
    let stat = |path: &str| database.tree().get(path).unwrap().stat();
    assert_eq!(stat("/").cversion, -1);
    assert_eq!(stat("").cversion, -1, "the empty path reads the root");
    assert_eq!(stat("/zookeeper").cversion, -2);
    assert_eq!(stat("/zookeeper/quota").cversion, 0);
    let config = stat("/zookeeper/config");
    assert_eq!((config.version, config.aversion), (-1, -1));
}

#[test]
fn a_failed_multi_returns_its_results_and_changes_nothing() {
    let mut database = Database::new();
    let digest = database.digest();
    let header = header(1, 1);
    let codes = [
        0,
        ErrorCode::NoNode.to_wire(),
        ErrorCode::RuntimeInconsistency.to_wire(),
    ];
    let failed = Txn::Multi(codes.map(|code| Txn::Error { code }).into());
    let applied = apply(&mut database, 1, &failed).unwrap();
    let errs = [0, -101, -2].map(|err| MultiResult::Error { err });
    assert_eq!(applied.result, Ok(Response::Multi(errs.into())));
    assert_eq!(applied.kind, OpCode::Multi);
    assert!(applied.events.is_empty());
    assert_eq!(database.digest(), digest);
    assert_eq!(database.last_zxid(), header.zxid);
}

#[test]
fn an_inconsistent_transaction_is_an_error() {
    let inconsistent = [
        create("/a/b"),
        create("/zookeeper"),
        create("/"),
        create("a"),
        create("/a/"),
        delete("/"),
        delete("/zookeeper/config"),
        delete("/a"),
        set("/", 2),
        Txn::SetAcl {
            path: "/".into(),
            acl: Acl::open(),
            version: 2,
        },
        Txn::Check {
            path: "/".into(),
            version: 3,
        },
        Txn::CloseSession {
            paths: Some(vec!["/zookeeper".into()]),
        },
        Txn::Multi(vec![create("/x"), Txn::Error { code: 0 }]),
        Txn::Multi(vec![Txn::CloseSession { paths: None }]),
    ];
    for txn in inconsistent {
        let got = apply(&mut Database::new(), 1, &txn);
        assert!(matches!(got, Err(DatabaseError::Apply(_))), "{txn:?}");
    }
}

#[test]
fn a_snapshot_with_the_configuration_of_a_later_zxid_is_rejected() {
    for (counter, is_valid) in [(1, true), (2, false)] {
        let voter = MemberEntry {
            incarnation: Some(Incarnation::new(1)),
            ..MemberEntry::default()
        };
        let zxid = Zxid::new(Epoch(1), counter);
        let first = Configuration::first(zxid, EnsembleId::new(1), [(ServerId(1), voter)].into());
        let mut database = Database::new();
        apply(&mut database, 0, &Txn::Configuration(first.into())).unwrap();
        let id = database.snapshot_begin();
        let body = take(&mut database, id, usize::MAX);
        assert_eq!(Database::load(&body).is_ok(), is_valid);
    }
}

#[test]
fn a_wrong_zxid_or_a_malformed_payload_is_an_error() {
    let mut database = Database::new();
    let header = header(2, 1);
    let payload = txn::encode(&header, &create("/a"));
    let got = database.apply(Zxid::new(Epoch(1), 1), &payload);
    assert!(matches!(got, Err(DatabaseError::WrongZxid { .. })));
    let got = database.apply(Zxid::new(Epoch(1), 1), b"nonsense");
    assert!(matches!(got, Err(DatabaseError::Txn(_))));
}

#[test]
#[should_panic(expected = "was applied after")]
fn a_gap_in_zxids_panics() {
    let header = header(2, 1);
    let payload = txn::encode(&header, &create("/a"));
    let _ = Database::new().apply(header.zxid, &payload);
}

#[test]
fn closing_a_session_deletes_all_its_ephemeral_nodes() {
    let mut database = Database::new();
    apply(&mut database, 7, &open(7)).unwrap();
    for path in ["/e1", "/e2", "/e3"] {
        apply(&mut database, 7, &create_with(path, Acl::open(), true)).unwrap();
    }
    let header = header(5, 7);
    let close = Txn::CloseSession {
        paths: Some(vec!["/e2".into()]),
    };
    let applied = apply(&mut database, 7, &close).unwrap();
    assert_eq!(applied.closed_session, Some(SessionId(7)));
    let deleted: Vec<&str> = applied
        .events
        .iter()
        .filter(|e| e.kind == EventType::NodeDeleted)
        .map(|e| &*e.path)
        .collect();
    assert_eq!(deleted, ["/e2", "/e1", "/e3"]);
    assert_eq!(database.tree().node_count(), 4);
    assert_eq!(database.tree().owners().count(), 0);
    assert!(database.sessions().is_empty());
    // A session can be closed twice, because its expiry can race with the client's close.
    apply(&mut database, 7, &Txn::CloseSession { paths: None }).unwrap();
    let root = database.tree().get("/").unwrap().stat();
    assert_eq!(root.pzxid, header.zxid);
    assert_eq!(root.cversion, 3 * 2 - 1);
}

#[test]
fn deep_trees_do_not_overflow_the_stack() {
    let mut database = Database::new();
    let mut path = String::new();
    for _ in 0..3000 {
        path.push_str("/d");
        apply(&mut database, 1, &create(&path)).unwrap();
    }
    let id = database.snapshot_begin();
    let loaded = Database::load(&take(&mut database, id, 1 << 20)).unwrap();
    assert_eq!(loaded, database);
    while !path.is_empty() {
        apply(&mut database, 1, &delete(&path)).unwrap();
        path.truncate(path.len() - 2);
    }
    assert_eq!(database.tree().node_count(), 4);
}

#[test]
fn a_snapshot_omits_nodes_created_after_its_start() {
    let mut database = Database::new();
    for i in 0..100 {
        apply(&mut database, 1, &create(&format!("/n{i:03}"))).unwrap();
    }
    let id = database.snapshot_begin();
    // These nodes must add nothing to the size of the snapshot.
    for i in 0..5000 {
        apply(&mut database, 1, &create(&format!("/zz{i:05}"))).unwrap();
    }
    let body = take(&mut database, id, 4096);
    let loaded = Database::load(&body).unwrap();
    assert_eq!(loaded.tree().node_count(), 104);
    assert!(body.len() < 20_000, "{} bytes", body.len());
}

#[test]
fn other_snapshot_versions_are_errors() {
    let mut database = Database::new();
    let id = database.snapshot_begin();
    let mut body = take(&mut database, id, 1 << 16);
    for version in [1_u8, 2, 9] {
        body[12] = version; // The version's last byte.
        let expected = SnapshotError::Version(version.into());
        assert_eq!(Database::load(&body), Err(expected));
    }
    body[5] = 0;
    assert_eq!(Database::load(&body), Err(SnapshotError::NotASnapshot));
    assert_eq!(Database::load(b""), Err(SnapshotError::Truncated));
    let huge = [0x7f, 0xff, 0xff, 0xff, 1];
    assert_eq!(
        Database::load(&huge),
        Err(SnapshotError::RecordLength(0x7fff_ffff))
    );
}

#[test]
fn every_byte_of_the_end_record_is_verified() {
    let mut database = Database::new();
    let id = database.snapshot_begin();
    let body = take(&mut database, id, 1 << 16);
    let end_bytes = 4 + 1 + 8; // The length, the tag and the digest.
    for at in body.len() - end_bytes..body.len() {
        let mut corrupt = body.clone();
        corrupt[at] ^= 1;
        assert!(Database::load(&corrupt).is_err(), "byte {at}");
    }
}

#[test]
fn short_snapshot_chunk_keeps_no_large_buffer() {
    let mut database = Database::new();
    let id = database.snapshot_begin();
    let (chunk, _) = database.snapshot_next(id, 64 << 10);
    drop(database);
    let buffer = chunk.try_into_mut().expect("the chunk is not shared");
    assert!(buffer.capacity() <= 2 * buffer.len());
}
