//! Serves reads from the applied state. A read registers its watch in the same step, so no change
//! can fall between the read and the watch.
//!
//! In ZooKeeper: `FinalRequestProcessor`.

use super::namespaces::Namespaces;
use crate::base::limits::SMALL_RESPONSE_BYTES;
use crate::base::{ConnId, Limit, Offender, Outbox, SessionId, Zxid, work};
use crate::jute::{Record, Writer};
use crate::members;
use crate::proto::multi::ReadResult;
use crate::proto::{
    ErrorCode, Id, ReadOp, ReadRequest, ReplyHeader, Response, SetWatches, Stat, WatchRequest,
    WatcherEvent, perms,
};
use crate::service::auth::{self, Identities};
use crate::service::database::Database;
use crate::service::tree::{DataTree, Node};
use crate::service::watch::{NodeZxids, SetWatchesProgress, TooManyWatches, WatchKind, WatchTable};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::reply;

/// Caches the results of getAllChildrenNumber at one zxid. Counting visits every descendant, so a
/// client that repeats the request must not cause the work to be repeated.
#[derive(Debug, Default)]
pub struct DescendantCounts {
    zxid: Zxid,
    numbers: BTreeMap<Arc<str>, i32>,
}

impl DescendantCounts {
    fn of(&mut self, tree: &DataTree, path: &Arc<str>) -> i32 {
        if self.zxid != tree.last_zxid() {
            self.zxid = tree.last_zxid();
            self.numbers.clear();
        }
        let count = || i32::try_from(tree.descendant_count(path)).unwrap_or(i32::MAX);
        *self.numbers.entry(path.clone()).or_insert_with(count)
    }
}

/// The limits on the size of a response, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    bytes: usize,
    /// The size at which a read stops measuring a list that does not fit. This bounds its work.
    measured_bytes: usize,
}

impl Capacity {
    pub fn of(bytes: usize) -> Capacity {
        let bytes = bytes.max(SMALL_RESPONSE_BYTES);
        Capacity {
            bytes,
            measured_bytes: bytes,
        }
    }

    pub fn measure_up_to(&mut self, bytes: usize) {
        self.measured_bytes = self.bytes.max(bytes);
    }

    fn beyond_measure(self) -> ReadError {
        ReadError::NoCapacity(self.measured_bytes + 1)
    }
}

/// A response exceeds its [`Capacity`]. The read has had no effect.
#[derive(Clone, Copy, Debug)]
pub struct TooLarge {
    /// A lower bound of the capacity that the response needs.
    pub bytes_min: usize,
}

#[derive(Debug)]
pub struct ReadContext<'a> {
    pub database: &'a Database,
    pub watches: &'a mut WatchTable,
    pub descendant_counts: &'a mut DescendantCounts,
    pub namespaces: &'a mut Namespaces,
    pub capacity: Capacity,
    /// The maximum work of a multiRead.
    pub work_max: usize,
    pub conn: ConnId,
    pub session: SessionId,
    pub identities: &'a Identities,
    /// Makes `/zookeeper/config` read as empty. This is set on a standalone server, as in
    /// ZooKeeper. It is also set if this server's data was copied from another ensemble and the
    /// node may still hold that ensemble's addresses.
    pub hides_config: bool,
}

/// Registers the next batch of a reconnected client's watches. Returns the events that the client
/// has missed, or `None` once no watches are left.
pub fn set_watches(
    watches: &mut WatchTable,
    tree: &DataTree,
    conn: ConnId,
    identities: &Identities,
    lists: &SetWatches,
    progress: &mut SetWatchesProgress,
) -> Result<Option<Vec<WatcherEvent>>, TooManyWatches> {
    watches.set_watches(conn, lists, progress, |path| {
        let node = tree.get(path)?;
        let stat = node.stored();
        Some(NodeZxids {
            is_readable: auth::check(node.acl(), perms::READ, identities, tree.meter()).is_ok(),
            mzxid: stat.mzxid,
            pzxid: stat.pzxid,
        })
    })
}

/// Why a read produced no result.
enum ReadError {
    /// See [`TooLarge`].
    NoCapacity(usize),
    Error(ErrorCode),
    Exceeded(Limit, ErrorCode),
}

impl From<TooManyWatches> for ReadError {
    fn from(_: TooManyWatches) -> ReadError {
        ReadError::Exceeded(Limit::WatchMemory, ErrorCode::QuotaExceeded)
    }
}

impl From<ErrorCode> for ReadError {
    fn from(code: ErrorCode) -> ReadError {
        ReadError::Error(code)
    }
}

/// Evaluates a read.
pub fn respond(
    context: &mut ReadContext<'_>,
    xid: i32,
    request: &ReadRequest,
    outbox: &mut Outbox,
) -> Result<Bytes, TooLarge> {
    let zxid = context.database.last_zxid();
    match read(context, request, ReplyHeader::new(xid, zxid, ErrorCode::Ok)) {
        Ok(reply) => Ok(reply.finish()),
        Err(ReadError::Error(code)) => Ok(reply::header(xid, zxid, code)),
        Err(ReadError::Exceeded(limit, code)) => {
            outbox.push(limit.exceeded_by(Offender::Session(context.session)));
            Ok(reply::header(xid, zxid, code))
        }
        Err(ReadError::NoCapacity(bytes_min)) => Err(TooLarge { bytes_min }),
    }
}

/// Encodes a header, and allocates `body_bytes` for the response.
fn begin_reply(header: ReplyHeader, body_bytes: usize) -> Writer {
    let mut reply = Writer::with_capacity(ReplyHeader::BYTES + body_bytes);
    header.write(&mut reply);
    reply
}

/// Encodes the header and the response. Data and child names are copied only once.
fn read(
    context: &mut ReadContext<'_>,
    request: &ReadRequest,
    header: ReplyHeader,
) -> Result<Writer, ReadError> {
    let tree = context.database.tree();
    let response = match request {
        ReadRequest::Exists(r) => {
            if r.path.contains('\0') {
                return Err(ErrorCode::BadArguments.into());
            }
            let node = tree.get(&r.path);
            if let Some(node) = node {
                auth::check(node.acl(), perms::READ, context.identities, tree.meter())?;
            }
            // A missing node is watched as well: the watch fires when it is created.
            context.watch(r, WatchKind::Data)?;
            let stat = node.ok_or(ErrorCode::NoNode)?.stat();
            context.namespaces.count_read(&r.path, 0);
            Response::Exists { stat }
        }
        ReadRequest::GetData(r) => {
            let node = readable(tree, &r.path, perms::READ, context.identities)?;
            context.check_capacity(node.data().map_or(0, <[u8]>::len))?;
            context.watch(r, WatchKind::Data)?;
            context.namespaces.count_read(&r.path, node.data_len());
            let mut reply = begin_reply(header, 4 + node.data_len() + Stat::BYTES);
            reply.buffer(data_of(node, context.hides_config));
            node.stat().write(&mut reply);
            return Ok(reply);
        }
        ReadRequest::GetChildren(r) | ReadRequest::GetChildren2(r) => {
            let node = readable(tree, &r.path, perms::READ, context.identities)?;
            let names = tree
                .child_names_within(node, context.capacity.measured_bytes)
                .ok_or(context.capacity.beyond_measure())?;
            let bytes: usize = names.iter().map(|name| 4 + name.len()).sum();
            context.check_capacity(bytes)?;
            context.watch(r, WatchKind::Child)?;
            context
                .namespaces
                .count_read(&r.path, bytes - 4 * names.len());
            let mut reply = begin_reply(header, 4 + bytes + Stat::BYTES);
            reply.vector(&names, |reply, name| reply.buffer(Some(name)));
            if matches!(request, ReadRequest::GetChildren2(_)) {
                node.stat().write(&mut reply);
            }
            return Ok(reply);
        }
        ReadRequest::GetAcl { path } => {
            let perms_needed = perms::READ | perms::ADMIN;
            let node = readable(tree, path, perms_needed, context.identities)?;
            tree.meter()
                .charge(node.acl().len() * work::LOOKUP + node.acl().bytes());
            let acl = if auth::is_admin(node.acl(), context.identities, tree.meter()) {
                node.acl().to_vec()
            } else {
                auth::redact(node.acl())
            };
            let stat = node.stat();
            Response::GetAcl { acl, stat }
        }
        ReadRequest::AddWatch { path, mode } => {
            context.watches.add_persistent(context.conn, path, *mode)?;
            Response::AddWatch
        }
        ReadRequest::CheckWatches { path, kind } => {
            found(context.watches.contains(context.conn, path, *kind))?
        }
        ReadRequest::RemoveWatches { path, kind } => {
            found(context.watches.remove(context.conn, path, *kind))?
        }
        ReadRequest::MultiRead(ops) => return multi_read(context, ops, header),
        ReadRequest::GetEphemerals { prefix } => {
            // ZooKeeper applies Java's `String.trim`, but only to recognise the prefixes that select
            // every path.
            let prefix = match prefix.trim_matches(|letter| letter <= ' ') {
                "" | "/" => "",
                _ => &**prefix,
            };
            let visit =
                |path: &&Arc<str>| tree.meter().charge(work::VISIT + work::scan(path.len()));
            let paths: Vec<Arc<str>> = tree
                .ephemerals(context.session)
                .inspect(visit)
                .filter(|path| path.starts_with(prefix))
                .cloned()
                .collect();
            context.check_capacity(paths.iter().map(|path| 4 + path.len()).sum())?;
            Response::GetEphemerals { paths }
        }
        ReadRequest::GetAllChildrenNumber { path } => {
            readable(tree, path, perms::READ, context.identities)?;
            let number = context.descendant_counts.of(tree, path);
            Response::GetAllChildrenNumber { number }
        }
        ReadRequest::WhoAmI => {
            Response::WhoAmI(context.identities.iter().map(without_secret).collect())
        }
    };
    let mut reply = begin_reply(header, Stat::BYTES);
    response.encode(&mut reply);
    context.check_capacity(reply.len())?;
    Ok(reply)
}

fn found(exists: bool) -> Result<Response, ErrorCode> {
    if exists {
        Ok(Response::Empty)
    } else {
        Err(ErrorCode::NoWatcher)
    }
}

/// Evaluates all reads on the same state. Nothing is copied until the response is known to fit.
fn multi_read(
    context: &mut ReadContext<'_>,
    ops: &[ReadOp],
    header: ReplyHeader,
) -> Result<Writer, ReadError> {
    let tree = context.database.tree();
    let end = tree.meter().spent() + context.work_max;
    let mut results = Vec::new();
    let mut bytes = 0;
    for op in ops {
        tree.meter().charge(work::FRAME);
        let node = readable(tree, op.path(), perms::READ, context.identities);
        let result = match (node, op) {
            (Err(code), _) => ReadResult::Error(code.to_wire()),
            (Ok(node), ReadOp::GetData { .. }) => {
                ReadResult::Data(data_of(node, context.hides_config), node.stat())
            }
            (Ok(node), ReadOp::GetChildren { .. }) => {
                let names = tree.child_names_within(node, context.capacity.measured_bytes - bytes);
                ReadResult::Children(names.ok_or(context.capacity.beyond_measure())?)
            }
        };
        bytes += result.encoded_len();
        if bytes > context.capacity.measured_bytes {
            return Err(ReadError::NoCapacity(bytes));
        }
        if tree.meter().spent() > end {
            return Err(ReadError::Exceeded(
                Limit::RequestWork,
                ErrorCode::MarshallingError,
            ));
        }
        results.push(result);
    }
    context.check_capacity(bytes)?;
    for (op, result) in ops.iter().zip(&results) {
        let read_bytes = match result {
            ReadResult::Data(data, _) => data.map_or(0, <[u8]>::len),
            ReadResult::Children(names) => names.iter().map(|name| name.len()).sum(),
            ReadResult::Error(_) => continue,
        };
        context.namespaces.count_read(op.path(), read_bytes);
    }
    let mut reply = begin_reply(header, bytes + SMALL_RESPONSE_BYTES);
    ReadResult::write_all(&results, &mut reply);
    Ok(reply)
}

/// What clients see of a node's data.
fn data_of(node: &Node, hides_config: bool) -> Option<&[u8]> {
    if hides_config && node.path() == members::CONFIG {
        return Some(&[]);
    }
    node.data()
}

fn without_secret(id: &Id) -> Id {
    match &*id.scheme {
        "digest" => Id::new("digest", id.id.split(':').next().unwrap_or_default()),
        _ => id.clone(),
    }
}

fn readable<'a>(
    tree: &'a DataTree,
    path: &str,
    perms_needed: i32,
    identities: &Identities,
) -> Result<&'a Node, ErrorCode> {
    let node = tree.get(path).ok_or(ErrorCode::NoNode)?;
    auth::check(node.acl(), perms_needed, identities, tree.meter())?;
    Ok(node)
}

impl ReadContext<'_> {
    /// Checks that the response fits. Call this before registering a watch, because the read is
    /// repeated once there is capacity.
    fn check_capacity(&self, bytes: usize) -> Result<(), ReadError> {
        if bytes > self.capacity.bytes {
            Err(ReadError::NoCapacity(bytes))
        } else {
            Ok(())
        }
    }

    fn watch(&mut self, request: &WatchRequest, kind: WatchKind) -> Result<(), TooManyWatches> {
        if !request.watch {
            return Ok(());
        }
        self.watches.add(self.conn, &request.path, kind)
    }
}
