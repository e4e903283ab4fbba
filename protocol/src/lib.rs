//! The ZooKeeper client protocol: codes, records, requests and responses.
//!
//! Frames are handled without their 4-byte length prefix, which the `server` crate adds and
//! removes. The exception is [`frame_bytes`], which clients and servers use to delimit frames in a
//! stream. This crate only decodes and encodes. The server decides whether a request is allowed,
//! and validates its [`path`](mod@path).
//!
//! Invariants: [`Request::encode`] can encode everything that [`Request::decode`] accepts;
//! malformed bytes yield an error, never a panic.
//!
//! | operations | status |
//! |---|---|
//! | create, create2, createContainer, createTTL, delete, exists, getData, setData, getACL, setACL, getChildren, getChildren2, sync, ping, multi, multiRead, auth, setWatches, setWatches2, addWatch, checkWatches, removeWatches, getEphemerals, getAllChildrenNumber, whoAmI, reconfig, closeSession | supported |
//! | sasl (which the server decodes itself), unknown operations, and those that a client must not send | [`DecodeError::Unimplemented`] |
//!
//! In ZooKeeper: `zookeeper.jute`, `ZooDefs`, `KeeperException`, `MultiOperationRecord` and
//! `MultiResponse`.

pub mod code;
pub mod ids;
pub mod jute;
pub mod multi;
pub mod password;
pub mod path;
pub mod record;
pub mod request;
pub mod response;

pub use code::{AddWatchMode, ErrorCode, EventType, OpCode, WatcherType};
pub use multi::{MultiOp, MultiResult, ReadOp};
pub use password::Password;
pub use record::{
    Acl, ConnectRequest, ConnectResponse, Id, ReplyHeader, RequestHeader, Stat, WatcherEvent, perms,
};
pub use request::{
    AuthPacket, CheckRequest, CreateMode, CreateOp, CreateRequest, DecodeError, DeleteRequest,
    ReadRequest, ReconfigRequest, Request, SetAclRequest, SetDataRequest, SetWatches, TTL_MS_MAX,
    WatchRequest, WriteRequest,
};
pub use response::Response;

use std::ops::RangeInclusive;

/// Maximum size of a client frame and of a znode, in bytes: the default of `jute.maxbuffer`.
pub const FRAME_BYTES_MAX: usize = 0xf_ffff;

/// Bytes before a frame's payload.
pub const FRAME_HEADER_BYTES: usize = 4;

/// Returns the length of the first frame in a stream, including its header. While the header is
/// incomplete, returns the length of the header.
///
/// # Errors
/// Returns the payload length as the error if that length is outside `bounds`.
pub fn frame_bytes(stream: &[u8], bounds: RangeInclusive<usize>) -> Result<usize, i32> {
    let Some(header) = stream.first_chunk::<FRAME_HEADER_BYTES>() else {
        return Ok(FRAME_HEADER_BYTES);
    };
    let length = i32::from_be_bytes(*header);
    match usize::try_from(length) {
        Ok(payload) if bounds.contains(&payload) => Ok(FRAME_HEADER_BYTES + payload),
        Ok(_) | Err(_) => Err(length),
    }
}

/// Reserved xids.
pub mod xid {
    /// A watch notification.
    pub const NOTIFICATION: i32 = -1;
    pub const PING: i32 = -2;
    pub const AUTH: i32 = -4;
    /// SetWatches and SetWatches2.
    pub const SET_WATCHES: i32 = -8;
}
