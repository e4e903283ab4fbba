//! Converts the records of a history for the reports.

use crate::setup::config::client_number;
use gamekeeper_checker::explain::describe;
use gamekeeper_checker::history::{Body, History, Op, Record, SessionEvent};
use gamekeeper_reports::rundir::Evidence;
use gamekeeper_reports::system::{ClientRecord, Completion, RecordKind};

/// Cites the record with this index.
pub fn cite(history: &History, index: usize) -> Evidence {
    Evidence::record(index, &client_record(&history.records[index]))
}

pub fn client_record(record: &Record) -> ClientRecord {
    let complete = |id: &i32, completion| RecordKind::Complete {
        id: *id,
        completion,
    };
    let kind = match &record.body {
        Body::Invoke { xid, op, .. } => RecordKind::Invoke {
            id: *xid,
            name: op.name().into(),
            class: class(op).into(),
        },
        Body::Return { xid, result, .. } if result.is_ok() => complete(xid, Completion::Ok),
        Body::Return { xid, .. } => complete(xid, Completion::Failed),
        Body::Indeterminate { xid } => complete(xid, Completion::Unknown),
        Body::Notify { .. } => RecordKind::Notified,
        Body::Session(SessionEvent::Connected {
            session, address, ..
        }) => RecordKind::Connected {
            session: *session,
            client: address
                .as_deref()
                .and_then(|address| client_number(address.parse().ok()?)),
        },
        Body::Session(SessionEvent::Disconnected) => RecordKind::Disconnected,
        Body::Session(SessionEvent::Expired { .. }) => RecordKind::Expired,
        Body::Session(SessionEvent::Abandoned { .. }) => RecordKind::Abandoned,
        Body::Session(_) | Body::Ping { .. } => RecordKind::Other,
        Body::Final => RecordKind::Final,
    };
    ClientRecord {
        process: record.process,
        time: record.time,
        owner: None,
        server: record.server,
        kind,
        text: describe::body(&record.body),
    }
}

fn class(op: &Op) -> &'static str {
    match op {
        Op::Create { .. }
        | Op::Delete { .. }
        | Op::Set { .. }
        | Op::SetAcl { .. }
        | Op::Multi { .. }
        | Op::Close => "writes",
        Op::Sync { .. } => "syncs",
        Op::Exists { .. }
        | Op::Get { .. }
        | Op::Children { .. }
        | Op::GetAcl { .. }
        | Op::Check { .. }
        | Op::AddWatch { .. }
        | Op::RemoveWatches { .. }
        | Op::CheckWatches { .. }
        | Op::AllChildrenNumber { .. }
        | Op::Ephemerals { .. }
        | Op::WhoAmI => "reads",
    }
}
