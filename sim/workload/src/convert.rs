//! Converts requests and responses from the client's types to those of the checker, which shares no
//! code with the server.

use gamekeeper_checker::history::{
    self as seen, Op, Reply, ServerDeletion, Value, WatchKind, WatchMode,
};
use gamekeeper_protocol::{
    Acl, CreateOp, CreateRequest, ErrorCode, EventType, MultiOp, MultiResult, ReadOp, ReadRequest,
    Request, Response, Stat, WriteRequest,
};
use std::sync::Arc;

/// Converts a request to history operations. Most requests yield one operation, and a multiRead
/// yields one per read. A request that the history format cannot express yields none.
pub fn ops(request: &Request) -> Vec<Op> {
    if let Request::Read(ReadRequest::MultiRead(reads)) = request {
        let read = |read: &ReadOp| match read.clone() {
            ReadOp::GetData { path } => Op::Get { path, watch: false },
            ReadOp::GetChildren { path } => Op::Children {
                path,
                watch: false,
                stat: false,
            },
        };
        return reads.iter().map(read).collect();
    }
    op(request).into_iter().collect()
}

/// The results of the operations that [`ops`] returns.
pub fn results(request: &Request, result: &Result<Response, ErrorCode>) -> Vec<seen::SubReply> {
    let count = ops(request).len();
    match (request, result) {
        (_, Err(error)) => vec![Err(code(*error)); count],
        (Request::Read(ReadRequest::MultiRead(_)), Ok(Response::Multi(results))) => {
            results.iter().map(sub_reply).collect()
        }
        (_, Ok(response)) => (0..count).map(|_| Ok(reply(response))).collect(),
    }
}

/// Converts a request to a single history operation. Returns `None` if the history format cannot
/// express the request as one operation.
pub fn op(request: &Request) -> Option<Op> {
    Some(match request {
        Request::Write(WriteRequest::Create(r)) => create(r)?,
        Request::Write(WriteRequest::Delete(r)) => Op::Delete {
            path: r.path.clone(),
            version: r.version,
        },
        Request::Read(ReadRequest::Exists(r)) => Op::Exists {
            path: r.path.clone(),
            watch: r.watch,
        },
        Request::Read(ReadRequest::GetData(r)) => Op::Get {
            path: r.path.clone(),
            watch: r.watch,
        },
        Request::Write(WriteRequest::SetData(r)) => Op::Set {
            path: r.path.clone(),
            data: value(r.data.as_deref()),
            version: r.version,
        },
        Request::Read(ReadRequest::GetAcl { path }) => Op::GetAcl { path: path.clone() },
        Request::Write(WriteRequest::SetAcl(r)) => Op::SetAcl {
            path: r.path.clone(),
            acl: acl(r.acl.as_deref().unwrap_or_default()).into(),
            version: r.version,
        },
        Request::Read(ReadRequest::GetChildren(r)) => Op::Children {
            path: r.path.clone(),
            watch: r.watch,
            stat: false,
        },
        Request::Read(ReadRequest::GetChildren2(r)) => Op::Children {
            path: r.path.clone(),
            watch: r.watch,
            stat: true,
        },
        Request::Sync { path } => Op::Sync { path: path.clone() },
        Request::Read(ReadRequest::AddWatch { path, mode }) => Op::AddWatch {
            path: path.clone(),
            mode: WatchMode::of_number(mode.to_wire())?,
        },
        Request::Read(ReadRequest::RemoveWatches { path, kind }) => Op::RemoveWatches {
            path: path.clone(),
            watches: WatchKind::of_number(kind.to_wire())?,
        },
        Request::Read(ReadRequest::CheckWatches { path, kind }) => Op::CheckWatches {
            path: path.clone(),
            watches: WatchKind::of_number(kind.to_wire())?,
        },
        Request::Read(ReadRequest::GetAllChildrenNumber { path }) => {
            Op::AllChildrenNumber { path: path.clone() }
        }
        Request::Read(ReadRequest::GetEphemerals { prefix }) => Op::Ephemerals {
            prefix: prefix.clone(),
        },
        Request::Read(ReadRequest::WhoAmI) => Op::WhoAmI,
        Request::Write(WriteRequest::Multi(ops)) => Op::Multi {
            ops: ops.iter().map(multi_op).collect::<Option<_>>()?,
        },
        Request::Write(WriteRequest::CloseSession) => Op::Close,
        Request::Write(WriteRequest::Reconfig(_)) => return None,
        Request::Read(ReadRequest::MultiRead(_))
        | Request::Ping
        | Request::Auth(_)
        | Request::SetWatches(_) => return None,
    })
}

fn create(r: &CreateRequest) -> Option<Op> {
    let mode = r.mode().ok()?;
    Some(Op::Create {
        path: r.path.clone(),
        data: value(r.data.as_deref()),
        acl: acl(r.acl.as_deref().unwrap_or_default()).into(),
        ephemeral: mode.ephemeral,
        server_deletion: match r.op {
            CreateOp::Create | CreateOp::Create2 => None,
            CreateOp::CreateContainer => Some(ServerDeletion::Container),
            CreateOp::CreateTtl { ttl_ms } => Some(ServerDeletion::Ttl(ttl_ms.try_into().ok()?)),
        },
        sequential: mode.sequential,
        stat: r.op != CreateOp::Create,
    })
}

fn multi_op(op: &MultiOp) -> Option<Op> {
    Some(match op {
        MultiOp::Create(r) => create(r)?,
        MultiOp::Delete(r) => Op::Delete {
            path: r.path.clone(),
            version: r.version,
        },
        MultiOp::SetData(r) => Op::Set {
            path: r.path.clone(),
            data: value(r.data.as_deref()),
            version: r.version,
        },
        MultiOp::Check(r) => Op::Check {
            path: r.path.clone(),
            version: r.version,
        },
    })
}

pub fn reply(response: &Response) -> Reply {
    match response {
        Response::Empty | Response::AddWatch | Response::Sync { .. } => Reply::Done,
        Response::Create { path } => Reply::Path(path.clone()),
        Response::Create2 { path, stat: s } => Reply::Created {
            path: path.clone(),
            stat: stat(s),
        },
        Response::Exists { stat: s }
        | Response::SetData { stat: s }
        | Response::SetAcl { stat: s } => Reply::Stat(stat(s)),
        Response::GetData { data, stat: s } => Reply::Data {
            data: value(data.as_deref()),
            stat: stat(s),
        },
        Response::GetAcl { acl: a, stat: s } => Reply::Acl {
            acl: acl(a),
            stat: stat(s),
        },
        Response::GetChildren { children } => Reply::Names(names(children)),
        Response::GetChildren2 { children, stat: s } => Reply::NamesStat {
            names: names(children),
            stat: stat(s),
        },
        Response::Multi(results) => Reply::Multi(results.iter().map(sub_reply).collect()),
        Response::GetEphemerals { paths } => Reply::Paths(paths.clone()),
        Response::GetAllChildrenNumber { number } => Reply::Number(*number),
        Response::WhoAmI(ids) => Reply::Identities(
            ids.iter()
                .map(|id| seen::Identity::new(&id.scheme, &id.id))
                .collect(),
        ),
    }
}

fn sub_reply(result: &MultiResult) -> seen::SubReply {
    Ok(match result {
        MultiResult::Create { path } => Reply::Path(path.clone()),
        MultiResult::Create2 { path, stat: s } => Reply::Created {
            path: path.clone(),
            stat: stat(s),
        },
        MultiResult::Delete | MultiResult::Check => Reply::Done,
        MultiResult::SetData { stat: s } => Reply::Stat(stat(s)),
        MultiResult::Error { err } => return Err(seen::ErrorCode(*err)),
        MultiResult::GetData { data, stat: s } => Reply::Data {
            data: value(data.as_deref()),
            stat: stat(s),
        },
        MultiResult::GetChildren { children } => Reply::Names(names(children)),
    })
}

pub fn code(code: ErrorCode) -> seen::ErrorCode {
    seen::ErrorCode(code.to_wire())
}

pub fn event(kind: EventType) -> seen::EventType {
    match kind {
        EventType::NodeCreated => seen::EventType::NodeCreated,
        EventType::NodeDeleted => seen::EventType::NodeDeleted,
        EventType::NodeDataChanged => seen::EventType::NodeDataChanged,
        EventType::NodeChildrenChanged => seen::EventType::NodeChildrenChanged,
    }
}

fn value(data: Option<&[u8]>) -> Option<Value> {
    data.map(Value::from)
}

fn names(children: &[String]) -> Vec<Arc<str>> {
    children.iter().map(|name| name.as_str().into()).collect()
}

pub fn acl(list: &[Acl]) -> Vec<seen::Acl> {
    let entry = |a: &Acl| seen::Acl::new(a.perms, &a.id.scheme, &a.id.id);
    list.iter().map(entry).collect()
}

pub fn stat(stat: &Stat) -> seen::Stat {
    seen::Stat {
        czxid: stat.czxid.to_wire(),
        mzxid: stat.mzxid.to_wire(),
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        cversion: stat.cversion,
        aversion: stat.aversion,
        ephemeral_owner: stat.owner.0,
        data_length: stat.data_length,
        num_children: stat.num_children,
        pzxid: stat.pzxid.to_wire(),
    }
}
