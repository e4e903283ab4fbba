//! Encodes replies.

use crate::base::{SessionId, Zxid};
use crate::jute::{Record, Writer};
use crate::proto::{ConnectResponse, ErrorCode, Password, ReplyHeader};
use crate::service::database::AppliedTxn;
use bytes::Bytes;

/// A reply that consists of a header only. As in ZooKeeper, it has no zxid if the operation is
/// unknown.
pub fn header(xid: i32, zxid: Zxid, code: ErrorCode) -> Bytes {
    let zxid = match code {
        ErrorCode::Unimplemented => Zxid::from_wire(-1),
        _ => zxid,
    };
    ReplyHeader::new(xid, zxid, code).frame()
}

pub fn sasl(xid: i32, token: Option<&[u8]>) -> Bytes {
    let mut out = Writer::new();
    ReplyHeader::new(xid, Zxid::ZERO, ErrorCode::Ok).write(&mut out);
    out.buffer(token);
    out.finish()
}

/// The reply to a write that was applied at `zxid`.
pub fn write(xid: i32, zxid: Zxid, applied: &AppliedTxn) -> Bytes {
    match &applied.result {
        Ok(response) => response.frame(xid, zxid),
        Err(code) => header(xid, zxid, *code),
    }
}

pub fn connected(
    session: SessionId,
    password: Password,
    timeout_ms: u32,
    read_only: Option<bool>,
) -> Bytes {
    ConnectResponse {
        protocol_version: 0,
        timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
        session,
        password: Bytes::copy_from_slice(&password.to_bytes()),
        read_only,
    }
    .to_bytes()
}

/// The response when the session does not exist, or the password is wrong.
pub fn rejected(with_read_only: bool) -> Bytes {
    ConnectResponse::expired(with_read_only).to_bytes()
}
