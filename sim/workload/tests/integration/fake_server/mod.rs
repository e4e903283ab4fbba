//! A minimal ZooKeeper server: one tree behind a lock, without quorum and ACLs.
//!
//! It allows testing the workloads, client, recorder and checker without the real server. Its
//! responses are correct, but it breaks each connection after a number of frames, and can forget
//! sessions.

mod tree;

use bytes::{Bytes, BytesMut};
use gamekeeper_client::frame::FrameDecoder;
use gamekeeper_protocol::ids::{SessionId, Zxid};
use gamekeeper_protocol::jute::Record;
use gamekeeper_protocol::{
    Acl, ConnectRequest, ConnectResponse, CreateOp, ErrorCode, EventType, MultiResult, ReadOp,
    ReadRequest, ReplyHeader, Request, RequestHeader, Response, SetWatches, WatcherEvent,
    WriteRequest,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tree::{Change, Tree};

/// The faults that a fake server injects.
#[derive(Clone, Copy)]
pub struct ConnectionFaults {
    /// Each connection is broken after this many frames; 0: never.
    pub frames_max: u64,
    /// Every n-th session that reconnects is forgotten; 0: never.
    pub forget_every: u64,
}

/// One connection, with its watches and unsent output.
#[derive(Default)]
struct Conn {
    session: SessionId,
    data: BTreeSet<Arc<str>>,
    child: BTreeSet<Arc<str>>,
    out: BytesMut,
    wake: Arc<Notify>,
}

impl Conn {
    fn say(&mut self, frame: &[u8]) {
        self.out
            .extend_from_slice(&(frame.len() as u32).to_be_bytes());
        self.out.extend_from_slice(frame);
        self.wake.notify_one();
    }

    fn send_event(&mut self, kind: EventType, path: &Arc<str>, zxid: i64) {
        let path = path.clone();
        self.say(&WatcherEvent { kind, path }.frame(zxid));
    }
}

struct FakeServer {
    faults: ConnectionFaults,
    tree: Tree,
    conns: BTreeMap<u64, Conn>,
    conns_made: u64,
    sessions: BTreeSet<i64>,
    reattached: u64,
}

type Shared = Arc<Mutex<FakeServer>>;

/// Starts listeners for one shared tree. The last one never breaks a connection.
pub async fn start(ports: u32, faults: ConnectionFaults) -> Vec<SocketAddr> {
    let fake_server = Arc::new(Mutex::new(FakeServer {
        faults,
        tree: Tree::fresh(),
        conns: BTreeMap::new(),
        conns_made: 0,
        sessions: BTreeSet::new(),
        reattached: 0,
    }));
    let mut addrs = Vec::new();
    for port in 1..=ports {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        addrs.push(listener.local_addr().expect("address"));
        let fake_server = fake_server.clone();
        let frames_max = if port == ports { 0 } else { faults.frames_max };
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.expect("accept");
                tokio::spawn(connection(stream, fake_server.clone(), frames_max));
            }
        });
    }
    addrs
}

async fn connection(stream: TcpStream, fake_server: Shared, frames_max: u64) {
    let (mut read, write) = stream.into_split();
    let (number, wake) = {
        let mut fake_server = fake_server.lock().expect("fake_server");
        fake_server.conns_made += 1;
        let number = fake_server.conns_made;
        let conn = fake_server.conns.entry(number).or_default();
        (number, conn.wake.clone())
    };
    let writer = tokio::spawn(write_out(write, fake_server.clone(), number, wake));
    let mut frame_decoder = FrameDecoder::default();
    let mut bytes = BytesMut::with_capacity(4096);
    let mut frames = 0;
    'life: loop {
        while let Some(frame) = frame_decoder.next_frame().expect("a length") {
            frames += 1;
            let mut fake_server = fake_server.lock().expect("fake_server");
            if frames == frames_max || !fake_server.serve(number, &frame) {
                break 'life;
            }
        }
        bytes.clear();
        match read.read_buf(&mut bytes).await {
            Ok(n) if n > 0 => frame_decoder.feed(&bytes),
            _ => break,
        }
    }
    // Output that was not written yet is lost.
    writer.abort();
    fake_server
        .lock()
        .expect("fake_server")
        .conns
        .remove(&number);
}

async fn write_out(mut write: OwnedWriteHalf, fake_server: Shared, number: u64, wake: Arc<Notify>) {
    loop {
        wake.notified().await;
        let out = match fake_server
            .lock()
            .expect("fake_server")
            .conns
            .get_mut(&number)
        {
            Some(conn) => conn.out.split(),
            None => return,
        };
        if write.write_all(&out).await.is_err() {
            return;
        }
    }
}

impl FakeServer {
    /// Handles one frame; false breaks the connection.
    fn serve(&mut self, number: u64, frame: &[u8]) -> bool {
        let conn = self.conns.get_mut(&number).expect("a connection");
        if conn.session == SessionId::NONE {
            self.greet(number, frame);
            return true;
        }
        let session = conn.session;
        if !self.sessions.contains(&session.0) {
            return false;
        }
        let (header, body) = RequestHeader::split(frame).expect("a header");
        let request = Request::decode(header.op, body).expect("a request");
        let asked = request.clone();
        let result = self.answer(number, session, request);
        let conn = self.conns.get_mut(&number).expect("a connection");
        conn.register(&asked, &result);
        let zxid = Zxid(self.tree.zxid);
        conn.say(&match result {
            Ok(response) => response.frame(header.xid, zxid),
            Err(code) => ReplyHeader::new(header.xid, zxid, code).frame(),
        });
        true
    }

    fn greet(&mut self, number: u64, frame: &[u8]) {
        let request = ConnectRequest::from_slice(frame).expect("a handshake");
        let mut id = request.session;
        if id == SessionId::NONE {
            // A session starts with a transaction; its zxid is the session's number.
            self.tree.zxid += 1;
            id = SessionId(self.tree.zxid as i64);
            self.sessions.insert(id.0);
        } else {
            self.reattached += 1;
            let every = self.faults.forget_every;
            if every > 0 && self.reattached.is_multiple_of(every) {
                self.close(id);
            }
        }
        let response = if !self.sessions.contains(&id.0) {
            ConnectResponse::expired(true)
        } else {
            ConnectResponse {
                protocol_version: 0,
                timeout_ms: request.timeout_ms,
                session: id,
                password: Bytes::from_static(&[9; 16]),
                read_only: Some(false),
            }
        };
        let conn = self.conns.get_mut(&number).expect("a connection");
        conn.session = id;
        conn.say(&response.to_bytes());
    }

    fn close(&mut self, id: SessionId) {
        self.tree.zxid += 1;
        self.sessions.remove(&id.0);
        for path in self.tree.owned_by(id) {
            let change = self.tree.delete(&path, -1).expect("an ephemeral of ours");
            self.fire(&[change]);
        }
    }

    /// Sends watch events, in the order of the changes.
    fn fire(&mut self, changes: &[Change]) {
        let zxid = self.tree.zxid as i64;
        for change in changes {
            for conn in self.conns.values_mut() {
                let (kind, path) = (change.kind, &change.path);
                let notified = conn.data.remove(path);
                let gone = kind == EventType::NodeDeleted && conn.child.remove(path);
                if notified || gone {
                    conn.send_event(kind, path, zxid);
                }
                if kind != EventType::NodeDataChanged && conn.child.remove(&change.parent) {
                    conn.send_event(EventType::NodeChildrenChanged, &change.parent, zxid);
                }
            }
        }
    }

    fn answer(
        &mut self,
        number: u64,
        session: SessionId,
        request: Request,
    ) -> Result<Response, ErrorCode> {
        let tree = &mut self.tree;
        Ok(match request {
            Request::Write(WriteRequest::Create(r)) => {
                tree.zxid += 1;
                let (path, stat, change) = tree.create(session, &r)?;
                self.fire(&[change]);
                match r.op {
                    CreateOp::Create => Response::Create { path },
                    _ => Response::Create2 { path, stat },
                }
            }
            Request::Write(WriteRequest::Delete(r)) => {
                tree.zxid += 1;
                let change = tree.delete(&r.path, r.version)?;
                self.fire(&[change]);
                Response::Empty
            }
            Request::Write(WriteRequest::SetData(r)) => {
                tree.zxid += 1;
                let (stat, change) = tree.set(&r.path, r.data, r.version)?;
                self.fire(&[change]);
                Response::SetData { stat }
            }
            Request::Read(ReadRequest::Exists(r)) => Response::Exists {
                stat: tree.get(&r.path)?.stat(),
            },
            Request::Read(ReadRequest::GetData(r)) => Response::GetData {
                data: tree.get(&r.path)?.data.clone(),
                stat: tree.get(&r.path)?.stat(),
            },
            Request::Read(ReadRequest::GetChildren(r)) => Response::GetChildren {
                children: tree.children(&r.path)?,
            },
            Request::Read(ReadRequest::GetChildren2(r)) => Response::GetChildren2 {
                children: tree.children(&r.path)?,
                stat: tree.get(&r.path)?.stat(),
            },
            Request::Read(ReadRequest::GetAcl { path }) => Response::GetAcl {
                acl: Acl::open(),
                stat: tree.get(&path)?.stat(),
            },
            Request::Write(WriteRequest::SetAcl(r)) => {
                tree.zxid += 1;
                let stat = tree.get(&r.path)?.stat();
                Response::SetAcl { stat }
            }
            Request::Sync { path } => Response::Sync { path },
            Request::Write(WriteRequest::Multi(ops)) => {
                tree.zxid += 1;
                let (results, changes) = tree.multi(session, ops);
                self.fire(&changes);
                Response::Multi(results)
            }
            Request::Write(WriteRequest::CloseSession) => {
                self.close(session);
                Response::Empty
            }
            Request::SetWatches(watches) => {
                self.catch_up(number, watches);
                Response::Empty
            }
            Request::Ping | Request::Auth(_) => Response::Empty,
            Request::Write(WriteRequest::Reconfig(_)) => return Err(ErrorCode::Unimplemented),
            Request::Read(ReadRequest::MultiRead(ops)) => {
                Response::Multi(ops.iter().map(|op| self.read_one(op)).collect())
            }
            // Behave like a server version that predates these operations.
            Request::Read(
                ReadRequest::AddWatch { .. }
                | ReadRequest::CheckWatches { .. }
                | ReadRequest::RemoveWatches { .. },
            ) => {
                return Err(ErrorCode::Unimplemented);
            }
            Request::Read(
                ReadRequest::GetEphemerals { .. }
                | ReadRequest::GetAllChildrenNumber { .. }
                | ReadRequest::WhoAmI,
            ) => return Err(ErrorCode::Unimplemented),
        })
    }

    fn read_one(&self, op: &ReadOp) -> MultiResult {
        let read = match op {
            ReadOp::GetData { path } => self.tree.get(path).map(|node| MultiResult::GetData {
                data: node.data.clone(),
                stat: node.stat(),
            }),
            ReadOp::GetChildren { path } => {
                let children = self.tree.children(path);
                children.map(|children| MultiResult::GetChildren { children })
            }
        };
        read.unwrap_or_else(|code| MultiResult::Error {
            err: code.to_wire(),
        })
    }

    fn catch_up(&mut self, number: u64, watches: SetWatches) {
        let conn = self.conns.get_mut(&number).expect("a connection");
        let since = Zxid::from_wire(watches.relative_zxid);
        for path in watches.data {
            match self.tree.get(&path) {
                Err(_) => conn.send_event(EventType::NodeDeleted, &path, -1),
                Ok(node) if node.stat().mzxid > since => {
                    conn.send_event(EventType::NodeDataChanged, &path, -1);
                }
                Ok(_) => drop(conn.data.insert(path)),
            }
        }
        for path in watches.exist {
            match self.tree.get(&path) {
                Ok(_) => conn.send_event(EventType::NodeCreated, &path, -1),
                Err(_) => drop(conn.data.insert(path)),
            }
        }
        for path in watches.child {
            match self.tree.get(&path) {
                Err(_) => conn.send_event(EventType::NodeDeleted, &path, -1),
                Ok(node) if node.stat().pzxid > since => {
                    conn.send_event(EventType::NodeChildrenChanged, &path, -1);
                }
                Ok(_) => drop(conn.child.insert(path)),
            }
        }
    }
}

impl Conn {
    fn register(&mut self, asked: &Request, result: &Result<Response, ErrorCode>) {
        let found = result.is_ok();
        match asked {
            Request::Read(ReadRequest::Exists(r)) if r.watch => {
                self.data.insert(r.path.clone());
            }
            Request::Read(ReadRequest::GetData(r)) if r.watch && found => {
                self.data.insert(r.path.clone());
            }
            Request::Read(ReadRequest::GetChildren(r) | ReadRequest::GetChildren2(r))
                if r.watch && found =>
            {
                self.child.insert(r.path.clone());
            }
            _ => {}
        }
    }
}
