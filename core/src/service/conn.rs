//! One client connection: the state of its handshake, and its unanswered requests.
//!
//! What always holds: replies leave in the order of the requests, pings included. Only `auth` and
//! SASL are answered at once, as in ZooKeeper. A read is evaluated when everything before it is answered.

use super::forwarding::{ForwardedRequest, ForwardedWrite, RequestId};
use super::traffic::ConnTraffic;
use crate::base::{Mono, Now, SessionId, Zxid};
use crate::proto::{ErrorCode, ReadRequest, SetWatches, WriteRequest};
use crate::service::auth::Identities;
use crate::service::watch::SetWatchesProgress;
use bytes::Bytes;
use std::collections::VecDeque;
use std::mem::replace;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionStage {
    /// Has no session yet, and sent nothing, or waits for a leader.
    Fresh,
    /// Waits for the transaction from which on it owns its session.
    Handshaking {
        /// The request that was forwarded to the leader.
        id: RequestId,
    },
    Open,
    /// The client has closed its session; further requests are ignored.
    Ending,
    /// The client has hung up. Its writes still take effect.
    Gone,
}

/// An unanswered request.
#[derive(Debug)]
pub struct PendingRequest {
    pub xid: i32,
    pub op: i32,
    pub received_at: Mono,
    /// Length of its frame, for a write with the identities.
    pub bytes: usize,
    pub waiting: Waiting,
}

/// What an unanswered request waits for.
#[derive(Debug)]
pub enum Waiting {
    /// A read: evaluated when everything before it is answered.
    Read(ReadRequest),
    /// Watches of a reconnected client, which are registered in parts.
    SetWatches {
        lists: Box<SetWatches>,
        progress: SetWatchesProgress,
    },
    /// A write without a transaction so far.
    Write(Arc<ForwardedWrite>),
    /// A write whose transaction is applied: the reply.
    Written(Bytes),
    /// A `reconfig` whose joint configuration is applied. It is answered with the final configuration.
    Reconfigured,
    Sync {
        id: RequestId,
        path: Arc<str>,
        /// Once the leader has confirmed it: answered when this zxid is applied here.
        upto: Option<Zxid>,
    },
    /// An error found by this server, or a success without a result. The reply has the zxid of the
    /// moment at which it leaves.
    Code(ErrorCode),
    /// Refused by the leader: the connection is closed once everything before is answered.
    Refused,
}

impl PendingRequest {
    /// Can it be answered, if everything before it is and this server has applied so much?
    pub fn is_ready(&self, applied: Zxid) -> bool {
        match self.waiting {
            Waiting::Write(_) | Waiting::Reconfigured => false,
            Waiting::Sync { upto, .. } => upto.is_some_and(|upto| upto <= applied),
            Waiting::Read(_)
            | Waiting::SetWatches { .. }
            | Waiting::Written(_)
            | Waiting::Code(_)
            | Waiting::Refused => true,
        }
    }

    /// True if later writes are not sent to the leader before this is answered. They could be applied
    /// before, and reads that came earlier could see them.
    fn delays_writes(&self) -> bool {
        let changes_members = match &self.waiting {
            Waiting::Write(write) => matches!(write.request, WriteRequest::Reconfig(_)),
            Waiting::Reconfigured => true,
            _ => false,
        };
        changes_members || matches!(self.waiting, Waiting::Sync { .. }) || self.is_long_read()
    }

    /// True for a read whose cost depends on more than one node. It may have to wait for another step.
    pub fn is_long_read(&self) -> bool {
        match &self.waiting {
            Waiting::Read(request) => matches!(
                request,
                ReadRequest::GetChildren(_)
                    | ReadRequest::GetChildren2(_)
                    | ReadRequest::MultiRead(_)
                    | ReadRequest::GetEphemerals { .. }
                    | ReadRequest::GetAllChildrenNumber { .. }
            ),
            Waiting::SetWatches { .. } => true,
            Waiting::Write(_)
            | Waiting::Written(_)
            | Waiting::Reconfigured
            | Waiting::Sync { .. }
            | Waiting::Code(_)
            | Waiting::Refused => false,
        }
    }

    /// What the leader has to get, if it has not replied yet.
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
            | Waiting::Reconfigured
            | Waiting::Code(_)
            | Waiting::Refused => None,
        }
    }
}

#[derive(Debug)]
pub struct Conn {
    pub stage: ConnectionStage,
    /// Its connect request, until it is answered.
    pub connect: Option<Bytes>,
    pub addr: SocketAddr,
    /// [`SessionId::NONE`] before the handshake.
    pub session: SessionId,
    /// Negotiated timeout, ms.
    pub timeout_ms: u32,
    /// True when the connect request had the read-only field; then the response must have it, too.
    pub read_only_byte: bool,
    pub identities: Identities,
    /// The nonce of a SASL challenge that is not answered yet.
    pub sasl_nonce: Option<String>,
    /// When its last frame came.
    pub received_at: Mono,
    /// When its last frame was handled.
    pub handled_at: Mono,
    /// The last time at which the leader is known to have known that the client was alive.
    pub known_at: Mono,
    /// Unanswered requests, oldest first.
    pub queue: VecDeque<PendingRequest>,
    /// So many of them, from the oldest on, were sent to the leader or need not be.
    sent: usize,
    /// So many of them have to be answered before the next write is sent.
    delaying: usize,
    /// Bytes of their frames.
    pub queued_bytes: usize,
    /// It is in the line of those that have something for the leader.
    pub waits_for_turn: bool,
    /// `server` does not read from this connection.
    pub paused: bool,
    /// Its next read waits for another step, until there is room for the answer.
    pub needs_room: bool,
    pub traffic: ConnTraffic,
}

impl Conn {
    pub fn new(addr: SocketAddr, now: Now) -> Conn {
        Conn {
            stage: ConnectionStage::Fresh,
            connect: None,
            addr,
            session: SessionId::NONE,
            timeout_ms: 0,
            read_only_byte: false,
            identities: Identities::of_address(addr.ip()),
            sasl_nonce: None,
            received_at: now.mono,
            handled_at: now.mono,
            known_at: now.mono,
            queue: VecDeque::new(),
            sent: 0,
            delaying: 0,
            queued_bytes: 0,
            waits_for_turn: false,
            paused: false,
            needs_room: false,
            traffic: ConnTraffic::new(now),
        }
    }

    /// Called whenever the client shows that it is alive. Returns until when it may be answered: later
    /// its session may have expired. The leader knows which clients were alive at `heard`.
    pub fn is_alive(&mut self, now: Mono, heard: Mono, leads: bool) -> Mono {
        // A leader's successor gives every session its full timeout again.
        let known = if leads { heard } else { self.handled_at };
        if replace(&mut self.handled_at, now) <= heard {
            self.known_at = self.known_at.max(known);
        }
        self.known_at.plus_ms(self.timeout_ms.into())
    }

    pub fn push(&mut self, request: PendingRequest) {
        self.queued_bytes += request.bytes;
        self.queue.push_back(request);
    }

    /// Removes the oldest request, which is answered.
    pub fn pop(&mut self) -> Option<PendingRequest> {
        let answered = self.queue.pop_front()?;
        self.queued_bytes -= answered.bytes;
        self.sent = self.sent.saturating_sub(1);
        self.delaying = self.delaying.saturating_sub(1);
        Some(answered)
    }

    /// The oldest request is a read, and waits for room. Later writes wait for it.
    pub fn wait_for_room(&mut self) {
        self.needs_room = true;
        self.delaying = self.delaying.max(1);
    }

    /// The next request for the leader with its bytes, unless something before it delays it.
    pub fn next_to_send(&mut self) -> Option<(ForwardedRequest, usize)> {
        let bytes = self.waits_to_send()?;
        let next = self.queue.get(self.sent)?;
        let request = next.for_leader(self.session)?;
        let delays_writes = next.delays_writes();
        self.pass(delays_writes);
        Some((request, bytes))
    }

    /// Length of what is next for the leader, if nothing before delays it.
    pub fn waits_to_send(&mut self) -> Option<usize> {
        if self.stage == ConnectionStage::Fresh {
            return self.connect.as_ref().map(Bytes::len);
        }
        while let Some(next) = self.queue.get(self.sent) {
            match &next.waiting {
                Waiting::Write(_) if self.delaying > 0 => return None,
                Waiting::Write(_) | Waiting::Sync { upto: None, .. } => return Some(next.bytes),
                Waiting::Sync { upto: Some(_), .. }
                | Waiting::Read(_)
                | Waiting::SetWatches { .. }
                | Waiting::Written(_)
                | Waiting::Reconfigured
                | Waiting::Code(_)
                | Waiting::Refused => {}
            }
            let delays_writes = next.delays_writes();
            self.pass(delays_writes);
        }
        None
    }

    fn pass(&mut self, delays_writes: bool) {
        self.sent += 1;
        if delays_writes {
            self.delaying = self.sent;
        }
    }

    /// The requests that were sent to the leader, oldest first.
    pub fn sent(&mut self) -> impl Iterator<Item = &mut PendingRequest> {
        self.queue.iter_mut().take(self.sent)
    }

    /// There is a new leader: it gets everything that the one before has not decided.
    pub fn send_again(&mut self) {
        (self.sent, self.delaying) = (0, 0);
    }

    /// The client has hung up. Nobody reads answers any more, but its writes still take effect.
    pub fn hang_up(&mut self) {
        self.stage = ConnectionStage::Gone;
        self.needs_room = false;
        let is_write = |request: &PendingRequest| matches!(request.waiting, Waiting::Write(_));
        let sent = self.queue.iter().take(self.sent);
        self.sent = sent.filter(|request| is_write(request)).count();
        self.delaying = 0;
        self.queue.retain(is_write);
        self.queued_bytes = self.queue.iter().map(|request| request.bytes).sum();
    }
}
