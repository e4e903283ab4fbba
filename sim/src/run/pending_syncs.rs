//! Matches the responses of a server to `sync` requests, for `CurrentSync`.
//!
//! The history checker notices a stale `sync` only if another client had a response to the missing
//! write. The simulator knows when that write was committed, which is earlier.

use gamekeeper_core::base::{ConnId, Zxid};
use gamekeeper_core::jute::Record;
use gamekeeper_core::proto::{OpCode, ReplyHeader, RequestHeader};
use gamekeeper_core::server::Output;
use std::collections::BTreeMap;

#[derive(Default)]
struct Connection {
    xid_max: i32,
    /// The arrival time of each pending sync in ns, by xid.
    syncs: BTreeMap<i32, u64>,
}

pub struct CompletedSync {
    pub xid: i32,
    pub arrived_ns: u64,
    /// The zxid in the response.
    pub zxid: Zxid,
}

#[derive(Default)]
pub struct PendingSyncs(BTreeMap<ConnId, Connection>);

impl PendingSyncs {
    pub fn record_request(&mut self, now_ns: u64, conn: ConnId, header: &RequestHeader) {
        let connection = self.0.entry(conn).or_default();
        if header.xid <= connection.xid_max {
            // A hostile client may repeat an xid, which makes the responses ambiguous.
            connection.syncs.remove(&header.xid);
            return;
        }
        connection.xid_max = header.xid;
        if header.op == OpCode::Sync.to_wire() {
            connection.syncs.insert(header.xid, now_ns);
        }
    }

    /// Returns the sync that this output completes successfully, if any.
    pub fn complete(&mut self, output: &Output) -> Option<CompletedSync> {
        let Output::ClientSend { conn, frame } = output else {
            return None;
        };
        let header = ReplyHeader::from_slice(frame).ok()?;
        let arrived_ns = self.0.get_mut(conn)?.syncs.remove(&header.xid)?;
        (header.err == 0).then_some(CompletedSync {
            xid: header.xid,
            arrived_ns,
            zxid: Zxid(header.zxid as u64),
        })
    }
}
