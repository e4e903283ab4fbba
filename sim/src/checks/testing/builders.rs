//! Short names for the events and outputs of a script.

use bytes::Bytes;
use gamekeeper_core::base::event::{DiskCondition, Payload};
use gamekeeper_core::base::{
    ConnId, DiskLane, DiskOp, DiskRequest, DiskToken, EnsembleId, Epoch, Event, Incarnation,
    LinkId, ServerId, SessionId, Zxid,
};
use gamekeeper_core::committed_log::Entry;
use gamekeeper_core::jute::Record;
use gamekeeper_core::members::{Configuration, MemberEntry};
use gamekeeper_core::proto::{CreateOp, ErrorCode, ReplyHeader};
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::replication::zab::wire;
use gamekeeper_core::server::{Input, Output};
use gamekeeper_core::txn::{self, Txn, TxnHeader};

pub const SESSION: SessionId = SessionId(7);

pub fn z(epoch: u32, counter: u32) -> Zxid {
    Zxid::new(Epoch(epoch), counter)
}

pub fn proposed(zxid: Zxid, content: u8) -> Event {
    let payload = Payload::Shared(vec![content].into());
    Event::Proposed { zxid, payload }
}

pub fn acked(zxid: Zxid) -> Event {
    Event::Acked { zxid }
}

pub fn delivered(zxid: Zxid, content: u8) -> Event {
    let payload = Payload::Shared(vec![content].into());
    Event::Delivered { zxid, payload }
}

pub fn established(epoch: u32, history_last: Zxid) -> Event {
    Event::Established {
        epoch: Epoch(epoch),
        history_last,
    }
}

/// What a process finds on its disk. By default that is intact, with an empty log of ensemble 1.
#[derive(Clone, Copy)]
pub struct Found {
    pub snapshot: Zxid,
    pub last: Zxid,
    pub epoch: u32,
    pub incarnation: u64,
    pub ensemble: Option<u64>,
    pub condition: DiskCondition,
}

impl Default for Found {
    fn default() -> Found {
        Found {
            snapshot: Zxid::ZERO,
            last: Zxid::ZERO,
            epoch: 0,
            incarnation: 1,
            ensemble: Some(1),
            condition: DiskCondition::Intact,
        }
    }
}

pub fn recovered(found: Found) -> Event {
    Event::Recovered {
        snapshot: found.snapshot,
        last: found.last,
        accepted: Epoch(found.epoch),
        current: Epoch(found.epoch),
        incarnation: Incarnation::new(found.incarnation),
        ensemble: found.ensemble.map(EnsembleId::new),
        condition: found.condition,
    }
}

/// A configuration of ensemble 1, whose voters all have incarnation 1.
pub fn configuration(zxid: Zxid, voters: &[u16]) -> Configuration {
    let member = MemberEntry {
        incarnation: Some(Incarnation::new(1)),
        ..MemberEntry::default()
    };
    Configuration::first(
        zxid,
        EnsembleId::new(1),
        voters
            .iter()
            .map(|id| (ServerId(*id), member.clone()))
            .collect(),
    )
}

pub fn configured(zxid: Zxid, voters: &[u16]) -> Event {
    Event::Configuration(configuration(zxid, voters).into())
}

pub fn entry(zxid: Zxid, session: SessionId, txn: &Txn) -> Entry {
    let header = TxnHeader {
        session,
        cxid: 0,
        zxid,
        time_ms: 1,
    };
    Entry {
        zxid,
        payload: txn::encode(&header, txn),
    }
}

/// The creation of a persistent node.
pub fn creation(path: &str) -> txn::CreateTxn {
    txn::CreateTxn {
        op: CreateOp::Create,
        path: path.into(),
        data: None,
        acl: Vec::new(),
        ephemeral: false,
        parent_cversion: 1,
    }
}

/// The link of any server to `peer`.
pub fn link_to(peer: u16) -> LinkId {
    LinkId(peer.into())
}

pub fn message_to(peer: u16, message: &Message) -> Output {
    Output::LinkSend {
        link: link_to(peer),
        message: wire::encode(message),
    }
}

pub fn message_from(peer: u16, message: &Message) -> Input {
    Input::LinkMessage {
        link: link_to(peer),
        message: wire::encode(message),
    }
}

/// A response without a body.
pub fn reply(conn: ConnId, xid: i32, zxid: Zxid, code: ErrorCode) -> Output {
    Output::ClientSend {
        conn,
        frame: ReplyHeader::new(xid, zxid, code).to_bytes(),
    }
}

pub fn client_close(conn: ConnId) -> Output {
    Output::ClientClose {
        conn,
        sendable_until: None,
    }
}

/// An operation on the lane of the log, with the token 1.
pub fn disk_op(op: DiskOp) -> Output {
    Output::Disk(DiskRequest {
        token: DiskToken(1),
        lane: DiskLane::Log,
        op,
    })
}

pub fn write_file(file: &str, data: &[u8]) -> Output {
    disk_op(DiskOp::Write {
        file: file.into(),
        offset: 0,
        data: Bytes::copy_from_slice(data),
    })
}

pub fn sync_file(file: &str) -> Output {
    disk_op(DiskOp::Sync { file: file.into() })
}

/// The name of the segment that has only this zxid.
pub fn segment_of(zxid: Zxid) -> String {
    format!("log.{:016x}", zxid.0)
}

/// Writes one record to [`segment_of`] its zxid, without a sync.
pub fn write_log(zxid: Zxid, payload: &[u8]) -> Output {
    let mut record = 0x474b_5231_u32.to_le_bytes().to_vec();
    record.extend((payload.len() as u32).to_le_bytes());
    record.extend(zxid.0.to_le_bytes());
    record.extend([0; 16]);
    record.extend(payload);
    record.resize(record.len().next_multiple_of(8), 0);
    write_file(&segment_of(zxid), &record)
}
