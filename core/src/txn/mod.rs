//! Transaction records: what is proposed, logged and applied.
//!
//! The layout is ZooKeeper's (`docs/internals/formats.md`), so that logs can be converted. A record
//! holds the result of a request rather than the request: versions are the new ones, paths include
//! sequence numbers, and a failed write is a [`Txn::Error`].
//!
//! Invariants: [`decode`] is the inverse of [`encode`]; malformed bytes yield an error, never a
//! panic; a multi contains no multi.
//!
//! In ZooKeeper: `SerializeUtils`, `TxnHeader` and the records of `org.apache.zookeeper.txn`.

use crate::base::{ConnId, ServerId, SessionId, SessionOwner, Zxid};
use crate::jute::{JuteError, Reader, Writer};
use crate::members::Configuration;
use crate::proto::{Acl, CreateOp, OpCode, Password};
use bytes::Bytes;
use std::sync::Arc;

/// Why a transaction cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TxnError {
    #[error("malformed transaction: {0}")]
    Malformed(#[from] JuteError),
    /// ZooKeeper's own reconfiguration record, or an unknown type.
    #[error("transaction type {0} is not supported")]
    Unsupported(i32),
    #[error("the configuration claims to be the entry at zxid {0}")]
    MisplacedConfiguration(Zxid),
}

/// The header of a transaction. The transaction's type is in [`Txn`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TxnHeader {
    /// [`SessionId::NONE`] for transactions of the server itself.
    pub session: SessionId,
    /// The client's xid; 0 for transactions of the server itself.
    pub cxid: i32,
    pub zxid: Zxid,
    /// Time by the leader's clock, Unix ms.
    pub time_ms: i64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateTxn {
    /// create or create2, which differ in the response.
    pub op: CreateOp,
    /// Includes the sequence number.
    pub path: Arc<str>,
    pub data: Option<Bytes>,
    pub acl: Vec<Acl>,
    /// An ephemeral node belongs to the session in the header.
    pub ephemeral: bool,
    /// The parent's child counter after the create. Older logs have -1, which means that the
    /// counter is incremented.
    pub parent_cversion: i32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Txn {
    CreateSession {
        timeout_ms: i32,
        /// `None` in older logs and in ZooKeeper's, where the password is computed from the session
        /// id.
        password: Option<Password>,
        /// The connection to which the session is now attached; `None` in older logs and in
        /// ZooKeeper's.
        owner: Option<SessionOwner>,
    },
    CloseSession {
        /// The session's ephemeral nodes, in the order in which they are deleted; `None` in older
        /// logs.
        paths: Option<Vec<Arc<str>>>,
    },
    /// A write that failed; it changes nothing.
    Error {
        code: i32,
    },
    Create(CreateTxn),
    Delete {
        path: Arc<str>,
    },
    /// The leader removes a container, or a node whose TTL has expired.
    DeleteContainer {
        path: Arc<str>,
    },
    SetData {
        path: Arc<str>,
        data: Option<Bytes>,
        version: i32,
    },
    SetAcl {
        path: Arc<str>,
        /// The new ACL, in normalised form.
        acl: Vec<Acl>,
        /// The new version of the ACL.
        version: i32,
    },
    /// A version check, which occurs only within a multi.
    Check {
        path: Arc<str>,
        version: i32,
    },
    /// If the multi failed, every part is a [`Txn::Error`].
    Multi(Vec<Txn>),
    /// A configuration entry. The header names a session only if a `reconfig` request caused it.
    Configuration(Arc<Configuration>),
}

/// The kind of a configuration entry. ZooKeeper has no transaction of this type.
const CONFIGURATION: i32 = 1000;

const OWNER_BYTES: usize = 10;

fn read_owner(from: &mut Reader<'_>) -> Option<SessionOwner> {
    let bytes = from.rest();
    let (server, conn) = bytes.split_first_chunk()?;
    let conn = conn.try_into().ok()?;
    from.take(OWNER_BYTES).ok()?;
    Some(SessionOwner {
        server: ServerId(u16::from_be_bytes(*server)),
        conn: ConnId(u64::from_be_bytes(conn)),
    })
}

impl Txn {
    pub fn kind(&self) -> OpCode {
        match self {
            Txn::CreateSession { .. } => OpCode::CreateSession,
            Txn::CloseSession { .. } => OpCode::CloseSession,
            Txn::Error { .. } => OpCode::Error,
            Txn::Create(create) => create.op.op(),
            Txn::Delete { .. } => OpCode::Delete,
            Txn::DeleteContainer { .. } => OpCode::DeleteContainer,
            Txn::SetData { .. } => OpCode::SetData,
            Txn::SetAcl { .. } => OpCode::SetAcl,
            Txn::Check { .. } => OpCode::Check,
            Txn::Multi(_) => OpCode::Multi,
            Txn::Configuration(_) => OpCode::Reconfig,
        }
    }

    /// Length without the header, bytes.
    pub fn encoded_len(&self) -> usize {
        let text = |text: &str| 4 + text.len();
        let data = |data: &Option<Bytes>| 4 + data.as_ref().map_or(0, Bytes::len);
        let list = |acl: &[Acl]| -> usize {
            let entry = |acl: &Acl| 4 + text(&acl.id.scheme) + text(&acl.id.id);
            4 + acl.iter().map(entry).sum::<usize>()
        };
        match self {
            Txn::CreateSession {
                password, owner, ..
            } => 4 + password.map_or(0, |_| 16) + owner.map_or(0, |_| OWNER_BYTES),
            Txn::Error { .. } => 4,
            Txn::CloseSession { paths: None } => 0,
            Txn::CloseSession { paths: Some(paths) } => {
                4 + paths.iter().map(|path| text(path)).sum::<usize>()
            }
            Txn::Create(create) => {
                let own = match create.op {
                    CreateOp::Create | CreateOp::Create2 => 1,
                    CreateOp::CreateContainer => 0,
                    CreateOp::CreateTtl { .. } => 8,
                };
                text(&create.path) + data(&create.data) + list(&create.acl) + 4 + own
            }
            Txn::Delete { path } | Txn::DeleteContainer { path } => text(path),
            Txn::SetData {
                path, data: new, ..
            } => text(path) + data(new) + 4,
            Txn::SetAcl { path, acl, .. } => text(path) + list(acl) + 4,
            Txn::Check { path, .. } => text(path) + 4,
            Txn::Configuration(configuration) => {
                let mut out = Writer::new();
                configuration.write(&mut out);
                out.len()
            }
            Txn::Multi(txns) => {
                4 + txns
                    .iter()
                    .map(|txn| 4 + 4 + txn.encoded_len())
                    .sum::<usize>()
            }
        }
    }

    fn write(&self, out: &mut Writer) {
        match self {
            Txn::CreateSession {
                timeout_ms,
                password,
                owner,
            } => {
                out.int(*timeout_ms);
                Password::write(*password, out);
                if let Some(SessionOwner { server, conn }) = owner {
                    out.raw(&server.0.to_be_bytes());
                    out.raw(&conn.0.to_be_bytes());
                }
            }
            Txn::CloseSession { paths: None } => {}
            Txn::CloseSession { paths: Some(paths) } => out.strings(paths),
            Txn::Error { code } => out.int(*code),
            Txn::Create(create) => {
                out.string(&create.path);
                out.buffer(create.data.as_deref());
                out.records(Some(&create.acl));
                if matches!(create.op, CreateOp::Create | CreateOp::Create2) {
                    out.bool(create.ephemeral);
                }
                out.int(create.parent_cversion);
                if let CreateOp::CreateTtl { ttl_ms } = create.op {
                    out.long(ttl_ms);
                }
            }
            Txn::Delete { path } | Txn::DeleteContainer { path } => out.string(path),
            Txn::SetData {
                path,
                data,
                version,
            } => {
                out.string(path);
                out.buffer(data.as_deref());
                out.int(*version);
            }
            Txn::SetAcl { path, acl, version } => {
                out.string(path);
                out.records(Some(acl));
                out.int(*version);
            }
            Txn::Check { path, version } => {
                out.string(path);
                out.int(*version);
            }
            Txn::Configuration(configuration) => configuration.write(out),
            Txn::Multi(txns) => out.vector(txns, |out, txn| {
                assert!(
                    !matches!(txn, Txn::Multi(_)),
                    "a multi within a multi was proposed"
                );
                out.int(txn.kind().to_wire());
                out.framed(|out| txn.write(out));
            }),
        }
    }

    fn read(kind: i32, from: &mut Reader<'_>) -> Result<Txn, TxnError> {
        let Some(known) = OpCode::from_wire(kind) else {
            return Err(TxnError::Unsupported(kind));
        };
        Ok(match known {
            OpCode::CreateSession => Txn::CreateSession {
                timeout_ms: from.int()?,
                // ZooKeeper's trailing 12-byte digest is not mistaken for the password or the
                // owner.
                password: Password::read(from),
                owner: read_owner(from),
            },
            OpCode::CloseSession => Txn::CloseSession {
                paths: match from.left() {
                    0 => None,
                    _ => from.strings()?,
                },
            },
            OpCode::Error => Txn::Error { code: from.int()? },
            OpCode::Create => Txn::Create(read_create(CreateOp::Create, from)?),
            OpCode::Create2 => Txn::Create(read_create(CreateOp::Create2, from)?),
            OpCode::CreateContainer => Txn::Create(read_create(CreateOp::CreateContainer, from)?),
            OpCode::CreateTtl => Txn::Create(read_create(CreateOp::CreateTtl { ttl_ms: 0 }, from)?),
            OpCode::Delete => Txn::Delete {
                path: from.shared()?,
            },
            OpCode::DeleteContainer => Txn::DeleteContainer {
                path: from.shared()?,
            },
            OpCode::SetData => Txn::SetData {
                path: from.shared()?,
                data: from.buffer()?,
                version: from.int()?,
            },
            OpCode::SetAcl => Txn::SetAcl {
                path: from.shared()?,
                acl: from.records()?.unwrap_or_default(),
                version: from.int()?,
            },
            OpCode::Check => Txn::Check {
                path: from.shared()?,
                version: from.int()?,
            },
            OpCode::Multi => read_multi(from)?,
            OpCode::Notification
            | OpCode::Exists
            | OpCode::GetData
            | OpCode::GetAcl
            | OpCode::GetChildren
            | OpCode::Sync
            | OpCode::Ping
            | OpCode::GetChildren2
            | OpCode::Reconfig
            | OpCode::CheckWatches
            | OpCode::RemoveWatches
            | OpCode::MultiRead
            | OpCode::Auth
            | OpCode::SetWatches
            | OpCode::Sasl
            | OpCode::GetEphemerals
            | OpCode::GetAllChildrenNumber
            | OpCode::SetWatches2
            | OpCode::AddWatch
            | OpCode::WhoAmI => return Err(TxnError::Unsupported(kind)),
        })
    }
}

fn read_create(op: CreateOp, from: &mut Reader<'_>) -> Result<CreateTxn, TxnError> {
    let mut create = CreateTxn {
        op,
        path: from.shared()?,
        data: from.buffer()?,
        acl: from.records()?.unwrap_or_default(),
        ephemeral: matches!(op, CreateOp::Create | CreateOp::Create2) && from.bool()?,
        // The oldest logs do not have this field.
        parent_cversion: match from.left() {
            0..=3 => -1,
            _ => from.int()?,
        },
    };
    if let CreateOp::CreateTtl { ttl_ms } = &mut create.op {
        *ttl_ms = from.long()?;
    }
    Ok(create)
}

fn read_multi(from: &mut Reader<'_>) -> Result<Txn, TxnError> {
    let parts = from
        .vector(|from| {
            let kind = from.int()?;
            let body = from.slice()?.ok_or(JuteError::UnexpectedNull)?;
            Ok((kind, body))
        })?
        .ok_or(JuteError::UnexpectedNull)?;
    let mut txns = Vec::with_capacity(parts.len());
    for (kind, body) in parts {
        if kind == OpCode::Multi.to_wire() {
            // ZooKeeper never nests a multi, and rejecting one bounds the recursion.
            return Err(TxnError::Unsupported(kind));
        }
        txns.push(Txn::read(kind, &mut Reader::new(body))?);
    }
    Ok(Txn::Multi(txns))
}

/// Length of the header including the type, bytes.
pub const HEADER_BYTES: usize = 8 + 4 + 8 + 8 + 4;

pub fn encode(header: &TxnHeader, txn: &Txn) -> Bytes {
    let mut out = Writer::with_capacity(HEADER_BYTES + txn.encoded_len());
    out.long(header.session.0);
    out.int(header.cxid);
    out.long(header.zxid.to_wire());
    out.long(header.time_ms);
    out.int(match txn {
        Txn::Configuration(_) => CONFIGURATION,
        other => other.kind().to_wire(),
    });
    txn.write(&mut out);
    out.finish()
}

/// The body of a configuration entry, or `None` for any other entry.
pub fn configuration_body(bytes: &[u8]) -> Option<Reader<'_>> {
    let (header, body) = bytes.split_at_checked(HEADER_BYTES)?;
    header
        .ends_with(&CONFIGURATION.to_be_bytes())
        .then(|| Reader::new(body))
}

/// Decodes the body of a configuration entry. Reads only the kind of any other entry, and returns `None`.
#[inline]
pub fn decode_configuration(bytes: &[u8]) -> Result<Option<Arc<Configuration>>, TxnError> {
    let read = configuration_body(bytes).map(|mut body| Configuration::read(&mut body));
    Ok(read.transpose()?.map(Arc::new))
}

/// Decodes a transaction. Trailing bytes are ignored, because ZooKeeper appends a digest of its
/// tree.
pub fn decode(bytes: &[u8]) -> Result<(TxnHeader, Txn), TxnError> {
    read(Reader::new(bytes))
}

/// Like [`decode`], but without copying a node's data; see [`Reader::sharing`].
pub fn decode_sharing(bytes: &Bytes) -> Result<(TxnHeader, Txn), TxnError> {
    read(Reader::sharing(bytes))
}

fn read(mut from: Reader<'_>) -> Result<(TxnHeader, Txn), TxnError> {
    let header = TxnHeader {
        session: SessionId(from.long()?),
        cxid: from.int()?,
        zxid: Zxid::from_wire(from.long()?),
        time_ms: from.long()?,
    };
    let txn = match from.int()? {
        CONFIGURATION => Txn::Configuration(Configuration::read(&mut from)?.into()),
        kind => Txn::read(kind, &mut from)?,
    };
    Ok((header, txn))
}
