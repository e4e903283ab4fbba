//! Request constructors that the `Request` type does not provide, and accessors for responses.

use bytes::Bytes;
use gamekeeper_protocol::{
    Acl, AddWatchMode, CheckRequest, CreateMode, CreateOp, CreateRequest, DeleteRequest, Id,
    MultiOp, ReadOp, ReadRequest, Request, Response, SetDataRequest, Stat, WatcherType,
    WriteRequest,
};
use std::sync::Arc;

pub(crate) const ANY: i32 = -1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    Persistent,
    Ephemeral,
    PersistentSequential,
    EphemeralSequential,
}

impl Mode {
    fn flags(self) -> i32 {
        let (ephemeral, sequential) = match self {
            Mode::Persistent => (false, false),
            Mode::Ephemeral => (true, false),
            Mode::PersistentSequential => (false, true),
            Mode::EphemeralSequential => (true, true),
        };
        CreateMode {
            ephemeral,
            sequential,
        }
        .flags()
    }
}

fn creation(op: CreateOp, path: &str, data: Bytes, mode: Mode, acl: Vec<Acl>) -> CreateRequest {
    CreateRequest {
        op,
        path: path.into(),
        data: Some(data),
        acl: Some(acl),
        flags: mode.flags(),
    }
}

pub(crate) fn create(path: &str, data: Bytes, mode: Mode) -> Request {
    create_with(path, data, mode, Acl::open())
}

pub(crate) fn create_with(path: &str, data: Bytes, mode: Mode, acl: Vec<Acl>) -> Request {
    WriteRequest::Create(creation(CreateOp::Create, path, data, mode, acl)).into()
}

pub(crate) fn create2(path: &str, data: Bytes, mode: Mode) -> Request {
    WriteRequest::Create(creation(CreateOp::Create2, path, data, mode, Acl::open())).into()
}

/// Creates a container, which the leader deletes once its last child is gone.
pub(crate) fn create_container(path: &str, data: Bytes) -> Request {
    let op = CreateOp::CreateContainer;
    let mode = Mode::Persistent;
    WriteRequest::Create(creation(op, path, data, mode, Acl::open())).into()
}

/// Creates a TTL node, which the leader deletes when it has no children and has not been set for
/// `ttl_ms`.
pub(crate) fn create_ttl(path: &str, data: Bytes, ttl_ms: i64) -> Request {
    const PERSISTENT_WITH_TTL: i32 = 5;
    let op = CreateOp::CreateTtl { ttl_ms };
    let mode = Mode::Persistent;
    let mut request = creation(op, path, data, mode, Acl::open());
    request.flags = PERSISTENT_WITH_TTL;
    WriteRequest::Create(request).into()
}

pub(crate) fn add_watch(path: &str, mode: AddWatchMode) -> Request {
    let path = path.into();
    Request::Read(ReadRequest::AddWatch { path, mode })
}

pub(crate) fn remove_watches(path: &str, kind: WatcherType) -> Request {
    let path = path.into();
    Request::Read(ReadRequest::RemoveWatches { path, kind })
}

/// Data and children of all these nodes, at the same zxid.
pub(crate) fn multi_read(paths: &[&str]) -> Request {
    let of = |path: &&str| {
        let path: Arc<str> = (*path).into();
        let data = ReadOp::GetData { path: path.clone() };
        [data, ReadOp::GetChildren { path }]
    };
    Request::Read(ReadRequest::MultiRead(paths.iter().flat_map(of).collect()))
}

pub(crate) fn all_children_number(path: &str) -> Request {
    let path = path.into();
    Request::Read(ReadRequest::GetAllChildrenNumber { path })
}

/// Lists the ephemeral nodes of the client's own session whose paths start with `prefix`.
pub(crate) fn own_ephemerals(prefix: &str) -> Request {
    let prefix = prefix.into();
    Request::Read(ReadRequest::GetEphemerals { prefix })
}

/// Sets the watch flag of a read request.
pub(crate) fn set_watch(request: &mut Request) {
    if let Request::Read(
        ReadRequest::Exists(read)
        | ReadRequest::GetData(read)
        | ReadRequest::GetChildren(read)
        | ReadRequest::GetChildren2(read),
    ) = request
    {
        read.watch = true;
    }
}

pub(crate) fn sync(path: &str) -> Request {
    Request::Sync { path: path.into() }
}

pub(crate) fn get_acl(path: &str) -> Request {
    Request::Read(ReadRequest::GetAcl { path: path.into() })
}

pub(crate) fn acl(perms: i32, scheme: &str, id: &str) -> Acl {
    Acl::new(perms, Id::new(scheme, id))
}

pub(crate) fn multi(ops: Vec<MultiOp>) -> Request {
    Request::Write(WriteRequest::Multi(ops))
}

pub(crate) fn op_create(path: &str, data: Bytes, mode: Mode) -> MultiOp {
    MultiOp::Create(creation(CreateOp::Create, path, data, mode, Acl::open()))
}

pub(crate) fn op_delete(path: &str, version: i32) -> MultiOp {
    let path = path.into();
    MultiOp::Delete(DeleteRequest { path, version })
}

pub(crate) fn op_set(path: &str, data: Bytes, version: i32) -> MultiOp {
    let path = path.into();
    let data = Some(data);
    MultiOp::SetData(SetDataRequest {
        path,
        data,
        version,
    })
}

pub(crate) fn op_check(path: &str, version: i32) -> MultiOp {
    let path = path.into();
    MultiOp::Check(CheckRequest { path, version })
}

pub(crate) fn join(parent: &str, name: &str) -> String {
    match parent {
        "/" => format!("/{name}"),
        _ => format!("{parent}/{name}"),
    }
}

/// The node whose data a request reads or writes.
pub(crate) fn data_path(request: &Request) -> Option<&str> {
    match request {
        Request::Read(ReadRequest::Exists(r) | ReadRequest::GetData(r)) => Some(&r.path),
        Request::Write(WriteRequest::SetData(r)) => Some(&r.path),
        Request::Write(WriteRequest::Create(_) | WriteRequest::Delete(_))
        | Request::Read(ReadRequest::GetAcl { .. })
        | Request::Write(WriteRequest::SetAcl(_))
        | Request::Read(ReadRequest::GetChildren(_) | ReadRequest::GetChildren2(_))
        | Request::Sync { .. }
        | Request::Ping
        | Request::Write(WriteRequest::Multi(_))
        | Request::Auth(_)
        | Request::SetWatches(_)
        | Request::Read(
            ReadRequest::AddWatch { .. }
            | ReadRequest::CheckWatches { .. }
            | ReadRequest::RemoveWatches { .. }
            | ReadRequest::MultiRead(_)
            | ReadRequest::GetEphemerals { .. }
            | ReadRequest::GetAllChildrenNumber { .. }
            | ReadRequest::WhoAmI,
        )
        | Request::Write(WriteRequest::CloseSession | WriteRequest::Reconfig(_)) => None,
    }
}

pub(crate) fn stat_of(response: &Response) -> Option<&Stat> {
    match response {
        Response::Create2 { stat, .. }
        | Response::Exists { stat }
        | Response::GetData { stat, .. }
        | Response::SetData { stat }
        | Response::GetAcl { stat, .. }
        | Response::SetAcl { stat }
        | Response::GetChildren2 { stat, .. } => Some(stat),
        Response::Empty
        | Response::Create { .. }
        | Response::GetChildren { .. }
        | Response::Sync { .. }
        | Response::AddWatch
        | Response::GetEphemerals { .. }
        | Response::GetAllChildrenNumber { .. }
        | Response::WhoAmI(_)
        | Response::Multi(_) => None,
    }
}
