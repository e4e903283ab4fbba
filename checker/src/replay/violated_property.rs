//! Determines which property a mismatch violates, and describes the reason.
//!
//! The choice of property does not affect the verdict. It only helps the user to find the cause.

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

/// Builds the violation for a mismatch that no candidate can explain.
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
        ItemKind::Unattributed(_) | ItemKind::Required(_) => None,
        ItemKind::Transaction(request) | ItemKind::Read(request) => Some(request),
    };
    let finding = match (why, item) {
        (&Mismatch::Unmet(index), _) | (Mismatch::Differs(_), ItemKind::Required(index)) => {
            return replay.objections[index as usize].violation.clone();
        }
        (Mismatch::NothingPlaced, ItemKind::Unattributed(unattributed)) => of_unattributed(
            replay,
            zxid,
            &replay.unattributed[unattributed as usize].1[0],
        ),
        (Mismatch::OtherChange(index), ItemKind::Unattributed(unattributed)) => of_unattributed(
            replay,
            zxid,
            &replay.unattributed[unattributed as usize].1[*index],
        ),
        (Mismatch::AfterEnd, _) => after_end(replay, request),
        (Mismatch::Differs(diff), ItemKind::Unattributed(unattributed)) => {
            let observation = replay.unattributed[unattributed as usize].1[0];
            let name = |path| replay.tree.paths.name(path);
            let how = match *diff {
                Diff::Stat {
                    path,
                    field,
                    expected,
                    got,
                } => {
                    let name = name(path);
                    let got = number(field, got);
                    let expected = number(field, expected);
                    format!(
                        "left {field} of {name} at {got}, but according to all other writes it is {expected}"
                    )
                }
                _ => format!(
                    "left {} in a state that contradicts all other writes",
                    name(observation.path)
                ),
            };
            let reason = format!(
                "the transaction seen at {zxid:#x}, which matches no completed request, {how}"
            );
            Finding::new(Property::StatArithmetic, observation.path, reason)
                .with([observation.record])
        }
        (Mismatch::Differs(diff), ItemKind::Transaction(request)) => {
            finding_of(replay, zxid, request, false, diff)
        }
        (Mismatch::Differs(diff), ItemKind::Read(request)) => of_read(replay, zxid, request, diff),
        (Mismatch::Misplaced(number, Some(Diff::Outcome { path, .. })), _)
            if replay.candidate(*number).batch.is_some() =>
        {
            let name = replay.tree.paths.name(*path);
            let reason = format!(
                "the close of a session deleted {name} at {zxid:#x}, but the session did not own it"
            );
            Finding::new(Property::EphemeralsEnd, *path, reason)
        }
        (Mismatch::Misplaced(..) | Mismatch::NothingPlaced | Mismatch::OtherChange(_), _) => {
            let path = request.map_or(NO_PATH, |request| replay.prepared.request(request).path);
            let of = match path {
                NO_PATH => String::new(),
                path => format!(" of {}", replay.tree.paths.name(path)),
            };
            let reason = format!(
                "no order of the indeterminate writes explains the observed state{of} up to {zxid:#x}"
            );
            Finding::new(Property::LinearizableWrites, path, reason)
        }
    };
    let own = request.map(|request| replay.prepared.request(request).records());
    let finding = finding.with(own.into_iter().flatten());
    let node_and_parent = replay.tree.paths.upwards(finding.path).take(2);
    let states: Vec<String> = node_and_parent
        .map(|path| replay.tree.describe(path))
        .collect();
    let mut violation =
        replay
            .prepared
            .violation(finding.property, &finding.records, finding.reason);
    violation.state_before = states.join("; ");
    violation
}

/// A `Violation` under construction. `of_mismatch` adds the mismatched request and the state of
/// the tree.
struct Finding {
    property: Property,
    /// The node whose state the report shows.
    path: PathId,
    reason: String,
    /// The records that the request contradicts.
    records: Vec<u32>,
}

impl Finding {
    fn new(property: Property, path: PathId, reason: String) -> Self {
        let records = Vec::new();
        Finding {
            property,
            path,
            reason,
            records,
        }
    }

    fn with(mut self, records: impl IntoIterator<Item = u32>) -> Self {
        self.records.extend(records);
        self
    }
}

/// Classifies a change that a client saw, but that no request can have made.
fn of_unattributed(replay: &Replay<'_, '_>, zxid: i64, observation: &Observation<'_>) -> Finding {
    let path = replay.tree.paths.name(observation.path);
    let finding = |property, reason| {
        Finding::new(property, observation.path, reason).with([observation.record])
    };
    let early = match observation.events[0] {
        EventType::NodeChildrenChanged => early_end_below(replay, observation.path, zxid),
        EventType::NodeDeleted => replay.has_live_owner(observation.path, zxid),
        EventType::NodeCreated | EventType::NodeDataChanged => false,
    };
    let invented = observation
        .data
        .is_some_and(|data| !ever_written(replay, observation.path, data));
    let record = &replay.prepared.history.records[observation.record as usize];
    if early {
        let reason = format!(
            "an ephemeral node is gone at {zxid:#x}, before its session could have expired"
        );
        return finding(Property::NoEarlyExpiry, reason);
    }
    if let Body::Notify { event, .. } = record.body {
        let reason = format!(
            "a client received a {} notification for {path} at zxid {zxid:#x}, but no \
             transaction at that zxid can have triggered it",
            event.name()
        );
        return finding(Property::WatchNotSpurious, reason);
    }
    if invented {
        let reason = format!("{path} was read with data that was never written to it");
        return finding(Property::NoFutureReads, reason);
    }
    let reason = format!(
        "a Stat of {path} refers to zxid {zxid:#x}, but no transaction at that zxid can have \
         changed the node"
    );
    finding(Property::StatArithmetic, reason)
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
    Finding::new(Property::EphemeralsEnd, request.path, reason).with(writer(replay, end))
}

/// Classifies a wrong response to a read. If another session got the correct response at the same
/// zxid, the violation is P18.
fn of_read(replay: &mut Replay<'_, '_>, zxid: i64, request: RequestIndex, diff: &Diff) -> Finding {
    let mut finding = finding_of(replay, zxid, request, true, diff);
    let may_be_divergence = match diff {
        Diff::Missing(_) | Diff::Extra(_) | Diff::Data(_) => true,
        Diff::NameMissing { .. } | Diff::NameExtra { .. } => true,
        Diff::Stat { field, .. } => {
            finding.property != Property::StatArithmetic || matches!(*field, "czxid" | "mzxid")
        }
        _ => false,
    };
    if !may_be_divergence {
        return finding;
    }
    let prepared = replay.prepared;
    let read = prepared.request(request);
    let reads: Vec<RequestIndex> = replay.reads_at(zxid).collect();
    for number in reads {
        let other = prepared.request(number);
        let is_comparable = other.session != read.session
            && other.path == read.path
            && other.path != NO_PATH
            && !other.op.ignores_tree();
        if is_comparable && replay.check_read(number).is_ok() {
            finding.property = Property::ReplicasAgree;
            finding.reason += "; another session got the correct response at the same zxid";
            return finding.with(other.records());
        }
    }
    finding
}

fn finding_of(
    replay: &Replay<'_, '_>,
    zxid: i64,
    request: RequestIndex,
    is_read: bool,
    diff: &Diff,
) -> Finding {
    let request_path = replay.prepared.request(request).path;
    let name = |path: PathId| replay.tree.paths.name(path);
    let last_writer = |path: PathId| writer(replay, replay.tree.node(path).mzxid);
    match *diff {
        Diff::Missing(path) | Diff::NameMissing { child: path, .. } => {
            let node = replay.tree.node(path);
            let name = name(path);
            let reason = format!(
                "a response shows {name} as absent at {zxid:#x}, but the node should exist at that zxid"
            );
            let property = if node.owner == NO_SESSION {
                stale(replay, request, path)
            } else {
                Property::NoEarlyExpiry
            };
            Finding::new(property, path, reason).with(writer(replay, node.czxid))
        }
        Diff::Extra(path) | Diff::NameExtra { child: path, .. } => {
            let name = name(path);
            let reason = format!(
                "a response shows {name} as present at {zxid:#x}, but the node should not exist at that zxid"
            );
            let (property, records) = extra(replay, path);
            Finding::new(property, path, reason).with(records)
        }
        Diff::Data(path) => {
            let name = name(path);
            let reason =
                format!("the data read from {name} differs from the expected data at {zxid:#x}");
            let seen = match replay.prepared.request(request).reply {
                Some(Ok(Reply::Data { data, .. })) => data.as_ref(),
                _ => None,
            };
            let property = if ever_written(replay, path, seen) {
                stale(replay, request, path)
            } else {
                Property::NoFutureReads
            };
            Finding::new(property, path, reason).with(last_writer(path))
        }
        Diff::Stat {
            path,
            field,
            expected,
            got,
        } => {
            let name = name(path);
            let found = number(field, got);
            let wanted = number(field, expected);
            let source = if is_read { "the read" } else { "the server" };
            let reason = format!(
                "{source} returned {field} {found} for {name}, expected {wanted} (as of zxid {zxid:#x})"
            );
            let property = if matches!(field, "czxid" | "mzxid") && got < expected && is_read {
                stale(replay, request, path)
            } else {
                Property::StatArithmetic
            };
            Finding::new(property, path, reason).with(last_writer(path))
        }
        Diff::NameTwice { path, child } => {
            let reason = format!("{} is listed twice", name(child));
            Finding::new(Property::StatArithmetic, path, reason)
        }
        Diff::Descendants {
            path,
            expected,
            got,
        } => {
            let name = name(path);
            let reason = format!(
                "the read counted {got} descendants of {name}, expected {expected} (as of zxid {zxid:#x})"
            );
            Finding::new(Property::StatArithmetic, path, reason)
        }
        Diff::NotSelected(path) => {
            let name = name(path);
            let reason = format!(
                "{name} is listed, but is not an ephemeral node of the session with that prefix"
            );
            Finding::new(Property::StatArithmetic, path, reason)
        }
        Diff::Acl(path) => {
            let reason = format!("the wrong ACL was returned for {}", name(path));
            Finding::new(Property::AccessControl, path, reason)
        }
        Diff::Access { path, was_allowed } => {
            let what = if was_allowed {
                "was permitted, but the ACL forbids it"
            } else {
                "was denied, but the ACL allows it"
            };
            let reason = format!("a request on {} {what}", name(path));
            Finding::new(Property::AccessControl, path, reason)
        }
        Diff::Name { expected, ref got } => {
            let name = name(expected);
            let reason = format!(
                "the sequential node created at {zxid:#x} was named {got}, expected {name}"
            );
            Finding::new(Property::SequentialNames, request_path, reason)
        }
        Diff::MultiForm => Finding::new(
            Property::MultiAtomic,
            request_path,
            form_of_multi(replay, request),
        ),
        Diff::Kind => {
            let reason = "the response type does not match the request".into();
            Finding::new(Property::LinearizableWrites, request_path, reason)
        }
        Diff::Outcome {
            expected,
            got,
            path,
            part,
            conditional,
        } => {
            let is_about_version =
                conditional || [expected, got].contains(&Some(ErrorCode::BAD_VERSION));
            let node = replay.tree.node(path);
            let property = if is_about_version {
                Property::ConditionalWrites
            } else if part.is_some() {
                Property::MultiAtomic
            } else if node.exists && (node.owner != NO_SESSION || node.server_deletion.is_some()) {
                Property::NoEarlyExpiry
            } else if !node.exists && ends_of_owners(replay, path).next().is_some() {
                Property::EphemeralsEnd
            } else {
                Property::LinearizableWrites
            };
            let op = replay.prepared.request(request).op;
            let op = part.and_then(|part| op.parts().get(part)).unwrap_or(op);
            let part = part.map_or(String::new(), |at| format!(" (part {} of a multi)", at + 1));
            let [expected, got] =
                [expected, got].map(|code| code.map_or("success".into(), |code| code.to_string()));
            let op = op.name();
            let name = name(path);
            let reason = format!(
                "the {op} of {name} at {zxid:#x}{part} returned {got}, expected {expected}"
            );
            Finding::new(property, path, reason).with(last_writer(path))
        }
    }
}

/// Formats the value of a Stat field. Zxids and session ids are formatted in hexadecimal.
fn number(field: &str, value: i64) -> String {
    if field.ends_with("zxid") || field.ends_with("Owner") {
        format!("{value:#x}")
    } else {
        value.to_string()
    }
}

/// Describes why the results are not valid for a multi.
fn form_of_multi(replay: &Replay<'_, '_>, request: RequestIndex) -> String {
    let request = replay.prepared.request(request);
    let (Op::Multi { ops }, Some(Ok(Reply::Multi(results)))) = (request.op, request.reply) else {
        return "the response is not a multi response".into();
    };
    if ops.len() != results.len() {
        let parts = ops.len();
        let results = results.len();
        return format!("a multi of {parts} parts has {results} results");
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

/// Classifies a read that misses a write, by whether the write was part of a multi, had completed,
/// or was still in flight.
fn stale(replay: &Replay<'_, '_>, request: RequestIndex, path: PathId) -> Property {
    let Some(writer) = replay.transaction_at(replay.tree.node(path).mzxid) else {
        return Property::OneOrder;
    };
    let writer = replay.prepared.request(writer);
    if matches!(writer.op, Op::Multi { .. }) {
        return Property::MultiAtomic;
    }
    if writer.ret < replay.prepared.request(request).call {
        Property::Durability
    } else {
        Property::OneOrder
    }
}

/// Classifies a node that should not exist: its session has ended, it was deleted, or it was never
/// created.
fn extra(replay: &Replay<'_, '_>, path: PathId) -> (Property, Vec<u32>) {
    let name = replay.tree.paths.name(path);
    let mut ends = ends_of_owners(replay, path).peekable();
    if ends.peek().is_some() {
        (
            Property::EphemeralsEnd,
            ends.flat_map(|end| writer(replay, end)).collect(),
        )
    } else if replay
        .prepared
        .requests
        .iter()
        .any(|request| creates(request.op, name))
    {
        (Property::Durability, Vec::new())
    } else {
        (Property::NoFutureReads, Vec::new())
    }
}

/// Returns the zxids at which the sessions that ever owned an ephemeral node at `path` ended.
fn ends_of_owners(replay: &Replay<'_, '_>, path: PathId) -> impl Iterator<Item = i64> {
    let tree = &replay.tree;
    let sessions = 0..replay.prepared.sessions.len() as u32;
    sessions
        .filter(move |&session| tree.ephemerals_ever(session).any(|at| at == path))
        .filter_map(move |session| tree.ended(session))
}

fn creates(op: &Op, name: &str) -> bool {
    match op {
        Op::Create {
            path, sequential, ..
        } => **path == *name || *sequential && name.starts_with(&**path),
        Op::Multi { ops } => ops.iter().any(|op| creates(op, name)),
        _ => false,
    }
}

/// True if `data` is the current or initial data of the path, or any request tried to write it
/// there.
fn ever_written(replay: &Replay<'_, '_>, path: PathId, data: Option<&Value>) -> bool {
    let name = replay.tree.paths.name(path);
    replay.tree.node(path).data.as_ref() == data
        || replay
            .prepared
            .requests
            .iter()
            .any(|request| writes(request.op, name, data))
        || replay
            .prepared
            .history
            .header
            .start
            .nodes()
            .iter()
            .any(|node| *node.path == *name && node.data.as_ref() == data)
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

/// True if `parent` has an ephemeral child whose session cannot have ended by `zxid`.
fn early_end_below(replay: &Replay<'_, '_>, parent: PathId, zxid: i64) -> bool {
    (0..replay.prepared.sessions.len() as u32).any(|session| {
        replay.tree.ephemerals_of(session).any(|path| {
            replay.tree.paths.parent(path) == parent && replay.has_live_owner(path, zxid)
        })
    })
}

/// The records of the completed write at a zxid.
fn writer(replay: &Replay<'_, '_>, zxid: i64) -> Vec<u32> {
    let records = |request| replay.prepared.request(request).records().to_vec();
    replay.transaction_at(zxid).map_or(Vec::new(), records)
}
