//! Differential test: sends the same random requests to two fresh standalone servers and stops at
//! the first response that differs.
//!
//! ```sh
//! cargo run --release --example compare -- 127.0.0.1:2181 127.0.0.1:2182 SEED REQUESTS
//! ```
//!
//! `ci/server/compare.sh` starts ZooKeeper and Gamekeeper for this test. Intentional differences
//! (`docs/server/differences.md`), session ids and timestamps are not compared.

use bytes::Bytes;
use gamekeeper_client::{Client, ClientConfig, ClientError, Events, State};
use gamekeeper_protocol::ids::{SessionId, Zxid};
use gamekeeper_protocol::{
    Acl, AddWatchMode, CheckRequest, CreateOp, CreateRequest, DeleteRequest, Id, MultiOp,
    MultiResult, ReadOp, ReadRequest, Request, Response, SetAclRequest, SetDataRequest, Stat,
    WatcherType, WriteRequest,
};
use gamekeeper_tokio::TokioRuntime;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// The number of sessions on each server. Each session has its own identities, ephemeral nodes and
/// watches.
const SESSIONS: usize = 2;
/// The number of requests between two comparisons of the watch events.
const ROUND: usize = 20;
/// How long to wait for a further watch event.
const EVENTS_WAIT: Duration = Duration::from_millis(30);
/// The nodes that get quotas.
const QUOTA_PATHS: [&str; 2] = ["/a", "/b"];

struct Server {
    sessions: Vec<(Client, Events)>,
}

impl Server {
    async fn connect(addr: &str) -> Server {
        let mut sessions = Vec::new();
        for _ in 0..SESSIONS {
            let config =
                ClientConfig::new(vec![addr.parse().expect("an address with a port")], 30_000);
            let (client, events) = Client::open(&TokioRuntime::new(), config, ());
            client.ready().await;
            sessions.push((client, events));
        }
        Server { sessions }
    }

    async fn ask(&self, session: usize, request: Request) -> String {
        let outcome = self.sessions[session].0.submit(request).await;
        let ids: Vec<SessionId> = self.sessions.iter().map(|(c, _)| id_of(c)).collect();
        match outcome {
            Ok((zxid, mut response)) => {
                normalise(&mut response, &ids);
                format!("{} {response:?}", zxid.counter())
            }
            Err(ClientError::Server(code)) => format!("{code:?}"),
            Err(error) => error.to_string(),
        }
    }

    async fn events(&mut self) -> String {
        let mut lines = Vec::new();
        for (_, events) in &mut self.sessions {
            while let Ok(Some(event)) = tokio::time::timeout(EVENTS_WAIT, events.next()).await {
                lines.push(format!("{:?} {}", event.event.kind, event.event.path));
            }
            lines.push("next session".into());
        }
        lines.join(", ")
    }
}

fn id_of(client: &Client) -> SessionId {
    match client.state() {
        State::Connected { session, .. } => session,
        _ => SessionId::NONE,
    }
}

/// Normalises the fields that legitimately differ between two servers.
fn normalise(response: &mut Response, sessions: &[SessionId]) {
    let normalise_stat = |stat: &mut Stat| {
        for zxid in [&mut stat.czxid, &mut stat.mzxid, &mut stat.pzxid] {
            *zxid = Zxid(zxid.counter().into());
        }
        stat.ctime = 0;
        stat.mtime = 0;
        let owner = sessions.iter().position(|session| *session == stat.owner);
        stat.owner = SessionId(owner.map_or(-1, |at| at as i64 + 1));
    };
    match response {
        Response::Create2 { stat, .. }
        | Response::Exists { stat }
        | Response::GetData { stat, .. }
        | Response::SetData { stat }
        | Response::GetAcl { stat, .. }
        | Response::SetAcl { stat } => normalise_stat(stat),
        Response::GetChildren { children } => children.sort(),
        Response::GetChildren2 { children, stat } => {
            children.sort();
            normalise_stat(stat);
        }
        Response::GetEphemerals { paths } => paths.sort(),
        Response::Multi(results) => {
            for result in results {
                match result {
                    MultiResult::Create2 { stat, .. }
                    | MultiResult::SetData { stat }
                    | MultiResult::GetData { stat, .. } => normalise_stat(stat),
                    MultiResult::GetChildren { children } => children.sort(),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

/// Generates random requests, mostly on a small set of nodes.
struct Requests(ChaCha8Rng);

impl Requests {
    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.0).expect("a choice")
    }

    fn path(&mut self) -> std::sync::Arc<str> {
        let special = [
            "/",
            "",
            "a",
            "/a/",
            "//a",
            "/a/../b",
            "/a\u{1}",
            "/zookeeper",
            "/zookeeper/quota",
        ];
        if self.0.random_ratio(1, 25) {
            return self.one_of(&special).into();
        }
        let depth = self.one_of(&[1, 1, 2, 2, 2, 3]);
        (0..depth)
            .map(|_| format!("/{}", self.one_of(&["a", "b", "c"])))
            .collect::<String>()
            .into()
    }

    fn data(&mut self) -> Option<Bytes> {
        self.one_of(&[None, Some(""), Some("x"), Some("some data")])
            .map(|text| Bytes::from_static(text.as_bytes()))
    }

    fn version(&mut self) -> i32 {
        self.one_of(&[-1, -1, -1, 0, 0, 1, 2, -2])
    }

    /// Generates an ACL for the node. The ACLs that control access to quotas stay open, because
    /// Gamekeeper intentionally requires more permissions to change a quota than ZooKeeper does.
    fn acl(&mut self, path: &str) -> Option<Vec<Acl>> {
        if matches!(path, "/" | "/zookeeper/quota") || QUOTA_PATHS.contains(&path) {
            return Some(Acl::open());
        }
        let entry = |perms, scheme: &str, id: &str| Acl::new(perms, Id::new(scheme, id));
        Some(match self.0.random_range(0..30) {
            0 => vec![],
            1 => vec![entry(31, "auth", "")],
            2 => vec![entry(31, "world", "somebody")],
            3 => vec![entry(1, "world", "anyone"), entry(1, "world", "anyone")],
            4 => vec![entry(15, "digest", "ann:x="), entry(1, "world", "anyone")],
            5 => vec![entry(31, "digest", "ann")],
            6 => vec![entry(31, "ip", "127.0.0.1"), entry(4, "ip", "10.0.0.0/8")],
            7 => vec![entry(31, "ip", "300.0.0.1")],
            8 => vec![entry(31, "unknown", "x")],
            9 => vec![entry(21, "world", "anyone")],
            10 => return None,
            _ => Acl::open(),
        })
    }

    fn create(&mut self) -> CreateRequest {
        let ttl_ms = self.one_of(&[0, 1_000_000, 1_000_000, -5]);
        let (op, flags) = self.one_of(&[
            (CreateOp::Create, 0),
            (CreateOp::Create, 0),
            (CreateOp::Create, 1),
            (CreateOp::Create, 2),
            (CreateOp::Create, 3),
            (CreateOp::Create2, 0),
            (CreateOp::Create2, 1),
            (CreateOp::Create2, 3),
            (CreateOp::Create, 7),
            (CreateOp::CreateContainer, 4),
            (CreateOp::CreateTtl { ttl_ms }, 5),
            (CreateOp::CreateTtl { ttl_ms }, 6),
        ]);
        let path = self.path();
        CreateRequest {
            op,
            data: self.data(),
            acl: self.acl(&path),
            path,
            flags,
        }
    }

    fn delete(&mut self) -> DeleteRequest {
        DeleteRequest {
            path: self.path(),
            version: self.version(),
        }
    }

    fn set(&mut self) -> SetDataRequest {
        SetDataRequest {
            path: self.path(),
            data: self.data(),
            version: self.version(),
        }
    }

    fn part(&mut self) -> MultiOp {
        match self.0.random_range(0..8) {
            0..3 => MultiOp::Create(CreateRequest {
                op: CreateOp::Create,
                acl: Some(Acl::open()),
                flags: self.one_of(&[0, 0, 1, 2, 3]),
                ..self.create()
            }),
            3..5 => MultiOp::Delete(self.delete()),
            5..7 => MultiOp::SetData(self.set()),
            _ => MultiOp::Check(CheckRequest {
                path: self.path(),
                version: self.version(),
            }),
        }
    }

    /// Sets or deletes a quota as the shells do, or reads its usage. Hard limits and nested quotas
    /// are omitted because they differ intentionally.
    fn quota(&mut self) -> Request {
        let quota = format!("/zookeeper/quota{}", self.one_of(&QUOTA_PATHS));
        let nodes =
            ["", "/zookeeper_limits", "/zookeeper_stats"].map(|name| format!("{quota}{name}"));
        let create = |path: &String| {
            MultiOp::Create(CreateRequest {
                op: CreateOp::Create,
                path: path.as_str().into(),
                data: Some(Bytes::from_static(b"count=3,bytes=20")),
                acl: Some(Acl::open()),
                flags: 0,
            })
        };
        let delete = |path: &String| {
            MultiOp::Delete(DeleteRequest {
                path: path.as_str().into(),
                version: -1,
            })
        };
        match self.0.random_range(0..10) {
            0..3 => Request::Write(WriteRequest::Multi(nodes.iter().map(create).collect())),
            3 => Request::Write(WriteRequest::Multi(
                nodes.iter().rev().map(delete).collect(),
            )),
            _ => Request::get_data(&nodes[2], self.0.random_ratio(1, 4)),
        }
    }

    fn next(&mut self) -> Request {
        if self.0.random_ratio(1, 12) {
            return self.quota();
        }
        let path = self.path();
        let watch = self.0.random_ratio(1, 4);
        let kind = self.one_of(WatcherType::ALL);
        match self.0.random_range(0..100) {
            0..30 => Request::Write(WriteRequest::Create(self.create())),
            30..40 => Request::Write(WriteRequest::Delete(self.delete())),
            40..50 => Request::Write(WriteRequest::SetData(self.set())),
            50..54 => Request::exists(&path, watch),
            54..60 => Request::get_data(&path, watch),
            60..63 => Request::get_children(&path, watch),
            63..67 => Request::get_children2(&path, watch),
            67..70 => Request::Read(ReadRequest::GetAcl { path }),
            70..74 => Request::Write(WriteRequest::SetAcl(SetAclRequest {
                acl: self.acl(&path),
                path,
                version: self.version(),
            })),
            74..86 => {
                let parts = self.0.random_range(0..4);
                Request::Write(WriteRequest::Multi(
                    (0..parts).map(|_| self.part()).collect(),
                ))
            }
            86..89 => {
                let parts = self.0.random_range(1..4);
                let mut read = |at| match at % 2 {
                    0 => ReadOp::GetData { path: self.path() },
                    _ => ReadOp::GetChildren { path: self.path() },
                };
                Request::Read(ReadRequest::MultiRead((0..parts).map(&mut read).collect()))
            }
            89..91 => Request::Read(ReadRequest::AddWatch {
                path,
                mode: self.one_of(&[AddWatchMode::Persistent, AddWatchMode::PersistentRecursive]),
            }),
            91..93 => Request::Read(ReadRequest::RemoveWatches { path, kind }),
            93..95 => Request::Read(ReadRequest::CheckWatches { path, kind }),
            95 => Request::Read(ReadRequest::GetEphemerals { prefix: path }),
            // Avoid getAllChildrenNumber on the empty path, for which ZooKeeper returns a count
            // that is one higher than for `/`.
            96 if path.is_empty() => Request::Read(ReadRequest::WhoAmI),
            96 => Request::Read(ReadRequest::GetAllChildrenNumber { path }),
            97 => Request::Read(ReadRequest::WhoAmI),
            _ => Request::Sync { path },
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [one, other, seed, requests] = &arguments[..] else {
        panic!("usage: compare ADDRESS ADDRESS SEED REQUESTS");
    };
    let number = |text: &String| text.parse::<u64>().expect("a number");
    let mut generator = Requests(ChaCha8Rng::seed_from_u64(number(seed)));
    let mut servers = [Server::connect(one).await, Server::connect(other).await];
    // Authenticate the second session.
    for server in &servers {
        let secret = Bytes::from_static(b"ann:owl");
        let added = server.sessions[1].0.add_auth("digest", secret).await;
        added.expect("the digest scheme accepts any password");
    }
    let mut differences = 0;
    for step in 1..=number(requests) as usize {
        let session = generator.0.random_range(0..SESSIONS);
        let request = generator.next();
        let responses = [
            servers[0].ask(session, request.clone()).await,
            servers[1].ask(session, request.clone()).await,
        ];
        let mut differs = responses[0] != responses[1];
        let mut shown = responses.to_vec();
        if !differs && step % ROUND == 0 {
            let [one, other] = &mut servers;
            shown = vec![one.events().await, other.events().await];
            differs = shown[0] != shown[1];
        }
        if differs {
            differences += 1;
            println!("request {step}, session {session}: {request:?}");
            println!("  {one}: {}\n  {other}: {}", shown[0], shown[1]);
            if std::env::var("KEEP_GOING").is_err() {
                std::process::exit(1);
            }
        }
    }
    println!("{requests} requests, {differences} responses differ");
}
