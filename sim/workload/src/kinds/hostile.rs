//! Clients that bypass the client library and abuse the protocol: they send malformed, unknown and
//! oversized requests, pipeline more than a server can handle, never read their responses, and use
//! sessions after closing them or on two connections. They also occupy a server's memory with crowds
//! of connections that complete no frame or read no response.
//!
//! Servers must survive this and send only responses that the protocol allows. These clients are
//! not recorded in the history, so they must not change any znode: all their writes are designed to
//! fail.

use super::acls::USERS;
use crate::actor::{Actor, Server};
use crate::requests::{self, Mode};
use crate::time_limit::TimeLimit;
use bytes::Bytes;
use gamekeeper_client::limits::REPLY_BYTES_MAX;
use gamekeeper_protocol::ids::SessionId;
use gamekeeper_protocol::jute::{Record, Writer};
use gamekeeper_protocol::{
    AddWatchMode, AuthPacket, ConnectRequest, ConnectResponse, CreateOp, CreateRequest, ErrorCode,
    MultiResult, OpCode, ReadOp, ReadRequest, ReplyHeader, Request, RequestHeader, Response,
    SetWatches, WatcherEvent, WatcherType, WriteRequest, xid,
};
use gamekeeper_runtime::{Either, Runtime, race};
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::collections::VecDeque;
use std::fmt;
use std::future::pending;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

/// A path that does not exist, and whose parent does not exist either.
const MISSING: &str = "/bad/none/";
/// A version that the root never has.
const WRONG: i32 = 1_000_000;
/// Opcodes that the server does not implement, or that no client may send.
const UNKNOWN_OPS: [i32; 8] = [i32::MIN, -10, -1, 0, 10, 13, 20, 9999];
/// Invalid frame lengths. The last one is legal, but its frame is never completed.
const BAD_LENGTHS: [i32; 5] = [i32::MIN, -1, 0, i32::MAX, 100];
/// The number of requests sent on a connection whose responses are never read.
const UNREAD: usize = 300;
/// The longest frame that a connection of a crowd begins.
pub const CROWD_FRAME_BYTES_MAX: usize = 48 << 10;

/// A request that was sent.
#[derive(Debug)]
struct SentRequest {
    xid: i32,
    op: i32,
    body: Bytes,
    /// The allowed result codes; empty if there must be no response.
    codes: &'static [ErrorCode],
}

/// Longest description of a request.
const TEXT_CHARS_MAX: usize = 160;

impl fmt::Display for SentRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match Request::decode(self.op, &self.body) {
            Ok(request) => format!("{request:?}"),
            Err(error) => format!("an undecodable request ({error})"),
        };
        f.write_str(&text.chars().take(TEXT_CHARS_MAX).collect::<String>())
    }
}

pub(super) fn error_name(code: i32) -> String {
    match ErrorCode::from_wire(code) {
        Some(known) => format!("{known:?} ({code})"),
        None => format!("error {code}"),
    }
}

/// A connection with a session.
pub(super) struct Connection<R: Runtime> {
    pub(super) server: u32,
    pub(super) read: R::Read,
    pub(super) write: R::Write,
    pub(super) session: ConnectResponse,
    /// Pending requests.
    in_flight: VecDeque<SentRequest>,
    pub(super) last_zxid: i64,
}

/// The result of a protocol check. `Err` describes a violation, and starts with the server at
/// fault.
pub(super) type Checked<T> = Result<T, String>;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    let mut limit = TimeLimit::new(actor.rt.clone());
    let mut closed = None;
    let mut crowd = Vec::new();
    while actor.should_continue() {
        actor.think().await;
        let checked = if actor.chance(8) {
            replace_crowd(actor, &mut limit, &mut crowd).await
        } else {
            visit(actor, &mut limit, &mut closed).await
        };
        if let Err(error) = checked {
            let error = format!("{error} (hostile client {})", actor.index);
            actor.recorder.report_protocol_error(error);
        }
    }
}

/// Opens connections to one server that occupy its memory, and leaves them open.
async fn replace_crowd<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    crowd: &mut Vec<Connection<R>>,
) -> Checked<()> {
    crowd.clear();
    let server = *pick(actor, &actor.servers.clone());
    let hello = ConnectRequest {
        timeout_ms: i32::MAX,
        ..ConnectRequest::default()
    }
    .to_bytes();
    let reader_percent = *pick(actor, &[0, 0, 50, 100]);
    for _ in 0..actor.rng.random_range(4..=16) {
        let Some(mut connection) = connect_to(actor, limit, server, &hello).await? else {
            break;
        };
        if !actor.should_continue() {
            break;
        }
        let mut bytes = Vec::new();
        if actor.chance(reader_percent) {
            let reads =
                vec![ReadOp::GetChildren { path: "/".into() }; actor.rng.random_range(200..1500)];
            connection.append_copies(&Request::Read(ReadRequest::MultiRead(reads)), 3, &mut bytes);
        } else {
            let length = actor
                .rng
                .random_range(CROWD_FRAME_BYTES_MAX / 2..CROWD_FRAME_BYTES_MAX);
            let part = actor.rng.random_range(0..length);
            bytes = framed(&vec![0; length]);
            bytes.truncate(size_of::<i32>() + pick(actor, &[0, part, part, length - 1]));
        }
        // The server may have no memory to read all the bytes.
        limit.run(100, connection.write.write_all(&bytes)).await;
        crowd.push(connection);
    }
    Ok(())
}

/// Opens a session, sends requests, and ends in one of several bad ways. `closed` is a session that
/// this client has closed.
async fn visit<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    closed: &mut Option<ConnectRequest>,
) -> Checked<()> {
    if let Some(request) = closed.take()
        && let Some(wrong) = connect(actor, limit, &request.to_bytes()).await?
    {
        return Err(format!(
            "server {} reattached a closed session",
            wrong.server
        ));
    }
    let hello = ConnectRequest {
        protocol_version: actor.rng.random_range(-1..2),
        last_zxid_seen: *pick(actor, &[0, 0, 0, -1, i64::MAX]),
        timeout_ms: *pick(actor, &[0, -1, i32::MIN, i32::MAX, 1000]),
        read_only: *pick(actor, &[None, Some(true), Some(false)]),
        ..ConnectRequest::default()
    };
    let mut first = hello.to_bytes();
    if actor.chance(5) {
        first.truncate(actor.rng.random_range(0..first.len()));
    }
    let Some(mut connection) = connect(actor, limit, &first).await? else {
        return Ok(());
    };
    let mut bytes = Vec::new();
    for _ in 0..actor.rng.random_range(0..=actor.spec.pipeline) {
        let (request, codes) = generate(actor);
        connection.append_request(actor, &request, codes, &mut bytes);
    }
    if actor.chance(10) {
        // The session may expire in the meantime.
        let idle_ms = connection.session.timeout_ms as u64 * 5 / 4;
        limit.run(idle_ms, actor.stop.wait()).await;
    }
    match actor.rng.random_range(0..100) {
        0..30 => {
            bytes.extend(pick(actor, &BAD_LENGTHS).to_be_bytes());
            bytes.extend([7; 9]);
            connection.exchange(actor, limit, &bytes).await?;
        }
        30..50 => {
            let close = Request::Write(WriteRequest::CloseSession);
            connection.append_request(actor, &close, &[ErrorCode::Ok], &mut bytes);
            for _ in 0..3 {
                let (request, _) = generate(actor);
                connection.append_request(actor, &request, &[], &mut bytes);
            }
            connection.exchange(actor, limit, &bytes).await?;
            let close = OpCode::CloseSession.to_wire();
            if !connection
                .in_flight
                .iter()
                .any(|in_flight| in_flight.op == close)
            {
                *closed = Some(connection.reattach_request());
            }
        }
        50..80 => {
            if connection.exchange(actor, limit, &bytes).await? {
                move_session(actor, limit, connection).await?;
            }
        }
        80..83 => {
            let reads = vec![ReadOp::GetChildren { path: "/".into() }; 100];
            let large = Request::Read(ReadRequest::MultiRead(reads));
            for _ in 0..UNREAD {
                connection.append_request(actor, &large, &[], &mut bytes);
            }
            let write = race(connection.write.write_all(&bytes), actor.stop.wait());
            // It does not matter whether the server accepts all the bytes.
            limit.run(actor.spec.timeout_ms.into(), write).await;
        }
        83..92 => {
            let (request, copies) = expensive(actor);
            connection.append_copies(&request, copies, &mut bytes);
            connection.exchange(actor, limit, &bytes).await?;
        }
        _ => drop(connection.exchange(actor, limit, &bytes).await?),
    }
    Ok(())
}

/// Attaches the session from a second connection, first with a wrong password, and then continues
/// to write on the old connection.
async fn move_session<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    mut old: Connection<R>,
) -> Checked<()> {
    let mut wrong = old.reattach_request();
    match actor.rng.random_range(0..4) {
        0 => wrong.password = None,
        1 => wrong.password = Some(Bytes::from_static(&[0; 16])),
        2 => wrong.password = Some(old.session.password.slice(..15)),
        // Try the next session id, which may belong to another client.
        _ => wrong.session.0 += 1,
    }
    if let Some(wrong) = connect(actor, limit, &wrong.to_bytes()).await? {
        return Err(format!(
            "server {} attached a session despite a wrong password",
            wrong.server
        ));
    }
    let mut right = old.reattach_request();
    right.timeout_ms = *pick(actor, &[0, 5000, i32::MAX]);
    let Some(mut new) = connect(actor, limit, &right.to_bytes()).await? else {
        return Ok(());
    };
    let (min_ms, max_ms) = actor.recorder.timeouts_ms().into_inner();
    let timeout_ms = new.session.timeout_ms as u64;
    if timeout_ms != (right.timeout_ms as u64).clamp(min_ms, max_ms) {
        return Err(format!(
            "server {} granted a timeout of {timeout_ms} ms when {} ms was requested",
            new.server, right.timeout_ms
        ));
    }
    let mut bytes = Vec::new();
    old.append_request(actor, &failing_write(), &[], &mut bytes);
    old.exchange(actor, limit, &bytes).await?;
    bytes.clear();
    new.append_request(actor, &failing_write(), &[ErrorCode::NoNode], &mut bytes);
    new.exchange(actor, limit, &bytes).await?;
    Ok(())
}

/// Connects to one of the servers and sends the first frame. Returns `None` if the server does not
/// respond or rejects the session.
pub(super) async fn connect<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    first: &[u8],
) -> Checked<Option<Connection<R>>> {
    let server = *pick(actor, &actor.servers.clone());
    connect_to(actor, limit, server, first).await
}

pub(super) async fn connect_to<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    Server { id: server, addr }: Server,
    first: &[u8],
) -> Checked<Option<Connection<R>>> {
    let dialled = async {
        let (mut read, mut write) = actor.rt.connect(addr).await.ok()?;
        write.write_all(&framed(first)).await.ok()?;
        let response = next_frame(&mut read).await.transpose()?;
        Some((read, write, response))
    };
    let Some(Some((read, write, response))) =
        limit.run(actor.spec.timeout_ms.into(), dialled).await
    else {
        return Ok(None);
    };
    let response = response.map_err(|error| format!("server {server} {error}"))?;
    let Ok(session) = ConnectResponse::from_slice(&response) else {
        return Err(format!(
            "server {server} responded to the connect request with {response:?}"
        ));
    };
    if session.session == SessionId::NONE {
        return Ok(None);
    }
    let timeouts_ms = actor.recorder.timeouts_ms();
    if !u64::try_from(session.timeout_ms).is_ok_and(|ms| timeouts_ms.contains(&ms)) {
        let ms = session.timeout_ms;
        return Err(format!("server {server} granted a timeout of {ms} ms"));
    }
    if session.read_only == Some(true) {
        // A read-only server has stale sessions and rejects all writes. The `read-only` workload
        // tests such servers.
        return Ok(None);
    }
    actor.stats.sessions += 1;
    Ok(Some(Connection {
        server,
        read,
        write,
        session,
        in_flight: VecDeque::new(),
        last_zxid: 0,
    }))
}

impl<R: Runtime> Connection<R> {
    /// The connect request that reattaches this session. A server that is behind this client's last
    /// zxid rejects it.
    fn reattach_request(&self) -> ConnectRequest {
        ConnectRequest {
            last_zxid_seen: self.last_zxid,
            session: self.session.session,
            password: Some(self.session.password.clone()),
            ..ConnectRequest::default()
        }
    }

    /// Appends a request to `bytes`. Sometimes corrupts the request first, so that the server
    /// cannot decode it.
    fn append_request(
        &mut self,
        actor: &mut Actor<R>,
        request: &Request,
        mut codes: &'static [ErrorCode],
        bytes: &mut Vec<u8>,
    ) {
        let mut body = Writer::new();
        request.encode(&mut body);
        let mut op = request.op().to_wire();
        let mut body = body.finish();
        let is_auth = matches!(request, Request::Auth(_));
        if !codes.is_empty() && !is_auth && *request != Request::Write(WriteRequest::CloseSession) {
            match actor.rng.random_range(0..20) {
                0 => {
                    op = *pick(actor, &UNKNOWN_OPS);
                    codes = &[ErrorCode::Unimplemented];
                }
                1 if !body.is_empty() => {
                    body.truncate(actor.rng.random_range(0..body.len()));
                    codes = &[ErrorCode::MarshallingError];
                }
                2 => {
                    // Inject invalid UTF-8 into runs of the letter `x`. A single `x` byte is left
                    // alone, because it may be part of a length field.
                    let mut garbled = body.to_vec();
                    for at in 1..body.len() {
                        if body[at - 1..=at] == *b"xx" {
                            garbled[at] = 0xff;
                        }
                    }
                    body = garbled.into();
                }
                _ => {}
            }
        }
        // Use repeated, negative and reserved xids, as long as the response remains recognisable.
        let xid = match actor.rng.random_range(-9..9) {
            _ if is_auth => xid::AUTH,
            _ if op == OpCode::Ping.to_wire() => xid::PING,
            xid::NOTIFICATION if codes.first().is_none_or(|code| *code == ErrorCode::Ok) => 1,
            xid::AUTH | xid::PING => 4,
            xid => xid,
        };
        self.append(xid, op, body, codes, bytes);
    }

    /// Appends `copies` copies of a request that must succeed.
    fn append_copies(&mut self, request: &Request, copies: i32, bytes: &mut Vec<u8>) {
        let mut body = Writer::new();
        request.encode(&mut body);
        let op = request.op().to_wire();
        let body = body.finish();
        for xid in 1..=copies {
            self.append(xid, op, body.clone(), &[ErrorCode::Ok], bytes);
        }
    }

    fn append(
        &mut self,
        xid: i32,
        op: i32,
        body: Bytes,
        codes: &'static [ErrorCode],
        bytes: &mut Vec<u8>,
    ) {
        let header = RequestHeader { xid, op }.to_bytes();
        let length = i32::try_from(header.len() + body.len()).expect("no request is that long");
        for part in [&length.to_be_bytes()[..], &header, &body] {
            bytes.extend_from_slice(part);
        }
        self.in_flight.push_back(SentRequest {
            xid,
            op,
            body,
            codes,
        });
    }

    /// Sends bytes and reads until every request has its response. Returns false if the server
    /// closed the connection or the exchange timed out.
    async fn exchange(
        &mut self,
        actor: &mut Actor<R>,
        limit: &mut TimeLimit<R>,
        bytes: &[u8],
    ) -> Checked<bool> {
        let read = &mut self.read;
        let write = &mut self.write;
        let in_flight = &mut self.in_flight;
        let last_zxid = &mut self.last_zxid;
        let stats = &mut actor.stats;
        let send = async {
            // Ignore a write error, because the read fails as well.
            let _ = write.write_all(bytes).await;
            pending::<()>().await;
        };
        let receive = async {
            while !in_flight.is_empty() {
                let Some(frame) = next_frame(read).await? else {
                    return Ok(false);
                };
                match completed(in_flight, &frame)? {
                    Some((zxid, true)) => {
                        *last_zxid = zxid;
                        stats.ok += 1;
                    }
                    Some((zxid, false)) => {
                        *last_zxid = zxid;
                        stats.failed += 1;
                    }
                    None => {}
                }
            }
            Ok(true)
        };
        match limit
            .run(actor.spec.timeout_ms.into(), race(receive, send))
            .await
        {
            Some(Either::First(result)) => {
                let session = self.session.session;
                result.map_err(|error: String| {
                    format!("server {} {error} (session {session})", self.server)
                })
            }
            Some(Either::Second(())) | None => Ok(false),
        }
    }
}

/// Checks a response. Returns its zxid and whether it is a success; `None` for a notification.
fn completed(in_flight: &mut VecDeque<SentRequest>, frame: &[u8]) -> Checked<Option<(i64, bool)>> {
    let (header, body) =
        ReplyHeader::split(frame).map_err(|e| format!("sent a malformed reply: {e}"))?;
    if header.xid == xid::NOTIFICATION && header.err == 0 {
        let event = WatcherEvent::from_slice(body);
        return event
            .map(|_| None)
            .map_err(|e| format!("sent a malformed event: {e}"));
    }
    // Auth packets and pings get an immediate response; all other responses are in request order.
    let at = match header.xid {
        xid::AUTH | xid::PING => in_flight
            .iter()
            .position(|request| request.xid == header.xid),
        _ => Some(0),
    };
    let Some(request) = at
        .and_then(|at| in_flight.remove(at))
        .filter(|request| request.xid == header.xid)
    else {
        return Err(format!(
            "sent {header:?}, which is not the response to the oldest request"
        ));
    };
    let code = ErrorCode::from_wire(header.err).filter(|code| request.codes.contains(code));
    let is_sound = match (code, OpCode::from_wire(request.op)) {
        (Some(ErrorCode::Ok), Some(op)) => match Response::decode(op, body) {
            Ok(Response::Multi(results)) if op == OpCode::Multi => results
                .iter()
                .any(|result| matches!(result, MultiResult::Error { err } if *err != 0)),
            response => response.is_ok(),
        },
        (Some(_), _) => body.is_empty(),
        (None, _) => false,
    };
    if is_sound {
        Ok(Some((header.zxid, header.err == 0)))
    } else {
        let allowed: Vec<String> = request
            .codes
            .iter()
            .map(|code| error_name(code.to_wire()))
            .collect();
        Err(format!(
            "returned {} for {request}; allowed: {}",
            error_name(header.err),
            if allowed.is_empty() {
                "no response, because the session was closed or has moved".into()
            } else {
                allowed.join(", ")
            }
        ))
    }
}

/// The next frame from a server; `None` once the connection has ended.
pub(super) async fn next_frame(read: &mut (impl AsyncRead + Unpin)) -> Checked<Option<Bytes>> {
    let Ok(length) = read.read_i32().await else {
        return Ok(None);
    };
    let Some(length) = usize::try_from(length)
        .ok()
        .filter(|n| *n <= REPLY_BYTES_MAX)
    else {
        return Err(format!("sent a frame of {length} bytes"));
    };
    let mut frame = vec![0; length];
    let whole = read.read_exact(&mut frame).await;
    Ok(whole.is_ok().then(|| frame.into()))
}

pub(super) fn framed(payload: &[u8]) -> Vec<u8> {
    let length = i32::try_from(payload.len()).expect("no request is that long");
    [&length.to_be_bytes(), payload].concat()
}

fn pick<'a, R: Runtime, T>(actor: &mut Actor<R>, from: &'a [T]) -> &'a T {
    from.choose(&mut actor.rng).expect("the list is not empty")
}

/// Generates a count that is usually small, and sometimes up to `max`.
fn many<R: Runtime>(actor: &mut Actor<R>, max: usize) -> usize {
    let max = if actor.chance(10) { max } else { 9 };
    actor.rng.random_range(0..=max)
}

pub(super) fn failing_write() -> Request {
    Request::delete(MISSING, requests::ANY)
}

fn failing_multi(creates: usize, data: &Bytes) -> Request {
    let create = |i| requests::op_create(&format!("/bad{i}"), data.clone(), Mode::Persistent);
    let mut ops: Vec<_> = (0..creates).map(create).collect();
    ops.push(requests::op_check("/", WRONG));
    requests::multi(ops)
}

/// Generates a request of about 100 KB, and the number of times to send it. Reads are served
/// immediately, so many of them can fill a server's queue; the other requests are handled
/// sequentially.
fn expensive<R: Runtime>(actor: &mut Actor<R>) -> (Request, i32) {
    match actor.rng.random_range(0..10) {
        0 => {
            let lists = SetWatches {
                persistent: vec!["/".into(); 20_000],
                ..SetWatches::default()
            };
            (Request::SetWatches(lists), 3)
        }
        1 => (failing_multi(100, &vec![0; 1000].into()), 3),
        _ => {
            let path = format!("{MISSING}{}", "x".repeat(1000)).into();
            let reads = vec![ReadOp::GetData { path }; 100];
            (Request::Read(ReadRequest::MultiRead(reads)), 40)
        }
    }
}

/// Generates a request that changes nothing, and its allowed result codes. These include
/// QuotaExceeded where a watch may exceed the memory limit.
fn generate<R: Runtime>(actor: &mut Actor<R>) -> (Request, &'static [ErrorCode]) {
    use ErrorCode::{
        AuthFailed, BadArguments, BadVersion, InvalidAcl, NoAuth, NoNode, NoWatcher, Ok,
        QuotaExceeded,
    };
    let path = format!("{MISSING}{}", "x".repeat(many(actor, 4000)));
    let existing = *pick(actor, &["/", "/mix", "/register", "/multi/x0", "/watch/k0"]);
    let watch = actor.chance(50);
    match actor.rng.random_range(0..100) {
        0..10 => {
            let ttl_ms = actor.rng.random_range(-5..5);
            let acl = |i| requests::acl(i, "digest", &format!("u{i}:x"));
            let ttl = CreateOp::CreateTtl { ttl_ms };
            let create = CreateRequest {
                op: *pick(actor, &[CreateOp::Create2, CreateOp::CreateContainer, ttl]),
                path: path.as_str().into(),
                data: None,
                acl: Some((0..many(actor, 300) as i32).map(acl).collect()),
                flags: actor.rng.random_range(-2..9),
            };
            (
                Request::Write(WriteRequest::Create(create)),
                &[NoNode, InvalidAcl, BadArguments],
            )
        }
        10..20 => (
            Request::set_data(&path, Bytes::new(), requests::ANY),
            &[NoNode, BadArguments],
        ),
        20..25 => (Request::set_data("/", Bytes::new(), WRONG), &[BadVersion]),
        25..30 => (Request::delete("/", requests::ANY), &[BadArguments]),
        30..40 => (failing_multi(many(actor, 500), &Bytes::new()), &[Ok]),
        40..50 => {
            let mut list = || -> Vec<Arc<str>> {
                (0..many(actor, 1000))
                    .map(|i| format!("{MISSING}{i}").into())
                    .chain([existing.into()])
                    .collect()
            };
            let lists = SetWatches {
                data: list(),
                exist: list(),
                child: list(),
                persistent: list(),
                recursive: list(),
                relative_zxid: *pick(actor, &[0, -1, i64::MAX]),
            };
            (Request::SetWatches(lists), &[Ok])
        }
        50..55 => {
            let (user, password) = *pick(actor, &USERS);
            let auth = format!("{user}{}:{password}", "x".repeat(many(actor, 4000)));
            let packet = AuthPacket {
                scheme: pick(actor, &[Some("digest"), Some("digest"), Some("none"), None])
                    .map(str::to_owned),
                auth: Some(auth.into()),
            };
            (Request::Auth(packet), &[Ok, AuthFailed])
        }
        55..60 => {
            let kind = *pick(actor, WatcherType::ALL);
            // No watch is ever set on a path that ends with a slash.
            (requests::remove_watches(MISSING, kind), &[NoWatcher])
        }
        60..65 => {
            let read = ReadOp::GetData {
                path: existing.into(),
            };
            (
                Request::Read(ReadRequest::MultiRead(vec![read; many(actor, 500)])),
                &[Ok],
            )
        }
        65..70 => {
            let mode = *pick(actor, AddWatchMode::ALL);
            (requests::add_watch(existing, mode), &[Ok, QuotaExceeded])
        }
        70..75 => (
            Request::exists(existing, watch),
            &[Ok, NoNode, NoAuth, QuotaExceeded],
        ),
        75..80 => (
            Request::get_children2(existing, watch),
            &[Ok, NoNode, NoAuth, QuotaExceeded],
        ),
        80..85 => (requests::get_acl(existing), &[Ok, NoNode, NoAuth]),
        85..88 => (requests::sync(&path), &[Ok]),
        88..91 => (Request::Ping, &[Ok]),
        91..94 => (Request::Read(ReadRequest::WhoAmI), &[Ok]),
        94..97 => (
            Request::Read(ReadRequest::GetEphemerals { prefix: "/".into() }),
            &[Ok],
        ),
        _ => (
            Request::Read(ReadRequest::GetAllChildrenNumber { path: "/".into() }),
            &[Ok],
        ),
    }
}
