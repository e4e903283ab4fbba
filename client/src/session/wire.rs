//! Encodes and decodes the frames of a session.
//!
//! Encoded frames include their 4-byte length; frames to be decoded come without it.

use super::WatchLists;
use bytes::Bytes;
use gamekeeper_protocol::ids::{SessionId, Xid, Zxid};
use gamekeeper_protocol::jute::{JuteError, Record, Writer};
use gamekeeper_protocol::{
    AuthPacket, ConnectRequest, ConnectResponse, ErrorCode, ReplyHeader, Request, RequestHeader,
    Response, SetWatches, WatcherEvent, xid,
};
use thiserror::Error;

/// Why a frame cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(super) enum Garbled {
    #[error("{0}")]
    Jute(#[from] JuteError),
    /// An error code that the protocol does not have.
    #[error("unknown error code {0}")]
    Code(i32),
    /// A session without an id, or a negative timeout.
    #[error("invalid connect response")]
    Handshake,
}

/// The connect response.
#[derive(Debug)]
pub(super) struct ConnectReply {
    /// 0 when the session has expired.
    pub(super) timeout_ms: u64,
    pub(super) session: SessionId,
    pub(super) password: Bytes,
}

/// A reply's header, by the kind of request.
#[derive(Debug)]
pub(super) enum Reply {
    Notification {
        zxid: i64,
    },
    Ping {
        zxid: Zxid,
    },
    Auth {
        error: Option<ErrorCode>,
    },
    SetWatches {
        zxid: Zxid,
    },
    Request {
        xid: Xid,
        zxid: Zxid,
        error: Option<ErrorCode>,
    },
}

fn framed(body: impl FnOnce(&mut Writer)) -> Bytes {
    let mut out = Writer::with_capacity(64);
    out.framed(body);
    out.finish()
}

fn with_header(xid: i32, request: &Request) -> Bytes {
    framed(|out| {
        let op = request.op().to_wire();
        RequestHeader { xid, op }.write(out);
        request.encode(out);
    })
}

pub(super) fn connect(
    seen: Zxid,
    timeout_ms: u32,
    session: SessionId,
    password: &Bytes,
    read_only: bool,
) -> Bytes {
    let request = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: seen.to_wire(),
        timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
        session,
        password: Some(password.clone()),
        read_only: Some(read_only),
    };
    framed(|out| request.write(out))
}

pub(super) fn request(xid: Xid, request: &Request) -> Bytes {
    assert!(xid.0 > 0, "xids of requests are positive");
    with_header(xid.0, request)
}

/// The size of a request's frame without the length prefix, in bytes.
pub(super) fn frame_bytes(request: &Request) -> usize {
    let mut out = Writer::new();
    request.encode(&mut out);
    out.len() + 8
}

pub(super) fn set_watches(relative: Zxid, lists: &WatchLists) -> Bytes {
    let request = Request::SetWatches(SetWatches {
        relative_zxid: relative.to_wire(),
        data: lists.data.clone(),
        exist: lists.exist.clone(),
        child: lists.child.clone(),
        persistent: lists.persistent.clone(),
        recursive: lists.recursive.clone(),
    });
    with_header(xid::SET_WATCHES, &request)
}

pub(super) fn auth(scheme: &str, secret: &Bytes) -> Bytes {
    let packet = AuthPacket {
        scheme: Some(scheme.to_owned()),
        auth: Some(secret.clone()),
    };
    with_header(xid::AUTH, &Request::Auth(packet))
}

pub(super) fn ping() -> Bytes {
    with_header(xid::PING, &Request::Ping)
}

pub(super) fn read_connect(frame: &[u8]) -> Result<ConnectReply, Garbled> {
    let response = ConnectResponse::from_slice(frame)?;
    // Zero or less means that the session has expired.
    let timeout_ms = u64::try_from(response.timeout_ms).unwrap_or(0);
    if timeout_ms > 0 && response.session == SessionId::NONE {
        return Err(Garbled::Handshake);
    }
    Ok(ConnectReply {
        timeout_ms,
        session: response.session,
        password: response.password,
    })
}

/// Splits a frame into header and body. Negative zxids become zero, except in notifications.
pub(super) fn read_reply(frame: &[u8]) -> Result<(Reply, &[u8]), Garbled> {
    let (header, body) = ReplyHeader::split(frame)?;
    let error = match ErrorCode::from_wire(header.err) {
        Some(ErrorCode::Ok) => None,
        Some(error) => Some(error),
        None => return Err(Garbled::Code(header.err)),
    };
    let zxid = Zxid::from_wire(header.zxid.max(0));
    let reply = match header.xid {
        xid::NOTIFICATION => Reply::Notification { zxid: header.zxid },
        xid::PING => Reply::Ping { zxid },
        xid::AUTH => Reply::Auth { error },
        xid::SET_WATCHES => Reply::SetWatches { zxid },
        other => Reply::Request {
            xid: Xid(other),
            zxid,
            error,
        },
    };
    Ok((reply, body))
}

pub(super) fn read_event(body: &[u8]) -> Result<WatcherEvent, Garbled> {
    Ok(WatcherEvent::from_slice(body)?)
}

pub(super) fn read_response(request: &Request, body: &[u8]) -> Result<Response, Garbled> {
    Ok(Response::decode(request.op(), body)?)
}
