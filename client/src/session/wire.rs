//! Encodes the frames that a session sends, including their 4-byte length prefix.

use super::{ClientConfig, WatchLists};
use bytes::Bytes;
use gamekeeper_protocol::ids::{SessionId, Xid, Zxid};
use gamekeeper_protocol::jute::{Record, Writer};
use gamekeeper_protocol::{AuthPacket, ConnectRequest, Request, RequestHeader, SetWatches, xid};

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
    config: &ClientConfig<()>,
    session: SessionId,
    password: &Bytes,
    seen: Zxid,
) -> Bytes {
    let request = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: seen.to_wire(),
        timeout_ms: i32::try_from(config.timeout_ms).unwrap_or(i32::MAX),
        session,
        password: Some(password.clone()),
        read_only: Some(config.read_only),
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
