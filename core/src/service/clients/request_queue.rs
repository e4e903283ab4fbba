//! The pending requests of one connection, and the rules that order them.
//!
//! Replies are sent in request order, and a read is evaluated once all earlier requests have
//! results. A write is forwarded ahead of pending reads only if those reads are certain to
//! complete before it is applied: they must wait for nothing but earlier writes and syncs, their
//! responses must fit into the connection's buffer, and their work must fit into one step.

use super::read_weight::Growth;
use crate::base::invariant::{Inconsistency, require, require_eq};
use crate::base::limits::{Limits, PENDING_REQUEST_BYTES, outstanding_work};
use crate::base::{Mono, SessionId, Zxid, work};
use crate::proto::{
    Acl, ErrorCode, MultiOp, ReadOp, ReadRequest, ReplyHeader, SetWatches, WriteRequest,
};
use crate::service::auth;
use crate::service::forwarding::{ForwardedRequest, ForwardedWrite, RequestId};
use crate::service::tree::path;
use crate::service::watch::SetWatchesProgress;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;

/// A request that has not received its reply yet.
#[derive(Debug)]
pub struct PendingRequest {
    pub xid: i32,
    pub op: i32,
    /// See [`Waiting::path`].
    pub path: Option<Arc<str>>,
    pub received_at: Mono,
    /// The length of its frame. For a write, this includes the identities.
    pub bytes: usize,
    /// The size that is charged in credit and in fair queueing; see [`surcharge_bytes`].
    pub cost_bytes: usize,
    /// The bytes to reserve for the response if a write overtakes this read; 0 if the response is
    /// small, or if this is a long read that must not be overtaken.
    pub response_bytes: usize,
    /// What this write adds to [`Growth::list`].
    pub list_growth: usize,
    /// The read cannot be evaluated ahead of the connection's notifications.
    pub must_catch_up: bool,
    /// The identities of the connection when the request arrived. Auth packets and SASL tokens
    /// bypass the queue, and must not affect the requests that they overtake.
    pub identities: auth::Identities,
    /// The [`acl_check_work`] of `identities`.
    pub check_work: usize,
    pub waiting: Waiting,
}

/// What a pending request waits for.
#[derive(Debug)]
pub enum Waiting {
    /// A read, which is evaluated once all earlier requests have completed.
    Read(ReadRequest),
    /// The watches of a reconnected client, which are registered in batches.
    SetWatches {
        lists: Box<SetWatches>,
        progress: SetWatchesProgress,
    },
    /// A write whose transaction has not been applied yet.
    Write(Arc<ForwardedWrite>),
    /// The reply to a write whose transaction is applied.
    Written(Bytes),
    /// The response to a request that was evaluated while the connection was behind. Like the reply
    /// to a write, it follows the notifications up to its zxid.
    Evaluated(Bytes),
    /// A `reconfig` whose joint configuration is applied. It completes with the final
    /// configuration.
    Reconfigured,
    Sync {
        id: RequestId,
        path: Arc<str>,
        /// Set when the leader has confirmed the sync, which completes once this zxid is applied
        /// here.
        upto: Option<Zxid>,
    },
    /// An error detected by this server, or a success without a result. The reply carries the last
    /// zxid applied when it is sent.
    Code(ErrorCode),
    /// A rejected request. The connection is closed once all earlier requests have completed.
    Rejected,
}

impl Waiting {
    /// The weight that the nodes which this request creates add to lists of children.
    pub fn list_growth(&self) -> usize {
        let Waiting::Write(write) = self else {
            return 0;
        };
        let weight = |path: &str| 2 * work::LOOKUP + path.len();
        match &write.request {
            WriteRequest::Create(create) => weight(&create.path),
            WriteRequest::Multi(ops) => {
                let creates = ops.iter().filter(|op| matches!(op, MultiOp::Create(_)));
                creates.map(|op| weight(op.path())).sum()
            }
            _ => 0,
        }
    }

    /// The path of a new request, or of its first operation, for the slow-request log.
    pub fn path(&self) -> Option<&Arc<str>> {
        use ReadRequest as Read;
        match self {
            Waiting::Read(read) => match read {
                Read::Exists(read)
                | Read::GetData(read)
                | Read::GetChildren(read)
                | Read::GetChildren2(read) => Some(&read.path),
                Read::GetAcl { path }
                | Read::AddWatch { path, .. }
                | Read::CheckWatches { path, .. }
                | Read::RemoveWatches { path, .. }
                | Read::GetEphemerals { prefix: path }
                | Read::GetAllChildrenNumber { path } => Some(path),
                Read::MultiRead(ops) => ops.first().map(ReadOp::path),
                Read::WhoAmI => None,
            },
            Waiting::Write(write) => match &write.request {
                WriteRequest::Create(create) => Some(&create.path),
                WriteRequest::Delete(delete) => Some(&delete.path),
                WriteRequest::SetData(set) => Some(&set.path),
                WriteRequest::SetAcl(set) => Some(&set.path),
                WriteRequest::Multi(ops) => ops.first().map(MultiOp::path),
                WriteRequest::CloseSession | WriteRequest::Reconfig(_) => None,
            },
            Waiting::Sync { path, .. } => Some(path),
            _ => None,
        }
    }
}

/// The size that is charged for a write to a quota node, in credit and in fair queueing. It is as
/// high as for the largest write, because the leader proposes nothing else until such a write is
/// applied, and many of them would delay other clients.
const QUOTA_WRITE_COST_BYTES: usize = 1 << 20;

fn changes_quota(request: &WriteRequest) -> bool {
    let is_quota = |path: &str| path.starts_with(path::QUOTA);
    match request {
        WriteRequest::Create(create) => is_quota(&create.path),
        WriteRequest::Delete(delete) => is_quota(&delete.path),
        WriteRequest::SetData(set) => is_quota(&set.path),
        WriteRequest::SetAcl(set) => is_quota(&set.path),
        WriteRequest::Multi(ops) => ops
            .iter()
            .any(|op| !matches!(op, MultiOp::Check(_)) && is_quota(op.path())),
        WriteRequest::CloseSession | WriteRequest::Reconfig(_) => false,
    }
}

/// The most long reads that writes overtake at a time. Other clients can enlarge a list after its
/// response was reserved, and a connection's buffer holds this many responses of the default
/// `jute.maxbuffer`.
const OVERTAKEN_LONG_READS_MAX: usize = 15;

/// The units of work that count as one byte of credit. Ordinary requests need less work per byte.
const WORK_PER_CREDIT_BYTE: usize = 16;
/// The maximum number of round trips that the leader needs to commit all the requests that one
/// server can forward with its credit.
const CREDIT_ROUND_TRIPS: usize = 4;
/// Maximum surcharge, in bytes. The leader rejects a request before its work reaches the equivalent
/// of this surcharge.
const SURCHARGE_BYTES_MAX: usize = 8 << 20;

/// The work of checking these identities against the longest ACL.
pub fn acl_check_work(identities: &auth::Identities) -> usize {
    identities.len() * work::LOOKUP + identities.bytes() / 2
}

/// Returns the bytes to add to a request's size for credit and fair queueing. This surcharge covers
/// work on the leader that the size does not reflect.
pub fn surcharge_bytes(waiting: &Waiting, limits: &Limits) -> usize {
    let Waiting::Write(write) = waiting else {
        return 0;
    };
    let identities = &write.identities;
    let check = acl_check_work(identities);
    let operation = |path: &str, acl: Option<&[Acl]>| {
        let acl_bytes = acl.map_or(0, |acl| auth::normalised_bytes_max(acl, identities));
        check + work::levels(path) + acl_bytes * work::ACL_BYTE
    };
    let part = |op: &MultiOp| match op {
        MultiOp::Create(create) => operation(&create.path, create.acl.as_deref()),
        MultiOp::Delete(_) | MultiOp::SetData(_) | MultiOp::Check(_) => operation(op.path(), None),
    };
    let work = match &write.request {
        WriteRequest::Create(create) => operation(&create.path, create.acl.as_deref()),
        WriteRequest::Delete(delete) => operation(&delete.path, None),
        WriteRequest::SetData(set) => operation(&set.path, None),
        WriteRequest::SetAcl(set) => operation(&set.path, set.acl.as_deref()),
        WriteRequest::Multi(ops) => ops.iter().map(part).sum(),
        WriteRequest::Reconfig(_) => write.bytes * work::RECONFIG_BYTE,
        WriteRequest::CloseSession => 0,
    };
    let quota = usize::from(changes_quota(&write.request)) * QUOTA_WRITE_COST_BYTES;
    // With a low limit on work, the leader commits less per round trip. It must still commit all of
    // a server's forwarded requests within `CREDIT_ROUND_TRIPS` round trips, because other clients
    // wait behind them.
    let credit_work = CREDIT_ROUND_TRIPS * outstanding_work(limits.request_work);
    let share = work.saturating_mul(limits.backlog_bytes) / credit_work;
    quota + SURCHARGE_BYTES_MAX.min(share.max(work / WORK_PER_CREDIT_BYTE))
}

impl PendingRequest {
    /// The zxid of a response that is already encoded; `None` for other requests.
    pub fn response_zxid(&self) -> Option<Zxid> {
        let (Waiting::Written(frame) | Waiting::Evaluated(frame)) = &self.waiting else {
            return None;
        };
        let (header, _) = ReplyHeader::split(frame).ok()?;
        Some(Zxid::from_wire(header.zxid))
    }

    /// The estimated work of a request that this server evaluates itself; 0 for a write.
    fn local_work(&self) -> usize {
        match self.waiting {
            Waiting::Write(_) | Waiting::Written(_) | Waiting::Reconfigured => 0,
            _ => 2 * work::CHANGE + 2 * self.bytes + self.response_bytes + self.check_work,
        }
    }

    /// True if the request can complete at zxid `applied`, provided that all earlier ones have.
    pub fn is_ready(&self, applied: Zxid) -> bool {
        match self.waiting {
            Waiting::Write(_) | Waiting::Reconfigured => false,
            Waiting::Sync { upto, .. } => upto.is_some_and(|upto| upto <= applied),
            Waiting::Read(_)
            | Waiting::SetWatches { .. }
            | Waiting::Written(_)
            | Waiting::Evaluated(_)
            | Waiting::Code(_)
            | Waiting::Rejected => true,
        }
    }

    fn has_response(&self) -> bool {
        matches!(self.waiting, Waiting::Written(_) | Waiting::Evaluated(_))
    }

    fn is_write(&self) -> bool {
        matches!(self.waiting, Waiting::Write(_))
    }

    /// True if later writes must not be forwarded until this request has completed. Otherwise they
    /// could be applied first, and earlier reads could see them.
    fn delays_writes(&self) -> bool {
        let changes_members = match &self.waiting {
            Waiting::Write(write) => matches!(write.request, WriteRequest::Reconfig(_)),
            Waiting::Reconfigured => true,
            _ => false,
        };
        changes_members || self.is_long_read() && self.response_bytes == 0
    }

    /// True for a read whose cost depends on more than one node, or on the size of an ACL.
    pub fn is_long_read(&self) -> bool {
        match &self.waiting {
            Waiting::Read(request) => matches!(
                request,
                ReadRequest::GetChildren(_)
                    | ReadRequest::GetChildren2(_)
                    | ReadRequest::MultiRead(_)
                    | ReadRequest::GetAcl { .. }
                    | ReadRequest::GetEphemerals { .. }
                    | ReadRequest::GetAllChildrenNumber { .. }
            ),
            Waiting::SetWatches { .. } => true,
            Waiting::Write(_)
            | Waiting::Written(_)
            | Waiting::Evaluated(_)
            | Waiting::Reconfigured
            | Waiting::Sync { .. }
            | Waiting::Code(_)
            | Waiting::Rejected => false,
        }
    }

    /// The message that forwards this request to the leader. Returns `None` if the request is
    /// served locally or already has its result.
    fn for_leader(&self, session: SessionId) -> Option<ForwardedRequest> {
        match &self.waiting {
            Waiting::Write(write) => Some(ForwardedRequest::Write(write.clone())),
            Waiting::Sync { id, upto: None, .. } => {
                Some(ForwardedRequest::Sync { id: *id, session })
            }
            Waiting::Sync { upto: Some(_), .. }
            | Waiting::Read(_)
            | Waiting::SetWatches { .. }
            | Waiting::Written(_)
            | Waiting::Evaluated(_)
            | Waiting::Reconfigured
            | Waiting::Code(_)
            | Waiting::Rejected => None,
        }
    }
}

#[derive(Debug, Default)]
pub struct RequestQueue {
    /// The pending requests, oldest first.
    requests: VecDeque<PendingRequest>,
    /// The number of *passed* requests: those at the front of the queue that were forwarded or need
    /// no forwarding.
    passed: usize,
    /// The number of requests that must complete before the next write is forwarded.
    barrier: usize,
    /// The number of requests up to and including the last passed sync, and the last passed write.
    syncs_end: usize,
    writes_end: usize,
    /// The number of requests at the front whose responses are known to be encoded.
    encoded: usize,
    /// The size of the [`Waiting::Evaluated`] responses.
    evaluated_bytes: usize,
    /// The position of the last confirmed sync, where the search for the next one starts.
    last_confirmed: usize,
    /// The number of long reads since the last one that no write may overtake.
    reserved_long_reads: usize,
    /// The sum of [`PendingRequest::bytes`].
    bytes: usize,
    growth: Growth,
    /// The sum of [`PendingRequest::response_bytes`] of the passed requests.
    reserved_bytes: usize,
    /// The sum of [`PendingRequest::local_work`] of the passed requests, and its limit.
    reserved_work: usize,
    reserved_work_max: usize,
    /// Bytes of read responses sent since the client was last known to have drained its buffer.
    unread_bytes: usize,
    /// The limit for `reserved_bytes` and `unread_bytes` together.
    response_bytes_max: usize,
    /// The oldest request is a read that waits for buffer capacity for its response.
    needs_capacity: bool,
    /// The oldest request is ready, but its response must follow notifications that are not sent
    /// yet. No write is forwarded meanwhile.
    awaits_notifications: bool,
    /// How many more writes may be forwarded; `None` unless the connection is paced.
    write_allowance: Option<usize>,
}

impl RequestQueue {
    pub fn new(response_bytes_max: usize) -> RequestQueue {
        RequestQueue {
            response_bytes_max,
            reserved_work_max: usize::MAX,
            ..RequestQueue::default()
        }
    }

    pub fn len(&self) -> usize {
        self.requests.len()
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The size of all requests, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory of the requests and of their evaluated responses, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.evaluated_bytes + self.len() * PENDING_REQUEST_BYTES
    }

    pub fn front(&self) -> Option<&PendingRequest> {
        self.requests.front()
    }

    pub fn front_mut(&mut self) -> Option<&mut PendingRequest> {
        self.requests.front_mut()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut PendingRequest> {
        self.requests.iter_mut()
    }

    pub fn growth(&self) -> Growth {
        self.growth
    }

    pub fn push(&mut self, mut request: PendingRequest) {
        if request.is_long_read() {
            self.reserved_long_reads += 1;
            if request.response_bytes == 0 || self.reserved_long_reads > OVERTAKEN_LONG_READS_MAX {
                request.response_bytes = 0;
                self.reserved_long_reads = 0;
            }
        }
        if request.is_write() {
            self.growth.node = self.growth.node.max(request.bytes);
        }
        self.growth.list += request.list_growth;
        self.bytes += request.bytes;
        self.requests.push_back(request);
    }

    /// Removes the oldest request, which has completed.
    pub fn pop(&mut self) -> Option<PendingRequest> {
        let completed = self.requests.pop_front()?;
        self.bytes -= completed.bytes;
        if self.passed > 0 {
            self.passed -= 1;
            self.reserved_bytes -= completed.response_bytes;
            // The subtraction saturates because a write that was forwarded and then rejected has
            // reserved no work.
            self.reserved_work = self.reserved_work.saturating_sub(completed.local_work());
        }
        if let Waiting::Evaluated(frame) = &completed.waiting {
            self.evaluated_bytes -= frame.len();
        }
        for position in [
            &mut self.barrier,
            &mut self.syncs_end,
            &mut self.writes_end,
            &mut self.encoded,
            &mut self.last_confirmed,
        ] {
            *position = position.saturating_sub(1);
        }
        self.growth.list -= completed.list_growth;
        if self.requests.is_empty() {
            self.growth = Growth::default();
        }
        Some(completed)
    }

    pub fn needs_capacity(&self) -> bool {
        self.needs_capacity
    }

    pub fn set_needs_capacity(&mut self, needs_capacity: bool) {
        self.needs_capacity = needs_capacity;
    }

    pub fn awaits_notifications(&self) -> bool {
        self.awaits_notifications
    }

    pub fn set_awaits_notifications(&mut self, awaits: bool) {
        self.awaits_notifications = awaits;
    }

    pub fn set_write_allowance(&mut self, writes: Option<usize>) {
        self.write_allowance = writes;
    }

    /// Limits the total work of the pending requests ahead of which a later write may be forwarded.
    pub fn set_reserved_work_max(&mut self, work: usize) {
        self.reserved_work_max = work;
    }

    /// Frees the memory of an empty queue, which a long pipeline may have enlarged.
    pub fn shrink_if_empty(&mut self) {
        if self.requests.is_empty() {
            self.requests.shrink_to_fit();
        }
    }

    /// Bytes of read responses that the client may not have read yet.
    pub fn unread_bytes(&self) -> usize {
        self.unread_bytes
    }

    pub fn record_response(&mut self, bytes: usize) {
        self.unread_bytes += bytes;
    }

    /// Records that the client has drained enough of the earlier responses.
    pub fn record_drained(&mut self) {
        self.unread_bytes = 0;
    }

    /// Takes the next request to forward, with its size, unless it is blocked.
    pub fn take_next(&mut self, session: SessionId) -> Option<(ForwardedRequest, usize)> {
        let bytes = self.skip_to_next()?;
        let request = self.requests[self.passed].for_leader(session)?;
        self.pass();
        Some((request, bytes))
    }

    /// Skips the requests that need no forwarding. Returns the `cost_bytes` of the next request to
    /// forward, or `None` if there is no such request or it is blocked.
    pub fn skip_to_next(&mut self) -> Option<usize> {
        while let Some(next) = self.requests.get(self.passed) {
            match &next.waiting {
                // These writes take several transactions, so they cannot confirm a sync.
                Waiting::Write(write)
                    if self.syncs_end > 0
                        && matches!(
                            write.request,
                            WriteRequest::CloseSession | WriteRequest::Reconfig(_)
                        ) =>
                {
                    return None;
                }
                Waiting::Write(_) if self.is_write_blocked() => return None,
                Waiting::Write(_) | Waiting::Sync { upto: None, .. } => {
                    return Some(next.cost_bytes);
                }
                Waiting::Sync { upto: Some(_), .. }
                | Waiting::Read(_)
                | Waiting::SetWatches { .. }
                | Waiting::Written(_)
                | Waiting::Evaluated(_)
                | Waiting::Reconfigured
                | Waiting::Code(_)
                | Waiting::Rejected => self.pass(),
            }
        }
        None
    }

    fn is_write_blocked(&self) -> bool {
        if self.awaits_notifications || self.reserved_work > self.reserved_work_max {
            return true;
        }
        let may_overflow = self.reserved_bytes > 0
            && self.reserved_bytes + self.unread_bytes > self.response_bytes_max;
        self.barrier > 0 || self.needs_capacity || may_overflow || self.write_allowance == Some(0)
    }

    fn pass(&mut self) {
        let next = &self.requests[self.passed];
        self.passed += 1;
        self.reserved_bytes += next.response_bytes;
        self.reserved_work += next.local_work();
        if let Some(writes) = &mut self.write_allowance {
            *writes = writes.saturating_sub(usize::from(next.is_write()));
        }
        match next.waiting {
            Waiting::Write(_) => self.writes_end = self.passed,
            Waiting::Sync { .. } => self.syncs_end = self.passed,
            _ => {}
        }
        if next.delays_writes() {
            self.barrier = self.passed;
        }
    }

    /// The work that is reserved for the reads that writes have overtaken.
    pub fn reserved_work(&self) -> usize {
        self.reserved_work.min(self.reserved_work_max)
    }

    /// The requests that were forwarded or need no forwarding, oldest first.
    pub fn passed(&mut self) -> impl Iterator<Item = &mut PendingRequest> {
        self.requests.iter_mut().take(self.passed)
    }

    /// True if a write has been forwarded to the leader and its transaction is not applied yet.
    pub fn has_write_in_flight(&self) -> bool {
        let mut passed = self.requests.iter().take(self.passed);
        passed.any(PendingRequest::is_write)
    }

    /// The position of the first request whose response is not encoded yet.
    pub fn next_to_evaluate(&mut self) -> usize {
        while self
            .get(self.encoded)
            .is_some_and(PendingRequest::has_response)
        {
            self.encoded += 1;
        }
        self.encoded
    }

    /// True if the next request to evaluate is ready and *overtaken*: it precedes a write in flight,
    /// and must be evaluated before that write is applied.
    pub fn is_overtaken(&mut self, applied: Zxid) -> bool {
        let at = self.next_to_evaluate();
        at + 1 < self.writes_end && self.requests[at].is_ready(applied)
    }

    /// Confirms the overtaken syncs if `cxid` identifies the next write in flight, which must be the
    /// next transaction to apply. That write was submitted after the syncs and a quorum has
    /// committed it, so it follows everything that was committed before them. Returns false if
    /// there is no such sync.
    pub fn confirm_syncs_before(&mut self, cxid: i32) -> bool {
        if self.syncs_end == 0 {
            return false;
        }
        let start = self.next_to_evaluate();
        let mut is_confirmed = false;
        let write = (start..self.writes_end).find(|at| self.requests[*at].is_write());
        let end = write.filter(|at| self.requests[*at].xid == cxid);
        for request in self.requests.range_mut(start..end.unwrap_or(start)) {
            if let Waiting::Sync { upto, .. } = &mut request.waiting {
                *upto = Some(Zxid::ZERO);
                is_confirmed = true;
            }
        }
        is_confirmed
    }

    pub fn evaluated_bytes(&self) -> usize {
        self.evaluated_bytes
    }

    pub fn get(&self, at: usize) -> Option<&PendingRequest> {
        self.requests.get(at)
    }

    /// Records the leader's confirmation of a sync. The sync completes once `zxid` is applied.
    pub fn confirm_sync(&mut self, sync: RequestId, zxid: Zxid) {
        let start = self.last_confirmed.min(self.len());
        for at in (start..self.len()).chain(0..start) {
            if let Waiting::Sync { id, upto, .. } = &mut self.requests[at].waiting
                && *id == sync
            {
                *upto = Some(zxid);
                self.last_confirmed = at;
                return;
            }
        }
    }

    /// Stores the response to the request at this position; see [`Waiting::Evaluated`]. `None` means
    /// that the request cannot be evaluated until the connection has caught up.
    pub fn set_evaluated(&mut self, at: usize, frame: Option<Bytes>) {
        self.requests[at].must_catch_up = frame.is_none();
        if let Some(frame) = frame {
            self.evaluated_bytes += frame.len();
            self.requests[at].waiting = Waiting::Evaluated(frame);
        }
    }

    /// Marks all requests as not forwarded, so that the writes and syncs that have no result yet
    /// are resent to a new leader.
    pub fn rewind(&mut self) {
        self.reserved_work = 0;
        self.syncs_end = 0;
        self.writes_end = 0;
        self.passed = 0;
        self.barrier = 0;
        self.reserved_bytes = 0;
    }

    /// Marks a write that the leader rejected, and all later requests, as rejected, so that the
    /// later requests are not resent without that write. Returns false if the write is not in the
    /// queue.
    pub fn reject_from(&mut self, id: RequestId) -> bool {
        let is_earlier = |request: &&mut PendingRequest| match &request.waiting {
            Waiting::Write(write) => write.id != id,
            _ => true,
        };
        let rejected = self.requests.iter_mut().skip_while(is_earlier);
        rejected.fold(false, |_, request| {
            request.waiting = Waiting::Rejected;
            true
        })
    }

    /// Drops everything but the writes, which still take effect after the client has disconnected.
    pub fn retain_writes(&mut self) {
        self.passed = self
            .requests
            .iter()
            .take(self.passed)
            .filter(|request| request.is_write())
            .count();
        self.barrier = 0;
        self.reserved_bytes = 0;
        self.needs_capacity = false;
        self.reserved_work = 0;
        self.awaits_notifications = false;
        self.syncs_end = 0;
        self.writes_end = self.passed;
        self.encoded = 0;
        self.evaluated_bytes = 0;
        self.requests.retain(PendingRequest::is_write);
        self.bytes = self.requests.iter().map(|request| request.bytes).sum();
        self.growth.list = self
            .requests
            .iter()
            .map(|request| request.list_growth)
            .sum();
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &PendingRequest> {
        self.requests.iter()
    }

    /// True if the oldest request was forwarded or needs no forwarding.
    pub(crate) fn is_front_passed(&self) -> bool {
        self.passed > 0
    }

    pub(crate) fn write_allowance(&self) -> Option<usize> {
        self.write_allowance
    }

    fn check_sums(&self) -> Result<(), Inconsistency> {
        let passed = || self.iter().take(self.passed);
        let evaluated = self.iter().map(|request| match &request.waiting {
            Waiting::Evaluated(frame) => frame.len(),
            _ => 0,
        });
        require_eq(
            "a queue counts its bytes",
            self.bytes,
            self.iter().map(|request| request.bytes).sum(),
        )?;
        require_eq(
            "a queue counts its evaluated bytes",
            self.evaluated_bytes,
            evaluated.sum(),
        )?;
        require_eq(
            "a queue counts its reserved bytes",
            self.reserved_bytes,
            passed().map(|request| request.response_bytes).sum(),
        )?;
        require_eq(
            "a queue counts the growth of lists",
            self.growth.list,
            self.iter().map(|request| request.list_growth).sum(),
        )?;
        require(
            "a queue knows its largest write",
            self.iter()
                .all(|request| !request.is_write() || request.bytes <= self.growth.node),
        )?;
        // A rejected request has reserved no work if it was a write when it was passed.
        let accepted = passed().filter(|request| !matches!(request.waiting, Waiting::Rejected));
        let work_min = accepted.map(PendingRequest::local_work).sum();
        let work_max = passed().map(PendingRequest::local_work).sum();
        require_eq(
            "a queue counts its reserved work",
            self.reserved_work,
            self.reserved_work.clamp(work_min, work_max),
        )
    }

    /// Recomputes the sums, and checks the cursors. Later writes must wait for a barrier only while
    /// the client `is_connected`, because they have no read to overtake afterwards.
    pub(crate) fn check_invariants(&self, is_connected: bool) -> Result<(), Inconsistency> {
        let cursor_max = self.barrier.max(self.syncs_end).max(self.writes_end);
        require(
            "a queue's cursors are in order",
            cursor_max <= self.passed && self.passed.max(self.encoded) <= self.len(),
        )?;
        self.check_sums()?;
        let mut follows_unevaluated = false;
        for (at, request) in self.requests.iter().enumerate() {
            if request.has_response() {
                require(
                    "requests are evaluated in order",
                    !follows_unevaluated || !is_connected,
                )?;
            } else {
                require("encoded covers only responses", at >= self.encoded)?;
                follows_unevaluated = true;
            }
            if at >= self.passed {
                continue;
            }
            let is_sync = matches!(request.waiting, Waiting::Sync { .. });
            require(
                "writes_end covers the passed writes",
                !request.is_write() || at < self.writes_end,
            )?;
            require(
                "syncs_end covers the passed syncs",
                !is_sync || at < self.syncs_end,
            )?;
            if is_connected && request.delays_writes() {
                require(
                    "no write passes a barrier",
                    at < self.barrier && self.writes_end <= at + 1,
                )?;
            }
        }
        let last = |end: usize| Some(&self.requests[end.checked_sub(1)?].waiting);
        require(
            "writes_end follows a write",
            matches!(
                last(self.writes_end),
                None | Some(
                    Waiting::Write(_)
                        | Waiting::Written(_)
                        | Waiting::Reconfigured
                        | Waiting::Rejected
                )
            ),
        )?;
        require(
            "syncs_end follows a sync",
            matches!(
                last(self.syncs_end),
                None | Some(Waiting::Sync { .. } | Waiting::Evaluated(_) | Waiting::Rejected)
            ),
        )?;
        let is_read = |request: &PendingRequest| {
            matches!(
                request.waiting,
                Waiting::Read(_) | Waiting::SetWatches { .. }
            )
        };
        require(
            "only a read waits for capacity",
            !self.needs_capacity || self.front().is_some_and(is_read),
        )?;
        let next = self.requests.iter().find(|request| !request.has_response());
        require(
            "an overtaken read is evaluated as soon as it can be",
            !(next.is_some_and(is_read) && self.has_write_in_flight()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ConnId;
    use crate::base::invariant::assert_violates;
    use crate::proto::WatchRequest;

    const SESSION: SessionId = SessionId(1);

    fn id(number: u32) -> RequestId {
        let conn = ConnId(1);
        RequestId { conn, number }
    }

    fn pending(response_bytes: usize, waiting: Waiting) -> PendingRequest {
        PendingRequest {
            xid: 0,
            op: 0,
            path: None,
            received_at: Mono(0),
            bytes: 10,
            cost_bytes: 10,
            list_growth: 0,
            must_catch_up: false,
            identities: Default::default(),
            check_work: 0,
            response_bytes,
            waiting,
        }
    }

    fn read(response_bytes: usize) -> PendingRequest {
        let path = "/a".into();
        let watch = false;
        let request = ReadRequest::GetData(WatchRequest { path, watch });
        pending(response_bytes, Waiting::Read(request))
    }

    fn write(number: u32) -> PendingRequest {
        let write = ForwardedWrite {
            id: id(number),
            session: SESSION,
            cxid: 0,
            identities: Default::default(),
            request: WriteRequest::CloseSession,
            bytes: 10,
        };
        pending(0, Waiting::Write(write.into()))
    }

    fn queue_of<const N: usize>(requests: [PendingRequest; N]) -> RequestQueue {
        let mut queue = RequestQueue::new(1_000);
        requests.into_iter().for_each(|request| queue.push(request));
        queue
    }

    fn forward_all(queue: &mut RequestQueue) -> usize {
        std::iter::from_fn(|| queue.take_next(SESSION)).count()
    }

    #[test]
    fn writes_overtake_a_limited_number_of_long_reads() {
        let mut queue = RequestQueue::new(usize::MAX);
        for xid in 1..=40 {
            queue.push(PendingRequest {
                xid,
                op: 0,
                path: None,
                received_at: Mono(0),
                bytes: 1,
                cost_bytes: 1,
                response_bytes: 1,
                identities: Default::default(),
                check_work: 0,
                list_growth: 0,
                must_catch_up: false,
                waiting: Waiting::Read(ReadRequest::MultiRead(Vec::new())),
            });
        }
        let barriers = queue
            .requests
            .iter()
            .filter(|request| request.delays_writes());
        assert_eq!(
            Vec::from_iter(barriers.map(|request| request.xid)),
            [16, 32]
        );
    }

    #[test]
    fn a_write_stays_behind_a_read_that_awaits_capacity_after_a_failover() {
        let mut queue = queue_of([read(10), write(1)]);
        queue.set_needs_capacity(true);
        queue.rewind();
        assert_eq!(forward_all(&mut queue), 0);
    }

    #[test]
    fn a_write_is_forwarded_ahead_of_reads_only_if_their_responses_fit() {
        let mut queue = queue_of([write(1), read(600), write(2), read(600), write(3)]);
        assert_eq!(forward_all(&mut queue), 2);
        queue.pop();
        queue.pop();
        queue.record_response(600);
        assert_eq!(forward_all(&mut queue), 0, "the first response is unread");
        queue.record_drained();
        assert_eq!(forward_all(&mut queue), 1);
    }

    #[test]
    fn writes_after_a_rejected_one_are_not_resent() {
        let mut queue = queue_of([write(1), write(2), write(3)]);
        assert_eq!(forward_all(&mut queue), 3);
        assert!(queue.reject_from(id(2)));
        queue.rewind();
        assert_eq!(forward_all(&mut queue), 1);
    }

    #[test]
    fn close_session_does_not_overtake_a_sync() {
        let id = id(1);
        let path = "/".into();
        let upto = None;
        let mut queue = queue_of([pending(0, Waiting::Sync { id, path, upto }), write(2)]);
        assert_eq!(forward_all(&mut queue), 1);
        queue.pop();
        assert_eq!(forward_all(&mut queue), 1);
    }

    #[test]
    fn corrupt_state_is_reported() {
        let check = |words, corrupt: fn(&mut RequestQueue)| {
            let mut queue = queue_of([write(1), read(10), write(2), read(10)]);
            forward_all(&mut queue);
            assert_eq!(queue.check_invariants(true), Ok(()));
            corrupt(&mut queue);
            assert_violates(queue.check_invariants(true), words);
        };
        check("cursors", |queue| queue.passed += 1);
        check("cursors", |queue| queue.barrier = 5);
        check("its bytes", |queue| queue.bytes += 1);
        check("evaluated bytes", |queue| queue.evaluated_bytes += 1);
        check("reserved bytes", |queue| queue.reserved_bytes -= 1);
        check("reserved work", |queue| queue.reserved_work += 1);
        check("growth", |queue| queue.growth.list += 1);
        check("largest write", |queue| queue.growth.node = 0);
        check("encoded", |queue| queue.encoded = 1);
        check("writes_end covers", |queue| queue.writes_end = 1);
        check("writes_end follows", |queue| queue.writes_end = 4);
        check("syncs_end follows", |queue| queue.syncs_end = 1);
        check("barrier", |queue| {
            queue.requests[0].waiting = Waiting::Reconfigured
        });
        check("evaluated in order", |queue| {
            queue.set_evaluated(1, Some(Bytes::new()))
        });
        check("capacity", |queue| queue.needs_capacity = true);
        check("overtaken", |queue| drop(queue.pop()));
    }

    #[test]
    fn a_disconnection_drops_the_growth_of_applied_writes() {
        let mut applied = pending(0, Waiting::Written(Bytes::new()));
        applied.list_growth = 1;
        let mut queue = queue_of([applied, write(1)]);
        queue.retain_writes();
        assert_eq!(queue.check_invariants(false), Ok(()));
    }
}
