//! Determines which property a mismatch violates, and describes the reason.
//!
//! The history is invalid regardless of the property, which only helps to find the cause.

use super::apply::{ItemKind, Mismatch, Replay};
use super::candidates::Placements;
use super::observations::Observation;
use super::prepared_history::RequestIndex;
use crate::history::{Body, ErrorCode, EventType, Op, Reply, Value};
use crate::model::{Diff, NO_PATH, NO_SESSION, PathId};
use crate::verdict::{Property, Violation};

/// Replays once, with exactly these zxids for the candidates.
///
/// # Errors
/// The first mismatch.
pub fn replay_with(replay: &mut Replay<'_, '_>, placed: &Placements) -> Result<(), Box<Violation>> {
    replay.assign_all(placed);
    for at in 0..replay.items.len() {
        if let Err((zxid, why)) = replay.step(at) {
            let (_, item) = replay.items[at];
            return Err(of_mismatch(replay, zxid, item, &why));
        }
    }
    Ok(())
}

/// The violation, if no candidate can explain the mismatch.
pub fn of_mismatch(
    replay: &mut Replay<'_, '_>,
    zxid: i64,
    item: ItemKind,
    why: &Mismatch,
) -> Box<Violation> {
    if let ItemKind::Transaction(_) = item {
        replay.tree.rewind(zxid);
    }
    let request = match item {
        ItemKind::Unclaimed(_) => None,
        ItemKind::Transaction(request) | ItemKind::Read(request) => Some(request),
    };
    let (property, reason, mut others, path) = match (why, item) {
        (
            Mismatch::NothingPlaced(index) | Mismatch::OtherChange(index),
            ItemKind::Unclaimed(unclaimed),
        ) => {
            let observation = replay.unclaimed[unclaimed as usize].1[*index];
            let (property, reason) = of_unclaimed(replay, zxid, &observation);
            (property, reason, vec![observation.record], observation.path)
        }
        (Mismatch::AfterEnd, _) => after_end(replay, request),
        (Mismatch::Differs(diff), ItemKind::Unclaimed(unclaimed)) => {
            let observation = replay.unclaimed[unclaimed as usize].1[0];
            let how = match diff {
                Diff::Stat {
                    path,
                    field,
                    expected,
                    got,
                } => format!(
                    "left {field} of {} at {}, but according to all other writes it is {}",
                    replay.tree.paths.name(*path),
                    number(field, *got),
                    number(field, *expected)
                ),
                _ => {
                    let name = replay.tree.paths.name(observation.path);
                    format!("left {name} in a state that contradicts all other writes")
                }
            };
            let reason = format!(
                "the transaction seen at {zxid:#x}, which no completed request made, {how}"
            );
            (
                Property::StatArithmetic,
                reason,
                vec![observation.record],
                observation.path,
            )
        }
        (Mismatch::Differs(diff), ItemKind::Transaction(request)) => {
            differs(replay, zxid, request, false, diff)
        }
        (Mismatch::Differs(diff), ItemKind::Read(request)) => {
            differs(replay, zxid, request, true, diff)
        }
        (Mismatch::Misplaced(..) | Mismatch::NothingPlaced(_) | Mismatch::OtherChange(_), _) => {
            let path = request.map_or(NO_PATH, |request| {
                replay.prepared.requests[request as usize].path
            });
            let of = match path {
                NO_PATH => String::new(),
                path => format!(" of {}", replay.tree.paths.name(path)),
            };
            let reason = format!(
                "no order of the indeterminate writes explains what was seen{of} up to {zxid:#x}"
            );
            (Property::LinearizableWrites, reason, Vec::new(), path)
        }
    };
    if let Some(request) = request {
        let request = &replay.prepared.requests[request as usize];
        others.extend([request.invoke, request.done]);
    }
    let mut state_before = match path {
        NO_PATH => String::new(),
        path => replay.tree.describe(path),
    };
    if path != NO_PATH && replay.tree.paths.parent(path) != NO_PATH {
        state_before = format!(
            "{state_before}; {}",
            replay.tree.describe(replay.tree.paths.parent(path))
        );
    }
    Box::new(Violation {
        state_before,
        ..*replay.prepared.violation(property, &others, reason)
    })
}

/// The violated property, the reason, other records that prove it, and the path.
type Finding = (Property, String, Vec<u32>, PathId);

fn of_unclaimed(
    replay: &Replay<'_, '_>,
    zxid: i64,
    observation: &Observation<'_>,
) -> (Property, String) {
    let path = replay.tree.paths.name(observation.path).to_string();
    let early = match observation.events[0] {
        EventType::NodeChildrenChanged => early_end_below(replay, observation.path, zxid),
        EventType::NodeDeleted => early_end_of(replay, observation.path, zxid),
        EventType::NodeCreated | EventType::NodeDataChanged => false,
    };
    let invented = observation
        .data
        .is_some_and(|data| !ever_written(replay, observation.path, data));
    let record = &replay.prepared.history.records[observation.record as usize];
    if early {
        let reason =
            format!("an ephemeral node is gone at {zxid:#x}, before its session can have expired");
        return (Property::NoEarlyExpiry, reason);
    }
    if let Body::Notify { event, .. } = record.body {
        let reason = format!(
            "{} {path} was notified at {zxid:#x}, but no transaction can have caused it there",
            event.name()
        );
        return (Property::WatchNotSpurious, reason);
    }
    if invented {
        let reason = format!("{path} was read with data that was never written to it");
        return (Property::NoFutureReads, reason);
    }
    let reason = format!(
        "a Stat of {path} names zxid {zxid:#x}, but no transaction can have changed it there"
    );
    (Property::StatArithmetic, reason)
}

fn after_end(replay: &Replay<'_, '_>, request: Option<RequestIndex>) -> Finding {
    let request = &replay.prepared.requests[request.unwrap_or_default() as usize];
    let end = replay.tree.ended(request.session).unwrap_or_default();
    let session = replay
        .prepared
        .sessions
        .get(request.session as usize)
        .map_or(0, |session| session.id);
    let reason = format!(
        "session {session:#x} ended at {end:#x}, but one of its transactions took effect at {:#x}",
        request.zxid
    );
    (
        Property::EphemeralsEnd,
        reason,
        writer(replay, end),
        request.path,
    )
}

fn differs(
    replay: &mut Replay<'_, '_>,
    zxid: i64,
    request: RequestIndex,
    is_read: bool,
    diff: &Diff,
) -> Finding {
    let finding = finding_of(replay, zxid, request, is_read, diff);
    let may_be_replicas = match diff {
        Diff::Missing(_) | Diff::NameMissing { .. } | Diff::Extra(_) | Diff::NameExtra { .. } => {
            true
        }
        Diff::Data(_) => true,
        Diff::Stat { field, .. } => {
            finding.0 != Property::StatArithmetic || matches!(*field, "czxid" | "mzxid")
        }
        _ => false,
    };
    if is_read && may_be_replicas {
        with_twin(replay, zxid, request, finding)
    } else {
        finding
    }
}

fn finding_of(
    replay: &Replay<'_, '_>,
    zxid: i64,
    request: RequestIndex,
    is_read: bool,
    diff: &Diff,
) -> Finding {
    let asked = replay.prepared.requests[request as usize].path;
    let name = |path: PathId| replay.tree.paths.name(path).to_string();
    match *diff {
        Diff::Missing(path) | Diff::NameMissing { child: path, .. } => {
            let node = replay.tree.node(path);
            let reason = format!(
                "{} did not exist at {zxid:#x}, but it must have existed",
                name(path)
            );
            let property = if node.owner == NO_SESSION {
                stale(replay, request, path)
            } else {
                Property::NoEarlyExpiry
            };
            (property, reason, writer(replay, node.czxid), path)
        }
        Diff::Extra(path) | Diff::NameExtra { child: path, .. } => {
            let reason = format!(
                "{} existed at {zxid:#x}, but it cannot have existed",
                name(path)
            );
            let (property, others) = extra(replay, path);
            (property, reason, others, path)
        }
        Diff::Data(path) => {
            let reason = format!(
                "the data read from {} differs from its data at {zxid:#x}",
                name(path)
            );
            let seen = match replay.prepared.requests[request as usize].reply {
                Some(Ok(Reply::Data { data, .. })) => data.as_ref(),
                _ => None,
            };
            let property = if ever_written(replay, path, seen) {
                stale(replay, request, path)
            } else {
                Property::NoFutureReads
            };
            let others = writer(replay, replay.tree.node(path).mzxid);
            (property, reason, others, path)
        }
        Diff::Stat {
            path,
            field,
            expected,
            got,
        } => {
            let reason = format!(
                "{field} of {} was {}, but at {zxid:#x} it must be {}",
                name(path),
                number(field, got),
                number(field, expected)
            );
            let property = if matches!(field, "czxid" | "mzxid") && got < expected && is_read {
                stale(replay, request, path)
            } else {
                Property::StatArithmetic
            };
            let others = writer(replay, replay.tree.node(path).mzxid);
            (property, reason, others, path)
        }
        Diff::NameTwice { path, child } => (
            Property::StatArithmetic,
            format!("{} is listed twice", name(child)),
            Vec::new(),
            path,
        ),
        Diff::Acl(path) => (
            Property::AccessControl,
            format!("the wrong ACL was returned for {}", name(path)),
            Vec::new(),
            path,
        ),
        Diff::Access { path, was_allowed } => {
            let what = if was_allowed {
                "was allowed what its ACL forbids"
            } else {
                "was denied what its ACL allows"
            };
            (
                Property::AccessControl,
                format!("on {} a client {what}", name(path)),
                Vec::new(),
                path,
            )
        }
        Diff::Name { expected, ref got } => {
            let reason = format!(
                "the sequential node created at {zxid:#x} must be {}, not {got}",
                name(expected)
            );
            (Property::SequentialNames, reason, Vec::new(), asked)
        }
        Diff::MultiForm => (
            Property::MultiAtomic,
            form_of_multi(replay, request),
            Vec::new(),
            asked,
        ),
        Diff::Kind => (
            Property::LinearizableWrites,
            "the response type does not match the request".into(),
            Vec::new(),
            asked,
        ),
        Diff::Outcome {
            expected,
            got,
            path,
            part,
            conditional,
        } => outcome(
            replay,
            zxid,
            request,
            (expected, got, path, part, conditional),
        ),
    }
}

/// A value of a Stat field; zxids and sessions are hexadecimal.
fn number(field: &str, value: i64) -> String {
    if field.ends_with("zxid") || field.ends_with("Owner") {
        format!("{value:#x}")
    } else {
        value.to_string()
    }
}

/// Describes why the results are not valid for a multi.
fn form_of_multi(replay: &Replay<'_, '_>, request: RequestIndex) -> String {
    let request = &replay.prepared.requests[request as usize];
    let (Op::Multi { ops }, Some(Ok(Reply::Multi(results)))) = (request.op, request.reply) else {
        return "the response is not a multi response".into();
    };
    if ops.len() != results.len() {
        return format!(
            "a multi of {} parts has {} results",
            ops.len(),
            results.len()
        );
    }
    let failed = results
        .iter()
        .enumerate()
        .find_map(|(at, result)| match result {
            Err(code) if *code != ErrorCode::OK => Some((at + 1, code)),
            Ok(_) | Err(_) => None,
        });
    match failed {
        Some((part, code)) => format!(
            "part {part} of the multi failed ({code}), so no part can have been applied: each earlier part must report Ok and each later part RuntimeInconsistency"
        ),
        None => {
            "some parts of the multi were applied, but others report only Ok, as in a failed multi"
                .into()
        }
    }
}

fn outcome(
    replay: &Replay<'_, '_>,
    zxid: i64,
    request: RequestIndex,
    (expected, got, path, part, conditional): (
        Option<ErrorCode>,
        Option<ErrorCode>,
        PathId,
        Option<usize>,
        bool,
    ),
) -> Finding {
    let word =
        |code: Option<ErrorCode>| code.map_or("success".to_string(), |code| code.to_string());
    let op = replay.prepared.requests[request as usize].op;
    let of_part = part
        .map(|part| format!(" (part {} of a multi)", part + 1))
        .unwrap_or_default();
    let reason = format!(
        "the {} of {} at {zxid:#x}{of_part} must end with {}, not with {}",
        part.and_then(|part| op.parts().get(part))
            .unwrap_or(op)
            .name(),
        replay.tree.paths.name(path),
        word(expected),
        word(got)
    );
    let versions = expected == Some(ErrorCode::BAD_VERSION) || got == Some(ErrorCode::BAD_VERSION);
    let node = replay.tree.node(path);
    let others = writer(replay, node.mzxid);
    let property = if versions || conditional {
        Property::ConditionalWrites
    } else if part.is_some() {
        Property::MultiAtomic
    } else if node.exists && (node.owner != NO_SESSION || node.server_deletion.is_some()) {
        Property::NoEarlyExpiry
    } else if !node.exists && ended_owner(replay, path) {
        Property::EphemeralsEnd
    } else {
        Property::LinearizableWrites
    };
    (property, reason, others, path)
}

/// Classifies a read that misses a write, by whether the write was part of a multi, had completed,
/// or was still in flight.
fn stale(replay: &Replay<'_, '_>, request: RequestIndex, path: PathId) -> Property {
    let Some(writer) = replay.transaction_at(replay.tree.node(path).mzxid) else {
        return Property::OneOrder;
    };
    let writer = &replay.prepared.requests[writer as usize];
    if matches!(writer.op, Op::Multi { .. }) {
        return Property::MultiAtomic;
    }
    if writer.ret < replay.prepared.requests[request as usize].call {
        Property::Durability
    } else {
        Property::OneOrder
    }
}

/// Classifies a node that should not exist: its session has ended, it was deleted, or it was never
/// created.
fn extra(replay: &Replay<'_, '_>, path: PathId) -> (Property, Vec<u32>) {
    if ended_owner(replay, path) {
        let ends = (0..replay.prepared.sessions.len() as u32)
            .filter(|&session| {
                replay
                    .tree
                    .ephemerals_ever(session)
                    .any(|ever| ever == path)
            })
            .filter_map(|session| replay.tree.ended(session));
        return (
            Property::EphemeralsEnd,
            ends.flat_map(|end| writer(replay, end)).collect(),
        );
    }
    let name = replay.tree.paths.name(path);
    let made = replay
        .prepared
        .requests
        .iter()
        .any(|request| creates(request.op, name));
    (
        if made {
            Property::Durability
        } else {
            Property::NoFutureReads
        },
        Vec::new(),
    )
}

fn ended_owner(replay: &Replay<'_, '_>, path: PathId) -> bool {
    (0..replay.prepared.sessions.len() as u32).any(|session| {
        replay.tree.ended(session).is_some()
            && replay
                .tree
                .ephemerals_ever(session)
                .any(|ever| ever == path)
    })
}

fn creates(op: &Op, name: &str) -> bool {
    match op {
        Op::Create {
            path,
            sequential: false,
            ..
        } => **path == *name,
        Op::Create {
            path,
            sequential: true,
            ..
        } => name.starts_with(&**path),
        Op::Multi { ops } => ops.iter().any(|op| creates(op, name)),
        _ => false,
    }
}

/// True if `data` is the current or initial data of the path, or any request tried to write it
/// there.
fn ever_written(replay: &Replay<'_, '_>, path: PathId, data: Option<&Value>) -> bool {
    let name = replay.tree.paths.name(path);
    let mut requests = replay.prepared.requests.iter();
    replay.tree.node(path).data.as_ref() == data
        || requests.any(|request| writes(request.op, name, data))
        || starts_with(replay, name, data)
}

fn starts_with(replay: &Replay<'_, '_>, name: &str, data: Option<&Value>) -> bool {
    match &replay.prepared.history.header.start {
        crate::history::Start::Fresh => false,
        crate::history::Start::Nodes { nodes, .. } => nodes
            .iter()
            .any(|node| *node.path == *name && node.data.as_ref() == data),
    }
}

fn writes(op: &Op, name: &str, data: Option<&Value>) -> bool {
    match op {
        Op::Create { data: written, .. } => creates(op, name) && written.as_ref() == data,
        Op::Set {
            path,
            data: written,
            ..
        } => **path == *name && written.as_ref() == data,
        Op::Multi { ops } => ops.iter().any(|op| writes(op, name, data)),
        _ => false,
    }
}

fn early_end_of(replay: &Replay<'_, '_>, path: PathId, zxid: i64) -> bool {
    let node = replay.tree.node(path);
    let end = replay.candidates.end_of.get(node.owner as usize);
    node.exists && end.is_some_and(|&end| replay.candidates.list[end as usize].low >= zxid)
}

fn early_end_below(replay: &Replay<'_, '_>, parent: PathId, zxid: i64) -> bool {
    (0..replay.prepared.sessions.len() as u32).any(|session| {
        replay.tree.ephemerals_of(session).any(|path| {
            replay.tree.paths.parent(path) == parent && early_end_of(replay, path, zxid)
        })
    })
}

/// The records of the completed write at a zxid.
fn writer(replay: &Replay<'_, '_>, zxid: i64) -> Vec<u32> {
    let request = replay
        .transaction_at(zxid)
        .map(|request| &replay.prepared.requests[request as usize]);
    request.map_or(Vec::new(), |request| vec![request.invoke, request.done])
}

/// Reclassifies the violation as P18 if another session received the correct response at the same
/// zxid.
fn with_twin(
    replay: &mut Replay<'_, '_>,
    zxid: i64,
    request: RequestIndex,
    finding: Finding,
) -> Finding {
    let (property, reason, mut others, path) = finding;
    let (session, asked) = {
        let request = &replay.prepared.requests[request as usize];
        (request.session, request.path)
    };
    let twins: Vec<RequestIndex> = replay
        .reads_at(zxid)
        .filter(|&twin| {
            let twin = &replay.prepared.requests[twin as usize];
            twin.session != session && twin.path == asked
        })
        .collect();
    match twins.into_iter().find(|&twin| replay.agrees(twin)) {
        Some(twin) => {
            let twin = &replay.prepared.requests[twin as usize];
            others.extend([twin.invoke, twin.done]);
            let reason =
                format!("{reason}; another session got the correct response at the same zxid");
            (Property::ReplicasAgree, reason, others, path)
        }
        None => (property, reason, others, path),
    }
}
