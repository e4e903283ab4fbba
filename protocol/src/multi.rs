//! multi, an atomic batch of writes, and multiRead, a batch of reads of the same state.
//!
//! A malformed operation fails the whole request. Errors found in the tree are reported per
//! operation ([`MultiResult`]).
//!
//! In ZooKeeper: `MultiOperationRecord`, `MultiResponse` and `MultiHeader`.

use super::code::OpCode;
use super::record::Stat;
use super::request::{
    CheckRequest, CreateOp, CreateRequest, DecodeError, DeleteRequest, SetDataRequest, WatchRequest,
};
use crate::jute::{JuteError, Reader, Record, Writer};
use bytes::Bytes;
use std::sync::Arc;

/// A read in a multiRead. Its watch flag is ignored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadOp {
    GetData { path: Arc<str> },
    GetChildren { path: Arc<str> },
}

impl ReadOp {
    pub fn path(&self) -> &Arc<str> {
        let (ReadOp::GetData { path } | ReadOp::GetChildren { path }) = self;
        path
    }
}

/// The type in the header that ends the list.
const END: i32 = -1;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MultiOp {
    /// A create, normalised to its standalone form by `CreateRequest::in_multi`. Its flags are
    /// valid and its ACL is not null.
    Create(CreateRequest),
    Delete(DeleteRequest),
    SetData(SetDataRequest),
    Check(CheckRequest),
}

impl MultiOp {
    pub fn op(&self) -> OpCode {
        match self {
            MultiOp::Create(create) => create.op.op(),
            MultiOp::Delete(_) => OpCode::Delete,
            MultiOp::SetData(_) => OpCode::SetData,
            MultiOp::Check(_) => OpCode::Check,
        }
    }

    pub fn path(&self) -> &Arc<str> {
        match self {
            MultiOp::Create(r) => &r.path,
            MultiOp::Delete(r) => &r.path,
            MultiOp::SetData(r) => &r.path,
            MultiOp::Check(r) => &r.path,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MultiResult {
    /// create. The path includes the sequence number.
    Create {
        path: Arc<str>,
    },
    /// create2. The path includes the sequence number.
    Create2 {
        path: Arc<str>,
        stat: Stat,
    },
    Delete,
    SetData {
        stat: Stat,
    },
    Check,
    /// The result of getData in a multiRead.
    GetData {
        data: Option<Bytes>,
        stat: Stat,
    },
    /// The result of getChildren in a multiRead.
    GetChildren {
        children: Vec<String>,
    },
    /// A failed read with its own code, or an operation of a failed multi. In a multi, `err` is the
    /// error code for the operation that failed, 0 for those before it, and
    /// RuntimeInconsistency for those after it.
    Error {
        err: i32,
    },
}

struct MultiHeader {
    op: i32,
    done: bool,
}

impl MultiHeader {
    fn read(from: &mut Reader<'_>) -> Result<MultiHeader, JuteError> {
        let op = from.int()?;
        let done = from.bool()?;
        let _err = from.int()?;
        Ok(MultiHeader { op, done })
    }
}

fn header(op: i32, done: bool, err: i32, out: &mut Writer) {
    out.int(op);
    out.bool(done);
    out.int(err);
}

pub(super) fn write_ops(ops: &[MultiOp], out: &mut Writer) {
    for op in ops {
        header(op.op().to_wire(), false, -1, out);
        match op {
            MultiOp::Create(r) => r.write(out),
            MultiOp::Delete(r) => r.write(out),
            MultiOp::SetData(r) => r.write(out),
            MultiOp::Check(r) => r.write(out),
        }
    }
    header(END, true, -1, out);
}

pub(super) fn write_read_ops(ops: &[ReadOp], out: &mut Writer) {
    for op in ops {
        let (code, path) = match op {
            ReadOp::GetData { path } => (OpCode::GetData, path),
            ReadOp::GetChildren { path } => (OpCode::GetChildren, path),
        };
        header(code.to_wire(), false, -1, out);
        out.string(path);
        out.bool(false);
    }
    header(END, true, -1, out);
}

pub(super) fn read_read_ops(from: &mut Reader<'_>) -> Result<Vec<ReadOp>, JuteError> {
    let mut ops = Vec::new();
    loop {
        let head = MultiHeader::read(from)?;
        if head.done {
            return Ok(ops);
        }
        let WatchRequest { path, .. } = WatchRequest::read(from)?;
        ops.push(match OpCode::from_wire(head.op) {
            Some(OpCode::GetData) => ReadOp::GetData { path },
            Some(OpCode::GetChildren) => ReadOp::GetChildren { path },
            _ => {
                return Err(JuteError::BadValue(
                    i64::from(head.op),
                    "read of a multiRead",
                ));
            }
        });
    }
}

pub(super) fn read_ops(from: &mut Reader<'_>) -> Result<Vec<MultiOp>, DecodeError> {
    let mut ops = Vec::new();
    loop {
        let head = MultiHeader::read(from)?;
        if head.done {
            return Ok(ops);
        }
        ops.push(read_op(head.op, from)?);
    }
}

fn read_op(op: i32, from: &mut Reader<'_>) -> Result<MultiOp, DecodeError> {
    match OpCode::from_wire(op) {
        Some(OpCode::Create) => read_create(CreateOp::Create, from),
        Some(OpCode::Create2) => read_create(CreateOp::Create2, from),
        Some(OpCode::Delete) => Ok(MultiOp::Delete(Record::read(from)?)),
        Some(OpCode::SetData) => Ok(MultiOp::SetData(Record::read(from)?)),
        Some(OpCode::Check) => Ok(MultiOp::Check(Record::read(from)?)),
        Some(OpCode::CreateContainer) => read_create(CreateOp::CreateContainer, from),
        Some(OpCode::CreateTtl) => read_create(CreateOp::CreateTtl { ttl_ms: 0 }, from),
        // A multi allows no other operation. Reads belong in a multiRead.
        _ => Err(JuteError::BadValue(i64::from(op), "operation of a multi").into()),
    }
}

fn read_create(op: CreateOp, from: &mut Reader<'_>) -> Result<MultiOp, DecodeError> {
    Ok(MultiOp::Create(CreateRequest::read(op, from)?.in_multi()?))
}

/// A result of a multiRead that borrows its content, so that a server copies the content only once.
#[derive(Debug)]
pub enum ReadResult<'a> {
    Data(Option<&'a [u8]>, Stat),
    /// The names, in UTF-8.
    Children(Vec<&'a [u8]>),
    Error(i32),
}

impl ReadResult<'_> {
    /// The size in a response, in bytes.
    pub fn encoded_len(&self) -> usize {
        // The header is followed by a length, a count or an error code.
        const PREFIX_BYTES: usize = 9 + 4;
        const STAT_BYTES: usize = 68;
        PREFIX_BYTES
            + match self {
                ReadResult::Data(data, _) => data.map_or(0, <[u8]>::len) + STAT_BYTES,
                ReadResult::Children(names) => names.iter().map(|name| 4 + name.len()).sum(),
                ReadResult::Error(_) => 0,
            }
    }

    /// Writes the body of a response.
    pub fn write_all(results: &[Self], out: &mut Writer) {
        for result in results {
            result.write(out);
        }
        header(END, true, -1, out);
    }

    fn write(&self, out: &mut Writer) {
        match self {
            ReadResult::Data(data, stat) => {
                header(OpCode::GetData.to_wire(), false, 0, out);
                out.buffer(*data);
                stat.write(out);
            }
            ReadResult::Children(names) => {
                header(OpCode::GetChildren.to_wire(), false, 0, out);
                out.vector(names, |out, name| out.buffer(Some(name)));
            }
            ReadResult::Error(err) => {
                header(OpCode::Error.to_wire(), false, *err, out);
                out.int(*err);
            }
        }
    }
}

pub(super) fn write_results(results: &[MultiResult], out: &mut Writer) {
    for result in results {
        match result {
            MultiResult::Create { path } => {
                header(OpCode::Create.to_wire(), false, 0, out);
                out.string(path);
            }
            MultiResult::Create2 { path, stat } => {
                header(OpCode::Create2.to_wire(), false, 0, out);
                out.string(path);
                stat.write(out);
            }
            MultiResult::Delete => header(OpCode::Delete.to_wire(), false, 0, out),
            MultiResult::SetData { stat } => {
                header(OpCode::SetData.to_wire(), false, 0, out);
                stat.write(out);
            }
            MultiResult::Check => header(OpCode::Check.to_wire(), false, 0, out),
            MultiResult::GetData { data, stat } => {
                ReadResult::Data(data.as_deref(), *stat).write(out)
            }
            MultiResult::GetChildren { children } => {
                ReadResult::Children(children.iter().map(String::as_bytes).collect()).write(out)
            }
            MultiResult::Error { err } => ReadResult::Error(*err).write(out),
        }
    }
    header(END, true, -1, out);
}

pub(super) fn read_results(from: &mut Reader<'_>) -> Result<Vec<MultiResult>, JuteError> {
    let mut results = Vec::new();
    loop {
        let head = MultiHeader::read(from)?;
        if head.done {
            return Ok(results);
        }
        results.push(match OpCode::from_wire(head.op) {
            Some(OpCode::Create) => MultiResult::Create {
                path: from.shared()?,
            },
            Some(OpCode::Create2) => MultiResult::Create2 {
                path: from.shared()?,
                stat: Stat::read(from)?,
            },
            Some(OpCode::Delete) => MultiResult::Delete,
            Some(OpCode::SetData) => MultiResult::SetData {
                stat: Stat::read(from)?,
            },
            Some(OpCode::Check) => MultiResult::Check,
            Some(OpCode::GetData) => MultiResult::GetData {
                data: from.buffer()?,
                stat: Stat::read(from)?,
            },
            Some(OpCode::GetChildren) => MultiResult::GetChildren {
                children: read_names(from)?,
            },
            Some(OpCode::Error) => MultiResult::Error { err: from.int()? },
            _ => return Err(JuteError::BadValue(i64::from(head.op), "result of a multi")),
        });
    }
}

pub(super) fn read_names(from: &mut Reader<'_>) -> Result<Vec<String>, JuteError> {
    from.vector(|from| Ok(from.string()?.into_owned()))?
        .ok_or(JuteError::UnexpectedNull)
}
