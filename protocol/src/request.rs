//! Client requests.
//!
//! This module does not validate paths, ACLs, or the flags of a create outside a multi. The
//! server's `service` does, because the order of its checks determines which error a client gets.

use super::code::{AddWatchMode, ErrorCode, OpCode, WatcherType};
use super::multi::{self, MultiOp, ReadOp};
use super::record::{Acl, RequestHeader};
use crate::jute::{JuteError, Reader, Record, Writer};
use bytes::Bytes;
use std::sync::Arc;

/// Why a request cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// The request is malformed. The server replies with MarshallingError and keeps the connection
    /// open. A malformed auth packet is the exception: the server closes the connection without a
    /// reply.
    #[error("malformed request: {0}")]
    Marshalling(JuteError),
    /// The server does not support the operation, or clients must not send it. The server replies
    /// with Unimplemented. It then closes the connection, unless the operation is SASL.
    #[error("operation {0} is not implemented")]
    Unimplemented(i32),
}

impl DecodeError {
    pub fn code(self) -> ErrorCode {
        match self {
            DecodeError::Marshalling(_) => ErrorCode::MarshallingError,
            DecodeError::Unimplemented(_) => ErrorCode::Unimplemented,
        }
    }
}

impl From<JuteError> for DecodeError {
    fn from(e: JuteError) -> DecodeError {
        DecodeError::Marshalling(e)
    }
}

/// The operations that create a node. They differ in their response and transaction type.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CreateOp {
    Create,
    Create2,
    /// The leader deletes the node once its last child is gone.
    CreateContainer,
    /// The leader deletes the node when it has no children and its data has not been set for the
    /// TTL.
    CreateTtl {
        /// The TTL as the client sent it. [`CreateRequest::mode`] validates it.
        ttl_ms: i64,
    },
}

/// The maximum TTL, in ms.
pub const TTL_MS_MAX: i64 = 0xff_ffff_ffff;

impl CreateOp {
    pub fn op(self) -> OpCode {
        match self {
            CreateOp::Create => OpCode::Create,
            CreateOp::Create2 => OpCode::Create2,
            CreateOp::CreateContainer => OpCode::CreateContainer,
            CreateOp::CreateTtl { .. } => OpCode::CreateTtl,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CreateMode {
    /// Deleted when its session ends.
    pub ephemeral: bool,
    /// The name ends with a number from the parent's counter.
    pub sequential: bool,
}

impl CreateMode {
    /// The flags that encode this mode, 0 to 3.
    pub fn flags(self) -> i32 {
        i32::from(self.ephemeral) | i32::from(self.sequential) << 1
    }

    /// Decodes flags 0 to 3. Returns `None` for other flags, which denote container and TTL nodes.
    pub fn from_flags(flags: i32) -> Option<CreateMode> {
        (0..=3).contains(&flags).then_some(CreateMode {
            ephemeral: flags & 1 != 0,
            sequential: flags & 2 != 0,
        })
    }
}

const FLAGS_CONTAINER: i32 = 4;
const FLAGS_TTL: i32 = 5;
const FLAGS_TTL_SEQUENTIAL: i32 = 6;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateRequest {
    pub op: CreateOp,
    /// The path, without the sequence number.
    pub path: Arc<str>,
    /// Null is kept as null.
    pub data: Option<Bytes>,
    /// The ACL as the client sent it. A null ACL is rejected later, with its own error code.
    pub acl: Option<Vec<Acl>>,
    /// The flags as the client sent them. [`CreateRequest::mode`] validates them.
    pub flags: i32,
}

impl CreateRequest {
    /// Returns the create mode, or the error code for invalid flags or an invalid TTL. As in
    /// ZooKeeper, the kind of node is determined by the operation rather than by the flags. Within
    /// a multi the flags determine the kind, so `CreateRequest::in_multi` derives the operation
    /// from them.
    pub fn mode(&self) -> Result<CreateMode, ErrorCode> {
        let mode = match (self.op, self.flags) {
            (CreateOp::CreateTtl { ttl_ms }, FLAGS_TTL | FLAGS_TTL_SEQUENTIAL) => {
                (1..=TTL_MS_MAX).contains(&ttl_ms).then_some(CreateMode {
                    ephemeral: false,
                    sequential: self.flags == FLAGS_TTL_SEQUENTIAL,
                })
            }
            (CreateOp::CreateTtl { .. }, _) => None,
            (_, FLAGS_CONTAINER) => Some(CreateMode::default()),
            (op, flags) => CreateMode::from_flags(flags).map(|mode| CreateMode {
                ephemeral: mode.ephemeral && op != CreateOp::CreateContainer,
                ..mode
            }),
        };
        mode.ok_or(ErrorCode::BadArguments)
    }

    pub(super) fn write(&self, out: &mut Writer) {
        out.string(&self.path);
        out.buffer(self.data.as_deref());
        out.records(self.acl.as_deref());
        out.int(self.flags);
        if let CreateOp::CreateTtl { ttl_ms } = self.op {
            out.long(ttl_ms);
        }
    }

    /// Reads a create request. The TTL in `op` is replaced by the one on the wire.
    pub(super) fn read(op: CreateOp, from: &mut Reader<'_>) -> Result<CreateRequest, JuteError> {
        let mut request = CreateRequest {
            op,
            path: from.shared()?,
            data: from.buffer()?,
            acl: from.records()?,
            flags: from.int()?,
        };
        if let CreateOp::CreateTtl { ttl_ms } = &mut request.op {
            *ttl_ms = from.long()?;
        }
        Ok(request)
    }

    /// Converts a create within a multi to the equivalent standalone request, by deriving the
    /// operation from the flags. Invalid flags or a null ACL fail the whole multi.
    pub(super) fn in_multi(mut self) -> Result<CreateRequest, JuteError> {
        let ttl = matches!(self.op, CreateOp::CreateTtl { .. });
        self.op = match self.flags {
            FLAGS_CONTAINER => CreateOp::CreateContainer,
            FLAGS_TTL | FLAGS_TTL_SEQUENTIAL if ttl => self.op,
            0..=3 if self.op == CreateOp::Create => CreateOp::Create,
            0..=3 => CreateOp::Create2,
            flags => return Err(JuteError::BadValue(i64::from(flags), "create mode")),
        };
        match self.acl {
            Some(_) => Ok(self),
            None => Err(JuteError::UnexpectedNull),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteRequest {
    pub path: Arc<str>,
    /// -1 matches any version.
    pub version: i32,
}

impl Record for DeleteRequest {
    fn write(&self, out: &mut Writer) {
        out.string(&self.path);
        out.int(self.version);
    }

    fn read(from: &mut Reader<'_>) -> Result<DeleteRequest, JuteError> {
        Ok(DeleteRequest {
            path: from.shared()?,
            version: from.int()?,
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckRequest {
    pub path: Arc<str>,
    /// -1 matches any version.
    pub version: i32,
}

impl Record for CheckRequest {
    fn write(&self, out: &mut Writer) {
        out.string(&self.path);
        out.int(self.version);
    }

    fn read(from: &mut Reader<'_>) -> Result<CheckRequest, JuteError> {
        Ok(CheckRequest {
            path: from.shared()?,
            version: from.int()?,
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetDataRequest {
    pub path: Arc<str>,
    /// Null is kept as null.
    pub data: Option<Bytes>,
    /// -1 matches any version.
    pub version: i32,
}

impl Record for SetDataRequest {
    fn write(&self, out: &mut Writer) {
        out.string(&self.path);
        out.buffer(self.data.as_deref());
        out.int(self.version);
    }

    fn read(from: &mut Reader<'_>) -> Result<SetDataRequest, JuteError> {
        Ok(SetDataRequest {
            path: from.shared()?,
            data: from.buffer()?,
            version: from.int()?,
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetAclRequest {
    pub path: Arc<str>,
    /// The ACL as the client sent it. A null ACL is rejected later, with its own error code.
    pub acl: Option<Vec<Acl>>,
    /// -1 matches any version.
    pub version: i32,
}

impl Record for SetAclRequest {
    fn write(&self, out: &mut Writer) {
        out.string(&self.path);
        out.records(self.acl.as_deref());
        out.int(self.version);
    }

    fn read(from: &mut Reader<'_>) -> Result<SetAclRequest, JuteError> {
        Ok(SetAclRequest {
            path: from.shared()?,
            acl: from.records()?,
            version: from.int()?,
        })
    }
}

/// A reconfiguration: either incremental (joining and leaving servers), or a complete new
/// membership.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReconfigRequest {
    /// `N=host:port:electionPort[:role];[address:]clientPort`, separated by commas.
    pub joining: Option<String>,
    /// Server ids, separated by commas.
    pub leaving: Option<String>,
    /// The complete new membership. If it is not null, `joining` and `leaving` are ignored.
    pub members: Option<String>,
    /// The expected version of the current configuration, or -1 for any.
    pub version: i64,
}

impl Record for ReconfigRequest {
    fn write(&self, out: &mut Writer) {
        out.opt_string(self.joining.as_deref());
        out.opt_string(self.leaving.as_deref());
        out.opt_string(self.members.as_deref());
        out.long(self.version);
    }

    fn read(from: &mut Reader<'_>) -> Result<ReconfigRequest, JuteError> {
        let mut text = || Ok(from.opt_string()?.map(|text| text.into_owned()));
        Ok(ReconfigRequest {
            joining: text()?,
            leaving: text()?,
            members: text()?,
            version: from.long()?,
        })
    }
}

/// A read that can set a watch: exists, getData, getChildren or getChildren2.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchRequest {
    pub path: Arc<str>,
    pub watch: bool,
}

impl Record for WatchRequest {
    fn write(&self, out: &mut Writer) {
        out.string(&self.path);
        out.bool(self.watch);
    }

    fn read(from: &mut Reader<'_>) -> Result<WatchRequest, JuteError> {
        Ok(WatchRequest {
            path: from.shared()?,
            watch: from.bool()?,
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthPacket {
    /// The authentication scheme. A null scheme is rejected like an unknown one.
    pub scheme: Option<String>,
    pub auth: Option<Bytes>,
}

impl Record for AuthPacket {
    fn write(&self, out: &mut Writer) {
        out.int(0);
        out.opt_string(self.scheme.as_deref());
        out.buffer(self.auth.as_deref());
    }

    fn read(from: &mut Reader<'_>) -> Result<AuthPacket, JuteError> {
        let _ignored = from.int()?;
        Ok(AuthPacket {
            scheme: from.opt_string()?.map(|s| s.into_owned()),
            auth: from.buffer()?,
        })
    }
}

/// The client's watches after a reconnect. The server registers them, or fires those whose change
/// the client has missed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SetWatches {
    /// The greatest zxid the client has seen.
    pub relative_zxid: i64,
    /// Watches set by getData, and by exists on nodes that existed.
    pub data: Vec<Arc<str>>,
    /// Watches set by exists on nodes that did not exist.
    pub exist: Vec<Arc<str>>,
    /// Watches set by getChildren.
    pub child: Vec<Arc<str>>,
    /// Watches set by addWatch. Only setWatches2 has these lists.
    pub persistent: Vec<Arc<str>>,
    pub recursive: Vec<Arc<str>>,
}

impl SetWatches {
    fn has_persistent(&self) -> bool {
        !self.persistent.is_empty() || !self.recursive.is_empty()
    }
}

impl Record for SetWatches {
    fn write(&self, out: &mut Writer) {
        out.long(self.relative_zxid);
        out.strings(&self.data);
        out.strings(&self.exist);
        out.strings(&self.child);
        if self.has_persistent() {
            out.strings(&self.persistent);
            out.strings(&self.recursive);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<SetWatches, JuteError> {
        Ok(SetWatches {
            relative_zxid: from.long()?,
            data: list(from)?,
            exist: list(from)?,
            child: list(from)?,
            ..SetWatches::default()
        })
    }
}

fn list(from: &mut Reader<'_>) -> Result<Vec<Arc<str>>, JuteError> {
    from.strings()?.ok_or(JuteError::UnexpectedNull)
}

/// A client request, classified by how the server processes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    Read(ReadRequest),
    Write(WriteRequest),
    Sync {
        /// Echoed in the response and otherwise unused.
        path: Arc<str>,
    },
    Ping,
    Auth(AuthPacket),
    /// setWatches, or setWatches2 if there are persistent watches.
    SetWatches(SetWatches),
}

/// A request that the receiving server serves from its local state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadRequest {
    Exists(WatchRequest),
    GetData(WatchRequest),
    GetAcl {
        path: Arc<str>,
    },
    GetChildren(WatchRequest),
    GetChildren2(WatchRequest),
    AddWatch {
        path: Arc<str>,
        mode: AddWatchMode,
    },
    CheckWatches {
        path: Arc<str>,
        kind: WatcherType,
    },
    RemoveWatches {
        path: Arc<str>,
        kind: WatcherType,
    },
    MultiRead(Vec<ReadOp>),
    GetEphemerals {
        /// Only paths with this prefix are returned.
        prefix: Arc<str>,
    },
    GetAllChildrenNumber {
        path: Arc<str>,
    },
    WhoAmI,
}

/// A request that becomes a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WriteRequest {
    Create(CreateRequest),
    Delete(DeleteRequest),
    SetData(SetDataRequest),
    SetAcl(SetAclRequest),
    Multi(Vec<MultiOp>),
    CloseSession,
    /// Changes the membership of the ensemble.
    Reconfig(ReconfigRequest),
}

/// Constructors for the common requests. A `version` of -1 matches any version.
impl Request {
    pub fn exists(path: &str, watch: bool) -> Request {
        let path = path.into();
        ReadRequest::Exists(WatchRequest { path, watch }).into()
    }

    pub fn get_data(path: &str, watch: bool) -> Request {
        let path = path.into();
        ReadRequest::GetData(WatchRequest { path, watch }).into()
    }

    pub fn get_children(path: &str, watch: bool) -> Request {
        let path = path.into();
        ReadRequest::GetChildren(WatchRequest { path, watch }).into()
    }

    pub fn get_children2(path: &str, watch: bool) -> Request {
        let path = path.into();
        ReadRequest::GetChildren2(WatchRequest { path, watch }).into()
    }

    pub fn delete(path: &str, version: i32) -> Request {
        let path = path.into();
        WriteRequest::Delete(DeleteRequest { path, version }).into()
    }

    pub fn set_data(path: &str, data: Bytes, version: i32) -> Request {
        let path = path.into();
        let data = Some(data);
        WriteRequest::SetData(SetDataRequest {
            path,
            data,
            version,
        })
        .into()
    }

    pub fn set_acl(path: &str, acl: Vec<Acl>, version: i32) -> Request {
        let path = path.into();
        let acl = Some(acl);
        WriteRequest::SetAcl(SetAclRequest { path, acl, version }).into()
    }
}

impl Request {
    /// Decodes a request. Trailing bytes are ignored.
    pub fn decode(op: i32, body: &[u8]) -> Result<Request, DecodeError> {
        let unimplemented = Err(DecodeError::Unimplemented(op));
        let Some(known) = OpCode::from_wire(op) else {
            return unimplemented;
        };
        let mut from = Reader::new(body);
        let from = &mut from;
        let create = |op, from: &mut Reader<'_>| {
            CreateRequest::read(op, from).map(|create| WriteRequest::Create(create).into())
        };
        Ok(match known {
            OpCode::Create => create(CreateOp::Create, from)?,
            OpCode::Create2 => create(CreateOp::Create2, from)?,
            OpCode::CreateContainer => create(CreateOp::CreateContainer, from)?,
            OpCode::CreateTtl => create(CreateOp::CreateTtl { ttl_ms: 0 }, from)?,
            OpCode::Delete => WriteRequest::Delete(Record::read(from)?).into(),
            OpCode::SetData => WriteRequest::SetData(Record::read(from)?).into(),
            OpCode::SetAcl => WriteRequest::SetAcl(Record::read(from)?).into(),
            OpCode::Multi => WriteRequest::Multi(multi::read_ops(from)?).into(),
            OpCode::CloseSession => WriteRequest::CloseSession.into(),
            OpCode::Reconfig => WriteRequest::Reconfig(Record::read(from)?).into(),
            OpCode::Exists => ReadRequest::Exists(Record::read(from)?).into(),
            OpCode::GetData => ReadRequest::GetData(Record::read(from)?).into(),
            OpCode::GetAcl => {
                let path = from.shared()?;
                ReadRequest::GetAcl { path }.into()
            }
            OpCode::GetChildren => ReadRequest::GetChildren(Record::read(from)?).into(),
            OpCode::GetChildren2 => ReadRequest::GetChildren2(Record::read(from)?).into(),
            OpCode::AddWatch => {
                let path = from.shared()?;
                let mode = known_code(from.int()?, AddWatchMode::from_wire)?;
                ReadRequest::AddWatch { path, mode }.into()
            }
            OpCode::CheckWatches => {
                let path = from.shared()?;
                let kind = known_code(from.int()?, WatcherType::from_wire)?;
                ReadRequest::CheckWatches { path, kind }.into()
            }
            OpCode::RemoveWatches => {
                let path = from.shared()?;
                let kind = known_code(from.int()?, WatcherType::from_wire)?;
                ReadRequest::RemoveWatches { path, kind }.into()
            }
            OpCode::MultiRead => ReadRequest::MultiRead(multi::read_read_ops(from)?).into(),
            OpCode::GetEphemerals => {
                let prefix = from.opt_string()?.unwrap_or_default().into();
                ReadRequest::GetEphemerals { prefix }.into()
            }
            OpCode::GetAllChildrenNumber => {
                let path = from.shared()?;
                ReadRequest::GetAllChildrenNumber { path }.into()
            }
            OpCode::WhoAmI => ReadRequest::WhoAmI.into(),
            OpCode::Sync => Request::Sync {
                path: from.shared()?,
            },
            OpCode::Ping => Request::Ping,
            OpCode::Auth => Request::Auth(Record::read(from)?),
            OpCode::SetWatches => Request::SetWatches(Record::read(from)?),
            OpCode::SetWatches2 => {
                let watches = SetWatches::read(from)?;
                Request::SetWatches(SetWatches {
                    persistent: list(from)?,
                    recursive: list(from)?,
                    ..watches
                })
            }
            // The server decodes SASL itself, and clients never send the others.
            OpCode::Notification
            | OpCode::Check
            | OpCode::DeleteContainer
            | OpCode::Sasl
            | OpCode::CreateSession
            | OpCode::Error => return unimplemented,
        })
    }

    pub fn op(&self) -> OpCode {
        match self {
            Request::Read(read) => read.op(),
            Request::Write(write) => write.op(),
            Request::Sync { .. } => OpCode::Sync,
            Request::Ping => OpCode::Ping,
            Request::Auth(_) => OpCode::Auth,
            Request::SetWatches(r) if r.has_persistent() => OpCode::SetWatches2,
            Request::SetWatches(_) => OpCode::SetWatches,
        }
    }

    pub fn encode(&self, out: &mut Writer) {
        match self {
            Request::Read(read) => read.encode(out),
            Request::Write(write) => write.encode(out),
            Request::Sync { path } => out.string(path),
            Request::Ping => {}
            Request::Auth(r) => r.write(out),
            Request::SetWatches(r) => r.write(out),
        }
    }

    /// Encodes the header and the request.
    pub fn frame(&self, xid: i32) -> Bytes {
        let mut out = Writer::with_capacity(64);
        RequestHeader {
            xid,
            op: self.op().to_wire(),
        }
        .write(&mut out);
        self.encode(&mut out);
        out.finish()
    }
}

impl ReadRequest {
    fn op(&self) -> OpCode {
        match self {
            ReadRequest::Exists(_) => OpCode::Exists,
            ReadRequest::GetData(_) => OpCode::GetData,
            ReadRequest::GetAcl { .. } => OpCode::GetAcl,
            ReadRequest::GetChildren(_) => OpCode::GetChildren,
            ReadRequest::GetChildren2(_) => OpCode::GetChildren2,
            ReadRequest::AddWatch { .. } => OpCode::AddWatch,
            ReadRequest::CheckWatches { .. } => OpCode::CheckWatches,
            ReadRequest::RemoveWatches { .. } => OpCode::RemoveWatches,
            ReadRequest::MultiRead(_) => OpCode::MultiRead,
            ReadRequest::GetEphemerals { .. } => OpCode::GetEphemerals,
            ReadRequest::GetAllChildrenNumber { .. } => OpCode::GetAllChildrenNumber,
            ReadRequest::WhoAmI => OpCode::WhoAmI,
        }
    }

    fn encode(&self, out: &mut Writer) {
        match self {
            ReadRequest::Exists(r)
            | ReadRequest::GetData(r)
            | ReadRequest::GetChildren(r)
            | ReadRequest::GetChildren2(r) => r.write(out),
            ReadRequest::GetAcl { path }
            | ReadRequest::GetEphemerals { prefix: path }
            | ReadRequest::GetAllChildrenNumber { path } => out.string(path),
            ReadRequest::AddWatch { path, mode } => {
                out.string(path);
                out.int(mode.to_wire());
            }
            ReadRequest::CheckWatches { path, kind }
            | ReadRequest::RemoveWatches { path, kind } => {
                out.string(path);
                out.int(kind.to_wire());
            }
            ReadRequest::MultiRead(ops) => multi::write_read_ops(ops, out),
            ReadRequest::WhoAmI => {}
        }
    }
}

impl WriteRequest {
    pub fn op(&self) -> OpCode {
        match self {
            WriteRequest::Create(create) => create.op.op(),
            WriteRequest::Delete(_) => OpCode::Delete,
            WriteRequest::SetData(_) => OpCode::SetData,
            WriteRequest::SetAcl(_) => OpCode::SetAcl,
            WriteRequest::Multi(_) => OpCode::Multi,
            WriteRequest::CloseSession => OpCode::CloseSession,
            WriteRequest::Reconfig(_) => OpCode::Reconfig,
        }
    }

    pub fn encode(&self, out: &mut Writer) {
        match self {
            WriteRequest::Create(r) => r.write(out),
            WriteRequest::Delete(r) => r.write(out),
            WriteRequest::SetData(r) => r.write(out),
            WriteRequest::SetAcl(r) => r.write(out),
            WriteRequest::Multi(ops) => multi::write_ops(ops, out),
            WriteRequest::CloseSession => {}
            WriteRequest::Reconfig(r) => r.write(out),
        }
    }
}

impl From<ReadRequest> for Request {
    fn from(read: ReadRequest) -> Request {
        Request::Read(read)
    }
}

impl From<WriteRequest> for Request {
    fn from(write: WriteRequest) -> Request {
        Request::Write(write)
    }
}

fn known_code<T>(code: i32, from_wire: impl Fn(i32) -> Option<T>) -> Result<T, JuteError> {
    from_wire(code).ok_or(JuteError::BadValue(i64::from(code), "type of a watch"))
}
